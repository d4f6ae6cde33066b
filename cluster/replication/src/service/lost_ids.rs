//! A failover's part in [skipping the ids](coordination::lost_ids) that the old primary may have
//! given to commits that are lost.
//!
//! The request is part of the promoting commit, so no session draws an id before the skip, and a
//! repeated command does not skip twice. The SQL side does the rest, because it needs the catalog.

use std::sync::Arc;

use coordination::lost_ids::{Progress, Skip, Summary};
use protocol::Timestamp;
use protocol::storage::ReadStorage;

use super::Replication;
use crate::batch::Changes;
use crate::error::{Error, Result};
use crate::store::blocking;

pub trait IdSkipper: Send + Sync {
    /// What `skip` would do. May block.
    fn preview(&self, skip: Skip) -> std::result::Result<Summary, String>;

    /// Begins a skip that has just been requested.
    fn wake(&self);
}

/// The changes that request `skip` in a commit with the snapshot `tau`.
pub(super) fn request(
    service: &Replication,
    skip: Option<Skip>,
    tau: Timestamp,
) -> Result<Changes> {
    let mut changes = Changes::default();
    if let Some(skip) = skip {
        let write = skip.request(&*service.store.source.storage, tau);
        changes.extend(Vec::from_iter(write.map_err(Error::unavailable)?))?;
    }
    Ok(changes)
}

pub(super) async fn preview(service: &Replication, skip: Skip) -> Result<Summary> {
    let starting = || Error::unavailable("the node is starting");
    let skipper = Arc::clone(service.id_skipper.get().ok_or_else(starting)?);
    blocking(move || skipper.preview(skip).map_err(Error::Unavailable)).await
}

/// The summary of the latest skip. `None` while that is unfinished.
pub(super) fn finished(service: &Replication) -> Option<Summary> {
    let storage = &*service.store.source.storage;
    let progress = Progress::read(storage, ReadStorage::watermark(storage)).ok()??;
    (!progress.is_unfinished()).then_some(progress.summary)
}
