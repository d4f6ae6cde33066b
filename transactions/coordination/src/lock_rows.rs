//! What the protocols that keep their locks in system rows need from their node, and the signal that
//! wakes them when those rows change.

use std::sync::Arc;

use bytes::Bytes;
use commit::{Committer, errors};
use protocol::Timestamp;
use protocol::delivery::{ApplyError, Delivery, DeliverySink};
use protocol::journal::BoxFuture;
use protocol::key::{LOCK_TABLE, PREFIX_BYTES, PRIMARY_INDEX, SystemIndex, prefix, prefix_end};
use protocol::storage::{Direction, ReadStorage, ScanRequest, StoredRow};
use runtime::Clock;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use types::SqlResult;

/// The process that runs the protocols. The server and the cluster simulator each implement it.
pub trait Host: Send + Sync {
    fn storage(&self) -> &dyn ReadStorage;

    fn committer(&self) -> &Arc<Committer>;

    fn clock(&self) -> &dyn Clock;

    fn node(&self) -> &dyn commit::Node;

    fn spawn(&self, task: BoxFuture<()>);

    /// Runs `work`, which may take long, on a thread of its own.
    fn spawn_blocking(&self, work: Box<dyn FnOnce() + Send>);

    /// See [`LockChanges::after`].
    fn next_change(&self, index: LockIndex, tau: Timestamp) -> BoxFuture<Timestamp>;

    /// Ends a session of this node, which has lost its advisory locks.
    fn terminate(&self, process_id: i32);
}

/// The indexes of the lock table for whose changes sessions wait.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub enum LockIndex {
    Advisory,
    DdlLeases,
}

impl LockIndex {
    pub(crate) fn prefix(self) -> [u8; PREFIX_BYTES] {
        match self {
            LockIndex::Advisory => prefix(LOCK_TABLE, PRIMARY_INDEX),
            LockIndex::DdlLeases => SystemIndex::TableLockLeases.prefix(),
        }
    }
}

/// The timestamp of the last commit to each [`LockIndex`]. It subscribes to the node's crossbar.
#[derive(Default)]
pub struct LockChanges([watch::Sender<Timestamp>; 2]);

impl LockChanges {
    /// Resolves to the timestamp of a commit after `tau` that has written to `index`. Storage may not
    /// have applied it yet.
    pub fn after(&self, index: LockIndex, tau: Timestamp) -> BoxFuture<Timestamp> {
        let mut last = self.0[index as usize].subscribe();
        Box::pin(async move {
            match last.wait_for(|last| *last > tau).await.map(|last| *last) {
                Ok(last) => last,
                Err(_) => std::future::pending().await,
            }
        })
    }
}

impl DeliverySink for LockChanges {
    fn apply(&self, delivery: &Delivery) -> Result<(), ApplyError> {
        for index in [LockIndex::Advisory, LockIndex::DdlLeases] {
            let start = index.prefix();
            let last = delivery.transactions.iter().rfind(|commit| {
                commit.writes.system_writes().any(|write| write.key.starts_with(&start))
            });
            if let Some(last) = last {
                self.0[index as usize].send_replace(last.tau_commit);
            }
        }
        Ok(())
    }
}

/// Resolves when storage has applied a commit after `tau` that has written to `index`.
pub(crate) async fn applied_change(host: &dyn Host, index: LockIndex, tau: Timestamp) {
    let changed_at = host.next_change(index, tau).await;
    if host.storage().wait_for(changed_at).await.is_err() {
        // The node is stopping or overloaded. Each caller has a timer too.
        std::future::pending::<()>().await;
    }
}

pub(crate) fn read_row(host: &dyn Host, key: &[u8], tau: Timestamp) -> SqlResult<Option<Bytes>> {
    host.storage().get(key, tau).map_err(errors::from_read)
}

pub(crate) fn range_of(start: Bytes) -> (Bytes, Bytes) {
    let end = prefix_end(&start).expect("not the last key").into();
    (start, end)
}

pub(crate) fn rows_with_prefix(
    host: &dyn Host,
    start: Bytes,
    tau: Timestamp,
) -> SqlResult<Vec<StoredRow>> {
    let ((start, end), direction) = (range_of(start), Direction::Ascending);
    let request = ScanRequest { start, end, tau, direction, filter: None, limit: None };
    let mut cursor = host.storage().scan(request).map_err(errors::from_read)?;
    let mut rows = Vec::new();
    while cursor.next_batch(&mut rows, 1_000).map_err(errors::from_read)? {}
    Ok(rows)
}
