//! Wire compatibility of the dry run of a recovery.

use super::{PreviewRequest, SurvivorState};
use crate::recovery::golden_tests::released::{assert_unchanged, json};

#[test]
fn preview_messages_match_golden_json() {
    assert_unchanged(
        "preview",
        &[("request", json::<PreviewRequest>), ("response", json::<SurvivorState>)],
    );
}
