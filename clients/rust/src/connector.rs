//! Opens connections to one address, and closes them when the node stops answering probes.

use std::borrow::Cow;
use std::fmt;
use std::pin::Pin;
use std::time::Duration;

use deadpool_postgres::{Connect, Manager, ManagerConfig, PoolError};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;
use tokio_postgres::Client;
use tokio_postgres::config::SslMode;
use tokio_postgres_rustls::MakeRustlsConnect;

use crate::config::Config;
use crate::password::PasswordCallback;
use crate::pool::Connection;
use crate::tls::SENDS_TOKEN;

/// TCP keepalive settings for pooled connections. Health probes use a separate connection, so only
/// TCP can notice that the network has dropped one pooled connection.
const KEEPALIVE_IDLE: Duration = Duration::from_secs(10);
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(5);
const TCP_USER_TIMEOUT: Duration = Duration::from_secs(30);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Address {
    pub(crate) host: String,
    pub(crate) port: u16,
}

impl Address {
    /// Parses `host:port`. Returns `None` if the text is malformed or is a wildcard address such as
    /// `0.0.0.0:5432`.
    pub(crate) fn parse(text: &str) -> Option<Address> {
        let (host, port) = text.rsplit_once(':')?;
        let host = host.trim_matches(['[', ']']).to_owned();
        let port = port.parse().ok()?;
        (!["", "0.0.0.0", "::"].contains(&host.as_str())).then_some(Address { host, port })
    }
}

impl fmt::Display for Address {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.host.contains(':') {
            true => write!(formatter, "[{}]:{}", self.host, self.port),
            false => write!(formatter, "{}:{}", self.host, self.port),
        }
    }
}

/// The connection settings for one address.
#[derive(Clone)]
pub(crate) struct Connector {
    postgres: tokio_postgres::Config,
    tls: MakeRustlsConnect,
    password_callback: Option<PasswordCallback>,
    has_token: bool,
}

impl Connector {
    pub(crate) fn new(config: &Config, address: &Address) -> Connector {
        let mut postgres = without_hosts(&config.postgres);
        postgres.host(&address.host).port(address.port);
        let has_token = config.has_token();
        if has_token {
            postgres.ssl_mode(SslMode::Require);
        }
        let tls = MakeRustlsConnect::new(config.tls.clone());
        Connector { postgres, tls, password_callback: config.password_callback.clone(), has_token }
    }

    /// The settings for one new connection: with the callback's password, if there is a callback.
    pub(crate) async fn with_password(&self) -> Result<Cow<'_, Connector>, String> {
        let Some(callback) = &self.password_callback else { return Ok(Cow::Borrowed(self)) };
        let mut connector = self.clone();
        connector.postgres.password(callback.call(self.connect_timeout()).await?);
        Ok(Cow::Owned(connector))
    }

    /// The time limit for connecting and logging in. tokio-postgres by itself applies
    /// `connect_timeout` only to the TCP handshake.
    pub(crate) fn connect_timeout(&self) -> Duration {
        self.postgres.get_connect_timeout().copied().unwrap_or(CONNECT_TIMEOUT)
    }

    /// Opens a connection, and spawns the task that drives it. The connection lasts until `closed`
    /// resolves or the task is aborted; its running statements then fail.
    pub(crate) async fn open(
        &self,
        closed: impl Future<Output = ()> + Send + 'static,
    ) -> Result<(Client, JoinHandle<()>), tokio_postgres::Error> {
        let login = self.postgres.connect(self.tls.clone());
        let (client, connection) = SENDS_TOKEN.scope(self.has_token, login).await?;
        let task = tokio::spawn(async move {
            tokio::select! {
                // A connection error is ignored here, because calls on the `Client` report it.
                _ = connection => {}
                () = closed => {}
            }
        });
        Ok((client, task))
    }

    pub(crate) fn pool(self, max_size: usize, silence: Silence) -> deadpool_postgres::Pool {
        let postgres = self.postgres.clone();
        let connect = PoolConnector { connector: self, silence };
        let manager = Manager::from_connect(postgres, connect, ManagerConfig::default());
        let builder = deadpool_postgres::Pool::builder(manager).max_size(max_size);
        builder.build().expect("a pool without timeouts needs no runtime")
    }
}

