//! Retries a transaction until it commits, and never commits it twice.
//!
//! If a transaction fails before COMMIT is sent, it has not committed and can run again. If COMMIT
//! is sent but gets no definite answer, the client must look up the outcome. For that purpose, the
//! last statement before COMMIT fetches the transaction's id. With this id, `pg_xact_status` gives
//! the final outcome on any node of the primary.
//!
//! Example: the network drops the COMMIT, and the node does not notice that the client is gone. The
//! statement that fetched the id also set an idle timeout. The status stays `in progress` until
//! that timeout ends the session. The status then becomes `aborted`, and the application's closure
//! runs again. If the COMMIT had arrived, the status would be `committed`, and the result of the
//! closure's first run would be returned.
//!
//! Fetching the id with BEGIN would save a round trip, but would take the snapshot earlier and miss
//! a transaction whose body caught an error. `pg_terminate_backend` cannot replace the timeout,
//! because process ids repeat after a restart and between clusters.

use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use deadpool_postgres::ClientWrapper;
use tokio::time::{Instant, sleep, timeout};
use tokio_postgres::error::{Severity, SqlState};
use tokio_postgres::{IsolationLevel, SimpleQueryMessage};

use crate::error::Error;
use crate::pool::{Connection, Pool};
use crate::probe;
use crate::routing::Access;

/// Sent with the BEGIN of a transaction that writes. The setting is then `open` in this transaction,
/// `committed` after its commit, and empty after its rollback. The server refuses COMMIT while it is
/// `open`. A savepoint would forbid SET TRANSACTION and slow bulk loads down.
const MARK: &str = "SET quorate_client.transaction = 'committed'; \
    SET LOCAL quorate_client.transaction = 'open'";
/// The statement that runs just before COMMIT, to read and clear the [`MARK`], fetch the transaction
/// id and set a short idle timeout. It also fails if the application's closure has ignored an error
/// that aborted the transaction; COMMIT alone would then roll back without reporting a failure.
const BEFORE_COMMIT: &str = "SELECT current_setting('quorate_client.transaction'), \
    set_config('quorate_client.transaction', '', false), \
    pg_current_xact_id(), set_config('idle_in_transaction_session_timeout', '5s', true)";
/// Unlike a plain ROLLBACK, this fails with 25P01 if no transaction is open.
const CHECKED_ROLLBACK: &str = "ROLLBACK AND CHAIN; ROLLBACK; SHOW quorate_client.transaction";
const FIRST_BACKOFF: Duration = Duration::from_millis(2);
const MAXIMUM_BACKOFF: Duration = Duration::from_millis(250);
/// The pauses after refusals by an overloaded node are much longer, so that retries add little load.
pub(crate) const FIRST_OVERLOAD_BACKOFF: Duration = Duration::from_millis(50);
const MAXIMUM_OVERLOAD_BACKOFF: Duration = Duration::from_secs(2);
const STATUS_PAUSE: Duration = Duration::from_millis(100);
/// A transaction is no longer retried after this many `read_only_sql_transaction` (25006) errors.
/// Each retry goes to a node that was writable when probed. So a repeated error means that the SQL
/// role's settings or the transaction's own statements made it read-only, and retrying cannot help.
const MAXIMUM_READ_ONLY_ERRORS: u32 = 4;
const READ_ONLY_PAUSE: Duration = Duration::from_millis(100);

/// The open transaction that `Pool::transaction` passes to the application's closure. It
/// dereferences to [`tokio_postgres::Client`].
///
/// Savepoints are allowed. COMMIT or ROLLBACK in the closure gives [`Error::TransactionEnded`], also
/// if the closure begins another transaction.
#[derive(Clone, Debug)]
pub struct Transaction(Arc<Lease>);

#[derive(Debug)]
struct Lease {
    connection: Option<Connection>,
    is_reusable: AtomicBool,
}

impl Transaction {
    fn new(connection: Connection) -> Transaction {
        let lease = Lease { connection: Some(connection), is_reusable: AtomicBool::new(false) };
        Transaction(Arc::new(lease))
    }

    async fn end(&self, statement: &str) -> Result<(), tokio_postgres::Error> {
        let ended = self.batch_execute(statement).await;
        if ended.as_ref().err().is_none_or(|error| !is_disconnected(error)) {
            self.permit_reuse();
        }
        ended
    }

    fn permit_reuse(&self) {
        // Do not reuse the connection if the application's closure kept a `Transaction` handle,
        // because it could still run statements through that handle.
        self.0.is_reusable.store(Arc::strong_count(&self.0) == 1, Ordering::Relaxed);
    }

    /// Checks that the closure has left the transaction open. Returns the id of one that writes.
    async fn prepare_commit(&self, access: Access) -> Result<Option<u64>, Error> {
        if access == Access::Read {
            self.simple_query("SELECT").await?;
            return Ok(None);
        }
        let messages = self.simple_query(BEFORE_COMMIT).await?;
        if column(&messages, 0) != Some("open") {
            return Err(Error::TransactionEnded);
        }
        let id = column(&messages, 2).and_then(|id| id.parse().ok());
        if id.is_none() {
            return Err(Error::Unavailable("the server returned no transaction id".to_owned()));
        }
        Ok(id)
    }

