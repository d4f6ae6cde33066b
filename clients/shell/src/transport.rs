//! Opens the byte stream to a server: host selection, TCP and TLS.
//!
//! Unlike libpq, the default never uses plaintext to another machine. Plaintext must be allowed
//! with `sslmode` or `--insecure`.
//!
//! | sslmode | TLS | certificate |
//! |---|---|---|
//! | not given | used if offered; required if the host is not this machine or a CA file is given | verified fully; TLS without a CA file is an error |
//! | `disable` | no | |
//! | `prefer` | used if offered | verified fully if a CA file is given |
//! | `require` | required | verified fully if a CA file is given |
//! | `verify-ca` | required | chain |
//! | `verify-full` | required | chain and host name |
//!
//! `--insecure` uses TLS if offered and verifies nothing. A token is sent only as with
//! `verify-full`.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use pg_client::tls::{self, TlsError, Verification};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;

use crate::connection::{ConnectError, ConnectOptions};
use crate::password_command;
use crate::target::{Target, TlsMode};
use crate::wanted::{ServerKind, Wanted};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
pub(crate) const CANCEL_TIMEOUT: Duration = Duration::from_secs(5);

pub(crate) trait Stream: AsyncRead + AsyncWrite + Send + Sync + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Sync + Unpin> Stream for T {}

pub(crate) struct Transport {
    pub(crate) stream: Box<dyn Stream>,
    /// The TLS version and cipher suite; `None` for plaintext.
    pub(crate) tls: Option<String>,
}

/// One host of a [`Target`].
#[derive(Clone)]
pub(crate) struct Server {
    pub(crate) target: Arc<Target>,
    /// What this attempt accepts.
    pub(crate) wanted: Wanted,
    host: String,
    port: u16,
}

/// Tries the hosts in order from index `first`, and runs `log_in` on each reachable one until it
/// finds the kind of server that is wanted. `hosts` replaces the hosts of `options`.
pub(crate) async fn connect_to_any<T, F: Future<Output = Result<T, ConnectError>>>(
    options: &ConnectOptions,
    hosts: Option<&[(String, u16)]>,
    first: usize,
    log_in: impl Fn(Server, Transport) -> F,
) -> Result<(Server, T), ConnectError> {
    let mut target = Target::from_options(options)?;
    if let Some(command) = &options.password_command {
        target.config.password(password_command::run(command, password_command::TIMEOUT).await?);
        target.protect_token()?;
    }
    let target = Arc::new(target);
    let timeout = target.config.get_connect_timeout().copied().unwrap_or(CONNECT_TIMEOUT);
    let hosts = hosts.map_or_else(|| target.hosts(), |hosts| Ok(hosts.to_vec()))?;
    let mut failure = ConnectError::Options("no host to connect to".to_owned());
    let count = hosts.len();
    for (wanted, index) in
        target.wanted.passes().flat_map(|pass| (0..count).map(move |index| (pass, index)))
    {
        let (host, port) = hosts[(first + index) % count].clone();
        let server = Server { target: target.clone(), wanted, host, port };
        let attempt = async {
            let transport = server.open().await?;
            log_in(server.clone(), transport).await
        };
        match server.within(timeout, attempt).await {
            Ok(session) => return Ok((server, session)),
            // Try the next host only if this one is unreachable, unwanted or not ready. All nodes
            // have the same roles and databases, so any other error would recur.
            Err(error @ ConnectError::Unreachable { .. }) => failure = error,
            Err(error) if is_not_ready(&error) => failure = error,
            Err(error) => return Err(error),
        }
    }
    Err(failure)
}

fn is_not_ready(error: &ConnectError) -> bool {
    matches!(error, ConnectError::Rejected { sqlstate: Some(code), .. } if code == "57P03")
}

impl Server {
    pub(crate) fn address(&self) -> String {
        format!("{}:{}", self.host, self.port)
    }

    pub(crate) fn unreachable(&self, source: io::Error) -> ConnectError {
        ConnectError::Unreachable { address: self.address(), source }
    }

    /// Reports the server as unreachable unless it is of the wanted kind.
    pub(crate) fn require(&self, kind: ServerKind) -> Result<(), ConnectError> {
        let objection = self.wanted.objection(kind);
        objection.map_or(Ok(()), |reason| Err(self.unreachable(io::Error::other(reason))))
    }

    /// Reports the server as unreachable if `attempt` exceeds the timeout.
    pub(crate) async fn within<T>(
        &self,
        timeout: Duration,
        attempt: impl Future<Output = Result<T, ConnectError>>,
    ) -> Result<T, ConnectError> {
        let outcome = tokio::time::timeout(timeout, attempt).await;
        outcome.unwrap_or_else(|_| Err(self.unreachable(io::ErrorKind::TimedOut.into())))
    }

    pub(crate) async fn open(&self) -> Result<Transport, ConnectError> {
        let unreachable = |source| self.unreachable(source);
        let address = (self.host.as_str(), self.port);
        let mut stream = TcpStream::connect(address).await.map_err(unreachable)?;
        stream.set_nodelay(true).map_err(unreachable)?;
        let is_local = stream.peer_addr().is_ok_and(|address| address.ip().is_loopback());
        if self.target.mode != TlsMode::Disable
            && tls::request(&mut stream).await.map_err(unreachable)?
        {
            return self.start_tls(stream).await;
        }
        if !self.target.allows_plaintext(is_local) {
            return Err(ConnectError::Tls(format!(
                "server at {} does not offer TLS; to connect without it add sslmode=disable",
                self.address()
            )));
        }
        Ok(Transport { stream: Box::new(stream), tls: None })
    }

    async fn start_tls(&self, stream: TcpStream) -> Result<Transport, ConnectError> {
        let (address, verification) = (self.address(), self.target.verification());
        if verification == Verification::None && self.target.mode == TlsMode::Unstated {
            return Err(ConnectError::Tls(format!(
                "the certificate of the server at {address} cannot be verified without its CA: \
                 give --ca-file FILE, or --insecure to skip the check"
            )));
        }
        match tls::handshake(stream, &self.host, verification, self.target.ca_file.as_deref()).await
        {
            Ok(stream) => Ok(Transport { tls: tls::describe(&stream), stream: Box::new(stream) }),
            Err(TlsError::Handshake(error)) => {
                Err(ConnectError::Tls(format!("TLS with server at {address} failed: {error}")))
            }
            Err(error) => Err(ConnectError::Options(error.to_string())),
        }
    }
}
