//! Does what a nemesis is for, again and again, until it has reached its count or the clients have ended.

use std::time::{Duration, Instant};

use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{Rng, SeedableRng};

use crate::bad_days::{self, Survival};
use crate::cluster::Cluster;
use crate::gauges::{self, Gauge};
use crate::links;
use crate::nemesis::{CLOCK_BOUND, Nemesis};
use crate::network::{Way, Ways};
use crate::progress::Progress;
use crate::proxy::Switches;
use crate::timeline::{Fault, Timeline};

/// Between two faults, unless there is more time between them.
const GAP_MS: std::ops::Range<u64> = 150..900;
/// How often the clients' progress is checked between faults.
const POLL: Duration = Duration::from_millis(10);
/// The share of a storm's turns that kill a query processor: those that die in close succession are replaced later and later.
const STORM_KILLS: f64 = 0.1;
/// The mixture has fourteen kinds of faults, each of which takes a few seconds at most. So long each may take, with twice the
/// time between them, for a run to count; more than so many kinds are not asked for.
const MIXED_LIMIT: Duration = Duration::from_secs(20);
const MIXED_KINDS: u64 = 7;
/// Often longer than the lease of an advisory lock, and shorter than a client waits.
const LONG_PAUSE_MS: std::ops::Range<u64> = 6_000..13_000;

/// What was done.
#[derive(Clone, Debug, Default)]
pub struct Deeds {
    pub faults: u64,
    /// Those that begin and end.
    pub timeline: Vec<Fault>,
    /// What a node did that no fault excuses.
    pub findings: Vec<String>,
    /// Query processors that were started beyond the first of each node.
    pub processors_replaced: u64,
    pub gauges: Vec<Gauge>,
    pub survival: Survival,
}

impl Deeds {
    /// What counts towards [`crate::Length::Counts`]. `replaced`: the query processors that were replaced during the run.
    fn counted(&self, nemesis: Nemesis, replaced: impl FnOnce() -> u64) -> u64 {
        match nemesis {
            Nemesis::Storm if self.timeline.is_empty() => 0,
            Nemesis::Recycle | Nemesis::Storm => replaced(),
            Nemesis::Cancel => self.faults,
            _ => self.timeline.len() as u64,
        }
    }

    /// Waits for the condition or the end of the clients, and samples what the nodes use meanwhile.
    fn wait_for(
        &mut self,
        cluster: &Cluster,
        progress: &Progress,
        begun: Instant,
        condition: impl Fn() -> bool,
    ) {
        while !progress.have_clients_ended() && !condition() {
            if self.gauges.last().is_none_or(|last| begun.elapsed() >= last.at + gauges::TICK) {
                self.gauges.extend(cluster.gauges(begun.elapsed()));
            }
            std::thread::sleep(POLL);
        }
    }

    /// Faults that did not happen as they should have, so that a silent run would say nothing.
    /// `pause`: what there was between two faults at least.
    pub fn vacuity(
        &self,
        nemesis: Nemesis,
        time: Duration,
        pause: Duration,
        timeline: &Timeline,
    ) -> Option<String> {
        let mut kinds: Vec<Nemesis> = self.timeline.iter().map(|fault| fault.kind).collect();
        let done = kinds.len() as u64;
        kinds.sort_unstable();
        kinds.dedup();
        let minutes = time.as_secs() / 60;
        match nemesis {
            Nemesis::None => None,
            Nemesis::Recycle | Nemesis::Storm | Nemesis::Upgrade => (self.processors_replaced == 0)
                .then(|| "no query processor was replaced".to_owned()),
            Nemesis::Cancel => (!timeline.codes.contains_key("57014"))
                .then(|| "no statement was cancelled".to_owned()),
            Nemesis::Mixed => {
                let wanted = 1 + time.as_secs() / (MIXED_LIMIT + pause * 2).as_secs();
                ((kinds.len() as u64) < wanted.min(MIXED_KINDS))
                    .then(|| format!("only {} kinds of faults", kinds.len()))
            }
            Nemesis::Switchover => (done == 0).then(|| "no switchover came to its end".to_owned()),
            _ => (done < 1 + minutes).then(|| format!("only {done} faults came to their end")),
        }
    }
}

