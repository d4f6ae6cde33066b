//! An ordered map from keys to their buffered versions, packed into leaves.
//!
//! A leaf keeps its keys and small values in one buffer, so a new key needs no allocation of its
//! own. A statement usually writes each index in ascending order, so the map remembers the leaf that
//! each index used last, and such a write is an append without a search.

use std::cell::Cell;
use std::ops::Range;

use bytes::Bytes;
use protocol::key::PREFIX_BYTES;
use protocol::threshold::Threshold;
use protocol::transaction::ConflictClass;
use smallvec::SmallVec;

use super::{Step, Version};
use crate::write_set::buffered_write::BufferedWrite;

const LEAF_KEYS: Threshold = Threshold::new(128, 2..=8);
/// A larger value stays in its own buffer, so that reads need not copy it.
const PACKED_VALUE_BYTES: u16 = 320;
/// The room that the first leaf starts with, which is enough for most transactions.
const FIRST_LEAF_BYTES: usize = 512;
const HINTS: usize = 8;

enum Stored {
    /// The key's only version. Its value follows the key in the leaf's buffer.
    Packed { step: Step, depth: u32, value_length: Option<u16>, class: Option<ConflictClass> },
    /// The key's versions, oldest first. Never empty.
    Separate(Vec<Version>),
}

struct Slot {
    start: u32,
    key_length: u32,
    stored: Stored,
}

impl Slot {
    fn key(&self) -> Range<usize> {
        self.start as usize..self.start as usize + self.key_length as usize
    }

    /// The part of the leaf's buffer that the slot uses.
    fn used(&self) -> Range<usize> {
        let key = self.key();
        match self.stored {
            Stored::Packed { value_length, .. } => {
                key.start..key.end + usize::from(value_length.unwrap_or(0))
            }
            Stored::Separate(_) => key,
        }
    }
}

/// A key and its versions.
#[derive(Clone, Copy)]
pub struct Entry<'a> {
    pub key: &'a [u8],
    packed_value: &'a [u8],
    stored: &'a Stored,
}

impl<'a> Entry<'a> {
    fn new(slot: &'a Slot, buffer: &'a [u8]) -> Entry<'a> {
        let (key, packed_value) = buffer[slot.used()].split_at(slot.key_length as usize);
        Entry { key, packed_value, stored: &slot.stored }
    }

    /// The last write before step `before`. `Some(None)` is a deletion.
    pub fn visible(self, before: Step) -> Option<Option<Bytes>> {
        match self.stored {
            Stored::Packed { step, value_length, .. } => (*step < before)
                .then(|| value_length.map(|_| Bytes::copy_from_slice(self.packed_value))),
            Stored::Separate(all) => {
                let earlier = &all[..all.partition_point(|version| version.step < before)];
                Some(earlier.last()?.write.value.clone())
            }
        }
    }

    /// The step of the newest version whose step and depth satisfy `is_wanted`.
    pub fn last_step(self, is_wanted: impl Fn(Step, u32) -> bool) -> Option<Step> {
        match self.stored {
            Stored::Packed { step, depth, .. } => is_wanted(*step, *depth).then_some(*step),
            Stored::Separate(all) => {
                all.iter().rfind(|one| is_wanted(one.step, one.depth)).map(|one| one.step)
            }
        }
    }

    pub fn newest_class(self) -> Option<ConflictClass> {
        match self.stored {
            Stored::Packed { class, .. } => *class,
            Stored::Separate(all) => all.last()?.write.class,
        }
    }

    /// The step, value and class of the key's only version. `None` if there are several versions,
    /// or if the version has deltas.
    pub fn only_write(self) -> Option<(Step, Option<&'a [u8]>, Option<ConflictClass>)> {
        match self.stored {
            Stored::Packed { step, value_length, class, .. } => {
                Some((*step, value_length.map(|_| self.packed_value), *class))
            }
            Stored::Separate(all) => match &all[..] {
                [Version { step, write, .. }] if write.deltas.is_empty() => {
                    Some((*step, write.value.as_deref(), write.class))
                }
                _ => None,
            },
        }
    }

    /// A copy of the versions, oldest first.
    pub fn versions(self) -> SmallVec<Version, 1> {
        match *self.stored {
            Stored::Packed { step, depth, value_length, class } => {
                let value = value_length.map(|_| Bytes::copy_from_slice(self.packed_value));
                SmallVec::from([Version { step, depth, write: BufferedWrite::whole(value, class) }])
            }
            Stored::Separate(ref all) => all.iter().cloned().collect(),
        }
    }

    /// The versions merged into one write.
    pub fn merged(self) -> BufferedWrite {
        let writes = self.versions().into_iter().map(|version| version.write);
        writes.reduce(|before, write| write.after(Some(&before))).expect("a key has a version")
    }

    /// Calls `visit` with the length of each version's value.
    pub fn value_lengths(self, mut visit: impl FnMut(usize)) {
        match self.stored {
            Stored::Packed { .. } => visit(self.packed_value.len()),
            Stored::Separate(all) => all.iter().for_each(|version| visit(version.value_length())),
        }
    }
}

