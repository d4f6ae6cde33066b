//! Describes the commits that a failover lost, as JSON and as a script for psql.
//!
//! The *fork* is the last timestamp that the new primary received. The commits after it are read
//! twice. The first pass, the *survey*, finds the catalog at the fork. It also collects the rows of
//! large transactions, which reach their tables only after the commit that publishes them. The
//! second pass describes each commit using the catalog at its timestamp. A transaction can commit
//! rows ahead to a table that it creates. Such rows are kept in a temporary file until the second
//! pass reaches the commit that defines the table.
//!
//! A commit holds only the new version of a row, so an insert and an update are indistinguishable.
//! Index entries and statistics are omitted.

mod ddl;
mod dependencies;
mod history;
mod large_values;
mod names;
mod old_rows;
mod printer;
mod rows;
mod script;
mod spool;

use std::collections::{BTreeMap, HashMap};
use std::fmt::Write;
use std::path::Path;
use std::sync::Arc;

use catalog::{BOOTSTRAP_DATABASE, Catalog, Descriptor};
use commit::export_markers;
use commit::outcome::{Xid, records};
use commit::staged::blocks::BlockReader;
use commit::staged::state::{Phase, State, inserted_by, is_block};
use protocol::key::{
    FIRST_USER_TABLE, PREFIX_BYTES, PRIMARY_INDEX, STAGED_TABLE, is_temporary, prefix, table_of,
};
use protocol::run::{DecidedRun, DecidedRunWrite};
use protocol::transaction::DecidedTransaction;
use protocol::{TableId, Timestamp, TransactionId};
use serde::Serialize;
use types::{Oid, SqlResult};
use uuid::Uuid;

use self::history::{Catalogs, History, Redefinition};
use self::old_rows::OldRows;
use self::printer::Printer;
use self::rows::RowChange;
pub use self::script::{FOOTER as SCRIPT_FOOTER, HEADER as SCRIPT_HEADER};
use self::script::{Replay, Script};
use self::spool::{Extent, Spool};
use crate::errors;
use crate::execution::large_objects::store::LARGE_OBJECT_TABLE;
use crate::services::Services;
use crate::services::sequences::rows::sequence_of;
use crate::services::sequences::{Counter, counter, definition_of};

/// The description of a transaction with many changes is split into several JSON lines. Each has at
/// most `PART_CHANGES` changes, and about `PART_BYTES` bytes of rows.
const PART_CHANGES: usize = 10_000;
const PART_BYTES: usize = 1 << 20;
const UNKNOWN_CATALOG: &str = "the definitions of that time are no longer known";

#[derive(Serialize)]
pub struct CommitDescription {
    /// The result of `pg_current_xact_id()`, if the transaction called it.
    pub xid: Option<String>,
    /// The transaction's id, if it is a large transaction (one that did not fit in one commit). If
    /// its description is split into several JSON lines, they all have this id.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub large_transaction: Option<TransactionId>,
    pub changes: Vec<Change>,
}

/// The values of a row by column name, in PostgreSQL's text form.
pub type Columns = BTreeMap<String, Option<String>>;

#[derive(Serialize)]
pub struct RowName {
    database: String,
    table: String,
    /// The row's key, formatted as in an error message. Different keys may have the same text.
    key: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    key_columns: Option<Columns>,
    /// The values of the row before the change. They identify the row if its table has no primary
    /// key.
    #[serde(skip_serializing_if = "Option::is_none")]
    old: Option<Columns>,
    /// The `ctid` that the row had before the change. The generated SQL script uses it to find the
    /// row on the new primary. Set only if the table has no primary key and the row's old values
    /// are unknown.
    #[serde(skip_serializing_if = "Option::is_none")]
    ctid: Option<String>,
}

#[derive(Serialize)]
#[serde(tag = "operation", rename_all = "snake_case")]
pub enum Change {
    Upsert {
        #[serde(flatten)]
        name: RowName,
        row: Columns,
    },
    Delete(RowName),
    Increment {
        #[serde(flatten)]
        name: RowName,
        by: BTreeMap<String, i64>,
    },
    /// The object was created or altered.
    Define {
        oid: u32,
        name: Option<String>,
        database: Option<String>,
        actions: Vec<&'static str>,
    },
    Drop {
        catalog_key: String,
        oid: Option<u32>,
        name: Option<String>,
        database: Option<String>,
    },
    /// A row of a large object, or of a table whose definition is no longer known.
    Raw {
        table_id: u32,
        key: String,
        value: String,
    },
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().fold(String::from("\\x"), |mut text, byte| {
        let _ = write!(text, "{byte:02x}");
        text
    })
}

