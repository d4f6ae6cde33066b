//! The interface through which a statement takes row and table locks.
//!
//! An optimistic transaction takes locks only for FOR UPDATE and FOR SHARE. A transaction in
//! locking mode also locks the keys that it writes. Once a key is locked, the `get_latest` and
//! `scan_latest` methods of [`Environment`] return its current value; other reads keep the
//! statement's snapshot.
//!
//! Under READ COMMITTED, a statement is retried at a later snapshot if a row that it locks has
//! changed. The *candidates* are the rows that satisfied the statement's filter in its first
//! execution. The retry considers only these rows.

use bytes::Bytes;
use catalog::Relation;
pub use locks::Mode;
use planner::plan::LockWait;
use protocol::Timestamp;
use types::{SqlError, SqlResult, sqlstate};

use crate::environment::Environment;
use crate::modify::exclusion::AnnouncedSearch;

/// The result of trying to lock rows that were read at the statement's snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Locked {
    Current,
    /// The lock was not taken: another transaction holds it, and the statement says NOWAIT or SKIP
    /// LOCKED.
    Busy,
    /// One of the rows has changed since the snapshot. The statement should change no more rows. It
    /// should lock its remaining rows and then fail with [`outdated`]. The statement is then
    /// retried at a later snapshot.
    Outdated,
}

/// What other transactions have done to a row since the statement's snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RowChange {
    None,
    Updated,
    /// The key's row may be another one now: see [`Locks::was_deleted`].
    Repeated,
    Deleted,
}

/// What [`Locks::change_of`] has found out about a table's keys since the statement's snapshot.
#[derive(Debug, Default)]
pub struct KeyHistory {
    /// No primary key was updated up to this time.
    pub checked_until: Timestamp,
    /// Whether a transaction has deleted a row and used its key again.
    pub has_replacements: bool,
}

/// What the statement does if a unique key that it inserts already exists.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OnDuplicate {
    Fail,
    ReadRow,
}

/// Why a statement has stopped reading candidates.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CandidatesEnd {
    /// All rows were read, and the filter depends only on each row's own values.
    OwnFilter,
    /// All rows were read, and the filter also depends on other rows.
    DependentFilter,
    /// Under a LIMIT, only the first rows were read.
    Prefix,
}

/// One table's part of the rows that are offered to [`Locks::choose_rows`].
pub struct OfferedKeys {
    /// One key for each row.
    pub keys: Vec<Bytes>,
    pub mode: Mode,
    /// Whether a row is locked even if it has changed, as by [`Locks::lock_latest`].
    pub accepts_changes: bool,
}

/// The result of [`Locks::choose_rows`].
pub struct ChosenRows {
    /// The positions of the rows that were locked, in ascending order.
    pub locked: Vec<usize>,
    /// The number of rows, from the first, that were either locked or skipped. It is at least 1.
    pub examined: usize,
}

pub trait Locks {
    fn locks_writes(&self) -> bool;

    /// Whether `get_latest` and `scan_latest` can see commits after the snapshot, as under READ
    /// COMMITTED. If this is `false`, locking a key that has changed since the snapshot is an
    /// error.
    fn reads_latest(&self) -> bool;

    /// Locks the rows at `keys`, in the given order. The statement has read these rows at its
    /// snapshot.
    fn lock_rows(&self, keys: &[Bytes], mode: Mode, wait: LockWait) -> SqlResult<Locked>;

    /// Under READ COMMITTED, locks the row at `key` even if it has changed. Returns `false` if it is busy.
    fn lock_latest(&self, key: &Bytes, mode: Mode, wait: LockWait) -> SqlResult<bool>;

    /// The change of a locked row of `table`. Fails with [`outdated`] if a changed row may have another
    /// key now.
    fn change_of(
        &self,
        key: &Bytes,
        table: &Relation,
        history: &mut KeyHistory,
    ) -> SqlResult<RowChange>;

    /// Whether the row that `key` had at the snapshot has been deleted. This takes many reads. Fails
    /// with [`outdated`] if that cannot be told from an update.
    fn was_deleted(&self, key: &Bytes) -> SqlResult<bool>;

