//! Opens data directories of format 8.

use std::fs::OpenOptions;
use std::time::Duration;

use tests::command::check;
use tests::connect::{config, connect_as, rows};
use tests::forming;
use tests::golden::{Deployment, assert_answers};

use crate::{CRASH, OBJECTS, assert_keeps_new_rows, crash, sql};

/// At this age, the outcomes of commits have not expired.
const HOUR: Duration = Duration::from_hours(1);

#[tokio::test]
async fn data_directory_of_format_8_recovers_with_every_kind_of_sql_object_and_its_outcomes() {
    let deployment = Deployment::unpack_at_age("format-8-node", &[], HOUR);
    // The JSON stays valid, so only the checksum shows that the node must use the copy.
    let identity = deployment.path("node/quorate.json");
    let intact = std::fs::read_to_string(&identity).expect("readable");
    let damaged = intact.replace("\"node_id\": 1", "\"node_id\": 7");
    assert_ne!(damaged, intact);
    std::fs::write(&identity, damaged).expect("writable");

    let mut nodes = deployment.open(["node"]);
    assert_eq!(sql(&nodes[0], "select active from sys.cluster_version").await, ["6"]);
    let eight = connect_as(&nodes[0], config(&nodes[0]).dbname("eight")).await.expect("connects");
    let outcomes = "select pg_xact_status(id), count(*) from commits group by 1";
    assert_eq!(rows(&eight, outcomes).await, ["committed|300"]);
    assert_answers(&nodes[0], &CRASH).await;
    assert_answers(&nodes[0], &OBJECTS).await;
    assert_answers(&nodes[0], &["objects-8", "indexes-7", "objects-7", "objects-6"]).await;
    crash(&mut nodes);
    assert!(assert_keeps_new_rows(&nodes[0]).await > 0, "the node has an SSTable");
}

#[test]
fn recorded_end_of_a_wal_of_format_8_shows_that_records_are_lost() {
    let deployment = Deployment::unpack("format-8-node", &[]);
    let files = std::fs::read_dir(deployment.path("node/journal")).expect("there is a WAL");
    let files = files.map(|file| file.expect("listed").path());
    let segments = files.filter(|file| file.extension().is_some_and(|it| it == "log"));
    let last = segments.max().expect("there is a segment");
    // The segment keeps its header and its first records. Zeros after them look like unused space.
    let segment = OpenOptions::new().write(true).open(last).expect("writable");
    let bytes = segment.metadata().expect("it has a size").len();
    segment.set_len(8 << 10).and_then(|()| segment.set_len(bytes)).expect("resized");

    let [mut node] = deployment.spawn(["node"]);
    assert_eq!(node.wait_exit().code(), Some(8), "{}", node.log());
    assert!(node.log().contains("were durable"), "{}", node.log());
}

#[tokio::test]
async fn five_nodes_of_format_8_have_equal_rows_and_free_the_locks_of_their_former_sessions() {
    let deployment = Deployment::unpack("format-8-divided", &[]);
    let mut nodes = deployment.open(["one", "two", "three", "four", "five"]);
    forming::assert_placed(&nodes[0], [128, 128, 256, 128, 128]);
    let report = check(&nodes[0], &["--replicas"]);
    assert_eq!(report["ok"], true, "{report:#}");
    // The third node has all rows. Without it, each must be found where it was put.
    nodes[2].stop();
    assert_answers(&nodes[3], &["divided-commit", "divided", "placed"]).await;
    assert_answers(&nodes[1], &["locks-8", "objects-8", "indexes-7", "spread"]).await;
    crash(&mut nodes);
    assert_keeps_new_rows(&nodes[4]).await;
}