/// The table of `key`, if it is the key of a row in a permanent user table.
fn row_table(key: &[u8]) -> Option<TableId> {
    table_of(key).filter(|table| {
        table.0 >= FIRST_USER_TABLE
            && !is_temporary(key)
            && key.starts_with(&prefix(*table, PRIMARY_INDEX))
    })
}

/// A large transaction's rows are first staged in blocks in a system table. The blocks are deleted
/// once the rows have been moved to their tables or discarded. If `commit` deletes such blocks,
/// returns the id of their large transaction.
fn moved_by(commit: &DecidedTransaction) -> Option<TransactionId> {
    let deletes_block = |write: &DecidedRunWrite<'_>| write.value.is_none() && is_block(write.key);
    let id = commit.writes.iter().find(deletes_block)?.key.get(PREFIX_BYTES..)?.first_chunk()?;
    Some(TransactionId(Uuid::from_bytes(*id)))
}

fn published_by(commit: &DecidedTransaction) -> Option<TransactionId> {
    let is_state =
        |write: &DecidedRunWrite<'_>| write.key.starts_with(&prefix(STAGED_TABLE, PRIMARY_INDEX));
    let row = commit.writes.iter().find(is_state)?.value?;
    let state: State = postcard::from_bytes(row).ok()?;
    (state.phase == Phase::Published).then_some(state.id)
}

fn xid_of(commit: &DecidedTransaction) -> Option<String> {
    commit.writes.iter().find_map(|write| {
        let id = Xid(i64::from_be_bytes(*write.key.last_chunk()?));
        (records::key(id) == write.key).then(|| id.0.to_string())
    })
}

/// The SQL and JSON output for one transaction.
struct Output<'a, 'e> {
    replay: Replay<'a>,
    emit: &'e mut dyn FnMut(CommitDescription) -> SqlResult<()>,
    line: CommitDescription,
    line_bytes: usize,
    has_lines: bool,
}

impl Output<'_, '_> {
    fn push(&mut self, change: Change, bytes: usize) -> SqlResult<()> {
        let is_full = self.line_bytes >= PART_BYTES || self.line.changes.len() >= PART_CHANGES;
        if is_full && self.line.large_transaction.is_some() {
            self.end_line()?;
        }
        self.line.changes.push(change);
        self.line_bytes += bytes;
        Ok(())
    }

    fn end_line(&mut self) -> SqlResult<()> {
        let CommitDescription { xid, large_transaction, changes } = &mut self.line;
        (self.line_bytes, self.has_lines) = (0, true);
        let (xid, large_transaction) = (xid.take(), *large_transaction);
        (self.emit)(CommitDescription { xid, large_transaction, changes: std::mem::take(changes) })
    }
}

/// Describes the commits that a failover lost. It runs on the former primary, which must accept no
/// more writes. Its methods block.
pub struct CommitDescriber {
    script: Script,
    commits: Commits,
}

struct Commits {
    services: Arc<Services>,
    fork: Timestamp,
    history: History,
    old_rows: OldRows,
    spool: Spool,
    /// For each large transaction that a lost commit published, the locations of its rows in the
    /// temporary spool file. Transactions that were published before the fork have no entry.
    moved: HashMap<TransactionId, Vec<Extent>>,
    /// Bulk-loaded rows that were committed before their table's definition, by table. Each entry
    /// is a commit timestamp and the rows' location in the spool file.
    ahead: HashMap<TableId, Vec<(Timestamp, Extent)>>,
    /// Sequence counters whose sequence does not exist yet. Counters are written by separate
    /// commits, which can precede the commit of the CREATE SEQUENCE statement.
    early_counters: HashMap<Oid, Counter>,
    last_printer: Option<Arc<Printer>>,
}

impl CommitDescriber {
    /// Creates a describer for the commits after `fork`, the last timestamp that the new primary
    /// received. Temporary files go to `folder`.
    pub fn new(services: Arc<Services>, fork: Timestamp, folder: &Path) -> SqlResult<Self> {
        let commits = Commits {
            old_rows: OldRows::new(services.clone(), fork, folder)?,
            services,
            fork,
            history: History::default(),
            spool: Spool::new(folder)?,
            moved: HashMap::new(),
            ahead: HashMap::new(),
            early_counters: HashMap::new(),
            last_printer: None,
        };
        Ok(CommitDescriber { script: Script::new(fork, folder)?, commits })
    }

