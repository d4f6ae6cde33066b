//! Inlined SQL functions give the answers of their calls and reach indexes. Other functions and
//! triggers are compiled once, and their calls share no values.

use tests::connect::{connect, rows};
use tests::server::metric;
use tests::{Options, Server};
use tokio_postgres::Client;

use crate::cases::{Case, check_cases};

const SCALARS: &[Case] = &[
    ("create sequence s; create domain positive as int check (value > 0)", ""),
    ("create function twice(x bigint) returns bigint language sql as 'select x + x'", ""),
    ("select twice(nextval('s')), twice(nextval('s')), twice((select nextval('s')))", "2|4|6"),
    ("create function first(x int, y bigint default 5) returns int language sql return x", ""),
    ("select first(1, nextval('s')), first(y => 2, x => 3), first(4), currval('s')", "1|3|4|3"),
    ("create function known(x int) returns int language sql strict return coalesce(x, 0)", ""),
    ("create function left_of(x int, y int) returns int language sql strict return x", ""),
    ("select known(n), left_of(1, n) from (values (null::int), (2)) v (n)", "| ; 2|1"),
    ("create function rounded(x numeric) returns int language sql as 'select x'", ""),
    ("create function checked(x int) returns positive language sql as 'select x'", ""),
    ("select rounded(2.6), checked(1), pg_typeof(checked(1))", "3|1|positive"),
    ("select checked(0)", "ERROR 23514"),
    ("create function same(x anyelement) returns anyelement language sql as 'select x'", ""),
    ("select same(1) + 1, same('a'::text) || 'b', same(row(1, 2))", "2|ab|(1,2)"),
    (
        "create function factorial_of(n int) returns int language sql immutable
         as 'select case when n <= 1 then 1 else n * factorial_of(n - 1) end'",
        "",
    ),
    ("select factorial_of(6)", "720"),
    (
        "create function pick(x int, y int) returns int language sql
         return case x + 0 when y then 1 when 7 then 2 else 3 end",
        "",
    ),
    ("select pick(n, pick(n + 1, 0)) from (values (7)) v (n)", "2"),
    ("select twice(n), count(*) from (values (1), (1)) v (n) group by twice(n)", "2|2"),
    ("select n + n from (values (1::bigint)) v (n) group by twice(n)", "ERROR 42803"),
    ("select twice, same from (select twice(1), same('a'::text)) named", "2|a"),
    (
        "create function zone() returns text language sql set timezone = 'Asia/Tokyo'
         return current_setting('timezone'); select zone()",
        "Asia/Tokyo",
    ),
    ("create view shown as select first(1, 2) as n; table shown", "1"),
    ("select pg_get_viewdef('shown') like '%first(%'", "t"),
    ("create function outer_call() returns int language sql return left_of(1, 2)", ""),
    ("drop function first", "ERROR 2BP01"),
    ("drop function left_of", "ERROR 2BP01"),
    ("prepare p as select twice(4); execute p", "8"),
    ("create or replace function twice(x bigint) returns bigint language sql as 'select 0'", ""),
    ("execute p", "0"),
];

const DOCUMENTS: &str = "
    create table doc (id int primary key, owner int, title varchar(20));
    insert into doc select n, n / 2, 't' || n from generate_series(1, 2000) n;
    create index on doc (owner);
    create function owned(owner int, who int) returns boolean language sql return owner = who;
    create function loud(x text) returns text language sql immutable strict return upper(x);
    create index on doc (loud(title));
    create function owner_of(d doc) returns int language sql stable as 'select d.owner';
    create function visible() returns setof doc language sql stable as 'select * from doc';
    create function of_owner(who int) returns table (id bigint, title text) language sql stable
        begin atomic select d.id, d.title from doc d where d.owner = who order by d.id; end;
    create view mine as select * from doc where owned(owner, 7);
    analyze doc";

/// Each reads at most 20 rows.
const SEARCHES: &[Case] = &[
    ("select count(*) from doc where owned(owner, 7)", "2"),
    ("select id from doc where loud(title) = 'T9'", "9"),
    ("select count(*) from doc where doc.owner_of = 7", "2"),
    ("select count(*) from mine", "2"),
    ("select * from visible() where id = 7", "7|3|t7"),
    ("select id from visible() order by id limit 2", "1 ; 2"),
    ("select v.title from doc d join visible() v on v.id = d.owner where d.id = 8", "t4"),
    ("select f.* from doc d, of_owner(d.id) f where d.id = 3 order by 1", "6|t6 ; 7|t7"),
];

