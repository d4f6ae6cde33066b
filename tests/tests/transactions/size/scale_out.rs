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
    const WRITTEN: &str = "quorate_storage_written_bytes_total";
    // The insert and the rewrite each store 1,200 rows of 1,000 bytes. Placed by key prefix, all would be on one shard.
    for (sql, rows_per_shard) in [
        (
            "insert into t select g % 400, g, md5(g::text), repeat('x', 1000) from generate_series(1, 1200) g",
            500.0,
        ),
        ("create unique index on t (id)", 0.0),
        ("alter table t alter id type bigint", 500.0),
    ] {
        let before = reads();
        let written = [0, 1].map(|half| metric(&others[half], WRITTEN).expect("a counter"));
        run(&client, sql).await;
        assert!(reads() - before < 240.0, "{} requests for {sql}", reads() - before);
        for (half, written) in others.iter().zip(written) {
            wait_for_metric(half, WRITTEN, written + rows_per_shard * 1_000.0).await;
        }
    }
    for duplicates in ["(0, 0, 'a'), (0, -1, md5('7'))", "(0, 0, 'a'), (0, -1, 'a')"] {
        assert_eq!(failure(&client, &format!("insert into t values {duplicates}")).await, "23505");
    }
    assert_eq!(value(&client, "select count(*) from t").await, "1200");
}
