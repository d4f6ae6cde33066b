//! ALTER DEFAULT PRIVILEGES: the privileges on objects that a role creates later.
//!
//! For each kind of object, a role has one global access control list (ACL) and one per schema. The
//! global ACL starts as the built-in defaults and replaces them. A per-schema ACL starts empty and
//! is added to the global one.

use catalog::{
    Catalog, DefaultPrivileges, Descriptor, Grant, Relation, RelationKind, Role, Routine, Schema,
};
use syntax::ast::{AlterDefaultPrivileges, ObjectType};
use types::{Oid, SqlResult, sqlstate};

use crate::context::DdlContext;
use crate::errors::{error, unsupported};
use crate::grant::acl::AclChange;
use crate::grant::{self, INVALID_GRANT_OPERATION};
use crate::lookup;

/// Returns the `pg_default_acl.defaclobjtype` code of an object type, and the name that the module
/// [`crate::grant`] uses for that type.
fn kind_of(object_type: ObjectType) -> Option<(char, &'static str)> {
    Some(match object_type {
        ObjectType::Table => ('r', "table"),
        ObjectType::Sequence => ('S', "sequence"),
        ObjectType::Function => ('f', "function"),
        ObjectType::Schema => ('n', "schema"),
        ObjectType::Type => ('T', "type"),
        _ => return None,
    })
}

fn kind_name(kind: char) -> &'static str {
    match kind {
        'S' => "sequence",
        'f' => "function",
        'n' => "schema",
        'T' => "type",
        _ => "table",
    }
}

/// The plural name of an object kind, for error messages.
pub(crate) fn plural_kind_name(kind: char) -> &'static str {
    match kind {
        'S' => "sequences",
        'f' => "functions",
        'n' => "schemas",
        'T' => "types",
        _ => "relations",
    }
}

/// The union of two ACLs, in the order of the first.
pub(crate) fn merge_acls(mut list: Vec<Grant>, more: &[Grant]) -> Vec<Grant> {
    for grant in more {
        let known = list
            .iter_mut()
            .find(|known| known.grantee == grant.grantee && known.grantor == grant.grantor);
        let Some(known) = known else {
            list.push(grant.clone());
            continue;
        };
        let both = |a: &str, b: &str| grant::letters_in_order(|c| a.contains(c) || b.contains(c));
        known.privileges = both(&known.privileges, &grant.privileges);
        known.grantable = both(&known.grantable, &grant.grantable);
    }
    list
}

fn is_same_acl(left: &[Grant], right: &[Grant]) -> bool {
    left.len() == right.len() && left.iter().all(|grant| right.contains(grant))
}

/// The ACL of a new object that `role` creates; `None` if the built-in defaults apply.
fn initial_acl(role: &Role, kind: char, schema: Oid) -> Option<Vec<Grant>> {
    let of = |schema: Oid| {
        role.default_privileges.iter().find(|one| one.kind == kind && one.schema == schema)
    };
    let (everywhere, here) = (of(0), if schema == 0 { None } else { of(schema) });
    if everywhere.is_none() && here.is_none() {
        return None;
    }
    let plain = grant::default_acl(kind_name(kind), 0, role.oid);
    let start = everywhere.map_or_else(|| plain.clone(), |one| one.grants.clone());
    let list = merge_acls(start, here.map_or(&[][..], |one| &one.grants));
    (!is_same_acl(&list, &plain)).then_some(list)
}

