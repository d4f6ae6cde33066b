//! Tells the update of a row from a change of its primary key, and from its replacement.
//!
//! In storage, an UPDATE of a primary key looks the same as a DELETE and an INSERT. A statement
//! that waited for a row's lock must process that row if its key was updated, but must not process
//! a newly inserted row. Likewise, a DELETE and an INSERT of one key in one transaction look like an
//! UPDATE, but a cursor's row is gone. So each table has a key for each [`Marker`], on which such a
//! transaction takes a `KeyShare` lock. This lock conflicts with nothing, but it appears in the
//! [`lock_log`].

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use commit::lock_log::{self, Lock};
use commit::revalidation::published_by;
use commit::staged::blocks::BlockReader;
use executor::locking::outdated;
use protocol::key::{PREFIX_BYTES, prefix, table_of};
use protocol::storage::{ReadError, ReadStorage};
use protocol::transaction::{Check, ConflictClass};
use protocol::{TableId, Timestamp};
use types::{Oid, SqlResult};

use crate::errors;
use crate::execution::environment::StatementEnvironment;

/// What a transaction has done to some row of a table.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Marker {
    /// It has updated the primary key. The marker is that of the table that holds the row afterwards.
    NewKey = 1,
    /// It has deleted the row, and given its key to another row.
    Replacement = 3,
}

impl Marker {
    const ALL: [Marker; 2] = [Marker::NewKey, Marker::Replacement];

    /// The table's key prefix for index number zero, which no index uses, and a byte that
    /// distinguishes it from the keys of LOCK TABLE and of announcements.
    fn key(self, table: TableId) -> Bytes {
        [&prefix(table, 0)[..], &[self as u8]].concat().into()
    }

    pub fn check(self, table: TableId) -> Check {
        Check { key: self.key(table), class: ConflictClass::KeyShare }
    }
}

/// Whether the row stored under `key` at time `start` was deleted by time `end`, even if the key is
/// in use again. Fails if a transaction that wrote the key has replaced some row of the table.
///
/// Storage cannot list a key's versions, so this bisects the interval. Each stored value includes a
/// stamp of the transaction that wrote it, so a subinterval with equal values at both ends contains
/// no deletion.
pub fn was_deleted(
    storage: &Arc<dyn ReadStorage>,
    key: &[u8],
    (start, end): (Timestamp, Timestamp),
) -> SqlResult<bool> {
    if start >= end {
        return Ok(false);
    }
    let get = |tau| storage.get(key, tau).map_err(errors::from_read);
    // If storage has no such row at the timestamp `start`, this transaction wrote the row itself,
    // so no other transaction can have deleted it.
    let Some(first) = get(start)? else { return Ok(false) };
    let Some(last) = get(end)? else { return Ok(true) };
    let mut earlier = (start, first);
    let mut later: Vec<(Timestamp, Bytes)> = vec![(end, last)];
    while let Some(next) = later.pop() {
        limits::check();
        let length = next.0.nanos_since(earlier.0);
        if next.1 == earlier.1 {
            earlier = next;
        } else if length <= 1 {
            let markers = markers(storage, (earlier.0, next.0))?;
            if table_of(key).is_some_and(|table| markers.contains(&(table, Marker::Replacement))) {
                let detail = "A row of the cursor may have been deleted and inserted again.";
                return Err(outdated().detail(detail));
            }
            earlier = next;
        } else {
            let middle = earlier.0.plus_nanos(length / 2);
            let Some(value) = get(middle)? else { return Ok(true) };
            later.extend([next, (middle, value)]);
        }
    }
    Ok(false)
}

/// The markers of `table` and its descendants during `interval`.
pub fn of_family(
    environment: &StatementEnvironment,
    table: Oid,
    interval: (Timestamp, Timestamp),
) -> SqlResult<BTreeSet<Marker>> {
    let (markers, catalog) =
        (markers(&environment.services.storage, interval)?, &environment.catalog);
    let family =
        catalog.with_descendants(table).into_iter().filter_map(|oid| catalog.relation(oid));
    let wanted = family.flat_map(|one| Marker::ALL.map(|marker| (one.table_id, marker)));
    Ok(wanted.filter(|one| markers.contains(one)).map(|(_, marker)| marker).collect())
}

/// The tables in which a primary key was updated during `interval`.
pub fn rekeyed_tables(
    storage: &Arc<dyn ReadStorage>,
    interval: (Timestamp, Timestamp),
) -> SqlResult<BTreeSet<TableId>> {
    let markers = markers(storage, interval)?.into_iter();
    Ok(markers.filter(|(_, marker)| *marker == Marker::NewKey).map(|(table, _)| table).collect())
}

/// The markers of the commits during `interval`, which excludes its start and includes its end.
fn markers(
    storage: &Arc<dyn ReadStorage>,
    interval: (Timestamp, Timestamp),
) -> SqlResult<BTreeSet<(TableId, Marker)>> {
    let mut found = BTreeSet::new();
    let of_table = |table| Marker::ALL.map(|marker| (table, marker));
    let visited = lock_log::visit::<ReadError>(&**storage, interval, |tau, _, lock| {
        let Lock::Key(lock) = lock else { return Ok(()) };
        let is_short = |_: &TableId| lock.key.len() == PREFIX_BYTES + 1;
        let possible = table_of(&lock.key).filter(is_short).into_iter().flat_map(of_table);
        found.extend(possible.filter(|(table, marker)| lock.key == marker.key(*table)));
        // A large transaction's locks are recorded in the blocks that hold its staged writes, not
        // in `lock_log`. So look in those blocks for the marker keys of each of its tables.
        if let Some(large) = published_by(storage, &lock, tau)? {
            let mut blocks = BlockReader::new(storage, &large, tau);
            for (table, marker) in large.tables.iter().copied().flat_map(of_table) {
                if blocks.get(&marker.key(table))?.is_some() {
                    found.insert((table, marker));
                }
            }
        }
        Ok(())
    });
    visited.map(|()| found).map_err(errors::from_read)
}
