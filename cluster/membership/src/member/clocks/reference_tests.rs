//! Reference clocks on simulated machines in distant regions, through leader changes and faults.
//!
//! A link may put its whole round trip in one direction, so a measured clock lies at the edge of its
//! bounds. Counters drift at the assumed limit. No `earliest` may exceed a `latest` that a synchronized node
//! reads afterwards, not even that of a paused or isolated node, which may still finish a commit wait.
//!
//! The only exception is the documented one: just after a clock has stepped, two bounds on the median may
//! disagree. It does not apply if either node relies on a reference clock.
//!
//! Checks: L1

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use runtime::clock::Calibration;

use super::Answer;
use super::estimator::{Estimator, LEASE, Local};
use super::peer::{Bounds, MILLISECOND, OSCILLATOR_PPM, SECOND};
use super::reference::{ClockId, Duty, Mutation};

const EPOCH: i64 = 1_800_000_000 * SECOND;
const HOUR: i64 = 3_600 * SECOND;
const TICK: i64 = 10 * MILLISECOND;
const ROUND_TIMEOUT: i64 = 200 * MILLISECOND;
const PROBE_TIMEOUT: i64 = 4 * SECOND;
const FAULTS: usize = 30;
/// The last rate at which the slowest counter sees the fastest within the assumed limit.
const RATE_PPM_MAX: i64 = OSCILLATOR_PPM / 2 - 1;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Bug {
    None,
    Rule(Mutation),
    NoExpiryMargin,
}

struct Machine {
    estimator: Estimator,
    calibration: Calibration,
    uptime: i64,
    rate_ppm: i64,
    wall_error: i64,
    latest: u64,
    paused_until: i64,
    /// When the process started, or will start.
    started: i64,
    next_probe: i64,
    next_update: i64,
}

impl Machine {
    fn local(&self, now: i64) -> Local {
        let counter = self.uptime + now + now / 1_000_000 * self.rate_ppm;
        Local { counter, wall: EPOCH + now + self.wall_error - counter, daemon_error: None }
    }
}

enum Body {
    Probe(Option<ClockId>),
    Answer(Answer),
}

struct Message {
    from: usize,
    to: usize,
    /// When the probe was sent.
    sent: i64,
    due: i64,
    body: Body,
}

/// The voters, each in its own region, and one more node in the region of the first.
struct World {
    machines: Vec<Machine>,
    voters: Vec<u32>,
    delays: Vec<Vec<i64>>,
    /// Until when the probes of one node do not reach another.
    cuts: Vec<Vec<i64>>,
    messages: Vec<Message>,
    random: StdRng,
    bug: Bug,
    now: i64,
    /// The highest `earliest` so far, and its node: without a reference clock's lease, and with one.
    passed: [(u64, usize); 2],
    stepped_at: i64,
}

impl World {
    fn new(seed: u64, bug: Bug, round_trip: i64, voters: u32) -> World {
        let (mut random, count) = (StdRng::seed_from_u64(seed), voters as usize + 1);
        let mut delays = vec![vec![0; count]; count];
        for (a, b) in (0..count).flat_map(|a| (0..a).map(move |b| (a, b))) {
            if (a, b) != (count - 1, 0) {
                let there = random.random_range(0..=2) * round_trip / 2;
                (delays[a][b], delays[b][a]) = (there, round_trip - there);
            }
        }
        let machine = |node| Machine {
            estimator: World::estimator(node, bug),
            calibration: Calibration::default(),
            uptime: random.random_range(SECOND..1_000 * HOUR),
            rate_ppm: random.random_range(-1..=1) * RATE_PPM_MAX,
            wall_error: random.random_range(-1..=1) * 75 * MILLISECOND,
            latest: 0,
            paused_until: 0,
            started: 0,
            next_probe: random.random_range(0..SECOND),
            next_update: i64::MAX,
        };
        World {
            machines: (0..count).map(machine).collect(),
            voters: (0..voters).collect(),
            delays,
            cuts: vec![vec![0; count]; count],
            messages: Vec::new(),
            random,
            bug,
            now: 0,
            passed: [(0, 0); 2],
            stepped_at: 0,
        }
    }

