//! The context of one statement: implements the traits through which the planner and the executor reach the transaction.

mod catalog_view;

use std::collections::HashMap;
use std::path::Path;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use bytes::Bytes;
use catalog::row_security;
use catalog::{Catalog, Relation};
use executor::RowCodec;
use executor::environment::{DeferredCheck, Environment, ReadRequest};
use executor::locking::{Locks, Mode};
use executor::vector_lists::Lists;
use functions::EvalContext;
use functions::context::Formats;
use parking_lot::Mutex;
use planner::plan::Target;
use protocol::TableId;
use protocol::key::is_temporary;
use protocol::storage::ScanCursor;
use protocol::transaction::{Check, CommitRequest, Gap, RowDelta, SchemaUse, Write};
use session::SessionHandle;
use types::charset::Charset;
use types::{Datum, Oid, Row, SqlError, SqlResult};

use crate::errors;
use crate::execution::identity;
use crate::execution::literals::LiteralReading;
use crate::execution::lock_visibility::CatalogPin;
use crate::execution::locking::attempt::Attempt;
use crate::execution::session_cell::{CurrentRole, SessionCell};
use crate::governor::Deadlines;
use crate::services::commit::CommitFailure;
use crate::services::snapshots::snapshot_name;
use crate::services::{Services, interruptible};
use crate::settings::{self, Settings};
use crate::statistics::database::Counter;
use crate::statistics::growth::TableGrowth;
use crate::statistics::usage::RelationUse;
use crate::transaction::read_view::{ReadView, View};
use crate::transaction::{self, BULK_BYTES, Transaction};
use crate::wire::values::ValueCodec;

/// Rows between two looks at the clock.
const INTERRUPT_PERIOD: u64 = 64;

/// What a statement runs in.
pub struct StatementEnvironment {
    pub services: Arc<Services>,
    pub transaction: Arc<Transaction>,
    pub catalog: Arc<Catalog>,
    pub session: Arc<SessionCell>,
    pub handle: SessionHandle,
    pub formats: Arc<Formats>,
    pub current_role: Oid,
    pub current_role_name: Arc<str>,
    pub search_path: Arc<[Oid]>,
    /// Microseconds since 2000-01-01 UTC.
    pub transaction_time: i64,
    pub statement_time: i64,
    pub read_only: bool,
    /// Rows of fresh tables may be committed ahead: no savepoint could want them gone.
    pub may_flush: bool,
    /// `statement_timeout`.
    pub deadline: Option<Instant>,
    /// `transaction_timeout`.
    pub transaction_timeout: Option<Instant>,
    /// The transaction's age limit.
    pub transaction_deadline: Instant,
    /// Constraints whose timing SET CONSTRAINTS changed: oid, or 0 for all.
    pub constraint_timing: Vec<(Oid, bool)>,
    /// How many functions stand between this statement and the client's.
    pub routine_depth: u32,
    pub(crate) caller: crate::execution::routines::caller::Caller,
    /// How many triggers are among them.
    pub trigger_depth: i32,
    /// Transition tables of the trigger's function that this is a statement of.
    pub transitions: Vec<crate::execution::routines::triggers::TransitionTable>,
    /// A procedure may end the transaction.
    pub may_commit: bool,
    /// How often functions had changed the catalog when this was made.
    pub change_epoch: u64,
    pub(crate) catalog_pin: CatalogPin,
    pub(crate) attempt: Attempt,
    /// Set for the query of a cursor, which outlives its statement.
    view: OnceLock<Arc<ReadView>>,
    /// Set by EXPLAIN ANALYZE: counts the scans of foreign keys and exclusion constraints, which belong to no plan node.
    pub(super) constraint_reads: OnceLock<Arc<executor::Reads>>,
    interrupt_checks: AtomicU64,
    /// A lower bound of what [`StatementEnvironment::flush_bulk`] has committed ahead.
    flushed_bytes: AtomicUsize,
    targets: Mutex<HashMap<Oid, Arc<Target>>>,
    /// Centres of indexes on vectors that this statement has made or read.
    pub vector_lists: Mutex<HashMap<(TableId, u16), Arc<Lists>>>,
    /// How many ordered values this statement has drawn from each sequence.
    pub(super) sequence_draws: Mutex<HashMap<Oid, i64>>,
    pub(super) literal_reading: Mutex<LiteralReading>,
    touched: Mutex<Vec<Oid>>,
    domains: crate::execution::domains::DomainChecks,
}

