//! The key and value formats in the engine.
//!
//! | space | key | value |
//! | --- | --- | --- |
//! | `Meta` | `applied` | format, watermark, last change of the catalog, position of each journal |
//! | `Meta` | `horizon` | timestamp below which versions may be missing |
//! | `Meta` | `table horizons` | the [horizon](crate::table_horizons) of most user tables (8), then id (4) and horizon (8) of each other one |
//! | `Meta` | `garbage` | not used |
//! | `Meta` | `loaded` | in a restored cluster or clone, the timestamp it began at |
//! | `Meta` | `base` | in a clone, the name of its base (the archived data from which it reads unchanged rows) |
//! | `Meta` | `range deletion`, timestamp (8), prefix | a range tombstone, with a flag (1): whether the range was written after the deletion |
//! | `Meta` | `snapshot position` | how much of a snapshot from another node is stored |
//! | `Meta` | `slots` | the [slots](crate::slots) that are held, gained and dropped |
//! | `Meta` | `heads` | the [last applied commit](crate::heads) of each journal |
//! | `Meta` | `undo` | empty; present once superseded versions are stored in `Undo` |
//! | `Meta` | `early deltas` | the timestamp of a commit whose deltas are applied in part |
//! | `Latest` | the key | `tau_commit` (8 bytes), kind (1), value |
//! | `History` | escaped key, inverted `tau_commit` (8) | kind (1), value; never added |
//! | `Undo` | timestamp of the superseding commit (8), the key | flags (1), `tau_commit` (8), [jumps](crate::undo) (0 or 24), value |
//! | `Garbage` | timestamp (8), number (4) | the versions to remove once the horizon reaches that timestamp |
//! | `Outcomes` | outcome table's prefix, transaction id (16) | `tau_commit` (8) |
//! | `OutcomeTimes` | timestamp (8), number (4) | the ids of transactions that committed at or before that timestamp, except [timed](crate::outcomes) ones |
//! | `Aside` | 255, as in `History` | the [deltas](crate::repair::deltas) of a lost row: column (2) and amount (8) of each |
//!
//! The engine packs these pairs into [pages](crate::engine::paged).
//!
//! All integers are big endian. Keys are arbitrary bytes and one may be a prefix of another, so
//! `History` escapes them: a zero byte is written as `00 FF`, and `00 00` terminates the key. This
//! preserves key order and keeps the versions of a key contiguous. They sort newest first, because
//! the timestamp is inverted.

use std::collections::BTreeMap;

use bytes::Bytes;
use protocol::journal::Position;
use protocol::key::{OUTCOME_TABLE, PREFIX_BYTES, PRIMARY_INDEX, prefix};
use protocol::{JournalId, Timestamp, TransactionId};

use crate::engine::EngineError;

pub const APPLIED_KEY: &[u8] = b"applied";
pub const LOADED_KEY: &[u8] = b"loaded";
pub const HORIZON_KEY: &[u8] = b"horizon";
pub const TABLE_HORIZONS_KEY: &[u8] = b"table horizons";
pub const RANGE_DELETION_KEY: &[u8] = b"range deletion";
pub const HEADS_KEY: &[u8] = b"heads";
pub const SLOTS_KEY: &[u8] = b"slots";
pub const EARLY_DELTAS_KEY: &[u8] = b"early deltas";
pub const UNDO_KEY: &[u8] = b"undo";
pub const SNAPSHOT_POSITION_KEY: &[u8] = b"snapshot position";

/// The version of these formats. Storage refuses to open data that has another version.
const FORMAT: u8 = 1;

const KIND_VALUE: u8 = 0;
const KIND_TOMBSTONE: u8 = 1;
const TAU_BYTES: usize = 8;
/// The length of the header that precedes a value in `Latest`.
pub const LATEST_HEADER_BYTES: usize = TAU_BYTES + 1;

fn corrupt(what: &str) -> EngineError {
    EngineError::Corrupt(what.to_owned())
}

