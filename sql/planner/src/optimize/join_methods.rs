//! Chooses the algorithm for a join of two inputs. An index join is preferred. The next choice is
//! to run the right side once per left row, with that row's values as parameters. After that come a
//! hash join, a merge join and a nested loop, in this order.

mod hashed_side;

use types::{SqlError, SqlResult, sqlstate};

use self::hashed_side::SWAPPED_FROM_ROWS;
use super::access::{Access, index_joinable};
use super::cost::DISABLED;
use super::failures::{Failure, ordered_conjunction};
use super::index_joins::{Search, index_join, lookup};
use super::join_conditions::{has_keys, split_conditions, swap_sides, unmatched_keys};
use super::join_keys::{RESTART_COST, parameterized_by_keys};
use super::join_order::{self, PAIR_COST, free_columns, lookup_cost, scan_size, search_cost, size};
use super::kept_joins::{self, Conditions};
use super::key_lists::hash_lists;
use super::known_subqueries::never_holds;
use super::nearest::is_key_of;
use super::order::ascending;
use super::physical::{Need, Physical, Planner};
use super::searched_join::parameterized_by_search;
use super::selectivity::{Comparison, comparison};
use super::{Rule, Rules};
use crate::expression::{ExecParameter, Expr, SortKey};
use crate::logical::{ColumnId, Join, Logical, Table};
use crate::plan::{
    Estimate, HashJoin, HashJoinMode, JoinKind, MergeJoin, NestedLoop, Operator, Plan,
};
use crate::walk;

/// A join that multiplies its rows by this factor sorts its left side, if only the first rows in the
/// order of that side are wanted.
pub(super) const SORTED_FROM_GROWTH: f64 = 4.0;
/// A join that needs at most this many left rows reads its right side only as far as they need, unless
/// that side has more than `LAZY_RIGHT_ROWS_MAX` rows.
const LAZY_LEFT_ROWS_MAX: f64 = 16.0;
const LAZY_RIGHT_ROWS_MAX: f64 = 100_000.0;
/// The same for a right side that differs in each run. One left row without a match reads all of it.
const ON_DEMAND_LEFT_ROWS_MAX: f64 = 2.0;

/// A right side that runs once per left row must be the cheaper choice for this many rows.
const KEYED_RUNS_MIN: f64 = 4.0;

/// A search for the first row of a range that passes the table's own filter is priced with at least this
/// share of the range. If no row passes, every search reads all of it.
const FILTERED_RANGE_SHARE: f64 = 0.1;

/// A join with hash keys searches an index by a range alone only if that seems this many times cheaper. Its
/// cost is quadratic if the left rows were underestimated.
const RANGE_SEARCH_MARGIN: f64 = 2.0;

/// The cost of a pair of rows in a nested loop that only compares operands of each side, which it has
/// computed before. That holds for a right side of at most `COMPARED_ROWS_MAX` rows.
const COMPARED_PAIR_COST: f64 = 0.003;
const COMPARED_ROWS_MAX: f64 = 50_000.0;

/// A join whose left input has been planned, but whose algorithm has not been chosen yet.
struct Pair {
    kind: JoinKind,
    left: Physical,
    on: Vec<Expr>,
    /// The equalities of `on` that a hash or merge join can use, as left and right operands.
    keys: Vec<(Expr, Expr)>,
    /// The join conditions in `on` that are not among the equalities in `keys`.
    residual: Vec<Expr>,
    right_need: Need,
    /// Whether the join's right side refers to columns of its left side, as with LATERAL. It then
    /// runs once per left row, and receives them as parameters.
    is_lateral: bool,
    /// Whether the join runs repeatedly, and its left or its right side gives the same rows in each
    /// run while the other does not.
    is_left_invariant: bool,
    is_right_invariant: bool,
    /// If the join can stop reading its left side early, the estimated number of left rows that it
    /// needs to produce the rows that the parent plan node wants. The number can be less than one
    /// if a left row has many matches.
    left_goal: Option<f64>,
    /// Whether the join must preserve the order of its left side so that it can stop after
    /// `left_goal` left rows. This is the case if the parent node wants its first rows in that
    /// order.
    stops_in_order: bool,
    /// Whether the join needs only some left rows, in their order or very few, and the right side is the
    /// same throughout the statement.
    may_hash_in_order: bool,
    /// The first rows for which the left side is to be sorted, if the join searches a range of an index.
    unsorted_goal: Option<Need>,
}

