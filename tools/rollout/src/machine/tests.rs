//! Tests rollouts on simulated clusters: the order and timing of upgrades, defective binaries, and
//! resuming after the rollout is killed at any step.

mod fleet;

use std::assert_matches;
use std::time::Duration;

use self::fleet::{Defect, Fleet, NEW, OLD};
use super::{Operation, Outcome};
use crate::time::Time;

const PROD: usize = 0;
const DEV_A: usize = 1;
const DEV_B: usize = 2;
const QA: usize = 3;

const DEFECTS: [(Defect, &str); 7] = [
    (Defect::DiesAtStart, "node 1 exited: last words"),
    (Defect::NeverReady, "node 1 is starting, after 1m"),
    (Defect::DiskFull, "the storage of node 1 is full"),
    (Defect::FailsCheck, "the check failed: wrong answer"),
    (Defect::DiesLater, "exited: last words"),
    (Defect::PanicsLater, "crashed on node 1"),
    (Defect::CannotCommitLater, "the storage of node 1 is full"),
];

fn upgrades(fleet: &Fleet, cluster: usize) -> Vec<Time> {
    let own = fleet.log.iter().filter(|(_, action)| action.cluster == cluster);
    own.filter(|(_, action)| matches!(action.operation, Operation::Upgrade(_)))
        .map(|one| one.0)
        .collect()
}

fn assert_upgraded(fleet: &Fleet) {
    let [prod, dev_a, dev_b, qa] = [PROD, DEV_A, DEV_B, QA].map(|at| upgrades(fleet, at));
    assert_eq!([prod.len(), dev_a.len(), dev_b.len(), qa.len()], [3, 3, 1, 3]);
    assert!(dev_a[2] < dev_b[0]);
    assert!(qa[0].since(dev_b[0]) >= Duration::from_hours(2), "dev bakes for two hours");
    assert!(prod[0].to_string().starts_with("2026-03-24T06:00"), "{}", prod[0]);
    let finalized = fleet.log.iter().find(|(_, action)| action.operation == Operation::Finalize);
    assert!(finalized.expect("finalized").0 > prod[2]);
    assert!((0..4).all(|cluster| fleet.serves(cluster, NEW)) && fleet.versions == [2; 4]);
}

fn assert_contained(fleet: &Fleet, outcome: &Outcome, cause: &str) {
    let is_right = |reason: &str| reason.starts_with("cluster dev-a: ") && reason.contains(cause);
    assert_matches!(outcome, Outcome::Stopped(reason) if is_right(reason));
    assert!(fleet.serves(DEV_A, OLD), "{:?}: {:?}", fleet.defect, fleet.log);
    assert!(fleet.log.iter().all(|(_, action)| [DEV_A, DEV_B].contains(&action.cluster)));
    assert_eq!(fleet.versions, [1; 4]);
}

/// Runs a rollout, kills it, and runs it again. The possible moments for the kill are numbered, and
/// `point` selects one. Returns `None` if the first rollout ended before that moment.
fn killed_at(defect: Defect, point: usize) -> Option<(Fleet, Outcome)> {
    let (mut fleet, mut chances) = (Fleet::new(defect), 0..);
    let rollout = fleet.prepare(NEW).expect("accepted");
    if fleet.drive(rollout, |_| chances.next() == Some(point)).is_some() {
        return None;
    }
    // Skip the case in which the first rollout had already rolled `dev-a` back when it was killed.
    // Running the rollout again would then begin a new upgrade, which other tests cover.
    let clusters = &fleet.saved.as_ref()?.clusters;
    (clusters["dev-a"].state() != "rolled_back").then_some(())?;
    let outcome = fleet.run();
    Some((fleet, outcome))
}

/// The rollout upgrades clusters only in their maintenance windows, and waits for the bake time
/// between one group of clusters and the next.
#[test]
fn rollout_upgrades_groups_of_clusters_in_order_and_on_schedule() {
    let mut fleet = Fleet::new(Defect::None);
    assert_eq!(fleet.run(), Outcome::Done);
    assert_upgraded(&fleet);
    let (actions, now) = (fleet.log.len(), fleet.now);
    assert_eq!(
        (fleet.run(), fleet.log.len(), fleet.now),
        (Outcome::Done, actions, now),
        "repeated"
    );
}

