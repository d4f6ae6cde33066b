//! A session of the `advisory` workload. It calls the protocol in the order in which the query processor
//! does, and is cancelled or disconnected at any step.

use std::cell::Cell;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use commit::pending_reads::range_of_prefix;
use commit::uncertain_reads::UncertainReads;
use commit::{CommitFailure, SessionCommit, new_commit_id, request_at};
use coordination::advisory::{
    Acquisition, ClusterLocks, LockHorizon, LockName, Requester, is_fence,
};
use coordination::lock_rows::Host;
use futures::future::LocalBoxFuture;
use locks::advisory::{Mode, Scope};
use parking_lot::Mutex;
use protocol::key::{LOCK_TABLE, PRIMARY_INDEX, prefix};
use protocol::transaction::{CommitRequest, Refusal, Write};
use protocol::{TableId, Timestamp};
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout, timeout_at};
use types::{SqlError, SqlResult, sqlstate};

use super::{LEASE, Record, Stake};
use crate::coordination::lock_rows::SimulatedHost;
use crate::fibers::{self, block_on};
use crate::large::{Stage, work};
use crate::node::Setup;
use crate::random::Random;

/// Has one row for each lock.
const GUARDED: TableId = TableId(4_300);
/// The number of locks that the sessions compete for. Each higher number is used once.
const CONTENDED_LOCKS: u32 = 3;
/// Long enough for a waiter to revoke the lease of the frozen node.
const FREEZE: Duration = LEASE.saturating_add(Duration::from_millis(1_500));

pub struct Session {
    pub setup: Setup,
    pub host: Arc<SimulatedHost>,
    pub locks: Arc<ClusterLocks>,
    pub record: Arc<Mutex<Record>>,
    pub random: Random,
    pub process_id: i32,
}

struct Statement<'a> {
    session: &'a Session,
    deadline: Instant,
    has_begun: Cell<bool>,
}

impl Requester for Statement<'_> {
    fn check(&self) -> SqlResult<()> {
        match self.session.is_terminated() || self.session.now() >= self.deadline {
            true => Err(SqlError::new(sqlstate::QUERY_CANCELED, "cancelled")),
            false => Ok(()),
        }
    }

    fn signalled(&self) -> LocalBoxFuture<'_, ()> {
        let signalled = timeout_at(self.deadline, self.session.host.has_terminated.notified());
        Box::pin(async {
            let _ = signalled.await;
        })
    }

    fn begin_wait(&self) -> SqlResult<()> {
        self.has_begun.set(true);
        Ok(())
    }

    fn has_begun(&self) -> bool {
        self.has_begun.get()
    }
}

/// An open transaction.
#[derive(Default)]
struct Open {
    horizon: LockHorizon,
    held: Vec<Acquisition>,
    /// The positions of its stakes in the record.
    stakes: Vec<usize>,
    is_disconnected: bool,
}

impl Session {
    /// A prober only tries the locks that other nodes have just freed.
    pub fn run(&mut self, is_prober: bool) {
        let _running = self.record.lock().sessions.clone();
        self.process_id = self.new_number().cast_signed();
        loop {
            self.pause(if is_prober { 10 } else { 400 });
            match self.setup.stage() {
                Stage::Forming => block_on(sleep(Duration::from_millis(100))),
                Stage::Running if is_prober => self.probe(),
                Stage::Running => self.transact(),
                Stage::Ending | Stage::Auditing => return,
            }
        }
    }

    fn now(&self) -> Instant {
        self.setup.base + self.setup.base.elapsed()
    }

    fn true_time(&self) -> u64 {
        self.setup.begun + self.setup.base.elapsed().as_nanos() as u64
    }

    fn watermark(&self) -> Timestamp {
        self.host.storage().watermark()
    }

    fn is_terminated(&self) -> bool {
        self.host.terminated.lock().contains(&self.process_id)
    }

    fn new_number(&self) -> u32 {
        let mut record = self.record.lock();
        record.last_number += 1;
        CONTENDED_LOCKS + record.last_number
    }

