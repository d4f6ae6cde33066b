//! The contract between nodes: [`Transport`] sends, [`Service`] receives.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use parking_lot::RwLock;
use protocol::ServiceId;

use crate::config::Class;
use crate::error::CallError;
use crate::stream::Stream;

/// The sender of a message, authenticated by its certificate unless the cluster is insecure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Caller {
    pub node: u64,
    /// The protocol version negotiated with the caller.
    pub version: u16,
}

/// The destination node, traffic class and service of a message.
#[derive(Clone, Copy, Debug)]
pub struct Route {
    pub node: u64,
    pub class: Class,
    pub service: ServiceId,
}

/// Carries messages to other nodes, at most once each. One caller's messages on one route arrive in
/// call order, unless a request of the bulk class has had to wait for room. Requests are executed
/// concurrently.
pub trait Transport: Send + Sync {
    /// Sends a request and waits for the response. The peer may take `timeout` for its work. In the
    /// control class that also limits the whole call; in the others, the call goes on until the
    /// connection has not moved for `timeout`. Dropping the future does not cancel the request.
    fn request(
        &self,
        route: Route,
        body: Bytes,
        timeout: Duration,
    ) -> BoxFuture<'static, Result<Bytes, CallError>>;

    /// Sends a one-way message without blocking. `Ok` means that it was queued, not that it will
    /// arrive.
    fn notify(&self, route: Route, body: Bytes) -> Result<(), CallError>;

    /// Waits until the last attempt to connect to the node has failed. This is only a hint: other
    /// nodes may still reach it.
    fn until_down(&self, node: u64) -> BoxFuture<'static, ()> {
        let _ = node;
        Box::pin(std::future::pending())
    }

    /// Whether a long message to or from `node` is in transit in this class, and making progress. A
    /// caller that would send its data again, or elsewhere, should wait instead.
    fn is_moving(&self, node: u64, class: Class) -> bool {
        let _ = (node, class);
        false
    }

    /// Opens a stream of messages in both directions; `timeout` bounds the opening only.
    fn open(
        &self,
        route: Route,
        body: Bytes,
        timeout: Duration,
    ) -> BoxFuture<'static, Result<Stream, CallError>>;
}

/// Handles incoming messages. The default methods reject requests and ignore notices and streams.
pub trait Service: Send + Sync {
    /// Whether streams, and small requests of the control class, are served by
    /// [inline tasks](runtime::inline). The responses to one read then leave in one write. The
    /// connection's task polls them, so they must neither block nor work for long.
    fn is_inline(&self) -> bool {
        false
    }

    /// Handles a request. The future is dropped at the request's deadline, and an `Err` reaches the
    /// caller as [`CallError::Failed`].
    fn request(&self, caller: Caller, body: Bytes) -> BoxFuture<'static, Result<Bytes, String>> {
        let _ = (caller, body);
        Box::pin(async { Err("this service does not accept requests".to_owned()) })
    }

    /// Handles a one-way message. It runs on the connection's task, so it must return quickly.
    fn notice(&self, caller: Caller, body: Bytes) {
        let _ = (caller, body);
    }

    /// Serves a stream until the future ends or the stream is reset.
    fn stream(&self, caller: Caller, body: Bytes, stream: Stream) -> BoxFuture<'static, ()> {
        let _ = (caller, body, stream);
        Box::pin(async {})
    }
}

/// A node's services by number.
#[derive(Clone, Default)]
pub struct Services {
    by_number: Arc<RwLock<HashMap<u16, Arc<dyn Service>>>>,
}

impl Services {
    /// Registers a service, replacing any other with the same id.
    pub fn register(&self, id: ServiceId, service: Arc<dyn Service>) {
        self.by_number.write().insert(id.number(), service);
    }

    pub fn remove(&self, id: ServiceId) {
        self.by_number.write().remove(&id.number());
    }

    /// A registry that contains only the service `id`.
    pub(crate) fn only(&self, id: ServiceId) -> Services {
        let only = Services::default();
        if let Some(service) = self.get(id.number()) {
            only.register(id, service);
        }
        only
    }

    pub fn get(&self, number: u16) -> Option<Arc<dyn Service>> {
        self.by_number.read().get(&number).cloned()
    }
}
