//! The parts of COMMIT that only long and large transactions need.

use std::collections::BTreeSet;
use std::sync::Arc;

use commit::probe::Persistence;
use commit::revalidation::{Scope, depends_on_rows};
use commit::staged::staging::StagedCommit;
use commit::staged::temporary::{self, Claims};
use protocol::key::FIRST_USER_TABLE;
use protocol::transaction::{Refusal, SchemaUse};
use protocol::{TableId, Timestamp};
use session::StopReason;
use tokio::sync::{Mutex, MutexGuard};
use types::{Severity, SqlError, SqlResult, sqlstate};

use crate::execution::session_cell::SessionCell;
use crate::services::commit::relation_of;
use crate::services::node::CommitLimit;
use crate::services::{Services, interruptible};
use crate::session::Session;
use crate::session::execute::run_blocking;
use crate::transaction::Transaction;

/// The right to commit a value that takes much of some node's memory.
pub type ValueTurn = Option<MutexGuard<'static, ()>>;

/// A value is in memory several times while it commits, and no limit can stop a commit. So the sessions
/// of a process commit values near the [`CommitLimit`] one after another.
pub async fn wait_for_value_turn(
    session: &mut Session,
    transaction: &Transaction,
) -> SqlResult<ValueTurn> {
    static TURN: Mutex<()> = Mutex::const_new(());
    let bytes = transaction.largest_write() as u64;
    if bytes <= CommitLimit::LEAST_BYTES
        || session.services.node.commit_limit()?.is_none_or(|limit| bytes <= limit.bytes / 4)
    {
        return Ok(None);
    }
    let governor = &session.governor;
    interruptible::wait(std::pin::pin!(TURN.lock()), || governor.check()).await.map(Some)
}

/// Checks that the garbage collector has not deleted the rows that the transaction committed ahead
/// before `tau_start`. The commit itself checks the time after that.
pub async fn check_not_reclaimed(
    services: &Services,
    transaction: &Transaction,
    tau_start: Timestamp,
) -> Result<(), Refusal> {
    let Some(probe) = transaction.reclaim_probe(tau_start) else { return Ok(()) };
    transaction.note_probe(probe.id);
    let probed = services.committer.probe(probe, Persistence::Revalidate(Scope::default()));
    probed.await.required().map(drop)
}

/// Moves the writes of a committed staged transaction to their tables. An error here does not
/// affect the commit's outcome. The session waits for this work, so that successive bulk loads
/// cannot outpace storage.
pub async fn resolve_staged(session: &mut Session, mut staged: StagedCommit, tau: Timestamp) {
    if let Some(claims) = staged.take_temporary() {
        apply_temporary_writes(session, claims).await;
    }
    if let Err(error) = run_blocking(session, move || staged.resolve(tau)).await {
        tracing::debug!(%error, "a large transaction is resolved in the background");
    }
}

/// Applies a committed large transaction's writes to its temporary tables. If that fails,
/// terminates the session.
async fn apply_temporary_writes(session: &mut Session, claims: Claims) {
    let committer = Arc::clone(&session.services.committer);
    let applied = runtime::spawn_blocking(move || temporary::apply(&committer, claims));
    let reason = match applied.await {
        Ok(Ok(tau)) => {
            session.block.advance_last_commit(tau);
            return;
        }
        Ok(Err(error)) => error.message().to_owned(),
        Err(error) => error.to_string(),
    };
    let message = "the transaction committed, but its temporary tables could not be written";
    tracing::warn!(reason, "{message}; terminating the session");
    let warning = SqlError::new(sqlstate::WARNING, message).severity(Severity::Warning);
    session.cell.notice(warning.detail(reason));
    session.client.handle().stop(StopReason::Terminate);
}

/// Aborts a staged large transaction if its commit was refused because of a conflict. An abort is
/// itself a commit, so after any other refusal it would be refused too. In that case, the
/// background cleanup job aborts the transaction.
pub async fn abort_staged(session: &mut Session, staged: StagedCommit, refusal: &Refusal) {
    if !matches!(refusal, Refusal::Data { .. } | Refusal::Schema { .. } | Refusal::Fenced { .. }) {
        return;
    }
    let abort = move || {
        staged.abort();
        Ok(())
    };
    if let Err(error) = run_blocking(session, abort).await {
        tracing::debug!(%error, "a large transaction is aborted in the background");
    }
}

/// Collects what is needed to check a request with this snapshot and these tables for conflicts by
/// reading storage. That check is used if the snapshot is too old for the adjudicators.
pub fn revalidation_scope(
    services: &Services,
    cell: &SessionCell,
    transaction: &Transaction,
    (tau_start, schema): (Timestamp, &[SchemaUse]),
) -> SqlResult<Scope> {
    let mut tables = BTreeSet::<TableId>::new();
    if schema.iter().any(depends_on_rows) {
        let catalog = services.catalog_of(cell.database_oid(), tau_start)?;
        let claimed = schema.iter().filter(|used| depends_on_rows(used));
        let relations = claimed.filter_map(|used| catalog.relation(relation_of(used.table())));
        tables.extend(relations.map(|relation| relation.table_id));
        tables.extend(transaction.tables.tables_read());
        tables.retain(|table| table.0 >= FIRST_USER_TABLE);
    }
    Ok(Scope {
        is_locking: transaction.is_locking(),
        private: transaction.private_prefixes(),
        tables: tables.into_iter().collect(),
        gap_floors: transaction.gap_floors(),
        probes: transaction.probes(),
    })
}
