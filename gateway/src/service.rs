//! The accept loop, and the task that runs each connection.
//!
//! A connection's task, `handle_connection`, has two phases. `establish_session` negotiates TLS and
//! authenticates, within the authentication deadline. `serve_session` then lends the socket to a
//! query processor. Whenever a processor detaches the session (hands it back), the socket is lent
//! to the next processor.
//!
//! A drain closes the listeners and unauthenticated connections at once, and ends each session at
//! its next transaction boundary. Sessions that outlast the drain's time limit are terminated.

mod in_process;

use std::net::SocketAddr;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::{AtomicI32, Ordering};
use std::time::Duration;

use arc_swap::ArcSwap;
use bytes::BytesMut;
use futures::FutureExt;
use parking_lot::Mutex;
use pgwire::api::auth::sasl::scram::ScramServerAuth;
use rand::TryRngCore;
use runtime::clock::machine_time;
use session::state::ServerInfo;
use session::{
    CancelKey, CancelRegistry, ClientConnection, DatabaseAccess, Directory, RoleCredentials, Route,
    Served, SessionHandle, SessionStart, SessionState, StopReason,
};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::Instant;
use tokio_rustls::TlsAcceptor;
use types::{Severity, SqlError, sqlstate};

use crate::admission::{Admission, SessionSlot, UnauthenticatedSlot};
use crate::config::{GatewayConfig, TlsIdentity};
use crate::error::{ConnectionError, GatewayError, fatal};
use crate::hba::{AuthMethod, HbaRules, LoginAttempt};
use crate::negotiation::{ClientRequest, PendingConnection, TlsContext};
use crate::startup::Startup;
use crate::threads::ConnectionThreads;
use crate::unconfirmed_login::{self, Login};
use crate::{authentication, messages, socket_options};

/// The parameter by which drivers recognize a read-only session.
const STANDBY: &str = "in_hot_standby";
/// 2000-01-01 UTC in microseconds of the Unix epoch.
const EPOCH_2000_MICROS: i64 = 946_684_800_000_000;
/// The delay before the next accept after one has failed, typically for lack of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);
/// The time that terminated sessions get to send their error and close.
const TERMINATE_GRACE: Duration = Duration::from_secs(5);
/// After a fatal error, input is discarded up to this size and for up to `LINGER`. Closing with
/// unread input would reset the connection, and the client could lose the error.
const LINGER_BYTES: usize = 64 << 10;
const LINGER: Duration = Duration::from_secs(1);
/// If a session is handed to a query processor and comes straight back this many times in a row,
/// the gateway pauses before each further handover.
const QUICK_RETURNS: u32 = 8;
const RETURN_PAUSE: Duration = Duration::from_millis(10);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Phase {
    Open,
    /// New connections are rejected.
    Closing,
    /// All remaining connections are dropped.
    Closed,
}

/// The reloadable part of the configuration. A connection uses one version of it for its whole
/// login.
struct AccessConfig {
    tls: Option<TlsContext>,
    rules: HbaRules,
    loaded_at: i64,
}

struct Shared {
    config: GatewayConfig,
    access: ArcSwap<AccessConfig>,
    route: Arc<dyn Route>,
    directory: Arc<dyn Directory>,
    registry: Arc<CancelRegistry>,
    admission: Arc<Admission>,
    mock_secret: [u8; 32],
    next_process_id: AtomicI32,
    phase: watch::Sender<Phase>,
    threads: ConnectionThreads,
    started_at: i64,
    last_accepted: Mutex<Instant>,
}

/// A bound socket on which the gateway accepts clients.
pub struct ClientListener {
    pub listener: std::net::TcpListener,
    /// Sessions from this listener are read-only and report `in_hot_standby`, like those of a
    /// PostgreSQL standby.
    pub reads_only: bool,
}

/// A running gateway. Dropping it leaves it running; [`Gateway::drain`] ends it.
pub struct Gateway {
    shared: Arc<Shared>,
    /// The tasks that own the listeners.
    acceptors: Mutex<Vec<JoinHandle<()>>>,
}

