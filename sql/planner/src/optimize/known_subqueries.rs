//! Simplifies a subquery whose result is known without reading all of its rows: one that has no
//! rows, one under ANY or ALL that returns the same value in every row, and one that the outer values
//! only switch on or off.

use std::collections::BTreeSet;

use types::Datum;

use super::failures::{
    may_fail_for_moderate_values, may_fail_in_practice, never_fails, never_fails_in_practice,
    never_fails_outside_subqueries,
};
use super::fold::{boolean, equality, truth};
use super::push::{substituted, take_gates};
use super::sublinks::uses_any_of;
use crate::expression::{ExecParameter, Expr, SubPlan, SubPlanKind};
use crate::logical::{Columns, Logical, Subquery};
use crate::plan::{JoinKind, SetKind};
use crate::walk;

/// Simplifies the use `plan` of a subquery whose constants have been folded. Returns an expression
/// to use in its place, if there is a cheaper one.
pub(super) fn simplify(
    plan: &mut SubPlan,
    subquery: &mut Subquery,
    columns: &mut Columns,
) -> Option<Expr> {
    drop_unread_parameters(plan, &mut subquery.input);
    // The effects may be those of a WITH query that the subquery reads.
    if plan.is_volatile || columns.effects.is_volatile {
        return None;
    }
    if !has_no_rows(&subquery.input) {
        if !plan.parameters.is_empty() {
            clear_empty_branches(&mut subquery.input, columns);
            drop_unread_parameters(plan, &mut subquery.input);
        }
        return as_existence_test(plan, subquery, columns)
            .or_else(|| without_gates(plan, subquery, columns));
    }
    let value = match plan.kind {
        SubPlanKind::Exists => Datum::Bool(false),
        SubPlanKind::Quantified { all, .. } => Datum::Bool(all),
        SubPlanKind::Scalar => Datum::Null,
        SubPlanKind::Array { .. } => return None,
    };
    Some(Expr::Constant { value, ty: plan.ty })
}

/// Replaces the inputs of set operations that have no rows, which may be all that reads outer values.
fn clear_empty_branches(node: &mut Logical, columns: &Columns) {
    limits::check();
    if let Logical::SetOperation(operation) = node {
        for (input, own) in &mut operation.inputs {
            // A column of a LATERAL join's left side must keep its value.
            if !has_no_rows(input) || !own.iter().all(|id| input.makes(*id)) {
                continue;
            }
            let null =
                |id: usize| (id, Expr::Constant { value: Datum::Null, ty: columns.facts[id].ty });
            let nulls =
                own.iter().copied().collect::<BTreeSet<_>>().into_iter().map(null).collect();
            *input = Logical::one_row().filtered(vec![boolean(Some(false))]).projected(nulls);
        }
    }
    node.inputs_mut().into_iter().for_each(|input| clear_empty_branches(input, columns));
}

