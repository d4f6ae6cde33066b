//! The short consistency tests: every workload under the faults that are most likely to reveal
//! bugs, each injected a fixed number of times. `SEED` chooses the operations and the faults.
//! `cargo xtask blackbox` runs all faults, for longer.
//!
//! Checks: L1, I1, I2, I3, D1, D2, A1, S2

#![allow(clippy::print_stdout, reason = "what a failing test prints is its report")]

use std::time::Duration;

use consistency::{
    Cluster, Concurrency, Layout, Length, Nemesis, Plan, Report, ScalingPlan, Wiring, Workload,
};

/// The minimum number of commits that each workload makes in a test run. On a fast machine the
/// workloads make more, because they keep running until all faults are injected.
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
        seed: tests::seed(),
    }
}

fn run_valid(plan: &Plan, cluster: Cluster) -> (Report, Cluster) {
    let (report, cluster) = consistency::run(plan, cluster);
    let (Plan { nemesis, seed, .. }, faults) = (plan, report.faults.1.len());
    println!("{nemesis:?}, seed {seed}: {faults} faults in {:.1?}\n{report}", report.time);
    assert!(report.is_valid(), "{nemesis:?}, seed {seed}\n{report}");
    (report, cluster)
}

/// Runs the workloads that only read and write rows. Each entry of `nemeses` gives a kind of fault,
/// and how many times to inject it. The nodes are started only once, with the startup options that
/// the fault kind `started_for` needs. Those options must also suit every fault in `nemeses`.
fn under(layout: Layout, started_for: Nemesis, nemeses: &[(Nemesis, u64)]) {
    let mut cluster = Cluster::start(layout, started_for);
    for (nemesis, faults) in nemeses {
        cluster = run_valid(&plan(*nemesis, *faults, &Workload::TRANSACTIONS), cluster).1;
    }
}

#[test]
fn single_node_is_consistent_without_faults() {
    under(Layout::One, Nemesis::None, &[(Nemesis::None, 0)]);
}

#[test]
fn single_node_is_consistent_under_kills_and_connection_resets() {
    under(Layout::One, Nemesis::Mixed, &[(Nemesis::Kill, 3), (Nemesis::Cut, 6)]);
}

#[test]
fn single_node_is_consistent_under_slow_and_failing_fsync() {
    under(Layout::One, Nemesis::Mixed, &[(Nemesis::SlowDisk, 2), (Nemesis::FailingDisk, 3)]);
}

#[test]
fn single_node_is_consistent_under_query_processor_kills() {
    under(Layout::One, Nemesis::Storm, &[(Nemesis::Storm, 4)]);
}

#[test]
fn cluster_is_consistent_under_kills_and_node_replacement() {
    under(Layout::Three, Nemesis::Members, &[(Nemesis::Kill, 3), (Nemesis::Members, 2)]);
}

#[test]
fn cluster_is_consistent_under_clock_jumps_and_mixed_faults() {
    under(Layout::Three, Nemesis::Mixed, &[(Nemesis::Clock, 7), (Nemesis::Mixed, 3)]);
}

#[test]
fn multi_region_cluster_is_consistent_under_network_partitions() {
    under(Layout::Regions, Nemesis::Part, &[(Nemesis::Part, 2), (Nemesis::OneWay, 2)]);
}

fn valid(layout: Layout, nemesis: Nemesis, faults: u64, workloads: &[Workload]) {
    run_valid(&plan(nemesis, faults, workloads), Cluster::start(layout, nemesis));
}

