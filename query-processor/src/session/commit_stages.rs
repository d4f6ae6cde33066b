//! The stages of a session's COMMIT. [`try_commit`] runs them in order, and a new mechanism joins one.
//!
//! | stage | does | when it fails |
//! | --- | --- | --- |
//! | 1. [`finish_statements`] | deferred checks, WITH HOLD cursors, ON COMMIT actions, the validation of READ COMMITTED | nothing was submitted |
//! | 2. [`build_request`] | the commit request; a large transaction stages its writes first | the same |
//! | 3. [`wait_for_turn`] | all waits: slow nodes, lagging standbys, DDL leases, reservations | the same |
//! | 4. [`decide`] | submits; after a refusal it may merge DDL, and return to stage 3 | the outcome may be unknown |
//! | 5. [`finish`] | resolves or aborts the staged writes, and reports the outcome | a background job completes it |

use std::pin::pin;
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

use commit::amend::Additions;
use commit::reclaim::reclaim_key;
use commit::staged::staging::StagedCommit;
use commit::{CommitFailure, SessionCommit, outcome, request_at};
use executor::environment::DeferredCheck;
use protocol::key::{OUTCOME_TABLE, STAGED_TABLE};
use protocol::transaction::{CommitRequest, Refusal};
use protocol::{Timestamp, TransactionId};
use types::{SqlError, SqlResult};

use crate::errors;
use crate::execution::ddl::conflict_errors::describe_relation_conflict;
use crate::execution::environment::describe_key;
use crate::logical::replay::deletions;
use crate::services::commit::check_size;
use crate::services::commit::reservations::Admitted;
use crate::services::node::PACED_BYTES_MIN;
use crate::services::running_ids::lease;
use crate::services::{Services, advisory, interruptible};
use crate::session::Session;
use crate::session::admission::count_temporary_objects;
use crate::session::block::Block;
use crate::session::block_state::BlockState;
use crate::session::cursor_rows::finish_held_cursors;
use crate::session::ddl::apply_on_commit_actions;
use crate::session::ddl_merge::Merge;
use crate::session::execute::run_blocking;
use crate::session::failures::finding_of;
use crate::session::large_commit::{
    ValueTurn, abort_staged, check_not_reclaimed, resolve_staged, revalidation_scope,
    wait_for_value_turn,
};
use crate::session::local_commit::LocalCommit;
use crate::session::locking::{note_commit, release_with_commit, validate_statements};
use crate::session::snapshot::statement_environment;
use crate::session::standby::wait_for_standby;
use crate::session::table_locks::{note_refusal, wait_for_leases};
use crate::transaction::{Transaction, notify};

/// A disconnect ends a COMMIT's wait for slow nodes only after this time. A client may close its connection
/// directly after COMMIT, and with process isolation even an immediate admission takes an RPC.
const DISCONNECT_GRACE: Duration = Duration::from_secs(1);

/// These counters are registered once, to keep the metric lookup off the commit path.
static READ_ONLY_COMMITTED: LazyLock<metrics::Counter> = LazyLock::new(
    || metrics::counter!("quorate_txn_total", "type" => "ro", "outcome" => "committed"),
);
static READ_WRITE_COMMITTED: LazyLock<metrics::Counter> = LazyLock::new(
    || metrics::counter!("quorate_txn_total", "type" => "rw", "outcome" => "committed"),
);
static COMMIT_SECONDS: LazyLock<metrics::Histogram> =
    LazyLock::new(|| metrics::histogram!("quorate_txn_commit_seconds"));

/// A transaction that is ready to be submitted.
struct Built {
    request: CommitRequest,
    /// The writes of a large transaction, which `request` publishes.
    staged: Option<Box<StagedCommit>>,
    /// Set if the transaction's DDL may be merged with concurrent changes.
    merge: Option<Box<Merge>>,
}

/// The right to submit a commit. It must be kept until that has ended.
struct Turn {
    _admitted: Admitted,
    began: Instant,
}

/// The outcome of the last request that was submitted.
struct Decision {
    id: TransactionId,
    result: Result<Timestamp, CommitFailure>,
    staged: Option<Box<StagedCommit>>,
}

/// Commits the open block.
pub async fn try_commit(session: &mut Session, local: &mut LocalCommit) -> SqlResult<()> {
    let Some(transaction) = session.block.transaction().cloned() else {
        return commit_xid(&session.services, &session.block).await;
    };
    let mut value_turn = None;
    let built = match finish_statements(session, &transaction, local).await? {
        true => build_request(session, &transaction, &mut value_turn).await?,
        false => None,
    };
    let Some(built) = built else {
        READ_ONLY_COMMITTED.increment(1);
        return commit_xid(&session.services, &session.block).await;
    };
    let turn = wait_for_turn(session, &transaction, &built.request, built.staged.is_some()).await?;
    let decision = decide(session, &transaction, built, turn).await?;
    finish(session, &transaction, decision).await
}

