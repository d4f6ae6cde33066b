//! Records where the WAL ends, away from that end, so that recovery notices lost records.
//!
//! | place | written | durable | describes |
//! | --- | --- | --- | --- |
//! | the segment's header, two copies in turn | before a batch's sync | by that sync | the batch in flight |
//! | the *end file* beside the WAL's directory, copy 2 | after the sync, before the completions | when the kernel writes it | the durable batch |
//! | the end file, copies 0 and 1 in turn | for a new vote, a new segment or a stop | by a sync of its own | the durable batch |
//!
//! So a commit needs one sync. After a killed process, the end file is exact. After a power loss,
//! the header covers every batch, but does not show whether the last one was completed.
//!
//! ```text
//! copy   | crc of the contents | length of the contents | contents, in postcard |
//! ```
//!
//! Stored data may have segments that neither place describes. They follow those that are recorded.
//!
//! Syncing the end file for every batch would be a second sync for each commit. The header alone
//! would be lost with its segment, and would leave the last batch in doubt after a kill. A node
//! without peers writes the header only in every 16th batch.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use runtime::files::{File, Files};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::LogConfig;
use super::format::{DATA_START, checksum};
use super::missing::Missing;
use super::outline::{OutlineFile, Outlines};
use super::segment::read_around_errors;
use super::state::{EntryId, StoredVote};

/// The offsets of the two copies in a segment's header. They share no sector.
pub(crate) const HEADER_COPIES: [usize; 2] = [1024, 2560];
const HEADER_COPY_BYTES: usize = 1536;
const FILE_COPIES: usize = 3;
const UNSYNCED_COPY: usize = 2;
/// The room for each group in a copy of the end file.
const GROUP_BYTES: usize = 96;
const VERSION: u8 = 1;
/// Takes the place of the version in the [outlines](super::outline), which follow the last copy.
const OUTLINES: u8 = 2;

/// A place in the WAL.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Address {
    pub segment: u64,
    pub offset: u64,
}

/// The end of the WAL at one time.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct End {
    /// The records before this address had been synced.
    pub durable: Address,
    pub written: Address,
    /// Each group's last entry as of `written`. Empty in a header that has no room for all groups.
    pub last: BTreeMap<u32, EntryId>,
    /// Whether the end file lists lost entries, so that the node must not start without that file.
    pub has_losses: bool,
}

/// The contents of the end file.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct EndRecord {
    pub end: End,
    pub votes: BTreeMap<u32, StoredVote>,
    pub missing: BTreeMap<u32, Missing>,
}

/// The end file of the WAL in `directory`.
pub fn end_file(directory: &Path) -> PathBuf {
    directory.with_extension("end")
}

/// The seed of the checksums. A node that has joined again ignores what its former id has left.
fn owner(config: &LogConfig) -> u64 {
    config.identity ^ config.node
}

fn encode(config: &LogConfig, contents: &impl Serialize) -> Vec<u8> {
    encode_as(VERSION, config, contents)
}

/// Two copies of the outlines, in whole blocks. The highest `generation` in a file counts.
pub(super) fn encode_outlines(config: &LogConfig, generation: u64, outlines: &Outlines) -> Vec<u8> {
    let mut copy = encode_as(OUTLINES, config, &(generation, outlines));
    copy.resize(copy.len().next_multiple_of(super::DATA_ALIGNMENT as usize), 0);
    copy.repeat(2)
}

fn encode_as(version: u8, config: &LogConfig, contents: &impl Serialize) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(128);
    bytes.resize(8, 0);
    let mut bytes =
        postcard::serialize_with_flavor(&(version, contents), bytes).expect("plain data");
    let (prefix, contents) = bytes.split_at_mut(8);
    prefix[..4].copy_from_slice(&checksum(owner(config), contents).to_le_bytes());
    prefix[4..].copy_from_slice(&(contents.len() as u32).to_le_bytes());
    bytes
}

fn decode<T: DeserializeOwned>(version: u8, config: &LogConfig, bytes: &[u8]) -> Option<T> {
    let (crc, rest) = bytes.split_first_chunk()?;
    let (length, rest) = rest.split_first_chunk()?;
    let contents = rest.get(..u32::from_le_bytes(*length) as usize)?;
    if checksum(owner(config), contents) != u32::from_le_bytes(*crc) {
        return None;
    }
    postcard::from_bytes(contents.strip_prefix(&[version])?).ok()
}

