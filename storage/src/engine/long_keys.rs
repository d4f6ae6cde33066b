//! Stores keys that are too long for a table file, which takes at most 65,535 bytes.
//!
//! Long keys occur in the `History` key space, where escaping can double a key's length. They also
//! occur in stored journal entries, whose keys may have any length. Storage must apply every
//! journal entry, so each key space has an overflow area with this layout:
//!
//! ```text
//! key     space | 0x80 ‖ the key's first 60,000 bytes ‖ SHA-256 of the key
//! value   length of the key (4) ‖ key ‖ value
//! ```
//!
//! The area is in key order, except among keys that share the whole prefix. A scan sorts each such
//! group and merges the result with the ordinary keys.

use std::ops::{Bound, RangeBounds};

use protocol::storage::Direction;
use sha2::{Digest, Sha256};

use super::{EngineError, Pair, PairStream, Pairs, Space};

/// The maximum length of a key that a file can store, not counting the leading byte that identifies
/// the key space.
const ORDINARY_KEY_BYTES: usize = u16::MAX as usize - 1;
const PREFIX_BYTES: usize = 60_000;
const HASH_BYTES: usize = 32;
/// The bit that marks a key as part of an overflow area, which holds the keys that are too long for
/// a file. It is set in the key's first byte.
pub(super) const OVERFLOW_FLAG: u8 = 0x80;

const _: () = assert!(PREFIX_BYTES + HASH_BYTES <= ORDINARY_KEY_BYTES);
const _: () = assert!(protocol::key::MAXIMUM_ENCODED_KEY_BYTES <= ORDINARY_KEY_BYTES);

type Bounds<K> = (Bound<K>, Bound<K>);
type OwnedPair = (Vec<u8>, Vec<u8>);

pub fn is_long(key: &[u8]) -> bool {
    key.len() > ORDINARY_KEY_BYTES
}

fn prefix(key: &[u8]) -> &[u8] {
    &key[..key.len().min(PREFIX_BYTES)]
}

fn in_area(space: Space, key: &[u8], suffix: &[u8]) -> Vec<u8> {
    [&[space as u8 | OVERFLOW_FLAG], prefix(key), suffix].concat()
}

pub(super) fn stored_key(space: Space, key: &[u8]) -> Vec<u8> {
    in_area(space, key, &Sha256::digest(key))
}

pub(super) fn stored_value(key: &[u8], value: &[u8]) -> Vec<u8> {
    let length = u32::try_from(key.len()).expect("a batch is smaller than 4 GiB");
    [&length.to_be_bytes(), key, value].concat()
}

/// Splits a record that [`stored_value`] built into the full key and the value.
pub(super) fn split(stored: &[u8]) -> Result<Pair<'_>, EngineError> {
    stored
        .split_first_chunk()
        .and_then(|(length, rest)| rest.split_at_checked(u32::from_be_bytes(*length) as usize))
        .ok_or_else(|| EngineError::Corrupt("a truncated overflow record".to_owned()))
}

/// Shortens range bounds that exceed fjall's maximum key length. For keys of ordinary length, the
/// result is equivalent to the original bounds.
pub(super) fn ordinary_bounds((mut start, mut end): Bounds<&[u8]>) -> Bounds<&[u8]> {
    if let Bound::Included(key) | Bound::Excluded(key) = start
        && is_long(key)
    {
        start = Bound::Excluded(&key[..ORDINARY_KEY_BYTES]);
    }
    if let Bound::Included(key) | Bound::Excluded(key) = end
        && is_long(key)
    {
        end = Bound::Included(&key[..ORDINARY_KEY_BYTES]);
    }
    (start, end)
}

/// Converts key bounds into bounds in the overflow area, where long keys are stored. The result
/// covers every long key within the given bounds, and may cover more.
pub(super) fn overflow_bounds(space: Space, (start, end): Bounds<&[u8]>) -> Bounds<Vec<u8>> {
    let start = match start {
        Bound::Included(key) | Bound::Excluded(key) => in_area(space, key, &[]),
        Bound::Unbounded => in_area(space, &[], &[]),
    };
    let end = match end {
        Bound::Included(key) | Bound::Excluded(key) if key.len() < PREFIX_BYTES => {
            in_area(space, key, &[])
        }
        Bound::Included(key) | Bound::Excluded(key) => in_area(space, key, &[0xFF; HASH_BYTES]),
        Bound::Unbounded => vec![(space as u8 | OVERFLOW_FLAG) + 1],
    };
    (Bound::Included(start), Bound::Included(end))
}

/// A stream that merges the ordinary keys and the long keys of a range in key order.
pub(super) struct Merged {
    ordinary: Pairs,
    /// The stream of the long keys, which are stored in a separate overflow area. `None` once it is
    /// exhausted.
    overflow: Option<Pairs>,
    bounds: Bounds<Vec<u8>>,
    direction: Direction,
    next_ordinary: Option<OwnedPair>,
    /// The remaining long keys that share one prefix, in reverse scan order, so that the next one
    /// can be popped.
    group: Vec<OwnedPair>,
    first_of_next_group: Option<OwnedPair>,
    current: Option<OwnedPair>,
}

