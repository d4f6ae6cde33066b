//! Hides a transaction's later writes from its open cursors.
//!
//! A cursor reads lazily, but must see the transaction as it was when the cursor was opened.

use std::sync::Arc;

use crate::transaction::Transaction;
use crate::transaction::write_set::Step;

pub struct ReadView(Step);

impl ReadView {
    /// The first step that the view does not see.
    pub(super) fn step(&self) -> Step {
        self.0
    }
}

impl Transaction {
    /// A view of the writes of all statements that have finished.
    pub fn open_view(&self) -> Arc<ReadView> {
        Arc::new(ReadView(self.inner.lock().step))
    }
}
