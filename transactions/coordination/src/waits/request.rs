//! One session's request for row or table locks.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use commit::snapshots::SNAPSHOT_TIMEOUT;
use locks::deadlock::{Action, Member};
use locks::{Acquire, Awaited, Grant, Handle, Mode, Status, Wait};
use protocol::Timestamp;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

use super::{Detector, Mutation};

/// The pause between requests while a shard has no leader doubles from the first to the second value.
const RETRY_PAUSE: (Duration, Duration) = (Duration::from_millis(20), Duration::from_millis(320));
/// A writer of a hot key stops waiting once a single holder has kept the permit for this long.
const STALLED_HOLDER: Duration = Duration::from_secs(1);
/// A holder in another region keeps a permit for up to two round trips, so a writer also waits for at
/// least this many.
const STALLED_HOLDER_ROUND_TRIPS: u32 = 4;
const PERMIT_TIMEOUT: Duration = Duration::from_secs(10);

/// A session's `lock_timeout` and `deadlock_timeout`.
#[derive(Clone, Copy, Debug)]
pub struct Timeouts {
    pub lock: Option<Duration>,
    pub deadlock: Duration,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    Granted,
    Busy,
    /// A limit on the number of locks is reached. The transaction may continue without these locks.
    NoRoom,
}

#[derive(Debug)]
pub enum Failure {
    TimedOut,
    /// The session is the victim of this cycle, in which it comes first.
    Deadlock(Vec<Member>),
    /// No leader has answered for [`SNAPSHOT_TIMEOUT`].
    Unavailable,
}

/// The end of a wait for the row lock of a hot key.
#[derive(Clone, Copy, Debug)]
pub struct Permit {
    pub is_granted: bool,
    pub has_queued: bool,
}

/// A request to lock some keys in order. If it is dropped before all are granted, it holds none.
pub struct LockRequest<'a> {
    handle: &'a Arc<Handle>,
    /// Has the keys that are not granted yet.
    request: Acquire,
    horizon: Timestamp,
}

impl Drop for LockRequest<'_> {
    fn drop(&mut self) {
        if !self.request.keys.is_empty() && !Mutation::KeepCancelled.is_active() {
            let sequence = self.request.sequence;
            self.handle.release(sequence..sequence + 1, Timestamp::ZERO, Awaited::Always);
        }
    }
}

fn micros(duration: Duration) -> i64 {
    i64::try_from(duration.as_micros()).unwrap_or(i64::MAX)
}

