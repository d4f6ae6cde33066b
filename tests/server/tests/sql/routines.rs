//! Functions, procedures, triggers and DO blocks: privileges, termination and transaction control.
//!
//! The corpus in `tests/differential/corpus/programs` compares their results with PostgreSQL's.

use std::io::Cursor;
use std::time::{Duration, Instant};

use tests::connect::{config, connect, connect_as, failure, rows};
use tests::{Options, Server};
use tokio_postgres::Client;

async fn run(client: &Client, sql: &str) {
    if let Err(error) = client.batch_execute(sql).await {
        panic!("{sql}: {error:?}");
    }
}

async fn start(setup: &str) -> (Server, Client) {
    let server = Server::start(Options::default());
    let client = connect(&server).await;
    run(&client, setup).await;
    (server, client)
}

#[tokio::test]
async fn functions_need_execute_and_run_with_invoker_or_definer_rights() {
    let (_server, client) = start(
        "create table secret (v int); insert into secret values (1), (2);
         create role reader;
         create function open_count() returns bigint language sql security definer as 'select count(*) from secret';
         create function plain_count() returns bigint language sql as 'select count(*) from secret';
         create function whoami() returns text language plpgsql security definer
             as $$ begin return current_user || ' for ' || session_user; end $$;
         create procedure fill() language sql security definer as 'insert into secret values (3)';
         create view shown as select open_count() as n;
         grant select on shown to reader;
         grant all on schema public to reader",
    )
    .await;
    run(&client, "set role reader").await;
    assert_eq!(rows(&client, "select open_count()").await, ["2"]);
    assert_eq!(failure(&client, "select plain_count()").await, "42501");
    assert_eq!(rows(&client, "select whoami() = 'admin for admin'").await, ["t"]);
    run(&client, "call fill()").await;
    run(&client, "reset role; revoke execute on function open_count() from public").await;
    run(&client, "revoke execute on procedure fill() from public; set role reader").await;
    for refused in [
        "select open_count()",
        "select open_count() from secret where false",
        "select * from open_count()",
        "select n from shown",
        "explain select open_count()",
        "call fill()",
        "do $$ begin perform open_count(); end $$",
        "create view mine as select open_count(); select * from mine",
        "create table mine2 (a bigint default open_count()); insert into mine2 default values",
        "create table mine3 (a bigint check (open_count() > a)); insert into mine3 values (1)",
        "create or replace function open_count() returns bigint language sql as 'select 0::bigint'",
        "drop function open_count()",
        "alter function open_count() security invoker",
        "grant execute on function open_count() to reader",
    ] {
        assert_eq!(failure(&client, refused).await, "42501", "{refused}");
    }
    run(&client, "reset role; grant execute on function open_count() to reader; set role reader")
        .await;
    assert_eq!(rows(&client, "select open_count()").await, ["3"]);
}

#[tokio::test]
async fn function_set_clause_applies_only_inside_the_function() {
    let (_server, client) = start(
        "create schema trap; create table trap.t (v text); insert into trap.t values ('trap');
         create table public.t (v text); insert into public.t values ('public');
         create function safe() returns text language plpgsql security definer set search_path = public
             as $$ begin return (select v from t); end $$;
         create function fails() returns text language plpgsql set search_path = trap
             as $$ begin raise exception 'no'; end $$;
         set search_path = trap, public",
    )
    .await;
    assert_eq!(rows(&client, "select safe()").await, ["public"]);
    assert_eq!(failure(&client, "select fails()").await, "P0001");
    assert_eq!(rows(&client, "show search_path").await, ["trap, public"]);
    assert_eq!(rows(&client, "select v from t").await, ["trap"]);
}

