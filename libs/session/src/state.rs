//! The session between transactions: plain data.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use bytes::Bytes;
use protocol::Timestamp;
use serde::{Deserialize, Serialize};
use types::Oid;

/// Everything a session owns while no transaction is open.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SessionState {
    /// What `pg_backend_pid()` answers and CancelRequest names; unique in the cluster while the session lives.
    pub process_id: i32,
    /// 3.0 or 3.2: the minor version.
    pub protocol_minor: u16,
    pub database: String,
    /// Fixed at login: a database created later under the same name is another one.
    pub database_oid: Oid,
    /// Who logged in.
    pub session_user: String,
    pub session_user_oid: Oid,
    /// Who the session acts as (`SET ROLE`).
    pub current_user: String,
    pub current_user_oid: Oid,
    pub client: Option<SocketAddr>,
    pub tls: Option<String>,
    /// Microseconds since 2000-01-01 UTC.
    pub started_at: i64,
    /// Settings that differ from the default, by lower-case name.
    pub settings: BTreeMap<String, String>,
    /// What RESET goes back to: values from the startup message and from `ALTER ROLE/DATABASE … SET`.
    pub reset_settings: BTreeMap<String, String>,
    /// By name; the unnamed statement has the empty name.
    pub prepared: BTreeMap<String, PreparedStatement>,
    /// The session sees its own commits: `tau_start` is never below this.
    pub last_commit: Timestamp,
    /// The last value `nextval` gave, by sequence, and the sequence used last.
    pub sequence_values: BTreeMap<Oid, i64>,
    pub last_sequence: Option<Oid>,
    pub temporary: TemporaryState,
    /// `WITH HOLD` cursors by name.
    pub cursors: BTreeMap<String, HeldCursor>,
    /// How many names were generated for cursors of functions.
    pub unnamed_cursors: u64,
    /// The state of `random()`; `None` in a new session.
    pub random: Option<u64>,
    pub last_statement: Option<LastStatement>,
    /// `None` in an internal session.
    pub server: Option<ServerFacts>,
}

/// The gateway that admitted a session. Times are microseconds since 2000-01-01 UTC.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServerFacts {
    pub address: SocketAddr,
    pub started_at: i64,
    /// When certificates and access rules were last loaded.
    pub configured_at: i64,
    pub offers_tls: bool,
    pub maximum_connections: usize,
    pub reserved_connections: usize,
    pub authentication_timeout_seconds: u64,
}

/// What `pg_stat_activity` shows of an idle session. Times are microseconds since 2000-01-01 UTC.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LastStatement {
    pub text: String,
    pub started_at: i64,
    pub ended_at: i64,
}

/// A `WITH HOLD` cursor whose transaction has committed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HeldCursor {
    pub statement: PreparedStatement,
    pub formats: Vec<i16>,
    /// The tables whose row keys follow the visible columns.
    pub tables: Vec<Oid>,
    pub scrolls: bool,
    /// Microseconds since 2000-01-01 UTC.
    pub created_at: i64,
    pub position: u64,
    pub row_count: usize,
    pub row_width: usize,
    /// All values, row by row, in the encoding of spill files.
    pub values: Bytes,
}

/// A column as RowDescription reported it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResultColumn {
    pub name: String,
    pub type_oid: Oid,
    pub modifier: i32,
    pub table: Oid,
    pub attribute: i16,
}

/// A session's temporary objects.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TemporaryState {
    /// Their definitions, as the catalog encodes them.
    pub descriptors: Vec<Vec<u8>>,
    /// Of sequences, by sequence and generation of its definition.
    pub counters: BTreeMap<(Oid, u64), Vec<u8>>,
    /// Encoded results of ANALYZE, by table.
    pub statistics: BTreeMap<Oid, Bytes>,
}

/// A prepared statement, whichever way it was made; its plan is made again where it is needed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PreparedStatement {
    pub text: String,
    /// As given by the client; 0 is "to be inferred".
    pub given_types: Vec<Oid>,
    /// Made by `PREPARE`, not by a Parse message.
    pub from_sql: bool,
    /// Which of the statements in `text` it is, from 0.
    pub position: usize,
    /// Microseconds since 2000-01-01 UTC.
    pub prepared_at: i64,
    /// Type and modifier of each parameter, given or inferred.
    pub parameters: Vec<(Oid, i32)>,
    /// `None` if the statement returns no rows.
    pub columns: Option<Vec<ResultColumn>>,
    /// `None` if the statement has not been analyzed.
    pub literal_settings: Option<LiteralSettings>,
}

/// What the values of a statement's literals depended on when it was prepared.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LiteralSettings {
    /// Microseconds since 2000-01-01 UTC.
    pub now: i64,
    pub time_zone: String,
    pub date_order: LiteralDateOrder,
    pub sql_standard_intervals: bool,
    pub array_nulls: bool,
}

/// The second word of `DateStyle`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum LiteralDateOrder {
    #[default]
    MonthDayYear,
    DayMonthYear,
    YearMonthDay,
}

impl SessionState {
    pub fn new(process_id: i32, database: String, user: String, user_oid: Oid) -> SessionState {
        SessionState {
            process_id,
            protocol_minor: 0,
            database,
            database_oid: 0,
            session_user: user.clone(),
            session_user_oid: user_oid,
            current_user: user,
            current_user_oid: user_oid,
            client: None,
            tls: None,
            started_at: 0,
            settings: BTreeMap::new(),
            reset_settings: BTreeMap::new(),
            prepared: BTreeMap::new(),
            last_commit: Timestamp::ZERO,
            sequence_values: BTreeMap::new(),
            last_sequence: None,
            temporary: TemporaryState::default(),
            cursors: BTreeMap::new(),
            unnamed_cursors: 0,
            random: None,
            last_statement: None,
            server: None,
        }
    }
}
