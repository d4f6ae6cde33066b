//! Establishes an authenticated connection: TCP, mutual TLS, then the hello message and its reply.
//!
//! The connecting side runs `dial`, and the accepting side runs `accept`. Each side verifies that
//! the other's certificate names the node that it claims to be and is not revoked.

use std::fmt;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use rustls::pki_types::CertificateDer;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::Instant;

use crate::addresses;
use crate::certificates::{is_of_node, server_name};
use crate::config::{Class, Security, TransportConfig};
use crate::hello::{HELLO_BYTES_MAX, Hello, HelloReply, OTHER_CLUSTER, RejectCode};
use crate::revocation::{is_revoked, until_revoked};
use crate::sockets::{Io, Sockets};

/// A connection that has completed the handshake.
pub(crate) struct Established {
    pub io: Box<dyn Io>,
    pub node: u64,
    pub class: Class,
    pub version: u16,
    /// Whether the node that opened the connection is not a member of the accepting node's cluster.
    pub is_non_member: bool,
    /// Whether the node that opened the connection is a member of another cluster.
    pub is_remote: bool,
    /// The time from sending the hello to receiving the reply. Zero on the accepting side.
    pub round_trip: Duration,
}

/// Why dialing a peer failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum DialError {
    Broken(String),
    /// One side does not trust the other's certificate.
    Certificate(String),
    Rejected {
        code: RejectCode,
        by: u64,
        reason: String,
    },
}

impl fmt::Display for DialError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            DialError::Broken(reason) => formatter.write_str(reason),
            DialError::Certificate(reason) => write!(
                formatter,
                "{reason}: one side does not trust the other's certificate; all nodes need \
                 certificates from the same CA (quorate cert create-node)"
            ),
            // `by` is zero if the connecting side did not know the id of the node at this address.
            DialError::Rejected { by: 0, reason, .. } => write!(formatter, "rejected: {reason}"),
            DialError::Rejected { by, reason, .. } => {
                write!(formatter, "rejected by node {by}: {reason}")
            }
        }
    }
}

impl DialError {
    fn of(node: u64, error: &io::Error) -> DialError {
        let reason = match node {
            0 => error.to_string(),
            node => format!("node {node}: {error}"),
        };
        let tls = error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>());
        match tls {
            Some(rustls::Error::InvalidCertificate(_) | rustls::Error::AlertReceived(_)) => {
                DialError::Certificate(reason)
            }
            _ => DialError::Broken(reason),
        }
    }

    /// Whether retrying is pointless until an operator intervenes.
    pub fn is_permanent(&self) -> bool {
        match self {
            DialError::Broken(_) => false,
            DialError::Certificate(_) => true,
            DialError::Rejected { code, .. } => {
                !matches!(code, RejectCode::Busy | RejectCode::NoCluster)
            }
        }
    }
}

impl From<String> for DialError {
    fn from(reason: String) -> DialError {
        DialError::Broken(reason)
    }
}

async fn read_message(io: &mut dyn Io) -> io::Result<BytesMut> {
    let length = io.read_u32_le().await? as usize;
    if length > HELLO_BYTES_MAX {
        let what = "the peer does not speak this protocol (TLS on one side only?)";
        return Err(io::Error::new(io::ErrorKind::InvalidData, what));
    }
    let mut body = BytesMut::zeroed(length);
    io.read_exact(&mut body).await?;
    Ok(body)
}

fn is_loopback(stream: &TcpStream) -> io::Result<bool> {
    Ok(stream.peer_addr()?.ip().is_loopback() && stream.local_addr()?.ip().is_loopback())
}

/// Connects to `address` and runs the handshake as the connecting side. Uses TCP unless `sockets`
/// is given.
pub(crate) async fn dial(
    config: &TransportConfig,
    sockets: Option<&Arc<dyn Sockets>>,
    address: &str,
    node: u64,
    class: Class,
) -> Result<Established, DialError> {
    let connecting = async {
        if node != 0 && sockets.is_none() {
            return dial_peer(config, address, node, class).await;
        }
        let io = connect(config, sockets, address, node).await?;
        handshake_as_dialer(config, io, node, class).await
    };
    match tokio::time::timeout(config.handshake_timeout, connecting).await {
        Ok(established) => established,
        Err(_) => Err(DialError::Broken(format!("{address} did not answer in time"))),
    }
}

/// An address counts only once `node` has completed the handshake there. So one that accepts
/// connections for another node, or never answers, hides no other.
async fn dial_peer(
    config: &TransportConfig,
    name: &str,
    node: u64,
    class: Class,
) -> Result<Established, DialError> {
    let attempt = |address: SocketAddr| async move {
        let io = prepare(config, name, TcpStream::connect(address).await)?;
        handshake_as_dialer(config, io, node, class).await
    };
    let last = config.last_addresses.get(node, name);
    let reached = addresses::race(addresses::resolve(name), last, attempt).await;
    let (address, established) = reached.map_err(|unreached| {
        unreached.into_error(|error| cannot_connect(name, &error).into(), DialError::is_permanent)
    })?;
    config.last_addresses.set(node, name, address);
    Ok(established)
}

