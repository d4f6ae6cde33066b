//! Simplifies the joins whose duplicate rows make no difference: those below DISTINCT, EXISTS, IN, LIMIT 1, a set
//! operation without ALL, or aggregates such as `min` and `count(DISTINCT x)`.
//!
//! If no column of one side is read there, an outer join with that nullable side is omitted, and an
//! inner join needs only the first match. So does an outer join of which only the rows without a match
//! are kept.

use types::Datum;

use super::join_conditions::has_keys;
use super::join_order::{joined_rows, size};
use super::outer_joins::to_anti_join;
use super::physical::Planner;
use super::sublinks::uses_outer;
use crate::expression::{Aggregate, Expr};
use crate::logical::{ColumnId, Join, Logical};
use crate::plan::{JoinKind, SetKind};
use crate::{tree, walk};

/// A join by keys takes only the first match if it would otherwise return this many times the rows of
/// its inputs.
const GROWTH_MIN: f64 = 4.0;

/// Simplifies a tree, unless the statement has effects. The parent reads the columns `used`, and
/// `is_set` says that it ignores duplicates.
pub fn simplify(planner: &Planner<'_>, node: &mut Logical, used: &[ColumnId], is_set: bool) {
    if !planner.columns.effects.is_volatile && has_join(node) {
        simplify_below(planner, node, used.to_vec(), is_set);
    }
}

pub(super) fn has_join(node: &mut Logical) -> bool {
    matches!(node, Logical::Join(_)) || node.inputs_mut().into_iter().any(has_join)
}

fn simplify_below(
    planner: &Planner<'_>,
    node: &mut Logical,
    mut used: Vec<ColumnId>,
    mut is_set: bool,
) {
    if let Logical::Filter { input, conditions } = node
        && let Logical::Join(join) = &mut **input
        && to_anti_join(join, conditions)
    {
        let mut read = used.clone();
        conditions.iter().for_each(|term| walk::columns(term, &mut |id| read.push(id)));
        read.retain(|id| join.right.makes(*id));
        read.sort_unstable();
        read.dedup();
        let null = |id: ColumnId| {
            (id, Expr::Constant { value: Datum::Null, ty: planner.columns.facts[id].ty })
        };
        let joined = std::mem::replace(&mut **input, Logical::one_row());
        *node = joined
            .projected(read.into_iter().map(null).collect())
            .filtered(std::mem::take(conditions));
    }
    match node {
        Logical::Join(_) => return simplify_join(planner, node, used, is_set),
        Logical::Project { input, items } => {
            // An item that reads an omitted join input would look like an outer reference.
            items.retain(|item| used.contains(&item.0));
            items.iter().for_each(|item| walk::columns(&item.1, &mut |id| used.push(id)));
            return simplify_below(planner, input, used, is_set);
        }
        Logical::Aggregate(groups) => {
            let mut inputs = Vec::new();
            let calls = groups.aggregates.iter_mut().filter(|call| used.contains(&call.0));
            is_set = true;
            for (_, call) in calls {
                is_set &= ignores_duplicates(call);
                walk::aggregate_mut(call, &mut |expr| {
                    walk::columns(expr, &mut |id| inputs.push(id))
                });
            }
            groups.keys.iter().for_each(|key| walk::columns(&key.1, &mut |id| inputs.push(id)));
            return simplify_below(planner, &mut groups.input, inputs, is_set);
        }
        Logical::SetOperation(operation) => {
            is_set = !operation.all || is_set && operation.kind == SetKind::Union;
            for (input, columns) in &mut operation.inputs {
                simplify(planner, input, columns, is_set);
            }
            return;
        }
        Logical::Distinct { columns, .. } => (used, is_set) = (columns.clone(), true),
        Logical::DistinctOn { .. } => is_set = true,
        Logical::Filter { .. } | Logical::Barrier { .. } | Logical::Sort { .. } => {}
        Logical::Limit(limit) => is_set = limit.is_first_row(),
        Logical::ProjectSet { .. } | Logical::Window { .. } => is_set = false,
        Logical::Values { .. }
        | Logical::Table(_)
        | Logical::Function { .. }
        | Logical::Cte { .. }
        | Logical::WorkingTable { .. }
        | Logical::Recursive(_)
        | Logical::Lock { .. } => return,
    }
    node.expressions_mut(&mut |expr| walk::columns(expr, &mut |id| used.push(id)));
    if let Some(input) = node.inputs_mut().pop() {
        simplify_below(planner, input, used, is_set);
    }
}

fn simplify_join(planner: &Planner<'_>, node: &mut Logical, mut used: Vec<ColumnId>, is_set: bool) {
    let Logical::Join(join) = node else { return };
    let is_unread = |side: &Logical| is_set && !used.iter().any(|id| side.makes(*id));
    let (is_left_unread, is_right_unread) = (is_unread(&join.left), is_unread(&join.right));
    let sufficient = match join.kind {
        JoinKind::Left if is_right_unread => Some(&mut join.left),
        JoinKind::Right if is_left_unread => Some(&mut join.right),
        _ => None,
    };
    if let Some(side) = sufficient {
        *node = std::mem::replace(side, Logical::one_row());
        return simplify_below(planner, node, used, is_set);
    }
    // A join by keys normally stays, so that either side can be searched by the rows of the other.
    if join.kind == JoinKind::Inner
        && (is_left_unread || is_right_unread)
        && (!has_keys(&join.on, &join.left, &join.right) || multiplies_rows(planner, join))
        && !uses_outer(&mut join.right, &|id| join.left.makes(id))
    {
        if !is_right_unread {
            std::mem::swap(&mut join.left, &mut join.right);
        }
        join.kind = JoinKind::Semi;
    }
    join.on.iter().for_each(|term| walk::columns(term, &mut |id| used.push(id)));
    let only_filters =
        matches!(join.kind, JoinKind::Semi | JoinKind::Anti | JoinKind::NullAwareAnti);
    simplify(planner, &mut join.right, &used, is_set || only_filters);
    tree::used_columns(&mut join.right, &mut used);
    simplify_below(planner, &mut join.left, used, is_set);
}

fn multiplies_rows(planner: &Planner<'_>, join: &Join) -> bool {
    let (left, right) = (size(planner, &join.left).0, size(planner, &join.right).0);
    joined_rows(planner, join.kind, (&join.right, &join.on), (left, right))
        >= (left + right) * GROWTH_MIN
}

fn ignores_duplicates(call: &Aggregate) -> bool {
    call.function.oid < types::oid::FIRST_USER_OID
        && (call.distinct
            || matches!(&*call.function.name, "min" | "max" | "bool_and" | "bool_or" | "every"))
}
