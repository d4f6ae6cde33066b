//! A smoke test of a real three-node cluster. The leader is killed while clients run bank
//! transfers. A restore from the backup must then contain every transfer.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use tempfile::TempDir;
use tests::bank::{self, Load};
use tests::connect::{connect, rows};
use tests::wait::{poll, poll_async};
use tests::{Options, Server, command, forming};

const LIMIT: Duration = Duration::from_mins(2);

#[tokio::test(flavor = "multi_thread")]
async fn three_nodes_survive_a_leader_kill_and_restore_from_backup() {
    let folder = TempDir::new().expect("a temporary directory");
    let archive = folder.path().join("archive").display().to_string();
    let mut nodes = forming::nodes(3, &Options::default().with(&["--archive", &archive]));
    bank::create(&nodes[0]).await.expect("the tables are created");
    let (next_transfer, mut acknowledged) = (Arc::new(AtomicU64::new(1)), Vec::new());

    let all: Vec<&Server> = nodes.iter().collect();
    let load = Load::start(&all, &next_transfer).await;
    load.progress("before the kill", &all).await;
    let leader = poll(LIMIT, || nodes.iter().position(leads_first_journal)).expect("a leader");
    nodes[leader].kill();
    let survivors = [&nodes[(leader + 1) % 3], &nodes[(leader + 2) % 3]];
    load.progress("after the kill", &survivors).await;
    assert!(poll(LIMIT, || survivors.into_iter().find(|node| leads_first_journal(node))).is_some());
    nodes[leader].restart();
    load.end(&mut acknowledged).await;
    for node in &nodes {
        assert_eq!(bank::violations(node, &acknowledged).await, [""; 0]);
    }

    wait_until_archived(&nodes[leader]).await;
    nodes.iter_mut().for_each(Server::kill);
    let mut restored = Server::prepare(Options::default());
    let restore = command::run(&restored.data_directory(), &["restore", "--archive", &archive]);
    assert_eq!(restore.code, Some(0), "{restore:?}");
    restored.restart();
    assert_eq!(bank::violations(&restored, &acknowledged).await, [""; 0]);
    command::assert_intact(&restored);
}

fn leads_first_journal(node: &Server) -> bool {
    let status = forming::status(node);
    let leader = &status["journals"][0]["leader"];
    leader.is_u64() && *leader == status["node_id"]
}

async fn wait_until_archived(node: &Server) {
    let client = connect(node).await;
    let now = rows(&client, "select now()").await.remove(0);
    let query = format!("select from sys.backups where kind = 'continuous' and latest >= '{now}'");
    let archived = poll_async(LIMIT, || async {
        client.query(&query, &[]).await.expect("the archive is listed").pop()
    });
    assert!(archived.await.is_some(), "{:#}", forming::status(node)["backup"]);
}
