//! The rows of a function's statements. FOR, RETURN QUERY and OPEN compute them as they are fetched;
//! other statements compute them at once.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Weak};

use executor::Execution;
use parking_lot::Mutex;
use planner::plan::{Statement, StatementKind};
use procedures::{Binding, Command, NewCursor, Reader, RowLimit, RowSource, Rows};
use protocol::Timestamp;
use protocol::threshold::Threshold;
use syntax::ast;
use types::{Datum, Oid, Row, SqlError, SqlResult, SqlType};

use crate::execution::current_of::with_keys;
use crate::execution::environment::StatementEnvironment;
use crate::execution::locking::attempt::refresh_in_function;
use crate::execution::privileges::run_as_owner;
use crate::execution::routines::session_requests::{self, Operation};
use crate::execution::routines::set_clauses::CursorSettings;
use crate::execution::routines::statements::{Call, Source};
use crate::execution::start::Started;
use crate::transaction::state::TransactionState;
use crate::transaction::writing_cursors::WritingCursor;

/// The size limit for the rows that one statement keeps for its function.
const MAXIMUM_RESULT_BYTES: usize = 256 << 20;
/// The number of rows that a function fetches from one of its statements at a time.
const BATCH_ROWS: Threshold = Threshold::new(1_000, 1..=16);
/// A fetch takes a thread, so the cursors of a deeper recursion compute their rows at OPEN.
const MAXIMUM_CURSOR_DEPTH: u32 = 8;

/// `SELECT INTO STRICT` reads this many rows, to find out whether there is more than one.
const FIRST_ROWS: usize = 2;

/// The rows for which a statement is planned.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Goal {
    AllRows,
    /// All rows, with other statements between them.
    Interleaved,
    /// A loop may stop at any row.
    FastStart,
    /// As `FastStart`, for a cursor.
    Cursor,
    /// At most [`FIRST_ROWS`] rows are fetched.
    FirstRows,
}

impl Goal {
    /// Adds a LIMIT to a sorted query of which only the first rows are fetched, so that it reads an
    /// index or keeps only those rows. Any other query stops early without one.
    pub fn apply(self, mut statement: ast::Statement) -> ast::Statement {
        if let (Goal::FirstRows, ast::Statement::Query(query)) = (self, &mut statement)
            && !query.order_by.is_empty()
            && query.limit.is_none()
        {
            let value = ast::LiteralValue::Integer(FIRST_ROWS as i32);
            let count = Some(ast::Expr::Literal(ast::Literal { value, location: 0 }));
            query.limit = Some(ast::Limit { count, with_ties: false });
        }
        statement
    }
}

/// When the rows of a statement are wanted.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Fetching {
    Now(RowLimit),
    /// Before the function returns.
    InCall(Reader),
    /// Through a cursor, perhaps after the function has returned.
    ByCursor,
}

impl Fetching {
    /// The limit for a statement that must run at once.
    pub fn limit(self) -> RowLimit {
        match self {
            Fetching::Now(limit) => limit,
            Fetching::InCall(_) | Fetching::ByCursor => RowLimit::ALL,
        }
    }

    pub fn goal(self) -> Goal {
        match self {
            Fetching::Now(RowLimit::StopAfter(..=FIRST_ROWS)) => Goal::FirstRows,
            Fetching::InCall(Reader::Loop { may_stop: false }) => Goal::Interleaved,
            Fetching::InCall(Reader::Loop { may_stop: true }) => Goal::FastStart,
            Fetching::ByCursor => Goal::Cursor,
            Fetching::Now(_) | Fetching::InCall(Reader::ReturnQuery) => Goal::AllRows,
        }
    }

    fn start_of(self, plan: &Statement, environment: &StatementEnvironment) -> Start {
        if !plan.only_reads() || matches!(self, Fetching::Now(_)) {
            return Start::Complete;
        }
        // No row of a query that may be restarted can be used before all are locked.
        let may_restart = plan.has_locking_clause()
            && environment.transaction.is_locking()
            && !executor::locks_at_fetch(plan);
        let makes_calls = self == Fetching::ByCursor
            && !plan.routines.is_empty()
            && environment.calls.routine_depth() > MAXIMUM_CURSOR_DEPTH;
        if !may_restart && !makes_calls {
            return Start::Lazy;
        }
        if self.goal() == Goal::AllRows { Start::Complete } else { Start::Early { makes_calls } }
    }
}

/// How much of a statement runs when it is started.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Start {
    /// Rows are computed as they are fetched.
    Lazy,
    /// As `Lazy`, after [`Execution::run_early`].
    Early {
        makes_calls: bool,
    },
    Complete,
}

