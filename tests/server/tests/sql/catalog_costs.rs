//! Tests that introspection and DDL on one table cost the same in a large schema as in a small one,
//! and that reading a catalog by key, or a size from statistics, gives the right answer.

use tests::connect::{config, connect, connect_as, rows};
use tests::server::metric;
use tests::{Options, Server};
use tokio_postgres::Client;

use crate::cases::check_cases;

/// Statements about the table `t7`, in the shapes that ORMs, JDBC and psql send.
const ABOUT_ONE_TABLE: &[&str] = &[
    "select p.relname, a.attname, b.attname from pg_constraint c join pg_class t on c.conrelid = t.oid
     join pg_class p on c.confrelid = p.oid join pg_attribute a on a.attnum = c.conkey[1] and a.attrelid = t.oid
     join pg_attribute b on b.attnum = c.confkey[1] and b.attrelid = p.oid where c.contype = 'f' and t.relname = 't7'",
    "select a.attname, pg_get_expr(d.adbin, d.adrelid), co.collname, col_description(a.attrelid, a.attnum)
     from pg_attribute a left join pg_attrdef d on a.attrelid = d.adrelid and a.attnum = d.adnum
     left join pg_collation co on a.attcollation = co.oid join pg_type t on a.atttypid = t.oid
     join pg_class c on a.attrelid = c.oid join pg_namespace n on c.relnamespace = n.oid
     where c.relname like 't7' and n.nspname like 'public' and pg_table_is_visible(c.oid)",
    "select c2.relname, am.amname, a.attname, pg_get_indexdef(i.indexrelid)
     from (select * from pg_index, unnest(indkey) with ordinality k(key, n)) i
     left join pg_class c on i.indrelid = c.oid left join pg_class c2 on i.indexrelid = c2.oid
     left join pg_am am on c2.relam = am.oid left join pg_attribute a on a.attrelid = c.oid and a.attnum = i.key
     where c.relname in ('t7', 't8')",
    "select c.oid, obj_description(c.oid, 'pg_class') from pg_class c
     left join pg_namespace n on n.oid = c.relnamespace where c.relname ~ '^(t7)$'",
    "select conname, pg_get_constraintdef(oid) from pg_constraint
     where confrelid in (select pg_partition_ancestors('t7') union all values ('t7'::regclass))",
    "select s.relname from pg_class s, pg_depend d, pg_attribute a where s.oid = d.objid and s.relkind = 'S'
     and a.attrelid = d.refobjid and a.attnum = d.refobjsubid and d.refobjid = 't7'::regclass",
    "select attname from pg_attribute where attrelid = (select oid from pg_class where relname = 't7')",
    "select k.column_name, u.table_name from information_schema.table_constraints t
     join information_schema.key_column_usage k on k.constraint_name = t.constraint_name
     join information_schema.constraint_column_usage u on u.constraint_name = t.constraint_name
     where t.table_name = 't7'",
    "begin; alter table t7 add extra int default 1; alter table t7 rename b to c; alter table t7 rename to u;
     alter table u drop a; comment on table u is 'c'; grant select on u to public; drop table u cascade; rollback",
    "create table own (id serial primary key, n int check (n > 0)); commit; drop table own",
];

/// Each thread of the node reports its allocations in batches of 1,024.
const UNCOUNTED: f64 = 6.0 * 1_024.0;

async fn create_tables(client: &Client, numbers: std::ops::Range<usize>) {
    let table = |n: usize| {
        let parent = n.saturating_sub(1);
        format!(
            "create table t{n} (id bigserial primary key, up bigint references t{parent}, a text unique,
             b int default 0 check (b >= 0)) with (autovacuum_enabled = false);"
        )
    };
    client
        .batch_execute(&numbers.map(table).collect::<String>())
        .await
        .expect("creates the tables");
}

/// The allocations of each statement, including its planning. The node has background work, so
/// each figure is the least of several sums.
async fn allocations(server: &Server, client: &Client) -> Vec<f64> {
    let total = || metric(server, "quorate_allocations_total").expect("a counter");
    let mut found = Vec::new();
    for sql in ABOUT_ONE_TABLE {
        let mut least = f64::INFINITY;
        for _ in 0..3 {
            let before = total();
            client.batch_execute(&format!("{sql};").repeat(8)).await.expect(sql);
            least = least.min(total() - before);
        }
        found.push(least);
    }
    found
}

#[tokio::test]
async fn statements_about_one_table_allocate_no_more_in_a_larger_schema() {
    let server = Server::start(Options::default());
    let client = connect(&server).await;
    create_tables(&client, 0..20).await;
    let small = allocations(&server, &client).await;
    create_tables(&client, 20..300).await;
    let large = allocations(&server, &client).await;
    let measured = ABOUT_ONE_TABLE.iter().zip(small.into_iter().zip(large));
    let grown: Vec<_> =
        measured.filter(|(_, (small, large))| *large > small * 1.2 + UNCOUNTED).collect();
    assert!(grown.is_empty(), "{grown:#?}");
}

