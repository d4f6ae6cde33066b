//! Sends one lock request and waits for it.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use commit::snapshots::SNAPSHOT_TIMEOUT;
use futures::FutureExt;
use locks::deadlock::{self, Verdict};
use locks::{Acquire, Awaited, Entry, Grant, Handle, Mode, Status, Wait};
use protocol::Timestamp;
use types::SqlResult;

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

/// The writers of a frequently written (hot) key queue for the key's row lock, which is called a
/// permit. A writer stops waiting once a single holder has kept the permit for this long.
const STALLED_HOLDER: Duration = Duration::from_secs(1);
/// A holder in another region keeps a permit for up to two round trips, so a writer also waits for at
/// least this many.
const STALLED_HOLDER_ROUND_TRIPS: u32 = 4;
const PERMIT_TIMEOUT: Duration = Duration::from_secs(10);
/// The pause between requests while a shard has no leader.
const RETRY_PAUSE: Duration = Duration::from_millis(20);
/// Sessions in overlapping deadlock cycles may each expect a different session to abort, so that
/// none does. A session therefore breaks a cycle itself once it has found one in this many
/// consecutive checks. It must also have waited for `STALLED_HOLDER` multiplied by this number. To
/// break the cycle, the session aborts or moves ahead in the lock's queue.
const MAXIMUM_DETECTIONS: u32 = 3;
/// A session that waits for a table lock checks for deadlocks at least this often, even if its own
/// `deadlock_timeout` is longer. A session decides to move ahead in a lock's queue only during its
/// own check. That move may be the only way to end a deadlock that another session has detected.
const TABLE_CHECK_INTERVAL: Duration = Duration::from_secs(1);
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

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    Granted,
    Busy,
    /// A limit on the number of locks is reached. The transaction may continue without these locks.
    NoRoom,
}

/// The state of a wait for one lock. `pg_stat_activity` shows the wait until this value is dropped.
struct Waiting {
    began: Instant,
    next_check: Instant,
    check_interval: Duration,
    detections: u32,
    session: Option<Arc<LiveSession>>,
}

