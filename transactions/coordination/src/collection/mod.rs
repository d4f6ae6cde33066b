//! Takes all row locks of a statement with one request, after the statement has run.
//!
//! In a cluster, a statement that can be restarted first runs as if every row lock were free, and only
//! *collects* the locks. Before its result or its error is used, it *confirms* them:
//!
//! 1. One request takes all of them, or fails without waiting.
//! 2. The snapshot moves past the commits of their earlier holders, as after any lock.
//! 3. If a trigger or a volatile function has run a statement after one of the locks, that statement's
//!    snapshot must already have included those commits. It may have read anything that they wrote.
//! 4. The statement's claims are validated up to the new snapshot, as COMMIT will do.
//!
//! If a step fails, the statement releases these locks, is undone, and runs again on the same snapshot.
//! It then takes each lock when it needs it. So a statement waits only in PostgreSQL's order, and
//! never while it holds a lock that PostgreSQL would take later.
//!
//! Step 4 compares claims and not rows. For example, a DELETE finds no child of its row, and then
//! another transaction commits one. The deleted row is unchanged, but the child's claim on it conflicts.
//! The claims keep the timestamps of their reads, so COMMIT relies on none of this.
//!
//! Example with a crash: two triggers lock room 1, and each finds it free. The first still holds its lock
//! when the shard's leader dies, so the new leader grants the lock to the second. Each lock has left a
//! [claim](class_of), so the second COMMIT fails.
//!
//! Before a statement waits for anything else, or does what cannot be undone, such as committing rows
//! ahead, it calls [`stop`]. Before it sleeps, it calls [`confirm`].
//!
//! Upholds: K1, K3

pub mod held_locks;
mod mutation;

use std::collections::HashSet;
use std::sync::Arc;

use bytes::Bytes;
use locks::{Acquire, Grant, Handle, Mode, RowLock, Status, Wait};
use protocol::Timestamp;
use protocol::transaction::ConflictClass;
use types::{SqlError, SqlResult, sqlstate};

use self::held_locks::{Collected, Collecting, Collection, HeldLocks, LockMark};
pub use self::mutation::Mutation;

/// A running statement and its transaction. The methods may block the statement's thread.
pub trait Statement {
    /// A position in the transaction's claims.
    type Mark: Copy;
    /// A search that relies on an [announcement](locks::announcement).
    type Search;

    fn held(&self) -> &HeldLocks<Self::Mark, Self::Search>;

    /// The session's handle, which must be [attached](HeldLocks::attach) on return.
    fn handle(&self) -> &Arc<Handle>;

    /// The transaction's latest snapshot, and the end of its claims.
    fn position(&self) -> (Timestamp, Self::Mark);

    /// Waits for the lock service's answer. Fails if the statement is cancelled first.
    fn answer<T>(&self, request: impl Future<Output = T>) -> SqlResult<T>;

    /// Moves the transaction's snapshot to [`HeldLocks::horizon`].
    fn catch_up(&self) -> SqlResult<()>;

    /// Whether the claims and searches that rely on the collected locks still hold at the transaction's
    /// latest snapshot. `others` are the neighbours of the collected announcements.
    fn is_unchanged(
        &self,
        collection: &Collection<Self::Mark, Self::Search>,
        others: &[Bytes],
    ) -> SqlResult<bool>;

    /// Those of the locked `keys` whose rows were deleted after the statement's snapshot.
    fn deleted_rows(&self, keys: &[Bytes]) -> SqlResult<Vec<Bytes>>;
}

/// The conflict class of a key that was locked in `mode`. COMMIT checks the key against the commits
/// made since the lock was taken. The class determines which of those commits count as conflicts.
pub fn class_of(mode: Mode) -> Option<ConflictClass> {
    match mode {
        _ if Mutation::LockWithoutClaim.is_active() => None,
        Mode::KeyShare => Some(ConflictClass::KeyShare),
        Mode::Share => Some(ConflictClass::Delta),
        Mode::NoKeyUpdate | Mode::NoKeyWrite => Some(ConflictClass::NonKeyUpdate),
        Mode::Update | Mode::KeyWrite => Some(ConflictClass::Exclusive),
        Mode::Probe
        | Mode::WriteProbe
        | Mode::AccessShare
        | Mode::RowShare
        | Mode::RowExclusive
        | Mode::ShareUpdateExclusive
        | Mode::TableShare
        | Mode::ShareRowExclusive
        | Mode::Exclusive
        | Mode::AccessExclusive => None,
    }
}

/// Ends an execution whose collection has failed. The client never sees this error, because the
/// statement runs again. `WHEN OTHERS` does not catch its SQLSTATE.
pub fn unconfirmed() -> SqlError {
    SqlError::new(sqlstate::QUERY_CANCELED, "canceling statement to take its locks one at a time")
}

