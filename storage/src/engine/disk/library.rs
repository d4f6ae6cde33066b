//! The files of the fjall library: its format marker, its list of keyspaces, and its log.
//!
//! The engine needs none of them, unless release 0.3.0 or an earlier one has left batches in the log.
//! Releases up to 0.4.0 open the folder with fjall, which deletes a keyspace that is not in its list. So
//! that a node can roll back, damaged files are replaced with those of a new, empty database.

use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use fjall::config::{BlockSizePolicy, PartitioningPolicy};
use fjall::{AbstractTree, Database, KeyspaceCreateOptions};
use lsm_tree::Memtable;
use lsm_tree::file::{TABLES_FOLDER, fsync_directory};
use xxhash_rust::xxh3::xxh3_128;

use super::folder::{KEYSPACES, ignore_missing, intact, numbers};
use super::manifest::Stored;
use super::{DiskOptions, damaged, read_file, translate, translate_io, unreadable};
use crate::engine::EngineError;

const MARKER: &str = "version";
const MARKER_CONTENTS: &[u8] = b"FJL\x03";
const JOURNAL_SUFFIX: &str = ".jnl";
const FIRST_JOURNAL: &str = "0.jnl";
/// The keyspace in which fjall lists all others.
const LIST: &str = "keyspaces/0";
/// The name of the keyspace that has the rows.
const ROWS: &str = "versions";
const DRAFT: &str = "library.new";
const CHUNK_BYTES: usize = 1 << 20;

/// Replaces the files if one is damaged. The rows are in the keyspace with the number `keyspace`.
pub(super) fn repair(folder: &Path, keyspace: u64) -> Result<(), EngineError> {
    let Err(reason) = intact(verify(folder))? else { return Ok(()) };
    tracing::warn!(reason, "replacing a damaged storage file that holds no rows");
    create(folder, keyspace)
}

fn verify(folder: &Path) -> Result<(), EngineError> {
    let (marker, list) = (folder.join(MARKER), folder.join(LIST));
    if read_file(&marker)? != MARKER_CONTENTS {
        return Err(damaged(&marker, "has changed"));
    }
    if numbers(folder, JOURNAL_SUFFIX)?.is_empty() {
        return Err(damaged(&folder.join(FIRST_JOURNAL), "is missing"));
    }
    let runs = Stored::read(&list)?.runs()?;
    if runs.is_empty() {
        return Err(damaged(&list, "lists no keyspace"));
    }
    for listed in runs.iter().flatten() {
        let path = list.join(TABLES_FOLDER).join(listed.id.to_string());
        if xxh3_128(&read_file(&path)?) != listed.checksum {
            return Err(damaged(&path, "does not match its checksum"));
        }
    }
    Ok(())
}

/// Writes the marker and the list, and an empty log if there is none.
pub(super) fn create(folder: &Path, keyspace: u64) -> Result<(), EngineError> {
    let draft = folder.join(DRAFT);
    ignore_missing(fs::remove_dir_all(&draft)).map_err(translate_io)?;
    let database = open(&draft, &DiskOptions::default())?;
    // fjall numbers keyspaces as they are created, and ignores a listed one that has no folder.
    for name in (1..keyspace).map(|number| format!("unused-{number}")).chain([ROWS.to_owned()]) {
        database.keyspace(&name, stored_options).map_err(translate_fjall)?;
    }
    drop(database);
    let has_journal = !numbers(folder, JOURNAL_SUFFIX)?.is_empty();
    let install = || -> io::Result<()> {
        if !has_journal {
            File::create(folder.join(FIRST_JOURNAL))?;
        }
        ignore_missing(fs::remove_dir_all(folder.join(LIST)))?;
        for name in [LIST, MARKER] {
            fs::rename(draft.join(name), folder.join(name))?;
        }
        fsync_directory(&folder.join(KEYSPACES))?;
        fsync_directory(folder)?;
        fs::remove_dir_all(&draft)
    };
    install().map_err(translate_io)
}

fn open(folder: &Path, options: &DiskOptions) -> Result<Database, EngineError> {
    // Without threads, fjall neither flushes nor compacts.
    let builder = Database::builder(folder).worker_threads_unchecked(0);
    builder.max_cached_files(Some(options.open_files)).open().map_err(translate_fjall)
}

/// Returns the batches of the log that are in no table file. The manifest must have been verified.
pub(super) fn read_log(
    folder: &Path,
    options: &DiskOptions,
) -> Result<Option<Arc<Memtable>>, EngineError> {
    // fjall deletes the files that the manifest does not list. The previous process may have ended
    // before it made that manifest durable.
    let keyspaces = folder.join(KEYSPACES);
    for number in numbers(&keyspaces, "")? {
        fsync_directory(&keyspaces.join(number.to_string())).map_err(translate_io)?;
    }
    let database = open(folder, options)?;
    let keyspace = database.keyspace(ROWS, stored_options).map_err(translate_fjall)?;
    let tree = &keyspace.tree;
    // There are sealed memtables only if the earlier release has stopped during a flush.
    tree.flush(&tree.get_flush_lock(), 0).map_err(translate)?;
    Ok(Some(tree.active_memtable()).filter(|memtable| !memtable.is_empty()))
}

/// The options that fjall stores in a new folder. Only an earlier release uses them, and it relies on
/// fjall never sealing a memtable by itself.
fn stored_options() -> KeyspaceCreateOptions {
    let partitioning = || PartitioningPolicy::new([false, false, true]);
    KeyspaceCreateOptions::default()
        .max_memtable_size(u64::MAX)
        .index_block_partitioning_policy(partitioning())
        .filter_block_partitioning_policy(partitioning())
        .data_block_size_policy(BlockSizePolicy::all(16 << 10))
}

fn translate_fjall(error: fjall::Error) -> EngineError {
    match error {
        fjall::Error::Locked => EngineError::Locked,
        fjall::Error::Io(error) => translate_io(error),
        fjall::Error::Storage(error) => translate(error),
        _ => EngineError::Corrupt(error.to_string()),
    }
}

/// The files of fjall's log, oldest first. Returns none if there is only an empty one.
pub(super) fn used_journals(folder: &Path) -> Result<Vec<PathBuf>, EngineError> {
    let path = |number| folder.join(format!("{number}{JOURNAL_SUFFIX}"));
    let paths: Vec<_> = numbers(folder, JOURNAL_SUFFIX)?.into_iter().map(path).collect();
    match &paths[..] {
        [only] if only.metadata().is_ok_and(|file| file.len() == 0) => Ok(Vec::new()),
        _ => Ok(paths),
    }
}

/// Whether the files have only zeros.
pub(super) fn are_blank(journals: &[PathBuf]) -> Result<bool, EngineError> {
    for path in journals {
        let failed = |error| unreadable(path, &error);
        let (mut file, mut buffer) = (File::open(path).map_err(failed)?, vec![0; CHUNK_BYTES]);
        while let length @ 1.. = file.read(&mut buffer).map_err(failed)? {
            if buffer[..length].iter().any(|byte| *byte != 0) {
                return Ok(false);
            }
        }
    }
    Ok(true)
}
