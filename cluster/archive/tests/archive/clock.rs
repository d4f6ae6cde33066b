//! Tests of backup expiry while the wall clock is wrong. They also check the restorable time range
//! that is shown to the operator.

use std::sync::Arc;
use std::time::Duration;

use archive::{Archiver, ExpiryClock, OnGap, PinKind, Summary, Target, WallTime};
use protocol::Timestamp;
use rand::SeedableRng;
use rand::rngs::StdRng;

use crate::database::{Database, SECOND, current_shape};
use crate::store::TestStore;

const STEP: u64 = 600;
const MONTH: u64 = 30 * 86_400;
const RETENTION: Duration = Duration::from_secs(12 * STEP);

/// A simulated node that runs an archiver. Its times are in seconds.
struct Node {
    database: Database,
    archiver: Archiver,
    random: StdRng,
    clock: ExpiryClock,
    uptime: u64,
    /// How far timestamps are ahead of the wall clock.
    offset: u64,
}

impl Node {
    fn new() -> Node {
        let database = Database::empty();
        let archiver = database.claim(Arc::<TestStore>::default(), OnGap::Refuse).expect("claims");
        let (random, clock) = (StdRng::seed_from_u64(1), ExpiryClock::default());
        let mut node = Node { database, archiver, random, clock, uptime: 0, offset: 0 };
        node.run(1, 1);
        node
    }

    /// Advances the cluster's commit timestamps by `shown` seconds and the monotonic clock by
    /// `elapsed` seconds, and runs the archiver. A difference between the two simulates a jump of
    /// the wall clock.
    fn tick(&mut self, shown: u64, elapsed: u64) {
        self.archiver
            .describe(current_shape(), Duration::from_secs(self.offset))
            .expect("describes");
        self.database.work(&mut self.random, 1, shown);
        self.uptime += elapsed;
        while self.archiver.ship().expect("ships") {}
        let (archive, uptime) = (self.archiver.archive(), Duration::from_secs(self.uptime));
        let cutoff = self.clock.cutoff(archive, RETENTION, uptime).expect("decides");
        while self.archiver.maintain(cutoff).expect("maintains") {}
        assert!(Summary::of(archive).windows.iter().all(|window| window.from <= window.to));
    }

    fn run(&mut self, ticks: u64, seconds: u64) {
        (0..ticks).for_each(|_| self.tick(seconds, seconds));
    }

    fn restart(&mut self) {
        (self.clock, self.uptime) = (ExpiryClock::default(), 0);
    }

    fn first(&self) -> Timestamp {
        self.archiver.archive().manifest().windows()[0].0
    }

    fn assert_restores_time_of(&self, at: Timestamp) {
        let archive = self.archiver.archive();
        assert_eq!(archive.resolve(&Target::Time(WallTime::from_nanos(at.0))), Ok(at));
        self.database.assert_restores(archive, at);
    }

    fn assert_window_is_the_retention(&self) {
        let window = Summary::of(self.archiver.archive()).windows[0];
        let excess = window.to.seconds_since(window.from) - RETENTION.as_secs_f64();
        assert!((-0.001..=STEP as f64).contains(&excess), "{window}");
    }
}

#[test]
fn forward_clock_jump_and_restart_do_not_expire_backups_early() {
    for age in [2, 18] {
        let mut node = Node::new();
        node.run(age, STEP);
        let (first, before) = (node.first(), node.database.now);
        node.archiver.archive().pin("running", PinKind::Restore, before).expect("pinned");
        node.tick(MONTH, 1);
        node.run(4, 1);
        node.restart();
        node.run(4, 1);
        assert_eq!(node.first(), first);
        node.offset = MONTH;
        node.run(2, STEP);
        node.assert_restores_time_of(before);
        assert_eq!(Summary::of(node.archiver.archive()).backups.len(), 1);
        node.archiver.archive().unpin("running").expect("released");
        for _ in 0..2 {
            node.run(9, STEP);
            node.assert_window_is_the_retention();
        }
    }
}

/// No restore is running, so only the retention period protects the backups.
#[test]
fn forward_clock_jump_does_not_expire_unpinned_backups() {
    let mut node = Node::new();
    node.run(18, STEP);
    let first = node.first();
    node.tick(MONTH, 1);
    node.run(4, 1);
    node.restart();
    node.run(4, 1);
    assert_eq!(node.first(), first);
}

#[test]
fn backward_clock_jump_neither_expires_nor_hides_data() {
    let mut node = Node::new();
    node.run(18, STEP);
    let (first, before) = (node.first(), node.database.now.minus_nanos(STEP * SECOND));
    node.offset = MONTH;
    node.run(8, 1);
    node.offset = 0;
    node.run(2, 1);
    assert_eq!(node.first(), first);
    node.assert_restores_time_of(before);
    node.run(3, STEP);
    node.assert_window_is_the_retention();
}

#[test]
fn backups_expire_on_time_despite_frequent_restarts() {
    let mut node = Node::new();
    for _ in 0..12 {
        node.restart();
        node.tick(STEP, 0);
        node.run(1, STEP);
    }
    node.assert_window_is_the_retention();
}