    /// Scans a commit that a failover lost, looking for catalog changes and for rows of large
    /// transactions. Call this for all lost commits, in order, before the first call of `describe`.
    pub fn survey(&mut self, commit: &DecidedTransaction) -> SqlResult<()> {
        let Commits { history, moved, spool, old_rows, .. } = &mut self.commits;
        old_rows.large_values.survey(commit)?;
        history.survey(commit);
        if let Some(id) = moved_by(commit) {
            if let Some(extents) = moved.get_mut(&id) {
                let rows = commit.writes.iter().filter(|write| row_table(write.key).is_some());
                extents.push(spool.put_writes(&rows.collect())?);
            }
        } else if let Some(id) = published_by(commit) {
            moved.entry(id).or_default();
        }
        Ok(())
    }

    /// Describes one commit as SQL and as JSON. The SQL that replays `commit` is written to `sql`,
    /// after a comment with `title`. The JSON description is passed to `emit`, in several parts if
    /// it is large. Returns whether there was any output; internal commits and reservations of
    /// sequence values have none.
    pub fn describe(
        &mut self,
        commit: &DecidedTransaction,
        title: &str,
        sql: &mut dyn std::io::Write,
        emit: &mut dyn FnMut(CommitDescription) -> SqlResult<()>,
    ) -> SqlResult<bool> {
        let commits = &mut self.commits;
        if commits.history.catalogs.is_empty() {
            let is_retained = commits.old_rows.storage_has_fork();
            commits.history.rewind(&commits.services, commits.fork, is_retained)?;
        }
        // A transaction that has inserted rows in place is not published once a standby exists.
        let inserts = |write: DecidedRunWrite<'_>| inserted_by(write.key, write.value).is_some();
        if moved_by(commit).is_some() || commit.writes.system_writes().any(inserts) {
            return Ok(false);
        }
        let line =
            CommitDescription { xid: xid_of(commit), large_transaction: None, changes: Vec::new() };
        let replay = self.script.transaction(commit.id, title, sql);
        let mut output = Output { replay, emit, line, line_bytes: 0, has_lines: false };
        commits.describe(commit, &mut output)?;
        if !output.line.changes.is_empty() {
            output.end_line()?;
        }
        Ok(output.has_lines)
    }
}

impl Commits {
    fn printer(&mut self, catalog: &Arc<Catalog>) -> SqlResult<Arc<Printer>> {
        let known = self.last_printer.take().filter(|last| Arc::ptr_eq(&last.catalog, catalog));
        let printer = match known {
            Some(printer) => printer,
            None => Arc::new(Printer::new(&self.services, catalog)?),
        };
        Ok(self.last_printer.insert(printer).clone())
    }

    fn describe(&mut self, commit: &DecidedTransaction, out: &mut Output<'_, '_>) -> SqlResult<()> {
        let (tau, before) = (commit.tau_commit, self.history.catalogs.clone());
        let changes = self.history.apply(commit)?;
        let staged = published_by(commit).and_then(|id| self.moved.remove_entry(&id));
        let new_tables: Vec<TableId> = changes.iter().filter_map(ddl::new_table).collect();
        let has_rows_ahead = new_tables.iter().any(|table| self.ahead.contains_key(table));
        out.line.large_transaction =
            staged.as_ref().map(|(id, _)| *id).or(has_rows_ahead.then_some(commit.id));
        for change in &changes {
            let catalog = self.history.catalogs.get(&change.database);
            if let Some(change) = ddl::describe(change, catalog.or(before.get(&change.database))) {
                out.push(change, 0)?;
            }
        }
        let last = match changes.is_empty() {
            true => None,
            false => self.describe_definitions(&before, &changes, &mut out.replay)?,
        };
        for table in new_tables {
            self.describe_ahead(table, commit, out)?;
        }
        if let Some((id, extents)) = staged {
            for extent in extents {
                self.describe_writes(&self.spool.get_writes(extent)?, tau, out)?;
            }
            self.describe_unmoved(id, tau, out)?;
        }
        self.describe_writes(&commit.writes, tau, out)?;
        for row_delta in &commit.row_deltas {
            self.describe_row(&row_delta.key, RowChange::Add(&row_delta.deltas), tau, out)?;
        }
        if let Some((printer, text)) = last {
            out.replay.statements(&printer, &text)?;
        }
        out.replay.commit()?;
        self.describe_counters(commit, &changes, out)
    }

