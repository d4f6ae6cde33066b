//! Temporary tables are private to their session and end with it.

use tests::connect::{connect, failure, rows};
use tests::{Options, Server};

#[tokio::test(flavor = "multi_thread")]
async fn temporary_tables_are_private_and_never_conflict() {
    let server = Server::start(Options::default());
    let (first, second) = (connect(&server).await, connect(&server).await);
    for (client, text) in [(&first, "one"), (&second, "two")] {
        client
            .batch_execute("begin; create temp table t (a text primary key)")
            .await
            .expect("created");
        client.execute("insert into t values ($1)", &[&text]).await.expect("inserted");
    }
    for (client, text) in [(&first, "one"), (&second, "two")] {
        client.batch_execute("commit").await.expect("temporary tables do not conflict");
        assert_eq!(rows(client, "select a from t").await, [text]);
    }
    drop(first);
    let third = connect(&server).await;
    assert_eq!(failure(&third, "select * from t").await, "42P01");
}

#[tokio::test(flavor = "multi_thread")]
async fn temporary_tables_do_not_survive_a_crash() {
    let mut server = Server::start(Options::default());
    let client = connect(&server).await;
    client
        .batch_execute("create temp table t as select g as a from generate_series(1, 1000) g")
        .await
        .expect("created");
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
