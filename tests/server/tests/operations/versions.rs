//! Tests the cluster version: keeping it at an old value, raising it when an upgrade is finalized,
//! and recording it in `quorate.json`.

use std::process::{Command, Output};

use serde_json::Value;
use tests::connect::{connect, failure, rows};
use tests::server::program;
use tests::upgrades::{LATEST_FORMAT, LATEST_VERSION, OLDEST_FORMAT, OLDEST_VERSION};
use tests::wait::poll;
use tests::{Options, Server, forming};

use crate::LIMIT;

fn marker(node: &Server) -> Value {
    let text = std::fs::read(node.data_directory().join("quorate.json")).expect("a marker");
    serde_json::from_slice(&text).expect("JSON")
}

/// Restarts a node as if the previous release had created it.
pub fn restart_at_oldest_version(node: &mut Server, format: u32) {
    node.kill();
    let mut marker = marker(node);
    marker["format"] = format.into();
    marker["cluster_version"] = OLDEST_VERSION.into();
    std::fs::write(node.data_directory().join("quorate.json"), marker.to_string())
        .expect("writable");
    node.restart();
}

fn cluster(node: &Server, verb: &str) -> Output {
    let arguments = ["cluster", verb, "--wait", "2s", "--data-dir"];
    Command::new(program()).args(arguments).arg(node.data_directory()).output().expect("runs")
}

fn wait_for(node: &Server, active: u32, pending: &str) {
    let status = || forming::status(node)["cluster_version"].clone();
    let fits = |status: &Value| {
        status["active"] == active && status["pending"].to_string().contains(pending)
    };
    assert!(poll(LIMIT, || Some(status()).filter(fits)).is_some(), "{}", status());
}

#[tokio::test(flavor = "multi_thread")]
async fn paused_upgrade_finalization_stays_paused_after_a_restart() {
    const SHOW: &str = "SELECT active FROM sys.cluster_version";
    let mut node = Server::start(Options::default().with(&["--qp-isolation", "process"]));
    let latest = [LATEST_VERSION.to_string()];
    assert_eq!(rows(&connect(&node).await, SHOW).await, latest, "new clusters start at the latest");
    restart_at_oldest_version(&mut node, OLDEST_FORMAT);
    wait_for(&node, OLDEST_VERSION, "finalizing in");
    assert!(cluster(&node, "hold").status.success());
    node.kill();
    node.options_mut().more.push("--finalize-after=0s".to_owned());
    node.restart();
    wait_for(&node, OLDEST_VERSION, "held on node 1");
    assert_eq!(marker(&node)["format"], OLDEST_FORMAT);
    let client = connect(&node).await;
    assert_eq!(rows(&client, SHOW).await, [OLDEST_VERSION.to_string()]);
    assert!(cluster(&node, "finalize").status.success());
    assert_eq!(rows(&client, SHOW).await, latest);
    assert_eq!(marker(&node)["format"], LATEST_FORMAT);
}

#[test]
fn upgrade_is_finalized_automatically_once_every_node_allows_it() {
    let mut first = Server::start(Options::adjudicators(1).with(&["--finalize-after=never"]));
    restart_at_oldest_version(&mut first, OLDEST_FORMAT);
    let eager = Options::default().with(&["--finalize-after=0s"]);
    let mut others = forming::join(&first, vec![eager.clone(), eager.with(&["--role", "witness"])]);
    forming::wait_formed(&first, 3);
    others.iter().for_each(|node| wait_for(node, OLDEST_VERSION, "held on node 1"));
    others[1].kill();
    let refused = cluster(&first, "finalize");
    assert!(String::from_utf8_lossy(&refused.stderr).contains("is down"), "{refused:?}");
    assert!(others.iter().chain([&first]).all(|node| marker(node)["format"] == OLDEST_FORMAT));
    others[1].restart();
    first.kill();
    first.options_mut().more = vec!["--finalize-after=1s".to_owned()];
    first.restart();
    others.iter().chain([&first]).for_each(|node| wait_for(node, LATEST_VERSION, "null"));

    // Imitate a node that crashed between the two phases of finalizing a cluster version: it has
    // prepared the new version, but not activated it. Another node is down at the same time.
    others[1].kill();
    restart_at_oldest_version(&mut others[0], LATEST_FORMAT);
    wait_for(&others[0], LATEST_VERSION, "null");
    let late = forming::join(&first, vec![Options::default().with(&["--finalize-after=never"])]);
    assert_eq!(marker(&late[0])["cluster_version"], LATEST_VERSION);
}

#[test]
fn node_that_had_only_prepared_the_oldest_version_activates_it() {
    let mut node = Server::start(Options::default().with(&["--finalize-after=never"]));
    node.kill();
    let mut prepared = marker(&node);
    prepared["format"] = OLDEST_FORMAT.into();
    prepared["cluster_version"] = (OLDEST_VERSION - 1).into();
    std::fs::write(node.data_directory().join("quorate.json"), prepared.to_string())
        .expect("writable");
    node.spawn();
    assert_eq!(node.wait_exit().code(), Some(6), "{}", node.log());
    assert_eq!(marker(&node)["cluster_version"], OLDEST_VERSION - 1);
    for delay in ["24h", "never"] {
        node.options_mut().more = vec![format!("--finalize-after={delay}")];
        node.restart();
        node.kill();
    }
    node.restart();
    wait_for(&node, OLDEST_VERSION, "held on node 1");
    assert_eq!(marker(&node)["format"], OLDEST_FORMAT);
    assert_eq!(marker(&node)["may_have_older_peers"], true);
    assert!(cluster(&node, "finalize").status.success());
    assert!(marker(&node)["may_have_older_peers"].is_null());
}

#[tokio::test(flavor = "multi_thread")]
async fn assignment_to_a_part_of_a_column_is_not_stored_until_version_7() {
    let mut node = Server::start(Options::default().with(&["--finalize-after=never"]));
    restart_at_oldest_version(&mut node, OLDEST_FORMAT);
    let client = connect(&node).await;
    let older = "CREATE TABLE t (a int[]);
        CREATE PROCEDURE p() BEGIN ATOMIC WITH d AS (DELETE FROM t) SELECT 1; END";
    rows(&client, older).await;
    let newer = "CREATE PROCEDURE q() BEGIN ATOMIC UPDATE t SET a[1] = 1; END";
    assert_eq!(failure(&client, newer).await, "55000");
    assert!(cluster(&node, "finalize").status.success());
    rows(&client, newer).await;
}
