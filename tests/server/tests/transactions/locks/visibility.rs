//! Tests that after a session acquires an advisory lock, its statements either see what the lock's
//! earlier holders committed, or fail with 40001.

use tests::connect::{connect, rows};
use tests::script::Script;
use tests::wait::poll_async;
use tests::{Options, Server};
use tokio_postgres::Client;

use super::{TIMEOUT, check, in_processes, run, stable_cluster, value};

const SETUP: &str = "create table seat (n int); create table request (n int);
    create function book(wanted int) returns void language plpgsql as $$ begin
        perform pg_advisory_xact_lock(1);
        if not exists (select from seat where n = wanted) then insert into seat values (wanted); end if;
    end $$;
    create function book_sql(int) returns void language sql as $$ select pg_advisory_xact_lock_shared(1);
        insert into seat select $1 where not exists (select from seat where n = $1) $$;
    create function book_if_free(wanted int) returns void language plpgsql as $$ begin
        if not exists (select from seat where n = wanted) then perform book(wanted); end if;
    end $$;
    create procedure book_later(wanted int) language plpgsql as $$ begin commit; perform book(wanted); end $$;
    create function on_request() returns trigger language plpgsql as $$ begin perform book(new.n); return new; end $$;
    create trigger books before insert on request for each row execute function on_request()";

/// Each statement takes advisory lock 1, and books seat 7 unless it is already booked.
const BOOKINGS: [&str; 7] = [
    "select book(7)",
    "select book_sql(7)",
    "select book_if_free(7)",
    "call book_later(7)",
    "do $$ begin perform book(7); end $$",
    "insert into request values (7), (7)",
    "do $$ begin perform pg_advisory_lock(1);
        insert into seat select 7 where not exists (table seat); perform pg_advisory_unlock(1); end $$",
];

/// Runs `waiter` until it blocks on advisory lock 1. `holder`, which has that lock, then commits
/// `work` and releases the lock.
async fn run_after_holder(holder: &Client, work: &str, waiter: impl Future<Output = ()>) {
    run(holder, "select pg_advisory_lock(1)").await;
    let hold = async {
        let waiting =
            || async { rows(holder, "select pid from pg_locks where not granted").await.pop() };
        poll_async(TIMEOUT, waiting).await.expect("a waiter");
        run(holder, work).await;
        run(holder, "select pg_advisory_unlock(1)").await;
    };
    tokio::join!(hold, waiter);
}

async fn waiters_see_the_holders_work(holder: &Client, waiter: &Client) {
    run(holder, SETUP).await;
    for sql in BOOKINGS {
        run_after_holder(holder, "select book(7)", run(waiter, sql)).await;
        assert_eq!(rows(holder, "delete from seat returning n").await, ["7"], "{sql}");
        let extended = async { waiter.execute(sql, &[]).await.map(drop).expect(sql) };
        run_after_holder(holder, "select book(7)", extended).await;
        assert_eq!(rows(holder, "delete from seat returning n").await, ["7"], "{sql}");
    }
    let migrate = "do $$ begin
        begin perform pg_advisory_xact_lock(1); perform 1 / 0; exception when division_by_zero then null; end;
        if to_regclass('version') is null then create table version (n int); end if;
        insert into version select count(*) from version;
    end $$";
    run_after_holder(holder, migrate, run(waiter, migrate)).await;
    assert_eq!(value(holder, "select array_agg(n order by n) from version").await, "{0,1}");
}

#[tokio::test]
async fn advisory_lock_waiter_sees_commits_of_the_holder_in_functions_and_triggers() {
    let server = Server::start(Options::default());
    waiters_see_the_holders_work(&connect(&server).await, &connect(&server).await).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn advisory_lock_waiter_sees_commits_of_a_holder_on_another_node() {
    let servers = stable_cluster(in_processes());
    waiters_see_the_holders_work(&connect(&servers[1]).await, &connect(&servers[2]).await).await;
}

/// Taking an advisory lock refreshes the transaction's snapshot. If the snapshot cannot be
/// refreshed, reads of changed data fail with 40001. An AS OF SYSTEM TIME transaction keeps its
/// snapshot.
#[tokio::test]
async fn transaction_reads_no_stale_data_after_taking_an_advisory_lock() {
    check(&[
        Script {
            name: "unchanged reads, writes and an open cursor let the snapshot move",
            setup: "create table a (id int primary key); create table b (id int primary key); insert into b values (1), (2)",
            steps: "
            1 begin
            1 declare c cursor for select id from b order by id
            1 fetch c => [1]
            1 insert into b values (3)
            2 insert into a values (1)
            1 select 1 from pg_try_advisory_xact_lock(1)
            1 select id from a => [1]
            1 fetch c => [2]
            1 commit",
        },
        Script {
            name: "after a changed read only stale reads fail",
            setup: "",
            steps: "
            1 begin
            1 select id from a => [1]
            2 insert into a values (2)
            1 select 1 from pg_try_advisory_lock_shared(2)
            1 select id from a where id = 1 => [1]
            1 select id from b order by id => [1 2 3]
            1 savepoint s
            1 select id from a where id = 2 => 40001
            1 rollback to s
            1 select id from a where id in (1, 2) => 40001
            1 rollback to s
            1 select count(*) from a => 40001",
        },
        Script {
            name: "the catalog moves unless the transaction depends on it",
            setup: "",
            steps: "
            1 begin
            1 select id from b where id = 1
            1 savepoint s
            3 begin
            3 insert into b values (4)
            2 create table c as select 5 as id
            1 select 1 from pg_advisory_xact_lock_shared(3)
            1 select id from c => [5]
            1 rollback to s
            1 select id from c => [5]
            3 select 1 from pg_advisory_xact_lock_shared(3)
            3 select id from c => 40001",
        },
        Script {
            name: "a read of the past stays there",
            setup: "",
            steps: "
            1 begin as of system time '-1 microsecond'
            1 select 1
            2 insert into c values (6)
            1 select 1 from pg_advisory_xact_lock(4)
            1 select id from c => [5]",
        },
    ])
    .await;
}
