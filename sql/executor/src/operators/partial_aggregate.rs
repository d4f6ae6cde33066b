//! Partial aggregation on the helper threads of a parallel scan.
//!
//! A batch of a thousand rows often has only a few groups. A helper thread aggregates the batch and
//! returns the partial states ([`functions::definition::Accumulator::state`]). The statement's
//! thread merges them into its own groups. Each aggregate's result must be independent of how the
//! rows are divided, so floating-point sums are excluded. Once a full batch has too many groups to
//! benefit, that batch and all later ones are returned as rows.
//!
//! Filters, projections and hash joins may lie between the scan and the aggregation. They form a
//! [`Pipeline`], through which the helper thread passes each row first. If all of them work on
//! simple columns, an `IntegerProgram` does the same work without decoding the rows.

use std::borrow::Cow;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use hashbrown::HashTable;
use planner::expression::{Aggregate, Expr};
use planner::plan::{AggregateNode, Operator};
use protocol::threshold::Threshold;
use types::{Datum, Row, SqlResult};

use super::aggregate::{Grouping, hash_of, keys_of_set};
use super::aggregate_call::AggregateCall;
use super::integer_aggregate::{IntegerGroups, IntegerProgram};
use super::pipeline::{Pipeline, scan_below};
use crate::context::Context;
use crate::environment::Environment;
use crate::evaluate::{Caches, InSet, Scope, constant_sets};
use crate::inspect::is_pushable;
use crate::keys::{FastMap, borrowed_keys, same};

/// The minimum estimated number of scanned rows for partial aggregation. Shorter scans start no
/// helper threads.
const ROWS_FROM: Threshold = Threshold::new(4096, 1..=16);
/// Partial aggregation is worthwhile only with at least this many rows per group.
const ROWS_PER_GROUP: usize = 3;
/// The maximum number of matching rows that the hash joins below a partial aggregation may visit
/// for one batch of scanned rows. This limits how long a helper thread keeps working after its scan
/// has been dropped.
const VISITS_MAX: Threshold = Threshold::new(1 << 20, 8..=512);

/// What the helper threads of a parallel scan need in order to aggregate the rows that they read:
/// the grouping keys, the aggregates, and the operators between the scan and the aggregation.
pub struct PartialProgram {
    pipeline: Pipeline,
    integers: Option<IntegerProgram>,
    keys: Vec<Expr>,
    sets: Vec<Vec<usize>>,
    aggregates: Vec<Aggregate>,
    marks_failed_groups: bool,
    env: Arc<dyn Environment>,
    parameters: Arc<[Datum]>,
    exec: Vec<Datum>,
    in_sets: FastMap<usize, Arc<InSet>>,
    caches: Arc<Caches>,
    /// Set when a full batch has too many groups, or when any batch has too many join matches.
    /// Later batches are then passed on unaggregated.
    is_disabled: AtomicBool,
}

/// The partial aggregate states of one group, computed from only some of the group's rows.
pub struct PartialGroup {
    pub set: usize,
    pub hash: u64,
    pub keys: Row,
    /// The partial state of each aggregate.
    pub states: Vec<Row>,
}

impl PartialProgram {
    /// Whether partial aggregation is possible and likely to help.
    pub fn is_useful(node: &AggregateNode, context: &Context) -> bool {
        let divides = |aggregate: &Aggregate| {
            let mut expressions = aggregate.arguments.iter().chain(&aggregate.filter);
            AggregateCall::new(aggregate).state().is_some() && expressions.all(is_pushable)
        };
        scan_below(&node.input, context)
            .is_some_and(|scan| scan.estimate.rows >= ROWS_FROM.get() as f64)
            && context.env().helpers() > 0
            && node.aggregates.iter().all(divides)
            && node.keys.iter().all(is_pushable)
    }

