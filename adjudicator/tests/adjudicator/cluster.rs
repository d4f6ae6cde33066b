//! Shards on in-memory journals: outcomes, commit order, closed timestamps and multi-shard commits.
//!
//! Checks: I1, I2, D2, A1

use std::assert_matches;
use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::task::Poll;
use std::time::Duration;

use adjudicator::push::ClosedTimestampPusher;
use adjudicator::remote::{RemoteShards, RpcError, ShardLeader, ShardRequest, ShardResponse};
use adjudicator::{Cluster, Mutation};
use bytes::Bytes;
use parking_lot::Mutex;
use protocol::adjudication::{
    CloseTimestampError, ClosedTimestampSink, Commit, PushedClosedTimestamp, ShardMessage,
};
use protocol::journal::{BoxFuture, Journal, JournalEntry, JournalError, Leadership, Position};
use protocol::key::{PRIMARY_INDEX, ShardMap, prefix};
use protocol::transaction::{
    CommitRequest, ConflictClass, DecidedTransaction, Outcome, Refusal, SchemaUse,
    TransactionStatus, Write,
};
use protocol::{ClockReading, JournalId, ShardId, TableId, Timestamp, TransactionId};
use runtime::clock::ClockState;
use runtime::{Clock, ManualClock, SystemClock};
use tokio::sync::Notify;
use transport::{InProcess, Services};

/// An in-memory journal. Appends do not complete while `is_stalled` is set.
struct MemoryJournal {
    id: JournalId,
    entries: Mutex<Vec<Arc<JournalEntry>>>,
    is_stalled: AtomicBool,
    resumed: Notify,
    fail: Mutex<Option<JournalError>>,
    terms: AtomicUsize,
    /// How long a new leader needs to take over.
    takeover: Mutex<Option<Duration>>,
}

impl MemoryJournal {
    fn new(id: u32) -> Arc<MemoryJournal> {
        Arc::new(MemoryJournal {
            id: JournalId(id),
            entries: Mutex::new(Vec::new()),
            is_stalled: AtomicBool::new(false),
            resumed: Notify::new(),
            fail: Mutex::new(None),
            terms: AtomicUsize::new(0),
            takeover: Mutex::new(None),
        })
    }

    fn transactions(&self) -> Vec<DecidedTransaction> {
        let entries = self.entries.lock();
        let all = entries.iter().filter_map(|entry| match entry.as_ref() {
            JournalEntry::Transactions(all) => Some(all.clone()),
            JournalEntry::Ceiling(_) => None,
        });
        all.flatten().collect()
    }

    fn release(&self) {
        self.is_stalled.store(false, Ordering::SeqCst);
        self.resumed.notify_waiters();
    }
}

struct Handle(Arc<MemoryJournal>);

impl Journal for Handle {
    fn id(&self) -> JournalId {
        self.0.id
    }

    fn append(&self, entry: Arc<JournalEntry>) -> BoxFuture<Result<Position, JournalError>> {
        let journal = self.0.clone();
        if let Some(error) = journal.fail.lock().take() {
            return Box::pin(std::future::ready(Err(error)));
        }
        let position = {
            let mut entries = journal.entries.lock();
            entries.push(entry);
            Position(entries.len() as u64)
        };
        Box::pin(async move {
            loop {
                let notified = journal.resumed.notified();
                if !journal.is_stalled.load(Ordering::SeqCst) {
                    return Ok(position);
                }
                notified.await;
            }
        })
    }

    fn lead(&self) -> BoxFuture<Result<Leadership, JournalError>> {
        let term = self.0.terms.fetch_add(1, Ordering::SeqCst) as u64 + 1;
        let entries = self.0.entries.lock();
        let mut leadership = Leadership {
            term,
            ceiling: Timestamp::ZERO,
            last_commit: Timestamp::ZERO,
            position: Position(entries.len() as u64),
        };
        for entry in entries.iter() {
            match entry.as_ref() {
                JournalEntry::Ceiling(ceiling) => leadership.ceiling = *ceiling,
                JournalEntry::Transactions(all) => {
                    for one in all {
                        leadership.last_commit = one.tau_commit;
                    }
                }
            }
        }
        let takeover = *self.0.takeover.lock();
        Box::pin(async move {
            if let Some(takeover) = takeover {
                tokio::time::sleep(takeover).await;
            }
            Ok(leadership)
        })
    }
}

