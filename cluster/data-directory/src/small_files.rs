//! The small files of a data directory, each with a checksum and a second copy, `NAME.copy`.
//!
//! A file's last line, its *trailer*, has a generation number and a checksum of that number, the name
//! and the contents. Its bits are spaces and tabs, so other programs still read the file as JSON.
//!
//! | the file | its copy | in effect |
//! | --- | --- | --- |
//! | intact | intact | the higher generation |
//! | valid, without a trailer | any | the file: a program that knows no trailer has written it |
//! | intact | damaged or missing | the file |
//! | damaged or missing | intact | the copy |
//! | missing | missing | nothing |
//! | damaged or missing | damaged or missing | otherwise an error |
//!
//! Reading changes nothing. [`repair`] writes the damaged ones again, once the node has opened.
//!
//! The checksum is not a JSON field, because two of the files are arrays. It is not only in the
//! copy, because a change by such a program would then look like damage. Keys, passwords and
//! `pg_hba.conf` have no copy: a node would undo an operator's edit, or bring back a deleted secret.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use archive::service::SettingsChange;
use exit::files::write_private;
use exit::text::parse_json;
use exit::{Code, Exit, from_io};
use parking_lot::Mutex;
use serde::Serialize;
use serde::de::{DeserializeOwned, IgnoredAny};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::{access, copies, directory, last_addresses, lost_ids, origin, recovery, rejoin};

/// The cached membership table, which is readable before storage opens.
pub const ADDRESS_CACHE: SmallFile<'_> = SmallFile::json::<Vec<IgnoredAny>>("nodes.json");
/// The `--archive` options of the node's last start.
pub const ARCHIVE_OPTIONS: SmallFile<'_> =
    SmallFile::json::<SettingsChange>("archive-options.json");
/// The last `--standby-of` value that passed the startup checks.
pub const ACCEPTED_UPSTREAM: SmallFile<'_> = SmallFile::json::<Vec<String>>("standby-of.json");

const ALL: &[SmallFile<'_>] = &[
    directory::IDENTITY,
    access::FILE,
    copies::FILE,
    last_addresses::FILE,
    lost_ids::FILE,
    origin::FILE,
    recovery::FILE,
    rejoin::FILE,
    ADDRESS_CACHE,
    ARCHIVE_OPTIONS,
    ACCEPTED_UPSTREAM,
];

/// The characters for the bits 0 and 1.
const DIGITS: [u8; 2] = *b" \t";
/// The generation and the checksum, between two line feeds.
const TRAILER_BYTES: usize = u128::BITS as usize + 2;

/// Held while a file is changed, so that a repair cannot undo a concurrent write.
static WRITING: Mutex<()> = Mutex::new(());

/// One kind of small file. Only the process that has locked the directory may change it.
#[derive(Clone, Copy)]
pub struct SmallFile<'a> {
    pub name: &'a str,
    /// Judges contents that have no trailer.
    pub(crate) is_valid: fn(&[u8]) -> bool,
}

#[derive(PartialEq)]
struct Version {
    /// `None` without a trailer.
    generation: Option<u64>,
    contents: Vec<u8>,
}

/// The state of a file, or of its copy.
enum Found {
    Intact(Version),
    Missing,
    Damaged(String),
}

/// What is in effect.
struct Current {
    /// The highest generation that was found.
    generation: u64,
    contents: Vec<u8>,
    is_stored_twice: bool,
    /// Set only for what neither a crash nor a write without a trailer can cause.
    damage: Option<String>,
}

