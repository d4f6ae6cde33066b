//! Handles an intact block that belongs elsewhere in the file, or to an earlier file.
//!
//! Reads do not notice such a block, so its contents may be in the caches and in later pages. No
//! list of keys bounds that. Once it is [found](find), storage therefore returns and sends no rows,
//! and does not open again. A member copies its rows, and a single node's copy can be
//! [salvaged](MisplacedBlocks).

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::Path;

use lsm_tree::Table;
use lsm_tree::table::block::Header;

use super::folder::{self, SmallFiles};
use super::salvage::Salvage;
use super::table_file::check_identity;
use super::{DiskEngine, DiskOptions, guarded, translate_io};
use crate::engine::EngineError;

pub(super) fn describe(file: &Table) -> String {
    format!(
        "{} does not match its checksum in the manifest: it has a misplaced or outdated block, so \
         rows may be wrong. For a single node, restore a backup, or run quorate node salvage on a \
         copy of the data directory",
        file.path.display()
    )
}

/// Describes the damage if `file`, which does not match its checksum, has a misplaced block.
pub(crate) fn find(file: &Table) -> Option<String> {
    let has_misplaced =
        guarded(|| Ok(check_identity(file).is_err() || !Salvage::read(file)?.misplaced.is_empty()));
    (has_misplaced == Ok(true)).then(|| describe(file))
}

/// The misplaced blocks of an engine that nothing else has opened.
pub struct MisplacedBlocks {
    engine: DiskEngine,
    files: Vec<Salvage>,
}

impl MisplacedBlocks {
    /// Reads all files in `folder`, and changes none. Returns `None` if there is no such block.
    pub fn find(folder: &Path) -> Result<Option<MisplacedBlocks>, EngineError> {
        let options = DiskOptions { cache_bytes: 0, open_files: 64, ..DiskOptions::default() };
        guarded(|| {
            let opened = folder::open_with(folder, &options, SmallFiles::Unchecked)?;
            let engine = DiskEngine::with_files(folder, &options, opened)?;
            match engine.latch().verify(engine.store.tree().files().cloned(), &mut |_| true) {
                Ok(()) | Err(EngineError::Corrupt(_)) => {}
                Err(error) => return Err(error),
            }
            let suspects = engine.latch().suspects();
            let mut files = Vec::new();
            for file in engine.store.tree().files() {
                if suspects.contains_key(&file.id()) && find(file).is_some() {
                    files.push(Salvage::read(file)?);
                }
            }
            Ok((!files.is_empty()).then_some(MisplacedBlocks { engine, files }))
        })
    }

    /// Whether each file's index shows which of its blocks are misplaced. It does not if a block was
    /// replaced by one with the same last key.
    pub fn are_located(&self) -> bool {
        self.files.iter().all(|file| !file.misplaced.is_empty())
    }

    /// Turns each located block into a bad block, whose reads fail. A file without one is accepted
    /// as it is, so **reads may return outdated rows**. This is only for a salvaged copy.
    pub fn give_up(self) -> Result<(), EngineError> {
        for salvage in &self.files {
            match salvage.misplaced.is_empty() {
                true => guarded(|| self.engine.replace_file(salvage))?,
                false => erase_headers(salvage).map_err(translate_io)?,
            }
        }
        Ok(())
    }
}

fn erase_headers(salvage: &Salvage) -> std::io::Result<()> {
    let file = File::options().write(true).open(&*salvage.table.path)?;
    for block in &salvage.misplaced {
        file.write_all_at(&vec![0; Header::serialized_len()], block.offset().0)?;
    }
    file.sync_all()
}
