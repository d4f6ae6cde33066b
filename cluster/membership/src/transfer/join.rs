//! Adding a node to a cluster. This file is the new node's side.
//!
//! 1. The node sends a [`JoinRequest`] to any member, which connects back to the node's address
//!    and commits the node's membership row in state *joining*.
//! 2. The member waits until every journal has the node as a Raft learner, unless the node is to
//!    follow by [stream](crate::transfer::streams). From then on, the journals keep the entries that it needs.
//! 3. The node stores its identity and fetches a storage snapshot that is newer than step 2.
//! 4. It opens its journals at the snapshot's positions, catches up, and commits its state as
//!    *member*.
//! 5. It gains those of its slots that the snapshot lacked, and is then ready.
//!
//! The node id comes from the certificate, if that has one; otherwise the member assigns it. A
//! member that returns without its data gets a new id, a [successor](protocol::node_id) of the id
//! in its certificate. A node that crashes in step 3 repeats the request with the same id and
//! resumes fetching the snapshot.
//!
//! A member that has lost only its WAL brings its rows along, and fetches nothing in step 3. The journals
//! have kept the entries that it needs for its old id, unless they are beyond their size limit. Then it
//! [resyncs](crate::transfer::resync) in step 4.

mod messages;
mod reachability;
mod service;

use std::sync::Arc;
use std::time::Duration;

use transport::{Network, Security, Sockets, TransportConfig, call_before_join_over};

use self::messages::Reply;
pub use self::messages::{JoinRequest, JoinResponse};
pub(crate) use self::service::JoinService;
use crate::member::hooks::{Hooks, Mutation};
use crate::member::identity::{ClusterConfig, JoinProgress};
use crate::member::platform::Folder;
use crate::table::view;
use crate::transfer::snapshot::{FetchError, Fetcher};
use crate::{Identity, NodeError, NodeRecord, Platform};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
const RETRY_INTERVAL: Duration = Duration::from_millis(300);
const FOREIGN_CHECK_INTERVAL: Duration = Duration::from_secs(2);
const SNAPSHOT_ATTEMPTS: usize = 10;

/// The placeholder node id in the certificate of a joining node that asks the cluster to assign it
/// an id. No member can have this id.
pub const UNASSIGNED_NODE: u64 = 1 << 32;

/// The transport settings of a node that does not belong to a cluster yet.
pub fn transport_config(request: &JoinRequest, security: &Security) -> TransportConfig {
    let unassigned = if matches!(security, Security::Tls(_)) { UNASSIGNED_NODE } else { 0 };
    TransportConfig::new([0; 16], request.node.map_or(unassigned, u64::from), security.clone())
}

/// An accepted join request.
pub struct Admission {
    identity: Identity,
    nodes: Vec<NodeRecord>,
    sources: Vec<u64>,
}

