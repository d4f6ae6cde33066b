//! Checks the reads of a transaction that acquired an advisory lock after taking its snapshot. The
//! snapshot may lack commits of the lock's earlier holders.
//!
//! Each read is made twice: at the snapshot, and at a later timestamp that includes those commits.
//! This module calls the later timestamp the lock's *horizon*. The read fails with 40001 if the two
//! results differ. A scan compares only the rows that pass its filter, and only as far as the
//! caller reads.

use protocol::Timestamp;
use protocol::storage::{ReadError, ReadStorage, ScanCursor, ScanRequest, StoredRow};
use types::{SqlError, SqlResult};

use crate::errors;

fn stale_read() -> SqlError {
    errors::conflict()
        .detail("The rows changed between the transaction's snapshot and its advisory lock.")
        .hint("Retry the transaction. Take the lock in its first statement to avoid this error.")
}

pub fn check_key(
    storage: &dyn ReadStorage,
    key: &[u8],
    snapshot: Timestamp,
    horizon: Timestamp,
) -> SqlResult<()> {
    let at = |tau| storage.get(key, tau).map_err(errors::from_read);
    if at(snapshot)? == at(horizon)? { Ok(()) } else { Err(stale_read()) }
}

/// Opens a scan. If the later timestamp `horizon` is given, the same range is also read at that
/// timestamp, and the scan fails with 40001 if the rows differ.
pub fn scan(
    storage: &dyn ReadStorage,
    request: ScanRequest,
    horizon: Option<Timestamp>,
) -> Result<Box<dyn ScanCursor>, ReadError> {
    let Some(tau) = horizon else { return storage.scan(request) };
    let at_horizon = Some(storage.scan(ScanRequest { tau, ..request.clone() })?);
    Ok(Box::new(CheckedScan { at_snapshot: Some(storage.scan(request)?), at_horizon }))
}

/// A scan that reads the same range at two timestamps, and fails if the rows differ. `at_snapshot`
/// reads at the transaction's snapshot. `at_horizon` reads at a later timestamp, which includes the
/// commits of earlier holders of the transaction's advisory locks. Each cursor is `None` once it is
/// exhausted.
struct CheckedScan {
    at_snapshot: Option<Box<dyn ScanCursor>>,
    at_horizon: Option<Box<dyn ScanCursor>>,
}

/// The next `count` rows; fewer only at the end of the range.
fn take(
    cursor: &mut Option<Box<dyn ScanCursor>>,
    count: usize,
) -> Result<Vec<StoredRow>, ReadError> {
    let mut rows = Vec::new();
    while let Some(open) = cursor.as_mut().filter(|_| rows.len() < count) {
        let missing = count - rows.len();
        if !open.next_batch(&mut rows, missing)? {
            *cursor = None;
        }
    }
    Ok(rows)
}

impl ScanCursor for CheckedScan {
    fn next_batch(&mut self, rows: &mut Vec<StoredRow>, limit: usize) -> Result<bool, ReadError> {
        let start = rows.len();
        if let Some(cursor) = &mut self.at_snapshot
            && !cursor.next_batch(rows, limit)?
        {
            self.at_snapshot = None;
        }
        let more = self.at_snapshot.is_some();
        // Check that a second scan at a later timestamp (`at_horizon`) returns the same rows. When
        // the scan at the snapshot has ended, read one more row from the second scan, to detect
        // rows that were added after the last one.
        let count = rows.len() - start + usize::from(!more);
        if take(&mut self.at_horizon, count)? != rows[start..] {
            return Err(ReadError::Filter(Box::new(stale_read())));
        }
        Ok(more)
    }

    fn split(self: Box<Self>, _parts: usize) -> Result<Vec<Box<dyn ScanCursor>>, ReadError> {
        Ok(vec![self])
    }
}
