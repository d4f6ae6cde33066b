//! Bounds the memory of the entries that are on their way into or out of the WAL.
//!
//! | entries | bound |
//! | --- | --- |
//! | received, and not yet written | a follower takes its next append only while they are within a limit |
//! | written | the cache |
//! | read for the state machine or the sink | a few megabytes for each journal |
//! | large | one at a time is decoded, read or applied |
//!
//! The holder of [`EntryLimits::large_turn`] waits only for its own disk, never for Raft or for another node.

use std::sync::Arc;

use tokio::sync::{Mutex, OwnedMutexGuard};

use super::Shared;
use crate::Mutation;

/// Limits on the memory of a WAL's entries.
#[derive(Clone, Debug)]
pub struct EntryLimits {
    /// The size of the unwritten entries above which a follower takes no further append.
    pub unwritten_bytes: u64,
    /// A larger entry stays in the log until all earlier commits are applied.
    pub large_bytes: u64,
    /// Held by whoever makes copies of a large entry. The node shares it with storage.
    pub large_turn: Arc<Mutex<()>>,
}

impl Default for EntryLimits {
    fn default() -> EntryLimits {
        EntryLimits { unwritten_bytes: u64::MAX, large_bytes: u64::MAX, large_turn: Arc::default() }
    }
}

impl Shared {
    pub(crate) fn is_large(&self, payload_bytes: usize) -> bool {
        payload_bytes as u64 > self.config.limits.large_bytes
            && !Mutation::DeliverLargeEntriesEarly.is_active()
    }

    /// Waits until the unwritten entries are within their limit, or the WAL has stopped.
    pub(crate) async fn wait_for_writer(&self) {
        let has_room = || {
            let state = self.state.lock();
            state.space.reserved <= self.config.limits.unwritten_bytes
                || state.refusal().is_some()
                || Mutation::IgnoreUnwrittenBytes.is_active()
        };
        while !has_room() {
            let notified = self.space_changed.notified();
            if !has_room() {
                notified.await;
            }
        }
    }

    /// Waits until no other large entry is in memory. The caller keeps the guard while it has its own.
    pub(crate) async fn large_turn(&self) -> OwnedMutexGuard<()> {
        let guard = self.config.limits.large_turn.clone().lock_owned().await;
        self.wait_for_writer().await;
        guard
    }

    /// The size of the entry at `index`, if the log has it.
    pub(crate) fn payload_bytes(&self, group: u32, index: u64) -> Option<usize> {
        Some(self.state.lock().groups.get_mut(&group)?.slot_mut(index)?.payload_bytes as usize)
    }

    /// Takes the [turn](Shared::large_turn) if the entry at `index` is large.
    pub(crate) async fn wait_to_read(&self, group: u32, index: u64) -> Option<OwnedMutexGuard<()>> {
        if !self.is_large(self.payload_bytes(group, index)?) {
            return None;
        }
        Some(self.large_turn().await)
    }
}

/// The tests have one thread, so that a [`Mutation`] reaches the whole node.
#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};
    use std::time::Duration;

    use futures::FutureExt;
    use protocol::journal::{BoxFuture, JournalEntry, JournalSink, Position};
    use protocol::{JournalId, Timestamp};
    use runtime::files::SimulatedFiles;

    use super::*;
    use crate::node_tests::{FIRST, config, journal, until, within};
    use crate::recovery::tests::commits;
    use crate::{DiskLatency, JournalConfig, Node};

    /// Its earlier commits are applied once `turn` is notified.
    #[derive(Default)]
    struct BusySink {
        turn: Arc<tokio::sync::Notify>,
        is_announced: AtomicBool,
        is_delivered: AtomicBool,
    }

    impl JournalSink for BusySink {
        fn deliver(&self, _: JournalId, entries: Vec<(Position, Arc<JournalEntry>)>) {
            self.is_delivered.fetch_or(!entries.is_empty(), Ordering::SeqCst);
        }

        fn back_pressure(&self, _: JournalId) -> Option<BoxFuture<()>> {
            None
        }

        fn announce(&self, _: JournalId, _: Position, _: Timestamp) -> BoxFuture<()> {
            self.is_announced.store(true, Ordering::SeqCst);
            let turn = self.turn.clone();
            Box::pin(async move { turn.notified().await })
        }

        fn skipped(&self, _: JournalId, _: Position, _: Position) {}
    }

    async fn leader(limits: EntryLimits) -> (Node, Arc<BusySink>) {
        let simulated_latency = Some(DiskLatency(Arc::new(|| Duration::from_millis(10))));
        let config = JournalConfig { limits, simulated_latency, ..config(1) };
        let (files, sink) = (Arc::new(SimulatedFiles::new()), Arc::new(BusySink::default()));
        let journals = [(FIRST, Position(0))].into();
        let node = Node::open(config, files, journals, sink.clone(), None).await.expect("opens");
        within(journal(&node, FIRST).lead()).await.expect("leads");
        (node, sink)
    }

    #[tokio::test]
    async fn large_entry_stays_in_the_log_until_the_earlier_commits_are_applied() {
        for is_mutant in [false, true] {
            is_mutant.then(|| Mutation::DeliverLargeEntriesEarly.inject());
            let (node, sink) =
                leader(EntryLimits { large_bytes: 1, ..EntryLimits::default() }).await;
            within(journal(&node, FIRST).append(Arc::new(commits(&[7])))).await.expect("appended");
            let is_delivered = || sink.is_delivered.load(Ordering::SeqCst);
            until("the sink knows", || is_delivered() || sink.is_announced.load(Ordering::SeqCst))
                .await;
            assert_eq!(is_delivered(), is_mutant);
            sink.turn.notify_one();
            until("it is delivered", is_delivered).await;
            node.shutdown().await;
        }
    }

    #[tokio::test]
    async fn wal_has_no_room_for_an_append_until_the_entries_above_its_limit_are_written() {
        for is_mutant in [false, true] {
            is_mutant.then(|| Mutation::IgnoreUnwrittenBytes.inject());
            let (node, _) =
                leader(EntryLimits { unwritten_bytes: 1, ..EntryLimits::default() }).await;
            let appended = tokio::spawn(journal(&node, FIRST).append(Arc::new(commits(&[7]))));
            let shared = &node.log.shared;
            let is_written = || shared.state.lock().space.reserved == 0;
            while is_written() && !appended.is_finished() {
                tokio::task::yield_now().await;
            }
            assert_eq!(shared.wait_for_writer().now_or_never().is_some(), is_mutant);
            within(shared.wait_for_writer()).await;
            assert_eq!(is_written(), !is_mutant);
            within(appended).await.expect("ran").expect("appended");
            node.shutdown().await;
        }
    }
}
