//! Partial aggregation on the helper threads of a parallel scan.
//!
//! A batch of a thousand rows often has only a few groups. The helper aggregates the batch and
//! returns the partial states ([`functions::definition::Accumulator::state`]), which the statement
//! merges into its own groups. This requires aggregates whose result does not depend on how the
//! rows are divided, which excludes floating-point sums. Once a batch has too many groups to
//! benefit, it and all later batches are returned as rows.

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
use crate::context::Context;
use crate::environment::Environment;
use crate::evaluate::Scope;
use crate::inspect::is_pushable;
use crate::keys::{borrowed_keys, same};

/// The minimum estimated number of input rows for partial aggregation. Shorter scans start no
/// helper threads.
const ROWS_FROM: Threshold = Threshold::new(4096, 1..=16);
/// Partial aggregation is worthwhile only with at least this many rows per group.
const ROWS_PER_GROUP: usize = 3;

/// The description of an aggregation, as the helper threads of a parallel scan need it to aggregate
/// their own batches.
pub struct PartialProgram {
    keys: Vec<Expr>,
    sets: Vec<Vec<usize>>,
    aggregates: Vec<Aggregate>,
    marks_failed_groups: bool,
    env: Arc<dyn Environment>,
    parameters: Arc<[Datum]>,
    exec: Vec<Datum>,
    /// Set once a batch had too many groups for partial aggregation to pay off. Later batches are
    /// then passed on unaggregated.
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
    /// Prepares the partial aggregation that the helper threads of a parallel scan would run for
    /// `node`. Returns `None` if partial aggregation is impossible or unlikely to help.
    pub fn of(node: &AggregateNode, context: &Context) -> Option<Arc<PartialProgram>> {
        let is_scan = matches!(&node.input.operator, Operator::Scan(scan) if scan.limit.is_none());
        if !is_scan
            || node.input.estimate.rows < ROWS_FROM.get() as f64
            || context.env().helpers() == 0
        {
            return None;
        }
        let divides = |aggregate: &Aggregate| {
            let expressions = aggregate.arguments.iter().chain(&aggregate.filter);
            AggregateCall::new(aggregate).state().is_some()
                && expressions.into_iter().all(is_pushable)
        };
        if !node.aggregates.iter().all(divides) || !node.keys.iter().all(is_pushable) {
            return None;
        }
        Some(Arc::new(PartialProgram {
            keys: node.keys.clone(),
            sets: node.sets.clone(),
            aggregates: node.aggregates.clone(),
            marks_failed_groups: node.marks_failed_groups,
            env: Arc::clone(context.shared_env()),
            parameters: Arc::clone(context.parameters()),
            exec: context.exec_parameters.borrow().clone(),
            is_disabled: AtomicBool::new(false),
        }))
    }

    /// Aggregates one batch into partial groups. Returns `None` if the caller should pass the rows
    /// on unaggregated instead.
    pub fn groups(&self, rows: &[Row]) -> SqlResult<Option<Vec<PartialGroup>>> {
        if self.is_disabled.load(Ordering::Relaxed) || rows.is_empty() {
            return Ok(None);
        }
        let grouping = Grouping {
            keys: &self.keys,
            sets: &self.sets,
            aggregates: &self.aggregates,
            marks_failed_groups: self.marks_failed_groups,
        };
        let groups_max = rows.len() * self.sets.len() / ROWS_PER_GROUP + 1;
        let scope = Scope::detached(&*self.env, &self.parameters, &self.exec);
        let mut positions: HashTable<usize> = HashTable::new();
        let mut groups: Vec<(usize, u64, Row, Vec<AggregateCall>)> = Vec::new();
        let mut last = None;
        for row in rows {
            let keys = borrowed_keys(grouping.keys, row, &scope)?;
            for (set, in_set) in grouping.sets.iter().enumerate() {
                let is_same_group = |position: &usize| {
                    let group = &groups[*position];
                    group.0 == set && in_set.iter().all(|&key| same(&group.2[key], &keys[key]))
                };
                // Try the previous row's group before the hash table, because adjacent rows often
                // belong to the same group.
                let (position, hash) = match last.filter(is_same_group) {
                    Some(position) => (Some(position), groups[position].1),
                    None => {
                        let hash = hash_of(set, in_set, &keys);
                        (positions.find(hash, is_same_group).copied(), hash)
                    }
                };
                let position = match position {
                    Some(position) => position,
                    None if groups.len() >= groups_max => {
                        self.is_disabled.store(true, Ordering::Relaxed);
                        return Ok(None);
                    }
                    None => {
                        let position = groups.len();
                        positions.insert_unique(hash, position, |&position| groups[position].1);
                        let calls = grouping.aggregates.iter().map(AggregateCall::new).collect();
                        groups.push((set, hash, keys_of_set(in_set, &keys), calls));
                        position
                    }
                };
                last = Some(position);
                for (call, aggregate) in groups[position].3.iter_mut().zip(grouping.aggregates) {
                    match call.add(aggregate, row, &scope) {
                        Ok(_) => {}
                        // An aggregate failed on this batch, so give up partial aggregation and
                        // pass the rows on unaggregated. The statement's thread then hits the same
                        // error, and records it for the row's group instead of failing the
                        // statement.
                        Err(error) if grouping.marks(&error) => return Ok(None),
                        Err(error) => return Err(error),
                    }
                }
            }
        }
        let finish = |(set, hash, keys, calls): (usize, u64, Row, Vec<AggregateCall>)| {
            let states = calls.iter().map(AggregateCall::state).collect::<Option<_>>()?;
            Some(PartialGroup { set, hash, keys, states })
        };
        Ok(groups.into_iter().map(finish).collect())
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
