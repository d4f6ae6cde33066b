//! Hash joins of every kind.
//!
//! The right side is the build side. If its hash table exceeds the budget, both sides are
//! partitioned to disk by key hash, and each pair of partitions is joined separately. A partition
//! that is still too large is partitioned again by other bits of the hash.

mod matching;
mod table;

use std::collections::VecDeque;

use planner::plan::{HashJoin, HashJoinMode, JoinKind};
use planner::walk::has_subplan;
use protocol::threshold::Threshold;
use types::{Datum, Row, SqlResult};

use self::matching::{Matching, is_worth_remembering};
pub use self::table::Table;
use self::table::{Key, hash_of};
use crate::batch::{Batch, BatchReader};
use crate::context::{Context, internal};
use crate::evaluate::Scope;
use crate::inspect::is_pure;
use crate::keys::{borrowed_keys, hash_all};
use crate::memory::{Reservation, out_of_memory, row_bytes};
use crate::node::{BATCH_ROWS, BatchSize, Input, Node, is_data_error};
use crate::operators::key_filter::{JoinFilter, KEYS_MAX, KeyBloomFilter};
use crate::operators::pipeline::{self, Pipeline, ProbeOutput, Step};
use crate::spill::{MAXIMUM_PARTITION_DEPTH, Partitions, SpillFile, SpillReader};

/// If the right (build) side of a hash join is estimated to have more rows than this, the join
/// considers filtering that side by the keys of the left side.
const FILTER_BUILD_FROM_ROWS: Threshold = Threshold::new(20_000, 1..=16);
/// The maximum number of left rows that a hash join buffers in order to filter the right (build)
/// side by their keys.
const BUFFERED_MAX: Threshold = Threshold::new(1 << 16, 1..=16);
/// A right side of this estimated cost is also filtered, however few rows it returns.
const FILTER_BUILD_FROM_COST: f64 = 200.0;

pub struct HashJoinState {
    left: Input,
    /// Left rows that were read ahead, before the hash table was built, to compute a key filter for
    /// the right side.
    buffered: VecDeque<Row>,
    right: Input,
    table: Option<Table>,
    matching: Matching,
    phase: Phase,
    probe: Probe,
    work: Vec<PartitionPair>,
    /// Whether any right row has a NULL key. NOT IN needs this and `right_is_empty`, because its
    /// result depends on the entire right side.
    right_has_null: bool,
    right_is_empty: bool,
    pending: BatchReader,
    size: BatchSize,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    Build,
    Probe,
    Unmatched(usize),
    NextPartition,
    Done,
}

enum Probe {
    Input,
    File(SpillReader),
    Nothing,
}

/// A pair of spill files that has yet to be joined: the left rows and the right rows whose key
/// hashes fall into the same partition.
struct PartitionPair {
    left: Option<SpillFile>,
    right: Option<SpillReader>,
    depth: u32,
}

impl HashJoinState {
    pub fn new(join: &HashJoin) -> HashJoinState {
        HashJoinState {
            left: Input::new(&join.left),
            buffered: VecDeque::new(),
            right: Input::new(&join.right),
            table: None,
            matching: Matching::new(join),
            phase: Phase::Build,
            probe: Probe::Input,
            work: Vec::new(),
            right_has_null: false,
            right_is_empty: true,
            pending: BatchReader::default(),
            size: BatchSize::default(),
        }
    }

    pub fn expect_rows(&mut self, join: &HashJoin, rows: usize) {
        self.size = BatchSize::expecting(rows);
        self.left.node.expect_rows(&join.left, rows);
    }

    pub fn right(&mut self) -> &mut Node {
        &mut self.right.node
    }

    pub fn left(&mut self) -> &mut Node {
        &mut self.left.node
    }

