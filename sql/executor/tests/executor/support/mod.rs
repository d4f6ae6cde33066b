//! An in-memory transaction, and builders for plans and tables.

use std::borrow::Cow;
use std::collections::{BTreeMap, HashMap};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use catalog::{
    Column, Generated, Index, IndexColumn, IndexKey, IndexState, Relation, RelationKind,
};
use executor::environment::{DeferredCheck, Environment, ReadRequest};
use executor::large_values::{LargeValues, ReadPoint, RecordSource};
use executor::{Execution, RowCodec};
use functions::EvalContext;
use functions::context::NoSession;
use functions::definition::Volatility;
use functions::definition::{Accumulator, AggregateDef, FunctionBody, FunctionDef, FunctionKind};
use parking_lot::Mutex;
use planner::expression::{Aggregate, Call, Expr, SortKey};
use planner::plan::{
    Estimate, Operator, OutputColumn, Plan, Statement, StatementKind, Target, TargetIndex,
};
use protocol::TableId;
use protocol::storage::{Direction, Filtered, ReadError, ScanCursor, StoredRow};
use protocol::transaction::{Check, ConflictClass, Gap, RowDelta, Write};
use types::{Datum, Oid, Row, SqlResult, SqlType, compare, oid};

pub struct MemoryEnv {
    context: NoSession,
    pub rows: Mutex<BTreeMap<Bytes, Bytes>>,
    pub statement: Mutex<BTreeMap<Bytes, Option<Bytes>>>,
    pub writes: Mutex<Vec<Write>>,
    pub checks: Mutex<Vec<Check>>,
    pub deferred: Mutex<Vec<DeferredCheck>>,
    pub targets: Mutex<HashMap<Oid, Arc<Target>>>,
    pub budget: usize,
    directory: tempfile::TempDir,
    next_id: AtomicU64,
}

impl MemoryEnv {
    pub fn new(budget: usize) -> Arc<MemoryEnv> {
        Arc::new(MemoryEnv {
            context: NoSession::default(),
            rows: Mutex::default(),
            statement: Mutex::default(),
            writes: Mutex::default(),
            checks: Mutex::default(),
            deferred: Mutex::default(),
            targets: Mutex::default(),
            budget,
            directory: tempfile::tempdir().expect("valid"),
            next_id: AtomicU64::new(1),
        })
    }

    /// Makes the statement's writes visible to the next one.
    pub fn end_statement(&self) {
        let mut rows = self.rows.lock();
        for (key, value) in std::mem::take(&mut *self.statement.lock()) {
            match value {
                Some(value) => rows.insert(key, value),
                None => rows.remove(&key),
            };
        }
        self.writes.lock().clear();
        self.checks.lock().clear();
    }

    /// Makes every later attempt to spill fail.
    pub fn remove_spill_directory(&self) {
        std::fs::remove_dir(self.directory.path()).expect("valid");
    }

    fn read(&self, latest: bool) -> BTreeMap<Bytes, Bytes> {
        let mut rows = self.rows.lock().clone();
        if latest {
            for (key, value) in self.statement.lock().iter() {
                match value {
                    Some(value) => rows.insert(key.clone(), value.clone()),
                    None => rows.remove(key),
                };
            }
        }
        rows
    }

    fn open(&self, request: ReadRequest, latest: bool) -> SqlResult<Box<dyn ScanCursor>> {
        let mut found = Vec::new();
        if request.start < request.end {
            for (key, value) in self.read(latest).range(request.start.clone()..request.end.clone())
            {
                found.push(StoredRow { key: key.clone(), value: value.clone() });
            }
        }
        if request.direction == Direction::Descending {
            found.reverse();
        }
        Ok(Box::new(Cursor { rows: found.into_iter(), request, given: 0 }))
    }
}

struct Cursor {
    rows: std::vec::IntoIter<StoredRow>,
    request: ReadRequest,
    given: u64,
}

impl ScanCursor for Cursor {
    fn next_batch(&mut self, rows: &mut Vec<StoredRow>, limit: usize) -> Result<bool, ReadError> {
        let mut count = 0;
        while count < limit {
            if self.request.limit.is_some_and(|limit| self.given >= limit) {
                return Ok(false);
            }
            let Some(mut row) = self.rows.next() else {
                return Ok(false);
            };
            if let Some(filter) = &self.request.filter {
                match filter.apply(&row.key, &row.value).map_err(ReadError::Filter)? {
                    Filtered::Drop => continue,
                    Filtered::Keep => {}
                    Filtered::Replace(value) => row.value = value,
                }
            }
            rows.push(row);
            self.given += 1;
            count += 1;
        }
        Ok(true)
    }

