//! Connections to another cluster, through whichever of its nodes answers.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures::future::select_ok;
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use transport::{RemoteLink, StreamSender, TransportConfig};

use crate::error::{Error, Result};
use crate::wire::{self, Description, Inbox, Request, Subscription};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
/// If a node has not answered after this time, the next address is tried in parallel.
const STAGGER: Duration = Duration::from_millis(250);

#[derive(Default)]
pub(super) struct Link {
    connection: Mutex<Option<RemoteLink>>,
    /// The index of the address to try first. It is incremented after each failure, so that a node
    /// that answers but cannot serve requests is not always tried first.
    first: AtomicUsize,
    /// Locked while this node has its periodic exchange of messages with the other cluster, so that
    /// only one such exchange runs at a time.
    pub periodic: tokio::sync::Mutex<()>,
}

/// An open stream of messages from another cluster. Dropping it closes its connection.
pub(super) struct Subscribed {
    pub sender: StreamSender,
    pub inbox: Inbox,
    _connection: RemoteLink,
}

async fn connect(
    config: &TransportConfig,
    addresses: &[String],
    first: usize,
) -> Result<RemoteLink> {
    if addresses.is_empty() {
        return Err(Error::unavailable(
            "no address of the other cluster is known; pass --standby-of",
        ));
    }
    let in_turn = addresses.iter().cycle().skip(first % addresses.len()).take(addresses.len());
    let attempts = in_turn.enumerate().map(|(turn, address)| {
        Box::pin(async move {
            tokio::time::sleep(STAGGER * turn as u32).await;
            RemoteLink::connect(config, address).await.map_err(|error| match error.is_permanent {
                true => Error::Refused(format!("{address}: {}", error.reason)),
                false => Error::Unavailable(error.reason),
            })
        })
    });
    select_ok(attempts).await.map(|(link, _)| link)
}

impl Link {
    pub async fn call<T: DeserializeOwned>(
        &self,
        config: &TransportConfig,
        addresses: &[String],
        request: &Request,
    ) -> Result<T> {
        let open = self.connection.lock().clone().filter(|link| !link.is_closed());
        let link = match open {
            Some(link) => link,
            None => connect(config, addresses, self.first.load(Ordering::Relaxed)).await?,
        };
        let reply = link.request(wire::to_json(request), REQUEST_TIMEOUT).await;
        let reply =
            reply.map_err(Error::unavailable).and_then(|body| wire::from_json::<Result<T>>(&body)?);
        *self.connection.lock() = reply.is_ok().then_some(link);
        self.first.fetch_add(usize::from(reply.is_err()), Ordering::Relaxed);
        reply
    }
}

/// Opens a stream of messages from another cluster, on a dedicated connection. The addresses are
/// tried starting at index `first`.
pub(super) async fn subscribe(
    config: &TransportConfig,
    addresses: &[String],
    first: usize,
    subscription: &Subscription,
    timeout: Duration,
) -> Result<Subscribed> {
    let connection = connect(config, addresses, first).await?;
    if connection.may_be_older() {
        let reply = connection.request(wire::to_json(&Request::Describe), REQUEST_TIMEOUT).await;
        let described =
            wire::from_json::<Result<Description>>(&reply.map_err(Error::unavailable)?)?;
        // A node that cannot describe its cluster refuses the stream too, with the reason.
        if let Ok(description) = described {
            wire::check_not_older("primary", description.version)?;
        }
    }
    let stream = connection.open(wire::to_json(subscription)).map_err(Error::unavailable)?;
    let inbox = Inbox::new(stream.receiver, timeout);
    Ok(Subscribed { sender: stream.sender, inbox, _connection: connection })
}

/// Asks the cluster at `address` which global database (a primary and its standbys) it belongs to.
pub async fn describe(config: &TransportConfig, address: &str) -> Result<Description> {
    Link::default().call(config, &[address.to_owned()], &Request::Describe).await
}