impl Gateway {
    /// Serves the bound listeners. Must be called inside a tokio runtime.
    pub fn start(
        client_listeners: Vec<ClientListener>,
        config: GatewayConfig,
        route: Arc<dyn Route>,
        directory: Arc<dyn Directory>,
        registry: Arc<CancelRegistry>,
    ) -> Result<Arc<Gateway>, GatewayError> {
        if config.tls.is_none() && !config.insecure {
            return Err(GatewayError::NoTls);
        }
        let listeners = client_listeners
            .into_iter()
            .map(|ClientListener { listener, reads_only }| {
                listener.set_nonblocking(true)?;
                Ok((TcpListener::from_std(listener)?, reads_only))
            })
            .collect::<Result<Vec<_>, _>>()
            .map_err(GatewayError::Listener)?;
        let threads =
            ConnectionThreads::start(config.connection_threads).map_err(GatewayError::Threads)?;
        let shared = Arc::new(Shared {
            threads,
            started_at: now_micros(),
            last_accepted: Mutex::new(Instant::now()),
            access: ArcSwap::from_pointee(AccessConfig {
                tls: config.tls.as_ref().map(tls_context),
                rules: config.rules.clone(),
                loaded_at: now_micros(),
            }),
            admission: Arc::new(Admission::new(&config)),
            mock_secret: config.mock_secret.unwrap_or_else(rand::random),
            next_process_id: AtomicI32::new(rand::random_range(1..1_000_000)),
            phase: watch::Sender::new(Phase::Open),
            config,
            route,
            directory,
            registry,
        });
        let mut acceptors = Vec::new();
        for (listener, reads_only) in listeners {
            acceptors.push(tokio::spawn(accept(Arc::clone(&shared), listener, reads_only)));
        }
        Ok(Arc::new(Gateway { shared, acceptors: Mutex::new(acceptors) }))
    }

    /// Replaces the certificate and the rules for new connections. Existing connections are
    /// unaffected.
    pub fn reload(&self, identity: &TlsIdentity, rules: HbaRules) {
        self.shared.access.store(Arc::new(AccessConfig {
            tls: Some(tls_context(identity)),
            rules,
            loaded_at: now_micros(),
        }));
    }

    /// The number of authenticated sessions.
    pub fn sessions(&self) -> usize {
        self.shared.admission.sessions()
    }

    /// The number of connections that are not yet authenticated.
    pub fn unauthenticated(&self) -> usize {
        self.shared.admission.unauthenticated()
    }

    /// Waits for a quiet interval of length `period`, during which no client connects or is logging
    /// in. Time before this call does not count.
    pub async fn until_no_new_connections(&self, period: Duration) {
        loop {
            let (since, is_logging_in) = (Instant::now(), self.unauthenticated() > 0);
            tokio::time::sleep(period).await;
            let last = *self.shared.last_accepted.lock();
            if last <= since && !is_logging_in {
                return;
            }
        }
    }

    /// Stops accepting connections, and ends each session at its next transaction boundary.
    /// Terminates the sessions that remain after `limit`. Returns when all connections are closed
    /// and the listen addresses can be bound again.
    pub async fn drain(&self, limit: Duration) {
        let shared = &self.shared;
        shared.phase.send_replace(Phase::Closing);
        shared.registry.stop_all(StopReason::Drain);
        let acceptors = std::mem::take(&mut *self.acceptors.lock());
        futures::future::join_all(acceptors).await;
        if !shared.admission.wait_until_empty(limit).await {
            shared.registry.stop_all(StopReason::Terminate);
            if !shared.admission.wait_until_empty(TERMINATE_GRACE).await {
                tracing::warn!(sessions = self.sessions(), "closing the remaining sessions");
            }
        }
        shared.phase.send_replace(Phase::Closed);
        shared.admission.wait_until_empty(TERMINATE_GRACE).await;
    }
}

fn tls_context(identity: &TlsIdentity) -> TlsContext {
    let mut scram = ScramServerAuth::new();
    if let Err(error) = scram.configure_certificate(&identity.certificate_pem) {
        tracing::warn!(%error, "the certificate does not support channel binding");
    }
    TlsContext { acceptor: TlsAcceptor::from(Arc::clone(&identity.server)), scram }
}

