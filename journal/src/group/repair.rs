//! Fetches the entries that one journal's log [lacks](crate::log::holes), from any node that has them.
//!
//! | the log | is repaired by |
//! | --- | --- |
//! | has a hole | a copy from this node's cache or from a peer, while Raft runs |
//! | ends too early | the leader's appends |
//! | ends too early, and there is no leader | copies of what is not kept; the node then restarts with the whole log |
//! | lacks entries in doubt that a peer only keeps, and there is no leader | the same |
//!
//! The longer log is the one that this node had, or a part of a peer's. It is a prefix of the log of the
//! leader that wrote its last entry, which is all that an election requires.
//!
//! Two things end the wait for an entry that nobody has:
//!
//! - Missing entries that no majority has ever held were not committed. They are given up once all nodes
//!   have answered, and none of them leads.
//! - A hole that blocks replication or storage is [abandoned](crate::Node::abandoned). The log is then
//!   trimmed past it, but only if whoever needs it can copy the rows instead.
//!
//! Example: A and B commit entries 1 to 300 while C is down. A loses entry 10, and B entry 20. Neither
//! campaigns or votes for C. A fetches 10 from B's log, and B fetches 20 from A's kept entries.
//!
//! Upholds: D1, R1

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::future::join_all;
use openraft::async_runtime::watch::WatchReceiver;
use protocol::JournalId;
use serde::{Deserialize, Serialize};
use tokio::sync::{oneshot, watch};
use tokio::time::{Instant, sleep};

use super::network::{GroupRequest, GroupResponse, Transport};
use super::state_machine::StateMachineShared;
use super::types::from_log_entry;
use crate::Mutation;
use crate::error::LogFailure;
use crate::log::holes::{COPIES_MAX, EntryCopy};
use crate::log::{EntryId, Log, LogEntry};
use crate::node::RaftGroup;

/// The pause after a round doubles between these limits.
const PAUSE_MIN: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(1);
const STATUS_TIMEOUT: Duration = Duration::from_secs(1);
/// One entry can have hundreds of MB.
const FETCH_TIMEOUT: Duration = Duration::from_secs(60);
/// How long a short log waits for a leader, which repairs it without a restart.
const LEADER_WAIT: Duration = Duration::from_secs(3);
/// How long a damaged peer gets to complete its own log, before this node fetches the entries that it keeps.
const PEER_WAIT: Duration = Duration::from_secs(6);
/// How long a hole may block anything while a member that may have it is absent.
const BLOCKED_MAX: Duration = Duration::from_secs(30);
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// How far one node's log reaches.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct LogStatus {
    pub(super) last: Option<EntryId>,
    /// The last entry that the node may have acknowledged.
    pub(super) claimed: Option<EntryId>,
    /// The last entry in doubt that the node has heard of, and still hopes to fetch. An old copy may have acknowledged it.
    awaited: Option<EntryId>,
    /// The ends of the runs of intact entries that are not connected to the log.
    kept: Vec<EntryId>,
    is_leader: bool,
    /// The voters of the log's latest configuration: two sets if it is joint.
    voters: Vec<BTreeSet<u64>>,
    pub(super) committed: Option<EntryId>,
}

impl LogStatus {
    pub(crate) fn of(raft: &RaftGroup, log: &Log, journal: JournalId) -> LogStatus {
        let missing = log.missing(journal.0).and_then(|missing| missing.up_to());
        let (last, metrics) = (log.bounds(journal.0).1, raft.server_metrics());
        let metrics = metrics.borrow_watched();
        LogStatus {
            last,
            claimed: last.max(missing),
            awaited: log.sought(journal.0).filter(|_| !Mutation::OverlookKeptEntries.is_active()),
            kept: log.kept_ends(journal.0),
            is_leader: metrics.state.is_leader(),
            voters: metrics.membership_config.membership().get_joint_config().clone(),
            committed: log.committed(journal.0),
        }
    }
}

/// The end of the longest log, if no later entry can be committed. `all` has every node's status.
fn committed_bound(all: &BTreeMap<u64, LogStatus>) -> Option<EntryId> {
    let longest = all.values().max_by_key(|status| status.last)?;
    let may_be_committed = |voters: &BTreeSet<u64>| {
        let has_more =
            |node: &&u64| all.get(*node).is_none_or(|it| it.claimed.max(it.awaited) > longest.last);
        voters.iter().filter(has_more).count() * 2 > voters.len()
            && !Mutation::GiveUpLostEntries.is_active()
    };
    let is_bound = !longest.voters.is_empty() && !longest.voters.iter().any(may_be_committed);
    longest.last.filter(|_| is_bound && !Mutation::WaitForUncommitted.is_active())
}

