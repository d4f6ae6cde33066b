//! A page: sorted entries that are packed into one immutable buffer.
//!
//! ```text
//! page    key value key value … │ (u32 end of key, u32 end of value) per entry │ u32 count
//! ```
//!
//! Integers are little endian. The top bit of a value's end marks an entry that removes its key.
//! Only a delta has such entries.

use std::cmp::Ordering;
use std::ops::Range;

use bytes::Bytes;

use crate::engine::EngineError;
use crate::key_order::compare;

/// A key with its value, or with `None` if the entry removes the key.
pub(super) type Entry<'a> = (&'a [u8], Option<&'a [u8]>);

const ENDS_BYTES: usize = 8;
const COUNT_BYTES: usize = 4;
const REMOVED: u32 = 1 << 31;
/// A value of at least this size is returned as a reference into its page. A smaller one is copied,
/// so that it does not keep the page in memory.
const SHARED_VALUE_BYTES: usize = 4 << 10;

/// Fewer entries are searched by halving alone.
const ESTIMATED_ENTRIES_MIN: usize = 16;

#[derive(Clone, Default)]
pub(super) struct Page {
    bytes: Bytes,
    /// The offset of the table of ends, which is also the size of all keys and values.
    table: usize,
    len: usize,
}

/// The bytes that `entry` takes in a page.
pub(super) fn entry_bytes((key, value): &Entry<'_>) -> usize {
    key.len() + value.map_or(0, <[u8]>::len) + ENDS_BYTES
}

/// Appends the two ends of an entry that begins at the offset `start`. Returns where it ends.
#[inline]
fn push_ends(bytes: &mut Vec<u8>, start: u32, (key, value): &Entry<'_>) -> u32 {
    let key_end = start + key.len() as u32;
    let end = key_end + value.map_or(0, <[u8]>::len) as u32;
    let flagged = if value.is_some() { end } else { end | REMOVED };
    bytes.extend_from_slice(&(u64::from(key_end) | u64::from(flagged) << 32).to_le_bytes());
    end
}

/// The place of `key` on a scale on which `first` is at zero and `last` at `end`. It is computed from the
/// four bytes after their common prefix.
#[inline]
fn estimate(first: &[u8], last: &[u8], key: &[u8], end: usize) -> usize {
    let common = first.iter().zip(last).take_while(|(first, last)| first == last).count();
    let word = |key: &[u8]| {
        let byte = |at: usize| u64::from(key.get(common + at).copied().unwrap_or(0));
        byte(0) << 24 | byte(1) << 16 | byte(2) << 8 | byte(3)
    };
    let (first, width) = (word(first), word(last).saturating_sub(word(first)));
    let offset = word(key).saturating_sub(first).min(width);
    (offset * end as u64 + width / 2).checked_div(width).map_or(end / 2, |at| at as usize)
}

