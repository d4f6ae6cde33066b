//! Reads rows by key, just before and after one transaction of the feed. If this cluster applied it as
//! a standby, together with others, those versions never were in storage.

use std::sync::Arc;

use bytes::Bytes;
use change_feed::applied::FeedTransaction;
use change_feed::overlay::Overlay;
use executor::large_values::{LargeValues, ReadPoint, RecordSource};
use protocol::Timestamp;
use protocol::storage::ReadStorage;
use types::SqlResult;

use crate::errors;

pub struct Versions {
    storage: Arc<dyn ReadStorage>,
    stored_at: Timestamp,
    committed_at: Timestamp,
    overlay: Option<Arc<Overlay>>,
}

impl Versions {
    pub fn new(storage: &Arc<dyn ReadStorage>, transaction: &FeedTransaction) -> Versions {
        let FeedTransaction { stored_at, committed_at, ref overlay, .. } = *transaction;
        Versions { storage: Arc::clone(storage), stored_at, committed_at, overlay: overlay.clone() }
    }

    /// `tau` is the transaction's [`FeedTransaction::stored_at`], or the timestamp before it.
    pub fn get(&self, keys: &[Bytes], tau: Timestamp) -> SqlResult<Vec<Option<Bytes>>> {
        let read = |tau| self.storage.multi_get(keys, tau).map_err(errors::from_read);
        let Some(overlay) = &self.overlay else { return read(tau) };
        let at = self.committed_at.minus_nanos(self.stored_at.nanos_since(tau));
        let stored = read(self.stored_at.previous())?;
        keys.iter().zip(stored).map(|(key, stored)| overlay.get(key, at, stored)).collect()
    }

    pub fn large_values(self: &Arc<Self>, tau: Timestamp) -> LargeValues {
        LargeValues { source: self.clone(), at: ReadPoint { snapshot: tau, step: 0 } }
    }
}

impl RecordSource for Versions {
    fn records(&self, keys: &[Bytes], at: ReadPoint) -> SqlResult<Vec<Option<Bytes>>> {
        self.get(keys, at.snapshot)
    }
}
