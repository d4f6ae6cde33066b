//! Injects faults of the chosen kind (the nemesis) repeatedly, until the required number is reached
//! or the clients have stopped.

use std::time::{Duration, Instant};

use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};

use crate::cluster::Cluster;
use crate::gauges::{self, Gauge};
use crate::link_cuts;
use crate::nemesis::{CLOCK_BOUND, Nemesis};
use crate::network::{LinkState, Links};
use crate::progress::Progress;
use crate::proxy::ProxyControl;
use crate::scenarios::{self, Availability};
use crate::timeline::Timeline;

/// The range of the random delay between two faults, in milliseconds. The delay is added to the
/// minimum pause that the test run's plan specifies.
const GAP_MS: std::ops::Range<u64> = 150..900;
/// How often the clients' progress is checked between faults.
const POLL: Duration = Duration::from_millis(10);
/// The probability that `Nemesis::Storm` kills a query processor when a fault is due. It is small,
/// because the supervisor backs off after crashes in close succession.
const STORM_KILLS: f64 = 0.1;
/// These two constants determine how many different kinds of fault a test run with `Nemesis::Mixed`
/// must inject to be valid. The run must inject one kind, plus one more for each `MIXED_LIMIT + 2 *
/// pause` of its duration, up to `MIXED_KINDS` kinds. `MIXED_LIMIT` is the time allowed for one
/// fault. The nemesis has fourteen kinds of fault, which take a few seconds each.
const MIXED_LIMIT: Duration = Duration::from_secs(20);
const MIXED_KINDS: u64 = 7;
/// The duration of a long pause of a node's process. It often exceeds the lease of an advisory
/// lock, and is always shorter than the client timeout.
const LONG_PAUSE_MS: std::ops::Range<u64> = 6_000..13_000;

/// A fault and its time range.
#[derive(Clone, Copy, Debug)]
pub struct Fault {
    pub kind: Nemesis,
    pub from: Duration,
    pub to: Duration,
}

/// The faults of a run, and what was observed during them.
#[derive(Clone, Debug, Default)]
pub struct FaultLog {
    pub faults: u64,
    /// The injected faults that had a distinct start and end, with their time ranges.
    pub timeline: Vec<Fault>,
    /// Reports of unexpected node behaviour that the injected faults do not explain.
    pub findings: Vec<String>,
    /// The number of replacement query processors that were started, that is, all but the first of
    /// each node.
    pub processors_replaced: u64,
    pub gauges: Vec<Gauge>,
    pub availability: Availability,
}

impl FaultLog {
    /// The number of faults so far, for comparison with the required number in
    /// [`crate::Length::Counts`]. For `Recycle` and `Storm`, each replaced query processor counts
    /// as one fault, and `replaced` returns their number.
    fn counted(&self, nemesis: Nemesis, replaced: impl FnOnce() -> u64) -> u64 {
        match nemesis {
            Nemesis::Storm if self.timeline.is_empty() => 0,
            Nemesis::Recycle | Nemesis::Storm => replaced(),
            Nemesis::Cancel => self.faults,
            _ => self.timeline.len() as u64,
        }
    }

    /// Waits until `condition` holds or the clients have finished. Samples the nodes' resource use
    /// while it waits.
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

    /// Returns a finding if the run injected so few faults that the absence of anomalies proves
    /// nothing. `pause` is the minimum time between two faults.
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
            Nemesis::Switchover => (done == 0).then(|| "no switchover completed".to_owned()),
            Nemesis::Scale => (done == 0).then(|| "the cluster never changed its size".to_owned()),
            _ => (done < 1 + minutes).then(|| format!("only {done} faults completed")),
        }
    }
}

