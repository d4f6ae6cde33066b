//! One instant of the engine, opened by the first reader that needs it.

use std::sync::{Arc, OnceLock};

use protocol::Timestamp;
use protocol::storage::ReadError;

use crate::engine::{KvEngine, KvView};
use crate::horizon::Horizon;
use crate::layout::split_latest;
use crate::range_deletions::{DeletionSet, RangeDeletion};
use crate::row_cache::RowCache;

/// What scans at `tau` read of the engine, if they need it at all: much of it may be in the row cache.
pub struct Instant {
    engine: Arc<dyn KvEngine>,
    cache: Arc<RowCache>,
    horizon: Horizon,
    tau: Timestamp,
    /// `None` if no range tombstone concerns the scan.
    deletions: Option<Arc<DeletionSet>>,
    /// Where the cache stood before anything was read.
    first_sequence: u64,
    view: OnceLock<Opened>,
}

struct Opened {
    view: Box<dyn KvView>,
    sequence: u64,
    /// The horizon, if it was beyond `tau` when the view had been opened.
    refused: Option<Timestamp>,
}

impl Instant {
    pub fn new(
        engine: Arc<dyn KvEngine>,
        cache: Arc<RowCache>,
        horizon: Horizon,
        tau: Timestamp,
        deletions: Option<Arc<DeletionSet>>,
    ) -> Instant {
        let first_sequence = cache.sequence();
        Instant { engine, cache, horizon, tau, deletions, first_sequence, view: OnceLock::new() }
    }

    pub fn deletions(&self) -> Option<&DeletionSet> {
        self.deletions.as_deref()
    }

    /// The range tombstone that has deleted this pair of `Latest`.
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

    /// Whether something that a read at `tau` needs may have been removed. The horizon moves before anything is: who is above
    /// it after having looked has seen everything.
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

    /// The view. Whoever reads rows as of `tau` in it takes [`Instant::view`].
    pub fn opened(&self) -> &dyn KvView {
        self.open().view.as_ref()
    }

    /// Calls [`KvView::detach`], if the view is open.
    pub fn detach(&self) {
        self.view.get().into_iter().for_each(|opened| opened.view.detach());
    }

    /// Where the cache stood before the view was opened.
    pub fn sequence(&self) -> u64 {
        self.open().sequence
    }

    /// The view; it has everything that a read at `tau` needs, for as long as it lives.
    pub fn view(&self) -> Result<&dyn KvView, ReadError> {
        let opened = self.open();
        match opened.refused {
            Some(oldest) => Err(ReadError::TooOld { oldest }),
            None => Ok(opened.view.as_ref()),
        }
    }
}
