//! The interface through which system views and catalog functions reach the session and the node.

use functions::EvalContext;
use protocol::TableId;
use serde::{Deserialize, Serialize};
use types::{Datum, Oid, SqlError, SqlResult, sqlstate};

use crate::large_objects::LargeObject;

/// The value of [`SessionActivity::awaited_lock`] while a statement waits for a thread.
pub const AWAITS_THREAD: &str = "StatementThread";

/// A session as `pg_stat_activity` shows it; sent between nodes. Times are microseconds since
/// 2000-01-01 UTC.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct SessionActivity {
    pub process_id: i32,
    pub database: String,
    pub user: String,
    pub application_name: String,
    pub client_address: Option<String>,
    pub client_port: i32,
    pub started_at: i64,
    pub transaction_started_at: Option<i64>,
    pub query_started_at: Option<i64>,
    pub state_changed_at: i64,
    /// The session's state: `active`, `idle`, `idle in transaction` or `idle in transaction
    /// (aborted)`.
    pub state: String,
    pub query: String,
    pub uses_tls: bool,
    pub tls_version: Option<String>,
    pub tls_cipher: Option<String>,
    /// The role that logged in, which may have been renamed since.
    pub user_oid: Oid,
    /// `pg_current_xact_id()` of the open transaction, once it has one. While the id is being
    /// assigned, this is a negated lower bound of the id.
    pub transaction_number: Option<i64>,
    /// The kind of lock that the session waits for, or [`AWAITS_THREAD`].
    pub awaited_lock: Option<String>,
}

/// A setting as `pg_settings` shows it.
#[derive(Clone, Debug, Default)]
pub struct SettingRow {
    pub name: String,
    pub value: String,
    pub unit: String,
    pub category: String,
    /// Who may change the setting and when, as in `pg_settings.context`: `user`, `superuser`,
    /// `internal` and so on.
    pub context: String,
    /// The type of the setting: `bool`, `integer`, `real`, `enum` or `string`.
    pub kind: String,
    /// Where the current value comes from: `default`, `session`, `client` or `configuration file`.
    pub source: String,
    pub minimum: Option<String>,
    pub maximum: Option<String>,
    pub values: Option<Vec<String>>,
    /// The built-in default; `None` if the value is determined at startup.
    pub boot_value: Option<String>,
    pub reset_value: String,
}

/// A prepared statement as `pg_prepared_statements` shows it.
#[derive(Clone, Debug, Default)]
pub struct PreparedRow {
    pub name: String,
    pub statement: String,
    pub prepared_at: i64,
    pub parameter_types: Vec<Oid>,
    pub result_types: Option<Vec<Oid>>,
    pub generic_plans: i64,
    pub custom_plans: i64,
    pub from_sql: bool,
}

/// The node that a client is connected to. Times are microseconds since 2000-01-01 UTC.
pub struct Server {
    pub address: std::net::SocketAddr,
    pub started_at: i64,
    pub configured_at: i64,
}

/// A cursor as `pg_cursors` shows it.
#[derive(Clone, Debug, Default)]
pub struct CursorRow {
    pub name: String,
    pub statement: String,
    pub is_holdable: bool,
    pub is_binary: bool,
    pub is_scrollable: bool,
    pub created_at: i64,
}

/// The key of an advisory lock: one 64-bit number or two 32-bit numbers.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize,
)]
pub struct AdvisoryKey {
    /// The upper 32 bits of a 64-bit key, or the first number of a two-number key.
    pub class: u32,
    /// The lower 32 bits of a 64-bit key, or the second number of a two-number key.
    pub object: u32,
    /// The kind of key: 1 for a 64-bit key, 2 for a two-number key. [`TABLE_PART`] and [`ROW_PART`]
    /// mark table and row locks, for which `class` is the table's OID.
    pub part: i16,
}

/// A special value of `AdvisoryKey::part` which says that the lock is a table lock, not an advisory
/// lock. Both kinds of lock are passed to `pg_locks` in one list.
pub const TABLE_PART: i16 = 0;
/// A special value of `AdvisoryKey::part` which says that the lock is a row lock, not an advisory
/// lock. Both kinds of lock are passed to `pg_locks` in one list.
pub const ROW_PART: i16 = -1;

/// A request for an advisory lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AdvisoryRequest {
    pub key: AdvisoryKey,
    pub is_shared: bool,
    /// If true, the lock is released when the transaction ends. Otherwise it is held until it is
    /// unlocked or the session ends.
    pub for_transaction: bool,
    /// Wait for the lock. Otherwise the request fails if the lock is not available.
    pub waits: bool,
}

/// An advisory lock as `pg_locks` shows it.
#[derive(Clone, Debug, Default)]
pub struct AdvisoryLock {
    pub process_id: i32,
    pub database: Oid,
    pub key: AdvisoryKey,
    /// The lock mode as `pg_locks` shows it, such as `ShareLock` or `ExclusiveLock`.
    pub mode: &'static str,
    /// When the wait began; `None` if the lock is held.
    pub waiting_since: Option<i64>,
}

