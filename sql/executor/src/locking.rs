//! The interface through which a statement takes row and table locks.
//!
//! An optimistic transaction locks only for FOR UPDATE and FOR SHARE. A locking one also locks what it writes. Once a key is
//! locked, the `latest` reads of [`Environment`] return its current value; other reads keep the statement's snapshot.

use bytes::Bytes;
use catalog::Relation;
pub use locks::Mode;
use planner::plan::LockWait;
use types::{SqlError, SqlResult, sqlstate};

use crate::environment::Environment;

/// The result of locking rows that were read at the statement's snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Locked {
    Current,
    /// Not locked, because of NOWAIT or SKIP LOCKED.
    Busy,
    /// A row has changed since the snapshot. The statement should only lock its remaining rows and
    /// then fail with [`outdated`], after which it is retried at a later snapshot.
    Outdated,
}

/// The statement's action if a unique key already exists.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OnDuplicate {
    Fail,
    ReadRow,
}

pub trait Locks {
    fn locks_writes(&self) -> bool;

    /// Whether `latest` reads see past the snapshot, as under READ COMMITTED. Otherwise a changed key is an error.
    fn reads_latest(&self) -> bool;

    /// Locks rows that were read at the statement's snapshot, in order.
    fn lock_rows(&self, keys: &[Bytes], mode: Mode, wait: LockWait) -> SqlResult<Locked>;

    /// Locks keys, in order. Returns whether earlier `latest` reads of them must be repeated.
    fn lock_keys(&self, keys: &[Bytes], mode: Mode) -> SqlResult<bool>;

    /// Locks an index entry of an already locked row. The row lock rules out a wait.
    fn lock_entry(&self, key: &Bytes, mode: Mode);

    /// Makes the conflict check of a locked row's index entry start at its `latest` read instead of
    /// at the statement's start.
    fn note_entry_read(&self, key: &Bytes);

    /// Under READ COMMITTED, lets `latest` reads see all commits so far. Returns whether they may now differ.
    fn refresh_latest(&self) -> SqlResult<bool>;

    /// Waits for transactions that are inserting or deleting a unique key, and returns its value.
    /// An absent key stays locked.
    fn reserve_unique(&self, key: &Bytes, on_duplicate: OnDuplicate) -> SqlResult<Option<Bytes>>;

    /// Runs `search`, which writes nothing. If it returns true, the locks that it took are released.
    fn unlock_if(&self, search: &mut dyn FnMut() -> SqlResult<bool>) -> SqlResult<()>;

    /// Locks a table that the statement uses implicitly, such as the other side of a foreign key.
    fn lock_relation(&self, relation: &Relation, mode: Mode) -> SqlResult<()>;

    /// Whether the row qualified when the statement first ran; always true during that run.
    fn is_candidate(&self, key: &Bytes) -> SqlResult<bool>;

    /// Records that an update moved a row to `key`, so that the row remains a candidate when
    /// another transaction retries a statement.
    fn note_new_key(&self, key: &Bytes);

    /// Marks that [`Locks::is_candidate`] has been called for every qualifying row. Without this
    /// call, the retry considers all rows.
    fn end_candidates(&self);

    /// Whether the statement will run again, and this run collects the candidates.
    fn awaits_candidates(&self) -> bool;
}

/// Returns the transaction's locks if it is in locking mode, where writes take locks.
pub fn for_writes(env: &dyn Environment) -> Option<&dyn Locks> {
    env.locks().filter(|locks| locks.locks_writes())
}

/// As [`Locks::lock_keys`], for one key.
pub fn lock_key(env: &dyn Environment, key: &Bytes, mode: Mode) -> SqlResult<bool> {
    for_writes(env).map_or(Ok(false), |locks| locks.lock_keys(std::slice::from_ref(key), mode))
}

pub fn lock_relation(env: &dyn Environment, relation: &Relation, mode: Mode) -> SqlResult<()> {
    for_writes(env).map_or(Ok(()), |locks| locks.lock_relation(relation, mode))
}

/// As [`Locks::note_new_key`]. Optimistic transactions call it too.
pub fn note_new_key(env: &dyn Environment, key: &Bytes) {
    if let Some(locks) = env.locks() {
        locks.note_new_key(key);
    }
}

/// Looks up a unique key that is about to be inserted, and reserves it in locking mode.
pub fn find_unique(
    env: &dyn Environment,
    key: &Bytes,
    on_duplicate: OnDuplicate,
) -> SqlResult<Option<Bytes>> {
    match for_writes(env) {
        Some(locks) => locks.reserve_unique(key, on_duplicate),
        None => env.get_latest(key),
    }
}

pub fn outdated() -> SqlError {
    let message = "could not serialize access due to concurrent update";
    SqlError::new(sqlstate::SERIALIZATION_FAILURE, message)
}
