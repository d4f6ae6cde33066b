//! Connection options, and tokio-postgres sessions for the commands that need prepared statements
//! and typed values: `quorate bench`, the demo's workload and table restores.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use tokio_postgres::config::SslMode;
use tokio_postgres::error::DbError;
use tokio_postgres::{CancelToken, Client, NoTls, SimpleQueryMessage};

pub use crate::driver::Driver;
use crate::target::Target;
use crate::transport::{self, Server, Transport};
use crate::wanted::{KIND_QUERY, ServerKind, Wanted};

/// PostgreSQL's default port.
pub const DEFAULT_PORT: u16 = 5432;
/// The initial role of a new cluster.
pub const DEFAULT_USER: &str = "admin";
/// The initial database of a new cluster.
pub const DEFAULT_DATABASE: &str = "postgres";

/// Connection parameters. `user`, `password` and `database` override the values in `url`; `host`
/// and `port` cannot be combined with it.
#[derive(Clone, Default)]
pub struct ConnectOptions {
    /// `postgresql://user:password@host:port/database?sslmode=verify-full&sslrootcert=FILE`.
    pub url: Option<String>,
    /// A host name or address, or a comma-separated list that is tried in order.
    pub host: Option<String>,
    pub port: Option<u16>,
    pub user: Option<String>,
    pub password: Option<String>,
    /// A shell command that prints the password for each new session. It overrides `password`.
    pub password_command: Option<String>,
    pub database: Option<String>,
    /// The PEM file of the authority that signed the server's certificate.
    pub ca_file: Option<PathBuf>,
    /// Accept any certificate, and a server without TLS.
    pub insecure: bool,
    /// Shown in `pg_stat_activity`.
    pub application_name: Option<String>,
}

impl ConnectOptions {
    /// The same options as libpq's parameters, for another program or a server. `dbname` is present
    /// only if the options name a database.
    pub fn libpq_parameters(&self) -> Result<BTreeMap<&'static str, String>, ConnectError> {
        Target::from_options(self)?.libpq_parameters()
    }
}

impl std::fmt::Debug for ConnectOptions {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        // Omit the password, and also the URL because it may contain the password.
        formatter
            .debug_struct("ConnectOptions")
            .field("host", &self.host)
            .field("port", &self.port)
            .field("user", &self.user)
            .field("database", &self.database)
            .field("ca_file", &self.ca_file)
            .field("insecure", &self.insecure)
            .finish_non_exhaustive()
    }
}

#[derive(Debug, thiserror::Error)]
pub enum ConnectError {
    /// The options are invalid or contradictory.
    #[error("{0}")]
    Options(String),
    #[error("connection to server at {address} failed: {source}")]
    Unreachable { address: String, source: std::io::Error },
    /// The server's certificate is not trusted, or the server lacks the required TLS.
    #[error("{0}")]
    Tls(String),
    #[error(
        "connection to server at {address} failed: a password is needed\n\
         HINT:  Set PGPASSWORD, or put it in the URL."
    )]
    PasswordRequired { address: String },
    #[error("the password command failed: {0}")]
    PasswordCommand(String),
    /// The server was reached, but the login failed.
    #[error("connection to server at {address} failed: {reason}")]
    Rejected { address: String, reason: String, sqlstate: Option<String> },
}

impl ConnectError {
    fn from_driver(address: String, error: &tokio_postgres::Error) -> ConnectError {
        let reason = match error.as_db_error() {
            Some(error) => {
                rejection_text(error.severity(), error.message(), error.detail(), error.hint())
            }
            // Detect a missing password from the message text, because tokio-postgres has no typed
            // error for it.
            None if with_causes(error).contains("password missing") => {
                return ConnectError::PasswordRequired { address };
            }
            None => with_causes(error),
        };
        let sqlstate = error.code().map(|code| code.code().to_owned());
        ConnectError::Rejected { address, reason, sqlstate }
    }
}

/// Formats the server's error for a failed login.
pub(crate) fn rejection_text(
    severity: &str,
    message: &str,
    detail: Option<&str>,
    hint: Option<&str>,
) -> String {
    let mut text = format!("{severity}:  {message}");
    text.extend(detail.map(|detail| format!("\nDETAIL:  {detail}")));
    text.extend(hint.map(|hint| format!("\nHINT:  {hint}")));
    text
}

