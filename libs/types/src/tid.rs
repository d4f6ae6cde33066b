//! The type `tid`, which `ctid` has.
//!
//! Inside the server a row's `ctid` is its storage key, held in a [`Datum::Bytea`], so comparisons are exact. Clients expect
//! `(block,offset)`, 48 bits, and get a *handle*: a hash of the key. A value read from a client is a *literal* until the
//! executor resolves it to a key. Handles that this process has sent are cached, so that resolving them needs no scan.
//!
//! Literals below the range of handles sort before every key, and the others after every key.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::ops::Range;
use std::sync::{Arc, Mutex, PoisonError};

use crate::{Datum, SqlError, SqlResult, sqlstate};

/// Block numbers of handles. Tools that split a table by block use the numbers at both ends as open bounds.
const HANDLE_BLOCKS: Range<u64> = 0x1000_0000..0xF000_0000;
/// Prefixes of literals. No row key begins with either.
const LOW: [u8; 6] = [0; 6];
const HIGH: [u8; 6] = [0xFF; 6];
/// The size of each of the cache's two generations.
const GENERATION_BYTES: usize = 8 << 20;
const ENTRY_OVERHEAD_BYTES: usize = 64;

/// Keys by handle; `None` where two keys were sent with the same handle.
struct SentHandles {
    current: BTreeMap<u64, Option<Arc<[u8]>>>,
    previous: BTreeMap<u64, Option<Arc<[u8]>>>,
    current_bytes: usize,
}

static SENT: Mutex<SentHandles> = Mutex::new(SentHandles::new());

impl SentHandles {
    const fn new() -> SentHandles {
        SentHandles { current: BTreeMap::new(), previous: BTreeMap::new(), current_bytes: 0 }
    }

    fn get(&self, handle: u64) -> Option<&Option<Arc<[u8]>>> {
        self.current.get(&handle).or_else(|| self.previous.get(&handle))
    }

    fn insert(&mut self, handle: u64, key: &Arc<[u8]>) {
        let is_unique = self.get(handle).is_none_or(|known| known.as_ref() == Some(key));
        if self.current.insert(handle, is_unique.then(|| Arc::clone(key))).is_none() {
            self.current_bytes += key.len() + ENTRY_OVERHEAD_BYTES;
        }
        if self.current_bytes > GENERATION_BYTES {
            self.previous = std::mem::take(&mut self.current);
            self.current_bytes = 0;
        }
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

/// The handle of a row key, as `block << 16 | offset`. The offset is one that PostgreSQL considers valid.
pub fn handle(key: &[u8]) -> u64 {
    let hash = stable_hash(key);
    let blocks = HANDLE_BLOCKS.end - HANDLE_BLOCKS.start;
    ((HANDLE_BLOCKS.start + hash % blocks) << 16) | (1 + hash / blocks % 0xFFF0)
}

/// The literal for `block << 16 | offset`.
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

/// The handle in a literal that may stand for a row.
pub fn unresolved(value: &Datum) -> Option<u64> {
    let Datum::Bytea(value) = value else { return None };
    literal_position(value).filter(|position| HANDLE_BLOCKS.contains(&(position >> 16)))
}

/// The only key that this process has recently sent as this handle.
pub fn cached_key(handle: u64) -> Option<Arc<[u8]>> {
    SENT.lock().unwrap_or_else(PoisonError::into_inner).get(handle).cloned().flatten()
}

/// The 48 bits that a client gets for a value.
pub(crate) fn external(value: &Arc<[u8]>) -> u64 {
    literal_position(value).unwrap_or_else(|| {
        let handle = handle(value);
        SENT.lock().unwrap_or_else(PoisonError::into_inner).insert(handle, value);
        handle
    })
}

pub(crate) fn write(value: &Arc<[u8]>, out: &mut String) {
    let position = external(value);
    let _ = write!(out, "({},{})", position >> 16, position & 0xFFFF);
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
