//! Membership changes under load: joins, decommissions, drains, lost disks, stale data directories,
//! witnesses, storage and gateway nodes, and zone failures.
//!
//! Checks: D1, F1, A1

use std::path::Path;
use std::process::Output;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use rustix::process::Signal;
use tests::bank::{self, Load};
use tests::connect::{connect, rows, sqlstate, try_connect};
use tests::forming::{self, voters};
use tests::server::{http_get, program, start_command};
use tests::wait::{poll, poll_async};
use tests::{Options, Server};

const LIMIT: Duration = Duration::from_secs(30);
/// How long a write without a quorum must stay blocked.
const NO_QUORUM_WAIT: Duration = Duration::from_millis(500);
/// Exit codes of the program.
const EXIT_FAILURE: i32 = 1;
const EXIT_DIRECTORY: i32 = 6;

/// Runs `quorate` with `arguments` on the data directory of `server`.
fn run_command(server: &Server, arguments: &[&str]) -> Output {
    let mut command = std::process::Command::new(program());
    let command = command.args(arguments).arg("--data-dir").arg(server.data_directory());
    command.output().expect("run")
}

/// Runs a subcommand that must succeed, and returns its stdout.
fn run_ok(server: &Server, arguments: &[&str]) -> String {
    let output = run_command(server, arguments);
    let message = String::from_utf8_lossy(&output.stdout).into_owned();
    let log = server.log();
    assert!(output.status.success(), "{message}{}\n{log}", String::from_utf8_lossy(&output.stderr));
    message
}

/// Runs `quorate start` on a directory where it is expected to exit with an error.
fn start_on(data: &Path, more: &[&str]) -> Output {
    let mut command = start_command(data);
    command.arg("--insecure").args(more);
    for option in ["--sql-addr", "--http-addr", "--node-addr"] {
        command.args([option, &tests::server::free_address().to_string()]);
    }
    command.output().expect("run")
}

fn error(output: &Output) -> String {
    String::from_utf8_lossy(&output.stderr).into_owned()
}

/// Runs a statement, and retries after the errors of a leader change (40001, 57P03).
async fn write(client: &tokio_postgres::Client, statement: &str) {
    let written = poll_async(LIMIT, || async {
        match client.batch_execute(statement).await {
            Err(error) if ["40001", "57P03"].contains(&sqlstate(&error).as_str()) => None,
            answer => Some(answer),
        }
    });
    written.await.expect("in time").expect("the statement succeeds");
}

fn with_locality(locality: &str) -> Options {
    Options::default().with(&["--cache", "128MiB", "--locality", locality])
}

fn node_id(server: &Server) -> u64 {
    forming::status(server)["node_id"].as_u64().expect("a number")
}

/// Starts six voters, in zones a, b, c, a, b, c.
fn six_voters(adjudicators: u32) -> Vec<Server> {
    let founder = Options::adjudicators(adjudicators).with(&["--locality", "zone=a"]);
    let mut servers = vec![Server::start(founder)];
    run_ok(&servers[0], &["cluster", "set", "--journal-replicas", "6"]);
    let zones = ["zone=b", "zone=c", "zone=a", "zone=b", "zone=c"];
    servers.extend(forming::join(&servers[0], zones.map(with_locality).to_vec()));
    forming::wait_formed(&servers[0], 6);
    servers
}

/// Starts a node that joins `member`.
fn join_node(member: &Server, locality: &str) -> Server {
    forming::join(member, vec![with_locality(locality)]).remove(0)
}

