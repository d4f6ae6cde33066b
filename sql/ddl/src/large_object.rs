//! DDL on large objects: their owners, privileges and comments.
//!
//! Large objects are not descriptors, so each change becomes a [`RowWork::AlterLargeObject`].

use catalog::large_objects::{LargeObject, undefined_large_object};
use syntax::ast::{Grant, GrantTarget, ObjectReference};
use types::{Oid, SqlResult, sqlstate};

use crate::context::{DdlContext, Scope};
use crate::errors::{error, unsupported};
use crate::grant::{acl, updated_acl};
use crate::{RowWork, privileges};

/// The name of this kind of object in messages and in the tables of privileges.
pub(crate) const KIND: &str = "large object";

fn resolve(scope: &Scope<'_>, reference: &ObjectReference) -> SqlResult<LargeObject> {
    let ObjectReference::LargeObject(number) = reference else {
        return Err(unsupported("a large object must be named by its OID"));
    };
    let oid: Oid = number.parse().map_err(|_| {
        let message = format!("invalid input syntax for type oid: \"{number}\"");
        error(sqlstate::INVALID_TEXT_REPRESENTATION, message)
    })?;
    let mut found = scope.environment().large_objects(scope.catalog().database, Some(oid))?;
    found.pop().ok_or_else(|| undefined_large_object(oid))
}

fn replace(ddl: &mut DdlContext<'_>, old: LargeObject, new: Option<LargeObject>) {
    if new.as_ref() != Some(&old) {
        ddl.effects_mut().schedule(RowWork::AlterLargeObject { old, new });
    }
}

fn transfer(object: &mut LargeObject, owner: Oid) {
    acl::transfer_ownership(&mut object.grants, object.owner, owner);
    object.owner = owner;
}

pub(crate) fn set_owner(
    ddl: &mut DdlContext<'_>,
    reference: &ObjectReference,
    owner: Oid,
) -> SqlResult<()> {
    ddl.effects_mut().set_tag("ALTER LARGE OBJECT");
    let old = resolve(ddl.scope(), reference)?;
    if old.owner == owner {
        return Ok(());
    }
    old.check_owner(ddl.catalog(), ddl.role())?;
    privileges::require_can_set_role(ddl.scope(), owner)?;
    let mut new = old.clone();
    transfer(&mut new, owner);
    replace(ddl, old, Some(new));
    Ok(())
}

pub(crate) fn set_comment(
    ddl: &mut DdlContext<'_>,
    reference: &ObjectReference,
    comment: Option<String>,
) -> SqlResult<()> {
    let old = resolve(ddl.scope(), reference)?;
    old.check_owner(ddl.catalog(), ddl.role())?;
    let new = LargeObject { comment, ..old.clone() };
    replace(ddl, old, Some(new));
    Ok(())
}

pub(crate) fn grant_or_revoke(
    ddl: &mut DdlContext<'_>,
    grant: &Grant,
    grantees: &[Oid],
) -> SqlResult<()> {
    let GrantTarget::Objects(references) = &grant.target else {
        return Err(unsupported("this form of GRANT is not supported"));
    };
    let mut seen = std::collections::BTreeSet::new();
    for reference in references {
        let old = resolve(ddl.scope(), reference)?;
        if seen.insert(old.oid) {
            let name = old.oid.to_string();
            let described = (KIND, old.oid, old.owner, name.as_str());
            let grants = updated_acl(ddl, grant, grantees, described, &old.grants)?;
            let new = LargeObject { grants, ..old.clone() };
            replace(ddl, old, Some(new));
        }
    }
    Ok(())
}

/// DROP OWNED: drops the large objects of `roles`, and revokes their privileges on all others.
pub(crate) fn drop_owned(ddl: &mut DdlContext<'_>, roles: &[Oid]) -> SqlResult<()> {
    for old in ddl.environment().large_objects(ddl.catalog().database, None)? {
        let mut new = old.clone();
        if let Some(grants) = &mut new.grants {
            let name = old.oid.to_string();
            let object =
                acl::AclObject { kind: KIND, name: &name, owner: old.owner, inherited: &[] };
            for role in roles {
                if !acl::remove_role(ddl.scope(), object, grants, *role)? {
                    acl::warn_not_revoked(ddl.effects_mut(), &name);
                }
            }
        }
        let new = (!roles.contains(&old.owner)).then_some(new);
        replace(ddl, old, new);
    }
    Ok(())
}

pub(crate) fn reassign_owned(ddl: &mut DdlContext<'_>, roles: &[Oid], owner: Oid) -> SqlResult<()> {
    for old in ddl.environment().large_objects(ddl.catalog().database, None)? {
        if roles.contains(&old.owner) && old.owner != owner {
            privileges::require_can_set_role(ddl.scope(), owner)?;
            let mut new = old.clone();
            transfer(&mut new, owner);
            replace(ddl, old, Some(new));
        }
    }
    Ok(())
}

/// One line for each large object of `database` that prevents DROP ROLE.
pub(crate) fn dependents_of_role(
    scope: &Scope<'_>,
    database: Oid,
    role: Oid,
) -> SqlResult<Vec<String>> {
    let describe = |object: &LargeObject| match object.owner == role {
        true => Some(format!("owner of {KIND} {}", object.oid)),
        false => object
            .has_grant_involving(role)
            .then(|| format!("privileges for {KIND} {}", object.oid)),
    };
    Ok(scope.environment().large_objects(database, None)?.iter().filter_map(describe).collect())
}
