//! A READ COMMITTED transaction verifies in storage that its locked rows are unchanged. These tests
//! model-check the rules of that verification. The model must find no violation with all rules in
//! place, and must find one if any rule is left out.

use model::read_committed::{KeyRule, check_counter, check_exclusion};

/// To detect a change to a locked row, a commit may compare row versions. It may instead compare
/// the row's current value with both its value when it was locked and its value when it was
/// written. Comparing only with the value at lock time loses an update.
///
/// Checks: I1
#[test]
fn read_committed_validation_prevents_lost_updates() {
    for rule in [KeyRule::Versions, KeyRule::ValuesAtEachClaim] {
        assert!(check_counter(rule).expect("no lost update") > 500);
    }
    assert!(check_counter(KeyRule::ValuesAtFirstClaim).is_err());
}

/// An exclusion constraint validates the key range between a new row and the nearest row below it.
/// If that lower row is deleted, the range must extend to the next one. Otherwise overlapping rows
/// can commit.
///
/// Checks: I1
#[test]
fn exclusion_constraint_holds_when_a_neighbouring_row_is_deleted() {
    assert!(check_exclusion(true).expect("no overlap") > 1_000);
    assert!(check_exclusion(false).is_err());
}