pub(crate) fn alter_default_privileges(
    ddl: &mut DdlContext<'_>,
    alter: &AlterDefaultPrivileges,
) -> SqlResult<()> {
    ddl.effects_mut().set_tag("ALTER DEFAULT PRIVILEGES");
    let grant = &alter.grant;
    let Some((kind, word)) = kind_of(grant.object_type) else {
        return Err(unsupported("objects of this kind have no default privileges"));
    };
    let mut schemas = Vec::new();
    for schema in &alter.schemas {
        schemas.push(lookup::resolve_schema(ddl.catalog(), schema)?.oid);
    }
    if kind == 'n' && !alter.schemas.is_empty() {
        return Err(error(
            INVALID_GRANT_OPERATION,
            "cannot use IN SCHEMA clause when using GRANT/REVOKE ON SCHEMAS",
        ));
    }
    if grant.privileges.iter().any(|privilege| !privilege.columns.is_empty()) {
        return Err(error(INVALID_GRANT_OPERATION, "default privileges cannot be set for columns"));
    }
    let grantees = grant::resolve_grantees(ddl.scope(), grant)?;
    let wanted = grant::privilege_letters(&grant.privileges, word)?;
    let mut roles = Vec::new();
    for role in &alter.roles {
        let role = lookup::resolve_role(ddl.scope(), role)?;
        if !catalog::privileges::has_privileges_of(ddl.catalog(), ddl.role(), role) {
            return Err(error(
                sqlstate::INSUFFICIENT_PRIVILEGE,
                "permission denied to change default privileges",
            ));
        }
        roles.push(role);
    }
    if roles.is_empty() {
        roles.push(ddl.role());
    }
    if schemas.is_empty() {
        schemas.push(0);
    }
    for oid in roles {
        let Some(mut role) = ddl.catalog().role(oid).map(|role| (**role).clone()) else {
            continue;
        };
        for schema in &schemas {
            limits::check();
            let plain = match schema {
                0 => grant::default_acl(word, 0, oid),
                _ => Vec::new(),
            };
            let position = role
                .default_privileges
                .iter()
                .position(|one| one.kind == kind && one.schema == *schema);
            let mut one = match position {
                Some(position) => role.default_privileges.remove(position),
                None => DefaultPrivileges {
                    oid: ddl.allocate_oid()?,
                    kind,
                    schema: *schema,
                    grants: plain.clone(),
                },
            };
            let letters = wanted.clone();
            AclChange { grant, grantees: &grantees, letters, grantor: oid }.apply(&mut one.grants);
            if !is_same_acl(&one.grants, &plain) {
                role.default_privileges.push(one);
            }
        }
        // Discard the entries of dropped schemas.
        let catalog = ddl.catalog();
        role.default_privileges
            .retain(|one| one.schema == 0 || catalog.schema(one.schema).is_some());
        ddl.put(Descriptor::Role(role));
    }
    Ok(())
}

/// Removes the default privileges that `role` has defined, and those that other roles have defined
/// with `role` as the grantee.
pub(crate) fn remove_role(ddl: &mut DdlContext<'_>, role: Oid) {
    let mut changed = Vec::new();
    for known in ddl.catalog().roles().filter(|known| !known.default_privileges.is_empty()) {
        let mut owner = (**known).clone();
        for one in &mut owner.default_privileges {
            one.grants.retain(|grant| grant.grantee != role || owner.oid == role);
        }
        owner.default_privileges.retain(|one| {
            let plain = match one.schema {
                0 => grant::default_acl(kind_name(one.kind), 0, known.oid),
                _ => Vec::new(),
            };
            known.oid != role && !is_same_acl(&one.grants, &plain)
        });
        if owner != **known {
            changed.push(owner);
        }
    }
    changed.into_iter().for_each(|role| ddl.put(Descriptor::Role(role)));
}

/// Gives a new object the default privileges of its owner.
pub(crate) fn set_initial_acl(catalog: &Catalog, descriptor: &mut Descriptor) {
    let of = |owner: Oid, kind: char, schema: Oid| initial_acl(catalog.role(owner)?, kind, schema);
    match descriptor {
        Descriptor::Relation(relation) => {
            let Relation { owner, schema, kind, grants: grants @ None, .. } = &mut **relation
            else {
                return;
            };
            let kind = if *kind == RelationKind::Sequence { 'S' } else { 'r' };
            *grants = of(*owner, kind, *schema);
        }
        Descriptor::Routine(routine) => {
            if let Routine { owner, schema, grants: grants @ None, .. } = &mut **routine {
                *grants = of(*owner, 'f', *schema);
            }
        }
        Descriptor::Type(user_type) if user_type.grants.is_none() => {
            user_type.grants = of(user_type.owner, 'T', user_type.schema);
        }
        Descriptor::Schema(Schema { owner, grants: grants @ None, .. }) => {
            *grants = of(*owner, 'n', 0);
        }
        _ => {}
    }
}