    /// Builds the hash table, and converts this join to a stage of a `Pipeline`. Returns the
    /// pipeline for the left input, and the step that probes the table. Returns `None` if this join
    /// or one below it has spilled, has already buffered left rows or remembers its matches. The caller
    /// then continues with [`HashJoinState::next`].
    pub(crate) fn open_pipeline(
        &mut self,
        join: &HashJoin,
        held: &mut Vec<Reservation>,
        context: &Context,
    ) -> SqlResult<Option<(Pipeline, Step)>> {
        let Some(output) = ProbeOutput::of(join.kind).filter(|_| self.phase == Phase::Build) else {
            return Ok(None);
        };
        self.build(join, context)?;
        let remembers = self.table.as_ref().is_some_and(|table| is_worth_remembering(join, table));
        if self.phase != Phase::Probe || !self.buffered.is_empty() || remembers {
            return Ok(None);
        }
        let Some(below) = self.left.node.open_pipeline(&join.left, held, context)? else {
            return Ok(None);
        };
        let mut table = self.table.take().ok_or_else(|| internal("a hash table is missing"))?;
        // Move the hash table's memory reservation to `held`, which the statement's thread owns.
        // Helper threads share the table and may outlive the statement, and they must not delay the
        // release of the reservation.
        held.push(std::mem::replace(&mut table.reservation, Reservation::new(context.memory())));
        self.phase = Phase::Done;
        Ok(Some((below, Step::Probe(pipeline::Probe::new(join, output, table)))))
    }

    pub fn next(&mut self, join: &HashJoin, context: &Context) -> SqlResult<Option<Batch>> {
        loop {
            if let Some(batch) = self.pending.next_batch(BATCH_ROWS.get()) {
                return Ok(Some(batch));
            }
            match self.phase {
                // The right side cannot save any work on the left side of these joins.
                Phase::Build
                    if matches!(join.kind, JoinKind::Left | JoinKind::Anti)
                        && !context.statement().effects.is_volatile
                        && self.left.node.is_empty(&join.left, context)? =>
                {
                    self.phase = Phase::Done
                }
                Phase::Build => self.build(join, context)?,
                Phase::Probe => self.probe(join, context)?,
                Phase::Unmatched(from) => self.unmatched(join, from),
                Phase::NextPartition => self.next_partition(join, context)?,
                Phase::Done => return Ok(None),
            }
        }
    }

    /// Reads the next row of the left input into `row`. Returns `false` at the end.
    fn read_left(&mut self, row: &mut Row, join: &HashJoin, context: &Context) -> SqlResult<bool> {
        match self.buffered.pop_front() {
            Some(buffered) => {
                *row = buffered;
                Ok(true)
            }
            None => self.left.read_into(row, &join.left, context),
        }
    }

    /// Shrinks the hash table if the planner expects few left rows and many right rows. This
    /// function reads the left rows first, builds a Bloom filter of their join keys, and pushes
    /// that filter down into the right input.
    fn filter_build_side(&mut self, join: &HashJoin, context: &Context) -> SqlResult<()> {
        let (left_rows, right_rows) = (join.left.estimate.rows, join.right.estimate.rows);
        let drops_rights =
            matches!(join.kind, JoinKind::Inner | JoinKind::Left | JoinKind::Semi | JoinKind::Anti);
        let is_catalog = matches!(join.right.operator, planner::plan::Operator::VirtualScan { .. });
        let is_costly = join.right.estimate.total_cost
            > FILTER_BUILD_FROM_COST.max(join.left.estimate.total_cost * 4.0);
        let is_large = (right_rows > FILTER_BUILD_FROM_ROWS.get() as f64 || is_catalog)
            && left_rows * 4.0 < right_rows;
        if !drops_rights
            || !is_large && !is_costly
            || !JoinFilter::allows(&join.right_keys)
            || !join.left_keys.iter().all(is_pure)
        {
            return Ok(());
        }
        let scope = context.scope();
        let mut reservation = Reservation::new(context.memory());
        let mut hashes = Vec::new();
        while let Some(row) = self.left.next_row(&join.left, context)? {
            reservation.grow(row_bytes(&row));
            let hash = left_hash(join, &row, &scope);
            self.buffered.push_back(row);
            match hash {
                // Probing raises this error, unless the right side is empty.
                Err(error) if is_data_error(&error) => return Ok(()),
                hash => hashes.push(hash?),
            }
            if hashes.len() >= BUFFERED_MAX.get() || reservation.should_spill() {
                return Ok(());
            }
        }
        let keys = KeyBloomFilter::new(hashes.len(), hashes.into_iter());
        let filter = JoinFilter::new(keys, &join.right_keys, context);
        self.right.node.push_key_filter(&join.right, filter);
        Ok(())
    }

