//! The file `lost-ids.json`: a restore, a quorum recovery or a WAL reset has lost commits, and the
//! node has yet to [skip the ids](coordination::lost_ids) that they may have used.
//!
//! The file is written before the loss takes effect, and deleted once the cluster has the request.

use std::path::Path;

use coordination::lost_ids::{Cause, Reached, Skip};
use exit::Exit;
use serde::{Deserialize, Serialize};

use crate::origin::Origin;
use crate::small_files::SmallFile;

pub(crate) const FILE: SmallFile<'_> = SmallFile::json::<LostIds>("lost-ids.json");

#[derive(Serialize, Deserialize)]
pub struct LostIds {
    pub skip: Skip,
    pub reached: Reached,
}

impl LostIds {
    /// The file of a loss that leaves no trace of later positions.
    pub fn of(skip: Skip) -> LostIds {
        LostIds { skip, reached: Reached::default() }
    }

    pub fn read(directory: &Path) -> Result<Option<LostIds>, Exit> {
        if let Some(lost) = FILE.read_json(directory)? {
            return Ok(Some(lost));
        }
        let first_start = Origin::read(directory)?.and_then(|origin| origin.first_start);
        let chosen = first_start.map_or(0, |options| options.skip_sequences);
        Ok(Skip::new(Cause::Restore, 0.0, Some(chosen)).map(LostIds::of))
    }

    pub fn write(&self, directory: &Path) -> Result<(), Exit> {
        FILE.write_json(directory, self)
    }

    pub fn remove(directory: &Path) -> Result<(), Exit> {
        FILE.remove(directory)
    }
}