/// The planned right side of a nested loop.
struct Inner {
    right: Physical,
    /// The values that the right side receives from each left row.
    parameters: Vec<(ExecParameter, Expr)>,
    is_memoized: bool,
}

/// A plan that runs a join's right side once per left row, with that row's join keys as parameters.
struct KeyedPlan {
    inner: Inner,
    on: Vec<Expr>,
    rows: f64,
}

/// Plans a join of two inputs. The join order has already been chosen.
pub(super) fn plan_pair(planner: &mut Planner<'_>, join: Join, need: &Need) -> SqlResult<Physical> {
    let keeps_order = join.keeps_order;
    let (pair, mut right, search) = Pair::plan_left(planner, join, need)?;
    if let (Some((access, residual)), Logical::Table(table)) = (search, &right)
        && let Some((cost, right_rows)) = pair.index_join_cost(planner, table, &access, &residual)
    {
        let Pair { kind, mut left, on, right_need, unsorted_goal, .. } = pair;
        if let Some(goal) = unsorted_goal {
            left = sorted_for_goal(planner, left, &goal)?;
        }
        let (is_right, left_rows) = (|id| right.makes(id), left.plan.estimate.rows);
        let matched = join_order::match_fraction(planner, &on, &is_right, left_rows, right_rows);
        return index_join(
            planner,
            kind,
            left,
            table,
            access,
            residual,
            &right_need,
            cost,
            matched,
        );
    }
    if let Some(KeyedPlan { inner, on, rows }) = pair.keyed_plan(planner, &mut right)? {
        return nested_loop(planner, pair.kind, pair.left, inner, on, rows);
    }
    let inner = if pair.is_lateral {
        plan_lateral(planner, right, &pair.right_need, pair.right_runs())?
    } else {
        let right = planner.plan(right, &pair.right_need)?;
        Inner { right, parameters: Vec::new(), is_memoized: false }
    };
    let rows = pair.rows(planner, &inner.right);
    if pair.keeps_table(planner, &inner.right) || pair.hashes_in_order(planner, &inner.right, rows)
    {
        return pair.kept_join(planner, inner.right, rows);
    }
    // Unlike a plain hash join, this one keeps the left order even if it spills.
    let must_hash_in_order = keeps_order && !pair.keys.is_empty() && pair.allows_kept_table();
    if must_hash_in_order || pair.hashes_on_demand(planner, &inner.right) {
        let conditions = Conditions { keys: pair.keys, residual: pair.residual };
        let (sides, mode) = ((pair.left, inner.right), HashJoinMode::OnDemand);
        return kept_joins::join(planner, pair.kind, sides, conditions, rows, mode);
    }
    let settings = planner.settings;
    if !keeps_order
        && !pair.keys.is_empty()
        && !pair.is_sooner_in_order(planner, &inner.right, rows, f64::MAX)
    {
        let right = inner.right;
        return match settings.hash_join || !settings.merge_join || !sortable(pair.kind) {
            true => pair.hash_join(planner, right, rows),
            false => pair.merge_join(planner, right, rows),
        };
    }
    // A nested loop is the only remaining algorithm, so reject the joins that may not use one. A
    // right or full join may not if its right side refers to its left side. A full join also may
    // not if its condition is not constant. The executor could run the latter, but PostgreSQL
    // rejects it, so Quorate allows it only if a rule that might have avoided it is off.
    let is_constant = pair.on.iter().all(walk::is_constant);
    if keeps_right(pair.kind) && pair.is_lateral
        || pair.kind == JoinKind::Full && !is_constant && settings.rules == Rules::ALL
    {
        return Err(SqlError::new(
            sqlstate::FEATURE_NOT_SUPPORTED,
            "FULL JOIN is only supported with merge-joinable or hash-joinable join conditions",
        ));
    }
    nested_loop(planner, pair.kind, pair.left, inner, pair.on, rows)
}

