//! Traversals of logical trees that also descend into the subqueries of their expressions.

use functions::Volatility;

use crate::expression::Expr;
use crate::intrinsics::reads_rows;
use crate::logical::{Bound, ColumnId, Columns, Logical, Subquery};
use crate::plan::{Effects, LockWait, Operator, SetCall};
use crate::walk;

type Subqueries = [Option<Subquery>];

/// The positions of an expression's subqueries in [`crate::logical::Columns::subqueries`].
pub fn subquery_ids(expr: &Expr, found: &mut Vec<usize>) {
    if let Expr::SubPlan(plan) = expr
        && let Operator::CteScan { id } = plan.plan.operator
    {
        found.push(id);
    }
    walk::children(expr, &mut |child| subquery_ids(child, found));
}

/// Visits a node and then, recursively, its subqueries and inputs. If `visit` changes the node, the
/// walk continues with the changed node's children.
pub fn each_node(
    node: &mut Logical,
    subqueries: &mut Subqueries,
    visit: &mut dyn FnMut(&mut Logical),
) {
    visit(node);
    node.expressions_mut(&mut |expr| each_node_in(expr, subqueries, visit));
    for input in node.inputs_mut() {
        each_node(input, subqueries, visit);
    }
}

fn each_node_in(expr: &Expr, subqueries: &mut Subqueries, visit: &mut dyn FnMut(&mut Logical)) {
    let mut ids = Vec::new();
    subquery_ids(expr, &mut ids);
    for id in ids {
        if let Some(mut subquery) = subqueries[id].take() {
            each_node(&mut subquery.input, subqueries, visit);
            subqueries[id] = Some(subquery);
        }
    }
}

/// Visits every node of a statement, including those in the subqueries of any clause.
pub fn each_statement_node(
    bound: &mut Bound,
    subqueries: &mut Subqueries,
    visit: &mut dyn FnMut(&mut Logical),
) {
    each_node(bound.input_mut(), subqueries, visit);
    for expr in bound.expressions() {
        each_node_in(expr, subqueries, visit);
    }
}

/// Collects every column that a tree's expressions use, whether or not the tree itself produces the
/// column.
pub fn used_columns(node: &mut Logical, found: &mut Vec<ColumnId>) {
    node.expressions_mut(&mut |expr| walk::columns(expr, &mut |id| found.push(id)));
    for input in node.inputs_mut() {
        used_columns(input, found);
    }
}

/// Whether the tree calls a volatile function or locks rows, so that the number of its evaluations
/// matters.
pub fn is_volatile(node: &mut Logical) -> bool {
    limits::check();
    is_volatile_node(node) || node.inputs_mut().into_iter().any(is_volatile)
}

/// Whether it may matter how many rows of the tree are read. Unlike [`is_volatile`], this includes the
/// WITH queries that the tree may read, if the statement has `effects`.
pub fn causes_effects(node: &mut Logical, effects: Effects) -> bool {
    fn may_read_cte(node: &mut Logical) -> bool {
        let mut found = matches!(node, Logical::Cte { .. });
        node.expressions_mut(&mut |expr| found = found || walk::has_subplan(expr));
        found || node.inputs_mut().into_iter().any(may_read_cte)
    }
    is_volatile(node) || effects.is_volatile && may_read_cte(node)
}

/// The effects of a whole statement, with its subqueries and WITH queries.
pub fn effects(root: &mut Bound, columns: &mut Columns, is_interleaved: bool) -> Effects {
    let mut found = Effects { is_interleaved, ..Effects::default() };
    let (mut has_lock, mut skips_rows, mut has_volatile_test) = (false, false, false);
    let top: &Logical = root.input_mut();
    let is_select_list = matches!(top, Logical::Project { items, .. }
        if !items.iter().any(|(_, value)| walk::has_subplan(value)));
    let output = is_select_list.then_some(std::ptr::from_ref(top));
    for bound in columns.ctes.iter_mut().map(|cte| &mut cte.bound).chain([root]) {
        each_statement_node(bound, &mut columns.subqueries, &mut |node| {
            let locks_rows = matches!(node, Logical::Lock { .. });
            // The nodes of subqueries are visited too, so one that only locks rows does not count.
            let reads_subquery =
                matches!(node, Logical::Function { calls, .. } if calls.iter().any(reads_rows));
            let calls = !locks_rows
                && !reads_subquery
                && is_volatile_by(node, walk::calls_volatile_function);
            found.calls_volatile |= calls;
            found.calls_volatile_below_output |= calls && output != Some(std::ptr::from_ref(node));
            has_lock |= locks_rows;
            has_volatile_test |= calls
                && matches!(node, Logical::Filter { .. } | Logical::Join(_) | Logical::Table(_));
            found.is_volatile |= found.calls_volatile || locks_rows;
            skips_rows |= matches!(node, Logical::Lock { tables, .. }
                if tables.iter().any(|table| table.3 == LockWait::SkipLocked));
        });
    }
    found.locks_at_fetch = is_interleaved && has_lock && (skips_rows || has_volatile_test);
    found
}

fn is_volatile_node(node: &mut Logical) -> bool {
    is_volatile_by(node, walk::has_effects)
}

/// Whether the node itself is volatile, or `test` accepts one of its expressions.
fn is_volatile_by(node: &mut Logical, test: fn(&Expr) -> bool) -> bool {
    let volatile = |call: &SetCall| call.function.volatility == Volatility::Volatile;
    let mut found = match &*node {
        Logical::Lock { .. } => true,
        Logical::Function { calls, .. } => calls.iter().any(volatile),
        Logical::ProjectSet { calls, .. } => calls.iter().any(|call| volatile(&call.1)),
        Logical::Values { .. }
        | Logical::Table(_)
        | Logical::Cte { .. }
        | Logical::WorkingTable { .. }
        | Logical::Join(_)
        | Logical::Filter { .. }
        | Logical::Barrier { .. }
        | Logical::Project { .. }
        | Logical::Aggregate(_)
        | Logical::Window { .. }
        | Logical::Distinct { .. }
        | Logical::DistinctOn { .. }
        | Logical::Sort { .. }
        | Logical::Limit(_)
        | Logical::SetOperation(_)
        | Logical::Recursive(_) => false,
    };
    node.expressions_mut(&mut |expr| found = found || test(expr));
    found
}