fn kind_of(value: Option<&[u8]>) -> u8 {
    if value.is_some() { KIND_VALUE } else { KIND_TOMBSTONE }
}

/// Encodes the header of a row version in the `Latest` key space: its commit timestamp, and whether
/// it is a value or a deletion.
pub fn latest_header(tau: Timestamp, value: Option<&[u8]>) -> [u8; LATEST_HEADER_BYTES] {
    let mut header = [0; LATEST_HEADER_BYTES];
    header[..TAU_BYTES].copy_from_slice(&tau.0.to_be_bytes());
    header[TAU_BYTES] = kind_of(value);
    header
}

/// Encodes `value` and its timestamp in the format of the `Latest` space. The result overwrites the
/// buffer `version`.
pub fn encode_latest(tau: Timestamp, value: &[u8], version: &mut Vec<u8>) {
    version.clear();
    version.extend_from_slice(&tau.0.to_be_bytes());
    version.push(KIND_VALUE);
    version.extend_from_slice(value);
}

/// Decodes a row version from the `Latest` space into its timestamp and its value. The value is
/// `None` for a deletion.
#[inline]
pub fn split_latest(stored: &[u8]) -> Result<(Timestamp, Option<&[u8]>), EngineError> {
    let tau = timestamp_at(stored, 0).ok_or_else(|| corrupt("a version without a timestamp"))?;
    Ok((tau, split_kind(stored, TAU_BYTES)?))
}

/// If `stored` is a deletion in the format of `Latest`, returns its timestamp.
#[inline]
pub fn deleted_at(stored: &[u8]) -> Option<Timestamp> {
    match stored {
        [tau @ .., KIND_TOMBSTONE] if tau.len() == TAU_BYTES => timestamp_at(tau, 0),
        _ => None,
    }
}

/// Decodes a row version from the `History` space into its value, or `None` for a deletion.
pub fn split_history(stored: &[u8]) -> Result<Option<&[u8]>, EngineError> {
    split_kind(stored, 0)
}

#[inline]
fn split_kind(stored: &[u8], at: usize) -> Result<Option<&[u8]>, EngineError> {
    match stored.get(at) {
        Some(&KIND_VALUE) => Ok(stored.get(at + 1..)),
        Some(&KIND_TOMBSTONE) if stored.len() == at + 1 => Ok(None),
        _ => Err(corrupt("a version of an unknown kind")),
    }
}

#[inline]
fn timestamp_at(bytes: &[u8], at: usize) -> Option<Timestamp> {
    let eight = bytes.get(at..at + TAU_BYTES)?.try_into().ok()?;
    Some(Timestamp(u64::from_be_bytes(eight)))
}

/// Appends the escaped key with its terminator.
fn escape_into(key: &[u8], escaped: &mut Vec<u8>) {
    for &byte in key {
        escaped.push(byte);
        if byte == 0 {
            escaped.push(0xFF);
        }
    }
    escaped.extend_from_slice(&[0, 0]);
}

/// Builds the key under which the `History` key space stores the superseded version of `key` that
/// was committed at `tau`.
pub fn history_key(key: &[u8], tau: Timestamp) -> Vec<u8> {
    let mut placed = Vec::with_capacity(key.len() + 8 + TAU_BYTES);
    escape_into(key, &mut placed);
    placed.extend_from_slice(&(!tau.0).to_be_bytes());
    placed
}

/// Extracts the row key from a key that [`history_key`] built.
pub fn key_of_history(placed: &[u8]) -> Vec<u8> {
    let mut key = Vec::with_capacity(placed.len());
    let mut bytes = placed.iter().copied();
    while let Some(byte) = bytes.next().filter(|byte| *byte != 0 || bytes.next() == Some(0xFF)) {
        key.push(byte);
    }
    key
}

/// Extracts the timestamp from a key that [`history_key`] built.
pub fn history_tau(placed: &[u8]) -> Result<Timestamp, EngineError> {
    let inverted = placed.last_chunk().ok_or_else(|| corrupt("a version without a timestamp"))?;
    Ok(Timestamp(!u64::from_be_bytes(*inverted)))
}

