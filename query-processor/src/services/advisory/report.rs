//! The rows of `pg_locks` for advisory locks.

use std::collections::BTreeMap;

use catalog::{AdvisoryKey, AdvisoryLock};
use coordination::advisory::{Lock, LockName, LockOwner};
use locks::advisory::Mode;

/// First the holders, ordered by process id and lock, then the waiters, ordered by the start of their
/// wait.
pub fn pg_locks_rows(locks: &BTreeMap<LockName, Lock>) -> Vec<AdvisoryLock> {
    let mut rows = Vec::new();
    for (&LockName { database, class, object, part }, lock) in locks {
        let row = |owner: LockOwner, mode: Mode, waiting_since| AdvisoryLock {
            process_id: owner.process_id,
            database,
            key: AdvisoryKey { class, object, part },
            mode: mode.name(),
            waiting_since,
        };
        rows.extend(lock.holders().iter().map(|held| row(held.owner, held.mode, None)));
        rows.extend(lock.waiters().iter().map(|one| row(one.owner, one.mode, Some(one.since))));
    }
    rows.sort_by_key(|row| (row.waiting_since, row.process_id, row.database, row.key));
    rows
}
