//! Wakes the sessions of this node that wait for advisory locks in a cluster.
//!
//! The node keeps a copy of the rows of each lock for which one of its sessions waits. A storage watch
//! tells which rows have changed, so a change costs the same however long the queue is. Whoever brings
//! the copies up to date wakes the waiters that nothing blocks any more.
//!
//! One task does that after each commit to the rows. Once a second it also notices expired leases and
//! searches for deadlocks. It ends with the node's last wait.
//!
//! Upholds: K4

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use limits::shared::Mutex;
use protocol::Timestamp;
use protocol::storage::ChangeWatch;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout_at};
use types::{SqlError, SqlResult};

use crate::advisory::cluster::ClusterLocks;
use crate::advisory::deadlock::{self, Deadlock};
use crate::advisory::lease::{self, Leases};
use crate::advisory::rows::{self, LockRows};
use crate::advisory::{LockName, LockOwner, Mutation};
use crate::lock_rows::{Host, LockIndex, applied_change, range_of, read_row};

const SEARCH_INTERVAL: Duration = Duration::from_secs(1);

/// A waiter's place in its queue.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Place {
    /// False for a holder of the lock, which waits only for the other holders.
    is_behind_waiters: bool,
    since: i64,
    owner: LockOwner,
}

struct Queue {
    rows: LockRows,
    /// The number of this node's sessions that wait for the lock.
    waiters: usize,
    /// Those of them that are asleep.
    sleepers: BTreeMap<Place, oneshot::Sender<SqlResult<()>>>,
}

impl Queue {
    /// Returns `None` if nothing blocks `owner`, or if it is not queued.
    fn place_if_blocked(&self, owner: LockOwner, leases: &Leases) -> Option<Place> {
        let has_lease = |owner| leases.covers(owner);
        let lock = self.rows.excerpt(owner, has_lease).lock(has_lease);
        let (since, is_behind_waiters) = (lock.waiter(owner)?.since, !lock.is_held_by(owner));
        lock.is_blocked(owner).then_some(Place { is_behind_waiters, since, owner })
    }

    fn wake(&mut self, leases: &Leases) {
        let mut free = Vec::new();
        for place in self.sleepers.keys() {
            if self.place_if_blocked(place.owner, leases).is_none() {
                free.push(*place);
            } else if place.is_behind_waiters && self.rows.is_ordered_by_time() {
                // Whatever blocks this waiter also blocks those behind it, or the waiter does itself.
                break;
            }
        }
        free.into_iter().for_each(|place| self.end_sleep(place, Ok(())));
    }

    fn end_sleep(&mut self, place: Place, result: SqlResult<()>) {
        if let Some(sleeper) = self.sleepers.remove(&place) {
            // The waiter may have been interrupted.
            let _ = sleeper.send(result);
        }
    }
}

#[derive(Default)]
struct State {
    queues: BTreeMap<LockName, Queue>,
    /// Has the keys that changed since the copies were brought up to date. Without it, the copies must
    /// be read again.
    watch: Option<Arc<dyn ChangeWatch>>,
    has_reader: bool,
}

impl State {
    /// Brings the copies to the watermark, which it returns, and wakes waiters. With `checks_all` it
    /// also looks at the locks whose rows have not changed.
    fn advance(&mut self, host: &dyn Host, mut checks_all: bool) -> SqlResult<(Timestamp, Leases)> {
        let (storage, mut changed) = (host.storage(), BTreeSet::new());
        // A failure leaves no watch.
        let (mut watch, mut tau) = (self.watch.take(), storage.watermark());
        match watch.as_ref().and_then(|watch| watch.take(tau)) {
            Some(keys) => {
                for key in keys {
                    let Some(name) = rows::name_of(&key) else {
                        checks_all |= lease::is_lease(&key);
                        continue;
                    };
                    let Some(queue) = self.queues.get_mut(&name) else { continue };
                    if key != rows::grant_key(name) {
                        queue.rows.set(&key, read_row(host, &key, tau)?.as_deref())?;
                        changed.insert(name);
                    }
                }
            }
            None => {
                let (start, end) = range_of(lease::key(&[]));
                watch = storage.watch(start, end);
                (tau, checks_all) = (storage.watermark(), true);
                for (name, queue) in &mut self.queues {
                    queue.rows = LockRows::read(host, *name, tau)?;
                }
            }
        }
        let leases = Leases::read(host, tau)?;
        self.watch = watch;
        if checks_all {
            changed.extend(self.queues.keys());
        }
        for name in changed {
            self.queues.get_mut(&name).into_iter().for_each(|queue| queue.wake(&leases));
        }
        Ok((tau, leases))
    }
}

/// The locks for which sessions of this node wait.
#[derive(Default)]
pub struct Queues(Mutex<State>);

impl Queues {
    /// Reads at the watermark the leases, and the rows of a lock that matter to a change by `owner`.
    pub fn read(
        &self,
        host: &dyn Host,
        name: LockName,
        owner: LockOwner,
    ) -> SqlResult<(Timestamp, Leases, LockRows)> {
        let mut state = self.0.lock();
        if state.queues.contains_key(&name) {
            let (tau, leases) = state.advance(host, false)?;
            let rows = state.queues[&name].rows.excerpt(owner, |owner| leases.covers(owner));
            return Ok((tau, leases, rows));
        }
        drop(state);
        let tau = host.storage().watermark();
        let leases = Leases::read(host, tau)?;
        let rows = LockRows::read(host, name, tau)?.excerpt(owner, |owner| leases.covers(owner));
        Ok((tau, leases, rows))
    }

