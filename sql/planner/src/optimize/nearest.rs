//! The access path of an approximate vector index: a scan in the order of `vector <-> value`.
//!
//! Such a scan can miss rows, so it is used only below a LIMIT. Like any ordered scan, it may feed
//! filters, joins, windows and a Merge Append.

use catalog::{Index, IndexState, VectorLayout};

use super::Rule;
use super::access::{Access, table_size};
use super::cost::DISABLED;
use super::index_conditions::is_known;
use super::index_shape::index_shape;
use super::physical::Planner;
use super::selectivity::stripped;
use crate::explain::deparse::operator_name;
use crate::expression::{Expr, SortKey};
use crate::logical::{Logical, Table};
use crate::plan::{Estimate, Nearest, Probes};
use crate::walk;

const DEFAULT_EF_SEARCH: f64 = 40.0;
/// The default `lists` option of an `ivfflat` index.
const DEFAULT_LISTS: f64 = 100.0;
/// The cost of fetching a row and computing its distance, and of scoring a quantized entry, in units
/// of a sequential page read.
const FETCHED_ROW: f64 = 0.3;
const SCORED_ENTRY: f64 = 0.004;

/// The LIMIT above the tree that is being planned.
#[derive(Clone, Copy)]
pub(super) struct EnclosingLimit {
    pub rows: f64,
    pub is_constant: bool,
}

/// Whether `value` is a distance by which a vector index could order rows.
pub(super) fn is_distance(value: &Expr) -> bool {
    matches!(value, Expr::Call(call)
        if functions::extensions::of_function(call.function.oid) == Some("vector")
            && operator_name(call.function.oid).is_some()
            && call.ty.oid == types::oid::FLOAT8)
        && !walk::has_effects(value)
}

/// Whether the join input `own` can provide the order of `key`. A distance may also use values from
/// outside the join, which `others` do not produce.
pub(super) fn is_key_of<'l>(
    key: &SortKey,
    own: &Logical,
    others: impl Iterator<Item = &'l Logical> + Clone,
) -> bool {
    let is_available = |id| own.makes(id) || !others.clone().any(|other| other.makes(id));
    walk::all_columns(&key.expression, &|id| own.makes(id))
        || is_distance(&key.expression)
            && walk::all_columns(&key.expression, &is_available)
            && !walk::all_columns(&key.expression, &|id| !own.makes(id))
}

/// The scans of vector indexes that return the table's rows by the first key of `order`. `goal` is the
/// number of rows that will be read, and `whole` is the sequential scan.
pub(super) fn nearest_accesses(
    planner: &Planner<'_>,
    table: &Table,
    whole: &Access,
    (order, goal): (&[SortKey], f64),
) -> Vec<Access> {
    let first = order.first().filter(|key| !key.descending && !key.nulls_first);
    let (Some(key), Some(limit)) = (first, planner.enclosing_limit) else { return Vec::new() };
    if !planner.uses(Rule::UseIndexes) || !is_distance(&key.expression) {
        return Vec::new();
    }
    let table_rows = table_size(planner, table).0;
    let access = |(position, index): (usize, &Index)| {
        let query = query_argument(planner, table, position, &key.expression)?;
        let setting = |name: &str| planner.catalog.planner_setting(name);
        let number = |name: &str| setting(name)?.parse::<f64>().ok();
        let (probes, mode) = if index.access_method() == "hnsw" {
            let factor = number("hnsw.ef_search").map_or(1.0, |ef| ef / DEFAULT_EF_SEARCH);
            (Probes::Factor(factor), setting("hnsw.iterative_scan"))
        } else {
            let lists = number("ivfflat.probes").unwrap_or(1.0) as u32;
            (Probes::Lists(lists), setting("ivfflat.iterative_scan"))
        };
        let nearest = Nearest {
            distance: key.expression.clone(),
            query,
            rows: if limit.is_constant { goal } else { 1.0 },
            rows_per_result: (goal / limit.rows.max(1.0)).max(1.0),
            table_rows,
            probes,
            is_relaxed: mode.is_some_and(|mode| mode == "relaxed_order"),
        };
        let startup_cost = startup_cost(planner, index, probes, table_rows);
        let total_cost = startup_cost + table_rows * FETCHED_ROW;
        Some(Access {
            index: Some(position),
            order: vec![key.clone()],
            estimate: Estimate { startup_cost, total_cost, ..whole.estimate },
            nearest: Some(Box::new(nearest)),
            // An entry can be out of date, so even the predicate of a partial index is checked.
            ..whole.clone()
        })
    };
    table.relation.indexes.iter().enumerate().filter_map(access).collect()
}

/// The position of the query vector among the arguments of `distance`, if the index at `position`
/// orders by that distance and has all rows that pass the table's filter.
fn query_argument(
    planner: &Planner<'_>,
    table: &Table,
    position: usize,
    distance: &Expr,
) -> Option<usize> {
    let (index, Expr::Call(call)) = (&table.relation.indexes[position], distance) else {
        return None;
    };
    if index.state != IndexState::Valid
        || index.vector_layout()? == VectorLayout::KeysOnly
        || index.vector_class()?.function != call.function.oid
    {
        return None;
    }
    let shape = index_shape(planner, table, position)?;
    let ([key], [left, right]) = (&shape.keys[..], &call.arguments[..]) else { return None };
    let is_key = |value: &Expr| {
        walk::same(value, &key.expression) || walk::same(stripped(value), &key.expression)
    };
    let query = [(right, left), (left, right)]
        .into_iter()
        .position(|(indexed, query)| is_key(indexed) && is_known(query, table))?;
    shape.contains_all_rows(planner, &Vec::from_iter(&table.filter)).then_some(query)
}

/// The cost of reading the lists that precede the first row.
fn startup_cost(planner: &Planner<'_>, index: &Index, probes: Probes, rows: f64) -> f64 {
    let option = index.options.iter().find(|(name, _)| name == "lists");
    let asked = option.and_then(|(_, value)| value.parse().ok()).unwrap_or(DEFAULT_LISTS);
    let lists = match probes {
        Probes::Factor(_) => (2.0 * rows.sqrt()).min(rows / 128.0),
        Probes::Lists(_) => asked.min(rows),
    };
    let lists = lists.max(1.0);
    let read = match probes {
        Probes::Factor(_) => probes.patience(lists as usize),
        Probes::Lists(_) => probes.least(lists as usize),
    };
    let settings = &planner.settings;
    lists * settings.cpu_operator
        + lists.min(read as f64) * (settings.round_trip + rows / lists * SCORED_ENTRY)
        + if settings.index_scan { 0.0 } else { DISABLED }
}
