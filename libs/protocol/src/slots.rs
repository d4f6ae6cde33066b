//! Sets of hash slots: the rows that a node holds, gains or is asked for.
//!
//! A [`StorageShard`] is a set whose slots are adjacent. It is the form that operators write.
//! System rows have no slot, and belong to every set, as do the rows of a table that is
//! [placed](Placement) on every node.

use std::fmt;
use std::ops::{BitAnd, BitAndAssign, BitOr, BitOrAssign, Sub, SubAssign};

use serde::{Deserialize, Serialize};

use crate::identity::TableId;
use crate::key::{FIRST_USER_TABLE, PREFIX_BYTES, prefix_end, stripe_hash, table_of};
use crate::key_placement::Placement;
use crate::storage_shard::{SLOTS, StorageShard};
use crate::time::Timestamp;

const BYTES: usize = SLOTS as usize / 8;

fn index_of(key: &[u8]) -> u16 {
    let bytes = key.get(size_of::<TableId>()..PREFIX_BYTES).and_then(|bytes| bytes.try_into().ok());
    bytes.map_or(0, u16::from_be_bytes)
}

/// The slot of a row; `None` for a row that every node stores.
#[inline]
pub fn slot_of(key: &[u8]) -> Option<u8> {
    let table = table_of(key).filter(|table| table.0 >= FIRST_USER_TABLE)?;
    let index = index_of(key);
    let by_leading_column = match Placement::of_index(table, index) {
        Placement::WholeKey => None,
        Placement::LeadingColumn(leading) => leading.slot_of(index, key),
        Placement::EveryNode => return None,
    };
    Some(
        by_leading_column.map_or_else(|| stripe_hash(table, key).to_be_bytes()[0], |found| found.0),
    )
}

/// A set that has the slot of each key in `start..end`.
///
/// Upholds: I2
pub fn slots_of_range(start: &[u8], end: &[u8]) -> SlotSet {
    if *end <= FIRST_USER_TABLE.to_be_bytes()[..] {
        return SlotSet::NONE;
    }
    let Some(table) = table_of(start).filter(|table| table.0 >= FIRST_USER_TABLE) else {
        return SlotSet::ALL;
    };
    // All keys that begin with the first `length` bytes of `start` are in `slots`.
    let index = index_of(start);
    let (slots, length) = match Placement::of_index(table, index) {
        Placement::WholeKey => return SlotSet::ALL,
        Placement::LeadingColumn(leading) => match leading.slot_of(index, start) {
            Some((slot, length)) => (SlotSet::single(slot), length),
            None => return SlotSet::ALL,
        },
        Placement::EveryNode => (SlotSet::NONE, size_of::<TableId>()),
    };
    let is_within = prefix_end(&start[..length]).is_some_and(|limit| *end <= limit[..]);
    if is_within { slots } else { SlotSet::ALL }
}

/// A set of the [`SLOTS`] hash slots. Slot `n` is bit `n % 8` of byte `n / 8`.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct SlotSet([u8; BYTES]);

/// The slots that a node serves.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HeldSlots {
    pub slots: SlotSet,
    /// From this timestamp on, the node has the row versions of all of `slots`.
    pub since: Timestamp,
}

impl SlotSet {
    pub const ALL: SlotSet = SlotSet([u8::MAX; BYTES]);
    pub const NONE: SlotSet = SlotSet([0; BYTES]);

    pub fn single(slot: u8) -> SlotSet {
        SlotSet::from_iter([slot])
    }

    pub const fn from_bytes(bytes: [u8; BYTES]) -> SlotSet {
        SlotSet(bytes)
    }

    pub const fn to_bytes(self) -> [u8; BYTES] {
        self.0
    }

    #[inline]
    pub fn contains(self, slot: u8) -> bool {
        self.0[usize::from(slot / 8)] & (1 << (slot % 8)) != 0
    }

    pub fn insert(&mut self, slot: u8) {
        self.0[usize::from(slot / 8)] |= 1 << (slot % 8);
    }

    pub fn remove(&mut self, slot: u8) {
        self.0[usize::from(slot / 8)] &= !(1 << (slot % 8));
    }

    pub fn len(self) -> usize {
        self.0.iter().map(|byte| byte.count_ones() as usize).sum()
    }

    pub fn is_empty(self) -> bool {
        self == SlotSet::NONE
    }

    /// The slots in ascending order.
    pub fn iter(self) -> impl DoubleEndedIterator<Item = u8> + Clone {
        (0..=u8::MAX).filter(move |slot| self.contains(*slot))
    }

    /// Whether `key` has no slot, or one of these.
    #[inline]
    pub fn has(self, key: &[u8]) -> bool {
        self == SlotSet::ALL || slot_of(key).is_none_or(|slot| self.contains(slot))
    }

    pub fn includes(self, other: SlotSet) -> bool {
        (other - self).is_empty()
    }

    /// The runs of adjacent slots, in ascending order.
    pub fn ranges(self) -> Vec<StorageShard> {
        let mut ranges: Vec<StorageShard> = Vec::new();
        for slot in self.iter().map(u16::from) {
            match ranges.last_mut() {
                Some(last) if last.end == slot => last.end += 1,
                _ => ranges.push(StorageShard { start: slot, end: slot + 1 }),
            }
        }
        ranges
    }

