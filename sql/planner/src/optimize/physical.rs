//! Builds the physical plan: each logical node becomes an operator, and column ids become
//! positions.

use std::sync::Arc;

use types::{Datum, SqlResult};

use super::access::{Access, access_paths};
use super::aggregation::plan_aggregation;
use super::assumptions::Assumptions;
use super::bitmap::{self, BitmapAccess};
use super::cost::{self, Settings};
use super::distinct::{plan_distinct, plan_distinct_on};
use super::failures::{Failure, ordered_conjunction};
use super::finish::{InitPlans, OuterReferences};
use super::index_shape::ShapeCache;
use super::invariants::UNKNOWN_EVALUATIONS;
use super::join_order::{kept_of, least_kept, size};
use super::limiting::{plan_limit, plan_set_operation};
use super::nearest::{EnclosingLimit, nearest_accesses};
use super::order::{Presorted, has_one_value, never_null, provided};
use super::row_goal::{first_rows_of_access, groups_of, keep_narrowest, sort_in_groups};
use super::sample_rows::Samples;
use super::selectivity::{Estimator, as_column};
use super::shaping::{plan_project_set, plan_projection};
use super::shared_filters::FilteredTable;
use super::{Reader, Rule, joins, kept_joins, key_lists, system_catalogs, windows};
use crate::catalog_view::{CatalogView, Statistics};
use crate::explain::deparse::operator_name;
use crate::expression::{Expr, SortKey, SubPlanKind};
use crate::logical::{ColumnId, Columns, Logical, Recursive, Table};
use crate::plan::{Bitmap, Estimate, IndexRange, Operator, OutputColumn, Plan, Scan, ScanColumn};
use crate::walk;

/// The row count that is assumed for a WITH query, or for the working table of a recursive query,
/// while the planner has no estimate for it yet.
const UNPLANNED_ROWS: f64 = 100.0;
/// Before a condition without columns is tested, this share of its cost may go to a look at its input.
const PEEKED_SHARE: f64 = 0.5;
/// That cost allows for an EXISTS that finds its row this many times later than estimated.
const LATE_MATCH_FACTOR: f64 = 4.0;

/// A plan with the ids of its columns and the order of its rows.
pub struct Physical {
    pub plan: Plan,
    pub layout: Vec<ColumnId>,
    pub order: Vec<SortKey>,
}

impl Physical {
    /// Whether `value` is an output column of this plan that is known never to be NULL.
    pub(super) fn is_never_null(&self, value: &Expr) -> bool {
        let position = as_column(value).and_then(|id| self.layout.iter().position(|at| *at == id));
        position.is_some_and(|position| never_null(&self.plan, position))
    }
}

/// What a parent node needs from its input: columns, a preferred order, and the number of rows that
/// it expects to read (the row goal).
#[derive(Clone, Default)]
pub struct Need {
    /// The columns that the parent needs, sorted by id and without duplicates.
    pub columns: Vec<ColumnId>,
    /// The preferred order. It is only a hint: the parent sorts if the input does not provide it.
    pub order: Vec<SortKey>,
    /// The number of rows that the parent node will read before it stops (the row goal). It applies
    /// only if the rows arrive sorted by `order` or by a prefix of it.
    pub limit: Option<f64>,
}

impl Need {
    pub fn of(columns: &[ColumnId]) -> Need {
        let mut columns = columns.to_vec();
        columns.sort_unstable();
        columns.dedup();
        Need { columns, order: Vec::new(), limit: None }
    }

    pub fn has(&self, id: ColumnId) -> bool {
        self.columns.binary_search(&id).is_ok()
    }

