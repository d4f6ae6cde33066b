//! Piggybacks the commit index on the next entries, unless the follower needs it sooner.
//!
//! When an entry commits, openraft sends each follower an append without entries. That doubles the
//! messages of a busy journal. The leader therefore holds such a *commit update* back, and drops it
//! when the next append replaces it:
//!
//! | condition | a commit update is sent |
//! | --- | --- |
//! | the follower's node has transactions that read, or the journal is not busy | immediately |
//! | otherwise | when the follower gets a reader, or after [`DELAY_MAX`] |
//!
//! A learner that no reader waits for gets its entries only once per [tick](runtime::ticks) of that length,
//! unless it is catching up. The appends of all journals then share a write, and a sync on the learner.
//!
//! This affects only latency: a reader waits for the entries that its snapshot needs.

use std::collections::BTreeSet;
use std::pin::Pin;
use std::time::Duration;

use futures::stream::Fuse;
use futures::{FutureExt, Stream, StreamExt};
use openraft::raft::AppendEntriesRequest;
use tokio::sync::watch;
use tokio::time::Sleep;

use super::types::JournalTypes;

/// The longest time for which the leader delays telling a follower about a new commit index. A
/// journal counts as busy while its entries are less than this time apart.
const DELAY_MAX: Duration = Duration::from_millis(20);

type Append = AppendEntriesRequest<JournalTypes>;

/// The stream of AppendEntries requests to one follower. A request that only updates the commit
/// index is left out if a later request makes it redundant.
pub(crate) struct CoalescedAppends<S> {
    input: Fuse<S>,
    follower: u64,
    reading_nodes: Option<watch::Receiver<BTreeSet<u64>>>,
    /// A timer that detects whether the journal is busy. Every append that carries entries restarts
    /// it. The journal is busy if the next entries arrive before the timer expires.
    quiet_timer: Option<Pin<Box<Sleep>>>,
    is_busy: bool,
    /// Tells from the reading nodes whether the follower's entries may wait for a tick.
    may_batch: Box<dyn Fn(&BTreeSet<u64>) -> bool + Send + Sync>,
    /// Whether the last append had entries, up to the commit index or beyond.
    is_caught_up: bool,
}

impl<S: Stream<Item = Append> + Unpin> CoalescedAppends<S> {
    /// Wraps the stream of appends to `follower`. If `reading_nodes` is `None`, no commit index
    /// update is ever delayed.
    pub fn new(
        input: S,
        follower: u64,
        reading_nodes: Option<watch::Receiver<BTreeSet<u64>>>,
    ) -> CoalescedAppends<S> {
        CoalescedAppends {
            input: input.fuse(),
            follower,
            reading_nodes,
            quiet_timer: None,
            is_busy: false,
            may_batch: Box::new(|_| false),
            is_caught_up: false,
        }
    }

    pub fn batched_if(
        self,
        condition: impl Fn(&BTreeSet<u64>) -> bool + Send + Sync + 'static,
    ) -> Self {
        CoalescedAppends { may_batch: Box::new(condition), ..self }
    }

    pub async fn next(&mut self) -> Option<Append> {
        if let Some(reading_nodes) = self.reading_nodes.as_mut().filter(|_| self.is_caught_up) {
            // openraft puts all entries that have arrived meanwhile into its next request.
            tokio::select! {
                biased;
                _ = reading_nodes.wait_for(|reading| !(self.may_batch)(reading)) => {}
                () = runtime::ticks::next(DELAY_MAX) => {}
            }
        }
        let mut append = self.input.next().await?;
        if append.entries.is_empty() && self.is_busy {
            append = self.delay(append).await;
        }
        let last = append.entries.last().map(|entry| entry.log_id);
        self.is_caught_up = last.is_some() && last >= append.leader_commit;
        if !append.entries.is_empty() {
            let mut timer = Box::pin(tokio::time::sleep(DELAY_MAX));
            // Poll the timer once, which registers it with the runtime.
            timer.as_mut().now_or_never();
            let previous = self.quiet_timer.replace(timer);
            self.is_busy = previous.is_some_and(|timer| timer.now_or_never().is_none());
        }
        Some(append)
    }

    /// Holds `append` back if it carries only a new commit index. If an append with entries arrives
    /// during the delay, that append is returned instead. Otherwise the latest commit index update
    /// is returned, as soon as the follower has readers or `DELAY_MAX` has passed.
    async fn delay(&mut self, mut append: Append) -> Append {
        let Some(reading_nodes) = &mut self.reading_nodes else { return append };
        let has_readers = reading_nodes.wait_for(|nodes| nodes.contains(&self.follower));
        let mut due = std::pin::pin!(tokio::time::timeout(DELAY_MAX, has_readers));
        while append.entries.is_empty() {
            let next = tokio::select! {
                biased;
                _ = &mut due => None,
                next = self.input.next() => next,
            };
            let Some(next) = next else { break };
            append = next;
        }
        append
    }
}