/// Builds the key of a record in one of the two garbage collection queues, `Garbage` and
/// `OutcomeTimes`. One record covers several transactions, and `tau` is the commit timestamp of the
/// last of them. `number` is the record's sequence number within its write batch.
pub fn timed_key(tau: Timestamp, number: u32) -> [u8; 12] {
    let mut key = [0; 12];
    key[..8].copy_from_slice(&tau.0.to_be_bytes());
    key[8..].copy_from_slice(&number.to_be_bytes());
    key
}

/// The timestamp of a [`timed_key`].
pub fn timed_key_tau(key: &[u8]) -> Result<Timestamp, EngineError> {
    timestamp_at(key, 0).ok_or_else(|| corrupt("a queue record without a timestamp"))
}

/// The key under which storage records that transaction `id` has committed.
pub fn outcome_key(id: TransactionId) -> [u8; PREFIX_BYTES + 16] {
    let mut key = [0; PREFIX_BYTES + 16];
    key[..PREFIX_BYTES].copy_from_slice(&prefix(OUTCOME_TABLE, PRIMARY_INDEX));
    key[PREFIX_BYTES..].copy_from_slice(id.0.as_bytes());
    key
}

pub fn encode_timestamp(tau: Timestamp) -> [u8; TAU_BYTES] {
    tau.0.to_be_bytes()
}

pub fn decode_timestamp(bytes: &[u8]) -> Result<Timestamp, EngineError> {
    timestamp_at(bytes, 0)
        .filter(|_| bytes.len() == TAU_BYTES)
        .ok_or_else(|| corrupt("invalid timestamp length"))
}

/// One item in a record of the garbage collection queue: a row version to remove.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Garbage {
    pub kind: GarbageKind,
    pub key: Bytes,
    pub tau: Timestamp,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum GarbageKind {
    /// The version of `key` at `tau`, which has been superseded and is in `History`.
    Version = 0,
    /// The tombstone that deleted `key` at `tau`. It is removed only if it is still the key's
    /// newest version.
    Tombstone = 1,
    /// A row of the lock log, which records the locks that committed transactions held. Only
    /// snapshots before `tau` need the row, so it can be removed once the horizon reaches `tau`.
    Expiring = 2,
}

/// Appends one item to a `Garbage` record.
pub fn encode_garbage(kind: GarbageKind, key: &[u8], tau: Timestamp, record: &mut Vec<u8>) {
    record.push(kind as u8);
    record.extend_from_slice(&tau.0.to_be_bytes());
    let length = u32::try_from(key.len()).expect("a key is smaller than a transaction");
    record.extend_from_slice(&length.to_be_bytes());
    record.extend_from_slice(key);
}

pub fn decode_garbage(record: &[u8]) -> Result<Vec<Garbage>, EngineError> {
    let broken = || corrupt("invalid garbage collection record");
    let mut pieces = Vec::new();
    let mut at = 0;
    while at < record.len() {
        let tau = timestamp_at(record, at + 1).ok_or_else(broken)?;
        let length = record.get(at + 9..at + 13).ok_or_else(broken)?;
        let length = u32::from_be_bytes(length.try_into().expect("four bytes")) as usize;
        let end = at + 13 + length;
        if end > record.len() {
            return Err(broken());
        }
        let key = Bytes::copy_from_slice(&record[at + 13..end]);
        let kinds = [GarbageKind::Version, GarbageKind::Tombstone, GarbageKind::Expiring];
        let kind = kinds.into_iter().find(|kind| *kind as u8 == record[at]).ok_or_else(broken)?;
        pieces.push(Garbage { kind, key, tau });
        at = end;
    }
    Ok(pieces)
}

/// Storage's progress through the journals. It is written in the same batch as the rows.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Applied {
    pub watermark: Timestamp,
    /// The last commit that changed the catalog.
    pub catalog_changed_at: Timestamp,
    /// For each journal, the position of the last entry that is completely applied.
    pub positions: BTreeMap<JournalId, Position>,
}

