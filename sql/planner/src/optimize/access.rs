//! Access paths for one table: a sequential scan, index ranges or a bitmap.

use catalog::IndexState;
use protocol::storage::Direction;
use types::SqlType;

use super::Rule;
use super::bitmap::{BitmapAccess, bitmap_access, open_range_access};
use super::cost::{self, DISABLED, Settings};
use super::index_conditions::{holds_text_search, is_known};
use super::index_search::{IndexSearch, TableIndex, index_searches, picked};
use super::index_shape::index_shape;
use super::join_order::{fetch_cost, lookup_cost, repeated_search_cost};
use super::physical::Planner;
use super::selectivity::{Comparison, comparison, stripped};
use super::shared_filters::correlation;
use crate::catalog_view::CatalogView;
use crate::expression::{Expr, SortKey};
use crate::logical::{ColumnId, Table};
use crate::plan::{Estimate, IndexRange, JoinKind, Nearest};
use crate::walk;

/// An access path for a table.
#[derive(Clone)]
pub struct Access {
    pub index: Option<usize>,
    pub index_only: bool,
    /// The index ranges to scan. Their expressions still refer to columns by `ColumnId`, not by
    /// position in a row.
    pub ranges: Vec<IndexRange>,
    pub direction: Direction,
    /// The conditions that the index ranges do not enforce, and that must still be checked for each
    /// row.
    pub rest: Vec<Expr>,
    pub order: Vec<SortKey>,
    pub estimate: Estimate,
    /// The conditions that the ranges were derived from.
    pub consumed: Vec<Expr>,
    pub equal_columns: usize,
    /// Whether the conditions fix every column of a unique index to one value, so that at most one
    /// row matches.
    pub unique: bool,
    /// The estimated number of rows in the index ranges, before the remaining conditions filter
    /// them.
    pub read: f64,
    /// The bitmap of a bitmap scan; `None` for other access paths.
    pub bitmap: Option<BitmapAccess>,
    /// The search of a vector index. Its expression refers to columns by `ColumnId`.
    pub nearest: Option<Box<Nearest>>,
}

/// The estimated row count and page count of the whole table.
pub fn table_size(planner: &Planner<'_>, table: &Table) -> (f64, f64) {
    // Ignore statistics that show an empty table. Such a table, often a queue, may be filled at any
    // moment.
    let statistics = planner.statistics(table.relation.oid).filter(|known| known.rows > 0.0);
    let analyzed = statistics.as_ref().map_or(0.0, |known| known.rows);
    let added = planner.catalog.added_rows(table.relation.oid, analyzed);
    if let Some(statistics) = statistics {
        let bytes = statistics.size_bytes * (1.0 + added / analyzed);
        return (analyzed + added, (bytes / cost::PAGE_BYTES).ceil().max(1.0));
    }
    let width: u32 = table
        .relation
        .live_columns()
        .map(|column| cost::type_width(SqlType::with_modifier(column.type_oid, column.modifier)))
        .sum();
    let aligned = f64::from(width.div_ceil(8) * 8 + 28);
    let per_page = ((cost::PAGE_BYTES - 24.0) / aligned).floor().max(1.0);
    let rows = added.max(per_page * cost::DEFAULT_PAGES);
    (rows, (rows / per_page).ceil())
}

