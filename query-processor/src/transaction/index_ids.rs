//! The counters of the ids under which index entries are stored.
//!
//! A large index build commits its entries before its transaction commits, so they remain after a
//! rollback, and their id must not be reused. Ids therefore come from a per-table counter that is
//! non-transactional, like a sequence. An id that already has entries is skipped.
//!
//! In a cluster, the commit that takes a DDL lease also reserves a few ids of each table, so that a
//! later CREATE INDEX needs no commit. The commit that releases the lease returns the unused ids.
//!
//! A table that has used up these ids [goes on](crate::services::identifiers::allocate_index) with a
//! counter that reuses them.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;
use catalog::Relation;
use protocol::key::{SystemIndex, prefix, prefix_end};
use protocol::key_placement::{FIRST_PLACED_INDEX, LeadingType};
use protocol::storage::{Direction, ScanRequest};
use protocol::transaction::{ConflictClass, Write};
use protocol::{TableId, Timestamp};
use types::SqlResult;

use crate::errors;
use crate::services::Services;

/// How many index ids a DDL lease reserves for each table.
const RESERVED_IDS: u16 = 8;
/// The most tables for which one commit reserves ids.
const RESERVING_TABLES_MAX: usize = 64;

pub fn counter_key(table: TableId) -> Bytes {
    [&SystemIndex::IndexIdCounters.prefix()[..], &table.0.to_be_bytes()].concat().into()
}

/// The write that deletes the index id counter of a table whose rows are dropped.
pub fn counter_removal(table: TableId) -> Write {
    Write { key: counter_key(table), value: None, class: None }
}

pub fn next_id(counter: Option<&Bytes>) -> u16 {
    counter.and_then(|bytes| bytes[..].try_into().ok()).map_or(0, u16::from_be_bytes)
}

pub fn counter_value(next: u16) -> Bytes {
    Bytes::copy_from_slice(&next.to_be_bytes())
}

pub fn counter_write(table: TableId, value: Option<Bytes>) -> Write {
    Write { key: counter_key(table), value, class: Some(ConflictClass::Exclusive) }
}

/// The index ids that one DDL lease has reserved, by the storage id of their table.
#[derive(Default)]
pub struct ReservedIds(BTreeMap<TableId, Reservation>);

struct Reservation {
    unused: Range<u16>,
    /// The value of the counter that returns the unused ids.
    returned: Option<Bytes>,
}

impl ReservedIds {
    /// Chooses ids of `tables` as of `tau`, and adds the writes that reserve them. The ids may be used
    /// once those have committed with the snapshot `tau`.
    pub fn choose(
        services: &Services,
        tables: &[&Relation],
        tau: Timestamp,
        writes: &mut Vec<Write>,
    ) -> SqlResult<ReservedIds> {
        let mut reserved = BTreeMap::new();
        for table in tables.iter().take(RESERVING_TABLES_MAX) {
            let key = counter_key(table.table_id);
            let returned = services.read_row(&key, tau)?;
            // The commit would be refused if the counter has changed since its snapshot.
            if returned != services.read_row(&key, services.storage.watermark())? {
                continue;
            }
            let first = next_id(returned.as_ref()).max(table.next_index);
            let unused = first..first.saturating_add(RESERVED_IDS).min(FIRST_PLACED_INDEX);
            if !unused.is_empty() {
                writes.push(counter_write(table.table_id, Some(counter_value(unused.end))));
                reserved.insert(table.table_id, Reservation { unused, returned });
            }
        }
        Ok(ReservedIds(reserved))
    }

    pub fn extend(&mut self, more: ReservedIds) {
        self.0.extend(more.0);
    }

    /// Adds the writes that return the unused ids of each table whose counter has not moved on.
    pub fn give_back(
        &self,
        services: &Services,
        tau: Timestamp,
        writes: &mut Vec<Write>,
    ) -> SqlResult<()> {
        for (table, Reservation { unused, returned }) in &self.0 {
            if next_id(services.read_row(&counter_key(*table), tau)?.as_ref()) == unused.end {
                writes.push(counter_write(*table, returned.clone()));
            }
        }
        Ok(())
    }

    /// Takes a reserved id of `table`, if one is left that has no entries.
    pub fn take(
        &mut self,
        services: &Services,
        table: &Relation,
        leading: Option<LeadingType>,
    ) -> SqlResult<Option<u16>> {
        let Some(reservation) = self.0.get_mut(&table.table_id) else { return Ok(None) };
        let from = reservation.unused.start.max(table.next_index);
        let tau = services.storage.watermark();
        let id = first_empty(services, (table.table_id, leading), from, tau)?;
        if !reservation.unused.contains(&id) {
            return Ok(None);
        }
        reservation.unused.start = id + 1;
        reservation.returned = Some(counter_value(id + 1));
        Ok(Some(id))
    }
}

pub fn first_empty(
    services: &Services,
    (table, leading): (TableId, Option<LeadingType>),
    from: u16,
    tau: Timestamp,
) -> SqlResult<u16> {
    for id in from..FIRST_PLACED_INDEX {
        let start = prefix(table, leading.map_or(id, |leading| leading.index_number(id)));
        let request = ScanRequest {
            start: Bytes::copy_from_slice(&start),
            end: prefix_end(&start).expect("the prefix is not all 0xFF").into(),
            tau,
            direction: Direction::Ascending,
            filter: None,
            limit: Some(1),
        };
        let mut cursor = services.storage.scan(request).map_err(errors::from_read)?;
        let mut entries = Vec::new();
        while cursor.next_batch(&mut entries, 1).map_err(errors::from_read)? {}
        if entries.is_empty() {
            return Ok(id);
        }
    }
    Ok(u16::MAX)
}
