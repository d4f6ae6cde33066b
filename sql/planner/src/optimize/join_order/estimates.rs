//! Estimates the rows and the cost of joins, and of logical trees that are not planned yet.

use catalog::{AttributeNumber, IndexKey};

use super::{PAIR_COST, equal_columns};
use crate::expression::Expr;
use crate::logical::{ColumnId, Join, Logical, Table};
use crate::optimize::access::{access_paths, index_joinable};
use crate::optimize::fold::truth;
use crate::optimize::join_keys::cost_by_keys;
use crate::optimize::kept_joins::run_cost;
use crate::optimize::limiting::UNKNOWN_LIMIT_ROWS;
use crate::optimize::physical::{Planner, function_rows};
use crate::optimize::searched_join::cheapest_search;
use crate::optimize::selectivity::{Comparison, as_column, comparison};
use crate::optimize::{shared_filters, system_catalogs};
use crate::plan::JoinKind;
use crate::walk;

/// The estimated rows and cost of the cheapest way to read the `needed` columns of a table.
pub fn scan_size(
    planner: &Planner<'_>,
    table: &Table,
    needed: &dyn Fn(ColumnId) -> bool,
) -> (f64, f64) {
    let best = access_paths(planner, table, &[], needed)
        .into_iter()
        .min_by(|a, b| a.estimate.total_cost.total_cmp(&b.estimate.total_cost));
    best.map_or((0.0, 0.0), |access| (access.estimate.rows, run_cost(planner, table, &access)))
}

/// The estimated rows and cost of a logical tree, before it is planned.
pub fn size(planner: &Planner<'_>, node: &Logical) -> (f64, f64) {
    limits::check();
    match node {
        Logical::Table(table) if !table.relation.is_virtual() => {
            scan_size(planner, table, &|_| true)
        }
        Logical::Table(table) => system_catalogs::size(planner, table),
        Logical::Values { rows, .. } => (rows.len() as f64, 0.1),
        Logical::Cte { id, .. } => {
            let rows = planner.cte_rows(*id);
            (rows, rows * 0.02)
        }
        Logical::Filter { input, conditions } => {
            if conditions.iter().any(|term| truth(term) == Some(Some(false))) {
                return (1.0, 0.0);
            }
            let (rows, cost) = size(planner, input);
            let kept = kept_of(planner, input, rows, conditions);
            ((rows * kept).max(1.0), cost + rows * planner.settings.cpu_operator)
        }
        Logical::Barrier { input } => size(planner, input),
        Logical::Project { input, .. }
        | Logical::Sort { input, .. }
        | Logical::Window { input, .. }
        | Logical::Lock { input, .. } => {
            let (rows, cost) = size(planner, input);
            (rows, cost + rows * planner.settings.cpu_operator)
        }
        Logical::Aggregate(aggregation) => {
            let (rows, cost) = size(planner, &aggregation.input);
            let estimator = planner.estimator(rows);
            let groups = estimator.groups(aggregation.keys.iter().map(|key| &key.1));
            (groups, cost + rows * planner.settings.cpu_row)
        }
        Logical::Distinct { input, columns } => {
            let (rows, cost) = size(planner, input);
            let keys: Vec<Expr> = columns.iter().map(|id| planner.columns.column(*id)).collect();
            let groups = planner.estimator(rows).groups(keys.iter());
            (groups, cost + rows * planner.settings.cpu_row)
        }
        Logical::DistinctOn { input, keys, .. } => {
            let (rows, cost) = size(planner, input);
            let groups = planner.estimator(rows).groups(keys.iter());
            (groups, cost + rows * planner.settings.cpu_row)
        }
        Logical::Limit(limit) => {
            let (rows, cost) = size(planner, &limit.input);
            match &limit.limit {
                Some(Expr::Constant { value: types::Datum::Int8(count), .. }) => {
                    (rows.min(*count as f64).max(1.0), cost)
                }
                None | Some(Expr::Constant { .. }) => (rows, cost),
                Some(_) => (rows.min(UNKNOWN_LIMIT_ROWS), cost),
            }
        }
        Logical::SetOperation(operation) => operation
            .inputs
            .iter()
            .map(|input| size(planner, &input.0))
            .fold((0.0, 0.0), |sum, this| (sum.0 + this.0, sum.1 + this.1)),
        Logical::Join(join) => join_size(planner, join),
        Logical::Function { calls, .. } => {
            let rows = function_rows(calls.iter());
            (rows, rows * planner.settings.cpu_row)
        }
        Logical::ProjectSet { input, calls } => {
            let (rows, cost) = size(planner, input);
            let rows = rows * function_rows(calls.iter().map(|call| &call.1));
            (rows, cost + rows * planner.settings.cpu_row)
        }
        Logical::WorkingTable { id, .. } => {
            let rows = planner.working_rows(*id);
            (rows, rows * 0.02)
        }
        Logical::Recursive(_) => (200.0, 100.0),
    }
}

