//! Checks at COMMIT that the tables which DDL has locked under READ COMMITTED were not written between
//! the statement's snapshot and the transaction's last one.
//!
//! A commit request has one snapshot. So each earlier snapshot needs a [probe](commit::probe).
//! Probes do not conflict with each other, and are committed in parallel. In a cluster, the node's
//! list of recent writes usually shows that the tables were not written, and then no probe is needed.

use std::collections::BTreeMap;
use std::time::Instant;

use commit::probe::Persistence;
use commit::revalidation::Scope;
use protocol::transaction::{RangeCheck, Refusal};
use protocol::{TableId, Timestamp};

use crate::execution::session_cell::SessionCell;
use crate::services::Services;
use crate::transaction::Transaction;
use crate::transaction::concurrency::rows_of;

/// The most probes of one transaction that are undecided at a time.
const PARALLEL_PROBES_MAX: usize = 64;

/// Makes the node list its recent writes from now on. It lists none before it is first asked.
pub async fn expect_check(services: &Services) {
    if services.node.others_commit() {
        services.node.last_write(Vec::new(), (Timestamp::ZERO, Timestamp::ZERO)).await;
    }
}

/// Whether a commit after `since`, and up to `up_to`, may have written a key of `ranges`.
async fn may_be_written(
    services: &Services,
    ranges: &[RangeCheck],
    (since, up_to): (Timestamp, Timestamp),
) -> bool {
    let ranges = Vec::from_iter(ranges.iter().map(|one| (one.start.clone(), one.end.clone())));
    !services.node.others_commit() || services.node.last_write(ranges, (since, up_to)).await > since
}

/// Fails if a table has been written since the timestamp under which `tables` lists it.
pub async fn check_unwritten(
    services: &Services,
    cell: &SessionCell,
    transaction: &Transaction,
    tables: BTreeMap<Timestamp, Vec<TableId>>,
) -> Result<(), Refusal> {
    for group in Vec::from_iter(tables).chunks(PARALLEL_PROBES_MAX) {
        let (mut submitted, began) = (Vec::new(), Instant::now());
        for (since, tables) in group {
            let mut probe = services.committer.new_probe(*since);
            // Skip the tables that this transaction created: the only commits to them are its own
            // rows that were committed ahead.
            let shared = tables.iter().filter(|table| !transaction.is_fresh_table(**table));
            probe.ranges.extend(shared.copied().map(rows_of));
            let interval = (*since, transaction.tau_start());
            if !probe.ranges.is_empty() && may_be_written(services, &probe.ranges, interval).await {
                let persistence = Persistence::Revalidate(Scope::default());
                submitted.push(services.committer.probe(probe, persistence));
            }
        }
        for probed in submitted {
            probed.await.required()?;
        }
        cell.trace.count(|costs| services.diagnosis.count_if_distant(costs, began.elapsed()));
    }
    Ok(())
}
