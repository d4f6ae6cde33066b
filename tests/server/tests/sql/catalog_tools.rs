//! Tests the parts of the system catalogs that PostgREST, pgAdmin, migra and postgres-meta read.
//! The expected values are those of PostgreSQL 16, unless a test says otherwise.

use tests::connect::{connect, failure, rows};
use tests::{Options, Server};

use crate::cases::{Case, check_cases};

/// The origin of each column of the view `v`, as `table.column number`.
const ORIGINS: &str = r"select string_agg(found[1]::oid::regclass || '.' || found[2], ' ' order by n)
    from pg_rewrite, regexp_matches(
        substring(ev_action::text from '.*:targetList (.*)'),
        ':resorigtbl (\d+) :resorigcol (\d+)', 'g') with ordinality as m (found, n)
    where ev_class = 'v'::regclass";

#[tokio::test]
async fn view_rule_names_the_origin_of_each_column() {
    let server = Server::start(Options::default());
    let client = connect(&server).await;
    let create = "create table a (gone int, id int primary key, x text); alter table a drop gone;
        create table b (id int references a, y text); create view inner_view as select x, id from a";
    client.batch_execute(create).await.expect("created");
    for (query, expected) in [
        ("select x, id + 1 as next, id from a", "a.3 -.0 a.2"),
        ("select * from a join b using (id)", "a.2 a.3 b.2"),
        ("select * from a right join b using (id)", "b.1 a.3 b.2"),
        ("select * from a full join b using (id)", "-.0 a.3 b.2"),
        ("select j.y from (a join b using (id)) j", "b.2"),
        ("select q from (select id, x from a) s (p, q)", "a.3"),
        ("with c as (select y from b), d as (select * from c) select y from d", "b.2"),
        ("select l.id from a, lateral (select a.id) l", "a.2"),
        ("select id from inner_view", "inner_view.2"),
        ("select id from (select id from a union select id from b) u", "-.0"),
        ("select id, count(*) from b group by id", "b.1 -.0"),
    ] {
        client.batch_execute(&format!("create view v as {query}")).await.expect(query);
        assert_eq!(rows(&client, ORIGINS).await, [expected], "{query}");
        client.batch_execute("drop view v").await.expect("dropped");
    }
    let odd = r#"create view v as select id as "1 {a}" from a;
        select strpos(ev_action::text, ':resname \1\ \{a\} ') > 0,
            strpos(ev_action::text, ':relid ' || 'a'::regclass::oid || ' ') > 0
        from pg_rewrite where ev_class = 'v'::regclass"#;
    assert_eq!(rows(&client, odd).await, ["t|t"]);
}

#[tokio::test]
async fn information_schema_functions_describe_types() {
    let server = Server::start(Options::default());
    let client = connect(&server).await;
    let create = "create domain code as varchar(7);
        create table t (a code, b numeric(8, 2), c text, d interval day to second(3), e int, f date);
        create index i on t (e, b) include (f)";
    client.batch_execute(create).await.expect("created");
    let described = "select information_schema._pg_char_max_length(ty, m),
            information_schema._pg_char_octet_length(ty, m), information_schema._pg_numeric_precision(ty, m),
            information_schema._pg_numeric_precision_radix(ty, m), information_schema._pg_numeric_scale(ty, m),
            information_schema._pg_datetime_precision(ty, m), information_schema._pg_interval_type(ty, m),
            information_schema._pg_index_position('i'::regclass, attnum)
        from (select attnum, information_schema._pg_truetypid(a.*, t.*) as ty,
                information_schema._pg_truetypmod(a.*, t.*) as m
            from pg_attribute a join pg_type t on t.oid = atttypid
            where attrelid = 't'::regclass and attnum > 0) s order by attnum";
    let expected = [
        "7|28||||||",
        "||8|10|2|||2",
        "|1073741824||||||",
        "|||||3|DAY TO SECOND(3)|",
        "||32|2|0|||1",
        "|||||0||3",
    ];
    assert_eq!(rows(&client, described).await, expected);
    // PostgreSQL rejects these rows with 42846 when it resolves the call.
    let other_rows = "select information_schema._pg_truetypid(row(1), row(2))";
    assert_eq!(failure(&client, other_rows).await, "42804");
}

#[tokio::test]
async fn information_schema_domains_can_be_named() {
    let server = Server::start(Options::default());
    let client = connect(&server).await;
    let casts =
        "select 'a'::information_schema.sql_identifier, 'b'::information_schema.character_data,
        'YES'::information_schema.yes_or_no, '{1}'::information_schema.cardinal_number[]";
    assert_eq!(rows(&client, casts).await, ["a|b|YES|{1}"]);
    let column =
        "create table t (a information_schema.yes_or_no); insert into t values ('NO'); table t";
    assert_eq!(rows(&client, column).await, ["NO"]);
    assert_eq!(failure(&client, "insert into t values ('MAYBE')").await, "22001");
    assert_eq!(failure(&client, "select 1::information_schema.missing").await, "42704");
}

#[tokio::test]
async fn catalog_rows_are_composite_values() {
    let server = Server::start(Options::default());
    let client = connect(&server).await;
    let sql = "create function name_of(pg_type) returns name language sql as 'select $1.typname';
        select name_of(t), (t).typlen, row_to_json(t) ->> 'typname' from pg_type t where oid = 23";
    assert_eq!(rows(&client, sql).await, ["int4|4|int4"]);
}

