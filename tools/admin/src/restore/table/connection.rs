//! The SQL sessions of a table restore. The restore connects both to a temporary node that serves
//! the archived data and to the running cluster.

use exit::{Code, Exit};
use shell::connection::{ConnectError, ConnectOptions, Session};
pub use sql_text::quote_always as quote;

use crate::local_node::SqlTarget;

/// The session settings for a table restore. They override role and database defaults that could
/// change the text form of values, hide rows, or abort the copy.
const SETTINGS: &str = "\
    SET statement_timeout = 0; SET transaction_timeout = 0; SET lock_timeout = 0;
    SET idle_in_transaction_session_timeout = 0; SET idle_session_timeout = 0;
    SET default_transaction_read_only = off; SET default_transaction_isolation = 'repeatable read';
    SET quorate.max_staleness = 0; SET row_security = off; SET quote_all_identifiers = off;
    SET DateStyle = ISO; SET IntervalStyle = postgres; SET TimeZone = UTC; SET extra_float_digits = 3;
    SET lc_monetary = 'C'; SET array_nulls = on";
/// The search path makes the server print every name with its schema, and keeps names in the
/// restore's own queries from resolving to user-defined objects. `quorate.run_as_owner` keeps the
/// checks of domains and the expressions of virtual columns from running as a superuser.
pub const QUALIFY_NAMES: &str = "SET search_path = pg_catalog;
    SELECT set_config('quorate.run_as_owner', 'on', false) WHERE current_setting('is_superuser')::bool";

/// The connection options for one database.
pub struct Database(ConnectOptions);

impl Database {
    pub fn new(endpoint: SqlTarget, user: Option<String>, name: &str) -> Database {
        Database(ConnectOptions {
            host: Some(endpoint.host),
            port: Some(endpoint.port),
            user,
            password: endpoint.password,
            database: Some(name.to_owned()),
            ca_file: endpoint.ca_file,
            application_name: Some("quorate restore".to_owned()),
            ..ConnectOptions::default()
        })
    }

    /// Opens a session on this database. The session has its role's usual search path until the
    /// caller runs [`QUALIFY_NAMES`].
    pub async fn connect(&self) -> Result<Session, Exit> {
        let session = shell::connection::open(&self.0, 0, |_| {}).await.map_err(|error| {
            let is_down = matches!(error, ConnectError::Unreachable { .. });
            Exit::new(if is_down { Code::NotReady } else { Code::Usage }, error.to_string())
        })?;
        session.client.batch_execute(SETTINGS).await.map_err(sql_error)?;
        Ok(session)
    }
}

/// Converts a driver error. The exit code follows from its SQLSTATE.
pub fn sql_error(error: tokio_postgres::Error) -> Exit {
    let Some(server_error) = error.as_db_error() else {
        let cause = std::error::Error::source(&error).map(|cause| format!(": {cause}"));
        return Exit::failure(format!("{error}{}", cause.unwrap_or_default()));
    };
    let state = server_error.code().code();
    let code = match state {
        "53100" => Code::DiskFull,
        "XX001" => Code::Corrupt,
        _ if state.starts_with("42") || state.starts_with("3F") => Code::Usage,
        _ => Code::Failure,
    };
    Exit::new(code, format!("{} ({state})", server_error.message()))
}
