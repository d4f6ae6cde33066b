//! Puts back old copies of whole WALs. The tests have one thread, so that a [`Mutation`] reaches all nodes.
//!
//! Checks: D1, R2

use std::sync::Arc;
use std::time::Duration;

use openraft::raft::{AppendEntriesRequest, VoteRequest};
use protocol::journal::Position;
use runtime::files::{Files, SimulatedFiles};

use super::{BASE, Cluster, Damage, damage, remove_outlines, segments};
use crate::group::types::{Entry, Proposal, log_id, vote};
use crate::log::holes::EntryCopy;
use crate::log::{EntryId, Log, LogEntry, StoredVote};
use crate::node_tests::{FIRST, ceiling, config, journal, until, within};
use crate::{GroupRequest, GroupResponse, JournalConfig, LogFailure, Mutation, Node, PeerEntry};

/// Longer than an election takes.
const ELECTION: Duration = Duration::from_millis(900);

fn copy_of(disk: &SimulatedFiles) -> SimulatedFiles {
    let copy = SimulatedFiles::new();
    for (path, bytes) in segments(disk) {
        copy.create(&path).and_then(|file| file.write_at(&bytes, 0)).expect("copied");
    }
    copy
}

impl Cluster {
    fn node(&self, place: usize) -> &Node {
        &self.running[place].0
    }

    async fn append_five(&self) {
        for number in 21..=25 {
            let appended = journal(self.node(0), FIRST).append(ceiling(BASE + number));
            within(appended).await.expect("appended");
        }
        self.wait_for(25).await;
    }

    /// Gives node 2 entries in the leader's name. Returns the end of the leader's log.
    async fn append_only_to_follower(&self, count: u64) -> EntryId {
        let (leader, follower) = (self.node(0), self.node(1));
        let last = leader.log.bounds(0).1.expect("it has entries");
        let entry = |number: u64| Entry {
            log_id: log_id(EntryId { index: last.index + number, ..last }),
            payload: openraft::EntryPayload::Normal(
                Proposal::new(ceiling(number)).expect("encoded"),
            ),
        };
        let request = AppendEntriesRequest {
            vote: vote(leader.log.vote(0).expect("it leads")),
            prev_log_id: Some(log_id(last)),
            entries: (1..=count).map(entry).collect(),
            leader_commit: None,
        };
        follower.receiver().receive(FIRST, GroupRequest::Append(request)).await.expect("appended");
        last
    }

    async fn elect(&self) {
        let leads = self.running.iter().map(|(node, _)| journal(node, FIRST).lead());
        assert!(within(futures::future::select_ok(leads)).await.is_ok());
    }

    async fn assert_no_leader(&self) {
        tokio::time::sleep(ELECTION).await;
        for (node, _) in &self.running {
            assert!(node.leader(FIRST).is_none_or(|leader| leader == 1));
        }
    }

    /// A stopped cluster in which node 3 lags and node 2 is an old copy. Returns what node 1 would tell node 2.
    async fn with_old_copy() -> (Cluster, PeerEntry) {
        let mut cluster = Cluster::with_twenty_entries().await;
        let copy = copy_of(&cluster.disks[1]);
        cluster.running.pop().expect("three nodes").0.shutdown().await;
        cluster.append_five().await;
        let entry = cluster.node(0).entry_for(FIRST, 2).expect("it votes");
        cluster.stop().await;
        cluster.disks[1] = copy;
        (cluster, entry)
    }
}

#[tokio::test]
async fn old_copy_elects_no_log_that_lacks_a_committed_entry_even_after_a_restart() {
    let (mut cluster, entry) = Cluster::with_old_copy().await;
    cluster.peer_entry = Some(entry);
    cluster.start(2, 0).await;
    cluster.stop().await;
    cluster.start(2, 0).await;
    cluster.start(3, 0).await;
    cluster.assert_no_leader().await;
    cluster.start(1, 0).await;
    cluster.wait_for(25).await;
    cluster.stop().await;
}

#[tokio::test]
async fn lagging_node_that_hears_of_a_commit_elects_no_old_copy_until_the_holder_is_declared_lost()
{
    let (mut cluster, entry) = Cluster::with_old_copy().await;
    cluster.start(3, 0).await;
    cluster.node(0).await_entry(FIRST, 1, entry);
    cluster.start(2, 0).await;
    cluster.assert_no_leader().await;
    cluster.node(0).declare_lost(FIRST, &[1].into()).expect("a majority survives");
    cluster.elect().await;
    cluster.stop().await;
}

