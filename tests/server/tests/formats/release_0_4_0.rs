//! Opens the data directories and the backup archives that release 0.4.0 wrote.

use tests::forming;
use tests::golden::{ARCHIVE, Deployment, ROTATED_KEYS, assert_answers};

use crate::backups::{assert_usable, fork};
use crate::release_0_3_0::assert_feed_continues;
use crate::{CRASH, OBJECTS, assert_keeps_new_rows, crash, sql, steps};

#[tokio::test]
async fn data_directory_of_release_0_4_0_recovers_with_every_kind_of_sql_object() {
    let deployment = Deployment::unpack("0.4.0-node", &[]);
    let mut nodes = deployment.open(["node"]);
    assert_eq!(sql(&nodes[0], "select active from sys.cluster_version").await, ["6"]);
    assert_answers(&nodes[0], &CRASH).await;
    assert_answers(&nodes[0], &OBJECTS).await;
    assert_answers(&nodes[0], &["objects-7", "objects-6"]).await;
    deployment.run(&nodes[0], &["cluster", "finalize"]);
    crash(&mut nodes);
    assert_answers(&nodes[0], &["indexes-7"]).await;
    assert!(assert_keeps_new_rows(&nodes[0]).await > 0, "the node has an SSTable");
}

#[tokio::test]
async fn five_nodes_of_release_0_4_0_keep_their_placed_rows_and_finish_a_large_commit() {
    let deployment = Deployment::unpack("0.4.0-divided", &[]);
    let mut nodes = deployment.open(["one", "two", "three", "four", "five"]);
    forming::assert_placed(&nodes[0], [128, 128, 256, 128, 128]);
    // The third node has all rows. Without it, each must be found where the release put it.
    nodes[2].stop();
    assert_answers(&nodes[3], &["divided-commit", "divided", "placed"]).await;
    assert_answers(&nodes[1], &["indexes-7", "spread"]).await;
    crash(&mut nodes);
    assert_keeps_new_rows(&nodes[4]).await;
}

#[tokio::test]
async fn slots_and_subscription_of_release_0_4_0_continue_where_they_stopped() {
    assert_feed_continues("0.4.0-feed", &["feed-7", "feed"]).await;
}

#[tokio::test]
async fn archive_of_0_4_0_restores_every_object_at_a_time_during_large_commits() {
    let deployment = Deployment::unpack("0.4.0-backup", &[]);
    let restored = fork(&deployment, "restore", deployment.time("large-commits"));
    assert_eq!(steps(&restored).await, ["1", "2", "3"]);
    assert_answers(&restored, &CRASH).await;
    assert_answers(&restored, &["indexes-7"]).await;
    assert_usable(restored, &OBJECTS).await;
}

#[tokio::test]
async fn encrypted_archive_of_0_4_0_restores_points_before_and_after_its_key_rotation() {
    let deployment = Deployment::unpack("0.4.0-encrypted", &[]);
    let all = ["1", "2", "3"];
    for (to, count) in [("named", 1), (deployment.time("step 2"), 2), ("latest", 3)] {
        let restored = fork(&deployment, "restore", to);
        assert_eq!(steps(&restored).await, all[..count], "at {to}");
        assert_answers(&restored, &["placed", "indexes-7"]).await;
    }
    for node in deployment.open(["clone", "restore"]) {
        assert_eq!(steps(&node).await, ["1", "10"]);
        assert_usable(node, &["placed", "indexes-7", "spread"]).await;
    }
}

#[tokio::test]
async fn key_rotation_that_release_0_4_0_began_can_be_finished() {
    let deployment = Deployment::unpack("0.4.0-encrypted", &[]);
    let [source] = deployment.open(["source"]);
    let written = deployment.time("step 2");
    let age = format!("select round(extract(epoch from now() - '{written}') / 86400)");
    assert_eq!(sql(&source, &age).await, ["2"], "the node's clock is independent of today's date");
    let opens = |key: &str| {
        let list = ["backup", "list", "--archive", ARCHIVE, "--archive-key-file", key];
        let listed = deployment.command(&source, &list);
        assert!(listed.code == Some(0) || listed.stderr.contains("wrong key"), "{listed:?}");
        listed.code == Some(0)
    };

    assert_eq!(ROTATED_KEYS.map(opens), [false, true, true]);
    std::fs::copy(deployment.path("third.key"), deployment.path("archive.key")).expect("copied");
    deployment.run(&source, &["backup", "retire-key"]);
    assert_eq!(ROTATED_KEYS.map(opens), [false, false, true]);
    assert_eq!(steps(&fork(&deployment, "clone", "named")).await, ["1"]);
}
