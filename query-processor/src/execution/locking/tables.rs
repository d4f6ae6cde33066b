//! Takes the table locks of transactions that run in locking mode.

use bytes::Bytes;
use catalog::databases::key_in;
use catalog::{Catalog, Descriptor, Relation};
use locks::{Mode, Wait};
use planner::plan::{Access, Statement};
use protocol::{TableId, Timestamp};
use syntax::ast::LockMode;
use types::{Oid, SqlResult};

use crate::errors;
use crate::execution::ddl::conflict_errors::relation_changed;
use crate::execution::ddl::conflicts::is_created;
use crate::execution::environment::StatementEnvironment;
use crate::execution::locking::attempt::{Awaited, acquire_in_place};
use crate::execution::locking::waits::{Outcome, acquire_locks, block_on_lock};
use crate::services::Services;

/// The kind of change that other transactions have made to a statement's tables since the statement
/// took its snapshot. The statement checks for changes after it has locked the tables.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Changes {
    None,
    Rows,
    /// The definition of this relation, or of a descendant.
    Definitions(Oid),
}

pub fn table_mode(mode: LockMode) -> Mode {
    match mode {
        LockMode::AccessShare => Mode::AccessShare,
        LockMode::RowShare => Mode::RowShare,
        LockMode::RowExclusive => Mode::RowExclusive,
        LockMode::ShareUpdateExclusive => Mode::ShareUpdateExclusive,
        LockMode::Share => Mode::TableShare,
        LockMode::ShareRowExclusive => Mode::ShareRowExclusive,
        LockMode::Exclusive => Mode::Exclusive,
        LockMode::AccessExclusive => Mode::AccessExclusive,
    }
}

/// Whether a statement that names the relation locks it. No other session's lock can conflict on a
/// temporary table or a virtual relation. A sequence has [its own rule](lock_sequence).
pub fn is_lockable(relation: &Relation) -> bool {
    !relation.is_temporary() && !relation.is_virtual() && relation.sequence.is_none()
}

/// The lock key of a table. It is shorter than any row key, so the two cannot collide.
pub(super) fn lock_key(relation: Oid) -> Bytes {
    Bytes::copy_from_slice(&relation.to_be_bytes())
}

/// Whether the statement writes or locks rows.
pub fn takes_row_locks(plan: &Statement) -> bool {
    plan.relations.iter().any(|used| used.access != Access::Select)
}

/// Locks the relations that a plan names.
pub async fn lock_plan(environment: &StatementEnvironment, plan: &Statement) -> SqlResult<Changes> {
    let mut changes = Changes::None;
    for mode in [Mode::RowExclusive, Mode::RowShare, Mode::AccessShare] {
        let in_mode = plan.relations.iter().filter(|used| {
            mode == match used.access {
                Access::Insert | Access::Update | Access::Delete => Mode::RowExclusive,
                Access::Lock => Mode::RowShare,
                Access::Select => Mode::AccessShare,
            }
        });
        for used in in_mode.filter(|used| is_lockable(&used.relation)) {
            let locked = lock_table(environment, used.relation.oid, mode, Wait::Queue).await?;
            changes = changes.max(locked.unwrap_or(Changes::None));
        }
    }
    Ok(changes)
}

/// As [`lock_plan`], but blocks the thread of a running function.
pub fn lock_plan_in_function(
    environment: &StatementEnvironment,
    plan: &Statement,
) -> SqlResult<Changes> {
    block_on_lock(&environment.services, lock_plan(environment, plan))
}

/// Whether the table's lock must be requested.
pub(super) fn lacks_lock(environment: &StatementEnvironment, relation: Oid, mode: Mode) -> bool {
    // No other session sees a table that this transaction has created, so no other node is asked.
    let is_needless = !mode.is_weak()
        && environment.services.node.others_commit()
        && is_created(&environment.catalog, relation);
    !is_needless && !environment.transaction.locks.holds(&relation.to_be_bytes(), mode)
}

/// Locks one table. Returns `None` if the lock is busy and `wait` forbids waiting.
pub async fn lock_table(
    environment: &StatementEnvironment,
    relation: Oid,
    mode: Mode,
    wait: Wait,
) -> SqlResult<Option<Changes>> {
    if lacks_lock(environment, relation, mode)
        && acquire_locks(environment, &[lock_key(relation)], mode, wait).await? == Outcome::Busy
    {
        return Ok(None);
    }
    check_locked_table(environment, relation, mode).map(Some)
}

