//! Tests of waits, cancellation and leader transfers, on a cluster of three nodes.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicUsize, Ordering};

use futures::FutureExt;
use protocol::ClockReading;

use super::*;
use crate::{Awaited, Choice, Client, Handle, LockTable, Mode, Owner, RowLock, Verdict};

const SHARD: ShardId = ShardId(0);

#[derive(Default)]
struct SharedNetwork {
    routers: OnceLock<Vec<Weak<NodeRouter>>>,
    leader: Mutex<u32>,
    stopped: Mutex<Vec<u32>>,
    /// While this is set, it lists the nodes to which requests were sent, and none answers.
    unanswered: Mutex<Option<Vec<u32>>>,
    sent: AtomicUsize,
}

struct View(u32, Arc<SharedNetwork>);

impl Network for View {
    fn own_node(&self) -> u32 {
        self.0
    }

    fn shards(&self) -> ShardMap {
        ShardMap::new(1)
    }

    fn leader(&self, _: ShardId) -> Option<u32> {
        Some(*self.1.leader.lock())
    }

    fn nodes(&self, _: bool) -> Vec<u32> {
        vec![0, 1, 2]
    }

    fn is_distant(&self, node: u32) -> bool {
        node != self.0
    }

    fn send(&self, node: u32, request: Request) -> BoxFuture<Option<Response>> {
        self.1.sent.fetch_add(1, Ordering::Relaxed);
        if let Some(asked) = &mut *self.1.unanswered.lock() {
            asked.push(node);
            return Box::pin(std::future::pending());
        }
        let router = self.1.routers.get().expect("started")[node as usize].upgrade();
        let router = router.filter(|_| !self.1.stopped.lock().contains(&node));
        Box::pin(async move { Some(router?.serve(request).await) })
    }
}

struct FixedClock;

impl runtime::Clock for FixedClock {
    fn now(&self) -> ClockReading {
        ClockReading::exact(Timestamp(1))
    }

    fn is_synchronized(&self) -> bool {
        true
    }

    fn time_of_day(&self) -> protocol::Timestamp {
        self.now().latest
    }

    fn ahead_of_wall(&self) -> std::time::Duration {
        std::time::Duration::ZERO
    }

    fn export(&self) -> runtime::clock::ClockState {
        runtime::clock::ClockState::default()
    }
}

/// A test cluster in which node 0 leads the shard, and the sessions run on node 2.
struct Cluster {
    network: Arc<SharedNetwork>,
    routers: Vec<Arc<NodeRouter>>,
    client: Arc<Client>,
}

impl Cluster {
    fn start() -> Cluster {
        let network = Arc::new(SharedNetwork::default());
        let router = |node| {
            let server = Server::start(Arc::new(FixedClock), Duration::from_hours(1));
            NodeRouter::new(server, Box::new(View(node, network.clone())))
        };
        let routers: Vec<_> = (0..3).map(router).collect();
        network.routers.get_or_init(|| routers.iter().map(Arc::downgrade).collect());
        let client = Client::start(routers[2].clone());
        Cluster { network, routers, client }
    }

    fn session(&self, process_id: i32) -> Arc<Handle> {
        self.client.handle(owner(process_id))
    }

    async fn begin_transfer(&self, to: u32) -> Departing {
        let from = *self.network.leader.lock();
        self.routers[from as usize].clone().hand_over(SHARD, to).await
    }

    async fn transfer(&self, to: u32) {
        let departing = self.begin_transfer(to).await;
        *self.network.leader.lock() = to;
        drop(departing);
    }
}

fn owner(process_id: i32) -> Owner {
    Owner { process_id, nonce: 0, database: 5 }
}

fn request(owner: Owner, keys: &str, wait: Wait) -> Acquire {
    let keys = keys.bytes().map(|key| Bytes::from(vec![key])).collect();
    Acquire { owner, sequence: 0, mode: Mode::Update, keys, wait, since: 0, check_at: 0 }
}

async fn ask(session: &Handle, keys: &str, wait: Wait) -> Grant {
    let sequence = session.next_sequence();
    session.acquire(Acquire { sequence, ..request(session.owner(), keys, wait) }).await
}

