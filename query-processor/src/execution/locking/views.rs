//! Shows row and table locks: `pg_locks`, `pg_blocking_pids` and the detail of a deadlock.

use catalog::system::{ROW_PART, TABLE_PART};
use catalog::{AdvisoryKey, AdvisoryLock, Catalog};
use locks::deadlock::Member;
use locks::{Entry, Mode, Queued};
use protocol::key::table_of;
use types::{Oid, SqlError, sqlstate};

use crate::services::Services;

/// The OID of the relation that a lock belongs to, for `pg_locks`. For a row lock in another
/// database, `catalog` does not know the table, so the result is the table's storage id instead.
fn relation_of_lock(catalog: &Catalog, key: &[u8], mode: Mode) -> Oid {
    let key = locks::announcement::parts(key).map_or(key, |(group, _)| group);
    let Some(table) = table_of(key) else { return 0 };
    let stored = catalog.relation_of_table(table).filter(|_| !mode.is_for_table());
    stored.map_or(table.0, |relation| relation.oid)
}

/// The row and table locks for `pg_locks`: all table locks, but only those row locks that a session
/// is waiting for.
pub fn listed_locks(services: &Services, catalog: &Catalog) -> Vec<AdvisoryLock> {
    let entries = services.block_on(services.locks.list(true));
    // A strong table lock must be granted by every node. Until all nodes have granted it,
    // `pg_locks` shows it only as waiting.
    let is_partial = |held: &Entry| {
        let is_same = |other: &Entry| {
            (other.owner, &other.key, other.mode) == (held.owner, &held.key, held.mode)
        };
        let position = entries.partition_point(|other| other <= held);
        held.waiting.is_none() && entries.get(position).is_some_and(is_same)
    };
    let shown = |entry: &Entry| AdvisoryLock {
        process_id: entry.owner.process_id,
        database: entry.owner.database,
        key: AdvisoryKey {
            class: relation_of_lock(catalog, &entry.key, entry.mode),
            object: 0,
            part: if entry.mode.is_for_table() { TABLE_PART } else { ROW_PART },
        },
        mode: entry.mode.name(),
        waiting_since: entry.waiting.as_ref().map(|waiting| waiting.since),
    };
    entries.iter().filter(|entry| !is_partial(entry)).map(shown).collect()
}

/// The lock that a reader of `pg_locks` has on that view, as in PostgreSQL. The lock tables do not
/// record it, because no lock on a system view can conflict with it.
pub fn lock_of_reader(process_id: i32, database: Oid) -> AdvisoryLock {
    const PG_LOCKS: Oid = 12_073;
    let key = AdvisoryKey { class: PG_LOCKS, object: 0, part: TABLE_PART };
    AdvisoryLock { process_id, database, key, mode: Mode::AccessShare.name(), waiting_since: None }
}

/// Returns the sessions that block `process_id` on a row or table lock: those that hold the lock,
/// and those that are ahead of `process_id` in its queue.
pub fn lock_blockers(services: &Services, process_id: i32) -> Vec<i32> {
    let entries = services.block_on(services.locks.list(false));
    let own = entries.into_iter().filter(|entry| entry.owner.process_id == process_id);
    let mut blockers: Vec<i32> = own
        .filter_map(|entry| entry.waiting)
        .flat_map(|one| [one.holders, one.ahead].concat())
        .collect();
    blockers.sort_unstable();
    blockers.dedup();
    blockers
}

pub(super) fn deadlock_error(catalog: &Catalog, cycle: &[Member]) -> SqlError {
    let line = |(waiter, blocker): (&Member, &Member)| {
        let object = match &waiter.wait {
            Some((key, Queued { owner, mode, .. })) => format!(
                "{} on {}relation {} of database {}",
                mode.name(),
                if mode.is_for_table() { "" } else { "a row of " },
                relation_of_lock(catalog, key, *mode),
                owner.database
            ),
            None => "an advisory lock".to_owned(),
        };
        let (waiter, blocker) = (waiter.process_id, blocker.process_id);
        format!("Process {waiter} waits for {object}; blocked by process {blocker}.")
    };
    let lines: Vec<String> = cycle.iter().zip(cycle.iter().cycle().skip(1)).map(line).collect();
    SqlError::new(sqlstate::DEADLOCK_DETECTED, "deadlock detected").detail(lines.join("\n"))
}