fn join_size(planner: &Planner<'_>, join: &Join) -> (f64, f64) {
    let (left, left_cost) = size(planner, &join.left);
    let (right, right_cost) = size(planner, &join.right);
    let rows = joined_rows(planner, join.kind, (&join.right, &join.on), (left, right));
    let cpu_row = planner.settings.cpu_row;
    let added_rows = (rows - left - right).max(0.0) * cpu_row;
    let mut lateral = Vec::new();
    lateral_columns(&join.right, &mut |id| lateral.extend(join.left.makes(id).then_some(id)));
    if !lateral.is_empty() {
        let runs = left.min(lateral_runs(planner, &lateral));
        return (rows, left_cost + runs * right_cost + left * right * cpu_row);
    }
    let by_keys = |outer_rows: f64, outer_cost: f64, inner: &Logical| {
        Some(outer_cost + outer_rows * cost_by_keys(planner, inner, &join.on)?)
    };
    let by_left = index_joinable(join.kind).then(|| by_keys(left, left_cost, &join.right));
    let by_right = matches!(join.kind, JoinKind::Inner | JoinKind::Right)
        .then(|| by_keys(right, right_cost, &join.left));
    let is_equality = |term: &Expr| matches!(comparison(term), Some((_, Comparison::Equal, _)));
    let mut whole = left_cost + right_cost + (left + right) * cpu_row;
    if !join.on.is_empty() && !join.on.iter().any(is_equality) {
        let terms: Vec<&Expr> = join.on.iter().collect();
        let searches = [(left, &join.right), (right, &join.left)].into_iter();
        let searches = searches
            .filter_map(|(runs, side)| Some(runs * cheapest_search(planner, side, &terms)?.0));
        whole += searches.fold(left * right * PAIR_COST, f64::min);
    }
    (rows, by_left.into_iter().chain(by_right).flatten().fold(whole, f64::min) + added_rows)
}

/// Visits the columns that the filters and the select list of a join's input `node` read.
fn lateral_columns(node: &Logical, visit: &mut dyn FnMut(ColumnId)) {
    limits::check();
    let input = match node {
        Logical::Table(table) => {
            return table.filter.iter().for_each(|term| walk::columns(term, visit));
        }
        Logical::Filter { input, conditions } => {
            conditions.iter().for_each(|term| walk::columns(term, visit));
            input
        }
        Logical::Project { input, items } => {
            items.iter().for_each(|item| walk::columns(&item.1, visit));
            input
        }
        Logical::Sort { input, .. } | Logical::Distinct { input, .. } => input,
        Logical::Aggregate(groups) => &groups.input,
        Logical::Limit(limit) => &limit.input,
        // Missing a reference only makes the estimate too low.
        _ => return,
    };
    lateral_columns(input, visit);
}

