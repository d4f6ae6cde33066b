//! The snapshot of a scan, with an engine view that is opened on first use.

use std::sync::{Arc, OnceLock};

use protocol::Timestamp;
use protocol::storage::ReadError;

use crate::engine::{KvEngine, KvView};
use crate::horizon::Horizon;
use crate::layout::split_latest;
use crate::range_deletions::{DeletionSet, RangeDeletion};
use crate::row_cache::RowCache;

/// The state that the parts of a scan at `tau` share. The engine view is opened on first use, so a
/// scan that is served entirely from the row cache opens none.
pub struct ScanSnapshot {
    engine: Arc<dyn KvEngine>,
    cache: Arc<RowCache>,
    horizon: Horizon,
    tau: Timestamp,
    /// The range tombstones that the scan must apply. `None` if none of them concerns the scan.
    deletions: Option<Arc<DeletionSet>>,
    /// The value of the row cache's write counter (`RowCache::sequence`) before the scan's first
    /// read.
    first_sequence: u64,
    view: OnceLock<Opened>,
}

struct Opened {
    view: Box<dyn KvView>,
    sequence: u64,
    /// Set if the scan's timestamp `tau` was below storage's horizon just after the view was
    /// opened. The value is that horizon. The view may then lack versions that the scan needs, so
    /// reads are refused.
    refused: Option<Timestamp>,
}

impl ScanSnapshot {
    pub fn new(
        engine: Arc<dyn KvEngine>,
        cache: Arc<RowCache>,
        horizon: Horizon,
        tau: Timestamp,
        deletions: Option<Arc<DeletionSet>>,
    ) -> ScanSnapshot {
        let first_sequence = cache.sequence();
        ScanSnapshot {
            engine,
            cache,
            horizon,
            tau,
            deletions,
            first_sequence,
            view: OnceLock::new(),
        }
    }

    pub fn deletions(&self) -> Option<&DeletionSet> {
        self.deletions.as_deref()
    }

    /// Returns the range tombstone, if any, that hides a row from this scan. `stored` is the row's
    /// newest version, as encoded in the engine.
    #[inline]
    pub fn deleting(&self, key: &[u8], stored: &[u8]) -> Option<&Arc<RangeDeletion>> {
        self.deletions.as_ref()?.deleting(key, split_latest(stored).ok()?.0, self.tau)
    }

    pub fn first_sequence(&self) -> u64 {
        self.first_sequence
    }

    pub fn tau(&self) -> Timestamp {
        self.tau
    }

    pub fn cache(&self) -> &Arc<RowCache> {
        &self.cache
    }

    /// Whether garbage collection may have removed a version that a read at `tau` needs. The
    /// horizon advances before any version is removed. So if this returns `false` after a read,
    /// that read has missed nothing.
    pub fn is_below_horizon(&self) -> bool {
        self.tau < self.horizon.get()
    }

    fn open(&self) -> &Opened {
        self.view.get_or_init(|| {
            let sequence = self.cache.sequence();
            let view = self.engine.view();
            let refused = Some(self.horizon.get()).filter(|oldest| self.tau < *oldest);
            Opened { view, sequence, refused }
        })
    }

    /// Returns the scan's engine view, even if garbage collection had already passed the scan's
    /// timestamp when the view was opened. To read rows as of `tau`, use [`ScanSnapshot::view`],
    /// which checks for that.
    pub fn opened(&self) -> &dyn KvView {
        self.open().view.as_ref()
    }

    /// Declares that the engine view may be long-lived (see [`KvView::detach`]). Does nothing if
    /// the view is not open.
    pub fn detach(&self) {
        self.view.get().into_iter().for_each(|opened| opened.view.detach());
    }

    /// The value of the row cache's write counter (`RowCache::sequence`) just before the scan's
    /// engine view was opened.
    pub fn sequence(&self) -> u64 {
        self.open().sequence
    }

    /// Returns the engine view for this scan. Fails with `TooOld` if the view may lack a version
    /// that a read at `tau` needs.
    pub fn view(&self) -> Result<&dyn KvView, ReadError> {
        let opened = self.open();
        match opened.refused {
            Some(oldest) => Err(ReadError::TooOld { oldest }),
            None => Ok(opened.view.as_ref()),
        }
    }
}
