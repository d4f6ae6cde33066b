//! Maps storage, commit and syntax errors to PostgreSQL errors.

use std::panic::AssertUnwindSafe;

use protocol::storage::ReadError;
use protocol::transaction::Refusal;
use session::StopReason;
use types::formats::Formats;
use types::{Severity, SqlError, SqlResult, sqlstate};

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

pub fn lock_timeout() -> SqlError {
    SqlError::new(sqlstate::LOCK_NOT_AVAILABLE, "canceling statement due to lock timeout")
}

pub fn relation_is_locked(name: &str) -> SqlError {
    let message = format!("could not obtain lock on relation \"{name}\"");
    SqlError::new(sqlstate::LOCK_NOT_AVAILABLE, message)
}

pub fn too_many_locks() -> SqlError {
    SqlError::new(sqlstate::OUT_OF_MEMORY, "too many row locks for NOWAIT or SKIP LOCKED")
        .hint("Lock fewer rows in one transaction.")
}

pub fn no_lock_service() -> SqlError {
    SqlError::new(sqlstate::CANNOT_CONNECT_NOW, "could not obtain a lock: no quorum")
        .hint("A majority of the nodes must be up and connected. Check \"quorate node ls\".")
}

/// Converts the error of an internal commit that was made on behalf of a client. The client's own
/// transaction has certainly not committed, so an unknown outcome becomes a retryable error.
pub fn not_committed(error: SqlError) -> SqlError {
    match error.sqlstate() {
        sqlstate::TRANSACTION_RESOLUTION_UNKNOWN => from_refusal(Refusal::Expired, |_, _| None),
        _ => error,
    }
}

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

/// The session's database was dropped or renamed.
pub fn no_such_database() -> SqlError {
    SqlError::new(sqlstate::INVALID_CATALOG_NAME, "the database of this session does not exist")
        .detail("It seems to have just been dropped or renamed.")
}

