//! Determines which ranges of a B-tree or hash index to read for the conditions on a table.
//!
//! Conditions on the leading index columns give a single range. An OR or a row comparison gives one
//! range for each alternative. A skip scan gives one range for each value of a leading column that
//! has no condition.

use types::Datum;

use super::implied::implied;
use super::index_conditions::{Condition, KeyConstraint, key_constraint};
use super::index_shape::{IndexShape, KeyShape};
use super::physical::Planner;
use super::selectivity::{Comparison, as_column};
use crate::catalog_view::CatalogView;
use crate::expression::{Expr, RowOperator};
use crate::logical::Table;
use crate::plan::{Bound, EqualTo, IndexRange};
use crate::{families, walk};

/// A skip scan is considered only if the skipped columns have at most this many combinations of
/// values.
const SKIPPED_VALUES_MAX: f64 = 1_000.0;

pub struct IndexSearch {
    /// The index ranges to read. The list is empty for a full index scan.
    pub ranges: Vec<IndexRange>,
    /// For each of the table's conditions, `used` tells whether the index ranges were derived from
    /// it, and `guaranteed` tells whether all rows in the ranges satisfy it.
    pub used: Vec<bool>,
    pub guaranteed: Vec<bool>,
    /// The number of leading index columns that the conditions fix to a single value or to NULL.
    pub equal_columns: usize,
    /// The search finds at most one row.
    pub unique: bool,
    /// The estimated fraction of the table's rows that are in the index ranges.
    pub fraction: f64,
    /// The estimated number of index ranges. Each element of an `= ANY` array counts as one range.
    pub lookups: f64,
    /// The estimated number of distinct values that a skip scan visits.
    pub skips: f64,
}

/// One index of a table.
#[derive(Clone, Copy)]
pub struct TableIndex<'a> {
    pub table: &'a Table,
    pub index: &'a catalog::Index,
    pub shape: &'a IndexShape,
    pub rows: f64,
}

/// One index range, derived from a list of conditions. For each condition, `used` tells whether the
/// range was derived from it, and `exact` tells whether all rows in the range satisfy it.
struct Matched {
    range: IndexRange,
    used: Vec<bool>,
    exact: Vec<bool>,
}

/// Returns all ways to search the index. The first is always the plain range over the leading
/// columns, which is a full index scan if they have no condition.
pub(super) fn index_searches(
    planner: &Planner<'_>,
    of: TableIndex<'_>,
    terms: &[&Expr],
) -> Vec<IndexSearch> {
    let conditions: Vec<Condition<'_>> = terms.iter().map(|term| Condition::Term(term)).collect();
    let leading = search_of(planner, of, terms, match_range(planner.catalog, of, &conditions, 0));
    let mut found = Vec::new();
    if !leading.unique {
        for place in 0..terms.len() {
            found.extend(alternatives(planner, of, (terms, &conditions), place, &leading));
        }
        found.extend(skip_scan(planner, of, (terms, &conditions), &leading));
    }
    found.insert(0, leading);
    found
}

