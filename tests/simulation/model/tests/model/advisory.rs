//! Advisory locks with one row for each owner exclude, and only conflicting grants are refused.

use locks::advisory::Mode::{self, Exclusive, Shared};
use model::advisory::{Model, Mutation, Violation};

fn check(plans: &[&'static [Mode]], mutation: Option<Mutation>) -> Result<u64, Violation> {
    Model { plans: plans.to_vec(), mutation }.check()
}

#[test]
fn advisory_lock_excludes_and_serves_every_session_in_all_interleavings() {
    let scenarios: [&[&'static [Mode]]; 5] = [
        &[&[Shared], &[Shared], &[Shared]],
        &[&[Shared], &[Shared], &[Exclusive]],
        &[&[Exclusive], &[Exclusive]],
        &[&[Shared, Exclusive], &[Shared, Shared]],
        &[&[Exclusive, Shared], &[Shared, Exclusive]],
    ];
    for plans in scenarios {
        let result = check(plans, None);
        assert!(result.is_ok_and(|runs| runs > 1), "{plans:?}: {result:?}");
    }
}

#[test]
fn advisory_lock_model_detects_each_mutation() {
    let unchecked = check(&[&[Shared], &[Exclusive]], Some(Mutation::UncheckedSharedGrant));
    assert_eq!(unchecked, Err(Violation::NoExclusion));
    let upgrade = check(&[&[Shared, Exclusive], &[Shared]], Some(Mutation::UncheckedUpgrade));
    assert_eq!(upgrade, Err(Violation::NoExclusion));
    let one_row = check(&[&[Shared], &[Shared]], Some(Mutation::OneRow));
    assert_eq!(one_row, Err(Violation::NeedlessRefusal));
}
