//! One client's connection, and the classification of its transactions' outcomes.

use std::time::{Duration, Instant};

use checkers::Status;
use futures::future::LocalBoxFuture;
use shell::connection::Canceller;
pub use shell::connection::Driver;
use tokio::time::error::Elapsed;
use tokio_postgres::{Client, Error, SimpleQueryMessage};

use crate::concurrency::Mode;
use crate::timeline::Log;

/// How long a client waits for a response; longer than any pause that a nemesis injects. A COMMIT
/// that times out has an unknown outcome.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(15);
const CONNECT_PAUSE: Duration = Duration::from_millis(30);
pub const NO_ANSWER: &str = "the server did not answer";

/// How a transaction ended for its client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    Committed,
    /// The transaction certainly had no effect. Holds the SQLSTATE, if the server sent one.
    Failed(Option<String>),
    Unknown,
}

impl Outcome {
    pub fn status(&self) -> Status {
        match self {
            Outcome::Committed => Status::Committed,
            Outcome::Failed(_) => Status::Failed,
            Outcome::Unknown => Status::Unknown,
        }
    }
}

/// A row that a simple query returns. Each column is text, or `None` for NULL.
pub type Row = Vec<Option<String>>;

/// A new connection.
pub struct Connected {
    pub client: Client,
    pub driver: Driver,
    /// Whether the server is a standby, on which the workloads only read.
    pub is_read_only: bool,
    /// If set, a statement that times out is cancelled.
    pub canceller: Option<Canceller>,
}

pub type Connecting<'a> = LocalBoxFuture<'a, Result<Connected, String>>;

/// The servers of one session.
pub trait Connector {
    /// Makes one attempt to connect, in bounded time. `turn` grows by one with each attempt, and
    /// selects the server.
    fn connect(&self, turn: usize, mode: Mode) -> Connecting<'_>;

    /// Whether a COMMIT that fails with this SQLSTATE certainly had no effect.
    fn is_abort(&self, sqlstate: &str) -> bool;
}

/// One client: its connection to the cluster, which it reopens as needed, and its settings.
pub struct Session {
    /// The client's process id in the recorded history, as in Jepsen. The client takes a new id
    /// after each unknown outcome, because that transaction may still be running.
    pub process: u32,
    pub(crate) slot: usize,
    sessions: usize,
    connector: Box<dyn Connector>,
    connection: Option<Client>,
    driver: Option<Driver>,
    canceller: Option<Canceller>,
    is_configured: bool,
    pub(crate) is_read_only: bool,
    /// Why the last attempt to connect, or the last statement, failed.
    pub(crate) last_error: String,
    last_outcome: Option<Outcome>,
    log: Log,
    /// The deadline for connection attempts.
    pub until: Instant,
    /// The timeout for each response.
    pub timeout: Duration,
    /// If the client waits for the server at this time, it closes its connection without a word.
    pub(crate) quits_at: Option<Instant>,
    /// The session's concurrency mode. A change takes effect at the next connection.
    pub mode: Mode,
    pub committed: u64,
    pub(crate) writes: Writes,
    /// The number of attempts to connect, which identifies the current connection.
    pub(crate) connections: usize,
}

/// Counts of the transactions that tried to write.
#[derive(Clone, Copy, Default)]
pub(crate) struct Writes {
    pub sent: u64,
    pub committed: u64,
}

impl Session {
    /// The session with number `slot`, of `sessions` that share a history.
    pub fn new(
        slot: usize,
        sessions: usize,
        connector: Box<dyn Connector>,
        log: Log,
        until: Instant,
    ) -> Session {
        let process = u32::try_from(slot).expect("there are few clients");
        Session {
            process,
            slot,
            sessions,
            connector,
            connection: None,
            driver: None,
            canceller: None,
            is_configured: false,
            is_read_only: false,
            last_error: NO_ANSWER.to_owned(),
            last_outcome: None,
            log,
            until,
            timeout: RESPONSE_TIMEOUT,
            quits_at: None,
            mode: Mode::Optimistic,
            committed: 0,
            writes: Writes::default(),
            connections: 0,
        }
    }

    /// Connects if necessary. Returns false if no node accepts a connection before the deadline.
    pub async fn ready(&mut self) -> bool {
        while self.connection.as_ref().is_none_or(Client::is_closed) {
            if Instant::now() > self.until {
                return false;
            }
            // Each attempt uses the next node, so that all nodes get clients.
            let connecting = self.connector.connect(self.slot + self.connections, self.mode);
            self.connections += 1;
            match connecting.await {
                Ok(Connected { client, driver, is_read_only, canceller }) => {
                    self.driver = Some(driver);
                    self.is_configured = false;
                    self.canceller = canceller;
                    self.connection = Some(client);
                    self.is_read_only = is_read_only;
                }
                Err(error) => {
                    self.last_error = error;
                    tokio::time::sleep(CONNECT_PAUSE).await;
                }
            }
        }
        true
    }

