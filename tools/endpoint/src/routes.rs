//! The endpoint's routes: which nodes get new connections, and which open connections must close.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// The kind of node, such as a writer or a reader, that a client asks for. The client chooses the
/// kind by the endpoint address to which it connects.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Service {
    Writer,
    Reader,
    /// The nodes with this tag.
    Tag(String),
}

impl fmt::Display for Service {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Service::Writer => formatter.write_str("writer"),
            Service::Reader => formatter.write_str("reader"),
            Service::Tag(tag) => write!(formatter, "node with tag \"{tag}\""),
        }
    }
}

/// Identifies a node. It includes the cluster, because node ids are unique only within a cluster.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct NodeKey {
    pub(crate) cluster: String,
    pub(crate) id: u32,
}

/// An SQL address of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Backend {
    pub(crate) node: NodeKey,
    pub address: String,
    /// See [`topology::Topology::accepts_unknown_clients`].
    pub(crate) accepts_unknown_clients: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Routes {
    /// The highest replication epoch that any node has reported. The epoch rises with each change
    /// of primary.
    pub epoch: u64,
    /// The id of the cluster to which writers are routed. `None` during a switchover.
    pub primary: Option<String>,
    /// The usable nodes for each service: writer, reader, or a node tag. Every tag that a known
    /// node carries has an entry, even if none of its nodes is usable.
    pub(crate) backends: BTreeMap<Service, Vec<Backend>>,
    /// The address of one reachable node of each cluster. That node forwards a cancel request to
    /// the node that has the session.
    pub(crate) cancel_addresses: Vec<String>,
    /// The nodes to which the proxy must close its open connections: those that have stopped
    /// answering, were removed, or belong to a fenced cluster (a former primary).
    pub(crate) abandoned: BTreeSet<NodeKey>,
}

impl Routes {
    pub fn backends(&self, service: &Service) -> &[Backend] {
        self.backends.get(service).map_or(&[], Vec::as_slice)
    }

    /// Whether an open connection to `backend` may stay open. `epoch` is the replication epoch in
    /// which the connection was routed; the epoch rises with each change of primary. A node that
    /// has merely stopped receiving new connections keeps its open ones. Draining a node or
    /// cancelling a switchover therefore interrupts no transaction.
    pub(crate) fn keeps(&self, service: &Service, backend: &Backend, epoch: u64) -> bool {
        let is_superseded = *service == Service::Writer
            && self.epoch > epoch
            && self.primary.as_ref() != Some(&backend.node.cluster);
        !is_superseded && !self.abandoned.contains(&backend.node)
    }
}
