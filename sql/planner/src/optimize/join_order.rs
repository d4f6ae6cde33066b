//! Chooses the order of joins: describes their inputs and conditions for the [`search`].
//!
//! Semi- and anti-joins only filter rows, so they may be placed
//! anywhere after the inputs that they refer to. The search treats the right side of such a join as
//! one more input, which has this placement rule.
//!
//! Equated columns form equivalence classes: `a = b AND b = c` allows joining `a` with `c` first,
//! and makes one equality redundant in the second join. This applies only to equalities within one
//! type family (types that compare without conversion), because other equalities are not
//! transitive.

mod classes;
mod estimates;
mod search;

use catalog::IndexKey;

pub use self::classes::Classes;
use self::classes::equal_columns;
use self::estimates::lateral_runs;
pub use self::estimates::{
    join_selectivity, joined_rows, kept_fraction, kept_of, key_correlation, least_kept,
    match_fraction, scan_size, size,
};
pub use self::search::Step;
use self::search::{Search, Start};
use super::access::{Access, table_size};
use super::cost::PAGE_BYTES;
use super::index_shape::{KeyShape, index_shape};
use super::join_keys::cost_by_keys;
use super::join_methods::SORTED_FROM_GROWTH;
use super::nearest::is_key_of;
use super::physical::{Need, Planner};
use super::row_goal::{first_rows_cost, groups_of};
use super::searched_join::cheapest_search;
use super::selectivity::{Comparison, RANGE, as_column, comparison, stripped};
use super::shared_filters;
use crate::explain::deparse::operator_name;
use crate::expression::{Expr, SortKey};
use crate::logical::{ColumnId, Logical, Table};
use crate::plan::JoinKind;
use crate::{tree, walk};

/// The largest number of inputs for which the join order is optimized. The limit is 64 because a
/// set of inputs is a 64-bit mask. Any larger group of inputs is joined in the written order.
const MAXIMUM_INPUTS: usize = 64;
/// The cost of one index lookup in a join, in units of a sequential page read: `LOOKUP_POINT` for a
/// lookup by a whole unique key, and `LOOKUP_RANGE` for a range. These lookups take about 2 and 4
/// microseconds on a machine that scans a page in about 10 microseconds.
const LOOKUP_POINT: f64 = 0.25;
const LOOKUP_RANGE: f64 = 0.5;
/// The cost of each row that an index lookup finds: `FETCHED_ROW` if the row must be fetched from
/// the table, and `READ_ROW` if the index entry has the needed columns.
const FETCHED_ROW: f64 = 0.15;
const READ_ROW: f64 = 0.03;
/// The share of the cache that one table is assumed to have.
const TABLE_SHARE_OF_CACHE: f64 = 0.5;
/// The cost of a nested loop for each pair of rows.
pub const PAIR_COST: f64 = 0.0125;

/// The cost of an index lookup that finds `found` matches for one left row. `holds_row` means that
/// the index entries have all needed columns, so the rows need not be fetched.
pub fn lookup_cost(unique: bool, holds_row: bool, found: f64) -> f64 {
    let start = if unique { LOOKUP_POINT } else { LOOKUP_RANGE };
    start + found * if holds_row { READ_ROW } else { FETCHED_ROW }
}

/// The expected cost of loading a page for a lookup in `table` by the conditions `on`. It is zero if
/// the table fits into its share of the cache. It is also zero if the table is joined with itself by
/// the first column of its primary key, because the other side has just read that page.
fn page_load_cost<'e>(
    planner: &Planner<'_>,
    table: &Table,
    on: impl IntoIterator<Item = &'e Expr>,
) -> f64 {
    let first_key = table.relation.primary_key().and_then(|index| index.columns.first());
    let is_first_key = |id: ColumnId| {
        let facts = &planner.columns.facts[id];
        facts.table == table.relation.oid
            && first_key.is_some_and(|first| first.key == IndexKey::Column(facts.attribute))
    };
    let is_own = |id: ColumnId| (table.first..table.end()).contains(&id);
    let mut equalities = on.into_iter().filter_map(equal_columns);
    if equalities.any(|(a, b, _)| is_first_key(a) && is_first_key(b) && is_own(a) != is_own(b)) {
        return 0.0;
    }
    let cached_pages = planner.catalog.cache_bytes() * TABLE_SHARE_OF_CACHE / PAGE_BYTES;
    planner.settings.random_page * (1.0 - cached_pages / table_size(planner, table).1).max(0.0)
}

/// The cost of fetching one row of `table` by its key, with the page that it may load.
pub fn fetch_cost(planner: &Planner<'_>, table: &Table) -> f64 {
    FETCHED_ROW + page_load_cost(planner, table, [])
}

