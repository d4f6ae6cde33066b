//! Finds removable outer joins: no column of the nullable side is needed, and each row of the other
//! side has at most one match.

use catalog::{IndexKey, IndexState};

use super::physical::Need;
use super::selectivity::{Comparison, as_column, comparison};
use crate::expression::Expr;
use crate::families::Family;
use crate::logical::{ColumnId, Join, Logical};
use crate::plan::{Effects, JoinKind};
use crate::{tree, walk};

/// Returns the input of the join that gives the same result alone, if there is one.
pub fn sufficient_side<'j>(
    join: &'j mut Join,
    need: &Need,
    effects: Effects,
) -> Option<&'j mut Logical> {
    let Join { kind, left, right, on, .. } = join;
    let (preserved, nullable) = match kind {
        JoinKind::Left => (left, right),
        JoinKind::Right => (right, left),
        JoinKind::Inner
        | JoinKind::Full
        | JoinKind::Semi
        | JoinKind::Anti
        | JoinKind::NullAwareAnti => return None,
    };
    let is_removable = !need.columns.iter().any(|id| nullable.makes(*id))
        && has_one_match(nullable, on)
        && !on.iter().any(walk::has_effects)
        && !tree::causes_effects(nullable, effects);
    is_removable.then_some(preserved)
}

/// Whether at most one row of a join's input `side` satisfies `on` for a row of the other input.
fn has_one_match(side: &Logical, on: &[Expr]) -> bool {
    let equated = on.iter().filter_map(|term| equated_column(term, &|id| !side.makes(id)));
    is_unique(side, equated.collect())
}

/// The columns that have one value in each run of a LATERAL subquery.
fn fixed_columns(node: &Logical) -> Vec<ColumnId> {
    fixed_within(node, &|_| true)
}

/// `is_outer` rejects the columns of the joins above `node`, which a nested LATERAL subquery may read.
fn fixed_within(node: &Logical, is_outer: &dyn Fn(ColumnId) -> bool) -> Vec<ColumnId> {
    limits::check();
    let is_outside = |id| is_outer(id) && !node.makes(id);
    let equated = |terms: &[Expr]| -> Vec<ColumnId> {
        terms.iter().filter_map(|term| equated_column(term, &is_outside)).collect()
    };
    match node {
        Logical::Table(table) => equated(&table.filter),
        Logical::Filter { input, conditions } => {
            [equated(conditions), fixed_within(input, is_outer)].concat()
        }
        Logical::Barrier { input } | Logical::Project { input, .. } => {
            fixed_within(input, is_outer)
        }
        Logical::Join(join) if !matches!(join.kind, JoinKind::Right | JoinKind::Full) => {
            let mut fixed = fixed_within(&join.left, &is_outside);
            if join.kind == JoinKind::Inner {
                fixed.extend(fixed_within(&join.right, &is_outside));
            }
            fixed
        }
        // Without fixed columns, the join is at worst not removed.
        _ => Vec::new(),
    }
}

/// If the condition equates a column of a join input with a value from outside that input, returns
/// the column. The equality must be a built-in one whose operands are in the same type family.
fn equated_column(term: &Expr, is_outside: &dyn Fn(ColumnId) -> bool) -> Option<ColumnId> {
    let (left, Comparison::Equal, right) = comparison(term)? else { return None };
    Family::of_comparison(term).filter(|_| !walk::is_volatile(term))?;
    [(left, right), (right, left)].into_iter().find_map(|(own, other)| {
        as_column(own).filter(|id| !is_outside(*id) && walk::all_columns(other, is_outside))
    })
}

/// Whether no two rows of the node have the same non-NULL values in these columns.
fn is_unique(node: &Logical, mut columns: Vec<ColumnId>) -> bool {
    limits::check();
    match node {
        Logical::Table(table) => {
            columns.extend(fixed_columns(node));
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
            let fixed = fixed_columns(&aggregation.input);
            let is_known = |(id, key): &(ColumnId, Expr)| {
                columns.contains(id)
                    || walk::all_columns(key, &|_| false)
                    || as_column(key).is_some_and(|id| fixed.contains(&id))
            };
            aggregation.sets.len() == 1 && aggregation.keys.iter().all(is_known)
        }
        Logical::Distinct { input, columns: all } => {
            columns.extend(fixed_columns(input));
            all.iter().all(|id| columns.contains(id))
        }
        Logical::Limit(limit) => limit.is_first_row(),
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
