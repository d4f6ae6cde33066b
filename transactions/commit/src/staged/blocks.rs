//! Builds the staged blocks of one large transaction, and reads them as of a timestamp.
//!
//! A block is a system row, which every node stores. With several nodes, that row has only a
//! `Head`. The *contents*, the block's writes and locks, are a row in the slot of its last key. Both
//! rows are written in one commit and deleted in one commit, so a snapshot has both or neither.
//! Contents that cannot be read are an error, never an empty block.
//!
//! A reader fetches the contents only if a key lies within the block, up to 1 MiB at a time. With a
//! sorted run of blocks for each slot, every block would be on the holders of all its keys, but a
//! scan would merge 256 runs, and the session would buffer as many.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use bytes::{Buf, Bytes};
use parking_lot::Mutex;
use protocol::key::prefix_end;
use protocol::slots::slot_of;
use protocol::storage::{Direction, ReadError, ReadStorage, ScanRequest, StoredRow};
use protocol::threshold::Threshold;
use protocol::transaction::{ConflictClass, Write};
use protocol::{Timestamp, TransactionId};
use serde::{Deserialize, Serialize};

use crate::Mutation;
use crate::claim::Claim;
use crate::staged::patches;
use crate::staged::state::{State, block_key, contents_key, last_key_of};

/// The target size of one staged block, which holds some of a large transaction's writes. After the
/// transaction commits, and until its writes have been moved to their tables, a point read must
/// decode a whole block. This size therefore determines the cost of such a read.
pub const BLOCK_BYTES: Threshold = Threshold::new(16 << 10, 16..=512);

/// A block also ends once the rows that it replaces have this many times `BLOCK_BYTES`.
const REPLACED_BLOCKS: usize = 16;

/// The first bytes of an undo block and of a block with patches. No encoded [`Claim`] begins with them.
const UNDO_MARKER: u8 = u8::MAX;
const PATCH_MARKER: u8 = u8::MAX - 1;
/// A block may begin with this byte and [`Block::replaced_bytes`] (8).
const REPLACED_MARKER: u8 = u8::MAX - 2;
/// A block may be this byte and a [`Head`].
const HEAD_MARKER: u8 = u8::MAX - 3;
/// The most contents that a reader fetches from other nodes in one round trip, unless one block is larger.
const READ_AHEAD_BYTES: usize = 1 << 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// The block has the transaction's writes.
    Redo,
    /// The block has a deletion for each row that the transaction inserts in place.
    Undo,
}

/// What a block stores of each written row.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Form {
    /// A redo block with whole rows.
    #[default]
    Rows,
    /// A redo block whose values are encoded by [`patches`].
    Patches,
    /// An undo block.
    Keys,
}

/// What is known of a block without its contents.
#[derive(Serialize, Deserialize)]
struct Head {
    form: Form,
    first_key: Bytes,
    size_bytes: usize,
    replaced_bytes: usize,
    /// The key of the row that has the contents; `None` if the block's own row has them.
    contents: Option<Bytes>,
}

/// The writes that store a block, and its size.
pub(super) struct Built {
    pub writes: Vec<Write>,
    pub bytes: usize,
}

/// Collects ascending writes and locks into blocks.
#[derive(Default)]
pub(super) struct BlockBuilder {
    /// Whether contents go to the holders of their keys.
    divides: bool,
    blocks: u64,
    form: Form,
    bytes: Vec<u8>,
    replaced_bytes: usize,
    first_key: Bytes,
    last_key: Bytes,
}

impl BlockBuilder {
    pub fn new(divides: bool) -> BlockBuilder {
        BlockBuilder { divides, ..BlockBuilder::default() }
    }

