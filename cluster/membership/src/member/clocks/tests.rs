//! Estimators on simulated machines, whose kernel clocks behave as they do under common time
//! daemons.
//!
//! Checks: L1

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use runtime::clock::Calibration;

use super::estimator::{Estimator, Local};
use super::is_loopback;
use super::peer::{Bounds, MILLISECOND, SECOND, Source};

const EPOCH: i64 = 1_800_000_000 * SECOND;
const HOUR: i64 = 3_600 * SECOND;
const TICK: i64 = 50 * MILLISECOND;
const VOTERS: [u32; 3] = [0, 1, 2];
const LAN: i64 = MILLISECOND / 5;
const WAN: i64 = 30 * MILLISECOND;

#[derive(Clone, Copy)]
enum Daemon {
    /// Models systemd-timesyncd. Each time that it polls its time server, it resets the kernel's
    /// error bound (`maxerror`) to zero, although the clock may still be up to 0.4 s off.
    Timesyncd,
    /// The machine runs chrony: its wall clock is correct, and so is the error bound that its
    /// kernel reports.
    Chrony,
    /// The kernel reports no error bound for the clock, as with chrony without `rtcsync`, or in a
    /// container that forbids `adjtimex`.
    Unsynchronized,
    /// The time server is unreachable: the clock drifts, and the kernel's error bound (`maxerror`)
    /// grows by 500 µs a second.
    Outage,
}

struct Machine {
    estimator: Estimator,
    calibration: Calibration,
    daemon: Daemon,
    uptime: i64,
    rate_ppm: i64,
    wall_error: i64,
    next_round: i64,
    latest: u64,
    is_cut_off: bool,
}

impl Machine {
    fn local(&self, now: i64) -> Local {
        let drift = now / 1_000_000 * self.rate_ppm;
        let counter = self.uptime + now + drift;
        let (error, daemon_error) = match self.daemon {
            Daemon::Timesyncd => (0, Some(now % (32 * SECOND) / 2_000)),
            Daemon::Chrony => (0, Some(MILLISECOND)),
            Daemon::Unsynchronized => (0, None),
            Daemon::Outage => (drift, Some(MILLISECOND + now / 2_000)),
        };
        Local { counter, wall: EPOCH + now + self.wall_error + error - counter, daemon_error }
    }
}

/// A simulated cluster of three voters and one non-voting node.
struct World {
    machines: Vec<Machine>,
    random: StdRng,
    replay: String,
    now: i64,
    delay: i64,
    /// The highest lower clock bound (`earliest`) that any synchronized node has read so far. A
    /// commit up to this time may have been acknowledged.
    acknowledged: u64,
}

fn worlds(daemon: Daemon, delay: i64, declared: [Option<i64>; 4]) -> impl Iterator<Item = World> {
    let seed = std::env::var("SEED").ok().map(|seed| seed.parse::<u64>().expect("a number"));
    seed.map_or(0..=63, |seed| seed..=seed).map(move |seed| {
        let mut random = StdRng::seed_from_u64(seed);
        let machine = |(node, declared)| Machine {
            estimator: Estimator::new(node, false, declared, 0),
            calibration: Calibration::default(),
            daemon,
            uptime: random.random_range(SECOND..1_000 * HOUR),
            rate_ppm: random.random_range(-100..=100),
            wall_error: 0,
            next_round: 0,
            latest: 0,
            is_cut_off: false,
        };
        let machines = (0..).zip(declared).map(machine).collect();
        let replay = format!("replay: SEED={seed} cargo test -p membership clocks");
        let mut world = World { machines, random, replay, now: 0, delay, acknowledged: 0 };
        world.run(10 * SECOND);
        world
    })
}

impl World {
    fn round(&mut self, node: usize) {
        for other in (0..self.machines.len()).filter(|other| *other != node) {
            if self.machines[node].is_cut_off || self.machines[other].is_cut_off {
                continue;
            }
            let [out, back] =
                [(); 2].map(|()| self.random.random_range(self.delay / 2..self.delay));
            let peer = &self.machines[other];
            let report = peer.estimator.report(peer.local(self.now - back));
            let own = &mut self.machines[node];
            let [low, high] = [out + back, 0].map(|ago| own.local(self.now - ago).counter);
            own.estimator.record(other as u32, (report, Default::default()), Bounds { low, high });
        }
        let own = &mut self.machines[node];
        own.calibration = own.estimator.update(own.local(self.now), &VOTERS);
        let pause = self.random.random_range(SECOND * 9 / 10..SECOND * 11 / 10);
        own.next_round = self.now + if own.estimator.is_settled() { pause } else { 0 };
    }

    /// Runs the simulation for `duration`. At every tick, checks that no node's snapshot could miss
    /// a commit that another node has acknowledged.
    fn run(&mut self, duration: i64) {
        for _ in 0..duration / TICK {
            self.now += TICK;
            for node in 0..self.machines.len() {
                if self.machines[node].next_round <= self.now {
                    self.round(node);
                }
            }
            let mut lowest = u64::MAX;
            for machine in &mut self.machines {
                let counter = machine.local(self.now).counter;
                let reading = machine.calibration.reading(counter);
                machine.latest = machine.latest.max(reading.latest.0);
                if counter < machine.calibration.expires {
                    self.acknowledged = self.acknowledged.max(reading.earliest.0);
                    lowest = lowest.min(machine.latest);
                }
            }
            let stale = self.acknowledged.saturating_sub(lowest);
            assert_eq!(
                stale,
                0,
                "stale nanoseconds at {} ms; {}",
                self.now / MILLISECOND,
                self.replay
            );
        }
    }

