//! A short campaign over all mixes of faults, and the same seeds twice.

use std::path::PathBuf;

use simulation_cluster::campaign::{Campaign, MEMBERSHIP_MARKS, Order, campaign, run_apart};
use simulation_cluster::plan::{MIXES, MUTANTS};

fn order(seeds: u64) -> Order {
    Order {
        program: PathBuf::from(env!("CARGO_BIN_EXE_simulation-cluster")),
        first: 0,
        seeds,
        plan: None,
        mutant: None,
        threads: 2,
        enough: 1,
    }
}

fn assert_passes(order: &Order) -> Campaign {
    let done = campaign(order, |_| {});
    if let Some(failed) = done.failed.first() {
        panic!("{:#?}\nreplay: {}", failed.faults, order.replay_command(failed.seed));
    }
    assert_eq!(done.runs, order.seeds);
    done
}

fn mutant(name: &str) -> Option<usize> {
    Some(MUTANTS.iter().position(|(_, known, _)| *known == name).expect("in the table"))
}

/// Checks: I1, I2, L1, D1, D2, F1, A1
#[test]
fn whole_nodes_keep_their_promises_under_every_mix_of_faults() {
    let mut done = assert_passes(&order(2 * MIXES.len() as u64));
    assert!(done.committed > 500, "too little happened: {}", done.committed);
    // Only about a third of this plan's seeds finish a resync before the faults stop.
    for first in 0..16 {
        if !done.marks.contains_key("membership: resynced") {
            let resync = Order { first, plan: Some("resync".to_owned()), ..order(1) };
            done.marks.extend(assert_passes(&resync).marks);
        }
    }
    for mark in
        ["leader changed", "power lost", "refused: conflict"].into_iter().chain(MEMBERSHIP_MARKS)
    {
        assert!(done.marks.contains_key(mark), "never: {mark}");
    }
}

#[test]
fn a_witness_that_pins_the_log_is_detected() {
    let correct = Order { plan: Some("witness".to_owned()), ..order(2) };
    assert_passes(&correct);
    let broken =
        Order { mutant: mutant("a witness does not store its journal positions"), ..correct };
    let failed = campaign(&broken, |_| {}).failed;
    let is_detected = failed.iter().any(|run| run.faults[0].starts_with("Trimming"));
    assert!(is_detected, "{failed:#?}\nreplay: {}", broken.replay_command(0));
}

#[test]
fn a_repair_that_removes_the_voter_first_is_detected() {
    let correct = Order { plan: Some("repair".to_owned()), ..order(1) };
    assert_passes(&correct);
    let name = "a silent voter is removed before its replacement is added";
    let broken = Order { mutant: mutant(name), ..correct };
    let failed = campaign(&broken, |_| {}).failed;
    let is_detected = failed.iter().any(|run| run.faults[0].starts_with("Redundancy"));
    assert!(is_detected, "{failed:#?}\nreplay: {}", broken.replay_command(0));
}

#[test]
fn a_leader_whose_disk_is_full_steps_down_and_stays_down() {
    let done = assert_passes(&Order { plan: Some("sick".to_owned()), ..order(1) });
    assert!(done.marks.contains_key("membership: sick leader replaced"), "{:?}", done.marks);
}

#[test]
fn a_standby_has_a_prefix_or_an_error_after_rollbacks_wipes_removals_and_failovers() {
    let done = assert_passes(&Order { plan: Some("standbys".to_owned()), ..order(6) });
    for what in
        ["switchover", "failover", "removed", "rolled back", "wiped", "diverged", "rejoined"]
    {
        assert!(done.marks.contains_key(&format!("standbys: {what}")), "never: {what}");
    }
}

#[test]
fn a_standby_that_compares_only_positions_is_detected() {
    let mutant = mutant("a standby continues wherever the journals reach its position");
    let failed = campaign(&Order { mutant, ..order(24) }, |_| {}).failed;
    assert!(failed.iter().any(|run| run.faults[0].starts_with("History")), "{failed:#?}");
}

/// A few of those that `cargo xtask sim --cluster --mutants` tries, each within so many seeds.
#[test]
fn parts_that_are_broken_on_purpose_are_noticed() {
    let wanted = [
        "written keys are not checked",
        "replicas do not wait for the last journal",
        "the collector removes a version that reads still need",
        "a replica that comes back skips an entry",
        "setting a counter does not conflict with adding to it",
        "deltas are applied twice after a restart",
    ];
    for what in wanted {
        let found = campaign(&Order { mutant: mutant(what), ..order(24) }, |_| {});
        assert!(!found.failed.is_empty(), "nobody noticed: {what}");
    }
}

#[test]
fn a_seed_means_the_same_run_every_time() {
    for seed in [2, 5, 8, 9] {
        let (one, other) = (run_apart(&order(1), seed), run_apart(&order(1), seed));
        assert!(one.lines > 1_000, "{one:?}");
        assert_eq!((one.lines, one.digest), (other.lines, other.digest), "seed {seed}");
    }
}

/// Each found something once; its story is beside it. Changes of the simulator change what a seed means, so they are kept
/// as what they are: runs that came near.
#[test]
fn seeds_that_failed_once_pass() {
    let stories = [
        // A leader that a majority did not hear was asked to lead and refused appends, without end in no time; a refused
        // promise woke the crossbar, which asked again at once.
        1, 3, 4, 5,
        // A commit was told as refused: an adjudicator that had refused a copy for want of leadership led later, and took
        // its old refusal for the truth although the leader in between had committed the first copy.
        31,
        // A sync that was to fail did so in the process after the next; a replica was compared where others had collected.
        101, 154, 257, // The clock of a node was before the rows that the run begins with.
        22,
        // A commit that was found out afterwards was told before its time, and the next reader did not see it: its
        // adjudicator was lost, or only the answer with its connection.
        259, 1169,
        // Whose replica was the furthest did not ask for more, and the others had collected what it had.
        51, 335, 536,
        // A disk was slow for longer than versions are kept, and the replicas could not be compared.
        2091, 2895,
    ];
    for seed in stories {
        let plan = Some(MIXES[seed as usize % 6].0.to_owned());
        assert_passes(&Order { first: seed, plan, ..order(1) });
    }
}
