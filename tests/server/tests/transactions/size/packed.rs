//! Compares the paths that encode rows without decoding them with the general paths: COPY, table
//! rewrites and index builds.

use std::io::Cursor;

use futures::SinkExt;
use tests::command::assert_intact;
use tests::connect::{connect, rows};
use tests::{Options, Server};
use tokio_postgres::{Client, Error};

use super::{run, value};

const CREATE: &str = "create table t (id int, gone int, word text, code char(4), name varchar(3),
        amount numeric(8, 2), at timestamptz, tag uuid, doc jsonb, fixed bigint not null default 7);
    alter table t drop gone;
    create unique index on t (tag); create index on t (code desc, amount) include (word)";
const COPY: &str = "copy t (id, word, code, name, amount, at, tag, doc) from stdin";
const CONTENTS: &str = "select t::text from t order by id";
const TEXT_WORDS: [&str; 6] = ["\\N", "", "a\\tb\\\\", "é\\x41\\101", "two\\\nlines", "\\\\N"];
const CSV_WORDS: [&str; 6] = ["", "\"\"", "\"a,\"\"b\"\"\"", "é\"x\"y", "\"two\nlines\"", "\\N"];

/// A server with normal thresholds and two with tiny ones, each with a number of rows that reaches
/// the bulk path.
fn servers() -> impl Iterator<Item = (Server, usize)> {
    let tiny = |seed: &str| (Options::default().with(&["--tiny-thresholds", seed]), 60);
    let all = [(Options::default(), 2_000), tiny("3"), tiny("8")];
    all.into_iter().map(|(options, count)| (Server::start(options), count))
}

/// Valid lines whose keys are not in order.
fn lines(count: usize, is_csv: bool) -> Vec<Vec<u8>> {
    let (words, delimiter) = if is_csv { (CSV_WORDS, ",") } else { (TEXT_WORDS, "\t") };
    let line = |number: usize| {
        let id = number * 7_919 % count;
        let pick = |values: &[&str]| values[number % values.len()].to_owned();
        let fields = [
            id.to_string(),
            pick(&words),
            pick(&["é", "abcd", "ab     ", words[0], words[1]]),
            pick(&["a", "abc  ", "€€€"]),
            pick(&["1.005", "-0.00", "1e2", "NaN", " 3", words[0], "12"]),
            pick(&["2020-01-02 03:04:05.25-03:30", "2020-01-02", "infinity"]),
            pick(&[&format!("{id:08x}-9c0b-4ef8-bb6d-6bb9bd380a11"), words[0]]),
            pick(&["[1]", words[0], "2.50"]),
        ];
        (fields.join(delimiter) + "\n").into_bytes()
    };
    (0..count).map(line).collect()
}

async fn copy(client: &Client, sql: &str, input: &[u8]) -> Result<u64, Error> {
    let mut sink = std::pin::pin!(client.copy_in::<_, Cursor<Vec<u8>>>(sql).await?);
    for part in input.chunks(1_001) {
        sink.send(Cursor::new(part.to_vec())).await?;
    }
    sink.finish().await
}

/// Creates the table, runs `before`, and loads `input`. Returns the rows or the error.
async fn load(client: &Client, before: &str, sql: &str, input: &[u8]) -> Vec<String> {
    run(client, &format!("begin; {CREATE}; {before}")).await;
    match copy(client, sql, input).await {
        Ok(count) => {
            run(client, "commit").await;
            [vec![count.to_string()], rows(client, "select t::text from t").await].concat()
        }
        Err(error) => {
            run(client, "rollback").await;
            let error = error.as_db_error().expect("from the server");
            vec![format!("{error} {:?} {:?}", error.code(), error.where_())]
        }
    }
}

/// Loads `input` in four ways, and returns their common result. A WHERE clause keeps a load out of
/// the bulk path, and a savepoint or an earlier COMMIT makes that path use the write set. The last table remains.
async fn compare(client: &Client, before: &str, sql: &str, input: &[u8]) -> Vec<String> {
    run(client, "drop table if exists t; drop domain if exists small").await;
    let general = load(client, before, &format!("{sql} where true"), input).await;
    for before in [&format!("{before}; savepoint s"), &format!("{before}; commit; begin"), before] {
        run(client, "drop table if exists t; drop domain if exists small").await;
        assert_eq!(load(client, before, sql, input).await, general, "{before}; {sql}");
    }
    general
}

#[tokio::test]
async fn bulk_copy_stores_the_rows_of_the_general_path() {
    let keyed = "alter table t add primary key (id)";
    let deleted =
        format!("{keyed}; insert into t (id) values (5), (-1); delete from t where id = 5");
    for (server, count) in servers() {
        let client = connect(&server).await;
        for (before, is_csv) in [("select", false), (keyed, true), (&deleted[..], false)] {
            let options = if is_csv { "(format csv, header, force_null (word))" } else { "" };
            let header = if is_csv { &b"header\n"[..] } else { &[] };
            let input = [header, &lines(count, is_csv).concat()].concat();
            let found = compare(&client, before, &format!("{COPY} {options}"), &input).await;
            assert_eq!(found[0], count.to_string());
            assert_eq!(value(&client, "select sum(fixed) from t where id = 5").await, "7");
            assert_intact(&server);
        }
    }
}

