//! Runs an optimistic transaction's DML statement that may write hot keys. A hot key is a key with
//! recent conflicts. The statement waits in the queue for a hot key's row lock before it writes the
//! key.

use std::sync::Arc;

use types::{SqlError, SqlResult};

use crate::errors;
use crate::execution::environment::StatementEnvironment;
use crate::execution::locking::waits::take_permit;
use crate::session::Session;
use crate::session::execute::{BoundPlan, run_blocking, run_bound};
use crate::session::portal::Running;
use crate::session::retry::RetryState;
use crate::statistics::conflicts::Finding;
use crate::transaction::read_set::Comparison;

/// The maximum number of contended keys for which one statement waits in a row lock queue. Once a
/// statement has reached this limit, it runs without queueing.
const MAXIMUM_PERMITS: usize = 16;

/// Runs a DML statement while some keys are hot (contended). Whenever the statement is about to
/// write a hot key, this function undoes the statement and waits in the queue for the key's row
/// lock. The function then advances the transaction's snapshot to include the commits of the lock's
/// previous holders, and runs the statement again. The client sees nothing until the statement
/// ends.
pub async fn run_queued(session: &mut Session, bound: BoundPlan) -> SqlResult<Box<Running>> {
    // The other writers wait for this transaction, and may hold their keys' locks meanwhile.
    if session.retry.losses.has_reservation() {
        return run_bound(session, bound).await;
    }
    // An open cursor reads from the old snapshot, so the snapshot must not move.
    let has_cursors = session.portals.has_running();
    let transaction = Arc::clone(&bound.environment.transaction);
    for _ in 0..MAXIMUM_PERMITS {
        transaction.queue_on_hot_keys(&session.services.hot_keys);
        let result = run_bound(session, bound.clone()).await;
        transaction.do_not_wait();
        let Some(key) = transaction.take_contended() else { return result };
        transaction.abandon_statement();
        if !session.client.wait_for_lock(take_permit(&bound.environment, &key)).await? {
            break;
        }
        let (moved, stale) = {
            let (transaction, key) = (Arc::clone(&transaction), key.clone());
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
        // If another transaction has changed a row that this transaction has already written, mark
        // that row's key as hot too.
        if let Comparison::Changed(read) = &moved
            && transaction.has_written(read)
        {
            session.services.hot_keys.note_contention(read);
        }
        if stale {
            return Err(conflict_on(&mut session.retry, &bound.environment, key));
        }
    }
    run_bound(session, bound).await
}

/// The error for a transaction whose COMMIT would fail because of a conflict on `key`.
fn conflict_on(
    retry: &mut RetryState,
    environment: &StatementEnvironment,
    key: bytes::Bytes,
) -> SqlError {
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
