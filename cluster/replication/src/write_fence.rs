//! The write fence between SQL and the commit path, which stops client writes to a read-only
//! cluster.
//!
//! A cluster is read-only while the replication system table has a `read-only` row. A transaction
//! that writes replicated rows may commit only if its snapshot does not contain that row. The
//! transaction also declares a dependency on the replication table's schema, and the commit that
//! writes the `read-only` row counts as a change of that schema on every shard. So the adjudicators
//! either order a client's commit before the `read-only` row or refuse it, even if the client's
//! node has not seen that row yet.
//!
//! A cluster without standbys pays the same point read, because it may get one at any time. Telling
//! each node to stop would need an answer from every node, and would wait for idle transactions.

use std::sync::Arc;

use bytes::Bytes;
use change_feed::applied::is_message;
use change_feed::lineage::read_only_key;
use protocol::TransactionId;
use protocol::adjudication::Commit;
use protocol::journal::BoxFuture;
use protocol::key::{REPLICATION_TABLE, SLOT_TABLE, table_of};
use protocol::storage::{ReadError, ReadStorage};
use protocol::transaction::{CommitRequest, Outcome, Refusal, SchemaUse, TransactionStatus};

use crate::batch::is_replicated;
use crate::error::Result;
use crate::{outcomes, store};

/// A transaction's id contains the time at which the id was created. Because of clock error, that
/// time may be later than the transaction's commit timestamp, but by no more than this margin.
const ID_MARGIN_NANOS: u64 = 1_000_000_000;

/// Whether standbys get the row, as they do replication slots and logical messages.
fn covers(key: &[u8]) -> bool {
    is_replicated(key) || table_of(key) == Some(SLOT_TABLE) || is_message(key)
}

#[derive(Clone)]
pub struct WriteFence {
    commits: Arc<dyn Commit>,
    storage: Arc<dyn ReadStorage>,
    read_only_key: Bytes,
}

impl WriteFence {
    pub fn new(commits: Arc<dyn Commit>, storage: Arc<dyn ReadStorage>) -> WriteFence {
        WriteFence { commits, storage, read_only_key: read_only_key() }
    }

    /// Finds the status of a transaction. Searches this cluster's own outcomes, and the commits
    /// that this cluster applied while it was a standby.
    async fn resolve(&self, id: TransactionId) -> Result<TransactionStatus> {
        // Read this cluster's replication state before the transaction's status. A standby may be
        // promoted between the two reads, and a status that it reported before its promotion is not
        // final.
        let before = store::read(&*self.storage, self.storage.watermark())?;
        let own = self.commits.status(id).await;
        let now = self.storage.watermark();
        let Some(record) = store::read(&*self.storage, now)? else { return Ok(own) };
        let (state, seeded) = (&record.state, record.state.seeded());
        let is_before_seeding = outcomes::created_at(id)
            .is_none_or(|time| time < seeded.source_time.plus_nanos(ID_MARGIN_NANOS));
        Ok(match own {
            // Trust this cluster's own record of the commit only if the commit is later than the
            // last seeding, in which the cluster copied all rows from a primary. An earlier commit
            // may have been lost in a failover, and the seeding may have overwritten its rows.
            TransactionStatus::Committed { tau_commit } if tau_commit > seeded.local_time => own,
            _ if outcomes::contains(
                &*self.storage,
                seeded.run,
                &Vec::from_iter(id.attempts()),
            )? =>
            {
                TransactionStatus::Committed { tau_commit: now }
            }
            _ if !state.is_writable()
                || before.is_some_and(|before| !before.state.is_writable()) =>
            {
                TransactionStatus::InProgress
            }
            TransactionStatus::InProgress => own,
            TransactionStatus::NotCommitted if !is_before_seeding => own,
            TransactionStatus::Committed { .. }
            | TransactionStatus::NotCommitted
            | TransactionStatus::Forgotten => TransactionStatus::Forgotten,
        })
    }

    fn submit(&self, session: Option<i32>, mut request: CommitRequest) -> BoxFuture<Outcome> {
        let forward = |request| match session {
            Some(session) => self.commits.commit_for(session, request),
            None => self.commits.commit(request),
        };
        let added = request.row_deltas.iter().map(|row_delta| &row_delta.key[..]);
        if !request.writes.iter().map(|write| write.key).chain(added).any(covers) {
            return forward(request);
        }
        let refusal = match self.storage.get(&self.read_only_key, request.tau_start) {
            Ok(None) => {
                request.schema.push(SchemaUse::Rows(REPLICATION_TABLE));
                return forward(request);
            }
            Ok(Some(_)) => Refusal::ReadOnly,
            Err(ReadError::TooOld { oldest }) => Refusal::TooOld { floor: oldest },
            Err(ReadError::NotYet { .. }) => {
                let gate = self.clone();
                return Box::pin(async move {
                    match gate.storage.wait_for(request.tau_start).await {
                        Ok(()) => gate.submit(session, request).await,
                        Err(error) => Outcome::Refused(Refusal::unavailable(error.to_string())),
                    }
                });
            }
            Err(error) => Refusal::unavailable(error.to_string()),
        };
        Box::pin(std::future::ready(Outcome::Refused(refusal)))
    }
}

impl Commit for WriteFence {
    fn commit(&self, request: CommitRequest) -> BoxFuture<Outcome> {
        self.submit(None, request)
    }

    fn commit_for(&self, session: i32, request: CommitRequest) -> BoxFuture<Outcome> {
        self.submit(Some(session), request)
    }

    fn status(&self, id: TransactionId) -> BoxFuture<TransactionStatus> {
        let gate = self.clone();
        Box::pin(async move { gate.resolve(id).await.unwrap_or(TransactionStatus::InProgress) })
    }
}
