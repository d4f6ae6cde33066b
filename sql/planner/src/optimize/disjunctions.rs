//! Extracts conditions from an OR: the terms common to all branches, and the restrictions on each
//! single table.
//!
//! `(a = b AND x = 1) OR (a = b AND x = 2)` is `a = b AND (x = 1 OR x = 2)`, which allows a hash
//! join. `(x = 1 AND y = 2) OR (x = 2 AND y = 1)` implies `x = 1 OR x = 2`, which can filter the
//! table of `x`.

use super::failures::Failure;
use super::selectivity::{Comparison, comparison};
use crate::expression::Expr;
use crate::logical::{ColumnId, Logical};
use crate::walk::{self, conjuncts, same};

/// The largest number of branches that an OR may have for this module to rewrite it.
const MAXIMUM_BRANCHES: usize = 32;

/// Factors the common terms out of each OR in a conjunction.
pub fn factor(terms: &mut Vec<Expr>) {
    let mut result = Vec::with_capacity(terms.len());
    for term in std::mem::take(terms) {
        match term {
            Expr::Or(branches)
                if branches.len() <= MAXIMUM_BRANCHES
                    && !branches.iter().any(walk::is_volatile) =>
            {
                factor_branches(branches, &mut result);
            }
            other => result.push(other),
        }
    }
    *terms = result;
}

fn factor_branches(branches: Vec<Expr>, result: &mut Vec<Expr>) {
    let mut split: Vec<Vec<Expr>> = branches
        .into_iter()
        .map(|branch| {
            let mut terms = Vec::new();
            conjuncts(branch, &mut terms);
            terms
        })
        .collect();
    let Some((first, others)) = split.split_first() else {
        return;
    };
    // Move the conditions that all branches share out of the OR. A condition that can raise an
    // error is moved only if all conditions before it were moved too, because those conditions may
    // exclude the rows that raise the error. If this rule keeps a shared equality in the branches,
    // add a copy of the equality after the OR. The copy can still serve as a join or index key.
    let (mut common, mut keys) = (Vec::new(), Vec::new());
    for (place, term) in first.iter().enumerate() {
        if !others.iter().all(|other| other.iter().any(|known| same(known, term))) {
            continue;
        }
        if place == common.len() || Failure::of(term) == Failure::Never {
            common.push(term.clone());
        } else if matches!(comparison(term), Some((_, Comparison::Equal, _))) {
            keys.push(term.clone());
        }
    }
    if !common.is_empty() {
        for branch in &mut split {
            branch.retain(|term| !common.iter().any(|shared| same(shared, term)));
        }
        result.extend(common);
        // If a branch consists only of the common terms, the OR is true whenever they are, so the
        // rest of the OR can be dropped.
        if split.iter().any(Vec::is_empty) {
            return;
        }
    }
    result.push(Expr::Or(
        split
            .into_iter()
            .map(|mut branch| match branch.len() {
                1 => branch.pop().unwrap_or(Expr::And(Vec::new())),
                _ => Expr::And(branch),
            })
            .collect(),
    ));
    result.extend(keys);
}

/// Derives a condition from the OR `term`, which refers to several tables. The OR implies the
/// returned condition, and that condition uses only the columns of `side`, one input of a join.
pub fn implied(term: &Expr, side: &Logical) -> Option<Expr> {
    let Expr::Or(branches) = term else {
        return None;
    };
    // If the OR uses only the columns of `side`, there is nothing to derive, because the OR itself
    // is pushed down to `side`.
    if uses_only(term, &|id| side.makes(id)) {
        return None;
    }
    if branches.len() > MAXIMUM_BRANCHES || walk::is_volatile(term) || walk::has_subplan(term) {
        return None;
    }
    let mut kept = Vec::with_capacity(branches.len());
    for branch in branches {
        let mut terms = Vec::new();
        conjuncts(branch.clone(), &mut terms);
        // Keep only the conditions that use just this side of the join and cannot raise an error.
        // In the original OR, a condition on the other side may exclude the rows that would raise
        // the error.
        terms.retain(|term| {
            uses_only(term, &|id| side.makes(id)) && Failure::of(term) == Failure::Never
        });
        match terms.len() {
            0 => return None,
            1 => kept.extend(terms),
            _ => kept.push(Expr::And(terms)),
        }
    }
    // Remove duplicate branches.
    let mut distinct: Vec<Expr> = Vec::with_capacity(kept.len());
    for branch in kept {
        if !distinct.iter().any(|known| same(known, &branch)) {
            distinct.push(branch);
        }
    }
    match distinct.len() {
        1 => distinct.pop(),
        _ => Some(Expr::Or(distinct)),
    }
}

fn uses_only(term: &Expr, of: &dyn Fn(ColumnId) -> bool) -> bool {
    let mut any = false;
    walk::columns(term, &mut |_| any = true);
    any && walk::all_columns(term, of)
}
