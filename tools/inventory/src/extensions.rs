//! Lists the files of `--extension-dir`.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use crate::rules::read_limited;

/// The most files of one folder, as for `CREATE EXTENSION`.
const MAXIMUM_FILES: usize = 100_000;

/// The control files and scripts in `folder`, by name.
fn files_in(folder: &Path) -> Vec<PathBuf> {
    let entries = folder.read_dir().into_iter().flatten().flatten().take(MAXIMUM_FILES);
    let is_used = |file: &PathBuf| {
        file.extension().is_some_and(|ending| ending == "control" || ending == "sql")
            && file.is_file()
    };
    BTreeSet::from_iter(entries.map(|entry| entry.path()).filter(is_used)).into_iter().collect()
}

/// The `directory` parameter of a control file.
fn script_directory(control: &Path) -> Option<PathBuf> {
    read_limited(control).ok()?.lines().rev().find_map(|line| {
        let value = line.trim_start().strip_prefix("directory")?.strip_prefix([' ', '\t', '='])?;
        let value = value.trim_start_matches([' ', '\t', '=']);
        let path = match value.strip_prefix('\'') {
            Some(quoted) => quoted.split('\'').next(),
            None => value.split([' ', '\t', '#']).next(),
        };
        path.map(PathBuf::from)
    })
}

/// The files in `folder`, and in the folders that its control files name. As in PostgreSQL, those
/// are relative to the parent of `folder`.
pub fn files(folder: &Path) -> Vec<PathBuf> {
    let mut files = files_in(folder);
    let controls = files.iter().filter(|file| file.extension().is_some_and(|one| one == "control"));
    let others = BTreeSet::from_iter(controls.filter_map(|control| script_directory(control)));
    files.extend(others.iter().flat_map(|other| files_in(&folder.join("..").join(other))));
    files
}
