//! `AS OF SYSTEM TIME` reads and stale reads need each privilege both then and now.

use tests::connect::{connect, failure, rows};
use tests::{Options, Server};

use super::{log_in, run, value};

const SETUP: &str = "
    drop schema if exists hr cascade; create schema hr; grant usage on schema hr to public;
    create table hr.pay as select 'secret' as s, 1 as id; create view hr.v as select s from hr.pay;
    create function hr.invoked() returns text language sql as 'select s from hr.pay';
    create function hr.defined() returns text security definer language sql as 'select s from hr.pay';
    grant select on hr.pay, hr.v to staff; grant staff to visitor";

#[tokio::test(flavor = "multi_thread")]
async fn all_revocations_apply_to_historical_reads() {
    let server = Server::start(Options::default());
    let admin = connect(&server).await;
    run(&admin, "create role staff; create role visitor login").await;
    let visitor = log_in(&server, "visitor", "postgres").await.expect("may log in");
    let (table, revoke) = ("select s from hr.pay", "revoke select on hr.pay from staff");
    for (query, change) in [
        (table, "revoke usage on schema hr from public"),
        (table, "revoke staff from visitor"),
        (table, "revoke select on hr.pay from staff; grant select (id) on hr.pay to staff"),
        (table, "revoke select on hr.pay from staff; drop table hr.pay cascade"),
        (
            table,
            "alter table hr.pay enable row level security; create policy p on hr.pay using (id = 2)",
        ),
        ("select hr.invoked()", revoke),
        ("explain analyze select s from hr.pay", revoke),
        ("select hr.defined()", "revoke execute on function hr.defined from public"),
        ("select s from hr.v", "create or replace view hr.v as select 'masked' as s"),
    ] {
        run(&admin, SETUP).await;
        let begin = format!(
            "begin as of system time '{}'",
            value(&admin, "select clock_timestamp()").await
        );
        run(&admin, "alter table hr.pay add column later int").await;
        run(&visitor, &format!("{begin}; {query}")).await;
        run(&admin, change).await;
        assert_eq!(failure(&visitor, query).await, "42501", "in an open transaction: {change}");
        run(&visitor, &format!("rollback; {begin}")).await;
        assert_eq!(failure(&visitor, query).await, "42501", "{change}");
        run(&visitor, "rollback").await;
        assert_eq!(value(&admin, &format!("{begin}; {table}; commit")).await, "secret");
    }

    run(&admin, SETUP).await;
    let past = format!("as of system time '{}'", value(&admin, "select clock_timestamp()").await);
    run(&admin, "revoke staff from visitor").await;
    let set_role = format!("begin {past}; select 1; set role staff");
    assert_eq!(failure(&visitor, &set_role).await, "42501");
}

/// The role `visitor` can read nothing here, and is not a member of `staff`.
const CLOSED: &str = "
    drop schema if exists hr cascade; create schema hr; grant usage on schema hr to public;
    revoke staff, pg_read_all_data from visitor; alter role visitor nobypassrls;
    create table hr.pay as select 'secret' as s, 1 as id; create view hr.v as select s from hr.pay;
    create function hr.invoked() returns text language sql as 'select s from hr.pay';
    create function hr.defined() returns text security definer language sql as 'select s from hr.pay';
    revoke execute on function hr.defined from public; grant select on hr.pay to staff";
const TABLE: &str = "select s from hr.pay";
const GRANT: &str = "grant select on hr.pay to visitor";
const FILTERED: &str =
    "grant select on hr.pay to visitor; alter table hr.pay enable row level security;
    create policy p on hr.pay to staff using (true)";

/// A state in which `visitor` cannot read the secret, a change that lets it, and its query.
#[rustfmt::skip]
const GAINS: [(&str, &str, &str); 15] = [
    ("", GRANT, TABLE),
    ("", GRANT, "select hr.invoked()"),
    ("", GRANT, "declare c cursor for table hr.pay; fetch c"),
    ("", GRANT, "explain analyze select from hr.pay where s = 'secret'"),
    ("grant select (id) on hr.pay to visitor", GRANT, TABLE),
    ("", "grant staff to visitor", TABLE),
    ("", "grant pg_read_all_data to visitor", TABLE),
    ("", "alter table hr.pay owner to visitor", TABLE),
    ("", "grant select on hr.v to visitor", "select s from hr.v"),
    ("", "grant execute on function hr.defined to visitor", "select hr.defined()"),
    ("", "grant staff to visitor", "set local role staff; select s from hr.pay"),
    ("revoke usage on schema hr from public; grant select on hr.pay to public", "grant usage on schema hr to visitor", TABLE),
    (FILTERED, "alter role visitor bypassrls", TABLE),
    (FILTERED, "alter table hr.pay disable row level security", TABLE),
    (FILTERED, "grant staff to visitor", TABLE),
];