#[tokio::test]
async fn endless_loop_cannot_catch_timeout_or_cancel() {
    let (server, client) = start(
        "create function forever() returns void language plpgsql
             as $$ begin loop begin perform 1; exception when others then null; end; end loop; end $$",
    )
    .await;
    for endless in ["select forever()", "do $$ begin loop null; end loop; end $$"] {
        let began = Instant::now();
        run(&client, "set statement_timeout = '300ms'").await;
        assert_eq!(failure(&client, endless).await, "57014", "{endless}");
        assert!(began.elapsed() < Duration::from_secs(10), "{endless}: {:?}", began.elapsed());
        run(&client, "set statement_timeout = 0").await;
    }
    let process = rows(&client, "select pg_backend_pid()").await.remove(0);
    let other = connect_as(&server, &config(&server)).await.expect("connected");
    let canceller = async {
        // The statement is under way once pg_stat_activity shows it.
        loop {
            let active = format!(
                "select count(*) from pg_stat_activity where pid = {process} and state = 'active'"
            );
            if rows(&other, &active).await == ["1"] {
                break;
            }
        }
        rows(&other, &format!("select pg_cancel_backend({process})")).await
    };
    let (ended, cancelled) = tokio::join!(failure(&client, "select forever()"), canceller);
    assert_eq!((ended.as_str(), cancelled), ("57014", vec!["t".to_owned()]));
    assert_eq!(rows(&client, "select 1").await, ["1"], "the session goes on");
}

#[tokio::test]
async fn function_recursion_allows_200_levels_and_is_bounded() {
    let (_server, client) = start(
        "create function down(n int) returns int language plpgsql
             as $$ begin if n = 0 then return 0; end if; return 1 + down(n - 1); end $$;
         create function sql_down(n int) returns int language sql
             as 'select case when n = 0 then 0 else 1 + sql_down(n - 1) end'",
    )
    .await;
    assert_eq!(rows(&client, "select down(200), sql_down(100)").await, ["200|100"]);
    for deep in ["select down(100000)", "select sql_down(100000)"] {
        assert_eq!(failure(&client, deep).await, "54001", "{deep}");
    }
    assert_eq!(rows(&client, "select down(3)").await, ["3"], "the session goes on");
}

#[tokio::test]
async fn procedure_commits_only_outside_a_transaction_block() {
    let (_server, client) = start(
        "create table log (n int primary key);
         create procedure every_second() language plpgsql as $$ begin
             for i in 1..6 loop
                 insert into log values (i);
                 if i % 2 = 0 then commit; else rollback; end if;
             end loop; end $$;
         create function commits() returns void language plpgsql as $$ begin commit; end $$;
         create procedure outer_one() language plpgsql as $$ begin call every_second(); end $$",
    )
    .await;
    run(&client, "call every_second()").await;
    assert_eq!(rows(&client, "select n from log order by n").await, ["2", "4", "6"]);
    run(&client, "delete from log").await;
    run(&client, "call outer_one()").await;
    assert_eq!(rows(&client, "select count(*) from log").await, ["3"]);
    run(&client, "delete from log").await;
    run(&client, "begin").await;
    assert_eq!(failure(&client, "call every_second()").await, "2D000");
    run(&client, "rollback").await;
    assert_eq!(failure(&client, "select commits()").await, "2D000");
    let failing = "do $$ begin insert into log values (10); commit; insert into log values (11); perform 1 / 0; end $$";
    assert_eq!(failure(&client, failing).await, "22012");
    assert_eq!(rows(&client, "select n from log").await, ["10"], "what was committed stays");
    let rows = client.query("call every_second()", &[]).await.expect("the extended protocol");
    assert!(rows.is_empty());
}

#[tokio::test]
async fn ddl_in_a_do_block_rolls_back_with_exceptions_and_transactions() {
    let (_server, client) = start("create table kept (a int); insert into kept values (1)").await;
    run(
        &client,
        "do $$ begin
             create table made (a int); insert into made values (1);
             begin
                 drop table kept; create table never (a int); alter table made add column b int;
                 raise exception 'back';
             exception when others then null; end;
             insert into made values (2);
         end $$",
    )
    .await;
    assert_eq!(rows(&client, "select * from made order by 1").await, ["1", "2"]);
    assert_eq!(
        rows(&client, "select * from kept").await,
        ["1"],
        "the rolled-back DROP keeps the rows"
    );
    assert_eq!(failure(&client, "select * from never").await, "42P01");
    run(&client, "begin; do $$ begin drop table kept; end $$; rollback").await;
    assert_eq!(rows(&client, "select * from kept").await, ["1"]);
    let failing = "do $$ begin create table half (a int); perform 1 / 0; end $$";
    assert_eq!(failure(&client, failing).await, "22012");
    assert_eq!(failure(&client, "select * from half").await, "42P01");
}