const FIRST_ROWS: &[Case] = &[
    (
        "create sequence draws; create function last_title(skip int) returns text language plpgsql as $$
         declare r record; begin
             select title, nextval('draws') into r from doc order by title desc offset skip;
             return r.title;
         end $$; select last_title(0), currval('draws'), last_title(2)",
        "t999|1|t997",
    ),
    ("do $$ declare n int; begin select id into strict n from doc order by 1; end $$", "ERROR P0003"),
];

const TABLE_FUNCTIONS: &[Case] = &[
    (
        "create function above_mean(x int) returns setof int language sql stable as $$
         with big as (select id from doc where owner + 0 > x)
         select id from big where id > (select avg(id) from big) $$",
        "",
    ),
    (
        "create function path(leaf int) returns setof int language sql stable as $$
         with recursive up (n) as (select leaf union all select n / 2 from up where n > 1)
         select n from up where exists (select from doc where id = leaf) limit $1 $$",
        "",
    ),
    ("select n, sum(p) from (values (2), (5), (0)) v (n) left join path(n) p on true group by 1 order by 1", "0| ; 2|3 ; 5|8"),
    ("select (select max(p) + count(*) from path(n) p) from (values (2), (5)) v (n)", "4 ; 8"),
    ("with doc as (select 1) select count(*) from visible()", "2000"),
    ("select * from path(2) with ordinality", "2|1 ; 1|2"),
    ("select id, title from visible() group by id", "ERROR 42803"),
    (
        "create function pair(x int) returns setof record language sql stable as 'select x, x, 1.6'",
        "",
    ),
    ("select * from pair(1) as (a int, b bigint, c int)", "1|1|2"),
    ("select p.a is null from (values (1)) v left join pair(1) p (a int, b int, c int) on false", "t"),
    (
        "create function totals(x int, y int) returns table (a int, b int) language sql stable
         as 'select x, y group by rollup (y)'; select * from totals(1, 1) order by 2",
        "1|1 ; 1|",
    ),
    (
        "create function nothing_for(x int) returns setof int language sql stable strict as 'select 1';
         select count(*) from nothing_for(null)",
        "0",
    ),
];

const PRIVILEGES: &[Case] = &[
    ("create role reader; create view through as select * from visible()", ""),
    ("grant select on through to reader; set role reader", ""),
    ("select count(*) from through", "ERROR 42501"),
    ("select owned(1, 1)", "t"),
    ("reset role; grant select on doc to reader; alter table doc enable row level security", ""),
    ("create policy own on doc using (owned(owner, 7))", ""),
    (
        "create function leaks(x int) returns boolean language sql immutable return 1 / (x - 100) < 1;
         create function everything() returns setof doc language sql stable security definer
         as 'select * from doc'; set role reader",
        "",
    ),
    ("select count(*) from through where leaks(id)", "2"),
    ("select count(*) from everything()", "2000"),
    ("reset role; revoke execute on function owned, visible from public; set role reader", ""),
    ("select owned(1, 1)", "ERROR 42501"),
    ("select count(*) from doc", "ERROR 42501"),
    ("reset role; grant execute on function owned to reader; set role reader", ""),
    ("select count(*) from through", "ERROR 42501"),
    ("reset role; revoke execute on function owned from reader; create role callers", ""),
    ("grant execute on function owned to callers; grant callers to reader; set role reader", ""),
    ("prepare p as select owned(1, 1); execute p", "t"),
    ("reset role; revoke callers from reader; set role reader", ""),
    ("execute p", "ERROR 42501"),
    ("reset role; create schema other; create table other.doc (like doc)", ""),
    ("set search_path = other, public; select count(*) from visible()", "0"),
    ("reset search_path; select count(*) from visible()", "2000"),
];

