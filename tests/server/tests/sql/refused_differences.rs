//! Statements that are refused because they would store or return other values than in PostgreSQL,
//! beside similar ones that work.

use tests::connect::connect;
use tests::{Options, Server};

use crate::cases::{Case, check_cases};

const REFUSED: &str = "ERROR 0A000";

async fn check(cases: &[Case]) {
    let server = Server::start(Options::default());
    check_cases(&connect(&server).await, cases).await;
}

#[tokio::test]
async fn records_with_different_field_names_are_not_converted_to_json() {
    check(&[
        ("create view a as select 1 a; create view b as select 2 b", ""),
        ("select to_json(r) from (select s r from (table a) s union all select s from (table b) s) u", REFUSED),
        ("select to_jsonb(case when a > 1 then x else y end) from (table a) x, (table b) y", REFUSED),
        ("select to_json(array[x, y]) from (table a) x, (table b) y", REFUSED),
        ("select to_json(array[x] || y) from (table a) x, (table b) y", REFUSED),
        ("select to_json(array_prepend(x, array[y])) from (table a) x, (table b) y", REFUSED),
        ("select to_json(array[x] || array[y]) from (table a) x, (table b) y", REFUSED),
        ("select coalesce(x, y), array[x, y] from (table a) x, (table b) y", r#"(1)|{(1),(2)}"#),
        ("select to_json(array[null, x, y]) from (table a) x, (table a) y", r#"[null,{"a":1},{"a":1}]"#),
        ("select to_json(case when a = 1 then row(1) else row(1, 2) end) from a", r#"{"f1":1}"#),
        (
            "with recursive r (n, v) as (select 1, x from (table a) x
               union all select 2, y from r, (table b) y where n = 1)
             select to_json(v) from r",
            REFUSED,
        ),
        (
            "with recursive r (n, v, j) as (select 1, x, null::json from (table a) x
               union all select n + 1, y, to_json(v) from r, (table b) y where n < 3)
             select j from r",
            REFUSED,
        ),
    ])
    .await;
}

#[tokio::test]
async fn keys_do_not_depend_on_trailing_blanks() {
    check(&[
        ("create domain code as bpchar; create type tagged as (c code)", ""),
        ("create table t (c code primary key)", REFUSED),
        ("create table t (c tagged[] unique)", REFUSED),
        ("create table t (c code) partition by list (c)", REFUSED),
        ("create table hashed (c code) partition by hash (c)", ""),
        ("create table words (k bpchar) partition by list (k)", ""),
        ("create table listed partition of words for values in ('a')", ""),
        ("create table others partition of words default", ""),
        ("insert into words values ('a'), ('b ')", ""),
        ("insert into words values ('a ')", REFUSED),
        ("create table spans (k bpchar) partition by range (k)", ""),
        ("create table span partition of spans for values from ('a') to ('m ')", ""),
        ("insert into spans values ('a '), ('l')", ""),
        ("insert into spans values ('m')", REFUSED),
    ])
    .await;
}