struct Fixture {
    cluster: Cluster,
    journals: Vec<Arc<MemoryJournal>>,
    clock: Arc<dyn Clock>,
    map: ShardMap,
}

fn fixture(shards: u32) -> Fixture {
    fixture_with(shards, Arc::new(SystemClock::new(0)))
}

fn fixture_with(shards: u32, clock: Arc<dyn Clock>) -> Fixture {
    let journals: Vec<_> = (0..shards).map(MemoryJournal::new).collect();
    let handles = journals.iter().map(|one| Arc::new(Handle(one.clone())) as Arc<dyn Journal>);
    let map = ShardMap::new(shards);
    let cluster = Cluster::start(map, handles.collect(), clock.clone());
    Fixture { cluster, journals, clock, map }
}

impl Fixture {
    fn key(&self, shard: u32, number: u64) -> Bytes {
        let mut found = 0;
        for stripe in 0u64.. {
            let mut key = prefix(TableId(2_000), PRIMARY_INDEX).to_vec();
            key.push(1);
            key.extend_from_slice(&(stripe << 12).to_be_bytes());
            if self.map.shard_of(&key).0 == shard {
                if found == number {
                    return key.into();
                }
                found += 1;
            }
        }
        unreachable!("every shard owns stripes")
    }

    fn request(&self, keys: &[Bytes]) -> CommitRequest {
        let write = |key: &Bytes| Write {
            key: key.clone(),
            value: Some(Bytes::from_static(b"value")),
            class: Some(ConflictClass::Exclusive),
        };
        CommitRequest {
            id: TransactionId(uuid::Uuid::from_u128(rand::random())),
            tau_start: self.clock.now().latest,
            writes: keys.iter().map(write).collect(),
            row_deltas: Vec::new(),
            checks: vec![],
            ranges: vec![],
            schema: vec![],
        }
    }
}

fn committed(outcome: &Outcome) -> Timestamp {
    match outcome {
        Outcome::Committed { tau_commit } => *tau_commit,
        other => panic!("expected a commit: {other:?}"),
    }
}

#[tokio::test]
async fn resent_commit_request_is_idempotent() {
    let fixture = fixture(1);
    let request = fixture.request(&[fixture.key(0, 0)]);
    let first = fixture.cluster.commit(request.clone()).await;
    let again = fixture.cluster.commit(request.clone()).await;
    assert_eq!(first, again);
    assert_eq!(fixture.journals[0].transactions().len(), 1);
    let status = fixture.cluster.status(request.id).await;
    assert_eq!(status, TransactionStatus::Committed { tau_commit: committed(&first) });
}

/// Checks: L1
#[tokio::test]
async fn commit_is_acknowledged_from_the_local_journal_before_the_shard_replies() {
    let fixture = fixture(1);
    fixture.journals[0].is_stalled.store(true, Ordering::SeqCst);
    let mut routed = fixture.cluster.route(fixture.request(&[fixture.key(0, 0)]));
    assert!(routed.is_decided_locally());
    let tau_commit = fixture.clock.now().latest.plus_nanos(20_000_000);
    let (acknowledged, was_acknowledged) = tokio::sync::oneshot::channel();
    routed.acknowledge_from(std::future::ready(Some(tau_commit)), move || {
        acknowledged.send(()).expect("the receiver is alive");
    });
    assert_eq!(routed.run().await, Outcome::Committed { tau_commit });
    assert!(fixture.clock.now().earliest > tau_commit);
    assert!(was_acknowledged.await.is_ok());
}

