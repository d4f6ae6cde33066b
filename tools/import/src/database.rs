//! Sessions on the source and the target.
//!
//! A session is used again only after [`Session::release`]. Any other session is closed when it is
//! dropped, which rolls back its transaction, so an error or a cancelled future needs no cleanup.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};
use shell::connection::{self, ConnectOptions};
use tokio_postgres::error::{DbError, SqlState};
use tokio_postgres::{Client, SimpleQueryMessage};

use crate::error::Error;
use crate::report::Report;

/// Overrides the defaults of roles and databases that could change the text of values, hide rows,
/// redirect names or end a long statement.
const SETTINGS: &str = "\
    SET search_path = ''; SET standard_conforming_strings = on; SET row_security = off;
    SET statement_timeout = 0; SET lock_timeout = 0; SET idle_in_transaction_session_timeout = 0;
    SET default_transaction_read_only = off; SET default_transaction_isolation = 'read committed';
    SET DateStyle = ISO; SET IntervalStyle = postgres; SET TimeZone = UTC; SET bytea_output = hex;
    SET extra_float_digits = 3; SET lc_monetary = 'C'; SET array_nulls = on; SET xmloption = content;
    SET quote_all_identifiers = off; SET check_function_bodies = off; SET synchronous_commit = on;
    SELECT set_config(name, '0', false) FROM pg_settings
    WHERE name IN ('idle_session_timeout', 'transaction_timeout')";
/// With constraint exclusion, PostgreSQL's planner would call the functions of a table's checks.
const SOURCE_SETTINGS: &str = "SET constraint_exclusion = off";
const TARGET_SETTINGS: &str = "SET role = none; SET quorate.max_staleness = 0";
/// Keeps the functions in the imported definitions from running as the target's superuser.
const RUN_AS_OWNER: &str = "SELECT set_config(name, 'on', false) FROM pg_settings
    WHERE name = 'quorate.run_as_owner' AND current_setting('is_superuser')::bool";

/// While a statement runs, a second connection checks this often that its server still answers.
const PROBE_INTERVAL: Duration = Duration::from_secs(5);
/// How long a new session may take to apply its settings.
const SETUP_TIMEOUT: Duration = Duration::from_secs(20);
/// Other sessions queue behind a waiting lock, so a request waits only a little longer than
/// PostgreSQL takes to cancel an autovacuum.
pub const LOCK_TIMEOUT: Duration = Duration::from_millis(1_500);
const BACKOFF_FACTOR: u32 = 4;
const MAX_BACKOFF: Duration = Duration::from_secs(20);
const FIRST_RETRY_DELAY: Duration = Duration::from_millis(20);
const MAX_RETRY_DELAY: Duration = Duration::from_secs(1);
/// An operation is tried at least this often, however long its attempts take.
const MIN_ATTEMPTS: u32 = 4;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Side {
    Source,
    Target,
}

impl Side {
    pub fn other(self) -> Side {
        match self {
            Side::Source => Side::Target,
            Side::Target => Side::Source,
        }
    }
}

impl fmt::Display for Side {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Side::Source => "source",
            Side::Target => "target",
        })
    }
}

pub struct Database<'a> {
    pub side: Side,
    options: ConnectOptions,
    /// The same options as libpq's parameters. They always include `dbname`.
    parameters: BTreeMap<&'static str, String>,
    timeout: Duration,
    report: &'a Report,
    /// The index of the host that the next connection tries first.
    first_host: Cell<usize>,
    idle: RefCell<Vec<connection::Session>>,
    /// The server's latest warning.
    warning: Arc<Mutex<Option<String>>>,
}

