//! Deletes the rows of a table or index that no catalog lists. They may have been
//! [committed ahead](crate::ahead) by a transaction that is still open, so each deletion conflicts
//! with that transaction's commit on [`reclaim_key`].

use std::sync::Arc;

use bytes::Bytes;
use protocol::Timestamp;
use protocol::key::{SystemIndex, is_temporary, prefix_end, range_deletion_key};
use protocol::storage::{Direction, ReadError, ScanRequest};
use protocol::threshold::Threshold;
use protocol::transaction::{Check, ConflictClass, Outcome, Write};

use crate::staged::abandoned::finish_decided;
use crate::{Committer, Mutation, request_at};

/// The limits on the keys and bytes that the garbage collector deletes in one transaction.
const BATCH_KEYS: Threshold = Threshold::new(5_000, 4..=64);
const BATCH_BYTES: Threshold = Threshold::new(8 << 20, 128..=4_096);

/// Returns a key that exists only to cause a conflict over the rows with the key prefix `rows`. The
/// garbage collector adds a conflict check on this key when it deletes those rows. A transaction
/// that has committed those rows ahead adds a check on the same key at COMMIT. That COMMIT
/// therefore fails if the garbage collector has deleted the rows in the meantime.
pub fn reclaim_key(rows: &[u8]) -> Bytes {
    [&SystemIndex::Reclaim.prefix()[..], rows].concat().into()
}

/// Deletes the rows under `prefix`. The caller has checked that they were unused at the timestamp
/// `tau`. Returns `false` if the caller should retry later.
pub async fn remove(committer: &Arc<Committer>, prefix: &[u8], mut tau: Timestamp) -> bool {
    // The patches of a large transaction need the old rows.
    if !matches!(finish_decided(committer, prefix, tau).await, Ok(0)) {
        return false;
    }
    let Some(end) = prefix_end(prefix).map(Bytes::from) else { return true };
    // Each scan starts after the previous batch, so that it does not read that batch's tombstones.
    let (mut start, mut has_tombstone) = (Bytes::copy_from_slice(prefix), false);
    loop {
        let (direction, limit) = (Direction::Ascending, Some(BATCH_KEYS.get() as u64));
        let scan = ScanRequest { start, end: end.clone(), tau, direction, filter: None, limit };
        let Ok((mut writes, is_full)) = deletions(committer, scan) else { return false };
        let Some(last) = writes.last() else { return true };
        start = [&last.key[..], &[0]].concat().into();
        if is_full && !is_temporary(prefix) {
            // The range is large, so delete all of it with one range tombstone. If a tombstone was
            // already written, retry later instead: the remaining rows come from a large
            // transaction that is still moving its staged writes to the table.
            if std::mem::replace(&mut has_tombstone, true) {
                return false;
            }
            let key = range_deletion_key(prefix).into();
            writes = vec![Write { key, value: Some(Bytes::new()), class: None }];
            start = Bytes::copy_from_slice(prefix);
        }
        let mut request = request_at(committer.new_id(), tau, writes);
        if !is_temporary(prefix) && !Mutation::ReclaimWithoutLock.is_active() {
            request
                .checks
                .push(Check { key: reclaim_key(prefix), class: ConflictClass::Exclusive });
        }
        let Outcome::Committed { tau_commit } = committer.commit.commit(request).await else {
            return false;
        };
        if committer.storage.wait_for(tau_commit).await.is_err() {
            return false;
        }
        tau = tau_commit;
    }
}

/// Returns the next batch of deletes, and whether the batch is full. Storage keeps a copy of each
/// deleted row as an old version, so a batch is limited by the bytes of its rows as well as by
/// their number.
fn deletions(committer: &Committer, scan: ScanRequest) -> Result<(Vec<Write>, bool), ReadError> {
    let (mut cursor, mut writes, mut bytes) = (committer.storage.scan(scan)?, Vec::new(), 0);
    while bytes < BATCH_BYTES.get() {
        let visited = cursor.visit(16, &mut |key, value| {
            bytes += value.len();
            writes.push(Write { key: Bytes::copy_from_slice(key), value: None, class: None });
            Ok(())
        })?;
        if !visited.more {
            break;
        }
    }
    let is_full = writes.len() >= BATCH_KEYS.get() || bytes >= BATCH_BYTES.get();
    Ok((writes, is_full))
}
