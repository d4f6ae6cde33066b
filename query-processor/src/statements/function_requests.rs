//! Runs utility statements and cursor operations on behalf of a function.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;

use catalog::Catalog;
use procedures::Rows;
use syntax::ast::{Statement, Transaction as Control};
use types::{Oid, SqlResult};

use crate::execution::routines::session_requests::{FunctionChange, Operation, Request};
use crate::session::Session;
use crate::session::commit::restart_block;
use crate::session::snapshot::{catch_up_with_locks, statement_environment};
use crate::statements::cursors::{close_cursor, fetch_for_function, open_for_function};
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
            Operation::Restore { catalog, drops } => {
                undo_function_ddl(session, catalog, drops).await.map(|()| Rows::default())
            }
            Operation::Open(cursor, snapshot) => open_for_function(session, cursor, snapshot),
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
        Statement::Transaction(Control::Commit { .. }) => restart_block(session, true).await,
        Statement::Transaction(Control::Rollback { .. }) => restart_block(session, false).await,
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

async fn undo_function_ddl(
    session: &mut Session,
    catalog: Arc<Catalog>,
    drops: usize,
) -> SqlResult<()> {
    if let Some(block) = session.block.get_mut() {
        block.undo_ddl(catalog, drops);
    }
    publish_change(session).await
}

async fn publish_change(session: &mut Session) -> SqlResult<()> {
    let environment = statement_environment(session).await?;
    environment.transaction.track_reads();
    let drops = session.block.get().map_or(0, |block| block.drop_count());
    session.cell.set_changed(FunctionChange {
        catalog: Arc::clone(&environment.catalog),
        catalog_at: environment.attempt.catalog_at(),
        transaction: Arc::clone(&environment.transaction),
        drops,
    });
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
            let count = tag.rsplit(' ').next().and_then(|count| count.parse().ok());
            Rows { count: count.unwrap_or(0), ..Rows::default() }
        }
        UtilityResult::Planned { .. } => Rows::default(),
    }
}
