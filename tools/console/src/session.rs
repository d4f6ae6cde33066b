//! One signed-in browser tab and its two SQL connections.
//!
//! The [editor](crate::editor)'s connection holds the user's transaction and settings. The
//! *monitor* connection runs the queries behind the console's other pages, so that those pages work
//! while the user's statement runs. Each connection is opened when first needed, with the password
//! given at sign-in.
//!
//! Each request first [confirms](Session::confirm) that the sign-in would still succeed. A login
//! for each request would fill the audit log, so the session compares the [`LoginState`] with the
//! one of its last login:
//!
//! | what differs | result |
//! | --- | --- |
//! | the role: it is gone, is another one, has a new password or may not log in | the sign-in ends |
//! | the token is no longer valid | the sign-in ends |
//! | the conditions: access rules, memberships, the password's expiry | the gateway decides, in a new login |

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use pg_client::CancelKey;
use serde::Serialize;
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout};

use crate::editor::Editor;
use crate::error::ApiError;
use crate::host::{Credentials, Host, LoginState};
use crate::sql::{self, Connection, Outcome, Table, views};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(15);
/// The time limit for one of the console's own queries. It is longer than a connection attempt plus
/// the `statement_timeout` that these queries run with.
const MONITOR_TIMEOUT: Duration = Duration::from_secs(30);
/// How long the connection for the console's own queries may stay unused. It is then closed, so
/// that it does not block DROP DATABASE.
const MONITOR_IDLE_TIMEOUT: Duration = Duration::from_secs(10);
/// The SQLSTATEs with which the gateway refuses a client that it has already authenticated: the
/// database is missing, closed or not granted, or a limit on connections is reached.
const AUTHENTICATED: [&str; 5] = ["3D000", "55000", "42501", "53300", "53400"];

/// The node and the database on which the console runs a statement.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Target {
    pub node: u32,
    pub database: String,
}

/// Opens SQL connections as the role that has signed in.
pub struct Login {
    host: Arc<dyn Host>,
    credentials: Credentials,
}

impl Login {
    pub async fn connect(
        &self,
        target: &Target,
        settings: &[(&str, &str)],
    ) -> Result<Connection, ApiError> {
        let Credentials { user, password, browser, .. } = &self.credentials;
        let password = password.as_deref();
        let login = sql::Login { user, password, database: &target.database, settings };
        let connect = async {
            Connection::open(self.host.connect(target.node, *browser).await?, &login).await
        };
        Ok(timeout(CONNECT_TIMEOUT, connect).await.map_err(|_| no_answer(target))??)
    }

    pub async fn cancel(&self, target: &Target, key: &CancelKey) -> std::io::Result<()> {
        let stream = self.host.connect(target.node, self.credentials.browser).await?;
        pg_client::cancel(stream, key).await
    }

    /// The database of the sign-in, on the preferred node.
    fn home(&self) -> Result<Target, ApiError> {
        let node = self.host.sql_nodes().first().copied().ok_or_else(ApiError::no_sql)?;
        Ok(Target { node, database: self.credentials.database.clone() })
    }

    async fn state(&self) -> Result<Option<LoginState>, ApiError> {
        let state = self.host.login_state(&self.credentials).await;
        state.map_err(|reason| ApiError::Unavailable(format!("could not check the role: {reason}")))
    }
}

struct Monitor {
    target: Target,
    connection: Connection,
    /// The conditions of [`Session::accepted`] when the connection was opened.
    conditions: Option<u64>,
    used: Instant,
}

pub struct Session {
    pub login: Login,
    pub editor: Editor,
    /// The state under which the gateway has last accepted the credentials.
    accepted: parking_lot::Mutex<Option<LoginState>>,
    /// Whether the role was a superuser at sign-in. The role is not checked again, because this
    /// flag only unlocks the demo's controls, which must work even while no node serves SQL.
    is_superuser: bool,
    monitor: Mutex<Option<Monitor>>,
}

impl Session {
    pub fn new(host: Arc<dyn Host>, credentials: Credentials) -> Session {
        Session {
            login: Login { host, credentials },
            editor: Editor::default(),
            accepted: parking_lot::Mutex::default(),
            is_superuser: false,
            monitor: Mutex::default(),
        }
    }

