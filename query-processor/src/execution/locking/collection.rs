//! Takes all row locks of a statement with one request, after the statement has run.
//!
//! In a cluster, a statement that can be restarted first runs as if every row lock were free, and only
//! *collects* the locks. Before its result or its error is used, it *confirms* them:
//!
//! 1. One request takes all of them, or fails without waiting.
//! 2. The snapshot moves past the commits of their earlier holders, as after any lock.
//! 3. The statement's claims are validated up to there, as COMMIT will do.
//!
//! If a step fails, the statement releases these locks, is undone, and runs again on the same snapshot.
//! It then takes each lock when it needs it. So a statement waits only in PostgreSQL's order, and
//! never while it holds a lock that PostgreSQL would take later.
//!
//! Step 3 compares claims and not rows. For example, a DELETE finds no child of its row, and then
//! another transaction commits one. The deleted row is unchanged, but the child's claim on it conflicts.
//! The claims keep the timestamps of their reads, so COMMIT relies on none of this.
//!
//! Before a statement waits for anything else, or does what cannot be undone, such as committing rows
//! ahead, it calls [`stop`]. Before it sleeps, it calls [`confirm`].

use std::ops::Deref;
use std::sync::Arc;

use bytes::Bytes;
use locks::{Mode, Status, announcement};
use protocol::Feature;
use protocol::transaction::ConflictClass;
use types::{SqlError, SqlResult, sqlstate};

use crate::execution::environment::StatementEnvironment;
use crate::execution::locking::announcements::are_confirmed;
use crate::execution::locking::rows::{changed_keys, class_of};
use crate::execution::locking::waits::{
    await_answer, block_on_lock, catch_up_with_holders, lock_handle,
};
use crate::execution::restart::Restart;
use crate::shortcuts::Shortcut;
use crate::transaction::held_locks::{Collected, Collecting};

/// Belongs to the statement that has begun to collect locks. The statements of its triggers and
/// functions add to the same collection.
pub struct Collection<E: Deref<Target = StatementEnvironment> = Arc<StatementEnvironment>>(E);

impl Collection {
    /// Returns `None` if the statement must take its locks one at a time, or if an enclosing statement
    /// collects them. The statement's attempt must have begun.
    pub fn begin(environment: &Arc<StatementEnvironment>) -> Option<Collection> {
        may_collect(environment).then(|| {
            environment.transaction.locks.set_collecting(Collecting::Yes);
            Collection(Arc::clone(environment))
        })
    }

    /// Whether [`Collection::finish`] has anything to do.
    pub fn is_unconfirmed(&self) -> bool {
        self.0.transaction.locks.has_unconfirmed()
    }

    /// Confirms the locks. If that fails, the attempt ends with
    /// [`Restart::RowByRow`]. May block.
    pub fn finish(self) -> SqlResult<()> {
        if !try_confirm(&self.0)? {
            self.0.attempt.restart(Restart::RowByRow);
        }
        Ok(())
    }
}

impl<E: Deref<Target = StatementEnvironment>> Drop for Collection<E> {
    fn drop(&mut self) {
        let held = &self.0.transaction.locks;
        held.give_up(&held.take_collected());
        held.set_collecting(Collecting::No);
    }
}

fn may_collect(environment: &StatementEnvironment) -> bool {
    environment.services.node.others_commit()
        && Shortcut::CollectedLocks.is_on()
        && environment.services.has(Feature::StatementLocks)
        && environment.transaction.locks.collecting() == Collecting::No
}

/// Collects the locks of `checks` alone, in a statement that does not collect its own. The checks write
/// nothing, so they can run again even if the statement cannot.
pub(super) fn lock_together(
    environment: &StatementEnvironment,
    checks: &mut dyn FnMut() -> SqlResult<()>,
) -> SqlResult<()> {
    if may_collect(environment) {
        let mark = environment.transaction.concurrency_mark();
        environment.transaction.locks.set_collecting(Collecting::Yes);
        let _collection = Collection(environment);
        let result = checks();
        if try_confirm(environment)? {
            return result;
        }
        environment.transaction.unlock_since(mark);
    }
    checks()
}

/// Ends an execution whose collection has failed. The client never sees this error, because the
/// statement runs again. `WHEN OTHERS` does not catch its SQLSTATE.
fn unconfirmed() -> SqlError {
    SqlError::new(sqlstate::QUERY_CANCELED, "canceling statement to take its locks one at a time")
}

