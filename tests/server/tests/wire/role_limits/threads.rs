//! Statements that wait for a thread.

use tests::Server;
use tests::connect::{connect, failure, rows};
use tokio::task::JoinHandle;
use tokio_postgres::Client;

use super::{log_in, servers, set_up, wait_for_text, wait_for_usage};

const SLEEP: &str = "select pg_sleep(600)";
const STATEMENTS: &str = "active_statements, queued_statements, blocked_statements";
const QUEUED: &str =
    "from pg_stat_activity where (wait_event_type, wait_event) = ('IPC', 'StatementThread')";

/// Starts `sql`. The task yields its SQLSTATE, or a text that starts with "no error".
fn start(client: Client, sql: &'static str) -> JoinHandle<String> {
    tokio::spawn(async move { failure(&client, sql).await })
}

async fn start_many(
    server: &Server,
    role: &str,
    count: usize,
    sql: &'static str,
) -> Vec<JoinHandle<String>> {
    let mut tasks = Vec::new();
    for _ in 0..count {
        tasks.push(start(log_in(server, role).await, sql));
    }
    tasks
}

async fn assert_succeed(tasks: Vec<JoinHandle<String>>) {
    for task in tasks {
        let outcome = task.await.expect("no panic");
        assert!(outcome.starts_with("no error"), "{outcome}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_statements_of_one_role_stop_neither_other_roles_nor_superusers() {
    for server in servers(&["--statement-threads=8"]) {
        let admin = set_up(&server, "").await;
        let _sleeping = start_many(&server, "app", 10, SLEEP).await;
        wait_for_usage(&admin, STATEMENTS, "4|6|0").await;
        wait_for_text(&server, "/readyz", "warning: Statement threads are full: 6", true);
        wait_for_text(&server, "/api/v1/status", "Statement threads are full", true);
        let other = log_in(&server, "other").await;
        assert_eq!(rows(&other, "select sum(n) from generate_series(1, 9) n").await, ["45"]);

        // The operator's own role has more slow statements than there are threads.
        let _own = start_many(&server, "admin", 12, SLEEP).await;
        let all_sleep = "select count(*) = 22 from pg_stat_activity where query ~ '^select pg_sl'";
        while rows(&admin, all_sleep).await != ["t"] {}
        let end = "select pg_terminate_backend(pid) from pg_stat_activity \
                   where query ~ '^select pg_sl'";
        assert_eq!(rows(&connect(&server).await, end).await.len(), 22);
        wait_for_usage(&admin, "sessions, active_statements, queued_statements", "0|0|0").await;
        wait_for_text(&server, "/readyz", "Statement threads", false);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn queued_statement_is_visible_and_interruptible_and_commits_do_not_queue() {
    for server in servers(&[]) {
        let setup = "alter role app set quorate.max_active_statements = 1; grant other to app;
             create table t (id int primary key, parent int references t initially deferred);
             grant all on t to public";
        let admin = set_up(&server, setup).await;
        let writer = log_in(&server, "app").await;
        rows(&writer, "begin; insert into t values (1, 2); insert into t values (2, 1)").await;
        let _sleeping = start_many(&server, "app", 1, SLEEP).await;
        wait_for_usage(&admin, STATEMENTS, "1|0|0").await;
        rows(&writer, "commit").await;
        assert_eq!(rows(&writer, "select parent from t where id = 1").await, ["2"]);

        for (function, code) in [("pg_cancel_backend", "57014"), ("pg_terminate_backend", "57P01")]
        {
            let queued = start(log_in(&server, "app").await, "set role other; do 'begin end'");
            wait_for_usage(&admin, STATEMENTS, "1|1|0").await;
            assert_eq!(rows(&admin, &format!("select {function}(pid) {QUEUED}")).await, ["t"]);
            assert_eq!(queued.await.expect("no panic"), code);
        }
        rows(&writer, "set statement_timeout = 50").await;
        assert_eq!(failure(&writer, "do 'begin end'").await, "57014");
        rows(&writer, "reset all; set transaction_timeout = 200").await;
        assert_eq!(failure(&writer, "do 'begin end'").await, "25P04");
        wait_for_usage(&admin, STATEMENTS, "1|0|0").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn deferred_triggers_wait_for_a_thread() {
    for server in servers(&[]) {
        let setup = "alter role app set quorate.max_active_statements = 1;
             create table t (id int primary key); grant all on t to app;
             create function f() returns trigger language plpgsql as 'begin return null; end';
             create constraint trigger c after insert on t initially deferred
                 for each row execute function f()";
        let admin = set_up(&server, setup).await;
        let writer = log_in(&server, "app").await;
        rows(&writer, "begin; insert into t values (1)").await;
        let _sleeping = start_many(&server, "app", 1, SLEEP).await;
        wait_for_usage(&admin, STATEMENTS, "1|0|0").await;
        let commit = start(writer, "commit");
        wait_for_usage(&admin, STATEMENTS, "1|1|0").await;
        let cancel = "select pg_cancel_backend(pid) from pg_stat_activity \
                      where query ~ '^select pg_sl'";
        rows(&admin, cancel).await;
        assert_succeed(vec![commit]).await;
        assert_eq!(rows(&admin, "select id from t").await, ["1"]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn statements_that_wait_for_a_lock_leave_their_threads_to_its_holder() {
    for server in servers(&[]) {
        let setup = "alter role app set quorate.max_active_statements = 1;
             alter role app set quorate.concurrency = locking;
             create table t (id int primary key, n int); insert into t values (1, 0);
             grant all on t to app";
        let admin = set_up(&server, setup).await;
        for locking in [
            "select pg_advisory_xact_lock(1)",
            "do 'begin update t set n = n + 1; end'",
            "do 'begin lock table t; end'",
        ] {
            let holder = log_in(&server, "app").await;
            rows(&holder, &format!("begin; {locking}")).await;
            let waiters = start_many(&server, "app", 3, locking).await;
            wait_for_usage(&admin, STATEMENTS, "0|0|3").await;
            rows(&holder, "do 'begin end'; commit").await;
            assert_succeed(waiters).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn nested_work_does_not_wait_for_a_thread() {
    for server in servers(&["--statement-threads=2"]) {
        let admin = set_up(&server, "select pg_advisory_lock(1)").await;
        let nesting = "do $$ begin perform pg_advisory_xact_lock_shared(1);
            do 'begin create temp table t as select 1; end'; end $$";
        let callers = start_many(&server, "app", 6, nesting).await;
        wait_for_usage(&admin, STATEMENTS, "0|0|6").await;
        rows(&admin, "select pg_advisory_unlock_all()").await;
        assert_succeed(callers).await;
    }
}
