//! Bitmap scans. A bitmap scan searches an inverted index, or combines several index searches by
//! intersection (AND) or union (OR). It also searches a range whose width is only known at run time.

use std::collections::BTreeSet;

use catalog::IndexState;
use functions::context::NoSession;
use functions::inverted::{EntryQuery, InvertedClass};

use super::access::Access;
use super::cost::{self, DISABLED, Settings};
use super::index_conditions::is_known;
use super::index_search::{TableIndex, index_searches, parts_of, picked};
use super::index_shape::index_shape;
use super::join_order::fetch_cost;
use super::physical::Planner;
use super::selectivity::{Comparison, comparison, stripped};
use crate::expression::Expr;
use crate::logical::Table;
use crate::plan::{BitmapSource, Estimate, IndexRange};
use crate::walk;
use protocol::storage::Direction;
use protocol::threshold::Threshold;

/// An open range is not worth searching in a table whose scan costs less than this many of its rows.
const OPEN_RANGE_ROWS_MIN: Threshold = Threshold::new(16, 1..=2);
/// The assumed cost of searching an open range, relative to that of a scan.
const OPEN_RANGE_COST: f64 = 0.9;

/// The index searches of a candidate bitmap scan. Its conditions still refer to columns by id, not
/// by position in a row.
#[derive(Clone)]
pub struct BitmapAccess {
    pub source: BitmapSource,
    /// The conditions that the indexes use. `rest` holds the others.
    pub recheck: Vec<Expr>,
    pub rest: Vec<Expr>,
    /// See [`crate::plan::Bitmap::entries_max`].
    pub entries_max: Option<usize>,
}

/// A column of an inverted index, to be matched with conditions.
struct InvertedKey {
    index: usize,
    column: usize,
    class: InvertedClass,
    key: Expr,
}

/// The commutator of an operator.
fn swapped(operator: &str) -> Option<&'static str> {
    Some(match operator {
        "@>" => "<@",
        "<@" => "@>",
        "&&" => "&&",
        "@@" => "@@",
        "=" => "=",
        "%" => "%",
        "<%" => "%>",
        "<<%" => "%>>",
        "-|-" => "-|-",
        "<" => ">",
        "<=" => ">=",
        ">" => "<",
        ">=" => "<=",
        "<<" => ">>",
        "<<=" => ">>=",
        ">>" => "<<",
        ">>=" => "<<=",
        _ => return None,
    })
}

