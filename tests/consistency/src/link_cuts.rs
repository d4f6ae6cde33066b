//! Cuts the link between two nodes that each lead a journal, and requires that writes resume while
//! the link is still cut.
//!
//! To take a snapshot, each of the two nodes needs the closed timestamps of the other's journal,
//! and the cut blocks these. Raft starts no election, because both leaders still reach a majority.
//!
//! A journal's leader is placed in the journal's home region. The test sets the home regions so
//! that every full node leads a journal.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use tests::forming;
use tests::wait::poll;

use crate::cluster::{Cluster, LocalNode};
use crate::nemesis::Nemesis;
use crate::network::LinkState;
use crate::scenarios::{Availability, probe};

/// The minimum duration of a link cut. The cut lasts longer if necessary, until the test writes at
/// both ends of the link have committed or timed out.
const MINIMUM_CUT: Duration = Duration::from_secs(6);
/// How long leaders may take to return to their home regions after an earlier fault.
const PLACEMENT_TIMEOUT: Duration = Duration::from_secs(60);

/// Cuts one link of a healthy cluster, runs test writes on the nodes at both ends, and heals the
/// link.
pub(crate) fn cut(
    kind: Nemesis,
    random: &mut StdRng,
    cluster: &Cluster,
    availability: &mut Availability,
) -> Result<(), String> {
    let links = cluster.links().ok_or("there is one node only")?;
    let serving = cluster.sql_targets().iter().try_for_each(probe::await_commit);
    serving.map_err(|finding| format!("before a link cut: {finding}"))?;
    let leaders = poll(PLACEMENT_TIMEOUT, || {
        let leaders: Vec<&LocalNode> =
            cluster.nodes.iter().filter(|node| is_serving_leader(node)).collect();
        (leaders.len() >= 2).then_some(leaders)
    });
    let mut leaders = leaders.ok_or("no two nodes lead a journal: there is no link to cut")?;
    leaders.shuffle(random);
    let (from, to) = (leaders[0].place, leaders[1].place);
    let ends = [0, 1].map(|end| leaders[end].sql_target().expect("it serves SQL"));
    let blocked = LinkState { blocked: true, ..LinkState::default() };
    links.set(from, to, blocked);
    if kind == Nemesis::Link {
        links.set(to, from, blocked);
    }
    let stop = AtomicBool::new(false);
    let results = std::thread::scope(|scope| {
        let probes =
            ends.each_ref().map(|end| scope.spawn(|| probe::commit_until_stopped(end, &stop)));
        std::thread::sleep(MINIMUM_CUT);
        stop.store(true, Ordering::Relaxed);
        probes.map(|probe| probe.join().expect("a probe does not panic"))
    });
    // Half of the time, reset the connections, which discards the buffered bytes. Otherwise those
    // bytes are delivered when the link heals.
    if random.random_bool(0.5) {
        links.cut(from, to);
    }
    links.heal();
    availability.leaders_hit += 1;
    availability.longest = availability.longest.max(results.iter().flatten().max().copied());
    availability.stopped_ends += results.iter().filter(|result| result.is_err()).count() as u64;
    match results {
        [Err(one), Err(other)] => Err(format!("{kind:?} stopped both ends: {one}; {other}")),
        _ => Ok(()),
    }
}

fn is_serving_leader(node: &LocalNode) -> bool {
    node.spec.serves_sql()
        && node.node_id().is_ok_and(|number| forming::leaders(&node.server).contains(&number))
}
