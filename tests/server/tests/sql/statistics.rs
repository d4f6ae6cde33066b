//! Planner statistics survive restarts, and are collected automatically.

use std::time::{Duration, Instant};

use tests::connect::{connect, rows};
use tests::server::metric;
use tests::wait::poll_async;
use tests::{Options, Server, forming};

/// The time limit for an automatic ANALYZE. It allows for several rounds of the background job on a
/// busy machine.
const ANALYZE_TIMEOUT: Duration = Duration::from_secs(60);

const ESTIMATE: &str = "explain select * from t where kind = 3";

fn estimate(plan: &[String]) -> u64 {
    let (_, rest) = plan[0].split_once("rows=").expect("an estimate");
    rest.split(' ').next().and_then(|rows| rows.parse().ok()).expect("a number")
}

#[tokio::test]
async fn analyze_statistics_survive_a_restart() {
    let mut server = Server::start(Options::default());
    let client = connect(&server).await;
    let setup = "create table t (id int primary key, kind int, name text);
        insert into t select n, case when n % 10 = 0 then n else 3 end, 'name ' || n from generate_series(1, 5000) as n";
    client.batch_execute(setup).await.expect("valid");
    client.batch_execute("analyze t").await.expect("valid");
    let shown =
        "select attname, null_frac, n_distinct, most_common_vals::text, correlation from pg_stats
        where tablename = 't' order by attname";
    let of_table = "select n_live_tup, last_analyze is not null, last_autoanalyze is null, analyze_count, n_mod_since_analyze
        from pg_stat_user_tables where relname = 't'";
    let before = (rows(&client, shown).await, rows(&client, of_table).await);
    assert_eq!(before.0.len(), 3);
    assert!(before.0[1].starts_with("kind|0|") && before.0[1].contains("{3}"), "{:?}", before.0);
    assert_eq!(before.1, ["5000|t|t|1|0"]);
    assert_eq!(estimate(&rows(&client, ESTIMATE).await), 4500);

    server.kill();
    server.restart();
    let client = connect(&server).await;
    assert_eq!((rows(&client, shown).await, rows(&client, of_table).await), before);
    assert_eq!(estimate(&rows(&client, ESTIMATE).await), 4500);
    // `pg_stats` hides the columns that the role may not read.
    let other = "create role curious; grant select (id) on t to curious; set role curious";
    client.batch_execute(other).await.expect("valid");
    assert_eq!(rows(&client, "select attname from pg_stats where tablename = 't'").await, ["id"]);
}

/// With the lowest target, the sample has 300 pages. The table has four rows in each of 2,500.
#[tokio::test]
async fn analyze_of_a_large_table_reads_a_sample_of_its_pages() {
    for isolation in ["thread", "process"] {
        let server = Server::start(Options::default().with(&["--qp-isolation", isolation]));
        let client = connect(&server).await;
        let setup = "create table t (id int primary key, kind int, pad text) with (autovacuum_enabled = false);
            insert into t select n, case when n > 2500 then 3 else n + 3 end, repeat('x', 4000)
            from generate_series(1, 10000) as n";
        client.batch_execute(setup).await.expect("valid");
        let read_bytes = || metric(&server, "quorate_storage_read_bytes_total").expect("a counter");
        let before = read_bytes();
        rows(&client, "checkpoint; set default_statistics_target = 1; analyze t").await;
        assert!(read_bytes() - before < 10e6, "{isolation}: {} bytes", read_bytes() - before);
        let all = estimate(&rows(&client, "explain select * from t").await);
        assert!((8_000..12_000).contains(&all), "{isolation}: {all} rows");
        let common = estimate(&rows(&client, ESTIMATE).await);
        assert!((5_500..9_500).contains(&common), "{isolation}: {common} rows");

        let own_rows =
            "begin; insert into t select generate_series(10001, 30000); analyze t; commit";
        client.batch_execute(own_rows).await.expect("valid");
        assert_eq!(
            rows(&client, "select reltuples from pg_class where relname = 't'").await,
            ["30000"]
        );

        // The snapshots of the last minutes keep the pages of the deleted rows.
        client.batch_execute("delete from t where id > 7").await.expect("valid");
        client.batch_execute("checkpoint; analyze t").await.expect("valid");
        assert_eq!(
            rows(&client, "select reltuples from pg_class where relname = 't'").await,
            ["7"]
        );
    }
}