    fn split(self: Box<Self>, parts: usize) -> Result<Vec<Box<dyn ScanCursor>>, ReadError> {
        if self.request.limit.is_some() {
            return Ok(vec![self]);
        }
        let request = self.request;
        let rest: Vec<StoredRow> = self.rows.collect();
        let part = |rows: Vec<StoredRow>| -> Box<dyn ScanCursor> {
            Box::new(Cursor { rows: rows.into_iter(), request: request.clone(), given: 0 })
        };
        let each = rest.len().div_ceil(parts).max(1);
        Ok(rest.chunks(each).map(|rows| part(rows.to_vec())).collect())
    }
}

impl EvalContext for MemoryEnv {
    functions::forward_eval_context!(context);

    fn is_ascii_locale(&self) -> bool {
        false
    }

    fn check_domain(&self, _domain: Oid, _value: &Datum) -> SqlResult<()> {
        Ok(())
    }

    fn may_read(&self, _relation: types::Oid, _column: i16) -> bool {
        true
    }
}

struct NoRecords;

impl RecordSource for NoRecords {
    fn records(&self, keys: &[Bytes], _at: ReadPoint) -> SqlResult<Vec<Option<Bytes>>> {
        Ok(vec![None; keys.len()])
    }
}

impl Environment for MemoryEnv {
    fn settings_version(&self) -> u64 {
        0
    }

    fn get_stored(&self, key: &[u8], latest: bool) -> SqlResult<Option<Bytes>> {
        let own = latest.then(|| self.statement.lock().get(key).cloned()).flatten();
        Ok(own.unwrap_or_else(|| self.rows.lock().get(key).cloned()))
    }

    fn multi_get_stored(&self, keys: &[Bytes]) -> SqlResult<Vec<Option<Bytes>>> {
        keys.iter().map(|key| self.get_stored(key, false)).collect()
    }

    fn scan_stored(&self, request: ReadRequest, latest: bool) -> SqlResult<Box<dyn ScanCursor>> {
        self.open(request, latest)
    }

    fn large_values(&self, _latest: bool) -> LargeValues {
        let at = ReadPoint { snapshot: protocol::Timestamp::ZERO, step: 0 };
        LargeValues { source: Arc::new(NoRecords), at }
    }

    fn transition_rows(&self, _: &Relation) -> Option<Arc<executor::spill::RowBuffer>> {
        None
    }

    fn written_by_statement(&self, key: &[u8]) -> bool {
        self.statement.lock().contains_key(key)
    }

    fn write(&self, write: Write) -> SqlResult<()> {
        self.statement.lock().insert(write.key.clone(), write.value.clone());
        self.writes.lock().push(write);
        Ok(())
    }

    fn add(&self, row_delta: RowDelta, value: Bytes) -> SqlResult<()> {
        let class = Some(ConflictClass::Delta);
        self.write(Write { key: row_delta.key, value: Some(value), class })
    }

    fn guard(&self, _: Gap) -> SqlResult<()> {
        Ok(())
    }

    fn check(&self, check: Check) -> SqlResult<()> {
        self.checks.lock().push(check);
        Ok(())
    }

    fn touch(&self, _relation: &Relation) -> SqlResult<()> {
        Ok(())
    }

    fn defer(&self, check: DeferredCheck) -> SqlResult<()> {
        self.deferred.lock().push(check);
        Ok(())
    }

    fn is_deferred(&self, _constraint: Oid, initially: bool) -> bool {
        initially
    }

    fn virtual_rows(&self, _: &Relation, _: catalog::keys::Search<'_>) -> SqlResult<Vec<Row>> {
        Ok(vec![vec![Datum::Int4(1), Datum::text("one")], vec![Datum::Int4(2), Datum::text("two")]])
    }

    fn target(&self, relation: Oid) -> SqlResult<Arc<Target>> {
        Ok(Arc::clone(&self.targets.lock()[&relation]))
    }

    fn new_row_id(&self) -> [u8; 16] {
        u128::from(self.next_id.fetch_add(1, Ordering::Relaxed)).to_be_bytes()
    }

    fn helpers(&self) -> usize {
        2
    }

    fn help(&self, task: Box<dyn FnOnce() + Send>) -> bool {
        std::thread::spawn(task);
        true
    }

