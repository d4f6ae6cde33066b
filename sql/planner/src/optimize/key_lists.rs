//! Tests a long list of keys by hashing. `(a = 1 AND b = 2) OR (a = 3 AND b = 4) OR …`, which is
//! also what `(a, b) IN ((1, 2), (3, 4), …)` means, becomes `(a, b) IN (VALUES (1, 2), (3, 4), …)`.
//!
//! Both forms agree in three-valued logic. The rewrite is applied to the conditions that are left
//! after the choice of indexes.

use std::sync::Arc;

use functions::FunctionRef;
use protocol::threshold::Threshold;
use types::{SqlType, oid};

use super::Rule;
use super::failures::Failure;
use super::fold::fold;
use super::index_search::parts_of;
use super::physical::Planner;
use super::selectivity::{Comparison, comparison};
use crate::expression::{Expr, SubPlan, SubPlanKind};
use crate::families::{self, Family};
use crate::plan::{Estimate, Operator, OutputColumn, Plan};
use crate::walk;

/// Shorter lists are compared one key at a time.
const HASHED_FROM_KEYS: Threshold = Threshold::new(32, 2..=4);
/// The largest number of lists that are collected from one OR.
const LISTS_MAX: usize = 8;

/// An equality `operand = value`, with its function.
type Equality<'e> = (&'e Expr, &'e FunctionRef, &'e Expr);

/// The branches of an OR that compare the same operands in the same way.
struct List<'e> {
    keys: Vec<Vec<Equality<'e>>>,
    /// The position of each key's branch in the OR.
    places: Vec<usize>,
}

/// Rewrites the long key lists among the terms of a conjunction, and returns whether there was one.
pub(super) fn hash_lists(planner: &Planner<'_>, terms: &mut Vec<Expr>) -> bool {
    if !planner.uses(Rule::HashKeyLists) {
        return false;
    }
    let (mut implied, mut found) = (Vec::new(), false);
    for place in 0..terms.len() {
        let Some(hashed) = hashed(planner, &terms[place], &mut implied) else { continue };
        found = true;
        let written = std::mem::replace(&mut terms[place], hashed);
        // A condition that cannot fail is evaluated before those that can. One with a subquery is
        // not sorted that way, so it is moved here.
        if Failure::of_all_parts(&written) == Failure::Never {
            terms[..=place].rotate_right(1);
        }
    }
    terms.extend(implied);
    found
}

/// Rewrites one term. May add a condition to `implied` that storage can test.
fn hashed(planner: &Planner<'_>, term: &Expr, implied: &mut Vec<Expr>) -> Option<Expr> {
    let Expr::Or(branches) = term else { return None };
    if branches.len() < HASHED_FROM_KEYS.get() || walk::has_effects(term) {
        return None;
    }
    let lists = long_lists(branches);
    let first = lists.first()?;
    if first.keys.len() == branches.len() {
        implied.extend(first_column_test(planner, first));
    }
    let mut is_listed = vec![false; branches.len()];
    lists.iter().flat_map(|list| &list.places).for_each(|place| is_listed[*place] = true);
    let others = branches.iter().zip(is_listed).filter(|(_, is_listed)| !is_listed);
    let others = others.map(|(branch, _)| branch.clone());
    let mut tests: Vec<Expr> = lists.iter().map(membership_test).chain(others).collect();
    if tests.len() == 1 { tests.pop() } else { Some(Expr::Or(tests)) }
}

fn long_lists(branches: &[Expr]) -> Vec<List<'_>> {
    let mut lists: Vec<List<'_>> = Vec::new();
    for (place, branch) in branches.iter().enumerate() {
        let key: Option<Vec<Equality<'_>>> = parts_of(branch).into_iter().map(equality).collect();
        let Some(key) = key.filter(|key| !key.is_empty()) else { continue };
        let is_alike = |list: &List<'_>| {
            let known = &list.keys[0];
            known.len() == key.len()
                && known.iter().zip(&key).all(|(a, b)| a.1 == b.1 && walk::same(a.0, b.0))
        };
        match lists.iter().position(is_alike) {
            Some(at) => {
                lists[at].keys.push(key);
                lists[at].places.push(place);
            }
            None if lists.len() < LISTS_MAX => {
                lists.push(List { keys: vec![key], places: vec![place] });
            }
            None => {}
        }
    }
    lists.retain(|list| list.keys.len() >= HASHED_FROM_KEYS.get());
    lists
}

/// Matches a hashable equality between an operand that cannot fail and a constant or a parameter.
fn equality(term: &Expr) -> Option<Equality<'_>> {
    let (Expr::Call(call), (operand, Comparison::Equal, value)) = (term, comparison(term)?) else {
        return None;
    };
    let family = |side: &Expr| Family::of(walk::type_of(side).oid);
    let is_computed = |part: &Expr| {
        !matches!(part, Expr::Constant { .. } | Expr::Parameter { .. } | Expr::Cast(_))
    };
    let fits = Family::of_operator(&call.function).is_some()
        && family(operand) == family(value)
        && !walk::any(value, &is_computed)
        && Failure::of_all_parts(value) == Failure::Never
        && Failure::of(operand) == Failure::Never
        && !walk::all_columns(operand, &|_| false)
        && !walk::has_subplan(operand);
    fits.then_some((operand, &call.function, value))
}

fn membership_test(list: &List<'_>) -> Expr {
    let first = &list.keys[0];
    let column = |(_, _, value): &Equality<'_>| OutputColumn {
        name: "key".to_owned(),
        ty: walk::type_of(value),
        table: 0,
        attribute: 0,
    };
    let rows = list.keys.iter().map(|key| key.iter().map(|part| part.2.clone()).collect());
    let plan = Plan {
        operator: Operator::Values { rows: rows.collect() },
        columns: first.iter().map(column).collect(),
        estimate: Estimate { rows: list.keys.len() as f64, ..Estimate::default() },
    };
    let kind = SubPlanKind::Quantified {
        left: first.iter().map(|part| part.0.clone()).collect(),
        tests: first.iter().map(|part| part.1.clone()).collect(),
        all: false,
        hashable: true,
    };
    Expr::SubPlan(Box::new(SubPlan {
        kind,
        plan: Arc::new(plan),
        parameters: Vec::new(),
        ty: SqlType::new(oid::BOOL),
        is_volatile: false,
        is_memoized: false,
        may_fail: true,
    }))
}

/// `a IN (1, 3, …)`, if the first values of all keys are constants.
fn first_column_test(planner: &Planner<'_>, list: &List<'_>) -> Option<Expr> {
    let operand = list.keys[0][0].0;
    let ty = walk::type_of(operand).oid;
    let constant = |key: &Vec<Equality<'_>>| {
        let mut value = families::converted(key[0].2, ty)?;
        fold(&mut value, planner.catalog.evaluation());
        walk::is_constant(&value).then_some(value)
    };
    Some(Expr::InList {
        operand: Box::new(operand.clone()),
        list: list.keys.iter().map(constant).collect::<Option<_>>()?,
        equal: families::equality(ty)?.into(),
        negated: false,
    })
}