    pub fn new(
        node: &AggregateNode,
        pipeline: Pipeline,
        context: &Context,
    ) -> SqlResult<PartialProgram> {
        let mut integers = None;
        if let Some(Operator::Scan(scan)) =
            scan_below(&node.input, context).map(|scan| &scan.operator)
        {
            let codec = context.codec(&scan.relation)?;
            integers =
                IntegerProgram::new(node, &pipeline, &scan.columns, &codec, &context.scope());
        }
        let mut expressions = pipeline.expressions();
        expressions.extend(&node.keys);
        for aggregate in &node.aggregates {
            expressions.extend(aggregate.arguments.iter().chain(&aggregate.filter));
        }
        let in_sets = constant_sets(expressions);
        Ok(PartialProgram {
            pipeline,
            integers,
            keys: node.keys.clone(),
            sets: node.sets.clone(),
            aggregates: node.aggregates.clone(),
            marks_failed_groups: node.marks_failed_groups,
            env: Arc::clone(context.shared_env()),
            parameters: Arc::clone(context.parameters()),
            exec: context.exec_parameters.borrow().clone(),
            in_sets,
            caches: Arc::clone(&context.caches),
            is_disabled: AtomicBool::new(false),
        })
    }

    pub fn pipeline(&self) -> &Pipeline {
        &self.pipeline
    }

    pub fn is_enabled(&self) -> bool {
        !self.is_disabled.load(Ordering::Relaxed)
    }

    /// Starts a batch that is aggregated from stored rows. Returns `None` if the rows must be
    /// decoded and passed to [`PartialProgram::groups`].
    pub(super) fn start_integer_batch(&self) -> Option<IntegerGroups<'_>> {
        self.integers.as_ref().map(IntegerProgram::start)
    }

    /// Returns the groups of a batch of `rows` stored rows. If the batch `is_full` and has too few
    /// rows per group, later batches are not aggregated.
    pub(super) fn finish_integer_batch(
        &self,
        groups: IntegerGroups<'_>,
        rows: usize,
        is_full: bool,
    ) -> Vec<PartialGroup> {
        if is_full && groups.count() > rows / ROWS_PER_GROUP + 1 {
            self.is_disabled.store(true, Ordering::Relaxed);
        }
        groups.finish(&self.pipeline)
    }

    /// Aggregates one batch of scanned rows into partial groups. Returns `None` if the caller
    /// should pass the rows on unaggregated instead.
    ///
    /// A batch with too few rows per group disables partial aggregation for later batches, but only
    /// if `is_full` is set. `is_full` is false for the last batch of each part of the parallel
    /// scan, because that batch may be small.
    pub fn groups<'a>(
        &self,
        rows: impl ExactSizeIterator<Item = &'a [Datum]>,
        is_full: bool,
    ) -> SqlResult<Option<Vec<PartialGroup>>> {
        let scope = Scope::detached(&*self.env, &self.parameters, &self.exec)
            .with_sets(&self.in_sets, &self.caches);
        let mut batch = BatchGroups {
            grouping: Grouping {
                keys: &self.keys,
                sets: &self.sets,
                aggregates: &self.aggregates,
                marks_failed_groups: self.marks_failed_groups,
            },
            groups_max: rows.len() * self.sets.len() / ROWS_PER_GROUP + 1,
            positions: HashTable::new(),
            groups: Vec::new(),
            last: None,
            refusal: None,
        };
        let mut run = self.pipeline.run(&scope, VISITS_MAX.get() as u64);
        for row in rows {
            if !run.push(row, &mut |row| batch.add(row, &scope))? {
                let disables = match batch.refusal {
                    Some(Refusal::TooManyGroups) => is_full,
                    Some(Refusal::FailedGroup) => false,
                    // The hash joins have visited more than `VISITS_MAX` matching rows.
                    None => true,
                };
                if disables {
                    self.is_disabled.store(true, Ordering::Relaxed);
                }
                return Ok(None);
            }
        }
        let finish = |OpenGroup { set, hash, keys, calls }: OpenGroup| {
            let states = calls.iter().map(AggregateCall::state).collect::<Option<_>>()?;
            Some(PartialGroup { set, hash, keys, states })
        };
        let groups: Option<Vec<PartialGroup>> = batch.groups.into_iter().map(finish).collect();
        if groups.is_some() {
            run.finish();
        }
        Ok(groups)
    }
}

