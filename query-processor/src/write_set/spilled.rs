//! The sorted files (runs) to which one write set has spilled, and their merge.
//!
//! Each version of a key is stored in three parts. The first is the step that wrote it (8 bytes); a
//! step is like PostgreSQL's command id. The second is the nesting depth of the statement that
//! wrote it (4 bytes). The third is the value and conflict class, encoded as a `Claim` (a write or
//! lock) with an empty key. A run is never modified: a rollback only hides the versions of the
//! undone steps.

use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes};
use commit::claim::{self, Claim};
use commit::overlay::{Change, scan_order};
use commit::staged::staging::user_keys;
use protocol::storage::{Direction, ReadError};
use protocol::threshold::Threshold;
use protocol::transaction::ConflictClass;
use smallvec::SmallVec;
use spill::{Cursor, Merge, TemporaryFile};
use types::SqlResult;

use crate::errors;
use crate::write_set::buffered_write::BufferedWrite;
use crate::write_set::run::{Entry, IndexedRun};
use crate::write_set::{Step, Version};

/// When this many spilled runs (sorted files) have the same level, they are merged into one run of
/// the next level.
const FAN_IN: Threshold = Threshold::new(8, 2..=4);
/// The size of a stored version without its value.
const HEADER_BYTES: usize = 22;

/// Provides the file to which the next run is appended.
pub type NextFile<'a> = &'a mut dyn FnMut() -> SqlResult<Arc<TemporaryFile>>;

#[derive(Clone)]
struct SpilledRun {
    run: Arc<IndexedRun>,
    level: u32,
    /// Versions in this file are valid only if their step is below this one; the others were rolled
    /// back. Steps are like PostgreSQL's command ids.
    valid_below: Step,
    /// Key prefixes whose writes were discarded.
    discarded: Vec<Bytes>,
    /// The writes of this key and of all greater ones were discarded.
    discarded_from: Option<Bytes>,
}

impl SpilledRun {
    /// Whether this spilled run's versions of `key` are still valid. They are invalid if `key`
    /// starts with one of the prefixes in `discarded`, or is not below `discarded_from`.
    fn is_live(&self, key: &[u8]) -> bool {
        !self.discarded.iter().any(|prefix| key.starts_with(prefix))
            && self.discarded_from.as_deref().is_none_or(|start| key < start)
    }
}

/// The encoded versions of one key, with one entry for each spill file that has the key, newest
/// file first. Each entry also holds the file's `valid_below`. Versions written at that step or
/// later were rolled back.
type Parts = SmallVec<(Bytes, Step), 2>;

/// Encodes a version for a spill file. A delta is stored as an ordinary update of the whole row. A
/// version of class `Delta` without a value is a FOR SHARE lock, and keeps its class.
fn encode(version: &Version, bytes: &mut Vec<u8>) {
    let class = match version.write.class {
        Some(ConflictClass::Delta) if version.write.value.is_some() => {
            Some(ConflictClass::NonKeyUpdate)
        }
        class => class,
    };
    bytes.reserve(HEADER_BYTES + version.write.value.as_ref().map_or(0, Bytes::len));
    bytes.put_u64_le(version.step);
    bytes.put_u32_le(version.depth);
    claim::encode(&[], class, Some(version.write.value.as_deref()), bytes);
}

fn decode(bytes: &mut Bytes) -> Result<Version, ReadError> {
    let header = bytes.try_get_u64_le().ok().zip(bytes.try_get_u32_le().ok());
    let (step, depth) =
        header.ok_or_else(|| ReadError::Corrupt("truncated spilled write".to_owned()))?;
    let Claim { class, write, .. } = Claim::decode(bytes)?;
    Ok(Version { step, depth, write: BufferedWrite::whole(write.flatten(), class) })
}