    /// Adds `claim`, whose resolution replaces a row of `replaced_bytes`. Returns
    /// the previous block if the claim begins a new one.
    pub fn push(
        &mut self,
        id: TransactionId,
        form: Form,
        mut claim: Claim,
        replaced_bytes: usize,
    ) -> Option<Built> {
        assert!(self.last_key < claim.key, "each key is staged once, in ascending order");
        let size = self.bytes.len().max(self.replaced_bytes / REPLACED_BLOCKS);
        let is_complete = form != self.form || size >= BLOCK_BYTES.get();
        let previous = if is_complete { self.finish(id) } else { None };
        let marker = match form {
            Form::Rows => None,
            Form::Patches => Some(PATCH_MARKER),
            Form::Keys => {
                claim.write = claim.write.map(|_| None);
                Some(UNDO_MARKER)
            }
        };
        if self.bytes.is_empty() {
            self.bytes.extend(marker);
            self.first_key = claim.key.clone();
        }
        claim.encode(&mut self.bytes);
        self.replaced_bytes += replaced_bytes;
        (self.form, self.last_key) = (form, claim.key);
        previous
    }

    /// Ends the current block, unless it is empty.
    pub fn finish(&mut self, id: TransactionId) -> Option<Built> {
        let body = Some(std::mem::take(&mut self.bytes)).filter(|bytes| !bytes.is_empty())?;
        let (mut body, replaced_bytes) =
            (Bytes::from(body), std::mem::take(&mut self.replaced_bytes));
        let replaced = match replaced_bytes as u64 {
            0 => Vec::new(),
            bytes => [&[REPLACED_MARKER][..], &bytes.to_le_bytes()].concat(),
        };
        let (key, bytes) = (block_key(id, &self.last_key), replaced.len() + body.len());
        let put = |key, value| Write { key, value: Some(value), class: None };
        let Some(slot) = slot_of(&self.last_key).filter(|_| self.divides) else {
            let row =
                if replaced.is_empty() { body } else { [&replaced[..], &body[..]].concat().into() };
            return Some(Built { writes: vec![put(key, row)], bytes });
        };
        body.advance(usize::from(self.form != Form::Rows));
        self.blocks += 1;
        let contents = contents_key(id, self.blocks, slot);
        let head = Head {
            form: self.form,
            first_key: self.first_key.clone(),
            size_bytes: body.len(),
            replaced_bytes,
            contents: Some(contents.clone()),
        };
        let head = postcard::serialize_with_flavor(&head, vec![HEAD_MARKER]).expect("plain data");
        Some(Built { writes: vec![put(key, head.into()), put(contents, body)], bytes })
    }
}

/// One staged block of a large transaction. It holds one or more of the transaction's writes and
/// locks, in key order; see [`BlockReader::claims`].
pub struct Block {
    /// The block's key in the staged table.
    key: Bytes,
    head: Head,
    claims: OnceLock<Vec<Claim>>,
}

fn corrupt(what: &str) -> ReadError {
    ReadError::Corrupt(format!("a staged block {what}"))
}

impl Block {
    fn decode(StoredRow { key, mut value }: StoredRow) -> Result<Block, ReadError> {
        if let [HEAD_MARKER, head @ ..] = &value[..] {
            let head =
                postcard::from_bytes(head).ok().filter(|head: &Head| head.contents.is_some());
            let head = head.ok_or_else(|| corrupt("has an invalid head"))?;
            return Ok(Block { key, head, claims: OnceLock::new() });
        }
        let mut replaced_bytes = 0;
        if let Some([REPLACED_MARKER, bytes @ ..]) = value.first_chunk::<9>() {
            replaced_bytes = u64::from_le_bytes(*bytes) as usize;
            value.advance(9);
        }
        let (form, encoded) = match value.first() {
            Some(&UNDO_MARKER) => (Form::Keys, value.slice(1..)),
            Some(&PATCH_MARKER) => (Form::Patches, value.slice(1..)),
            Some(_) | None => (Form::Rows, value),
        };
        let (size_bytes, claims) = (encoded.len(), Claim::decode_all(encoded)?);
        let first_key = claims.first().ok_or_else(|| corrupt("is empty"))?.key.clone();
        let head = Head { form, first_key, size_bytes, replaced_bytes, contents: None };
        Ok(Block { key, head, claims: claims.into() })
    }

    pub fn kind(&self) -> Kind {
        match self.head.form {
            Form::Rows | Form::Patches => Kind::Redo,
            Form::Keys => Kind::Undo,
        }
    }

