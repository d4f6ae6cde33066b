//! Tracks recently changed descriptors, so that a catalog refresh reads only those.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use protocol::Timestamp;
use protocol::key::{DESCRIPTOR_TABLE, PRIMARY_INDEX, prefix};
use protocol::storage::{ChangeWatch, ReadStorage};
use protocol::threshold::Threshold;
use types::SqlResult;

use crate::services::Services;
use crate::services::interruptible::{self, WaitMutex};

/// The most descriptor changes that are remembered. A catalog that is further behind is refreshed
/// by reading all descriptors.
const CHANGES_MAX: Threshold = Threshold::new(4_096, 2..=64);

/// The node's list of recently changed descriptors.
pub trait DescriptorLog: Send + Sync {
    /// A superset of the descriptor keys that begin with `start` and have changed between `tau` and the
    /// watermark, in order. `None` if the log does not reach back to `tau`.
    fn changed_since(
        &self,
        services: &Services,
        tau: Timestamp,
        start: &[u8],
    ) -> SqlResult<Option<Vec<Bytes>>>;
}

#[derive(Default)]
pub struct LocalDescriptorLog(WaitMutex<DescriptorChanges>);

impl DescriptorLog for LocalDescriptorLog {
    fn changed_since(
        &self,
        services: &Services,
        tau: Timestamp,
        start: &[u8],
    ) -> SqlResult<Option<Vec<Bytes>>> {
        let mut changes = interruptible::lock(&self.0)?;
        changes.update(&*services.storage);
        Ok(changes.since(tau, start))
    }
}

#[derive(Default)]
struct DescriptorChanges {
    /// Reports which descriptor keys have changed in storage. It is `None` until `update` is first
    /// called.
    watch: Option<Arc<dyn ChangeWatch>>,
    /// The keys of the changed descriptors, in ascending timestamp order. An entry's timestamp is
    /// the watermark at which the change was noticed, so it is at or after the change itself.
    log: VecDeque<(Timestamp, Bytes)>,
    /// `log` has all changes after this timestamp.
    complete_after: Timestamp,
}

impl DescriptorChanges {
    /// Appends to `log` the keys of the descriptors that changed between the last update and
    /// storage's current watermark.
    fn update(&mut self, storage: &dyn ReadStorage) {
        let watermark = storage.watermark();
        let Some(keys) = self.watch.as_ref().and_then(|watch| watch.take(watermark)) else {
            let bound = |index| Bytes::copy_from_slice(&prefix(DESCRIPTOR_TABLE, index));
            self.watch = storage.watch(bound(PRIMARY_INDEX), bound(PRIMARY_INDEX + 1));
            self.log.clear();
            self.complete_after = storage.watermark();
            return;
        };
        self.log.extend(keys.into_iter().map(|key| (watermark, key)));
        let forgotten = self.log.drain(..self.log.len().saturating_sub(CHANGES_MAX.get()));
        self.complete_after =
            forgotten.map(|(tau, _)| tau).fold(self.complete_after, Timestamp::max);
    }

    fn since(&self, tau: Timestamp, start: &[u8]) -> Option<Vec<Bytes>> {
        let later = self.log.iter().rev().take_while(|(changed_by, _)| *changed_by > tau);
        let keys = later.map(|(_, key)| key).filter(|key| key.starts_with(start));
        (self.watch.is_some() && self.complete_after <= tau)
            .then(|| BTreeSet::from_iter(keys).into_iter().cloned().collect())
    }
}
