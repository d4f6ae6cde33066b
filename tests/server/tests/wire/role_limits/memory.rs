//! The memory that sessions keep between statements, and their advisory locks.

use tests::connect::{failure, rows, sqlstate};
use tests::wait::poll_async;
use tests::wire::{Wire, errors, frontend};
use tokio_postgres::Client;

use super::{LIMIT, log_in, servers, set_up, wait_for_usage};

const MEMORY_LIMIT: &str = "alter role app set quorate.max_role_memory = '1MB'";

/// Runs `statement(0)`, `statement(1)` and so on, until one is refused for lack of memory. Returns
/// the number of those that succeeded.
async fn until_refused(client: &Client, statement: impl Fn(usize) -> String) -> usize {
    for number in 0..2_000 {
        if let Err(error) = client.batch_execute(&statement(number)).await {
            assert_eq!(sqlstate(&error), "53200", "{:.80}", statement(number));
            return number;
        }
    }
    panic!("never refused: {:.80}", statement(0));
}

#[tokio::test]
async fn everything_that_a_session_keeps_counts_against_its_role() {
    let text = "x".repeat(50_000);
    let function = format!("returns text language sql as $$select '{text}'$$");
    let many = |statement: &str| -> String {
        (0..500).map(|number| format!("{statement}_{number};")).collect()
    };
    for server in servers(&[]) {
        let setup = "create table t (v text); grant all on t to public; grant other to app;
             grant all on schema public to app";
        let admin = set_up(&server, &format!("{setup}; {MEMORY_LIMIT}")).await;
        for (begin, statement) in [
            ("", format!("prepare p# as select '{text}'")),
            ("set role other", format!("prepare p# as select '{text}'")),
            ("", "declare c# cursor with hold for select repeat('x', 50000)".to_owned()),
            ("begin", "declare c# cursor for select * from t order by v".to_owned()),
            ("", format!("set my.v# = '{text}'")),
            ("", "select set_config('my.v#', repeat('x', 50000), false)".to_owned()),
            ("begin", format!("set local my.v = '{text}'")),
            ("", many("listen c#")),
            ("begin", many("savepoint s#")),
            ("begin", "select set_config('my.v', repeat('x', 50000 - #), false)".to_owned()),
            ("begin", format!("create function f#() {function}")),
            ("begin", format!("create function pg_temp.f#() {function}")),
            (
                "begin",
                "select pg_notify('c', repeat('x', 5000)) from generate_series(1, 10)".to_owned(),
            ),
            ("", format!("create temp view v# as select '{text}' v")),
        ] {
            let app = log_in(&server, "app").await;
            rows(&app, begin).await;
            let kept = until_refused(&app, |number| statement.replace('#', &number.to_string()));
            assert!((1..=40).contains(&kept.await), "{statement:.80}");
            rows(&app, "rollback").await;
            rows(&app, "discard all").await;
            wait_for_usage(&admin, "memory_bytes < 100000", "t").await;
        }
        wait_for_usage(&admin, "sessions, memory_bytes", "0|0").await;
    }
}

#[tokio::test]
async fn query_string_of_many_prepared_statements_counts_once_before_and_after_a_move() {
    let comment = "c".repeat(2_000);
    let prepare = |number| format!("prepare p{number} as select /* {comment} */ {number};");
    for server in servers(&["--qp-max-age=1s"]) {
        let admin = set_up(&server, MEMORY_LIMIT).await;
        let app = log_in(&server, "app").await;
        rows(&app, &(0..40).map(prepare).collect::<String>()).await;
        let moved = "select max(length(statement)) < 3000 from pg_prepared_statements";
        let has_moved = || async { (rows(&app, moved).await == ["t"]).then_some(()) };
        assert!(poll_async(LIMIT, has_moved).await.is_some());
        assert_eq!(rows(&app, "execute p39").await, ["39"]);
        wait_for_usage(&admin, "memory_bytes between 80000 and 500000", "t").await;
    }
}