    /// Whether the session still has the connection on which its last transaction ran.
    pub fn is_connected(&self) -> bool {
        self.connection.is_some()
    }

    /// The SQLSTATE with which the last transaction was aborted.
    pub(crate) fn last_sqlstate(&self) -> Option<&str> {
        match &self.last_outcome {
            Some(Outcome::Failed(sqlstate)) => sqlstate.as_deref(),
            _ => None,
        }
    }

    pub fn disconnect(&mut self) {
        self.connection = None;
    }

    /// Counts a transaction that tried to write.
    pub(crate) fn count_write(&mut self, status: Status) {
        self.writes.sent += 1;
        self.writes.committed += u64::from(status == Status::Committed);
    }

    /// Runs `sql` if the session is connected, without counting it as a transaction. After a failure
    /// the session's state is not known, so it disconnects.
    pub(crate) async fn command(&mut self, sql: &str) -> Option<()> {
        let client = self.connection.take()?;
        let result = self.in_time(client.batch_execute(sql)).await.ok()?;
        result.inspect_err(|error| self.note_error(error)).ok()?;
        self.connection = Some(client);
        Some(())
    }

    /// Runs `sql` once on each connection. Returns whether the session is still connected.
    pub(crate) async fn configure(&mut self, sql: &str) -> bool {
        self.is_configured = self.is_configured || self.command(sql).await.is_some();
        self.is_configured
    }

    /// The payload of the next notification, if it has arrived on the latest connection.
    pub(crate) fn arrived_notification(&mut self) -> Option<String> {
        Some(self.driver.as_mut()?.notifications.try_recv().ok()?.payload().to_owned())
    }

    /// Waits for a notification until the timeout, or the end of the connection.
    pub(crate) async fn next_notification(&mut self) -> Option<String> {
        let limit = self.patience();
        let next = tokio::time::timeout(limit, self.driver.as_mut()?.notifications.recv()).await;
        if next.is_err() {
            self.quit_if_due();
        }
        Some(next.ok()??.payload().to_owned())
    }

    /// How long the client waits for the server from now on.
    fn patience(&self) -> Duration {
        let left = self.quits_at.map(|at| at.saturating_duration_since(Instant::now()));
        left.map_or(self.timeout, |left| left.min(self.timeout))
    }

    fn quit_if_due(&mut self) -> bool {
        let is_due = self.quits_at.is_some_and(|at| at <= Instant::now());
        if is_due && let Some(driver) = &self.driver {
            driver.abort();
            self.connection = None;
        }
        is_due
    }

    /// Retries a query until it succeeds or the session's time is up.
    pub async fn read(&mut self, sql: &str) -> Result<Vec<Row>, String> {
        while Instant::now() <= self.until && self.ready().await {
            if let (_, Some(rows)) = self.autocommit(sql).await {
                return Ok(rows);
            }
            tokio::time::sleep(CONNECT_PAUSE).await;
        }
        Err(format!("no answer to {sql}"))
    }

    /// Runs `begin`, then `body`, then COMMIT. If `body` succeeds, its result is returned even if
    /// the COMMIT fails or has an unknown outcome.
    pub async fn transact<T>(
        &mut self,
        begin: &str,
        body: impl AsyncFnOnce(&Client) -> Result<T, Failure>,
    ) -> (Outcome, Option<T>) {
        let invoked = Instant::now();
        let (outcome, result) = self.attempt(begin, body).await;
        self.note(invoked, &outcome);
        (outcome, result)
    }

    async fn attempt<T>(
        &mut self,
        begin: &str,
        body: impl AsyncFnOnce(&Client) -> Result<T, Failure>,
    ) -> (Outcome, Option<T>) {
        let client = self.connection.take().expect("only a connected session has transactions");
        let work = async {
            client.batch_execute(begin).await?;
            body(&client).await
        };
        let result = match self.in_time(work).await {
            Ok(Ok(result)) => result,
            // COMMIT was never sent, so the transaction had no effect.
            Ok(Err(failure)) => {
                let sqlstate = match &failure {
                    Failure::Server(error) => {
                        self.note_error(error);
                        error.code().map(|code| code.code().to_owned())
                    }
                    Failure::Client(_) => None,
                };
                self.roll_back(client).await;
                return (Outcome::Failed(sqlstate), None);
            }
            Err(_) => return (Outcome::Failed(None), None),
        };
        let ended = self.in_time(client.batch_execute("commit")).await;
        let outcome = self.end(client, ended.ok());
        // Roll back after a cancelled COMMIT. A cancel that arrives while COMMIT is being parsed
        // leaves the transaction block open and aborted.
        let was_cancelled = matches!(&outcome, Outcome::Failed(Some(code)) if code == "57014");
        if let Some(client) = self.connection.take_if(|_| was_cancelled) {
            self.roll_back(client).await;
        }
        (outcome, Some(result))
    }

