//! Opens the engine's folder in two steps: [`open`] only reads, and [`Cleanup`] repairs and deletes.
//!
//! | intact manifests | table files | result |
//! | --- | --- | --- |
//! | both, and equal | all that are listed open | opens |
//! | one, or one is newer | all that it lists open | opens; the cleanup writes both again |
//! | any | a listed one is missing or does not open | corrupt |
//! | none | some | corrupt |
//! | none | none | opens empty; the cleanup creates the files |
//!
//! The engine cannot tell that its whole folder is outdated or was emptied. A node finds that out from
//! its journals, and runs the cleanup only afterwards.

use std::collections::BTreeSet;
use std::fs::{self, File, TryLockError};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use lsm_tree::file::{TABLES_FOLDER, fsync_directory};
use lsm_tree::{Cache, DescriptorTable, Table, TableId};

use super::manifest::{COPY, Manifest, Stored};
use super::{DiskOptions, UnreadLog, table_file, translate_io, unreadable};
use crate::engine::EngineError;

const LOCK: &str = "lock";
const KEYSPACES: &str = "keyspaces";
/// The keyspace of the rows in a new folder.
const FIRST_KEYSPACE: u64 = 1;
/// A child process shares the lock of a closed engine until it has started its program.
const LOCK_TRIES: usize = 3;
const LOCK_PAUSE: Duration = Duration::from_millis(100);

/// What was found in the folder.
pub(super) struct Opened {
    pub cache: Arc<Cache>,
    pub descriptors: Arc<DescriptorTable>,
    pub manifest: Manifest,
    /// The files of each run, from the newest run to the oldest.
    pub runs: Vec<Vec<Table>>,
    /// Above the ids of all files, listed or not.
    pub next_id: TableId,
    pub cleanup: Cleanup,
    /// `None` if the lock file is missing. It is then created before the first change.
    pub lock: Option<File>,
}

/// The changes that the folder needs before the engine writes to it.
pub(super) struct Cleanup {
    folder: PathBuf,
    stored: Stored,
    state: State,
    /// The table files that the manifest does not list.
    unlisted: Vec<PathBuf>,
}

enum State {
    New,
    Intact,
    /// Describes the damage to the other manifest, unless a crash or a conversion explains it.
    OneManifest(Option<String>),
}

/// Whether opening compares the smallest files with their checksums.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum SmallFiles {
    Checked,
    Unchecked,
}

pub(super) fn open(folder: &Path, options: &DiskOptions) -> Result<Opened, EngineError> {
    open_with(folder, options, SmallFiles::Checked)
}

pub(super) fn open_with(
    folder: &Path,
    options: &DiskOptions,
    small_files: SmallFiles,
) -> Result<Opened, EngineError> {
    if UnreadLog::find(folder)?.is_some() {
        let folder = folder.display();
        return Err(EngineError::Fatal(format!("the log in {folder} has not been converted")));
    }
    inspect(folder, options, small_files)
}

/// The number and the folder of the keyspace that has the rows.
pub(super) fn keyspace_of_rows(folder: &Path) -> Result<(u64, PathBuf), EngineError> {
    // The rows are in the last one. fjall leaves an unfinished keyspace, and takes the next number.
    let keyspace = numbers(&folder.join(KEYSPACES), "")?.into_iter().fold(FIRST_KEYSPACE, u64::max);
    Ok((keyspace, folder.join(KEYSPACES).join(keyspace.to_string())))
}

