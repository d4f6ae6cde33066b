//! Status reports between the nodes of one cluster. The nodes use them to choose the one node that
//! coordinates replication, to learn whether the others are ready, and to share the latest status
//! of other clusters.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use membership::{NodeState, Role};
use protocol::storage::ReadStorage;
use protocol::{ServiceId, Timestamp};
use serde::{Deserialize, Serialize};
use topology::{ClusterRole, Node};
use transport::{Caller, Class, Route, Service, Transport};

use super::{Progress, Replication, access, inventories};
use crate::error::Error;
use crate::inventory::Inventory;
use crate::peers::Relayed;
use crate::store::Record;
use crate::timeline::TimelineId;
use crate::wire;

/// A node sends its replication report to the other nodes at least this often.
const IDLE_INTERVAL: Duration = Duration::from_millis(900);
/// A node that has sent no report for this long counts as down. If it was coordinating replication,
/// another node takes over.
const NODE_TIMEOUT: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The state of the reporting node.
#[derive(Clone, Serialize, Deserialize)]
struct Presence {
    is_ready: bool,
    can_coordinate: bool,
    reader_addr: Option<String>,
    /// The current timeline (which identifies the primary) and this cluster's role, according to
    /// the reporting node's cached replication state.
    seen: Option<(TimelineId, ClusterRole)>,
}

/// A node's replication report to the other nodes of its cluster. It is sent as JSON, so that
/// fields can be added.
#[derive(Serialize, Deserialize)]
struct Report {
    presence: Presence,
    changed_at: Timestamp,
    peers: Vec<Relayed>,
    /// How far this standby has applied the primary's commits, and its current replication error.
    /// Only the node that coordinates replication fills this field.
    applier: Option<(Option<Progress>, Option<Error>)>,
    /// The cluster's stored replication state. It is sent only to a witness node, which has no rows
    /// to read it from.
    record: Option<Record>,
    /// The reporting node's inventory, if it has changed or is due.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    inventory: Option<Inventory>,
    /// The nodes whose inventory the reporting node does not have.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    wants_inventories: Vec<u32>,
}

#[derive(Default)]
pub(super) struct LocalPeers {
    reports: BTreeMap<u32, (Presence, Duration)>,
    reported_at: Duration,
    /// The last report that was sent to the nodes that store rows.
    last_sent: Bytes,
}

impl LocalPeers {
    fn recent(&self, node: u32, now: Duration) -> Option<&Presence> {
        self.reports
            .get(&node)
            .filter(|(_, at)| now < *at + NODE_TIMEOUT)
            .map(|(presence, _)| presence)
    }
}

pub(super) struct ReportService(pub Arc<Replication>);

impl Service for ReportService {
    fn request(&self, _: Caller, body: Bytes) -> BoxFuture<'static, Result<Bytes, String>> {
        let service = self.0.clone();
        // The commit goes on if the request times out.
        let answer = runtime::spawn(async move {
            let request = wire::from_json(&body)?;
            access::answer_node(&service, request).await
        });
        Box::pin(async { Ok(wire::to_json(&answer.await.map_err(|error| error.to_string())?)) })
    }

    fn notice(&self, caller: Caller, body: Bytes) {
        match (u32::try_from(caller.node), wire::from_json(&body)) {
            (Ok(node), Ok(report)) => self.0.receive_report(node, report),
            _ => tracing::warn!(node = caller.node, "could not decode a replication report"),
        }
    }
}

impl Replication {
    fn presence(&self) -> Presence {
        let member = &self.config.member;
        Presence {
            is_ready: self.is_ready.get().is_some_and(|is_ready| is_ready()),
            can_coordinate: self.serves_sql()
                && self.is_ready.get().is_some()
                && !member.quorum().is_lost(),
            reader_addr: self.config.reader_addr.clone(),
            seen: self.record().map(|record| (record.state.timeline(), record.state.role())),
        }
    }

    /// Whether this node coordinates replication. That is the node with the lowest id among those
    /// that serve SQL, are active and have a quorum.
    pub(super) fn is_coordinator(&self) -> bool {
        if !self.presence().can_coordinate {
            return false;
        }
        let (membership, now) = (self.config.member.membership(), self.uptime());
        let memory = self.memory.lock();
        !memory.local_peers.reports.range(..membership.node_id()).any(|(node, _)| {
            memory.local_peers.recent(*node, now).is_some_and(|presence| presence.can_coordinate)
                && membership.is_reachable(*node)
        })
    }

    pub(super) fn report_if_due(&self) {
        let memory = self.memory.lock();
        let is_due = memory.has_peer_updates
            || self.uptime() >= memory.local_peers.reported_at + IDLE_INTERVAL;
        drop(memory);
        if is_due {
            self.report();
        }
    }

