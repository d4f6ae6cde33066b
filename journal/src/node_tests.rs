//! Tests of [`Node`]: restarts, trimming, full and failing disks, and replication within one
//! process.

use std::assert_matches;
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use protocol::journal::{BoxFuture, Journal, JournalEntry, JournalError, JournalSink, Position};
use protocol::{JournalId, Timestamp};
use runtime::files::{Files, SimulatedFiles};

use crate::{InProcessTransport, JournalConfig, Node, OpenError};

const LIMIT: Duration = Duration::from_secs(20);
pub const FIRST: JournalId = JournalId(0);

type Delivered = Vec<(JournalId, Position, Arc<JournalEntry>)>;

#[derive(Default)]
pub struct Sink {
    delivered: Mutex<Delivered>,
    is_full: tokio::sync::watch::Sender<bool>,
}

impl JournalSink for Sink {
    fn deliver(&self, journal: JournalId, entries: Vec<(Position, Arc<JournalEntry>)>) {
        let mut delivered = self.delivered.lock();
        delivered.extend(entries.into_iter().map(|(position, entry)| (journal, position, entry)));
    }

    fn back_pressure(&self, _journal: JournalId) -> Option<BoxFuture<()>> {
        let mut is_full = self.is_full.subscribe();
        let drained = async move { drop(is_full.wait_for(|is_full| !is_full).await) };
        self.is_full.borrow().then(|| Box::pin(drained) as _)
    }

    fn skipped(&self, _: JournalId, _: Position, _: Position) {}
}

impl Sink {
    pub fn of(&self, journal: JournalId) -> Vec<(u64, u64)> {
        let delivered = self.delivered.lock();
        let of_journal = delivered.iter().filter(|(of, ..)| *of == journal);
        of_journal
            .map(|(_, position, entry)| match &**entry {
                JournalEntry::Ceiling(ceiling) => (position.0, ceiling.0),
                JournalEntry::Transactions(_) => (position.0, 0),
            })
            .collect()
    }
}

pub fn ceiling(number: u64) -> Arc<JournalEntry> {
    Arc::new(JournalEntry::Ceiling(Timestamp(number)))
}

pub fn config(node: u64) -> JournalConfig {
    JournalConfig {
        node,
        segment_bytes: 64 << 10,
        cache_bytes: 4000,
        heartbeat_ms: 50,
        election_ms: 200,
        trim_stride: 1,
        ..JournalConfig::single("/log")
    }
}

pub async fn open(
    files: &SimulatedFiles,
    config: JournalConfig,
    journals: &[(u32, u64)],
) -> Result<(Node, Arc<Sink>), OpenError> {
    let sink = Arc::new(Sink::default());
    let journals = journals.iter().map(|(id, from)| (JournalId(*id), Position(*from))).collect();
    let node = Node::open(config, Arc::new(files.clone()), journals, sink.clone(), None).await?;
    Ok((node, sink))
}

pub fn journal(node: &Node, id: JournalId) -> Arc<dyn Journal> {
    node.journal(id).expect("it was opened")
}

pub async fn within<T>(future: impl Future<Output = T>) -> T {
    tokio::time::timeout(LIMIT, future).await.expect("done in time")
}

