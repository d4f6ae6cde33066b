//! What the node and its query processors say to each other.
//!
//! All of it is postcard behind a length. A running node may start processors of another build, if that has the same
//! [`protocol`]. Whoever changes a type here raises [`NUMBER`]; changes of types from elsewhere are noticed by themselves.

use std::collections::BTreeMap;

use bytes::Bytes;
use catalog::{AdvisoryKey, Sequence, SessionActivity};
use protocol::transaction::{
    Addition, Check, CommitRequest, ConflictClass, Delta, Outcome, RangeCheck, Refusal, SchemaUse,
    Write,
};
use protocol::{ClusterVersion, TableId, Timestamp, TransactionId};
use serde::{Deserialize, Serialize};
use session::{
    HeldCursor, LastStatement, PreparedStatement, ResultColumn, SessionState, TemporaryState,
};
use types::{Oid, SqlError, sqlstate};

use crate::notifications::Listening;
use crate::sequences::ValueRange;
use crate::services::{ProcessorConfig, Services};
use crate::usage::Counted;

/// The version of everything in this file.
const NUMBER: u32 = 5;
/// The longest message: a commit of 64 MiB in a million keys fits.
pub const MAXIMUM_MESSAGE_BYTES: usize = 256 << 20;
/// What the first message of a processor begins with, in every version; its protocol and its program's version follow.
pub const HELLO: &str = "quorate query processor";

/// What both sides must have in common: the number, and a checksum over samples of types that are declared elsewhere and
/// may get new fields without a thought of this.
pub fn protocol() -> String {
    let mut state = SessionState::new(1, "d".to_owned(), "u".to_owned(), 10);
    let columns = Some(vec![ResultColumn::default()]);
    let prepared = PreparedStatement { columns, ..PreparedStatement::default() };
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
        writes: vec![Write { key: key.clone(), value: Some(key.clone()), class: Some(class) }],
        additions: vec![Addition { key: key.clone(), deltas: vec![delta] }],
        checks: vec![Check { key: key.clone(), class }],
        ranges: vec![RangeCheck { start: key.clone(), end: key.clone() }],
        schema: vec![SchemaUse::DefinitionAndRows(table)],
    };
    let outcome = Outcome::Refused(Refusal::Data { table, key, winner: None });
    let sequence = Sequence {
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
    let samples = postcard::to_stdvec(&samples).expect("plain data");
    format!("{NUMBER}-{:08x}", crc32c::crc32c(&samples))
}

/// How far the node is, as of the message that this comes with.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stamps {
    pub watermark: Timestamp,
    pub changed_at: Timestamp,
    pub catalog_changed_at: Timestamp,
    /// Grows when statistics change.
    pub statistics: u64,
    pub clock: runtime::clock::ClockState,
    pub cluster_version: ClusterVersion,
    pub others_commit: bool,
}

pub const STAMPS_BYTES: usize = 105;

impl Stamps {
    pub fn now(services: &Services) -> Stamps {
        // First: what follows is at least as new.
        let watermark = services.storage.watermark();
        Stamps {
            watermark,
            changed_at: services.storage.changed_at(),
            catalog_changed_at: services.storage.catalog_changed_at(),
            statistics: services.kept_statistics.epoch(),
            clock: services.clock.export(),
            cluster_version: services.node.cluster_version(),
            others_commit: services.node.others_commit(),
        }
    }

    pub fn to_bytes(self) -> [u8; STAMPS_BYTES] {
        let mut bytes = [0; STAMPS_BYTES];
        let numbers = [
            self.watermark.0,
            self.changed_at.0,
            self.catalog_changed_at.0,
            self.statistics,
            u64::from(self.cluster_version.0),
        ];
        for (place, number) in bytes.chunks_exact_mut(8).zip(numbers.into_iter().chain(self.clock))
        {
            place.copy_from_slice(&number.to_le_bytes());
        }
        bytes[STAMPS_BYTES - 1] = u8::from(self.others_commit);
        bytes
    }

    pub fn from_bytes(bytes: &[u8; STAMPS_BYTES]) -> Stamps {
        let number = |place: usize| {
            let eight = bytes[place * 8..][..8].try_into().expect("eight bytes");
            u64::from_le_bytes(eight)
        };
        Stamps {
            watermark: Timestamp(number(0)),
            changed_at: Timestamp(number(1)),
            catalog_changed_at: Timestamp(number(2)),
            statistics: number(3),
            clock: std::array::from_fn(|word| number(5 + word)),
            cluster_version: ClusterVersion(u32::try_from(number(4)).unwrap_or_default()),
            others_commit: bytes[STAMPS_BYTES - 1] != 0,
        }
    }
}