impl Page {
    /// Packs `entries`, whose keys must ascend.
    pub fn pack(entries: &[Entry<'_>]) -> Page {
        debug_assert!(entries.is_sorted_by(|left, right| left.0 < right.0), "a page's keys ascend");
        let size: usize = entries.iter().map(entry_bytes).sum();
        assert!(size < REMOVED as usize, "a page holds at most one oversized row");
        let mut bytes = Vec::with_capacity(size + COUNT_BYTES);
        for (key, value) in entries {
            bytes.extend_from_slice(key);
            bytes.extend_from_slice(value.unwrap_or_default());
        }
        let (table, mut end) = (bytes.len(), 0);
        for entry in entries {
            end = push_ends(&mut bytes, end, entry);
        }
        bytes.extend_from_slice(&(entries.len() as u32).to_le_bytes());
        Page { bytes: bytes.into(), table, len: entries.len() }
    }

    /// Packs the [`merge`] of this page and the ascending entries `newer`, unless its entries would take
    /// more than `limit` bytes. The entries between two newer ones are copied as one block.
    pub fn merged(&self, newer: &[Entry<'_>], limit: usize) -> Option<Page> {
        let mut size: usize = newer.iter().map(entry_bytes).sum();
        if size > limit {
            return None;
        }
        // The indexes of the entries that stay before each newer entry, and after the last.
        let (mut kept, mut next) = (Vec::with_capacity(newer.len() + 1), 0);
        for (key, _) in newer {
            let place = self.search_from(next, key);
            kept.push(next..place.unwrap_or_else(|after| after));
            next = place.map_or_else(|after| after, |replaced| replaced + 1);
        }
        kept.push(next..self.len);
        let offsets = |run: &Range<usize>| self.start(run.start)..self.start(run.end);
        size += kept.iter().map(|run| offsets(run).len() + run.len() * ENDS_BYTES).sum::<usize>();
        if size > limit.min(REMOVED as usize - 1) {
            return None;
        }
        let mut bytes = Vec::with_capacity(size + COUNT_BYTES);
        for (index, run) in kept.iter().enumerate() {
            bytes.extend_from_slice(&self.bytes[offsets(run)]);
            if let Some((key, value)) = newer.get(index) {
                bytes.extend_from_slice(key);
                bytes.extend_from_slice(value.unwrap_or_default());
            }
        }
        let (table, mut end) = (bytes.len(), 0_u32);
        for (index, run) in kept.iter().enumerate() {
            let (first, shift) = (bytes.len(), end.wrapping_sub(offsets(run).start as u32));
            let ends = &self.bytes[self.table..][run.start * ENDS_BYTES..run.end * ENDS_BYTES];
            bytes.extend_from_slice(ends);
            // Offsets stay below `REMOVED`, so the addition keeps that bit.
            for offset in bytes[first..].as_chunks_mut().0 {
                *offset = u32::from_le_bytes(*offset).wrapping_add(shift).to_le_bytes();
            }
            end += offsets(run).len() as u32;
            if let Some(entry) = newer.get(index) {
                end = push_ends(&mut bytes, end, entry);
            }
        }
        let len = (bytes.len() - table) / ENDS_BYTES;
        bytes.extend_from_slice(&(len as u32).to_le_bytes());
        Some(Page { bytes: bytes.into(), table, len })
    }

    /// Checks the offsets of a stored page, so that no later access can be out of bounds.
    pub fn decode(bytes: Bytes) -> Result<Page, EngineError> {
        let invalid = || EngineError::Corrupt("invalid page".to_owned());
        let (rest, count) = bytes.split_last_chunk().ok_or_else(invalid)?;
        let len = u32::from_le_bytes(*count) as usize;
        let table = rest.len().checked_sub(len * ENDS_BYTES).ok_or_else(invalid)?;
        let page = Page { bytes, table, len };
        let last = (0..len).try_fold(0, |start, index| {
            let (key_end, flagged) = page.ends(index);
            let end = flagged & !REMOVED;
            (start <= key_end && key_end <= end).then_some(end)
        });
        if last.map(|end| end as usize) == Some(table) { Ok(page) } else { Err(invalid()) }
    }

    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    pub fn len(&self) -> usize {
        self.len
    }

    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    #[inline]
    fn ends(&self, index: usize) -> (u32, u32) {
        let at = self.table + index * ENDS_BYTES;
        let ends = self.bytes[at..at + ENDS_BYTES].try_into().expect("eight bytes");
        let ends = u64::from_le_bytes(ends);
        (ends as u32, (ends >> 32) as u32)
    }

    #[inline]
    fn start(&self, index: usize) -> usize {
        index.checked_sub(1).map_or(0, |before| (self.ends(before).1 & !REMOVED) as usize)
    }

    #[inline]
    pub fn key(&self, index: usize) -> &[u8] {
        &self.bytes[self.start(index)..self.ends(index).0 as usize]
    }

    /// As [`Page::key`]. The result shares the page's memory.
    pub fn shared_key(&self, index: usize) -> Bytes {
        self.bytes.slice_ref(self.key(index))
    }

    #[inline]
    pub fn entry(&self, index: usize) -> Entry<'_> {
        let (key_end, end) = self.ends(index);
        let value = (end & REMOVED == 0).then(|| &self.bytes[key_end as usize..end as usize]);
        (&self.bytes[self.start(index)..key_end as usize], value)
    }

    pub fn entries(&self) -> impl Iterator<Item = Entry<'_>> {
        (0..self.len).map(|index| self.entry(index))
    }

    /// The index of `key`, or as the error the index of the first key above it.
    pub fn search(&self, key: &[u8]) -> Result<usize, usize> {
        self.search_from(0, key)
    }

