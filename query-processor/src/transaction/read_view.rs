//! Hides a transaction's later writes from its open cursors.
//!
//! A cursor reads lazily, but must see the transaction as it was when the cursor was opened.

use protocol::Timestamp;

use crate::transaction::Transaction;
use crate::transaction::write_set::Step;

#[derive(Clone)]
pub struct ReadView(Step);

/// What a read sees: storage at `snapshot`, overlaid with the transaction's own writes. If the read
/// belongs to a cursor, writes that are newer than the cursor are hidden.
#[derive(Clone, Copy)]
pub struct View<'a> {
    pub cursor: Option<&'a ReadView>,
    pub snapshot: Timestamp,
}

impl ReadView {
    /// A view of the writes of all statements that have finished.
    pub fn open(transaction: &Transaction) -> ReadView {
        ReadView(transaction.inner.lock().step)
    }

    /// The first step (like PostgreSQL's command id) whose writes this view does not see.
    pub(super) fn step(&self) -> Step {
        self.0
    }
}

impl View<'static> {
    /// The latest snapshot of `transaction`, outside any cursor.
    pub(super) fn current(transaction: &Transaction) -> Self {
        View { cursor: None, snapshot: transaction.tau_start() }
    }
}