    pub fn with<'e>(mut self, exprs: impl IntoIterator<Item = &'e Expr>) -> Need {
        for expr in exprs {
            walk::columns(expr, &mut |id| self.columns.push(id));
        }
        self.columns.sort_unstable();
        self.columns.dedup();
        self
    }

    /// Returns the number of input rows that the parent node will read if the input is sorted by
    /// `order`. Returns `None` if the parent cannot stop early. The parent can stop early only if
    /// `order` starts with the first key of the preferred order, `self.order`.
    pub(super) fn goal_in(&self, order: &[SortKey]) -> Option<f64> {
        let first = &self.order[..self.order.len().min(1)];
        self.limit.filter(|_| provided(order, first, &|_| true, &|_| false) == first.len())
    }

    /// Truncates the preferred order at the first key that fails `test`. If no key remains, also
    /// clears `limit`, because the parent must then sort all rows and cannot stop early.
    pub(super) fn keep_order_while(&mut self, test: impl Fn(&SortKey) -> bool) {
        let kept = self.order.iter().take_while(|key| test(key)).count();
        if kept == 0 && !self.order.is_empty() {
            self.limit = None;
        }
        self.order.truncate(kept);
    }

    pub(super) fn unordered(&self) -> Need {
        Need { columns: self.columns.clone(), order: Vec::new(), limit: None }
    }
}

/// The state of planning one statement.
pub struct Planner<'a> {
    pub catalog: &'a dyn CatalogView,
    pub columns: Columns,
    pub settings: Settings,
    /// The parameter values of a reusable custom plan, for estimates. Empty for any other plan.
    pub(super) parameters: &'a [Datum],
    pub(super) assumptions: Option<Assumptions>,
    pub(super) filtered_tables: Vec<FilteredTable>,
    pub(super) outer_references: OuterReferences,
    pub(super) init_plans: InitPlans,
    pub(super) shapes: ShapeCache,
    pub(super) samples: Samples,
    /// The estimated number of runs of the tree that is being planned. Above one for any tree that
    /// may run repeatedly.
    pub(super) runs: f64,
    /// The estimated number of rows for which the expression that is being finished is evaluated.
    pub(super) evaluations: f64,
    /// Whether code that can change a setting may run between two rows of the statement.
    pub(super) settings_may_change: bool,
    /// Whether a rule has relied on `settings_may_change` being false.
    pub(super) assumes_fixed_settings: std::cell::Cell<bool>,
    /// Whether the tree that is being planned does not fail in practice.
    is_infallible: bool,
    pub(super) unread: super::unread::Unread,
    pub(super) enclosing_limit: Option<EnclosingLimit>,
    /// The estimated rows of each WITH query.
    cte_rows: Vec<f64>,
    /// The estimated rows of the working table of each recursive query.
    working_rows: Vec<f64>,
    /// The number of rechecks of locking clauses that are being planned, one inside another.
    pub(super) recheck_depth: u8,
}

impl<'a> Planner<'a> {
    pub fn new(catalog: &'a dyn CatalogView, columns: Columns) -> Planner<'a> {
        Planner {
            catalog,
            columns,
            settings: catalog.cost_settings(),
            parameters: &[],
            assumptions: None,
            filtered_tables: Vec::new(),
            outer_references: OuterReferences::default(),
            init_plans: InitPlans::default(),
            shapes: ShapeCache::default(),
            samples: Samples::default(),
            runs: 1.0,
            evaluations: UNKNOWN_EVALUATIONS,
            settings_may_change: true,
            assumes_fixed_settings: false.into(),
            is_infallible: false,
            unread: None,
            enclosing_limit: None,
            cte_rows: Vec::new(),
            working_rows: Vec::new(),
            recheck_depth: 0,
        }
    }

    pub(super) fn uses(&self, rule: Rule) -> bool {
        self.settings.rules.has(rule)
    }

    /// Records that `rule` has changed the plan in a way that EXPLAIN does not print.
    pub(super) fn note(&mut self, rule: Rule) {
        self.columns.effects.unprinted_rules.add(rule);
    }

    /// Records the row estimate of a WITH query that was just planned. WITH queries must be planned
    /// in the order of their ids.
    pub(super) fn record_cte(&mut self, plan: &Plan) {
        self.cte_rows.push(plan.estimate.rows);
    }

    pub(super) fn cte_rows(&self, id: usize) -> f64 {
        self.cte_rows.get(id).copied().unwrap_or(UNPLANNED_ROWS)
    }

    pub(super) fn working_rows(&self, id: usize) -> f64 {
        self.working_rows.get(id).copied().unwrap_or(UNPLANNED_ROWS)
    }

    pub(super) fn expect_working_rows(&mut self, id: usize, rows: f64) {
        self.working_rows.resize(self.working_rows.len().max(id + 1), UNPLANNED_ROWS);
        self.working_rows[id] = rows;
    }

    pub fn statistics(&self, table: types::Oid) -> Option<Arc<Statistics>> {
        self.catalog.statistics(table)
    }

    pub fn estimator(&self, rows: f64) -> Estimator<'_> {
        Estimator {
            facts: &self.columns.facts,
            catalog: self.catalog,
            parameters: self.parameters,
            samples: &self.samples,
            rows,
        }
    }

