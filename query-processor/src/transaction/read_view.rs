//! Hides a transaction's later writes from its open cursors.
//!
//! A cursor reads lazily, but must see the transaction as it was when the cursor was opened.

use protocol::Timestamp;

use crate::transaction::Transaction;
use crate::write_set::Step;

#[derive(Clone)]
pub struct ReadView {
    step: Step,
    /// See [`LockHorizon::beyond`](coordination::advisory::LockHorizon::beyond). A later lock does not
    /// change what the cursor must see.
    pub(super) lock_horizon: Option<Timestamp>,
}

/// What a read sees: storage at `snapshot`, overlaid with the transaction's own writes. If the read
/// belongs to a cursor, writes that are newer than the cursor are hidden.
#[derive(Clone, Copy)]
pub struct View<'a> {
    pub cursor: Option<&'a ReadView>,
    pub snapshot: Timestamp,
}

impl ReadView {
    /// A view of the writes that the running statement sees.
    pub fn open(transaction: &Transaction) -> ReadView {
        let lock_horizon = transaction.lock_horizon.beyond(transaction.tau_start());
        ReadView { step: transaction.inner.lock().frames.start(), lock_horizon }
    }

    /// The first step (like PostgreSQL's command id) whose writes this view does not see.
    pub(crate) fn step(&self) -> Step {
        self.step
    }
}

impl View<'static> {
    /// The latest snapshot of `transaction`, outside any cursor.
    pub(super) fn current(transaction: &Transaction) -> Self {
        View { cursor: None, snapshot: transaction.tau_start() }
    }
}