#[test]
fn rollout_rolls_back_a_broken_binary_within_the_first_group_of_clusters() {
    for (defect, cause) in DEFECTS {
        let mut fleet = Fleet::new(defect);
        let outcome = fleet.run();
        assert_contained(&fleet, &outcome, cause);
    }
}

#[test]
fn rollout_resumes_after_kill_at_any_step() {
    let runs = (0..).map_while(|point| killed_at(Defect::None, point));
    let runs = runs.inspect(|(fleet, outcome)| {
        assert_eq!(*outcome, Outcome::Done);
        assert_upgraded(fleet);
    });
    assert!(runs.count() > 150);
    for (defect, _) in DEFECTS {
        let runs = (0..).map_while(|point| killed_at(defect, point));
        let runs = runs.inspect(|(fleet, outcome)| assert_contained(fleet, outcome, ""));
        assert!(runs.count() > 8, "{defect:?}");
    }
}

#[test]
fn end_of_maintenance_window_pauses_rollout_between_nodes() {
    let mut fleet = Fleet::new(Defect::None);
    fleet.policy.rings[2].schedule.windows = vec!["Tue 02:00-02:01".parse().expect("a window")];
    fleet.policy.gates.settle = Duration::from_secs(40);
    assert_eq!(fleet.run(), Outcome::Done);
    let days: Vec<_> =
        upgrades(&fleet, PROD).iter().map(|at| at.to_string()[5..10].to_owned()).collect();
    assert_eq!(days, ["03-24", "03-24", "03-31"]);
}

#[test]
fn rollout_pauses_its_rollback_if_a_restart_would_lose_the_quorum() {
    let mut fleet = Fleet::new(Defect::None);
    let outcome = fleet.drive(fleet.prepare(NEW).expect("accepted"), |fleet| {
        fleet.nodes[DEV_A][2].is_running &= !fleet.nodes[DEV_A][1].is_drained;
        false
    });
    let is_right =
        |reason: &str| reason.contains("node 3 is not running, so node 1 cannot be spared");
    assert_matches!(&outcome, Some(Outcome::Blocked(reason)) if is_right(reason));
    fleet.nodes[DEV_A][2].is_running = true;
    let outcome = fleet.run();
    assert_contained(&fleet, &outcome, "node 3 is not running");
}

#[test]
fn rollout_abort_at_any_step_restores_the_old_binary() {
    for point in 0.. {
        let (mut fleet, mut chances) = (Fleet::new(Defect::None), 0..);
        fleet.drive(fleet.prepare(NEW).expect("accepted"), |_| chances.next() == Some(point));
        let mut rollout = fleet.prepare(NEW).expect("accepted");
        if !rollout.abort() {
            assert!(point > 40 && rollout.progress().clusters["dev-a"].state() == "done");
            return;
        }
        let outcome = fleet.drive(rollout, |_| false).expect("not killed");
        assert_contained(&fleet, &outcome, "aborted");
        assert!(fleet.serves(DEV_B, OLD));
    }
}

#[test]
fn rollout_refuses_to_start_with_wrong_clusters_or_binaries() {
    let cases: [(fn(&mut Fleet), &str); 7] = [
        (
            |fleet| fleet.policy.clusters[QA].id = Some("other".to_owned()),
            "belongs to cluster qa, not other",
        ),
        (
            |fleet| fleet.policy.clusters[PROD].tag = Some("dev".to_owned()),
            "nodes are tagged production",
        ),
        (|fleet| fleet.policy.clusters[QA].tag = None, "has no ring's tag"),
        (|fleet| fleet.nodes[QA][1].is_running = false, "no node is running on /2"),
        (|fleet| fleet.versions[QA] = 3, "versions 1 to 2, but the cluster is at 3"),
        (|fleet| fleet.versions[QA] = 0, "versions 1 to 2, but the cluster is at 0"),
        (
            |fleet| {
                fleet.drive(fleet.prepare("other").expect("accepted"), |_| true);
            },
            "cluster dev-a is partly upgraded",
        ),
    ];
    for (change, cause) in cases {
        let mut fleet = Fleet::new(Defect::None);
        change(&mut fleet);
        let refusal = fleet.prepare(NEW).err().expect(cause).to_string();
        assert!(refusal.contains(cause), "{refusal}");
    }
}
