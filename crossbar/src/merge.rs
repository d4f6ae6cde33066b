//! The merge of all journals into one history: a state machine without I/O. A journal is *complete*
//! up to a timestamp once all of its commits up to that timestamp have been delivered.
//!
//! | input | effect |
//! | --- | --- |
//! | entry with transactions | buffered; its journal is complete up to the last `tau_commit` |
//! | ceiling entry | only advances the position |
//! | closed timestamp | its journal is complete up to `up_to`, once position `after` is delivered |
//! | closed timestamp that the leader pushed without a request | as above, once the journal is also complete up to `in_flight_up_to`, the last commit that was still being appended |
//!
//! [`Merge::release`] returns the transactions up to the timestamp at which all journals are
//! complete.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use protocol::adjudication::{ClosedTimestamp, PushedClosedTimestamp};
use protocol::delivery::{DeliveredTransaction, Delivery};
use protocol::journal::{JournalEntry, Position};
use protocol::transaction::DecidedTransaction;
use protocol::{JournalId, Timestamp};

/// The limit on closed timestamps that wait for journal entries to arrive. It applies separately to
/// each journal's `closed` and `pushed` queues. A full queue drops its earliest timestamp, because
/// a later one implies it.
const MAX_WAITING_CLOSED_TIMESTAMPS: usize = 64;

/// A journal or an adjudicator has broken its contract. The merge cannot continue.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MergeError {
    /// An entry or a closed timestamp of a journal that is not part of the merge.
    #[error("unknown journal {journal}")]
    UnknownJournal { journal: JournalId },
    /// A journal delivered an entry whose position is not above the previous entry's.
    #[error("journal {journal} delivered position {} after {}", position.0, last.0)]
    OutOfOrder { journal: JournalId, last: Position, position: Position },
    /// A journal delivered a commit too late. The commit is at or below `complete`, the timestamp
    /// up to which the journal was believed to have delivered all its commits.
    #[error(
        "journal {journal} delivered a commit at {tau_commit} but was complete up to {complete}"
    )]
    CommitBelowComplete { journal: JournalId, complete: Timestamp, tau_commit: Timestamp },
}

/// The merge's state for one journal.
#[derive(Debug)]
struct JournalQueue {
    /// The entries that still have transactions to release to storage, in position order.
    entries: VecDeque<(Position, Arc<JournalEntry>)>,
    /// How many transactions of the first entry in `entries` have already been passed on to
    /// storage.
    released_of_first: usize,
    /// The position of the last entry received from this journal.
    delivered: Position,
    /// The position of the last entry whose transactions have all been released to storage.
    released: Position,
    /// No commit at or below this timestamp will arrive.
    complete: Timestamp,
    /// Closed timestamps that cannot be used yet. Each one waits for the journal entry at its
    /// `after` position to arrive.
    closed: VecDeque<ClosedTimestamp>,
    /// Closed timestamps that the adjudicator sent without a request. Each one waits here until the
    /// commits that were being appended when it was sent have arrived. Ordered by
    /// `in_flight_up_to`.
    pushed: VecDeque<PushedClosedTimestamp>,
    /// Bytes of the entries dropped since the last [`Merge::take_freed_bytes`].
    freed_bytes: usize,
    /// The initial watermark. Commits at or below it were applied before a restart.
    started_at: Timestamp,
}

impl JournalQueue {
    fn new(released: Position, complete: Timestamp) -> JournalQueue {
        JournalQueue {
            entries: VecDeque::new(),
            released_of_first: 0,
            delivered: released,
            released,
            complete,
            closed: VecDeque::new(),
            pushed: VecDeque::new(),
            freed_bytes: 0,
            started_at: complete,
        }
    }

    /// The first buffered transaction that has not been released to storage yet.
    fn head(&self) -> Option<&DecidedTransaction> {
        transactions(&self.entries.front()?.1).get(self.released_of_first)
    }

    /// Drops the entries at the front of the queue whose transactions have all been released to
    /// storage.
    fn trim(&mut self) {
        while let Some((position, entry)) = self.entries.front() {
            if self.released_of_first < transactions(entry).len() {
                return;
            }
            assert!(*position > self.released, "entries are released in position order");
            self.released = *position;
            self.released_of_first = 0;
            self.freed_bytes += size_of_entry(entry);
            self.entries.pop_front();
        }
        self.released = self.delivered;
    }

