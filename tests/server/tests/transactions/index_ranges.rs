//! SERIALIZABLE reads through indexes: they conflict with the writes in what they have read, and with
//! no others.
//!
//! Checks: I3

use futures::SinkExt;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tests::connect::{connect, failure, rows, sqlstate};
use tests::server::metric;
use tests::{Options, Server, forming, seed};
use tokio_postgres::Client;

const BEGIN: &str = "begin isolation level serializable";
const COLUMNS: &str = "(id int primary key, k int, v int, never int)";

/// An index of `t`, and the end of a query that reads the rows with `k = $` through it.
const INDEXES: [(&str, &str); 14] = [
    ("index i on t (k)", "t where k = $"),
    ("index i on t (k desc)", "t where k between $ and $ + 1"),
    ("unique index i on t (k, id)", "t where k = $"),
    ("unique index i on t (k, never)", "t where k = $"),
    ("index i on t (k) where v % 2 = 0", "t where k = $ and v % 2 = 0"),
    ("index i on t ((k + 1))", "t where k + 1 = $ + 1"),
    ("index i on t (k) include (v)", "t where k = $"),
    ("index i on t using hash (k)", "t where k = $"),
    ("index i on t using brin (k)", "t where k = $"),
    (
        "index i on t using gin ((array[k, -1 - v % 2]))",
        "t where array[k, -1 - v % 2] @> array[$, -1]",
    ),
    ("index i on t using gist (int4range(k, k + 1))", "t where int4range(k, k + 1) @> $"),
    ("index i on t (k, id)", "(select v from t where k >= $ order by k, id limit 1) first"),
    (
        "index i on t (k, id desc)",
        "(select v from t where k <= $ order by k desc, id limit 1) last",
    ),
    ("index i on t (k)", "generate_series($, $) g join t on k = g"),
];

/// The readers fail on purpose, so they must not get a turn for which the writers wait.
fn start(options: Options) -> Server {
    Server::start(options.with(&["--disable-shortcuts", "reservations,hot_keys"]))
}

async fn run(client: &Client, sql: &str) {
    if let Err(error) = client.batch_execute(sql).await {
        panic!("{sql}: {error:?}");
    }
}

async fn session(server: &Server) -> Client {
    let client = connect(server).await;
    run(&client, "set enable_seqscan = off; create table if not exists log (a int)").await;
    client
}

fn query(source: &str, k: i32) -> String {
    format!("select count(*), sum(v) from {}", source.replace('$', &k.to_string()))
}

/// Creates `t` with `options`, in which row `n` has `k = 100 * n`.
async fn fill(client: &Client, options: &str, index: &str) {
    run(client, &format!("drop table if exists t; create table t {COLUMNS} {options}")).await;
    run(client, &format!("create {index}")).await;
    run(client, "insert into t select n, 100 * n, 2 from generate_series(1, 200) n").await;
    run(client, "analyze t").await;
}

/// Adds enough distant rows for the planner to read `source` through the index `i`.
async fn pad(client: &Client, source: Option<&str>) {
    run(client, "insert into t select n, n, 1 from generate_series(-3000, -2000) n").await;
    run(client, "analyze t").await;
    if let Some(source) = source {
        let plan = rows(client, &format!("explain {}", query(source, 50))).await.join("\n");
        assert!(plan.contains(" using i ") || plan.contains(" on i "), "{plan}");
    }
}

/// Whether a transaction that has run `read` fails to commit after `write`.
async fn conflicts(reader: &Client, read: &str, write: impl Future<Output = ()>) -> bool {
    run(reader, &format!("{BEGIN}; {read}; insert into log values (1)")).await;
    write.await;
    let Err(error) = reader.batch_execute("commit").await else { return false };
    assert_eq!(sqlstate(&error), "40001", "{read}: {error:?}");
    true
}

/// Runs each kind of write on the row that `source` reads, and on a distant one.
async fn assert_only_near_writes_conflict(reader: &Client, writer: &Client, source: &str) {
    let read = query(source, 5_000);
    for (id, is_near) in [(50, true), (150, false)] {
        let k = 100 * id;
        for write in [
            format!("insert into t values (-1, {k}, 2)"),
            "update t set k = 19950 where id = -1".to_owned(),
            format!("update t set k = {k} where id = -1"),
            "delete from t where id = -1".to_owned(),
            format!("update t set v = 3 where id = {id}"),
            format!("update t set v = 2 where id = {id}"),
        ] {
            let found = conflicts(reader, &read, run(writer, &write)).await;
            assert_eq!(found, is_near, "{read} beside {write}");
        }
        let copy = async {
            let sink = writer.copy_in("copy t (id, k, v) from stdin").await.expect("a copy");
            let mut sink = std::pin::pin!(sink);
            sink.send(std::io::Cursor::new(format!("-{id}\t{k}\t2\n"))).await.expect("sent");
            sink.finish().await.expect("copied");
        };
        assert_eq!(conflicts(reader, &read, copy).await, is_near, "{read} beside COPY of {k}");
    }
}