/// The commit does not wait for the local journal replica to deliver the transaction.
#[tokio::test]
async fn commit_completes_on_the_shards_reply_alone() {
    let fixture = fixture(1);
    let distant = fixture.clock.now().latest.plus_nanos(3_600_000_000_000);
    for (number, delivered) in [(0, None), (1, Some(distant))] {
        let mut routed = fixture.cluster.route(fixture.request(&[fixture.key(0, number)]));
        routed.acknowledge_from(std::future::ready(delivered), || panic!("acknowledged early"));
        assert!(committed(&routed.run().await) < distant);
    }
}

#[tokio::test]
async fn write_conflict_refuses_the_second_writer_and_names_the_first() {
    let fixture = fixture(4);
    let key = fixture.key(2, 0);
    let (first, second) =
        (fixture.request(std::slice::from_ref(&key)), fixture.request(std::slice::from_ref(&key)));
    committed(&fixture.cluster.commit(first.clone()).await);
    let Outcome::Refused(Refusal::Data { table, key: lost, winner }) =
        fixture.cluster.commit(second).await
    else {
        panic!("a conflict")
    };
    assert_eq!((table, lost, winner), (TableId(2_000), key, Some(first.id)));
}

#[tokio::test]
async fn multi_shard_commit_appends_one_entry_to_one_journal() {
    let fixture = fixture(4);
    let keys: Vec<Bytes> = (0..4).map(|shard| fixture.key(shard, 0)).collect();
    let outcome = fixture.cluster.commit(fixture.request(&keys)).await;
    let tau_commit = committed(&outcome);
    let all: Vec<_> = fixture.journals.iter().flat_map(|journal| journal.transactions()).collect();
    assert_eq!(all.len(), 1);
    assert_eq!((all[0].writes.len(), all[0].tau_commit), (4, tau_commit));
    // A second commit on the same keys meets no fences, because the deciding shard sent its
    // decisions to the other shards before it replied.
    committed(&fixture.cluster.commit(fixture.request(&keys)).await);
}

#[tokio::test]
async fn row_write_is_refused_after_a_concurrent_schema_change() {
    let fixture = fixture(4);
    let mut rows = fixture.request(&[fixture.key(1, 0)]);
    rows.schema.push(SchemaUse::Rows(TableId(2_000)));
    let mut change = fixture.request(&[fixture.key(3, 7)]);
    change.schema.push(SchemaUse::Definition(TableId(2_000)));
    committed(&fixture.cluster.commit(change).await);
    let outcome = fixture.cluster.commit(rows).await;
    assert_eq!(outcome, Outcome::Refused(Refusal::Schema { table: TableId(2_000) }));
}

/// Later commits must be above the closed timestamp.
#[tokio::test]
async fn closing_a_timestamp_waits_for_pending_journal_appends() {
    let fixture = fixture(1);
    let journal = fixture.journals[0].clone();
    let first = fixture.cluster.close_timestamp(JournalId(0), fixture.clock.now().latest).await;
    assert!(first.is_ok());
    journal.is_stalled.store(true, Ordering::SeqCst);
    let commit = fixture.cluster.commit(fixture.request(&[fixture.key(0, 0)]));
    while journal.transactions().is_empty() {
        tokio::task::yield_now().await;
    }
    let tau_commit = journal.transactions()[0].tau_commit;
    let mut close = fixture.cluster.close_timestamp(JournalId(0), tau_commit);
    // The shard's task handles requests in order. Its answer to `shard_state` therefore proves that
    // it has received the `close_timestamp` request.
    fixture.cluster.shard_state(protocol::ShardId(0)).await.expect("the shard runs");
    assert!(futures::poll!(&mut close).is_pending());
    journal.release();
    let closed = close.await.expect("a closed timestamp");
    assert!(closed.up_to >= tau_commit);
    assert!(closed.after >= Position(2), "after the ceiling and the commit");
    committed(&commit.await);
    let later = committed(&fixture.cluster.commit(fixture.request(&[fixture.key(0, 1)])).await);
    assert!(later > closed.up_to);
}

