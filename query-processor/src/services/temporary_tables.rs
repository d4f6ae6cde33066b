//! Allocates storage ids for temporary tables.
//!
//! ```text
//! table id:        1 │ range (15 bits) │ offset in the range (16 bits)
//! SEQUENCE_TABLE:  2, range (2 bytes)  →  node (4) │ its incarnation (8)
//! ```
//!
//! Temporary tables are stored like others, but the shared catalog does not list them. A node
//! reserves a range of ids before it creates its first temporary table. Sessions end with their
//! node, so all rows in a range that the node reserved before its last restart (in an earlier
//! *incarnation*) are garbage.

use std::ops::Range;

use bytes::Bytes;
use parking_lot::Mutex;
use protocol::TableId;
use protocol::key::{FIRST_TEMPORARY_TABLE, PRIMARY_INDEX, SEQUENCE_TABLE, prefix};
use protocol::transaction::{ConflictClass, Write};
use types::{SqlError, SqlResult, sqlstate};

use crate::services::node::Start;
use crate::services::{Services, interruptible};

/// The number of table ids in one range.
const RANGE: u32 = 1 << 16;
const RANGES: u32 = (u32::MAX - FIRST_TEMPORARY_TABLE) / RANGE + 1;
/// The first byte of the keys in `SEQUENCE_TABLE` that record reserved ranges of table ids. The OID
/// counter uses 0, and sequences use 1.
const TAG: u8 = 2;

/// Allocates ids for temporary tables. `range` holds the unused ids of the range that this node has
/// reserved.
#[derive(Default)]
pub struct TemporaryTables {
    range: Mutex<Range<u32>>,
}

/// A range of temporary table ids that this node reserved before a restart.
pub struct Abandoned {
    key: Bytes,
    /// The key prefix that all tables with an id in this range share.
    pub prefix: Vec<u8>,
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
        let mut range = interruptible::lock(&self.range)?;
        if range.is_empty() {
            let number = interruptible::block_on(
                services,
                services.committer.run_internal_transaction(|tau| {
                    let rows = services.rows_with_prefix(tagged(), tau)?;
                    let numbers: Vec<u16> =
                        rows.iter().filter_map(|row| range_of(&row.key)).collect();
                    let free = (0..RANGES as u16).find(|number| !numbers.contains(number));
                    let free = free.ok_or_else(|| {
                        SqlError::new(
                            sqlstate::PROGRAM_LIMIT_EXCEEDED,
                            "out of temporary table ids",
                        )
                    })?;
                    let write = Write {
                        key: key(free),
                        value: Some(owner(services.node.start())),
                        class: Some(ConflictClass::Exclusive),
                    };
                    Ok((vec![write], free))
                }),
            )?;
            let first = FIRST_TEMPORARY_TABLE + u32::from(number) * RANGE;
            // Leave the last id of each range unused. The last id of the last range is `u32::MAX`,
            // and a scan of a table with that id would have no end key.
            *range = first..first + (RANGE - 1);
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
            let first = FIRST_TEMPORARY_TABLE + u32::from(range) * RANGE;
            Some(Abandoned { key: row.key, prefix: first.to_be_bytes()[..2].to_vec() })
        })
        .collect())
}

/// Frees a range whose rows have been deleted, so that its ids can be reused.
pub async fn give_back(services: &Services, range: &Abandoned) -> SqlResult<()> {
    let class = Some(ConflictClass::Exclusive);
    let write = || Write { key: range.key.clone(), value: None, class };
    services.committer.run_internal_transaction(|_| Ok((vec![write()], ()))).await
}
