//! Common locking patterns, run by clients on three nodes without a retry loop.

use futures::future::join_all;
use tests::connect::{connect, rows, sqlstate};
use tests::wait::poll;
use tests::{Options, Server, forming};
use tokio_postgres::Client;

use super::{TIMEOUT, locking, run, stable_cluster, value};

const CLIENTS: usize = 6;
const ROUNDS: usize = 4;

/// Each entry has the statements of one transaction, a query to run after all clients have
/// finished, and that query's expected result. In the statements, `$n` is the value that the
/// previous query returned, and `$r` is the round.
const PATTERNS: [(&str, &str, usize); 16] = [
    (
        "select n from c where id = 1 for update; update c set n = $n + 1 where id = 1",
        "select n from c where id = 1",
        CLIENTS * ROUNDS,
    ),
    (
        "select n from c where id = 2; update c set n = n + 1 where id = 2",
        "select n from c where id = 2",
        CLIENTS * ROUNDS,
    ),
    (
        "select n from c where id = 3; lock c in exclusive mode; select n from c where id = 3; update c set n = $n + 1 where id = 3",
        "select n from c where id = 3",
        CLIENTS * ROUNDS,
    ),
    (
        "select n from c where id = 4; select pg_advisory_xact_lock(4); select n from c where id = 4; update c set n = $n + 1 where id = 4",
        "select n from c where id = 4",
        CLIENTS * ROUNDS,
    ),
    (
        "select id from c where id > 10 order by id for update; update c set n = n + 1 where id > 10",
        "select min(n) from c where id > 10",
        CLIENTS * ROUNDS,
    ),
    (
        "insert into u values ($r, 1) on conflict (id) do update set n = u.n + 1",
        "select sum(n) from u",
        CLIENTS * ROUNDS,
    ),
    (
        "insert into u values (100 + $r, 0) on conflict do nothing; insert into child values (100 + $r); update u set n = n + 1 where id = 100 + $r",
        "select count(*) from child",
        CLIENTS * ROUNDS,
    ),
    (
        "select id from c where id = 5 for update; insert into once select $r where not exists (select from once where id = $r)",
        "select count(*) from once",
        ROUNDS,
    ),
    (
        "select id from job where n = 0 order by id limit 1 for update skip locked; update job set n = n + 1 where id = $n",
        "select count(*) from job where n = 1",
        CLIENTS * ROUNDS,
    ),
    (
        "savepoint s; insert into u values (200 + $r, 0); update u set n = n + 1 where id = 200 + $r",
        "select sum(n) from u where id >= 200",
        CLIENTS * ROUNDS,
    ),
    ("select insert_once(100 + $r)", "select count(*) from once where id / 100 = 1", ROUNDS),
    (
        "insert into request values (200 + $r)",
        "select count(*) from once where id / 100 = 2",
        ROUNDS,
    ),
    (
        "select count(*) from once; select insert_once(300 + $r)",
        "select count(*) from once where id / 100 = 3",
        ROUNDS,
    ),
    (
        "select id from parted where id = 1 for update; insert into once select 400 + $r where not exists (select from once where id = 400 + $r)",
        "select count(*) from once where id / 100 = 4",
        ROUNDS,
    ),
    (
        "select id from (select id from c where id = 6 limit 1) one for update; insert into once select 500 + $r where not exists (select from once where id = 500 + $r)",
        "select count(*) from once where id / 100 = 5",
        ROUNDS,
    ),
    (
        "update job set n = n + 2 where id = (select id from job where n = 0 order by id limit 1 for update skip locked)",
        "select count(*) from job where n = 2",
        CLIENTS * ROUNDS,
    ),
];

const SETUP: &str = "create table c (id int primary key, n int);
    insert into c select i * (case when i > 10 then 5000 else 1 end), 0 from generate_series(1, 20) i;
    create table u (id int primary key, n int); create table child (id int references u); create table once (id int);
    create table job (id int primary key, n int); insert into job select generate_series(1, 100), 0;
    create table parted (id int primary key) partition by list (id); create table part partition of parted default;
    insert into parted values (1);
    create function insert_once(wanted int) returns int language plpgsql as $$ begin
        perform pg_advisory_xact_lock(wanted);
        insert into once select wanted where not exists (select from once where id = wanted);
        return wanted;
    end $$;
    create function on_request() returns trigger language plpgsql as $$ begin perform insert_once(new.id); return new; end $$;
    create table request (id int); create trigger once before insert on request for each row execute function on_request()";

async fn repeat(client: &Client, statements: &str) {
    for round in 0..ROUNDS {
        let mut last = String::new();
        run(client, "begin").await;
        for sql in statements.split("; ") {
            let sql = sql.replace("$n", &last).replace("$r", &round.to_string());
            if sql.starts_with("select") {
                last = rows(client, &sql).await.remove(0);
            } else if let Err(error) = client.batch_execute(&sql).await {
                assert_eq!(sqlstate(&error), "23505", "{sql}: {error:?}");
                run(client, "rollback to s").await;
            }
        }
        run(client, "commit").await;
    }
}

async fn check(servers: &[Server], patterns: &[(&str, &str, usize)]) {
    let clients = join_all(servers.iter().cycle().take(CLIENTS).map(connect)).await;
    run(&clients[0], SETUP).await;
    for (statements, query, expected) in patterns {
        join_all(clients.iter().map(|client| repeat(client, statements))).await;
        assert_eq!(value(&clients[0], query).await, expected.to_string(), "{statements}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn locking_mode_workloads_need_no_retries_on_one_node() {
    check(&[Server::start(locking(Options::adjudicators(4)))], &PATTERNS).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn locking_mode_workloads_need_no_retries_on_three_nodes() {
    check(&stable_cluster(locking(Options::default())), &PATTERNS).await;
}

/// The node must retry the commit several times. A shard accepts no commit until it has a new
/// leader, and each new leader rejects the transaction once because its snapshot is too old.
#[tokio::test(flavor = "multi_thread")]
async fn commit_survives_leader_elections_on_all_shards() {
    let mut servers = forming::nodes(3, &locking(Options::adjudicators(8)));
    let leader = forming::leaders(&servers[0])[0] as usize - 1;
    let client = connect(&servers[(leader + 1) % 3]).await;
    run(&client, "create table t (id int primary key)").await;
    run(&client, "begin; insert into t select generate_series(1, 500000, 5000)").await;
    servers[leader].kill();
    // Wait until the client's node sees a new leader. A COMMIT that it sent to the dead leader
    // would have an unknown outcome.
    let has_noticed = || {
        forming::leaders(&servers[(leader + 1) % 3]).iter().any(|node| *node as usize != leader + 1)
    };
    assert!(poll(TIMEOUT, || has_noticed().then_some(())).is_some());
    run(&client, "commit").await;
    assert_eq!(value(&client, "select count(*) from t").await, "100");
}
