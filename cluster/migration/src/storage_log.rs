//! A local step that stores the batches of fjall's log in table files.
//!
//! Releases up to 0.3.0 wrote storage through fjall, and left their last batches in its log. The
//! journals may be trimmed beyond them. Only fjall can read that log, so this step lets it replay
//! and flush the batches. The log is emptied last, so the step starts over after a crash.

#[cfg(test)]
mod tests;

use std::fs::{self, File};
use std::io::{self, ErrorKind, Read};
use std::path::{Path, PathBuf};

use fjall::config::{BlockSizePolicy, PartitioningPolicy};
use fjall::{AbstractTree, Database, KeyspaceCreateOptions};
use storage::engine::disk::{guarded, translate, translate_io};
use storage::{EngineError, UnreadLog};

const MARKER: &str = "version";
const KEYSPACES: &str = "keyspaces";
/// The keyspace in which fjall lists all others.
const LIST: &str = "keyspaces/0";
/// The name of the keyspace that has the rows.
const ROWS: &str = "versions";
const DRAFT: &str = "library.new";
const CHUNK_BYTES: usize = 1 << 20;
const OPEN_FILES: usize = 64;

/// Does nothing unless the engine in `folder` has such a log. Needs free space for its batches.
pub fn convert(folder: &Path) -> Result<(), EngineError> {
    let Some(log) = UnreadLog::find(folder)? else { return Ok(()) };
    if !are_blank(&log.files).map_err(translate_io)? {
        guarded(|| flush(folder, &log))?;
        tracing::info!(folder = %folder.display(), "converted the log of the storage engine");
    }
    let _lock = log.lock()?;
    empty(folder, &log.files).map_err(translate_io)
}

fn flush(folder: &Path, log: &UnreadLog) -> Result<(), EngineError> {
    // fjall deletes the files that the manifest does not list, and the keyspaces that its own list
    // lacks. So both must be right and durable.
    log.verify_manifest()?;
    let lock = log.lock()?;
    let keyspace = folder.join(KEYSPACES).join(log.keyspace.to_string());
    sync(&keyspace).map_err(translate_io)?;
    replace_list(folder, log.keyspace)?;
    drop(lock);
    let database = open(folder)?;
    let rows = database.keyspace(ROWS, options).map_err(translate_fjall)?;
    rows.tree.rotate_memtable();
    rows.tree.flush(&rows.tree.get_flush_lock(), 0).map_err(translate)?;
    assert_eq!(rows.tree.get_highest_memtable_seqno(), None, "every batch is in a file");
    drop((rows, database));
    sync(&keyspace).map_err(translate_io)?;
    log.verify_manifest()
}

/// Replaces fjall's format marker and its list of keyspaces, which may be damaged, with those of a
/// new database. Its rows are in the keyspace with the number `keyspace`.
fn replace_list(folder: &Path, keyspace: u64) -> Result<(), EngineError> {
    let draft = folder.join(DRAFT);
    remove_folder(&draft).map_err(translate_io)?;
    let database = open(&draft)?;
    // fjall numbers keyspaces as they are created, and ignores a listed one that has no folder.
    for name in (1..keyspace).map(|number| format!("unused-{number}")).chain([ROWS.to_owned()]) {
        database.keyspace(&name, options).map_err(translate_fjall)?;
    }
    drop(database);
    let install = || {
        remove_folder(&folder.join(LIST))?;
        for name in [LIST, MARKER] {
            fs::rename(draft.join(name), folder.join(name))?;
        }
        sync(&folder.join(KEYSPACES))?;
        sync(folder)?;
        remove_folder(&draft)
    };
    install().map_err(translate_io)
}

fn open(folder: &Path) -> Result<Database, EngineError> {
    // Without threads, fjall neither flushes nor compacts.
    let builder = Database::builder(folder).worker_threads_unchecked(0);
    builder.max_cached_files(Some(OPEN_FILES)).open().map_err(translate_fjall)
}

/// The options with which fjall wrote the other files.
fn options() -> KeyspaceCreateOptions {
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

/// Whether the files have only zeros, as they do if the creation of the folder was interrupted.
fn are_blank(files: &[PathBuf]) -> io::Result<bool> {
    let mut buffer = vec![0; CHUNK_BYTES];
    for path in files {
        let mut file = File::open(path)?;
        while let length @ 1.. = file.read(&mut buffer)? {
            if buffer[..length].iter().any(|byte| *byte != 0) {
                return Ok(false);
            }
        }
    }
    Ok(true)
}

/// The newest file stays, because release 0.6.0 reports a missing log as damage.
fn empty(folder: &Path, files: &[PathBuf]) -> io::Result<()> {
    let Some((newest, older)) = files.split_last() else { return Ok(()) };
    older.iter().try_for_each(fs::remove_file)?;
    sync(folder)?;
    File::create(newest)?.sync_all()
}

fn sync(folder: &Path) -> io::Result<()> {
    File::open(folder)?.sync_all()
}

fn remove_folder(path: &Path) -> io::Result<()> {
    match fs::remove_dir_all(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        other => other,
    }
}
