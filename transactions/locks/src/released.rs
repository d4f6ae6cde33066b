//! Remembers which requests each session has released, so that a request that arrives after its own
//! release takes no lock.
//!
//! A session never uses a sequence number again once it has released it. Its last release usually
//! starts at zero, and so replaces all earlier ones.
//!
//! Upholds: K2

use std::collections::HashMap;
use std::ops::Range;

use protocol::Timestamp;
use smallvec::SmallVec;

use crate::message::Owner;
use crate::mutation::Mutation;

/// A session is forgotten between one and two generations after its last release. A generation lasts
/// much longer than a connection between nodes can hold a message back.
const GENERATION_TICKS: u64 = 120;
/// A generation also ends when it has this many sessions.
const GENERATION_OWNERS: usize = 32_768;
/// The most separate ranges of one session. Beyond that, the lowest after the first is forgotten.
const MAXIMUM_RANGES: usize = 32;

#[derive(Default)]
pub(crate) struct Releases {
    /// In ascending order, with gaps between them.
    pub ranges: SmallVec<Range<u64>, 1>,
    /// The highest horizon of these releases.
    pub horizon: Timestamp,
}

impl Releases {
    fn add(&mut self, mut new: Range<u64>) {
        let first = self.ranges.partition_point(|range| range.end < new.start);
        let end = self.ranges.partition_point(|range| range.start <= new.end);
        for touched in self.ranges.drain(first..end) {
            new = new.start.min(touched.start)..new.end.max(touched.end);
        }
        self.ranges.insert(first, new);
        if self.ranges.len() > MAXIMUM_RANGES {
            self.ranges.remove(1);
        }
    }
}

#[derive(Default)]
pub(crate) struct Released {
    recent: HashMap<Owner, Releases>,
    older: HashMap<Owner, Releases>,
    ticks: u64,
}

impl Released {
    pub fn add(&mut self, owner: Owner, sequences: Range<u64>, horizon: Timestamp) {
        if sequences.is_empty() || Mutation::ServeReleased.is_active() {
            return;
        }
        let earlier = || self.older.remove(&owner).unwrap_or_default();
        let releases = self.recent.entry(owner).or_insert_with(earlier);
        releases.horizon = releases.horizon.max(horizon);
        releases.add(sequences);
        if self.recent.len() >= GENERATION_OWNERS {
            self.end_generation();
        }
    }

    pub fn of(&self, owner: Owner) -> Option<&Releases> {
        self.recent.get(&owner).or_else(|| self.older.get(&owner))
    }

    pub fn includes_any(&self, owner: Owner, sequences: impl IntoIterator<Item = u64>) -> bool {
        let Some(Releases { ranges, .. }) = self.of(owner) else { return false };
        sequences.into_iter().any(|sequence| ranges.iter().any(|range| range.contains(&sequence)))
    }

    pub fn tick(&mut self) {
        self.ticks += 1;
        if self.ticks >= GENERATION_TICKS {
            self.end_generation();
        }
    }

    fn end_generation(&mut self) {
        (self.older, self.ticks) = (std::mem::take(&mut self.recent), 0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn owner(nonce: u64) -> Owner {
        Owner { process_id: 1, nonce, database: 5 }
    }

    #[test]
    fn released_ranges_merge_and_never_cover_a_live_request() {
        let mut released = Released::default();
        for sequences in [7..8, 2..4, 5..6, 4..5, 9..9] {
            released.add(owner(0), sequences, Timestamp::ZERO);
        }
        let covered = (0..10).filter(|sequence| released.includes_any(owner(0), [*sequence]));
        assert_eq!(Vec::from_iter(covered), [2, 3, 4, 5, 7]);
        (5..500).for_each(|half| released.add(owner(0), 2 * half..2 * half + 1, Timestamp::ZERO));
        assert_eq!(released.recent[&owner(0)].ranges.len(), MAXIMUM_RANGES);
        assert!(released.includes_any(owner(0), [998]));
        assert!(!released.includes_any(owner(0), (5..500).map(|half| 2 * half + 1)));
        released.add(owner(0), 0..1_000, Timestamp::ZERO);
        assert_eq!(released.recent[&owner(0)].ranges.len(), 1);
    }

    #[test]
    fn released_requests_are_forgotten_by_age_and_by_number() {
        let mut released = Released::default();
        for nonce in 0..5 * GENERATION_OWNERS as u64 / 2 {
            released.add(owner(nonce), 0..1, Timestamp::ZERO);
        }
        assert!(released.recent.len() + released.older.len() < 2 * GENERATION_OWNERS);
        released.add(owner(0), 0..1, Timestamp::ZERO);
        (0..GENERATION_TICKS).for_each(|_| released.tick());
        assert!(released.includes_any(owner(0), [0]));
        (0..GENERATION_TICKS).for_each(|_| released.tick());
        assert!(released.recent.is_empty() && released.older.is_empty());
    }
}
