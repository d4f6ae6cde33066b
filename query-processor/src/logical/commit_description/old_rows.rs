//! Finds the version that a row had before a lost commit overwrote it. A lost commit is one that
//! did not reach the new primary before a failover. The journals hold only the new version.

use std::collections::HashMap;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use encoding::deltas::add_to_columns;
use executor::large_values::Wanted;
use protocol::key::{FIRST_USER_TABLE, PREFIX_BYTES, PRIMARY_INDEX, prefix, prefix_end};
use protocol::storage::{Direction, ReadError, ScanRequest, SnapshotPin, StoredRow};
use protocol::transaction::Delta;
use protocol::{TableId, Timestamp};
use types::SqlResult;

use super::large_values::LostValues;
use super::spool::{Extent, Spool};
use crate::errors;
use crate::logical::replay::stamp_in;
use crate::services::Services;

/// The maximum number of rows in `OldRows::remembered`, which holds the latest row versions for
/// tables without a primary key.
const MAXIMUM_REMEMBERED: usize = 900_000;
/// The most by which the time in a row id can be ahead of the row's commit timestamp. Rows of a
/// table without a primary key are keyed by a row id, which starts with the clock time of the node
/// that generated it.
const CLOCK_MARGIN_NANOS: u64 = 5_000_000_000;

pub enum OldRow {
    Absent,
    Known(Bytes),
    /// The old row's values are unknown. The script that replays the lost commits can still find
    /// the row by its key: if the row existed, the new primary stores it under the same key.
    UnderSameKey,
    Unknown,
}

pub struct OldRows {
    services: Arc<Services>,
    fork: Timestamp,
    /// Set if storage still has all row versions since the *fork*, the last timestamp that the new
    /// primary received. The pin keeps them from being garbage-collected.
    pin: Option<SnapshotPin>,
    /// For tables without a primary key, the latest version of each row that the lost commits
    /// wrote. The script that replays the lost commits inserts such rows under new keys, so it must
    /// find them by their values. This map is used only if storage no longer has the old versions
    /// (`pin` is `None`).
    remembered: HashMap<Box<[u8]>, Extent>,
    has_overflowed: bool,
    spool: Spool,
    pub large_values: LostValues,
}

/// Whether all tables can be read at `tau`. A stalled replication slot keeps only some of them readable.
fn has_all_tables(services: &Services, tau: Timestamp) -> bool {
    // No relation has this id, so no slot holds it.
    let unheld = prefix(TableId(FIRST_USER_TABLE), PRIMARY_INDEX);
    services.committer.check_snapshot_retained(tau).is_ok()
        && !matches!(services.storage.get(&unheld, tau), Err(ReadError::TooOld { .. }))
}

impl OldRows {
    pub fn new(services: Arc<Services>, fork: Timestamp, folder: &Path) -> SqlResult<OldRows> {
        let pin = Some(services.storage.pin_past_snapshot(fork));
        let pin = pin.filter(|_| has_all_tables(&services, fork));
        let (remembered, spool) = (HashMap::new(), Spool::new(folder)?);
        let large_values = LostValues::new(Arc::clone(&services), folder)?;
        Ok(OldRows { services, fork, pin, remembered, has_overflowed: false, spool, large_values })
    }

    pub fn storage_has_fork(&self) -> bool {
        self.pin.is_some()
    }

    /// Visits the rows that `table` had at the fork. Storage must still have them.
    pub fn each_row_at_fork(
        &self,
        table: TableId,
        mut visit: impl FnMut(StoredRow) -> SqlResult<()>,
    ) -> SqlResult<()> {
        let start = prefix(table, PRIMARY_INDEX).to_vec();
        let request = ScanRequest {
            end: prefix_end(&start).expect("not the last key").into(),
            start: start.into(),
            tau: self.fork,
            direction: Direction::Ascending,
            filter: None,
            limit: None,
        };
        let mut cursor = self.services.scan_rows(request, Wanted::All)?;
        let (mut batch, mut has_more) = (Vec::new(), true);
        while has_more {
            has_more = cursor.next_batch(&mut batch, 256).map_err(errors::from_read)?;
            batch.drain(..).try_for_each(&mut visit)?;
        }
        Ok(())
    }

    /// The version of the row at `key` just before the commit at `tau`, as far as it is known.
    pub fn get(&self, key: &[u8], has_primary_key: bool, tau: Timestamp) -> SqlResult<OldRow> {
        if self.storage_has_fork() {
            let row = self.services.read_row(key, tau.minus_nanos(1))?;
            return Ok(row.map_or(OldRow::Absent, OldRow::Known));
        }
        if has_primary_key {
            return Ok(OldRow::UnderSameKey);
        }
        let time = key.get(PREFIX_BYTES..).and_then(<[u8]>::first_chunk);
        let time = Timestamp(time.map_or(0, |time| u64::from_be_bytes(*time)));
        Ok(match self.remembered.get(key) {
            Some(extent) => OldRow::Known(self.spool.get(*extent)?),
            None if self.has_overflowed => OldRow::Unknown,
            None if time.minus_nanos(CLOCK_MARGIN_NANOS) > self.fork => OldRow::Absent,
            None => OldRow::UnderSameKey,
        })
    }

    /// The version stamp of the row that a lost commit increments. Increments leave the stamp, so
    /// the present row still has it, unless a later lost commit has replaced or deleted that row.
    pub fn stamp(&self, key: &[u8], old: &OldRow) -> SqlResult<Option<u32>> {
        let row = match old {
            OldRow::Known(row) => Some(row.clone()),
            OldRow::UnderSameKey => {
                self.services.read_row(key, self.services.storage.watermark())?
            }
            OldRow::Absent | OldRow::Unknown => None,
        };
        row.as_deref().map(stamp_in).transpose()
    }

    /// Remembers `row`, which a lost commit wrote to a table without a primary key. If a later lost
    /// commit changes the row, the script that replays the lost commits finds the row by these
    /// values.
    pub fn written(&mut self, key: &[u8], row: Option<&[u8]>) -> SqlResult<()> {
        self.remembered.remove(key);
        let Some(row) = row.filter(|_| !self.storage_has_fork()) else { return Ok(()) };
        if self.remembered.len() >= MAXIMUM_REMEMBERED {
            self.has_overflowed = true;
        } else {
            self.remembered.insert(key.into(), self.spool.put(row)?);
        }
        Ok(())
    }

    /// Applies a delta (an increment of a `merge = delta` column) to the row `old` of a table
    /// without a primary key, and remembers the resulting row.
    pub fn incremented(&mut self, key: &[u8], old: &[u8], deltas: &[Delta]) -> SqlResult<()> {
        let row = add_to_columns(old, deltas.iter().map(|delta| (delta.column, delta.amount)))?;
        self.written(key, Some(&row[..]))
    }
}
