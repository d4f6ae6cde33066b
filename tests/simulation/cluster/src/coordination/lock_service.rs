//! Starts the lock service of a simulated node, as the server does on a real one.

use std::sync::Arc;

use locks::{Client, LEASE_TICKS, TICK};

use crate::node::{Node, Setup};

/// The client for this process's sessions. The first call starts the node's lock table. Any voter may
/// lead a journal, so a workload must also call this on the nodes that have no sessions.
pub fn connect(node: &Arc<Node>, _: &Setup) -> Arc<Client> {
    let lease = TICK * LEASE_TICKS as u32;
    let start = || Client::start(lock_service::start(&node.member, &node.services, lease));
    node.locks.get_or_init(start).clone()
}
