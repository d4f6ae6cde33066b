//! Serves one node's lock table. It refuses requests that were already released, reports the end of
//! each wait, and expires leases.

use std::collections::{BTreeMap, HashMap};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use protocol::key::ShardMap;
use protocol::{ShardId, Timestamp, TransactionId};
use runtime::Clock;
use tokio::sync::{oneshot, watch};

use crate::departures::Departures;
use crate::message::{
    Acquire, Choice, Chosen, Entry, Grant, Owner, Queue, Request, RowLock, Status, Verdict, Wait,
};
use crate::mode::Mode;
use crate::mutation::Mutation;
use crate::released::Released;
use crate::table::{Arrival, LockTable, RowLocks};

/// How often leases are renewed and checked.
pub const TICK: Duration = Duration::from_secs(1);
/// The least time for which an optional wait waits for one holder.
const PATIENCE_MIN: Duration = Duration::from_millis(250);
/// The longest time that a request which does not queue waits for the commit of a lock's holder.
const COMMIT_WAIT: Duration = Duration::from_millis(500);
const MAXIMUM_BYTES: usize = 256 << 20;
/// The maximum memory size of the row locks that a leader transfer copies to a shard's next leader.
/// The size is counted as for the lock table's own limit, [`MAXIMUM_BYTES`]. This maximum is large
/// enough for all the locks that one transaction may hold.
const MAXIMUM_HANDOVER_BYTES: usize = 32 << 20;

/// A method that returns `None` has found a key in a shard whose locks this node has handed to the
/// shard's next leader.
pub struct Server {
    state: Mutex<State>,
    clock: Arc<dyn Clock>,
}

struct State {
    table: LockTable,
    departures: Departures,
    released: Released,
    /// The request of each waiting session, and a sender for its answer when the wait ends.
    wakers: HashMap<Owner, (Acquire, oneshot::Sender<Option<Grant>>)>,
    /// The holders whose commits delay other requests. Dropping the sender wakes those requests.
    awaited_commits: BTreeMap<Owner, watch::Sender<()>>,
}

/// A request that waits in the queue of its first key.
pub(crate) struct PendingRequest {
    owner: Owner,
    queued: Grant,
    /// For [`Wait::Optional`], how long the request waits for one holder.
    patience: Option<Duration>,
    answer: oneshot::Receiver<Option<Grant>>,
}

impl State {
    fn acquire(&mut self, request: &Acquire) -> Option<Grant> {
        if !request.mode.is_for_table() && self.departures.include_any(&request.keys) {
            return None;
        }
        Some(self.table.acquire(request))
    }

    fn has_departed(&self, locks: &[RowLock]) -> bool {
        locks.iter().any(|one| self.departures.include_any(std::slice::from_ref(&one.key)))
    }

    fn was_released(&self, owner: Owner, locks: &[RowLock]) -> bool {
        let kept = locks.iter().filter(|lock| lock.is_kept);
        self.released.includes_any(owner, kept.map(|lock| lock.sequence))
    }

    /// Answers the requests whose waits have ended. That happens under the same mutex as the grant, so
    /// no release can come between the two.
    fn wake(&mut self) {
        loop {
            let woken = self.table.take_woken();
            if woken.is_empty() {
                break;
            }
            for owner in woken {
                let Some((mut request, waker)) = self.wakers.remove(&owner) else { continue };
                // A write probe waits only for the writers that came before it. A row that is often
                // updated has its next holder by now, and would never be found free.
                if request.mode == Mode::WriteProbe {
                    request.wait = Wait::Skip;
                }
                let answer = self.acquire(&request);
                if answer.is_some_and(|grant| grant.is_waiting()) {
                    // A probe has found the next holder.
                    self.wakers.insert(owner, (request, waker));
                } else {
                    // If nobody listens, the session gets the lock when it repeats its request.
                    let _ = waker.send(answer);
                }
            }
        }
        self.awaited_commits.retain(|holder, _| self.table.is_undecided(*holder));
    }

