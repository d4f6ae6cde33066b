//! Finalizing an upgrade: raising the cluster version once every node runs a binary that supports
//! it.
//!
//! Any node can coordinate, and every step can be repeated:
//!
//! 1. Ask all nodes which version they support.
//! 2. *Prepare* each: it marks its data directory, which the previous release then refuses, and
//!    lets no node of that release join.
//! 3. Commit a transaction that checks that no other node has joined meanwhile. Joins conflict with
//!    it.
//! 4. *Activate* each: it stores the version and starts using the new formats.
//!
//! No node uses a new format before all are prepared. If the coordinator crashes, a prepared node
//! takes over, and a node that missed step 4 learns the version from the others.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::{BoxFuture, join_all};
use parking_lot::Mutex;
use protocol::{ClusterVersion, ServiceId};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;
use transport::{Caller, Class, Route, Service};

use crate::member::Context;
use crate::member::platform::blocking;
use crate::table::changes::MembershipChanges;
use crate::{ChangeError, Identity, wire};

const POLL_INTERVAL: Duration = Duration::from_secs(1);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a multi-node cluster waits by default before it activates a new cluster version. The
/// delay is short, because the rolling upgrade has already exercised the new binary.
const CLUSTER_DELAY: Duration = Duration::from_secs(60);
/// How long a single-node cluster waits by default before it activates the cluster version of an
/// upgraded binary. The delay is long, because it is the operator's only chance to test the new
/// binary while a rollback is still possible.
const LONE_NODE_DELAY: Duration = Duration::from_hours(1);

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub enum Request {
    Status,
    Prepare(ClusterVersion),
    Activate(ClusterVersion),
}

/// One node's answer to any request about cluster versions: the newest version that its binary
/// supports, the version that it has prepared to activate, and its active version.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct NodeVersion {
    pub supported: ClusterVersion,
    prepared: ClusterVersion,
    pub active: ClusterVersion,
    is_ready: bool,
    /// How long all nodes must have been ready before the new cluster version is activated
    /// (finalized) automatically. `None` if automatic finalization is turned off on this node.
    delay: Option<Duration>,
}

type Answers = BTreeMap<u32, Result<NodeVersion, String>>;

/// The version state shown in status and in `sys.cluster_version`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct VersionStatus {
    pub active: ClusterVersion,
    /// The newest cluster version that this node's binary supports.
    pub supported: ClusterVersion,
    /// The reason why the cluster has not yet been upgraded to the cluster version `supported`.
    pub pending: Option<String>,
}

/// Tracks this node's cluster version, and coordinates finalization: the activation of a newer
/// cluster version once every node's binary supports it.
pub struct Versions {
    context: Arc<Context>,
    changes: Arc<MembershipChanges>,
    finalize_after: Option<Duration>,
    stored: Mutex<Identity>,
    pending: Mutex<String>,
}

/// Returns each node's version if all nodes are ready and support the latest cluster version.
/// Otherwise the error names a node that does not.
fn all_support(answers: &Answers) -> Result<Vec<(u32, NodeVersion)>, String> {
    let check = |(node, answer): (&u32, &Result<NodeVersion, String>)| match answer {
        Ok(version) if version.supported < ClusterVersion::LATEST => {
            Err(format!("node {node} runs an older binary"))
        }
        Ok(version) if !version.is_ready => Err(format!("node {node} is starting")),
        Ok(version) => Ok((*node, *version)),
        Err(reason) => Err(format!("node {node} is down ({reason})")),
    };
    answers.iter().map(check).collect()
}

/// Returns how long all nodes must stay ready before the latest cluster version is activated
/// automatically, or the reason why it cannot be activated.
fn required_delay(answers: &Answers) -> Result<Duration, String> {
    let nodes = all_support(answers)?;
    if nodes.iter().any(|(_, version)| version.prepared >= ClusterVersion::LATEST) {
        return Ok(Duration::ZERO);
    }
    nodes.iter().try_fold(Duration::ZERO, |longest, (node, version)| match version.delay {
        Some(delay) => Ok(longest.max(delay)),
        None => Err(format!("held on node {node}; run \"quorate cluster finalize\"")),
    })
}