    fn apply_due_closed_timestamps(&mut self) {
        while let Some(closed) = self.closed.front() {
            if closed.after > self.delivered {
                return;
            }
            self.complete = self.complete.max(closed.up_to);
            self.closed.pop_front();
        }
        while let Some(PushedClosedTimestamp { closed, in_flight_up_to }) = self.pushed.front() {
            if closed.after > self.delivered || *in_flight_up_to > self.complete {
                return;
            }
            self.complete = self.complete.max(closed.up_to);
            self.pushed.pop_front();
        }
    }

    /// The highest timestamp that this journal has closed. It includes the closed timestamps that
    /// are still waiting in `closed` for their journal entries to arrive.
    fn closed_up_to(&self) -> Timestamp {
        self.closed.iter().fold(self.complete, |most, closed| most.max(closed.up_to))
    }
}

fn transactions(entry: &JournalEntry) -> &[DecidedTransaction] {
    match entry {
        JournalEntry::Transactions(all) => all,
        JournalEntry::Ceiling(_) => &[],
    }
}

/// The number of bytes that a buffered entry counts for against the crossbar's back-pressure limit.
pub(crate) fn size_of_entry(entry: &JournalEntry) -> usize {
    const PER_TRANSACTION: usize = 64;
    const PER_WRITE: usize = 64;
    match entry {
        JournalEntry::Ceiling(_) => PER_TRANSACTION,
        JournalEntry::Transactions(all) => {
            all.iter().map(|one| PER_TRANSACTION + PER_WRITE * one.keys() + one.size_bytes()).sum()
        }
    }
}

/// The merge of all journals.
#[derive(Debug)]
pub struct Merge {
    queues: BTreeMap<JournalId, JournalQueue>,
    watermark: Timestamp,
    buffered: usize,
}

impl Merge {
    /// Creates a merge that continues from what storage has already applied: all commits up to
    /// `watermark`, and each journal up to its position in `journals`.
    pub fn new(journals: &BTreeMap<JournalId, Position>, watermark: Timestamp) -> Merge {
        let queues = journals
            .iter()
            .map(|(journal, position)| (*journal, JournalQueue::new(*position, watermark)))
            .collect();
        Merge { queues, watermark, buffered: 0 }
    }

    pub fn watermark(&self) -> Timestamp {
        self.watermark
    }

    /// The number of transactions that journals have delivered but the merge has not yet released
    /// to storage.
    pub fn buffered(&self) -> usize {
        self.buffered
    }