async fn accept(shared: Arc<Shared>, listener: TcpListener, reads_only: bool) {
    let mut phase = shared.phase.subscribe();
    loop {
        let accepted = tokio::select! {
            accepted = listener.accept() => accepted,
            _ = phase.wait_for(|phase| *phase != Phase::Open) => return,
        };
        let (stream, address) = match accepted {
            Ok(accepted) => accepted,
            Err(error) => {
                tracing::warn!(%error, "accept failed");
                tokio::time::sleep(ACCEPT_PAUSE).await;
                continue;
            }
        };
        let Some(login_slot) = shared.admission.admit_connection(address.ip()) else {
            // Close the connection without an error message. The gateway avoids sending error text
            // before TLS is established, and a flood of connections should cost as little as
            // possible.
            metrics::counter!("quorate_connections_total", "outcome" => "refused").increment(1);
            continue;
        };
        metrics::counter!("quorate_connections_total", "outcome" => "accepted").increment(1);
        *shared.last_accepted.lock() = Instant::now();
        socket_options::set_defaults(&stream);
        let serving = Arc::clone(&shared);
        let local_address = stream.local_addr().ok();
        let info = ConnectionInfo { address, local_address, reads_only, is_in_process: false };
        let spawned = shared.threads.spawn(stream, move |stream| {
            handle_connection(serving, PendingConnection::new(stream), info, login_slot)
        });
        if let Err(error) = spawned {
            tracing::warn!(%address, %error, "could not serve a connection");
        }
    }
}

/// The origin of a connection, and the listener that accepted it.
#[derive(Clone, Copy)]
struct ConnectionInfo {
    address: SocketAddr,
    local_address: Option<SocketAddr>,
    reads_only: bool,
    /// The connection was opened by [`Gateway::connect_in_process`].
    is_in_process: bool,
}

/// Runs one connection from accept to close.
async fn handle_connection(
    shared: Arc<Shared>,
    peer: PendingConnection,
    info: ConnectionInfo,
    login_slot: UnauthenticatedSlot,
) {
    let mut phase = shared.phase.subscribe();
    let deadline = Instant::now() + shared.config.authentication_deadline;
    let admitted = tokio::select! {
        admitted = tokio::time::timeout_at(deadline, establish_session(&shared, peer, info)) => admitted,
        _ = phase.wait_for(|phase| *phase != Phase::Open) => return,
    };
    drop(login_slot);
    match admitted {
        Ok(Some(mut admitted)) => {
            // If a drain began during the login, it may have told all sessions to stop before this
            // one was registered. So tell this session to stop here.
            if *phase.borrow_and_update() != Phase::Open {
                admitted.session.handle.stop(StopReason::Drain);
            }
            let (login, handle) =
                (admitted.session.unconfirmed.take(), admitted.session.handle.clone());
            let confirm = async {
                if let Some(login) = login {
                    login.confirm(&*shared.directory, &handle).await;
                }
                std::future::pending::<()>().await;
            };
            tokio::select! {
                () = confirm => {}
                () = serve_session(&shared, admitted) => {}
                _ = phase.wait_for(|phase| *phase == Phase::Closed) => {}
            }
        }
        Ok(None) => {}
        Err(_) => {
            metrics::counter!("quorate_authentication_failures_total", "reason" => "timeout")
                .increment(1);
            tracing::debug!(address = %info.address, "authentication timed out");
        }
    }
}

/// A session's entry in the cancel registry, and its place in the count against the connection
/// limits. Dropping this value releases both.
struct RegisteredSession {
    handle: SessionHandle,
    registry: Arc<CancelRegistry>,
    unconfirmed: Option<Box<Login>>,
    _slot: SessionSlot,
}

impl Drop for RegisteredSession {
    fn drop(&mut self) {
        self.registry.remove(self.handle.process_id);
    }
}

struct Admitted {
    connection: Box<ClientConnection>,
    state: Box<SessionState>,
    session: RegisteredSession,
}

