//! Checks at COMMIT that the tables which DDL has locked under READ COMMITTED were not written between
//! the statement's snapshot and the transaction's last one.
//!
//! A commit request has one snapshot. So each earlier snapshot needs a *probe*: a request without
//! writes. Probes do not conflict with each other, and are committed in parallel.

use std::collections::BTreeMap;

use commit::{CommitFailure, new_commit_id, request_at};
use protocol::transaction::Refusal;
use protocol::{TableId, Timestamp};

use crate::services::Services;
use crate::transaction::Transaction;
use crate::transaction::concurrency::rows_of;

/// The most probes of one transaction that are undecided at a time.
const PARALLEL_PROBES_MAX: usize = 64;

/// Fails if a table has been written since the timestamp under which `tables` lists it.
pub async fn check_unwritten(
    services: &Services,
    transaction: &Transaction,
    tables: BTreeMap<Timestamp, Vec<TableId>>,
) -> Result<(), Refusal> {
    for group in Vec::from_iter(tables).chunks(PARALLEL_PROBES_MAX) {
        let mut submitted = Vec::new();
        for (since, tables) in group {
            let id = new_commit_id(services.clock.now().latest);
            let mut probe = request_at(id, *since, Vec::new());
            // Skip the tables that this transaction created: the only commits to them are its own
            // rows that were committed ahead.
            let shared = tables.iter().filter(|table| !transaction.is_fresh_table(**table));
            probe.ranges.extend(shared.copied().map(rows_of));
            if !probe.ranges.is_empty() {
                submitted.push(services.committer.commit_ahead(probe));
            }
        }
        for acknowledgement in submitted {
            acknowledgement.await.map_err(|failure| match failure {
                CommitFailure::Refused(refusal) => refusal,
                CommitFailure::Unknown { .. } => Refusal::Expired,
            })?;
        }
    }
    Ok(())
}
