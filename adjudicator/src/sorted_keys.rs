//! The keys of a large transaction, in key order and in one buffer.
//!
//! The conflict history and the fences keep such keys as a whole, instead of one entry for each
//! key. A search first compares with the lowest and the highest key.

use protocol::run::CheckRun;
use protocol::transaction::ConflictClass;

use crate::classes::{Relation, relation};

/// Keys in ascending order, each with its conflict class. A key may appear several times.
#[derive(Clone, Debug, Hash)]
pub(crate) struct SortedKeys(CheckRun);

impl SortedKeys {
    /// Shares the buffer of `keys` if they are in order, and sorts a copy otherwise.
    pub fn new(keys: CheckRun) -> SortedKeys {
        if keys.is_sorted() {
            debug_assert!(keys.iter().is_sorted_by_key(|(key, _)| key), "a sorted run ascends");
            return SortedKeys(keys);
        }
        let mut all: Vec<(&[u8], ConflictClass)> = keys.iter().collect();
        // The writes, deltas and locks are each in order, so a stable sort only merges them.
        all.sort_by_key(|(key, _)| *key);
        SortedKeys(all.into_iter().collect())
    }

    pub fn len(&self) -> usize {
        self.0.len()
    }

    pub fn size_bytes(&self) -> usize {
        self.0.size_bytes()
    }

    pub fn iter(&self) -> impl Iterator<Item = (&[u8], ConflictClass)> {
        self.0.iter()
    }

    /// The conflict classes with which `key` appears.
    pub fn classes_of(&self, key: &[u8]) -> impl Iterator<Item = ConflictClass> {
        let found = self.starting_at(self.lower_bound(key));
        found.take_while(move |(other, _)| *other == key).map(|(_, class)| class)
    }

    /// The keys in `start..end`.
    pub fn range<'a>(
        &'a self,
        start: &[u8],
        end: &[u8],
    ) -> impl Iterator<Item = (&'a [u8], ConflictClass)> + use<'a> {
        (self.lower_bound(start)..self.lower_bound(end)).map_while(|index| self.0.get(index))
    }

    /// Whether one of these keys conflicts with the same key in `committed`. The cost depends on
    /// how often the two sequences interleave, and is logarithmic in their lengths otherwise.
    pub fn conflicts_with(&self, committed: &SortedKeys) -> bool {
        let (mut mine, mut theirs) = (0, 0);
        while let Some((key, class)) = self.0.get(mine) {
            theirs = committed.skip_below(theirs, key);
            let Some((next, _)) = committed.0.get(theirs) else { return false };
            let mut same = committed.starting_at(theirs).take_while(|(other, _)| *other == key);
            if same.any(|(_, other)| relation(class, other) == Relation::Conflict) {
                return true;
            }
            mine = self.skip_below(mine + 1, next);
        }
        false
    }

    fn starting_at(&self, index: usize) -> impl Iterator<Item = (&[u8], ConflictClass)> {
        (index..self.len()).map_while(|index| self.0.get(index))
    }

    /// Whether there is a key at `index`, and it is less than `key`.
    fn is_below(&self, index: usize, key: &[u8]) -> bool {
        self.0.get(index).is_some_and(|(other, _)| other < key)
    }

    /// The index of the first key that is not less than `key`.
    fn lower_bound(&self, key: &[u8]) -> usize {
        if !self.is_below(0, key) {
            0
        } else if self.is_below(self.len() - 1, key) {
            self.len()
        } else {
            self.bisect(0, self.len(), key)
        }
    }

    /// The first index from `low` on whose key is not less than `key`, found by exponential search.
    fn skip_below(&self, mut low: usize, key: &[u8]) -> usize {
        let mut step = 1;
        while self.is_below(low + step - 1, key) {
            low += step;
            step *= 2;
        }
        self.bisect(low, low + step - 1, key)
    }

    /// The first index in `low..high` whose key is not less than `key`, or else `high`.
    fn bisect(&self, mut low: usize, mut high: usize, key: &[u8]) -> usize {
        while low < high {
            let middle = low.midpoint(high);
            if self.is_below(middle, key) {
                low = middle + 1;
            } else {
                high = middle;
            }
        }
        low
    }
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::*;

    fn random_keys(random: &mut StdRng) -> CheckRun {
        use ConflictClass::{Delta, Exclusive, KeyShare, NonKeyUpdate, Read};
        let classes = [Exclusive, NonKeyUpdate, Delta, KeyShare, Read];
        let (count, low): (usize, u8) = (random.random_range(0..30), random.random_range(0..60));
        let keys: Vec<([u8; 1], ConflictClass)> = (0..count)
            .map(|_| ([random.random_range(low..low + 60)], classes[random.random_range(0..5)]))
            .collect();
        keys.iter().map(|(key, class)| (&key[..], *class)).collect()
    }

    #[test]
    fn searches_of_sorted_keys_match_brute_force() {
        let mut random = StdRng::seed_from_u64(3);
        for _ in 0..3_000 {
            let (mine, theirs) = (random_keys(&mut random), random_keys(&mut random));
            let sorted = SortedKeys::new(theirs.clone());
            let mut conflicts = false;
            for (key, class) in mine.iter() {
                let same = theirs.iter().filter(|(other, _)| *other == key);
                let classes: Vec<ConflictClass> = same.map(|(_, class)| class).collect();
                assert_eq!(sorted.classes_of(key).collect::<Vec<_>>(), classes);
                conflicts |=
                    classes.iter().any(|other| relation(class, *other) == Relation::Conflict);
                let end: &[u8] = &[random.random_range(0..120)];
                let inside = theirs.iter().filter(|(other, _)| (key..end).contains(other));
                assert_eq!(sorted.range(key, end).count(), inside.count());
            }
            assert_eq!(SortedKeys::new(mine).conflicts_with(&sorted), conflicts);
        }
    }
}
