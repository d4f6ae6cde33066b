//! Checks that a node that asks to join can be reached at the address that it advertises.

use std::io::ErrorKind;

use tokio::time::timeout;

use super::Network;
use crate::addresses::connect;
use crate::config::{Class, Security};
use crate::handshake::{self, DialError};
use crate::hello::RejectCode;

/// Why a joining node was not found at its address.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CallBackError {
    #[error("nothing listens there")]
    NothingListens,
    #[error("a node that already belongs to a cluster answers there")]
    OtherNode,
    /// A name resolution, routing or handshake failure, which may be temporary.
    #[error("{0}")]
    NoAnswer(String),
}

impl Network {
    /// Checks the address that a joining node advertises: succeeds if a node that has no cluster
    /// yet answers at `address`.
    pub async fn call_back(&self, address: &str) -> Result<(), CallBackError> {
        let config = &self.inner.config;
        if self.inner.sockets.is_some() {
            // Skip the check in a simulation, where a node's sockets accept no connections before
            // it has joined.
            return Ok(());
        }
        let address = config.address_overrides.get(address).map_or(address, String::as_str);
        let stream = match timeout(config.handshake_timeout, connect(address, None)).await {
            Ok(Ok(stream)) => stream,
            Ok(Err(error)) if error.kind() == ErrorKind::ConnectionRefused => {
                return Err(CallBackError::NothingListens);
            }
            Ok(Err(error)) => return Err(CallBackError::NoAnswer(error.to_string())),
            Err(_) => return Err(CallBackError::NoAnswer("the connection timed out".to_owned())),
        };
        let stream = match config.security {
            Security::Insecure => {
                handshake::on_loopback(stream).map_err(CallBackError::NoAnswer)?
            }
            Security::Tls(_) => stream,
        };
        let handshaking =
            handshake::handshake_as_dialer(config, Box::new(stream), 0, Class::Control);
        match timeout(config.handshake_timeout, handshaking).await {
            Ok(Err(DialError::Rejected { code: RejectCode::NoCluster, .. })) => Ok(()),
            Ok(Ok(_) | Err(DialError::Rejected { .. })) => Err(CallBackError::OtherNode),
            Ok(Err(failure)) => Err(CallBackError::NoAnswer(failure.to_string())),
            Err(_) => Err(CallBackError::NoAnswer("the handshake timed out".to_owned())),
        }
    }
}