    fn memory_budget(&self) -> usize {
        self.budget
    }

    fn spill_directory(&self) -> &Path {
        self.directory.path()
    }

    fn base_type(&self, type_oid: types::Oid) -> types::Oid {
        type_oid
    }

    fn current_step(&self) -> u64 {
        0
    }

    fn changed_by_transaction(&self, key: &[u8], _since: Option<u64>) -> SqlResult<bool> {
        Ok(self.written_by_statement(key))
    }

    fn written_by_nested_statement(&self, _key: &[u8]) -> bool {
        false
    }

    fn locks(&self) -> Option<&dyn executor::locking::Locks> {
        None
    }

    fn runs_as(&self, _role: types::Oid) -> bool {
        true
    }

    fn trigger_applies(&self, _firing: &executor::modify::triggers::Firing<'_>) -> SqlResult<bool> {
        Ok(true)
    }

    fn note_read(
        &self,
        _scan: &planner::plan::Scan,
        _index: Option<usize>,
        _scans: u64,
        _rows: u64,
    ) {
    }

    fn note_scanned(&self, _relation: &Relation, _rows: u64) {}

    fn note_replaced(&self, _rows: executor::environment::ReplacedRows) {}

    fn spill_quota(&self) -> Option<executor::spill::SpillQuota> {
        None
    }

    fn check_replica_identity(
        &self,
        _table: &Arc<Relation>,
        _change: catalog::publications::RowChange,
    ) -> SqlResult<()> {
        Ok(())
    }

    fn is_replica(&self) -> bool {
        false
    }
}

const fn scalar(
    name: &'static str,
    arguments: &'static [Oid],
    result: Oid,
    body: functions::ScalarFn,
) -> FunctionDef {
    FunctionDef {
        oid: 0,
        name: Cow::Borrowed(name),
        arguments: Cow::Borrowed(arguments),
        argument_names: Vec::new(),
        defaults: Vec::new(),
        variadic: 0,
        result,
        columns: Vec::new(),
        aggregate: None,
        kind: FunctionKind::Scalar,
        strict: true,
        volatility: Volatility::Immutable,
        body: FunctionBody::Scalar(body),
    }
}

fn int(datum: &Datum) -> i64 {
    match datum {
        Datum::Int4(value) => i64::from(*value),
        Datum::Int8(value) => *value,
        other => panic!("{other:?}"),
    }
}

fn as_int4(value: i64) -> Datum {
    Datum::Int4(i32::try_from(value).expect("valid"))
}

const PAIR: &[Oid] = &[oid::INT4, oid::INT4];
pub static EQUAL: FunctionDef = scalar("equal", PAIR, oid::BOOL, |_, arguments| {
    Ok(Datum::Bool(compare::equal(&arguments[0], &arguments[1])))
});
pub static LESS: FunctionDef = scalar("less", PAIR, oid::BOOL, |_, arguments| {
    Ok(Datum::Bool(compare::compare(&arguments[0], &arguments[1]).is_lt()))
});
pub static ADD: FunctionDef = scalar("add", PAIR, oid::INT4, |_, arguments| {
    Ok(as_int4(int(&arguments[0]) + int(&arguments[1])))
});
pub static SUBTRACT: FunctionDef = scalar("subtract", PAIR, oid::INT4, |_, arguments| {
    Ok(as_int4(int(&arguments[0]) - int(&arguments[1])))
});

struct Sum {
    total: i64,
    count: i64,
}

impl Accumulator for Sum {
    fn add(&mut self, _: &dyn EvalContext, arguments: &[Datum]) -> SqlResult<()> {
        self.total += int(&arguments[0]);
        self.count += 1;
        Ok(())
    }

    fn remove(&mut self, _: &dyn EvalContext, arguments: &[Datum]) -> SqlResult<bool> {
        self.total -= int(&arguments[0]);
        self.count -= 1;
        Ok(true)
    }

    fn result(&mut self, _: &dyn EvalContext) -> SqlResult<Datum> {
        Ok(if self.count == 0 { Datum::Null } else { Datum::Int8(self.total) })
    }

    fn size_bytes(&self) -> usize {
        16
    }

    fn state(&self) -> Option<Row> {
        Some(vec![Datum::Int8(self.total), Datum::Int8(self.count)])
    }

    fn merge(&mut self, _: &dyn EvalContext, state: &[Datum]) -> SqlResult<()> {
        self.total += int(&state[0]);
        self.count += int(&state[1]);
        Ok(())
    }
}

