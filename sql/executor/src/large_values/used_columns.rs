//! The columns whose values a write without a plan reads. The large values of the others need not be
//! loaded. For a statement's own target, the planner decides this.

use std::collections::BTreeSet;

use planner::expression::Expr;
use planner::plan::{Target, TargetIndex};

/// The positions of columns in a table's rows.
pub type Columns = BTreeSet<usize>;

pub fn of_expressions<'a>(expressions: impl IntoIterator<Item = &'a Expr>) -> Columns {
    let mut columns = Columns::new();
    for expr in expressions {
        planner::walk::columns(expr, &mut |column| _ = columns.insert(column));
    }
    columns
}

/// The columns from which the entries of an index are made.
pub fn of_index(bound: &TargetIndex) -> Columns {
    let mut columns = of_expressions(bound.keys.iter().chain(&bound.predicate));
    columns.extend(bound.index.include.iter().map(|number| *number as usize - 1));
    columns
}

/// The columns that the deletion of a row reads, apart from triggers.
pub fn of_delete(target: &Target) -> Columns {
    let outgoing = target.outgoing.iter().flat_map(|key| &key.columns);
    let incoming = target.incoming.iter().flat_map(|key| &key.columns);
    target.indexes.iter().flat_map(of_index).chain(outgoing.chain(incoming).copied()).collect()
}

/// The columns that an update reads if the row keeps its key, apart from triggers.
pub fn of_update(target: &Target) -> Columns {
    let checks = target.checks.iter().map(|check| &check.condition);
    let bounds = target.bounds.iter().flat_map(|bound| &bound.key);
    let generated = target.generated.iter().map(|(_, expr)| expr);
    let mut columns = of_expressions(checks.chain(bounds).chain(generated));
    columns.extend(target.generated.iter().map(|(column, _)| *column));
    columns.extend(of_delete(target));
    columns
}
