//! Lets a query processor in a child process commit and get node information, by RPC to its node.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use change_feed::lineage::Lineage;
use change_feed::record::CommitPosition;
use encoding::read_datum;
use protocol::adjudication::Commit;
use protocol::journal::BoxFuture;
use protocol::transaction::{CommitRequest, Outcome, Refusal, TransactionStatus};
use protocol::{ClusterVersion, Timestamp, TransactionId};
use types::{Datum, SqlResult};

use crate::logical::slots::CommitBatch;
use crate::process::messages::{AsyncRequest, Request, WireError};
use crate::process::remote_locks::RemoteRouter;
use crate::process::rpc::RpcClient;
use crate::services::commit::history::commit_number;
use crate::services::node::{CommitLimit, LockIndex, NodeView, Unreadable};
use crate::statistics::sample::PageSample;

pub struct RemoteCommit {
    pub rpc: Arc<RpcClient>,
}

impl RemoteCommit {
    fn send(&self, session: Option<i32>, request: CommitRequest) -> BoxFuture<Outcome> {
        let rpc = Arc::clone(&self.rpc);
        Box::pin(async move {
            let number = rpc.next_commit();
            let origin =
                rpc.origins.lock().get(&commit_number(request.id)).cloned().unwrap_or_default();
            let answered =
                rpc.call_async(&AsyncRequest::Commit { session, number, request, origin }).await;
            if let Ok(Outcome::Refused(Refusal::TooOld { floor })) = &answered {
                rpc.known.note_floor(*floor);
            }
            answered.unwrap_or_else(|error| Outcome::Unknown { reason: error.to_string() })
        })
    }
}

impl Commit for RemoteCommit {
    fn commit(&self, request: CommitRequest) -> BoxFuture<Outcome> {
        self.send(None, request)
    }

    fn commit_for(&self, session: i32, request: CommitRequest) -> BoxFuture<Outcome> {
        self.send(Some(session), request)
    }

    fn status(&self, id: TransactionId) -> BoxFuture<TransactionStatus> {
        let rpc = Arc::clone(&self.rpc);
        Box::pin(async move {
            rpc.call_async(&AsyncRequest::Status { id })
                .await
                .unwrap_or(TransactionStatus::Forgotten)
        })
    }
}

pub struct RemoteNodeView {
    pub rpc: Arc<RpcClient>,
    /// The node's number in its cluster.
    pub number: u32,
}

impl commit::Node for RemoteNodeView {
    fn number(&self) -> u32 {
        self.number
    }

    fn cluster_version(&self) -> ClusterVersion {
        self.rpc.known.cluster_version()
    }

    fn others_commit(&self) -> bool {
        self.rpc.known.others_commit()
    }

    fn is_standby(&self) -> bool {
        self.rpc.known.is_standby()
    }

    /// Makes no RPC, because the caller next sends an [`AsyncRequest::Reach`] request anyway. That
    /// request tells the node that a transaction needs an up-to-date snapshot.
    fn reader_begins(&self) -> Timestamp {
        self.rpc.known.floor()
    }

    fn last_pending_write(
        &self,
        _ranges: &[commit::uncertain_reads::KeyRange],
        interval: (Timestamp, Timestamp),
    ) -> Timestamp {
        interval.1
    }

    /// Without an answer, any commit may have written the keys.
    fn last_write(
        &self,
        ranges: Vec<commit::uncertain_reads::KeyRange>,
        interval: (Timestamp, Timestamp),
    ) -> BoxFuture<Timestamp> {
        let (rpc, request) = (Arc::clone(&self.rpc), AsyncRequest::LastWrite { ranges, interval });
        Box::pin(async move { rpc.call_async(&request).await.unwrap_or(interval.1) })
    }

    fn lag(&self) -> BoxFuture<Option<Duration>> {
        let rpc = Arc::clone(&self.rpc);
        Box::pin(async move { rpc.call_async(&AsyncRequest::Lag).await.unwrap_or(None) })
    }

    /// Sends an empty request, because every response carries the node's clock calibration.
    fn refresh_clock(&self) -> BoxFuture<()> {
        let rpc = Arc::clone(&self.rpc);
        Box::pin(async move {
            // Ignore a failure: if the node is unreachable, this process is about to exit.
            let _ = rpc.call_async::<()>(&AsyncRequest::Metrics { entries: Vec::new() }).await;
        })
    }
}

