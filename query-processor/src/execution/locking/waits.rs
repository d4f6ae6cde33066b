//! Runs a statement's [lock requests](coordination::waits) with its settings and interrupts, and moves
//! its snapshot past the earlier holders.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
pub use coordination::waits::Outcome;
use coordination::waits::{Failure, LockRequest, Timeouts};
use futures::FutureExt;
use locks::{Handle, Mode, Wait};
use types::{SqlError, SqlResult};

use crate::errors;
use crate::execution::environment::StatementEnvironment;
use crate::execution::locking::collection;
use crate::execution::locking::views::deadlock_error;
use crate::services::Services;
use crate::services::interruptible::POLL_INTERVAL;
use crate::shortcuts::Shortcut;
use crate::statistics::activity::LiveSession;
use crate::transaction::Transaction;
use crate::transaction::held_locks::BATCH_KEYS;

/// A statement that has waited this long lets another one run in its place.
const LONG_WAIT: Duration = Duration::from_millis(250);
/// Once this many threads per core are blocked waiting for a lock, statements that can be restarted
/// wait without a thread.
const WAITING_THREADS_PER_CORE: usize = 96;

static WAITING_THREADS: AtomicUsize = AtomicUsize::new(0);

/// A guard that counts its thread among those blocked in a lock wait.
pub(super) struct WaitingThread(());

impl WaitingThread {
    pub fn are_scarce() -> bool {
        static CORES: std::sync::LazyLock<usize> = std::sync::LazyLock::new(|| {
            std::thread::available_parallelism().map_or(1, usize::from)
        });
        WAITING_THREADS.load(Ordering::Relaxed) >= WAITING_THREADS_PER_CORE * *CORES
    }

    fn enter() -> WaitingThread {
        WAITING_THREADS.fetch_add(1, Ordering::Relaxed);
        WaitingThread(())
    }
}

impl Drop for WaitingThread {
    fn drop(&mut self) {
        WAITING_THREADS.fetch_sub(1, Ordering::Relaxed);
    }
}

/// `pg_stat_activity` shows a lock wait until this value is dropped.
struct ShownWait(Option<Arc<LiveSession>>);

impl ShownWait {
    fn begin(environment: &StatementEnvironment, mode: Mode) -> ShownWait {
        let session = environment.services.activity.get(environment.interrupts.process_id());
        let kind = if mode.is_for_table() { "relation" } else { "transactionid" };
        session.iter().for_each(|session| session.set_awaited_lock(Some(kind)));
        ShownWait(session)
    }
}

impl Drop for ShownWait {
    fn drop(&mut self) {
        self.0.iter().for_each(|session| session.set_awaited_lock(None));
    }
}

/// Whether the cluster has nodes in other regions than this node's.
pub(super) fn has_regions(services: &Services) -> bool {
    !services.diagnosis.region_round_trip().is_zero()
}

pub(super) fn lock_handle(environment: &StatementEnvironment) -> &Arc<Handle> {
    let handle = environment.session.lock_handle(&environment.services.locks);
    environment.transaction.locks.attach(handle, has_regions(&environment.services));
    handle
}

/// Blocks the statement's thread until the lock request completes.
pub(super) fn block_on_lock<T>(
    services: &Services,
    request: impl Future<Output = SqlResult<T>>,
) -> SqlResult<T> {
    let mut request = pin!(request);
    if let Some(done) = request.as_mut().now_or_never() {
        return done;
    }
    let _counted = WaitingThread::enter();
    services.block_on(request)
}

/// Locks `keys` in order, in batches. If the result is [`Outcome::Busy`], the transaction holds
/// none of the locks in the batch that was busy. On return, storage has applied the commits of the
/// transactions that held the locks earlier. Under READ COMMITTED, this transaction's snapshot also
/// includes those commits.
pub async fn acquire_locks(
    environment: &StatementEnvironment,
    keys: &[Bytes],
    mode: Mode,
    wait: Wait,
) -> SqlResult<Outcome> {
    let (held, mut outcome) = (&environment.transaction.locks, Outcome::Granted);
    let busy = (wait != Wait::No && !mode.is_for_table()).then(|| held.take_busy()).flatten();
    for batch in keys.chunks(BATCH_KEYS.get()) {
        let missing: Vec<Bytes> =
            batch.iter().filter(|key| !held.holds(key, mode)).cloned().collect();
        if missing.is_empty() {
            continue;
        }
        if !mode.is_for_table() && !held.has_room() {
            outcome = Outcome::NoRoom;
            break;
        }
        // A statement must not wait while it lacks locks that it has only collected.
        if held.has_unconfirmed() {
            let is_local = mode.is_for_table() && mode.is_weak();
            if !is_local
                || request_locks(environment, &missing, mode, Wait::No, true).await?
                    != Outcome::Granted
            {
                return Err(collection::abandon(environment));
            }
            held.add(&missing, mode);
            continue;
        }
        // First request all the locks from their shards' leaders in parallel, without waiting. If
        // any lock is busy, request the locks again in order and wait for them. The order avoids
        // deadlocks.
        let may_be_free = busy.as_ref().is_none_or(|busy| !missing.contains(busy));
        let tries_all =
            may_be_free && missing.len() > 1 && wait != Wait::No && !mode.is_for_table();
        outcome = match tries_all && environment.services.node.others_commit() {
            true => request_locks(environment, &missing, mode, Wait::No, true).await?,
            false => Outcome::Busy,
        };
        if outcome == Outcome::Busy {
            outcome = request_locks(environment, &missing, mode, wait, may_be_free).await?;
        }
        if outcome != Outcome::Granted {
            break;
        }
        if !mode.is_probe() {
            held.add(&missing, mode);
        }
    }
    catch_up_with_holders(&environment.services, &environment.transaction).await.map(|()| outcome)
}

