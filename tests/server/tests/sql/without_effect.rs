//! Tests statements whose effect Quorate does not fully implement. Quorate accepts such a statement
//! if the missing effect is harmless, and refuses it otherwise.

use tests::connect::{connect, failure, rows};
use tests::{Options, Server};

use crate::cases::{Case, check_cases};

#[tokio::test]
async fn unsupported_locale_is_rejected_only_where_it_affects_results() {
    let server = Server::start(Options::default());
    let client = connect(&server).await;
    for (setting, dependent) in [
        ("lc_time", &["to_char(now(), 'TMMonth')", "to_date('Mai', 'TMMon')"][..]),
        ("lc_numeric", &["to_char(1.5, '9D9')", "to_number('1.000', '9G999')"]),
        ("lc_monetary", &["to_char(1, 'L9')", "'1'::money > 0::money", "array[1::money]::text"]),
    ] {
        rows(&client, &format!("set {setting} = 'de_DE.UTF-8'")).await;
        let plain = "select to_char(date '2024-05-01', 'FMMonth \"TMDay\"'), to_char(1.5, 'FM9.9')";
        assert_eq!(rows(&client, plain).await, ["May TMDay|1.5"]);
        for expression in dependent {
            assert_eq!(failure(&client, &format!("select {expression}")).await, "0A000");
        }
        rows(&client, &format!("reset {setting}; select {}", dependent[0])).await;
    }
}

#[tokio::test]
async fn privileges_of_catalogs_and_built_in_types_cannot_be_revoked() {
    let server = Server::start(Options::default());
    let client = connect(&server).await;
    rows(&client, "create role guest").await;
    for privilege in [
        "select on pg_stat_activity",
        "select (rolname) on pg_roles",
        "all on all tables in schema information_schema",
        "usage on type int4",
    ] {
        assert_eq!(failure(&client, &format!("revoke {privilege} from public")).await, "0A000");
        rows(&client, &format!("revoke {privilege} from guest; grant {privilege} to guest")).await;
    }
    rows(&client, "revoke all on pg_authid from public; revoke insert on pg_class from public")
        .await;
}

#[tokio::test]
async fn some_harmless_statements_are_accepted_although_postgresql_refuses_them() {
    let server = Server::start(Options::default());
    let client = connect(&server).await;
    rows(&client, "create role guest; set role guest; checkpoint; reset role").await;
    let function = "create function f(b boolean) returns int language plpgsql as 'declare n int := b; begin return n; end'";
    assert_eq!(rows(&client, &format!("{function}; select f(true), f(false)")).await, ["1|0"]);
    assert_eq!(failure(&client, "do 'declare n int := ''x''::text; begin end'").await, "22P02");
    let copy = "copy (select 1 n) to stdout (format csv, format csv, force_null (n), default 'x')";
    let lines = client.copy_out(copy).await.expect("the options have no effect");
    let lines: Vec<_> = futures::TryStreamExt::try_collect(lines).await.expect("one row");
    assert_eq!(lines.concat(), b"1\n");
    assert_eq!(
        failure(&client, "copy (select 1) to stdout (format csv, format text)").await,
        "42601"
    );
}

/// PostgreSQL 18 gives the same answers, except that it refuses the last TRUNCATE.
#[rustfmt::skip]
const WITH_EFFECT: &[Case] = &[
    ("select bool_and(id > before and uuid_extract_version(id) = 7) from (select id, lag(id) over (order by n) as before
        from (select n, uuidv7() as id from generate_series(1, 3000) n offset 0) made) pairs", "t"),
    ("select uuid_extract_timestamp(uuidv7('-1 day')) between now() - interval '25h' and now() - interval '23h'", "t"),
    (r#"select jsonb_path_query('"2024-05-01T10:00:00.5Z"', '$.datetime()')"#, r#""2024-05-01T10:00:00.5+00:00""#),
    (r#"select jsonb_path_query('"2024-05-01Z"', '$.datetime()')"#, "ERROR 22031"),
    ("create collation folded (provider = icu, locale = 'und-u-ks-level2', deterministic = false)", ""),
    ("create table login (name text unique); create unique index on login (name collate folded)", ""),
    ("insert into login values ('ann')", ""),
    ("insert into login values ('ANN') on conflict (name collate folded) do nothing", ""),
    (r#"insert into login values ('ANN') on conflict (name collate "default") do nothing"#, "ERROR 23505"),
    ("insert into login values ('ANN') on conflict (name collate missing) do nothing", "ERROR 42704"),
    ("create extension citext", ""),
    ("select castcontext from pg_cast where castsource = 'citext'::regtype and casttarget = 'text'::regtype", "i"),
    ("set xmloption = document", ""),
    (r#"select length('<?xml version="1.0"?><!DOCTYPE a [<!ENTITY b "]>">]><a c=">"><![CDATA[<]]><d/></a><!-- -->'::xml::text) > 0"#, "t"),
    ("select '<a/><b/>'::xml", "ERROR 2200M"),
    ("select value::xml from (values ('text')) given (value)", "ERROR 2200M"),
    ("reset xmloption; select '<a/><b/>'::xml", "<a/><b/>"),
    ("create table visit (name text references login (name) initially deferred)", ""),
    ("insert into visit values ('nobody'); truncate visit", "ERROR 55006"),
    ("insert into visit values ('ann'); truncate visit", ""),
];

#[tokio::test]
async fn clauses_and_settings_that_can_change_a_result_take_effect() {
    let server = Server::start(Options::default());
    check_cases(&connect(&server).await, WITH_EFFECT).await;
}