/// The result of the last search for a journal's holes.
#[derive(Clone, Copy, Default)]
pub(crate) struct Search {
    pub round: u64,
    /// Whether every member has answered, so that the remaining holes are lost.
    pub is_exhausted: bool,
    /// The last hole that was known when such a search began.
    pub last_lost: Option<u64>,
}

pub(crate) struct Repair {
    pub raft: RaftGroup,
    pub log: Log,
    pub journal: JournalId,
    pub transport: Arc<dyn Transport>,
    pub machine: Arc<StateMachineShared>,
    /// The nodes that can be voters, which a short log may not list.
    pub peers: Vec<u64>,
    pub search: watch::Sender<Search>,
    /// Whether the kept entries have grown since the start.
    pub has_fetched: AtomicBool,
}

/// What the rounds of one repair remember.
struct Progress {
    leader_seen: Instant,
    /// The hole that blocks something, with the first and the last time of that.
    blocked: Option<(u64, Instant, Instant)>,
    warned: Option<Instant>,
    /// Whether a restart would find more than the last start did.
    has_news: bool,
    last: Option<EntryId>,
}

/// The result of a search for the entries that connect a later one to the log.
#[derive(Default)]
struct Fetched {
    is_complete: bool,
    has_failure: bool,
}

/// Whether the entries that lead to a later one can be fetched.
enum Chain {
    /// With the copies that replace entries of this node's log, in their order.
    Whole(Vec<EntryCopy>),
    Broken,
    /// A peer has not answered.
    Unknown,
}

impl Repair {
    pub async fn run(self: Arc<Self>, mut closing: watch::Receiver<bool>) {
        let _guard = self.log.stop_on_panic("the repair of a journal");
        let repairs = async {
            loop {
                let found = self.log.shared.damage_found.notified();
                self.repair().await;
                found.await;
            }
        };
        tokio::select! {
            biased;
            _ = closing.wait_for(|is_closing| *is_closing) => {}
            () = repairs => {}
        }
    }

    fn is_short(&self) -> bool {
        self.log.missing(self.journal.0).is_some_and(|missing| missing.is_damage)
    }

    /// Runs until the log is complete.
    async fn repair(&self) {
        let (log, group, mut pause) = (&self.log, self.journal.0, PAUSE_MIN);
        let (leader_seen, last) = (Instant::now(), log.bounds(group).1);
        let mut progress =
            Progress { leader_seen, blocked: None, warned: None, has_news: false, last };
        while (self.is_short() || !log.holes(group, 0, 1).is_empty()) && log.refusal().is_none() {
            self.round(&mut progress).await;
            sleep(pause).await;
            pause = PAUSE_MAX.min(pause * 2);
        }
        // A reader may be waiting for a hole that has been trimmed.
        self.search.send_modify(|it| *it = Search { round: it.round + 2, ..Search::default() });
        self.machine.abandon(None);
    }

    async fn round(&self, progress: &mut Progress) {
        let own = *self.raft.node_id();
        let config = self.raft.server_metrics().borrow_watched().membership_config.clone();
        let members: BTreeSet<u64> = config.nodes().map(|(node, _)| *node).collect();
        let mut peers: BTreeSet<u64> = members.iter().chain(&self.peers).copied().collect();
        peers.remove(&own);
        let answers = join_all(peers.iter().map(|node| self.ask(*node))).await;
        let mut answers: BTreeMap<u64, LogStatus> = answers.into_iter().flatten().collect();
        let sources: Vec<u64> = answers.keys().copied().collect();
        let last_hole = self.log.last_hole(self.journal.0);
        let is_exhausted = self.fill_holes(&sources).await
            && members.iter().all(|node| *node == own || answers.contains_key(node));
        let last_lost = last_hole.filter(|_| is_exhausted);
        self.search.send_modify(|it| *it = Search { round: it.round + 1, is_exhausted, last_lost });
        self.review_holes(is_exhausted, progress);
        if answers.values().any(|status| status.is_leader) {
            progress.leader_seen = Instant::now();
        }
        if !self.is_short() || progress.leader_seen.elapsed() < LEADER_WAIT {
            return;
        }
        // This comes first, because an old copy that no peer has told does not claim its commits.
        if self.connect_kept(&sources, progress).await && progress.has_news {
            return self.restart("has fetched the entries that its log lacked");
        }
        if answers.len() == peers.len() {
            answers.insert(own, LogStatus::of(&self.raft, &self.log, self.journal));
            if let Some(bound) = committed_bound(&answers) {
                self.log.limit_missing(self.journal.0, bound);
            }
        }
    }

