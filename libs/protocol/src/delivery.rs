//! The interface between the crossbar and its subscribers.

use std::ops::Deref;
use std::sync::Arc;

use crate::identity::JournalId;
use crate::journal::{BoxFuture, JournalEntry, Position};
use crate::time::Timestamp;
use crate::transaction::DecidedTransaction;

/// A reference to one transaction in a journal entry. The entry is shared rather than copied.
#[derive(Clone, Debug)]
pub struct DeliveredTransaction {
    pub journal: JournalId,
    entry: Arc<JournalEntry>,
    index: usize,
}

impl DeliveredTransaction {
    /// The `index`-th transaction of `entry`; `None` if there is none.
    pub fn new(
        journal: JournalId,
        entry: Arc<JournalEntry>,
        index: usize,
    ) -> Option<DeliveredTransaction> {
        match entry.as_ref() {
            JournalEntry::Transactions(all) if index < all.len() => {
                Some(DeliveredTransaction { journal, entry, index })
            }
            _ => None,
        }
    }
}

impl Deref for DeliveredTransaction {
    type Target = DecidedTransaction;

    fn deref(&self) -> &DecidedTransaction {
        match self.entry.as_ref() {
            JournalEntry::Transactions(all) => &all[self.index],
            JournalEntry::Ceiling(_) => unreachable!("`new` checked that it is a transaction"),
        }
    }
}

/// The next part of the merged commit stream: the transactions of all journals that are above the
/// previous delivery's watermark and at or below this delivery's watermark.
#[derive(Clone, Debug, Default)]
pub struct Delivery {
    /// The transactions, ordered by `(tau_commit, journal)`.
    pub transactions: Vec<DeliveredTransaction>,
    /// No later delivery has a commit at or below this timestamp.
    pub watermark: Timestamp,
    /// For each journal, the last entry whose transactions are all in this or an earlier delivery.
    pub positions: Vec<(JournalId, Position)>,
}

/// Why a receiver of the crossbar's output, such as storage, did not apply a batch of transactions.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ApplyError {
    /// A transient failure, such as a full disk. The crossbar offers the same delivery again.
    #[error("cannot apply now: {reason}")]
    Retry { reason: String },
    /// The subscriber has failed permanently, and the process must stop.
    #[error("cannot apply: {reason}")]
    Fatal { reason: String },
}

/// A subscriber of the crossbar.
///
/// Contract: deliveries come one at a time and in order. A whole delivery is visible to readers
/// when `apply` returns `Ok`. The sink skips what it has already applied, so a repeated delivery is
/// harmless. `apply` may block.
pub trait DeliverySink: Send + Sync {
    fn apply(&self, delivery: &Delivery) -> Result<(), ApplyError>;
}

/// Why a wait for the watermark failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WatermarkError {
    /// Too many readers are waiting. The caller may retry.
    #[error("too many readers are waiting for the watermark")]
    Overloaded,
    /// Delivery has stopped permanently.
    #[error("delivery has stopped: {reason}")]
    Stopped { reason: String },
}

/// Lets a reader wait until the watermark reaches a timestamp. A waiting reader also prompts the
/// crossbar to advance the watermark to that timestamp.
pub trait WatermarkWait: Send + Sync {
    /// Resolves when every subscriber has applied all commits up to `tau`. Dropping the future
    /// cancels the wait.
    fn wait_for(&self, tau: Timestamp) -> BoxFuture<Result<(), WatermarkError>>;
}
