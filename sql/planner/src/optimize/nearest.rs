//! Plans `ORDER BY vector <-> value LIMIT n` with an approximate vector index, which clusters the
//! rows into *lists*.
//!
//! The scan below the sort yields the rows of the lists nearest to the value, and reads further
//! lists until it has enough rows. The sort then orders them. So a filter makes the scan read more
//! lists, but never shortens the result.

use catalog::{Index, IndexKey, IndexState};

use super::cost::DISABLED;
use super::implied::implied;
use super::physical::Planner;
use super::selectivity::stripped;
use crate::catalog_view::CatalogView;
use crate::expression::{Expr, SortKey};
use crate::plan::{Effort, Nearest, Operator, Plan, Scan, ScanColumn};
use crate::walk;

/// The default of `hnsw.ef_search`. A Quorate vector index groups its rows into lists of nearby
/// vectors. With this default, a search reads sqrt(n) of the index's n lists.
const DEFAULT_EF_SEARCH: f64 = 40.0;
/// The default `lists` option of an `ivfflat` index.
const DEFAULT_LISTS: f64 = 100.0;
/// The extra cost of fetching a row through the vector index instead of by a sequential scan, in
/// units of a sequential page read.
const FETCHED_ROW: f64 = 0.08;

/// Makes the scan below a sort use a vector index, if the sort is by distance and the index is
/// cheaper. `wanted` is the estimated number of rows that the LIMIT needs.
pub(super) fn use_nearest(
    planner: &Planner<'_>,
    below: &mut Plan,
    keys: &[SortKey],
    limit: &Expr,
    offset: Option<&Expr>,
    wanted: f64,
) {
    let Some(first) = keys.first().filter(|key| !key.descending && !key.nulls_first) else {
        return;
    };
    let estimate = scan_estimate(below);
    let Some((scan, distance)) = scan_below(below, first.expression.clone()) else { return };
    let Some(mut nearest) = search(&distance, scan, limit, offset) else { return };
    let Some(position) = distance_index(planner.catalog, scan, &distance, nearest.column) else {
        return;
    };
    let index = &scan.relation.indexes[position];
    nearest.effort = search_effort(planner.catalog, index);
    let rows = planner.statistics(scan.relation.oid).map(|statistics| statistics.rows);
    let rows = rows.unwrap_or(estimate.rows).max(1.0);
    let lists = lists_of(index, rows);
    let least = nearest.effort.lists(lists as usize) as f64 / lists;
    // Estimate the fraction of the vector index's lists (clusters of rows) that the search reads.
    // With a selective filter, more lists must be read to find enough rows.
    let share = least.max(wanted / estimate.rows.max(1.0)).min(1.0);
    let disabled = if planner.settings.index_scan { 0.0 } else { DISABLED };
    let is_disabled = estimate.total_cost >= DISABLED;
    let in_order = (estimate.total_cost - if is_disabled { DISABLED } else { 0.0 }) / rows;
    let cost = lists * planner.settings.cpu_operator
        + share * lists * planner.settings.round_trip
        + share * rows * (in_order + FETCHED_ROW)
        + disabled;
    if cost >= estimate.total_cost {
        return;
    }
    set_estimate(below, cost, (estimate.rows * share).max(1.0));
    if let Some((scan, _)) = scan_below(below, first.expression.clone()) {
        scan.index = Some(position);
        scan.nearest = Some(Box::new(nearest));
    }
}

fn search_effort(catalog: &dyn CatalogView, index: &Index) -> Effort {
    let setting = |name: &str| catalog.planner_setting(name)?.parse::<f64>().ok();
    if index.method == "hnsw" {
        Effort::Root(setting("hnsw.ef_search").unwrap_or(DEFAULT_EF_SEARCH) / DEFAULT_EF_SEARCH)
    } else {
        Effort::Lists(setting("ivfflat.probes").unwrap_or(1.0) as u32)
    }
}

