//! Lets a scan skip key ranges in which the row cache knows every row to be deleted. The scan also
//! reports to the cache the ranges of deleted rows that it finds. An ascending scan reports only
//! the tombstones at its start. A descending scan reports any run of consecutive tombstones.

use bytes::Bytes;
use protocol::Timestamp;

use crate::layout::split_latest;
use crate::scan_snapshot::ScanSnapshot;

/// The tombstones that a scan has met before any live row.
pub struct LeadingTombstones {
    start: Bytes,
    count: usize,
    newest: Timestamp,
}

impl LeadingTombstones {
    /// Moves the scan's `start` key past the rows that the row cache knows to be deleted, and
    /// starts counting the tombstones that follow.
    pub fn skip(snapshot: &ScanSnapshot, start: &mut Bytes, end: &Bytes) -> LeadingTombstones {
        let known = snapshot.cache().skip_deleted(start, snapshot.tau());
        // Skip the cached range of deleted rows, unless the read timestamp is below the horizon. A
        // cached range ignores tombstones that were already garbage collected. The rows that those
        // tombstones deleted may still be visible below the horizon.
        if let Some(known) = known.filter(|_| !snapshot.is_below_horizon()) {
            *start = known.min(end.clone());
        }
        LeadingTombstones { start: start.clone(), count: 0, newest: Timestamp::ZERO }
    }

    /// Counts the scan's next key-value pair if it is a tombstone, and periodically reports the
    /// tombstones so far to the row cache. Returns `false` if tracking should stop, because the row
    /// is live or the cache rejected the report.
    pub fn push(&mut self, snapshot: &ScanSnapshot, key: &[u8], stored: &[u8]) -> bool {
        let Ok((deleted_at, None)) = split_latest(stored) else { return false };
        self.count += 1;
        self.newest = self.newest.max(deleted_at);
        let cache = snapshot.cache();
        !self.count.is_multiple_of(cache.options().tombstones_per_step)
            || cache.note_deleted(&self.start, key, self.newest, snapshot.first_sequence())
    }
}

/// The tombstones that a descending scan has met since its last live row or its last skip.
#[derive(Default)]
pub struct TombstoneRun {
    /// The exclusive upper bound of the consecutive tombstones. Empty if the last row scanned was
    /// live.
    end: Vec<u8>,
    count: usize,
    newest: Option<Timestamp>,
    /// Set if the row cache has rejected this scan's report of tombstones, for example because the
    /// scanned index was written after the scan began. The scan then sends no more reports.
    is_outdated: bool,
}

impl TombstoneRun {
    /// Tracks the next key-value pair of a descending scan. Returns a lower key that the scan can
    /// skip to, if the row cache knows that no live row lies between that key and `key`.
    #[inline]
    pub fn push(&mut self, snapshot: &ScanSnapshot, key: &[u8], stored: &[u8]) -> Option<Bytes> {
        let Ok((deleted_at, None)) = split_latest(stored) else {
            self.restart(&[]);
            return None;
        };
        if self.end.is_empty() {
            self.end.extend_from_slice(key);
            self.end.push(0);
        }
        self.count += 1;
        let newest = self.newest.map_or(deleted_at, |newest| newest.max(deleted_at));
        self.newest = Some(newest);
        let cache = snapshot.cache();
        if self.count < cache.options().tombstones_per_step {
            return None;
        }
        self.is_outdated = self.is_outdated
            || !cache.note_deleted_run(key, &self.end, newest, snapshot.first_sequence());
        // Skip a cached run of tombstones, unless the read timestamp is below the horizon. A cached
        // run ignores tombstones that were already garbage collected. The rows that those
        // tombstones deleted may still be visible below the horizon.
        let lower =
            cache.skip_deleted_run(key, snapshot.tau()).filter(|_| !snapshot.is_below_horizon());
        self.restart(lower.as_deref().unwrap_or(key));
        lower
    }

    fn restart(&mut self, end: &[u8]) {
        self.end.clear();
        self.end.extend_from_slice(end);
        (self.count, self.newest) = (0, None);
    }
}
