//! The scans that check one table.
//!
//! 1. Scan the rows: check their constraints, and add the hashes of the index entries that they
//!    should have to a checksum (the *fingerprint*) per index. Then scan their large values.
//! 2. Scan each index and subtract the hashes of its entries from the fingerprint.
//! 3. Only if a fingerprint is not zero: scan both again, and look up the entries that may differ.
//!
//! Steps 1 and 2 must read the same snapshot. If it had to be replaced because of its age, step 3
//! looks up every entry instead, because a single lookup is valid in any snapshot.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use catalog::{Catalog, IndexState, Relation};
use executor::environment::ReadRequest;
use executor::modify::errors::key_text;
use executor::{Environment, RowCodec};
use planner::plan::Target;
use protocol::Timestamp;
use protocol::key::{LARGE_VALUE_INDEX, PREFIX_BYTES, prefix, prefix_end};
use protocol::storage::{Direction, SnapshotPin, StoredRow};
use query_processor::errors::{self, guarded};
use query_processor::inspection::StatementEnvironment;
use query_processor::inspection::SystemSession;
use types::{Datum, SqlError, SqlResult, sqlstate};

use crate::domains::DomainCheck;
use crate::indexes::IndexCheck;
use crate::{ProblemKind, Reporter, constraints, large_values, qualified};

/// The number of rows that the check reads at a time. It is small, because one row can be several
/// megabytes.
const BATCH_ROWS: usize = 16;
/// How long `quorate check` uses one transaction before it begins another. This bounds memory,
/// because a transaction records every lookup that it makes for a foreign key or an exclusion
/// constraint.
const TRANSACTION_TIME: Duration = Duration::from_millis(200);
/// The maximum number of attempts to check one table. The check starts over if DDL changes the
/// table between two of its snapshots.
const MAXIMUM_ATTEMPTS: usize = 5;
const SALVAGE: &str = "restore the table from a backup; or dump its intact rows with \
    quorate.skip_damaged_rows = on, then TRUNCATE it and load them";

/// Checks a table under its current definition. `listed` is the descriptor that the table had when
/// the check began.
pub fn check(
    system: &SystemSession,
    listed: &Relation,
    snapshot_age: Duration,
    reporter: &mut Reporter,
) -> SqlResult<()> {
    let totals = *reporter.totals();
    for _ in 0..MAXIMUM_ATTEMPTS {
        let snapshot = Snapshot::take(system)?;
        let Some(relation) = snapshot.catalog.relation(listed.oid).cloned() else {
            let name = qualified(&snapshot.catalog, listed.schema, &listed.name);
            return reporter.skipped(format!("table {name}"), "dropped during the check");
        };
        let name = qualified(&snapshot.catalog, relation.schema, &relation.name);
        let object = format!("table {name}");
        let system =
            &SystemSession::with_role(&system.services, &snapshot.catalog, relation.owner)?;
        let (has_new_snapshot, has_failed_scan) = (false, false);
        let mut scanner = Scanner {
            system,
            relation,
            name,
            snapshot,
            snapshot_age,
            has_new_snapshot,
            has_failed_scan,
        };
        match guarded(|| scanner.check(reporter)) {
            Ok(()) => {}
            Err(error) if error.sqlstate() == sqlstate::SERIALIZATION_FAILURE => {
                reporter.roll_back(totals);
                continue;
            }
            Err(error) if error.sqlstate() == sqlstate::DATA_CORRUPTED => {
                let repair = match scanner.has_failed_scan {
                    true => SALVAGE,
                    false => "repair the other tables and indexes, and check again",
                };
                reporter.violation(&object, ProblemKind::CorruptStorage, repair, error.message());
            }
            // Another node has discarded the row versions of the snapshot that the check reads. The
            // table is not damaged, so return an error instead of reporting a problem.
            Err(error) if error.sqlstate() == sqlstate::PROGRAM_LIMIT_EXCEEDED => {
                return Err(error);
            }
            Err(error) => reporter.expression_error(&object, "rows not checked", error)?,
        }
        reporter.totals().tables += 1;
        return reporter.flush();
    }
    Err(altered(listed))
}

fn altered(table: &Relation) -> SqlError {
    let message = format!("table \"{}\" keeps being altered during the check", table.name);
    SqlError::new(sqlstate::SERIALIZATION_FAILURE, message)
}

