//! A query processor: serves sessions until it is drained.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use catalog::privileges::is_superuser;
use catalog::scope::role_name;
use pgwire::messages::startup::{BackendKeyData, SecretKey};
use protocol::journal::BoxFuture;
use session::state::ServerInfo;
use session::{ClientConnection, Served, SessionHandle, SessionStart, SessionState, StopReason};
use types::charset::Charset;
use types::{Severity, SqlError, SqlResult, sqlstate};

use crate::execution::identity::role_to_set;
use crate::execution::transaction_modes::note_requested_isolation;
use crate::governor::counted_map::CountedMap;
use crate::logical::slots::may_replicate;
use crate::protocol::run_session;
use crate::services::Services;
use crate::session::Session;
use crate::session::handover::restore_state;
use crate::session::output::{send_error, send_reports};
use crate::session::overload::{OverloadState, admit_login};
use crate::session::state_sync::StateReporter;
use crate::settings::Settings;
use crate::settings::role_limits::stored_defaults;
use crate::statements::function_requests::serve_function_request;
use crate::wire;

/// One query processor of the node.
pub struct Processor {
    services: Arc<Services>,
    draining: Arc<AtomicBool>,
    sessions: Arc<CountedMap<i32, SessionHandle>>,
}

/// Removes a session from the processor's list when dropped.
struct Registration(Arc<CountedMap<i32, SessionHandle>>, i32);

impl Drop for Registration {
    fn drop(&mut self) {
        self.0.held().remove(&self.1);
    }
}

impl Processor {
    pub fn new(services: Arc<Services>) -> Processor {
        Processor { services, draining: Arc::default(), sessions: Arc::default() }
    }

    pub fn services(&self) -> &Arc<Services> {
        &self.services
    }

    fn handles(&self) -> Vec<SessionHandle> {
        self.sessions.held().iter().map(|entry| entry.value().clone()).collect()
    }
}

impl session::ManagedProcessor for Processor {
    fn drain(&self) {
        // Set the flag before waking the sessions, so that each one either sees the flag or is
        // woken.
        self.draining.store(true, Ordering::SeqCst);
        for session in self.handles() {
            session.wake();
        }
    }

    fn sessions(&self) -> usize {
        self.sessions.held().len()
    }

    fn terminate(&self) {
        for session in self.handles() {
            session.stop(StopReason::Terminate);
        }
    }

