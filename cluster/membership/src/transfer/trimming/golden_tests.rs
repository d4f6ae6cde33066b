//! Wire compatibility of the reports of durable and retained journal positions.

use super::{DurablePositions, Positions, Report};
use crate::golden_tests::recoded;
use crate::golden_tests::released::assert_unchanged;

fn recode(sent: &[u8]) -> Result<Vec<u8>, String> {
    Ok(Report::decode(sent)?.encode().into())
}

#[test]
fn trim_reports_match_golden_bytes() {
    assert_unchanged(
        "trimming",
        &[
            ("durable", |golden, value| recoded::<DurablePositions>(golden, value, recode)),
            ("retained", |golden, value| {
                recoded::<(DurablePositions, Positions)>(golden, value, recode)
            }),
        ],
    );
}
