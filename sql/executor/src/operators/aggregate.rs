//! GROUP BY, by hashing or over sorted rows, with grouping sets.
//!
//! The hash table holds as many groups as the memory budget allows. Once it is full, rows of new
//! groups are partitioned to disk by hash, while existing groups still accumulate. The table's
//! groups are returned first, and each partition is then aggregated separately. When memory use
//! reaches twice the budget, the groups spill the inputs that they have buffered for ORDER BY and
//! DISTINCT. The statement fails with 53200 only if the aggregate states themselves are too large,
//! as for a huge `array_agg`.

mod sorted_parts;

use std::sync::Arc;

use hashbrown::HashTable;
use planner::expression::{Aggregate, Expr};
use planner::plan::{AggregateNode, Plan};
use types::{Datum, Row, SqlError, SqlResult};

use self::sorted_parts::SortedParts;
use super::aggregate_call::AggregateCall;
use super::partial_aggregate::{PartialGroup, PartialProgram};
use super::pipeline::{Pipeline, scan_below};
use super::pushdown::Reduction;
use crate::batch::Batch;
use crate::context::{Context, internal};
use crate::evaluate::Scope;
use crate::inspect::expression_type;
use crate::keys::{BorrowedKeys, borrowed_keys, denormalize, hash_all, same};
use crate::lookahead;
use crate::memory::{Reservation, out_of_memory, row_bytes};
use crate::node::{BATCH_ROWS, BatchSize, Input, Node};
use crate::spill::{MAXIMUM_PARTITION_DEPTH, Partitions, SpillFile, SpillWriter};

pub struct AggregateState {
    input: Input,
    /// Whether the helper threads of a parallel scan below this node may partially aggregate the
    /// rows that they read.
    is_partial: bool,
    /// Set if the input is sorted, and other nodes may aggregate parts of it.
    parts: Option<Box<SortedParts>>,
    /// Whether only the first groups are wanted. Other nodes would aggregate far more rows than those have.
    stops_early: bool,
    groups: std::vec::IntoIter<Group>,
    reservation: Option<Reservation>,
    work: Vec<(SpillFile, u32)>,
    started: bool,
    /// The group that is being accumulated, if the input is sorted by the grouping keys.
    open: Option<Group>,
    size: BatchSize,
    any_row: bool,
    done: bool,
}

struct Group {
    set: usize,
    /// The hash of the grouping set and its keys.
    hash: u64,
    /// The values of the grouping keys, with NULL for the keys that are not in this group's
    /// grouping set.
    keys: Row,
    calls: Vec<AggregateCall>,
    /// Whether evaluating an aggregate failed for this group, and the error was recorded here
    /// instead of failing the statement. See [`AggregateNode::marks_failed_groups`].
    has_failed: bool,
}

/// The keys, grouping sets and aggregates of an aggregation.
#[derive(Clone, Copy)]
pub(super) struct Grouping<'a> {
    pub keys: &'a [Expr],
    /// The grouping sets. Each is a list of positions in `keys`.
    pub sets: &'a [Vec<usize>],
    pub aggregates: &'a [Aggregate],
    pub marks_failed_groups: bool,
}

impl<'a> Grouping<'a> {
    fn of(node: &'a AggregateNode) -> Grouping<'a> {
        Grouping {
            keys: &node.keys,
            sets: &node.sets,
            aggregates: &node.aggregates,
            marks_failed_groups: node.marks_failed_groups,
        }
    }

    /// Whether `error` should mark only its group as failed, instead of failing the statement. That
    /// requires `marks_failed_groups` to be set, and the error to be one that input values can
    /// cause: a data exception, a domain violation, an unknown name or an unsupported argument.
    /// Cancellation and lack of resources always fail the statement.
    pub(super) fn marks(&self, error: &SqlError) -> bool {
        self.marks_failed_groups
            && matches!(error.sqlstate().get(..2), Some("22" | "23" | "3F" | "42" | "0A"))
    }

    fn set(&self, set: usize) -> &'a [usize] {
        self.sets.get(set).map_or(&[][..], Vec::as_slice)
    }
}

