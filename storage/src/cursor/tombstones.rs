//! Skips the deleted rows at the start of an ascending scan, and reports further ones to the row cache.

use bytes::Bytes;
use protocol::Timestamp;

use crate::instant::Instant;
use crate::layout::split_latest;

/// The tombstones that a scan has met before any live row.
pub struct LeadingTombstones {
    start: Bytes,
    count: usize,
    newest: Timestamp,
}

impl LeadingTombstones {
    /// Moves `start` past the rows that are known to be deleted.
    pub fn skip(instant: &Instant, start: &mut Bytes, end: &Bytes) -> LeadingTombstones {
        let known = instant.cache().skip_deleted(start, instant.tau());
        // Tombstones that were collected before the range was found are unknown to it, and may be later than `tau`.
        if let Some(known) = known.filter(|_| !instant.is_below_horizon()) {
            *start = known.min(end.clone());
        }
        LeadingTombstones { start: start.clone(), count: 0, newest: Timestamp::ZERO }
    }

    /// Takes the scan's next pair. Returns whether more are of interest.
    pub fn push(&mut self, instant: &Instant, key: &[u8], stored: &[u8]) -> bool {
        let Ok((deleted_at, None)) = split_latest(stored) else { return false };
        self.count += 1;
        self.newest = self.newest.max(deleted_at);
        let cache = instant.cache();
        !self.count.is_multiple_of(cache.options().tombstones_per_step)
            || cache.note_deleted(&self.start, key, self.newest, instant.first_sequence())
    }
}
