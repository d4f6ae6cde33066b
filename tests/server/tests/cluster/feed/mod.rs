//! The change feed: logical replication slots, their output, and their consumers.

mod decoding;
mod needs_setup;
mod shares;
mod slots;
mod streaming;

use std::time::Duration;

use tests::Server;
use tests::connect::rows;
use tests::global::try_rows;
use tests::wait::poll_async;
use tokio_postgres::Client;

const LIMIT: Duration = Duration::from_secs(180);

async fn create_slot(client: &Client, name: &str) {
    let sql = format!("select pg_create_logical_replication_slot('{name}', 'test_decoding')");
    rows(client, &sql).await;
}

fn get_changes(slot: &str) -> String {
    format!(
        "select data from pg_logical_slot_get_changes('{slot}', null, null, 'include-xids', '0')"
    )
}

/// Waits until the query returns one row with this text.
async fn wait_for(server: &Server, sql: &str, expected: &str) {
    let is_met = || async { try_rows(server, sql).await.filter(|rows| *rows == [expected]) };
    if poll_async(LIMIT, is_met).await.is_none() {
        panic!("{sql}: {:?} instead of {expected}\n{}", try_rows(server, sql).await, server.log());
    }
}
