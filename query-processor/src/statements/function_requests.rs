//! Runs utility statements and cursor operations on behalf of a function.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;

use catalog::Catalog;
use procedures::Rows;
use syntax::ast::{Statement, Transaction as Control};
use types::{Oid, SqlResult};

use crate::execution::routines::session_requests::{Changed, Operation, Request};
use crate::session::Session;
use crate::statements::Answer;

impl Session {
    /// Serves one request of a function that the connection task is waiting for.
    pub fn serve(&mut self, request: Request) -> Pin<Box<dyn Future<Output = ()> + Send + '_>> {
        Box::pin(async move {
            let Request { operation, reply } = request;
            self.functions.enter();
            let answered = match operation {
                Operation::CatchUp => self.catch_up_inner().await.map(|()| Rows::default()),
                Operation::FollowAccess => self.publish_change().await.map(|()| Rows::default()),
                Operation::Run { statement, text, role } => {
                    self.run_inner(&statement, &text, role).await
                }
                Operation::Restore { catalog, drops } => {
                    self.restore(catalog, drops).await.map(|()| Rows::default())
                }
                Operation::Open(cursor, snapshot) => self.open_inner(cursor, snapshot),
                Operation::Fetch { cursor, direction, is_move } => {
                    self.fetch_inner(cursor, direction, is_move).await
                }
                Operation::Close { cursor } => {
                    self.close_cursor(Some(&cursor)).map(|_| Rows::default())
                }
            };
            self.functions.leave();
            // The send fails only if the function was cancelled.
            let _ = reply.send(answered);
        })
    }

    async fn run_inner(
        &mut self,
        statement: &Statement,
        text: &Arc<str>,
        role: (Oid, Arc<str>),
    ) -> SqlResult<Rows> {
        let mut rows = Rows::default();
        let result = match statement {
            Statement::Transaction(Control::Commit { .. }) => self.end_inner(true).await,
            Statement::Transaction(Control::Rollback { .. }) => self.end_inner(false).await,
            other => {
                let before = self.functions.replace_role(Some(role));

                let answered = self.utility(other, text).await;
                self.functions.replace_role(before);
                answered.map(|answer| rows = rows_of(answer))
            }
        };
        if result.is_ok() {
            self.publish_change().await?;
        }
        result.map(|()| rows)
    }

    async fn catch_up_inner(&mut self) -> SqlResult<()> {
        self.catch_up_with_locks().await?;
        self.publish_change().await
    }

    async fn restore(&mut self, catalog: Arc<Catalog>, drops: usize) -> SqlResult<()> {
        if let Some(block) = &mut self.block {
            block.restore_catalog(catalog);
            block.drops.truncate(drops);
        }
        self.publish_change().await
    }

    async fn publish_change(&mut self) -> SqlResult<()> {
        let environment = self.environment().await?;
        environment.transaction.track_reads();
        let drops = self.block.as_ref().map_or(0, |block| block.drops.len());
        self.cell.set_changed(Changed {
            catalog: Arc::clone(&environment.catalog),
            catalog_at: environment.attempt.catalog_at(),
            transaction: Arc::clone(&environment.transaction),
            drops,
        });
        Ok(())
    }
}

fn rows_of(answer: Answer) -> Rows {
    match answer {
        Answer::Rows { columns, rows, .. } => Rows {
            columns: columns.iter().map(|column| (column.name.clone(), column.ty)).collect(),
            count: rows.len() as u64,
            rows: rows.into(),
        },
        Answer::Tag(tag) => {
            let count = tag.rsplit(' ').next().and_then(|count| count.parse().ok());
            Rows { count: count.unwrap_or(0), ..Rows::default() }
        }
        Answer::Planned { .. } => Rows::default(),
    }
}
