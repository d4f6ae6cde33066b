//! Creates the `StatementEnvironment` for a function's statements, based on the environment of the
//! calling statement.

use std::sync::Arc;

use types::Oid;

use crate::execution::environment::{StatementEnvironment, StatementScope};
use crate::execution::routines::session_requests::FunctionChange;

impl StatementEnvironment {
    /// Creates the environment for a called function. If the function runs with its owner's rights,
    /// `role` is that owner.
    pub fn for_routine(&self, role: Option<Oid>) -> StatementEnvironment {
        let mut inner = self.without_view();
        if let Some(role) = role {
            inner.fix_role(role);
        }
        inner.calls.enter_routine();
        inner.modes.set_may_commit(false);
        inner
    }

    /// Prepares a function's environment for another call from `caller`, as if
    /// [`StatementEnvironment::for_routine`] had just created it. The session's epoch must be
    /// unchanged, and both environments must have the same transaction.
    pub fn begin_call(&self, caller: &StatementEnvironment, inherits_view: bool) {
        self.attempt.set_catalog_at(caller.attempt.catalog_at());
        self.attempt.set_snapshot(caller.snapshot());
        self.catalog_pin.set_free(caller.catalog_pin.is_free());
        self.usage.begin_call();
        if let Some(view) = caller.view().filter(|_| inherits_view) {
            self.view.get_or_init(|| view.clone());
        }
    }

    /// Creates an environment for another statement at the same call depth, with the session's
    /// current catalog, transaction and settings.
    pub fn again(&self) -> StatementEnvironment {
        let mut inner = self.without_view();
        inner.inherit_view(self);
        inner
    }

    /// The session's change epoch, and the catalog and transaction that replace this environment's.
    pub fn change_since_start(&self) -> (u64, Option<FunctionChange>) {
        let (epoch, changed) = self.session.changed();
        (epoch, changed.filter(|_| epoch != self.change_epoch))
    }

    /// Like [`StatementEnvironment::again`], creates an environment for another statement at the
    /// same call depth. The new environment always sees all of the transaction's writes. It does so
    /// even if `self` belongs to a cursor, which ignores the writes made after it was opened.
    fn without_view(&self) -> StatementEnvironment {
        let (epoch, changed) = self.change_since_start();
        let (transaction, catalog) = match &changed {
            Some(changed) => (&changed.transaction, &changed.catalog),
            None => (&self.transaction, &self.catalog),
        };
        let scope = StatementScope {
            transaction: Arc::clone(transaction),
            catalog: Arc::clone(catalog),
            statement_time: self.times.statement(),
            may_flush: false,
            may_commit: self.modes.may_commit(),
            block: changed.as_ref().map_or(self.block, |changed| changed.block),
        };
        let mut inner = StatementEnvironment::new(
            Arc::clone(&self.services),
            Arc::clone(&self.session),
            self.interrupts.handle().clone(),
            scope,
        );
        inner.change_epoch = epoch;
        let catalog_at = changed.map_or(self.attempt.catalog_at(), |new| new.catalog_at);
        inner.attempt.set_catalog_at(catalog_at);
        if Arc::ptr_eq(&inner.transaction, &self.transaction) {
            inner.attempt.set_snapshot(self.snapshot());
        }
        inner.catalog_pin = self.catalog_pin.inherited();
        inner.interrupts.set_statement_timeout(self.interrupts.statement_timeout());
        inner.calls = self.calls.inherited();
        if self.role.is_fixed() {
            inner.fix_role(self.role.oid());
        }
        inner
    }
}