/// Collects locks on `keys` if the statement does that. Returns `false` if the caller must request them.
pub fn collect(statement: &impl Statement, keys: &[Bytes], mode: Mode) -> SqlResult<bool> {
    let held = statement.held();
    match held.collecting() {
        Collecting::No => return Ok(false),
        Collecting::Failed => return Err(unconfirmed()),
        Collecting::Yes if !held.has_room() => return stop(statement).map(|()| false),
        Collecting::Yes => {}
    }
    // The caller records its claims after this call, so all of `keys` must go into one request.
    if !held.can_collect(keys) {
        confirm(statement)?;
        if !held.can_collect(keys) {
            return Ok(false);
        }
    }
    let (handle, position) = (statement.handle(), statement.position());
    for key in keys.iter().filter(|key| !held.holds(key, mode)) {
        held.collect((key, mode), handle.new_sequence(), position);
    }
    Ok(true)
}

/// Confirms the locks that have been collected so far.
pub fn confirm(statement: &impl Statement) -> SqlResult<()> {
    if try_confirm(statement)? { Ok(()) } else { Err(unconfirmed()) }
}

/// Confirms the collected locks, and makes the statement take its further locks one at a time.
pub fn stop(statement: &impl Statement) -> SqlResult<()> {
    confirm(statement).map(|()| statement.held().set_collecting(Collecting::No))
}

/// Returns `false` if the statement must run again.
pub fn try_confirm<S: Statement>(statement: &S) -> SqlResult<bool> {
    let held = statement.held();
    let collection = held.take_collection();
    let Some(first) = collection.locks.first() else {
        return Ok(held.collecting() != Collecting::Failed);
    };
    let granted = request(statement, &collection.locks);
    let is_valid = match &granted {
        Ok(Some((grant, _))) if misses_a_holder(&collection, grant) => Ok(false),
        Ok(Some(_)) if Mutation::SkipValidation.is_active() => Ok(true),
        Ok(Some((_, others))) => statement.is_unchanged(&collection, others),
        Ok(None) => Ok(false),
        Err(error) => Err(error.clone()),
    };
    if !matches!(is_valid, Ok(true)) {
        // The next execution begins with the same lock, so a contended row need not be waited for
        // again. But the key of a new row must not stay locked if it exists by now, nor a row if it
        // is gone.
        let RowLock { key, mode, .. } = &first.lock;
        let keeps_first = matches!(granted, Ok(Some(_)))
            && *mode != Mode::KeyWrite
            && statement.deleted_rows(std::slice::from_ref(key)).is_ok_and(|all| all.is_empty());
        held.give_up(&collection.locks[usize::from(keeps_first)..]);
    }
    is_valid
}

/// Whether a nested statement may have missed the commit of an earlier holder.
fn misses_a_holder<M, S>(collection: &Collection<M, S>, grant: &Grant) -> bool {
    collection.nested_snapshot.is_some_and(|snapshot| grant.horizon > snapshot)
        && !Mutation::IgnoreNestedSnapshot.is_active()
}

/// If the locks were granted, also returns the neighbours of the announcements among them.
fn request<S: Statement>(
    statement: &S,
    collected: &[Collected<S::Mark>],
) -> SqlResult<Option<(Grant, Vec<Bytes>)>> {
    let (held, locks) = (statement.held(), collected.iter().map(|one| one.lock.clone()));
    let (grant, others) = statement.answer(statement.handle().acquire_all(locks.collect()))?;
    if grant.status != Status::Granted {
        if let Some(busy) = collected.get(grant.granted).filter(|_| grant.status == Status::Busy) {
            held.note_busy(busy.lock.key.clone());
        }
        return Ok(None);
    }
    held.raise_horizon(grant.horizon);
    statement.catch_up().map(|()| Some((grant, others)))
}

/// Releases the row locks since `mark`, all of `mode`, whose rows their earlier holders have deleted.
/// PostgreSQL keeps no lock on such a row, so an INSERT of its key does not wait.
pub fn release_deleted(statement: &impl Statement, mark: LockMark, mode: Mode) -> SqlResult<()> {
    let held = statement.held();
    let mut keys = held.keys_since(mark);
    if keys.is_empty() || held.has_unconfirmed() {
        return Ok(());
    }
    let deleted: HashSet<Bytes> = statement.deleted_rows(&keys)?.into_iter().collect();
    if deleted.is_empty() {
        return Ok(());
    }
    keys.retain(|key| !deleted.contains(key));
    // The locks of one request are released together, so the others are first locked again.
    let handle = statement.handle();
    let (owner, sequence, wait) = (handle.owner(), handle.new_sequence(), Wait::No);
    let again = Acquire { owner, sequence, mode, keys: keys.clone(), wait, since: 0, check_at: 0 };
    if keys.is_empty() || statement.answer(handle.acquire(again))?.status == Status::Granted {
        held.keep_only(mark, (&keys, mode), sequence);
    }
    Ok(())
}