    fn release(&mut self, owner: Owner, sequences: Range<u64>, horizon: Timestamp) {
        if self.wakers.get(&owner).is_some_and(|(waits, _)| sequences.contains(&waits.sequence)) {
            self.wakers.remove(&owner);
        }
        self.table.release(owner, sequences, horizon);
    }
}

impl Server {
    /// Starts a node's lock server. The lease duration `lease` is rounded up to whole ticks.
    ///
    /// # Panics
    /// Outside of a tokio runtime.
    pub fn start(clock: Arc<dyn Clock>, lease: Duration) -> Arc<Server> {
        let ticks = u64::try_from(lease.as_nanos().div_ceil(TICK.as_nanos())).unwrap_or(u64::MAX);
        let state = State {
            table: LockTable::new(MAXIMUM_BYTES).with_lease_ticks(ticks),
            departures: Departures::default(),
            released: Released::default(),
            wakers: HashMap::new(),
            awaited_commits: BTreeMap::new(),
        };
        let server = Arc::new(Server { state: Mutex::new(state), clock });
        let weak = Arc::downgrade(&server);
        runtime::spawn(async move {
            loop {
                tokio::time::sleep(TICK).await;
                let Some(server) = weak.upgrade() else { return };
                server.tick();
            }
        });
        server
    }

    fn tick(&self) {
        let now = self.clock.now().latest;
        let mut state = self.state.lock();
        let expired = state.table.tick(now);
        expired.iter().for_each(|owner| drop(state.wakers.remove(owner)));
        state.wake();
        state.released.tick();
        metrics::counter!("quorate_lock_leases_expired_total").increment(expired.len() as u64);
        metrics::gauge!("quorate_lock_table_bytes").set(state.table.held_bytes() as f64);
    }

    /// Copies the wait queues and, if `with_tables` is set, the granted table locks.
    pub(crate) fn list(&self, with_tables: bool) -> (Vec<Queue>, Vec<Entry>) {
        let table = &self.state.lock().table;
        (table.queues(), if with_tables { table.table_locks() } else { Vec::new() })
    }

    pub(crate) fn renew(&self, owners: Vec<Owner>) {
        let mut state = self.state.lock();
        owners.into_iter().for_each(|owner| state.table.renew(owner));
    }

    /// Those of `owners` that will not be woken.
    pub(crate) fn not_waiting(&self, mut owners: Vec<Owner>) -> Vec<Owner> {
        let state = self.state.lock();
        owners.retain(|owner| !state.wakers.contains_key(owner));
        owners
    }

    /// Releases the locks that session `owner` took with the requests numbered in `sequences`, and
    /// refuses those requests from now on. Some of these locks may belong to a shard whose locks this
    /// node has handed to the shard's next leader. Returns each such shard with its next leader, so
    /// that the caller can forward the release there.
    pub(crate) fn release(
        &self,
        owner: Owner,
        sequences: Range<u64>,
        horizon: Timestamp,
    ) -> Vec<(ShardId, u32)> {
        let mut state = self.state.lock();
        let successors = state.departures.forward(owner, &sequences);
        state.released.add(owner, sequences.clone(), horizon);
        state.release(owner, sequences, horizon);
        state.wake();
        successors
    }

    /// Serves [`Request::GiveBack`].
    pub(crate) fn give_back(&self, owner: Owner, sequence: u64) {
        let mut state = self.state.lock();
        state.release(owner, sequence..sequence.saturating_add(1), Timestamp::ZERO);
        state.wake();
    }