    /// Applies the logical rewrites, such as predicate pushdown, to a tree, and then builds its
    /// physical plan.
    pub fn plan_tree(&mut self, node: Logical, need: &Need) -> SqlResult<Physical> {
        self.plan_rows(node, need, false)
    }

    /// As [`Planner::plan_tree`]. `is_set` says that duplicate rows make no difference to the caller.
    pub(super) fn plan_rows(
        &mut self,
        mut node: Logical,
        need: &Need,
        is_set: bool,
    ) -> SqlResult<Physical> {
        super::rewrite(self, &mut node, Reader { columns: &need.columns, is_set })?;
        let is_infallible = !self.columns.subqueries.is_empty()
            && self.uses(Rule::PeekAtInputs)
            && !self.columns.effects.is_volatile
            && Failure::of_tree(&mut node) <= Failure::Negligible;
        let outer = std::mem::replace(&mut self.is_infallible, is_infallible);
        let planned = self.plan(node, need);
        self.is_infallible = outer;
        planned
    }

    pub fn plan(&mut self, node: Logical, need: &Need) -> SqlResult<Physical> {
        limits::check();
        match node {
            Logical::Values { rows, columns } => self.values(rows, columns),
            Logical::Table(table) => self.table(*table, need),
            Logical::Function { calls, ordinality, columns } => {
                let mut finished = Vec::with_capacity(calls.len());
                for mut call in calls {
                    for argument in &mut call.arguments {
                        self.finish(argument, &[])?;
                    }
                    finished.push(call);
                }
                let rows = function_rows(finished.iter());
                let operator = Operator::FunctionScan { functions: finished, ordinality };
                Ok(self.leaf(operator, columns, rows, 0.01))
            }
            Logical::Cte { id, columns } => {
                let rows = self.cte_rows(id);
                Ok(self.leaf(Operator::CteScan { id }, columns, rows, 0.02))
            }
            Logical::WorkingTable { id, columns } => {
                let rows = self.working_rows(id);
                Ok(self.leaf(Operator::WorkingTable { id }, columns, rows, 0.02))
            }
            Logical::Join(join) => joins::plan_join(self, *join, need),
            Logical::Filter { input, conditions } => self.plan_filter(*input, conditions, need),
            Logical::Barrier { input } => self.plan(*input, need),
            Logical::Project { input, items } => plan_projection(self, *input, items, need),
            Logical::ProjectSet { input, calls } => plan_project_set(self, *input, calls, need),
            Logical::Aggregate(aggregation) => plan_aggregation(self, *aggregation, need),
            Logical::Window { input, partition, order, calls } => {
                windows::plan_window(self, *input, (partition, order), calls, need)
            }
            Logical::Distinct { input, columns } => plan_distinct(self, *input, columns, need),
            Logical::DistinctOn { input, keys, .. } => plan_distinct_on(self, *input, keys, need),
            Logical::Sort { input, keys } => {
                let mut inner = need.unordered().with(keys.iter().map(|key| &key.expression));
                inner.order.clone_from(&keys);
                inner.limit = need.goal_in(&keys);
                let input = self.plan(*input, &inner)?;
                self.sorted(input, &keys)
            }
            Logical::Limit(limit) => plan_limit(self, *limit, need),
            Logical::SetOperation(operation) => plan_set_operation(self, *operation, need),
            Logical::Recursive(recursive) => self.recursive(*recursive),
            Logical::Lock { input, tables } => {
                super::row_locks::plan_lock(self, *input, tables, need)
            }
        }
    }

