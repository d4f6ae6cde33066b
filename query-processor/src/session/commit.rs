//! Commits or rolls back the session's transaction.

use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

use commit::amend::Additions;
use commit::reclaim::reclaim_key;
use commit::staged::staging::StagedCommit;
use commit::{CommitFailure, SessionCommit, outcome};
use executor::environment::DeferredCheck;
use protocol::Timestamp;
use protocol::key::{OUTCOME_TABLE, STAGED_TABLE};
use protocol::transaction::{CommitRequest, Refusal};
use types::{SqlError, SqlResult, sqlstate};

use crate::errors;
use crate::execution::audit::Outcome;
use crate::execution::ddl::conflict_errors::describe_relation_conflict;
use crate::execution::environment::describe_key;
use crate::execution::session_cell::SessionCell;
use crate::services::{Services, advisory, interruptible, temporary_rows};
use crate::session::Session;
use crate::session::admission::{CommitGrowth, count_temporary_objects};
use crate::session::block::{Block, BlockKind};
use crate::session::block_state::BlockState;
use crate::session::ddl::{apply_on_commit_actions, collectable_prefixes};
use crate::session::ddl_merge::Merge;
use crate::session::execute::run_blocking;
use crate::session::failures::finding_of;
use crate::session::large_commit::{
    abort_staged, check_not_reclaimed, resolve_staged, revalidation_scope, stage_commit,
};
use crate::session::local_commit::LocalCommit;
use crate::session::locking::{note_commit, release_with_commit, validate_statements};
use crate::session::snapshot::statement_environment;
use crate::session::stale_reads::{must_reach_all_nodes, reach_all_nodes};
use crate::session::standby::wait_for_standby;
use crate::session::table_locks::{note_refusal, order_against_ddl, wait_for_leases};
use crate::statistics::activity::LiveSession;
use crate::statistics::database::Counter;
use crate::transaction::{Transaction, notify};

/// These counters are registered once, to keep the metric lookup off the commit path.
static READ_ONLY_COMMITTED: LazyLock<metrics::Counter> = LazyLock::new(
    || metrics::counter!("quorate_txn_total", "type" => "ro", "outcome" => "committed"),
);
static READ_WRITE_COMMITTED: LazyLock<metrics::Counter> = LazyLock::new(
    || metrics::counter!("quorate_txn_total", "type" => "rw", "outcome" => "committed"),
);
static COMMIT_SECONDS: LazyLock<metrics::Histogram> =
    LazyLock::new(|| metrics::histogram!("quorate_txn_commit_seconds"));

/// Commits or rolls back an implicit block. An explicit one stays open.
pub async fn finish_implicit(session: &mut Session) -> SqlResult<()> {
    if !session.block.is_open() || session.block.is_explicit() {
        return Ok(());
    }
    if session.block.is_failed() {
        roll_back(session);
        return Ok(());
    }
    commit(session).await
}

/// Rolls back the open block, if any.
pub fn roll_back(session: &mut Session) {
    let Some(block) = session.block.end() else { return };
    session.retry.losses.note_rollback();
    session.live.set_snapshot_time(None);
    session.portals.end_transaction(false, &session.cell);
    end_xid(&session.cell, &session.live);
    if let Some(transaction) = block.transaction() {
        transaction.release_locks();
        let garbage = collectable_prefixes(&session.cell, transaction.flushed_prefixes());
        if !garbage.is_empty() {
            session.services.node.rows_dropped(garbage);
        }
    }
    session.cell.transaction_ended(false);
    forget_returned_records(session);
    session.cell.audit.transaction_ended(&session.services, Outcome::RolledBack);
    session.live.counters().add(Counter::Rollbacks, 1);
    metrics::counter!("quorate_txn_total", "type" => "any", "outcome" => "rolled back")
        .increment(1);
}

/// A `record` value outlives its transaction only in a running procedure or a WITH HOLD cursor.
fn forget_returned_records(session: &Session) {
    if !session.functions.is_active() && session.portals.iter().next().is_none() {
        session.cell.returned_records.clear();
    }
}

