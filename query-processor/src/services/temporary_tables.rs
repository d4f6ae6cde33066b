//! Allocates storage ids for temporary tables.
//!
//! ```text
//! stored table id:  1 0 │ range (14 bits) │ offset in the range (16 bits)
//! local table id:   1 1 │ counter (30 bits)
//! SEQUENCE_TABLE:   2, range (2 bytes)  →  node (4) │ its incarnation (8)
//! ```
//!
//! A temporary table that is created in a cluster is *local*: its rows
//! [stay on the node](crate::services::temporary_rows), so its id need only be unique there.
//!
//! On a single node, temporary tables are stored like others, but the shared catalog does not list
//! them. The node reserves a range of ids before it creates the first. Sessions end with their node, so
//! all rows in a range that the node reserved before its last restart (in an earlier *incarnation*) are
//! garbage.

use std::ops::Range;
use std::sync::atomic::{AtomicU32, Ordering};

use bytes::Bytes;
use protocol::TableId;
use protocol::key::{FIRST_TEMPORARY_TABLE, PRIMARY_INDEX, SEQUENCE_TABLE, prefix, table_of};
use protocol::transaction::{ConflictClass, Write};
use types::{SqlError, SqlResult, sqlstate};

use crate::services::interruptible::WaitMutex;
use crate::services::node::Start;
use crate::services::{Services, interruptible};

pub const FIRST_LOCAL_TABLE: u32 = 0xC000_0000;
/// The number of table ids in one range.
const RANGE: u32 = 1 << 16;
const RANGES: u32 = (FIRST_LOCAL_TABLE - FIRST_TEMPORARY_TABLE) / RANGE;
/// The first byte of the keys in `SEQUENCE_TABLE` that record reserved ranges of table ids. The OID
/// counter uses 0, and sequences use 1.
const TAG: u8 = 2;

/// Allocates ids for temporary tables. `range` holds the unused ids of the range that this node has
/// reserved.
#[derive(Default)]
pub struct TemporaryTables {
    range: WaitMutex<Range<u32>>,
    /// How many ids of local tables have been allocated.
    local: AtomicU32,
}

/// A range of temporary table ids that this node reserved before a restart.
pub struct Abandoned {
    key: Bytes,
    /// The key prefix that all tables with an id in this range share.
    pub prefix: Vec<u8>,
}

/// Whether the key belongs to a local table.
pub fn is_local(key: &[u8]) -> bool {
    table_of(key).is_some_and(|table| table.0 >= FIRST_LOCAL_TABLE)
}

/// The start and the end of the keys of all local tables. No table has the id `u32::MAX`.
pub fn local_keys() -> (Bytes, Bytes) {
    const START: &[u8] = &FIRST_LOCAL_TABLE.to_be_bytes();
    const END: &[u8] = &u32::MAX.to_be_bytes();
    (Bytes::from_static(START), Bytes::from_static(END))
}

fn out_of_ids() -> SqlError {
    SqlError::new(sqlstate::PROGRAM_LIMIT_EXCEEDED, "out of temporary table ids")
}

fn tagged() -> Vec<u8> {
    let mut key = prefix(SEQUENCE_TABLE, PRIMARY_INDEX).to_vec();
    key.push(TAG);
    key
}

fn key(range: u16) -> Bytes {
    let mut key = tagged();
    key.extend_from_slice(&range.to_be_bytes());
    key.into()
}

fn range_of(key: &[u8]) -> Option<u16> {
    let bytes = key.get(tagged().len()..)?.try_into().ok()?;
    Some(u16::from_be_bytes(bytes))
}

fn owner(start: Start) -> Bytes {
    let mut owner = start.node.to_be_bytes().to_vec();
    owner.extend_from_slice(&start.number.to_be_bytes());
    owner.into()
}

impl TemporaryTables {
    /// Allocates an id under which no rows are stored. May block on a commit.
    pub fn allocate(&self, services: &Services) -> SqlResult<TableId> {
        if services.node.others_commit() {
            let next = |used: u32| (FIRST_LOCAL_TABLE + used < u32::MAX).then_some(used + 1);
            let used = self.local.fetch_update(Ordering::Relaxed, Ordering::Relaxed, next);
            return used.map(|used| TableId(FIRST_LOCAL_TABLE + used)).map_err(|_| out_of_ids());
        }
        let mut range = interruptible::lock(&self.range)?;
        if range.is_empty() {
            let number = interruptible::block_on(
                services,
                services.committer.run_internal_transaction(|tau| {
                    let rows = services.rows_with_prefix(tagged(), tau)?;
                    let numbers: Vec<u16> =
                        rows.iter().filter_map(|row| range_of(&row.key)).collect();
                    let free = (0..RANGES as u16).find(|number| !numbers.contains(number));
                    let free = free.ok_or_else(out_of_ids)?;
                    let write = Write {
                        key: key(free),
                        value: Some(owner(services.node.start())),
                        class: Some(ConflictClass::Exclusive),
                    };
                    Ok((vec![write], free))
                }),
            )?;
            let first = FIRST_TEMPORARY_TABLE + u32::from(number) * RANGE;
            *range = first..first + RANGE;
        }
        let table = range.start;
        range.start += 1;
        Ok(TableId(table))
    }
}

/// The ranges of temporary table ids that this node reserved before a restart and has not freed.
pub fn abandoned(services: &Services) -> SqlResult<Vec<Abandoned>> {
    let start = services.node.start();
    let (own, of_node) = (owner(start), start.node.to_be_bytes());
    let rows = services.rows_with_prefix(tagged(), services.storage.watermark())?;
    let left = rows.into_iter().filter(|row| row.value.starts_with(&of_node) && row.value != own);
    Ok(left
        .filter_map(|row| {
            let range = range_of(&row.key)?;
            Some(Abandoned { key: row.key, prefix: prefix_of(range) })
        })
        .collect())
}

/// The key prefixes of the reserved ranges that are not [`abandoned`].
pub fn in_use(services: &Services) -> SqlResult<Vec<Vec<u8>>> {
    let left = abandoned(services)?;
    let rows = services.rows_with_prefix(tagged(), services.storage.watermark())?;
    let used = rows.iter().filter(|row| left.iter().all(|range| range.key != row.key));
    Ok(used.filter_map(|row| range_of(&row.key)).map(prefix_of).collect())
}

fn prefix_of(range: u16) -> Vec<u8> {
    (FIRST_TEMPORARY_TABLE + u32::from(range) * RANGE).to_be_bytes()[..2].to_vec()
}

/// Frees a range whose rows have been deleted, so that its ids can be reused.
pub async fn give_back(services: &Services, range: &Abandoned) -> SqlResult<()> {
    let class = Some(ConflictClass::Exclusive);
    let write = || Write { key: range.key.clone(), value: None, class };
    services.committer.run_internal_transaction(|_| Ok((vec![write()], ()))).await
}
