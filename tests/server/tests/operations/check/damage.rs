//! Tests that `quorate check` finds each kind of damage, and that the repairs that it suggests
//! work.

use serde_json::Value;
use tests::command::{self, assert_intact, check};
use tests::connect::{config, connect, connect_as, rows};
use tests::{Options, Server, golden};

fn text(value: &Value) -> &str {
    value.as_str().expect("a string")
}

fn problems(report: &Value) -> &[Value] {
    report["problems"].as_array().expect("a list")
}

fn summary(report: &Value) -> Vec<String> {
    let line =
        |one: &Value| format!("{}: {} {}", text(&one["object"]), text(&one["kind"]), one["count"]);
    let mut lines: Vec<String> = problems(report).iter().map(line).collect();
    lines.sort();
    lines
}

#[tokio::test]
async fn integrity_check_helps_repair_damage_left_by_the_first_release() {
    let server = golden::open("format-3-damage", Options::default());
    let report = check(&server, &[]);
    let mut found = summary(&report);
    let without_schema = found.iter().position(|line| line.starts_with("table lost_schema_"));
    let without_schema =
        found.remove(without_schema.expect("the table without a schema is reported"));
    let expected = [
        "constraint child_parent_fkey on public.child: foreign_key_violation 1",
        "constraint halves_a_b_fkey on public.halves: foreign_key_violation 1",
        "index public.by_v: orphan_index_entry 1",
        "index public.by_v: stale_index_entry 1",
        "table public.logged: broken_reference 1",
        "trigger log on public.logged: broken_reference 1",
        "view public.shown: broken_reference 2",
    ];
    assert_eq!(found, expected, "{report:#}");
    let printed = command::run(&server.data_directory(), &["check"]);
    let orphan = "entries without a row: 1\n  row (id)=(6)\n  repair: REINDEX INDEX public.by_v\n";
    assert!(printed.stdout.contains(orphan) && printed.stderr.contains("checking"), "{printed:?}");

    let client = connect(&server).await;
    for repair in problems(&report).iter().map(|problem| text(&problem["repair"])) {
        if repair.starts_with(char::is_uppercase) {
            rows(&client, repair).await;
        }
    }
    rows(&client, "delete from child; delete from halves").await;
    let restored = check(&server, &["--restore-missing"]);
    assert_eq!(restored["restored"].as_array().map(Vec::len), Some(2), "{restored:#}");
    assert_intact(&server);
    let (query, _) = without_schema.split_once(':').expect("TABLE and a name come first");
    assert_eq!(rows(&client, query).await, ["kept"]);
}

/// Corrupts indexes and constraints by replacing an IMMUTABLE function that they use, which is
/// possible in PostgreSQL too. Afterwards f(2) returns 1.
const DAMAGE: [&str; 2] = [
    r#"create extension vector;
    create function f(int) returns int immutable language plpgsql as 'begin return $1; end';
    create table t (id int primary key, e vector(1), constraint same check (f(id) = id),
        constraint apart exclude using gist (int4range(f(id) * 10, id * 10 + 5) with &&));
    insert into t values (1, '[1]'), (2, '[2]'), (3, '[3]');
    alter table t add constraint unproven check (id > 9) not valid;
    create index "Plain" on t (f(id));
    create unique index once on t (f(id));
    create index partial on t (id) where f(id) = 1;
    create index inverted on t using gin ((array[f(id), 7]));
    create index near on t using ivfflat (e) with (lists = 2) where f(id) > 1;
    create index failing on t ((1 / (f(id) - id + 1)));
    create index intact on t (id);
    create table p (id int) partition by list (f(id));
    create table p2 partition of p for values in (2);
    insert into p values (2)"#,
    "create or replace function f(int) returns int immutable language plpgsql as
        'begin return case $1 when 2 then 1 else $1 end; end'",
];

