//! Simulates reads that wait only for the commits that they may have seen, or that are pending.

use std::path::PathBuf;

use simulation_cluster::campaign::{CampaignOptions, campaign};
use simulation_cluster::plan::{MUTANTS, Mutant};
use simulation_cluster::uncertain_reads::{MARKS, PENDING_MARKS};

fn options(plan: &str, seeds: u64) -> CampaignOptions {
    CampaignOptions {
        program: PathBuf::from(env!("CARGO_BIN_EXE_simulation-cluster")),
        first: 0,
        seeds,
        plan: Some(plan.to_owned()),
        mutant: None,
        threads: 1,
        max_failures: 1,
    }
}

/// Checks: L1
#[test]
fn replies_show_only_commits_that_are_past() {
    for options in [options("clocks", 3), options("large:clocks", 1)] {
        let done = campaign(&options, |_| {});
        if let Some(failed) = done.failed.first() {
            panic!("{:#?}\nreplay: {}", failed.faults, options.replay_command(failed.seed));
        }
        for mark in MARKS {
            assert!(done.marks.contains_key(mark), "never in {:?}: {mark}", options.plan);
        }
    }
}

#[test]
fn simulator_detects_replies_that_do_not_wait() {
    for (place, (name, mutant)) in MUTANTS.iter().enumerate() {
        if matches!(mutant, Mutant::Reads(_)) {
            let broken = CampaignOptions { mutant: Some(place), ..options("clocks", 8) };
            let failed = campaign(&broken, |_| {}).failed;
            let is_detected = failed.iter().any(|run| run.faults[0].starts_with("Uncertainty"));
            assert!(is_detected, "{name}: {failed:#?}");
        }
    }
}

/// Checks: I2, L1
#[test]
fn reads_above_the_watermark_miss_no_commit() {
    let options = options("distant", 2);
    let done = campaign(&options, |_| {});
    if let Some(failed) = done.failed.first() {
        panic!("{:#?}\nreplay: {}", failed.faults, options.replay_command(failed.seed));
    }
    for mark in PENDING_MARKS {
        assert!(done.marks.contains_key(mark), "never: {mark}");
    }
}

/// Checks: I2, L1
#[test]
fn reads_miss_no_commit_on_narrow_links_with_silent_drops() {
    let options = options("links", 3);
    let done = campaign(&options, |_| {});
    if let Some(failed) = done.failed.first() {
        panic!("{:#?}\nreplay: {}", failed.faults, options.replay_command(failed.seed));
    }
    for mark in ["connections forgotten", "large segments dropped"] {
        assert!(done.marks.contains_key(mark), "never: {mark}");
    }
}

#[test]
fn simulator_detects_reads_that_ignore_pending_writes() {
    for (place, (name, mutant)) in MUTANTS.iter().enumerate() {
        if matches!(mutant, Mutant::Pending(_)) {
            let broken = CampaignOptions { mutant: Some(place), ..options("distant", 20) };
            assert!(!campaign(&broken, |_| {}).failed.is_empty(), "undetected mutant: {name}");
        }
    }
}
