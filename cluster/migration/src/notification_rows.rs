//! A job that deletes the notifications that were stored as rows, before cluster version 6.
//!
//! Their listeners have ended, so nothing reads the rows. Archives and standbys never get them.
//! A row that a node applies only after this job is deleted by another node, or at the next start.

use std::sync::Arc;
use std::time::Duration;

use commit::errors;
use commit::pending_reads::range_of_prefix;
use coordination::notifications::Host;
use coordination::notifications::stored::key_prefix;
use protocol::storage::{Direction, ReadError, ReadStorage, ScanRequest};
use protocol::transaction::Write;
use types::SqlResult;

/// The pause before each attempt. During the first one, the node applies the end of its WAL.
const PAUSE: Duration = Duration::from_secs(10);
/// The most rows that one transaction deletes.
const BATCH_ROWS: usize = 1_000;

/// Ends when this node has no such row.
pub async fn delete(host: Arc<impl Host>) {
    loop {
        tokio::time::sleep(PAUSE).await;
        match delete_all(&*host).await {
            Ok(()) => return,
            Err(error) => tracing::debug!(%error, "could not delete old notifications"),
        }
    }
}

async fn delete_all(host: &dyn Host) -> SqlResult<()> {
    let mut start = key_prefix().to_vec();
    loop {
        let writes = deletions(host.storage(), start).map_err(errors::from_read)?;
        let Some(last) = writes.last() else { return Ok(()) };
        start = [&last.key[..], &[0]].concat();
        host.committer().run_internal_transaction(|_| Ok((writes.clone(), ()))).await?;
        tracing::info!(rows = writes.len(), "deleted old notifications");
    }
}

/// The deletions of the first rows from the key `start` on.
fn deletions(storage: &dyn ReadStorage, start: Vec<u8>) -> Result<Vec<Write>, ReadError> {
    let mut cursor = storage.scan(ScanRequest {
        start: start.into(),
        end: range_of_prefix(&key_prefix()).1,
        tau: storage.watermark(),
        direction: Direction::Ascending,
        filter: None,
        limit: Some(BATCH_ROWS as u64),
    })?;
    let (mut rows, mut writes, mut more) = (Vec::new(), Vec::new(), true);
    while more {
        more = cursor.next_batch(&mut rows, 64)?;
        let keys = rows.drain(..).map(|row| row.key.to_vec().into());
        writes.extend(keys.map(|key| Write { key, value: None, class: None }));
    }
    Ok(writes)
}

#[cfg(test)]
mod tests {
    use coordination::notifications::stored::{self, Sender};
    use protocol::delivery::{DeliveredTransaction, Delivery, DeliverySink};
    use protocol::journal::JournalEntry;
    use protocol::transaction::{DecidedTransaction, DecidedWrite};
    use protocol::{JournalId, Timestamp};
    use storage::{MemoryEngine, Storage, StorageOptions};

    use super::*;

    fn commit(storage: &Storage, writes: Vec<Write>) {
        let tau = storage.watermark().next();
        let writes = writes.into_iter().map(|Write { key, value, .. }| DecidedWrite { key, value });
        let entry = JournalEntry::Transactions(vec![DecidedTransaction {
            id: commit::new_commit_id(tau),
            tau_start: tau.previous(),
            tau_commit: tau,
            writes: writes.collect(),
            row_deltas: Vec::new(),
        }]);
        let transactions = Vec::from_iter(DeliveredTransaction::new(JournalId(0), entry.into(), 0));
        storage.apply(&Delivery { transactions, watermark: tau, positions: Vec::new() }).unwrap();
    }

    #[test]
    fn only_notification_rows_are_deleted_in_bounded_batches() {
        let storage = Storage::open(Arc::new(MemoryEngine::new()), StorageOptions::default());
        let storage = storage.unwrap();
        let row = |key| Write { key, value: Some("record".into()), class: None };
        let keys = (0..=BATCH_ROWS as u128).map(|id| stored::key(id.to_be_bytes()));
        commit(&storage, keys.chain([range_of_prefix(&key_prefix()).1]).map(row).collect());
        let transaction = commit::new_commit_id(Timestamp(1));
        let sender = Sender { transaction, process_id: 9, database: 5 };
        commit(&storage, stored::writes([1; 16], sender, [&stored::encode("channel", "")]));
        for expected in [BATCH_ROWS, 1, 0] {
            let writes = deletions(&*storage, key_prefix().to_vec()).unwrap();
            assert_eq!(writes.len(), expected);
            commit(&storage, writes);
        }
    }
}
