//! The state of one execution of a statement: its snapshot under READ COMMITTED, and the reason to
//! restart it, if any.
//!
//! If a statement locks a row that has changed since its snapshot, it goes on to lock its remaining
//! rows. Its writes are then undone, and it runs again at a later snapshot, keeping the locks. A
//! statement that finds a lock busy and must not block its thread is also undone. It waits for the
//! lock outside the executor and then runs again.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use executor::locking::outdated;
use locks::{Mode, Wait};
use parking_lot::Mutex;
use protocol::Timestamp;
use types::SqlResult;

use crate::execution::environment::StatementEnvironment;
use crate::execution::locking::candidates::CandidateScan;
use crate::execution::locking::collection;
use crate::execution::locking::waits::{Outcome, WaitingThread, acquire_locks, block_on_lock};
use crate::execution::restart::Restart;
use crate::services::interruptible;
use crate::transaction::Transaction;
use crate::transaction::held_locks::LockMark;

/// How long the statements of a function reuse one snapshot under READ COMMITTED. In a cluster,
/// each new snapshot costs a round trip.
const FUNCTION_SNAPSHOT_AGE: Duration = Duration::from_millis(10);

/// Where a restartable statement is executed, which determines whether it may block to wait for a
/// lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Runner {
    /// The statement runs on the connection's async task, which must not block to wait for other
    /// transactions.
    Connection,
    Thread,
    /// The statement runs inside a function, which can wait for a lock only by blocking its thread.
    Function,
}

/// What a statement wants to lock. It decides which locks are needless after a wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Awaited {
    /// Rows that it has read. Those that have been deleted are released.
    Rows,
    /// The key of a row that it inserts. It is released if the key exists by then.
    NewKey,
    Keys,
}

#[derive(Default)]
struct State {
    /// Where the statement is executing: on the connection's task, on its own thread, or inside a
    /// function. `None` while the statement cannot be restarted.
    runner: Option<Runner>,
    restart: Option<Restart>,
    candidates: CandidateScan,
    /// The keys whose updater the statement has waited for before a restart. A probe keeps no lock, so
    /// each execution would otherwise wait for the next updater.
    probed: BTreeSet<Bytes>,
}

/// The state of the current execution of a statement. In locking mode, a statement may be
/// restarted, for example when a row that it locks has changed. The timestamps `snapshot` and
/// `catalog_at` are used only under READ COMMITTED.
pub struct Attempt {
    snapshot: AtomicU64,
    /// The timestamp up to which the environment's catalog is known to be current.
    catalog_at: AtomicU64,
    state: Mutex<State>,
}

impl Attempt {
    /// Creates the restart state of a statement that starts with the transaction's latest snapshot
    /// and catalog.
    pub fn new(transaction: &Transaction) -> Attempt {
        let catalog_at = transaction.timestamps().map_or(0, |all| all.catalog().0).into();
        Attempt { snapshot: transaction.tau_start().0.into(), catalog_at, state: Mutex::default() }
    }

    /// The statement's snapshot under READ COMMITTED.
    pub fn snapshot(&self) -> Timestamp {
        Timestamp(self.snapshot.load(Ordering::Relaxed))
    }

    pub fn set_snapshot(&self, snapshot: Timestamp) {
        self.snapshot.store(snapshot.0, Ordering::Relaxed);
    }

    pub fn catalog_at(&self) -> Timestamp {
        Timestamp(self.catalog_at.load(Ordering::Relaxed))
    }

    pub fn set_catalog_at(&self, tau: Timestamp) {
        self.catalog_at.store(tau.0, Ordering::Relaxed);
    }

    pub fn begin(&self, runner: Runner) {
        let mut state = self.state.lock();
        state.runner = Some(runner);
        state.candidates.begin();
    }

    pub fn end(&self) -> Option<Restart> {
        let mut state = self.state.lock();
        let ended = std::mem::take(&mut *state);
        state.candidates = CandidateScan::after(match &ended.restart {
            None => None,
            Some(Restart::RowByRow | Restart::HotKey(_) | Restart::TablesChanged(_)) => {
                ended.candidates.finish(None)
            }
            // A wait for a table lock does not restrict the restart. As in PostgreSQL, the statement
            // sees the rows that were committed while it waited for the table.
            Some(Restart::WaitFor(_, mode, _)) if mode.is_for_table() => {
                ended.candidates.finish(None)
            }
            Some(Restart::Outdated | Restart::WaitFor(..)) => {
                ended.candidates.finish(Some(self.snapshot()))
            }
        });
        if let Some(restart) = &ended.restart {
            state.probed = ended.probed;
            if let Restart::WaitFor(keys, Mode::WriteProbe, _) = restart {
                state.probed.extend(keys.iter().cloned());
            }
        }
        ended.restart
    }

    /// Runs `work`, a part of this statement that uses the environment of `other`.
    pub fn lend_to<T>(&self, other: &Attempt, work: impl FnOnce() -> T) -> T {
        let swap = || std::mem::swap(&mut *self.state.lock(), &mut *other.state.lock());
        swap();
        let result = work();
        swap();
        result
    }

    /// Clears the restart state, such as a pending restart and the matched rows, that an earlier
    /// statement in the same environment has left.
    pub fn forget(&self) {
        *self.state.lock() = State::default();
    }

    /// Has the statement run again when its execution has ended.
    pub fn restart(&self, reason: Restart) {
        self.state.lock().restart = Some(reason);
    }

    pub fn is_outdated(&self) -> bool {
        self.state.lock().restart.is_some()
    }

