//! An extension's versions and the update paths between them, from the names of its scripts.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};

use types::SqlResult;

use super::{Control, ExtensionHost};

#[derive(Default)]
pub struct Versions {
    /// The versions with a script `NAME--VERSION.sql`.
    installable: BTreeSet<String>,
    /// For every version, those that a script `NAME--VERSION--NEXT.sql` leads to.
    updates: BTreeMap<String, Vec<String>>,
}

impl Versions {
    pub fn read(host: &dyn ExtensionHost, control: &Control) -> SqlResult<Versions> {
        let (mut versions, prefix) = (Versions::default(), format!("{}--", control.name));
        let files = host.extension_file_names(control.directory.as_deref())?;
        for middle in
            files.iter().filter_map(|file| file.strip_prefix(&prefix)?.strip_suffix(".sql"))
        {
            let reached = match middle.split_once("--") {
                Some((_, to)) if to.contains("--") => continue,
                Some((from, to)) => {
                    versions.updates.entry(from.to_owned()).or_default().push(to.to_owned());
                    to
                }
                None => {
                    versions.installable.insert(middle.to_owned());
                    middle
                }
            };
            versions.updates.entry(reached.to_owned()).or_default();
        }
        Ok(versions)
    }

    pub fn all(&self) -> impl Iterator<Item = &str> {
        self.updates.keys().map(String::as_str)
    }

    /// The shortest path to each version that `from` can be updated to, with both ends. Ties are
    /// broken as in PostgreSQL: a version is reached from the one whose name sorts first.
    pub fn paths_from<'a>(&'a self, from: &'a str) -> BTreeMap<&'a str, Vec<&'a str>> {
        let (mut paths, mut reached) =
            (BTreeMap::from([(from, vec![from])]), BTreeSet::from([from]));
        while !reached.is_empty() {
            for version in std::mem::take(&mut reached) {
                limits::check();
                let path = paths[version].clone();
                for next in self.updates.get(version).into_iter().flatten().map(String::as_str) {
                    if let Entry::Vacant(place) = paths.entry(next) {
                        place.insert([&path[..], &[next]].concat());
                        reached.insert(next);
                    }
                }
            }
        }
        paths
    }

    /// The shortest path to `version` from one that has an installation script.
    pub fn installation_path(&self, version: &str) -> Option<Vec<&str>> {
        let starts = self.installable.iter().rev();
        starts.filter_map(|start| self.paths_from(start).remove(version)).min_by_key(Vec::len)
    }
}
