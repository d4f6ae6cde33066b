//! One role cannot take a node's threads, memory or advisory locks from the others, and cannot raise
//! its own limits. Most tests run with and without process isolation.

mod memory;
mod settings;
mod threads;

use std::time::Duration;

use tests::connect::{config, connect, connect_as, rows};
use tests::server::http_get;
use tests::wait::{poll, poll_async};
use tests::{Options, Server};
use tokio_postgres::Client;

/// The time limit for conditions that are expected to hold within seconds.
const LIMIT: Duration = Duration::from_secs(60);

/// A node of each isolation, one after the other.
fn servers(arguments: &[&str]) -> impl Iterator<Item = Server> {
    ["--qp-isolation=thread", "--qp-isolation=process"]
        .into_iter()
        .map(|isolation| Server::start(Options::default().with(&[isolation]).with(arguments)))
}

/// Creates the roles `app` and `other`, runs `setup`, and returns the superuser's session.
async fn set_up(server: &Server, setup: &str) -> Client {
    let admin = connect(server).await;
    rows(&admin, &format!("create role app login; create role other login; {setup}")).await;
    admin
}

async fn log_in(server: &Server, role: &str) -> Client {
    connect_as(server, config(server).user(role)).await.expect("the role can log in")
}

/// Waits until `columns` of `sys.role_usage` have the `expected` values for `app`.
async fn wait_for_usage(admin: &Client, columns: &str, expected: &str) {
    let sql = format!("select {columns} from sys.role_usage where role_name = 'app'");
    let is_reached = || async { (rows(admin, &sql).await == [expected]).then_some(()) };
    assert!(poll_async(LIMIT, is_reached).await.is_some(), "{:?}", rows(admin, &sql).await);
}

/// Waits until the response of an HTTP route contains `text`, or until it no longer does.
fn wait_for_text(server: &Server, path: &str, text: &str, is_present: bool) {
    let body = || http_get(server.http_address(), path).expect("the node answers").1;
    let reached = poll(LIMIT, || (body().contains(text) == is_present).then_some(()));
    assert!(reached.is_some(), "{text}: {}", body());
}

#[tokio::test(flavor = "multi_thread")]
async fn status_names_the_transaction_and_the_slot_that_hold_back_garbage_collection() {
    let mut open = Vec::new();
    for server in servers(&["--version-retention=1s"]) {
        let admin = set_up(&server, "").await;
        rows(&admin, "select pg_create_logical_replication_slot('s', 'test_decoding')").await;
        let app = log_in(&server, "app").await;
        let pid = rows(&app, "begin; select pg_backend_pid()").await.remove(0);
        open.push((server, app, format!("pid {pid} (role app, database postgres) holds back")));
    }
    for (server, app, message) in open {
        wait_for_text(&server, "/api/v1/status", &message, true);
        wait_for_text(&server, "/api/v1/status", "drop it. It holds back garbage", true);
        rows(&app, "commit").await;
        wait_for_text(&server, "/api/v1/status", &message, false);
    }
}

#[tokio::test]
async fn connection_rate_refuses_other_roles_and_admits_superusers() {
    let server = Server::start(Options::default().with(&["--max-connection-rate=1"]));
    set_up(&server, "").await;
    let attempt = || async { connect_as(&server, config(&server).user("app")).await.err() };
    let refused = poll_async(LIMIT, attempt).await.expect("a login is refused");
    assert_eq!(tests::connect::sqlstate(&refused), "53400");
    for _ in 0..5 {
        connect(&server).await;
    }
}
