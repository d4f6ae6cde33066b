//! Opens data directories of format 7.

use tests::forming;
use tests::golden::{Deployment, assert_answers};

use crate::{CRASH, OBJECTS, assert_keeps_new_rows, crash};

#[tokio::test]
async fn data_directory_of_format_7_recovers_with_every_kind_of_sql_object() {
    let deployment = Deployment::unpack("format-7-node", &[]);
    let mut nodes = deployment.open(["node"]);
    assert_answers(&nodes[0], &CRASH).await;
    assert_answers(&nodes[0], &OBJECTS).await;
    assert_answers(&nodes[0], &["objects-7", "objects-6"]).await;
    crash(&mut nodes);
    assert!(assert_keeps_new_rows(&nodes[0]).await > 0, "the node has an SSTable");
}

#[tokio::test]
async fn five_nodes_of_format_7_keep_their_placed_rows_and_large_values() {
    let deployment = Deployment::unpack("format-7-divided", &[]);
    let mut nodes = deployment.open(["one", "two", "three", "four", "five"]);
    forming::wait_formed(&nodes[0], 3);
    // The third node has all rows. Without it, each must be found where it was put.
    nodes[2].stop();
    assert_answers(&nodes[3], &["divided", "placed", "spread"]).await;
    crash(&mut nodes);
    assert_keeps_new_rows(&nodes[4]).await;
}
