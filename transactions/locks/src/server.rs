//! Serves one node's lock table. It delays the reply to a request while that request waits for a
//! lock, and it expires leases.

use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use protocol::key::ShardMap;
use protocol::{ShardId, Timestamp, TransactionId};
use runtime::Clock;
use tokio::sync::oneshot;

use crate::departures::Departures;
use crate::message::{Acquire, Choice, Chosen, Entry, Grant, Owner, RowLock, Status, Verdict};
use crate::table::{LockTable, RowLocks};

/// How often leases are renewed and checked.
pub const TICK: Duration = Duration::from_secs(1);
/// The longest time that the server holds a queued lock request. It then replies, and the requester
/// must repeat the request.
pub const POLL: Duration = Duration::from_millis(250);
/// A [`Choice`] that awaits a commit is examined again at this interval, up to [`COMMIT_POLLS`] times.
const COMMIT_POLL: Duration = Duration::from_millis(5);
const COMMIT_POLLS: u32 = 100;
const MAXIMUM_BYTES: usize = 256 << 20;
/// The maximum memory size of the row locks that a leader transfer copies to a shard's next leader.
/// The size is counted as for the lock table's own limit, [`MAXIMUM_BYTES`]. This maximum is large
/// enough for all the locks that one transaction may hold.
const MAXIMUM_HANDOVER_BYTES: usize = 32 << 20;

pub struct Server(Mutex<State>);

struct State {
    table: LockTable,
    departures: Departures,
    /// For each session that waits for a lock, the sequence number of its request and a sender that
    /// wakes the request. If the sender is dropped, the server stops waiting for the lock and
    /// replies to the request.
    wakers: HashMap<Owner, (u64, oneshot::Sender<()>)>,
}

impl State {
    fn acquire(&mut self, request: &Acquire) -> Option<Grant> {
        if !request.mode.is_for_table() && self.departures.include_any(&request.keys) {
            return None;
        }
        let grant = self.table.acquire(request);
        self.wake();
        Some(grant)
    }

    fn has_departed(&self, locks: &[RowLock]) -> bool {
        locks.iter().any(|one| self.departures.include_any(std::slice::from_ref(&one.key)))
    }

    fn wake(&mut self) {
        for owner in self.table.take_woken() {
            if let Some((_, waker)) = self.wakers.remove(&owner) {
                // The send fails if the waiting request was abandoned. A lock that was granted to
                // such a request stays held until the session releases the lock or the session's
                // lease expires.
                let _ = waker.send(());
            }
        }
    }
}

impl Server {
    /// Starts a node's lock server. The lease duration `lease` is rounded up to whole ticks.
    ///
    /// # Panics
    /// Outside of a tokio runtime.
    pub fn start(clock: Arc<dyn Clock>, lease: Duration) -> Arc<Server> {
        let ticks = u64::try_from(lease.as_nanos().div_ceil(TICK.as_nanos())).unwrap_or(u64::MAX);
        let table = LockTable::new(MAXIMUM_BYTES).with_lease_ticks(ticks);
        let state = State { table, departures: Departures::default(), wakers: HashMap::new() };
        let server = Arc::new(Server(Mutex::new(state)));
        let weak = Arc::downgrade(&server);
        tokio::spawn(async move {
            loop {
                tokio::time::sleep(TICK).await;
                let Some(server) = weak.upgrade() else { return };
                server.tick(clock.now().latest);
            }
        });
        server
    }

    fn tick(&self, now: Timestamp) {
        let mut state = self.0.lock();
        let expired = state.table.tick(now);
        expired.iter().for_each(|owner| drop(state.wakers.remove(owner)));
        state.wake();
        metrics::counter!("quorate_lock_leases_expired_total").increment(expired.len() as u64);
        metrics::gauge!("quorate_lock_table_bytes").set(state.table.held_bytes() as f64);
    }

    pub(crate) fn list(&self, with_tables: bool) -> Vec<Entry> {
        self.0.lock().table.list(with_tables)
    }

    pub(crate) fn renew(&self, owners: Vec<Owner>) {
        let mut state = self.0.lock();
        owners.into_iter().for_each(|owner| state.table.renew(owner));
    }

    /// Releases the locks that session `owner` took with the requests numbered in `sequences`. Some
    /// of these locks may belong to a shard whose locks this node has handed to the shard's next
    /// leader. Returns each such shard with its next leader, so that the caller can forward the
    /// release there.
    pub(crate) fn release(
        &self,
        owner: Owner,
        sequences: Range<u64>,
        horizon: Timestamp,
    ) -> Vec<(ShardId, u32)> {
        let mut state = self.0.lock();
        if state.wakers.get(&owner).is_some_and(|(waits, _)| sequences.contains(waits)) {
            state.wakers.remove(&owner);
        }
        let successors = state.departures.forward(owner, &sequences);
        state.table.release(owner, sequences, horizon);
        state.wake();
        successors
    }