/// Injects faults, heals everything, and returns when the clients have ended. Blocks: it has a thread of its own.
pub(crate) fn disturb(
    nemesis: Nemesis,
    pause: Duration,
    seed: u64,
    mut cluster: Cluster,
    switches: &[Switches],
    progress: &Progress,
) -> (Deeds, Cluster) {
    let begun = Instant::now();
    let mut random = StdRng::seed_from_u64(seed);
    let mut deeds = Deeds::default();
    let ways = cluster.ways();
    let mut kinds = kinds(nemesis, ways.is_some());
    let (mut commits, replaced_before) = (progress.commits(), cluster.processors_replaced());
    for turn in 0.. {
        let until = Instant::now() + pause + Duration::from_millis(random.random_range(GAP_MS));
        let is_due = || Instant::now() >= until && progress.is_fault_due(&commits);
        deeds.wait_for(&cluster, progress, begun, is_due);
        // Checked after the gap, because a clock jump lasts until the next one.
        let is_complete = progress.wanted_faults().is_some_and(|wanted| {
            let replaced = || cluster.processors_replaced().saturating_sub(replaced_before);
            !deeds.findings.is_empty() || deeds.counted(nemesis, replaced) >= wanted
        });
        if is_complete || progress.have_clients_ended() {
            break;
        }
        commits = progress.commits();
        // Each kind has its turn before one comes again.
        if turn % kinds.len() == 0 {
            kinds.shuffle(&mut random);
        }
        let kind = kinds[turn % kinds.len()];
        let from = begun.elapsed();
        let outcome = match cluster.has_bad_days() {
            true => {
                bad_days::once(kind, turn, seed, &mut random, &mut cluster, &mut deeds.survival)
                    .map(|()| true)
            }
            // The first kill is certain, so that a short storm has one.
            false
                if kind == Nemesis::Storm
                    && !deeds.timeline.is_empty()
                    && !random.random_bool(STORM_KILLS) =>
            {
                Ok(false)
            }
            false => once(kind, &mut random, &mut cluster, switches, &mut deeds.survival),
        };
        // A node may have been replaced.
        for (switches, node) in switches.iter().zip(cluster.entrances()) {
            switches.lead_to(node.address);
        }
        let is_over = kind == Nemesis::Switchover && outcome == Ok(false);
        match outcome {
            Ok(true) => deeds.timeline.push(Fault { kind, from, to: begun.elapsed() }),
            // A node that tore no write was killed instead, which may be all that a short run has time for.
            Ok(false) if (nemesis, kind) == (Nemesis::Mixed, Nemesis::Torn) => {
                deeds.timeline.push(Fault { kind: Nemesis::Kill, from, to: begun.elapsed() });
            }
            Ok(false) => {}
            Err(finding) => deeds.findings.push(finding),
        }
        if kind != Nemesis::None && !is_over {
            deeds.faults += 1;
        }
    }
    for switches in switches {
        switches.stall_answers(false);
        switches.stall_requests(false);
    }
    cluster.heal();
    progress.mark_healed();
    deeds.wait_for(&cluster, progress, begun, || false);
    // Each node talks to each other one.
    if let Some(ways) = ways.filter(|ways| ways.opened() < ways.nodes() as u64) {
        deeds.findings.push(format!("only {} connections between nodes", ways.opened()));
    }
    deeds.processors_replaced = cluster.processors_replaced();
    if !cluster.all_run() {
        deeds.findings.push("a node ended that nobody ended".to_owned());
    }
    (deeds, cluster)
}

/// What a nemesis does, one of these at a time.
fn kinds(nemesis: Nemesis, has_ways: bool) -> Vec<Nemesis> {
    use Nemesis::{Bridge, Clock, Cut, FailingDisk, Kill, Loss, OneWay, Part, Pause, Slow};
    use Nemesis::{SlowDisk, Stall, Terminate, Torn};
    if nemesis == Nemesis::MixedLinks {
        return vec![
            Nemesis::Link,
            Nemesis::OneWayLink,
            Nemesis::ClockBounds,
            Kill,
            Nemesis::LongPause,
        ];
    }
    if nemesis != Nemesis::Mixed {
        return vec![nemesis];
    }
    let mut kinds = vec![Kill, Torn, Terminate, Pause, Cut, Stall, SlowDisk, FailingDisk, Clock];
    if has_ways {
        kinds.extend([Part, OneWay, Bridge, Slow, Loss]);
    }
    kinds
}

