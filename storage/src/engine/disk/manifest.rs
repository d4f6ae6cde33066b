//! The manifest, the list of the tree's files, in the format of lsm-tree 3.1. It is stored twice.
//!
//! | file | contents |
//! | --- | --- |
//! | `vN` | the manifest with the number N |
//! | `current` | N (8), the checksum of `vN` (16), the kind of checksum (1) |
//! | `v.copy` | N (8), the manifest, the checksum of both (16) |
//!
//! A crash can leave either one newer than the other. No table file is deleted before both are durable.
//!
//! The six oldest runs are stored as one level each, and the others as level 0.

use std::fs::{self, File};
use std::io::{self, Cursor, Write};
use std::path::{Path, PathBuf};

use bytes::Buf;
use lsm_tree::file::{CURRENT_VERSION_FILE, fsync_directory};
use lsm_tree::{SeqNo, TableId};
use xxhash_rust::xxh3::xxh3_128;

use super::tree::Run;
use super::{damaged, read_file, translate, translate_io};
use crate::engine::EngineError;

const FORMAT: u8 = 3;
const LEVELS: u8 = 7;
const STANDARD_TREE: u8 = 0;
const XXH3: u8 = 0;
const NEXT_CURRENT: &str = "v.current";
pub(super) const COPY: &str = "v.copy";
const NEXT_COPY: &str = "v.copy.new";

/// A table file, as a manifest lists it.
pub(super) struct Listed {
    pub id: TableId,
    pub checksum: u128,
    pub global_seqno: SeqNo,
}

/// A manifest that has matched its checksum.
#[derive(PartialEq)]
pub(super) struct Stored {
    pub number: u64,
    bytes: Vec<u8>,
}

impl Stored {
    pub fn empty() -> Result<Stored, EngineError> {
        Ok(Stored { number: 0, bytes: encode(&[]).map_err(translate)? })
    }

    /// Reads the manifest that `current` names.
    pub fn read(folder: &Path) -> Result<Stored, EngineError> {
        let path = folder.join(CURRENT_VERSION_FILE);
        let current = read_file(&path)?;
        let number = current.first_chunk().ok_or_else(|| damaged(&path, "is too short"))?;
        let number = u64::from_le_bytes(*number);
        let bytes = read_file(&folder.join(format!("v{number}")))?;
        if current != encode_current(number, &bytes) {
            return Err(damaged(&path, &format!("does not have the checksum of v{number}")));
        }
        Ok(Stored { number, bytes })
    }

    pub fn read_copy(folder: &Path) -> Result<Stored, EngineError> {
        let path = folder.join(COPY);
        let copy = read_file(&path)?;
        let decode = || {
            let (body, checksum) = copy.split_last_chunk()?;
            let (number, bytes) = body.split_first_chunk()?;
            let stored = Stored { number: u64::from_le_bytes(*number), bytes: bytes.to_vec() };
            (xxh3_128(body) == u128::from_le_bytes(*checksum)).then_some(stored)
        };
        decode().ok_or_else(|| damaged(&path, "does not match its checksum"))
    }

    /// The files of each run, from the newest run to the oldest.
    pub fn runs(&self) -> Result<Vec<Vec<Listed>>, EngineError> {
        let unknown =
            || EngineError::Corrupt(format!("manifest {} has an unknown format", self.number));
        decode(&self.bytes).ok_or_else(unknown)
    }
}

pub(super) struct Manifest {
    pub folder: PathBuf,
    /// The number of the manifest that is in effect.
    pub number: u64,
}

impl Manifest {
    fn path(&self, number: u64) -> PathBuf {
        self.folder.join(format!("v{number}"))
    }

    /// Writes the next manifest. It has no effect yet, and a later call overwrites it.
    pub fn prepare(&self, runs: &[Run]) -> lsm_tree::Result<()> {
        Ok(self.prepare_encoded(&encode(runs)?)?)
    }

    fn prepare_encoded(&self, bytes: &[u8]) -> io::Result<()> {
        let number = self.number + 1;
        write_synced(&self.path(number), bytes)?;
        write_synced(&self.folder.join(NEXT_CURRENT), &encode_current(number, bytes))?;
        let mut copy = [&number.to_le_bytes(), bytes].concat();
        copy.extend(xxh3_128(&copy).to_le_bytes());
        write_synced(&self.folder.join(NEXT_COPY), &copy)?;
        fsync_directory(&self.folder)
    }

