//! Wire compatibility of journal streams.

use journal::following::Snapshot;
use journal::{Entries, ReadError};

use super::{Announcements, Open, Request, Streamed};
use crate::golden_tests::binary;
use crate::golden_tests::released::assert_unchanged;

#[test]
fn journal_stream_messages_match_golden_bytes() {
    assert_unchanged(
        "streams",
        &[
            ("announcements", binary::<Announcements>),
            ("open", binary::<Open>),
            ("streamed", binary::<Streamed>),
            ("request", binary::<Request>),
            ("entries", binary::<Result<Entries, ReadError>>),
            ("snapshot", binary::<Snapshot>),
        ],
    );
}
