//! Remembers which rows were deleted after a failover, because storage soon collects their
//! tombstones. Without that, a replay would take a lost update of such a row for an insert.
//!
//! A table's keys are hashed into buckets, and a commit that deletes a row sets its bucket to the
//! current epoch. That bounds the space, but a row can share its bucket with a deleted one. So the
//! row versions decide as long as storage has them, and afterwards the replay assumes a deletion.

use std::collections::BTreeSet;

use bytes::Bytes;
use catalog::Relation;
use change_feed::lineage::Failover;
use protocol::key::{PRIMARY_INDEX, prefix};
use protocol::storage::ReadError;
use protocol::transaction::Write;
use protocol::{Feature, TableId, Timestamp};
use types::SqlResult;

use super::guard::{range_of, read_committed, scan_committed};
use super::rows::{bucket_key, table_deletion_key};
use super::{name_of, refused, row_name};
use crate::errors;
use crate::execution::environment::StatementEnvironment;
use crate::logical::slots::lineage;
use crate::services::Services;
use crate::transaction::Transaction;

const DAY_NANOS: u64 = 24 * 3_600 * 1_000_000_000;
/// For how long after a failover a replay relies on the buckets. They are set for a day longer,
/// which covers any difference between clocks.
const TRUSTED_NANOS: u64 = 30 * DAY_NANOS;
/// A commit that would set more buckets than this marks whole tables instead.
const BUCKETS_PER_COMMIT_MAX: usize = 4_096;

fn last_failover(transaction: &Transaction, tau: Timestamp) -> SqlResult<Option<Failover>> {
    let row = transaction.storage().get(&Failover::key(), tau).map_err(errors::from_read)?;
    Ok(row.and_then(|row| Failover::decode(&row)))
}

/// Adds the buckets of the rows that `transaction` has deleted to its writes.
pub fn record(services: &Services, transaction: &Transaction) -> SqlResult<()> {
    let tables = transaction.tables_with_deletions();
    if tables.is_empty() || !services.has(Feature::GuardedReplay) {
        return Ok(());
    }
    let tau = transaction.tau_start().min(services.storage.watermark());
    let Some(failover) = last_failover(transaction, tau)? else { return Ok(()) };
    // A later lost commit may insert the key again.
    let replayed = transaction.state.replayed.get();
    let is_own = replayed.is_some_and(|one| one.failover == failover && !one.overwrites);
    if is_own || tau > failover.start.plus_nanos(TRUSTED_NANOS + DAY_NANOS) {
        return Ok(());
    }
    let buckets = match transaction.is_large(services) {
        true => None,
        false => buckets_of(transaction, &tables)?,
    };
    let keys = buckets.unwrap_or_else(|| tables.into_iter().map(table_deletion_key).collect());
    let stored = transaction.storage().multi_get(&keys, tau).map_err(errors::from_read)?;
    let value = Some(Bytes::copy_from_slice(&failover.epoch.to_be_bytes()));
    for (key, _) in keys.into_iter().zip(stored).filter(|(_, stored)| *stored != value) {
        // Concurrent commits write the same value, so they need not conflict.
        transaction.write(Write { key, value: value.clone(), class: None })?;
    }
    transaction.finish_statement();
    Ok(())
}

/// The buckets of the transaction's deletions; `None` if they are too many.
fn buckets_of(transaction: &Transaction, tables: &[TableId]) -> SqlResult<Option<Vec<Bytes>>> {
    let mut buckets = BTreeSet::new();
    for table in tables {
        let rows = range_of(&prefix(*table, PRIMARY_INDEX));
        for write in transaction.writes_in(&rows).into_iter().flatten() {
            if let (key, None) = write.map_err(errors::from_read)? {
                buckets.insert(bucket_key(*table, &key));
            }
            if buckets.len() > BUCKETS_PER_COMMIT_MAX {
                return Ok(None);
            }
        }
    }
    Ok(Some(buckets.into_iter().collect()))
}

/// The deletions between a failover and the snapshot of a replayed transaction.
pub struct Deletions<'a> {
    environment: &'a StatementEnvironment,
    failover: Failover,
    /// Whether each of them has set its bucket. Not so if the cluster lacked the version at the
    /// failover, or if another cluster has been the primary since.
    is_complete: bool,
}

impl<'a> Deletions<'a> {
    pub fn since(environment: &'a StatementEnvironment, failover: Failover) -> SqlResult<Self> {
        let tau = environment.transaction.tau_start();
        let is_complete = last_failover(&environment.transaction, tau)? == Some(failover)
            && lineage(&environment.services)?.epoch() == failover.epoch
            && tau <= failover.start.plus_nanos(TRUSTED_NANOS);
        Ok(Deletions { environment, failover, is_complete })
    }

    fn is_set(&self, bucket: &[u8]) -> bool {
        *bucket == self.failover.epoch.to_be_bytes()
    }

    /// Those of `keys` whose bucket does not rule out a deletion.
    fn suspects(&self, table: TableId, keys: &[Bytes]) -> SqlResult<Vec<Bytes>> {
        let mut buckets = Vec::from_iter(keys.iter().map(|key| bucket_key(table, key)));
        buckets.push(table_deletion_key(table));
        let stored = read_committed(&self.environment.transaction, &buckets)?;
        let is_set = |place: usize| stored[place].as_ref().is_some_and(|one| self.is_set(one));
        let has_all = !self.is_complete || is_set(keys.len());
        let places = (0..keys.len()).filter(|place| has_all || is_set(*place));
        Ok(places.map(|place| keys[place].clone()).collect())
    }

    /// Fails if one of the rows `keys` of `table` may have been deleted.
    pub fn check_rows(&self, table: &Relation, keys: &[Bytes]) -> SqlResult<()> {
        if keys.is_empty() {
            return Ok(());
        }
        let suspects = self.suspects(table.table_id, keys)?;
        if suspects.is_empty() {
            return Ok(());
        }
        let transaction = &self.environment.transaction;
        let (start, tau) = (self.failover.start, transaction.tau_start());
        let (key, verb) = match transaction.storage().changed_keys(&suspects, start, tau) {
            Ok(changed) => match changed.first() {
                Some(first) if first.is_deleted => (&suspects[first.position], "was"),
                Some(first) => (&suspects[first.position], "may have been"),
                None => return Ok(()),
            },
            Err(ReadError::TooOld { .. } | ReadError::NotHeld) => (&suspects[0], "may have been"),
            Err(error) => return Err(errors::from_read(error)),
        };
        let row = row_name(self.environment, table, key);
        Err(refused(&format!("{row} {verb} deleted after the failover")))
    }

    /// Fails if any row of `table` may have been deleted.
    pub fn check_table(&self, table: &Relation) -> SqlResult<()> {
        let deleted = |verb: &str| {
            let name = name_of(self.environment, table);
            Err(refused(&format!("rows of {name} {verb} deleted after the failover")))
        };
        if !self.is_complete {
            return deleted("may have been");
        }
        let buckets = table_deletion_key(table.table_id);
        scan_committed(&self.environment.transaction, &buckets, |buckets| {
            match buckets.iter().any(|bucket| self.is_set(&bucket.value)) {
                true => deleted("were"),
                false => Ok(()),
            }
        })
    }
}
