//! Tests the system columns `ctid` and `xmin`, as used by a client that reads their values and
//! sends them back later.

use tests::connect::{connect, rows};
use tests::{Options, Server};

#[tokio::test]
async fn ctid_finds_its_row_after_a_restart() {
    let mut server = Server::start(Options::default());
    let client = connect(&server).await;
    rows(&client, "create table t as select n from generate_series(1, 600) n").await;
    rows(&client, "create table other as table t").await;
    rows(&client, "create table saved as select n, ctid::text place from t").await;
    let places = rows(&client, "select ctid from t where n in (7, 500) order by n").await;
    let (first, second) = (&places[0], &places[1]);
    server.kill();
    server.restart();
    let client = connect(&server).await;
    let run = async |sql: String| rows(&client, &sql).await;
    assert_eq!(
        run(format!("select n from t where ctid in ('{first}', '{second}')")).await,
        ["7", "500"]
    );
    assert_eq!(run(format!("select count(*) from t where ctid > '{second}'")).await, ["100"]);
    assert!(run(format!("select n from other where ctid = '{first}'")).await.is_empty());
    let joined = "select count(*), count(*) filter (where t.n = saved.n) from t join saved on t.ctid = place::tid";
    assert_eq!(rows(&client, joined).await, ["600|600"]);
    assert_eq!(run(format!("delete from t where ctid = '{first}' returning n")).await, ["7"]);
    rows(&client, "insert into t values (7)").await;
    assert!(run(format!("select n from t where ctid = '{first}'")).await.is_empty());
    let failure = client.simple_query(&format!("select n from t where ctid > '{first}'")).await;
    assert_eq!(failure.expect_err("no such row").code().map(|code| code.code()), Some("22023"));
}

#[tokio::test]
async fn stale_xmin_matches_no_row_after_an_update_or_delta() {
    let server = Server::start(Options::default());
    let client = connect(&server).await;
    for (table, options, change) in
        [("plain", "", "n"), ("counter", "with (merge = delta)", "n + 1")]
    {
        let run = async |sql: String| rows(&client, &sql).await;
        run(format!("create table {table} (id int primary key, n bigint {options})")).await;
        let update = async |token: &str| {
            run(format!("update {table} set n = n + 1 where xmin = {token} returning xmin")).await
        };
        let inserted = run(format!("insert into {table} values (1, 0) returning xmin")).await;
        let updated = update(&inserted[0]).await;
        assert_eq!(run(format!("select xmin from {table}")).await, updated);
        assert!(update(&inserted[0]).await.is_empty());
        run(format!("update {table} set n = {change}")).await;
        assert!(update(&updated[0]).await.is_empty());
    }
}
