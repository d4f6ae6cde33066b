//! The query processor's configuration, and its interface to the node.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use change_feed::lineage::Lineage;
use change_feed::record::CommitPosition;
use change_feed::sweep::SlotLimits;
pub use coordination::lock_rows::{LockChanges, LockIndex};
use protocol::Timestamp;
use protocol::journal::BoxFuture;
use serde::{Deserialize, Serialize};
use types::SqlResult;

use crate::logical::slots::CommitBatch;
use crate::statistics::sample::PageSample;

/// The operator's configuration of a query processor.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ProcessorConfig {
    /// The bytes of memory that a statement may use before it spills to disk.
    pub query_memory: usize,
    /// The size of storage's caches, which the planner compares with the sizes of tables.
    pub cache_bytes: usize,
    /// The bytes of memory that roles share by default for what their sessions keep between
    /// statements.
    pub kept_memory: usize,
    /// The number of threads that statements share, if it is not the default.
    pub statement_threads: Option<usize>,
    pub spill_directory: PathBuf,
    /// The bytes of disk space that temporary tables must leave free.
    pub disk_reserve: u64,
    /// Where the control files and scripts of extensions are.
    pub extension_directory: Option<PathBuf>,
    pub limits: TransactionLimits,
    /// A transaction older than this is refused at its next statement and at commit (54000).
    pub transaction_age: Duration,
    /// How long unpinned row versions are kept.
    pub version_retention: Duration,
    /// How long the commit of a large transaction may go without progress. After that, any node may
    /// complete or abort it.
    pub staged_commit_lease: Duration,
    /// How long a table lock lease lasts after a renewal. Other nodes ignore a lease of 20 seconds
    /// or more, because they attribute it to a wrong clock.
    pub table_lock_lease: Duration,
    /// How long the node's lease on its advisory locks lasts after a renewal.
    pub advisory_lock_lease: Duration,
    /// Names and values of the settings whose defaults the configuration overrides.
    pub settings: Vec<(String, String)>,
    pub audit: audit::Floor,
}

impl Default for ProcessorConfig {
    fn default() -> ProcessorConfig {
        ProcessorConfig {
            query_memory: 128 << 20,
            cache_bytes: 512 << 20,
            kept_memory: usize::MAX,
            statement_threads: None,
            spill_directory: std::env::temp_dir(),
            disk_reserve: 0,
            extension_directory: None,
            limits: TransactionLimits::default(),
            transaction_age: Duration::from_hours(24),
            version_retention: Duration::from_secs(330),
            staged_commit_lease: Duration::from_secs(30),
            table_lock_lease: Duration::from_secs(5),
            advisory_lock_lease: Duration::from_secs(10),
            settings: Vec::new(),
            audit: audit::Floor::default(),
        }
    }
}

/// One incarnation of a node: its process from a start to the next exit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Start {
    pub node: u32,
    /// Distinguishes this start of the node from all its other starts.
    pub number: u64,
}

/// What bad blocks have made unreadable in a key range of this node.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Unreadable {
    Nothing,
    /// The node is still examining a bad block, or trying to repair it.
    NotYetKnown,
    /// The first unreadable part, and the first few of its keys that a point read may still find.
    Range {
        start: Bytes,
        end: Bytes,
        keys: Vec<Bytes>,
    },
}

/// The size of the largest value or commit that every node of the cluster can hold.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct CommitLimit {
    pub bytes: u64,
    /// The node that can hold no more.
    pub node: u32,
}

impl CommitLimit {
    /// No limit is lower, so smaller writes need not ask for it.
    pub const LEAST_BYTES: u64 = 8 << 20;
}

/// A smaller commit is never part of a load, and so is never [paced](NodeView::pace).
pub const PACED_BYTES_MIN: usize = 16 << 10;

/// The query processor's interface to its node.
pub trait NodeView: commit::Node {
    /// Returns the node's id and a number that changes each time the node's process restarts.
    /// Called only in the node's own process.
    fn start(&self) -> Start;

    /// Routes requests for row and table locks to the cluster's lock tables.
    fn lock_router(&self) -> Arc<dyn locks::Router>;

    /// See [`LockChanges::after`].
    fn next_lock_change(&self, index: LockIndex, tau: Timestamp) -> BoxFuture<Timestamp>;

    /// The rows of a view in the schema `sys` whose contents come from the node. `None` if the node
    /// does not provide that view.
    fn system_rows(&self, relation: &str) -> Option<Vec<Vec<types::Datum>>>;

    /// Reloads the certificates and `pg_hba.conf`. Returns whether that succeeded.
    fn reload_configuration(&self) -> bool;

    /// Stores the node's changed pages, and blocks until they are durable.
    fn checkpoint(&self) -> SqlResult<()>;

    /// About `wanted` random pages of the key range; `None` if this node does not have more. Blocks on
    /// the disk.
    fn sample_pages(&self, range: (Bytes, Bytes), wanted: usize) -> Option<PageSample>;

    /// Blocks on the disk.
    fn unreadable_rows(&self, range: (Bytes, Bytes)) -> SqlResult<Unreadable>;

    /// Writes a line of the node's audit log. Blocks until the operating system has it.
    fn write_audit(&self, line: audit::Line) -> Result<(), audit::Unwritten>;

    /// Whether sessions must wait before they commit writes, because all standbys lag by more than
    /// the RPO limit.
    fn commits_are_paused(&self) -> bool;

    /// Waits until `session` may submit a commit with `bytes` of writes: a load must not run too far ahead of
    /// a slow node. Dropping the future gives up the session's place in the queue.
    fn pace(&self, session: i32, bytes: usize) -> BoxFuture<()>;

    /// `None` if all nodes can hold any commit.
    fn commit_limit(&self) -> SqlResult<Option<CommitLimit>>;

    /// The replication epoch of the primary and its standbys, which increases with each switchover
    /// or failover. Called only in the node's own process.
    fn epoch(&self) -> u64;

    /// Schedules the rows under these prefixes for deletion, once the watermark has passed the
    /// transaction that dropped them.
    fn rows_dropped(&self, prefixes: Vec<Vec<u8>>);

    /// The place in the commit stream that local storage has reached.
    fn commit_position(&self) -> SqlResult<CommitPosition>;

    /// Reads a limited number of the commits after `after` from the journals. Blocks on the disk.
    fn read_commits(&self, after: &CommitPosition) -> SqlResult<CommitBatch>;

    /// The terms of the primaries, as of the watermark of local storage.
    fn lineage(&self) -> SqlResult<Lineage>;

    /// The timestamp up to which all standbys have this primary's commits. `None` without standbys,
    /// and in a query processor process.
    fn replicated_up_to(&self) -> Option<Timestamp>;

    /// How far this node lets a replication slot fall behind. `None` if it knows no slots, and in a
    /// query processor process.
    fn slot_limits(&self) -> Option<SlotLimits>;
}

/// Bounds on one transaction.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct TransactionLimits {
    pub written_bytes: usize,
    /// How much memory a transaction's writes and locks may use before they spill to disk.
    pub memory_bytes: usize,
    /// Whether the transaction may spill its writes to disk. True for client transactions. A
    /// transaction that cannot spill must fit in one journal entry.
    pub may_spill: bool,
    /// The maximum number of scanned key ranges that a SERIALIZABLE transaction records. Beyond
    /// this limit, the tables of those ranges count as read in full.
    pub ranges: usize,
}

impl Default for TransactionLimits {
    fn default() -> TransactionLimits {
        TransactionLimits {
            written_bytes: 64 << 30,
            memory_bytes: 64 << 20,
            may_spill: false,
            ranges: 10_000,
        }
    }
}