#[test]
fn sigterm_stops_a_node_that_is_waiting_to_join() {
    let mut server = Server::start(Options::adjudicators(1));
    assert!(server.stop().success());
    std::fs::remove_dir_all(server.data_directory()).expect("removed");
    // Point `--join` at the node's own address. The node binds that port but does not answer on it
    // until it has joined, so it waits forever.
    let address = server.node_address().to_string();
    *server.options_mut() = Options::adjudicators(1).with(&["--join", &address]);
    server.spawn();
    poll(LIMIT, || server.data_directory().join("lock").exists().then_some(())).expect("it starts");
    assert!(server.stop().success(), "{}", server.log());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn cluster_grows_to_five_nodes_and_shrinks_to_three_under_load() {
    let founder = Server::start(Options::adjudicators(2).with(&["--locality", "zone=a"]));
    bank::create(&founder).await.expect("the bank tables are created");
    let next = Arc::new(AtomicU64::new(1));
    let load = Load::start(&[&founder], &next).await;
    let second = join_node(&founder, "zone=b");
    let mut third = join_node(&founder, "zone=c");
    forming::wait_formed(&founder, 3);
    let two = Load::start(&[&second], &next).await;
    // The third node misses writes while it is down, and catches up under load.
    third.kill();
    load.progress("without the third", &[&founder, &second]).await;
    run_ok(&founder, &["cluster", "set", "--journal-replicas", "5"]);
    third.restart();
    let mut fourth = join_node(&founder, "zone=a");
    let mut fifth = join_node(&founder, "zone=b");
    forming::wait_formed(&founder, 5);
    two.progress("on five nodes", &[&founder, &second]).await;
    run_ok(&second, &["cluster", "set", "--journal-replicas", "3"]);
    // Node 4 is decommissioned through another node, and node 5 through itself.
    let message = run_ok(&founder, &["node", "decommission", "4"]);
    assert!(message.contains("decommissioning") && message.ends_with("done\n"), "{message}");
    run_ok(&fifth, &["node", "decommission", "5"]);
    for gone in [&mut fourth, &mut fifth] {
        assert!(gone.wait_exit().success(), "{}", gone.log());
        assert!(gone.log().contains("can be removed"), "{}", gone.log());
    }
    assert_eq!(voters(&founder), [1, 2, 3]);
    load.progress("on three nodes", &[&founder, &second]).await;
    let mut acknowledged = load.end_without_errors().await;
    acknowledged.extend(two.end_without_errors().await);
    for server in [&founder, &second, &third] {
        let found = bank::violations(server, &acknowledged).await;
        assert!(found.is_empty(), "{}\n{}", found.join("\n"), server.log());
    }
}

/// A data directory of another cluster cannot join either.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn decommissioned_node_can_be_replaced_but_cannot_return() {
    let mut servers = forming::nodes(3, &Options::adjudicators(2));
    let client = connect(&servers[0]).await;
    client.batch_execute("create table t (id int primary key)").await.expect("created");
    let early = run_command(&servers[0], &["node", "decommission", "3"]);
    assert_eq!(early.status.code(), Some(EXIT_FAILURE));
    assert!(error(&early).contains("2 reachable nodes would remain"), "{}", error(&early));
    // Node 3 is lost, and a new node replaces it.
    servers[2].kill();
    let fourth = join_node(&servers[0], "region=here,zone=z2");
    run_ok(&servers[1], &["node", "decommission", "3"]);
    run_ok(&servers[0], &["node", "decommission", "3"]);
    assert_eq!(voters(&servers[0]), [1, 2, 4]);
    write(&client, "insert into t values (1)").await;
    // The decommissioned node's disk reappears. Its data is stale and must not be served.
    for _ in 0..2 {
        let refused = start_on(&servers[2].data_directory(), &[]);
        assert_eq!(refused.status.code(), Some(EXIT_DIRECTORY), "{}", error(&refused));
        assert!(error(&refused).contains("node 3 was removed"), "{}", error(&refused));
    }
    // A data directory of another cluster cannot join either.
    let home = tempfile::tempdir().expect("a temporary directory");
    let data = home.path().join("data");
    forming::write_identity(&data, false);
    let refused = start_on(&data, &["--join", &fourth.node_address().to_string()]);
    assert_eq!(refused.status.code(), Some(EXIT_DIRECTORY), "{}", error(&refused));
    assert!(error(&refused).contains("another cluster"), "{}", error(&refused));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn drained_node_rejects_clients_until_undrained() {
    let mut servers = forming::nodes(3, &Options::adjudicators(2));
    let client = connect(&servers[0]).await;
    client.batch_execute("create table t (id int primary key)").await.expect("created");
    // Drain node 1, which leads all journals.
    run_ok(&servers[1], &["node", "drain", "1"]);
    let closed = poll(LIMIT, || client.is_closed().then_some(()));
    assert!(closed.is_some(), "its sessions end");
    let ready = |server: &Server| http_get(server.http_address(), "/readyz");
    assert!(ready(&servers[0]).expect("it answers").1.contains("drained"));
    assert!(try_connect(&servers[0]).await.is_err(), "a drained node accepts no connection");
    assert_eq!(voters(&servers[1]), [1, 2, 3], "it stays a member");
    let other = connect(&servers[1]).await;
    write(&other, "insert into t values (1)").await;
    // The drained node can undrain itself.
    run_ok(&servers[0], &["node", "undrain", "1"]);
    let again = poll_async(LIMIT, || async { try_connect(&servers[0]).await.ok() }).await;
    assert_eq!(rows(&again.expect("serves"), "select id from t").await, ["1"]);
    assert!(servers[0].stop().success());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn two_regions_with_a_witness_survive_the_loss_of_either() {
    let founder = Options::adjudicators(2).with(&["--locality", "region=east"]);
    let mut east = Server::start(founder);
    let witness = with_locality("region=north").with(&["--role", "witness"]);
    let mut joined = forming::join(&east, vec![witness, with_locality("region=west")]);
    let (mut west, witness) = (joined.remove(1), joined.remove(0));
    forming::wait_formed(&east, 3);
    assert!(try_connect(&witness).await.is_err(), "it has no SQL port");
    let client = connect(&east).await;
    let setup =
        "create table t (id int primary key); insert into t select generate_series(1, 5000)";
    client.batch_execute(setup).await.expect("created");
    let leads = |node: u64, seen: &Server| {
        let all = || forming::leaders(seen).iter().all(|leader| *leader == node).then_some(());
        assert!(poll(LIMIT, all).is_some(), "{}", forming::status(seen));
    };
    run_ok(&west, &["cluster", "set", "--leader-region", "west"]);
    leads(node_id(&west), &witness);
    for id in [5001, 5002] {
        let (gone, stays) = if id == 5001 { (&mut west, &east) } else { (&mut east, &west) };
        gone.kill();
        let client = bank::connect_soon(stays).await;
        write(&client, &format!("insert into t values ({id})")).await;
        gone.restart();
        let count = rows(&connect(gone).await, "select count(*) from t").await;
        assert_eq!(count, [id.to_string()], "the region is back");
    }
    leads(node_id(&west), &witness);
    let bytes = |server: &Server| {
        let size = &forming::status(server)["storage"]["size_bytes"];
        size.as_u64().expect("a size")
    };
    // The rows count once a checkpoint has stored them.
    let has_no_rows = poll(LIMIT, || (bytes(&witness) * 4 < bytes(&west)).then_some(()));
    assert!(has_no_rows.is_some(), "{} and {} bytes", bytes(&witness), bytes(&west));
    // A node can join through a witness, although a witness stores no rows and so cannot supply the
    // new node's storage snapshot.
    let new = forming::join(&witness, vec![with_locality("region=west")]).remove(0);
    assert_eq!(rows(&connect(&new).await, "select count(*) from t").await, ["5002"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn six_voters_accept_writes_with_two_down_but_not_with_three() {
    let mut servers = six_voters(1);
    let client = connect(&servers[1]).await;
    client.batch_execute("create table t (id int primary key)").await.expect("created");
    // Kill both nodes of zone a. One of them is the first node, which is the leader.
    servers[0].kill();
    servers[3].kill();
    write(&client, "insert into t values (1)").await;
    servers[5].kill();
    // Three of six voters are not a quorum, so the write blocks until a fourth voter returns.
    let mut waiting = std::pin::pin!(write(&client, "insert into t values (2)"));
    let refused = tokio::time::timeout(NO_QUORUM_WAIT, &mut waiting).await;
    assert!(refused.is_err(), "it was written without a majority");
    let back = tokio::task::spawn_blocking(move || {
        servers[5].restart();
        servers
    });
    waiting.await;
    let servers = back.await.expect("the node starts");
    let client = connect(&servers[5]).await;
    assert_eq!(rows(&client, "select id from t order by id").await, ["1", "2"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn cluster_recovers_all_commits_after_losing_three_of_six_voters() {
    let mut servers = six_voters(2);
    bank::create(&servers[1]).await.expect("the bank tables are created");
    let lost = [0, 3, 5].map(|index| node_id(&servers[index]).to_string()).join(",");
    let recover = ["cluster", "recover", "--lost", &lost];
    assert!(error(&run_command(&servers[1], &recover)).contains("is not lost"));
    // Set up the worst case, in which only one of the three survivors has the latest commits. The
    // other two are frozen during the writes.
    servers[2].signal(Signal::STOP);
    servers[4].signal(Signal::STOP);
    let load = Load::start(&[&servers[1]], &Arc::new(AtomicU64::new(1))).await;
    load.progress("with four voters", &[&servers[1]]).await;
    let mut acknowledged = Vec::new();
    load.end(&mut acknowledged).await;
    [0, 2, 3, 4, 5].into_iter().for_each(|index| servers[index].kill());
    let reader = connect(&servers[1]).await;
    reader.batch_execute("set quorate.max_staleness = '5min'").await.expect("set");
    let seen: usize =
        rows(&reader, "select count(*) from ledger").await[0].parse().expect("a count");
    assert!(seen >= acknowledged.len(), "{seen} transfers");
    let refusal = |arguments: &[&str], reason: &str| {
        let message = || error(&run_command(&servers[1], arguments));
        assert!(
            poll(LIMIT, || message().contains(reason).then_some(())).is_some(),
            "{}",
            message()
        );
    };
    refusal(&recover, "must be running and agree");
    let other =
        forming::voters(&servers[1]).into_iter().filter(|node| *node != node_id(&servers[1]));
    let five: Vec<String> = other.map(|node| node.to_string()).collect();
    refusal(&["cluster", "recover", "--lost", &five.join(",")], "--allow-data-loss");
    // Restart the two lagging survivors in the background. They have no quorum, so they become
    // ready only after the recovery.
    let [_, ahead, behind, _, also_behind, _] = &mut servers[..] else { unreachable!("six") };
    std::thread::scope(|scope| {
        scope.spawn(|| behind.restart());
        scope.spawn(|| also_behind.restart());
        let recovered = poll(LIMIT, || run_command(ahead, &recover).status.success().then_some(()));
        assert!(recovered.is_some(), "{}", error(&run_command(ahead, &recover)));
    });
    assert_eq!(voters(&servers[1]).len(), 3);
    // The recovered cluster survives the loss of the node that had the latest commits.
    servers[1].kill();
    write(&connect(&servers[2]).await, "create table t (id int primary key)").await;
    for server in [&servers[2], &servers[4]] {
        assert_eq!(bank::violations(server, &acknowledged).await, [""; 0]);
    }
    let back = start_on(&servers[0].data_directory(), &[]);
    assert!(error(&back).contains("was removed"), "{}", error(&back));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn gateway_keeps_serving_during_a_storage_shard_split_and_replica_loss() {
    let mut founder = Server::start(Options::adjudicators(2).with(&["--locality", "zone=a"]));
    let setup = "create table t (id bigint primary key, n int); create index on t (n);
                 insert into t select i * 1000, i from generate_series(1, 2000) i";
    connect(&founder).await.batch_execute(setup).await.expect("created");
    let keeping =
        |(zone, share)| with_locality(zone).with(&["--role", "storage", "--share", share]);
    let halves = [("zone=a", "1/2"), ("zone=a", "2/2"), ("zone=b", "1/2"), ("zone=c", "2/2")];
    let mut storage = forming::join(&founder, halves.map(keeping).to_vec());
    let gateway =
        forming::join(&storage[0], vec![with_locality("zone=a").with(&["--role", "gateway"])])
            .remove(0);
    assert!(try_connect(&storage[0]).await.is_err(), "it has no SQL port");
    run_ok(&gateway, &["node", "decommission", "1"]);
    assert!(founder.wait_exit().success());
    forming::wait_formed(&gateway, 3);
    assert!(!voters(&gateway).contains(&node_id(&gateway)));
    let client = connect(&gateway).await;
    write(&client, "alter table t alter n type bigint").await;
    bank::create(&gateway).await.expect("the bank tables are created");
    let load = Load::start(&[&gateway], &Arc::new(AtomicU64::new(1))).await;
    // Under load, split the first storage shard in two. Also kill one replica of the second storage
    // shard: the one nearest to the gateway.
    let [near, far] = [0, 2].map(|index| node_id(&storage[index]).to_string());
    let too_early = run_command(&gateway, &["node", "decommission", &near, &far, "--force"]);
    assert!(error(&too_early).contains("no reachable replica"), "{}", error(&too_early));
    let _quarters =
        forming::join(&gateway, [("zone=a", "1/4"), ("zone=a", "2/4")].map(keeping).to_vec());
    run_ok(&gateway, &["node", "decommission", &near]);
    storage[1].kill();
    load.progress("without the nearest replica", &[&gateway]).await;
    let mut acknowledged = Vec::new();
    load.end(&mut acknowledged).await;
    assert_eq!(bank::violations(&gateway, &acknowledged).await, [""; 0]);
    let descending: Vec<String> = (1..=2000).rev().map(|n| n.to_string()).collect();
    assert_eq!(rows(&client, "select n from t order by id desc").await, descending);
    assert_eq!(rows(&client, "select id from t where n = 77").await, ["77000"]);
    let shares = rows(&client, "select share from sys.nodes order by 1").await;
    assert_eq!(shares, ["1/2", "1/4", "2/2", "2/2", "2/4", "none"]);
    client.batch_execute("begin; select from account").await.expect("begun");
    storage[3].kill();
    let missing = client
        .batch_execute("select sum(id) from t")
        .await
        .expect_err("one storage shard is unavailable");
    assert_eq!(sqlstate(&missing), "57P03");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn journal_leaders_move_to_the_writing_region() {
    // Use a longer election timeout. With the default, fsyncs of 200 ms cause one election after
    // another, and too few transactions commit to trigger a leader move.
    let regions = ["region=east", "region=west", "region=north"];
    let options =
        regions.map(|region| with_locality(region).with(&["--min-election-timeout", "1s"]));
    let servers = forming::nodes_of(options.to_vec(), None);
    // Retry on 40001, because an election may abort the DDL.
    let created = poll_async(LIMIT, || async {
        Some(bank::create(&servers[0]).await)
            .filter(|result| !result.as_ref().is_err_and(|error| sqlstate(error) == "40001"))
    });
    created.await.expect("in time").expect("the bank tables are created");
    // Leader placement counts a region as writing only during seconds in which the region makes at
    // least five commits. Use many writers: they share each fsync, and so reach that rate even on a
    // slow disk.
    let load = Load::start(&[&servers[2]; 8], &Arc::new(AtomicU64::new(1))).await;
    let moved = poll(LIMIT * 3, || (forming::leaders(&servers[0]) == [3; 4]).then_some(()));
    assert!(moved.is_some(), "{}", forming::status(&servers[0]));
    load.progress("after the move", &[&servers[2]]).await;
    let acknowledged = load.end_without_errors().await;
    assert_eq!(bank::violations(&servers[1], &acknowledged).await, [""; 0]);
}
