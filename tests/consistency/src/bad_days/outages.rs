//! Nodes that are who they say and cannot do their part: unheard, slow rather than dead, without space, without a quorum.

use std::time::{Duration, Instant};

use rustix::process::Signal;
use tests::forming;
use tests::server::metric;
use tests::wait::poll;

use super::{Day, LENGTH, REACTION_LIMIT, probe};
use crate::cluster::{Own, SPACE_LEFT};
use crate::network::Way;

/// All that a node without a quorum may answer.
pub(crate) const NO_QUORUM: [&str; 2] = ["57P03", "08007"];
const DISK_FULL: [&str; 1] = ["53100"];
const BLOCKED: Way = Way { blocked: true, delay: Duration::ZERO, lost_per_mille: 0 };
const LOSSY: Way = Way { blocked: false, delay: Duration::ZERO, lost_per_mille: 900 };

/// The victim is not heard, or does not hear.
pub(super) fn one_way(day: &mut Day<'_>) -> Result<(), String> {
    day.others_go_on(|day| {
        for (victim, other) in day.pairs() {
            let (from, to) = [(victim, other), (other, victim)][day.form];
            day.ways.set(from, to, BLOCKED);
        }
        let begun = Instant::now();
        refuses(day.victim(), &NO_QUORUM)?;
        std::thread::sleep(LENGTH.saturating_sub(begun.elapsed()));
        Ok(())
    })
}

/// The victim reaches one node only, which reaches all.
pub(super) fn bridge(day: &mut Day<'_>) -> Result<(), String> {
    let (middle, pairs) = (day.others()[0], day.pairs());
    day.go_on(&[middle], lasting(|day| set_both_ways(day, &pairs[1..], BLOCKED)))
}

pub(super) fn heavy_loss(day: &mut Day<'_>) -> Result<(), String> {
    day.others_go_on(lasting(|day| set_both_ways(day, &day.pairs(), LOSSY)))
}

/// No sync of the victim returns. Its metrics have to show that afterwards.
pub(super) fn stalled_disk(day: &mut Day<'_>) -> Result<(), String> {
    let waited = |own: &Own| metric(&own.server, "quorate_journal_fsync_seconds_sum");
    let least = waited(day.victim()).unwrap_or_default() + (LENGTH / 2).as_secs_f64();
    day.others_go_on(lasting(|day| day.victim().faults.slow_disk(Duration::MAX)))?;
    day.victim().faults.heal();
    let shown = poll(REACTION_LIMIT, || waited(day.victim()).filter(|seconds| *seconds > least));
    shown.map(drop).ok_or_else(|| "no sync of its journals was seen to stall".to_owned())
}

pub(super) fn long_pause(day: &mut Day<'_>) -> Result<(), String> {
    let outcome = day.others_go_on(lasting(|day| day.victim().server.signal(Signal::STOP)));
    let still_leads = forming::leaders(&day.survivor().server).contains(&day.number);
    day.victim().server.signal(Signal::CONT);
    outcome?;
    if still_leads { Err("a node that stands still leads".to_owned()) } else { Ok(()) }
}

/// Something else takes the victim's disk, into its reserve or all of it.
pub(super) fn full_disk(day: &mut Day<'_>) -> Result<(), String> {
    let left = SPACE_LEFT[day.form];
    let filler = day.victim().disk.as_ref().ok_or("the node has no disk of its own")?.fill(left);
    let outcome = day.others_go_on(|day| {
        std::thread::sleep(LENGTH);
        refuses(day.victim(), &DISK_FULL)
    });
    std::fs::remove_file(filler).expect("our own file can be removed");
    outcome
}

/// All nodes but one are killed. The victim's return is enough for that one to commit again.
pub(super) fn no_quorum(day: &mut Day<'_>) -> Result<(), String> {
    let others = day.others();
    let (last, lost) = others.split_at(1);
    day.victim().server.kill();
    lost.iter().for_each(|index| day.cluster.own[*index].server.kill());
    refuses(day.survivor(), &NO_QUORUM)?;
    day.go_on(last, |day| {
        day.victim().server.restart();
        Ok(())
    })?;
    lost.iter().for_each(|index| day.cluster.own[*index].server.restart());
    Ok(())
}

/// A fault that needs nothing but to be begun and waited on.
fn lasting(begin: impl FnOnce(&mut Day<'_>)) -> impl FnOnce(&mut Day<'_>) -> Result<(), String> {
    |day| {
        begin(day);
        std::thread::sleep(LENGTH);
        Ok(())
    }
}

fn set_both_ways(day: &Day<'_>, pairs: &[(usize, usize)], way: Way) {
    for (one, other) in pairs {
        day.ways.set(*one, *other, way);
        day.ways.set(*other, *one, way);
    }
}

/// A witness has no clients to refuse.
fn refuses(own: &Own, sqlstates: &[&str]) -> Result<(), String> {
    own.entrance().map_or(Ok(()), |node| probe::refuses(&node, sqlstates))
}