/// All candidate access paths of a table, starting with the sequential scan. `extra` holds join
/// conditions that compare the table's columns with values known before the table is read.
pub fn access_paths(
    planner: &Planner<'_>,
    table: &Table,
    extra: &[Expr],
    needed: &dyn Fn(ColumnId) -> bool,
) -> Vec<Access> {
    let (rows, pages) = table_size(planner, table);
    let estimator = planner.estimator(rows);
    let joined = estimator.all(extra) * correlation(planner, extra);
    let kept = cost::whole_rows(rows * estimator.all(&table.filter) * joined);
    let width = width_of(planner, table, needed);
    let terms: Vec<&Expr> = table.filter.iter().chain(extra).collect();
    let operators = terms.len() as f64 * planner.settings.cpu_operator;
    let scan_cost = pages * planner.settings.sequential_page
        + rows * (planner.settings.cpu_row + operators)
        + if planner.settings.sequential_scan { 0.0 } else { DISABLED };
    let mut found = vec![Access {
        index: None,
        index_only: false,
        ranges: Vec::new(),
        direction: Direction::Ascending,
        rest: terms.iter().map(|term| (*term).clone()).collect(),
        order: index_order(planner, table, None, 0),
        estimate: Estimate { startup_cost: 0.0, total_cost: scan_cost, rows: kept, width },
        consumed: Vec::new(),
        equal_columns: 0,
        unique: false,
        read: rows,
        bitmap: None,
        nearest: None,
    }];
    if !planner.uses(Rule::UseIndexes) {
        return found;
    }
    found.extend(row_access(&planner.settings, table, &terms, &found[0]));
    for (position, index) in table.relation.indexes.iter().enumerate() {
        if index.state != IndexState::Valid || index.is_inverted() || index.is_vector() {
            continue;
        }
        let Some(shape) = index_shape(planner, table, position) else { continue };
        if !shape.contains_all_rows(planner, &terms) {
            continue;
        }
        let of = TableIndex { table, index, shape: &shape, rows };
        let index_only = !index.primary
            && index.is_ordered()
            && covers(planner.catalog, table, position, needed);
        for search in index_searches(planner, of, &terms) {
            if !index.is_ordered() && search.ranges.is_empty() {
                continue;
            }
            let whole = (found[0].estimate, pages);
            let mut access =
                index_access(planner, (of, position), search, &terms, index_only, whole);
            // A lookup by a unique key is a point read, so keep its cost below that of a sequential
            // scan, even for a tiny table. The lookup also reads fewer rows, so it causes fewer
            // conflicts when reads are validated. That happens under `SERIALIZABLE`, and when a
            // transaction moves to a newer snapshot.
            if access.unique && extra.is_empty() {
                let bound = scan_cost * 0.9;
                access.estimate.startup_cost = access.estimate.startup_cost.min(bound);
                access.estimate.total_cost = access.estimate.total_cost.min(bound);
            }
            let mut backward = access.clone();
            backward.direction = Direction::Descending;
            for key in &mut backward.order {
                (key.descending, key.nulls_first) = (!key.descending, !key.nulls_first);
            }
            found.push(access);
            found.push(backward);
        }
    }
    if extra.is_empty() {
        let combined = bitmap_access(planner, table, &terms, &found, pages);
        found.extend(open_range_access(planner, table, &found, pages).into_iter().chain(combined));
    }
    found
}

