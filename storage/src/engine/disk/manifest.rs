//! Writes the manifest, the list of the tree's files, in the format of lsm-tree 3.1.
//!
//! The library reads it at every start, and then deletes the files that it does not list. The file
//! `current` names the manifest that is in effect. The six oldest runs are stored as one level
//! each, and the others as level 0. The library's own compaction, which an earlier release uses, can
//! take that tree over. It merges level 0 in one step, so that level should be small.

use std::fs::{self, File};
use std::io::{self, Cursor, Write};
use std::path::{Path, PathBuf};

use lsm_tree::file::{CURRENT_VERSION_FILE, fsync_directory};
use xxhash_rust::xxh3::xxh3_128;

use super::tree::Run;

const FORMAT: u8 = 3;
const LEVELS: u8 = 7;
const STANDARD_TREE: u8 = 0;
const XXH3: u8 = 0;
/// The next contents of `current`. At a start, the library deletes the other files that begin with
/// `v`.
const NEXT_CURRENT: &str = "v.current";

pub(super) struct Manifest {
    pub folder: PathBuf,
    /// The number of the manifest that is in effect.
    pub number: u64,
    /// The files of fjall's log that are not empty yet, oldest first. Only earlier releases write
    /// to that log. Their batches are in the first sealed memtable.
    pub journals: Vec<PathBuf>,
}

impl Manifest {
    fn path(&self, number: u64) -> PathBuf {
        self.folder.join(format!("v{number}"))
    }

    /// Writes the next manifest. It has no effect yet, and a later call overwrites it.
    pub fn prepare(&self, runs: &[Run]) -> lsm_tree::Result<()> {
        let (bytes, number) = (encode(runs)?, self.number + 1);
        write_synced(&self.path(number), &bytes)?;
        let current = [&number.to_le_bytes()[..], &xxh3_128(&bytes).to_le_bytes(), &[XXH3]];
        write_synced(&self.folder.join(NEXT_CURRENT), &current.concat())?;
        Ok(fsync_directory(&self.folder)?)
    }

    /// Puts the prepared manifest into effect.
    pub fn switch(&mut self, is_flush: bool) -> io::Result<()> {
        fs::rename(self.folder.join(NEXT_CURRENT), self.folder.join(CURRENT_VERSION_FILE))?;
        fsync_directory(&self.folder)?;
        // If this fails, the next start removes the file.
        let _ = fs::remove_file(self.path(self.number));
        self.number += 1;
        if is_flush { self.empty_journals() } else { Ok(()) }
    }

    /// Empties fjall's log once the files hold its batches. fjall replays the batches above the
    /// highest sequence number in the files, and a merge can lower that number.
    ///
    /// The newest file stays, because without one fjall restarts its sequence numbers at zero.
    pub fn empty_journals(&mut self) -> io::Result<()> {
        let journals = std::mem::take(&mut self.journals);
        let Some((newest, older)) = journals.split_last() else { return Ok(()) };
        older.iter().try_for_each(fs::remove_file)?;
        newest.parent().map_or(Ok(()), fsync_directory)?;
        write_synced(newest, &[])
    }
}

fn write_synced(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let mut file = File::create(path)?;
    file.write_all(bytes)?;
    file.sync_all()
}

fn encode(runs: &[Run]) -> lsm_tree::Result<Vec<u8>> {
    let lower_levels = usize::from(LEVELS) - 1;
    let (newer, older) = runs.split_at(runs.len().saturating_sub(lower_levels));
    let empty = std::iter::repeat_n(&[][..], lower_levels - older.len());
    let mut tables = vec![LEVELS];
    for level in [newer].into_iter().chain(empty).chain(older.chunks(1)) {
        tables.push(u8::try_from(level.len()).expect("flushes wait long before 256 runs"));
        for run in level {
            tables.extend((run.files.len() as u32).to_le_bytes());
            for file in run.files.iter() {
                tables.extend(file.id().to_le_bytes());
                tables.push(XXH3);
                tables.extend(file.checksum().into_u128().to_le_bytes());
                tables.extend(file.global_seqno().to_le_bytes());
            }
        }
    }
    let sections: [(&str, &[u8]); 8] = [
        ("format_version", &[FORMAT]),
        ("crate_version", b"3.1.10"),
        ("tree_type", &[STANDARD_TREE]),
        ("level_count", &[LEVELS]),
        ("filter_hash_type", &[XXH3]),
        ("tables", &tables),
        ("blob_files", &0_u32.to_le_bytes()),
        ("blob_gc_stats", &0_u32.to_le_bytes()),
    ];
    let mut bytes = Cursor::new(Vec::new());
    let mut archive = sfa::Writer::from_writer(&mut bytes);
    for (name, contents) in sections {
        archive.start(name)?;
        archive.write_all(contents)?;
    }
    archive.finish()?;
    Ok(bytes.into_inner())
}