#[tokio::test]
async fn tables_dropped_on_commit_stop_counting() {
    let create =
        format!("create temp table t (v text default '{}') on commit drop", "x".repeat(300_000));
    for server in servers(&[]) {
        let admin = set_up(&server, MEMORY_LIMIT).await;
        let app = log_in(&server, "app").await;
        rows(&app, &create).await;
        wait_for_usage(&admin, "sessions, memory_bytes < 100000", "1|t").await;
    }
}

#[tokio::test]
async fn uncommitted_rows_spill_instead_of_exceeding_the_limit() {
    for server in servers(&[]) {
        let setup = "create table t (id int primary key); grant all on t to app";
        let admin = set_up(&server, &format!("{setup}; {MEMORY_LIMIT}")).await;
        let app = log_in(&server, "app").await;
        rows(&app, "begin; insert into t select generate_series(1, 1000)").await;
        wait_for_usage(&admin, "memory_bytes > 100000", "t").await;
        rows(&app, "insert into t select generate_series(1001, 8000)").await;
        wait_for_usage(&admin, "memory_bytes < 100000", "t").await;
        rows(&app, "commit").await;
        assert_eq!(rows(&app, "select count(*) from t").await, ["8000"]);
    }
}

#[tokio::test]
async fn parsed_statements_and_bound_portals_count_against_their_role() {
    let text = "x".repeat(50_000);
    for server in servers(&[]) {
        let admin = set_up(&server, MEMORY_LIMIT).await;
        let mut wire = Wire::open(&server);
        wire.start_up(3 << 16, &[("user", "app"), ("database", "postgres")]);
        let sync = || frontend::message('S', &[]);
        let bind = |number: usize| frontend::bind(&format!("c{number}"), "s", &[&text]);
        let parse = frontend::parse("s", "select $1::text", &[]);
        let messages: Vec<_> =
            [parse].into_iter().chain((0..30).map(bind)).chain([sync()]).collect();
        assert_eq!(errors(&wire.exchange(&messages)), "53200");
        let parse =
            |number| frontend::parse(&format!("s{number}"), &format!("select '{text}'"), &[]);
        let messages: Vec<_> = (0..30).map(parse).chain([sync()]).collect();
        assert_eq!(errors(&wire.exchange(&messages)), "53200");
        wait_for_usage(&admin, "memory_bytes between 500000 and max_memory_bytes", "t").await;
    }
}

#[tokio::test]
async fn role_without_a_limit_is_refused_before_others_lack_memory() {
    for server in servers(&["--max-memory=256MiB", "--cache=32MiB"]) {
        set_up(&server, "").await;
        let (app, other) = (log_in(&server, "app").await, log_in(&server, "other").await);
        until_refused(&app, |number| format!("prepare p{number} as select repeat('x', 4000000)"))
            .await;
        rows(&other, "prepare p as select repeat('x', 4000000)").await;
        assert_eq!(rows(&other, "select octet_length(repeat('x', 20000000))").await, ["20000000"]);
    }
}

#[tokio::test]
async fn advisory_locks_of_all_sessions_of_a_role_count_against_its_limit() {
    for server in servers(&[]) {
        let admin = set_up(&server, "alter role app set quorate.max_advisory_locks = 3").await;
        let (one, two) = (log_in(&server, "app").await, log_in(&server, "app").await);
        rows(&one, "select pg_advisory_lock(1), pg_advisory_lock(1), pg_advisory_lock(2)").await;
        assert_eq!(rows(&two, "select pg_try_advisory_lock(1)").await, ["f"]);
        rows(&two, "begin; select pg_advisory_xact_lock(3)").await;
        wait_for_usage(&admin, "advisory_locks, max_advisory_locks", "3|3").await;
        assert_eq!(failure(&one, "select pg_advisory_lock(4)").await, "53200");
        rows(&log_in(&server, "other").await, "select pg_advisory_lock(5)").await;
        rows(&two, "commit").await;
        rows(&one, "select pg_advisory_lock(4), pg_advisory_unlock(1)").await;
        wait_for_usage(&admin, "advisory_locks", "3").await;
        drop(one);
        wait_for_usage(&admin, "advisory_locks", "0").await;
    }
}