/// Runs the startup phase. Returns `None` if the connection was rejected or was a CancelRequest.
async fn establish_session(
    shared: &Shared,
    mut peer: PendingConnection,
    info: ConnectionInfo,
) -> Option<Admitted> {
    let mut output = BytesMut::new();
    match negotiate_and_log_in(shared, &mut peer, info, &mut output).await {
        Ok(Some((state, session))) => {
            let mut connection =
                Box::new(ClientConnection::new(peer.into_stream()?, BytesMut::new()));
            connection.output = output;
            connection.use_keepalive_setter(socket_options::set_keepalive);
            Some(Admitted { connection, state, session })
        }
        Ok(None) => None,
        Err(ended) => {
            reject(&mut peer, info.address, output, ended).await;
            None
        }
    }
}

/// Logs the error, sends it to the client if it is `Fatal`, and shuts the connection down.
async fn reject(
    peer: &mut PendingConnection,
    address: SocketAddr,
    mut output: BytesMut,
    ended: ConnectionError,
) {
    let error = match ended {
        ConnectionError::Io(error) => return tracing::debug!(%address, %error, "connection lost"),
        ConnectionError::Silent(why) => {
            return tracing::debug!(%address, why, "connection rejected");
        }
        ConnectionError::Fatal(error) => error.severity(Severity::Fatal),
    };
    tracing::info!(%address, sqlstate = error.sqlstate(), "connection rejected");
    let reason = match error.sqlstate() {
        sqlstate::INVALID_PASSWORD => "password",
        sqlstate::INVALID_AUTHORIZATION_SPECIFICATION => "role",
        sqlstate::PROTOCOL_VIOLATION => "protocol",
        sqlstate::TOO_MANY_CONNECTIONS | sqlstate::CONFIGURATION_LIMIT_EXCEEDED => "limit",
        _ => "other",
    };
    metrics::counter!("quorate_authentication_failures_total", "reason" => reason).increment(1);
    messages::error(&mut output, &error);
    let Ok(stream) = peer.stream() else { return };
    let send_and_linger = async {
        stream.write_all(&output).await?;
        stream.shutdown().await?;
        let mut ignored = [0u8; 1_024];
        let mut count = 0;
        while count < LINGER_BYTES {
            match stream.read(&mut ignored).await? {
                0 => break,
                read => count += read,
            }
        }
        std::io::Result::Ok(())
    };
    // Errors are ignored, because the client may have disconnected.
    let _ = tokio::time::timeout(LINGER, send_and_linger).await;
}

/// Negotiates TLS, and then logs the client in or handles its CancelRequest. Messages that must
/// precede the session's first ParameterStatus are left unsent in `output`.
async fn negotiate_and_log_in(
    shared: &Shared,
    peer: &mut PendingConnection,
    info: ConnectionInfo,
    output: &mut BytesMut,
) -> Result<Option<(Box<SessionState>, RegisteredSession)>, ConnectionError> {
    let access = shared.access.load_full();
    let request = peer.negotiate(access.tls.as_ref(), !shared.config.insecure).await?;
    let startup = match request {
        ClientRequest::Session(startup) => startup,
        ClientRequest::Cancel { process_id, key } => {
            // The client is not told whether the key matched.
            match &shared.config.forward_cancel {
                Some(forward) if !shared.registry.contains(process_id) => {
                    forward(process_id, key.clone()).await
                }
                _ => shared.registry.cancel(process_id, &key),
            }
            if let (Some(forward), Some(_)) = (&shared.config.forward_encrypted_cancel, &peer.tls) {
                forward(process_id, key).await;
            }
            // libpq reports the cancellation as failed if TLS ends without close_notify.
            peer.stream()?.shutdown().await?;
            return Ok(None);
        }
    };
    if startup.newer || !startup.unknown_options.is_empty() {
        messages::negotiate_protocol_version(output, startup.minor, &startup.unknown_options);
    }
    let is_current = shared.directory.catch_up().await;
    match log_in(shared, &access, peer, info, &startup, output).await {
        Ok((state, mut session, role)) => {
            if !is_current {
                let (user, database) = (state.session_user.clone(), state.database.clone());
                session.unconfirmed = Some(Box::new(Login { user, database, role }));
            }
            Ok(Some((state, session)))
        }
        Err(ended) if is_current => Err(ended),
        Err(ended) => Err(unconfirmed_login::retryable(ended)),
    }
}