impl<'a> LockRequest<'a> {
    pub fn new(handle: &'a Arc<Handle>, keys: Vec<Bytes>, mode: Mode) -> LockRequest<'a> {
        let (owner, sequence, wait) = (handle.owner(), handle.new_sequence(), Wait::No);
        let request = Acquire { owner, sequence, mode, keys, wait, since: 0, check_at: 0 };
        LockRequest { handle, request, horizon: Timestamp::ZERO }
    }

    pub fn sequence(&self) -> u64 {
        self.request.sequence
    }

    /// See [`Grant::horizon`], for the keys that have been granted.
    pub fn horizon(&self) -> Timestamp {
        self.horizon
    }

    fn note(&mut self, grant: Grant) {
        self.horizon = self.horizon.max(grant.horizon);
        self.request.keys.drain(..grant.granted.min(self.request.keys.len()));
    }

    /// Sends the request once, without queueing. Returns `None` unless that has granted all keys, or
    /// found one busy.
    pub async fn try_once(&mut self) -> Option<Outcome> {
        let grant = self.handle.acquire(Acquire { wait: Wait::No, ..self.request.clone() }).await;
        self.note(grant);
        match self.request.keys.is_empty() {
            true => Some(Outcome::Granted),
            false => (grant.status == Status::Busy).then_some(Outcome::Busy),
        }
    }

    /// Locks the key of an [announcement](locks::announcement), and returns those of other sessions
    /// near it. `None` if the lock was not granted.
    pub async fn announce(&mut self) -> Option<Vec<Bytes>> {
        let (grant, others) = self.handle.announce(self.request.clone()).await;
        self.note(grant);
        (grant.status == Status::Granted).then_some(others)
    }

    /// Requests the remaining keys until there is an outcome. `now` returns the time in microseconds
    /// since 2000-01-01 UTC.
    pub async fn wait(
        &mut self,
        wait: Wait,
        timeouts: Timeouts,
        detector: &Arc<Detector>,
        now: impl Fn() -> i64,
    ) -> Result<Outcome, Failure> {
        while !self.request.keys.is_empty() {
            self.begin_wait(wait, now(), timeouts.deadlock);
            let _timer = WaitTimer(Instant::now());
            let grant = self.wait_for_key(timeouts, detector).await?;
            self.note(grant);
            match grant.status {
                Status::Busy => return Ok(Outcome::Busy),
                Status::Full => return Ok(Outcome::NoRoom),
                Status::Granted | Status::Queued(..) | Status::Unavailable => {}
            }
        }
        Ok(Outcome::Granted)
    }

    fn begin_wait(&mut self, wait: Wait, now: i64, check_after: Duration) {
        let request = &mut self.request;
        (request.wait, request.since) = (wait, now);
        request.check_at = now.saturating_add(micros(check_after));
    }

    /// Waits until the first remaining key is granted or refused.
    async fn wait_for_key(
        &mut self,
        timeouts: Timeouts,
        detector: &Arc<Detector>,
    ) -> Result<Grant, Failure> {
        let began = Instant::now();
        loop {
            let expiry = async {
                match timeouts.lock {
                    Some(limit) => sleep_until(began + limit).await,
                    None => std::future::pending().await,
                }
            };
            let action = tokio::select! {
                biased;
                grant = self.until_answered() => return grant,
                () = expiry => return Err(Failure::TimedOut),
                action = detector.action(&self.request, began, timeouts.deadlock) => action,
            };
            match action {
                Action::Fail(cycle) => return Err(Failure::Deadlock(cycle)),
                Action::Overtake if Mutation::NoOvertaking.is_active() => {}
                Action::Overtake => self.request.wait = Wait::Overtake,
            }
        }
    }

    async fn until_answered(&self) -> Result<Grant, Failure> {
        let (mut last_reply, mut pause) = (Instant::now(), RETRY_PAUSE.0);
        loop {
            let mut grant = self.handle.acquire(self.request.clone()).await;
            if grant.is_waiting() {
                grant = self.handle.woken().await.unwrap_or(grant);
            }
            if grant.is_waiting() {
                (last_reply, pause) = (Instant::now(), RETRY_PAUSE.0);
            } else if grant.status != Status::Unavailable {
                return Ok(grant);
            } else if last_reply.elapsed() >= SNAPSHOT_TIMEOUT {
                return Err(Failure::Unavailable);
            } else {
                sleep(pause).await;
                pause = RETRY_PAUSE.1.min(pause * 2);
            }
        }
    }

    /// Queues for the one key of an optimistic transaction, unless the wait would be long or would
    /// deadlock. `round_trip` is that to the farthest region, and `now` is as for [`LockRequest::wait`].
    pub async fn wait_for_permit(&mut self, round_trip: Duration, now: i64) -> Permit {
        let patience = STALLED_HOLDER.max(round_trip * STALLED_HOLDER_ROUND_TRIPS);
        self.begin_wait(Wait::Optional, now, patience);
        // The holder for which the request waits, and since when.
        let mut holder: Option<(Status, Instant)> = None;
        let deadline = Instant::now() + PERMIT_TIMEOUT;
        while Instant::now() < deadline {
            let sent = Instant::now();
            let mut grant = self.handle.acquire(self.request.clone()).await;
            if grant.is_waiting() {
                // A lock table that cannot wake this node reports no stalled holder.
                let since = holder.filter(|(known, _)| *known == grant.status).map(|one| one.1);
                holder = Some((grant.status, since.unwrap_or(sent)));
                if since.is_some_and(|since| since.elapsed() >= patience) {
                    break;
                }
                let Ok(Some(woken)) = timeout_at(deadline, self.handle.woken()).await else {
                    continue;
                };
                grant = woken;
            }
            self.note(grant);
            break;
        }
        Permit { is_granted: self.request.keys.is_empty(), has_queued: holder.is_some() }
    }
}

/// Records the length of the wait for one key, however it ends.
struct WaitTimer(Instant);

impl Drop for WaitTimer {
    fn drop(&mut self) {
        metrics::histogram!("quorate_lock_wait_seconds").record(self.0.elapsed());
    }
}
