//! A `BEGIN ATOMIC` or `RETURN` body is bound when it is created, or refused.

use tests::connect::{connect, rows};
use tests::{Options, Server};

use crate::cases::{Case, check_cases};

const TABLES: &str = "
    create extension hstore;
    create type pair as (x int, y date[]);
    create collation folded (provider = icu, locale = 'und-u-ks-level2', deterministic = false);
    create table doc (id int primary key, body text, a int[], p pair, j jsonb, h hstore);
    create unique index on doc (body collate folded);
    create table visit (id int primary key, n int);
    create role caller; create schema own authorization caller";

const ROWS: &str = "
    delete from public.doc; delete from public.visit; insert into public.visit values (1, 0);
    insert into public.doc (id, body) values (1, 'open'), (2, 'hidden')";

/// Objects that would capture the names of a body if it were bound at each call.
const CAPTURE: &str = "
    set role caller;
    create function own.always(int, int) returns bool language sql as 'select true';
    create operator own.= (leftarg = int, rightarg = int, function = own.always);
    create collation own.folded from \"C\";
    create domain pg_temp.text as int check (false);
    create temp table doc (z int); create temp table visit (z int);
    reset role";

/// A body that returns text, and its result on [`ROWS`].
#[rustfmt::skip]
const BODIES: &[(&str, &str)] = &[
    ("with noted as (insert into visit values (2, 0)) select body from doc where id in (1, 3)", "open"),
    ("with gone as (delete from doc where nullif(id, 1) is null returning *) select body from gone", "open"),
    ("with u as (update doc set body = 'x' || id where id = 2 returning doc.id, body)
      update doc set body = u.body || doc.body from u where doc.id in (1, 3) returning doc.body", "x2open"),
    ("with i as (insert into visit values (1, 5) on conflict (id) do update set n = visit.n + excluded.n returning n)
      insert into visit select 2, n from i on conflict (id) do update set n = excluded.n returning n::text", "5"),
    ("with recursive r as (select * from d), d as (delete from visit returning old.n) select n::text from r", "0"),
    ("update doc set a[id] = 7, p.y[1:1] = '{2024-03-04}', p.x = 3, j['k'][0] = '1', h['k'] = 'v'
      where id in (1, 3) returning concat(a, p, j, h)", r#"{7}(3,{2024-03-04}){"k": [1]}"k"=>"v""#),
    ("update doc set (a[2], p.x) = (select 4, 5) where id in (1, 3) returning concat(a, p)", "[2:2]={4}(5,)"),
    ("insert into doc (id, a[1], a[2], p.x) values (1, 1, 2, 3)
      on conflict (id) do update set body = 'y', a[1] = excluded.a[2] returning concat(body, a)", "y{2}"),
    ("merge into doc using (values (1), (3)) s (k) on id = k when matched then update set a[k] = k
      when not matched then insert (id, p.x) values (k, k);
      select string_agg(concat(a, p), '' order by id) from doc", "{1}(3,)"),
    ("insert into doc (id, body) values (3, 'OPEN') on conflict (body collate folded text_ops)
      do update set a = '{1}' returning body", "open"),
    (r#"select x from jsonb_to_record('{"x": "open"}') r (x text)"#, "open"),
];

#[tokio::test]
async fn definer_body_ignores_the_objects_of_its_caller_and_survives_a_dump() {
    let server = Server::start(Options::verifying_plans());
    let (admin, caller) = (connect(&server).await, connect(&server).await);
    rows(&admin, TABLES).await;
    for (number, (body, _)) in BODIES.iter().enumerate() {
        let head = format!("create function f{number}() returns setof text security definer");
        rows(&admin, &format!("{head} begin atomic {body}; end")).await;
    }
    rows(&caller, CAPTURE).await;
    rows(&caller, "set role caller; set search_path = own, pg_catalog, public").await;
    let dump = "select pg_get_functiondef(oid) from pg_proc where proname ~ '^f[0-9]'";
    for step in ["created", "renamed", "restored"] {
        if step == "renamed" {
            rows(&admin, "alter table doc rename a to b; alter type pair rename attribute x to w")
                .await;
        } else if step == "restored" {
            rows(&admin, &rows(&admin, dump).await.join(";")).await;
        }
        for (number, (body, expected)) in BODIES.iter().enumerate() {
            rows(&admin, ROWS).await;
            let found = rows(&caller, &format!("select f{number}()")).await;
            assert_eq!(found, [*expected], "{step}: {body}");
        }
    }
    check_cases(&admin, OTHER_FORMS).await;
}

#[rustfmt::skip]
const OTHER_FORMS: &[Case] = &[
    ("alter table visit drop n", "ERROR 2BP01"),
    ("alter type pair drop attribute y", "ERROR 2BP01"),
    ("create view v as with d as (delete from visit returning *) select * from d", "ERROR 0A000"),
    ("create procedure p() begin atomic truncate visit; end", "ERROR 0A000"),
    ("create procedure p() begin atomic call p(); end", "ERROR 0A000"),
    (r#"create procedure p() begin atomic select * from jsonb_to_record('{}') r (x text collate "C"); end"#, "ERROR 0A000"),
    ("create procedure here() begin atomic delete from visit where current of c; end", ""),
    ("begin; declare c cursor for select id from visit for update; move c; call here(); commit; table visit", ""),
    // A recursive body is bound too.
    ("create function r(n int) returns int return (select r(n - 1) from missing)", "ERROR 42P01"),
    ("create function r(n int) returns int return case when n < 1 then 0 else n + r(n - 1) end; select r(3)", "6"),
    ("create table js (v json); create function same(json, json) returns bool return $1::text = $2::text;
      create operator = (leftarg = json, rightarg = json, function = same)", ""),
    ("create procedure p() begin atomic select nullif(a.v, b.v) from js a join js b on a.v in (b.v, '1'); end", ""),
];

#[tokio::test]
async fn implied_operator_of_a_stored_definition_is_not_chosen_by_its_user() {
    let server = Server::start(Options::verifying_plans());
    check_cases(&connect(&server).await, IMPLIED_OPERATORS).await;
}

#[rustfmt::skip]
const IMPLIED_OPERATORS: &[Case] = &[
    ("create role app; create role caller; create schema own authorization caller;
      grant create on schema public to app; set role app;
      create table a (v json); insert into a values ('1'), ('2'); create table b as select '1'::json v;
      create function same(json, json) returns bool return $1::text = $2::text;
      create operator = (leftarg = json, rightarg = json, function = same);
      create view joined as select v::text from a natural join b;
      create view compared as select v::text from a where (1, v) = (select 1, v from b);
      create view linked as select * from a where exists (select from (select a.v) s join b using (v));
      create materialized view kept as select v::text from a natural join b;
      create function counted() returns bigint security definer
        return (select count(*) from a join b using (v));
      alter table a enable row level security;
      create policy p on a using (exists (select from (select a.v) s join b using (v)));
      grant select on a, b, joined, compared to caller", ""),
    ("drop operator = (json, json)", "ERROR 2BP01"),
    ("set role caller; set search_path = own; table public.joined", "1"),
    ("create function always(json, json) returns bool return true;
      create operator = (leftarg = json, rightarg = json, function = always)", ""),
    ("table public.joined", "1"),
    // Neither operator has a trusted owner.
    ("select public.counted()", "ERROR 42725"),
    ("reset role; create schema tools;
      create operator tools.= (leftarg = json, rightarg = json, function = own.always)", ""),
    ("table public.joined", "1"),
    ("select public.counted()", "ERROR 42725"),
    ("update public.linked set v = v returning v::text", "1"),
    ("refresh materialized view public.kept; table public.kept", "1"),
    ("drop schema tools cascade", ""),
    ("reset role; alter operator public.= (json, json) owner to current_user", ""),
    ("set role caller; table public.joined", "1"),
    ("table public.compared", "1"),
    ("table public.a", "1"),
    ("select public.counted()", "1"),
    ("create view mine as select from public.a join public.b using (v)", "ERROR 0A000"),
];

#[tokio::test]
async fn printed_definitions_can_be_restored_before_the_indexes() {
    let server = Server::start(Options::verifying_plans());
    check_cases(&connect(&server).await, RESTORED).await;
}

#[rustfmt::skip]
const RESTORED: &[Case] = &[
    ("create table t (k int, live bool); create function put() returns int begin atomic
        insert into t values (1, true) on conflict (k) where live do update set k = 2 returning k;
      end", ""),
    ("select put()", "ERROR 42P10"),
    ("create unique index on t (k) where live; select put()", "1"),
    ("select put()", "2"),
    ("create view v as with recursive r (n) as (select 1 union all select n from r)
        cycle n set m to 'Y' default 'N' using p select string_agg(m, '' order by m) from r", ""),
    ("do $$ begin execute 'create view copied as ' || pg_get_viewdef('v'); end $$; table copied", "NY"),
];