    /// Logs in once. Returns the process id of the SQL session.
    pub async fn log_in(&mut self) -> Result<u32, ApiError> {
        let monitor = self.open_monitor(&self.login.home()?).await?;
        self.is_superuser = monitor.connection.is_superuser();
        let process_id = monitor.connection.cancel_key().process_id;
        *self.monitor.get_mut() = Some(monitor);
        Ok(process_id)
    }

    /// Logs in, for a session that will be confirmed later.
    pub async fn sign_in(&mut self) -> Result<(), ApiError> {
        // The state is read before and after the login, so that a change during it is noticed.
        let state = self.login.state().await?;
        *self.accepted.get_mut() = state;
        self.log_in().await?;
        self.confirm().await
    }

    /// Fails with [`ApiError::SessionEnded`] or [`ApiError::Login`] if the sign-in must end, and
    /// with another error if that cannot be decided now.
    pub async fn confirm(&self) -> Result<(), ApiError> {
        let Some(state) = self.login.state().await? else { return Ok(()) };
        let accepted = *self.accepted.lock();
        if state.role.is_none() || accepted.is_some_and(|accepted| accepted.role != state.role) {
            let reason = "the role has a new password, may not log in, or was dropped or renamed";
            return Err(ApiError::SessionEnded(reason.to_owned()));
        }
        if accepted.is_some_and(|accepted| accepted.has_valid_token) && !state.has_valid_token {
            let reason = "the token has expired, or is no longer accepted";
            return Err(ApiError::SessionEnded(reason.to_owned()));
        }
        if accepted == Some(state) {
            return Ok(());
        }
        // Access rules can differ between databases.
        let home = self.login.home()?;
        let mut targets = self.editor.targets();
        targets.retain(|target| target.database != home.database);
        targets.push(home);
        for target in targets {
            match self.login.connect(&target, &[]).await {
                Ok(_) => {}
                Err(ApiError::Sql(error)) if AUTHENTICATED.contains(&error.code.as_str()) => {}
                Err(error) => return Err(error),
            }
        }
        *self.accepted.lock() = Some(state);
        Ok(())
    }

    pub fn user(&self) -> &str {
        &self.login.credentials.user
    }

    pub fn browser(&self) -> SocketAddr {
        self.login.credentials.browser
    }

    pub fn is_superuser(&self) -> bool {
        self.is_superuser
    }

    fn conditions(&self) -> Option<u64> {
        self.accepted.lock().map(|state| state.conditions)
    }

    async fn open_monitor(&self, target: &Target) -> Result<Monitor, ApiError> {
        let conditions = self.conditions();
        let connection = self.login.connect(target, views::SETTINGS).await?;
        Ok(Monitor { target: target.clone(), connection, conditions, used: Instant::now() })
    }

    /// Runs one of the console's own statements.
    pub async fn query(
        &self,
        target: &Target,
        sql: &str,
        parameters: &[String],
    ) -> Result<Table, ApiError> {
        let query = async {
            let mut slot = self.monitor.lock().await;
            // Take the cached connection out of `slot`, and put it back only after a complete
            // response. If this future is dropped in between, the connection is dropped too, so a
            // half-read response is never reused.
            slot.take_if(|kept| {
                kept.target != *target
                    || kept.conditions != self.conditions()
                    || kept.connection.is_closed()
            });
            let mut monitor = match slot.take() {
                Some(monitor) => monitor,
                None => self.open_monitor(target).await?,
            };
            let mut outcome = Outcome::default();
            monitor.connection.run_statement(sql, parameters, &mut outcome).await?;
            *slot = Some(Monitor { used: Instant::now(), ..monitor });
            match outcome.error {
                Some(error) => Err(ApiError::Sql(error)),
                None => Ok(outcome.results.pop().unwrap_or_default()),
            }
        };
        timeout(MONITOR_TIMEOUT, query).await.map_err(|_| no_answer(target))?
    }

    pub fn close_idle_monitor(&self) {
        if let Ok(mut slot) = self.monitor.try_lock() {
            slot.take_if(|monitor| monitor.used.elapsed() >= MONITOR_IDLE_TIMEOUT);
        }
    }
}

fn no_answer(target: &Target) -> ApiError {
    ApiError::Unavailable(format!("node {} did not answer in time", target.node))
}