    /// The same slots as a storage shard; `None` unless they are adjacent.
    pub fn as_shard(self) -> Option<StorageShard> {
        match self.ranges()[..] {
            [] => Some(StorageShard::NONE),
            [only] => Some(only),
            _ => None,
        }
    }

    /// Gives each slot to the first of `holders` that has it. Returns `None` if none has some slot.
    pub fn divide<T: Copy>(self, holders: &[(T, SlotSet)]) -> Option<Vec<(T, SlotSet)>> {
        let (mut rest, mut parts) = (self, Vec::new());
        for &(holder, held) in holders {
            let part = rest & held;
            if !part.is_empty() {
                parts.push((holder, part));
                rest -= part;
            }
        }
        rest.is_empty().then_some(parts)
    }

    fn combine(self, other: SlotSet, operation: impl Fn(u8, u8) -> u8) -> SlotSet {
        SlotSet(std::array::from_fn(|at| operation(self.0[at], other.0[at])))
    }
}

impl From<StorageShard> for SlotSet {
    fn from(shard: StorageShard) -> SlotSet {
        (shard.start..shard.end).map_while(|slot| u8::try_from(slot).ok()).collect()
    }
}

impl FromIterator<u8> for SlotSet {
    fn from_iter<I: IntoIterator<Item = u8>>(slots: I) -> SlotSet {
        let mut set = SlotSet::NONE;
        slots.into_iter().for_each(|slot| set.insert(slot));
        set
    }
}

impl BitOr for SlotSet {
    type Output = SlotSet;

    fn bitor(self, other: SlotSet) -> SlotSet {
        self.combine(other, |left, right| left | right)
    }
}

impl BitAnd for SlotSet {
    type Output = SlotSet;

    fn bitand(self, other: SlotSet) -> SlotSet {
        self.combine(other, |left, right| left & right)
    }
}

impl Sub for SlotSet {
    type Output = SlotSet;

    fn sub(self, other: SlotSet) -> SlotSet {
        self.combine(other, |left, right| left & !right)
    }
}

impl BitOrAssign for SlotSet {
    fn bitor_assign(&mut self, other: SlotSet) {
        *self = *self | other;
    }
}

impl BitAndAssign for SlotSet {
    fn bitand_assign(&mut self, other: SlotSet) {
        *self = *self & other;
    }
}

impl SubAssign for SlotSet {
    fn sub_assign(&mut self, other: SlotSet) {
        *self = *self - other;
    }
}

impl fmt::Display for SlotSet {
    /// Writes a set that `--share` can name as that share, and any other as its size.
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let is_fraction = |shard: &StorageShard| {
            let slots = shard.end - shard.start;
            slots == 0 || slots.is_power_of_two() && shard.start.is_multiple_of(slots)
        };
        match self.as_shard().filter(is_fraction) {
            Some(shard) => shard.fmt(formatter),
            None => write!(formatter, "{} slots", self.len()),
        }
    }
}

impl fmt::Debug for SlotSet {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ranges = self.ranges().into_iter().map(|range| range.start..range.end);
        formatter.debug_set().entries(ranges).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::TableId;
    use crate::key::{NODE_TABLE, prefix};

    fn shard(text: &str) -> StorageShard {
        text.parse().expect("a storage shard")
    }

    fn set(text: &str) -> SlotSet {
        shard(text).into()
    }

    #[test]
    fn slot_set_of_a_storage_shard_has_the_same_rows_and_name() {
        let key = |stripe: u64| {
            [&prefix(TableId(2_000), 1)[..], &[1], &(stripe << 12).to_be_bytes()].concat()
        };
        for shard in [shard("3/4"), shard("256/256"), StorageShard::ALL, StorageShard::NONE] {
            let slots = SlotSet::from(shard);
            assert_eq!((slots.as_shard(), slots.to_string()), (Some(shard), shard.to_string()));
            assert!((0..2_000).map(key).all(|key| slots.has(&key) == shard.has(&key)));
            assert!(slots.has(&prefix(NODE_TABLE, 1)));
        }
    }

    #[test]
    fn slot_set_with_gaps_is_no_storage_shard() {
        let mut slots = set("1/4") | set("4/4");
        assert_eq!((slots.ranges(), slots.as_shard()), (vec![shard("1/4"), shard("4/4")], None));
        assert_eq!((slots & set("2/2"), slots - set("2/2")), (set("4/4"), set("1/4")));
        assert_eq!((set("2/4") | set("3/4")).to_string(), "128 slots");
        slots.remove(255);
        assert!(slots.includes(set("1/4")) && !slots.includes(set("4/4")));
        assert_eq!((slots.len(), slots.iter().next_back()), (127, Some(254)));
    }

    #[test]
    fn each_slot_goes_to_the_first_holder_that_has_it() {
        let holders = [('a', set("2/4")), ('b', set("2/4")), ('c', SlotSet::ALL)];
        let divided = vec![('a', set("2/4")), ('c', set("1/4") | set("2/2"))];
        assert_eq!(SlotSet::ALL.divide(&holders), Some(divided));
        assert_eq!(SlotSet::ALL.divide(&holders[..2]), None);
    }
}
