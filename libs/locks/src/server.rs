//! Serves one node's lock table: holds requests while they wait, and expires leases.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use protocol::Timestamp;
use runtime::Clock;
use tokio::sync::oneshot;

use crate::message::{Acquire, Grant, Owner, Request, Response, Status};
use crate::table::LockTable;

/// How often leases are renewed and checked.
pub const TICK: Duration = Duration::from_secs(1);
/// A queued request is answered after this long, and must be repeated.
pub const POLL: Duration = Duration::from_millis(250);
const MAXIMUM_BYTES: usize = 256 << 20;

pub struct Server(Mutex<State>);

struct State {
    table: LockTable,
    /// The requests that wait, with their sequence numbers. Dropping a sender ends the request.
    wakers: HashMap<Owner, (u64, oneshot::Sender<()>)>,
}

impl State {
    fn wake(&mut self) {
        for owner in self.table.take_woken() {
            if let Some((_, waker)) = self.wakers.remove(&owner) {
                // A requester that has gone releases the lock or loses its lease.
                let _ = waker.send(());
            }
        }
    }
}

impl Server {
    /// `lease` is rounded up to whole ticks.
    ///
    /// # Panics
    /// Outside of a tokio runtime.
    pub fn start(clock: Arc<dyn Clock>, lease: Duration) -> Arc<Server> {
        let ticks = u64::try_from(lease.as_nanos().div_ceil(TICK.as_nanos())).unwrap_or(u64::MAX);
        let table = LockTable::new(MAXIMUM_BYTES).with_lease_ticks(ticks);
        let state = State { table, wakers: HashMap::new() };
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

    pub async fn serve(&self, request: Request) -> Response {
        match request {
            Request::Acquire(request) => return Response::Grant(self.acquire(&request).await),
            Request::List { with_tables } => {
                return Response::Entries(self.0.lock().table.list(with_tables));
            }
            Request::Release { owner, sequences, horizon } => {
                let mut state = self.0.lock();
                if state.wakers.get(&owner).is_some_and(|(waits, _)| sequences.contains(waits)) {
                    state.wakers.remove(&owner);
                }
                state.table.release(owner, sequences, horizon);
                state.wake();
            }
            Request::Renew(owners) => {
                let mut state = self.0.lock();
                owners.into_iter().for_each(|owner| state.table.renew(owner));
            }
        }
        Response::Done
    }

    /// Waits at most once, so that the requester sees its progress.
    async fn acquire(&self, request: &Acquire) -> Grant {
        let (first, woken) = {
            let mut state = self.0.lock();
            let grant = state.table.acquire(request);
            state.wake();
            if !matches!(grant.status, Status::Queued(..)) {
                return grant;
            }
            let (waker, woken) = oneshot::channel();
            state.wakers.insert(request.owner, (request.sequence, waker));
            (grant, woken)
        };
        // Progress is reported at once, because `lock_timeout` counts for each key.
        if first.granted > 0 || !matches!(tokio::time::timeout(POLL, woken).await, Ok(Ok(()))) {
            return first;
        }
        let mut state = self.0.lock();
        let grant = state.table.acquire(request);
        state.wake();
        grant
    }
}
