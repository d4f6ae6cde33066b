//! Allocates OIDs, row ids, transaction ids and temporary table ids. OIDs are reserved in blocks by
//! advancing a stored counter.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use commit::outcome::{self, Xid, XidAllocator};
use protocol::TableId;
use protocol::key::{FIRST_HOMED_TABLE, PRIMARY_INDEX, SEQUENCE_TABLE, prefix, renumbered};
use protocol::threshold::Threshold;
use protocol::transaction::{ConflictClass, Write};
use types::oid::FIRST_USER_OID;
use types::{Oid, SqlError, SqlResult, sqlstate};
use uuid::Uuid;

use crate::services::interruptible::WaitMutex;
use crate::services::temporary_tables::TemporaryTables;
use crate::services::{Services, interruptible};

/// How many OIDs are reserved at a time. The unused ones are lost when the process exits.
const BLOCK: Threshold = Threshold::new(1_024, 4..=64);

/// The reserved block of OIDs.
#[derive(Default)]
pub struct ObjectIdentifiers {
    block: WaitMutex<Range<Oid>>,
}

/// The key of the OID counter. It sorts before the counters of all sequences.
fn key() -> Bytes {
    let mut key = prefix(SEQUENCE_TABLE, PRIMARY_INDEX).to_vec();
    key.push(0);
    Bytes::from(key)
}

/// Allocates a new storage id for a table's rows. The new id has the same home region and placement
/// as `table`.
pub fn allocate_rows(services: &Services, table: TableId) -> SqlResult<TableId> {
    renumbered(table, allocate(services)?).ok_or_else(|| {
        let message = "out of storage ids for tables with a home region or a placement";
        SqlError::new(sqlstate::PROGRAM_LIMIT_EXCEEDED, message)
    })
}

/// Allocates an OID. OIDs are never reused.
pub fn allocate(services: &Services) -> SqlResult<Oid> {
    let mut block = interruptible::lock(&services.identifiers.block)?;
    if block.is_empty() {
        let first = interruptible::block_on(
            services,
            services.committer.run_internal_transaction(|tau| {
                let next = match services.read_row(&key(), tau)? {
                    Some(bytes) => {
                        <[u8; 4]>::try_from(&bytes[..]).map(u32::from_be_bytes).map_err(|_| {
                            SqlError::new(sqlstate::DATA_CORRUPTED, "the object counter is corrupt")
                        })?
                    }
                    None => FIRST_USER_OID,
                };
                let after = next
                    .checked_add(BLOCK.get() as u32)
                    .filter(|after| *after <= FIRST_HOMED_TABLE);
                let after = after.ok_or_else(|| {
                    SqlError::new(sqlstate::PROGRAM_LIMIT_EXCEEDED, "out of object identifiers")
                })?;
                let write = Write {
                    key: key(),
                    value: Some(Bytes::copy_from_slice(&after.to_be_bytes())),
                    class: Some(ConflictClass::Exclusive),
                };
                Ok((vec![write], next))
            }),
        )?;
        *block = first..first + BLOCK.get() as u32;
    }
    let oid = block.start;
    block.start += 1;
    Ok(oid)
}

/// Allocates the ids that must come from a single allocator on each node. Both methods may block.
pub trait IdAllocator: Send + Sync {
    fn xid(&self, services: &Arc<Services>) -> SqlResult<Xid>;

    /// A storage id for a temporary table.
    fn temporary_table(&self, services: &Services) -> SqlResult<TableId>;
}

#[derive(Default)]
pub struct LocalIds {
    xids: XidAllocator,
    temporary_tables: TemporaryTables,
}

impl IdAllocator for LocalIds {
    fn xid(&self, services: &Arc<Services>) -> SqlResult<Xid> {
        outcome::expire_periodically(&services.committer);
        Ok(self.xids.next(
            outcome::now(&services.committer),
            services.node.number(),
            services.node.epoch(),
        ))
    }

    fn temporary_table(&self, services: &Services) -> SqlResult<TableId> {
        self.temporary_tables.allocate(services)
    }
}

/// The difference between two consecutive row ids. The bits below it identify the process.
pub const ROW_ID_STEP: u128 = 1 << 64;

/// Generates the keys of rows without a primary key.
pub struct RowIds {
    last: AtomicU64,
    origin: u64,
}

impl Default for RowIds {
    fn default() -> RowIds {
        RowIds { last: AtomicU64::new(0), origin: Uuid::new_v4().as_u64_pair().0 }
    }
}

impl Services {
    /// A key for a row without a primary key. It begins with the time, so that one node's rows sort
    /// in insertion order.
    pub fn new_row_id(&self) -> [u8; 16] {
        self.reserve_row_ids(1).to_be_bytes()
    }

    /// Reserves `count` row ids that are [`ROW_ID_STEP`] apart, and returns the first as a number.
    /// The key is the number's big-endian form.
    pub fn reserve_row_ids(&self, count: u64) -> u128 {
        let now = self.clock.now().latest.0;
        let last = self.row_ids.last.fetch_max(now, Ordering::Relaxed).max(now);
        let first = self.row_ids.last.fetch_add(count, Ordering::Relaxed).max(last);
        u128::from(first) * ROW_ID_STEP + u128::from(self.row_ids.origin)
    }
}
