//! Repairs the engine's folder after a crash, before fjall (the LSM tree library) opens it.
//!
//! fjall creates its files in several steps, and cannot open a folder that has only some of them.
//! Such a folder is emptied, but only if its contents prove that nothing was ever stored in it.
//!
//! After a failed fsync, Linux marks the unwritten pages as clean. fjall would replay those pages
//! from the page cache, and append new writes after them in its own journal. After a reboot, that
//! journal would have a hole before writes that were reported as durable. To prevent this, the
//! newest journal file is rewritten and synced.

use std::fs::{self, File, TryLockError};
use std::io::{self, ErrorKind};
use std::os::unix::fs::FileExt;
use std::path::Path;

const LOCK: &str = "lock";
const VERSION: &str = "version";
const FIRST_JOURNAL: &str = "0.jnl";
const KEYSPACES: &str = "keyspaces";
/// The folder name of the keyspace in which fjall lists all other keyspaces.
const META_KEYSPACE: &str = "0";
const CHUNK_BYTES: usize = 1 << 20;

/// Prepares `folder` before fjall opens it. If nothing was ever stored in the folder, it is
/// cleared. Otherwise fjall's newest journal file is rewritten, and the stored options of its
/// keyspaces are upgraded. Returns true if the folder holds no database yet.
pub(super) fn prepare(folder: &Path) -> io::Result<bool> {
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
    } else {
        rewrite_newest_journal(folder)?;
        let list = folder.join(KEYSPACES).join(META_KEYSPACE);
        let upgrade =
            || super::partitioning::upgrade(&list).map_err(|error| super::translate(error.into()));
        // A failed upgrade is only logged, because the stored keyspace options still work without
        // it. If the upgrade failed because the list of keyspaces is damaged, fjall reports the
        // damage when it opens the folder.
        if let Err(error) = super::guarded(upgrade) {
            tracing::warn!(%error, "could not update the layout of storage indexes");
        }
    }
    lock.unlock().map(|()| is_unused)
}

/// Syncs the directory entries of a new engine's folders.
pub(super) fn sync_created(folder: &Path) -> io::Result<()> {
    let folders = [folder.join(KEYSPACES), folder.to_owned(), folder.join("..")];
    folders.iter().try_for_each(|folder| File::open(folder)?.sync_all())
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
    let mut is_blank = true;
    if has(FIRST_JOURNAL) {
        visit_written(&File::open(folder.join(FIRST_JOURNAL))?, |_, _| {
            is_blank = false;
            Ok(())
        })?;
    }
    Ok(is_blank)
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

/// Writes the contents of fjall's newest journal file again, and syncs the file. Older journal
/// files need no rewrite, because fjall syncs each one before it starts the next.
fn rewrite_newest_journal(folder: &Path) -> io::Result<()> {
    let number = |name: &String| name.strip_suffix(".jnl")?.parse::<u64>().ok();
    let Some(newest) = names(folder)?.iter().filter_map(number).max() else { return Ok(()) };
    let file = File::options().read(true).write(true).open(folder.join(format!("{newest}.jnl")))?;
    visit_written(&file, |bytes, offset| file.write_all_at(bytes, offset))?;
    file.sync_all()
}

/// Calls `visitor` with each chunk of a journal file and its offset. Chunks that are all zeros are
/// skipped, because they may be holes in the sparse file.
fn visit_written(
    file: &File,
    mut visitor: impl FnMut(&[u8], u64) -> io::Result<()>,
) -> io::Result<()> {
    let (mut buffer, zeros) = (vec![0_u8; CHUNK_BYTES], vec![0_u8; CHUNK_BYTES]);
    let length = file.metadata()?.len();
    for offset in (0..length).step_by(CHUNK_BYTES) {
        let chunk = &mut buffer[..(length - offset).min(CHUNK_BYTES as u64) as usize];
        file.read_exact_at(chunk, offset)?;
        if *chunk != zeros[..chunk.len()] {
            visitor(chunk, offset)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::disk::{DiskEngine, DiskOptions};
    use crate::engine::{EngineError, KvEngine, Space, WriteBatch};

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
        for moved in ["keyspaces/1", FIRST_JOURNAL, VERSION] {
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

    #[test]
    fn storage_engine_startup_rewrites_the_newest_log_unchanged() {
        let folder = tempfile::tempdir().expect("a folder");
        store_row(folder.path());
        let path = folder.path().join(FIRST_JOURNAL);
        let (before, file) = (fs::read(&path).expect("read"), File::open(&path).expect("opens"));
        file.set_modified(std::time::UNIX_EPOCH).expect("dated");
        prepare(folder.path()).expect("prepared");
        let modified = file.metadata().and_then(|metadata| metadata.modified()).expect("a date");
        assert!(modified > std::time::UNIX_EPOCH);
        assert!(fs::read(&path).expect("read") == before);
    }
}
