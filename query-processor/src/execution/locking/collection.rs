//! Connects a statement to [lock collection](coordination::collection), which takes all its row locks
//! with one request after it has run.

use std::ops::Deref;
use std::sync::Arc;

use bytes::Bytes;
use coordination::collection::held_locks::{self, Collecting};
use coordination::collection::{Statement, class_of, try_confirm, unconfirmed};
pub(super) use coordination::collection::{collect, release_deleted};
use executor::modify::exclusion::AnnouncedSearch;
use locks::{Handle, Mode, announcement};
use protocol::Timestamp;
use protocol::transaction::ConflictClass;
use types::{SqlError, SqlResult};

use crate::errors;
use crate::execution::environment::StatementEnvironment;
use crate::execution::locking::announcements::are_confirmed;
use crate::execution::locking::rows::changed_keys;
use crate::execution::locking::waits::{
    await_answer, block_on_lock, catch_up_with_holders, lock_handle,
};
use crate::execution::restart::Restart;
use crate::shortcuts::Shortcut;
use crate::transaction::held_locks::{Collected, HeldLocks};
use crate::transaction::read_timestamps::TimestampMark;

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
        if !try_confirm(&*self.0)? {
            self.0.attempt.restart(Restart::RowByRow);
        }
        Ok(())
    }
}

impl<E: Deref<Target = StatementEnvironment>> Drop for Collection<E> {
    fn drop(&mut self) {
        let held = &self.0.transaction.locks;
        held.abandon_collection();
        held.set_collecting(Collecting::No);
    }
}

fn may_collect(environment: &StatementEnvironment) -> bool {
    environment.services.node.others_commit()
        && Shortcut::CollectedLocks.is_on()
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

/// Confirms the locks that have been collected so far. May block.
pub fn confirm(environment: &StatementEnvironment) -> SqlResult<()> {
    coordination::collection::confirm(environment)
}

/// Confirms the collected locks, and makes the statement take its further locks one at a time. May
/// block.
pub fn stop(environment: &StatementEnvironment) -> SqlResult<()> {
    coordination::collection::stop(environment)
}

/// Fails the collection without a request. Returns the error that ends the execution.
pub(super) fn abandon(environment: &StatementEnvironment) -> SqlError {
    environment.transaction.locks.abandon_collection();
    unconfirmed()
}

impl Statement for StatementEnvironment {
    type Mark = TimestampMark;
    type Search = AnnouncedSearch;

    fn held(&self) -> &HeldLocks {
        &self.transaction.locks
    }

    fn handle(&self) -> &Arc<Handle> {
        lock_handle(self)
    }

    fn position(&self) -> (Timestamp, TimestampMark) {
        let claims = self.transaction.timestamps().map(|all| all.mark()).unwrap_or_default();
        (self.transaction.tau_start(), claims)
    }

    fn answer<T>(&self, request: impl Future<Output = T>) -> SqlResult<T> {
        let _held_notices = self.session.notices.hold();
        block_on_lock(&self.services, await_answer(self, request, None))
    }

    fn catch_up(&self) -> SqlResult<()> {
        let _held_notices = self.session.notices.hold();
        block_on_lock(&self.services, catch_up_with_holders(&self.services, &self.transaction))
    }

    fn is_unchanged(
        &self,
        collection: &held_locks::Collection<TimestampMark, AnnouncedSearch>,
        others: &[Bytes],
    ) -> SqlResult<bool> {
        let _held_notices = self.session.notices.hold();
        Ok(are_confirmed(self, &collection.locks, &collection.searches, others)
            && are_unchanged(self, &collection.locks)?)
    }

    fn deleted_rows(&self, keys: &[Bytes]) -> SqlResult<Vec<Bytes>> {
        let (snapshot, latest) = (self.snapshot(), self.transaction.tau_start());
        let is_row = |key: &&Bytes| announcement::parts(key).is_none();
        let mut keys: Vec<Bytes> = keys.iter().filter(is_row).cloned().collect();
        if latest <= snapshot || keys.is_empty() {
            return Ok(Vec::new());
        }
        keys.sort_unstable();
        let changed = self.services.storage.changed_keys(&keys, snapshot, latest);
        let deleted = changed.map_err(errors::from_read)?.into_iter().filter(|one| one.is_deleted);
        Ok(deleted.map(|one| keys[one.position].clone()).collect())
    }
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