#[tokio::test]
async fn election_waits_for_the_entry_in_doubt_of_a_silent_peer_until_it_is_declared_lost() {
    let (mut cluster, entry) = Cluster::with_old_copy().await;
    cluster.peer_entry = Some(PeerEntry { committed: None, in_doubt: entry.committed });
    cluster.start(2, 0).await;
    cluster.start(3, 0).await;
    cluster.assert_no_leader().await;
    cluster.node(0).declare_lost(FIRST, &[1].into()).expect("a majority survives");
    cluster.elect().await;
    cluster.stop().await;
}

/// A running cluster in which only node 1 has the entries 21 to 25. It cannot connect them to its log, because
/// it has lost entry 5, which the others have trimmed, and the entries `lost`. The log of the old copy ends
/// with `uncommitted` entries that those have replaced.
async fn with_entries_that_are_only_kept(uncommitted: u64, lost: &[u64]) -> Cluster {
    let mut cluster = Cluster::with_twenty_entries().await;
    for (node, _) in &cluster.running[1..] {
        node.trim(FIRST, Position(10));
        until("the log is trimmed", || node.log.bounds(0).0.is_some()).await;
    }
    let truncated = copy_of(&cluster.disks[1]);
    cluster.running.pop().expect("three nodes").0.shutdown().await;
    // The copy does not know the term of those entries.
    let term = cluster.node(0).local_term(FIRST);
    cluster.transport.disconnect(2);
    cluster.append_only_to_follower(uncommitted).await;
    cluster.stop().await;
    let copy = std::mem::replace(&mut cluster.disks[1], truncated);
    cluster.start(1, 0).await;
    cluster.start(2, 10).await;
    cluster.node(1).set_may_campaign(FIRST, false);
    within(journal(cluster.node(0), FIRST).lead()).await.expect("leads");
    assert!(cluster.node(0).local_term(FIRST) > term);
    cluster.append_five().await;
    let in_doubt = cluster.node(0).committed_entry(FIRST);
    cluster.stop().await;
    cluster.disks[1] = copy;
    remove_outlines(&cluster.disks[0], 1);
    lost.iter().chain(&[5]).for_each(|number| damage(&cluster.disks[0], Damage::Flip, *number));
    cluster.start(1, 10).await;
    cluster.peer_entry = Some(PeerEntry { committed: None, in_doubt });
    cluster.start(2, 10).await;
    cluster.start(3, 10).await;
    cluster
}

#[tokio::test]
async fn old_copy_fetches_the_commits_that_a_damaged_holder_only_keeps() {
    for (uncommitted, lost, last) in
        [(0, &[][..], 25), (3, &[], 25), (9, &[], 25), (0, &[24], 23), (3, &[23, 25], 22)]
    {
        let mut cluster = with_entries_that_are_only_kept(uncommitted, lost).await;
        let restarts =
            || matches!(*cluster.node(1).failure().borrow(), Some(LogFailure::Restart { .. }));
        until("node 2 has fetched the entries", restarts).await;
        cluster.running.remove(1).0.shutdown().await;
        cluster.start(2, 10).await;
        let applied = || cluster.running[1].1.of(FIRST).last() == Some(&(last, BASE + last));
        until("node 3 has them", applied).await;
        cluster.stop().await;
    }

    Mutation::OverlookKeptEntries.inject();
    let mut cluster = with_entries_that_are_only_kept(0, &[]).await;
    cluster.elect().await;
    until("the log ends before the kept entries", || {
        cluster.node(1).end(FIRST) == Some(Position(20))
    })
    .await;
    assert!(cluster.node(1).peers_ahead(FIRST).is_empty());
    cluster.stop().await;
}