const REPEATED_CALLS: &[Case] = &[
    (
        "create function fresh(x int, out total int, out was_found boolean) language plpgsql as $$
         declare n int; r record;
         begin
             was_found := found;
             if x = 1 then n := 5; total := 100; select 1 as a, 2 as b into r;
             else select 'x' as b, 3 as a into r; end if;
             total := coalesce(total, 0) + coalesce(n, 0) + r.a;
         end $$; select fresh(n) from generate_series(1, 3) n",
        "(106,f) ; (3,f) ; (3,f)",
    ),
    (
        "create table item (id int primary key, n int); create table log (id int, what text);
         create function note() returns trigger language plpgsql as $$ begin
             insert into log values (new.id, tg_op || (select count(*) from log));
             tg_op := 'changed'; new.n := new.n + 1; return new; end $$;
         create trigger note before insert or update on item for each row when (new.id <> 2)
             execute function note();
         insert into item select n, n from generate_series(1, 3) n returning n",
        "2 ; 2 ; 4",
    ),
    ("insert into item values (3, 0) on conflict (id) do update set n = 8 returning n", "9"),
    ("select what from log order by 1", "INSERT0 ; INSERT1 ; INSERT2 ; UPDATE3"),
    (
        "create function reads(x int) returns text language plpgsql as $$ begin
             return current_setting('app.x', true); end $$;
         select reads(n), set_config('app.x', n::text, true) from generate_series(1, 3) n offset 1",
        "1|2 ; 2|3",
    ),
    (
        "create function sums() returns trigger language plpgsql as $$ begin
             insert into log select sum(n), 'sum' from gone; return null; end $$;
         create trigger sums after delete on item referencing old table as gone
             execute function sums();
         delete from item where id = 1; delete from item where id = 3;
         select id from log where what = 'sum' order by 1",
        "2 ; 9",
    ),
];

const SET_CLAUSES: &[Case] = &[
    (
        "create schema a; create schema b; create table a.t as select 1 as n;
         create table b.t as select 2 as n; set search_path = public, a; set app.v = 'outer';
         create function in_b() returns int language plpgsql set search_path = b
             as $$ begin return (select n from t); end $$;
         create function here() returns int language plpgsql
             as $$ begin return (select n from t); end $$;
         create function nested() returns text language plpgsql set app.v = 'inner'
             as $$ begin return current_setting('app.v') || in_b() || here(); end $$",
        "",
    ),
    (
        "select in_b(), here(), nested(), current_setting('app.v') from generate_series(1, 3)",
        "2|1|inner21|outer ; 2|1|inner21|outer ; 2|1|inner21|outer",
    ),
    (
        "select set_config('search_path', 'public,' || s, true), nested(), here()
         from unnest('{a,b,b,a}'::text[]) s",
        "public,a|inner21|1 ; public,b|inner22|2 ; public,b|inner22|2 ; public,a|inner21|1",
    ),
    (
        "create function sets(n int) returns text language plpgsql set app.v = 'inner' as $$ begin
             if n = 2 then set local app.v = 'local'; elsif n = 4 then set app.v = 'kept'; end if;
             return current_setting('app.v') || 5 / (6 - n) * 0; end $$",
        "",
    ),
    (
        "select sets(n), current_setting('app.v') || n from generate_series(1, 5) n",
        "inner0|outer1 ; local0|outer2 ; inner0|outer3 ; kept0|kept4 ; inner0|kept5",
    ),
    ("select sets(n) from generate_series(5, 6) n", "ERROR 22012"),
    ("show app.v", "kept"),
];

/// The trigger `note` needs the session only for the id 0, and only through `{rare}`.
const RARE_BRANCH: &str = "
    drop table if exists item, log, other, made; create table item (id int); create table log (id int);
    create table other (id int);
    create or replace function makes() returns int language plpgsql
        as $$ begin create table made (); return 1; end $$;
    create or replace function nests() returns trigger language plpgsql
        as $$ begin perform makes(); return new; end $$;
    create trigger nests before insert on other for each row execute function nests();
    create or replace function note() returns trigger language plpgsql as $$ declare n int := 0; begin
        if new.id = 0 then {rare}; end if; insert into log values (new.id); return new; end $$;
    create trigger note before insert on item for each row execute function note()";

/// Runs `sql`, and returns the number of rows that it read from all tables and indexes.
async fn rows_read(client: &Client, sql: &str) -> u64 {
    let query = "select (select coalesce(sum(seq_tup_read), 0) from pg_stat_user_tables)
        + (select coalesce(sum(idx_tup_read), 0) from pg_stat_user_indexes)";
    let total = async || rows(client, query).await[0].parse::<u64>().expect("a number");
    let before = total().await;
    client.batch_execute(sql).await.expect(sql);
    total().await - before
}