    fn plan_filter(
        &mut self,
        mut input: Logical,
        conditions: Vec<Expr>,
        need: &Need,
    ) -> SqlResult<Physical> {
        // If the input is an inner join, add the filter's conditions to the join's, so that join
        // planning can use them. Skip this if a condition is volatile.
        let mut inner = need.clone().with(&conditions);
        let is_invariant = kept_joins::may_keep(self) && self.is_invariant_input(&mut input, need);
        // A join that only outer values switch on or off is the same in all runs.
        let is_switched = is_invariant
            && conditions.iter().all(|term| walk::all_columns(term, &|id| !input.makes(id)));
        let input = match input {
            Logical::Join(mut join)
                if join.kind == crate::plan::JoinKind::Inner
                    && !is_switched
                    && self.uses(Rule::PushFilters)
                    && !conditions.iter().any(walk::is_volatile) =>
            {
                join.on.extend(conditions);
                return joins::plan_join(self, *join, need);
            }
            window @ Logical::Window { .. } if self.uses(Rule::LimitRankedWindows) => {
                windows::limited_by_rank(window, &conditions)
            }
            other => other,
        };
        if let Some(limit) = &mut inner.limit {
            *limit /= kept_of(self, &input, size(self, &input).0, &conditions).max(f64::EPSILON);
        }
        let least = least_kept(self, &input, || size(self, &input).0, &conditions);
        let is_grouped = matches!(input, Logical::Aggregate(_));
        let input = self.plan(input, &inner)?;
        let rows = input.plan.estimate.rows;
        let mut filtered = match is_invariant {
            true => kept_joins::plan_filter(self, input, conditions)?,
            false => self.filter(input, conditions)?,
        };
        let estimate = &mut filtered.plan.estimate;
        estimate.rows = estimate.rows.max((rows * least).round());
        if is_grouped {
            super::unread::drop_large_values(self, filtered, need)
        } else {
            Ok(filtered)
        }
    }

    fn recursive(&mut self, recursive: Recursive) -> SqlResult<Physical> {
        let start = self.plan(recursive.start, &Need::of(&recursive.start_columns))?;
        let start = self.project_to(start, &recursive.start_columns)?;
        self.expect_working_rows(recursive.id, start.plan.estimate.rows * 10.0);
        let need = Need::of(&recursive.step_columns);
        let step = self.repeating(10.0, |planner| planner.plan(recursive.step, &need))?;
        let step = self.project_to(step, &recursive.step_columns)?;
        let mut estimate = start.plan.estimate;
        estimate.total_cost += 10.0 * step.plan.estimate.total_cost;
        estimate.rows += 10.0 * step.plan.estimate.rows;
        let operator = Operator::Recursive {
            id: recursive.id,
            start: Box::new(start.plan),
            step: Box::new(step.plan),
            distinct: recursive.distinct,
            distinct_formats: recursive.distinct_formats,
            dependent_ctes: recursive.dependent_ctes,
        };
        Ok(self.physical(operator, recursive.columns, estimate, Vec::new()))
    }

    fn values(&mut self, rows: Vec<Vec<Expr>>, columns: Vec<ColumnId>) -> SqlResult<Physical> {
        let mut rows = rows;
        for value in rows.iter_mut().flatten() {
            self.finish(value, &[])?;
        }
        let count = rows.len() as f64;
        let cost = if columns.is_empty() { 0.01 } else { 0.0125 };
        Ok(self.leaf(Operator::Values { rows }, columns, count, cost))
    }

