//! Runs the policy against seeded clients, on a model of a machine whose cores are shared equally.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::{Duration, Instant};

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use types::Oid;

use super::limit::{Place, Sample};
use super::patience::Abandoned;
use super::policy::{OVERDUE, Permit, Policy, Ticket};

const CORES: usize = 2;
/// The milliseconds of one step of the simulation, and of one time slice.
const STEP: u64 = 4;
const TRIES: u32 = 4;

/// The clients of one role. Times are in milliseconds.
#[derive(Clone)]
struct Clients {
    active: Range<u64>,
    role: Oid,
    /// New requests per second.
    rate: f64,
    /// Clients that send a request when their last one has ended. They are killed at the end of `active`.
    connections: usize,
    cpu: f64,
    /// The time that a transaction then waits for a lock or for its commit.
    pause: u64,
    timeout: u64,
}

const PATIENT: Clients = Clients {
    active: 0..20_000,
    role: 1,
    rate: 0.0,
    connections: 0,
    cpu: 20.0,
    pause: 0,
    timeout: 1 << 40,
};

/// Clients that offer `load` times the capacity, and wait for a second.
fn arriving(load: f64, cpu: f64, active: Range<u64>) -> Clients {
    Clients { active, rate: load * CORES as f64 * 1e3 / cpu, cpu, timeout: 1_000, ..PATIENT }
}

enum Stage {
    Queued(Ticket),
    Running { permit: Option<Permit>, cpu_left: f64, waited: f64, turns: f64 },
    Pausing { permit: Option<Permit>, until: u64 },
}

struct Request {
    group: usize,
    tries: u32,
    began: u64,
    delayed: f64,
    stage: Stage,
}

#[derive(Clone, Copy, PartialEq)]
enum End {
    Finished,
    Refused,
    Abandoned,
}

struct World {
    groups: Vec<Clients>,
    /// The busy threads of other programs.
    others: usize,
    is_on: bool,
    random: StdRng,
    epoch: Instant,
    now: u64,
    policy: Policy<u64>,
    requests: BTreeMap<u64, Request>,
    last_id: u64,
    /// The time, the group, the duration and the outcome of each attempt.
    ends: Vec<(u64, usize, u64, End)>,
}

impl World {
    fn at(&self, millis: u64) -> Instant {
        self.epoch + Duration::from_millis(millis)
    }

    fn running(&mut self, group: usize, permit: Option<Permit>) -> Stage {
        let cpu_left = self.groups[group].cpu * self.random.random_range(0.5..1.5);
        Stage::Running { permit, cpu_left, waited: 0.0, turns: 0.0 }
    }

    fn begin(&mut self, group: usize, tries: u32) {
        let (role, now) = (self.groups[group].role, self.at(self.now));
        self.last_id += 1;
        let stage = if !(self.is_on && self.policy.is_watching()) {
            self.running(group, None)
        } else if let Some(permit) = self.policy.try_enter(role, false, now) {
            self.running(group, Some(permit))
        } else {
            Stage::Queued(self.policy.enqueue(role, self.last_id, now))
        };
        let request = Request { group, tries, began: self.now, delayed: 0.0, stage };
        self.requests.insert(self.last_id, request);
    }

    fn end(&mut self, id: u64, end: End) {
        let Request { group, tries, began, delayed, stage } =
            self.requests.remove(&id).expect("a request ends once");
        let permit = match stage {
            Stage::Queued(ticket) => self.policy.withdraw(ticket).and(None),
            Stage::Running { permit, waited, turns, .. } => {
                self.record(waited, turns);
                permit
            }
            Stage::Pausing { permit, .. } => permit,
        };
        let Clients { role, connections, ref active, .. } = self.groups[group];
        let is_active = active.contains(&self.now);
        if let Some(permit) = permit {
            self.policy.leave(permit);
            if end == End::Finished {
                let undelayed = ((self.now - began) as f64 - delayed).max(0.0);
                self.policy.note_finished(role, Duration::from_secs_f64(undelayed / 1e3));
            }
        }
        if end == End::Abandoned && self.is_on && self.policy.is_watching() {
            let delayed = Duration::from_secs_f64(delayed / 1e3);
            let abandoned = Abandoned { role, began: self.at(began), delayed };
            self.policy.note_abandoned(abandoned, self.at(self.now));
        }
        self.ends.push((self.now, group, self.now - began, end));
        if connections > 0 && is_active {
            self.begin(group, 1);
        } else if connections == 0 && end != End::Finished && tries < TRIES {
            self.begin(group, tries + 1);
        }
    }

    fn record(&mut self, waited: f64, turns: f64) {
        let waited = Duration::from_secs_f64(waited / 1e3);
        let ran = Duration::from_secs_f64(turns * STEP as f64 / 1e3);
        self.policy.record(Place::WorkerThread, Sample { waited, turns: turns as u32 + 1, ran });
    }

    fn admit(&mut self, id: u64, permit: Permit) {
        let stage = self.running(self.requests[&id].group, Some(permit));
        self.requests.get_mut(&id).expect("it is queued").stage = stage;
    }

