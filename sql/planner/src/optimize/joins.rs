//! Plans a tree of joins: flattens the inner joins, orders them, and rebuilds the tree.

use types::SqlResult;

use super::failures::Failure;
use super::join_methods::plan_pair;
use super::join_order::{self, Classes, Step, free_columns};
use super::outer_joins::may_reveal_errors;
use super::physical::{Need, Physical, Planner};
use super::push::{may_copy_subqueries, push, substituted};
use super::sublinks::uses_any_of;
use super::{Rule, Rules, equal_values, join_removal, semi_join};
use crate::expression::Expr;
use crate::logical::{ColumnId, Join, Logical};
use crate::plan::JoinKind;
use crate::walk;

/// A left join is moved above inner joins only if they multiply its rows by at most this factor.
const POSTPONED_GROWTH_MAX: f64 = 1.5;

pub fn plan_join(planner: &mut Planner<'_>, mut join: Join, need: &Need) -> SqlResult<Physical> {
    if planner.uses(Rule::RemoveUnusedJoins)
        && let Some(side) = join_removal::sufficient_side(&mut join, need, planner.columns.effects)
    {
        return planner.plan(std::mem::replace(side, Logical::one_row()), need);
    }
    if join.keeps_order {
        return plan_pair(planner, join, need);
    }
    if !planner.uses(Rule::ReorderJoins) || join.kind != JoinKind::Inner && !filters_cluster(&join)
    {
        return match join.kind == JoinKind::Semi && planner.uses(Rule::DriveBySubqueries) {
            true => semi_join::plan(planner, join, need),
            false => plan_pair(planner, join, need),
        };
    }
    let mut cluster = Cluster::default();
    cluster.gather(Logical::Join(Box::new(join)));
    let mut need = need.clone();
    if !cluster.items.is_empty() {
        // Flattening the joins removed the projections between them. If the parent node needs
        // columns that those projections computed, compute them in a projection above the joins.
        let wanted: Vec<(ColumnId, Expr)> =
            cluster.items.iter().filter(|item| need.has(item.0)).cloned().collect();
        if !wanted.is_empty() {
            return planner.plan(cluster.rebuild().projected(wanted), &need);
        }
    }
    let postponed = cluster.take_left_joins(planner);
    if !postponed.is_empty() {
        let joined = postponed.into_iter().rfold(cluster.rebuild(), |left, (right, on)| {
            Logical::Join(Box::new(Join::new(JoinKind::Left, left, right, on)))
        });
        return planner.plan(joined, &need);
    }
    let (joined, remaining) = cluster.ordered(planner, &mut need);
    let planned = match joined {
        Logical::Join(join) => plan_pair(planner, *join, &need)?,
        other => planner.plan(other, &need)?,
    };
    planner.filter(planned, remaining)
}

/// The parts of a cluster that are not in its new tree yet.
struct Unjoined {
    /// Each input, with its join unless that is an inner one.
    inputs: Vec<Option<(Logical, Option<join_order::Filter>)>>,
    terms: Vec<Expr>,
    classes: Classes,
}

impl Unjoined {
    /// Builds the tree for a join order. `is_elsewhere` accepts the columns of the trees that have
    /// been built beside this one.
    fn join(&mut self, order: Vec<Step>, is_elsewhere: &dyn Fn(ColumnId) -> bool) -> Logical {
        let mut current: Option<Logical> = None;
        for step in order {
            let (right, filter) = match step {
                Step::Input(place) => {
                    self.inputs[place].take().unwrap_or((Logical::one_row(), None))
                }
                Step::Group(steps) => {
                    let is_left = |id| current.as_ref().is_some_and(|left| left.makes(id));
                    (self.join(steps, &|id| is_elsewhere(id) || is_left(id)), None)
                }
            };
            let Some(left) = current.take() else {
                current = Some(right);
                continue;
            };
            let (kind, on) = match filter {
                Some(filter) => (filter.kind, filter.on),
                None => (JoinKind::Inner, self.take_terms(is_elsewhere)),
            };
            current = Some(Logical::Join(Box::new(Join::new(kind, left, right, on))));
        }
        current.unwrap_or_else(Logical::one_row)
    }

    /// Removes the conditions that read only inputs of the tree that is being built.
    fn take_terms(&mut self, is_elsewhere: &dyn Fn(ColumnId) -> bool) -> Vec<Expr> {
        let is_missing =
            |id| is_elsewhere(id) || self.inputs.iter().flatten().any(|input| input.0.makes(id));
        let is_ready = |term: &mut Expr| walk::all_columns(term, &|id| !is_missing(id));
        let ready = self.terms.extract_if(.., is_ready).collect();
        self.classes.without_repetition(ready)
    }
}

