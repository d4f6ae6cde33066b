//! Sends an entry to a region once: a learner fetches it from a member in its own region.
//!
//! ```text
//!  leader ──append with entries────▶ source      a voter, or else the learner with the lowest id
//!     │                                ▲ fetch
//!     └─────append with their ids──▶ learner
//! ```
//!
//! The learner puts the entries back into the append before Raft sees it, so its log and its
//! acknowledgements are the same as without forwarding. Two logs that have an entry with the same term
//! and index are equal up to that entry, so it is enough to check the id of the last one.
//!
//! A voter always gets whole appends, so no commit depends on a source. If a fetch fails, the learner
//! ends its stream of appends, and the leader sends it whole ones for a while. Neither gives up
//! while entries are moving from the leader to the source, because a second copy would share that link.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use openraft::EntryPayload;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::raft::AppendEntriesRequest;
use parking_lot::Mutex;
use protocol::JournalId;
use protocol::journal::JournalEntry;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

use super::network::{GroupRequest, GroupResponse, Transport};
use super::state_machine::StateMachineShared;
use super::types::{Entry, JournalTypes, LogId, entry_id, from_log_entry};
use crate::log::Log;
use crate::node::{RaftGroup, Regions};

/// How long a learner gets whole appends after a stream with forwarded entries has ended.
const PAUSE: Duration = Duration::from_secs(10);
/// How long the leader waits for flow control to let the entries go to the source.
const SEND_TIMEOUT: Duration = Duration::from_millis(500);
/// A fetch may take this long, and as long as its bytes need at 4 MB/s.
const FETCH_TIMEOUT: Duration = Duration::from_millis(250);
const FETCH_NANOS_PER_BYTE: u64 = 250;
/// How long the timeouts above can be extended for a slow link.
const TRANSIT_MAX: Duration = Duration::from_mins(2);
/// The number of appends whose entries a learner fetches at the same time.
pub(crate) const FETCHES_MAX: usize = 8;

type Append = AppendEntriesRequest<JournalTypes>;

/// The entries that the leader has left out of an append.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Omitted {
    source: u64,
    first: u64,
    last: LogId,
    bytes: u64,
}

impl Omitted {
    fn timeout(&self) -> Duration {
        FETCH_TIMEOUT + Duration::from_nanos(self.bytes.saturating_mul(FETCH_NANOS_PER_BYTE))
    }

    fn are(&self, entries: &[Entry]) -> bool {
        entries.first().is_some_and(|first| first.log_id.index == self.first)
            && entries.last().is_some_and(|last| last.log_id == self.last)
    }

    /// Gets the entries from the source.
    pub(crate) async fn fetch(
        self,
        transport: &dyn Transport,
        journal: JournalId,
    ) -> Option<Vec<Entry>> {
        let deadline = Instant::now() + TRANSIT_MAX;
        while Instant::now() < deadline {
            let asked_at = Instant::now();
            let fetched =
                transport.send(self.source, journal, GroupRequest::Fetch(self), self.timeout());
            let Ok(GroupResponse::Fetched(entries)) = fetched.await else { return None };
            let is_in_transit = entries.is_empty() && asked_at.elapsed() >= self.timeout() / 4;
            if !is_in_transit {
                metrics::counter!("quorate_journal_forwarded_bytes_total").increment(self.bytes);
                return self.are(&entries).then_some(entries);
            }
        }
        None
    }

