//! Standbys that lose their primary, either because they are removed from the global database or
//! because the primary's disk is wiped.

use serde_json::Value;
use tests::global;
use tests::{Options, Server, forming};

use super::{catch_up, run};

async fn pair() -> (Server, Server, String) {
    let primary = Server::start(Options::adjudicators(1));
    let standby = global::standby(&primary, Options::adjudicators(1));
    catch_up(&primary, &standby).await;
    let id = forming::status(&standby)["cluster_id"].as_str().expect("an id").to_owned();
    (primary, standby, id)
}

fn has_error(status: &Value, text: &str) -> bool {
    status["error"].as_str().is_some_and(|error| error.contains(text))
}

#[tokio::test(flavor = "multi_thread")]
async fn removed_standby_stays_fenced_until_a_failover_makes_it_independent() {
    let (mut primary, mut standby, id) = pair().await;
    let global_id = global::status(&primary)["global_id"].take();
    assert_eq!(global::run(&primary, &["remove-standby", &id]).1["outcome"], "done");
    global::wait_status(&standby, |status| has_error(status, "removed"));
    primary.kill();
    standby.kill();
    standby.restart();
    global::wait_status(&standby, |status| has_error(status, "removed"));
    assert_eq!(global::topology(&standby)["clusters"][0]["role"], "fenced");
    global::failover(&standby);
    run(&standby, "delete from ticks").await;
    assert_ne!(global::status(&standby)["global_id"], global_id);
}

/// The standby is down when it is removed, and learns of the removal only after its promotion.
#[tokio::test(flavor = "multi_thread")]
async fn removed_standby_forms_an_independent_cluster_after_promotion() {
    let (mut primary, mut standby, id) = pair().await;
    let global_id = global::status(&primary)["global_id"].take();
    standby.kill();
    assert_eq!(global::run(&primary, &["remove-standby", &id]).1["outcome"], "done");
    primary.kill();
    standby.restart();
    global::failover(&standby);
    primary.restart();
    global::wait_status(&standby, |status| {
        status["global_id"].is_string() && status["global_id"] != global_id
    });
    run(&primary, "delete from ticks").await;
    assert_eq!(global::status(&primary)["epoch"], 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn standby_keeps_its_rows_when_its_primary_returns_wiped() {
    let (mut primary, mut standby, _) = pair().await;
    primary.kill();
    standby.kill();
    std::fs::remove_dir_all(primary.data_directory()).expect("removed");
    primary.restart();
    standby.restart();
    global::wait_status(&standby, |status| has_error(status, "may have the only copy"));
    assert_eq!(global::run(&standby, &["rejoin", "--allow-data-loss"]).1["outcome"], "refused");
    global::failover(&standby);
    assert_eq!(global::try_rows(&standby, "table ticks").await, Some(vec!["1".to_owned()]));
}

#[tokio::test(flavor = "multi_thread")]
async fn former_primary_removed_while_down_is_fenced_on_return() {
    let (mut primary, standby, _) = pair().await;
    let id = forming::status(&primary)["cluster_id"].as_str().expect("an id").to_owned();
    primary.kill();
    global::failover(&standby);
    assert_eq!(global::run(&standby, &["remove-standby", &id]).1["outcome"], "done");
    primary.restart();
    global::wait_status(&primary, |status| has_error(status, "removed"));
    let client = tests::connect::connect(&primary).await;
    assert_eq!(tests::connect::failure(&client, "delete from ticks").await, "25006");
}