/// The error for a statement that cannot get a snapshot. A journal has no leader, so no timestamp
/// is known to include all commits.
pub fn no_fresh_snapshot() -> SqlError {
    SqlError::new(sqlstate::CANNOT_CONNECT_NOW, "could not obtain a snapshot: no quorum")
        .hint("A majority of the nodes must be up and connected. Check \"quorate node ls\".")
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

/// The hint for an error that reports an exceeded size limit of cluster version 1. Version 2 has
/// higher limits.
const FINALIZE_HINT: &str =
    "Larger ones require cluster version 2: run \"quorate cluster finalize\".";

/// The error for a transaction whose writes exceed `limit`. `is_configured` is true if the operator
/// set the limit, and false for the fixed limit of cluster version 1.
pub fn transaction_too_large(bytes: usize, limit: usize, is_configured: bool) -> SqlError {
    let mebibytes = limit >> 20;
    SqlError::new(
        sqlstate::PROGRAM_LIMIT_EXCEEDED,
        format!("transaction size limit {mebibytes}mb exceeded"),
    )
    .detail(format!("The transaction has written {} MB.", bytes.div_ceil(1 << 20)))
    .hint(if is_configured {
        "The limit is set by --max-transaction-size."
    } else {
        FINALIZE_HINT
    })
}

pub fn system_writes_too_large(limit: usize) -> SqlError {
    let message =
        format!("catalog changes and notifications of a transaction exceed {} MB", limit >> 20);
    SqlError::new(sqlstate::PROGRAM_LIMIT_EXCEEDED, message)
}

pub fn row_too_large_for_version() -> SqlError {
    SqlError::new(sqlstate::PROGRAM_LIMIT_EXCEEDED, "maximum row size exceeded").hint(FINALIZE_HINT)
}

pub fn transaction_too_old(limit: std::time::Duration) -> SqlError {
    SqlError::new(
        sqlstate::PROGRAM_LIMIT_EXCEEDED,
        format!("transaction age limit of {}s exceeded", limit.as_secs()),
    )
    .hint("The limit is set by --max-transaction-age.")
}

pub fn too_many_keys(limit: usize) -> SqlError {
    SqlError::new(sqlstate::PROGRAM_LIMIT_EXCEEDED, "transaction row limit exceeded")
        .detail(format!("A transaction may write at most {limit} rows and index entries."))
        .hint(FINALIZE_HINT)
}

/// The error for a large transaction whose COMMIT made no progress until its lease expired, so that
/// another node aborted it.
pub fn staged_commit_expired() -> SqlError {
    conflict().detail("The commit made no progress for longer than --large-commit-lease.")
}

/// The error for a transaction that created a table or index and committed the rows ahead, before
/// its own COMMIT. It is raised if the garbage collector has deleted those rows in the meantime.
pub fn rows_reclaimed() -> SqlError {
    conflict()
        .detail("The rows of a new table or index were reclaimed while this node was unreachable.")
}

/// The error for a session that is terminated by an administrator or by a node shutdown.
pub fn admin_shutdown() -> SqlError {
    SqlError::new(sqlstate::ADMIN_SHUTDOWN, "terminating connection due to administrator command")
        .severity(types::Severity::Fatal)
}

/// The error for a session that was asked to stop.
pub fn stopped(reason: StopReason) -> SqlError {
    match reason {
        StopReason::None | StopReason::Drain | StopReason::Terminate => admin_shutdown(),
        StopReason::Demotion => {
            let message = "terminating connection because the cluster is no longer the primary";
            SqlError::new(sqlstate::ADMIN_SHUTDOWN, message)
                .severity(Severity::Fatal)
                .detail("LISTEN and advisory locks do not move to the new primary.")
                .hint("Reconnect to the primary, then repeat LISTEN and take the locks again.")
        }
    }
}

/// The warning that a session receives inside a transaction while its node is being drained.
pub fn node_draining() -> SqlError {
    SqlError::new(sqlstate::WARNING, "this node is being drained")
        .severity(types::Severity::Warning)
        .detail("The connection will be closed when the current transaction ends.")
        .hint("Reconnect to another node.")
}

/// The error for a transaction that has run for longer than `transaction_timeout`.
pub fn transaction_timed_out() -> SqlError {
    SqlError::new(
        sqlstate::TRANSACTION_TIMEOUT,
        "terminating connection due to transaction timeout",
    )
    .severity(types::Severity::Fatal)
}

/// Converts the parser's error for the statement `text` into an error for the client.
pub fn from_syntax(error: syntax::SyntaxError, text: &str) -> SqlError {
    let mut sql = SqlError::new(error.sqlstate, error.message);
    if let Some(hint) = error.hint {
        sql = sql.hint(hint);
    }
    // The parser reports a 1-based character position, but `SqlError` takes a byte offset.
    match error.position {
        0 => sql,
        position => {
            let offset = text
                .char_indices()
                .nth(position as usize - 1)
                .map_or(text.len(), |(offset, _)| offset);
            sql.at(u32::try_from(offset).unwrap_or(u32::MAX))
        }
    }
}

/// The DETAIL of a conflict: the table, and the key if it can be decoded.
pub fn table_detail(name: &str, key: Option<String>) -> String {
    match key {
        Some(key) => format!("Table \"{name}\", key {key}."),
        None => format!("Table \"{name}\"."),
    }
}

/// The error for a session that panicked. Also increments the panic counter.
pub fn panicked() -> SqlError {
    metrics::counter!("quorate_session_panics_total").increment(1);
    SqlError::new(sqlstate::INTERNAL_ERROR, "internal error while running the statement")
        .detail("This session is terminated. Other sessions and stored data are not affected.")
        .severity(Severity::Fatal)
}

/// Runs `work`. Turns an exceeded resource limit into its SQL error, and a panic into an error that
/// ends only this session.
pub fn guarded<T>(work: impl FnOnce() -> SqlResult<T>) -> SqlResult<T> {
    std::panic::catch_unwind(AssertUnwindSafe(|| limits::catch(work)))
        .unwrap_or_else(|_| Err(panicked()))
}

pub fn warning(code: &'static str, message: &str) -> SqlError {
    SqlError::new(code, message).severity(Severity::Warning)
}

pub fn unsupported(what: &str) -> SqlError {
    SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, format!("{what} is not supported"))
}

pub fn no_cursor(name: &str) -> SqlError {
    SqlError::new(sqlstate::INVALID_CURSOR_NAME, format!("cursor \"{name}\" does not exist"))
}

pub fn failed_portal(name: &str) -> SqlError {
    SqlError::new(
        sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE,
        format!("portal \"{name}\" cannot be run"),
    )
}
