//! Selects the user rows that a journal stream carries to one node.

use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::journal::JournalEntry;
use crate::slots::SlotSet;
use crate::transaction::DecidedTransaction;

/// The rows whose writes a node needs. System rows always pass.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RowFilter {
    pub slots: SlotSet,
    /// Key ranges that are needed in every slot. The end is exclusive.
    pub ranges: Vec<(Bytes, Bytes)>,
}

impl RowFilter {
    pub fn has(&self, key: &[u8]) -> bool {
        self.slots.has(key)
            || self.ranges.iter().any(|(start, end)| start[..] <= *key && *key < end[..])
    }

    /// Whether every row that passes `other` is known to pass this filter.
    pub fn includes(&self, other: &RowFilter) -> bool {
        self.slots.includes(other.slots)
            && other.ranges.iter().all(|range| self.ranges.contains(range))
    }

    /// The entry without the writes of other rows. Every transaction keeps its id and timestamps.
    pub fn apply(&self, entry: &Arc<JournalEntry>) -> Arc<JournalEntry> {
        let filtered = |one: &DecidedTransaction| DecidedTransaction {
            writes: one.writes.iter().filter(|write| self.has(write.key)).collect(),
            row_deltas: one.row_deltas.iter().filter(|row| self.has(&row.key)).cloned().collect(),
            ..*one
        };
        match &**entry {
            JournalEntry::Transactions(all) if self.slots != SlotSet::ALL => {
                Arc::new(JournalEntry::Transactions(all.iter().map(filtered).collect()))
            }
            JournalEntry::Transactions(_) | JournalEntry::Ceiling(_) => entry.clone(),
        }
    }
}
