//! Tests the replay of the commits that a failover lost. The old primary exports them, they are
//! replayed on the new primary, and the result is compared with the old primary's rows.

use serde_json::{Value, json};
use tests::connect::{connect, rows};
use tests::wait::poll_async;
use tests::{Server, global};
use tokio_postgres::Client;

use super::psql::{self, connect_to};
use super::{catch_up, run, small};

const OTHER_DATABASE: &str = "other one";

const SCHEMA: &str = r#"
    create role reader; create type mood as enum ('good', 'bad');
    create table parent (id int generated always as identity primary key, code text unique, m mood, note text,
                         twice int generated always as (length(code) * 2) stored);
    create table child (a text, b text, parent int references parent on delete cascade, primary key (a, b));
    create table audit (what text);
    create function audited() returns trigger language plpgsql as $$ begin insert into public.audit values (tg_op); return null; end $$;
    create trigger plain after insert or delete on child for each row execute function audited();
    create trigger always after insert or update or delete on parent for each row execute function audited();
    alter table parent enable always trigger always;
    create table "Odd ""name"";" ("se lect" text, n numeric, j json, t timestamptz, f float8, b bool, y bytea, r int[]);
    create table page (id int primary key, hits bigint default 0 with (merge = delta));
    create table tally (name text, hits bigint default 0 with (merge = delta));
    create table event (day int primary key, v text) partition by range (day);
    create table early partition of event for values from (0) to (10);
    create table late partition of event for values from (10) to (20);
    create table base (id int primary key); create table derived (extra text) inherits (base);
    create table big (id int primary key, place int unique, v text);
    create table emptied (id serial primary key); create table doomed (v text); create table widened (id int primary key, v int);
    insert into parent (code, m) values ('a', 'good'), ('b', 'bad'), ('c', null);
    insert into child values ('x, y', 'z', 1), ('x', 'y, z', 2), ('gone', '', 3);
    insert into "Odd ""name"";" ("se lect", n) values ('twin', 1.0), ('twin', 1.0), ('twin', 1.00), ('single', 2);
    insert into page values (1); insert into tally values ('kept'); insert into event values (1, 'moves');
    insert into base values (1); insert into derived values (1, 'stays');
    insert into big select g, g, repeat('v', 400) from generate_series(1, 300) g;
    insert into emptied select from generate_series(1, 3); insert into widened values (1, 10), (2, 20);
    create table blue (id serial primary key, a int, b text); create table green (id serial primary key, c text);
    create table ranged (v int constraint low check (v > 0) constraint high check (v < 9), a int unique, b int unique);
    create schema one; create schema two; create table one.t (v int); create table two.t (w text);
    create index blue_a on blue (a); insert into blue (a, b) values (1, 'it''s'), (2, null); insert into green (c) values ('g');
    create table article (id int primary key, hits int, body text); create table draft (hits int, body text);
    insert into article select g, 0, repeat(g::text, 9000) from generate_series(1, 3) g; insert into draft values (0, repeat('d', 9000));
    create role ann; create extension citext;
    create function as_ann(anyelement) returns bool immutable language plpgsql as $$ begin
        assert current_user = 'ann' or current_setting('session_replication_role') = 'origin'; return 'good'::mood = 'good'; end $$;
    create function never(varchar, varchar) returns bool language plpgsql as $$ begin raise 'called'; end $$;
    create operator = (leftarg = varchar, rightarg = varchar, function = never);
    create domain checked as int check (as_ann(value));
    create table owned (k varchar, c citext, d checked, g bool generated always as (as_ann(k)) stored, primary key (k, c),
                        check (current_user = 'ann' or current_setting('session_replication_role') = 'origin'));
    create index on owned (as_ann(k)) where as_ann(1);
    create table owned_keyless (v int check (as_ann(v)), hits bigint default 0 with (merge = delta));
    insert into owned values ('a', 'A', 1); insert into owned_keyless values (1);
    alter table owned enable row level security, force row level security, owner to ann;
    alter table owned_keyless owner to ann; alter function as_ann owner to ann; alter domain checked owner to ann;
    alter default privileges grant select on tables to reader"#;