pub static SUM: AggregateDef =
    AggregateDef { start: |_| Box::new(Sum { total: 0, count: 0 }), skips_null: true, kind: 'n' };
pub static SUM_FUNCTION: FunctionDef = FunctionDef {
    oid: 0,
    name: Cow::Borrowed("sum"),
    arguments: Cow::Borrowed(&[oid::INT4]),
    argument_names: Vec::new(),
    defaults: Vec::new(),
    variadic: 0,
    result: oid::INT8,
    columns: Vec::new(),
    aggregate: None,
    kind: FunctionKind::Aggregate,
    strict: false,
    volatility: Volatility::Immutable,
    body: FunctionBody::Aggregate(&SUM),
};

pub fn sum_of(index: usize) -> Aggregate {
    Aggregate {
        function: (&SUM_FUNCTION).into(),
        definition: &SUM,
        arguments: vec![column(index)],
        argument_types: vec![oid::INT4],
        direct: Vec::new(),
        distinct: false,
        distinct_formats: Vec::new(),
        order_by: Vec::new(),
        filter: None,
        ty: SqlType::new(oid::INT8),
    }
}

pub const INT4: SqlType = SqlType::new(oid::INT4);

pub fn column(index: usize) -> Expr {
    Expr::Column { index, ty: INT4 }
}

pub fn constant(value: i32) -> Expr {
    Expr::Constant { value: Datum::Int4(value), ty: INT4 }
}

pub fn call(function: &'static FunctionDef, left: Expr, right: Expr) -> Expr {
    Expr::Call(Box::new(Call {
        function: function.into(),
        arguments: vec![left, right],
        argument_types: vec![oid::INT4, oid::INT4],
        ty: SqlType::new(function.result),
        location: 7,
    }))
}

pub fn ascending(index: usize) -> SortKey {
    SortKey { expression: column(index), descending: false, nulls_first: false }
}

/// Wraps `operator` in a plan node whose output has `width` integer columns.
pub fn plan(operator: Operator, width: usize) -> Plan {
    let column = OutputColumn { name: "c".to_owned(), ty: INT4, table: 0, attribute: 0 };
    Plan { operator, columns: vec![column; width].into(), estimate: Estimate::default() }
}

pub fn values(rows: &[Row]) -> Plan {
    let width = rows.first().map_or(0, Vec::len);
    let rows = rows
        .iter()
        .map(|row| {
            row.iter().map(|value| Expr::Constant { value: value.clone(), ty: INT4 }).collect()
        })
        .collect();
    plan(Operator::Values { rows }, width)
}

pub fn statement(root: Plan, kind: StatementKind) -> Arc<Statement> {
    Arc::new(Statement {
        root,
        ctes: Vec::new(),
        exec_parameters: 8,
        parameters: Vec::new(),
        kind,
        relations: Vec::new(),
        routines: Vec::new(),
        is_trivial: false,
        is_self_contained: false,
        needs_values: false,
        assumptions: None,
        effects: Default::default(),
    })
}

pub fn run_statement(
    statement: Arc<Statement>,
    env: &Arc<MemoryEnv>,
) -> SqlResult<(Vec<Row>, u64)> {
    let env: Arc<dyn Environment> = Arc::clone(env) as Arc<dyn Environment>;
    let mut execution = Execution::start(statement, Vec::new(), env)?;
    let mut rows = Vec::new();
    while let Some(batch) = execution.next_batch(100)? {
        assert!(!batch.is_empty() && batch.len() <= 100);
        rows.extend(batch);
    }
    execution.finish()?;
    Ok((rows, execution.affected_rows()))
}

pub fn query(root: Plan, env: &Arc<MemoryEnv>) -> SqlResult<Vec<Row>> {
    Ok(run_statement(statement(root, StatementKind::Select), env)?.0)
}

pub fn modify(
    operator: Operator,
    kind: StatementKind,
    env: &Arc<MemoryEnv>,
) -> SqlResult<(Vec<Row>, u64)> {
    let result = run_statement(statement(plan(operator, 1), kind), env);
    if result.is_err() {
        env.statement.lock().clear();
    }
    result
}

/// Formats rows for comparison, preserving their order.
pub fn shown(rows: &[Row]) -> Vec<String> {
    rows.iter().map(|row| format!("{row:?}")).collect()
}

/// Formats rows for comparison, ignoring their order.
pub fn sorted(rows: &[Row]) -> Vec<String> {
    let mut texts = shown(rows);
    texts.sort();
    texts
}

