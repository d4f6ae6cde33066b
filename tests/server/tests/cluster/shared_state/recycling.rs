//! A session keeps all its state when its query processor is replaced.

use tests::connect::{connect, failure, rows};
use tests::server::metric;
use tests::wait::poll;
use tests::{Options, Server};

use super::{TIMEOUT, isolated, run, value};

const CLEANUPS: &str = "quorate_temporary_table_cleanups_total";

/// Waits until the node's only session has moved to another query processor.
fn wait_for_move(server: &Server) {
    tests::server::wait_for_increase(server, "quorate_session_moves_total", 1);
}

async fn state_survives(options: Options) {
    let server = Server::start(options.with(&["--qp-max-age", "1s"]));
    let client = connect(&server).await;
    run(
        &client,
        "create type mood as enum ('calm'); create table t (id int, m mood, j jsonb);
         insert into t select g, 'calm', '[1]' from generate_series(1, 5) g;
         create temp table own as select 1 as a; analyze own;
         declare c scroll cursor with hold for select * from t order by id; move 2 in c;
         declare replaced cursor with hold for select 'old';
         declare closed cursor with hold for select 1",
    )
    .await;
    run(
        &client,
        "close closed; close replaced; declare replaced cursor with hold for select 'new'",
    )
    .await;
    let prepares = "prepare q as select 'first'; deallocate q; prepare q as select 'accepted';
         prepare q as select 'refused'; prepare q as select 'not reached'";
    assert_eq!(failure(&client, prepares).await, "42P05");
    run(&client, "set timezone = 'Asia/Tokyo'; set datestyle = 'ISO, DMY'").await;
    run(&client, "prepare opening as select timestamptz '01/03/2024 09:00'").await;
    run(&client, "set timezone = 'UTC'; reset datestyle").await;
    // Use another anonymous record type first, so that the record type of the prepared statement
    // `pairs` gets the second id. A new query processor that assigned ids afresh would give it the
    // first id. The test thus detects whether recycling preserves the id.
    run(&client, "select to_json(s) from (select 1 as earlier) s").await;
    run(&client, "prepare pairs as select s, array[s] from (select 1 as a, 2 as b) s").await;
    let typed = client.prepare("select id from t where id = $1").await.expect("valid");
    let first = rows(&client, "select setseed(0.5); select random(); select random()").await;
    run(
        &client,
        "select setseed(0.5); select random(); delete from t; alter table t rename to away",
    )
    .await;
    let described = "select name, prepare_time, parameter_types from pg_prepared_statements;
                     select * from pg_cursors; select reltuples from pg_class where relname = 'own'";
    let before = rows(&client, described).await;
    wait_for_move(&server);

    assert_eq!(rows(&client, described).await, before);
    assert_eq!(value(&client, "select random()").await, first[2]);
    assert_eq!(value(&client, "execute q").await, "accepted");
    assert_eq!(value(&client, "execute opening").await, "2024-03-01 00:00:00+00");
    assert_eq!(value(&client, "execute pairs").await, r#"(1,2)|{"(1,2)"}"#);
    assert_eq!(value(&client, "fetch c").await, "3|calm|[1]");
    assert_eq!(value(&client, "fetch replaced").await, "new");
    assert_eq!(failure(&client, "fetch closed").await, "34000");
    run(&client, "alter table away rename to t; insert into t values (9)").await;
    assert_eq!(client.query_one(&typed, &[&9]).await.expect("runs").get::<_, i32>(0), 9);
    wait_for_move(&server);

    assert_eq!(value(&client, "fetch prior from c").await, "2|calm|[1]");
    wait_for_move(&server);
    let observer = connect(&server).await;
    let shown = "select query, state_change > query_start from pg_stat_activity where pid <> pg_backend_pid()";
    assert_eq!(value(&observer, shown).await, "fetch prior from c|t");
    assert_eq!(metric(&server, CLEANUPS), None, "a live session's temporary rows are discarded");
    drop(client);
    assert!(poll(TIMEOUT, || metric(&server, CLEANUPS)).is_some());
}

#[tokio::test(flavor = "multi_thread")]
async fn session_state_survives_recycling_of_query_processor_threads() {
    state_survives(Options::default()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn session_state_survives_recycling_of_query_processor_processes() {
    state_survives(isolated()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn records_in_a_with_hold_cursor_keep_their_field_names_after_recycling() {
    let server = Server::start(Options::default().with(&["--qp-max-age", "1s"]));
    let client = connect(&server).await;
    run(
        &client,
        "create function next_json(c refcursor) returns json language plpgsql as
         $$ declare r record; begin fetch c into r; return to_json(r.pairs); end $$",
    )
    .await;
    let declare =
        "declare held cursor with hold for select array[s] pairs from (select 1 a, 2 b) s";
    run(&client, declare).await;
    wait_for_move(&server);
    assert_eq!(value(&client, "select next_json('held')").await, r#"[{"a":1,"b":2}]"#);
}

#[tokio::test]
async fn field_names_that_a_held_cursor_loses_in_recycling_are_not_guessed() {
    let server = Server::start(Options::default().with(&["--qp-max-age", "1s"]));
    let client = connect(&server).await;
    run(
        &client,
        "create function pair() returns record language plpgsql as
         $$ declare r record; begin select 1 a, 2 b into r; return r; end $$;
         create function next_json(c refcursor) returns json language plpgsql as
         $$ declare r record; begin fetch c into r; return to_json(r.pair); end $$",
    )
    .await;
    run(&client, "declare held cursor with hold for select row(1, 2) pair").await;
    wait_for_move(&server);
    assert_eq!(value(&client, "select next_json('held')").await, r#"{"f1":1,"f2":2}"#);
    for query in ["select pair()", "select s pair from (select pair() x) s"] {
        run(&client, "close held").await;
        run(&client, &format!("declare held cursor with hold for {query}")).await;
        wait_for_move(&server);
        assert_eq!(failure(&client, "select next_json('held')").await, "0A000", "{query}");
    }
}
