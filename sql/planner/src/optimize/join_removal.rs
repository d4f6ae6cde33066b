//! Finds removable left joins: no column of the right side is needed, and each left row has at most
//! one match.

use catalog::{IndexKey, IndexState};

use super::physical::Need;
use super::selectivity::{Comparison, as_column, comparison};
use crate::expression::Expr;
use crate::families::Family;
use crate::logical::{ColumnId, Join, Logical};
use crate::plan::JoinKind;
use crate::{tree, walk};

pub fn is_removable(join: &mut Join, need: &Need) -> bool {
    if join.kind != JoinKind::Left || need.columns.iter().any(|id| join.right.makes(*id)) {
        return false;
    }
    let is_outside = |id: ColumnId| !join.right.makes(id);
    let equated: Vec<ColumnId> =
        join.on.iter().filter_map(|term| equated_column(term, &is_outside)).collect();
    is_unique(&join.right, equated)
        && !join.on.iter().any(walk::has_effects)
        && !tree::is_volatile(&mut join.right)
}

/// If the condition equates a column of a join input with a value from outside that input, returns
/// the column. The equality must be a built-in one whose operands are in the same type family.
fn equated_column(term: &Expr, is_outside: &dyn Fn(ColumnId) -> bool) -> Option<ColumnId> {
    let (left, Comparison::Equal, right) = comparison(term)? else { return None };
    Family::of_comparison(term)?;
    [(left, right), (right, left)].into_iter().find_map(|(own, other)| {
        as_column(own).filter(|id| !is_outside(*id) && walk::all_columns(other, is_outside))
    })
}

/// Whether no two rows of the node have the same non-NULL values in these columns.
fn is_unique(node: &Logical, mut columns: Vec<ColumnId>) -> bool {
    limits::check();
    match node {
        Logical::Table(table) => {
            let is_outside = |id: ColumnId| !node.makes(id);
            columns
                .extend(table.filter.iter().filter_map(|term| equated_column(term, &is_outside)));
            let is_known = |key: &catalog::IndexColumn| {
                matches!(key.key, IndexKey::Column(number)
                    if columns.contains(&(table.first + number as usize - 1)))
            };
            table.relation.indexes.iter().any(|index| {
                index.unique
                    && index.state == IndexState::Valid
                    && index.predicate.is_none()
                    && index.columns.iter().all(is_known)
            })
        }
        Logical::Aggregate(aggregation) => {
            let is_known = |(id, key): &(ColumnId, Expr)| {
                columns.contains(id) || walk::all_columns(key, &|_| false)
            };
            aggregation.sets.len() == 1 && aggregation.keys.iter().all(is_known)
        }
        Logical::Distinct { columns: all, .. } => all.iter().all(|id| columns.contains(id)),
        Logical::DistinctOn { keys, .. } => {
            keys.iter().all(|key| as_column(key).is_some_and(|id| columns.contains(&id)))
        }
        Logical::Filter { input, .. }
        | Logical::Barrier { input }
        | Logical::Project { input, .. }
        | Logical::Sort { input, .. } => is_unique(input, columns),
        // For any other node, uniqueness cannot be proven, so the join is not removed.
        _ => false,
    }
}
