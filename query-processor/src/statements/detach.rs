//! `DETACH PARTITION … CONCURRENTLY`, in two transactions.
//!
//! The first transaction commits the new table definitions while writers keep running. The second
//! waits for the writers of the detached table if it runs in locking mode. It then makes an empty
//! commit that conflicts with all remaining writers, so they abort. After the statement has
//! returned, no transaction that uses the old definitions can commit rows to that table.

use std::sync::Arc;

use coordination::barriers::barrier;
use ddl::DdlEffects;
use locks::{Mode, Wait};
use protocol::TableId;
use types::{Oid, SqlError, SqlResult, sqlstate};

use crate::execution::environment::StatementEnvironment;
use crate::session::Session;
use crate::session::commit::restart_block;
use crate::session::locking::lock_relations;
use crate::session::snapshot::statement_environment;
use crate::statements::UtilityResult;

pub(super) async fn detach_concurrently(
    session: &mut Session,
    environment: Arc<StatementEnvironment>,
    effects: DdlEffects,
    partition: Oid,
) -> SqlResult<UtilityResult> {
    let tag = crate::session::ddl::apply(session, environment, effects).await?;
    restart_block(session, true).await?;
    session.cell.set_may_retry(false);
    exclude_earlier_writers(session, partition).await.map_err(|error| {
        error.hint("The partition is detached, but open transactions may still write to it.")
    })?;
    Ok(UtilityResult::Tag(tag))
}

async fn exclude_earlier_writers(session: &mut Session, table: Oid) -> SqlResult<()> {
    loop {
        let environment = statement_environment(session).await?;
        let (transaction, tables) =
            (&environment.transaction, environment.catalog.with_descendants(table));
        let wanted: Vec<_> = tables.iter().map(|oid| (*oid, Mode::TableShare)).collect();
        if transaction.is_locking()
            && !lock_relations(session, &environment, &wanted, Wait::Queue).await?
        {
            continue;
        }
        let ids = tables.into_iter().map(TableId).collect();
        let Some(tau) = barrier(&*environment.services, &ids).await? else {
            let message = "could not exclude the writers of the detached partition";
            return Err(SqlError::new(sqlstate::LOCK_NOT_AVAILABLE, message));
        };
        // `barrier` made an empty commit at `tau`. A writer of the table whose snapshot is older
        // than `tau` conflicts with that commit and aborts. Writers that are waiting for the table
        // lock must therefore get a snapshot that includes `tau`.
        transaction.locks.raise_horizon(tau);
        transaction.timestamps().into_iter().for_each(|mut all| all.note_barrier(tau));
        session.block.advance_last_commit(tau);
        return Ok(());
    }
}
