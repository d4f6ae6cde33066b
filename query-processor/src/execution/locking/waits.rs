//! Sends one lock request and waits for it.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::FutureExt;
use locks::deadlock::{self, Verdict};
use locks::{Acquire, Entry, Grant, Handle, Mode, Status, Wait};
use protocol::Timestamp;
use types::{SqlError, SqlResult, sqlstate};

use crate::errors;
use crate::execution::environment::StatementEnvironment;
use crate::services::interruptible::POLL_INTERVAL;
use crate::services::snapshots::SNAPSHOT_TIMEOUT;
use crate::statistics::activity::LiveSession;
use crate::transaction::held_locks::BATCH_KEYS;

/// A writer leaves a hot-key queue after one holder has kept the permit for this long.
const STALLED_HOLDER: Duration = Duration::from_secs(1);
const PERMIT_TIMEOUT: Duration = Duration::from_secs(10);
/// The pause between requests while a shard has no leader.
const RETRY_PAUSE: Duration = Duration::from_millis(20);
/// Members of overlapping cycles may each choose a different victim. After this many detections, a
/// waiter makes itself the victim or overtakes the queue.
const MAXIMUM_DETECTIONS: u32 = 3;
/// A table lock is checked at least this often, because another waiter's shorter `deadlock_timeout` may make it overtake.
const TABLE_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The limit, per core, on threads blocked in a lock wait. It leaves threads for the lock holders.
const WAITING_THREADS_PER_CORE: usize = 192;

static WAITING_THREADS: AtomicUsize = AtomicUsize::new(0);

/// Counts a thread that waits for a lock.
pub(super) struct WaitingThread(());

impl WaitingThread {
    fn maximum() -> usize {
        static CORES: std::sync::LazyLock<usize> = std::sync::LazyLock::new(|| {
            std::thread::available_parallelism().map_or(1, usize::from)
        });
        WAITING_THREADS_PER_CORE * *CORES
    }

    pub fn are_scarce() -> bool {
        WAITING_THREADS.load(Ordering::Relaxed) >= WaitingThread::maximum() / 2
    }

