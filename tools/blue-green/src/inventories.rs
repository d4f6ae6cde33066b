//! The guardrail that compares what the two clusters have besides their rows.

use std::path::Path;

use admin::rollout::progress;
use archive::service::Health;
use exit::Exit;
use futures::future::join_all;
use replication::inventory::{Inventory, PATH, Part};

use crate::guardrails::{Direction, Side};
use crate::local::{LocalNode, backup_status};
use crate::survey::{self, Survey};
use crate::{Deployment, ReadOptions};

/// The inventories of the nodes that serve SQL and answer. If their release reports none, that of the
/// node on `data_dir` stands for all.
async fn of_cluster(
    color: &str,
    side: &Side,
    data_dir: &Path,
    read: ReadOptions,
) -> Result<Vec<Inventory>, Exit> {
    let nodes = side.cluster.nodes.iter().zip(&side.nodes);
    let nodes = nodes.filter(|(node, status)| node.sql_addr.is_some() && status.is_ok());
    let asked = nodes.map(|(node, _)| survey::fetch_if_served(&node.http_addr, PATH));
    let answers: Vec<Option<Inventory>> =
        join_all(asked).await.into_iter().collect::<Result<_, _>>()?;
    if answers.is_empty() || answers.iter().any(Option::is_some) {
        return Ok(answers.into_iter().flatten().collect());
    }
    let identity = data_directory::identity(data_dir);
    let identity = identity.filter(|identity| identity.cluster_id.to_string() == side.cluster.id);
    let node = identity.and_then(|own| side.cluster.nodes.iter().find(|one| one.id == own.node_id));
    let Some((node, running)) = node.zip(data_directory::running(data_dir)) else {
        progress(&format!(
            "warning: the files and backup settings of {color} are not compared: its release does not report them, and none of its nodes runs on {}",
            data_dir.display()
        ));
        return Ok(Vec::new());
    };
    Ok(vec![LocalNode::find(data_dir, &running, read).await?.inventory(node).await?])
}

/// Lists what the primary has and the cluster that would take over lacks, except for the parts in
/// `allowed`.
pub async fn violations(
    deployment: &Deployment,
    survey: &Survey,
    direction: Direction,
    allowed: &[String],
    read: ReadOptions,
) -> Vec<String> {
    let (blue_dir, green_dir) = (deployment.blue_dir(), deployment.green_dir());
    let (blue, green) = tokio::join!(
        of_cluster("blue", &survey.blue, &blue_dir, read),
        of_cluster("green", &survey.green, &green_dir, read)
    );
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
