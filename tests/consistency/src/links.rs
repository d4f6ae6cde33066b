//! Cuts the link between two nodes that both lead a journal, and requires that writes resume while it is cut.
//!
//! Each end needs the other's closed timestamps for a snapshot, and no election follows, because both leaders still reach a
//! majority. Home regions put a leader on every full node.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use rand::Rng;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use tests::forming;
use tests::wait::poll;

use crate::bad_days::{Survival, probe};
use crate::cluster::{Cluster, Own};
use crate::nemesis::Nemesis;
use crate::network::Way;

/// The link stays cut for this long, and then until the probes at both ends have committed or given up.
const MINIMUM_CUT: Duration = Duration::from_secs(6);
/// For leaders to return to their home regions after an earlier fault.
const PLACEMENT_TIMEOUT: Duration = Duration::from_secs(60);

/// One cut, from a healthy cluster to a healed link.
pub(crate) fn cut(
    kind: Nemesis,
    random: &mut StdRng,
    cluster: &Cluster,
    survival: &mut Survival,
) -> Result<(), String> {
    let ways = cluster.ways().ok_or("there is one node only")?;
    let serving = cluster.entrances().iter().try_for_each(probe::serves);
    serving.map_err(|finding| format!("before a link cut: {finding}"))?;
    let leaders = poll(PLACEMENT_TIMEOUT, || {
        let leaders: Vec<&Own> = cluster.own.iter().filter(|own| is_serving_leader(own)).collect();
        (leaders.len() >= 2).then_some(leaders)
    });
    let mut leaders = leaders.ok_or("no two nodes lead a journal: there is no link to cut")?;
    leaders.shuffle(random);
    let (from, to) = (leaders[0].place, leaders[1].place);
    let ends = [0, 1].map(|end| leaders[end].entrance().expect("it serves SQL"));
    let blocked = Way { blocked: true, ..Way::default() };
    ways.set(from, to, blocked);
    if kind == Nemesis::Link {
        ways.set(to, from, blocked);
    }
    let stop = AtomicBool::new(false);
    let results = std::thread::scope(|scope| {
        let probes = ends.each_ref().map(|end| scope.spawn(|| probe::goes_on(end, &stop)));
        std::thread::sleep(MINIMUM_CUT);
        stop.store(true, Ordering::Relaxed);
        probes.map(|probe| probe.join().expect("a probe does not panic"))
    });
    // Otherwise what was held back arrives late.
    if random.random_bool(0.5) {
        ways.cut(from, to);
    }
    ways.heal();
    survival.leaders_hit += 1;
    survival.longest = survival.longest.max(results.iter().flatten().max().copied());
    survival.stopped_ends += results.iter().filter(|result| result.is_err()).count() as u64;
    match results {
        [Err(one), Err(other)] => Err(format!("{kind:?} stopped both ends: {one}; {other}")),
        _ => Ok(()),
    }
}

fn is_serving_leader(own: &Own) -> bool {
    own.seat.serves_sql()
        && own.number().is_ok_and(|number| forming::leaders(&own.server).contains(&number))
}
