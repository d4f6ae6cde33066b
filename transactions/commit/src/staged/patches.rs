//! Stages an updated row as a *patch*: the bytes in which it differs from the old row. The whole row
//! then passes through the journal and storage only once, when its block is resolved.
//!
//! The old row stays in its table until then. Validation shows that it has not changed since the
//! snapshot, and rules 3 and 4 of the [protocol](super) keep other writers from it afterwards. The
//! garbage collector resolves the blocks before it deletes the rows of a dropped table.
//!
//! ```text
//!  whole row   0 │ row
//!  patch       old length │ new length │ (literal length │ literal │ 2 × copy length + is_from_end) …
//! ```
//!
//! Numbers are varints. A copy takes the old row's bytes at the same distance from the row's start,
//! or from its end.

use bytes::Bytes;
use protocol::Timestamp;
use protocol::storage::{ReadError, ReadStorage};
use protocol::transaction::ConflictClass::{Exclusive, NonKeyUpdate};

use crate::claim::Claim;
use crate::staged::inserts::{LOOKUP_KEYS, is_large_value, is_row};

const WHOLE_ROW: u8 = 0;
/// A shorter row is staged whole, and its old version is not read.
const ROW_BYTES_MIN: usize = 24;
/// The old rows of one look-up should have at most this size, judging by the largest one so far.
const LOOKUP_BYTES: usize = 4 << 20;
/// Fewer equal bytes are repeated in the literal.
const COPY_BYTES_MIN: usize = 4;

/// The row that `claim` writes, if it may be staged as a patch. Validation must notice any change of
/// its old row.
fn patchable_row(claim: &Claim) -> Option<&Bytes> {
    let is_checked = matches!(claim.class, Some(Exclusive | NonKeyUpdate));
    claim.row().filter(|row| is_row(&claim.key) && is_checked && row.len() >= ROW_BYTES_MIN)
}

/// What staging has found out about the old rows of some writes.
pub struct OldRows {
    /// Whether the values are now encoded, because at least one is a patch.
    pub has_patches: bool,
    /// For each write, the size of the row that it replaces; zero if that was not read.
    pub sizes: Vec<usize>,
}

/// Encodes the values of `claims` against the rows at `snapshot`, unless none of them would be a patch.
/// With `reads_all`, also reads the old rows for which no patch is possible.
pub fn encode_all(
    storage: &dyn ReadStorage,
    snapshot: Timestamp,
    claims: &mut [Claim],
    reads_all: bool,
) -> Result<OldRows, ReadError> {
    let is_read = |claim: &Claim| {
        let may_be_large = is_row(&claim.key) || is_large_value(&claim.key);
        patchable_row(claim).is_some() || reads_all && claim.write.is_some() && may_be_large
    };
    let (mut encoded, mut ranges, mut sizes) = (Vec::new(), Vec::new(), Vec::new());
    let (mut rest, mut count, mut largest) = (&*claims, 1, 1);
    while let Some(claims) = rest.split_off(..count.min(rest.len())).filter(|some| !some.is_empty())
    {
        let wanted = claims.iter().filter(|claim| is_read(claim));
        let keys: Vec<Bytes> = wanted.map(|claim| claim.key.clone()).collect();
        let mut old_rows = Vec::new();
        if !keys.is_empty() {
            old_rows = storage.multi_get(&keys, snapshot)?;
            largest = old_rows.iter().flatten().map(Bytes::len).fold(largest, usize::max);
            count = (LOOKUP_BYTES / largest).clamp(1, LOOKUP_KEYS.min(4 * count));
        }
        let mut old_rows = old_rows.into_iter();
        for claim in claims {
            let (old, start) = (is_read(claim).then(|| old_rows.next()?).flatten(), encoded.len());
            sizes.push(old.as_ref().map_or(0, Bytes::len));
            let is_patch = old
                .zip(patchable_row(claim))
                .is_some_and(|(old, new)| encode(&old, new, &mut encoded));
            ranges.push(is_patch.then_some(start..encoded.len()));
        }
    }
    if encoded.is_empty() {
        return Ok(OldRows { has_patches: false, sizes });
    }
    let patched = ranges.iter().flatten().count();
    metrics::counter!("quorate_txn_staged_patches_total").increment(patched as u64);
    let encoded = Bytes::from(encoded);
    for (claim, range) in claims.iter_mut().zip(ranges) {
        if let Some(Some(row)) = &mut claim.write {
            *row = match range {
                Some(range) => encoded.slice(range),
                None => [&[WHOLE_ROW], &row[..]].concat().into(),
            };
        }
    }
    Ok(OldRows { has_patches: true, sizes })
}

