//! One client's connection, and the classification of its transactions' outcomes.

use std::cell::RefCell;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::{Duration, Instant};

use tests::connect::{Tls, connect_through};
use tokio_postgres::{CancelToken, Client, Config, Error, NoTls, SimpleQueryMessage};

use crate::authority::HOST;
use crate::concurrency::Mode;
use crate::timeline::Log;

/// How long a client waits for a response; longer than any pause that a nemesis injects. A COMMIT
/// that times out has an unknown outcome.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(15);
const CONNECT_LIMIT: Duration = Duration::from_secs(5);
const CONNECT_PAUSE: Duration = Duration::from_millis(30);

/// How a transaction ended for its client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    Committed,
    /// The transaction certainly had no effect. Holds the SQLSTATE, if the server sent one.
    Failed(Option<String>),
    Unknown,
}

/// Each client's cancel token, with which its running statement can be cancelled.
pub type CancelTokens = Rc<RefCell<Vec<Option<CancelToken>>>>;

/// A row that a simple query returns. Each column is text, or `None` for NULL.
pub type Row = Vec<Option<String>>;

/// The SQL address of a node, and the TLS configuration if it needs one.
#[derive(Clone)]
pub struct SqlTarget {
    pub address: SocketAddr,
    pub tls: Option<Tls>,
}

/// One test client: its connection to the cluster, which it reopens as needed, and its settings.
pub struct Session {
    /// The client's process id in the recorded history, as in Jepsen. The client takes a new id
    /// after each unknown outcome, because that transaction may still be running.
    pub process: u32,
    slot: usize,
    nodes: Vec<SqlTarget>,
    connection: Option<Client>,
    tokens: CancelTokens,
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
    pub fn new(
        slot: usize,
        nodes: Vec<SqlTarget>,
        tokens: CancelTokens,
        log: Log,
        until: Instant,
    ) -> Session {
        let process = u32::try_from(slot).expect("there are few clients");
        Session {
            process,
            slot,
            nodes,
            connection: None,
            tokens,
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
            let node = &self.nodes[(self.slot + self.connections) % self.nodes.len()];
            self.connections += 1;
            match tokio::time::timeout(CONNECT_LIMIT, connect(node, self.mode)).await {
                Ok(Ok(client)) => {
                    self.tokens.borrow_mut()[self.slot] = Some(client.cancel_token());
                    self.connection = Some(client);
                }
                _ => tokio::time::sleep(CONNECT_PAUSE).await,
            }
        }
        true
    }

    /// Whether the session still has the connection on which its last transaction ran.
    pub fn is_connected(&self) -> bool {
        self.connection.is_some()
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
        let result = match tokio::time::timeout(self.timeout, work).await {
            Ok(Ok(result)) => result,
            // COMMIT was never sent, so the transaction had no effect.
            Ok(Err(failure)) => {
                let sqlstate = match &failure {
                    Failure::Server(error) => {
                        self.log.borrow_mut().record_error(error);
                        error.code().map(|code| code.code().to_owned())
                    }
                    Failure::Client(_) => None,
                };
                self.roll_back(client).await;
                return (Outcome::Failed(sqlstate), None);
            }
            Err(_) => return (Outcome::Failed(None), None),
        };
        let ended = tokio::time::timeout(self.timeout, client.batch_execute("commit")).await;
        let outcome = self.end(client, ended.ok());
        // Roll back after a cancelled COMMIT. A cancel that arrives while COMMIT is being parsed
        // leaves the transaction block open and aborted.
        let was_cancelled = matches!(&outcome, Outcome::Failed(Some(code)) if code == "57014");
        if let Some(client) = self.connection.take_if(|_| was_cancelled) {
            self.roll_back(client).await;
        }
        (outcome, Some(result))
    }

    /// Rolls back the open transaction. The connection is kept only if ROLLBACK succeeds.
    async fn roll_back(&mut self, client: Client) {
        let undone = tokio::time::timeout(self.timeout, client.batch_execute("rollback")).await;
        self.connection = matches!(undone, Ok(Ok(()))).then_some(client);
    }

    /// Runs one statement in its own transaction.
    pub async fn autocommit(&mut self, sql: &str) -> (Outcome, Option<Vec<Row>>) {
        let invoked = Instant::now();
        let client = self.connection.take().expect("only a connected session has transactions");
        let (outcome, result) = match tokio::time::timeout(self.timeout, rows(&client, sql)).await {
            Ok(Ok(result)) => (self.end(client, Some(Ok(()))), Some(result)),
            Ok(Err(Failure::Server(error))) => (self.end(client, Some(Err(error))), None),
            Ok(Err(Failure::Client(_))) | Err(_) => (self.end(client, None), None),
        };
        self.note(invoked, &outcome);
        (outcome, result)
    }

    fn note(&mut self, invoked: Instant, outcome: &Outcome) {
        self.committed += u64::from(*outcome == Outcome::Committed);
        self.log.borrow_mut().ended(invoked, outcome);
    }

    fn end(&mut self, client: Client, ended: Option<Result<(), Error>>) -> Outcome {
        if let Some(Err(error)) = &ended {
            self.log.borrow_mut().record_error(error);
        }
        let outcome = match ended {
            Some(Ok(())) => Outcome::Committed,
            Some(Err(error)) => match error.code().map(|code| code.code()) {
                Some(code) if code.starts_with("08") || code == "40003" => Outcome::Unknown,
                Some(code) => Outcome::Failed(Some(code.to_owned())),
                None => Outcome::Unknown,
            },
            None => Outcome::Unknown,
        };
        match outcome {
            Outcome::Unknown => {
                let clients = self.tokens.borrow().len();
                self.process += u32::try_from(clients).expect("there are few clients");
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

pub(crate) async fn connect(node: &SqlTarget, mode: Mode) -> Result<Client, Error> {
    let mut config = Config::new();
    config.host(HOST).hostaddr(node.address.ip()).port(node.address.port());
    config.user("admin").dbname("postgres");
    if let Some(options) = mode.startup_options() {
        config.options(options);
    }
    if let Some(tls) = &node.tls {
        return connect_through(tls.clone(), &config).await;
    }
    let (client, connection) = config.connect(NoTls).await?;
    // Ignore the connection task's result, because the `Client` reports connection errors too.
    tokio::spawn(async move { drop(connection.await) });
    Ok(client)
}

/// Why a node did not acknowledge a statement.
pub struct RequestError {
    pub sqlstate: Option<String>,
    pub message: String,
}

/// Connects and executes `sql`. Blocks, so it must not be called from async code.
pub fn execute_once(node: &SqlTarget, sql: &str, limit: Duration) -> Result<(), RequestError> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.expect("a runtime can be made");
    let work = async { connect(node, Mode::Optimistic).await?.batch_execute(sql).await };
    let Ok(answer) = runtime.block_on(async { tokio::time::timeout(limit, work).await }) else {
        return Err(RequestError { sqlstate: None, message: format!("no answer in {limit:?}") });
    };
    answer.map_err(|error| match error.as_db_error() {
        Some(error) => {
            let code = error.code().code();
            RequestError { sqlstate: Some(code.to_owned()), message: format!("{code} {error}") }
        }
        None => RequestError { sqlstate: None, message: format!("{error:?}") },
    })
}

/// Makes a node attempt a write, and ignores the outcome.
pub fn force_write(node: &SqlTarget) {
    const WRITE: &str = "create table if not exists written (); insert into written default values";
    // Ignore the result, because the node may be about to exit.
    let _ = execute_once(node, WRITE, CONNECT_LIMIT * 2);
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
