//! Wire compatibility of the comparison of replicas.

use super::{Request, Timed};
use crate::golden_tests::binary;
use crate::golden_tests::released::assert_unchanged;

#[test]
fn comparison_messages_match_golden_bytes() {
    assert_unchanged("comparison", &[("request", binary::<Request>), ("digest", binary::<Timed>)]);
}
