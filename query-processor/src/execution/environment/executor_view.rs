//! Implements [`Environment`], through which the executor reads and writes in the statement's
//! transaction.

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use catalog::Relation;
use executor::RowCodec;
use executor::environment::{DeferredCheck, Environment, ReadRequest};
use executor::large_values::LargeValues;
use executor::locking::{Locks, Mode};
use executor::spill::RowBuffer;
use executor::vector_lists::Lists;
use planner::plan::{Scan, Target};
use protocol::TableId;
use protocol::key::is_temporary;
use protocol::pushdown::{Columns, RangeReads};
use protocol::storage::{ExpectedReads, ScanCursor, StoredRow};
use protocol::transaction::{Check, Gap, RowDelta, SchemaUse, Write};
use types::{Oid, Row, SqlResult, sqlstate};

use crate::execution::audit::Auditor;
use crate::execution::environment::StatementEnvironment;
use crate::execution::locking::tables::lock_table_in_place;
use crate::execution::privileges::run_as_owner::{evaluate, evaluate_trigger};
use crate::execution::{damaged_rows, diagnosis_views, plan_cache};
use crate::settings::Settings;
use crate::shortcuts::Shortcut;
use crate::statistics::conflicts::Finding;
use crate::statistics::database::Counter;
use crate::statistics::usage::RelationUse;
use crate::transaction;

impl Environment for StatementEnvironment {
    fn base_type(&self, type_oid: Oid) -> Oid {
        functions::type_catalog::base_type(&*self.catalog, type_oid)
    }

    fn settings_version(&self) -> u64 {
        self.session.epoch()
    }

    fn draws_remotely(&self) -> bool {
        self.services.node.others_commit()
    }

    fn expect_sequence_values(&self, sequence: Oid, count: usize) {
        self.usage.expect_draws(sequence, i64::try_from(count).unwrap_or(i64::MAX));
    }

    fn get_stored(&self, key: &[u8], latest: bool) -> SqlResult<Option<Bytes>> {
        let found = match latest {
            true => self.transaction.get_latest(key),
            false => self.transaction.get_in(self.visible(), key),
        };
        found.map_err(|error| match error.sqlstate() {
            sqlstate::SERIALIZATION_FAILURE => {
                self.session.trace.explained(error, Finding::of_key(key, self.snapshot()))
            }
            _ => error,
        })
    }

    fn multi_get_stored(&self, keys: &[Bytes]) -> SqlResult<Vec<Option<Bytes>>> {
        self.transaction.multi_get(self.visible(), keys, None)
    }

    fn multi_get_columns(
        &self,
        keys: &[Bytes],
        columns: &Columns,
    ) -> SqlResult<Vec<Option<Bytes>>> {
        self.transaction.multi_get(self.visible(), keys, Some(columns))
    }

    fn scan_stored(&self, request: ReadRequest, latest: bool) -> SqlResult<Box<dyn ScanCursor>> {
        if !latest {
            let skipping = damaged_rows::scan(self, self.visible(), &request);
            return skipping
                .map_or_else(|| self.transaction.scan_in(self.visible(), request, false), Ok);
        }
        let cursor = self.transaction.scan(request, true)?;
        Ok(match self.constraint_reads.get() {
            Some(reads) => Arc::clone(reads).counting(cursor),
            None => cursor,
        })
    }

    fn depend_on_rows(&self, keys: &mut dyn Iterator<Item = Bytes>) {
        self.transaction.depend_on_rows(keys);
    }

    fn depend_on_table(&self, table: TableId) {
        self.transaction.depend_on_table(table);
    }

    fn large_values(&self, latest: bool) -> LargeValues {
        let at = match latest {
            true => self.transaction.latest_read_point(),
            false => self.transaction.read_point(self.visible(), false),
        };
        LargeValues { source: self.transaction.clone(), at }
    }

    fn reads_remotely(&self) -> bool {
        self.services.storage.is_remote() && Shortcut::Pushdown.is_on()
    }

    fn load_pages(&self, reads: ExpectedReads<'_>) {
        self.services.storage.load_pages(reads);
    }

    fn prefetch_ranges(&self, reads: RangeReads) -> SqlResult<Vec<Vec<StoredRow>>> {
        self.transaction.prefetch_ranges(self.visible(), reads)
    }

    fn prefetch_rows(&self, keys: Vec<Bytes>, latest: bool) -> SqlResult<()> {
        self.transaction.prefetch_rows((!latest).then(|| self.visible()), keys)
    }

    fn prefetched(&self, key: &[u8]) -> Option<Bytes> {
        self.transaction.prefetched(key)
    }

    fn prefetch(&self, keys: Vec<Bytes>) -> SqlResult<()> {
        self.transaction.prefetch(&keys)
    }

