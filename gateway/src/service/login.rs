//! The startup phase of a connection: TLS, authentication, and the checks of the role and database.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::BytesMut;
use rand::TryRng;
use session::state::ServerInfo;
use session::{
    CancelKey, ClientConnection, DatabaseAccess, RoleCredentials, SessionHandle, SessionState,
    StopReason,
};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use types::{Severity, SqlError, sqlstate};

use super::{
    AccessConfig, Admitted, ConnectionInfo, Origin, RegisteredSession, Shared, now_micros,
};
use crate::admission::SessionSlot;
use crate::error::{ConnectionError, fatal};
use crate::hba::{AuthMethod, ClientCertificate, LoginAttempt};
use crate::login_record::LoginRecord;
use crate::negotiation::{ClientRequest, PendingConnection};
use crate::startup::Startup;
use crate::token_login::{self, TokenLogin};
use crate::unconfirmed_login::{self, Login};
use crate::{authentication, messages, socket_options};

/// The parameter by which drivers recognize a read-only session.
const STANDBY: &str = "in_hot_standby";
/// After a fatal error, input is discarded up to this size and for up to `LINGER`. Closing with
/// unread input would reset the connection, and the client could lose the error.
const LINGER_BYTES: usize = 64 << 10;
const LINGER: Duration = Duration::from_secs(1);

/// A login that was accepted while the node's roles and access rules may have been out of date.
pub(super) struct Unconfirmed {
    login: Login,
    access: Arc<AccessConfig>,
}

impl Unconfirmed {
    /// Waits until the node has caught up, and terminates the session if its credentials or the
    /// rules have changed.
    pub(super) async fn confirm(&self, shared: &Shared, session: &SessionHandle) {
        self.login.confirm(&*shared.directory, session).await;
        let has_same_rules =
            shared.access.load().rules.canonical() == self.access.rules.canonical();
        if !has_same_rules {
            session.stop(StopReason::Terminate);
        }
    }
}

pub(super) fn is_revoked(shared: &Shared, chain: &[Vec<u8>]) -> bool {
    let is_revoked = shared.config.is_revoked.as_ref();
    is_revoked.is_some_and(|is_revoked| chain.iter().any(|der| is_revoked(der)))
}

/// Runs the startup phase. Returns `None` if the connection was rejected or was a CancelRequest.
pub(super) async fn establish_session(
    shared: &Shared,
    mut peer: PendingConnection,
    info: ConnectionInfo,
) -> Option<(Admitted, LoginRecord)> {
    let (mut output, mut record) = (BytesMut::new(), LoginRecord::new(info.address));
    match negotiate_and_log_in(shared, &mut peer, info, &mut output, &mut record).await {
        Ok(Some((state, session))) => {
            let mut connection =
                Box::new(ClientConnection::new(peer.into_stream()?, BytesMut::new()));
            connection.output = output;
            connection.use_keepalive_setter(socket_options::set_keepalive);
            Some((Admitted { connection, state, session }, record))
        }
        Ok(None) => None,
        Err(ended) => {
            if let ConnectionError::Fatal(error) = &ended {
                record.refused(shared.config.audit.as_deref(), error);
            }
            reject(&mut peer, (info.address, record.reason), output, ended).await;
            None
        }
    }
}

