//! Opens data directories of format 9.

use std::time::Duration;

use serde_json::json;
use tests::bank::connect_soon;
use tests::command::assert_intact;
use tests::connect::{config, connect, connect_as, failure, rows};
use tests::golden::{Deployment, assert_answers, flip_bit, unread_changes};
use tests::wait::poll;
use tests::{Server, forming, global};
use tokio_postgres::Client;

use crate::{CRASH, OBJECTS, assert_keeps_new_rows, crash, sql, steps};

/// At this age, the outcomes of commits have not expired.
const HOUR: Duration = Duration::from_hours(1);

async fn connect_to(server: &Server, database: &str) -> Client {
    connect_as(server, config(server).dbname(database)).await.expect("connects")
}

/// The changes that the writer of the archive found in `slot`.
fn recorded_changes(deployment: &Deployment, slot: &str) -> Vec<String> {
    serde_json::from_value(deployment.value(slot).clone()).expect("strings")
}

/// A query for the texts that a slot sends as inserted into the table `notes`.
fn inserted_notes(slot: &str) -> String {
    format!(
        "select split_part(data, '''', 2) from pg_logical_slot_peek_changes('{slot}', null, null)
         where data like '%INSERT%'"
    )
}

#[tokio::test]
async fn data_directory_of_format_9_recovers_with_every_kind_of_sql_object() {
    let deployment = Deployment::unpack("format-9-node", &[]);
    let mut nodes = deployment.open(["node"]);
    assert_eq!(sql(&nodes[0], "select active from sys.cluster_version").await, ["6"]);
    assert_answers(&nodes[0], &CRASH).await;
    assert_answers(&nodes[0], &OBJECTS).await;
    let later = ["objects-9", "objects-8", "indexes-7", "objects-7", "objects-6"];
    assert_answers(&nodes[0], &later).await;
    crash(&mut nodes);
    assert!(assert_keeps_new_rows(&nodes[0]).await > 0, "the node has an SSTable");
}

#[tokio::test]
async fn node_of_format_9_keeps_its_table_horizons_id_counters_and_transaction_ids() {
    // With this retention no horizon advances, so only the stored ones can refuse a read.
    let deployment = Deployment::unpack_at_age("format-9-counters", &[], HOUR)
        .with(&["--version-retention", "1d"]);
    let [mut node] = deployment.open(["node"]);
    let client = connect_to(&node, "stalled").await;
    let read = |table: &str, time: &str| {
        format!("select * from {table} as of system time '{}' order by 1", deployment.time(time))
    };
    assert_eq!(rows(&client, &read("published", "early")).await, ["1|0", "2|0"]);
    assert_eq!(failure(&client, &read("unpublished", "early")).await, "54000");
    assert_eq!(failure(&client, &read("published_later", "early")).await, "54000");
    assert_eq!(rows(&client, &read("unpublished", "late")).await, ["1|1"]);
    let outcomes =
        "select year, pg_xact_status(id), id < pg_current_xact_id() from outcomes order by id";
    assert_eq!(rows(&client, outcomes).await, ["2039|committed|t", "2040|committed|t"]);
    assert_answers(&node, &["stalled-9", "reused-9"]).await;

    // Without this option, a table uses its counter of index ids only after 61,438 builds.
    node.kill();
    node.options_mut().more.push("--tiny-thresholds=1".to_owned());
    node.restart();
    sql(&node, "update rebuilt set n = -n; reindex index rebuilt_n_key").await;
    let entries = "set enable_seqscan = off; select n from rebuilt where n < 9999 order by n";
    assert_eq!(sql(&node, entries).await, ["-2003", "-2002", "-2001"]);
    assert_intact(&node);
}

#[tokio::test]
async fn standby_of_format_9_takes_over_alone_with_the_slots_and_inventory_of_its_primary() {
    let deployment = Deployment::unpack("format-9-standby", &["standby"]);
    let [standby] = deployment.spawn(["standby"]);
    global::wait_status(&standby, |status| status["role"] == "standby");
    // The recorded answers include the positions of sequences.
    let failover = ["failover", "--allow-data-loss", "--skip-sequences", "0"];
    let (_, report) = global::run(&standby, &failover);
    assert_eq!(report["outcome"], "done", "{report}");
    assert_eq!(report["lost_slots"], json!([]));
    // Only the nodes that wrote the archive had the files of the extensions.
    assert_eq!(report["missing"], json!(["the same extension files"]));
    global::wait_role(&standby, "primary", 4);
    let replicated = deployment.value("replicated changes").as_u64().expect("a number");
    let replicated = usize::try_from(replicated).expect("a small number");
    let recorded = recorded_changes(&deployment, "unread");
    assert_eq!(unread_changes(&standby, "unread").await, recorded[..replicated]);
    assert_answers(&standby, &["objects-9"]).await;
}

