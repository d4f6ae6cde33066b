//! The folder for the servers' data, and the cost of an fsync on its disk.

use std::fs;
use std::io::{self, Seek, Write};
use std::os::unix::fs::PermissionsExt;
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
