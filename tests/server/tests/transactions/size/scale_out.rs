//! Large data on gateway nodes and storage shards: placement, batching, filter pushdown and
//! snapshot transfer.

use std::time::Duration;

use rustix::process::Signal;
use tests::connect::{connect, failure};
use tests::server::metric;
use tests::wait::poll;
use tests::{Options, Server, forming};

use super::{LIMIT, run, value, wait_for_metric};

/// The unique checks of these writes must also be batched into few remote reads.
#[tokio::test]
async fn bulk_writes_on_a_gateway_node_spread_over_storage_shards() {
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
    // The INSERT and the ALTER TABLE, which rewrites the table, each store 1,200 rows of 1,000
    // bytes. These rows must be spread over both storage shards. If rows were placed by their key
    // prefix, all of them would be on one shard.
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

#[tokio::test]
async fn storage_replicas_filter_rows_for_a_gateway() {
    let full = Server::start(Options::default());
    let gateway = forming::join(&full, vec![Options::default().with(&["--role", "gateway"])]);
    let (local, remote) = (connect(&full).await, connect(&gateway[0]).await);
    run(
        &local,
        "create table t (id int primary key, n int, big bigint, price numeric, day date, word text, code char(4), pad text);
         insert into t select g, nullif(g % 500, 3), g, g / 4.0, date '2020-01-01' + g, 'w' || g, g, repeat('x', 1000)
         from generate_series(1, 3000) g;
         alter table t add later int default 5; update t set later = 6 where id = 9",
    )
    .await;
    let requests = || metric(&full, "quorate_replica_reads_total").unwrap_or_default();
    for (condition, count) in [
        ("n = 7", 6),
        ("7 > n and n <> 1", 30),
        ("n in (3, 4, 5)", 12),
        ("big >= 2990::bigint", 11),
        ("price = 2.50", 1),
        ("day <= '2020-01-04'", 3),
        ("word = 'w77'", 1),
        ("code = '12 '", 1),
        ("later = 5 and n = 9", 5),
        ("n = 7 and pad like 'y%'", 0),
    ] {
        let (sql, before) = (format!("select count(*) from t where {condition}"), requests());
        assert_eq!(value(&remote, &sql).await, count.to_string(), "{condition}");
        // Without filter pushdown, fetching the whole table would take twelve requests.
        assert!(requests() - before <= 3.0, "{} requests for {condition}", requests() - before);
    }
    let own = "begin; update t set n = 7 where id = 1; update t set n = 8 where id = 7";
    assert_eq!(value(&remote, &format!("{own}; select sum(id) from t where n = 7")).await, "7536");
}

#[tokio::test(flavor = "multi_thread")]
async fn joining_node_resumes_its_snapshot_after_a_crash() {
    const SENT: &str = "quorate_snapshot_sent_bytes_total";
    const TABLE_BYTES: f64 = 100_000_000.0;
    let first = Server::start(Options::default());
    let load = "create table t as select g, repeat('x', 50000) pad from generate_series(1, 2000) g";
    run(&connect(&first).await, load).await;
    let join = Options::default().with(&["--join", &first.node_address().to_string()]);
    let mut second = Server::prepare(join);
    second.spawn();
    // The joining node runs for only 20 ms at a time, so that the snapshot transfer cannot finish
    // between two checks of its progress.
    let sent = || metric(&first, SENT).unwrap_or_default();
    let is_halfway = || {
        second.signal(Signal::CONT);
        std::thread::sleep(Duration::from_millis(20));
        second.signal(Signal::STOP);
        (sent() > TABLE_BYTES * 0.5).then_some(())
    };
    poll(LIMIT, is_halfway).expect("the snapshot is sent");
    second.kill();
    second.restart();
    let stored = value(&connect(&second).await, "select count(*), sum(length(pad)) from t").await;
    assert_eq!(stored, "2000|100000000");
    assert!(sent() < TABLE_BYTES * 1.4, "{} bytes were sent", sent());
}
