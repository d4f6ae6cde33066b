//! Outcome records: one row for each [`Xid`] that has committed or been declared aborted, and their
//! expiry.
//!
//! ```text
//!  outcomes ‖ 2 ‖ 0          the horizon: records of smaller ids have been deleted
//!  outcomes ‖ 2 ‖ 1 ‖ xid    1 committed, 0 aborted
//! ```

use bytes::Bytes;
use protocol::Timestamp;
use protocol::key::SystemIndex;
use protocol::storage::{Direction, ScanRequest};
use protocol::transaction::{ConflictClass, Write};
use types::{SqlError, SqlResult, sqlstate};

use crate::errors;
use crate::services::Services;
use crate::services::outcome::{Status, Xid};

/// The maximum number of expired outcome records that one transaction deletes.
const EXPIRY_BATCH: usize = 1_000;

pub fn key(xid: Xid) -> Bytes {
    [&SystemIndex::OutcomeRecords.prefix()[..], &[1], &xid.0.to_be_bytes()].concat().into()
}

fn horizon_key() -> Bytes {
    [&SystemIndex::OutcomeRecords.prefix()[..], &[0]].concat().into()
}

fn put(key: Bytes, value: &[u8]) -> Write {
    Write { key, value: Some(Bytes::copy_from_slice(value)), class: Some(ConflictClass::Exclusive) }
}

pub fn committed(xid: Xid) -> Write {
    put(key(xid), &[1])
}

pub fn aborted(xid: Xid) -> Write {
    put(key(xid), &[0])
}

fn corrupt() -> SqlError {
    SqlError::new(sqlstate::DATA_CORRUPTED, "could not decode a transaction outcome record")
}

/// Decodes the transaction id in the last eight bytes of `bytes`. The input is either the key of an
/// outcome record, or the stored expiry bound: the id below which outcome records have expired.
fn trailing_xid(bytes: &[u8]) -> SqlResult<Xid> {
    bytes.last_chunk().map(|bytes| Xid(i64::from_be_bytes(*bytes))).ok_or_else(corrupt)
}

fn horizon(services: &Services, tau: Timestamp) -> SqlResult<Xid> {
    services.read_row(&horizon_key(), tau)?.map_or(Ok(Xid(0)), |value| trailing_xid(&value))
}

/// The recorded outcome as of `tau`; `None` if the id is undecided.
pub fn read(services: &Services, xid: Xid, tau: Timestamp) -> SqlResult<Option<Status>> {
    match services.read_row(&key(xid), tau)?.as_deref() {
        Some([1]) => Ok(Some(Status::Committed)),
        Some([0]) => Ok(Some(Status::Aborted)),
        Some(_) => Err(corrupt()),
        None => Ok((xid < horizon(services, tau)?).then_some(Status::Unknown)),
    }
}

/// Returns the writes that delete the next batch of outcome records with ids below `oldest`. The
/// result is empty if there are no such records.
fn expiry_batch(services: &Services, oldest: Xid, tau: Timestamp) -> SqlResult<Vec<Write>> {
    let from = horizon(services, tau)?;
    if from >= oldest {
        return Ok(Vec::new());
    }
    let (direction, limit) = (Direction::Ascending, Some(EXPIRY_BATCH as u64));
    let request =
        ScanRequest { start: key(from), end: key(oldest), tau, direction, filter: None, limit };
    let mut cursor = services.storage.scan(request).map_err(errors::from_read)?;
    let mut rows = Vec::new();
    while cursor.next_batch(&mut rows, EXPIRY_BATCH).map_err(errors::from_read)? {}
    let Some(last) = rows.last() else { return Ok(Vec::new()) };
    let horizon = put(horizon_key(), &(trailing_xid(&last.key)?.0 + 1).to_be_bytes());
    // The deletions need no conflict check. If two nodes delete expired records at the same time,
    // they conflict on the `horizon` row, which stores the transaction id below which records have
    // been deleted.
    let deletions = rows.into_iter().map(|row| Write { key: row.key, value: None, class: None });
    Ok(deletions.chain([horizon]).collect())
}

/// Deletes the records of ids below `oldest`.
pub async fn expire(services: &Services, oldest: Xid) -> SqlResult<()> {
    while !expiry_batch(services, oldest, services.storage.watermark())?.is_empty() {
        services
            .run_internal_transaction(|tau| Ok((expiry_batch(services, oldest, tau)?, ())))
            .await?;
    }
    Ok(())
}
