//! Opens the data directories and the backup archive that release 0.6.0 wrote, and two directories
//! of earlier releases that it had begun to upgrade.

use tests::command::{assert_intact, check};
use tests::connect::{Tls, config, connect, connect_as, connect_through, failure, rows, sqlstate};
use tests::golden::{Deployment, assert_answers};
use tests::server::metric;
use tests::wait::{poll, poll_async};
use tests::{Server, forming, global};

use crate::backups::{assert_usable, fork};
use crate::format_9::assert_slots_follow_a_switchover;
use crate::older_peers::assert_refused_unchanged;
use crate::release_0_3_0::assert_feed_continues;
use crate::{CRASH, OBJECTS, assert_keeps_new_rows, crash, sql, steps};

const FIVE: [&str; 5] = ["one", "two", "three", "four", "five"];
const ACTIVE: &str = "select active from sys.cluster_version";

/// Checks the node's `pg_hba.conf` and `ca.crl`.
async fn assert_access_is_restricted(server: &Server) {
    let rejected = connect_as(server, config(server).user("intern").password("golden")).await;
    assert_eq!(rejected.err().as_ref().map(sqlstate).as_deref(), Some("28000"));
    let accepts_certificate = async |role: &str| {
        let folder = server.data_directory().join(format!("certs/client-{role}"));
        connect_through(Tls::presenting(server, &folder), config(server).user(role)).await.is_ok()
    };
    assert!(accepts_certificate("bob").await);
    assert!(!accepts_certificate("ann").await, "the certificate is revoked");
}

/// Calls the function that the release stored as text, with a path that has another `=` first.
async fn assert_definer_ignores_the_path_of_its_caller(server: &Server) {
    let client = connect_as(server, config(server).dbname("access")).await.expect("connects");
    rows(&client, "begin; set role caller; set search_path = own, pg_catalog, public").await;
    assert_eq!(rows(&client, "select 1 = 2").await, ["t"]);
    assert_eq!(rows(&client, "select public_documents()").await, ["public"]);
    rows(&client, "rollback").await;
}

#[tokio::test]
async fn data_directory_of_release_0_6_0_keeps_every_kind_of_sql_object_and_its_access_rules() {
    let deployment = Deployment::unpack("0.6.0-node", &[]);
    // The revocation has renamed the certificate, but its holder still has a copy.
    let revoked = deployment.path("node/certs/client-ann/client.revoked");
    std::fs::copy(&revoked, revoked.with_extension("crt")).expect("copied");
    let mut nodes = deployment.open(["node"]);
    assert_eq!(sql(&nodes[0], ACTIVE).await, ["6"]);
    assert_access_is_restricted(&nodes[0]).await;
    assert_definer_ignores_the_path_of_its_caller(&nodes[0]).await;
    assert_answers(&nodes[0], &CRASH).await;
    assert_answers(&nodes[0], &OBJECTS).await;
    assert_answers(&nodes[0], &["objects-9", "objects-8", "objects-7", "objects-6"]).await;
    deployment.run(&nodes[0], &["cluster", "finalize"]);
    assert_access_is_restricted(&nodes[0]).await;
    crash(&mut nodes);
    assert_access_is_restricted(&nodes[0]).await;
    assert_definer_ignores_the_path_of_its_caller(&nodes[0]).await;
    assert_answers(&nodes[0], &["access-9", "indexes-7"]).await;
    assert!(assert_keeps_new_rows(&nodes[0]).await > 0, "the node has an SSTable");
}

#[tokio::test]
async fn five_nodes_of_release_0_6_0_have_equal_rows_and_finish_a_large_commit() {
    let deployment = Deployment::unpack("0.6.0-divided", &[]);
    let mut nodes = deployment.open(FIVE);
    forming::assert_placed(&nodes[0], [128, 128, 256, 128, 128]);
    let report = check(&nodes[0], &["--replicas"]);
    assert_eq!(report["ok"], true, "{report:#}");
    // The third node has all rows. Without it, each must be found where the release put it.
    nodes[2].stop();
    assert_answers(&nodes[3], &["divided-commit", "divided", "placed", "objects-9"]).await;
    assert_answers(&nodes[1], &["locks-8", "objects-8", "indexes-7", "spread"]).await;
    crash(&mut nodes);
    assert_keeps_new_rows(&nodes[4]).await;
}

#[tokio::test]
async fn archive_of_0_6_0_restores_its_objects_at_a_time_during_large_commits() {
    let deployment = Deployment::unpack("0.6.0-backup", &[]);
    let restored = fork(&deployment, "restore", deployment.time("large-commits"));
    assert_eq!(steps(&restored).await, ["1", "2", "3"]);
    assert_answers(&restored, &CRASH).await;
    // A restore may skip values of sequences, so only their order is checked.
    let nine = connect_as(&restored, config(&restored).dbname("nine")).await.expect("connects");
    rows(&nine, "insert into events (body) values ('last')").await;
    let events = rows(&nine, "select body from events order by id").await;
    assert_eq!(events, ["first", "second", "notified", "last"]);
    assert_answers(&restored, &["access-9", "objects-8", "indexes-7"]).await;
    assert_usable(restored, &["homes", "objects-5", "expressions", "bulk", "spread"]).await;
}