impl<'a> SmallFile<'a> {
    pub(crate) const fn json<T: DeserializeOwned>(name: &'a str) -> SmallFile<'a> {
        SmallFile { name, is_valid: |bytes| parse_json::<T>(bytes).is_ok() }
    }

    /// The paths of the file and of its copy.
    pub(crate) fn paths(self, directory: &Path) -> [PathBuf; 2] {
        [directory.join(self.name), directory.join(format!("{}.copy", self.name))]
    }

    pub fn exists(self, directory: &Path) -> bool {
        self.paths(directory).iter().any(|path| path.exists())
    }

    /// Returns `None` if neither the file nor its copy exists.
    pub fn read(self, directory: &Path) -> Result<Option<Vec<u8>>, Exit> {
        Ok(self.current(directory)?.map(|current| current.contents))
    }

    pub fn read_json<T: DeserializeOwned>(self, directory: &Path) -> Result<Option<T>, Exit> {
        let parsed = self.read(directory)?.map(|bytes| parse_json(&bytes)).transpose();
        parsed.map_err(|error| self.damaged(directory, &error.to_string()))
    }

    /// Replaces the contents atomically and durably.
    pub fn write(self, directory: &Path, contents: &[u8]) -> Result<(), Exit> {
        let _writing = WRITING.lock();
        let generation = match self.current(directory) {
            Ok(Some(current)) if current.contents == contents => {
                // The previous process may have ended before it made these contents durable.
                let synced = std::fs::File::open(directory).and_then(|folder| folder.sync_all());
                return synced.map_err(|error| from_io(directory, "sync", &error));
            }
            Ok(Some(current)) => current.generation,
            Ok(None) | Err(Exit { code: Code::Corrupt, .. }) => 0,
            Err(exit) => return Err(exit),
        };
        self.store(directory, generation + 1, contents)
    }

    pub fn write_json(self, directory: &Path, value: &impl Serialize) -> Result<(), Exit> {
        let failed =
            |error: serde_json::Error| from_io(&directory.join(self.name), "write", &error.into());
        self.write(directory, &serde_json::to_vec_pretty(value).map_err(failed)?)
    }

    pub(crate) fn remove(self, directory: &Path) -> Result<(), Exit> {
        let _writing = WRITING.lock();
        for path in self.paths(directory).iter().rev().filter(|path| path.exists()) {
            std::fs::remove_file(path).map_err(|error| from_io(path, "remove", &error))?;
        }
        Ok(())
    }

    fn repair(self, directory: &Path) -> Result<(), Exit> {
        let _writing = WRITING.lock();
        let current = self.current(directory)?.filter(|current| !current.is_stored_twice);
        let Some(Current { generation, contents, damage, .. }) = current else { return Ok(()) };
        if let Some(reason) = damage {
            tracing::warn!(file = self.name, reason, "repairing a damaged file");
        }
        self.store(directory, generation + 1, &contents)
    }

    fn store(self, directory: &Path, generation: u64, contents: &[u8]) -> Result<(), Exit> {
        let bytes = self.with_trailer(generation, contents);
        self.paths(directory).iter().try_for_each(|path| write_private(path, &bytes))
    }

    pub(crate) fn with_trailer(self, generation: u64, contents: &[u8]) -> Vec<u8> {
        let checksum = xxh3_64_with_seed(&[self.name.as_bytes(), contents].concat(), generation);
        let bits = (u128::from(generation) << u64::BITS) | u128::from(checksum);
        let digits = (0..u128::BITS).rev().map(|bit| DIGITS[((bits >> bit) & 1) as usize]);
        [contents, b"\n", &Vec::from_iter(digits), b"\n"].concat()
    }

    fn current(self, directory: &Path) -> Result<Option<Current>, Exit> {
        let [file, copy] = self.paths(directory);
        // The copy is written last, so a concurrent write never makes it look newer.
        let (copy, file) = (self.examine(&copy, |_| false)?, self.examine(&file, self.is_valid)?);
        let (version, is_stored_twice, damage) = match (file, copy) {
            (Found::Intact(file), Found::Intact(copy)) => match file.generation {
                None => (Version { generation: copy.generation, ..file }, false, None),
                own if own < copy.generation => (copy, false, Some("it is outdated".to_owned())),
                Some(_) => {
                    let is_same = file == copy;
                    (file, is_same, None)
                }
            },
            (Found::Intact(file), Found::Missing) => (file, false, None),
            (Found::Intact(file), Found::Damaged(reason)) => {
                (file, false, Some(format!("its copy: {reason}")))
            }
            (Found::Missing, Found::Intact(copy)) => {
                (copy, false, Some("it is missing".to_owned()))
            }
            (Found::Damaged(reason), Found::Intact(copy)) => (copy, false, Some(reason)),
            (Found::Missing, Found::Missing) => return Ok(None),
            (Found::Damaged(reason), Found::Missing | Found::Damaged(_))
            | (Found::Missing, Found::Damaged(reason)) => {
                return Err(
                    self.damaged(directory, &format!("{reason}, and it has no intact copy"))
                );
            }
        };
        let generation = version.generation.unwrap_or(0);
        Ok(Some(Current { generation, contents: version.contents, is_stored_twice, damage }))
    }

    fn examine(self, path: &Path, is_valid: fn(&[u8]) -> bool) -> Result<Found, Exit> {
        let bytes = match std::fs::read(path) {
            Ok(bytes) => bytes,
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Found::Missing),
            Err(error) if storage::is_damage(&error) => {
                return Ok(Found::Damaged(error.to_string()));
            }
            Err(error) => return Err(from_io(path, "read", &error)),
        };
        Ok(match split_trailer(&bytes) {
            Some((contents, generation)) if self.with_trailer(generation, contents) == bytes => {
                Found::Intact(Version { generation: Some(generation), contents: contents.to_vec() })
            }
            Some(_) => Found::Damaged("it does not match its checksum".to_owned()),
            None if is_valid(&bytes) => {
                Found::Intact(Version { generation: None, contents: bytes })
            }
            None => Found::Damaged("its contents are invalid".to_owned()),
        })
    }

