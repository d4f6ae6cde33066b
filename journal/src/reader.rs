//! Reads committed entries by position, for consumers that pull at their own pace, such as the
//! archiver.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::sync::Arc;

use openraft::EntryPayload;
use protocol::journal::{JournalEntry, Position};
use protocol::{JournalId, Timestamp};

use crate::group::types::from_log_entry;
use crate::node::Node;

/// The maximum number of bytes that one read returns. A read returns at least one entry, even if
/// that entry is larger.
const READ_BYTES: u64 = 256 << 10;

/// Maps journal positions to Raft log indexes. The two differ because Raft's own entries (blank and
/// membership entries) have an index but no position.
#[derive(Default)]
pub(crate) struct PositionIndex {
    /// Maps journal positions to Raft log indexes. Each pair holds a position and the difference
    /// `index - position` that applies from that position on. Sorted by position.
    offsets: VecDeque<(Position, u64)>,
    last_index: u64,
}

impl PositionIndex {
    pub fn applied(&mut self, position: Position, index: u64) {
        let offset = index.wrapping_sub(position.0);
        if self.offsets.back().is_none_or(|last| last.1 != offset) {
            self.offsets.push_back((position, offset));
        }
        self.last_index = index;
    }

    pub fn forget_before(&mut self, position: Position) {
        while self.offsets.get(1).is_some_and(|next| next.0 <= position) {
            self.offsets.pop_front();
        }
    }

    pub fn end(&self) -> Position {
        Position(self.offsets.back().map_or(0, |(_, offset)| self.last_index.wrapping_sub(*offset)))
    }

    /// The Raft log indexes of the applied entries after `position`. Returns `None` if `position`
    /// was trimmed from the log.
    pub fn after(&self, position: Position) -> Option<std::ops::Range<u64>> {
        let (_, offset) = self.offsets.iter().rfind(|(from, _)| *from <= position)?;
        Some(position.0.wrapping_add(*offset) + 1..self.last_index + 1)
    }
}

impl Node {
    /// Reads the next committed entries after `position`. The result is empty if there are none
    /// yet, and `None` if they were trimmed. Every entry that was delivered to the crossbar is
    /// visible here. Blocks on the disk.
    pub fn read_after(
        &self,
        journal: JournalId,
        mut position: Position,
    ) -> io::Result<Option<Vec<(Position, Arc<JournalEntry>)>>> {
        let running = self.running.get(&journal).ok_or(io::ErrorKind::NotFound)?;
        let Some(indexes) = running.machine.indexes_after(position) else { return Ok(None) };
        let read = self.log.read(journal.0, indexes.start, indexes.end, READ_BYTES)?;
        if !indexes.is_empty() && read.first().map(|entry| entry.id.index) != Some(indexes.start) {
            return Ok(None);
        }
        let mut entries = Vec::with_capacity(read.len());
        for entry in read {
            let entry = from_log_entry(entry).map_err(io::Error::other)?;
            if let EntryPayload::Normal(proposal) = entry.payload {
                position.0 += 1;
                entries.push((position, proposal.entry));
            }
        }
        Ok(Some(entries))
    }

    /// The position of the last committed entry that this node has.
    pub fn end(&self, journal: JournalId) -> Option<Position> {
        Some(self.running.get(&journal)?.machine.end())
    }

    /// Finds a position from which [`Node::read_after`] can start, at or shortly before `position`.
    /// Returns the found position, and the timestamp of the last commit at or before it. That
    /// timestamp is returned even if the commit has been trimmed. Returns `None` if `position`
    /// itself was trimmed.
    pub fn trim_point_before(
        &self,
        journal: JournalId,
        position: Position,
    ) -> Option<(Position, Timestamp)> {
        self.running.get(&journal)?.machine.trim_point_before(position)
    }

    pub fn journal_ids(&self) -> impl Iterator<Item = JournalId> + '_ {
        self.running.keys().copied()
    }

    /// Limits trimming. `positions` maps a journal to a position, and the journal keeps all entries
    /// after that position, even if [`Node::trim`] allows removing them. A journal that is not in
    /// the map keeps all its entries. Passing `None` removes this limit from all journals. If the
    /// previous limit blocked a trim that the new one allows, the trim runs now.
    pub fn retain_after(&self, positions: Option<&BTreeMap<JournalId, Position>>) {
        for (journal, running) in &self.running {
            let limit = positions.map(|all| all.get(journal).copied().unwrap_or_default());
            if running.machine.limit_trimming(limit) {
                self.trim(*journal, Position::default());
            }
        }
    }
}
