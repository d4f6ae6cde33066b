//! Tests of tables that have a home region, whose commits are decided by a shard leader in that
//! region.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use tests::connect::{connect, failure, rows, sqlstate};
use tests::wait::poll_async;
use tests::{Options, Server, forming};
use tokio_postgres::Client;

const REGIONS: [&str; 3] = ["eu", "us", "ap"];

fn cluster() -> Vec<Server> {
    let node = |region: &str| {
        let locality = format!("region={region},zone=a");
        Options::default().with(&["--home-regions", "eu,us,ap", "--locality", &locality])
    };
    forming::nodes_of(REGIONS.map(node).to_vec(), None)
}

/// Waits until each home region's journal has its leader in that region.
async fn wait_for_home_leaders(client: &Client) {
    let query = "select home_region, substring(locality from 'region=([^,]*)')
                 from sys.shards join sys.nodes on node_id = leader
                 where home_region is not null order by shard_id";
    for _ in 0..600 {
        if rows(client, query).await == ["eu|eu", "us|us", "ap|ap"] {
            return;
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    panic!("the journals are not led from their homes: {:?}", rows(client, query).await);
}

/// Retries after 40001, which a leader change can cause.
async fn retried(client: &Client, sql: &str) {
    for _ in 0..20 {
        match client.batch_execute(sql).await {
            Ok(()) => return,
            Err(error) => assert_eq!(sqlstate(&error), "40001", "{sql}: {error:?}"),
        }
    }
    panic!("{sql}: too many conflicts");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn changing_home_region_loses_no_concurrent_update() {
    let servers = cluster();
    let mut clients = Vec::new();
    for server in &servers {
        clients.push(connect(server).await);
    }
    wait_for_home_leaders(&clients[0]).await;
    retried(
        &clients[0],
        "create table t (id int primary key, n bigint not null default 0) with (home_region = 'eu');
             create index on t (n); insert into t select i from generate_series(1, 3000) i",
    )
    .await;
    let mut writers = Vec::new();
    let stop = std::sync::Arc::new(AtomicBool::new(false));
    let commits = std::sync::Arc::new(AtomicU64::new(0));
    for (number, server) in servers.iter().enumerate() {
        let (client, stop, commits) = (connect(server).await, stop.clone(), commits.clone());
        writers.push(tokio::spawn(async move {
            let mut id = number;
            while !stop.load(Ordering::Relaxed) {
                id = (id + 3) % 3_000;
                let update = format!("update t set n = n + 1 where id = {}", id + 1);
                match client.batch_execute(&update).await {
                    Ok(()) => _ = commits.fetch_add(1, Ordering::Relaxed),
                    Err(error) => assert_eq!(sqlstate(&error), "40001"),
                }
            }
        }));
    }
    for region in ["us", "ap"] {
        let moved = format!("alter table t set (home_region = '{region}')");
        retried(&clients[1], &moved).await;
        let enough = commits.load(Ordering::Relaxed) + 30;
        let resumed = || async { (commits.load(Ordering::Relaxed) > enough).then_some(()) };
        poll_async(Duration::from_secs(60), resumed).await.expect("writes resume after the move");
    }
    stop.store(true, Ordering::Relaxed);
    for writer in writers {
        writer.await.expect("no writer fails");
    }
    let written = commits.load(Ordering::Relaxed);
    for client in &clients {
        let found = rows(client, "select count(*), sum(n) from t").await;
        assert_eq!(found, [format!("3000|{written}")]);
        let by_index = "select count(*) from t where n >= 0";
        assert_eq!(rows(client, by_index).await, ["3000"]);
    }
    let options = "select reloptions from pg_class where relname = 't'";
    assert_eq!(rows(&clients[2], options).await, ["{home_region=ap}"]);
    retried(&clients[2], "alter table t reset (home_region)").await;
    assert_eq!(rows(&clients[0], "select count(*) from t").await, ["3000"]);
}

/// Partitions and tables made by CREATE TABLE AS accept the option. Temporary tables reject it.
#[tokio::test]
async fn home_region_option_accepts_only_configured_regions() {
    let server = Server::start(Options::default());
    let client = connect(&server).await;
    let error = client.batch_execute("create table t (a int) with (home_region = 'eu')").await;
    let error = error.expect_err("there are no homes");
    let db_error = error.as_db_error().expect("an answer");
    assert_eq!(db_error.code().code(), "22023");
    assert!(db_error.hint().is_some_and(|hint| hint.contains("--home-regions")), "{db_error:?}");
    drop(server);
    let server = Server::start(Options::default().with(&["--home-regions", "eu,us"]));
    let client = connect(&server).await;
    for (sql, code) in [
        ("create table t (a int) with (home_region = 'mars')", "22023"),
        ("create temp table t (a int) with (home_region = 'eu')", "42P16"),
    ] {
        assert_eq!(failure(&client, sql).await, code, "{sql}");
    }
    client
        .batch_execute(
            "create table p (region text, id int, primary key (region, id)) partition by list (region);
             create table p_eu partition of p for values in ('eu') with (home_region = 'eu');
             create table p_us partition of p for values in ('us') with (home_region = 'us');
             insert into p values ('eu', 1), ('us', 1), ('us', 2);
             update p set region = 'eu' where id = 2;
             create table copied with (home_region = 'us') as select * from p",
        )
        .await
        .expect("partitions have homes of their own");
    assert_eq!(rows(&client, "select count(*) from p_eu").await, ["2"]);
    assert_eq!(rows(&client, "select count(*) from copied").await, ["3"]);
    client
        .batch_execute("alter table copied alter column id type bigint")
        .await
        .expect("rewritten");
    assert_eq!(rows(&client, "select sum(id) from copied").await, ["4"]);
}