/// The first bytes of a key, padded with zeros. Keys with different heads sort like their heads.
type Head = [u128; 2];

fn head_of(key: &[u8]) -> Head {
    let mut bytes = [[0; size_of::<u128>()]; 2];
    let length = key.len().min(size_of::<Head>());
    bytes.as_flattened_mut()[..length].copy_from_slice(&key[..length]);
    bytes.map(u128::from_be_bytes)
}

#[derive(Default)]
struct Leaf {
    /// The head of the first key, so that a search among the leaves need not read their buffers.
    head: Head,
    /// In key order. Empty only while the map is being changed.
    slots: Vec<Slot>,
    buffer: Vec<u8>,
    /// No version in this leaf has a later step.
    newest: Step,
}

impl Leaf {
    fn key(&self, position: usize) -> &[u8] {
        &self.buffer[self.slots[position].key()]
    }

    fn search(&self, key: &[u8]) -> Result<usize, usize> {
        match self.slots.len().checked_sub(1) {
            Some(last) if key <= self.key(last) => {
                self.slots.binary_search_by(|slot| self.buffer[slot.key()].cmp(key))
            }
            _ => Err(self.slots.len()),
        }
    }

    fn add(&mut self, position: usize, key: &[u8], version: Version) {
        debug_assert_eq!(self.search(key), Err(position), "a leaf's keys ascend");
        let offset = |length| u32::try_from(length).expect("keys are far below 4 GiB");
        let start = offset(self.buffer.len());
        let Version { step, depth, ref write } = version;
        self.newest = self.newest.max(step);
        if position == 0 {
            self.head = head_of(key);
        }
        let is_packed =
            write.deltas.is_empty() && version.value_length() <= PACKED_VALUE_BYTES.into();
        let value = write.value.as_deref().filter(|_| is_packed);
        self.buffer.reserve(key.len() + value.map_or(0, <[u8]>::len));
        self.buffer.extend_from_slice(key);
        self.buffer.extend_from_slice(value.unwrap_or_default());
        let stored = if is_packed {
            let value_length = value.map(|value| value.len() as u16);
            Stored::Packed { step, depth, value_length, class: write.class }
        } else {
            Stored::Separate(vec![version])
        };
        self.slots.insert(position, Slot { start, key_length: offset(key.len()), stored });
    }

    fn versions_mut(&mut self, position: usize) -> &mut Vec<Version> {
        let slot = &mut self.slots[position];
        if matches!(slot.stored, Stored::Packed { .. }) {
            slot.stored = Stored::Separate(Entry::new(slot, &self.buffer).versions().into_vec());
        }
        match &mut slot.stored {
            Stored::Separate(all) => all,
            Stored::Packed { .. } => unreachable!("the version was just moved out of the buffer"),
        }
    }

    /// Builds a leaf from `slots`, which refer to this leaf's buffer.
    fn with_slots(&self, mut slots: Vec<Slot>) -> Leaf {
        let mut buffer = Vec::with_capacity(slots.iter().map(|slot| slot.used().len()).sum());
        for slot in &mut slots {
            let used = slot.used();
            slot.start = buffer.len() as u32;
            buffer.extend_from_slice(&self.buffer[used]);
        }
        let head = slots.first().map(|first| head_of(&buffer[first.key()])).unwrap_or_default();
        Leaf { head, slots, buffer, newest: self.newest }
    }

