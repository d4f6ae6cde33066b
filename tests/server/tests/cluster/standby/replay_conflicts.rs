//! Tests that a replay of lost commits replaces nothing that was written after the failover.

use std::collections::{BTreeMap, BTreeSet};

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::Value;
use tests::connect::{connect, failure, rows};
use tests::{Server, global};
use tokio_postgres::Client;

use super::replay::collect_versions;
use super::{catch_up, psql, run, small};

/// With `Late`, both clusters have collected their old row versions and tombstones, and the new
/// primary is in locking mode.
#[derive(Clone, Copy, PartialEq)]
enum Timing {
    Prompt,
    Late,
}

struct Clusters {
    old: Server,
    new: Server,
    timing: Timing,
}

impl Clusters {
    /// The standby has the results of `setup`, and is then stopped.
    async fn start(timing: Timing, setup: &[String]) -> Clusters {
        let (retention, mode) = match timing {
            Timing::Prompt => ("1h", "optimistic"),
            Timing::Late => ("1s", "locking"),
        };
        let options =
            small().with(&["--version-retention", retention, "--transaction-memory", "48KiB"]);
        let old = Server::start(options.clone());
        run(&old, "create table filler (v int)").await;
        for sql in setup {
            run(&old, sql).await;
        }
        let mut new = global::standby(&old, options.with(&["--concurrency", mode]));
        catch_up(&old, &new).await;
        new.kill();
        Clusters { old, new, timing }
    }

    async fn collect_if_late(&self, server: &Server) {
        if self.timing == Timing::Late {
            collect_versions(server, "filler", "insert into filler values (1)").await;
        }
    }

    async fn fail_over(&mut self) -> (String, String) {
        self.collect_if_late(&self.old).await;
        global::export(&mut self.old, &mut self.new)
    }
}

