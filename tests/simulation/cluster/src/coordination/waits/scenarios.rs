//! Scenarios in which a message of the lock service is lost or late.
//!
//! Checks: K2, K4

use std::sync::Arc;

use bytes::Bytes;
use locks::{Acquire, Awaited, Handle, Mode, Owner, Status, Wait};
use protocol::{JournalId, ServiceId, TableId, Timestamp};

use crate::clock::{MILLI, SECOND};
use crate::coordination::lock_service;
use crate::fibers::block_on;
use crate::large::work;
use crate::world::World;
use crate::world::scenarios::distant::{apart, let_b_commit_first};
use crate::world::scenarios::{A, B, C, Scenario, Step, ensure};

pub const LOST_WAKE: Scenario = Scenario::new("lost-wake", lost_wake);
pub const OVERTAKEN_REQUEST: Scenario = Scenario::new("overtaken-request", overtaken_request);
pub const RELEASE_WITH_COMMIT: Scenario =
    Scenario::new("release-with-commit", release_with_commit).with(apart);

/// Starts the lock service, with its table on A. Returns a session of A and one of B.
fn sessions(world: &mut World) -> Step<[Arc<Handle>; 2]> {
    world.make_leader(A, JournalId(0))?;
    let mut session = |index: usize| {
        let owner = Owner { process_id: index as i32 + 1, nonce: 1, database: 0 };
        world.block(index, move |node| lock_service::connect(&node, &node.setup).handle(owner))
    };
    let sessions = [session(A)?, session(B)?];
    session(C)?;
    world.pass(2 * SECOND)?;
    Ok(sessions)
}

fn request(handle: &Handle, wait: Wait) -> Acquire {
    let keys: Vec<Bytes> = vec![work::key(TableId(93_000), 1)];
    let (owner, sequence) = (handle.owner(), handle.new_sequence());
    Acquire { owner, sequence, mode: Mode::Update, keys, wait, since: 0, check_at: 0 }
}

/// Whether the lock is granted. It must run in a fiber.
fn lock(handle: &Arc<Handle>, wait: Wait) -> bool {
    let request = request(handle, wait);
    loop {
        let mut grant = block_on(handle.acquire(request.clone()));
        if grant.is_waiting() {
            grant = block_on(handle.woken()).unwrap_or(grant);
        }
        if !matches!(grant.status, Status::Queued(..)) {
            return grant.status == Status::Granted;
        }
    }
}

fn release(handle: &Arc<Handle>) {
    handle.release(0..handle.next_sequence(), Timestamp::ZERO, Awaited::Always);
    block_on(handle.settled());
}

fn lost_wake(world: &mut World) -> Step {
    let [holder, waiter] = sessions(world)?;
    let session = holder.clone();
    ensure(world.block(A, move |_| lock(&session, Wait::Queue))?, "a free lock is not granted")?;
    let waiting = world.fork(B, move |_| lock(&waiter, Wait::Queue))?;
    world.pass(300 * MILLI)?;
    // B refuses the wake.
    world.withhold(B, ServiceId::Lock)?;
    world.block(A, move |_| release(&holder))?;
    world.until("a waiter whose wake is lost waits for good", |_| waiting.is_finished())?;
    ensure(world.join(waiting)?, "a released lock is not granted")
}

/// A request reaches the lock table after its session has released it.
fn overtaken_request(world: &mut World) -> Step {
    let [other, session] = sessions(world)?;
    let is_granted = world.block(B, move |_| {
        // The session's releases then go to this lock table.
        let is_taken = lock(&session, Wait::No);
        let late = request(&session, Wait::No);
        release(&session);
        is_taken.then(|| block_on(session.acquire(late)).status == Status::Granted)
    })?;
    ensure(is_granted == Some(false), "a request is served after its release")?;
    ensure(world.block(A, move |_| lock(&other, Wait::No))?, "a released lock is busy")
}

/// B acknowledges a holder's commit before the lock table knows of it. The lock must count as free.
fn release_with_commit(world: &mut World) -> Step {
    let [next, holder] = sessions(world)?;
    let_b_commit_first(world)?;
    for _ in 0..3 {
        let session = holder.clone();
        let is_committed = world.block(B, move |node| {
            let is_taken = lock(&session, Wait::Queue);
            let request = node.insertion(node.rows.watermark(), &[0]);
            session.release_with_commit(request.id);
            is_taken && block_on(node.committer.commit_visibly(request)).is_ok()
        })?;
        ensure(is_committed, "a holder does not commit")?;
        let session = next.clone();
        let is_free = world.block(A, move |_| lock(&session, Wait::No))?;
        ensure(is_free, "a lock is busy after its holder's commit")?;
        for (index, session) in [(A, next.clone()), (B, holder.clone())] {
            world.block(index, move |_| release(&session))?;
        }
    }
    Ok(())
}