/// Returns the cheapest bitmap scan over a combination of indexes. `plain` holds the table's other
/// access paths, starting with the sequential scan.
pub(super) fn bitmap_access(
    planner: &Planner<'_>,
    table: &Table,
    terms: &[&Expr],
    plain: &[Access],
    pages: f64,
) -> Option<Access> {
    if plain.iter().any(|access| access.unique) {
        return None;
    }
    let (whole, keys) = (&plain[0], inverted_keys(planner, table, terms));
    let size = (whole.read, pages);
    let of_term = |term: &&Expr| bitmap_source(planner, table, term, (&keys, terms), size);
    let mut found: Vec<BitmapSource> = terms.iter().filter_map(of_term).collect();
    let searches = plain
        .iter()
        .filter(|access| access.direction == Direction::Ascending && !access.ranges.is_empty());
    // Intersect B-tree indexes only if the table has statistics. With guessed selectivities, the
    // plan might read one index in full, although another index alone would find the few matching
    // rows.
    if found.len() + searches.clone().count() > 1
        && planner.statistics(table.relation.oid).is_some()
    {
        found.extend(searches.filter_map(|access| {
            let mut estimate = ranges_estimate(&planner.settings, access.read, 1.0, pages);
            estimate.total_cost += access.estimate.startup_cost;
            Some(BitmapSource::Ranges {
                index: access.index?,
                ranges: access.ranges.clone(),
                condition: walk::conjunction(access.consumed.clone())?,
                estimate,
            })
        }));
    }
    // Start with the most selective index search, and add each further search to the bitmap if that
    // lowers the total cost.
    found.sort_by(|left, right| estimate(left).rows.total_cmp(&estimate(right).rows));
    let (mut sources, mut recheck) = (Vec::new(), Vec::<Expr>::new());
    let mut chosen: Option<(f64, Estimate)> = None;
    for candidate in found {
        let mut own = Vec::new();
        walk::conjuncts(condition(&candidate), &mut own);
        if own.iter().any(|term| is_repeated(term, &recheck)) {
            continue;
        }
        sources.push(candidate);
        let index = combined(&sources, whole.read, true);
        let total = heap_cost(planner, table, &index, pages, terms.len());
        if chosen.is_none_or(|known| total < known.0) {
            chosen = Some((total, index));
            recheck.extend(own);
        } else {
            sources.pop();
        }
    }
    // A single B-tree index needs no bitmap: a plain index scan covers that case.
    let (total, index) =
        chosen.filter(|_| !matches!(sources[..], [BitmapSource::Ranges { .. }]))?;
    let consumed = recheck.clone();
    let is_rechecked = |term: &Expr| recheck.iter().any(|known| walk::same(known, term));
    let rest: Vec<Expr> =
        terms.iter().filter(|term| !is_rechecked(term)).map(|term| (*term).clone()).collect();
    let source = match sources.len() {
        1 => sources.remove(0),
        _ => BitmapSource::And(sources),
    };
    let disabled = if planner.settings.bitmap_scan { 0.0 } else { DISABLED };
    Some(Access {
        index: None,
        index_only: false,
        ranges: Vec::new(),
        direction: Direction::Ascending,
        rest: whole.rest.clone(),
        order: whole.order.clone(),
        estimate: Estimate {
            startup_cost: index.total_cost + disabled,
            total_cost: total + disabled,
            ..whole.estimate
        },
        consumed,
        equal_columns: 0,
        unique: false,
        read: index.rows,
        bitmap: Some(BitmapAccess { source, recheck, rest, entries_max: None }),
        nearest: None,
    })
}

/// The access path for an *open range*: one that an outer value bounds, and that is estimated to be too
/// wide for an index scan. Each run searches the index, and reads the table if the range is that wide.
pub(super) fn open_range_access(
    planner: &Planner<'_>,
    table: &Table,
    plain: &[Access],
    pages: f64,
) -> Option<Access> {
    let (whole, settings) = (&plain[0], &planner.settings);
    let scan_cost = whole.estimate.total_cost;
    let is_own = |id| (table.first..table.end()).contains(&id);
    let is_outer_bound = |term: &Expr| {
        comparison(term).is_some_and(|parts| parts.1 != Comparison::Equal)
            && !planner.is_invariant(term, &is_own)
    };
    let has_parameter = |term| walk::any(term, &|part| matches!(part, Expr::ExecParameter { .. }));
    let is_searched = planner.is_repeated() || table.filter.iter().any(has_parameter);
    if !is_searched || !settings.bitmap_scan || scan_cost >= DISABLED {
        return None;
    }
    let search = (plain.iter().filter(|access| access.consumed.iter().any(is_outer_bound)))
        .min_by(|a, b| a.estimate.total_cost.total_cmp(&b.estimate.total_cost))
        .filter(|access| (scan_cost..DISABLED).contains(&access.estimate.total_cost))?;
    let entries_max = (search.read * scan_cost / search.estimate.total_cost) as usize;
    if entries_max < OPEN_RANGE_ROWS_MIN.get() {
        return None;
    }
    let estimate = ranges_estimate(settings, entries_max as f64, 1.0, pages);
    let source = BitmapSource::Ranges {
        index: search.index?,
        ranges: search.ranges.clone(),
        condition: walk::conjunction(search.consumed.clone())?,
        estimate,
    };
    let recheck = search.consumed.clone();
    let mut rest = whole.rest.clone();
    rest.retain(|term| !recheck.iter().any(|known| walk::same(known, term)));
    let total_cost = scan_cost * OPEN_RANGE_COST;
    Some(Access {
        estimate: Estimate {
            startup_cost: estimate.total_cost.min(total_cost),
            total_cost,
            ..whole.estimate
        },
        consumed: recheck.clone(),
        read: search.read,
        bitmap: Some(BitmapAccess { source, recheck, rest, entries_max: Some(entries_max) }),
        ..whole.clone()
    })
}