/// All that differs from statement to statement.
pub struct StatementScope {
    pub transaction: Arc<Transaction>,
    pub catalog: Arc<Catalog>,
    pub transaction_time: i64,
    pub statement_time: i64,
    pub read_only: bool,
    pub may_flush: bool,
    pub transaction_deadline: Instant,
    pub constraint_timing: Vec<(Oid, bool)>,
    /// A procedure may end the transaction: no client began it.
    pub may_commit: bool,
}

impl StatementEnvironment {
    /// What ANALYZE has found.
    pub fn analyzed(&self, relation: Oid) -> Option<Arc<crate::statistics::analyzed::Analyzed>> {
        if self.catalog.relation(relation).is_some_and(|relation| relation.is_temporary()) {
            return self.session.temporary.statistics(relation);
        }
        self.services.statistics.of(&self.services, relation)
    }

    fn growth_of(&self, relation: &Relation) -> &TableGrowth {
        match relation.is_temporary() {
            true => &self.session.temporary_growth,
            false => &self.services.statistics.growth,
        }
    }

    /// Changes when a table has new statistics or has outgrown its plans.
    pub fn estimates_epoch(&self) -> u64 {
        let statistics = &self.services.statistics;
        statistics.epoch() + statistics.growth.epoch() + self.session.temporary_growth.epoch()
    }

    pub fn new(
        services: Arc<Services>,
        session: Arc<SessionCell>,
        handle: SessionHandle,
        scope: StatementScope,
    ) -> StatementEnvironment {
        let (formats, timeout) = session.with_settings(|settings| {
            (Arc::clone(settings.formats()), settings.statement_timeout_millis())
        });
        let CurrentRole { oid: current_role, name: current_role_name, search_path } =
            session.current_role(&scope.catalog);
        let deadline = match timeout {
            0 => None,
            millis => Some(Instant::now() + Duration::from_millis(millis)),
        };
        StatementEnvironment {
            statement_time: scope.statement_time,
            change_epoch: session.change_epoch(),
            attempt: Attempt::new(&scope.transaction),
            services,
            transaction: scope.transaction,
            catalog: scope.catalog,
            session,
            handle,
            formats,
            current_role,
            current_role_name,
            search_path,
            transaction_time: scope.transaction_time,
            read_only: scope.read_only,
            may_flush: scope.may_flush,
            deadline,
            transaction_timeout: None,
            transaction_deadline: scope.transaction_deadline,
            constraint_timing: scope.constraint_timing,
            routine_depth: 0,
            caller: crate::execution::routines::caller::Caller::client(current_role),
            trigger_depth: 0,
            transitions: Vec::new(),
            may_commit: scope.may_commit,
            catalog_pin: CatalogPin::default(),
            view: OnceLock::new(),
            constraint_reads: OnceLock::new(),
            interrupt_checks: AtomicU64::new(0),
            flushed_bytes: AtomicUsize::new(0),
            targets: Mutex::default(),
            vector_lists: Mutex::default(),
            sequence_draws: Mutex::default(),
            literal_reading: Mutex::default(),
            touched: Mutex::new(Vec::new()),
            domains: crate::execution::domains::DomainChecks::default(),
        }
    }

    /// Fails if the statement was cancelled or ran out of time, now.
    pub fn check_interrupts_now(&self) -> SqlResult<()> {
        let now = Instant::now();
        // Each FETCH has its own timeout, which the governor enforces.
        let statement = match self.view() {
            Some(_) => interruptible::check_thread().map(|()| None)?,
            None => self.deadline,
        };
        let deadlines = Deadlines { statement, transaction: self.transaction_timeout };
        deadlines.check(&self.handle, now)?;
        if now >= self.transaction_deadline {
            return Err(errors::transaction_too_old(self.services.config.transaction_age));
        }
        Ok(())
    }