/// The transactions that the standby misses, one per entry.
const LOST: &[&str] = &[
    "insert into parent (code, note) values ('d', 'precious')",
    "update parent set code = 'swap' where id = 1; update parent set code = 'a' where id = 2; update parent set code = 'b' where id = 1",
    "delete from parent where id = 3",
    "delete from child where a = 'x'",
    "alter table parent drop note",
    r#"insert into "Odd ""name"";" values (E'it''s \\ :USER $$\n\\q\r\n;--', 'NaN', '{"a":  1}', '2020-01-01 12:00+05', 0.1, true, '\x00ff', '{1,NULL}'),
       ('twin', 1.0, null, null, null, null, null, null)"#,
    r#"update "Odd ""name"";" set f = f + 0.2 where b"#,
    r#"delete from "Odd ""name"";" where ctid = (select max(ctid) from "Odd ""name"";" where n::text = '1.0')"#,
    r#"delete from "Odd ""name"";" where n::text = '1.0'"#,
    r#"update "Odd ""name"";" set n = 3 where n = 2"#,
    "update page set hits = hits + 5 where id = 1",
    "insert into tally values ('new')",
    "update tally set hits = hits - 2",
    "update tally set hits = hits + 7",
    // These commits do not contain the large values that they keep.
    "update article set hits = 1 where id = 1; update draft set hits = 1",
    "update article set body = repeat('b', 9000) where id = 2",
    "update article set hits = 2 where id = 2; update draft set hits = 2",
    "update article set body = repeat('c', 9000) where id = 2; delete from article where id = 3",
    "update event set day = 11",
    "create table later partition of event for values from (20) to (30); insert into event values (25, 'new')",
    "delete from only base",
    "update big set place = -place; update big set place = 301 + place",
    "update big set v = 'after' where id = 300",
    "truncate emptied restart identity; insert into emptied default values",
    "insert into doomed values ('last words')",
    "drop table doomed",
    "alter table widened alter v type text using 'n' || v",
    "alter table widened add flag int not null default 7; alter table widened alter flag set default 8",
    "alter table widened rename v to w; alter table widened rename to wide; insert into wide values (3, 'n30')",
    "create unique index on wide (w)",
    "alter table blue alter a type int using a * 2",
    "alter table blue rename to x; alter table green rename to blue; alter table x rename to green;
     alter index blue_pkey rename to x; alter index green_pkey rename to blue_pkey; alter index x rename to green_pkey;
     alter index blue_a rename to green_a; insert into blue (c) values ('swapped')",
    "alter table green rename a to x; alter table green rename b to a; alter table green rename x to b",
    "alter table ranged rename constraint low to x; alter table ranged rename constraint high to low;
     alter table ranged rename constraint x to high; alter table ranged rename constraint ranged_a_key to x;
     alter table ranged rename constraint ranged_b_key to ranged_a_key; alter table ranged rename constraint x to ranged_b_key",
    "alter schema one rename to x; alter schema two rename to one; alter schema x rename to two;
     insert into one.t (w) values ('swapped'); insert into two.t (v) values (2)",
    "alter type mood add value 'fair' before 'bad'",
    "update parent set m = 'fair' where id = 1",
    "grant select, update (hits) on page to reader",
    "create schema s; create table s.loaded (id serial primary key, n bigint generated by default as identity,
         v varchar(500) not null check (v <> ''), page int references page);
     insert into s.loaded (v) select repeat('l', 400) from generate_series(1, 300); delete from s.loaded where id = 7",
    "create view s.few as select id from s.loaded where id < 3; comment on view s.few is 'it''s few'",
    "create table hidden (v int); revoke select on hidden from reader",
    // The replay runs the code in these tables as their owner, and not the operator `=` of `public`.
    "update owned set d = 2; update owned_keyless set hits = hits + 1",
    "alter table owned add e checked default 3",
    "create function s.one() returns int language sql as 'select 1'",
];

/// Returns all rows and all table definitions of the test's schemas, as text.
async fn contents(client: &Client) -> Vec<String> {
    let users = "relnamespace::regnamespace::text in ('public', 's', 'one', 'two')";
    let tables = format!(
        "select oid::regclass::text from pg_class where relkind in ('r', 'v') and {users} order by 1"
    );
    let mut all = Vec::new();
    for table in rows(client, &tables).await {
        all.extend(rows(client, &format!("select q::text from only {table} q order by 1")).await);
        all.push(table);
    }
    for facts in [
        "select relname, relkind, relacl, obj_description(c.oid, 'pg_class') from pg_class c",
        "select relname, attname, format_type(atttypid, atttypmod), attnotnull, attidentity, attacl::text, pg_get_expr(adbin, adrelid)
         from pg_class c join pg_attribute on attrelid = c.oid and attnum > 0 left join pg_attrdef on (adrelid, adnum) = (attrelid, attnum)",
        "select conname, pg_get_constraintdef(k.oid) from pg_class c join pg_constraint k on conrelid = c.oid",
        "select tgname, tgenabled from pg_class c join pg_trigger on tgrelid = c.oid and not tgisinternal",
    ] {
        let mut found = rows(client, &format!("{facts} where {users}")).await;
        found.sort();
        all.extend(found);
    }
    all
}

/// Waits until the table's current row versions are garbage collected, so that the export of lost
/// commits after a failover cannot read them. Runs the statement `write` repeatedly while it waits.
pub async fn collect_versions(server: &Server, table: &str, write: &str) {
    // Use a new connection for each historical read, because a session that keeps reading one
    // snapshot pins it against garbage collection.
    let end = rows(&connect(server).await, "select now()").await.remove(0);
    let past = format!("select from {table} as of system time '{end}'");
    let is_collected = || async {
        run(server, write).await;
        connect(server).await.batch_execute(&past).await.err()
    };
    let error = poll_async(global::LIMIT, is_collected).await.expect("versions are collected");
    assert_eq!(tests::connect::sqlstate(&error), "72000");
}

