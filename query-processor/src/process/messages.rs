//! The messages between the node and its query processor processes.
//!
//! Each message is a length followed by a postcard-encoded value. A running node may start query
//! processors from a different build, if that build has the same [`protocol`] identifier. Increment
//! [`NUMBER`] when a type in this file changes. The identifier also includes a checksum, which
//! detects changes to imported types.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use catalog::{AdvisoryKey, SessionActivity};
use change_feed::record::CommitPosition;
use protocol::pushdown::{Columns, Pushdown, RangeReads};
use protocol::storage::Direction;
use protocol::transaction::{
    Check, CommitRequest, ConflictClass, Delta, Outcome, RangeCheck, Refusal, RowDelta, SchemaUse,
    Write,
};
use protocol::{ClusterVersion, TableId, Timestamp, TransactionId};
use serde::{Deserialize, Serialize};
use session::{
    HeldCursor, LastStatement, PreparedStatement, ResultColumn, SessionState, TemporaryState,
};
use types::{Oid, SqlError};

use crate::process::local_reads::PageRequest;
use crate::services::Services;
use crate::services::advisory::{Blockers, Quota};
use crate::services::node::{LockIndex, ProcessorConfig};
use crate::services::notifications::ListenAction;
use crate::services::pressure::Pressure;
use crate::services::sequences::{Definition, OrderedRequest, ValueRange};
use crate::session::handover::MAXIMUM_MOVED_CURSOR_BYTES;
use crate::statistics::conflicts::Conflict;
use crate::statistics::trace::Origin;
use crate::statistics::usage::Counted;

/// The version of the messages in this file.
const NUMBER: u32 = 26;
/// The maximum size of a message. It leaves room to commit a row of the maximum size, or to read
/// several such rows.
pub const MAXIMUM_MESSAGE_BYTES: usize = 1 << 30;
const _: () = assert!(MAXIMUM_MOVED_CURSOR_BYTES <= MAXIMUM_MESSAGE_BYTES / 4 * 3);
/// The prefix of a query processor process's first message. The prefix is the same in every
/// release. It is followed by the process's protocol identifier and the version of its binary.
pub const HELLO: &str = "quorate query processor";

/// The identifier of the protocol between the node and a query processor process. Both sides must
/// have the same identifier. It consists of [`NUMBER`] and a checksum. Messages contain types from
/// other modules, which may gain fields without a change to this file. The checksum covers sample
/// values of those types, and so detects such changes.
pub fn protocol() -> String {
    let mut state = SessionState::new(1, "d".to_owned(), "u".to_owned(), 10);
    let columns = Some(vec![ResultColumn::default()]);
    let literal_settings = Some(session::LiteralSettings::default());
    let prepared = PreparedStatement { columns, literal_settings, ..PreparedStatement::default() };
    state.cursors.insert("c".to_owned(), HeldCursor::default());
    state.last_statement = Some(LastStatement::default());
    state.prepared.insert("p".to_owned(), prepared);
    state.temporary = TemporaryState {
        descriptors: vec![vec![1]],
        counters: BTreeMap::from([((1, 1), vec![1])]),
        statistics: BTreeMap::new(),
    };
    let key = Bytes::from_static(b"k");
    let delta = Delta { column: 1, amount: 1 };
    let (class, table) = (ConflictClass::Read, TableId(1));
    let request = CommitRequest {
        id: TransactionId(uuid::Uuid::nil()),
        tau_start: Timestamp(1),
        writes: vec![Write { key: key.clone(), value: Some(key.clone()), class: Some(class) }]
            .into(),
        row_deltas: vec![RowDelta { key: key.clone(), deltas: vec![delta] }],
        checks: vec![Check { key: key.clone(), class }],
        ranges: vec![RangeCheck { start: key.clone(), end: key.clone() }],
        schema: vec![SchemaUse::DefinitionAndRows(table)],
    };
    let outcome = Outcome::Refused(Refusal::Data { table, key, winner: None });
    let sequence = Definition {
        type_oid: 20,
        start: 1,
        increment: 1,
        minimum: 1,
        maximum: 9,
        cache: 1,
        cycle: false,
        owned_by: Some((1, 1)),
        generation: 1,
    };
    let config = ProcessorConfig { spill_directory: "s".into(), ..ProcessorConfig::default() };
    let samples = (state, request, outcome, sequence, config, SessionActivity::default());
    let samples = postcard::to_vec(&samples).expect("plain data");
    format!("{NUMBER}-{:08x}", crc32c::crc32c(&samples))
}

