//! Finds the conditions of a join that a hash or merge join can use as its keys.

use super::fold::boolean;
use super::join_order::{self, size};
use super::kept_joins::Conditions;
use super::physical::{Physical, Planner};
use super::selectivity::{Comparison, comparison};
use crate::expression::Expr;
use crate::logical::Logical;
use crate::plan::JoinKind;
use crate::{families, walk};

pub(super) fn has_keys(on: &[Expr], left: &Logical, right: &Logical) -> bool {
    on.iter().any(|term| equal_sides(term, left, right).is_some())
}

/// Divides the conditions of a hash or merge join into its keys and the others. A key with a
/// subquery is computed for every row of its side. So it is used only if the other keys would leave
/// more pairs than that to test, and not by a join that `keeps_order`.
pub(super) fn split_conditions(
    planner: &Planner<'_>,
    on: &[Expr],
    (left, right): (&Logical, &Logical),
    keeps_order: bool,
) -> Conditions {
    let found: Vec<Option<(Expr, Expr)>> =
        on.iter().map(|term| equal_sides(term, left, right)).collect();
    let leaves_many_pairs = |(of_left, of_right): &(Expr, Expr)| {
        let plain =
            on.iter().zip(&found).filter(|(term, key)| key.is_some() && !walk::has_subplan(term));
        let plain: Vec<Expr> = plain.map(|(term, _)| term.clone()).collect();
        let sides = (size(planner, left).0, size(planner, right).0);
        let rows_of = |key: &Expr, rows: f64| if walk::has_subplan(key) { rows } else { 0.0 };
        plain.is_empty()
            || join_order::joined_rows(planner, JoinKind::Inner, (right, &plain), sides)
                > 2.0 * (rows_of(of_left, sides.0) + rows_of(of_right, sides.1))
    };
    let mut conditions = Conditions::default();
    for (term, key) in on.iter().zip(&found) {
        let is_usable = |key| !walk::has_subplan(term) || !keeps_order && leaves_many_pairs(key);
        match key.as_ref().filter(|key| is_usable(*key)) {
            Some(key) => conditions.keys.push(key.clone()),
            None => conditions.residual.push(term.clone()),
        }
    }
    conditions
}

/// Keys that match no row, with which `FULL JOIN … ON false` need not test each pair.
pub(super) fn unmatched_keys() -> Conditions {
    Conditions { keys: vec![(boolean(None), boolean(None))], residual: Vec::new() }
}

pub(super) fn swap_sides(sides: &mut (Physical, Physical), keys: &mut [(Expr, Expr)]) {
    std::mem::swap(&mut sides.0, &mut sides.1);
    keys.iter_mut().for_each(|key| std::mem::swap(&mut key.0, &mut key.1));
}

/// If the term is an equality between an expression over `left` and one over `right`, returns these
/// two expressions, converted to one type.
pub(super) fn equal_sides(term: &Expr, left: &Logical, right: &Logical) -> Option<(Expr, Expr)> {
    let (a, kind, b) = comparison(term)?;
    let (a, b) = &families::as_one_type(a, b)?;
    if kind != Comparison::Equal || walk::is_volatile(term) {
        return None;
    }
    let within = |expr: &Expr, side: &Logical| {
        let mut any = false;
        let mut all = true;
        walk::columns(expr, &mut |id| {
            any = true;
            all = all && side.makes(id);
        });
        any && all
    };
    if within(a, left) && within(b, right) {
        Some((a.clone(), b.clone()))
    } else if within(b, left) && within(a, right) {
        Some((b.clone(), a.clone()))
    } else {
        None
    }
}
