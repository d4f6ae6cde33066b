//! Tests that an absent node does not prevent log trimming, and that a node that
//! needs trimmed entries recovers by itself.

use rustix::process::Signal;
use tests::connect::{connect, rows};
use tests::server::{http_get, processors};
use tests::{Options, Server, forming};
use tokio_postgres::Client;

use super::{retry, until};

const CONTENT: &str = "select count(*), sum(id), sum(octet_length(v)) from t";

fn two_nodes_and_a_witness(flags: &[&str]) -> Vec<Server> {
    let full = Options::adjudicators(2).with(flags);
    forming::nodes_of(vec![full.clone(), full.clone(), full.with(&["--role", "witness"])], None)
}

fn has_first_segment(server: &Server) -> bool {
    server.data_directory().join("journal/0000000000000001.log").exists()
}

/// Writes about `megabytes` MB, then small rows until the nodes have deleted their first WAL
/// segment.
async fn write_until_trimmed(client: &Client, megabytes: usize, servers: &[&Server]) {
    assert!(servers.iter().all(|server| has_first_segment(server)));
    for id in 0..megabytes + 3_000 {
        let repeats = if id < megabytes { 1 << 15 } else { 1 };
        retry(
            client,
            &format!(
                "insert into t values ({id}, repeat(md5('x'), {repeats})) on conflict do nothing"
            ),
        )
        .await;
        if !servers.iter().any(|server| has_first_segment(server)) {
            return;
        }
        // A checkpoint follows once little is written.
        if id >= megabytes {
            retry(client, "select pg_sleep(0.05)").await;
        }
    }
    panic!("the log is not trimmed");
}

fn readiness(server: &Server) -> (u16, String) {
    http_get(server.http_address(), "/readyz").unwrap_or_default()
}

#[tokio::test(flavor = "multi_thread")]
async fn storage_resync_leaves_no_zombie_query_processors() {
    let servers =
        two_nodes_and_a_witness(&["--max-journal-retention", "1MiB", "--qp-isolation", "process"]);
    let client = connect(&servers[0]).await;
    retry(&client, "create table if not exists t (id int primary key, v text)").await;
    let old = std::path::PathBuf::from(format!("/proc/{}", processors(&servers[1])[0]));
    assert!(old.exists());
    servers[1].signal(Signal::STOP);
    write_until_trimmed(&client, 76, &[&servers[0], &servers[2]]).await;
    servers[1].signal(Signal::CONT);
    until("it has resynced", || {
        servers[1].log().contains("storage was copied") && readiness(&servers[1]).0 == 200
    });
    assert!(!old.exists(), "a zombie is left");
}

/// The node has fallen behind the trimmed journals. After copying the snapshot, it has all rows.
#[tokio::test(flavor = "multi_thread")]
async fn lagging_node_waits_for_a_peer_that_can_send_a_storage_snapshot() {
    let servers = two_nodes_and_a_witness(&["--max-journal-retention", "1MiB"]);
    let Ok([mut absent, mut source, mut witness]) = <[Server; 3]>::try_from(servers) else {
        panic!("three nodes")
    };
    let client = connect(&source).await;
    retry(&client, "create table if not exists t (id int primary key, v text)").await;
    retry(&connect(&absent).await, "insert into t values (-1, 'stale') on conflict do nothing")
        .await;
    absent.kill();
    retry(&client, "delete from t").await;
    write_until_trimmed(&client, 76, &[&source, &witness]).await;
    let expected = rows(&client, CONTENT).await;

    // The witness provides a quorum, but cannot supply a storage snapshot.
    source.kill();
    absent.spawn();
    until("the node reports that it needs a snapshot", || {
        let (code, reason) = readiness(&absent);
        assert_ne!(code, 200, "it would serve old rows");
        reason.contains("resyncing") && absent.log().contains("no node could supply")
    });
    assert!(absent.stop().success());

    // Stop the witness and start `source`, which can supply a storage snapshot. The cluster then
    // has no quorum until `absent` has copied that snapshot.
    witness.kill();
    source.spawn();
    absent.restart();
    let client = connect(&absent).await;
    retry(&client, CONTENT).await;
    assert_eq!(rows(&client, CONTENT).await, expected);
    retry(&client, "insert into t values (-2, 'it votes again') on conflict do nothing").await;
}