    fn leaf(
        &mut self,
        operator: Operator,
        columns: Vec<ColumnId>,
        rows: f64,
        per_row: f64,
    ) -> Physical {
        let width = columns.iter().map(|id| cost::type_width(self.columns.facts[*id].ty)).sum();
        let estimate = Estimate { startup_cost: 0.0, total_cost: rows * per_row, rows, width };
        self.physical(operator, columns, estimate, Vec::new())
    }

    pub fn physical(
        &self,
        operator: Operator,
        layout: Vec<ColumnId>,
        estimate: Estimate,
        order: Vec<SortKey>,
    ) -> Physical {
        limits::check();
        let columns: Arc<[OutputColumn]> =
            layout.iter().map(|id| self.columns.output(*id)).collect();
        let mut estimate = estimate;
        if estimate.width == 0 {
            estimate.width = columns.iter().map(|column| cost::type_width(column.ty)).sum();
        }
        estimate.rows = cost::whole_rows(estimate.rows);
        Physical { plan: Plan { operator, columns, estimate }, layout, order }
    }

    fn table(&mut self, table: Table, need: &Need) -> SqlResult<Physical> {
        let wanted = need.clone().with(&table.filter);
        if table.relation.is_virtual() {
            return system_catalogs::plan_scan(self, table, &wanted);
        }
        let mut accesses = access_paths(self, &table, &[], &|id| wanted.has(id));
        // A lookup by a whole unique key reads one row. Any other path reads that few only on average.
        let is_point =
            |access: &Access| access.unique && access.estimate.total_cost < cost::DISABLED;
        if accesses.iter().any(is_point) {
            accesses.retain(is_point);
        } else if let Some(goal) = need.limit {
            let nearest = nearest_accesses(self, &table, &accesses[0], (&need.order, goal));
            keep_narrowest(&table, &mut accesses);
            accesses.extend(nearest);
        }
        let mut best: Option<(f64, Access)> = None;
        for access in accesses {
            let Estimate { total_cost, rows, .. } = access.estimate;
            let fraction = need.limit.map_or(1.0, |limit| limit / rows.max(1.0));
            let total = first_rows_of_access(self, &table, &access, &need.order, fraction)
                .unwrap_or_else(|| total_cost + self.settings.sort_cost(rows));
            if best.as_ref().is_none_or(|known| total < known.0) {
                best = Some((total, access));
            }
        }
        match best {
            Some((_, access)) => self.scan(&table, access, need),
            None => Err(types::SqlError::new(
                types::sqlstate::INTERNAL_ERROR,
                "no access path for a table",
            )),
        }
    }

    /// Builds the scan operator for an access path. The scan outputs the columns that the parent
    /// node needs and the columns that its own filter uses.
    fn scan(&mut self, table: &Table, mut access: Access, need: &Need) -> SqlResult<Physical> {
        // Move conditions with subqueries to a separate filter above the scan. Leaving them in the
        // scan's own filter would prevent that whole filter from being pushed down to storage.
        let stays = table.guarded || access.bitmap.is_some() || access.nearest.is_some();
        // A hashed key list takes along the conditions that it may keep from failing.
        let has_list = key_lists::hash_lists(self, &mut access.rest);
        let moves = |term: &mut Expr| {
            walk::has_subplan(term) || has_list && Failure::of(term) > Failure::Never
        };
        let above: Vec<Expr> = access.rest.extract_if(.., |term| !stays && moves(term)).collect();
        let need = if above.is_empty() { need } else { &need.clone().with(&above) };
        let scan = kept_joins::plan_scan(self, table, access, need)?;
        if above.is_empty() {
            return Ok(scan);
        }
        let rows = scan.plan.estimate.rows;
        let mut filtered = self.filter(scan, above)?;
        filtered.plan.estimate.rows = rows;
        Ok(filtered)
    }