impl Pair {
    /// Plans the left side. Also returns the unplanned right side, and the best index search of the
    /// right side if there is one.
    fn plan_left(
        planner: &mut Planner<'_>,
        join: Join,
        need: &Need,
    ) -> SqlResult<(Pair, Logical, Option<Search>)> {
        let Join { mut kind, mut left, mut right, on, keeps_order } = join;
        let both = need.clone().with(&on);
        let mut free = Vec::new();
        free_columns(&mut right, &mut free);
        let is_lateral = free.iter().any(|id| left.makes(*id));
        // Turn a right join into a left join where that helps: a join can keep the order of only
        // its left side, and only left rows can drive index lookups in the other side.
        if kind == JoinKind::Right
            && !is_lateral
            && planner.uses(Rule::RightJoinsToLeft)
            && (!has_keys(&on, &left, &right)
                || need.limit.is_some()
                || size(planner, &right).0 * lookup_cost(false, false, 1.0)
                    < size(planner, &left).1)
        {
            std::mem::swap(&mut left, &mut right);
            kind = JoinKind::Left;
            free.clear();
            free_columns(&mut right, &mut free);
        }
        let may_keep = kept_joins::may_keep(planner) && !is_lateral;
        let is_left_invariant =
            may_keep && !keeps_order && planner.is_invariant_input(&mut left, need);
        let is_right_invariant = may_keep && planner.is_invariant_tree(&mut right);
        let mut left_need = side_need(&Need::of(&[&both.columns[..], &free].concat()), &left);
        if !keeps_right(kind) || kind == JoinKind::Full && need.order.is_empty() {
            left_need.order.clone_from(&need.order);
            left_need.limit = need.limit;
            left_need.keep_order_while(|key| is_key_of(key, &left, [&right].into_iter()));
        }
        let (mut right_rows, mut growth) = (0.0, 0.0);
        let left_goal = left_need.limit.map(|limit| {
            let sides = (size(planner, &left).0, size(planner, &right).0);
            let joined = join_order::joined_rows(planner, kind, (&right, &on), sides);
            (right_rows, growth) = (sides.1, joined / sides.0);
            limit * sides.0 / joined
        });
        left_need.limit = left_goal.map(|goal| goal.max(1.0));
        let right_need = side_need(&both, &right);
        let may_search = !is_lateral && index_joinable(kind) && planner.settings.nested_loop;
        let search = match &right {
            Logical::Table(table) if may_search && !table.relation.is_virtual() => {
                lookup(planner, table, &left, &on, &right_need)
            }
            _ => None,
        };
        let Conditions { keys, residual } = match is_lateral || !planner.uses(Rule::JoinByKeys) {
            true => Conditions { keys: Vec::new(), residual: on.clone() },
            false if kind == JoinKind::Full && never_holds(&on) => unmatched_keys(),
            false => split_conditions(planner, &on, (&left, &right), keeps_order),
        };
        let mut left = planner.plan(left, &left_need)?;
        // Without keys, each left row is tested against all right rows.
        let is_looping = keys.is_empty() && search.is_none() && !yields_left_only(kind);
        // The estimate for a search by a range is too uncertain to choose it for the first rows alone.
        let searches_range = keys.is_empty() && search.is_some();
        let multiplies_rows = planner.uses(Rule::SortBeforeJoins)
            && (if is_looping { right_rows } else { growth }) >= SORTED_FROM_GROWTH;
        if multiplies_rows && !searches_range {
            left = sorted_for_goal(planner, left, &left_need)?;
        }
        // An inner join keeps its left side as a hash table.
        if is_left_invariant && !is_right_invariant && kind != JoinKind::Inner {
            left = kept_joins::kept_if_blocking(planner, left)?;
        }
        let left_goal = left_goal.filter(|goal| {
            *goal < left.plan.estimate.rows && planner.presorted(&left, &left_need.order).streams()
        });
        let stops_in_order = left_goal.is_some() && !need.order.is_empty();
        let may_hash_in_order = (stops_in_order
            || left_goal.is_some_and(|goal| goal <= LAZY_LEFT_ROWS_MAX))
            && !is_left_invariant
            && planner.settings.hash_join
            && planner.is_invariant_tree(&mut right);
        let pair = Pair {
            kind,
            left,
            on,
            keys,
            residual,
            right_need,
            is_lateral,
            is_left_invariant: is_left_invariant && !is_right_invariant,
            is_right_invariant: is_right_invariant && !is_left_invariant,
            left_goal,
            stops_in_order,
            may_hash_in_order,
            unsorted_goal: (multiplies_rows && searches_range).then_some(left_need),
        };
        Ok((pair, right, search))
    }

