//! Reads the rows that UPDATE or DELETE will change, and locks them in batches if writes take locks.

use bytes::Bytes;
use planner::plan::{EqualTo, LockWait, Operator, Plan, Scan};
use planner::walk::has_subplan;
use types::{Row, SqlResult};

use super::key_at;
use crate::context::Context;
use crate::locking::{self, Locked, Mode};
use crate::node::Node;

pub(super) struct TargetRows<'a> {
    plan: &'a Plan,
    node: Node,
    key_column: usize,
    mode: Mode,
    batch: std::vec::IntoIter<Row>,
}

impl<'a> TargetRows<'a> {
    pub fn new(plan: &'a Plan, key_column: usize, mode: Mode) -> TargetRows<'a> {
        TargetRows { plan, node: Node::new(plan), key_column, mode, batch: Vec::new().into_iter() }
    }

    /// The next row with its key.
    pub fn next(&mut self, context: &Context) -> SqlResult<Option<(Row, Bytes)>> {
        let mut is_outdated = false;
        loop {
            for row in self.batch.by_ref() {
                if let Some(key) = key_at(&row, self.key_column)? {
                    return Ok(Some((row, key)));
                }
            }
            let Some(mut rows) = self.node.next(self.plan, context)? else {
                return if is_outdated { Err(locking::outdated()) } else { Ok(None) };
            };
            is_outdated |= self.lock(&mut rows, context)? == Locked::Outdated;
            if !is_outdated {
                self.batch = rows.into_iter();
            }
        }
    }

    /// When a statement runs again, PostgreSQL's result is that of the rows which qualified both times. That also keeps a
    /// third run from being needed. It holds only if a row qualifies by its own values.
    fn lock(&self, rows: &mut Vec<Row>, context: &Context) -> SqlResult<Locked> {
        let Some(locks) = locking::for_writes(context.env()) else { return Ok(Locked::Current) };
        let keeps_candidates = context.statement().ctes.is_empty() && filters_one_table(self.plan);
        let mut keys = Vec::with_capacity(rows.len());
        for row in std::mem::take(rows) {
            if let Some(key) = key_at(&row, self.key_column)?
                && (!keeps_candidates || locks.is_candidate(&key))
            {
                keys.push(key);
                rows.push(row);
            }
        }
        locks.lock_rows(&keys, self.mode, LockWait::Block)
    }
}

fn filters_one_table(plan: &Plan) -> bool {
    match &plan.operator {
        Operator::Scan(scan) => {
            !scan.filter.as_ref().is_some_and(has_subplan) && !has_computed_range(scan)
        }
        Operator::Filter { input, condition, .. } => {
            !has_subplan(condition) && filters_one_table(input)
        }
        Operator::Project { input, .. } => filters_one_table(input),
        Operator::Append { inputs, .. } => inputs.iter().all(filters_one_table),
        _ => false,
    }
}

fn has_computed_range(scan: &Scan) -> bool {
    scan.ranges.iter().any(|range| {
        let equal = range.equal.iter().filter_map(|equal| match equal {
            EqualTo::Value(value) | EqualTo::AnyOf(value) => Some(value),
            EqualTo::IsNull => None,
        });
        let bounds = range.low.iter().chain(&range.high).map(|bound| &bound.value);
        equal.chain(bounds).chain(&range.row).any(has_subplan)
    })
}