    /// Ends the wait of a session's request with `error`.
    pub fn fail(&self, name: LockName, owner: LockOwner, since: i64, error: SqlError) {
        let mut state = self.0.lock();
        let Some(queue) = state.queues.get_mut(&name) else { return };
        for is_behind_waiters in [false, true] {
            queue.end_sleep(Place { is_behind_waiters, since, owner }, Err(error.clone()));
        }
    }

    fn sleepers(&self) -> Vec<i32> {
        let state = self.0.lock();
        let places = state.queues.values().flat_map(|queue| queue.sleepers.keys());
        places.map(|place| place.owner.process_id).collect()
    }

    /// One step of the reader. Returns the timestamp of the copies, or `None` if the reader must end.
    fn follow(&self, host: &dyn Host, checks_all: bool) -> Option<Timestamp> {
        let mut state = self.0.lock();
        if state.queues.is_empty() {
            *state = State::default();
            return None;
        }
        // After a failed read, only the timer wakes the reader.
        Some(state.advance(host, checks_all).map_or(Timestamp::MAX, |(tau, _)| tau))
    }
}

/// A session's wait for a lock in whose rows it is queued.
pub struct Wait<'a> {
    queues: &'a Queues,
    name: LockName,
    owner: LockOwner,
    place: Option<Place>,
}

impl Wait<'_> {
    /// Returns when nothing blocks the session. That is also so if it is missing from the queue.
    pub async fn until_free(&mut self, host: &dyn Host) -> SqlResult<()> {
        let (sleeper, woken) = oneshot::channel();
        {
            let mut state = self.queues.0.lock();
            let (_, leases) = state.advance(host, false)?;
            let queue = state.queues.get_mut(&self.name).expect("the wait is counted");
            self.place = queue.place_if_blocked(self.owner, &leases);
            let Some(place) = self.place else { return Ok(()) };
            queue.sleepers.insert(place, sleeper);
        }
        woken.await.unwrap_or(Ok(()))
    }
}

impl Drop for Wait<'_> {
    fn drop(&mut self) {
        let mut state = self.queues.0.lock();
        let Entry::Occupied(mut entry) = state.queues.entry(self.name) else { return };
        let queue = entry.get_mut();
        if let Some(place) = &self.place {
            queue.sleepers.remove(place);
        }
        queue.waiters -= 1;
        if queue.waiters == 0 {
            entry.remove();
        }
    }
}

impl ClusterLocks {
    pub(super) fn begin_wait(
        self: &Arc<Self>,
        host: &Arc<dyn Host>,
        name: LockName,
        owner: LockOwner,
    ) -> SqlResult<Wait<'_>> {
        let mut state = self.queues.0.lock();
        if !std::mem::replace(&mut state.has_reader, true) {
            host.spawn(Box::pin(Arc::clone(self).follow_rows(Arc::clone(host))));
        }
        let (tau, _) = state.advance(&**host, false)?;
        let queue = match state.queues.entry(name) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(entry) => {
                let rows = LockRows::read(&**host, name, tau)?;
                entry.insert(Queue { rows, waiters: 0, sleepers: BTreeMap::new() })
            }
        };
        queue.waiters += 1;
        Ok(Wait { queues: &self.queues, name, owner, place: None })
    }

    async fn follow_rows(self: Arc<Self>, host: Arc<dyn Host>) {
        let mut search_at = Instant::now() + SEARCH_INTERVAL;
        loop {
            let is_due = Instant::now() >= search_at;
            let Some(mut tau) = self.queues.follow(&*host, is_due) else { return };
            if is_due {
                search_at = Instant::now() + SEARCH_INTERVAL;
                self.start_search(&host);
            }
            if Mutation::IgnoreChanges.is_active() {
                tau = Timestamp::MAX;
            }
            let _ = timeout_at(search_at, applied_change(&*host, LockIndex::Advisory, tau)).await;
        }
    }

    /// Searches for deadlocks, unless this node can have no victim: only a session that holds a lock can
    /// be waited for.
    fn start_search(self: &Arc<Self>, host: &Arc<dyn Host>) {
        let sleepers = self.queues.sleepers();
        let sessions = self.sessions.lock();
        let has_holder = sleepers.iter().filter_map(|id| sessions.get(*id)).any(|s| s.holds_any());
        drop(sessions);
        if has_holder && !self.is_searching.swap(true, Ordering::AcqRel) {
            let (this, searcher) = (Arc::clone(self), Arc::clone(host));
            host.spawn_blocking(Box::new(move || {
                if let Ok(locks) = this.list() {
                    this.break_deadlocks(&*searcher, deadlock::find_all(&locks));
                }
                this.is_searching.store(false, Ordering::Release);
            }));
        }
    }

    fn break_deadlocks(&self, host: &dyn Host, deadlocks: Vec<Deadlock>) {
        let node = host.node();
        for mut deadlock in deadlocks {
            let own = deadlock.members.iter().position(|one| one.owner.node == node.number());
            if let Some(own) = own.filter(|own| *own == 0 || Mutation::AbortWholeCycle.is_active())
            {
                deadlock.members.rotate_left(own);
                let member = deadlock.members[0];
                self.queues.fail(member.name, member.owner, member.since, deadlock.error());
            }
        }
    }
}
