//! Subscriptions: their descriptor, the state that is stored beside it, and their system views.
//!
//! The state changes with every applied commit, so it is in system rows and not in the descriptor.
//! So is the connection string, which backups omit. Positions are the publisher's LSNs, and times
//! are microseconds since 2000-01-01 UTC.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use types::{Datum, Interval, Oid, Row, SqlResult, oid};

use crate::privileges::{has_privileges_of, is_superuser};
use crate::scope::{Scope, letter, opt_text, text_array};

/// The OID of `pg_subscription`.
pub const SUBSCRIPTION_CATALOG: Oid = 6_100;
/// A status that is older than this has no running worker.
const STATUS_AGE_MICROS: i64 = 10_000_000;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Subscription {
    pub oid: Oid,
    pub name: String,
    pub owner: Oid,
    /// Counts the ALTER SUBSCRIPTION statements, so that each of them changes the descriptor.
    pub revision: u64,
    pub publications: Vec<String>,
    pub slot_name: Option<String>,
    pub enabled: bool,
    pub binary: bool,
    pub disable_on_error: bool,
    pub password_required: bool,
    pub run_as_owner: bool,
    /// `origin = none`.
    pub skips_replicated: bool,
    /// The code of `pg_subscription.substream`. It has no effect, nor has `synchronous_commit`.
    pub streaming: char,
    pub synchronous_commit: String,
    /// The commit LSN of the transaction to skip, or 0.
    pub skip_lsn: u64,
    pub comment: Option<String>,
}

