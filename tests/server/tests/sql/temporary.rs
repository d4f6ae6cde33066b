//! Temporary tables belong to their session: others do not see them, they move with it, and end with it.

use tests::connect::{connect, failure, rows};
use tests::{Options, Server};

#[tokio::test(flavor = "multi_thread")]
async fn sessions_do_not_see_each_others_temporary_tables_and_never_conflict() {
    let server = Server::start(Options::default());
    let (first, second) = (connect(&server).await, connect(&server).await);
    for (client, text) in [(&first, "one"), (&second, "two")] {
        client
            .batch_execute("begin; create temp table t (a text primary key)")
            .await
            .expect("made");
        client.execute("insert into t values ($1)", &[&text]).await.expect("inserted");
    }
    for (client, text) in [(&first, "one"), (&second, "two")] {
        client.batch_execute("commit").await.expect("nobody else is concerned");
        assert_eq!(rows(client, "select a from t").await, [text]);
    }
    drop(first);
    let third = connect(&server).await;
    assert_eq!(failure(&third, "select * from t").await, "42P01");
}

#[tokio::test(flavor = "multi_thread")]
async fn temporary_tables_end_with_their_node_and_leave_no_trace() {
    let mut server = Server::start(Options::default());
    let client = connect(&server).await;
    client
        .batch_execute("create temp table t as select g as a from generate_series(1, 1000) g")
        .await
        .expect("made");
    server.kill();
    server.restart();
    let client = connect(&server).await;
    assert_eq!(failure(&client, "select * from t").await, "42P01");
    client
        .batch_execute("create temp table t (a int); insert into t values (1)")
        .await
        .expect("new");
    assert_eq!(rows(&client, "select count(*) from t").await, ["1"]);
}
