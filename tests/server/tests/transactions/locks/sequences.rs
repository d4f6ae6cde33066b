//! Tests that in locking mode sequence values increase in request order, whichever node serves each
//! request.

use tests::connect::{connect, failure};
use tests::wait::poll;
use tests::{Options, Server, forming};
use tokio_postgres::Client;

use super::{TIMEOUT, in_processes, locking, run, stable_cluster, value};

async fn clients(servers: &[Server]) -> Vec<Client> {
    futures::future::join_all(servers.iter().map(connect)).await
}

async fn next(client: &Client) -> i64 {
    value(client, "select nextval('s')").await.parse().expect("a number")
}

#[tokio::test(flavor = "multi_thread")]
async fn sequence_values_are_gapless_and_ordered_across_nodes() {
    for options in [Options::default(), in_processes()] {
        let servers = stable_cluster(locking(options));
        let clients = clients(&servers).await;
        run(&clients[0], "create sequence s maxvalue 5000").await;
        for (expected, client) in (1..=100).zip(clients.iter().cycle()) {
            assert_eq!(next(client).await, expected);
        }
        // A bulk statement fetches sequence values in batches. The session's next `nextval` request
        // gives back the unused values of the last batch, so there is no gap.
        let bulk = "select max(nextval('s')) from generate_series(1, 1000)";
        for (round, client) in (0..).zip(&clients) {
            assert_eq!(value(client, bulk).await, (1_100 + round * 1_001).to_string());
            assert_eq!(next(client).await, 1_101 + round * 1_001);
        }
        for client in &clients {
            run(client, "select setval('s', 4997)").await;
            for (expected, other) in (4_998..).zip(&clients) {
                assert_eq!(next(other).await, expected);
            }
            assert_eq!(failure(client, "select nextval('s')").await, "2200H");
        }
        run(&clients[1], "alter sequence s restart with 7").await;
        assert_eq!((next(&clients[2]).await, next(&clients[0]).await), (7, 8));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn sequence_values_stay_ordered_after_any_node_loss() {
    let mut servers = forming::nodes(3, &locking(Options::default()));
    run(&connect(&servers[0]).await, "create sequence s").await;
    let mut last = 0;
    for lost in 0..3 {
        servers[lost].kill();
        let mut clients = Vec::new();
        for server in [&servers[(lost + 1) % 3], &servers[(lost + 2) % 3]] {
            let is_alive = |leader: &u64| ![0, lost as u64 + 1].contains(leader);
            poll(TIMEOUT, || forming::leaders(server).iter().all(is_alive).then_some(()))
                .expect("the other nodes lead");
            clients.push(tests::bank::connect_soon(server).await);
        }
        for client in clients.iter().cycle().take(6) {
            let drawn = next(client).await;
            assert!(drawn > last, "{drawn} follows {last} without node {}", lost + 1);
            last = drawn;
        }
        servers[lost].restart();
        forming::wait_formed(&servers[lost], 3);
    }
}

/// A batch appends to three streams, and takes each stream's lock before it draws the event's id.
/// Before it reaches the second stream, another session appends to that.
///
/// Checks: K1
#[tokio::test(flavor = "multi_thread")]
async fn sequence_value_is_never_older_than_the_lock_under_which_it_is_drawn() {
    let servers = stable_cluster(locking(Options::default()));
    let [batch, other, observer] = &clients(&servers).await[..] else { panic!("three nodes") };
    run(
        batch,
        "create table event (id bigserial primary key, stream int, name text);
         create table stream (id int primary key); insert into stream values (1), (2), (3);
         create table stream_1 (); create table stream_2 (); create table stream_3 ();
         create function by_advisory(s int) returns int language sql
           as 'select pg_advisory_xact_lock(s); select s';
         create function by_row(s int) returns int language sql
           as 'select id from stream where id = s for update';
         create function by_table(s int) returns int language plpgsql
           as $$ begin execute format('lock table stream_%s', s); return s; end $$;
         create function slowly(s int) returns int language sql
           as 'select pg_sleep(1) where s = 2; select s'",
    )
    .await;
    let waits = "select count(*) from pg_locks where not granted";
    let has_drawn = "select count(*) from pg_sequences where last_value > 0";
    for lock in ["by_advisory", "by_row", "by_table"] {
        for is_waited_for in [true, false] {
            run(other, "truncate event restart identity").await;
            let append = format!("insert into event (stream, name) values ({lock}(2), 'other')");
            let (stream, sign) = match is_waited_for {
                true => ("s", waits),
                false => ("slowly(s)", has_drawn),
            };
            if is_waited_for {
                run(other, &format!("begin; select {lock}(2)")).await;
            }
            let appends = format!(
                "insert into event (stream, name) select s, 'batch'
                 from (select {lock}({stream}) s from generate_series(1, 3) s) locked"
            );
            let interleave = async {
                while value(observer, sign).await != "1" {}
                run(other, &format!("select {lock}(2); {append}")).await;
                // If the machine is slow, the batch has taken the lock first.
                let seen = "select count(*) from event where stream = 2 and name = 'batch'";
                let is_last = value(other, seen).await == "1";
                run(other, "commit").await;
                is_last
            };
            if !is_waited_for {
                run(other, "begin").await;
            }
            let ((), is_last) = tokio::join!(run(batch, &appends), interleave);
            let order = "select string_agg(name, ' ' order by id) from event where stream = 2";
            let expected = if is_last { "batch other" } else { "other batch" };
            assert_eq!(value(observer, order).await, expected, "{lock}, {is_waited_for}");
        }
    }
}