pub(super) async fn catch_up_with_holders(
    services: &Services,
    transaction: &Transaction,
) -> SqlResult<()> {
    let horizon = transaction.locks.horizon();
    if horizon > transaction.tau_start() {
        Box::pin(services.committer.wait_for_storage(horizon)).await?;
        Box::pin(services.committer.wait_until_past(horizon)).await;
        transaction.read_up_to(horizon);
    }
    Ok(())
}

async fn request_locks(
    environment: &StatementEnvironment,
    keys: &[Bytes],
    mode: Mode,
    wait: Wait,
    may_be_free: bool,
) -> SqlResult<Outcome> {
    // Try first without waiting, so that this function reads the clock and the timeout settings
    // only if a lock is busy.
    let mut request = LockRequest::new(lock_handle(environment), keys.to_vec(), mode);
    let is_ordered = wait != Wait::No && keys.len() > 1;
    let mut tried = None;
    if may_be_free && !is_ordered
        || !environment.services.node.others_commit()
        || mode.is_weak() && mode.is_for_table()
    {
        // Only this request counts as a round trip. One that may queue is slow because of the lock's
        // holder, wherever its leader is.
        let diagnosis = &environment.services.diagnosis;
        let began = has_regions(&environment.services).then(Instant::now);
        tried = await_answer(environment, request.try_once(), None).await?;
        if let Some(waited) = began.map(|began| began.elapsed()) {
            environment.session.trace.count(|costs| diagnosis.count_if_distant(costs, waited));
        }
    }
    let outcome = match tried.filter(|tried| *tried == Outcome::Granted || wait == Wait::No) {
        Some(outcome) => outcome,
        None => {
            // A holder that rolls back has drawn sequence values too, but leaves no horizon.
            environment.session.fetched_values.note_lock();
            Box::pin(wait_for_grant(environment, &mut request, mode, wait)).await?
        }
    };
    environment.transaction.locks.raise_horizon(request.horizon());
    Ok(outcome)
}

/// Awaits `answer`, unless the statement is interrupted or `deadline` passes first.
pub(super) async fn await_answer<T>(
    environment: &StatementEnvironment,
    answer: impl Future<Output = T>,
    deadline: Option<Instant>,
) -> SqlResult<T> {
    let mut answer = pin!(answer);
    if let Some(received) = answer.as_mut().now_or_never() {
        return Ok(received);
    }
    tokio::select! {
        biased;
        received = answer => Ok(received),
        error = Box::pin(interrupt(environment, deadline)) => Err(error),
    }
}

/// Resolves when the statement is interrupted, or with a lock timeout at `deadline`. It sleeps until the
/// session is signalled or a time limit is reached.
async fn interrupt(environment: &StatementEnvironment, deadline: Option<Instant>) -> SqlError {
    loop {
        let (signalled, now) = (environment.interrupts.handle().signalled(), Instant::now());
        if let Err(error) = environment.check_interrupts_now() {
            return error;
        }
        if deadline.is_some_and(|deadline| deadline <= now) {
            return errors::lock_timeout();
        }
        let limits = [
            deadline,
            environment.interrupts.statement_timeout(),
            environment.transaction.state.timeout(),
            Some(environment.age_deadline()),
        ];
        // The limits of a FETCH, and of a procedure that has committed, are not the environment's own.
        let is_polled =
            environment.view().is_some() || environment.change_since_start().1.is_some();
        let next = limits.into_iter().flatten().filter(|limit| *limit > now).min();
        let next = next.filter(|_| !is_polled).unwrap_or(now + POLL_INTERVAL);
        // Either a signal or the time ends the sleep.
        let _ = tokio::time::timeout_at(deadline.map_or(next, |at| at.min(next)).into(), signalled)
            .await;
    }
}

