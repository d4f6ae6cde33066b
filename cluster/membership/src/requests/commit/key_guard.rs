//! Checks that every node's storage can store a transaction's keys, before the transaction is sent
//! to a journal.

use protocol::key::MAXIMUM_ENCODED_KEY_BYTES;
use protocol::transaction::{CommitRequest, Refusal};
use storage::engine::long_keys::needs_overflow;

/// Refuses a commit request if one of its keys is too long for some node's storage.
///
/// `has_old_nodes` returns whether some node may be unable to store long keys, and `is_stored`
/// returns whether a key exists.
///
/// Deleting an existing key that is longer than `MAXIMUM_ENCODED_KEY_BYTES` is always allowed. A
/// node stops when it applies a key that it cannot store. Any node that cannot store this key
/// therefore stopped when the key was written, and the delete does no further harm.
pub fn check(
    request: &CommitRequest,
    has_old_nodes: impl Fn() -> bool,
    is_stored: impl Fn(&[u8]) -> bool,
) -> Result<(), Refusal> {
    let writes = request.writes.iter().map(|write| (write.key, write.value.is_some()));
    let row_deltas = request.row_deltas.iter().map(|row_delta| (&row_delta.key[..], true));
    for (key, has_value) in writes.chain(row_deltas).filter(|(key, _)| needs_overflow(key)) {
        let is_refused = match key.len() > MAXIMUM_ENCODED_KEY_BYTES {
            true => has_value || (has_old_nodes() && !is_stored(key)),
            false => has_old_nodes(),
        };
        if is_refused {
            return Err(Refusal::KeyTooLong { key_bytes: key.len() as u64 });
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use protocol::transaction::Write;
    use protocol::{Timestamp, TransactionId};

    use super::*;

    #[test]
    fn key_is_accepted_only_if_every_node_can_store_it() {
        let (put, delete) = (Some(Bytes::new()), None);
        // The length limit applies to the key after storage has encoded it, and that encoding takes
        // two bytes for each zero byte.
        for (key, value, has_old_nodes, is_stored, passes) in [
            (vec![1; 65_000], &put, true, false, true),
            (vec![0; 40_000], &put, false, false, true),
            (vec![0; 40_000], &delete, true, true, false),
            (vec![1; 65_535], &put, false, true, false),
            (vec![1; 65_535], &delete, false, false, true),
            (vec![1; 65_535], &delete, true, false, false),
            (vec![1; 65_535], &delete, true, true, true),
        ] {
            let case = format!("{} {value:?} {has_old_nodes} {is_stored}", key.len());
            let request = CommitRequest {
                id: TransactionId(uuid::Uuid::nil()),
                tau_start: Timestamp::ZERO,
                writes: vec![Write { key: key.into(), value: value.clone(), class: None }].into(),
                row_deltas: Vec::new(),
                checks: Vec::new(),
                ranges: Vec::new(),
                schema: Vec::new(),
            };
            assert_eq!(check(&request, || has_old_nodes, |_| is_stored).is_ok(), passes, "{case}");
        }
    }
}
