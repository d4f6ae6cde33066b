//! Describes advisory locks to users: the rows of `pg_locks`, and the error for a deadlock.

use catalog::{AdvisoryKey, AdvisoryLock};
use locks::advisory::Mode;
use locks::deadlock::shortest_cycle;
use types::{SqlError, sqlstate};

use crate::services::advisory::{Lock, LockName, LockOwner};

/// The `pg_locks` rows of advisory locks: first the holders, ordered by process id and lock, then
/// the waiters, ordered by the start of their wait.
pub fn pg_locks_rows<'a>(
    locks: impl IntoIterator<Item = (&'a LockName, &'a Lock)>,
) -> Vec<AdvisoryLock> {
    let mut rows = Vec::new();
    for (&LockName { database, key }, lock) in locks {
        let row = |owner: LockOwner, mode: Mode, waiting_since| AdvisoryLock {
            process_id: owner.process_id,
            database,
            key,
            mode: mode.name(),
            waiting_since,
        };
        rows.extend(lock.holders().iter().map(|held| row(held.owner, held.mode, None)));
        rows.extend(lock.waiters().iter().map(|one| row(one.owner, one.mode, Some(one.since))));
    }
    rows.sort_by_key(|row| (row.waiting_since, row.process_id, row.database, row.key));
    rows
}

/// A cycle of sessions that wait for each other's advisory locks.
pub struct Deadlock {
    pub members: Vec<LockOwner>,
    /// 40P01, with the cycle as its detail.
    pub error: SqlError,
}

/// Searches for a cycle through `start`. `awaited_by` returns the lock in whose queue a session is.
pub fn find_deadlock<'a>(
    start: LockOwner,
    awaited_by: impl Fn(LockOwner) -> Option<(&'a LockName, &'a Lock)>,
) -> Option<Deadlock> {
    let blockers =
        |owner| awaited_by(owner).map(|(_, lock)| lock.blockers_of(owner)).unwrap_or_default();
    let members = shortest_cycle(start, blockers)?;
    let line = |(waiter, blocker): (&LockOwner, &LockOwner)| {
        let (LockName { database, key }, lock) = awaited_by(*waiter)?;
        let AdvisoryKey { class, object, part } = key;
        Some(format!(
            "Process {} waits for {} on advisory lock [{database},{class},{object},{part}]; \
             blocked by process {}.",
            waiter.process_id,
            lock.waiter(*waiter)?.mode.name(),
            blocker.process_id
        ))
    };
    let edges = members.iter().zip(members.iter().cycle().skip(1));
    let detail = edges.filter_map(line).collect::<Vec<_>>().join("\n");
    let error = SqlError::new(sqlstate::DEADLOCK_DETECTED, "deadlock detected").detail(detail);
    Some(Deadlock { members, error })
}