/// The node's watermark, clock and role at the time that it sent a message.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeProgress {
    pub watermark: Timestamp,
    pub changed_at: Timestamp,
    pub catalog_changed_at: Timestamp,
    /// The version of the planner statistics, which rises when they change.
    pub statistics: u64,
    pub clock: runtime::clock::ClockState,
    pub cluster_version: ClusterVersion,
    pub flags: NodeFlags,
}

pub const PROGRESS_BYTES: usize = 112;

/// The node's flags in the low bits, and above them a sequence number that rises with each reading
/// of the flags. Of two values, the greater one is therefore the later reading.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeFlags(pub u64);

impl NodeFlags {
    pub const OTHERS_COMMIT: u64 = 1;
    pub const IS_STANDBY: u64 = 2;
    pub const COMMITS_ARE_PAUSED: u64 = 4;
    pub const IS_SCATTERED: u64 = 8;
    const FLAG_BITS: u32 = 4;

    pub fn new(sequence: u64, flags: u64) -> NodeFlags {
        NodeFlags((sequence << NodeFlags::FLAG_BITS) | flags)
    }

    fn now(services: &Services) -> NodeFlags {
        static READINGS: AtomicU64 = AtomicU64::new(1);
        // Take the number before reading the flags. If a flag changed before a number was taken,
        // every reading with that number or a higher one then sees the change.
        let sequence = READINGS.fetch_add(1, Ordering::AcqRel);
        let flag = |is_set: bool, flag: u64| if is_set { flag } else { 0 };
        let flags = flag(services.node.others_commit(), NodeFlags::OTHERS_COMMIT)
            | flag(services.storage.is_scattered(), NodeFlags::IS_SCATTERED)
            | flag(services.node.is_standby(), NodeFlags::IS_STANDBY)
            | flag(services.node.commits_are_paused(), NodeFlags::COMMITS_ARE_PAUSED);
        NodeFlags::new(sequence, flags)
    }

    pub fn has(self, flag: u64) -> bool {
        self.0 & flag != 0
    }
}

impl NodeProgress {
    pub fn now(services: &Services) -> NodeProgress {
        // The watermark must include the statistics of this version.
        let statistics = services.statistics.epoch();
        // Read the watermark next, so that no other field is older than the watermark.
        let watermark = services.storage.watermark();
        NodeProgress {
            watermark,
            changed_at: services.storage.changed_at(),
            catalog_changed_at: services.storage.catalog_changed_at(),
            statistics,
            clock: services.clock.export(),
            cluster_version: services.node.cluster_version(),
            flags: NodeFlags::now(services),
        }
    }

    pub fn to_bytes(self) -> [u8; PROGRESS_BYTES] {
        let mut bytes = [0; PROGRESS_BYTES];
        let numbers = [
            self.watermark.0,
            self.changed_at.0,
            self.catalog_changed_at.0,
            self.statistics,
            u64::from(self.cluster_version.0),
            self.flags.0,
        ];
        let (places, _) = bytes.as_chunks_mut();
        for (place, number) in places.iter_mut().zip(numbers.into_iter().chain(self.clock)) {
            *place = number.to_le_bytes();
        }
        bytes
    }

    pub fn from_bytes(bytes: &[u8; PROGRESS_BYTES]) -> NodeProgress {
        let number = |place: usize| {
            let eight = bytes[place * 8..][..8].try_into().expect("eight bytes");
            u64::from_le_bytes(eight)
        };
        NodeProgress {
            watermark: Timestamp(number(0)),
            changed_at: Timestamp(number(1)),
            catalog_changed_at: Timestamp(number(2)),
            statistics: number(3),
            clock: std::array::from_fn(|word| number(6 + word)),
            cluster_version: ClusterVersion(u32::try_from(number(4)).unwrap_or_default()),
            flags: NodeFlags(number(5)),
        }
    }
}

