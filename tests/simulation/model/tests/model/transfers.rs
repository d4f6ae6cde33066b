//! Model checks of planned leader transfers: the properties hold in every interleaving, and
//! disabling any one rule of the transfer violates a property.

use adjudicator::Mutation;
use model::{Property, explore, scenarios};

const MAX_STATES: usize = 500_000;

/// Checks: I1, I2, F2, A1
#[test]
fn leader_transfers_uphold_the_commit_protocols_safety_properties() {
    for scenario in scenarios::transfers() {
        let report = explore(&scenario.world(None), MAX_STATES);
        assert!(report.found.is_none(), "{}: {}", scenario.name, report.trace());
        assert!(report.exhausted, "{}: more than {MAX_STATES} states", scenario.name);
    }
}

#[test]
fn model_checker_catches_each_omitted_rule_for_leader_transfers() {
    for (name, mutation, expected) in [
        ("vote, transfer", Mutation::HandOverOpenVotes, &[Property::I1][..]),
        ("late, transfer", Mutation::AdoptAtAnyPosition, &[Property::I1, Property::I2]),
        ("lone, transfer, crash", Mutation::AdoptFromAnyTerm, &[Property::F2]),
    ] {
        let scenario = scenarios::transfers().into_iter().find(|one| one.name == name);
        let report = explore(&scenario.expect("a scenario").world(Some(mutation)), MAX_STATES);
        let found = report.found.as_ref().map(|(violation, _)| violation.property);
        assert!(found.is_some_and(|found| expected.contains(&found)), "{mutation:?}: {found:?}");
    }
}