#[tokio::test]
async fn read_only_transaction_applies_inside_functions() {
    let (_server, client) = start(
        "create table t (a int);
         create function writes() returns void language sql as 'insert into t values (1)';
         create function defines() returns void language plpgsql
             as $$ begin create table u (a int); end $$;
         create function stable_writes() returns void stable language plpgsql
             as $$ begin insert into t values (1); end $$",
    )
    .await;
    assert_eq!(failure(&client, "select stable_writes()").await, "0A000");
    for refused in ["select writes()", "select defines()", "call nothing()"] {
        run(&client, "begin read only").await;
        let expected = if refused.starts_with("call") { "42883" } else { "25006" };
        assert_eq!(failure(&client, refused).await, expected, "{refused}");
        run(&client, "rollback").await;
    }
    assert_eq!(rows(&client, "select count(*) from t").await, ["0"]);
}

#[tokio::test]
async fn function_with_dependent_objects_can_be_renamed_but_not_dropped() {
    let (_server, client) = start(
        "create table t (a int primary key);
         create function twice(x int) returns int immutable language sql as 'select x * 2';
         create view doubled as select twice(a) as b from t;
         create table u (a int default twice(4), b int check (twice(b) < 10));
         create index on t (twice(a));
         create type pair as (x int, y int);
         create function make() returns pair language sql as 'select 1, 2'",
    )
    .await;
    for refused in ["drop function twice(int)", "drop type pair", "drop function twice"] {
        assert_eq!(failure(&client, refused).await, "2BP01", "{refused}");
    }
    run(&client, "alter function twice(int) rename to double").await;
    run(&client, "insert into t values (1), (2); insert into u(b) values (1)").await;
    assert_eq!(rows(&client, "select b from doubled order by b").await, ["2", "4"]);
    assert_eq!(rows(&client, "select a from u").await, ["8"]);
    assert_eq!(rows(&client, "select a from t where double(a) = 4").await, ["2"]);
    run(&client, "drop function double(int) cascade; drop type pair cascade").await;
    assert_eq!(failure(&client, "select * from doubled").await, "42P01");
    assert_eq!(failure(&client, "select make()").await, "42883");
    run(&client, "insert into u(b) values (100)").await;
    assert_eq!(rows(&client, "select a is null from u where b = 100").await, ["t"]);
}

#[tokio::test]
async fn prepared_calls_take_parameters_and_see_replaced_functions() {
    let (_server, client) = start(
        "create function add(a int, b int default 10) returns int language sql as 'select a + b';
         create procedure add_both(a int, inout b int, out c text) language plpgsql
             as $$ begin b := a + b; c := 'sum ' || b; end $$",
    )
    .await;
    let add = client.prepare("select add($1)").await.expect("prepared");
    let value: i32 = client.query_one(&add, &[&1]).await.expect("called").get(0);
    assert_eq!(value, 11);
    run(&client, "create or replace function add(a int, b int default 10) returns int language sql as 'select a * b'")
        .await;
    let value: i32 = client.query_one(&add, &[&7]).await.expect("called").get(0);
    assert_eq!(value, 70);
    let row = client.query_one("call add_both($1, $2, null)", &[&2, &3]).await.expect("called");
    assert_eq!((row.get::<_, i32>("b"), row.get::<_, &str>("c")), (5, "sum 5"));
    run(&client, "drop function add(int, int)").await;
    assert!(client.query_one(&add, &[&7]).await.is_err());
}

const AUDITED: &str = "create table t (id int primary key, v text, n int default 0);
    create table log (k serial primary key, line text);
    create function note() returns trigger language plpgsql as $$ begin
        insert into log(line) values (concat_ws(' ', tg_when, tg_level, tg_op, old.id, new.id));
        if tg_level = 'ROW' and tg_when = 'BEFORE' and tg_op <> 'DELETE' then new.v := upper(new.v); end if;
        return coalesce(new, old); end $$;
    create trigger a before insert or update or delete on t for each statement execute function note();
    create trigger b before insert or update or delete on t for each row execute function note();
    create trigger c after insert or update or delete on t for each row execute function note();
    create trigger d after insert or update or delete on t for each statement execute function note()";

