//! What the statements of a function inherit from their caller: the role, the call stack, compiled functions and the tables
//! in use.

use std::sync::{Arc, OnceLock};

use catalog::{Catalog, Relation};
use procedures::CallFrame;
use types::{Oid, SqlError, SqlResult, sqlstate};

use crate::execution::environment::StatementEnvironment;
use crate::execution::routines::compiled::CompiledRoutines;
use crate::settings::search_path;

pub struct Caller {
    frame: Option<Arc<CallFrame>>,
    /// The session's current role when the environment was created.
    session_role: Oid,
    is_role_fixed: bool,
    compiled: OnceLock<Arc<CompiledRoutines>>,
}

impl Caller {
    pub fn client(session_role: Oid) -> Caller {
        Caller { frame: None, session_role, is_role_fixed: false, compiled: OnceLock::new() }
    }

    pub(super) fn compiled_routines(&self) -> &Arc<CompiledRoutines> {
        self.compiled.get_or_init(Arc::default)
    }
}

impl StatementEnvironment {
    /// Whether this runs with the rights of a function's or table's owner, which SET ROLE must not change.
    pub fn is_role_fixed(&self) -> bool {
        self.caller.is_role_fixed || self.current_role != self.caller.session_role
    }

    /// Runs as `role` from now on, with the schemas of the search path that this role may use.
    pub fn fix_role(&mut self, role: Oid) {
        self.caller.is_role_fixed = true;
        if std::mem::replace(&mut self.current_role, role) == role {
            return;
        }
        if let Some(role) = self.catalog.role(role) {
            self.current_role_name = Arc::from(role.name.as_str());
        }
        self.search_path = self.session.with_settings(|settings| {
            let setting = settings.get("search_path").unwrap_or_default();
            search_path::resolve(setting, &self.catalog, (role, &self.current_role_name))
        });
    }

    pub(super) fn inherit_caller(&mut self, outer: &StatementEnvironment) {
        self.caller.frame.clone_from(&outer.caller.frame);
        self.caller.compiled = Arc::clone(outer.caller.compiled_routines()).into();
        if outer.is_role_fixed() {
            self.fix_role(outer.current_role);
        }
    }

    /// Adds a PL/pgSQL call to the stack.
    pub(super) fn push_frame(&mut self, function: String) -> Arc<CallFrame> {
        let frame = CallFrame::new(function, self.caller.frame.take());
        Arc::clone(self.caller.frame.insert(frame))
    }

    /// Rejects DDL that changes the layout of a table that a calling statement is writing.
    pub fn check_tables_in_use(&self, changed: &Catalog, command: &str) -> SqlResult<()> {
        let layout = |table: &Arc<Relation>| {
            let columns = table.live_columns().map(|column| (column.number, column.not_null));
            let parts = table.indexes.iter().map(|index| (index.oid, index.number));
            let parts = parts.chain(table.constraints.iter().map(|constraint| (constraint.oid, 0)));
            (table.table_id, columns.collect::<Vec<_>>(), parts.collect::<Vec<_>>())
        };
        for oid in self.transaction.suspended_targets() {
            if let Some(table) = self.catalog.relation(oid)
                && changed.relation(oid).map(layout) != Some(layout(table))
            {
                let reason = "it is being used by active queries in this session";
                let message = format!("cannot {command} \"{}\" because {reason}", table.name);
                return Err(SqlError::new(sqlstate::OBJECT_IN_USE, message));
            }
        }
        Ok(())
    }
}