#[tokio::test]
async fn read_through_each_index_method_conflicts_only_with_writes_in_its_range() {
    let server = start(Options::adjudicators(3));
    let (reader, writer) = (session(&server).await, session(&server).await);
    for (index, source) in INDEXES {
        fill(&writer, "", index).await;
        pad(&writer, Some(source)).await;
        assert_only_near_writes_conflict(&reader, &writer, source).await;
    }
}

#[tokio::test]
async fn index_ranges_are_checked_in_partitioned_placed_and_homed_tables() {
    let regions = ["--home-regions", "eu,us", "--locality", "region=eu,zone=a"];
    let server = start(Options::adjudicators(2).with(&regions));
    let (reader, writer) = (session(&server).await, session(&server).await);
    let (index, source) = INDEXES[0];
    for options in [
        "with (home_region = 'us')",
        "with (placement = leading_column)",
        "with (placement = every_node)",
        "partition by range (id);
         create table low partition of t for values from (minvalue) to (0) with (home_region = 'eu');
         create table high partition of t default",
    ] {
        fill(&writer, options, index).await;
        assert_only_near_writes_conflict(&reader, &writer, source).await;
        // The shard of the other table decides this commit.
        let write = "insert into log select generate_series(1, 9); insert into t values (-2, 700, 2)";
        assert!(conflicts(&reader, &query(source, 700), run(&writer, write)).await, "{options}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn index_ranges_are_checked_on_a_node_that_reads_remotely() {
    let server = start(Options::adjudicators(2));
    let gateway = Options::default().with(&["--role", "gateway", "--qp-isolation", "process"]);
    let gateway = forming::join(&server, vec![gateway]).remove(0);
    let (writer, reader) = (session(&server).await, session(&gateway).await);
    for (index, source) in [0, 6, 10, 11, 13].map(|position| INDEXES[position]) {
        fill(&writer, "", index).await;
        pad(&writer, Some(source)).await;
        assert_only_near_writes_conflict(&reader, &writer, source).await;
    }
}

#[tokio::test]
async fn scan_that_stops_early_conflicts_only_with_what_it_has_passed() {
    let server = start(Options::default());
    let (reader, writer) = (session(&server).await, session(&server).await);
    fill(&writer, "", "index i on t (k) include (v)").await;
    for (read, write, expected) in [
        ("select from t order by id limit 2", "insert into t values (201)", false),
        ("select from t order by id limit 2", "insert into t values (0)", true),
        ("select max(k) from t", "insert into t values (202, 19999)", false),
        ("select max(k) from t", "insert into t values (203, 20001)", true),
        (
            "select from t where k > 20000 order by k limit 2",
            "insert into t values (204, 1e6)",
            true,
        ),
        (
            "select from t where v = 7 order by id limit 1",
            "update t set v = 7 where id = 204",
            true,
        ),
        ("select v from t order by k offset 9 limit 1", "delete from t where id = 1", true),
        ("select v from t where k = 300", "update t set never = 1 where id = 3", false),
        ("select never from t where k = 300", "update t set never = 2 where id = 3", true),
        (
            "do $$begin perform from t where 1 / (v - 7) > 0; exception when others then null; end$$",
            "update t set v = 2 where id = 204",
            true,
        ),
    ] {
        assert_eq!(
            conflicts(&reader, read, run(&writer, write)).await,
            expected,
            "{read}; {write}"
        );
    }
}

#[tokio::test]
async fn read_counts_after_a_rollback_to_a_savepoint_that_precedes_the_snapshot() {
    let server = start(Options::default());
    let (reader, writer) = (session(&server).await, session(&server).await);
    fill(&writer, "", "index i on t (k)").await;
    for (id, expected) in [(1, true), (2, false)] {
        let read =
            "savepoint s; select from t where k = 100; delete from t where id = 9; rollback to s";
        let write = format!("delete from t where id = {id}");
        assert_eq!(conflicts(&reader, read, run(&writer, &write)).await, expected);
    }
    assert_eq!(rows(&reader, "select k from t where id = 9").await, ["900"]);
}

#[tokio::test]
async fn foreign_key_checks_of_different_parents_do_not_conflict() {
    let server = start(Options::adjudicators(3));
    let (one, two) = (session(&server).await, session(&server).await);
    fill(&one, "", "table child (parent int references t); create index on child (parent)").await;
    for (deleted, referenced, expected) in [(1, 2, false), (3, 3, true)] {
        let delete = format!("delete from t where id = {deleted}");
        let insert = format!("insert into child values ({referenced})");
        assert_eq!(conflicts(&one, &delete, run(&two, &insert)).await, expected);
    }
}

#[tokio::test]
async fn read_conflicts_with_writers_that_do_not_maintain_its_index() {
    let server = start(Options::adjudicators(3));
    let (reader, writer) = (session(&server).await, session(&server).await);
    let (read, insert) = (query("t where k = $", 5_001), "insert into t values (-1, 5001, 2)");
    for index in ["index i on t (k)", "unique index i on t (k)"] {
        for ddl in ["drop index concurrently i", "reindex index i", "reindex table concurrently t"]
        {
            fill(&writer, "", index).await;
            let write = async {
                run(&writer, ddl).await;
                run(&writer, insert).await;
            };
            assert!(conflicts(&reader, &read, write).await, "{index}; {ddl}");
        }
    }
    fill(&writer, "", "index i on t (v)").await;
    let own = format!("savepoint s; create index own on t (k); {read}; rollback to s");
    assert!(conflicts(&reader, &own, run(&writer, insert)).await);
    let build = run(&writer, "create index concurrently on t (k)");
    assert!(!conflicts(&reader, "select from t where v = 3", build).await);
}

#[tokio::test]
async fn vector_search_conflicts_with_every_write_to_its_table() {
    let server = start(Options::default());
    let (reader, writer) = (session(&server).await, session(&server).await);
    run(&writer, "create extension vector; create table item (id int, at vector(2))").await;
    run(&writer, "insert into item select n, array[n, 0] from generate_series(1, 500) n").await;
    for method in ["ivfflat", "hnsw"] {
        run(&writer, &format!("create index near on item using {method} (at vector_l2_ops)")).await;
        let read = "select id from item order by at <-> '[0, 0]' limit 1";
        assert!(rows(&reader, &format!("explain {read}")).await.concat().contains("near"));
        let write = run(&writer, "insert into item values (0, '[900, 0]')");
        assert!(conflicts(&reader, read, write).await, "{method}");
        run(&writer, "drop index near").await;
    }
}

#[tokio::test]
async fn index_ranges_are_checked_between_large_transactions() {
    let server = start(Options::adjudicators(3).with(&["--transaction-memory", "48KiB"]));
    let (reader, writer) = (session(&server).await, session(&server).await);
    let (index, source) = INDEXES[0];
    fill(&writer, "", index).await;
    let staged = || metric(&server, "quorate_txn_staged_total").unwrap_or(0.0);
    let (mut first, before) = (0, staged());
    for reader_writes in [0, 1_000] {
        for (k, expected) in [(5_000, true), (15_000, false)] {
            let read = query(source, 5_000);
            let read =
                format!("{read}; insert into log select generate_series(1, {reader_writes})");
            first += 1_000;
            let write =
                format!("insert into t select {first} + n, {k} from generate_series(0, 999) n");
            assert_eq!(conflicts(&reader, &read, run(&writer, &write)).await, expected, "{read}");
        }
    }
    assert_eq!(staged() - before, 6.0);
}

#[tokio::test]
async fn conflict_in_an_index_range_names_the_indexed_values() {
    let server = start(Options::default());
    let (reader, writer) = (session(&server).await, session(&server).await);
    fill(&writer, "", "index i on t (k)").await;
    run(&reader, &format!("{BEGIN}; select from t where k = 7; insert into log values (1)")).await;
    run(&writer, "insert into t values (-1, 7)").await;
    let error = reader.batch_execute("commit").await.expect_err("a conflict");
    let detail = error.as_db_error().and_then(|error| error.detail());
    assert_eq!(detail, Some("Table \"public.t\", key (k)=(7)."));
}

/// The check of the first row has stopped at its neighbour, which then leaves the index. Checks: I1
#[tokio::test]
async fn partial_exclusion_constraint_holds_when_a_neighbour_leaves_it() {
    let server = start(Options::default());
    let (one, two) = (connect(&server).await, connect(&server).await);
    let table = "create table stay (id int primary key, days int4range, is_kept bool,
                 exclude using gist (days with &&) where (is_kept))";
    run(&one, &format!("{table}; insert into stay values (1, '[10,20)', true)")).await;
    run(&one, "begin; insert into stay values (2, '[30,40)', true)").await;
    run(&two, "update stay set is_kept = false where id = 1").await;
    run(&two, "insert into stay values (3, '[5,35)', true)").await;
    assert_eq!(failure(&one, "commit").await, "40001");
}

fn random_write(random: &mut StdRng, must_write: bool) -> String {
    // The ids are far apart, so that their rows are on different shards.
    let id = 5_000 * random.random_range(0..16);
    let (k, v) = (10 * random.random_range(0..8), random.random_range(0..100));
    match if must_write { 0 } else { random.random_range(0..4) } {
        0 => format!(
            "insert into t values ({id}, {k}, {v}) on conflict (id) do update set k = {k}, v = {v}"
        ),
        1 => format!("update t set k = {k} where id = {id}"),
        2 => format!("update t set v = {v} where id = {id}"),
        _ => format!("delete from t where id = {id}"),
    }
}

/// Interleaves transactions that read some rows and write others. Each that commits is repeated alone
/// on a table without the index, and must read the same there. Returns the commits and the refusals.
async fn interleave(clients: &[Client], alone: &Client, source: &str, seed: u64) -> [usize; 2] {
    let (mut random, mut counts) = (StdRng::seed_from_u64(seed), [0; 2]);
    let mut open: Vec<Vec<(String, Vec<String>)>> = vec![Vec::new(); clients.len()];
    for _ in 0..150 {
        let number = random.random_range(0..clients.len());
        let (client, done) = (&clients[number], &mut open[number]);
        let sql = match done.len() {
            0 if random.random_bool(0.2) => {
                let write = random_write(&mut random, false);
                run(client, &write).await;
                run(alone, &write).await;
                continue;
            }
            0 => {
                run(client, BEGIN).await;
                query(source, 10 * random.random_range(0..8))
            }
            1 => random_write(&mut random, true),
            2 if random.random_bool(0.3) => query(source, 10 * random.random_range(0..8)),
            _ => {
                let (done, ended) = (std::mem::take(done), client.batch_execute("commit").await);
                counts[usize::from(ended.is_err())] += 1;
                match ended {
                    Err(error) => assert_eq!(sqlstate(&error), "40001", "{error:?}"),
                    Ok(()) => {
                        for (sql, seen) in &done {
                            assert_eq!(rows(alone, sql).await, *seen, "{sql} in {done:?}");
                        }
                    }
                }
                continue;
            }
        };
        let seen = rows(client, &sql).await;
        done.push((sql, seen));
    }
    for client in clients {
        run(client, "rollback").await;
    }
    let all = "select * from t order by id";
    assert_eq!(rows(&clients[0], all).await, rows(alone, all).await);
    counts
}

async fn assert_serial_order(options: Options, seed: u64) {
    let server = start(options);
    let clients = [session(&server).await, session(&server).await, session(&server).await];
    let (alone, mut counts) = (connect(&server).await, [0; 2]);
    run(&alone, "create schema alone; set search_path = alone").await;
    for (position, (index, source)) in INDEXES.into_iter().enumerate() {
        let table = format!("drop table if exists t; create table t {COLUMNS}");
        run(&alone, &table).await;
        run(&clients[0], &format!("{table}; create {index}")).await;
        pad(&alone, None).await;
        pad(&clients[0], Some(source)).await;
        let [commits, refusals] =
            interleave(&clients, &alone, source, seed + position as u64).await;
        counts = [counts[0] + commits, counts[1] + refusals];
    }
    eprintln!("commits and refusals: {counts:?}");
    assert!(counts.iter().all(|count| *count > 40), "{counts:?}");
}

#[tokio::test]
async fn random_write_skew_through_each_index_method_equals_a_serial_execution() {
    assert_serial_order(Options::adjudicators(3), seed()).await;
}

/// Tiny thresholds make the transactions large, and too old for the adjudicators.
#[tokio::test]
async fn random_write_skew_equals_a_serial_execution_with_tiny_thresholds() {
    let seed = seed();
    let tiny = format!("--tiny-thresholds={seed}");
    assert_serial_order(Options::adjudicators(2).with(&[&tiny]), seed + 100).await;
}