/// The table and the id of a row.
type Key = (&'static str, i32);
/// The value of each row.
type State = BTreeMap<Key, String>;
/// What a transaction has written; `None` deletes.
type Writes = BTreeMap<Key, Option<String>>;

const KEYS: i32 = 60;
const LOST_COMMITS: usize = 50;
const NEWER_COMMITS: usize = 12;

fn apply(state: &mut State, writes: &Writes) {
    for (key, value) in writes {
        match value {
            Some(value) => state.insert(*key, value.clone()),
            None => state.remove(key),
        };
    }
}

async fn read_state(client: &Client) -> State {
    let mut state = State::new();
    for table in ["item", "heap", "orders"] {
        for row in rows(client, &format!("select id, v from {table}")).await {
            let (id, value) = row.split_once('|').expect("two columns");
            let known = state.insert((table, id.parse().expect("a number")), value.to_owned());
            assert_eq!(known, None, "{table} has {id} twice");
        }
    }
    state
}

/// Commits an order, an increment, and random inserts, updates and deletes, all with `value`.
async fn commit_random(
    client: &Client,
    random: &mut StdRng,
    state: &mut State,
    value: &str,
) -> Writes {
    let mut writes = Writes::new();
    rows(client, "begin; update counter set hits = hits + 1").await;
    let order =
        rows(client, &format!("insert into orders (v) values ('{value}') returning id")).await;
    writes.insert(("orders", order[0].parse().expect("a number")), Some(value.to_owned()));
    for _ in 0..random.random_range(1..=2) {
        let table = if random.random_bool(0.7) { "item" } else { "heap" };
        let mut id = random.random_range(0..KEYS);
        // Without a primary key, only an id that was never used is certain to be a new row.
        if table == "heap" && !state.contains_key(&(table, id)) {
            id = random.random_range(KEYS..i32::MAX);
        }
        if writes.contains_key(&(table, id)) {
            continue;
        }
        let (sql, written) = match (state.get(&(table, id)), random.random_range(0..3)) {
            (None, _) => (format!("insert into {table} values ({id}, '{value}')"), Some(value)),
            (Some(_), 0) => (format!("delete from {table} where id = {id}"), None),
            (Some(_), _) => {
                (format!("update {table} set v = '{value}' where id = {id}"), Some(value))
            }
        };
        rows(client, &sql).await;
        writes.insert((table, id), written.map(str::to_owned));
    }
    rows(client, "commit").await;
    apply(state, &writes);
    writes
}

/// Changes a row of `item` and changes it back, in two commits.
async fn change_and_undo(server: &Server, state: &State, id: i32) {
    let delete = format!("delete from item where id = {id}");
    let insert = |value: &str| format!("insert into item values ({id}, '{value}')");
    let steps = match state.get(&("item", id)) {
        Some(value) => [delete, insert(value)],
        None => [insert("brief"), delete],
    };
    for sql in steps {
        run(server, &sql).await;
    }
}

/// The commit id of the lost transaction that wrote `value`.
fn commit_of(json: &str, value: &str) -> String {
    let line = json.lines().find(|line| line.contains(&format!("\"{value}\"")));
    let line: Value = serde_json::from_str(line.expect("exported")).expect("JSON");
    line["commit_id"].as_str().expect("an id").to_owned()
}

async fn replay_random_writes(timing: Timing) {
    let mut random = StdRng::seed_from_u64(tests::seed() + timing as u64);
    let setup = format!(
        "create table item (id int primary key, v text); create table heap (id int, v text);
         create table orders (id serial primary key, v text);
         create table counter (id int primary key, hits bigint default 0 with (merge = delta));
         insert into item select g, 'first' from generate_series(0, {KEYS} - 1, 2) g;
         insert into heap select g, 'first' from generate_series(0, {KEYS} - 1) g;
         insert into counter values (1)"
    );
    let mut clusters = Clusters::start(timing, &[setup]).await;
    let client = connect(&clusters.old).await;
    let mut expected = read_state(&client).await;
    let (mut old_state, mut lost) = (expected.clone(), Vec::new());
    for number in 0..LOST_COMMITS {
        let value = format!("lost {number}");
        lost.push((commit_random(&client, &mut random, &mut old_state, &value).await, value));
    }
    drop(client);
    let (script, json) = clusters.fail_over().await;

    let (new, mut newer) = (&clusters.new, BTreeSet::new());
    let client = connect(new).await;
    for number in 0..NEWER_COMMITS {
        let value = format!("newer {number}");
        newer.extend(commit_random(&client, &mut random, &mut expected, &value).await.into_keys());
        if number % 2 == 0 {
            let id = random.random_range(0..KEYS);
            change_and_undo(new, &expected, id).await;
            newer.insert(("item", id));
        }
    }
    drop(client);
    clusters.collect_if_late(new).await;

    // A lost commit is set aside if it shares a row with a newer one, or with one that is set aside.
    let (mut blocked, mut set_aside) = (newer.clone(), Vec::new());
    for (writes, value) in &lost {
        if writes.keys().any(|key| blocked.contains(key)) {
            blocked.extend(writes.keys());
            set_aside.push(commit_of(&json, value));
        } else {
            apply(&mut expected, writes);
        }
    }
    let hits = NEWER_COMMITS + LOST_COMMITS - set_aside.len();

    // The first run is interrupted just before a COMMIT.
    let half = script.match_indices("\nCOMMIT;").nth(LOST_COMMITS / 2).expect("a transaction").0;
    psql::run(new, &format!("{}\n;\n", &script[..half])).await;
    let client = connect(new).await;
    for _ in 0..2 {
        let output = psql::run(new, &script).await;
        assert_eq!(read_state(&client).await, expected, "{output:#?}");
        assert_eq!(rows(&client, "select hits from counter").await, [hits.to_string()]);
        let named = output.lines.iter().filter_map(|line| line.split(' ').nth(3));
        assert_eq!(Vec::from_iter(named), set_aside, "{output:#?}");
        assert_eq!(output.error.is_some(), !set_aside.is_empty(), "{output:#?}");
    }
    assert!((1..LOST_COMMITS).contains(&set_aside.len()), "both outcomes occur");

    // No order id was given out twice, before or after the replay.
    let next = rows(&client, "insert into orders default values returning id").await;
    let keys = lost.iter().flat_map(|(writes, _)| writes.keys()).chain(&newer);
    let mut ids: BTreeSet<i32> = keys.filter(|key| key.0 == "orders").map(|key| key.1).collect();
    ids.insert(next[0].parse().expect("a number"));
    assert_eq!(ids.len(), LOST_COMMITS + NEWER_COMMITS + 1, "{ids:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn replay_of_random_lost_commits_keeps_every_newer_write() {
    replay_random_writes(Timing::Prompt).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn late_replay_of_random_lost_commits_keeps_every_newer_write() {
    replay_random_writes(Timing::Late).await;
}

/// Each case has a schema with this table, whose rows are `1|1` and `2|2`.
const TABLE: &str =
    "create table t (id int primary key, v int); insert into t values (1, 1), (2, 2)";
const CHILD: &str =
    "create table c (id int primary key, parent int references t on delete cascade)";
const COUNTERS: &str =
    "create table n (id int primary key, note text, hits bigint default 0 with (merge = delta));
     insert into n values (1), (2)";
const APPLIED: &str = "";
const WRITTEN: &str = "was written after the failover";
const DELETED: &str = "deleted after the failover";
const REPLACED: &str = "was truncated, rewritten or replaced after the failover";
const REDEFINED: &str = "changed after the failover";
const BUILDS_ON: &str = "it builds on commit";

struct Case {
    setup: &'static str,
    /// The lost transactions, each with the reason for which it is set aside.
    lost: &'static [(&'static str, &'static str)],
    newer: &'static str,
    /// Whether `newer` commits while the first lost transaction is being replayed.
    is_concurrent: bool,
    query: &'static str,
    expected: &'static str,
}

const fn case(
    lost: &'static [(&'static str, &'static str)],
    newer: &'static str,
    expected: &'static str,
) -> Case {
    Case { setup: "", lost, newer, is_concurrent: false, query: "table t order by 1", expected }
}

#[rustfmt::skip]
const CASES: &[Case] = &[
    // The test resolves the first two transactions.
    case(&[("update t set v = 10", WRITTEN), ("update t set v = 11 where id = 2", BUILDS_ON)], "update t set v = 5 where id = 1", "1|5 2|2"),
    case(&[("update t set id = 3 where id = 1", DELETED)], "delete from t where id = 1", "2|2"),
    case(&[("delete from t where id = 1", APPLIED), ("insert into t values (1, 9)", APPLIED)], "delete from t where id = 2", "1|9"),
    Case { is_concurrent: true, ..case(&[("update t set v = 10 where id = 1", " ")], "update t set v = 5 where id = 1", "1|5 2|2") },
    Case { is_concurrent: true, ..case(&[("truncate t; insert into t values (7, 7)", " ")], "insert into t values (3, 3)", "1|1 2|2 3|3") },
    Case { setup: "create unique index on t (v)", ..case(&[("insert into t values (3, 7)", "duplicate key")], "insert into t values (4, 7)", "1|1 2|2 4|7") },

    Case { setup: CHILD, query: "table c", ..case(&[("insert into c values (1, 1)", "foreign key"), ("insert into c values (2, 2)", APPLIED)], "delete from t where id = 1", "2|2") },
    Case { setup: CHILD, ..case(&[("delete from t where id = 1", "foreign key"), ("update t set v = 9 where id = 2", APPLIED)], "insert into c values (1, 1), (2, 2)", "1|1 2|9") },
    Case { setup: CHILD, query: "table c", ..case(&[("insert into t values (3, 3)", " "), ("insert into c values (1, 3)", BUILDS_ON)], "insert into t values (3, 4)", "") },
    Case { setup: CHILD, query: "table c", is_concurrent: true, ..case(&[("insert into c values (1, 1)", " ")], "delete from t where id = 1", "") },
    Case { setup: CHILD, is_concurrent: true, ..case(&[("delete from t where id = 1", " ")], "insert into c values (1, 1)", "1|1 2|2") },

    case(&[("truncate t", WRITTEN), ("insert into t values (7, 7)", " ")], "insert into t values (3, 3)", "1|1 2|2 3|3"),
    case(&[("insert into t values (3, 3)", APPLIED), ("truncate t", APPLIED), ("insert into t values (2, 7)", APPLIED)], "delete from t where id = 2", "2|7"),
    case(&[("drop table t", WRITTEN)], "update t set v = 5 where id = 1", "1|5 2|2"),
    case(&[("alter table t drop v", WRITTEN)], "update t set v = 5 where id = 1", "1|5 2|2"),
    case(&[("alter table t alter v type int using v * 10", WRITTEN)], "update t set v = 5 where id = 1", "1|5 2|2"),
    case(&[("alter table t alter v type text", DELETED)], "delete from t where id = 1", "2|2"),
    case(&[("update t set v = 3", APPLIED), ("alter table t alter v type int using v * 10", APPLIED), ("delete from t where id = 1", APPLIED)], "", "2|30"),
    case(&[("update t set v = 10", REPLACED)], "truncate t", ""),
    case(&[("update t set v = 10", REPLACED)], "alter table t alter v type bigint using v * 2", "1|2 2|4"),
    case(&[("insert into t values (3, 3)", REPLACED)], "drop table t; create table t (id int, v int)", ""),
    case(&[("drop table t", REDEFINED)], "drop table t; create table t (id int, v int)", ""),
    case(&[("update t set v = 10", "has other columns")], "alter table t add w int default 7; alter table t alter w set default 8", "1|1|7 2|2|7"),
    case(&[("update t set v = 10", "column v of")], "alter table t drop v; alter table t add v int default 7", "1|7 2|7"),
    case(&[("alter table t add x int, add w int; alter table t drop x", APPLIED), ("update t set w = 3", APPLIED)], "", "1|1|3 2|2|3"),
    Case { setup: "create schema live; create schema stage; create table live.r (v int); create table stage.r as select 5", query: "table live.r", ..case(&[
        ("truncate live.r", "schema live was dropped or renamed"),
        ("create view of_live as table live.r", "schema live was dropped or renamed"),
    ], "alter schema live rename to retired; alter schema stage rename to live", "5") },
    case(&[("create table u (v int)", "already exists"), ("insert into u values (1)", REPLACED)], "create table u (v int)", "1|1 2|2"),
    case(&[("create index on t (v)", APPLIED), ("alter table t add w int", APPLIED), ("alter table t rename w to x", APPLIED)], "update t set v = 5 where id = 1", "1|5| 2|2|"),

    Case { query: "select has_table_privilege('reader', 't', 'select')", ..case(&[("grant select on t to reader", REDEFINED)], "grant insert on t to reader", "f") },
    Case { setup: "create role leaver", query: "select has_table_privilege('leaver', 't', 'select')", ..case(&[("grant select on t to leaver", "role leaver was dropped")], "drop role leaver; create role leaver", "f") },
    Case { query: "select rolcanlogin from pg_roles where rolname = 'reader'", ..case(&[("alter role reader login", "cannot reproduce")], "", "f") },
    Case { setup: "create view w as select 1 as a", query: "select to_regclass('w')", ..case(&[("create or replace view w as select 2 as a", "does not exist")], "drop view w", "") },
    Case { setup: "create function f() returns int return 1", query: "select f()", ..case(&[("create or replace function f() returns int return 2", REDEFINED)], "create or replace function f() returns int return 3", "3") },

    // The first transaction takes several lines of JSON, and several queries.
    Case { setup: "alter table t add w text", query: "select count(*), max(v) from t", ..case(&[
        ("insert into t select g, 0, repeat('w', 4000) from generate_series(3, 400) g", " "),
        ("insert into t select g, 0, repeat('w', 400) from generate_series(501, 800) g", APPLIED),
        ("update t set v = 6 where id = 700", APPLIED),
    ], "insert into t values (3, 5)", "303|6") },
    case(&[("alter table t add z int; alter table t drop z; update t set v = 0", "column v of")], "alter table t drop v; alter table t add v int default 7", "1|7 2|7"),
    Case { setup: COUNTERS, query: "table n order by 1", ..case(&[
        ("update n set hits = hits + 1", APPLIED),
        ("update n set note = 'b' where id = 2", APPLIED),
        ("update n set hits = hits + 2 where id = 2", APPLIED),
    ], "update n set hits = hits + 10 where id = 1", "1||11 2|b|3") },
    Case { setup: COUNTERS, query: "table n order by 1", ..case(&[
        ("update n set note = 'a' where id = 1", WRITTEN),
    ], "update n set hits = hits + 10 where id = 1", "1||10 2||0") },
    Case { setup: COUNTERS, query: "table n order by 1", ..case(&[
        ("update n set hits = hits + 5 where id = 1", WRITTEN),
        ("update n set hits = hits + 5 where id = 2", APPLIED),
    ], "update n set hits = 100 where id = 1", "1||100 2||5") },
    Case { setup: COUNTERS, query: "table n order by 1", ..case(&[
        ("update n set hits = hits + 5 where id = 1", WRITTEN),
        ("update n set hits = hits + 5 where id = 2", WRITTEN),
    ], "update n set hits = 0 where id = 1; delete from n where id = 2; insert into n values (2)", "1||0 2||0") },
    Case { setup: COUNTERS, query: "table n order by 1", is_concurrent: true, ..case(&[
        ("update n set hits = hits + 5 where id = 1", " "),
    ], "update n set hits = 100 where id = 1", "1||100 2||0") },
    Case { setup: "create table h (v int); insert into h values (1), (1)", query: "table h order by 1", ..case(&[
        ("insert into h values (2)", APPLIED),
        ("insert into h values (2)", APPLIED),
        ("delete from h where ctid = (select min(ctid) from h where v = 2)", APPLIED),
        ("delete from h where ctid = (select min(ctid) from h where v = 1)", APPLIED),
    ], "insert into h values (1)", "1 1 2") },
    Case { setup: "create sequence s; create sequence r", query: "select nextval('s') > 1000000000, nextval('r') > 500", ..case(&[
        ("select setval('s', 1000000000); alter sequence r restart; update t set v = 10", WRITTEN),
    ], "select setval('r', 500); update t set v = 5", "t|t") },
];

fn in_schema(number: usize, sql: &str) -> String {
    format!("set search_path = case{number}; {sql}")
}

/// Makes a case's newer write commit once the replay of its first transaction has a snapshot.
fn with_concurrent_write(script: &str, number: usize, sql: &str) -> String {
    let first = script.find(&format!(" case{number}.")).expect("a statement of the case");
    let begin = script[..first].rfind("sys.replay_begin").expect("a transaction");
    let (before, after) = script.split_at(begin + script[begin..].find('\n').expect("a line"));
    format!("{before}\n;\n\\! {}{after}", in_schema(number, sql))
}

async fn check_cases(server: &Server, output: &psql::Output) {
    let reasons = CASES.iter().flat_map(|case| case.lost).filter(|(_, reason)| *reason != APPLIED);
    let mut lines = output.lines.iter();
    for (sql, reason) in reasons.chain(&[("in another database", "is not available")]) {
        let line = lines.next();
        assert!(line.is_some_and(|line| line.contains(reason)), "{sql}: {line:?} in {output:#?}");
    }
    assert_eq!(lines.next(), None);
    assert!(output.error.as_ref().is_some_and(|error| error.contains("were set aside")));
    let client = connect(server).await;
    for (number, case) in CASES.iter().enumerate() {
        let found = rows(&client, &in_schema(number, case.query)).await;
        assert_eq!(found.join(" "), case.expected, "case {number}: {:?}", case.lost);
    }
}

async fn replay_cases(timing: Timing) -> (Clusters, String, psql::Output) {
    let mut setup = vec!["create role reader".to_owned(), "create database gone".to_owned()];
    for (number, case) in CASES.iter().enumerate() {
        setup.push(in_schema(
            number,
            &format!("create schema case{number}; {TABLE}; {}", case.setup),
        ));
    }
    let mut clusters = Clusters::start(timing, &setup).await;
    for (number, case) in CASES.iter().enumerate() {
        for (sql, _) in case.lost {
            run(&clusters.old, &in_schema(number, sql)).await;
        }
    }
    rows(&psql::connect_to(&clusters.old, "gone").await, "create table t (v int)").await;
    let (script, _) = clusters.fail_over().await;

    let (new, mut racing) = (&clusters.new, script.clone());
    run(new, "drop database gone").await;
    for (number, case) in CASES.iter().enumerate() {
        match case.is_concurrent {
            true => racing = with_concurrent_write(&racing, number, case.newer),
            false => run(new, &in_schema(number, case.newer)).await,
        }
    }
    clusters.collect_if_late(new).await;
    check_cases(new, &psql::run(new, &racing).await).await;
    let output = psql::run(new, &script).await;
    check_cases(new, &output).await;
    (clusters, script, output)
}

#[tokio::test(flavor = "multi_thread")]
async fn late_replay_sets_aside_each_kind_of_conflict() {
    replay_cases(Timing::Late).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn replay_sets_aside_each_kind_of_conflict_until_the_operator_resolves_it() {
    let (Clusters { mut old, new, .. }, script, output) = replay_cases(Timing::Prompt).await;
    let client = connect(&new).await;
    let resolve = |line: &str, action: &str| {
        let commit = line.split(' ').nth(3).expect("a commit id");
        format!("select sys.resolve_lost_commit('{commit}', '{action}')")
    };
    let overwrite = resolve(&output.lines[0], "overwrite");
    assert_eq!(failure(&client, &format!("set role reader; {overwrite}")).await, "42501");
    assert_eq!(failure(&client, &resolve(&output.lines[0], "merge")).await, "22023");
    rows(&client, &overwrite).await;
    for line in &output.lines[2..] {
        rows(&client, &resolve(line, "skip")).await;
    }
    assert_eq!(psql::run(&new, &script).await, psql::Output::default());
    assert_eq!(rows(&client, "table case0.t order by 1").await, ["1|10", "2|11"]);
    assert_eq!(failure(&client, &overwrite).await, "22023");

    let refusal = async |server: &Server| {
        let output = psql::run(server, &script).await;
        assert_eq!(output.lines, [""; 0]);
        output.error.expect("refused")
    };
    assert!(refusal(&Server::start(small())).await.contains("did not take over"));
    old.restart();
    global::wait_role(&old, "standby", 2);
    assert!(refusal(&old).await.contains("during recovery"));
    global::switchover(&old);
    assert!(refusal(&old).await.contains("another cluster took over"));
}

#[tokio::test(flavor = "multi_thread")]
async fn replay_keeps_a_clients_increment_that_a_lost_one_cancels() {
    let setup = "create table n (id int primary key, note text, hits bigint with (merge = delta));
                 insert into n values (1, 'first', 0)";
    let mut clusters = Clusters::start(Timing::Prompt, &[setup.to_owned()]).await;
    for change in ["hits = hits + 1", "hits = hits - 1", "note = 'lost'"] {
        run(&clusters.old, &format!("update n set {change}")).await;
    }
    let (script, _) = clusters.fail_over().await;

    let client = "\nCOMMIT;\n\\! update n set hits = hits + 1\n";
    let output = psql::run(&clusters.new, &script.replacen("\nCOMMIT;\n", client, 1)).await;
    assert!(matches!(&output.lines[..], [line] if line.contains(WRITTEN)), "{output:#?}");
    assert_eq!(rows(&connect(&clusters.new).await, "table n").await, ["1|first|1"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn replay_ignores_the_settings_of_a_database_and_notices_a_swap_of_databases() {
    const DEFAULTS: [(&str, &str); 3] =
        [("standard_conforming_strings", "off"), ("array_nulls", "off"), ("xmloption", "document")];
    let setup = ["live", "stage", "odd"].map(|name| format!("create database {name}"));
    let Clusters { mut old, mut new, .. } = Clusters::start(Timing::Prompt, &setup).await;
    new.restart();
    for name in ["live", "stage"] {
        rows(&psql::connect_to(&old, name).await, &format!("create table t as select '{name}'"))
            .await;
    }
    catch_up(&old, &new).await;
    new.kill();
    rows(&psql::connect_to(&old, "live").await, "drop table t").await;
    let lost = r"create table t (a text[], x xml, path text default 'C:\new\');
                 insert into t values ('{NULL}', 'a<b/>')";
    rows(&psql::connect_to(&old, "odd").await, lost).await;
    let (script, _) = global::export(&mut old, &mut new);

    run(&new, "alter database live rename to retired").await;
    run(&new, "alter database stage rename to live").await;
    for (name, value) in DEFAULTS {
        run(&new, &format!("alter database odd set {name} = {value}")).await;
    }
    let output = psql::run(&new, &script).await;
    let reason = "database live was dropped or renamed";
    assert!(matches!(&output.lines[..], [line] if line.contains(reason)), "{output:#?}");
    assert_eq!(rows(&psql::connect_to(&new, "live").await, "table t").await, ["stage"]);
    let query = "insert into t default values; select a[1] is null, x, path from t order by a";
    let found = rows(&psql::connect_to(&new, "odd").await, query).await;
    assert_eq!(found, [r"t|a<b/>|C:\new\", r"t||C:\new\"]);
}
