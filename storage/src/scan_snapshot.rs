//! The snapshot of a scan, with an engine view that is opened on first use.

use std::sync::{Arc, OnceLock};

use protocol::Timestamp;
use protocol::storage::ReadError;

use crate::engine::{KvEngine, KvView};
use crate::horizon::Horizon;
use crate::range_deletions::{DeletionSet, RangeDeletion};

/// The state that the parts of a scan at `tau` share.
pub struct ScanSnapshot {
    engine: Arc<dyn KvEngine>,
    horizon: Horizon,
    tau: Timestamp,
    /// The range tombstones that the scan must apply. `None` if none of them concerns the scan.
    deletions: Option<Arc<DeletionSet>>,
    /// The view, or the horizon if that had passed `tau` just after the view was opened. The view
    /// might then lack versions that the scan needs.
    view: OnceLock<Result<Box<dyn KvView>, Timestamp>>,
}

impl ScanSnapshot {
    pub fn new(
        engine: Arc<dyn KvEngine>,
        horizon: Horizon,
        tau: Timestamp,
        deletions: Option<Arc<DeletionSet>>,
    ) -> ScanSnapshot {
        ScanSnapshot { engine, horizon, tau, deletions, view: OnceLock::new() }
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

    /// Declares that the engine view may be long-lived (see [`KvView::detach`]). Does nothing if
    /// the view is not open.
    pub fn detach(&self) {
        self.view.get().into_iter().flatten().for_each(|view| view.detach());
    }

    /// Returns the engine view for this scan. Fails with `TooOld` if the view may lack a version
    /// that a read at `tau` needs.
    pub fn view(&self) -> Result<&dyn KvView, ReadError> {
        let opened = self.view.get_or_init(|| {
            let (view, oldest) = (self.engine.view(), self.horizon.get());
            if self.tau < oldest { Err(oldest) } else { Ok(view) }
        });
        opened.as_deref().map_err(|oldest| ReadError::TooOld { oldest: *oldest })
    }
}