#[tokio::test]
async fn triggers_fire_around_every_kind_of_change() {
    let (_server, client) = start(AUDITED).await;
    run(&client, "insert into t values (1, 'one'), (2, 'two')").await;
    run(&client, "update t set v = 'uno' where id = 1").await;
    run(&client, "delete from t where id = 2").await;
    let fired = [
        "BEFORE STATEMENT INSERT",
        "BEFORE ROW INSERT 1",
        "BEFORE ROW INSERT 2",
        "AFTER ROW INSERT 1",
        "AFTER ROW INSERT 2",
        "AFTER STATEMENT INSERT",
        "BEFORE STATEMENT UPDATE",
        "BEFORE ROW UPDATE 1 1",
        "AFTER ROW UPDATE 1 1",
        "AFTER STATEMENT UPDATE",
        "BEFORE STATEMENT DELETE",
        "BEFORE ROW DELETE 2",
        "AFTER ROW DELETE 2",
        "AFTER STATEMENT DELETE",
    ];
    assert_eq!(rows(&client, "select line from log order by k").await, fired);
    assert_eq!(rows(&client, "select id, v from t").await, ["1|UNO"]);
    // A prepared point update must not take the fast path when the table has triggers.
    run(&client, "delete from log").await;
    let update = client.prepare("update t set v = $1 where id = $2").await.expect("prepared");
    client.execute(&update, &[&"due", &1]).await.expect("updated");
    assert_eq!(rows(&client, "select v from t").await, ["DUE"]);
    assert_eq!(rows(&client, "select count(*) from log").await, ["4"]);
    run(&client, "begin; update t set v = 'x'; rollback").await;
    assert_eq!(rows(&client, "select count(*) from log").await, ["4"]);
}

#[tokio::test]
async fn copy_and_cascades_fire_triggers_too() {
    let (_server, client) = start(AUDITED).await;
    run(
        &client,
        "create table child (id int primary key, t int references t on delete cascade);
         create trigger c after delete on child for each row execute function note()",
    )
    .await;
    let sink =
        client.copy_in::<_, Cursor<Vec<u8>>>("copy t (id, v) from stdin").await.expect("copy");
    futures::pin_mut!(sink);
    futures::SinkExt::send(
        &mut sink,
        Cursor::new(
            b"7	seven
"
            .to_vec(),
        ),
    )
    .await
    .expect("sent");
    sink.finish().await.expect("copied");
    assert_eq!(rows(&client, "select v from t").await, ["SEVEN"]);
    assert_eq!(rows(&client, "select count(*) from log").await, ["4"]);
    run(&client, "insert into child values (70, 7); delete from log").await;
    run(&client, "delete from t").await;
    let cascaded = rows(&client, "select line from log where line like '%70'").await;
    assert_eq!(cascaded, ["AFTER ROW DELETE 70"]);
}

#[tokio::test]
async fn before_trigger_can_reject_or_skip_a_row() {
    let (_server, client) = start(
        "create table t (id int primary key);
         create function guard() returns trigger language plpgsql as $$ begin
             if new.id = 13 then raise exception 'unlucky' using errcode = '23514'; end if;
             if new.id < 0 then return null; end if;
             return new; end $$;
         create trigger g before insert or update on t for each row execute function guard()",
    )
    .await;
    run(&client, "insert into t values (1), (-1), (2)").await;
    assert_eq!(failure(&client, "insert into t values (3), (13)").await, "23514");
    assert_eq!(failure(&client, "update t set id = 13 where id = 1").await, "23514");
    assert_eq!(rows(&client, "select id from t order by id").await, ["1", "2"]);
    assert_eq!(failure(&client, "drop function guard()").await, "2BP01");
    run(&client, "alter table t disable trigger g").await;
    run(&client, "insert into t values (13)").await;
    run(&client, "drop function guard() cascade").await;
    run(&client, "insert into t values (-5)").await;
    let instead = "create trigger x instead of insert on t for each row execute function note()";
    assert_eq!(failure(&client, instead).await, "42809", "INSTEAD OF triggers need a view");
}

#[tokio::test]
async fn recursive_triggers_hit_the_depth_limit() {
    let (_server, client) = start(
        "create table t (id int);
         create function again() returns trigger language plpgsql
             as $$ begin insert into t values (new.id + 1); return null; end $$;
         create trigger a after insert on t for each row execute function again()",
    )
    .await;
    assert_eq!(failure(&client, "insert into t values (1)").await, "54001");
    assert_eq!(rows(&client, "select count(*) from t").await, ["0"]);
}