/// Finds a vector index on `column`. The index must support the function that `distance` calls, and
/// must contain all rows that the scan may yield. Returns the index's position among the table's
/// indexes.
fn distance_index(
    catalog: &dyn CatalogView,
    scan: &Scan,
    distance: &Expr,
    column: usize,
) -> Option<usize> {
    let Expr::Call(call) = distance else { return None };
    let ScanColumn::Attribute(attribute) = *scan.columns.get(column)? else { return None };
    let number = scan.relation.columns.get(attribute)?.number;
    scan.relation.indexes.iter().position(|index| {
        let class = index.vector_class();
        index.state == IndexState::Valid
            && class.is_some_and(|class| class.distance_function() == call.function.oid)
            && index.columns[0].key == IndexKey::Column(number)
            && covers_filter(catalog, index, scan)
    })
}

fn covers_filter(catalog: &dyn CatalogView, index: &Index, scan: &Scan) -> bool {
    let Some(sql) = &index.predicate else { return true };
    let bound = crate::bind_key_expression(&scan.relation, sql, catalog);
    let (Ok(predicate), Some(mut filter)) = (bound, scan.filter.clone()) else { return false };
    // Rewrite the filter to refer to columns by their position in the relation, as the index
    // predicate does, instead of by their position in the scan's output.
    walk::replace(&mut filter, &mut |part| match part {
        Expr::Column { index, ty } => match scan.columns.get(*index) {
            Some(ScanColumn::Attribute(attribute)) => {
                Some(Expr::Column { index: *attribute, ty: *ty })
            }
            _ => Some(Expr::Constant { value: types::Datum::Null, ty: *ty }),
        },
        _ => None,
    });
    implied(catalog.types(), &super::booleans::normalized(predicate), &[&filter])
}

/// The estimated number of lists (clusters of nearby vectors) in a vector index.
fn lists_of(index: &Index, rows: f64) -> f64 {
    let option = index.options.iter().find(|(name, _)| name == "lists");
    let asked = option.and_then(|(_, value)| value.parse::<f64>().ok());
    let lists = if index.method == "hnsw" { rows.sqrt() } else { asked.unwrap_or(DEFAULT_LISTS) };
    lists.min(rows).max(1.0)
}

/// If the plan is a plain scan below projections, returns the scan, and the sort key `key`
/// rewritten as an expression over the scan's columns.
fn scan_below(plan: &mut Plan, mut key: Expr) -> Option<(&mut Scan, Expr)> {
    match &mut plan.operator {
        Operator::Project { input, expressions } => {
            walk::replace(&mut key, &mut |part| match part {
                Expr::Column { index, .. } => expressions.get(*index).cloned(),
                _ => None,
            });
            scan_below(input, key)
        }
        Operator::Scan(scan)
            if scan.ranges.is_empty()
                && scan.bitmap.is_none()
                && !scan.index_only
                && scan.limit.is_none() =>
        {
            Some((scan, key))
        }
        _ => None,
    }
}

fn scan_estimate(plan: &Plan) -> crate::plan::Estimate {
    match &plan.operator {
        Operator::Project { input, .. } => scan_estimate(input),
        _ => plan.estimate,
    }
}

fn set_estimate(plan: &mut Plan, cost: f64, rows: f64) {
    if let Operator::Project { input, .. } = &mut plan.operator {
        set_estimate(input, cost, rows);
    }
    plan.estimate.startup_cost = 0.0;
    plan.estimate.total_cost = cost;
    plan.estimate.rows = rows.round_ties_even();
}

/// Builds a nearest-neighbor search from `distance`. Returns `None` unless that expression is the
/// distance between a column of the scan and a value that is known before the scan starts.
fn search(distance: &Expr, scan: &Scan, limit: &Expr, offset: Option<&Expr>) -> Option<Nearest> {
    let Expr::Call(call) = distance else { return None };
    let [left, right] = call.arguments.as_slice() else { return None };
    let is_known = |expr: &Expr| {
        walk::all_columns(expr, &|_| false) && !walk::is_volatile(expr) && !walk::has_subplan(expr)
    };
    let (column, query) = match (stripped(left), stripped(right)) {
        (Expr::Column { index, .. }, _) if is_known(right) => (*index, right),
        (_, Expr::Column { index, .. }) if is_known(left) => (*index, left),
        _ => return None,
    };
    (column < scan.columns.len()).then(|| Nearest {
        column,
        query: query.clone(),
        limit: limit.clone(),
        offset: offset.cloned(),
        effort: Effort::Lists(1),
        condition: distance.clone(),
    })
}