/// A table that is being checked. This value is valid for only one transaction, which runs as the
/// table's owner and never commits.
pub struct Table<'a> {
    pub environment: &'a StatementEnvironment,
    pub target: &'a Target,
    pub codec: &'a RowCodec,
    /// The table's name, schema-qualified and quoted.
    pub name: &'a str,
}

impl Table<'_> {
    pub fn report_corrupt_row(&self, key: &[u8], reporter: &mut Reporter) {
        let repair = "copy the readable rows to a new table, or restore it from a dump";
        let object = format!("table {}", self.name);
        reporter.violation(&object, ProblemKind::CorruptRow, repair, &self.describe_key(key));
    }

    /// Describes a row for the report: by its primary key, or by all its columns if the table has
    /// no primary key.
    pub fn describe_row(&self, row: &[Datum]) -> String {
        let relation = self.codec.relation();
        let columns: Vec<usize> = match self.codec.primary() {
            Some(primary) => primary.attributes.iter().flatten().copied().collect(),
            None => (0..row.len()).filter(|column| !relation.columns[*column].dropped).collect(),
        };
        let values: Vec<Datum> = columns.iter().map(|column| row[*column].clone()).collect();
        let text = key_text(self.environment, relation, &columns, &values);
        format!("row {}", text.unwrap_or_else(|error| format!("({})", error.message())))
    }

    /// Describes a row by its key alone, for reporting a row that cannot be decoded.
    pub fn describe_key(&self, key: &[u8]) -> String {
        let StatementEnvironment { catalog, formats, .. } = self.environment;
        let text = query_processor::inspection::expressions::describe_key(
            catalog,
            self.codec.relation(),
            key,
            formats,
        );
        let hex = || key.iter().skip(PREFIX_BYTES).map(|byte| format!("{byte:02x}")).collect();
        format!("row {}", text.unwrap_or_else(hex))
    }
}

/// A pinned snapshot with its catalog.
struct Snapshot {
    tau: Timestamp,
    catalog: Arc<Catalog>,
    taken: Instant,
    _pin: SnapshotPin,
}

impl Snapshot {
    fn take(system: &SystemSession) -> SqlResult<Snapshot> {
        let services = &system.services;
        let tau = services.block_on(services.committer.fresh_snapshot(Timestamp::ZERO))?;
        let pin = services.storage.pin_snapshot(tau);
        Ok(Snapshot { tau, catalog: system.catalog_at(tau)?, taken: Instant::now(), _pin: pin })
    }
}

struct Scanner<'a> {
    system: &'a SystemSession,
    relation: Arc<Relation>,
    name: String,
    snapshot: Snapshot,
    snapshot_age: Duration,
    /// Whether the scan has replaced its initial snapshot because that snapshot became too old.
    has_new_snapshot: bool,
    /// Whether the last error came from the scanned keys themselves, and not from a look-up elsewhere.
    has_failed_scan: bool,
}

