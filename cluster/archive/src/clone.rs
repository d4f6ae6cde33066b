//! Opens the storage engine of a clone: a local engine on top of a pinned [`Image`] in the source
//! cluster's archive.

use std::sync::Arc;

use bytes::Bytes;
use protocol::Timestamp;
use protocol::storage::Direction;
use storage::engine::overlay::{Base, OverlayEngine};
use storage::engine::{Pair, PairStream, Pairs};
use storage::{EngineError, KvEngine};

use crate::archive::Archive;
use crate::error::{Error, Result};
use crate::image::{Image, Rows};
use crate::layer::KeyRange;

/// Opens the storage engine of a clone. Reads see the clone's own changes in `local` on top of the
/// archived rows, as of the timestamp that is pinned in the archive under `name`.
pub fn open_clone(
    archive: &Archive,
    name: &str,
    local: Arc<dyn KvEngine>,
) -> Result<Arc<dyn KvEngine>> {
    let manifest = archive.manifest();
    let pin = manifest.pins().get(name).ok_or_else(|| {
        Error::Incompatible(format!(
            "this clone's base \"{name}\" was deleted from the archive at {archive}"
        ))
    })?;
    open_clone_at(archive, pin.at, local)
}

/// Like [`open_clone`], but for any restorable timestamp. If `at` is not pinned, reads fail once
/// compaction has deleted the layers that they need.
pub fn open_clone_at(
    archive: &Archive,
    at: Timestamp,
    local: Arc<dyn KvEngine>,
) -> Result<Arc<dyn KvEngine>> {
    let layers = archive.manifest().layers_at(at)?;
    let image = Image::new(archive.objects().clone(), layers, at, Some(Arc::default()));
    image.check(0)?;
    Ok(Arc::new(OverlayEngine::new(local, Arc::new(image))))
}

/// Runs `work`, a read from the archive, without counting its allocations against the calling
/// statement's memory limit, because the blocks that it loads stay in a shared cache.
fn read<T>(work: impl FnOnce() -> Result<T>) -> std::result::Result<T, EngineError> {
    limits::uncharged(work).map_err(|error| {
        let message = format!("could not read the base of this clone: {error}");
        if error.is_damage() {
            EngineError::Corrupt(message)
        } else {
            EngineError::Unavailable(message)
        }
    })
}

impl Base for Image {
    fn timestamp(&self) -> Timestamp {
        self.at()
    }

    fn get(&self, key: &[u8]) -> std::result::Result<Option<Bytes>, EngineError> {
        // Return a copy of the row. The calling statement later frees the returned row, so the
        // row's allocation must count against that statement's memory limit. The copy does count,
        // whereas the original, which `read` allocated, does not.
        let row = read(|| self.row(key))?;
        let charged = row.as_deref().map(Bytes::copy_from_slice);
        limits::uncharged(|| drop(row));
        Ok(charged)
    }

    fn range(&self, start: Vec<u8>, end: Option<Vec<u8>>, direction: Direction) -> Pairs {
        let range = KeyRange { start, end };
        Box::new(BaseRows(Some(read(|| self.rows(&range, direction)))))
    }
}

/// A scan of the archived rows that a clone is based on. The `Option` is `None` only while the scan
/// is being dropped.
struct BaseRows(Option<std::result::Result<Rows, EngineError>>);

impl PairStream for BaseRows {
    fn next(&mut self) -> std::result::Result<Option<Pair<'_>>, EngineError> {
        match &mut self.0 {
            Some(Ok(rows)) => read(move || rows.next_row()),
            Some(Err(error)) => Err(error.clone()),
            None => Ok(None),
        }
    }
}

impl Drop for BaseRows {
    fn drop(&mut self) {
        limits::uncharged(|| self.0 = None);
    }
}