    /// Returns `None` unless an index join is cheaper, or returns its first rows sooner, than a
    /// join that reads the right table once. Otherwise returns the index join's total cost, and the
    /// number of rows of the right table that pass the table's own filter.
    fn index_join_cost(
        &self,
        planner: &Planner<'_>,
        table: &Table,
        access: &Access,
        residual: &[Expr],
    ) -> Option<(f64, f64)> {
        let (settings, left) = (&planner.settings, self.left.plan.estimate);
        // A semi- or anti-join stops at the first match, so without further conditions it reads
        // only one matching row for each left row.
        let is_filtered_range = self.keys.is_empty() && !access.rest.is_empty();
        let least_share = if is_filtered_range { FILTERED_RANGE_SHARE } else { 0.0 };
        let read = match yields_left_only(self.kind) && residual.is_empty() {
            true => access.read * least_share.max(1.0 / access.estimate.rows.max(1.0)),
            false => access.read,
        };
        let cost_of = |read| search_cost(planner, table, access, read);
        let by_index = left.total_cost + settings.round_trip + left.rows * cost_of(read);
        let (scan_rows, scan_cost) = scan_size(planner, table, &|id| self.right_need.has(id));
        let is_by_equality = access.consumed.iter().any(|term| {
            matches!(comparison(term), Some((_, Comparison::Equal, _)))
                && self.on.iter().any(|joining| walk::same(joining, term))
        });
        // A search by a range alone may read most of the table for each row that has no match.
        let is_safe = is_by_equality || self.keys.is_empty();
        let starts_sooner = self.left_goal.filter(|_| is_safe).is_some_and(|goal| {
            let per_right_row = if self.stops_in_order {
                goal.max(1.0) * PAIR_COST
            } else {
                1.5 * settings.cpu_row
            };
            goal.max(1.0) * cost_of(read * goal.min(1.0)) < scan_cost + scan_rows * per_right_row
        });
        let is_cheaper = if self.keys.is_empty() {
            is_by_equality
                || by_index < left.total_cost + scan_cost + self.loop_cost(left.rows, scan_rows)
        } else {
            let by_hash = left.total_cost
                + scan_cost
                + (left.rows + scan_rows * 1.5) * settings.cpu_row
                + if settings.hash_join { 0.0 } else { DISABLED };
            let margin = if is_safe { 1.0 } else { RANGE_SEARCH_MARGIN };
            (by_index - left.total_cost) * margin < by_hash - left.total_cost
        };
        (starts_sooner || is_cheaper).then_some((by_index, scan_rows))
    }

    /// Plans the join's right side to run once per left row, with the join conditions pushed into
    /// it. Returns `None` unless this is cheaper than reading the whole right side once.
    fn keyed_plan(
        &self,
        planner: &mut Planner<'_>,
        right: &mut Logical,
    ) -> SqlResult<Option<KeyedPlan>> {
        let (settings, left) = (planner.settings, self.left.plan.estimate);
        let runs = self.right_runs();
        let may_push_keys = index_joinable(self.kind)
            && !self.is_lateral
            && planner.uses(Rule::PushJoinKeys)
            && settings.nested_loop;
        if !may_push_keys {
            return Ok(None);
        }
        let keyed = match parameterized_by_keys(planner, right, &self.on, runs) {
            None if self.keys.is_empty() => parameterized_by_search(planner, right, &self.on),
            keyed => keyed,
        };
        let Some(keyed) = keyed else { return Ok(None) };
        let limit = (yields_left_only(self.kind) && keyed.on.is_empty()).then_some(1.0);
        let need = Need { limit, ..self.right_need.clone() };
        let inner = plan_repeated(planner, keyed.right, &need, runs)?;
        let (right_rows, whole_cost) = size(planner, right);
        let pairs = self.loop_cost(runs, right_rows);
        let joining = match (self.keys.is_empty(), self.stops_in_order) {
            (true, _) => pairs,
            (false, true) => pairs.min(left.total_cost + settings.sort_cost(left.rows)),
            (false, false) => 0.0,
        };
        // The first rows may need more runs than estimated.
        let runs = runs.max(left.rows.min(KEYED_RUNS_MIN));
        let is_cheaper =
            runs * (inner.right.plan.estimate.total_cost + RESTART_COST) < whole_cost + joining;
        Ok(is_cheaper.then(|| {
            let sides = (left.rows, right_rows);
            let rows = join_order::joined_rows(planner, self.kind, (right, &self.on), sides);
            KeyedPlan { inner: Inner { parameters: keyed.parameters, ..inner }, on: keyed.on, rows }
        }))
    }

