//! What the commit protocol needs from its node and its process. The server and the cluster
//! simulator each implement these traits.

use std::pin::Pin;
use std::time::Duration;

use protocol::journal::BoxFuture;
use protocol::transaction::CommitRequest;
use protocol::{ClusterVersion, Timestamp};

use crate::uncertain_reads::KeyRange;

/// The node's place in its cluster.
pub trait Node: Send + Sync {
    /// The node's number in its cluster.
    fn number(&self) -> u32;

    /// The active cluster version.
    fn cluster_version(&self) -> ClusterVersion;

    /// Whether other nodes commit transactions too. If so, local storage may lack commits that
    /// those nodes have acknowledged, and a new transaction must wait until it has them.
    fn others_commit(&self) -> bool;

    /// Whether the cluster is a standby rather than the primary, as far as this node knows. A stale
    /// answer is safe, because the role is checked again at commit.
    fn is_standby(&self) -> bool;

    /// Tells the node that a transaction needs an up-to-date snapshot. The node then asks the
    /// adjudicators to close timestamps in advance, so that the next transaction with this need
    /// does not have to wait for a closed timestamp. Returns the oldest snapshot that the
    /// adjudicators would still accept for a commit.
    fn reader_begins(&self) -> Timestamp;

    /// In a query processor process, updates the copy of the node's clock calibration. Does nothing
    /// in the node itself.
    fn refresh_clock(&self) -> BoxFuture<()>;

    /// How far the node is behind its peers, if it has a quorum and that is abnormally far.
    fn lag(&self) -> BoxFuture<Option<Duration>>;

    /// An upper bound on the timestamp of the last commit in the closed `interval` that changed a key of
    /// `ranges`. It is at most the end of the interval, which must not be after a snapshot of this node.
    fn last_write(
        &self,
        ranges: Vec<KeyRange>,
        interval: (Timestamp, Timestamp),
    ) -> BoxFuture<Timestamp>;

    /// Like [`Node::last_write`], for any interval above the watermark. It counts the commits that are not
    /// durable yet. A node that does not know all commits of the interval returns its end.
    fn last_pending_write(
        &self,
        ranges: &[KeyRange],
        interval: (Timestamp, Timestamp),
    ) -> Timestamp;
}

/// The process that runs the protocol. A read of storage may wait for other nodes, so every task
/// that is started here must be allowed to block.
pub trait Host: Send + Sync {
    fn spawn(&self, task: BoxFuture<()>);

    /// Starts a task on the calling thread, as [`runtime::inline`] describes.
    fn start_inline(&self, task: BoxFuture<()>);

    /// Calls `work` in an [inline scope](runtime::inline), if the host has any.
    fn run_inline(&self, work: &mut dyn FnMut()) {
        work();
    }

    /// Runs `work`, which blocks for long, on a thread of its own.
    fn spawn_blocking(&self, work: Box<dyn FnOnce() + Send>);

    /// Blocks the calling thread until `future` completes.
    fn block_on(&self, future: Pin<&mut dyn Future<Output = ()>>);

    /// Called on the caller's thread for each request that a task is about to take over.
    fn commit_begins(&self, request: &CommitRequest);
}
