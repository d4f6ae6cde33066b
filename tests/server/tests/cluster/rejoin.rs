//! A node with a wiped or corrupt disk rejoins automatically, unless the cluster still needs the
//! node's files, as it needs those of a sole voter.
//!
//! Checks: D1

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use rustix::process::Signal;
use tests::bank::connect_soon;
use tests::command::run;
use tests::connect::rows;
use tests::server::{http_get, program};
use tests::wait::{poll, poll_async};
use tests::{Options, Server, forming};

const LIMIT: Duration = Duration::from_secs(60);

async fn three_with_a_row() -> Vec<Server> {
    let servers = forming::nodes(3, &Options::adjudicators(1));
    let client = connect_soon(&servers[0]).await;
    client.batch_execute("create table t as select 7 as n").await.expect("created");
    servers
}

/// Waits until the node is ready and `ids` are the voters and the only members.
async fn assert_rejoined(server: &Server, ids: [u64; 3]) {
    let is_whole = || {
        let nodes = forming::status(server)["nodes"].as_array().cloned().unwrap_or_default();
        let is_ready = matches!(http_get(server.http_address(), "/readyz"), Ok((200, _)));
        is_ready && nodes.len() == 3 && forming::voters(server) == ids
    };
    let rejoined = poll(LIMIT, || is_whole().then_some(()));
    assert!(rejoined.is_some(), "{}\n{}", forming::status(server), server.log());
    assert_eq!(rows(&connect_soon(server).await, "table t").await, ["7"]);
}

/// Overwrites the start of every WAL segment's records. Returns one of the files.
fn corrupt_log(server: &Server) -> PathBuf {
    let mut segments = tests::wal::segments(server);
    for segment in &segments {
        let file = std::fs::OpenOptions::new().write(true).open(segment).expect("writable");
        std::os::unix::fs::FileExt::write_all_at(&file, &[0x5a; 16], 4100).expect("written");
    }
    segments.pop().expect("the log has a segment")
}

/// Damages both copies of the node's votes, so that it cannot keep its id.
fn lose_votes(server: &Server) {
    corrupt_log(server);
    std::fs::remove_file(server.data_directory().join("journal.end")).expect("removed");
}