    pub(super) fn report(&self) {
        let (member, now, record) = (&self.config.member, self.uptime(), self.record());
        let nodes = member.membership().peers();
        if nodes.is_empty() {
            return;
        }
        let (presence, is_coordinator) = (self.presence(), self.is_coordinator());
        let inventory = inventories::to_report(self);
        let wants_inventories = self.inventory.get().map(|_| inventories::of_nodes(self).unknown);
        let mut memory = self.memory.lock();
        memory.local_peers.reported_at = now;
        let has_peer_updates = std::mem::take(&mut memory.has_peer_updates);
        let peers = record
            .as_ref()
            .filter(|_| has_peer_updates)
            .map(|record| memory.peers.relay(record, now));
        let progress = memory.progress.map(|(progress, _)| progress);
        let mut report = Report {
            presence,
            changed_at: memory.changed_at,
            peers: peers.unwrap_or_default(),
            applier: is_coordinator.then(|| (progress, memory.error.clone())),
            record: None,
            inventory,
            wants_inventories: wants_inventories.unwrap_or_default(),
        };
        let body = wire::to_json(&report);
        let has_news = std::mem::replace(&mut memory.local_peers.last_sent, body.clone()) != body;
        drop(memory);
        report.record = record.filter(|_| is_coordinator).as_deref().cloned();
        for node in nodes {
            let known = u32::try_from(node).ok().and_then(|node| member.membership().get(node));
            let is_witness = known.is_some_and(|known| known.role == Role::Witness);
            let body = if is_witness { wire::to_json(&report) } else { body.clone() };
            let route =
                Route { node, class: Class::Control, service: ServiceId::ReplicationReport };
            // A failed send is ignored, because the next report replaces a lost one.
            let _ = match has_news || is_witness {
                true => member.network().notify(route, body),
                false => member.network().notify_deferred(route, body),
            };
        }
    }

    fn receive_report(self: &Arc<Self>, node: u32, report: Report) {
        let now = self.uptime();
        let mut memory = self.memory.lock();
        let is_different = report.presence.seen
            != self.record().map(|own| (own.state.timeline(), own.state.role()));
        memory.local_peers.reports.insert(node, (report.presence, now));
        memory.peers.note_relayed(report.peers, now);
        memory.inventories.received.extend(report.inventory.map(|inventory| (node, inventory)));
        if report.wants_inventories.contains(&self.config.identity.node_id) {
            memory.inventories.sent = None;
        }
        if let Some((progress, error)) = report.applier {
            memory.error = error;
            progress.into_iter().for_each(|progress| memory.advance(progress, now));
        }
        let may_be_behind = report.changed_at > self.store.source.storage.watermark()
            || is_different && report.changed_at > memory.changed_at;
        drop(memory);
        if self.config.identity.role == Role::Witness {
            if let Some(record) = report.record {
                self.publish(record);
            }
        } else if may_be_behind {
            // Wait until local storage has reached `report.changed_at`, and then read the stored
            // replication state again. The wait also makes the local watermark advance, which it
            // might not do unless a reader asks for it.
            let service = self.clone();
            runtime::spawn(async move {
                service.store.reach(report.changed_at).await.and_then(|()| service.refresh())
            });
        }
    }

    /// Waits until every other running node agrees with this node on which cluster is the primary
    /// and on this cluster's role. Gives up after `limit`.
    pub(super) async fn until_nodes_see_role(&self, limit: Duration) {
        let agree = || {
            let (own, now, memory) = (self.presence().seen, self.uptime(), self.memory.lock());
            memory.local_peers.reports.keys().all(|node| {
                memory
                    .local_peers
                    .recent(*node, now)
                    .is_none_or(|other| !other.can_coordinate || other.seen == own)
                    || !self.config.member.membership().is_reachable(*node)
            })
        };
        let wait = async {
            while !agree() {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        };
        let _ = tokio::time::timeout(limit, wait).await;
    }

    pub(super) fn own_nodes(&self) -> Vec<Node> {
        let (membership, own, now) =
            (self.config.member.membership(), self.presence(), self.uptime());
        let memory = self.memory.lock();
        let describe = |record: membership::NodeRecord| {
            let is_own = record.node == membership.node_id();
            let report = memory.local_peers.reports.get(&record.node);
            let presence = if is_own { Some(&own) } else { report.map(|(presence, _)| presence) };
            // A reachable node counts as up until its first report arrives.
            let is_up = record.state == NodeState::Member
                && membership.is_reachable(record.node)
                && report.is_none_or(|(_, at)| now < *at + NODE_TIMEOUT);
            Node {
                id: record.node,
                region: record.locality.region,
                zone: record.locality.zone,
                sql_addr: Some(record.sql_addr).filter(|address| !address.is_empty()),
                reader_addr: presence.and_then(|presence| presence.reader_addr.clone()),
                http_addr: record.http_addr,
                node_addr: record.node_addr,
                ready: (is_own || is_up) && presence.is_none_or(|presence| presence.is_ready),
                tags: record.tags,
            }
        };
        membership.nodes().into_iter().map(describe).collect()
    }
}

impl super::Memory {
    pub(super) fn advance(&mut self, progress: Progress, now: Duration) {
        let is_later = |(known, _): (Progress, Duration)| {
            (progress.timeline, progress.complete) > (known.timeline, known.complete)
        };
        if self.progress.is_none_or(is_later) {
            self.progress = Some((progress, now));
        }
    }
}

#[cfg(test)]
mod golden_tests;
