//! A session's transaction in locking mode: its statements' snapshots and catalogs, the table locks
//! of its utility statements, and its validation at COMMIT.

use std::sync::Arc;
use std::time::Instant;

use commit::CommitFailure;
use commit::revalidation::Invalid;
use commit::snapshots::Age;
use locks::{Mode, Wait};
use protocol::threshold::Threshold;
use protocol::transaction::Refusal;
use protocol::{Timestamp, TransactionId};
use types::{Datum, Oid, SqlResult};

use crate::errors;
use crate::execution::ddl::conflict_errors::relation_changed;
use crate::execution::environment::StatementEnvironment;
use crate::execution::environment::times::StatementTimes;
use crate::execution::lock_visibility::move_past_ddl;
use crate::execution::locking::tables::{Changes, is_lockable, lock_plan, lock_table};
use crate::execution::mark::not_repeatable;
use crate::execution::prepared::Prepared;
use crate::execution::restart::MAXIMUM_ATTEMPTS;
use crate::execution::session_cell::SessionCell;
use crate::governor::Governor;
use crate::services::{Services, interruptible};
use crate::session::Session;
use crate::session::block_state::BlockState;
use crate::session::ddl_merge::{mergeable_tables, stored_descriptor};
use crate::session::execute::run_blocking;
use crate::session::snapshot::{may_reload_catalog, statement_environment};
use crate::session::table_probes::check_unwritten;
use crate::shortcuts::Shortcut;
use crate::transaction::Transaction;

/// At COMMIT, a READ COMMITTED transaction is checked for conflicts directly on the connection task
/// if it has at most this many keys and ranges. The check runs on a worker thread if there are
/// more, if the transaction is at least a second old, or if storage is remote.
const INLINE_CLAIMS: Threshold = Threshold::new(64, 1..=4);

/// Advances a READ COMMITTED transaction's snapshot, so that it includes every commit that has been
/// acknowledged so far.
pub(super) async fn refresh_snapshot(
    services: &Services,
    governor: &Governor,
    block: &BlockState,
    transaction: &Transaction,
) -> SqlResult<()> {
    let least =
        block.last_commit().max(transaction.tau_start()).max(transaction.lock_horizon.wanted());
    let reads = transaction.uncertain_reads();
    let fresh = std::pin::pin!(services.committer.fresh_snapshot_for(least, reads));
    transaction.read_up_to(interruptible::check_on_wake(fresh, || governor.check()).await?);
    transaction.timestamps().into_iter().for_each(|mut all| all.note_refresh());
    Ok(())
}

/// Reloads a READ COMMITTED transaction's catalog as of its current snapshot, and applies the
/// transaction's own DDL to it.
pub fn follow_catalog(session: &mut Session, transaction: &Transaction) -> SqlResult<()> {
    let Some(mut timestamps) = transaction.timestamps() else { return Ok(()) };
    let (services, latest) = (&session.services, transaction.tau_start());
    if !session.functions.is_active() {
        timestamps.begin_client_statement(latest);
    }
    if latest.min(services.storage.catalog_changed_at()) > timestamps.catalog() {
        let Some(block) = session.block.get_mut() else {
            return Ok(());
        };
        let shared = services.catalog_of(session.cell.database_oid(), latest)?;
        block.reload_catalog(session.cell.temporary.over(shared))?;
    }
    timestamps.set_catalog(latest);
    Ok(())
}

/// After a lock wait, moves the statement's snapshot past the commits of the transactions that it
/// waited for. The statement must not have run yet, or must have been undone. Returns a new
/// environment if the catalog has changed.
pub async fn catch_up_statement(
    session: &mut Session,
    environment: &StatementEnvironment,
    changes: Changes,
) -> SqlResult<Option<Arc<StatementEnvironment>>> {
    let transaction = &environment.transaction;
    transaction.read_up_to(session.services.committer.readable_up_to());
    follow_catalog(session, transaction)?;
    if Arc::ptr_eq(&session.current_catalog()?, &environment.catalog) {
        environment.attempt.set_snapshot(transaction.tau_start());
        transaction
            .timestamps()
            .into_iter()
            .for_each(|all| environment.attempt.set_catalog_at(all.catalog()));
        return match changes {
            Changes::Definitions(oid) => Err(relation_changed(environment, oid)),
            Changes::None | Changes::Rows => Ok(None),
        };
    }
    replace_environment(session, environment).await.map(Some)
}

