//! Keeps a data directory and its files from the machine's other users.

use std::fs::{Metadata, Permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use rustix::fs::Mode;
use rustix::process::{geteuid, umask};

const GROUP_AND_OTHERS: u32 = 0o077;
const OTHERS_WRITE: u32 = 0o002;
const OTHERS_SEARCH: u32 = 0o001;
const STICKY: u32 = 0o1000;
/// The folders that hold rows. They can be symbolic links to other disks.
const ROW_FOLDERS: [&str; 2] = ["journal", "storage"];
const MAXIMUM_DEPTH: usize = 16;

/// Makes private every file that this process creates from now on. Returns the umask that the process
/// had before.
///
/// The umask also covers the storage engine's files, whose modes cannot be chosen otherwise.
pub fn inherited_umask() -> u32 {
    static INHERITED: OnceLock<u32> = OnceLock::new();
    *INHERITED.get_or_init(|| umask(Mode::from_raw_mode(GROUP_AND_OTHERS)).as_raw_mode())
}

/// Gives the process its first umask again, for a program that replaces it.
pub fn restore_umask() {
    umask(Mode::from_raw_mode(inherited_umask()));
}

fn is_open(metadata: &Metadata) -> bool {
    metadata.mode() & GROUP_AND_OTHERS != 0
}

/// Whether the file belongs to this process's user.
pub fn is_own(metadata: &Metadata) -> bool {
    metadata.uid() == geteuid().as_raw()
}

/// Makes private an open file or folder and its contents, as far as this process owns them. What
/// remains open is found by [`open_folders`].
fn close(path: &Path, metadata: &Metadata, depth: usize) {
    if metadata.is_symlink() || !is_open(metadata) {
        return;
    }
    if is_own(metadata) {
        let private = Permissions::from_mode(metadata.mode() & !GROUP_AND_OTHERS);
        let _ = std::fs::set_permissions(path, private);
    }
    if depth < MAXIMUM_DEPTH && metadata.is_dir() {
        for entry in path.read_dir().into_iter().flatten().flatten() {
            if let Ok(metadata) = entry.metadata() {
                close(&entry.path(), &metadata, depth + 1);
            }
        }
    }
}

/// Makes a data directory private, and all files that this process creates.
pub(crate) fn tighten(directory: &Path) {
    inherited_umask();
    let before = open_folders(directory);
    for path in folders(directory) {
        if let Ok(metadata) = path.metadata() {
            close(&path, &metadata, 0);
        }
    }
    let after = open_folders(directory);
    for (path, mode) in before.iter().filter(|open| !after.contains(open)) {
        tracing::warn!("{} had mode {mode:03o}, and is now private", path.display());
    }
}

fn folders(directory: &Path) -> impl Iterator<Item = PathBuf> {
    std::iter::once(directory.to_owned()).chain(ROW_FOLDERS.map(|name| directory.join(name)))
}

/// The data directory and its folders of rows, if other users can use them, with their modes.
pub fn open_folders(directory: &Path) -> Vec<(PathBuf, u32)> {
    let is_directory_open = directory.metadata().is_ok_and(|metadata| is_open(&metadata));
    let found = folders(directory).filter_map(|path| {
        let metadata = path.metadata().ok().filter(is_open)?;
        let is_exposed = match path == directory {
            // A volume often belongs to root, and has the node's group. Its contents are private.
            true => is_own(&metadata) || metadata.mode() & OTHERS_WRITE != 0,
            false => is_directory_open || path.is_symlink(),
        };
        is_exposed.then(|| (path, metadata.mode() & 0o777))
    });
    found.collect()
}

/// The mode of a regular file or a folder, if it has one of the permissions `others`, and every user can
/// reach it. In a sticky folder, they cannot replace a file.
pub fn exposed_mode(file: &Path, others: u32) -> Option<u32> {
    let file = file.canonicalize().ok()?;
    let counts = |one: &Metadata| one.is_file() || one.is_dir() && one.mode() & STICKY == 0;
    let mode = file.metadata().ok().filter(counts)?.mode() & 0o777;
    let is_searchable =
        |folder: &Path| folder.metadata().is_ok_and(|one| one.mode() & OTHERS_SEARCH != 0);
    (mode & others != 0 && file.ancestors().skip(1).all(is_searchable)).then_some(mode)
}
