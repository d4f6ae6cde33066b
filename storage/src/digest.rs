//! Hashes of the rows in a key range at a timestamp, by which replicas are compared.
//!
//! A hash covers keys and values as a read sees them. So it does not depend on pages, files or the
//! progress of garbage collection.

use std::collections::BTreeMap;

use bytes::Bytes;
use protocol::Timestamp;
use protocol::key::SystemIndex;
use protocol::slots::{SlotSet, slot_of};
use protocol::storage::{Direction, ReadError, ScanCursor, ScanRequest};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use crate::storage::Storage;

/// Above every key.
pub const END: Bytes = Bytes::from_static(&[0xFF; 8]);
/// The largest size that a request may ask for.
const BYTES_MAX: usize = 16 << 20;
/// Counted against a request's size for each row that is visited, so that deleted rows also end a request.
const ROW_BYTES: usize = 32;
/// How many rows are read between two checks of the size.
const STEP: usize = 64;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct DigestRequest {
    pub start: Bytes,
    pub end: Bytes,
    pub tau: Timestamp,
    /// The replica stops after about this many bytes.
    pub bytes: u32,
    /// The slots whose rows are also listed one by one, in order. `None` stands for the rows that every
    /// replica stores.
    pub listed: Vec<Option<u8>>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Digest {
    /// The digest covers the keys below this one.
    pub end: Bytes,
    pub held: SlotSet,
    /// The sum of the hashes of each slot's rows.
    pub slots: BTreeMap<Option<u8>, u64>,
    pub rows: BTreeMap<Bytes, u64>,
    pub bytes: u64,
}

impl DigestRequest {
    /// The watermark of `storage` must have reached the timestamp.
    pub fn answer(&self, storage: &Storage) -> Result<Digest, ReadError> {
        let (start, end, tau) = (self.start.clone(), self.end.clone(), self.tau);
        let (held, direction) = (storage.slots().held_at(tau), Direction::Ascending);
        let mut digest = Digest { end: end.clone(), held, ..Digest::default() };
        let request = ScanRequest { start, end, tau, direction, filter: None, limit: None };
        let (mut cursor, mut cost) = (storage.open_scan(request, held)?, 0);
        // The rows of the lock log expire without a deletion, at another time on each replica.
        let lock_log = SystemIndex::LockLog.prefix();
        loop {
            let visited = cursor.visit(STEP, &mut |key, value| {
                let slot = slot_of(key);
                cost += key.len() + value.len();
                if slot.is_none_or(|slot| held.contains(slot)) && !key.starts_with(&lock_log) {
                    let (hash, sum) = (
                        xxh3_64_with_seed(value, xxh3_64(key)),
                        digest.slots.entry(slot).or_default(),
                    );
                    *sum = sum.wrapping_add(hash);
                    digest.bytes += (key.len() + value.len()) as u64;
                    if self.listed.binary_search(&slot).is_ok() {
                        digest.rows.insert(Bytes::copy_from_slice(key), hash);
                    }
                }
                Ok(())
            })?;
            cost += visited.looked_at * ROW_BYTES;
            if !visited.more {
                return Ok(digest);
            } else if cost >= BYTES_MAX.min(self.bytes as usize)
                && let Some(last) = cursor.last_examined()
            {
                return Ok(Digest { end: [last, &[0]].concat().into(), ..digest });
            }
        }
    }
}
