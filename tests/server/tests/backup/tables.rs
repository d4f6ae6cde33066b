//! `quorate restore --table` brings one table's past rows into a running cluster, and leaves
//! nothing else behind.

use std::process::{Command, Stdio};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use tempfile::TempDir;
use tests::command::{Finished, run_with};
use tests::connect::{connect, failure, rows};
use tests::server::program;
use tests::wait::poll_async;
use tests::{Options, Server, forming};

use crate::store::{Store, options, quorate};
use crate::{LIMIT, archived, refused, sql, succeeded};

const TABLES: &str = "select relname from pg_class \
                      where relkind = 'r' and relnamespace = 'public'::regnamespace order by 1";

/// Runs `quorate restore --to TO` with `arguments`, and checks that the command has removed its
/// temporary clone.
#[track_caller]
fn restore(node: &Server, to: &str, arguments: &[&str]) -> Finished {
    let scratch = TempDir::new().expect("a directory");
    let path = scratch.path().display().to_string();
    let common = ["restore", "--json", "--to", to, "--scratch-dir", &path];
    // Set a variable that is meant for a real node. The test checks that the command's temporary
    // clone does not inherit it.
    let variables = [("QUORATE_ROLE", "witness")];
    let finished = run_with(&node.data_directory(), &[&common, arguments].concat(), &variables);
    assert_no_clone(&scratch);
    finished
}

#[track_caller]
fn assert_no_clone(scratch: &TempDir) {
    assert_eq!(scratch.path().read_dir().expect("listed").count(), 0);
    let path = scratch.path().display().to_string();
    for process in std::fs::read_dir("/proc").expect("listed").flatten() {
        let arguments = std::fs::read(process.path().join("cmdline")).unwrap_or_default();
        assert!(!String::from_utf8_lossy(&arguments).contains(&path), "{process:?} still runs");
    }
}

#[track_caller]
fn assert_no_pin(node: &Server) {
    assert_eq!(succeeded(quorate(node, &["backup", "list", "--json"])), json!([]));
}

async fn types_of(node: &Server, table: &Value) -> Vec<String> {
    let table = table.as_str().expect("a name");
    let query = format!(
        "select format_type(atttypid, atttypmod) from pg_attribute \
         where attrelid = '{table}'::regclass and attnum > 0 order by attnum"
    );
    sql(node, &query).await
}

