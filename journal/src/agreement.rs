//! Checks that storage has applied this journal, and not other entries at the same positions.
//!
//! Storage skips what it believes it has: the entries up to its position, and the commits up to its
//! watermark. It also stores the journal's *head*, the timestamp of the last commit that it applied.
//! A commit that replaces a lost one has another timestamp, so the head identifies the history.
//!
//! Every commit is checked before it is acknowledged or delivered, also during the replay at a start:
//!
//! 1. A commit that storage will skip is not later than the head. Otherwise storage lacks it.
//! 2. The commits do not pass over the head. Otherwise the journal lacks a commit of storage.
//!
//! If the head is unknown, as on a witness, the watermark takes its place in rule 1.
//!
//! A term or a running hash would not serve: streams carry no terms and only some rows, and a node
//! that has lost its vote repeats terms.
//!
//! Upholds: D1

use std::collections::BTreeMap;

use protocol::journal::{JournalEntry, Position};
use protocol::{JournalId, Timestamp};

use crate::Mutation;
use crate::error::{Mismatch, OpenError};
use crate::recovery::Extent;

/// The commits that storage had applied when the node started.
#[derive(Clone, Debug, Default)]
pub struct StoredCommits {
    pub watermark: Timestamp,
    /// The last commit of each journal, where that is known.
    pub heads: BTreeMap<JournalId, Timestamp>,
}

impl StoredCommits {
    pub(crate) fn of(&self, journal: JournalId, position: Position) -> StoredPrefix {
        let head = self.heads.get(&journal).copied().filter(|head| *head <= self.watermark);
        StoredPrefix { journal, position, watermark: self.watermark, head }
    }
}

/// What storage had applied of one journal when the node started.
#[derive(Clone, Copy, Debug)]
pub(crate) struct StoredPrefix {
    pub journal: JournalId,
    pub position: Position,
    pub watermark: Timestamp,
    pub head: Option<Timestamp>,
}

impl StoredPrefix {
    fn mismatch(self, problem: String) -> Result<(), Mismatch> {
        if Mutation::SkipStorageCheck.is_active() {
            return Ok(());
        }
        Err(Mismatch { journal: self.journal.0, problem })
    }

    /// Checks rule 1 for a commit at or before `position`.
    pub fn check_commit(self, position: Position, tau: Timestamp) -> Result<(), Mismatch> {
        let is_skipped = position <= self.position || tau <= self.watermark;
        if is_skipped && tau > self.head.unwrap_or(self.watermark) {
            let at = position.0;
            return self
                .mismatch(format!("storage has passed entry {at} without its commit at {tau}"));
        }
        Ok(())
    }

    /// Checks an entry. `previous` is the journal's last commit before it, if that is known.
    pub fn check_entry(
        self,
        position: Position,
        entry: &JournalEntry,
        mut previous: Option<Timestamp>,
    ) -> Result<(), Mismatch> {
        let JournalEntry::Transactions(all) = entry else { return Ok(()) };
        for tau in all.iter().map(|one| one.tau_commit) {
            self.check_commit(position, tau)?;
            if let Some((before, head)) = previous.replace(tau).zip(self.head)
                && before < head
                && head < tau
            {
                return self.mismatch(format!("the log lacks storage's commit at {head}"));
            }
        }
        Ok(())
    }

    /// Checks that storage needs none of the entries up to `trimmed`.
    pub fn check_start(self, trimmed: Position) -> Result<(), OpenError> {
        if self.position < trimmed {
            let (journal, asked) = (self.journal.0, self.position.0);
            return Err(OpenError::Trimmed { journal, asked, trimmed: trimmed.0 });
        }
        Ok(())
    }

    /// Checks that the log of the only voter reaches storage. On any other node, storage may be ahead.
    pub fn check_end(self, log: &Extent) -> Result<(), Mismatch> {
        let (end, stored) = (log.end.0, self.position.0);
        if end < stored {
            return self.mismatch(format!("the log lacks entries {} to {stored}", end + 1));
        }
        let last = log.uncommitted.last().map_or(log.last_committed, |(_, tau)| *tau);
        match self.head.filter(|head| *head > last) {
            Some(head) => self.mismatch(format!("the log lacks storage's commit at {head}")),
            None => Ok(()),
        }
    }
}
