//! Validation of READ COMMITTED in storage: the rules are correct, and each is needed.

use model::read_committed::{KeyRule, check_counter, check_exclusion};

/// Checks: I1
#[test]
fn validating_only_the_value_at_lock_time_loses_an_update() {
    for rule in [KeyRule::Versions, KeyRule::ValuesAtEachClaim] {
        assert!(check_counter(rule).expect("no lost update") > 500);
    }
    assert!(check_counter(KeyRule::ValuesAtFirstClaim).is_err());
}

/// Checks: I1
#[test]
fn exclusion_gap_must_grow_when_its_neighbour_is_deleted() {
    assert!(check_exclusion(true).expect("no overlap") > 1_000);
    assert!(check_exclusion(false).is_err());
}
