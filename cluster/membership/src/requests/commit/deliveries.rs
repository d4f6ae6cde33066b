//! Tells a commit in progress that its journal entry has been delivered on this node.
//!
//! A journal delivers only committed entries, so a delivery proves the commit as well as the
//! leader's reply does. A voter can deliver an entry a round trip before that reply arrives:
//!
//! ```text
//!  round trips   0            0.5              1                1.5                2
//!  this node     sends        ·                delivers         commit wait ends   gets the reply
//!  leader        ·            appends          ·                replies
//! ```
//!
//! The entries are inspected before the crossbar merges them and before storage filters their rows,
//! so a node finds its commits whichever rows it stores.
//!
//! Upholds: D1

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::FutureExt;
use parking_lot::Mutex;
use protocol::journal::{
    BoxFuture, Journal, JournalEntry, JournalError, JournalSink, Leadership, Position,
};
use protocol::{JournalId, Timestamp, TransactionId};
use tokio::sync::oneshot;

/// A commit request's transaction id and snapshot.
type RequestKey = (TransactionId, Timestamp);

/// Is called with the ids and timestamps of commits, whichever node made them. It must not block.
pub(crate) type CommitObserver =
    Box<dyn Fn(&mut dyn Iterator<Item = (TransactionId, Timestamp)>) + Send + Sync>;

/// This node's commit requests that are waiting for a journal to deliver their entries.
#[derive(Default)]
pub(crate) struct AwaitedCommits {
    senders: Mutex<BTreeMap<RequestKey, oneshot::Sender<Timestamp>>>,
    /// Sees the commits that the journals deliver.
    pub observer: std::sync::OnceLock<CommitObserver>,
    /// Sees the commits that this node's adjudicators append, before they are durable.
    pub decision_observer: std::sync::OnceLock<CommitObserver>,
}

impl AwaitedCommits {
    /// Starts watching the journal deliveries for a commit request. Call this before the request is
    /// sent.
    pub fn watch(self: &Arc<Self>, id: TransactionId, tau_start: Timestamp) -> DeliveryWatch {
        let (sender, receiver) = oneshot::channel();
        let key = (id, tau_start);
        self.senders.lock().insert(key, sender);
        DeliveryWatch { awaited: self.clone(), key, receiver }
    }

    fn notify(&self, entries: &[(Position, Arc<JournalEntry>)]) {
        let mut senders = self.senders.lock();
        if senders.is_empty() {
            return;
        }
        let transactions = entries.iter().flat_map(|(_, entry)| match entry.as_ref() {
            JournalEntry::Transactions(all) => all.as_slice(),
            JournalEntry::Ceiling(_) => &[],
        });
        for one in transactions {
            if let Some(sender) = senders.remove(&(one.id, one.tau_start)) {
                // The send fails only if the commit has just ended.
                let _ = sender.send(one.tau_commit);
            }
        }
    }
}

/// One commit's registration in [`AwaitedCommits`]. Dropping it ends the registration.
pub(crate) struct DeliveryWatch {
    awaited: Arc<AwaitedCommits>,
    key: RequestKey,
    receiver: oneshot::Receiver<Timestamp>,
}

impl DeliveryWatch {
    /// Waits for the delivery and returns the commit timestamp. Returns `None` if a newer watch for
    /// the same request has replaced this one.
    pub async fn delivered(mut self) -> Option<Timestamp> {
        (&mut self.receiver).await.ok()
    }
}

impl Drop for DeliveryWatch {
    fn drop(&mut self) {
        self.receiver.close();
        let mut senders = self.awaited.senders.lock();
        // Remove the sender only if it is closed. An open sender belongs to a newer watch for the
        // same request, which has replaced this one.
        if senders.get(&self.key).is_some_and(oneshot::Sender::is_closed) {
            senders.remove(&self.key);
        }
    }
}

/// A journal sink that first checks each delivery for commits that this node is waiting for, and
/// then passes the delivery on to `sink`.
pub(crate) struct NotifyingSink {
    pub awaited: Arc<AwaitedCommits>,
    pub sink: Arc<dyn JournalSink>,
}

