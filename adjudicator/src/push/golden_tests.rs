//! Wire compatibility of pushed closed timestamps.

use protocol::adjudication::{ClosedTimestamp, PushedClosedTimestamp};
use protocol::journal::Position;
use protocol::{JournalId, Timestamp};

use super::{PushMessage, decode, encode};

#[test]
fn push_messages_match_golden_bytes() {
    let closed =
        ClosedTimestamp { journal: JournalId(130), up_to: Timestamp(131), after: Position(132) };
    let closed = vec![PushedClosedTimestamp { closed, in_flight_up_to: Timestamp(133) }];
    let samples: [(PushMessage, &[u8]); 2] = [
        (PushMessage::Subscribe { delay_nanos: Some(129) }, &[1, 0, 1, 129, 1]),
        (
            PushMessage::Closed { closed_at: Timestamp(129), closed },
            &[1, 1, 129, 1, 1, 130, 1, 131, 1, 132, 1, 133, 1],
        ),
    ];
    for (message, golden) in samples {
        let bytes = encode(&message).expect("encodes");
        assert_eq!(bytes, golden);
        assert_eq!(decode(&bytes).as_ref().and_then(encode), Some(bytes));
    }
}