/// Advances the snapshot of a REPEATABLE READ or SERIALIZABLE transaction if concurrent DDL has
/// changed a table that the transaction is about to write. With the old snapshot, the transaction's
/// COMMIT would conflict with that DDL. Returns the statement's new environment, or `None` if the
/// snapshot cannot be advanced, for example because the transaction has already written, or has
/// read something that has since changed.
pub(super) async fn move_past_concurrent_ddl(
    session: &mut Session,
    environment: &Arc<StatementEnvironment>,
) -> SqlResult<Option<Arc<StatementEnvironment>>> {
    if session.functions.is_active() || !may_reload_catalog(&session.block, &session.portals) {
        return Ok(None);
    }
    let horizon = session
        .services
        .committer
        .readable_up_to()
        .max(environment.transaction.lock_horizon.wanted());
    let old = Arc::clone(environment);
    let work = move || move_past_ddl(&old.services, &old.transaction, &old.catalog, horizon);
    let reloaded = run_blocking(session, work).await?;
    let Some((reloaded, block)) = reloaded.zip(session.block.get_mut()) else { return Ok(None) };
    block.reload_catalog(session.cell.temporary.over(reloaded))?;
    replace_environment(session, environment).await.map(Some)
}

/// A new environment for the same statement, with the transaction's current catalog.
async fn replace_environment(
    session: &mut Session,
    environment: &StatementEnvironment,
) -> SqlResult<Arc<StatementEnvironment>> {
    session.block.set_snapshot_current(true);
    let mut replaced = statement_environment(session).await?;
    if let Some(replaced) = Arc::get_mut(&mut replaced) {
        replaced.interrupts.set_statement_timeout(environment.interrupts.statement_timeout());
        replaced.times =
            StatementTimes::new(replaced.times.transaction(), environment.times.statement());
        replaced.inherit_view(environment);
    }
    Ok(replaced)
}

/// Locks the tables of the statement that EXPLAIN ANALYZE will run. Returns an environment that has
/// their definitions as they are after any wait.
pub async fn lock_for_explain(
    session: &mut Session,
    (prepared, parameters): (&Arc<Prepared>, &[Datum]),
    mut environment: Arc<StatementEnvironment>,
) -> SqlResult<Arc<StatementEnvironment>> {
    if session.block.get().is_some_and(|block| matches!(block.age(), Age::At(_))) {
        return Ok(environment);
    }
    for _ in 0..MAXIMUM_ATTEMPTS {
        let (prepared, values, current) =
            (Arc::clone(prepared), parameters.to_vec(), Arc::clone(&environment));
        let plan =
            run_blocking(session, move || prepared.plan_again_for(&values, &current)).await?;
        let changes = session.client.wait_for_lock(lock_plan(&environment, &plan)).await?;
        if changes == Changes::None {
            return Ok(environment);
        }
        if let Some(replaced) = catch_up_statement(session, &environment, changes).await? {
            environment = replaced;
        }
    }
    Err(not_repeatable())
}

/// Takes table locks for a utility statement. Returns `false` if the catalog changed meanwhile:
/// the caller must then resolve its names again in a new environment.
pub async fn lock_relations(
    session: &mut Session,
    environment: &StatementEnvironment,
    relations: &[(Oid, Mode)],
    wait: Wait,
) -> SqlResult<bool> {
    let mut changes = Changes::None;
    for (oid, mode) in relations {
        let Some(relation) = environment.catalog.relation(*oid).filter(|one| is_lockable(one))
        else {
            continue;
        };
        let locked =
            session.client.wait_for_lock(lock_table(environment, *oid, *mode, wait)).await?;
        changes = changes.max(locked.ok_or_else(|| errors::relation_is_locked(&relation.name))?);
    }
    Ok(changes == Changes::None
        || catch_up_statement(session, environment, changes).await?.is_none())
}

