//! Lists the files of a WAL, and reads their headers and the recorded ends.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use runtime::files::{File, Files};

use super::LogConfig;
use super::end::{End, EndFile, end_file};
use super::format::{DATA_START, HeaderError, SegmentHeader, VERSION};
use super::missing::RecordedEnds;
use super::outline::Outlines;
use super::segment::{is_damage, is_spare_name, parse_segment_name, read_around_errors};
use crate::error::OpenError;

pub(crate) struct FoundSegment {
    pub sequence: u64,
    pub path: PathBuf,
    /// `None` if the file cannot be opened.
    pub file: Option<Arc<dyn File>>,
    /// `None` if the header is damaged.
    pub header: Option<SegmentHeader>,
}

pub(crate) struct Inventory {
    pub directory: PathBuf,
    /// Oldest first.
    pub segments: Vec<FoundSegment>,
    pub ends: RecordedEnds,
    pub outlines: Outlines,
    /// Spare segments, and the segments of a WAL that has been replaced.
    unused: Vec<PathBuf>,
}

impl Inventory {
    /// Changes nothing. Fails for foreign and newer files, but not for damaged ones.
    pub fn read(files: &dyn Files, config: &LogConfig) -> Result<Inventory, OpenError> {
        let directory = config.directory.clone();
        let names = match files.list(&directory) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            listed => listed.map_err(OpenError::files(&directory, "list"))?,
        };
        let file = EndFile::read(files, config);
        let (file, outlines) = file.map_err(OpenError::files(end_file(&directory), "read"))?;
        let mut ends = RecordedEnds { file, header: Vec::new() };
        let (mut segments, mut unused, mut has_first) = (Vec::new(), Vec::new(), false);
        for name in names.iter().rev() {
            let (path, sequence) = (directory.join(name), parse_segment_name(name));
            if sequence.is_none() && !is_spare_name(name) {
                return Err(OpenError::Foreign {
                    file: path,
                    found: "unexpected file name".into(),
                });
            }
            let Some(sequence) = sequence.filter(|_| !has_first) else {
                unused.push(path);
                continue;
            };
            let file = match files.open(&path) {
                Err(error) if is_damage(&error) => None,
                opened => Some(opened.map_err(OpenError::files(&path, "open"))?),
            };
            let read = file.as_deref().map(|file| read_around_errors(file, DATA_START)).transpose();
            let (bytes, _) = read.map_err(OpenError::files(&path, "read"))?.unwrap_or_default();
            let header = decode_header(&bytes, &path, config.identity)?;
            let header = header.filter(|header| header.sequence == sequence);
            if segments.is_empty() {
                ends.header = End::in_header(config, sequence, &bytes);
            }
            has_first = header.is_some_and(|header| header.previous_end == 0);
            segments.push(FoundSegment { sequence, path, file, header });
        }
        segments.reverse();
        Ok(Inventory { directory, segments, ends, outlines, unused })
    }

    /// Where the records of a segment end, according to the header of the next one.
    pub fn end_of(&self, sequence: u64) -> Option<u64> {
        let next = self.segments.binary_search_by_key(&(sequence + 1), |one| one.sequence).ok()?;
        Some(self.segments[next].header?.previous_end)
    }

    /// A sequence number that this WAL has never used.
    pub fn next_sequence(&self) -> u64 {
        self.segments.last().map_or(0, |last| last.sequence).max(self.ends.durable().segment) + 1
    }

    pub fn remove_unused(&self, files: &dyn Files) -> io::Result<()> {
        // The name of a segment that replaces others must be durable before they are removed.
        files.sync_directory(&self.directory)?;
        self.unused.iter().try_for_each(|path| files.remove(path))
    }
}

fn decode_header(
    bytes: &[u8],
    path: &Path,
    identity: u64,
) -> Result<Option<SegmentHeader>, OpenError> {
    let file = path.to_owned();
    match SegmentHeader::decode(bytes) {
        Ok(header) if header.identity == identity => Ok(Some(header)),
        Ok(SegmentHeader { identity: other, .. }) => {
            let found = format!("it belongs to log {other:016x}, this is {identity:016x}");
            Err(OpenError::Foreign { file, found })
        }
        Err(HeaderError::Newer { version }) => {
            Err(OpenError::Newer { file, version, supported: VERSION })
        }
        Err(HeaderError::NotASegment | HeaderError::Damaged) => Ok(None),
    }
}
