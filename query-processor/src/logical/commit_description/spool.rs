//! A temporary file for the rows of commits that a failover lost. A row stays in the file until the
//! job that describes these commits can process it, for example until its table's definition is
//! known.

use std::path::{Path, PathBuf};

use bytes::Bytes;
use protocol::run::DecidedRun;
use spill::{FileOwner, TemporaryFile};
use types::{SqlError, SqlResult, sqlstate};

/// A byte range in a [`Spool`].
#[derive(Clone, Copy)]
pub struct Extent {
    offset: u64,
    length: usize,
}

pub struct Spool {
    folder: PathBuf,
    file: TemporaryFile,
}

impl Spool {
    pub fn new(folder: &Path) -> SqlResult<Spool> {
        let file = TemporaryFile::create(folder, FileOwner::Transaction)?;
        Ok(Spool { folder: folder.to_owned(), file })
    }

    pub fn put(&mut self, bytes: &[u8]) -> SqlResult<Extent> {
        Ok(Extent { offset: self.file.append(bytes)?, length: bytes.len() })
    }

    pub fn get(&self, extent: Extent) -> SqlResult<Bytes> {
        let mut bytes = vec![0; extent.length];
        self.file.read_at(&mut bytes, extent.offset)?;
        Ok(bytes.into())
    }

    pub fn put_writes(&mut self, writes: &DecidedRun) -> SqlResult<Extent> {
        self.put(&postcard::to_vec(writes).expect("plain data"))
    }

    pub fn get_writes(&self, extent: Extent) -> SqlResult<DecidedRun> {
        postcard::from_bytes(&self.get(extent)?).map_err(|error| {
            SqlError::new(sqlstate::DATA_CORRUPTED, format!("invalid temporary file: {error:?}"))
        })
    }

    /// Frees the file's space. All byte ranges returned so far become invalid.
    pub fn clear(&mut self) -> SqlResult<()> {
        Spool::new(&self.folder).map(|empty| *self = empty)
    }
}