/// Injects the faults of a test run, and then heals them all. Returns when the clients have
/// finished. This function blocks, so it needs its own thread.
pub(crate) fn inject_faults(
    nemesis: Nemesis,
    pause: Duration,
    seed: u64,
    mut cluster: Cluster,
    controls: &[ProxyControl],
    progress: &Progress,
) -> (FaultLog, Cluster) {
    let begun = Instant::now();
    let mut random = StdRng::seed_from_u64(seed);
    let mut fault_log = FaultLog::default();
    let links = cluster.links();
    let mut kinds = kinds(nemesis, links.is_some());
    let (mut commits, replaced_before) = (progress.commits(), cluster.processors_replaced());
    if nemesis == Nemesis::Mixed {
        // The offsets last, so the other faults meet skewed clocks from the start.
        cluster.clocks(&mut random, CLOCK_BOUND);
    }
    for turn in 0.. {
        let until = Instant::now() + pause + Duration::from_millis(random.random_range(GAP_MS));
        let is_due = || Instant::now() >= until && progress.is_fault_due(&commits);
        fault_log.wait_for(&cluster, progress, begun, is_due);
        // Check whether the test run is complete only after the wait above. An injected clock jump
        // stays in effect until the next fault, so it affects the clients during that wait. An
        // earlier check would end the run before the last jump had any effect.
        let is_complete = progress.wanted_faults().is_some_and(|wanted| {
            let replaced = || cluster.processors_replaced().saturating_sub(replaced_before);
            !fault_log.findings.is_empty() || fault_log.counted(nemesis, replaced) >= wanted
        });
        if is_complete || progress.have_clients_ended() {
            break;
        }
        commits = progress.commits();
        // Shuffle the kinds of faults once per cycle, so that every kind occurs before any repeats.
        if turn % kinds.len() == 0 {
            kinds.shuffle(&mut random);
        }
        let kind = kinds[turn % kinds.len()];
        let from = begun.elapsed();
        let outcome = match cluster.runs_scenarios() {
            true => scenarios::once(
                kind,
                turn,
                seed,
                &mut random,
                &mut cluster,
                &mut fault_log.availability,
            )
            .map(|()| true),
            // Skip most of the kills that `Nemesis::Storm` could make: a query processor is killed
            // only with probability `STORM_KILLS`. The first kill is never skipped, so that even a
            // short test run has one.
            false
                if kind == Nemesis::Storm
                    && !fault_log.timeline.is_empty()
                    && !random.random_bool(STORM_KILLS) =>
            {
                Ok(false)
            }
            false => once(kind, &mut random, &mut cluster, controls, &mut fault_log.availability),
        };
        // The fault may have replaced a node, so point each proxy at the current address.
        redirect(controls, &cluster);
        let is_over = matches!(kind, Nemesis::Switchover | Nemesis::Scale) && outcome == Ok(false);
        match outcome {
            Ok(true) => fault_log.timeline.push(Fault { kind, from, to: begun.elapsed() }),
            // The node did not hit its file size limit in time, so it was killed without a torn
            // write. Record that kill as a fault, because a short test run may have no time for
            // another fault.
            Ok(false) if (nemesis, kind) == (Nemesis::Mixed, Nemesis::Torn) => {
                fault_log.timeline.push(Fault { kind: Nemesis::Kill, from, to: begun.elapsed() });
            }
            Ok(false) => {}
            Err(finding) => fault_log.findings.push(finding),
        }
        if kind != Nemesis::None && !is_over {
            fault_log.faults += 1;
        }
    }
    for controls in controls {
        controls.stall_answers(false);
        controls.stall_requests(false);
    }
    cluster.heal();
    progress.mark_healed();
    fault_log.wait_for(&cluster, progress, begun, || false);
    // Check that the nodes really connected through the test's simulated network links. Every node
    // connects to its peers. So if the links carried fewer connections than there are nodes, some
    // traffic bypassed them.
    if let Some(links) = links.filter(|links| links.opened() < links.nodes() as u64) {
        fault_log.findings.push(format!("only {} connections between nodes", links.opened()));
    }
    fault_log.processors_replaced = cluster.processors_replaced();
    if !cluster.all_run() {
        fault_log.findings.push("a node exited unexpectedly".to_owned());
    }
    (fault_log, cluster)
}

/// Divides the proxies among the nodes that now serve SQL.
pub(crate) fn redirect(controls: &[ProxyControl], cluster: &Cluster) {
    for (controls, node) in controls.iter().zip(cluster.sql_targets().iter().cycle()) {
        controls.redirect_to(node.address);
    }
}

/// The kinds of faults that `nemesis` chooses from. It injects one fault at a time.
fn kinds(nemesis: Nemesis, has_links: bool) -> Vec<Nemesis> {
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
    if has_links {
        kinds.extend([Part, OneWay, Bridge, Slow, Loss]);
    }
    kinds
}

/// Injects one fault and waits until it has ended. Returns false if there was no fault with a start
/// and an end, for example because the nemesis acts continuously.
fn once(
    kind: Nemesis,
    random: &mut StdRng,
    cluster: &mut Cluster,
    controls: &[ProxyControl],
    availability: &mut Availability,
) -> Result<bool, String> {
    let links = cluster.links();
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
        Nemesis::Scale => return cluster.change_size(random, controls, availability),
        Nemesis::Members => cluster.replace(random)?,
        Nemesis::Cut | Nemesis::Stall => network(kind, random, controls),
        Nemesis::Part
        | Nemesis::OneWay
        | Nemesis::Bridge
        | Nemesis::Slow
        | Nemesis::Loss
        | Nemesis::Narrow
        | Nemesis::Silent => {
            between_nodes(kind, random, &links.ok_or("there is one node only")?);
        }
        Nemesis::Clock => cluster.clocks(random, CLOCK_BOUND),
        Nemesis::ClockBounds => cluster.clocks_within_own_bounds(random),
        Nemesis::Link | Nemesis::OneWayLink => link_cuts::cut(kind, random, cluster, availability)?,
        Nemesis::LongPause => {
            let length = Duration::from_millis(random.random_range(LONG_PAUSE_MS));
            cluster.pause(random, length);
        }
        Nemesis::SlowDisk => cluster.slow_disk(random),
        Nemesis::FailingDisk => cluster.failing_disk(random)?,
        Nemesis::FullDisk => cluster.full_disk(random),
        Nemesis::None | Nemesis::Recycle | Nemesis::Cancel | Nemesis::Mixed => return Ok(false),
        _ => {
            return Err(format!("{kind:?} needs a cluster that was started for failure scenarios"));
        }
    }
    Ok(true)
}