fn inverted_keys(planner: &Planner<'_>, table: &Table, terms: &[&Expr]) -> Vec<InvertedKey> {
    let mut keys = Vec::new();
    for (position, index) in table.relation.indexes.iter().enumerate() {
        if !index.is_inverted() || index.state != IndexState::Valid {
            continue;
        }
        let Some(shape) = index_shape(planner, table, position) else { continue };
        if !shape.contains_all_rows(planner, terms) {
            continue;
        }
        let classes = index.inverted_classes();
        keys.extend(shape.keys.iter().zip(classes).enumerate().map(|(place, (key, class))| {
            InvertedKey { index: position, column: place, class, key: key.expression.clone() }
        }));
    }
    keys
}

fn bitmap_source(
    planner: &Planner<'_>,
    table: &Table,
    term: &Expr,
    (keys, terms): (&[InvertedKey], &[&Expr]),
    (rows, pages): (f64, f64),
) -> Option<BitmapSource> {
    limits::check();
    match term {
        Expr::Or(sides) => {
            let mut sources = Vec::with_capacity(sides.len());
            for side in sides {
                let inverted = bitmap_source(planner, table, side, (keys, terms), (rows, pages));
                let ranges = ranges_of_side(planner, table, side, terms, (rows, pages));
                let fewer = |a: &BitmapSource, b: &BitmapSource| {
                    estimate(a).rows.total_cmp(&estimate(b).rows)
                };
                sources.push(inverted.into_iter().chain(ranges).min_by(fewer)?);
            }
            Some(BitmapSource::Or(sources))
        }
        Expr::And(parts) => {
            let mut sources: Vec<BitmapSource> = parts
                .iter()
                .filter_map(|part| {
                    bitmap_source(planner, table, part, (keys, terms), (rows, pages))
                })
                .collect();
            match sources.len() {
                0 => None,
                1 => Some(sources.remove(0)),
                _ => Some(BitmapSource::And(sources)),
            }
        }
        Expr::Call(call) if !keys.is_empty() => {
            let operator = crate::explain::deparse::operator_name(call.function.oid)?;
            let [left, right] = call.arguments.as_slice() else {
                return None;
            };
            let direct = keys.iter().map(|key| (key, Some(operator), left, right));
            let turned = keys.iter().map(|key| (key, swapped(operator), right, left));
            direct.chain(turned).find_map(|(key, operator, value, argument)| {
                let operator = operator.filter(|name| key.class.has_operator(name))?;
                let fits = walk::same(indexed_value(value), indexed_value(&key.key))
                    && call.function.arguments.iter().all(|ty| key.class.takes_operand(*ty))
                    && is_known(argument, table);
                if !fits {
                    return None;
                }
                let lookups = lookups(key.class, operator, argument)?;
                let kept = (rows * planner.estimator(rows).of(term)).max(1.0);
                Some(BitmapSource::Index {
                    index: key.index,
                    column: key.column,
                    class: key.class,
                    operator,
                    argument: argument.clone(),
                    condition: Expr::Call(call.clone()),
                    estimate: index_estimate(&planner.settings, kept, lookups, pages),
                })
            })
        }
        _ => None,
    }
}

/// Removes the casts that do not change a value's entries in an inverted index.
fn indexed_value(expr: &Expr) -> &Expr {
    let expr = stripped(expr);
    if let Expr::Cast(cast) = expr
        && (walk::type_of(&cast.operand).oid, cast.ty.oid) == (types::oid::CITEXT, types::oid::TEXT)
    {
        return stripped(&cast.operand);
    }
    expr
}

