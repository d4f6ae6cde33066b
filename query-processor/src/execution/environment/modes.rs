//! What a statement may do, such as write or commit, given its transaction block and the functions
//! that enclose it.

use types::Oid;

pub struct StatementModes {
    is_read_only: bool,
    may_flush: bool,
    may_commit: bool,
    /// The SET CONSTRAINTS commands so far, in order: each has a constraint's OID, or 0 for ALL,
    /// and whether it was set to DEFERRED.
    constraint_timing: Vec<(Oid, bool)>,
}

impl StatementModes {
    pub fn new(
        is_read_only: bool,
        may_flush: bool,
        may_commit: bool,
        constraint_timing: Vec<(Oid, bool)>,
    ) -> StatementModes {
        StatementModes { is_read_only, may_flush, may_commit, constraint_timing }
    }

    pub fn is_read_only(&self) -> bool {
        self.is_read_only
    }

    /// Whether rows of tables that this transaction has created may be committed ahead of its
    /// COMMIT. That is allowed only if no rollback to a savepoint could undo those rows.
    pub fn may_flush(&self) -> bool {
        self.may_flush
    }

    pub fn set_may_flush(&mut self, may_flush: bool) {
        self.may_flush = may_flush;
    }

    /// Whether a procedure may end the transaction.
    pub fn may_commit(&self) -> bool {
        self.may_commit
    }

    pub fn set_may_commit(&mut self, may_commit: bool) {
        self.may_commit = may_commit;
    }

    pub fn constraint_timing(&self) -> &[(Oid, bool)] {
        &self.constraint_timing
    }

    /// Whether a constraint is deferred. `initially` is its declared default, which applies unless
    /// SET CONSTRAINTS has set this constraint or ALL.
    pub fn is_deferred(&self, constraint: Oid, initially: bool) -> bool {
        let last = self.constraint_timing.iter().rfind(|(oid, _)| *oid == constraint || *oid == 0);
        last.map_or(initially, |(_, deferred)| *deferred)
    }
}
