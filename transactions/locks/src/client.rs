//! The client side of the lock service. It tracks the nodes at which each session has locks, and
//! renews the leases of those locks.
//!
//! Leases are renewed by the process that runs the session, so they end when that process dies or
//! hangs.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use bytes::Bytes;
use futures::FutureExt;
use futures::future::{Shared, join_all};
use parking_lot::Mutex;
use protocol::journal::BoxFuture;
use protocol::{Timestamp, TransactionId};
use smallvec::SmallVec;

use crate::message::{
    Acquire, Choice, Chosen, Entry, Grant, Owner, Queue, Request, Response, RowLock,
};
use crate::router::{Routed, Router, Target};
use crate::server::TICK;

/// The most background requests of one session that are in flight. Further ones wait for their turn,
/// and the session's next reply waits for them.
const MAXIMUM_IN_FLIGHT: usize = 256;

/// The lock service's client. It creates a handle for each session and renews the leases of the
/// sessions' locks. Each process that runs sessions has one.
pub struct Client {
    router: Arc<dyn Router>,
    handles: Mutex<Vec<Weak<Handle>>>,
    runtime: tokio::runtime::Handle,
}

impl Client {
    /// Creates the client, and starts the task that renews its sessions' leases.
    ///
    /// # Panics
    /// Outside of a tokio runtime.
    pub fn start(router: Arc<dyn Router>) -> Arc<Client> {
        let runtime = tokio::runtime::Handle::current();
        let client = Arc::new(Client { router, handles: Mutex::default(), runtime });
        let weak = Arc::downgrade(&client);
        runtime::spawn(async move {
            loop {
                tokio::time::sleep(TICK).await;
                let Some(client) = weak.upgrade() else { return };
                client.renew();
            }
        });
        client
    }

    fn renew(&self) {
        let mut owners: BTreeMap<Target, Vec<Owner>> = BTreeMap::new();
        self.handles.lock().retain(|handle| {
            let Some(handle) = handle.upgrade() else { return false };
            for (target, _) in handle.targets.lock().iter() {
                owners.entry(*target).or_default().push(handle.owner);
            }
            true
        });
        // Renew at each node in a separate task, so that an unresponsive node does not delay the
        // renewals at the other nodes.
        for (target, owners) in owners {
            let renewal = Arc::clone(&self.router).call(target, Request::Renew(owners));
            runtime::spawn_on(&self.runtime, renewal);
        }
    }

    /// `owner` must be new: lock tables refuse the sequence numbers that it has released before.
    pub fn handle(self: &Arc<Self>, owner: Owner) -> Arc<Handle> {
        let handle = Arc::new(Handle {
            client: Arc::clone(self),
            owner,
            sequence: AtomicU64::new(0),
            targets: Mutex::default(),
            background: Mutex::default(),
            is_commit_unconfirmed: AtomicBool::new(false),
        });
        self.handles.lock().push(Arc::downgrade(&handle));
        handle
    }

    /// Lists the waiting lock requests on all nodes that answer and, if `with_tables` is set, the
    /// granted table locks.
    pub async fn list(&self, with_tables: bool) -> Vec<Entry> {
        let request = Request::List { with_tables };
        let routed = Arc::clone(&self.router).call(Target::Cluster, request).await;
        let Response::Entries(entries) = routed.response else { return Vec::new() };
        entries
    }

    /// Lists the locks that have waiters, on all nodes that answer.
    pub async fn queues(&self) -> Vec<Queue> {
        let routed = Arc::clone(&self.router).call(Target::Cluster, Request::ListQueues).await;
        let Response::Queues(queues) = routed.response else { return Vec::new() };
        queues
    }
}

/// One session's access to the lock tables.
pub struct Handle {
    client: Arc<Client>,
    owner: Owner,
    sequence: AtomicU64,
    /// The nodes at which this session may have locks, each with the sequence number of the last
    /// lock request sent there.
    targets: Mutex<Vec<(Target, u64)>>,
    /// The requests that were started in the background, oldest first.
    background: Mutex<Vec<Background>>,
    /// Whether a lock table may have missed [`Handle::release_with_commit`]. The next reply then waits
    /// for the release in any region.
    is_commit_unconfirmed: AtomicBool,
}

/// Whether the session's next reply to its client waits for a background request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Awaited {
    Always,
    /// Only if the request stays in the session's region.
    IfNear,
}

#[derive(Clone)]
struct Background {
    done: Shared<BoxFuture<()>>,
    /// The keys that the request locks.
    keys: Arc<[Bytes]>,
    /// `None` once a reply has been sent after the request.
    awaited: Option<Awaited>,
    destination: Destination,
}

/// A request's target, and one of its keys if the router chooses the node.
type Destination = (Target, Option<Bytes>);

impl Background {
    fn is_running(&self) -> bool {
        self.done.peek().is_none()
    }
}

/// Tracks a lock request in flight. If the request is dropped before its response arrives, any node
/// may have granted the lock, so the session's later releases must be sent to all nodes.
struct InFlight<'a>(Option<(&'a Handle, u64)>);

