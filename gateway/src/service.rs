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
mod login;

use std::net::{Ipv4Addr, SocketAddr};
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::AtomicI32;
use std::time::Duration;

use arc_swap::ArcSwap;
use futures::FutureExt;
use parking_lot::Mutex;
use runtime::clock::machine_time;
use session::{
    CancelRegistry, ClientConnection, Directory, Route, Served, SessionHandle, SessionStart,
    SessionState, StopReason,
};
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use self::login::{Unconfirmed, establish_session, is_revoked};
use crate::admission::{Admission, SessionSlot, UnauthenticatedSlot};
use crate::config::{GatewayConfig, TlsIdentity};
use crate::error::GatewayError;
use crate::hba::HbaRules;
use crate::login_record::LoginRecord;
use crate::negotiation::{PendingConnection, TlsContext};
use crate::proxy_header::{self, Header};
use crate::socket_options;
use crate::threads::ConnectionThreads;

/// 2000-01-01 UTC in microseconds of the Unix epoch.
const EPOCH_2000_MICROS: i64 = 946_684_800_000_000;
/// The delay before the next accept after one has failed, typically for lack of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);
/// The time that terminated sessions get to send their error and close.
const TERMINATE_GRACE: Duration = Duration::from_secs(5);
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

/// The reloadable part of the configuration. A connection uses one version of it for its
/// handshake, and the one that is current after catching up for the rest of its login.
struct AccessConfig {
    tls: Option<TlsContext>,
    rules: HbaRules,
    loaded_at: i64,
}

struct Shared {
    config: GatewayConfig,
    access: ArcSwap<AccessConfig>,
    /// Signals each reload, which may have revoked certificates.
    reloads: watch::Sender<()>,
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
            reloads: watch::Sender::new(()),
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