/// Drops the outer values that a folded subquery does not read, which may leave it uncorrelated.
fn drop_unread_parameters(plan: &mut SubPlan, input: &mut Logical) {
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

/// Rewrites `x op ANY (SELECT v FROM …)` as `EXISTS (SELECT FROM …) AND x op v`, if `v` reads no
/// column of the subquery. ALL becomes `NOT EXISTS (…) OR x op v`.
fn as_existence_test(
    plan: &SubPlan,
    subquery: &mut Subquery,
    columns: &mut Columns,
) -> Option<Expr> {
    let SubPlanKind::Quantified { left, tests, all, .. } = &plan.kind else { return None };
    let ([left], [test], [output]) = (&left[..], &tests[..], &subquery.columns[..]) else {
        return None;
    };
    let (mut value, mut rows) = (columns.column(*output), &subquery.input);
    while let Logical::Project { input, items } = rows {
        (value, rows) = (substituted(value, items), input);
    }
    if uses_any_of(&value, &|_| true)
        || walk::has_subplan(&value)
        || !plan.parameters.iter().all(|(_, value)| is_plain(value))
    {
        return None;
    }
    bind_outer_values(&mut value, plan);
    let is_total = never_fails_in_practice(&value);
    let comparison = Expr::Call(Box::new(equality(test, left.clone(), value)));
    let mut input = rows.clone();
    let mut exists = SubPlan { kind: SubPlanKind::Exists, ..plan.clone() };
    drop_unread_parameters(&mut exists, &mut input);
    let gates = take_outer_gates(&mut exists, &mut input);
    let unplanned = || columns.unplanned(Subquery::new(input, Vec::new(), true));
    exists.plan = subquery.simplified.get_or_insert_with(unplanned).clone();
    let may_fail = match gates.is_empty() && exists.parameters.is_empty() {
        true => may_fail_for_moderate_values(&comparison, &|_| true),
        false => may_fail_in_practice(&comparison, &|_| true),
    };
    let exists = gated(gates, exists);
    // The operands of AND and OR may be evaluated in any order.
    if !is_total || may_fail {
        let otherwise = Some(Box::new(Expr::Constant { value: Datum::Bool(*all), ty: plan.ty }));
        return Some(Expr::Case { branches: vec![(exists, comparison)], otherwise, ty: plan.ty });
    }
    Some(match all {
        false => Expr::And(vec![exists, comparison]),
        true if !plan.may_fail && never_fails(&comparison) => {
            Expr::Or(vec![comparison, Expr::Not(Box::new(exists))])
        }
        true => Expr::Or(vec![Expr::Not(Box::new(exists)), comparison]),
    })
}

/// Rewrites `EXISTS (SELECT … WHERE gate)` as `gate IS TRUE AND EXISTS (SELECT …)`, and ANY and ALL
/// likewise. The subquery then runs once if only the gate reads outer values.
fn without_gates(plan: &SubPlan, subquery: &mut Subquery, columns: &mut Columns) -> Option<Expr> {
    let has_safe_operands = match &plan.kind {
        SubPlanKind::Exists => true,
        SubPlanKind::Quantified { left, .. } => !left
            .iter()
            .any(|value| walk::has_effects(value) || may_fail_in_practice(value, &|_| true)),
        SubPlanKind::Scalar | SubPlanKind::Array { .. } => false,
    };
    if !has_safe_operands || plan.may_fail {
        return None;
    }
    let (mut plan, mut input) = (plan.clone(), subquery.input.clone());
    let gates = take_outer_gates(&mut plan, &mut input);
    if gates.is_empty() {
        return None;
    }
    let rest = Subquery::new(input, subquery.columns.clone(), subquery.first_row_only);
    plan.plan = subquery.simplified.get_or_insert_with(|| columns.unplanned(rest)).clone();
    Some(gated(gates, plan))
}

/// Removes from a subquery the conditions that read only outer values; from EXISTS only if that leaves
/// it uncorrelated. Returns them as conditions on the outer row.
fn take_outer_gates(plan: &mut SubPlan, input: &mut Logical) -> Vec<Expr> {
    if plan.may_fail
        || plan.parameters.is_empty() && matches!(plan.kind, SubPlanKind::Exists)
        || !plan.parameters.iter().all(|(_, value)| is_plain(value))
    {
        return Vec::new();
    }
    let is_gate =
        |term: &Expr| !uses_any_of(term, &|_| true) && never_fails_outside_subqueries(term);
    let (mut ungated, mut rest, mut gates) = (plan.clone(), input.clone(), Vec::new());
    take_gates(&mut rest, &is_gate, &mut gates);
    drop_unread_parameters(&mut ungated, &mut rest);
    // A correlated NOT EXISTS must keep its form to become an anti-join.
    if !ungated.parameters.is_empty() && matches!(plan.kind, SubPlanKind::Exists) {
        return Vec::new();
    }
    gates.iter_mut().for_each(|gate| bind_outer_values(gate, plan));
    (*plan, *input) = (ungated, rest);
    gates
}

/// The value of an EXISTS, ANY or ALL subquery that has rows only if the `gates` hold.
fn gated(gates: Vec<Expr>, plan: SubPlan) -> Expr {
    let is_all = matches!(plan.kind, SubPlanKind::Quantified { all: true, .. });
    let subquery = Expr::SubPlan(Box::new(plan));
    if gates.is_empty() {
        return subquery;
    }
    let test =
        |gate| Expr::BooleanTest { operand: Box::new(gate), value: Some(true), negated: is_all };
    let terms = gates.into_iter().map(test).chain([subquery]).collect();
    if is_all { Expr::Or(terms) } else { Expr::And(terms) }
}

/// Replaces the parameters of the subquery `plan` in `expr` with their values.
fn bind_outer_values(expr: &mut Expr, plan: &SubPlan) {
    walk::replace(expr, &mut |part| {
        let Expr::ExecParameter { id, .. } = part else { return None };
        plan.parameters.iter().find(|(slot, _)| slot == id).map(|(_, value)| value.clone())
    });
}
