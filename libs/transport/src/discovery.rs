//! Finds out whether the node at an address belongs to a cluster, so that a new cluster is not created beside an old one.
//!
//! A node that waits to join turns every peer away with [`TurnedAway::NoCluster`]. Any other answer comes from a member.

use std::convert::Infallible;
use std::io::ErrorKind;
use std::sync::Arc;
use std::time::Duration;

use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

use crate::config::{Class, HANDSHAKES_MAX, Security, TransportConfig};
use crate::handshake::{self, Accepted, Failure};
use crate::hello::TurnedAway;

/// After `accept` fails, for lack of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// What is at an address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Presence {
    /// A node that waits to join a cluster.
    Waiting,
    /// A node that belongs to a cluster.
    Member,
    /// Nothing listens there, or the name does not resolve.
    Absent,
    /// It may be a member: it does not answer, or the handshake fails.
    Unknown(String),
}

/// Asks the node at `address`. The configuration's cluster must be 0.
pub async fn probe(config: &TransportConfig, address: &str) -> Presence {
    let asking = async {
        let stream = match TcpStream::connect(address).await {
            Ok(stream) => stream,
            Err(error) if error.kind() == ErrorKind::TimedOut => {
                return Presence::Unknown(error.to_string());
            }
            Err(_) => return Presence::Absent,
        };
        let stream = match config.security {
            Security::Insecure => handshake::on_loopback(stream),
            Security::Tls(_) => Ok(stream),
        };
        let greeted =
            async { handshake::introduce(config, Box::new(stream?), 0, Class::Control).await };
        match greeted.await {
            Err(Failure::TurnedAway { code: TurnedAway::NoCluster, .. }) => Presence::Waiting,
            Ok(_) | Err(Failure::TurnedAway { .. }) => Presence::Member,
            Err(failure) => Presence::Unknown(failure.to_string()),
        }
    };
    let answer = tokio::time::timeout(config.handshake_timeout, asking).await;
    answer.unwrap_or_else(|_| Presence::Unknown("it did not answer in time".to_owned()))
}

/// Tells every peer that this node has no cluster, until the future is dropped. The configuration's cluster must be 0.
pub async fn answer_while_waiting(config: TransportConfig, listener: &TcpListener) -> Infallible {
    let (config, mut handshakes) = (Arc::new(config), JoinSet::new());
    loop {
        if handshakes.len() >= HANDSHAKES_MAX {
            handshakes.join_next().await;
        }
        let Ok((stream, _)) = listener.accept().await else {
            tokio::time::sleep(ACCEPT_PAUSE).await;
            continue;
        };
        let config = config.clone();
        handshakes
            .spawn(async move { drop(handshake::accept(&config, Accepted::Tcp(stream)).await) });
    }
}
