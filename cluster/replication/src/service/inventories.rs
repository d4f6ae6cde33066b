//! Collects the [inventories](crate::inventory) of this cluster's nodes, and compares them with the
//! primary's, or with what former primaries had.

use std::collections::BTreeMap;
use std::time::Duration;

use membership::NodeState;

use super::Replication;
use crate::directory::Directory;
use crate::inventory::Inventory;
use crate::store::Record;

/// A node repeats an unchanged inventory this often, because reports can be lost.
const REPEAT_INTERVAL: Duration = Duration::from_secs(10);

/// Returns this node's inventory without blocking; `None` if it is not known yet.
pub type InventorySource = Box<dyn Fn() -> Option<Inventory> + Send + Sync>;

#[derive(Default)]
pub(super) struct Inventories {
    /// The last one that each other node has reported.
    pub received: BTreeMap<u32, Inventory>,
    /// This node's last reported one, and when it was sent.
    pub sent: Option<(Inventory, Duration)>,
}

pub(super) fn own(service: &Replication) -> Option<Inventory> {
    service.inventory.get().and_then(|source| source())
}

/// This node's inventory, if its next report must have it.
pub(super) fn to_report(service: &Replication) -> Option<Inventory> {
    let (own, now) = (own(service)?, service.uptime());
    let sent = &mut service.memory.lock().inventories.sent;
    if sent.as_ref().is_some_and(|(known, at)| *known == own && now < *at + REPEAT_INTERVAL) {
        return None;
    }
    *sent = Some((own.clone(), now));
    Some(own)
}

/// The members that serve SQL, in the order of their ids.
#[derive(Default)]
pub(super) struct Nodes {
    running: Vec<Inventory>,
    down: Vec<Inventory>,
    /// The running ones whose inventory is not known.
    pub unknown: Vec<u32>,
    /// All whose inventory is not known, including those that are down.
    undescribed: Vec<u32>,
}

pub(super) fn of_nodes(service: &Replication) -> Nodes {
    let (membership, own) = (service.config.member.membership(), own(service));
    let (own_id, members) = (membership.node_id(), membership.nodes());
    let others = members.iter().filter(|one| {
        one.node != own_id && one.role.serves_sql() && one.state == NodeState::Member
    });
    let mut known = {
        let received = &mut service.memory.lock().inventories.received;
        received.retain(|node, _| members.iter().any(|one| one.node == *node));
        BTreeMap::from_iter(others.map(|one| (one.node, received.get(&one.node).cloned())))
    };
    known.insert(own_id, own);
    let mut nodes = Nodes::default();
    for (node, inventory) in known {
        nodes.undescribed.extend(inventory.is_none().then_some(node));
        match (node == own_id || membership.is_reachable(node), inventory) {
            (true, Some(inventory)) => nodes.running.push(inventory),
            (true, None) => nodes.unknown.push(node),
            (false, inventory) => nodes.down.extend(inventory),
        }
    }
    nodes
}

/// The primary's directory with its current inventory; `None` if that has not changed.
pub(super) fn recorded(service: &Replication, record: &Record) -> Option<Directory> {
    let Nodes { running, mut down, unknown, undescribed } = of_nodes(service);
    if !unknown.is_empty() {
        return None;
    }
    // A node without a known inventory may lack any inherited item.
    down.extend(undescribed.iter().map(|_| Inventory::default()));
    record.directory.with_inventory(&running, &down, record.state.timeline())
}

/// How this cluster differs from what it needs as the primary.
#[derive(Default)]
pub(super) struct Comparison {
    /// What some node lacks.
    pub missing: Inventory,
    /// The nodes that may lack more, because their inventory is not known.
    pub uncompared: Vec<u32>,
    /// One of those nodes runs, so it should report its inventory soon.
    pub is_pending: bool,
}

pub(super) fn compare(service: &Replication) -> Comparison {
    let wanted = service.record().map(|record| match record.state.is_writable() {
        true => record.directory.inherited().clone(),
        false => record.directory.for_successor(),
    });
    let Some(wanted) = wanted.filter(|wanted| !wanted.is_empty()) else {
        return Comparison::default();
    };
    let Nodes { running, down, unknown, undescribed } = of_nodes(service);
    Comparison {
        missing: wanted.missing_from(&[running, down].concat()),
        uncompared: undescribed,
        is_pending: !unknown.is_empty(),
    }
}
