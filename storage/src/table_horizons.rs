//! The horizons of the user tables that a stalled replication slot does not need.
//!
//! A slot holds back the [horizon](crate::horizon). The tables that it may send are *held*, and so are
//! the system tables. The others get a later horizon, and lose their old versions up to it.
//!
//! # Rules
//!
//! 1. A table's horizon only rises, and a read below it is rejected. A wrong choice of the held tables can
//!    therefore stop a feed with an error, but cannot change what it sends.
//! 2. The horizons are stored before a version is removed.
//! 3. A donor sends its horizons with each page and each repaired range, and the receiver raises its own to
//!    them before it stores that. A copy of storage has them too.
//! 4. They obey the retention and the snapshot pins, as the horizon does without a slot.
//!
//! # A worked example
//!
//! A slot stalls at 10, and `a` is published. At 50 the horizon is 10, `a` is held, and all other tables can
//! be read from 40 on. `b` is published at 55, and its update at 58 needs a read at 57. At 90 `a` is still
//! at 10, `b` is held at 40, and the others are at 80.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use protocol::key::{FIRST_USER_TABLE, STAGED_CONTENT_TABLE, prefix_end, table_of};
use protocol::{TableId, Timestamp};
use serde::{Deserialize, Serialize};

use crate::engine::{EngineError, KvView, Space};
use crate::layout::{TABLE_HORIZONS_KEY, decode_timestamp, encode_timestamp};

const ENTRY_BYTES: usize = size_of::<TableId>() + size_of::<Timestamp>();

/// Returns the user tables that replication slots may read, or `None` if that may be any. It is given
/// the rows of the slots, and the key and value of each stored version of each descriptor.
pub type HeldTables =
    fn(&[Bytes], &mut dyn Iterator<Item = (Bytes, Bytes)>) -> Option<BTreeSet<TableId>>;

/// What replication slots need. Storage itself cannot decode them or the catalog.
#[derive(Clone, Copy)]
pub struct SlotNeeds {
    /// A slot holds all tables for this long beyond the retention.
    pub all_tables_nanos: u64,
    pub held_tables: HeldTables,
}

/// For each table, the timestamp below which versions may be missing even above the horizon.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TableHorizons {
    /// The horizon of the user tables that are not in `held`. No other one is later.
    latest: Timestamp,
    held: BTreeMap<TableId, Timestamp>,
}

impl TableHorizons {
    pub fn is_empty(&self) -> bool {
        self.latest == Timestamp::ZERO
    }

    pub fn latest(&self) -> Timestamp {
        self.latest
    }

    fn of_table(&self, table: TableId) -> Timestamp {
        match table.0 < FIRST_USER_TABLE || table == STAGED_CONTENT_TABLE {
            true => Timestamp::ZERO,
            false => self.held.get(&table).copied().unwrap_or(self.latest),
        }
    }

    pub(crate) fn of_key(&self, key: &[u8]) -> Timestamp {
        table_of(key).map_or(Timestamp::ZERO, |table| self.of_table(table))
    }

    /// An upper bound on the horizons of the keys in `start..end`, which is exact within one table.
    pub(crate) fn of_range(&self, start: &[u8], end: &[u8]) -> Timestamp {
        let contains_range = |table: &TableId| {
            prefix_end(&table.0.to_be_bytes()).is_none_or(|after| *end <= after[..])
        };
        match table_of(start).filter(contains_range) {
            Some(table) => self.of_table(table),
            None if *end <= FIRST_USER_TABLE.to_be_bytes()[..] => Timestamp::ZERO,
            None => self.latest,
        }
    }

    /// These horizons, with those of all tables but `held` raised to `tau`.
    pub(crate) fn advanced(&self, tau: Timestamp, held: &BTreeSet<TableId>) -> TableHorizons {
        let held = held.iter().map(|table| (*table, Timestamp::ZERO)).collect();
        self.merged(&TableHorizons { latest: tau, held })
    }

    /// The later horizon of each table.
    pub(crate) fn merged(&self, other: &TableHorizons) -> TableHorizons {
        let latest = self.latest.max(other.latest);
        let tables = self.held.keys().chain(other.held.keys());
        let held = tables.map(|table| (*table, self.of_table(*table).max(other.of_table(*table))));
        TableHorizons { latest, held: held.filter(|(_, tau)| *tau < latest).collect() }
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut bytes = encode_timestamp(self.latest).to_vec();
        for (table, tau) in &self.held {
            bytes.extend(table.0.to_be_bytes().into_iter().chain(encode_timestamp(*tau)));
        }
        bytes
    }

    pub(crate) fn load(view: &dyn KvView) -> Result<TableHorizons, EngineError> {
        let Some(stored) = view.get(Space::Meta, TABLE_HORIZONS_KEY)? else {
            return Ok(TableHorizons::default());
        };
        let invalid = || EngineError::Corrupt("invalid table horizons".to_owned());
        let (latest, rest) = stored.split_at_checked(size_of::<Timestamp>()).ok_or_else(invalid)?;
        let mut held = BTreeMap::new();
        for entry in rest.chunks(ENTRY_BYTES) {
            let (table, tau) = entry.split_first_chunk().ok_or_else(invalid)?;
            held.insert(TableId(u32::from_be_bytes(*table)), decode_timestamp(tau)?);
        }
        Ok(TableHorizons { latest: decode_timestamp(latest)?, held })
    }
}