/// Degrades links between nodes for a random time, which may be shorter or longer than an election.
fn between_nodes(kind: Nemesis, random: &mut StdRng, links: &Links) {
    let nodes = links.nodes();
    let one = random.random_range(0..nodes);
    let other = (one + random.random_range(1..nodes)) % nodes;
    let others = (0..nodes).filter(|index| *index != one);
    let blocked = LinkState { blocked: true, ..LinkState::default() };
    let blocks_inbound = random.random_bool(0.5);
    match kind {
        Nemesis::Part => others.for_each(|index| {
            links.set(one, index, blocked);
            links.set(index, one, blocked);
        }),
        Nemesis::OneWay => others.for_each(|index| match blocks_inbound {
            true => links.set(index, one, blocked),
            false => links.set(one, index, blocked),
        }),
        Nemesis::Silent if random.random_bool(0.5) => {
            others.for_each(|index| links.forget(one, index))
        }
        Nemesis::Silent => others.for_each(|index| {
            let (from, to) = if blocks_inbound { (index, one) } else { (one, index) };
            links.set(from, to, LinkState { drops_large: true, ..LinkState::HEALTHY });
        }),
        Nemesis::Bridge => {
            links.set(one, other, blocked);
            links.set(other, one, blocked);
        }
        _ => {
            for from in 0..nodes {
                for to in (0..nodes).filter(|to| *to != from) {
                    let link = match kind {
                        Nemesis::Loss => LinkState {
                            lost_per_mille: random.random_range(10..200),
                            ..LinkState::default()
                        },
                        Nemesis::Narrow => LinkState {
                            bytes_per_second: Some(random.random_range(125_000..2_500_000)),
                            jitter: Duration::from_millis(random.random_range(0..40)),
                            ..LinkState::HEALTHY
                        },
                        _ => {
                            let delay = Duration::from_millis(random.random_range(0..150));
                            LinkState { delay, ..LinkState::default() }
                        }
                    };
                    links.set(from, to, link);
                }
            }
        }
    }
    std::thread::sleep(Duration::from_millis(random.random_range(200..4_000)));
    // Half of the time the connections are reset, so the delayed bytes are lost.
    if random.random_bool(0.5) {
        (0..nodes).filter(|index| *index != one).for_each(|index| links.cut(one, index));
    }
    links.heal();
}

fn network(kind: Nemesis, random: &mut StdRng, all: &[ProxyControl]) {
    let controls = &all[random.random_range(0..all.len())];
    let answers = random.random_bool(0.5);
    let length = Duration::from_millis(random.random_range(20..600));
    if kind == Nemesis::Stall && !answers {
        controls.stall_requests(true);
        std::thread::sleep(length);
        controls.stall_requests(false);
        return;
    }
    if answers {
        controls.stall_answers(true);
        std::thread::sleep(length);
    }
    if kind == Nemesis::Cut {
        controls.cut();
    }
    // End the stall only after the connections were cut, so that the delayed responses are lost.
    controls.stall_answers(false);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn consistency_run_with_too_few_faults_is_invalid() {
        let (time, timeline) = (Duration::from_secs(60), Timeline::new(Instant::now()));
        let fault = |kind| Fault { kind, from: Duration::ZERO, to: Duration::ZERO };
        let mut fault_log = FaultLog::default();
        let pause = Duration::ZERO;
        assert_eq!(fault_log.vacuity(Nemesis::None, time, pause, &timeline), None);
        for nemesis in Nemesis::ALL.into_iter().filter(|one| *one != Nemesis::None) {
            assert!(fault_log.vacuity(nemesis, time, pause, &timeline).is_some(), "{nemesis:?}");
        }
        fault_log.timeline = vec![fault(Nemesis::Kill); 4];
        assert_eq!(fault_log.vacuity(Nemesis::Kill, time, pause, &timeline), None);
        let mixed =
            |fault_log: &FaultLog, pause| fault_log.vacuity(Nemesis::Mixed, time, pause, &timeline);
        assert!(mixed(&fault_log, pause).is_some(), "a mixed run needs several kinds");
        assert!(
            mixed(&fault_log, time).is_none(),
            "one fault a minute has only one kind in a minute"
        );
    }
}