    /// Raises the [`Mode::NoKeyUpdate`] locks on `keys` to [`Mode::NoKeyWrite`], which needs no wait.
    fn note_updated(&self, keys: &[Bytes]) -> SqlResult<()>;

    /// Changes whenever the transaction releases locks, as at a rollback to a savepoint.
    fn releases(&self) -> u64;

    /// How many rows beyond those that it needs SKIP LOCKED should offer to [`Locks::choose_rows`].
    /// `None` if SKIP LOCKED and NOWAIT should lock their rows one at a time.
    fn spare_rows(&self) -> Option<usize>;

    /// For SKIP LOCKED, locks up to `count` of the first rows whose keys are free in all `tables`.
    /// Returns `None` if the caller must use [`Locks::lock_rows`] instead.
    fn choose_rows(&self, tables: &[OfferedKeys], count: usize) -> SqlResult<Option<ChosenRows>>;

    /// For NOWAIT in an optimistic transaction, takes the `wanted` locks that precede the first busy
    /// one, or none. [`Locks::lock_rows`] then needs no request for them.
    fn lock_ahead(&self, wanted: Vec<(Bytes, Mode)>) -> SqlResult<()>;

    /// Hints that [`Locks::lock_rows`] will be called for each of these rows on other nodes.
    fn expect_rows(&self, keys: Vec<Bytes>);

    /// Locks keys, in order. Returns `true` if the caller must repeat its earlier `get_latest` or
    /// `scan_latest` reads of these keys.
    fn lock_keys(&self, keys: &[Bytes], mode: Mode) -> SqlResult<bool>;

    /// Locks an index entry of a row that is already locked. This never waits, because the
    /// transaction holds the row lock.
    fn lock_entry(&self, key: &Bytes, mode: Mode) -> SqlResult<()>;

    /// Makes the commit conflict as a lock of `mode` on `key` does. The statement holds that lock, or
    /// would in locking mode, and does not write the key.
    fn claim_lock(&self, key: &Bytes, mode: Mode) -> SqlResult<()>;

    /// Records that no other transaction has the values of an exclusion constraint for which `key`
    /// stands. COMMIT fails if one claims them from now on.
    fn note_values_locked(&self, key: &Bytes);

    /// Records that the index entry `key`, which belongs to a locked row, was just read with
    /// `get_latest`. COMMIT then checks the entry for conflicts only with commits after that read.
    /// Without this call, COMMIT checks it against all commits since the start of the statement.
    fn note_entry_read(&self, key: &Bytes);

    /// Under READ COMMITTED, makes `get_latest` and `scan_latest` see all commits so far. Returns
    /// whether these reads may now give different results than before.
    fn refresh_latest(&self) -> SqlResult<bool>;

    /// Looks up a unique key for an insert, after waiting for transactions that are inserting or
    /// deleting that key, and with [`OnDuplicate::Fail`] for those that update its row. Returns the
    /// key's value if it exists. If it does not, the key stays locked by this transaction.
    fn reserve_unique(&self, key: &Bytes, on_duplicate: OnDuplicate) -> SqlResult<Option<Bytes>>;

    /// Runs `checks`, and takes their locks with one request if that is possible. They must not write,
    /// and may be run twice.
    fn lock_together(&self, checks: &mut dyn FnMut() -> SqlResult<()>) -> SqlResult<()>;

    /// Runs `search`, which must not write. If `search` returns `true`, releases the locks that it
    /// took.
    fn unlock_if(&self, search: &mut dyn FnMut() -> SqlResult<bool>) -> SqlResult<()>;

    /// Announces an uncommitted `row` in a `group` of an exclusion constraint, after waiting for the
    /// announced rows of other transactions that `conflicts` accepts. Returns `false` if the caller
    /// must lock the group instead.
    fn announce(
        &self,
        group: &Bytes,
        row: &[u8],
        conflicts: &dyn Fn(&[u8]) -> SqlResult<bool>,
    ) -> SqlResult<bool>;

    /// Reports the search that has followed [`Locks::announce`]. A statement that requests its locks at
    /// its end verifies the search then.
    fn note_search(&self, search: AnnouncedSearch);