/// Stage 1. Returns `false` if the transaction has only read.
async fn finish_statements(
    session: &mut Session,
    transaction: &Arc<Transaction>,
    local: &mut LocalCommit,
) -> SqlResult<bool> {
    // The transaction may have taken a session-level advisory lock, which stays held after it ends.
    // The session's later snapshots, even those with bounded staleness, must then include the
    // commits of the lock's earlier holders.
    session.block.advance_last_commit(transaction.lock_horizon.wanted());
    let age_limit = session.services.config.transaction_age;
    if session.block.get().is_some_and(|block| block.elapsed() >= age_limit) {
        return Err(errors::transaction_too_old(age_limit));
    }
    if session.portals.unfinished_held().is_some() {
        Box::pin(finish_deferred(session, transaction)).await?;
        Box::pin(finish_held_cursors(session)).await?;
    }
    // The locks of an implicit transaction that writes nothing have protected nothing.
    if !session.block.is_explicit() {
        transaction.forget_unused_locks();
    }
    let has_temporary = session.block.catalog().is_some_and(|all| all.has_temporary_objects());
    if transaction.has_only_read() && !has_temporary {
        // The transaction may have dropped the last temporary object.
        return count_temporary_objects(session).map(|()| false);
    }
    finish_deferred(session, transaction).await?;
    transaction.state.early_writes.check_fetched()?;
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
    Ok(true)
}

/// Runs the deferred checks and triggers.
async fn finish_deferred(session: &mut Session, transaction: &Arc<Transaction>) -> SqlResult<()> {
    transaction.finish_statement();
    transaction.take_passed_checks(|_| true)?;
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
    Ok(())
}

/// Stage 2. Returns `None` if there is nothing to commit.
async fn build_request(
    session: &mut Session,
    transaction: &Arc<Transaction>,
    value_turn: &mut ValueTurn,
) -> SqlResult<Option<Built>> {
    deletions::record(&session.services, transaction)?;
    let staged = match transaction.is_large(&session.services) {
        true => Some(Box::new(Box::pin(stage_writes(session, transaction, value_turn)).await?)),
        false => None,
    };
    notify::fold(
        &session.services,
        transaction,
        session.process_id(),
        session.cell.database_oid(),
    )?;
    if staged.is_none() && !transaction.has_effects() {
        return Ok(None);
    }
    transaction.id(session.services.clock.now().latest);
    let mut request = transaction.commit_request();
    check_size(&session.services, request.writes.size_bytes())?;
    let merge = Merge::prepare(session, transaction, &request).filter(|_| staged.is_none());
    transaction.tables.add_checks(&*session.current_catalog()?, &mut request);
    match check_not_reclaimed(&session.services, transaction, request.tau_start).await {
        Ok(()) => Ok(Some(Built { request, staged, merge })),
        Err(refusal) => Err(refusal_error(session, transaction, refusal)?),
    }
}

/// Other commits wait for a staged transaction, so it has its own long waits before it is staged.
async fn stage_writes(
    session: &mut Session,
    transaction: &Arc<Transaction>,
    value_turn: &mut ValueTurn,
) -> SqlResult<StagedCommit> {
    let mut uses =
        request_at(TransactionId(uuid::Uuid::nil()), transaction.tau_start(), Vec::new());
    uses.schema = transaction.schema_uses();
    transaction.tables.add_checks(&*session.current_catalog()?, &mut uses);
    wait_for_standbys_and_ddl(session, transaction, &uses).await?;
    *value_turn = wait_for_value_turn(session, transaction).await?;
    let (services, own) = (Arc::clone(&session.services), Arc::clone(transaction));
    let staged = run_blocking(session, move || own.stage(&services)).await?;
    staged.or_else(|refusal| Err(refusal_error(session, transaction, refusal)?))
}

/// Stage 3.
async fn wait_for_turn(
    session: &mut Session,
    transaction: &Transaction,
    request: &CommitRequest,
    is_staged: bool,
) -> SqlResult<Turn> {
    if !is_staged {
        let bytes = request.writes.size_bytes();
        if bytes >= PACED_BYTES_MIN && session.services.node.others_commit() {
            Box::pin(wait_for_slow_nodes(session, bytes)).await?;
        }
        wait_for_standbys_and_ddl(session, transaction, request).await?;
    }
    let (began, reservations) = (Instant::now(), &session.services.reservations);
    let admitted = reservations.admit(session.process_id(), request, || session.governor.check());
    Ok(Turn { _admitted: admitted.await?, began })
}

