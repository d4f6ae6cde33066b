//! Connects the protocols of advisory locks and DDL leases to this process.

use std::sync::Arc;

use commit::Committer;
use coordination::lock_rows::{Host, LockIndex};
use protocol::Timestamp;
use protocol::journal::BoxFuture;
use protocol::storage::ReadStorage;
use runtime::Clock;

use crate::services::Services;

impl Host for Services {
    fn storage(&self) -> &dyn ReadStorage {
        &*self.storage
    }

    fn committer(&self) -> &Arc<Committer> {
        &self.committer
    }

    fn clock(&self) -> &dyn Clock {
        &*self.clock
    }

    fn node(&self) -> &dyn commit::Node {
        &*self.node
    }

    fn spawn(&self, task: BoxFuture<()>) {
        self.tasks.runtime().spawn(task);
    }

    fn spawn_blocking(&self, work: Box<dyn FnOnce() + Send>) {
        self.tasks.runtime().spawn_blocking(work);
    }

    fn next_change(&self, index: LockIndex, tau: Timestamp) -> BoxFuture<Timestamp> {
        self.node.next_lock_change(index, tau)
    }

    fn terminate(&self, process_id: i32) {
        self.registry.terminate_by_process(process_id);
    }
}