/// The workloads use DDL, advisory locks and sequences.
#[test]
fn coordination_workloads_are_consistent_when_max_clock_offsets_differ() {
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
fn endpoint_clients_are_consistent_across_switchovers() {
    let plan = plan(Nemesis::Switchover, 3, &[Workload::Append, Workload::Bank]);
    let (report, _cluster) = run_valid(&plan, Cluster::for_switchovers(Layout::One, 3));
    assert_eq!(report.faults.1.len(), 3);
}

/// `cargo xtask blackbox --layouts three --nemeses scale` grows to nine nodes.
#[test]
fn cluster_with_a_backup_and_a_standby_is_consistent_while_it_grows_and_shrinks_under_kills() {
    // The run lasts until the cluster has shrunk. Its time only sets the minimum coverage.
    let length = Length::Time(Duration::from_secs(8));
    let plan = Plan { length, clients: 3, ..plan(Nemesis::Scale, 2, &Workload::SCALING) };
    let scaling = ScalingPlan { nodes: 5, calm_rounds: 0, rounds_with_kills: 1 };
    let (report, _cluster) = run_valid(&plan, Cluster::for_scaling(scaling));
    assert_eq!(report.faults.1.len(), 2);
}

/// Runs workloads in which optimistic and locking sessions access the same rows.
fn in_mixed_modes(nemesis: Nemesis, faults: u64, cluster: Cluster) {
    let workloads = [Workload::RowLock, Workload::Append, Workload::AppendSerializable];
    let plan = Plan { concurrency: Concurrency::Mixed, ..plan(nemesis, faults, &workloads) };
    run_valid(&plan, cluster);
}

#[test]
fn optimistic_and_locking_sessions_lose_no_update_when_nodes_are_killed() {
    in_mixed_modes(Nemesis::Kill, 3, Cluster::start(Layout::Three, Nemesis::Kill));
}

#[test]
fn optimistic_and_locking_sessions_read_nothing_stale_in_distant_regions_with_measured_clocks() {
    in_mixed_modes(Nemesis::Kill, 1, Cluster::start(Layout::Distant, Nemesis::Kill));
}

#[test]
fn optimistic_and_locking_sessions_lose_no_update_when_the_leader_pauses_beyond_the_lock_lease() {
    let cluster = Cluster::for_scenarios(Layout::Three, Nemesis::LongPause, Wiring::Loopback);
    in_mixed_modes(Nemesis::LongPause, 1, cluster);
}

/// The clocks are not skewed, because a wide clock bound hides a commit that races with LISTEN.
///
/// Checks: K1, K3, K5, N1, Q1, Q2
#[test]
fn applications_keep_their_rules_between_regions_in_both_modes() {
    let mut cluster = Cluster::start(Layout::Regions, Nemesis::Kill);
    for (concurrency, nemesis) in
        [(Concurrency::Locking, Nemesis::Cut), (Concurrency::Optimistic, Nemesis::Kill)]
    {
        let plan = Plan { concurrency, ..plan(nemesis, 1, &Workload::APPLICATIONS) };
        cluster = run_valid(&plan, cluster).1;
    }
    // Few listeners start during a commit, so this workload needs more of them.
    let length = Length::Counts { faults: 0, commits: 300 };
    run_valid(&Plan { length, ..plan(Nemesis::None, 0, &[Workload::Listen]) }, cluster);
}

/// Runs one failure scenario, in which the leader is the node that suffers the fault. The nodes are
/// connected over loopback, so the test is the same with and without root.
fn run_scenario(nemesis: Nemesis) {
    let plan = plan(nemesis, 1, &[Workload::Bank, Workload::Append]);
    run_valid(&plan, Cluster::for_scenarios(Layout::Three, nemesis, Wiring::Loopback));
}

#[test]
fn node_with_outdated_data_exits_while_others_commit() {
    run_scenario(Nemesis::OldData);
}

#[test]
fn damaged_wal_beside_a_lagging_node_loses_no_commit() {
    run_scenario(Nemesis::DamagedWal);
}

#[test]
fn node_with_clock_jump_exits_while_others_commit() {
    run_scenario(Nemesis::ClockJump);
}

/// The negative control: a node whose clock is beyond its `--max-clock-offset` serves stale reads,
/// and the checker reports them.
#[test]
fn stale_reads_from_a_lagging_clock_are_noticed_by_the_checker() {
    let report = consistency::stale_reads::provoke(3);
    let found = report.all_findings().filter(|finding| finding.contains("did not see it"));
    assert_eq!(found.count(), 3, "{report}");
}
