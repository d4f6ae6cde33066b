//! The configuration of an endpoint.

use std::net::SocketAddr;
use std::time::Duration;

use crate::routes::Service;

#[derive(Clone, Debug)]
pub struct Config {
    /// The HTTP addresses of one or more nodes of a primary cluster or its standbys. The endpoint
    /// discovers the other nodes through them.
    pub seeds: Vec<String>,
    /// The proxy's listen addresses. Port 0 picks a free port.
    pub listeners: Vec<(Service, SocketAddr)>,
    pub dns_addr: Option<SocketAddr>,
    pub dns_zone: String,
    pub preferences: Preferences,
    /// How long a new connection waits for a node before it fails with 57P03.
    pub hold: Duration,
    /// The limit on open and waiting connections, across all listeners.
    pub max_connections: usize,
    /// Whether each connection to a node begins with a PROXY protocol header that names the client.
    pub names_clients: bool,
}

/// Preferences that select which of the usable nodes receive connections.
#[derive(Clone, Debug, Default)]
pub struct Preferences {
    /// The preferred region. Other regions are used only when it has no usable node.
    pub region: Option<String>,
    /// A standby whose replication lag exceeds this gets no new connections.
    pub max_lag: Option<Duration>,
}

impl Config {
    /// A configuration with only a writer listener, on a free loopback port.
    pub fn new(seeds: Vec<String>) -> Config {
        Config {
            seeds,
            listeners: vec![(Service::Writer, SocketAddr::from(([127, 0, 0, 1], 0)))],
            dns_addr: None,
            dns_zone: "quorate.internal".to_owned(),
            preferences: Preferences::default(),
            hold: Duration::from_secs(30),
            max_connections: 10_000,
            names_clients: false,
        }
    }
}