    fn written_by_nested_statement(&self, key: &[u8]) -> bool {
        self.transaction.written_by_nested_statement(key)
    }

    fn written_by_statement(&self, key: &[u8]) -> bool {
        self.transaction.written_by_statement(key)
    }

    fn current_step(&self) -> u64 {
        self.transaction.current_step()
    }

    fn changed_by_transaction(&self, key: &[u8], since: Option<u64>) -> SqlResult<bool> {
        self.transaction.has_changed(key, since.or_else(|| self.view().map(|view| view.step())))
    }

    fn early_writes(&self) -> Option<&executor::EarlyWrites> {
        Some(&self.transaction.state.early_writes)
    }

    fn write(&self, write: Write) -> SqlResult<()> {
        self.transaction.state.early_writes.count_write();
        if self.modes.is_read_only() && !is_temporary(&write.key) {
            return Err(transaction::read_only_error("a write"));
        }
        if let Some(value) = &write.value {
            crate::services::commit::check_size(&self.services, value.len())?;
        }
        if write.class.is_some() {
            self.session.trace.note_key(&write.key, true);
        }
        self.transaction.write(write)?;
        self.flush_bulk()?;
        self.transaction.spill_if_large(self.spill_directory())
    }

    fn add(&self, row_delta: RowDelta, value: Bytes) -> SqlResult<()> {
        self.transaction.state.early_writes.count_write();
        if self.modes.is_read_only() && !is_temporary(&row_delta.key) {
            return Err(transaction::read_only_error("a write"));
        }
        self.session.trace.note_key(&row_delta.key, true);
        self.transaction.add(row_delta, value)?;
        self.transaction.spill_if_large(self.spill_directory())
    }

    fn check(&self, check: Check) -> SqlResult<()> {
        if self.modes.is_read_only() && !is_temporary(&check.key) {
            return Err(transaction::read_only_error("a row lock"));
        }
        self.session.trace.note_key(&check.key, false);
        self.transaction.check(check);
        self.transaction.spill_if_large(self.spill_directory())
    }

    fn locks(&self) -> Option<&dyn Locks> {
        Some(self)
    }

    fn guard(&self, gap: Gap) -> SqlResult<()> {
        // `gap` is an index range in which an exclusion constraint found no conflicting row. COMMIT
        // must check that no other transaction has added a conflicting row there. A temporary table
        // needs no check, because no other transaction writes it.
        if !is_temporary(&gap.floor) {
            self.transaction.guard_gap(gap);
        }
        Ok(())
    }

    fn note_read(&self, scan: &Scan, index: Option<usize>, scans: u64, rows_read: u64) {
        let relation = &scan.relation;
        self.session.trace.note_read(
            rows_read,
            self.transaction.state.is_serializable().then_some(relation.table_id),
        );
        let leading_scans =
            if planner::scanned_slots::reads_by_leading_column(scan) { scans } else { 0 };
        let last_scan = if scans > 0 { self.times.statement() } else { 0 };
        let used =
            RelationUse { scans, leading_scans, rows_read, last_scan, ..RelationUse::default() };
        let counters = self.services.usage.database(self.catalog.database);
        counters.add(Counter::RowsReturned, rows_read);
        counters.add(Counter::RowsFetched, if index.is_some() { rows_read } else { 0 });
        let index = index.and_then(|index| relation.indexes.get(index));
        self.services.usage.add(index.map_or(relation.oid, |index| index.oid), &used);
    }

    fn note_scanned(&self, relation: &Relation, rows: u64) {
        self.growth_of(relation).note_scanned((relation.oid, relation.table_id), rows as i64);
    }

    fn note_written(&self, relation: &Relation, [inserted, updated, deleted]: [u64; 3]) {
        if let Some(auditor) = Auditor::of(self) {
            auditor.written(&self.catalog, relation, [inserted, updated, deleted]);
        }
        if inserted != deleted {
            let gained = inserted as i64 - deleted as i64;
            self.growth_of(relation).note_written((relation.oid, relation.table_id), gained);
        }
        let used = RelationUse { inserted, updated, deleted, ..RelationUse::default() };
        self.services.usage.add(relation.oid, &used);
        let counters = self.services.usage.database(self.catalog.database);
        counters.add(Counter::RowsInserted, inserted);
        counters.add(Counter::RowsUpdated, updated);
        counters.add(Counter::RowsDeleted, deleted);
    }

    fn note_replaced(&self, rows: executor::environment::ReplacedRows) {
        self.transaction.note_replaced(rows);
    }

