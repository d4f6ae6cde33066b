//! `pg_stat_database` and the slow-query log, with query processors as threads and as processes.

use tests::connect::{connect, rows};
use tests::server::metric;
use tests::wait::{poll, poll_async};
use tests::wire::{Wire, errors};
use tests::{Options, Server};
use tokio_postgres::Client;

use crate::LIMIT;

fn servers(options: &[&str]) -> impl Iterator<Item = Server> {
    ["thread", "process"].into_iter().map(move |isolation| {
        Server::start(Options::adjudicators(1).with(options).with(&["--qp-isolation", isolation]))
    })
}

/// Polls until the `pg_stat_database` row satisfies `condition`. Polling is needed because query
/// processor processes report their counts with a delay.
async fn wait_until(client: &Client, condition: &str) {
    let query =
        format!("select * from pg_stat_database where datname = 'postgres' and {condition}");
    let holds = poll_async(LIMIT, || async { rows(client, &query).await.pop() }).await;
    assert!(holds.is_some(), "{condition}: {:?}", rows(client, "table pg_stat_database").await);
}

#[tokio::test(flavor = "multi_thread")]
async fn pg_stat_database_counts_rows_temp_files_times_and_sessions() {
    for server in servers(&["--query-memory", "1MiB"]) {
        let client = connect(&server).await;
        let run = async |sql: &str| client.batch_execute(sql).await.expect(sql);
        run("create table t (id int primary key, n int)").await;
        run("insert into t select i, i from generate_series(1, 10) i").await;
        run("select n from t").await;
        wait_until(&client, "tup_returned = 10 and stats_reset is null and sessions = 1").await;
        run("select n from t where id = 5").await;
        wait_until(&client, "tup_returned = 11 and tup_fetched = 1 and temp_files = 0").await;
        run("update t set n = 0 where n <= 3; delete from t where n = 10").await;
        wait_until(&client, "(tup_inserted, tup_updated, tup_deleted) = (10, 3, 1)").await;

        run("select repeat('x', 1000) || i from generate_series(1, 4000) i order by 1").await;
        wait_until(&client, "temp_files > 0 and temp_bytes > 2000000").await;
        run("begin").await;
        let other = connect(&server).await;
        other.batch_execute("select pg_sleep(0.2)").await.expect("slept");
        run("commit").await;
        let times = "least(active_time, idle_in_transaction_time) >= 200 \
                     and session_time >= active_time + idle_in_transaction_time";
        wait_until(&client, times).await;

        let _ = other.batch_execute("select pg_terminate_backend(pg_backend_pid())").await;
        Wire::start(&server).run("set idle_session_timeout = 0");
        let mut timed_out = Wire::start(&server);
        timed_out.run("set idle_session_timeout = 1");
        let ends = "(sessions, sessions_killed, sessions_abandoned, sessions_fatal) = (4, 1, 1, 1)";
        wait_until(&client, ends).await;

        run("select pg_stat_reset()").await;
        wait_until(&client, "tup_inserted = 0 and sessions = 0 and stats_reset <= now()").await;
        run("select pg_current_wal_lsn()").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn moved_and_terminated_sessions_are_not_counted_as_abandoned() {
    for server in servers(&["--qp-max-age", "1s"]) {
        let client = connect(&server).await;
        let idle = connect(&server).await;
        let starts = || metric(&server, "quorate_query_processor_starts_total").unwrap_or(0.0);
        let before = starts();
        assert!(poll(LIMIT, || (starts() >= before + 3.0).then_some(())).is_some());
        rows(&idle, "select 1").await;
        wait_until(&client, "sessions_abandoned = 0").await;
    }
    for server in servers(&[]) {
        let client = connect(&server).await;
        let idle = connect(&server).await;
        let id = rows(&idle, "select pg_backend_pid()").await.remove(0);
        assert_eq!(rows(&client, &format!("select pg_terminate_backend({id})")).await, ["t"]);
        wait_until(&client, "(sessions_killed, sessions_abandoned) = (1, 0)").await;
    }
}

#[test]
fn session_that_cancels_itself_fails_the_same_statement() {
    for server in servers(&[]) {
        let mut wire = Wire::start(&server);
        for _ in 0..200 {
            assert_eq!(errors(&wire.query("select pg_cancel_backend(pg_backend_pid())")), "57014");
            wire.run("select 1");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_query_option_is_a_default_that_sessions_can_override() {
    for server in servers(&["--slow-query", "0.1s"]) {
        let client = connect(&server).await;
        assert_eq!(rows(&client, "show log_min_duration_statement").await, ["100ms"]);
        client.execute("select pg_sleep($1) as slow", &[&0.15]).await.expect("slept");
        let is_counted = || metric(&server, "quorate_slow_statements_total").filter(|n| *n >= 1.0);
        assert!(poll(LIMIT, is_counted).is_some());
        client.batch_execute("set log_min_duration_statement = -1").await.expect("set");
        client.batch_execute("select pg_sleep(0.15) as exempt").await.expect("slept");
        let log = server.log();
        let line = log.lines().find(|line| line.contains("as slow")).expect("logged");
        let entry: serde_json::Value = serde_json::from_str(line).expect("JSON");
        assert!(entry["fields"]["duration_ms"].as_f64() >= Some(150.0), "{entry}");
        assert!(!log.contains("as exempt"), "{log}");
    }
}