/// Builds an index range from the conditions on the index's leading columns. Up to `skipped`
/// columns that have no condition may be skipped, for a skip scan.
fn match_range(
    catalog: &dyn CatalogView,
    of: TableIndex<'_>,
    conditions: &[Condition<'_>],
    skipped: usize,
) -> Matched {
    let none = vec![false; conditions.len()];
    let mut found = Matched { range: IndexRange::default(), used: none.clone(), exact: none };
    let mut skips = skipped;
    for key in &of.shape.keys {
        let uses = conditions.iter().enumerate().filter_map(|(place, condition)| {
            Some((place, key_constraint(catalog, of.table, *condition, key)?))
        });
        let mut uses: Vec<(usize, KeyConstraint)> = uses.collect();
        let equal =
            uses.iter().position(|one| matches!(one.1, KeyConstraint::Equal(EqualTo::Value(_))));
        let equal =
            equal.or_else(|| uses.iter().position(|one| matches!(one.1, KeyConstraint::Equal(_))));
        if let Some((place, KeyConstraint::Equal(to))) = equal.map(|at| uses.swap_remove(at)) {
            (found.used[place], found.exact[place]) = (true, true);
            found.range.equal.push(to);
        } else if uses.is_empty() && skips > 0 {
            skips -= 1;
            found.range.equal.push(EqualTo::Each);
        } else {
            if of.index.is_ordered() {
                found.add_bounds(uses);
            }
            break;
        }
    }
    found
}

fn search_of(
    planner: &Planner<'_>,
    of: TableIndex<'_>,
    terms: &[&Expr],
    matched: Matched,
) -> IndexSearch {
    let Matched { range, used, exact } = matched;
    let is_single = |to: &&EqualTo| matches!(to, EqualTo::Value(_) | EqualTo::IsNull);
    let values = range.equal.iter().filter(|to| matches!(to, EqualTo::Value(_))).count();
    IndexSearch {
        equal_columns: range.equal.iter().take_while(is_single).count(),
        unique: of.index.unique && values == of.index.columns.len(),
        fraction: share_of_rows(planner, of, picked(terms, &used)),
        lookups: lookups(&range),
        skips: 0.0,
        ranges: if used.contains(&true) { vec![range] } else { Vec::new() },
        used,
        guaranteed: exact,
    }
}

/// The fraction of the table's rows that satisfy both the `consumed` conditions and the index's
/// predicate, if it is a partial index.
fn share_of_rows(planner: &Planner<'_>, of: TableIndex<'_>, consumed: Vec<&Expr>) -> f64 {
    let is_new = |part: &&Expr| !implied(planner.catalog.types(), part, &consumed);
    let met = consumed.iter().copied().chain(of.shape.predicate.iter().filter(is_new));
    planner.estimator(of.rows).all(&met.cloned().collect::<Vec<Expr>>())
}

/// Builds an index search with one range for each alternative of `terms[place]`, which is an OR or
/// a row comparison. Returns `None` unless the index can use a condition of every alternative.
fn alternatives(
    planner: &Planner<'_>,
    of: TableIndex<'_>,
    (terms, conditions): (&[&Expr], &[Condition<'_>]),
    place: usize,
    leading: &IndexSearch,
) -> Option<IndexSearch> {
    let arms = arms_of(terms[place]).filter(|arms| !arms.is_empty())?;
    let mut search = IndexSearch {
        ranges: Vec::with_capacity(arms.len()),
        used: vec![true; terms.len()],
        guaranteed: vec![true; terms.len()],
        equal_columns: leading.equal_columns,
        unique: false,
        fraction: 0.0,
        lookups: 0.0,
        skips: 0.0,
    };
    for arm in arms {
        let all: Vec<Condition<'_>> = arm.iter().chain(conditions).copied().collect();
        let mut matched = match_range(planner.catalog, of, &all, 0);
        if !matched.used[..arm.len()].contains(&true) {
            return None;
        }
        let consumed = picked(&all, &matched.used).into_iter().filter_map(|one| match one {
            Condition::Term(term) => Some(term),
            Condition::Compared(..) => None,
        });
        search.fraction += share_of_rows(planner, of, consumed.collect());
        matched.used[arm.len() + place] = true;
        matched.exact[arm.len() + place] = !matched.exact[..arm.len()].contains(&false);
        for term in 0..terms.len() {
            search.used[term] &= matched.used[arm.len() + term];
            search.guaranteed[term] &= matched.exact[arm.len() + term];
        }
        search.lookups += lookups(&matched.range);
        search.ranges.push(matched.range);
    }
    search.fraction = match terms[place] {
        Expr::RowCompare { .. } => share_of_rows(planner, of, picked(terms, &search.used)),
        _ => search.fraction.min(1.0),
    };
    Some(search)
}

/// Builds a skip scan: an index search that is repeated for each distinct value of the index
/// columns that have no condition. It skips only as many columns as are needed to use a condition
/// on a later column. Returns `None` if the skipped columns have too many distinct values.
fn skip_scan(
    planner: &Planner<'_>,
    of: TableIndex<'_>,
    (terms, conditions): (&[&Expr], &[Condition<'_>]),
    leading: &IndexSearch,
) -> Option<IndexSearch> {
    if of.shape.keys.len() < 2 || !of.index.is_ordered() || !leading.used.contains(&false) {
        return None;
    }
    let statistics = planner.statistics(of.table.relation.oid)?;
    let matched = (1..of.shape.keys.len())
        .map(|skipped| match_range(planner.catalog, of, conditions, skipped))
        .find(|matched| matched.used != leading.used)?;
    let values = |key: &KeyShape| {
        let column = as_column(&key.expression)?;
        statistics.column(planner.columns.facts[column].attribute)?;
        Some(planner.estimator(of.rows).distinct(column))
    };
    let keys = matched.range.equal.iter().zip(&of.shape.keys);
    let skipped = keys.filter(|(to, _)| matches!(to, EqualTo::Each));
    let combinations = skipped.map(|(_, key)| values(key)).product::<Option<f64>>()?;
    let mut search = search_of(planner, of, terms, matched);
    search.skips = search.lookups * combinations;
    search.guaranteed.clone_from(&leading.guaranteed);
    (combinations <= SKIPPED_VALUES_MAX).then_some(search)
}

impl Matched {
    /// Adds lower and upper bounds to the range. If several conditions bound the same end, the
    /// range uses the tightest bound, and all of these conditions stay in the scan's filter.
    fn add_bounds(&mut self, uses: Vec<(usize, KeyConstraint)>) {
        let range = &mut self.range;
        // The positions of the conditions that supply the range's lower and upper bound.
        let mut sources = [0; 2];
        for (place, found) in uses {
            match found {
                KeyConstraint::Between(low, high, mut is_exact) => {
                    let sides = [(low, &mut range.low, true), (high, &mut range.high, false)];
                    for ((new, bound, is_low), source) in sides.into_iter().zip(&mut sources) {
                        let Some(new) = new else { continue };
                        let Some(known) = bound else {
                            (*bound, *source, self.used[place]) = (Some(new), place, true);
                            continue;
                        };
                        is_exact = false;
                        if let Some(both) = tightest(known, &new, is_low) {
                            (*known, self.exact[*source], self.used[place]) = (both, false, true);
                        }
                    }
                    self.exact[place] = is_exact;
                }
                KeyConstraint::NotNull => {
                    range.not_null = true;
                    (self.used[place], self.exact[place]) = (true, true);
                }
                KeyConstraint::Equal(_) => {}
            }
        }
    }
}

fn tightest(one: &Bound, other: &Bound, is_low: bool) -> Option<Bound> {
    let (one, other) = families::as_one_type(&one.value, &other.value)?;
    let ty = walk::type_of(&one);
    let value = Expr::Extreme { greatest: is_low, arguments: vec![one, other], ty };
    (ty.oid < types::oid::FIRST_USER_OID).then_some(Bound { value, inclusive: true })
}

/// Splits an OR or a row comparison into alternatives, each a list of conditions. `term` is true if
/// and only if all conditions of at least one alternative are true.
fn arms_of(term: &Expr) -> Option<Vec<Vec<Condition<'_>>>> {
    if let Expr::Or(arms) = term {
        let conditions = |arm| parts_of(arm).into_iter().map(Condition::Term).collect();
        return Some(arms.iter().map(conditions).collect());
    }
    let Expr::RowCompare { operator, pairs } = term else { return None };
    let (earlier, last) = match operator {
        RowOperator::Less => (Comparison::Less, Comparison::Less),
        RowOperator::LessOrEqual => (Comparison::Less, Comparison::LessOrEqual),
        RowOperator::Greater => (Comparison::Greater, Comparison::Greater),
        RowOperator::GreaterOrEqual => (Comparison::Greater, Comparison::GreaterOrEqual),
        RowOperator::Equal | RowOperator::NotEqual => return None,
    };
    let arm = |decisive: usize| {
        let kind = if decisive + 1 == pairs.len() { last } else { earlier };
        let pairs = pairs[..=decisive].iter().enumerate().map(|(position, (left, right))| {
            let kind = if position == decisive { kind } else { Comparison::Equal };
            Condition::Compared(left, kind, right)
        });
        pairs.collect()
    };
    Some((0..pairs.len()).map(arm).collect())
}

/// The operands of an AND, or the condition itself.
pub fn parts_of(condition: &Expr) -> Vec<&Expr> {
    limits::check();
    match condition {
        Expr::And(parts) => parts.iter().flat_map(parts_of).collect(),
        other => vec![other],
    }
}

pub fn picked<T: Copy>(all: &[T], flags: &[bool]) -> Vec<T> {
    all.iter().zip(flags).filter(|(_, flag)| **flag).map(|(one, _)| *one).collect()
}

fn lookups(range: &IndexRange) -> f64 {
    let of_column = |to: &EqualTo| match to {
        EqualTo::AnyOf(Expr::Constant { value: Datum::Array(array), .. }) => {
            array.elements.len().max(1) as f64
        }
        EqualTo::AnyOf(Expr::Array { elements, .. }) => elements.len().max(1) as f64,
        EqualTo::AnyOf(_) => 10.0,
        EqualTo::Value(_) | EqualTo::IsNull | EqualTo::Each => 1.0,
    };
    range.equal.iter().map(of_column).product()
}