#[tokio::test]
async fn archive_of_0_6_0_can_be_cloned_at_a_named_snapshot() {
    let deployment = Deployment::unpack("0.6.0-backup", &[]);
    let clone = fork(&deployment, "clone", "named");
    assert_eq!(steps(&clone).await, ["1"]);
    assert_answers(&clone, &["access-9", "spread"]).await;
}

#[tokio::test]
async fn slots_and_subscription_of_release_0_6_0_continue_where_they_stopped() {
    assert_feed_continues("0.6.0-feed", &["feed-8", "feed-7", "feed", "objects-8"]).await;
}

#[tokio::test]
async fn standby_of_0_6_0_catches_up_and_switches_over_with_its_slots() {
    let deployment = Deployment::unpack("0.6.0-standby", &[]);
    let [primary, standby] = &deployment.open(["primary", "standby"]);
    assert_slots_follow_a_switchover(&deployment, primary, standby).await;
    assert_answers(standby, &["access-9", "spread"]).await;
}

#[tokio::test]
async fn former_primary_of_0_6_0_follows_the_new_one_and_keeps_its_export_of_lost_commits() {
    let deployment = Deployment::unpack("0.6.0-failover", &[]);
    let [new, former] = &deployment.open(["new", "former"]);
    global::wait_role(former, "standby", 2);
    assert_answers(new, &["spread"]).await;
    global::converge(new, former, "table spread order by 1").await;
    global::wait_status(former, |status| status["lost_transactions_file"].is_string());
    // The status has the path at which the release wrote the file.
    let export = former.data_directory().join("lost-transactions/epoch-1.jsonl");
    let export = std::fs::read_to_string(export).expect("the export is kept");
    assert!(export.contains("lost insert"), "{export}");

    // That release's script has no guard, so it runs only if the operator insists.
    let script = former.data_directory().join("lost-transactions/epoch-1.sql");
    let script = std::fs::read_to_string(script).expect("the script is kept");
    let script = &script[script.find("BEGIN;").expect("a transaction")..];
    let replayed = "select count(*) from spread where name in ('lost insert', 'lost update')";
    assert_eq!(failure(&connect(new).await, script).await, "55000");
    assert_eq!(sql(new, replayed).await, ["0"]);
    let insisting = connect_as(new, config(new).options("-c quorate.run_as_owner=on")).await;
    rows(&insisting.expect("connected"), script).await;
    assert_eq!(sql(new, replayed).await, ["2"]);
}

#[tokio::test]
async fn upgrade_that_release_0_6_0_has_held_goes_on_only_after_the_hold_is_ended() {
    let deployment = Deployment::unpack("0.6.0-held", &[]).with(&["--finalize-after", "24h"]);
    let mut nodes = deployment.place(FIVE);
    assert_refused_unchanged(&mut nodes[0], "run quorate cluster finalize --data-dir");
    deployment.run(&nodes[0], &["cluster", "finalize"]);
    nodes.iter_mut().for_each(Server::spawn);
    Deployment::wait_ready(&mut nodes);
    let version = |server: &Server| forming::status(server)["cluster_version"].take();
    assert_eq!(steps(&nodes[4]).await, ["1"]);
    assert_answers(&nodes[3], &["objects-6", "spread"]).await;
    assert_eq!(sql(&nodes[3], ACTIVE).await, ["6"]);

    deployment.run(&nodes[1], &["cluster", "finalize"]);
    crash(&mut nodes);
    let finalized = version(&nodes[1]);
    assert_eq!(finalized["active"], finalized["supported"]);
    assert_answers(&nodes[0], &["access-9", "divided"]).await;
    assert_keeps_new_rows(&nodes[4]).await;
}

#[tokio::test]
async fn conversion_of_rows_and_definitions_that_release_0_6_0_began_is_finished() {
    /// The size of the rows that release 0.1.0 wrote, which are converted already.
    const FILLER_BYTES: f64 = 70e6;
    const UNBOUND: &str = "select from pg_attrdef where adbin::text not like '/*bound:%'";
    let deployment = Deployment::unpack("0.6.0-converting", &[]);
    let mut nodes = deployment.open(["node"]);
    let [node] = &nodes;
    assert_eq!(sql(node, ACTIVE).await, ["6"]);
    let wait_logged = |text: &str| {
        let logged = poll(global::LIMIT, || node.log().contains(text).then_some(()));
        assert!(logged.is_some(), "the log lacks {text:?}");
    };
    wait_logged("storage has converted its rows to pages");
    let converted = metric(node, "quorate_storage_converted_bytes_total").unwrap_or(0.0);
    assert!(0.0 < converted && converted < FILLER_BYTES / 2.0, "{converted} bytes were left");
    wait_logged("migrated stored definitions");
    let client = connect_as(node, config(node).dbname("converting")).await.expect("connects");
    let is_bound = || async { rows(&client, UNBOUND).await.is_empty().then_some(()) };
    poll_async(global::LIMIT, is_bound).await.expect("the remaining definitions are bound");

    crash(&mut nodes);
    assert_answers(&nodes[0], &["converting-9", "filler", "objects"]).await;
    assert_intact(&nodes[0]);
}