impl JournalSink for NotifyingSink {
    fn deliver(&self, journal: JournalId, entries: Vec<(Position, Arc<JournalEntry>)>) {
        if let Some(observer) = self.awaited.observer.get() {
            let transactions = entries.iter().flat_map(|(_, entry)| match entry.as_ref() {
                JournalEntry::Transactions(all) => all.as_slice(),
                JournalEntry::Ceiling(_) => &[],
            });
            observer(&mut transactions.map(|one| (one.id, one.tau_commit)));
        }
        self.awaited.notify(&entries);
        self.sink.deliver(journal, entries);
    }

    fn back_pressure(&self, journal: JournalId) -> Option<BoxFuture<()>> {
        self.sink.back_pressure(journal)
    }

    fn announce(&self, journal: JournalId, delivered: Position, tau: Timestamp) -> BoxFuture<()> {
        self.sink.announce(journal, delivered, tau)
    }

    fn skipped(&self, journal: JournalId, from: Position, to: Position) {
        self.sink.skipped(journal, from, to);
    }
}

/// A journal that shows each appended commit to [`AwaitedCommits::decision_observer`].
pub(crate) struct ObservedJournal {
    pub awaited: Arc<AwaitedCommits>,
    pub journal: Arc<dyn Journal>,
}

impl Journal for ObservedJournal {
    fn id(&self) -> JournalId {
        self.journal.id()
    }

    fn append(&self, entry: Arc<JournalEntry>) -> BoxFuture<Result<Position, JournalError>> {
        let mut appended = self.journal.append(entry.clone());
        // An overloaded journal refuses the entry at once. Its commits are then submitted again.
        let ended = appended.as_mut().now_or_never();
        if !matches!(ended, Some(Err(_)))
            && let Some(observer) = self.awaited.decision_observer.get()
            && let JournalEntry::Transactions(all) = entry.as_ref()
        {
            observer(&mut all.iter().map(|one| (one.id, one.tau_commit)));
        }
        match ended {
            Some(result) => Box::pin(std::future::ready(result)),
            None => appended,
        }
    }

    fn lead(&self) -> BoxFuture<Result<Leadership, JournalError>> {
        self.journal.lead()
    }
}

#[cfg(test)]
mod tests {
    use protocol::transaction::DecidedTransaction;

    use super::*;

    const SNAPSHOT: Timestamp = Timestamp(5);

    fn id(number: u64) -> TransactionId {
        TransactionId(uuid::Uuid::from_u128(number.into()))
    }

    /// Builds a journal entry with one transaction for each of `numbers`. Transaction `n` commits
    /// at timestamp `10 + n`.
    fn entry(numbers: &[u64]) -> (Position, Arc<JournalEntry>) {
        let decided = |number: &u64| DecidedTransaction {
            id: id(*number),
            tau_start: SNAPSHOT,
            tau_commit: Timestamp(10 + number),
            writes: Default::default(),
            row_deltas: Vec::new(),
        };
        (Position(1), Arc::new(JournalEntry::Transactions(numbers.iter().map(decided).collect())))
    }

    #[test]
    fn commit_waiters_get_their_own_timestamps_from_a_shared_journal_entry() {
        let awaited = Arc::new(AwaitedCommits::default());
        let [first, second, absent] = [1, 3, 4].map(|number| awaited.watch(id(number), SNAPSHOT));
        let other_snapshot = awaited.watch(id(2), Timestamp(6));
        let ceiling = (Position(0), Arc::new(JournalEntry::Ceiling(Timestamp(99))));
        awaited.notify(&[ceiling, entry(&[1, 2, 3])]);
        assert_eq!(first.delivered().now_or_never(), Some(Some(Timestamp(11))));
        assert_eq!(second.delivered().now_or_never(), Some(Some(Timestamp(13))));
        assert_eq!(absent.delivered().now_or_never(), None);
        assert_eq!(other_snapshot.delivered().now_or_never(), None);
        assert!(awaited.senders.lock().is_empty(), "a dropped watch leaves nothing behind");
    }

    #[test]
    fn second_waiter_for_the_same_commit_replaces_the_first() {
        let awaited = Arc::new(AwaitedCommits::default());
        let [first, second] = [1, 1].map(|number| awaited.watch(id(number), SNAPSHOT));
        assert_eq!(first.delivered().now_or_never(), Some(None));
        awaited.notify(&[entry(&[1])]);
        assert_eq!(second.delivered().now_or_never(), Some(Some(Timestamp(11))));
    }
}