    /// Removes the slots for which `keep` returns false, and returns their number.
    fn retain(&mut self, mut keep: impl FnMut(&mut Slot, &[u8]) -> bool) -> usize {
        let count = self.slots.len();
        self.slots.retain_mut(|slot| keep(slot, &self.buffer));
        if self.slots.len() < count {
            let slots = std::mem::take(&mut self.slots);
            *self = self.with_slots(slots);
        }
        count - self.slots.len()
    }
}

#[derive(Default)]
pub struct PackedMap {
    /// In key order. The write set's memory limit keeps this list to a few thousand leaves.
    leaves: Vec<Leaf>,
    len: usize,
    /// No version has a later step.
    newest: Step,
    /// The leaves that were used last, by a hash of the index. Each is checked before it is used.
    hints: [Cell<usize>; HINTS],
}

impl PackedMap {
    pub fn len(&self) -> usize {
        self.len
    }

    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// No version has a later step.
    pub fn newest_step(&self) -> Step {
        self.newest
    }

    /// The number of the last leaf that starts at or before `key`, or else 0.
    fn leaf_of(&self, key: &[u8]) -> usize {
        if self.leaves.len() < 2 {
            return 0;
        }
        let index: usize = key.iter().take(PREFIX_BYTES).map(|byte| usize::from(*byte)).sum();
        let hint = &self.hints[index % HINTS];
        let head = head_of(key);
        let is_reached =
            |leaf: &Leaf| leaf.head.cmp(&head).then_with(|| leaf.key(0).cmp(key)).is_le();
        if !self.leaves.get(hint.get()).is_some_and(is_reached)
            || self.leaves.get(hint.get() + 1).is_some_and(is_reached)
        {
            hint.set(self.leaves.partition_point(is_reached).saturating_sub(1));
        }
        hint.get()
    }

    /// The leaf of `key`, and the key's position in it, or the position at which it belongs.
    fn search(&self, key: &[u8]) -> (usize, Result<usize, usize>) {
        if let Some(last) = self.leaves.last()
            && last.slots.last().is_some_and(|slot| &last.buffer[slot.key()] < key)
        {
            return (self.leaves.len() - 1, Err(last.slots.len()));
        }
        let number = self.leaf_of(key);
        (number, self.leaves.get(number).map_or(Err(0), |leaf| leaf.search(key)))
    }