impl<'a> Database<'a> {
    pub fn new(
        side: Side,
        mut options: ConnectOptions,
        timeout: Duration,
        report: &'a Report,
    ) -> Result<Database<'a>, Error> {
        options.application_name = Some("quorate import".to_owned());
        let parameters =
            options.libpq_parameters().map_err(|error| Error::of_connection(side, error))?;
        let (first_host, idle, warning) = Default::default();
        Ok(Database { side, options, parameters, timeout, report, first_host, idle, warning })
    }

    /// Another database of the same servers.
    pub fn sibling(&self, name: &str) -> Result<Database<'a>, Error> {
        let options = ConnectOptions { database: Some(name.to_owned()), ..self.options.clone() };
        let sibling = Database::new(self.side, options, self.timeout, self.report)?;
        sibling.first_host.set(self.first_host.get());
        Ok(sibling)
    }

    pub fn name(&self) -> &str {
        &self.parameters["dbname"]
    }

    pub fn password(&self) -> Option<&str> {
        self.parameters.get("password").map(String::as_str)
    }

    /// A libpq connection string without the password.
    pub fn public_conninfo(&self) -> String {
        conninfo(self.parameters.iter().filter(|(name, _)| **name != "password"))
    }

    /// A libpq connection string with the password.
    pub fn secret_conninfo(&self) -> String {
        conninfo(self.parameters.iter())
    }

    /// Tries each host once, so that a wrong address fails at once. Returns whether the database
    /// exists.
    pub async fn exists(&self) -> Result<bool, Error> {
        let mut others = self.addresses().count() - 1;
        loop {
            match self.session().await {
                Ok(session) => {
                    session.release();
                    return Ok(true);
                }
                Err(Error::NoDatabase(_)) => return Ok(false),
                Err(Error::Unavailable(_)) if others > 0 => others -= 1,
                Err(error) => return Err(error),
            }
        }
    }

    fn addresses(&self) -> impl Iterator<Item = String> {
        let (hosts, ports) = (&self.parameters["host"], &self.parameters["port"]);
        hosts.split(',').zip(ports.split(',')).map(|(host, port)| format!("{host}:{port}"))
    }

    fn host_index(&self, address: &str) -> usize {
        self.addresses().position(|known| known == address).unwrap_or(0)
    }

    pub async fn session(&self) -> Result<Session<'_>, Error> {
        while let Some(inner) = self.take_idle() {
            if !inner.client.is_closed() {
                return Ok(Session { database: self, inner });
            }
        }
        self.new_session().await
    }

    /// A session that has not been used before.
    pub async fn new_session(&self) -> Result<Session<'_>, Error> {
        let warning = Arc::clone(&self.warning);
        let notice = move |notice: DbError| {
            if *notice.code() == SqlState::WARNING {
                *warning.lock().expect("no holder panics") = Some(notice.message().to_owned());
            }
        };
        let opened = Box::pin(connection::open(&self.options, self.first_host.get(), notice)).await;
        let inner = opened.map_err(|error| {
            self.first_host.set(self.first_host.get() + 1);
            Error::of_connection(self.side, error)
        })?;
        self.first_host.set(self.host_index(&inner.address));
        let session = Session { database: self, inner };
        let settings = match self.side {
            Side::Source => format!("{SETTINGS}; {SOURCE_SETTINGS}"),
            Side::Target => format!("{TARGET_SETTINGS}; {SETTINGS}; {RUN_AS_OWNER}"),
        };
        let set = tokio::time::timeout(SETUP_TIMEOUT, session.execute(&settings)).await;
        set.unwrap_or_else(|_| Err(session.silent()))?;
        Ok(session)
    }

    /// The server's latest warning since the last call.
    pub fn take_warning(&self) -> Option<String> {
        self.warning.lock().expect("no holder panics").take()
    }

    fn take_idle(&self) -> Option<connection::Session> {
        self.idle.borrow_mut().pop()
    }

    /// Repeats `attempt` while it fails with [`Error::Unavailable`], up to the timeout.
    pub async fn retry<T>(
        &self,
        mut attempt: impl AsyncFnMut() -> Result<T, Error>,
    ) -> Result<T, Error> {
        let (mut first_failure, mut attempts, mut delay) = (None, 0, FIRST_RETRY_DELAY);
        loop {
            let reason = match Box::pin(attempt()).await {
                Err(Error::Unavailable(reason)) => reason,
                outcome => return outcome,
            };
            attempts += 1;
            let failing = first_failure.get_or_insert_with(Instant::now).elapsed();
            if attempts >= MIN_ATTEMPTS && failing >= self.timeout {
                return Err(Error::Unavailable(reason));
            }
            self.report.progress(&format!("trying again after: {reason}"));
            tokio::time::sleep(delay).await;
            delay = (delay * 2).min(MAX_RETRY_DELAY);
        }
    }

    /// Like [`Session::rows`], with retries. It must be safe to run `sql` more than once.
    pub async fn rows<const N: usize>(&self, sql: &str) -> Result<Vec<[String; N]>, Error> {
        self.retry(async || {
            let session = self.session().await?;
            let rows = session.rows(sql).await?;
            session.release();
            Ok(rows)
        })
        .await
    }

    /// The first row; empty strings if there is none.
    pub async fn row<const N: usize>(&self, sql: &str) -> Result<[String; N], Error> {
        let first = self.rows(sql).await?.into_iter().next();
        Ok(first.unwrap_or_else(|| std::array::from_fn(|_| String::new())))
    }

    /// Whether the query has a row.
    pub async fn any(&self, query: &str) -> Result<bool, Error> {
        Ok(self.row(&format!("SELECT EXISTS ({query})")).await? == ["t"])
    }

    pub async fn execute(&self, sql: &str) -> Result<(), Error> {
        self.rows::<0>(sql).await.map(drop)
    }

    /// Like [`Session::transaction`], with retries. It must be safe to run `sql` more than once.
    pub async fn transaction(&self, sql: &str) -> Result<(), Error> {
        self.retry(async || self.session().await?.transaction(sql).await).await
    }

    /// Runs DDL that locks a table which is in use.
    pub async fn alter(&self, sql: &str) -> Result<(), Error> {
        let sql = format!("SET LOCAL lock_timeout = {}; {sql}", LOCK_TIMEOUT.as_millis());
        self.retry(async || with_backoff(self.session().await?.transaction(&sql)).await).await
    }
}