    pub fn size_bytes(&self) -> usize {
        self.head.size_bytes
    }

    /// The size of the rows that resolving the block replaces, as far as staging has read them.
    pub fn replaced_bytes(&self) -> usize {
        self.head.replaced_bytes
    }

    /// The smallest key that sorts after all keys in this block of staged writes.
    pub fn end(&self) -> Bytes {
        [&last_key_of(&self.key)[..], &[0]].concat().into()
    }

    /// The writes that delete this staged block. The last has a conflict check, so that only one
    /// commit can move the block's writes to their tables.
    pub fn deletions(&self) -> impl Iterator<Item = Write> {
        let class = (!Mutation::ResolveTwice.is_active()).then_some(ConflictClass::Exclusive);
        let contents =
            self.head.contents.clone().map(|key| Write { key, value: None, class: None });
        contents.into_iter().chain([Write { key: self.key.clone(), value: None, class }])
    }
}

/// A staged write as a read sees it.
pub enum Overlaid {
    /// The new value, or `None` for a deletion.
    Value(Option<Bytes>),
    Patch(Bytes),
}

impl Overlaid {
    fn new(form: Form, value: &Option<Bytes>) -> Overlaid {
        match (form, value) {
            (Form::Patches, Some(encoded)) => match patches::whole_row(encoded) {
                Some(row) => Overlaid::Value(Some(row)),
                None => Overlaid::Patch(encoded.clone()),
            },
            (Form::Patches, None) | (Form::Rows | Form::Keys, _) => Overlaid::Value(value.clone()),
        }
    }

    /// The value that replaces the `stored` one. It does not keep the block in memory.
    pub fn over(
        self,
        stored: impl FnOnce() -> Result<Option<Bytes>, ReadError>,
    ) -> Result<Option<Bytes>, ReadError> {
        match self {
            Overlaid::Value(value) => Ok(value.as_deref().map(Bytes::copy_from_slice)),
            Overlaid::Patch(patch) => patches::apply(&patch, stored()?.as_deref()).map(Some),
        }
    }
}

pub struct BlockReader {
    storage: Arc<dyn ReadStorage>,
    /// Whether `storage` merges the blocks over the tables, and so applies the patches itself.
    is_overlaid: bool,
    id: TransactionId,
    tau: Timestamp,
    first_key: Bytes,
    /// The kind of the blocks that reads merge over the tables.
    pub overlay: Option<Kind>,
    /// The key and result of the last `seek`. That result also applies to every later key up to the
    /// end of the block that was found.
    last: Option<(Bytes, Option<Arc<Block>>)>,
    ahead: Mutex<ReadAhead>,
}

/// The contents that came with the last remote read of a [`BlockReader`].
#[derive(Default)]
struct ReadAhead {
    contents: BTreeMap<Bytes, Option<Bytes>>,
    /// How many blocks that read asked for.
    blocks: usize,
    /// The key of the block after them.
    next: Option<Bytes>,
}

impl BlockReader {
    /// Creates a reader of a large transaction's staged blocks as of `tau`. `state` must be that
    /// transaction's state at `tau`, and `storage` must be storage as SQL sees it.
    pub fn new(storage: &Arc<dyn ReadStorage>, state: &State, tau: Timestamp) -> BlockReader {
        let (storage, first_key) = (Arc::clone(storage), state.first_key.clone());
        BlockReader {
            storage,
            is_overlaid: true,
            id: state.id,
            tau,
            first_key,
            overlay: state.phase.overlay(),
            last: None,
            ahead: Mutex::default(),
        }
    }

    /// Like [`BlockReader::new`], for the `tables` below the overlay.
    pub fn below_overlay(tables: &Arc<dyn ReadStorage>, state: &State, tau: Timestamp) -> Self {
        BlockReader { is_overlaid: false, ..BlockReader::new(tables, state, tau) }
    }

