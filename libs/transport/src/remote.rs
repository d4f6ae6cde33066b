//! Connections to nodes of other clusters that use the same CA as this cluster. Such a connection
//! can reach only the service `ServiceId::OtherClusters`.

use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use protocol::ServiceId;
use tokio::time::Instant;

use crate::config::{Class, TransportConfig};
use crate::error::CallError;
use crate::handshake::{self};
use crate::hello::OTHER_CLUSTER;
use crate::link::{Link, Timeouts};
use crate::network::JoinCallError;
use crate::service::{Caller, Services};
use crate::stream::Stream;

/// A single connection to a node of another cluster. It is not re-established when it breaks, and
/// it closes when its last clone is dropped.
#[derive(Clone)]
pub struct RemoteLink(Arc<Open>);

/// The link, and its protocol version.
struct Open(Arc<Link>, u16);

impl Drop for Open {
    fn drop(&mut self) {
        self.0.close("the connection is no longer needed");
    }
}

impl RemoteLink {
    /// Connects to whichever node is at `address`. The cluster id in `config` is ignored.
    pub async fn connect(
        config: &TransportConfig,
        address: &str,
    ) -> Result<RemoteLink, JoinCallError> {
        let mut config = config.clone();
        config.identity.cluster = OTHER_CLUSTER;
        let address = config.address_overrides.get(address).map_or(address, String::as_str);
        let sockets = config.remote_sockets.as_ref();
        let dialed = handshake::dial(&config, sockets, address, 0, Class::Bulk).await;
        let established = dialed.map_err(|failure| JoinCallError {
            reason: failure.to_string(),
            is_permanent: failure.is_permanent(),
        })?;
        let caller = Caller { node: established.node, version: established.version };
        let link =
            Link::new(established.class, true, caller, Services::default(), Timeouts::of(&config));
        runtime::spawn(link.clone().run(established.io, BytesMut::new()));
        Ok(RemoteLink(Arc::new(Open(link, established.version))))
    }

    /// Whether the peer may run below `ClusterVersion::OLDEST`.
    pub fn may_be_older(&self) -> bool {
        self.0.1 < crate::config::VERSION_WITH_GUARD
    }

    pub fn is_closed(&self) -> bool {
        self.0.0.is_closed()
    }

    pub async fn request(&self, body: Bytes, timeout: Duration) -> Result<Bytes, CallError> {
        let waiting = self.0.0.send_request(ServiceId::OtherClusters.number(), body, timeout)?;
        waiting.answer(Instant::now()).await
    }

    pub fn open(&self, body: Bytes) -> Result<Stream, CallError> {
        Ok(self.0.0.open(ServiceId::OtherClusters.number(), body)?)
    }
}