/// The cost of reaching the first entry of a search that runs many times.
pub fn repeated_search_cost(planner: &Planner<'_>, table: &Table, unique: bool) -> f64 {
    lookup_cost(unique, true, 0.0) + page_load_cost(planner, table, [])
}

/// The cost of one lookup by `access` that reads `found` rows, with the pages that it loads.
pub fn search_cost(planner: &Planner<'_>, table: &Table, access: &Access, found: f64) -> f64 {
    let is_primary = access.index.is_none_or(|at| table.relation.indexes[at].primary);
    let pages = match (is_primary, access.index_only) {
        (true, _) => 1.0,
        (false, true) => 0.0,
        (false, false) => found,
    };
    lookup_cost(access.unique, is_primary || access.index_only, found)
        + pages * page_load_cost(planner, table, &access.consumed)
}

/// An index of one join input, which the join can search with values from a row of the other
/// inputs.
pub struct Lookup {
    /// Whether the index is unique and `columns` lists all of its columns.
    pub unique: bool,
    pub primary: bool,
    /// See [`page_load_cost`].
    pub page_load: f64,
    /// The leading index columns that have an equality condition.
    pub columns: Vec<KeyColumn>,
}

/// The equality conditions that can supply a search value for one index column.
pub struct KeyColumn {
    /// The selectivity of an equality on this column in the table's own filter, if there is one.
    pub own: Option<f64>,
    /// One entry for each equality between this column and columns of other join inputs. An entry
    /// holds the bit set of those inputs and the equality's selectivity.
    pub joined: Vec<(u64, f64)>,
}

impl Lookup {
    /// The cost of one lookup in this index after the join inputs in the bit set `set` have been
    /// joined. Returns `None` if those inputs supply no value that the lookup can use.
    /// `correlation` is the [`key_correlation`] of the join.
    pub fn cost(&self, set: u64, all_rows: f64, correlation: f64) -> Option<f64> {
        let (mut kept, mut joins, mut known) = (1.0, 0, 0);
        for column in &self.columns {
            let term = column.joined.iter().filter(|(about, _)| about & !set == 0);
            let term = term.max_by(|a, b| a.1.total_cmp(&b.1));
            match (column.own, term) {
                (Some(own), _) => kept *= own,
                (None, Some((_, selectivity))) => {
                    kept *= selectivity;
                    joins += 1;
                }
                (None, None) => break,
            }
            known += 1;
        }
        let unique = self.unique && known == self.columns.len();
        let kept = if joins > 1 { (kept * correlation).min(1.0) } else { kept };
        let found = if unique { 1.0 } else { (all_rows * kept).max(1.0) };
        let pages = if self.primary { 1.0 } else { found };
        (joins > 0).then(|| lookup_cost(unique, self.primary, found) + pages * self.page_load)
    }
}

/// One input of a set of inner joins whose order is being chosen, with its estimates.
struct Leaf {
    rows: f64,
    /// If this join input is a table: its row count before its filter is applied.
    all_rows: f64,
    cost: f64,
    /// The set of inputs that must be joined before this one. For a LATERAL input, these are the
    /// inputs that it references. For the right side of a semi- or anti-join, they are the inputs
    /// whose rows it filters.
    depends: u64,
    /// For the right side of a semi- or anti-join: the fraction of left rows that it keeps.
    keeps: Option<f64>,
    /// For a LATERAL input, the greatest number of its runs; see [`lateral_runs`].
    lateral_runs: Option<f64>,
    lookups: Vec<Lookup>,
    /// The ways to search this join input, apart from the index lookups in `lookups`. Each entry is
    /// a pair: the bit set of the other inputs that supply the search values, and the cost of one
    /// search.
    keyed: Vec<(u64, f64)>,
}

/// A semi- or anti-join with the result of a group of inner joins.
pub struct Filter {
    pub kind: JoinKind,
    pub on: Vec<Expr>,
}

/// Collects the outer references of a tree: the columns that it uses but does not produce.
pub fn free_columns(node: &mut Logical, found: &mut Vec<ColumnId>) {
    // Removes from `used` the columns that `node` or any node below it produces. Checking `node`
    // alone is not enough. For example, an aggregation does not output its input columns, but they
    // are not outer references.
    fn remove_produced_columns(node: &mut Logical, used: &mut Vec<ColumnId>) {
        used.retain(|id| !node.makes(*id));
        for input in node.inputs_mut() {
            remove_produced_columns(input, used);
        }
    }
    let mut used = Vec::new();
    tree::used_columns(node, &mut used);
    used.sort_unstable();
    used.dedup();
    remove_produced_columns(node, &mut used);
    found.extend(used);
}