    fn estimator(node: usize, bug: Bug) -> Estimator {
        let mut estimator = Estimator::new(node as u32, false, None, 0);
        estimator.references.duty = Duty::Grant;
        if let Bug::Rule(mutation) = bug {
            estimator.references.mutation = Some(mutation);
        }
        estimator
    }

    fn send(&mut self, from: usize, to: usize, sent: i64, body: Body) {
        self.messages.push(Message { from, to, sent, due: self.now + self.delays[from][to], body });
    }

    fn deliver(&mut self) {
        let now = self.now;
        while let Some(place) = self
            .messages
            .iter()
            .position(|one| one.due <= now && self.machines[one.to].paused_until <= now)
        {
            let Message { from, to, sent, body, .. } = self.messages.remove(place);
            let machine = &mut self.machines[to];
            let local = machine.local(now);
            match body {
                Body::Probe(claim) if machine.started <= now => {
                    let references = machine.estimator.references.answer(claim, local.counter);
                    let answer = (machine.estimator.report(local), references);
                    self.send(to, from, sent, Body::Answer(answer));
                }
                Body::Answer(answer) if machine.started <= sent && now - sent < PROBE_TIMEOUT => {
                    let round_trip =
                        Bounds { low: machine.local(sent).counter, high: local.counter };
                    machine.estimator.record(from as u32, answer, round_trip);
                }
                Body::Probe(_) | Body::Answer(_) => {}
            }
        }
    }

    /// Does what `ClockSync::run` does.
    fn work(&mut self, node: usize) {
        let (now, machine) = (self.now, &mut self.machines[node]);
        if now < machine.paused_until.max(machine.started) {
            return;
        }
        let local = machine.local(now);
        if machine.next_update <= now {
            let before = machine.estimator.report(local).clock;
            machine.calibration = machine.estimator.update(local, &self.voters);
            if (machine.estimator.report(local).clock - before).abs() > MILLISECOND {
                self.stepped_at = now;
            }
            let is_settled = machine.estimator.is_settled();
            let pause = if is_settled { SECOND - ROUND_TIMEOUT } else { 5 * TICK };
            (machine.next_probe, machine.next_update) = (now + pause, i64::MAX);
        } else if machine.next_probe <= now {
            (machine.next_probe, machine.next_update) = (i64::MAX, now + ROUND_TIMEOUT);
            let claim = machine.estimator.references.claim(local.counter);
            for other in 0..self.machines.len() {
                if other != node && self.cuts[node][other] <= now {
                    self.send(node, other, now, Body::Probe(claim));
                }
            }
        }
    }

    fn check(&mut self) -> Result<(), String> {
        let mut lowest = [(u64::MAX, 0); 2];
        for (node, machine) in self.machines.iter_mut().enumerate() {
            let (counter, mut calibration) = (machine.local(self.now).counter, machine.calibration);
            let is_synchronized = counter < calibration.expires;
            if self.bug == Bug::NoExpiryMargin && calibration.expires > 0 {
                calibration.expires = i64::MAX;
            }
            let reading = calibration.reading(counter);
            let kind = usize::from(machine.estimator.lease_end.is_some());
            machine.latest = machine.latest.max(reading.latest.0);
            self.passed[kind] = self.passed[kind].max((reading.earliest.0, node));
            if is_synchronized {
                lowest[kind] = lowest[kind].min((machine.latest, node));
            }
        }
        let has_stepped = self.now - self.stepped_at < LEASE;
        let pairs = [(0, 0), (0, 1), (1, 0), (1, 1)].into_iter().skip(has_stepped.into());
        for ((passed, writer), (latest, reader)) in pairs.map(|(a, b)| (self.passed[a], lowest[b]))
        {
            if passed > latest {
                let (millis, nanos) = (self.now / MILLISECOND, passed - latest);
                return Err(format!(
                    "at {millis} ms, node {reader} is {nanos} ns behind node {writer}"
                ));
            }
        }
        Ok(())
    }

