//! Session state, and the interfaces through which a gateway hands sessions to query processors.
//!
//! The gateway owns the client's socket. A query processor borrows it together with the
//! [`SessionState`], executes statements, and returns both at a transaction boundary when it is
//! drained. Between transactions all of a session's state is plain data in [`SessionState`], so any
//! query processor can resume it.

pub mod cancel;
pub mod connection;
mod queued_stream;
pub mod route;
pub mod state;
pub mod verifier;

pub use cancel::{CancelKey, CancelRegistry, SessionHandle, StopReason, process_ids};
pub use connection::{ByteStream, ClientConnection};
pub use route::{ManagedProcessor, ProcessorFault, ProcessorView, Route};
pub use state::{
    HeldCursor, LastStatement, LiteralDateOrder, LiteralSettings, PreparedStatement, ResultColumn,
    SessionState, TemporaryState,
};
pub use verifier::ScramVerifier;

use protocol::journal::BoxFuture;

/// How serving a session ended.
pub enum Served {
    /// The client disconnected, or the session was terminated.
    Closed,
    /// The query processor released the session at a transaction boundary, so that another query
    /// processor can resume it.
    Detached(Box<ClientConnection>, Box<SessionState>),
    /// The query processor could not accept the session, and has sent nothing to the client.
    Refused(Box<ClientConnection>, Box<SessionState>),
}

/// A query processor as the gateway sees it.
pub trait QueryProcessor: Send + Sync {
    /// Serves the session until the client disconnects or the query processor is drained. The
    /// connection's input buffer may already hold a message. For a [`SessionStart::NewSession`],
    /// the client is still waiting for ParameterStatus, BackendKeyData and ReadyForQuery.
    fn serve(
        &self,
        connection: Box<ClientConnection>,
        state: Box<SessionState>,
        handle: SessionHandle,
        session_start: SessionStart,
    ) -> BoxFuture<Served>;
}

/// Whether a session has just been authenticated or comes from another query processor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SessionStart {
    NewSession,
    Resumed,
}

/// The attributes of a role that authentication needs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RoleCredentials {
    pub oid: types::Oid,
    pub login: bool,
    pub superuser: bool,
    /// `SCRAM-SHA-256$…`; `None` if no password was set.
    pub verifier: Option<String>,
    /// When the password expires, in microseconds since 2000-01-01 UTC.
    pub valid_until: Option<i64>,
    pub connection_limit: i32,
    /// The role's own name, followed by the roles that it is a direct or indirect member of.
    pub member_of: Vec<String>,
}

/// The attributes of a database that decide whether a given role may connect.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DatabaseAccess {
    pub oid: types::Oid,
    pub accepts_connections: bool,
    /// The role has the CONNECT privilege.
    pub may_connect: bool,
    /// The maximum number of non-superuser sessions on each node.
    pub connection_limit: Option<u32>,
}

/// Looks up roles and databases for authentication.
pub trait Directory: Send + Sync {
    /// Waits, for a limited time, until lookups of roles and databases reflect every change
    /// acknowledged so far on any node. Returns `false` if that could not be confirmed; lookups
    /// then use this node's local state.
    fn catch_up(&self) -> BoxFuture<bool>;

    fn role(&self, name: &str) -> BoxFuture<Result<Option<RoleCredentials>, types::SqlError>>;

    fn database(
        &self,
        name: &str,
        role: types::Oid,
    ) -> BoxFuture<Result<Option<DatabaseAccess>, types::SqlError>>;
}
