//! Handles the proof that a cluster has lost commits: a member has applied entries that a leader has replaced.
//!
//! 1. The member stops, and marks its directory. It may have the only copy of those commits, so it does not
//!    join again.
//! 2. At each later start it asks a peer to record the loss in the cluster's settings, and then exits.
//! 3. Every node reports the recorded loss until an operator clears it.
//!
//! The member restarts between the first two steps, so that it serves nothing while it waits for a peer.
//!
//! Upholds: R2

use std::time::Duration;

use protocol::ServiceId;
use transport::{Class, Route};

use super::stale_data_check::Answers;
use crate::member::platform::Mark;
use crate::table::changes::MembershipChanges;
use crate::table::view::MembershipSnapshot;
use crate::{ChangeError, Membership, NodeError, Platform};

const REPORT_TIMEOUT: Duration = Duration::from_secs(15);
const RETRY_INTERVAL: Duration = Duration::from_millis(200);

/// The body of a request to the start check that reports a loss instead.
pub(crate) type HasLostCommits = bool;

/// Takes step 1, and returns the error that ends the process.
pub(crate) fn keep(platform: &dyn Platform, node: u32, proof: &journal::Mismatch) -> NodeError {
    let reason = format!("node {node} has commits that its cluster has lost: {proof}");
    match platform.store_mark(Mark::LostCommits, &reason) {
        Ok(()) => NodeError::Restart(reason),
        Err(error) => NodeError::DataDirectory(format!("{reason}; {error}")),
    }
}

/// Takes step 1 if a peer that has answered the start check has committed other entries under the same ids.
pub(crate) async fn check_entries(
    platform: &dyn Platform,
    node: u32,
    journals: &journal::Node,
    answers: &Answers,
) -> Result<(), NodeError> {
    let mut comparisons = Vec::new();
    for (peer, (_, entries)) in answers {
        for (journal, entry) in entries {
            if let Some(committed) = entry.committed {
                comparisons.push(journals.compare_entry(*journal, *peer, committed));
            }
        }
    }
    let proof = futures::future::join_all(comparisons).await.into_iter().flatten().next();
    proof.map_or(Ok(()), |proof| Err(keep(platform, node, &proof)))
}

/// Takes step 2, and returns the error that ends the process.
pub(crate) async fn report(membership: &Membership, reason: &str) -> NodeError {
    let has_lost: HasLostCommits = true;
    let ask = async |node| {
        let route = Route { node, class: Class::Control, service: ServiceId::StaleDataCheck };
        while membership.call::<()>(route, &has_lost, REPORT_TIMEOUT).await.is_err() {
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    };
    let asked: Vec<_> = membership.peers().into_iter().map(|node| Box::pin(ask(node))).collect();
    let is_recorded = !asked.is_empty()
        && tokio::time::timeout(REPORT_TIMEOUT, futures::future::select_all(asked)).await.is_ok();
    let alert = if is_recorded { "" } else { " No other node has recorded the loss yet." };
    NodeError::DataDirectory(format!(
        "{reason}.{alert} Keep this data directory, which may have their only copy; {} prevents it from starting",
        Mark::LostCommits.file_name()
    ))
}

/// Records that `node` has commits which this cluster has lost.
pub(crate) async fn record(changes: &MembershipChanges, node: u32) -> Result<(), ChangeError> {
    let decide = |snapshot: &MembershipSnapshot| {
        let mut settings = snapshot.settings.clone();
        let is_new = settings.lost_commits_on.insert(node);
        Ok((Vec::from_iter(is_new.then(|| settings.write())), is_new))
    };
    if changes.transact(decide).await? {
        tracing::error!(
            node,
            "a node has commits that this cluster has lost; keep its data directory"
        );
    }
    Ok(())
}
