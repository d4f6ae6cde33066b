//! Scenarios about outages: partitions, pauses, stalled, full or damaged disks, and the loss of a quorum.

use std::time::{Duration, Instant};

use rustix::process::Signal;
use tests::server::metric;
use tests::wait::poll;
use tests::{forming, wal};

use super::{LENGTH, REACTION_LIMIT, Scenario, probe};
use crate::cluster::{LocalNode, SPACE_LEFT};
use crate::network::LinkState;

/// The only SQLSTATEs that a node without a quorum may return.
pub(crate) const NO_QUORUM: [&str; 2] = ["57P03", "08007"];
const DISK_FULL: [&str; 1] = ["53100"];
pub(super) const BLOCKED: LinkState = LinkState { blocked: true, ..LinkState::HEALTHY };
const LOSSY: LinkState = LinkState { lost_per_mille: 900, ..LinkState::HEALTHY };

/// Blocks all traffic from the victim, or all traffic to it.
pub(super) fn one_way(scenario: &mut Scenario<'_>) -> Result<(), String> {
    scenario.expect_others_commit(|scenario| {
        for (victim, other) in scenario.pairs() {
            let (from, to) = [(victim, other), (other, victim)][scenario.form];
            scenario.links.set(from, to, BLOCKED);
        }
        let begun = Instant::now();
        expect_rejection(scenario.victim(), &NO_QUORUM)?;
        std::thread::sleep(LENGTH.saturating_sub(begun.elapsed()));
        Ok(())
    })
}

/// Partitions the victim node from all other nodes except `middle`. `middle` can still reach every
/// node, and must keep committing.
pub(super) fn bridge(scenario: &mut Scenario<'_>) -> Result<(), String> {
    let (middle, pairs) = (scenario.others()[0], scenario.pairs());
    scenario.expect_commits(
        &[middle],
        lasting(|scenario| set_both_ways(scenario, &pairs[1..], BLOCKED)),
    )
}

pub(super) fn heavy_loss(scenario: &mut Scenario<'_>) -> Result<(), String> {
    scenario
        .expect_others_commit(lasting(|scenario| set_both_ways(scenario, &scenario.pairs(), LOSSY)))
}

/// Makes every fsync of the victim node hang. Afterwards, the node's fsync metric must show the
/// stall.
pub(super) fn stalled_disk(scenario: &mut Scenario<'_>) -> Result<(), String> {
    let waited = |node: &LocalNode| metric(&node.server, "quorate_journal_fsync_seconds_sum");
    let least = waited(scenario.victim()).unwrap_or_default() + (LENGTH / 2).as_secs_f64();
    scenario.expect_others_commit(lasting(|scenario| {
        scenario.victim().faults.slow_disk(Duration::MAX)
    }))?;
    scenario.victim().faults.heal();
    let shown =
        poll(REACTION_LIMIT, || waited(scenario.victim()).filter(|seconds| *seconds > least));
    shown.map(drop).ok_or_else(|| "no sync of its journals was seen to stall".to_owned())
}

pub(super) fn long_pause(scenario: &mut Scenario<'_>) -> Result<(), String> {
    let outcome = scenario
        .expect_others_commit(lasting(|scenario| scenario.victim().server.signal(Signal::STOP)));
    let still_leads = forming::leaders(&scenario.survivor().server).contains(&scenario.number);
    scenario.victim().server.signal(Signal::CONT);
    outcome?;
    if still_leads { Err("a suspended node is still a leader".to_owned()) } else { Ok(()) }
}

/// Fills the victim node's disk with an unrelated file. Depending on the variant, the free space is
/// then zero, or less than the space that the node keeps in reserve.
pub(super) fn full_disk(scenario: &mut Scenario<'_>) -> Result<(), String> {
    let left = SPACE_LEFT[scenario.form];
    let filler =
        scenario.victim().disk.as_ref().ok_or("the node has no disk of its own")?.fill(left);
    let outcome = scenario.expect_others_commit(|scenario| {
        std::thread::sleep(LENGTH);
        expect_rejection(scenario.victim(), &DISK_FULL)
    });
    std::fs::remove_file(filler).expect("our own file can be removed");
    outcome
}

/// Kills all nodes but one. The surviving node must reject writes, and must commit again as soon as
/// one of the killed nodes (the victim) has restarted.
pub(super) fn no_quorum(scenario: &mut Scenario<'_>) -> Result<(), String> {
    let others = scenario.others();
    let (last, lost) = others.split_at(1);
    scenario.victim().server.kill();
    lost.iter().for_each(|index| scenario.cluster.nodes[*index].server.kill());
    expect_rejection(scenario.survivor(), &NO_QUORUM)?;
    scenario.expect_commits(last, |scenario| {
        scenario.victim().server.restart();
        Ok(())
    })?;
    lost.iter().for_each(|index| scenario.cluster.nodes[*index].server.restart());
    Ok(())
}

/// Damages the victim's WAL while a minority lacks the latest commits. The nodes that have them
/// return last, after the others have had time for an election.
pub(super) fn damaged_wal(scenario: &mut Scenario<'_>) -> Result<(), String> {
    // The first node has entries from before the others joined, which it could never fetch again.
    // They would count as damaged until its next trim, so trim them now.
    scenario.cluster.sql_targets().iter().try_for_each(probe::checkpoint)?;
    let others = scenario.others();
    let (lagging, intact) = others.split_at(others.len() / 2);
    lagging.iter().for_each(|index| scenario.cluster.nodes[*index].server.kill());
    let holders = [&[scenario.victim], intact].concat();
    scenario.expect_commits(&holders, |_| {
        std::thread::sleep(LENGTH / 3);
        Ok(())
    })?;
    holders.iter().for_each(|index| scenario.cluster.nodes[*index].server.kill());
    match scenario.form {
        0 => wal::remove(&scenario.victim().server),
        _ => wal::zero_end(&scenario.victim().server, 32 << 10),
    }
    scenario.victim().server.spawn();
    lagging.iter().for_each(|index| scenario.cluster.nodes[*index].server.spawn());
    std::thread::sleep(LENGTH);
    intact.iter().for_each(|index| scenario.cluster.nodes[*index].server.restart());
    match scenario.victim().server.log().contains("the WAL is damaged") {
        true => Ok(()),
        false => Err("the damage was not reported".to_owned()),
    }
}

/// Returns a fault procedure that calls `begin` to start the fault, and then sleeps for [`LENGTH`].
fn lasting(
    begin: impl FnOnce(&mut Scenario<'_>),
) -> impl FnOnce(&mut Scenario<'_>) -> Result<(), String> {
    |scenario| {
        begin(scenario);
        std::thread::sleep(LENGTH);
        Ok(())
    }
}

pub(super) fn set_both_ways(scenario: &Scenario<'_>, pairs: &[(usize, usize)], link: LinkState) {
    for (one, other) in pairs {
        scenario.links.set(*one, *other, link);
        scenario.links.set(*other, *one, link);
    }
}

/// Requires `node` to reject a write with one of `sqlstates`. Always succeeds for a witness, which
/// serves no SQL.
fn expect_rejection(node: &LocalNode, sqlstates: &[&str]) -> Result<(), String> {
    node.sql_target().map_or(Ok(()), |node| probe::expect_rejection(&node, sqlstates))
}
