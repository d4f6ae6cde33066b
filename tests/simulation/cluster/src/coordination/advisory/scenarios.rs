//! A scenario in which two nodes find the same deadlock of advisory locks.
//!
//! Checks: K4

use std::cell::Cell;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use coordination::advisory::{Acquisition, ClusterLocks, LockName, Requester};
use futures::future::LocalBoxFuture;
use locks::advisory::{Mode, Scope};
use runtime::Clock;
use tokio::time::{sleep, timeout};
use types::{SqlResult, sqlstate};

use crate::coordination::lock_rows::SimulatedHost;
use crate::fibers::block_on;
use crate::world::World;
use crate::world::scenarios::{A, B, Scenario, Step, ensure};

pub const SHARED_DEADLOCK: Scenario = Scenario::new("shared-deadlock", shared_deadlock);

const LEASE: Duration = Duration::from_secs(60);
/// A request joins its queue within this time, and its node searches for deadlocks only after it.
const QUEUEING: Duration = Duration::from_millis(800);
/// Each node searches several times within this time.
const SEARCHES: Duration = Duration::from_secs(4);

/// A statement that is never cancelled.
#[derive(Default)]
struct Patient(Cell<bool>);

impl Requester for Patient {
    fn check(&self) -> SqlResult<()> {
        Ok(())
    }

    fn signalled(&self) -> LocalBoxFuture<'_, ()> {
        Box::pin(std::future::pending())
    }

    fn begin_wait(&self) -> SqlResult<()> {
        self.0.set(true);
        Ok(())
    }

    fn has_begun(&self) -> bool {
        self.0.get()
    }
}

/// The only session of a node.
struct Holder {
    host: Arc<SimulatedHost>,
    locks: Arc<ClusterLocks>,
}

impl Holder {
    async fn acquire(&self, object: usize) -> SqlResult<bool> {
        let name = LockName { database: 5, class: 0, object: object as u32, part: 1 };
        let wanted =
            Acquisition { process_id: 1, name, mode: Mode::Exclusive, scope: Scope::Session };
        let since = commit::micros_of(self.host.time_of_day());
        self.locks.acquire(wanted, Some(since), &Patient::default()).await
    }

    /// The session gets no CPU after it has queued, so the deadlock lasts until both nodes have
    /// found it.
    fn is_victim_of_wait_for(&self, object: usize) -> bool {
        let mut request = pin!(self.acquire(object));
        let result = block_on(timeout(QUEUEING, &mut request)).or_else(|_| {
            block_on(sleep(SEARCHES));
            block_on(timeout(SEARCHES, request))
        });
        matches!(result, Ok(Err(error)) if error.sqlstate() == sqlstate::DEADLOCK_DETECTED)
    }
}

fn hold(world: &mut World, index: usize) -> Step<Holder> {
    world.block(index, move |node| {
        let host = SimulatedHost::new(&node);
        let locks = ClusterLocks::new(Arc::<SimulatedHost>::downgrade(&host), LEASE);
        let holder = Holder { host, locks };
        let is_taken = matches!(block_on(holder.acquire(index)), Ok(true));
        ensure(is_taken, "a free lock is not granted").map(|()| holder)
    })?
}

fn shared_deadlock(world: &mut World) -> Step {
    let first = hold(world, A)?;
    let second = hold(world, B)?;
    let first = world.fork(A, move |_| first.is_victim_of_wait_for(B))?;
    let second = world.fork(B, move |_| second.is_victim_of_wait_for(A))?;
    match (world.join(first)?, world.join(second)?) {
        (true, false) | (false, true) => Ok(()),
        (true, true) => Err("a deadlock has two victims".to_owned()),
        (false, false) => Err("a deadlock has no victim".to_owned()),
    }
}