/// Runs an attempt that blocks other sessions, and releases its locks when it ends. If it is to be
/// repeated, first leaves those sessions several times as long as it has taken.
pub async fn with_backoff(attempt: impl Future<Output = Result<(), Error>>) -> Result<(), Error> {
    let begun = Instant::now();
    let outcome = attempt.await;
    if matches!(outcome, Err(Error::Unavailable(_))) {
        tokio::time::sleep((begun.elapsed() * BACKOFF_FACTOR).min(MAX_BACKOFF)).await;
    }
    outcome
}

/// Statements that create one of the import's schemas unless it exists. They fail if a role that
/// could not run the import has created it, because that role could put its own code there.
pub fn create_schema(name: &str) -> String {
    format!(
        "CREATE SCHEMA IF NOT EXISTS {name};
         DO $$BEGIN IF EXISTS (SELECT FROM pg_namespace n JOIN pg_roles r ON r.oid = n.nspowner
           WHERE n.nspname = '{name}' AND NOT r.rolreplication AND NOT pg_has_role(r.oid, current_user, 'MEMBER'))
         THEN RAISE EXCEPTION 'schema {name} belongs to another role; drop it'; END IF; END$$"
    )
}

fn conninfo<'a>(parameters: impl Iterator<Item = (&'a &'static str, &'a String)>) -> String {
    let pairs = parameters.map(|(name, value)| {
        format!("{name}='{}'", value.replace('\\', "\\\\").replace('\'', "\\'"))
    });
    pairs.collect::<Vec<_>>().join(" ")
}

pub struct Session<'a> {
    database: &'a Database<'a>,
    inner: connection::Session,
}

impl Session<'_> {
    /// Keeps the session for later use. It must be outside a transaction.
    pub fn release(self) {
        self.database.idle.borrow_mut().push(self.inner);
    }

    pub fn client(&self) -> &Client {
        &self.inner.client
    }

    /// The first `N` columns of the rows that the statements return, as text. NULL is the empty
    /// string.
    pub async fn rows<const N: usize>(&self, sql: &str) -> Result<Vec<[String; N]>, Error> {
        let messages = self.watch(self.client().simple_query(sql)).await?;
        let rows = messages.iter().filter_map(|message| {
            let SimpleQueryMessage::Row(row) = message else { return None };
            let value = |index| row.try_get(index).ok().flatten().unwrap_or_default().to_owned();
            Some(std::array::from_fn(value))
        });
        Ok(rows.collect())
    }

    pub async fn execute(&self, sql: &str) -> Result<(), Error> {
        self.watch(self.client().batch_execute(sql)).await
    }

    /// Runs the statements as one transaction, and releases the session. COMMIT is sent separately:
    /// a stalled node that reads it late then conflicts with what was committed meanwhile.
    pub async fn transaction(self, sql: &str) -> Result<(), Error> {
        self.execute(&format!("BEGIN; {sql}")).await?;
        self.commit().await
    }

    /// Commits the open transaction, and releases the session.
    pub async fn commit(self) -> Result<(), Error> {
        self.execute("COMMIT").await?;
        self.release();
        Ok(())
    }

    /// Waits for an operation on this session for as long as its server accepts connections.
    pub async fn watch<T>(
        &self,
        operation: impl Future<Output = Result<T, tokio_postgres::Error>>,
    ) -> Result<T, Error> {
        let error = tokio::select! {
            outcome = operation => match outcome {
                Ok(value) => return Ok(value),
                Err(error) => Error::of_statement(self.database.side, &error),
            },
            () = Box::pin(self.until_silent()) => return Err(self.silent()),
        };
        if matches!(error, Error::Unavailable(_)) {
            self.avoid_host();
        }
        Err(error)
    }

    async fn until_silent(&self) {
        let (options, address) = (&self.database.options, &self.inner.address);
        loop {
            tokio::time::sleep(PROBE_INTERVAL).await;
            match connection::open(options, self.database.host_index(address), |_| {}).await {
                Ok(probe) if probe.address != *address => return,
                Err(connection::ConnectError::Unreachable { .. }) => return,
                // A refusal, such as for too many connections, also shows that the server runs.
                Ok(_) | Err(_) => {}
            }
        }
    }

    fn silent(&self) -> Error {
        self.avoid_host();
        let (side, address) = (self.database.side, &self.inner.address);
        Error::Unavailable(format!("{side}: the server at {address} does not answer"))
    }

    fn avoid_host(&self) {
        let address = &self.inner.address;
        self.database.first_host.set(self.database.host_index(address) + 1);
        self.database.idle.borrow_mut().retain(|idle| idle.address != *address);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn conninfo_quotes_values_and_can_omit_the_password() {
        let url = "postgresql://ann:it%27s%20a%5C@a:1,b:2/my%20db?sslmode=require".to_owned();
        let options = ConnectOptions { url: Some(url), ..ConnectOptions::default() };
        let report = Report::new(true);
        let database = Database::new(Side::Source, options, Duration::ZERO, &report).unwrap();
        assert_eq!(
            database.public_conninfo(),
            "dbname='my db' host='a,b' port='1,2' sslmode='require' user='ann'"
        );
        assert!(database.secret_conninfo().contains(r"password='it\'s a\\'"));
        assert_eq!(database.host_index("b:2"), 1);
    }
}
