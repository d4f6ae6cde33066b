//! Queries whose rows PostgreSQL computes as they are fetched, and Quorate partly before.

use tests::connect::connect;
use tests::wire::Wire;
use tests::{Options, Server};

use crate::cases::{Case, check_cases};

const REFUSED: &str = "ERROR 0A000";

/// `walk` fetches up to `count` rows of a cursor, `depth` calls deep, and runs `change` after each.
const SCHEMA: &str = "
    create table item (id int primary key, v int default 0);
    create table done (id int);
    insert into item select generate_series(1, 4);
    create function same(id int) returns int language plpgsql stable as 'begin return id; end';
    create function finish(id int) returns int language plpgsql
      as 'begin insert into done values (id); return id; end';
    create function walk(query text, change text, count int default 9, depth int default 1)
    returns text language plpgsql as $$
    declare c refcursor; id int; seen text := '';
    begin
      if depth > 1 then return walk(query, change, count, depth - 1); end if;
      open c for execute query;
      for i in 1..count loop
        fetch c into id; exit when not found; seen := seen || id; execute change using id;
      end loop;
      close c;
      return seen;
    end $$;
    create view ordered as select * from item order by id for update;
    create view locked as select id from (select id, random() r from ordered) s where r < 2;
    create view finishing as select id from (select id, finish(id) f from ordered) s where f > 0";

async fn check(mode: &str, cases: &[Case]) {
    let server = Server::start(Options::default());
    let client = connect(&server).await;
    client.batch_execute(SCHEMA).await.expect("a schema");
    client.batch_execute(&format!("set quorate.concurrency = {mode}")).await.expect("a mode");
    check_cases(&client, cases).await;
}

#[tokio::test]
async fn fetch_fails_only_if_it_would_return_a_locked_row_that_has_changed() {
    check(
        "locking",
        &[
            ("select walk('table locked', 'update item set v = 1 where id = $1')", "1234"),
            ("select walk('table locked', 'update item set v = 1 where id = 4', 3)", "123"),
            ("select walk('table locked', 'update item set v = 1 where id = 4')", REFUSED),
            ("select walk('table locked order by -id', 'update item set v = 1')", "4321"),
            ("begin; declare c cursor for table locked; fetch c", "1"),
            ("savepoint s; delete from item; rollback to s; fetch c", "2"),
            ("delete from item where id = 4; fetch c", "3"),
            ("fetch c", REFUSED),
            ("rollback", ""),
        ],
    )
    .await;
}

#[tokio::test]
async fn cursor_of_a_deep_recursion_fails_if_a_locked_row_has_changed() {
    check(
        "optimistic",
        &[
            (
                "select walk('select same(id) from item order by id limit 3 for update',
                         'update item set v = 1 where id = $1', 9, 12)",
                "123",
            ),
            (
                "select walk('select same(id) from (select * from item order by id for update) s',
                         'delete from item where id = 3', 9, 12)",
                REFUSED,
            ),
            ("select walk('select finish(id) from item order by id', 'select $1', 2, 12)", REFUSED),
            ("select walk('select finish(id) from item order by id', 'select $1', 4, 12)", "1234"),
            ("select count(*) from done", "4"),
        ],
    )
    .await;
}

#[tokio::test]
async fn writes_for_rows_that_were_not_fetched_are_not_committed() {
    check("locking", &[
        ("select walk('table finishing', 'select $1', 3)", REFUSED),
        ("begin; declare c cursor for table finishing; fetch c", "1"),
        ("commit", REFUSED),
        ("begin; savepoint s; declare c cursor for table finishing; rollback to s; commit", ""),
        ("select count(*) from done", "0"),
        ("begin; declare c cursor for table finishing; savepoint s; rollback to s", ""),
        ("commit", REFUSED),
        ("select walk('table finishing', 'select $1', 4)", "1234"),
        ("select walk('select finish(id) from item order by id for update', 'select $1', 1)", "1"),
        ("select walk('select id from item where finish(id) > 0 for update', 'select $1', 1)", "1"),
        ("select walk('table locked', 'select finish($1)', 2)", "12"),
        ("select count(*) from done", "8"),
            ("select walk('delete from done returning id', 'select $1', 0)", REFUSED),
            ("select length(walk('delete from done returning id', 'select $1', 1))", "1"),
    ])
    .await;
}

