//! A *claim* is a transaction's write or lock on one key. This module defines which claims
//! conflict, and their encoding in spill files, in the staged blocks of large transactions, and in
//! the lock log (the stored locks of recent commits).
//!
//! ```text
//!  class (1) │ effect (1) │ key length (4) │ value length (4) │ key │ value          little endian
//! ```

use bytes::{Buf, BufMut, Bytes};
use protocol::key::table_of;
use protocol::storage::ReadError;
use protocol::transaction::ConflictClass::{Delta, Exclusive, KeyShare, NonKeyUpdate, Read};
use protocol::transaction::{CommitRequest, ConflictClass, Refusal};
use protocol::{TableId, TransactionId};

/// The conflict classes, indexed by their stored numbers.
const CLASSES: [Option<ConflictClass>; 6] =
    [None, Some(Exclusive), Some(NonKeyUpdate), Some(Delta), Some(KeyShare), Some(Read)];
const LOCK: u8 = 0;
const DELETE: u8 = 1;
const PUT: u8 = 2;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Claim {
    pub key: Bytes,
    /// The key's conflict class. `None` for a write that is not checked for conflicts.
    pub class: Option<ConflictClass>,
    /// The value written: `Some(Some(_))` for a row, `Some(None)` for a deletion, and `None` if the
    /// key is only locked.
    pub write: Option<Option<Bytes>>,
}

/// Whether two concurrent transactions conflict if they use the same key with these conflict
/// classes. This is stricter than an adjudicator's rule, because a read and a write always conflict
/// here. An adjudicator can avoid that conflict by committing the writer after the reader. The
/// callers of this function cannot choose the commit order.
#[inline]
pub fn classes_conflict(one: ConflictClass, other: ConflictClass) -> bool {
    match (one, other) {
        (Exclusive, _) | (_, Exclusive) => true,
        (KeyShare, _) | (_, KeyShare) | (Delta, Delta) | (Read, Read) => false,
        (NonKeyUpdate | Delta | Read, NonKeyUpdate | Delta | Read) => true,
    }
}

pub fn data_conflict(key: &Bytes, winner: Option<TransactionId>) -> Refusal {
    let (table, key) = (table_of(key).unwrap_or(TableId(0)), Bytes::copy_from_slice(key));
    Refusal::Data { table, key, winner }
}

impl Claim {
    pub fn lock(key: Bytes, class: ConflictClass) -> Claim {
        Claim { key, class: Some(class), write: None }
    }

    /// The keys that a commit request writes or locks, as claims in key order. A delta counts as a
    /// write. The claims omit the written values, so every write looks like a deletion.
    pub fn all_of(request: &CommitRequest) -> Vec<Claim> {
        let written = |key, class| Claim { key, class, write: Some(None) };
        let writes = request
            .writes
            .iter()
            .map(|write| written(request.writes.share(write.key), write.class));
        let row_deltas =
            request.row_deltas.iter().map(|added| written(added.key.clone(), Some(Delta)));
        let locks = request.checks.iter().map(|check| Claim::lock(check.key.clone(), check.class));
        let mut claims: Vec<Claim> = writes.chain(row_deltas).chain(locks).collect();
        claims.sort_by(|left, right| left.key.cmp(&right.key));
        claims
    }

    /// The value that the claim writes, unless it is a lock or a deletion.
    #[inline]
    pub fn row(&self) -> Option<&Bytes> {
        self.write.as_ref()?.as_ref()
    }

    /// Whether this claim conflicts with `other`, which must be on the same key.
    pub fn conflicts_with(&self, other: &Claim) -> bool {
        self.write.is_some() && other.write.is_some()
            || self.class.zip(other.class).is_some_and(|(one, other)| classes_conflict(one, other))
    }

    #[inline]
    pub fn encode(&self, bytes: &mut Vec<u8>) {
        let value = self.write.as_ref().and_then(Option::as_deref);
        encode(&self.key, self.class, self.write.is_some().then_some(value), bytes);
    }

    /// Decodes one claim from the front of `bytes`. Its key and value point into `bytes` and are
    /// not copied.
    pub fn decode(bytes: &mut Bytes) -> Result<Claim, ReadError> {
        let mut decode = || {
            let class = *CLASSES.get(usize::from(bytes.try_get_u8().ok()?))?;
            let effect = bytes.try_get_u8().ok()?;
            let key_bytes = bytes.try_get_u32_le().ok()? as usize;
            let value_bytes = bytes.try_get_u32_le().ok()? as usize;
            let key =
                (key_bytes + value_bytes <= bytes.len()).then(|| bytes.split_to(key_bytes))?;
            let write = match (effect, value_bytes) {
                (LOCK, 0) => None,
                (DELETE, 0) => Some(None),
                (PUT, _) => Some(Some(bytes.split_to(value_bytes))),
                _ => return None,
            };
            Some(Claim { key, class, write })
        };
        decode().ok_or_else(|| ReadError::Corrupt("invalid write or lock record".to_owned()))
    }

    pub fn decode_all(mut bytes: Bytes) -> Result<Vec<Claim>, ReadError> {
        let mut claims = Vec::new();
        while !bytes.is_empty() {
            claims.push(Claim::decode(&mut bytes)?);
        }
        Ok(claims)
    }
}

/// Encodes a claim like [`Claim::encode`], from a borrowed key and value.
#[inline]
pub fn encode(
    key: &[u8],
    class: Option<ConflictClass>,
    write: Option<Option<&[u8]>>,
    bytes: &mut Vec<u8>,
) {
    encode_without_value(key, class, write, bytes);
    bytes.put_slice(write.flatten().unwrap_or_default());
}

/// Encodes a claim like [`encode`], but leaves it to the caller to append the value's bytes.
#[inline]
pub fn encode_without_value(
    key: &[u8],
    class: Option<ConflictClass>,
    write: Option<Option<&[u8]>>,
    bytes: &mut Vec<u8>,
) {
    let length = |part: &[u8]| u32::try_from(part.len()).expect("rows are far below 4 GiB");
    let class = CLASSES.iter().position(|known| *known == class).expect("all classes are listed");
    bytes.put_u8(class as u8);
    bytes.put_u8(write.map_or(LOCK, |value| if value.is_some() { PUT } else { DELETE }));
    bytes.put_u32_le(length(key));
    bytes.put_u32_le(length(write.flatten().unwrap_or_default()));
    bytes.put_slice(key);
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A truncated encoding must be rejected.
    #[test]
    fn encoded_key_writes_and_locks_round_trip() {
        for class in CLASSES {
            for write in [None, Some(None), Some(Some(Bytes::new())), Some(Some("value".into()))] {
                let (claim, mut bytes) = (Claim { key: "key".into(), class, write }, Vec::new());
                claim.encode(&mut bytes);
                let bytes = Bytes::from(bytes);
                assert!((1..bytes.len()).all(|end| Claim::decode_all(bytes.slice(..end)).is_err()));
                assert_eq!(Claim::decode_all(bytes).expect("valid"), [claim]);
            }
        }
    }
}
