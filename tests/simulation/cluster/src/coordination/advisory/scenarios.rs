//! Scenarios in which a node acts on advisory locks before it has all news of them.
//!
//! Checks: K2, K4, K5

use std::cell::Cell;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use coordination::advisory::{Acquisition, ClusterLocks, LockName, Requester};
use futures::future::LocalBoxFuture;
use locks::advisory::{Mode, Scope};
use protocol::JournalId;
use runtime::Clock;
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};
use types::{SqlResult, sqlstate};

use super::session::submit;
use crate::clock::{MILLI, SECOND};
use crate::coordination::lock_rows::SimulatedHost;
use crate::fibers::block_on;
use crate::node::Node;
use crate::world::World;
use crate::world::scenarios::distant::{apart, let_b_commit_first};
use crate::world::scenarios::{A, B, C, Scenario, Step, ensure};

pub const SHARED_DEADLOCK: Scenario = Scenario::new("shared-deadlock", shared_deadlock);
pub const PENDING_REVOCATION: Scenario =
    Scenario::new("pending-revocation", pending_revocation).with(|plan| plan.relays = false);
pub const PENDING_RELEASE: Scenario = Scenario::new("pending-release", pending_release).with(apart);

const PROCESS_ID: i32 = 1;
const LONG_LEASE: Duration = Duration::from_secs(60);
const SHORT_LEASE: Duration = Duration::from_secs(2);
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

fn lock(object: usize) -> Acquisition {
    let name = LockName { database: 5, class: 0, object: object as u32, part: 1 };
    Acquisition { process_id: PROCESS_ID, name, mode: Mode::Exclusive, scope: Scope::Session }
}

/// The only session of a node.
#[derive(Clone)]
struct Holder {
    host: Arc<SimulatedHost>,
    locks: Arc<ClusterLocks>,
}

impl Holder {
    fn new(node: &Arc<Node>, lease: Duration) -> Holder {
        let host = SimulatedHost::new(node);
        let locks = ClusterLocks::new(Arc::<SimulatedHost>::downgrade(&host), lease);
        Holder { host, locks }
    }

    async fn acquire(&self, object: usize) -> SqlResult<bool> {
        let since = commit::micros_of(self.host.time_of_day());
        self.locks.acquire(lock(object), Some(since), &Patient::default()).await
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

/// Starts a session that has taken the lock `object`.
fn hold(world: &mut World, index: usize, object: usize, lease: Duration) -> Step<Holder> {
    world.block(index, move |node| {
        let holder = Holder::new(&node, lease);
        let is_taken = matches!(block_on(holder.acquire(object)), Ok(true));
        ensure(is_taken, "a lock is not granted").map(|()| holder)
    })?
}

fn shared_deadlock(world: &mut World) -> Step {
    let first = hold(world, A, A, LONG_LEASE)?;
    let second = hold(world, B, B, LONG_LEASE)?;
    let first = world.fork(A, move |_| first.is_victim_of_wait_for(B))?;
    let second = world.fork(B, move |_| second.is_victim_of_wait_for(A))?;
    match (world.join(first)?, world.join(second)?) {
        (true, false) | (false, true) => Ok(()),
        (true, true) => Err("a deadlock has two victims".to_owned()),
        (false, false) => Err("a deadlock has no victim".to_owned()),
    }
}

/// B stalls until A has revoked its lease. It then commits with a snapshot that includes the
/// revocation, before its storage has applied that.
fn pending_revocation(world: &mut World) -> Step {
    world.make_leader(A, JournalId(0))?;
    let Holder { host, locks } = hold(world, B, 0, SHORT_LEASE)?;
    // B's own clock does not show that the lease has expired.
    host.clock_slack.store(60 * SECOND, Ordering::Relaxed);
    let (resume, resumed) = oneshot::channel::<()>();
    let committing = world.fork(B, move |node| {
        host.freeze(async {
            let _ = resumed.await;
            let request = node.insertion(node.member.clock().now().latest, &[0]);
            submit(&host, &locks, PROCESS_ID, request).is_ok()
        })
    })?;
    world.disconnect(B, &[A, C]);
    let _successor = hold(world, A, 0, LONG_LEASE)?;
    world.pass(100 * MILLI)?;
    drop(resume);
    world.reconnect(B, &[A, C]);
    ensure(!world.join(committing)?, "a session commits after its lease is revoked")
}

/// B acknowledges a release before the leader has applied it. A try on the leader must succeed.
fn pending_release(world: &mut World) -> Step {
    let_b_commit_first(world)?;
    let next = hold(world, A, 0, LONG_LEASE)?;
    let holder = hold(world, B, 1, LONG_LEASE)?;
    for object in 2..6 {
        let session = holder.clone();
        let is_released = world.block(B, move |node| {
            node.insert(&[0]);
            matches!(block_on(session.acquire(object)), Ok(true))
                && block_on(session.locks.release(lock(object)))
        })?;
        ensure(is_released, "a lock is not released")?;
        let session = next.clone();
        let tried = world.block(A, move |_| {
            block_on(session.locks.acquire(lock(object), None, &Patient::default()))
        })?;
        ensure(matches!(tried, Ok(true)), "a released lock is not free")?;
    }
    Ok(())
}