/// One fault from beginning to end; false if it works on its own and this was only time under it.
fn once(
    kind: Nemesis,
    random: &mut StdRng,
    cluster: &mut Cluster,
    switches: &[Switches],
    survival: &mut Survival,
) -> Result<bool, String> {
    let ways = cluster.ways();
    match kind {
        Nemesis::Kill => cluster.kill(random),
        Nemesis::Torn => return Ok(cluster.tear(random)),
        Nemesis::Terminate => cluster.terminate(random)?,
        Nemesis::Pause => {
            let length = Duration::from_millis(random.random_range(50..2_000));
            cluster.pause(random, length);
        }
        Nemesis::Storm => return Ok(cluster.kill_processor(random)),
        Nemesis::Upgrade => cluster.upgrade(random)?,
        Nemesis::Rolling => cluster.maintain_next()?,
        Nemesis::Switchover => return cluster.switch_over(),
        Nemesis::Members => cluster.replace(random)?,
        Nemesis::Cut | Nemesis::Stall => network(kind, random, switches),
        Nemesis::Part | Nemesis::OneWay | Nemesis::Bridge | Nemesis::Slow | Nemesis::Loss => {
            between_nodes(kind, random, &ways.ok_or("there is one node only")?);
        }
        Nemesis::Clock => cluster.clocks(random, CLOCK_BOUND),
        Nemesis::ClockBounds => cluster.clocks_within_own_bounds(random),
        Nemesis::Link | Nemesis::OneWayLink => links::cut(kind, random, cluster, survival)?,
        Nemesis::LongPause => {
            let length = Duration::from_millis(random.random_range(LONG_PAUSE_MS));
            cluster.pause(random, length);
        }
        Nemesis::SlowDisk => cluster.slow_disk(random),
        Nemesis::FailingDisk => cluster.failing_disk(random)?,
        Nemesis::FullDisk => cluster.full_disk(random),
        Nemesis::None | Nemesis::Recycle | Nemesis::Cancel | Nemesis::Mixed => return Ok(false),
        _ => return Err(format!("{kind:?} needs nodes that were started for bad days")),
    }
    Ok(true)
}

/// Disturbs the ways between nodes for a while: shorter than an election takes, or so long that others are elected.
fn between_nodes(kind: Nemesis, random: &mut StdRng, ways: &Ways) {
    let nodes = ways.nodes();
    let one = random.random_range(0..nodes);
    let other = (one + random.random_range(1..nodes)) % nodes;
    let others = (0..nodes).filter(|index| *index != one);
    let blocked = Way { blocked: true, ..Way::default() };
    let is_heard = random.random_bool(0.5);
    match kind {
        Nemesis::Part => others.for_each(|index| {
            ways.set(one, index, blocked);
            ways.set(index, one, blocked);
        }),
        Nemesis::OneWay => others.for_each(|index| match is_heard {
            true => ways.set(index, one, blocked),
            false => ways.set(one, index, blocked),
        }),
        Nemesis::Bridge => {
            ways.set(one, other, blocked);
            ways.set(other, one, blocked);
        }
        _ => {
            for from in 0..nodes {
                for to in (0..nodes).filter(|to| *to != from) {
                    let way = match kind {
                        Nemesis::Loss => {
                            Way { lost_per_mille: random.random_range(10..200), ..Way::default() }
                        }
                        _ => {
                            let delay = Duration::from_millis(random.random_range(0..150));
                            Way { delay, ..Way::default() }
                        }
                    };
                    ways.set(from, to, way);
                }
            }
        }
    }
    std::thread::sleep(Duration::from_millis(random.random_range(200..4_000)));
    // Half of the time connections do not survive: what was held back is lost.
    if random.random_bool(0.5) {
        (0..nodes).filter(|index| *index != one).for_each(|index| ways.cut(one, index));
    }
    ways.heal();
}

fn network(kind: Nemesis, random: &mut StdRng, all: &[Switches]) {
    let switches = &all[random.random_range(0..all.len())];
    let answers = random.random_bool(0.5);
    let length = Duration::from_millis(random.random_range(20..600));
    if kind == Nemesis::Stall && !answers {
        switches.stall_requests(true);
        std::thread::sleep(length);
        switches.stall_requests(false);
        return;
    }
    if answers {
        switches.stall_answers(true);
        std::thread::sleep(length);
    }
    if kind == Nemesis::Cut {
        switches.cut();
    }
    // Only after the cut, so that what was held back is lost.
    switches.stall_answers(false);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fault_that_did_not_happen_makes_its_run_vacuous() {
        let (time, told) = (Duration::from_secs(60), Timeline::new(Instant::now()));
        let fault = |kind| Fault { kind, from: Duration::ZERO, to: Duration::ZERO };
        let mut deeds = Deeds::default();
        let pause = Duration::ZERO;
        assert_eq!(deeds.vacuity(Nemesis::None, time, pause, &told), None);
        for nemesis in Nemesis::ALL.into_iter().filter(|one| *one != Nemesis::None) {
            assert!(deeds.vacuity(nemesis, time, pause, &told).is_some(), "{nemesis:?}");
        }
        deeds.timeline = vec![fault(Nemesis::Kill); 4];
        assert_eq!(deeds.vacuity(Nemesis::Kill, time, pause, &told), None);
        let mixed = |deeds: &Deeds, pause| deeds.vacuity(Nemesis::Mixed, time, pause, &told);
        assert!(mixed(&deeds, pause).is_some(), "one kind is no mixture");
        assert!(mixed(&deeds, time).is_none(), "one fault a minute has only one kind in a minute");
    }
}