    fn some_time(&mut self, most_ms: u64) -> Duration {
        Duration::from_millis(self.random.between(1, most_ms))
    }

    fn pause(&mut self, most_ms: u64) {
        block_on(sleep(self.some_time(most_ms)));
    }

    fn acquisition(&self, object: u32, mode: Mode, scope: Scope) -> Acquisition {
        let name = LockName { database: 5, class: 0, object, part: 1 };
        Acquisition { process_id: self.process_id, name, mode, scope }
    }

    fn acquire(&self, wanted: Acquisition, waits: bool, limit: Duration) -> SqlResult<bool> {
        let deadline = self.now() + limit;
        let statement = Statement { session: self, deadline, has_begun: Cell::new(false) };
        let since = waits.then(|| commit::micros_of(self.host.clock().time_of_day()));
        let taken = block_on(self.locks.acquire(wanted, since, &statement));
        if taken.is_ok() && statement.has_begun() {
            self.setup.trace.mark("advisory: granted after a wait");
        }
        taken
    }

    fn probe(&mut self) {
        let (node, now) = (self.setup.node, self.true_time());
        let lock = {
            let freed = &mut self.record.lock().freed;
            let place = freed.iter().rposition(|(_, other, at)| *other != node && *at < now);
            let Some(place) = place else { return };
            freed.remove(place).0
        };
        let wanted = self.acquisition(lock, Mode::Exclusive, Scope::Session);
        match self.acquire(wanted, false, Duration::from_secs(20)) {
            Ok(true) => self.setup.trace.mark("advisory: free on another node"),
            Ok(false) if !self.setup.plan.clocks_beyond => {
                self.setup
                    .trace
                    .fault(format!("Advisory K2: lock {lock} is not free on node {node}"));
            }
            Ok(false) | Err(_) => {}
        }
        self.disconnect();
    }

    fn transact(&mut self) {
        let fresh = self.host.committer().fresh_snapshot_above_watermark(Timestamp::ZERO);
        let Ok(snapshot) = block_on(fresh) else { return };
        let (mut open, is_private) = (Open::default(), self.random.per_mille(300));
        let count = if !is_private && self.random.per_mille(600) { 2 } else { 1 };
        let has_all = (0..count).all(|_| {
            let contended = self.random.below(CONTENDED_LOCKS.into()) as u32;
            let is_taken =
                self.lock(&mut open, if is_private { self.new_number() } else { contended });
            self.pause(if count > 1 { 200 } else { 20 });
            is_taken
        });
        if has_all {
            self.work(&open, snapshot.max(open.horizon.wanted()));
        }
        self.release(&open);
        let (watermark, now, mut record) = (self.watermark(), self.true_time(), self.record.lock());
        for place in open.stakes {
            record.stakes[place].freed = Some(watermark);
            let lock = record.stakes[place].lock;
            record.freed.extend(is_private.then_some((lock, self.setup.node, now)));
        }
    }

    /// Returns whether the lock was taken.
    fn lock(&mut self, open: &mut Open, lock: u32) -> bool {
        let mode = self.random.pick(&[Mode::Shared, Mode::Exclusive, Mode::Exclusive]);
        let scope = self.random.pick(&[Scope::Session, Scope::Transaction]);
        let (wanted, waits) = (self.acquisition(lock, mode, scope), self.random.per_mille(850));
        let limit = match self.random.below(10) {
            0 | 1 => self.some_time(60),
            2 => self.some_time(1_000),
            _ => Duration::from_secs(3_600),
        };
        let place = self.stake(open, lock);
        let taken = if self.random.per_mille(50) {
            // The session ends in the middle of its request.
            let (statement, locks) = (self.some_time(80), self.locks.clone());
            let (deadline, has_begun) = (self.now() + limit, Cell::new(false));
            let requester = Statement { session: self, deadline, has_begun };
            let since = Some(commit::micros_of(self.host.clock().time_of_day()));
            let taken = block_on(timeout(statement, locks.acquire(wanted, since, &requester)));
            open.is_disconnected = taken.is_err();
            taken.unwrap_or(Ok(false))
        } else {
            self.acquire(wanted, waits, limit)
        };
        let watermark = self.watermark();
        match taken.as_ref().map_err(SqlError::sqlstate) {
            Ok(true) => {
                open.horizon.raise(watermark);
                open.held.push(wanted);
                self.record.lock().stakes[place].granted = Some(watermark);
            }
            Err(sqlstate::DEADLOCK_DETECTED) => {
                self.setup.trace.mark("advisory: deadlock");
                self.record.lock().victims.push((self.process_id, lock, watermark));
            }
            Err(sqlstate::QUERY_CANCELED) => self.setup.trace.mark("advisory: cancelled"),
            Ok(false) | Err(_) => {}
        }
        matches!(taken, Ok(true))
    }

