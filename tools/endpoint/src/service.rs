//! Binds the listeners and runs the poller, the proxies and the DNS server.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use tokio::net::{TcpListener, TcpSocket};
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::config::Config;
use crate::dns::{self, ReplySocket};
use crate::error::Error;
use crate::poller::Poller;
use crate::proxy::{Proxy, Slots};
use crate::routes::{Routes, Service};

/// The length of the listeners' accept queue. It is large because all clients reconnect at once
/// after a switchover or failover.
const BACKLOG: u32 = 4_096;
/// The maximum number of attempts to bind the DNS server to port 0 (any free port). A retry is
/// needed if the chosen port is free for TCP but in use for UDP.
const DNS_BIND_TRIES: usize = 16;

/// A running endpoint. Dropping it closes its listeners and connections.
pub struct Endpoint {
    global_id: String,
    listeners: Vec<(Service, SocketAddr)>,
    dns_addr: Option<SocketAddr>,
    routes: watch::Receiver<Arc<Routes>>,
    _tasks: JoinSet<()>,
}

impl Endpoint {
    /// Starts the endpoint, and returns once one of the configured seed nodes has answered. Clients
    /// that connect earlier wait until then.
    pub async fn start(config: Config) -> Result<Endpoint, Error> {
        validate_seeds(&config.seeds)?;
        let zone = dns::parse_zone(&config.dns_zone)?;
        let (publisher, routes) = watch::channel(Arc::<Routes>::default());
        let slots = Slots::new(config.max_connections);
        let mut tasks = JoinSet::new();
        let mut listeners = Vec::new();
        for (service, address) in config.listeners.iter().cloned() {
            let (listener, bound) =
                listen(address).map_err(|source| Error::Listen { address, source })?;
            let proxy =
                Proxy::new(service.clone(), routes.clone(), config.hold, config.names_clients);
            tasks.spawn(proxy.listen(listener, slots.clone()));
            listeners.push((service, bound));
        }
        let mut dns_addr = None;
        if let Some(address) = config.dns_addr {
            let (sockets, bound) =
                listen_dns(address).await.map_err(|source| Error::Listen { address, source })?;
            tasks.spawn(dns::serve(zone, sockets, routes.clone()));
            dns_addr = Some(bound);
        }
        let (poller, global_id) = Poller::bootstrap(&config, publisher).await?;
        tasks.spawn(poller.run());
        Ok(Endpoint { global_id, listeners, dns_addr, routes, _tasks: tasks })
    }

    pub fn global_id(&self) -> &str {
        &self.global_id
    }

    /// Where the proxy listens for this service.
    pub fn address(&self, service: &Service) -> Option<SocketAddr> {
        self.listeners.iter().find(|(other, _)| other == service).map(|(_, address)| *address)
    }

    pub fn dns_addr(&self) -> Option<SocketAddr> {
        self.dns_addr
    }

    /// A receiver that holds the current routes and is notified when they change.
    pub fn routes(&self) -> watch::Receiver<Arc<Routes>> {
        self.routes.clone()
    }
}

fn validate_seeds(seeds: &[String]) -> Result<(), Error> {
    let is_address =
        |seed: &&String| matches!(direct_http::split_address(seed), Some((_, Some(_))));
    match seeds.iter().find(|seed| !is_address(seed)) {
        Some(seed) => Err(Error::InvalidSeed(seed.clone())),
        None if seeds.is_empty() => Err(Error::NoSeeds),
        None => Ok(()),
    }
}

fn listen(address: SocketAddr) -> io::Result<(TcpListener, SocketAddr)> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    let listener = socket.listen(BACKLOG)?;
    let bound = listener.local_addr()?;
    Ok((listener, bound))
}

async fn listen_dns(address: SocketAddr) -> io::Result<((ReplySocket, TcpListener), SocketAddr)> {
    let mut tries = 1;
    loop {
        let (listener, bound) = listen(address)?;
        match ReplySocket::bind(bound).await {
            Ok(socket) => return Ok(((socket, listener), bound)),
            Err(_) if address.port() == 0 && tries < DNS_BIND_TRIES => tries += 1,
            Err(error) => return Err(error),
        }
    }
}