    /// Writes the DDL that precedes the commit's rows, and returns the DDL that follows them.
    fn describe_definitions(
        &mut self,
        before: &Catalogs,
        changes: &[Redefinition],
        replay: &mut Replay<'_>,
    ) -> SqlResult<Option<(Arc<Printer>, String)>> {
        // Choose the database in which to replay the DDL. It must have a catalog both before and
        // after the commit, which rules out a database that this commit creates or drops.
        let is_usable = |database: &Oid| {
            *database != BOOTSTRAP_DATABASE
                && before.contains_key(database)
                && self.history.catalogs.contains_key(database)
        };
        let database = changes.iter().map(|change| change.database).find(is_usable);
        let database = database.unwrap_or(BOOTSTRAP_DATABASE);
        let old = self.printer(&before[&database])?;
        let new = self.printer(&self.history.catalogs[&database].clone())?;
        let mut plan = ddl::plan(&old, &new, changes)?;
        if !self.history.is_exact() || changes.iter().any(|change| !change.is_known) {
            plan.stops.insert(0, UNKNOWN_CATALOG.to_owned());
        }
        let is_empty =
            plan.stops.is_empty() && plan.before_rows.is_empty() && plan.after_rows.is_empty();
        changes.iter().for_each(|change| replay.dependencies().redefine(change, !is_empty));
        plan.stops.iter().try_for_each(|reason| replay.stop(&old, reason))?;
        if !is_empty {
            names::check(&old, &new, changes, &plan.roles, replay)?;
        }
        if !plan.before_rows.is_empty() {
            replay.statements(&old, &plan.before_rows)?;
        }
        Ok((!plan.after_rows.is_empty()).then_some((old, plan.after_rows)))
    }

    /// Describes the rows of `table` that were bulk-loaded and committed ahead of the commit that
    /// defines the table.
    fn describe_ahead(
        &mut self,
        table: TableId,
        commit: &DecidedTransaction,
        out: &mut Output<'_, '_>,
    ) -> SqlResult<()> {
        let Some((catalog, relation)) = self.history.table(table) else { return Ok(()) };
        if self.old_rows.storage_has_fork() {
            self.describe_loaded_at_fork(table, commit.id, out)?;
        } else if export_markers::began(commit) <= self.fork {
            let printer = self.printer(&catalog)?;
            let name = printer.relation(&relation);
            let reason = format!("rows of {name} may have been loaded before the lost commits");
            out.replay.stop(&printer, &reason)?;
        }
        for (tau, extent) in self.ahead.remove(&table).unwrap_or_default() {
            self.describe_writes(&self.spool.get_writes(extent)?, tau, out)?;
            out.replay.flush_rows()?;
        }
        Ok(())
    }

    /// Describes the bulk-loaded rows of `table` that reached the new primary before the failover.
    /// The generated SQL script must insert these rows too, because the later commit that creates
    /// the table was lost.
    fn describe_loaded_at_fork(
        &mut self,
        table: TableId,
        id: TransactionId,
        out: &mut Output<'_, '_>,
    ) -> SqlResult<()> {
        let Some((catalog, relation)) = self.history.table(table) else { return Ok(()) };
        let printer = self.printer(&catalog)?;
        self.old_rows.each_row_at_fork(table, |row| {
            out.line.large_transaction.get_or_insert(id);
            let change = rows::loaded((&printer, &relation), &row, &mut out.replay)?;
            out.push(change, row.value.len())
        })?;
        out.replay.flush_rows()
    }

    /// Describes the rows of the large transaction `id` that are still staged in the system table,
    /// because no later commit has moved them to their tables.
    fn describe_unmoved(
        &mut self,
        id: TransactionId,
        published: Timestamp,
        out: &mut Output<'_, '_>,
    ) -> SqlResult<()> {
        let storage = self.services.storage.clone();
        let tau = storage.watermark();
        let _pin = storage.pin_snapshot(tau);
        let Some(state) = State::read(&*storage, id, tau).map_err(errors::from_read)? else {
            return Ok(());
        };
        let (mut reader, mut key) =
            (BlockReader::new(&storage, &state, tau), state.first_key.clone());
        while let Some(block) = reader.seek(&key).map_err(errors::from_read)? {
            for write in reader.resolution(&block).map_err(errors::from_read)? {
                let change = RowChange::Write(write.value.as_deref());
                self.describe_row(&write.key, change, published, out)?;
            }
            key = block.end();
        }
        Ok(())
    }

