//! One signed-in browser tab and its two SQL connections.
//!
//! The *editor* connection holds the user's transaction and settings. The *monitor* connection runs
//! the queries behind the console's other pages, so that those pages work while the user's
//! statement runs. Each connection is opened when first needed, with the password given at sign-in,
//! so the server authenticates the role again each time.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use pg_client::CancelKey;
use serde::Deserialize;
use tokio::sync::{Mutex, Notify};
use tokio::time::{Instant, timeout};

use crate::error::ApiError;
use crate::host::Host;
use crate::sql::{Connection, Login, Outcome, ServerMessage, Table, views};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(15);
/// The time limit for one of the console's own queries. It is longer than a connection attempt plus
/// the `statement_timeout` that these queries run with.
const MONITOR_TIMEOUT: Duration = Duration::from_secs(30);
/// How long the connection for the console's own queries may stay unused. It is then closed, so
/// that it does not block DROP DATABASE.
const MONITOR_IDLE_TIMEOUT: Duration = Duration::from_secs(10);
/// The interval at which a cancel request is repeated. Repeating is necessary because a request
/// that arrives between two statements has no effect.
const CANCEL_INTERVAL: Duration = Duration::from_secs(1);
/// After this many cancel requests without effect, the connection is dropped.
const CANCEL_ATTEMPTS: u32 = 10;

/// The node and the database on which the console runs a statement.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Target {
    pub node: u32,
    pub database: String,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Mode {
    #[default]
    Run,
    Explain,
    Analyze,
}

pub struct Credentials {
    pub user: String,
    /// The role's password, or a token. `None` if the node runs with `--insecure`.
    pub password: Option<String>,
    pub browser: SocketAddr,
}

struct Open {
    target: Target,
    connection: Connection,
    used: Instant,
}

pub struct Session {
    host: Arc<dyn Host>,
    credentials: Credentials,
    /// Whether the role was a superuser at sign-in. The role is not checked again, because this
    /// flag only unlocks the demo's controls, which must work even while no node serves SQL.
    is_superuser: bool,
    monitor: Mutex<Option<Open>>,
    editor: Mutex<Option<Open>>,
    cancel: Notify,
}

impl Session {
    pub fn new(host: Arc<dyn Host>, credentials: Credentials) -> Session {
        let (monitor, editor) = (Mutex::default(), Mutex::default());
        Session { host, credentials, is_superuser: false, monitor, editor, cancel: Notify::new() }
    }

    /// Returns the process id of the SQL session.
    pub async fn log_in(&mut self, target: &Target) -> Result<u32, ApiError> {
        let open = self.connect(target, views::SETTINGS).await?;
        self.is_superuser = open.connection.is_superuser();
        let process_id = open.connection.cancel_key().process_id;
        *self.monitor.get_mut() = Some(open);
        Ok(process_id)
    }

    pub fn user(&self) -> &str {
        &self.credentials.user
    }

    pub fn browser(&self) -> SocketAddr {
        self.credentials.browser
    }

    pub fn is_superuser(&self) -> bool {
        self.is_superuser
    }

