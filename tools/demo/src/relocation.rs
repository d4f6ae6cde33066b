//! Chooses the node that the shell reconnects to when its node has died or is no longer the
//! primary.

use std::time::Duration;

use admin::api::status::StatusDocument;
use admin::status;
use tokio::sync::Mutex;
use tokio::time::Instant;
use topology::ClusterRole;

use crate::nodes::Nodes;

/// How long the shell waits for a ready node before it connects to any running node.
const WAIT_LIMIT: Duration = Duration::from_secs(30);
const STATUS_TIMEOUT: Duration = Duration::from_secs(2);
const POLL: Duration = Duration::from_millis(100);

/// Chooses the node that the shell must reconnect to. Returns `None` if the shell can stay on its
/// node, or if no node is running.
pub async fn take_move(nodes: &Mutex<Nodes>) -> Option<shell::Move> {
    let begun = Instant::now();
    loop {
        // Do not hold the lock on `nodes` while waiting, so that the console can restart a node.
        let running = candidates(&mut *nodes.lock().await)?;
        let mut answers = Vec::new();
        for (number, http_addr) in &running {
            let answer = tokio::time::timeout(STATUS_TIMEOUT, status::fetch(http_addr)).await;
            answers.extend(answer.ok().and_then(Result::ok).map(|status| (*number, status)));
        }
        // Choose a standby only if no node of the primary is running.
        let is_primary = |status: &StatusDocument| status.replication.role == ClusterRole::Primary;
        let is_complete = answers.len() == running.len();
        if answers.iter().any(|(_, status)| is_primary(status)) || !is_complete {
            answers.retain(|(_, status)| is_primary(status));
        }
        let serving = answers.iter().find(|(_, status)| can_serve(status, &answers));
        if serving.is_some() || begun.elapsed() >= WAIT_LIMIT {
            let number = serving.or(answers.first()).map_or(running[0].0, |(number, _)| *number);
            let mut nodes = nodes.lock().await;
            (nodes.shell_node, nodes.shell_must_move) = (number, false);
            let node = nodes.all.iter().find(|node| node.number == number)?;
            let name = format!("node {number} ({})", node.region);
            return Some(shell::Move { port: node.sql.port(), name });
        }
        tokio::time::sleep(POLL).await;
    }
}

/// Lists the running nodes that the shell could reconnect to, with their HTTP addresses. The
/// preferred node comes first. Returns `None` if the shell can stay on its node, or if no node is
/// running.
fn candidates(nodes: &mut Nodes) -> Option<Vec<(u32, String)>> {
    let preferred = nodes.shell_node;
    if !nodes.shell_must_move && nodes.is_running(preferred) {
        return None;
    }
    let mut all: Vec<_> =
        nodes.all.iter().map(|node| (node.number, node.http.to_string())).collect();
    all.retain(|(number, _)| nodes.is_running(*number));
    all.sort_by_key(|(number, _)| *number != preferred);
    Some(all).filter(|running| !running.is_empty())
}

/// Whether the node with `status` is ready, and all the nodes that it reports as journal leaders
/// are running. After a leader has died, the other nodes still report that they are ready for a
/// while, but their statements would wait for the election or fail.
fn can_serve(status: &StatusDocument, answers: &[(u32, StatusDocument)]) -> bool {
    let is_running = |node: u64| {
        answers.iter().any(|(_, other)| {
            other.cluster_id == status.cluster_id && u64::from(other.node_id) == node
        })
    };
    status.state == "ready"
        && status.journals.iter().all(|journal| journal.leader.is_some_and(is_running))
}