/// Returns the newest version that satisfies `is_wanted`.
fn find_in(
    parts: Parts,
    mut is_wanted: impl FnMut(&Version) -> bool,
) -> SqlResult<Option<Version>> {
    for (mut bytes, valid_below) in parts {
        while !bytes.is_empty() {
            let version = decode(&mut bytes).map_err(errors::from_read)?;
            if version.step < valid_below && is_wanted(&version) {
                return Ok(Some(version));
            }
        }
    }
    Ok(None)
}

/// The sorted files (runs) to which a write set has spilled, oldest first.
#[derive(Default)]
pub struct Spilled(Vec<SpilledRun>);

impl Spilled {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Writes `entries` to a new sorted file (run). The keys must be ascending, and each key's
    /// versions oldest first.
    pub fn add(
        &mut self,
        file: Arc<TemporaryFile>,
        keys: usize,
        entries: impl Iterator<Item = (Bytes, SmallVec<Version, 1>)>,
    ) -> SqlResult<()> {
        let entries = entries.map(|(key, versions)| {
            assert!(!super::is_system_key(&key), "rows of system tables are never spilled");
            assert!(!versions.is_empty(), "a spilled key has a version");
            let mut bytes = Vec::new();
            versions.iter().rev().for_each(|version| encode(version, &mut bytes));
            Ok((key, bytes))
        });
        self.push(IndexedRun::write(file, keys, entries)?, 0);
        Ok(())
    }

    fn push(&mut self, run: IndexedRun, level: u32) {
        if run.keys() > 0 {
            let (run, discarded, discarded_from) = (Arc::new(run), Vec::new(), None);
            self.0.push(SpilledRun {
                run,
                level,
                valid_below: Step::MAX,
                discarded,
                discarded_from,
            });
        }
    }

    /// Merges spilled runs (sorted files) so that their number stays logarithmic in the number of
    /// writes. A failure loses no writes.
    pub fn compact(&mut self, next_file: NextFile<'_>) -> SqlResult<()> {
        while let Some(first) = self.0.len().checked_sub(FAN_IN.get())
            && let level = self.0[first].level
            && self.0[first..].iter().all(|spill| spill.level == level)
        {
            let spills = &self.0[first..];
            let entries = KeyMerge::new(spills, user_keys(), Direction::Ascending).map(|entry| {
                let ((key, parts), mut bytes) = (entry?, Vec::new());
                limits::check();
                find_in(parts, |version| {
                    encode(version, &mut bytes);
                    false
                })?;
                Ok((key, bytes))
            });
            let entries =
                entries.filter(|entry| !entry.as_ref().is_ok_and(|(_, bytes)| bytes.is_empty()));
            let run = IndexedRun::write(
                next_file()?,
                spills.iter().map(|spill| spill.run.keys()).sum(),
                entries,
            )?;
            self.0.truncate(first);
            self.push(run, level + 1);
        }
        Ok(())
    }

    pub fn roll_back_to(&mut self, step: Step) {
        self.0.iter_mut().for_each(|spill| spill.valid_below = spill.valid_below.min(step));
    }

    pub fn discard(&mut self, prefix: &Bytes) {
        self.0.iter_mut().for_each(|spill| spill.discarded.push(prefix.clone()));
    }

    /// Discards the writes of all keys from `start` on, and the files that have no others.
    pub fn discard_from(&mut self, start: &Bytes) {
        self.0.retain(|spill| spill.run.first_key() < start);
        for spill in &mut self.0 {
            let earlier = spill.discarded_from.take().filter(|earlier| earlier < start);
            spill.discarded_from = Some(earlier.unwrap_or_else(|| start.clone()));
        }
    }

    /// Returns the newest version of `key` that satisfies `is_wanted`.
    pub fn find(
        &self,
        key: &[u8],
        mut is_wanted: impl FnMut(&Version) -> bool,
    ) -> SqlResult<Option<Version>> {
        for spill in self.0.iter().rev().filter(|spill| spill.is_live(key)) {
            let parts = spill.run.get(key)?.map(|bytes| (bytes, spill.valid_below));
            if let Some(found) = find_in(parts.into_iter().collect(), &mut is_wanted)? {
                return Ok(Some(found));
            }
        }
        Ok(None)
    }

