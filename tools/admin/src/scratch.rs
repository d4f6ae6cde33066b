//! The private temporary directory of `backup verify` and `restore --table`.

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use exit::{Code, Exit};
use tempfile::TempDir;

/// Creates a directory in `--scratch-dir`, or else in the system's temporary directory. That is read-only
/// in many containers, and `data_dir` is then used. It comes last, because a full disk there stops its node.
pub fn create(
    prefix: &str,
    chosen: Option<&Path>,
    data_dir: Option<&Path>,
) -> Result<TempDir, Exit> {
    let mut builder = tempfile::Builder::new();
    builder.prefix(prefix).permissions(Permissions::from_mode(0o700));
    let created = match chosen {
        Some(parent) => builder.tempdir_in(parent),
        None => builder.tempdir().or_else(|error| {
            let data_dir = data_dir.filter(|path| data_directory::identity(path).is_some());
            builder.tempdir_in(data_dir.ok_or(error)?)
        }),
    };
    created.map_err(|error| Exit::new(Code::Usage, format!("--scratch-dir: {error}")))
}
