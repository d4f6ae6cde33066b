//! Tests that draining and restarting nodes moves the shard leaders without failing any
//! transaction.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use rustix::process::Signal;
use tests::connect::{connect, failure, rows};
use tests::endpoint::Endpoint;
use tests::server::metric;
use tests::wait::{poll, poll_async};
use tests::{Options, Server, command, forming};
use tokio_postgres::{Client, Config, NoTls};

const LIMIT: Duration = Duration::from_secs(90);
const CLIENTS: u64 = 3;
/// Creates the test table. Its ids are far enough apart to be in different shards.
const SETUP: &str = "create table t (id int primary key, n int, log text default '');
    insert into t select i * 5000, 0 from generate_series(0, 7) i";

fn cluster() -> Vec<Server> {
    let options = Options::adjudicators(2).with(&["--concurrency", "locking"]);
    forming::nodes(3, &forming::stall_tolerant(options))
}

async fn run(client: &Client, sql: &str) {
    client.batch_execute(sql).await.unwrap_or_else(|error| panic!("{sql}: {error:?}"));
}

/// Runs `quorate node ACTION ID` on the node at `index`, with that node's own id.
fn change(nodes: &[Server], index: usize, action: &str) {
    let number = forming::status(&nodes[index])["node_id"].to_string();
    let finished = command::run(&nodes[index].data_directory(), &["node", action, &number]);
    assert_eq!(finished.code, Some(0), "{}", finished.stderr);
}

#[tokio::test(flavor = "multi_thread")]
async fn lock_queues_survive_a_drain_and_the_old_leaders_exit() {
    let mut nodes = cluster();
    let (holder, observer) = (connect(&nodes[1]).await, connect(&nodes[2]).await);
    run(&holder, SETUP).await;
    run(&holder, "create table other (id int); create table locked (id int)").await;
    let optimistic = connect(&nodes[2]).await;
    run(&optimistic, "set quorate.concurrency = optimistic").await;
    run(&optimistic, "begin; insert into other values (1)").await;
    run(&holder, "begin; lock locked; select pg_advisory_xact_lock(1); update t set log = 'h'")
        .await;
    let mut waiters = Vec::new();
    for (name, node) in [("a", 2), ("b", 1), ("c", 2)] {
        let client = connect(&nodes[node]).await;
        let sql = format!("update t set log = log || '{name}' where id = 0");
        waiters.push(tokio::spawn(async move { run(&client, &sql).await }));
        let queued = [waiters.len().to_string()];
        let count = "select count(*) from pg_locks where not granted";
        let is_queued = || async { (rows(&observer, count).await == queued).then_some(()) };
        poll_async(LIMIT, is_queued).await.expect("it waits");
    }

    // Drain and stop the first node, which leads all journals.
    change(&nodes, 0, "drain");
    assert!(nodes[0].stop().success());
    let unlocked = rows(&observer, "select id from t for update skip locked").await;
    assert!(unlocked.is_empty(), "{unlocked:?}");
    assert_eq!(rows(&observer, "select pg_try_advisory_lock(1)").await, ["f"]);
    assert_eq!(failure(&observer, "begin; lock locked nowait").await, "55P03");
    run(&observer, "rollback").await;
    run(&holder, "commit").await;
    // The timeout is shorter than the lock lease, so the waiters finish in time only if the commit
    // releases the lock explicitly.
    let waited = tokio::time::timeout(LIMIT / 2, futures::future::try_join_all(waiters)).await;
    waited.expect("the release reaches the new leader").expect("no waiter fails");
    run(&optimistic, "commit").await;
    assert_eq!(rows(&observer, "select log from t where id = 0").await, ["habc"]);
    let adopted = |node: &Server| metric(node, "quorate_adjudicator_handovers_total");
    assert!(nodes[1..].iter().filter_map(adopted).sum::<f64>() >= 1.0, "{}", nodes[0].log());
}

/// A node connects to the shard leader's lock table when one of its sessions first needs a lock. A
/// drain ends all sessions of the node, but that connection must still work after the node is
/// undrained.
#[tokio::test(flavor = "multi_thread")]
async fn follower_acquires_locks_after_drain_and_undrain() {
    let nodes = cluster();
    run(&connect(&nodes[0]).await, SETUP).await;
    let update = "begin; update t set n = n + 1; commit";
    run(&connect(&nodes[1]).await, update).await;
    let is_open = || std::net::TcpStream::connect(nodes[1].sql_address()).is_ok();
    change(&nodes, 1, "drain");
    poll(LIMIT, || (!is_open()).then_some(())).expect("the SQL port closes");
    change(&nodes, 1, "undrain");
    poll(LIMIT, || is_open().then_some(())).expect("the SQL port opens");
    let client = connect(&nodes[1]).await;
    run(&client, update).await;
    assert_eq!(rows(&client, "select distinct n from t").await, ["2"]);
}