    fn restart(&self, reason: &'static str) {
        self.log.stop(LogFailure::Restart { journal: self.journal.0, reason });
    }

    async fn ask(&self, node: u64) -> Option<(u64, LogStatus)> {
        let sent = self.transport.send(node, self.journal, GroupRequest::Status, STATUS_TIMEOUT);
        let Ok(GroupResponse::Status(status)) = sent.await else { return None };
        Some((node, status))
    }

    /// What `node` has of the entries `ids`. `None` if it does not answer.
    async fn request(&self, node: u64, ids: Vec<EntryId>) -> Option<Vec<EntryCopy>> {
        let asked: BTreeSet<EntryId> = ids.iter().copied().collect();
        let mut copies = if node == *self.raft.node_id() {
            self.log.copies(self.journal.0, &ids)
        } else {
            let request = GroupRequest::Copies(ids);
            let sent = self.transport.send(node, self.journal, request, FETCH_TIMEOUT);
            let silence = async {
                sleep(PAUSE_MAX).await;
                while self.ask(node).await.is_some() {
                    sleep(PAUSE_MAX).await;
                }
            };
            let answer = tokio::select! {
                biased;
                answer = sent => answer.ok()?,
                () = silence => return None,
            };
            let GroupResponse::Copies(copies) = answer else { return None };
            copies
        };
        copies.retain(|copy| asked.contains(&copy.id) && is_valid(copy));
        Some(copies)
    }

    /// Stores what `node` has of the entries `ids`, and returns whether any of it is new. `None` if that
    /// fails. See [`Log::add_copies`] for `end`.
    async fn copy(
        &self,
        node: u64,
        ids: Vec<EntryId>,
        end: Option<Option<EntryId>>,
    ) -> Option<bool> {
        self.store(self.request(node, ids).await?, end).await
    }

    async fn store(&self, copies: Vec<EntryCopy>, end: Option<Option<EntryId>>) -> Option<bool> {
        let sizes = copies.iter().filter_map(|copy| Some(copy.payload.as_ref()?.len()));
        let sizes: Vec<usize> = sizes.collect();
        let _reserved = match sizes.is_empty() {
            true => None,
            false => Some(self.log.reserve_together(sizes).await.ok()?),
        };
        let (sender, written) = oneshot::channel();
        let done = Box::new(move |result| drop(sender.send(result)));
        if !self.log.add_copies(self.journal.0, copies, end, done) {
            return Some(false);
        }
        written.await.ok()?.ok().map(|()| true)
    }

    /// Asks every source for every hole. Returns whether all have answered.
    async fn fill_holes(&self, sources: &[u64]) -> bool {
        let (group, mut have_answered) = (self.journal.0, true);
        for &node in [self.raft.node_id()].into_iter().chain(sources) {
            let mut from = 0;
            loop {
                let holes = self.log.holes(group, from, COPIES_MAX);
                let Some(&last) = holes.last().filter(|_| !Mutation::LeaveHoles.is_active()) else {
                    break;
                };
                match self.copy(node, holes, None).await {
                    Some(true) => {
                        tracing::warn!(journal = group, from = node, "replaced damaged entries")
                    }
                    Some(false) => from = last.index + 1,
                    None => {
                        have_answered = false;
                        break;
                    }
                }
            }
        }
        have_answered
    }

    /// Reports the remaining holes, and gives up one that blocks replication or storage.
    fn review_holes(&self, is_exhausted: bool, progress: &mut Progress) {
        let (log, journal, now) = (&self.log, self.journal, Instant::now());
        if let Some(first) = log.holes(journal.0, 0, 1).pop()
            && progress.warned.is_none_or(|warned| now - warned >= WARNING_INTERVAL)
        {
            progress.warned = Some(now);
            tracing::warn!(
                %journal, first.term, first.index,
                "no running node has an intact copy of a damaged WAL entry"
            );
        }
        let is_current = |(index, _, seen): &(u64, Instant, Instant)| {
            log.is_hole(journal.0, *index) && now - *seen < BLOCKED_MAX
        };
        progress.blocked = progress.blocked.filter(is_current);
        // A hole that has appeared during this round has not been searched for.
        let was_blocked = progress.blocked;
        if let Some(index) = log.take_blocked(journal.0) {
            let (last, since, _) = was_blocked.unwrap_or((index, now, now));
            progress.blocked = Some((last.max(index), since, now));
        }
        let is_lost =
            |(_, since, _): &(u64, Instant, Instant)| is_exhausted || now - *since >= BLOCKED_MAX;
        if !self.machine.abandon(was_blocked.filter(is_lost).map(|(index, ..)| index)) {
            // The entry may be uncommitted. Recovery ends the log before it.
            self.restart("cannot read an entry that it has not applied");
        }
    }

