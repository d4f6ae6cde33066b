//! Three nodes on loopback: cluster formation, transactions on every node, leader crashes, restarts
//! and catch-up.
//!
//! Checks: D1, D2, L1, F1, A1

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use tests::bank::{self, Load};
use tests::connect::{connect, rows};
use tests::forming::{self, status};
use tests::wait::poll_async;
use tests::{Options, Server};

const PHASE_LIMIT: Duration = Duration::from_secs(30);

fn three_nodes() -> Vec<Server> {
    forming::nodes(3, &Options::adjudicators(4))
}

async fn check(server: &Server, acknowledged: &[i64], when: &str) {
    let found = bank::violations(server, acknowledged).await;
    assert!(found.is_empty(), "{when}:\n{}\n{}", found.join("\n"), server.log());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn acknowledged_transfers_survive_two_leader_crashes() {
    let mut servers = three_nodes();
    bank::create(&servers[0]).await.expect("the bank tables are created");
    let next = Arc::new(AtomicU64::new(1));
    let mut acknowledged = Vec::new();

    // The first node leads all journals, so killing it interrupts all of them.
    let all: Vec<&Server> = servers.iter().collect();
    let load = Load::start(&all, &next).await;
    load.progress("on three nodes", &all).await;
    servers[0].kill();
    let rest: Vec<&Server> = servers[1..].iter().collect();
    load.progress("after the leader was killed", &rest).await;
    load.end(&mut acknowledged).await;
    for server in &servers[1..] {
        check(server, &acknowledged, "after the leader was killed").await;
    }

    // The first node restarts and catches up; then the new leader is killed.
    servers[0].restart();
    check(&servers[0], &acknowledged, "on the restarted node").await;
    let leader = status(&servers[0])["journals"][0]["leader"].as_u64().expect("led");
    let leader = usize::try_from(leader).expect("small") - 1;
    let all: Vec<&Server> = servers.iter().collect();
    let load = Load::start(&all, &next).await;
    load.progress("on three nodes again", &all).await;
    servers[leader].kill();
    let rest: Vec<&Server> =
        servers.iter().enumerate().filter(|(at, _)| *at != leader).map(|(_, one)| one).collect();
    load.progress("after the second leader was killed", &rest).await;
    load.end(&mut acknowledged).await;
    servers[leader].restart();
    for server in &servers {
        check(server, &acknowledged, "at the end").await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn acknowledged_commit_is_immediately_visible_on_all_nodes() {
    let servers = three_nodes();
    let mut clients = Vec::new();
    for server in &servers {
        clients.push(connect(server).await);
    }
    clients[0]
        .batch_execute("create table counter (id int primary key, value int not null)")
        .await
        .expect("created");
    clients[1].batch_execute("insert into counter values (1, 0)").await.expect("inserted");
    for round in 1..=60_usize {
        let (writer, reader) = (round % 3, (round + 1) % 3);
        let update = "update counter set value = value + 1 where id = 1";
        clients[writer].batch_execute(update).await.expect("nobody else writes");
        let seen = rows(&clients[reader], "select value from counter").await;
        assert_eq!(seen, [round.to_string()], "node {reader} after node {writer}");
    }
    let query = "select node_id, role, standing, state from sys.nodes order by node_id";
    let nodes = rows(&clients[2], query).await;
    let seen = ["1|full|member|reachable", "2|full|member|reachable", "3|full|member|ready"];
    assert_eq!(nodes, seen);
    let query = "select leader, voters, learners from sys.shards where shard_id = 0";
    let shard = clients[2].query_one(query, &[]).await.expect("there is one");
    let (leader, mut voters): (i64, Vec<i64>) = (shard.get(0), shard.get(1));
    voters.sort_unstable();
    assert_eq!((voters, shard.get::<_, Vec<i64>>(2)), (vec![1, 2, 3], vec![]));
    let query = "select 0 = any (leads) from sys.nodes where node_id = $1";
    let leads = clients[2].query_one(query, &[&leader]).await.expect("it is a node");
    assert!(leads.get::<_, bool>(0), "{leader}");
    // A node counts from the first heartbeat after its start.
    let spare = || status(&servers[1])["fault_tolerance"].take();
    let is_redundant = || spare()["max_node_failures_without_losing_availability"] == 1;
    let counted = tests::wait::poll(tests::forming::PLACED_LIMIT, || is_redundant().then_some(()));
    assert!(counted.is_some(), "{}", spare());
}

#[tokio::test(flavor = "multi_thread")]
async fn minority_serves_only_stale_reads_until_quorum_returns() {
    let mut servers = three_nodes();
    let client = connect(&servers[2]).await;
    let setup = "create table t (id int primary key); insert into t values (1)";
    client.batch_execute(setup).await.expect("created");
    let before = rows(&client, "select clock_timestamp()::text").await.remove(0);
    // This read makes the node advance its watermark to the present. The stale reads below rely on
    // that.
    assert_eq!(rows(&client, "select id from t").await, ["1"]);
    servers[0].kill();
    servers[1].kill();
    let past = format!("select id from t as of system time '{before}'");
    assert_eq!(rows(&client, &past).await, ["1"]);
    client.batch_execute("set quorate.max_staleness = '10min'").await.expect("set");
    assert_eq!(rows(&client, "select id from t").await, ["1"]);
    let refused = client.batch_execute("insert into t values (2)").await;
    let error = refused.expect_err("there is no quorum");
    let code = error.code().expect("the node answers").code().to_owned();
    assert!(["57P03", "08007"].contains(&code.as_str()), "{error:?}");
    servers[0].restart();
    let alive = poll_async(PHASE_LIMIT, || async {
        client.batch_execute("insert into t values (3)").await.ok()
    });
    assert!(alive.await.is_some(), "two of three commit:\n{}", servers[2].log());
    let seen = rows(&client, "select id from t where id <> 2 order by id").await;
    assert_eq!(seen, ["1", "3"]);
}

/// Runs `quorate cert`.
fn cert(directory: &std::path::Path, arguments: &[&str]) {
    let mut command = std::process::Command::new(tests::server::program());
    let command = command.arg("cert").args(arguments).arg("--certs-dir").arg(directory);
    let output = command.output().expect("run");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn secure_cluster_forms_and_rotates_certificates_online() {
    let home = tempfile::tempdir().expect("a temporary directory");
    let certs = home.path().join("certs");
    cert(&certs, &["create-ca"]);
    for node in ["1", "2", "3"] {
        cert(&certs, &["create-node", "--node-id", node]);
    }
    let folder = |node: u32| certs.join(format!("node-{node}")).display().to_string();
    let founder = Server::start(Options::secure().with(&["--certs-dir", &folder(1)]));
    let address = founder.node_address().to_string();
    let member = |node| {
        let arguments = ["--certs-dir", &folder(node), "--join", &address];
        Server::start(Options::secure().with(&arguments))
    };
    let (mut second, third) = (member(2), member(3));
    forming::wait_formed(&founder, 3);
    assert_eq!(status(&third)["node_id"], 3, "the number is that of the certificate");
    let client = connect(&founder).await;
    let setup = "create table t (id int primary key); insert into t values (1)";
    client.batch_execute(setup).await.expect("a majority has it");
    // Rotates all node certificates. The restarted node must reconnect with the new ones.
    cert(&certs, &["rotate"]);
    for server in [&founder, &third] {
        server.signal(rustix::process::Signal::HUP);
    }
    second.kill();
    client.batch_execute("insert into t values (2)").await.expect("two of three have it");
    second.restart();
    drop(third);
    client.batch_execute("insert into t values (3)").await.expect("the second has caught up");
    assert_eq!(rows(&client, "select count(*) from t").await, ["3"]);
}
