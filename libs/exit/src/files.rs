//! Small files that only their owner can read, replaced atomically and durably.

use std::fs::{File, OpenOptions};
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::text::parse_json;
use crate::{Code, Exit, from_io};

/// Reads and parses a JSON file. Returns `None` if the file does not exist.
pub fn read_json<T: DeserializeOwned>(path: &Path) -> Result<Option<T>, Exit> {
    match std::fs::read(path) {
        Ok(bytes) => parse_json(&bytes).map_err(|error| {
            Exit::new(Code::Corrupt, format!("{} is damaged: {error}", path.display()))
        }),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(from_io(path, "read", &error)),
    }
}

pub fn write_json(path: &Path, value: &impl Serialize) -> Result<(), Exit> {
    write_private(
        path,
        &serde_json::to_vec_pretty(value).map_err(|error| from_io(path, "write", &error.into()))?,
    )
}

/// The file that [`write_private`] writes before it renames it to `path`.
pub fn temporary_path(path: &Path) -> PathBuf {
    path.with_extension("new")
}

/// Atomically and durably replaces a file, with mode 0600.
pub fn write_private(path: &Path, bytes: &[u8]) -> Result<(), Exit> {
    let temporary = temporary_path(path);
    let write = || -> std::io::Result<()> {
        let mut file = OpenOptions::new()
            .write(true)
            .create(true)
            .truncate(true)
            .mode(0o600)
            .open(&temporary)?;
        file.write_all(bytes)?;
        file.sync_all()?;
        std::fs::rename(&temporary, path)?;
        match path.parent() {
            Some(parent) => File::open(parent)?.sync_all(),
            None => Ok(()),
        }
    };
    write().map_err(|error| from_io(path, "write", &error))
}