/// Commits the open transaction block. On an error the transaction is rolled back, unless the error
/// is SQLSTATE 08007, which means that the outcome is unknown. Only deferred triggers queue for a
/// thread.
pub async fn commit(session: &mut Session) -> SqlResult<()> {
    let growth = CommitGrowth::of(session);
    if let Err(error) = growth.admit(session) {
        growth.settle(session, false);
        roll_back(session);
        return Err(error);
    }
    let listening = begin_listening(&session.services, &session.cell, &mut session.block);
    let is_cluster_wide = must_reach_all_nodes(&session.services, &session.block);
    let (mut notification_key, mut local) = (None, LocalCommit::default());
    let was_committing = session.admission.set_committing(true);
    let result = try_commit(session, &mut notification_key, &mut local).await;
    session.admission.set_committing(was_committing);
    match (&notification_key, &result) {
        (None, _) => {}
        (Some(_), Ok(())) => Box::pin(deliver_notifications(&session.services)).await,
        // The transaction may have committed, so its notifications may still arrive.
        (Some(_), Err(error)) if error.sqlstate() == sqlstate::TRANSACTION_RESOLUTION_UNKNOWN => {}
        (Some(key), Err(_)) => session.services.shared.notifications.refused(key),
    }
    if let (Err(_), Some(channels)) = (&result, listening) {
        session.services.shared.notifications.restore(
            &session.services,
            session.cell.mailbox(),
            channels,
        );
    }
    growth.settle(session, result.is_ok());
    match &result {
        Ok(()) => {
            session.retry.losses.note_commit();
            apply_committed_ddl(&session.services, &session.cell, &mut session.block);
            if let Some(transaction) = session.block.end().as_ref().and_then(Block::transaction) {
                transaction.release_locks();
            }
            session.live.set_snapshot_time(None);
            session.portals.end_transaction(true, &session.cell);
            end_xid(&session.cell, &session.live);
            session.cell.transaction_ended(true);
            forget_returned_records(session);
            session.cell.audit.transaction_ended(&session.services, Outcome::Committed);
            session.live.counters().add(Counter::Commits, 1);
            if is_cluster_wide {
                Box::pin(reach_all_nodes(&session.services, &session.block)).await;
            }
        }
        Err(error) => {
            local.undo(session, error);
            if error.sqlstate() == sqlstate::TRANSACTION_RESOLUTION_UNKNOWN {
                session.cell.audit.transaction_ended(&session.services, Outcome::Unknown);
            }
            roll_back(session);
        }
    }
    result
}

/// Updates non-transactional state after a transaction with DDL has committed. Saves the
/// definitions of the session's temporary objects, forgets the cached values of dropped sequences,
/// starts the new background jobs, and schedules garbage collection of the rows of dropped objects.
fn apply_committed_ddl(services: &Services, cell: &SessionCell, block: &mut BlockState) {
    let Some(block) = block.get_mut() else { return };
    if let Some(catalog) = block.catalog().filter(|_| block.defines_temporary()) {
        cell.temporary.keep(catalog);
    }
    // Forget the cached values of dropped sequences only. A sequence that still exists keeps them.
    let is_dropped = |oid: &_| block.catalog().is_none_or(|after| after.relation(*oid).is_none());
    for sequence in block.changed_objects().iter().copied().filter(is_dropped) {
        services.shared.sequences.forget(sequence);
    }
    if block.has_jobs() {
        services.jobs.wake();
    }
    let mut drops = block.take_drops();
    let abandoned = block.transaction().map(|open| open.abandoned_prefixes());
    if let Some(abandoned) = abandoned.filter(|prefixes| !prefixes.is_empty()) {
        drops.extend(collectable_prefixes(cell, abandoned));
    }
    temporary_rows::discard(services, drops);
}

