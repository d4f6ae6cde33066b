//! Failure scenarios with wrong wall clocks. In some, the error stays within `--max-clock-offset`,
//! and clients must not notice it. In others, it is far beyond that bound.

use std::time::{Duration, SystemTime};

use tests::forming;

use super::{Exit, LENGTH, Scenario};
use crate::cluster::LocalNode;
use crate::faults::nanos;
use crate::nemesis::CLOCK_BOUND;

const WRONG_CLOCK: Exit = Exit { code: 9, words: &["clock"] };
const JUMP: Duration = Duration::from_hours(1);
/// The watermark of a node that has just committed must be this close to real time.
const NEAR: Duration = Duration::from_secs(60);
const SIGNS: [i64; 2] = [1, -1];
const SMALL_JUMPS: u32 = 12;
/// The number of steps in which a clock drifts until its error equals `--max-clock-offset`. It
/// drifts back in the same number of steps.
const DRIFT_STEPS: u32 = 200;

/// A scenario in which all clocks jump at random, but stay within `--max-clock-offset`.
pub(super) fn small_jumps(scenario: &mut Scenario<'_>) -> Result<(), String> {
    scenario.expect_commits(&scenario.all_nodes(), |scenario| {
        for _ in 0..SMALL_JUMPS {
            scenario.cluster.clocks(scenario.random, CLOCK_BOUND);
            std::thread::sleep(LENGTH / SMALL_JUMPS);
        }
        Ok(())
    })
}

/// The victim node's clock drifts by `--max-clock-offset` in one direction and back. The other
/// nodes' clocks drift as far in the opposite direction and back.
pub(super) fn drift(scenario: &mut Scenario<'_>) -> Result<(), String> {
    scenario.expect_commits(&scenario.all_nodes(), |scenario| {
        for step in (1..=DRIFT_STEPS).chain((0..DRIFT_STEPS).rev()) {
            let offset = SIGNS[scenario.form] * nanos(CLOCK_BOUND * step / DRIFT_STEPS);
            for (index, node) in scenario.cluster.nodes.iter().enumerate() {
                node.faults.clock(if index == scenario.victim { offset } else { -offset });
            }
            std::thread::sleep(LENGTH / (2 * DRIFT_STEPS));
        }
        Ok(())
    })
}

/// The victim node's clock jumps by an hour, forwards or backwards. The node must exit, and must
/// also exit when it is restarted with that clock.
pub(super) fn jump(scenario: &mut Scenario<'_>) -> Result<(), String> {
    let offset = SIGNS[scenario.form] * nanos(JUMP);
    scenario.expect_others_commit(|scenario| {
        let LocalNode { server, faults, .. } = scenario.victim();
        WRONG_CLOCK.follows(server, |_| faults.clock(offset))?;
        WRONG_CLOCK.ends_start(server)
    })?;
    expect_correct_time(scenario.survivor())?;
    scenario.expect_others_commit(|scenario| {
        scenario.victim().faults.heal();
        scenario.victim().server.restart();
        Ok(())
    })?;
    // Check the time on every SQL node, now that the victim has restarted. If the victim stored a
    // wrong timestamp, that timestamp can reach the other nodes only after the restart.
    scenario
        .cluster
        .nodes
        .iter()
        .filter(|node| node.spec.serves_sql())
        .try_for_each(expect_correct_time)
}

fn expect_correct_time(node: &LocalNode) -> Result<(), String> {
    let watermark = forming::status(&node.server)["storage"]["watermark"].as_u64();
    let watermark = Duration::from_nanos(watermark.ok_or("the status has no watermark")?);
    let now = SystemTime::UNIX_EPOCH.elapsed().expect("it is later than 1970");
    match watermark.abs_diff(now) {
        off if off > NEAR => {
            Err(format!("the watermark of node {} is {off:?} off", node.node_id()?))
        }
        _ => Ok(()),
    }
}
