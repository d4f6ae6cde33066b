//! The bulk path of a text or CSV COPY into a plain table.
//!
//! Lines are collected into batches, and worker threads encode a batch as one sorted run. If the
//! transaction has created the table, the previous run is committed ahead meanwhile, apart from its
//! indexes with scattered keys. All else is appended to the write set. This path reports no errors about rows: if a batch has an
//! invalid line or a key that is not new, the whole batch is handed back to the general path.

use std::sync::Arc;
use std::time::Instant;

use catalog::Relation;
use encoding::RowWriter;
use executor::bulk::PlainTable;
use executor::{Environment, locking};
use functions::EvalContext;
use planner::expression::Expr;
use planner::plan::Target;
use protocol::run::{Run, RunBuilder};
use protocol::threshold::Threshold;
use protocol::transaction::{ConflictClass, Write};
use types::{SqlResult, SqlType, oid};

use crate::execution::bulk_load::{BatchSize, new_sorter};
use crate::execution::environment::StatementEnvironment;
use crate::execution::expressions;
use crate::execution::locking::key_changes::Marker;
use crate::statements::copy::fields::FieldSyntax;
use crate::statements::copy::packer::{Lines, Packer};
use crate::statements::copy::values::{declared_length, needs_no_session};

/// A smaller batch takes the general path, because it is not worth a commit of its own.
const SMALLEST_BATCH_BYTES: Threshold = Threshold::new(256 << 10, 1..=16);
/// A line whose row is estimated to be larger takes the general path.
const LARGEST_ROW_BYTES: Threshold = Threshold::new(256 << 10, 512..=8_192);
/// The number of lines that a thread encodes at a time.
const PIECE_LINES: Threshold = Threshold::new(2_048, 1..=4);
/// A batch is in memory several times beside the write set, so it gets this fraction of the write
/// set's memory.
const BATCHES_PER_WRITE_SET: usize = 16;
/// The number of keys that are looked up in storage at a time.
const LOOKUP_KEYS: Threshold = Threshold::new(1_000, 1..=16);
/// The estimated size of a row or an index entry, and of each column, beyond the input's bytes.
const PAIR_OVERHEAD_BYTES: usize = 32;
const COLUMN_OVERHEAD_BYTES: usize = 4;

pub struct Loader {
    environment: Arc<StatementEnvironment>,
    relation: Arc<Relation>,
    packer: Arc<Packer>,
    /// Whether the runs are committed ahead of the transaction.
    goes_ahead: bool,
    /// The estimated size of a row whose line is empty.
    empty_row_bytes: usize,
    pairs_per_row: usize,
    /// The batch that is being collected, and the estimated size of its run.
    lines: Lines,
    estimated_bytes: usize,
    batch_bytes: BatchSize,
    /// The estimated size of all earlier batches.
    done_bytes: usize,
    /// The run of the previous batch, which is checked but not committed yet.
    ready: Option<Run>,
    rows: u64,
}

/// Whether the expression is a constant, perhaps with casts, and so is the same for all rows.
fn is_literal(expression: &Expr) -> bool {
    let is_other = |node: &Expr| !matches!(node, Expr::Constant { .. } | Expr::Cast(_));
    !planner::walk::any(expression, &is_other) && !planner::walk::is_volatile(expression)
}

/// Encodes the defaults as a row. Returns `None` unless all are valid constants.
fn default_row(
    environment: &StatementEnvironment,
    relation: &Relation,
    defaults: &[(usize, Expr)],
) -> Option<RowWriter> {
    let mut row = RowWriter::new(relation.columns.len());
    for (position, default) in defaults {
        let default = Some(default).filter(|default| is_literal(default))?;
        let value = expressions::value(default, &[], environment).ok();
        let value = value.filter(encoding::is_decodable)?;
        row.set(*position, &value, relation.columns[*position].type_oid).ok()?;
    }
    Some(row)
}

