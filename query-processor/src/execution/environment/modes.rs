//! What a statement may do, such as write or commit, given its transaction block and the functions
//! that enclose it.

pub struct StatementModes {
    is_read_only: bool,
    may_flush: bool,
    may_commit: bool,
}

impl StatementModes {
    pub fn new(is_read_only: bool, may_flush: bool, may_commit: bool) -> StatementModes {
        StatementModes { is_read_only, may_flush, may_commit }
    }

    /// Whether the transaction was read-only when the statement began. As in PostgreSQL, a statement
    /// finishes its own writes even if a function that it calls makes the transaction read-only.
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
}