/// Makes a failover lose the transactions in [`LOST`], replays their export on the new primary, and
/// returns the exported changes. With `is_late`, old row versions are garbage collected before the
/// export.
async fn lose_and_replay(is_late: bool) -> Vec<Value> {
    let options = small().with(&["--transaction-memory", "48KiB"]);
    let retention = if is_late { "1s" } else { "1h" };
    let mut old = Server::start(options.with(&["--version-retention", retention]));
    run(&old, SCHEMA).await;
    run(&old, &format!("create database \"{OTHER_DATABASE}\"")).await;
    let mut new = global::standby(&old, small());
    catch_up(&old, &new).await;
    new.kill();

    let (client, other) = (connect(&old).await, connect_to(&old, OTHER_DATABASE).await);
    for (number, sql) in LOST.iter().enumerate() {
        run(&old, sql).await;
        if number == 5 {
            let sql = "create table t (v text); insert into t values ('elsewhere')";
            other.batch_execute(sql).await.expect("committed");
        }
    }
    drop((client, other));
    run(&old, "create domain positive as int check (value > 0)").await;
    run(&old, "insert into page values (99)").await;
    if is_late {
        collect_versions(&old, "page", "update page set hits = hits + 1 where id = 99").await;
    }
    let (client, other) = (connect(&old).await, connect_to(&old, OTHER_DATABASE).await);
    let expected = (contents(&client).await, contents(&other).await);
    drop((client, other));
    let (script, json) = global::export(&mut old, &mut new);
    let output = psql::run(&new, &script).await;
    let is_domain = |line: &String| line.contains("cannot replay: type positive was created");
    assert!(matches!(&output.lines[..], [line] if is_domain(line)), "{output:#?}");
    let (client, other) = (connect(&new).await, connect_to(&new, OTHER_DATABASE).await);
    assert_eq!((contents(&client).await, contents(&other).await), expected);
    let next = "select s.one(), nextval('s.loaded_id_seq') > 300, nextval('s.loaded_n_seq') > 300, nextval('emptied_id_seq') > 1";
    assert_eq!(rows(&client, next).await, ["1|t|t|t"]);

    let lines = json.lines().map(|line| serde_json::from_str::<Value>(line).expect("JSON"));
    let changes: Vec<Value> =
        lines.flat_map(|line| line["changes"].as_array().expect("a list").clone()).collect();
    let has = |field: &str, value: Value| changes.iter().any(|change| change[field] == value);
    assert!(changes.iter().any(|change| change["row"]["note"] == "precious"));
    assert!(has("row", json!({ "v": "last words" })));
    assert!(has("key_columns", json!({ "a": "x", "b": "y, z" })));
    assert!(has("old", json!({ "name": "new", "hits": "-2" })));
    for action in ["create", "alter", "truncate", "rewrite", "grant"] {
        assert!(has("actions", json!([action])), "{action}");
    }
    changes
}

#[tokio::test(flavor = "multi_thread")]
async fn replaying_commits_lost_in_a_failover_reproduces_the_old_primarys_rows() {
    let changes = lose_and_replay(false).await;
    assert!(changes.iter().any(|change| change["old"]["se lect"] == "single"));
}

#[tokio::test(flavor = "multi_thread")]
async fn commits_lost_in_a_failover_can_be_replayed_after_garbage_collection() {
    let changes = lose_and_replay(true).await;
    assert!(changes.iter().any(|change| change["ctid"].is_string()));
}

/// The standby receives only part of a bulk load before the failover. The old primary then garbage-
/// collects row versions before it exports the lost commits.
#[tokio::test(flavor = "multi_thread")]
async fn lost_commit_replay_rejects_a_partly_replicated_bulk_load() {
    let options = ["--version-retention", "1s", "--concurrency", "locking"];
    let mut old = Server::start(small().with(&options));
    run(&old, "create table other (v int)").await;
    let mut new = global::standby(&old, small());
    let loader = connect(&old).await;
    let load = "begin isolation level read committed; create table t (v text);
                insert into t select repeat('v', 100000) from generate_series(1, 100)";
    loader.batch_execute(load).await.expect("loaded");
    catch_up(&old, &new).await;
    new.kill();
    run(&old, "insert into other values (0)").await;
    loader.batch_execute("insert into t values ('last'); commit").await.expect("committed");
    drop(loader);
    collect_versions(&old, "other", "insert into other values (1)").await;
    let (script, _) = global::export(&mut old, &mut new);
    let output = psql::run(&new, &script).await;
    assert!(output.lines[0].contains("rows of public.t may have been loaded before"), "{output:?}");
}
