//! Runs utility statements and cursor operations on behalf of a function.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;

use procedures::Rows;
use syntax::ast::{Statement, Transaction as Control};
use types::{Oid, SqlResult};

use crate::execution::locking::attempt::not_repeatable;
use crate::execution::routines::session_requests::{Operation, Request, SessionMark};
use crate::session::Session;
use crate::session::block::Block;
use crate::session::commit::restart_block;
use crate::session::snapshot::{catch_up_with_locks, publish_change};
use crate::statements::cursors::{
    close_cursor, fetch_for_function, hold_loop_cursors, open_for_function,
};
use crate::statements::prepare::bind_execute;
use crate::statements::{UtilityResult, run_utility};

/// Serves one request, such as a utility statement, from a running function. The connection task
/// calls this while it waits for the function to finish.
pub fn serve_function_request(
    session: &mut Session,
    request: Request,
) -> Pin<Box<dyn Future<Output = ()> + Send + '_>> {
    Box::pin(async move {
        let Request { operation, reply } = request;
        session.functions.enter();
        let result = match operation {
            Operation::CatchUp => catch_up_for_function(session).await.map(|()| Rows::default()),
            Operation::FollowAccess => publish_change(session).await.map(|()| Rows::default()),
            Operation::Run { statement, text, role } => {
                run_for_function(session, &statement, &text, role).await
            }
            Operation::Bind { execute, role, bound } => {
                let before = session.functions.replace_role(Some(role));
                let result = bind_execute(session, &execute).await;
                session.functions.replace_role(before);
                result.map(|statement| drop(bound.send(statement))).map(|()| Rows::default())
            }
            Operation::Restore { mark, is_restart } => {
                restore(session, mark, is_restart).await.map(|()| Rows::default())
            }
            Operation::Open(cursor) => open_for_function(session, *cursor),
            Operation::Fetch { cursor, direction, is_move } => {
                fetch_for_function(session, cursor, direction, is_move).await
            }
            Operation::Close { cursor } => {
                close_cursor(&session.cell, &mut session.portals, Some(&cursor))
                    .map(|_| Rows::default())
            }
        };
        session.functions.leave();
        // The send fails only if the function was cancelled.
        let _ = reply.send(result);
    })
}

async fn run_for_function(
    session: &mut Session,
    statement: &Statement,
    text: &Arc<str>,
    role: (Oid, Arc<str>),
) -> SqlResult<Rows> {
    let mut rows = Rows::default();
    let result = match statement {
        Statement::Transaction(control) => {
            hold_loop_cursors(session).await?;
            restart_block(session, matches!(control, Control::Commit { .. })).await
        }
        other => {
            let before = session.functions.replace_role(Some(role));

            let result = run_utility(session, other, text).await;
            session.functions.replace_role(before);
            result.map(|answer| rows = rows_of(answer))
        }
    };
    if result.is_ok() {
        publish_change(session).await?;
    }
    result.map(|()| rows)
}

async fn catch_up_for_function(session: &mut Session) -> SqlResult<()> {
    catch_up_with_locks(session).await?;
    publish_change(session).await
}

async fn restore(session: &mut Session, mark: SessionMark, is_restart: bool) -> SqlResult<()> {
    session.portals.close_opened_since(mark.cursor_uses, &session.cell);
    if is_restart && session.portals.has_moved_since(mark.cursor_uses) {
        return Err(not_repeatable());
    }
    let is_changed =
        |block: &&mut Block| !block.catalog().is_some_and(|now| Arc::ptr_eq(now, &mark.catalog));
    let Some(block) = session.block.get_mut().filter(is_changed) else { return Ok(()) };
    block.undo_ddl(&mark.catalog, mark.drops)?;
    publish_change(session).await
}

fn rows_of(answer: UtilityResult) -> Rows {
    match answer {
        UtilityResult::Rows { columns, rows, .. } => Rows {
            columns: columns.iter().map(|column| (column.name.clone(), column.ty)).collect(),
            count: rows.len() as u64,
            rows: rows.into(),
        },
        UtilityResult::Tag(tag) => {
            let count = tag.rsplit(' ').next().and_then(|count| count.parse().ok());
            Rows { count: count.unwrap_or(0), ..Rows::default() }
        }
        UtilityResult::Planned { .. } => Rows::default(),
    }
}
