//! Storage files follow the live data, without a restart or a command.

use std::time::Duration;

use tests::connect::{connect, rows};
use tests::server::metric;
use tests::wait::poll_async;
use tests::{Options, Server, command};
use tokio_postgres::Client;

const LIMIT: Duration = Duration::from_mins(2);
const MIB: u64 = 1 << 20;

fn start() -> Server {
    Server::start(Options::default().with(&["--version-retention", "3s"]))
}

fn file_bytes(server: &Server) -> u64 {
    let files = server.data_directory().join("storage/keyspaces/1/tables").read_dir();
    files.expect("a folder").filter_map(|file| Some(file.ok()?.metadata().ok()?.len())).sum()
}

/// Creates a table of `count` rows of 1 KiB that do not compress, and waits until they are in files.
async fn load(server: &Server, client: &Client, name: &str, count: u64) {
    let before = file_bytes(server);
    let load = format!(
        "create table {name} (id int primary key, body bytea);
         insert into {name} select i, gen_random_bytes(1024) from generate_series(1, {count}) i"
    );
    client.batch_execute("create extension if not exists pgcrypto").await.expect("created");
    client.batch_execute(&load).await.expect("loaded");
    let is_stored = || async { (file_bytes(server) >= before + count * 1_000).then_some(()) };
    assert!(poll_async(LIMIT, is_stored).await.is_some());
}

#[tokio::test]
async fn idle_node_frees_the_space_of_rows_deleted_in_small_batches() {
    let server = start();
    let client = connect(&server).await;
    load(&server, &client, "event", 10_000).await;
    for end in (50..=10_000).step_by(50) {
        rows(&client, &format!("delete from event where id <= {end}")).await;
    }
    let is_free = || async { (file_bytes(&server) < MIB).then_some(()) };
    assert!(poll_async(LIMIT, is_free).await.is_some(), "{} bytes", file_bytes(&server));
}

#[tokio::test]
async fn regular_bulk_updates_do_not_keep_the_space_of_another_table() {
    let server = start();
    let client = connect(&server).await;
    load(&server, &client, "busy", 200).await;
    load(&server, &client, "event", 20_000).await;
    rows(&client, "delete from event").await;
    let is_free = || async {
        rows(&client, "update busy set body = gen_random_bytes(1024); select pg_sleep(0.5)").await;
        (file_bytes(&server) < 15 * MIB).then_some(())
    };
    assert!(poll_async(LIMIT, is_free).await.is_some(), "{} bytes", file_bytes(&server));
}

#[tokio::test]
async fn truncate_of_a_small_table_rewrites_no_other_table() {
    let server = start();
    let client = connect(&server).await;
    load(&server, &client, "untouched", 20_000).await;
    rows(&client, "create table summary (id int primary key)").await;
    let counter = |name| metric(&server, name).unwrap_or(0.0) as u64;
    let before = counter("quorate_storage_file_written_bytes_total");
    for _ in 0..8 {
        let reload = "truncate summary; insert into summary select generate_series(1, 6000)";
        rows(&client, &format!("{reload}; select pg_sleep(1)")).await;
    }
    assert!(counter("quorate_reclaimed_ranges_total") > 0);
    let written = counter("quorate_storage_file_written_bytes_total") - before;
    assert!(written < 10 * MIB, "{written} bytes");
}

/// The garbage is too little for the node to free it unasked.
#[tokio::test]
async fn node_compact_frees_all_expired_garbage_at_once() {
    let server = start();
    let client = connect(&server).await;
    load(&server, &client, "event", 20_000).await;
    rows(&client, "delete from event where id <= 1500").await;
    rows(&client, "select pg_sleep(4)").await;
    let compacted = command::run(&server.data_directory(), &["node", "compact"]);
    assert_eq!(compacted.code, Some(0), "{compacted:?}");
    // A scan that is still running keeps the replaced files.
    let is_free = || async { (file_bytes(&server) < 18_500 * 1_100).then_some(()) };
    assert!(poll_async(LIMIT, is_free).await.is_some(), "{} bytes", file_bytes(&server));
    assert_eq!(rows(&client, "select count(*) from event").await, ["18500"]);
}

/// The statement follows the rows at once, so it does not find them stored by the background thread.
#[tokio::test]
async fn checkpoint_statement_returns_when_the_rows_are_in_files() {
    for isolation in ["thread", "process"] {
        let server = Server::start(Options::default().with(&["--qp-isolation", isolation]));
        let client = connect(&server).await;
        let setup = "create extension pgcrypto; create table t (body bytea);
            create role operator in role pg_checkpoint";
        client.batch_execute(setup).await.expect("created");
        rows(&client, "insert into t select gen_random_bytes(1024) from generate_series(1, 1000)")
            .await;
        rows(&client, "set role operator; checkpoint").await;
        assert!(file_bytes(&server) > 1_000_000, "{isolation}: {} bytes", file_bytes(&server));
    }
}
