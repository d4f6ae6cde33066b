//! The file `lost-ids.json`: a restore, a quorum recovery or a WAL reset has lost commits, and the
//! node has yet to [skip the ids](coordination::lost_ids) that they may have used.
//!
//! The file is written before the loss takes effect, and deleted once the cluster has the request.

use std::path::Path;

use coordination::lost_ids::{Cause, Reached, Skip};
use coordination::sequences::counter::decode;
use coordination::sequences::rows;
use exit::Exit;
use membership::health::recovery::plan::SequencePositions;
use protocol::transaction::DecidedTransaction;
use serde::{Deserialize, Serialize};

use crate::origin::Origin;
use crate::small_files::SmallFile;

pub(crate) const FILE: SmallFile<'_> = SmallFile::json::<LostIds>("lost-ids.json");

#[derive(Serialize, Deserialize)]
pub struct LostIds {
    pub skip: Skip,
    pub reached: Reached,
}

/// Records the positions to which `commit` moves sequences.
pub(crate) fn note_sequences(positions: &mut SequencePositions, commit: &DecidedTransaction) {
    for write in commit.writes.system_writes() {
        if let Some(oid) = rows::sequence_of(write.key)
            && let Some(Ok(counter)) = write.value.map(decode)
        {
            positions.insert(oid, (commit.tau_commit, counter.position()));
        }
    }
}

impl LostIds {
    /// `sequences` has the positions that are known from the lost commits.
    pub fn new(skip: Skip, sequences: &SequencePositions) -> LostIds {
        let sequences = sequences.iter().map(|(oid, (_, position))| (*oid, *position)).collect();
        LostIds { skip, reached: Reached { sequences, ..Reached::default() } }
    }

    pub fn read(directory: &Path) -> Result<Option<LostIds>, Exit> {
        if let Some(lost) = FILE.read_json(directory)? {
            return Ok(Some(lost));
        }
        let first_start = Origin::read(directory)?.and_then(|origin| origin.first_start);
        let chosen = first_start.map_or(0, |options| options.skip_sequences);
        let skip = Skip::new(Cause::Restore, 0.0, Some(chosen));
        Ok(skip.map(|skip| LostIds { skip, reached: Reached::default() }))
    }

    pub fn write(&self, directory: &Path) -> Result<(), Exit> {
        FILE.write_json(directory, self)
    }

    pub fn remove(directory: &Path) -> Result<(), Exit> {
        FILE.remove(directory)
    }
}
