//! Spills the rows of local tables. Their files last as long as a session, so they respect the disk
//! reserve, as stored rows do. All tables of a session share one file, so their number does not count
//! against the limit on open files.

use std::path::PathBuf;
use std::sync::{Arc, Weak};

use spill::{FileOwner, TemporaryFile};
use types::{SqlError, SqlResult, sqlstate};

use crate::write_set::WriteSet;

/// A file's offsets are not reused, and file systems limit them. So a session begins another file after
/// it has written this much.
const FILE_BYTES: u64 = 1 << 40;

#[derive(Clone)]
pub struct Disk {
    pub directory: PathBuf,
    pub reserve_bytes: u64,
}

/// The file of one session. It is open while a table has rows in it.
pub struct SessionFile {
    disk: Disk,
    current: Weak<TemporaryFile>,
}

impl SessionFile {
    pub fn new(disk: Disk) -> SessionFile {
        SessionFile { disk, current: Weak::new() }
    }

    fn open(&mut self) -> SqlResult<Arc<TemporaryFile>> {
        if let Some(file) = self.current.upgrade().filter(|file| file.end() < FILE_BYTES) {
            return Ok(file);
        }
        let file = Arc::new(TemporaryFile::create(&self.disk.directory, FileOwner::Transaction)?);
        self.current = Arc::downgrade(&file);
        Ok(file)
    }

    /// Moves `rows` from memory to the file, or fails with 53100. A spill may merge all runs of the
    /// table, so it needs room for `table_bytes`.
    pub fn spill(&mut self, rows: &mut WriteSet, table_bytes: usize) -> SqlResult<()> {
        let needed = self.disk.reserve_bytes.saturating_add(table_bytes as u64);
        let usage = rustix::fs::statvfs(&self.disk.directory);
        if usage.is_ok_and(|disk| disk.f_bavail.saturating_mul(disk.f_frsize) < needed) {
            let message = "could not write a temporary table: the disk is almost full";
            return Err(SqlError::new(sqlstate::DISK_FULL, message)
                .hint("Drop temporary tables, or free space on this node's disk."));
        }
        rows.spill_to(&mut || self.open())
    }
}