/// The damage is in a second database, which `quorate check` must examine by default.
#[tokio::test]
async fn integrity_check_covers_every_kind_of_index_and_constraint() {
    let server = Server::start(Options::secure().with(&["--qp-isolation", "process"]));
    rows(&connect(&server).await, "create database other").await;
    let client = connect_as(&server, config(&server).dbname("other")).await.expect("connected");
    rows(&client, DAMAGE[0]).await;
    assert_eq!(assert_intact(&server)["skipped"][0]["object"], "constraint unproven on public.t");
    rows(&client, DAMAGE[1]).await;
    let expected = [
        "constraint apart on public.t: exclusion_violation 1",
        "constraint same on public.t: check_violation 1",
        "index public.\"Plain\": missing_index_entry 1",
        "index public.\"Plain\": stale_index_entry 1",
        "index public.apart: missing_index_entry 1",
        "index public.apart: stale_index_entry 1",
        "index public.failing: expression_error 1",
        "index public.inverted: missing_index_entry 1",
        "index public.inverted: stale_index_entry 1",
        "index public.near: stale_index_entry 1",
        "index public.once: stale_index_entry 1",
        "index public.once: unique_violation 1",
        "index public.partial: missing_index_entry 1",
        "table public.p2: partition_violation 1",
    ];
    for arguments in [&[][..], &["--snapshot-age", "0s"], &["--database", "other"]] {
        assert_eq!(summary(&check(&server, arguments)), expected, "{arguments:?}");
    }
    assert_eq!(summary(&check(&server, &["--table", "public.p"])), expected[13..]);
    assert_eq!(check(&server, &["--database", "postgres"])["ok"], true);
    for flag in ["--database", "--table"] {
        assert_eq!(
            command::run(&server.data_directory(), &["check", flag, "nosuch"]).code,
            Some(2)
        );
    }
}

#[tokio::test]
async fn integrity_check_evaluates_expressions_as_the_table_owner() {
    let server = Server::start(Options::default());
    let setup = "create role tenant; create schema own authorization tenant; set role tenant;
        create function own.who(int) returns text immutable language plpgsql as 'begin return current_user; end';
        create table own.t (id int check (own.who(id) = 'tenant'));
        create index on own.t (own.who(id)); insert into own.t values (1)";
    rows(&connect(&server).await, setup).await;
    assert_eq!(assert_intact(&server)["checked"]["index_entries"], 1);
}

#[tokio::test]
async fn integrity_check_covers_nested_domain_constraints() {
    let server = Server::start(Options::default());
    let client = connect(&server).await;
    let setup = "create function f(int) returns int immutable language plpgsql as
            'begin return $1; end';
        create domain d as int constraint same check (f(value) = value);
        create domain derived as d;
        create domain required as int not null;
        create type pair as (n int, many d[]);
        create type drange as range (subtype = d);
        create table t (plain d, derived derived, list d[], pairs pair[], span drange,
            spans dmultirange, required required default 1);
        insert into t values (1, 1, '{1}', array[(2, '{1}')::pair], '[1,)', '{[1,3)}'),
            (2, 2, '{2,2}', array[(1, '{1,2}')::pair], '[1,2]', '{[0,1),[2,3)}'),
            (null, null, '{null}', '{null}', 'empty', '{}');
        alter domain d add constraint unproven check (value > 9) not valid";
    rows(&client, setup).await;
    assert_intact(&server);
    // As in PostgreSQL, an empty subquery yields a NULL that already has the domain's type, so this
    // insert bypasses the domain's constraints.
    rows(&client, "insert into t (required) values ((select required from t where false))").await;
    rows(&client, DAMAGE[1]).await;
    let violation = |column| {
        format!("constraint same of domain public.d in column public.t.{column}: check_violation 1")
    };
    let mut expected =
        ["derived", "list", "pairs", "plain", "span", "spans"].map(violation).to_vec();
    expected
        .push("domain public.required in column public.t.required: not_null_violation 1".into());
    assert_eq!(summary(&check(&server, &[])), expected);
    rows(&client, "delete from t where plain = 2 or required is null").await;
    assert_intact(&server);
}
