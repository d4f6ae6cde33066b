//! The start times that SQL functions report.

/// The start times of a statement and its transaction, in microseconds since 2000-01-01 UTC.
#[derive(Clone, Copy)]
pub struct StatementTimes {
    transaction: i64,
    statement: i64,
}

impl StatementTimes {
    pub fn new(transaction: i64, statement: i64) -> StatementTimes {
        StatementTimes { transaction, statement }
    }

    /// The value of `now()`.
    pub fn transaction(self) -> i64 {
        self.transaction
    }

    /// The value of `statement_timestamp()`.
    pub fn statement(self) -> i64 {
        self.statement
    }
}