    /// Reads the entries on the source, as soon as they have arrived. They need not be synced. If they
    /// are still in transit after half the timeout, the result is empty, and the learner asks again.
    pub(crate) async fn read(
        self,
        log: &Log,
        journal: JournalId,
        raft: &RaftGroup,
        transport: &dyn Transport,
    ) -> Option<Vec<Entry>> {
        let mut changes = raft.metrics();
        let mut arrived = pin!(async {
            while log.bounds(journal.0).1 < Some(entry_id(&self.last)) {
                changes.changed().await.ok()?;
            }
            Some(())
        });
        let is_in_transit = || {
            let leader = raft.metrics().borrow_watched().current_leader;
            leader.is_some_and(|leader| transport.is_moving(leader))
        };
        match timeout(self.timeout() / 2, &mut arrived).await {
            Ok(arrived) => arrived?,
            Err(_) if is_in_transit() => return Some(Vec::new()),
            Err(_) => timeout(self.timeout() / 2, arrived).await.ok()??,
        }
        let end = self.last.index.saturating_add(1);
        let read = log.read(journal.0, self.first, end, self.bytes).ok()?;
        read.into_iter().map(|entry| from_log_entry(entry).ok()).collect()
    }
}

/// The member from which `target` is to fetch its entries. `members` are those with an open stream.
fn choose_source(
    (leader, target): (u64, u64),
    regions: &Regions,
    members: impl Iterator<Item = u64>,
    is_voter: impl Fn(u64) -> bool,
) -> Option<u64> {
    let region = regions.get(&target).filter(|region| Some(*region) != regions.get(&leader))?;
    let near = members.filter(|node| regions.get(node) == Some(region)).chain([target]);
    near.min_by_key(|node| (!is_voter(*node), *node))
        .filter(|source| *source != target && !is_voter(target))
}

/// What the leader's streams of one journal know of each other.
pub(crate) struct Forwarding {
    node: u64,
    regions: watch::Receiver<Regions>,
    machine: Arc<StateMachineShared>,
    /// The last entry that each open stream has sent.
    sent: watch::Sender<BTreeMap<u64, LogId>>,
    paused_until: Mutex<BTreeMap<u64, Instant>>,
}

impl Forwarding {
    pub fn new(
        node: u64,
        regions: watch::Receiver<Regions>,
        machine: Arc<StateMachineShared>,
    ) -> Forwarding {
        let (sent, paused_until) = Default::default();
        Forwarding { node, regions, machine, sent, paused_until }
    }

    fn source_for(&self, target: u64) -> Option<u64> {
        let mut paused_until = self.paused_until.lock();
        paused_until.retain(|_, until| *until > Instant::now());
        if paused_until.contains_key(&target) {
            return None;
        }
        let (regions, sent) = (self.regions.borrow(), self.sent.borrow());
        let is_voter = |node| self.machine.is_voter(node);
        choose_source((self.node, target), &regions, sent.keys().copied(), is_voter)
    }

    /// Whether no commit and none of the `reading` nodes can be waiting for the appends to `target`.
    pub fn may_batch(&self, target: u64, reading: &BTreeSet<u64>) -> bool {
        let regions = self.regions.borrow();
        let remote_region =
            regions.get(&target).filter(|one| Some(*one) != regions.get(&self.node));
        let may_fetch = |node| remote_region.is_some_and(|one| regions.get(node) == Some(one));
        !self.machine.is_voter(target)
            && !reading.contains(&target)
            && !reading.iter().any(may_fetch)
    }

    fn pause(&self, target: u64) {
        self.paused_until.lock().insert(target, Instant::now() + PAUSE);
    }
}

/// The leader's stream of appends to one member.
pub(crate) struct Outgoing {
    forwarding: Arc<Forwarding>,
    transport: Arc<dyn Transport>,
    target: u64,
    has_omitted: bool,
}

impl Outgoing {
    pub fn new(
        forwarding: Arc<Forwarding>,
        transport: Arc<dyn Transport>,
        target: u64,
    ) -> Outgoing {
        Outgoing { forwarding, transport, target, has_omitted: false }
    }