    /// Rolls back after `error`, and returns the error to report. Unless the transaction ends
    /// cleanly, the connection is closed, which also rolls back.
    async fn roll_back(&self, access: Access, error: Error) -> Error {
        if access == Access::Read {
            drop(self.end("ROLLBACK").await);
            return error;
        }
        match self.simple_query(CHECKED_ROLLBACK).await {
            Ok(messages) if column(&messages, 0) == Some("committed") => Error::TransactionEnded,
            Ok(_) => {
                self.permit_reuse();
                error
            }
            Err(refusal) if refusal.code() == Some(&SqlState::NO_ACTIVE_SQL_TRANSACTION) => {
                Error::TransactionEnded
            }
            Err(_) => error,
        }
    }
}

/// A column of the first row.
fn column(messages: &[SimpleQueryMessage], index: usize) -> Option<&str> {
    probe::rows(messages).next()?.try_get(index).ok()?
}

impl Deref for Transaction {
    type Target = ClientWrapper;

    fn deref(&self) -> &ClientWrapper {
        self.0.connection.as_ref().expect("taken only on drop")
    }
}

impl Drop for Lease {
    /// Closes the connection unless the transaction ended cleanly. Closing it makes the server roll
    /// the transaction back. This is needed, for example, when the application drops the
    /// transaction's future.
    fn drop(&mut self) {
        if !*self.is_reusable.get_mut() {
            drop(self.connection.take().map(Connection::take));
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Retry {
    Conflict,
    /// The node rejected a write as read-only; its cluster may no longer be the primary.
    ReadOnly,
    NodeFailure,
    Overload,
}

/// Pauses for between half of `backoff` and all of it, and then doubles it.
pub(crate) async fn pause_for_overload(backoff: &mut Duration) {
    sleep(backoff.mul_f64(rand::random_range(0.5..1.0))).await;
    *backoff = MAXIMUM_OVERLOAD_BACKOFF.min(*backoff * 2);
}

fn is_disconnected(error: &tokio_postgres::Error) -> bool {
    let severity = error.as_db_error().and_then(|error| error.parsed_severity());
    error.is_closed() || matches!(severity, Some(Severity::Fatal | Severity::Panic))
}

fn retry_of(error: &tokio_postgres::Error) -> Option<Retry> {
    match error.code().map(|code| code.code()) {
        Some("40001" | "40P01") => Some(Retry::Conflict),
        Some("53000") => Some(Retry::Overload),
        Some("25006") => Some(Retry::ReadOnly),
        Some("08000" | "08006" | "08007" | "57P01" | "57P02" | "57P03" | "57P05") => {
            Some(Retry::NodeFailure)
        }
        Some(_) => None,
        None => error.is_closed().then_some(Retry::NodeFailure),
    }
}

/// Whether this error of a COMMIT proves that nothing was committed.
fn proves_abort(error: &tokio_postgres::Error) -> bool {
    let is_violation = error.code().is_some_and(|code| code.code().starts_with("23"));
    is_violation || matches!(retry_of(error), Some(Retry::Conflict | Retry::ReadOnly))
}

/// Why an attempt failed. Nothing was committed, unless the error is [`Error::OutcomeUnknown`].
enum Failure {
    Retryable(Retry, tokio_postgres::Error),
    Final(Error),
}

impl From<Error> for Failure {
    fn from(error: Error) -> Failure {
        match error {
            Error::Database(error) => error.into(),
            error => Failure::Final(error),
        }
    }
}

impl From<tokio_postgres::Error> for Failure {
    fn from(error: tokio_postgres::Error) -> Failure {
        match retry_of(&error) {
            Some(retry) => Failure::Retryable(retry, error),
            None => Failure::Final(error.into()),
        }
    }
}

impl Pool {
    /// Runs `body` in a transaction on the primary, and commits it exactly once.
    ///
    /// **The body may run several times**, after a conflict, a node failure or a switchover, so it
    /// must have no effects outside the database. The result is that of the run that committed.
    ///
    /// After any error but [`Error::OutcomeUnknown`], nothing was committed. Dropping the future
    /// rolls the transaction back, unless COMMIT was already sent.
    pub async fn transaction<T, F>(&self, body: impl FnMut(Transaction) -> F) -> Result<T, Error>
    where
        F: Future<Output = Result<T, Error>>,
    {
        self.run(Access::Write, body).await
    }

    /// Runs `body` in a read-only transaction on a [reader](Pool::reader), and retries it as
    /// `Pool::transaction` does. It sees every commit that was acknowledged before the call, unless
    /// [`Config::max_lag`](crate::Config::max_lag) is set.
    pub async fn read<T, F>(&self, body: impl FnMut(Transaction) -> F) -> Result<T, Error>
    where
        F: Future<Output = Result<T, Error>>,
    {
        self.run(Access::Read, body).await
    }

    /// Returns whether the transaction with this `pg_current_xact_id()` committed. Both `true` and
    /// `false` are final. Fails with [`Error::OutcomeUnknown`] if the outcome cannot be determined
    /// within the timeout.
    pub async fn committed(&self, transaction_id: u64) -> Result<bool, Error> {
        let mut reason = None;
        let resolve = async {
            loop {
                match self.status(transaction_id).await.as_ref().map(Option::as_deref) {
                    Ok(Some("committed")) => return Some(true),
                    Ok(Some("aborted")) => return Some(false),
                    Ok(Some(status)) => reason = Some(format!("its status is \"{status}\"")),
                    Ok(None) => {
                        reason = Some("the database no longer has its status".to_owned());
                        return None;
                    }
                    Err(error) => reason = Some(error.to_string()),
                }
                sleep(STATUS_PAUSE).await;
            }
        };
        let outcome = timeout(self.config().timeout, resolve).await;
        outcome.ok().flatten().ok_or_else(|| Error::OutcomeUnknown {
            transaction_id,
            reason: reason.unwrap_or_else(|| "no node of the primary answered".to_owned()),
        })
    }

    async fn status(&self, transaction_id: u64) -> Result<Option<String>, Error> {
        let query = format!("SELECT pg_xact_status('{transaction_id}')");
        let messages = self.writer().await?.simple_query(&query).await?;
        Ok(column(&messages, 0).map(str::to_owned))
    }

    async fn run<T, F>(
        &self,
        access: Access,
        mut body: impl FnMut(Transaction) -> F,
    ) -> Result<T, Error>
    where
        F: Future<Output = Result<T, Error>>,
    {
        let (mut attempts, mut read_only_errors) = (0, 0);
        let mut first_failure = None;
        let (mut backoff, mut overload_backoff) = (FIRST_BACKOFF, FIRST_OVERLOAD_BACKOFF);
        loop {
            let (address, connection) = self.acquire(access, self.config().timeout).await?;
            attempts += 1;
            let (retry, error) = match self.attempt(access, connection, &mut body).await {
                Ok(result) => return Ok(result),
                Err(Failure::Final(error)) => return Err(error),
                Err(Failure::Retryable(retry, error)) => (retry, error),
            };
            if retry == Retry::ReadOnly {
                read_only_errors += 1;
                if access == Access::Read || read_only_errors > MAXIMUM_READ_ONLY_ERRORS {
                    return Err(error.into());
                }
            }
            if matches!(retry, Retry::ReadOnly | Retry::NodeFailure) {
                self.suspect(&address, &error);
            }
            if first_failure.get_or_insert_with(Instant::now).elapsed() >= self.config().timeout {
                return Err(Error::RetriesExhausted { attempts, source: error });
            }
            if retry == Retry::Overload {
                pause_for_overload(&mut overload_backoff).await;
                continue;
            }
            let least = if retry == Retry::ReadOnly { READ_ONLY_PAUSE } else { Duration::ZERO };
            sleep(least * read_only_errors + backoff.mul_f64(rand::random())).await;
            backoff = MAXIMUM_BACKOFF.min(backoff * 2);
        }
    }

    async fn attempt<T, F>(
        &self,
        access: Access,
        connection: Connection,
        body: &mut impl FnMut(Transaction) -> F,
    ) -> Result<T, Failure>
    where
        F: Future<Output = Result<T, Error>>,
    {
        let transaction = Transaction::new(connection);
        if let Err(error) = transaction.batch_execute(&begin(access, self.config().isolation)).await
        {
            drop(transaction.end("ROLLBACK").await);
            return Err(error.into());
        }
        let prepare = async {
            let result = body(transaction.clone()).await?;
            Ok::<(T, Option<u64>), Error>((result, transaction.prepare_commit(access).await?))
        };
        let (result, id) = match prepare.await {
            Ok(prepared) => prepared,
            Err(error) => return Err(transaction.roll_back(access, error).await.into()),
        };
        let Err(error) = transaction.end("COMMIT").await else { return Ok(result) };
        // Release the connection first, because the status query below may need its slot in the
        // pool.
        drop(transaction);
        match id {
            Some(id) if !proves_abort(&error) && self.committed(id).await? => Ok(result),
            _ if is_disconnected(&error) => Err(Failure::Retryable(Retry::NodeFailure, error)),
            _ => Err(error.into()),
        }
    }
}

fn begin(access: Access, isolation: Option<IsolationLevel>) -> String {
    let level = match isolation {
        None => "",
        Some(IsolationLevel::ReadUncommitted) => " ISOLATION LEVEL READ UNCOMMITTED",
        Some(IsolationLevel::ReadCommitted) => " ISOLATION LEVEL READ COMMITTED",
        Some(IsolationLevel::RepeatableRead) => " ISOLATION LEVEL REPEATABLE READ",
        // `IsolationLevel` is non-exhaustive. SERIALIZABLE is the strongest level, so it is also
        // safe for unknown variants.
        Some(_) => " ISOLATION LEVEL SERIALIZABLE",
    };
    match access {
        Access::Read => format!("BEGIN{level} READ ONLY"),
        Access::Write => format!("BEGIN{level}; {MARK}"),
    }
}