impl NodeView for RemoteNodeView {
    fn lock_router(&self) -> Arc<dyn locks::Router> {
        Arc::new(RemoteRouter(Arc::clone(&self.rpc)))
    }

    fn next_lock_change(&self, index: LockIndex, tau: Timestamp) -> BoxFuture<Timestamp> {
        let (rpc, request) = (Arc::clone(&self.rpc), AsyncRequest::NextLockChange { index, tau });
        Box::pin(async move {
            loop {
                match rpc.call_async::<Option<Timestamp>>(&request).await {
                    Ok(Some(changed_at)) => return changed_at,
                    Ok(None) => {}
                    // This process is about to exit.
                    Err(_) => std::future::pending().await,
                }
            }
        })
    }

    fn system_rows(&self, relation: &str) -> Option<Vec<Vec<Datum>>> {
        let request = Request::SystemRows { relation: relation.to_owned() };
        let rows: Option<Vec<Vec<Vec<u8>>>> = self.rpc.call(&request).ok()?;
        let value = |bytes: Vec<u8>| read_datum(&mut &bytes[..]).ok();
        rows?.into_iter().map(|row| row.into_iter().map(value).collect()).collect()
    }

    fn reload_configuration(&self) -> bool {
        self.rpc.call(&Request::ReloadConfiguration).unwrap_or(false)
    }

    fn checkpoint(&self) -> SqlResult<()> {
        let answer: Result<_, WireError> = self.rpc.call(&Request::Checkpoint)?;
        Ok(answer?)
    }

    fn commit_limit(&self) -> SqlResult<Option<CommitLimit>> {
        let answer: Result<_, WireError> = self.rpc.call(&Request::CommitLimit)?;
        Ok(answer?)
    }

    fn unreadable_rows(&self, range: (Bytes, Bytes)) -> SqlResult<Unreadable> {
        let answer: Result<Unreadable, WireError> =
            self.rpc.call(&Request::UnreadableRows { range })?;
        Ok(answer?)
    }

    fn sample_pages(&self, range: (Bytes, Bytes), wanted: usize) -> Option<PageSample> {
        self.rpc.call(&Request::SamplePages { range, wanted }).ok()?
    }

    fn write_audit(&self, line: audit::Line) -> Result<(), audit::Unwritten> {
        let may_proceed = self.rpc.call(&Request::Audit { line }).unwrap_or(false);
        if may_proceed { Ok(()) } else { Err(audit::Unwritten) }
    }

    fn commits_are_paused(&self) -> bool {
        self.rpc.known.commits_are_paused()
    }

    fn pace(&self, session: i32, bytes: usize) -> BoxFuture<()> {
        let rpc = Arc::clone(&self.rpc);
        // If the node is unreachable, the commit fails next.
        Box::pin(async move {
            rpc.call_async(&AsyncRequest::Pace { session, bytes }).await.unwrap_or(())
        })
    }

    fn commit_position(&self) -> SqlResult<CommitPosition> {
        let answer: Result<_, WireError> = self.rpc.call(&Request::CommitPosition)?;
        Ok(answer?)
    }

    fn read_commits(&self, after: &CommitPosition) -> SqlResult<CommitBatch> {
        let request = Request::ReadCommits { after: after.clone() };
        let answer: Result<_, WireError> = self.rpc.call(&request)?;
        Ok(answer?)
    }

    fn lineage(&self) -> SqlResult<Lineage> {
        let answer: Result<_, WireError> = self.rpc.call(&Request::Lineage)?;
        Ok(answer?)
    }

    fn replicated_up_to(&self) -> Option<Timestamp> {
        None
    }

    fn rows_dropped(&self, prefixes: Vec<Vec<u8>>) {
        if let Err(error) = self.rpc.call::<()>(&Request::RowsDropped { prefixes }) {
            // Only log the error. The node removes any leftover rows at its next start.
            tracing::warn!(%error, "could not schedule dropped rows for garbage collection");
        }
    }

    fn start(&self) -> crate::services::node::Start {
        unreachable!("only the node reserves ids of temporary tables")
    }

    fn epoch(&self) -> u64 {
        unreachable!("only the node allocates ids and sequence values, and collects garbage")
    }

    fn slot_limits(&self) -> Option<change_feed::sweep::SlotLimits> {
        None
    }
}