    /// The cost of testing all pairs of rows in a nested loop.
    fn loop_cost(&self, left_rows: f64, right_rows: f64) -> f64 {
        let is_comparison = |term: &Expr| comparison(term).is_some() && !walk::has_subplan(term);
        let later_pair = match right_rows <= COMPARED_ROWS_MAX && self.on.iter().all(is_comparison)
        {
            true => COMPARED_PAIR_COST,
            false => PAIR_COST,
        };
        right_rows * (left_rows.min(2.0) * PAIR_COST + (left_rows - 2.0).max(0.0) * later_pair)
    }

    /// The estimated number of runs of a right side that runs once per left row.
    fn right_runs(&self) -> f64 {
        self.left_goal.unwrap_or(self.left.plan.estimate.rows).max(1.0)
    }

    /// Whether the conditions allow a hash table that is filled only as far as searches need.
    fn allows_kept_table(&self) -> bool {
        let has_subquery = |(a, b): &(Expr, Expr)| walk::has_subplan(a) || walk::has_subplan(b);
        !self.keys.iter().any(has_subquery) && !self.residual.iter().any(walk::has_effects)
    }

    /// Whether the join should keep its hash table, because such a join keeps the left order. Unlike
    /// a nested loop, it stays linear if far more left rows are needed than estimated.
    fn hashes_in_order(&self, planner: &Planner<'_>, right: &Physical, rows: f64) -> bool {
        self.may_hash_in_order
            && !self.keys.is_empty()
            && self
                .keys
                .iter()
                .all(|key| planner.is_invariant(&key.1, &|id| right.layout.contains(&id)))
            && index_joinable(self.kind)
            && right.plan.estimate.rows >= kept_joins::HASHED_FROM_ROWS.get() as f64
            && self.allows_kept_table()
            && match self.stops_in_order {
                true => {
                    self.is_sooner_in_order(planner, right, rows, 2.0 * planner.settings.cpu_row)
                }
                false => {
                    let Estimate { rows, total_cost, .. } = right.plan.estimate;
                    let work = rows.max(total_cost / (2.0 * planner.settings.cpu_row));
                    work >= SWAPPED_FROM_ROWS.get() as f64
                        && rows <= LAZY_RIGHT_ROWS_MAX
                        && self.swapped(planner, right).is_none()
                }
            }
    }

    /// Whether each run of a repeated join needs so few rows that it may not have to read its whole
    /// right side. The keys then cannot filter the left side, so that must be cheap.
    fn hashes_on_demand(&self, planner: &Planner<'_>, right: &Physical) -> bool {
        kept_joins::may_keep(planner)
            && !planner.columns.effects.is_volatile
            && self.left.plan.estimate.total_cost <= right.plan.estimate.total_cost * 2.0
            && self.left_goal.is_some_and(|goal| goal <= ON_DEMAND_LEFT_ROWS_MAX)
            && !self.keys.is_empty()
            && index_joinable(self.kind)
            && right.plan.estimate.rows >= kept_joins::HASHED_FROM_ROWS.get() as f64
            && self.allows_kept_table()
            && self.swapped(planner, right).is_none()
    }

    /// Whether the join should keep the hash table of its invariant side for all its runs.
    fn keeps_table(&self, planner: &Planner<'_>, right: &Physical) -> bool {
        let is_own = |side: &Physical, key: &Expr| {
            planner.is_invariant(key, &|id| side.layout.contains(&id))
        };
        if !self.allows_kept_table() {
            return false;
        }
        if self.is_right_invariant {
            return index_joinable(self.kind)
                && self.keys.iter().all(|key| is_own(right, &key.1))
                && kept_joins::is_worth_keeping(planner, right, &self.left);
        }
        self.is_left_invariant
            && self.kind == JoinKind::Inner
            && !self.stops_in_order
            && self.keys.iter().all(|key| is_own(&self.left, &key.0))
            && kept_joins::is_worth_keeping(planner, &self.left, right)
    }

    fn kept_join(
        self,
        planner: &mut Planner<'_>,
        right: Physical,
        rows: f64,
    ) -> SqlResult<Physical> {
        let Pair { kind, left, mut keys, residual, is_left_invariant, .. } = self;
        let mut sides = (left, right);
        if is_left_invariant {
            swap_sides(&mut sides, &mut keys);
        }
        let mode = HashJoinMode::KeepsTable { direct: None };
        kept_joins::join(planner, kind, sides, Conditions { keys, residual }, rows, mode)
    }

