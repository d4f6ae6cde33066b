//! Large values on nodes with little memory: each is applied everywhere, or refused before it commits.

use std::time::Duration;

use tempfile::TempDir;
use tests::connect::{connect, failure, rows};
use tests::server::program;
use tests::wait::poll_async;
use tests::{Options, Server, forming, upgrades};

const TABLE: &str =
    "create table document (id int primary key, body text) with (autovacuum_enabled = off)";

/// A node under `ulimit -d` of 600 MiB. Its memory limit is 240 MiB, and its largest value has 30 MiB.
fn small(folder: &TempDir) -> Options {
    let text = format!("ulimit -c 0; ulimit -d 614400; exec '{}' \"$@\"", program().display());
    let program = Some(upgrades::script(folder.path().join("limited"), &text));
    Options { program, ..Options::default() }
}

fn text(id: u32, mebibytes: u32) -> String {
    format!("repeat(md5('{id}'), {})", mebibytes << 15)
}

fn insert(id: u32, mebibytes: u32) -> String {
    format!("insert into document values ({id}, {})", text(id, mebibytes))
}

#[tokio::test]
async fn small_member_limits_values_while_it_is_down_and_then_catches_up_on_them() {
    let folder = tempfile::tempdir().expect("a temporary directory");
    let large =
        Server::start(Options::default().with(&["--max-memory=4GiB", "--qp-isolation=process"]));
    let mut member = forming::join(&large, vec![small(&folder)]).remove(0);
    let client = connect(&large).await;
    rows(&client, TABLE).await;
    member.stop();
    for id in 0..5 {
        rows(&client, &insert(id, 28)).await;
    }
    rows(&client, &format!("update document set body = {} where id = 0", text(9, 28))).await;
    for sql in [
        insert(5, 31),
        format!("update document set body = body || {} where id = 1", text(1, 3)),
        format!("create table copied as select {} as body", text(5, 31)),
        "alter table document alter body type text using body || left(body, 3 << 20)".to_owned(),
    ] {
        assert_eq!(failure(&client, &sql).await, "53200", "{sql}");
    }
    member.restart();
    let (_, peak) = member.memory_bytes();
    assert!(peak < 400 << 20, "{} MiB were resident", peak >> 20);
    let reader = connect(&member).await;
    assert_eq!(rows(&reader, "select count(*) from document").await, ["5"]);
    let last = "select right(body, 32) = md5('9') from document where id = 0";
    assert_eq!(rows(&reader, last).await, ["t"]);

    member.stop();
    member.options_mut().program = None;
    member.options_mut().more.push("--max-memory=4GiB".to_owned());
    member.restart();
    let accepted = || async { client.batch_execute(&insert(5, 31)).await.ok() };
    poll_async(Duration::from_secs(60), accepted).await.expect("the limit is lifted");
}

#[tokio::test]
async fn single_node_under_a_data_limit_stores_or_refuses_each_value() {
    let folder = tempfile::tempdir().expect("a temporary directory");
    let mut server = Server::start(small(&folder));
    let client = connect(&server).await;
    rows(&client, TABLE).await;
    for sql in [
        insert(0, 31),
        "select pg_notify('c', g || repeat('x', 7900)) from generate_series(1, 4500) g".to_owned(),
        format!("select pg_logical_emit_message(true, 'p', {})", text(0, 31)),
        format!("select pg_logical_emit_message(false, 'p', {})", text(0, 31)),
    ] {
        assert_eq!(failure(&client, &sql).await, "53200", "{sql}");
    }
    // The allocator keeps the address space of those statements.
    drop(client);
    server.stop();
    server.restart();
    let writer = |first: u32| {
        let server = &server;
        async move {
            let client = connect(server).await;
            for id in first..first + 2 {
                let attempt = || async {
                    let refused = |error| assert_eq!(tests::connect::sqlstate(&error), "53200");
                    client.batch_execute(&insert(id, 28)).await.map_err(refused).ok()
                };
                poll_async(Duration::from_mins(3), attempt).await.expect("there is room at last");
            }
        }
    };
    futures::future::join_all([0, 2, 4].map(writer)).await;
    server.kill();
    server.restart();
    assert_eq!(rows(&connect(&server).await, "select count(*) from document").await, ["6"]);
}
