//! Starts Quorate nodes.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use rustix::process::Signal;

use crate::ports::free_address;
use crate::process::Server;

/// How long a node may take to become ready. A first start generates keys and a catalog, and the
/// machine may be busy with other tests.
pub const READY_LIMIT: Duration = Duration::from_secs(60);

/// The addresses on which a node listens.
#[derive(Clone, Copy, Debug)]
pub struct Addresses {
    pub sql: SocketAddr,
    pub http: SocketAddr,
    pub node: SocketAddr,
}

impl Addresses {
    /// Free ports on loopback.
    pub fn free() -> Addresses {
        Addresses::beside(free_address())
    }

    /// The given node-to-node address, and free ports on its host.
    pub fn beside(node: SocketAddr) -> Addresses {
        let free = || SocketAddr::new(node.ip(), free_address().port());
        Addresses { sql: free(), http: free(), node }
    }

    /// The options of `quorate start` that set these addresses.
    pub fn options(&self) -> impl Iterator<Item = String> {
        [("--sql-addr", self.sql), ("--http-addr", self.http), ("--node-addr", self.node)]
            .into_iter()
            .flat_map(|(option, address)| [option.to_owned(), address.to_string()])
    }
}

/// The command `quorate start --data-dir DIR`, to which the caller adds options.
///
/// It inherits no `QUORATE_*` variable but `QUORATE_LOG`. The others could change the results, or
/// name a real archive or cluster. A new cluster always divides its rows, unless the caller passes
/// `--divide`, so that tests with few rows cover moves and remote reads.
pub fn command(program: &Path, data_directory: &Path) -> Command {
    let mut command = Command::new(program);
    command.arg("start").arg("--data-dir").arg(data_directory);
    for (name, _) in std::env::vars_os() {
        let text = name.to_string_lossy();
        if text.starts_with("QUORATE_") && text != "QUORATE_LOG" {
            command.env_remove(&name);
        }
    }
    command.env("QUORATE_DIVIDE", "always");
    command
}

/// Runs `command`, which must have the options of `addresses`, and waits until the node is ready.
/// Dropping the result stops the node with SIGTERM.
pub fn start(command: &mut Command, addresses: &Addresses, log: &Path) -> Result<Server, String> {
    let mut server = Server::spawn_appending(command, log, Signal::TERM)?;
    server.wait_until(READY_LIMIT, || is_ready(addresses.http))?;
    Ok(server)
}

/// Whether the node with this HTTP address passes its readiness probe.
pub fn is_ready(http: SocketAddr) -> bool {
    matches!(http_get(http, "/readyz"), Ok((200, _)))
}

/// Sends a minimal HTTP/1.1 GET request, and returns the response's status code and body.
pub fn http_get(address: SocketAddr, path: &str) -> std::io::Result<(u16, String)> {
    let limit = Duration::from_secs(5);
    let mut stream = TcpStream::connect_timeout(&address, limit)?;
    stream.set_read_timeout(Some(limit))?;
    write!(stream, "GET {path} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\r\n")?;
    let mut text = String::new();
    stream.read_to_string(&mut text)?;
    let status = text.split_whitespace().nth(1).and_then(|status| status.parse().ok());
    let body = text.split_once("\r\n\r\n").map_or("", |(_, body)| body).to_owned();
    Ok((status.unwrap_or(0), body))
}