/// The node has fetched entries 3 to 9 of term 2. Then another leader is elected for that term.
#[test]
fn copies_of_an_abandoned_fetch_do_not_join_a_log_that_has_reused_their_term() {
    let id = |term, index| EntryId { term, index };
    let entry = |id| LogEntry { id, payload: "x".into(), decoded: None, reservation: None };
    let copy =
        |index| EntryCopy { id: id(2, index), previous_term: None, payload: Some("y".into()) };
    let config = JournalConfig { peers: vec![2, 3], may_repair: true, ..config(1) };
    for is_mutant in [false, true] {
        is_mutant.then(|| Mutation::KeepAbandonedCopies.inject());
        let files = SimulatedFiles::new();
        let open = || Log::open(Arc::new(files.clone()), config.log_config(1)).expect("opens");
        let log = open();
        log.save_vote(0, StoredVote { term: 1, node: 2, committed: true }, Box::new(drop));
        log.append(0, vec![entry(id(1, 0)), entry(id(1, 1))], Box::new(drop));
        let (copies, end) = ((3..=9).map(copy).collect(), Some(id(1, 1)));
        assert!(log.add_copies(0, copies, Some(end), Box::new(drop)));
        log.save_vote(0, StoredVote { term: 2, node: 3, committed: true }, Box::new(drop));
        log.append(0, vec![entry(id(2, 2))], Box::new(drop));
        log.close();
        let log = open();
        assert_eq!(log.bounds(0).1, Some(id(2, if is_mutant { 9 } else { 2 })));
        log.close();
    }
}

#[tokio::test]
async fn leader_sends_no_entry_to_a_follower_that_is_an_old_copy() {
    let mut cluster = Cluster::with_twenty_entries().await;
    let copy = copy_of(&cluster.disks[2]);
    cluster.append_five().await;
    let last = cluster.node(0).last_index(FIRST);
    until("it has acknowledged", || cluster.node(0).confirmed_index(FIRST, 3) == last).await;
    cluster.running.pop().expect("three nodes").0.shutdown().await;
    cluster.disks[2] = copy;
    cluster.start(3, 0).await;
    tokio::time::sleep(ELECTION).await;
    assert!(cluster.node(2).claimed_index(FIRST) < last);
    Mutation::AllowAnyReversion.inject();
    cluster.wait_for(25).await;
    cluster.stop().await;
}

/// Nodes 2 and 3 run, and have a leader in a later term than node 1 will reach. The disk of node 1 is from
/// before they joined.
async fn with_copy_of_the_only_voter() -> Cluster {
    let mut cluster = Cluster::with_twenty_entries().await;
    for _ in 0..2 {
        cluster.stop().await;
        cluster.start(2, 0).await;
        cluster.start(3, 0).await;
        cluster.elect().await;
    }
    cluster.disks[0] = SimulatedFiles::new();
    cluster
}

#[tokio::test]
async fn copy_of_the_only_voter_follows_and_elects_no_other_node() {
    for is_mutant in [false, true] {
        let mut cluster = with_copy_of_the_only_voter().await;
        is_mutant.then(|| Mutation::FollowAsOnlyVoter.inject());
        let term = cluster.node(0).local_term(FIRST);
        let (announcement, _) = cluster.node(0).announcement(FIRST, &[9]).expect("9 is outside");
        cluster.start(1, 0).await;
        let copy = cluster.node(2);
        if is_mutant {
            until("it follows the leader", || copy.local_term(FIRST) >= term).await;
        } else {
            let committed = cluster.node(0).committed_entry(FIRST).expect("it has entries");
            assert!(copy.lacks_as_only_voter(FIRST, committed), "as soon as it has opened");
            copy.learn(announcement);
            // The request of a transfer ignores the leader's lease.
            let request = VoteRequest {
                vote: vote(StoredVote { term: term + 1, node: 3, committed: false }),
                last_log_id: cluster.node(1).log.bounds(0).1.map(log_id),
                leadership_transfer: true,
            };
            let answer = copy.receiver().receive(FIRST, GroupRequest::Vote(request)).await;
            assert!(matches!(answer, Ok(GroupResponse::Vote(it)) if !it.vote_granted));
            tokio::time::sleep(ELECTION).await;
            assert_eq!((copy.local_term(FIRST), copy.leader(FIRST)), (1, Some(1)));
            assert!(cluster.running.iter().all(|(node, _)| node.failure().borrow().is_none()));
        }
        cluster.stop().await;
    }
}

