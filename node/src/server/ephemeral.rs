//! `--ephemeral`: a non-voting node that leaves the cluster when it is stopped, for autoscaling.

use std::time::Duration;

use membership::{ChangeError, Command, Member};

/// How long the node tries to leave the cluster. If it cannot, for example without a quorum, it
/// stops but stays a member, and can restart on the same data directory.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(20);
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// Decommissions non-voting nodes with `force`, so that they can leave even a degraded cluster.
/// That is safe, because non-voters never count towards the required voters or replicas.
async fn decommission(member: &Member, nodes: Vec<u32>) -> Result<(), ChangeError> {
    member.changes().execute(&Command::Decommission { nodes, force: true }).await.map(drop)
}

/// Tries to remove this node from its cluster, for at most `LEAVE_TIMEOUT`. Returns whether it has
/// left.
pub async fn leave(member: &Member) -> bool {
    let leaving = async {
        while !member.is_removed() && !member.try_leave().await {
            if let Err(error) = decommission(member, vec![member.membership().node_id()]).await {
                tracing::info!(%error, "could not start to leave the cluster; retrying");
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    };
    let has_left = tokio::time::timeout(LEAVE_TIMEOUT, leaving).await.is_ok();
    if !has_left {
        tracing::warn!("could not leave the cluster; this node is still a member");
    }
    has_left
}
