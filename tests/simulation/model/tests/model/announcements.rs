//! Statements that announce all their rows with one request wait for conflicting rows and for no others.

use model::announcements::{Model, Mutation, Row, Violation};

const fn row(group: u8, slot: u8) -> Row {
    Row { group, slot }
}

const FIRST: &[Row] = &[row(1, 0), row(2, 4)];
/// Only its second row conflicts with `FIRST`.
const SECOND: &[Row] = &[row(1, 8), row(2, 5)];
/// It conflicts with `SECOND` alone.
const THIRD: &[Row] = &[row(2, 6)];
/// It shares groups and slots with the others, and conflicts with none.
const APART: &[Row] = &[row(1, 4), row(2, 0)];

fn check(
    statements: &[&'static [Row]],
    may_lose_locks: bool,
    mutation: Option<Mutation>,
) -> Result<u64, Violation> {
    Model { statements: statements.to_vec(), may_lose_locks, mutation }.check()
}

#[test]
fn collected_announcements_cause_no_conflicting_rows_abort_or_needless_restart() {
    for (statements, may_lose_locks) in [
        (&[FIRST, SECOND, THIRD][..], false),
        (&[FIRST, SECOND, APART][..], false),
        (&[FIRST, FIRST][..], true),
        (&[FIRST, SECOND][..], true),
    ] {
        let result = check(statements, may_lose_locks, None);
        assert!(result.is_ok_and(|runs| runs > 20), "{statements:?}: {result:?}");
    }
}

#[test]
fn model_detects_each_missing_rule_of_collected_announcements() {
    for mutation in
        [Mutation::AcquireAsRowLocks, Mutation::AnnounceFirstRow, Mutation::IgnoreHorizon]
    {
        let result = check(&[FIRST, SECOND], false, Some(mutation));
        assert_eq!(result, Err(Violation::NeedlessRefusal), "{mutation:?}");
    }
    let keeps = Some(Mutation::KeepAnnouncements);
    assert_eq!(check(&[FIRST, SECOND, THIRD], false, keeps), Err(Violation::Stuck));
    let trusts = Some(Mutation::TrustAnnouncements);
    assert!(check(&[FIRST, SECOND], false, trusts).is_ok());
    assert_eq!(check(&[FIRST, SECOND], true, trusts), Err(Violation::ConflictingRows));
}