/// Whether `join` is a semi- or anti-join whose right side has no outer references. Such a join
/// only filters its left rows.
fn is_filter(join: &Join) -> bool {
    let kind = matches!(join.kind, JoinKind::Semi | JoinKind::Anti | JoinKind::NullAwareAnti);
    let mut free = Vec::new();
    if kind {
        free_columns(&mut join.right.clone(), &mut free);
    }
    kind && free.is_empty() && !join.keeps_order
}

/// Whether `join` is a semi- or anti-join above a tree of inner joins, so that it can be reordered
/// with them.
fn filters_cluster(join: &Join) -> bool {
    let mut below = join;
    while is_filter(below) {
        match &below.left {
            Logical::Join(next) if next.kind == JoinKind::Inner => return true,
            Logical::Join(next) => below = next,
            Logical::Project { input, items } => {
                // The joins below the projection may protect an item from errors.
                return !items.iter().any(|item| Failure::of(&item.1) > Failure::Negligible)
                    && is_movable(items, input);
            }
            _ => return false,
        }
    }
    false
}

/// Whether a projection lies on inner joins, and its items may be computed wherever they are read.
fn is_movable(items: &[(ColumnId, Expr)], input: &Logical) -> bool {
    limits::check();
    // A semi-join may protect an item from errors.
    let is_safe = || !items.iter().any(|item| Failure::of(&item.1) > Failure::Never);
    let is_on_joins = match input {
        Logical::Join(join) => join.kind == JoinKind::Inner || filters_cluster(join) && is_safe(),
        Logical::Project { input, items } => is_movable(items, input) && is_safe(),
        // Any other node is one input of the cluster.
        _ => false,
    };
    let may_copy = |value: &Expr| {
        !walk::has_subplan(value)
            || may_copy_subqueries(value) && Failure::of(value) <= Failure::Negligible
    };
    is_on_joins && items.iter().all(|item| !walk::is_volatile(&item.1) && may_copy(&item.1))
}

/// A tree of inner joins, flattened into lists of inputs and conditions so that it can be
/// reordered, together with the semi- and anti-joins above it.
#[derive(Default)]
struct Cluster {
    leaves: Vec<Logical>,
    terms: Vec<Expr>,
    /// The output columns and expressions of the projections that were between the joins.
    /// Flattening moves these projections above the joins.
    items: Vec<(ColumnId, Expr)>,
    filters: Vec<join_order::Filter>,
    /// The right input of each join in `filters`.
    rights: Vec<Logical>,
}

impl Cluster {
    /// Joins the inputs in their cheapest order. Also returns the conditions to test above the joins.
    /// The row goal of `need` is cleared unless that order stops early.
    fn ordered(self, planner: &mut Planner<'_>, need: &mut Need) -> (Logical, Vec<Expr>) {
        let Cluster { mut leaves, mut terms, rights, filters, .. } = self;
        if leaves.is_empty() {
            // Every input of the inner joins was a single row without columns, so all were dropped.
            // Add one such row back, because the semi- and anti-joins need a left side.
            leaves.push(Logical::one_row());
        }
        // A condition without columns of the inputs is tested once, before any input is read.
        let is_outer = |id| !leaves.iter().chain(&rights).any(|leaf| leaf.makes(id));
        let is_tested_once = |term: &mut Expr| {
            walk::all_columns(term, &is_outer)
                && Failure::of(term) == Failure::Never
                && !walk::is_volatile(term)
        };
        let once: Vec<Expr> = terms.extract_if(.., is_tested_once).collect();
        if planner.uses(Rule::PropagateEqualities) {
            equal_values::between_inputs(&mut terms, &leaves);
        }
        if planner.uses(Rule::PushFilters) {
            filter_inputs(&mut leaves, &mut terms, planner.settings.rules);
        }
        let classes = Classes::of(planner, &leaves, &mut terms);
        let inner = leaves.len();
        leaves.extend(rights);
        let best = join_order::best(planner, &mut leaves, &terms, &classes, &filters, need);
        need.limit = need.limit.filter(|_| best.stops_early);
        let joins = (0..inner).map(|_| None).chain(filters.into_iter().map(Some));
        let inputs = leaves.into_iter().zip(joins).map(Some).collect();
        let mut unjoined = Unjoined { inputs, terms, classes };
        let joined = unjoined.join(best.order, &|_| false);
        unjoined.terms.extend(once);
        (joined, unjoined.terms)
    }