    fn stake(&self, open: &mut Open, lock: u32) -> usize {
        let (process_id, requested, mut record) =
            (self.process_id, self.watermark(), self.record.lock());
        if let Some(place) = open.stakes.iter().find(|place| record.stakes[**place].lock == lock) {
            return *place;
        }
        let (granted, read_at, commit, freed) = Default::default();
        record.stakes.push(Stake { process_id, lock, requested, granted, read_at, commit, freed });
        open.stakes.push(record.stakes.len() - 1);
        record.stakes.len() - 1
    }

    /// Reads under the locks, and writes under the exclusive ones. The session does not look whether it
    /// has been terminated, because that signal may always come too late.
    fn work(&mut self, open: &Open, mut snapshot: Timestamp) {
        block_on(self.host.committer().wait_until_past(snapshot));
        for place in &open.stakes {
            self.record.lock().stakes[*place].read_at = Some(snapshot);
        }
        let exclusive = open.held.iter().filter(|held| held.mode == Mode::Exclusive);
        let mut written: Vec<u32> = exclusive.map(|held| held.name.object).collect();
        written.sort_unstable();
        written.dedup();
        if written.is_empty() || self.random.per_mille(150) {
            return;
        }
        let (has_short_lead, seed) = (self.setup.plan.has_short_lead(), self.setup.plan.seed);
        let freezes = written[0] < CONTENDED_LOCKS
            && match has_short_lead {
                true => seed % 3 != 2 && self.reads_above_watermark(),
                false => {
                    seed % 3 == 1
                        && self.random.per_mille(200)
                        && !std::mem::replace(&mut self.record.lock().has_frozen, true)
                }
            };
        if freezes && has_short_lead {
            let revoked = self.host.freeze(async { timeout(FREEZE, self.revocation()).await });
            snapshot = revoked.map_or(snapshot, |later| later.max(snapshot));
            // The node's own clock must not show that the lease has expired.
            self.host.clock_slack.store(FREEZE.as_nanos() as u64 / 4, Ordering::Relaxed);
        } else if freezes {
            self.host.freeze(sleep(FREEZE));
            // Under READ COMMITTED, the snapshot moves past the revocation.
            if self.random.per_mille(700) {
                let fresh = block_on(self.host.committer().fresh_snapshot(snapshot));
                snapshot = fresh.unwrap_or(snapshot);
            }
        }
        let id = new_commit_id(self.host.clock().now().latest);
        for place in &open.stakes {
            let stake = &mut self.record.lock().stakes[*place];
            stake.commit = written.contains(&stake.lock).then_some(id);
        }
        let value = Some(self.process_id.to_be_bytes().to_vec().into());
        let write = |lock: &u32| Write {
            key: work::key(GUARDED, *lock),
            value: value.clone(),
            class: None,
        };
        self.commit(request_at(id, snapshot, Vec::from_iter(written.iter().map(write))));
        if freezes {
            self.host.clock_slack.store(0, Ordering::Relaxed);
        }
    }

    fn reads_above_watermark(&self) -> bool {
        let reads = UncertainReads::default();
        let fresh = self.host.committer().fresh_snapshot_for(Timestamp::ZERO, Some(&reads));
        block_on(fresh).is_ok_and(|snapshot| snapshot > self.watermark())
    }

