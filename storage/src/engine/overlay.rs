//! The copy-on-write engine of a clone. It consists of a local engine and a *base*, which is a
//! read-only set of user rows.
//!
//! A read of the `Latest` key space goes to the base if the local engine lacks the key. So if MVCC
//! garbage collection simply removed the tombstone of a base row, the row would reappear. Instead,
//! the tombstone is replaced with a *whiteout*. A whiteout is an empty value, and real row versions
//! are never empty.
//!
//! The local engine stores the name of the base, but scans do not return that entry. Scans do
//! return the base's rows. A storage snapshot for another node therefore contains all rows and no
//! reference to the base.

use std::cmp::Ordering;
use std::ops::Bound::{self, Excluded, Included};
use std::sync::Arc;

use bytes::Bytes;
use protocol::Timestamp;
use protocol::key::FIRST_USER_TABLE;
use protocol::storage::Direction;

use super::{EngineError, KvEngine, KvView, Pair, PairStream, Pairs, Space, WriteBatch, half_open};
use crate::layout::encode_latest;

const BASE_KEY: &[u8] = b"base";
/// The first key of the user tables. Only keys at or above it are looked up in the clone's
/// read-only base. System tables are always stored locally.
pub const BASE_START: &[u8] = &FIRST_USER_TABLE.to_be_bytes();

/// The read-only rows, as of one timestamp, on top of which a clone stores its own changes. Reads
/// may block, and may fail with [`EngineError::Unavailable`].
pub trait Base: Send + Sync {
    fn timestamp(&self) -> Timestamp;

    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError>;

    /// The rows in the key range from `start` (inclusive) to `end` (exclusive).
    fn range(&self, start: Vec<u8>, end: Option<Vec<u8>>, direction: Direction) -> Pairs;
}

/// If `local` is the engine of a clone, returns the name of the read-only base that the clone reads
/// its unchanged rows from.
pub fn base_name(local: &dyn KvEngine) -> Result<Option<String>, EngineError> {
    Ok(local.get(Space::Meta, BASE_KEY)?.map(|name| String::from_utf8_lossy(&name).into_owned()))
}

pub fn set_base_name(local: &dyn KvEngine, name: &str) -> Result<(), EngineError> {
    let mut batch = WriteBatch::new();
    batch.put(Space::Meta, BASE_KEY, &[name.as_bytes()]);
    local.write(&batch)
}

/// The engine of a clone. Writes go to a local engine, and reads of rows that the local engine
/// lacks go to a read-only [`Base`].
pub struct OverlayEngine {
    local: Arc<dyn KvEngine>,
    base: Arc<dyn Base>,
}

impl OverlayEngine {
    pub fn new(local: Arc<dyn KvEngine>, base: Arc<dyn Base>) -> OverlayEngine {
        OverlayEngine { local, base }
    }
}

fn is_overlaid(space: Space, key: &[u8]) -> bool {
    space == Space::Latest && key >= BASE_START
}

fn fall_through(
    base: &dyn Base,
    space: Space,
    key: &[u8],
    local: Option<Bytes>,
) -> Result<Option<Bytes>, EngineError> {
    match local {
        _ if !is_overlaid(space, key) => Ok(local),
        Some(version) => Ok((!version.is_empty()).then_some(version)),
        None => Ok(base.get(key)?.map(|value| {
            let mut version = Vec::new();
            encode_latest(base.timestamp(), &value, &mut version);
            version.into()
        })),
    }
}

impl KvEngine for OverlayEngine {
    fn get(&self, space: Space, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        fall_through(&*self.base, space, key, self.local.get(space, key)?)
    }

    fn view(&self) -> Box<dyn KvView> {
        Box::new(OverlayView { local: self.local.view(), base: self.base.clone() })
    }

