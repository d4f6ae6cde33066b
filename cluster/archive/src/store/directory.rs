//! Creates the files of an archive that is stored in a local directory. Each file gets the owner
//! and the permissions of the archive's header file.
//!
//! The archiver is not the only writer: a command that another user runs, such as root, can also
//! add files to the archive. Whatever that user's umask, the archiver must be able to read each
//! file from the moment it exists.

use std::fs::{DirBuilder, File, Metadata, OpenOptions, Permissions};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, PermissionsExt, fchown};
use std::path::Path;

use rustix::fs::{CWD, RenameFlags, renameat_with};

use crate::envelope::{HEADER, HEADER_COPY};

/// The folders that belong to the archive. No other folder is touched, because the archive's root
/// may be a mount point with other contents.
const FOLDERS: [&str; 6] = ["layers", "edits", "checkpoints", "pins", "clock", "keys"];
const OTHERS: u32 = 0o007;

/// Gives `file` the owner of `model` and the permissions `mode`. Errors are ignored: only root can
/// change a file's owner, and some file systems have neither owners nor modes.
fn copy_access(file: &File, model: &Metadata, mode: u32) {
    let _ = fchown(file, Some(model.uid()), Some(model.gid()))
        .or_else(|_| fchown(file, None, Some(model.gid())));
    let _ = file.set_permissions(Permissions::from_mode(mode));
}

fn create_folder(root: &Path, folder: &Path, header: &Metadata) -> io::Result<()> {
    // Add the execute bit for every class of user that may read the header.
    let mode = (header.mode() & 0o666) | ((header.mode() & 0o444) >> 2);
    match DirBuilder::new().mode(0o700).create(folder) {
        Ok(()) => copy_access(&File::open(folder)?, header, mode),
        Err(error) if error.kind() == ErrorKind::AlreadyExists => {}
        Err(error) => return Err(error),
    }
    File::open(root)?.sync_all()
}

/// Creates the header file of a new archive. Only the file's owner can access it. Also creates the
/// root directory if it is missing.
pub fn create_first(root: &Path, name: &str, bytes: &[u8]) -> io::Result<bool> {
    let missing: Vec<&Path> = root.ancestors().take_while(|folder| !folder.exists()).collect();
    DirBuilder::new().recursive(true).mode(0o700).create(root)?;
    for parent in missing.iter().filter_map(|folder| folder.parent()) {
        match File::open(parent) {
            // Skip the fsync of a parent directory that is writable but not readable.
            Err(error) if error.kind() == ErrorKind::PermissionDenied => {}
            opened => opened?.sync_all()?,
        }
    }
    create(root, name, bytes, None)
}

/// Gives a temporary file its final name, unless a file with that name exists. Tries a hard link,
/// which is the only way on NFS, and then a non-replacing rename, which is the only way on SMB and
/// FAT.
fn publish(
    staged: &Path,
    path: &Path,
    link: impl Fn(&Path, &Path) -> io::Result<()>,
) -> io::Result<()> {
    let refusal = match link(staged, path) {
        Err(error) if error.kind() != ErrorKind::AlreadyExists => error,
        linked => return linked,
    };
    match renameat_with(CWD, staged, CWD, path, RenameFlags::NOREPLACE).map_err(io::Error::from) {
        Err(error) if error.kind() != ErrorKind::AlreadyExists => Err(io::Error::other(format!(
            "could neither link a file ({refusal}) nor rename it without replacing another ({error})"
        ))),
        renamed => renamed,
    }
}