impl Group {
    fn new(grouping: &Grouping<'_>, set: usize, hash: u64, keys: Row) -> Group {
        let calls = grouping.aggregates.iter().map(AggregateCall::new).collect();
        Group { set, hash, keys, calls, has_failed: false }
    }

    /// Creates a group without rows, whose keys are all NULL. An empty grouping set returns such a
    /// group even if the input has no rows.
    fn empty(grouping: &Grouping<'_>, set: usize) -> Group {
        let keys = vec![Datum::Null; grouping.keys.len()];
        Group::new(grouping, set, hash_of(set, &[], &BorrowedKeys::new()), keys)
    }

    fn size_bytes(&self) -> usize {
        row_bytes(&self.keys) + self.calls.iter().map(AggregateCall::size_bytes).sum::<usize>()
    }

    fn add(
        &mut self,
        grouping: &Grouping<'_>,
        row: &[Datum],
        scope: &Scope<'_>,
    ) -> SqlResult<usize> {
        let mut grown = 0;
        for (call, aggregate) in self.calls.iter_mut().zip(grouping.aggregates) {
            if self.has_failed {
                break;
            }
            match call.add(aggregate, row, scope) {
                Err(error) if grouping.marks(&error) => self.has_failed = true,
                added => grown += added?,
            }
        }
        Ok(grown)
    }

    fn merge(
        &mut self,
        grouping: &Grouping<'_>,
        states: &[Row],
        scope: &Scope<'_>,
    ) -> SqlResult<usize> {
        let mut grown = 0;
        for (call, state) in self.calls.iter_mut().zip(states) {
            if self.has_failed {
                break;
            }
            match call.merge(state, scope.session) {
                Err(error) if grouping.marks(&error) => self.has_failed = true,
                merged => grown += merged?,
            }
        }
        Ok(grown)
    }

    fn finish(mut self, node: &AggregateNode, context: &Context) -> SqlResult<Row> {
        let mut row: Row = self
            .keys
            .iter()
            .zip(&node.keys)
            .map(|(value, key)| denormalize(value, expression_type(key)))
            .collect();
        for (call, aggregate) in self.calls.iter_mut().zip(&node.aggregates) {
            if self.has_failed {
                break;
            }
            match call.finish(aggregate, &row, context) {
                Err(error) if Grouping::of(node).marks(&error) => self.has_failed = true,
                result => row.push(result?),
            }
        }
        if self.has_failed {
            row.truncate(node.keys.len());
            row.resize(node.keys.len() + node.aggregates.len(), Datum::Null);
        }
        if node.with_grouping_mask {
            let set = node.sets.get(self.set).map_or(&[][..], Vec::as_slice);
            row.push(Datum::Int4(grouping_mask(node.keys.len(), set)));
        }
        if node.marks_failed_groups {
            row.push(Datum::Bool(self.has_failed));
        }
        Ok(row)
    }
}

/// Moves buffered aggregate inputs from memory to one spill file, for all `groups`. An aggregate
/// buffers its inputs if it has ORDER BY or DISTINCT.
fn spill_groups(
    groups: &mut [Group],
    aggregates: &[Aggregate],
    context: &Context,
) -> SqlResult<()> {
    let (mut writer, mut runs) = (SpillWriter::create(context)?, Vec::new());
    for group in groups.iter_mut() {
        for (call, aggregate) in group.calls.iter_mut().zip(aggregates) {
            runs.push(call.spill(aggregate, &mut writer)?);
        }
    }
    let file = writer.finish()?;
    let calls = groups.iter_mut().flat_map(|group| &mut group.calls);
    calls.zip(runs).for_each(|(call, offsets)| call.add_run(&file, offsets));
    Ok(())
}

/// Prepares the groups for computing their results. If any group has spilled aggregate inputs to
/// disk, this spills all inputs that are still in memory too, because the final merge reads only
/// from disk.
fn complete_runs(
    groups: &mut [Group],
    aggregates: &[Aggregate],
    context: &Context,
) -> SqlResult<()> {
    match groups.iter().any(|group| group.calls.iter().any(AggregateCall::has_spilled)) {
        true => spill_groups(groups, aggregates, context),
        false => Ok(()),
    }
}