/// A message from the node on the control socket.
#[derive(Debug, Serialize, Deserialize)]
pub enum Call {
    Begin {
        /// The id of the node within its cluster.
        node: u32,
        config: Box<ProcessorConfig>,
        progress: NodeProgress,
    },
    /// The node's memory limits, and the memory that the node and its other query processors use.
    /// Sent after `Begin`, and in answer to each [`Report::Memory`].
    Memory { statement_bytes: usize, node_bytes: usize, other_bytes: usize },
    /// Starts serving a session. The message carries the file descriptor of the socket for that
    /// session's traffic.
    Session { process_id: i32, cancel_key: Vec<u8> },
    /// Cancels the session's statement, or asks the session to stop ([`session::StopReason`]).
    Signal { process_id: i32, cancel: bool, stop: u8 },
    /// Asks for the activity of all sessions. The message carries the file descriptor of a socket
    /// to which the response is written.
    Activity,
    /// Asks what the sessions of each role use. Answered like `Activity`.
    RoleUsage,
    /// Asks each session to leave at its next transaction boundary.
    Drain,
}

/// A message from the query processor on the control socket.
#[derive(Debug, Serialize, Deserialize)]
pub enum Report {
    /// The process has loaded the catalog and accepts sessions.
    Ready,
    /// The message carries the file descriptor of a socket on which the process will send
    /// [`Request`]s. The node serves them on a thread that may block.
    BlockingSocket,
    /// The message carries the file descriptor of a socket on which the process will send
    /// [`AsyncRequest`]s.
    AsyncSocket,
    /// The process's heap size. Sent periodically, so that the node can enforce its overall memory
    /// limit.
    Memory { heap_bytes: usize },
    /// What the node's status reports about the process's sessions. Sent when it has changed.
    Pressure(Pressure),
}

/// The first message on a session's socket. The node sends it to the query processor process.
#[derive(Debug, Serialize, Deserialize)]
pub struct Opening {
    pub state: Box<SessionState>,
    pub is_new: bool,
}

/// A request to take or release an advisory lock.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct WireLock {
    pub process_id: i32,
    pub database: Oid,
    pub key: AdvisoryKey,
    pub is_shared: bool,
    /// The lock mode's name in `pg_locks`. It is not read, but the encoding is positional.
    pub mode_name: String,
    pub for_transaction: bool,
    pub quota: Quota,
}

/// An advisory lock's row in `pg_locks`.
#[derive(Debug, Serialize, Deserialize)]
pub struct WireLockRow {
    pub process_id: i32,
    pub database: Oid,
    pub key: AdvisoryKey,
    pub mode_name: String,
    /// `None` if the lock is granted.
    pub waiting_since: Option<i64>,
}

