//! Decides when a join that replaces a subquery must keep the order of its left rows.
//!
//! `SELECT array_agg(t) FROM unnest($1) t WHERE EXISTS (…)` has no join, and applications expect
//! the array in its order. SQL promises none, but the order must not change as a table grows. The rows
//! of a plain table have no order to keep, because the choice of an index changes it anyway.

use super::order::ascending;
use crate::expression::{Aggregate, SortKey};
use crate::logical::Logical;
use crate::plan::JoinKind;

/// Calls `rewrite` for each node, bottom-up. Like `is_order_visible` for the whole tree, its second
/// argument says whether the order of the node's rows can show in the result.
pub(super) fn rewrite_nodes(
    node: &mut Logical,
    is_order_visible: bool,
    rewrite: &mut dyn FnMut(&mut Logical, bool),
) {
    let of_inputs = match &*node {
        Logical::Sort { .. } => false,
        Logical::Aggregate(groups) => !groups.aggregates.iter().all(|call| ignores_order(&call.1)),
        Logical::Limit(_) | Logical::Window { .. } | Logical::DistinctOn { .. } => true,
        Logical::Values { .. }
        | Logical::Table(_)
        | Logical::Function { .. }
        | Logical::Cte { .. }
        | Logical::WorkingTable { .. }
        | Logical::Join(_)
        | Logical::Filter { .. }
        | Logical::Barrier { .. }
        | Logical::Project { .. }
        | Logical::ProjectSet { .. }
        | Logical::Distinct { .. }
        | Logical::SetOperation(_)
        | Logical::Recursive(_)
        | Logical::Lock { .. } => is_order_visible,
    };
    node.inputs_mut().into_iter().for_each(|input| rewrite_nodes(input, of_inputs, rewrite));
    rewrite(node, is_order_visible);
}

fn ignores_order(call: &Aggregate) -> bool {
    !call.order_by.is_empty()
        || call.function.oid < types::oid::FIRST_USER_OID
            && matches!(&*call.function.name, "count" | "sum" | "avg" | "min" | "max")
}

/// Where the order of a node's rows comes from.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum RowOrder {
    /// The rows are those of tables, in the order of an access path or a join.
    Arbitrary,
    /// An operator has arranged them, as UNION ALL or a grouping does. PostgreSQL keeps this order
    /// around a scalar subquery, but not around EXISTS or IN.
    Incidental,
    /// The query gives the order: by ORDER BY, or as that of a list or of a function's result.
    Written,
}

impl RowOrder {
    pub fn of(node: &Logical) -> RowOrder {
        limits::check();
        match node {
            Logical::Table(_) => RowOrder::Arbitrary,
            Logical::Values { rows, .. } if rows.len() <= 1 => RowOrder::Arbitrary,
            Logical::SetOperation(table) if table.partitions.is_some() => RowOrder::Arbitrary,
            Logical::SetOperation(operation) => (operation.inputs.iter())
                .fold(RowOrder::Incidental, |order, input| order.max(RowOrder::of(&input.0))),
            Logical::Aggregate(_) | Logical::Distinct { .. } => RowOrder::Incidental,
            Logical::Join(join) if join.keeps_order => RowOrder::of(&join.left),
            Logical::Join(join) if matches!(join.kind, JoinKind::Semi | JoinKind::Anti) => {
                RowOrder::of(&join.left)
            }
            Logical::Join(join) => {
                RowOrder::of(&join.left).max(RowOrder::of(&join.right)).min(RowOrder::Incidental)
            }
            Logical::Limit(limit) => RowOrder::of(&limit.input),
            Logical::Filter { input, .. }
            | Logical::Barrier { input }
            | Logical::Project { input, .. }
            | Logical::Lock { input, .. } => RowOrder::of(input),
            Logical::Values { .. }
            | Logical::Function { .. }
            | Logical::Cte { .. }
            | Logical::WorkingTable { .. }
            | Logical::ProjectSet { .. }
            | Logical::Window { .. }
            | Logical::DistinctOn { .. }
            | Logical::Sort { .. }
            | Logical::Recursive(_) => RowOrder::Written,
        }
    }
}

/// Whether the node's rows are sorted by an ORDER BY.
pub(super) fn is_sorted(node: &Logical) -> bool {
    limits::check();
    match node {
        Logical::Limit(limit) => is_sorted(&limit.input),
        Logical::Filter { input, .. }
        | Logical::Barrier { input }
        | Logical::Project { input, .. }
        | Logical::ProjectSet { input, .. }
        | Logical::Lock { input, .. } => is_sorted(input),
        other => matches!(other, Logical::Sort { .. } | Logical::DistinctOn { .. }),
    }
}

/// The keys by which a sort restores the order of the node's rows, if they are known.
pub(super) fn restoring_keys(node: &Logical) -> Option<Vec<SortKey>> {
    limits::check();
    match node {
        Logical::Sort { keys, .. } => Some(keys.clone()),
        Logical::Window { partition, order, .. } if !partition.is_empty() => {
            Some(partition.iter().cloned().map(ascending).chain(order.iter().cloned()).collect())
        }
        Logical::Join(join) if join.keeps_order => restoring_keys(&join.left),
        Logical::Filter { input, .. }
        | Logical::Barrier { input }
        | Logical::Project { input, .. }
        | Logical::DistinctOn { input, .. } => restoring_keys(input),
        // Without keys, the caller must keep the order in another way.
        _ => None,
    }
}