    fn damaged(self, directory: &Path, reason: &str) -> Exit {
        let path = directory.join(self.name);
        Exit::new(Code::Corrupt, format!("{} is damaged: {reason}", path.display()))
    }
}

/// The contents and the generation, if the file ends with a trailer.
fn split_trailer(bytes: &[u8]) -> Option<(&[u8], u64)> {
    let (contents, trailer) = bytes.split_last_chunk::<TRAILER_BYTES>()?;
    let digits = trailer.strip_prefix(b"\n")?.strip_suffix(b"\n")?;
    let bits = digits.iter().try_fold(0_u128, |bits, digit| {
        Some((bits << 1) | DIGITS.iter().position(|known| known == digit)? as u128)
    })?;
    Some((contents, (bits >> u64::BITS) as u64))
}

/// Verifies the small files, and stores each one twice again where that is needed. A failure is only
/// logged, because a node with a full disk must still run.
pub fn repair(directory: &Path) {
    for file in ALL {
        if let Err(error) = file.repair(directory) {
            tracing::warn!(%error, "could not keep two copies of a file");
        }
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    const FILE: SmallFile<'_> = ACCEPTED_UPSTREAM;

    fn value(directory: &Path) -> String {
        FILE.read_json::<Vec<String>>(directory).unwrap().unwrap().concat()
    }

    #[test]
    fn small_file_survives_any_damage_to_one_of_its_copies() {
        let home = tempfile::tempdir().unwrap();
        let (directory, paths) = (home.path(), FILE.paths(home.path()));
        let [old, new] = ["old", "new"].map(|value| {
            FILE.write_json(directory, &[value]).unwrap();
            fs::read(&paths[0]).unwrap()
        });
        let mut damages = vec![old, vec![0; new.len()], ADDRESS_CACHE.with_trailer(9, b"[]")];
        damages.extend((0..new.len()).map(|length| new[..length].to_vec()));
        for bit in 0..new.len() * 8 {
            damages.push(new.clone());
            damages.last_mut().unwrap()[bit / 8] ^= 1 << (bit % 8);
        }
        for path in &paths {
            for damage in &damages {
                fs::write(path, damage).unwrap();
                assert_eq!(value(directory), "new", "{path:?}: {damage:?}");
            }
            fs::write(path, &new).unwrap();
        }
        for path in &paths {
            fs::remove_file(path).unwrap();
            assert_eq!(value(directory), "new");
            repair(directory);
            assert_eq!(fs::read(&paths[0]).unwrap(), fs::read(&paths[1]).unwrap());
        }
        paths.iter().for_each(|path| fs::write(path, []).unwrap());
        assert_eq!(FILE.read(directory).unwrap_err().code, Code::Corrupt);
    }

    #[test]
    fn earlier_release_reads_a_small_file_and_its_change_is_kept() {
        let home = tempfile::tempdir().unwrap();
        let (directory, [path, _]) = (home.path(), FILE.paths(home.path()));
        FILE.write_json(directory, &["new"]).unwrap();
        let outdated = fs::read(&path).unwrap();
        assert_eq!(exit::files::read_json::<Vec<String>>(&path).unwrap().unwrap(), ["new"]);
        exit::files::write_json(&path, &["rolled back"]).unwrap();
        assert_eq!(value(directory), "rolled back");
        repair(directory);
        fs::write(&path, outdated).unwrap();
        assert_eq!(value(directory), "rolled back");
    }
}