    fn enter() -> SqlResult<WaitingThread> {
        let (others, counted) =
            (WAITING_THREADS.fetch_add(1, Ordering::Relaxed), WaitingThread(()));
        if others >= WaitingThread::maximum() {
            let message = format!("more than {others} statements are waiting for locks");
            return Err(SqlError::new(sqlstate::CONFIGURATION_LIMIT_EXCEEDED, message));
        }
        Ok(counted)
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

/// The wait for one key, which `pg_stat_activity` shows until this is dropped.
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

impl StatementEnvironment {
    pub(super) fn lock_handle(&self) -> &Arc<Handle> {
        let handle = self.session.lock_handle(&self.services.locks);
        self.transaction.locks.attach(handle);
        handle
    }

    /// Runs a lock request from a statement's thread.
    pub(super) fn block_on_lock<T>(
        &self,
        request: impl Future<Output = SqlResult<T>>,
    ) -> SqlResult<T> {
        let mut request = pin!(request);
        if let Some(done) = request.as_mut().now_or_never() {
            return done;
        }
        let _counted = WaitingThread::enter()?;
        self.services.block_on(request)
    }

    /// Locks `keys` in order. After [`Outcome::Busy`], no key of the last batch is held. On return,
    /// storage includes the commits of the earlier holders, and under READ COMMITTED so does the
    /// transaction's snapshot.
    pub async fn acquire(&self, keys: &[Bytes], mode: Mode, wait: Wait) -> SqlResult<Outcome> {
        let (held, mut outcome) = (&self.transaction.locks, Outcome::Granted);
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
            // First try all leaders at once without waiting. If a key is busy, lock in order to
            // avoid deadlocks.
            let tries_all = missing.len() > 1 && wait != Wait::No && !mode.is_for_table();
            outcome = match tries_all && self.services.node.others_commit() {
                true => self.request(&missing, mode, Wait::No).await?,
                false => Outcome::Busy,
            };
            if outcome == Outcome::Busy {
                outcome = self.request(&missing, mode, wait).await?;
            }
            if outcome != Outcome::Granted {
                break;
            }
            if mode != Mode::Probe {
                held.add(&missing, mode);
            }
        }
        self.catch_up_with_holders().await.map(|()| outcome)
    }

    async fn catch_up_with_holders(&self) -> SqlResult<()> {
        let horizon = self.transaction.locks.horizon();
        if horizon > self.transaction.tau_start() {
            Box::pin(self.services.wait_for_storage(horizon)).await?;
            Box::pin(self.services.wait_until_past(horizon)).await;
            self.transaction.read_up_to(horizon);
        }
        Ok(())
    }

    fn new_request(&self, keys: Vec<Bytes>, mode: Mode, wait: Wait) -> Acquire {
        let handle = self.lock_handle();
        let (owner, sequence) = (handle.owner(), handle.new_sequence());
        Acquire { owner, sequence, mode, keys, wait, since: 0, check_at: 0 }
    }

    async fn request(&self, keys: &[Bytes], mode: Mode, wait: Wait) -> SqlResult<Outcome> {
        // The first round never waits, so that the clock and the settings are read only for a real wait.
        let mut request = self.new_request(keys.to_vec(), mode, Wait::No);
        let is_ordered = wait != Wait::No && keys.len() > 1;
        if !is_ordered
            || !self.services.node.others_commit()
            || mode.is_weak() && mode.is_for_table()
        {
            let grant = self.round(&mut request, None).await?;
            if request.keys.is_empty() {
                return Ok(Outcome::Granted);
            }
            if grant.status == Status::Busy && wait == Wait::No {
                self.withdraw(&request);
                return Ok(Outcome::Busy);
            }
        }
        request.wait = wait;
        let outcome = Box::pin(self.wait_for(&mut request)).await;
        if !matches!(outcome, Ok(Outcome::Granted)) {
            self.withdraw(&request);
        }
        outcome
    }

    fn withdraw(&self, request: &Acquire) {
        self.lock_handle().release(request.sequence..request.sequence + 1, Timestamp::ZERO);
    }

    /// Sends the request once, and removes the keys that were granted.
    async fn round(&self, request: &mut Acquire, deadline: Option<Instant>) -> SqlResult<Grant> {
        let mut answer = pin!(self.lock_handle().acquire(request.clone()));
        let mut grant = answer.as_mut().now_or_never();
        while grant.is_none() {
            self.check_interrupts_now()?;
            let left = deadline.map(|deadline| deadline.saturating_duration_since(Instant::now()));
            if left == Some(Duration::ZERO) {
                return Err(errors::lock_timeout());
            }
            let pause = left.map_or(POLL_INTERVAL, |left| left.min(POLL_INTERVAL));
            grant = Box::pin(tokio::time::timeout(pause, &mut answer)).await.ok();
        }
        let grant = grant.unwrap_or(Grant::UNAVAILABLE);
        self.transaction.locks.raise_horizon(grant.horizon);
        request.keys.drain(..grant.granted.min(request.keys.len()));
        Ok(grant)
    }

    async fn wait_for(&self, request: &mut Acquire) -> SqlResult<Outcome> {
        let millis = |name| {
            let millis = self.session.with_settings(|settings| settings.integer(name));
            Duration::from_millis(u64::try_from(millis).unwrap_or(0))
        };
        let timeout = Some(millis("lock_timeout")).filter(|timeout| !timeout.is_zero());
        let (check_after, wait) = (millis("deadlock_timeout"), request.wait);
        let (mut current, mut answered) = (None, Instant::now());
        while !request.keys.is_empty() {
            let waiting = current.get_or_insert_with(|| self.begin_wait(request, check_after));
            let deadline = timeout.map(|timeout| waiting.began + timeout);
            let grant = self.round(request, deadline).await?;
            match grant.status {
                Status::Busy => return Ok(Outcome::Busy),
                Status::Full => return Ok(Outcome::NoRoom),
                Status::Unavailable if answered.elapsed() >= SNAPSHOT_TIMEOUT => {
                    return Err(errors::no_lock_service());
                }
                Status::Unavailable => {
                    tokio::time::sleep(RETRY_PAUSE).await;
                    self.check_interrupts_now()?;
                    continue;
                }
                Status::Queued(..) if grant.granted == 0 => {
                    // The holder may be waiting at COMMIT for this transaction's lease.
                    self.transaction.tables.lease().inspect(|lease| lease.note_wait());
                    if Instant::now() >= waiting.next_check {
                        self.check_for_deadlock(request, waiting).await?;
                        waiting.next_check = Instant::now() + waiting.check_interval;
                    }
                }
                Status::Granted | Status::Queued(..) => (current, request.wait) = (None, wait),
            }
            answered = Instant::now();
        }
        Ok(Outcome::Granted)
    }

    fn begin_wait(&self, request: &mut Acquire, check_after: Duration) -> Waiting {
        request.since = self.services.now();
        request.check_at = request.since + i64::try_from(check_after.as_micros()).unwrap_or(0);
        let session = self.services.activity.get(self.handle.process_id);
        let kind = if request.mode.is_for_table() { "relation" } else { "transactionid" };
        session.iter().for_each(|session| session.set_awaited_lock(Some(kind)));
        let began = Instant::now();
        let check_interval = match request.mode.is_for_table() {
            true => check_after.min(TABLE_CHECK_INTERVAL),
            false => check_after,
        };
        Waiting {
            began,
            next_check: began + check_interval,
            check_interval,
            detections: 0,
            session,
        }
    }

    async fn check_for_deadlock(
        &self,
        request: &mut Acquire,
        waiting: &mut Waiting,
    ) -> SqlResult<()> {
        let (own, services) = (self.handle.process_id, &self.services);
        // Use monotonic time, so that a clock step cannot postpone the check.
        let now = request.since + i64::try_from(waiting.began.elapsed().as_micros()).unwrap_or(0);
        let check = |entries: &[Entry]| {
            deadlock::check(own, entries, now, |other| services.shared.locks.blockers_of(other))
        };
        let entries = services.locks.list(false).await;
        let verdict = check(&entries);
        // Nodes reply at different times, so a cycle counts only if a second listing shows the same
        // waits.
        let is_confirmed = async |cycle: &[i32]| {
            let again = services.locks.list(false).await;
            let is_member = |entry: &&Entry| cycle.contains(&entry.owner.process_id);
            let since =
                |entry: &Entry| (entry.owner, entry.waiting.as_ref().map(|wait| wait.since));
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
                    return Err(self.deadlock_error(cycle, &entries));
                }
            }
        }
        Ok(())
    }

    /// Takes permits for a transaction that has read nothing yet, and moves its snapshot past their earlier holders.
    pub async fn refresh_with_permits(&self, keys: &[Bytes]) -> SqlResult<()> {
        if keys.is_empty() {
            return Ok(());
        }
        for key in keys {
            self.take_permit(key).await?;
        }
        self.transaction.refresh()?;
        self.services.wait_until_past(self.transaction.tau_start()).await;
        Ok(())
    }

    /// Queues an optimistic transaction for a hot key, unless the wait would be long or circular. Returns whether it has the permit.
    pub async fn take_permit(&self, key: &Bytes) -> SqlResult<bool> {
        let mut request = self.new_request(vec![key.clone()], Mode::NoKeyUpdate, Wait::Optional);
        let (began, mut holder) = (Instant::now(), None);
        let is_granted = loop {
            let grant = self.round(&mut request, None).await?;
            let Status::Queued(owner, sequence) = grant.status else {
                break grant.status == Status::Granted;
            };
            let since = match holder {
                Some((known, since)) if known == (owner, sequence) => since,
                _ => holder.insert(((owner, sequence), Instant::now())).1,
            };
            if since.elapsed() + locks::POLL >= STALLED_HOLDER || began.elapsed() >= PERMIT_TIMEOUT
            {
                break false;
            }
        };
        let held = &self.transaction.locks;
        if holder.is_some() || held.horizon() > self.transaction.tau_start() {
            metrics::histogram!("quorate_txn_hot_key_wait_seconds").record(began.elapsed());
            self.services.hot_keys.note_contention(key);
        }
        match is_granted {
            true => held.add_permit(request.sequence, key.clone()),
            false => self.withdraw(&request),
        }
        self.services.wait_for_storage(held.horizon()).await.map(|()| is_granted)
    }
}