/// The values are PostgreSQL's.
#[tokio::test]
async fn locking_query_sees_the_changes_between_its_rows() {
    let setup = "
        insert into item select generate_series(5, 12);
        create function is_new(k int) returns bool language plpgsql
          as 'begin return not exists (select from done where id = k); end';
        create function remove(k int) returns int language plpgsql
          as 'begin delete from item where id = k; return k; end'";
    let cases = [
        (setup, ""),
        (
            "select walk('select id from item where is_new(id % 3) for update',
                         'insert into done values ($1 % 3)')",
            "123",
        ),
        (
            "begin; select walk('select remove(id + 1) from item order by id limit 3 for update',
                                'select $1')",
            "2",
        ),
        ("select count(*) from item; rollback", "1"),
        (
            "begin; select walk('select id, row_number() over (order by id)
                                 from (select * from item order by id for update) s',
                                'delete from item', 5); rollback",
            "12345",
        ),
        (
            "select count(remove(id + 3)), max(n) from (select id, row_number() over () n
               from (select * from item order by id for update) s) numbered",
            "6|6",
        ),
    ];
    for mode in ["optimistic", "locking"] {
        check(mode, &cases).await;
    }
}

#[tokio::test]
async fn condition_with_effects_runs_once_for_each_row() {
    let setup = "
        create sequence quota;
        set app.used = 0;
        create function in_quota() returns bool language plpgsql
          as $$begin return nextval('quota') <= 3; end$$;
        create function has_room() returns bool language plpgsql
          as $$begin return (select count(*) < 3 from done); end$$;
        create function in_budget() returns bool language plpgsql as $$
        declare used int := current_setting('app.used')::int + 1;
        begin perform set_config('app.used', used::text, false); return used <= 2; end $$";
    let cases = [
        (setup, ""),
        ("select walk('select id from item where in_quota() for update', 'select $1')", "123"),
        ("select walk('select id from item where in_budget() for update', 'select $1')", "12"),
        (
            "select walk('select id from item where clock_timestamp() >= now() and has_room() for update',
                         'insert into done values ($1)')",
            "123",
        ),
        (
            "truncate done; select walk('select id from item where random() < 2 and has_room() for key share',
                                        'insert into done values ($1)')",
            "123",
        ),
        (
            "truncate done; select walk('select id from item where id > (select min(id) from item)
                                           and nextval(''quota'') > 0 and has_room() for update',
                                        'insert into done values ($1), ($1)')",
            "23",
        ),
        (
            "set app.deadline = infinity;
             create function in_time() returns bool language plpgsql
               as $$begin return clock_timestamp() < current_setting('app.deadline')::timestamptz; end$$",
            "",
        ),
        (
            "select walk('select id from (select * from item for update) s where in_time()',
                         $$select set_config('app.deadline', now()::text, false) where $1 = 2$$)",
            "12",
        ),
    ];
    check("locking", &cases).await;
}

#[test]
fn condition_notifies_once_for_each_row() {
    let server = Server::start(Options::default());
    let mut session = Wire::start(&server);
    session.run(SCHEMA);
    session.run(
        "set quorate.concurrency = locking; listen seen;
         create function announce() returns bool language plpgsql
           as $$begin perform pg_notify('seen', gen_random_uuid()::text); return true; end$$",
    );
    let walk = "select walk('select id from item where announce() for update', 'select $1')";
    let messages = session.run(walk);
    assert_eq!(messages.iter().filter(|message| message.kind == 'A').count(), 4);
}

#[tokio::test]
async fn tables_that_a_writing_cursor_reaches_cannot_be_used_before_its_first_fetch() {
    let setup = "
        create table whole (id int) partition by range (id);
        create table part partition of whole default;
        create table child (item int references item on delete cascade);
        create function note() returns trigger language plpgsql
          as 'begin insert into done values (old.id); return old; end';
        create trigger note after delete on item for each row execute function note();
        create function between_them(query text, other text) returns text language plpgsql as $$
        declare c refcursor; seen text;
        begin open c for execute query; execute other into seen; move c; return seen; end $$";
    let cases = [
        (setup, ""),
        ("select between_them('delete from whole returning id', 'table part')", REFUSED),
        ("select between_them('delete from part returning id', 'table whole')", REFUSED),
        ("select between_them('delete from item returning id', 'table done')", REFUSED),
        ("select between_them('delete from item returning id', 'table child')", REFUSED),
        (
            "select between_them('update item set v = 1 returning id', 'select count(*) from child')",
            "0",
        ),
        ("select between_them('delete from item returning id', 'select count(*) from part')", "0"),
    ];
    check("optimistic", &cases).await;
}

