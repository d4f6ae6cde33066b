//! Lets a scenario hold one commit request on its way from a node's committer to the adjudicators.

use parking_lot::Mutex;
use protocol::journal::BoxFuture;
use protocol::transaction::{CommitRequest, Outcome};
use tokio::sync::oneshot;

use crate::fibers::block_on;
use crate::node::Node;

type IsWanted = fn(&CommitRequest) -> bool;

#[derive(Default)]
pub struct Trap(Mutex<Option<(IsWanted, oneshot::Sender<Held>)>>);

/// A request that has not reached the adjudicators. If it is dropped, its sender is told that the
/// outcome is unknown.
pub struct Held {
    request: CommitRequest,
    reply: oneshot::Sender<Outcome>,
}

impl Trap {
    /// Holds the next wanted request, unless the result has been dropped by then.
    pub fn set(&self, is_wanted: IsWanted) -> oneshot::Receiver<Held> {
        let (sender, held) = oneshot::channel();
        *self.0.lock() = Some((is_wanted, sender));
        held
    }

    /// Returns the outcome of `request` if it is held.
    pub fn catch(&self, request: &CommitRequest) -> Option<BoxFuture<Outcome>> {
        let (_, sender) = self.0.lock().take_if(|(is_wanted, _)| is_wanted(request))?;
        let (reply, outcome) = oneshot::channel();
        sender.send(Held { request: request.clone(), reply }).ok()?;
        let lost = |_| Outcome::Unknown { reason: "the reply was lost".to_owned() };
        Some(Box::pin(async move { outcome.await.unwrap_or_else(lost) }))
    }
}

/// These methods must run in a fiber.
impl Held {
    pub fn forward(self, node: &Node) {
        let outcome = block_on(node.member.commits().commit(self.request));
        // The send fails only if the sender of the request has stopped waiting.
        let _ = self.reply.send(outcome);
    }

    pub fn forward_and_lose_reply(self, node: &Node) {
        block_on(node.member.commits().commit(self.request));
    }
}
