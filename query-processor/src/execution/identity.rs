//! SET ROLE and SET SESSION AUTHORIZATION.
//!
//! If the role that logged in is a superuser, it may set any role as the session user. The session
//! user may SET ROLE to any role of which it is a member with the SET option.

use catalog::Catalog;
use catalog::privileges::{can_set_role, is_superuser};
use catalog::scope::role_name;
use types::{Oid, SqlError, SqlResult, sqlstate};

use crate::execution::environment::role::EffectiveRole;
use crate::execution::session_cell::SessionCell;
use crate::settings::SESSION_USER_OID;

pub fn is_identity(name: &str) -> bool {
    matches!(name, "role" | "session_authorization")
}

/// Sets `role` or `session_authorization`; `None` resets it.
pub fn set(
    session: &SessionCell,
    catalog: &Catalog,
    name: &str,
    value: Option<&str>,
    local: bool,
) -> SqlResult<()> {
    if name == "role" {
        return set_role(session, catalog, value, local);
    }
    let login = session.login();
    let user = value.map_or(Ok(login), |wanted| find(catalog, wanted))?;
    if user != login && !is_superuser(catalog, login) {
        return Err(denied("session authorization", value.unwrap_or_default()));
    }
    session.set(name, value.map(str::to_owned), local);
    session.set(SESSION_USER_OID, value.map(|_| user.to_string()), local);
    set_role(session, catalog, value.map(|_| "none"), local)
}

fn set_role(
    session: &SessionCell,
    catalog: &Catalog,
    value: Option<&str>,
    local: bool,
) -> SqlResult<()> {
    let user = session.session_user();
    let (role, value) = match value {
        Some(wanted) => (role_to_set(catalog, user, wanted)?, value),
        // RESET returns to the session's initial role, if the user may still assume it.
        None => session
            .with_settings(|settings| role_to_set(catalog, user, settings.reset_value("role")))
            .map_or((user, Some("none")), |role| (role, None)),
    };
    let superuser = if is_superuser(catalog, role) { "on" } else { "off" };
    session.set("role", value.map(str::to_owned), local);
    session.set("is_superuser", Some(superuser.to_owned()), local);
    session.set_current_user(role, &role_name(catalog, role), local);
    Ok(())
}

/// Resolves a value of the `role` parameter, and checks that `user` may assume that role.
pub fn role_to_set(catalog: &Catalog, user: Oid, value: &str) -> SqlResult<Oid> {
    if value.eq_ignore_ascii_case("none") {
        return Ok(user);
    }
    let role = find(catalog, value)?;
    can_set_role(catalog, user, role).then_some(role).ok_or_else(|| denied("role", value))
}

fn find(catalog: &Catalog, name: &str) -> SqlResult<Oid> {
    catalog.role_by_name(name).map(|role| role.oid).ok_or_else(|| {
        SqlError::new(sqlstate::INVALID_PARAMETER_VALUE, format!("role \"{name}\" does not exist"))
    })
}

fn denied(setting: &str, name: &str) -> SqlError {
    let message = format!("permission denied to set {setting} \"{name}\"");
    SqlError::new(sqlstate::INSUFFICIENT_PRIVILEGE, message)
}

/// Implements `set_config` for `role` and `session_authorization`. The change applies from the next
/// statement on.
pub(super) fn set_in_function(
    catalog: &Catalog,
    session: &SessionCell,
    role: &EffectiveRole,
    name: &str,
    value: &str,
    local: bool,
) -> SqlResult<()> {
    // Reject the change inside a function that runs as its owner. The function must not be able to
    // switch to the privileges of the session user.
    if role.is_fixed() {
        let message = format!("cannot set parameter \"{name}\" within security-definer function");
        return Err(SqlError::new(sqlstate::INSUFFICIENT_PRIVILEGE, message));
    }
    set(session, catalog, name, Some(value).filter(|value| !value.is_empty()), local)
}