const OBJECTS: &str = "create schema app; create type app.mood as enum ('sad', 'glad'); create type pair as (a int, b text);
    create domain positive as int constraint above check (value > 0); comment on constraint above on domain positive is 'c';
    create table item (id serial primary key, m app.mood not null default 'sad', n positive, p pair, parent int references item);
    create table app.item (id int primary key references public.item, check (id > 0)); create table child () inherits (item);
    create index item_m on item (m); comment on index item_m is 'c'; comment on column item.m is 'c'; comment on column pair.a is 'c';
    create table event (day int primary key, item int references item) partition by range (day);
    create table early partition of event for values from (0) to (9);
    create function first_item() returns item language sql as 'select * from item limit 1'; comment on function first_item is 'c';
    create function mood_of(int) returns app.mood return 'sad'::app.mood; create cast (int as app.mood) with function mood_of;
    create view items as select (first_item()).n, id::app.mood as m, (p).a from child; create materialized view kept as select 1;
    create function touch() returns trigger language plpgsql as 'begin return new; end';
    create constraint trigger touch after update on item for each row execute function touch();
    create trigger stamp before update on event for each row execute function touch();
    create statistics pairs on m, n from item; create policy own on item using (id > 0); comment on policy own on item is 'c';
    create temp table scratch (id int primary key default 1); insert into item (n) values (1); analyze item";

/// Catalogs and their keys.
const KEYS: &str = "pg_class oid relname relnamespace; pg_attribute attrelid; pg_attrdef oid adrelid; pg_index indexrelid indrelid;
    pg_constraint oid conrelid contypid conname conindid confrelid; pg_type oid typrelid typname typelem typarray typtype;
    pg_roles oid rolname; pg_authid oid rolname; pg_database oid datname;
    pg_description objoid; pg_depend objid refobjid; pg_inherits inhrelid inhparent; pg_trigger oid tgrelid tgfoid;
    pg_sequence seqrelid; pg_rewrite oid ev_class; pg_partitioned_table partrelid; pg_policy oid polrelid;
    pg_statistic_ext oid stxrelid; pg_enum oid enumtypid; pg_proc oid proname; pg_namespace oid nspname; pg_collation oid;
    pg_tables tablename; pg_views viewname; pg_matviews matviewname; pg_sequences sequencename; pg_indexes indexname tablename;
    pg_stats tablename; pg_policies tablename; tables table_name; columns table_name; table_privileges table_name;
    table_constraints constraint_name table_name; key_column_usage constraint_name table_name;
    constraint_column_usage constraint_name table_name; referential_constraints constraint_name;
    check_constraints constraint_name; triggers event_object_table; sequences sequence_name; view_table_usage view_name";

#[tokio::test]
async fn catalog_read_by_key_has_the_rows_of_a_full_read() {
    let server = Server::start(Options::default());
    connect(&server)
        .await
        .batch_execute("create database other")
        .await
        .expect("creates the database");
    let client = connect_as(&server, config(&server).dbname("other")).await.expect("connects");
    client.batch_execute(OBJECTS).await.expect("creates the objects");
    let uncommitted = "begin; set search_path = public, information_schema; alter index item_m rename to item_mood;
        alter table event rename to events; drop materialized view kept; create materialized view kept_items as table item";
    client.batch_execute(uncommitted).await.expect("changes the objects");
    for line in KEYS.split(';') {
        let mut words = line.split_whitespace();
        let catalog = words.next().expect("a catalog");
        for key in words {
            // Every value that belongs to a user's object, and a few built-in ones.
            let values = format!(
                "select v, n from (select {key}::text v, count(*) n, count(*) over () total from {catalog} group by 1) g
                 where total < 60 or case when v ~ '^[0-9]+$' then v::bigint >= 16384 or v in ('0', '23', '100', '1259', '2200')
                 else v ~ 'item|event|early|mood|pair|posit|scratch|touch|^int4$|^pg_class$' end"
            );
            let values = rows(&client, &values).await;
            assert!(!values.is_empty(), "{catalog}.{key}");
            for line in values {
                let (value, count) = line.split_once('|').expect("two columns");
                let sql = format!("select count(*) from {catalog} where {key} = '{value}'");
                assert_eq!(rows(&client, &sql).await, [count], "{sql}");
            }
        }
    }
    check_cases(&client, &[
        ("select count(*) from pg_class where relname like 'ite_'", "2"),
        ("select count(*) from pg_class where relname ~ '^(items?)$'", "3"),
        ("select count(*) from pg_class where relname = any ('{item,item,NULL,pair,none}')", "3"),
        ("select count(*) from pg_constraint where conrelid in (0, 'early'::regclass)", "3"),
        ("select obj_description('item_mood'::regclass), col_description('pair'::regclass, 1)", "c|c"),
    ])
    .await;
}

