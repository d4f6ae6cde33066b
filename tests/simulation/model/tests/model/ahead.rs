//! Model check of rows that are committed ahead of their transaction. All interleavings must be
//! correct, and leaving out any one rule of the protocol must cause a violation.

use model::ahead::{Model, Mutation, Violation};

/// Checks: D2
#[test]
fn rows_committed_ahead_behave_like_buffered_writes() {
    let committed = Model { mutation: None }.explore();
    assert!(committed.as_ref().is_ok_and(|states| *states > 100), "{committed:?}");
}

#[test]
fn model_checker_catches_each_omitted_rule_for_rows_committed_ahead() {
    for (mutation, expected) in [
        (Mutation::ReadLaterBatches, Violation::WrongRead),
        (Mutation::IgnoreInsertsInBatches, Violation::WrongWriter),
        (Mutation::CommitUpdatesAhead, Violation::WrongWriter),
        (Mutation::CommitAheadUnderSavepoint, Violation::WrongRead),
        (Mutation::RestartAfterBatch, Violation::WrongRead),
    ] {
        let found = Model { mutation: Some(mutation) }.explore().err();
        assert_eq!(found.as_ref().map(|found| found.0), Some(expected), "{mutation:?}: {found:?}");
    }
}