/// Authenticates the role, checks its access to the database, and registers the session.
async fn log_in(
    shared: &Shared,
    access: &AccessConfig,
    peer: &mut PendingConnection,
    info: ConnectionInfo,
    startup: &Startup,
    output: &mut BytesMut,
) -> Result<(Box<SessionState>, RegisteredSession, RoleCredentials), ConnectionError> {
    let now = now_micros();
    let role = shared.directory.role(&startup.user).await?;
    let database = database_name(shared, startup, role.as_ref()).await?;
    if !shared.config.insecure {
        let Some(encryption) = &peer.tls else {
            return Err(ConnectionError::Silent("authentication without TLS"));
        };
        let attempt = LoginAttempt {
            address: info.address.ip(),
            database: &database,
            user: &startup.user,
            member_of: role.as_ref().map_or(&[], |role| &role.member_of),
        };
        let auth_method = authentication::check_rules(&access.rules, attempt, encryption)?;
        if auth_method == AuthMethod::Scram || info.is_in_process {
            let mock = authentication::mock_verifier(&shared.mock_secret, &startup.user);
            let verifier = authentication::effective_verifier(role.as_ref(), mock, now);
            let server = encryption.scram.clone();
            let stream = peer.stream()?;
            authentication::exchange(stream, &server, verifier, &startup.user, output).await?;
        }
    }
    // The rate applies after authentication, so that it neither locks out superusers nor reveals
    // which roles they are.
    if !role.as_ref().is_some_and(|role| role.superuser) {
        shared.admission.check_rate()?;
    }
    // An unknown role gets here only if no password was required. Otherwise SCRAM has run against a
    // mock verifier, which no password matches.
    let Some(role) = role else {
        return Err(fatal(
            sqlstate::INVALID_AUTHORIZATION_SPECIFICATION,
            format!("role \"{}\" does not exist", startup.user),
        )
        .into());
    };
    messages::authentication_ok(output);
    let mut slot = check_role(shared, &role, startup)?;
    let Some(terms) = shared.directory.database(&database, role.oid).await? else {
        let message = format!("database \"{database}\" does not exist");
        return Err(fatal(sqlstate::INVALID_CATALOG_NAME, message).into());
    };
    check_database(&mut slot, &database, &terms, &role)?;
    let session = register(shared, slot, startup.minor)?;
    let process_id = session.handle.process_id;
    let mut state = SessionState::new(process_id, database, startup.user.clone(), role.oid);
    state.database_oid = terms.oid;
    state.protocol_minor = startup.minor;
    state.is_replication = startup.is_replication;
    state.client = Some(info.address);
    state.tls = peer.tls.take().filter(|_| !info.is_in_process).map(|encryption| encryption.name);
    state.started_at = now;
    state.server = info.local_address.map(|address| server_info(shared, access, address));
    for (name, value) in &startup.settings {
        let (name, value) = (shared.config.validate)(name, value, role.superuser)?;
        state.settings.insert(name, value);
    }
    if info.reads_only {
        // Report a read-only listener as `in_hot_standby`, a parameter that clients cannot change.
        state.settings.insert(STANDBY.to_owned(), "on".to_owned());
    }
    state.reset_settings = state.settings.clone();
    shared.registry.logged_in(process_id, terms.oid);
    Ok((Box::new(state), session, role))
}

fn server_info(shared: &Shared, access: &AccessConfig, address: SocketAddr) -> ServerInfo {
    let config = &shared.config;
    ServerInfo {
        address,
        started_at: shared.started_at,
        configured_at: access.loaded_at,
        offers_tls: access.tls.is_some(),
        maximum_connections: config.maximum_connections,
        reserved_connections: config.reserved_connections,
        authentication_timeout_seconds: config.authentication_deadline.as_secs(),
    }
}

fn now_micros() -> i64 {
    let unix = i64::try_from(machine_time().0 / 1_000).unwrap_or(i64::MAX);
    unix.saturating_sub(EPOCH_2000_MICROS)
}

fn check_role(
    shared: &Shared,
    role: &RoleCredentials,
    startup: &Startup,
) -> Result<SessionSlot, SqlError> {
    if !role.login {
        return Err(fatal(
            sqlstate::INVALID_AUTHORIZATION_SPECIFICATION,
            format!("role \"{}\" is not permitted to log in", startup.user),
        ));
    }
    shared.admission.admit_session(role.oid, &startup.user, role.connection_limit, role.superuser)
}

