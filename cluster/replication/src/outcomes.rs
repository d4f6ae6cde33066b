//! The ids of the primary's commits that a standby has applied, so that `sys.transaction_status`
//! knows them after a promotion.
//!
//! In the key below, the *seeding run* is the number of the standby's latest full copy of the
//! primary's rows.
//!
//! ```text
//!  replication ‖ 2 ‖ seeding run ‖ second in which the ids were made ‖ first id   →   ids, 16 bytes each
//! ```
//!
//! Ids from `pg_current_xact_id()` are not stored here: their outcome records are replicated rows.
//!
//! Node ids repeat between clusters, so such an id also carries two bits of the epoch.

use std::collections::BTreeMap;

use bytes::Bytes;
use protocol::key::SystemIndex;
use protocol::storage::{Direction, ReadStorage, ScanRequest, StoredRow};
use protocol::transaction::outcome_retention_nanos;
use protocol::{Timestamp, TransactionId};

use crate::batch::{Change, Changes};
use crate::error::Result;

const NANOS_PER_SECOND: u64 = 1_000_000_000;
/// The maximum number of expired rows that one commit deletes.
const EXPIRY_ROWS: usize = 10_000;

/// The creation time contained in a transaction id, rounded down to a second; `None` if the id
/// contains no time.
pub fn created_at(id: TransactionId) -> Option<Timestamp> {
    let (seconds, _) = id.0.get_timestamp()?.to_unix();
    Some(Timestamp(seconds.saturating_mul(NANOS_PER_SECOND)))
}

fn key(run: u64, time: Timestamp) -> Vec<u8> {
    let second = time.0 / NANOS_PER_SECOND;
    [&SystemIndex::StandbyOutcomes.prefix()[..], &run.to_be_bytes(), &second.to_be_bytes()].concat()
}

fn scan(
    storage: &dyn ReadStorage,
    start: Vec<u8>,
    end: Vec<u8>,
    limit: usize,
) -> Result<Vec<StoredRow>> {
    let mut cursor = storage.scan(ScanRequest {
        start: start.into(),
        end: end.into(),
        tau: storage.watermark(),
        direction: Direction::Ascending,
        filter: None,
        limit: Some(limit as u64),
    })?;
    let mut rows = Vec::new();
    while cursor.next_batch(&mut rows, EXPIRY_ROWS)? {}
    Ok(rows)
}

pub fn record(run: u64, commits: &[TransactionId], changes: &mut Changes) -> Result<()> {
    let mut by_second: BTreeMap<Timestamp, Vec<u8>> = BTreeMap::new();
    for id in commits {
        if let Some(second) = created_at(*id) {
            by_second.entry(second).or_default().extend(id.0.as_bytes());
        }
    }
    by_second.into_iter().try_for_each(|(second, ids)| {
        let key = [&key(run, second), &ids[..16]].concat();
        changes.push(Bytes::from(key), Change::Put(ids.into()))
    })
}

/// Deletes stored transaction ids that this standby no longer needs, up to a limit per call. An id
/// is no longer needed if it is older than the retention period of transaction outcomes, or was
/// stored before the standby last copied all rows from the primary. `run` is the number of that
/// copy.
pub fn expire(
    storage: &dyn ReadStorage,
    run: u64,
    now: Timestamp,
    changes: &mut Changes,
) -> Result<()> {
    let end = key(run, now.minus_nanos(outcome_retention_nanos()));
    let old = scan(storage, key(0, Timestamp::ZERO), end, EXPIRY_ROWS)?;
    old.into_iter().try_for_each(|row| changes.push(row.key, Change::Delete))
}

/// Whether this standby has applied a commit of the primary. `attempts` holds the transaction ids
/// under which the commit was tried; all of them embed the same creation time. `run` is the number
/// of the standby's latest full copy of the primary's rows.
pub fn contains(storage: &dyn ReadStorage, run: u64, attempts: &[TransactionId]) -> Result<bool> {
    let Some(second) = attempts.first().and_then(|id| created_at(*id)) else { return Ok(false) };
    let rows =
        scan(storage, key(run, second), key(run, second.plus_nanos(NANOS_PER_SECOND)), usize::MAX)?;
    let mut ids = rows.iter().flat_map(|row| row.value.chunks(16));
    Ok(ids.any(|id| attempts.iter().any(|attempt| attempt.0.as_bytes() == id)))
}