    pub fn get(&self, key: &[u8]) -> Option<Entry<'_>> {
        let (number, position) = self.search(key);
        let leaf = self.leaves.get(number)?;
        Some(Entry::new(&leaf.slots[position.ok()?], &leaf.buffer))
    }

    /// The entries from `start` up to `end`, or to the last key.
    pub fn range(
        &self,
        start: &[u8],
        end: Option<&[u8]>,
    ) -> impl DoubleEndedIterator<Item = Entry<'_>> + use<'_> {
        let place = |key| {
            let (number, Ok(position) | Err(position)) = self.search(key);
            (number, position)
        };
        let first = place(start);
        let last = end.map_or((self.leaves.len(), 0), place).max(first);
        (first.0..self.leaves.len().min(last.0 + 1)).flat_map(move |number| {
            let leaf = &self.leaves[number];
            let from = if number == first.0 { first.1 } else { 0 };
            let to = if number == last.0 { last.1 } else { leaf.slots.len() };
            leaf.slots[from..to].iter().map(|slot| Entry::new(slot, &leaf.buffer))
        })
    }

    /// Adds a version of `key`, whose step must be the newest. If the key has a version of that
    /// step, merges the two, and returns the length of the replaced value.
    pub fn insert(&mut self, key: &[u8], mut version: Version) -> Option<usize> {
        assert!(version.step >= self.newest, "versions are added in step order");
        self.newest = version.step;
        match self.search(key) {
            (number, Ok(position)) => {
                let leaf = &mut self.leaves[number];
                leaf.newest = leaf.newest.max(version.step);
                let versions = leaf.versions_mut(position);
                let replaced = versions.pop_if(|last| last.step == version.step);
                version.write = version.write.after(replaced.as_ref().map(|last| &last.write));
                assert!(
                    versions.last().is_none_or(|last| last.step < version.step),
                    "a key has one version for each step, oldest first"
                );
                versions.push(version);
                replaced.map(|last| last.value_length())
            }
            (number, Err(position)) => {
                let (number, position) = self.make_room(number, position);
                self.leaves[number].add(position, key, version);
                self.len += 1;
                None
            }
        }
    }

    /// Returns the leaf and position for a key that belongs at `position` of leaf `number`.
    fn make_room(&mut self, number: usize, position: usize) -> (usize, usize) {
        let (count, half) = (LEAF_KEYS.get(), LEAF_KEYS.get().div_ceil(2));
        if self.leaves.is_empty() {
            let (slots, buffer) = (Vec::with_capacity(8), Vec::with_capacity(FIRST_LEAF_BYTES));
            self.leaves.push(Leaf { slots, buffer, ..Leaf::default() });
        }
        let leaf = &mut self.leaves[number];
        if leaf.slots.len() < count {
            return (number, position);
        }
        if position == leaf.slots.len() {
            // Ascending keys leave full leaves behind. Descending keys arrive here one after the
            // other, so they share the next leaf instead of getting one each.
            let buffer_bytes = leaf.buffer.len();
            if self.leaves.get(number + 1).is_none_or(|next| next.slots.len() >= half) {
                let (slots, buffer) = (Vec::with_capacity(count), Vec::with_capacity(buffer_bytes));
                self.leaves.insert(number + 1, Leaf { slots, buffer, ..Leaf::default() });
            }
            return (number + 1, 0);
        }
        let mut lower = std::mem::take(&mut leaf.slots);
        let upper = leaf.with_slots(lower.split_off(half));
        *leaf = leaf.with_slots(lower);
        self.leaves.insert(number + 1, upper);
        if position <= half { (number, position) } else { (number + 1, position - half) }
    }

    /// The newest value of `key`, to be changed in place.
    pub fn newest_value_mut(&mut self, key: &[u8]) -> Option<&mut Bytes> {
        let (number, position) = self.search(key);
        self.leaves.get_mut(number)?.versions_mut(position.ok()?).last_mut()?.write.value.as_mut()
    }

    /// Removes the entries from `start` up to `end` for which `is_taken` returns true. It is called
    /// in key order, and may be skipped for entries without a version of step `since` or later.
    pub fn remove_if(
        &mut self,
        (start, end): (&[u8], Option<&[u8]>),
        since: Step,
        mut is_taken: impl FnMut(Entry<'_>) -> bool,
    ) {
        let last = end.map_or(usize::MAX, |end| self.leaf_of(end) + 1).min(self.leaves.len());
        self.retain(self.leaf_of(start)..last, since, |slot, buffer| {
            let entry = Entry::new(slot, buffer);
            entry.key < start || end.is_some_and(|end| entry.key >= end) || !is_taken(entry)
        });
    }

    /// Discards the versions of `step` and later. Calls `discarded` with the key and the length of
    /// the value of each.
    pub fn roll_back_to(&mut self, step: Step, mut discarded: impl FnMut(&[u8], usize)) {
        if self.newest < step {
            return;
        }
        self.retain(0..self.leaves.len(), step, |slot, buffer| {
            let key = &buffer[slot.key()];
            match &mut slot.stored {
                Stored::Packed { step: written_in, .. } if *written_in < step => true,
                Stored::Packed { value_length, .. } => {
                    discarded(key, value_length.unwrap_or(0).into());
                    false
                }
                Stored::Separate(all) => {
                    while let Some(version) = all.pop_if(|last| last.step >= step) {
                        discarded(key, version.value_length());
                    }
                    !all.is_empty()
                }
            }
        });
        self.newest = step.saturating_sub(1);
        self.leaves.iter_mut().for_each(|leaf| leaf.newest = leaf.newest.min(self.newest));
    }

    fn retain(
        &mut self,
        leaves: Range<usize>,
        since: Step,
        mut keep: impl FnMut(&mut Slot, &[u8]) -> bool,
    ) {
        let mut has_empty_leaf = false;
        for leaf in self.leaves[leaves].iter_mut().filter(|leaf| leaf.newest >= since) {
            self.len -= leaf.retain(&mut keep);
            has_empty_leaf |= leaf.slots.is_empty();
        }
        if has_empty_leaf {
            self.leaves.retain(|leaf| !leaf.slots.is_empty());
        }
    }

    /// Calls `visit` with each entry in key order, and frees the leaves as it goes.
    pub fn consume(self, mut visit: impl FnMut(Entry<'_>)) {
        for leaf in self.leaves {
            leaf.slots.iter().for_each(|slot| visit(Entry::new(slot, &leaf.buffer)));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::*;

    fn key(index: u8, number: u32) -> Vec<u8> {
        [&[0, 0, 64, 0, 0, index], &number.to_be_bytes()[..]].concat()
    }

    fn version(step: Step, value: Option<Bytes>) -> Version {
        Version { step, depth: 0, write: BufferedWrite::whole(value, None) }
    }

    type Model = BTreeMap<Vec<u8>, Vec<(Step, Option<Bytes>)>>;

    fn assert_same<'a>(
        entries: impl Iterator<Item = Entry<'a>>,
        expected: impl Iterator<Item = (&'a Vec<u8>, &'a Vec<(Step, Option<Bytes>)>)>,
    ) {
        let pair = |version: Version| (version.step, version.write.value);
        let found = entries.map(|one| (one.key, one.versions().into_iter().map(pair).collect()));
        let expected = expected.map(|(key, versions)| (&key[..], versions.clone()));
        assert_eq!(found.collect::<Vec<_>>(), expected.collect::<Vec<_>>());
    }

    fn run(seed: u64) {
        let mut random = StdRng::seed_from_u64(seed);
        let (mut map, mut model, mut step) = (PackedMap::default(), Model::new(), 0);
        for round in 0..120_u32 {
            let (index, first) = (random.random_range(0..3), random.random_range(300..1_500_u32));
            let (start, end) = (key(index, first), key(random.random_range(index..3), first + 200));
            match random.random_range(0..8) {
                0 => {
                    let mark = step - random.random_range(0..=step.min(3));
                    map.roll_back_to(mark, |_, _| {});
                    model.values_mut().for_each(|all| all.retain(|one| one.0 < mark));
                    model.retain(|_, all| !all.is_empty());
                }
                1 => {
                    let is_taken = |key: &[u8]| round % 2 == 0 || key[9].is_multiple_of(3);
                    map.remove_if((&start, Some(&end)), 0, |entry| is_taken(entry.key));
                    model.retain(|key, _| !((&start..&end).contains(&key) && is_taken(key)));
                }
                order => {
                    for offset in 0..random.random_range(1..300) {
                        let number = match order % 3 {
                            0 => first + offset,
                            1 => first - offset,
                            _ => random.random_range(0..2_000),
                        };
                        let length = [0, 1, 80, 81][random.random_range(0..4)];
                        let value = round.to_be_bytes().repeat(length);
                        let value = random.random_bool(0.8).then(|| Bytes::from(value));
                        map.insert(&key(index, number), version(step, value.clone()));
                        let all = model.entry(key(index, number)).or_default();
                        all.retain(|one| one.0 < step);
                        all.push((step, value));
                    }
                }
            }
            step += random.random_range(0..2);
            assert_eq!(
                (map.len(), map.get(&start).is_some()),
                (model.len(), model.contains_key(&start))
            );
            assert_same(map.range(&[], None), model.iter());
            assert_same(map.range(&start, Some(&end)).rev(), model.range(start..end).rev());
        }
    }

    #[test]
    fn packed_map_matches_a_btree_map() {
        let chosen = std::env::var("SEED").ok().map(|seed| seed.parse().expect("a number"));
        for seed in chosen.map_or(0..=5, |seed| seed..=seed) {
            let result = std::panic::catch_unwind(|| run(seed));
            assert!(result.is_ok(), "replay: SEED={seed} cargo test -p query-processor packed_map");
        }
    }

    #[test]
    fn leaves_stay_half_full_for_ascending_and_descending_keys() {
        let (mut map, count) = (PackedMap::default(), LEAF_KEYS.get() as u32);
        for number in (0..count).chain((count..40 * count).rev()).chain(40 * count..80 * count) {
            map.insert(&key(0, number), version(0, None));
        }
        assert!(map.leaves.len() <= 122, "{} leaves", map.leaves.len());
    }
}
