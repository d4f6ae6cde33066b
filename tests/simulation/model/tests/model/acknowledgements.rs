//! Commits that are acknowledged from a delivery on the coordinator's node: every interleaving
//! upholds the properties, and the commit wait is needed.

use model::{Action, Property, World, explore, scenarios};
use protocol::transaction::Outcome;

const MAX_STATES: usize = 1_500_000;

/// Checks: L1, D1, D2, I1, A1
#[test]
fn acknowledgement_from_a_delivery_upholds_the_commit_protocols_safety_properties() {
    for scenario in scenarios::acknowledgements() {
        let report = explore(&scenario.world(None), MAX_STATES);
        assert!(report.found.is_none(), "{}: {}", scenario.name, report.trace());
        assert!(report.exhausted, "{}: more than {MAX_STATES} states", scenario.name);
    }
}

fn lone_commit() -> World {
    let scenario = scenarios::acknowledgements().into_iter().find(|one| one.name == "lone");
    scenario.expect("a scenario").world(None)
}

#[test]
fn acknowledgement_from_a_delivery_without_the_commit_wait_is_caught() {
    let report = explore(&lone_commit().without_commit_wait(), MAX_STATES);
    let found = report.found.as_ref().map(|(violation, _)| violation.property);
    assert_eq!(found, Some(Property::L1), "{}", report.trace());
}

#[test]
fn delivery_acknowledges_a_commit_before_the_leader_has_replied() {
    let mut world = lone_commit();
    let acknowledge = Action::AcknowledgeDelivery { transaction: 0 };
    while world.committed().next().is_none() {
        let mut actions = Vec::new();
        world.actions(&mut actions);
        assert!(!actions.contains(&acknowledge), "the entry is not durable yet");
        world.perform(&actions[0]);
    }
    assert!(!world.perform(&acknowledge), "the commit timestamp is in the future");
    world.perform(&Action::Time);
    assert!(world.perform(&acknowledge));
    let transaction = &world.transactions[0];
    assert!(matches!(transaction.reported, Some(Outcome::Committed { .. })));
    assert!(transaction.replied.is_empty());
}