fn put_number(number: usize, bytes: &mut Vec<u8>) {
    let mut varint = [0; 10];
    bytes.extend_from_slice(postcard::to_slice(&number, &mut varint).expect("there is room"));
}

fn take_number(bytes: &mut &[u8]) -> Option<usize> {
    let (number, rest) = postcard::take_from_bytes(bytes).ok()?;
    *bytes = rest;
    Some(number)
}

/// The part of `old` from which a copy to the position `at` of a row of `length` bytes reads.
fn source(old: &[u8], (at, length): (usize, usize), is_from_end: bool) -> Option<&[u8]> {
    old.get(if is_from_end { (old.len() + at).checked_sub(length)? } else { at }..)
}

fn equal_bytes(one: &[u8], other: &[u8]) -> usize {
    let words = one.as_chunks::<8>().0.iter().zip(other.as_chunks::<8>().0);
    let done = 8 * words.take_while(|(one, other)| one == other).count();
    done + one[done..].iter().zip(&other[done..]).take_while(|(one, other)| one == other).count()
}

/// Appends the patch from `old` to `new`, unless it saves too little to be worth reading `old` again.
fn encode(old: &[u8], new: &[u8], bytes: &mut Vec<u8>) -> bool {
    if old.is_empty() || old.len() > 2 * new.len() {
        return false;
    }
    let start = bytes.len();
    put_number(old.len(), bytes);
    put_number(new.len(), bytes);
    let (mut literal, mut at) = (0, 0);
    while literal < new.len() {
        let equal = |is_from_end| {
            let from = source(old, (at, new.len()), is_from_end);
            from.map_or(0, |from| equal_bytes(from, &new[at..]))
        };
        let (from_start, from_end) =
            (equal(false), if old.len() == new.len() { 0 } else { equal(true) });
        let copied = from_start.max(from_end);
        if copied < COPY_BYTES_MIN && at < new.len() {
            at += 1;
            continue;
        }
        put_number(at - literal, bytes);
        bytes.extend_from_slice(&new[literal..at]);
        put_number(2 * copied + usize::from(from_end > from_start), bytes);
        (literal, at) = (at + copied, at + copied);
    }
    let is_useful = bytes.len() - start <= new.len() * 3 / 4;
    if !is_useful {
        bytes.truncate(start);
    }
    is_useful
}

/// The row that an encoded value holds, or `None` if the value is a patch.
pub fn whole_row(value: &Bytes) -> Option<Bytes> {
    (value.first() == Some(&WHOLE_ROW)).then(|| value.slice(1..))
}

/// Applies a patch to the `old` row.
pub fn apply(mut patch: &[u8], old: Option<&[u8]>) -> Result<Bytes, ReadError> {
    let mut build = || {
        let old = old?;
        let (old_length, length) = (take_number(&mut patch)?, take_number(&mut patch)?);
        let mut new = Vec::with_capacity(length.min(2 * old.len() + patch.len()));
        while !patch.is_empty() {
            let literal = take_number(&mut patch)?;
            new.extend_from_slice(patch.split_off(..literal)?);
            let copy = take_number(&mut patch)?;
            if copy > 0 {
                let from = source(old, (new.len(), length), copy % 2 == 1)?;
                new.extend_from_slice(from.get(..copy / 2)?);
            }
        }
        (old_length == old.len() && length == new.len()).then_some(new)
    };
    let invalid = || ReadError::Corrupt("a staged patch does not fit its row".to_owned());
    build().map(Bytes::from).ok_or_else(invalid)
}

#[cfg(test)]
mod tests {
    use parking_lot::Mutex;
    use protocol::TableId;
    use protocol::journal::BoxFuture;
    use protocol::key::{FIRST_USER_TABLE, PRIMARY_INDEX, prefix};
    use protocol::storage::{ScanCursor, ScanRequest, SnapshotPin};
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::*;

    fn patch(old: &[u8], new: &[u8]) -> Option<Vec<u8>> {
        let mut bytes = Vec::new();
        let is_useful = encode(old, new, &mut bytes);
        assert_eq!(is_useful, !bytes.is_empty());
        is_useful.then_some(bytes)
    }

    /// Has the same row under every key, and records the number of keys in each look-up.
    struct EqualRows {
        row: Bytes,
        lookups: Mutex<Vec<usize>>,
    }

    impl ReadStorage for EqualRows {
        fn multi_get(&self, keys: &[Bytes], _: Timestamp) -> Result<Vec<Option<Bytes>>, ReadError> {
            self.lookups.lock().push(keys.len());
            Ok(vec![Some(self.row.clone()); keys.len()])
        }

        fn get(&self, _: &[u8], _: Timestamp) -> Result<Option<Bytes>, ReadError> {
            unreachable!()
        }

