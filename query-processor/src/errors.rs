//! The PostgreSQL errors of sessions.

use std::panic::AssertUnwindSafe;

pub use commit::errors::{
    conflict, from_read, from_refusal, outcome_unknown, rows_reclaimed, staged_commit_expired,
};
use protocol::transaction::Refusal;
use session::StopReason;
use types::{Severity, SqlError, SqlResult, sqlstate};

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

/// The session's database was dropped or renamed.
pub fn no_such_database() -> SqlError {
    SqlError::new(sqlstate::INVALID_CATALOG_NAME, "the database of this session does not exist")
        .detail("It seems to have just been dropped or renamed.")
}

/// The error for a transaction whose writes exceed `limit`. `is_configured` is true if the operator
/// set the limit, and false for the fixed limit of a transaction that cannot spill.
pub fn transaction_too_large(bytes: usize, limit: usize, is_configured: bool) -> SqlError {
    let mebibytes = limit >> 20;
    let error = SqlError::new(
        sqlstate::PROGRAM_LIMIT_EXCEEDED,
        format!("transaction size limit {mebibytes}mb exceeded"),
    )
    .detail(format!("The transaction has written {} MB.", bytes.div_ceil(1 << 20)));
    if is_configured { error.hint("The limit is set by --max-transaction-size.") } else { error }
}

pub fn system_writes_too_large(limit: usize) -> SqlError {
    let message =
        format!("catalog changes and notifications of a transaction exceed {} MB", limit >> 20);
    SqlError::new(sqlstate::PROGRAM_LIMIT_EXCEEDED, message)
}

pub fn commit_exceeds_memory(bytes: u64, limit: u64, node: u32) -> SqlError {
    let (size, most) = (bytes.div_ceil(1 << 20), limit >> 20);
    SqlError::new(sqlstate::OUT_OF_MEMORY, "out of memory")
        .detail(format!(
            "A value or commit of {size} MiB exceeds the {most} MiB that node {node} can hold."
        ))
        .hint("Raise --max-memory on that node, reduce its caches, or remove it if it is down for good.")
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
        StopReason::Expiry => {
            let message = "terminating connection because the session has reached its maximum age";
            SqlError::new(sqlstate::ADMIN_SHUTDOWN, message)
                .severity(Severity::Fatal)
                .hint("Reconnect with a new token.")
        }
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
