//! Unnamed, encrypted temporary files, their disk quota, and the SQL errors for failed I/O.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use types::{SqlError, SqlResult, sqlstate};

use crate::cipher::Cipher;

/// A write is encrypted in a buffer of at most this size.
const WRITE_BYTES: usize = 64 << 10;
/// An [`Extent`] begins at a multiple of this, because a file system frees only whole blocks.
const BLOCK_BYTES: u64 = 4 << 10;

/// What a temporary file belongs to. This selects the wording of its errors.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileOwner {
    /// The file belongs to an operator of a running statement.
    Statement,
    /// The file holds a write set, a bulk load or other state of a transaction.
    Transaction,
}

#[derive(Clone, Copy)]
enum Action {
    Create,
    Write,
    Read,
}

impl FileOwner {
    #[cold]
    fn error(self, action: Action, error: &io::Error) -> SqlError {
        let state = match error.kind() {
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => sqlstate::DISK_FULL,
            _ => sqlstate::IO_ERROR,
        };
        let (verb, preposition) = match action {
            Action::Create => ("create", ""),
            Action::Write => ("write", " to"),
            Action::Read => ("read", " from"),
        };
        let message = match self {
            FileOwner::Statement => {
                // PostgreSQL's message has the text of `strerror`, without the error number.
                let text = error.to_string();
                let cause = text.split_once(" (os error").map_or(&text[..], |(cause, _)| cause);
                format!("could not {verb}{preposition} temporary file: {cause}")
            }
            FileOwner::Transaction => {
                format!("could not {verb} the transaction's temporary file: {error}")
            }
        };
        SqlError::new(state, message)
    }
}

/// A session's `temp_file_limit`, which its statements' temporary files share.
pub struct SpillQuota {
    pub limit_bytes: u64,
    /// The total size of the session's open files.
    pub used_bytes: Arc<AtomicU64>,
    /// Called with the size of a file when it is closed.
    pub on_close: Box<dyn Fn(u64) + Send + Sync>,
}

/// A file that is unlinked before its first write, so that a crash leaves nothing behind. It is
/// encrypted with a key that is never stored.
pub struct TemporaryFile {
    handle: File,
    cipher: Cipher,
    owner: FileOwner,
    quota: Option<SpillQuota>,
    charged_bytes: AtomicU64,
    end: AtomicU64,
}

impl TemporaryFile {
    pub fn create(directory: &Path, owner: FileOwner) -> SqlResult<TemporaryFile> {
        let handle = tempfile::tempfile_in(directory)
            .map_err(|error| owner.error(Action::Create, &error))?;
        let cipher = Cipher::random();
        let (charged_bytes, end) = Default::default();
        Ok(TemporaryFile { handle, cipher, owner, quota: None, charged_bytes, end })
    }

    /// Charges every later write to `quota`, until the file is dropped.
    #[must_use]
    pub fn with_quota(mut self, quota: Option<SpillQuota>) -> TemporaryFile {
        self.quota = quota;
        self
    }

    /// Appends all of `bytes`, and returns their offset. Fails with 53400 above the quota, 53100 on
    /// a full disk, and 58030 on any other I/O error.
    ///
    /// No offset is written twice, not even after an error, because that would reuse the key stream.
    pub fn append(&self, bytes: &[u8]) -> SqlResult<u64> {
        self.charge(bytes.len() as u64)?;
        let start = self.end.fetch_add(bytes.len() as u64, Relaxed);
        let mut offset = start;
        for part in bytes.chunks(WRITE_BYTES) {
            let mut encrypted = part.to_vec();
            self.cipher.apply(&mut encrypted, offset);
            let written = self.handle.write_all_at(&encrypted, offset);
            written.map_err(|error| self.owner.error(Action::Write, &error))?;
            offset += part.len() as u64;
        }
        Ok(start)
    }

    /// The offset of the next append.
    pub fn end(&self) -> u64 {
        self.end.load(Relaxed)
    }

    /// Fills all of `bytes`. Reading past the end of the file is an error.
    pub fn read_at(&self, bytes: &mut [u8], offset: u64) -> SqlResult<()> {
        self.handle.read_exact_at(bytes, offset).map_err(|error| self.read_error(&error))?;
        self.cipher.apply(bytes, offset);
        Ok(())
    }

    /// The error for a failed read, or for bytes that the caller cannot decode.
    pub fn read_error(&self, error: &io::Error) -> SqlError {
        self.owner.error(Action::Read, error)
    }

    fn charge(&self, bytes: u64) -> SqlResult<()> {
        let Some(quota) = &self.quota else { return Ok(()) };
        self.charged_bytes.fetch_add(bytes, Relaxed);
        if quota.used_bytes.fetch_add(bytes, Relaxed) + bytes <= quota.limit_bytes {
            return Ok(());
        }
        let message =
            format!("temporary file size exceeds temp_file_limit ({}kB)", quota.limit_bytes >> 10);
        Err(SqlError::new(sqlstate::CONFIGURATION_LIMIT_EXCEEDED, message))
    }
}

