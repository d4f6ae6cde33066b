//! The guardrail that compares what the two clusters have besides their rows.

use admin::rollout::progress;
use archive::service::Health;
use exit::Exit;
use futures::future::join_all;
use replication::inventory::{Inventory, PATH, Part};

use crate::guardrails::{Direction, Side};
use crate::local::backup_status;
use crate::survey::{self, Survey};

/// The inventories of the nodes that serve SQL and answer.
async fn of_cluster(side: &Side) -> Result<Vec<Inventory>, Exit> {
    let nodes = side.cluster.nodes.iter().zip(&side.nodes);
    let nodes = nodes.filter(|(node, status)| node.sql_addr.is_some() && status.is_ok());
    let asked = nodes.map(|(node, _)| survey::fetch(&node.http_addr, PATH));
    join_all(asked).await.into_iter().collect()
}

/// Lists what the primary has and the cluster that would take over lacks, except for the parts in
/// `allowed`.
pub async fn violations(survey: &Survey, direction: Direction, allowed: &[String]) -> Vec<String> {
    let (blue, green) = tokio::join!(of_cluster(&survey.blue), of_cluster(&survey.green));
    let (primary, standby) = match direction {
        Direction::Switch => (blue, green),
        // An unhealthy green must not prevent a rollback.
        Direction::Rollback => {
            let warn = |exit: &Exit| progress(&format!("warning: {}", exit.message));
            (Ok(green.inspect_err(warn).unwrap_or_default()), blue)
        }
    };
    let missing = match primary.and_then(|primary| Ok((primary, standby?))) {
        Ok((primary, standby)) => Inventory::of_cluster(&primary).missing_from(&standby),
        Err(exit) => return vec![format!("the files could not be compared: {}", exit.message)],
    };
    let to = direction.colors().1;
    let mut found = missing.objections(to, allowed);
    if direction == Direction::Switch && !allowed.iter().any(|one| one == Part::Backup.name()) {
        found.extend(backup_problem(&survey.green).await);
    }
    found
}

/// Green's archive must be restorable before the switch, or its first commits could not be restored.
async fn backup_problem(green: &Side) -> Option<String> {
    let node = green.cluster.nodes.iter().find(|node| node.ready && node.sql_addr.is_some())?;
    let backup = backup_status(&node.http_addr).await.ok()?;
    match backup.state {
        Health::Off | Health::Ok => None,
        Health::Starting | Health::Lagging | Health::Failing => Some(format!(
            "green's backup is {backup} (to accept that, pass --allow-different backup)"
        )),
    }
}
