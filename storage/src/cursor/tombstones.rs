//! Skips deleted rows that the row cache knows of, and reports further ones to it: those at the start of an ascending scan,
//! and runs of them anywhere in a descending one.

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

/// The tombstones that a descending scan has met since its last live row or its last skip.
#[derive(Default)]
pub struct TombstoneRun {
    /// Exclusive; empty after a live row.
    end: Vec<u8>,
    count: usize,
    newest: Option<Timestamp>,
    /// The index was written since the scan began, so what the scan finds is not reported.
    is_outdated: bool,
}

impl TombstoneRun {
    /// Takes the scan's next pair. Returns a lower key, from which up to `key` the scan would find no row.
    #[inline]
    pub fn push(&mut self, instant: &Instant, key: &[u8], stored: &[u8]) -> Option<Bytes> {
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
        let cache = instant.cache();
        if self.count < cache.options().tombstones_per_step {
            return None;
        }
        self.is_outdated = self.is_outdated
            || !cache.note_deleted_run(key, &self.end, newest, instant.first_sequence());
        // Tombstones that were collected before a run was found are unknown to it, and may be later than `tau`.
        let lower =
            cache.skip_deleted_run(key, instant.tau()).filter(|_| !instant.is_below_horizon());
        self.restart(lower.as_deref().unwrap_or(key));
        lower
    }

    fn restart(&mut self, end: &[u8]) {
        self.end.clear();
        self.end.extend_from_slice(end);
        (self.count, self.newest) = (0, None);
    }
}
