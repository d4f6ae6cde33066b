//! Nodes come, go and are replaced while others serve: growing and shrinking under load, draining, lost disks, old data that
//! comes back, witnesses, storage nodes and gateways, zones that fail.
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
/// A write that finds no majority is watched for so long.
const NO_MAJORITY: Duration = Duration::from_millis(500);
/// Exit codes of the program.
const FAILED: i32 = 1;
const DIRECTORY: i32 = 6;

/// Runs the program on the directory of a server.
fn order(server: &Server, arguments: &[&str]) -> Output {
    let mut command = std::process::Command::new(program());
    let command = command.args(arguments).arg("--data-dir").arg(server.data_directory());
    command.output().expect("run")
}

/// The same, which must succeed.
fn done(server: &Server, arguments: &[&str]) -> String {
    let output = order(server, arguments);
    let said = String::from_utf8_lossy(&output.stdout).into_owned();
    let log = server.log();
    assert!(output.status.success(), "{said}{}\n{log}", String::from_utf8_lossy(&output.stderr));
    said
}

/// Starts a node that is expected to end by itself.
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

/// Writes, again after a conflict with a new leader, and after a while without any.
async fn write(client: &tokio_postgres::Client, statement: &str) {
    let written = poll_async(LIMIT, || async {
        match client.batch_execute(statement).await {
            Err(error) if ["40001", "57P03"].contains(&sqlstate(&error).as_str()) => None,
            answer => Some(answer),
        }
    });
    written.await.expect("in time").expect("it did not happen, or it did once");
}

fn at(locality: &str) -> Options {
    Options::default().with(&["--cache", "16MiB", "--locality", locality])
}

fn number(server: &Server) -> u64 {
    forming::status(server)["node_id"].as_u64().expect("a number")
}

/// In zones a, b, c, a, b, c.
fn six_voters(adjudicators: u32) -> Vec<Server> {
    let founder = Options::adjudicators(adjudicators).with(&["--locality", "zone=a"]);
    let mut servers = vec![Server::start(founder)];
    done(&servers[0], &["cluster", "set", "--journal-replicas", "6"]);
    let zones = ["zone=b", "zone=c", "zone=a", "zone=b", "zone=c"];
    servers.extend(forming::join(&servers[0], zones.map(at).to_vec()));
    forming::wait_formed(&servers[0], 6);
    servers
}

/// One more node.
fn joining(member: &Server, locality: &str) -> Server {
    forming::join(member, vec![at(locality)]).remove(0)
}

