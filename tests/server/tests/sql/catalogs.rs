//! Tests the system catalogs, and the functions that report on the contents of a table, such as
//! `pgstattuple`.

use tests::connect::{connect, failure, rows};
use tests::{Options, Server};

/// SQL that creates one object of each kind that has its own system catalog.
const OBJECTS: &str = "create extension hstore;
    create role reader login password 'secret'; create role team; grant team to reader;
    alter role reader set work_mem = '8MB'; comment on role reader is 'reads';
    alter default privileges grant select on tables to reader;
    create type mood as enum ('sad', 'glad'); create type pair as (a int, b text);
    create type span as range (subtype = float8); create domain positive as int default 1 check (value > 0);
    create collation numbers (provider = icu, locale = 'en-u-kn');
    create table item (id int generated always as identity primary key, code varchar(9) unique default 'x',
        m mood, n positive, parent int references item, twice int generated always as (id * 2) stored, check (id > 0));
    create index on item (lower(code)) where m = 'sad'; comment on column item.code is 'code';
    insert into item (code, m) select g, 'sad' from generate_series(1, 20) g;
    create statistics item_pairs on m, n from item; analyze item;
    create table event (day int) partition by range (day); create table early partition of event for values from (0) to (9);
    create view items as select id from item; create materialized view kept as select 1 as one;
    create function touch() returns trigger language plpgsql as 'begin return new; end';
    create trigger touch before update of code on item for each row when (new.id > 0) execute function touch();
    create function plus(a int, b int = 1) returns int return a + b;
    create operator ### (leftarg = int, rightarg = int, function = plus);
    create aggregate total(int) (sfunc = plus, stype = int, initcond = '0');
    create function mood_of(int) returns mood return 'sad'::mood; create cast (int as mood) with function mood_of;
    create text search configuration own (copy = english);
    alter table item enable row level security; create policy own on item to reader using (id > 0);
    grant select (id), update on item to reader;
    prepare ready(int) as select $1; declare open cursor with hold for select 1; select pg_advisory_lock(1)";

/// Generates a query for each system relation, with all columns except those of pseudo-types.
const RELATIONS: &str =
    "select format('select %s from %s', string_agg(quote_ident(attname), ', '), attrelid::regclass)
    from pg_attribute join pg_class c on c.oid = attrelid join pg_type t on t.oid = atttypid
    where relnamespace::regnamespace::text in ('pg_catalog', 'information_schema', 'sys')
      and relkind in ('r', 'v') and attnum > 0 and typtype <> 'p' group by attrelid";

/// Reading every system relation is enough to check the types, because the row encoder refuses a
/// value that is not of its column's type.
#[tokio::test]
async fn catalog_values_have_the_types_of_their_columns() {
    let server = Server::start(Options::default());
    let client = connect(&server).await;
    client.batch_execute(OBJECTS).await.expect("the objects are created");
    let queries = rows(&client, RELATIONS).await;
    assert!(queries.len() > 150, "{}", queries.len());
    let mut wrong = Vec::new();
    for query in queries {
        let stored =
            client.batch_execute(&format!("begin; create temp table copy as {query}")).await;
        wrong.extend(stored.err().map(|error| format!("{query}: {error:?}")));
        client.batch_execute("rollback").await.expect("rolls back");
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[tokio::test]
async fn pgstattuple_counts_live_rows_and_entries() {
    let server = Server::start(Options::default());
    let client = connect(&server).await;
    let tables = "create table t (id int primary key, body text); create index some_ids on t (id) where id > 90;
        insert into t select g, repeat('x', 100) from generate_series(1, 100) g; delete from t where id <= 20;
        create view v as table t; create table empty (id int); create role plain";
    client.batch_execute(tables).await.expect("the tables are created");
    assert_eq!(failure(&client, "select pgstattuple('t')").await, "42883");
    let untrusted = "grant create on database postgres to plain; set local role plain; create extension pgstattuple";
    assert_eq!(failure(&client, untrusted).await, "42501");
    client
        .batch_execute("create extension pgstattuple with schema public")
        .await
        .expect("available");
    let exact = "select tuple_count, table_len = pg_relation_size('t'), tuple_len between 8000 and table_len - 1,
        tuple_percent = round(100.0 * tuple_len / table_len, 2), num_nulls(dead_tuple_count, free_space)
        from public.pgstattuple('t')";
    assert_eq!(rows(&client, exact).await, ["80|t|t|t|2"]);
    let others =
        "select (pgstattuple('some_ids')).tuple_count, (pgstattuple('empty')).tuple_percent,
        scanned_percent, approx_tuple_count from pgstattuple_approx('t')";
    assert_eq!(rows(&client, others).await, ["10|0|100|80"]);
    assert_eq!(failure(&client, "select pgstattuple('v')").await, "0A000");
    assert_eq!(failure(&client, "set local role plain; select pgstattuple('t')").await, "42501");
    let granted = "grant pg_stat_scan_tables to plain; set role plain; select tuple_count from pgstattuple('t')";
    assert_eq!(rows(&client, granted).await, ["80"]);
}

#[tokio::test]
async fn partition_constraint_respects_minvalue_and_maxvalue_in_later_columns() {
    let server = Server::start(Options::default());
    let client = connect(&server).await;
    let create = "create table p (a int, b int) partition by range (a, b);
        create table open partition of p for values from (1, maxvalue) to (5, minvalue);
        create table closed partition of p for values from (5, minvalue) to (9, maxvalue)";
    client.batch_execute(create).await.expect("created");
    for (table, bounds) in [("open", "(a > 1) AND (a < 5)"), ("closed", "(a >= 5) AND (a <= 9)")] {
        let sql = format!("select pg_get_partition_constraintdef('{table}'::regclass)");
        let expected = format!("((a IS NOT NULL) AND (b IS NOT NULL) AND {bounds})");
        assert_eq!(rows(&client, &sql).await, [expected]);
    }
}

#[tokio::test]
async fn composite_input_accepts_many_parentheses_in_a_text_field() {
    let server = Server::start(Options::default());
    let client = connect(&server).await;
    client.batch_execute("create type note as (id int, body text)").await.expect("created");
    let sql = "select length((row(1, repeat('(', 5000))::note::text::note).body)";
    assert_eq!(rows(&client, sql).await, ["5000"]);
}
