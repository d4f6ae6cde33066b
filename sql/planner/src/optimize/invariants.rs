//! Finds the parts of a repeated plan that give the same rows in every run.
//!
//! A plan is *repeated* if it is a correlated subquery, the right side of a nested loop with
//! parameters, or the recursive term of a WITH query. A part of it is *invariant* if it reads no
//! outer value, and may be computed once instead of in every run.

use functions::Volatility;

use super::Rule;
use super::join_order::free_columns;
use super::nearest::is_distance;
use super::physical::{Need, Planner};
use crate::expression::Expr;
use crate::logical::{Bound, ColumnId, Logical};
use crate::plan::{Plan, SetCall};
use crate::{tree, walk};

/// The number of rows for which a subquery is assumed to run, if its clause gives no estimate.
pub(super) const UNKNOWN_EVALUATIONS: f64 = 100.0;
/// A plan that costs less than this is as quick to run again as to look up among earlier results.
const MEMOIZED_FROM_COST: f64 = 0.05;

impl Planner<'_> {
    pub(super) fn is_repeated(&self) -> bool {
        self.runs > 1.0
    }

    /// Calls `plan` to plan a tree that runs about `times` times in each run of the current one.
    pub(super) fn repeating<T>(&mut self, times: f64, plan: impl FnOnce(&mut Self) -> T) -> T {
        let outer = self.runs;
        self.runs = (outer * times.max(1.0)).max(2.0);
        let planned = plan(self);
        self.runs = outer;
        planned
    }

    /// Whether the expression depends only on the columns that `is_own` accepts.
    pub(super) fn is_invariant(&self, expr: &Expr, is_own: &dyn Fn(ColumnId) -> bool) -> bool {
        walk::all_columns(expr, is_own) && !reads_outer_slot(expr) && self.is_deterministic(expr)
    }

    pub(super) fn is_invariant_tree(&self, node: &mut Logical) -> bool {
        let mut free = Vec::new();
        free_columns(node, &mut free);
        free.is_empty() && !reads_outer_state(node) && self.is_deterministic_tree(node)
    }

    /// As [`Planner::is_invariant_tree`], for a tree that is planned for `need`. A nearest-neighbor search
    /// in it would take its query vector from the wanted order.
    pub(super) fn is_invariant_input(&self, node: &mut Logical, need: &Need) -> bool {
        let mut distances = need.order.iter().filter(|key| is_distance(&key.expression));
        distances.all(|key| self.is_invariant(&key.expression, &|id| node.makes(id)))
            && self.is_invariant_tree(node)
    }

    /// Whether equal inputs give equal values throughout the statement. A stable function does not
    /// qualify if a setting may change meanwhile.
    pub(super) fn is_deterministic(&self, expr: &Expr) -> bool {
        !walk::has_effects(expr)
            && (walk::volatility(expr) == Volatility::Immutable || self.assume_fixed_settings())
    }

    /// Whether the tree has no effects, and gives the same rows for the same outer values.
    pub(super) fn is_deterministic_tree(&self, node: &mut Logical) -> bool {
        !tree::is_volatile(node) && (is_immutable(node) || self.assume_fixed_settings())
    }

    /// Whether the settings stay as they are. If so, records that the plan relies on it.
    fn assume_fixed_settings(&self) -> bool {
        self.assumes_fixed_settings.set(!self.settings_may_change);
        !self.settings_may_change
    }

    /// Whether the results of a deterministic plan are worth keeping for repeated outer values.
    pub(super) fn is_worth_memoizing(&self, plan: &Plan) -> bool {
        self.uses(Rule::MemoizeSubqueries) && plan.cost_without_match() >= MEMOIZED_FROM_COST
    }
}

/// Whether writing a row may fire a trigger, or calls a volatile function in a clause such as SET or
/// RETURNING.
pub(super) fn write_runs_volatile_code(bound: &Bound) -> bool {
    let target = match bound {
        Bound::Query { .. } => return false,
        Bound::Insert(insert) => &insert.target,
        Bound::Update(update) => &update.target,
        Bound::Delete(delete) => &delete.target,
        Bound::Merge(merge) => &merge.target,
    };
    // A partition may have triggers of its own.
    !target.relation.triggers.is_empty()
        || target.partitions.is_some()
        || bound.expressions().into_iter().any(walk::has_effects)
}

/// Whether the expression reads an execution parameter that it does not set itself.
fn reads_outer_slot(expr: &Expr) -> bool {
    let sets = |id: usize| {
        walk::any(expr, &|part| {
            matches!(part, Expr::Let { slot, .. } if *slot == id)
                || matches!(part, Expr::DomainCheck(check) if check.slot == id)
        })
    };
    walk::any(expr, &|part| matches!(part, Expr::ExecParameter { id, .. } if !sets(*id)))
}

fn reads_outer_state(node: &mut Logical) -> bool {
    let mut found = matches!(node, Logical::WorkingTable { .. });
    node.expressions_mut(&mut |expr| found = found || reads_outer_slot(expr));
    found || node.inputs_mut().into_iter().any(reads_outer_state)
}

/// Whether the tree calls only immutable functions, and reads no system catalog.
fn is_immutable(node: &mut Logical) -> bool {
    let is_mutable = |call: &SetCall| call.function.volatility != Volatility::Immutable;
    let mut found = matches!(&*node, Logical::Table(table) if table.relation.is_virtual())
        || matches!(&*node, Logical::Function { calls, .. } if calls.iter().any(is_mutable))
        || matches!(&*node, Logical::ProjectSet { calls, .. }
            if calls.iter().any(|call| is_mutable(&call.1)));
    node.expressions_mut(&mut |expr| {
        found = found || walk::volatility(expr) != Volatility::Immutable;
    });
    !found && node.inputs_mut().into_iter().all(is_immutable)
}
