//! How a commit carries its notifications.
//!
//! They form one *record*: the transaction id, the sender's process id, the database, and then each
//! channel and payload. The record is written as [markers](commit::export_markers), which are deletions
//! with the data in their keys. Storage collects those with the row versions of their time.
//!
//! ```text
//!  index prefix ‖ row id (16) ‖ number of the part (4) ‖ part of the record
//! ```

use bytes::{BufMut, Bytes, BytesMut};
use protocol::TransactionId;
use protocol::key::{NOTIFICATION_TABLE, PREFIX_BYTES, PRIMARY_INDEX, prefix};
use protocol::run::DecidedRun;
use protocol::transaction::Write;
use types::Oid;

use super::Notification;

const PART_BYTES: usize = 2_048;
const TRANSACTION_ID_BYTES: usize = 16;

/// A unique id, which begins with the big-endian timestamp at which it was generated.
pub type RowId = [u8; 16];

/// The session that sends a transaction's notifications.
#[derive(Clone, Copy)]
pub struct Sender {
    pub transaction: TransactionId,
    pub process_id: i32,
    pub database: Oid,
}

/// The prefix of all keys.
pub fn key_prefix() -> [u8; PREFIX_BYTES] {
    prefix(NOTIFICATION_TABLE, PRIMARY_INDEX)
}

pub fn key(id: RowId) -> Bytes {
    [&key_prefix()[..], &id].concat().into()
}

/// Encodes one notification for [`writes`].
pub fn encode(channel: &str, payload: &str) -> Bytes {
    let mut bytes = BytesMut::new();
    for text in [channel, payload] {
        bytes.put_u32(u32::try_from(text.len()).expect("names and payloads are short"));
        bytes.put_slice(text.as_bytes());
    }
    bytes.freeze()
}

/// The writes that send the `encoded` notifications, in key order.
pub fn writes<'a>(
    id: RowId,
    sender: Sender,
    encoded: impl IntoIterator<Item = &'a Bytes>,
) -> Vec<Write> {
    let mut record = BytesMut::new();
    record.put_slice(sender.transaction.0.as_bytes());
    record.put_i32(sender.process_id);
    record.put_u32(sender.database);
    encoded.into_iter().for_each(|one| record.put_slice(one));
    let key = key(id);
    let marker = |(part, number): (&[u8], u32)| {
        let key = [&key[..], &number.to_be_bytes(), part].concat().into();
        Write { key, value: None, class: None }
    };
    record.chunks(PART_BYTES).zip(0..).map(marker).collect()
}

/// The record of a commit, if it has one.
pub(super) fn record_of(writes: &DecidedRun) -> Option<Vec<u8>> {
    let (start, mut record) = (key_prefix(), Vec::new());
    for write in writes.system_writes() {
        let Some(rest) = write.key.strip_prefix(&start[..]) else { continue };
        // A shorter key is not a marker.
        record.extend_from_slice(rest.get(size_of::<RowId>() + size_of::<u32>()..).unwrap_or(&[]));
    }
    (!record.is_empty()).then_some(record)
}

/// The database and the notifications of a record; `None` if it is malformed.
pub(super) fn decode(record: &[u8]) -> Option<(Oid, Vec<Notification>)> {
    fn text(rest: &mut &[u8]) -> Option<String> {
        let (length, after) = rest.split_first_chunk()?;
        let (text, after) = after.split_at_checked(u32::from_be_bytes(*length) as usize)?;
        *rest = after;
        String::from_utf8(text.to_vec()).ok()
    }
    let (process_id, rest) = record.get(TRANSACTION_ID_BYTES..)?.split_first_chunk()?;
    let (database, mut rest) = rest.split_first_chunk()?;
    let (process_id, mut notifications) = (i32::from_be_bytes(*process_id), Vec::new());
    while !rest.is_empty() {
        let (channel, payload) = (text(&mut rest)?, text(&mut rest)?);
        notifications.push(Notification { process_id, channel, payload });
    }
    Some((Oid::from_be_bytes(*database), notifications))
}

#[cfg(test)]
pub(super) mod tests {
    use protocol::transaction::DecidedWrite;

    use super::*;

    pub fn decided(writes: Vec<Write>) -> DecidedRun {
        writes.into_iter().map(|Write { key, value, .. }| DecidedWrite { key, value }).collect()
    }

    #[test]
    fn notification_record_round_trips_and_rejects_truncation() {
        let sent = [("a", String::new()), ("ä", "x".repeat(3 * PART_BYTES))];
        let encoded: Vec<_> = sent.iter().map(|(channel, text)| encode(channel, text)).collect();
        let expected = sent.map(|(channel, payload)| Notification {
            process_id: 9,
            channel: channel.to_owned(),
            payload,
        });
        let transaction = TransactionId(uuid::Uuid::from_u128(7));
        let sender = Sender { transaction, process_id: 9, database: 5 };
        let id = (3_u128 << 64).to_be_bytes();
        let record = record_of(&decided(writes(id, sender, &encoded))).expect("a record");
        assert_eq!(decode(&record), Some((5, expected.to_vec())));
        assert_eq!(decode(&record[..record.len() - 1]), None);
        for value in [Some(record.into()), None] {
            let row = Write { key: key(id), value, class: None };
            assert_eq!(record_of(&decided(vec![row])), None);
        }
    }
}
