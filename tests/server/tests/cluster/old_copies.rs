//! A node that runs on an old copy of its data directory is noticed, and a lost commit raises an alert.
//!
//! Checks: D1, R2

use std::time::Duration;

use serde_json::json;
use tests::bank::connect_soon;
use tests::command::run;
use tests::connect::rows;
use tests::server::metric;
use tests::wait::poll;
use tests::{Options, Server, forming};

use crate::rejoin::{copy_directory, put_back};

const LIMIT: Duration = Duration::from_secs(60);
const COUNT: &str = "select count(*) from t";

/// A stopped cluster. Node 3 lacks five rows, and node 1 is back on a copy without them.
async fn with_one_holder() -> Vec<Server> {
    let mut servers = forming::nodes(3, &Options::adjudicators(1));
    let client = connect_soon(&servers[0]).await;
    client.batch_execute("create table t (n int)").await.expect("created");
    assert_eq!(rows(&connect_soon(&servers[2]).await, COUNT).await, ["0"]);
    servers[2].stop();
    let copy = copy_directory(&servers[0]);
    let client = connect_soon(&servers[1]).await;
    for _ in 0..5 {
        client.batch_execute("insert into t values (1)").await.expect("inserted");
    }
    assert_eq!(rows(&client, COUNT).await, ["5"]);
    servers[1].stop();
    put_back(&mut servers[0], copy);
    servers
}

#[tokio::test(flavor = "multi_thread")]
async fn old_copy_that_waits_for_all_voters_loses_no_commit() {
    let mut servers = with_one_holder().await;
    *servers[0].options_mut() = Options::default().with(&["--wait-for-all-voters"]);
    servers[0].spawn();
    servers[2].spawn();
    // The second warning comes long after an election would have ended.
    let has_waited = || servers[0].log().matches("waiting for these nodes").nth(1).map(drop);
    assert!(poll(LIMIT, has_waited).is_some(), "{}", servers[0].log());
    servers[1].spawn();
    for server in &servers {
        assert_eq!(rows(&connect_soon(server).await, COUNT).await, ["5"]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn copy_that_knows_only_a_gateway_cannot_wait_for_all_voters() {
    let mut first = Server::start(Options::adjudicators(1));
    let _gateway = forming::join(&first, vec![Options::default().with(&["--role", "gateway"])]);
    first.kill();
    *first.options_mut() = Options::default().with(&["--wait-for-all-voters"]);
    first.spawn();
    assert_eq!(first.wait_exit().code(), Some(6), "{}", first.log());
    assert!(first.log().contains("knows no other node that can vote"), "{}", first.log());
}

#[tokio::test(flavor = "multi_thread")]
async fn node_that_waits_for_all_voters_serves_once_they_are_declared_lost() {
    let mut first = Server::start(Options::adjudicators(1));
    rows(&connect_soon(&first).await, "create table t as select 1").await;
    let mut second = forming::join(&first, vec![Options::default()]).remove(0);
    assert_eq!(rows(&connect_soon(&second).await, COUNT).await, ["1"]);
    forming::wait_formed(&second, 1);
    second.stop();
    first.kill();
    *second.options_mut() = Options::default().with(&["--wait-for-all-voters"]);
    second.spawn();
    let recover = ["cluster", "recover", "--lost=1", "--allow-data-loss"];
    let recovered = || (run(&second.data_directory(), &recover).code == Some(0)).then_some(());
    assert!(poll(LIMIT, recovered).is_some(), "{}", second.log());
    assert_eq!(rows(&connect_soon(&second).await, COUNT).await, ["1"]);
    // From now on it could be a copy from before other nodes joined.
    second.stop();
    second.spawn();
    assert_eq!(second.wait_exit().code(), Some(6), "{}", second.log());
}

#[tokio::test(flavor = "multi_thread")]
async fn holder_of_lost_commits_keeps_its_files_and_the_alert_lasts_until_it_is_cleared() {
    let mut servers = with_one_holder().await;
    servers[0].spawn();
    servers[2].spawn();
    assert_eq!(rows(&connect_soon(&servers[0]).await, COUNT).await, ["0"]);
    servers[1].spawn();
    assert_eq!(servers[1].wait_exit().code(), Some(6), "{}", servers[1].log());
    let directory = servers[1].data_directory();
    assert!(directory.join("lost-commits.txt").exists() && !directory.join("damaged").exists());

    let wait_for = |server: &Server, nodes: serde_json::Value| {
        let is_shown = || (forming::status(server)["lost_commits_on"] == nodes).then_some(());
        assert!(poll(LIMIT, is_shown).is_some(), "{}", forming::status(server));
    };
    wait_for(&servers[0], json!([2]));
    servers[0].kill();
    servers[2].kill();
    servers[0].spawn();
    servers[2].restart();
    let joined = forming::join(&servers[2], vec![Options::default()]);
    for server in [&servers[0], &joined[0]] {
        wait_for(server, json!([2]));
        assert_eq!(metric(server, "quorate_cluster_lost_commits"), Some(1.0));
        assert!(forming::status(server)["messages"].to_string().contains("has lost commits"));
    }
    let cleared = run(&servers[2].data_directory(), &["cluster", "clear-lost-commits"]);
    assert_eq!(cleared.code, Some(0), "{cleared:?}");
    wait_for(&servers[0], json!([]));

    let reset = run(&directory, &["node", "reset-wal", "--leave-cluster"]);
    assert_eq!(reset.code, Some(0), "{reset:?}");
    std::fs::remove_file(directory.join("lost-commits.txt")).expect("removed");
    *servers[1].options_mut() = Options::default();
    servers[1].restart();
    assert_eq!(rows(&connect_soon(&servers[1]).await, COUNT).await, ["5"]);
}
