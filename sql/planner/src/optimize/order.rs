//! Which order satisfies which.

use crate::expression::{Expr, SortKey};
use crate::plan::{JoinKind, Operator, Plan, Scan, ScanColumn};
use crate::walk;

/// How many of the wanted keys the given order provides, from the first on. `constant` columns need no order, and where
/// NULLs come does not matter for those that are `never_null`.
pub fn provided(
    given: &[SortKey],
    wanted: &[SortKey],
    never_null: &dyn Fn(&Expr) -> bool,
    constant: &dyn Fn(&Expr) -> bool,
) -> usize {
    let mut given = given.iter();
    let mut count = 0;
    for want in wanted {
        if constant(&want.expression) {
            count += 1;
            continue;
        }
        match given.next() {
            Some(have)
                if walk::same(&have.expression, &want.expression)
                    && have.descending == want.descending
                    && (have.nulls_first == want.nulls_first || never_null(&want.expression)) =>
            {
                count += 1;
            }
            _ => return count,
        }
    }
    count
}

/// Whether the plan yields no NULL at this position. NOT NULL holds where a table is read; an outer join or a grouping
/// set above it adds NULLs.
pub fn never_null(plan: &Plan, position: usize) -> bool {
    limits::check();
    let of_column = |input: &Plan, value: Option<&Expr>| match value {
        Some(Expr::Column { index, .. }) => never_null(input, *index),
        _ => false,
    };
    let of_join = |kind: JoinKind, left: &Plan, right: &dyn Fn(usize) -> bool| match position
        .checked_sub(left.columns.len())
    {
        None => !matches!(kind, JoinKind::Right | JoinKind::Full) && never_null(left, position),
        Some(own) => matches!(kind, JoinKind::Inner | JoinKind::Right) && right(own),
    };
    match &plan.operator {
        Operator::Scan(scan) => never_scans_null(scan, position),
        Operator::Filter { input, .. }
        | Operator::Sort { input, .. }
        | Operator::TopN { input, .. }
        | Operator::Limit { input, .. }
        | Operator::Distinct { input }
        | Operator::DistinctOn { input, .. }
        | Operator::Materialize { input }
        | Operator::LockRows { input, .. }
        | Operator::Window { input, .. } => {
            position < input.columns.len() && never_null(input, position)
        }
        Operator::Project { input, expressions } => of_column(input, expressions.get(position)),
        Operator::Aggregate(node) => {
            node.sets.iter().all(|set| set.contains(&position))
                && of_column(&node.input, node.keys.get(position))
        }
        Operator::NestedLoop(join) => {
            of_join(join.kind, &join.left, &|own| never_null(&join.right, own))
        }
        Operator::HashJoin(join) => {
            of_join(join.kind, &join.left, &|own| never_null(&join.right, own))
        }
        Operator::MergeJoin(join) => {
            of_join(join.kind, &join.left, &|own| never_null(&join.right, own))
        }
        Operator::IndexJoin(join) => {
            of_join(join.kind, &join.left, &|own| never_scans_null(&join.scan, own))
        }
        Operator::Values { .. }
        | Operator::VirtualScan { .. }
        | Operator::ProjectSet { .. }
        | Operator::FunctionScan { .. }
        | Operator::SetOperation { .. }
        | Operator::Append { .. }
        | Operator::Recursive { .. }
        | Operator::WorkingTable { .. }
        | Operator::CteScan { .. }
        | Operator::Insert(_)
        | Operator::Update(_)
        | Operator::Delete(_)
        | Operator::Merge(_) => false,
    }
}

fn never_scans_null(scan: &Scan, position: usize) -> bool {
    matches!(scan.columns.get(position), Some(ScanColumn::Attribute(attribute))
        if scan.relation.columns[*attribute].not_null)
}