pub async fn until(what: &str, condition: impl Fn() -> bool) {
    let wait = async {
        while !condition() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(LIMIT, wait)
        .await
        .unwrap_or_else(|_| panic!("timed out waiting for: {what}"));
}

#[tokio::test(flavor = "multi_thread")]
async fn journal_entries_stay_readable_until_retention_allows_trimming() {
    let files = SimulatedFiles::new();
    for term in 0..3 {
        let (node, _) = open(&files, config(1), &[(0, 0)]).await.expect("opens");
        within(journal(&node, FIRST).lead()).await.expect("leads");
        for number in term * 5 + 1..=term * 5 + 5 {
            within(journal(&node, FIRST).append(ceiling(number))).await.expect("appended");
        }
        node.shutdown().await;
    }
    let (node, _) = open(&files, config(1), &[(0, 0)]).await.expect("opens");
    within(journal(&node, FIRST).lead()).await.expect("leads");
    let read = |after| node.read_after(FIRST, Position(after)).expect("readable");
    let rest = |after| Some((after + 1..=15).map(|at| (Position(at), ceiling(at))).collect());
    (0..=16).for_each(|after| assert_eq!(read(after), rest(after)));
    node.retain_after(Some(&[(FIRST, Position(7))].into()));
    node.trim(FIRST, Position(12));
    until("trimmed to the limit", || read(6).is_none()).await;
    assert_eq!(read(7), rest(7));
    node.retain_after(None);
    until("trimmed as requested", || read(11).is_none()).await;
    assert_eq!(read(12), rest(12));
    let point = |at| node.trim_point_before(FIRST, Position(at)).map(|(point, _)| point.0);
    assert_eq!([point(11), point(12), point(99)], [None, Some(12), Some(15)]);
    assert_eq!(node.end(FIRST), Some(Position(15)));
    node.shutdown().await;
}

/// Checks: D1, D2
#[tokio::test(flavor = "multi_thread")]
async fn restarted_journal_redelivers_entries_after_the_persisted_position() {
    let files = SimulatedFiles::new();
    let (node, sink) = open(&files, config(1), &[(0, 0), (5, 0)]).await.expect("opens");
    let first = journal(&node, FIRST);
    let leadership = within(first.lead()).await.expect("leads");
    assert_eq!((leadership.ceiling, leadership.position), (Timestamp(0), Position(0)));
    let appends: Vec<_> = (1..=500).map(|number| first.append(ceiling(number))).collect();
    for (number, append) in appends.into_iter().enumerate() {
        assert_eq!(within(append).await, Ok(Position(number as u64 + 1)));
    }
    let other = journal(&node, JournalId(5));
    assert_eq!(within(other.append(ceiling(7))).await, Ok(Position(1)));
    let all: Vec<_> = (1..=500).map(|number| (number, number)).collect();
    assert_eq!(sink.of(FIRST), all, "in order, exactly once");
    node.shutdown().await;
    assert_matches!(within(first.append(ceiling(1))).await, Err(JournalError::Closed { .. }));

    for (round, from) in [(0, 0), (1, 123), (2, 500)] {
        files.crash(round);
        let (node, sink) = open(&files, config(1), &[(0, from), (5, 0)]).await.expect("opens");
        let leadership = within(journal(&node, FIRST).lead()).await.expect("leads again");
        assert_eq!(leadership.ceiling, Timestamp(500));
        assert_eq!(leadership.position, Position(500));
        assert_eq!(sink.of(FIRST), all[from as usize..], "behind {from}");
        within(journal(&node, JournalId(5)).lead()).await.expect("leads again");
        assert_eq!(sink.of(JournalId(5)), [(1, 7)]);
        node.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn trim_frees_wal_segments_and_keeps_entries_after_the_trim_position() {
    let files = SimulatedFiles::new();
    let (node, _) = open(&files, config(1), &[(0, 0)]).await.expect("opens");
    let first = journal(&node, FIRST);
    within(first.lead()).await.expect("leads");
    for round in 0..20 {
        let appends: Vec<_> =
            (1..=200).map(|number| first.append(ceiling(round * 200 + number))).collect();
        for append in appends {
            within(append).await.expect("appended");
        }
    }
    let segments = || files.list(&PathBuf::from("/log")).expect("list").len();
    let before = segments();
    assert!(before > 3, "{before}");
    node.trim(FIRST, Position(3990));
    until("the segments go", || segments() <= 3).await;
    node.shutdown().await;
    files.crash(3);
    let too_early = open(&files, config(1), &[(0, 3000)]).await.err();
    assert_matches!(too_early, Some(OpenError::Trimmed { asked: 3000, .. }));
    let (node, sink) = open(&files, config(1), &[(0, 3990)]).await.expect("opens");
    let leadership = within(journal(&node, FIRST).lead()).await.expect("leads");
    assert_eq!(leadership.ceiling, Timestamp(4000));
    let expected: Vec<_> = (3991..=4000).map(|number| (number, number)).collect();
    assert_eq!(sink.of(FIRST), expected);
    assert_eq!(within(journal(&node, FIRST).append(ceiling(1))).await, Ok(Position(4001)));
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn crossbar_back_pressure_delays_journal_delivery_but_not_appends() {
    let files = SimulatedFiles::new();
    for life in 0..3 {
        let sink = Arc::new(Sink::default());
        sink.is_full.send_replace(true);
        let journals = vec![(FIRST, Position(life * 10))];
        let opening = Node::open(config(1), Arc::new(files.clone()), journals, sink.clone(), None);
        let node = within(opening).await.expect("opens");
        let first = journal(&node, FIRST);
        within(first.lead()).await.expect("leads");
        let last = life * 100 + 100;
        for number in last - 99..=last {
            within(first.append(ceiling(number))).await.expect("appended");
            if number == last - 50 {
                assert_eq!(sink.of(FIRST), []);
                sink.is_full.send_replace(false);
            }
        }
        let all: Vec<_> = (life * 10 + 1..=last).map(|number| (number, number)).collect();
        until("the sink has caught up", || sink.of(FIRST).len() >= all.len()).await;
        assert_eq!(sink.of(FIRST), all);
        node.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn rarely_written_journal_does_not_keep_the_wal_above_its_size_limit() {
    let files = SimulatedFiles::new();
    let config = JournalConfig { trim_stride: 1_000_000, ..config(1) };
    let limit = 2 * config.segment_bytes;
    let (node, _) = open(&files, config, &[(0, 0), (1, 0)]).await.expect("opens");
    let (busy, quiet) = (journal(&node, FIRST), journal(&node, JournalId(1)));
    within(busy.lead()).await.expect("leads");
    within(quiet.lead()).await.expect("leads");
    assert!(node.positions_to_keep(limit).is_empty());
    while node.log.segment_count() < 8 {
        let appends = (0..200).map(|_| busy.append(ceiling(1))).chain([quiet.append(ceiling(1))]);
        within(futures::future::try_join_all(appends)).await.expect("appended");
    }
    for (journal, position) in node.positions_to_keep(limit) {
        node.trim(journal, position);
    }
    until("old segments go", || node.log.segment_count() <= 4).await;
    assert!(node.log.segment_count() >= 3, "the limit itself is kept");
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn idle_single_node_does_no_io() {
    let files = SimulatedFiles::new();
    let (node, _) = open(&files, config(1), &[(0, 0), (1, 0)]).await.expect("opens");
    for id in [0, 1] {
        within(journal(&node, JournalId(id)).lead()).await.expect("leads");
        within(journal(&node, JournalId(id)).append(ceiling(1))).await.expect("appended");
    }
    let before = files.used();
    // Sleep for longer than several heartbeat intervals and election timeouts.
    tokio::time::sleep(Duration::from_millis(700)).await;
    assert_eq!(files.used(), before);
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn append_fails_on_full_disk_until_space_is_freed() {
    let files = SimulatedFiles::new();
    let (node, _) = open(&files, config(1), &[(0, 0)]).await.expect("opens");
    let first = journal(&node, FIRST);
    within(first.lead()).await.expect("leads");
    files.set_capacity(Some(files.allocated_bytes()));
    let mut appended = 0;
    let error = loop {
        match within(first.append(ceiling(1))).await {
            Ok(position) => appended = position.0,
            Err(error) => break error,
        }
    };
    assert_eq!(error, JournalError::Full);
    assert!(appended > 500, "{appended}");
    files.set_capacity(None);
    assert_eq!(within(first.append(ceiling(2))).await, Ok(Position(appended + 1)));
    assert!(node.failure().borrow().is_none());
    node.shutdown().await;
}

/// Checks: D1
#[tokio::test(flavor = "multi_thread")]
async fn failed_fsync_fails_appends_and_is_reported() {
    let files = SimulatedFiles::new();
    let (node, _) = open(&files, config(1), &[(0, 0)]).await.expect("opens");
    let first = journal(&node, FIRST);
    within(first.lead()).await.expect("leads");
    within(first.append(ceiling(1))).await.expect("appended");
    files.fail_syncs(0, 1);
    let outcome = within(first.append(ceiling(2))).await;
    assert_matches!(outcome, Err(JournalError::Unknown { .. }));
    let mut failure = node.failure();
    within(failure.wait_for(Option::is_some)).await.expect("reported");
    let later = within(first.append(ceiling(3))).await;
    assert_matches!(later, Err(JournalError::Closed { .. }));
    node.shutdown().await;
    files.crash(9);
    let (node, sink) = open(&files, config(1), &[(0, 0)]).await.expect("opens");
    within(journal(&node, FIRST).lead()).await.expect("leads");
    assert_eq!(sink.of(FIRST)[0], (1, 1));
    assert!(sink.of(FIRST).iter().all(|(_, number)| *number <= 2), "{:?}", sink.of(FIRST));
    node.shutdown().await;
}

/// One node of a test cluster.
struct Member {
    node: Node,
    sink: Arc<Sink>,
}

async fn member(
    transport: &InProcessTransport,
    files: &SimulatedFiles,
    number: u64,
    voters: &[u64],
    from: u64,
) -> Member {
    let sink = Arc::new(Sink::default());
    let config = JournalConfig { voters: voters.to_vec(), ..config(number) };
    let files: Arc<dyn Files> = Arc::new(files.clone());
    let journals = vec![(FIRST, Position(from))];
    let raft_transport = Arc::new(transport.clone());
    let node = Node::open(config, files, journals, sink.clone(), Some(raft_transport)).await;
    let node = node.expect("opens");
    transport.connect(number, node.receiver());
    Member { node, sink }
}

async fn leader_among(members: &[(u64, &Member)]) -> u64 {
    let leads = |(number, member): &(u64, &Member)| member.node.leader(FIRST) == Some(*number);
    until("a leader", || members.iter().any(leads)).await;
    members.iter().find(|member| leads(member)).expect("at least one exists").0
}

/// Checks: D1
#[tokio::test(flavor = "multi_thread")]
async fn crashed_raft_leader_is_replaced_and_later_catches_up_by_snapshot() {
    let transport = InProcessTransport::default();
    let disks = [SimulatedFiles::new(), SimulatedFiles::new(), SimulatedFiles::new()];
    let mut members = std::collections::BTreeMap::new();
    for number in 1..=3 {
        // Node 1 creates the group. The others join as learners and are then promoted.
        let voters: &[u64] = if number == 1 { &[1] } else { &[] };
        let disk = &disks[number as usize - 1];
        members.insert(number, member(&transport, disk, number, voters, 0).await);
    }
    let founder = &members[&1];
    within(journal(&founder.node, FIRST).lead()).await.expect("leads");
    for number in 1..=10 {
        within(journal(&founder.node, FIRST).append(ceiling(number))).await.expect("appended");
    }
    for number in [2, 3] {
        within(founder.node.add_learner(FIRST, number)).await.expect("learns");
    }
    let voters = BTreeSet::from([1, 2, 3]);
    within(founder.node.change_voters(FIRST, voters)).await.expect("votes");
    for number in 11..=20 {
        within(journal(&founder.node, FIRST).append(ceiling(number))).await.expect("appended");
    }
    let outsider = within(journal(&members[&2].node, FIRST).append(ceiling(0))).await;
    assert_eq!(outsider, Err(JournalError::NotLeader { leader: Some(1) }));

    // The leader loses power.
    transport.disconnect(1);
    let dead = members.remove(&1).expect("it was there");
    dead.node.shutdown().await;
    disks[0].crash(1);
    let rest: Vec<_> = members.iter().map(|(number, member)| (*number, member)).collect();
    let leader = leader_among(&rest).await;
    let successor = &members[&leader];
    let leadership = within(journal(&successor.node, FIRST).lead()).await.expect("leads");
    assert_eq!((leadership.ceiling, leadership.position), (Timestamp(20), Position(20)));
    for number in 21..=400 {
        within(journal(&successor.node, FIRST).append(ceiling(number))).await.expect("appended");
    }
    // Trim the entries that the dead node lacks, so that it must catch up by snapshot.
    successor.node.trim(FIRST, Position(380));
    let cut = || successor.node.receiver().log.bounds(0).0.is_some_and(|id| id.index > 300);
    until("the log is cut", cut).await;
    let back = member(&transport, &disks[0], 1, &[], 20).await;
    until("the node has caught up", || back.sink.of(FIRST).last() == Some(&(400, 400))).await;
    let seen = back.sink.of(FIRST);
    assert!(seen[0].0 > 20 && seen.windows(2).all(|pair| pair[0].0 + 1 == pair[1].0), "{seen:?}");
    assert!(seen.len() < 100, "by snapshot, not by entries: {}", seen.len());
    for (_, member) in rest {
        until("everybody has all", || member.sink.of(FIRST).len() == 400).await;
        let all: Vec<_> = (1..=400).map(|number| (number, number)).collect();
        assert_eq!(member.sink.of(FIRST), all);
    }
    back.node.shutdown().await;
    for member in members.values() {
        member.node.shutdown().await;
    }
}

/// A node that has lost and regained the leadership must call `lead` again before it appends,
/// because it has not seen the commits that other leaders made in the meantime.
///
/// Checks: F1
#[tokio::test(flavor = "multi_thread")]
async fn append_from_earlier_term_is_rejected() {
    let transport = InProcessTransport::default();
    let disks = [SimulatedFiles::new(), SimulatedFiles::new()];
    let first = member(&transport, &disks[0], 1, &[1], 0).await;
    let second = member(&transport, &disks[1], 2, &[], 0).await;
    let handle = journal(&first.node, FIRST);
    let begun = within(handle.lead()).await.expect("leads");
    within(first.node.add_learner(FIRST, 2)).await.expect("learns");
    within(first.node.change_voters(FIRST, BTreeSet::from([1, 2]))).await.expect("votes");
    within(handle.append(ceiling(1))).await.expect("appended");
    for (from, to) in [(&first, 2), (&second, 1)] {
        let mut asked = from.node.transfer_leader(FIRST, to).await;
        while asked.is_err() {
            tokio::time::sleep(Duration::from_millis(20)).await;
            asked = from.node.transfer_leader(FIRST, to).await;
        }
        until("it has moved", || {
            let leader = first.node.leader(FIRST);
            leader == Some(to) && second.node.leader(FIRST) == leader
        })
        .await;
    }
    let stale = within(handle.append(ceiling(2))).await;
    assert_matches!(stale, Err(JournalError::NotLeader { .. }));
    let again = within(handle.lead()).await.expect("leads again");
    assert!(again.term > begun.term);
    within(handle.append(ceiling(3))).await.expect("appended");
    first.node.shutdown().await;
    second.node.shutdown().await;
}

struct PanickingSink;

impl JournalSink for PanickingSink {
    fn deliver(&self, _: JournalId, _: Vec<(Position, Arc<JournalEntry>)>) {
        panic!("a broken invariant")
    }

    fn back_pressure(&self, _: JournalId) -> Option<BoxFuture<()>> {
        None
    }

    fn skipped(&self, _: JournalId, _: Position, _: Position) {}
}

#[tokio::test]
async fn panic_in_the_state_machine_stops_the_node() {
    let (files, journals) = (Arc::new(SimulatedFiles::new()), vec![(FIRST, Position(0))]);
    let node = Node::open(config(1), files, journals, Arc::new(PanickingSink), None).await;
    let node = node.expect("opens");
    let journal = journal(&node, FIRST);
    within(journal.lead()).await.expect("leads");
    let appended = within(journal.append(ceiling(1))).await;
    assert_matches!(appended, Err(JournalError::Unknown { .. }));
    let failure = within(node.failure().wait_for(Option::is_some)).await.expect("reported").clone();
    assert_matches!(failure, Some(crate::LogFailure::Panicked { .. }));
    within(node.shutdown()).await;
}