/// How far a subscription has applied the publisher's transactions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Position {
    /// The only worker that may apply changes.
    pub term: u128,
    /// Every transaction that committed before this is applied. 0 until the slot was first read.
    pub applied: u64,
    /// The last value of [`Subscription::skip_lsn`] that has taken effect.
    pub skipped: u64,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TableState {
    /// The table has the transactions that committed before this. `None` until it is copied.
    pub copied_at: Option<u64>,
    pub progress: CopyProgress,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopyProgress {
    pub rows: u64,
    pub bytes: u64,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Phase {
    #[default]
    Stopped,
    Starting,
    Copying,
    Streaming,
}

/// What a worker reports every second.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Status {
    pub node: u32,
    pub process_id: i32,
    pub revision: u64,
    pub phase: Phase,
    pub reported_at: i64,
    /// When the oldest transaction that may be missing was committed. `None` if none is missing.
    pub behind_since: Option<i64>,
    pub received: u64,
    /// When the last message was sent and received.
    pub last_message: Option<(i64, i64)>,
    pub copying: BTreeMap<Oid, CopyProgress>,
    pub failure: Option<Failure>,
    pub apply_errors: u64,
    pub copy_errors: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Failure {
    pub text: String,
    pub happened_at: i64,
    /// The commit LSN of the transaction that failed, or 0.
    pub lsn: u64,
}

/// Everything that is stored about a subscription outside its descriptor.
#[derive(Clone, Default)]
pub struct State {
    /// `None` in a cluster that was restored from a backup.
    pub connection: Option<String>,
    pub position: Position,
    pub status: Status,
    pub tables: BTreeMap<Oid, TableState>,
}

impl Subscription {
    /// The commit LSN of the transaction that is still to be skipped.
    pub fn pending_skip(&self, position: &Position) -> Option<u64> {
        Some(self.skip_lsn)
            .filter(|lsn| *lsn != 0 && *lsn != position.skipped && *lsn >= position.applied)
    }

    /// Whether the publisher must ask for a password, so that the owner cannot borrow the node's
    /// identity.
    pub fn needs_password(&self, catalog: &crate::Catalog) -> bool {
        self.password_required && !is_superuser(catalog, self.owner)
    }
}

impl Status {
    fn is_running(&self, now: i64) -> bool {
        self.phase != Phase::Stopped && now - self.reported_at < STATUS_AGE_MICROS
    }

    /// The age of the oldest transaction that may be missing, in microseconds.
    pub fn lag(&self, now: i64) -> Option<i64> {
        let is_streaming = self.is_running(now) && self.phase == Phase::Streaming;
        let until = if is_streaming { self.reported_at } else { now };
        let since = self.behind_since.unwrap_or(self.reported_at);
        (self.reported_at != 0).then(|| until.saturating_sub(since).max(0))
    }
}

/// A subscription as one statement sees it.
struct Shown<'a> {
    scope: &'a Scope<'a>,
    subscription: &'a Subscription,
    state: State,
    now: i64,
}

/// The rows of a `pg_catalog` or `sys` relation about the subscriptions of this database.
pub fn rows(scope: &Scope<'_>) -> SqlResult<Vec<Row>> {
    let mut rows = Vec::new();
    for subscription in scope.catalog.subscriptions() {
        let (mut state, now) = scope.context.subscription_state(subscription.oid)?;
        state.tables.retain(|table, _| scope.catalog.relation(*table).is_some());
        let shown = Shown { scope, subscription, state, now };
        match scope.relation.name.as_str() {
            "pg_subscription" => rows.push(shown.definition()),
            "pg_subscription_rel" => rows.extend(shown.table_states()),
            "pg_stat_subscription" => rows.extend(shown.workers()),
            "pg_stat_subscription_stats" => rows.push(shown.error_counts()),
            "subscription_tables" => rows.extend(shown.table_progress()),
            _ => rows.push(shown.summary()),
        }
    }
    Ok(rows)
}

fn lsn(position: u64) -> Datum {
    if position == 0 { Datum::Null } else { Datum::Unsigned(position) }
}

fn count(number: u64) -> Datum {
    Datum::Int8(i64::try_from(number).unwrap_or(i64::MAX))
}

impl Shown<'_> {
    fn is_enabled(&self) -> bool {
        self.subscription.enabled && self.state.connection.is_some()
    }

    fn running(&self) -> Option<&Status> {
        let status = &self.state.status;
        let is_current = self.is_enabled() && status.revision == self.subscription.revision;
        (is_current && status.is_running(self.now)).then_some(status)
    }

    fn identity(&self) -> [Datum; 2] {
        [Datum::Oid(self.subscription.oid), Datum::text(self.subscription.name.as_str())]
    }

    /// The table's code in `pg_subscription_rel.srsubstate`, its name in `sys`, and its progress.
    fn table(&self, table: Oid, state: &TableState) -> (char, &'static str, CopyProgress) {
        match (state.copied_at, self.running().and_then(|status| status.copying.get(&table))) {
            (None, None) => ('i', "waiting", state.progress),
            (None, Some(progress)) => ('d', "copying", *progress),
            (Some(at), _) if at > self.state.position.applied => ('s', "copied", state.progress),
            (Some(_), _) => ('r', "ready", state.progress),
        }
    }

    fn definition(&self) -> Row {
        let (one, scope) = (self.subscription, self.scope);
        // Others have no privilege on the column, but `xmin` is computed from the whole row.
        let may_read = is_superuser(scope.catalog, scope.context.current_role());
        let connection = self.state.connection.as_deref().filter(|_| may_read);
        vec![
            Datum::Oid(one.oid),
            Datum::Oid(scope.catalog.database),
            Datum::Unsigned(one.pending_skip(&self.state.position).unwrap_or(0)),
            Datum::text(one.name.as_str()),
            Datum::Oid(one.owner),
            Datum::Bool(self.is_enabled()),
            Datum::Bool(one.binary),
            letter(one.streaming),
            letter('d'),
            Datum::Bool(one.disable_on_error),
            Datum::Bool(one.password_required),
            Datum::Bool(one.run_as_owner),
            Datum::text(connection.unwrap_or_default()),
            opt_text(one.slot_name.as_deref()),
            Datum::text(one.synchronous_commit.as_str()),
            text_array(oid::TEXT, &one.publications),
            Datum::text(if one.skips_replicated { "none" } else { "any" }),
        ]
    }

    fn table_states(&self) -> impl Iterator<Item = Row> {
        self.state.tables.iter().map(|(table, state)| {
            let (code, at) = (letter(self.table(*table, state).0), state.copied_at.unwrap_or(0));
            vec![Datum::Oid(self.subscription.oid), Datum::Oid(*table), code, lsn(at)]
        })
    }

    /// One row for the apply worker, and one for each table that is being copied.
    fn workers(&self) -> Vec<Row> {
        let row = |values: Vec<Datum>| {
            let mut row = [self.identity().to_vec(), values].concat();
            row.resize(self.scope.relation.columns.len(), Datum::Null);
            row
        };
        let Some(status) = self.running() else { return vec![row(Vec::new())] };
        let (sent, received) = status.last_message.unzip();
        let [sent, received] =
            [sent, received].map(|at| at.map_or(Datum::Null, Datum::TimestampTz));
        let (pid, applied) = (Datum::Int4(status.process_id), self.state.position.applied);
        let apply = row(vec![
            pid.clone(),
            Datum::Null,
            Datum::Null,
            lsn(status.received.max(applied)),
            sent.clone(),
            received,
            lsn(applied),
            sent,
        ]);
        let copies = status.copying.keys();
        let copies = copies.map(|table| row(vec![pid.clone(), Datum::Null, Datum::Oid(*table)]));
        [apply].into_iter().chain(copies).collect()
    }

    fn error_counts(&self) -> Row {
        let status = &self.state.status;
        let counts = [count(status.apply_errors), count(status.copy_errors), Datum::Null];
        self.identity().into_iter().chain(counts).collect()
    }

    fn table_progress(&self) -> impl Iterator<Item = Row> {
        self.state.tables.iter().filter_map(|(table, state)| {
            let relation = self.scope.catalog.relation(*table)?;
            let (_, word, progress) = self.table(*table, state);
            Some(vec![
                Datum::text(self.subscription.name.as_str()),
                Datum::text(crate::qualified(
                    &self.scope.schema_name(relation.schema),
                    &relation.name,
                )),
                Datum::Oid(*table),
                Datum::text(word),
                count(progress.rows),
                count(progress.bytes),
            ])
        })
    }

    fn summary(&self) -> Row {
        let (State { status, tables, position, .. }, scope) = (&self.state, self.scope);
        // ALTER SUBSCRIPTION starts a new attempt, so an earlier failure no longer counts.
        let is_current = status.revision == self.subscription.revision || !self.is_enabled();
        let failure = status.failure.as_ref().filter(|_| is_current);
        let state = match self.running().map(|status| status.phase) {
            _ if !self.is_enabled() => "disabled",
            _ if failure.is_some() => "failed",
            Some(Phase::Copying) => "copying",
            Some(Phase::Streaming) => "streaming",
            Some(Phase::Starting | Phase::Stopped) | None => "starting",
        };
        // An error can contain a row's values.
        let role = scope.context.current_role();
        let may_read = has_privileges_of(scope.catalog, role, self.subscription.owner);
        let text = failure.map(|one| if may_read { &one.text } else { "<insufficient privilege>" });
        let ready = tables.iter().filter(|(table, state)| self.table(**table, state).0 == 'r');
        let lag =
            status.lag(self.now).map(|microseconds| Interval { months: 0, days: 0, microseconds });
        vec![
            Datum::text(self.subscription.name.as_str()),
            Datum::text(state),
            self.running().map_or(Datum::Null, |status| Datum::Int8(status.node.into())),
            lsn(position.applied),
            lag.map_or(Datum::Null, |lag| Datum::Interval(Arc::new(lag))),
            count(tables.len() as u64),
            count(ready.count() as u64),
            opt_text(text),
            failure.map_or(Datum::Null, |failure| Datum::TimestampTz(failure.happened_at)),
        ]
    }
}