/// Finds the most selective B-tree index ranges for `side`, which is one branch of an OR. The
/// ranges may also use `terms`, the table's conditions outside that OR.
fn ranges_of_side(
    planner: &Planner<'_>,
    table: &Table,
    side: &Expr,
    terms: &[&Expr],
    (rows, pages): (f64, f64),
) -> Option<BitmapSource> {
    let mut all = parts_of(side);
    let own = all.len();
    all.extend(terms.iter().filter(|term| !matches!(term, Expr::Or(_))));
    let mut best: Option<BitmapSource> = None;
    for (position, index) in table.relation.indexes.iter().enumerate() {
        if index.state != IndexState::Valid || index.is_inverted() || index.is_vector() {
            continue;
        }
        let shape = index_shape(planner, table, position);
        let Some(shape) = shape.filter(|shape| shape.contains_all_rows(planner, &all)) else {
            continue;
        };
        let needs_side = !shape.predicate.is_empty() && !shape.contains_all_rows(planner, terms);
        for search in
            index_searches(planner, TableIndex { table, index, shape: &shape, rows }, &all)
        {
            if !needs_side && !search.used[..own].contains(&true) {
                continue;
            }
            let kept = cost::whole_rows(rows * search.fraction);
            if best.as_ref().is_none_or(|known| kept < estimate(known).rows) {
                let consumed = picked(&all, &search.used).into_iter().cloned().collect();
                best = Some(BitmapSource::Ranges {
                    index: position,
                    ranges: search.ranges,
                    condition: walk::conjunction(consumed).unwrap_or_else(|| side.clone()),
                    estimate: ranges_estimate(
                        &planner.settings,
                        kept,
                        search.lookups + search.skips * 8.0,
                        pages,
                    ),
                });
            }
        }
    }
    best
}

fn ranges_estimate(settings: &Settings, kept: f64, lookups: f64, pages: f64) -> Estimate {
    let mut estimate = index_estimate(settings, kept, 1.0, pages);
    estimate.total_cost += (lookups - 1.0) * settings.round_trip;
    estimate
}

fn index_estimate(settings: &Settings, kept: f64, lookups: f64, pages: f64) -> Estimate {
    let read = kept * lookups.min(4.0);
    let total = lookups * (settings.random_page * 0.5 + settings.round_trip)
        + (read / 200.0).ceil().min(pages) * settings.random_page * 0.5
        + read * settings.cpu_index_row;
    Estimate { startup_cost: 0.0, total_cost: total, rows: kept, width: 0 }
}

/// The total cost of a bitmap scan: searching the indexes, then fetching the rows in storage order.
/// As in PostgreSQL, Mackert and Lohman's formula gives the number of pages fetched, and the cost
/// per page falls as more of the table is read.
fn heap_cost(
    planner: &Planner<'_>,
    table: &Table,
    index: &Estimate,
    pages: f64,
    terms: usize,
) -> f64 {
    let (settings, rows) = (&planner.settings, index.rows);
    let read = (2.0 * pages * rows / (2.0 * pages + rows)).min(pages).max(1.0);
    let step = settings.random_page - settings.sequential_page;
    let page = settings.random_page - step * (read / pages.max(1.0)).sqrt();
    index.total_cost
        + (read * page).min(rows * fetch_cost(planner, table))
        + settings.round_trip * (rows / cost::LOOKUP_BATCH).ceil()
        + rows * (settings.cpu_row + terms as f64 * settings.cpu_operator)
}

