//! The errors of an import, and which of them are retried. No error holds the text of a statement,
//! because some statements contain passwords.

use shell::connection::ConnectError;

use crate::database::Side;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The options are wrong, or the step does not fit the import's state.
    #[error("{0}")]
    Usage(String),
    #[error("{0}")]
    NoDatabase(String),
    /// A failure that another attempt may not have.
    #[error("{0}")]
    Unavailable(String),
    /// A server refused a statement, and would refuse it again.
    #[error("{side}: {message}")]
    Sql { side: Side, message: String },
    #[error("another quorate import has taken over; see --status")]
    Superseded,
    #[error("{0}")]
    Failed(String),
}

/// Whether the SQLSTATE reports a lost connection, a conflict, a timeout of a lock, an object in use
/// or a server that is not ready.
fn is_transient(sqlstate: &str) -> bool {
    let classes =
        ["08", "40", "57P0", "25P03", "53000", "53300", "53400", "55P03", "55006", "72000"];
    classes.iter().any(|start| sqlstate.starts_with(start))
}

impl Error {
    pub fn of_statement(side: Side, error: &tokio_postgres::Error) -> Error {
        let Some(refusal) = error.as_db_error() else {
            let cause = std::error::Error::source(error).map(|cause| format!(": {cause}"));
            return Error::Unavailable(format!("{side}: {error}{}", cause.unwrap_or_default()));
        };
        let sqlstate = refusal.code().code();
        let mut message = format!("{} ({sqlstate})", refusal.message());
        message.extend(refusal.detail().map(|detail| format!(": {detail}")));
        if is_transient(sqlstate) {
            return Error::Unavailable(format!("{side}: {message}"));
        }
        Error::Sql { side, message }
    }

    pub fn of_connection(side: Side, error: ConnectError) -> Error {
        let message = format!("{side}: {error}");
        match (error, side) {
            (ConnectError::Unreachable { .. }, _) => Error::Unavailable(message),
            (ConnectError::Rejected { sqlstate, .. }, _) => match sqlstate.as_deref() {
                Some("3D000") => Error::NoDatabase(message),
                Some(sqlstate) if !is_transient(sqlstate) => Error::Usage(message),
                _ => Error::Unavailable(message),
            },
            (ConnectError::PasswordRequired { address }, Side::Target) => Error::Usage(format!(
                "target: the server at {address} needs a password; set QUORATE_PASSWORD"
            )),
            (ConnectError::Tls(_), Side::Source) => Error::Usage(format!(
                "{message}\nHINT:  The source's TLS options are sslmode and sslrootcert in its URL."
            )),
            (
                ConnectError::Options(_)
                | ConnectError::Tls(_)
                | ConnectError::PasswordCommand(_)
                | ConnectError::PasswordRequired { .. },
                _,
            ) => Error::Usage(message),
        }
    }
}