/// Locks a table that the executor reaches indirectly, such as a partition or the table that a
/// foreign key references.
pub(crate) fn lock_table_in_place(
    environment: &StatementEnvironment,
    relation: &Relation,
    mode: Mode,
) -> SqlResult<()> {
    if !environment.transaction.is_locking() || !is_lockable(relation) {
        return Ok(());
    }
    acquire_in_place(environment, &[lock_key(relation.oid)], mode, Awaited::Keys)?;
    if let Changes::Definitions(oid) = check_locked_table(environment, relation.oid, mode)? {
        environment.attempt.note_outdated(false);
        return Err(relation_changed(environment, oid));
    }
    Ok(())
}

/// Takes the lock under which a transaction draws or sets the values of a sequence. Only ALTER
/// SEQUENCE and a restart conflict with it: they could otherwise make the sequence repeat the values
/// that others draw before they commit.
pub fn lock_sequence(environment: &StatementEnvironment, sequence: Oid) -> SqlResult<()> {
    let mode = Mode::RowExclusive;
    if environment.transaction.is_locking() && lacks_lock(environment, sequence, mode) {
        acquire_in_place(environment, &[lock_key(sequence)], mode, Awaited::Keys)?;
    }
    Ok(())
}

/// Returns the keys of the descriptors that changed between `known_at` and `latest`. Only the
/// descriptors of `relation` and its descendants are checked.
fn changed_descriptors(
    services: &Services,
    catalog: &Catalog,
    relation: Oid,
    known_at: Timestamp,
    latest: Timestamp,
) -> SqlResult<Vec<Bytes>> {
    let storage = &services.storage;
    if latest.min(storage.catalog_changed_at()) <= known_at {
        return Ok(Vec::new());
    }
    let key = |oid| key_in(catalog.database, catalog::descriptor_key(oid));
    let keys: Vec<Bytes> = catalog.with_descendants(relation).into_iter().map(key).collect();
    let changed = storage.changed_keys(&keys, known_at, latest).map_err(errors::from_read)?;
    Ok(changed.iter().map(|one| keys[one.position].clone()).collect())
}

/// Whether the relation was redefined after the timestamp `known_at` in a way that matters to a
/// statement that locks it in `mode`.
///
/// For a query or DML statement, changes by VALIDATE CONSTRAINT and COMMENT are ignored: the
/// statement's lock does not block those commands, and the statement cannot always load a newer
/// catalog. For a DDL statement every change counts. The statement would otherwise write back a
/// descriptor based on the old one, and undo the change.
fn is_redefined(
    services: &Services,
    catalog: &Catalog,
    (relation, mode): (Oid, Mode),
    known_at: Timestamp,
    latest: Timestamp,
) -> SqlResult<bool> {
    let read = |key: &Bytes, tau: Timestamp| -> SqlResult<Option<Relation>> {
        let stored = services.storage.get(key, tau).map_err(errors::from_read)?;
        Ok(match stored.and_then(|bytes| Descriptor::decode(&bytes)) {
            Some(Descriptor::Relation(found)) => Some(found.without_annotations()),
            _ => None,
        })
    };
    for key in changed_descriptors(services, catalog, relation, known_at, latest)? {
        let old = read(&key, known_at)?;
        if !mode.is_weak() || old.is_none() || old != read(&key, latest)? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Whether the statement would write or lock rows in a table whose definition has changed since the
/// transaction took its snapshot. Always false under READ COMMITTED.
pub fn writes_redefined_table(
    environment: &StatementEnvironment,
    plan: &Statement,
) -> SqlResult<bool> {
    if environment.transaction.is_read_committed() {
        return Ok(false);
    }
    let (snapshot, latest) =
        (environment.transaction.tau_start(), environment.services.committer.readable_up_to());
    for used in plan.relations.iter().filter(|used| used.access != Access::Select) {
        if !changed_descriptors(
            &environment.services,
            &environment.catalog,
            used.relation.oid,
            snapshot,
            latest,
        )?
        .is_empty()
        {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Checks what has changed in a newly locked table since the statement's snapshot. This applies
/// only under READ COMMITTED. At other isolation levels, COMMIT detects a changed definition.
fn check_locked_table(
    environment: &StatementEnvironment,
    relation: Oid,
    mode: Mode,
) -> SqlResult<Changes> {
    if !environment.transaction.is_read_committed() {
        return Ok(Changes::None);
    }
    let latest = environment.transaction.tau_start();
    if is_redefined(
        &environment.services,
        &environment.catalog,
        (relation, mode),
        environment.attempt.catalog_at(),
        latest,
    )? {
        return Ok(Changes::Definitions(relation));
    }
    if let Some(mut timestamps) =
        environment.transaction.timestamps().filter(|_| mode >= Mode::RowExclusive)
    {
        timestamps.note_definition(TableId(relation), Some(latest));
    }
    Ok(if latest > environment.snapshot() { Changes::Rows } else { Changes::None })
}
