//! The black box of the ordinary test run: short, every workload, the faults that find most.
//! `cargo xtask blackbox` runs all of it for longer.
//!
//! Checks: L1, I1, I2, I3, D1, D2, A1, S2

#![allow(clippy::print_stdout, reason = "what a failing test prints is its report")]

use std::time::Duration;

use consistency::{Cluster, Concurrency, Layout, Nemesis, Plan, Wiring, Workload, run};

const SECONDS: u64 = 4;
const NOTICED_TRIES: usize = 12;

fn plan(nemesis: Nemesis, workloads: &[Workload]) -> Plan {
    Plan {
        workloads: workloads.to_vec(),
        nemesis,
        concurrency: Concurrency::Optimistic,
        time: Duration::from_secs(SECONDS),
        clients: 4,
        pause: Duration::ZERO,
        seed: rand::random::<u32>().into(),
    }
}

/// All transaction workloads at once, under one nemesis after the other on the same nodes, which are started for one that needs the most.
fn under(layout: Layout, started_for: Nemesis, nemeses: &[Nemesis]) {
    let mut cluster = Cluster::start(layout, started_for);
    for nemesis in nemeses {
        let plan = plan(*nemesis, &Workload::TRANSACTIONS);
        let (report, same) = run(&plan, cluster);
        cluster = same;
        println!("{layout:?} × {nemesis:?}, seed {}\n{report}", plan.seed);
        assert!(report.is_valid(), "{layout:?} × {nemesis:?}\n{report}");
    }
}

#[test]
fn a_healthy_node_shows_no_anomaly() {
    under(Layout::One, Nemesis::None, &[Nemesis::None]);
}

#[test]
fn a_node_that_is_killed_or_not_reached_shows_no_anomaly() {
    under(Layout::One, Nemesis::Mixed, &[Nemesis::Kill, Nemesis::Cut]);
}

#[test]
fn a_node_whose_disk_is_slow_or_fails_shows_no_anomaly() {
    under(Layout::One, Nemesis::Mixed, &[Nemesis::SlowDisk, Nemesis::FailingDisk]);
}

#[test]
fn query_processors_that_are_recycled_and_killed_show_no_anomaly() {
    under(Layout::One, Nemesis::Storm, &[Nemesis::Storm]);
}

#[test]
fn three_nodes_that_are_killed_and_replaced_show_no_anomaly() {
    under(Layout::Three, Nemesis::Members, &[Nemesis::Kill, Nemesis::Members]);
}

#[test]
fn three_nodes_whose_clocks_are_off_and_that_suffer_everything_show_no_anomaly() {
    under(Layout::Three, Nemesis::Mixed, &[Nemesis::Clock, Nemesis::Mixed]);
}

#[test]
fn two_regions_that_do_not_hear_each_other_show_no_anomaly() {
    under(Layout::Regions, Nemesis::Part, &[Nemesis::Part, Nemesis::OneWay]);
}

fn valid(layout: Layout, nemesis: Nemesis, workloads: &[Workload]) {
    let plan = plan(nemesis, workloads);
    let (report, _cluster) = run(&plan, Cluster::start(layout, nemesis));
    assert!(report.is_valid(), "{layout:?} × {nemesis:?}, seed {}\n{report}", plan.seed);
}

#[test]
fn migrations_locks_and_sequences_lose_nothing_under_unequal_clock_bounds() {
    valid(Layout::Three, Nemesis::ClockBounds, &Workload::COORDINATION);
}

#[test]
fn writes_resume_while_the_link_between_two_regions_is_cut() {
    valid(Layout::Regions, Nemesis::Link, &[Workload::Bank, Workload::Advisory]);
}

#[test]
fn writes_resume_while_a_link_between_two_leaders_is_cut_one_way() {
    valid(Layout::Three, Nemesis::OneWayLink, &[Workload::Bank, Workload::Sequence]);
}

#[test]
fn switchovers_behind_an_endpoint_show_no_anomaly() {
    let plan = plan(Nemesis::Switchover, &[Workload::Append, Workload::Bank]);
    let (report, _cluster) = run(&plan, Cluster::for_switchovers(Layout::One, 3));
    assert!(report.is_valid(), "seed {}\n{report}", plan.seed);
    assert_eq!(report.faults.1.len(), 3);
}

/// Optimistic and locking sessions share the rows of each workload.
fn in_mixed_modes(nemesis: Nemesis, cluster: Cluster) {
    let workloads = [Workload::RowLock, Workload::Append, Workload::AppendSerializable];
    let plan = Plan { concurrency: Concurrency::Mixed, ..plan(nemesis, &workloads) };
    let (report, _cluster) = run(&plan, cluster);
    println!("{nemesis:?}, seed {}\n{report}", plan.seed);
    assert!(report.is_valid(), "{nemesis:?}, seed {}\n{report}", plan.seed);
}

#[test]
fn mixed_modes_lose_no_update_when_nodes_are_killed() {
    in_mixed_modes(Nemesis::Kill, Cluster::start(Layout::Three, Nemesis::Kill));
}

#[test]
fn mixed_modes_lose_no_update_when_the_leader_is_paused_beyond_the_lock_lease() {
    let cluster = Cluster::for_bad_days(Layout::Three, Nemesis::LongPause, Wiring::Loopback);
    in_mixed_modes(Nemesis::LongPause, cluster);
}

/// The victim is the leader. On loopback, so that it is the same test for root and for others.
fn bad_day(nemesis: Nemesis) {
    let plan = plan(nemesis, &[Workload::Bank, Workload::Append]);
    let (report, _cluster) =
        run(&plan, Cluster::for_bad_days(Layout::Three, nemesis, Wiring::Loopback));
    assert!(report.is_valid(), "{nemesis:?}, seed {}\n{report}", plan.seed);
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
    for _ in 0..NOTICED_TRIES {
        // On a reused cluster a stale read can return the previous run's rows, which is reported as another anomaly.
        let cluster = Cluster::start(Layout::Three, Nemesis::Clock);
        // During one fault a client of that node completes only a few transactions, so a run spans several faults.
        let time = Duration::from_secs(4 * SECONDS);
        let plan = Plan { clients: 9, time, ..plan(Nemesis::Behind, &[Workload::Append]) };
        let (report, _cluster) = run(&plan, cluster);
        if report.all_findings().any(|finding| finding.contains("did not see it")) {
            return;
        }
        println!("seed {}\n{report}", plan.seed);
    }
    panic!("no stale read in {NOTICED_TRIES} runs");
}
