//! Tests nearest-neighbour search in indexes with quantized vectors: the plans that use it, the work
//! that it does, and the background job that splits its lists.

use std::time::Duration;

use tests::command::assert_intact;
use tests::connect::{connect, rows};
use tests::wait::poll_async;
use tests::{Options, Server};
use tokio_postgres::Client;

use crate::vectors::{run, scored};

/// `made(n)` is a vector of 24 dimensions in one of 50 clusters.
const SETUP: &str = "create table part (n int primary key, e vector(24));
    insert into part select n, array_agg(sin(n * n * 0.37 + d * d * (n + 1)) * 10 / (1 + n / 100) ^ 2)
      from generate_series(0, 299) n, generate_series(1, 24) d group by n;
    create view made as select a.n + 50 * (b.n - 100) + 5000 * (c.n - 200) as id, a.e + b.e + c.e as e
      from part a, part b, part c where a.n < 50 and b.n between 100 and 199 and c.n between 200 and 201;
    create table chunk (id int primary key, document int, e vector(24));";
const INDEX: &str = "create index near on chunk using hnsw (e vector_l2_ops)";

async fn load(client: &Client, ids: &str) {
    run(client, &format!("insert into chunk select id, id % 997, e from made where {ids}")).await;
}

async fn vector_of(client: &Client, id: i32) -> String {
    format!("'{}'", rows(client, &format!("select e from made where id = {id}")).await[0])
}

/// Asserts that `sql` uses a vector index, and gives the answer of a sequential scan.
async fn assert_searches(client: &Client, sql: &str) {
    let plan = rows(client, &format!("explain {sql}")).await.join("\n");
    assert!(plan.contains("Order By: "), "{sql}\n{plan}");
    let found = rows(client, sql).await;
    run(client, "set enable_indexscan = off").await;
    assert_eq!(found, rows(client, sql).await, "{sql}");
    run(client, "reset enable_indexscan").await;
}

#[tokio::test]
async fn nearest_neighbour_scan_is_an_ordered_input() {
    let server = Server::start(Options::default());
    let client = connect(&server).await;
    run(&client, SETUP).await;
    load(&client, "id < 3000").await;
    run(
        &client,
        &format!(
            "{INDEX}; insert into chunk values (-1, 5, null);
             create table document as select g as id, 'd' || g as title from generate_series(0, 999) g;
             alter table document add primary key (id);
             create table split (like chunk) partition by range (id);
             create table low partition of split for values from (minvalue) to (1000);
             create table high partition of split default;
             insert into split select * from chunk where id < 2000;
             create index on split using hnsw ((e::halfvec(24)) halfvec_cosine_ops); analyze"
        ),
    )
    .await;
    let query = vector_of(&client, 7001).await;
    let join = "chunk c join document d on d.id = c.document";
    for sql in [
        format!("select d.title, c.id from {join} order by c.e <-> {query} limit 5"),
        format!("select c.id from {join} where d.title like '%1' order by {query} <-> c.e limit 9"),
        format!(
            "select id from chunk where document < 300 order by e <-> {query}, id limit 8 offset 3"
        ),
        "select id from chunk order by e <-> (select e from chunk where id = 77) limit 5".into(),
        format!(
            "select id, rank() over (order by e <-> {query}) from chunk order by e <-> {query} limit 5"
        ),
        format!(
            "select * from (select id, row_number() over (order by e <-> {query}) n from chunk) s where n < 4"
        ),
        format!(
            "select q.n, near.id from part q, lateral (select c.id from {join} order by c.e <-> q.e limit 2) near where q.n < 2 order by 1, 2"
        ),
        format!("select id from split order by e::halfvec(24) <=> {query} limit 5"),
        format!("select id from chunk order by e <-> {query} limit 3 for update skip locked"),
    ] {
        assert_searches(&client, &sql).await;
    }
    // Without a LIMIT, no row may be missed.
    let cursor =
        format!("explain declare c cursor for select id from chunk order by e <-> {query}");
    assert!(!rows(&client, &cursor).await.concat().contains("near"));
    // The filter is evaluated once for each fetched row.
    run(&client, "create sequence fetches; set enable_seqscan = off").await;
    let counted =
        format!("select from chunk where nextval('fetches') > 0 order by e <-> {query} limit 10");
    assert!(scored(&client, &counted).await > 1000);
    let fetches: u32 =
        rows(&client, "select currval('fetches')").await[0].parse().expect("a count");
    assert!((10..40).contains(&fetches), "{fetches}");
    // A filter that few rows pass makes the search read the table, and NULL sorts last.
    assert_searches(
        &client,
        &format!(
            "select id from chunk where power(document - 5, 2) < 1 order by e <-> {query} limit 9"
        ),
    )
    .await;
    // In relaxed order, a join that reads the scan to its end loses no row.
    run(&client, "set hnsw.ef_search = 1; set hnsw.iterative_scan = relaxed_order").await;
    run(&client, "set enable_sort = off").await;
    let few = format!(
        "select c.id from {join} where abs(d.id % 100 - 50) < 1 order by c.e <-> {query} limit 40"
    );
    assert!(rows(&client, &format!("explain {few}")).await.concat().contains("near"));
    assert_eq!(rows(&client, &few).await.len(), 30);
}