/// A value is erased, and only then does a role get access.
#[tokio::test(flavor = "multi_thread")]
async fn new_reader_cannot_read_what_was_erased_before_its_grant() {
    let server = Server::start(Options::default());
    let admin = connect(&server).await;
    run(&admin, "create role staff; create role visitor login").await;
    let log_in = async || log_in(&server, "visitor", "postgres").await.expect("may log in");
    let (visitor, open, stale) = (log_in().await, log_in().await, log_in().await);
    run(&stale, "set quorate.max_staleness = '1min'").await;
    let repeatable = "begin isolation level repeatable read";
    for (before, gain, query) in GAINS {
        run(&admin, &format!("{CLOSED}; {before}")).await;
        let then = value(&admin, "select clock_timestamp()").await;
        let snapshot = value(&open, &format!("{repeatable}; select pg_export_snapshot()")).await;
        run(&stale, "begin read only; select 1").await;
        run(&admin, &format!("update hr.pay set s = 'masked'; {gain}")).await;
        // This also caches the query's plan.
        run(&visitor, &format!("begin; {query}; commit")).await;
        let imported = format!("{repeatable}; set transaction snapshot '{snapshot}'");
        for begin in [format!("begin as of system time '{then}'"), imported] {
            let state = failure(&visitor, &format!("{begin}; {query}")).await;
            assert_eq!(state, "42501", "{begin}; {query} after {gain}");
            run(&visitor, "rollback").await;
        }
        assert_eq!(failure(&open, query).await, "40001", "{query} after {gain}");
        let expected = if before == FILTERED { "40001" } else { "42501" };
        assert_eq!(failure(&stale, query).await, expected, "{query} after {gain}");
        run(&open, "rollback").await;
        run(&stale, "rollback").await;
    }

    // Other ways to the rows: a role that was set earlier, its temporary view, and statistics.
    run(&admin, &format!("{CLOSED}; analyze hr.pay; grant select on hr.v to visitor")).await;
    let past = format!("as of system time '{}'", value(&admin, "select clock_timestamp()").await);
    run(&admin, "grant staff to visitor").await;
    let view = "create temp view copied as table hr.pay; grant select on copied to visitor";
    run(&visitor, &format!("set role staff; {view}")).await;
    assert_eq!(failure(&visitor, &format!("{TABLE} {past}")).await, "42501");
    run(&visitor, "reset role").await;
    assert_eq!(failure(&visitor, &format!("select s from copied {past}")).await, "42501");
    assert_eq!(failure(&visitor, &format!("copy ({TABLE} {past}) to stdout")).await, "42501");
    let statistics = |time| format!("select count(*) from pg_stats {time} where tablename = 'pay'");
    assert_eq!(value(&visitor, &statistics("")).await, "2");
    assert_eq!(value(&visitor, &statistics(&past)).await, "0");

    // A reader keeps the past while it keeps its privilege, by whatever grant.
    let past = format!("as of system time '{}'", value(&admin, "select clock_timestamp()").await);
    let changes = "revoke staff from visitor; grant select (s) on hr.pay to visitor;
        update hr.pay set s = 'masked'; alter table hr.pay rename to wage";
    run(&admin, changes).await;
    assert_eq!(value(&visitor, &format!("{TABLE} {past}")).await, "secret");
}

/// The row moves to another tenant, which no catalog shows.
#[tokio::test(flavor = "multi_thread")]
async fn filtered_rows_can_be_read_with_bounded_staleness_but_not_at_a_chosen_time() {
    let server = Server::start(Options::default());
    let admin = connect(&server).await;
    let objects = "create role visitor login;
        create table note as select 'secret' as s, 'visitor'::name as tenant;
        create view own with (security_barrier) as select s from note where tenant = current_user;
        alter table note enable row level security; create policy p on note using (tenant = current_user);
        grant select on note, own to visitor";
    run(&admin, objects).await;
    let visitor = log_in(&server, "visitor", "postgres").await.expect("may log in");
    run(&visitor, "set quorate.max_staleness = '1min'").await;
    let queries = ["select s from note", "select s from own"];
    for query in queries {
        assert_eq!(value(&visitor, query).await, "secret");
    }
    let past = format!("as of system time '{}'", value(&admin, "select clock_timestamp()").await);
    run(&admin, "update note set tenant = 'other'").await;
    for query in queries {
        assert_eq!(failure(&visitor, &format!("{query} {past}")).await, "42501", "{query}");
        assert!(rows(&visitor, query).await.is_empty());
    }
    assert_eq!(value(&admin, &format!("select s from note {past}")).await, "secret");
}

