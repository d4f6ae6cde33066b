//! Forwards the access rules and revocations of a node that cannot commit them.
//!
//! ```text
//! witness ──▶ another node of its cluster ──(on a standby)──▶ a node of the primary ──▶ commit
//! ```
//!
//! The node sends its whole access record, which is opaque here, and repeats that until the stored
//! record has its changes. The nodes on the way keep nothing, and only the primary accepts a record
//! from another cluster. So a removed standby cannot pass one on through another standby.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use membership::Role;
use protocol::{Feature, ServiceId};
use serde::{Deserialize, Serialize};
use transport::{Class, Route, Transport};

use super::{COPY_ADVICE, Replication};
use crate::error::{Error, Result};
use crate::wire::{self, Header, Request};

/// Includes the other node's request to the primary.
const NODE_TIMEOUT: Duration = Duration::from_secs(5);

/// Commits what a forwarded access record has that is newer than the stored one.
pub type AccessStore = Arc<dyn Fn(String) -> BoxFuture<'static, Result<()>> + Send + Sync>;

/// A request to another node of the same cluster.
#[derive(Serialize, Deserialize)]
pub(super) enum NodeRequest {
    /// A witness's access record. The reply is empty. Requires [`Feature::ClusterAccess`].
    Access { record: String },
}

fn check_version(service: &Replication) -> Result<()> {
    match service.active_version().has(Feature::ClusterAccess) {
        true => Ok(()),
        false => Err(Error::unavailable("the cluster's upgrade is not finalized")),
    }
}

pub(super) async fn forward(service: &Replication, record: String) -> Result<()> {
    check_version(service)?;
    match service.config.identity.role == Role::Witness {
        true => send_to_node(service, record).await,
        false => send_to_primary(service, record).await,
    }
}

/// Tries the reachable nodes that have rows, until one succeeds.
async fn send_to_node(service: &Replication, record: String) -> Result<()> {
    let member = &service.config.member;
    let membership = member.membership();
    let body = wire::to_json(&NodeRequest::Access { record });
    let mut failure = Error::unavailable("no node with rows is reachable");
    for peer in membership.nodes() {
        if peer.role == Role::Witness || !membership.is_reachable(peer.node) {
            continue;
        }
        let node = peer.node.into();
        let route = Route { node, class: Class::Bulk, service: ServiceId::ReplicationReport };
        let reply = member.network().request(route, body.clone(), NODE_TIMEOUT).await;
        let reply = reply.map_err(Error::unavailable);
        match reply.and_then(|reply| wire::from_json::<Result<()>>(&reply)?) {
            Ok(()) => return Ok(()),
            Err(error) => failure = error,
        }
    }
    Err(failure)
}

async fn send_to_primary(service: &Replication, record: String) -> Result<()> {
    if service.config.is_copy || service.has_inherited_record() {
        return Err(Error::refused(COPY_ADVICE));
    }
    if service.is_removed() {
        return Err(Error::Removed);
    }
    let primary = service.record().map(|own| own.state.timeline().primary);
    let Some(primary) = primary.filter(|primary| *primary != service.cluster_id()) else {
        return Err(Error::unavailable("the primary is changing"));
    };
    let request = Request::Access { header: service.header(primary), record };
    let addresses = service.addresses(primary);
    service.link(primary).call(&service.config.transport, &addresses, &request).await
}

async fn store(service: &Replication, record: String) -> Result<()> {
    check_version(service)?;
    match service.access_store.get() {
        Some(store) => store(record).await,
        None => Err(Error::unavailable("the node is starting")),
    }
}

pub(super) async fn answer_node(service: &Replication, request: NodeRequest) -> Result<()> {
    let NodeRequest::Access { record } = request;
    match service.is_read_only() {
        true => forward(service, record).await,
        false => store(service, record).await,
    }
}

pub(super) async fn answer_cluster(
    service: &Replication,
    header: &Header,
    record: String,
) -> Result<()> {
    // Another node may just have removed the sender.
    service.store.present().await?;
    service.refresh()?;
    service.check_header(header)?;
    let is_primary_of_sender = service.record().is_some_and(|own| {
        own.state.is_writable() && own.directory.members().contains_key(&header.from)
    });
    match is_primary_of_sender {
        true => store(service, record).await,
        false => Err(Error::unavailable("this cluster is not the sender's primary")),
    }
}