    fn build(&mut self, join: &HashJoin, context: &Context) -> SqlResult<()> {
        // The right side is not read if there is nothing to join, as long as finding that out is
        // cheap. A subquery in a right key must not run then, because it may fail.
        let (left, right) = (&mut self.left.node, &mut self.right.node);
        let (left_cost, right_cost) =
            (join.left.estimate.total_cost, join.right.estimate.total_cost);
        let has_no_rows = match join.kind {
            JoinKind::Right | JoinKind::Full => false,
            _ if join.right_keys.iter().any(has_subplan) => left.is_empty(&join.left, context)?,
            // An input of the right side may be cheaper to try than the left side. The error of a
            // user-defined function there could not be deferred.
            JoinKind::Inner | JoinKind::Semi
                if left_cost < right_cost
                    && context.statement().routines.is_empty()
                    && right.is_known_empty(&join.right, left_cost / 2.0, context)? =>
            {
                true
            }
            _ => left.is_known_empty(&join.left, right_cost, context)?,
        };
        if has_no_rows {
            self.phase = Phase::Done;
            return Ok(());
        }
        self.filter_build_side(join, context)?;
        let scope = context.scope();
        let mut table = Table::new(join, context);
        let mut partitions: Option<Partitions> = None;
        let (mut count, mut row) = (0usize, Row::new());
        while self.right.read_into(&mut row, &join.right, context)? {
            count += 1;
            self.right_is_empty = false;
            let key = table.key(borrowed_keys(&join.right_keys, &row, &scope)?);
            self.right_has_null |= key.is_none();
            let kept = key.is_some() || matches!(join.kind, JoinKind::Right | JoinKind::Full);
            if !kept {
                continue;
            }
            if let Some(partitions) = &mut partitions {
                partitions.append(context, partition_hash(key.as_ref(), count), &row)?;
                continue;
            }
            table.insert(key, &mut row)?;
            if table.reservation.should_spill() {
                partitions = Some(spill_table(&mut table, 0, context)?);
            }
        }
        let Some(rights) = partitions else {
            // Without right rows, only a join that returns unmatched left rows has a result.
            if table.entries.is_empty() && drops_unmatched_lefts(join) {
                self.phase = Phase::Done;
                return Ok(());
            }
            // If all right keys are NULL, no left row can match.
            if join.kind == JoinKind::Right
                && !table.entries.iter().any(|entry| entry.is_findable)
                && !context.statement().effects.is_volatile
            {
                (self.table, self.phase) = (Some(table), Phase::Unmatched(0));
                return Ok(());
            }
            if let Some(filter) = key_filter(join, &table, context) {
                self.left.node.push_key_filter(&join.left, filter);
            }
            self.table = Some(table);
            self.phase = Phase::Probe;
            return Ok(());
        };
        let mut lefts = Partitions::new(0);
        while self.read_left(&mut row, join, context)? {
            lefts.append(context, left_hash(join, &row, &scope)?, &row)?;
        }
        self.push_work(lefts, rights)?;
        self.phase = Phase::NextPartition;
        Ok(())
    }

    fn push_work(&mut self, lefts: Partitions, rights: Partitions) -> SqlResult<()> {
        let depth = rights.depth();
        for (left, right) in lefts.finish()?.into_iter().zip(rights.finish()?) {
            if left.is_some() || right.is_some() {
                self.work.push(PartitionPair {
                    left,
                    right: right.as_ref().map(SpillFile::reader),
                    depth,
                });
            }
        }
        Ok(())
    }

