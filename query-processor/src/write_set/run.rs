//! One spill file of a write set. It is sorted by key, and supports point lookups and range scans
//! in both directions.
//!
//! The file is a sequence of blocks, and a block is a sequence of entries. An entry is a key with
//! its encoded versions, newest first. The last key of each block and a Bloom filter stay in
//! memory.

use std::sync::Arc;

use bytes::Bytes;
use commit::claim::{self, Claim};
use parking_lot::Mutex;
use protocol::storage::Direction;
use protocol::threshold::Threshold;
use spill::{Extent, TemporaryFile};
use types::SqlResult;

use crate::errors;

const BLOCK_BYTES: Threshold = Threshold::new(8 << 10, 16..=512);
/// The number of keys per word of the Bloom filter. This gives about one false positive in a
/// hundred lookups.
const KEYS_PER_WORD: usize = 5;

/// A key and its encoded versions.
pub type Entry = (Bytes, Bytes);

struct BlockHandle {
    last_key: Box<[u8]>,
    offset: u64,
    bytes: usize,
}

pub struct IndexedRun {
    file: Extent,
    first_key: Bytes,
    blocks: Vec<BlockHandle>,
    bloom: Vec<u64>,
    keys: usize,
    /// The number and the entries of the most recently read block.
    cached: Mutex<Option<(usize, Arc<[Entry]>)>>,
}

impl IndexedRun {
    /// Appends a run to `file`, from at most `keys` entries in ascending key order.
    pub fn write(
        file: Arc<TemporaryFile>,
        keys: usize,
        entries: impl Iterator<Item = SqlResult<(Bytes, Vec<u8>)>>,
    ) -> SqlResult<IndexedRun> {
        let mut run = IndexedRun {
            file: Extent::begin(file),
            first_key: Bytes::new(),
            blocks: Vec::new(),
            bloom: vec![0; keys / KEYS_PER_WORD + 1],
            keys: 0,
            cached: Mutex::default(),
        };
        let (mut block, mut entries) = (Vec::new(), entries.peekable());
        let mut previous = None;
        while let Some((key, versions)) = entries.next().transpose()? {
            if run.keys == 0 {
                run.first_key = Bytes::copy_from_slice(&key);
            }
            assert!(previous.as_ref() < Some(&key), "the keys of a spill file ascend");
            previous = Some(key.clone());
            run.keys += 1;
            let (word, bits) = run.bloom_bits(&key);
            run.bloom[word] |= bits;
            claim::encode_without_value(&key, None, Some(Some(&versions)), &mut block);
            let bytes = block.len() + versions.len();
            if bytes < BLOCK_BYTES.get() && entries.peek().is_some() {
                block.extend_from_slice(&versions);
                continue;
            }
            // Write the last entry's versions separately, because they may be too large to copy
            // into `block`.
            let offset = run.file.append(&block)?;
            run.file.append(&versions)?;
            run.blocks.push(BlockHandle { last_key: key[..].into(), offset, bytes });
            block.clear();
        }
        Ok(run)
    }

    pub fn keys(&self) -> usize {
        self.keys
    }

    pub fn first_key(&self) -> &Bytes {
        &self.first_key
    }

    fn bloom_bits(&self, key: &[u8]) -> (usize, u64) {
        let checksum = u64::from(crc32c::crc32c(key));
        let hash = checksum.wrapping_mul(0x9E37_79B9_7F4A_7C15);
        let bits = 1 << (hash >> 58)
            | 1 << (hash >> 52 & 63)
            | 1 << (hash >> 46 & 63)
            | 1 << (hash >> 40 & 63);
        ((checksum % self.bloom.len() as u64) as usize, bits)
    }

    /// The number of the first block that ends at or after `key`.
    fn seek(&self, key: &[u8]) -> usize {
        self.blocks.partition_point(|block| *block.last_key < *key)
    }

    fn block(&self, number: usize) -> SqlResult<Arc<[Entry]>> {
        let mut cached = self.cached.lock();
        if let Some((_, entries)) = cached.as_ref().filter(|(known, _)| *known == number) {
            return Ok(Arc::clone(entries));
        }
        let handle = &self.blocks[number];
        let mut bytes = vec![0; handle.bytes];
        self.file.read_at(&mut bytes, handle.offset)?;
        let claims = Claim::decode_all(bytes.into()).map_err(errors::from_read)?;
        let entry = |claim: Claim| (claim.key, claim.write.flatten().unwrap_or_default());
        let entries: Arc<[Entry]> = claims.into_iter().map(entry).collect();
        *cached = Some((number, Arc::clone(&entries)));
        Ok(entries)
    }

    /// The encoded versions of `key`.
    pub fn get(&self, key: &[u8]) -> SqlResult<Option<Bytes>> {
        if *key < *self.first_key || self.blocks.last().is_none_or(|last| *last.last_key < *key) {
            return Ok(None);
        }
        let (word, bits) = self.bloom_bits(key);
        if self.bloom[word] & bits != bits {
            return Ok(None);
        }
        let entries = self.block(self.seek(key))?;
        let position = entries.binary_search_by(|(known, _)| known[..].cmp(key));
        Ok(position.ok().map(|position| entries[position].1.clone()))
    }

    /// Iterates over the entries in `start..end`, reading one block of the file at a time.
    pub fn range(
        self: &Arc<Self>,
        (start, end): (Bytes, Bytes),
        direction: Direction,
    ) -> impl Iterator<Item = SqlResult<Entry>> + Send + use<> {
        let run = Arc::clone(self);
        let last = if end <= run.first_key { 0 } else { run.blocks.len().min(run.seek(&end) + 1) };
        let (mut numbers, mut positions) = (run.seek(&start)..last, 0..0);
        let mut entries: Arc<[Entry]> = Arc::default();
        let step = move |range: &mut std::ops::Range<usize>| match direction {
            Direction::Ascending => range.next(),
            Direction::Descending => range.next_back(),
        };
        std::iter::from_fn(move || {
            loop {
                if let Some(position) = step(&mut positions) {
                    return Some(Ok(entries[position].clone()));
                }
                match run.block(step(&mut numbers)?) {
                    Ok(block) => entries = block,
                    Err(error) => return Some(Err(error)),
                }
                let first_at = |bound: &Bytes| entries.partition_point(|(key, _)| key < bound);
                positions = first_at(&start)..first_at(&end);
            }
        })
    }
}
