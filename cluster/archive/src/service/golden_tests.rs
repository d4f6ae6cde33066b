//! Wire compatibility of backup status reports.

#[path = "../../../../tests/golden/messages.rs"]
mod released;

use self::released::{assert_unchanged, json};
use super::Report;

#[test]
fn backup_report_matches_golden_json() {
    assert_unchanged("backup", &[("report", json::<Option<Report>>)]);
}