#[tokio::test(flavor = "multi_thread")]
async fn all_three_nodes_rejoin_after_being_wiped_in_turn() {
    let mut servers = three_with_a_row().await;
    let list: Vec<String> = servers.iter().map(|one| one.node_address().to_string()).collect();
    for (server, ids) in servers.iter_mut().zip([[2, 3, 4], [3, 4, 5], [4, 5, 6]]) {
        wipe(server);
        *server.options_mut() = Options::default().with(&["--join", &list.join(",")]);
        server.spawn();
        assert_rejoined(server, ids).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn first_node_rejoins_without_join_option_after_wipe_or_corruption() {
    let mut servers = three_with_a_row().await;
    let first = &mut servers[0];
    wipe(first);
    first.spawn();
    assert_rejoined(first, [2, 3, 4]).await;
    first.kill();
    lose_votes(first);
    first.spawn();
    assert_rejoined(first, [2, 3, 5]).await;
    let damaged = first.data_directory().join("damaged");
    assert!(damaged.join("node-4/journal").exists() && !damaged.join("node-1").exists());
}

#[tokio::test(flavor = "multi_thread")]
async fn wiped_node_that_accepted_writes_as_a_new_cluster_does_not_rejoin() {
    let mut servers = vec![Server::start(Options::adjudicators(1))];
    servers.extend(forming::join(&servers[0], vec![Options::default()]));
    servers[1].signal(Signal::STOP);
    servers[0].kill();
    std::fs::remove_dir_all(servers[0].data_directory()).expect("removed");
    servers[0].restart();
    let client = connect_soon(&servers[0]).await;
    client.batch_execute("create table t as select 7 as n").await.expect("created");
    servers[1].signal(Signal::CONT);
    let is_claimed = || servers[0].log().contains("if it is to be that member").then_some(());
    assert!(poll(LIMIT, is_claimed).is_some(), "{}", servers[0].log());
    assert_eq!(rows(&client, "table t").await, ["7"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn member_keeps_serving_when_another_cluster_takes_over_its_join_address() {
    let mut servers = three_with_a_row().await;
    servers[..2].iter_mut().for_each(Server::kill);
    servers[1].restart();
    // Wipe the first node and give it the identity of a new cluster. With an empty directory, it
    // could rejoin the old cluster.
    std::fs::remove_dir_all(servers[0].data_directory()).expect("removed");
    forming::write_identity(&servers[0].data_directory(), false);
    servers[0].spawn();
    let has_noticed = || servers[1].log().contains("belongs to another cluster").then_some(());
    assert!(poll(LIMIT, has_noticed).is_some(), "{}", servers[1].log());
    assert_eq!(rows(&connect_soon(&servers[1]).await, "table t").await, ["7"]);
}

#[test]
fn sole_voter_keeps_its_corrupt_wal_and_exits_with_code_8() {
    let mut servers = vec![Server::start(Options::adjudicators(1))];
    servers.extend(forming::join(&servers[0], vec![Options::default()]));
    servers[0].kill();
    tests::wal::zero_end(&servers[0], 3000);
    let segment = corrupt_log(&servers[0]);
    servers[0].spawn();
    let is_asking = || servers[0].log().contains("may join again").then_some(());
    assert!(poll(LIMIT, is_asking).is_some(), "{}", servers[0].log());
    assert_eq!(servers[0].stop().code(), Some(8), "{}", servers[0].log());
    assert!(segment.exists() && !servers[0].data_directory().join("rejoin.json").exists());
}

/// Copies the data directory while the node is suspended, and returns the copy's path.
pub fn copy_directory(server: &Server) -> PathBuf {
    let (directory, copy) =
        (server.data_directory(), server.data_directory().with_extension("old"));
    server.signal(Signal::STOP);
    let copied = Command::new("cp").arg("-a").args([&directory, &copy]).status();
    server.signal(Signal::CONT);
    assert!(copied.expect("cp runs").success());
    copy
}

/// Kills the node, and replaces its data directory by `copy`.
pub fn put_back(server: &mut Server, copy: PathBuf) {
    wipe(server);
    std::fs::rename(copy, server.data_directory()).expect("renamed");
}

fn assert_copy_is_refused(server: &mut Server, message: &str) {
    server.spawn();
    assert_eq!(server.wait_exit().code(), Some(6), "{}", server.log());
    assert!(server.log().contains(message), "{}", server.log());
}

#[tokio::test(flavor = "multi_thread")]
async fn old_copy_of_a_follower_exits_at_its_start() {
    let mut servers = forming::nodes(3, &forming::stall_tolerant(Options::adjudicators(1)));
    let copy = copy_directory(&servers[2]);
    // The commit then needs the acknowledgement of node 3.
    servers[1].kill();
    rows(&connect_soon(&servers[0]).await, "create table t as select 7 as n").await;
    put_back(&mut servers[2], copy);
    assert_copy_is_refused(&mut servers[2], "older than what node");
}

#[tokio::test(flavor = "multi_thread")]
async fn copy_from_before_the_other_nodes_joined_exits_and_does_not_start_again() {
    let options = Options::adjudicators(1);
    let mut first = Server::start(options.clone());
    let copy = copy_directory(&first);
    let others = forming::join(&first, vec![options.clone(), options]);
    others.iter().for_each(|server| forming::wait_formed(server, 3));
    rows(&connect_soon(&others[0]).await, "create table t as select 7 as n").await;
    put_back(&mut first, copy);
    assert_copy_is_refused(&mut first, "is an earlier copy");
    assert_copy_is_refused(&mut first, "outdated.txt");
    for server in &others {
        assert_eq!(rows(&connect_soon(server).await, "table t").await, ["7"]);
    }
}

fn cert(ca_directory: &Path, arguments: &[&str]) {
    let mut command = Command::new(program());
    command.env_clear().args(["cert", "--certs-dir"]).arg(ca_directory).args(arguments);
    let output = command.output().expect("the command runs");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

/// Starts nodes 1 to 3 with `--certs-dir`, and creates the table that [`assert_rejoined`] reads.
async fn three_with_certificates(ca_directory: &Path) -> Vec<Server> {
    cert(ca_directory, &["create-ca"]);
    let path = |name: &str| ca_directory.join(name).display().to_string();
    std::fs::write(path("password"), "the same on every node").expect("written");
    let options = |node: &str| {
        cert(ca_directory, &["create-node", "--node-id", node]);
        Options { secure: true, ..Options::adjudicators(1) }
            .with(&["--certs-dir", &path(&format!("node-{node}"))])
            .with(&["--admin-password-file", &path("password")])
    };
    let servers = forming::nodes_of(["1", "2", "3"].map(options).to_vec(), None);
    let client = connect_soon(&servers[0]).await;
    client.batch_execute("create table t as select 7 as n").await.expect("created");
    servers
}

fn wipe(server: &mut Server) {
    server.kill();
    std::fs::remove_dir_all(server.data_directory()).expect("removed");
}

#[tokio::test(flavor = "multi_thread")]
async fn wiped_or_corrupt_node_rejoins_under_a_new_id_using_its_certificate() {
    let ca_directory = tempfile::tempdir().expect("a temporary directory");
    let mut servers = three_with_certificates(ca_directory.path()).await;
    let second = &mut servers[1];
    second.kill();
    lose_votes(second);
    second.spawn();
    assert_rejoined(second, [1, 3, 1_000_002]).await;
    assert!(second.data_directory().join("damaged/node-2/journal").exists());
    wipe(second);
    second.spawn();
    assert_rejoined(second, [1, 3, 2_000_002]).await;
    let range = rows(&connect_soon(second).await, "select pg_backend_pid() / 1000000").await;
    assert_eq!(range, ["2"], "a successor keeps its predecessor's process ids");
    // The first node must rejoin too, although it was started without `--join`.
    wipe(&mut servers[0]);
    servers[0].spawn();
    assert_rejoined(&servers[0], [3, 1_000_001, 2_000_002]).await;
    // The two rejoined nodes must form a quorum under their new ids, even after one of them
    // restarts.
    servers[0].kill();
    servers[0].restart();
    servers[2].kill();
    let has_committed = poll_async(LIMIT, || async {
        connect_soon(&servers[0]).await.batch_execute("update t set n = 8").await.ok()
    });
    assert!(has_committed.await.is_some(), "{}", servers[0].log());
}

/// The cluster refuses a node that claims a member's identity from a different data directory. It
/// also refuses a node whose certificate was revoked, and a node that was decommissioned.
#[tokio::test(flavor = "multi_thread")]
async fn valid_member_identity_is_required_to_rejoin_by_certificate() {
    let ca_directory = tempfile::tempdir().expect("a temporary directory");
    let ca = ca_directory.path();
    let mut servers = three_with_certificates(ca).await;
    let assert_refused = |server: &mut Server, reason: &str| {
        let earlier = server.log().len();
        server.spawn();
        assert_eq!(server.wait_exit().code(), Some(6), "{}", server.log());
        assert!(server.log()[earlier..].contains(reason), "{}", server.log());
    };
    let mut third = servers.pop().expect("three nodes");
    let mut elsewhere = Server::prepare(third.options_mut().clone());
    assert_refused(&mut elsewhere, "a different data directory");

    let certificate = ca.join("node-3/node.crt");
    let revoked = std::fs::read(&certificate).expect("readable");
    cert(ca, &["revoke-node", "--node-id", "3"]);
    let is_cut_off = || forming::status(&servers[0])["nodes"][2]["state"] == "unreachable";
    assert!(poll(LIMIT, || is_cut_off().then_some(())).is_some(), "{}", servers[0].log());
    wipe(&mut third);
    std::fs::write(&certificate, revoked).expect("written");
    assert_refused(&mut third, "has been revoked");

    let removed = run(&servers[0].data_directory(), &["node", "decommission", "3", "--force"]);
    assert_eq!(removed.code, Some(0), "{removed:?}");
    std::fs::remove_file(&certificate).expect("removed");
    cert(ca, &["create-node", "--node-id", "3"]);
    assert_refused(&mut third, "has left the cluster");
}