impl Loader {
    /// Returns `None` if the table needs the general path. `columns` has the position and the type
    /// of each input column, and `defaults` has the expressions of the omitted columns.
    pub fn new(
        environment: &Arc<StatementEnvironment>,
        target: &Target,
        syntax: &FieldSyntax,
        columns: Vec<(usize, SqlType)>,
        defaults: &[(usize, Expr)],
    ) -> SqlResult<Option<Loader>> {
        let relation = &target.relation;
        let goes_ahead = environment.may_load_ahead(relation.table_id);
        if columns.is_empty()
            || !relation.triggers.is_empty()
            || !target.outgoing.is_empty() && !environment.is_replica()
            || !relation.live_columns().all(|column| needs_no_session(column.type_oid))
            || !goes_ahead && locking::for_writes(&**environment).is_some()
        {
            return Ok(None);
        }
        let Some(table) = PlainTable::new(&**environment, target)? else { return Ok(None) };
        let Some(defaults) = default_row(environment, relation, defaults) else { return Ok(None) };
        let mut encoded_defaults = Vec::new();
        defaults.write(&mut encoded_defaults)?;
        // This path does not look for each key among the transaction's deletions.
        if environment.transaction.has_deleted_in(relation.table_id) {
            environment.transaction.check(Marker::Replacement.check(relation.table_id));
        }
        let padded = columns.iter().filter(|(_, ty)| ty.oid == oid::BPCHAR);
        let padding: usize = padded.filter_map(|(_, ty)| declared_length(*ty)).sum();
        let overhead = PAIR_OVERHEAD_BYTES + COLUMN_OVERHEAD_BYTES * columns.len();
        Ok(Some(Loader {
            environment: Arc::clone(environment),
            relation: Arc::clone(relation),
            goes_ahead,
            empty_row_bytes: encoded_defaults.len() + padding + overhead,
            pairs_per_row: table.unique_pairs().count(),
            packer: Arc::new(Packer {
                syntax: syntax.clone(),
                columns,
                defaults,
                table,
                formats: Arc::clone(environment.formats.initial()),
                transaction_time: environment.transaction_time(),
            }),
            lines: Lines::default(),
            estimated_bytes: 0,
            batch_bytes: BatchSize::for_copy(&environment.services),
            done_bytes: 0,
            ready: None,
            rows: 0,
        }))
    }

    /// The number of rows that this path has accepted.
    pub fn rows(&self) -> u64 {
        self.rows
    }

    /// Adds a line to the batch. Returns `false` if the line is too long for this path.
    pub fn push(&mut self, number: u64, line: &[u8]) -> bool {
        let row_bytes = self.empty_row_bytes + line.len();
        if row_bytes > LARGEST_ROW_BYTES.get() {
            return false;
        }
        self.lines.push(number, line);
        self.estimated_bytes += row_bytes * self.pairs_per_row;
        true
    }

    pub fn is_full(&self) -> bool {
        let room = self.environment.services.config.limits.memory_bytes / BATCHES_PER_WRITE_SET;
        self.estimated_bytes >= self.batch_bytes.after(self.done_bytes)
            || !self.goes_ahead && self.estimated_bytes >= room
    }

    /// Whether [`Loader::end_batch`] will try to encode the batch.
    pub fn is_worthwhile(&self) -> bool {
        self.estimated_bytes >= SMALLEST_BATCH_BYTES.get()
    }

    /// Encodes the batch, and commits the previous one. Returns the lines of the batch if the
    /// caller must insert them; all earlier lines are committed by then.
    pub fn end_batch(&mut self) -> SqlResult<Option<Arc<Lines>>> {
        let (environment, is_worthwhile) = (Arc::clone(&self.environment), self.is_worthwhile());
        let lines = Arc::new(std::mem::take(&mut self.lines));
        self.done_bytes += std::mem::take(&mut self.estimated_bytes);
        if !is_worthwhile {
            return self.commit().map(|()| Some(lines));
        }
        environment.check_interrupts_now()?;
        let sorted = match self.ready.take() {
            Some(run) => {
                let request = environment.transaction.request_ahead(run);
                let began = Instant::now();
                let sorted = environment.commit_ahead(request, || self.encode(&lines))?;
                self.batch_bytes.note_commit(began.elapsed());
                sorted
            }
            None => self.encode(&lines)?,
        };
        let Some(run) = sorted else { return Ok(Some(lines)) };
        let count = lines.count();
        let is_new = if self.goes_ahead {
            self.is_new_ahead(&run, count)?
        } else {
            self.is_new(&run, count)?
        };
        if !is_new {
            return Ok(Some(lines));
        }
        environment.note_written(&self.relation, [count as u64, 0, 0]);
        self.rows += count as u64;
        match self.goes_ahead {
            true => self.ready = self.buffer_scattered(run, count)?,
            false => self.buffer(&run, count, |_| true)?,
        }
        Ok(None)
    }

