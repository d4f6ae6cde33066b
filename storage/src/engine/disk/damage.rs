//! Says which keys the bad blocks have made unreadable, and replaces the damaged files.
//!
//! A key is *lost* if a bad block may hold its newest entry. The engine's user writes the lost keys
//! that it needs again, and removes the [others](Damage::lost_keys), whose older entries would
//! reappear. Only then are the files [rewritten](Damage::discard) without their bad blocks. After a
//! crash before that, reads still fail at the lost keys, and the repair begins again.

use std::collections::BTreeSet;
use std::ops::Range;

use lsm_tree::{CompressionType, InternalValue, SeqNo, Slice, Table};

use super::output::{Layout, Output};
use super::salvage::{Salvage, in_file};
use super::store::MARGIN_BYTES;
use super::table_file::check_identity;
use super::tree::{file_bytes, find, first_key, last_key};
use super::{DiskEngine, misplaced, spaced, translate};
use crate::engine::corruption::CorruptionLatch;
use crate::engine::{EngineError, KvEngine, Space, long_keys};

/// A repair fails if it would have to list more keys than this.
const LISTED_KEYS_MAX: usize = 1 << 18;

/// The files that have bad data blocks.
pub(crate) struct Damage<'a> {
    engine: &'a DiskEngine,
    files: Vec<Salvage>,
    listed_keys_max: usize,
}

impl DiskEngine {
    pub(crate) fn latch(&self) -> &CorruptionLatch {
        &self.store.corruption
    }

    /// Examines the suspect files. Those that still have all their entries are replaced at once.
    pub(crate) fn survey(&self) -> Result<Damage<'_>, EngineError> {
        let (tree, mut files) = (self.store.tree(), Vec::new());
        for id in self.latch().suspects().into_keys() {
            match tree
                .files()
                .find(|file| file.id() == id)
                .map(|file| self.salvage(file))
                .transpose()?
            {
                None => self.latch().forget(id),
                Some(salvage) if salvage.gaps.is_empty() => self.replace_file(&salvage)?,
                Some(salvage) => files.push(salvage),
            }
        }
        if !files.is_empty() && tree.may_have_keys_from(long_keys::OVERFLOW_FLAG) {
            return Err(EngineError::Corrupt("overlong keys prevent a repair".to_owned()));
        }
        Ok(Damage { engine: self, files, listed_keys_max: LISTED_KEYS_MAX })
    }

    /// Fails if the file has a misplaced block, whose effects no repair can bound.
    fn salvage(&self, file: &Table) -> Result<Salvage, EngineError> {
        let salvage = Salvage::read(file)?;
        if !salvage.misplaced.is_empty() || check_identity(file).is_err() {
            self.latch().distrust(misplaced::describe(file));
        }
        self.latch().check_trusted().map(|()| salvage)
    }

    pub(super) fn replace_file(&self, salvage: &Salvage) -> Result<(), EngineError> {
        let (store, old) = (&self.store, &salvage.table);
        store.check_room(file_bytes(old) + MARGIN_BYTES)?;
        let is_compressed = old.metadata.data_block_compression != CompressionType::None;
        let layout = Layout::new(store, old.metadata.item_count, file_bytes(old));
        let written = store.change(|| {
            let mut output = Output::new(store, Layout { is_compressed, ..layout });
            salvage.visit(|entry| output.copy(entry))?;
            output.finish()
        })?;
        self.latch().verify(written.iter().cloned(), &mut |_| true)?;
        self.compactor.replace_file(old.id(), &written)?;
        self.latch().forget(old.id());
        metrics::counter!("quorate_storage_repaired_files_total").increment(1);
        tracing::warn!(bad_blocks = salvage.gaps.len(), "repaired {}", old.path.display());
        Ok(())
    }
}

