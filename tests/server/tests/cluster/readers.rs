//! Tests of the read-only listener (`--reader-addr`) and of node tags.

use tests::connect::{connect, failure, rows};
use tests::server::wait_for_increase;
use tests::{Options, Server, forming};
use tokio_postgres::config::TargetSessionAttrs;
use tokio_postgres::{Client, Config, NoTls};

async fn open(config: &Config) -> Client {
    let (client, connection) = config.connect(NoTls).await.expect("a connection");
    tokio::spawn(async move { drop(connection.await) });
    client
}

#[tokio::test]
async fn read_only_listener_rejects_writes() {
    let options = Options::default().with(&["--reader-addr", "127.0.0.1:0", "--qp-max-age", "1s"]);
    let server = Server::start(options);
    let writer = connect(&server).await;
    writer
        .batch_execute("create table t (a int); insert into t values (1)")
        .await
        .expect("created");
    let status = forming::status(&server);
    let address = status["reader_addr"].as_str().expect("it is in the status").to_owned();
    let (host, port) = address.rsplit_once(':').expect("an address");
    let mut config = Config::new();
    config.host(host).port(port.parse().expect("a port")).user("admin").dbname("postgres");
    let reader = open(&config).await;
    for _ in 0..2 {
        assert_eq!(rows(&reader, "select a, pg_is_in_recovery() from t").await, ["1|t"]);
        for (sql, code) in [
            ("insert into t values (2)", "25006"),
            ("create table u (a int)", "25006"),
            ("set default_transaction_read_only = off; insert into t values (2)", "25006"),
            ("set in_hot_standby = off", "55P02"),
            ("begin read write", "0A000"),
            ("rollback; begin; set transaction_read_only = off", "0A000"),
            ("rollback; reset all; delete from t", "25006"),
            ("select a from t for update", "25006"),
        ] {
            assert_eq!(failure(&reader, sql).await, code, "{sql}");
        }
        // Wait until the node's two sessions have moved between query processors three times in
        // total. The read-only session has then moved at least once.
        wait_for_increase(&server, "quorate_session_moves_total", 3);
    }
    assert_eq!(rows(&writer, "select a, pg_is_in_recovery() from t").await, ["1|f"]);
    let own = server.sql_address();
    config.host(own.ip().to_string()).port(own.port());
    config.target_session_attrs(TargetSessionAttrs::ReadWrite);
    let found = open(&config).await;
    found
        .batch_execute("insert into t values (2)")
        .await
        .expect("the driver chose the writer address");
}

#[tokio::test]
async fn url_command_selects_nodes_by_tag() {
    let server = Server::start(Options::default().with(&["--tags", "batch,night"]));
    let client = connect(&server).await;
    assert_eq!(rows(&client, "select tags from sys.nodes").await, ["{batch,night}"]);
    let url = |tag: &str| {
        let mut command = std::process::Command::new(tests::server::program());
        command.arg("url").arg("--data-dir").arg(server.data_directory()).args(["--tag", tag]);
        command.output().expect("the program runs")
    };
    let found = String::from_utf8(url("night").stdout).expect("text");
    let expected =
        format!("postgresql://admin@{}/postgres?sslmode=disable\n", server.sql_address());
    assert_eq!(found, expected);
    let none = url("day");
    assert_eq!(none.status.code(), Some(4));
    assert!(String::from_utf8_lossy(&none.stderr).contains("\"day\""));
}
