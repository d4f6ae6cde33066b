//! Tests the model checker itself: each adjudicator rule is disabled in turn, and the property that
//! depends on it must fail.
#![allow(clippy::print_stdout)]

use adjudicator::Mutation;
use model::{Bug, Property, explore, scenarios};

const MAX_STATES: usize = 1_500_000;

/// Searches the scenarios whose names start with `name` until one shows an expected violation.
fn caught_in(name: &str, mutation: Mutation, expected: &[Property]) {
    for scenario in scenarios::all().into_iter().filter(|one| one.name.starts_with(name)) {
        let report = explore(&scenario.world(Some(mutation)), MAX_STATES);
        if let Some((violation, path)) = &report.found {
            println!(
                "{mutation:?} in \"{}\" after {} states, {} steps deep: {violation}",
                scenario.name,
                report.states,
                path.len()
            );
            assert!(expected.contains(&violation.property), "{}", report.trace());
            return;
        }
    }
    panic!("{mutation:?} was not detected");
}

#[test]
fn model_checker_catches_a_dropped_vote_fence() {
    caught_in("ring, time", Mutation::DropFence, &[Property::I1]);
}

#[test]
fn model_checker_catches_a_new_leader_that_accepts_too_old_snapshots() {
    caught_in(
        "ring, crash",
        Mutation::ForgetFloor,
        &[Property::I1, Property::I2, Property::F2, Property::D2],
    );
}

#[test]
fn model_checker_catches_a_commit_above_tau_max() {
    caught_in("ring, time", Mutation::IgnoreTauMax, &[Property::I1]);
}

#[test]
fn model_checker_catches_a_commit_acknowledged_before_it_is_durable() {
    caught_in("ring, time", Mutation::AcknowledgeBeforeDurable, &[Property::D1]);
}

#[test]
fn model_checker_catches_a_shard_that_treats_a_lost_commit_decision_as_an_abort() {
    caught_in("ring, time", Mutation::AbortOnLostDecision, &[Property::I1]);
}

#[test]
fn model_checker_catches_a_reused_commit_timestamp() {
    caught_in("ring, close", Mutation::ReuseTimestamp, &[Property::I1, Property::I2, Property::F2]);
}

#[test]
fn model_checker_catches_a_skipped_write_conflict_check() {
    caught_in("ring, time", Mutation::SkipWriteCheck, &[Property::I1]);
}

#[test]
fn model_checker_catches_a_closed_timestamp_above_the_ceiling() {
    caught_in("late, crash", Mutation::CloseAboveCeiling, &[Property::F2]);
}

#[test]
fn model_checker_catches_a_closed_timestamp_that_ignores_pending_appends() {
    caught_in("ring, close", Mutation::CloseOverInFlight, &[Property::I2]);
}

#[test]
fn model_checker_catches_forgotten_commit_outcomes() {
    caught_in(
        "ring, duplicate",
        Mutation::ForgetOutcomes,
        &[Property::D2, Property::D1, Property::A1],
    );
}

/// A new leader may refuse a retried multi-shard commit because the transaction's snapshot is too
/// old. In that case the new leader must not tell the other shards to unfence the transaction's
/// keys, because the previous leader may have committed the transaction.
#[test]
fn model_checker_catches_a_new_leader_aborting_its_predecessors_commit() {
    caught_in("pair, retry", Mutation::AbortWithoutAuthority, &[Property::I1]);
}

#[test]
fn model_checker_catches_a_commit_below_an_announced_closed_timestamp() {
    caught_in("pair, push", Mutation::ForgetPushedTimestamp, &[Property::I2, Property::F2]);
}

/// The property that a bug of the journals violates in the scenario `name`.
fn violated_by(bug: Bug, name: &str) -> Option<Property> {
    let scenario = scenarios::all().into_iter().find(|one| one.name == name).expect("a scenario");
    let report = explore(&scenario.world(None).with_bug(bug), MAX_STATES);
    report.found.map(|(violation, _)| violation.property)
}

#[test]
fn model_checker_catches_a_journal_that_acknowledges_before_a_quorum() {
    assert_eq!(violated_by(Bug::AcknowledgeBeforeQuorum, "pair, crash"), Some(Property::D1));
}

#[test]
fn model_checker_catches_a_journal_that_accepts_a_deposed_leader() {
    assert_eq!(violated_by(Bug::DeposedLeaderAppends, "pair, stale leader"), Some(Property::I2));
}