    /// Stores `stored` as the next manifest, and puts that into effect.
    pub fn write_again(&mut self, stored: &Stored) -> Result<(), EngineError> {
        self.prepare_encoded(&stored.bytes).map_err(translate_io)?;
        self.switch().map_err(switch_failed)
    }

    /// Deletes the earlier and the unfinished manifests.
    pub fn delete_others(&self) -> io::Result<()> {
        for entry in fs::read_dir(&self.folder)? {
            let entry = entry?;
            let (name, path) = (entry.file_name(), entry.path());
            let is_manifest = name.as_encoded_bytes().starts_with(b"v") && path.is_file();
            if is_manifest && name != COPY && path != self.path(self.number) {
                fs::remove_file(path)?;
            }
        }
        Ok(())
    }

    /// Puts the prepared manifest into effect.
    pub fn switch(&mut self) -> io::Result<()> {
        fs::rename(self.folder.join(NEXT_CURRENT), self.folder.join(CURRENT_VERSION_FILE))?;
        fs::rename(self.folder.join(NEXT_COPY), self.folder.join(COPY))?;
        fsync_directory(&self.folder)?;
        // If this fails, the next start removes the file.
        let _ = fs::remove_file(self.path(self.number));
        self.number += 1;
        Ok(())
    }
}

/// After a failed switch it is unknown which manifest is in effect, even if the disk was only full.
pub(super) fn switch_failed(error: io::Error) -> EngineError {
    EngineError::Fatal(format!("could not replace the manifest: {error}"))
}

pub(super) fn write_synced(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let mut file = File::create(path)?;
    file.write_all(bytes)?;
    file.sync_all()
}

fn encode_current(number: u64, manifest: &[u8]) -> Vec<u8> {
    [&number.to_le_bytes()[..], &xxh3_128(manifest).to_le_bytes(), &[XXH3]].concat()
}

fn decode(bytes: &[u8]) -> Option<Vec<Vec<Listed>>> {
    let reader = sfa::Reader::from_reader(&mut Cursor::new(bytes)).ok()?;
    let section = |name: &[u8]| {
        let section = reader.toc().section(name)?;
        bytes.get(section.pos() as usize..)?.get(..section.len() as usize)
    };
    if section(b"format_version")? != [FORMAT] || section(b"tree_type")? != [STANDARD_TREE] {
        return None;
    }
    let (mut tables, mut runs) = (section(b"tables")?, Vec::new());
    for _level in 0..tables.try_get_u8().ok()? {
        for _run in 0..tables.try_get_u8().ok()? {
            let files = (0..tables.try_get_u32_le().ok()?).map(|_| {
                let id = tables.try_get_u64_le().ok()?;
                tables.try_get_u8().ok().filter(|kind| *kind == XXH3)?;
                let checksum = tables.try_get_u128_le().ok()?;
                Some(Listed { id, checksum, global_seqno: tables.try_get_u64_le().ok()? })
            });
            runs.push(files.collect::<Option<_>>()?);
        }
    }
    Some(runs)
}

fn encode(runs: &[Run]) -> lsm_tree::Result<Vec<u8>> {
    let lower_levels = usize::from(LEVELS) - 1;
    let (newer, older) = runs.split_at(runs.len().saturating_sub(lower_levels));
    let empty = std::iter::repeat_n(&[][..], lower_levels - older.len());
    let mut tables = vec![LEVELS];
    for level in [newer].into_iter().chain(empty).chain(older.chunks(1)) {
        tables.push(u8::try_from(level.len()).expect("flushes wait long before 256 runs"));
        for run in level {
            tables.extend((run.files.len() as u32).to_le_bytes());
            for file in run.files.iter() {
                tables.extend(file.id().to_le_bytes());
                tables.push(XXH3);
                tables.extend(file.checksum().into_u128().to_le_bytes());
                tables.extend(file.global_seqno().to_le_bytes());
            }
        }
    }
    let sections: [(&str, &[u8]); 8] = [
        ("format_version", &[FORMAT]),
        ("crate_version", b"3.1.10"),
        ("tree_type", &[STANDARD_TREE]),
        ("level_count", &[LEVELS]),
        ("filter_hash_type", &[XXH3]),
        ("tables", &tables),
        ("blob_files", &0_u32.to_le_bytes()),
        ("blob_gc_stats", &0_u32.to_le_bytes()),
    ];
    let mut bytes = Cursor::new(Vec::new());
    let mut archive = sfa::Writer::from_writer(&mut bytes);
    for (name, contents) in sections {
        archive.start(name)?;
        archive.write_all(contents)?;
    }
    archive.finish()?;
    Ok(bytes.into_inner())
}