    /// As [`Page::search`], for a key that is above all keys before the index `low`.
    fn search_from(&self, low: usize, key: &[u8]) -> Result<usize, usize> {
        self.search_within(low, self.len, key)
    }

    /// Each comparison in a page that is not in the CPU's cache waits for memory. Most keys are spread
    /// evenly, so the search begins at an estimate, and moves on in growing steps until it can halve.
    fn search_within(&self, mut low: usize, mut high: usize, key: &[u8]) -> Result<usize, usize> {
        let (mut at, mut step) = match high.saturating_sub(low) {
            ..ESTIMATED_ENTRIES_MIN => (low.midpoint(high), ESTIMATED_ENTRIES_MIN),
            count => (low + estimate(self.key(low), self.key(high - 1), key, count - 1), 2),
        };
        while low < high {
            let order = compare(self.key(at), key);
            match order {
                Ordering::Less => low = at + 1,
                Ordering::Equal => return Ok(at),
                Ordering::Greater => high = at,
            }
            at = match (high - low) / 2 {
                half if step >= half => low + half,
                _ if order.is_lt() => low + step - 1,
                _ => high - step,
            };
            step = step.saturating_mul(4);
        }
        Err(low)
    }

    /// Returns `None` if the page has no entry for `key`, and `Some(None)` if its entry removes it.
    pub fn get(&self, key: &[u8]) -> Option<Option<Bytes>> {
        let (_, value) = self.entry(self.search(key).ok()?);
        Some(value.map(|value| match value.len() {
            ..SHARED_VALUE_BYTES => Bytes::copy_from_slice(value),
            _ => self.bytes.slice_ref(value),
        }))
    }

    /// As [`Page::get`], for one of several ascending keys. `next` is the index of the first key above
    /// those that were searched before; it starts at zero.
    #[inline]
    pub fn get_next(&self, next: &mut usize, key: &[u8]) -> Option<Option<&[u8]>> {
        let place = match *next {
            at if at >= self.len => return None,
            0 => self.search(key),
            at => match compare(self.key(at), key) {
                Ordering::Less => self.search_from(at + 1, key),
                Ordering::Equal => Ok(at),
                Ordering::Greater => Err(at),
            },
        };
        *next = place.map_or_else(|after| after, |index| index + 1);
        Some(self.entry(place.ok()?).1)
    }

    /// The indexes of the keys from `start` (inclusive) to `end` (exclusive).
    pub fn between(&self, start: &[u8], end: Option<&[u8]>) -> Range<usize> {
        if self.is_empty() {
            return 0..0;
        }
        let is_before = compare(start, self.key(0)).is_le();
        let first = if is_before { 0 } else { self.search(start).unwrap_or_else(|after| after) };
        first..self.range_end(first, end)
    }

    /// The index of the first key from the index `first` on that is not below `end`. Most ranges are
    /// short or cover the page, and then few keys are read.
    pub fn range_end(&self, first: usize, end: Option<&[u8]>) -> usize {
        let Some(end) = end.filter(|_| first < self.len) else { return self.len };
        let is_below = |index| compare(self.key(index), end).is_lt();
        if first == 0 && is_below(self.len - 1) {
            return self.len;
        }
        let (mut low, mut high) = (first, first);
        while high < self.len && is_below(high) {
            (low, high) = (high + 1, high + 1 + (high - first));
        }
        self.search_within(low, high.min(self.len), end).unwrap_or_else(|after| after)
    }
}

