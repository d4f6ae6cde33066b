//! Runs a few seeds of every fault mix, checks that deliberate bugs are detected, and checks that a
//! seed is deterministic.

use std::path::PathBuf;
use std::process::{Command, Stdio};

use simulation_cluster::campaign::{
    Campaign, CampaignOptions, MEMBERSHIP_MARKS, campaign, run_in_child, scenarios,
};
use simulation_cluster::plan::{MIXES, MUTANTS, SCALING, large_mixes};
use simulation_cluster::{large, tenants, transit};

fn is_long() -> bool {
    std::env::var_os("QUORATE_LONG_TESTS").is_some()
}

fn options(seeds: u64) -> CampaignOptions {
    CampaignOptions {
        program: PathBuf::from(env!("CARGO_BIN_EXE_simulation-cluster")),
        first: 0,
        seeds,
        plan: None,
        mutant: None,
        threads: 2,
        max_failures: 1,
    }
}

fn assert_passes(options: &CampaignOptions) -> Campaign {
    let done = campaign(options, |_| {});
    if let Some(failed) = done.failed.first() {
        panic!("{:#?}\nreplay: {}", failed.faults, options.replay_command(failed.seed));
    }
    assert_eq!(done.runs, options.seeds);
    done
}

fn mutant(name: &str) -> Option<usize> {
    Some(MUTANTS.iter().position(|(known, _)| *known == name).expect("in the table"))
}

/// Checks: I1, I2, L1, D1, D2, F1, A1
#[test]
fn cluster_upholds_properties_under_every_fault_mix() {
    let mut done = assert_passes(&options(2 * MIXES.len() as u64));
    assert!(done.committed > 500, "too little happened: {}", done.committed);
    // Try further seeds of the `resync` fault mix until a lagging node has completed a resync,
    // which replaces its data with a new copy. Only about a third of the seeds complete a resync
    // before the simulator stops injecting faults.
    for first in 0..16 {
        if !done.marks.contains_key("membership: resynced") {
            let resync = CampaignOptions { first, plan: Some("resync".to_owned()), ..options(1) };
            done.marks.extend(assert_passes(&resync).marks);
        }
    }
    for mark in
        ["acknowledged from a delivery", "leader changed", "power lost", "refused: conflict"]
            .into_iter()
            .chain(MEMBERSHIP_MARKS)
    {
        assert!(done.marks.contains_key(mark), "never: {mark}");
    }
}

#[test]
fn simulator_detects_a_repair_that_removes_a_voter_before_adding_one() {
    let correct = CampaignOptions { plan: Some("repair".to_owned()), ..options(1) };
    assert_passes(&correct);
    let name = "a silent voter is removed before its replacement is added";
    let broken = CampaignOptions { mutant: mutant(name), ..correct };
    let failed = campaign(&broken, |_| {}).failed;
    let is_detected = failed.iter().any(|run| run.faults[0].starts_with("Redundancy"));
    assert!(is_detected, "{failed:#?}\nreplay: {}", broken.replay_command(0));
}

/// Checks: P2, P4, P5
#[test]
fn cluster_grows_and_shrinks_and_survives_losses_during_moves() {
    for (plan, _) in SCALING {
        let done = assert_passes(&CampaignOptions { plan: Some(plan.to_owned()), ..options(1) });
        assert!(done.marks.contains_key("placement: copy given up"), "{plan}: {:?}", done.marks);
    }
}

#[test]
fn simulator_detects_copies_that_are_given_up_too_early() {
    for name in [
        "a slot is dropped before it has been copied",
        "a leaving node is removed before its slots have been copied",
    ] {
        let plan = Some("grow".to_owned());
        let broken = CampaignOptions { plan, mutant: mutant(name), ..options(1) };
        let failed = campaign(&broken, |_| {}).failed;
        let is_detected = failed.iter().any(|run| run.faults[0].starts_with("Copies"));
        assert!(is_detected, "{name}: {failed:#?}");
    }
}

