//! Connects advisory locks and DDL leases to a simulated node, as the server connects them to a real one.

use std::collections::BTreeSet;
use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Poll, Waker};
use std::time::Duration;

use commit::Committer;
use coordination::lock_rows::{Host, LockChanges, LockIndex};
use parking_lot::Mutex;
use protocol::journal::BoxFuture;
use protocol::storage::ReadStorage;
use protocol::{ClockReading, Timestamp};
use runtime::Clock;
use runtime::clock::ClockState;
use tokio::runtime::Handle;
use tokio::sync::Notify;

use crate::committer::View;
use crate::fibers::{self, block_on};
use crate::node::Node;

pub struct SimulatedHost {
    node: Arc<Node>,
    view: View,
    changes: Arc<LockChanges>,
    runtime: Handle,
    /// While the background tasks are frozen, those that are ready to run.
    frozen: Arc<Mutex<Option<Vec<Waker>>>>,
    /// By how many nanoseconds the lower bound of the clock is lower than that of the node.
    pub clock_slack: AtomicU64,
    pub terminated: Mutex<BTreeSet<i32>>,
    pub has_terminated: Notify,
}

impl SimulatedHost {
    pub fn new(node: &Arc<Node>) -> Arc<SimulatedHost> {
        let changes = Arc::new(LockChanges::default());
        node.member.subscribe(Arc::<LockChanges>::downgrade(&changes));
        Arc::new(SimulatedHost {
            node: node.clone(),
            view: View(node.member.clone()),
            changes,
            runtime: Handle::current(),
            frozen: Arc::default(),
            clock_slack: AtomicU64::new(0),
            terminated: Mutex::default(),
            has_terminated: Notify::new(),
        })
    }

    /// Stops the background tasks and the caller until `thaw`, as if their threads got no CPU.
    pub fn freeze<T>(&self, thaw: impl Future<Output = T>) -> T {
        self.frozen.lock().get_or_insert_default();
        let output = block_on(thaw);
        self.frozen.lock().take().into_iter().flatten().for_each(Waker::wake);
        output
    }
}

impl Clock for SimulatedHost {
    fn now(&self) -> ClockReading {
        let ClockReading { earliest, latest } = self.node.member.clock().now();
        let earliest = earliest.minus_nanos(self.clock_slack.load(Ordering::Relaxed));
        ClockReading { earliest, latest }
    }

    fn is_synchronized(&self) -> bool {
        self.node.member.clock().is_synchronized()
    }

    fn time_of_day(&self) -> Timestamp {
        self.node.member.clock().time_of_day()
    }

    fn ahead_of_wall(&self) -> Duration {
        self.node.member.clock().ahead_of_wall()
    }

    fn export(&self) -> ClockState {
        self.node.member.clock().export()
    }
}

impl Host for SimulatedHost {
    fn storage(&self) -> &dyn ReadStorage {
        &*self.node.rows
    }

    fn committer(&self) -> &Arc<Committer> {
        &self.node.committer
    }

    fn clock(&self) -> &dyn Clock {
        self
    }

    fn node(&self) -> &dyn commit::Node {
        &self.view
    }

    fn spawn(&self, mut task: BoxFuture<()>) {
        let frozen = self.frozen.clone();
        let task = poll_fn(move |context| {
            if let Some(ready) = frozen.lock().as_mut() {
                ready.push(context.waker().clone());
                return Poll::Pending;
            }
            task.as_mut().poll(context)
        });
        fibers::spawn(&self.runtime, || block_on(task));
    }

    fn spawn_blocking(&self, work: Box<dyn FnOnce() + Send>) {
        fibers::spawn(&self.runtime, work);
    }

    fn next_change(&self, index: LockIndex, tau: Timestamp) -> BoxFuture<Timestamp> {
        self.changes.after(index, tau)
    }

    fn terminate(&self, process_id: i32) {
        self.terminated.lock().insert(process_id);
        self.has_terminated.notify_waiters();
    }
}
