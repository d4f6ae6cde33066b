//! The TCP proxy. It reads a client's unencrypted first packets, picks a node, and then only copies
//! bytes.
//!
//! The client receives nothing until a node has responded, so the proxy can retry on another node
//! until then.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use ppp::v2::{Builder, Command, Protocol, Version};
use rustix::net::sockopt;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::packets::{self, DECLINED, Kind, Packet};
use crate::routes::{Backend, Routes, Service};

const PACKET_TIMEOUT: Duration = Duration::from_secs(10);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// The time limit for delivering a cancel request. It is longer than a node's own timeout for
/// forwarding the request to a peer.
const CANCEL_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// The most packets that a client sends before it authenticates: a GSSENCRequest, an SSLRequest and
/// the startup message.
const MAXIMUM_PACKETS: usize = 3;
/// How many connections are accepted beyond the connection limit. They are used only to send error
/// 53300 or to forward a cancel request. Any further connections are closed.
const MAXIMUM_OVERFLOW: usize = 128;
/// TCP keepalive settings with which a dead peer is noticed after about a minute, as on the nodes.
const KEEPALIVE_IDLE: Duration = Duration::from_secs(30);
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(10);
const KEEPALIVE_PROBES: u32 = 3;

/// The PROXY protocol header for a client that the endpoint does not name.
const UNKNOWN_CLIENT: &[u8] = b"PROXY UNKNOWN\r\n";

/// What the endpoint tells a node about a client.
enum Introduction {
    /// The client is on the endpoint's host, so the endpoint's address is also its own.
    Local,
    /// The client is elsewhere, and must not pass the `trust` rules for the endpoint's address.
    Unknown,
    /// The header with the client's address.
    Named(Vec<u8>),
}

impl Introduction {
    fn header_for(&self, backend: &Backend) -> &[u8] {
        match self {
            Introduction::Named(header) => header,
            Introduction::Unknown if backend.accepts_unknown_clients => UNKNOWN_CLIENT,
            Introduction::Unknown | Introduction::Local => &[],
        }
    }
}

/// The connection limit, shared by all listeners.
#[derive(Clone)]
pub(crate) struct Slots {
    sessions: Arc<Semaphore>,
    overflow: Arc<Semaphore>,
}

impl Slots {
    pub(crate) fn new(max_connections: usize) -> Slots {
        let slots = |count: usize| Arc::new(Semaphore::new(count.min(Semaphore::MAX_PERMITS)));
        Slots { sessions: slots(max_connections), overflow: slots(MAXIMUM_OVERFLOW) }
    }
}

#[derive(Debug, thiserror::Error)]
enum Refusal {
    #[error("sorry, too many clients already")]
    TooManyClients,
    #[error("the endpoint found no {0} that is ready within {1:?}")]
    NoNode(Service, Duration),
    #[error("the endpoint accepts unencrypted connections only from its own host")]
    Unencrypted,
}

impl Refusal {
    fn sqlstate(&self) -> &'static str {
        match self {
            Refusal::TooManyClients => "53300",
            Refusal::NoNode(..) => "57P03",
            Refusal::Unencrypted => "28000",
        }
    }
}

/// A connection to a node.
struct Upstream {
    stream: TcpStream,
    backend: Backend,
    epoch: u64,
}

pub(crate) struct Proxy {
    service: Service,
    routes: watch::Receiver<Arc<Routes>>,
    hold: Duration,
    names_clients: bool,
    round_robin: AtomicUsize,
}

impl Proxy {
    pub(crate) fn new(
        service: Service,
        routes: watch::Receiver<Arc<Routes>>,
        hold: Duration,
        names_clients: bool,
    ) -> Arc<Proxy> {
        Arc::new(Proxy { service, routes, hold, names_clients, round_robin: AtomicUsize::new(0) })
    }

    /// Accepts clients. Dropping the future closes their connections.
    pub(crate) async fn listen(self: Arc<Self>, listener: TcpListener, slots: Slots) {
        let mut connections = JoinSet::new();
        loop {
            let (client, peer) = match listener.accept().await {
                Ok(accepted) => accepted,
                Err(error) => {
                    tracing::warn!(%error, "could not accept a connection");
                    sleep(RETRY_PAUSE).await;
                    continue;
                }
            };
            while connections.try_join_next().is_some() {}
            let session = slots.sessions.clone().try_acquire_owned();
            let is_admitted = session.is_ok();
            let Ok(slot) = session.or_else(|_| slots.overflow.clone().try_acquire_owned()) else {
                continue;
            };
            let proxy = self.clone();
            connections.spawn(async move {
                let _slot = slot;
                let served = match is_admitted {
                    true => proxy.serve(client, peer.ip().to_canonical().is_loopback()).await,
                    false => proxy.reject_over_limit(client).await,
                };
                if let Err(error) = served {
                    tracing::debug!(%peer, %error, "a connection failed");
                }
            });
        }
    }

