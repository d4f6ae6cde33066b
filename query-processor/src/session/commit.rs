//! Commits or rolls back the session's transaction, and cleans up after it. The commit itself is in
//! [`commit_stages`](super::commit_stages).

use std::pin::pin;

use protocol::key::is_temporary;
use types::{SqlError, SqlResult, sqlstate};

use crate::execution::audit::Outcome;
use crate::execution::session_cell::SessionCell;
use crate::services::notifications::{ListenAction, deliver_after_commit};
use crate::services::{Services, interruptible, temporary_rows, temporary_tables};
use crate::session::Session;
use crate::session::admission::CommitGrowth;
use crate::session::block::{Block, BlockKind};
use crate::session::block_state::BlockState;
use crate::session::commit_stages::try_commit;
use crate::session::ddl::collectable_prefixes;
use crate::session::local_commit::LocalCommit;
use crate::session::stale_reads::{must_reach_all_nodes, reach_all_nodes};
use crate::settings::Settings;
use crate::statistics::activity::LiveSession;
use crate::statistics::database::Counter;
use crate::transaction::state::TransactionState;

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
    end_transaction(session, Some(&block), false);
    if let Some(transaction) = block.transaction() {
        // The node counts a stored temporary table as live until it is told otherwise.
        let mut created = transaction.private_prefixes();
        created.retain(|prefix| is_temporary(prefix) && !temporary_tables::is_local(prefix));
        created.extend(transaction.flushed_prefixes());
        let garbage = collectable_prefixes(&session.cell, created);
        if !garbage.is_empty() {
            session.services.node.rows_dropped(garbage);
        }
    }
    metrics::counter!("quorate_txn_total", "type" => "any", "outcome" => "rolled back")
        .increment(1);
}

/// Releases what a block has held, however it has ended.
fn end_transaction(session: &mut Session, block: Option<&Block>, committed: bool) {
    session.live.set_snapshot_time(None);
    block.into_iter().for_each(|block| end_xid(block.state(), &session.live));
    if let Some(transaction) = block.and_then(Block::transaction) {
        transaction.release_locks();
    }
    session.portals.end_transaction(committed, &session.cell);
    session.cell.transaction_ended(committed);
    // A `record` value outlives its transaction only in a running procedure or a WITH HOLD cursor.
    if !session.functions.is_active() && session.portals.iter().next().is_none() {
        session.cell.returned_records.clear();
    }
    let (outcome, counter) = match committed {
        true => (Outcome::Committed, Counter::Commits),
        false => (Outcome::RolledBack, Counter::Rollbacks),
    };
    session.cell.audit.transaction_ended(&session.services, outcome);
    session.live.counters().add(counter, 1);
}

/// Commits the open transaction block. On an error the transaction is rolled back, unless the error
/// is SQLSTATE 08007, which means that the outcome is unknown. Only deferred triggers queue for a
/// thread.
pub async fn commit(session: &mut Session) -> SqlResult<()> {
    let growth = CommitGrowth::of(session);
    if let Err(error) = check_driver_is_done(session).and_then(|()| growth.admit(session)) {
        growth.settle(session, false);
        roll_back(session);
        return Err(error);
    }
    let actions = session.block.get_mut().map(Block::take_listening).unwrap_or_default();
    let is_cluster_wide = must_reach_all_nodes(&session.services, &session.block);
    let mut local = LocalCommit::default();
    let was_committing = session.admission.set_committing(true);
    let result = match actions.is_empty() {
        true => try_commit(session, &mut local).await,
        false => Box::pin(commit_and_listen(session, &mut local, actions)).await,
    };
    session.admission.set_committing(was_committing);
    if result.is_ok()
        && (session.services.shared.notifications.has_pending() || session.cell.mailbox().listens())
    {
        let (process_id, tau) = (session.process_id(), session.block.last_commit());
        let snapshot = session.block.transaction().map_or(tau, |open| open.tau_start());
        Box::pin(deliver_after_commit(&session.services, process_id, snapshot, tau)).await;
    }
    growth.settle(session, result.is_ok());
    match &result {
        Ok(()) => {
            session.retry.losses.note_commit();
            apply_committed_ddl(&session.services, &session.cell, &mut session.block);
            let block = session.block.end();
            end_transaction(session, block.as_ref(), true);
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

/// A driver that retries a transaction must know whether it has committed, so only the driver may
/// commit it. It keeps a setting at `open` while the application's code runs.
fn check_driver_is_done(session: &Session) -> SqlResult<()> {
    let is_open = |settings: &Settings| settings.get("quorate_client.transaction") == Some("open");
    if session.block.is_explicit() && session.cell.with_settings(is_open) {
        let message = "cannot commit inside the body of a driver's transaction";
        return Err(SqlError::new(sqlstate::INVALID_TRANSACTION_TERMINATION, message)
            .detail("The transaction is rolled back.")
            .hint("Remove COMMIT from the body. The driver commits when the body returns."));
    }
    Ok(())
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

/// Commits a transaction that has run LISTEN or UNLISTEN.
///
/// Upholds: N1
async fn commit_and_listen(
    session: &mut Session,
    local: &mut LocalCommit,
    actions: Vec<ListenAction>,
) -> SqlResult<()> {
    let (services, mailbox) = (session.services.clone(), session.cell.mailbox().clone());
    let notifications = &services.shared.notifications;
    let (mut result, mut undo) = (Ok(()), Vec::new());
    if actions.iter().any(|action| matches!(action, ListenAction::Begin(_))) {
        let listening = notifications.listen(&services, &mailbox, &actions)?;
        session.block.advance_last_commit(listening.since);
        let past = pin!(services.committer.wait_until_past(listening.since));
        let governor = &session.governor;
        (result, undo) = (interruptible::wait(past, || governor.check()).await, listening.undo);
    }
    if result.is_ok() {
        result = try_commit(session, local).await;
    }
    notifications.unlisten(&mailbox, if result.is_ok() { &actions } else { &undo });
    result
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
pub fn end_xid(state: &TransactionState, live: &LiveSession) {
    if state.take_xid().is_some() {
        live.set_transaction_number(None);
    }
}