/// The access path for one index search. `whole` is the estimate for a sequential scan of the
/// table, and `pages` is the table's page count.
fn index_access(
    planner: &Planner<'_>,
    (of, position): (TableIndex<'_>, usize),
    search: IndexSearch,
    terms: &[&Expr],
    index_only: bool,
    (whole, pages): (Estimate, f64),
) -> Access {
    let TableIndex { table, index, shape, rows } = of;
    let IndexSearch { equal_columns, unique, fraction, lookups, .. } = search;
    let consumed: Vec<Expr> = picked(terms, &search.used).into_iter().cloned().collect();
    let open = terms
        .iter()
        .zip(&search.guaranteed)
        .filter(|(term, is_guaranteed)| !**is_guaranteed && !shape.guarantees(planner, term));
    let rest: Vec<Expr> = open.map(|(term, _)| (*term).clone()).collect();
    let mut order = index_order(planner, table, Some(position), equal_columns);
    // A range cannot bound the primary key of equal entries. For `id > 100 ORDER BY id LIMIT 1`, the
    // scan would first read all entries with a lower `id`, which its cost does not show.
    let own_keys = index.columns.len().saturating_sub(equal_columns);
    if order.iter().skip(own_keys).any(|key| is_filtered(&key.expression, &rest)) {
        order.truncate(own_keys);
    }
    let read = if unique { 1.0 } else { cost::whole_rows(rows * fraction) };
    let settings = &planner.settings;
    let index_pages = (read / 200.0).ceil().max(1.0).min(pages);
    // A search that runs repeatedly finds its first pages in the cache, if the table fits there.
    let (first_page, read_pages) = match planner.is_repeated() {
        true => (repeated_search_cost(planner, table, unique), fraction * pages),
        false => (settings.random_page, (fraction * pages).ceil()),
    };
    let fetch = if index.primary {
        read_pages * settings.sequential_page
    } else if index_only {
        0.0
    } else if search.ranges.is_empty() && pages > rows {
        // Most of the pages hold large values, which a full index scan reads as often as a
        // sequential scan does.
        read_pages * settings.sequential_page
            + settings.round_trip * (read / cost::LOOKUP_BATCH).ceil()
    } else {
        let by_pages = read.min(pages.max(read * 0.5)) * settings.random_page * 0.75;
        by_pages.min(read * fetch_cost(planner, table))
            + settings.round_trip * (read / cost::LOOKUP_BATCH).ceil()
    };
    // A skip scan makes two lookups for each distinct value of the skipped columns: one to find the
    // value, and one to seek to the wanted range among the entries with that value.
    let startup = 0.15 + search.skips * 2.0 * lookup_cost(false, true, 0.0);
    let mut total = startup
        + first_page
        + (lookups.clamp(1.0, 1_000.0) - 1.0) * settings.round_trip
        + (index_pages - 1.0) * settings.random_page * 0.5
        + fetch
        + read * (settings.cpu_index_row + settings.cpu_row)
        + read * terms.len() as f64 * settings.cpu_operator;
    let enabled = if index_only { settings.index_only_scan } else { settings.index_scan };
    if !enabled {
        total += DISABLED;
    }
    Access {
        index: Some(position),
        index_only,
        order,
        ranges: search.ranges,
        direction: Direction::Ascending,
        rest,
        estimate: Estimate {
            startup_cost: startup,
            total_cost: total,
            rows: if unique { 1.0 } else { whole.rows.min(read) },
            width: whole.width,
        },
        consumed,
        equal_columns,
        unique,
        read,
        bitmap: None,
        nearest: None,
    }
}

/// Whether one of `terms`, other than a test for NULL, reads a column of `key`.
fn is_filtered(key: &Expr, terms: &[Expr]) -> bool {
    let is_other = |id: ColumnId| walk::all_columns(key, &|own| own != id);
    !terms
        .iter()
        .all(|term| matches!(term, Expr::IsNull { .. }) || walk::all_columns(term, &is_other))
}

/// The access path for `ctid = value` or `ctid = ANY (array)`.
fn row_access(
    settings: &Settings,
    table: &Table,
    terms: &[&Expr],
    whole: &Access,
) -> Option<Access> {
    let is_key = |expr: &Expr| matches!(stripped(expr), Expr::Column { index, .. } if *index == table.row_key());
    let is_known = |expr: &Expr| is_known(expr, table);
    let (place, key) = table.filter.iter().enumerate().find_map(|(place, term)| {
        if let Expr::AnyAll { operand, array, function, all: false } = term {
            let fits = is_key(operand)
                && is_known(array)
                && crate::explain::deparse::operator_name(function.oid) == Some("=");
            return fits.then(|| (place, (**array).clone()));
        }
        let (left, Comparison::Equal, right) = comparison(term)? else { return None };
        let key = match (is_key(left), is_key(right)) {
            (true, false) => right,
            (false, true) => left,
            _ => return None,
        };
        is_known(key).then(|| (place, key.clone()))
    })?;
    let rest = terms.iter().enumerate().filter(|(other, _)| *other != place);
    let estimate = Estimate {
        startup_cost: 0.0,
        total_cost: settings.random_page.min(whole.estimate.total_cost * 0.9),
        rows: 1.0,
        width: whole.estimate.width,
    };
    Some(Access {
        ranges: vec![IndexRange { row: Some(key), ..IndexRange::default() }],
        rest: rest.map(|(_, term)| (*term).clone()).collect(),
        order: Vec::new(),
        estimate,
        consumed: vec![terms[place].clone()],
        unique: !matches!(terms[place], Expr::AnyAll { .. }),
        read: 1.0,
        ..whole.clone()
    })
}

fn width_of(planner: &Planner<'_>, table: &Table, needed: &dyn Fn(ColumnId) -> bool) -> u32 {
    let statistics = planner.statistics(table.relation.oid);
    (table.first..table.row_key())
        .filter(|&id| needed(id))
        .map(|id| {
            let facts = &planner.columns.facts[id];
            statistics
                .as_ref()
                .and_then(|statistics| statistics.column(facts.attribute))
                .map_or_else(|| cost::type_width(facts.ty), |column| column.width as u32)
        })
        .sum()
}

/// Whether an index-only scan of the index at `position` can return all needed columns. A key
/// column does not count if its encoding loses the difference between equal values, such as 1.0 and
/// 1.00.
fn covers(
    catalog: &dyn CatalogView,
    table: &Table,
    position: usize,
    needed: &dyn Fn(ColumnId) -> bool,
) -> bool {
    let index = &table.relation.indexes[position];
    let in_key = |index: &catalog::Index, number: i16| {
        !index.has_opaque_keys() && index.key_column(number).is_some()
    };
    if (table.row_key()..table.end()).any(needed) {
        return false;
    }
    let types = catalog.types();
    let is_exact = |type_oid| {
        let base = functions::type_catalog::base_type(types, type_oid);
        let kind = types.facts(base).map(|facts| facts.kind);
        kind == Some(functions::type_catalog::TypeKind::Enum) || encoding::decodes_exactly(base)
    };
    table.relation.columns.iter().enumerate().all(|(attribute, column)| {
        !needed(table.first + attribute)
            || (is_exact(column.type_oid) && in_key(index, column.number))
            || index.include.contains(&column.number)
            || (is_exact(column.type_oid)
                && table
                    .relation
                    .primary_key()
                    .is_some_and(|primary| in_key(primary, column.number)))
    })
}

/// The sort order in which a forward scan of the index returns its rows, ignoring the first `skip`
/// key columns. If `index` is `None`, this is the order of the primary key.
///
/// The key of an entry ends with that of its row, so equal entries are in primary key order.
fn index_order(
    planner: &Planner<'_>,
    table: &Table,
    index: Option<usize>,
    skip: usize,
) -> Vec<SortKey> {
    let indexes = &table.relation.indexes;
    let primary = indexes.iter().position(|index| index.primary).filter(|at| Some(*at) != index);
    let mut order: Vec<SortKey> = Vec::new();
    'indexes: for position in index.into_iter().chain(primary) {
        let shape = indexes[position].is_ordered().then(|| index_shape(planner, table, position));
        let Some(shape) = shape.flatten() else { break };
        let earlier = order.len();
        for (column, key) in indexes[position].columns.iter().zip(&shape.keys) {
            if order.len() >= skip && holds_text_search(planner.catalog, key.ty.oid) {
                break 'indexes;
            }
            let expression = &key.stored().expression;
            if !order[..earlier].iter().any(|known| walk::same(&known.expression, expression)) {
                let (descending, nulls_first) = (column.descending, column.nulls_first);
                order.push(SortKey { expression: expression.clone(), descending, nulls_first });
            }
        }
    }
    order.drain(..skip.min(order.len()));
    order
}

/// Whether an index join supports this kind of join.
pub fn index_joinable(kind: JoinKind) -> bool {
    matches!(kind, JoinKind::Inner | JoinKind::Left | JoinKind::Semi | JoinKind::Anti)
}
