//! The client side of the lock service. It tracks the nodes at which each session has locks, and
//! renews the leases of those locks.
//!
//! Leases are renewed by the process that runs the session, so they end when that process dies or
//! hangs.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use bytes::Bytes;
use futures::FutureExt;
use futures::future::join_all;
use parking_lot::Mutex;
use protocol::Timestamp;
use tokio::task::JoinHandle;

use crate::message::{Acquire, Entry, Grant, Owner, Request, Response};
use crate::router::{Router, Target};
use crate::server::TICK;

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
        tokio::spawn(async move {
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
            self.runtime.spawn(Arc::clone(&self.router).call(target, Request::Renew(owners)));
        }
    }

    pub fn handle(self: &Arc<Self>, owner: Owner) -> Arc<Handle> {
        let handle = Arc::new(Handle {
            client: Arc::clone(self),
            owner,
            sequence: AtomicU64::new(0),
            targets: Mutex::default(),
            background: Mutex::default(),
        });
        self.handles.lock().push(Arc::downgrade(&handle));
        handle
    }

    /// Lists the waiting lock requests on all nodes that answer and, if `with_tables` is set, the
    /// granted table locks.
    pub async fn list(&self, with_tables: bool) -> Vec<Entry> {
        let request = Request::List { with_tables };
        match Arc::clone(&self.router).call(Target::Cluster, request).await.response {
            Response::Entries(entries) => entries,
            Response::Grant(_) | Response::Done | Response::Moved | Response::Announced(..) => {
                Vec::new()
            }
        }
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
    /// The task of this session's most recent background lock request. Each such task waits for the
    /// previous one, which keeps the requests in order.
    background: Mutex<Option<JoinHandle<()>>>,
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
    /// the requested keys.
    pub async fn acquire(&self, request: Acquire) -> Grant {
        self.request(request.sequence, Request::Acquire(request)).await.0
    }

    /// Locks the key of an [announcement](crate::announcement). Also returns the nearest
    /// announcements of other sessions in its group.
    pub async fn announce(&self, request: Acquire) -> (Grant, Vec<Bytes>) {
        self.request(request.sequence, Request::Announce(request)).await
    }

    async fn request(&self, sequence: u64, request: Request) -> (Grant, Vec<Bytes>) {
        let mut in_flight = InFlight(Some((self, sequence)));
        let routed = Arc::clone(&self.client.router).call(Target::Cluster, request).await;
        in_flight.0 = None;
        routed.targets.iter().for_each(|target| self.note_target(*target, sequence));
        match routed.response {
            Response::Grant(grant) => (grant, Vec::new()),
            Response::Announced(grant, others) => (grant, others),
            Response::Done | Response::Entries(_) | Response::Moved => {
                (Grant::UNAVAILABLE, Vec::new())
            }
        }
    }

    /// Sends a lock request in the background and ignores its response.
    pub fn acquire_in_background(self: &Arc<Self>, request: Acquire) {
        let handle = Arc::clone(self);
        self.run_in_background(async move {
            handle.acquire(request).await;
        });
    }

    /// Releases, in the background, the locks that were requested with the sequence numbers in
    /// `sequences`. If `sequences` starts at zero, the transaction has ended. `horizon` is an upper
    /// bound on the timestamp of any commit made under these locks.
    pub fn release(self: &Arc<Self>, sequences: Range<u64>, horizon: Timestamp) {
        let handle = Arc::clone(self);
        self.run_in_background(async move {
            let mut calls = Vec::new();
            handle.targets.lock().retain(|(target, last)| {
                if *last >= sequences.start {
                    let (owner, sequences) = (handle.owner, sequences.clone());
                    let request = Request::Release { owner, sequences, horizon };
                    calls.push(Arc::clone(&handle.client.router).call(*target, request));
                }
                sequences.start > 0 || *last >= sequences.end
            });
            join_all(calls).await;
        });
    }

    /// Runs `work` in the background, after this session's earlier background requests. Work that
    /// needs no RPC and no wait completes before this function returns.
    fn run_in_background(&self, work: impl Future<Output = ()> + Send + 'static) {
        let mut background = self.background.lock();
        let previous = background.take();
        let mut work = Box::pin(async move {
            if let Some(previous) = previous {
                // Waiting for the previous task fails only while the runtime shuts down, so the
                // error is ignored.
                let _ = previous.await;
            }
            work.await;
        });
        let _context = self.client.runtime.enter();
        if work.as_mut().now_or_never().is_none() {
            *background = Some(self.client.runtime.spawn(work));
        }
    }

    pub fn is_settled(&self) -> bool {
        self.background.lock().as_ref().is_none_or(JoinHandle::is_finished)
    }

    /// Resolves when all requests started in the background so far have been answered or have timed
    /// out.
    pub fn settled(&self) -> impl Future<Output = ()> + use<> {
        let (done, settled) = tokio::sync::oneshot::channel::<()>();
        self.run_in_background(async move { drop(done) });
        settled.map(drop)
    }
}