    /// Awaits a response. After a timeout, the server would keep the session and its locks until the
    /// statement ends, and abandoned sessions would use up its connections.
    async fn in_time<T>(&mut self, response: impl Future<Output = T>) -> Result<T, Elapsed> {
        let result = tokio::time::timeout(self.patience(), response).await;
        let is_late = result.is_err() && !self.quit_if_due();
        if let Some(canceller) = self.canceller.take_if(|_| is_late) {
            self.last_error = NO_ANSWER.to_owned();
            // The request fails if the server is down, and its sessions with it.
            let _ = canceller.cancel().await;
        }
        result
    }

    /// Rolls back the open transaction. The connection is kept only if ROLLBACK succeeds.
    async fn roll_back(&mut self, client: Client) {
        let undone = self.in_time(client.batch_execute("rollback")).await;
        self.connection = matches!(undone, Ok(Ok(()))).then_some(client);
    }

    /// Runs one statement in its own transaction.
    pub async fn autocommit(&mut self, sql: &str) -> (Outcome, Option<Vec<Row>>) {
        let invoked = Instant::now();
        let client = self.connection.take().expect("only a connected session has transactions");
        let (outcome, result) = match self.in_time(rows(&client, sql)).await {
            Ok(Ok(result)) => (self.end(client, Some(Ok(()))), Some(result)),
            Ok(Err(Failure::Server(error))) => (self.end(client, Some(Err(error))), None),
            Ok(Err(Failure::Client(_))) | Err(_) => (self.end(client, None), None),
        };
        self.note(invoked, &outcome);
        (outcome, result)
    }

    fn note(&mut self, invoked: Instant, outcome: &Outcome) {
        self.committed += u64::from(*outcome == Outcome::Committed);
        self.log.borrow_mut().ended(self.slot, invoked, outcome.status());
        self.last_outcome = Some(outcome.clone());
    }

    fn note_error(&mut self, error: &Error) {
        self.last_error = describe(error);
        self.log.borrow_mut().record_error(error);
    }

    fn end(&mut self, client: Client, ended: Option<Result<(), Error>>) -> Outcome {
        if let Some(Err(error)) = &ended {
            self.note_error(error);
        }
        let outcome = match ended {
            Some(Ok(())) => Outcome::Committed,
            Some(Err(error)) => match error.code().map(|code| code.code()) {
                Some(code) if self.connector.is_abort(code) => {
                    Outcome::Failed(Some(code.to_owned()))
                }
                _ => Outcome::Unknown,
            },
            None => Outcome::Unknown,
        };
        match outcome {
            Outcome::Unknown => {
                self.process += u32::try_from(self.sessions).expect("there are few clients");
            }
            _ => self.connection = Some(client),
        }
        outcome
    }
}

/// Why the body of a transaction did not complete.
#[derive(Debug)]
pub enum Failure {
    Server(Error),
    /// The workload chose to roll back.
    Client(&'static str),
}

impl From<Error> for Failure {
    fn from(error: Error) -> Failure {
        Failure::Server(error)
    }
}

pub(crate) fn describe(error: &Error) -> String {
    match error.as_db_error() {
        Some(error) => format!("{} ({})", error.message(), error.code().code()),
        None => error.to_string(),
    }
}

/// Runs `sql` as a simple query, and returns the rows of all its statements.
pub async fn rows(client: &Client, sql: &str) -> Result<Vec<Row>, Failure> {
    let messages = client.simple_query(sql).await?;
    let rows = messages.iter().filter_map(|message| match message {
        SimpleQueryMessage::Row(row) => {
            Some((0..row.len()).map(|index| row.get(index).map(str::to_owned)).collect())
        }
        _ => None,
    });
    Ok(rows.collect())
}

/// Parses an integer column.
pub fn number(row: &Row, column: usize) -> u64 {
    let text = row.get(column).and_then(Option::as_deref);
    let number = text.and_then(|text| text.parse::<i64>().ok());
    // A negative number wraps to a `u64`, because the invariant checkers expect two's complement.
    number
        .map(i64::cast_unsigned)
        .unwrap_or_else(|| panic!("no number in column {column}: {row:?}"))
}