#[tokio::test]
async fn join_that_passes_keys_to_catalogs_has_the_rows_of_the_reference_plan() {
    let server = Server::start(Options::default());
    let client = connect(&server).await;
    client.batch_execute(OBJECTS).await.expect("creates the objects");
    for sql in [
        "select a.attname, d.description, f.adnum from (select oid from pg_class where relname in ('item', 'pair')) c
         join pg_attribute a on a.attrelid = c.oid left join pg_attrdef f on f.adrelid = c.oid and f.adnum = a.attnum
         left join pg_description d on d.objoid = c.oid and d.objsubid = a.attnum",
        "select v, c.conname from (values (0::oid), (null), ('item'::regclass), (1259)) k (v)
         left join pg_constraint c on c.confrelid = v",
        "select v from (values ('item'), ('none'), (null)) k (v) where not exists (select from pg_class where relname = v)",
        "select relname from pg_class where oid in (select inhrelid from pg_inherits where inhparent = 'event'::regclass)",
        "select attname from pg_attribute where attrelid = (select typrelid from pg_type where typname = 'pair') and attnum = 2",
        "select u.table_schema, u.table_name from information_schema.table_constraints t
         join information_schema.constraint_column_usage u using (constraint_schema, constraint_name)
         where t.table_name = 'item' and t.table_schema = 'app'",
        "select constraint_schema, constraint_name from (values ('item', 'public')) k (table_name, table_schema)
         join information_schema.constraint_table_usage using (table_name, table_schema)",
    ] {
        let mut answers = Vec::new();
        for is_reference in [false, true] {
            client.batch_execute(&format!("set quorate.reference_plan = {is_reference}")).await.expect("a setting");
            answers.push(rows(&client, &format!("select * from ({sql}) q order by q::text")).await);
        }
        assert!(!answers[0].is_empty(), "{sql}");
        assert_eq!(answers[0], answers[1], "{sql}");
    }
}

#[tokio::test]
async fn ddl_finds_the_objects_that_use_another_indirectly() {
    let server = Server::start(Options::default());
    let client = connect(&server).await;
    client.batch_execute(OBJECTS).await.expect("creates the objects");
    check_cases(&client, &[
        ("create table lone (a int, b int); create function one() returns lone return null::lone", ""),
        ("create view field as select (one()).b", ""),
        ("alter table lone drop b", "ERROR 2BP01"),
        ("alter table lone rename b to c", ""),
        ("select pg_get_viewdef('field') like '%(one()).c%', count(*) from field", "t|1"),
        ("create type wrapper as (rows lone[]); create table keeper (w wrapper[])", ""),
        ("alter table lone alter a type bigint", "ERROR 0A000"),
        ("alter schema app rename to moved; alter type moved.mood rename value 'sad' to 'calm'", ""),
        ("insert into item (n) values (2) returning m", "calm"),
        ("drop function mood_of cascade; select to_regclass('items')", ""),
    ])
    .await;
}

#[tokio::test]
async fn estimated_size_is_close_after_a_load_and_a_truncation() {
    const IS_CLOSE: &str =
        "select pg_relation_size(oid) / (pgstattuple(oid)).table_len::float between 0.8 and 1.25
        from pg_class where relname in ('t', 't_n', 'few')";
    const HAS_PAGES: &str = "select relpages * 8192.0 / pg_relation_size(oid) between 1 and 1.2 from pg_class where relname = 't'";
    let server = Server::start(Options::default());
    let client = connect(&server).await;
    check_cases(&client, &[
        ("create extension pgstattuple; create table t (id int primary key, n int, s text) with (autovacuum_enabled = false)", ""),
        ("create index t_n on t (n); create index few on t (id, n) where n < 600", ""),
        ("insert into t select g, g, repeat('x', 100) from generate_series(1, 5000) g", ""),
        (IS_CLOSE, "t ; t ; t"),
        (HAS_PAGES, "t"),
        ("analyze t", ""),
        ("delete from t where id > 3000", ""),
        (IS_CLOSE, "t ; t ; t"),
        ("truncate t", ""),
        ("select pg_total_relation_size(oid), relpages from pg_class where relname = 't'", "0|0"),
        ("insert into t select g, g, repeat('x', 500) from generate_series(1, 500) g", ""),
        (IS_CLOSE, "t ; t ; t"),
        ("analyze t", ""),
        (HAS_PAGES, "t"),
        ("insert into t select g, g, repeat('x', 500) from generate_series(501, 2000) g", ""),
        ("update t set s = '' where id <= 300; create index t_s on t (s)", ""),
        ("analyze t", ""),
        ("select pg_relation_size('t_s') / (pgstattuple('t_s')).table_len::float between 0.8 and 1.25", "t"),
        ("begin; delete from t where id > 300; rollback", ""),
        (IS_CLOSE, "t ; t ; t"),
        (HAS_PAGES, "t"),
    ])
    .await;
}
