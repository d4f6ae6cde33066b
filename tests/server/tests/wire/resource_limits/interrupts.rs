//! Tests that statements with long loops react to `statement_timeout` and to cancel requests, and
//! do not block other connections.

use std::time::Duration;

use tests::connect::{connect, failure, rows};
use tests::wait::poll_async;
use tests::{Options, Server};
use tokio::time::timeout;

use super::list;

/// The time within which an interrupted statement must end. If the interrupt were ignored, each
/// tested statement would either run much longer or succeed, so the test would fail.
const LOOP_TIMEOUT: Duration = Duration::from_secs(20);
/// The time allowed for an interrupt to take effect. An interrupt normally takes under a second,
/// and the rest is a margin for a busy machine.
const INTERRUPT_TIMEOUT: Duration = Duration::from_secs(3);
const SLOW_MATCH: &str = "select repeat('a', 5000000) like '%' || repeat('a', 500000) || 'b'";

#[tokio::test]
async fn statement_timeout_interrupts_long_running_loops() {
    let server = Server::start(Options::default());
    let client = connect(&server).await;
    let setup = "create extension pgcrypto; create extension pg_trgm; set statement_timeout = 200";
    client.batch_execute(setup).await.expect("setup");
    for sql in [
        SLOW_MATCH,
        "select pg_sleep(0.6)",
        "select string_agg(md5(g::text), '') ~ '([0-7].{200}){100}x' from generate_series(1, 9000) g",
        "select repeat('a', 50001) ~ '^(a*)(a*)(a*)\\3\\2\\1$'",
        "select count(*) from generate_series(1, 100000) g where 'a' ~ ('(a{200}){200}' || g)",
        "select regexp_count(repeat('a', 50000000), '(?=a)a')",
        "select crypt('secret', gen_salt('bf', 16))",
        "select word_similarity('ab', repeat('ab ', 200000))",
        "select translate(repeat('a', 1000000), repeat('b', 1000000), '')",
        "select sqrt(repeat('7', 130000)::numeric + g) from generate_series(1, 200) g",
        "select array_fill(1, '{200000}') && array_fill(2, '{200000}')",
        "select to_jsonb(array_fill(1, '{50000}')) @@ '$[*] > $[*]'",
        "select to_tsvector(repeat('some words ', 2000000))",
        "select count(*) from generate_series(1, 10000000000)",
        &format!("select count(*) from {}", list(200, ",", |n| format!("pg_class t{n}"))),
    ] {
        let ended = timeout(LOOP_TIMEOUT, failure(&client, sql)).await;
        assert_eq!(ended.as_deref(), Ok("57014"), "{sql:.80}");
    }
}

#[tokio::test]
async fn slow_functions_on_one_large_value_time_out_or_are_refused() {
    let server = Server::start(Options::default());
    let client = connect(&server).await;
    client.batch_execute("create extension unaccent").await.expect("setup");
    for (pass, state) in [
        ("md5(v)", "57014"),
        ("digest(v, 'sha512')", "57014"),
        ("hmac(v, 'key', 'sha1')", "57014"),
        ("normalize(v, nfd)", "57014"),
        ("unaccent(v)", "57014"),
        ("upper(v)", "57014"),
        ("v ~ '(é|b)*c'", "57014"),
        ("regexp_replace(v, '(é)', 'e', 'g')", "57014"),
        ("v < 'a' collate unicode", "54000"),
        ("upper(v collate unicode)", "54000"),
    ] {
        let (length, limit) = if state == "54000" { (3_000_000, 0) } else { (30_000_000, 300) };
        client.batch_execute(&format!("set statement_timeout = {limit}")).await.expect("valid");
        let sql = format!(
            "do $$ declare v text := repeat('é', {length}); begin loop perform {pass}; end loop; end $$"
        );
        let ended = timeout(INTERRUPT_TIMEOUT, failure(&client, &sql)).await;
        assert_eq!(ended.as_deref(), Ok(state), "{pass}");
    }
}

#[tokio::test]
async fn long_statement_does_not_block_other_sessions_and_is_cancellable() {
    for isolation in [&[][..], &["--qp-isolation", "process"]] {
        let server = Server::start(Options::default().with(isolation));
        let slow = connect(&server).await;
        let pid = rows(&slow, "select pg_backend_pid()").await.concat();
        // Open enough sessions that some of them share a worker thread with the slow session.
        let mut others = Vec::new();
        for _ in 0..2 * std::thread::available_parallelism().map_or(1, usize::from) {
            others.push(connect(&server).await);
        }
        let meanwhile = async {
            let active =
                format!("select 1 from pg_stat_activity where pid = {pid} and state = 'active'");
            let running =
                poll_async(LOOP_TIMEOUT, || async { rows(&others[0], &active).await.pop() });
            running.await.expect("the statement starts");
            for other in &others {
                assert_eq!(rows(other, "select 1").await, ["1"]);
            }
            rows(&others[0], &format!("select pg_cancel_backend({pid})")).await
        };
        let both = async { tokio::join!(failure(&slow, SLOW_MATCH), meanwhile) };
        assert_eq!(timeout(LOOP_TIMEOUT, both).await.expect("nobody is blocked").0, "57014");
        assert_eq!(rows(&slow, "select 1").await, ["1"]);
    }
}

#[tokio::test]
async fn prepared_join_that_becomes_slow_does_not_block_other_sessions() {
    let server = Server::start(Options::default());
    let slow = connect(&server).await;
    let setup = "create table t as select n from generate_series(1, 2000) n; analyze t";
    slow.batch_execute(setup).await.expect("created");
    let pid = rows(&slow, "select pg_backend_pid()").await.concat();
    let join = "select count(*) from t a, t b, t c where $1 and a.n + b.n <> c.n";
    let join = slow.prepare(join).await.expect("prepared");
    for _ in 0..5 {
        assert_eq!(slow.query_one(&join, &[&false]).await.expect("a row").get::<_, i64>(0), 0);
    }
    // Open enough sessions that some of them share a worker thread with the slow session.
    let mut others = Vec::new();
    for _ in 0..2 * std::thread::available_parallelism().map_or(1, usize::from) {
        others.push(connect(&server).await);
    }
    let meanwhile = async {
        let active =
            format!("select 1 from pg_stat_activity where pid = {pid} and state = 'active'");
        let running = poll_async(LOOP_TIMEOUT, || async { rows(&others[0], &active).await.pop() });
        running.await.expect("the statement starts");
        for other in &others {
            assert_eq!(rows(other, "select 1").await, ["1"]);
        }
        rows(&others[0], &format!("select pg_cancel_backend({pid})")).await
    };
    let both = async { tokio::join!(slow.query_one(&join, &[&true]), meanwhile) };
    let error =
        timeout(LOOP_TIMEOUT, both).await.expect("nobody is blocked").0.expect_err("cancelled");
    assert_eq!(error.code().map(|code| code.code()), Some("57014"));
}