/// Signals that a node has not answered a health probe within the pool's `silence_timeout`.
#[derive(Clone)]
pub(crate) struct Silence(pub(crate) watch::Receiver<bool>);

impl Silence {
    pub(crate) async fn begins(mut self) {
        if self.0.wait_for(|is_silent| *is_silent).await.is_err() {
            // The pool was dropped. Connections that the application still holds must stay usable,
            // so this future never completes.
            std::future::pending::<()>().await;
        }
    }
}

struct PoolConnector {
    connector: Connector,
    silence: Silence,
}

type Opened = Result<(Client, JoinHandle<()>), tokio_postgres::Error>;

impl Connect for PoolConnector {
    fn connect(
        &self,
        _: &tokio_postgres::Config,
    ) -> Pin<Box<dyn Future<Output = Opened> + Send + '_>> {
        Box::pin(async {
            match self.connector.with_password().await {
                Ok(connector) => connector.open(self.silence.clone().begins()).await,
                Err(reason) => {
                    PASSWORD_FAILURE.with(|failure| drop(failure.try_send(reason)));
                    std::future::pending().await
                }
            }
        })
    }
}

tokio::task_local! {
    /// deadpool passes on only errors of tokio-postgres, which no other crate can create. So the
    /// connector sends a failure of the password callback to [`get`], which then drops the attempt.
    static PASSWORD_FAILURE: mpsc::Sender<String>;
}

pub(crate) enum GetError {
    Password(String),
    Pool(PoolError),
}

/// Takes a connection from a pool of [`Connector::pool`], or opens one.
pub(crate) async fn get(pool: &deadpool_postgres::Pool) -> Result<Connection, GetError> {
    let (sender, mut failure) = mpsc::channel(1);
    tokio::select! {
        pooled = PASSWORD_FAILURE.scope(sender, pool.get()) => pooled.map_err(GetError::Pool),
        Some(reason) = failure.recv() => Err(GetError::Password(reason)),
    }
}

/// Builds a configuration with the login and connection settings of `source` but no hosts. The
/// settings are copied one by one, because tokio-postgres cannot remove hosts from a configuration.
fn without_hosts(source: &tokio_postgres::Config) -> tokio_postgres::Config {
    let mut config = tokio_postgres::Config::new();
    let is_default_idle = source.get_keepalives_idle() == config.get_keepalives_idle();
    config
        .application_name(source.get_application_name().unwrap_or("quorate-client"))
        .ssl_mode(source.get_ssl_mode())
        .ssl_negotiation(source.get_ssl_negotiation())
        .channel_binding(source.get_channel_binding())
        .connect_timeout(source.get_connect_timeout().copied().unwrap_or(CONNECT_TIMEOUT))
        .tcp_user_timeout(source.get_tcp_user_timeout().copied().unwrap_or(TCP_USER_TIMEOUT))
        .keepalives(source.get_keepalives())
        .keepalives_idle(if is_default_idle {
            KEEPALIVE_IDLE
        } else {
            source.get_keepalives_idle()
        })
        .keepalives_interval(source.get_keepalives_interval().unwrap_or(KEEPALIVE_INTERVAL));
    if let Some(user) = source.get_user() {
        config.user(user);
    }
    if let Some(password) = source.get_password() {
        config.password(password);
    }
    if let Some(database) = source.get_dbname() {
        config.dbname(database);
    }
    if let Some(options) = source.get_options() {
        config.options(options);
    }
    if let Some(retries) = source.get_keepalives_retries() {
        config.keepalives_retries(retries);
    }
    config
}