    fn gather(&mut self, node: Logical) {
        limits::check();
        match node {
            Logical::Join(join) if join.kind == JoinKind::Inner && !join.keeps_order => {
                self.gather(join.left);
                self.gather(join.right);
                self.terms.extend(join.on);
                if !self.items.is_empty() {
                    for term in &mut self.terms {
                        let now = std::mem::replace(term, Expr::And(Vec::new()));
                        *term = substituted(now, &self.items);
                    }
                }
            }
            Logical::Join(join) if is_filter(&join) => {
                self.gather(join.left);
                let on = join.on.into_iter().map(|term| substituted(term, &self.items)).collect();
                self.filters.push(join_order::Filter { kind: join.kind, on });
                self.rights.push(join.right);
            }
            Logical::Project { input, items: own } if is_movable(&own, &input) => {
                self.gather(*input);
                let own: Vec<(ColumnId, Expr)> = own
                    .into_iter()
                    .map(|(id, expr)| (id, substituted(expr, &self.items)))
                    .collect();
                self.items.extend(own);
            }
            Logical::Values { rows, columns } if columns.is_empty() && rows.len() == 1 => {}
            mut other => {
                // A LATERAL input may refer to columns computed by projections that have been moved
                // above the joins. Replace those references with the expressions that compute the
                // columns.
                if !self.items.is_empty() {
                    substitute_within(&mut other, &self.items);
                }
                self.leaves.push(other);
            }
        }
    }

    /// Removes the left joins that are better made after the inner joins, and returns the right side
    /// and the conditions of each, the outermost first. Their left sides can then be reordered.
    fn take_left_joins(&mut self, planner: &Planner<'_>) -> Vec<(Logical, Vec<Expr>)> {
        let is_left =
            |leaf: &Logical| matches!(leaf, Logical::Join(join) if join.kind == JoinKind::Left);
        let mut taken = Vec::new();
        if !self.leaves.iter().any(is_left) || planner.columns.effects.is_volatile {
            return taken;
        }
        if may_reveal_errors(&self.terms)
            || self.filters.iter().any(|filter| may_reveal_errors(&filter.on))
        {
            return taken;
        }
        let mut used = Vec::new();
        for term in self.terms.iter().chain(self.filters.iter().flat_map(|filter| &filter.on)) {
            walk::columns(term, &mut |id| used.push(id));
        }
        self.leaves.iter_mut().for_each(|leaf| free_columns(leaf, &mut used));
        let rows: Vec<f64> =
            self.leaves.iter().map(|leaf| join_order::size(planner, leaf).0).collect();
        let largest = rows.iter().copied().fold(1.0, f64::max);
        let joined = rows.iter().product::<f64>()
            * join_order::join_selectivity(planner, &self.terms, largest);
        for (leaf, rows) in self.leaves.iter_mut().zip(rows) {
            while let Logical::Join(join) = leaf
                && join.kind == JoinKind::Left
                && !join.keeps_order
                && joined <= rows * POSTPONED_GROWTH_MAX
                && !used.iter().any(|id| join.right.makes(*id))
            {
                let [left, right] = [&mut join.left, &mut join.right]
                    .map(|side| std::mem::replace(side, Logical::one_row()));
                taken.push((right, std::mem::take(&mut join.on)));
                *leaf = left;
            }
        }
        taken
    }

    /// Rebuilds the flattened inputs and conditions as a tree of inner joins, with no projections
    /// between the joins.
    fn rebuild(self) -> Logical {
        let mut leaves = self.leaves.into_iter();
        let first = leaves.next().unwrap_or_else(Logical::one_row);
        let mut joined = leaves.fold(first, |left, right| {
            Logical::Join(Box::new(Join::new(JoinKind::Inner, left, right, Vec::new())))
        });
        match &mut joined {
            Logical::Join(join) if join.kind == JoinKind::Inner => join.on.extend(self.terms),
            _ => joined = joined.filtered(self.terms),
        }
        self.filters.into_iter().zip(self.rights).fold(joined, |left, (filter, right)| {
            Logical::Join(Box::new(Join::new(filter.kind, left, right, filter.on)))
        })
    }
}

/// Moves the conditions that read only one of the `inputs` into it. Flattening leaves such conditions if it
/// replaces a computed column with a constant.
fn filter_inputs(inputs: &mut [Logical], terms: &mut Vec<Expr>, rules: Rules) {
    for input in inputs {
        let is_own = |term: &mut Expr| {
            uses_any_of(term, &|_| true)
                && walk::all_columns(term, &|id| input.makes(id))
                && !walk::has_subplan(term)
                && !walk::is_volatile(term)
                && Failure::of(term) <= Failure::Negligible
        };
        let own: Vec<Expr> = terms.extract_if(.., is_own).collect();
        if !own.is_empty() {
            *input = push(std::mem::replace(input, Logical::one_row()), own, rules);
        }
    }
}

fn substitute_within(node: &mut Logical, items: &[(ColumnId, Expr)]) {
    node.expressions_mut(&mut |expr| {
        *expr = substituted(std::mem::replace(expr, Expr::And(Vec::new())), items)
    });
    for input in node.inputs_mut() {
        substitute_within(input, items);
    }
}
