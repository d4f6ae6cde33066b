//! GRANT and REVOKE of roles.
//!
//! A member can hold several grants of the same role, one from each grantor. A grantor is either
//! the bootstrap superuser or a role with the ADMIN option on the granted role. In the second case,
//! the grants depend on the grantor keeping that option.

use catalog::databases::DATABASE_OWNER;
use catalog::privileges::{holds_admin_option, is_admin_of, is_superuser, reachable_roles};
use catalog::{BOOTSTRAP_ROLE, Catalog, Descriptor, Membership, Role};
use syntax::ast::{DropBehavior, GrantRole, RoleName};
use types::{Oid, SqlResult, sqlstate};

use crate::context::{DdlContext, Scope};
use crate::errors::error;
use crate::grant::{INVALID_GRANT_OPERATION, acl};
use crate::role::{self, denied};
use crate::{display, lookup, privileges};

fn option_mut<'m>(membership: &'m mut Membership, name: &str) -> SqlResult<&'m mut bool> {
    match name {
        "admin" => Ok(&mut membership.admin),
        "inherit" => Ok(&mut membership.inherit),
        "set" => Ok(&mut membership.set),
        _ => Err(error(sqlstate::SYNTAX_ERROR, format!("unrecognized role option \"{name}\""))),
    }
}

pub(crate) fn grant_role(ddl: &mut DdlContext<'_>, grant: &GrantRole) -> SqlResult<()> {
    ddl.effects_mut().set_tag(if grant.is_grant { "GRANT ROLE" } else { "REVOKE ROLE" });
    let named = grant
        .granted_by
        .as_ref()
        .map(|role| lookup::resolve_role(ddl.scope(), role))
        .transpose()?;
    for group in &grant.granted {
        let group = lookup::resolve_role(ddl.scope(), &RoleName::Name(group.clone()))?;
        let grantor = choose_grantor(
            ddl.scope(),
            group,
            named,
            if grant.is_grant { "grant" } else { "revoke" },
        )?;
        for grantee in &grant.grantees {
            limits::check();
            let member = lookup::resolve_role(ddl.scope(), grantee)?;
            match grant.is_grant {
                true => add_member(ddl, group, member, grantor, &grant.options)?,
                false => {
                    remove_member(ddl, group, member, grantor, &grant.options, grant.behavior)?
                }
            }
        }
    }
    Ok(())
}

/// Checks that the session may grant or revoke `group`, and returns the role to record as grantor.
pub(crate) fn choose_grantor(
    scope: &Scope<'_>,
    group: Oid,
    named: Option<Oid>,
    verb: &str,
) -> SqlResult<Oid> {
    let (catalog, name) = (scope.catalog(), display::role_name(scope.catalog(), group));
    let refusal = |needed: &str| {
        denied(
            format!("permission denied to {verb} role \"{name}\""),
            format!("Only roles with the {needed} may {verb} this role."),
        )
    };
    let no_admin = || refusal(&format!("ADMIN option on role \"{name}\""));
    if is_superuser(catalog, group) && !privileges::is_superuser(scope) {
        return Err(refusal("SUPERUSER attribute"));
    }
    match named {
        _ if !is_admin_of(catalog, scope.role(), group) => Err(no_admin()),
        Some(named) if privileges::has_rights_of(scope, named) => Ok(named),
        Some(named) => Err(invalid_grantor_error(
            scope.catalog(),
            named,
            verb,
            "The current user must have the grantor's privileges.",
        )),
        None if privileges::is_superuser(scope) => Ok(BOOTSTRAP_ROLE),
        None => {
            let mut roles = reachable_roles(catalog, scope.role(), |one| one.inherit).into_iter();
            roles.find(|role| holds_admin_option(catalog, *role, group)).ok_or_else(no_admin)
        }
    }
}

fn invalid_grantor_error(
    catalog: &Catalog,
    grantor: Oid,
    verb: &str,
    detail: &str,
) -> types::SqlError {
    denied(
        format!(
            "permission denied to {verb} privileges as role \"{}\"",
            display::role_name(catalog, grantor)
        ),
        detail,
    )
}

fn is_grantor(catalog: &Catalog, grantor: Oid, group: Oid) -> bool {
    grantor == BOOTSTRAP_ROLE || holds_admin_option(catalog, grantor, group)
}

/// Whether `grantor` has the ADMIN option on `group` only through `member`. That is the case if
/// `member` is part of every chain of grants that gives `grantor` the option.
fn derives_admin_from(catalog: &Catalog, grantor: Oid, group: Oid, member: Oid) -> bool {
    let sources = catalog::inheritance::closure(grantor, |role| {
        let held = catalog
            .role(role)
            .filter(|_| role != member)
            .into_iter()
            .flat_map(|role| &role.member_of);
        held.filter(|one| one.role == group && one.admin).map(|one| one.grantor).collect()
    });
    sources.contains(&member) && !sources.contains(&BOOTSTRAP_ROLE)
}