    /// The estimated rows of the join.
    fn rows(&self, planner: &Planner<'_>, right: &Physical) -> f64 {
        let (left_rows, right_rows) = (self.left.plan.estimate.rows, right.plan.estimate.rows);
        let selectivity =
            join_order::join_selectivity(planner, &self.on, left_rows.max(right_rows));
        let matches = (left_rows * right_rows * selectivity).max(1.0);
        match self.kind {
            JoinKind::Inner => matches,
            JoinKind::Left => matches.max(left_rows),
            JoinKind::Right => matches.max(right_rows),
            JoinKind::Full => matches.max(left_rows + right_rows),
            JoinKind::Semi | JoinKind::Anti | JoinKind::NullAwareAnti => {
                let is_right = |id| right.layout.contains(&id);
                let matched =
                    join_order::match_fraction(planner, &self.on, &is_right, left_rows, right_rows);
                (left_rows * join_order::kept_fraction(self.kind, !self.on.is_empty(), matched))
                    .max(1.0)
            }
        }
    }

    /// Whether a join that keeps the left order is cheaper than a plain hash join, given that the
    /// parent wants only the first rows in that order. A plain hash join loses the order if it
    /// spills, so its whole result would be sorted. A right row costs at most `row_cost`.
    fn is_sooner_in_order(
        &self,
        planner: &Planner<'_>,
        right: &Physical,
        rows: f64,
        row_cost: f64,
    ) -> bool {
        let (settings, left) = (&planner.settings, self.left.plan.estimate);
        self.left_goal.filter(|_| self.stops_in_order && settings.nested_loop).is_some_and(|goal| {
            right.plan.estimate.rows * row_cost.min(goal.max(1.0) * PAIR_COST)
                < left.total_cost * (1.0 - goal / left.rows) + settings.sort_cost(rows)
        })
    }

    fn hash_join(
        self,
        planner: &mut Planner<'_>,
        right: Physical,
        rows: f64,
    ) -> SqlResult<Physical> {
        let swapped = match self.probes_with_repeats(planner, &right) {
            Some(is_right) => is_right.then_some((JoinKind::Inner, HashJoinMode::Plain)),
            None => self.swapped(planner, &right),
        };
        let Pair { kind, left, mut keys, residual, .. } = self;
        let mut sides = (left, right);
        if swapped.is_some() {
            swap_sides(&mut sides, &mut keys);
        }
        let ((left, right), (kind, mode)) = (sides, swapped.unwrap_or((kind, HashJoinMode::Plain)));
        let (probe, build, cpu_row) =
            (left.plan.estimate, right.plan.estimate, planner.settings.cpu_row);
        let work = (probe.rows + build.rows) * cpu_row + rows * cpu_row;
        let estimate = Estimate {
            startup_cost: probe.startup_cost + build.total_cost + build.rows * cpu_row,
            total_cost: probe.total_cost + build.total_cost + work,
            rows,
            width: 0,
        };
        let layout = [&left.layout[..], &right.layout].concat();
        let condition = finish_condition(planner, residual, &layout)?;
        let (left_keys, right_keys) = finish_keys(planner, keys, &left, &right)?;
        let mut layout = output_layout(kind, &left, &right);
        if matches!(mode, HashJoinMode::RightSemi | HashJoinMode::RightAnti) {
            // These columns are NULL, and must not be taken for those of the subquery.
            for id in &mut layout[..left.layout.len()] {
                *id = planner.columns.add("unused", planner.columns.facts[*id].ty);
            }
        }
        let (left, right) = (left.plan, right.plan);
        let node = HashJoin { left, right, kind, left_keys, right_keys, condition, mode };
        Ok(planner.physical(Operator::HashJoin(Box::new(node)), layout, estimate, Vec::new()))
    }

