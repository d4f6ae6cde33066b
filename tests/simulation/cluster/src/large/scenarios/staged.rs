//! Scenarios in which a large transaction meets other transactions, or loses one of its steps.
//!
//! Checks: D2, I1

use std::pin::pin;
use std::time::Duration;

use commit::request_at;
use commit::staged::state::{Phase, State, decision, inserted_by, is_block};
use protocol::transaction::{CommitRequest, ConflictClass};
use tokio::time::{sleep, timeout};

use super::Change::{Insert, Lock, Update};
use super::{PROGRESS, Script, TABLE, caught, large, run};
use crate::fibers::block_on;
use crate::world::scenarios::{Scenario, Step, ensure};

pub const UNRESOLVED_BLOCK: Scenario =
    Scenario::new("unresolved-block", |world| run(world, unresolved_block)).with(large);
pub const LATE_RESOLUTION: Scenario =
    Scenario::new("late-resolution", |world| run(world, late_resolution)).with(large);
pub const TWO_PUBLISHED: Scenario =
    Scenario::new("two-published", |world| run(world, two_published)).with(large);
pub const TWO_PREPARED: Scenario =
    Scenario::new("two-prepared", |world| run(world, two_prepared)).with(large);
pub const STAGED_LOCK: Scenario =
    Scenario::new("staged-lock", |world| run(world, staged_lock)).with(large);
pub const EARLIER_INSERT: Scenario =
    Scenario::new("earlier-insert", |world| run(world, earlier_insert)).with(large);
pub const ABORTED_INSERT: Scenario =
    Scenario::new("aborted-insert", |world| run(world, aborted_insert)).with(large);
pub const LATE_STEP: Scenario =
    Scenario::new("late-step", |world| run(world, late_step)).with(large);
pub const LOST_STEP: Scenario =
    Scenario::new("lost-step", |world| run(world, lost_step)).with(large);

fn inserts_in_place(request: &CommitRequest) -> bool {
    request.writes.system_writes().any(|write| inserted_by(write.key, write.value).is_some())
}

fn removes_block(request: &CommitRequest) -> bool {
    request.writes.system_writes().any(|write| is_block(write.key) && write.value.is_none())
}

fn states(script: &Script) -> Step<Vec<State>> {
    let tau = script.0.snapshot().ok_or("a transaction gets no snapshot")?;
    State::read_all(&*script.0.node.rows, tau).map_err(|error| error.to_string())
}

/// A row is read and written while a published block overlays it.
fn unresolved_block(script: &mut Script) -> Step {
    script.write(&[Insert(1)])?;
    let _published = script.publish(&script.large(&[Update(1)])?)?;
    script.read(TABLE)?;
    script.write(&[Update(1)])?;
    script.read(TABLE)
}

/// A writer resolves a block and overwrites its row, before the owner's resolution arrives.
fn late_resolution(script: &mut Script) -> Step {
    script.write(&[Insert(1)])?;
    let published = script.publish(&script.large(&[Update(1)])?)?;
    let trap = script.0.node.setup.trap.set(removes_block);
    drop(published);
    let resolution = caught(trap)?;
    script.write(&[Update(1)])?;
    resolution.forward(&script.0.node);
    script.read(TABLE)
}

/// The later of two large transactions on one row is resolved first.
fn two_published(script: &mut Script) -> Step {
    script.write(&[Insert(1)])?;
    let _earlier = script.publish(&script.large(&[Update(1)])?)?;
    let later = script.publish(&script.large(&[Update(1)])?)?;
    let tau = script.0.snapshot().ok_or("a transaction gets no snapshot")?;
    later.resolve(tau).map_err(|error| error.to_string())?;
    script.read(TABLE)
}

fn two_prepared(script: &mut Script) -> Step {
    script.write(&[Insert(1)])?;
    let earlier = script.large(&[Update(1)])?;
    let staged = script.stage(&earlier)?;
    script.attempt(&script.large(&[Update(1)])?);
    script.submit(&earlier, None, Some(&staged));
    Ok(())
}

/// Only the blocks of a large transaction show that it has locked a row.
fn staged_lock(script: &mut Script) -> Step {
    script.write(&[Insert(1), Insert(3)])?;
    let writer = script.small(&[Update(1)])?;
    let locker = script.large(&[Lock(1, ConflictClass::Exclusive), Update(3)])?;
    let _published = script.publish(&locker)?;
    script.attempt(&writer);
    Ok(())
}

/// Another transaction has inserted a large transaction's row since its snapshot.
fn earlier_insert(script: &mut Script) -> Step {
    let loser = script.large(&[Insert(1)])?;
    script.write(&[Insert(1)])?;
    script.attempt(&loser);
    script.read(TABLE)
}

/// A node aborts a transaction that has inserted a row in place, and fails before it undoes that.
fn aborted_insert(script: &mut Script) -> Step {
    let aborted = script.large(&[Insert(1)])?;
    let staged = script.stage(&aborted)?;
    script.read(TABLE)?;
    let state = states(script)?.pop().ok_or("a prepared transaction has no state")?;
    let check = decision(state.id);
    let undoing = State { phase: Phase::Undoing, ..state }.write();
    let mut abort = request_at(script.0.new_id(), script.0.node.rows.watermark(), vec![undoing]);
    abort.checks.push(check);
    let outcome = block_on(script.0.node.committer.commit_visibly(abort));
    ensure(outcome.is_ok(), "a transaction cannot be aborted")?;
    script.write(&[Insert(1)])?;
    script.read(TABLE)?;
    script.submit(&aborted, None, Some(&staged));
    Ok(())
}

/// A step that inserts in place arrives after the lease has expired and the undo blocks are gone.
fn late_step(script: &mut Script) -> Step {
    let open = script.large(&[Insert(1)])?;
    let trap = script.0.node.setup.trap.set(inserts_in_place);
    let committing = script.fork(move |script| script.attempt(&open));
    let step = caught(trap)?;
    while !states(script)?.is_empty() {
        block_on(sleep(Duration::from_millis(500)));
    }
    step.forward(&script.0.node);
    block_on(committing);
    script.read(TABLE)
}

/// A step that inserts in place is in flight for long, and then lost.
fn lost_step(script: &mut Script) -> Step {
    let open = script.large(&[Insert(1)])?;
    let trap = script.0.node.setup.trap.set(inserts_in_place);
    let mut committing = pin!(script.fork(move |script| script.commit(&open)));
    let step = caught(trap)?;
    let early = block_on(timeout(PROGRESS, &mut committing));
    drop(step);
    early.unwrap_or_else(|_| block_on(committing))?;
    script.read(TABLE)
}
