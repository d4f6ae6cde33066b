//! The rules by which READ COMMITTED validates in storage, and that each is needed.

use model::read_committed::{KeyRule, check_counter, check_exclusion};

/// Checks: I1
#[test]
fn an_undone_change_loses_an_update_only_if_two_values_are_compared() {
    for rule in [KeyRule::Versions, KeyRule::ValuesAtEachClaim] {
        assert!(check_counter(rule).expect("no lost update") > 500);
    }
    assert!(check_counter(KeyRule::ValuesAtFirstClaim).is_err());
}

/// Checks: I1
#[test]
fn a_gap_may_lose_its_neighbour_only_if_it_grows() {
    assert!(check_exclusion(true).expect("no overlap") > 1_000);
    assert!(check_exclusion(false).is_err());
}