    fn decide(&mut self) {
        while let Some((id, permit)) = self.policy.next_decision(self.at(self.now)) {
            match permit {
                Some(permit) => self.admit(id, permit),
                None => self.end(id, End::Refused),
            }
        }
    }

    fn arrive(&mut self) {
        for (group, clients) in self.groups.clone().into_iter().enumerate() {
            let expected = clients.rate * STEP as f64 / 1e3;
            let count = match self.now {
                now if now == clients.active.start => clients.connections,
                now if clients.active.contains(&now) => {
                    (0..16).filter(|_| self.random.random_bool(expected / 16.0)).count()
                }
                _ => 0,
            };
            (0..count).for_each(|_| self.begin(group, 1));
        }
    }

    fn step(&mut self) {
        self.policy.advance(self.at(self.now));
        self.arrive();
        self.decide();
        let running =
            self.requests.values().filter(|one| matches!(one.stage, Stage::Running { .. }));
        let share = (CORES as f64 / (running.count() + self.others) as f64).min(1.0);
        self.now += STEP;
        let (mut ended, mut overdue, mut samples) = (Vec::new(), Vec::new(), Vec::new());
        for (id, request) in &mut self.requests {
            let (clients, age) = (&self.groups[request.group], self.now - request.began);
            let is_killed = clients.connections > 0 && self.now >= clients.active.end;
            if age >= clients.timeout || is_killed {
                ended.push((*id, End::Abandoned));
                continue;
            }
            match &mut request.stage {
                Stage::Queued(ticket) => {
                    request.delayed += STEP as f64;
                    overdue.extend((age == OVERDUE.as_millis() as u64).then_some(*ticket));
                }
                Stage::Running { permit, cpu_left, waited, turns } => {
                    let (used, lost) = (STEP as f64 * share, STEP as f64 * (1.0 - share));
                    (*cpu_left, *waited, *turns) =
                        (*cpu_left - used, *waited + lost, *turns + share);
                    request.delayed += lost;
                    if *cpu_left < used / 2.0 {
                        samples.push((*waited, *turns));
                        let (permit, until) = (permit.take(), self.now + clients.pause);
                        request.stage = Stage::Pausing { permit, until };
                    }
                }
                Stage::Pausing { .. } => {}
            }
            if matches!(request.stage, Stage::Pausing { until, .. } if self.now >= until) {
                ended.push((*id, End::Finished));
            }
        }
        samples.into_iter().for_each(|(waited, turns)| self.record(waited, turns));
        ended.into_iter().for_each(|(id, end)| self.end(id, end));
        for ticket in overdue {
            if let Some((id, permit)) = self.policy.admit_overdue(ticket, self.at(self.now)) {
                self.admit(id, permit);
            }
        }
        self.decide();
    }

    /// The durations of the attempts of `group` that ended in this way and in this period.
    fn durations(&self, group: usize, end: End, period: Range<u64>) -> Vec<u64> {
        let ends = self.ends.iter().filter(|one| (one.1, one.3) == (group, end));
        ends.filter(|one| period.contains(&one.0)).map(|one| one.2).collect()
    }

    fn count(&self, group: usize, end: End, period: Range<u64>) -> usize {
        self.durations(group, end, period).len()
    }

    /// The share of the machine's CPU time that went to the finished transactions of `group`.
    fn goodput(&self, group: usize, period: Range<u64>) -> f64 {
        let available = (period.end - period.start) as f64 * CORES as f64;
        self.count(group, End::Finished, period) as f64 * self.groups[group].cpu / available
    }

    fn has_refused(&self) -> bool {
        self.ends.iter().any(|one| one.3 == End::Refused)
    }
}

/// Runs `groups` until the last one ends, once for each seed.
fn simulate(groups: &[Clients], others: usize, is_on: bool) -> impl Iterator<Item = World> {
    let chosen = std::env::var("SEED").ok().map(|seed| seed.parse::<u64>().expect("a number"));
    chosen.map_or(0..2, |seed| seed..seed + 1).map(move |seed| {
        eprintln!("replay: SEED={seed} cargo test -p query-processor overload");
        let epoch = Instant::now();
        let mut world = World {
            groups: groups.to_vec(),
            others,
            is_on,
            random: StdRng::seed_from_u64(seed),
            epoch,
            now: 0,
            policy: Policy::new(CORES, epoch),
            requests: BTreeMap::new(),
            last_id: 0,
            ends: Vec::new(),
        };
        while groups.iter().any(|clients| world.now < clients.active.end) {
            world.step();
        }
        world
    })
}

#[track_caller]
fn assert_at_least(found: f64, least: f64) {
    assert!(found >= least, "{found} is less than {least}");
}

#[test]
fn overload_without_the_policy_finishes_nothing_and_outlasts_its_cause() {
    let groups = [arriving(3.0, 100.0, 0..10_000), arriving(0.8, 100.0, 10_000..25_000)];
    for world in simulate(&groups, 0, false) {
        assert!(world.goodput(0, 3_000..10_000) + world.goodput(1, 15_000..25_000) < 0.1);
    }
}

