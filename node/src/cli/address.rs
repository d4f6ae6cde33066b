//! Network addresses on the command line: `HOST:PORT`, where the host is a name or an IP address
//! and the port is optional.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs};

/// The address that Debian's installer gives the machine's own name in /etc/hosts.
const DEBIAN_OWN_ADDRESS: Ipv4Addr = Ipv4Addr::new(127, 0, 1, 1);

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum AddressError {
    #[error("expected HOST:PORT, such as db1.example.com:{0}, 0.0.0.0:{0} or [::1]:{0}")]
    Syntax(u16),
    #[error("could not resolve host name \"{host}\": {reason}")]
    Unresolved {
        host: String,
        reason: String,
        /// True if the host is a single word without a port and is not this machine's name. The
        /// failed lookup is then reported as a usage error, not as a DNS failure.
        is_likely_typo: bool,
    },
}

/// Returns the DNS failure behind a command-line error, or `None` if the error has another cause.
/// Unlike a usage error, a DNS failure may be transient.
pub fn failed_lookup(error: &clap::Error) -> Option<&AddressError> {
    let cause = std::error::Error::source(error)?.downcast_ref::<AddressError>()?;
    matches!(cause, AddressError::Unresolved { is_likely_typo: false, .. }).then_some(cause)
}

fn host_name() -> String {
    std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default().trim().to_owned()
}

/// An address to listen on, and the host name that it was resolved from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListenAddress {
    socket: SocketAddr,
    name: Option<String>,
}

impl ListenAddress {
    /// The host name that the address was given as; `None` for an IP address and for `localhost`.
    pub fn name(&self) -> Option<&str> {
        self.name.as_deref()
    }

    /// The address to bind so that other hosts can connect by name. A machine often maps its own
    /// name to a loopback address, as Debian does with 127.0.1.1, while other hosts resolve the
    /// name to one of the machine's network interfaces.
    ///
    /// This function cannot know which interface that is. So if the machine's own name resolved to
    /// a loopback address, it returns the wildcard address. Use this function only for ports that
    /// authenticate every request.
    pub fn for_other_hosts(&self) -> SocketAddr {
        let socket = self.widened(&host_name());
        if let Some(name) = self.name().filter(|_| socket != self.socket) {
            tracing::warn!(
                "{name} resolves to {} on this machine; listening on {socket} so that other hosts can connect",
                self.socket.ip()
            );
        }
        socket
    }

    /// The address to bind, exactly as it was resolved. Use this for a port that must not be open
    /// on more interfaces than the operator named.
    pub fn exactly(&self, flag: &str) -> SocketAddr {
        if let Some(name) = self.name().filter(|_| self.widened(&host_name()) != self.socket) {
            tracing::warn!(
                "{name} resolves to {} on this machine, so other hosts cannot reach {flag}; give an interface's address, \
                 or 0.0.0.0 for all",
                self.socket.ip()
            );
        }
        self.socket
    }

    fn widened(&self, host_name: &str) -> SocketAddr {
        let first_label = |name: &str| name.split('.').next().unwrap_or(name).to_ascii_lowercase();
        let ip = self.socket.ip();
        let is_own_name = self.name().map(first_label).is_some_and(|name| {
            name != "localhost" && (ip == DEBIAN_OWN_ADDRESS || name == first_label(host_name))
        });
        match ip {
            _ if !(is_own_name && ip.is_loopback()) => self.socket,
            IpAddr::V4(_) => (Ipv4Addr::UNSPECIFIED, self.socket.port()).into(),
            IpAddr::V6(_) => (Ipv6Addr::UNSPECIFIED, self.socket.port()).into(),
        }
    }

    /// The host that a client on this machine connects to. The node's certificate includes it.
    pub fn local_host(&self) -> String {
        let ip = match self.socket.ip() {
            IpAddr::V4(Ipv4Addr::UNSPECIFIED) => Ipv4Addr::LOCALHOST.into(),
            IpAddr::V6(Ipv6Addr::UNSPECIFIED) => Ipv6Addr::LOCALHOST.into(),
            ip => ip,
        };
        self.name.clone().unwrap_or_else(|| ip.to_string())
    }
}

impl std::ops::Deref for ListenAddress {
    type Target = SocketAddr;

    fn deref(&self) -> &SocketAddr {
        &self.socket
    }
}

/// A parser for listen addresses. If a name resolves to several addresses, the parser takes the
/// first IPv4 address, or the first IPv6 address if there is no IPv4 address.
pub fn listen(default_port: u16) -> impl Fn(&str) -> Result<ListenAddress, AddressError> + Clone {
    move |text| {
        if let Ok(socket) = text.trim().parse() {
            return Ok(ListenAddress { socket, name: None });
        }
        let (host, port) = split(text, default_port)?;
        let unresolved = |reason| {
            let is_own = host_name().split('.').next() == Some(host);
            let is_likely_typo = !text.contains([':', '.']) && !is_own;
            AddressError::Unresolved { host: host.to_owned(), reason, is_likely_typo }
        };
        let found =
            (host, port).to_socket_addrs().map_err(|error| unresolved(error.to_string()))?;
        let socket = found.min_by_key(SocketAddr::is_ipv6);
        let socket = socket.ok_or_else(|| unresolved("it has no address".to_owned()))?;
        let is_name = host.parse::<IpAddr>().is_err() && !host.eq_ignore_ascii_case("localhost");
        Ok(ListenAddress { socket, name: is_name.then(|| host.to_owned()) })
    }
}

