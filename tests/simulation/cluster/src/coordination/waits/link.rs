//! The way from a session to its node's lock router. It records what the router answers.
//!
//! On every second node it stands for the socket of a query processor process: a request may be
//! overtaken there, and it goes on when its session has given it up.

use std::sync::Arc;
use std::time::Duration;

use locks::{Grant, Owner, Request, Response, Routed, Router, Target};
use parking_lot::Mutex;
use protocol::journal::BoxFuture;

use super::history::{NEVER, Recorder};
use crate::clock::MILLI;
use crate::random::Random;

/// A request that takes longer than this has met a fault.
const SLOW: u64 = 900 * MILLI;
const DELAY_MILLIS_MAX: u64 = 80;

pub struct Link {
    pub router: Arc<dyn Router>,
    pub recorder: Recorder,
    pub random: Mutex<Random>,
}

impl Link {
    async fn forward(self: Arc<Self>, target: Target, request: Request) -> Routed {
        let (sent, is_wait) = (self.recorder.now(), matches!(request, Request::AwaitWake(_)));
        let must_arrive = matches!(request, Request::Release { .. } | Request::Renew(_));
        let owner =
            if let Request::Acquire(request) = &request { Some(request.owner) } else { None };
        let routed = self.router.clone().call(target, request).await;
        let has_failed = must_arrive && matches!(routed.response, Response::Moved);
        if has_failed || !is_wait && self.recorder.now() - sent > SLOW {
            self.recorder.note_outage(sent);
        }
        if let (Some(owner), Response::Grant(grant)) = (owner, &routed.response) {
            self.note_grant(owner, *grant, sent);
        }
        routed
    }

    fn note_grant(&self, owner: Owner, grant: Grant, sent: u64) {
        let now = self.recorder.now();
        let history = &mut *self.recorder.history.lock();
        let mut claims = history.claims.iter_mut().rev();
        let Some(claim) = claims.find(|one| one.owner == owner && one.requested < sent) else {
            return;
        };
        if grant.is_waiting() && claim.queued == NEVER {
            claim.queued = now;
        }
        if grant == Grant::UNAVAILABLE && history.is_calm {
            self.recorder.setup.trace.mark("waits: late request refused");
        }
    }
}

impl Router for Link {
    fn call(self: Arc<Self>, target: Target, request: Request) -> BoxFuture<Routed> {
        if self.recorder.setup.node.is_multiple_of(2) {
            return Box::pin(self.forward(target, request));
        }
        let takes_locks = matches!(
            request,
            Request::Acquire(_) | Request::AcquireAll { .. } | Request::Choose(_)
        );
        let mut random = self.random.lock();
        let is_late = takes_locks && random.per_mille(200);
        let delay = is_late.then(|| Duration::from_millis(random.below(DELAY_MILLIS_MAX)));
        let link = self.clone();
        let task = runtime::spawn(async move {
            if let Some(delay) = delay {
                tokio::time::sleep(delay).await;
            }
            link.forward(target, request).await
        });
        Box::pin(async {
            task.await.unwrap_or(Routed { targets: Vec::new(), response: Response::Done })
        })
    }
}
