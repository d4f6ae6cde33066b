//! Nodes with wiped or corrupt disks get back in without commands, unless the cluster depends on their files.
//!
//! Checks: D1

use std::path::PathBuf;
use std::time::Duration;

use rustix::process::Signal;
use tests::bank::connect_soon;
use tests::command::run;
use tests::connect::rows;
use tests::server::http_get;
use tests::wait::poll;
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
    let entries = std::fs::read_dir(server.data_directory().join("journal")).expect("readable");
    let mut segments: Vec<PathBuf> = entries.map(|entry| entry.expect("listed").path()).collect();
    segments.retain(|path| path.extension().is_some_and(|extension| extension == "log"));
    for segment in &segments {
        let file = std::fs::OpenOptions::new().write(true).open(segment).expect("writable");
        std::os::unix::fs::FileExt::write_all_at(&file, &[0x5a; 16], 4100).expect("written");
    }
    segments.pop().expect("the log has a segment")
}

#[tokio::test(flavor = "multi_thread")]
async fn all_three_nodes_are_wiped_in_turn() {
    let mut servers = three_with_a_row().await;
    let list: Vec<String> = servers.iter().map(|one| one.node_address().to_string()).collect();
    for (server, ids) in servers.iter_mut().zip([[2, 3, 4], [3, 4, 5], [4, 5, 6]]) {
        server.kill();
        std::fs::remove_dir_all(server.data_directory()).expect("removed");
        *server.options_mut() = Options::default().with(&["--join", &list.join(",")]);
        server.spawn();
        assert_rejoined(server, ids).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_first_node_without_join_returns_after_a_wipe_and_after_a_corrupt_log() {
    let mut servers = three_with_a_row().await;
    let first = &mut servers[0];
    first.kill();
    std::fs::remove_dir_all(first.data_directory()).expect("removed");
    first.spawn();
    assert_rejoined(first, [2, 3, 4]).await;
    first.kill();
    corrupt_log(first);
    first.spawn();
    assert_rejoined(first, [2, 3, 5]).await;
    let damaged = first.data_directory().join("damaged");
    assert!(damaged.join("node-4/journal").exists() && !damaged.join("node-1").exists());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_cluster_at_the_address_of_a_member_keeps_what_a_client_has_written() {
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
async fn a_serving_member_stays_when_its_join_address_turns_into_another_cluster() {
    let mut servers = three_with_a_row().await;
    servers[..2].iter_mut().for_each(Server::kill);
    servers[1].restart();
    // Only a directory that its first start has created can be claimed.
    std::fs::remove_dir_all(servers[0].data_directory()).expect("removed");
    let initialized =
        run(&servers[0].data_directory(), &["init", "--insecure", "--adjudicators=1"]);
    assert_eq!(initialized.code, Some(0), "{initialized:?}");
    servers[0].spawn();
    let has_noticed = || servers[1].log().contains("belongs to another cluster").then_some(());
    assert!(poll(LIMIT, has_noticed).is_some(), "{}", servers[1].log());
    assert_eq!(rows(&connect_soon(&servers[1]).await, "table t").await, ["7"]);
}

#[test]
fn the_only_voter_keeps_its_corrupt_log_and_exits_with_8() {
    let mut servers = vec![Server::start(Options::adjudicators(1))];
    servers.extend(forming::join(&servers[0], vec![Options::default()]));
    servers[0].kill();
    let segment = corrupt_log(&servers[0]);
    servers[0].spawn();
    let is_asking = || servers[0].log().contains("may join again").then_some(());
    assert!(poll(LIMIT, is_asking).is_some(), "{}", servers[0].log());
    assert_eq!(servers[0].stop().code(), Some(8), "{}", servers[0].log());
    assert!(segment.exists() && !servers[0].data_directory().join("rejoin.json").exists());
}
