//! Detects that a running node must discard its data and join its cluster again as a new node:
//! because its files are corrupt, or because it has created a separate cluster by mistake.

use std::path::Path;
use std::time::{Duration, Instant};

use exit::{Code, Exit};
use futures::FutureExt;
use futures::future::{FusedFuture, join_all};
use membership::transfer::replacement::Claim;
use membership::{Identity, Member};
use protocol::ServiceId;
use transport::TransportConfig;

use super::{
    CHECK_INTERVAL, Candidate, REJOINS_PER_HOUR_MAX, RejoinOptions, begin, obstacle, recent_rejoins,
};
use crate::copies::Provenance;
use crate::{DataDirectory, recovery};

const STOP_TIMEOUT: Duration = Duration::from_secs(10);
/// A node that should have rejoined its old cluster may create a new cluster by mistake. The node
/// abandons the new cluster only if it learns of the mistake within this time after startup. The
/// members of the old cluster report the mistake much sooner, so a cluster that has run for longer
/// was probably created on purpose.
const CLAIM_WINDOW: Duration = Duration::from_secs(15);

/// The parts of a running node that are needed to detect that it must rejoin.
pub struct Monitor<'a> {
    pub options: RejoinOptions<'a>,
    pub directory: &'a DataDirectory,
    pub member: &'a Member,
    pub rpc: &'a transport::Services,
    pub transport: &'a TransportConfig,
    pub is_standby: Box<dyn Fn() -> bool + 'a>,
    /// A callback that makes the node reject all client writes from now on. It returns false if a
    /// client write may already have committed.
    pub forbid_client_writes: Box<dyn Fn() -> bool + 'a>,
}

