//! A trigger guards a rule with a lock that its transaction holds without changing a row.

use std::time::Instant;

use tests::connect::{connect, failure};
use tests::script::Protocol;
use tests::waits::deviations;
use tests::{Options, Server};
use tokio_postgres::Client;

use super::{TIMEOUT, locking, run, stable_cluster, value};

const TABLES: &str = "
    create table room (id int primary key, n int); insert into room values (1, 0);
    create trigger same before update on room for each row
        execute function suppress_redundant_updates_trigger();
    create function keep() returns trigger language plpgsql as 'begin return null; end';
    create trigger keep before delete on room for each row execute function keep();
    create table primary_key (id int primary key);
    create table unique_key (id int unique);
    create table deferrable_key (id int unique deferrable);
    create table excluded_key (id int4range, exclude using gist (id with &&));
    create table booking (guest text primary key);
    create table finished ();
    create sequence has_counted";

const GUARDS: [&str; 9] = [
    "perform from room for update",
    "insert into room values (1, 0) on conflict (id) do update set n = 1 where false",
    "update room set n = 0",
    "merge into room using (select) s on true when matched then update set n = 0",
    "delete from room",
    "insert into primary_key values (1); delete from primary_key",
    "insert into unique_key values (1); delete from unique_key",
    "insert into deferrable_key values (1); delete from deferrable_key",
    "insert into excluded_key values ('[1,5)'); delete from excluded_key",
];

/// Empties the bookings. The trigger of the guest `slow` goes on only when `finished` has a row.
async fn guard_with(client: &Client, guard: &str) {
    let sql = format!(
        "delete from booking; delete from finished; select setval('has_counted', 1, false);
         create or replace function one_guest() returns trigger language plpgsql as $$
         declare taken boolean;
         begin
             {guard};
             taken := exists (select from booking);
             if new.guest = 'slow' then
                 perform nextval('has_counted');
                 while not exists (select from finished) loop end loop;
             end if;
             if taken then raise 'the room is taken'; end if;
             return new;
         end $$;
         create or replace trigger one_guest before insert on booking for each row
             execute function one_guest()"
    );
    run(client, &sql).await;
}

/// Checks: K1
#[tokio::test(flavor = "multi_thread")]
async fn trigger_sees_the_commit_of_every_kind_of_lock_holder() {
    let servers = stable_cluster(locking(Options::default()));
    let (first, observer) = (connect(&servers[1]).await, connect(&servers[2]).await);
    run(&first, TABLES).await;
    for guard in GUARDS {
        guard_with(&first, guard).await;
        let second = connect(&servers[0]).await;
        let process_id = value(&second, "select pg_backend_pid()").await;
        run(&first, "begin; insert into booking values ('first')").await;
        let slow = async move { failure(&second, "insert into booking values ('slow')").await };
        let (slow, began) = (tokio::spawn(slow), Instant::now());
        let has_begun = format!(
            "select is_called or pg_blocking_pids({process_id}) <> '{{}}' from has_counted"
        );
        while value(&observer, &has_begun).await != "t" {
            assert!(began.elapsed() < TIMEOUT, "{guard}: the trigger neither runs nor waits");
        }
        run(&first, "commit; insert into finished default values").await;
        assert_eq!(slow.await.expect("no panic"), "P0001", "{guard}");
    }
}

/// The first holder is optimistic, so the second one takes no notice of its lock before COMMIT.
///
/// Checks: K3
#[tokio::test(flavor = "multi_thread")]
async fn every_kind_of_lock_conflicts_with_that_of_an_optimistic_transaction() {
    let server = Server::start(Options::default());
    let (first, second) = (connect(&server).await, connect(&server).await);
    run(&first, TABLES).await;
    // A locking transaction waits for an optimistic FOR UPDATE.
    for (mode, guards) in [("optimistic", &GUARDS[..]), ("locking", &GUARDS[1..])] {
        run(&second, &format!("set quorate.concurrency = {mode}")).await;
        for guard in guards {
            guard_with(&first, guard).await;
            run(&first, "begin; insert into booking values ('first')").await;
            run(&second, "begin; insert into booking values ('second')").await;
            run(&first, "commit").await;
            // Under READ COMMITTED, this moves the snapshot past the first commit.
            run(&second, "select from booking").await;
            assert_eq!(failure(&second, "commit").await, "40001", "{mode}: {guard}");
        }
    }
}

#[tokio::test]
async fn upsert_that_changes_nothing_commits_nothing_outside_a_transaction_block() {
    let server = Server::start(Options::default());
    let (first, second) = (connect(&server).await, connect(&server).await);
    run(&first, TABLES).await;
    run(&first, "begin; update room set n = 2").await;
    run(&second, GUARDS[1]).await;
    run(&first, "commit").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn insert_does_not_wait_for_the_waiters_of_a_deleted_row() {
    const CASES: &str = "
# the waiter has asked for one row
1 begin
1 delete from t where id = 1
2 begin
2 select id from t where id = 1 for update => waits
1 commit
2 ... => []
3 insert into t values (1, 0) => 1 row

# the waiter keeps its other rows
1 begin
1 update t set id = 3, n = 0 where id = 1
2 begin
2 update t set n = n + 1 where n > 0 => waits
1 commit
2 ... => 1 row
3 insert into t values (1, 0) on conflict do nothing => 1 row
3 select id from t where id = 2 for update nowait => 55P03

# the waiter is a function
1 begin
1 delete from t where id = 1
2 begin
2 do 'begin update t set n = n + 1; end' => waits
1 commit
2 ...
3 insert into t values (1, 0) => 1 row
3 select id from t where id = 2 for update nowait => 55P03

# an insert that has waited for its key does not lock the row that it finds
1 begin
1 insert into t values (3, 0)
2 begin
2 insert into t values (3, 1) on conflict do nothing => waits
1 commit
2 ... => 0 rows
3 select n from t where id = 3 for update nowait => [0]
";
    let options = locking(Options::default());
    for servers in [vec![Server::start(options.clone())], stable_cluster(options)] {
        let found = deviations(&servers, CASES, Protocol::Simple).await;
        assert!(found.is_empty(), "{found:#?}");
    }
}