pub(super) fn inspect(
    folder: &Path,
    options: &DiskOptions,
    small_files: SmallFiles,
) -> Result<Opened, EngineError> {
    let lock = folder.join(LOCK).exists().then(|| lock(folder)).transpose()?;
    let (_, tree) = keyspace_of_rows(folder)?;
    let tables = tree.join(TABLES_FOLDER);
    let mut ids = numbers(&tables, "")?;
    let (first, copy) = (intact(Stored::read(&tree))?, intact(Stored::read_copy(&tree))?);
    let (stored, state) = match (first, copy) {
        (Ok(first), Ok(copy)) if first == copy => (first, State::Intact),
        (Ok(first), Ok(copy)) => {
            let newer = if copy.number > first.number { copy } else { first };
            (newer, State::OneManifest(None))
        }
        (Ok(first), Err(_)) if !tree.join(COPY).exists() => (first, State::OneManifest(None)),
        (Ok(one), Err(reason)) | (Err(reason), Ok(one)) => (one, State::OneManifest(Some(reason))),
        (Err(_), Err(_)) if ids.is_empty() => (Stored::empty()?, State::New),
        (Err(first), Err(copy)) => {
            return Err(EngineError::Corrupt(format!("no manifest is intact: {first}; {copy}")));
        }
    };
    let cache = Arc::new(Cache::with_capacity_bytes(options.cache_bytes));
    let descriptors = Arc::new(DescriptorTable::new(options.open_files));
    let next_id = ids.last().map_or(0, |last| last + 1);
    let mut runs = Vec::new();
    for run in stored.runs()? {
        let files = run.iter().map(|listed| {
            ids.remove(&listed.id);
            table_file::open(&tables, listed, &cache, &descriptors)
        });
        runs.push(files.collect::<Result<Vec<_>, _>>()?);
    }
    if small_files == SmallFiles::Checked {
        table_file::check_smallest(runs.iter().flatten())?;
    }
    let unlisted = ids.iter().map(|id| tables.join(id.to_string())).collect();
    let manifest = Manifest { folder: tree, number: stored.number };
    let folder = folder.to_owned();
    let cleanup = Cleanup { folder, stored, state, unlisted };
    Ok(Opened { cache, descriptors, manifest, runs, next_id, cleanup, lock })
}

/// Separates damage, as the inner error, from failures that say nothing about a file's contents.
pub(super) fn intact<T>(read: Result<T, EngineError>) -> Result<Result<T, String>, EngineError> {
    match read {
        Err(EngineError::Corrupt(reason)) => Ok(Err(reason)),
        other => other.map(Ok),
    }
}

impl Cleanup {
    /// Can be repeated after a failure. Only a new folder needs free space.
    pub fn run(&self, manifest: &mut Manifest) -> Result<(), EngineError> {
        self.delete_unused(manifest).map_err(translate_io)?;
        match &self.state {
            State::New => {
                for parent in [KEYSPACES, ".", ".."] {
                    fsync_directory(&self.folder.join(parent)).map_err(translate_io)?;
                }
                manifest.write_again(&self.stored)
            }
            State::Intact => Ok(()),
            State::OneManifest(damage) => {
                if let Some(reason) = damage {
                    tracing::warn!(reason, "repairing a damaged storage manifest");
                }
                manifest.write_again(&self.stored).or_else(EngineError::unless_full)
            }
        }
    }

    fn delete_unused(&self, manifest: &Manifest) -> io::Result<()> {
        fs::create_dir_all(manifest.folder.join(TABLES_FOLDER))?;
        // The previous process may have ended before it made its last manifest durable.
        fsync_directory(&manifest.folder)?;
        self.unlisted.iter().try_for_each(|file| ignore_missing(fs::remove_file(file)))?;
        manifest.delete_others()
    }
}

pub(super) fn lock(folder: &Path) -> Result<File, EngineError> {
    fs::create_dir_all(folder).map_err(translate_io)?;
    let file = File::options().append(true).create(true).open(folder.join(LOCK));
    let file = file.map_err(translate_io)?;
    for _ in 0..LOCK_TRIES {
        match file.try_lock() {
            Ok(()) => return Ok(file),
            Err(TryLockError::WouldBlock) => std::thread::sleep(LOCK_PAUSE),
            Err(TryLockError::Error(error)) => return Err(translate_io(error)),
        }
    }
    Err(EngineError::Locked)
}

/// The numbers of the files in `folder` whose name is a number and `suffix`. A missing folder has none.
pub(super) fn numbers(folder: &Path, suffix: &str) -> Result<BTreeSet<u64>, EngineError> {
    let entries = fs::read_dir(folder).and_then(Iterator::collect::<io::Result<Vec<_>>>);
    let entries = ignore_missing(entries).map_err(|error| unreadable(folder, &error))?;
    let number =
        |entry: &fs::DirEntry| entry.file_name().to_str()?.strip_suffix(suffix)?.parse().ok();
    Ok(entries.iter().filter_map(number).collect())
}

pub(super) fn ignore_missing<T: Default>(result: io::Result<T>) -> io::Result<T> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(T::default()),
        other => other,
    }
}

#[cfg(test)]
mod tests;
