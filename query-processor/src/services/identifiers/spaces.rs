//! The ranges of ids that have a [counter](super::counter), and the search for the ids that are in use.

use std::ops::Range;

use bytes::Bytes;
use catalog::databases::key_in;
use catalog::renumber::oids_in;
use catalog::{Descriptor, descriptor_key};
use protocol::key::{
    DESCRIPTOR_TABLE, FIRST_PLACED_TABLE, FIRST_SPREAD_TABLE, JOB_TABLE, NUMBER_BITS,
    PRIMARY_INDEX, STATISTICS_TABLE, SystemIndex, home_of, homed_table, prefix, prefix_end,
    table_of,
};
use protocol::key_placement::{FIRST_PLACED_INDEX, Placement, TABLE_NUMBER_BITS};
use protocol::storage::{Direction, ScanRequest, StoredRow};
use protocol::threshold::Threshold;
use protocol::{TableId, Timestamp};
use types::oid::FIRST_USER_OID;
use types::{Oid, SqlError, SqlResult, sqlstate};

use crate::errors;
use crate::logical::subscription_rows::last_oid;
use crate::services::Services;

/// How many ids are reserved at a time. The unused ones are skipped when the node stops.
pub const OID_BLOCK: Threshold = Threshold::new(1_024, 4..=64);
const STORAGE_BLOCK: Threshold = Threshold::new(64, 2..=8);
const BATCH_ROWS: usize = 1_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, serde::Serialize, serde::Deserialize)]
pub enum Space {
    /// The OIDs of stored catalog objects, which also number the tables without a home region or a
    /// placement.
    Objects,
    LargeObjects,
    /// The table ids of one home region or placement rule: `base` and a number of this many bits.
    Tables {
        base: u32,
        bits: u32,
    },
    Indexes {
        database: Oid,
        table: Oid,
    },
}

impl Space {
    /// The space of the ids with the same home region and placement as `table`.
    pub fn of_table(table: TableId) -> Space {
        let (first, bits) = match (home_of(table), Placement::of_table(table)) {
            (Some(home), _) => (homed_table(home, 0), NUMBER_BITS),
            (None, Placement::WholeKey) => return Space::Objects,
            (None, rule) => (rule.table_id(0), TABLE_NUMBER_BITS),
        };
        Space::Tables { base: first.expect("the number 0 fits").0, bits }
    }

    /// The numbers that the counter hands out.
    pub fn numbers(self) -> Range<u32> {
        match self {
            Space::Objects => FIRST_USER_OID..FIRST_PLACED_TABLE,
            // No new object or table has such an id, so a copy of a database cannot confuse them.
            Space::LargeObjects => 0x3000_0000..0x4000_0000,
            Space::Tables { bits, .. } => FIRST_USER_OID..1 << bits,
            Space::Indexes { .. } => u32::from(PRIMARY_INDEX) + 1..FIRST_PLACED_INDEX.into(),
        }
    }

    pub fn block_size(self) -> u32 {
        match self {
            Space::Objects | Space::LargeObjects => OID_BLOCK.get() as u32,
            Space::Tables { .. } | Space::Indexes { .. } => STORAGE_BLOCK.get() as u32,
        }
    }

    pub fn key(self) -> Bytes {
        let (tag, number) = match self {
            Space::Objects => (0, 0),
            Space::LargeObjects => (1, 0),
            Space::Tables { base, .. } => (2, base),
            Space::Indexes { table, .. } => (3, table),
        };
        [&SystemIndex::IdCounters.prefix()[..], &[tag], &number.to_be_bytes()].concat().into()
    }

    pub fn exhausted(self) -> SqlError {
        let message = match self {
            Space::Objects | Space::LargeObjects => "out of object identifiers",
            Space::Tables { .. } => "out of table ids for this home region or placement",
            Space::Indexes { .. } => "the table has run out of index ids",
        };
        SqlError::new(sqlstate::PROGRAM_LIMIT_EXCEEDED, message).hint(
            "Ids are reused after --max-transaction-age, once no snapshot or replication slot needs them.",
        )
    }