/// Logs the error, sends it to the client if it is `Fatal`, and shuts the connection down.
async fn reject(
    peer: &mut PendingConnection,
    (address, cause): (SocketAddr, Option<String>),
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
    tracing::info!(%address, sqlstate = error.sqlstate(), cause, "connection rejected");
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
    record: &mut LoginRecord,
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
    record.actor.user = Some(startup.user.clone());
    peer.check_present()?;
    let is_current = shared.directory.catch_up().await;
    peer.check_present()?;
    // Catching up may have brought newer rules and revocations than the handshake had.
    let access = shared.access.load_full();
    let chain = peer.tls.as_mut().map(|tls| std::mem::take(&mut tls.chain)).unwrap_or_default();
    if is_revoked(shared, &chain) {
        let message = "the client certificate has been revoked";
        return Err(fatal(sqlstate::INVALID_AUTHORIZATION_SPECIFICATION, message).into());
    }
    match log_in(shared, &access, peer, info, &startup, output, record).await {
        Ok((state, mut session, role)) => {
            session.chain = chain;
            if !is_current {
                let (user, database) = (state.session_user.clone(), state.database.clone());
                let login = Login { user, database, role };
                session.unconfirmed = Some(Box::new(Unconfirmed { login, access }));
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
    record: &mut LoginRecord,
) -> Result<(Box<SessionState>, RegisteredSession, RoleCredentials), ConnectionError> {
    let now = now_micros();
    let role = shared.directory.role(&startup.user).await?;
    let database = database_name(shared, startup, role.as_ref()).await?;
    record.actor.database = Some(database.clone());
    if !shared.config.insecure {
        let attempt = LoginAttempt {
            address: info.address.ip(),
            database: &database,
            user: &startup.user,
            member_of: role.as_ref().map_or(&[], |role| &role.member_of),
        };
        let client = (&mut *peer, info.origin);
        authenticate(shared, access, client, (attempt, role.as_ref()), output, record).await?;
    }
    // The rate applies after authentication, so that it neither locks out superusers nor reveals
    // which roles they are.
    if !role.as_ref().is_some_and(|role| role.superuser) {
        shared.admission.check_rate()?;
    }
    // An unknown role gets here only if no password was required. SCRAM runs against a mock
    // verifier, which no password matches.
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
    state.identity.clone_from(&record.actor.identity);
    let encryption = peer.tls.take().filter(|_| info.origin != Origin::InProcess);
    state.tls = encryption.map(|encryption| encryption.name);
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
    record.actor.pid = Some(process_id);
    let application = state.settings.get("application_name").map(String::as_str);
    record.accepted(shared.config.audit.as_deref(), application)?;
    shared.registry.logged_in(process_id, terms.oid);
    Ok((Box::new(state), session, role))
}

/// Runs the method of the matching rule, and notes the client's identity in `record`.
async fn authenticate(
    shared: &Shared,
    access: &AccessConfig,
    (peer, origin): (&mut PendingConnection, Origin),
    (attempt, role): (LoginAttempt<'_>, Option<&RoleCredentials>),
    output: &mut BytesMut,
    record: &mut LoginRecord,
) -> Result<(), ConnectionError> {
    let Some(encryption) = &peer.tls else {
        return Err(ConnectionError::Silent("authentication without TLS"));
    };
    let (rules, user) = (&access.rules, attempt.user);
    let (method, rule) = authentication::check_rules(rules, attempt, encryption)?;
    let needs_password = match origin {
        Origin::Client | Origin::Proxy => method == AuthMethod::Scram,
        // A certificate in the role's name proves who the client is, wherever it comes from.
        Origin::UnknownClient if rule.client_certificate == ClientCertificate::VerifyFull => {
            method == AuthMethod::Scram
        }
        Origin::UnknownClient => matches!(method, AuthMethod::Scram | AuthMethod::Trust),
        Origin::InProcess => true,
    };
    record.actor.identity = if let Some(token_rule) = &rule.token {
        let verifier = shared.config.tokens.as_deref();
        let map = rule.map.as_deref();
        let login = TokenLogin { verifier, rules, rule: token_rule, map, attempt };
        let uses_sasl = method == AuthMethod::OAuth && origin != Origin::InProcess;
        let verdict = match uses_sasl {
            true => login.by_sasl(peer.stream()?, output).await?,
            false => login.by_password(peer.stream()?, output).await?,
        };
        let subject = verdict.map_err(|reason| {
            record.reason = Some(reason);
            match uses_sasl {
                true => token_login::bearer_failed(user),
                false => token_login::password_token_failed(user),
            }
        })?;
        record.max_session_age = token_rule.max_session_age;
        Some(format!("{}:{subject}", rule.method))
    } else if needs_password {
        let mock = authentication::mock_verifier(&shared.mock_secret, user);
        let verifier = authentication::effective_verifier(role, mock, now_micros());
        let server = encryption.scram.clone();
        authentication::exchange(peer.stream()?, &server, verifier, user, output).await?;
        Some(format!("scram-sha-256:{user}"))
    } else {
        let name = encryption.client.iter().flatten().next().filter(|_| method == AuthMethod::Cert);
        name.map(|name| format!("cert:CN={name}"))
    };
    Ok(())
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
    rand::rngs::SysRng
        .try_fill_bytes(&mut key)
        .map_err(|_| fatal(sqlstate::INTERNAL_ERROR, "could not generate random cancel key"))?;
    // The loop tries more process ids than there can be sessions, so it finds a free one.
    for _ in 0..=shared.config.maximum_connections.saturating_mul(2) {
        let (ids, next) =
            (&shared.config.process_ids, shared.next_process_id.fetch_add(1, Ordering::Relaxed));
        let process_id = ids.start + next.rem_euclid(ids.end - ids.start);
        if let Some(handle) = shared.registry.register(process_id, CancelKey(key.clone())) {
            let registry = Arc::clone(&shared.registry);
            return Ok(RegisteredSession {
                handle,
                registry,
                unconfirmed: None,
                chain: Vec::new(),
                _slot: slot,
            });
        }
    }
    Err(fatal(sqlstate::TOO_MANY_CONNECTIONS, "sorry, too many clients already"))
}