/// Checks: P1, P3
#[test]
fn followers_gain_slots_remove_old_logs_and_resync_behind_the_trimmed_log() {
    let run = |plan: &str, seeds| {
        assert_passes(&CampaignOptions { plan: Some(plan.to_owned()), ..options(seeds) }).marks
    };
    let (mut marks, followers) = (run("gains", 2), run("followers", 2));
    marks.extend(followers);
    for mark in [
        "streams: entries received",
        "streams: entries received from another member than the leader",
        "streams: whole entries read remotely",
        "streams: log of a former member removed",
        "membership: resynced",
    ] {
        assert!(marks.contains_key(mark), "never: {mark}");
    }
}

#[test]
fn simulator_detects_bugs_in_streams_and_gains() {
    for name in [
        "a stream omits the commits that have no rows for its node",
        "a gain relies on entries that were filtered before it began",
        "trimming ignores the nodes that follow by stream",
        "trimming ignores the readers on nodes without a log",
        "an empty remote read counts as the end of the journal",
        "a gain applies writes beyond its cursor",
        "a gain discards writes below its cursor",
        "a page is read at the donor's watermark",
        "a gained slot is read below its first complete timestamp",
        "a gained slot is reported before it is durable",
        "a former voter forgets its vote",
    ] {
        let broken = CampaignOptions { mutant: mutant(name), threads: 1, ..options(24) };
        assert!(!campaign(&broken, |_| {}).failed.is_empty(), "undetected mutant: {name}");
    }
}

/// Checks: I2
#[test]
fn placement_changes_during_moves_and_a_read_of_too_few_slots_is_detected() {
    let seeds = if is_long() { 20 } else { 1 };
    let correct = CampaignOptions { plan: Some("tenants".to_owned()), ..options(seeds) };
    let mut marks = assert_passes(&correct).marks;
    for first in seeds..seeds + 8 {
        if tenants::MARKS.iter().any(|mark| !marks.contains_key(*mark)) {
            let plan = correct.plan.clone();
            marks.extend(assert_passes(&CampaignOptions { plan, first, ..options(1) }).marks);
        }
    }
    for mark in tenants::MARKS {
        assert!(marks.contains_key(mark), "never: {mark}");
    }
    let mutant = mutant("a range is read only from the slot of its first key");
    let failed = campaign(&CampaignOptions { mutant, threads: 1, ..options(8) }, |_| {}).failed;
    assert!(failed.iter().any(|run| run.faults[0].starts_with("Placement")), "{failed:#?}");
}

/// Checks: D2, I1, A1
#[test]
fn large_and_long_transactions_are_atomic_and_isolated_and_leave_nothing_behind() {
    let run = |plan: &str, first, seeds| {
        assert_passes(&CampaignOptions { plan: Some(plan.to_owned()), first, ..options(seeds) })
            .marks
    };
    let mut marks = match is_long() {
        true => run("large", 0, 2 * large_mixes().count() as u64),
        false => run("large:storm", 0, 2),
    };
    // Only some runs gain a slot while a large transaction is in progress.
    for seed in 0..10 {
        if large::MARKS.iter().any(|mark| !marks.contains_key(*mark)) {
            marks.extend(run("large:gains", seed, 1));
        }
    }
    for mark in large::MARKS {
        assert!(marks.contains_key(mark), "never: {mark}");
    }
}

/// Checks: I3
#[test]
fn index_ranges_see_every_writer() {
    let (plan, seeds) = if is_long() { ("indexed", 30) } else { ("indexed:storm", 2) };
    let done = assert_passes(&CampaignOptions { plan: Some(plan.to_owned()), ..options(seeds) });
    assert!(done.marks.contains_key("large: published"), "{:?}", done.marks);
}

/// Checks: D1
#[test]
fn damaged_wal_loses_no_commit_and_leaves_the_replicas_equal() {
    let seeds = if is_long() { 100 } else { 10 };
    let done =
        assert_passes(&CampaignOptions { plan: Some("damage".to_owned()), ..options(seeds) });
    let kinds = done.marks.keys().filter(|mark| mark.starts_with("damage")).count();
    assert!(done.marks.contains_key("damage: several nodes"), "{:?}", done.marks);
    assert!(kinds > 3 && done.marks.contains_key("damage: start refused"), "{:?}", done.marks);
}

