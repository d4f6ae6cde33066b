//! The executor's entry point: runs one statement from start to end.
//!
//! A query computes each batch on demand, so a portal can be suspended and resumed. A statement
//! that modifies data runs to completion, including its foreign key checks, before it returns its
//! first row.

use std::sync::Arc;

use planner::plan::{Operator, Plan, Statement, StatementKind};
use types::{Datum, Row, SqlError, SqlResult};

use crate::batch::{Batch, BatchReader};
use crate::context::{Context, NodeActuals};
use crate::early_rows::{EarlyRows, UnfetchedWrites, WriteWatch};
use crate::environment::Environment;
use crate::evaluate::subplan::discard_kept_rows;
use crate::lock_pass;
use crate::modify::foreign_keys::run_events;
use crate::node::{BATCH_ROWS, Node};
use crate::pace::Pace;
use crate::spill::{BufferCursor, RowBuffer};

/// [`Execution::gather`] adds no further batch to rows of this size.
const GATHERED_BYTES: usize = 256 << 10;

/// A statement being executed.
pub struct Execution {
    context: Context,
    statement: Arc<Statement>,
    source: Source,
    pending: BatchReader,
    /// An error that followed the rows that [`Execution::gather`] has returned.
    error: Option<SqlError>,
    has_begun: bool,
    /// Whether other statements may run between two fetches.
    is_interleaved: bool,
    finished: bool,
    /// The version of the settings when the last rows were computed.
    settings_version: u64,
    unfetched_writes: Option<UnfetchedWrites>,
}

enum Source {
    /// A read-only query, whose rows are computed on demand.
    Live(Box<Node>),
    /// A read-only query that has run to its end before its first fetch.
    Early(Box<EarlyRows>),
    /// A data-modifying statement that has not been executed yet.
    Unrun,
    /// The operator of a completed modification, and the first batch of its RETURNING rows.
    Returning(Box<Node>, Option<Batch>),
    /// The result of a query that has a data-modifying WITH query.
    Rows(Box<RowBuffer>, BufferCursor),
    Done,
}

impl Execution {
    pub fn start(
        statement: Arc<Statement>,
        parameters: Vec<Datum>,
        env: Arc<dyn Environment>,
    ) -> SqlResult<Execution> {
        limits::catch(|| Execution::new(statement, parameters, env, false))
    }

    /// As [`Execution::start`], counting rows and time per plan node.
    pub fn with_instrumentation(
        statement: Arc<Statement>,
        parameters: Vec<Datum>,
        env: Arc<dyn Environment>,
    ) -> SqlResult<Execution> {
        limits::catch(|| Execution::new(statement, parameters, env, true))
    }

    fn new(
        statement: Arc<Statement>,
        parameters: Vec<Datum>,
        env: Arc<dyn Environment>,
        instrumented: bool,
    ) -> SqlResult<Execution> {
        let modifies = statement.kind != StatementKind::Select
            || statement.ctes.iter().any(|cte| cte.modifies);
        let source = if modifies {
            Source::Unrun
        } else {
            Source::Live(Box::new(Node::new(&statement.root)))
        };
        Ok(Execution {
            settings_version: env.settings_version(),
            context: Context::new(env, Arc::clone(&statement), parameters, instrumented),
            is_interleaved: statement.effects.is_interleaved,
            statement,
            source,
            pending: BatchReader::default(),
            error: None,
            has_begun: false,
            finished: false,
            unfetched_writes: None,
        })
    }

    /// Takes all row locks of a query that only reads, before its first fetch. With `makes_calls`, also
    /// makes all its calls of user-defined functions.
    pub fn run_early(&mut self, makes_calls: bool) -> SqlResult<()> {
        let (statement, mut watch) = (&self.statement, WriteWatch::new(&self.context));
        limits::catch(|| {
            if lock_pass::is_possible(statement, makes_calls) {
                return lock_pass::run(&mut self.context, makes_calls, &mut watch);
            }
            self.source = Source::Early(Box::new(EarlyRows::compute(&self.context, &mut watch)?));
            Ok(())
        })?;
        self.unfetched_writes = watch.finish(&self.context);
        Ok(())
    }