/// The driver's message followed by its causes, which its `Display` omits.
pub(crate) fn with_causes(error: &tokio_postgres::Error) -> String {
    let mut text = error.to_string();
    let mut cause = std::error::Error::source(error);
    while let Some(error) = cause {
        let message = error.to_string();
        if !text.contains(&message) {
            text.push_str(": ");
            text.push_str(&message);
        }
        cause = error.source();
    }
    text
}

/// An open session. A background task drives its connection until the client is dropped.
pub struct Session {
    pub client: Client,
    pub driver: Driver,
    /// The server's `host:port`.
    pub address: String,
    pub server_version: String,
    server: Server,
}

impl Session {
    pub fn canceller(&self) -> Canceller {
        Canceller { token: self.client.cancel_token(), server: self.server.clone() }
    }
}

/// Cancels a session's running statement over a second connection with the same TLS settings.
#[derive(Clone)]
pub struct Canceller {
    token: CancelToken,
    server: Server,
}

impl Canceller {
    /// Sends the cancel request. Success means only that it was sent: the statement may have
    /// finished before the request arrived.
    pub async fn cancel(&self) -> Result<(), ConnectError> {
        let attempt = async {
            let stream = self.server.open().await?.stream;
            let sent = self.token.cancel_query_raw(stream, NoTls).await;
            sent.map_err(|error| ConnectError::from_driver(self.server.address(), &error))
        };
        self.server.within(transport::CANCEL_TIMEOUT, attempt).await
    }
}

/// Opens a session on the first reachable host that suits `target_session_attrs`. The search starts at
/// index `first` of the host list (modulo its length), so that many clients can be spread over the
/// servers. `notice` receives the server's notices.
pub async fn open(
    options: &ConnectOptions,
    first: usize,
    notice: impl Fn(DbError) + Send + Sync + 'static,
) -> Result<Session, ConnectError> {
    let notice: Notice = Arc::new(notice);
    let attempt = |server, transport| log_in(server, transport, Arc::clone(&notice));
    Ok(transport::connect_to_any(options, None, first, attempt).await?.1)
}

/// Like [`open`], but tries only `hosts`, instead of the hosts and ports of `options`. An empty list
/// is an error.
pub async fn open_at(
    options: &ConnectOptions,
    hosts: &[(String, u16)],
    first: usize,
    notice: impl Fn(DbError) + Send + Sync + 'static,
) -> Result<Session, ConnectError> {
    let notice: Notice = Arc::new(notice);
    let attempt = |server, transport| log_in(server, transport, Arc::clone(&notice));
    Ok(transport::connect_to_any(options, Some(hosts), first, attempt).await?.1)
}

type Notice = Arc<dyn Fn(DbError) + Send + Sync>;

async fn log_in(
    server: Server,
    transport: Transport,
    notice: Notice,
) -> Result<Session, ConnectError> {
    let failed = |error| ConnectError::from_driver(server.address(), &error);
    // `transport` has already negotiated TLS, so the driver must not negotiate it again.
    let mut config = server.target.config.clone();
    let login = config.ssl_mode(SslMode::Disable).connect_raw(transport.stream, NoTls).await;
    let (client, connection) = login.map_err(failed)?;
    let server_version = connection.parameter("server_version").unwrap_or("unknown").to_owned();
    let mut kind = ServerKind::reported(|name| connection.parameter(name));
    let driver = Driver::spawn(connection, move |message| notice(message));
    if kind.is_none() && server.wanted != Wanted::Any {
        for message in client.simple_query(KIND_QUERY).await.map_err(failed)? {
            if let SimpleQueryMessage::Row(row) = message {
                let value = |index: usize| row.try_get(index).ok().flatten();
                kind = Some(ServerKind::queried(value(0), value(1)));
            }
        }
    }
    kind.map_or(Ok(()), |kind| server.require(kind))?;
    Ok(Session { client, driver, address: server.address(), server_version, server })
}