/// Collects locks on `keys` if the statement does that. Returns `false` if the caller must request them.
pub(super) fn collect(
    environment: &StatementEnvironment,
    keys: &[Bytes],
    mode: Mode,
) -> SqlResult<bool> {
    let (transaction, held) = (&environment.transaction, &environment.transaction.locks);
    match held.collecting() {
        Collecting::No => return Ok(false),
        Collecting::Failed => return Err(unconfirmed()),
        Collecting::Yes if !held.has_room() => return stop(environment).map(|()| false),
        Collecting::Yes => {}
    }
    // The caller records its claims after this call, so all of `keys` must go into one request.
    if !held.can_collect(keys) {
        confirm(environment)?;
        if !held.can_collect(keys) {
            return Ok(false);
        }
    }
    let claims = transaction.timestamps().map(|all| all.mark()).unwrap_or_default();
    let (handle, read_at) = (lock_handle(environment), transaction.tau_start());
    for key in keys.iter().filter(|key| !held.holds(key, mode)) {
        held.collect((key, mode), handle.new_sequence(), (read_at, claims));
    }
    Ok(true)
}

/// Confirms the locks that have been collected so far. May block.
pub fn confirm(environment: &StatementEnvironment) -> SqlResult<()> {
    if try_confirm(environment)? { Ok(()) } else { Err(unconfirmed()) }
}

/// Confirms the collected locks, and makes the statement take its further locks one at a time. May
/// block.
pub fn stop(environment: &StatementEnvironment) -> SqlResult<()> {
    confirm(environment).map(|()| environment.transaction.locks.set_collecting(Collecting::No))
}

/// Fails the collection without a request. Returns the error that ends the execution.
pub(super) fn abandon(environment: &StatementEnvironment) -> SqlError {
    let held = &environment.transaction.locks;
    held.give_up(&held.take_collected());
    unconfirmed()
}

fn try_confirm(environment: &StatementEnvironment) -> SqlResult<bool> {
    let held = &environment.transaction.locks;
    let (searches, collected) = (held.take_searches(), held.take_collected());
    let Some(first) = collected.first() else { return Ok(held.collecting() != Collecting::Failed) };
    let _held_notices = environment.session.notices.hold();
    let granted = block_on_lock(&environment.services, request(environment, &collected));
    let is_valid = match &granted {
        Ok(Some(others)) if are_confirmed(environment, &collected, &searches, others) => {
            are_unchanged(environment, &collected)
        }
        Ok(_) => Ok(false),
        Err(error) => Err(error.clone()),
    };
    if !matches!(is_valid, Ok(true)) {
        // The next execution begins with the same lock, so a contended row need not be waited for
        // again. The key of a new row is the exception: it must not stay locked if it exists by now.
        let keeps_first = matches!(granted, Ok(Some(_))) && first.lock.mode != Mode::KeyWrite;
        held.give_up(&collected[usize::from(keeps_first)..]);
    }
    is_valid
}

/// If the locks were granted, returns the neighbours of the announcements among them.
async fn request(
    environment: &StatementEnvironment,
    collected: &[Collected],
) -> SqlResult<Option<Vec<Bytes>>> {
    let (held, locks) = (&environment.transaction.locks, collected.iter());
    let answer = lock_handle(environment).acquire_all(locks.map(|one| one.lock.clone()).collect());
    let (grant, others) = await_answer(environment, answer, None).await?;
    if grant.status != Status::Granted {
        if let Some(busy) = collected.get(grant.granted).filter(|_| grant.status == Status::Busy) {
            held.note_busy(busy.lock.key.clone());
        }
        return Ok(None);
    }
    held.raise_horizon(grant.horizon);
    catch_up_with_holders(&environment.services, &environment.transaction)
        .await
        .map(|()| Some(others))
}

/// Whether the statement would have done the same if it had held the locks when it read their keys.
fn are_unchanged(environment: &StatementEnvironment, collected: &[Collected]) -> SqlResult<bool> {
    let transaction = &environment.transaction;
    let on_rows = || collected.iter().filter(|one| announcement::parts(&one.lock.key).is_none());
    if let Some(timestamps) = transaction.timestamps() {
        let mark = collected.iter().map(|one| one.claims).min().unwrap_or_default();
        let latest = transaction.tau_start();
        let unclaimed = on_rows().filter_map(|Collected { lock, read_at, .. }| {
            let class = class_of(lock.mode);
            let claim = || (lock.key.clone(), class.unwrap_or(ConflictClass::KeyShare), *read_at);
            (class.is_none() || !lock.is_kept).then(claim)
        });
        let storage = &environment.services.storage;
        return Ok(collected.iter().all(|one| one.read_at >= latest)
            || timestamps.are_valid_since(storage, (mark, latest), unclaimed.collect()));
    }
    for mode in [Mode::KeyShare, Mode::Update] {
        let alike = on_rows().filter(|one| one.lock.mode.is_weak() == mode.is_weak());
        let keys: Vec<Bytes> = alike.map(|one| one.lock.key.clone()).collect();
        if !changed_keys(environment, &keys, mode)?.is_empty() {
            return Ok(false);
        }
    }
    Ok(true)
}