    /// Asserts two things for every connected node. The node can serve fresh reads with a clock
    /// uncertainty of at most `bound`. Its time of day is the true time plus `wall_error`, to
    /// within a second.
    fn assert_healthy(&self, bound: i64, wall_error: i64) {
        for machine in self.machines.iter().filter(|machine| !machine.is_cut_off) {
            let (local, calibration) = (machine.local(self.now), machine.calibration);
            let radius = machine.estimator.report(local).bounds.radius();
            assert!(
                local.counter < calibration.expires && radius <= bound,
                "±{radius} ns; {}",
                self.replay
            );
            let time = machine.latest.cast_signed() - calibration.ahead_of_wall;
            let error = time - (EPOCH + self.now + wall_error);
            assert!(error.abs() < SECOND, "{error} ns off; {}", self.replay);
        }
    }

    fn set_walls(&mut self, errors: [i64; 4]) {
        self.machines
            .iter_mut()
            .zip(errors)
            .for_each(|(machine, error)| machine.wall_error = error);
    }

    fn outvoted(&self) -> Vec<bool> {
        let is_outvoted =
            |one: &Machine| one.estimator.outvoted_by(one.local(self.now), 1).is_some();
        self.machines.iter().map(is_outvoted).collect()
    }
}

#[test]
fn cluster_time_tolerates_partitions_and_restarts_with_timesyncd() {
    for mut world in worlds(Daemon::Timesyncd, LAN, [None; 4]) {
        for _ in 0..20 {
            let errors = [(); 4].map(|()| world.random.random_range(-400..400) * MILLISECOND);
            world.set_walls(errors);
            let victim = world.random.random_range(0..4);
            world.machines[victim].is_cut_off = world.random.random();
            world.run(22 * SECOND);
            world.assert_healthy(3 * MILLISECOND, 0);
            let machine = &mut world.machines[victim];
            machine.is_cut_off = false;
            if world.random.random() {
                machine.estimator = Estimator::new(victim as u32, false, None, 0);
                (machine.calibration, machine.latest) = Default::default();
            }
            world.run(10 * SECOND);
        }
    }
}

#[test]
fn clock_uncertainty_stays_within_network_delay_without_ntp() {
    for delay in [LAN, WAN] {
        for mut world in worlds(Daemon::Outage, delay, [None; 4]).take(3) {
            world.run(HOUR);
            world.assert_healthy(delay + 2 * MILLISECOND, 0);
        }
    }
}

#[test]
fn cluster_time_jumps_only_if_a_majority_of_wall_clocks_jump() {
    let declared = Some(5 * MILLISECOND);
    for declared in [[None; 4], [declared; 4], [None, declared, None, None]] {
        for mut world in worlds(Daemon::Unsynchronized, LAN, declared) {
            let jumps =
                [([HOUR, 0, 0, HOUR], 0), ([-HOUR, 0, 0, 0], 0), ([HOUR; 4], HOUR), ([0; 4], 0)];
            for (errors, followed) in jumps {
                world.set_walls(errors);
                world.run(10 * SECOND);
                world.assert_healthy(8 * MILLISECOND, followed);
            }
        }
    }
}

/// Nodes on one machine have exact bounds. While their clocks slew, those bounds never overlap.
#[test]
fn bounds_of_nodes_on_one_machine_stay_narrow_while_the_clocks_slew() {
    for (rate_ppm, jump) in [(-100, 0), (100, 0), (-100, HOUR), (100, HOUR)] {
        for mut world in worlds(Daemon::Unsynchronized, LAN, [None; 4]) {
            for (node, machine) in (0..).zip(&mut world.machines) {
                (machine.uptime, machine.rate_ppm) = (2_000 * HOUR, rate_ppm);
                machine.estimator = Estimator::new(node, true, None, -2_000 * HOUR);
                (machine.calibration, machine.latest) = Default::default();
            }
            world.acknowledged = 0;
            world.run(10 * SECOND);
            world.set_walls([jump; 4]);
            world.run(100 * SECOND);
            world.assert_healthy(MILLISECOND, jump);
        }
    }
}

/// The nodes are in different regions and run chrony.
#[test]
fn nodes_trust_the_kernel_clock_error_bound_unless_peers_contradict_it() {
    for mut world in worlds(Daemon::Chrony, WAN, [None; 4]) {
        world.assert_healthy(2 * MILLISECOND, 0);
        world.set_walls([-150 * MILLISECOND, 0, 0, 0]);
        world.run(10 * SECOND);
        let source = |one: &Machine| one.estimator.report(one.local(world.now)).source;
        let sources: Vec<Source> = world.machines.iter().map(source).collect();
        assert_eq!(
            sources,
            [Source::Measured, Source::Wall, Source::Wall, Source::Wall],
            "{}",
            world.replay
        );
    }
}

/// A clock is skewed if it exceeds the maximum clock offset.
#[test]
fn clock_is_reported_as_skewed_only_if_the_other_clocks_agree() {
    for mut world in worlds(Daemon::Unsynchronized, LAN, [Some(MILLISECOND); 4]) {
        world.set_walls([HOUR, 0, 0, 0]);
        world.run(3 * SECOND);
        assert_eq!(world.outvoted(), [true, false, false, false]);
        world.set_walls([HOUR, 0, -HOUR, 2 * HOUR]);
        world.run(3 * SECOND);
        assert_eq!(world.outvoted(), [false; 4]);
    }
}

#[test]
fn loopback_addresses_are_recognized() {
    assert!(
        ["127.0.0.1:7432", "127.9.8.7:1", "[::1]:7432", "localhost:7432"]
            .into_iter()
            .all(is_loopback)
    );
    assert!(!is_loopback("db1.example.com:7432") && !is_loopback("0.0.0.0:7432"));
}