    async fn serve(&self, mut client: TcpStream, is_local: bool) -> io::Result<()> {
        configure(&client);
        let introduction = match (self.names_clients, is_local) {
            (true, _) => Introduction::Named(proxy_header(&client)?),
            (false, true) => Introduction::Local,
            (false, false) => Introduction::Unknown,
        };
        let mut upstream: Option<Upstream> = None;
        for _ in 0..MAXIMUM_PACKETS {
            let packet = read_packet(&mut client).await?;
            if packet.kind == Kind::Cancel {
                self.cancel(&packet).await;
                return Ok(());
            }
            // Refuse remote clients that do not use TLS. A node in secure mode would reject them
            // anyway. A node in insecure mode accepts only loopback clients, and the proxy would
            // make a remote client look like a loopback client.
            if packet.kind == Kind::Startup && !is_local {
                return self.refuse(client, packet, Refusal::Unencrypted).await;
            }
            let mut node = match upstream.take() {
                Some(mut node) => {
                    node.stream.write_all(&packet.bytes).await?;
                    node
                }
                None => {
                    let opened = tokio::select! {
                        opened = self.open(&introduction, &packet) => opened,
                        () = closed(&client) => return Ok(()),
                    };
                    let Some(node) = opened else {
                        let refusal = Refusal::NoNode(self.service.clone(), self.hold);
                        return self.refuse(client, packet, refusal).await;
                    };
                    node
                }
            };
            if packet.kind != Kind::EncryptionRequest {
                return self.relay(client, node).await;
            }
            let answer = timeout(PACKET_TIMEOUT, node.stream.read_u8()).await??;
            client.write_u8(answer).await?;
            if answer != DECLINED {
                return self.relay(client, node).await;
            }
            upstream = Some(node);
        }
        Ok(())
    }

    /// Connects to a node and sends it the client's first packet. Returns `None` if no node
    /// accepted the packet within `self.hold`.
    async fn open(&self, introduction: &Introduction, packet: &Packet) -> Option<Upstream> {
        let mut routes = self.routes.clone();
        let mut expired = std::pin::pin!(sleep(self.hold));
        loop {
            let current = routes.borrow_and_update().clone();
            let backends = current.backends(&self.service);
            let first = self.round_robin.fetch_add(1, Ordering::Relaxed) % backends.len().max(1);
            for backend in backends[first..].iter().chain(&backends[..first]) {
                let is_withdrawn = |now: &Routes| !now.backends(&self.service).contains(backend);
                let header = introduction.header_for(backend);
                let attempt = tokio::select! {
                    biased;
                    () = self.until(is_withdrawn) => continue,
                    attempt = timeout(PACKET_TIMEOUT, connect_and_send(&backend.address, header, packet)) => attempt,
                };
                match attempt.unwrap_or_else(|elapsed| Err(elapsed.into())) {
                    Ok(stream) => {
                        let backend = backend.clone();
                        return Some(Upstream { stream, backend, epoch: current.epoch });
                    }
                    Err(error) => tracing::debug!(backend.address, %error, "could not connect"),
                }
                if expired.deadline() <= tokio::time::Instant::now() {
                    return None;
                }
            }
            tokio::select! {
                biased;
                () = &mut expired => return None,
                changed = routes.changed() => changed.ok()?,
                () = sleep(RETRY_PAUSE), if !backends.is_empty() => {}
            }
        }
    }

    async fn relay(&self, mut client: TcpStream, node: Upstream) -> io::Result<()> {
        let Upstream { mut stream, backend, epoch } = node;
        let (mut from_client, mut to_client) = client.split();
        let (mut from_node, mut to_node) = stream.split();
        let requests = async {
            // The client's EOF does not end the relay. Keep copying from the node until it closes,
            // so that its last message is delivered.
            drop(tokio::io::copy(&mut from_client, &mut to_node).await);
            drop(to_node.shutdown().await);
            std::future::pending().await
        };
        tokio::select! {
            responses = tokio::io::copy(&mut from_node, &mut to_client) => responses.map(drop),
            never = requests => never,
            () = self.until(|routes| !routes.keeps(&self.service, &backend, epoch)) => Ok(()),
        }
    }

    /// Resolves when the routes meet the condition, or the endpoint stops.
    async fn until(&self, condition: impl Fn(&Routes) -> bool) {
        drop(self.routes.clone().wait_for(|routes| condition(routes)).await);
    }

    /// Forwards a cancel request to every cluster, because the proxy does not know which one has
    /// the session. The request's secret key matches a session in only one of them.
    async fn cancel(&self, packet: &Packet) {
        let routes = self.routes.borrow().clone();
        let deliveries = routes.cancel_addresses.iter().map(|address| {
            timeout(CANCEL_TIMEOUT, async move {
                let mut stream = TcpStream::connect(address).await?;
                stream.write_all(&packet.bytes).await?;
                // Wait until the node closes the connection. Clients take the end of the connection
                // as proof that the cancel request cannot hit their next statement.
                stream.read(&mut [0]).await
            })
        });
        futures::future::join_all(deliveries).await;
    }