    fn next_partition(&mut self, join: &HashJoin, context: &Context) -> SqlResult<()> {
        (self.table, self.matching) = (None, Matching::new(join));
        let Some(work) = self.work.pop() else {
            self.phase = Phase::Done;
            return Ok(());
        };
        let scope = context.scope();
        let mut table = Table::new(join, context);
        let mut partitions: Option<Partitions> = None;
        let mut reader = work.right;
        let mut count = 0usize;
        while let Some(mut row) = reader.as_mut().map_or(Ok(None), SpillReader::next_row)? {
            count += 1;
            if count.is_multiple_of(1024) {
                context.check_interrupts()?;
            }
            let key = table.key(borrowed_keys(&join.right_keys, &row, &scope)?);
            if let Some(partitions) = &mut partitions {
                partitions.append(context, partition_hash(key.as_ref(), count), &row)?;
                continue;
            }
            table.insert(key, &mut row)?;
            if table.reservation.should_spill() {
                if work.depth + 1 >= MAXIMUM_PARTITION_DEPTH {
                    // The rows have been repartitioned the maximum number of times, and presumably
                    // all have the same key, so further partitioning would not separate them. Keep
                    // them in memory up to the hard memory limit.
                    if !table.reservation.exceeds_hard_limit() {
                        continue;
                    }
                    if !matches!(join.kind, JoinKind::Inner | JoinKind::Right) {
                        return Err(out_of_memory(table.reservation.budget()));
                    }
                    // No left row depends on all right rows, so the rest can be joined separately.
                    let left = work.left.clone();
                    self.work.push(PartitionPair { left, right: reader, depth: work.depth });
                    break;
                }
                partitions = Some(spill_table(&mut table, work.depth + 1, context)?);
            }
        }
        if let Some(rights) = partitions {
            let mut lefts = Partitions::new(work.depth + 1);
            let mut reader = work.left.as_ref().map(SpillFile::reader);
            while let Some(row) = reader.as_mut().map_or(Ok(None), SpillReader::next_row)? {
                lefts.append(context, left_hash(join, &row, &scope)?, &row)?;
            }
            return self.push_work(lefts, rights);
        }
        self.table = Some(table);
        self.probe = work.left.map_or(Probe::Nothing, |file| Probe::File(file.reader()));
        self.phase = Phase::Probe;
        Ok(())
    }

    fn after_probe(&mut self, join: &HashJoin) {
        self.phase = if matches!(join.kind, JoinKind::Right | JoinKind::Full) {
            Phase::Unmatched(0)
        } else {
            Phase::NextPartition
        };
    }

    /// Probes the table with left rows until they have given a batch, and stores it in `pending`.
    fn probe(&mut self, join: &HashJoin, context: &Context) -> SqlResult<()> {
        let scope = context.scope();
        let (mut output, mut left) = (Batch::new(), Row::new());
        let (mut probed, size) = (0usize, context.pace().batch_rows(self.size.take()));
        while output.has_room(size) {
            probed += 1;
            if probed.is_multiple_of(1024) {
                context.check_interrupts()?;
            }
            let has_row = match &mut self.probe {
                Probe::Input => self.read_left(&mut left, join, context)?,
                Probe::File(reader) => match reader.next_row()? {
                    Some(row) => {
                        left = row;
                        true
                    }
                    None => false,
                },
                Probe::Nothing => false,
            };
            if !has_row {
                self.after_probe(join);
                break;
            }
            if probed == 1 {
                let rows = size.min(1 + self.left.buffered().len());
                let width = match join.kind {
                    JoinKind::Semi | JoinKind::Anti | JoinKind::NullAwareAnti => left.len(),
                    _ => left.len() + join.right.columns.len(),
                };
                output.reserve(rows, width);
            }
            let Some(table) = &mut self.table else {
                break;
            };
            let (mut null, mut first) = (false, None);
            if !self.right_is_empty {
                let keys = borrowed_keys(&join.left_keys, &left, &scope)?;
                null = keys.iter().any(|value| value.is_null());
                first = table.find(&keys);
            }
            let matched = match first {
                Some(first) if !matches!(join.mode, HashJoinMode::Plain) => {
                    table.mark_matched(first);
                    true
                }
                Some(first) => {
                    self.matching.join(join, &mut left, first, table, context, &mut output)?
                }
                None => false,
            };
            match join.kind {
                JoinKind::Left | JoinKind::Full if !matched => {
                    left.resize_with(left.len() + join.right.columns.len(), Datum::default);
                    output.push_drained(&mut left);
                }
                JoinKind::Semi if matched => output.push_drained(&mut left),
                JoinKind::Anti if !matched => output.push_drained(&mut left),
                JoinKind::NullAwareAnti
                    if self.right_is_empty || !matched && !null && !self.right_has_null =>
                {
                    output.push_drained(&mut left);
                }
                _ => {}
            }
        }
        context.check_interrupts()?;
        self.pending = output.into_iter();
        Ok(())
    }