/// The results and times of ANALYZE for a relation.
#[derive(Clone, Debug, Default)]
pub struct RelationStatistics {
    /// The time of the last ANALYZE, in microseconds since 2000-01-01 UTC.
    pub last_analyze: Option<i64>,
    pub last_automatic: Option<i64>,
    pub analyze_count: i64,
    pub automatic_count: i64,
    pub columns: Vec<ColumnSummary>,
    pub groups: Vec<crate::statistics::GroupStatistics>,
}

/// A column as `pg_stats` shows it.
#[derive(Clone, Debug, Default)]
pub struct ColumnSummary {
    pub number: i16,
    pub null_fraction: f64,
    pub width: f64,
    /// The number of distinct values, as in `pg_stats.n_distinct`. A negative value is a negated
    /// fraction of the row count: −1 means that all rows differ.
    pub distinct: f64,
    pub most_common: Vec<(Datum, f64)>,
    pub histogram: Vec<Datum>,
    pub correlation: f64,
}

/// The number and size of a table's rows or of an index's entries, before compression and
/// replication.
#[derive(Clone, Copy, Debug, Default)]
pub struct Measurement {
    pub count: u64,
    pub key_bytes: u64,
    pub value_bytes: u64,
}

/// The interface through which system catalogs and system functions reach the current session and
/// its node.
pub trait SystemContext: EvalContext {
    fn current_role(&self) -> Oid;

    /// Binds a definition that is stored as text; `None` if that fails or there is no binder.
    fn bind_stored(
        &self,
        owner: crate::bound::Owner<'_>,
        usage: crate::bound::Usage,
        text: &str,
    ) -> Option<crate::bound::Tree>;

    /// The sessions of this node.
    fn sessions(&self) -> Vec<SessionActivity>;

    /// The sessions of all reachable nodes, or only the one with this process id.
    fn cluster_sessions(&self, process_id: Option<i32>) -> SqlResult<Vec<SessionActivity>>;

    fn settings(&self) -> Vec<SettingRow>;

    fn prepared_statements(&self) -> Vec<PreparedRow>;

    fn cursors(&self) -> Vec<CursorRow>;

    /// The estimated size of a table or of one of its indexes. It reads only a few entries.
    fn stored_bytes(&self, table: TableId, index: Option<u16>) -> u64;

    /// Counts the committed rows of a table, or the entries of one of its indexes, and their sizes,
    /// by reading all of them.
    fn measure(&self, table: TableId, index: Option<u16>) -> SqlResult<Measurement>;

    /// Like [`SystemContext::stored_bytes`], but reads all entries if there is no basis for an
    /// estimate.
    fn recent_bytes(&self, table: TableId, index: Option<u16>) -> SqlResult<u64> {
        self.measure(table, index).map(|found| found.key_bytes + found.value_bytes)
    }

    /// The catalog of the given database, which need not be the session's own; `None` if there is
    /// no session.
    fn database_catalog(&self, database: Oid) -> SqlResult<Option<std::sync::Arc<crate::Catalog>>>;

    /// The node that the client is connected to; `None` without a client.
    fn server(&self) -> Option<Server>;

    /// The row count that ANALYZE estimated; −1 if it never ran.
    fn estimated_rows(&self, relation: Oid) -> f64;

    /// The statistics that ANALYZE gathered for the relation; `None` if it was never analyzed.
    fn relation_statistics(&self, relation: Oid) -> Option<RelationStatistics>;

    /// Rows written since the last ANALYZE, as far as this node knows.
    fn changed_rows(&self, table: TableId) -> i64;

    /// The large objects of this database, or only the one with the OID `only`.
    fn large_object_list(&self, only: Option<Oid>) -> SqlResult<Vec<LargeObject>>;

    /// The comments on large objects, selected as in [`SystemContext::large_object_list`].
    fn large_object_comments(&self, only: Option<Oid>) -> SqlResult<Vec<(Oid, String)>>;

    /// The rows of `pg_largeobject`, selected as in [`SystemContext::large_object_list`].
    fn large_object_pages(&self, only: Option<Oid>) -> SqlResult<Vec<Vec<Datum>>>;

    /// Advances a sequence.
    fn next_value(&self, sequence: Oid) -> SqlResult<i64>;

    /// The session's last result of `nextval` for `sequence`, as `currval` returns it. If
    /// `sequence` is `None`, the last result for any sequence, as `lastval` returns it.
    fn current_value(&self, sequence: Option<Oid>) -> SqlResult<i64>;

    fn set_value(&self, sequence: Oid, value: i64, is_called: bool) -> SqlResult<()>;