    /// For each spilled key in `range`, yields its last write whose step is below `before`. Steps
    /// are like PostgreSQL's command ids.
    pub fn changes(
        &self,
        range: (Bytes, Bytes),
        direction: Direction,
        before: Step,
    ) -> impl Iterator<Item = SqlResult<Change>> + Send + use<> {
        let visible = move |(key, parts)| {
            let found = find_in(parts, |version| version.step < before)?;
            Ok(found.map(|version| (key, version.write.value)))
        };
        KeyMerge::new(&self.0, range, direction)
            .filter_map(move |entry| entry.and_then(visible).transpose())
    }

    /// Yields one `Claim` (a write or lock) for each spilled key in `range`, in key order. It has
    /// the key's last value and the strongest conflict class among the key's versions.
    pub fn claims_in(
        &self,
        range: (Bytes, Bytes),
    ) -> impl Iterator<Item = SqlResult<Claim>> + Send + use<> {
        let fold = |(key, parts): (Bytes, Parts)| {
            let mut last: Option<BufferedWrite> = None;
            find_in(parts, |version| {
                last = Some(match last.take() {
                    Some(later) => later.after(Some(&version.write)),
                    None => version.write.clone(),
                });
                false
            })?;
            Ok(last.map(|write| Claim { key, class: write.class, write: Some(write.value) }))
        };
        let merge = KeyMerge::new(&self.0, range, Direction::Ascending);
        merge.filter_map(move |entry| entry.and_then(fold).transpose())
    }
}

/// A cursor over a key range of one spilled run, as an input of the merge of several runs.
struct EntryCursor {
    entries: Box<dyn Iterator<Item = SqlResult<Entry>> + Send>,
    spill: SpilledRun,
    key: Bytes,
    versions: Bytes,
}

impl Cursor for EntryCursor {
    fn advance(&mut self) -> SqlResult<bool> {
        while let Some((key, versions)) = self.entries.next().transpose()? {
            if self.spill.is_live(&key) {
                (self.key, self.versions) = (key, versions);
                return Ok(true);
            }
        }
        // Clear the key and the versions. They point into the last block that was read, and would
        // keep that block allocated.
        (self.key, self.versions) = Default::default();
        Ok(false)
    }
}

/// Merges several runs. It yields each key once, with its versions from all the runs.
struct KeyMerge {
    /// The cursors are newest first, so the stable merge returns a key's newest versions first.
    merge: Merge<EntryCursor>,
    direction: Direction,
}

impl KeyMerge {
    fn new(spills: &[SpilledRun], range: (Bytes, Bytes), direction: Direction) -> KeyMerge {
        let cursor = |spill: &SpilledRun| EntryCursor {
            entries: Box::new(spill.run.range(range.clone(), direction)),
            spill: spill.clone(),
            key: Bytes::new(),
            versions: Bytes::new(),
        };
        KeyMerge { merge: Merge::new(spills.iter().rev().map(cursor)), direction }
    }

    fn next_key(&mut self) -> SqlResult<Option<(Bytes, Parts)>> {
        let direction = self.direction;
        let compare =
            |left: &EntryCursor, right: &EntryCursor| scan_order(direction, &left.key, &right.key);
        let mut parts = Parts::new();
        while let Some(cursor) = self.merge.advance(compare)? {
            parts.push((std::mem::take(&mut cursor.versions), cursor.spill.valid_below));
            // Each spilled run has a key at most once. So the key has more versions only if another
            // run's cursor is at the same key.
            if !self.merge.has_tie(compare) {
                break;
            }
        }
        Ok(self.merge.current_mut().map(|cursor| (std::mem::take(&mut cursor.key), parts)))
    }
}

impl Iterator for KeyMerge {
    type Item = SqlResult<(Bytes, Parts)>;

    fn next(&mut self) -> Option<Self::Item> {
        self.next_key().transpose()
    }
}