/// The database that the client requested. If it named none, the default is the database with the
/// user's name, or `postgres` if there is no such database.
async fn database_name(
    shared: &Shared,
    startup: &Startup,
    role: Option<&RoleCredentials>,
) -> Result<String, SqlError> {
    if let Some(database) = &startup.database {
        return Ok(database.clone());
    }
    let role = role.map_or(0, |role| role.oid);
    for candidate in [startup.user.as_str(), "postgres"] {
        if shared.directory.database(candidate, role).await?.is_some() {
            return Ok(candidate.to_owned());
        }
    }
    Ok(startup.user.clone())
}

fn check_database(
    slot: &mut SessionSlot,
    name: &str,
    terms: &DatabaseAccess,
    role: &RoleCredentials,
) -> Result<(), SqlError> {
    if !terms.accepts_connections {
        return Err(fatal(
            sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE,
            format!("database \"{name}\" is not currently accepting connections"),
        ));
    }
    if !terms.may_connect {
        let message = format!("permission denied for database \"{name}\"");
        return Err(fatal(sqlstate::INSUFFICIENT_PRIVILEGE, message)
            .detail("User does not have CONNECT privilege."));
    }
    match role.superuser {
        true => Ok(()),
        false => slot.enter_database(terms.oid, name, terms.connection_limit),
    }
}

/// Registers the session under an unused process id, with a random cancel key.
fn register(shared: &Shared, slot: SessionSlot, minor: u16) -> Result<RegisteredSession, SqlError> {
    let mut key = vec![0u8; if minor >= 2 { 32 } else { 4 }];
    rand::rngs::OsRng
        .try_fill_bytes(&mut key)
        .map_err(|_| fatal(sqlstate::INTERNAL_ERROR, "could not generate random cancel key"))?;
    // The loop tries more process ids than there can be sessions, so it finds a free one.
    for _ in 0..=shared.config.maximum_connections.saturating_mul(2) {
        let (ids, next) =
            (&shared.config.process_ids, shared.next_process_id.fetch_add(1, Ordering::Relaxed));
        let process_id = ids.start + next.rem_euclid(ids.end - ids.start);
        if let Some(handle) = shared.registry.register(process_id, CancelKey(key.clone())) {
            let registry = Arc::clone(&shared.registry);
            return Ok(RegisteredSession { handle, registry, unconfirmed: None, _slot: slot });
        }
    }
    Err(fatal(sqlstate::TOO_MANY_CONNECTIONS, "sorry, too many clients already"))
}

/// Hands the session from one query processor to the next until it ends.
async fn serve_session(shared: &Shared, admitted: Admitted) {
    let Admitted { mut connection, mut state, session } = admitted;
    let mut session_start = SessionStart::NewSession;
    let mut quick_returns = 0;
    loop {
        let dedicated = shared.config.replication.clone().filter(|_| state.is_replication);
        let processor = dedicated.unwrap_or_else(|| shared.route.current());
        let began = Instant::now();
        let served = AssertUnwindSafe(async {
            processor.serve(connection, state, session.handle.clone(), session_start).await
        })
        .catch_unwind()
        .await;
        match served {
            Ok(Served::Closed) => return,
            Ok(Served::Detached(returned, kept)) => {
                (connection, state) = (returned, kept);
                session_start = SessionStart::Resumed;
                metrics::counter!("quorate_session_moves_total").increment(1);
            }
            Ok(Served::Refused(returned, kept)) => (connection, state) = (returned, kept),
            Err(_) => {
                tracing::error!("a query processor panicked while it served a session");
                shared.route.crashed(&processor);
                return;
            }
        }
        // A draining query processor hands each session straight back to the gateway. This repeats
        // until the supervisor selects another processor, so pause to avoid a busy loop.
        quick_returns = if began.elapsed() < RETURN_PAUSE { quick_returns + 1 } else { 0 };
        if quick_returns > QUICK_RETURNS {
            tokio::time::sleep(RETURN_PAUSE).await;
        }
    }
}
