//! A READ COMMITTED transaction verifies in storage that its locked rows are unchanged. These tests
//! model-check the rules of that verification. The model must find no violation with all rules in
//! place, and must find one if any rule is left out.

use model::read_committed::{KeyRule, check_counter, check_exclusion};

/// Checks: I1
#[test]
fn read_committed_loses_an_update_if_it_validates_only_the_value_at_lock_time() {
    for rule in [KeyRule::Versions, KeyRule::ValuesAtEachClaim] {
        assert!(check_counter(rule).expect("no lost update") > 500);
    }
    assert!(check_counter(KeyRule::ValuesAtFirstClaim).is_err());
}

/// Checks: I1
#[test]
fn exclusion_validation_must_widen_its_range_when_the_adjacent_row_is_deleted() {
    assert!(check_exclusion(true).expect("no overlap") > 1_000);
    assert!(check_exclusion(false).is_err());
}
