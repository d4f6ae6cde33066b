//! A sequence behaves as one counter, although each node caches a block of its values.

use tests::connect::{connect, failure};
use tests::{Options, Server};

use super::{cluster, isolated, run, value};

#[tokio::test(flavor = "multi_thread")]
async fn sequence_changes_by_setval_or_alter_sequence_are_seen_on_all_nodes() {
    let mut servers = cluster();
    let clients = futures::future::join_all(servers.iter().map(connect)).await;
    run(&clients[0], "create table t (id serial primary key)").await;
    let (next, last) = ("select nextval('t_id_seq')", "select last_value, is_called from t_id_seq");
    for (setter, user) in [(0, 1), (1, 2), (2, 0)] {
        let (setter, user) = (&clients[setter], &clients[user]);
        for (change, expected) in [
            ("select setval('t_id_seq', 500)", "501"),
            ("select setval('t_id_seq', 500)", "501"),
            ("begin; select setval('t_id_seq', 7, false); rollback", "7"),
            ("alter sequence t_id_seq restart with 90", "90"),
        ] {
            run(user, "begin; select nextval('t_id_seq') from generate_series(1, 5)").await;
            run(setter, change).await;
            assert_eq!(value(user, next).await, expected, "{change}");
            run(user, "rollback").await;
            assert_eq!(value(setter, last).await, format!("{expected}|t"), "{change}");
            assert_eq!(value(setter, "select last_value from pg_sequences").await, expected);
        }
        run(user, "begin; select from t").await;
        run(setter, "truncate t restart identity").await;
        assert_eq!(failure(user, "insert into t default values").await, "40001");
        run(user, "rollback").await;
        assert_eq!(value(user, last).await, "1|f");
        // Use an explicit transaction, because an autocommit INSERT would draw another sequence
        // value each time its commit is retried.
        let insert = "begin; insert into t default values returning id; rollback";
        assert_eq!(value(user, insert).await, "1");
    }

    let draw = "select max(nextval('t_id_seq')) from generate_series(1, 10)";
    assert_eq!(value(&clients[2], draw).await, "42");
    assert_eq!(value(&clients[0], last).await, "42|t");
    servers[2].kill();
    assert_eq!(value(&clients[0], last).await, "64|t", "the end of the dead node's block");
}

#[tokio::test(flavor = "multi_thread")]
async fn sequence_restart_is_transactional() {
    for options in [Options::default(), isolated()] {
        let server = Server::start(options);
        let (client, other) = (connect(&server).await, connect(&server).await);
        let (insert, next) =
            ("insert into t default values returning id", "select nextval('t_id_seq')");
        run(&client, "create table t (id serial primary key)").await;
        run(&client, "begin; insert into t select from generate_series(1, 50)").await;
        run(&client, "truncate t restart identity").await;
        assert_eq!(value(&client, insert).await, "1");
        run(&client, "savepoint s; select setval('t_id_seq', 10); rollback to s").await;
        assert_eq!(value(&client, "select last_value from t_id_seq").await, "10");
        assert_eq!(value(&other, next).await, "51");
        run(&client, "commit").await;
        assert_eq!(value(&other, insert).await, "11");

        run(&client, "begin; alter sequence t_id_seq restart with 1000").await;
        assert_eq!(value(&client, next).await, "1000");
        run(&client, "rollback").await;
        assert_eq!(value(&client, next).await, "12");
        run(&client, "begin; create sequence s; select nextval('s'); drop sequence s; commit")
            .await;
    }
}