/// A join condition, reduced to what the search for a join order needs.
struct Term {
    /// The bit set of the join inputs that the condition refers to.
    set: u64,
    selectivity: f64,
    /// For an equality, the bit sets of the inputs that its two operands refer to.
    operands: Option<[u64; 2]>,
    /// For a condition of a [`Filter`], the position of that join's right side.
    owner: Option<usize>,
    class: Option<usize>,
    /// Whether it filters the rows of inner joins other than by an equality of two columns.
    is_guessed: bool,
    /// Whether it runs a subquery for each pair of rows that it tests.
    has_subquery: bool,
}

pub struct JoinOrder {
    pub order: Vec<Step>,
    /// Whether this order was chosen to return the first rows quickly, as under LIMIT, so that only
    /// part of the first input is read.
    pub stops_early: bool,
}

/// Finds the cheapest order in which to join `nodes`. The last entries of `nodes` are the right
/// sides of the joins in `filters`.
pub fn best(
    planner: &mut Planner<'_>,
    nodes: &mut [Logical],
    terms: &[Expr],
    classes: &Classes,
    filters: &[Filter],
    need: &Need,
) -> JoinOrder {
    let count = nodes.len();
    let as_written =
        || JoinOrder { order: (0..count).map(Step::Input).collect(), stops_early: count <= 1 };
    if count <= 1 || count > MAXIMUM_INPUTS {
        return as_written();
    }
    let mut leaves = leaves_of(planner, nodes, filters);
    let of_filters = (count - filters.len()..).zip(filters);
    let of_filters =
        of_filters.flat_map(|(place, one)| one.on.iter().map(move |term| (term, Some(place))));
    let (terms, owners): (Vec<&Expr>, Vec<Option<usize>>) =
        terms.iter().map(|term| (term, None)).chain(of_filters).unzip();
    let mut joined: Vec<Term> = terms
        .iter()
        .zip(owners)
        .map(|(term, owner)| {
            let term: &Expr = term;
            let set = places(nodes, std::slice::from_ref(term));
            let rows = leaves
                .iter()
                .enumerate()
                .filter(|(place, _)| set >> place & 1 == 1)
                .map(|(_, leaf)| leaf.rows)
                .fold(1.0, f64::max);
            Term {
                set,
                selectivity: planner.estimator(rows).of(term),
                operands: comparison(term).filter(|parts| parts.1 == Comparison::Equal).map(
                    |(left, _, right)| {
                        [left, right].map(|one| places(nodes, std::slice::from_ref(one)))
                    },
                ),
                owner,
                has_subquery: walk::has_correlated_subplan(term),
                is_guessed: owner.is_none() && equal_columns(term).is_none(),
                class: classes.place(term).filter(|_| owner.is_none()),
            }
        })
        .collect();
    add_searches(planner, nodes, &terms, &joined, &mut leaves);
    // A shared filter changes the rows of a join, but not those that an index search finds.
    for (term, about) in terms.iter().zip(&mut joined) {
        about.selectivity *= shared_filters::correlation(planner, [*term]);
    }
    let correlated = correlated_pairs(planner, &terms, &joined);
    let classes = classes.sets.len();
    let search = Search { leaves, terms: joined, correlated, classes };
    let whole = |leaf: &Leaf| (leaf.depends == 0).then_some((leaf.rows, leaf.cost));
    let starts: Vec<Start> = search.leaves.iter().map(whole).collect();
    let Some(mut all_rows) = search.best(&starts, &starts) else { return as_written() };
    if let Some(limit) = need.limit.filter(|limit| *limit < all_rows.rows) {
        let fraction = limit / all_rows.rows;
        let start = |(node, leaf): (&Logical, &Leaf)| {
            let is_own = |key: &SortKey| is_key_of(key, node, nodes.iter());
            let mut own = need.clone();
            own.keep_order_while(is_own);
            own.limit.filter(|_| leaf.depends == 0)?;
            // The later sort keys need all rows that are equal in this input's keys.
            let fraction = match own.order.len() < need.order.len() {
                true => (fraction + 1.0 / groups_of(planner, &own.order, leaf.rows)).min(1.0),
                false => fraction,
            };
            // An input whose rows the joins multiply is worth sorting first.
            let sorted = || {
                (all_rows.rows >= leaf.rows * SORTED_FROM_GROWTH && !own.order.is_empty())
                    .then(|| leaf.cost + planner.settings.sort_cost(leaf.rows))
            };
            let cost = first_rows_cost(planner, node, &own.order, fraction).or_else(sorted)?;
            Some((leaf.rows * fraction, cost))
        };
        let firsts: Vec<Start> = nodes.iter().zip(&search.leaves).map(start).collect();
        if !need.order.is_empty() {
            all_rows.cost += planner.settings.sort_cost(all_rows.rows);
        }
        let first_rows = search.first_rows(&firsts, &starts, !need.order.is_empty());
        if let Some((order, _)) = first_rows.filter(|(_, cost)| *cost <= all_rows.cost) {
            return JoinOrder { order, stops_early: true };
        }
    }
    JoinOrder { order: all_rows.order, stops_early: false }
}