    /// Returns when none of the `wanted` locks is held only by transactions whose clients may already
    /// have been told that they committed. If the request `queues`, it does not wait here.
    ///
    /// Upholds: K2
    async fn pass_commits<'a, I: Iterator<Item = (&'a Bytes, Mode)>>(
        &self,
        owner: Owner,
        queues: bool,
        wanted: impl Fn(&LockTable) -> I,
    ) {
        let (mut arrived, mut timeout) = (None, None);
        loop {
            let mut decision = {
                let state = &mut *self.state.lock();
                if !state.table.awaits_commits() || Mutation::IgnoreCommits.is_active() {
                    return;
                }
                let arrival = *arrived.get_or_insert_with(|| Arrival {
                    latest: if queues { Timestamp::MAX } else { self.clock.now().latest },
                    commits_announced: state.table.commits_announced(),
                });
                let locks = wanted(&state.table);
                let undecided =
                    locks.filter_map(|one| state.table.pass_commits(owner, one, arrival));
                let undecided = undecided.min().filter(|_| !queues);
                let awaited =
                    undecided.map(|holder| state.awaited_commits.entry(holder).or_default());
                let decision = awaited.map(|sender| sender.subscribe());
                state.wake();
                let Some(decision) = decision else { return };
                decision
            };
            let timeout = timeout.get_or_insert_with(|| Box::pin(tokio::time::sleep(COMMIT_WAIT)));
            tokio::select! {
                biased;
                () = timeout => return,
                _ = decision.changed() => {}
            }
        }
    }

    /// Acquires the requested locks. If the first is busy and the request queues, also returns the
    /// wait. One request waits for at most one key, because `lock_timeout` applies to each separately.
    pub(crate) async fn acquire(
        &self,
        request: &Acquire,
    ) -> Option<(Grant, Option<PendingRequest>)> {
        let Acquire { owner, sequence, mode, wait, since, check_at, .. } = *request;
        if !mode.is_for_table() {
            let wanted = |_: &LockTable| request.keys.iter().map(move |key| (key, mode));
            self.pass_commits(owner, wait.may_queue(), wanted).await;
        }
        let mut state = self.state.lock();
        if state.released.includes_any(owner, [sequence]) {
            return Some((Grant::UNAVAILABLE, None));
        }
        let queued = state.acquire(request)?;
        let mut pending = None;
        if queued.is_waiting() {
            let (waker, answer) = oneshot::channel();
            state.wakers.insert(owner, (request.clone(), waker));
            let micros = u64::try_from(check_at.saturating_sub(since)).unwrap_or(0);
            let patience = Some(Duration::from_micros(micros).max(PATIENCE_MIN));
            let patience = patience.filter(|_| wait == Wait::Optional);
            pending = Some(PendingRequest { owner, queued, patience, answer });
        }
        state.wake();
        Some((queued, pending))
    }

    /// The answer to a queued request when its wait ends; `None` if it was released or replaced. An
    /// optional wait also ends, still queued, if one holder has blocked it for its whole patience.
    pub(crate) async fn until_woken(&self, pending: PendingRequest) -> Option<Option<Grant>> {
        let PendingRequest { owner, mut queued, patience, mut answer } = pending;
        while let Some(patience) = patience {
            if let Ok(answer) = tokio::time::timeout(patience, &mut answer).await {
                return answer.ok();
            }
            match self.state.lock().table.status_of_wait(owner) {
                Some(status) if status != queued.status => queued.status = status,
                Some(_) => return Some(Some(queued)),
                None => break,
            }
        }
        answer.await.ok()
    }

    /// Locks the key of an announcement, which never waits.
    pub(crate) fn announce(&self, request: &Acquire) -> Option<(Grant, Vec<Bytes>)> {
        let mut state = self.state.lock();
        if state.released.includes_any(request.owner, [request.sequence]) {
            return Some((Grant::UNAVAILABLE, Vec::new()));
        }
        (!state.departures.include_any(&request.keys)).then(|| state.table.announce(request))
    }

    /// See [`LockTable::announce_all`].
    pub(crate) async fn acquire_all(
        &self,
        owner: Owner,
        locks: &[RowLock],
    ) -> Option<(Grant, Vec<Bytes>)> {
        let wanted = |_: &LockTable| locks.iter().map(|lock| (&lock.key, lock.mode));
        self.pass_commits(owner, false, wanted).await;
        let mut state = self.state.lock();
        if state.was_released(owner, locks) {
            return Some((Grant { status: Status::Busy, ..Grant::UNAVAILABLE }, Vec::new()));
        }
        (!state.has_departed(locks)).then(|| state.table.announce_all(owner, locks))
    }

    /// See [`LockTable::choose`].
    pub(crate) async fn choose(&self, choice: &Choice) -> Option<Chosen> {
        let Choice { owner, candidates, .. } = choice;
        let wanted = |table: &LockTable| {
            candidates[..table.reach(choice)].iter().map(|lock| (&lock.key, lock.mode))
        };
        self.pass_commits(*owner, false, wanted).await;
        let mut state = self.state.lock();
        if state.was_released(*owner, candidates) {
            let verdicts = vec![Verdict::NotExamined; candidates.len()];
            return Some(Chosen { verdicts, horizon: Timestamp::ZERO });
        }
        (!state.has_departed(candidates)).then(|| state.table.choose(choice))
    }

    /// Returns `false` if some of the locks may have moved to a leader that does not know the commit.
    pub(crate) fn release_with_commit(&self, owner: Owner, before: u64, id: TransactionId) -> bool {
        let mut state = self.state.lock();
        state.released.add(owner, 0..before, Timestamp::ZERO);
        state.table.release_with_commit(owner, before, id);
        !state.departures.include_owner(owner)
    }

    /// See [`LockTable::decided`].
    pub fn decided(&self, commits: impl Iterator<Item = (TransactionId, Timestamp)>) {
        let mut state = self.state.lock();
        if state.table.awaits_commits() {
            commits.for_each(|(id, tau_commit)| state.table.decided(id, tau_commit));
            state.wake();
        }
    }

    /// Releases the locks that were to end with these commits, which are durable.
    pub fn committed(&self, commits: impl Iterator<Item = (TransactionId, Timestamp)>) {
        let mut state = self.state.lock();
        if state.table.awaits_commits() {
            commits.for_each(|(id, tau_commit)| state.table.committed(id, tau_commit));
            state.wake();
        }
    }

    /// Returns the shard's locks, and the requests that announce the commits of their holders.
    pub(crate) fn begin_departure(
        &self,
        map: ShardMap,
        shard: ShardId,
        to: u32,
    ) -> (RowLocks, Vec<Request>) {
        let mut state = self.state.lock();
        let rows = state.table.export(|key| map.shard_of(key) == shard, MAXIMUM_HANDOVER_BYTES);
        let owners = rows.owners();
        let commits = owners.keys().filter_map(|owner| state.table.announcement_of_commit(*owner));
        let commits = commits.collect();
        state.departures.begin(map, shard, to, owners);
        (rows, commits)
    }

    pub(crate) fn end_departure(&self, map: ShardMap, shard: ShardId, stays: bool) {
        let mut state = self.state.lock();
        if stays {
            state.departures.cancel(shard);
        } else if state.departures.complete(shard) {
            state.table.remove_rows(|key| map.shard_of(key) == shard);
            state.wake();
        }
    }

    pub(crate) fn reopen(&self, leads: impl Fn(ShardId) -> bool) {
        self.state.lock().departures.reopen(leads);
    }

    pub(crate) fn import(&self, map: ShardMap, shard: ShardId, rows: RowLocks) {
        let state = &mut *self.state.lock();
        state.departures.cancel(shard);
        let owners = rows.owners();
        state.table.import(|key| map.shard_of(key) == shard, rows);
        // A release can reach this node before the copy of its locks.
        for owner in owners.into_keys() {
            let Some(releases) = state.released.of(owner) else { continue };
            for sequences in &releases.ranges {
                state.table.release(owner, sequences.clone(), releases.horizon);
            }
        }
        state.wake();
    }
}
