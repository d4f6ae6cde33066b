//! Storage on a witness: a Raft voter that keeps the log but applies only the membership table.

use std::sync::Arc;

use protocol::delivery::{ApplyError, DeliveredTransaction, Delivery, DeliverySink};
use protocol::journal::JournalEntry;
use protocol::key::{NODE_TABLE, table_of};
use protocol::transaction::DecidedTransaction;
use storage::Storage;

use crate::member::hooks::Mutation;

/// The receiver of the crossbar's deliveries on a witness. It discards all rows except those of the
/// membership table, but still records how far each journal was applied.
pub struct WitnessSink {
    pub storage: Arc<Storage>,
    pub mutation: Option<Mutation>,
}

impl DeliverySink for WitnessSink {
    fn apply(&self, delivery: &Delivery) -> Result<(), ApplyError> {
        let transactions = delivery.transactions.iter().filter_map(|transaction| {
            let writes = transaction.writes.system_writes();
            let writes = writes.filter(|write| table_of(write.key) == Some(NODE_TABLE)).collect();
            let kept = DecidedTransaction { writes, row_deltas: Vec::new(), ..**transaction };
            let is_empty = kept.writes.is_empty();
            let entry = Arc::new(JournalEntry::Transactions(vec![kept]));
            DeliveredTransaction::new(transaction.journal, entry, 0).filter(|_| !is_empty)
        });
        let transactions = transactions.collect();
        let positions = delivery.positions.clone();
        self.storage.apply(&Delivery { transactions, watermark: delivery.watermark, positions })?;
        if delivery.transactions.is_empty()
            || self.mutation == Some(Mutation::WitnessSkipsPositions)
        {
            return Ok(());
        }
        // Store the applied journal positions, because the journals are trimmed only up to the
        // stored positions. Report every error as retryable. If storage has failed permanently, the
        // retry returns the fatal error.
        self.storage
            .store_positions()
            .map_err(|error| ApplyError::Retry { reason: error.to_string() })
    }
}