/// Updates the descriptors of tables that a READ COMMITTED transaction has written with what has
/// changed in them up to its last snapshot. Background jobs, for example, take no table locks.
fn merge_descriptors(session: &mut Session, transaction: &Transaction) -> SqlResult<()> {
    if !session.block.catalog().is_some_and(|own| catalog::own_changes::exist(own)) {
        return Ok(());
    }
    follow_catalog(session, transaction)?;
    let catalog = session.current_catalog()?;
    for (key, table) in mergeable_tables(&catalog) {
        catalog.check_writable(table, None)?;
        if let Some(merged) = stored_descriptor(&catalog, table) {
            transaction.update_written(&key, |value| *value = merged);
        }
        transaction.timestamps().into_iter().for_each(|mut all| all.note_merged(key.clone()));
    }
    Ok(())
}

/// Checks a READ COMMITTED transaction for conflicts. For each statement, the check covers the
/// commits between that statement's snapshot and the transaction's last snapshot. The adjudicators
/// check the commits after the last snapshot, at COMMIT.
pub(super) async fn validate_statements(
    session: &mut Session,
    transaction: &Arc<Transaction>,
) -> SqlResult<Result<(), Refusal>> {
    transaction.seal();
    if let Err(error) = merge_descriptors(session, transaction) {
        session.retry.set_lost_to_ddl(true);
        return Err(error);
    }
    let tau = transaction.tau_start();
    let earlier =
        transaction.timestamps().map(|all| (all.count_before(tau), all.tables_before(tau)));
    let Some((count @ 1.., tables)) = earlier else { return Ok(Ok(())) };
    let (storage, shared) = (Arc::clone(&session.services.storage), Arc::clone(transaction));
    let validate = move || {
        let validated = shared.timestamps().map(|all| all.validate(&storage, tau));
        match validated.transpose() {
            Ok(grown) => {
                shared.guard_grown_gaps(grown.unwrap_or_default());
                Ok(Ok(()))
            }
            Err(Invalid::Refused(refusal)) => Ok(Err(refusal)),
            Err(Invalid::Read(error)) => Err(errors::from_read(error)),
        }
    };
    let is_short = session.block.get().is_some_and(|block| block.elapsed().as_secs() == 0);
    let is_inline = Shortcut::InlineValidation.is_on()
        && count <= INLINE_CLAIMS.get()
        && is_short
        && !session.services.storage.is_remote();
    let validated = match is_inline {
        true => validate()?,
        false => run_blocking(session, validate).await?,
    };
    if validated.is_err() {
        return Ok(validated);
    }
    Ok(check_unwritten(&session.services, &session.cell, transaction, tables).await)
}

/// Records this transaction's commit timestamp with its locks, so that the next holders of those
/// locks see the commit. If the commit's outcome is unknown, records the current time instead.
pub(super) fn note_commit(
    services: &Services,
    transaction: &Transaction,
    result: &Result<Timestamp, CommitFailure>,
) {
    match result {
        Ok(tau) => transaction.locks.raise_horizon(*tau),
        Err(CommitFailure::Unknown { .. }) => {
            transaction.locks.raise_horizon(services.clock.now().latest)
        }
        Err(CommitFailure::Refused(_)) => {}
    }
}

/// Lets the commit `id`, which is about to be submitted, release the transaction's row locks.
pub(super) fn release_with_commit(
    services: &Services,
    transaction: &Transaction,
    id: TransactionId,
) {
    if services.node.others_commit() {
        transaction.locks.release_with_commit(id);
    }
}

/// Waits until other nodes have applied this session's lock requests and releases. A client can
/// then assume that these requests and releases take effect before anything that it does next. In
/// another region, the release after a commit and the locks of an optimistic transaction are exempt.
pub async fn settle_locks(services: &Services, cell: &SessionCell) {
    if let Some(handle) = cell.unsettled_locks() {
        let began = Instant::now();
        Box::pin(handle.settled()).await;
        cell.trace
            .count_at_reply(|costs| services.diagnosis.count_if_distant(costs, began.elapsed()));
    }
}