/// Applies the transaction's LISTEN and UNLISTEN. Returns the previous channels, to be restored if
/// the commit fails.
fn begin_listening(
    services: &Arc<Services>,
    cell: &SessionCell,
    block: &mut BlockState,
) -> Option<BTreeMap<String, Timestamp>> {
    let changes = block.get_mut()?.take_listening();
    if changes.is_empty() {
        return None;
    }
    let notifications = Arc::clone(&services.shared.notifications);
    Some(notifications.change(services, cell.mailbox(), &changes))
}

fn fold_notifications(
    session: &mut Session,
    transaction: &Transaction,
) -> SqlResult<Option<bytes::Bytes>> {
    let (process_id, database) = (session.process_id(), session.cell.database_oid());
    let key = notify::fold(&session.services, transaction, process_id, database)?;
    if let Some(key) = &key {
        session.services.shared.notifications.committing(key.clone());
    }
    Ok(key)
}

async fn deliver_notifications(services: &Arc<Services>) {
    let notifications = Arc::clone(&services.shared.notifications);
    if let Err(error) = notifications.deliver(Arc::clone(services)).await {
        // Only log the error: the transaction has committed, and the next periodic delivery sends
        // its notifications.
        tracing::warn!(%error, "could not read notifications");
    }
}

/// Commits a transaction that has no writes. If it has asked for a transaction id, the outcome is
/// stored under that id; otherwise there is nothing to do.
async fn commit_xid(services: &Services, cell: &SessionCell) -> SqlResult<()> {
    match cell.xid() {
        Some(xid) => Box::pin(outcome::commit_read_only(&services.committer, xid)).await,
        None => Ok(()),
    }
}

/// Validates and submits the transaction. Sets `notification_key` to the key of its
/// notifications, if it has any.
async fn try_commit(
    session: &mut Session,
    notification_key: &mut Option<bytes::Bytes>,
    local: &mut LocalCommit,
) -> SqlResult<()> {
    if !session.block.is_open() {
        return Ok(());
    }
    let Some(transaction) = session.block.transaction().cloned() else {
        return commit_xid(&session.services, &session.cell).await;
    };
    // The transaction may have taken a session-level advisory lock, which stays held after it ends.
    // The session's later snapshots, even those with bounded staleness, must then include the
    // commits of the lock's earlier holders.
    session.block.advance_last_commit(transaction.lock_horizon.wanted());
    let age_limit = session.services.config.transaction_age;
    if session.block.get().is_some_and(|block| block.elapsed() >= age_limit) {
        return Err(errors::transaction_too_old(age_limit));
    }
    let has_temporary = session.block.catalog().is_some_and(|all| all.has_temporary_objects());
    if transaction.has_only_read() && !has_temporary {
        // The transaction may have dropped the last temporary object.
        count_temporary_objects(session)?;
        READ_ONLY_COMMITTED.increment(1);
        return commit_xid(&session.services, &session.cell).await;
    }
    let staged = prepare_commit(session, &transaction, has_temporary, local).await?;
    *notification_key = fold_notifications(session, &transaction)?;
    if staged.is_none() && !transaction.has_effects() {
        READ_ONLY_COMMITTED.increment(1);
        return commit_xid(&session.services, &session.cell).await;
    }
    if staged.is_none() && session.services.node.commits_are_paused() {
        Box::pin(wait_for_standby(&session.services, &session.governor, &session.block)).await?;
    }
    let mut id = transaction.id(session.services.clock.now().latest);
    let mut request = transaction.commit_request();
    let mut merge = Merge::prepare(session, &transaction, &request).filter(|_| staged.is_none());
    match &staged {
        None => order_against_ddl(session, &transaction, &mut request).await?,
        Some(_) => transaction.tables.add_checks(&*session.current_catalog()?, &mut request),
    }
    if let Some(probe) = transaction.reclaim_probe(request.tau_start)
        && let Err(refusal) =
            Box::pin(check_not_reclaimed(&session.services, &transaction, probe)).await
    {
        return Err(refusal_error(session, &transaction, refusal)?);
    }
    let started = Instant::now();
    let result = loop {
        let result = submit(session, &transaction, request, staged.as_ref()).await?;
        let (Err(CommitFailure::Refused(refusal)), Some(merge)) = (&result, &mut merge) else {
            break result;
        };
        request = match Box::pin(merge.next_request(session, refusal.clone())).await? {
            Ok(merged) => merged,
            Err(refusal) => break Err(CommitFailure::Refused(refusal)),
        };
        id = request.id;
        Box::pin(wait_for_leases(session, &transaction, &request)).await?;
    };
    count_commit_wait(session, started.elapsed());
    note_commit(&session.services, &transaction, &result);
    match result {
        Ok(tau) => {
            session.block.advance_last_commit(tau);
            READ_WRITE_COMMITTED.increment(1);
            if let Some(staged) = staged {
                Box::pin(resolve_staged(session, staged, tau)).await;
            }
            Ok(())
        }
        Err(CommitFailure::Refused(refusal)) => {
            if let Some(staged) = staged {
                Box::pin(abort_staged(session, staged, &refusal)).await;
            }
            Err(refusal_error(session, &transaction, refusal)?)
        }
        Err(CommitFailure::Unknown { reason, .. }) => {
            metrics::counter!("quorate_txn_total", "type" => "rw", "outcome" => "unknown")
                .increment(1);
            let id = session.cell.xid().map_or(id, |xid| protocol::TransactionId(xid.to_uuid()));
            Err(errors::outcome_unknown(id, &reason))
        }
    }
}

