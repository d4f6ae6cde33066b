//! The folder for the servers' data, the space that they use, and the cost of an fsync on its disk.

use std::fs;
use std::io::{self, Seek, Write};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::Path;
use std::time::Instant;

use crate::versus_postgres::report::median;

const FSYNCS: usize = 500;
const RECORD_BYTES: usize = 512;

/// Creates a temporary folder that other OS users can access. PostgreSQL needs this access, because
/// it runs as another user if the benchmark runs as root.
pub fn temporary_folder(parent: Option<&Path>) -> Result<tempfile::TempDir, String> {
    let mut builder = tempfile::Builder::new();
    builder.prefix("quorate-versus-").permissions(fs::Permissions::from_mode(0o755));
    let folder = match parent {
        Some(parent) => builder.tempdir_in(parent),
        None => builder.tempdir(),
    };
    folder.map_err(|error| format!("temporary folder: {error}"))
}

/// The disk space of all files below `folder`. Skips a file that is removed during the listing.
pub fn allocated_bytes(folder: &Path) -> u64 {
    let of_entry = |entry: fs::DirEntry| match entry.metadata() {
        Ok(metadata) if metadata.is_dir() => allocated_bytes(&entry.path()),
        Ok(metadata) => metadata.blocks() * 512,
        Err(_) => 0,
    };
    fs::read_dir(folder).into_iter().flatten().flatten().map(of_entry).sum()
}

/// Measures the latencies of small writes followed by fdatasync. They are a lower bound for the
/// latency of any durable commit.
pub fn fsync_millis(folder: &Path) -> io::Result<Vec<f64>> {
    let mut file = tempfile::tempfile_in(folder)?;
    // The space is preallocated, as in a WAL segment, so no metadata has to be synced.
    file.write_all(&vec![0; FSYNCS * RECORD_BYTES])?;
    file.sync_all()?;
    file.rewind()?;
    let one = |_| {
        let begun = Instant::now();
        file.write_all(&[7; RECORD_BYTES])?;
        file.sync_data()?;
        Ok(begun.elapsed().as_secs_f64() * 1_000.0)
    };
    (0..FSYNCS).map(one).collect()
}

pub fn median_fsync_millis(folder: &Path) -> Result<f64, String> {
    let millis = fsync_millis(folder).map_err(|error| format!("{}: {error}", folder.display()))?;
    Ok(median(millis).expect("FSYNCS is not zero"))
}
