//! Describes the applied part of each log without its contents, so that a damaged entry there is only a
//! [hole](super::holes).
//!
//! An outline gives the term and the position of every applied entry, and the state after the last one.
//! With it, a state machine can pass an entry that it cannot read.
//!
//! The outlines follow the copies in the [end file](super::end). They are written after each checkpoint
//! of storage and at a stop, so they cover what storage has, and cost a commit nothing. Each write has
//! two copies, and leaves those of the previous write intact. If all are gone, a log ends before its first
//! damaged entry.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::sync::Arc;

use protocol::journal::Position;
use runtime::files::File;
use serde::{Deserialize, Serialize};

use super::Log;
use super::end::{encode_outlines, end_file};
use super::missing::PeerEntries;
use super::state::EntryId;
use crate::error::LogFailure;
use crate::group::state_machine::MachineState;
use crate::group::types::entry_id;

/// The entries of one group after `base`, up to `applied`. All are committed.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Outline {
    /// A state up to which the log may be trimmed.
    pub base: MachineState,
    pub applied: MachineState,
    /// The first of these entries in each term.
    pub terms: Vec<EntryId>,
    /// The indexes of Raft's own entries, which have no position.
    pub own: Vec<u64>,
}

impl Outline {
    pub fn last(&self) -> Option<EntryId> {
        self.applied.applied.as_ref().map(entry_id)
    }

    pub fn term_of(&self, index: u64) -> Option<u64> {
        self.last().filter(|last| index <= last.index)?;
        let begun = self.terms.partition_point(|first| first.index <= index);
        Some(self.terms[begun.checked_sub(1)?].term)
    }

    /// The journal's position after the outlined entry `index`.
    pub fn position_at(&self, index: u64) -> Position {
        let later = self.last().map_or(0, |last| last.index - index);
        let later_own = self.own.len() - self.own.partition_point(|own| *own <= index);
        Position(self.applied.position.0 - (later - later_own as u64))
    }
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Outlines {
    pub groups: BTreeMap<u32, Outline>,
    /// Whether they were written after the WAL was closed. The end file is then exact.
    pub is_final: bool,
    pub peer_entries: PeerEntries,
}

/// The place of the outlines in the end file, and its contents.
pub(crate) struct OutlineFile {
    pub file: Arc<dyn File>,
    /// The lowest offset that outlines may have.
    pub start: u64,
    /// The bytes that `stored` occupies.
    pub place: Range<u64>,
    pub generation: u64,
    pub stored: Outlines,
}

impl Log {
    /// The first entry of each term among the entries `after + 1..=last`; `None` unless the log has
    /// all of them.
    pub(crate) fn terms(&self, group: u32, after: u64, last: u64) -> Option<Vec<EntryId>> {
        let state = self.shared.state.lock();
        let group = state.groups.get(&group)?;
        let (mut terms, mut index) = (Vec::new(), after + 1);
        while index <= last {
            let term = group.slot(index)?.term;
            terms.push(EntryId { term, index });
            index = group.first + group.slots.partition_point(|slot| slot.term <= term) as u64;
        }
        Some(terms)
    }

    pub(crate) fn outline(&self, group: u32) -> Option<Outline> {
        self.shared.outlines.lock().stored.groups.get(&group).cloned()
    }

    /// Durably changes the outlines. Blocks on the disk, unless `change` leaves them as they are.
    pub(crate) fn update_outlines(&self, change: impl FnOnce(&mut Outlines)) -> io::Result<()> {
        let target = &mut *self.shared.outlines.lock();
        let mut outlines = target.stored.clone();
        change(&mut outlines);
        if outlines == target.stored || target.stored.is_final {
            return Ok(());
        }
        // A failed write uses up its generation, because one of its copies may be complete.
        target.generation += 1;
        let bytes = encode_outlines(&self.shared.config, target.generation, &outlines);
        let fits_before = target.start + bytes.len() as u64 <= target.place.start;
        let offset = if fits_before { target.start } else { target.place.end };
        target.file.write_at(&bytes, offset)?;
        if let Err(error) = target.file.sync_data() {
            // The writer shares the file, and would not learn of this error.
            let (file, error) = (end_file(&self.shared.config.directory), Arc::new(error));
            let failure = LogFailure::Files { file, doing: "sync", error };
            self.stop(failure.clone());
            return Err(failure.into());
        }
        (target.stored, target.place) = (outlines, offset..offset + bytes.len() as u64);
        Ok(())
    }
}
