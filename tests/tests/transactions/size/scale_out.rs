//! What gateways and storage shards do with many rows.

use tests::connect::{connect, failure};
use tests::server::metric;
use tests::{Options, Server, forming};

use super::{run, value, wait_for_metric};

#[tokio::test]
async fn tenants_spread_over_storage_shards_and_a_gateway_batches_its_unique_checks() {
    let first = Server::start(Options::default());
    let half = |share| Options::default().with(&["--role", "storage", "--share", share]);
    let others = forming::join(
        &first,
        vec![half("1/2"), half("2/2"), Options::default().with(&["--role", "gateway"])],
    );
    let client = connect(&others[2]).await;
    run(
        &client,
        "create table t (tenant int, id int, code text unique, pad text, primary key (tenant, id))",
    )
    .await;
    let reads = || -> f64 {
        others
            .iter()
            .chain([&first])
            .filter_map(|node| metric(node, "quorate_replica_reads_total"))
            .sum()
    };
    for sql in [
        "insert into t select g % 400, g, md5(g::text), repeat('x', 1000) from generate_series(1, 1200) g",
        "create unique index on t (id)",
        "alter table t alter id type bigint",
    ] {
        let before = reads();
        run(&client, sql).await;
        assert!(reads() - before < 240.0, "{} requests for {sql}", reads() - before);
    }
    for duplicates in ["(0, 0, 'a'), (0, -1, md5('7'))", "(0, 0, 'a'), (0, -1, 'a')"] {
        assert_eq!(failure(&client, &format!("insert into t values {duplicates}")).await, "23505");
    }
    assert_eq!(value(&client, "select count(*) from t").await, "1200");
    // Each shard stores about half of the 1.2 MB of rows. Placed by key prefix, one would store only index entries.
    for half in &others[..2] {
        wait_for_metric(half, "quorate_storage_written_bytes", 500_000.0).await;
    }
}