/// From the node, through the door.
#[derive(Debug, Serialize, Deserialize)]
pub enum Call {
    Begin {
        /// The node's number in its cluster.
        node: u32,
        config: ProcessorConfig,
        stamps: Stamps,
    },
    /// The node's memory limits, and what its other processes use. Follows `Begin` and each [`Report::Memory`].
    Memory { statement_bytes: usize, node_bytes: usize, other_bytes: usize },
    /// With the session's channel.
    Session { process_id: i32, cancel_key: Vec<u8> },
    /// Somebody cancels the session's statement, or asks it to stop ([`session::StopReason`]).
    Signal { process_id: i32, cancel: bool, stop: u8 },
    /// With a stream for the answer: what each session does.
    Activity,
}

/// From the query processor, through the door.
#[derive(Debug, Serialize, Deserialize)]
pub enum Report {
    /// It has read the catalog and takes sessions.
    Ready,
    /// With a line for [`Question`]s, each answered by a thread that may wait.
    Questions,
    /// With a line for [`Wish`]es.
    Wishes,
    /// Sent periodically, for the node-wide memory budget.
    Memory { heap_bytes: usize },
}

/// The first message on a session's channel.
#[derive(Debug, Serialize, Deserialize)]
pub struct Opening {
    pub state: Box<SessionState>,
    pub is_new: bool,
}

/// What a session is since it rests, as far as it differs from what was told last.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rest {
    /// Bytes of the client that were used, since the session came to this processor.
    pub taken: u64,
    pub last_commit: Timestamp,
    /// Commits that the processor had asked for by then: all of the session's are among them.
    pub commits: u64,
    pub settings: Option<ChangedSettings>,
    /// Gone where there is none.
    pub prepared: Vec<(String, Option<PreparedStatement>)>,
    pub sequences: Option<(BTreeMap<Oid, i64>, Option<Oid>)>,
    pub temporary: Option<TemporaryState>,
    /// All held cursors; those not named are closed.
    pub cursors: Vec<(String, CursorUpdate)>,
    pub unnamed_cursors: u64,
    pub random: u64,
    pub last_statement: Option<LastStatement>,
}

/// The rows of a held cursor are sent once.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CursorUpdate {
    Declared(Box<HeldCursor>),
    Position(u64),
}

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangedSettings {
    pub settings: BTreeMap<String, String>,
    pub reset_settings: BTreeMap<String, String>,
    pub current_user: String,
    pub current_user_oid: Oid,
}

impl Rest {
    /// Puts what changed into the node's copy.
    pub fn apply(self, state: &mut SessionState) {
        state.last_commit = self.last_commit;
        if let Some(changed) = self.settings {
            state.settings = changed.settings;
            state.reset_settings = changed.reset_settings;
            state.current_user = changed.current_user;
            state.current_user_oid = changed.current_user_oid;
        }
        for (name, prepared) in self.prepared {
            match prepared {
                Some(prepared) => drop(state.prepared.insert(name, prepared)),
                None => drop(state.prepared.remove(&name)),
            }
        }
        if let Some((values, last)) = self.sequences {
            (state.sequence_values, state.last_sequence) = (values, last);
        }
        if let Some(temporary) = self.temporary {
            state.temporary = temporary;
        }
        let mut before = std::mem::take(&mut state.cursors);
        for (name, update) in self.cursors {
            let cursor = match update {
                CursorUpdate::Declared(cursor) => Some(*cursor),
                CursorUpdate::Position(position) => {
                    before.remove(&name).map(|cursor| HeldCursor { position, ..cursor })
                }
            };
            state.cursors.extend(cursor.map(|cursor| (name, cursor)));
        }
        state.unnamed_cursors = self.unnamed_cursors;
        state.random = Some(self.random);
        state.last_statement = self.last_statement;
    }
}

/// An advisory lock as a session wants it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct FarLock {
    pub process_id: i32,
    pub database: Oid,
    pub key: AdvisoryKey,
    pub is_shared: bool,
    pub word: String,
    pub for_transaction: bool,
}

/// A lock as `pg_locks` shows it: process id, database, key, mode, since when it is waited for.
pub type ShownLock = (i32, Oid, AdvisoryKey, String, Option<i64>);

