//! Opens the data directories and the backup archive that release 0.3.0 wrote.

use tests::command::assert_intact;
use tests::golden::{Deployment, assert_answers, connection_string};
use tests::{forming, global};

use crate::backups::{assert_usable, fork};
use crate::{CRASH, OBJECTS, assert_keeps_new_rows, crash, sql, steps};

#[tokio::test]
async fn data_directory_of_release_0_3_0_recovers_with_every_kind_of_sql_object() {
    let deployment = Deployment::unpack("0.3.0-node", &[]);
    let mut nodes = deployment.open(["node"]);
    assert_answers(&nodes[0], &CRASH).await;
    assert_answers(&nodes[0], &OBJECTS).await;
    assert_answers(&nodes[0], &["objects-6"]).await;
    crash(&mut nodes);
    assert!(assert_keeps_new_rows(&nodes[0]).await > 0, "the node has an SSTable");
}

#[tokio::test]
async fn five_nodes_of_release_0_3_0_keep_their_slots_and_rows() {
    let deployment = Deployment::unpack("0.3.0-divided", &[]);
    let mut nodes = deployment.open(["one", "two", "three", "four", "five"]);
    forming::assert_placed(&nodes[0], [128, 128, 256, 128, 128]);
    // The third node has all rows. Without it, each must be found where the release put it.
    nodes[2].stop();
    assert_answers(&nodes[3], &["divided"]).await;
    assert_answers(&nodes[1], &["spread"]).await;
    crash(&mut nodes);
    for node in &nodes {
        assert_keeps_new_rows(node).await;
    }
}

#[tokio::test]
async fn slots_and_subscription_of_release_0_3_0_continue_where_they_stopped() {
    assert_feed_continues("0.3.0-feed", &["feed"]).await;
}

/// Reads the publisher's slots with `scripts`, and lets the subscriber catch up.
pub async fn assert_feed_continues(archive: &str, scripts: &[&str]) {
    let deployment = Deployment::unpack(archive, &[]);
    let [publisher, subscriber] = deployment.open(["publisher", "subscriber"]);
    let notes = "table notes order by 1";
    assert_eq!(sql(&subscriber, notes).await, ["copied", "streamed"]);
    let state = sql(&subscriber, "select state, tables_ready from sys.subscriptions").await;
    assert_eq!(state, ["disabled|2"]);
    assert_answers(&publisher, scripts).await;

    let connection = connection_string(&publisher);
    sql(&subscriber, &format!("alter subscription shop connection '{connection}'")).await;
    sql(&subscriber, "alter subscription shop enable").await;
    let applied = global::converge(&publisher, &subscriber, notes).await;
    assert_eq!(applied, ["changed", "pending", "streamed"]);
    let orders = "select count(*), sum(id), sum(amount) from orders";
    assert_eq!(sql(&subscriber, orders).await, ["100|5148|7573.0"]);
    assert_intact(&publisher);
    assert_intact(&subscriber);
}

#[tokio::test]
async fn archive_of_0_3_0_restores_to_latest() {
    let deployment = Deployment::unpack("0.3.0-backup", &[]);
    let restored = fork(&deployment, "restore", "latest");
    assert_eq!(steps(&restored).await, ["1", "2", "3", "4"]);
    assert_eq!(sql(&restored, "select count(*) from unpublished").await, ["1200"]);
    assert_answers(&restored, &["open-work"]).await;
    assert_usable(restored, &OBJECTS).await;
}

#[tokio::test]
async fn archive_of_0_3_0_restores_to_a_time_during_large_commits() {
    let deployment = Deployment::unpack("0.3.0-backup", &[]);
    let restored = fork(&deployment, "restore", deployment.time("large-commits"));
    assert_eq!(steps(&restored).await, ["1", "2", "3"]);
    assert_answers(&restored, &CRASH).await;
    assert_usable(restored, &["spread"]).await;
}

#[tokio::test]
async fn archive_of_0_3_0_can_be_cloned_at_a_named_snapshot() {
    let deployment = Deployment::unpack("0.3.0-backup", &[]);
    let clone = fork(&deployment, "clone", "named");
    assert_eq!(steps(&clone).await, ["1"]);
    assert_usable(clone, &["spread"]).await;
}