    /// The memory that the statement's operators hold.
    pub fn memory_bytes(&self) -> usize {
        self.context.memory().used()
    }

    /// Whether the next fetch returns rows that are already computed.
    pub fn has_rows_ready(&self) -> bool {
        !self.pending.is_exhausted() || matches!(self.source, Source::Early(_))
    }

    /// As [`Execution::fetch`], with each row in its own vector, for a caller that keeps the rows.
    pub fn next_batch(&mut self, max_rows: usize) -> SqlResult<Option<Vec<Row>>> {
        Ok(self.fetch(max_rows)?.map(Vec::from_iter))
    }

    /// Up to `max_rows` rows (at least one), in the statement's order; `None` at the end.
    pub fn fetch(&mut self, max_rows: usize) -> SqlResult<Option<Batch>> {
        let batch = self.next_rows(max_rows)?;
        if let Some(writes) = self.unfetched_writes.take() {
            self.unfetched_writes = writes.after(batch.as_ref(), &self.context);
        }
        Ok(batch)
    }

    fn next_rows(&mut self, max_rows: usize) -> SqlResult<Option<Batch>> {
        if let Some(error) = self.error.take() {
            return Err(error);
        }
        let max_rows = max_rows.max(1);
        if let (false, Source::Live(node)) = (self.has_begun, &mut self.source)
            && max_rows < BATCH_ROWS.get()
        {
            self.is_interleaved = true;
            limits::catch(|| {
                node.expect_rows(&self.statement.root, max_rows);
                SqlResult::Ok(())
            })?;
        }
        self.has_begun = true;
        if let (true, Source::Live(node)) = (self.is_interleaved, &mut self.source) {
            node.begin_fetch(max_rows);
        }
        if self.pending.is_exhausted() {
            match limits::catch(|| self.pull(max_rows))? {
                Some(batch) if batch.len() <= max_rows => return Ok(Some(batch)),
                Some(batch) => self.pending = batch.into_iter(),
                None => return Ok(None),
            }
        }
        Ok(self.pending.next_batch(max_rows))
    }

    /// Adds further rows to the fetched `rows`, up to `max_rows` and while `has_time` holds. Many
    /// operators return one row at a time, which is costly for a caller that changes threads for
    /// each batch. Returns whether the statement has no more rows. An error is left to the next fetch.
    pub fn gather(
        &mut self,
        rows: &mut Batch,
        max_rows: usize,
        has_time: impl Fn() -> bool,
    ) -> bool {
        if rows.len() >= max_rows {
            return false;
        }
        let mut bytes = rows.size_bytes();
        while rows.len() < max_rows && bytes < GATHERED_BYTES && has_time() {
            let missing = max_rows - rows.len();
            match self.fetch(missing) {
                Ok(Some(more)) => {
                    bytes += more.size_bytes();
                    rows.reserve(missing, more.width());
                    more.into_iter().move_into(rows, max_rows);
                }
                Ok(None) => return true,
                Err(error) => {
                    self.error = Some(error);
                    break;
                }
            }
        }
        false
    }

    fn pull(&mut self, max_rows: usize) -> SqlResult<Option<Batch>> {
        if matches!(self.source, Source::Unrun) {
            self.run_modification()?;
        }
        // The planner allows for the settings that the statement changes itself, but not for those
        // that its caller changes between two fetches.
        if self.settings_version != self.context.env().settings_version() {
            discard_kept_rows(&self.context);
        }
        let batch = match &mut self.source {
            Source::Live(node) if self.is_interleaved => {
                let (context, statement) = (&self.context, &self.statement);
                let pace = Pace::interleaved(statement);
                context.at_pace(pace, || node.next(&statement.root, context))?
            }
            Source::Live(node) => node.next(&self.statement.root, &self.context)?,
            Source::Early(rows) => rows.next(max_rows, &self.context)?,
            Source::Returning(node, first) => match first.take() {
                None => node.next(&self.statement.root, &self.context)?,
                first => first,
            },
            Source::Rows(buffer, cursor) => buffer.read(cursor, BATCH_ROWS.get())?,
            Source::Unrun | Source::Done => None,
        };
        self.settings_version = self.context.env().settings_version();
        if batch.is_none() {
            self.source = Source::Done;
        }
        Ok(batch)
    }