    /// Among the staged blocks whose last key is in `start..end`, reads the one that comes first in
    /// `direction`.
    fn read(
        &self,
        start: &[u8],
        end: Option<&[u8]>,
        direction: Direction,
    ) -> Result<Option<Arc<Block>>, ReadError> {
        let start = block_key(self.id, start.max(&self.first_key[..]));
        let end = match end {
            Some(end) => block_key(self.id, end),
            None => prefix_end(&block_key(self.id, &[])).expect("not the last key").into(),
        };
        if start >= end {
            return Ok(None);
        }
        let request =
            ScanRequest { start, end, tau: self.tau, direction, filter: None, limit: Some(1) };
        let (mut cursor, mut rows) = (self.storage.scan(request)?, Vec::new());
        while cursor.next_batch(&mut rows, 1)? && rows.is_empty() {}
        rows.pop().map(|row| Block::decode(row).map(Arc::new)).transpose()
    }

    /// The first block that ends at or after `key`.
    pub fn seek(&mut self, key: &[u8]) -> Result<Option<Arc<Block>>, ReadError> {
        let reaches = |block: &Arc<Block>| key <= last_key_of(&block.key);
        if let Some((from, found)) = &self.last
            && from[..] <= *key
            && found.as_ref().is_none_or(reaches)
        {
            return Ok(found.clone());
        }
        let found = self.read(key, None, Direction::Ascending)?;
        self.last = Some((Bytes::copy_from_slice(key), found.clone()));
        Ok(found)
    }