    /// Commits what was gathered for fresh tables ahead of the transaction, if it is much.
    pub fn flush_bulk(&self) -> SqlResult<()> {
        // A query that stays open may go on after a later savepoint.
        if !self.may_flush || self.view().is_some() {
            return Ok(());
        }
        let at_least = BULK_BYTES.after(self.flushed_bytes.load(Ordering::Relaxed));
        let Some(request) = self.transaction.take_bulk(at_least)? else { return Ok(()) };
        self.flushed_bytes.fetch_add(at_least, Ordering::Relaxed);
        self.commit_ahead(request, || Ok(()))
    }

    pub fn may_commit_ahead(&self, writes: &[Write]) -> bool {
        self.may_flush && self.transaction.may_commit_ahead(writes)
    }

    /// Commits rows of fresh tables, and does other work until they are visible.
    pub fn commit_ahead<T>(
        &self,
        request: CommitRequest,
        meanwhile: impl FnOnce() -> SqlResult<T>,
    ) -> SqlResult<T> {
        let (id, committing) = (request.id, self.services.commit_ahead(request));
        let result = meanwhile();
        match self.services.block_on(committing) {
            Ok(tau) => {
                self.transaction.bulk_committed(tau);
                result
            }
            Err(CommitFailure::Refused(refusal)) => {
                Err(errors::from_refusal(refusal, |table, key| self.describe_key(table, key)))
            }
            Err(CommitFailure::Unknown { attempt, reason }) => {
                Err(errors::outcome_unknown(attempt.unwrap_or(id), &reason))
            }
        }
    }

    /// DETAIL of a conflict: the table's name and, where the key can be read, its columns.
    pub fn describe_key(&self, table: TableId, key: &[u8]) -> Option<String> {
        // The error may reach the client from a function that runs as another role.
        describe_key(&self.catalog, self.session.current_user().0, table, key, &self.formats)
    }

    /// What was told of touched relations was taken back.
    pub fn forget_touched(&self) {
        self.touched.lock().clear();
    }

    /// Hides the writes of later statements, for a query that stays open.
    pub fn freeze(&self) {
        self.view.get_or_init(|| self.transaction.open_view());
    }

    /// Hides the writes that `outer` hides, if that is the query of a cursor.
    pub(crate) fn inherit_view(&mut self, outer: &StatementEnvironment) {
        if Arc::ptr_eq(&self.transaction, &outer.transaction) {
            self.view.clone_from(&outer.view);
        }
    }

    fn view(&self) -> Option<&ReadView> {
        self.view.get().map(Arc::as_ref)
    }

    fn visible(&self) -> View<'_> {
        View { cursor: self.view(), snapshot: self.snapshot() }
    }

    pub fn codec(&self, charset: Charset) -> ValueCodec<'_> {
        ValueCodec::new(self, &self.catalog, charset)
    }
}

/// What a conflict's DETAIL tells `role` of a key.
pub fn describe_key(
    catalog: &Catalog,
    role: Oid,
    table: TableId,
    key: &[u8],
    formats: &Formats,
) -> Option<String> {
    if table.0 < protocol::key::FIRST_USER_TABLE {
        return Some(errors::table_detail("the catalog", None));
    }
    let relation = catalog.relation_of_table(table);
    // A schema conflict names a lock id.
    let relation =
        relation.or_else(|| catalog.relation(crate::services::commit::relation_of(table)))?;
    let schema = catalog.schema(relation.schema)?;
    let name = catalog::qualified(&schema.name, &relation.name);
    let key = match crate::execution::privileges::may_read_key(catalog, role, relation, key) {
        true => crate::execution::expressions::describe_key(catalog, relation, key, formats),
        false => None,
    };
    Some(errors::table_detail(&name, key))
}

