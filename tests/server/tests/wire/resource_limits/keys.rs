//! Keys near and beyond the storage engine's limit.

use std::process::Command;

use tests::connect::{connect, failure, rows};
use tests::{Options, Server};

const OVERSIZED: &str = "to_jsonb(repeat('x', 75000))";

#[tokio::test]
async fn oversized_keys_are_refused_in_writes_but_allowed_in_searches() {
    let mut server = Server::start(Options::default());
    let client = connect(&server).await;
    let setup = format!(
        "create type pair as (a text, b int);
         create table t (k jsonb primary key, d jsonb unique, p pair, plain jsonb);
         create index on t (p);
         insert into t values ('1', '1', null, {OVERSIZED})"
    );
    client.batch_execute(&setup).await.expect("setup");
    for sql in [
        format!("insert into t values ({OVERSIZED})"),
        format!("insert into t values ('2', {OVERSIZED}) on conflict do nothing"),
        format!("update t set d = {OVERSIZED}"),
        "update t set p = row(repeat('x', 75000), 1)".to_owned(),
        "create index on t (plain)".to_owned(),
        "create index concurrently on t (plain)".to_owned(),
        "alter table t add unique (plain)".to_owned(),
        "alter table t alter d type jsonb using plain".to_owned(),
    ] {
        assert_eq!(failure(&client, &sql).await, "54000", "{sql}");
    }
    server.kill();
    server.restart();
    let client = connect(&server).await;
    client
        .batch_execute("set enable_seqscan = off; set enable_sort = off")
        .await
        .expect("a setting");
    // Search for the oversized value, which is a jsonb string. In the table's only row, `k` and `d`
    // are the jsonb number 1, and jsonb sorts every number after every string.
    for (test, count) in [("k =", "0"), ("k >", "1"), ("d =", "0"), ("d <=", "0"), ("d >=", "1")] {
        let sql = format!("select count(*) from t where {test} {OVERSIZED}");
        assert_eq!(rows(&client, &sql).await, [count], "{sql}");
    }
}

/// The test opens a data directory that is checked in as an archive. It was created by running the
/// script `golden/oversized-key.sql`.
#[tokio::test]
async fn old_data_directory_with_an_oversized_key_opens_with_its_rows() {
    let mut server = Server::start(Options::default());
    server.kill();
    let data = server.data_directory();
    std::fs::remove_dir_all(&data).and_then(|()| std::fs::create_dir(&data)).expect("emptied");
    let archive = concat!(env!("CARGO_MANIFEST_DIR"), "/../golden/oversized-key.tar.gz");
    let unpacked = Command::new("tar").args(["-xzf", archive, "-C"]).arg(&data).status();
    assert!(unpacked.expect("tar runs").success());
    server.restart();

    let (reader, writer) = (connect(&server).await, connect(&server).await);
    reader
        .batch_execute("set enable_seqscan = off; set enable_sort = off; begin")
        .await
        .expect("begun");
    let by_index = "select id from documents where body > 'null' order by body";
    let plan = rows(&reader, &format!("explain {by_index}")).await.concat();
    assert!(plan.contains("documents_body"), "{plan}");
    assert_eq!(rows(&reader, by_index).await, ["1", "3", "2"]);
    let exact = format!("select id from documents where body = {OVERSIZED}");
    assert_eq!(rows(&reader, &exact).await, ["3"]);
    assert_eq!(rows(&writer, "delete from documents where id > 1 returning id").await, ["2", "3"]);
    assert_eq!(rows(&reader, by_index).await, ["1", "3", "2"], "the older snapshot");

    server.kill();
    server.restart();
    let client = connect(&server).await;
    client
        .batch_execute("set enable_seqscan = off; set enable_sort = off")
        .await
        .expect("a setting");
    assert_eq!(rows(&client, by_index).await, ["1"]);
}