pub fn ints(values: &[i32]) -> Row {
    values.iter().map(|value| Datum::Int4(*value)).collect()
}

pub fn random_rows(count: usize, width: usize, distinct: i32) -> Vec<Row> {
    use rand::{RngExt, SeedableRng};
    thread_local! {
        /// Each test has its own thread, so its inputs are the same in every run.
        static CALLS: std::cell::Cell<u64> = const { std::cell::Cell::new(0) };
    }
    let mut random = rand::rngs::StdRng::seed_from_u64(CALLS.replace(CALLS.get() + 1));
    (0..count)
        .map(|_| {
            (0..width)
                .map(|_| match random.random_range(0..distinct + 1) {
                    0 => Datum::Null,
                    value => Datum::Int4(value),
                })
                .collect()
        })
        .collect()
}

pub fn table_column(number: i16, name: &str, type_oid: Oid, not_null: bool) -> Column {
    Column {
        number,
        name: name.to_owned(),
        type_oid,
        modifier: -1,
        not_null,
        dropped: false,
        default: None,
        missing: None,
        generated: Generated::No,
        owned_sequence: None,
        collation: None,
        grants: None,
        comment: None,
        storage: None,
        statistics_target: None,
        options: Vec::new(),
    }
}

pub fn table_index(number: u16, name: &str, columns: &[i16], unique: bool) -> Index {
    Index {
        oid: 900 + u32::from(number),
        name: name.to_owned(),
        number,
        columns: columns
            .iter()
            .map(|&number| IndexColumn {
                key: IndexKey::Column(number),
                descending: false,
                nulls_first: false,
                collation: None,
                operator_class: None,
                sort_key: None,
            })
            .collect(),
        include: Vec::new(),
        unique,
        nulls_not_distinct: false,
        primary: number == 1,
        predicate: None,
        state: IndexState::Valid,
        method: "btree".to_owned(),
        comment: None,
        options: Vec::new(),
    }
}

pub fn table(oid: Oid, name: &str, columns: Vec<Column>, indexes: Vec<Index>) -> Relation {
    Relation {
        oid,
        type_oid: 0,
        array_type_oid: 0,
        name: name.to_owned(),
        schema: 2200,
        owner: 10,
        kind: RelationKind::Table,
        table_id: TableId(oid),
        columns,
        indexes,
        next_index: 10,
        constraints: Vec::new(),
        view: None,
        sequence: None,
        grants: None,
        comment: None,
        options: Vec::new(),
        referenced_by: Vec::new(),
        triggers: Vec::new(),
        on_commit: catalog::OnCommit::default(),
        partitioning: None,
        partition: None,
        partitions: Vec::new(),
        writers_wait_until: 0,
        marks: catalog::Marks::default(),
        inheritance: catalog::inheritance::Inheritance::default(),
        of_type: 0,
        index_statistics: Vec::new(),
        index_builds: Vec::new(),
        not_null_names: Vec::new(),
        foreign_keys_disabled: false,
    }
}

pub fn target(relation: &Arc<Relation>) -> Target {
    Target {
        relation: Arc::clone(relation),
        checks: Vec::new(),
        indexes: relation
            .indexes
            .iter()
            .map(|index| TargetIndex { index: index.clone(), keys: Vec::new(), predicate: None })
            .collect(),
        outgoing: Vec::new(),
        incoming: Vec::new(),
        generated: Vec::new(),
        defaults: Vec::new(),
        exclusions: Vec::new(),
        partitions: None,
        bounds: Vec::new(),
    }
}

/// All rows of a table as stored, in key order, without the statement's writes.
pub fn stored(relation: &Arc<Relation>, env: &MemoryEnv) -> Vec<Row> {
    let codec = RowCodec::new(relation).expect("valid");
    let prefix = codec.row_prefix();
    let rows = env.rows.lock();
    rows.iter()
        .filter(|(key, _)| key.starts_with(&prefix))
        .map(|(_, value)| codec.decode(value).expect("valid"))
        .collect()
}

/// Counts the entries of one index.
pub fn entries(relation: &Relation, number: u16, env: &MemoryEnv) -> usize {
    let prefix = protocol::key::prefix(relation.table_id, number);
    env.rows.lock().keys().filter(|key| key.starts_with(&prefix)).count()
}

/// Whether tests run at their full size, as under `cargo xtask test --long`.
pub fn is_long() -> bool {
    std::env::var_os("QUORATE_LONG_TESTS").is_some()
}
