//! Requests of a statement to the other nodes, such as listing and signalling sessions.

use std::pin::pin;
use std::time::Duration;

use catalog::SessionActivity;
use types::{SqlResult, sqlstate};

use crate::errors::warning;
use crate::execution::environment::StatementEnvironment;
use crate::services::peers::{Replies, Request, Response, SessionFilter, Signal};

/// How often a statement that waits for other nodes checks for cancellation.
const INTERRUPT_INTERVAL: Duration = Duration::from_millis(50);

impl StatementEnvironment {
    /// As `Services::ask_cluster`, blocking until the answers arrive or the statement is interrupted.
    pub fn ask_cluster(&self, request: Request) -> SqlResult<Replies> {
        self.services.block_on(async {
            let mut replies = pin!(self.services.ask_cluster(request));
            loop {
                match tokio::time::timeout(INTERRUPT_INTERVAL, &mut replies).await {
                    Ok(replies) => return replies,
                    Err(_) => self.check_interrupts_now()?,
                }
            }
        })
    }

    /// Lists the sessions of all nodes, with a warning for each node that does not reply.
    pub fn list_sessions(&self, filter: SessionFilter) -> SqlResult<Vec<SessionActivity>> {
        self.ask_and_warn(Request::Sessions(filter)).map(Replies::into_sessions)
    }

    /// Signals a session on any node. Returns whether it was found.
    pub fn signal_session(&self, process_id: i32, signal: Signal) -> SqlResult<bool> {
        let replies = self.ask_and_warn(Request::Signal { process_id, signal })?;
        // The session may have signalled itself.
        self.check_interrupts_now()?;
        Ok(replies.responses.iter().any(|response| matches!(response, Response::Signalled(true))))
    }

    fn ask_and_warn(&self, request: Request) -> SqlResult<Replies> {
        let replies = self.ask_cluster(request)?;
        for node in &replies.unreachable {
            let message = format!("could not reach the sessions of node {node}");
            self.session.notice(warning(sqlstate::WARNING, &message));
        }
        Ok(replies)
    }
}
