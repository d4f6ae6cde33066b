//! Round trips, the documented byte layout, and damaged input.

use super::*;

fn messages() -> Vec<Message<'static>> {
    let row = || vec![Value::Text(b"1"), Value::Null, Value::Unchanged, Value::Binary(&[0, 7])];
    let column = Column { name: "id".into(), is_key: true, type_oid: 23, type_modifier: -1 };
    vec![
        Message::Begin { commit_lsn: Lsn(9), committed_at: -5, xid: 700 },
        Message::Commit { commit_lsn: Lsn(9), end_lsn: Lsn(1 << 40), committed_at: 5 },
        Message::Origin { commit_lsn: Lsn(3), name: "pg_16400" },
        Message::Relation(Relation {
            oid: 16384,
            schema: "public".into(),
            name: "größe".into(),
            identity: ReplicaIdentity::Index,
            columns: vec![column],
        }),
        Message::Type { oid: 16390, schema: "public", name: "mood" },
        Message::Insert { relation: 16384, new: row() },
        Message::Update { relation: 16384, old: None, new: row() },
        Message::Update { relation: 16384, old: Some(OldRow::Full(row())), new: row() },
        Message::Delete { relation: 16384, old: OldRow::Key(row()) },
        Message::Truncate { relations: vec![1, 2], cascade: false, restart_identity: true },
        Message::Logical { is_transactional: true, lsn: Lsn(4), prefix: "p", content: b"\0x" },
    ]
}

fn encoded(message: &Message<'_>) -> Vec<u8> {
    let mut bytes = Vec::new();
    message.encode(&mut bytes);
    bytes
}

#[test]
fn messages_round_trip() {
    for message in messages() {
        assert_eq!(Message::decode(&encoded(&message)), Ok(message));
    }
}

#[test]
fn update_has_the_documented_layout() {
    let old = Some(OldRow::Key(vec![Value::Text(b"1"), Value::Null]));
    let update =
        Message::Update { relation: 258, old, new: vec![Value::Text(b"2"), Value::Unchanged] };
    assert_eq!(encoded(&update), b"U\0\0\x01\x02K\0\x02t\0\0\0\x011nN\0\x02t\0\0\0\x012u");
}

#[test]
fn damaged_messages_are_errors_or_other_messages() {
    for message in messages() {
        let bytes = encoded(&message);
        for at in 0..bytes.len() {
            assert_eq!(Message::decode(&bytes[..at]), Err(DecodeError::Truncated));
            for byte in 0..=u8::MAX {
                let mut damaged = bytes.clone();
                damaged[at] = byte;
                if let Ok(other) = Message::decode(&damaged) {
                    assert_eq!(encoded(&other).len(), damaged.len());
                }
            }
        }
        assert_eq!(Message::decode(&[&bytes[..], &[0]].concat()), Err(DecodeError::TrailingBytes));
    }
}

#[test]
fn stream_messages_round_trip() {
    for message in [
        SenderMessage::XLogData { start: Lsn(1), end: Lsn(2), sent_at: 3, data: b"B" },
        SenderMessage::Keepalive { end: Lsn(2), sent_at: 3, reply_requested: true },
    ] {
        let mut bytes = Vec::new();
        message.encode(&mut bytes);
        assert_eq!(SenderMessage::decode(&bytes), Ok(message));
        assert_eq!(SenderMessage::decode(&bytes[..12]), Err(DecodeError::Truncated));
    }
    let status = StatusUpdate { written: Lsn(3), flushed: Lsn(2), ..StatusUpdate::default() };
    for message in
        [ReceiverMessage::Status(status), ReceiverMessage::HotStandbyFeedback { sent_at: 1 }]
    {
        let mut bytes = Vec::new();
        message.encode(&mut bytes);
        assert_eq!(ReceiverMessage::decode(&bytes), Ok(message));
    }
}

#[test]
fn lsn_text_round_trips_and_rejects_other_text() {
    assert_eq!("16/b374D848".parse(), Ok(Lsn(0x16_B374_D848)));
    assert_eq!(Lsn(0x16_0000_0048).to_string(), "16/48");
    for text in ["", "1", "/1", "1/", "+1/1", "1/1/1", "000000001/1", " 1/1"] {
        assert_eq!(text.parse::<Lsn>(), Err(InvalidLsn), "{text}");
    }
}
