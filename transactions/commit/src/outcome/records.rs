//! Outcome records: one row for each [`Xid`] that has committed or been declared aborted, and their
//! expiry.
//!
//! ```text
//!  outcomes ‖ 2 ‖ 0          the horizon: records of smaller ids have been deleted
//!  outcomes ‖ 2 ‖ 1 ‖ xid    1 committed, 0 aborted
//! ```

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use protocol::Timestamp;
use protocol::key::SystemIndex;
use protocol::storage::{Direction, ScanRequest};
use protocol::threshold::Threshold;
use protocol::transaction::{ConflictClass, Write};
use types::{SqlError, SqlResult, sqlstate};

use crate::Committer;
use crate::errors;
use crate::outcome::{Status, Xid};

/// The maximum number of expired outcome records that one transaction deletes.
const EXPIRY_BATCH: usize = 1_000;
/// How many outcome records [`committed_between`] compares at a time.
const COMPARED_BATCH: Threshold = Threshold::new(1_000, 1..=4);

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

fn horizon(committer: &Committer, tau: Timestamp) -> SqlResult<Xid> {
    committer.read_row(&horizon_key(), tau)?.map_or(Ok(Xid(0)), |value| trailing_xid(&value))
}

/// The recorded outcome as of `tau`; `None` if the id is undecided.
pub fn read(committer: &Committer, xid: Xid, tau: Timestamp) -> SqlResult<Option<Status>> {
    match committer.read_row(&key(xid), tau)?.as_deref() {
        Some([1]) => Ok(Some(Status::Committed)),
        Some([0]) => Ok(Some(Status::Aborted)),
        Some(_) => Err(corrupt()),
        None => Ok((xid < horizon(committer, tau)?).then_some(Status::Unknown)),
    }
}

/// The first `limit` outcome records of `ids` as of `tau`, in ascending order. Each is an id and
/// whether it committed.
fn scan(
    committer: &Committer,
    ids: Range<Xid>,
    tau: Timestamp,
    limit: Option<usize>,
) -> SqlResult<Vec<(Xid, bool)>> {
    let (start, end, direction) = (key(ids.start), key(ids.end), Direction::Ascending);
    let limit = limit.map(|limit| limit as u64);
    let request = ScanRequest { start, end, tau, direction, filter: None, limit };
    let mut cursor = committer.storage.scan(request).map_err(errors::from_read)?;
    let mut rows = Vec::new();
    while cursor.next_batch(&mut rows, EXPIRY_BATCH).map_err(errors::from_read)? {}
    rows.iter().map(|row| Ok((trailing_xid(&row.key)?, row.value[..] == [1]))).collect()
}

/// The members of `ids` that committed after `earlier` and no later than `later`. `check` is called
/// before each batch of records, and stops the search with its error.
pub fn committed_between(
    committer: &Committer,
    mut ids: Range<Xid>,
    earlier: Timestamp,
    later: Timestamp,
    check: impl Fn() -> SqlResult<()>,
) -> SqlResult<Vec<Xid>> {
    let mut found = Vec::new();
    while earlier < later && !ids.is_empty() {
        check()?;
        let after = scan(committer, ids.clone(), later, Some(COMPARED_BATCH.get()))?;
        let Some(end) = after.last().map(|(last, _)| Xid(last.0 + 1)) else { break };
        let before = scan(committer, ids.start..end, earlier, None)?;
        let new = after.into_iter().filter(|record| before.binary_search(record).is_err());
        found.extend(new.filter_map(|(xid, is_committed)| is_committed.then_some(xid)));
        ids.start = end;
    }
    Ok(found)
}

/// Returns the writes that delete the next batch of outcome records with ids below `oldest`. The
/// result is empty if there are no such records.
fn expiry_batch(committer: &Committer, oldest: Xid, tau: Timestamp) -> SqlResult<Vec<Write>> {
    let from = horizon(committer, tau)?;
    if from >= oldest {
        return Ok(Vec::new());
    }
    let records = scan(committer, from..oldest, tau, Some(EXPIRY_BATCH))?;
    let Some((last, _)) = records.last() else { return Ok(Vec::new()) };
    let horizon = put(horizon_key(), &(last.0 + 1).to_be_bytes());
    // The deletions need no conflict check. If two nodes delete expired records at the same time,
    // they conflict on the `horizon` row, which stores the transaction id below which records have
    // been deleted.
    let deletions =
        records.iter().map(|(xid, _)| Write { key: key(*xid), value: None, class: None });
    Ok(deletions.chain([horizon]).collect())
}

/// Deletes the records of ids below `oldest`.
pub(super) async fn expire(committer: &Arc<Committer>, oldest: Xid) -> SqlResult<()> {
    while !expiry_batch(committer, oldest, committer.storage.watermark())?.is_empty() {
        committer
            .run_internal_transaction(|tau| Ok((expiry_batch(committer, oldest, tau)?, ())))
            .await?;
    }
    Ok(())
}