/// Merges two sequences of entries with ascending keys. An entry of `newer` replaces the entry of
/// `older` that has the same key.
pub(super) fn merge<'a>(
    older: impl Iterator<Item = Entry<'a>>,
    newer: impl Iterator<Item = Entry<'a>>,
) -> impl Iterator<Item = Entry<'a>> {
    let (mut older, mut newer) = (older.peekable(), newer.peekable());
    std::iter::from_fn(move || match (older.peek(), newer.peek()) {
        (None, _) => newer.next(),
        (_, None) => older.next(),
        (Some(old), Some(new)) => match compare(old.0, new.0) {
            Ordering::Less => older.next(),
            Ordering::Equal => older.next().and(newer.next()),
            Ordering::Greater => newer.next(),
        },
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn merged_page_equals_the_packed_merge_and_keeps_its_limit() {
        // Each of four keys is absent, removed, or has an empty or a longer value.
        let entries = |choice: usize| -> Vec<Entry<'static>> {
            let keys: [&[u8]; 4] = [b"", b"a", b"ab", b"b"];
            let values: [Option<&[u8]>; 3] = [None, Some(b""), Some(b"value")];
            let entry = |at: usize| Some((keys[at], *values.get((choice >> (2 * at)) & 3)?));
            (0..keys.len()).filter_map(entry).collect()
        };
        for older in (0..256).map(|choice| Page::pack(&entries(choice))).chain([Page::default()]) {
            for newer in (0..256).map(entries) {
                let all: Vec<_> = merge(older.entries(), newer.iter().copied()).collect();
                let size = all.iter().map(entry_bytes).sum();
                let merged = older.merged(&newer, size).expect("it fits");
                assert_eq!(merged.bytes(), Page::pack(&all).bytes());
                assert_eq!(merged.entries().collect::<Vec<_>>(), all);
                assert!(size == 0 || older.merged(&newer, size - 1).is_none());
            }
        }
    }

    #[test]
    fn ranges_and_ascending_look_ups_find_the_same_keys_as_a_filter() {
        for count in 0..20_u8 {
            let keys: Vec<[u8; 1]> = (0..count).map(|index| [2 * index + 1]).collect();
            let entries: Vec<Entry<'_>> = keys.iter().map(|key| (&key[..], None)).collect();
            let (page, last) = (Page::pack(&entries), 2 * count + 1);
            for (start, end) in (0..=last).flat_map(|start| (0..=last).map(move |end| (start, end)))
            {
                let within = (0..keys.len()).filter(|at| (start..end).contains(&keys[*at][0]));
                let found = page.between(&[start], Some(&[end]));
                assert!(within.eq(found), "{start}..{end}");
                let mut next = 0;
                for key in (start..=last).step_by(usize::from(end) + 1) {
                    assert_eq!(page.get_next(&mut next, &[key]).is_some(), keys.contains(&[key]));
                }
            }
        }
    }

    #[test]
    fn search_finds_the_place_of_any_key_however_the_keys_are_spread() {
        let spreads: [fn(u64) -> Vec<u8>; 5] = [
            |index| (3 * index).to_be_bytes().to_vec(),
            |index| index.pow(7).to_be_bytes().to_vec(),
            |index| (u64::MAX - index.pow(7)).to_be_bytes().to_vec(),
            |index| vec![0; index as usize],
            |index| format!("{}{index}", "k".repeat(index as usize % 9)).into_bytes(),
        ];
        for (spread, count) in spreads.iter().flat_map(|one| [16, 17, 100, 300].map(|n| (one, n))) {
            let mut keys = Vec::from_iter((0..count).map(|index| spread(index + 1)));
            keys.sort_unstable();
            let page = Page::pack(&Vec::from_iter(keys.iter().map(|key| (&key[..], None))));
            let others = spreads.iter().flat_map(|other| (0..count + 2).map(other));
            for key in others.flat_map(|key| [[&key[..], &[1]].concat(), key]) {
                assert_eq!(page.search(&key), keys.binary_search(&key), "{key:?}");
            }
        }
    }

    #[test]
    fn page_round_trips_and_no_damage_causes_a_panic() {
        let entries: [Entry<'_>; 3] = [(b"", Some(b"")), (b"a", None), (b"ab", Some(b"value"))];
        let stored = Page::pack(&entries).bytes().to_vec();
        let page = Page::decode(stored.clone().into()).expect("valid");
        assert_eq!(page.entries().collect::<Vec<_>>(), entries);
        assert_eq!((page.get(b"a"), page.get(b"aa")), (Some(None), None));
        assert_eq!((page.between(b"\0", Some(b"ab")), page.between(b"b", None)), (1..2, 3..3));
        for bit in 0..stored.len() * 8 {
            let mut damaged = stored.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            if let Ok(page) = Page::decode(damaged.into()) {
                assert_eq!(page.entries().count(), page.len());
            }
        }
        assert!(Page::decode(stored[1..].to_vec().into()).is_err());
    }
}