impl EvalContext for StatementEnvironment {
    fn formats(&self) -> &Formats {
        &self.formats
    }

    fn transaction_time(&self) -> i64 {
        self.transaction_time
    }

    fn statement_time(&self) -> i64 {
        self.statement_time
    }

    fn clock_time(&self) -> i64 {
        self.services.now()
    }

    fn random(&self) -> u64 {
        self.session.random()
    }

    fn set_seed(&self, seed: f64) -> SqlResult<()> {
        self.session.set_seed(seed);
        Ok(())
    }

    fn current_user(&self) -> String {
        self.current_role_name.to_string()
    }

    fn session_user(&self) -> String {
        catalog::scope::role_name(&self.catalog, self.session.session_user())
    }

    fn current_database(&self) -> String {
        self.session.database()
    }

    fn search_path(&self, with_implicit: bool) -> Vec<String> {
        let path = match with_implicit {
            true => self.catalog.complete_path(&self.search_path),
            false => self.search_path.to_vec(),
        };
        path.iter()
            .filter_map(|oid| self.catalog.schema(*oid).map(|schema| schema.name.clone()))
            .collect()
    }

    fn setting(&self, name: &str) -> SqlResult<Option<String>> {
        Ok(self.session.with_settings(|settings| settings.show(name).ok()))
    }

    fn set_setting(&self, name: &str, value: &str, is_local: bool) -> SqlResult<String> {
        if identity::is_identity(name) {
            return self.set_identity(name, value, is_local).map(|()| value.to_owned());
        }
        let superuser = self.is_superuser();
        let value = self.session.with_settings(|settings| settings.completed(name, value));
        let (name, value) = settings::Settings::check(name, &value, superuser)?;
        let is_mode = self.change_transaction_mode(&name, &value)?;
        self.session.set(&name, Some(value.clone()), is_local || is_mode);
        Ok(self.session.with_settings(|settings| settings.show(&name)).unwrap_or(value))
    }

    fn backend_pid(&self) -> i32 {
        self.handle.process_id
    }

    fn check_interrupts(&self) -> SqlResult<()> {
        if self.handle.is_cancelled() {
            return self.check_interrupts_now();
        }
        if self.interrupt_checks.fetch_add(1, Ordering::Relaxed).is_multiple_of(INTERRUPT_PERIOD) {
            return self.check_interrupts_now();
        }
        Ok(())
    }

    fn catalog_function(&self, name: &str, arguments: &[Datum]) -> SqlResult<Datum> {
        if name == "pg_trigger_depth" {
            return Ok(Datum::Int4(self.trigger_depth));
        }
        if name == "pg_export_snapshot" {
            self.transaction.fix_snapshot();
            return Ok(Datum::text(snapshot_name(self.snapshot())));
        }
        catalog::call_function(&self.catalog, self, name, arguments)
    }

    fn catalog_set_function(&self, name: &str, arguments: &[Datum]) -> SqlResult<Vec<Row>> {
        catalog::call_set_function(&self.catalog, self, name, arguments)
    }

    fn query(&self, sql: &str) -> SqlResult<(Vec<Oid>, Vec<Row>)> {
        crate::execution::routines::statements::query(self, sql)
    }

    fn call_routine(&self, call: &functions::RoutineCall<'_>) -> SqlResult<Vec<Row>> {
        crate::execution::routines::call(self, call)
    }

    fn object_by_name(&self, reg_type: Oid, text: &str) -> SqlResult<Oid> {
        catalog::object_by_name(&self.catalog, self, reg_type, text)
    }

    fn object_name(&self, reg_type: Oid, object: Oid) -> Option<String> {
        catalog::object_name(&self.catalog, self, reg_type, object)
    }

    fn user_type_input(&self, type_oid: Oid, text: &str) -> SqlResult<Datum> {
        catalog::user_values::read_value(&self.catalog, self, type_oid, text)
    }

    fn user_type_receive(&self, type_oid: Oid, bytes: &[u8]) -> SqlResult<Datum> {
        catalog::user_values::receive_value(&self.catalog, self, type_oid, bytes)
    }