/// A blocking RPC from a query processor process to the node. The comment of each variant names the
/// type of its response.
#[derive(Debug, Serialize, Deserialize)]
pub enum Request {
    /// Reads one key at `tau`. Response: `Result<Option<Bytes>, RemoteReadError>`.
    Get { key: Bytes, tau: Timestamp },
    /// Reads several keys at `tau`. Response: `Result<Vec<Option<Bytes>>, RemoteReadError>`.
    MultiGet { keys: Vec<Bytes>, tau: Timestamp },
    /// Finds which of `keys` changed between the two timestamps. Response: `Result<Vec<Changed>,
    /// RemoteReadError>`.
    ChangedKeys { keys: Vec<Bytes>, before: Timestamp, after: Timestamp },
    /// Reads one page of a scan. Response: `Result<WithRows<ScannedPage>, RemoteReadError>`.
    Scan(PageRequest),
    /// Opens a scan with a program for other nodes. It stays open until its last page or `CloseScan`.
    /// Response: `Result<PushedPage, RemoteReadError>`.
    OpenScan {
        number: u64,
        range: (Bytes, Bytes),
        tau: Timestamp,
        direction: Direction,
        pushdown: Pushdown,
        then_reads: Option<Columns>,
        rows: u32,
    },
    /// Continues the scan `number`. Response: `Result<PushedPage, RemoteReadError>`.
    NextPage { number: u64, rows: u32 },
    /// Response: `()`.
    CloseScan { number: u64 },
    /// Reads short ranges. Response: `Result<WithRows<Vec<Option<Page>>>, RemoteReadError>`.
    Ranges { reads: RangeReads, then_reads: Option<Columns>, tau: Timestamp },
    /// Like `MultiGet`, for a reader that decodes only `columns`. The values come in a `WithRows`.
    Columns { keys: Vec<Bytes>, columns: Columns, tau: Timestamp },
    /// Reads keys until their values have `bytes_max`. Response: `Result<SomeValues, RemoteReadError>`.
    ReadAhead { keys: Vec<Bytes>, tau: Timestamp, bytes_max: usize },
    /// Response: `Timestamp`.
    WatermarkOfHolders,
    /// Response: `usize`.
    RemoteNodes,
    /// Finds keys that cut the range into parts of about the same size. Response:
    /// `Result<Vec<Bytes>, RemoteReadError>`, in ascending order.
    Split { start: Bytes, end: Bytes, tau: Timestamp, parts: u32 },
    /// Pins the snapshot `tau` until `Unpin` with the same `number`, or until the process ends.
    /// Response: `()`.
    Pin { number: u64, tau: Timestamp },
    /// Releases the snapshot pin `number`. Response: `()`.
    Unpin { number: u64 },
    /// Reads the rows of a system view that the node provides. Response:
    /// `Option<Vec<Vec<Vec<u8>>>>`, with each value encoded as in a stored row.
    SystemRows { relation: String },
    /// Schedules garbage collection of the rows under these key prefixes. Response: `()`.
    RowsDropped { prefixes: Vec<Vec<u8>> },
    /// Lists the activity of the node's sessions. Response: `Vec<SessionActivity>`.
    Sessions,
    /// Allocates a transaction id. Response: `Xid`.
    NextXid,
    /// Takes an advisory lock. With `waits_since`, the node waits for the lock, and the caller can
    /// cancel that wait by sending one more byte on the socket. Response: `Result<bool,
    /// WireError>`.
    Lock { lock: WireLock, waits_since: Option<i64> },
    /// Releases an advisory lock. Response: `bool`, whether it was held.
    Unlock { lock: WireLock },
    /// Releases all session-level advisory locks of a session. Response: `()`.
    UnlockSession { process_id: i32 },
    /// Makes the node refuse further attempts of a commit. Response: `()`.
    AbandonCommit { id: TransactionId },
    /// Lists the advisory locks, for `pg_locks`. Response: `Vec<WireLockRow>`.
    Locks,
    /// Lists the sessions that block an advisory lock request of the session `process_id`.
    /// Response: `Vec<i32>`.
    Blockers { process_id: i32, wanted: Blockers },
    /// Reserves at least one and at most `wanted` values of a sequence. The node first takes back
    /// the unused values in `left_over`. Response: `Result<ValueRange, WireError>`.
    NextValues {
        sequence: Oid,
        name: String,
        definition: Definition,
        left_over: Option<ValueRange>,
        wanted: i64,
    },
    /// Reserves sequence values that are ordered across all nodes. Response:
    /// `Result<ValueRange, WireError>`.
    OrderedValues(OrderedRequest),
    /// Gives back unused sequence values. Response: `Result<(), WireError>`.
    ReturnValues { sequence: Oid, values: ValueRange },
    /// Implements `setval`. Response: `Result<(), WireError>`.
    SetValue { sequence: Oid, name: String, definition: Definition, value: i64, is_called: bool },
    /// Reads `last_value` and `is_called` of each sequence. Response: `Result<Vec<(i64, bool)>,
    /// WireError>`.
    SequenceStates { sequences: Vec<(Oid, Definition)> },
    /// Discards the node's cached values of a sequence. Response: `()`.
    ForgetSequence { sequence: Oid },
    /// Reads the count of changed rows in `table`, which drives auto-analyze. Response: `u64`.
    ChangedRows { table: TableId },
    /// Subtracts `rows` from the count of changed rows in `table`. Response: `()`.
    ForgetChanges { table: TableId, rows: u64 },
    /// Lists the descriptor keys that begin with `start` and have changed since `tau`. Response:
    /// `Option<Vec<Bytes>>`.
    ChangedDescriptors { tau: Timestamp, start: Vec<u8> },
    /// Applies the LISTEN statements among `actions`. Response: `Result<Listening, WireError>`.
    Listen { process_id: i32, database: Oid, actions: Vec<ListenAction> },
    /// Applies the UNLISTEN statements among `actions`. Response: `()`.
    Unlisten { process_id: i32, actions: Vec<ListenAction>, ready_at: Option<Timestamp> },
    /// Lists the channels that a session listens on. Response: `Vec<String>`.
    Channels { process_id: i32, database: Oid },
    /// Implements `pg_notification_queue_usage()`. Response: `f64`.
    NotificationUsage,
    /// Allocates the id under which a temporary table's rows are stored. Response: `Result<TableId,
    /// WireError>`.
    TemporaryTable(crate::services::identifiers::TemporaryTableOwner),
    /// Allocates an OID, or the number of a table or an index. Response: `Result<u32, WireError>`.
    Number(crate::services::identifiers::Space),
    /// Changes the rows of local temporary tables. Response: `Result<(), WireError>`.
    TemporaryRows(crate::services::temporary_rows::Update),
    /// Implements `pg_reload_conf()`. Response: `bool`.
    ReloadConfiguration,
    /// Implements CHECKPOINT. Response: `Result<(), WireError>`.
    Checkpoint,
    /// Response: `Result<Option<CommitLimit>, WireError>`.
    CommitLimit,
    /// Chooses the pages that ANALYZE reads. Response: `Option<PageSample>`.
    SamplePages { range: (Bytes, Bytes), wanted: usize },
    /// Finds what a scan may skip. Response: `Result<Unreadable, WireError>`.
    UnreadableRows { range: (Bytes, Bytes) },
    /// Resets the `pg_stat_statements` entries that match `statements`, which holds a user, a
    /// database and a query id. If it is `None`, resets the statistics of all tables and databases
    /// instead. Response: `()`.
    ResetUsage { statements: Option<(Oid, Oid, i64)> },
    /// As [`AsyncRequest::Usage`], before a statement reads or resets the statistics.
    Usage { counted: Counted },
    /// Records a serialization failure. Response: `()`.
    Conflict(Box<Conflict>),
    /// Reads the node's place in the commit stream. Response: `Result<CommitPosition, WireError>`.
    CommitPosition,
    /// Reads commits from the journals. Response: `Result<CommitBatch, WireError>`.
    ReadCommits { after: CommitPosition },
    /// Reads what the sessions of each role use on the node. Response: `UsageByRole`.
    RoleUsage,
    /// Writes a line of the audit log. Response: `bool`, whether its action may proceed.
    Audit { line: audit::Line },
    /// Reads the terms of the primaries. Response: `Result<Lineage, WireError>`.
    Lineage,
    /// Finds which of `keys` have a version after `since`. Response: `Result<Vec<bool>,
    /// RemoteReadError>`.
    WrittenAfter { keys: Vec<Bytes>, since: Timestamp, tau: Timestamp },
}