/// The statement must fail with 0A000 instead of hanging.
#[tokio::test]
async fn domain_check_cannot_open_a_cursor_while_parsing_an_array_literal() {
    let (_server, client) = start(
        "set statement_timeout = '30s';
         create function with_cursor() returns bool language plpgsql as $$
             declare c refcursor; begin open c for select 1; close c; return true; end $$;
         create domain checked as int check (with_cursor())",
    )
    .await;
    assert_eq!(rows(&client, "select 1::checked").await, ["1"]);
    assert_eq!(failure(&client, "select '{1}'::checked[]").await, "0A000");
}

#[tokio::test]
async fn record_fields_resolve_again_when_the_row_type_changes() {
    let (_server, client) = start(
        "create function shapes(queries text[]) returns text language plpgsql as $$
         declare r record; later int := 7; one text; got text; seen text := '';
         begin
             foreach one in array queries loop
                 execute one into r;
                 select concat(r.b, later) into got;
                 seen := concat(seen, r.b, later, '/', got, ';');
             end loop;
             return seen;
         end $$",
    )
    .await;
    let queries = "select shapes(array['select 1 as a, 2 as b', 'select 3 as b, 4 as a',
        'select true as c, 0 as d, 2.5 as b', 'select 5 as a, 6 as b'])";
    assert_eq!(rows(&client, queries).await, ["27/27;37/37;2.57/2.57;67/67;"]);
    let missing = "select shapes(array['select 1 as b', 'select 1 as a'])";
    assert_eq!(failure(&client, missing).await, "42703");
}

#[tokio::test]
async fn record_variable_works_with_hundreds_of_row_types() {
    let (_server, client) = start(
        "create function sums() returns text language plpgsql as $$
         declare r record; assigned int := 0; selected int := 0;
         begin
             for i in 1..300 loop
                 execute format('select 0 as c%s, %s as v', i, i) into r;
                 assigned := assigned + r.v;
                 select selected + r.v into selected;
             end loop;
             return concat(assigned, ' ', selected);
         end $$",
    )
    .await;
    assert_eq!(rows(&client, "select sums()").await, ["45150 45150"]);
}

#[tokio::test]
async fn one_trigger_function_handles_two_row_types_in_one_statement() {
    let (_server, client) = start(
        "create table narrow (v int); create table wide (note text, v numeric);
         create table seen (entry text);
         create function doubled() returns trigger language plpgsql as $$ begin
             new.v := new.v * 2;
             insert into seen values (concat(tg_table_name, ' ', new.v));
             return new; end $$;
         create trigger d before insert on narrow for each row execute function doubled();
         create trigger d before insert on wide for each row execute function doubled()",
    )
    .await;
    let fill = "do $$ begin for i in 1..2 loop
        insert into narrow values (i); insert into wide values ('x', i + 0.25); end loop; end $$";
    run(&client, fill).await;
    assert_eq!(
        rows(&client, "select entry from seen order by entry").await,
        ["narrow 2", "narrow 4", "wide 2.50", "wide 4.50"]
    );
}

#[tokio::test]
async fn polymorphic_and_recursive_calls_keep_their_own_variables() {
    let (_server, client) = start(
        "create function power_of(base anyelement, n int) returns anyelement language plpgsql as $$
         declare rest base%type;
         begin
             if n = 1 then return base; end if;
             select power_of(base, n - 1) into rest;
             rest := rest * base;
             return rest;
         end $$",
    )
    .await;
    let powers = "select power_of(2, 5), power_of(1.5, 2), power_of(65536::int8, 3)";
    assert_eq!(rows(&client, powers).await, ["32|2.25|281474976710656"]);
}

#[tokio::test]
async fn expressions_read_aliases_shadowed_variables_and_the_found_flag() {
    let (_server, client) = start(
        "create function names(int) returns text language plpgsql as $$
         <<top>> declare given alias for $1; n int := 10; seen text := '';
         begin
             for i in 1..2 loop
                 perform 1 where i = 2;
                 given := given + 1;
                 declare n int := i;
                 begin
                     seen := concat(seen, $1, ' ', given, ' ', found::int, ' ', top.n + n, ';');
                 end;
             end loop;
             return seen;
         end $$",
    )
    .await;
    assert_eq!(rows(&client, "select names(4)").await, ["5 5 0 11;6 6 1 12;"]);
}