/// Opens a raw connection, without TLS or hello. `node` is 0 if the node at `address` is unknown.
pub(crate) async fn connect(
    config: &TransportConfig,
    sockets: Option<&Arc<dyn Sockets>>,
    address: &str,
    node: u64,
) -> Result<Box<dyn Io>, String> {
    if let Some(sockets) = sockets {
        return sockets.dial(address).await.map_err(|error| cannot_connect(address, &error));
    }
    let last = config.last_addresses.get(node, address);
    prepare(config, address, addresses::connect(address, last).await)
}

fn cannot_connect(address: &str, error: &io::Error) -> String {
    format!("cannot connect to {address}: {error}")
}

/// Sets the options of a new TCP connection to `address`.
fn prepare(
    config: &TransportConfig,
    address: &str,
    connected: io::Result<TcpStream>,
) -> Result<Box<dyn Io>, String> {
    let failed = |error| cannot_connect(address, &error);
    let stream = connected.map_err(failed)?;
    stream.set_nodelay(true).map_err(failed)?;
    Ok(Box::new(match config.security {
        Security::Insecure => on_loopback(stream)?,
        Security::Tls(_) => stream,
    }))
}

/// Runs the TLS handshake and the exchange of hello messages as the connecting side. The connection
/// may be direct, or relayed through another node.
pub(crate) async fn handshake_as_dialer(
    config: &TransportConfig,
    stream: Box<dyn Io>,
    node: u64,
    class: Class,
) -> Result<Established, DialError> {
    let failed = |error: io::Error| DialError::of(node, &error);
    let mut certificate = None;
    let io: Box<dyn Io> = match &config.security {
        Security::Insecure => stream,
        Security::Tls(store) => {
            let configs = store.configs();
            // Node id 0 accepts whichever node is at the address.
            let config = if node == 0 { &configs.any_node_client } else { &configs.client };
            let connector = tokio_rustls::TlsConnector::from(config.clone());
            let stream = connector.connect(server_name(node), stream).await.map_err(failed)?;
            let chain = stream.get_ref().1.peer_certificates();
            certificate = chain.and_then(|chain| chain.first()).cloned();
            Box::new(stream)
        }
    };
    if is_revoked(&config.security, certificate.as_ref()) {
        return Err(DialError::Broken("the peer's certificate has been revoked".to_owned()));
    }
    let io = until_revoked(&config.security, certificate.clone(), io);
    send_hello(config, io, certificate, node, class).await
}

/// Whether this node is connecting to a cluster that it is not a member of, because it has no
/// cluster yet or belongs to another one. It then does not know the peer's id, so `node` is 0.
fn is_non_member(config: &TransportConfig, node: u64) -> bool {
    [[0; 16], OTHER_CLUSTER].contains(&config.identity.cluster) && node == 0
}

/// Sends the hello and validates the reply.
async fn send_hello(
    config: &TransportConfig,
    mut io: Box<dyn Io>,
    certificate: Option<CertificateDer<'static>>,
    node: u64,
    class: Class,
) -> Result<Established, DialError> {
    let failed = |error: io::Error| DialError::of(node, &error);
    let identity = &config.identity;
    let is_non_member = is_non_member(config, node);
    let hello = Hello {
        oldest: identity.oldest,
        newest: identity.newest,
        class,
        cluster: identity.cluster,
        from: identity.node,
        to: node,
    };
    let begun = Instant::now();
    io.write_all(&hello.encode()).await.map_err(failed)?;
    io.flush().await.map_err(failed)?;
    let reply = read_message(&mut *io).await.map_err(failed)?;
    let round_trip = begun.elapsed();
    match HelloReply::decode(&reply) {
        // A node from outside the peer's cluster learns the peer's id only from this reply, so
        // check here that the peer's certificate names that id.
        Some(HelloReply::Accepted { node: there, .. })
            if is_non_member
                && matches!(config.security, Security::Tls(_))
                && !certificate.is_some_and(|certificate| is_of_node(&certificate, there)) =>
        {
            Err(DialError::Broken(format!("the certificate does not belong to node {there}")))
        }
        Some(HelloReply::Accepted { version, node: there })
            if (there == node || is_non_member)
                && (identity.oldest..=identity.newest).contains(&version) =>
        {
            let is_remote = identity.cluster == OTHER_CLUSTER;
            Ok(Established {
                io,
                node: there,
                class,
                version,
                is_non_member,
                is_remote,
                round_trip,
            })
        }
        Some(HelloReply::Accepted { node: there, version }) => {
            let reason = format!("node {node}: node {there} answered with version {version}");
            Err(DialError::Broken(reason))
        }
        Some(HelloReply::Rejected { code, reason }) => {
            if code == RejectCode::Decommissioned {
                config.decommissioned.note_own();
            }
            Err(DialError::Rejected { code, by: node, reason })
        }
        None => Err(DialError::Broken(format!("node {node}: invalid handshake response"))),
    }
}