    /// Replaces the certificate and the rules for new connections. Existing sessions continue,
    /// unless their client certificate is now revoked.
    pub fn reload(&self, identity: &TlsIdentity, rules: HbaRules) {
        self.shared.access.store(Arc::new(AccessConfig {
            tls: Some(tls_context(identity)),
            rules,
            loaded_at: now_micros(),
        }));
        self.shared.reloads.send_replace(());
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
    let scram = crate::authentication::scram_server(&identity.certificate_pem);
    TlsContext { acceptor: identity.server.clone(), scram }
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
        let is_proxy = shared.config.trusted_proxies.iter().any(|one| one.contains(address.ip()));
        // Like loopback, a proxy has no limit of its own. Its clients count once they are known.
        let counted = if is_proxy { Ipv4Addr::LOCALHOST.into() } else { address.ip() };
        let Some(login_slot) = shared.admission.admit_connection(counted) else {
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
        let origin = if is_proxy { Origin::Proxy } else { Origin::Client };
        let info = ConnectionInfo { address, local_address, reads_only, origin };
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
    origin: Origin,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Origin {
    Client,
    /// A trusted proxy, which may name its client.
    Proxy,
    /// A proxy that relays a client from an unknown address. The proxy's own address does not prove
    /// who the client is, so a `trust` rule asks for a password.
    UnknownClient,
    /// [`Gateway::connect_in_process`].
    InProcess,
}

/// Replaces a proxy's address with its client's, also in the count of unauthenticated connections.
/// Returns `None` if the connection must be closed.
async fn identify_client(
    shared: &Shared,
    peer: &mut PendingConnection,
    (info, login_slot): (ConnectionInfo, UnauthenticatedSlot),
) -> Option<(ConnectionInfo, UnauthenticatedSlot)> {
    let header = peer.proxy_header().await;
    let header = header.inspect_err(|error| tracing::debug!(proxy = %info.address, ?error)).ok()?;
    let is_trusted = info.origin == Origin::Proxy;
    let info = match header {
        Header::Absent => info,
        Header::UnknownClient => ConnectionInfo { origin: Origin::UnknownClient, ..info },
        Header::Local | Header::Client(_) if !is_trusted => {
            proxy_header::warn_of_untrusted_proxy();
            return None;
        }
        Header::Local => info,
        Header::Client(address) => ConnectionInfo { address, ..info },
    };
    if !is_trusted {
        return Some((info, login_slot));
    }
    drop(login_slot);
    Some((info, shared.admission.admit_connection(info.address.ip())?))
}

/// Runs one connection from accept to close.
async fn handle_connection(
    shared: Arc<Shared>,
    mut peer: PendingConnection,
    info: ConnectionInfo,
    login_slot: UnauthenticatedSlot,
) {
    let mut phase = shared.phase.subscribe();
    let deadline = Instant::now() + shared.config.authentication_deadline;
    let login = async {
        let (info, login_slot) = identify_client(&shared, &mut peer, (info, login_slot)).await?;
        let admitted = establish_session(&shared, peer, info).await;
        drop(login_slot);
        admitted
    };
    let admitted = tokio::select! {
        admitted = tokio::time::timeout_at(deadline, Box::pin(login)) => admitted,
        _ = phase.wait_for(|phase| *phase != Phase::Open) => return,
    };
    match admitted {
        Ok(Some((mut admitted, record))) => {
            // If a drain began during the login, it may have told all sessions to stop before this
            // one was registered. So tell this session to stop here.
            if *phase.borrow_and_update() != Phase::Open {
                admitted.session.handle.stop(StopReason::Drain);
            }
            let (login, handle) =
                (admitted.session.unconfirmed.take(), admitted.session.handle.clone());
            let chain = std::mem::take(&mut admitted.session.chain);
            let confirm = async {
                if let Some(login) = login {
                    login.confirm(&shared, &handle).await;
                }
                std::future::pending::<()>().await;
            };
            tokio::select! {
                () = confirm => {}
                () = expire(&record, &handle) => {}
                () = end_if_revoked(&shared, &chain, &handle) => {}
                () = serve_session(&shared, admitted) => {}
                _ = phase.wait_for(|phase| *phase == Phase::Closed) => {}
            }
            record.ended(shared.config.audit.as_deref());
        }
        Ok(None) => {}
        Err(_) => {
            metrics::counter!("quorate_authentication_failures_total", "reason" => "timeout")
                .increment(1);
            tracing::debug!(address = %info.address, "authentication timed out");
        }
    }
}

/// Asks the session to stop once it has reached its maximum age. Never resolves.
async fn expire(record: &LoginRecord, handle: &SessionHandle) {
    if let Some(age) = record.max_session_age {
        Box::pin(tokio::time::sleep(age)).await;
        handle.stop(StopReason::Expiry);
    }
    std::future::pending().await
}

/// Terminates the session once a certificate of its client's chain is revoked. Never resolves.
async fn end_if_revoked(shared: &Shared, chain: &[Vec<u8>], handle: &SessionHandle) {
    if !chain.is_empty() {
        let mut reloads = shared.reloads.subscribe();
        while !is_revoked(shared, chain) {
            Box::pin(reloads.changed()).await.expect("the gateway has the sender");
        }
        tracing::info!(pid = handle.process_id, "ending a session whose certificate is revoked");
        handle.stop(StopReason::Terminate);
    }
    std::future::pending().await
}

/// A session's entry in the cancel registry, and its place in the count against the connection
/// limits. Dropping this value releases both.
struct RegisteredSession {
    handle: SessionHandle,
    registry: Arc<CancelRegistry>,
    unconfirmed: Option<Box<Unconfirmed>>,
    /// The certificates that the client has sent, in DER.
    chain: Vec<Vec<u8>>,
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

fn now_micros() -> i64 {
    let unix = i64::try_from(machine_time().0 / 1_000).unwrap_or(i64::MAX);
    unix.saturating_sub(EPOCH_2000_MICROS)
}
