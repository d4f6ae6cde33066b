//! Tests long transactions: those that stay open for longer than row versions are normally
//! retained, or while their query processor or adjudicator is replaced.

use tests::connect::{connect, failure, rows};
use tests::server::{metric, wait_for_increase};
use tests::wait::poll_async;
use tests::{Options, Server, forming};
use tokio_postgres::Client;

use super::{LIMIT, isolated, run, value, wait_for_metric};

const COLLECTED: &str = "quorate_storage_collected_versions_total";
const SNAPSHOT: &str = "begin isolation level repeatable read";

fn short_retention() -> Options {
    Options::default().with(&["--version-retention", "3s"])
}

/// Keeps writing for twice the version retention that [`short_retention`] sets. Every old row
/// version that no snapshot pins is then garbage collected.
async fn outlast_retention(client: &Client) {
    let until = value(client, "select now() + interval '6 seconds'").await;
    let write = format!("update clock set n = n + 1 returning now() > '{until}'");
    let done = poll_async(LIMIT, || async { (value(client, &write).await == "t").then_some(()) });
    done.await.expect("time passes");
}

const TABLES: &str = "create table clock as select 0 n; create table gone as select generate_series(1, 500) n;
    create table t (id int primary key, n int); insert into t select g, 0 from generate_series(1, 10) g;
    create table child (parent int references t)";

/// Checks: I2, S2
#[tokio::test]
async fn imported_snapshot_stays_readable_after_its_exporter_commits() {
    let mut nodes = vec![Server::start(short_retention())];
    let gateway = isolated(short_retention()).with(&["--role", "gateway", "--qp-max-age", "2s"]);
    nodes.extend(forming::join(&nodes[0], vec![gateway]));
    let (writer, exporter, importer) =
        (connect(&nodes[0]).await, connect(&nodes[0]).await, connect(&nodes[1]).await);
    run(&writer, TABLES).await;
    let name = rows(&exporter, &format!("{SNAPSHOT}; select pg_export_snapshot()")).await.remove(0);
    run(&writer, "update t set n = 1; drop table gone").await;
    outlast_retention(&writer).await;
    for (before, name, code) in [
        ("begin isolation level read committed", &name[..], "0A000"),
        (SNAPSHOT, "1-2", "22023"),
        (&format!("{SNAPSHOT}; select 1"), &name, "25001"),
    ] {
        assert_eq!(
            failure(&importer, &format!("{before}; set transaction snapshot '{name}'")).await,
            code
        );
        run(&importer, "rollback").await;
    }
    run(&importer, &format!("{SNAPSHOT}; set transaction snapshot '{name}'")).await;
    // Wait until heartbeats have told the exporting session's node that the imported snapshot is in
    // use. That node then keeps the snapshot's row versions. As a timer, the test counts the
    // restarts of the gateway node's query processor, which happen every two seconds. It waits for
    // three restarts, because the first could happen immediately.
    wait_for_increase(&nodes[1], "quorate_query_processor_starts_total", 3);
    run(&exporter, "commit").await;
    outlast_retention(&writer).await;
    assert_eq!(
        value(&importer, "select sum(n), (select count(*) from gone) from t").await,
        "0|500"
    );
    let collected = metric(&nodes[0], COLLECTED).unwrap_or_default();
    run(&importer, "commit").await;
    // The dropped rows and their tombstones are collected even without further writes.
    wait_for_metric(&nodes[0], COLLECTED, collected + 1_000.0).await;
    assert_eq!(
        failure(&importer, &format!("{SNAPSHOT}; set transaction snapshot '{name}'")).await,
        "72000"
    );
}

/// Checks: I1
#[tokio::test]
async fn open_transactions_are_checked_for_conflicts_after_a_leader_crash() {
    let mut nodes = forming::nodes(3, &Options::default());
    let leader = forming::leaders(&nodes[0])[0] as usize - 1;
    let server = &nodes[(leader + 1) % 3];
    let other = connect(server).await;
    run(&other, TABLES).await;
    run(&other, "create table altered (n int); create table indexed (n int); create table quiet as select 1 n").await;
    let serializable =
        "set transaction isolation level serializable; insert into clock select count(*) from gone";
    let cases = [
        ("update t set n = 1 where id = 1", "update t set n = 1 where id = 2", "ok"),
        ("update t set n = 1 where id = 3", "update t set n = 2 where id = 3", "40001"),
        ("insert into t values (11, 0)", "insert into t values (11, 0)", "40001"),
        ("delete from t where id = 4", "insert into child values (4)", "40001"),
        ("insert into child values (5)", "delete from t where id = 5", "40001"),
        ("insert into child values (6)", "update t set n = 1 where id = 6", "ok"),
        ("select from t where id = 7 for update", "select from t where id = 7 for update", "40001"),
        ("insert into altered values (1)", "alter table altered add check (n > 1)", "40001"),
        (serializable, "insert into gone values (0)", "40001"),
        (
            "create table loaded as select repeat('x', 100000) from generate_series(1, 100)",
            "select 1",
            "ok",
        ),
        ("create index on quiet (n)", "select 1", "ok"),
        ("create unique index on indexed (n)", "insert into indexed values (1), (1)", "40001"),
    ];
    let mut open = Vec::new();
    for (long, beside, _) in cases {
        let client = connect(server).await;
        run(&client, &format!("begin; {long}")).await;
        run(&other, beside).await;
        open.push(client);
    }
    // Kill the leader. Every shard that it led gets a new adjudicator, whose conflict history is
    // empty.
    let survivor = (leader + 1) % 3;
    nodes[leader].kill();
    let all_shards =
        || async { other.batch_execute("create table if not exists later ()").await.ok() };
    poll_async(LIMIT, all_shards).await.expect("new leaders");
    for (client, (long, beside, expected)) in open.iter().zip(cases) {
        let ended = client.batch_execute("commit").await;
        let ended =
            ended.map_or_else(|error| tests::connect::sqlstate(&error), |()| "ok".to_owned());
        assert_eq!(ended, expected, "{long} beside {beside}");
    }
    wait_for_metric(&nodes[survivor], "quorate_txn_revalidations_total", 1.0).await;
    assert_eq!(value(&other, "select count(*) from loaded").await, "100");
}

/// The rows were committed ahead, so the new node must not reclaim them as abandoned.
#[tokio::test]
async fn joining_node_keeps_the_rows_of_an_open_create_table_as() {
    let mut nodes = vec![Server::start(short_retention())];
    let (loader, writer) = (connect(&nodes[0]).await, connect(&nodes[0]).await);
    run(&writer, TABLES).await;
    run(
        &loader,
        "begin; create table loaded as select repeat('x', 100000) from generate_series(1, 100)",
    )
    .await;
    nodes.extend(forming::join(&nodes[0], vec![short_retention()]));
    outlast_retention(&writer).await;
    outlast_retention(&writer).await;
    run(&loader, "commit").await;
    assert_eq!(value(&connect(&nodes[1]).await, "select count(*) from loaded").await, "100");
}

#[tokio::test]
async fn max_transaction_age_aborts_older_transactions() {
    let server = Server::start(Options::default().with(&["--max-transaction-age", "1s"]));
    let client = connect(&server).await;
    assert_eq!(failure(&client, "select pg_sleep(60)").await, "54000");
    assert_eq!(value(&client, "select 1").await, "1");
}
