//! Finds the values that the conditions of a group of inner joins make equal to each other.

use std::cmp::Reverse;
use std::collections::HashMap;

use crate::expression::{Call, Expr};
use crate::families::Family;
use crate::logical::{ColumnId, Logical};
use crate::optimize::failures::Failure;
use crate::optimize::physical::Planner;
use crate::optimize::selectivity::{Comparison, as_column, comparison};
use crate::walk;

/// Equivalence classes: sets of columns that the join conditions make equal to each other.
#[derive(Default)]
pub struct Classes {
    pub(super) sets: Vec<Vec<ColumnId>>,
    /// The sets of columns that are already known to be equal, because a join built earlier has
    /// checked their equality.
    joined: Vec<Vec<ColumnId>>,
    /// The computed values that are members of a set. Each stands there for a column whose id is
    /// `ColumnId::MAX` minus its position here.
    values: Vec<Expr>,
    /// The position of the join input that produces each column of `sets`.
    inputs: HashMap<ColumnId, usize>,
    /// The estimated number of distinct values of those columns.
    distinct: HashMap<ColumnId, u64>,
}

impl Classes {
    /// Computes the equivalence classes of a group of inner joins, and adds to `terms` the
    /// equalities that follow by transitivity.
    pub fn of(planner: &Planner<'_>, leaves: &[Logical], terms: &mut Vec<Expr>) -> Classes {
        let mut sets: Vec<Vec<ColumnId>> = Vec::new();
        let mut samples: Vec<(ColumnId, ColumnId, Call)> = Vec::new();
        for term in terms.iter() {
            let Some((a, b, call)) = equal_columns(term) else {
                continue;
            };
            samples.push((a, b, call.clone()));
            unite(&mut sets, a, b);
        }
        // Drop an equivalence class if it contains two columns of the same join input, or a column
        // that no input produces. The equalities of a dropped class stay as the query wrote them.
        sets.retain(|set| {
            leaves.iter().all(|leaf| set.iter().filter(|id| leaf.makes(**id)).count() <= 1)
                && set.iter().all(|id| leaves.iter().any(|leaf| leaf.makes(*id)))
        });
        for set in &sets {
            for (place, &a) in set.iter().enumerate() {
                for &b in &set[place + 1..] {
                    let known =
                        samples.iter().any(|(x, y, _)| (*x, *y) == (a, b) || (*x, *y) == (b, a));
                    let of_type = planner.columns.facts[a].ty.oid;
                    if known || planner.columns.facts[b].ty.oid != of_type {
                        continue;
                    }
                    let sample = samples.iter().find(|(x, y, _)| {
                        set.contains(x)
                            && planner.columns.facts[*x].ty.oid == of_type
                            && planner.columns.facts[*y].ty.oid == of_type
                    });
                    if let Some((x, y, call)) = sample {
                        let mut term = Expr::Call(Box::new(call.clone()));
                        // Build the implied equality from a copy of an existing equality. Replace
                        // only the columns, so that the copy keeps the binary-compatible casts
                        // around them.
                        walk::replace(&mut term, &mut |part| match part {
                            Expr::Column { index, .. } if index == x => {
                                Some(planner.columns.column(a))
                            }
                            Expr::Column { index, .. } if index == y => {
                                Some(planner.columns.column(b))
                            }
                            _ => None,
                        });
                        terms.push(term);
                    }
                }
            }
        }
        let input_of = |id: &ColumnId| Some((*id, leaves.iter().position(|leaf| leaf.makes(*id))?));
        let inputs = sets.iter().flatten().filter_map(input_of).collect();
        let with_distinct = |id: &ColumnId| (*id, planner.estimator(f64::MAX).distinct(*id) as u64);
        let distinct =
            sets.iter().filter(|set| set.len() > 2).flatten().map(with_distinct).collect();
        let mut classes = Classes { sets, inputs, distinct, ..Classes::default() };
        for place in 0..terms.len() {
            let implied = classes.add_value(planner, leaves, &terms[place]);
            terms.extend(implied.into_iter().flatten());
        }
        classes
    }

    /// If `term` equates a column of a set with an integer that another input computes, adds that value
    /// to the set, and returns its equalities with the set's other columns.
    fn add_value(
        &mut self,
        planner: &Planner<'_>,
        leaves: &[Logical],
        term: &Expr,
    ) -> Option<Vec<Expr>> {
        if self.sets.is_empty() {
            return None;
        }
        let (column, value, call) = equal_value(term)?;
        let set = self.sets.iter_mut().find(|set| set.contains(&column))?;
        let is_column = |id: &&ColumnId| **id < planner.columns.facts.len();
        let columns: Vec<ColumnId> = set.iter().filter(is_column).copied().collect();
        let source = leaves.iter().find(|leaf| walk::all_columns(value, &|id| leaf.makes(id)))?;
        let ty = walk::type_of(value).oid;
        if walk::all_columns(value, &|_| false)
            || walk::is_volatile(value)
            || walk::has_subplan(value)
            || Failure::of(value) > Failure::Negligible
            || columns.iter().any(|id| source.makes(*id) || planner.columns.facts[*id].ty.oid != ty)
            || self.values.iter().any(|known| walk::same(known, value))
        {
            return None;
        }
        set.push(ColumnId::MAX - self.values.len());
        self.values.push(value.clone());
        let equality = |id: ColumnId| {
            let arguments = vec![value.clone(), planner.columns.column(id)];
            Expr::Call(Box::new(Call { arguments, ..call.clone() }))
        };
        Some(columns.into_iter().filter(|id| *id != column).map(equality).collect())
    }