    fn run_modification(&mut self) -> SqlResult<()> {
        self.source = Source::Done;
        self.read_old_rows()?;
        let root = &self.statement.root;
        // These operators make all their changes, and buffer their rows, before they return one.
        let source = if matches!(
            root.operator,
            Operator::Insert(_) | Operator::Update(_) | Operator::Delete(_) | Operator::Merge(_)
        ) {
            let mut node = Node::new(root);
            let first = node.next(root, &self.context)?;
            first.map_or(Source::Done, |first| Source::Returning(Box::new(node), Some(first)))
        } else {
            Source::Rows(Box::new(self.context.collect(root)?), BufferCursor::default())
        };
        self.complete()?;
        self.source = source;
        Ok(())
    }

    /// Computes the WITH queries that must not see the statement's writes.
    fn read_old_rows(&self) -> SqlResult<()> {
        for (id, cte) in self.statement.ctes.iter().enumerate() {
            let mut chunk = 0;
            while chunk < cte.chunks_read_first && self.context.cte_chunk(id, chunk)?.is_some() {
                chunk += 1;
            }
        }
        Ok(())
    }

    /// Runs the modifying WITH queries that were never read, then the queued foreign key checks and
    /// AFTER triggers.
    fn complete(&mut self) -> SqlResult<()> {
        if self.finished {
            return Ok(());
        }
        self.finished = true;
        for (id, cte) in self.statement.ctes.iter().enumerate() {
            // Requesting the first chunk is enough, because a data-modifying query runs to
            // completion before it returns a row.
            if cte.modifies {
                self.context.cte_chunk(id, 0)?;
            }
        }
        run_events(self.context.env(), &self.context.events)
    }

    /// Completes the statement when the caller wants no more rows. A data-modifying statement does
    /// not run until its first row is requested. If no row was requested, this call runs the
    /// statement.
    pub fn finish(&mut self) -> SqlResult<()> {
        limits::catch(|| match self.source {
            Source::Unrun => self.run_modification(),
            _ => self.complete(),
        })
    }

    /// Rows inserted, updated, deleted or merged by the statement itself.
    pub fn affected_rows(&self) -> u64 {
        self.context.affected.get()
    }

    /// Returns the measurements of a plan node; `None` unless the node ran with instrumentation.
    pub fn actuals(&self, plan: &Plan) -> Option<NodeActuals> {
        let address = std::ptr::from_ref(plan) as usize;
        let mut actuals = *self.context.actuals.borrow().get(&address)?;
        if let Some(reads) = self.context.reads.borrow().get(&address) {
            let [rows, bytes, removed, spilled] = reads.counts();
            actuals.rows_read = rows;
            actuals.bytes_read = bytes;
            actuals.removed = removed;
            actuals.spilled_bytes = spilled;
        }
        Some(actuals)
    }

    /// The number of rows and index entries that all plan nodes have read so far. They are counted
    /// only if instrumentation is on, as under EXPLAIN ANALYZE.
    pub fn rows_read(&self) -> u64 {
        self.context.reads.borrow().values().map(|reads| reads.rows()).sum()
    }
}

/// The result of a statement that ran to completion.
#[derive(Debug, Default)]
pub struct Outcome {
    pub rows: Vec<Row>,
    pub affected: u64,
}

/// Runs a statement to completion. A primary key lookup takes a fast path without operators or
/// buffers.
pub fn execute_trivial(
    statement: &Arc<Statement>,
    parameters: &[Datum],
    env: &Arc<dyn Environment>,
) -> SqlResult<Outcome> {
    if let Some(rows) = crate::trivial::point_select(statement, parameters, &**env)? {
        return Ok(Outcome { rows, affected: 0 });
    }
    let mut execution =
        Execution::start(Arc::clone(statement), parameters.to_vec(), Arc::clone(env))?;
    let mut rows = Vec::new();
    while let Some(batch) = execution.fetch(BATCH_ROWS.get())? {
        rows.extend(batch);
    }
    execution.finish()?;
    Ok(Outcome { rows, affected: execution.affected_rows() })
}