/// Adds `bytes` to the memory reservation. If the groups then use too much memory, spills the rows
/// that their aggregates have buffered for ORDER BY or DISTINCT.
fn grow(
    groups: &mut [Group],
    reservation: &mut Reservation,
    bytes: usize,
    grouping: &Grouping<'_>,
    context: &Context,
) -> SqlResult<()> {
    if bytes == 0 {
        return Ok(());
    }
    reservation.grow(bytes);
    let is_too_large = reservation.exceeds_hard_limit();
    if !is_too_large && !reservation.is_forced_to_spill() {
        return Ok(());
    }
    spill_groups(groups, grouping.aggregates, context)?;
    let (before, after) = (reservation.bytes(), groups.iter().map(Group::size_bytes).sum());
    reservation.clear();
    reservation.grow(after);
    // If spilling freed less than an eighth of the groups' memory, most of that memory holds
    // aggregate states, which cannot be spilled. The statement then fails.
    if is_too_large && after > before / 8 * 7 {
        Err(out_of_memory(reservation.budget()))
    } else {
        Ok(())
    }
}

/// Returns a mask with one bit per grouping key. The bit is 1 if the key is not in the grouping set
/// `set`. The first key has the highest bit.
fn grouping_mask(keys: usize, set: &[usize]) -> i32 {
    (0..keys).fold(0, |mask, key| (mask << 1) | i32::from(!set.contains(&key)))
}

/// The hash table of the groups that are being aggregated in memory.
struct Table {
    /// A hash table that finds a group by its keys. Each element is an index into `groups`.
    positions: HashTable<usize>,
    groups: Vec<Group>,
    /// The group of the previous row, which is tried before the hash table.
    last: usize,
    reservation: Reservation,
    overflow: Option<Partitions>,
    depth: u32,
}

impl Table {
    fn new(context: &Context, depth: u32) -> Table {
        Table {
            positions: HashTable::new(),
            groups: Vec::new(),
            last: 0,
            reservation: Reservation::new(context.memory()),
            overflow: None,
            depth,
        }
    }

    fn insert(&mut self, group: Group) {
        let groups = &self.groups;
        self.positions.insert_unique(group.hash, groups.len(), |&position| groups[position].hash);
        self.groups.push(group);
    }

    /// Returns the position of a group in `groups`.
    fn find(&self, set: usize, hash: u64, is_same_group: impl Fn(&Row) -> bool) -> Option<usize> {
        let groups = &self.groups;
        let position = self.positions.find(hash, |&position| {
            let group = &groups[position];
            group.hash == hash && group.set == set && is_same_group(&group.keys)
        });
        position.copied()
    }

    /// Whether a new group is kept in memory rather than partitioned to disk.
    fn has_room(&self) -> bool {
        let may_spill = self.depth < MAXIMUM_PARTITION_DEPTH && !self.groups.is_empty();
        !(may_spill && (self.overflow.is_some() || self.reservation.should_spill()))
    }

    fn overflow(&mut self) -> &mut Partitions {
        self.overflow.get_or_insert_with(|| Partitions::new(self.depth))
    }

    /// Adds a row to its group in every grouping set.
    fn add_row(
        &mut self,
        grouping: &Grouping<'_>,
        row: &[Datum],
        context: &Context,
    ) -> SqlResult<()> {
        let keys = borrowed_keys(grouping.keys, row, &context.scope())?;
        (0..grouping.sets.len())
            .rev()
            .try_for_each(|set| self.add(grouping, set, &keys, row, context))
    }

    /// Aggregates `row` into the group that has its `keys` in grouping set number `set`.
    fn add(
        &mut self,
        grouping: &Grouping<'_>,
        set: usize,
        keys: &BorrowedKeys<'_>,
        row: &[Datum],
        context: &Context,
    ) -> SqlResult<()> {
        let in_set = grouping.set(set);
        let same_keys = |of: &Row| in_set.iter().all(|&key| same(&of[key], &keys[key]));
        let last =
            self.groups.get(self.last).filter(|last| last.set == set && same_keys(&last.keys));
        let (position, hash) = match last {
            Some(last) => (Some(self.last), last.hash),
            None => {
                let hash = hash_of(set, in_set, keys);
                (self.find(set, hash, same_keys), hash)
            }
        };
        let scope = context.scope();
        if let Some(position) = position {
            self.last = position;
            let grown = self.groups[position].add(grouping, row, &scope)?;
            return grow(&mut self.groups, &mut self.reservation, grown, grouping, context);
        }
        if !self.has_room() {
            let mut tagged = row.to_vec();
            tagged.push(Datum::Int4(i32::try_from(set).unwrap_or(i32::MAX)));
            return self.overflow().append(context, hash, &tagged);
        }
        let mut group = Group::new(grouping, set, hash, keys_of_set(in_set, keys));
        let bytes = group.size_bytes() + 64;
        let grown = group.add(grouping, row, &scope)?;
        self.insert_grown(group, bytes + grown)
    }