    /// Fetches what connects the last missing entry to the log. Returns whether all of it is here.
    async fn connect_kept(&self, sources: &[u64], progress: &mut Progress) -> bool {
        let (log, group) = (&self.log, self.journal.0);
        let (end, term) = (log.bounds(group).1, log.vote(group).map_or(0, |vote| vote.term));
        progress.has_news |= end != progress.last;
        let target = log.missing(group).and_then(|missing| missing.up_to());
        // A doubt about a whole term names no entry.
        let target = target.filter(|id| id.index != u64::MAX && id.term <= term);
        let Some(target) = target.filter(|_| !Mutation::WaitForLeader.is_active()) else {
            return false;
        };
        let fetched = self.fetch(target, (end, 0), sources).await;
        progress.has_news |= self.has_fetched.load(Ordering::Relaxed);
        fetched.is_complete
    }

    /// Searches for an entry that `reporters` have named, and that no log of `voters` has. If the peers' entries
    /// extend this node's log, it restarts with them. Otherwise it lets the reporters give them up.
    pub async fn fetch_from_peers(
        &self,
        voters: &BTreeSet<u64>,
        reporters: &[u64],
        waiting_since: &mut Option<Instant>,
    ) {
        if waiting_since.get_or_insert_with(Instant::now).elapsed() < PEER_WAIT {
            return;
        }
        let (log, group) = (&self.log, self.journal.0);
        let Some(doubt) = log.sought(group) else { return };
        let peers: BTreeSet<u64> = voters.iter().chain(&self.peers).copied().collect();
        let answers = join_all(peers.iter().map(|node| self.ask(*node))).await;
        let answers: BTreeMap<u64, LogStatus> = answers.into_iter().flatten().collect();
        let end = log.bounds(group).1;
        let lasts = voters.iter().filter_map(|voter| Some(answers.get(voter)?.last));
        let longest = lasts.fold(end, Ord::max);
        if longest >= Some(doubt)
            || answers.values().any(|status| status.is_leader)
            || !reporters.iter().all(|node| answers.contains_key(node))
        {
            return;
        }
        let ends = answers.values().flat_map(|status| status.kept.iter().chain(&status.last));
        let ends = ends.map(|id| doubt.min(*id)).filter(|id| Some(*id) > longest);
        let sources = Vec::from_iter(answers.keys().copied());
        for target in BTreeSet::from_iter(ends).into_iter().rev() {
            let has_failure = match self.find_chain(target, end, &sources).await {
                Chain::Broken => false,
                Chain::Unknown => true,
                Chain::Whole(replacing) => self.adopt(target, end, replacing, &sources).await,
            };
            if has_failure {
                *waiting_since = None;
            }
            if has_failure || log.refusal().is_some() {
                return;
            }
        }
        log.note_searched(group, doubt);
    }

    /// Fetches the entries up to `target`, and restarts with them. Returns whether it is worth another try.
    async fn adopt(
        &self,
        target: EntryId,
        end: Option<EntryId>,
        replacing: Vec<EntryCopy>,
        sources: &[u64],
    ) -> bool {
        let first = end.map_or(0, |end| end.index + 1);
        let fetched = self.fetch(target, (end, first), sources).await;
        if fetched.has_failure {
            return true;
        }
        // These copies hide this node's own entries at the next start, so Raft must not commit those now.
        let Some(has_replaced) = self.store(replacing, Some(end)).await else { return true };
        if has_replaced || fetched.is_complete && self.has_fetched.load(Ordering::Relaxed) {
            self.restart("has fetched the entries that its log lacked");
        }
        self.log.bounds(self.journal.0).1 != end
    }

