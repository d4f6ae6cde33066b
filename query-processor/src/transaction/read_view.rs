//! Hides a transaction's later writes from its open cursors.
//!
//! A cursor reads lazily, but must see the transaction as it was when the cursor was opened.

use std::sync::Arc;

use protocol::Timestamp;

use crate::transaction::Transaction;
use crate::transaction::write_set::Step;

pub struct ReadView(Step);

/// The state that a read sees: storage at a snapshot, overlaid with the writes that its cursor does
/// not hide.
#[derive(Clone, Copy)]
pub struct View<'a> {
    pub cursor: Option<&'a ReadView>,
    pub snapshot: Timestamp,
}

impl ReadView {
    /// The first step that the view does not see.
    pub(super) fn step(&self) -> Step {
        self.0
    }
}

impl Transaction {
    pub(super) fn current_view(&self) -> View<'static> {
        View { cursor: None, snapshot: self.tau_start() }
    }

    /// A view of the writes of all statements that have finished.
    pub fn open_view(&self) -> Arc<ReadView> {
        Arc::new(ReadView(self.inner.lock().step))
    }
}