impl Drop for Waiting {
    fn drop(&mut self) {
        metrics::histogram!("quorate_lock_wait_seconds").record(self.began.elapsed());
        self.session.iter().for_each(|session| session.set_awaited_lock(None));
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
        if mode != Mode::Probe {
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

fn new_request(
    environment: &StatementEnvironment,
    keys: Vec<Bytes>,
    mode: Mode,
    wait: Wait,
) -> Acquire {
    let handle = lock_handle(environment);
    let (owner, sequence) = (handle.owner(), handle.new_sequence());
    Acquire { owner, sequence, mode, keys, wait, since: 0, check_at: 0 }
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
    let mut request = new_request(environment, keys.to_vec(), mode, Wait::No);
    let is_ordered = wait != Wait::No && keys.len() > 1;
    if may_be_free && !is_ordered
        || !environment.services.node.others_commit()
        || mode.is_weak() && mode.is_for_table()
    {
        let grant = send_request(environment, &mut request, None).await?;
        if request.keys.is_empty() {
            return Ok(Outcome::Granted);
        }
        if grant.status == Status::Busy && wait == Wait::No {
            withdraw(environment, &request);
            return Ok(Outcome::Busy);
        }
    }
    request.wait = wait;
    let _timer = environment.session.trace.time_lock_wait();
    let outcome = Box::pin(wait_for_grant(environment, &mut request)).await;
    if !matches!(outcome, Ok(Outcome::Granted)) {
        withdraw(environment, &request);
    }
    outcome
}

fn withdraw(environment: &StatementEnvironment, request: &Acquire) {
    lock_handle(environment).release(
        request.sequence..request.sequence + 1,
        Timestamp::ZERO,
        Awaited::Always,
    );
}

/// Sends the lock request once, and removes the granted keys from `request`.
async fn send_request(
    environment: &StatementEnvironment,
    request: &mut Acquire,
    deadline: Option<Instant>,
) -> SqlResult<Grant> {
    let answer = lock_handle(environment).acquire(request.clone());
    // A request that may queue is slow because of the lock's holder, wherever its leader is.
    let diagnosis = &environment.services.diagnosis;
    let is_timed = request.wait == Wait::No && !diagnosis.region_round_trip().is_zero();
    let began = is_timed.then(Instant::now);
    let grant = await_answer(environment, answer, deadline).await?;
    if let Some(began) = began {
        environment.session.trace.count(|costs| diagnosis.count_if_distant(costs, began.elapsed()));
    }
    environment.transaction.locks.raise_horizon(grant.horizon);
    request.keys.drain(..grant.granted.min(request.keys.len()));
    Ok(grant)
}

pub(super) async fn await_answer<T>(
    environment: &StatementEnvironment,
    answer: impl Future<Output = T>,
    deadline: Option<Instant>,
) -> SqlResult<T> {
    let mut answer = pin!(answer);
    let mut received = answer.as_mut().now_or_never();
    loop {
        if let Some(received) = received {
            return Ok(received);
        }
        environment.check_interrupts_now()?;
        let left = deadline.map(|deadline| deadline.saturating_duration_since(Instant::now()));
        if left == Some(Duration::ZERO) {
            return Err(errors::lock_timeout());
        }
        let pause = left.map_or(POLL_INTERVAL, |left| left.min(POLL_INTERVAL));
        received = Box::pin(tokio::time::timeout(pause, &mut answer)).await.ok();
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
    let request = new_request(environment, vec![key.clone()], Mode::KeyWrite, Wait::No);
    let answer = lock_handle(environment).announce(request.clone());
    let (grant, others) = await_answer(environment, answer, None).await?;
    if grant.status != Status::Granted {
        withdraw(environment, &request);
        return Ok(None);
    }
    held.raise_horizon(grant.horizon);
    held.add(&request.keys, Mode::KeyWrite);
    catch_up_with_holders(&environment.services, &environment.transaction).await?;
    Ok(Some(others))
}

async fn wait_for_grant(
    environment: &StatementEnvironment,
    request: &mut Acquire,
) -> SqlResult<Outcome> {
    let millis = |name| {
        let millis = environment.session.with_settings(|settings| settings.integer(name));
        Duration::from_millis(u64::try_from(millis).unwrap_or(0))
    };
    let timeout = Some(millis("lock_timeout")).filter(|timeout| !timeout.is_zero());
    let (check_after, wait) = (millis("deadlock_timeout"), request.wait);
    let (mut current, mut parked, mut last_reply) = (None, None, Instant::now());
    while !request.keys.is_empty() {
        let waiting = current.get_or_insert_with(|| begin_wait(environment, request, check_after));
        let deadline = timeout.map(|timeout| waiting.began + timeout);
        let grant = send_request(environment, request, deadline).await?;
        match grant.status {
            Status::Busy => return Ok(Outcome::Busy),
            Status::Full => return Ok(Outcome::NoRoom),
            Status::Unavailable if last_reply.elapsed() >= SNAPSHOT_TIMEOUT => {
                return Err(errors::no_lock_service());
            }
            Status::Unavailable => {
                tokio::time::sleep(RETRY_PAUSE).await;
                environment.check_interrupts_now()?;
                continue;
            }
            Status::Queued(..) if grant.granted == 0 => {
                environment.session.resources.threads.stay_parked(&mut parked)?;
                // This transaction may hold a DDL lease, which makes a table's writers wait at
                // COMMIT. If one of those writers holds the requested lock, the two transactions
                // are deadlocked. So skip the lease's next renewal. If the wait continues, the
                // lease expires and the deadlock ends.
                environment.transaction.tables.lease().inspect(|lease| lease.note_wait());
                if Instant::now() >= waiting.next_check {
                    check_for_deadlock(environment, request, waiting).await?;
                    waiting.next_check = Instant::now() + waiting.check_interval;
                }
            }
            Status::Granted | Status::Queued(..) => (current, request.wait) = (None, wait),
        }
        last_reply = Instant::now();
    }
    Ok(Outcome::Granted)
}

fn begin_wait(
    environment: &StatementEnvironment,
    request: &mut Acquire,
    check_after: Duration,
) -> Waiting {
    request.since = environment.services.now();
    request.check_at = request.since + i64::try_from(check_after.as_micros()).unwrap_or(0);
    let session = environment.services.activity.get(environment.interrupts.process_id());
    let kind = if request.mode.is_for_table() { "relation" } else { "transactionid" };
    session.iter().for_each(|session| session.set_awaited_lock(Some(kind)));
    let began = Instant::now();
    let check_interval = match request.mode.is_for_table() {
        true => check_after.min(TABLE_CHECK_INTERVAL),
        false => check_after,
    };
    Waiting { began, next_check: began + check_interval, check_interval, detections: 0, session }
}

async fn check_for_deadlock(
    environment: &StatementEnvironment,
    request: &mut Acquire,
    waiting: &mut Waiting,
) -> SqlResult<()> {
    let (own, services) = (environment.interrupts.process_id(), &environment.services);
    // Use monotonic time, so that a clock step cannot postpone the check.
    let now = request.since + i64::try_from(waiting.began.elapsed().as_micros()).unwrap_or(0);
    let check = |entries: &[Entry]| {
        deadlock::check(own, entries, now, |other| services.shared.locks.blockers_of(other))
    };
    let entries = services.locks.list(false).await;
    let verdict = check(&entries);
    // Nodes report their locks at different times, so a cycle of waits may never have existed at
    // one instant. It counts as a deadlock only if a second listing of the locks shows the same
    // waits.
    let is_confirmed = async |cycle: &[i32]| {
        let again = services.locks.list(false).await;
        let is_member = |entry: &&Entry| cycle.contains(&entry.owner.process_id);
        let since = |entry: &Entry| (entry.owner, entry.waiting.as_ref().map(|wait| wait.since));
        check(&again) == verdict
            && entries
                .iter()
                .filter(is_member)
                .map(since)
                .eq(again.iter().filter(is_member).map(since))
    };
    waiting.detections = if verdict == Verdict::NoCycle { 0 } else { waiting.detections + 1 };
    let is_overdue = waiting.detections >= MAXIMUM_DETECTIONS
        && waiting.began.elapsed() >= STALLED_HOLDER * MAXIMUM_DETECTIONS;
    match &verdict {
        Verdict::NoCycle => {}
        Verdict::Overtake { process_id } => {
            if *process_id == own || is_overdue {
                request.wait = Wait::Overtake;
            }
        }
        Verdict::Deadlock { cycle, victim } => {
            if (*victim == own || is_overdue) && is_confirmed(cycle).await {
                return Err(deadlock_error(&environment.catalog, cycle, &entries));
            }
        }
    }
    Ok(())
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
    let mut request =
        new_request(environment, vec![key.clone()], Mode::NoKeyUpdate, Wait::Optional);
    let _timer = environment.session.trace.time_lock_wait();
    let (began, mut holder) = (Instant::now(), None);
    let round_trip = environment.services.diagnosis.region_round_trip();
    let stalled_after = STALLED_HOLDER.max(round_trip * STALLED_HOLDER_ROUND_TRIPS);
    let is_granted = loop {
        let grant = send_request(environment, &mut request, None).await?;
        let Status::Queued(owner, sequence) = grant.status else {
            break grant.status == Status::Granted;
        };
        let since = match holder {
            Some((known, since)) if known == (owner, sequence) => since,
            _ => holder.insert(((owner, sequence), Instant::now())).1,
        };
        if since.elapsed() + locks::POLL >= stalled_after || began.elapsed() >= PERMIT_TIMEOUT {
            break false;
        }
    };
    let held = &environment.transaction.locks;
    if holder.is_some() || held.horizon() > environment.transaction.tau_start() {
        metrics::histogram!("quorate_txn_hot_key_wait_seconds").record(began.elapsed());
        environment.services.hot_keys.note_contention(key);
    }
    match is_granted {
        true => held.add_permit(request.sequence, key.clone()),
        false => withdraw(environment, &request),
    }
    environment.services.committer.wait_for_storage(held.horizon()).await.map(|()| is_granted)
}
