//! Tests that the current binary can open the data directories left by single nodes, clusters and
//! standbys that ran release 0.2.0, or a later build, and were then killed.

use tests::command::assert_intact;
use tests::connect::{config, connect_as, rows, sqlstate};
use tests::golden::{Deployment, assert_answers};
use tests::{Server, forming, global};

use crate::{CRASH, OBJECTS, assert_keeps_new_rows, crash, sql, steps};

#[tokio::test]
async fn data_directory_of_release_0_2_0_recovers_with_every_kind_of_sql_object() {
    let deployment = Deployment::unpack("0.2.0-node", &[]);
    let mut nodes = deployment.open(["node"]);
    assert_answers(&nodes[0], &CRASH).await;
    assert_answers(&nodes[0], &OBJECTS).await;
    crash(&mut nodes);
    let [node] = &nodes;
    assert!(assert_keeps_new_rows(node).await > 0, "the node has an SSTable");

    let clerk = connect_as(node, config(node).user("clerk").password("golden")).await;
    assert_eq!(rows(&clerk.expect("the password holds"), "show statement_timeout").await, ["1h"]);
    let refused = connect_as(node, config(node).user("clerk").password("wrong")).await;
    assert_eq!(refused.err().as_ref().map(sqlstate).as_deref(), Some("28P01"));
}

#[tokio::test]
async fn data_directory_of_format_6_recovers_with_every_kind_of_sql_object() {
    let deployment = Deployment::unpack("format-6-node", &[]);
    let mut nodes = deployment.open(["node"]);
    assert_answers(&nodes[0], &CRASH).await;
    assert_answers(&nodes[0], &OBJECTS).await;
    assert_answers(&nodes[0], &["objects-6"]).await;
    crash(&mut nodes);
    assert!(assert_keeps_new_rows(&nodes[0]).await > 0, "the node has an SSTable");
}

#[tokio::test]
async fn data_directory_of_format_6_recovers_with_compressed_pages_and_patches() {
    let deployment = Deployment::unpack("format-6-patches", &[]);
    let [node] = deployment.open(["node"]);
    assert_answers(&node, &["patches"]).await;
    assert_intact(&node);
}

#[tokio::test]
async fn three_nodes_of_release_0_2_0_recover_with_every_kind_of_sql_object() {
    let deployment = Deployment::unpack("0.2.0-cluster", &[]);
    let mut nodes = deployment.open(["one", "two", "three"]);
    assert_eq!(forming::voters(&nodes[0]), [1, 2, 3]);
    for (script, node) in CRASH.iter().chain(&OBJECTS).zip(nodes.iter().cycle()) {
        assert_answers(node, &[script]).await;
    }
    crash(&mut nodes);
    for node in &nodes {
        assert!(assert_keeps_new_rows(node).await > 0, "the node has an SSTable");
    }
    let places = sql(&nodes[0], "select locality, tags from sys.nodes order by node_id").await;
    assert_eq!(
        places,
        ["region=east,zone=a|{one}", "region=east,zone=b|{two}", "region=west,zone=a|{three}"]
    );
    assert_eq!(
        forming::status(&nodes[0])["settings"]["leader_regions"],
        serde_json::json!(["east", "west"])
    );
}

#[tokio::test]
async fn cluster_of_0_2_0_keeps_its_layout_until_placement_is_made_automatic() {
    let deployment = Deployment::unpack("0.2.0-cluster", &[]);
    let nodes = deployment.open(["one", "two", "three"]);
    let automatic = ["cluster", "set", "--placement", "auto"];
    let fourth = deployment.options().with(&["--locality", "region=west,zone=a"]);
    let fourth = forming::join(&nodes[0], vec![fourth]).remove(0);
    assert_eq!(forming::status(&fourth)["placement"], "manual");
    forming::assert_placed(&fourth, [256; 4]);
    deployment.run(&fourth, &automatic);
    forming::assert_placed(&fourth, [256, 256, 128, 128]);
    assert_answers(&fourth, &CRASH).await;
    assert_answers(&nodes[0], &OBJECTS).await;
}

#[tokio::test]
async fn nodes_of_0_2_0_keep_their_roles_and_storage_shards() {
    let deployment = Deployment::unpack("0.2.0-roles", &[]);
    let mut nodes = deployment.place(["full", "lower", "upper", "witness", "gateway", "reader"]);
    // The first node has a hold.
    deployment.run(&nodes[0], &["cluster", "finalize"]);
    nodes.iter_mut().for_each(Server::spawn);
    Deployment::wait_ready(&mut nodes[..3]);
    let members = sql(&nodes[0], "select node_id, role, standing from sys.nodes order by 1").await;
    let expected = [
        "1|full|member",
        "2|storage|member",
        "3|storage|member",
        "4|witness|drained",
        "5|gateway|member",
        "6|reader|member",
    ];
    assert_eq!(members, expected);
    deployment.run(&nodes[0], &["node", "undrain", "4"]);
    Deployment::wait_ready(&mut nodes);
    let [full, _, _, _, gateway, reader] = &mut nodes;
    // Stop the nodes that store all rows. The gateway must then find each row in the storage shard
    // where the old release put it.
    full.stop();
    reader.stop();
    assert_answers(gateway, &["spread"]).await;
    crash(&mut nodes);
    let [full, _, _, _, gateway, reader] = &nodes;
    for node in [full, gateway, reader] {
        assert_keeps_new_rows(node).await;
    }
}

#[tokio::test]
async fn standby_of_0_2_0_catches_up_and_switches_over() {
    assert_standby_continues("0.2.0-standby", &["spread"]).await;
}

/// Lets the standby catch up, makes it the primary, and reads its objects with `scripts`.
pub async fn assert_standby_continues(archive: &str, scripts: &[&str]) {
    let deployment = Deployment::unpack(archive, &[]);
    let mut nodes = deployment.open(["primary", "standby"]);
    let [primary, standby] = &nodes;
    global::wait_role(primary, "primary", 2);
    global::wait_role(standby, "standby", 2);
    assert_eq!(global::converge(primary, standby, "table steps order by 1").await, ["1", "2"]);
    let seeded = tests::server::metric(standby, "quorate_replication_seeded_bytes_total");
    assert_eq!(seeded.unwrap_or(0.0), 0.0, "the standby continues from its checkpoint");
    assert_eq!(global::status(primary)["rpo_limit_seconds"], 3_600.0);

    global::switchover(standby);
    assert_answers(standby, scripts).await;
    crash(&mut nodes);
    let [standby, primary] = &nodes;
    global::wait_role(standby, "standby", 3);
    global::converge(primary, standby, "table spread order by 1").await;
    for node in &nodes {
        assert_eq!(steps(node).await, ["1", "2"]);
        assert_keeps_new_rows(node).await;
    }
}