    /// The two columns or computed values that `term` equates.
    fn members(&self, term: &Expr) -> Option<(ColumnId, ColumnId)> {
        equal_columns(term).map(|(a, b, _)| (a, b)).or_else(|| {
            let (column, value, _) = equal_value(term)?;
            let place = self.values.iter().position(|known| walk::same(known, value))?;
            Some((column, ColumnId::MAX - place))
        })
    }

    pub(super) fn place(&self, term: &Expr) -> Option<usize> {
        let (a, b) = self.members(term)?;
        self.sets.iter().position(|set| set.contains(&a) && set.contains(&b))
    }

    /// Removes redundant equalities from `on`, the conditions of the next join. An equality is
    /// redundant if it follows from equalities that are already checked, which `self.joined`
    /// tracks.
    ///
    /// Two columns of one equivalence class may not have been compared yet, because no implied
    /// equality is added between columns of different types. So the class alone does not prove that
    /// an equality is redundant.
    pub fn without_repetition(&mut self, mut on: Vec<Expr>) -> Vec<Expr> {
        let members: Vec<_> =
            on.iter().map(|term| self.place(term).and(self.members(term))).collect();
        let inputs = |members: &Option<(ColumnId, ColumnId)>| {
            let (a, b) =
                (self.inputs.get(&members.as_ref()?.0)?, self.inputs.get(&members.as_ref()?.1)?);
            Some((*a.min(b), *a.max(b)))
        };
        let inputs: Vec<_> = members.iter().map(inputs).collect();
        // The equalities of a composite key stay together, so that the estimates recognize the key.
        // Otherwise the equality between the columns with the fewest values gives the best estimate.
        let mut order: Vec<usize> = (0..on.len()).collect();
        order.sort_by_cached_key(|at| {
            let key_columns = inputs.iter().filter(|pair| pair.is_some() && **pair == inputs[*at]);
            let distinct = |id| self.distinct.get(&id).copied().unwrap_or(u64::MAX);
            (
                Reverse(key_columns.count().max(1)),
                members[*at].map(|(a, b)| distinct(a).max(distinct(b))),
            )
        });
        let mut is_needed = vec![true; on.len()];
        for at in order {
            is_needed[at] = members[at].is_none_or(|(a, b)| unite(&mut self.joined, a, b));
        }
        let mut is_needed = is_needed.into_iter();
        on.retain(|_| is_needed.next() == Some(true));
        on
    }
}

/// Merges the sets that contain the columns `a` and `b`. Returns false if they were already in the
/// same set.
fn unite(sets: &mut Vec<Vec<ColumnId>>, a: ColumnId, b: ColumnId) -> bool {
    let [of_a, of_b] = [a, b].map(|id| sets.iter().position(|set| set.contains(&id)));
    match (of_a, of_b) {
        (Some(x), Some(y)) if x == y => return false,
        (Some(x), Some(y)) => {
            let moved = sets.remove(x.max(y));
            sets[x.min(y)].extend(moved);
        }
        (Some(x), None) => sets[x].push(b),
        (None, Some(y)) => sets[y].push(a),
        (None, None) => sets.push(vec![a, b]),
    }
    true
}

pub(super) fn equal_columns(term: &Expr) -> Option<(ColumnId, ColumnId, &Call)> {
    let Expr::Call(call) = term else {
        return None;
    };
    Family::of_operator(&call.function)?;
    match comparison(term)? {
        (left, Comparison::Equal, right) => match (as_column(left)?, as_column(right)?) {
            (a, b) if a != b => Some((a, b, call)),
            _ => None,
        },
        _ => None,
    }
}

/// Matches an equality between an integer column and a value that is not a column.
fn equal_value(term: &Expr) -> Option<(ColumnId, &Expr, &Call)> {
    let (Expr::Call(call), (left, Comparison::Equal, right)) = (term, comparison(term)?) else {
        return None;
    };
    let ((Expr::Column { index, .. }, value) | (value, Expr::Column { index, .. })) = (left, right)
    else {
        return None;
    };
    (Family::of_operator(&call.function)? == Family::Integer && as_column(value).is_none())
        .then_some((*index, value, call))
}
