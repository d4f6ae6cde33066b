//! `DETACH PARTITION … CONCURRENTLY`, in two transactions.
//!
//! The first commits the new definitions without excluding writers. The second waits for the writers of the detached table and
//! claims it, so that no transaction with the old definitions can commit rows there after the statement has returned.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use ddl::DdlEffects;
use locks::{Mode, Wait};
use protocol::TableId;
use types::{Oid, SqlError, SqlResult, sqlstate};

use crate::execution::environment::StatementEnvironment;
use crate::session::Session;
use crate::session::table_locks::barrier;
use crate::statements::Answer;

impl Session {
    pub(super) async fn detach_concurrently(
        &mut self,
        environment: Arc<StatementEnvironment>,
        made: DdlEffects,
        partition: Oid,
    ) -> SqlResult<Answer> {
        let tag = crate::session::ddl::apply(self, environment, made).await?;
        self.end_inner(true).await?;
        self.cell.may_retry.store(false, Ordering::Relaxed);
        self.exclude_earlier_writers(partition).await.map_err(|error| {
            error.hint("The partition is detached, but open transactions may still write to it.")
        })?;
        Ok(Answer::Tag(tag))
    }

    async fn exclude_earlier_writers(&mut self, table: Oid) -> SqlResult<()> {
        loop {
            let environment = self.environment().await?;
            let (transaction, tables) =
                (&environment.transaction, environment.catalog.with_descendants(table));
            let wanted: Vec<_> = tables.iter().map(|oid| (*oid, Mode::TableShare)).collect();
            if transaction.is_locking()
                && !self.lock_relations(&environment, &wanted, Wait::Queue).await?
            {
                continue;
            }
            let ids = tables.into_iter().map(TableId).collect();
            let Some(tau) = barrier(&environment.services, &ids).await? else {
                let message = "could not exclude the writers of the detached partition";
                return Err(SqlError::new(sqlstate::LOCK_NOT_AVAILABLE, message));
            };
            // Writers that queue behind the lock must start after the claim, or they would conflict with it.
            transaction.locks.raise_horizon(tau);
            transaction.timestamps().into_iter().for_each(|mut all| all.note_barrier(tau));
            self.state.last_commit = self.state.last_commit.max(tau);
            return Ok(());
        }
    }
}