async fn commit(session: &Arc<Handle>, horizon: u64) {
    session.release(0..session.new_sequence() + 1, Timestamp(horizon), Awaited::Always);
    session.settled().await;
}

/// The state consists of the holders, the wait queues and the commit timestamps.
#[tokio::test]
async fn row_lock_state_survives_leader_transfers() {
    let cluster = Cluster::start();
    let [earlier, holder, first, second] = [1, 2, 4, 3].map(|id| cluster.session(id));
    ask(&earlier, "z", Wait::No).await;
    commit(&earlier, 5).await;
    assert_eq!(ask(&holder, "a", Wait::No).await.status, Status::Granted);
    for waiter in [&first, &second] {
        assert_eq!(ask(waiter, "a", Wait::Queue).await.status, Status::Queued(owner(2), 0));
    }
    for to in [1, 0, 2, 1] {
        cluster.transfer(to).await;
    }
    assert_eq!(cluster.routers[0].server.list(false).0, [], "a former leader keeps no waits");
    cluster.network.stopped.lock().push(0);
    assert_eq!(ask(&earlier, "a", Wait::No).await.status, Status::Busy);
    assert_eq!(ask(&earlier, "z", Wait::No).await.horizon, Timestamp(5));
    commit(&holder, 9).await;
    assert_eq!(ask(&second, "a", Wait::No).await.status, Status::Busy);
    let granted = Grant { granted: 1, horizon: Timestamp(9), status: Status::Granted };
    assert_eq!(ask(&first, "a", Wait::Queue).await, granted);
}

#[tokio::test]
async fn leader_transfer_forwards_lock_releases_and_delays_lock_requests() {
    let cluster = Cluster::start();
    let [holder, next] = [1, 2].map(|id| cluster.session(id));
    ask(&holder, "a", Wait::No).await;
    let departing = cluster.begin_transfer(1).await;
    commit(&holder, 9).await;
    let mut asking = Box::pin(ask(&next, "a", Wait::No));
    assert_eq!(asking.as_mut().now_or_never(), None, "the old leader grants nothing");
    *cluster.network.leader.lock() = 1;
    drop(departing);
    assert_eq!(asking.await, Grant { granted: 1, horizon: Timestamp(9), status: Status::Granted });
}

#[tokio::test]
async fn leader_serves_row_locks_again_after_failed_transfer_or_reelection() {
    let cluster = Cluster::start();
    let [holder, other] = [1, 2].map(|id| cluster.session(id));
    ask(&holder, "a", Wait::No).await;
    drop(cluster.begin_transfer(1).await);
    assert_eq!(ask(&other, "a", Wait::No).await.status, Status::Busy);
    cluster.transfer(2).await;
    *cluster.network.leader.lock() = 0;
    assert_eq!(ask(&other, "b", Wait::No).await.status, Status::Granted);
}

/// Locks of other sessions, and locks acquired after the transfer, stay held.
#[tokio::test]
async fn old_leader_can_release_selected_sessions_locks_after_a_transfer() {
    let cluster = Cluster::start();
    let [holder, waiter, other, next] = [1, 2, 3, 4].map(|id| cluster.session(id));
    ask(&holder, "a", Wait::No).await;
    ask(&waiter, "a", Wait::Queue).await;
    ask(&other, "b", Wait::No).await;
    let departing = cluster.begin_transfer(1).await;
    let copied = departing.locks_of(1..3);
    *cluster.network.leader.lock() = 1;
    drop(departing);
    let later = Acquire { sequence: 1, ..request(owner(1), "c", Wait::No) };
    assert_eq!(holder.acquire(later).await.status, Status::Granted);
    copied.release(Timestamp(7)).await;
    let granted = Grant { granted: 1, horizon: Timestamp(7), status: Status::Granted };
    assert_eq!(ask(&next, "a", Wait::No).await, granted);
    for key in ["b", "c"] {
        assert_eq!(ask(&next, key, Wait::No).await.status, Status::Busy);
    }
}

