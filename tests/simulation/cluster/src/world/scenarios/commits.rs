//! Scenarios in which nothing can keep an old copy from committing. It must then be noticed, for good.
//!
//! Checks: R2

use std::collections::BTreeSet;
use std::time::Duration;

use membership::{Command, NodeError};
use protocol::{JournalId, ServiceId};
use simulation_core::plan::SECOND;

use super::{Step, ensure};
use crate::damage::Directory;
use crate::node::{Exit, Node};
use crate::operator::Operator;
use crate::world::World;

const RETRY_INTERVAL: Duration = Duration::from_millis(200);
const JOURNAL: JournalId = JournalId(0);

/// Repeats a command on the first node until it has committed.
fn execute(world: &mut World, command: Command) -> Step {
    world.call(0, |node| async move {
        while node.member.changes().execute(&command).await.is_err() {
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    })
}

fn commit(world: &mut World, copies: u32) -> Step {
    let (journal_replicas, leader_regions, placement, divide) = Default::default();
    let copies = Some(copies);
    execute(world, Command::Set { journal_replicas, leader_regions, placement, divide, copies })
}

/// Starts a machine unless it runs, and returns the error with which its process ends.
fn run_to_exit(world: &mut World, index: usize, violation: &str) -> Step<NodeError> {
    start_to_exit(world, index);
    await_exit(world, index, violation)
}

fn start_to_exit(world: &mut World, index: usize) {
    world.machines[index].may_exit = true;
    world.start(index);
}

fn await_exit(world: &mut World, index: usize, violation: &str) -> Step<NodeError> {
    world.until(violation, |world| !world.is_up(index))?;
    match world.machines[index].exit.take() {
        Some(Exit::Error(error)) => Ok(error),
        Some(Exit::JoinInterrupted) | None => Err(violation.to_owned()),
    }
}

/// The machine must end with the error after which a server neither restarts nor joins again.
fn expect_refusal(world: &mut World, index: usize, violation: &str) -> Step {
    match run_to_exit(world, index, violation)? {
        NodeError::DataDirectory(_) => Ok(()),
        other => Err(format!("{violation}: {other:?}")),
    }
}

/// Waits until the first and the third node report lost commits on exactly `holders`.
fn expect_alert(world: &mut World, holders: &BTreeSet<u32>, violation: &str) -> Step {
    world.until(violation, |world| {
        let settings = |index| world.node(index).map(|node| node.member.membership().settings());
        [0, 2]
            .into_iter()
            .all(|index| settings(index).is_ok_and(|it| it.lost_commits_on == *holders))
    })
}

fn start_all_but_second(world: &mut World) -> Step {
    [0, 2].into_iter().for_each(|index| world.start(index));
    [0, 2].into_iter().try_for_each(|index| world.until_ready(index, "two nodes elect no leader"))
}

/// The third node lags, the first is an old copy, and the second is down while they elect a leader.
pub(super) fn lost_commits(world: &mut World) -> Step {
    world.kill(2);
    commit(world, 3)?;
    world.pass(SECOND)?;
    let copy = Directory::of(&world.machines[0]);
    commit(world, 4)?;
    // The second node stores that commit meanwhile.
    world.pass(2 * SECOND)?;
    (0..2).for_each(|index| world.kill(index));
    copy.put_back(&world.machines[0]);
    start_all_but_second(world)?;
    start_to_exit(world, 1);
    expect_lasting_alert(world)
}

/// Like [`lost_commits`], but the copy is from before the election after the third node's failure. The two
/// sides then have different entries with the same ids.
pub(super) fn reused_term(world: &mut World) -> Step {
    if !reuse_term(world)? {
        return Ok(());
    }
    start_all_but_second(world)?;
    start_to_exit(world, 1);
    expect_lasting_alert(world)
}

/// Like [`reused_term`], but the second node starts first, and waits for all voters.
pub(super) fn waiting_holder(world: &mut World) -> Step {
    if !reuse_term(world)? {
        return Ok(());
    }
    world.machines[1].directory.lock().waits_for_voters = true;
    start_to_exit(world, 1);
    world.pass(3 * SECOND)?;
    start_all_but_second(world)?;
    expect_lasting_alert(world)
}

/// Elects two leaders for one term, and stops all nodes. `false` if an election has needed several terms.
fn reuse_term(world: &mut World) -> Step<bool> {
    let third = u64::from(world.machines[2].id());
    let leads = |node: &Node| node.member.journals().leader(JOURNAL) == Some(third);
    for index in 0..2 {
        // Only the leader accepts this.
        world.call(index, move |node| async move {
            node.member.journals().transfer_leader(JOURNAL, third).await.is_ok()
        })?;
    }
    world.until("node 3 does not lead", |world| world.nodes().all(leads))?;
    commit(world, 3)?;
    let copy = Directory::of(&world.machines[0]);
    world.kill(2);
    commit(world, 4)?;
    world.pass(SECOND)?;
    let term = |world: &World| world.node(0).map(|it| it.member.journals().local_term(JOURNAL));
    let forgotten = term(world)?;
    (0..2).for_each(|index| world.kill(index));
    copy.put_back(&world.machines[0]);
    start_all_but_second(world)?;
    if term(world)? != forgotten {
        return Ok(false);
    }
    // The second node's log is then the shorter one, and its term is over.
    (0..20).try_for_each(|round| commit(world, 3 + round % 2))?;
    [0, 2].into_iter().for_each(|index| world.kill(index));
    Ok(true)
}

/// The second node has been started, and has commits that the two others have lost.
fn expect_lasting_alert(world: &mut World) -> Step {
    let ended = await_exit(world, 1, "the holder of lost commits goes on")?;
    let is_kept = matches!(ended, NodeError::Restart(_));
    ensure(is_kept, &format!("the holder of lost commits joins again: {ended:?}"))?;
    expect_refusal(world, 1, "the holder of lost commits starts again")?;
    let holders = BTreeSet::from([world.machines[1].id()]);
    expect_alert(world, &holders, "lost commits raise no alert")?;
    [0, 2].into_iter().for_each(|index| world.lose_power(index));
    start_all_but_second(world)?;
    commit(world, 3)?;
    world.pass(SECOND)?;
    expect_alert(world, &holders, "the alert about lost commits ends by itself")?;
    execute(world, Command::ClearLostCommits)?;
    expect_alert(world, &BTreeSet::new(), "the alert about lost commits cannot be cleared")
}

/// The first node goes back to the time when it was the only voter.
pub(super) fn first_copy(world: &mut World) -> Step {
    let (plan, copy) = (world.plan.clone(), Directory::of(&world.machines[0]));
    let joins = Operator::scripted(&plan, &mut world.random);
    world.complete(joins);
    world.complete(Operator::settling(&plan));
    world.kill(0);
    copy.put_back(&world.machines[0]);
    world.machines[0].directory.lock().address_cache = None;
    world.start(0);
    world.until("the copy does not open", |world| world.node(0).is_ok())?;
    // Only heartbeats reach it, so that no other rule notices the copy.
    world.withhold(0, ServiceId::StaleDataCheck)?;
    world.withhold(0, ServiceId::Journal)?;
    expect_refusal(world, 0, "an old copy runs as a second cluster")?;
    (1..3).for_each(|index| world.kill(index));
    expect_refusal(world, 0, "an old copy starts again while its peers are down")
}