#[tokio::test(flavor = "multi_thread")]
async fn table_restore_works_after_alter_truncate_rename_and_drop() {
    let store = Store::directory();
    let node = Server::start(store.options());
    let schema = r#"
        create table t (id int generated always as identity primary key, gone int, v text, f float8,
                        twice int generated always as (id * 2) stored, c bpchar, b "bit"[]);
        alter table t drop gone;
        insert into t (v, f, c, b) values (E'a\tb\n\\.', 0.1::float8 + 0.2, 'long', '{101}'), (null, 'nan', null, null);
        create schema "My s";
        create table "My s"."P.""q" (k int primary key) partition by range (k);
        create table "My s".low partition of "My s"."P.""q" for values from (0) to (5);
        create table "My s".high partition of "My s"."P.""q" default;
        insert into "My s"."P.""q" select generate_series(1, 9);
        create view v as select 1"#;
    sql(&node, schema).await;
    let (before, time) = (sql(&node, "table t order by id").await, archived(&node).await);
    let changes = r#"truncate t; alter table t drop v; alter table t rename to u; drop schema "My s" cascade;
                     create table later (); alter role admin set extra_float_digits = -5"#;
    sql(&node, changes).await;

    let in_utc = time.replace("+00", " UTC");
    for (name, copy) in [("T", "public.t_restored"), ("u", "public.t_restored_2")] {
        let report = succeeded(restore(&node, &in_utc, &["--table", name]));
        assert_eq!((&report["table"], &report["rows"]), (&json!(copy), &json!(2)), "{report}");
        let query = format!("set extra_float_digits = 1; table {copy} order by id");
        assert_eq!(sql(&node, &query).await, before);
    }
    let types = ["integer", "text", "double precision", "integer", "bpchar", "\"bit\"[]"];
    assert_eq!(types_of(&node, &json!("t_restored")).await, types);
    let client = connect(&node).await;
    assert!(failure(&client, "insert into t_restored (id) values (1)").await.contains("23505"));
    succeeded(restore(&node, &time, &["--table", r#""My s"."P.""q""#, "--as", r#""New p""#]));
    assert_eq!(sql(&node, r#"select count(*), sum(k) from "New p""#).await, ["9|45"]);

    refused(restore(&node, &time, &["--table", "t", "--as", "u"]), 2, "already exists");
    refused(restore(&node, &time, &["--table", "later"]), 2, "did not exist");
    refused(restore(&node, &time, &["--table", "v"]), 2, "was not a table");
    refused(restore(&node, "unknown", &["--table", "t"]), 2, "does not exist");
    refused(quorate(&node, &["restore"]), 2, "--archive");
    assert_eq!(sql(&node, TABLES).await, ["New p", "later", "t_restored", "t_restored_2", "u"]);
    assert_no_pin(&node);
}

#[tokio::test(flavor = "multi_thread")]
async fn table_restore_replaces_column_types_that_were_dropped_or_became_incompatible() {
    let store = Store::directory();
    let node = Server::start(store.options());
    let schema = "
        create type grown as enum ('a'); create type renamed as enum ('a'); create type pair as (x int, y int);
        create role ann; create table callers (name text); grant all on callers to ann;
        create function noted(int) returns bool language sql as 'insert into callers values (current_user) returning true';
        create domain gone as numeric(4, 1); create domain kept as int check (noted(value));
        alter domain kept owner to ann;
        create table t (g grown, r renamed[], p pair, d gone primary key, k kept);
        insert into t values ('a', '{a}', (1, 2), 1.5, 7);
        create table names as select 't'::regclass as relation";
    sql(&node, schema).await;
    let time = archived(&node).await;
    let changes =
        "truncate callers; drop table t; drop domain gone; alter type grown add value 'b';
                   alter type renamed rename value 'a' to 'z';
                   drop type pair; create type pair as (y int, x int)";
    sql(&node, changes).await;
    let report = succeeded(restore(&node, &time, &["--table", "t"]));
    let types = ["grown", "text[]", "text", "numeric(4,1)", "kept"];
    assert_eq!(types_of(&node, &report["table"]).await, types);
    assert_eq!(report["notes"].as_array().map(Vec::len), Some(3), "{report}");
    assert_eq!(sql(&node, "table t_restored").await, ["a|{a}|(1,2)|1.5|7"]);
    assert_eq!(sql(&node, "select distinct name from callers").await, ["ann"]);
    succeeded(restore(&node, &time, &["--table", "names"]));
    assert_eq!(sql(&node, "table names_restored").await, ["public.t"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn table_restore_copies_rows_under_row_security_without_exposing_them() {
    let (store, keys) = (Store::directory(), TempDir::new().expect("a directory"));
    let key = keys.path().join("key").display().to_string();
    std::fs::write(&key, "0123456789abcdef-the-key-0123456789abcdef").expect("written");
    let node = Server::start(
        Options { secure: true, ..store.options() }.with(&["--archive-key-file", &key]),
    );
    let schema = "
        create role app; create role auditor in role pg_read_all_data;
        alter default privileges grant select on tables to app, public;
        create table t as select generate_series(1, 3) as id;
        alter table t enable row level security, force row level security;
        create policy first on t using (id = 1)";
    sql(&node, schema).await;
    let time = archived(&node).await;
    refused(restore(&node, &time, &["--table", "t", "--password", "wrong"]), 2, "password");
    assert_eq!(succeeded(restore(&node, &time, &["--table", "t"]))["rows"], 3);
    let client = connect(&node).await;
    assert_eq!(rows(&client, "select count(*) from t_restored").await, ["3"]);
    assert!(rows(&client, "set role auditor; table t_restored").await.is_empty());
    rows(&client, "set role app").await;
    assert!(failure(&client, "table t_restored").await.contains("42501"));
}

#[tokio::test(flavor = "multi_thread")]
async fn table_restore_from_another_archive_works_beyond_the_transaction_size_limit() {
    const CONTENT: &str = "select count(*), sum(id), max(v) from";
    let store = Store::directory();
    let source = Server::start(store.options());
    let schema = "create table t (id int primary key, v text);
                  insert into t select g, repeat(md5(g::text), 30) from generate_series(1, 1000) g";
    sql(&source, schema).await;
    let (expected, time) = (sql(&source, &format!("{CONTENT} t")).await, archived(&source).await);
    drop(source);
    let limited = forming::stall_tolerant(options().with(&["--max-transaction-size", "512KiB"]));
    let nodes = forming::nodes(3, &limited);
    refused(restore(&nodes[1], &time, &["--table", "t"]), 2, "backup is off");
    let arguments = ["--table", "t", "--archive", &store.url, "--as", "public.t"];
    assert_eq!(succeeded(restore(&nodes[1], &time, &arguments))["rows"], 1000);
    assert_eq!(sql(&nodes[2], &format!("{CONTENT} t")).await, expected);
    assert_eq!(sql(&nodes[0], TABLES).await, ["t"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn interrupted_table_restore_leaves_nothing() {
    let (store, scratch) = (Store::directory(), TempDir::new().expect("a directory"));
    let node = Server::start(forming::stall_tolerant(store.options()));
    // The test needs the restore to block while it copies the last row into the running cluster.
    // The domain's check therefore calls the function `pause`, which the test redefines after the
    // backup so that it blocks at the last row. The restore's temporary clone keeps the original
    // `pause`, so only the running cluster blocks.
    let schema = "
        create function pause(int) returns bool language sql as 'select true';
        create domain slow as int check (pause(value));
        create table t (id slow); insert into t select generate_series(1, 10)";
    sql(&node, schema).await;
    let time = archived(&node).await;
    let pause = "create or replace function pause(int) returns bool language plpgsql as
                 'begin if $1 = 10 then perform pg_advisory_lock(1); end if; return true; end'";
    let holder = connect(&node).await;
    rows(&holder, pause).await;
    rows(&holder, "select pg_advisory_lock(1)").await;
    let mut command = Command::new(program());
    command.args(["restore", "--table", "t", "--to", &time]).env_clear().stderr(Stdio::piped());
    command.arg("--data-dir").arg(node.data_directory()).arg("--scratch-dir").arg(scratch.path());
    let child = command.spawn().expect("the program starts");
    let copying = "select 1 from pg_stat_activity \
                   where application_name = 'quorate restore' and state = 'active' and query like 'COPY%'";
    let is_copying = poll_async(LIMIT, || async { rows(&holder, copying).await.pop() }).await;
    kill_process(Pid::from_child(&child), Signal::INT).expect("our own child");
    let output = child.wait_with_output().expect("our own child");
    assert!(is_copying.is_some() && output.status.code() == Some(1), "{output:?}");
    assert!(String::from_utf8_lossy(&output.stderr).contains("interrupted"), "{output:?}");
    assert_no_clone(&scratch);
    assert_no_pin(&node);
    assert_eq!(sql(&node, TABLES).await, ["t"]);
}
