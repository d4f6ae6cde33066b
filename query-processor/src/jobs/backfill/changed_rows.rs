//! Tracks which rows of a table have changed since the snapshot of an index build, in fixed memory.

use std::hash::{DefaultHasher, Hasher};
use std::sync::Arc;

use bytes::Bytes;
use commit::staged::storage::visit_watched_keys;
use protocol::storage::{ChangeWatch, SnapshotPin};
use protocol::{TableId, Timestamp};
use types::SqlResult;

use crate::errors;
use crate::services::Services;
use crate::statistics::sample::rows_of;

/// The size of the filter, which is 4 MiB. After a million changed rows, 3 % of the others seem changed.
const FILTER_WORDS: usize = 1 << 19;

pub struct ChangedRows {
    rows: (Bytes, Bytes),
    watch: Arc<dyn ChangeWatch>,
    /// The filter has all changes up to this timestamp.
    known_until: Timestamp,
    _pin: SnapshotPin,
    /// One bit for each hash of a row key. It is empty until a row changes.
    filter: Vec<u64>,
}

/// The word and the bit of a key in the filter.
fn place_of(key: &[u8]) -> (usize, u64) {
    let mut hasher = DefaultHasher::new();
    hasher.write(key);
    let hash = hasher.finish();
    ((hash / 64) as usize % FILTER_WORDS, 1 << (hash % 64))
}

impl ChangedRows {
    /// Begins at a fresh snapshot. Returns `None` if this node cannot watch the table.
    pub async fn begin(services: &Services, table: TableId) -> SqlResult<Option<ChangedRows>> {
        let (storage, rows) = (&services.storage, rows_of(table));
        let Some(watch) = storage.watch(rows.0.clone(), rows.1.clone()) else { return Ok(None) };
        // The snapshot must include all commits that the watch has missed.
        let least = storage.watermark().max(watch.starts_after());
        let known_until = services.committer.fresh_snapshot(least).await?;
        let pin = storage.pin_snapshot(known_until);
        Ok(Some(ChangedRows { rows, watch, known_until, _pin: pin, filter: Vec::new() }))
    }

    pub fn known_until(&self) -> Timestamp {
        self.known_until
    }

    /// Adds the changes up to the later snapshot `tau`. Returns `false` if they are too many to list.
    /// The filter is then incomplete.
    pub fn advance(&mut self, services: &Services, tau: Timestamp) -> SqlResult<bool> {
        let (storage, interval) = (&services.storage, (self.known_until, tau));
        let pin = storage.pin_snapshot(tau);
        let (watch, rows) = (Arc::clone(&self.watch), self.rows.clone());
        let visited = visit_watched_keys(storage, &*watch, rows, interval, |key| self.insert(&key));
        if !visited.map_err(errors::from_read)? {
            return Ok(false);
        }
        (self.known_until, self._pin) = (tau, pin);
        Ok(true)
    }

    pub fn insert(&mut self, key: &[u8]) {
        let (word, bit) = place_of(key);
        self.filter.resize(FILTER_WORDS, 0);
        self.filter[word] |= bit;
    }

    pub fn is_empty(&self) -> bool {
        self.filter.is_empty()
    }

    /// Returns `true` for every changed row, and for a few others.
    pub fn may_contain(&self, key: &[u8]) -> bool {
        let (word, bit) = place_of(key);
        self.filter.get(word).is_some_and(|word| word & bit != 0)
    }
}