    fn domain_modifier(&self, domain: Oid) -> i32 {
        catalog::user_values::under_domain(&self.catalog, domain, -1).1
    }

    fn check_domain(&self, domain: Oid, value: &Datum) -> SqlResult<()> {
        self.domains.check(self, domain, value)
    }

    fn enum_labels(&self, type_oid: Oid) -> Option<Vec<(String, f32)>> {
        catalog::user_values::enum_labels(&self.catalog, type_oid)
    }

    fn type_layout(&self, type_oid: Oid) -> Option<functions::context::TypeLayout> {
        catalog::user_values::layout(&self.catalog, type_oid)
    }

    fn text_search_mappings(
        &self,
        configuration: Oid,
    ) -> Option<functions::bodies::text_search::Mappings> {
        self.catalog.text_search_object(configuration)?.mappings().cloned()
    }

    fn text_search_dictionary(
        &self,
        dictionary: Oid,
    ) -> Option<functions::bodies::text_search::Dictionary> {
        self.catalog.text_search_object(dictionary)?.dictionary()
    }

    fn range_element(&self, type_oid: Oid) -> Option<Oid> {
        catalog::user_values::range_element(&self.catalog, type_oid)
    }

    fn field_names(&self, type_oid: Oid) -> Option<Vec<String>> {
        if let Some(names) = functions::record_shapes::names(type_oid) {
            return Some(names);
        }
        let fields = catalog::user_values::composite_fields(&self.catalog, type_oid)?;
        Some(fields.into_iter().map(|(name, ..)| name).collect())
    }

    fn may_read(&self, relation: Oid, column: i16) -> bool {
        let Some(relation) = self.catalog.relation(relation) else { return true };
        let (catalog, role) = (&self.catalog, self.current_role);
        // Row-level security may hide the row, so errors must not show its values.
        if row_security::enforced(catalog, relation, role).is_some() {
            return false;
        }
        catalog::privileges::has_column_privilege(catalog, role, relation, column, 'r', false)
    }

    fn notice(&self, notice: SqlError) {
        self.session.notice(notice);
    }
}

impl Environment for StatementEnvironment {
    fn base_type(&self, type_oid: Oid) -> Oid {
        functions::type_catalog::base_type(&*self.catalog, type_oid)
    }

    fn get(&self, key: &[u8]) -> SqlResult<Option<Bytes>> {
        self.transaction.get_in(self.visible(), key)
    }

    fn multi_get(&self, keys: &[Bytes]) -> SqlResult<Vec<Option<Bytes>>> {
        self.transaction.multi_get(self.visible(), keys)
    }

    fn scan(&self, request: ReadRequest) -> SqlResult<Box<dyn ScanCursor>> {
        self.transaction.scan_in(self.visible(), request, false)
    }

    fn get_latest(&self, key: &[u8]) -> SqlResult<Option<Bytes>> {
        self.transaction.get_latest(key)
    }

    fn scan_latest(&self, request: ReadRequest) -> SqlResult<Box<dyn ScanCursor>> {
        let cursor = self.transaction.scan(request, true)?;
        Ok(match self.constraint_reads.get() {
            Some(reads) => Arc::clone(reads).counting(cursor),
            None => cursor,
        })
    }

    fn reads_remotely(&self) -> bool {
        self.services.storage.is_remote()
    }

    fn prefetch(&self, keys: Vec<Bytes>) -> SqlResult<()> {
        self.transaction.prefetch(keys)
    }

    fn written_by_nested_statement(&self, key: &[u8]) -> bool {
        self.transaction.written_by_nested_statement(key)
    }

    fn written_by_statement(&self, key: &[u8]) -> bool {
        self.transaction.written_by_statement(key)
    }