impl Versions {
    pub(crate) fn new(
        context: Arc<Context>,
        changes: Arc<MembershipChanges>,
        identity: Identity,
        finalize_after: Option<Duration>,
    ) -> Arc<Versions> {
        let pending = Mutex::new("this node is starting".to_owned());
        Arc::new(Versions {
            context,
            changes,
            finalize_after,
            stored: Mutex::new(identity),
            pending,
        })
    }

    pub fn status(&self) -> VersionStatus {
        let (active, supported) = (self.context.membership.version().get(), ClusterVersion::LATEST);
        let pending = (active < supported).then(|| self.pending.lock().clone());
        VersionStatus { active, supported, pending }
    }

    /// The cluster version that this node has durably prepared for, in the first phase of
    /// activating a version. A joining node's binary must support it.
    pub fn prepared(&self) -> ClusterVersion {
        self.stored.lock().prepared_version()
    }

    fn store(&self, change: impl Fn(&mut Identity)) -> Result<(), String> {
        let mut stored = self.stored.lock();
        *stored =
            self.context.platform.update_identity(&change).map_err(|error| error.to_string())?;
        self.context.membership.version().advance(stored.cluster_version);
        Ok(())
    }

    fn answer(&self, request: Request) -> Result<NodeVersion, String> {
        match request {
            Request::Status => {}
            Request::Prepare(version) | Request::Activate(version)
                if version > ClusterVersion::LATEST =>
            {
                return Err(format!("this binary does not support cluster version {version}"));
            }
            Request::Prepare(version) => self.store(|identity| identity.prepare(version))?,
            Request::Activate(version) => self.store(|identity| identity.activate(version))?,
        }
        let is_alone = self.context.membership.peers().is_empty();
        let delay =
            self.finalize_after.unwrap_or(if is_alone { LONE_NODE_DELAY } else { CLUSTER_DELAY });
        let stored = self.stored.lock();
        Ok(NodeVersion {
            supported: ClusterVersion::LATEST,
            prepared: stored.prepared_version(),
            active: stored.cluster_version,
            is_ready: self.changes.is_enabled(),
            delay: (!stored.hold_version && delay != Duration::MAX).then_some(delay),
        })
    }

    async fn ask_all(&self, request: Request) -> Answers {
        let membership = &self.context.membership;
        let others =
            membership.nodes().into_iter().filter(|record| record.node != membership.node_id());
        let asked = others.map(|record| async move {
            let route = Route {
                node: record.node.into(),
                class: Class::Control,
                service: ServiceId::ClusterVersion,
            };
            (record.node, membership.call(route, &request, REQUEST_TIMEOUT).await)
        });
        let own = (membership.node_id(), self.answer(request));
        join_all(asked).await.into_iter().chain([own]).collect()
    }

    /// Stops this node from activating (finalizing) a new cluster version automatically, until an
    /// operator finalizes it. The setting survives restarts.
    pub fn hold(&self) -> Result<String, ChangeError> {
        self.store(|identity| identity.hold_version = true).map_err(ChangeError::Unavailable)?;
        let (prepared, active) = (self.prepared(), self.context.membership.version().get());
        if prepared > active {
            return Err(ChangeError::Refused(format!(
                "cluster version {prepared} is already being finalized"
            )));
        }
        Ok(format!("the cluster version is held at {active} until \"quorate cluster finalize\""))
    }

