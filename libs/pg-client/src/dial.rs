//! Opens a session from a connection string: tries its hosts in order, and follows its `sslmode`.

use std::time::Duration;

use rustix::net::sockopt;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpStream, UnixStream};

use crate::conninfo::{Conninfo, Host, SslMode, Wanted};
use crate::tls::{self, TlsError, Verification};
use crate::{CancelKey, Connection, Error, Login, SessionState};

/// The time limit for each host, unless the connection string has one.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// TCP keepalives notice a lost server after one minute.
const KEEPALIVE_IDLE: Duration = Duration::from_secs(30);
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(10);
const KEEPALIVE_PROBES: u32 = 3;
/// The SQLSTATE of a rejection by `pg_hba.conf`, which may depend on the use of TLS.
const REJECTED: &str = "28000";

pub trait Stream: AsyncRead + AsyncWrite + Unpin + Send + Sync {}
impl<S: AsyncRead + AsyncWrite + Unpin + Send + Sync> Stream for S {}

#[derive(Debug, thiserror::Error)]
pub enum DialError {
    #[error("{0}")]
    Session(#[from] Error),
    #[error("{0}")]
    Tls(#[from] TlsError),
    #[error("{0}")]
    Other(&'static str),
}

pub struct Dialed {
    pub connection: Connection<Box<dyn Stream>>,
    pub host: Host,
    /// Says why the connection is not encrypted although TLS was tried. The caller must show it.
    pub warning: Option<String>,
}

/// Connects to the first host that accepts the login. `parameters` are further startup parameters.
/// If all hosts fail, returns a line about each.
pub async fn connect(
    info: &Conninfo,
    parameters: &[(&str, &str)],
    maximum_bytes: usize,
) -> Result<Dialed, String> {
    let user = info.user.as_deref().ok_or("the connection string has no user")?;
    let own = [("application_name", &info.application_name), ("options", &info.options)];
    let own = own.into_iter().filter_map(|(name, value)| Some((name, value.as_deref()?)));
    let login = Login {
        user,
        database: info.database.as_deref().unwrap_or(user),
        password: info.password.as_deref().map(str::as_bytes),
        parameters: &own.chain(parameters.iter().copied()).collect::<Vec<_>>(),
    };
    let (limit, mut failures) = (info.connect_timeout.unwrap_or(CONNECT_TIMEOUT), Vec::new());
    for host in &info.hosts {
        let opened = tokio::time::timeout(limit, open(info, host, &login, maximum_bytes)).await;
        let error = match opened {
            Ok(Ok(dialed)) if is_wanted(info.wanted, dialed.connection.state()) => {
                return Ok(dialed);
            }
            Ok(Ok(_)) => DialError::Other("the server does not match target_session_attrs"),
            Ok(Err(error)) => error,
            Err(_) => DialError::Other("timeout expired"),
        };
        let Host { name, port, .. } = host;
        failures.push(format!("connection to server at \"{name}\", port {port} failed: {error}"));
    }
    Err(failures.join("\n"))
}

/// Asks `host` to cancel the running statement of a session.
pub async fn cancel(host: &Host, key: &CancelKey) -> std::io::Result<()> {
    tokio::time::timeout(CONNECT_TIMEOUT, async { crate::cancel(socket(host).await?.0, key).await })
        .await?
}

fn is_wanted(wanted: Wanted, state: &SessionState) -> bool {
    let is_on = |name| state.parameter(name) == Some("on");
    match wanted {
        Wanted::Any => true,
        Wanted::Primary => !is_on("in_hot_standby"),
        Wanted::ReadWrite => !is_on("in_hot_standby") && !is_on("default_transaction_read_only"),
        Wanted::Standby => is_on("in_hot_standby"),
    }
}

async fn open(
    info: &Conninfo,
    host: &Host,
    login: &Login<'_>,
    maximum_bytes: usize,
) -> Result<Dialed, DialError> {
    let mode = if is_unix(host) { SslMode::Disable } else { info.ssl_mode };
    let is_optional = matches!(mode, SslMode::Allow | SslMode::Prefer);
    let unencrypted = |reason: &dyn std::fmt::Display| {
        let Host { name, port, .. } = host;
        format!("connection to server at \"{name}\", port {port} is not encrypted: {reason}")
    };
    let attempt = |asks_for_tls: bool| async move {
        let (mut stream, is_local) = socket(host).await.map_err(Error::Io)?;
        let mut warning = None;
        if asks_for_tls && tls::request(&mut stream).await.map_err(Error::Io)? {
            let verification = match mode {
                SslMode::VerifyFull => Verification::Full,
                _ if mode == SslMode::VerifyCa || info.ca_file.is_some() => Verification::Chain,
                _ => Verification::None,
            };
            let ca_file = info.ca_file.as_deref();
            stream = Box::new(
                tls::handshake_for_client(stream, &host.name, verification, ca_file).await?,
            );
        } else if asks_for_tls && !is_optional {
            return Err(DialError::Other("the server does not support SSL, but SSL was required"));
        } else if asks_for_tls && !is_local {
            warning = Some(unencrypted(&"the server does not support SSL"));
        }
        let connection = Connection::open(stream, login, maximum_bytes).await?.0;
        Ok(Dialed { connection, host: host.clone(), warning })
    };
    let starts_with_tls = !matches!(mode, SslMode::Disable | SslMode::Allow);
    let failure = match attempt(starts_with_tls).await {
        Ok(dialed) => return Ok(dialed),
        Err(failure) => failure,
    };
    let may_differ = match &failure {
        DialError::Session(Error::Fatal(error)) => error.code == REJECTED,
        DialError::Tls(_) => true,
        DialError::Session(_) | DialError::Other(_) => false,
    };
    if !is_optional || !may_differ {
        return Err(failure);
    }
    let Ok(mut dialed) = attempt(!starts_with_tls).await else { return Err(failure) };
    if starts_with_tls {
        dialed.warning = Some(unencrypted(&format_args!("the attempt with SSL failed: {failure}")));
    }
    Ok(dialed)
}

fn is_unix(host: &Host) -> bool {
    host.address.is_none() && host.name.starts_with('/')
}

/// Also returns whether the server is on this machine.
async fn socket(host: &Host) -> std::io::Result<(Box<dyn Stream>, bool)> {
    if is_unix(host) {
        let path = format!("{}/.s.PGSQL.{}", host.name, host.port);
        return Ok((Box::new(UnixStream::connect(path).await?), true));
    }
    let stream =
        TcpStream::connect((host.address.as_deref().unwrap_or(&host.name), host.port)).await?;
    stream.set_nodelay(true)?;
    sockopt::set_socket_keepalive(&stream, true)?;
    sockopt::set_tcp_keepidle(&stream, KEEPALIVE_IDLE)?;
    sockopt::set_tcp_keepintvl(&stream, KEEPALIVE_INTERVAL)?;
    sockopt::set_tcp_keepcnt(&stream, KEEPALIVE_PROBES)?;
    let is_local = stream.peer_addr()?.ip().is_loopback();
    Ok((Box::new(stream), is_local))
}