    pub fn scan_parts(
        &mut self,
        table: &Table,
        access: Access,
        need: &Need,
        left: &[ColumnId],
    ) -> SqlResult<(Scan, Vec<ColumnId>, Vec<SortKey>, Estimate)> {
        let mut nearest = access.nearest;
        let distance = nearest.as_ref().map(|nearest| &nearest.distance);
        let wanted = need.clone().with(access.rest.iter().chain(distance));
        let layout: Vec<ColumnId> =
            (table.first..table.end()).filter(|id| wanted.has(*id)).collect();
        let columns: Vec<ScanColumn> = layout.iter().map(|id| table.scan_column(*id)).collect();
        let mut ranges = access.ranges;
        for value in ranges.iter_mut().flat_map(IndexRange::values_mut) {
            self.finish(value, left)?;
        }
        if let Some(nearest) = &mut nearest {
            self.finish_for_rows(&mut nearest.distance, &layout, 1.0)?;
        }
        let unread = match &self.unread {
            _ if nearest.is_some() => Vec::new(),
            Some((first, unread)) if *first == table.first => unread.clone(),
            _ if access.bitmap.is_some() || !self.uses(Rule::SkipUnreadValues) => Vec::new(),
            _ => super::unread::tested_for_null(table, &access.rest, need),
        };
        if !unread.is_empty() {
            self.note(Rule::SkipUnreadValues);
        }
        let mut rest = access.rest;
        key_lists::hash_lists(self, &mut rest);
        let mut filter = ordered_conjunction(rest);
        if let Some(filter) = &mut filter {
            self.finish(filter, &layout)?;
        }
        let bitmap = match access.bitmap {
            Some(found) => Some(Box::new(self.bitmap(found, left, &layout)?)),
            None => None,
        };
        let alias = (table.alias != table.relation.name).then(|| table.alias.clone());
        let scan = Scan {
            relation: table.relation.clone(),
            alias,
            index: access.index,
            index_only: access.index_only,
            ranges,
            direction: access.direction,
            columns,
            filter,
            limit: None,
            bitmap,
            nearest,
            unread,
        };
        Ok((scan, layout, access.order, access.estimate))
    }

    fn bitmap(
        &mut self,
        found: BitmapAccess,
        left: &[ColumnId],
        layout: &[ColumnId],
    ) -> SqlResult<Bitmap> {
        let mut source = found.source;
        bitmap::parts_mut(&mut source, &mut |part, is_condition| {
            self.finish(part, if is_condition { layout } else { left })
        })?;
        let mut recheck =
            walk::conjunction(found.recheck).expect("a bitmap is made from a condition");
        self.finish(&mut recheck, layout)?;
        let mut rest = walk::conjunction(found.rest);
        if let Some(rest) = &mut rest {
            self.finish(rest, layout)?;
        }
        Ok(Bitmap { source, recheck, rest, entries_max: found.entries_max })
    }

    pub fn filter(&mut self, input: Physical, mut conditions: Vec<Expr>) -> SqlResult<Physical> {
        let never_holds = |term: &Expr| super::fold::truth(term) == Some(Some(false));
        if self.uses(Rule::FoldConstants)
            && let Some(never) = conditions.iter().position(never_holds)
        {
            conditions = vec![conditions.swap_remove(never)];
        }
        let rows = input.plan.estimate.rows;
        let selectivity = self.estimator(rows).all(&conditions);
        key_lists::hash_lists(self, &mut conditions);
        let (once, per_row): (Vec<Expr>, Vec<Expr>) = conditions.into_iter().partition(|term| {
            !walk::is_volatile(term) && walk::all_columns(term, &|id| !input.layout.contains(&id))
        });
        let mut current = input;
        for (terms, one_time) in [(per_row, false), (once, true)] {
            let Some(mut condition) = ordered_conjunction(terms) else {
                continue;
            };
            self.finish_for_rows(
                &mut condition,
                &current.layout,
                if one_time { 1.0 } else { rows },
            )?;
            if one_time && self.uses(Rule::TestCheapestFirst) {
                test_cheapest_first(&mut condition);
            }
            let mut estimate = current.plan.estimate;
            let subqueries = subquery_cost(&condition, if one_time { 1.0 } else { estimate.rows });
            let may_peek = one_time && self.is_infallible && !self.is_repeated();
            let at_risk = || highest_cost(&condition).min(subqueries * LATE_MATCH_FACTOR);
            let peek_budget = if may_peek { at_risk() * PEEKED_SHARE } else { 0.0 };
            if peek_budget > 0.0 {
                self.note(Rule::PeekAtInputs);
            }
            estimate.total_cost += estimate.rows * self.settings.cpu_operator + subqueries;
            if !one_time {
                estimate.rows *= selectivity;
            } else if never_holds(&condition) {
                estimate = Estimate { width: estimate.width, ..Estimate::default() };
            } else {
                estimate.startup_cost += subqueries;
            }
            let (layout, order) = (current.layout, current.order);
            let input = Box::new(current.plan);
            let operator = Operator::Filter { input, condition, one_time, peek_budget };
            current = self.physical(operator, layout, estimate, order);
        }
        Ok(current)
    }