#[test]
fn leader_transfer_drops_the_largest_lock_holders_if_over_its_size_limit() {
    let (mut old, mut new) = (LockTable::new(1 << 20), LockTable::new(1 << 20));
    old.acquire(&request(owner(1), "abcdefgh", Wait::No));
    old.acquire(&request(owner(2), "xy", Wait::No));
    old.acquire(&request(owner(3), "a", Wait::Queue));
    new.import(|_| true, old.export(|_| true, old.held_bytes() / 2));
    let statuses = ["x", "a", "b"].map(|key| new.acquire(&request(owner(4), key, Wait::No)).status);
    assert_eq!(statuses, [Status::Busy, Status::Busy, Status::Granted]);
    (1..=4).for_each(|id| new.release(owner(id), 0..1, Timestamp::ZERO));
    old.remove_rows(|_| true);
    assert_eq!((old.held_bytes(), new.held_bytes()), (0, 0));
}

fn table_request(session: &Handle, mode: Mode, wait: Wait) -> Acquire {
    Acquire { mode, sequence: session.next_sequence(), ..request(session.owner(), "t", wait) }
}

#[tokio::test]
async fn table_lock_is_requested_from_all_nodes_before_any_answers() {
    let cluster = Cluster::start();
    let ddl = cluster.session(1);
    *cluster.network.unanswered.lock() = Some(Vec::new());
    let answer = ddl.acquire(table_request(&ddl, Mode::AccessExclusive, Wait::No));
    assert_eq!(futures::FutureExt::now_or_never(answer), None);
    assert_eq!(*cluster.network.unanswered.lock(), Some(vec![0, 1]));
}

/// Two such requests would deadlock if each kept the nodes that it had reached first.
#[tokio::test]
async fn waiting_table_lock_is_held_only_on_the_nodes_before_the_busy_one() {
    for busy in 0..3 {
        let cluster = Cluster::start();
        let clients: Vec<_> =
            cluster.routers.iter().map(|one| Client::start(one.clone())).collect();
        let (reader, ddl) = (clients[busy].handle(owner(1)), cluster.session(2));
        let read = |session: &Handle| table_request(session, Mode::AccessShare, Wait::No);
        let exclude = |wait| table_request(&ddl, Mode::AccessExclusive, wait);
        assert_eq!(reader.acquire(read(&reader)).await.status, Status::Granted);
        assert_eq!(ddl.acquire(exclude(Wait::No)).await.status, Status::Busy);
        let free_nodes = async || {
            let mut free = Vec::new();
            for (node, client) in clients.iter().enumerate() {
                let other = client.handle(Owner { nonce: rand::random(), ..owner(3) });
                if other.acquire(read(&other)).await.status == Status::Granted {
                    free.push(node);
                }
                commit(&other, 0).await;
            }
            free
        };
        assert_eq!(free_nodes().await, Vec::from_iter(busy..3));

        commit(&reader, 0).await;
        assert_eq!(ddl.acquire(exclude(Wait::Queue)).await.status, Status::Granted);
        assert!(free_nodes().await.is_empty());
        commit(&ddl, 0).await;
        assert_eq!(free_nodes().await, [0, 1, 2]);
    }
}

/// Checks: K2
#[tokio::test]
async fn request_that_arrives_after_its_release_takes_no_lock() {
    let cluster = Cluster::start();
    let (owner, leader) = (owner(1), &cluster.routers[0]);
    leader.serve(Request::Release { owner, sequences: 0..1, horizon: Timestamp::ZERO }).await;
    let locks = vec![RowLock { key: "a".into(), mode: Mode::Update, sequence: 0, is_kept: true }];
    let (candidates, since) = (locks.clone(), Timestamp::MAX);
    let ticket = crate::Ticket { node: 2, number: 1 };
    for late in [
        Request::Acquire(request(owner, "a", Wait::Skip)),
        Request::Enqueue { request: request(owner, "a", Wait::Optional), ticket },
        Request::Announce(request(owner, "a", Wait::No)),
        Request::AcquireAll { owner, locks },
        Request::Choose(Choice { owner, candidates, count: 1, since, awaits_commits: true }),
    ] {
        leader.serve(late).await;
    }
    assert_eq!(ask(&cluster.session(2), "a", Wait::No).await.status, Status::Granted);
}