impl Request {
    /// Whether the request reads stored rows, which may be on other nodes.
    pub fn reads_rows(&self) -> bool {
        use Request::{ChangedKeys, Get, MultiGet, NextPage, OpenScan, Ranges, Scan};
        matches!(
            self,
            Get { .. }
                | MultiGet { .. }
                | ChangedKeys { .. }
                | Request::WrittenAfter { .. }
                | Scan { .. }
                | OpenScan { .. }
                | Request::Columns { .. }
                | Request::ReadAhead { .. }
                | NextPage { .. }
                | Ranges { .. }
        )
    }

    /// Whether the node runs a scan's program for the request, which may take long.
    pub fn runs_program(&self) -> bool {
        matches!(self, Request::Scan(PageRequest { program: Some(_), .. }))
    }

    /// Whether the request has no effects, so that it can be retried after a lost connection.
    pub fn only_reads(&self) -> bool {
        use Request::{
            Blockers, ChangedKeys, ChangedRows, Channels, Get, Locks, MultiGet, NotificationUsage,
            Scan, SequenceStates, Sessions, Split, SystemRows,
        };
        matches!(
            self,
            Get { .. }
                | MultiGet { .. }
                | ChangedKeys { .. }
                | Request::WrittenAfter { .. }
                | Scan { .. }
                | Split { .. }
                | Request::Ranges { .. }
                | Request::Columns { .. }
                | Request::ReadAhead { .. }
                | Request::WatermarkOfHolders
                | Request::RemoteNodes
                | SystemRows { .. }
                | Sessions
                | Locks
                | Blockers { .. }
                | SequenceStates { .. }
                | ChangedRows { .. }
                | Channels { .. }
                | NotificationUsage
                | Request::CommitPosition
                | Request::ReadCommits { .. }
                | Request::Lineage
                | Request::RoleUsage
        )
    }
}