    fn merge_join(
        self,
        planner: &mut Planner<'_>,
        right: Physical,
        rows: f64,
    ) -> SqlResult<Physical> {
        let Pair { kind, left, keys, residual, .. } = self;
        let startup_cost = left.plan.estimate.startup_cost;
        let (left_order, right_order): (Vec<SortKey>, Vec<SortKey>) =
            keys.iter().map(|(a, b)| (ascending(a.clone()), ascending(b.clone()))).unzip();
        let left = planner.sorted(left, &left_order)?;
        let right = planner.sorted(right, &right_order)?;
        let layout = output_layout(kind, &left, &right);
        let condition = finish_condition(planner, residual, &layout)?;
        let (left_keys, right_keys) = finish_keys(planner, keys, &left, &right)?;
        let total_cost = left.plan.estimate.total_cost
            + right.plan.estimate.total_cost
            + rows * planner.settings.cpu_row;
        let estimate = Estimate { startup_cost, total_cost, rows, width: 0 };
        // A right or full join does not keep the left order: its unmatched right rows have NULL in
        // the left columns, and can appear anywhere in the result.
        let order = if keeps_right(kind) { Vec::new() } else { left.order };
        let node = MergeJoin {
            left: left.plan,
            right: right.plan,
            kind,
            left_keys,
            right_keys,
            condition,
        };
        Ok(planner.physical(Operator::MergeJoin(Box::new(node)), layout, estimate, order))
    }
}

/// Sorts the left side of a costly join if the parent wants only the first rows in that order, so that
/// the other rows are never joined.
fn sorted_for_goal(planner: &mut Planner<'_>, left: Physical, need: &Need) -> SqlResult<Physical> {
    let is_computable = |key: &&SortKey| {
        walk::all_columns(&key.expression, &|id| left.layout.contains(&id))
            && !walk::is_volatile(&key.expression)
            && !walk::has_subplan(&key.expression)
            && Failure::of(&key.expression) <= Failure::Negligible
    };
    let keys = &need.order[..need.order.iter().take_while(is_computable).count()];
    let is_worthwhile = need.limit.is_some_and(|goal| goal * 2.0 < left.plan.estimate.rows)
        && planner.settings.sort
        && !keys.is_empty()
        && !planner.presorted(&left, &need.order).streams();
    if is_worthwhile { planner.sorted(left, keys) } else { Ok(left) }
}

fn keeps_right(kind: JoinKind) -> bool {
    matches!(kind, JoinKind::Right | JoinKind::Full)
}

fn yields_left_only(kind: JoinKind) -> bool {
    matches!(kind, JoinKind::Semi | JoinKind::Anti | JoinKind::NullAwareAnti)
}

pub(super) fn output_layout(kind: JoinKind, left: &Physical, right: &Physical) -> Vec<ColumnId> {
    let right = if yields_left_only(kind) { &[][..] } else { &right.layout };
    [&left.layout[..], right].concat()
}

/// Converts a join's key pairs to two lists of executable expressions: one over the left row and
/// one over the right row.
pub(super) fn finish_keys(
    planner: &mut Planner<'_>,
    keys: Vec<(Expr, Expr)>,
    left: &Physical,
    right: &Physical,
) -> SqlResult<(Vec<Expr>, Vec<Expr>)> {
    let finished = keys.into_iter().map(|(mut a, mut b)| {
        planner.finish(&mut a, &left.layout)?;
        planner.finish(&mut b, &right.layout)?;
        Ok((a, b))
    });
    finished.collect()
}

/// Plans a right input that runs about `runs` times in each run of its join. The caller supplies
/// its parameters.
fn plan_repeated(
    planner: &mut Planner<'_>,
    mut right: Logical,
    need: &Need,
    runs: f64,
) -> SqlResult<Inner> {
    let is_deterministic = planner.is_deterministic_tree(&mut right);
    let right = planner.repeating(runs, |planner| planner.plan(right, need))?;
    let is_memoized = is_deterministic && planner.is_worth_memoizing(&right.plan);
    Ok(Inner { right, parameters: Vec::new(), is_memoized })
}

/// Plans a right input that refers to the left one. Its references to outer columns become
/// parameters.
fn plan_lateral(
    planner: &mut Planner<'_>,
    right: Logical,
    need: &Need,
    runs: f64,
) -> SqlResult<Inner> {
    planner.outer_references.open_frame();
    let planned = plan_repeated(planner, right, need, runs);
    let frame = planner.outer_references.close_frame();
    let parameters = frame.into_iter().map(|(id, slot)| (slot, planner.columns.column(id)));
    Ok(Inner { parameters: parameters.collect(), ..planned? })
}

