//! The black box of the ordinary test run: every workload, the faults that find most, each a fixed number of times.
//! `cargo xtask blackbox` runs all of it for longer.
//!
//! Checks: L1, I1, I2, I3, D1, D2, A1, S2

#![allow(clippy::print_stdout, reason = "what a failing test prints is its report")]

use std::time::Duration;

use consistency::{Cluster, Concurrency, Layout, Length, Nemesis, Plan, Report, Wiring, Workload};

/// Of each workload in each run, at least. On a fast machine the faults take longer than these.
const COMMITS: u64 = 60;
const COMMITS_WITHOUT_FAULTS: u64 = 150;

fn plan(nemesis: Nemesis, faults: u64, workloads: &[Workload]) -> Plan {
    let commits = if faults == 0 { COMMITS_WITHOUT_FAULTS } else { COMMITS };
    Plan {
        workloads: workloads.to_vec(),
        nemesis,
        concurrency: Concurrency::Optimistic,
        length: Length::Counts { faults, commits },
        clients: 4,
        pause: Duration::ZERO,
        seed: rand::random::<u32>().into(),
    }
}

fn run_valid(plan: &Plan, cluster: Cluster) -> (Report, Cluster) {
    let (report, cluster) = consistency::run(plan, cluster);
    let (Plan { nemesis, seed, .. }, faults) = (plan, report.faults.1.len());
    println!("{nemesis:?}, seed {seed}: {faults} faults in {:.1?}\n{report}", report.time);
    assert!(report.is_valid(), "{nemesis:?}, seed {seed}\n{report}");
    (report, cluster)
}

/// All transaction workloads at once, under so many faults of each nemesis in turn. The nodes are started for one that needs the most.
fn under(layout: Layout, started_for: Nemesis, nemeses: &[(Nemesis, u64)]) {
    let mut cluster = Cluster::start(layout, started_for);
    for (nemesis, faults) in nemeses {
        cluster = run_valid(&plan(*nemesis, *faults, &Workload::TRANSACTIONS), cluster).1;
    }
}

#[test]
fn a_healthy_node_shows_no_anomaly() {
    under(Layout::One, Nemesis::None, &[(Nemesis::None, 0)]);
}

#[test]
fn a_node_that_is_killed_or_not_reached_shows_no_anomaly() {
    under(Layout::One, Nemesis::Mixed, &[(Nemesis::Kill, 3), (Nemesis::Cut, 6)]);
}

#[test]
fn a_node_whose_disk_is_slow_or_fails_shows_no_anomaly() {
    under(Layout::One, Nemesis::Mixed, &[(Nemesis::SlowDisk, 2), (Nemesis::FailingDisk, 3)]);
}

#[test]
fn query_processors_that_are_recycled_and_killed_show_no_anomaly() {
    under(Layout::One, Nemesis::Storm, &[(Nemesis::Storm, 4)]);
}

#[test]
fn three_nodes_that_are_killed_and_replaced_show_no_anomaly() {
    under(Layout::Three, Nemesis::Members, &[(Nemesis::Kill, 3), (Nemesis::Members, 2)]);
}

#[test]
fn three_nodes_whose_clocks_are_off_and_that_suffer_everything_show_no_anomaly() {
    under(Layout::Three, Nemesis::Mixed, &[(Nemesis::Clock, 7), (Nemesis::Mixed, 3)]);
}

#[test]
fn two_regions_that_do_not_hear_each_other_show_no_anomaly() {
    under(Layout::Regions, Nemesis::Part, &[(Nemesis::Part, 2), (Nemesis::OneWay, 2)]);
}

fn valid(layout: Layout, nemesis: Nemesis, faults: u64, workloads: &[Workload]) {
    run_valid(&plan(nemesis, faults, workloads), Cluster::start(layout, nemesis));
}

#[test]
fn migrations_locks_and_sequences_lose_nothing_under_unequal_clock_bounds() {
    valid(Layout::Three, Nemesis::ClockBounds, 7, &Workload::COORDINATION);
}

#[test]
fn writes_resume_while_the_link_between_two_regions_is_cut() {
    valid(Layout::Regions, Nemesis::Link, 1, &[Workload::Bank, Workload::Advisory]);
}

#[test]
fn writes_resume_while_a_link_between_two_leaders_is_cut_one_way() {
    valid(Layout::Three, Nemesis::OneWayLink, 1, &[Workload::Bank, Workload::Sequence]);
}

#[test]
fn switchovers_behind_an_endpoint_show_no_anomaly() {
    let plan = plan(Nemesis::Switchover, 3, &[Workload::Append, Workload::Bank]);
    let (report, _cluster) = run_valid(&plan, Cluster::for_switchovers(Layout::One, 3));
    assert_eq!(report.faults.1.len(), 3);
}

/// Optimistic and locking sessions share the rows of each workload.
fn in_mixed_modes(nemesis: Nemesis, faults: u64, cluster: Cluster) {
    let workloads = [Workload::RowLock, Workload::Append, Workload::AppendSerializable];
    let plan = Plan { concurrency: Concurrency::Mixed, ..plan(nemesis, faults, &workloads) };
    run_valid(&plan, cluster);
}

#[test]
fn mixed_modes_lose_no_update_when_nodes_are_killed() {
    in_mixed_modes(Nemesis::Kill, 3, Cluster::start(Layout::Three, Nemesis::Kill));
}

#[test]
fn mixed_modes_lose_no_update_when_the_leader_is_paused_beyond_the_lock_lease() {
    let cluster = Cluster::for_bad_days(Layout::Three, Nemesis::LongPause, Wiring::Loopback);
    in_mixed_modes(Nemesis::LongPause, 1, cluster);
}

/// The victim is the leader. On loopback, so that it is the same test for root and for others.
fn bad_day(nemesis: Nemesis) {
    let plan = plan(nemesis, 1, &[Workload::Bank, Workload::Append]);
    run_valid(&plan, Cluster::for_bad_days(Layout::Three, nemesis, Wiring::Loopback));
}

#[test]
fn a_node_that_comes_back_with_old_data_is_refused_and_the_others_go_on() {
    bad_day(Nemesis::OldData);
}

#[test]
fn a_node_whose_clock_jumps_by_an_hour_ends_and_the_others_go_on() {
    bad_day(Nemesis::ClockJump);
}

/// The black box is not blind to clocks: a node whose clock is beyond its `--max-clock-offset` reads stale, and it is seen.
#[test]
fn clocks_off_by_more_than_nodes_are_told_are_noticed() {
    let report = consistency::stale_reads::provoke(3);
    let found = report.all_findings().filter(|finding| finding.contains("did not see it"));
    assert_eq!(found.count(), 3, "{report}");
}