impl End {
    pub fn begin_segment(&mut self, segment: u64) {
        self.written = Address { segment, offset: DATA_START };
        self.durable = self.written;
    }

    pub fn header_copy(&self, config: &LogConfig) -> Vec<u8> {
        let bytes = encode(config, self);
        if bytes.len() <= HEADER_COPY_BYTES {
            return bytes;
        }
        encode(config, &End { last: BTreeMap::new(), ..*self })
    }

    /// The intact copies in the header of the segment `sequence`.
    pub fn in_header(config: &LogConfig, sequence: u64, header: &[u8]) -> Vec<End> {
        let copies =
            HEADER_COPIES.iter().filter_map(|at| decode(VERSION, config, header.get(*at..)?));
        copies.filter(|end: &End| end.written.segment == sequence).collect()
    }
}

/// The open end file.
pub(crate) struct EndFile {
    file: Arc<dyn File>,
    copy_bytes: usize,
    /// The copy that the next sync overwrites. The other synced copy survives a torn write.
    next_synced: usize,
    /// The size of the file when it was created.
    created_bytes: u64,
}

impl EndFile {
    /// The newest intact copy; `None` if there is none. Also returns the outlines.
    pub fn read(
        files: &dyn Files,
        config: &LogConfig,
    ) -> io::Result<(Option<EndRecord>, Outlines)> {
        let file = match files.open(&end_file(&config.directory)) {
            Err(error) if super::segment::is_damage(&error) => return Ok(Default::default()),
            opened => opened?,
        };
        let (bytes, _) = read_around_errors(&*file, u64::MAX)?;
        let blocks = (0..bytes.len()).step_by(super::DATA_ALIGNMENT as usize);
        let outlines = blocks.clone().filter_map(|at| decode(OUTLINES, config, &bytes[at..]));
        let outlines: Option<(u64, Outlines)> = outlines.max_by_key(|(generation, _)| *generation);
        let copies = blocks.filter_map(|at| decode::<EndRecord>(VERSION, config, &bytes[at..]));
        Ok((copies.max_by_key(|record| record.end.written), outlines.unwrap_or_default().1))
    }

    /// Replaces the file, atomically and durably.
    pub fn create(
        files: &dyn Files,
        config: &LogConfig,
        record: &EndRecord,
        outlines: &Outlines,
    ) -> io::Result<EndFile> {
        let path = end_file(&config.directory);
        let draft = path.with_extension("end-new");
        match files.remove(&draft) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            removed => removed?,
        }
        let mut copy = encode(config, record);
        let wanted = copy.len() + GROUP_BYTES * (config.groups.max(record.votes.len()) + 1);
        copy.resize(wanted.next_multiple_of(super::DATA_ALIGNMENT as usize), 0);
        let file = files.create(&draft)?;
        let mut contents = copy.repeat(FILE_COPIES);
        if *outlines != Outlines::default() {
            contents.extend(encode_outlines(config, 0, outlines));
        }
        file.write_at(&contents, 0)?;
        file.sync_all()?;
        files.rename(&draft, &path)?;
        files.sync_directory(path.parent().unwrap_or(&path))?;
        let created_bytes = contents.len() as u64;
        Ok(EndFile { file, copy_bytes: copy.len(), next_synced: 0, created_bytes })
    }

    pub fn outline_file(&self, stored: Outlines) -> OutlineFile {
        let start = (FILE_COPIES * self.copy_bytes) as u64;
        let place = start..self.created_bytes;
        OutlineFile { file: self.file.clone(), start, place, generation: 0, stored }
    }

    /// Stores `record`. If `will_sync`, the caller must then call [`EndFile::sync`].
    pub fn write(&self, config: &LogConfig, record: &EndRecord, will_sync: bool) -> io::Result<()> {
        let bytes = encode(config, record);
        assert!(bytes.len() <= self.copy_bytes, "the end file has room for every group");
        let at = |copy: usize| (copy * self.copy_bytes) as u64;
        if will_sync {
            self.file.write_at(&bytes, at(self.next_synced))?;
        }
        self.file.write_at(&bytes, at(UNSYNCED_COPY))
    }

    pub fn sync(&mut self) -> io::Result<()> {
        self.next_synced ^= 1;
        self.file.sync_data()
    }
}