#[tokio::test]
async fn auto_analyze_updates_statistics_and_plans() {
    let server = Server::start(Options::default());
    // The job must not take a table that is not yet committed for a dropped one.
    let creator = connect(&server).await;
    let create = "begin; create table late as select generate_series(1, 20) n; analyze late";
    creator.batch_execute(create).await.expect("valid");
    let client = connect(&server).await;
    client.batch_execute("create table t (id int primary key, kind int)").await.expect("valid");
    // This prepared statement must be replanned after the automatic ANALYZE.
    let prepared = client.prepare("select count(*) from t where kind = $1").await.expect("valid");
    client.query(&prepared, &[&3]).await.expect("valid");
    let load = "insert into t select n, n % 4 from generate_series(1, 8000) as n";
    client.batch_execute(load).await.expect("valid");
    let changed = "select n_mod_since_analyze from pg_stat_user_tables where relname = 't'";
    assert_eq!(rows(&client, changed).await, ["8000"]);
    let deadline = Instant::now() + ANALYZE_TIMEOUT;
    loop {
        let found =
            rows(&client, "select autoanalyze_count from pg_stat_user_tables where relname = 't'");
        if found.await == ["1"] {
            break;
        }
        assert!(Instant::now() < deadline, "no automatic ANALYZE ran");
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    assert_eq!(estimate(&rows(&client, ESTIMATE).await), 2000);
    assert_eq!(rows(&client, changed).await, ["0"]);
    let counted: i64 = client.query_one(&prepared, &[&3]).await.expect("valid").get(0);
    assert_eq!(counted, 2000);
    creator.batch_execute("commit").await.expect("valid");
    assert_eq!(rows(&client, "select attname from pg_stats where tablename = 'late'").await, ["n"]);
}

/// Without automatic ANALYZE, only the query processor process reads the table's statistics, and
/// its node does not.
#[tokio::test]
async fn query_processor_process_uses_the_statistics_of_another_nodes_analyze() {
    let holder = Server::start(forming::stall_tolerant(Options::adjudicators(1)));
    let options = Options::default().with(&["--role=gateway", "--qp-isolation=process"]);
    let gateway = forming::join(&holder, vec![options]).remove(0);
    let (writer, reader) = (connect(&holder).await, connect(&gateway).await);
    let create = "create table t (id int primary key, kind int) with (autovacuum_enabled = false);
        insert into t select n, n % 4 from generate_series(1, 800) as n";
    writer.batch_execute(create).await.expect("valid");
    assert_ne!(estimate(&rows(&reader, ESTIMATE).await), 200);
    writer.batch_execute("analyze t").await.expect("valid");
    let is_current = || async { (estimate(&rows(&reader, ESTIMATE).await) == 200).then_some(()) };
    assert!(poll_async(ANALYZE_TIMEOUT, is_current).await.is_some());
}

/// The table must wait for 30 seconds after its ANALYZE, and no commit follows its load.
#[tokio::test]
async fn idle_node_analyzes_a_table_that_was_loaded_soon_after_an_analyze() {
    let server = Server::start(Options::default());
    let client = connect(&server).await;
    for sql in [
        "create table t (id int primary key, kind int); insert into t values (0, 0)",
        "analyze t",
        "insert into t select n, n % 4 from generate_series(1, 799) as n",
    ] {
        client.batch_execute(sql).await.expect("valid");
    }
    let count = "select autoanalyze_count from pg_stat_user_tables where relname = 't'";
    let is_analyzed = || async { (rows(&client, count).await == ["1"]).then_some(()) };
    assert!(poll_async(2 * ANALYZE_TIMEOUT, is_analyzed).await.is_some());
    assert_eq!(estimate(&rows(&client, ESTIMATE).await), 200);
}