/// A statement that a function has started.
pub struct Query {
    pub command: Command,
    pub columns: Vec<(String, SqlType)>,
    /// The rows that are computed and not yet fetched.
    pub rows: VecDeque<Row>,
    /// The number of rows returned or changed, if the statement has ended.
    pub count: u64,
    /// Computes the remaining rows.
    pub running: Option<(Execution, Arc<StatementEnvironment>)>,
    writes: bool,
}

impl Query {
    pub fn finished(command: Command, Rows { columns, rows, count }: Rows) -> Query {
        Query { command, columns, rows: rows.into(), count, running: None, writes: false }
    }

    pub fn start(
        environment: Arc<StatementEnvironment>,
        started: Started,
        parameters: Vec<Datum>,
        fetching: Fetching,
    ) -> SqlResult<Query> {
        let plan = started.plan();
        let command =
            if plan.kind == StatementKind::Select { Command::Query } else { Command::Write };
        let columns = plan.root.columns.iter().map(|column| (column.name.clone(), column.ty));
        let mut query =
            Query::finished(command, Rows { columns: columns.collect(), ..Rows::default() });
        query.writes = !plan.only_reads();
        if let Some(owner) = run_as_owner::writer(&environment, plan) {
            let (rows, count) = run_as_owner::write(&environment, owner, &started, parameters)?;
            return Ok(Query { rows: rows.into(), count, ..query });
        }
        let start = fetching.start_of(plan, &environment);
        if start != Start::Complete {
            let mut own = environment.again();
            own.modes.set_may_commit(false);
            if fetching == Fetching::ByCursor {
                own.interrupts.set_statement_timeout(None);
                if own.role.is_fixed() {
                    own.calls.cursor_settings = Some(CursorSettings::of(&own.session));
                }
            }
            own.catalog_pin.set_free(false);
            own.freeze();
            let own = Arc::new(own);
            let mut execution = started.execution(&own, parameters)?;
            if let Start::Early { makes_calls } = start {
                environment.attempt.lend_to(&own.attempt, || execution.run_early(makes_calls))?;
            }
            return Ok(Query { running: Some((execution, own)), ..query });
        }
        let _pinned = environment.catalog_pin.hold_for(plan);
        let returns_count = matches!(plan.kind, StatementKind::Select | StatementKind::Call);
        let mut execution = started.execution(&environment, parameters)?;
        let returned = read(&mut execution, fetching.limit(), &mut query.rows)?;
        query.count = if returns_count { returned } else { execution.affected_rows() };
        Ok(query)
    }

    /// Hands the query to a FOR loop or RETURN QUERY, whose function has this environment.
    pub fn into_row_source(self, environment: &StatementEnvironment) -> Box<dyn RowSource> {
        let (query, may_commit) = (Arc::new(Mutex::new(self)), environment.modes.may_commit());
        let open_loops = &environment.session.open_loops;
        if may_commit {
            let mut loops = open_loops.queries.lock();
            loops.retain(|open| open.strong_count() > 0);
            loops.push(Arc::downgrade(&query));
        }
        let is_in_execute = open_loops.dynamic_depth.load(Ordering::Relaxed) > 0;
        Box::new(Loop { query, may_prefetch: !may_commit || is_in_execute })
    }
}

/// Runs a statement as far as `limit` says, and appends the rows to keep. Returns how many rows it
/// has computed.
fn read(execution: &mut Execution, limit: RowLimit, rows: &mut VecDeque<Row>) -> SqlResult<u64> {
    let (kept, last) = match limit {
        RowLimit::StopAfter(count) => (count, count),
        RowLimit::KeepFirst(count) => (count, usize::MAX),
    };
    let (mut count, mut bytes) = (0, 0);
    while count < last
        && let Some(batch) = execution.fetch(BATCH_ROWS.get().min(last - count))?
    {
        let wanted = kept.saturating_sub(count);
        count += batch.len();
        for row in batch.into_iter().take(wanted) {
            bytes += executor::memory::row_bytes(&row);
            rows.push_back(row);
        }
        if bytes > MAXIMUM_RESULT_BYTES {
            return Err(SqlError::new(
                "54000",
                "result of a statement in a function exceeds 256 MB",
            ));
        }
    }
    execution.finish().map(|()| count as u64)
}

struct Loop {
    query: Arc<Mutex<Query>>,
    may_prefetch: bool,
}

impl RowSource for Loop {
    fn columns(&self) -> Vec<(String, SqlType)> {
        self.query.lock().columns.clone()
    }

    fn fetch(&mut self, limit: usize, rows: &mut Vec<Row>) -> SqlResult<bool> {
        let (query, before) = (&mut *self.query.lock(), rows.len());
        rows.extend(query.rows.drain(..limit.min(query.rows.len())));
        if let Some((execution, environment)) = &mut query.running {
            environment.follow_settings();
            match execution.fetch(limit).map_err(super::statements::without_position)? {
                Some(batch) => rows.extend(batch),
                None => query.running = None,
            }
        }
        Ok(rows.len() > before)
    }

