//! The counters of `pg_stat_statements`, `pg_stat_user_tables` and `pg_stat_user_indexes`.

use std::time::Duration;

use tests::connect::{connect, failure, rows};
use tests::{Options, Server};
use tokio_postgres::Client;

/// How long to wait for the counters, because query processor processes report them to the node
/// with a delay.
const REPORTED_WITHIN: Duration = Duration::from_secs(20);

async fn wait_for_rows(client: &Client, sql: &str, expected: &[&str]) {
    let began = std::time::Instant::now();
    loop {
        let found = rows(client, sql).await;
        if found == expected {
            return;
        }
        assert!(began.elapsed() < REPORTED_WITHIN, "{sql}: {found:?}, not {expected:?}");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

#[tokio::test]
async fn pg_stat_counters_work_with_query_processors_as_threads_and_as_processes() {
    for isolation in ["thread", "process"] {
        let server = Server::start(Options::default().with(&["--qp-isolation", isolation]));
        let client = connect(&server).await;
        client.batch_execute("create extension pg_stat_statements").await.expect("built in");
        client
            .batch_execute(
                "create table t (a int primary key, b int); create index t_b on t (b);
                 insert into t select i, i % 10 from generate_series(1, 1000) i",
            )
            .await
            .expect("a table");
        client.batch_execute("select pg_stat_reset()").await.expect("forgotten");
        for number in 1..=5 {
            rows(&client, &format!("select b from t where a = {number}")).await;
        }
        let prepared = client.prepare("select b from t where a = $1").await.expect("prepared");
        for number in 6..=8 {
            client.query(&prepared, &[&number]).await.expect("a row");
        }
        rows(&client, "select count(*) from t where b = 3").await;
        client.batch_execute("update t set b = 77 where a <= 20").await.expect("updated");
        client.batch_execute("delete from t where a > 990").await.expect("deleted");
        assert_eq!(failure(&client, "select 1 / 0 from t").await, "22012");
        let statements = "select calls, rows, total_exec_time >= max_exec_time, wal_bytes
                          from pg_stat_statements where query = 'select b from t where a = $1'";
        wait_for_rows(&client, statements, &["8|8|t|0"]).await;
        let tables = "select seq_scan, n_tup_ins, n_tup_upd, n_tup_del, idx_scan > 8
                      from pg_stat_user_tables where relname = 't'";
        wait_for_rows(&client, tables, &["1|0|20|10|t"]).await;
        let indexes = "select idx_scan, idx_tup_read from pg_stat_user_indexes
                       where indexrelname = 't_b'";
        wait_for_rows(&client, indexes, &["1|100"]).await;
        let secret = "create role canary password 'canary-4711'";
        client.batch_execute(secret).await.expect("a role");
        wait_for_rows(
            &client,
            "select query from pg_stat_statements where query like 'create role%'",
            &["create role canary password $1"],
        )
        .await;
        client.batch_execute("select pg_stat_statements_reset()").await.expect("forgotten");
        assert_eq!(rows(&client, "select count(*) < 5 from pg_stat_statements").await, ["t"]);
    }
}

#[tokio::test]
async fn reset_in_a_query_processor_process_covers_earlier_counts_and_keeps_the_other_statistics() {
    const ROUNDS: usize = 300;
    let server = Server::start(Options::default().with(&["--qp-isolation=process"]));
    let client = connect(&server).await;
    rows(&client, "create extension pg_stat_statements; create table t (a int)").await;
    let scans = "select seq_scan from pg_stat_user_tables where relname = 't'";
    for _ in 0..ROUNDS {
        rows(&client, "table t").await;
        rows(&client, "select pg_stat_reset()").await;
        assert_eq!(rows(&client, scans).await, ["0"]);
    }
    let calls = "select calls from pg_stat_statements where query = 'table t'";
    wait_for_rows(&client, calls, &[&ROUNDS.to_string()]).await;
    rows(&client, "table t").await;
    rows(&client, "select pg_stat_statements_reset()").await;
    wait_for_rows(&client, scans, &["1"]).await;
}
