//! A model check and a seeded simulation of switchover and failover, on the real
//! [`State`](crate::state::State), batcher and rows.
//!
//! The network keeps every announcement ever made and may deliver any of them at any time, or
//! never. A crash may come between any two steps. The simulation also copies, rolls back and wipes
//! data directories, and removes standbys.
//!
//! | property | holds |
//! | --- | --- |
//! | at most one cluster is writable, and it has every acknowledged write | always, without a failover |
//! | every readable cluster has a prefix of the acknowledged writes | always, without a failover |
//! | one primary remains and all clusters have its rows | once faults stop |
//! | the new primary has a prefix of the old one's writes, and the exported lost transactions are exactly the rest | after one failover |
//! | a readable cluster's rows are those that some primary once had | always |
//! | a standby has a prefix of its source's rows, or the source refuses it | always |
//! | each global database has one primary | once faults stop, after a removal and a failover |
//! | a standby has its primary's rows, or reports an error | once faults stop, after any faults |
//! | a slot's consumer has each surviving write once and in order, or is refused for a lost one | always, in `feed` |

#![expect(clippy::print_stdout, reason = "the sizes of the runs are their result")]

mod cluster;
mod faults;
mod feed;
mod history;
mod world;

use std::collections::{HashSet, VecDeque};

use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use self::world::{Action, Budget, Ending, World, digest};
use crate::simulated::{self, Mutation};

fn variable(name: &str) -> Option<u64> {
    std::env::var(name).ok().map(|text| text.parse().expect("a number"))
}

/// Visits every reachable state. Returns the number of states and the highest epoch reached; each
/// switchover or failover raises the epoch. On a violation, returns the shortest trace that leads
/// to it.
fn explore(clusters: usize, budget: Budget) -> Result<(usize, u64), String> {
    let mut queue = VecDeque::from([(World::new(clusters, budget), Vec::new())]);
    let (mut seen, mut epoch) = (HashSet::new(), 0);
    while let Some((world, trace)) = queue.pop_front() {
        epoch = world.epoch().max(epoch);
        for action in world.actions() {
            let Some(next) = world.after(action).filter(|next| seen.insert(digest(next))) else {
                continue;
            };
            let trace = [&trace[..], &[action]].concat();
            next.check().map_err(|violation| format!("{violation} after {trace:?}"))?;
            queue.push_back((next, trace));
        }
    }
    Ok((seen.len(), epoch))
}

fn model_budget() -> Budget {
    let requests = variable("MODEL_REQUESTS").map_or(3, |requests| requests as u8);
    Budget { writes: 2, requests, ..Budget::default() }
}

/// Runs one random simulation. Half of the seeds also roll back or wipe data directories.
fn simulate(seed: u64) -> Result<Ending, String> {
    let mut random = StdRng::seed_from_u64(seed);
    let failovers = [0, 0, 1, 1, 3][random.random_range(0..5)];
    let plain = Budget { writes: 40, requests: 12, failovers, reseeds: 1, ..Budget::default() };
    let budget = match seed % 4 {
        0 => plain,
        1 => Budget { failovers: failovers.min(1), removals: 1, ..plain },
        _ => {
            let writes = [2, 8, 40][random.random_range(0..3)];
            Budget { writes, reseeds: 3, removals: 1, replacements: 4, ..plain }
        }
    };
    let mut world = World::new(random.random_range(2..=4), budget);
    for _ in 0..random.random_range(50..1_000) {
        let action = *world
            .actions()
            .choose_weighted(&mut random, |action| world.weight(*action))
            .expect("some action has a weight");
        if let Some(next) = world.after(action) {
            next.check()?;
            world = next;
        }
    }
    world.settle()
}

fn seeds() -> std::ops::Range<u64> {
    variable("SEED").map_or(0..variable("SEEDS").unwrap_or(300), |seed| seed..seed + 1)
}

#[test]
fn switchovers_never_give_two_primaries_or_lose_a_write() {
    let (states, epoch) =
        explore(2, model_budget()).unwrap_or_else(|violation| panic!("{violation}"));
    println!("{states} states");
    assert_eq!(epoch, 1 + u64::from(model_budget().requests), "every request can succeed");
}

#[test]
fn concurrent_switchover_requests_promote_only_one_standby() {
    let budget = Budget { writes: 1, requests: model_budget().requests - 1, ..model_budget() };
    let (states, epoch) = explore(3, budget).unwrap_or_else(|violation| panic!("{violation}"));
    println!("{states} states");
    assert!(epoch > 1);
}

/// Each run must end with one primary and account for every write.
#[test]
fn replication_invariants_hold_under_random_faults() {
    let replay = |seed| format!("replay with SEED={seed} cargo test -p replication random_faults");
    let run =
        |seed| simulate(seed).unwrap_or_else(|violation| panic!("{violation}; {}", replay(seed)));
    let runs: Vec<Ending> = seeds().map(run).collect();
    let sum = |count: fn(&Ending) -> usize| runs.iter().map(count).sum::<usize>();
    let (changes, exports) = (sum(|run| run.epoch as usize - 1), sum(|run| run.exported));
    let (diverged, removed) = (sum(|run| run.diverged), sum(|run| run.removed));
    println!(
        "{} runs, {changes} changes of primary, {exports} exported writes, {diverged} diverged and {removed} removed standbys",
        runs.len()
    );
    assert!(
        runs.len() == 1 || changes >= runs.len() && exports > 0 && diverged > 0 && removed > 0,
        "the runs cover too few faults"
    );
}