#[tokio::test]
async fn advisory_locks_for_rows_that_were_not_fetched_are_not_kept_silently() {
    let cases = [
        (
            "select walk('select id from item where pg_try_advisory_lock(id) for update skip locked',
                         'select $1', 1)",
            "1",
        ),
        ("select count(*) from pg_locks where locktype = 'advisory'", "1"),
        (
            "select walk('select id from item where pg_try_advisory_lock(id) for update',
                         'select $1', 1)",
            "1",
        ),
        ("select count(*) from pg_locks where locktype = 'advisory'", "1"),
        (
            "select walk('select id from (select id, pg_try_advisory_lock(id) got from ordered) s where got',
                         'select $1', 1)",
            REFUSED,
        ),
    ];
    check("locking", &cases).await;
}

#[tokio::test]
async fn table_of_a_writing_cursor_is_not_used_before_the_first_fetch() {
    let setup = "
        create function opened() returns refcursor language plpgsql as $$
        declare c refcursor := 'c';
        begin open c for delete from item where id = 1 returning id; return c; end $$";
    let cases = [
        (setup, ""),
        ("begin; select opened(); insert into done select id from item", REFUSED),
        ("rollback; begin; select opened(); insert into done values (1); fetch c", "c ; 1"),
        ("select count(*) from item; commit", "3"),
    ];
    check("optimistic", &cases).await;
}

#[tokio::test]
async fn cursor_of_a_security_definer_function_keeps_its_search_path() {
    check(
        "optimistic",
        &[
            (
                "create schema other; create table other.done (id int);
             create function opened() returns refcursor language plpgsql
             security definer set search_path = public as $$
             declare c refcursor := 'c';
             begin open c for select finish(id) from item order by id; return c; end $$",
                "",
            ),
            (
                "begin; set local search_path = other; select public.opened(); fetch 2 from c",
                "c ; 1 ; 2",
            ),
            ("show search_path", "other"),
            ("commit; select count(*) from public.done; select count(*) from other.done", "2 ; 0"),
        ],
    )
    .await;
}

/// PostgreSQL returns from none to all of these rows, depending on its plan.
#[tokio::test]
async fn locking_query_that_is_joined_with_an_update_has_all_old_rows() {
    let server = Server::start(Options::default());
    let client = connect(&server).await;
    let schema = "create table t (id int primary key, n int);
                  insert into t select generate_series(1, 600), 0";
    client.batch_execute(schema).await.expect("a table");
    let old = "old as (select * from t for update)";
    let new = "new as (update t set n = n + 1 returning *)";
    for settings in [
        "set quorate.concurrency = locking",
        "set quorate.concurrency = optimistic",
        "set enable_hashjoin = off",
        "set enable_mergejoin = off",
    ] {
        client.batch_execute(settings).await.expect("a setting");
        for with in [format!("{old}, {new}"), format!("{new}, {old}")] {
            for query in [
                "select sum(new.n - old.n) from old join new using (id)",
                "select sum(new.n - old.n) from new left join old using (id)",
                "select sum(n - (select n from old where old.id = new.id)) from new",
                "select count(*) from old where id in (select id from new)",
            ] {
                let sql = format!("with {with} {query}");
                assert_eq!(tests::connect::rows(&client, &sql).await, ["600"], "{settings}: {sql}");
            }
        }
    }
}

#[tokio::test]
async fn locking_with_query_gives_its_old_rows_to_another_writer_and_under_a_limit() {
    let cases = [
        (
            "with old as (select * from item where id = 1 for update),
                  new as (update item set v = 7 where id = 1 returning *)
             select o.v || '>' || new.v from (select * from old limit 1) o join new using (id)",
            "0>7",
        ),
        (
            "with old as (select * from item for update), gone as (delete from item),
                  kept as (insert into done select id from old)
             select 1",
            "1",
        ),
        ("select count(*) from done", "4"),
    ];
    for mode in ["optimistic", "locking"] {
        check(mode, &cases).await;
    }
}

#[tokio::test]
async fn cursor_of_a_definer_keeps_its_search_path_and_the_settings_of_its_functions() {
    let setup = "
        create schema own; create schema other;
        create function own.place() returns bool language sql as 'select true';
        create function other.place() returns bool language sql as 'select false';
        create function is_own() returns bool language plpgsql as 'begin return place(); end';
        create domain checked as int check (is_own());
        create function counted() returns text language plpgsql as
          $$begin return set_config('app.n', (current_setting('app.n')::int + 1)::text, true); end$$;
        create function opened(query text) returns refcursor security definer
          set search_path = own, public language plpgsql
          as $$declare c refcursor := 'c'; begin open c for execute query; return c; end$$;
        begin; set local app.n = 0; set local search_path = other, public";
    check(
        "optimistic",
        &[
            (setup, ""),
            ("select opened('select counted() from item'); move 3 in c; fetch c", "c ; 4"),
            ("close c; select opened($$select ('{' || id || '}')::checked[] from item$$)", "c"),
            ("fetch c", "{1}"),
        ],
    )
    .await;
}
