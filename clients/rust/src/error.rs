//! The errors of a pool. A transaction that fails with one of them has not committed, unless the
//! error is `OutcomeUnknown`.

use std::error::Error as StdError;

/// The reason why an operation failed. A failed transaction has not committed, unless the error is
/// [`Error::OutcomeUnknown`] or [`Error::TransactionEnded`].
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The URL or an option is invalid, or the configured hosts do not all belong to one primary
    /// and its standbys.
    #[error("invalid configuration: {0}")]
    Config(String),
    /// No suitable node accepted a connection in time. The string describes the state of each node.
    #[error("no node is available: {0}")]
    Unavailable(String),
    /// A statement or a login failed, and a retry would not help.
    #[error("{}", describe(.0))]
    Database(#[from] tokio_postgres::Error),
    /// The transaction kept failing with retryable errors until the timeout.
    #[error("the transaction failed {attempts} times, last with: {}", describe(.source))]
    RetriesExhausted {
        /// The number of times that the transaction was attempted.
        attempts: u32,
        /// The error of the last attempt.
        source: tokio_postgres::Error,
    },
    /// The answer to COMMIT was lost, and no node could tell the outcome in time. Do not run the
    /// transaction again before [`Pool::committed`](crate::Pool::committed) has returned `false`.
    #[error("the outcome of transaction {transaction_id} is unknown: {reason}")]
    OutcomeUnknown {
        /// The transaction's id, which can be passed to `pg_xact_status` to learn the outcome
        /// later.
        transaction_id: u64,
        /// Why the last status query gave no answer.
        reason: String,
    },
    /// The transaction's body ran COMMIT or ROLLBACK. It may have committed a part of its work, so it
    /// is not run again. RESET ALL looks like a ROLLBACK.
    #[error("the transaction's body ran COMMIT, ROLLBACK or RESET ALL, so it is not run again")]
    TransactionEnded,
    /// The transaction's body returned its own error, and the transaction was rolled back.
    #[error(transparent)]
    Application(Box<dyn StdError + Send + Sync>),
}

impl Error {
    /// Wraps an error of the application, for a transaction's body to return.
    pub fn application(error: impl Into<Box<dyn StdError + Send + Sync>>) -> Error {
        Error::Application(error.into())
    }

    /// The SQLSTATE that the server sent, if any.
    pub fn code(&self) -> Option<&tokio_postgres::error::SqlState> {
        match self {
            Error::Database(source) | Error::RetriesExhausted { source, .. } => source.code(),
            _ => None,
        }
    }
}

/// Formats an error with its message or cause. tokio-postgres's own `Display` shows only the kind
/// of the error, such as "db error".
pub(crate) fn describe(error: &tokio_postgres::Error) -> String {
    match (error.as_db_error(), error.source()) {
        (Some(error), _) => format!("{} (SQLSTATE {})", error.message(), error.code().code()),
        (None, Some(source)) => format!("{error}: {source}"),
        (None, None) => error.to_string(),
    }
}
