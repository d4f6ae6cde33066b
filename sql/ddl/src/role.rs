//! CREATE, ALTER and DROP ROLE.

pub(crate) mod membership;
mod shared_dependents;

use std::sync::Arc;

use catalog::{BOOTSTRAP_ROLE, Database, Descriptor, Role};
use syntax::ast::{AlterRole, CreateRole, DropBehavior, DropRole, RoleKind, RoleName, RoleOption};
use types::{Oid, SqlError, SqlResult, oid, sqlstate};

use crate::context::{DdlContext, Scope};
use crate::errors::{error, unsupported};
use crate::{display, lookup};

pub(crate) fn denied(message: impl Into<String>, detail: impl Into<String>) -> SqlError {
    error(sqlstate::INSUFFICIENT_PRIVILEGE, message).detail(detail)
}

pub(crate) fn current_role_descriptor<'s>(scope: &'s Scope<'_>) -> Option<&'s Role> {
    scope.catalog().role(scope.role()).map(|role| &**role)
}

pub(crate) fn create_role(ddl: &mut DdlContext<'_>, create: &CreateRole) -> SqlResult<()> {
    ddl.effects_mut().set_tag("CREATE ROLE");
    let name = &create.name.name;
    let current = current_role_descriptor(ddl.scope()).cloned();
    if !current.as_ref().is_some_and(|role| role.superuser || role.create_role) {
        return Err(denied(
            "permission denied to create role",
            "Only roles with the CREATEROLE attribute may create roles.",
        ));
    }
    require_role_name(name)?;
    if ddl.catalog().role_by_name(name).is_some() {
        return Err(error(sqlstate::DUPLICATE_OBJECT, format!("role \"{name}\" already exists")));
    }
    let mut role = Role {
        oid: ddl.allocate_oid()?,
        name: name.clone(),
        superuser: false,
        inherit: true,
        create_role: false,
        create_database: false,
        login: create.kind == RoleKind::User,
        replication: false,
        bypass_row_security: false,
        connection_limit: -1,
        verifier: None,
        valid_until: None,
        member_of: Vec::new(),
        settings: Vec::new(),
        default_privileges: Vec::new(),
        default_privileges_elsewhere: Vec::new(),
        requires_admin_option: true,
        comment: None,
    };
    set_attributes(ddl, &mut role, &create.options, "create")?;
    let new = role.oid;
    ddl.put(Descriptor::Role(role));
    membership::grant_to_creator(ddl, new)?;
    for option in &create.options {
        match option {
            RoleOption::InRole(groups) => {
                for group in groups {
                    limits::check();
                    let group = lookup::resolve_role(ddl.scope(), group)?;
                    let grantor = membership::choose_grantor(ddl.scope(), group, None, "grant")?;
                    membership::add_member(ddl, group, new, grantor, &[])?;
                }
            }
            RoleOption::Members(members) | RoleOption::Admins(members) => {
                let is_admin = matches!(option, RoleOption::Admins(_));
                for member in members {
                    limits::check();
                    let member = lookup::resolve_role(ddl.scope(), member)?;
                    let grantor = membership::choose_grantor(ddl.scope(), new, None, "grant")?;
                    membership::add_member(
                        ddl,
                        new,
                        member,
                        grantor,
                        &[("admin".to_owned(), is_admin)],
                    )?;
                }
            }
            _ => {}
        }
    }
    Ok(())
}