    /// Acquires the requested locks. One call waits for at most one key, so that the requester
    /// learns of each key as it is granted. Returns `None` if a requested key belongs to a shard
    /// whose locks this node has handed to the shard's next leader.
    pub(crate) async fn acquire(&self, request: &Acquire) -> Option<Grant> {
        let (first, woken) = {
            let mut state = self.0.lock();
            let grant = state.acquire(request)?;
            if !matches!(grant.status, Status::Queued(..)) {
                return Some(grant);
            }
            let (waker, woken) = oneshot::channel();
            state.wakers.insert(request.owner, (request.sequence, waker));
            (grant, woken)
        };
        // If some keys were granted, reply without waiting for the next key, because `lock_timeout`
        // applies to each key separately.
        if first.granted > 0 || !matches!(tokio::time::timeout(POLL, woken).await, Ok(Ok(()))) {
            return Some(first);
        }
        self.0.lock().acquire(request)
    }

    /// Like [`Server::acquire`], for an announcement, which never waits.
    pub(crate) fn announce(&self, request: &Acquire) -> Option<(Grant, Vec<Bytes>)> {
        let mut state = self.0.lock();
        (!state.departures.include_any(&request.keys)).then(|| state.table.announce(request))
    }

    /// Like [`Server::acquire`], for [`LockTable::announce_all`].
    pub(crate) fn acquire_all(
        &self,
        owner: Owner,
        locks: &[RowLock],
    ) -> Option<(Grant, Vec<Bytes>)> {
        let mut state = self.0.lock();
        (!state.has_departed(locks)).then(|| state.table.announce_all(owner, locks))
    }

    /// Like [`Server::acquire`], for [`LockTable::choose`].
    pub(crate) async fn choose(&self, choice: &Choice) -> Option<Chosen> {
        let mut polls_left = if choice.awaits_commits { COMMIT_POLLS } else { 0 };
        loop {
            {
                let mut state = self.0.lock();
                if state.has_departed(&choice.candidates) {
                    return None;
                }
                let chosen = state.table.choose(choice);
                if polls_left == 0
                    || chosen.verdicts.iter().any(|verdict| *verdict != Verdict::Busy)
                    || !state.table.is_blocked_by_commit(choice)
                {
                    return Some(chosen);
                }
            }
            polls_left -= 1;
            tokio::time::sleep(COMMIT_POLL).await;
        }
    }

    pub(crate) fn release_with_commit(&self, owner: Owner, before: u64, id: TransactionId) {
        self.0.lock().table.release_with_commit(owner, before, id);
    }

    /// See [`LockTable::decided`].
    pub fn decided(&self, commits: impl Iterator<Item = (TransactionId, Timestamp)>) {
        let mut state = self.0.lock();
        if state.table.awaits_commits() {
            commits.for_each(|(id, tau_commit)| state.table.decided(id, tau_commit));
            state.wake();
        }
    }

    /// Releases the locks that were to end with these commits, which are durable.
    pub fn committed(&self, commits: impl Iterator<Item = (TransactionId, Timestamp)>) {
        let mut state = self.0.lock();
        if state.table.awaits_commits() {
            commits.for_each(|(id, tau_commit)| state.table.committed(id, tau_commit));
            state.wake();
        }
    }

    pub(crate) fn begin_departure(&self, map: ShardMap, shard: ShardId, to: u32) -> RowLocks {
        let mut state = self.0.lock();
        let rows = state.table.export(|key| map.shard_of(key) == shard, MAXIMUM_HANDOVER_BYTES);
        state.departures.begin(map, shard, to, rows.owners());
        rows
    }

    pub(crate) fn end_departure(&self, map: ShardMap, shard: ShardId, stays: bool) {
        let mut state = self.0.lock();
        if stays {
            state.departures.cancel(shard);
        } else if state.departures.complete(shard) {
            state.table.remove_rows(|key| map.shard_of(key) == shard);
            state.wake();
        }
    }

    pub(crate) fn reopen(&self, leads: impl Fn(ShardId) -> bool) {
        self.0.lock().departures.reopen(leads);
    }

    pub(crate) fn import(&self, map: ShardMap, shard: ShardId, rows: RowLocks) {
        let mut state = self.0.lock();
        state.departures.cancel(shard);
        state.table.import(|key| map.shard_of(key) == shard, rows);
        state.wake();
    }
}