/// Creates the table `staff`, and views, functions and a policy that expose its rows. Each path to
/// the rows depends on the view `listed` or on the function `is_listed`.
pub(super) const LAYERS: &str = "
    drop schema if exists hr cascade; create schema hr; grant usage on schema hr to public;
    set search_path = hr;
    create table staff (name text, is_public bool);
    insert into staff values ('open', true), ('hidden', false);
    create view listed as select name from staff;
    create view middle as select name from listed;
    create view directory as select name from middle;
    create function is_listed(bool) returns bool language sql as 'select true';
    create function passes(bool) returns bool language plpgsql as 'begin return hr.is_listed($1); end';
    create view filtered as select name from staff where is_listed(is_public);
    create view filtered_deeper as select name from staff where passes(is_public);
    create table guarded as select * from staff;
    alter table guarded enable row level security;
    create policy p on guarded using (passes(is_public));
    create function names() returns setof text security definer language sql
        as 'select name from hr.listed';
    create function checked_names() returns setof text security definer language sql
        as 'select name from hr.staff where hr.is_listed(is_public)';
    revoke execute on function names, checked_names from public";

const TIGHTEN_VIEW: &str =
    "create or replace view listed as select name from staff where is_public";
const TIGHTEN_FUNCTION: &str =
    "create or replace function is_listed(bool) returns bool language sql as 'select $1'";

/// Each entry is a query over [`LAYERS`], and a DDL change after which that query returns only the
/// row `open`.
pub(super) const TIGHTENED: [(&str, &str); 8] = [
    ("select name from hr.directory", TIGHTEN_VIEW),
    ("select hr.names()", TIGHTEN_VIEW),
    (
        "select hr.names()",
        "drop view listed cascade; create view listed as select name from staff where is_public",
    ),
    (
        "select hr.names()",
        "alter view listed rename to everybody;
         create view listed as select name from staff where is_public",
    ),
    ("select name from hr.filtered", TIGHTEN_FUNCTION),
    ("select name from hr.filtered_deeper", TIGHTEN_FUNCTION),
    ("select name from hr.guarded", TIGHTEN_FUNCTION),
    ("select hr.checked_names()", TIGHTEN_FUNCTION),
];

pub(super) const GRANT_LAYERS: &str = "
    grant select on all tables in schema hr to visitor; revoke select on staff from visitor;
    do $$ begin
        if to_regclass('everybody') is not null then revoke select on everybody from visitor; end if;
    end $$;
    grant execute on function names, checked_names to visitor";

/// A definition that a query depends on is made stricter. A role that had access all
/// along must not be able to use a historical read to see rows through the earlier definition.
#[tokio::test(flavor = "multi_thread")]
async fn historical_read_cannot_bypass_a_tightened_nested_definition() {
    let server = Server::start(Options::default());
    let admin = connect(&server).await;
    run(&admin, "create role visitor login").await;
    let visitor = log_in(&server, "visitor", "postgres").await.expect("may log in");
    for (query, change) in TIGHTENED {
        run(&admin, &format!("{LAYERS}; {GRANT_LAYERS}")).await;
        let then = value(&admin, "select clock_timestamp()").await;
        let past = format!("begin as of system time '{then}'; {query}");
        run(&admin, &format!("{change}; {GRANT_LAYERS}")).await;
        assert_eq!(rows(&visitor, query).await, ["open"], "{query} after {change}");
        assert_eq!(failure(&visitor, &past).await, "42501", "{query} after {change}");
        run(&visitor, "rollback").await;
        assert_eq!(rows(&admin, &format!("{past}; commit")).await.len(), 2, "{query}");
    }

    // The next case changes the function `is_listed`. In a historical read, a view that does not
    // depend on `is_listed` stays readable. `is_listed` itself stays callable, because it is
    // SECURITY INVOKER.
    run(&admin, &format!("{LAYERS}; {GRANT_LAYERS}")).await;
    let then = value(&admin, "select clock_timestamp()").await;
    run(&admin, TIGHTEN_FUNCTION).await;
    run(&visitor, &format!("begin as of system time '{then}'")).await;
    assert_eq!(value(&visitor, "select count(*) from hr.directory").await, "2");
    assert_eq!(value(&visitor, "select hr.is_listed(false)").await, "t");
}

pub(super) async fn assert_stale_read_on_another_node_sees_an_acknowledged_revoke(
    servers: &[Server],
) {
    let admin = connect(&servers[0]).await;
    run(&admin, "create table t (a int); create role visitor login").await;
    for server in &servers[1..] {
        let visitor = log_in(server, "visitor", "postgres").await.expect("may log in");
        run(&visitor, "set quorate.max_staleness = '1min'").await;
        for _ in 0..10 {
            run(&admin, "grant select on t to visitor").await;
            run(&visitor, "select * from t").await;
            run(&admin, "revoke select on t from visitor").await;
            assert_eq!(failure(&visitor, "select * from t").await, "42501");
        }
    }
}