    /// Whether `run`, which has `count` writes for each index, may bypass the write set.
    fn is_new_ahead(&self, run: &Run, count: usize) -> SqlResult<bool> {
        for (index, is_unique) in self.packer.table.unique_pairs().enumerate() {
            let writes = index * count..(index + 1) * count;
            if !self.environment.transaction.are_new_keys(run, writes, is_unique)? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Whether no row has a unique key of `run`, which has `count` writes for each index.
    fn is_new(&self, run: &Run, count: usize) -> SqlResult<bool> {
        let transaction = &self.environment.transaction;
        for (index, _) in self.packer.table.unique_pairs().enumerate().filter(|pair| pair.1) {
            let writes = run.iter().skip(index * count).take(count);
            let keys: Vec<_> = writes.map(|write| run.share(write.key)).collect();
            for keys in keys.chunks(LOOKUP_KEYS.get()) {
                self.environment.check_interrupts()?;
                transaction.prefetch(keys)?;
                for key in keys {
                    if transaction.get_latest(key)?.is_some() {
                        return Ok(false);
                    }
                }
            }
        }
        Ok(true)
    }

    /// Adds the writes of scattered indexes to the write set, and returns the others, if any.
    fn buffer_scattered(&self, run: Run, count: usize) -> SqlResult<Option<Run>> {
        let firsts = (0..self.pairs_per_row).filter_map(|index| run.get(index * count));
        let transaction = &self.environment.transaction;
        let mut is_scattered: Vec<_> =
            firsts.map(|first| transaction.is_scattered(first.key)).collect();
        is_scattered.push(
            run.get(self.pairs_per_row * count)
                .is_some_and(|record| transaction.is_scattered(record.key)),
        );
        if !is_scattered.contains(&true) {
            return Ok(Some(run));
        }
        // The write set counts only its own slices of a run, but keeps the whole run in memory.
        let [scattered, others] = [true, false].map(|wanted| {
            let is_wanted =
                |at: &usize| is_scattered[(at / count).min(self.pairs_per_row)] == wanted;
            let writes = || (0..run.len()).filter(is_wanted).filter_map(|at| run.get(at));
            let bytes = writes().map(|write| write.key.len() + write.value.map_or(0, <[u8]>::len));
            let mut part = RunBuilder::with_capacity(writes().count(), bytes.sum());
            part.extend(writes());
            part.finish()
        });
        drop(run);
        self.buffer(&scattered, count, |index| is_scattered[index])?;
        Ok((!others.is_empty()).then_some(others))
    }

    /// Adds `run` to the write set. It has `count` writes for each index that `is_present` accepts.
    fn buffer(&self, run: &Run, count: usize, is_present: impl Fn(usize) -> bool) -> SqlResult<()> {
        // The records of large values count as a last index, of any length.
        let indexes = self.packer.table.unique_pairs().chain([false]).enumerate();
        let mut writes = run.iter();
        for (index, is_unique) in indexes.filter(|(index, _)| is_present(*index)) {
            let class = (index == 0 || is_unique).then_some(ConflictClass::Exclusive);
            let length = if index < self.pairs_per_row { count } else { usize::MAX };
            for write in writes.by_ref().take(length) {
                let (key, value) =
                    (run.share(write.key), write.value.map(|value| run.share(value)));
                self.environment.write(Write { key, value, class })?;
            }
        }
        Ok(())
    }

    /// Commits the run of the last batch, if that has not happened yet.
    pub fn commit(&mut self) -> SqlResult<()> {
        let Some(run) = self.ready.take() else { return Ok(()) };
        let request = self.environment.transaction.request_ahead(run);
        self.environment.commit_ahead(request, || Ok(()))
    }

    /// Returns a run with strictly ascending keys, which has one write for each line in the table
    /// and in each secondary index, and then the records of large values. Returns `None` if the lines
    /// need the general path.
    fn encode(&self, lines: &Arc<Lines>) -> SqlResult<Option<Run>> {
        let services = &self.environment.services;
        let (count, step) = (lines.count(), PIECE_LINES.get());
        let first_id = services.reserve_row_ids(count as u64);
        let (packer, lines) = (Arc::clone(&self.packer), Arc::clone(lines));
        let pack = move |piece: usize| {
            Ok(packer.pack(&lines, piece * step..count.min((piece + 1) * step), first_id))
        };
        let workers = if self.environment.helpers() == 0 { 0 } else { usize::MAX };
        let pieces = services.map_in_parallel(count.div_ceil(step), workers, pack)?;
        let Some(pieces) = pieces.into_iter().collect::<Option<Vec<Vec<Run>>>>() else {
            return Ok(None);
        };
        let bytes = pieces.iter().flatten().map(Run::size_bytes).sum();
        let mut all = RunBuilder::with_capacity(count * self.pairs_per_row, bytes);
        for index in 0..=self.pairs_per_row {
            let writes = || pieces.iter().flat_map(move |runs| runs[index].iter());
            if writes().is_sorted_by_key(|write| write.key) {
                writes().for_each(|write| all.push(write.key, write.value, None));
                continue;
            }
            let mut sorter = new_sorter(services);
            writes()
                .try_for_each(|write| sorter.push(write.key, write.value.unwrap_or_default()))?;
            let mut sorted = sorter.finish()?;
            while let Some((key, value)) = sorted.peek() {
                all.push(key, Some(value), None);
                sorted.advance()?;
            }
        }
        // A run with a duplicate key is not strictly ascending.
        Ok(Some(all.finish()).filter(Run::is_sorted))
    }
}