impl Merged {
    pub(super) fn new(
        ordinary: Pairs,
        overflow: Pairs,
        (start, end): Bounds<&[u8]>,
        direction: Direction,
    ) -> Merged {
        Merged {
            ordinary,
            overflow: Some(overflow),
            bounds: (start.map(<[u8]>::to_vec), end.map(<[u8]>::to_vec)),
            direction,
            next_ordinary: None,
            group: Vec::new(),
            first_of_next_group: None,
            current: None,
        }
    }

    fn read_group(&mut self) -> Result<(), EngineError> {
        self.group.extend(self.first_of_next_group.take());
        while let Some(overflow) = &mut self.overflow {
            let Some((_, stored)) = overflow.next()? else {
                self.overflow = None;
                break;
            };
            let pair = owned(split(stored)?);
            if !self.bounds.contains(&pair.0) {
                continue;
            }
            if self.group.first().is_some_and(|first| prefix(&first.0) != prefix(&pair.0)) {
                self.first_of_next_group = Some(pair);
                break;
            }
            self.group.push(pair);
        }
        self.group.sort_unstable();
        if self.direction == Direction::Ascending {
            self.group.reverse();
        }
        Ok(())
    }
}

fn owned((key, value): Pair<'_>) -> OwnedPair {
    (key.to_vec(), value.to_vec())
}

impl PairStream for Merged {
    fn next(&mut self) -> Result<Option<Pair<'_>>, EngineError> {
        if self.group.is_empty() {
            self.read_group()?;
        }
        if self.next_ordinary.is_none() {
            if self.group.is_empty() {
                return self.ordinary.next();
            }
            self.next_ordinary = self.ordinary.next()?.map(owned);
        }
        let long_is_next = match (self.group.last(), &self.next_ordinary) {
            (Some(long), Some(ordinary)) => {
                (long.0 < ordinary.0) == (self.direction == Direction::Ascending)
            }
            (long, _) => long.is_some(),
        };
        self.current = if long_is_next { self.group.pop() } else { self.next_ordinary.take() };
        Ok(self.current.as_ref().map(|(key, value)| (&key[..], &value[..])))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::engine::disk::{DiskEngine, DiskOptions};
    use crate::engine::{KvEngine, WriteBatch};

    fn scan(engine: &DiskEngine, bounds: Bounds<&[u8]>, direction: Direction) -> Vec<u8> {
        let mut pairs = engine.view().range(Space::Latest, bounds.0, bounds.1, direction);
        std::iter::from_fn(|| Some(pairs.next().expect("read")?.1[0])).collect()
    }

    #[test]
    fn disk_engine_reads_back_oversized_keys_after_reopening() {
        let mut keys = Vec::new();
        for length in [2, PREFIX_BYTES, ORDINARY_KEY_BYTES, ORDINARY_KEY_BYTES + 1, 140_000] {
            for (fill, last) in [(1, 0), (1, 1), (1, 2), (0xFF, 0xFF)] {
                keys.push([vec![fill; length - 1], vec![last]].concat());
            }
        }
        let folder = tempfile::tempdir().expect("a directory");
        let options =
            DiskOptions { memtable_bytes: 200 << 10, reserve_bytes: 0, ..Default::default() };
        let engine = DiskEngine::open(folder.path(), &options).expect("opened");
        let mut model = BTreeMap::new();
        for (number, key) in (0_u8..).zip(&keys) {
            let mut batch = WriteBatch::new();
            batch.put(Space::Latest, key, &[&[number]]);
            batch.put(Space::History, key, &[&[99]]);
            model.insert(&key[..], number);
            if number % 5 == 4 {
                let earlier = &keys[usize::from(number) - 2];
                batch.remove(Space::Latest, earlier);
                model.remove(&earlier[..]);
            }
            engine.write(&batch).expect("written");
        }
        engine.persist().expect("persisted");
        drop(engine);

        let engine = DiskEngine::open(folder.path(), &options).expect("reopened");
        let mut ends = vec![Bound::Unbounded];
        for key in &keys {
            let found = engine.get(Space::Latest, key).expect("read");
            assert_eq!(engine.view().get(Space::Latest, key).expect("read"), found);
            assert_eq!(found.map(|value| value[0]), model.get(&key[..]).copied());
            ends.extend([Bound::Included(&key[..]), Bound::Excluded(&key[..])]);
        }
        for bounds in ends.iter().flat_map(|start| ends.iter().map(|end| (*start, *end))) {
            let within =
                model.iter().filter(|(key, _)| RangeBounds::<[u8]>::contains(&bounds, **key));
            let mut expected: Vec<u8> = within.map(|(_, value)| *value).collect();
            assert_eq!(scan(&engine, bounds, Direction::Ascending), expected);
            expected.reverse();
            assert_eq!(scan(&engine, bounds, Direction::Descending), expected);
        }
    }
}