fn set_attributes(
    ddl: &mut DdlContext<'_>,
    role: &mut Role,
    options: &[RoleOption],
    verb: &str,
) -> SqlResult<()> {
    let current = current_role_descriptor(ddl.scope()).cloned();
    let superuser = current.as_ref().is_some_and(|role| role.superuser);
    let require = |has: bool, attribute: &str| {
        if superuser || has {
            return Ok(());
        }
        Err(denied(
            format!("permission denied to {verb} role"),
            if verb == "create" {
                format!(
                    "Only roles with the {attribute} attribute may create roles with the \
                     {attribute} attribute."
                )
            } else {
                format!(
                    "Only roles with the {attribute} attribute may change the {attribute} \
                     attribute."
                )
            },
        ))
    };
    let mut seen = Vec::new();
    for option in options {
        let kind = std::mem::discriminant(option);
        if seen.contains(&kind) {
            return Err(error(sqlstate::SYNTAX_ERROR, "conflicting or redundant options"));
        }
        seen.push(kind);
        match option {
            RoleOption::Superuser(value) => {
                if *value || verb == "alter" {
                    require(false, "SUPERUSER")?;
                }
                require_bootstrap_superuser(role, *value)?;
                role.superuser = *value;
            }
            RoleOption::CreateDatabase(value) => {
                require(
                    !value && verb == "create"
                        || current.as_ref().is_some_and(|current| current.create_database),
                    "CREATEDB",
                )?;
                role.create_database = *value;
            }
            RoleOption::CreateRole(value) => role.create_role = *value,
            RoleOption::Inherit(value) => role.inherit = *value,
            RoleOption::Login(value) => role.login = *value,
            RoleOption::Replication(value) => {
                require(
                    !value && verb == "create"
                        || current.as_ref().is_some_and(|current| current.replication),
                    "REPLICATION",
                )?;
                role.replication = *value;
            }
            RoleOption::BypassRowSecurity(value) => {
                require(
                    !value && verb == "create"
                        || current.as_ref().is_some_and(|current| current.bypass_row_security),
                    "BYPASSRLS",
                )?;
                role.bypass_row_security = *value;
            }
            RoleOption::ConnectionLimit(limit) => {
                role.connection_limit =
                    i32::try_from(*limit).ok().filter(|limit| *limit >= -1).ok_or_else(|| {
                        error(
                            sqlstate::INVALID_PARAMETER_VALUE,
                            format!("invalid connection limit: {limit}"),
                        )
                    })?;
            }
            RoleOption::Password(password) => role.verifier = verifier(ddl, password.as_deref())?,
            RoleOption::ValidUntil(text) => {
                let context = ddl.environment().evaluation();
                let read = functions::input_output::input(context, oid::TIMESTAMPTZ, text, -1)?;
                role.valid_until = match read {
                    types::Datum::TimestampTz(time) => Some(time),
                    _ => None,
                };
            }
            RoleOption::SystemId(_)
            | RoleOption::InRole(_)
            | RoleOption::Members(_)
            | RoleOption::Admins(_) => {}
        }
    }
    Ok(())
}

fn verifier(ddl: &mut DdlContext<'_>, password: Option<&str>) -> SqlResult<Option<String>> {
    if password == Some("") {
        let message = "empty string is not a valid password, clearing password";
        ddl.effects_mut().notice(sqlstate::SUCCESSFUL_COMPLETION, message);
        return Ok(None);
    }
    password.map(|text| ddl.environment().scram_verifier(text)).transpose()
}

/// Fails if the bootstrap role would lose SUPERUSER.
fn require_bootstrap_superuser(role: &Role, stays_superuser: bool) -> SqlResult<()> {
    if role.oid == BOOTSTRAP_ROLE && role.superuser && !stays_superuser {
        return Err(unsupported("permission denied to alter role")
            .detail("The bootstrap user must have the SUPERUSER attribute."));
    }
    Ok(())
}

pub(crate) fn require_not_predefined(role: &Role) -> SqlResult<()> {
    require_role_name(&role.name).map_err(|failure| failure.detail("Cannot alter reserved roles."))
}

fn is_session_user(scope: &Scope<'_>, role: Oid) -> bool {
    lookup::resolve_role(scope, &RoleName::SessionUser).is_ok_and(|user| user == role)
}

pub(crate) fn alter_role(ddl: &mut DdlContext<'_>, alter: &AlterRole) -> SqlResult<()> {
    ddl.effects_mut().set_tag("ALTER ROLE");
    let oid = lookup::resolve_role(ddl.scope(), &alter.role)?;
    let Some(mut role) = ddl.catalog().role(oid).map(|role| (**role).clone()) else {
        return Ok(());
    };
    let only_password =
        alter.options.iter().all(|option| matches!(option, RoleOption::Password(_)));
    let only_members = matches!(alter.options[..], [RoleOption::Members(_)]);
    if !(only_members
        || membership::can_administer(ddl.scope(), oid)
        || oid == ddl.role() && only_password)
    {
        let detail = if role.superuser {
            "Only roles with the SUPERUSER attribute may alter roles with the SUPERUSER \
             attribute."
                .to_owned()
        } else {
            format!(
                "Only roles with the CREATEROLE attribute and the ADMIN option on role \
                 \"{}\" may alter this role.",
                role.name
            )
        };
        return Err(denied("permission denied to alter role", detail));
    }
    for option in &alter.options {
        if let RoleOption::Members(members) = option {
            for member in members {
                limits::check();
                let member = lookup::resolve_role(ddl.scope(), member)?;
                if alter.drop_members {
                    let grantor = membership::choose_grantor(ddl.scope(), oid, None, "revoke")?;
                    membership::remove_member(
                        ddl,
                        oid,
                        member,
                        grantor,
                        &[],
                        DropBehavior::Restrict,
                    )?;
                } else {
                    let grantor = membership::choose_grantor(ddl.scope(), oid, None, "grant")?;
                    membership::add_member(ddl, oid, member, grantor, &[])?;
                }
            }
            return Ok(());
        }
    }
    require_not_predefined(&role)?;
    set_attributes(ddl, &mut role, &alter.options, "alter")?;
    ddl.put(Descriptor::Role(role));
    Ok(())
}