impl Drop for InFlight<'_> {
    fn drop(&mut self) {
        if let Some((handle, sequence)) = self.0 {
            handle.note_target(Target::Cluster, sequence);
        }
    }
}

impl Handle {
    pub fn owner(&self) -> Owner {
        self.owner
    }

    pub fn new_sequence(&self) -> u64 {
        self.sequence.fetch_add(1, Ordering::Relaxed)
    }

    /// The sequence number that the session's next lock request will get from
    /// [`Handle::new_sequence`].
    pub fn next_sequence(&self) -> u64 {
        self.sequence.load(Ordering::Relaxed)
    }

    fn note_target(&self, target: Target, sequence: u64) {
        let mut targets = self.targets.lock();
        for (known, last) in targets.iter_mut() {
            if known.absorb(target) {
                *last = sequence.max(*last);
                return;
            }
        }
        targets.push((target, sequence));
    }

    /// Sends a lock request, and does not retry it. The response may grant only the first few of
    /// the requested keys. If the request [is waiting](Grant::is_waiting), call [`Handle::woken`].
    pub async fn acquire(&self, request: Acquire) -> Grant {
        grant_of(self.request(request.sequence, Request::Acquire(request)).await)
    }

    /// Waits until the session's queued request has a new answer. Returns `None` if the session must
    /// repeat the request to learn it.
    pub async fn woken(&self) -> Option<Grant> {
        let routed = self.call(Target::Cluster, Request::AwaitWake(self.owner)).await;
        let Response::Grant(grant) = routed.response else { return None };
        Some(grant)
    }

    /// Sends [`Request::AcquireAll`]. The sequence numbers of `locks` must ascend. Unless the locks
    /// are granted, the caller must release them. The result is as for [`Handle::announce`].
    pub async fn acquire_all(&self, locks: Vec<RowLock>) -> (Grant, Vec<Bytes>) {
        let last = locks.last().map_or(0, |last| last.sequence);
        announced(self.request(last, Request::AcquireAll { owner: self.owner, locks }).await)
    }

    /// The sequence numbers of the candidates must ascend. Returns `None` if a leader did not answer.
    /// The caller must then release all candidates.
    pub async fn choose(&self, choice: Choice) -> Option<Chosen> {
        let last = choice.candidates.last()?.sequence;
        let response = self.request(last, Request::Choose(choice)).await;
        let Response::Chosen(chosen) = response else { return None };
        Some(chosen)
    }

    /// Locks the key of an [announcement](crate::announcement). Also returns the nearest
    /// announcements of other sessions in its group.
    pub async fn announce(&self, request: Acquire) -> (Grant, Vec<Bytes>) {
        announced(self.request(request.sequence, Request::Announce(request)).await)
    }

    async fn request(&self, sequence: u64, request: Request) -> Response {
        let mut in_flight = InFlight(Some((self, sequence)));
        let routed = self.call(Target::Cluster, request).await;
        in_flight.0 = None;
        routed.targets.iter().for_each(|target| self.note_target(*target, sequence));
        routed.response
    }

    fn call(&self, target: Target, request: Request) -> BoxFuture<Routed> {
        Arc::clone(&self.client.router).call(target, request)
    }

    /// Whether the leader of the key's shard is in another region.
    pub async fn is_distant(&self, key: Bytes) -> bool {
        let routed = self.call(Target::Cluster, Request::Locate(Some(key))).await;
        matches!(routed.response, Response::Distant)
    }

    /// Sends a lock request in the background and ignores its response.
    pub fn acquire_in_background(self: &Arc<Self>, request: Acquire, awaited: Awaited) {
        let key = request.keys.first().filter(|_| awaited == Awaited::IfNear).cloned();
        let (handle, keys) = (Arc::clone(self), request.keys.clone());
        let work = Box::pin(async move { handle.acquire(request).await });
        self.run_in_background(work, keys, awaited, (Target::Cluster, key));
    }

    /// Releases, in the background, the locks that were requested with the sequence numbers in
    /// `sequences`. If `sequences` starts at zero, the transaction has ended. `horizon` is an upper
    /// bound on the timestamp of any commit made under these locks.
    pub fn release(self: &Arc<Self>, sequences: Range<u64>, horizon: Timestamp, awaited: Awaited) {
        // List the running requests first. One that ends in between has noted its targets by the
        // time they are read.
        let acquiring = self.acquiring();
        for (target, call) in self.release_calls(&sequences, horizon) {
            // A commit does not release the table locks on other nodes.
            let awaited = if matches!(target, Target::Node(_)) { Awaited::Always } else { awaited };
            self.run_in_background(call, Vec::new(), awaited, (target, None));
        }
        let Some(destination) = acquiring.last().map(|last| last.destination.clone()) else {
            return;
        };
        // A running request could arrive after the release, so release again when it has ended.
        let handle = Arc::clone(self);
        let again = Box::pin(async move {
            for request in acquiring {
                request.done.await;
            }
            let (_, calls): (Vec<_>, Vec<_>) =
                handle.release_calls(&sequences, horizon).into_iter().unzip();
            join_all(calls).await;
        });
        self.run_in_background(again, Vec::new(), awaited, destination);
    }