    fn write(&self, batch: &WriteBatch) -> Result<(), EngineError> {
        if batch.writes().all(|write| write.value.is_some()) {
            return self.local.write(batch);
        }
        // A removal needs a whiteout (a marker that hides a row of the clone's base) only if the
        // base has the key. An unnecessary whiteout is harmless. So once a lookup in the base
        // returns an error, that removal and all later ones in the batch get whiteouts without
        // further lookups.
        let mut has_failed = false;
        let mut may_be_in_base =
            |key| has_failed || self.base.get(key).inspect_err(|_| has_failed = true) != Ok(None);
        let mut rewritten = WriteBatch::new();
        for write in batch.writes() {
            match write.value {
                Some(value) => rewritten.put(write.space, write.key, &[value]),
                None if is_overlaid(write.space, write.key) && may_be_in_base(write.key) => {
                    rewritten.put(write.space, write.key, &[]);
                }
                None => rewritten.remove(write.space, write.key),
            }
        }
        self.local.write(&rewritten)
    }

    fn persist(&self) -> Result<(), EngineError> {
        self.local.persist()
    }

    fn should_persist(&self) -> bool {
        self.local.should_persist()
    }

    fn dirty_bytes(&self) -> u64 {
        self.local.dirty_bytes()
    }

    fn checkpoint_steps(&self) -> u64 {
        self.local.checkpoint_steps()
    }

    fn dirtied_percent(&self) -> usize {
        self.local.dirtied_percent()
    }

    fn enable_pages(&self) -> Result<(), EngineError> {
        self.local.enable_pages()
    }

    fn has_pages(&self) -> bool {
        self.local.has_pages()
    }

    fn drop_files(&self, space: Space, start: &[u8], end: &[u8]) -> Result<u64, EngineError> {
        self.local.drop_files(space, start, end)
    }

    fn is_congested(&self) -> bool {
        self.local.is_congested()
    }

    fn compact(&self) -> Result<bool, EngineError> {
        self.local.compact()
    }

    fn reclaim(&self, proceed: &mut dyn FnMut() -> bool) -> Result<(), EngineError> {
        self.local.reclaim(proceed)
    }

    fn approximate_bytes(&self) -> u64 {
        self.local.approximate_bytes()
    }

    fn free_bytes(&self) -> Option<u64> {
        self.local.free_bytes()
    }

    fn verify_range(&self, range: &super::KeyRange) -> Result<(), EngineError> {
        self.local.verify_range(range)
    }

    fn check_trusted(&self) -> Result<(), EngineError> {
        self.local.check_trusted()
    }

    fn corruption(&self) -> Option<String> {
        self.local.corruption()
    }

    fn verify(&self, proceed: &mut dyn FnMut(u64) -> bool) -> Result<(), EngineError> {
        self.local.verify(proceed)
    }

    fn name(&self) -> &'static str {
        "overlay"
    }

    fn check_space(&self, bytes: u64) -> Result<(), EngineError> {
        self.local.check_space(bytes)
    }
}

struct OverlayView {
    local: Box<dyn KvView>,
    base: Arc<dyn Base>,
}

impl OverlayView {
    fn base_head(&self, start: Bound<&[u8]>, end: Bound<&[u8]>, direction: Direction) -> Head {
        let (start, end) = half_open((start, end));
        let start = start.max(BASE_START.to_vec());
        let is_empty = end.as_ref().is_some_and(|end| start >= *end);
        let pairs = (!is_empty).then(|| self.base.range(start, end, direction));
        Head { pairs, tau: Some(self.base.timestamp()), ..Head::default() }
    }
}

fn is_whiteout(pair: Pair<'_>) -> bool {
    pair.1.is_empty()
}

/// A stream that has nothing but an error.
struct Failed(Option<EngineError>);

impl PairStream for Failed {
    fn next(&mut self) -> Result<Option<Pair<'_>>, EngineError> {
        self.0.take().map_or(Ok(None), Err)
    }
}

