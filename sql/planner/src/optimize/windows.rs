//! Plans window functions.

use types::{Datum, SqlResult, SqlType, oid};

use super::join_order::size;
use super::order::{ascending, grouping_order};
use super::physical::{Need, Physical, Planner};
use super::selectivity::{Comparison, as_column, comparison};
use crate::expression::{Expr, SortKey, WindowCall};
use crate::families::Family;
use crate::logical::{ColumnId, Limit, Logical};
use crate::lookahead::{integer, is_builtin, lookahead};
use crate::plan::Operator;
use crate::walk;

impl Planner<'_> {
    pub(super) fn window(
        &mut self,
        input: Logical,
        (partition, order): (Vec<Expr>, Vec<SortKey>),
        mut calls: Vec<(ColumnId, WindowCall)>,
        need: &Need,
    ) -> SqlResult<Physical> {
        calls.retain(|(id, call)| {
            need.has(*id) || call.arguments.iter().chain(&call.filter).any(walk::is_volatile)
        });
        if calls.is_empty() {
            return self.plan(input, need);
        }
        // Partitions may come in any order, so under a row goal they are sorted in the order that
        // the parent wants.
        let mut keys: Vec<SortKey> = match need.limit {
            Some(_) => {
                grouping_order(&partition, &need.order).0.into_iter().map(|(_, key)| key).collect()
            }
            None => partition.iter().cloned().map(ascending).collect(),
        };
        keys.extend(order.iter().cloned());
        let mut inner = need.unordered().with(keys.iter().map(|key| &key.expression));
        for (_, call) in &calls {
            let mut copy = call.clone();
            let mut used = Vec::new();
            walk::window_mut(&mut copy, &mut |expr| used.push(expr.clone()));
            inner = inner.with(&used);
        }
        inner.columns.retain(|id| calls.iter().all(|call| call.0 != *id));
        inner.order.clone_from(&keys);
        inner.limit = match lookahead(calls.iter().map(|(_, call)| call)) {
            Some(_) => need.goal_in(&keys),
            // Without a bounded lookahead, the last partition that is needed is read to its end.
            None => need.goal_in(&keys).map(|goal| {
                let rows = size(self, &input).0;
                goal + rows / self.estimator(rows).groups(partition.iter())
            }),
        };
        let input = self.plan(input, &inner)?;
        let input = self.sorted(input, &keys)?;
        let (mut partition, mut order) = (partition, order);
        for key in &mut partition {
            self.finish(key, &input.layout)?;
        }
        self.finish_keys(&mut order, &input.layout)?;
        let mut layout = input.layout.clone();
        let mut finished = Vec::with_capacity(calls.len());
        for (id, call) in &mut calls {
            let mut failure = Ok(());
            let layout_in = &input.layout;
            walk::window_mut(call, &mut |expr| {
                if failure.is_ok() {
                    failure = self.finish(expr, layout_in);
                }
            });
            failure?;
            layout.push(*id);
            finished.push(call.clone());
        }
        let mut estimate = input.plan.estimate;
        estimate.total_cost += estimate.rows * self.settings.cpu_row * finished.len() as f64;
        let kept = input.order.clone();
        let operator =
            Operator::Window { input: Box::new(input.plan), partition, order, calls: finished };
        Ok(self.physical(operator, layout, estimate, kept))
    }
}

/// Puts a limit on a window without partitions if one of the conditions above it bounds its `row_number()`.
pub fn limited_by_rank(window: Logical, conditions: &[Expr]) -> Logical {
    let Logical::Window { partition, calls, .. } = &window else { return window };
    let is_row_number = |operand: &Expr| {
        calls.iter().any(|(id, call)| {
            as_column(operand) == Some(*id)
                && is_builtin(call)
                && &*call.function.name == "row_number"
        })
    };
    let bound = |term: &Expr| {
        Family::of_comparison(term)?;
        let (left, kind, right) = comparison(term)?;
        let (kind, value) = match is_row_number(left) {
            true => (kind, right),
            false => is_row_number(right).then(|| (kind.swapped(), left))?,
        };
        matches!(kind, Comparison::Less | Comparison::LessOrEqual | Comparison::Equal)
            .then(|| integer(value))?
    };
    // A volatile condition is evaluated for every row.
    let applies = partition.is_empty() && !conditions.iter().any(walk::is_volatile);
    let Some(rows) = conditions.iter().filter_map(bound).min().filter(|_| applies) else {
        return window;
    };
    let limit = Expr::Constant { value: Datum::Int8(rows.max(0)), ty: SqlType::new(oid::INT8) };
    Logical::Limit(Box::new(Limit {
        input: window,
        limit: Some(limit),
        offset: None,
        with_ties: None,
    }))
}
