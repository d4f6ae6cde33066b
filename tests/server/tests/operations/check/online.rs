//! `quorate check` reports no false damage while writers and DDL run concurrently, on each kind of
//! node.

use std::io::{Read, Write};
use std::net::TcpStream;

use tests::command::{assert_intact, check};
use tests::connect::{connect, rows};
use tests::writers::{self, Writers};
use tests::{Options, Server, forming};

#[tokio::test(flavor = "multi_thread")]
async fn check_passes_on_every_node_role_during_writes_and_ddl() {
    let full = Server::start(Options::default());
    let role = |role| Options::default().with(&["--role", role]);
    let others = forming::join(&full, vec![role("gateway"), role("witness")]);
    let client = connect(&full).await;
    let model = writers::fill(&client, 1_500).await;
    rows(&client, "create index on t (n)").await;
    rows(
        &client,
        "create table children (p int references parents); insert into children values (1)",
    )
    .await;
    let writers = Writers::start(&full, model, 2).await;
    let migration = tokio::spawn(async move {
        rows(&client, "create unique index on t (u)").await;
        rows(&client, "alter table t alter n type bigint").await;
    });
    for (server, age) in [(&full, "1h"), (&full, "0s"), (&others[0], "1h")] {
        let report = check(server, &["--snapshot-age", age]);
        assert_eq!(report["ok"], true, "{report:#}");
        assert!(report["checked"]["index_entries"].as_u64() > Some(1_500), "{report:#}");
    }
    migration.await.expect("the migration finishes");
    let (_, stats) = writers.stop().await;
    assert!(stats.commits > 0 && stats.errors.is_empty(), "{stats:?}");
    assert_eq!(assert_intact(&others[1])["skipped"][0]["object"], "all tables");
}

#[test]
fn http_route_of_quorate_check_rejects_requests_without_a_token() {
    let server = Server::start(Options::default());
    let mut stream = TcpStream::connect(server.http_address()).expect("connected");
    stream.write_all(b"POST /api/v1/check HTTP/1.0\r\n\r\n").expect("sent");
    let mut response = String::new();
    stream.read_to_string(&mut response).expect("answered");
    assert!(response.starts_with("HTTP/1.0 401"), "{response}");
}
