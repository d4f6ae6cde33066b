//! Spills the rows of local tables. Their files last as long as a session, so they respect the disk
//! reserve, as stored rows do.

use std::path::PathBuf;

use types::{SqlError, SqlResult, sqlstate};

use crate::write_set::WriteSet;

pub struct Disk {
    pub directory: PathBuf,
    pub reserve_bytes: u64,
}

impl Disk {
    /// Moves `rows` from memory to a file, or fails with 53100. A spill may merge all files of the
    /// table, so it needs room for `table_bytes`.
    pub fn spill(&self, rows: &mut WriteSet, table_bytes: usize) -> SqlResult<()> {
        let needed = self.reserve_bytes.saturating_add(table_bytes as u64);
        let usage = rustix::fs::statvfs(&self.directory);
        if usage.is_ok_and(|disk| disk.f_bavail.saturating_mul(disk.f_frsize) < needed) {
            let message = "could not write a temporary table: the disk is almost full";
            return Err(SqlError::new(sqlstate::DISK_FULL, message)
                .hint("Drop temporary tables, or free space on this node's disk."));
        }
        rows.spill(&self.directory)
    }
}
