//! Prepares the skip of the ids that the source has used after the restored time.

use std::path::Path;

use archive::{Archive, WallTime};
use data_directory::lost_ids::LostIds;
use data_directory::origin::Origin;
use exit::Exit;
use protocol::Timestamp;
use protocol::storage::StoredRow;
use query_processor::jobs::lost_ids::{self, Cause, Reached, Skip, Summary};
use types::{SqlError, SqlResult, sqlstate};

use super::rows_with_prefix;

/// Stores the skip for the first start, and returns what it will do. `chosen` is the value of
/// `--skip-sequences`.
pub fn prepare(
    archive: &Archive,
    origin: &Origin,
    chosen: Option<u32>,
    directory: &Path,
) -> Result<Option<Summary>, Exit> {
    // The window does not begin at the archive's end, which has no position of a sequence that was
    // dropped or restarted after the restored time.
    let window_seconds = WallTime::now().seconds_since(origin.parent.time);
    let Some(skip) = Skip::new(Cause::Restore, window_seconds, chosen) else {
        return LostIds::remove(directory).map(|()| None);
    };
    // Damage after the restored time may be the reason for the restore, and must not prevent it.
    let reached = reached_after(archive, origin.timestamp).unwrap_or_else(|error| {
        tracing::warn!(
            "the sequences skip only an estimate; the archive's end is unreadable: {error}"
        );
        Reached::default()
    });
    let restored = scan_at(archive, origin.timestamp);
    let summary = restored.and_then(|restored| lost_ids::preview(&restored, skip, &reached));
    if let Err(error) = &summary {
        tracing::warn!("the first start reports what the sequences skip: {error}");
    }
    LostIds { skip, reached }.write(directory)?;
    Ok(summary.ok())
}

fn reached_after(archive: &Archive, at: Timestamp) -> SqlResult<Reached> {
    let manifest = archive.refresh().map_err(unreadable)?;
    match manifest.windows().last() {
        Some(&(_, end)) if end > at => {
            lost_ids::reached_between(&scan_at(archive, at)?, &scan_at(archive, end)?)
        }
        Some(_) | None => Ok(Reached::default()),
    }
}

fn scan_at(
    archive: &Archive,
    at: Timestamp,
) -> SqlResult<impl Fn(Vec<u8>) -> SqlResult<Vec<StoredRow>>> {
    let image = archive.image(at).map_err(unreadable)?;
    Ok(move |start| rows_with_prefix(&image, start).map_err(unreadable))
}

fn unreadable(error: archive::Error) -> SqlError {
    SqlError::new(sqlstate::IO_ERROR, error.to_string())
}
