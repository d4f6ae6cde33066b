//! Layers: records sorted by key and timestamp, in block-indexed files.
//!
//! ```text
//! file     block frames │ index frame
//! block    records: key, timestamp, change (postcard)
//! ```
//!
//! A record holds the *cumulative* change of its key since the layer's start. A read at T therefore
//! needs one record per layer, the last at or before T, however often a counter was incremented.

mod bloom;
mod cursor;
mod merge;
mod reader;
mod writer;

use std::collections::HashMap;

use bytes::Bytes;
use protocol::Timestamp;
use serde::{Deserialize, Serialize};

pub use self::cursor::Cursor;
pub use self::merge::Merge;
pub use self::reader::{Cache, LayerReader};
pub use self::writer::LayerWriter;
use crate::error::{Error, Result};

pub const FOLDER: &str = "layers";

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct LayerId {
    /// The archive's epoch when the layer was written. The epoch rises whenever a node takes over
    /// archiving, and before each sweep for orphaned files.
    pub epoch: u64,
    pub random: u64,
}

impl LayerId {
    pub fn file_name(self, file: usize) -> String {
        format!("{FOLDER}/{:08x}-{:016x}-{file}", self.epoch, self.random)
    }

    pub fn of_file(name: &str) -> Option<LayerId> {
        let mut parts = name.strip_prefix(FOLDER)?.strip_prefix('/')?.split('-');
        let mut hex = |digits| {
            u64::from_str_radix(parts.next().filter(|part| part.len() >= digits)?, 16).ok()
        };
        Some(LayerId { epoch: hex(8)?, random: hex(16)? })
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LayerKind {
    /// Holds every row as of the layer's `to` timestamp.
    Snapshot,
    /// The layer holds every change after its `from` timestamp, up to and including `to`. `level`
    /// is the number of times that its data has been merged by compaction.
    Log { level: u8 },
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Layer {
    pub id: LayerId,
    pub kind: LayerKind,
    pub from: Timestamp,
    pub to: Timestamp,
    /// Size of the records before compression.
    pub raw_bytes: u64,
    pub files: Vec<Extent>,
}

impl Layer {
    pub fn stored_bytes(&self) -> u64 {
        self.files.iter().map(|file| file.end).sum()
    }

    pub fn file_names(&self) -> impl Iterator<Item = String> + '_ {
        (0..self.files.len()).map(|file| self.id.file_name(file))
    }

    /// Fails unless each of the layer's files appears with the expected size in `sizes`, a listing
    /// of the store.
    pub fn check_sizes(&self, sizes: &HashMap<String, u64>) -> Result<()> {
        self.file_names().zip(&self.files).try_for_each(|(name, file)| match sizes.get(&name) {
            Some(size) if *size == file.end => Ok(()),
            Some(size) => {
                Err(Error::damaged(&name, format!("{size} bytes instead of {}", file.end)))
            }
            None => Err(Error::Missing(name)),
        })
    }
}

/// The key range of one archive file or block, and a byte range. For a block, the byte range
/// locates the block in its file. For a file, it locates the file's index.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Extent {
    pub first_key: Bytes,
    pub first_tau: Timestamp,
    pub last_key: Bytes,
    pub start: u64,
    pub end: u64,
}

#[derive(Serialize, Deserialize)]
struct FileIndex {
    blocks: Vec<Extent>,
    filter: bloom::Bloom,
}

/// One key's change in a layer. In a snapshot layer, `tau` is zero.
#[derive(Clone, Copy, Deserialize)]
pub struct Record<'a> {
    pub key: &'a [u8],
    pub tau: Timestamp,
    pub change: &'a [u8],
}

/// The keys from `start` (inclusive) to `end` (exclusive). The default is all keys.
#[derive(Clone, Debug, Default)]
pub struct KeyRange {
    pub start: Vec<u8>,
    pub end: Option<Vec<u8>>,
}

impl KeyRange {
    fn ends_after(&self, key: &[u8]) -> bool {
        self.end.as_deref().is_none_or(|end| key < end)
    }

    /// Returns the indexes of those `extents` that may hold keys in this range. `extents` are the
    /// key ranges of files or blocks, in sorted order.
    pub(crate) fn select(&self, extents: &[Extent]) -> std::ops::Range<usize> {
        let start = extents.partition_point(|extent| extent.last_key < self.start);
        start..extents.partition_point(|extent| self.ends_after(&extent.first_key)).max(start)
    }
}
