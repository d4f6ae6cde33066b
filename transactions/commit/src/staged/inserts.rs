//! Chooses the rows that a large transaction inserts *in place*: straight into their table, before
//! the commit point. Only their keys are staged, in undo blocks.
//!
//! Writes are taken in chunks, in key order. A chunk qualifies if each write is a put on a key that is
//! absent at the snapshot. Index entries, which sort after the rows, qualify only if the transaction
//! does nothing but insert into their table. No other writer, not even an index build, knows their rows.
//!
//! Updates and deletions are not written in place. Their blocks would need the old row, because a
//! restore or a standby lacks the old versions. A cluster that has ever had a standby inserts
//! nothing in place: after a failover, rows that the standby had already received would be missing
//! from the export of a lost transaction.

use std::iter::Peekable;

use bytes::Bytes;
use protocol::key::{PREFIX_BYTES, PRIMARY_INDEX, REPLICATION_TABLE, prefix, table_of};
use protocol::storage::{Direction, ReadError, ReadStorage, ScanRequest};
use protocol::threshold::Threshold;
use protocol::transaction::{Check, ConflictClass};
use protocol::{TableId, Timestamp};
use types::SqlResult;

use crate::Committer;
use crate::claim::Claim;
use crate::errors;
use crate::staged::blocks::Kind;

/// The limits on the writes and locks that are classified together.
const CHUNK_KEYS: Threshold = Threshold::new(2_048, 1..=16);
const CHUNK_BYTES: usize = 512 << 10;
/// The keys of one look-up. The size of their rows is not known in advance.
pub(super) const LOOKUP_KEYS: usize = 128;

/// The key of a row that exists once the cluster has had a standby.
pub fn standby_key() -> Bytes {
    [&prefix(REPLICATION_TABLE, PRIMARY_INDEX)[..], b"state"].concat().into()
}

/// The conflict check that refuses a commit if the cluster has got a standby since its snapshot. Every
/// change of the replication state claims this key.
pub fn standby_check() -> Check {
    let key = [&prefix(REPLICATION_TABLE, PRIMARY_INDEX)[..], b"checkpoint"].concat().into();
    Check { key, class: ConflictClass::Read }
}

/// Whether rows may be inserted in place. After a failover, a lost transaction is exported from the
/// commits that the standby lacks. Those would not include the rows that it has received and undone.
pub(super) fn is_allowed(committer: &Committer) -> SqlResult<bool> {
    Ok(committer.read_row(&standby_key(), committer.storage.watermark())?.is_none())
}

/// Whether `key` is that of a row, and not of an index entry.
pub(super) fn is_row(key: &[u8]) -> bool {
    table_of(key).is_some_and(|table| key.starts_with(&prefix(table, PRIMARY_INDEX)))
}

/// Whether `key` is that of a value which is stored apart from its row.
pub(super) fn is_large_value(key: &[u8]) -> bool {
    key.get(4..PREFIX_BYTES) == Some(&protocol::key::LARGE_VALUE_INDEX.to_be_bytes())
}

/// Divides a transaction's writes and locks into chunks for undo blocks and for redo blocks.
pub(super) struct Classifier<'a, I: Iterator> {
    storage: &'a dyn ReadStorage,
    /// The transaction's snapshot; `None` if nothing is inserted in place.
    snapshot: Option<Timestamp>,
    claims: Peekable<I>,
    /// The last table with a write that is not inserted in place.
    mixed: Option<TableId>,
    /// The table of the last write, if that write is inserted in place.
    continued: Option<TableId>,
    /// The key ranges whose writes are all inserted in place.
    pub ranges: Vec<(Bytes, Bytes)>,
}

impl<'a, I: Iterator<Item = SqlResult<Claim>>> Classifier<'a, I> {
    pub fn new(storage: &'a dyn ReadStorage, snapshot: Option<Timestamp>, claims: I) -> Self {
        let (claims, ranges) = (claims.peekable(), Vec::new());
        Classifier { storage, snapshot, claims, mixed: None, continued: None, ranges }
    }

    /// The next writes and locks of one index, and the kind of block for them.
    pub fn next_chunk(&mut self) -> SqlResult<Option<(Kind, Vec<Claim>)>> {
        let Some(first) = self.claims.next().transpose()? else { return Ok(None) };
        let size = |claim: &Claim| claim.write.iter().flatten().map(Bytes::len).sum::<usize>();
        let (start, mut bytes, mut chunk) = (first.key.clone(), size(&first), vec![first]);
        let is_in_index = |next: &SqlResult<Claim>| {
            next.as_ref()
                .is_ok_and(|next| next.key.get(..PREFIX_BYTES) == start.get(..PREFIX_BYTES))
        };
        while chunk.len() < CHUNK_KEYS.get()
            && bytes < CHUNK_BYTES
            && let Some(claim) = self.claims.next_if(is_in_index).transpose()?
        {
            bytes += size(&claim);
            chunk.push(claim);
        }
        let kind = self.classify(table_of(&start), &chunk).map_err(errors::from_read)?;
        Ok(Some((kind, chunk)))
    }

    fn classify(&mut self, table: Option<TableId>, chunk: &[Claim]) -> Result<Kind, ReadError> {
        let has_rows = is_row(&chunk[0].key);
        let Some(snapshot) = self.snapshot.filter(|_| has_rows || self.mixed != table) else {
            return Ok(Kind::Redo);
        };
        let written = chunk.iter().filter(|claim| claim.write.is_some());
        let keys: Vec<Bytes> = written.map(|claim| claim.key.clone()).collect();
        let Some((first, last)) = keys.first().zip(keys.last()) else { return Ok(Kind::Redo) };
        let (start, end) = (Bytes::copy_from_slice(first), Bytes::from([last, &[0][..]].concat()));
        if chunk.iter().any(|claim| claim.write == Some(None))
            || self.has_any(&keys, end.clone(), snapshot)?
        {
            (self.mixed, self.continued) = (table, None);
            return Ok(Kind::Redo);
        }
        match self.ranges.last_mut().filter(|_| self.continued == table) {
            Some((_, known)) => *known = end,
            None => self.ranges.push((start, end)),
        }
        self.continued = table;
        Ok(Kind::Undo)
    }

    /// Whether one of the ascending `keys`, which are below `end`, exists at `tau`.
    fn has_any(&self, keys: &[Bytes], end: Bytes, tau: Timestamp) -> Result<bool, ReadError> {
        let (start, direction) = (keys[0].clone(), Direction::Ascending);
        let request = ScanRequest { start, end, tau, direction, filter: None, limit: Some(1) };
        let (mut cursor, mut rows) = (self.storage.scan(request)?, Vec::new());
        while cursor.next_batch(&mut rows, 1)? && rows.is_empty() {}
        let Some(row) = rows.pop() else { return Ok(false) };
        let Err(next) = keys.binary_search(&row.key) else { return Ok(true) };
        for keys in keys[next..].chunks(LOOKUP_KEYS) {
            if self.storage.multi_get(keys, tau)?.iter().any(Option::is_some) {
                return Ok(true);
            }
        }
        Ok(false)
    }
}
