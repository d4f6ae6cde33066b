//! The PostgreSQL errors for failed reads and commits.

use std::time::Duration;

use protocol::storage::ReadError;
use protocol::transaction::Refusal;
use types::formats::Formats;
use types::{SqlError, sqlstate};

pub fn from_read(error: ReadError) -> SqlError {
    match error {
        ReadError::Filter(inner) => match inner.downcast::<SqlError>() {
            Ok(error) => *error,
            Err(other) => SqlError::new(sqlstate::INTERNAL_ERROR, other.to_string()),
        },
        ReadError::TooOld { .. } => {
            SqlError::new(sqlstate::PROGRAM_LIMIT_EXCEEDED, "snapshot too old")
                .hint("The row versions in the transaction's snapshot have been garbage collected.")
        }
        ReadError::NotYet { .. } => {
            SqlError::new(sqlstate::CANNOT_CONNECT_NOW, "storage has not caught up yet")
        }
        ReadError::Unreachable(_) | ReadError::NotHeld => {
            SqlError::new(sqlstate::CANNOT_CONNECT_NOW, error.to_string())
        }
        ReadError::Corrupt(what) => SqlError::new(sqlstate::DATA_CORRUPTED, what),
        ReadError::Engine(what) => SqlError::new(sqlstate::IO_ERROR, what),
    }
}

/// The error for a write conflict: another transaction has changed, or is about to change, a key
/// that this transaction writes.
pub fn conflict() -> SqlError {
    SqlError::new(
        sqlstate::SERIALIZATION_FAILURE,
        "change conflicts with another transaction (OC000)",
    )
    .hint(RETRY_HINT)
}

const RETRY_HINT: &str = "The transaction was rolled back. Retry it from the beginning. \
    With quorate.concurrency = locking, READ COMMITTED transactions wait for each other instead.";

/// The error for a rejected commit. `describe` formats a table and a key for the DETAIL field.
pub fn from_refusal(
    refusal: Refusal,
    describe: impl Fn(protocol::TableId, &[u8]) -> Option<String>,
) -> SqlError {
    match refusal {
        Refusal::Data { table, key, .. } | Refusal::Fenced { table, key, .. } => {
            match describe(table, &key) {
                Some(detail) => conflict().detail(detail),
                None => conflict(),
            }
        }
        Refusal::TooOld { .. } => {
            conflict().detail("The snapshot is older than the adjudicator's conflict history.")
        }
        Refusal::Expired => conflict().detail("The commit timed out."),
        Refusal::KeyTooLong { key_bytes } => {
            SqlError::new(sqlstate::PROGRAM_LIMIT_EXCEEDED, "key size too large")
                .detail(format!("Not every node can store this key of {key_bytes} bytes."))
        }
        Refusal::Schema { table } => {
            let error = SqlError::new(
                sqlstate::SERIALIZATION_FAILURE,
                "schema has been updated by another transaction (OC001)",
            )
            .hint(RETRY_HINT);
            match describe(table, &[]) {
                Some(detail) => error.detail(detail),
                None => error,
            }
        }
        Refusal::ReadOnly => SqlError::new(
            sqlstate::READ_ONLY_SQL_TRANSACTION,
            "cannot commit writes: this cluster is not the primary",
        ),
        Refusal::DiskFull => {
            SqlError::new(sqlstate::DISK_FULL, "could not write to the journal: no space left")
                .detail("The transaction was rolled back.")
                .hint("Free disk space in the data directory. Writes resume automatically.")
        }
        Refusal::Unavailable { reason } => {
            SqlError::new(sqlstate::CANNOT_CONNECT_NOW, format!("could not commit: {reason}"))
                .detail("The transaction was rolled back.")
        }
    }
}

/// The error for a statement that cannot get a snapshot. A journal has no leader, so no timestamp
/// is known to include all commits.
pub fn no_fresh_snapshot() -> SqlError {
    SqlError::new(sqlstate::CANNOT_CONNECT_NOW, "could not obtain a snapshot: no quorum")
        .hint("A majority of the nodes must be up and connected. Check \"quorate node ls\".")
}

/// The error for a statement that cannot get a snapshot, because its node is `lag` behind the others.
pub fn lagging(lag: Duration) -> SqlError {
    let seconds = lag.as_secs();
    let message = format!("could not obtain a snapshot: this node is {seconds} s behind its peers");
    SqlError::new(sqlstate::CANNOT_CONNECT_NOW, message)
        .hint("Connect to another node. Check this node's network links and disk.")
}

/// The error for a read at time `at` whose row versions were garbage collected. `oldest` is the
/// oldest time that can still be read. Both are in microseconds since 2000.
pub fn snapshot_too_old(at: i64, oldest: i64) -> SqlError {
    let text = |micros| {
        let mut text = String::new();
        types::datetime::format_timestamp(micros, &Formats::default(), &mut text);
        text
    };
    SqlError::new(sqlstate::SNAPSHOT_TOO_OLD, "snapshot too old").detail(format!(
        "The oldest available snapshot is at {} UTC, but {} was requested.",
        text(oldest),
        text(at)
    ))
}

/// The commit was submitted, but it is unknown whether it became durable.
pub fn outcome_unknown(id: protocol::TransactionId, reason: &str) -> SqlError {
    SqlError::new(
        sqlstate::TRANSACTION_RESOLUTION_UNKNOWN,
        format!("the outcome of the transaction is unknown: {reason}"),
    )
    .detail(format!("Transaction {id} may or may not have been committed."))
    .hint(format!("Check with SELECT sys.transaction_status('{id}')."))
}

/// The error for a large transaction whose COMMIT made no progress until its lease expired, so that
/// another node aborted it.
pub fn staged_commit_expired() -> SqlError {
    conflict().detail("The commit made no progress for longer than six times --lease.")
}

/// The error for a transaction that created a table or index and committed the rows ahead, before
/// its own COMMIT. It is raised if the garbage collector has deleted those rows in the meantime.
pub fn rows_reclaimed() -> SqlError {
    conflict()
        .detail("The rows of a new table or index were reclaimed while this node was unreachable.")
}