    /// Records that the statement has read outdated data, and returns whether it will be restarted.
    /// If `keeps_candidates` is true, the restart processes only the rows that matched before. Pass
    /// false if it must consider all rows, as after the table was redefined.
    pub(super) fn note_outdated(&self, keeps_candidates: bool) -> bool {
        let mut state = self.state.lock();
        if !keeps_candidates {
            state.candidates.discard();
        }
        if state.runner.is_some() {
            state.restart.get_or_insert(Restart::Outdated);
        }
        state.runner.is_some()
    }

    /// Runs `work` on the statement's candidates. Restarts the statement over all rows if they then
    /// prove too few.
    pub(super) fn with_candidates<T>(
        &self,
        work: impl FnOnce(&mut CandidateScan) -> SqlResult<T>,
    ) -> SqlResult<T> {
        let mut state = self.state.lock();
        let result = work(&mut state.candidates)?;
        if !state.candidates.has_too_few() {
            return Ok(result);
        }
        state.candidates.discard();
        state.restart.get_or_insert(Restart::Outdated);
        Err(outdated())
    }

    pub(super) fn claim_candidates(&self, node: usize) -> bool {
        self.state.lock().candidates.claim(node)
    }

    pub(super) fn awaits_candidates(&self) -> bool {
        let state = self.state.lock();
        state.restart.is_some() && state.candidates.is_collecting()
    }

    fn has_probed(&self, keys: &[Bytes]) -> bool {
        let state = self.state.lock();
        keys.iter().all(|key| state.probed.contains(key))
    }

    fn must_not_block(&self) -> bool {
        match self.state.lock().runner {
            Some(Runner::Connection) => true,
            Some(Runner::Thread) => WaitingThread::are_scarce(),
            Some(Runner::Function) | None => false,
        }
    }
}

/// Under READ COMMITTED, takes the snapshot for the next statement of a volatile function. May
/// block.
pub fn refresh_in_function(environment: &StatementEnvironment) -> SqlResult<()> {
    let (services, transaction) = (&environment.services, &environment.transaction);
    let Some(refreshed) = transaction.timestamps().map(|all| all.last_refresh()) else {
        return Ok(());
    };
    let least = transaction.tau_start().max(transaction.lock_horizon.wanted());
    if services.node.others_commit() && refreshed.elapsed() >= FUNCTION_SNAPSHOT_AGE {
        let fresh = services.committer.fresh_snapshot_above_watermark(least);
        transaction.read_up_to(interruptible::block_on(services, fresh)?);
        transaction.timestamps().into_iter().for_each(|mut all| all.note_refresh());
    }
    if least > services.committer.readable_up_to() {
        services.block_on(services.committer.wait_until_past(least));
    }
    transaction.read_up_to(services.committer.readable_up_to().max(least));
    environment.attempt.set_snapshot(transaction.tau_start());
    transaction.locks.note_nested_snapshot(transaction.tau_start());
    Ok(())
}

/// After a wait outside the executor, releases those of the locks since `mark` that PostgreSQL would
/// not keep. May block.
pub fn release_needless(
    environment: &StatementEnvironment,
    mark: LockMark,
    (mode, awaited): (Mode, Awaited),
) -> SqlResult<()> {
    let transaction = &environment.transaction;
    match awaited {
        Awaited::Rows => collection::release_deleted(environment, mark, mode)?,
        Awaited::NewKey => {
            if let Some(key) = transaction.locks.keys_since(mark).first()
                && transaction.get_latest(key)?.is_some()
            {
                transaction.locks.roll_back_to(mark);
            }
        }
        Awaited::Keys => {}
    }
    Ok(())
}

/// Takes locks while the executor is running, and blocks the thread if they are busy. If they are
/// busy and the statement must not block its thread, the execution is aborted instead. The
/// statement then waits outside the executor until it gets the locks, and runs again. A
/// statement that [collects](collection) its row locks requests nothing here.
pub(super) fn acquire_in_place(
    environment: &StatementEnvironment,
    keys: &[Bytes],
    mode: Mode,
    awaited: Awaited,
) -> SqlResult<Outcome> {
    let held = &environment.transaction.locks;
    let has_waited = mode == Mode::WriteProbe && environment.attempt.has_probed(keys);
    let mode = if has_waited { Mode::Probe } else { mode };
    let holds_all = |mode| keys.iter().all(|key| held.holds(key, mode));
    if holds_all(mode) {
        return Ok(Outcome::Granted);
    }
    // An update of rows that are already locked cannot wait.
    if mode == Mode::NoKeyWrite && holds_all(Mode::NoKeyUpdate) && !held.has_unconfirmed() {
        held.upgrade(keys, mode);
        return Ok(Outcome::Granted);
    }
    if !mode.is_for_table() && collection::collect(environment, keys, mode)? {
        return Ok(Outcome::Granted);
    }
    if !environment.attempt.must_not_block() {
        // If the wait ends in a deadlock or a timeout, cancel any pending restart, so that the
        // statement fails.
        let acquired = block_on_lock(
            &environment.services,
            acquire_locks(environment, keys, mode, Wait::Queue),
        );
        return acquired.inspect_err(|_| environment.attempt.state.lock().restart = None);
    }
    let outcome = match held.was_busy(keys) {
        true => Outcome::Busy,
        false => {
            block_on_lock(&environment.services, acquire_locks(environment, keys, mode, Wait::No))?
        }
    };
    match outcome {
        Outcome::Busy => {
            environment.attempt.state.lock().restart =
                Some(Restart::WaitFor(keys.to_vec(), mode, awaited));
            Err(outdated())
        }
        outcome @ (Outcome::Granted | Outcome::NoRoom) => Ok(outcome),
    }
}
