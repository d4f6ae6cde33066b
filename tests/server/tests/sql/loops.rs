//! Tests the optimizations for loops within one transaction: lazy reads of the transaction's own
//! writes, and in-place changes of arrays.

use tests::connect::{connect, rows};
use tests::{Options, Server};

#[tokio::test]
async fn in_place_array_updates_leave_copies_unchanged_and_roll_back_on_error() {
    let server = Server::start(Options::default());
    let client = connect(&server).await;
    let definitions = "
        create type pair as (x int, y int);
        create domain short as int[] check (cardinality(value) < 3);
        create function arrays(given int[]) returns text language plpgsql as $$
        declare
            a int[] not null := given; kept int[]; v varchar(2)[]; p pair[]; d short; square int[];
        begin
            for i in 1..5 loop
                begin a := a || 12 / (i - 4); exception when division_by_zero then kept := a; end;
                begin a[1 + 0 / (i - 5)] := a[1] + 1; exception when division_by_zero then null; end;
                begin v[i] := repeat('x', i); exception when string_data_right_truncation then null; end;
                begin d[i] := i; exception when check_violation then null; end;
                p[1].y := i;
                if i = 4 then square := '{{1}}'; end if;
                begin square := array_append(square, cardinality(square));
                exception when data_exception then null; end;
            end loop;
            return concat_ws(' ', given, a, kept, v, p, d, square);
        end $$";
    client.batch_execute(definitions).await.expect("created");
    assert_eq!(
        rows(&client, "select arrays('{0}')").await,
        [r#"{0} {4,-4,-6,-12,12} {3,-4,-6,-12} {x,xx} {"(,5)"} {1,2} {{1}}"#]
    );
}

#[tokio::test]
async fn loop_that_pops_a_queue_table_sees_new_rows_with_lower_keys() {
    let server = Server::start(Options::default());
    let (client, other) = (connect(&server).await, connect(&server).await);
    let run = async |sql: &str| client.batch_execute(sql).await.expect(sql);
    let head = async || rows(&client, "select id from jobs order by id limit 1").await;
    let pop = "do $$ begin for i in 1..50 loop
        delete from jobs where id = (select id from jobs order by id limit 1); end loop; end $$";
    run("create table jobs (id int primary key)").await;
    run("insert into jobs select generate_series(2, 400, 2)").await;
    run("set quorate.concurrency = locking").await;
    run("begin isolation level read committed").await;
    run(pop).await;
    run("declare rest cursor for select id from jobs order by id; savepoint half").await;
    run(pop).await;
    assert_eq!(head().await, ["202"]);
    run("insert into jobs values (151)").await;
    assert_eq!(head().await, ["151"]);
    run("rollback to half").await;
    assert_eq!(head().await, ["102"]);
    other.batch_execute("insert into jobs values (11)").await.expect("inserted");
    assert_eq!(head().await, ["11"]);
    assert_eq!(rows(&client, "fetch 2 from rest").await, ["102", "104"]);
}

#[tokio::test]
async fn any_and_all_over_large_arrays_return_correct_results() {
    let server = Server::start(Options::default());
    let client = connect(&server).await;
    let table = "create table t as select nullif(g, 50) as n from generate_series(1, 100) g";
    client.batch_execute(table).await.expect("created");
    let even = "array(select generate_series(2, 40, 2)::int8)";
    for (condition, count) in [
        (format!("n = any ({even})"), "20"),
        (format!("n <> all ({even})"), "79"),
        (format!("n <> any ({even})"), "99"),
        ("n <> all ('{1,2,3,4,5,6,7,8,9,null}'::int[])".to_owned(), "0"),
        ("(n = any ('{1,2,3,4,5,6,7,8,9,null}'::int[])) is null".to_owned(), "91"),
        ("n::text = any ('{91,92,93,94,95,96,97,98,99,x}')".to_owned(), "9"),
        ("n = any (array[0, 0, 0, 0, 0, 0, 0, 0, 0, n % 10 + 90])".to_owned(), "10"),
    ] {
        let query = format!("select count(*) from t where {condition}");
        assert_eq!(rows(&client, &query).await, [count], "{condition}");
    }
}

/// As in PostgreSQL, a loop fetches rows ahead unless it could commit there.
#[tokio::test]
async fn loop_fetches_rows_ahead_in_a_call_that_execute_has_started() {
    let server = Server::start(Options::default());
    let client = connect(&server).await;
    let definitions = "
        create table steps (n int);
        create function done() returns bigint volatile language sql as 'select count(*) from steps';
        create procedure count_up() language plpgsql as $$ declare seen bigint; begin
            for seen in select done() from generate_series(1, 3) loop
                insert into steps values (seen);
            end loop;
        end $$;
        create procedure indirect() language plpgsql as $$ begin call count_up(); end $$";
    client.batch_execute(definitions).await.expect("created");
    for (body, expected) in [
        ("call count_up()", "{0,1,2}"),
        ("execute 'call count_up()'", "{0,0,0}"),
        ("execute 'select 1; call indirect()'", "{0,0,0}"),
        ("execute 'do $x$ begin call count_up(); end $x$'", "{0,0,0}"),
        ("begin execute 'select 1/0'; exception when others then end; call count_up()", "{0,1,2}"),
    ] {
        rows(&client, "delete from steps").await;
        rows(&client, &format!("do $$ begin {body}; end $$")).await;
        let seen = rows(&client, "select array_agg(n order by n) from steps").await;
        assert_eq!(seen, [expected], "{body}");
    }
}
