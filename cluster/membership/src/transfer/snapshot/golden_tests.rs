//! Wire compatibility of the request for a storage snapshot.

use super::Request;
use crate::golden_tests::binary;
use crate::golden_tests::released::assert_unchanged;

#[test]
fn snapshot_request_matches_golden_bytes() {
    assert_unchanged("snapshot", &[("request", binary::<Request>)]);
}
