//! Superseded row versions: how they are stored, and how a read at an older timestamp finds them.
//!
//! When a commit at τ supersedes a version, that version is stored in `Undo` under τ and the row's
//! key. So a version's own timestamp leads to its predecessor, and the versions of a row form a
//! chain. New records are appended at the end of the key space, and garbage collection drops whole
//! pages from its front.
//!
//! A record of a frequently written row also has *jumps*. Time is divided into blocks of three
//! sizes, and each jump is the timestamp of the row's first version in the block that contains τ.
//! A read follows the longest jump that does not pass its snapshot.
//!
//! If the superseded version was in a bad block, the record says only that. A read that reaches it fails.
//!
//! Storage may also have superseded versions in `History`, ordered by row. They are all older than
//! those in `Undo`, so a read continues there when the chain ends.

use std::collections::BTreeMap;
use std::ops::{Bound, ControlFlow, RangeInclusive};

use bytes::Bytes;
use protocol::Timestamp;
use protocol::key::FIRST_USER_TABLE;
use protocol::storage::Direction;
use protocol::threshold::Threshold;

use crate::engine::{EngineError, KvEngine, KvView, Space, WriteBatch};
use crate::layout::{encode_timestamp, history_key, history_tau, split_history};

/// The length of the smallest block of time, in nanoseconds. Each further size is
/// `2 ^ LEVEL_BITS` times as long.
const BLOCK_NANOS: Threshold = Threshold::new(1 << 24, 1 << 16..=1 << 22);
const LEVEL_BITS: usize = 6;
const LEVELS: usize = 3;
/// A record has jumps if its version lasted for less than this many of the smallest blocks.
const FREQUENT_BLOCKS: u64 = 256;

const IS_DELETION: u8 = 1;
const HAS_JUMPS: u8 = 2;
/// The whole record of a version that is lost.
pub const LOST_RECORD: &[u8] = &[4];
const TAU_BYTES: usize = 8;

pub type Jumps = [Timestamp; LEVELS];

/// A decoded record of `Undo`.
pub struct Record<'a> {
    pub tau: Timestamp,
    pub value: Option<&'a [u8]>,
    jumps: Option<Jumps>,
}

impl Record<'_> {
    pub fn decode(stored: &[u8]) -> Result<Record<'_>, EngineError> {
        if stored == LOST_RECORD {
            return Err(EngineError::lost());
        }
        let invalid = || EngineError::Corrupt("invalid undo record".to_owned());
        let (&flags, mut rest) = stored.split_first().ok_or_else(invalid)?;
        let mut timestamp = || {
            let (bytes, after) = rest.split_first_chunk().ok_or_else(invalid)?;
            rest = after;
            Ok::<_, EngineError>(Timestamp(u64::from_be_bytes(*bytes)))
        };
        let tau = timestamp()?;
        let jumps = match flags & !IS_DELETION {
            0 => None,
            HAS_JUMPS => Some([timestamp()?, timestamp()?, timestamp()?]),
            _ => return Err(invalid()),
        };
        Ok(Record { tau, value: (flags & IS_DELETION == 0).then_some(rest), jumps })
    }
}

fn undo_key(superseded_at: Timestamp, key: &[u8]) -> Vec<u8> {
    [&encode_timestamp(superseded_at)[..], key].concat()
}

/// The row key within a key of `Undo`.
pub fn key_of_undo(placed: &[u8]) -> &[u8] {
    placed.get(TAU_BYTES..).unwrap_or_default()
}

/// Records that the commit at `at` has superseded a version of `key` that cannot be read.
pub fn store_lost(key: &[u8], at: Timestamp, batch: &mut WriteBatch) {
    batch.put_prefixed(Space::Undo, &encode_timestamp(at), key, &[LOST_RECORD]);
}

/// A version that is being superseded.
pub struct Superseded<'a> {
    pub key: &'a [u8],
    pub tau: Timestamp,
    pub value: Option<&'a [u8]>,
    /// The jumps of the record that leads to this version's predecessor, if the caller knows them.
    pub jumps: Option<Jumps>,
}

/// Remembers which commits have superseded a user row. The rows of other commits have no chain yet,
/// so a bulk change need not look for their jumps.
#[derive(Default)]
pub struct Updating(BTreeMap<Timestamp, bool>);

impl Updating {
    pub fn includes(&mut self, engine: &dyn KvEngine, tau: Timestamp) -> Result<bool, EngineError> {
        if let Some(known) = self.0.get(&tau) {
            return Ok(*known);
        }
        let start = undo_key(tau, &FIRST_USER_TABLE.to_be_bytes());
        let end = encode_timestamp(tau.next());
        let (start, end) = (Bound::Included(&start[..]), Bound::Excluded(&end[..]));
        let mut records = engine.view().range(Space::Undo, start, end, Direction::Ascending);
        let is_found = records.next().map(|record| record.is_some());
        Ok(*self.0.entry(tau).or_insert(is_found.or_else(EngineError::unless_bad_block)?))
    }
}