/// Locks the key of an [announcement](locks::announcement), and returns those of other sessions
/// near it. On return, storage has applied the commits of the sessions that have released theirs.
/// `None` if the lock was not granted.
pub(super) async fn announce(
    environment: &StatementEnvironment,
    key: &Bytes,
) -> SqlResult<Option<Vec<Bytes>>> {
    let held = &environment.transaction.locks;
    if !held.has_room() {
        return Ok(None);
    }
    let mut request = LockRequest::new(lock_handle(environment), vec![key.clone()], Mode::KeyWrite);
    let Some(others) = await_answer(environment, request.announce(), None).await? else {
        return Ok(None);
    };
    held.raise_horizon(request.horizon());
    held.add(std::slice::from_ref(key), Mode::KeyWrite);
    catch_up_with_holders(&environment.services, &environment.transaction).await?;
    Ok(Some(others))
}

async fn wait_for_grant(
    environment: &StatementEnvironment,
    request: &mut LockRequest<'_>,
    mode: Mode,
    wait: Wait,
) -> SqlResult<Outcome> {
    let millis = |name| {
        let millis = environment.session.with_settings(|settings| settings.integer(name));
        Duration::from_millis(u64::try_from(millis).unwrap_or(0))
    };
    let lock = Some(millis("lock_timeout")).filter(|timeout| !timeout.is_zero());
    let timeouts = Timeouts { lock, deadlock: millis("deadlock_timeout") };
    let (_timer, services) = (environment.session.trace.time_lock_wait(), &environment.services);
    let _shown = ShownWait::begin(environment, mode);
    let waiting = request.wait(wait, timeouts, &services.deadlocks, || services.now());
    let outcome = tokio::select! {
        biased;
        outcome = waiting => outcome,
        error = interrupt(environment, None) => return Err(error),
        error = make_way(environment), if wait.may_queue() => return Err(error),
    };
    outcome.map_err(|failure| match failure {
        Failure::TimedOut => errors::lock_timeout(),
        Failure::Deadlock(cycle) => deadlock_error(&environment.catalog, &cycle),
        Failure::Unavailable => errors::no_lock_service(),
    })
}

/// During a long wait, gives up what the lock's holder may need. Resolves only if that fails.
async fn make_way(environment: &StatementEnvironment) -> SqlError {
    tokio::time::sleep(LONG_WAIT).await;
    let _parked = match environment.session.resources.threads.park() {
        Ok(parked) => parked,
        Err(error) => return error,
    };
    // This transaction may hold a DDL lease, which makes a table's writers wait at COMMIT. If one of
    // those writers holds the requested lock, the two transactions are deadlocked. So the lease is not
    // renewed during the wait. If the wait continues, the lease expires and the deadlock ends.
    let _waiting = environment.transaction.tables.lease().map(|lease| lease.begin_wait());
    std::future::pending().await
}

/// Waits for the permits of `keys`, and then advances the transaction's snapshot to include the
/// commits of the permits' earlier holders. A permit is a row lock that serializes the writers of a
/// frequently written (hot) key. The transaction must not have read anything yet.
pub async fn refresh_with_permits(
    environment: &StatementEnvironment,
    keys: &[Bytes],
) -> SqlResult<()> {
    if keys.is_empty() || !Shortcut::HotKeys.is_on() {
        return Ok(());
    }
    for key in keys {
        take_permit(environment, key).await?;
    }
    environment.transaction.refresh()?;
    environment.services.committer.wait_until_past(environment.transaction.tau_start()).await;
    Ok(())
}

/// Makes an optimistic transaction queue behind the other writers of `key`, a frequently written
/// (hot) key, unless the wait would be long or would deadlock. Returns whether the transaction got
/// the key's row lock (the *permit*).
pub async fn take_permit(environment: &StatementEnvironment, key: &Bytes) -> SqlResult<bool> {
    let (services, held) = (&environment.services, &environment.transaction.locks);
    let (_timer, began) = (environment.session.trace.time_lock_wait(), Instant::now());
    let mut request =
        LockRequest::new(lock_handle(environment), vec![key.clone()], Mode::NoKeyUpdate);
    let waiting = request.wait_for_permit(services.diagnosis.region_round_trip(), services.now());
    let permit = await_answer(environment, Box::pin(waiting), None).await?;
    held.raise_horizon(request.horizon());
    if permit.has_queued || held.horizon() > environment.transaction.tau_start() {
        metrics::histogram!("quorate_txn_hot_key_wait_seconds").record(began.elapsed());
        services.hot_keys.note_contention(key);
    }
    if permit.is_granted {
        held.add_permit(request.sequence(), key.clone());
    }
    drop(request);
    services.committer.wait_for_storage(held.horizon()).await.map(|()| permit.is_granted)
}