    /// Returns a snapshot that includes a write of the node's lease which storage has not applied.
    async fn revocation(&self) -> Timestamp {
        let (node, reads) = (self.host.node(), UncertainReads::default());
        let key = [&prefix(LOCK_TABLE, PRIMARY_INDEX)[..], &[0], &node.number().to_be_bytes()];
        let lease = [range_of_prefix(&key.concat())];
        // A renewal may have been under way when the node froze.
        sleep(Duration::from_secs(1)).await;
        loop {
            sleep(Duration::from_millis(5)).await;
            let fresh = self.host.committer().fresh_snapshot_for(Timestamp::ZERO, Some(&reads));
            let Ok(snapshot) = fresh.await else { continue };
            let pending = self.watermark().next()..snapshot;
            if pending.contains(&node.last_pending_write(&lease, (pending.start, snapshot))) {
                self.setup.trace.mark("advisory: a snapshot includes a pending revocation");
                return snapshot;
            }
        }
    }

    /// The COMMIT may be interrupted. A child process then submits it again after the release.
    fn commit(&mut self, request: CommitRequest) {
        let (host, locks, process_id) = (self.host.clone(), self.locks.clone(), self.process_id);
        let (id, trace) = (request.id, self.setup.trace.clone());
        let submit = move || {
            let result = submit(&host, &locks, process_id, request);
            if matches!(result, Err(CommitFailure::Refused(Refusal::Data { key, .. })) if is_fence(&key))
            {
                trace.mark("advisory: commit refused after the loss of a lock");
            }
        };
        let (delay, patience) = match self.random.below(10) {
            0 => (self.some_time(400), Duration::ZERO),
            1..5 => (Duration::ZERO, self.some_time(100)),
            _ => return submit(),
        };
        let (decided, is_decided) = oneshot::channel::<()>();
        fibers::spawn(&tokio::runtime::Handle::current(), move || {
            if !delay.is_zero() {
                block_on(sleep(delay));
            }
            submit();
            drop(decided);
        });
        if block_on(timeout(patience, is_decided)).is_err() {
            self.setup.trace.mark("advisory: commit abandoned");
            self.locks.abandon_commit(id);
        }
    }

    /// Returns when the session has been told that its locks are free.
    fn release(&mut self, open: &Open) {
        if !open.is_disconnected && !self.random.per_mille(100) {
            let unlocks_all = self.random.per_mille(300);
            for held in open.held.iter().filter(|held| !unlocks_all || held.scope != Scope::Session)
            {
                if !block_on(self.locks.release(*held)) && !self.is_terminated() {
                    self.setup.trace.fault(format!("Advisory K5: {held:?} was not held"));
                }
            }
            if unlocks_all {
                block_on(self.locks.release_session(self.process_id));
            }
            if !self.is_terminated() {
                return;
            }
        }
        self.setup.trace.mark("advisory: disconnected");
        self.disconnect();
    }

    /// Ends the session, and begins another.
    fn disconnect(&mut self) {
        let (released, is_released) = oneshot::channel::<()>();
        self.locks.end_session(self.process_id, || drop(released));
        let _ = block_on(is_released);
        self.process_id = self.new_number().cast_signed();
    }
}

/// Commits as the query processor's `commit_for` does.
pub fn submit(
    host: &SimulatedHost,
    locks: &Arc<ClusterLocks>,
    process_id: i32,
    mut request: CommitRequest,
) -> Result<Timestamp, CommitFailure> {
    let (id, locks) = (request.id, locks.clone());
    if let Some(terms) =
        locks.commit_terms(host, process_id, &request).map_err(CommitFailure::Refused)?
    {
        terms.releases.iter().for_each(|release| request.writes.insert(release));
        request.checks.extend(terms.checks);
    }
    let scope = Some(commit::revalidation::Scope::default());
    let commit = SessionCommit { session: Some(process_id), request, scope, retries: true };
    block_on(host.committer().submit(commit, move |result| {
        if !matches!(result, Err(CommitFailure::Unknown { .. })) {
            locks.commit_decided(process_id, id);
        }
    }))
}
