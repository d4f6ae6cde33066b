//! The file operations of `quorate node reset-wal`, which continues a database from its storage.
//!
//! The directory gets a new cluster id before its WAL is replaced. So no archive, standby, replication
//! slot or peer can take the new history for the old one, even after a crash of the command.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use coordination::lost_ids::Skip;
use exit::{Exit, from_io};
use journal::reset::Reset;
use journal::{JournalConfig, StoredCommits};
use membership::Identity;
use membership::health::recovery::plan::SequencePositions;
use protocol::JournalId;
use runtime::files::SystemFiles;
use storage::Storage;
use uuid::Uuid;

use super::{journal_config, log_failed};
use crate::lost_ids::{LostIds, note_sequences};

/// Finds what a new WAL would keep. Changes nothing.
pub fn plan(
    directory: &Path,
    identity: &Identity,
    storage: &Storage,
    peers: &BTreeSet<u32>,
) -> Result<Reset, Exit> {
    let (applied, heads) = storage.applied_with_heads();
    let stored = StoredCommits { watermark: applied.watermark, heads: heads.unwrap_or_default() };
    let position =
        |journal| (journal, applied.positions.get(&journal).copied().unwrap_or_default());
    let journals: Vec<_> =
        (0..identity.shards().shard_count()).map(JournalId).map(position).collect();
    let peers = peers.iter().copied().map(u64::from).collect();
    let config = JournalConfig { stored, peers, ..journal_config(directory, identity) };
    Reset::plan(&SystemFiles, &config, &journals).map_err(log_failed)
}

/// What the first start after `reset` must skip.
pub fn lost_ids(reset: &Reset, skip: Skip) -> Result<LostIds, Exit> {
    let mut sequences = SequencePositions::new();
    reset.visit_dropped(|commit| note_sequences(&mut sequences, commit)).map_err(log_failed)?;
    Ok(LostIds::new(skip, &sequences))
}

/// Replaces the WAL. Returns the new cluster id, and the folder that keeps the old segments.
pub fn apply(directory: &Path, identity: &Identity, reset: Reset) -> Result<(Uuid, PathBuf), Exit> {
    let id = crate::copies::begin_detach(directory, identity)?;
    let (wal, kept) = (directory.join("journal"), directory.join(format!("damaged/wal-{id}")));
    keep_segments(&wal, &kept).map_err(|error| from_io(&kept, "keep the old WAL in", &error))?;
    reset.apply(&SystemFiles).map_err(|error| from_io(&wal, "replace", &error))?;
    Ok((id, kept))
}

fn keep_segments(wal: &Path, kept: &Path) -> std::io::Result<()> {
    [wal, kept].iter().try_for_each(std::fs::create_dir_all)?;
    for entry in std::fs::read_dir(wal)? {
        let name = entry?.file_name();
        let (from, to) = (wal.join(&name), kept.join(&name));
        if from.extension().is_some_and(|extension| extension == "log") && !to.exists() {
            // A link fails if the WAL has a file system of its own.
            std::fs::hard_link(&from, &to).or_else(|_| std::fs::copy(&from, &to).map(drop))?;
        }
    }
    std::fs::File::open(kept)?.sync_all()
}
