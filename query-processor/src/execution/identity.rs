//! SET ROLE and SET SESSION AUTHORIZATION.
//!
//! The login role may become any session user if it is a superuser. The session user may become any role that it holds with the SET option.

use catalog::Catalog;
use catalog::privileges::is_superuser;
use types::{SqlError, SqlResult, sqlstate};

use crate::execution::environment::StatementEnvironment;
use crate::execution::session_cell::SessionCell;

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
    let find = |name: &str| {
        catalog.role_by_name(name).map(|role| role.oid).ok_or_else(|| {
            SqlError::new(
                sqlstate::INVALID_PARAMETER_VALUE,
                format!("role \"{name}\" does not exist"),
            )
        })
    };
    let (is_role, session_user, login) = (name == "role", session.session_user(), session.login());
    let base = match is_role && session_user != login.1 {
        true => (find(&session_user)?, session_user.as_str()),
        false => login,
    };
    let value = value.filter(|value| !(is_role && value.eq_ignore_ascii_case("none")));
    let (oid, user) = match value {
        Some(wanted) => (find(wanted)?, wanted),
        None => base,
    };
    if !(oid == base.0
        || is_superuser(catalog, base.0)
        || is_role && catalog::privileges::can_set_role(catalog, base.0, oid))
    {
        let message = format!("permission denied to set {} \"{user}\"", name.replace('_', " "));
        return Err(SqlError::new(sqlstate::INSUFFICIENT_PRIVILEGE, message));
    }
    if !is_role {
        session.set("role", None, local);
    }
    session.set(name, value.map(str::to_owned), local);
    session.set(
        "is_superuser",
        Some(if is_superuser(catalog, oid) { "on" } else { "off" }.to_owned()),
        local,
    );
    session.set_current_user(oid, user, local);
    Ok(())
}

impl StatementEnvironment {
    pub fn is_superuser(&self) -> bool {
        is_superuser(&self.catalog, self.current_role)
    }

    /// `set_config` for the role, which applies from the next statement on.
    pub(super) fn set_identity(&self, name: &str, value: &str, local: bool) -> SqlResult<()> {
        // A function may run as its owner, and must not reach the privileges of the session.
        if self.is_role_fixed() {
            let message =
                format!("cannot set parameter \"{name}\" within security-definer function");
            return Err(SqlError::new(sqlstate::INSUFFICIENT_PRIVILEGE, message));
        }
        set(
            &self.session,
            &self.catalog,
            name,
            Some(value).filter(|value| !value.is_empty()),
            local,
        )
    }
}