    /// Emits the right rows without a match, starting at position `from`. A right semi-join emits
    /// those with a match instead.
    fn unmatched(&mut self, join: &HashJoin, from: usize) {
        let Some(table) = &mut self.table else {
            self.phase = Phase::NextPartition;
            return;
        };
        let end = (from + BATCH_ROWS.get()).min(table.entries.len());
        let width = join.left.columns.len();
        let (mut output, nulls) = (Batch::new(), vec![Datum::Null; width]);
        for position in from..end {
            if table.entries[position].is_matched == matches!(join.mode, HashJoinMode::RightSemi) {
                output.push_pair(&nulls, table.row(position));
            }
        }
        self.phase =
            if end == table.entries.len() { Phase::NextPartition } else { Phase::Unmatched(end) };
        self.pending = output.into_iter();
    }
}

/// Moves the rows of the in-memory hash table to spill partitions on disk.
fn spill_table(table: &mut Table, depth: u32, context: &Context) -> SqlResult<Partitions> {
    let mut partitions = Partitions::new(depth);
    for (number, entry) in table.entries.iter().enumerate() {
        let hash = if entry.is_findable { entry.hash } else { partition_hash(None, number) };
        partitions.append(context, hash, table.row(number))?;
    }
    table.clear();
    Ok(partitions)
}

fn drops_unmatched_lefts(join: &HashJoin) -> bool {
    matches!(join.kind, JoinKind::Inner | JoinKind::Semi | JoinKind::Right)
}

/// Builds a Bloom filter of the right side's join keys, with which left rows can be rejected early.
/// This is possible only if the join drops unmatched left rows.
fn key_filter(join: &HashJoin, table: &Table, context: &Context) -> Option<JoinFilter> {
    if !drops_unmatched_lefts(join)
        || table.entries.len() > KEYS_MAX.get()
        || !JoinFilter::allows(&join.left_keys)
    {
        return None;
    }
    // Right rows with a NULL key enter the filter with the hash 0. That is harmless: at worst, a
    // left key with that hash passes as a false positive.
    let hashes = table.entries.iter().map(|entry| entry.hash);
    Some(JoinFilter::new(
        KeyBloomFilter::new(table.entries.len(), hashes),
        &join.left_keys,
        context,
    ))
}

fn left_hash(join: &HashJoin, row: &Row, scope: &Scope<'_>) -> SqlResult<u64> {
    Ok(hash_of(&borrowed_keys(&join.left_keys, row, scope)?))
}

/// The hash that selects a row's spill partition. A row with a NULL key (`None`) matches nothing,
/// so such rows are spread over the partitions by their `number`.
fn partition_hash(key: Option<&Key>, number: usize) -> u64 {
    key.map_or_else(|| hash_all([&Datum::Int8(number as i64)]), |(hash, _)| *hash)
}