#[cfg(test)]
mod tests {
    use futures::channel::mpsc::{UnboundedReceiver, UnboundedSender, unbounded};
    use openraft::EntryPayload;
    use tokio::time::Instant;

    use super::*;
    use crate::group::types::{Entry, LogId, vote};
    use crate::log::StoredVote;

    const FOLLOWER: u64 = 2;

    struct Leader {
        input: UnboundedSender<Append>,
        reading_nodes: watch::Sender<BTreeSet<u64>>,
    }

    impl Leader {
        fn send(&self, entries: usize, committed: u64) {
            let id = LogId::new_term_index(1, committed);
            let append = Append {
                vote: vote(StoredVote { term: 1, node: 1, committed: true }),
                prev_log_id: Some(id),
                entries: vec![Entry { log_id: id, payload: EntryPayload::Blank }; entries],
                leader_commit: Some(id),
            };
            self.input.unbounded_send(append).expect("the stream is open");
        }
    }

    type Output = CoalescedAppends<UnboundedReceiver<Append>>;

    /// Waits for the next append. Returns its number of entries, its commit index, and how long the
    /// wait took.
    async fn next(output: &mut Output) -> (usize, u64, Duration) {
        let begun = Instant::now();
        let append = output.next().await.expect("an append");
        (append.entries.len(), append.leader_commit.expect("set").index, begun.elapsed())
    }

    /// Returns a stream of appends that has already sent two entries, with a pause of `gap` before
    /// each.
    async fn after_entries(gap: Duration) -> (Leader, Output) {
        let (input, receiver) = unbounded();
        let leader = Leader { input, reading_nodes: watch::Sender::new(BTreeSet::from([3])) };
        let mut output = Output::new(receiver, FOLLOWER, Some(leader.reading_nodes.subscribe()));
        for _ in 0..2 {
            tokio::time::sleep(gap).await;
            leader.send(1, 0);
            assert_eq!(next(&mut output).await, (1, 0, Duration::ZERO));
        }
        (leader, output)
    }

    #[tokio::test(start_paused = true)]
    async fn commit_index_updates_are_coalesced_and_sent_after_delay() {
        let (leader, mut output) = after_entries(DELAY_MAX / 2).await;
        for (entries, committed) in [(0, 1), (0, 2), (1, 2), (0, 3), (0, 4)] {
            leader.send(entries, committed);
        }
        assert_eq!(next(&mut output).await, (1, 2, Duration::ZERO));
        assert_eq!(next(&mut output).await, (0, 4, DELAY_MAX));
        leader.send(0, 5);
        leader.input.close_channel();
        assert_eq!(next(&mut output).await, (0, 5, Duration::ZERO));
        assert!(output.next().await.is_none());
    }

    #[tokio::test(start_paused = true)]
    async fn learner_gets_one_append_per_tick_until_it_has_readers() {
        let (leader, output) = after_entries(Duration::ZERO).await;
        let mut output = output.batched_if(|reading| !reading.contains(&FOLLOWER));
        for committed in 1..3 {
            leader.send(1, committed);
            assert_eq!(next(&mut output).await, (1, committed, DELAY_MAX));
        }
        leader.reading_nodes.send_replace(BTreeSet::from([FOLLOWER]));
        leader.send(1, 3);
        assert_eq!(next(&mut output).await, (1, 3, Duration::ZERO));
    }

    #[tokio::test(start_paused = true)]
    async fn commit_index_update_is_immediate_on_quiet_journal() {
        let (leader, mut output) = after_entries(DELAY_MAX).await;
        leader.send(0, 1);
        assert_eq!(next(&mut output).await, (0, 1, Duration::ZERO));
    }

    #[tokio::test(start_paused = true)]
    async fn commit_index_update_is_immediate_once_follower_has_readers() {
        let (leader, mut output) = after_entries(Duration::ZERO).await;
        leader.send(0, 1);
        {
            let mut delayed = std::pin::pin!(next(&mut output));
            assert_eq!(delayed.as_mut().now_or_never(), None);
            leader.reading_nodes.send_replace(BTreeSet::from([FOLLOWER]));
            assert_eq!(delayed.await, (0, 1, Duration::ZERO));
        }
        leader.send(0, 2);
        assert_eq!(next(&mut output).await, (0, 2, Duration::ZERO));
    }
}
