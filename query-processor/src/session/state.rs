//! The small states of a session, one type per concern.

use std::ops::Range;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Instant;

use types::Oid;

use crate::execution::environment::StatementEnvironment;
use crate::execution::routines::session_requests::{Request, Requests};
use crate::session::Session;
use crate::statistics::usage::Counters;

/// Whether the session continues.
#[derive(Default)]
pub struct Lifecycle {
    is_disconnected: bool,
    is_terminated: bool,
    is_detached: bool,
    was_warned_of_drain: bool,
}

impl Lifecycle {
    /// The client has closed the connection.
    pub fn disconnect(&mut self) {
        self.is_disconnected = true;
    }

    pub fn is_disconnected(&self) -> bool {
        self.is_disconnected
    }

    /// A FATAL error was sent.
    pub fn terminate(&mut self) {
        self.is_terminated = true;
    }

    pub fn is_terminated(&self) -> bool {
        self.is_terminated
    }

    /// The session moves to another query processor and keeps its locks and temporary tables.
    pub fn detach(&mut self) {
        self.is_detached = true;
    }

    pub fn is_detached(&self) -> bool {
        self.is_detached
    }

    /// True once: the client has yet to be warned that the node is draining.
    pub fn take_drain_warning(&mut self) -> bool {
        !std::mem::replace(&mut self.was_warned_of_drain, true)
    }
}

/// The progress through a query string. Its last command tag is sent only after the implicit transaction has committed.
#[derive(Default)]
pub struct SimpleQueryState {
    position: usize,
    is_multi_statement: bool,
    is_last_statement: bool,
    deferred_tag: Option<String>,
}

impl SimpleQueryState {
    pub fn begin_statement(&mut self, index: usize, count: usize) {
        self.position = index;
        self.is_multi_statement = count > 1;
        self.is_last_statement = index + 1 == count;
    }

    /// Which statement of the query string is running, from 0.
    pub fn position(&self) -> usize {
        self.position
    }

    /// Whether the statement shares an implicit transaction block with others.
    pub fn is_multi_statement(&self) -> bool {
        self.is_multi_statement
    }

    /// Holds back the tag if it must wait for the commit. Returns whether it did.
    pub fn defer_tag(&mut self, tag: &str) -> bool {
        if self.is_last_statement {
            self.deferred_tag = Some(tag.to_owned());
        }
        self.is_last_statement
    }

    pub fn take_deferred_tag(&mut self) -> Option<String> {
        self.is_last_statement = false;
        self.deferred_tag.take()
    }

    pub fn end(&mut self) {
        *self = SimpleQueryState::default();
    }
}

/// The state carried between the messages of the extended query protocol.
#[derive(Default)]
pub struct ExtendedQueryState {
    environment: Option<Arc<StatementEnvironment>>,
    error_text: Option<Arc<str>>,
}

impl ExtendedQueryState {
    /// Lets the next message of the same statement reuse the environment; `None` when the statement is over.
    pub fn keep_environment(&mut self, environment: Option<Arc<StatementEnvironment>>) {
        self.environment = environment;
    }

    pub fn take_environment(&mut self) -> Option<Arc<StatementEnvironment>> {
        self.environment.take()
    }

    pub fn statement_time(&self) -> Option<i64> {
        self.environment.as_ref().map(|environment| environment.statement_time)
    }

    /// Remembers the SQL text that the position of an error refers to.
    pub fn set_error_text(&mut self, text: &Arc<str>) {
        self.error_text = Some(Arc::clone(text));
    }

    pub fn take_error_text(&mut self) -> Option<Arc<str>> {
        self.error_text.take()
    }
}

/// Serves a function's request. It is a function pointer because it runs utility statements, which
/// are a layer above the session.
pub type FunctionHandler =
    for<'a> fn(&'a mut Session, Request) -> Pin<Box<dyn Future<Output = ()> + Send + 'a>>;

/// The requests of running functions.
pub struct FunctionState {
    requests: Requests,
    handler: FunctionHandler,
    depth: u32,
    role: Option<(Oid, Arc<str>)>,
}

impl FunctionState {
    pub fn new(requests: Requests, handler: FunctionHandler) -> FunctionState {
        FunctionState { requests, handler, depth: 0, role: None }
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

    /// Whether a request is being served.
    pub fn is_active(&self) -> bool {
        self.depth > 0
    }

    /// The role of the function whose utility statement is running.
    pub fn role(&self) -> Option<&(Oid, Arc<str>)> {
        self.role.as_ref()
    }

    pub fn replace_role(&mut self, role: Option<(Oid, Arc<str>)>) -> Option<(Oid, Arc<str>)> {
        std::mem::replace(&mut self.role, role)
    }
}

/// Times the running statement for `pg_stat_statements`.
#[derive(Default)]
pub struct StatementTimer {
    began: Option<Instant>,
    range: Option<Range<usize>>,
    counters: Option<Arc<Counters>>,
}

impl StatementTimer {
    pub fn start(&mut self) {
        *self = StatementTimer { began: Some(Instant::now()), range: None, counters: None };
    }

    /// Sets the statement's position in the query string; `None` if it is the only statement.
    pub fn set_range(&mut self, range: Option<Range<usize>>) {
        self.range = range;
    }

    /// Chooses the `pg_stat_statements` entry, unless an enclosing statement has chosen one.
    pub fn count_as(&mut self, counters: impl FnOnce(Option<Range<usize>>) -> Arc<Counters>) {
        if self.began.is_some() && self.counters.is_none() {
            self.counters = Some(counters(self.range.take()));
        }
    }

    pub fn finish(&mut self, tag: &str) {
        if let Some((began, counters)) = self.began.take().zip(self.counters.take()) {
            let rows = tag.rsplit(' ').next().and_then(|rows| rows.parse().ok());
            counters.add(began.elapsed(), rows.unwrap_or(0));
        }
    }
}
