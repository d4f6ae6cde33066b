//! Requests from a running function to its session: DDL, SET, cursors and a procedure's COMMIT.
//!
//! The function runs on a worker thread while the session's task waits for it. The session's task
//! executes each request, and then gives the function the resulting catalog and transaction.

use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::time::Duration;

use catalog::Catalog;
use procedures::Rows;
use syntax::ast::{FetchDirection, Statement, Transaction as Control};
use tokio::sync::mpsc;
use types::{Datum, Oid, SqlError, SqlResult, sqlstate};

use crate::execution::environment::StatementEnvironment;
use crate::execution::locking::collection;
use crate::execution::mark::{BlockMark, SessionMark};
use crate::execution::prepared::Prepared;
use crate::execution::routines::queries::OpenedCursor;
use crate::transaction::Transaction;

/// How often a waiting function checks for cancellation.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The session's catalog and transaction after a function has run a utility statement, such as DDL
/// or COMMIT.
#[derive(Clone)]
pub struct FunctionChange {
    pub catalog: Arc<Catalog>,
    /// Under READ COMMITTED, the timestamp up to which `catalog` is known to be current.
    pub catalog_at: protocol::Timestamp,
    pub transaction: Arc<Transaction>,
    pub block: BlockMark,
}

/// The operation that a function asks its session to perform.
pub enum Operation {
    Run {
        statement: Arc<Statement>,
        text: Arc<str>,
        role: (Oid, Arc<str>),
    },
    /// Evaluates the arguments of EXECUTE, and sends them with the prepared statement to `bound`.
    Bind {
        execute: Box<syntax::ast::Execute>,
        role: (Oid, Arc<str>),
        bound: SyncSender<(Arc<Prepared>, Vec<Datum>)>,
    },
    Open(Box<OpenedCursor>),
    Fetch {
        cursor: String,
        direction: FetchDirection,
        is_move: bool,
    },
    Close {
        cursor: String,
    },
    /// Reloads the catalog after the function has acquired a lock. The function must see all DDL
    /// that other transactions committed before it got the lock.
    CatchUp,
    /// Refreshes the privileges that the running function sees, because another transaction may
    /// have changed them.
    FollowAccess,
    /// Lists the prepared statements and cursors, for a plan that [`reads_session_views`].
    PublishViews,
    /// Undoes the DDL and LISTEN since `mark`, and closes the cursors that were opened since, for an exception
    /// handler or for the restart of a statement.
    Restore {
        mark: SessionMark,
        is_restart: bool,
    },
}

pub struct Request {
    pub operation: Operation,
    pub reply: SyncSender<SqlResult<Rows>>,
}

pub type Requests = mpsc::Receiver<Request>;
pub type Requester = mpsc::Sender<Request>;

pub fn channel() -> (Requester, Requests) {
    mpsc::channel(1)
}

/// Sends a request to the session, and blocks the function's thread until the reply arrives. The
/// reply to opening a cursor has one column, whose name is the cursor's name.
pub fn send(environment: &StatementEnvironment, operation: Operation) -> SqlResult<Rows> {
    let session_ended = || {
        SqlError::new(sqlstate::QUERY_CANCELED, "canceling function because its session has ended")
    };
    // Fail if the function is running on the session's own task, because waiting for the session's
    // reply would then deadlock. Apart from triggers that send no request, a function runs on that
    // task only if the planner did not see the call. For example, parsing an array from text can
    // evaluate a domain's CHECK constraint, which can call a function.
    if crate::governor::is_in_session_task() {
        return Err(SqlError::new(
            sqlstate::FEATURE_NOT_SUPPORTED,
            "a function that is called during type input cannot run utility statements or use cursors",
        ));
    }
    collection::stop(environment)?;
    // A restart cannot undo every request, so the statement must not stop at a hot key any more.
    environment.transaction.do_not_wait();
    let (reply, receiver): (_, Receiver<SqlResult<Rows>>) = sync_channel(1);
    let requester = environment.session.requester().ok_or_else(session_ended)?;
    let mut request = Request { operation, reply };
    loop {
        match requester.try_send(request) {
            Ok(()) => break,
            Err(mpsc::error::TrySendError::Full(back)) => {
                environment.check_interrupts_now()?;
                request = back;
                std::thread::park_timeout(POLL_INTERVAL);
            }
            Err(mpsc::error::TrySendError::Closed(_)) => return Err(session_ended()),
        }
    }
    loop {
        match receiver.recv_timeout(POLL_INTERVAL) {
            Ok(result) => return result,
            Err(RecvTimeoutError::Timeout) => environment.check_interrupts_now()?,
            Err(RecvTimeoutError::Disconnected) => return Err(session_ended()),
        }
    }
}

/// Fails unless the utility statement is allowed inside a function.
pub fn check(statement: &Statement) -> SqlResult<()> {
    refuse_as_of(statement)?;
    let refused = |what: &str| {
        Err(SqlError::new(
            sqlstate::ACTIVE_SQL_TRANSACTION,
            format!("{what} cannot be executed from a function"),
        ))
    };
    match statement {
        Statement::Vacuum(analyze) if !analyze.vacuum => Ok(()),
        Statement::Discard(syntax::ast::DiscardTarget::All) => refused("DISCARD ALL"),
        Statement::Discard(_)
        | Statement::Show(_)
        | Statement::Do(_)
        | Statement::Declare(_)
        | Statement::Fetch(_)
        | Statement::Close(_)
        | Statement::Prepare(_)
        | Statement::Deallocate(_)
        | Statement::Set(_)
        | Statement::SetConstraints(_)
        | Statement::Listen(_)
        | Statement::Unlisten(_)
        | Statement::Notify(_)
        | Statement::Lock(_) => Ok(()),
        Statement::Transaction(
            Control::Commit { .. }
            | Control::Rollback { .. }
            | Control::Set(_)
            | Control::SetSnapshot(_)
            | Control::SetSessionCharacteristics(_),
        ) => Ok(()),
        Statement::Transaction(_) => Err(SqlError::new(
            sqlstate::FEATURE_NOT_SUPPORTED,
            "unsupported transaction command in PL/pgSQL",
        )),
        Statement::Vacuum(_) => refused("VACUUM"),
        Statement::Checkpoint => refused("CHECKPOINT"),
        other if ddl::is_ddl(other) => Ok(()),
        _ => Err(SqlError::new(
            sqlstate::FEATURE_NOT_SUPPORTED,
            "this statement is not supported in functions",
        )),
    }
}

/// Fails for AS OF SYSTEM TIME, because a function reads at the snapshot of its transaction.
pub fn refuse_as_of(statement: &Statement) -> SqlResult<()> {
    if statement.as_of().is_none() {
        return Ok(());
    }
    let message = "AS OF SYSTEM TIME is not supported in functions";
    Err(SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message)
        .hint("Put the clause on the statement that calls the function, or on BEGIN."))
}

/// Whether the plan reads a view whose rows only the session's task knows.
pub fn reads_session_views(plan: &planner::plan::Statement) -> bool {
    let names = ["pg_prepared_statements", "pg_cursors"];
    plan.relations.iter().any(|used| {
        used.relation.oid < types::oid::FIRST_USER_OID
            && names.contains(&used.relation.name.as_str())
    })
}