impl Damage<'_> {
    pub fn is_empty(&self) -> bool {
        self.files.is_empty()
    }

    pub fn without_listing_limit(self) -> Self {
        Damage { listed_keys_max: usize::MAX, ..self }
    }

    fn gaps(&self) -> impl Iterator<Item = &Range<Vec<u8>>> {
        self.files.iter().flat_map(|file| &file.gaps)
    }

    fn salvage_of(&self, file: &Table) -> Option<&Salvage> {
        self.files.iter().find(|salvage| salvage.table.id() == file.id())
    }

    /// The lowest key in `keys` that may be lost.
    pub fn first_in_gap(&self, space: Space, keys: &Range<Vec<u8>>) -> Option<Vec<u8>> {
        let (start, end) = (spaced(space, &keys.start), spaced(space, &keys.end));
        let gaps = self.gaps().filter(|gap| gap.start < end && start < gap.end);
        gaps.map(|gap| (&gap.start).max(&start)).min().map(|key| key[1..].to_vec())
    }

    /// Whether `key` is lost, even if the block cache still has it.
    pub fn is_lost(&self, space: Space, key: &[u8]) -> Result<bool, EngineError> {
        self.is_spaced_key_lost(&spaced(space, key))
    }

    fn is_spaced_key_lost(&self, key: &[u8]) -> Result<bool, EngineError> {
        if !self.files.iter().any(|file| file.may_have_lost(key)) {
            return Ok(false);
        }
        let tree = self.engine.store.tree();
        let has_lost = |file| self.salvage_of(file).is_some_and(|it| it.may_have_lost(key));
        let depth = tree.runs.iter().position(|run| run.files.iter().any(has_lost));
        let is_in_memory = tree.memtables().any(|it| it.get(key, SeqNo::MAX).is_some());
        let Some(depth) = depth.filter(|_| !is_in_memory) else { return Ok(false) };
        let newer = find(&tree.runs[..depth], key).map_err(translate);
        Ok(newer.inspect_err(|error| self.engine.latch().observe(error))?.is_none())
    }

    /// The keys in `keys` for which an intact block has a value, which may be hidden.
    pub fn stored_keys(
        &self,
        space: Space,
        keys: &Range<Vec<u8>>,
    ) -> Result<Vec<Vec<u8>>, EngineError> {
        let mut found = BTreeSet::new();
        self.list(&(spaced(space, &keys.start)..spaced(space, &keys.end)), &|_| true, &mut found)?;
        Ok(found.into_iter().map(|key| key[1..].to_vec()).collect())
    }

    /// Includes every lost key for which an older file has a value.
    pub fn lost_keys(&self) -> Result<Vec<(Space, Vec<u8>)>, EngineError> {
        let (mut found, is_lost) =
            (BTreeSet::new(), |key: &[u8]| self.is_spaced_key_lost(key) != Ok(false));
        for gaps in self.files.iter().flat_map(|file| file.gaps.chunk_by(|a, b| a.end == b.start)) {
            self.list(
                &(gaps[0].start.clone()..gaps[gaps.len() - 1].end.clone()),
                &is_lost,
                &mut found,
            )?;
        }
        let split =
            |key: Vec<u8>| (Space::from_byte(key[0]).unwrap_or(Space::Pages), key[1..].to_vec());
        Ok(found.into_iter().map(split).collect())
    }

    fn list(
        &self,
        keys: &Range<Vec<u8>>,
        is_wanted: &dyn Fn(&[u8]) -> bool,
        found: &mut BTreeSet<Vec<u8>>,
    ) -> Result<(), EngineError> {
        let (tree, start, end) = (self.engine.store.tree(), &keys.start[..], &keys.end[..]);
        let mut add = |entry: InternalValue| {
            let key = &entry.key.user_key[..];
            if !entry.is_tombstone() && start <= key && key < end && is_wanted(key) {
                found.insert(key.to_vec());
            }
            match found.len() > self.listed_keys_max {
                true => Err(EngineError::Corrupt("too many pages are lost".to_owned())),
                false => Ok(()),
            }
        };
        for file in tree.files().filter(|file| first_key(file) < end && start <= last_key(file)) {
            let listed = match self.salvage_of(file) {
                Some(salvage) => salvage.visit(&mut add),
                None => file.range(Slice::new(start)..Slice::new(end)).try_for_each(|entry| {
                    add(entry.map_err(|error| translate(in_file(file, error)))?)
                }),
            };
            listed.inspect_err(|error| self.engine.latch().observe(error))?;
        }
        Ok(())
    }

    /// Makes the writes so far durable, and then replaces the files with their intact entries.
    pub fn discard(self) -> Result<(), EngineError> {
        self.engine.persist()?;
        self.files.iter().try_for_each(|file| self.engine.replace_file(file))
    }
}
