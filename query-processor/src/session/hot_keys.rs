//! Runs a DML statement of an optimistic transaction that has to queue for hot keys.

use std::sync::Arc;

use types::{SqlError, SqlResult};

use crate::errors;
use crate::execution::environment::StatementEnvironment;
use crate::session::Session;
use crate::session::execute::Ready;
use crate::session::portal::{PortalState, Running};
use crate::transaction::read_set::Comparison;

/// The most permits that one statement waits for. After that it runs without queueing.
const MAXIMUM_PERMITS: usize = 16;

impl Session {
    /// Runs a DML statement while some keys are hot. Each time it is about to write one, it is
    /// undone, waits for the key's permit, moves its snapshot past the earlier holders and runs
    /// again. The client sees nothing until it ends.
    pub async fn run_queued(&mut self, ready: Ready) -> SqlResult<Box<Running>> {
        // An open cursor reads from the old snapshot, so the snapshot must not move.
        let cursors = self.portals.iter().any(|(_, p)| matches!(p.state, PortalState::Running(_)));
        let transaction = Arc::clone(&ready.environment.transaction);
        for _ in 0..MAXIMUM_PERMITS {
            transaction.queue_on_hot_keys(&self.services.hot_keys);
            let result = self.run_ready(ready.clone()).await;
            transaction.do_not_wait();
            let Some(key) = transaction.take_contended() else { return result };
            transaction.abandon_statement();
            if !self.wait_for_lock(ready.environment.take_permit(&key)).await? {
                break;
            }
            let (moved, stale) = {
                let (transaction, key) = (Arc::clone(&transaction), key.clone());
                self.run_blocking(move || {
                    let moved = match cursors {
                        true => Comparison::Unknown,
                        false => transaction.refresh()?,
                    };
                    let stale = moved != Comparison::Same && transaction.is_stale(&key)?;
                    Ok((moved, stale))
                })
                .await?
            };
            self.services.wait_until_past(transaction.tau_start()).await;
            // A row that this transaction has already written was changed too, so that key is also
            // hot.
            if let Comparison::Changed(read) = &moved
                && transaction.has_written(read)
            {
                self.services.hot_keys.note_contention(read);
            }
            if stale {
                return Err(self.conflict_on(&ready.environment, key));
            }
        }
        self.run_ready(ready).await
    }

    /// The error of a transaction that would lose a conflict on `key` at commit.
    fn conflict_on(&mut self, environment: &StatementEnvironment, key: bytes::Bytes) -> SqlError {
        metrics::counter!("quorate_txn_conflicts_total", "kind" => "early").increment(1);
        let table = protocol::key::table_of(&key);
        let detail = table.and_then(|table| environment.describe_key(table, &key));
        self.retry.note_conflict(key);
        match detail {
            Some(detail) => errors::conflict().detail(detail),
            None => errors::conflict(),
        }
    }
}
