//! Connections to nodes of other clusters that share this one's CA. They reach only the service `ServiceId::OtherClusters`.

use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use protocol::ServiceId;

use crate::config::{Class, TransportConfig};
use crate::error::CallError;
use crate::handshake::{self, Failure};
use crate::hello::{OTHER_CLUSTER, TurnedAway};
use crate::link::{Link, Pace};
use crate::network::Unheard;
use crate::service::{Caller, Services};
use crate::stream::Stream;

/// One connection, which is not dialed again when it breaks. It closes with its last clone.
#[derive(Clone)]
pub struct RemoteLink(Arc<Open>);

struct Open(Arc<Link>);

impl Drop for Open {
    fn drop(&mut self) {
        self.0.close("the connection is no longer needed");
    }
}

impl RemoteLink {
    /// Connects to whichever node is at the address. Of the configuration's identity only the node id is used.
    pub async fn connect(config: &TransportConfig, address: &str) -> Result<RemoteLink, Unheard> {
        let mut config = config.clone();
        config.identity.cluster = OTHER_CLUSTER;
        let address = config.detours.get(address).map_or(address, String::as_str);
        let sockets = config.remote_sockets.as_ref();
        let dialed = handshake::dial(&config, sockets, address, 0, Class::Bulk).await;
        let introduced = dialed.map_err(|failure| {
            let reason = match failure {
                Failure::TurnedAway { code: TurnedAway::Cluster, .. } => {
                    "incompatible version: the node's binary does not support standby clusters"
                        .to_owned()
                }
                _ => failure.to_string(),
            };
            Unheard { reason, is_final: failure.is_final() }
        })?;
        let caller = Caller { node: introduced.node, version: introduced.version };
        let link =
            Link::new(introduced.class, true, caller, Services::default(), Pace::of(&config));
        runtime::spawn(link.clone().run(introduced.io, BytesMut::new()));
        Ok(RemoteLink(Arc::new(Open(link))))
    }

    pub fn is_closed(&self) -> bool {
        self.0.0.is_closed()
    }

    pub async fn request(&self, body: Bytes, timeout: Duration) -> Result<Bytes, CallError> {
        let waiting = self.0.0.begin(ServiceId::OtherClusters.number(), body, timeout)?;
        let timed_out = |_| CallError::Unknown { reason: "the request timed out".to_owned() };
        tokio::time::timeout(timeout, waiting.answer()).await.map_err(timed_out)?
    }

    pub fn open(&self, body: Bytes) -> Result<Stream, CallError> {
        Ok(self.0.0.open(ServiceId::OtherClusters.number(), body)?)
    }
}