#[tokio::test]
async fn idle_shard_closes_the_timestamp_of_another_shards_pending_commit() {
    let fixture = fixture(2);
    fixture.journals[0].is_stalled.store(true, Ordering::SeqCst);
    let commit = fixture.cluster.commit(fixture.request(&[fixture.key(0, 0)]));
    // Shard 1 is idle, so its journal stays empty until the shard is asked to close a timestamp. To
    // close one, it must first append a ceiling. An entry in its journal therefore shows that it
    // was asked.
    let raised = async {
        while fixture.journals[1].entries.lock().is_empty() {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(Duration::from_secs(30), raised).await.expect("shard 1 was asked");
    fixture.cluster.shard_state(ShardId(1)).await.expect("the shard runs");
    let tau_commit = fixture.journals[0].transactions()[0].tau_commit;
    let closed = futures::poll!(fixture.cluster.close_timestamp(JournalId(1), tau_commit));
    assert_matches!(closed, Poll::Ready(Ok(closed)) if closed.up_to >= tau_commit);
    fixture.journals[0].release();
    assert_eq!(committed(&commit.await), tau_commit);
}

/// The test does not yield between the request and its answer, so the shard's task cannot run.
#[tokio::test]
async fn idle_shard_closes_a_timestamp_without_a_message() {
    const MILLISECOND: u64 = 1_000_000;
    let journal = MemoryJournal::new(0);
    let (start, handle) = (SystemClock::new(0).now().latest, Arc::new(Handle(journal.clone())));
    let clock = Arc::new(ManualClock::new(start));
    let cluster = Cluster::start(ShardMap::new(1), vec![handle], clock);
    cluster.close_timestamp(JournalId(0), start).await.expect("the ceiling is raised");
    let near = start.plus_nanos(MILLISECOND);
    let closed = futures::poll!(cluster.close_timestamp(JournalId(0), near));
    assert_matches!(closed, Poll::Ready(Ok(closed)) if closed.up_to == near);
    assert_eq!(journal.entries.lock().len(), 1);

    let ceiling = cluster.shard_state(ShardId(0)).await.expect("the shard runs").ceiling;
    let mut above = cluster.close_timestamp(JournalId(0), ceiling);
    assert!(futures::poll!(&mut above).is_pending(), "the task must raise the ceiling");
    assert_eq!(above.await.expect("a closed timestamp").up_to, ceiling);
}

#[tokio::test]
async fn close_timestamp_rejects_the_far_future_and_unknown_journals() {
    let fixture = fixture(1);
    let far = fixture.clock.now().latest.plus_nanos(3_600_000_000_000);
    let answer = fixture.cluster.close_timestamp(JournalId(0), far).await;
    assert_matches!(answer, Err(CloseTimestampError::TooFarAhead { .. }));
    let answer = fixture.cluster.close_timestamp(JournalId(9), Timestamp(1)).await;
    assert_eq!(answer, Err(CloseTimestampError::UnknownJournal));
}

#[tokio::test]
async fn adjudicator_appends_ceilings_only_as_needed_and_never_when_idle() {
    let fixture = fixture(2);
    fixture.cluster.shard_state(protocol::ShardId(0)).await.expect("the shard runs");
    assert!(fixture.journals.iter().all(|journal| journal.entries.lock().is_empty()));
    for _ in 0..1_000 {
        let closed =
            fixture.cluster.close_timestamp(JournalId(1), fixture.clock.now().latest).await;
        closed.expect("a closed timestamp");
    }
    assert!(fixture.journals[1].entries.lock().len() <= 4);
    assert!(fixture.journals[0].entries.lock().is_empty());
}

/// The shard must still accept later commits.
#[tokio::test]
async fn unknown_append_result_makes_the_commit_outcome_unknown() {
    let fixture = fixture(1);
    let request = fixture.request(&[fixture.key(0, 0)]);
    let reason = "test".to_owned();
    *fixture.journals[0].fail.lock() = Some(JournalError::Unknown { reason });
    let outcome = fixture.cluster.commit(request).await;
    assert_matches!(outcome, Outcome::Unknown { .. });
    let next = fixture.request(&[fixture.key(0, 0)]);
    committed(&fixture.cluster.commit(next).await);
}

#[tokio::test]
async fn full_journal_refuses_the_commit_and_the_shard_stays_leader() {
    let fixture = fixture(1);
    *fixture.journals[0].fail.lock() = Some(JournalError::Full);
    let outcome = fixture.cluster.commit(fixture.request(&[fixture.key(0, 0)])).await;
    assert_matches!(outcome, Outcome::Refused(Refusal::DiskFull));
    committed(&fixture.cluster.commit(fixture.request(&[fixture.key(0, 0)])).await);
}

/// Sixteen clients commit pairs of keys on four shards. The journals must hold every acknowledged
/// commit exactly once. For two commits that write the same key, the intervals from `tau_start` to
/// `tau_commit` must not overlap.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_multi_shard_commits_miss_no_write_conflict() {
    let fixture = Arc::new(fixture(4));
    let acknowledged = Arc::new(Mutex::new(HashMap::new()));
    let mut clients = Vec::new();
    for client in 0..16u64 {
        let (fixture, acknowledged) = (fixture.clone(), acknowledged.clone());
        clients.push(tokio::spawn(async move {
            for round in 0..100u64 {
                let (one, other) = ((client + round) % 4, (client * 7 + round * 3) % 4);
                let mut keys = vec![fixture.key(one as u32, round % 3)];
                if other != one {
                    keys.push(fixture.key(other as u32, round % 2));
                }
                let request = fixture.request(&keys);
                let id = request.id;
                match fixture.cluster.commit(request).await {
                    Outcome::Committed { tau_commit } => {
                        acknowledged.lock().insert(id, tau_commit);
                    }
                    Outcome::Refused(_) => {}
                    Outcome::Unknown { reason } => panic!("nothing fails here: {reason}"),
                }
            }
        }));
    }
    for client in clients {
        client.await.expect("the client ends");
    }
    let all: Vec<_> = fixture.journals.iter().flat_map(|journal| journal.transactions()).collect();
    let acknowledged = acknowledged.lock();
    assert_eq!(all.len(), acknowledged.len());
    assert!(all.len() > 100, "most transactions get through: {}", all.len());
    let mut writers: HashMap<Bytes, Vec<(Timestamp, Timestamp)>> = HashMap::new();
    for one in &all {
        assert_eq!(acknowledged.get(&one.id), Some(&one.tau_commit));
        for write in &one.writes {
            writers
                .entry(one.writes.share(write.key))
                .or_default()
                .push((one.tau_commit, one.tau_start));
        }
    }
    for spans in writers.values_mut() {
        spans.sort();
        for pair in spans.windows(2) {
            assert!(pair[1].1 >= pair[0].0, "{pair:?} overlap");
        }
    }
}

/// When the result of a journal append is unknown, the transaction's outcome is looked up in
/// storage. The lookup waits until the leader's floor is above the transaction's snapshot, because
/// the transaction can then no longer commit.
///
/// Checks: A1
#[tokio::test]
async fn in_doubt_commit_is_resolved_from_storage() {
    let fixture = fixture(1);
    let lose = || async {
        let request = fixture.request(&[fixture.key(0, 0)]);
        let reason = "test".to_owned();
        *fixture.journals[0].fail.lock() = Some(JournalError::Unknown { reason });
        let outcome = fixture.cluster.commit(request.clone()).await;
        assert_matches!(outcome, Outcome::Unknown { .. });
        fixture.cluster.route(request).in_doubt().expect("the transaction is not empty")
    };
    let early = lose().await;
    let unasked = |_| async { panic!("the leader could still admit the transaction") };
    assert_eq!(fixture.cluster.resolve_in_doubt(&early, unasked).await, None);
    // The next call to `lose` submits a transaction whose append has an unknown result. First close
    // a timestamp, which raises the ceiling above the snapshot that this transaction will take. The
    // unknown result restarts the shard with its floor at the ceiling, so the floor is then above
    // the snapshot too.
    let now = fixture.clock.now().latest;
    fixture.cluster.close_timestamp(JournalId(0), now).await.expect("a closed timestamp");
    let lost = lose().await;
    let floor = fixture.cluster.shard_state(ShardId(0)).await.expect("leads").floor;
    assert!(floor > lost.tau_start);
    let absent = |up_to| async move { (up_to >= floor).then_some(None) };
    let outcome = fixture.cluster.resolve_in_doubt(&lost, absent).await;
    assert_eq!(outcome, Some(Outcome::Refused(Refusal::TooOld { floor })));
    let tau_commit = lost.tau_start.next();
    let present = |_| async move { Some(Some(tau_commit)) };
    let outcome = fixture.cluster.resolve_in_doubt(&lost, present).await;
    assert_eq!(outcome, Some(Outcome::Committed { tau_commit }));
    let behind = |_| async { None };
    assert_eq!(fixture.cluster.resolve_in_doubt(&lost, behind).await, None);
    // Closed timestamps can run ahead of the clock, so storage may show a commit whose timestamp is
    // still in the future. Resolving such a commit must still perform the commit wait.
    let tau_commit = Timestamp(fixture.clock.now().latest.0 + 50_000_000);
    let early = |_| async move { Some(Some(tau_commit)) };
    let outcome = fixture.cluster.resolve_in_doubt(&lost, early).await;
    assert_eq!(outcome, Some(Outcome::Committed { tau_commit }));
    assert!(fixture.clock.now().earliest > tau_commit);
}

/// A fake remote node, reached by function calls. Each leader lookup returns and removes the next
/// element of `leaders`; the last element is returned forever.
struct OtherNode {
    cluster: Cluster,
    leaders: Mutex<Vec<ShardLeader>>,
    asked: AtomicUsize,
}

impl RemoteShards for OtherNode {
    fn has_peers(&self) -> bool {
        true
    }

    fn leader(&self, _shard: ShardId) -> ShardLeader {
        let mut leaders = self.leaders.lock();
        if leaders.len() > 1 { leaders.remove(0) } else { leaders[0] }
    }

    fn call(
        &self,
        node: u64,
        shard: ShardId,
        request: ShardRequest,
    ) -> BoxFuture<Result<ShardResponse, RpcError>> {
        self.asked.fetch_add(1, Ordering::SeqCst);
        let cluster = self.cluster.clone();
        Box::pin(async move {
            match node {
                1 => Ok(ShardResponse::NotLeader),
                2 => Ok(cluster.handle_request(shard, request).await),
                _ => Err(RpcError::NotSent { reason: "no such node".to_owned() }),
            }
        })
    }

    fn send(&self, _node: u64, shard: ShardId, message: ShardMessage) {
        self.cluster.handle_message(shard, message);
    }
}

/// A commit reaches the shard's leader on another node although the first leader lookups are stale,
/// and is decided only once.
///
/// Checks: A1, F1
#[tokio::test]
async fn commit_reaches_the_remote_leader_despite_stale_leader_lookups() {
    let remote_node = fixture(1);
    let here = MemoryJournal::new(0);
    let leaders = vec![
        ShardLeader::Unknown,
        ShardLeader::Remote(3),
        ShardLeader::Remote(1),
        ShardLeader::Remote(2),
    ];
    let other = Arc::new(OtherNode {
        cluster: remote_node.cluster.clone(),
        leaders: Mutex::new(leaders),
        asked: AtomicUsize::new(0),
    });
    let handle: Arc<dyn Journal> = Arc::new(Handle(here.clone()));
    let bounds = adjudicator::Config::default();
    let cluster = Cluster::start_with(
        remote_node.map,
        vec![handle],
        remote_node.clock.clone(),
        bounds,
        Some(other.clone()),
    );
    let request = remote_node.request(&[remote_node.key(0, 0)]);
    let tau_commit = committed(&cluster.commit(request.clone()).await);
    assert_eq!(other.asked.load(Ordering::SeqCst), 3, "one unreachable, one not the leader");
    assert_eq!(remote_node.journals[0].transactions().len(), 1);
    assert!(here.transactions().is_empty(), "this node decides nothing");
    let status = cluster.status(request.id).await;
    assert_eq!(status, TransactionStatus::Committed { tau_commit });
    let closed =
        cluster.close_timestamp(JournalId(0), tau_commit).await.expect("the leader closes it");
    assert!(closed.up_to >= tau_commit);
}

/// A leader without a quorum briefly rejects appends. It refuses the transaction and remembers that
/// outcome. The coordinator must not resend the transaction, because every retry would get the same
/// refusal until the coordinator times out.
///
/// Checks: A1
#[tokio::test]
async fn refusal_by_a_leader_without_quorum_is_not_retried() {
    for deposed in 0..2 {
        let remote_node = fixture(2);
        let other = Arc::new(OtherNode {
            cluster: remote_node.cluster.clone(),
            leaders: Mutex::new(vec![ShardLeader::Remote(2)]),
            asked: AtomicUsize::new(0),
        });
        let handles = (0..2).map(|id| Arc::new(Handle(MemoryJournal::new(id))) as Arc<dyn Journal>);
        let cluster = Cluster::start_with(
            remote_node.map,
            handles.collect(),
            remote_node.clock.clone(),
            adjudicator::Config::default(),
            Some(other.clone()),
        );
        let keys = [remote_node.key(0, 0), remote_node.key(0, 1), remote_node.key(1, 0)];
        *remote_node.journals[deposed].fail.lock() = Some(JournalError::NotLeader { leader: None });
        let outcome = cluster.commit(remote_node.request(&keys)).await;
        assert_matches!(outcome, Outcome::Refused(Refusal::Unavailable { .. }));
        assert_eq!(other.asked.load(Ordering::SeqCst), 1, "shard {deposed} was deposed");
    }
}

/// The deciding shard takes over after a vote would have expired, and before the coordinator's first timeout.
#[tokio::test]
async fn participant_votes_only_once_the_deciding_shard_has_taken_over() {
    let commit = async |mutation| {
        let journals = [0, 1].map(MemoryJournal::new);
        *journals[0].takeover.lock() = Some(Duration::from_millis(1_500));
        let handles = journals.map(|one| Arc::new(Handle(one)) as Arc<dyn Journal>).to_vec();
        let (leaders, asked) = (Mutex::new(vec![ShardLeader::Local]), AtomicUsize::new(0));
        let other = fixture(2);
        let request = other.request(&[other.key(0, 0), other.key(0, 1), other.key(1, 0)]);
        let Fixture { cluster, map, clock, .. } = other;
        let remote = Arc::new(OtherNode { cluster, leaders, asked });
        let config = adjudicator::Config { mutation, ..adjudicator::Config::default() };
        Cluster::start_with(map, handles, clock, config, Some(remote)).commit(request).await
    };
    let (right, wrong) = tokio::join!(commit(None), commit(Some(Mutation::PrepareBeforeTakeover)));
    committed(&right);
    assert_eq!(wrong, Outcome::Refused(Refusal::Expired));
}

#[derive(Default)]
struct Renewals(Mutex<Vec<Vec<PushedClosedTimestamp>>>);

impl ClosedTimestampSink for Renewals {
    fn push(&self, closed: Vec<PushedClosedTimestamp>) {
        self.0.lock().push(closed);
    }
}

#[tokio::test]
async fn closed_timestamps_are_renewed_before_the_clock_passes_the_watermark() {
    let now = Timestamp(1_000_000_000_000);
    let (clock, sink) = (Arc::new(ManualClock::new(now)), Arc::new(Renewals::default()));
    let journals = (0..2).map(|id| Arc::new(Handle(MemoryJournal::new(id))) as Arc<dyn Journal>);
    let cluster = Cluster::start(ShardMap::new(2), journals.collect(), clock.clone());
    let transport = Arc::new(InProcess::default().join(1, Services::default()));
    let (is_far, reading_nodes) = Default::default();
    let pusher = ClosedTimestampPusher::start(
        cluster,
        transport,
        clock,
        sink.clone(),
        is_far,
        reading_nodes,
    );
    for (watermark, renewals) in [
        (now.previous(), 0),
        (now.plus_nanos(10_000_000), 0),
        (now.plus_nanos(1_000), 1),
        (now.plus_nanos(1_000), 1),
        (now.plus_nanos(2_000), 2),
    ] {
        pusher.renew_if_expiring(watermark);
        // Yielding is enough to let the shards finish their work: all tasks run on this thread, and
        // none waits for a timer.
        for _ in 0..100 {
            tokio::task::yield_now().await;
        }
        assert_eq!(sink.0.lock().len(), renewals, "{watermark}");
    }
    assert!(sink.0.lock().iter().all(|closed| closed.len() == 2), "one for each journal");
}

/// A clock that follows tokio's, so that timestamps and timeouts agree while time is paused.
struct PausedClock(tokio::time::Instant);

impl Clock for PausedClock {
    fn now(&self) -> ClockReading {
        let now = Timestamp(1 << 60).plus_nanos(self.0.elapsed().as_nanos() as u64);
        ClockReading { earliest: now, latest: now }
    }

    fn is_synchronized(&self) -> bool {
        true
    }

    fn time_of_day(&self) -> Timestamp {
        self.now().latest
    }

    fn ahead_of_wall(&self) -> Duration {
        Duration::ZERO
    }

    fn export(&self) -> ClockState {
        ClockState::default()
    }
}

#[tokio::test(start_paused = true)]
async fn many_waiting_reads_get_a_lead_until_the_next_commit() {
    for is_permitted in [true, false] {
        let fixture = fixture_with(2, Arc::new(PausedClock(tokio::time::Instant::now())));
        let Fixture { cluster, clock, .. } = &fixture;
        let (sink, (is_far, reading_nodes)) = (Arc::new(Renewals::default()), Default::default());
        let transport = Arc::new(InProcess::default().join(1, Services::default()));
        let (shards, time) = (cluster.clone(), clock.clone());
        let pusher = ClosedTimestampPusher::start(
            shards,
            transport,
            time,
            sink.clone(),
            is_far,
            reading_nodes,
        );
        is_permitted.then(|| pusher.permit_read_lead());
        pusher.reader_begins();
        let pause = || tokio::time::sleep(Duration::from_millis(50));
        pause().await;
        for _ in 0..300 {
            cluster.close_timestamp(JournalId(0), clock.now().latest).await.expect("closed");
        }
        let ahead = clock.now().earliest.plus_nanos(15_000_000);
        pause().await;
        let is_ahead = |closed: &PushedClosedTimestamp| closed.closed.up_to > ahead;
        assert_eq!(sink.0.lock().iter().flatten().any(is_ahead), is_permitted);

        let tau = committed(&cluster.commit(fixture.request(&[fixture.key(1, 0)])).await);
        assert!(sink.0.lock().iter().flatten().next().is_none_or(|first| first.closed.up_to < tau));
        pause().await;
        sink.0.lock().clear();
        pause().await;
        assert_eq!(sink.0.lock().len(), 0);
    }
}

struct PanickingJournal(Handle);

impl Journal for PanickingJournal {
    fn id(&self) -> JournalId {
        self.0.id()
    }

    fn append(&self, _: Arc<JournalEntry>) -> BoxFuture<Result<Position, JournalError>> {
        panic!("a broken invariant")
    }

    fn lead(&self) -> BoxFuture<Result<Leadership, JournalError>> {
        self.0.lead()
    }
}

#[tokio::test]
async fn panic_in_a_shard_is_reported_and_leaves_its_commit_unknown() {
    let mut fixture = fixture(1);
    let journal = Arc::new(PanickingJournal(Handle(MemoryJournal::new(0))));
    fixture.cluster = Cluster::start(ShardMap::new(1), vec![journal], fixture.clock.clone());
    let outcome = fixture.cluster.commit(fixture.request(&[fixture.key(0, 0)])).await;
    assert_matches!(outcome, Outcome::Unknown { .. });
    let failed = tokio::time::timeout(Duration::from_secs(20), fixture.cluster.failed()).await;
    assert_eq!(failed, Ok(ShardId(0)));
}
