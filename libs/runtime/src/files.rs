//! File system traits, so that tests can simulate power loss, a full disk and fsync failures.
//!
//! [`SystemFiles`] is the operating system's file system. [`SimulatedFiles`] is in memory, and on a
//! simulated crash keeps, drops or tears each unsynced write.
//!
//! Callers may rely on these rules and no others:
//!
//! - A write is visible to later reads immediately, but survives a power loss only after
//!   [`File::sync_data`] or [`File::sync_all`] has returned `Ok` for that file.
//! - A file's name is durable only after [`Files::sync_directory`]. Syncing the file is not enough.
//! - A rename is atomic: after a power loss, either the old or the new name exists.
//! - After a failed sync, the state of earlier writes is unknown, even if a second sync succeeds.

mod simulated;
mod system;

use std::io;
use std::path::Path;
use std::sync::Arc;

pub use simulated::{IoCounters, SimulatedFiles};
pub use system::SystemFiles;

/// The size of each write of the default [`File::write_zeros`].
const ZEROS_BYTES: u64 = 1 << 20;

/// A file system.
pub trait Files: Send + Sync {
    /// Creates a directory and its parents, unless it exists. Its entry in its parent is durable on
    /// return.
    fn create_directory(&self, path: &Path) -> io::Result<()>;

    /// Creates a file that must not exist, for reading and writing.
    fn create(&self, path: &Path) -> io::Result<Arc<dyn File>>;

    /// Opens an existing file for reading and writing.
    fn open(&self, path: &Path) -> io::Result<Arc<dyn File>>;

    /// Renames atomically, replacing `to` if it exists. Durable after [`Files::sync_directory`].
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;

    /// Removes a file's name. Open handles stay usable.
    fn remove(&self, path: &Path) -> io::Result<()>;

    /// The names of the files in a directory, sorted.
    fn list(&self, directory: &Path) -> io::Result<Vec<String>>;

    /// Makes creations, renames and removals in a directory durable.
    fn sync_directory(&self, directory: &Path) -> io::Result<()>;

    /// Bytes that an ordinary process can still write to the file system that holds `directory`.
    fn available_bytes(&self, directory: &Path) -> io::Result<u64>;
}

/// An open file. All offsets are explicit, so that one handle can be shared by threads.
pub trait File: Send + Sync {
    /// Writes all of `bytes` at `offset`. After an error, any part of them may have been written.
    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.write_vectored_at(&[io::IoSlice::new(bytes)], offset)
    }

    /// Writes the slices contiguously from `offset`. After an error, any part of them may have been
    /// written.
    fn write_vectored_at(&self, slices: &[io::IoSlice<'_>], offset: u64) -> io::Result<()>;

    /// Writes `bytes` zeros at `offset`, for small writes to overwrite later. After an error, any
    /// part of them may have been written.
    fn write_zeros(&self, bytes: u64, offset: u64) -> io::Result<()> {
        let zeros = vec![0; ZEROS_BYTES.min(bytes) as usize];
        (0..bytes).step_by(ZEROS_BYTES as usize).try_for_each(|done| {
            self.write_at(&zeros[..ZEROS_BYTES.min(bytes - done) as usize], offset + done)
        })
    }

    /// Advises the system to drop the file's synced pages from its cache. The contents stay.
    fn drop_cached_pages(&self) {}

    /// Reads into `buffer` from `offset` and returns the number of bytes read, which is short only
    /// at the end of the file.
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize>;

    /// Makes the contents (and what is needed to read them back, such as the length) durable.
    fn sync_data(&self) -> io::Result<()>;

    /// Makes contents and attributes durable.
    fn sync_all(&self) -> io::Result<()>;

    /// Truncates the file, or extends it with zeros.
    fn set_len(&self, bytes: u64) -> io::Result<()>;

    /// Allocates the first `bytes` bytes, extending the file with zeros if necessary. Fails with
    /// [`io::ErrorKind::StorageFull`] if the disk is full.
    fn preallocate(&self, bytes: u64) -> io::Result<()>;

    /// The file's length in bytes.
    fn size(&self) -> io::Result<u64>;
}
