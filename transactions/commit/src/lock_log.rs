//! The lock log records what each commit locked. It serves the conflict checks that cannot be
//! decided from row versions alone.
//!
//! Along with its rows, each commit writes a list of the row locks that it took, the table
//! definitions that it used or changed, and the system rows that it wrote. Storage keeps these
//! lists in commit order, and retains them as long as it retains old row versions. Only
//! [`revalidation`](super::revalidation) reads them.
//!
//! Every node stores the whole log. A foreign key on an integer adds about 35 bytes to the 38 that
//! every node receives for a commit. Storing each lock in the slot of its key would cost more:
//!
//! - Every revalidation reads the log, as does the COMMIT of a READ COMMITTED transaction whose
//!   snapshot has moved. Each would need a round trip.
//! - A commit that locks keys in several slots would write a row for each.
//! - Moves would have to copy the log with its expiry. A missing record looks like no lock, so a
//!   mistake would let a parent row be deleted beside its new child.
//!
//! Revisit this together with the ids and outcomes that every node receives.

use bytes::Bytes;
use protocol::key::{
    OUTCOME_TABLE, PREFIX_BYTES, STAGED_TABLE, SystemIndex, is_temporary, table_of,
};
use protocol::storage::{Direction, ReadError, ReadStorage, ScanRequest};
use protocol::transaction::{CommitRequest, ConflictClass, Write};
use protocol::{TableId, Timestamp, TransactionId};
use uuid::Uuid;

use crate::claim::{self, Claim};
use crate::staged::state::is_fence;

/// One lock in a commit's record in the lock log. Both variants are stored as a `Claim`. For a
/// `Definition`, the `Claim` has no conflict class.
pub enum Lock {
    Key(Claim),
    Definition(TableId),
}

/// Whether a conflict check of this class must be recorded in the lock log, which stores what each
/// commit locked. A read need not be recorded, because a committed read conflicts with no later
/// commit.
fn is_lock(class: ConflictClass) -> bool {
    class != ConflictClass::Read
}

/// The write that stores the list of what `request` locks, so that later conflict checks can read
/// the list from storage. `None` if the list is empty.
pub(crate) fn write_of(request: &CommitRequest) -> Option<Write> {
    let mut list = Vec::new();
    for check in &request.checks {
        if is_lock(check.class) && !is_temporary(&check.key) {
            claim::encode(&check.key, Some(check.class), None, &mut list);
        }
    }
    // List the writes of system rows as locks too. Some of these writes keep the row's value and
    // serve only to cause a conflict, so a later comparison of row values would not find them.
    let is_listed = |table: TableId| table != OUTCOME_TABLE && table != STAGED_TABLE;
    for write in request.writes.system_writes() {
        if write.class.is_some_and(is_lock) && table_of(write.key).is_some_and(is_listed) {
            claim::encode(write.key, write.class, None, &mut list);
        }
    }
    for used in &request.schema {
        if used.concerns_all_shards() && !is_fence(used.table()) {
            claim::encode(&used.table().0.to_be_bytes(), None, None, &mut list);
        }
    }
    let key = || Bytes::copy_from_slice(&SystemIndex::LockLog.prefix());
    (!list.is_empty()).then(|| Write { key: key(), value: Some(list.into()), class: None })
}

/// Calls `visitor` for each lock that the lock log records for the commits with timestamps in
/// `(before, after]`. The lock log is a system index that lists what each commit locked.
pub fn visit<E: From<ReadError>>(
    storage: &dyn ReadStorage,
    (before, after): (Timestamp, Timestamp),
    mut visitor: impl FnMut(Timestamp, TransactionId, Lock) -> Result<(), E>,
) -> Result<(), E> {
    if after <= storage.watermark() && storage.locks_logged_at() <= before {
        return Ok(());
    }
    let corrupt = || ReadError::Corrupt("invalid row in the lock log".to_owned());
    let bound = |tau: Timestamp| -> Bytes {
        [&SystemIndex::LockLog.prefix()[..], &tau.next().0.to_be_bytes()].concat().into()
    };
    let (start, end, direction) = (bound(before), bound(after), Direction::Ascending);
    let request =
        ScanRequest { start, end, tau: after, direction, filter: None, limit: Some(u64::MAX) };
    let (mut cursor, mut rows, mut more) = (storage.scan(request)?, Vec::new(), true);
    while more {
        more = cursor.next_batch(&mut rows, 64)?;
        for row in rows.drain(..) {
            let (tau, id) = row.key[PREFIX_BYTES..].split_first_chunk().ok_or_else(corrupt)?;
            let id = TransactionId(Uuid::from_slice(id).map_err(|_| corrupt())?);
            for claim in Claim::decode_all(row.value)? {
                let lock = match claim.class {
                    Some(class) if is_lock(class) => Lock::Key(claim),
                    // A stored row may also have the read check of a sequence's reservation.
                    Some(_) => continue,
                    None => Lock::Definition(table_of(&claim.key).ok_or_else(corrupt)?),
                };
                visitor(Timestamp(u64::from_be_bytes(*tau)), id, lock)?;
            }
        }
    }
    // Garbage collection may have removed lock log rows during the scan. Detect that with a read at
    // `before`, which fails if that timestamp is no longer retained.
    storage.get(&[], before)?;
    Ok(())
}
