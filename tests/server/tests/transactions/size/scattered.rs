//! Loads with scattered keys into new tables: the indexes whose batches overlap are written at COMMIT.

use std::io::Cursor;

use futures::SinkExt;
use tests::command::assert_intact;
use tests::connect::{connect, failure, sqlstate};
use tests::server::metric;
use tests::{Options, Server};
use tokio_postgres::{Client, Error};

use super::{run, value};

const IN_PLACE: &str = "quorate_txn_inserted_in_place_total";
const CREATE: &str = "begin; create table t (id int primary key, tag int unique, pad text)";
/// About five batches.
const ROWS: u64 = 20_000;
/// A prime above `ROWS`, so that [`tag_of`] is a permutation.
const TAGS: u64 = 20_011;

fn tag_of(id: u64) -> u64 {
    id * 7_919 % TAGS
}

async fn copy(client: &Client, rows: impl Iterator<Item = (u64, u64)>) -> Result<u64, Error> {
    let mut sink = std::pin::pin!(client.copy_in("copy t from stdin").await?);
    let input: String = rows.map(|(id, tag)| format!("{id}\t{tag}\t{:2000}\n", "x")).collect();
    for part in input.as_bytes().chunks(1 << 20) {
        sink.send(Cursor::new(part.to_vec())).await?;
    }
    sink.finish().await
}

fn insert(first: u64, last: u64) -> String {
    format!(
        "insert into t select g, g * 7919 % {TAGS}, repeat('x', 2000)
         from generate_series({first}, {last}) g"
    )
}

async fn assert_loaded(client: &Client) {
    let sum: u64 = (0..ROWS).map(tag_of).sum();
    assert_eq!(value(client, "select sum(tag) from t").await, sum.to_string());
    for id in [0, ROWS / 2, ROWS - 1] {
        let by_tag = format!("select id from t where tag = {}", tag_of(id));
        assert_eq!(value(client, &by_tag).await, id.to_string());
    }
}

#[tokio::test]
async fn scattered_index_of_a_new_table_is_written_in_key_order_at_commit() {
    let server = Server::start(Options::default().with(&["--transaction-memory", "15MiB"]));
    let client = connect(&server).await;
    for uses_copy in [true, false] {
        let before = metric(&server, IN_PLACE).unwrap_or_default();
        run(&client, CREATE).await;
        if uses_copy {
            copy(&client, (0..ROWS).map(|id| (id, tag_of(id)))).await.expect("loads");
        } else {
            run(&client, &insert(0, ROWS - 1)).await;
        }
        assert_loaded(&client).await;
        // Enough further writes to make the commit a staged one.
        run(&client, "create table u (pad text); savepoint s").await;
        run(&client, "insert into u select repeat('x', 1000000) from generate_series(1, 16)").await;
        run(&client, "commit").await;
        let staged = metric(&server, IN_PLACE).unwrap_or_default() - before;
        assert!((ROWS as f64 / 4.0..ROWS as f64).contains(&staged), "{staged}");
        assert_loaded(&client).await;
        assert_intact(&server);
        run(&client, "drop table t, u").await;
    }
}

/// The first row is committed ahead, and the entry of the last one is in the write set.
#[tokio::test]
async fn duplicate_is_found_in_both_parts_of_a_scattered_index() {
    let server = Server::start(Options::default());
    let client = connect(&server).await;
    for duplicated in [0, ROWS * 3 / 4] {
        run(&client, CREATE).await;
        let tag = |id| tag_of(if id == ROWS - 1 { duplicated } else { id });
        let error =
            copy(&client, (0..ROWS).map(|id| (id, tag(id)))).await.expect_err("a duplicate");
        assert_eq!(sqlstate(&error), "23505");
        run(&client, "rollback").await;

        run(&client, &format!("{CREATE}; {}", insert(0, ROWS - 1))).await;
        let again = format!("insert into t values (-1, {})", tag_of(duplicated));
        assert_eq!(failure(&client, &again).await, "23505");
        run(&client, "rollback").await;
    }
}

/// The rows stay in the write set, and their large values are committed ahead. The node has just
/// started, when it must already return freed memory.
#[tokio::test]
async fn copy_of_scattered_rows_keeps_no_large_values_in_memory() {
    let sizes = ["--max-memory=1GiB", "--cache=32MiB"];
    let server = Server::start(Options::default().with(&sizes));
    let (client, (before, _)) = (connect(&server).await, server.memory_bytes());
    run(&client, "begin; create table t (id int primary key, title text, body text)").await;
    let mut sink = std::pin::pin!(client.copy_in("copy t from stdin").await.expect("starts"));
    let values = format!("{}\t{}", "t".repeat(400), "b".repeat(30_000));
    for id in (0..10_000).map(tag_of) {
        sink.send(Cursor::new(format!("{id}\t{values}\n"))).await.expect("sent");
    }
    sink.finish().await.expect("loads");
    let grown_mib = (server.memory_bytes().1 - before) >> 20;
    assert!(grown_mib < 300, "{grown_mib} MiB");
    run(&client, "commit").await;
    let bytes = "select sum(octet_length(title) + octet_length(body)) from t";
    assert_eq!(value(&client, bytes).await, "304000000");
}
