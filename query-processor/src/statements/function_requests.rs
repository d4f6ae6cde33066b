//! Runs utility statements and cursor operations on behalf of a function.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;

use commit::snapshots::Age;
use procedures::Rows;
use syntax::ast::{Statement, Transaction as Control};
use types::{Oid, SqlResult};

use crate::execution::mark::{SessionMark, not_repeatable};
use crate::execution::routines::session_requests::{Operation, Request};
use crate::session::Session;
use crate::session::block::BlockKind;
use crate::session::prepared::publish_system_views;
use crate::session::snapshot::{catch_up_with_locks, publish_change};
use crate::settings::MODES;
use crate::statements::cursors::{
    close_cursor, fetch_for_function, hold_loop_cursors, open_for_function,
};
use crate::statements::prepare::bind_execute;
use crate::statements::transaction_control::end_transaction;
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
            Operation::PublishViews => {
                publish_system_views(&session.cell, &session.prepared, &session.portals);
                Ok(Rows::default())
            }
            Operation::Run { statement, text, role } => {
                run_for_function(session, &statement, &text, role).await
            }
            Operation::Bind { execute, role, bound } => {
                session.ensure_block().state().set_provisional(false);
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
    if let Statement::Transaction(control) = statement
        && let Control::Commit { chain } | Control::Rollback { chain } = control
    {
        hold_loop_cursors(session).await?;
        let commits = matches!(control, Control::Commit { .. });
        end_transaction(session, commits, chain.then_some(BlockKind::Implicit)).await?;
        let state = Arc::clone(session.ensure_block().state());
        state.set_provisional(true);
        session.live.transaction_started(state.started_at());
        return publish_change(session).await.map(|()| Rows::default());
    }
    let block = session.ensure_block();
    let is_unused = block.state().is_provisional()
        && block.transaction().is_some_and(|open| open.has_only_read());
    let restarts = is_unused && chooses_snapshot(statement);
    if restarts {
        block.discard_transaction();
        // The new modes decide again whether the snapshot may be stale.
        if matches!(block.age(), Age::AtMost(_)) {
            block.set_age(Age::Now);
        }
    } else if !matches!(
        statement,
        Statement::Set(_) | Statement::Show(_) | Statement::SetConstraints(_)
    ) {
        block.state().set_provisional(false);
    }
    let before = session.functions.replace_role(Some(role));
    let result = run_utility(session, statement, text).await;
    session.functions.replace_role(before);
    if result.is_ok() || restarts {
        publish_change(session).await?;
    }
    result.map(rows_of)
}

/// Whether the statement sets something that must be known when the snapshot is taken.
fn chooses_snapshot(statement: &Statement) -> bool {
    let Statement::Set(set) = statement else {
        return matches!(
            statement,
            Statement::Transaction(Control::Set(_) | Control::SetSnapshot(_))
        );
    };
    let mut names = MODES.iter().chain(&["quorate.concurrency", "quorate.max_staleness"]);
    names.any(|name| set.name.eq_ignore_ascii_case(name))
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
    if session.block.get_mut().map_or(Ok(false), |block| block.restore(&mark))? {
        publish_change(session).await?;
    }
    Ok(())
}

fn rows_of(answer: UtilityResult) -> Rows {
    match answer {
        UtilityResult::Rows { columns, rows, .. } => Rows {
            columns: columns.iter().map(|column| (column.name.clone(), column.ty)).collect(),
            count: rows.len() as u64,
            rows: rows.into(),
        },
        UtilityResult::Tag(tag) => {
            let count = tag.strip_prefix("SELECT ").or_else(|| tag.strip_prefix("UPDATE "));
            let count = count.and_then(|count| count.parse().ok());
            Rows { count: count.unwrap_or(0), ..Rows::default() }
        }
        UtilityResult::Planned { .. } => Rows::default(),
    }
}
