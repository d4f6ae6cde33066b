//! The workload of the `large` plans: large and long transactions, rows that are committed ahead,
//! and lost replies, all through the production code of the `commit` crate.
//!
//! Its [sessions](session) run inside the nodes, as a query processor's do, and die with them. They
//! write what they [intend](work), read and are told to a shared [`Record`]. The [`verdict`] takes
//! the fate of each transaction from the journals, and compares the record with a plain map of row
//! versions.
//!
//! Checks: D2, I1

pub(crate) mod scenarios;
mod session;
pub mod verdict;
pub(crate) mod work;

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use commit::claim::Claim;
use commit::outcome::Xid;
use commit::staged::abandoned;
use parking_lot::Mutex;
use protocol::storage::StoredRow;
use protocol::transaction::{Gap, RangeCheck, SchemaUse};
use protocol::{TableId, Timestamp, TransactionId};
use tokio::runtime::Handle;

use self::session::Session;
use crate::fibers;
use crate::node::{Node, Setup};

/// The events that a campaign of the `large` plans must reach.
pub const MARKS: [&str; 12] = [
    "large: published",
    "large: in progress while a slot is gained",
    "large: published by a node without all rows",
    "large: inserted in place",
    "large: inserted in place and undone",
    "large: aborted",
    "large: revalidated",
    "large: committed ahead",
    "large: rows reclaimed",
    "large: reply lost",
    "large: found committed",
    "large: found aborted",
];

#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub enum Stage {
    #[default]
    Forming,
    Running,
    /// The faults have stopped, and the sessions end.
    Ending,
    /// Each node waits until no large transaction is left, and reads all rows.
    Auditing,
}

/// What a transaction asks to commit.
#[derive(Clone, Debug, Default)]
pub struct Intent {
    /// The writes and locks, in key order.
    pub claims: Vec<Claim>,
    /// The keys and ranges that it has read under SERIALIZABLE.
    pub read_keys: Vec<Bytes>,
    pub ranges: Vec<RangeCheck>,
    pub gaps: Vec<Gap>,
    pub schema: Vec<SchemaUse>,
    /// The rows that it has committed ahead.
    pub ahead: Vec<StoredRow>,
    pub is_large: bool,
}

/// What a client was told about a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Told {
    CommittedAt(Timestamp),
    Committed,
    NotCommitted,
    Unknown,
}

pub struct Transaction {
    /// The id of its final commit request.
    pub id: TransactionId,
    pub xid: Option<Xid>,
    pub snapshot: Timestamp,
    pub intent: Intent,
    /// The reply to its COMMIT, and the answers to status queries.
    pub told: Vec<Told>,
}

/// The rows that a read of `range` returned at `tau`, in key order.
pub struct Read {
    pub node: u64,
    pub tau: Timestamp,
    pub range: RangeCheck,
    pub rows: Vec<StoredRow>,
}

#[derive(Default)]
pub struct Record {
    pub stage: Stage,
    /// The nodes that have made their final read.
    pub audited: BTreeSet<u64>,
    transactions: Vec<Transaction>,
    reads: Vec<Read>,
    /// The tables that transactions have begun to load.
    new_tables: Vec<TableId>,
    /// Those of them whose rows a garbage collector has tried to delete.
    reclaimed: BTreeSet<TableId>,
    /// The source of unique values and ids.
    last_number: u32,
    /// Each running session holds a clone.
    sessions: Arc<()>,
}

pub type SharedRecord = Arc<Mutex<Record>>;

/// Starts the node's sessions, and the job that finishes abandoned large transactions.
pub fn start(node: &Arc<Node>, setup: &Setup) {
    let (runtime, committer) = (Handle::current(), node.committer.clone());
    let orphans = abandoned::orphans(&committer);
    fibers::spawn(&runtime, || fibers::block_on(abandoned::run(committer, orphans, || {})));
    let sessions = if node.plan.node_count > 4 { 1 } else { 2 };
    for number in 1..=sessions {
        let (node, record) = (node.clone(), setup.large.clone());
        let mut session = Session { node, record, random: setup.random(number) };
        fibers::spawn(&runtime, move || {
            session.run();
            if number == 1 {
                session.audit();
            }
        });
    }
}