/// Estimates the number of lookups in an inverted index that a condition with this operator and
/// argument needs. Returns `None` if the index cannot exclude any rows for it.
fn lookups(class: InvertedClass, operator: &str, argument: &Expr) -> Option<f64> {
    fn count(query: &EntryQuery) -> f64 {
        match query {
            EntryQuery::All | EntryQuery::Nothing => 0.0,
            EntryQuery::Entry(_) | EntryQuery::Prefix(_) => 1.0,
            // An index on a range column groups its values into classes by their length, and a
            // query searches one interval of index keys in each class. Most classes are empty, so
            // count each interval as a fraction of a lookup.
            EntryQuery::Between(..) => 0.25,
            EntryQuery::AtLeast(_, entries) => entries.len() as f64,
            EntryQuery::And(parts) | EntryQuery::Or(parts) => parts.iter().map(count).sum(),
        }
    }
    let Expr::Constant { value, .. } = argument else {
        return Some(2.0);
    };
    // The estimate assumes the default thresholds, so that the plan depends on no setting.
    match class.query(operator, value, &NoSession::default()) {
        Ok(EntryQuery::All) | Err(_) => None,
        Ok(query) => Some(count(&query).max(1.0)),
    }
}

/// The condition that an index search, or an AND or OR of such searches, implements.
fn condition(source: &BitmapSource) -> Expr {
    let all = |parts: &[BitmapSource]| parts.iter().map(condition).collect();
    match source {
        BitmapSource::Index { condition, .. } | BitmapSource::Ranges { condition, .. } => {
            condition.clone()
        }
        BitmapSource::And(parts) => Expr::And(all(parts)),
        BitmapSource::Or(parts) => Expr::Or(all(parts)),
    }
}

/// The estimated rows and cost of an index search, or of an AND or OR of such searches.
pub fn estimate(source: &BitmapSource) -> Estimate {
    match source {
        BitmapSource::Index { estimate, .. } | BitmapSource::Ranges { estimate, .. } => *estimate,
        BitmapSource::And(parts) => combined(parts, f64::MAX, true),
        BitmapSource::Or(parts) => combined(parts, f64::MAX, false),
    }
}

fn combined(parts: &[BitmapSource], table_rows: f64, all: bool) -> Estimate {
    let mut total = Estimate { startup_cost: 0.0, total_cost: 0.0, rows: 0.0, width: 0 };
    for (place, part) in parts.iter().enumerate() {
        let part = estimate(part);
        total.total_cost += part.total_cost;
        total.rows = match (place, all) {
            (0, _) => part.rows,
            (_, false) => total.rows + part.rows,
            // For an AND of index searches, assume that their conditions are independent if the
            // table's size is known. Otherwise use the smaller row count.
            (_, true) if table_rows < f64::MAX => {
                (total.rows * part.rows / table_rows.max(1.0)).max(1.0)
            }
            (_, true) => total.rows.min(part.rows),
        };
    }
    total
}

/// Whether the condition `term` overlaps one of the `known` conditions, so that their selectivities
/// are not independent. Two conditions overlap if they are equal, or if they share a column and at
/// least one of them is an OR.
fn is_repeated(term: &Expr, known: &[Expr]) -> bool {
    let columns = |expr: &Expr| {
        let mut found = BTreeSet::new();
        walk::columns(expr, &mut |id| {
            found.insert(id);
        });
        found
    };
    let is_or = |expr: &Expr| matches!(expr, Expr::Or(_));
    known.iter().any(|other| {
        walk::same(term, other)
            || (is_or(term) || is_or(other)) && !columns(term).is_disjoint(&columns(other))
    })
}

/// Calls `visit` with each expression in `source`. The second argument of `visit` is true for a
/// condition over the scan's columns, and false for a value that an index is searched for.
pub fn parts_mut(
    source: &mut BitmapSource,
    visit: &mut dyn FnMut(&mut Expr, bool) -> types::SqlResult<()>,
) -> types::SqlResult<()> {
    match source {
        BitmapSource::Index { argument, condition, .. } => {
            visit(argument, false)?;
            visit(condition, true)
        }
        BitmapSource::Ranges { ranges, condition, .. } => {
            let mut values = ranges.iter_mut().flat_map(IndexRange::values_mut);
            values.try_for_each(|value| visit(value, false))?;
            visit(condition, true)
        }
        BitmapSource::And(parts) | BitmapSource::Or(parts) => {
            parts.iter_mut().try_for_each(|part| parts_mut(part, visit))
        }
    }
}