/// What only the node knows or may do. Each says what it is answered with.
#[derive(Debug, Serialize, Deserialize)]
pub enum Question {
    /// `Result<Option<Bytes>, FarReadError>`
    Get { key: Bytes, tau: Timestamp },
    /// `Result<Vec<Option<Bytes>>, FarReadError>`
    MultiGet { keys: Vec<Bytes>, tau: Timestamp },
    /// `Result<Page, FarReadError>`: up to `rows` rows from the beginning of the range.
    Scan { start: Bytes, end: Bytes, tau: Timestamp, is_descending: bool, rows: u32 },
    /// `Result<Vec<Bytes>, FarReadError>`: keys that cut the range into parts of about the same size, ascending.
    Cut { start: Bytes, end: Bytes, tau: Timestamp, parts: u32 },
    /// `u64`
    StoredBytes { table: TableId, index: Option<u16> },
    /// `Option<Vec<Vec<Vec<u8>>>>`: each value as stored in a row.
    SystemRows { relation: String },
    /// `()`
    RowsDropped { prefixes: Vec<Vec<u8>> },
    /// `Vec<SessionActivity>`
    Sessions,
    /// `Xid`
    NextXid,
    /// `Result<bool, FarSqlError>`. With `waits` the asker may send one more byte, which ends the wait.
    Lock { lock: FarLock, waits: bool, timeout_millis: Option<u64>, now: i64 },
    /// `bool`
    Unlock { lock: FarLock },
    /// `()`
    UnlockSession { process_id: i32 },
    /// `Vec<ShownLock>`
    Locks,
    /// `Vec<i32>`
    Blockers { process_id: i32 },
    /// `Result<ValueRange, FarSqlError>`: one to `wanted` values. `left_over` is returned first.
    NextValues {
        sequence: Oid,
        name: String,
        definition: Sequence,
        left_over: Option<ValueRange>,
        wanted: i64,
    },
    /// `()`
    ReturnValues { sequence: Oid, values: ValueRange },
    /// `Result<(), FarSqlError>`
    SetValue { sequence: Oid, name: String, definition: Sequence, value: i64, is_called: bool },
    /// `Result<Vec<(i64, bool)>, FarSqlError>`
    SequenceStates { sequences: Vec<(Oid, Sequence)> },
    /// `()`
    ForgetSequence { sequence: Oid },
    /// `u64`
    ChangedRows { table: TableId },
    /// `()`
    ForgetChanges { table: TableId, rows: u64 },
    /// `BTreeMap<String, Timestamp>`: the channels before.
    Listen { process_id: i32, database: Oid, changes: Vec<Listening> },
    /// `()`
    RestoreChannels { process_id: i32, database: Oid, channels: BTreeMap<String, Timestamp> },
    /// `Vec<String>`
    Channels { process_id: i32, database: Oid },
    /// `f64`
    NotificationUsage,
    /// `Result<TableId, FarSqlError>`: a number for a temporary table.
    TemporaryTable,
    /// `bool`
    ReloadConfiguration,
    /// `()`: [`crate::usage::Usage::forget_statements`]; none is for the use of tables.
    ForgetUse { statements: Option<(Oid, Oid, i64)> },
}

impl Question {
    /// Whether it may be asked again if nobody answers: it only reads.
    pub fn only_reads(&self) -> bool {
        use Question::{
            Blockers, ChangedRows, Channels, Cut, Get, Locks, MultiGet, NotificationUsage, Scan,
            SequenceStates, Sessions, StoredBytes, SystemRows,
        };
        matches!(
            self,
            Get { .. }
                | MultiGet { .. }
                | Scan { .. }
                | Cut { .. }
                | StoredBytes { .. }
                | SystemRows { .. }
                | Sessions
                | Locks
                | Blockers { .. }
                | SequenceStates { .. }
                | ChangedRows { .. }
                | Channels { .. }
                | NotificationUsage
        )
    }
}

/// What takes a while and needs no thread to wait for it.
#[derive(Debug, Serialize, Deserialize)]
pub enum Wish {
    /// [`protocol::transaction::Outcome`]; visible when it is answered.
    /// `number` counts the processor's.
    Commit { session: Option<i32>, number: u64, request: CommitRequest },
    /// [`protocol::transaction::TransactionStatus`]
    Status { id: TransactionId },
    /// `Result<(), FarReadError>`
    Reach { tau: Timestamp },
    /// `()`
    Count { entries: Vec<crate::process::tally::Entry> },
    /// `()`
    Used { counted: Counted },
    /// [`crate::peers::Replies`]
    AskCluster { request: crate::peers::Request },
}

impl Wish {
    /// As [`Question::only_reads`].
    pub fn only_reads(&self) -> bool {
        matches!(self, Wish::Status { .. } | Wish::Reach { .. })
    }
}

/// What each session does, as the child answers it.
pub type Activities = Vec<SessionActivity>;

/// The fields that the node's own errors have.
#[derive(Debug, Serialize, Deserialize)]
pub struct FarSqlError {
    sqlstate: String,
    message: String,
    detail: Option<String>,
    hint: Option<String>,
}

impl From<SqlError> for FarSqlError {
    fn from(error: SqlError) -> FarSqlError {
        let fields = error.fields();
        FarSqlError {
            sqlstate: fields.sqlstate.to_owned(),
            message: fields.message.clone(),
            detail: fields.detail.clone(),
            hint: fields.hint.clone(),
        }
    }
}

impl From<FarSqlError> for SqlError {
    fn from(far: FarSqlError) -> SqlError {
        let known = sqlstate::ALL.iter().find(|(_, code)| *code == far.sqlstate);
        let mut error =
            SqlError::new(known.map_or(sqlstate::INTERNAL_ERROR, |(_, code)| *code), far.message);
        error.fields_mut().detail = far.detail;
        error.fields_mut().hint = far.hint;
        error
    }
}