    /// Sorts the input by these keys, unless it already has that order.
    pub fn sorted(&mut self, input: Physical, keys: &[SortKey]) -> SqlResult<Physical> {
        let presorted = self.presorted(&input, keys);
        if presorted.is_complete() {
            return Ok(input);
        }
        let mut finished = presorted.keys.clone();
        self.finish_keys(&mut finished, &input.layout)?;
        let mut estimate = input.plan.estimate;
        let groups = groups_of(self, &presorted.keys[..presorted.ready], estimate.rows);
        let total = estimate.total_cost + sort_in_groups(&self.settings, estimate.rows, groups);
        estimate.startup_cost += (total - estimate.startup_cost) / groups;
        estimate.total_cost = total + estimate.rows * self.settings.cpu_operator;
        let layout = input.layout;
        let input = Box::new(input.plan);
        let operator = Operator::Sort { input, keys: finished, presorted: presorted.ready };
        Ok(self.physical(operator, layout, estimate, presorted.keys))
    }

    /// Determines how many of the leading sort `keys` the input is already ordered by. Constant and
    /// duplicate keys are dropped first.
    pub(super) fn presorted(&self, input: &Physical, keys: &[SortKey]) -> Presorted {
        let mut unique: Vec<SortKey> = Vec::with_capacity(keys.len());
        for key in keys {
            let again = unique.iter().any(|known| walk::same(&known.expression, &key.expression));
            if !again && !walk::is_constant(&key.expression) {
                unique.push(key.clone());
            }
        }
        let constant = |expr: &Expr| {
            let Expr::Column { index, .. } = expr else { return false };
            let position = input.layout.iter().position(|id| id == index);
            position.is_some_and(|position| has_one_value(&input.plan, position))
        };
        let mut ready = match self.uses(Rule::SkipSorts) {
            true => provided(&input.order, &unique, &|key| input.is_never_null(key), &constant),
            false => 0,
        };
        let is_fixed = |key: &SortKey| constant(crate::sort_keys::without_key(&key.expression));
        if ready < unique.len() && unique[..ready].iter().all(is_fixed) {
            ready = 0;
        }
        Presorted { keys: unique, ready }
    }

    pub(super) fn finish_keys(
        &mut self,
        keys: &mut [SortKey],
        layout: &[ColumnId],
    ) -> SqlResult<()> {
        for key in keys {
            self.finish(&mut key.expression, layout)?;
        }
        Ok(())
    }
}

/// The cost of one run of the planned subqueries of an expression, if no EXISTS finds a row.
fn highest_cost(expr: &Expr) -> f64 {
    let mut cost = if let Expr::SubPlan(plan) = expr { plan.plan.estimate.total_cost } else { 0.0 };
    walk::children(expr, &mut |child| cost += highest_cost(child));
    cost
}

