//! Finds the tables in which primary keys changed between two executions of a restarted statement.
//!
//! In storage, an UPDATE of a primary key looks the same as a DELETE and an INSERT. A statement
//! that waited for a row's lock must process that row if its key was updated, but must not process
//! a newly inserted row. To tell the two cases apart, each table has a marker key. A transaction
//! that changes a row's key takes a `KeyShare` lock on the marker key of the table that holds the
//! row afterwards. This lock conflicts with nothing, but it appears in the [`lock_log`].

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use commit::lock_log::{self, Lock};
use commit::revalidation::published_by;
use commit::staged::blocks::BlockReader;
use protocol::key::{prefix, table_of};
use protocol::storage::{ReadError, ReadStorage};
use protocol::transaction::{Check, ConflictClass};
use protocol::{TableId, Timestamp};
use types::{Oid, SqlResult};

use crate::errors;
use crate::execution::environment::StatementEnvironment;

/// The key that a transaction locks to record that it has changed primary keys in `table`. It
/// starts with the table's key prefix for index number zero, which no index uses. A final byte
/// distinguishes it from the key that LOCK TABLE uses.
fn marker_key(table: TableId) -> Bytes {
    [&prefix(table, 0)[..], &[1]].concat().into()
}

pub(super) fn marker(table: TableId) -> Check {
    Check { key: marker_key(table), class: ConflictClass::KeyShare }
}

/// Whether the row stored under `key` at time `start` was deleted by time `end`, even if the key is
/// in use again.
///
/// Storage cannot list a key's versions, so this bisects the interval. Each stored value includes a
/// stamp of the transaction that wrote it, so a subinterval with equal values at both ends contains
/// no deletion.
pub fn was_deleted(
    storage: &dyn ReadStorage,
    key: &[u8],
    (start, end): (Timestamp, Timestamp),
) -> Result<bool, ReadError> {
    if start >= end {
        return Ok(false);
    }
    // If storage has no such row at the timestamp `start`, this transaction wrote the row itself,
    // so no other transaction can have deleted it.
    let Some(first) = storage.get(key, start)? else { return Ok(false) };
    let Some(last) = storage.get(key, end)? else { return Ok(true) };
    let mut earlier = (start, first);
    let mut later: Vec<(Timestamp, Bytes)> = vec![(end, last)];
    while let Some(next) = later.pop() {
        limits::check();
        let length = next.0.nanos_since(earlier.0);
        if next.1 == earlier.1 || length <= 1 {
            earlier = next;
            continue;
        }
        let middle = earlier.0.plus_nanos(length / 2);
        let Some(value) = storage.get(key, middle)? else { return Ok(true) };
        later.extend([next, (middle, value)]);
    }
    Ok(false)
}

/// Whether a primary key was updated in `table` or one of its descendants during `interval`.
pub fn is_rekeyed(
    environment: &StatementEnvironment,
    table: Oid,
    interval: (Timestamp, Timestamp),
) -> SqlResult<bool> {
    let rekeyed = tables(&environment.services.storage, interval).map_err(errors::from_read)?;
    let (catalog, is_listed) = (&environment.catalog, |id| rekeyed.contains(&id));
    let family = catalog.with_descendants(table).into_iter();
    Ok(family.filter_map(|oid| catalog.relation(oid)).any(|one| is_listed(one.table_id)))
}

/// The tables in which a primary key was updated during `interval`, which excludes its start and
/// includes its end.
pub fn tables(
    storage: &Arc<dyn ReadStorage>,
    interval: (Timestamp, Timestamp),
) -> Result<BTreeSet<TableId>, ReadError> {
    let mut tables = BTreeSet::new();
    lock_log::visit::<ReadError>(&**storage, interval, |tau, _, lock| {
        let Lock::Key(lock) = lock else { return Ok(()) };
        tables.extend(table_of(&lock.key).filter(|table| lock.key == marker_key(*table)));
        // A large transaction's locks are recorded in the blocks that hold its staged writes, not
        // in `lock_log`. So look in those blocks for the marker key of each of its tables.
        if let Some(large) = published_by(storage, &lock, tau)? {
            let mut blocks = BlockReader::new(storage, &large, tau);
            for table in &large.tables {
                if blocks.get(&marker_key(*table))?.is_some() {
                    tables.insert(*table);
                }
            }
        }
        Ok(())
    })?;
    Ok(tables)
}