#[tokio::test]
async fn slots_of_format_9_send_the_same_lsns_before_and_after_a_switchover() {
    let deployment = Deployment::unpack("format-9-standby", &[]);
    let [primary, standby] = &deployment.open(["primary", "standby"]);
    assert_slots_follow_a_switchover(&deployment, primary, standby).await;
}

/// Lets the standby catch up and makes it the primary. Both must have the recorded changes.
pub async fn assert_slots_follow_a_switchover(
    deployment: &Deployment,
    primary: &Server,
    standby: &Server,
) {
    global::wait_role(primary, "primary", 3);
    let warnings = || forming::status(primary)["protection_warnings"].to_string();
    let is_reported = poll(global::LIMIT, || warnings().contains("--audit ddl").then_some(()));
    assert!(is_reported.is_some(), "{}", warnings());
    let assert_unchanged = async |server: &Server| {
        for slot in ["unread", "partly_read"] {
            assert_eq!(unread_changes(server, slot).await, recorded_changes(deployment, slot));
        }
    };
    assert_unchanged(primary).await;

    global::converge(primary, standby, "table steps order by 1").await;
    let seeded = tests::server::metric(standby, "quorate_replication_seeded_bytes_total");
    assert_eq!(seeded.unwrap_or(0.0), 0.0, "the standby continues from its checkpoint");
    assert_eq!(global::switchover(standby)["lost_slots"], json!([]));
    global::wait_role(standby, "primary", 4);
    assert_unchanged(standby).await;
    sql(standby, "insert into steps values (3)").await;
    let commits = "select array_agg(lsn order by number) = array_agg(distinct lsn order by lsn), count(*)
        from pg_logical_slot_peek_changes('unread', null, null) with ordinality c (lsn, xid, data, number)
        where data like 'COMMIT%'";
    let earlier = recorded_changes(deployment, "unread");
    let earlier = earlier.iter().filter(|change| change.contains("|COMMIT")).count();
    assert_eq!(sql(standby, commits).await, [format!("t|{}", earlier + 1)]);
    assert_eq!(steps(standby).await, ["1", "2", "3"]);
}

#[tokio::test]
async fn node_of_format_9_starts_with_a_wal_hole_and_heals_a_lost_range_with_its_writes() {
    let deployment = Deployment::unpack("format-9-damaged", &[]);
    // A single node with a lost range serves, but is not ready.
    let [mut node] = deployment.spawn(["node"]);
    let client = connect_soon(&node).await;
    assert_eq!(failure(&client, "select count(hash) from hashes").await, "XX001");
    rows(&client, "set quorate.skip_damaged_rows = on; set default_transaction_read_only = on")
        .await;
    let readable = "select count(*) filter (where number < 0), max(number) < 3000 from hashes";
    assert_eq!(rows(&client, readable).await, ["600|t"]);
    let feed = connect_to(&node, "feed").await;
    assert_eq!(rows(&feed, "select count(*) from notes").await, ["3"]);
    assert_eq!(rows(&feed, &inserted_notes("after_hole")).await, ["after the hole"]);
    assert_eq!(failure(&feed, &inserted_notes("before_hole")).await, "55000");

    node.kill();
    let bit = deployment.value("bad bit");
    let offset = bit["offset"].as_u64().and_then(|offset| usize::try_from(offset).ok());
    let file = node.data_directory().join(bit["file"].as_str().expect("a path"));
    flip_bit(&file, offset.expect("a number"));
    node.restart();
    let all = "select count(hash), sum(hits), sum(hits) filter (where number = 3000) from hashes";
    assert_eq!(sql(&node, all).await, ["3600|12|12"]);
}

#[tokio::test]
async fn members_of_format_9_keep_a_commit_limit_a_lost_commit_and_a_copied_wal_entry() {
    let deployment = Deployment::unpack("format-9-members", &[]);
    let mut nodes = deployment.spawn(["one", "three", "two"]);
    Deployment::wait_ready(&mut nodes[..2]);
    let [one, three, two] = &mut nodes;
    assert_eq!(two.wait_exit().code(), Some(6), "{}", two.log());
    assert!(two.log().contains("lost-commits.txt"), "{}", two.log());
    assert_eq!(forming::status(one)["lost_commits_on"], json!([2]));

    let client = connect(three).await;
    let large = "insert into notes (note) values (repeat(md5(''), 26 << 15))";
    let error = client.batch_execute(large).await.expect_err("the value is too large");
    let detail = error.as_db_error().and_then(|error| error.detail()).unwrap_or_default();
    assert!(detail.contains("the 25 MiB that node 2 can hold"), "{error:?}");

    rows(&client, "insert into notes (note) values ('new')").await;
    let notes = ["first", "the entry that is copied", "third", "after the loss", "last", "new"];
    for node in [one, three] {
        assert_eq!(sql(node, "select note from notes order by id").await, notes);
        assert_eq!(sql(node, &inserted_notes("notes")).await, notes);
    }
}
