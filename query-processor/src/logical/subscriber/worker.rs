//! One term of a subscription, from its claim to the decision when to try again.

use std::convert::Infallible;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::{Duration, Instant};

use catalog::subscriptions::{Failure, Phase, Position, State, Status};
use futures::FutureExt;
use pgoutput::Lsn;
use types::{SqlError, SqlResult, sqlstate};

use super::apply::{self, Pending};
use super::term::{Term, superseded};
use super::{POLL_INTERVAL, SubscriptionId, copy};
use crate::logical::publisher::{Address, Publisher};
use crate::services::Services;

const REPORT_INTERVAL: Duration = Duration::from_secs(1);
/// Both delays are shorter than the time after which another node takes over.
const RECONNECT_DELAY: Duration = Duration::from_secs(1);
const ERROR_DELAY: Duration = Duration::from_secs(5);
/// This many conflicts at one position are reported like an outage.
const SILENT_CONFLICTS: u32 = 5;
const FINAL_REPORT_TRIES: usize = 5;
const MAXIMUM_FAILURE_BYTES: usize = 8 << 10;

#[derive(Clone, Copy, Default)]
pub struct Retry {
    pub after: Duration,
    /// The transactions up to this commit LSN must be committed one by one.
    separate_until: u64,
    /// The position at which the last term began.
    began_at: u64,
    /// How many terms that began there have ended in a conflict.
    conflicts: u32,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Cause {
    /// A conflict with another transaction, or the end of the term.
    Conflict,
    /// A lost connection, a missing quorum or the like, which passes by itself.
    Outage,
    /// An error that a user must resolve.
    Error,
}

impl Cause {
    pub fn of(error: &SqlError) -> Cause {
        match error.sqlstate() {
            sqlstate::PROTOCOL_VIOLATION => Cause::Error,
            sqlstate::READ_ONLY_SQL_TRANSACTION
            | sqlstate::OBJECT_IN_USE
            | sqlstate::TOO_MANY_CONNECTIONS
            | sqlstate::LOCK_NOT_AVAILABLE => Cause::Outage,
            sqlstate::TRANSACTION_RESOLUTION_UNKNOWN => Cause::Conflict,
            state if state.starts_with("40") || state.starts_with("OC") => Cause::Conflict,
            state if state.starts_with("08") || state.starts_with("57") => Cause::Outage,
            _ => Cause::Error,
        }
    }
}

/// Claims the subscription, and runs it until that fails.
pub async fn run(
    services: &Arc<Services>,
    id: SubscriptionId,
    observed: &Status,
    last: Retry,
) -> Retry {
    let (mut retry, separate_until) =
        (Retry { after: Duration::ZERO, ..last }, last.separate_until);
    let Ok((term, state)) = Term::claim(services, id, observed).await else { return retry };
    if state.position.applied != retry.began_at {
        (retry.began_at, retry.conflicts) = (state.position.applied, 0);
    }
    let mut pending = Pending::default();
    let work = AssertUnwindSafe(Box::pin(replicate(&term, state, separate_until, &mut pending)));
    let error = tokio::select! {
        ended = work.catch_unwind() => ended.map_or_else(|_| crate::errors::panicked(), |Err(error)| error),
        () = keep_reporting(&term) => superseded(),
    };
    if !term.seems_current().unwrap_or(true) {
        return retry;
    }
    let cause = Cause::of(&error);
    retry.conflicts += u32::from(cause == Cause::Conflict);
    if cause == Cause::Conflict && retry.conflicts < SILENT_CONFLICTS {
        tracing::debug!(subscription = %term.subscription.name, %error, "subscription restarts");
        return retry;
    }
    if cause == Cause::Error && pending.transactions > 1 {
        // Find the transaction that fails, and apply those before it.
        return Retry { separate_until: pending.last_lsn, ..retry };
    }
    retry.after = if cause == Cause::Error { ERROR_DELAY } else { RECONNECT_DELAY };
    // The copy records the failure of each table itself.
    let status = term.status.lock().clone();
    if status.phase != Phase::Copying || status.failure.is_none() {
        record_failure(&term, &error, if cause == Cause::Error { pending.last_lsn } else { 0 });
    }
    term.status.lock().phase = Phase::Stopped;
    let disables = cause == Cause::Error && term.subscription.disable_on_error;
    for _ in 0..FINAL_REPORT_TRIES {
        if term.report(disables).await.is_ok() {
            break;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    retry
}

/// Puts an error into the status, and logs it unless it is a repetition.
pub fn record_failure(term: &Term, error: &SqlError, lsn: u64) {
    let fields = error.fields();
    let mut text = format!("{} (SQLSTATE {})", fields.message, fields.sqlstate);
    for (label, part) in
        [("DETAIL", &fields.detail), ("HINT", &fields.hint), ("CONTEXT", &fields.context)]
    {
        text.extend(part.iter().map(|part| format!("\n{label}: {part}")));
    }
    text.truncate(text.floor_char_boundary(MAXIMUM_FAILURE_BYTES));
    let mut status = term.status.lock();
    if status.failure.as_ref().is_none_or(|last| last.text != text) {
        tracing::warn!(subscription = %term.subscription.name, error = text, "subscription failed");
    }
    status.failure = Some(Failure { text, happened_at: term.services.now(), lsn });
    if Cause::of(error) == Cause::Error {
        metrics::counter!("quorate_subscription_errors_total").increment(1);
        match status.phase {
            Phase::Copying => status.copy_errors += 1,
            Phase::Stopped | Phase::Starting | Phase::Streaming => status.apply_errors += 1,
        }
    }
}

/// Returns when the term is no longer current.
async fn keep_reporting(term: &Term) {
    let mut reported_at = Instant::now();
    while term.seems_current().unwrap_or(true) {
        if reported_at.elapsed() >= REPORT_INTERVAL {
            reported_at = Instant::now();
            // If reports keep failing, another node takes over.
            let _ = term.report(false).await;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

async fn replicate(
    term: &Term,
    state: State,
    separate_until: u64,
    pending: &mut Pending,
) -> SqlResult<Infallible> {
    let State { connection, mut position, mut tables, .. } = state;
    let (connection, slot) =
        connection.zip(term.subscription.slot_name.as_deref()).ok_or_else(superseded)?;
    let address = Address::new(&connection, &term.subscription, &term.catalog)?;
    let mut publisher = address.connect().await?;
    check_slot(term, &mut publisher, slot, &mut position).await?;
    tables.retain(|table, _| term.catalog.relation(*table).is_some());
    if tables.values().any(|table| table.copied_at.is_none()) {
        drop(publisher);
        copy::copy_tables(term, &address, &mut tables).await?;
        publisher = address.connect().await?;
        check_slot(term, &mut publisher, slot, &mut position).await?;
    }
    publisher.start_replication(&term.subscription, slot, Lsn(position.applied)).await?;
    let copied = tables.iter().filter_map(|(table, state)| Some((*table, state.copied_at?)));
    apply::run(term, publisher, position, copied.collect(), separate_until, pending).await
}

/// Checks that the slot continues from `position`. A publisher would silently start elsewhere.
async fn check_slot(
    term: &Term,
    publisher: &mut Publisher,
    slot: &str,
    position: &mut Position,
) -> SqlResult<()> {
    let (confirmed, applied) = (publisher.confirmed_position(slot).await?, Lsn(position.applied));
    if confirmed <= applied {
        let current = publisher.current_position().await?;
        if current >= applied {
            return Ok(());
        }
        let message =
            format!("the publisher is at {current}, before the applied position {applied}");
        return Err(SqlError::new(sqlstate::CANNOT_CONNECT_NOW, message)
            .detail("It is another server, or it has lost transactions."));
    }
    if term.subscription.pending_skip(position) == Some(confirmed.0) {
        position.skipped = confirmed.0;
    } else if applied != Lsn::INVALID {
        let message = format!(
            "replication slot \"{slot}\" is at {confirmed}, after the applied position {applied}"
        );
        return Err(SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
            .detail("The publisher can no longer send the transactions in between.")
            .hint(format!(
                "Create the subscription again, or accept the gap with ALTER SUBSCRIPTION ... SKIP \
                 (lsn = '{confirmed}')."
            )));
    }
    position.applied = confirmed.0;
    term.store_position(position).await
}
