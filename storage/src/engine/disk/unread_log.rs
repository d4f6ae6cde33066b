//! Finds batches in fjall's log, which the engine neither reads nor writes.
//!
//! A folder with such batches does not open until the `migration` crate has stored them in table
//! files. The copy of the manifest is written only after that.

use std::fs::File;
use std::path::{Path, PathBuf};

use super::folder::{self, SmallFiles, intact, keyspace_of_rows, numbers};
use super::manifest::Stored;
use super::{DiskOptions, guarded};
use crate::engine::EngineError;

const SUFFIX: &str = ".jnl";

/// A log that may have batches which the table files lack.
pub struct UnreadLog {
    /// Its files, oldest first.
    pub files: Vec<PathBuf>,
    /// The number of the keyspace that has the rows.
    pub keyspace: u64,
    folder: PathBuf,
}

impl UnreadLog {
    pub fn find(folder: &Path) -> Result<Option<UnreadLog>, EngineError> {
        let path = |number| folder.join(format!("{number}{SUFFIX}"));
        let files = Vec::from_iter(numbers(folder, SUFFIX)?.into_iter().map(path));
        let is_empty = |path: &PathBuf| path.metadata().is_ok_and(|file| file.len() == 0);
        let (keyspace, tree) = keyspace_of_rows(folder)?;
        if files.iter().all(is_empty) || intact(Stored::read_copy(&tree))?.is_ok() {
            return Ok(None);
        }
        Ok(Some(UnreadLog { files, keyspace, folder: folder.to_owned() }))
    }

    /// Keeps engines and fjall out of the folder until the result is dropped.
    pub fn lock(&self) -> Result<File, EngineError> {
        folder::lock(&self.folder)
    }

    /// Fails unless the manifest is intact, and all files that it lists open. It changes nothing.
    pub fn verify_manifest(&self) -> Result<(), EngineError> {
        Stored::read(&keyspace_of_rows(&self.folder)?.1)?;
        let options = DiskOptions { cache_bytes: 0, open_files: 64, ..DiskOptions::default() };
        guarded(|| folder::inspect(&self.folder, &options, SmallFiles::Unchecked).map(drop))
    }
}