/// The greatest number of runs of a LATERAL input that reads the outer `columns`. Its rows are reused for
/// repeated values, but only statistics tell that values repeat.
pub(super) fn lateral_runs(planner: &Planner<'_>, columns: &[ColumnId]) -> f64 {
    let estimator = planner.estimator(f64::MAX);
    let values = |(place, id): (usize, &ColumnId)| match columns[..place].contains(id) {
        true => 1.0,
        false => estimator.column(*id, |_| estimator.distinct(*id)).unwrap_or(f64::INFINITY),
    };
    columns.iter().enumerate().map(values).product()
}

/// Estimates the fraction of the input's rows that satisfy the conditions. `rows` is the input's
/// row count.
pub fn kept_of(planner: &Planner<'_>, input: &Logical, rows: f64, conditions: &[Expr]) -> f64 {
    planner.estimator(rows).all(conditions).max(least_kept(planner, input, || rows, conditions))
}

/// A lower bound on the fraction of the `rows` of `input` that `conditions` keep. The bound is zero,
/// unless `input` is a left join and a condition tests a column of its right side with `IS NULL`.
/// Such a test keeps the unmatched rows, like an anti-join, even if the column holds no NULLs in
/// its table.
pub fn least_kept(
    planner: &Planner<'_>,
    input: &Logical,
    rows: impl FnOnce() -> f64,
    conditions: &[Expr],
) -> f64 {
    let Logical::Join(join) = input else { return 0.0 };
    let is_right = |id| join.right.makes(id);
    let is_unmatched = |term: &Expr| {
        matches!(term, Expr::IsNull { operand, negated: false }
            if as_column(operand).is_some_and(is_right))
    };
    if join.kind != JoinKind::Left || !conditions.iter().any(is_unmatched) {
        return 0.0;
    }
    let (rows, right_rows) = (rows(), size(planner, &join.right).0);
    let matched = match_fraction(planner, &join.on, &is_right, rows, right_rows);
    let others: Vec<Expr> = conditions.iter().filter(|term| !is_unmatched(term)).cloned().collect();
    kept_fraction(JoinKind::Anti, !join.on.is_empty(), matched)
        * planner.estimator(rows).all(&others)
}

/// Estimates the row count of a join whose sides have `left` and `right` rows.
pub fn joined_rows(
    planner: &Planner<'_>,
    kind: JoinKind,
    (right_side, on): (&Logical, &[Expr]),
    (left, right): (f64, f64),
) -> f64 {
    let all = left * right * join_selectivity(planner, on, left.max(right));
    let rows = match kind {
        JoinKind::Inner => all,
        JoinKind::Left => all.max(left),
        JoinKind::Right => all.max(right),
        JoinKind::Full => all.max(left + right),
        JoinKind::Semi | JoinKind::Anti | JoinKind::NullAwareAnti => {
            let is_right = |id| right_side.makes(id);
            left * kept_fraction(
                kind,
                !on.is_empty(),
                match_fraction(planner, on, &is_right, left, right),
            )
        }
    };
    rows.max(1.0)
}

/// The fraction of the pairs of rows that satisfy the conditions of a join. `rows` is the row count
/// of the larger side.
pub fn join_selectivity(planner: &Planner<'_>, on: &[Expr], rows: f64) -> f64 {
    let correlation = key_correlation(planner, on).max(shared_filters::correlation(planner, on));
    (planner.estimator(rows).all(on) * correlation).min(1.0)
}