impl Superseded<'_> {
    /// Whether the version is so young at `at` that its record should have jumps.
    pub fn is_recent(&self, at: Timestamp) -> bool {
        at.0 - self.tau.0 < FREQUENT_BLOCKS * BLOCK_NANOS.get() as u64
    }

    /// Adds the record to `batch`, and returns its jumps. `at` is the superseding commit.
    pub fn store(
        &self,
        at: Timestamp,
        engine: &dyn KvEngine,
        batch: &mut WriteBatch,
    ) -> Result<Jumps, EngineError> {
        let block_nanos = BLOCK_NANOS.get() as u64;
        let mut jumps = [at; LEVELS];
        let mut encoded = [[0; TAU_BYTES]; LEVELS];
        let mut flags = if self.value.is_none() { IS_DELETION } else { 0 };
        if self.is_recent(at) {
            let earlier = match self.jumps {
                Some(jumps) => Some(jumps),
                // Without the earlier jumps, a read only takes more steps.
                None => (engine.get(Space::Undo, &undo_key(self.tau, self.key)))
                    .and_then(|stored| stored.map_or(Ok(None), |it| Ok(Record::decode(&it)?.jumps)))
                    .or_else(EngineError::unless_bad_block)?,
            };
            for (level, jump) in jumps.iter_mut().enumerate() {
                let block = |tau: Timestamp| tau.0 / (block_nanos << (level * LEVEL_BITS));
                if block(self.tau) == block(at) {
                    *jump = earlier.map_or(self.tau, |earlier| earlier[level]);
                }
            }
            (flags, encoded) = (flags | HAS_JUMPS, jumps.map(encode_timestamp));
        }
        let encoded = if flags & HAS_JUMPS == 0 { &[][..] } else { encoded.as_flattened() };
        let value = self.value.unwrap_or_default();
        let parts = [&[flags][..], &encode_timestamp(self.tau), encoded, value];
        batch.put_prefixed(Space::Undo, &encode_timestamp(at), self.key, &parts);
        Ok(jumps)
    }

    /// Like [`Superseded::store`], but the record gets no jumps. That saves a lookup.
    pub fn store_without_jumps(&self, at: Timestamp, batch: &mut WriteBatch) {
        let flags = if self.value.is_none() { IS_DELETION } else { 0 };
        let parts = [&[flags][..], &encode_timestamp(self.tau), self.value.unwrap_or_default()];
        batch.put_prefixed(Space::Undo, &encode_timestamp(at), self.key, &parts);
    }
}

/// Passes the superseded versions of `key` to `visit`, newest first. Only versions
/// with a timestamp in `wanted` are visited. `newest` is the timestamp of a version that `view` has.
/// The result is the value with which `visit` ended the search, if it did.
pub fn visit_superseded<T>(
    view: &dyn KvView,
    key: &[u8],
    newest: Timestamp,
    wanted: RangeInclusive<Timestamp>,
    mut visit: impl FnMut(Timestamp, Option<&[u8]>) -> ControlFlow<T>,
) -> Result<Option<T>, EngineError> {
    let mut at = newest;
    while let Some(stored) = view.get(Space::Undo, &undo_key(at, key))? {
        let record = Record::decode(&stored)?;
        if record.tau >= at {
            return Err(EngineError::Corrupt("undo records form a cycle".to_owned()));
        }
        if record.tau < *wanted.start() {
            return Ok(None);
        }
        if record.tau <= *wanted.end()
            && let ControlFlow::Break(result) = visit(record.tau, record.value)
        {
            return Ok(Some(result));
        }
        let jumps = record.jumps.into_iter().flatten();
        at = jumps.filter(|jump| jump > wanted.end()).fold(record.tau, Timestamp::min);
    }
    let (start, end) = (history_key(key, *wanted.end()), history_key(key, *wanted.start()));
    let (start, end) = (Bound::Included(&start[..]), Bound::Included(&end[..]));
    let mut versions = view.range(Space::History, start, end, Direction::Ascending);
    while let Some((placed, stored)) = versions.next()? {
        let tau = history_tau(placed)?;
        if tau < at
            && let ControlFlow::Break(result) = visit(tau, split_history(stored)?)
        {
            return Ok(Some(result));
        }
    }
    Ok(None)
}

/// Returns the value that `key` had at `tau`. Its version at `newest` must be in `view`, and must be
/// above `tau`.
pub fn superseded(
    view: &dyn KvView,
    key: &[u8],
    newest: Timestamp,
    tau: Timestamp,
) -> Result<Option<Bytes>, EngineError> {
    let first = |_, value: Option<&[u8]>| ControlFlow::Break(value.map(Bytes::copy_from_slice));
    Ok(visit_superseded(view, key, newest, Timestamp::ZERO..=tau, first)?.flatten())
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;
    use crate::engine::Pairs;
    use crate::engine::memory::MemoryEngine;

    struct Counting(Box<dyn KvView>, AtomicUsize);

    impl KvView for Counting {
        fn get(&self, space: Space, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
            self.1.fetch_add(1, Ordering::Relaxed);
            self.0.get(space, key)
        }

        fn range(
            &self,
            space: Space,
            start: Bound<&[u8]>,
            end: Bound<&[u8]>,
            direction: Direction,
        ) -> Pairs {
            self.0.range(space, start, end, direction)
        }
    }

    /// The row is written every three milliseconds for five minutes.
    #[test]
    fn old_version_of_a_hot_row_is_found_in_few_steps() {
        const VERSIONS: u64 = 100_000;
        let tau = |number: u64| Timestamp(1_000 + number * 3_000_000);
        let engine = MemoryEngine::new();
        for number in 0..VERSIONS {
            let (value, mut batch) = (number.to_be_bytes(), WriteBatch::new());
            let old = Superseded { key: b"k", tau: tau(number), value: Some(&value), jumps: None };
            old.store(tau(number + 1), &engine, &mut batch).expect("read");
            engine.write(&batch).expect("written");
        }
        let view = Counting(engine.view(), AtomicUsize::new(0));
        for number in (0..VERSIONS).step_by(997) {
            for at in [tau(number), tau(number + 1).previous()] {
                let found = superseded(&view, b"k", tau(VERSIONS), at).expect("read");
                assert_eq!(found.as_deref(), Some(&number.to_be_bytes()[..]));
                assert!(view.1.swap(0, Ordering::Relaxed) < 300, "version {number}");
            }
        }
        assert_eq!(superseded(&view, b"k", tau(VERSIONS), Timestamp(999)), Ok(None));
    }
}