    /// The background requests that take locks, and have not been answered.
    fn acquiring(&self) -> Vec<Background> {
        let is_acquiring = |one: &&Background| !one.keys.is_empty() && one.is_running();
        self.background.lock().iter().filter(is_acquiring).cloned().collect()
    }

    /// One release request for each target that may have locks in `sequences`.
    fn release_calls(
        &self,
        sequences: &Range<u64>,
        horizon: Timestamp,
    ) -> SmallVec<(Target, BoxFuture<Routed>), 2> {
        let mut calls = SmallVec::new();
        self.targets.lock().retain(|(target, last)| {
            if *last >= sequences.start {
                let (owner, sequences) = (self.owner, sequences.clone());
                let request = Request::Release { owner, sequences, horizon };
                calls.push((*target, self.call(*target, request)));
            }
            sequences.start > 0 || *last >= sequences.end
        });
        calls
    }

    /// Asks the leaders of the session's row locks, in the background, to release its locks when the
    /// transaction `id` commits. The caller must still release them after the commit has ended.
    ///
    /// Upholds: K2
    pub fn release_with_commit(self: &Arc<Self>, id: TransactionId) {
        let request =
            Request::ReleaseWithCommit { owner: self.owner, before: self.next_sequence(), id };
        // As in `release`, the running requests come first.
        let keys = Vec::from_iter(self.acquiring().iter().flat_map(|one| one.keys.to_vec()));
        let known = Vec::from_iter(self.targets.lock().iter().map(|(target, _)| *target));
        let handle = Arc::clone(self);
        let announcing = Box::pin(async move {
            let mut targets = match keys.is_empty() {
                true => Vec::new(),
                false => handle.call(Target::Cluster, Request::FindLeaders(keys)).await.targets,
            };
            let leaders =
                known.into_iter().filter(|target| matches!(target, Target::Leader { .. }));
            leaders.for_each(|target| target.add_to(&mut targets));
            let calls = Vec::from_iter(targets.iter().map(|to| handle.call(*to, request.clone())));
            if !join_all(calls).await.iter().all(|one| matches!(one.response, Response::Done)) {
                handle.is_commit_unconfirmed.store(true, Ordering::Relaxed);
            }
        });
        self.run_in_background(announcing, Vec::new(), Awaited::Always, (Target::Cluster, None));
    }

    /// Work that needs no RPC and no wait completes before this function returns.
    fn run_in_background<T: 'static>(
        &self,
        mut work: BoxFuture<T>,
        keys: Vec<Bytes>,
        awaited: Awaited,
        destination: Destination,
    ) {
        let mut background = self.background.lock();
        background.retain(Background::is_running);
        let turn = background.len().checked_sub(MAXIMUM_IN_FLIGHT);
        let turn = turn.map(|position| background[position].done.clone());
        let _context = self.client.runtime.enter();
        if turn.is_none() && work.as_mut().now_or_never().is_some() {
            return;
        }
        let done: BoxFuture<()> = Box::pin(async move {
            if let Some(turn) = turn {
                turn.await;
            }
            work.await;
        });
        let done = done.shared();
        runtime::spawn_on(&self.client.runtime, done.clone());
        background.push(Background {
            done,
            keys: keys.into(),
            awaited: Some(awaited),
            destination,
        });
    }

    /// Whether [`Handle::settled`] has nothing to wait for.
    pub fn is_settled(&self) -> bool {
        !self.background.lock().iter().any(|one| one.awaited.is_some() && one.is_running())
    }

    /// Resolves when the background requests that a reply must wait for have been answered or have
    /// timed out.
    pub async fn settled(&self) {
        let mut due = Vec::new();
        for (position, one) in self.background.lock().iter_mut().enumerate() {
            if let Some(awaited) = one.awaited.take().filter(|_| one.is_running()) {
                let may_skip = awaited == Awaited::IfNear && position < MAXIMUM_IN_FLIGHT;
                due.push((one.done.clone(), may_skip.then(|| one.destination.clone())));
            }
        }
        for (done, destination) in due {
            if let Some((target, key)) = destination
                && !self.is_commit_unconfirmed.load(Ordering::Relaxed)
                && let Response::Distant = self.call(target, Request::Locate(key)).await.response
            {
                continue;
            }
            done.await;
        }
        self.is_commit_unconfirmed.store(false, Ordering::Relaxed);
    }
}

fn announced(response: Response) -> (Grant, Vec<Bytes>) {
    match response {
        Response::Announced(grant, others) => (grant, others),
        other => (grant_of(other), Vec::new()),
    }
}

fn grant_of(response: Response) -> Grant {
    let Response::Grant(grant) = response else { return Grant::UNAVAILABLE };
    grant
}
