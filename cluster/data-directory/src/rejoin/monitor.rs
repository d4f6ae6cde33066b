//! Detects that a running node must replace its files.
//!
//! | the node has | it |
//! | --- | --- |
//! | storage that it cannot repair | [copies its rows](membership::transfer::resync), and keeps its id |
//! | created a separate cluster by mistake | joins the right one |

use std::path::Path;
use std::time::{Duration, Instant};

use exit::{Code, Exit};
use futures::future::join_all;
use membership::transfer::replacement::Claim;
use membership::{Identity, Member};
use protocol::ServiceId;
use transport::TransportConfig;

use super::{
    CHECK_INTERVAL, RejoinOptions, Rows, begin, count_replacement, obstacle, reason_to_keep_files,
};
use crate::copies::Provenance;
use crate::{DataDirectory, recovery};

const STOP_TIMEOUT: Duration = Duration::from_secs(10);
/// The pause after a failed copy doubles up to this limit.
const COPY_PAUSE_MAX: Duration = Duration::from_secs(60);
/// The pause after a copy that this node's disk could not store.
const DISK_PAUSE: Duration = Duration::from_mins(10);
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
    /// Handles the failure of a running node. If corrupt files have caused it, tries to replace them.
    pub async fn after_failure(&self, exit: Exit, stop: impl Future<Output = ()>) -> Exit {
        let Monitor { member, directory, .. } = *self;
        let failure = member.journals().failure().borrow().clone();
        let has_raft_stopped = matches!(failure, Some(journal::LogFailure::Consensus { .. }));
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
        // The other nodes then elect new leaders in place of this node.
        let has_stopped =
            tokio::time::timeout(STOP_TIMEOUT, member.journals().shutdown()).await.is_ok();
        if damage.is_none() && has_stopped {
            // The next start repairs the WAL, or else asks to rejoin.
            let damage = log_corruption(&directory.path, &directory.identity).await;
            return damage.map_or(exit, |damage| Exit::new(Code::Restart, damage));
        }
        let Some(damage) = damage else { return exit };
        let Some(identity) = self.identity_for_copy().ok().filter(|_| has_stopped) else {
            return exit;
        };
        for service in [ServiceId::Heartbeat, ServiceId::Clock, ServiceId::ResumableSnapshot] {
            self.rpc.remove(service);
        }
        let ended: Exit = tokio::select! {
            ended = member.resync(identity, damage.clone()).run() => ended.into(),
            () = stop => return exit,
        };
        if ended.code != Code::Restart {
            return exit;
        }
        count_replacement(directory, &damage);
        ended
    }

    /// Waits until this running node has copied its rows, or must join another cluster. Returns the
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
            restart = self.until_copied() => restart,
            never = self.claim_addresses() => match never {},
        }
    }

    /// The stored identity, or why this node may not copy its rows.
    fn identity_for_copy(&self) -> Result<Identity, &'static str> {
        if self.member.membership().peers().is_empty() {
            return Err("it has no peers");
        }
        let identity = || crate::identity(&self.directory.path).ok_or("its identity is unreadable");
        reason_to_keep_files(self.directory).map_or_else(identity, Err)
    }

    /// Waits until storage is corrupt, and the node has copied its rows and stopped.
    async fn until_copied(&self) -> Exit {
        let mut last_logged = "";
        loop {
            runtime::ticks::next(CHECK_INTERVAL).await;
            let Some(damage) = self.member.storage().corruption() else { continue };
            let refusal = match self.identity_for_copy() {
                Ok(identity) if self.copy_rows(&identity, &damage).await => {
                    count_replacement(self.directory, &damage);
                    let message = format!("storage is corrupt: {damage}; the rows were copied");
                    return Exit::new(Code::Restart, message);
                }
                Ok(_) => continue,
                Err(refusal) => refusal,
            };
            if std::mem::replace(&mut last_logged, refusal) != refusal {
                tracing::warn!(
                    reason = refusal,
                    "storage is corrupt, but this node does not copy its rows"
                );
            }
        }
    }

    /// Returns `false` if storage is repaired before a copy succeeds.
    ///
    /// Corrupt storage may return outdated rows, so the node serves no SQL during the first attempt. After
    /// a failed one it may be the best that the cluster has, and serves what it can read.
    async fn copy_rows(&self, identity: &Identity, damage: &str) -> bool {
        let (member, mut pause) = (self.member, CHECK_INTERVAL);
        member.membership().set_suspended(true);
        while member.storage().corruption().is_some() {
            pause = match member.replace_storage(identity.clone(), damage.to_owned()).await {
                Ok(true) => return true,
                Ok(false) => COPY_PAUSE_MAX.min(pause * 2),
                Err(error) => {
                    tracing::error!(%error, "could not copy this node's rows");
                    DISK_PAUSE
                }
            };
            member.membership().set_suspended(false);
            tokio::time::sleep(pause).await;
        }
        member.membership().set_suspended(false);
        if let Err(error) = member.remove_partial_copy() {
            tracing::warn!(%error, "could not delete an unfinished copy of the rows");
        }
        false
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
                return begin(
                    directory,
                    (claim.cluster_id, claim.members),
                    &reason,
                    Rows::SetAside,
                );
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
    async fn claim_addresses(&self) -> ! {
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
