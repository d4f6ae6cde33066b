//! Tests that state other than table rows is shared across nodes and query processors: sequences,
//! sessions, logins and privileges.

mod catalog;
mod credentials;
mod diagnosis;
mod logins;
mod maintenance;
mod notifications;
mod open_transactions;
mod past_privileges;
mod recycling;
mod sequences;
mod sessions;
mod visibility;

use std::time::Duration;

use tests::connect::{config, connect_as, rows, sqlstate};
use tests::wait::poll_async;
use tests::{Options, Server, forming};
use tokio_postgres::Client;

const TIMEOUT: Duration = Duration::from_secs(60);

fn isolated() -> Options {
    Options::default().with(&["--qp-isolation", "process"])
}

/// Starts three nodes. The second node runs its query processors as child processes.
fn cluster() -> Vec<Server> {
    cluster_with(forming::stall_tolerant)
}

fn cluster_with(adjust: fn(Options) -> Options) -> Vec<Server> {
    let options = [Options::default(), isolated(), Options::default()];
    forming::nodes_of(options.map(adjust).to_vec(), None)
}

async fn run(client: &Client, sql: &str) {
    rows(client, sql).await;
}

/// Runs `sql`, which must return exactly one row, and returns that row as text.
async fn value(client: &Client, sql: &str) -> String {
    let mut found = rows(client, sql).await;
    assert_eq!(found.len(), 1, "{sql}: {found:?}");
    found.remove(0)
}

async fn wait_for(client: &Client, sql: &str, expected: &str) {
    let found =
        poll_async(TIMEOUT, || async { (rows(client, sql).await == [expected]).then_some(()) });
    assert!(found.await.is_some(), "{sql} never gave {expected}");
}

/// Logs in, and returns the session or the SQLSTATE of the login error.
async fn log_in(server: &Server, user: &str, database: &str) -> Result<Client, String> {
    let connected = connect_as(server, config(server).user(user).dbname(database)).await;
    connected.map_err(|error| sqlstate(&error))
}

/// These checks inject no fault and use different objects, so they share a cluster.
#[tokio::test(flavor = "multi_thread")]
async fn changes_of_schema_objects_and_privileges_apply_on_every_node() {
    let servers = cluster();
    catalog::assert_schema_objects_defined_on_one_node_work_on_every_node(&servers).await;
    open_transactions::assert_superuser_demoted_on_another_node_cannot_create_superusers(&servers)
        .await;
    past_privileges::assert_stale_read_on_another_node_sees_an_acknowledged_revoke(&servers).await;
}