    /// For each journal, the size of the entries whose transactions have all been passed on to
    /// storage since the last call. Sizes are measured by [`size_of_entry`].
    pub fn take_freed_bytes(&mut self) -> impl Iterator<Item = (JournalId, usize)> + '_ {
        let freed = self.queues.iter_mut().filter(|(_, queue)| queue.freed_bytes > 0);
        freed.map(|(journal, queue)| (*journal, std::mem::take(&mut queue.freed_bytes)))
    }

    /// The highest buffered commit timestamp, or the watermark if there is none.
    pub fn newest(&self) -> Timestamp {
        let newest = self.queues.values().filter_map(|queue| {
            // Search backwards, because the last entry may record only the adjudicator's ceiling
            // and hold no transactions.
            let last = queue.entries.iter().rev().find_map(|(_, entry)| transactions(entry).last());
            last.map(|last| last.tau_commit)
        });
        newest.max().unwrap_or(self.watermark).max(self.watermark)
    }

    /// The journals that have not closed `tau`.
    pub fn behind(&self, tau: Timestamp) -> impl Iterator<Item = JournalId> + '_ {
        self.queues
            .iter()
            .filter(move |(_, queue)| queue.closed_up_to() < tau)
            .map(|(journal, _)| *journal)
    }

    /// Whether the journal has closed `tau`.
    pub fn has_closed(&self, journal: JournalId, tau: Timestamp) -> bool {
        self.queues.get(&journal).is_some_and(|queue| queue.closed_up_to() >= tau)
    }

    /// Adds the next entry of a journal.
    pub fn deliver(
        &mut self,
        journal: JournalId,
        position: Position,
        entry: Arc<JournalEntry>,
    ) -> Result<(), MergeError> {
        let queue = self.queues.get_mut(&journal).ok_or(MergeError::UnknownJournal { journal })?;
        if position <= queue.delivered {
            return Err(MergeError::OutOfOrder { journal, last: queue.delivered, position });
        }
        let all = transactions(&entry);
        // Skip the transactions at or below the merge's starting watermark, because storage has
        // already applied them. They are delivered again if the starting position lags behind that
        // watermark, for example because storage had applied only part of an entry before a
        // restart.
        let skipped = all.iter().take_while(|one| one.tau_commit <= queue.started_at).count();
        let mut last = queue.complete;
        for one in &all[skipped..] {
            if one.tau_commit <= last {
                return Err(MergeError::CommitBelowComplete {
                    journal,
                    complete: last,
                    tau_commit: one.tau_commit,
                });
            }
            last = one.tau_commit;
        }
        queue.complete = last;
        queue.delivered = position;
        self.buffered += all.len() - skipped;
        if skipped < all.len() || !queue.entries.is_empty() {
            if queue.entries.is_empty() {
                queue.released_of_first = skipped;
            }
            queue.entries.push_back((position, entry));
        } else {
            queue.freed_bytes += size_of_entry(&entry);
        }
        queue.trim();
        queue.apply_due_closed_timestamps();
        Ok(())
    }

    /// Adds a closed timestamp that an adjudicator sent in reply to a request.
    pub fn close(&mut self, closed: ClosedTimestamp) -> Result<(), MergeError> {
        let journal = closed.journal;
        let queue = self.queues.get_mut(&journal).ok_or(MergeError::UnknownJournal { journal })?;
        if closed.after <= queue.delivered {
            queue.complete = queue.complete.max(closed.up_to);
        } else if queue.closed.back().is_some_and(|last| last.after >= closed.after) {
            // This closed timestamp arrived out of order. Keep it, because it may take effect
            // sooner than some that are already queued. The queue stays sorted by the journal
            // position `after` that each one waits for.
            let place = queue.closed.partition_point(|other| other.after <= closed.after);
            queue.closed.insert(place, closed);
        } else {
            queue.closed.push_back(closed);
        }
        debug_assert!(
            queue.closed.iter().is_sorted_by_key(|closed| closed.after),
            "closed timestamps wait in position order"
        );
        if queue.closed.len() > MAX_WAITING_CLOSED_TIMESTAMPS {
            // Drop the earliest closed timestamp, because a later one implies it.
            queue.closed.pop_front();
        }
        Ok(())
    }

    /// Adds a closed timestamp that an adjudicator sent while some of its appends were still in
    /// flight. The timestamp takes effect only once the journal is complete up to
    /// `in_flight_up_to`, which shows that those appends have arrived. Other closed timestamps also
    /// make the journal complete up to a later time. They cannot meet this condition too early,
    /// because none of them takes effect before the commits that it covers are durable.
    pub fn close_pushed(&mut self, pushed: PushedClosedTimestamp) -> Result<(), MergeError> {
        let journal = pushed.closed.journal;
        let queue = self.queues.get_mut(&journal).ok_or(MergeError::UnknownJournal { journal })?;
        let place =
            queue.pushed.partition_point(|other| other.in_flight_up_to <= pushed.in_flight_up_to);
        queue.pushed.insert(place, pushed);
        if queue.pushed.len() > MAX_WAITING_CLOSED_TIMESTAMPS {
            queue.pushed.pop_front();
        }
        queue.apply_due_closed_timestamps();
        Ok(())
    }

    /// Advances the watermark and returns the transactions up to it; `None` if it cannot advance.
    pub fn release(&mut self) -> Option<Delivery> {
        let watermark = self.queues.values().map(|queue| queue.complete).min()?;
        assert!(watermark >= self.watermark, "every journal is complete up to the watermark");
        if watermark <= self.watermark {
            return None;
        }
        let mut released = Vec::new();
        for (journal, queue) in &mut self.queues {
            while queue.head().is_some_and(|head| head.tau_commit <= watermark) {
                let (_, entry) = queue.entries.front().expect("there is a head");
                let index = queue.released_of_first;
                released.extend(DeliveredTransaction::new(*journal, entry.clone(), index));
                queue.released_of_first += 1;
                queue.trim();
            }
            assert!(
                queue.entries.front().is_none_or(|(position, _)| *position > queue.released),
                "a journal's position does not pass an entry that is still buffered"
            );
        }
        // Journals are visited in id order and the sort is stable, so ties are ordered by journal.
        released.sort_by_key(|one| one.tau_commit);
        debug_assert!(
            released.first().is_none_or(|first| first.tau_commit > self.watermark),
            "no commit is released at or below an earlier watermark"
        );
        self.buffered -= released.len();
        self.watermark = watermark;
        Some(Delivery { transactions: released, watermark, positions: self.positions() })
    }

    fn positions(&self) -> Vec<(JournalId, Position)> {
        self.queues.iter().map(|(journal, queue)| (*journal, queue.released)).collect()
    }
}

#[cfg(test)]
mod tests;
