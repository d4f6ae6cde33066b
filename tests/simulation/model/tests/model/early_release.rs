//! A row lock passes to its waiter when the holder's commit is decided, and the waiter reads that
//! commit if and only if it becomes durable.

use model::early_release::{Model, Mutation, Violation};

/// Checks: I1
#[test]
fn lock_that_passes_at_the_decision_causes_no_wrong_value_or_abort() {
    for losses in [0, 2] {
        let result = Model { sessions: 3, losses, mutation: None }.check();
        assert!(result.is_ok_and(|runs| runs > 20), "{losses} losses: {result:?}");
    }
}

#[test]
fn model_detects_each_missing_rule_of_the_release_at_the_decision() {
    for (mutation, violation) in [
        (Mutation::ForgetTimestamp, Violation::NeedlessRefusal),
        (Mutation::SkipWaitForStorage, Violation::NeedlessRefusal),
        (Mutation::ReadAppendedWrite, Violation::WrongValue),
        (Mutation::ReleaseWithoutWaiter, Violation::FreeTooEarly),
        (Mutation::KeepUntilDurable, Violation::LateGrant),
    ] {
        let result = Model { sessions: 2, losses: 1, mutation: Some(mutation) }.check();
        assert_eq!(result, Err(violation), "{mutation:?}");
    }
}