#[test]
fn overload_costs_only_the_excess_and_ends_with_its_cause() {
    for cpu in [20.0, 100.0] {
        let groups = [arriving(3.0, cpu, 0..15_000), arriving(0.8, cpu, 15_000..30_000)];
        for world in simulate(&groups, 0, true) {
            assert_at_least(world.goodput(0, 0..15_000), 0.8);
            assert_at_least(world.goodput(0, 4_000..15_000), 0.9);
            let refusals = world.durations(0, End::Refused, 5_000..15_000);
            assert!(refusals.len() > 20 * world.count(0, End::Abandoned, 5_000..15_000));
            assert!(refusals.iter().all(|wait| (100..400).contains(wait)));
            let count = |end| world.count(1, end, 20_000..30_000);
            assert!(20 * (count(End::Refused) + count(End::Abandoned)) < count(End::Finished));
        }
    }
}

#[test]
fn overload_keeps_its_goodput_while_refusals_lapse_and_resume() {
    for world in simulate(&[arriving(3.0, 100.0, 0..45_000)], 0, true) {
        assert_at_least(world.goodput(0, 30_000..40_000), 0.9);
        assert!(world.count(0, End::Refused, 40_000..45_000) > 0);
    }
}

#[test]
fn overload_limit_leaves_room_for_transactions_that_wait_for_a_distant_commit() {
    let distant = Clients { pause: 400, ..arriving(3.0, 20.0, 0..15_000) };
    for world in simulate(&[distant], 0, true) {
        assert_at_least(world.goodput(0, 8_000..15_000), 0.65);
    }
}

#[test]
fn overload_by_long_transactions_of_clients_with_long_timeouts_ends_too() {
    let slow = Clients { timeout: 10_000, ..arriving(3.0, 1_000.0, 0..70_000) };
    for world in simulate(&[slow], 0, true) {
        assert_at_least(world.goodput(0, 30_000..70_000), 0.75);
    }
}

#[test]
fn overload_of_one_role_causes_no_error_for_other_roles() {
    let light = Clients { role: 2, ..arriving(0.1, 20.0, 5_000..15_000) };
    let patient = Clients { role: 3, connections: 20, active: 0..15_000, ..PATIENT };
    for world in simulate(&[arriving(3.0, 20.0, 0..15_000), light, patient], 0, true) {
        let failed = [(1, End::Refused), (1, End::Abandoned), (2, End::Refused)];
        assert_eq!(failed.map(|(group, end)| world.count(group, end, 0..15_000)), [0; 3]);
        assert_at_least(world.goodput(0, 5_000..15_000), 0.3);
        assert_at_least(world.goodput(2, 5_000..15_000), 0.3);
    }
}

#[test]
fn overload_policy_refuses_nothing_to_clients_that_only_keep_the_node_busy() {
    let busy = Clients { connections: 500, ..PATIENT };
    for others in [0, 20] {
        let peak = |world: World| world.goodput(0, 0..20_000);
        let unlimited = simulate(std::slice::from_ref(&busy), others, false).map(peak);
        for (world, peak) in simulate(std::slice::from_ref(&busy), others, true).zip(unlimited) {
            assert!(!world.has_refused());
            assert_at_least(world.goodput(0, 0..20_000), 0.9 * peak);
        }
    }
    // Some clients are killed, and a few others time out now and then.
    let killed = Clients { active: 0..8_000, ..busy.clone() };
    let hasty = Clients { connections: 2, timeout: 1_000, ..PATIENT };
    assert!(simulate(&[busy, killed, hasty], 0, true).all(|world| !world.has_refused()));
}

#[test]
fn overload_policy_ignores_clients_that_time_out_waiting_for_locks_on_a_loaded_machine() {
    let waiters = Clients { connections: 200, cpu: 0.1, pause: 5_000, timeout: 300, ..PATIENT };
    let short = Clients { connections: 4, ..PATIENT };
    assert!(simulate(&[waiters, short], 10, true).all(|world| !world.has_refused()));
}

#[test]
fn overload_limit_leaves_room_for_cheap_transactions_whose_delay_has_another_cause() {
    let cheap = Clients { rate: 300.0, cpu: 1.0, pause: 150, timeout: 500, ..PATIENT };
    for world in simulate(&[cheap], 300, true) {
        assert_at_least(world.count(0, End::Finished, 10_000..20_000) as f64, 300.0);
    }
}

#[test]
fn overload_limit_is_not_held_by_transactions_that_never_end() {
    let endless =
        Clients { role: 2, connections: 40, pause: 1 << 40, active: 4_000..20_000, ..PATIENT };
    for world in simulate(&[arriving(3.0, 20.0, 0..20_000), endless], 0, true) {
        assert_at_least(world.goodput(0, 10_000..20_000), 0.9);
    }
}
