//! The tables of the `large` workload, and what a transaction does to the rows that it has read.
//!
//! Every written row is unique, so a read shows which transaction wrote it.

use bytes::Bytes;
use commit::claim::Claim;
use protocol::TableId;
use protocol::key::{PRIMARY_INDEX, prefix};
use protocol::storage::StoredRow;
use protocol::transaction::ConflictClass::{Delta, Exclusive, KeyShare, NonKeyUpdate};
use protocol::transaction::{Gap, RangeCheck, SchemaUse};

use super::Intent;
use crate::random::Random;

/// The tables that all sessions write. The first gets most transactions.
pub const SHARED: [TableId; 2] = [TableId(3_000), TableId(3_001)];
pub const ROWS: u32 = 24;
/// Holds the entries of an index with an exclusion constraint.
pub const EXCLUSION: TableId = TableId(3_002);
/// Has a row for each new table whose transaction has committed.
pub const CATALOG: TableId = TableId(3_003);
/// Has a non-unique index, in which a row has one of [`INDEXED_VALUES`] values.
pub const INDEXED: TableId = TableId(3_004);
pub const INDEXED_VALUES: u32 = 6;
pub const FIRST_NEW_TABLE: u32 = 4_000;

pub fn key(table: TableId, row: u32) -> Bytes {
    [&prefix(table, PRIMARY_INDEX)[..], &row.to_be_bytes()].concat().into()
}

/// The keys of the rows from `first` up to, but not including, `end`.
pub fn rows(table: TableId, first: u32, end: u32) -> RangeCheck {
    RangeCheck { start: key(table, first), end: key(table, end) }
}

pub fn all_rows(table: TableId) -> RangeCheck {
    rows(table, 0, u32::MAX)
}

/// A row that the transaction `number` writes. An even row is long enough to be staged as a patch.
pub fn value(number: u32, row: u32) -> Bytes {
    let padding = if row.is_multiple_of(2) { 40 + number as usize % 3 } else { 0 };
    format!("T{number:06}{}row {row}", ".".repeat(padding)).into()
}

fn put(key: Bytes, value: Bytes, is_new: bool) -> Claim {
    let class = Some(if is_new { Exclusive } else { NonKeyUpdate });
    Claim { key, class, write: Some(Some(value)) }
}

pub fn insertion(key: Bytes, value: Bytes) -> Claim {
    put(key, value, true)
}

pub fn update(key: Bytes, value: Bytes) -> Claim {
    put(key, value, false)
}

pub fn deletion(key: Bytes) -> Claim {
    Claim { key, class: Some(Exclusive), write: Some(None) }
}

/// What a transaction does to each row of a range.
#[derive(Clone, Copy)]
enum Action {
    /// Inserts the row if it is absent.
    Insert,
    /// Inserts or updates the row.
    Put,
    Delete,
    Lock,
    /// Any of the above.
    Any,
}

/// Adds writes and locks on the rows `first..end` of `table`, of which `seen` exist.
pub fn change(
    intent: &mut Intent,
    random: &mut Random,
    number: u32,
    (table, first, end): (TableId, u32, u32),
    seen: &[StoredRow],
) {
    use Action::{Any, Delete, Insert, Lock, Put};
    let chosen = random.pick(&[Insert, Insert, Put, Put, Delete, Delete, Lock, Lock, Any]);
    for row in first..end {
        let key = key(table, row);
        let exists = seen.iter().any(|one| one.key == key);
        let action = if let Any = chosen { random.pick(&[Put, Delete, Lock]) } else { chosen };
        intent.claims.extend(match (action, exists) {
            (Insert | Put | Any, false) | (Put | Any, true) => {
                Some(put(key, value(number, row), !exists))
            }
            (Delete, true) => Some(deletion(key)),
            (Lock, true) => {
                Some(Claim::lock(key, random.pick(&[Exclusive, Delta, KeyShare, KeyShare])))
            }
            (Insert, true) | (Delete | Lock, false) => None,
        });
    }
    intent.schema.push(SchemaUse::Rows(table));
}

/// Deletes one of the index entries `seen`, or adds one and claims the gap below it.
pub fn change_index(intent: &mut Intent, random: &mut Random, number: u32, seen: &[StoredRow]) {
    intent.schema.push(SchemaUse::Rows(EXCLUSION));
    if random.below(6) < seen.len() as u64 {
        return intent.claims.push(deletion(seen[random.index(seen.len())].key.clone()));
    }
    let indexed = random.between(1, 6) as u32;
    let (floor, end) = (key(EXCLUSION, 0), key(EXCLUSION, indexed + 1));
    let neighbour = seen.iter().rfind(|entry| entry.key < end);
    let start = neighbour.map_or(floor.clone(), |entry| indexed_part(&entry.key));
    intent.gaps.push(Gap { floor, range: RangeCheck { start, end } });
    intent.claims.push(exclusion_entry(indexed, number));
}

/// Adds an entry for the transaction `number` to the index with an exclusion constraint.
pub fn exclusion_entry(indexed: u32, number: u32) -> Claim {
    let row = number.to_be_bytes();
    let entry = [&key(EXCLUSION, indexed)[..], &row].concat();
    insertion(entry.into(), [&[0, 4][..], &row].concat().into())
}

/// The key of an index entry, without the number of its row.
pub fn indexed_part(entry: &Bytes) -> Bytes {
    entry.slice(..entry.len() - size_of::<u32>())
}

/// The entries of [`INDEXED`] with the values from `first` up to, but not including, `end`.
pub fn entries(first: u32, end: u32) -> RangeCheck {
    let key = |value: u32| [&prefix(INDEXED, 2)[..], &value.to_be_bytes()].concat().into();
    RangeCheck { start: key(first), end: key(end) }
}

/// Inserts, moves or deletes the rows `first..end` of [`INDEXED`], whose entries are `seen`. As in SQL,
/// the entries have no conflict class.
pub fn change_indexed(
    intent: &mut Intent,
    random: &mut Random,
    number: u32,
    (first, end): (u32, u32),
    seen: &[StoredRow],
) {
    let entry = |key, value| Claim { key, class: None, write: Some(value) };
    for row in first..end {
        let (row_key, suffix) = (key(INDEXED, row), row.to_be_bytes());
        let old = seen.iter().map(|one| &one.key).find(|key| key.ends_with(&suffix));
        let indexed = random.below(INDEXED_VALUES.into()) as u32;
        let new: Bytes = [&entries(indexed, indexed).start[..], &suffix].concat().into();
        let is_deleted = old.is_some() && random.per_mille(300);
        if is_deleted {
            intent.claims.push(deletion(row_key));
        } else {
            intent.claims.push(put(row_key, value(number, row), old.is_none()));
            intent.claims.push(entry(new.clone(), Some(value(number, 1))));
        }
        let removed = old.filter(|old| is_deleted || **old != new);
        intent.claims.extend(removed.map(|old| entry(old.clone(), None)));
    }
    intent.claims.sort_by(|left, right| left.key.cmp(&right.key));
    intent.schema.push(SchemaUse::Rows(INDEXED));
}