    /// Waits until the entries up to `last` have been sent to `source`. Returns false if its stream has
    /// ended or stalled.
    async fn until_sent(&self, source: u64, last: LogId) -> bool {
        let (mut sent, deadline) = (self.forwarding.sent.subscribe(), Instant::now() + TRANSIT_MAX);
        loop {
            let has_left = sent.wait_for(|sent| sent.get(&source).is_none_or(|sent| *sent >= last));
            match timeout(SEND_TIMEOUT, has_left).await {
                Ok(sent) => return sent.is_ok_and(|sent| sent.contains_key(&source)),
                Err(_) if self.transport.is_moving(source) && Instant::now() < deadline => {}
                Err(_) => return false,
            }
        }
    }

    /// Removes the entries from `append` if they have rows, and are on their way to a source.
    pub async fn omit(&mut self, append: &mut Append) -> Option<Omitted> {
        let proposals = append.entries.iter().filter_map(|entry| match &entry.payload {
            EntryPayload::Normal(proposal) => Some(proposal),
            EntryPayload::Blank | EntryPayload::Membership(_) => None,
        });
        // Raft's own entries are rare, and their size is not known here.
        let is_worthwhile = proposals.clone().count() == append.entries.len()
            && proposals.clone().any(|one| matches!(*one.entry, JournalEntry::Transactions(_)));
        let bytes = proposals.map(|one| one.encoded.len() as u64).sum();
        let (first, last) = (append.entries.first()?.log_id.index, append.entries.last()?.log_id);
        let source = self.forwarding.source_for(self.target).filter(|_| is_worthwhile)?;
        // A source that is catching up must not delay the learner.
        if self.forwarding.sent.borrow().get(&source).copied() < append.prev_log_id {
            return None;
        }
        if !self.until_sent(source, last).await {
            self.forwarding.pause(self.target);
            return None;
        }
        self.has_omitted = true;
        append.entries.clear();
        Some(Omitted { source, first, last, bytes })
    }

    /// Records that the entries up to `last` have been sent.
    pub fn note_sent(&self, last: LogId) {
        self.forwarding.sent.send_if_modified(|sent| sent.insert(self.target, last) != Some(last));
    }
}

impl Drop for Outgoing {
    fn drop(&mut self) {
        self.forwarding.sent.send_if_modified(|sent| sent.remove(&self.target).is_some());
        if self.has_omitted {
            self.forwarding.pause(self.target);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_learner_outside_the_leaders_region_gets_a_source() {
        let names = ["east", "east", "west", "west", "west", "west", "south", "south"];
        let regions: Regions = (1..).zip(names.map(str::to_owned)).collect();
        let source = |target, closed: &[u64]| {
            let open = (2..=8).filter(|node| !closed.contains(node));
            choose_source((1, target), &regions, open, |node| [1, 5, 6].contains(&node))
        };
        let all: Vec<_> = (2..=9).map(|target| source(target, &[])).collect();
        assert_eq!(all, [None, Some(5), Some(5), None, None, None, Some(7), None]);
        assert_eq!(source(4, &[5]), Some(6));
        assert_eq!((source(3, &[5, 6]), source(4, &[5, 6])), (None, Some(3)));
    }

    #[test]
    fn fetched_entries_must_begin_and_end_as_the_omitted_ones() {
        let omitted = Omitted { source: 2, first: 7, last: LogId::new_term_index(3, 8), bytes: 9 };
        assert_eq!(postcard::to_vec(&omitted).expect("encodes"), [2, 7, 3, 8, 9]);
        let accepts = |ids: &[(u64, u64)]| {
            let entries = ids.iter().map(|(term, index)| Entry {
                log_id: LogId::new_term_index(*term, *index),
                payload: EntryPayload::Blank,
            });
            omitted.are(&entries.collect::<Vec<_>>())
        };
        assert!(accepts(&[(2, 7), (3, 8)]));
        for wrong in [&[][..], &[(3, 8)], &[(3, 7)], &[(2, 7), (2, 8)], &[(2, 7), (4, 8)]] {
            assert!(!accepts(wrong), "{wrong:?}");
        }
    }
}
