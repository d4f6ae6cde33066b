//! Runs a few seeds of the coordination workloads, and checks that their deliberate bugs are detected.

use std::collections::BTreeSet;
use std::path::PathBuf;

use simulation_cluster::campaign::{CampaignOptions, campaign};
use simulation_cluster::coordination::{self, SUBJECTS, Subject};
use simulation_cluster::plan::{MUTANTS, coordination_mixes};

/// The most seeds that a bug may survive.
const SEEDS_PER_BUG: u64 = 6;

fn options(plan: &str, first: u64, seeds: u64) -> CampaignOptions {
    CampaignOptions {
        program: PathBuf::from(env!("CARGO_BIN_EXE_simulation-cluster")),
        first,
        seeds,
        plan: Some(plan.to_owned()),
        mutant: None,
        threads: 1,
        max_failures: 1,
    }
}

#[test]
fn locks_notifications_and_sequences_keep_their_guarantees_under_faults() {
    let rounds = if std::env::var_os("QUORATE_LONG_TESTS").is_some() { 5 } else { 1 };
    let mut marks = BTreeSet::new();
    // Notifications are seldom late unless they have a run to themselves.
    for options in [
        options("coordination", 0, rounds * coordination_mixes().count() as u64),
        options("notifications:network", 0, rounds * 6),
    ] {
        let done = campaign(&options, |_| {});
        if let Some(failed) = done.failed.first() {
            panic!("{:#?}\nreplay: {}", failed.faults, options.replay_command(failed.seed));
        }
        marks.extend(done.marks.into_keys());
    }
    for mark in SUBJECTS.iter().flat_map(|subject| subject.marks) {
        assert!(marks.contains(*mark), "never: {mark}");
    }
}

fn assert_bugs_are_detected(subject: &Subject) {
    assert!(!subject.bugs.is_empty());
    for bug in subject.bugs {
        let mutant = MUTANTS.iter().position(|(description, _)| *description == bug.description);
        // Another checker may notice the bug first, so the search goes on after such a seed.
        let mut faults = Vec::new();
        let is_detected = (0..SEEDS_PER_BUG).any(|seed| {
            let options = CampaignOptions { mutant, ..options(bug.plan, seed, 1) };
            faults.extend(campaign(&options, |_| {}).failed.into_iter().flat_map(|run| run.faults));
            faults.iter().any(|fault| fault.starts_with(bug.fault))
        });
        assert!(is_detected, "not detected: {}; faults: {faults:#?}", bug.description);
    }
}

#[test]
fn simulator_detects_bugs_in_waits() {
    assert_bugs_are_detected(&coordination::waits::SUBJECT);
}

#[test]
fn simulator_detects_bugs_in_collection() {
    assert_bugs_are_detected(&coordination::collection::SUBJECT);
}

#[test]
fn simulator_detects_bugs_in_advisory() {
    assert_bugs_are_detected(&coordination::advisory::SUBJECT);
}

#[test]
fn simulator_detects_bugs_in_barriers() {
    assert_bugs_are_detected(&coordination::barriers::SUBJECT);
}

#[test]
fn simulator_detects_bugs_in_notifications() {
    assert_bugs_are_detected(&coordination::notifications::SUBJECT);
}

#[test]
fn simulator_detects_bugs_in_sequences() {
    assert_bugs_are_detected(&coordination::sequences::SUBJECT);
}