#[tokio::test]
async fn bulk_copy_reports_the_errors_of_the_general_path() {
    let keyed = "alter table t add primary key (id)";
    let checked = "create domain small as int check (value >= 0);
        alter table t alter id type small";
    let tail = "\t\\N\t\\N\t\\N\t\\N\n";
    let line = |start: &[u8]| [start, tail.as_bytes()].concat();
    let duplicate_tag = b"-1\tw\tc\tn\t1\t\\N\t00000000-9c0b-4ef8-bb6d-6bb9bd380a11\t1\n";
    let cases = [
        (keyed, line(b"0\tw\tc\tn"), "23505"),
        (keyed, duplicate_tag.to_vec(), "23505"),
        (keyed, line(b"\\N\tw\tc\tn"), "23502"),
        (keyed, line(b"x\tw\tc\tn"), "22P02"),
        (keyed, line(b"-1\t\xff\tc\tn"), "22021"),
        (keyed, line(b"-1\t\\0\tc\tn"), "22021"),
        (keyed, line(b"-1\tw\tcodes\tn"), "22001"),
        (keyed, b"-1\tw\n".to_vec(), "22P04"),
        (keyed, line(b"-1\tw\rc\tn"), "22P04"),
        ("alter table t add check (id >= 0)", line(b"-1\tw\tc\tn"), "23514"),
        (checked, line(b"-1\tw\tc\tn"), "23514"),
    ];
    for (server, count) in servers() {
        let client = connect(&server).await;
        for (before, invalid, state) in &cases {
            let mut input = lines(count, false);
            input.insert(count - 3, invalid.clone());
            let found = compare(&client, before, COPY, &input.concat()).await;
            let line = format!("line {}", count - 2);
            assert!(found[0].contains(state) && found[0].contains(&line), "{}", found[0]);
        }
    }
}

#[tokio::test]
async fn bulk_copy_into_an_existing_table_conflicts_on_each_unique_key() {
    let tag = "00000000-9c0b-4ef8-bb6d-6bb9bd380a11";
    for (server, count) in servers() {
        let (client, other) = (connect(&server).await, connect(&server).await);
        run(&client, &format!("{CREATE}; alter table t add primary key (id)")).await;
        let input = lines(count, false).concat();
        for row in ["(7, null)".to_owned(), format!("(-1, '{tag}')")] {
            run(&client, "begin isolation level repeatable read").await;
            assert_eq!(copy(&client, COPY, &input).await.expect("loads"), count as u64);
            run(&other, &format!("insert into t (id, tag) values {row}")).await;
            let refused = client.batch_execute("commit").await.expect_err("conflicts");
            assert_eq!(refused.code().map(|code| code.code()), Some("40001"));
            let refused = copy(&client, COPY, &input).await.expect_err("has a duplicate");
            assert_eq!(refused.code().map(|code| code.code()), Some("23505"));
            assert_eq!(other.execute("delete from t", &[]).await.expect("deletes"), 1);
        }
        assert_intact(&server);
    }
}

#[tokio::test]
async fn bulk_copy_into_an_existing_table_stays_within_small_memory_limits() {
    let limits =
        ["--query-memory=4MiB", "--max-statement-memory=16MiB", "--transaction-memory=4MiB"];
    let server = Server::start(Options::default().with(&limits));
    let client = connect(&server).await;
    run(&client, "create table t (id int primary key, v text)").await;
    let input: String = (0..20_000).map(|id| format!("{id}\t{:500}\n", "x")).collect();
    assert_eq!(copy(&client, "copy t from stdin", input.as_bytes()).await.expect("fits"), 20_000);
}

/// The check compares each index with the entries that the general path computes from the rows.
#[tokio::test]
async fn rewrites_and_index_builds_keep_rows_with_dropped_and_missing_columns() {
    for (server, count) in servers() {
        let client = connect(&server).await;
        // DDL that is sent alone runs as a background job.
        for start in ["", "select 1; "] {
            run(&client, "drop table if exists t").await;
            load(&client, "select", COPY, &lines(count, false).concat()).await;
            run(&client, "alter table t add late text default 'old', drop doc").await;
            run(&client, "update t set late = null where id > 10").await;
            let before = rows(&client, CONTENTS).await;
            assert_eq!(before.len(), count);
            for change in [
                "create index on t (late nulls first, word) include (at)",
                "alter table t add primary key (id)",
                "create unique index on t (tag desc, id, name) nulls not distinct",
            ] {
                run(&client, &format!("{start}{change}")).await;
                assert_eq!(rows(&client, CONTENTS).await, before, "{change}");
                assert_intact(&server);
            }
        }
    }
}
