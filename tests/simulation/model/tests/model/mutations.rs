//! Tests the model checker itself: each adjudicator rule is disabled in turn, and the property that
//! depends on it must fail.
#![allow(clippy::print_stdout)]

use adjudicator::Mutation;
use model::{Property, explore, scenarios};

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
fn dropped_fence_is_caught_as_lost_update() {
    caught_in("ring, time", Mutation::DropFence, &[Property::I1]);
}

#[test]
fn forgotten_floor_is_caught() {
    caught_in(
        "ring, crash",
        Mutation::ForgetFloor,
        &[Property::I1, Property::I2, Property::F2, Property::D2],
    );
}

#[test]
fn ignored_tau_max_is_caught_as_lost_update() {
    caught_in("ring, time", Mutation::IgnoreTauMax, &[Property::I1]);
}

#[test]
fn acknowledgement_before_durable_is_caught() {
    caught_in("ring, time", Mutation::AcknowledgeBeforeDurable, &[Property::D1]);
}

#[test]
fn abort_on_lost_decision_is_caught_as_lost_update() {
    caught_in("ring, time", Mutation::AbortOnLostDecision, &[Property::I1]);
}

#[test]
fn reused_timestamp_is_caught() {
    caught_in("ring, close", Mutation::ReuseTimestamp, &[Property::I1, Property::I2, Property::F2]);
}

#[test]
fn skipped_write_check_is_caught_as_lost_update() {
    caught_in("ring, time", Mutation::SkipWriteCheck, &[Property::I1]);
}

#[test]
fn closing_above_the_ceiling_is_caught_after_a_failover() {
    caught_in("late, crash", Mutation::CloseAboveCeiling, &[Property::F2]);
}

#[test]
fn closing_over_appends_in_flight_is_caught() {
    caught_in("ring, close", Mutation::CloseOverInFlight, &[Property::I2]);
}

#[test]
fn forgotten_outcomes_are_caught_as_double_commit() {
    caught_in(
        "ring, duplicate",
        Mutation::ForgetOutcomes,
        &[Property::D2, Property::D1, Property::A1],
    );
}

/// A successor that refuses a repeated request as below its floor must not release the
/// participants' fences, because its predecessor may have committed the transaction.
#[test]
fn abort_without_authority_is_caught_as_lost_update() {
    caught_in("pair, retry", Mutation::AbortWithoutAuthority, &[Property::I1]);
}

#[test]
fn commit_below_a_pushed_closed_timestamp_is_caught() {
    caught_in("pair, push", Mutation::ForgetPushedTimestamp, &[Property::I2, Property::F2]);
}