    /// Whether this node and `sources` together have all entries from the log, which ends with `end`, up
    /// to `target`. Stores nothing.
    async fn find_chain(&self, target: EntryId, end: Option<EntryId>, sources: &[u64]) -> Chain {
        let (mut found, mut replacing) = (BTreeMap::<EntryId, EntryCopy>::new(), Vec::new());
        let is_linked = |found: &BTreeMap<_, EntryCopy>, id: EntryId| {
            let follows = found.contains_key(&EntryId { index: id.index.wrapping_sub(1), ..id });
            let copy = found.get(&id).filter(|copy| copy.payload.is_some());
            copy.is_some_and(|copy| follows || copy.previous_term.is_some())
        };
        let mut next = Some(target);
        while let Some(id) = next {
            match self.log.can_continue(self.journal.0, id) {
                Some(false) => {}
                Some(true) => break,
                None => return Chain::Broken,
            }
            for &node in [self.raft.node_id()].into_iter().chain(sources) {
                if is_linked(&found, id) {
                    break;
                }
                let ids = (0..=id.index).rev().map(|index| EntryId { index, ..id });
                let Some(copies) = self.request(node, ids.take(COPIES_MAX).collect()).await else {
                    return Chain::Unknown;
                };
                for copy in copies {
                    let known = found.entry(copy.id).or_insert_with(|| copy.clone());
                    known.previous_term = known.previous_term.or(copy.previous_term);
                    known.payload = known.payload.take().or(copy.payload);
                }
            }
            let Some(copy) = found.remove(&id).filter(|copy| copy.payload.is_some()) else {
                return Chain::Broken;
            };
            let term = copy.previous_term.unwrap_or(id.term);
            next = id.index.checked_sub(1).map(|index| EntryId { term, index });
            replacing.extend(end.is_some_and(|end| id.index <= end.index).then_some(copy));
        }
        // A torn write then leaves a prefix of the other log.
        replacing.reverse();
        Chain::Whole(replacing)
    }

    /// Keeps the entries between `end` and `target`, as far as `sources` have them, from index `first` on.
    async fn fetch(
        &self,
        target: EntryId,
        (end, first): (Option<EntryId>, u64),
        sources: &[u64],
    ) -> Fetched {
        let (log, group, mut fetched) = (&self.log, self.journal.0, Fetched::default());
        // Each source is asked again after any other has supplied something.
        let mut in_vain = 0;
        for &node in sources.iter().cycle() {
            let mut wanted = log.wanted_for(group, target).unwrap_or_default();
            wanted.retain(|id| id.index >= first);
            if wanted.is_empty() || in_vain == sources.len() {
                break;
            }
            let copied = self.copy(node, wanted, Some(end)).await;
            let is_new = copied == Some(true);
            self.has_fetched.fetch_or(is_new, Ordering::Relaxed);
            fetched.has_failure |= copied.is_none();
            in_vain = if is_new { 0 } else { in_vain + 1 };
        }
        let has_moved = log.bounds(group).1 != end;
        fetched.has_failure |= has_moved;
        fetched.is_complete =
            !has_moved && log.wanted_for(group, target).is_some_and(|it| it.is_empty());
        fetched
    }
}

fn is_valid(copy: &EntryCopy) -> bool {
    let entry = |payload| LogEntry { id: copy.id, payload, decoded: None, reservation: None };
    copy.previous_term.is_none_or(|term| term <= copy.id.term)
        && copy.payload.clone().is_none_or(|payload| from_log_entry(entry(payload)).is_ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The first case in which [`committed_bound`] is wrong.
    fn wrong_bound() -> Option<&'static str> {
        let id = |index| Some(EntryId { term: 5, index });
        let (three, joint) = (vec![[1, 2, 3].into()], vec![[1, 2, 3].into(), [1, 4, 5].into()]);
        // Each node has its last index and the last one that it may have acknowledged.
        for (nodes, voters, expected, case) in [
            (&[(7, 9), (7, 7), (3, 3)][..], &three, id(7), "one node had more"),
            (&[(7, 9), (6, 8), (3, 3)], &three, None, "a majority had entry 8"),
            (&[(7, 9), (7, 7)], &three, None, "an absent voter may have had it"),
            (&[(7, 9), (7, 7), (7, 7), (3, 9), (3, 3)], &joint, None, "the new voters had it"),
            (&[(7, 9), (7, 7), (3, 3)], &Vec::new(), None, "the voters are unknown"),
        ] {
            let status = |&(last, claimed): &(u64, u64)| LogStatus {
                committed: None,
                last: id(last),
                claimed: id(claimed),
                awaited: None,
                kept: Vec::new(),
                is_leader: false,
                voters: voters.clone(),
            };
            let all = (1..).zip(nodes.iter().map(status)).collect();
            if committed_bound(&all) != expected {
                return Some(case);
            }
        }
        None
    }

    /// Checks: R1
    #[test]
    fn missing_entries_are_given_up_only_if_no_majority_has_held_them() {
        assert_eq!(wrong_bound(), None);
        for mutation in [Mutation::GiveUpLostEntries, Mutation::WaitForUncommitted] {
            mutation.inject();
            assert!(wrong_bound().is_some(), "{mutation:?}");
        }
    }
}
