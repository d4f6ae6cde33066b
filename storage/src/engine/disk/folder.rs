//! Creates and opens the engine's folder with fjall, the LSM tree library, and takes its files over.
//!
//! fjall creates its files in several steps, and cannot open a folder that has only some of them.
//! Such a folder is emptied, but only if its contents prove that nothing was ever stored in it.

use std::fs::{self, File, TryLockError};
use std::io::{self, ErrorKind, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use fjall::config::{BlockSizePolicy, PartitioningPolicy};
use fjall::{AbstractTree, Database, KeyspaceCreateOptions};
use lsm_tree::file::fsync_directory;
use lsm_tree::{Cache, DescriptorTable, Memtable, Table, TreeId};

use super::manifest::Manifest;
use super::{DiskOptions, translate, translate_io};
use crate::engine::EngineError;

const LOCK: &str = "lock";
const VERSION: &str = "version";
const FIRST_JOURNAL: &str = "0.jnl";
const KEYSPACES: &str = "keyspaces";
/// The folder name of the keyspace in which fjall lists all other keyspaces.
const META_KEYSPACE: &str = "0";
const CHUNK_BYTES: usize = 1 << 20;

/// What fjall has found in the folder.
pub(super) struct Opened {
    pub cache: Arc<Cache>,
    pub descriptors: Option<Arc<DescriptorTable>>,
    pub tree_id: TreeId,
    pub manifest: Manifest,
    /// The files of each run, from the newest run to the oldest.
    pub runs: Vec<Vec<Table>>,
    /// The batches that an earlier release has left in fjall's log.
    pub unflushed: Option<Arc<Memtable>>,
    pub lock: File,
}

pub(super) fn open(folder: &Path, options: &DiskOptions) -> Result<Opened, EngineError> {
    let is_new = prepare(folder).map_err(translate_io)?;
    // Without threads, fjall neither flushes nor compacts.
    let database = Database::builder(folder)
        .cache_size(options.cache_bytes)
        .max_cached_files(Some(options.open_files))
        .worker_threads_unchecked(0)
        .open()
        .map_err(translate_fjall)?;
    let keyspace = database.keyspace("versions", stored_options).map_err(translate_fjall)?;
    if is_new {
        let created = [folder.join(KEYSPACES), folder.to_owned(), folder.join("..")];
        created.iter().try_for_each(|folder| fsync_directory(folder)).map_err(translate_io)?;
    }
    let tree = keyspace.tree.clone();
    // There are sealed memtables only if an earlier release has stopped during a flush.
    tree.flush(&tree.get_flush_lock(), 0).map_err(translate)?;
    drop((keyspace, database));
    let lock = File::open(folder.join(LOCK)).map_err(translate_io)?;
    lock.try_lock().map_err(|error| match error {
        TryLockError::WouldBlock => EngineError::Locked,
        TryLockError::Error(error) => translate_io(error),
    })?;
    let (config, version) = (tree.tree_config(), tree.current_version());
    let runs = version.iter_levels().flat_map(|level| level.iter());
    let runs = runs.map(|run| run.to_vec()).collect();
    let unflushed = Some(tree.active_memtable()).filter(|memtable| !memtable.is_empty());
    let journals = used_journals(folder).map_err(translate_io)?;
    let mut manifest = Manifest { folder: config.path.clone(), number: version.id(), journals };
    if unflushed.is_none() {
        manifest.empty_journals().map_err(translate_io)?;
    }
    let (cache, descriptors) = (Arc::clone(&config.cache), config.descriptor_table.clone());
    Ok(Opened { cache, descriptors, tree_id: tree.id(), manifest, runs, unflushed, lock })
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
fn used_journals(folder: &Path) -> io::Result<Vec<PathBuf>> {
    let number = |name: &String| name.strip_suffix(".jnl")?.parse::<u64>().ok();
    let mut numbers: Vec<u64> = names(folder)?.iter().filter_map(number).collect();
    numbers.sort_unstable();
    let paths: Vec<_> = numbers.iter().map(|number| folder.join(format!("{number}.jnl"))).collect();
    match &paths[..] {
        [only] if only.metadata()?.len() == 0 => Ok(Vec::new()),
        _ => Ok(paths),
    }
}

/// Clears `folder` if nothing was ever stored in it. Returns true if it holds no database yet.
fn prepare(folder: &Path) -> io::Result<bool> {
    // fjall creates its lock file before all other files, so a folder without it holds no engine.
    let lock = match File::options().read(true).write(true).open(folder.join(LOCK)) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(true),
        opened => opened?,
    };
    match lock.try_lock() {
        Ok(()) => {}
        // Another engine has locked the folder. fjall reports that error when it opens the folder.
        Err(TryLockError::WouldBlock) => return Ok(false),
        Err(TryLockError::Error(error)) => return Err(error),
    }
    let is_unused = is_unused(folder)?;
    if is_unused {
        clear(folder)?;
    } else if folder.join(KEYSPACES).exists() {
        // fjall deletes the files that the manifest does not list. The previous process may have
        // ended before it made that manifest durable.
        let mut keyspaces = fs::read_dir(folder.join(KEYSPACES))?;
        keyspaces.try_for_each(|keyspace| File::open(keyspace?.path())?.sync_all())?;
    }
    lock.unlock().map(|()| is_unused)
}

fn names(folder: &Path) -> io::Result<Vec<String>> {
    let name = |entry: fs::DirEntry| entry.file_name().to_string_lossy().into_owned();
    fs::read_dir(folder)?.map(|entry| entry.map(name)).collect()
}

/// Whether the folder holds no data: it has no keyspace for rows, no record in fjall's journal, and
/// only the files that fjall creates first when it initializes a folder.
fn is_unused(folder: &Path) -> io::Result<bool> {
    let names = names(folder)?;
    let has = |wanted: &str| names.iter().any(|name| name == wanted);
    let first_files = [LOCK, VERSION, FIRST_JOURNAL, KEYSPACES, "lost+found"];
    if !names.iter().all(|name| first_files.contains(&name.as_str())) {
        return Ok(false);
    }
    if has(KEYSPACES)
        && self::names(&folder.join(KEYSPACES))?.iter().any(|name| name != META_KEYSPACE)
    {
        return Ok(false);
    }
    Ok(!has(FIRST_JOURNAL) || is_blank(File::open(folder.join(FIRST_JOURNAL))?)?)
}

fn is_blank(mut file: File) -> io::Result<bool> {
    let mut buffer = vec![0; CHUNK_BYTES];
    while let length @ 1.. = file.read(&mut buffer)? {
        if buffer[..length].iter().any(|byte| *byte != 0) {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Empties an unused folder. If this is interrupted, the folder still counts as unused.
fn clear(folder: &Path) -> io::Result<()> {
    let ignore_missing = |removed: io::Result<()>| match removed {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        other => other,
    };
    ignore_missing(fs::remove_file(folder.join(VERSION)))?;
    ignore_missing(fs::remove_file(folder.join(FIRST_JOURNAL)))?;
    ignore_missing(fs::remove_dir_all(folder.join(KEYSPACES)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::disk::DiskEngine;
    use crate::engine::{KvEngine, Space, WriteBatch};

    fn open(folder: &Path) -> Result<DiskEngine, EngineError> {
        DiskEngine::open(folder, &DiskOptions { reserve_bytes: 0, ..DiskOptions::default() })
    }

    fn store_row(folder: &Path) {
        let (engine, mut batch) = (open(folder).expect("opens"), WriteBatch::new());
        batch.put(Space::Latest, b"key", &[b"value"]);
        engine.write(&batch).and_then(|()| engine.persist()).expect("written");
    }

    fn has_row(folder: &Path) -> bool {
        open(folder).expect("opens").get(Space::Latest, b"key").expect("read").is_some()
    }

    #[test]
    fn interrupted_creation_of_a_storage_engine_starts_over() {
        let steps = [LOCK, "keyspaces/", FIRST_JOURNAL, VERSION, "keyspaces/0/", "keyspaces/0/v0"];
        for count in 0..=steps.len() {
            let folder = tempfile::tempdir().expect("a folder");
            for step in &steps[..count] {
                let path = folder.path().join(step);
                let created =
                    if step.ends_with('/') { fs::create_dir(path) } else { fs::write(path, []) };
                created.expect("created");
            }
            store_row(folder.path());
            assert!(has_row(folder.path()), "{:?}", &steps[..count]);
        }
    }

    #[test]
    fn damaged_storage_engine_folder_is_not_cleared_if_it_holds_data() {
        for moved in ["keyspaces/0", FIRST_JOURNAL, VERSION] {
            let (folder, aside) = (tempfile::tempdir(), tempfile::tempdir());
            let (folder, aside) = (folder.expect("a folder"), aside.expect("a folder"));
            store_row(folder.path());
            let (place, aside) = (folder.path().join(moved), aside.path().join("moved"));
            fs::rename(&place, &aside).expect("moved");
            assert!(!prepare(folder.path()).expect("prepared"), "without {moved}");
            fs::rename(&aside, &place).expect("moved back");
            assert!(has_row(folder.path()), "without {moved}");
        }
    }
}
