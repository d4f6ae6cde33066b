//! `tid`, the type of the system column `ctid`.
//!
//! Inside the server a row's `ctid` is its storage key, held in a [`Datum::Bytea`], so comparisons
//! are exact. Clients expect a 48-bit `(block,offset)`, so they get a *handle*: a hash of the key.
//! A value read from a client is a *literal* until the executor resolves it to a key. Two keys can
//! have the same handle, so resolving a literal takes a table scan, unless [`SentHandles`] knows
//! that the session was sent the handle for one key only.
//!
//! Literals below the range of handles sort before every key, and all other literals after every
//! key.
//!
//! With hashes everywhere, `DELETE … WHERE ctid IN (…)` could hit a wrong row. A stored row number
//! would need a second index on every table. A cache of handles for all sessions could return a row
//! that only another client had read.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crate::{Datum, SqlError, SqlResult, sqlstate};

/// The range of block numbers in the `ctid` values that are sent to clients. Very low and very high
/// numbers are left out, because tools that split a table into block ranges use such numbers to
/// mean "no bound".
const HANDLE_BLOCKS: Range<u64> = 0x1000_0000..0xF000_0000;
/// The prefixes of `tid` literals that sort before (`LOW`) and after (`HIGH`) all row keys. No row
/// key begins with either prefix.
const LOW: [u8; 6] = [0; 6];
const HIGH: [u8; 6] = [0xFF; 6];
/// The size limit of each of the two maps in the `ctid` cache. When the current map is full, it
/// replaces the previous map, whose entries are evicted.
const GENERATION_BYTES: usize = 8 << 20;
const ENTRY_OVERHEAD_BYTES: usize = 64;
/// The maximum number of evicted `ctid` values that the cache remembers in one transaction. Beyond
/// this limit, the cache cannot tell whether a new value was already sent for another row, so
/// finding its row needs a table scan.
const MAXIMUM_EVICTED: usize = 2 << 20;

/// Maps the `ctid` values sent to one session back to their row keys. A `ctid` value, called a
/// *handle* here, is a hash of the row key.
///
/// A lookup succeeds only if the handle is known to have been sent for exactly one key. The map is
/// a cache of limited size. Once it has had to evict entries, it is cleared at the end of each
/// transaction.
#[derive(Debug, Default)]
pub struct SentHandles(Mutex<Cache>);

/// Maps each `ctid` value sent to the client (a hash of the row key) to that key. The entry is
/// `None` if the value may have been sent for two keys.
type Generation = BTreeMap<u64, Option<Arc<[u8]>>>;

#[derive(Debug, Default)]
struct Cache {
    current: Generation,
    previous: Generation,
    current_bytes: usize,
    evicted: BTreeSet<u64>,
    has_overflowed: bool,
}

impl Cache {
    fn get(&self, handle: u64) -> Option<&Option<Arc<[u8]>>> {
        self.current.get(&handle).or_else(|| self.previous.get(&handle))
    }

    fn insert(&mut self, handle: u64, key: &Arc<[u8]>) {
        let is_unique = match self.get(handle) {
            Some(known) => known.as_ref() == Some(key),
            None => self.evicted.len() < MAXIMUM_EVICTED && !self.evicted.contains(&handle),
        };
        if self.current.insert(handle, is_unique.then(|| Arc::clone(key))).is_none() {
            self.current_bytes += key.len() + ENTRY_OVERHEAD_BYTES;
        }
        if self.current_bytes > GENERATION_BYTES {
            let oldest = std::mem::replace(&mut self.previous, std::mem::take(&mut self.current));
            self.current_bytes = 0;
            self.has_overflowed |= !oldest.is_empty();
            if self.evicted.len() < MAXIMUM_EVICTED {
                self.evicted.extend(oldest.into_keys());
            }
        }
    }
}

impl SentHandles {
    fn lock(&self) -> MutexGuard<'_, Cache> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The row key behind a `ctid` value (`handle`) that was sent to the client. `None` if the
    /// handle is unknown, or may stand for more than one key.
    pub fn key(&self, handle: u64) -> Option<Arc<[u8]>> {
        self.lock().get(handle).cloned().flatten()
    }