    fn write(&self, write: Write) -> SqlResult<()> {
        if self.read_only && !is_temporary(&write.key) {
            return Err(transaction::read_only_error("a write"));
        }
        if !self.transaction.may_spill() && !self.services.allows(protocol::ClusterVersion::V2) {
            Transaction::check_row_for_version_1(&write)?;
        }
        self.transaction.write(write)?;
        self.flush_bulk()?;
        self.transaction.spill_if_large(self.spill_directory())
    }

    fn add(&self, row_delta: RowDelta, value: Bytes) -> SqlResult<()> {
        if self.read_only && !is_temporary(&row_delta.key) {
            return Err(transaction::read_only_error("a write"));
        }
        self.transaction.add(row_delta, value)?;
        self.transaction.spill_if_large(self.spill_directory())
    }

    fn check(&self, check: Check) -> SqlResult<()> {
        if self.read_only && !is_temporary(&check.key) {
            return Err(transaction::read_only_error("a row lock"));
        }
        self.transaction.check(check);
        self.transaction.spill_if_large(self.spill_directory())
    }

    fn locks(&self) -> Option<&dyn Locks> {
        Some(self)
    }

    fn guard(&self, gap: Gap) -> SqlResult<()> {
        // No other transaction writes to a temporary table.
        if !is_temporary(&gap.floor) {
            self.transaction.guard_gap(gap);
        }
        Ok(())
    }

    fn note_read(&self, relation: &Relation, index: Option<usize>, scans: u64, rows_read: u64) {
        let last_scan = if scans > 0 { self.statement_time } else { 0 };
        let used = RelationUse { scans, rows_read, last_scan, ..RelationUse::default() };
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

    fn touch(&self, relation: &Relation) -> SqlResult<()> {
        self.transaction.note_target(relation.oid);
        // No other transaction can alter a temporary table.
        if relation.is_temporary() {
            return Ok(());
        }
        if !self.touched.lock().contains(&relation.oid) {
            self.lock_table_in_place(relation, Mode::RowExclusive)?;
            self.touched.lock().push(relation.oid);
            self.transaction.schema_use(SchemaUse::Rows(TableId(relation.oid)));
        }
        Ok(())
    }

    fn defer(&self, check: DeferredCheck) -> SqlResult<()> {
        self.transaction.defer(check);
        Ok(())
    }

    fn is_deferred(&self, constraint: Oid, initially: bool) -> bool {
        let explicit = self
            .constraint_timing
            .iter()
            .rev()
            .find(|(oid, _)| *oid == constraint || *oid == 0)
            .map(|(_, deferred)| *deferred);
        explicit.unwrap_or(initially)
    }

    fn virtual_rows(&self, relation: &Relation, equals: &[(usize, Datum)]) -> SqlResult<Vec<Row>> {
        if let Some(table) =
            self.transitions.iter().find(|table| table.relation.oid == relation.oid)
        {
            return Ok(table.rows.to_vec());
        }
        catalog::virtual_rows(&self.catalog, relation, equals, self)
    }

    fn target(&self, relation: Oid) -> SqlResult<Arc<Target>> {
        if let Some(found) = self.targets.lock().get(&relation) {
            return Ok(Arc::clone(found));
        }
        let target = Arc::new(planner::bind_target(relation, self)?);
        self.targets.lock().insert(relation, Arc::clone(&target));
        Ok(target)
    }

    fn vector_lists(&self, codec: &RowCodec, position: usize) -> SqlResult<Arc<Lists>> {
        crate::execution::vector_indexes::lists(self, codec, position)
    }

    fn trigger_applies(&self, firing: &executor::modify::triggers::Firing<'_>) -> SqlResult<bool> {
        crate::execution::routines::triggers::applies(self, firing)
    }

    fn fire_trigger(
        &self,
        firing: &executor::modify::triggers::Firing<'_>,
    ) -> SqlResult<Option<Row>> {
        crate::execution::routines::triggers::fire(self, firing)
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
        // Not every operator can spill, so `work_mem` only raises the budget.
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

    fn is_replica(&self) -> bool {
        self.session.with_settings(Settings::is_replica)
    }

    fn spill_directory(&self) -> &Path {
        &self.services.config.spill_directory
    }
}