/// The groups of the batch that is being aggregated, in the order of their first rows.
struct BatchGroups<'a> {
    grouping: Grouping<'a>,
    groups_max: usize,
    positions: HashTable<usize>,
    groups: Vec<OpenGroup>,
    /// The group of the previous row. It is tried before the hash table, because adjacent rows
    /// often belong to the same group.
    last: Option<usize>,
    refusal: Option<Refusal>,
}

/// The reason why [`BatchGroups::add`] has refused a row.
#[derive(Clone, Copy)]
enum Refusal {
    TooManyGroups,
    /// The row raised an error that marks its group as failed.
    FailedGroup,
}

struct OpenGroup {
    set: usize,
    hash: u64,
    keys: Row,
    calls: Vec<AggregateCall>,
}

impl BatchGroups<'_> {
    /// Adds a row to its groups. Returns `false` if the batch must be passed on unaggregated.
    fn add(&mut self, row: &[Datum], scope: &Scope<'_>) -> SqlResult<bool> {
        let (grouping, groups) = (self.grouping, &mut self.groups);
        let keys = borrowed_keys(grouping.keys, row, scope)?;
        // Visit the grouping sets in the same order as a serial aggregation does.
        for (set, in_set) in grouping.sets.iter().enumerate().rev() {
            let is_same_group = |position: &usize| {
                let group = &groups[*position];
                group.set == set && in_set.iter().all(|&key| same(&group.keys[key], &keys[key]))
            };
            let (position, hash) = match self.last.filter(is_same_group) {
                Some(position) => (Some(position), groups[position].hash),
                None => {
                    let hash = hash_of(set, in_set, &keys);
                    (self.positions.find(hash, is_same_group).copied(), hash)
                }
            };
            let position = match position {
                Some(position) => position,
                None if groups.len() >= self.groups_max => {
                    self.refusal = Some(Refusal::TooManyGroups);
                    return Ok(false);
                }
                None => {
                    let position = groups.len();
                    self.positions.insert_unique(hash, position, |&position| groups[position].hash);
                    let calls = grouping.aggregates.iter().map(AggregateCall::new).collect();
                    groups.push(OpenGroup { set, hash, keys: keys_of_set(in_set, &keys), calls });
                    position
                }
            };
            self.last = Some(position);
            for (call, aggregate) in groups[position].calls.iter_mut().zip(grouping.aggregates) {
                match call.add(aggregate, row, scope) {
                    Ok(_) => {}
                    // This error must fail only the row's group, not the statement. Stop
                    // aggregating this batch on the helper thread. The statement's thread will
                    // aggregate the batch again, hit the same error, and mark the group as failed.
                    Err(error) if grouping.marks(&error) => {
                        self.refusal = Some(Refusal::FailedGroup);
                        return Ok(false);
                    }
                    Err(error) => return Err(error),
                }
            }
        }
        Ok(true)
    }
}

impl PartialGroup {
    /// Converts the group to one row for a spill file: first the group keys, then each aggregate's
    /// partial state preceded by its length.
    pub fn into_row(self) -> Row {
        let mut row = self.keys;
        for state in self.states {
            row.push(Datum::Int4(i32::try_from(state.len()).unwrap_or(i32::MAX)));
            row.extend(state);
        }
        row
    }

    /// The inverse of [`PartialGroup::into_row`].
    pub(super) fn from_row(row: Row, set: usize, grouping: &Grouping<'_>) -> Option<PartialGroup> {
        let mut values = row.into_iter();
        let keys: Row = values.by_ref().take(grouping.keys.len()).collect();
        let mut states = Vec::with_capacity(grouping.aggregates.len());
        for _ in grouping.aggregates {
            let Datum::Int4(length) = values.next()? else { return None };
            let length = usize::try_from(length).ok()?;
            let state: Row = values.by_ref().take(length).collect();
            if state.len() != length {
                return None;
            }
            states.push(state);
        }
        let hash = {
            let borrowed = keys.iter().map(Cow::Borrowed).collect();
            hash_of(set, grouping.sets.get(set)?, &borrowed)
        };
        Some(PartialGroup { set, hash, keys, states })
    }
}
