//! Commits a transaction's writes to [local tables](crate::services::temporary_rows), so that they
//! take effect if and only if its other writes do.

use std::sync::Arc;

use commit::overlay::Changes;
use protocol::threshold::Threshold;
use session::StopReason;
use types::{Severity, SqlError, SqlResult, sqlstate};

use crate::errors;
use crate::services::Services;
use crate::services::temporary_rows::{Share, Update};
use crate::session::Session;
use crate::session::execute::run_blocking;
use crate::transaction::Transaction;

/// Rows go to the store in batches of about this size.
const BATCH_BYTES: Threshold = Threshold::new(1 << 20, 64..=1_024);
/// The size that a row of a batch has in addition to its key and value.
const ROW_OVERHEAD_BYTES: usize = 128;
/// A role's committed temporary rows stay in memory up to its memory limit divided by this.
const SHARE_DIVISOR: usize = 4;

/// The local part of one COMMIT. It has a number once it may have changed the store.
#[derive(Default)]
pub struct LocalCommit(Option<u64>);

impl LocalCommit {
    /// Moves the writes of local tables from the transaction to the node's store. No statement may run
    /// in the transaction afterwards.
    pub async fn write(
        &mut self,
        session: &mut Session,
        transaction: &Transaction,
    ) -> SqlResult<()> {
        let Some(writes) = transaction.take_local_writes() else { return Ok(()) };
        let (services, process_id) = (Arc::clone(&session.services), session.process_id());
        let memory = &session.cell.resources.memory;
        let limit = memory.limit().unwrap_or(services.config.kept_memory);
        let share = Share { role: memory.role(), bytes: limit / SHARE_DIVISOR };
        let commit = *self.0.insert(rand::random());
        let write = move || write_batches(&services, process_id, share, commit, writes);
        run_blocking(session, write).await
    }

    /// Undoes the writes, after the COMMIT has failed with `error`. If the other writes may have
    /// committed, no state of the tables is known to be right, and the session is terminated.
    pub fn undo(self, session: &Session, error: &SqlError) {
        let Some(commit) = self.0 else { return };
        let undo = Update::Undo { process_id: session.process_id(), commit };
        let is_undone = session.services.shared.temporary_rows.update(undo).is_ok();
        if !is_undone || error.sqlstate() == sqlstate::TRANSACTION_RESOLUTION_UNKNOWN {
            let message =
                "terminating the session, because the state of its temporary tables is unknown";
            tracing::warn!("{message}");
            session
                .cell
                .notice(SqlError::new(sqlstate::WARNING, message).severity(Severity::Warning));
            session.client.handle().stop(StopReason::Terminate);
        }
    }
}

fn write_batches(
    services: &Services,
    process_id: i32,
    share: Share,
    commit: u64,
    writes: Changes,
) -> SqlResult<()> {
    let (mut writes, mut rows, mut bytes) = (writes.peekable(), Vec::new(), 0);
    while let Some((key, value)) = writes.next().transpose().map_err(errors::from_read)? {
        limits::check();
        bytes += key.len() + value.as_ref().map_or(0, |value| value.len()) + ROW_OVERHEAD_BYTES;
        rows.push((key, value));
        if bytes >= BATCH_BYTES.get() || writes.peek().is_none() {
            let rows = std::mem::take(&mut rows);
            let write = Update::Write { process_id, share, commit, rows };
            services.shared.temporary_rows.update(write)?;
            bytes = 0;
        }
    }
    Ok(())
}