/// Waits until the job has brought the number of entries that a search scores below `most`.
async fn wait_for_job(client: &Client, search: &str, most: usize) {
    let is_done = poll_async(Duration::from_mins(2), || async {
        tokio::time::sleep(Duration::from_millis(250)).await;
        (1..most).contains(&scored(client, search).await).then_some(())
    });
    assert!(is_done.await.is_some(), "{}", scored(client, search).await);
}

#[tokio::test]
async fn hnsw_lists_are_split_and_dissolved_under_writers_and_snapshots() {
    let server = Server::start(Options::default());
    let (client, early, late) =
        (connect(&server).await, connect(&server).await, connect(&server).await);
    run(&client, &format!("{SETUP} {INDEX}")).await;
    let query = vector_of(&client, 7001).await;
    let search = format!("select id from chunk order by e <-> {query} limit 5");
    for session in [&client, &early, &late] {
        run(session, "set enable_seqscan = off; set hnsw.ef_search = 10").await;
    }
    load(&client, "id < 3000").await;
    // Both transactions write near the query, and stay open while the job moves every entry.
    let before = rows(&client, &search).await;
    run(&early, &format!("begin; insert into chunk values (-1, 0, {query})")).await;
    run(
        &late,
        &format!(
            "begin; update chunk set e = {query} where id = 2; delete from chunk where id = {}",
            before[0]
        ),
    )
    .await;
    wait_for_job(&client, &search, 1500).await;
    assert_eq!(rows(&client, &search).await, before);
    assert_eq!(rows(&early, &search).await[..2], ["-1", &before[0]]);
    assert_eq!(rows(&late, &search).await[..2], ["2", &before[1]]);
    run(&early, "commit").await;
    run(&late, "commit").await;
    run(&client, "update chunk set id = -2 where id = -1; update chunk set e = null where id = 2")
        .await;
    assert_eq!(rows(&client, &search).await[..2], ["-2", &before[1]]);
    assert_intact(&server);
    // The entries of deleted rows disappear, and an older snapshot still finds them.
    run(&early, "begin isolation level repeatable read").await;
    let before = rows(&early, &search).await;
    run(&client, "delete from chunk where id % 50 >= 5 or id % 50 = 1 or id < 0").await;
    run(&client, "set hnsw.ef_search = 1000").await;
    wait_for_job(&client, &search, 240).await;
    assert_eq!(rows(&early, &search).await, before);
    assert_searches(&client, &search).await;
    assert_intact(&server);
}