#[tokio::test]
async fn xmin_of_a_catalog_row_changes_with_the_row() {
    let server = Server::start(Options::default());
    let client = connect(&server).await;
    client.batch_execute("create function f() returns int return 1").await.expect("created");
    let read = "select xmin, xmax from pg_proc where proname = 'f'";
    let before = rows(&client, read).await;
    client.batch_execute("create function g() returns int return 1").await.expect("created");
    assert_eq!(rows(&client, read).await, before);
    client.batch_execute("alter function f() strict").await.expect("altered");
    assert_ne!(rows(&client, read).await, before);
    let joined = "select count(*), count(c.xmin) from pg_proc p
        join pg_proc q on q.oid = p.oid and q.xmin = p.xmin
        left join pg_class c on c.oid = p.oid where p.proname = 'f'";
    assert_eq!(rows(&client, joined).await, ["1|0"]);
    assert!(rows(&client, &format!("explain verbose {read}")).await.concat().contains("xmin"));
    assert_eq!(failure(&client, "select xmin from pg_tables").await, "42703");
}

#[tokio::test]
async fn instead_of_triggers_make_a_view_updatable() {
    let server = Server::start(Options::default());
    let client = connect(&server).await;
    let create = "create view v as select 1 as a;
        create function f() returns trigger language plpgsql as 'begin return new; end';
        create trigger g instead of insert or update on v for each row execute function f()";
    client.batch_execute(create).await.expect("created");
    let read = "select pg_relation_is_updatable('v', true), pg_relation_is_updatable('v', false),
        pg_column_is_updatable('v', 1::smallint, true)";
    assert_eq!(rows(&client, read).await, ["12|0|f"]);
    let delete = "create trigger h instead of delete on v for each row execute function f()";
    client.batch_execute(delete).await.expect("created");
    assert_eq!(rows(&client, read).await, ["28|0|t"]);
}

#[tokio::test]
async fn array_of_a_collatable_domain_is_collatable() {
    let server = Server::start(Options::default());
    let client = connect(&server).await;
    let sql = "create domain code as text; create domain amount as int;
        select typcollation from pg_type where typname in ('_code', '_amount') order by 1";
    assert_eq!(rows(&client, sql).await, ["0", "100"]);
}

#[tokio::test]
async fn replay_pause_state_exists_only_in_recovery() {
    let server = Server::start(Options::default());
    let client = connect(&server).await;
    let guarded =
        "select case when pg_is_in_recovery() then pg_is_wal_replay_paused() else false end";
    assert_eq!(rows(&client, guarded).await, ["f"]);
    assert_eq!(failure(&client, "select pg_is_wal_replay_paused()").await, "55000");
    assert_eq!(failure(&client, "select pg_get_wal_replay_pause_state()").await, "55000");
}

/// PostgreSQL lets a superuser do this.
#[tokio::test]
async fn index_cannot_be_paused_through_pg_index() {
    let server = Server::start(Options::default());
    let client = connect(&server).await;
    let error =
        client.batch_execute("update pg_index set indisready = false").await.expect_err("refused");
    let error = error.as_db_error().expect("a server error");
    assert_eq!(error.code().code(), "42501");
    assert!(error.hint().is_some_and(|hint| hint.starts_with("An index cannot be paused")));
}

/// pgAdmin builds the SQL of functions, triggers and indexes, and its lists of dependencies, from these.
#[rustfmt::skip]
const OBJECT_TREE: &[Case] = &[
    ("create schema s; create extension hstore schema s", ""),
    ("create table s.t (a text collate \"C\", b text, h s.hstore)", ""),
    ("create function f(s.t, s.t[], s.hstore, char) returns int language sql as 'select 1'", ""),
    ("select oidvectortypes(proargtypes) from pg_proc where proname = 'f'", "s.t, s.t[], s.hstore, character"),
    ("create index i on s.t (lower(b || a), lower(b), length(a)) include (h)", ""),
    ("select indcollation from pg_index where indexrelid = 's.i'::regclass", "950 100 0"),
    ("create function g() returns trigger language plpgsql as 'begin return new; end'", ""),
    ("create constraint trigger c after update of b on s.t initially deferred for each row execute function g()", ""),
    ("select conname, contype, condeferrable, condeferred, conrelid::regclass, connoinherit, conkey, pg_get_constraintdef(c.oid) from pg_trigger join pg_constraint c on c.oid = tgconstraint", "c|t|t|t|s.t|t||TRIGGER DEFERRABLE INITIALLY DEFERRED"),
    ("select count(*) from information_schema.table_constraints where table_name = 't'", "0"),
    ("select refobjsubid, deptype from pg_depend where classid = 'pg_trigger'::regclass and refobjid = 's.t'::regclass order by 1", "0|a ; 2|n"),
    ("select distinct refobjsubid from pg_depend where objid = 's.i'::regclass and refobjsubid > 0 order by 1", "1 ; 2 ; 3"),
    ("select refobjid::regtype from pg_depend where objid = 's.t'::regclass and objsubid = 3", "s.hstore"),
    ("select extname from pg_depend join pg_extension e on e.oid = objid where refobjid = 's'::regnamespace", "hstore"),
];

#[tokio::test]
async fn catalogs_describe_argument_types_constraint_triggers_and_index_expressions() {
    let server = Server::start(Options::default());
    check_cases(&connect(&server).await, OBJECT_TREE).await;
}
