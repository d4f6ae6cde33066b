//! Scenarios in which nothing can keep an old copy from committing. It must then be noticed, for good.
//!
//! Checks: R2

use std::collections::BTreeSet;

use membership::{Command, NodeError};
use protocol::{JournalId, ServiceId};

use super::{Clients, Scenario, Step, ensure};
use crate::clock::SECOND;
use crate::damage::Directory;
use crate::operator::{Operation, Operator};
use crate::world::World;

pub const LOST_COMMITS: Scenario = splitting("lost-commits", lost_commits);
pub const REUSED_TERM: Scenario = splitting("reused-term", reused_term);
pub const WAITING_HOLDER: Scenario = splitting("waiting-holder", waiting_holder);
pub const FIRST_COPY: Scenario = splitting("first-copy", first_copy).with(|plan| {
    plan.set_nodes(1, 3);
    plan.shards = 1 + plan.seed as u32 % 2;
    plan.script = vec![Operation::Join(vec![2, 3])];
});

const fn splitting(name: &'static str, run: fn(&mut World) -> Step) -> Scenario {
    Scenario::new(name, run).clients(Clients::Never)
}

const JOURNAL: JournalId = JournalId(0);

fn commit(world: &mut World, copies: u32) -> Step {
    let (journal_replicas, leader_regions, placement, divide) = Default::default();
    let copies = Some(copies);
    world.execute(0, Command::Set { journal_replicas, leader_regions, placement, divide, copies })
}

/// The machine must end with the error after which a server neither restarts nor joins again.
fn expect_refusal(world: &mut World, index: usize, violation: &str) -> Step {
    match world.run_to_exit(index, violation)? {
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
fn lost_commits(world: &mut World) -> Step {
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
    world.start_to_exit(1);
    expect_lasting_alert(world)
}

/// Like [`lost_commits`], but the copy is from before the election after the third node's failure. The two
/// sides then have different entries with the same ids.
fn reused_term(world: &mut World) -> Step {
    reuse_term(world)?;
    start_all_but_second(world)?;
    world.start_to_exit(1);
    expect_lasting_alert(world)
}

/// Like [`reused_term`], but the second node starts first, and waits for all voters.
fn waiting_holder(world: &mut World) -> Step {
    reuse_term(world)?;
    world.machines[1].directory.lock().waits_for_voters = true;
    world.start_to_exit(1);
    world.pass(3 * SECOND)?;
    start_all_but_second(world)?;
    expect_lasting_alert(world)
}

/// Elects two leaders for one term, and stops all nodes.
fn reuse_term(world: &mut World) -> Step {
    world.make_leader(2, JOURNAL)?;
    commit(world, 3)?;
    let copy = Directory::of(&world.machines[0]);
    world.kill(2);
    commit(world, 4)?;
    // The later election then cannot pass this term, even if it needs several.
    [0, 1, 0, 1, 0].into_iter().try_for_each(|index| world.make_leader(index, JOURNAL))?;
    (0..20).try_for_each(|round| commit(world, 3 + round % 2))?;
    world.pass(SECOND)?;
    let term = |world: &World| world.node(0).map(|it| it.member.journals().local_term(JOURNAL));
    let forgotten = term(world)?;
    (0..2).for_each(|index| world.kill(index));
    copy.put_back(&world.machines[0]);
    start_all_but_second(world)?;
    while term(world)? < forgotten {
        let follower = if world.node(0)?.leads(JOURNAL) { 2 } else { 0 };
        world.make_leader(follower, JOURNAL)?;
    }
    ensure(term(world)? == forgotten, "the elections have passed the forgotten term")?;
    // The second node's log is then the shorter one, and its term is over.
    (0..50).try_for_each(|round| commit(world, 3 + round % 2))?;
    [0, 2].into_iter().for_each(|index| world.kill(index));
    Ok(())
}

/// The second node has been started, and has commits that the two others have lost.
fn expect_lasting_alert(world: &mut World) -> Step {
    let ended = world.await_exit(1, "the holder of lost commits goes on")?;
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
    world.execute(0, Command::ClearLostCommits)?;
    expect_alert(world, &BTreeSet::new(), "the alert about lost commits cannot be cleared")
}

/// The first node goes back to the time when it was the only voter.
fn first_copy(world: &mut World) -> Step {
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