    /// Activates the latest cluster version on all nodes, and turns automatic finalization back on
    /// wherever an operator had turned it off.
    pub async fn finalize(&self) -> Result<String, ChangeError> {
        let latest = ClusterVersion::LATEST;
        if self.context.membership.version().get() < latest {
            let failed = |reason| format!("cannot finalize cluster version {latest}: {reason}");
            all_support(&self.ask_all(Request::Status).await)
                .map_err(|reason| ChangeError::Unavailable(failed(reason)))?;
            let prepared = self.ask_all(Request::Prepare(latest)).await;
            all_support(&prepared).map_err(|reason| ChangeError::Unavailable(failed(reason)))?;
            let barrier = self.changes.transact(|snapshot| {
                match snapshot.present().find(|record| !prepared.contains_key(&record.node)) {
                    Some(new) => Err(ChangeError::Unavailable(failed(format!(
                        "node {} is joining",
                        new.node
                    )))),
                    None => Ok((vec![snapshot.settings.write()], ())),
                }
            });
            barrier.await?;
        }
        let mut activated = self.ask_all(Request::Activate(latest)).await;
        activated
            .remove(&self.context.membership.node_id())
            .transpose()
            .map_err(ChangeError::Unavailable)?;
        Ok(format!("cluster version {latest} is finalized"))
    }

    async fn poll(&self, ready_since: &mut Option<Instant>) -> Result<(), String> {
        let answers = self.ask_all(Request::Status).await;
        let newest = answers.values().flatten().map(|version| version.active).max();
        if let Some(newest) =
            newest.filter(|newest| self.context.membership.version().get() < *newest)
        {
            return self.answer(Request::Activate(newest)).map(drop);
        }
        let delay = required_delay(&answers).inspect_err(|_| *ready_since = None)?;
        let left = delay.saturating_sub(ready_since.get_or_insert_with(Instant::now).elapsed());
        if !left.is_zero() {
            return Err(format!(
                "finalizing in {} s; \"quorate cluster hold\" prevents it",
                left.as_secs()
            ));
        }
        self.finalize().await.map(drop).map_err(|error| error.to_string())
    }

    /// Finalizes the upgrade to the latest cluster version automatically. Returns once that version
    /// is active.
    pub async fn run(self: Arc<Self>) {
        let (active, latest) = (self.context.membership.version(), ClusterVersion::LATEST);
        if active.get() >= latest {
            return;
        }
        tracing::warn!(
            "running at cluster version {}; rollback is possible until version {latest} is finalized, see quorate status",
            active.get()
        );
        let mut ready_since = None;
        while active.get() < latest {
            if let Err(reason) = self.poll(&mut ready_since).await {
                *self.pending.lock() = reason;
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        }
        tracing::warn!(
            "cluster version {latest} is finalized; older binaries are refused from now on"
        );
    }
}

/// The RPC service through which other nodes query, prepare and activate this node's cluster
/// version.
pub struct VersionService(pub Arc<Versions>);

impl Service for VersionService {
    fn request(&self, _caller: Caller, body: Bytes) -> BoxFuture<'static, Result<Bytes, String>> {
        let versions = self.0.clone();
        Box::pin(async move {
            let platform = versions.context.platform.clone();
            let answer = blocking(&*platform, move || versions.answer(wire::decode(&body)?));
            Ok(wire::encode(&answer.await??))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The longest delay of any node applies, but an interrupted upgrade resumes without a delay.
    #[test]
    fn automatic_cluster_version_upgrade_waits_for_every_node() {
        let (old, new) = (ClusterVersion::OLDEST, ClusterVersion::LATEST);
        let ready = NodeVersion {
            supported: new,
            prepared: old,
            active: old,
            is_ready: true,
            delay: Some(CLUSTER_DELAY),
        };
        let beside = |other| required_delay(&Answers::from([(1, Ok(ready)), (2, other)]));
        assert_eq!(
            beside(Ok(NodeVersion { delay: Some(Duration::ZERO), ..ready })),
            Ok(CLUSTER_DELAY)
        );
        let interrupted = NodeVersion { prepared: new, delay: None, ..ready };
        assert_eq!(beside(Ok(interrupted)), Ok(Duration::ZERO));
        for (other, reason) in [
            (Err("timeout".to_owned()), "node 2 is down"),
            (Ok(NodeVersion { supported: old, ..ready }), "node 2 runs an older"),
            (Ok(NodeVersion { is_ready: false, ..ready }), "node 2 is starting"),
            (Ok(NodeVersion { delay: None, ..ready }), "held on node 2"),
        ] {
            assert!(beside(other).is_err_and(|found| found.starts_with(reason)), "{reason}");
        }
    }
}