impl Applied {
    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(17 + 12 * self.positions.len());
        bytes.push(FORMAT);
        bytes.extend_from_slice(&self.watermark.0.to_be_bytes());
        bytes.extend_from_slice(&self.catalog_changed_at.0.to_be_bytes());
        for (journal, position) in &self.positions {
            bytes.extend_from_slice(&journal.0.to_be_bytes());
            bytes.extend_from_slice(&position.0.to_be_bytes());
        }
        bytes
    }

    pub fn decode(bytes: &[u8]) -> Result<Applied, EngineError> {
        let broken = || corrupt("invalid applied-position record");
        if bytes.first() != Some(&FORMAT) {
            return Err(corrupt("written by another version of the storage layout"));
        }
        let watermark = timestamp_at(bytes, 1).ok_or_else(broken)?;
        let catalog_changed_at = timestamp_at(bytes, 9).ok_or_else(broken)?;
        let rest = &bytes[17..];
        if !rest.len().is_multiple_of(12) {
            return Err(broken());
        }
        let positions = rest.as_chunks::<12>().0.iter().map(|pair| {
            let journal = u32::from_be_bytes(pair[..4].try_into().expect("four bytes"));
            let position = u64::from_be_bytes(pair[4..].try_into().expect("eight bytes"));
            (JournalId(journal), Position(position))
        });
        Ok(Applied { watermark, catalog_changed_at, positions: positions.collect() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn row_versions_sort_by_key_then_newest_first() {
        let mut keys: Vec<Vec<u8>> = Vec::new();
        let alphabet = [0u8, 1, 0x61, 0xFE, 0xFF];
        for first in alphabet {
            keys.push(vec![first]);
            for second in alphabet {
                keys.push(vec![first, second]);
                keys.extend(alphabet.map(|third| vec![first, second, third]));
            }
        }
        keys.push(Vec::new());
        keys.sort();
        let placed: Vec<Vec<u8>> = keys
            .iter()
            .flat_map(|key| [u64::MAX, 7, 5, 0].map(|tau| history_key(key, Timestamp(tau))))
            .collect();
        assert!(placed.is_sorted());
        for key in &keys {
            let (start, end) = (history_key(key, Timestamp(6)), history_key(key, Timestamp::ZERO));
            let inside = placed.iter().filter(|one| (&start..=&end).contains(one)).count();
            assert_eq!(inside, 2, "the versions at 5 and 0 of this key and of no other");
        }
    }

    #[test]
    fn storage_metadata_records_round_trip_and_reject_truncation() {
        let applied = Applied {
            watermark: Timestamp(9),
            catalog_changed_at: Timestamp(4),
            positions: BTreeMap::from([(JournalId(1), Position(2)), (JournalId(3), Position(4))]),
        };
        let bytes = applied.encode();
        assert_eq!(Applied::decode(&bytes), Ok(applied));
        for length in (0..17).chain([18, 28, bytes.len() - 1]) {
            assert!(Applied::decode(&bytes[..length]).is_err());
        }
        let mut record = Vec::new();
        encode_garbage(GarbageKind::Version, b"key", Timestamp(3), &mut record);
        encode_garbage(GarbageKind::Tombstone, b"", Timestamp(4), &mut record);
        assert_eq!(
            decode_garbage(&record),
            Ok(vec![
                Garbage {
                    kind: GarbageKind::Version,
                    key: Bytes::from_static(b"key"),
                    tau: Timestamp(3)
                },
                Garbage { kind: GarbageKind::Tombstone, key: Bytes::new(), tau: Timestamp(4) },
            ])
        );
        assert_eq!(decode_garbage(&record[..0]), Ok(Vec::new()));
        for length in [1, 9, 13, 15, record.len() - 1] {
            assert!(decode_garbage(&record[..length]).is_err());
        }
        assert!(split_latest(b"1234567").is_err());
        assert!(split_latest(b"12345678\x02").is_err());
    }
}
