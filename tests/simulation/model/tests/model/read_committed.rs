//! A READ COMMITTED transaction verifies in storage that its locked rows are unchanged. These tests
//! model-check the rules of that verification. The model must find no violation with all rules in
//! place, and must find one if any rule is left out.

use model::read_committed::{KeyRule, check_counter, check_exclusion};

/// Validation may compare row versions, or the row's values at both lock time and write time.
/// Comparing only the value at lock time loses an update.
///
/// Checks: I1
#[test]
fn read_committed_validation_prevents_lost_updates() {
    for rule in [KeyRule::Versions, KeyRule::ValuesAtEachClaim] {
        assert!(check_counter(rule).expect("no lost update") > 500);
    }
    assert!(check_counter(KeyRule::ValuesAtFirstClaim).is_err());
}

/// Validation must widen its key range when the adjacent row is deleted; otherwise rows can
/// overlap.
///
/// Checks: I1
#[test]
fn exclusion_constraint_holds_when_a_neighbouring_row_is_deleted() {
    assert!(check_exclusion(true).expect("no overlap") > 1_000);
    assert!(check_exclusion(false).is_err());
}