    /// Locks a table that the statement uses implicitly, such as the other side of a foreign key.
    fn lock_relation(&self, relation: &Relation, mode: Mode) -> SqlResult<()>;

    /// Asks whether the plan node at the address `node` is the one whose rows are the statement's
    /// candidates. Only that node may call the methods below.
    fn claim_candidates(&self, node: usize) -> bool;

    /// Whether the statement may change the row at `key`. In the statement's first execution this
    /// is always true. In a READ COMMITTED retry, it is true only if the row satisfied the
    /// statement's filter in the first execution.
    fn is_candidate(&self, key: &Bytes) -> SqlResult<bool>;

    /// Records that an update changed a row's key to `key`. A statement in another transaction may
    /// have matched the row under its old key. If READ COMMITTED retries that statement, the retry
    /// uses this record to consider the row under its new key.
    fn note_new_key(&self, key: &Bytes);

    /// Records that a row is about to get the free primary key `key`. If this transaction has deleted
    /// the key's earlier row, other transactions must not take the two for versions of one row.
    fn note_key_taken(&self, key: &Bytes) -> SqlResult<()>;

    /// Signals that [`Locks::is_candidate`] will not be called again. If READ COMMITTED then retries
    /// the statement, the retry considers only the rows that it was called for. Without this call,
    /// it considers all rows. In a retry, fails with [`outdated`] if those rows were not enough.
    fn end_candidates(&self, end: CandidatesEnd) -> SqlResult<()>;

    /// Whether the statement must finish reading its rows before it is retried. That is the case if
    /// the retry needs the complete set of rows that satisfy the statement's filter in this
    /// execution.
    fn awaits_candidates(&self) -> bool;
}

/// Returns the transaction's locks if it is in locking mode, where writes take locks.
pub fn for_writes(env: &dyn Environment) -> Option<&dyn Locks> {
    env.locks().filter(|locks| locks.locks_writes())
}

/// Locks one key if the transaction is in locking mode. Returns `true` if the caller must read the
/// key again; see [`Locks::lock_keys`].
pub fn lock_key(env: &dyn Environment, key: &Bytes, mode: Mode) -> SqlResult<bool> {
    for_writes(env).map_or(Ok(false), |locks| locks.lock_keys(std::slice::from_ref(key), mode))
}

/// Calls [`Locks::claim_lock`], both in locking mode and in optimistic transactions.
pub fn claim_lock(env: &dyn Environment, key: &Bytes, mode: Mode) -> SqlResult<()> {
    env.locks().map_or(Ok(()), |locks| locks.claim_lock(key, mode))
}

/// Runs `checks`; see [`Locks::lock_together`].
pub fn lock_together(
    env: &dyn Environment,
    mut checks: impl FnMut() -> SqlResult<()>,
) -> SqlResult<()> {
    match for_writes(env) {
        Some(locks) => locks.lock_together(&mut checks),
        None => checks(),
    }
}

pub fn lock_relation(env: &dyn Environment, relation: &Relation, mode: Mode) -> SqlResult<()> {
    for_writes(env).map_or(Ok(()), |locks| locks.lock_relation(relation, mode))
}

/// Reports that an update changed a row's key to `key`, by calling [`Locks::note_new_key`]. This is
/// done both in locking mode and in optimistic transactions.
pub fn note_new_key(env: &dyn Environment, key: &Bytes) {
    if let Some(locks) = env.locks() {
        locks.note_new_key(key);
    }
}

/// Looks up a unique key that is about to be inserted. In locking mode, also reserves the key for
/// this transaction.
pub fn find_unique(
    env: &dyn Environment,
    key: &Bytes,
    on_duplicate: OnDuplicate,
) -> SqlResult<Option<Bytes>> {
    match for_writes(env) {
        Some(locks) => locks.reserve_unique(key, on_duplicate),
        None => env.get_stored(key, true),
    }
}

pub fn outdated() -> SqlError {
    let message = "could not serialize access due to concurrent update";
    SqlError::new(sqlstate::SERIALIZATION_FAILURE, message)
}
