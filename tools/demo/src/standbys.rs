//! `\demo switchover` and `\demo failover`.

use admin::http_client;
use exit::Exit;
use replication::inventory::Part;
use replication::{Command, Operation, Outcome};
use topology::{ClusterRole, Topology};

use crate::nodes::{Node, Nodes};

/// The role and lag of the node's cluster, if the node answers.
async fn role(node: &Node) -> Option<(ClusterRole, f64)> {
    let reply = http_client::get(&node.http.to_string(), topology::PATH).await.ok()?;
    let topology: Topology = serde_json::from_str(&reply.text().await.ok()?).ok()?;
    topology.own_cluster().map(|own| (own.role, own.lag_seconds.unwrap_or(f64::INFINITY)))
}

/// Chooses a running node with the number or region `name`. Without a name, chooses the standby
/// node with the least lag.
async fn choose<'a>(nodes: &'a Nodes, name: Option<&str>) -> Result<&'a Node, Exit> {
    let named = name.map(|name| nodes.named(name)).transpose()?;
    let mut candidates = Vec::new();
    for node in &nodes.all {
        let is_wanted = |(role, _): &(ClusterRole, f64)| match &named {
            Some(numbers) => numbers.contains(&node.number),
            None => *role == ClusterRole::Standby,
        };
        candidates.extend(role(node).await.filter(is_wanted).map(|(_, lag)| (node, lag)));
    }
    let best = candidates.into_iter().min_by(|one, other| one.1.total_cmp(&other.1));
    best.map(|(node, _)| node).ok_or_else(|| match name {
        Some(name) => Exit::failure(format!("no node of \"{name}\" is running")),
        None => Exit::failure("no standby is running; quorate demo --standbys 1 starts with one"),
    })
}

/// Promotes a standby to primary, and tells the SQL shell to reconnect to the new primary.
pub async fn promote(
    nodes: &mut Nodes,
    operation: Operation,
    name: Option<&str>,
) -> Result<String, Exit> {
    let node = choose(nodes, name).await?;
    let running = data_directory::running(&nodes.data_folder(node.number))
        .ok_or_else(|| Exit::failure(format!("node {} is not running", node.number)))?;
    // Only the demo's first cluster has an archive.
    let allow_different = vec![Part::Backup.name().to_owned()];
    let command = Command { allow_different, ..Command::new(operation) };
    let report = admin::replication::submit(&running, &command).await?;
    if !matches!(report.outcome, Outcome::Done | Outcome::Unchanged) {
        return Err(Exit::failure(report.message));
    }
    let (number, region) = (node.number, &node.region);
    let message = format!("{}\nnode {number} ({region}) now accepts writes\n", report.message);
    (nodes.shell_node, nodes.shell_must_move) = (number, true);
    Ok(message)
}
