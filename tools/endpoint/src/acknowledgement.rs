//! Tells each polled node which primary cluster this endpoint routes write connections to. `quorate
//! blue-green switch` waits for these reports.

use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;

use tokio::sync::watch;

use crate::routes::Routes;

#[derive(Clone)]
pub(crate) struct Acknowledgement {
    /// The endpoint's id: its process id plus a random number, which makes it unique across hosts.
    id: String,
    routes: watch::Receiver<Arc<Routes>>,
}

impl Acknowledgement {
    pub(crate) fn new(routes: watch::Receiver<Arc<Routes>>) -> Acknowledgement {
        let random = RandomState::new().hash_one(0_u8);
        Acknowledgement { id: format!("{}-{random:x}", std::process::id()), routes }
    }

    /// The value of [`topology::ENDPOINT_HEADER`], which tells a polled node where this endpoint
    /// routes writers: the endpoint's id, the replication epoch of its current routes, and the id
    /// of their primary cluster.
    pub(crate) fn header(&self) -> String {
        let routes = self.routes.borrow();
        format!("{} {} {}", self.id, routes.epoch, routes.primary.as_deref().unwrap_or("-"))
    }
}
