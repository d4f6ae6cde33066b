//! A node whose links carry heartbeats, but not all commits.

use std::time::Duration;

use tests::connect::{connect, rows};
use tests::server::{http_get, metric};
use tests::{Options, Server, command, forming};
use tokio::sync::watch;
use tokio_postgres::Client;

use super::proxy::{self, Fault};
use super::{retry, until};

/// Starts three nodes, of which the first leads. Returns them with the links of the third.
async fn cluster(isolation: &str) -> (Vec<Server>, [watch::Sender<Fault>; 2]) {
    let [mut east, mut west, mut north] = ["east", "west", "north"].map(|region| {
        let locality = format!("region={region},zone=a");
        let options = Options::adjudicators(2);
        options.with(&["--locality", &locality, "--qp-isolation", isolation])
    });
    let links =
        [proxy::link([&mut east, &mut north]).await, proxy::link([&mut west, &mut north]).await];
    let servers = forming::nodes_of(vec![east, west, north], None);
    let arguments = ["cluster", "set", "--leader-region", "east"];
    assert_eq!(command::run(&servers[0].data_directory(), &arguments).code, Some(0));
    until("the east leads", || forming::leaders(&servers[0]) == [1, 1]);
    let table = "create table if not exists upload (id int primary key, body bytea)";
    retry(&connect(&servers[0]).await, table).await;
    (servers, links)
}

fn set(links: &[watch::Sender<Fault>], fault: Fault) {
    for link in links {
        link.send_replace(fault);
    }
}

/// Commits 400 KB that do not compress.
async fn upload(client: &Client, id: u32) {
    let sql = format!(
        "insert into upload select {id}, string_agg(sha256(({id} * 100000 + n)::text::bytea), '') \
         from generate_series(1, 12500) n on conflict do nothing"
    );
    retry(client, &sql).await;
}

fn readiness(server: &Server) -> (u16, String) {
    http_get(server.http_address(), "/readyz").unwrap_or_default()
}

/// The node has no client until it is unready, and none when it becomes ready again.
async fn lag_and_recover(isolation: &str) {
    let (servers, links) = cluster(isolation).await;
    set(&links, Fault::OnlySmall);
    upload(&connect(&servers[0]).await, 1).await;
    until("the north lags", || readiness(&servers[2]).1.contains(r#""reason":"lagging""#));
    assert_eq!(metric(&servers[2], "quorate_lagging"), Some(1.0));
    assert!(metric(&servers[2], "quorate_lag_seconds") >= Some(7.0));
    let status = forming::status(&servers[2]);
    assert!(status["messages"].to_string().contains("s behind its peers"), "{status:#}");
    until("the others are ready", || servers[..2].iter().all(|one| readiness(one).0 == 200));

    let client = connect(&servers[2]).await;
    let error = client.batch_execute("table upload").await.expect_err("the node lags");
    let error = error.as_db_error().expect("the session lives");
    assert!(error.code().code() == "57P03" && error.message().contains("s behind"), "{error}");
    drop(client);

    set(&links, Fault::None);
    until("the north is ready", || readiness(&servers[2]).0 == 200);
    assert_eq!(rows(&connect(&servers[2]).await, "select id from upload").await, ["1"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn node_that_cannot_get_a_commit_is_unready_and_names_its_lag_in_thread_mode() {
    lag_and_recover("thread").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn node_that_cannot_get_a_commit_is_unready_and_names_its_lag_in_process_mode() {
    lag_and_recover("process").await;
}

/// The link needs 16 seconds for the load. Unless the load waits, a snapshot after it times out.
#[tokio::test(flavor = "multi_thread")]
async fn load_waits_for_a_slow_region_and_goes_on_without_a_dead_one() {
    let (mut servers, links) = cluster("thread").await;
    let (writer, reader) = (connect(&servers[0]).await, connect(&servers[2]).await);
    set(&links, Fault::Slow(Duration::from_micros(2)));
    for id in 0..20 {
        upload(&writer, id).await;
    }
    assert_eq!(rows(&reader, "select count(*) from upload").await, ["20"]);
    servers[2].kill();
    for id in 20..30 {
        upload(&writer, id).await;
    }
    assert_eq!(rows(&writer, "select count(*) from upload").await, ["30"]);
}
