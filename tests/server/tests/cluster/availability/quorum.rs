//! A node that has lost its quorum reports the loss. Its statements can still be cancelled or time
//! out.

use std::time::Duration;

use rustix::process::Signal;
use tests::connect::{connect, failure, rows};
use tests::server::{http_get, metric};
use tests::{Options, forming};
use tokio_postgres::{Client, NoTls};

use super::{retry, until};

/// Runs `sql`, sends cancel requests until it ends, and returns its error.
async fn cancelled(client: &Client, sql: &str) -> String {
    let mut running = std::pin::pin!(error_of(client, sql));
    loop {
        if let Ok(error) = tokio::time::timeout(Duration::from_millis(500), &mut running).await {
            return error;
        }
        client.cancel_token().cancel_query(NoTls).await.expect("the node listens");
    }
}

async fn error_of(client: &Client, sql: &str) -> String {
    let error = client.batch_execute(sql).await.expect_err("there is no quorum");
    let error = error.as_db_error().expect("the session lives");
    format!("{} {}", error.code().code(), error.message())
}

async fn lose_quorum(isolation: &str) {
    let servers = forming::nodes(3, &Options::adjudicators(2).with(&["--qp-isolation", isolation]));
    let survivor = &servers[0];
    let session = async |sql: &str| {
        let client = connect(survivor).await;
        retry(&client, sql).await;
        client
    };
    let reader = session("create table if not exists t (id serial primary key)").await;
    let timed_reader = session("set statement_timeout = '1s'").await;
    let writer = session("begin; insert into t values (-1)").await;
    let timed_writer =
        session("begin; insert into t values (-2); set local statement_timeout = '1s'").await;
    let mut inner_waits = Vec::new();
    for sql in
        ["select nextval('t_id_seq')", "select pg_advisory_lock(1)", "create index on t (id)"]
    {
        inner_waits
            .push((session("begin; table t; set local statement_timeout = '1s'").await, sql));
    }

    servers[1..].iter().for_each(|server| server.signal(Signal::STOP));
    let readiness = || http_get(survivor.http_address(), "/readyz").unwrap_or_default().0;
    until("not ready", || readiness() == 503);
    assert_eq!(forming::status(survivor)["state"], "without quorum");
    assert_eq!(metric(survivor, "quorate_cluster_quorum"), Some(0.0));

    let errors = tokio::join!(
        cancelled(&reader, "table t"),
        error_of(&timed_reader, "table t"),
        cancelled(&writer, "commit"),
        error_of(&timed_writer, "commit"),
    );
    for (error, code, cause) in [
        (errors.0, "57014", "user request"),
        (errors.1, "57014", "statement timeout"),
        (errors.2, "08007", "user request"),
        (errors.3, "08007", "statement timeout"),
    ] {
        assert!(error.starts_with(code) && error.contains(cause), "{error}");
    }
    for (client, sql) in &inner_waits {
        assert_eq!(failure(client, sql).await, "57014", "{sql}");
    }

    servers[1..].iter().for_each(|server| server.signal(Signal::CONT));
    until("ready again", || readiness() == 200);
    retry(&writer, "insert into t values (7) on conflict do nothing").await;
    assert_eq!(rows(&reader, "select id from t where id > 0").await, ["7"]);
}

/// The query processors run as threads.
#[tokio::test(flavor = "multi_thread")]
async fn query_cancel_works_after_quorum_loss_in_thread_mode() {
    lose_quorum("thread").await;
}

/// The query processors run as child processes.
#[tokio::test(flavor = "multi_thread")]
async fn query_cancel_works_after_quorum_loss_in_process_mode() {
    lose_quorum("process").await;
}