    fn run(&mut self, duration: i64) -> Result<(), String> {
        for _ in 0..duration / TICK {
            self.now += TICK;
            (0..self.machines.len()).for_each(|node| self.work(node));
            self.deliver();
            self.check()?;
        }
        Ok(())
    }

    /// The old leader learns of its successor only if `is_transfer`.
    fn elect(&mut self, leader: usize, is_transfer: bool) {
        for machine in self.machines.iter_mut().filter(|_| is_transfer) {
            machine.estimator.references.duty = Duty::Grant;
        }
        self.machines[leader].estimator.references.duty = Duty::Claim;
    }

    fn cut(&mut self, a: usize, b: usize, duration: i64) {
        (self.cuts[a][b], self.cuts[b][a]) = (self.now + duration, self.now + duration);
    }

    fn restart(&mut self, node: usize, downtime: i64) {
        let machine = &mut self.machines[node];
        machine.estimator = World::estimator(node, self.bug);
        (machine.calibration, machine.latest) = Default::default();
        (machine.started, machine.next_probe, machine.next_update) =
            (self.now + downtime, 0, i64::MAX);
    }

    fn inject_fault(&mut self) {
        let (count, random) = (self.machines.len(), &mut self.random);
        let (voter, node) =
            (random.random_range(0..self.voters.len()), random.random_range(0..count));
        let (duration, is_heads) = (random.random_range(SECOND..30 * SECOND), random.random());
        match random.random_range(0..8) {
            0 | 1 => self.elect(voter, true),
            2 => self.elect(voter, is_heads),
            3 => self.cut(voter, node, duration),
            4 => self.cuts[node][voter] = self.now + duration,
            5 => (0..count).for_each(|other| self.cut(node, other, duration)),
            6 => self.machines[node].paused_until = self.now + duration,
            _ => self.restart(node, if is_heads { duration } else { 10 * TICK }),
        }
    }

    /// Half the distance between a node's bounds, if it is synchronized.
    fn radius(&self, node: usize) -> Option<i64> {
        let (machine, local) = (&self.machines[node], self.machines[node].local(self.now));
        let radius = machine.estimator.report(local).bounds.radius();
        (local.counter < machine.calibration.expires).then_some(radius)
    }
}

type Scenario = fn(&mut World) -> Result<(), String>;

fn random_faults(world: &mut World) -> Result<(), String> {
    (0..FAULTS).try_for_each(|_| {
        world.inject_fault();
        let pause = world.random.random_range(0..8 * SECOND);
        world.run(pause)
    })
}

/// Only node 1 connects the leader to the others. It restarts, and then cannot reach the leader either.
fn restart_of_the_only_link(world: &mut World) -> Result<(), String> {
    let (last, voters) = (world.machines.len() - 1, world.voters.len());
    for other in (1 + voters / 2..=last).rev() {
        world.cut(0, other, 40 * SECOND);
    }
    world.run(20 * SECOND)?;
    for node in 1..=voters / 2 {
        world.cut(0, node, 20 * SECOND);
        world.restart(node, 10 * TICK);
    }
    world.run(30 * SECOND)
}

/// Two other voters become the reference in turn, while the old leader keeps its last calibration.
fn pause_of_the_leader(world: &mut World) -> Result<(), String> {
    world.machines[0].paused_until = world.now + 30 * SECOND;
    [1, 2].into_iter().try_for_each(|leader| {
        world.elect(leader, true);
        world.run(20 * SECOND)
    })
}

/// All wall clocks jump. The probes cannot tell a small step of a clock from the delay of a link.
fn steps(world: &mut World) -> Result<(), String> {
    [150 * MILLISECOND, 150 * MILLISECOND, HOUR, -HOUR].into_iter().try_for_each(|jump| {
        world.machines.iter_mut().for_each(|machine| machine.wall_error += jump);
        world.run(20 * SECOND)
    })
}