impl KvView for OverlayView {
    fn get(&self, space: Space, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        fall_through(&*self.base, space, key, self.local.get(space, key)?)
    }

    /// The local engine may skip deleted rows only where the base has no row that they could hide.
    fn live_range(&self, start: &[u8], end: &[u8], direction: Direction, tau: Timestamp) -> Pairs {
        let mut base = self.base_head(Included(start), Excluded(end), direction);
        let local = match base.fill() {
            Ok(false) => self.local.live_range(start, end, direction, tau),
            Ok(true) => self.local.range(Space::Latest, Included(start), Excluded(end), direction),
            Err(error) => return Box::new(Failed(Some(error))),
        };
        let local = Head { pairs: Some(local), ..Head::default() };
        Box::new(OverlayPairs { local, base, direction, is_hidden: is_whiteout })
    }

    fn range(
        &self,
        space: Space,
        start: Bound<&[u8]>,
        end: Bound<&[u8]>,
        direction: Direction,
    ) -> Pairs {
        let local = self.local.range(space, start, end, direction);
        let (base, is_hidden): (_, fn(Pair<'_>) -> bool) = match space {
            Space::Latest => (self.base_head(start, end, direction), is_whiteout),
            Space::Meta => (Head::default(), |pair| pair.0 == BASE_KEY),
            Space::History
            | Space::Garbage
            | Space::Outcomes
            | Space::OutcomeTimes
            | Space::Undo
            | Space::Pages
            | Space::Aside => return local,
        };
        Box::new(OverlayPairs {
            local: Head { pairs: Some(local), ..Head::default() },
            base,
            direction,
            is_hidden,
        })
    }
}

/// A stream of key-value pairs, with a copy of its next pair, so that a merge can compare that pair
/// without consuming it.
#[derive(Default)]
struct Head {
    /// The underlying stream; `None` once it is exhausted.
    pairs: Option<Pairs>,
    /// If set, the stream yields values without a version header. Each value is then encoded as a
    /// row version with this commit timestamp.
    tau: Option<Timestamp>,
    key: Vec<u8>,
    value: Vec<u8>,
    is_filled: bool,
}

impl Head {
    fn fill(&mut self) -> Result<bool, EngineError> {
        if !self.is_filled
            && let Some(mut pairs) = self.pairs.take()
            && let Some((key, value)) = pairs.next()?
        {
            key.clone_into(&mut self.key);
            match self.tau {
                Some(tau) => encode_latest(tau, value, &mut self.value),
                None => value.clone_into(&mut self.value),
            }
            (self.is_filled, self.pairs) = (true, Some(pairs));
        }
        Ok(self.is_filled)
    }

    fn take(&mut self) -> Pair<'_> {
        self.is_filled = false;
        (&self.key, &self.value)
    }
}

struct OverlayPairs {
    local: Head,
    base: Head,
    direction: Direction,
    is_hidden: fn(Pair<'_>) -> bool,
}

impl PairStream for OverlayPairs {
    fn next(&mut self) -> Result<Option<Pair<'_>>, EngineError> {
        loop {
            let order = match (self.local.fill(), self.base.fill(), self.direction) {
                (Err(error), ..) | (_, Err(error), _) => {
                    (self.local, self.base) = Default::default();
                    return Err(error);
                }
                (Ok(false), Ok(false), _) => return Ok(None),
                (_, Ok(false), _) => Ordering::Less,
                (Ok(false), ..) => Ordering::Greater,
                (.., Direction::Ascending) => self.local.key.cmp(&self.base.key),
                (.., Direction::Descending) => self.base.key.cmp(&self.local.key),
            };
            match order {
                Ordering::Greater => return Ok(Some(self.base.take())),
                Ordering::Equal => self.base.is_filled = false,
                Ordering::Less => {}
            }
            if !(self.is_hidden)(self.local.take()) {
                return Ok(Some((&self.local.key, &self.local.value)));
            }
        }
    }
}