    /// The writes and locks of `block`, which may have to be read from another node. A value may be
    /// a patch; [`BlockReader::resolution`] and [`Claims::with_rows`] give the rows.
    pub fn claims<'b>(&self, block: &'b Block) -> Result<&'b [Claim], ReadError> {
        if let Some(claims) = block.claims.get() {
            return Ok(claims);
        }
        let key = block.head.contents.as_ref().expect("other blocks are decoded with their row");
        let contents = self.contents(block, key)?;
        let contents = contents.filter(|contents| contents.len() == block.head.size_bytes);
        let claims = Claim::decode_all(contents.ok_or_else(|| corrupt("lacks its contents"))?)?;
        Ok(block.claims.get_or_init(|| claims))
    }

    /// Reads the row `key`, which has the contents of `block`. While consecutive blocks are read from
    /// other nodes, each round trip brings four times as many.
    fn contents(&self, block: &Block, key: &Bytes) -> Result<Option<Bytes>, ReadError> {
        if !self.storage.is_scattered() {
            return self.storage.get(key, self.tau);
        }
        let mut ahead = std::mem::take(&mut *self.ahead.lock());
        if !ahead.contents.contains_key(key) {
            let wanted = if ahead.next.as_ref() == Some(&block.key) { 4 * ahead.blocks } else { 1 };
            let (mut keys, mut bytes) = (vec![key.clone()], block.size_bytes());
            let mut next = self.read(&block.end(), None, Direction::Ascending)?;
            while let Some(following) = &next
                && let Some(key) = &following.head.contents
                && keys.len() < wanted
                && bytes + following.size_bytes() <= READ_AHEAD_BYTES
            {
                keys.push(key.clone());
                bytes += following.size_bytes();
                next = self.read(&following.end(), None, Direction::Ascending)?;
            }
            let rows = self.storage.multi_get(&keys, self.tau)?;
            (ahead.blocks, ahead.next) = (keys.len(), next.map(|block| block.key.clone()));
            ahead.contents = keys.into_iter().zip(rows).collect();
        }
        let contents = ahead.contents.remove(key).flatten();
        *self.ahead.lock() = ahead;
        Ok(contents)
    }

    fn claim<'b>(&self, block: &'b Block, key: &[u8]) -> Result<Option<&'b Claim>, ReadError> {
        if key < block.head.first_key {
            return Ok(None);
        }
        let claims = self.claims(block)?;
        Ok(claims.binary_search_by(|claim| claim.key[..].cmp(key)).ok().map(|at| &claims[at]))
    }

    /// Returns the large transaction's staged write or lock on `key`. If keys are looked up in
    /// ascending order, each block is read only once.
    pub fn get(&mut self, key: &[u8]) -> Result<Option<Claim>, ReadError> {
        let Some(block) = self.seek(key)? else { return Ok(None) };
        Ok(self.claim(&block, key)?.cloned())
    }

    /// The write of `key` that reads merge over its table, if there is one.
    pub fn overlaid(&mut self, key: &[u8]) -> Result<Option<Overlaid>, ReadError> {
        let block = self.seek(key)?.filter(|block| Some(block.kind()) == self.overlay);
        let Some(block) = block else { return Ok(None) };
        let write = self.claim(&block, key)?.and_then(|claim| claim.write.as_ref());
        Ok(write.map(|value| Overlaid::new(block.head.form, value)))
    }

    /// Replaces the encoded values in `claims`, which come from `block`, by rows. The transaction
    /// must be published if the block has patches.
    fn decode_rows(&self, block: &Block, claims: &mut [Claim]) -> Result<(), ReadError> {
        if block.head.form != Form::Patches {
            return Ok(());
        }
        let (mut keys, mut patched) = (Vec::new(), Vec::new());
        for Claim { key, write, .. } in claims {
            let Some(value) = write else { continue };
            match Overlaid::new(block.head.form, value) {
                Overlaid::Value(row) => *value = row,
                Overlaid::Patch(patch) => {
                    keys.push(key.clone());
                    patched.push((value, patch));
                }
            }
        }
        for ((value, patch), row) in
            patched.into_iter().zip(self.storage.multi_get(&keys, self.tau)?)
        {
            *value =
                if self.is_overlaid { row } else { Some(patches::apply(&patch, row.as_deref())?) };
        }
        Ok(())
    }

    /// The writes that move the rows of `block` to their tables and delete the block. The rows are
    /// written without conflict checks, since moving them changes no query result.
    pub fn resolution(&self, block: &Block) -> Result<Vec<Write>, ReadError> {
        assert_eq!(Some(block.kind()), self.overlay, "only a block that reads see is resolved");
        let mut claims = self.claims(block)?.to_vec();
        self.decode_rows(block, &mut claims)?;
        let write = |claim: Claim| Some(Write { key: claim.key, value: claim.write?, class: None });
        Ok(claims.into_iter().filter_map(write).chain(block.deletions()).collect())
    }

    /// Iterates over the staged writes and locks whose keys are in `start..end`. If `kind` is given,
    /// skips the blocks of the other kind.
    pub fn range(
        &self,
        (start, end): (Bytes, Bytes),
        direction: Direction,
        kind: Option<Kind>,
    ) -> Claims {
        let (storage, first_key) = (Arc::clone(&self.storage), self.first_key.clone());
        let reader =
            BlockReader { storage, first_key, last: None, ahead: Mutex::default(), ..*self };
        let (has_begun, wants_rows, ready) = (false, false, Vec::new());
        Claims { reader, start, end, direction, kind, wants_rows, has_begun, ready }
    }

    /// Returns the first of the large transaction's staged writes and locks that conflicts with a
    /// read of `start..end`. That includes the index entries that have no conflict class.
    pub fn conflict_in(&self, start: &Bytes, end: &Bytes) -> Result<Option<Claim>, ReadError> {
        let read = Claim::lock(start.clone(), ConflictClass::Read);
        let mut claims = self.range((start.clone(), end.clone()), Direction::Ascending, None);
        let conflicts = |claim: &Claim| {
            claim.conflicts_with(&read)
                || claim.write.is_some() && !Mutation::IgnoreStagedEntries.is_active()
        };
        claims.find(|claim| claim.as_ref().map_or(true, conflicts)).transpose()
    }
}

/// Iterates over a large transaction's staged writes and locks, with one block in memory at a time.
pub struct Claims {
    reader: BlockReader,
    /// The part of the range that has not been loaded into `ready`.
    start: Bytes,
    end: Bytes,
    direction: Direction,
    kind: Option<Kind>,
    wants_rows: bool,
    has_begun: bool,
    /// The staged writes and locks that are loaded but not yet returned. They are in reverse scan
    /// order, so that the next one is last.
    ready: Vec<Claim>,
}