    async fn reject_over_limit(&self, mut client: TcpStream) -> io::Result<()> {
        let packet = read_packet(&mut client).await?;
        self.refuse(client, packet, Refusal::TooManyClients).await
    }

    /// Sends the client an error and ends the connection. The endpoint has no certificate, so it
    /// first declines any request for encryption.
    async fn refuse(
        &self,
        mut client: TcpStream,
        mut packet: Packet,
        refusal: Refusal,
    ) -> io::Result<()> {
        tracing::info!("refusing a connection: {refusal}");
        for _ in 0..MAXIMUM_PACKETS {
            match packet.kind {
                Kind::EncryptionRequest => client.write_u8(DECLINED).await?,
                Kind::Startup => {
                    let error = packets::fatal(refusal.sqlstate(), &refusal.to_string());
                    return client.write_all(&error).await;
                }
                Kind::Cancel => {
                    self.cancel(&packet).await;
                    break;
                }
                Kind::DirectTls => break,
            }
            packet = read_packet(&mut client).await?;
        }
        Ok(())
    }
}

async fn read_packet(client: &mut TcpStream) -> io::Result<Packet> {
    timeout(PACKET_TIMEOUT, packets::read(client)).await?
}

/// The header of the PROXY protocol, version 2, for this client.
fn proxy_header(client: &TcpStream) -> io::Result<Vec<u8>> {
    let addresses = (client.peer_addr()?, client.local_addr()?);
    Builder::with_addresses(Version::Two | Command::Proxy, Protocol::Stream, addresses).build()
}

/// Connects to a node and sends the client's first packet. Then waits until the node's answer can
/// be read, unless the packet is only the start of a direct TLS handshake.
async fn connect_and_send(address: &str, header: &[u8], packet: &Packet) -> io::Result<TcpStream> {
    let mut stream = timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await??;
    configure(&stream);
    stream.write_all(&[header, &packet.bytes].concat()).await?;
    if packet.kind != Kind::DirectTls && stream.peek(&mut [0]).await? == 0 {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    Ok(stream)
}

/// Resolves when a waiting client disconnects. Never resolves if the client has sent data that has
/// not been read yet.
async fn closed(client: &TcpStream) {
    if matches!(client.peek(&mut [0]).await, Ok(1..)) {
        std::future::pending::<()>().await;
    }
}

/// Sets the TCP options. Errors are ignored, because the connection works without the options. At
/// worst, it has more latency and a dead peer is noticed later.
fn configure(socket: &TcpStream) {
    let _ = socket.set_nodelay(true);
    let _ = sockopt::set_socket_keepalive(socket, true);
    let _ = sockopt::set_tcp_keepidle(socket, KEEPALIVE_IDLE);
    let _ = sockopt::set_tcp_keepintvl(socket, KEEPALIVE_INTERVAL);
    let _ = sockopt::set_tcp_keepcnt(socket, KEEPALIVE_PROBES);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::routes::NodeKey;

    const SSL_REQUEST: &[u8] = b"\0\0\0\x08\x04\xd2\x16\x2f";

    #[tokio::test]
    async fn node_is_told_that_a_remote_client_is_not_on_the_endpoints_host() {
        for (is_local, accepts_unknown_clients, header) in
            [(false, true, UNKNOWN_CLIENT), (true, true, &[]), (false, false, &[])]
        {
            let node = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let backend = Backend {
                node: NodeKey { cluster: "a".to_owned(), id: 1 },
                address: node.local_addr().unwrap().to_string(),
                accepts_unknown_clients,
            };
            let backends = [(Service::Writer, vec![backend])].into();
            let (_sender, routes) =
                watch::channel(Arc::new(Routes { backends, ..Routes::default() }));
            let proxy = Proxy::new(Service::Writer, routes, PACKET_TIMEOUT, false);
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let mut client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
            client.write_all(SSL_REQUEST).await.unwrap();
            let accepted = listener.accept().await.unwrap().0;
            tokio::spawn(async move { proxy.serve(accepted, is_local).await });
            let expected = [header, SSL_REQUEST].concat();
            let mut received = vec![0; expected.len()];
            let mut relayed = node.accept().await.unwrap().0;
            relayed.read_exact(&mut received).await.unwrap();
            assert_eq!(received, expected);
        }
    }

    #[tokio::test]
    async fn remote_client_without_tls_is_rejected() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        client.write_all(b"\0\0\0\x09\0\x03\0\0\0").await.unwrap();
        let (_sender, routes) = watch::channel(Arc::default());
        let proxy = Proxy::new(Service::Writer, routes, Duration::ZERO, false);
        proxy.serve(listener.accept().await.unwrap().0, false).await.unwrap();
        let mut answer = Vec::new();
        client.read_to_end(&mut answer).await.unwrap();
        assert_eq!(answer, packets::fatal("28000", &Refusal::Unencrypted.to_string()));
    }
}
