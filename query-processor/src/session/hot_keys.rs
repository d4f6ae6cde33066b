//! The wait of an optimistic statement that has stopped at a hot key, one with recent conflicts.

use std::sync::Arc;

use bytes::Bytes;
use types::{SqlError, SqlResult};

use crate::errors;
use crate::execution::environment::StatementEnvironment;
use crate::execution::locking::waits::take_permit;
use crate::session::Session;
use crate::session::execute::run_blocking;
use crate::session::retry::RetryState;
use crate::statistics::conflicts::Finding;
use crate::transaction::read_set::Comparison;

/// Waits in the queue for the key's row lock, and advances the transaction's snapshot to include the
/// commits of the lock's previous holders. Returns `false` if the transaction has not got the lock.
pub async fn wait_for_turn(
    session: &mut Session,
    environment: &StatementEnvironment,
    key: Bytes,
) -> SqlResult<bool> {
    if !session.client.wait_for_lock(take_permit(environment, &key)).await? {
        return Ok(false);
    }
    // An open cursor reads from the old snapshot, so the snapshot must not move.
    let (has_cursors, transaction) = (session.portals.has_running(), &environment.transaction);
    let (moved, stale) = {
        let (transaction, key) = (Arc::clone(transaction), key.clone());
        // The key's other writers are waiting, so this short step does not queue for a thread.
        let was_exempt = session.admission.set_exempt(true);
        let refreshed = run_blocking(session, move || {
            let moved = match has_cursors {
                true => Comparison::Unknown,
                false => transaction.refresh()?,
            };
            let stale = moved != Comparison::Same && transaction.is_stale(&key)?;
            Ok((moved, stale))
        })
        .await;
        session.admission.set_exempt(was_exempt);
        refreshed?
    };
    session.services.committer.wait_until_past(transaction.tau_start()).await;
    // If another transaction has changed a row that this transaction has already written, mark that
    // row's key as hot too.
    if let Comparison::Changed(read) = &moved
        && transaction.has_written(read)
    {
        session.services.hot_keys.note_contention(read);
    }
    if stale { Err(conflict_on(&mut session.retry, environment, key)) } else { Ok(true) }
}

/// The error for a transaction whose COMMIT would fail because of a conflict on `key`.
fn conflict_on(retry: &mut RetryState, environment: &StatementEnvironment, key: Bytes) -> SqlError {
    metrics::counter!("quorate_txn_conflicts_total", "kind" => "early").increment(1);
    let table = protocol::key::table_of(&key);
    let detail = table.and_then(|table| environment.describe_key(table, &key));
    let finding = Finding::of_key(&key, environment.snapshot());
    retry.note_conflict(key);
    let error = match detail {
        Some(detail) => errors::conflict().detail(detail),
        None => errors::conflict(),
    };
    environment.session.trace.explained(error, finding)
}