impl Scanner<'_> {
    fn check(&mut self, reporter: &mut Reporter) -> SqlResult<()> {
        let relation = Arc::clone(&self.relation);
        let mut indexes: Vec<IndexCheck> = (relation.indexes.iter().enumerate())
            .filter(|(_, index)| !index.primary && index.state == IndexState::Valid)
            .filter(|(_, index)| !relation.awaits_rebuild(index))
            .map(|(position, _)| IndexCheck::new(&self.snapshot.catalog, &relation, position))
            .collect();
        let rows = RowCodec::new(&relation)?.row_prefix();
        let object = format!("table {}", self.name);
        let mut domains = DomainCheck::default();
        self.scan(&rows, &object, reporter, |table, stored, reporter| {
            reporter.totals().rows += 1;
            let row = large_values::read_row(table, &stored.key, &stored.value)?;
            let Some(row) = row.filter(|row| has_own_key(table.codec, row, &stored.key)) else {
                table.report_corrupt_row(&stored.key, reporter);
                return Ok(());
            };
            constraints::check(table, &stored.key, &row, reporter)?;
            domains.check_row(table, &row, reporter)?;
            indexes.iter_mut().try_for_each(|one| one.add_row(table, &stored.key, &row, reporter))
        })?;
        let records = prefix(relation.table_id, LARGE_VALUE_INDEX);
        self.scan(
            &records,
            &format!("{object}, large values"),
            reporter,
            large_values::check_record,
        )?;
        for mut index in std::mem::take(&mut indexes) {
            let activity = index.object().to_owned();
            let scanned =
                self.scan(&index.first_key(), &activity, reporter, |_, entry, reporter| {
                    reporter.totals().index_entries += 1;
                    index.subtract_entry(entry);
                    Ok(())
                });
            reporter.totals().indexes += 1;
            match scanned {
                Err(error) if error.sqlstate() == sqlstate::DATA_CORRUPTED => {
                    index.report_unreadable(error.message(), reporter);
                    continue;
                }
                scanned => scanned?,
            }
            if self.has_new_snapshot {
                index.suspect_all();
            }
            indexes.push(index);
        }
        indexes.retain(IndexCheck::is_suspect);
        if !indexes.is_empty() {
            self.scan(&rows, &format!("{object}, lookups"), reporter, |table, row, reporter| {
                indexes.iter().try_for_each(|index| index.look_up_entries(table, row, reporter))
            })?;
        }
        for index in &indexes {
            let activity = format!("{}, lookups", index.object());
            self.scan(&index.first_key(), &activity, reporter, |table, entry, reporter| {
                index.look_up_row(table, entry, reporter)
            })?;
        }
        self.report_skipped(reporter)
    }

    fn report_skipped(&self, reporter: &mut Reporter) -> SqlResult<()> {
        for index in self.relation.indexes.iter().filter(|one| one.state != IndexState::Valid) {
            let name = qualified(&self.snapshot.catalog, self.relation.schema, &index.name);
            reporter.skipped(format!("index {name}"), "its build has not finished")?;
        }
        for constraint in self.relation.constraints.iter().filter(|one| !one.validated) {
            reporter.skipped(constraints::object(&constraint.name, &self.name), "NOT VALID")?;
        }
        Ok(())
    }

    /// Visits the keys from `first` to the end of the index that contains `first`.
    fn scan(
        &mut self,
        first: &[u8],
        activity: &str,
        reporter: &mut Reporter,
        mut visit: impl FnMut(&Table<'_>, &StoredRow, &mut Reporter) -> SqlResult<()>,
    ) -> SqlResult<()> {
        let end = Bytes::from(prefix_end(&first[..PREFIX_BYTES]).expect("not the last table"));
        let mut start = Bytes::copy_from_slice(first);
        loop {
            reporter.progress(activity)?;
            let environment = &self.begin()?;
            let target = &environment.target(self.relation.oid)?;
            let codec = &RowCodec::new(&target.relation)?;
            let table = Table { environment, target, codec, name: &self.name };
            self.has_failed_scan = true;
            let mut cursor = environment.scan_stored(
                ReadRequest {
                    start: start.clone(),
                    end: end.clone(),
                    direction: Direction::Ascending,
                    filter: None,
                    limit: None,
                },
                false,
            )?;
            let begun = Instant::now();
            loop {
                let mut batch = Vec::new();
                let more = cursor.next_batch(&mut batch, BATCH_ROWS).map_err(errors::from_read);
                self.has_failed_scan = more.is_err();
                let more = more?;
                batch.iter().try_for_each(|stored| visit(&table, stored, reporter))?;
                if !more {
                    return Ok(());
                }
                if let Some(last) = batch.last().filter(|_| begun.elapsed() >= TRANSACTION_TIME) {
                    start = [&last.key[..], &[0]].concat().into();
                    break;
                }
            }
        }
    }

    /// Begins the next transaction of the scan, at a new snapshot if the current one is too old.
    /// Fails with 40001 if the table's storage, owner or indexes differ in the new snapshot.
    fn begin(&mut self) -> SqlResult<Arc<StatementEnvironment>> {
        let before = &self.relation;
        if self.snapshot.taken.elapsed() >= self.snapshot_age {
            self.snapshot = Snapshot::take(self.system)?;
            self.has_new_snapshot = true;
        }
        let is_same = |now: &Arc<Relation>| {
            (now.table_id, now.owner) == (before.table_id, before.owner)
                && now.indexes == before.indexes
        };
        if !self.snapshot.catalog.relation(before.oid).is_some_and(is_same) {
            return Err(altered(before));
        }
        let catalog = Arc::clone(&self.snapshot.catalog);
        Ok(self.system.begin_over(self.snapshot.tau, catalog))
    }
}

/// Whether the row is stored under the key that its primary key columns encode to.
fn has_own_key(codec: &RowCodec, row: &[Datum], key: &Bytes) -> bool {
    let Some(primary) = codec.primary() else { return true };
    let values: Vec<Datum> =
        primary.attributes.iter().flatten().map(|at| row[*at].clone()).collect();
    codec.row_key_of(&values).is_ok_and(|own| own == key)
}