    /// Merges into this hash table a group that a helper thread has partially aggregated.
    fn merge(
        &mut self,
        grouping: &Grouping<'_>,
        partial: PartialGroup,
        context: &Context,
    ) -> SqlResult<()> {
        let in_set = grouping.set(partial.set);
        let same_keys = |of: &Row| in_set.iter().all(|&key| same(&of[key], &partial.keys[key]));
        let scope = context.scope();
        if let Some(position) = self.find(partial.set, partial.hash, same_keys) {
            let grown = self.groups[position].merge(grouping, &partial.states, &scope)?;
            return grow(&mut self.groups, &mut self.reservation, grown, grouping, context);
        }
        if !self.has_room() {
            let (hash, set) = (partial.hash, i32::try_from(partial.set).unwrap_or(i32::MAX));
            let mut tagged = partial.into_row();
            tagged.push(Datum::Int4(-1 - set));
            return self.overflow().append(context, hash, &tagged);
        }
        let PartialGroup { set, hash, keys, states } = partial;
        let mut group = Group::new(grouping, set, hash, keys);
        let bytes = group.size_bytes() + 64;
        let grown = group.merge(grouping, &states, &scope)?;
        self.insert_grown(group, bytes + grown)
    }

    fn insert_grown(&mut self, group: Group, bytes: usize) -> SqlResult<()> {
        let may_spill = self.depth < MAXIMUM_PARTITION_DEPTH && !self.groups.is_empty();
        self.reservation.grow(bytes);
        if !may_spill && self.reservation.exceeds_hard_limit() {
            return Err(out_of_memory(self.reservation.budget()));
        }
        self.insert(group);
        Ok(())
    }
}

/// Hashes a grouping set's number and the values of its keys.
pub(super) fn hash_of(set: usize, in_set: &[usize], keys: &BorrowedKeys<'_>) -> u64 {
    let set = Datum::Int8(i64::try_from(set).unwrap_or(i64::MAX));
    hash_all(in_set.iter().map(|&key| &*keys[key]).chain([&set]))
}

/// Builds the key row of a group: one value per grouping key, with NULL for the keys that are not
/// in the grouping set `in_set`.
pub(super) fn keys_of_set(in_set: &[usize], keys: &BorrowedKeys<'_>) -> Row {
    let mut row = vec![Datum::Null; keys.len()];
    for &key in in_set {
        row[key] = Datum::clone(&keys[key]);
    }
    row
}

impl AggregateState {
    pub fn new(input: &Plan) -> AggregateState {
        AggregateState {
            input: Input::new(input),
            is_partial: false,
            parts: None,
            stops_early: false,
            groups: Vec::new().into_iter(),
            reservation: None,
            work: Vec::new(),
            started: false,
            open: None,
            size: BatchSize::default(),
            any_row: false,
            done: false,
        }
    }

    pub fn input(&mut self) -> &mut Node {
        &mut self.input.node
    }

    pub fn rescan(&mut self, node: &AggregateNode) {
        let AggregateState {
            input,
            is_partial,
            parts,
            stops_early,
            groups,
            reservation,
            work,
            started,
            open,
            size,
            any_row,
            done,
        } = self;
        input.rescan(&node.input, true);
        (*is_partial, *stops_early, *started, *any_row, *done) = Default::default();
        (*parts, *groups, *reservation, *work, *open, *size) = Default::default();
    }

    pub fn expect_rows(&mut self, input: &Plan, rows: usize) {
        self.size = BatchSize::expecting(rows);
        self.stops_early = rows < BATCH_ROWS.get();
        self.input.node.expect_rows(input, rows.saturating_add(1));
    }

