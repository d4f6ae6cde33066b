//! Creates an object in a directory, with the owner and the permissions of the archive's header.
//!
//! Commands of other users, such as root, add edits too. Whatever their umask, the archiver must be able to read those
//! from the moment they exist.

use std::fs::{File, Metadata};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::{MetadataExt, fchown};
use std::path::Path;

/// Only root can give a file away, and some file systems have neither owners nor modes.
fn copy_access(file: &File, model: &Metadata) {
    let _ = fchown(file, Some(model.uid()), Some(model.gid()))
        .or_else(|_| fchown(file, None, Some(model.gid())));
    let _ = file.set_permissions(model.permissions());
}

fn create_folder(root: &Path, folder: &Path) -> io::Result<()> {
    match std::fs::create_dir(folder) {
        Ok(()) => copy_access(&File::open(folder)?, &root.metadata()?),
        Err(error) if error.kind() == ErrorKind::AlreadyExists => {}
        Err(error) => return Err(error),
    }
    File::open(root)?.sync_all()
}

/// Atomic and durable. Returns `false` if the name is taken.
pub fn create(root: &Path, name: &str, bytes: &[u8], header: &Metadata) -> io::Result<bool> {
    let path = root.join(name);
    let folder = path.parent().unwrap_or(root);
    if !folder.exists() {
        create_folder(root, folder)?;
    }
    let staged = root.join(format!("{name}#{}", uuid::Uuid::new_v4().as_u64_pair().0));
    let mut file = File::create_new(&staged)?;
    copy_access(&file, header);
    let written = file.write_all(bytes).and_then(|()| file.sync_all());
    drop(file);
    let linked = written.and_then(|()| std::fs::hard_link(&staged, &path));
    // If it stays, it is deleted like the file of an interrupted upload.
    let _ = std::fs::remove_file(&staged);
    match linked {
        Ok(()) => File::open(folder)?.sync_all().map(|()| true),
        Err(error) if error.kind() == ErrorKind::AlreadyExists => Ok(false),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use std::fs::Permissions;
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn an_object_gets_the_owner_and_mode_of_the_header_whoever_creates_it() {
        let root = tempfile::TempDir::new().expect("a directory");
        let header = File::create_new(root.path().join("header")).expect("created");
        header.set_permissions(Permissions::from_mode(0o646)).expect("set");
        // Takes effect if the test runs as root.
        let _ = fchown(&header, Some(54_321), Some(54_321));
        let header = header.metadata().expect("readable");
        assert!(create(root.path(), "edits/1", b"first", &header).expect("created"));
        assert!(!create(root.path(), "edits/1", b"second", &header).expect("refused"));
        let (path, access) =
            (root.path().join("edits/1"), |file: &Metadata| (file.uid(), file.gid(), file.mode()));
        assert_eq!(access(&path.metadata().expect("readable")), access(&header));
        assert_eq!(std::fs::read(&path).expect("readable"), b"first");
        assert_eq!(root.path().join("edits").read_dir().expect("readable").count(), 1);
    }
}