impl Claims {
    /// Makes the values whole rows, where the blocks have patches.
    pub fn with_rows(self) -> Claims {
        Claims { wants_rows: true, ..self }
    }

    fn next_block(&mut self) -> Result<Option<Arc<Block>>, ReadError> {
        if self.direction == Direction::Ascending {
            return self.reader.seek(&self.start);
        }
        // In a descending scan, begin with the first block that ends at or after the end of the
        // range, because that block may begin inside the range.
        if !std::mem::replace(&mut self.has_begun, true)
            && let Some(block) = self.reader.seek(&self.end)?
        {
            return Ok(Some(block));
        }
        self.reader.read(&self.start, Some(&self.end), Direction::Descending)
    }

    fn refill(&mut self) -> Result<(), ReadError> {
        while self.ready.is_empty() && self.start < self.end {
            let Some(block) = self.next_block()? else {
                self.start = self.end.clone();
                break;
            };
            let is_inside = |claim: &&Claim| self.start <= claim.key && claim.key < self.end;
            if self.kind.is_none_or(|kind| kind == block.kind()) && block.head.first_key < self.end
            {
                let claims = self.reader.claims(&block)?.iter();
                let mut claims: Vec<_> = claims.filter(is_inside).cloned().collect();
                if self.wants_rows {
                    self.reader.decode_rows(&block, &mut claims)?;
                }
                self.ready = claims;
            }
            match self.direction {
                Direction::Descending => {
                    self.end = self.end.clone().min(block.head.first_key.clone())
                }
                Direction::Ascending => {
                    self.ready.reverse();
                    self.start = block.end();
                }
            }
        }
        Ok(())
    }
}

impl Iterator for Claims {
    type Item = Result<Claim, ReadError>;

    fn next(&mut self) -> Option<Self::Item> {
        self.refill().map(|()| self.ready.pop()).transpose()
    }
}

#[cfg(test)]
mod tests {
    use protocol::TableId;
    use protocol::key::{PRIMARY_INDEX, prefix, spread_table};
    use uuid::Uuid;

    use super::*;

    #[test]
    fn divided_block_has_a_short_head_and_its_contents_in_the_slot_of_its_last_key() {
        let id = TransactionId(Uuid::from_u128(u128::MAX / 7));
        let key = |table: TableId, number: u64| -> Bytes {
            [&prefix(table, PRIMARY_INDEX)[..], &[1], &(number << 12).to_be_bytes()].concat().into()
        };
        for (number, form) in (0..600).zip([Form::Rows, Form::Patches, Form::Keys].iter().cycle()) {
            let keys = [number, number + 1].map(|number| key(spread_table(20_000), number));
            let build = |divides| {
                let mut builder = BlockBuilder::new(divides);
                for key in keys.clone() {
                    let claim = Claim { key, class: None, write: Some(Some(vec![7; 500].into())) };
                    assert!(builder.push(id, *form, claim, 9).is_none());
                }
                let Built { mut writes, bytes } = builder.finish(id).expect("a block");
                let Write { key, value, .. } = writes.remove(0);
                let row = StoredRow { key, value: value.expect("a row") };
                (row.value.len(), Block::decode(row).expect("decoded"), writes.pop(), bytes)
            };
            let (_, whole, none, whole_bytes) = build(false);
            let (head_bytes, divided, contents, bytes) = build(true);
            let Write { key, value, .. } = contents.expect("a second row");
            assert!(none.is_none() && head_bytes < 64 && bytes == whole_bytes);
            assert_eq!(slot_of(&key), slot_of(&keys[1]));
            let claims = Claim::decode_all(value.expect("a row")).expect("decoded");
            assert_eq!(whole.claims.get(), Some(&claims));
            let facts = |one: &Block| {
                (one.head.form, one.head.first_key.clone(), one.size_bytes(), one.replaced_bytes())
            };
            assert_eq!(facts(&divided), facts(&whole));
            assert!(divided.deletions().map(|write| write.key).eq([key, divided.key.clone()]));
        }
    }
}
