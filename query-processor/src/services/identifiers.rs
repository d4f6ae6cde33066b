//! Allocates OIDs, storage ids, row ids and transaction ids.
//!
//! | ids | come from | are reused |
//! | --- | --- | --- |
//! | OIDs of stored objects; ids of tables and indexes | a stored [`counter`] for each of their [`spaces`], in [`blocks`] | when nothing can refer to them |
//! | OIDs of large objects | the same | when no large object has them |
//! | OIDs of temporary objects | a counter of the process | when the session has no object with them |
//! | ids of temporary tables | [the node](super::temporary_tables) | by [ranges](temporary_ranges) |

mod blocks;
mod counter;
mod spaces;
pub(super) mod temporary_ranges;

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use commit::outcome::{self, Xid};
use protocol::key::{FIRST_SPREAD_TABLE, FIRST_TEMPORARY_TABLE, renumbered};
use protocol::{TableId, Timestamp};
use types::{Oid, SqlError, SqlResult, sqlstate};
use uuid::Uuid;

pub use self::blocks::{Blocks as IdBlocks, reached_oids, skip_oids};
pub(super) use self::spaces::first_table_with_rows;
pub use self::spaces::{Space, first_reused_id};
use crate::services::running_ids::RunningIds;
use crate::services::temporary_tables::FIRST_LOCAL_TABLE;
use crate::services::{Services, interruptible, sequences};

/// The OIDs of temporary objects. No stored object has one, and no session sees those of another.
const TEMPORARY_OIDS: Range<Oid> = 0x7000_0000..0x7F00_0000;

fn next_number(services: &Services, space: Space) -> SqlResult<u32> {
    services.shared.ids.number(services, space)
}

/// Allocates a new storage id for a table's rows. The new id has the same home region and placement
/// as `table`.
pub fn allocate_rows(services: &Services, table: TableId) -> SqlResult<TableId> {
    let number = next_number(services, Space::of_table(table))?;
    // A higher number would give the same id as a lower one.
    let id = renumbered(table, number).filter(|_| number < FIRST_SPREAD_TABLE);
    id.ok_or_else(|| SqlError::new(sqlstate::PROGRAM_LIMIT_EXCEEDED, "out of table ids"))
}

/// Allocates the OID of a stored catalog object.
pub fn allocate(services: &Services) -> SqlResult<Oid> {
    next_number(services, Space::Objects)
}

/// Proposes an OID for a large object. The caller must skip it if a large object has it.
pub fn propose_large_object(services: &Services) -> SqlResult<Oid> {
    next_number(services, Space::LargeObjects)
}

/// Proposes an OID for a temporary object. The caller must skip it if its session knows it.
pub fn propose_temporary() -> Oid {
    // A random start makes it unlikely that a session which has moved meets its own OIDs.
    static NEXT: AtomicU64 = AtomicU64::new(0);
    let start = |next: u64| (next == 0).then(|| u64::from(rand::random::<u32>()) + 1);
    // The update fails if the counter has started.
    let _ = NEXT.try_update(Ordering::Relaxed, Ordering::Relaxed, start);
    let count = u64::from(TEMPORARY_OIDS.end - TEMPORARY_OIDS.start);
    TEMPORARY_OIDS.start + (NEXT.fetch_add(1, Ordering::Relaxed) % count) as u32
}

/// Allocates an index id of a table that has used up its [first ones](crate::transaction::index_ids).
pub fn allocate_index(services: &Services, database: Oid, table: Oid) -> SqlResult<u16> {
    let id = next_number(services, Space::Indexes { database, table })?;
    Ok(u16::try_from(id).expect("the space holds index ids"))
}

fn has_wrapped(services: &Services, space: Space) -> SqlResult<bool> {
    let counter = blocks::read_counter(services, space, services.storage.watermark())?;
    Ok(counter.is_some_and(|counter| counter.has_wrapped))
}

/// Whether the snapshot `tau` sees rows of an earlier table under the newly allocated id `table`. That
/// happens if it lies between the drop of that table and the deletion of its rows.
pub fn has_old_rows(services: &Services, table: TableId, tau: Timestamp) -> SqlResult<bool> {
    let may_have = match table.0 {
        // The rows of local tables have no old versions.
        FIRST_LOCAL_TABLE.. => false,
        FIRST_TEMPORARY_TABLE..FIRST_LOCAL_TABLE => true,
        0..FIRST_TEMPORARY_TABLE => has_wrapped(services, Space::of_table(table))?,
    };
    // A READ COMMITTED snapshot can be ahead of storage. It sees no more old rows than storage has now.
    let tau = tau.min(services.storage.watermark());
    if !may_have {
        return Ok(false);
    }
    match first_table_with_rows(services, &(table.0..table.0 + 1), tau) {
        // No read sees rows in a lost range.
        Err(error) if error.sqlstate() == sqlstate::DATA_CORRUPTED => Ok(false),
        found => Ok(found?.is_some()),
    }
}

/// Prepares the OID of a new sequence. An earlier sequence with that OID may have left a counter
/// behind, and blocks of values on any node.
pub fn reset_sequence(services: &Services, oid: Oid) -> SqlResult<()> {
    if !has_wrapped(services, Space::Objects)? {
        return Ok(());
    }
    let reset = |_| Ok((sequences::rows::reset(oid), ()));
    interruptible::block_on(services, services.committer.run_internal_transaction(reset))
}

/// A session that wants a temporary table id.
#[derive(Clone, Debug, serde::Serialize, serde::Deserialize)]
pub struct TemporaryTableOwner {
    pub process_id: i32,
    /// The [ranges](super::temporary_tables::range_of_table) of its committed temporary tables.
    pub ranges: BTreeSet<u16>,
}

/// Allocates the ids that must come from a single allocator on each node. All methods may block.
pub trait IdAllocator: Send + Sync {
    fn xid(&self, services: &Arc<Services>) -> SqlResult<Xid>;

    /// `None` in a child process, whose commits pass through the node's.
    fn running(&self) -> Option<&Arc<RunningIds>>;

    /// The next number from a stored counter.
    fn number(&self, services: &Services, space: Space) -> SqlResult<u32>;

    /// A storage id for a temporary table.
    fn temporary_table(
        &self,
        services: &Services,
        owner: TemporaryTableOwner,
    ) -> SqlResult<TableId>;
}

#[derive(Default)]
pub struct LocalIds {
    xids: Arc<RunningIds>,
}

impl IdAllocator for LocalIds {
    fn number(&self, services: &Services, space: Space) -> SqlResult<u32> {
        blocks::next(services, space)
    }

    fn xid(&self, services: &Arc<Services>) -> SqlResult<Xid> {
        outcome::expire_periodically(&services.committer);
        self.xids.assign(services)
    }

    fn running(&self) -> Option<&Arc<RunningIds>> {
        Some(&self.xids)
    }

    fn temporary_table(
        &self,
        services: &Services,
        owner: TemporaryTableOwner,
    ) -> SqlResult<TableId> {
        services.temporary_tables.allocate(services, &owner)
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
