//! Wire compatibility of forwarded drain commands.

use super::{Request, Response};
use crate::golden_tests::binary;
use crate::golden_tests::released::assert_unchanged;

#[test]
fn drain_messages_match_golden_bytes() {
    assert_unchanged("drain", &[("request", binary::<Request>), ("response", binary::<Response>)]);
}
