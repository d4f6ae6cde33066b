//! Automatic repair: dead voters are replaced, and dead ephemeral nodes are removed.
//!
//! Checks: D1, A1

use std::time::Duration;

use rustix::process::Signal;
use tests::connect::{connect, rows, try_connect};
use tests::forming;
use tests::wait::{poll_async, poll_with_backoff};
use tests::{Options, Server};

const LIMIT: Duration = Duration::from_mins(2);

fn options() -> Options {
    Options::default().with(&["--cache=128MiB", "--repair-after=3s", "--copy-after=3s"])
}

fn ids(list: &serde_json::Value, id: fn(&serde_json::Value) -> Option<u64>) -> Vec<u64> {
    list.as_array().into_iter().flatten().filter_map(id).collect()
}

fn wait_for_members(server: &Server, expected: &[u64]) {
    let members = || ids(&forming::status(server)["nodes"], |node| node["node_id"].as_u64());
    assert!(
        poll_with_backoff(LIMIT, || (members() == expected).then_some(())).is_some(),
        "{:?}",
        members()
    );
}

/// Waits until three nodes vote in every journal, none of `dead` does, and the rows have their copies.
fn wait_for_repair(server: &Server, dead: &[u64]) {
    let is_whole = |journal: &serde_json::Value| {
        let voters = ids(&journal["voters"], serde_json::Value::as_u64);
        voters.len() == 3
            && !voters.iter().any(|voter| dead.contains(voter))
            && journal["is_changing"] == false
    };
    let repaired = poll_with_backoff(LIMIT, || {
        forming::status(server)["journals"].as_array()?.iter().all(is_whole).then_some(())
    });
    assert!(repaired.is_some(), "{}\n{}", forming::status(server), server.log());
    forming::wait_placed(server);
}

/// Runs `statement`, and retries until it succeeds. The statement must be idempotent, because an
/// election can leave its outcome unknown.
async fn write(server: &Server, statement: &str) {
    let written = poll_async(LIMIT, || async {
        try_connect(server).await.ok()?.batch_execute(statement).await.ok()
    });
    assert!(written.await.is_some(), "{statement}\n{}", server.log());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn automatic_voter_replacement_lets_five_nodes_survive_three_successive_losses() {
    let mut servers = forming::nodes(5, &Options { adjudicators: Some(2), ..options() });
    write(&servers[4], "create table if not exists t (id int primary key)").await;
    wait_for_repair(&servers[4], &[]);
    for lost in 0..3 {
        // Freeze one of the nodes instead of killing it. Unlike a killed process, a frozen one
        // leaves its connections hanging.
        match lost {
            1 => servers[lost].signal(Signal::STOP),
            _ => servers[lost].kill(),
        }
        write(&servers[4], &format!("insert into t values ({lost}) on conflict do nothing")).await;
        if lost < 2 {
            wait_for_repair(&servers[4], &[1, 2][..=lost]);
        }
    }
    assert_eq!(forming::voters(&servers[4]), [3, 4, 5], "no spare node can replace voter 3");
    wait_for_members(&servers[4], &[1, 2, 3, 4, 5]);
    servers[1].signal(Signal::CONT);
    wait_for_repair(&servers[4], &[1, 3]);
    write(&servers[1], "insert into t values (3) on conflict do nothing").await;
    let client = connect(&servers[1]).await;
    assert_eq!(rows(&client, "select id from t order by id").await, ["0", "1", "2", "3"]);
}

#[test]
fn dead_reader_node_is_removed_automatically_only_if_started_as_ephemeral() {
    let first = Server::start(Options { adjudicators: Some(1), ..options() });
    let reader = options().with(&["--role=reader", "--join", &first.node_address().to_string()]);
    let mut permanent = Server::start(reader.clone());
    let mut ephemeral = Server::start(reader.with(&["--ephemeral"]));
    permanent.kill();
    ephemeral.kill();
    let remaining = poll_with_backoff(LIMIT, || {
        let members = ids(&forming::status(&first)["nodes"], |node| node["node_id"].as_u64());
        (members.len() == 2).then_some(members)
    });
    assert_eq!(remaining, Some(vec![1, 2]), "{}", first.log());
    ephemeral.restart();
    wait_for_members(&first, &[1, 2, 4]);
}