fn nested_loop(
    planner: &mut Planner<'_>,
    kind: JoinKind,
    left_plan: Physical,
    Inner { right: right_plan, mut parameters, is_memoized }: Inner,
    on: Vec<Expr>,
    rows: f64,
) -> SqlResult<Physical> {
    for (_, value) in &mut parameters {
        planner.finish(value, &left_plan.layout)?;
    }
    let layout = [&left_plan.layout[..], &right_plan.layout].concat();
    let may_keep_matches = !on.is_empty()
        && planner.uses(Rule::MemoizeMatches)
        && on.iter().all(|term| planner.is_deterministic(term))
        && right_plan.plan.estimate.rows >= kept_joins::HASHED_FROM_ROWS.get() as f64;
    let condition = finish_condition(planner, on, &layout)?;
    let out_layout = if yields_left_only(kind) { left_plan.layout } else { layout };
    let order = if keeps_right(kind) { Vec::new() } else { left_plan.order };
    let settings = planner.settings;
    let (left_estimate, right_estimate) = (left_plan.plan.estimate, right_plan.plan.estimate);
    let (left_rows, right_rows) = (left_estimate.rows, right_estimate.rows);
    let first_right_row = right_estimate.startup_cost
        + (right_estimate.total_cost - right_estimate.startup_cost) / right_rows.max(1.0);
    let mut estimate = Estimate {
        startup_cost: left_estimate.startup_cost + first_right_row,
        total_cost: left_estimate.total_cost + right_estimate.total_cost,
        rows,
        width: 0,
    };
    let mut inner = right_plan.plan;
    // An inner side without parameters must give the same rows for each outer row. Only a list of
    // plain values is cheap and safe to compute again.
    let is_plain = matches!(&inner.operator, Operator::Values { rows }
        if !rows.iter().flatten().any(|value| walk::is_volatile(value) || walk::has_subplan(value)));
    let may_materialize = settings.materialize || planner.columns.effects.is_volatile;
    if parameters.is_empty() && !is_plain && may_materialize {
        let estimate = Estimate {
            total_cost: inner.estimate.total_cost + right_rows * settings.cpu_operator,
            ..inner.estimate
        };
        inner = Plan {
            columns: inner.columns.clone(),
            operator: Operator::Materialize { input: Box::new(inner) },
            estimate,
        };
    }
    estimate.total_cost += if parameters.is_empty() {
        // A semi- or anti-join leaves a left row at its first match.
        let matched = match kind {
            JoinKind::Semi => rows,
            JoinKind::Anti | JoinKind::NullAwareAnti => (left_rows - rows).max(0.0),
            JoinKind::Inner | JoinKind::Left | JoinKind::Right | JoinKind::Full => 0.0,
        };
        let pairs = (left_rows - matched).max(0.0) * right_rows + matched * right_rows.sqrt();
        pairs * settings.cpu_operator
    } else {
        (left_rows - 1.0).max(0.0) * right_estimate.total_cost
    };
    estimate.total_cost += rows * settings.cpu_row;
    if !settings.nested_loop {
        estimate.total_cost += DISABLED;
    }
    let is_memoized = match parameters.is_empty() {
        true => may_keep_matches && matches!(inner.operator, Operator::Materialize { .. }),
        false => is_memoized,
    };
    if is_memoized {
        planner.note(if parameters.is_empty() {
            Rule::MemoizeMatches
        } else {
            Rule::MemoizeSubqueries
        });
    }
    let node =
        NestedLoop { left: left_plan.plan, right: inner, kind, parameters, condition, is_memoized };
    Ok(planner.physical(Operator::NestedLoop(Box::new(node)), out_layout, estimate, order))
}

fn sortable(kind: JoinKind) -> bool {
    matches!(kind, JoinKind::Inner | JoinKind::Left | JoinKind::Right | JoinKind::Full)
}

pub(super) fn finish_condition(
    planner: &mut Planner<'_>,
    mut terms: Vec<Expr>,
    layout: &[ColumnId],
) -> SqlResult<Option<Expr>> {
    hash_lists(planner, &mut terms);
    let mut condition = ordered_conjunction(terms);
    if let Some(condition) = &mut condition {
        planner.finish(condition, layout)?;
    }
    Ok(condition)
}

pub(super) fn side_need(both: &Need, side: &Logical) -> Need {
    let columns: Vec<ColumnId> =
        both.columns.iter().copied().filter(|id| side.makes(*id)).collect();
    Need::of(&columns)
}