/// The factor, at least one, by which the selectivities of `terms` underestimate a join when they are
/// multiplied.
///
/// The columns of a composite key are rarely independent. If two tables are joined by all columns of
/// a unique key of one, each row of the other is assumed to have one match, as with a foreign key.
pub fn key_correlation<'e>(
    planner: &Planner<'_>,
    terms: impl IntoIterator<Item = &'e Expr>,
) -> f64 {
    /// A column that is equated with a column of another table.
    struct Equated {
        column: ColumnId,
        other: ColumnId,
        attribute: AttributeNumber,
        /// The references to the two tables.
        tables: (ColumnId, ColumnId),
    }
    let estimator = planner.estimator(1.0);
    let mut equated = Vec::new();
    for (a, b, _) in terms.into_iter().filter_map(equal_columns) {
        for (column, other) in [(a, b), (b, a)] {
            if let Some(((own, attribute), (theirs, _))) =
                estimator.instance(column).zip(estimator.instance(other))
                && own != theirs
            {
                equated.push(Equated { column, other, attribute, tables: (own, theirs) });
            }
        }
    }
    // The rows of the table, and the factor, if these equalities cover one of its composite keys.
    let by_key = |tables: (ColumnId, ColumnId)| {
        let joined = || equated.iter().filter(move |one| one.tables == tables);
        let column = joined().nth(1)?.column;
        let rows = estimator.table_rows(column)?;
        let relation = planner.catalog.relation_by_oid(planner.columns.facts[column].table)?;
        let keys =
            relation.indexes.iter().filter(|index| index.unique && index.predicate.is_none());
        let combinations = |index: &catalog::Index| {
            let values = index.columns.iter().map(|key| {
                let one = joined().find(|one| key.key == IndexKey::Column(one.attribute))?;
                Some(estimator.distinct(one.column).max(estimator.distinct(one.other)))
            });
            values.product::<Option<f64>>().filter(|_| index.columns.len() > 1)
        };
        Some((rows, keys.filter_map(combinations).min_by(f64::total_cmp)? / rows))
    };
    let factor = |one: &Equated| {
        let (rows, factor) = by_key(one.tables)?;
        // If both tables have such a key, the smaller table refers to the larger one.
        let other = by_key((one.tables.1, one.tables.0));
        other.is_none_or(|(other_rows, _)| other_rows <= rows).then_some(factor)
    };
    equated.iter().filter_map(factor).fold(1.0, f64::max)
}

/// Estimates the fraction of a join's left rows that have a match. It assumes that the values of
/// the side with fewer distinct values are a subset of the other side's values. This is
/// PostgreSQL's `eqjoinsel_semi`, without its use of most common values.
pub fn match_fraction(
    planner: &Planner<'_>,
    on: &[Expr],
    is_right: &dyn Fn(ColumnId) -> bool,
    left_rows: f64,
    right_rows: f64,
) -> f64 {
    let mut fraction = 1.0f64;
    for term in on {
        let columns = match comparison(term) {
            Some((a, Comparison::Equal, b)) => as_column(a).zip(as_column(b)),
            _ => None,
        };
        let Some((a, b)) = columns else {
            fraction *= match comparison(term) {
                Some((_, Comparison::Equal, _)) | None => 0.5,
                // For an inequality, assume that every left row matches at least one right row.
                Some(_) => 1.0,
            };
            continue;
        };
        let (left, right) = if is_right(a) { (b, a) } else { (a, b) };
        let of_left = planner.estimator(left_rows).distinct(left);
        let of_right = planner.estimator(right_rows).distinct(right).min(right_rows);
        // NULL keys never match.
        fraction *= (of_right / of_left.max(1.0)).min(1.0)
            * (1.0 - planner.estimator(left_rows).nulls(left));
    }
    fraction
}

/// The fraction of the left rows that a semi- or anti-join keeps. `is_conditional` says whether a
/// match depends on the left row.
pub fn kept_fraction(kind: JoinKind, is_conditional: bool, match_fraction: f64) -> f64 {
    match kind {
        JoinKind::Semi => match_fraction.max(1e-6),
        // It keeps all rows or none. An estimate of one right row also stands for no row.
        _ if !is_conditional => 0.5,
        // Assume that an anti-join keeps some rows even if all values seem to match, because nobody
        // would write the query if it returned nothing.
        _ => (1.0 - match_fraction).max(0.02),
    }
}