pub(crate) fn add_member(
    ddl: &mut DdlContext<'_>,
    group: Oid,
    member: Oid,
    grantor: Oid,
    options: &[(String, bool)],
) -> SqlResult<()> {
    let [group_name, member_name, grantor_name] = [group, member, grantor]
        .map(|role| format!("role \"{}\"", display::role_name(ddl.catalog(), role)));
    let invalid = |message: &str| Err(error(INVALID_GRANT_OPERATION, message));
    if !is_grantor(ddl.catalog(), grantor, group) {
        return Err(invalid_grantor_error(
            ddl.catalog(),
            grantor,
            "grant",
            &format!("The grantor must have the ADMIN option on {group_name}."),
        ));
    } else if group == DATABASE_OWNER {
        return invalid(&format!("{group_name} cannot have explicit members"));
    } else if member == DATABASE_OWNER {
        return invalid(&format!("{member_name} cannot be a member of any role"));
    } else if ddl.catalog().is_member(group, member) {
        return invalid(&format!("{group_name} is a member of {member_name}"));
    }
    let Some(mut role) = ddl.catalog().role(member).map(|role| Role::clone(role)) else {
        return Ok(());
    };
    let known = role.member_of.iter_mut().find(|one| (one.role, one.grantor) == (group, grantor));
    let default =
        Membership { role: group, grantor, admin: false, inherit: role.inherit, set: true };
    let mut granted = known.as_deref().cloned().unwrap_or(default);
    for (name, value) in options {
        *option_mut(&mut granted, name)? = *value;
    }
    if granted.admin && derives_admin_from(ddl.catalog(), grantor, group, member) {
        return invalid("ADMIN option cannot be granted back to your own grantor");
    }
    match known {
        Some(known) if *known == granted => {
            let membership = format!("membership in {group_name} by {grantor_name}");
            ddl.effects_mut().notice(
                sqlstate::SUCCESSFUL_COMPLETION,
                format!("{member_name} has already been granted {membership}"),
            );
            return Ok(());
        }
        Some(known) => *known = granted,
        None => role.member_of.push(granted),
    }
    ddl.put(Descriptor::Role(role));
    Ok(())
}

/// Revokes the listed `options` of a membership. If `options` is empty, revokes the membership
/// itself.
pub(crate) fn remove_member(
    ddl: &mut DdlContext<'_>,
    group: Oid,
    member: Oid,
    grantor: Oid,
    options: &[(String, bool)],
    behavior: DropBehavior,
) -> SqlResult<()> {
    limits::check();
    let Some(mut role) = ddl.catalog().role(member).map(|role| Role::clone(role)) else {
        return Ok(());
    };
    // A stored membership may have a grantor that does not hold the ADMIN option. Any
    // administrator of the role may revoke such a membership.
    let is_match = |one: &Membership| {
        one.role == group
            && (one.grantor == grantor || !is_grantor(ddl.catalog(), one.grantor, group))
    };
    if !role.member_of.iter().any(is_match) {
        let [group, member, grantor] = [group, member, grantor]
            .map(|role| format!("role \"{}\"", display::role_name(ddl.catalog(), role)));
        ddl.effects_mut().warning(
            sqlstate::WARNING,
            format!("{member} has not been granted membership in {group} by {grantor}"),
        );
        return Ok(());
    }
    role.member_of.retain(|one| !(options.is_empty() && is_match(one)));
    for membership in role.member_of.iter_mut().filter(|one| is_match(one)) {
        for (name, _) in options {
            *option_mut(membership, name)? = false;
        }
    }
    let was_grantor = is_grantor(ddl.catalog(), member, group);
    ddl.put(Descriptor::Role(role));
    if !was_grantor || is_grantor(ddl.catalog(), member, group) {
        return Ok(());
    }
    for (_, dependent) in
        memberships_granted_by(ddl.catalog(), member).into_iter().filter(|one| one.0 == group)
    {
        if behavior != DropBehavior::Cascade {
            return Err(acl::dependent_privileges());
        }
        remove_member(ddl, group, dependent, member, &[], behavior)?;
    }
    Ok(())
}

/// The memberships that `grantor` has granted, as pairs of role and member.
pub(crate) fn memberships_granted_by(catalog: &Catalog, grantor: Oid) -> Vec<(Oid, Oid)> {
    let granted = catalog.roles_mentioning(grantor).flat_map(|member| {
        member
            .member_of
            .iter()
            .filter(move |one| one.grantor == grantor)
            .map(|one| (one.role, member.oid))
    });
    granted.collect()
}

pub(crate) fn revoke_memberships_granted_by(ddl: &mut DdlContext<'_>, grantor: Oid) {
    for (_, member) in memberships_granted_by(ddl.catalog(), grantor) {
        let Some(mut member) = ddl.catalog().role(member).map(|role| Role::clone(role)) else {
            continue;
        };
        member.member_of.retain(|one| one.grantor != grantor);
        ddl.put(Descriptor::Role(member));
    }
}

/// Grants the new role `role` to its creator, unless the creator is a superuser. The creator gets
/// the ADMIN option, and the options that the setting `createrole_self_grant` lists.
pub(crate) fn grant_to_creator(ddl: &mut DdlContext<'_>, role: Oid) -> SqlResult<()> {
    if privileges::is_superuser(ddl.scope()) {
        return Ok(());
    }
    let options =
        |list: &str| ["admin", "inherit", "set"].map(|name| (name.to_owned(), list.contains(name)));
    add_member(ddl, role, ddl.role(), BOOTSTRAP_ROLE, &options("admin"))?;
    let wanted =
        ddl.environment().evaluation().setting("createrole_self_grant")?.unwrap_or_default();
    if wanted.trim().is_empty() {
        return Ok(());
    }
    add_member(ddl, role, ddl.role(), ddl.role(), &options(&wanted.to_lowercase())[1..])
}

/// Whether the session may alter, rename or drop the role.
pub(crate) fn can_administer(scope: &Scope<'_>, role: Oid) -> bool {
    privileges::is_superuser(scope)
        || role::current_role_descriptor(scope).is_some_and(|current| current.create_role)
            && !is_superuser(scope.catalog(), role)
            && is_admin_of(scope.catalog(), scope.role(), role)
}
