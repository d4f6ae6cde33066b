//! Decides which of a session's actions go to the audit log, and writes their lines.
//!
//! A line is written before its action returns rows or commits, and records an attempt. A later
//! line says whether the transaction committed. Within one client statement, each kind of access
//! to an object is logged once for each role, however many rows, triggers or retries repeat it.
//!
//! | module | job |
//! | --- | --- |
//! | `trail` | the session's state: its statement, what is logged already, the pending outcome |
//! | `accesses` | reads and writes of relations and large objects; function calls |
//! | `grants` | which accesses the audit roles select |
//! | `commands` | DDL and other utility statements; errors |

mod accesses;
mod commands;
mod grants;
mod trail;

use std::sync::Arc;

use audit::{Class, Classes, Floor};
use types::Oid;

pub use self::trail::{Outcome, Trail};
use crate::execution::environment::StatementEnvironment;
use crate::execution::session_cell::SessionCell;
use crate::services::Services;
use crate::settings::audit::AuditSettings;

/// Logs the actions of one role in one session.
pub struct Auditor<'a> {
    services: &'a Services,
    trail: &'a Trail,
    settings: AuditSettings,
    role: (Oid, Arc<str>),
    /// The action belongs to a function or trigger, and not to the client's own statement.
    is_nested: bool,
    /// The action sends the changes of past transactions.
    is_decoding: bool,
}

impl<'a> Auditor<'a> {
    /// `None` if the session audits nothing.
    pub fn of(environment: &'a StatementEnvironment) -> Option<Auditor<'a>> {
        let role = || (environment.role.oid(), Arc::clone(environment.role.name()));
        let is_nested = environment.calls.routine_depth() > 0;
        Auditor::new((&environment.services, &environment.session), role, is_nested)
    }

    /// As [`Auditor::of`], outside a statement's environment. `function_role` is the role of the
    /// function for which the session acts.
    pub fn of_session(
        services: &'a Services,
        cell: &'a SessionCell,
        function_role: Option<&(Oid, Arc<str>)>,
    ) -> Option<Auditor<'a>> {
        let role = || function_role.cloned().unwrap_or_else(|| cell.current_user());
        Auditor::new((services, cell), role, function_role.is_some())
    }

    fn new(
        (services, cell): (&'a Services, &'a SessionCell),
        role: impl FnOnce() -> (Oid, Arc<str>),
        is_nested: bool,
    ) -> Option<Auditor<'a>> {
        let settings = cell.with_settings(|settings| settings.audit().clone());
        let is_idle = settings.classes == Classes::default()
            && settings.role.is_none()
            && services.config.audit == Floor::default();
        (!is_idle).then(|| Auditor {
            services,
            trail: &cell.audit,
            settings,
            role: role(),
            is_nested,
            is_decoding: false,
        })
    }

    fn floor(&self) -> &Floor {
        &self.services.config.audit
    }

    fn wants(&self, class: Class) -> bool {
        self.floor().classes.union(self.settings.classes).has(class)
    }

    /// The names of the roles whose grants select accesses.
    fn audit_roles(&self) -> [Option<&str>; 2] {
        [self.floor().role.as_deref(), self.settings.role.as_deref()]
    }

    fn has_audit_role(&self) -> bool {
        self.audit_roles() != [None, None]
    }
}

/// Runs `log` if the statement's session audits anything.
pub fn audited(
    environment: &StatementEnvironment,
    log: impl FnOnce(&Auditor<'_>) -> types::SqlResult<()>,
) -> types::SqlResult<()> {
    Auditor::of(environment).map_or(Ok(()), |auditor| log(&auditor))
}