impl Drop for TemporaryFile {
    fn drop(&mut self) {
        if let Some(quota) = &self.quota {
            quota.used_bytes.fetch_sub(*self.charged_bytes.get_mut(), Relaxed);
            (quota.on_close)(*self.charged_bytes.get_mut());
        }
    }
}

/// Consecutive bytes of a file that other extents may share. The extents of a file must be written one
/// after the other.
pub struct Extent {
    file: Arc<TemporaryFile>,
    start: u64,
    end: u64,
}

impl Extent {
    pub fn begin(file: Arc<TemporaryFile>) -> Extent {
        let start = file.end().next_multiple_of(BLOCK_BYTES);
        file.end.fetch_max(start, Relaxed);
        Extent { file, start, end: start }
    }

    /// See [`TemporaryFile::append`].
    pub fn append(&mut self, bytes: &[u8]) -> SqlResult<u64> {
        assert_eq!(self.end, self.file.end(), "only the last extent of a file grows");
        let appended = self.file.append(bytes);
        self.end = self.file.end();
        appended
    }

    /// See [`TemporaryFile::read_at`].
    pub fn read_at(&self, bytes: &mut [u8], offset: u64) -> SqlResult<()> {
        self.file.read_at(bytes, offset)
    }
}

impl Drop for Extent {
    fn drop(&mut self) {
        // Where holes are not supported, the space is freed when the file is closed.
        #[cfg(target_os = "linux")]
        if Arc::strong_count(&self.file) > 1 {
            use rustix::fs::{FallocateFlags, fallocate};
            let hole = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
            let bytes = self.end.next_multiple_of(BLOCK_BYTES) - self.start;
            let _ = fallocate(&self.file.handle, hole, self.start, bytes);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt;

    use super::*;

    #[test]
    fn dropped_extent_frees_its_blocks_and_keeps_its_neighbours() {
        let file = TemporaryFile::create(&std::env::temp_dir(), FileOwner::Transaction);
        let file = Arc::new(file.expect("created"));
        let [first, large, last] = [10, 1 << 20, 10].map(|bytes| {
            let mut extent = Extent::begin(Arc::clone(&file));
            extent.append(&vec![7; bytes + 1]).expect("written");
            extent
        });
        drop(large);
        assert!(file.handle.metadata().expect("open").blocks() * 512 < 1 << 19);
        for extent in [first, last] {
            let mut bytes = [0; 11];
            extent.read_at(&mut bytes, extent.start).expect("read");
            assert_eq!(bytes, [7; 11]);
        }
    }

    #[test]
    fn temporary_file_errors_have_expected_message_and_sqlstate() {
        const ENOSPC: i32 = 28;
        let full = io::Error::from_raw_os_error(ENOSPC);
        let error = FileOwner::Statement.error(Action::Write, &full);
        assert_eq!(error.sqlstate(), "53100");
        assert_eq!(error.message(), "could not write to temporary file: No space left on device");
        let error = FileOwner::Transaction.error(Action::Read, &io::Error::other("broken"));
        assert_eq!(error.sqlstate(), "58030");
        assert_eq!(error.message(), "could not read the transaction's temporary file: broken");
    }

    #[test]
    fn temporary_files_store_the_same_bytes_differently_and_read_them_back() {
        let plain = b"a marker ".repeat(WRITE_BYTES / 4);
        let stored = [(); 2].map(|()| {
            let file = TemporaryFile::create(&std::env::temp_dir(), FileOwner::Statement);
            let (file, mut bytes) = (file.expect("created"), vec![0; plain.len()]);
            file.append(&plain[..7]).expect("written");
            assert_eq!(file.append(&plain[7..]), Ok(7));
            file.read_at(&mut bytes[3..], 3).expect("read");
            assert_eq!(bytes[3..], plain[3..]);
            file.handle.read_exact_at(&mut bytes, 0).expect("read");
            assert!(!bytes.windows(8).any(|window| window == b"a marker"));
            bytes
        });
        assert_ne!(stored[0], stored[1]);
    }

    #[test]
    fn temporary_file_quota_is_shared_between_files_and_released_on_drop() {
        let (used, closed) = (Arc::new(AtomicU64::new(0)), Arc::new(AtomicU64::new(0)));
        let create = || {
            let closed = Arc::clone(&closed);
            let on_close = Box::new(move |bytes: u64| closed.store(bytes, Relaxed));
            let quota = SpillQuota { limit_bytes: 1_024, used_bytes: Arc::clone(&used), on_close };
            let file = TemporaryFile::create(&std::env::temp_dir(), FileOwner::Statement);
            file.expect("created").with_quota(Some(quota))
        };
        let (first, second) = (create(), create());
        first.append(&[0; 1_000]).expect("below the limit");
        second.append(&[0; 24]).expect("at the limit");
        let error = second.append(&[0]).expect_err("above the limit");
        assert_eq!(error.sqlstate(), "53400");
        assert_eq!(error.message(), "temporary file size exceeds temp_file_limit (1kB)");
        drop(second);
        drop(first);
        assert_eq!((used.load(Relaxed), closed.load(Relaxed)), (0, 1_000));
    }
}