    fn touch(&self, relation: &Relation) -> SqlResult<()> {
        self.transaction.note_target(relation.oid);
        // A temporary table needs no lock or schema check, because no other transaction can alter
        // it.
        if relation.is_temporary() {
            return Ok(());
        }
        self.transaction.tables.note_written(relation.oid);
        if !self.usage.is_touched(relation.oid) {
            lock_table_in_place(self, relation, Mode::RowExclusive)?;
            self.usage.touch(relation.oid);
            self.transaction.schema_use(SchemaUse::Rows(TableId(relation.oid)));
        }
        Ok(())
    }

    fn defer(&self, check: DeferredCheck) -> SqlResult<()> {
        self.transaction.defer(check);
        Ok(())
    }

    fn note_passed_check(&self, constraint: Oid) {
        self.transaction.note_passed_check(constraint);
    }

    fn is_read_only(&self) -> bool {
        self.modes.is_read_only()
    }

    fn is_deferred(&self, constraint: Oid, initially: bool) -> bool {
        self.transaction.state.is_deferred(constraint, initially)
    }

    fn virtual_rows(
        &self,
        relation: &Relation,
        search: catalog::keys::Search<'_>,
    ) -> SqlResult<Vec<Row>> {
        match diagnosis_views::rows(self, relation)? {
            Some(rows) => Ok(rows),
            None => catalog::virtual_rows(&self.catalog, relation, search, self),
        }
    }

    fn transition_rows(&self, relation: &Relation) -> Option<Arc<RowBuffer>> {
        let table = self.calls.transitions().iter().find(|one| one.relation.oid == relation.oid)?;
        Some(Arc::clone(&table.rows))
    }

    fn target(&self, relation: Oid) -> SqlResult<Arc<Target>> {
        self.caches.target(relation, || plan_cache::target(self, relation))
    }

    fn vector_lists(&self, codec: &RowCodec, position: usize) -> SqlResult<Arc<Lists>> {
        crate::execution::vector_indexes::lists(self, codec, position)
    }

    fn growing_lists(&self, codec: &RowCodec, position: usize) -> SqlResult<Arc<Lists>> {
        crate::execution::vector_indexes::growing_lists(self, codec, position)
    }

    fn runs_as(&self, role: Oid) -> bool {
        self.role.oid() == role
    }

    fn run_as(
        &self,
        role: Oid,
        work: &mut dyn FnMut(&dyn Environment) -> SqlResult<()>,
    ) -> SqlResult<()> {
        evaluate(self, [role], |outer| {
            let mut inner = outer.for_routine(Some(role));
            inner.inherit_view(outer);
            inner.modes.set_may_flush(outer.modes.may_flush());
            work(&inner)
        })
    }

    fn trigger_columns(&self, table: &catalog::Relation, events: i16) -> Option<Vec<usize>> {
        planner::trigger_columns::of_table(&self.catalog, table, events)
    }

    fn trigger_applies(&self, firing: &executor::modify::triggers::Firing<'_>) -> SqlResult<bool> {
        evaluate_trigger(self, firing, crate::execution::routines::triggers::applies)
    }

    fn fire_trigger(
        &self,
        firing: &executor::modify::triggers::Firing<'_>,
    ) -> SqlResult<Option<Row>> {
        evaluate_trigger(self, firing, crate::execution::routines::triggers::fire)
            .inspect(|_| self.follow_settings())
    }

    fn new_row_id(&self) -> [u8; 16] {
        self.services.new_row_id()
    }

    fn helpers(&self) -> usize {
        let wanted = self
            .session
            .with_settings(|settings| settings.integer("max_parallel_workers_per_gather"));
        usize::try_from(wanted).unwrap_or(0)
    }

    fn help(&self, task: Box<dyn FnOnce() + Send>) -> bool {
        self.services.try_spawn_worker(task)
    }

    fn memory_budget(&self) -> usize {
        // Use `work_mem` only to raise the budget above `--query-memory`, never to lower it,
        // because not every operator can spill to disk.
        let work_mem = self.session.with_settings(Settings::work_mem_bytes);
        self.services
            .config
            .query_memory
            .max(work_mem.min(limits::Budget::installed().statement_bytes / 2))
    }

    fn spill_quota(&self) -> Option<executor::spill::SpillQuota> {
        let counters = self.services.usage.database(self.catalog.database);
        Some(self.session.spill_quota(Box::new(move |bytes| {
            counters.add(Counter::TemporaryFiles, 1);
            counters.add(Counter::TemporaryBytes, bytes);
        })))
    }

    fn check_replica_identity(
        &self,
        table: &Arc<Relation>,
        change: catalog::publications::RowChange,
    ) -> SqlResult<()> {
        catalog::publications::check_identity(&self.catalog, table, change)
    }

    fn is_replica(&self) -> bool {
        self.session.with_settings(Settings::is_replica)
    }

    fn spill_directory(&self) -> &Path {
        &self.services.config.spill_directory
    }
}