    pub fn next(&mut self, node: &AggregateNode, context: &Context) -> SqlResult<Option<Batch>> {
        if !self.started {
            // Partial aggregation does not preserve the input order, so a sorted aggregation can
            // use it only if it has no grouping keys.
            self.is_partial = (!node.sorted || node.sets[0].is_empty())
                && PartialProgram::is_useful(node, context);
            let streams_groups = node.sorted && !node.sets[0].is_empty();
            if context.env().reads_remotely() && !(streams_groups && self.stops_early) {
                self.push_down(node, context)?;
            }
        }
        if let Some(mut parts) = self.parts.take() {
            self.started = true;
            let batch = self.next_of_parts(&mut parts, node, context);
            self.parts = Some(parts);
            return batch;
        }
        if (node.sorted || node.keys.is_empty()) && node.sets.len() == 1 && !self.is_partial {
            self.started = true;
            return self.next_sorted(node, context);
        }
        loop {
            let mut batch = Batch::new();
            for group in self.groups.by_ref().take(BATCH_ROWS.get()) {
                batch.push(group.finish(node, context)?);
            }
            if !batch.is_empty() {
                return Ok(Some(batch));
            }
            self.reservation = None;
            if !self.started {
                self.started = true;
                self.hash_input(node, context)?;
            } else if let Some((file, depth)) = self.work.pop() {
                self.hash_partition(node, &file, depth, context)?;
            } else {
                return Ok(None);
            }
        }
    }

    /// Lets the nodes that hold the rows aggregate them, or at least drop those that change nothing.
    fn push_down(&mut self, node: &AggregateNode, context: &Context) -> SqlResult<()> {
        let groups =
            scan_below(&node.input, context).and_then(|_| Reduction::groups(node, context));
        let has_groups = groups.is_some();
        let reduction = groups.or_else(|| Reduction::distinct(node, context));
        let (Some(reduction), Some(scan)) = (reduction, self.input.node.streamed_scan(&node.input))
        else {
            return Ok(());
        };
        scan.set_reduction(reduction);
        if has_groups && node.sorted && node.sets.len() == 1 && !node.sets[0].is_empty() {
            let pipeline = self.input.node.open_pipeline(&node.input, &mut Vec::new(), context)?;
            let pipeline = pipeline.ok_or_else(|| internal("a reduction has no pipeline"))?;
            self.parts = Some(Box::new(SortedParts::new(pipeline)));
        } else {
            self.is_partial |= has_groups;
        }
        Ok(())
    }

    fn hash_input(&mut self, node: &AggregateNode, context: &Context) -> SqlResult<()> {
        let grouping = Grouping::of(node);
        let mut table = Table::new(context, 0);
        // An empty grouping set produces one group even if there are no rows.
        for (set, keys) in node.sets.iter().enumerate() {
            if keys.is_empty() {
                table.insert(Group::empty(&grouping, set));
            }
        }
        let mut held = Vec::new();
        let pipeline = match self.is_partial {
            true => self.input.node.open_pipeline(&node.input, &mut held, context)?,
            false => None,
        };
        if let Some(pipeline) = pipeline {
            self.hash_pipeline(&mut table, pipeline, node, context)?;
        } else {
            while let Some(rows) = self.input.node.next(&node.input, context)? {
                lookahead::subqueries(lookahead::inputs_of(node), rows.iter(), context)?;
                for row in &rows {
                    table.add_row(&grouping, row, context)?;
                }
            }
        }
        drop(held);
        self.take_table(table, node, context)
    }