const SCENARIOS: [Scenario; 4] =
    [random_faults, restart_of_the_only_link, steps, pause_of_the_leader];

/// Runs every scenario with each seed, after node 0 has become the reference, and yields the failures.
fn failures(bug: Bug) -> impl Iterator<Item = String> {
    let count = if std::env::var_os("QUORATE_LONG_TESTS").is_some() { 500 } else { 24 };
    let seed = std::env::var("SEED").ok().map(|seed| seed.parse::<u64>().expect("a number"));
    let seeds = seed.map_or(0..count, |seed| seed..seed + 1);
    let runs = seeds.flat_map(|seed| (0..SCENARIOS.len()).map(move |scenario| (seed, scenario)));
    runs.filter_map(move |(seed, scenario)| {
        let round_trip = [200, 60, 600][seed as usize % 3] * MILLISECOND;
        let mut world = World::new(seed, bug, round_trip, if seed % 4 == 3 { 5 } else { 3 });
        world.elect(0, true);
        let result = world.run(20 * SECOND).and_then(|()| SCENARIOS[scenario](&mut world));
        let replay = format!("SEED={seed} cargo test -p membership reference_tests");
        result.err().map(|error| format!("scenario {scenario}: {error}; replay: {replay}"))
    })
}

#[test]
fn no_snapshot_misses_a_commit_through_changes_of_the_reference_clock() {
    let failures: Vec<String> = failures(Bug::None).collect();
    assert!(failures.is_empty(), "{failures:#?}");
}

#[test]
fn simulation_detects_each_missing_rule_of_reference_clocks() {
    let rules = [
        Mutation::GrantAtOnce,
        Mutation::ShortPledge,
        Mutation::IgnorePledgesOfPeers,
        Mutation::IgnoreUnmeasuredClocks,
        Mutation::IgnoreRestarts,
        Mutation::KeepIdAfterStep,
    ];
    let bugs = rules.map(Bug::Rule).into_iter().chain([Bug::NoExpiryMargin]);
    let undetected: Vec<Bug> = bugs.filter(|bug| failures(*bug).next().is_none()).collect();
    assert_eq!(undetected, []);
}

#[test]
fn leaders_region_has_narrow_bounds_and_a_failover_widens_no_bound_beyond_the_round_trip() {
    const ROUND_TRIP: i64 = 200 * MILLISECOND;
    const DRIFT: i64 = 10 * MILLISECOND;
    for seed in 0..8 {
        let mut world = World::new(seed, Bug::None, ROUND_TRIP, 3);
        for (a, b) in [(0, 1), (0, 2), (1, 2), (1, 3), (2, 3)] {
            (world.delays[a][b], world.delays[b][a]) = (ROUND_TRIP / 2, ROUND_TRIP / 2);
        }
        world.machines.iter_mut().for_each(|machine| machine.wall_error = 0);
        let run_within = |world: &mut World, seconds: i64, radii: &[(usize, i64)]| {
            for _ in 0..10 * seconds {
                world.run(SECOND / 10).expect("no stale read");
                for (node, limit) in radii {
                    let radius = world.radius(*node);
                    let is_within = radius.is_some_and(|radius| radius <= limit + DRIFT);
                    assert!(is_within, "seed {seed}, {} ns: node {node} has {radius:?}", world.now);
                }
            }
        };
        world.elect(0, true);
        run_within(&mut world, 15, &[]);
        run_within(&mut world, 60, &[(0, 0), (3, 0), (1, ROUND_TRIP / 2), (2, ROUND_TRIP / 2)]);
        world.restart(0, HOUR);
        world.elect(1, true);
        run_within(&mut world, 12, &[(1, ROUND_TRIP), (2, ROUND_TRIP), (3, ROUND_TRIP)]);
        run_within(&mut world, 60, &[(1, 0), (2, ROUND_TRIP / 2), (3, ROUND_TRIP / 2)]);
    }
}