/// A parser for the addresses of other nodes. It does not resolve host names, because a name may
/// not exist in DNS yet. Names are resolved at each connection instead.
pub fn peer(default_port: u16) -> impl Fn(&str) -> Result<String, AddressError> + Clone {
    move |text| match text.trim() {
        // A trailing comma leaves an empty item.
        "" => Ok(String::new()),
        text if text.parse::<SocketAddr>().is_ok() => Ok(text.to_owned()),
        text => split(text, default_port).map(|(host, port)| with_port(host, port)),
    }
}

/// Parses a host name or an IP address without a port.
pub fn host(text: &str) -> Result<String, &'static str> {
    match split(text, 0) {
        Ok((host, 0)) => Ok(host.to_owned()),
        _ => Err("expected a host name or an IP address"),
    }
}

/// `HOST:PORT`, with brackets around an IPv6 address.
pub fn with_port(host: &str, port: u16) -> String {
    match host.parse::<Ipv6Addr>() {
        Ok(_) => format!("[{host}]:{port}"),
        Err(_) => format!("{host}:{port}"),
    }
}

fn split(text: &str, default_port: u16) -> Result<(&str, u16), AddressError> {
    let (text, invalid) = (text.trim(), AddressError::Syntax(default_port));
    let bare = text.trim_start_matches('[').trim_end_matches(']');
    if bare.parse::<IpAddr>().is_ok() {
        return Ok((bare, default_port));
    }
    let (host, port) = match text.rsplit_once(':') {
        Some((host, port)) => (host, port.parse().ok()),
        None => (text, Some(default_port)),
    };
    // A host name must contain a letter. Otherwise the resolver would read a bare port number, such
    // as `5432`, as an IPv4 address.
    let is_name = host.chars().any(char::is_alphabetic)
        && host.chars().all(|c| c.is_alphanumeric() || matches!(c, '-' | '_' | '.'));
    port.filter(|_| is_name).map(|port| (host, port)).ok_or(invalid)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn peer_address_accepts_name_or_ip_with_optional_port() {
        for (text, expected) in [
            ("db1", "db1:7432"),
            (" db-1.example.com:9\r", "db-1.example.com:9"),
            ("10.0.0.1", "10.0.0.1:7432"),
            ("::1", "[::1]:7432"),
            ("[::1]", "[::1]:7432"),
            ("[::1]:9", "[::1]:9"),
        ] {
            assert_eq!(peer(7432)(text).as_deref(), Ok(expected));
        }
        for text in ["7432", ":7432", "db1:", "db1:99999", "http://db1:1", "a b:1", "1.2.3:4"] {
            assert_eq!(peer(7432)(text), Err(AddressError::Syntax(7432)), "{text}");
        }
    }

    #[test]
    fn node_listens_on_all_interfaces_if_its_host_name_resolves_to_loopback() {
        for (name, resolved, expected) in [
            (Some("alias"), "127.0.1.1:9", "0.0.0.0:9"),
            (Some("DB1.example.com"), "127.0.0.1:9", "0.0.0.0:9"),
            (Some("db1"), "[::1]:9", "[::]:9"),
            (Some("db1"), "192.0.2.1:9", "192.0.2.1:9"),
            (Some("db2"), "127.0.0.2:9", "127.0.0.2:9"),
            (None, "127.0.1.1:9", "127.0.1.1:9"),
        ] {
            let socket = resolved.parse().expect("an address");
            let address = ListenAddress { socket, name: name.map(str::to_owned) };
            assert_eq!(address.widened("db1").to_string(), expected, "{name:?} {resolved}");
        }
    }

    #[test]
    fn http_listen_address_stays_loopback_when_the_host_name_resolves_to_loopback() {
        let socket = SocketAddr::from((DEBIAN_OWN_ADDRESS, 9));
        let address = ListenAddress { socket, name: Some("db1".to_owned()) };
        assert!(address.for_other_hosts().ip().is_unspecified());
        assert_eq!(address.exactly("--http-addr"), socket);
    }

    #[test]
    fn local_clients_reach_a_wildcard_listener_through_loopback() {
        for (text, socket, host) in [
            ("localhost:9", "127.0.0.1:9", "127.0.0.1"),
            ("0.0.0.0", "0.0.0.0:5432", "127.0.0.1"),
            ("[::]:9", "[::]:9", "::1"),
        ] {
            let address = listen(5432)(text).expect("valid");
            assert_eq!((&*address.to_string(), &*address.local_host()), (socket, host));
            assert_eq!(address.name(), None);
        }
    }
}