/// Orders the terms of a planned conjunction by the cost of their subqueries, unless one may protect
/// another from an error.
fn test_cheapest_first(condition: &mut Expr) {
    if let Expr::And(terms) = condition
        && terms.iter().all(|term| Failure::of_all_parts(term) <= Failure::Negligible)
    {
        terms.sort_by_cached_key(|term| highest_cost(term) as u64);
    }
}

/// The cost of the planned subqueries of an expression that is evaluated for `rows` rows.
fn subquery_cost(expr: &Expr, rows: f64) -> f64 {
    let mut cost = 0.0;
    if let Expr::SubPlan(plan) = expr {
        let Estimate { startup_cost, total_cost, rows: found, .. } = plan.plan.estimate;
        let share =
            if matches!(plan.kind, SubPlanKind::Exists) { 1.0 / found.max(1.0) } else { 1.0 };
        let runs = if plan.is_same_for_rows() { 1.0 } else { rows };
        cost = runs * (startup_cost + (total_cost - startup_cost) * share);
    }
    walk::children(expr, &mut |child| cost += subquery_cost(child, rows));
    cost
}

/// The estimated number of rows that several set-returning calls yield when they are evaluated in
/// lockstep, as in a select list or ROWS FROM.
pub(super) fn function_rows<'c>(calls: impl Iterator<Item = &'c crate::plan::SetCall>) -> f64 {
    calls
        .map(|call| {
            if call.function.kind != functions::FunctionKind::SetReturning {
                return 1.0;
            }
            match &*call.function.name {
                name if name.starts_with("json") => 100.0,
                "generate_series" => series_rows(&call.arguments).unwrap_or(1_000.0),
                "unnest" => match call.arguments.first() {
                    Some(Expr::Constant { value: Datum::Array(array), .. }) => {
                        array.elements.len() as f64
                    }
                    _ => 10.0,
                },
                _ if crate::intrinsics::reads_rows(call) => 10.0,
                "pg_partition_ancestors" | "_pg_expandarray" | "generate_subscripts" => 10.0,
                _ => 1_000.0,
            }
        })
        .fold(1.0, f64::max)
}

/// The number of rows of `generate_series`, if its step and the distance between its bounds are
/// constants. That includes bounds such as `now() - interval '1 day'` and `now()`.
fn series_rows(arguments: &[Expr]) -> Option<f64> {
    let [(first, from), (last, to)] = [arguments.first()?, arguments.get(1)?].map(base_and_offset);
    let step = arguments.get(2).map_or(Some(1.0), magnitude)?;
    let have_one_base = match (first, last) {
        (Some(first), Some(last)) => walk::same(first, last),
        (first, last) => first.is_none() && last.is_none(),
    };
    (have_one_base && step != 0.0).then(|| (((to - from) / step).floor() + 1.0).max(1.0))
}

/// Splits a value into an expression, unless all of it is constant, and a constant added to that.
fn base_and_offset(value: &Expr) -> (Option<&Expr>, f64) {
    if let Some(constant) = magnitude(value) {
        return (None, constant);
    }
    if let Expr::Call(call) = value
        && let [base, added] = call.arguments.as_slice()
        && let Some(added) = magnitude(added)
        && let Some(sign @ ("+" | "-")) = operator_name(call.function.oid)
    {
        let (base, offset) = base_and_offset(base);
        return (base, if sign == "+" { offset + added } else { offset - added });
    }
    (Some(value), 0.0)
}

/// The value of an integer constant, or the microseconds of a timestamp or an interval.
fn magnitude(value: &Expr) -> Option<f64> {
    let Expr::Constant { value, .. } = value else { return None };
    match value {
        Datum::Int4(number) => Some(f64::from(*number)),
        Datum::Int8(number) => Some(*number as f64),
        Datum::Timestamp(micros) | Datum::TimestampTz(micros) => {
            (i64::MIN + 1..i64::MAX).contains(micros).then_some(*micros as f64)
        }
        Datum::Interval(span) => {
            let days = f64::from(span.months) * 30.0 + f64::from(span.days);
            Some(days * 86_400e6 + span.microseconds as f64)
        }
        _ => None,
    }
}