/// Checks: D1, R2
#[test]
fn old_copy_loses_no_commit_and_each_omitted_rule_is_detected() {
    let (plan, seeds) = (Some("old-copies"), if is_long() { 100 } else { 4 });
    let done = assert_passes(&CampaignOptions { plan: plan.map(str::to_owned), ..options(seeds) });
    let kinds = done.marks.keys().filter(|mark| mark.starts_with("old copy")).count();
    assert!(kinds >= 3, "{:?}", done.marks);
    for (place, (name, _)) in MUTANTS.iter().enumerate().filter(|(_, it)| it.1.mix() == plan) {
        let broken = CampaignOptions { mutant: Some(place), threads: 1, ..options(60) };
        assert!(!campaign(&broken, |_| {}).failed.is_empty(), "undetected mutant: {name}");
    }
}

/// Checks: R1, R2
#[test]
fn every_scenario_passes_and_detects_each_of_its_mutants() {
    let problems = scenarios(&options(if is_long() { 10 } else { 1 }));
    assert!(problems.is_empty(), "{}", problems.join("\n"));
}

#[test]
fn commits_outlast_their_transit_and_each_omitted_rule_is_detected() {
    let (plan, seeds) = (Some("transit"), if is_long() { 30 } else { 3 });
    let done = assert_passes(&CampaignOptions { plan: plan.map(str::to_owned), ..options(seeds) });
    for mark in transit::MARKS {
        assert!(done.marks.contains_key(mark), "never: {mark}");
    }
    for (place, (name, _)) in MUTANTS.iter().enumerate().filter(|(_, it)| it.1.mix() == plan) {
        let broken = CampaignOptions { mutant: Some(place), threads: 1, ..options(20) };
        let failed = campaign(&broken, |_| {}).failed;
        assert!(
            failed.iter().any(|run| run.faults[0].starts_with("Transit")),
            "{name}: {failed:#?}"
        );
    }
}

/// Checks: D1, I2
#[test]
fn early_commits_across_regions_are_kept() {
    let seeds = if is_long() { 100 } else { 4 };
    assert_passes(&CampaignOptions { plan: Some("regions".to_owned()), ..options(seeds) });
}

#[test]
fn leader_with_full_disk_steps_down_and_stays_down() {
    let done = assert_passes(&CampaignOptions { plan: Some("sick".to_owned()), ..options(1) });
    assert!(done.marks.contains_key("membership: sick leader replaced"), "{:?}", done.marks);
}

#[test]
fn simulated_standby_has_a_prefix_of_the_primarys_commits_or_reports_an_error() {
    let done = assert_passes(&CampaignOptions { plan: Some("standbys".to_owned()), ..options(6) });
    for what in
        ["switchover", "failover", "removed", "rolled back", "wiped", "diverged", "rejoined"]
    {
        assert!(done.marks.contains_key(&format!("standbys: {what}")), "never: {what}");
    }
}

#[test]
fn cluster_simulation_is_deterministic_per_seed() {
    let plans = [(2, None), (8, None), (0, Some("large:shards")), (5, None), (9, None)];
    for (seed, plan) in plans.into_iter().take(if is_long() { plans.len() } else { 3 }) {
        let options = CampaignOptions { plan: plan.map(str::to_owned), ..options(1) };
        let (one, other) = (run_in_child(&options, seed), run_in_child(&options, seed));
        assert!(one.lines > 1_000, "{one:?}");
        assert_eq!((one.lines, one.digest), (other.lines, other.digest), "seed {seed}");
    }
}

#[test]
fn replay_with_a_trace_repeats_the_run() {
    let mut replay = Command::new(options(1).program);
    let replay = replay.args(["--seed", "6", "--trace"]).stderr(Stdio::null());
    let printed = String::from_utf8(replay.output().expect("starts").stdout).expect("text");
    let digest = format!("digest {:016x}", run_in_child(&options(1), 6).digest);
    assert!(printed.contains(&digest), "{digest}: {printed}");
}