impl Monitor<'_> {
    fn candidate(&self) -> Candidate<'_> {
        let (network, nodes) = (self.member.network(), self.member.membership().nodes());
        Candidate { options: self.options, directory: self.directory, network, nodes }
    }

    /// Handles the failure of a running node. If corrupt files have caused it, tries to discard the
    /// node's data and rejoin the cluster under a new id, or else to replace only its storage.
    pub async fn after_failure(&self, exit: Exit, stop: impl Future<Output = ()>) -> Exit {
        let Monitor { member, directory, .. } = *self;
        let failure = member.journals().failure().borrow().clone();
        let has_raft_stopped = matches!(failure, Some(journal::LogFailure::Consensus { .. }));
        let is_log_usable = failure.is_none();
        let damage = recorded_corruption(directory);
        if !matches!(exit.code, Code::Failure | Code::Corrupt)
            || !member.membership().is_multi_node()
            || member.is_removed()
            || (damage.is_none() && !has_raft_stopped)
        {
            return exit;
        }
        // Stop serving two RPCs: the one with which other nodes check that this node's journals are
        // running, and the one with which they ask to discard their own data. Otherwise another
        // corrupt node could discard its data on the assumption that this node's log is intact.
        self.rpc.remove(ServiceId::QuorumRecovery);
        self.rpc.remove(ServiceId::Replacement);
        // Stop this node's journals before asking to rejoin. The other nodes can answer that
        // request only after they have elected new leaders in place of this node.
        let has_stopped =
            tokio::time::timeout(STOP_TIMEOUT, member.journals().shutdown()).await.is_ok();
        if damage.is_none() && has_stopped {
            // The next start repairs the WAL, or else asks to rejoin.
            let damage = log_corruption(&directory.path, &directory.identity).await;
            return damage.map_or(exit, |damage| Exit::new(Code::Restart, damage));
        }
        let Some(damage) = damage else { return exit };
        let mut stop = std::pin::pin!(stop.fuse());
        let corrupt = Exit::new(Code::Corrupt, damage.clone());
        let mut restart = self.candidate().replace(corrupt, stop.as_mut()).await;
        // A copy of the rows needs no quorum.
        if restart.code != Code::Restart
            && is_log_usable
            && has_stopped
            && !stop.is_terminated()
            && directory.provenance == Provenance::Original
            && recent_rejoins(&directory.path).len() < REJOINS_PER_HOUR_MAX
            && !member.membership().peers().is_empty()
            && let Some(identity) = crate::identity(&directory.path)
        {
            for service in [
                ServiceId::Heartbeat,
                ServiceId::Clock,
                ServiceId::Snapshot,
                ServiceId::ResumableSnapshot,
            ] {
                self.rpc.remove(service);
            }
            tokio::select! {
                ended = member.resync(identity, damage).run() => restart = ended.into(),
                () = stop => {}
            }
        }
        if restart.code == Code::Restart { restart } else { exit }
    }

    /// Waits until this running node must discard its data and join the cluster again. Returns the
    /// `Exit` that restarts the node for that purpose. While the node has no peers, the only
    /// trigger is a `Claim`: another cluster reports that this node's address belongs to one of its
    /// members.
    pub async fn watch(&self) -> Exit {
        let membership = self.member.membership();
        let mut changes = membership.subscribe();
        tokio::select! {
            restart = self.until_claimed() => return restart,
            () = async { drop(changes.wait_for(|_| membership.is_multi_node()).await) } => {}
        }
        tokio::select! {
            restart = self.until_released() => restart,
            never = self.claim_addresses() => match never {},
        }
    }

    /// Waits until storage has recorded that this node's data is corrupt, and a peer has agreed
    /// that this node may discard the data. Until then the node keeps serving the data that it can
    /// read.
    async fn until_released(&self) -> Exit {
        let mut last_logged = String::new();
        loop {
            runtime::ticks::next(CHECK_INTERVAL).await;
            let Some(damage) = recorded_corruption(self.directory) else { continue };
            let candidate = self.candidate();
            let refusal = match obstacle(self.options, self.directory, &candidate.nodes) {
                Some(obstacle) => obstacle.to_owned(),
                None => match candidate.ask(&format!("storage is corrupt: {damage}")).await {
                    Ok(restart) => return restart,
                    Err(refusal) => refusal,
                },
            };
            if refusal != last_logged {
                tracing::warn!(
                    reason = refusal,
                    "storage is corrupt, but this node cannot join again"
                );
                last_logged = refusal;
            }
        }
    }

    async fn until_claimed(&self) -> Exit {
        let Monitor { options, directory, .. } = *self;
        let (mut claims, started) = (self.member.membership().claims(), Instant::now());
        let mut is_logged = false;
        while claims.changed().await.is_ok() {
            let claim = claims.borrow_and_update().clone();
            let Some(claim) = claim.filter(|claim| claim.address == options.node_addr) else {
                continue;
            };
            let reason = format!(
                "this node created a cluster at the address of a member of cluster {}",
                claim.cluster_id
            );
            let is_new = directory.is_new && started.elapsed() < CLAIM_WINDOW;
            // Another cluster has reported that this node's address belongs to one of its members.
            // Ignore that if this node was created as a standby and the other cluster is a primary:
            // a new standby cluster may legitimately reuse the address of a dead node of its
            // primary.
            let has_same_role = claim.is_standby || directory.identity.standby_of.is_none();
            if is_new
                && has_same_role
                && obstacle(options, directory, &[]).is_none()
                && (self.forbid_client_writes)()
            {
                return begin(directory, claim.cluster_id, claim.members, &reason);
            }
            if !std::mem::replace(&mut is_logged, true) {
                let members = claim.members.join(",");
                tracing::error!(
                    "{reason}; if it is to be that member, start it on an empty directory with --join {members}"
                );
            }
        }
        std::future::pending().await
    }

    /// Periodically sends a [`Claim`] to the address of each unreachable member. The claim says
    /// that the address belongs to this cluster, in case a node there has created a new cluster by
    /// mistake.
    async fn claim_addresses(&self) -> std::convert::Infallible {
        let membership = self.member.membership();
        loop {
            runtime::ticks::next(CHECK_INTERVAL).await;
            let nodes = membership.nodes();
            let mut claims = Vec::new();
            // Send no claims if this node runs on a copied data directory. A copy has a new cluster
            // id, but still lists the original cluster's addresses as its members. It would wrongly
            // claim the addresses of the original cluster's nodes.
            let is_original = self.directory.provenance == Provenance::Original;
            for absent in
                nodes.iter().filter(|one| is_original && !membership.is_reachable(one.node))
            {
                let others = nodes.iter().filter(|one| one.node_addr != absent.node_addr);
                let claim = Claim {
                    address: absent.node_addr.clone(),
                    cluster_id: self.directory.identity.cluster_id,
                    members: others.map(|one| one.node_addr.clone()).collect(),
                    is_standby: (self.is_standby)(),
                };
                claims.push(send_claim(self.transport, claim));
            }
            join_all(claims).await;
        }
    }
}

fn recorded_corruption(directory: &DataDirectory) -> Option<String> {
    storage::recorded_corruption(&directory.file("storage"))
}

/// Verifies the WAL's checksums and describes the corruption, if there is any. This is needed
/// because a Raft group that reads a damaged record reports only that it has stopped.
async fn log_corruption(path: &Path, identity: &Identity) -> Option<String> {
    let (path, identity) = (path.to_owned(), identity.clone());
    let verify = move || match recovery::open_log(&path, &identity) {
        Err(error @ journal::OpenError::Corrupt { .. }) => Some(error.to_string()),
        Ok(_) | Err(_) => None,
    };
    runtime::spawn_blocking(verify).await.ok().flatten()
}

async fn send_claim(config: &TransportConfig, claim: Claim) {
    if transport::is_foreign(config, &claim.address).await != Some(true) {
        return;
    }
    let anonymous = TransportConfig::new([0; 16], config.identity.node, config.security.clone());
    let body = serde_json::to_vec(&claim).expect("plain data").into();
    // The result is ignored, because the caller sends the claim again at its next periodic check.
    let _ =
        transport::call_before_join_over(&anonymous, None, &claim.address, body, CHECK_INTERVAL)
            .await;
}
