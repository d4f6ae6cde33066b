//! A node can decide to [abandon a cluster that it has just created](data_directory::rejoin). This
//! module resolves the race between that decision and the first write by a client. Only one of the
//! two can succeed.
//!
//! Upholds: D1

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use futures::future::BoxFuture;
use protocol::TransactionId;
use protocol::adjudication::Commit;
use protocol::transaction::{CommitRequest, Outcome, Refusal, TransactionStatus};

#[derive(Default)]
pub struct ClientWrites {
    /// Whether incoming commits may come from clients. False while an internal session creates the
    /// initial catalog, because that session's commits must not count as client writes.
    has_clients: AtomicBool,
    is_allowed: OnceLock<bool>,
}

impl ClientWrites {
    pub fn expect_clients(&self) {
        self.has_clients.store(true, Ordering::SeqCst);
    }

    /// Rejects all client writes from now on. Returns false, and changes nothing, if a client write
    /// may already have committed.
    pub fn forbid(&self) -> bool {
        !*self.is_allowed.get_or_init(|| false)
    }

    fn admit(&self) -> bool {
        !self.has_clients.load(Ordering::SeqCst) || *self.is_allowed.get_or_init(|| true)
    }
}

/// Forwards commits to `commits`, but rejects those of client sessions once [`ClientWrites`]
/// forbids client writes.
pub struct FirstWriteCheck {
    pub commits: Arc<dyn Commit>,
    pub client_writes: Arc<ClientWrites>,
}

impl Commit for FirstWriteCheck {
    fn commit(&self, request: CommitRequest) -> BoxFuture<'static, Outcome> {
        self.commits.commit(request)
    }

    fn commit_for(&self, session: i32, request: CommitRequest) -> BoxFuture<'static, Outcome> {
        if self.client_writes.admit() {
            return self.commits.commit_for(session, request);
        }
        let reason = "this node is restarting to join its cluster".to_owned();
        Box::pin(std::future::ready(Outcome::Refused(Refusal::unavailable(reason))))
    }

    fn status(&self, id: TransactionId) -> BoxFuture<'static, TransactionStatus> {
        self.commits.status(id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_cluster_can_be_abandoned_only_before_the_first_client_write() {
        let (written, unused) = (ClientWrites::default(), ClientWrites::default());
        for writes in [&written, &unused] {
            assert!(writes.admit(), "the catalog is initialized");
            writes.expect_clients();
        }
        assert!(written.admit() && !written.forbid() && written.admit());
        assert!(unused.forbid() && !unused.admit());
    }
}