/// The pairs of join inputs that are joined by a composite key, as bit sets, each with its
/// [`key_correlation`].
fn correlated_pairs(planner: &Planner<'_>, terms: &[&Expr], joined: &[Term]) -> Vec<(u64, f64)> {
    let equalities = || terms.iter().zip(joined).filter(|(_, about)| about.operands.is_some());
    let mut sets: Vec<u64> = equalities().map(|(_, about)| about.set).collect();
    sets.sort_unstable();
    let repeated = sets.chunk_by(|a, b| a == b).filter(|same| same.len() > 1).map(|same| same[0]);
    let correlation = |set: u64| {
        let terms = equalities().filter(|(_, about)| about.set == set).map(|(term, _)| *term);
        (set, key_correlation(planner, terms))
    };
    repeated.filter(|set| set.count_ones() == 2).map(correlation).collect()
}

/// Computes the size and the dependencies of each join input. The last entries of `nodes` are the
/// right sides of the joins in `filters`.
fn leaves_of(planner: &Planner<'_>, nodes: &mut [Logical], filters: &[Filter]) -> Vec<Leaf> {
    let count = nodes.len();
    let inner = count - filters.len();
    let mut leaves = Vec::with_capacity(count);
    for place in 0..count {
        let mut free = Vec::new();
        free_columns(&mut nodes[place], &mut free);
        let mut depends = 0u64;
        for (other, node) in nodes.iter().enumerate() {
            if other != place && free.iter().any(|id| node.makes(*id)) {
                depends |= 1 << other;
            }
        }
        let (rows, cost) = size(planner, &nodes[place]);
        let mut keeps = None;
        let sources = leaves.iter().enumerate().filter(|(other, _)| depends >> other & 1 == 1);
        let source_rows: f64 = sources.map(|(_, leaf): (usize, &Leaf)| leaf.rows).product();
        let lateral_runs = (depends != 0).then(|| match depends >> place {
            0 => lateral_runs(planner, &free).min(source_rows),
            _ => lateral_runs(planner, &free),
        });
        let filter = place.checked_sub(inner).map(|number| &filters[number]);
        depends |= filter.map_or(0, |filter| places(nodes, &filter.on) & !(1 << place));
        if let Some(filter) = filter {
            if depends == 0 {
                depends = (1 << inner) - 1;
            }
            let left_rows = leaves
                .iter()
                .enumerate()
                .filter(|(place, _)| depends >> place & 1 == 1)
                .map(|(_, leaf): (usize, &Leaf)| leaf.rows)
                .fold(1.0, f64::max);
            let is_right = |id| nodes[place].makes(id);
            let match_fraction = match_fraction(planner, &filter.on, &is_right, left_rows, rows);
            keeps = Some(kept_fraction(filter.kind, !filter.on.is_empty(), match_fraction));
        }
        let all_rows = match &nodes[place] {
            Logical::Table(table) if !table.relation.is_virtual() => table_size(planner, table).0,
            _ => rows,
        };
        leaves.push(Leaf {
            rows,
            all_rows,
            cost,
            depends,
            keeps,
            lateral_runs,
            lookups: Vec::new(),
            keyed: Vec::new(),
        });
    }
    leaves
}