fn count_commit_wait(session: &Session, waited: Duration) {
    COMMIT_SECONDS.record(waited);
    session.cell.trace.count(|costs| {
        costs.commit_wait += waited;
        session.services.diagnosis.count_if_distant(costs, waited);
    });
}

/// Submits the transaction's commit request, and waits for the outcome.
async fn submit(
    session: &mut Session,
    transaction: &Transaction,
    request: CommitRequest,
    staged: Option<&StagedCommit>,
) -> SqlResult<Result<Timestamp, CommitFailure>> {
    let (services, tau_start) = (&session.services, request.tau_start);
    let (process_id, governor) = (session.process_id(), &session.governor);
    let _admitted = services.reservations.admit(process_id, &request, || governor.check()).await?;
    let xid = session.cell.xid();
    let xid = xid.map(|xid| outcome::check_undecided(&services.committer, xid, tau_start));
    let additions = Additions { staged, xid: xid.transpose()?, lock_checks: None };
    let scope = revalidation_scope(services, &session.cell, transaction, &request)?;
    let origin = session.cell.trace.origin(&request.schema);
    if staged.is_none() {
        release_with_commit(services, transaction, request.id);
    }
    let commit =
        SessionCommit { session: Some(session.process_id()), request, scope, retries: true };
    let acknowledgement = services.commit_for(commit, additions, origin);
    Ok(match services.node.others_commit() {
        true => interruptible::commit(acknowledgement, || governor.check()).await,
        false => acknowledgement.await,
    })
}

/// Runs the steps that precede building the commit request: deferred constraint checks, ON COMMIT
/// actions, validation under READ COMMITTED, and the writes of local tables. If the transaction is
/// large, also stages its writes and returns the staged commit.
async fn prepare_commit(
    session: &mut Session,
    transaction: &Arc<Transaction>,
    has_temporary: bool,
    local: &mut LocalCommit,
) -> SqlResult<Option<StagedCommit>> {
    transaction.finish_statement();
    // Checks and triggers may queue further ones. Those that lock the group of an exclusion
    // constraint run last, because other commits wait for these locks.
    while transaction.deferred_count() > 0 {
        let mut deferred = transaction.take_deferred(|check| check.group.is_none());
        if deferred.is_empty() {
            deferred = transaction.take_deferred(|_| true);
        }
        Box::pin(run_deferred_checks(session, deferred)).await?;
        transaction.finish_statement();
    }
    session.cell.audit.check_complete()?;
    if has_temporary {
        Box::pin(apply_on_commit_actions(session, transaction)).await?;
    }
    count_temporary_objects(session)?;
    if transaction.is_read_committed()
        && let Err(refusal) = Box::pin(validate_statements(session, transaction)).await?
    {
        return Err(refusal_error(session, transaction, refusal)?);
    }
    if has_temporary || session.block.get().is_some_and(Block::defines_temporary) {
        Box::pin(local.write(session, transaction)).await?;
    }
    let staged = match transaction.is_large(&session.services) {
        true => Some(Box::pin(stage_commit(session, transaction)).await?),
        false => None,
    };
    staged.transpose().or_else(|refusal| Err(refusal_error(session, transaction, refusal)?))
}