/// Checks: K2
#[tokio::test]
async fn release_that_reaches_the_next_leader_before_the_locks_frees_them() {
    let cluster = Cluster::start();
    ask(&cluster.session(1), "a", Wait::No).await;
    let release = Request::Release { owner: owner(1), sequences: 0..1, horizon: Timestamp(4) };
    cluster.routers[1].serve(release).await;
    cluster.transfer(1).await;
    let granted = Grant { granted: 1, horizon: Timestamp(4), status: Status::Granted };
    assert_eq!(ask(&cluster.session(2), "a", Wait::No).await, granted);
}

/// Checks: K2
#[tokio::test(start_paused = true)]
async fn lost_release_is_sent_again() {
    let cluster = Cluster::start();
    let [holder, waiter] = [1, 2].map(|id| cluster.session(id));
    ask(&holder, "a", Wait::No).await;
    assert!(ask(&waiter, "a", Wait::Queue).await.is_waiting());
    cluster.network.stopped.lock().push(0);
    commit(&holder, 9).await;
    cluster.network.stopped.lock().clear();
    assert_eq!(waiter.woken().await.map(|grant| grant.status), Some(Status::Granted));
}

/// Checks: K2
#[tokio::test(start_paused = true)]
async fn choice_waits_for_a_holder_that_commits_also_after_a_transfer() {
    let cluster = Cluster::start();
    let ([holder, next], id) =
        ([1, 2].map(|id| cluster.session(id)), protocol::TransactionId(Default::default()));
    ask(&holder, "a", Wait::No).await;
    holder.new_sequence();
    holder.release_with_commit(id);
    holder.settled().await;
    cluster.transfer(1).await;
    let lock = |(sequence, key): (u64, &'static str)| RowLock {
        key: key.into(),
        mode: Mode::Update,
        sequence,
        is_kept: true,
    };
    let (candidates, since) = ([(0, "a"), (1, "b")].map(lock).to_vec(), Timestamp::MAX);
    let choice = Choice { owner: next.owner(), candidates, count: 1, since, awaits_commits: true };
    let mut choosing = Box::pin(next.choose(choice));
    assert_eq!(choosing.as_mut().now_or_never(), None);
    cluster.routers[1].server.committed([(id, Timestamp(7))].into_iter());
    let chosen = choosing.now_or_never().flatten().expect("the commit wakes the request");
    assert_eq!(
        (chosen.verdicts, chosen.horizon),
        (vec![Verdict::Granted, Verdict::NotExamined], Timestamp(7))
    );
}

/// Checks: K4
#[tokio::test(start_paused = true)]
async fn messages_during_a_wait_do_not_depend_on_the_number_of_waiters() {
    let mut counts = Vec::new();
    for count in [2, 200] {
        let cluster = Cluster::start();
        let sessions = Vec::from_iter((0..count).map(|id| cluster.session(id)));
        for session in &sessions {
            ask(session, "a", Wait::Queue).await;
        }
        let before = cluster.network.sent.load(Ordering::Relaxed);
        let waiting = join_all(sessions[1..].iter().map(|session| session.woken()));
        assert!(tokio::time::timeout(Duration::from_millis(10_100), waiting).await.is_err());
        counts.push(cluster.network.sent.load(Ordering::Relaxed) - before);
    }
    assert_eq!(counts, [20, 20], "one renewal and one verification a second");
}

/// Checks: K4
#[tokio::test(start_paused = true)]
async fn waiter_repeats_its_request_if_its_wake_or_its_leader_is_lost() {
    let cluster = Cluster::start();
    let [holder, first, second] = [1, 2, 3].map(|id| cluster.session(id));
    ask(&holder, "a", Wait::No).await;
    ask(&first, "a", Wait::Queue).await;
    ask(&second, "a", Wait::Queue).await;
    cluster.network.stopped.lock().push(2);
    commit(&holder, 9).await;
    assert_eq!(first.woken().await, None);
    assert_eq!(ask(&first, "a", Wait::Queue).await.status, Status::Granted);
    *cluster.network.leader.lock() = 1;
    assert_eq!(second.woken().await, None);
    assert_eq!(ask(&second, "a", Wait::Queue).await.status, Status::Granted);
}