    /// Aggregates the input with the help of a parallel scan. `pipeline` holds the operators
    /// between that scan and this aggregation. The scan returns groups that its helper threads have
    /// partially aggregated, and rows that this thread must still process. Both arrive in the order
    /// of a serial scan.
    fn hash_pipeline(
        &mut self,
        table: &mut Table,
        pipeline: Pipeline,
        node: &AggregateNode,
        context: &Context,
    ) -> SqlResult<()> {
        let grouping = Grouping::of(node);
        let program = Arc::new(PartialProgram::new(node, pipeline, context)?);
        let input = &mut self.input.node;
        if let Some(scan) = input.streamed_scan(&node.input) {
            scan.set_partial_program(&program);
        }
        let scope = context.scope();
        let mut run = program.pipeline().run(&scope, u64::MAX);
        loop {
            let (groups, rows) = input.next_scanned(&node.input, context)?;
            for partial in groups {
                table.merge(&grouping, partial, context)?;
            }
            let Some(rows) = rows else { break };
            for row in &rows {
                run.push(row, &mut |row| table.add_row(&grouping, row, context).map(|()| true))?;
            }
        }
        run.finish();
        program.pipeline().report(context);
        Ok(())
    }

    fn hash_partition(
        &mut self,
        node: &AggregateNode,
        file: &SpillFile,
        depth: u32,
        context: &Context,
    ) -> SqlResult<()> {
        let grouping = Grouping::of(node);
        let mut table = Table::new(context, depth);
        let scope = context.scope();
        let mut reader = file.reader();
        let mut count = 0usize;
        while let Some(mut row) = reader.next_row()? {
            count += 1;
            if count.is_multiple_of(1024) {
                context.check_interrupts()?;
            }
            let Some(Datum::Int4(set)) = row.pop() else {
                return Err(internal("a spilled row has no grouping set"));
            };
            if set < 0 {
                let set = usize::try_from(-1 - set).unwrap_or(0);
                let partial = PartialGroup::from_row(row, set, &grouping);
                let partial = partial.ok_or_else(|| internal("a spilled group is incomplete"))?;
                table.merge(&grouping, partial, context)?;
                continue;
            }
            let keys = borrowed_keys(&node.keys, &row, &scope)?;
            table.add(&grouping, usize::try_from(set).unwrap_or(0), &keys, &row, context)?;
        }
        self.take_table(table, node, context)
    }

    fn take_table(
        &mut self,
        mut table: Table,
        node: &AggregateNode,
        context: &Context,
    ) -> SqlResult<()> {
        complete_runs(&mut table.groups, &node.aggregates, context)?;
        if let Some(overflow) = table.overflow {
            let depth = overflow.depth() + 1;
            self.work.extend(overflow.finish()?.into_iter().flatten().map(|file| (file, depth)));
        }
        self.groups = table.groups.into_iter();
        self.reservation = Some(table.reservation);
        Ok(())
    }

    fn next_sorted(&mut self, node: &AggregateNode, context: &Context) -> SqlResult<Option<Batch>> {
        let mut batch = Batch::new();
        let plain = node.sets[0].is_empty();
        let grouping = Grouping::of(node);
        let scope = context.scope();
        let size = self.size.take();
        while batch.has_room(size) && !self.done {
            if self.input.is_between_batches() {
                self.input.look_ahead(lookahead::inputs_of(node), &node.input, context)?;
            }
            let Some(row) = self.input.next_slice(&node.input, context)? else {
                self.done = true;
                if plain && !self.any_row {
                    self.open = Some(Group::empty(&grouping, 0));
                }
                complete_runs(self.open.as_mut_slice(), &node.aggregates, context)?;
                if let Some(group) = self.open.take() {
                    batch.push(group.finish(node, context)?);
                }
                break;
            };
            self.any_row = true;
            let keys = borrowed_keys(&node.keys, row, &scope)?;
            let continues_group = self.open.as_ref().is_some_and(|group| {
                node.sets[0].iter().all(|&key| same(&group.keys[key], &keys[key]))
            });
            if !continues_group {
                let keys = keys_of_set(&node.sets[0], &keys);
                complete_runs(self.open.as_mut_slice(), &node.aggregates, context)?;
                if let Some(group) = self.open.replace(Group::new(&grouping, 0, 0, keys)) {
                    batch.push(group.finish(node, context)?);
                }
                self.reservation = Some(Reservation::new(context.memory()));
            }
            if let Some(group) = &mut self.open {
                let grown = group.add(&grouping, row, &scope)?;
                if let Some(reservation) = &mut self.reservation {
                    grow(std::slice::from_mut(group), reservation, grown, &grouping, context)?;
                }
            }
        }
        Ok(if batch.is_empty() { None } else { Some(batch) })
    }
}
