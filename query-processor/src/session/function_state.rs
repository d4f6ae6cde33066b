//! The session's side of the channel on which running functions send it requests.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;

use types::Oid;

use crate::execution::routines::session_requests::{Request, Requests};
use crate::session::Session;

/// Serves a running function's request, such as a utility statement. It is a function pointer so
/// that the `session` module does not depend on the module that runs utility statements.
pub type FunctionHandler =
    for<'a> fn(&'a mut Session, Request) -> Pin<Box<dyn Future<Output = ()> + Send + 'a>>;

/// Receives the requests that running functions send to their session, such as to run a utility
/// statement.
pub struct FunctionState {
    requests: Requests,
    handler: FunctionHandler,
    depth: u32,
    statement_time: i64,
    role: Option<(Oid, Arc<str>)>,
}

impl FunctionState {
    pub fn new(requests: Requests, handler: FunctionHandler) -> FunctionState {
        FunctionState { requests, handler, depth: 0, statement_time: 0, role: None }
    }

    pub async fn next_request(&mut self) -> Option<Request> {
        self.requests.recv().await
    }

    pub fn handler(&self) -> FunctionHandler {
        self.handler
    }

    pub fn enter(&mut self) {
        self.depth += 1;
    }

    pub fn leave(&mut self) {
        self.depth -= 1;
    }

    /// Whether the session is serving a request from a running function, such as a utility
    /// statement or a cursor operation.
    pub fn is_active(&self) -> bool {
        self.depth > 0
    }

    /// The value of `statement_timestamp()` for a statement that begins at `now`. A function's
    /// statement has that of the client's.
    pub fn begin_statement(&mut self, now: i64) -> i64 {
        if !self.is_active() {
            self.statement_time = now;
        }
        self.statement_time
    }

    /// If a function is currently running a utility statement, the role under which that statement
    /// runs.
    pub fn role(&self) -> Option<&(Oid, Arc<str>)> {
        self.role.as_ref()
    }

    pub fn replace_role(&mut self, role: Option<(Oid, Arc<str>)>) -> Option<(Oid, Arc<str>)> {
        std::mem::replace(&mut self.role, role)
    }
}