/// Fails unless both ends are on loopback. Without TLS peers are not authenticated, so only local
/// processes may connect.
pub(crate) fn on_loopback(stream: TcpStream) -> Result<TcpStream, String> {
    match is_loopback(&stream) {
        Ok(true) => Ok(stream),
        Ok(false) => Err("without TLS, nodes can use only loopback addresses".to_owned()),
        Err(error) => Err(error.to_string()),
    }
}

/// An incoming connection before its handshake.
pub(crate) enum Accepted {
    Tcp(TcpStream),
    Other(Box<dyn Io>),
}

/// Runs the handshake on a connection that this node has accepted, within the handshake timeout.
pub(crate) async fn accept(
    config: &Arc<TransportConfig>,
    accepted: Accepted,
) -> Result<Established, String> {
    let handshaking = async {
        match accepted {
            Accepted::Tcp(stream) => accept_tcp(config, stream).await,
            Accepted::Other(io) => receive_hello(config, io, None).await,
        }
    };
    match tokio::time::timeout(config.handshake_timeout, handshaking).await {
        Ok(established) => established,
        Err(_) => Err("the handshake timed out".to_owned()),
    }
}

async fn accept_tcp(config: &TransportConfig, stream: TcpStream) -> Result<Established, String> {
    let failed = |error: io::Error| error.to_string();
    stream.set_nodelay(true).map_err(failed)?;
    let mut certificate = None;
    let io: Box<dyn Io> = match &config.security {
        Security::Insecure => Box::new(on_loopback(stream)?),
        Security::Tls(store) => {
            let acceptor = tokio_rustls::TlsAcceptor::from(store.configs().server.clone());
            let stream = acceptor.accept(stream).await.map_err(failed)?;
            let chain = stream.get_ref().1.peer_certificates();
            certificate = chain.and_then(|chain| chain.first()).cloned();
            Box::new(stream)
        }
    };
    receive_hello(config, io, certificate).await
}

/// Reads the peer's hello, checks it against the peer's certificate, and sends the reply.
async fn receive_hello(
    config: &TransportConfig,
    mut io: Box<dyn Io>,
    certificate: Option<CertificateDer<'static>>,
) -> Result<Established, String> {
    let failed = |error: io::Error| error.to_string();
    let hello = read_message(&mut *io).await.map_err(failed)?;
    let hello = Hello::decode(&hello).ok_or("invalid handshake message")?;
    let mut reply = config.identity.reply_to(&hello);
    if let HelloReply::Rejected { code: RejectCode::NoCluster, reason } = &mut reply {
        config.claim.append_to(reason);
    }
    if matches!(config.security, Security::Tls(_))
        && !certificate.as_ref().is_some_and(|certificate| is_of_node(certificate, hello.from))
    {
        let reason = format!("the certificate does not belong to node {}", hello.from);
        reply = HelloReply::Rejected { code: RejectCode::Certificate, reason };
    }
    if is_revoked(&config.security, certificate.as_ref()) {
        let reason = format!("the certificate of node {} has been revoked", hello.from);
        reply = HelloReply::Rejected { code: RejectCode::Certificate, reason };
    }
    if matches!(reply, HelloReply::Accepted { .. })
        && !hello.is_from_non_member()
        && config.decommissioned.contains(hello.from)
    {
        let reason = format!("node {} was taken out of the cluster", hello.from);
        reply = HelloReply::Rejected { code: RejectCode::Decommissioned, reason };
    }
    // Reject with the code `Certificate` rather than `Decommissioned`, which would make the
    // connecting node shut down. The connecting node may be a valid replacement that this node does
    // not know yet: a replacement uses the certificate of the node that it replaces.
    if matches!(reply, HelloReply::Accepted { .. })
        && !hello.is_from_non_member()
        && config.decommissioned.covers_certificate_of(hello.from)
    {
        let reason = format!("the certificate of node {} is that of a removed node", hello.from);
        reply = HelloReply::Rejected { code: RejectCode::Certificate, reason };
    }
    if let HelloReply::Accepted { version, .. } = reply
        && !hello.is_from_non_member()
        && !config.older_peers.admits(hello.from, version)
    {
        let reason = format!(
            "node {} has not reported cluster version {}; start it with the binary of the other nodes",
            hello.from,
            protocol::ClusterVersion::OLDEST
        );
        reply = HelloReply::Rejected { code: RejectCode::Version, reason };
    }
    io.write_all(&reply.encode()).await.map_err(failed)?;
    io.flush().await.map_err(failed)?;
    match reply {
        HelloReply::Accepted { version, .. } => {
            let (is_non_member, is_remote) =
                (hello.is_from_non_member(), hello.cluster == OTHER_CLUSTER);
            let Hello { from: node, class, .. } = hello;
            Ok(Established {
                io: until_revoked(&config.security, certificate, io),
                node,
                class,
                version,
                is_non_member,
                is_remote,
                round_trip: Duration::ZERO,
            })
        }
        HelloReply::Rejected { reason, .. } => Err(format!("node {}: {reason}", hello.from)),
    }
}