#[tokio::test]
async fn copy_of_the_only_voter_stops_before_it_sends_anything_to_its_former_learner() {
    for is_mutant in [false, true] {
        let mut cluster = Cluster::with_twenty_entries().await;
        within(cluster.node(0).change_voters(FIRST, [1].into())).await.expect("changed");
        cluster.stop().await;
        let copy = copy_of(&cluster.disks[0]);
        // As a control, the latest disk of the only voter passes the check.
        for number in 1..=3 {
            cluster.start(number, 0).await;
        }
        within(journal(cluster.node(0), FIRST).lead()).await.expect("leads");
        within(cluster.node(0).change_voters(FIRST, [1, 2, 3].into())).await.expect("changed");
        cluster.append_five().await;
        cluster.stop().await;
        cluster.start(2, 0).await;
        cluster.start(3, 0).await;
        cluster.elect().await;

        cluster.disks[0] = copy;
        is_mutant.then(|| Mutation::TrustLearners.inject());
        cluster.start(1, 0).await;
        // The copy gets only the responses to its own requests.
        cluster.transport.disconnect(1);
        let has_failed = |place: usize| cluster.node(place).failure().borrow().is_some();
        if is_mutant {
            until("a healthy node stops", || has_failed(0) || has_failed(1)).await;
        } else {
            let failure = cluster.node(2).failure();
            until("it stops", || matches!(*failure.borrow(), Some(LogFailure::OldCopy { .. })))
                .await;
            assert!(!has_failed(0) && !has_failed(1));
        }
        cluster.stop().await;
    }
}

#[tokio::test]
async fn only_voter_follows_the_leader_that_has_handed_over_all_votes() {
    let mut cluster = Cluster::with_twenty_entries().await;
    within(cluster.node(0).change_voters(FIRST, [2].into())).await.expect("changed");
    cluster.node(1).set_may_campaign(FIRST, true);
    within(journal(cluster.node(1), FIRST).lead()).await.expect("leads");
    within(journal(cluster.node(1), FIRST).append(ceiling(BASE + 21))).await.expect("appended");
    cluster.wait_for(21).await;
    cluster.stop().await;
}

/// Node 2 has entries that the leader has sent and then forgotten.
#[tokio::test]
async fn leader_that_is_put_back_with_its_memory_acknowledges_nothing() {
    for (forgotten, is_mutant) in [(3, false), (1, false), (1, true)] {
        let mut cluster = Cluster::with_twenty_entries().await;
        is_mutant.then(|| Mutation::LeadAsOldCopy.inject());
        let (leader, follower) = (cluster.node(0), cluster.node(1));
        let last = cluster.append_only_to_follower(forgotten).await;
        [2, 3].into_iter().for_each(|node| cluster.transport.disconnect(node));
        let appended = tokio::spawn(journal(leader, FIRST).append(ceiling(BASE + 21)));
        until("the entry is written", || leader.log.bounds(0).1 > Some(last)).await;
        // The streams fail meanwhile.
        tokio::time::sleep(Duration::from_millis(50)).await;
        cluster.transport.connect(2, follower.receiver());
        let failure = leader.failure();
        let is_stopped = || matches!(*failure.borrow(), Some(LogFailure::OldCopy { peer: 2, .. }));
        until("the append ends", || is_stopped() || appended.is_finished()).await;
        cluster.stop().await;
        assert_eq!(is_stopped(), !is_mutant);
        assert_eq!(within(appended).await.expect("ran").is_ok(), is_mutant);
    }
}

/// Two nodes return to old copies, which they cannot notice.
#[tokio::test]
async fn node_stops_if_the_leader_has_replaced_its_committed_entries() {
    let mut cluster = Cluster::with_twenty_entries().await;
    let copies = [1, 2].map(|index| copy_of(&cluster.disks[index]));
    let kept = cluster.node(0).committed_entry(FIRST).expect("it has entries");
    cluster.append_five().await;
    let lost = cluster.node(0).committed_entry(FIRST).expect("it has entries");
    cluster.stop().await;
    cluster.disks[1..].clone_from_slice(&copies);
    cluster.start(2, 0).await;
    cluster.start(3, 0).await;
    cluster.elect().await;
    until("the loss is seen", || cluster.node(0).has_replaced(FIRST, lost)).await;
    assert!(!cluster.node(0).has_replaced(FIRST, kept));
    cluster.start(1, 0).await;
    let failure = cluster.node(2).failure();
    until("the node stops", || matches!(*failure.borrow(), Some(LogFailure::Mismatch(_)))).await;
    cluster.stop().await;
}
