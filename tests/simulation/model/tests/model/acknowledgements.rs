//! Model checks of early acknowledgement. A coordinator may acknowledge a commit as soon as the
//! journal has delivered it to the coordinator's node, before the shard's leader replies. Every
//! interleaving must uphold the guarantees. If the coordinator skips commit wait, some interleaving
//! must violate one.

use model::{Action, Bug, Property, World, explore, scenarios};
use protocol::transaction::Outcome;

const MAX_STATES: usize = 1_500_000;

/// Checks: L1, D1, D2, I1, A1
#[test]
fn acknowledging_a_commit_on_journal_delivery_violates_no_invariant() {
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
fn model_checker_catches_an_early_acknowledgement_that_skips_commit_wait() {
    let report = explore(&lone_commit().with_bug(Bug::SkipCommitWait), MAX_STATES);
    let found = report.found.as_ref().map(|(violation, _)| violation.property);
    assert_eq!(found, Some(Property::L1), "{}", report.trace());
}

/// The journal entry must be durable and delivered, and its commit timestamp must be in the past.
#[test]
fn coordinator_can_acknowledge_a_commit_before_the_adjudicator_replies() {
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
