//! The key ranges that COMMIT checks for concurrent writes, regardless of the isolation level. An
//! example is a range in which an exclusion constraint looked for conflicting rows.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use protocol::key::{PREFIX_BYTES, prefix_end};
use protocol::transaction::{Gap, RangeCheck};

use crate::transaction::Transaction;
use crate::transaction::fresh::is_fresh;

#[derive(Clone, PartialEq, Eq)]
struct Guard {
    range: RangeCheck,
    /// If `range` belongs to a [`Gap`] (an exclusion constraint's check), the lowest key that a
    /// conflicting index entry could have.
    floor: Option<Bytes>,
}

impl Guard {
    fn key(&self) -> (Bytes, Bytes, Option<Bytes>) {
        (self.range.start.clone(), self.range.end.clone(), self.floor.clone())
    }
}

#[derive(Clone, Copy, Debug)]
pub struct GuardMark {
    count: usize,
    merges: usize,
}

#[derive(Default)]
pub struct Guards {
    all: Vec<Guard>,
    /// The `Guard::key` of every entry of `all`, used to avoid adding the same key range twice.
    known: BTreeSet<(Bytes, Bytes, Option<Bytes>)>,
    merges: usize,
}

impl Guards {
    /// Adds a key range that COMMIT must check for concurrent writes. Once there are about `limit`
    /// ranges, they are merged into fewer, wider ones. `floor` is given for the range of an
    /// exclusion constraint, and is the lowest key that could conflict.
    pub fn add(&mut self, range: RangeCheck, floor: Option<Bytes>, limit: usize) {
        let guard = Guard { range, floor };
        if self.known.contains(&guard.key()) {
            return;
        }
        if self.all.len() >= limit {
            self.merges += 1;
            self.merge_gaps();
            if self.all.len() > limit / 2 {
                self.widen_to_indexes();
            }
            self.known = self.all.iter().map(Guard::key).collect();
        }
        self.known.insert(guard.key());
        self.all.push(guard);
    }

    /// Merges the exclusion constraint ranges that have the same `floor` (the lowest key that could
    /// conflict). This adds no conflicts with transactions in locking mode, because they already
    /// use one lock for all ranges with the same `floor`.
    fn merge_gaps(&mut self) {
        self.all.sort_by(|left, right| left.floor.cmp(&right.floor));
        self.all.dedup_by(|next, kept| {
            let is_joined = kept.floor.is_some() && kept.floor == next.floor;
            if is_joined {
                kept.range.start = (&kept.range.start).min(&next.range.start).clone();
                kept.range.end = (&kept.range.end).max(&next.range.end).clone();
            }
            is_joined
        });
    }

    fn widen_to_indexes(&mut self) {
        for Guard { range, floor } in &mut self.all {
            range.start.truncate(PREFIX_BYTES);
            if let Some(end) = prefix_end(&range.start) {
                range.end = end.into();
            }
            *floor = floor.is_some().then(|| range.start.clone());
        }
        self.all.sort_by(|left, right| left.range.start.cmp(&right.range.start));
        self.all.dedup();
    }

    pub fn ranges(&self) -> impl Iterator<Item = RangeCheck> {
        self.all.iter().map(|guard| guard.range.clone())
    }

    pub fn mark(&self) -> GuardMark {
        GuardMark { count: self.all.len(), merges: self.merges }
    }

    /// Removes the ranges added since `mark`. If ranges have been merged since then, the new ones
    /// can no longer be told apart, so all are kept.
    pub fn roll_back_to(&mut self, mark: GuardMark) {
        if self.merges == mark.merges {
            for guard in self.all.drain(mark.count.min(self.all.len())..) {
                self.known.remove(&guard.key());
            }
        }
    }
}

impl Transaction {
    /// Makes the commit fail if another transaction has written a key of this range since the
    /// snapshot.
    pub fn guard(&self, start: Bytes, end: Bytes) {
        let (mut inner, range) = (self.inner.lock(), RangeCheck { start, end });
        if is_fresh(&inner, &range.start) {
            return;
        }
        self.timestamps().into_iter().for_each(|mut all| all.note_range(&range, self.tau_start()));
        inner.guards.add(range, None, self.limits.ranges);
    }

    /// Makes the commit fail if another transaction writes to `gap`, an index range in which an
    /// exclusion constraint found no conflicting row. Unlike with [`Transaction::guard`], under
    /// READ COMMITTED only added entries count as a conflict, and removed ones do not.
    pub fn guard_gap(&self, gap: Gap) {
        let mut inner = self.inner.lock();
        if is_fresh(&inner, &gap.floor) {
            return;
        }
        self.timestamps().into_iter().for_each(|mut all| all.note_gap(&gap, self.tau_start()));
        inner.guards.add(gap.range, Some(gap.floor), self.limits.ranges);
    }

    /// Makes COMMIT check `gaps`, which are index ranges that have grown since an exclusion
    /// constraint checked them. A gap grows when another transaction deletes the index entry at its
    /// boundary.
    pub(crate) fn guard_grown_gaps(&self, gaps: Vec<Gap>) {
        let mut inner = self.inner.lock();
        for gap in gaps {
            inner.guards.add(gap.range, Some(gap.floor), self.limits.ranges);
        }
    }

    /// Maps the end key of each range that an exclusion constraint has checked to the range's
    /// `floor`, the lowest key that could conflict. If several ranges have the same end, the lowest
    /// `floor` is used. The map is empty unless the transaction is READ COMMITTED.
    pub(crate) fn gap_floors(&self) -> BTreeMap<Bytes, Bytes> {
        let mut floors = BTreeMap::<Bytes, Bytes>::new();
        if !self.is_read_committed() {
            return floors;
        }
        let inner = self.inner.lock();
        for Guard { range, floor } in &inner.guards.all {
            if let Some(floor) = floor
                && floors.get(&range.end).is_none_or(|known| floor < known)
            {
                floors.insert(range.end.clone(), floor.clone());
            }
        }
        floors
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Besides coverage, this test checks when ranges are widened to the whole index. That must
    /// happen only if they have so many distinct `floor` keys that `merge_gaps` leaves too many
    /// ranges.
    #[test]
    fn merging_conflict_check_ranges_still_covers_every_original_range() {
        for (floors, is_widened) in [(3, false), (40, true)] {
            let key = |rest: &[u8]| Bytes::from([&[0, 0, 1, 0, 0, 2], rest].concat());
            let range = |slot: u8| RangeCheck {
                start: key(&[slot % floors, slot]),
                end: key(&[slot % floors, slot + 1]),
            };
            let mut guards = Guards::default();
            let mark = guards.mark();
            (0..100).for_each(|slot| guards.add(range(slot), Some(key(&[slot % floors])), 8));
            guards.roll_back_to(mark);
            assert!(guards.all.len() <= 8);
            for RangeCheck { start, end } in (0..100).map(range) {
                assert!(guards.ranges().any(|kept| kept.start <= start && end <= kept.end));
            }
            assert_eq!(guards.ranges().any(|kept| kept.start == key(&[])), is_widened);
        }
    }
}
