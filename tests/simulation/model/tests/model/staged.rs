//! Model checks of large transactions and of revalidation. A transaction that revalidates looks for
//! conflicts in storage instead of in the adjudicator's conflict history. The tests check that
//! every interleaving is correct, and that omitting any one rule of the protocol causes a
//! violation.

use model::staged::{Model, Mutation, Plan, Violation};

const fn small(writes: u8, locks: u8) -> Plan {
    Plan { is_large: false, inserts: false, writes, locks }
}

const fn large(writes: u8, locks: u8) -> Plan {
    Plan { is_large: true, inserts: false, writes, locks }
}

const fn inserting(writes: u8, locks: u8) -> Plan {
    Plan { is_large: true, inserts: true, writes, locks }
}

const SCENARIOS: [[Plan; 3]; 5] = [
    [large(0b11, 0), small(0b01, 0), small(0b11, 0)],
    [large(0b01, 0b10), small(0b10, 0), small(0, 0b01)],
    [large(0b01, 0), small(0b10, 0), small(0, 0b10)],
    [large(0b11, 0), large(0b01, 0), small(0, 0)],
    [large(0b01, 0b10), large(0b10, 0), small(0, 0)],
];

const INSERTS: [[Plan; 3]; 3] = [
    [inserting(0b11, 0), small(0b01, 0), small(0, 0b10)],
    [inserting(0b01, 0), inserting(0b01, 0), small(0, 0)],
    [inserting(0b01, 0b10), large(0b01, 0), small(0, 0)],
];

/// Scenarios with three and a half million states. They are explored only if `MODEL_LARGE` is set.
const LONG_SCENARIOS: [[Plan; 3]; 3] = [
    [large(0b11, 0), large(0b01, 0), small(0b10, 0)],
    [large(0b01, 0b10), large(0b10, 0), small(0b01, 0)],
    [large(0b01, 0), large(0b10, 0), large(0b11, 0)],
];

/// Checks: D2, I1
#[test]
fn large_transactions_are_atomic_and_isolated_and_leave_nothing_behind() {
    let long = std::env::var_os("MODEL_LARGE").map(|_| LONG_SCENARIOS);
    for plans in SCENARIOS.into_iter().chain(INSERTS).chain(long.into_iter().flatten()) {
        let states = Model { plans, mutation: None }.explore();
        assert!(states.as_ref().is_ok_and(|states| *states > 1_000), "{plans:?}: {states:?}");
    }
}

#[test]
fn model_checker_catches_each_omitted_rule_for_large_transactions() {
    for (mutation, expected) in [
        (Mutation::NoFence, Violation::MissedConflict),
        (Mutation::IgnorePrepared, Violation::MissedConflict),
        (Mutation::PrepareBesideAnother, Violation::MissedConflict),
        (Mutation::WriteBeforeResolve, Violation::WrongRead),
        (Mutation::PublishBeforeResolve, Violation::WrongRead),
        (Mutation::SkipComparison, Violation::MissedConflict),
        (Mutation::NoLockLog, Violation::MissedConflict),
        (Mutation::IgnorePublishedLocks, Violation::MissedConflict),
        (Mutation::PublishAfterAbort, Violation::WrongRead),
        (Mutation::ResolveTwice, Violation::WrongRead),
    ] {
        let explore = |plans| Model { plans, mutation: Some(mutation) }.explore().err();
        let found = SCENARIOS.into_iter().find_map(explore);
        assert_eq!(found.as_ref().map(|found| found.0), Some(expected), "{mutation:?}: {found:?}");
    }
}

#[test]
fn model_checker_catches_each_omitted_rule_for_rows_inserted_in_place() {
    use Mutation::{InsertAfterAbort, ShowInserted, UndoUnvalidated, WriteBeforeUndo};
    for mutation in [ShowInserted, UndoUnvalidated, InsertAfterAbort, WriteBeforeUndo] {
        let found = Model { plans: INSERTS[0], mutation: Some(mutation) }.explore().err();
        assert_eq!(found.map(|found| found.0), Some(Violation::WrongRead), "{mutation:?}");
    }
}
