//! Model check of row locks with a mix of locking and optimistic transactions, leader changes and
//! expired leases.

use model::locks::{Model, Mutation, Plan, Violation};

const LOCKING: [Plan; 3] = [Plan::Locking(&[0, 1]), Plan::Locking(&[0]), Plan::Locking(&[1])];
const MIXED: [Plan; 3] = [Plan::Locking(&[0, 1]), Plan::Locking(&[0]), Plan::Optimistic(&[0, 1])];

fn check(plans: &[Plan], faults: usize, mutation: Option<Mutation>) -> Result<u64, Violation> {
    Model { plans: plans.to_vec(), faults, mutation }.check()
}

/// Row locks prevent lost updates in every interleaving. The model also checks that the locks cause
/// no needless abort.
///
/// Checks: I1
#[test]
fn row_locks_prevent_lost_updates() {
    for (plans, faults) in [(&LOCKING[..], 0), (&LOCKING[..2], 2), (&MIXED[..], 1)] {
        let runs = check(plans, faults, None).expect("no violation");
        assert!(runs > 1_000, "{runs} interleavings of {plans:?}");
    }
}

#[test]
fn row_locks_without_validation_lose_updates_after_faults() {
    let trusts = Some(Mutation::TrustLocks);
    assert!(check(&LOCKING[..2], 0, trusts).is_ok());
    assert_eq!(check(&LOCKING[..2], 1, trusts), Err(Violation::LostUpdate));
    assert_eq!(check(&MIXED, 0, trusts), Err(Violation::LostUpdate));
    assert_eq!(check(&LOCKING, 0, Some(Mutation::IgnoreHorizon)), Err(Violation::NeedlessRefusal));
}

const COLLECTING: [Plan; 2] = [Plan::Collecting(&[0, 1]), Plan::Locking(&[0, 1])];

/// Checks: I1
#[test]
fn collected_locks_cause_no_lost_update_abort_or_deadlock() {
    let alike = [Plan::Collecting(&[0, 1]); 2];
    let mixed = [Plan::Collecting(&[0, 1]), Plan::Collecting(&[1]), Plan::Optimistic(&[0, 1])];
    for (plans, faults) in [(&COLLECTING[..], 1), (&alike[..], 1), (&mixed[..], 0)] {
        let runs = check(plans, faults, None).expect("no violation");
        assert!(runs > 100, "{runs} interleavings of {plans:?}");
    }
}

#[test]
fn model_detects_each_missing_rule_of_collected_locks() {
    for (mutation, violation) in [
        (Mutation::SkipConfirmation, Violation::NeedlessRefusal),
        (Mutation::ValidateFromGrant, Violation::LostUpdate),
        (Mutation::KeepPartialGrant, Violation::Stuck),
        (Mutation::ReleaseBeforeCommit, Violation::NeedlessRefusal),
    ] {
        assert_eq!(check(&COLLECTING, 0, Some(mutation)), Err(violation), "{mutation:?}");
    }
}