/// Creates the object `name` as a file, atomically and durably. Returns `false` if the name is
/// taken.
pub fn create(
    root: &Path,
    name: &str,
    bytes: &[u8],
    header: Option<&Metadata>,
) -> io::Result<bool> {
    let path = root.join(name);
    let folder = path.parent().unwrap_or(root);
    if let Some(header) = header.filter(|_| !folder.exists()) {
        create_folder(root, folder, header)?;
    }
    let staged = root.join(format!("{name}#{}", uuid::Uuid::new_v4().as_u64_pair().0));
    let mut file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&staged)?;
    if let Some(header) = header {
        copy_access(&file, header, header.mode());
    }
    let written = file.write_all(bytes).and_then(|()| file.sync_all());
    drop(file);
    let linked =
        written.and_then(|()| publish(&staged, &path, |from, to| std::fs::hard_link(from, to)));
    // If the temporary file cannot be removed, it is deleted later with the leftovers of
    // interrupted uploads.
    let _ = std::fs::remove_file(&staged);
    match linked {
        Ok(()) => File::open(folder)?.sync_all().map(|()| true),
        Err(error) if error.kind() == ErrorKind::AlreadyExists => Ok(false),
        Err(error) => Err(error),
    }
}

/// Removes the permission bits for "other" users from an archive that was created under a
/// permissive umask. Group permissions are kept, because they may be intended.
pub fn exclude_others(root: &Path) -> io::Result<()> {
    for path in [HEADER, HEADER_COPY].into_iter().chain(FOLDERS).map(|name| root.join(name)) {
        if let Some(mode) =
            path.metadata().ok().map(|found| found.mode()).filter(|mode| mode & OTHERS != 0)
        {
            std::fs::set_permissions(&path, Permissions::from_mode(mode & !OTHERS))?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Location;

    #[test]
    fn directory_archive_denies_access_to_other_users() {
        let root = tempfile::TempDir::new().expect("a directory");
        let set = |name: &str, mode| {
            std::fs::set_permissions(root.path().join(name), Permissions::from_mode(mode))
                .expect("set");
        };
        let mode = |name| root.path().join(name).metadata().expect("exists").mode() & 0o777;
        set("", 0o755);
        let store = Location::Directory(root.path().to_owned()).connect().expect("a store");
        for name in [HEADER, "layers/1"] {
            assert_eq!(store.create(name, "x".into()), Ok(true));
        }
        assert_eq!(["", HEADER, "layers", "layers/1"].map(mode), [0o755, 0o600, 0o700, 0o600]);
        set(HEADER, 0o644);
        set("layers", 0o755);
        store.restrict_access();
        assert_eq!(store.create("edits/1", "x".into()), Ok(true));
        assert_eq!([HEADER, "layers", "edits", "edits/1"].map(mode), [0o640, 0o750, 0o750, 0o640]);
    }

    #[test]
    fn directory_archive_without_hard_links_never_replaces_a_file() {
        let root = tempfile::TempDir::new().expect("a directory");
        let [staged, path] = ["staged", "object"].map(|name| root.path().join(name));
        let create = |text: &str| {
            std::fs::write(&staged, text).expect("written");
            publish(&staged, &path, |_, _| Err(ErrorKind::Unsupported.into()))
                .map_err(|error| error.kind())
        };
        assert_eq!([create("first"), create("second")], [Ok(()), Err(ErrorKind::AlreadyExists)]);
        assert_eq!(std::fs::read(&path).expect("readable"), b"first");
    }

    #[test]
    fn new_archive_file_gets_the_owner_and_mode_of_the_header_file() {
        let root = tempfile::TempDir::new().expect("a directory");
        let header = File::create_new(root.path().join("header")).expect("created");
        header.set_permissions(Permissions::from_mode(0o646)).expect("set");
        // Give the header another owner. This succeeds only if the test runs as root, so the error
        // is ignored.
        let _ = fchown(&header, Some(54_321), Some(54_321));
        let header = header.metadata().expect("readable");
        assert!(create(root.path(), "edits/1", b"first", Some(&header)).expect("created"));
        assert!(!create(root.path(), "edits/1", b"second", Some(&header)).expect("refused"));
        let (path, access) =
            (root.path().join("edits/1"), |file: &Metadata| (file.uid(), file.gid(), file.mode()));
        assert_eq!(access(&path.metadata().expect("readable")), access(&header));
        assert_eq!(std::fs::read(&path).expect("readable"), b"first");
        assert_eq!(root.path().join("edits").read_dir().expect("readable").count(), 1);
    }
}