#[tokio::test]
async fn plpgsql_loop_sees_search_path_role_and_catalog_changes() {
    let (_server, client) = start(
        "create schema s1; create table s1.t (v int); insert into s1.t values (1);
         create schema s2; create table s2.t (v text); insert into s2.t values ('two');
         create role r1; create role r2;
         create function paths() returns text language plpgsql as $$
         declare got text; seen text := '';
         begin
             for i in 1..2 loop
                 perform set_config('search_path', concat('s', i), true);
                 select v into got from t;
                 seen := concat(seen, current_schema(), ' ', got, ';');
             end loop;
             return seen;
         end $$;
         create function roles() returns text language plpgsql as $$
         declare seen text := '';
         begin
             for i in 1..2 loop
                 execute concat('set local role r', i);
                 seen := concat(seen, current_user, ';');
             end loop;
             return seen;
         end $$;
         create function tables() returns text language plpgsql as $$
         declare got text; seen text := '';
         begin
             for i in 1..2 loop
                 execute format('create table fresh as select %s as v', i);
                 select v into got from fresh;
                 seen := concat(seen, got, ';');
                 drop table fresh;
             end loop;
             return seen;
         end $$",
    )
    .await;
    assert_eq!(rows(&client, "select paths()").await, ["s1 1;s2 two;"]);
    assert_eq!(rows(&client, "select roles()").await, ["r1;r2;"]);
    assert_eq!(rows(&client, "select tables()").await, ["1;2;"]);
}

#[tokio::test]
async fn assignment_in_a_loop_checks_not_null_and_range_each_time() {
    let (_server, client) = start(
        "create function checked() returns text language plpgsql as $$
         declare required int not null := 0; small int2; seen text := '';
         begin
             for i in 1..3 loop
                 begin required := nullif(i, 3);
                 exception when others then seen := concat(seen, sqlstate, ' '); end;
                 begin small := i * 15000;
                 exception when others then seen := concat(seen, sqlstate, ' '); end;
             end loop;
             return concat(seen, required, ' ', small);
         end $$",
    )
    .await;
    assert_eq!(rows(&client, "select checked()").await, ["22004 22003 2 30000"]);
}

/// The handler is exited by a resource limit error, which an outer block catches.
#[tokio::test]
async fn bare_raise_fails_after_an_exception_handler_has_been_exited() {
    let (_server, client) = start("select 1").await;
    // The final RAISE is outside both handlers, so it has no error to raise again.
    let block = "do $$ declare n int := 30000; q tsquery; begin
        begin
            begin n := n / 0;
            exception when division_by_zero then q := plainto_tsquery('simple', repeat('a ', n));
            end;
        exception when statement_too_complex then n := 0;
        end;
        if n = 0 then raise; end if;
    end $$";
    assert_eq!(failure(&client, block).await, "0Z002");
}

#[tokio::test]
async fn function_replaced_during_a_statement_runs_its_new_body() {
    let (_server, client) = start(
        "create function answer() returns text language plpgsql as 'begin return 1; end';
         create function redefine() returns int language plpgsql as $$ begin
             create or replace function answer() returns text language plpgsql
                 as 'begin return 2; end';
             return 0;
         end $$;
         create function afterwards() returns text language plpgsql as $$ begin
             perform redefine(), answer();
             return answer();
         end $$",
    )
    .await;
    assert_eq!(rows(&client, "select afterwards()").await, ["2"]);
}

#[tokio::test]
async fn plpgsql_parameter_numbers_refer_only_to_arguments() {
    let (_server, client) = start(
        "create function simple(a int) returns int language plpgsql
             as $$ declare b int = 7; begin return $2; end $$;
         create function queried(a int) returns int language plpgsql
             as $$ declare b int = 7; begin return (select $2 from generate_series(1, 1)); end $$;
         create function with_output(a int, out o int) language plpgsql
             as $$ declare b int = 7; begin $2 = $1 + b; o = $2 + 1; end $$;
         create function dynamic(a int) returns int language plpgsql
             as $$ declare b int; begin execute 'select $2' into b using 5, 6; return b; end $$;
         create table t (id int);
         create function fired() returns trigger language plpgsql
             as $$ begin perform $1; return new; end $$;
         create trigger fired before insert on t for each row execute function fired()",
    )
    .await;
    for sql in [
        "select simple(1)",
        "select queried(1)",
        "do $$ declare b int = 7; begin perform $1; end $$",
        "do $$ begin perform $1; end $$",
        "insert into t values (1)",
    ] {
        assert_eq!(failure(&client, sql).await, "42P02", "{sql}");
    }
    assert_eq!(rows(&client, "select with_output(1), dynamic(1)").await, ["9|6"]);
}
