//! The router's output: where new connections go, and which open ones must end.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// The kind of node that a client selects by the address that it connects to.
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
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Routes {
    /// The highest epoch that any node has reported.
    pub epoch: u64,
    /// The id of the cluster to which writers are routed. `None` during a switchover.
    pub primary: Option<String>,
    /// The usable nodes of each service. Has an entry, possibly empty, for every tag of a known
    /// node.
    pub(crate) backends: BTreeMap<Service, Vec<Backend>>,
    /// The address of one reachable node of each cluster. That node forwards a cancel request to
    /// the node that has the session.
    pub(crate) cancel_addresses: Vec<String>,
    /// The nodes whose open connections must be closed, because they have stopped answering, are
    /// fenced or were removed.
    pub(crate) abandoned: BTreeSet<NodeKey>,
}

impl Routes {
    pub fn backends(&self, service: &Service) -> &[Backend] {
        self.backends.get(service).map_or(&[], Vec::as_slice)
    }

    /// Whether a connection that was routed in `epoch` may stay open. A node that merely stops
    /// getting new connections keeps its open ones, so that a drain or an abandoned switchover
    /// interrupts no transaction.
    pub(crate) fn keeps(&self, service: &Service, backend: &Backend, epoch: u64) -> bool {
        let is_superseded = *service == Service::Writer
            && self.epoch > epoch
            && self.primary.as_ref() != Some(&backend.node.cluster);
        !is_superseded && !self.abandoned.contains(&backend.node)
    }
}