/// Nothing has been submitted yet, so an interrupt or a disconnect aborts the transaction.
async fn wait_for_slow_nodes(session: &mut Session, bytes: usize) -> SqlResult<()> {
    let mut admission = session.services.node.pace(session.process_id(), bytes);
    // A disconnect during the deferred checks has already cancelled the statement.
    if session.client.is_disconnected()
        && tokio::time::timeout(DISCONNECT_GRACE, &mut admission).await.is_ok()
    {
        return Ok(());
    }
    let governor = &session.governor;
    let mut waiting = pin!(interruptible::wait(admission, || governor.check()));
    let early = tokio::time::timeout(DISCONNECT_GRACE, &mut waiting).await;
    match early {
        Ok(admitted) => admitted?,
        Err(_) => session.client.wait_for_lock(waiting).await?,
    }
    governor.check()
}

async fn wait_for_standbys_and_ddl(
    session: &mut Session,
    transaction: &Transaction,
    request: &CommitRequest,
) -> SqlResult<()> {
    if session.services.node.commits_are_paused() {
        Box::pin(wait_for_standby(&session.services, &session.governor, &session.block)).await?;
    }
    wait_for_leases(session, transaction, request).await
}

/// Stage 4.
async fn decide(
    session: &mut Session,
    transaction: &Transaction,
    Built { mut request, staged, mut merge }: Built,
    mut turn: Turn,
) -> SqlResult<Decision> {
    let began = turn.began;
    let (id, result) = loop {
        let id = request.id;
        let result = submit(session, transaction, request, staged.as_deref(), turn).await?;
        let (Err(CommitFailure::Refused(refusal)), Some(merge)) = (&result, &mut merge) else {
            break (id, result);
        };
        request = match Box::pin(merge.next_request(session, refusal.clone())).await? {
            Ok(merged) => merged,
            Err(refusal) => break (id, Err(CommitFailure::Refused(refusal))),
        };
        turn = Box::pin(wait_for_turn(session, transaction, &request, false)).await?;
    };
    count_commit_wait(session, began.elapsed());
    Ok(Decision { id, result, staged })
}

/// Submits the transaction's commit request, and waits for the outcome.
async fn submit(
    session: &mut Session,
    transaction: &Transaction,
    request: CommitRequest,
    staged: Option<&StagedCommit>,
    _turn: Turn,
) -> SqlResult<Result<Timestamp, CommitFailure>> {
    let (services, governor, tau_start) = (&session.services, &session.governor, request.tau_start);
    let xid = transaction.state.xid();
    let xid = xid.map(|xid| outcome::check_undecided(&services.committer, xid, tau_start));
    let additions = Additions { staged, xid: xid.transpose()?, lock_checks: None };
    let scope =
        revalidation_scope(services, &session.cell, transaction, (tau_start, &request.schema))?;
    let origin = session.cell.trace.origin(&request.schema);
    if staged.is_none() {
        release_with_commit(services, transaction, request.id);
    }
    let commit = SessionCommit {
        session: Some(session.process_id()),
        request,
        scope: Some(scope),
        retries: true,
    };
    let acknowledgement = services.commit_for(commit, additions, origin);
    Ok(match services.node.others_commit() {
        true => interruptible::commit(acknowledgement, || governor.check()).await,
        false => acknowledgement.await,
    })
}

/// Stage 5.
async fn finish(
    session: &mut Session,
    transaction: &Transaction,
    Decision { id, result, staged }: Decision,
) -> SqlResult<()> {
    note_commit(&session.services, transaction, &result);
    match result {
        Ok(tau) => {
            session.block.advance_last_commit(tau);
            READ_WRITE_COMMITTED.increment(1);
            if let Some(staged) = staged {
                Box::pin(resolve_staged(session, *staged, tau)).await;
            }
            Ok(())
        }
        Err(CommitFailure::Refused(refusal)) => {
            if let Some(staged) = staged {
                Box::pin(abort_staged(session, *staged, &refusal)).await;
            }
            Err(refusal_error(session, transaction, refusal)?)
        }
        Err(CommitFailure::Unknown { reason, .. }) => {
            metrics::counter!("quorate_txn_total", "type" => "rw", "outcome" => "unknown")
                .increment(1);
            let id = transaction.state.xid().map_or(id, |xid| TransactionId(xid.to_uuid()));
            Err(errors::outcome_unknown(id, &reason))
        }
    }
}

/// Commits a transaction that has no writes. If it has asked for a transaction id, the outcome is
/// stored under that id; otherwise there is nothing to do.
async fn commit_xid(services: &Services, block: &BlockState) -> SqlResult<()> {
    match block.get().and_then(|block| block.state().xid()) {
        Some(xid) => Box::pin(outcome::commit_read_only(&services.committer, xid)).await,
        None => Ok(()),
    }
}

fn count_commit_wait(session: &Session, waited: Duration) {
    COMMIT_SECONDS.record(waited);
    session.cell.trace.count(|costs| {
        costs.commit_wait += waited;
        session.services.diagnosis.count_if_distant(costs, waited);
    });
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
    if matches!(refusal, Refusal::Schema { table } if lease::is_fence(table)) {
        return Ok(outcome::declared_aborted());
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
