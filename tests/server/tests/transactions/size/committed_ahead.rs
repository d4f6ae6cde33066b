//! Bulk rows that are committed ahead of their transaction: visibility, rollback and garbage
//! collection.

use rustix::process::Signal;
use tests::command::assert_intact;
use tests::connect::{connect, failure, sqlstate, try_connect};
use tests::server::metric;
use tests::wait::poll_async;
use tests::{Options, Server, forming};
use tokio_postgres::Client;

use super::{LIMIT, run, value, wait_for_metric};

const RECLAIMED: &str = "quorate_reclaimed_ranges_total";
const SPILLS: &str = "quorate_txn_spills_total";
const MODES: [&str; 2] = ["optimistic", "locking"];
const CREATE: &str = "create table t (id int primary key, v int, pad text)";
/// 100 wide rows. The first 84 fill a batch, which is committed ahead of the transaction.
const ROWS: &str = "select g, 0, repeat('x', 100000) from generate_series(1, 100) g";

async fn session(server: &Server, mode: &str) -> Client {
    let client = connect(server).await;
    run(&client, &format!("set quorate.concurrency = {mode}")).await;
    client
}

/// The transaction creates the table itself, so its rows are committed ahead.
#[tokio::test]
async fn bulk_inserted_rows_are_invisible_to_their_statement_and_older_cursors() {
    // The memory limit is so low that the bulk insert below would spill to disk if its rows were
    // not committed ahead.
    let server = Server::start(Options::default().with(&["--transaction-memory", "15MiB"]));
    for mode in MODES {
        let client = session(&server, mode).await;
        run(&client, &format!("begin; {CREATE}")).await;
        run(&client, "declare empty cursor for select count(*) from t").await;
        run(&client, &format!("insert into t {ROWS}")).await;
        run(&client, "declare loaded cursor for select count(*) from t").await;
        let twice = "insert into t select id + 100, v, pad from t
            union all select id + 200, v, pad from t";
        run(&client, twice).await;
        assert_eq!(value(&client, "fetch empty").await, "0", "{mode}");
        assert_eq!(value(&client, "fetch loaded").await, "100", "{mode}");
        assert_eq!(value(&client, "select count(*) from t").await, "300", "{mode}");
        run(&client, "commit").await;
        assert_eq!(value(&client, "select count(*) from t").await, "300", "{mode}");
        run(&client, "drop table t").await;
    }
    assert_eq!(metric(&server, SPILLS).unwrap_or_default(), 0.0);
}

#[tokio::test]
async fn update_changes_a_row_committed_ahead_only_once_per_statement() {
    let server = Server::start(Options::default());
    let source = "(select g id, v from generate_series(0, 1) v, generate_series(1, 100) g order by v, g) source";
    for mode in MODES {
        let client = session(&server, mode).await;
        let load = format!("begin; {CREATE}; create index on t (v); insert into t {ROWS}");
        run(&client, &load).await;
        // Each target row matches two source rows. The first match leaves `v` unchanged, but must
        // still count as an update, so that the second match is skipped.
        let update = format!(
            "with changed as (update t set v = source.v from {source} where source.id = t.id returning 1)
             select count(*) from changed"
        );
        assert_eq!(value(&client, &update).await, "100", "{mode}");
        run(&client, "commit").await;
        assert_intact(&server);
        run(&client, "drop table t").await;

        let upsert = format!(
            "begin; {CREATE}; insert into t {ROWS} union all select 1, 1, '' on conflict (id) do update set v = 2"
        );
        assert_eq!(failure(&client, &upsert).await, "21000", "{mode}");
        run(&client, "rollback").await;

        run(&client, &load).await;
        run(&client, &format!("insert into t {ROWS} on conflict (id) do update set v = 2")).await;
        assert_eq!(value(&client, "select sum(v) from t").await, "200", "{mode}");
        run(&client, "rollback").await;
    }
}

#[tokio::test]
async fn exception_handler_rolls_back_bulk_loads_of_its_block() {
    let server = Server::start(Options::default().with(&["--version-retention", "1s"]));
    let client = connect(&server).await;
    let block = format!(
        "do $$ begin
           create table added as with new as (insert into t {ROWS} returning *) select * from new;
           raise exception 'undo';
         exception when raise_exception then null;
         end $$"
    );
    run(&client, &format!("begin; {CREATE}; {block}")).await;
    assert_eq!(value(&client, "select count(*) from t").await, "0");
    run(&client, "commit").await;
    assert_eq!(value(&client, "select count(*) from t").await, "0");
    // The rows of table `added` were committed ahead. The creation of that table was rolled back,
    // so garbage collection must reclaim the rows.
    wait_for_metric(&server, RECLAIMED, 1.0).await;
}

/// A transaction has committed rows ahead. Another node wrongly concludes that the transaction was
/// abandoned, and deletes those rows.
/// Checks: D2
#[tokio::test(flavor = "multi_thread")]
async fn commit_fails_if_another_node_cleaned_up_its_bulk_loaded_rows() {
    let mut nodes = forming::nodes(3, &Options::default().with(&["--version-retention", "1s"]));
    let observer = connect(&nodes[0]).await;
    let tables = "create table old (n int);
        create table indexed (n int); insert into indexed select generate_series(1, 10000);
        create table rewritten (n int); insert into rewritten select n from indexed";
    run(&observer, tables).await;
    let load = |table| {
        format!("create table {table} (id int, v int, pad text); insert into {table} {ROWS}")
    };
    let work = [
        ("locking", load("loaded"), "insert into loaded values (0)"),
        ("locking", "create unique index on indexed (n)".to_owned(), "select count(*) from old"),
        (
            "locking",
            "alter table rewritten alter n type bigint".to_owned(),
            "select count(*) from old",
        ),
        (
            "optimistic",
            load("swapped"),
            "lock table old; drop table old; alter table swapped rename to old",
        ),
    ];
    let mut clients = Vec::new();
    for (mode, first, _) in &work {
        let client = session(&nodes[2], mode).await;
        run(&client, &format!("begin; {first}")).await;
        clients.push(client);
    }
    // Restart `nodes[1]` while `nodes[2]`, which runs the transactions, is paused. The restarted
    // node then does not learn that the transactions are still open, so at startup it deletes the
    // rows that they committed ahead.
    run(&connect(&nodes[1]).await, "select count(*) from old").await;
    nodes[1].stop();
    nodes[2].signal(Signal::STOP);
    nodes[1].restart();
    wait_for_metric(&nodes[1], RECLAIMED, work.len() as f64).await;
    nodes[2].signal(Signal::CONT);
    let can_commit = || async {
        let client = try_connect(&nodes[2]).await.ok()?;
        client.batch_execute("insert into old values (1)").await.ok()
    };
    poll_async(LIMIT, can_commit).await.expect("the paused node catches up");
    for (client, (_, first, last)) in clients.iter().zip(&work) {
        run(client, last).await;
        let outcome = client.batch_execute("commit").await.map_err(|error| sqlstate(&error));
        assert_eq!(outcome, Err("40001".to_owned()), "{first}");
    }
    assert_eq!(value(&observer, "select count(*) from rewritten").await, "10000");
    assert_eq!(failure(&observer, "select from loaded").await, "42P01");
    assert_intact(&nodes[0]);
}