    /// A sequence's `last_value` and `is_called`, as `SELECT * FROM sequence` shows.
    fn sequence_state(&self, sequence: Oid) -> SqlResult<(i64, bool)>;

    /// As [`SystemContext::sequence_state`] for many sequences, in their order.
    fn sequence_states(&self, sequences: &[Oid]) -> SqlResult<Vec<(i64, bool)>> {
        sequences.iter().map(|sequence| self.sequence_state(*sequence)).collect()
    }

    fn cancel_session(&self, process_id: i32) -> SqlResult<bool>;

    fn terminate_session(&self, process_id: i32) -> SqlResult<bool>;

    /// Takes an advisory lock. Returns whether it was granted.
    fn advisory_lock(&self, request: AdvisoryRequest) -> SqlResult<bool>;

    /// Releases an advisory lock of the session. Returns whether the session held it.
    fn advisory_unlock(&self, key: AdvisoryKey, is_shared: bool) -> SqlResult<bool>;

    /// Releases all advisory locks of the session.
    fn advisory_unlock_all(&self);

    fn advisory_locks(&self) -> Vec<AdvisoryLock>;

    /// Returns the process ids of the sessions that block the session `process_id`.
    fn blocking_sessions(&self, process_id: i32) -> Vec<i32>;

    /// Queues a notification, which listeners receive if the transaction commits.
    fn notify(&self, channel: &str, payload: &str) -> SqlResult<()>;

    /// The channels that the session listens on.
    fn listening_channels(&self) -> Vec<String>;

    /// How full the queue of notifications is, from 0 to 1.
    fn notification_queue_usage(&self) -> f64;

    /// Implements `sys.transaction_status(uuid)`, which returns `committed`, `not committed`, `in
    /// progress` or `forgotten`.
    fn transaction_status(&self, transaction: uuid::Uuid) -> SqlResult<String>;

    /// `None` if there is no node whose files could be read.
    fn extension_host(&self) -> Option<&dyn crate::extensions::ExtensionHost>;
    /// `sys.wait_for_job`: waits for the job, and returns whether it has succeeded. With `raises`, a
    /// failed job's error is returned instead of `false`.
    fn wait_for_job(&self, job: i64, raises: bool) -> SqlResult<bool>;

    /// `WHERE CURRENT OF`: the key of the cursor's current row in a table; `None` if that row is
    /// not from this table.
    fn current_row(&self, cursor: &str, table: Oid) -> SqlResult<Option<Vec<u8>>>;

    /// `pg_current_xact_id()`: this transaction's id, assigned on first use.
    fn transaction_number(&self) -> SqlResult<i64>;

    /// `pg_current_snapshot()`: the transaction ids whose commits this statement cannot see.
    fn current_snapshot(&self) -> SqlResult<Datum> {
        let message = "there is no current snapshot outside a session";
        Err(SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message))
    }

    /// `sys.transaction_id()`: the id that `pg_current_xact_id()` returns, as a UUID.
    fn transaction_id(&self) -> SqlResult<uuid::Uuid>;

    /// Whether PostgreSQL would have assigned a transaction id by now: the transaction has written
    /// a row or asked for its id.
    fn has_transaction_number(&self) -> bool;

    /// `pg_xact_status`: `committed`, `aborted` or `in progress`; `None` if the transaction is too
    /// old.
    fn status_by_number(&self, number: i64) -> SqlResult<Option<&'static str>>;

    /// With `Some((user, database, queryid))`, implements `pg_stat_statements_reset`, where 0
    /// matches everything. With `None`, implements `pg_stat_reset()`, which resets the table
    /// counters.
    fn reset_statistics(&self, statements: Option<(Oid, Oid, i64)>);

    /// `pg_reload_conf()`: reads the configuration files again. Returns whether they were applied.
    fn reload_configuration(&self) -> bool;

    /// The stored state of a subscription, and the current time.
    fn subscription_state(&self, oid: Oid) -> SqlResult<(crate::subscriptions::State, i64)>;

    /// The rows of `sys.events` that the current role may see.
    fn events(&self) -> SqlResult<Vec<Vec<Datum>>>;

    /// The rows of `pg_replication_slots`.
    fn replication_slots(&self) -> SqlResult<Vec<Vec<Datum>>>;

    /// The rows of `pg_stat_replication`.
    fn replication_senders(&self) -> SqlResult<Vec<Vec<Datum>>>;

    /// Returns the rows of a system relation whose contents come from the node rather than from the
    /// catalog; `None` if there is no such relation. The relations are those of schema `sys`,
    /// `pg_hba_file_rules`, `pg_stat_statements` and `relation_use`. The `pg_stat_*_tables` views
    /// are computed from `relation_use`, whose columns are: oid, scans, rows read, inserted,
    /// updated, deleted, last scan.
    fn system_rows(&self, relation: &str) -> Option<Vec<Vec<Datum>>>;
}
