//! A seeded simulation of one removal and one failover among three clusters, in any order with their exchanges.
//!
//! Once all clusters can reach each other, every global database has exactly one primary.

use std::collections::BTreeSet;

use protocol::ClusterVersion;
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use uuid::Uuid;

use super::after_removal;
use super::tests::{GLOBAL, PRIMARY, promoted, standby};
use crate::directory::Directory;
use crate::peers::Summary;
use crate::service::exchange::receive;
use crate::state::State;
use crate::store::Record;
use crate::timeline::TimelineId;

const CLUSTERS: usize = 3;
const STEPS: usize = 12;
const INDEPENDENT: Uuid = Uuid::from_u128(20);

struct World {
    records: [Record; CLUSTERS],
    informants: [BTreeSet<Uuid>; CLUSTERS],
    /// Off in the mutant.
    stores_removals: bool,
}

fn summary(record: &Record) -> Summary {
    Summary {
        announcement: record.state.announce(TimelineId::default()),
        nodes: Vec::new(),
        complete: None,
        lag_seconds: None,
        active_version: ClusterVersion::LATEST,
        supported_version: ClusterVersion::LATEST,
    }
}

impl World {
    fn change(&mut self, at: usize, next: Option<Record>) {
        if let Some(next) = next {
            self.records[at] = next;
        }
    }

    fn exchange(&mut self, from: usize, to: usize) {
        let (asker, asked) = (self.records[from].clone(), self.records[to].clone());
        if !asker.others().any(|other| other == asked.state.cluster())
            || asker.directory.global_id != asked.directory.global_id
            || asker.is_removed()
            || asked.is_removed()
        {
            return;
        }
        let Ok(next) = receive(&asked, &summary(&asker)) else {
            let informant = asked.state.cluster();
            self.informants[from].insert(informant);
            let next = after_removal(&asker, informant, &self.informants[from], INDEPENDENT);
            let is_stored = self.stores_removals;
            return self.change(from, next.filter(|_| is_stored));
        };
        self.change(to, next);
        let asked = self.records[to].clone();
        let Ok(next) = receive(&asker, &summary(&asked)) else { return };
        let asker = next.unwrap_or(asker);
        let is_outdated =
            asker.directory.is_outdated_by(asked.directory.revision(), asker.state.timeline());
        self.records[from] =
            if is_outdated { asker.with_directory(asked.directory) } else { asker };
    }

    fn settle(&mut self) {
        for turn in 0..3 * CLUSTERS * CLUSTERS {
            self.exchange(turn % CLUSTERS, turn / CLUSTERS % CLUSTERS);
        }
    }

    fn remove(&mut self, target: usize) {
        let (cluster, first) = (self.records[target].state.cluster(), &self.records[0]);
        let next = first.with_directory(first.directory.without(cluster, first.state.timeline()));
        let is_primary = first.state.is_writable();
        self.change(0, is_primary.then_some(next));
    }

    fn fail_over(&mut self, at: usize) {
        let record = &self.records[at];
        let next = match record.is_removed() {
            true => promoted(&record.with_directory(Directory::new(INDEPENDENT))),
            false => promoted(record),
        };
        self.records[at] = next;
    }
}

fn ends_with_one_primary_each(seed: u64, stores_removals: bool) -> bool {
    let state = State::first_primary(PRIMARY, Default::default());
    let first = Record { state, directory: Directory::new(GLOBAL) };
    let listed = first.directory.observe(&summary(&first), first.state.timeline());
    let first = first.with_directory(listed.expect("there is room").expect("it is new"));
    let records = [first, standby(Uuid::from_u128(2)), standby(Uuid::from_u128(3))];
    let mut world = World { records, informants: Default::default(), stores_removals };
    world.settle();
    let mut random = StdRng::seed_from_u64(seed);
    let (removal, failover) = (random.random_range(0..STEPS), random.random_range(0..STEPS));
    for step in 0..STEPS {
        if step == removal {
            world.remove(random.random_range(1..CLUSTERS));
        }
        if step == failover {
            world.fail_over(random.random_range(1..CLUSTERS));
        }
        world.exchange(random.random_range(0..CLUSTERS), random.random_range(0..CLUSTERS));
    }
    world.settle();
    world.records.iter().all(|record| {
        let is_its_primary = |other: &&Record| {
            other.state.is_writable() && other.directory.global_id == record.directory.global_id
        };
        world.records.iter().filter(is_its_primary).count() == 1
    })
}

#[test]
fn a_removal_and_a_failover_leave_one_primary_in_each_global_database() {
    let chosen = std::env::var("SEED").ok().map(|seed| seed.parse::<u64>().expect("a number"));
    for seed in chosen.map_or(0..500, |seed| seed..seed + 1) {
        assert!(
            ends_with_one_primary_each(seed, true),
            "replay with SEED={seed} cargo test -p replication a_removal_and_a_failover"
        );
    }
}

#[test]
fn a_mutant_that_does_not_store_its_removal_is_caught() {
    assert!((0..500).any(|seed| !ends_with_one_primary_each(seed, false)));
}
