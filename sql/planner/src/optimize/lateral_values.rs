//! Moves the values that a LATERAL subquery computes from the left row alone above its DISTINCT and its
//! LIMIT. They are the same in all rows of one run, so they make no difference to either. The rest of the
//! subquery may then be independent of the left row, and the join can test these values before it runs.

use super::failures::{never_fails, tree_may_fail};
use super::postpone::Items;
use super::push::{reads_one_column, substituted};
use super::simplify::first_row;
use super::sublinks::uses_any_of;
use crate::expression::Expr;
use crate::logical::{ColumnId, Join, Logical};
use crate::plan::JoinKind;
use crate::tree;

/// `fallible` has the columns whose values can make a condition in or above the join fail.
pub fn lift(join: &mut Join, fallible: &[ColumnId]) {
    let Join { kind: JoinKind::Inner | JoinKind::Left, left, right, .. } = join else { return };
    if hides_projection(right) && may_lift(right, fallible) {
        let lifted = take(right, &|id| left.makes(id));
        *right = std::mem::replace(right, Logical::one_row()).projected(lifted);
    }
}

/// Moves these values above an inner join, so that its subquery may depend on fewer tables.
pub fn lift_above_join(node: &mut Logical, fallible: &[ColumnId]) {
    let Logical::Join(join) = node else { return };
    let Join { kind: JoinKind::Inner, left, right, on } = &mut **join else { return };
    if matches!(right, Logical::Project { .. }) && may_lift(right, fallible) {
        let lifted = take(right, &|id| left.makes(id));
        if !lifted.is_empty() {
            *on = std::mem::take(on).into_iter().map(|term| substituted(term, &lifted)).collect();
            *node = std::mem::replace(node, Logical::one_row()).projected(lifted);
        }
    }
}

/// Afterwards, the subquery may run although no left row needs it, and a condition on a lifted value may be
/// tested for a left row without a match. Neither must raise an error.
fn may_lift(right: &mut Logical, fallible: &[ColumnId]) -> bool {
    !fallible.iter().any(|id| right.makes(*id))
        && !tree::is_volatile(right)
        && !tree_may_fail(right)
}

fn hides_projection(mut node: &Logical) -> bool {
    while let Logical::Project { input, .. } | Logical::Filter { input, .. } = node {
        node = input;
    }
    matches!(node, Logical::Distinct { .. } | Logical::Limit(_))
}

/// Removes the items that read only a left column from the projections at the top of the tree. They must
/// not fail, because they may then be computed for a left row without a match.
fn take(node: &mut Logical, is_left: &dyn Fn(ColumnId) -> bool) -> Items {
    limits::check();
    let mut taken = match node {
        Logical::Project { input, .. }
        | Logical::Filter { input, .. }
        | Logical::Sort { input, .. }
        | Logical::Distinct { input, .. } => take(input, is_left),
        Logical::Limit(limit) => take(&mut limit.input, is_left),
        // Leaving an item in place is always safe.
        _ => return Items::new(),
    };
    if !taken.is_empty() {
        node.expressions_mut(&mut |expr| *expr = substituted(expr.clone(), &taken));
    }
    if let Logical::Project { input, items } = node {
        let is_left_value = |(_, value): &mut (ColumnId, Expr)| {
            reads_one_column(value) && uses_any_of(value, is_left) && never_fails(value)
        };
        taken.extend(items.extract_if(.., is_left_value));
        if items.is_empty() {
            *node = std::mem::replace(&mut **input, Logical::one_row());
        }
    } else if let Logical::Distinct { input, columns } = node {
        taken.retain(|item| columns.contains(&item.0));
        columns.retain(|id| taken.iter().all(|item| item.0 != *id));
        if columns.is_empty() {
            *node = first_row(input);
        }
    }
    taken
}