/// A request from a query processor to the node. It may take a long time, so the node serves it in
/// an async task, which blocks no thread.
#[derive(Debug, Serialize, Deserialize)]
#[allow(clippy::large_enum_variant, reason = "a box would cost each commit an allocation")]
pub enum AsyncRequest {
    /// Submits a commit. `number` is its sequence number among the commits of this process.
    /// Response: [`protocol::transaction::Outcome`]. If the commit succeeds, the response is
    /// delayed until the commit is visible to readers.
    Commit { session: Option<i32>, number: u64, request: CommitRequest, origin: Origin },
    /// Asks for the round-trip time to the nearest other region. Response: `Duration`.
    RegionRoundTrip,
    /// Looks up the outcome of a commit. Response: [`protocol::transaction::TransactionStatus`].
    Status { id: TransactionId },
    /// Waits until storage has applied all commits up to `tau`. Response: `Result<(),
    /// RemoteReadError>`.
    Reach { tau: Timestamp },
    /// See [`commit::Node::last_write`]. Response: `Timestamp`.
    LastWrite { ranges: Vec<(Bytes, Bytes)>, interval: (Timestamp, Timestamp) },
    /// See [`crate::services::node::LockChanges::after`]. Response: `Option<Timestamp>`, which is `None`
    /// if nothing has changed for some time.
    NextLockChange { index: LockIndex, tau: Timestamp },
    /// Adds the process's buffered metrics to the node's. Response: `()`.
    Metrics { entries: Vec<crate::process::metrics_buffer::Entry> },
    /// Adds the process's table and statement counters to the node's cumulative statistics.
    /// Response: `()`.
    Usage { counted: Counted },
    /// Sends a request to every node that it applies to, including this one. Response:
    /// [`crate::services::peers::Replies`].
    AskCluster { request: crate::services::peers::Request },
    /// Sends a row or table lock request to a lock table. Response: [`locks::Routed`].
    Locks { target: locks::Target, request: locks::Request },
    /// See [`commit::Node::lag`]. Response: `Option<Duration>`.
    Lag,
    /// See [`crate::services::node::NodeView::pace`]. Closing the socket ends the wait. Response: `()`.
    Pace { session: i32, bytes: usize },
}

impl AsyncRequest {
    /// Whether the request has no effects, so that it can be retried after a lost connection.
    pub fn only_reads(&self) -> bool {
        matches!(self, AsyncRequest::Status { .. } | AsyncRequest::Reach { .. })
    }
}

/// The child's response to [`Call::Activity`].
pub type Activities = Vec<SessionActivity>;

/// An [`SqlError`] with the fields that the node's services set.
#[derive(Debug, Serialize, Deserialize)]
pub struct WireError {
    sqlstate: String,
    message: String,
    detail: Option<String>,
    hint: Option<String>,
}

impl From<SqlError> for WireError {
    fn from(error: SqlError) -> WireError {
        let fields = error.fields();
        WireError {
            sqlstate: fields.sqlstate.to_string(),
            message: fields.message.clone(),
            detail: fields.detail.clone(),
            hint: fields.hint.clone(),
        }
    }
}

impl From<WireError> for SqlError {
    fn from(wire: WireError) -> SqlError {
        let mut error = SqlError::with_sqlstate(&wire.sqlstate, wire.message);
        error.fields_mut().detail = wire.detail;
        error.fields_mut().hint = wire.hint;
        error
    }
}