#[tokio::test]
async fn inlining_keeps_the_meaning_of_scalar_calls() {
    let server = Server::start(Options::default());
    check_cases(&connect(&server).await, SCALARS).await;
}

#[tokio::test]
async fn inlined_functions_search_indexes_with_the_callers_privileges() {
    let server = Server::start(Options::default());
    let client = connect(&server).await;
    check_cases(&client, &[(DOCUMENTS, "")]).await;
    check_cases(&client, SEARCHES).await;
    for (query, _) in SEARCHES {
        let read = rows_read(&client, query).await;
        assert!(read <= 20, "{query} read {read} rows");
    }
    for first_row in [
        "select * into r from doc order by owner desc",
        "set local cursor_tuple_fraction = 0.01;
         for r in select * from doc order by owner desc loop exit; end loop",
    ] {
        let block = format!("do $$ declare r record; begin {first_row}; end $$");
        let read = rows_read(&client, &block).await;
        assert!(read < 1_000, "{first_row} read {read} rows");
    }
    check_cases(&client, FIRST_ROWS).await;
    check_cases(&client, TABLE_FUNCTIONS).await;
    let read = rows_read(&client, "select * from (values (1)) v (n), above_mean(n)").await;
    assert!(read <= 2_000, "a WITH query ran more than once in a call, and read {read} rows");
    check_cases(&client, PRIVILEGES).await;
}

#[tokio::test]
async fn nested_functions_do_not_expand_exponentially() {
    let server = Server::start(Options::default());
    let client = connect(&server).await;
    let mut setup = "set statement_timeout = '60s';
        create function f0(x numeric) returns numeric language sql immutable return x;
        create function g0(x numeric) returns setof numeric language sql stable as 'select x';"
        .to_owned();
    for (level, next) in (1..=32).zip(0..) {
        setup += &format!(
            "create function f{level}(x numeric) returns numeric language sql immutable
                 return f{next}(x + x);
             create function g{level}(x numeric) returns setof numeric language sql stable
                 as 'select * from g{next}(x + x)';"
        );
    }
    client.batch_execute(&setup).await.expect("the functions are created");
    check_cases(&client, &[("select f32(1), * from g32(1)", "4294967296|4294967296")]).await;
}

#[tokio::test]
async fn calls_share_their_compiled_function_but_no_values() {
    let server = Server::start(Options::default());
    check_cases(&connect(&server).await, REPEATED_CALLS).await;
    let counts = || {
        ["quorate_function_compilations_total", "quorate_plans_total"]
            .map(|name| metric(&server, name).expect(name))
    };
    let mut before = counts();
    for round in 0..10 {
        // The first executions of a statement may try plans for their own values.
        if round == 7 {
            before = counts();
        }
        let client = connect(&server).await;
        let work = "begin; insert into item values (7, 1); select fresh(1);
            delete from item where id = 7; rollback";
        for statement in work.split(';') {
            client.batch_execute(statement).await.expect(statement);
        }
    }
    assert_eq!(counts(), before);
}

#[tokio::test]
async fn set_clauses_apply_to_each_call_and_to_nothing_else() {
    let server = Server::start(Options::default());
    check_cases(&connect(&server).await, SET_CLAUSES).await;
}

#[tokio::test]
async fn often_fired_trigger_can_run_ddl_in_a_rare_branch_or_after_a_change() {
    let server = Server::start(Options::default());
    let client = connect(&server).await;
    let nests = "create trigger nests after insert on log for each row execute function nests()";
    for (rare, change) in [
        ("create table made ()", ""),
        ("execute 'create table made ()'", ""),
        ("n := makes()", ""),
        ("insert into other values (1)", ""),
        ("begin n := 1 / n; exception when others then perform makes(); end", ""),
        ("null", nests),
    ] {
        client.batch_execute(&RARE_BRANCH.replace("{rare}", rare)).await.expect(rare);
        let insert = client.prepare("insert into item values ($1)").await.expect("an INSERT");
        client.batch_execute("begin").await.expect("BEGIN");
        for id in 1..=70 {
            client.execute(&insert, &[&id]).await.expect(rare);
        }
        client.batch_execute(&format!("commit; {change}")).await.expect(change);
        client.execute(&insert, &[&0]).await.expect(rare);
        check_cases(&client, &[("table made; select count(*) from log", "71")]).await;
    }
}
