//! The snapshot of a scan: an engine view, and the range tombstones that go with it.

use std::sync::Arc;

use protocol::Timestamp;

use crate::engine::KvView;
use crate::range_deletions::{DeletionSet, RangeDeletion};

/// The state that the parts of a scan at `tau` share. Neither garbage collection nor the deletion of a
/// dropped slot changes it.
pub struct ScanSnapshot {
    view: Box<dyn KvView>,
    tau: Timestamp,
    /// The range tombstones that the scan must apply. `None` if none of them concerns the scan.
    deletions: Option<Arc<DeletionSet>>,
}

impl ScanSnapshot {
    pub fn new(
        view: Box<dyn KvView>,
        tau: Timestamp,
        deletions: Option<Arc<DeletionSet>>,
    ) -> ScanSnapshot {
        ScanSnapshot { view, tau, deletions }
    }

    /// Returns the range tombstone, if any, that hides a row from this scan. `written_at` is the
    /// timestamp of the row's newest version.
    #[inline]
    pub fn deleting(&self, key: &[u8], written_at: Timestamp) -> Option<&Arc<RangeDeletion>> {
        self.deletions.as_ref()?.deleting(key, written_at, self.tau)
    }

    pub fn tau(&self) -> Timestamp {
        self.tau
    }

    pub fn view(&self) -> &dyn KvView {
        self.view.as_ref()
    }
}