#[test]
fn switchover_simulation_catches_injected_rollback_and_removal_bugs() {
    for mutation in [Mutation::OnlyPositions, Mutation::ForgetRemoval] {
        simulated::enter(Some(mutation));
        let caught = (0..2_000).find_map(|seed| Some((seed, simulate(seed).err()?)));
        println!("{mutation:?}: {:?}", caught.expect("the mutant survived"));
    }
}

/// Replays the given steps in the model, then stops all faults and checks that the clusters
/// converge.
fn play(clusters: usize, budget: Budget, steps: &[(usize, Action)]) -> Result<(), String> {
    let mut world = World::new(clusters, budget);
    for step in steps {
        world = world.after(*step).unwrap_or_else(|| panic!("{step:?} is impossible"));
    }
    world.settle().map(drop)
}

/// Asserts that the steps cause no violation in the correct code, and do cause one when `mutation`
/// is enabled.
fn assert_catches(mutation: Mutation, clusters: usize, budget: Budget, steps: &[(usize, Action)]) {
    simulated::enter(None);
    assert_eq!(play(clusters, budget, steps), Ok(()));
    simulated::enter(Some(mutation));
    assert!(play(clusters, budget, steps).is_err(), "{mutation:?} survived");
}

/// Cluster 0, the primary, sends a write to standby 1 and is then rolled back to an old copy of its
/// data. Standby 2 never receives the write. After a failover to cluster 1, only the new primary
/// has it.
#[test]
fn standby_does_not_silently_miss_a_write_after_failover() {
    use Action::{Commit, Copy, FailOver, Fetch, Idle, RollBack, Write};
    let budget = Budget { writes: 1, failovers: 1, replacements: 1, ..Budget::default() };
    let lost = [(0, Copy), (0, Write), (1, Fetch), (1, Commit)];
    let rolled_back = [(0, RollBack { keeps_clock: true }), (0, Idle), (2, Fetch), (2, Commit)];
    let steps = [&lost[..], &rolled_back, &[(1, FailOver)]].concat();
    assert_catches(Mutation::CrossByTime, 3, budget, &steps);
}

/// The old primary is rolled back to an old copy of its data during the switchover.
#[test]
fn switchover_detects_divergence_when_the_old_primary_loses_writes() {
    use Action::{Commit, Copy, Fetch, Receive, Request, RollBack, TakeOver, Write};
    let budget = Budget { writes: 1, requests: 1, replacements: 1, ..Budget::default() };
    let lost = [(0, Copy), (0, Write), (1, Fetch), (1, Commit)];
    let first_marker = [(1, Request), (0, Receive(1, 1)), (1, Fetch), (1, Commit)];
    for keeps_clock in [false, true] {
        let second_marker = [(0, RollBack { keeps_clock }), (0, Receive(1, 0))];
        let steps = [&lost[..], &first_marker, &second_marker, &[(1, TakeOver)]].concat();
        assert_catches(Mutation::UncheckedFork, 2, budget, &steps);
    }
}

/// One cluster fails over, is rolled back to an old copy of its data, and then fails over again.
#[test]
fn standby_stays_consistent_across_repeated_failovers() {
    use Action::{Commit, Copy, FailOver, Fetch, Receive, RollBack, Write};
    let budget = Budget { writes: 1, failovers: 3, replacements: 1, ..Budget::default() };
    let first_start = [(1, Copy), (1, FailOver), (2, Receive(1, 1))];
    let write = [(0, Write), (1, Fetch), (1, Commit), (3, Fetch), (3, Commit)];
    let second_start = [(1, FailOver), (3, Receive(1, 1))];
    let fork_at_second_start = [(3, FailOver), (2, Receive(3, 2))];
    for keeps_clock in [false, true] {
        let rollback = [(1, RollBack { keeps_clock })];
        let steps =
            [&first_start[..], &rollback, &write, &second_start, &fork_at_second_start].concat();
        assert_catches(Mutation::CrossByLastWrite, 4, budget, &steps);
    }
}

/// The cluster is a former primary, which the new primary removes after a switchover.
#[test]
fn removed_cluster_becomes_independent_after_its_own_failover() {
    use Action::{Commit, FailOver, Fetch, Receive, Remove, Request, TakeOver};
    let budget = Budget { requests: 1, failovers: 1, removals: 1, ..Budget::default() };
    let switchover = [(1, Request), (0, Receive(1, 1)), (1, Fetch), (1, Commit), (1, TakeOver)];
    let steps = [&switchover[..], &[(1, Remove(0)), (0, FailOver)]].concat();
    assert_eq!(play(2, budget, &steps), Ok(()));
}

/// Both the model checker and the random simulation must detect each bug.
#[test]
fn injected_switchover_bugs_are_detected() {
    for mutation in [Mutation::NoMarker, Mutation::NoEpochCheck, Mutation::AnyMarker] {
        simulated::enter(Some(mutation));
        let violation = explore(2, model_budget()).expect_err("the mutant survived");
        println!("{mutation:?}: {violation}");
        assert!(
            (0..2_000).any(|seed| simulate(seed).is_err()),
            "{mutation:?} survived the simulation"
        );
    }
}
