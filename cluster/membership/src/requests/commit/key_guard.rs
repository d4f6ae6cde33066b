//! Checks the length of a transaction's keys, before the transaction is sent to a journal.

use protocol::key::MAXIMUM_ENCODED_KEY_BYTES;
use protocol::transaction::{CommitRequest, Refusal};

/// Refuses a commit request that would store too long a key. Such a key may be deleted, because
/// stored data can have one.
pub fn check(request: &CommitRequest) -> Result<(), Refusal> {
    let written = request.writes.iter().filter(|write| write.value.is_some());
    let changed = request.row_deltas.iter().map(|row_delta| row_delta.key.len());
    let mut lengths = written.map(|write| write.key.len()).chain(changed);
    match lengths.find(|length| *length > MAXIMUM_ENCODED_KEY_BYTES) {
        Some(length) => Err(Refusal::KeyTooLong { key_bytes: length as u64 }),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use protocol::transaction::Write;
    use protocol::{Timestamp, TransactionId};

    use super::*;

    #[test]
    fn key_that_is_too_long_can_only_be_deleted() {
        let (put, delete) = (Some(Bytes::new()), None);
        for (key, value, passes) in [
            (vec![1; 65_534], &put, true),
            (vec![0; 40_000], &put, true),
            (vec![1; 65_535], &put, false),
            (vec![1; 65_535], &delete, true),
        ] {
            let case = format!("{} {value:?}", key.len());
            let request = CommitRequest {
                id: TransactionId(uuid::Uuid::nil()),
                tau_start: Timestamp::ZERO,
                writes: vec![Write { key: key.into(), value: value.clone(), class: None }].into(),
                row_deltas: Vec::new(),
                checks: Vec::new(),
                ranges: Vec::new(),
                schema: Vec::new(),
            };
            assert_eq!(check(&request).is_ok(), passes, "{case}");
        }
    }
}
