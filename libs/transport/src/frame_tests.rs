//! Golden bytes of every frame and handshake message, and tests of invalid input.

use bytes::{Bytes, BytesMut};

use crate::config::Class;
use crate::frame::{FailureCode, Frame, FrameError};
use crate::hello::{Hello, HelloReply, Identity, RejectCode};

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// These bytes are the wire format: changing them requires a new protocol version.
#[test]
fn frames_match_golden_bytes() {
    let body = Bytes::from_static(b"ab");
    let reason = "no".to_owned();
    let golden = [
        (
            Frame::Request { id: 1, service: 2, timeout_ms: 3, body: body.clone() },
            "1100000001010000000000000002000300000061 62",
        ),
        (Frame::Response { id: 1, body: body.clone() }, "0b00000002010000000000000061 62"),
        (
            Frame::Failure { id: 1, code: FailureCode::Failed, reason: reason.clone() },
            "0c000000030100000000000000016e6f",
        ),
        (
            Frame::Failure { id: 1, code: FailureCode::Overloaded, reason: String::new() },
            "0a00000003010000000000000002",
        ),
        (
            Frame::Failure { id: 1, code: FailureCode::NoService, reason: String::new() },
            "0a00000003010000000000000003",
        ),
        (
            Frame::Failure { id: 1, code: FailureCode::Deadline, reason: String::new() },
            "0a00000003010000000000000004",
        ),
        (Frame::Notice { service: 2, body: body.clone() }, "0d00000004000000000000000002006162"),
        (Frame::Ping { id: 1 }, "09000000050100000000000000"),
        (Frame::Pong { id: 1 }, "09000000060100000000000000"),
        (
            Frame::Open { id: 1, service: 2, body: body.clone() },
            "0d00000007010000000000000002006162",
        ),
        (Frame::Segment { bytes: 2, body: body.clone() }, "0b0000000c02000000000000006162"),
        (Frame::Data { id: 1, body }, "0b0000000801000000000000006162"),
        (Frame::End { id: 1 }, "09000000090100000000000000"),
        (Frame::Reset { id: 1, reason }, "0b0000000a01000000000000006e6f"),
        (Frame::Window { id: 1, bytes: 258 }, "0d0000000b010000000000000002010000"),
    ];
    for (frame, expected) in golden {
        let mut bytes = BytesMut::new();
        frame.encode(&mut bytes);
        assert_eq!(hex(&bytes), expected.replace(' ', ""), "{frame:?}");
        // Decode byte by byte, as from a slow sender.
        let mut arrived = BytesMut::new();
        for byte in &bytes[..bytes.len() - 1] {
            arrived.extend_from_slice(&[*byte]);
            assert_eq!(Frame::decode(&mut arrived, 1000), Ok(None));
        }
        arrived.extend_from_slice(&bytes[bytes.len() - 1..]);
        assert_eq!(Frame::decode(&mut arrived, 1000), Ok(Some(frame)));
        assert!(arrived.is_empty());
    }
}

#[test]
fn invalid_frames_are_rejected() {
    let decode = |bytes: &[u8]| Frame::decode(&mut BytesMut::from(bytes), 1000);
    assert_eq!(
        decode(&[0xff; 20]),
        Err(FrameError::TooLarge { bytes: u32::MAX as usize, max: 1000 })
    );
    assert_eq!(decode(&[1, 0, 0, 0, 5]), Err(FrameError::Malformed { kind: 0 }));
    let with_kind = |kind: u8| {
        let mut bytes = [0; 13];
        bytes[0] = 9;
        bytes[4] = kind;
        decode(&bytes)
    };
    assert_eq!(with_kind(99), Err(FrameError::UnknownKind { kind: 99 }));
    for short in [1, 3, 4, 7, 11] {
        assert_eq!(with_kind(short), Err(FrameError::Malformed { kind: short }));
    }
    // A ping with a trailing byte.
    assert_eq!(
        decode(&[10, 0, 0, 0, 5, 0, 0, 0, 0, 0, 0, 0, 0, 7]),
        Err(FrameError::Malformed { kind: 5 })
    );
}

/// The binary layout of the hello, the first message of a connection, must never change.
#[test]
fn node_handshake_hello_matches_golden_bytes_and_ignores_trailing_fields() {
    let hello =
        Hello { oldest: 1, newest: 2, class: Class::Journal, cluster: [7; 16], from: 3, to: 4 };
    let bytes = hello.encode();
    let expected = format!(
        "29000000514e5450 01000200 02 {} 0300000000000000 0400000000000000",
        "07".repeat(16)
    );
    assert_eq!(hex(&bytes), expected.replace(' ', ""));
    let mut longer = bytes[4..].to_vec();
    longer.extend_from_slice(b"from the future");
    assert_eq!(Hello::decode(&longer), Some(hello));
    assert_eq!(Hello::decode(&longer[..10]), None);
    let accepted = HelloReply::Accepted { version: 2, node: 4 };
    assert_eq!(hex(&accepted.encode()), "0f000000514e54500002000400000000000000");
    let rejected = HelloReply::Rejected { code: RejectCode::Cluster, reason: "no".into() };
    assert_eq!(hex(&rejected.encode()), "08000000514e545001026e6f");
    for reply in [accepted, rejected] {
        assert_eq!(HelloReply::decode(&reply.encode()[4..]), Some(reply));
    }
}

#[test]
fn handshake_needs_a_common_version_and_matching_identities() {
    let identity = |node, oldest, newest| Identity { cluster: [1; 16], node, oldest, newest };
    let hello = |oldest, newest| Hello {
        oldest,
        newest,
        class: Class::Control,
        cluster: [1; 16],
        from: 2,
        to: 1,
    };
    let here = identity(1, 1, 2);
    let reject_code = |hello: &Hello| match here.reply_to(hello) {
        HelloReply::Rejected { code, .. } => Some(code),
        HelloReply::Accepted { .. } => None,
    };
    assert_eq!(here.reply_to(&hello(2, 3)), HelloReply::Accepted { version: 2, node: 1 });
    assert_eq!(here.reply_to(&hello(1, 1)), HelloReply::Accepted { version: 1, node: 1 });
    assert_eq!(reject_code(&hello(3, 4)), Some(RejectCode::Version));
    assert_eq!(reject_code(&hello(0, 0)), Some(RejectCode::Version));
    assert_eq!(reject_code(&Hello { cluster: [2; 16], ..hello(1, 2) }), Some(RejectCode::Cluster));
    assert_eq!(reject_code(&Hello { to: 9, ..hello(1, 2) }), Some(RejectCode::Node));
    assert_eq!(reject_code(&Hello { from: 1, ..hello(1, 2) }), Some(RejectCode::Node));
}