        fn scan(&self, _: ScanRequest) -> Result<Box<dyn ScanCursor>, ReadError> {
            unreachable!()
        }

        fn watermark(&self) -> Timestamp {
            unreachable!()
        }

        fn wait_for(&self, _: Timestamp) -> BoxFuture<Result<(), ReadError>> {
            unreachable!()
        }

        fn catalog_changed_at(&self) -> Timestamp {
            unreachable!()
        }

        fn pin_snapshot(&self, _: Timestamp) -> SnapshotPin {
            unreachable!()
        }

        fn changed_at(&self) -> Timestamp {
            unreachable!()
        }

        fn staged_changed_at(&self) -> Timestamp {
            unreachable!()
        }

        fn locks_logged_at(&self) -> Timestamp {
            unreachable!()
        }

        fn written_after(
            &self,
            _: &[Bytes],
            _: Timestamp,
            _: Timestamp,
        ) -> Result<Vec<bool>, ReadError> {
            unreachable!()
        }

        fn changed_keys(
            &self,
            _: &[Bytes],
            _: Timestamp,
            _: Timestamp,
        ) -> Result<Vec<protocol::storage::Changed>, ReadError> {
            unreachable!()
        }

        fn is_remote(&self) -> bool {
            unreachable!()
        }

        fn is_scattered(&self) -> bool {
            unreachable!()
        }

        fn oldest_snapshot(&self) -> Option<Timestamp> {
            unreachable!()
        }

        fn pin_past_snapshot(&self, _: Timestamp) -> SnapshotPin {
            unreachable!()
        }

        fn watch(
            &self,
            _: Bytes,
            _: Bytes,
        ) -> Option<std::sync::Arc<dyn protocol::storage::ChangeWatch>> {
            unreachable!()
        }
    }

    #[test]
    fn look_ups_of_old_rows_are_bounded_by_their_size() {
        let table = prefix(TableId(FIRST_USER_TABLE), PRIMARY_INDEX);
        let deletion = |id: u32| Claim {
            key: [&table[..], &id.to_be_bytes()].concat().into(),
            class: Some(Exclusive),
            write: Some(None),
        };
        for (size, most_keys) in [(100, LOOKUP_KEYS), (LOOKUP_BYTES / 4, 4), (2 * LOOKUP_BYTES, 1)]
        {
            let storage = EqualRows { row: vec![7; size].into(), lookups: Mutex::default() };
            let mut claims: Vec<_> = (0..1_000).map(deletion).collect();
            let old = encode_all(&storage, Timestamp::ZERO, &mut claims, true).expect("reads");
            assert_eq!((old.has_patches, old.sizes), (false, vec![size; 1_000]));
            assert_eq!(storage.lookups.lock().iter().max(), Some(&most_keys));
        }
    }

    #[test]
    fn patch_has_little_more_than_the_changed_bytes() {
        let old: Vec<u8> = (0..1_000u32).map(|number| (number * number / 7) as u8).collect();
        let longer = [b"stamp", &old[5..400], b"a longer text", &old[403..]].concat();
        let shorter = [&old[..400], &old[600..998], b"xy"].concat();
        for new in [&old, &longer, &shorter] {
            assert!(patch(&old, new).expect("useful").len() < 32);
        }
        assert_eq!(patch(&old, &old[..100]), None);
        assert_eq!(patch(&old, &old.iter().map(|byte| !byte).collect::<Vec<_>>()), None);
    }

    #[test]
    fn patch_rebuilds_the_new_row_and_refuses_another_old_one() {
        let mut useful = 0;
        for seed in 0..5_000 {
            let mut random = StdRng::seed_from_u64(seed);
            let alphabet = [2, 255][seed as usize % 2];
            let old: Vec<u8> = (0..random.random_range(0..300))
                .map(|_| random.random_range(0..alphabet))
                .collect();
            let mut new = old.clone();
            for _ in 0..random.random_range(0..4) {
                let start = random.random_range(0..=new.len());
                let end = random.random_range(start..=new.len().min(start + 20));
                new.splice(start..end, vec![random.random(); random.random_range(0..20)]);
            }
            let Some(patch) = patch(&old, &new) else { continue };
            useful += 1;
            assert_eq!(whole_row(&patch.clone().into()), None, "seed {seed}");
            assert_eq!(apply(&patch, Some(&old)).ok(), Some(new.into()), "seed {seed}");
            assert!(apply(&patch, None).is_err(), "seed {seed}");
            assert!(apply(&patch, Some(&old[1..])).is_err(), "seed {seed}");
            assert!(apply(&patch[..patch.len() - 1], Some(&old)).is_err(), "seed {seed}");
        }
        assert!(useful > 2_500, "{useful}");
    }
}
