//! Tests the LSNs of changes and of logical messages.

use tests::connect::{connect, rows};
use tests::{Options, Server, forming};

use super::{check_lsns, create_slot, get_changes};

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_increments_on_several_nodes_get_ascending_lsns() {
    let nodes = forming::nodes(3, &Options::adjudicators(2));
    let client = connect(&nodes[0]).await;
    let schema =
        "create table counters (id int primary key, n bigint not null with (merge = delta));
        insert into counters values (1, 0), (2, 0); create table log (id int primary key)";
    rows(&client, schema).await;
    create_slot(&client, "s").await;
    let write = async |writer: usize| {
        let client = connect(&nodes[writer % 3]).await;
        for round in 0..25 {
            let (first, counters) = (writer * 1_000 + round * 10, 1 + round % 2);
            let sql = format!(
                "insert into log select generate_series({first}, {first} + {writer});
                 update counters set n = n + 1 where id <= {counters}"
            );
            while client.batch_execute(&sql).await.is_err() {
                assert!(!client.is_closed());
            }
        }
    };
    futures::future::join_all((0..8).map(write)).await;
    assert_eq!(check_lsns(&client, "s").await, 25 * 36 + 8 * 37);

    // A long transaction is not dated back to its start, which is before a confirmed commit.
    let reload = connect(&nodes[1]).await;
    rows(&reload, "begin; truncate log; insert into log values (1), (2); select pg_sleep(1)").await;
    rows(&client, "update counters set n = 0").await;
    rows(&client, &get_changes("s")).await;
    rows(&reload, "commit").await;
    assert_eq!(check_lsns(&client, "s").await, 2);

    // The increments of one transaction have different LSNs, however many they are.
    rows(&client, "insert into counters select id, 0 from generate_series(3, 2100) id").await;
    for count in [700, 2_100] {
        rows(&client, &get_changes("s")).await;
        rows(&client, &format!("update counters set n = n + 1 where id <= {count}")).await;
        let distinct =
            "select count(distinct lsn) from pg_logical_slot_peek_changes('s', null, null)
                        where data like 'table%'";
        assert_eq!(rows(&client, distinct).await, [count.to_string()]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn logical_messages_follow_their_transaction_unless_they_are_not_transactional() {
    let server = Server::start(Options::default().with(&["--qp-isolation=process"]));
    let client = connect(&server).await;
    rows(&client, "create table t (id int primary key); create publication p for table t").await;
    create_slot(&client, "s").await;
    rows(&client, "select pg_create_logical_replication_slot('b', 'pgoutput')").await;
    let emit = |arguments: &str| format!("select pg_logical_emit_message({arguments})");
    rows(&client, &format!("begin; insert into t values (1); {}", emit("true, 'p', 'a'"))).await;
    rows(&client, &format!("savepoint s; {}", emit("true, 'p', 'undone'"))).await;
    let lone = rows(&client, &emit("false, 'q', 'b'::bytea")).await;
    rows(&client, &format!("rollback to s; {}; commit", emit("true, '', ''"))).await;
    rows(&client, &emit("true, 'long', repeat('x', 100000)")).await;

    check_lsns(&client, "s").await;
    let first = "select lsn from pg_logical_slot_peek_changes('s', null, 1)";
    assert_eq!(rows(&client, first).await, lone);
    let long = format!(
        "message: transactional: 1 prefix: long, sz: 100000 content:{}",
        "x".repeat(100_000)
    );
    assert_eq!(
        rows(&client, &get_changes("s")).await,
        [
            "message: transactional: 0 prefix: q, sz: 1 content:b",
            "BEGIN",
            "message: transactional: 1 prefix: p, sz: 1 content:a",
            "message: transactional: 1 prefix: , sz: 0 content:",
            "table public.t: INSERT: id[integer]:1",
            "COMMIT",
            "BEGIN",
            &long,
            "COMMIT",
        ]
    );
    for (wanted, expected) in [("false", "BRIC"), ("true", "MBMMRICBMC")] {
        let sql = format!(
            "select chr(get_byte(data, 0)) from pg_logical_slot_peek_binary_changes('b', null, null,
             'proto_version', '1', 'publication_names', 'p', 'messages', '{wanted}')"
        );
        assert_eq!(rows(&client, &sql).await.concat(), expected);
    }
}
