//! The engine views of scans.
//!
//! A view keeps the dirty pages, memtables and files of its time. So a scan that is not running
//! leaves its view in [`PausedScans`], where it is soon dropped. The scan then opens a new view at its
//! last key, and finds the same rows because its timestamp is pinned.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use protocol::Timestamp;

use crate::engine::{KvView, Pairs};
use crate::maintenance::DirtyFlag;
use crate::range_deletions::{DeletionSet, RangeDeletion};

/// An engine view for a scan at `tau`. Neither garbage collection nor the deletion of a dropped slot
/// changes it.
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

    pub fn view(&self) -> &dyn KvView {
        self.view.as_ref()
    }
}

/// A scan's view, and its place in that view.
pub struct OpenScan {
    pub snapshot: ScanSnapshot,
    /// The stream of the scan's remaining range, once it is open.
    pub pairs: Option<Pairs>,
    /// [`PausedScans::releases`] when the view was opened.
    pub releases: u64,
}

/// The views of the scans that wait for their next call.
#[derive(Default)]
pub struct PausedScans {
    views: Mutex<BTreeMap<u64, OpenScan>>,
    next_id: AtomicU64,
    releases: AtomicU64,
    /// Set while there may be views to release.
    pub has_views: DirtyFlag,
}

impl PausedScans {
    pub fn releases(&self) -> u64 {
        self.releases.load(Ordering::Relaxed)
    }

    /// Keeps `open`, and returns the id with which to resume it. A view that was opened before the
    /// last release is dropped instead, so that a scan that is always running also changes its view.
    pub fn pause(&self, open: OpenScan) -> Option<u64> {
        if open.releases != self.releases() {
            return None;
        }
        let id = self.next_id.fetch_add(1, Ordering::Relaxed);
        self.views.lock().insert(id, open);
        self.has_views.mark();
        Some(id)
    }

    pub fn resume(&self, id: u64) -> Option<OpenScan> {
        self.views.lock().remove(&id)
    }

    pub fn release(&self) {
        self.releases.fetch_add(1, Ordering::Relaxed);
        let views = std::mem::take(&mut *self.views.lock());
        drop(views);
    }
}
