//! Tests a subscription and a feed on a cluster whose rows are split between `--share` nodes.

use tests::connect::{config, connect, connect_as, rows};
use tests::{Options, Server, forming};

use super::wait_for;

const TABLES: &str = "create table t (id bigint primary key, code int unique, v text);
    create table keyless (a bigint, v text); alter table keyless replica identity full";
const SUMS: &str = "select (select md5(string_agg(t::text, ',' order by id)) from t)
    || (select md5(string_agg(k::text, ',' order by k::text)) from keyless k)";

fn subscribe(publisher: &Server, name: &str) -> String {
    let address = publisher.sql_address();
    format!(
        "create subscription {name} connection 'postgresql://admin@{address}/postgres' publication p"
    )
}

/// The rows go from a single node through the cluster to a second database of that node.
#[tokio::test(flavor = "multi_thread")]
async fn gateway_applies_and_publishes_rows_that_only_share_nodes_store() {
    let outside = Server::start(Options::default());
    let options = Options::default();
    let mut first = Server::start(options.clone());
    let half = |share| options.clone().with(&["--role", "storage", "--share", share]);
    let others = forming::join(
        &first,
        vec![half("1/2"), half("2/2"), options.clone().with(&["--role", "gateway"])],
    );
    forming::wait_formed(&first, 3);
    let gateway = &others[2];
    first.kill();
    wait_for(gateway, "create table if not exists ready (); select 1", "1").await;

    let (source, middle) = (connect(&outside).await, connect(gateway).await);
    rows(&source, "create database copy").await;
    let copy = connect_as(&outside, config(&outside).dbname("copy")).await.expect("connected");
    for client in [&source, &middle, &copy] {
        rows(client, TABLES).await;
        rows(client, "create publication p for table t, keyless").await;
    }
    // Each run of 4,096 keys is in one hash slot.
    let load = "insert into t select g * 4096, g, 'old' from generate_series(1, 300) g;
        insert into keyless select id, v from t where code <= 20";
    rows(&source, load).await;
    rows(&middle, &subscribe(&outside, "inward")).await;
    rows(&copy, &subscribe(gateway, "outward")).await;
    for change in [
        "update t set v = 'new' where code % 2 = 0; update keyless set v = 'new' where a % 3 = 0",
        "delete from t where code % 5 = 0; delete from keyless where a % 7 = 0",
        "update t set id = id + 4096000000, code = -code where code % 3 = 0",
        "truncate keyless; insert into keyless select id, v from t",
    ] {
        rows(&source, change).await;
        let expected = rows(&source, SUMS).await;
        wait_for(gateway, SUMS, &expected[0]).await;
        let is_equal = || async { (rows(&copy, SUMS).await == expected).then_some(()) };
        assert!(tests::wait::poll_async(super::LIMIT, is_equal).await.is_some(), "{change}");
    }
}