    fn view(&self) -> session::ProcessorView {
        session::ProcessorView {
            pid: std::process::id(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
        }
    }

    /// A query processor inside the node has no process to end.
    fn retire(&self) {}

    /// Never resolves: the gateway reports the panics of a query processor inside the node.
    fn next_fault(&self) -> BoxFuture<session::ProcessorFault> {
        Box::pin(std::future::pending())
    }
}

impl session::QueryProcessor for Processor {
    fn serve(
        &self,
        connection: Box<ClientConnection>,
        state: Box<SessionState>,
        handle: SessionHandle,
        session_start: SessionStart,
    ) -> BoxFuture<Served> {
        let services = Arc::clone(&self.services);
        let draining = Arc::clone(&self.draining);
        self.sessions.held().insert(handle.process_id, handle.clone());
        let registration = Registration(Arc::clone(&self.sessions), handle.process_id);
        Box::pin(async move {
            let _registration = registration;
            serve(services, connection, state, handle, session_start, draining, None).await
        })
    }
}

/// The read-only settings that describe the gateway, such as its port and connection limits.
fn server_settings(server: ServerInfo) -> [(String, String); 6] {
    [
        ("port", server.address.port().to_string()),
        ("listen_addresses", server.address.ip().to_string()),
        ("ssl", if server.offers_tls { "on" } else { "off" }.to_owned()),
        ("max_connections", server.maximum_connections.to_string()),
        ("superuser_reserved_connections", server.reserved_connections.to_string()),
        ("authentication_timeout", server.authentication_timeout_seconds.to_string()),
    ]
    .map(|(name, value)| (name.to_owned(), value))
}

/// Applies the defaults from the configuration, `ALTER DATABASE … SET` and `ALTER ROLE … SET`, in
/// rising priority. The client's startup parameters override them all. Returns a warning for each
/// invalid default.
fn starting_settings(services: &Services, state: &mut SessionState) -> Vec<SqlError> {
    state.reset_settings.extend(state.server.into_iter().flat_map(server_settings));
    let Ok(catalog) = services.latest_shared_catalog() else { return Vec::new() };
    let database = catalog.database_by_name(&state.database);
    let role = catalog.role(state.session_user_oid);
    let stored = stored_defaults(database.map(Arc::as_ref), role.map(Arc::as_ref));
    let mut warnings = Vec::new();
    let mut starting = std::collections::BTreeMap::new();
    for (name, value) in services.config.settings.iter().chain(stored) {
        // Validate the setting as if the user were a superuser, because privileges were checked
        // when the default was stored. The exception is the `role` setting: the session user must
        // be allowed to switch to that role.
        let checked = Settings::check_initial(name, value, true).and_then(|(name, value)| {
            if name == "role" {
                role_to_set(&catalog, state.session_user_oid, &value)?;
            }
            Ok((name, value))
        });
        match checked {
            Ok((name, value)) => drop(starting.insert(name, value)),
            Err(error) => warnings.push(error.severity(Severity::Warning)),
        }
    }
    for (name, value) in starting {
        state.reset_settings.entry(name).or_insert(value);
    }
    warnings
}

/// Switches a new session to the role named by its startup parameters or defaults.
fn assume_starting_role(services: &Services, state: &mut SessionState) -> SqlResult<()> {
    let Some(wanted) = state.reset_settings.get("role") else { return Ok(()) };
    let catalog = services.latest_shared_catalog()?;
    let role = role_to_set(&catalog, state.session_user_oid, wanted)?;
    (state.current_user_oid, state.current_user) = (role, role_name(&catalog, role));
    let superuser = if is_superuser(&catalog, role) { "on" } else { "off" };
    state.settings.insert("is_superuser".to_owned(), superuser.to_owned());
    Ok(())
}

/// A replication connection needs a role with the REPLICATION attribute.
fn check_replication(services: &Services, state: &SessionState) -> SqlResult<()> {
    if !state.is_replication
        || may_replicate(&*services.latest_shared_catalog()?, state.session_user_oid)
    {
        return Ok(());
    }
    Err(SqlError::new(sqlstate::INSUFFICIENT_PRIVILEGE, "permission denied to start WAL sender")
        .detail("Only roles with the REPLICATION attribute may start a WAL sender process."))
}

/// Whether the client has closed the connection without a message, as after a long wait for its login.
fn has_left(connection: &mut ClientConnection) -> bool {
    connection.unread() == 0
        && matches!(
            futures::FutureExt::now_or_never(connection.read_more()),
            Some(Ok(false) | Err(_))
        )
}

pub async fn serve(
    services: Arc<Services>,
    mut connection: Box<ClientConnection>,
    state: Box<SessionState>,
    handle: SessionHandle,
    session_start: SessionStart,
    draining: Arc<AtomicBool>,
    reporter: Option<StateReporter>,
) -> Served {
    let superuser = services
        .latest_shared_catalog()
        .ok()
        .and_then(|catalog| catalog.role(state.session_user_oid).map(|role| role.superuser))
        .unwrap_or(false);
    let mut admitted = None;
    if session_start == SessionStart::NewSession {
        if has_left(&mut connection) {
            connection.close().await;
            return Served::Closed;
        }
        if !superuser {
            match Box::pin(admit_login(&services, &state, &handle, &mut connection)).await {
                Ok(first) => admitted = first,
                Err(error) => {
                    let error = error.severity(Severity::Fatal);
                    wire::error(&mut connection.output, &error, "", Charset::UTF8);
                    connection.close().await;
                    return Served::Closed;
                }
            }
        }
        // An earlier session with this process id may have ended without cleanup.
        services.session_ended(handle.process_id);
    }
    let overload = OverloadState::of_client(&state, admitted);
    let mut state = state;
    let (warnings, role_error) = match session_start {
        SessionStart::NewSession => (
            starting_settings(&services, &mut state),
            check_replication(&services, &state)
                .and_then(|()| assume_starting_role(&services, &mut state))
                .err(),
        ),
        SessionStart::Resumed => (Vec::new(), None),
    };
    let mut session = Session::new(
        services,
        state,
        handle,
        connection,
        superuser,
        reporter,
        serve_function_request,
    );
    session.overload = overload;
    match (session_start, role_error) {
        (_, Some(error)) => send_error(&mut session, &error.severity(Severity::Fatal), ""),
        (SessionStart::NewSession, None) => {
            send_startup_messages(&mut session, warnings);
        }
        (SessionStart::Resumed, None) => {
            session.cell.assume_reported();
            restore_state(&mut session);
        }
    }
    let governor = session.governor.clone();
    governor.govern(std::pin::pin!(run_session(session, &draining))).await
}

/// Sends the messages that follow authentication, up to the first ReadyForQuery.
fn send_startup_messages(session: &mut Session, warnings: Vec<SqlError>) {
    session.live.counters().add(crate::statistics::database::Counter::Sessions, 1);
    send_reports(session);
    for warning in warnings {
        session.cell.notice(warning);
    }
    // Until now, the session's own values are those of the startup message.
    for (name, value) in session.cell.with_settings(|settings| settings.values().clone()) {
        note_requested_isolation(&session.cell, &name, &value);
    }
    session.client.send_notices();
    let key = &session.client.handle().key().0;
    let secret = match <[u8; 4]>::try_from(key.as_slice()) {
        Ok(four) => SecretKey::I32(i32::from_be_bytes(four)),
        Err(_) => SecretKey::Bytes(key.clone().into()),
    };
    let key_data = BackendKeyData::new(session.process_id(), secret);
    wire::put(session.client.output(), &key_data);
    session.client.send_ready(session.block.status());
}
