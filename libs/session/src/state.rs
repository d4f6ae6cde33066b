//! The serializable state of a session between transactions.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use bytes::Bytes;
use protocol::Timestamp;
use serde::{Deserialize, Serialize};
use types::Oid;

/// Everything a session owns while no transaction is open.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SessionState {
    /// The value of `pg_backend_pid()` and the id in a CancelRequest. Unique among the cluster's
    /// live sessions.
    pub process_id: i32,
    /// The minor version of protocol 3: 0 or 2.
    pub protocol_minor: u16,
    pub database: String,
    /// The OID of the session's database. It is fixed at login. If the database is dropped and
    /// another is created with the same name, the session does not switch to the new one.
    pub database_oid: Oid,
    /// The role that logged in.
    pub session_user: String,
    pub session_user_oid: Oid,
    /// The current role, which `SET ROLE` changes.
    pub current_user: String,
    pub current_user_oid: Oid,
    /// The authentication method and the name that it verified, such as `jwt:ann@example.com`.
    /// `None` if the client did not have to authenticate.
    pub identity: Option<String>,
    pub client: Option<SocketAddr>,
    pub tls: Option<String>,
    /// When the session started, in microseconds since 2000-01-01 UTC.
    pub started_at: i64,
    /// Settings that differ from the default, by lower-case name.
    pub settings: BTreeMap<String, String>,
    /// The values that RESET restores: those of the startup message and of `ALTER ROLE/DATABASE …
    /// SET`.
    pub reset_settings: BTreeMap<String, String>,
    /// The prepared statements by name. The unnamed statement has the empty name.
    pub prepared: BTreeMap<String, PreparedStatement>,
    /// The timestamp of the session's last commit. `tau_start` is never below it, so the session
    /// reads its own writes.
    pub last_commit: Timestamp,
    /// The last result of `nextval` for each sequence, for `currval`.
    pub sequence_values: BTreeMap<Oid, i64>,
    pub last_sequence: Option<Oid>,
    pub temporary: TemporaryState,
    /// `WITH HOLD` cursors by name.
    pub cursors: BTreeMap<String, HeldCursor>,
    /// The counter for the generated names of unnamed cursors in functions.
    pub unnamed_cursors: u64,
    /// The state of `random()`; `None` in a new session.
    pub random: Option<u64>,
    pub last_statement: Option<LastStatement>,
    /// Since when the session has waited for its client, in microseconds since 2000-01-01 UTC.
    /// `idle_session_timeout` counts from then.
    pub idle_since: Option<i64>,
    /// Properties of the gateway that admitted the session; `None` in an internal session.
    pub server: Option<ServerInfo>,
    /// The client connected with `replication=database`, and may send replication commands.
    pub is_replication: bool,
}

/// Properties of the gateway that admitted a session. Times are microseconds since 2000-01-01 UTC.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServerInfo {
    pub address: SocketAddr,
    pub started_at: i64,
    /// When certificates and access rules were last loaded.
    pub configured_at: i64,
    pub offers_tls: bool,
    pub maximum_connections: usize,
    pub reserved_connections: usize,
    pub authentication_timeout_seconds: u64,
}

/// The last statement of an idle session, for `pg_stat_activity`. Times are microseconds since
/// 2000-01-01 UTC.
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
    /// The tables for which each of the cursor's rows holds a row key, after its visible columns.
    /// `WHERE CURRENT OF` uses those keys.
    pub tables: Vec<Oid>,
    pub scrolls: bool,
    /// When the cursor was declared, in microseconds since 2000-01-01 UTC.
    pub created_at: i64,
    pub position: u64,
    pub row_count: usize,
    /// Whether the rows may hold results of functions with field names that no type gives.
    pub has_named_records: bool,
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
    /// The objects' descriptors, in the catalog's encoding.
    pub descriptors: Vec<Vec<u8>>,
    /// The counters of temporary sequences, keyed by the sequence's OID and generation. ALTER
    /// SEQUENCE increments the generation.
    pub counters: BTreeMap<(Oid, u64), Vec<u8>>,
    /// Encoded results of ANALYZE, by table.
    pub statistics: BTreeMap<Oid, Bytes>,
}

/// A prepared statement from PREPARE or a Parse message. It has no plan; each query processor finds
/// one in its plan cache, or plans it again.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PreparedStatement {
    pub text: String,
    /// The parameter types that the client specified. Zero means that the type is inferred.
    pub given_types: Vec<Oid>,
    /// Created by `PREPARE`, not by a Parse message.
    pub from_sql: bool,
    /// The zero-based index of this statement among those in `text`.
    pub position: usize,
    /// When the statement was prepared, in microseconds since 2000-01-01 UTC.
    pub prepared_at: i64,
    /// Type and modifier of each parameter, given or inferred.
    pub parameters: Vec<(Oid, i32)>,
    /// The result columns; `None` if the statement returns no rows.
    pub columns: Option<Vec<ResultColumn>>,
    /// The settings under which the statement's literals were interpreted; `None` if the statement
    /// has not been analyzed.
    pub literal_settings: Option<LiteralSettings>,
    pub executions: Executions,
}

/// How often a prepared statement has used each kind of plan, for `pg_prepared_statements`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Executions {
    pub generic: i64,
    pub custom: i64,
}

/// The settings with which a statement's literals were evaluated when it was prepared.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LiteralSettings {
    /// The value that literals such as `'now'` had, in microseconds since 2000-01-01 UTC.
    pub now: i64,
    pub time_zone: String,
    pub date_order: LiteralDateOrder,
    pub sql_standard_intervals: bool,
    pub array_nulls: bool,
}

/// The field order component of `DateStyle`.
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
            identity: None,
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
            idle_since: None,
            server: None,
            is_replication: false,
        }
    }
}