/// Runs deferred constraint checks and triggers on a worker thread. Triggers run the user's code,
/// so they wait for a thread like a statement.
async fn run_deferred_checks(session: &mut Session, checks: Vec<DeferredCheck>) -> SqlResult<()> {
    let environment = statement_environment(session).await?;
    let has_triggers = checks.iter().any(|check| check.trigger.is_some());
    let was_committing = session.admission.set_committing(!has_triggers);
    let result =
        run_blocking(session, move || executor::run_all_deferred(&*environment, &checks)).await;
    session.admission.set_committing(was_committing);
    result
}

/// Handles a refused commit: counts it in the statistics, records its cause for a later retry, and
/// returns the error to send to the client.
fn refusal_error(
    session: &mut Session,
    transaction: &Transaction,
    refusal: Refusal,
) -> SqlResult<SqlError> {
    if let Refusal::Data { table, key, .. } = &refusal {
        match *table {
            OUTCOME_TABLE => return Ok(outcome::declared_aborted()),
            STAGED_TABLE => return Ok(errors::staged_commit_expired()),
            _ if advisory::is_fence(key) => return Ok(advisory::lost()),
            _ if key.starts_with(&reclaim_key(&[])) => return Ok(errors::rows_reclaimed()),
            _ => {}
        }
    }
    let kind = match refusal {
        Refusal::Schema { .. } => "schema",
        _ => "data",
    };
    metrics::counter!("quorate_txn_conflicts_total", "kind" => kind).increment(1);
    metrics::counter!("quorate_txn_total", "type" => "rw", "outcome" => "refused").increment(1);
    if let Refusal::Data { key, .. } | Refusal::Fenced { key, .. } = &refusal {
        session.services.hot_keys.note_contention(key);
        session.retry.note_conflict(key.clone());
    }
    session.block.refresh_privileges(&session.services)?;
    let (catalog, role) = (session.current_catalog()?, session.cell.current_user().0);
    let formats = session.cell.with_settings(|settings| Arc::clone(settings.formats()));
    let error = errors::from_refusal(refusal.clone(), |table, key| {
        let oid = crate::services::commit::relation_of(table);
        if matches!(refusal, Refusal::Schema { .. }) && catalog.committed().relation(oid).is_some()
        {
            let is_locked = transaction.tables.locked_ids().contains(&table);
            return Some(describe_relation_conflict(&catalog, oid, is_locked));
        }
        // The transaction may have dropped the table.
        describe_key(&catalog, role, table, key, &formats)
            .or_else(|| describe_key(catalog.committed(), role, table, key, &formats))
    });
    let error = note_refusal(&session.block, &mut session.retry, transaction, &refusal, error);
    Ok(session.cell.trace.explained(error, finding_of(&refusal, transaction)))
}

/// Commits or rolls back in the middle of a statement, and opens an implicit transaction block with
/// the same isolation level and read-only mode. Online DDL does this.
pub async fn restart_block(session: &mut Session, commits: bool) -> SqlResult<()> {
    let modes = session.block.modes();
    if commits {
        commit(session).await?;
    } else {
        roll_back(session);
    }
    let now = session.services.now();
    session.block.begin(Block::new(BlockKind::Implicit, modes, now, &session.cell));
    Ok(())
}

/// Releases the transaction's id once it has committed or can no longer commit, so that it is
/// not reported as in progress.
pub fn end_xid(cell: &SessionCell, live: &LiveSession) {
    if cell.take_xid().is_some() {
        live.set_transaction_number(None);
    }
}
