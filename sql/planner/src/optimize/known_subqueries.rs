//! Replaces a subquery with a constant if a constant condition rejects all of its rows.

use types::Datum;

use super::fold::truth;
use crate::expression::{ExecParameter, Expr, SubPlan, SubPlanKind};
use crate::logical::Logical;
use crate::plan::{Effects, JoinKind, SetKind};
use crate::walk;

/// The value of the use `plan` of the folded subquery `input`, if it is known. `effects` are those of
/// the statement, because the subquery may read a volatile WITH query.
pub(super) fn known_value(plan: &SubPlan, input: &Logical, effects: Effects) -> Option<Expr> {
    if plan.is_volatile || effects.is_volatile || !has_no_rows(input) {
        return None;
    }
    let value = match plan.kind {
        SubPlanKind::Exists => Datum::Bool(false),
        SubPlanKind::Quantified { all, .. } => Datum::Bool(all),
        SubPlanKind::Scalar => Datum::Null,
        SubPlanKind::Array { .. } | SubPlanKind::Rows => return None,
    };
    Some(Expr::Constant { value, ty: plan.ty })
}

/// Drops the outer values that a folded subquery does not read, which may leave it uncorrelated.
pub(super) fn drop_unread_parameters(plan: &mut SubPlan, input: &mut Logical) {
    fn reads(node: &mut Logical, slot: ExecParameter) -> bool {
        let is_slot = |part: &Expr| matches!(part, Expr::ExecParameter { id, .. } if *id == slot);
        let mut found = false;
        node.expressions_mut(&mut |expr| found = found || walk::any(expr, &is_slot));
        found || node.inputs_mut().into_iter().any(|input| reads(input, slot))
    }
    if !plan.is_volatile {
        plan.parameters.retain(|(slot, value)| !is_plain(value) || reads(input, *slot));
    }
}

fn is_plain(value: &Expr) -> bool {
    matches!(value, Expr::Column { .. } | Expr::ExecParameter { .. })
}

pub(super) fn never_holds(terms: &[Expr]) -> bool {
    terms.iter().any(|term| matches!(truth(term), Some(Some(false) | None)))
}

/// Whether a constant condition rejects all rows of the tree.
pub(super) fn has_no_rows(node: &Logical) -> bool {
    limits::check();
    match node {
        Logical::Filter { input, conditions } => never_holds(conditions) || has_no_rows(input),
        Logical::Barrier { input }
        | Logical::Project { input, .. }
        | Logical::ProjectSet { input, .. }
        | Logical::Window { input, .. }
        | Logical::Distinct { input, .. }
        | Logical::DistinctOn { input, .. }
        | Logical::Sort { input, .. } => has_no_rows(input),
        Logical::Aggregate(groups) => {
            groups.sets.iter().all(|set| !set.is_empty()) && has_no_rows(&groups.input)
        }
        Logical::Join(join) => match join.kind {
            JoinKind::Inner | JoinKind::Semi => {
                never_holds(&join.on) || has_no_rows(&join.left) || has_no_rows(&join.right)
            }
            JoinKind::Left | JoinKind::Anti | JoinKind::NullAwareAnti => has_no_rows(&join.left),
            JoinKind::Right => has_no_rows(&join.right),
            JoinKind::Full => has_no_rows(&join.left) && has_no_rows(&join.right),
        },
        Logical::SetOperation(operation) => {
            operation.kind == SetKind::Union
                && operation.inputs.iter().all(|input| has_no_rows(&input.0))
        }
        // A negative LIMIT is an error even without rows.
        Logical::Limit(_)
        | Logical::Values { .. }
        | Logical::Table(_)
        | Logical::Function { .. }
        | Logical::Cte { .. }
        | Logical::WorkingTable { .. }
        | Logical::Recursive(_)
        | Logical::Lock { .. } => false,
    }
}