#[test]
fn sigterm_stops_a_node_that_is_waiting_to_join() {
    let mut server = Server::start(Options::adjudicators(1));
    assert!(server.stop().success());
    std::fs::remove_dir_all(server.data_directory()).expect("removed");
    // Its own port is bound, but does not answer before the node has joined.
    let address = server.node_address().to_string();
    *server.options_mut() = Options::adjudicators(1).with(&["--join", &address]);
    server.spawn();
    poll(LIMIT, || server.data_directory().join("lock").exists().then_some(())).expect("it starts");
    assert!(server.stop().success(), "{}", server.log());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_cluster_grows_to_five_and_shrinks_to_three_under_load() {
    let founder = Server::start(Options::adjudicators(2).with(&["--locality", "zone=a"]));
    bank::create(&founder).await.expect("the bank is made");
    let next = Arc::new(AtomicU64::new(1));
    let load = Load::start(&[&founder], &next).await;
    let second = joining(&founder, "zone=b");
    let mut third = joining(&founder, "zone=c");
    forming::wait_formed(&founder, 3);
    let two = Load::start(&[&second], &next).await;
    // One is away while much is written, and catches up while the others go on.
    third.kill();
    load.progress("without the third", &[&founder, &second]).await;
    done(&founder, &["cluster", "set", "--journal-replicas", "5"]);
    third.restart();
    let mut fourth = joining(&founder, "zone=a");
    let mut fifth = joining(&founder, "zone=b");
    forming::wait_formed(&founder, 5);
    two.progress("on five nodes", &[&founder, &second]).await;
    done(&second, &["cluster", "set", "--journal-replicas", "3"]);
    // Through another node and through the one that leaves.
    let said = done(&founder, &["node", "decommission", "4"]);
    assert!(said.contains("decommissioning") && said.ends_with("done\n"), "{said}");
    done(&fifth, &["node", "decommission", "5"]);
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

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_lost_disk_is_replaced_and_old_data_does_not_come_back() {
    let mut servers = forming::nodes(3, &Options::adjudicators(2));
    let client = connect(&servers[0]).await;
    client.batch_execute("create table t (id int primary key)").await.expect("made");
    let early = order(&servers[0], &["node", "decommission", "3"]);
    assert_eq!(early.status.code(), Some(FAILED));
    assert!(error(&early).contains("2 reachable nodes would remain"), "{}", error(&early));
    // Its machine is gone; another one takes its place.
    servers[2].kill();
    let fourth = joining(&servers[0], "region=here,zone=z2");
    done(&servers[1], &["node", "decommission", "3"]);
    done(&servers[0], &["node", "decommission", "3"]);
    assert_eq!(voters(&servers[0]), [1, 2, 4]);
    write(&client, "insert into t values (1)").await;
    // The machine was not lost after all: its data is old and must not be served.
    for _ in 0..2 {
        let refused = start_on(&servers[2].data_directory(), &[]);
        assert_eq!(refused.status.code(), Some(DIRECTORY), "{}", error(&refused));
        assert!(error(&refused).contains("node 3 was removed"), "{}", error(&refused));
    }
    // Nor does somebody else's data serve beside it, started with a member's address by mistake.
    let home = tempfile::tempdir().expect("a temporary directory");
    let data = home.path().join("data");
    let mut init = std::process::Command::new(program());
    let made = init.args(["init", "--insecure", "--data-dir"]).arg(&data).output();
    assert!(made.expect("run").status.success());
    let refused = start_on(&data, &["--join", &fourth.node_address().to_string()]);
    assert_eq!(refused.status.code(), Some(DIRECTORY), "{}", error(&refused));
    assert!(error(&refused).contains("another cluster"), "{}", error(&refused));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_drained_node_leads_nothing_and_serves_again_when_it_may() {
    let mut servers = forming::nodes(3, &Options::adjudicators(2));
    let client = connect(&servers[0]).await;
    client.batch_execute("create table t (id int primary key)").await.expect("made");
    // All journals are led by the founder.
    done(&servers[1], &["node", "drain", "1"]);
    let closed = poll(LIMIT, || client.is_closed().then_some(()));
    assert!(closed.is_some(), "its sessions end");
    let ready = |server: &Server| http_get(server.http_address(), "/readyz");
    assert!(ready(&servers[0]).expect("it answers").1.contains("drained"));
    assert!(try_connect(&servers[0]).await.is_err(), "nobody is let in");
    assert_eq!(voters(&servers[1]), [1, 2, 3], "it stays a member");
    let other = connect(&servers[1]).await;
    write(&other, "insert into t values (1)").await;
    // It may lead and serve again, by its own command.
    done(&servers[0], &["node", "undrain", "1"]);
    let again = poll_async(LIMIT, || async { try_connect(&servers[0]).await.ok() }).await;
    assert_eq!(rows(&again.expect("serves"), "select id from t").await, ["1"]);
    assert!(servers[0].stop().success());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn two_regions_and_a_witness_survive_either_region() {
    let founder = Options::adjudicators(2).with(&["--locality", "region=east"]);
    let mut east = Server::start(founder);
    let witness = at("region=north").with(&["--role", "witness"]);
    let mut joined = forming::join(&east, vec![witness, at("region=west")]);
    let (mut west, witness) = (joined.remove(1), joined.remove(0));
    forming::wait_formed(&east, 3);
    assert!(try_connect(&witness).await.is_err(), "it has no SQL port");
    let client = connect(&east).await;
    let setup =
        "create table t (id int primary key); insert into t select generate_series(1, 5000)";
    client.batch_execute(setup).await.expect("made");
    let leads = |node: u64, seen: &Server| {
        let all = || forming::leaders(seen).iter().all(|leader| *leader == node).then_some(());
        assert!(poll(LIMIT, all).is_some(), "{}", forming::status(seen));
    };
    done(&west, &["cluster", "set", "--leader-region", "west"]);
    leads(number(&west), &witness);
    for id in [5001, 5002] {
        let (gone, stays) = if id == 5001 { (&mut west, &east) } else { (&mut east, &west) };
        gone.kill();
        let client = bank::connect_soon(stays).await;
        write(&client, &format!("insert into t values ({id})")).await;
        gone.restart();
        let count = rows(&connect(gone).await, "select count(*) from t").await;
        assert_eq!(count, [id.to_string()], "the region is back");
    }
    leads(number(&west), &witness);
    let bytes = |server: &Server| {
        let size = &forming::status(server)["storage"]["size_bytes"];
        size.as_u64().expect("a size")
    };
    assert!(bytes(&witness) * 4 < bytes(&west), "{} bytes, no rows", bytes(&witness));
    // A witness lets others in, and has nothing to copy for them.
    let new = forming::join(&witness, vec![at("region=west")]).remove(0);
    assert_eq!(rows(&connect(&new).await, "select count(*) from t").await, ["5002"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn six_voters_over_three_zones_survive_a_zone_and_lose_nothing_with_one_more() {
    let mut servers = six_voters(1);
    let client = connect(&servers[1]).await;
    client.batch_execute("create table t (id int primary key)").await.expect("made");
    // Zone a holds the founder, which leads.
    servers[0].kill();
    servers[3].kill();
    write(&client, "insert into t values (1)").await;
    servers[5].kill();
    // Three of six are no majority: the write waits, and is done when one more is there.
    let mut waiting = std::pin::pin!(write(&client, "insert into t values (2)"));
    let refused = tokio::time::timeout(NO_MAJORITY, &mut waiting).await;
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
async fn three_of_six_voters_read_the_past_and_recover_without_a_loss() {
    let mut servers = six_voters(2);
    bank::create(&servers[1]).await.expect("the bank is made");
    let lost = [0, 3, 5].map(|index| number(&servers[index]).to_string()).join(",");
    let recover = ["cluster", "recover", "--lost", &lost];
    assert!(error(&order(&servers[1], &recover)).contains("is not lost"));
    // The worst case: of those that are left, one alone has the last commits.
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
        let said = || error(&order(&servers[1], arguments));
        assert!(poll(LIMIT, || said().contains(reason).then_some(())).is_some(), "{}", said());
    };
    refusal(&recover, "must be running and agree");
    let other =
        forming::voters(&servers[1]).into_iter().filter(|node| *node != number(&servers[1]));
    let five: Vec<String> = other.map(|node| node.to_string()).collect();
    refusal(&["cluster", "recover", "--lost", &five.join(",")], "--allow-data-loss");
    // Without a majority the two are not ready before the command is given.
    let [_, ahead, behind, _, also_behind, _] = &mut servers[..] else { unreachable!("six") };
    std::thread::scope(|scope| {
        scope.spawn(|| behind.restart());
        scope.spawn(|| also_behind.restart());
        let recovered = poll(LIMIT, || order(ahead, &recover).status.success().then_some(()));
        assert!(recovered.is_some(), "{}", error(&order(ahead, &recover)));
    });
    assert_eq!(voters(&servers[1]).len(), 3);
    // They are a cluster like any other, which survives the one that had everything.
    servers[1].kill();
    write(&connect(&servers[2]).await, "create table t (id int primary key)").await;
    for server in [&servers[2], &servers[4]] {
        assert_eq!(bank::violations(server, &acknowledged).await, [""; 0]);
    }
    let back = start_on(&servers[0].data_directory(), &[]);
    assert!(error(&back).contains("was removed"), "{}", error(&back));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_gateway_serves_rows_of_storage_nodes_that_each_keep_a_share() {
    let mut founder = Server::start(Options::adjudicators(2).with(&["--locality", "zone=a"]));
    let setup = "create table t (id bigint primary key, n int); create index on t (n);
                 insert into t select i * 1000, i from generate_series(1, 2000) i";
    connect(&founder).await.batch_execute(setup).await.expect("made");
    let keeping = |(zone, share)| at(zone).with(&["--role", "storage", "--share", share]);
    let halves = [("zone=a", "1/2"), ("zone=a", "2/2"), ("zone=b", "1/2"), ("zone=c", "2/2")];
    let mut storage = forming::join(&founder, halves.map(keeping).to_vec());
    let gateway =
        forming::join(&storage[0], vec![at("zone=a").with(&["--role", "gateway"])]).remove(0);
    assert!(try_connect(&storage[0]).await.is_err(), "it has no SQL port");
    done(&gateway, &["node", "decommission", "1"]);
    assert!(founder.wait_exit().success());
    forming::wait_formed(&gateway, 3);
    assert!(!voters(&gateway).contains(&number(&gateway)));
    let client = connect(&gateway).await;
    write(&client, "alter table t alter n type bigint").await;
    bank::create(&gateway).await.expect("the bank is made");
    let load = Load::start(&[&gateway], &Arc::new(AtomicU64::new(1))).await;
    // A share is split while it is written, and the nearest replica of the other one dies.
    let [near, far] = [0, 2].map(|index| number(&storage[index]).to_string());
    let too_early = order(&gateway, &["node", "decommission", &near, &far, "--force"]);
    assert!(error(&too_early).contains("no reachable replica"), "{}", error(&too_early));
    let _quarters =
        forming::join(&gateway, [("zone=a", "1/4"), ("zone=a", "2/4")].map(keeping).to_vec());
    done(&gateway, &["node", "decommission", &near]);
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
    let missing = client.batch_execute("select sum(id) from t").await.expect_err("half is away");
    assert_eq!(sqlstate(&missing), "57P03");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn journals_move_to_the_region_that_writes() {
    // With the default timeout, syncs of 200 ms cause one election after another, and too few commits for a move.
    let regions = ["region=east", "region=west", "region=north"];
    let options = regions.map(|region| at(region).with(&["--min-election-timeout", "1s"]));
    let servers = forming::nodes_of(options.to_vec(), None);
    // An election may abort the DDL.
    let created = poll_async(LIMIT, || async {
        Some(bank::create(&servers[0]).await)
            .filter(|result| !result.as_ref().is_err_and(|error| sqlstate(error) == "40001"))
    });
    created.await.expect("in time").expect("the bank is made");
    // A region counts only in seconds with five commits. Many writers share each sync, and so reach that on a slow disk too.
    let load = Load::start(&[&servers[2]; 8], &Arc::new(AtomicU64::new(1))).await;
    let moved = poll(LIMIT * 3, || (forming::leaders(&servers[0]) == [3; 4]).then_some(()));
    assert!(moved.is_some(), "{}", forming::status(&servers[0]));
    load.progress("after the move", &[&servers[2]]).await;
    let acknowledged = load.end_without_errors().await;
    assert_eq!(bank::violations(&servers[1], &acknowledged).await, [""; 0]);
}
