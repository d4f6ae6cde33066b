//! One client's connection, and the classification of its transactions' outcomes.

use std::time::{Duration, Instant};

use checkers::Status;
use futures::future::LocalBoxFuture;
use shell::connection::Canceller;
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
    slot: usize,
    sessions: usize,
    connector: Box<dyn Connector>,
    connection: Option<Client>,
    canceller: Option<Canceller>,
    pub(crate) is_read_only: bool,
    /// Why the last attempt to connect, or the last statement, failed.
    pub(crate) last_error: String,
    last_outcome: Option<Outcome>,
    log: Log,
    /// The deadline for connection attempts.
    pub until: Instant,
    /// The timeout for each response.
    pub timeout: Duration,
    /// The session's concurrency mode. A change takes effect at the next connection.
    pub mode: Mode,
    pub committed: u64,
    connections: usize,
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
            canceller: None,
            is_read_only: false,
            last_error: NO_ANSWER.to_owned(),
            last_outcome: None,
            log,
            until,
            timeout: RESPONSE_TIMEOUT,
            mode: Mode::Optimistic,
            committed: 0,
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
                Ok(Connected { client, is_read_only, canceller }) => {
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
        let result = tokio::time::timeout(self.timeout, response).await;
        if let Some(canceller) = self.canceller.take_if(|_| result.is_err()) {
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