/// For each join input, records in `leaves` how it can be searched with values from one row of the
/// other inputs. `terms` are the join conditions, and `joined[i]` holds the input set and
/// selectivity of `terms[i]`.
fn add_searches(
    planner: &Planner<'_>,
    nodes: &[Logical],
    terms: &[&Expr],
    joined: &[Term],
    leaves: &mut [Leaf],
) {
    for (place, node) in nodes.iter().enumerate() {
        leaves[place].lookups = lookups(planner, node, place, terms, joined);
        if !matches!(node, Logical::Table(table) if !table.relation.is_virtual()) {
            let keyed = terms.iter().zip(joined).filter_map(|(term, about)| {
                let cost = cost_by_keys(planner, node, std::slice::from_ref(*term))?;
                Some((about.set & !(1 << place), cost))
            });
            leaves[place].keyed = keyed.filter(|(others, _)| *others != 0).collect();
        }
        if let Some((cost, searching)) = cheapest_search(planner, node, terms) {
            let about = |term: &&Expr| places(nodes, std::slice::from_ref(*term));
            let others = searching.iter().map(about).fold(0, |all, set| all | set) & !(1 << place);
            // The search must not be taken for more selective than its conditions are in a join.
            let is_own = |value: &Expr| as_column(value).is_some_and(|id| node.makes(id));
            let is_searching = |term: &Expr| {
                comparison(term).is_none_or(|(left, _, right)| is_own(left) || is_own(right))
                    && searching.iter().any(|one| walk::same(one, term))
            };
            let used = terms.iter().zip(joined).filter(|(term, _)| is_searching(term));
            let kept: f64 = used.map(|(_, about)| about.selectivity).product();
            // The cost of a search by one bound assumes the default selectivity.
            let cost = match searching[..] {
                [only] if comparison(only).is_some() => {
                    cost.min(LOOKUP_RANGE + cost * kept / RANGE)
                }
                _ => cost,
            };
            let cost = cost.max(leaves[place].rows * kept * PAIR_COST);
            leaves[place].keyed.extend((others != 0).then_some((others, cost)));
        }
    }
}

/// The join inputs whose columns the conditions use, as a bit set of positions in `nodes`.
fn places(nodes: &[Logical], terms: &[Expr]) -> u64 {
    let mut set = 0u64;
    for term in terms {
        walk::columns(term, &mut |id| {
            for (place, node) in nodes.iter().enumerate() {
                if node.makes(id) {
                    set |= 1 << place;
                }
            }
        });
    }
    set
}

/// Finds the indexes of join input `node` that can be searched with values from one row of the
/// other inputs.
fn lookups(
    planner: &Planner<'_>,
    node: &Logical,
    place: usize,
    terms: &[&Expr],
    joined: &[Term],
) -> Vec<Lookup> {
    let Logical::Table(table) = node else {
        return Vec::new();
    };
    if table.relation.is_virtual() {
        return Vec::new();
    }
    let estimator = planner.estimator(table_size(planner, table).0);
    let page_load = page_load_cost(planner, table, terms.iter().copied());
    // Whether the condition equates the index key with a value that does not come from this join
    // input.
    let equals = |term: &Expr, key: &KeyShape| {
        let is_outside = |other: &Expr| walk::all_columns(other, &|id| !node.makes(id));
        let key = if key.is_nondeterministic { key.stored() } else { key };
        let is_key = |side: &Expr| walk::same(stripped(side), stripped(&key.expression));
        if let Expr::AnyAll { operand, array, function, all: false } = term {
            return operator_name(function.oid) == Some("=")
                && is_key(operand)
                && is_outside(array);
        }
        let Some((left, Comparison::Equal, right)) = comparison(term) else { return false };
        is_key(left) && is_outside(right) || is_key(right) && is_outside(left)
    };
    let key_column = |key: &KeyShape| {
        let own = table.filter.iter().find(|term| equals(term, key));
        let joined: Vec<(u64, f64)> = terms
            .iter()
            .zip(joined)
            .filter(|(term, about)| about.set != 1 << place && equals(term, key))
            .map(|(_, about)| (about.set & !(1 << place), about.selectivity))
            .collect();
        (own.is_some() || !joined.is_empty())
            .then(|| KeyColumn { own: own.map(|term| estimator.of(term)), joined })
    };
    // A partial index is usable only if its predicate is known to hold. The predicate may follow
    // from the table's filter or from a join condition. For example, `a.x = b.x` implies `a.x IS
    // NOT NULL`.
    let known: Vec<&Expr> = table.filter.iter().chain(terms.iter().copied()).collect();
    let indexes = table.relation.indexes.iter().enumerate().filter(|(_, index)| {
        index.state == catalog::IndexState::Valid && !index.is_inverted() && !index.is_vector()
    });
    indexes
        .filter_map(|(position, index)| {
            let shape = index_shape(planner, table, position)?;
            if !shape.contains_all_rows(planner, &known) {
                return None;
            }
            let columns: Vec<KeyColumn> = shape.keys.iter().map_while(key_column).collect();
            let unique = index.unique && columns.len() == index.columns.len();
            Some(Lookup { unique, primary: index.primary, page_load, columns })
        })
        .filter(|lookup| lookup.columns.iter().any(|column| !column.joined.is_empty()))
        .collect()
}