    fn describe_writes(
        &mut self,
        writes: &DecidedRun,
        tau: Timestamp,
        out: &mut Output<'_, '_>,
    ) -> SqlResult<()> {
        let mut ahead = BTreeMap::<TableId, Vec<DecidedRunWrite<'_>>>::new();
        for write in writes {
            let Some(table) = row_table(write.key) else { continue };
            if self.history.is_defined_by_lost_commit(table) && self.history.table(table).is_none()
            {
                ahead.entry(table).or_default().push(write);
            } else {
                self.describe_row(write.key, RowChange::Write(write.value), tau, out)?;
            }
        }
        for (table, writes) in ahead {
            self.ahead
                .entry(table)
                .or_default()
                .push((tau, self.spool.put_writes(&DecidedRun::from_iter(writes))?));
        }
        Ok(())
    }

    fn describe_row(
        &mut self,
        key: &[u8],
        change: RowChange<'_>,
        tau: Timestamp,
        out: &mut Output<'_, '_>,
    ) -> SqlResult<()> {
        let Some(table) = row_table(key) else { return Ok(()) };
        if let (LARGE_OBJECT_TABLE, RowChange::Write(row)) = (table, &change) {
            let printer = self.printer(&self.history.catalogs[&BOOTSTRAP_DATABASE].clone())?;
            out.replay.stop(&printer, "the transaction changed large objects")?;
            let value = row.map(hex).unwrap_or_default();
            let bytes = key.len() + value.len();
            return out.push(Change::Raw { table_id: table.0, key: hex(key), value }, bytes);
        }
        let found = self.history.table(table);
        if !self.history.is_exact() {
            let catalog = match &found {
                Some((catalog, _)) => catalog.clone(),
                None => self.history.catalogs[&BOOTSTRAP_DATABASE].clone(),
            };
            out.replay.stop(&*self.printer(&catalog)?, UNKNOWN_CATALOG)?;
        }
        let described = match found {
            Some((catalog, relation)) => {
                let (printer, write) = (self.printer(&catalog)?, (key, change, tau));
                rows::describe((&printer, &relation), write, &mut self.old_rows, &mut out.replay)?
            }
            // No table has this id, so the write needs no description. It comes from garbage
            // collection or from a bulk load that never committed, or it belongs to a table that
            // this commit drops or truncates.
            None if self.history.is_exact() => None,
            None => match change {
                RowChange::Write(row) => row.map(hex),
                RowChange::Add(deltas) => Some(format!("{deltas:?}")),
            }
            .map(|value| Change::Raw { table_id: table.0, key: hex(key), value }),
        };
        let bytes = if let RowChange::Write(Some(row)) = change { row.len() } else { 0 };
        described.map_or(Ok(()), |change| out.push(change, key.len() + bytes))
    }

    /// Advances the sequences that `commit` changed. A lost restart therefore has no effect.
    fn describe_counters(
        &mut self,
        commit: &DecidedTransaction,
        changes: &[Redefinition],
        out: &mut Output<'_, '_>,
    ) -> SqlResult<()> {
        let mut counters = BTreeMap::new();
        for oid in changes.iter().filter_map(|change| change.after.as_ref().map(Descriptor::oid)) {
            counters.extend(self.early_counters.remove_entry(&oid));
        }
        for DecidedRunWrite { key, value } in &commit.writes {
            if let Some((oid, value)) = sequence_of(key).zip(value) {
                counters.insert(oid, counter::decode(value)?);
            }
        }
        for (oid, counter) in counters {
            let Some((catalog, relation)) = self.history.relation(oid) else {
                self.early_counters.insert(oid, counter);
                continue;
            };
            let Some(sequence) = &relation.sequence else { continue };
            let printer = self.printer(&catalog)?;
            let (value, is_called) = counter.shown(&definition_of(sequence));
            out.replay.advance_sequence(&printer, &relation, value, is_called)?;
        }
        Ok(())
    }
}