pub(crate) fn drop_role(ddl: &mut DdlContext<'_>, drop: &DropRole) -> SqlResult<()> {
    ddl.effects_mut().set_tag("DROP ROLE");
    for role in &drop.roles {
        limits::check();
        let name = match role {
            RoleName::Name(name) => name.name.clone(),
            _ => {
                return Err(error(
                    sqlstate::INVALID_PARAMETER_VALUE,
                    "cannot use special role specifier in DROP ROLE",
                ));
            }
        };
        let Some(oid) = ddl.catalog().role_by_name(&name).map(|role| role.oid) else {
            let message = format!("role \"{name}\" does not exist");
            if !drop.if_exists {
                return Err(error(sqlstate::UNDEFINED_OBJECT, message));
            }
            ddl.effects_mut()
                .notice(sqlstate::SUCCESSFUL_COMPLETION, format!("{message}, skipping"));
            continue;
        };
        if oid == ddl.role() {
            return Err(error(sqlstate::OBJECT_IN_USE, "current user cannot be dropped"));
        }
        if is_session_user(ddl.scope(), oid) {
            return Err(error(sqlstate::OBJECT_IN_USE, "session user cannot be dropped"));
        }
        if !membership::can_administer(ddl.scope(), oid) {
            return Err(denied(
                "permission denied to drop role",
                format!(
                    "Only roles with the CREATEROLE attribute and the ADMIN option on role \
                     \"{name}\" may drop this role."
                ),
            ));
        }
        if oid < oid::FIRST_USER_OID {
            let message =
                format!("cannot drop role {name} because it is required by the database system");
            return Err(error(sqlstate::DEPENDENT_OBJECTS_STILL_EXIST, message));
        }
        let mut uses = shared_dependents::describe_dependents(ddl.scope(), oid)?;
        for (group, member) in membership::memberships_granted_by(ddl.catalog(), oid) {
            let is_dropped = |name| {
                lookup::resolve_role(ddl.scope(), name)
                    .is_ok_and(|one| one == group || one == member)
            };
            if !drop.roles.iter().any(is_dropped) {
                let (group, member) = (
                    display::role_name(ddl.catalog(), group),
                    display::role_name(ddl.catalog(), member),
                );
                uses.push(format!("privileges for membership of role {member} in role {group}"));
            }
        }
        if !uses.is_empty() {
            return Err(error(
                sqlstate::DEPENDENT_OBJECTS_STILL_EXIST,
                format!("role \"{name}\" cannot be dropped because some objects depend on it"),
            )
            .detail(uses.join("\n")));
        }
        let members: Vec<Role> = ddl
            .catalog()
            .roles_mentioning(oid)
            .filter(|role| role.member_of.iter().any(|member| member.role == oid))
            .map(|role| (**role).clone())
            .collect();
        for mut member in members {
            member.member_of.retain(|membership| membership.role != oid);
            ddl.put(Descriptor::Role(member));
        }
        let has_settings =
            |database: &&Arc<Database>| database.role_settings.iter().any(|(role, _)| *role == oid);
        let databases = ddl.catalog().databases_mentioning(oid).filter(has_settings);
        let databases: Vec<Database> = databases.map(|database| (**database).clone()).collect();
        for mut database in databases {
            database.role_settings.retain(|(role, _)| *role != oid);
            ddl.put(Descriptor::Database(database));
        }
        ddl.apply(vec![catalog::DescriptorChange::Remove(oid)]);
    }
    Ok(())
}

fn require_role_name(name: &str) -> SqlResult<()> {
    if name == "public" || name == "none" {
        return Err(error(sqlstate::RESERVED_NAME, format!("role name \"{name}\" is reserved")));
    }
    if name.starts_with("pg_") {
        return Err(error(sqlstate::RESERVED_NAME, format!("role name \"{name}\" is reserved"))
            .detail("Role names starting with \"pg_\" are reserved."));
    }
    Ok(())
}

pub(crate) fn rename_role(ddl: &mut DdlContext<'_>, old: &str, new: &str) -> SqlResult<()> {
    let Some(role) = ddl.catalog().role_by_name(old).cloned() else {
        return Err(error(sqlstate::UNDEFINED_OBJECT, format!("role \"{old}\" does not exist")));
    };
    if is_session_user(ddl.scope(), role.oid) {
        return Err(unsupported("session user cannot be renamed"));
    }
    if role.oid == ddl.role() {
        return Err(unsupported("current user cannot be renamed"));
    }
    require_role_name(old)?;
    if ddl.catalog().role_by_name(new).is_some() {
        return Err(error(sqlstate::DUPLICATE_OBJECT, format!("role \"{new}\" already exists")));
    }
    if !membership::can_administer(ddl.scope(), role.oid) {
        return Err(error(sqlstate::INSUFFICIENT_PRIVILEGE, "permission denied to rename role"));
    }
    require_role_name(new)?;
    let changed = catalog::Role { name: new.to_owned(), ..(*role).clone() };
    ddl.put(Descriptor::Role(changed));
    Ok(())
}
