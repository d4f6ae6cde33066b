//! Detects and remembers corruption of the disk engine's files.
//!
//! The first corrupt block that any reader meets is recorded in memory and in a marker file, so
//! that a restart does not make the node look healthy. An engine that opens with the marker
//! verifies its files, and removes the marker if they are intact.

use std::fs::File;
use std::io::{ErrorKind, Read};
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use lsm_tree::Table;
use xxhash_rust::xxh3::Xxh3Default;

use super::EngineError;

const MARKER: &str = "corrupt";
const READ_BYTES: usize = 1 << 20;

/// The corruption that was recorded for the engine in `folder`, which need not be open.
pub fn recorded_corruption(folder: &Path) -> Option<String> {
    std::fs::read_to_string(folder.join(MARKER)).ok()
}

/// The first corruption found since the engine was opened.
pub(super) struct CorruptionLatch {
    marker: PathBuf,
    reason: OnceLock<String>,
}

impl CorruptionLatch {
    pub fn open(folder: &Path, tables: Vec<Table>) -> Result<CorruptionLatch, EngineError> {
        let latch = CorruptionLatch { marker: folder.join(MARKER), reason: OnceLock::new() };
        if latch.marker.exists() {
            tracing::warn!("storage was corrupt before this start: verifying its files");
            match verify_files(tables, &mut |_| true) {
                Ok(()) => {
                    std::fs::remove_file(&latch.marker).map_err(|e| fatal(&latch.marker, &e))?
                }
                Err(error @ EngineError::Corrupt(_)) => latch.observe(&error),
                Err(error) => return Err(error),
            }
        }
        Ok(latch)
    }

    pub fn reason(&self) -> Option<String> {
        self.reason.get().cloned()
    }

    pub fn observe(&self, error: &EngineError) {
        if let EngineError::Corrupt(reason) = error
            && self.reason.set(reason.clone()).is_ok()
        {
            tracing::error!(reason, "storage is corrupt");
            if let Err(error) = std::fs::write(&self.marker, reason) {
                tracing::error!(%error, "could not record the corruption for the next start");
            }
        }
    }
}

/// Compares each SSTable with the checksum in the manifest, bypassing the block cache. See
/// [`super::KvEngine::verify`].
pub(super) fn verify_files(
    tables: Vec<Table>,
    proceed: &mut dyn FnMut(u64) -> bool,
) -> Result<(), EngineError> {
    let mut buffer = vec![0; READ_BYTES];
    for table in tables {
        let path = table.path.as_path();
        let corrupt = |what| EngineError::Corrupt(format!("{} {what}", path.display()));
        let mut file = File::open(path).map_err(|error| match error.kind() {
            ErrorKind::NotFound => corrupt("is missing"),
            _ => fatal(path, &error),
        })?;
        let mut hasher = Xxh3Default::new();
        while let length @ 1.. = file.read(&mut buffer).map_err(|error| fatal(path, &error))? {
            hasher.update(&buffer[..length]);
            if !proceed(length as u64) {
                return Ok(());
            }
        }
        if hasher.digest128() != table.checksum().into_u128() {
            return Err(corrupt("does not match its checksum"));
        }
    }
    Ok(())
}

fn fatal(path: &Path, error: &std::io::Error) -> EngineError {
    EngineError::Fatal(format!("{}: {error}", path.display()))
}
