//! Allocates storage ids for temporary tables.
//!
//! ```text
//! stored table id:  1 0 │ range (14 bits) │ offset in the range (16 bits)
//! local table id:   1 1 │ range (14 bits) │ offset in the range (16 bits)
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
//!
//! A range of either kind is reused once it has no rows and [no session holds it](Ranges).

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Instant;

use bytes::Bytes;
use limits::shared::Mutex;
use protocol::TableId;
use protocol::key::{FIRST_TEMPORARY_TABLE, PRIMARY_INDEX, SEQUENCE_TABLE, prefix, table_of};
use protocol::threshold::Threshold;
use protocol::transaction::{ConflictClass, Write};
use types::{SqlError, SqlResult, sqlstate};

use crate::services::identifiers::temporary_ranges::Ranges;
use crate::services::identifiers::{TemporaryTableOwner, first_table_with_rows};
use crate::services::interruptible::WaitMutex;
use crate::services::node::Start;
use crate::services::{Services, interruptible};

pub const FIRST_LOCAL_TABLE: u32 = 0xC000_0000;
/// The number of table ids in one range.
const RANGE: u32 = 1 << 16;
/// How many ids of a range are used.
const USED_IDS: Threshold = Threshold::new(RANGE as usize, 16..=32);
const RANGES: u32 = (FIRST_LOCAL_TABLE - FIRST_TEMPORARY_TABLE) / RANGE;
/// The first byte of the keys in `SEQUENCE_TABLE` that record reserved ranges of table ids. The OID
/// counter uses 0, sequences use 1, and the skip of lost ids uses 3.
const TAG: u8 = 2;

/// Allocates ids for temporary tables. Only the node's own instance is used.
#[derive(Default)]
pub struct TemporaryTables {
    cursor: WaitMutex<Cursor>,
    ranges: Mutex<Ranges>,
    /// The ids of the stored tables that are not dropped. It is locked before `ranges`.
    live: Mutex<BTreeSet<u32>>,
}

#[derive(Default)]
struct Cursor {
    /// The unused ids of the current range.
    ids: Range<u32>,
    /// How many ranges of local tables have been used.
    local_ranges: u32,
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

/// The upper half of a temporary table's id, which identifies its range and its kind.
pub fn range_of_table(table: TableId) -> u16 {
    (table.0 / RANGE) as u16
}

/// Reserves a range of stored tables, and returns its first id.
fn reserve_range(services: &Services) -> SqlResult<u32> {
    let reserve = services.committer.run_internal_transaction(|tau| {
        let rows = services.rows_with_prefix(tagged(), tau)?;
        let numbers: Vec<u16> = rows.iter().filter_map(|row| range_of(&row.key)).collect();
        let free = (0..RANGES as u16).find(|number| numbers.binary_search(number).is_err());
        let free = free.ok_or_else(out_of_ids)?;
        let write = Write {
            key: key(free),
            value: Some(owner(services.node.start())),
            class: Some(ConflictClass::Exclusive),
        };
        Ok((vec![write], free))
    });
    Ok(FIRST_TEMPORARY_TABLE + u32::from(interruptible::block_on(services, reserve)?) * RANGE)
}

impl TemporaryTables {
    /// Allocates an id that no table has, and under which no rows are stored. May block on a commit.
    pub fn allocate(&self, services: &Services, owner: &TemporaryTableOwner) -> SqlResult<TableId> {
        let is_local = services.node.others_commit();
        let mut cursor = interruptible::lock(&self.cursor)?;
        if cursor.ids.is_empty() || (cursor.ids.start >= FIRST_LOCAL_TABLE) != is_local {
            let first = match self.reuse_range(services, is_local)? {
                Some(first) => first,
                None if !is_local => reserve_range(services)?,
                // The last range would include `u32::MAX`.
                None if cursor.local_ranges + 1 == RANGES => return Err(out_of_ids()),
                None => {
                    cursor.local_ranges += 1;
                    FIRST_LOCAL_TABLE + (cursor.local_ranges - 1) * RANGE
                }
            };
            cursor.ids = first..first + USED_IDS.get() as u32;
        }
        let table = TableId(cursor.ids.next().expect("the range is not empty"));
        let (session, age) = ((owner.process_id, &owner.ranges), services.config.transaction_age);
        self.ranges.lock().hold(session, range_of_table(table), Instant::now(), age);
        self.live.lock().extend((!is_local).then_some(table.0));
        Ok(table)
    }

    /// The first id of a range that can be used again.
    fn reuse_range(&self, services: &Services, is_local: bool) -> SqlResult<Option<u32>> {
        let Some(range) = self.ranges.lock().candidate() else { return Ok(None) };
        let first = u32::from(range) * RANGE;
        let ids = first..first + RANGE;
        let is_free = match (is_local, first >= FIRST_LOCAL_TABLE) {
            (true, true) => !services.shared.temporary_rows.may_have_table(ids),
            (false, false) => {
                first_table_with_rows(services, &ids, services.storage.watermark())?.is_none()
            }
            (true, false) | (false, true) => false,
        };
        if is_free {
            self.ranges.lock().note_reuse(range, Instant::now());
        }
        Ok(is_free.then_some(first))
    }

    pub fn end_session(&self, process_id: i32) {
        self.ranges.lock().end_session(process_id);
    }

    /// Whether the id of a table that was dropped at `time` may belong to another table now.
    pub fn is_reused_since(&self, table: TableId, time: Instant) -> bool {
        self.ranges.lock().is_reused_since(range_of_table(table), time)
    }

    /// Notes that the rows under `prefix` have become garbage at `time`.
    pub fn note_dropped(&self, prefix: &[u8], time: Instant) {
        let Ok(table) = prefix.try_into().map(u32::from_be_bytes) else { return };
        let mut live = self.live.lock();
        if !self.is_reused_since(TableId(table), time) {
            live.remove(&table);
        }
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

/// The key prefixes of this node's live tables, and of the ranges that other nodes have reserved.
pub fn in_use(services: &Services) -> SqlResult<Vec<Vec<u8>>> {
    let of_node = services.node.start().node.to_be_bytes();
    let rows = services.rows_with_prefix(tagged(), services.storage.watermark())?;
    let foreign = rows.iter().filter(|row| !row.value.starts_with(&of_node));
    let foreign = foreign.filter_map(|row| range_of(&row.key)).map(prefix_of);
    let live = services.temporary_tables.live.lock().clone();
    Ok(foreign.chain(live.into_iter().map(|table| table.to_be_bytes().to_vec())).collect())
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