/// Runs transactions until `stop` is set, each on a new connection. It does not retry, so any error
/// fails the test.
async fn transact(config: Config, stop: Arc<AtomicBool>, committed: Arc<AtomicU64>) {
    while !stop.load(Ordering::Relaxed) {
        let (client, connection) = config.connect(NoTls).await.expect("the endpoint finds a node");
        tokio::spawn(connection);
        run(&client, "begin; update t set n = n + 1 where id = 0").await;
        run(&client, "update t set n = n + 1 where id > 0").await;
        run(&client, "commit").await;
        committed.fetch_add(1, Ordering::Relaxed);
        // Pause between transactions to limit the load.
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn endpoint_clients_see_no_errors_during_drains_and_a_restart() {
    let mut nodes = cluster();
    run(&connect(&nodes[0]).await, SETUP).await;
    let endpoint = Endpoint::start(&nodes[0]);
    let mut config = Config::new();
    config.hostaddr(endpoint.writer().ip()).port(endpoint.writer().port());
    config.user("admin").dbname("postgres");
    let (stop, committed) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicU64::new(0)));
    let start = |_| tokio::spawn(transact(config.clone(), stop.clone(), committed.clone()));
    let clients: Vec<_> = (0..CLIENTS).map(start).collect();
    let progress = || {
        let wanted = committed.load(Ordering::Relaxed) + CLIENTS;
        let is_over = || {
            assert!(!clients.iter().any(|client| client.is_finished()), "a client has failed");
            (committed.load(Ordering::Relaxed) >= wanted).then_some(())
        };
        poll(LIMIT, is_over).expect("commits go on");
    };
    progress();
    for index in 0..nodes.len() {
        change(&nodes, index, "drain");
        progress();
        change(&nodes, index, "undrain");
    }
    let leader = forming::leaders(&nodes[0])[0];
    let leading = nodes.iter_mut().find(|node| forming::status(node)["node_id"] == leader);
    let leading = leading.expect("a node leads");
    assert!(leading.stop().success());
    progress();
    leading.restart();
    stop.store(true, Ordering::Relaxed);
    futures::future::try_join_all(clients).await.expect("no client fails");
    let counted = rows(&connect(&nodes[0]).await, "select distinct n from t").await;
    assert_eq!(counted, [committed.load(Ordering::Relaxed).to_string()]);
}

/// Locks all rows in a transaction on the connection `holder`, and calls `transfer` to move the
/// shard leaders. Then checks that the rows are still locked and that the transaction can commit.
async fn assert_locks_outlast(holder: &Client, observer: &Client, transfer: impl FnOnce()) {
    run(holder, "begin; update t set n = n + 1").await;
    transfer();
    let unlocked = rows(observer, "select id from t for update skip locked").await;
    assert!(unlocked.is_empty(), "{unlocked:?}");
    run(holder, "commit").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn node_drain_keeps_row_locks_while_another_voter_is_frozen() {
    let nodes = cluster();
    let (holder, observer) = (connect(&nodes[2]).await, connect(&nodes[2]).await);
    run(&holder, SETUP).await;
    let is_silent = || forming::status(&nodes[0])["nodes"][1]["round_trip_ms"].is_null();
    poll(LIMIT, || (!is_silent()).then_some(())).expect("it answers");
    nodes[1].signal(Signal::STOP);
    poll(LIMIT, || is_silent().then_some(())).expect("heartbeats notice the freeze");
    assert_locks_outlast(&holder, &observer, || change(&nodes, 0, "drain")).await;
    nodes[1].signal(Signal::CONT);
}

#[tokio::test(flavor = "multi_thread")]
async fn locks_survive_a_restart_of_the_preferred_leader() {
    let options = Options::adjudicators(2).with(&["--concurrency", "locking"]);
    let options = forming::stall_tolerant(options);
    let preferred = options.clone().with(&["--locality", "region=preferred,zone=a"]);
    let mut nodes = forming::nodes_of(vec![preferred, options.clone(), options], None);
    let set = ["cluster", "set", "--leader-region", "preferred"];
    assert_eq!(command::run(&nodes[0].data_directory(), &set).code, Some(0));
    let (holder, observer) = (connect(&nodes[1]).await, connect(&nodes[2]).await);
    run(&holder, SETUP).await;
    assert_locks_outlast(&holder, &observer, || assert!(nodes[0].stop().success())).await;
    let restart = || {
        nodes[0].restart();
        let is_back = || nodes.iter().all(|node| forming::leaders(node) == [1, 1]).then_some(());
        poll(LIMIT, is_back).expect("the preferred node leads again");
    };
    assert_locks_outlast(&holder, &observer, restart).await;
}
