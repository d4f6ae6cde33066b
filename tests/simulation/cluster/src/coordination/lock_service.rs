//! Starts the lock service of a simulated node, as the server does on a real one.

use std::sync::Arc;

use locks::{Client, LEASE_TICKS, Router, TICK};

use crate::node::{Node, Setup};

/// The client for this process's sessions. The first call starts the node's lock table. Any voter may
/// lead a journal, so a workload must also call this on the nodes that have no sessions.
pub fn connect(node: &Arc<Node>, _: &Setup) -> Arc<Client> {
    started(node).1.clone()
}

/// The router behind [`connect`], for a workload that has a client of its own.
pub fn router(node: &Node) -> Arc<dyn Router> {
    started(node).0.clone()
}

fn started(node: &Node) -> &(Arc<dyn Router>, Arc<Client>) {
    node.locks.get_or_init(|| {
        let router = lock_service::start(&node.member, &node.services, TICK * LEASE_TICKS as u32);
        (router.clone(), Client::start(router))
    })
}
