//! Combines consecutive batches from the primary into one commit of the standby. No I/O.

use change_feed::applied::{markers, needs_own_commit};
use change_feed::record::FeedPosition;
use change_feed::standby::{SentSlots, StandbySlots};
use change_feed::sweep::SlotLimits;
use protocol::TransactionId;
use protocol::transaction::DecidedTransaction;

use crate::batch::{Batch, Change, Changes, changes_of};
use crate::error::Result;
use crate::simulated::{Mutation, is_mutated};
use crate::timeline::Checkpoint;
use crate::wire::{self, Message};

/// A commit that records its transactions for the change feed takes no more once they have this size.
const RECORDED_BYTES: usize = 2 << 20;

pub struct Pending {
    pub changes: Changes,
    pub commits: Vec<TransactionId>,
    /// The primary's slots, and the transactions if it has any.
    pub slots: SentSlots,
    pub transactions: Vec<DecidedTransaction>,
    pub end: Checkpoint,
    /// Whether the stream has ended.
    pub is_last: bool,
    has_batch: bool,
    recorded_bytes: usize,
    needs_own_commit: bool,
}

impl Pending {
    pub fn new(end: Checkpoint) -> Pending {
        let (changes, commits, slots, transactions) = Default::default();
        let (is_last, has_batch, recorded_bytes, needs_own_commit) = Default::default();
        Pending {
            changes,
            commits,
            slots,
            transactions,
            end,
            is_last,
            has_batch,
            recorded_bytes,
            needs_own_commit,
        }
    }

    pub fn is_complete(&self) -> bool {
        self.is_last || self.changes.is_full() || self.recorded_bytes >= RECORDED_BYTES
    }

    /// Whether `message` must wait for the next commit. A commit records all its transactions or none.
    fn excludes(&self, message: &Message) -> bool {
        let is_recording = !self.slots.slots.is_empty();
        let Message::Transactions { transactions, .. } = message else {
            return is_recording && matches!(message, Message::Batch(_));
        };
        let is_apart = self.needs_own_commit || transactions.iter().any(needs_own_commit);
        let is_shared = !self.transactions.is_empty() && !transactions.is_empty();
        self.has_batch && !is_recording && !is_mutated(Mutation::MixedBatches)
            || is_apart && is_shared && !is_mutated(Mutation::SharedCatalogCommit)
    }

    /// Adds `message`, or returns it if it belongs in the next commit. The first one is always added.
    pub fn push(&mut self, message: Message) -> Result<Option<Message>> {
        if self.excludes(&message) {
            return Ok(Some(message));
        }
        match message {
            Message::Batch(Batch { changes, commits, end, .. }) => {
                changes.into_iter().try_for_each(|(key, change)| self.changes.push(key, change))?;
                self.commits.extend(commits);
                (self.end, self.has_batch) = (end, true);
            }
            Message::Transactions { slots, transactions, end } => {
                for one in &transactions {
                    changes_of(one).try_for_each(|(key, change)| self.changes.push(key, change))?;
                    self.commits.push(one.id);
                    self.recorded_bytes += size_of::<DecidedTransaction>() + one.size_bytes();
                    self.needs_own_commit |= needs_own_commit(one);
                }
                self.transactions.extend(transactions);
                (self.slots, self.end, self.has_batch) = (slots, end, true);
            }
            Message::End => self.is_last = true,
            Message::Failed(_)
            | Message::Snapshot(_)
            | Message::Digest { .. }
            | Message::Same
            | Message::Rows { .. } => return Err(wire::unexpected()),
        }
        Ok(None)
    }

    /// Adds the writes for the change feed. `stored` and `now` describe the standby before the commit,
    /// and `offset` is that of the transactions' timeline.
    pub fn add_slots(
        &mut self,
        (stored, now): (&StandbySlots, &FeedPosition),
        offset: u64,
        limits: &SlotLimits,
    ) -> Result<()> {
        if !self.has_batch {
            return Ok(());
        }
        self.changes.extend(stored.writes_to(&stored.follow(&self.slots, now, limits)))?;
        let transactions = std::mem::take(&mut self.transactions);
        let keys = if self.slots.has_valid() { markers(transactions, offset) } else { Vec::new() };
        keys.into_iter().try_for_each(|key| self.changes.push(key, Change::Delete))
    }
}