/// Asks the members at `addresses` in turn until one admits this node. After each unsuccessful pass
/// over the addresses, calls `is_cancelled` and returns `None` if it is true. If `sockets` is
/// given, it is used instead of TCP.
pub async fn request_admission(
    addresses: &[String],
    request: &JoinRequest,
    security: &Security,
    sockets: Option<&Arc<dyn Sockets>>,
    mut is_cancelled: impl FnMut() -> bool,
) -> Result<Option<Admission>, NodeError> {
    let config = transport_config(request, security);
    let mut last_logged = vec![String::new(); addresses.len()];
    loop {
        for (address, last_logged) in addresses.iter().zip(&mut last_logged) {
            let rejected = |reason| {
                NodeError::DataDirectory(format!("{address} rejected the join request: {reason}"))
            };
            let reply =
                call_before_join_over(&config, sockets, address, request.encode(), REQUEST_TIMEOUT);
            let reason = match reply.await.map(|(member, body)| (member, Reply::decode(&body))) {
                Ok((member, Ok(Reply::Accepted(response)))) => {
                    return Ok(Some(Admission::new(member, request, response)));
                }
                Ok((member, Ok(Reply::AcceptedWithHomes(response, home_regions)))) => {
                    let response = JoinResponse { home_regions, ..response };
                    return Ok(Some(Admission::new(member, request, response)));
                }
                Ok((_, Ok(Reply::Retry(reason)))) => reason,
                Ok((_, Ok(Reply::Rejected(reason)))) => return Err(rejected(reason)),
                Ok((_, Err(error))) => format!("invalid response: {error}"),
                Err(error) if error.is_permanent => return Err(rejected(error.reason)),
                Err(error) => error.reason,
            };
            if *last_logged != reason {
                tracing::warn!(address, reason, "not joined yet; retrying");
                *last_logged = reason;
            }
        }
        if is_cancelled() {
            return Ok(None);
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

impl Admission {
    fn new(member: u64, request: &JoinRequest, response: JoinResponse) -> Admission {
        let (active, prepared) = response.versions;
        let config = ClusterConfig {
            adjudicators: Some(response.adjudicators),
            home_regions: response.home_regions,
            secure: request.secure,
        };
        let mut identity = Identity {
            cluster_id: response.cluster_id,
            node_id: response.node,
            joined: Some(JoinProgress::Admitted),
            role: request.role,
            share: request.share,
            ..Identity::at_version(&config, active)
        };
        identity.prepare(prepared);
        let own = response.nodes.iter().find(|one| one.node == response.node);
        let own =
            NodeRecord { wanted: own.and_then(|own| own.wanted), ..request.record(response.node) };
        let sources = snapshot_sources(member, &response.nodes, &own);
        Admission { identity, nodes: response.nodes, sources }
    }

    /// The identity that the cluster has assigned to the joining node. The node must store it
    /// before it calls [`Admission::fetch_snapshot`].
    pub fn identity(&self) -> &Identity {
        &self.identity
    }

    /// The members at the time of the admission.
    pub fn nodes(&self) -> &[NodeRecord] {
        &self.nodes
    }

    /// Fills this node's storage with a storage snapshot from a member, unless the node has a
    /// [`Folder::CompleteSnapshot`]. Then records in the node's identity that the join is complete, and
    /// returns the updated identity.
    pub async fn fetch_snapshot(
        mut self,
        network: &Network,
        platform: &Arc<dyn Platform>,
        hooks: &dyn Hooks,
    ) -> Result<Identity, NodeError> {
        for record in &self.nodes {
            network.set_address(record.node.into(), record.node_addr.clone());
        }
        platform.remove(Folder::Journal)?;
        if hooks.mutation() == Some(Mutation::DeleteRowsAtRejoin) {
            platform.remove(Folder::CompleteSnapshot)?;
        }
        let complete = |identity: &mut Identity| {
            identity.joined = Some(JoinProgress::Complete);
            identity.may_lack_slots = true;
        };
        if platform.exists(Folder::CompleteSnapshot) {
            // Its membership table lacks this node, and maybe others.
            view::store_cache(&**platform, self.nodes)?;
            return platform.update_identity(&complete);
        }
        let mut failure = "no member stores this node's rows".to_owned();
        let fetcher =
            Fetcher { network, platform, folder: Folder::Storage, identity: &self.identity };
        fetcher.prefer_unfinished(&mut self.sources).await;
        for &source in self.sources.iter().cycle().take(SNAPSHOT_ATTEMPTS) {
            let Err(error) = fetcher.fetch(source).await else {
                return platform.update_identity(&complete);
            };
            let record = self.nodes.iter().find(|record| u64::from(record.node) == source);
            let address = record.map_or("", |record| &record.node_addr);
            failure = format!(
                "could not fetch a storage snapshot from node {source}, which advertises {address}: {error}"
            );
            if let FetchError::Local(_) = error {
                break;
            }
            tracing::warn!(source, %error, "storage snapshot interrupted; retrying");
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
        Err(NodeError::Failed(failure))
    }
}

/// The nodes from which the joining node `new` can copy rows, in order of preference. First comes
/// `member`, the node that admitted `new`. Then come the nodes in the same region as `new`, and
/// then the rest. Nodes that have only some of the rows are listed only if none has all, and then
/// those with the most come first.
fn snapshot_sources(member: u64, nodes: &[NodeRecord], new: &NodeRecord) -> Vec<u64> {
    let mut sources: Vec<_> =
        nodes.iter().filter_map(|one| Some((one.missing_for(new)?.len(), one))).collect();
    if sources.iter().any(|(missing, _)| *missing == 0) {
        sources.retain(|(missing, _)| *missing == 0);
    }
    sources.sort_by_key(|(missing, one)| {
        (*missing, u64::from(one.node) != member, one.locality.region != new.locality.region)
    });
    sources.into_iter().map(|(_, one)| u64::from(one.node)).collect()
}

/// Checks whether any `--join` address belongs to another cluster, which means that the operator
/// mixed up data directories or addresses. The future completes only if it finds such an address.
pub async fn detect_foreign_cluster(
    config: &TransportConfig,
    addresses: &[String],
    own: &str,
) -> NodeError {
    let mut unknown: Vec<&String> = addresses.iter().filter(|address| *address != own).collect();
    while !unknown.is_empty() {
        let mut silent = Vec::new();
        for address in unknown {
            match transport::is_foreign(config, address).await {
                None => silent.push(address),
                Some(false) => {}
                Some(true) => {
                    let message = format!(
                        "this data directory belongs to another cluster than {address}; start without --join to \
                 serve it, or remove it to join as a new node"
                    );
                    return NodeError::DataDirectory(message);
                }
            }
        }
        unknown = silent;
        tokio::time::sleep(FOREIGN_CHECK_INTERVAL).await;
    }
    std::future::pending().await
}

#[cfg(test)]
mod golden_tests;