    pub fn transaction_ended(&self) {
        let mut cache = self.lock();
        if cache.has_overflowed {
            *cache = Cache { has_overflowed: true, ..Cache::default() };
        }
    }

    /// The 48-bit `(block,offset)` to send to the client for a `tid`. If `value` is a row key, the
    /// result is a hash of the key, and the pair is recorded in the cache.
    pub(crate) fn external(&self, value: &Arc<[u8]>) -> u64 {
        literal_position(value).unwrap_or_else(|| {
            let handle = handle(value);
            self.lock().insert(handle, value);
            handle
        })
    }

    pub(crate) fn write(&self, value: &Arc<[u8]>, out: &mut String) {
        let position = self.external(value);
        let _ = write!(out, "({},{})", position >> 16, position & 0xFFFF);
    }
}

/// FNV-1a with a final mix. All nodes and releases must agree on it.
pub fn stable_hash(bytes: &[u8]) -> u64 {
    let mut hash: u64 = 0xCBF2_9CE4_8422_2325;
    for byte in bytes {
        hash = (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01B3);
    }
    hash = (hash ^ (hash >> 32)).wrapping_mul(0x9E37_79B9_7F4A_7C15);
    hash ^ (hash >> 29)
}

/// The `ctid` that clients see for a row key: a hash of the key, as `block << 16 | offset`. The
/// offset is one that PostgreSQL considers valid.
pub fn handle(key: &[u8]) -> u64 {
    let hash = stable_hash(key);
    let blocks = HANDLE_BLOCKS.end - HANDLE_BLOCKS.start;
    ((HANDLE_BLOCKS.start + hash % blocks) << 16) | (1 + hash / blocks % 0xFFF0)
}

/// Builds the datum for a `tid` that a client sent, given as `block << 16 | offset`. It is not
/// resolved to a row key yet.
pub fn literal(position: u64) -> Datum {
    let prefix = if (position >> 16) < HANDLE_BLOCKS.start { LOW } else { HIGH };
    let mut bytes = prefix.to_vec();
    bytes.extend_from_slice(&position.to_be_bytes());
    Datum::Bytea(bytes.into())
}

fn literal_position(value: &[u8]) -> Option<u64> {
    let rest = value.strip_prefix(&LOW[..]).or_else(|| value.strip_prefix(&HIGH[..]))?;
    Some(u64::from_be_bytes(rest.try_into().ok()?))
}

/// Returns the 48-bit `(block,offset)` number of a `tid` that a client sent. Returns `None` for any
/// other value, or if the number is outside the range that can identify a row.
pub fn unresolved(value: &Datum) -> Option<u64> {
    let Datum::Bytea(value) = value else { return None };
    literal_position(value).filter(|position| HANDLE_BLOCKS.contains(&(position >> 16)))
}

pub(crate) fn parse(text: &str) -> SqlResult<Datum> {
    let position = || -> Option<u64> {
        let (block, offset) = text.trim().strip_prefix('(')?.strip_suffix(')')?.split_once(',')?;
        let signed = block.trim().parse::<i32>().ok().map(|block| block as u32);
        let block = block.trim().parse::<u32>().ok().or(signed)?;
        Some((u64::from(block) << 16) | u64::from(offset.trim().parse::<u16>().ok()?))
    };
    position().map(literal).ok_or_else(|| {
        let message = format!("invalid input syntax for type tid: \"{text}\"");
        SqlError::new(sqlstate::INVALID_TEXT_REPRESENTATION, message)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// This holds even if the first row has been evicted from the cache of ctids sent to clients.
    #[test]
    fn ctid_shared_by_two_rows_resolves_to_neither() {
        let (first, second): (Arc<[u8]>, Arc<[u8]>) = ([1].into(), [2].into());
        let large: Arc<[u8]> = vec![0; GENERATION_BYTES].into();
        for generations_between in 0..4 {
            let sent = SentHandles::default();
            sent.lock().insert(7, &first);
            assert_eq!(sent.key(7), Some(Arc::clone(&first)));
            (0..generations_between).for_each(|other| sent.lock().insert(100 + other, &large));
            sent.lock().insert(7, &second);
            assert_eq!(sent.key(7), None, "{generations_between}");
        }
    }
}
