//! Hides a transaction's later writes from its open cursors.
//!
//! A cursor reads lazily, but must see the transaction as it was when the cursor was opened. Each later write leaves the
//! previous state of its key in the cursor's view, so opening a cursor copies nothing.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;

use crate::transaction::Transaction;
use crate::transaction::buffered_write::BufferedWrite;

/// A buffered write: the new value, or `None` for a delete.
type Written = Option<Bytes>;

/// For each key written since the view was opened, the transaction's write before that, if any.
#[derive(Default)]
pub struct ReadView(Mutex<BTreeMap<Bytes, Option<Written>>>);

impl ReadView {
    pub(super) fn note_write(&self, key: &Bytes, before: Option<&BufferedWrite>) {
        self.0.lock().entry(key.clone()).or_insert_with(|| before.map(|write| write.value.clone()));
    }

    /// The write of `key` that this view sees in place of `latest`.
    pub(super) fn visible(&self, key: &[u8], latest: Written) -> Option<Written> {
        self.0.lock().get(key).cloned().unwrap_or(Some(latest))
    }
}

impl Transaction {
    /// A view of the writes of all statements that have finished.
    pub fn open_view(&self) -> Arc<ReadView> {
        let (view, mut inner) = (Arc::default(), self.inner.lock());
        inner.views.retain(|view| view.strong_count() > 0);
        inner.views.push(Arc::downgrade(&view));
        view
    }
}
