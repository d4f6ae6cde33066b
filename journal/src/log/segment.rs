//! Names, preallocates and activates segment files.
//!
//! A segment is prepared as `spare-N.segment`. To activate it, the writer writes and syncs its
//! header, renames it to `N.log` and syncs the directory. So a `.log` file always has a valid
//! header, and recovery may delete any spare. The header also records where the previous segment's
//! records end.
//!
//! The first write to a preallocated block changes file system metadata, which makes its fsync
//! slower. A segment is therefore filled with zeros in advance, unless a bulk append has asked for
//! it. For a bulk append the slower fsync costs less than writing every block twice.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use protocol::threshold::Threshold;
use runtime::files::{File, Files};

use super::end::{End, HEADER_COPIES};
use super::format::SegmentHeader;
use super::{DATA_ALIGNMENT, LogConfig};

/// The space that the first segment leaves for the other files that a node writes when it starts.
const LEFT_FREE_BYTES: u64 = 64 << 10;
/// An append or a batch of at least this many bytes is a bulk append. Its zeros would be larger than the
/// file system's own journal record for a first write.
const BULK_BYTES: Threshold = Threshold::new(16 << 10, 256..=4_096);

/// How a new segment's blocks are prepared. Either way they read as zeros.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Fill {
    #[default]
    Zeros,
    AllocateOnly,
}

impl Fill {
    /// The preparation that suits appends of `bytes` bytes.
    pub fn for_append(bytes: u64) -> Fill {
        if bytes >= BULK_BYTES.get() as u64 { Fill::AllocateOnly } else { Fill::Zeros }
    }
}

/// A preallocated segment file that is not yet part of the WAL.
pub(crate) struct Spare {
    pub path: PathBuf,
    pub file: Arc<dyn File>,
    /// The file's length.
    pub bytes: u64,
    /// The offset from which the file's blocks are allocated but have never been written.
    pub unwritten: u64,
}

pub(crate) fn segment_path(directory: &Path, sequence: u64) -> PathBuf {
    directory.join(format!("{sequence:016}.log"))
}

/// The sequence number in a segment's file name.
pub(crate) fn parse_segment_name(name: &str) -> Option<u64> {
    let digits = name.strip_suffix(".log")?;
    if digits.len() != 16 { None } else { digits.parse().ok() }
}

pub(crate) fn spare_path(directory: &Path, number: u64) -> PathBuf {
    directory.join(format!("spare-{number}.segment"))
}

/// Whether the file is a segment that was prepared and never used.
pub(crate) fn is_spare_name(name: &str) -> bool {
    name.starts_with("spare-") && name.ends_with(".segment")
}

/// Creates a spare segment of `bytes` bytes.
pub(crate) fn prepare(
    files: &dyn Files,
    path: PathBuf,
    bytes: u64,
    fill: Fill,
) -> io::Result<Spare> {
    let unwritten = if fill == Fill::Zeros { bytes } else { 0 };
    let file = files.create(&path)?;
    let filled = (|| {
        file.preallocate(bytes)?;
        file.write_zeros(unwritten, 0)?;
        file.sync_all()
    })();
    match filled {
        Ok(()) => Ok(Spare { path, file, bytes, unwritten }),
        Err(error) => {
            // Ignore an error: recovery removes any spare segment file that remains.
            let _ = files.remove(&path);
            Err(error)
        }
    }
}

/// Creates the segment in which writing resumes after a start. If the disk has no room for `wanted`
/// bytes, the segment is smaller, but has at least `least` bytes. So a full disk is enough: recovery
/// has just freed the spare segment and the unused end of the last one.
pub(crate) fn prepare_first(
    files: &dyn Files,
    path: &Path,
    wanted: u64,
    least: u64,
) -> io::Result<Spare> {
    let mut bytes = match files.available_bytes(path.parent().unwrap_or(path)) {
        // A privileged process may be able to write even so.
        Ok(0) | Err(_) => wanted,
        Ok(free) => free.saturating_sub(LEFT_FREE_BYTES).clamp(least, wanted),
    };
    loop {
        match prepare(files, path.to_owned(), bytes.next_multiple_of(8), Fill::Zeros) {
            // Another process has been faster, or the file system needs room for itself.
            Err(error) if error.kind() == io::ErrorKind::StorageFull && bytes > least => {
                bytes = (bytes - bytes / 4).max(least);
            }
            prepared => return prepared,
        }
    }
}

/// Turns a preallocated spare file into the next segment of the WAL. The change is durable on
/// return.
pub(crate) fn activate(
    files: &dyn Files,
    config: &LogConfig,
    spare: &Spare,
    header: SegmentHeader,
    end: &End,
) -> io::Result<PathBuf> {
    let (directory, mut bytes, copy) =
        (&config.directory, header.encode(), end.header_copy(config));
    for at in HEADER_COPIES {
        bytes[at..at + copy.len()].copy_from_slice(&copy);
    }
    spare.file.write_at(&bytes, 0)?;
    spare.file.sync_all()?;
    let path = segment_path(directory, header.sequence);
    files.rename(&spare.path, &path)?;
    files.sync_directory(directory)?;
    Ok(path)
}

/// Whether a file is missing, or the disk or the file system cannot return its contents.
pub(crate) fn is_damage(error: &io::Error) -> bool {
    const EIO: i32 = 5;
    const EBADMSG: i32 = 74;
    const EUCLEAN: i32 = 117;
    error.kind() == io::ErrorKind::NotFound
        || matches!(error.raw_os_error(), Some(EIO | EBADMSG | EUCLEAN))
}

/// Reads a file up to `limit`, with zeros for unreadable blocks. Also returns the offset of the first
/// such block.
pub(crate) fn read_around_errors(
    file: &dyn File,
    limit: u64,
) -> io::Result<(Vec<u8>, Option<u64>)> {
    let (mut bytes, mut unreadable) = (vec![0; file.size()?.min(limit) as usize], None);
    match file.read_at(&mut bytes, 0) {
        Err(error) if is_damage(&error) => {}
        read => return read.map(|_| (bytes, None)),
    }
    for (number, block) in bytes.chunks_mut(DATA_ALIGNMENT as usize).enumerate() {
        let offset = number as u64 * DATA_ALIGNMENT;
        match file.read_at(block, offset) {
            Ok(_) => {}
            Err(error) if is_damage(&error) => {
                block.fill(0);
                unreadable.get_or_insert(offset);
            }
            Err(error) => return Err(error),
        }
    }
    Ok((bytes, unreadable))
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use runtime::files::SystemFiles;

    use super::*;

    /// The bytes of the page cache that this thread has made dirty, if the kernel counts them.
    fn dirtied_bytes() -> u64 {
        let counters = std::fs::read_to_string("/proc/thread-self/io").unwrap_or_default();
        let bytes = counters.lines().find_map(|line| line.strip_prefix("write_bytes: "));
        bytes.map_or(0, |bytes| bytes.parse().expect("a number"))
    }

    #[test]
    fn small_write_to_a_zero_filled_segment_dirties_few_pages() {
        const BYTES: u64 = (2 << 20) + 8;
        let directory = tempfile::tempdir().expect("a directory");
        let path = spare_path(directory.path(), 1);
        let file = prepare(&SystemFiles, path, BYTES, Fill::Zeros).expect("prepared").file;
        assert_eq!(file.size().expect("a size"), BYTES);
        let before = dirtied_bytes();
        file.write_at(b"record", 1 << 20).expect("written");
        let dirtied = dirtied_bytes() - before;
        assert!(dirtied <= 256 << 10, "{dirtied} bytes");
    }
}
