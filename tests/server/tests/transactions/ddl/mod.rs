//! Tests of DDL that runs concurrently with writes and with other DDL.

#![allow(clippy::print_stdout, reason = "the race test prints its replay command")]

mod indexes;
mod migrations;
mod operations;
mod races;
mod sessions;

use tokio_postgres::Client;

async fn run(client: &Client, sql: &str) {
    client.batch_execute(sql).await.unwrap_or_else(|error| panic!("{sql}: {error:?}"));
}
