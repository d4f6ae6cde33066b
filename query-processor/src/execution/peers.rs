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

/// As `Services::ask_cluster`, blocking until the answers arrive or the statement is interrupted.
pub fn ask_cluster(environment: &StatementEnvironment, request: Request) -> SqlResult<Replies> {
    environment.services.block_on(async {
        let mut replies = pin!(environment.services.ask_cluster(request));
        loop {
            match tokio::time::timeout(INTERRUPT_INTERVAL, &mut replies).await {
                Ok(replies) => return replies,
                Err(_) => environment.check_interrupts_now()?,
            }
        }
    })
}

/// Lists the sessions of all nodes, with a warning for each node that does not reply.
pub fn list_sessions(
    environment: &StatementEnvironment,
    filter: SessionFilter,
) -> SqlResult<Vec<SessionActivity>> {
    ask_cluster_and_warn(environment, Request::Sessions(filter)).map(Replies::into_sessions)
}

/// Signals a session on any node. Returns whether it was found.
pub fn signal_session(
    environment: &StatementEnvironment,
    process_id: i32,
    signal: Signal,
) -> SqlResult<bool> {
    // Through the node, a signal could reach a query processor process after this statement.
    if process_id == environment.interrupts.process_id() {
        signal.deliver(&environment.services.registry, process_id);
        return environment.check_interrupts_now().map(|()| true);
    }
    let replies = ask_cluster_and_warn(environment, Request::Signal { process_id, signal })?;
    Ok(replies.responses.iter().any(|response| matches!(response, Response::Signalled(true))))
}

fn ask_cluster_and_warn(
    environment: &StatementEnvironment,
    request: Request,
) -> SqlResult<Replies> {
    let replies = ask_cluster(environment, request)?;
    for node in &replies.unreachable {
        let message = format!("could not reach the sessions of node {node}");
        environment.session.notice(warning(sqlstate::WARNING, &message));
    }
    Ok(replies)
}