    fn may_prefetch(&self) -> bool {
        self.may_prefetch
    }
}

/// The queries of the running FOR loops in which a procedure may commit.
#[derive(Default)]
pub struct OpenLoops {
    queries: Mutex<Vec<Weak<Mutex<Query>>>>,
    /// The number of running EXECUTE statements. PostgreSQL allows no COMMIT within one, so its loops
    /// fetch rows ahead there. Ours may commit, but must see the same rows.
    dynamic_depth: AtomicU32,
}

/// Ends an EXECUTE statement when it is dropped.
pub struct InExecute<'a>(&'a OpenLoops);

impl Drop for InExecute<'_> {
    fn drop(&mut self) {
        self.0.dynamic_depth.fetch_sub(1, Ordering::Relaxed);
    }
}

impl OpenLoops {
    pub fn enter_execute(&self) -> InExecute<'_> {
        self.dynamic_depth.fetch_add(1, Ordering::Relaxed);
        InExecute(self)
    }

    /// Computes the remaining rows of each query, before its transaction ends.
    pub fn finish_queries(&self) -> SqlResult<()> {
        let loops = std::mem::take(&mut *self.queries.lock());
        for query in loops.iter().filter_map(Weak::upgrade) {
            let query = &mut *query.lock();
            if let Some((mut execution, environment)) = query.running.take() {
                environment.follow_settings();
                read(&mut execution, RowLimit::ALL, &mut query.rows)?;
            }
        }
        Ok(())
    }
}

/// A cursor that a function hands to its session.
pub struct OpenedCursor {
    pub cursor: NewCursor,
    pub query: Query,
    /// The tables whose row keys end each row, for `WHERE CURRENT OF`.
    pub tables: Vec<Oid>,
    pub snapshot: Timestamp,
    pub early_write: EarlyWrite,
}

/// The writes of a cursor's statement, which PostgreSQL makes at the first fetch. They cannot be
/// committed before that.
pub struct EarlyWrite {
    state: Arc<TransactionState>,
    /// `None` if the statement has found nothing to write.
    entry: Option<u64>,
    _cursor: Option<Arc<WritingCursor>>,
}

impl EarlyWrite {
    pub fn release(self) {
        if let Some(entry) = self.entry {
            self.state.early_writes.release(entry);
        }
    }
}

pub(super) fn open_cursor(
    call: &Call,
    cursor: NewCursor,
    variables: &[Binding],
    values: Vec<Datum>,
) -> SqlResult<String> {
    let sql = cursor.query.as_str();
    let keyed = || {
        let environment = call.environment();
        let parsed =
            syntax::parse(&planner::string_settings::apply(&*environment, sql).ok()?).ok()?;
        let [one] = <[syntax::ParsedStatement; 1]>::try_from(parsed).ok()?;
        let ast::Statement::Query(query) = one.statement else { return None };
        let can_be_planned =
            |statement: &ast::Statement| call.plan_parsed(statement, variables).is_ok();
        let (query, tables) = with_keys(&query, &environment, can_be_planned)?;
        Some((ast::Statement::Query(Box::new(query)), tables))
    };
    let (syntax, tables) = keyed().unzip();
    let source = syntax.as_ref().map_or(Source::Text(sql), |syntax| Source::Keyed { sql, syntax });
    let state = Arc::clone(&call.environment().transaction.state);
    let (mark, writer) = (state.early_writes.mark(), state.writing_cursors.begin_open());
    let query = call.start_source(source, variables, values, Fetching::ByCursor)?;
    if query.columns.is_empty() {
        return Err(SqlError::new(
            "42P11",
            "cannot open a statement that returns no rows as cursor",
        ));
    }
    let environment = call.environment();
    let (tables, snapshot) = (tables.unwrap_or_default(), environment.snapshot());
    if call.is_volatile() {
        refresh_in_function(&environment)?;
    }
    let has_written = query.running.is_none() && state.early_writes.mark() != mark;
    let writer = query.writes.then_some(writer);
    writer.iter().for_each(|writer| writer.end_open(&environment.catalog));
    let entry = has_written.then(|| state.early_writes.hold());
    let early_write = EarlyWrite { entry, _cursor: writer, state };
    let opened = Box::new(OpenedCursor { cursor, query, tables, snapshot, early_write });
    let reply = session_requests::send(&environment, Operation::Open(opened))?;
    Ok(reply.columns.into_iter().next().map(|(name, _)| name).unwrap_or_default())
}
