//! What the extended protocol describes and infers.

use tests::connect::{connect, rows, sqlstate};
use tests::{Options, Server};

#[tokio::test]
async fn column_keeps_its_origin_through_a_with_query() {
    let server = Server::start(Options::default());
    let client = connect(&server).await;
    rows(&client, "create table task (id int primary key, queue text)").await;
    for (query, origin) in [
        ("with t as (select * from task) select queue from t", Some(2)),
        ("with t (a, b) as materialized (select queue, id from task) select b from t", Some(1)),
        ("with t as (delete from task returning *), u as (table t) select queue from u", Some(2)),
        ("with t as (select id + 1 as id from task) select id from t", None),
        ("with t as (table task union table task) select id from t", None),
    ] {
        let statement = client.prepare(query).await.expect(query);
        assert_eq!(statement.columns()[0].column_id(), origin, "{query}");
    }
}

#[tokio::test]
async fn on_conflict_infers_a_partial_index_from_the_values_of_parameters() {
    let server = Server::start(Options::default());
    let client = connect(&server).await;
    rows(&client, "create table seat (name text, state text, n int)").await;
    rows(&client, "create unique index on seat (name) where state = 'held'").await;
    let upsert = "insert into seat values ('a', 'held', 1)
        on conflict (name) where state = $1 do update set n = seat.n + 1";
    let upsert = client.prepare(upsert).await.expect("prepared");
    for _ in 0..10 {
        client.execute(&upsert, &[&"held"]).await.expect("the predicate matches");
    }
    let error = client.execute(&upsert, &[&"free"]).await.expect_err("no such index");
    assert_eq!(sqlstate(&error), "42P10");
    assert_eq!(rows(&client, "select n from seat").await, ["10"]);
}