    /// The numbers that are in use at `now`, or that were at `horizon`.
    pub fn in_use(
        self,
        services: &Services,
        horizon: Timestamp,
        now: Timestamp,
    ) -> SqlResult<Vec<u32>> {
        // What a number is added to in a table id. Some tables have just the number.
        let bases = match self {
            Space::Objects => vec![0, FIRST_SPREAD_TABLE],
            Space::Tables { base, .. } => vec![base],
            // As in PostgreSQL, creating a large object skips the OIDs of existing ones.
            Space::LargeObjects => return Ok(Vec::new()),
            Space::Indexes { database, table } => {
                return index_numbers(
                    services,
                    &key_in(database, descriptor_key(table)),
                    [horizon, now],
                );
            }
        };
        let (numbers, mut found) = (self.numbers(), Vec::new());
        let mut note = |id: u32| {
            let candidates = bases.iter().filter_map(|base| id.checked_sub(*base));
            found.extend(candidates.filter(|number| numbers.contains(number)));
        };
        for tau in [horizon, now] {
            for_each_row(services, &prefix(DESCRIPTOR_TABLE, PRIMARY_INDEX), tau, |row| {
                oids_in(&decode(&row.value)?).into_iter().for_each(&mut note);
                Ok(())
            })?;
        }
        // A job's record can hold a definition that no catalog has yet. Its ids are varints, so it is
        // enough to try each position.
        for_each_row(services, &prefix(JOB_TABLE, PRIMARY_INDEX), now, |row| {
            let tails = (0..row.value.len()).map(|start| &row.value[start..]);
            tails.filter_map(|tail| postcard::from_bytes::<u32>(tail).ok()).for_each(&mut note);
            Ok(())
        })?;
        // These rows outlive their tables for a while, and a new table must not inherit them.
        for rows in
            [prefix(STATISTICS_TABLE, PRIMARY_INDEX), SystemIndex::SubscriptionTables.prefix()]
        {
            for_each_row(services, &rows, now, |row| {
                note(last_oid(&row.key));
                Ok(())
            })?;
        }
        for base in &bases {
            let mut ids = base + numbers.start..base + numbers.end;
            while let Some(table) = first_table_with_rows(services, &ids, now)? {
                note(table.0);
                ids.start = table.0 + 1;
                limits::check();
            }
        }
        Ok(found)
    }
}

/// The index id at which a table changes to the counter that reuses ids.
pub fn first_reused_id() -> u16 {
    const FIRST: Threshold = Threshold::new(FIRST_PLACED_INDEX as usize, 16..=32);
    FIRST.get() as u16
}

fn decode(value: &[u8]) -> SqlResult<Descriptor> {
    Descriptor::decode(value).ok_or_else(|| {
        let message = "cannot reuse identifiers, because a catalog entry is unreadable";
        SqlError::new(sqlstate::DATA_CORRUPTED, message)
    })
}

fn index_numbers(services: &Services, key: &[u8], times: [Timestamp; 2]) -> SqlResult<Vec<u32>> {
    let mut numbers = Vec::new();
    for tau in times {
        let descriptor = services.read_row(key, tau)?.map(|value| decode(&value)).transpose()?;
        if let Some(Descriptor::Relation(table)) = descriptor {
            numbers.extend(table.indexes.iter().map(|index| u32::from(index.number)));
        }
    }
    Ok(numbers)
}

fn scan(start: &[u8], end: &[u8], tau: Timestamp, limit: Option<u64>) -> ScanRequest {
    let (start, end) = (Bytes::copy_from_slice(start), Bytes::copy_from_slice(end));
    ScanRequest { start, end, tau, direction: Direction::Ascending, filter: None, limit }
}

fn for_each_row(
    services: &Services,
    start: &[u8],
    tau: Timestamp,
    mut visit: impl FnMut(StoredRow) -> SqlResult<()>,
) -> SqlResult<()> {
    let request = scan(start, &prefix_end(start).expect("not the last key"), tau, None);
    let mut cursor = services.storage.scan(request).map_err(errors::from_read)?;
    let (mut rows, mut more) = (Vec::new(), true);
    while more {
        more = cursor.next_batch(&mut rows, BATCH_ROWS).map_err(errors::from_read)?;
        rows.drain(..).try_for_each(&mut visit)?;
        limits::check();
    }
    Ok(())
}

/// The lowest of the table ids under which a row or an index entry is stored.
pub fn first_table_with_rows(
    services: &Services,
    ids: &Range<u32>,
    tau: Timestamp,
) -> SqlResult<Option<TableId>> {
    if ids.is_empty() {
        return Ok(None);
    }
    let request = scan(&ids.start.to_be_bytes(), &ids.end.to_be_bytes(), tau, Some(1));
    let mut cursor = services.storage.scan(request).map_err(errors::from_read)?;
    let mut rows = Vec::new();
    while rows.is_empty() && cursor.next_batch(&mut rows, 1).map_err(errors::from_read)? {}
    Ok(rows.first().and_then(|row| table_of(&row.key)))
}