    async fn connect(&self, target: &Target, settings: &[(&str, &str)]) -> Result<Open, ApiError> {
        let Credentials { user, password, browser } = &self.credentials;
        let login =
            Login { user, password: password.as_deref(), database: &target.database, settings };
        let connect = async {
            Connection::open(self.host.connect(target.node, *browser).await?, &login).await
        };
        let connection =
            timeout(CONNECT_TIMEOUT, connect).await.map_err(|_| no_answer(target))??;
        Ok(Open { target: target.clone(), connection, used: Instant::now() })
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
            let kept = slot.take().filter(|open| open.target == *target);
            let kept = kept.and_then(|mut open| (!open.connection.is_closed()).then_some(open));
            let mut open = match kept {
                Some(open) => open,
                None => self.connect(target, views::SETTINGS).await?,
            };
            let mut outcome = open.connection.run_statement(sql, parameters).await?;
            *slot = Some(Open { used: Instant::now(), ..open });
            match outcome.error {
                Some(error) => Err(ApiError::Sql(error)),
                None => Ok(outcome.results.pop().unwrap_or_default()),
            }
        };
        timeout(MONITOR_TIMEOUT, query).await.map_err(|_| no_answer(target))?
    }

    pub fn close_idle_monitor(&self) {
        if let Ok(mut slot) = self.monitor.try_lock() {
            slot.take_if(|open| open.used.elapsed() >= MONITOR_IDLE_TIMEOUT);
        }
    }

    /// Runs the SQL that the user entered, and never retries it. It is cancelled by
    /// [`Session::cancel`], or when `abandoned` resolves.
    pub async fn execute(
        &self,
        target: &Target,
        sql: &str,
        mode: Mode,
        abandoned: impl Future<Output = ()>,
    ) -> Result<Outcome, ApiError> {
        let cancelled = self.cancel.notified();
        let busy = |_| ApiError::Conflict("a statement is already running".to_owned());
        let mut slot = self.editor.try_lock().map_err(busy)?;
        let (mut open, notice) = self.take_editor(&mut slot, target).await?;
        let key = open.connection.cancel_key();
        let cancel = async {
            tokio::select! {
                () = cancelled => {}
                () = abandoned => {}
            }
            self.send_cancels(target, key).await;
        };
        let answered = tokio::select! {
            answered = run(&mut open.connection, sql, mode) => answered,
            () = cancel => Err(pg_client::Error::Protocol("the statement could not be cancelled")),
        };
        let mut outcome = answered.map_err(|error| {
            ApiError::Unavailable(format!(
                "the SQL session ended: {error}. The statement may or may not have taken effect."
            ))
        })?;
        outcome.notices.splice(..0, notice);
        *slot = Some(open);
        Ok(outcome)
    }

    /// Takes the SQL editor's connection out of `slot`. If the connection is closed or does not
    /// match `target`, opens a new one and returns a notice for the user. If the old connection had
    /// an open transaction, the call fails instead, so that a statement meant for that transaction
    /// never runs outside it.
    async fn take_editor(
        &self,
        slot: &mut Option<Open>,
        target: &Target,
    ) -> Result<(Open, Option<ServerMessage>), ApiError> {
        let Some(mut open) = slot.take() else {
            return Ok((self.connect(target, &[]).await?, None));
        };
        let is_idle = open.connection.is_idle();
        match (open.connection.is_closed(), open.target == *target, is_idle) {
            (false, true, _) => Ok((open, None)),
            (_, _, true) => {
                let text =
                    "this is a new SQL session; earlier settings and temporary tables are gone";
                Ok((self.connect(target, &[]).await?, Some(ServerMessage::new("NOTICE", text))))
            }
            (true, _, false) => Err(ApiError::Unavailable(
                "the SQL session ended and its transaction was rolled back; nothing was run"
                    .to_owned(),
            )),
            (false, false, false) => {
                let Target { node, database } = &slot.insert(open).target;
                Err(ApiError::Conflict(format!(
                    "a transaction is open in database \"{database}\" on node {node}; end it first"
                )))
            }
        }
    }

    async fn send_cancels(&self, target: &Target, key: CancelKey) {
        for _ in 0..CANCEL_ATTEMPTS {
            let next = Instant::now() + CANCEL_INTERVAL;
            let send = async {
                pg_client::cancel(self.host.connect(target.node, self.browser()).await?, &key).await
            };
            if let Ok(Err(error)) = tokio::time::timeout_at(next, send).await {
                tracing::debug!(%error, "could not cancel a console statement");
            }
            tokio::time::sleep_until(next).await;
        }
    }

    /// Cancels the editor's running statement, if there is one.
    pub fn cancel(&self) {
        self.cancel.notify_waiters();
    }
}

/// Runs or explains `sql`. EXPLAIN is sent with the extended protocol, so that a second statement
/// in the text is rejected instead of executed.
async fn run(
    connection: &mut Connection,
    sql: &str,
    mode: Mode,
) -> Result<Outcome, pg_client::Error> {
    let prefix = match mode {
        Mode::Run => return connection.run_script(sql).await,
        Mode::Explain => "EXPLAIN (FORMAT JSON) ",
        Mode::Analyze => "EXPLAIN (ANALYZE, FORMAT JSON) ",
    };
    let mut outcome = connection.run_statement(&format!("{prefix}{sql}"), &[]).await?;
    if let Some(error) = &mut outcome.error {
        error.position = error.position.and_then(|at| at.checked_sub(prefix.len() as u32));
    }
    Ok(outcome)
}

fn no_answer(target: &Target) -> ApiError {
    ApiError::Unavailable(format!("node {} did not answer in time", target.node))
}
