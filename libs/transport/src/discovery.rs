//! Finds out whether the node at an address belongs to a cluster, so that a starting node does not
//! create a second cluster when one already exists.
//!
//! A node that is waiting to join rejects every handshake with [`RejectCode::NoCluster`], so any
//! other reply comes from a member. If the waiting node is about to create a cluster, it appends a
//! random number (its [`Claim`]) to the text of the rejection.

use std::io::ErrorKind;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::net::TcpListener;
use tokio::task::JoinSet;

use crate::addresses::connect;
use crate::config::{Class, HANDSHAKES_MAX, Security, TransportConfig};
use crate::handshake::{self, Accepted, DialError};
use crate::hello::RejectCode;

/// The delay before the next accept after one has failed, typically for lack of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

const CLAIM_PREFIX: &str = "; it is about to create one, with claim ";
/// The glibc and musl messages for a host name that does not exist. The standard library has no
/// `ErrorKind` for this.
const NO_SUCH_NAME: [&str; 2] = ["Name or service not known", "Name does not resolve"];

/// A random number by which a node announces that it is about to create a cluster. It distinguishes
/// nodes that try to do so at the same time. Zero means that the node makes no such announcement.
#[derive(Debug, Default)]
pub struct Claim(AtomicU64);

impl Claim {
    /// Announces that this node is about to create a cluster, and returns the random number that
    /// identifies the announcement. If an announcement is already in effect, it keeps its number.
    pub fn make(&self) -> u64 {
        let new = rand::random::<u64>().max(1);
        self.0.compare_exchange(0, new, Ordering::SeqCst, Ordering::SeqCst).err().unwrap_or(new)
    }

    pub fn withdraw(&self) {
        self.0.store(0, Ordering::SeqCst);
    }

    pub(crate) fn append_to(&self, reason: &mut String) {
        let claim = self.0.load(Ordering::SeqCst);
        if claim != 0 {
            *reason = format!("{reason}{CLAIM_PREFIX}{claim}");
        }
    }
}

/// Classifies a connect error. Only a refused connection or a nonexistent name proves that no node
/// is running; a routing or resolver failure may hide one.
fn presence_after(error: &std::io::Error) -> Presence {
    let reason = error.to_string();
    let is_absent = error.kind() == ErrorKind::ConnectionRefused
        || NO_SUCH_NAME.iter().any(|text| reason.contains(text));
    if is_absent { Presence::Absent } else { Presence::Unknown(reason) }
}

/// The result of probing an address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Presence {
    /// A node that waits to join a cluster.
    Waiting,
    /// The node at this address is about to create a cluster. The value is its [`Claim`], a random
    /// number that distinguishes it from other such nodes.
    Creating(u64),
    /// A node that belongs to a cluster.
    Member,
    /// Nothing listens there, or the name does not exist.
    Absent,
    /// The probe timed out or the handshake failed, so a member of a cluster may be running at this
    /// address.
    Unknown(String),
}

/// Probes the node at `address`. The cluster id in `config` must be zero.
pub async fn probe(config: &TransportConfig, address: &str) -> Presence {
    let asking = async {
        let stream = match connect(address, None).await {
            Ok(stream) => stream,
            Err(error) => return presence_after(&error),
        };
        let stream = match config.security {
            Security::Insecure => handshake::on_loopback(stream),
            Security::Tls(_) => Ok(stream),
        };
        let handshaking = async {
            handshake::handshake_as_dialer(config, Box::new(stream?), 0, Class::Control).await
        };
        match handshaking.await {
            Err(DialError::Rejected { code: RejectCode::NoCluster, reason, .. }) => {
                let claim =
                    reason.split_once(CLAIM_PREFIX).and_then(|(_, claim)| claim.parse().ok());
                claim.map_or(Presence::Waiting, Presence::Creating)
            }
            Ok(_) | Err(DialError::Rejected { .. }) => Presence::Member,
            Err(failure) => Presence::Unknown(failure.to_string()),
        }
    };
    let answer = tokio::time::timeout(config.handshake_timeout, asking).await;
    answer.unwrap_or_else(|_| Presence::Unknown("it did not answer in time".to_owned()))
}

/// Answers handshakes before the node's network has started, and closes each connection. If the
/// cluster id in `config` is zero, as while the node waits to join, the answer is `NoCluster`.
pub async fn answer_while_waiting(config: TransportConfig, listener: &TcpListener) -> ! {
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

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn discovery_probe_shows_whether_a_node_intends_to_create_a_cluster() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let address = listener.local_addr().expect("bound").to_string();
        let mut config = TransportConfig::new([0; 16], 0, Security::Insecure);
        config.handshake_timeout = Duration::from_secs(60);
        let probes = async {
            let claim = config.claim.make();
            assert_eq!(probe(&config, &address).await, Presence::Creating(claim));
            config.claim.withdraw();
            assert_eq!(probe(&config, &address).await, Presence::Waiting);
        };
        tokio::select! {
            never = answer_while_waiting(config.clone(), &listener) => match never {},
            () = probes => {}
        }
    }

    #[test]
    fn discovery_does_not_treat_routing_and_resolver_errors_as_an_absent_node() {
        assert_eq!(presence_after(&ErrorKind::ConnectionRefused.into()), Presence::Absent);
        let resolver = std::io::Error::other("Temporary failure in name resolution");
        for error in [ErrorKind::HostUnreachable.into(), ErrorKind::TimedOut.into(), resolver] {
            assert!(matches!(presence_after(&error), Presence::Unknown(_)), "{error}");
        }
    }
}
