//! What a client's session is between transactions, and how gateways and query processors pass it on.
//!
//! The gateway owns the client's socket; a query processor borrows it together with the [`SessionState`], serves
//! statements, and gives both back at a transaction boundary when it is asked to let go. Everything a session owns
//! between transactions is in [`SessionState`], plain data, so that any query processor can go on with it.

pub mod cancel;
pub mod connection;
pub mod route;
pub mod state;
pub mod verifier;

pub use cancel::{CancelKey, CancelRegistry, SessionHandle, StopReason, process_ids};
pub use connection::{ByteStream, ClientConnection};
pub use route::{ManagedProcessor, ProcessorView, Route, Trouble};
pub use state::{
    HeldCursor, LastStatement, LiteralDateOrder, LiteralSettings, PreparedStatement, ResultColumn,
    SessionState, TemporaryState,
};
pub use verifier::ScramVerifier;

use protocol::journal::BoxFuture;

/// How serving a session ended.
pub enum Served {
    /// The client is gone, or was told to go.
    Closed,
    /// The query processor lets go at a transaction boundary; somebody else goes on.
    Detached(Box<ClientConnection>, Box<SessionState>),
    /// The query processor could not take the session, of which the client was told nothing yet.
    Refused(Box<ClientConnection>, Box<SessionState>),
}

/// A query processor as the gateway sees it.
pub trait QueryProcessor: Send + Sync {
    /// Serves the session until the client leaves or the query processor is drained. The first message of the client
    /// may already be in the connection's read buffer. `greet`: the session is new, and the client still waits for
    /// ParameterStatus, BackendKeyData and ReadyForQuery.
    fn serve(
        &self,
        connection: Box<ClientConnection>,
        state: Box<SessionState>,
        handle: SessionHandle,
        greet: Greet,
    ) -> BoxFuture<Served>;
}

/// Whether a served session has just been authenticated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Greet {
    NewSession,
    Resumed,
}

/// What authentication needs to know about a role.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RoleCredentials {
    pub oid: types::Oid,
    pub login: bool,
    pub superuser: bool,
    /// `SCRAM-SHA-256$…`; `None` if no password was set.
    pub verifier: Option<String>,
    /// Microseconds since 2000-01-01 UTC.
    pub valid_until: Option<i64>,
    pub connection_limit: i32,
    /// Names of the roles that it is a member of, through others too; itself is the first.
    pub member_of: Vec<String>,
}

/// What a database says to a role that wants to connect.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DatabaseTerms {
    pub oid: types::Oid,
    pub accepts_connections: bool,
    /// The role has the privilege CONNECT.
    pub may_connect: bool,
    /// Of roles that are no superusers, on one node.
    pub connection_limit: Option<u32>,
}

/// Looks up roles and databases for authentication.
pub trait Directory: Send + Sync {
    /// Waits a bounded time until look-ups reflect every change acknowledged so far, on any node. `false` if that could
    /// not be confirmed; look-ups then answer from what this node knows.
    fn catch_up(&self) -> BoxFuture<bool> {
        Box::pin(std::future::ready(true))
    }

    fn role(&self, name: &str) -> BoxFuture<Result<Option<RoleCredentials>, types::SqlError>>;

    fn database(
        &self,
        name: &str,
        role: types::Oid,
    ) -> BoxFuture<Result<Option<DatabaseTerms>, types::SqlError>>;
}
