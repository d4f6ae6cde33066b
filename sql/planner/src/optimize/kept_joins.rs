//! Plans hash joins that keep their table for all runs of a repeated plan; see
//! [`HashJoinMode::KeepsTable`].
//!
//! A condition `t.k = outer.k` that no index serves would read all of `t` for each outer row. It is
//! planned as a join between one row without columns and `t`, with `outer.k` as the left key. The
//! rest of the subquery sees the same rows in the same order, so it may sort, group, lock, fail or
//! call volatile functions.

use protocol::threshold::Threshold;
use types::SqlResult;

use super::Rule;
use super::access::Access;
use super::failures::{Failure, is_recoverable};
use super::join_methods::{finish_condition, finish_keys, output_layout};
use super::physical::{Need, Physical, Planner};
use super::selectivity::{Comparison, comparison};
use super::sublinks::uses_any_of;
use crate::expression::Expr;
use crate::logical::{ColumnId, Logical, Table};
use crate::plan::{Estimate, HashJoin, HashJoinMode, JoinKind, Operator, Plan};
use crate::{families, walk};

/// An input with fewer rows is read again in each run.
pub(super) const HASHED_FROM_ROWS: Threshold = Threshold::new(32, 1..=4);
/// The cost of hashing a table, with the direct runs before it, as a number of scans.
const SCANS_WITH_DIRECT_RUNS: f64 = 10.0;
/// The larger side of a join is hashed only for at least this many runs.
const LARGER_SIDE_FROM_RUNS: f64 = 8.0;
/// An input that has no key is kept only if each of its rows costs this many times `cpu_row`.
const COSTLY_ROW: f64 = 10.0;

/// The conditions of a join that keeps its table.
#[derive(Default)]
pub(super) struct Conditions {
    /// The left and the right operand of each equality.
    pub keys: Vec<(Expr, Expr)>,
    pub residual: Vec<Expr>,
}

/// Plans a table's access path, with a hash table if every run would read the same rows.
pub(super) fn plan_scan(
    planner: &mut Planner<'_>,
    table: &Table,
    access: Access,
    need: &Need,
) -> SqlResult<Physical> {
    let Some((own, conditions)) = split_filter(planner, table, &access) else {
        return plain_scan(planner, table, access, need);
    };
    // Both scans return the same columns.
    let need = need.clone().with(&access.rest);
    let mut whole = access.clone();
    whole.estimate.rows = access.read * planner.estimator(access.read).all(&own);
    if let Some(bitmap) = &mut whole.bitmap {
        bitmap.rest.retain(|term| own.iter().any(|known| walk::same(known, term)));
    }
    whole.rest = own;
    let right = plain_scan(planner, table, whole, &need)?;
    let direct = plain_scan(planner, table, access, &need)?.plan;
    search(planner, right, conditions, direct.estimate.rows, Some(direct))
}

fn plain_scan(
    planner: &mut Planner<'_>,
    table: &Table,
    access: Access,
    need: &Need,
) -> SqlResult<Physical> {
    let (scan, layout, order, estimate) = planner.scan_parts(table, access, need, &[])?;
    Ok(planner.physical(Operator::Scan(Box::new(scan)), layout, estimate, order))
}

/// The average cost of one run of an access path, as [`plan_scan`] would plan it.
pub(super) fn run_cost(planner: &Planner<'_>, table: &Table, access: &Access) -> f64 {
    let Estimate { total_cost, rows, .. } = access.estimate;
    if planner.runs <= SCANS_WITH_DIRECT_RUNS || split_filter(planner, table, access).is_none() {
        return total_cost;
    }
    total_cost * SCANS_WITH_DIRECT_RUNS / planner.runs + rows * planner.settings.cpu_row
}

pub(super) fn may_keep(planner: &Planner<'_>) -> bool {
    planner.is_repeated() && planner.settings.hash_join && planner.uses(Rule::KeepHashTables)
}

/// Splits the filter of an access path into the conditions that select the rows to hash, and those
/// of the join. Returns `None` unless the join has a key.
fn split_filter(
    planner: &Planner<'_>,
    table: &Table,
    access: &Access,
) -> Option<(Vec<Expr>, Conditions)> {
    let is_own = |id| (table.first..table.end()).contains(&id);
    let is_invariant = |term: &Expr| planner.is_invariant(term, &is_own);
    let is_suitable = may_keep(planner)
        && access.read >= HASHED_FROM_ROWS.get() as f64
        && access.consumed.iter().all(is_invariant)
        && !access.rest.iter().any(walk::has_effects)
        && access.nearest.is_none();
    if !is_suitable {
        return None;
    }
    let (own, others): (Vec<Expr>, Vec<Expr>) = (access.rest.iter().cloned()).partition(|term| {
        is_invariant(term) && Failure::of(term) == Failure::Never && !walk::has_subplan(term)
    });
    // If an outer value raises an error, the executor runs the direct plan, which may not reach it.
    let conditions = split_keys(planner, others, &is_own, (&is_recoverable, Failure::Never));
    (!conditions.keys.is_empty()).then_some((own, conditions))
}

/// Finds the equalities between a value of the input's row and an outer value. The former is
/// computed for all rows, so it may raise an error only if no other condition could exclude a row.
fn split_keys(
    planner: &Planner<'_>,
    terms: Vec<Expr>,
    is_own: &dyn Fn(ColumnId) -> bool,
    (allows_outer, accepted): (&dyn Fn(&Expr) -> bool, Failure),
) -> Conditions {
    let is_only_term = terms.len() == 1;
    let as_key = |(outer, inner): (&Expr, &Expr)| {
        let fits = uses_any_of(inner, is_own)
            && planner.is_invariant(inner, is_own)
            && !walk::has_subplan(inner)
            && (is_only_term || Failure::of(inner) <= accepted)
            && !uses_any_of(outer, is_own)
            && !planner.is_invariant(outer, is_own)
            && !walk::has_effects(outer)
            && allows_outer(outer);
        fits.then(|| families::as_one_type(outer, inner)).flatten()
    };
    let mut conditions = Conditions::default();
    for term in terms {
        let key = match comparison(&term) {
            Some((a, Comparison::Equal, b)) => [(a, b), (b, a)].into_iter().find_map(as_key),
            _ => None,
        };
        match key {
            Some(key) => conditions.keys.push(key),
            None => conditions.residual.push(term),
        }
    }
    conditions
}

/// Plans a filter over an invariant input. The input is kept if the filter searches it by an outer
/// value, or if it is costly to compute.
pub(super) fn plan_filter(
    planner: &mut Planner<'_>,
    input: Physical,
    terms: Vec<Expr>,
) -> SqlResult<Physical> {
    let is_invariant = |term: &Expr| planner.is_invariant(term, &|id| input.layout.contains(&id));
    if terms.iter().all(is_invariant) {
        return planner.filter(input, terms);
    }
    // Rows that fail the same condition in every run are not kept.
    let (early, terms): (Vec<Expr>, Vec<Expr>) = terms.into_iter().partition(|term| {
        is_invariant(term) && !walk::has_subplan(term) && Failure::of(term) == Failure::Never
    });
    let input = planner.filter(input, early)?;
    let rows = input.plan.estimate.rows;
    let is_own = |id| input.layout.contains(&id);
    let is_safe = |outer: &Expr| Failure::of_all_parts(outer) == Failure::Never;
    let mut conditions =
        split_keys(planner, terms.clone(), &is_own, (&is_safe, Failure::Negligible));
    let is_searched = !conditions.keys.is_empty() && rows >= HASHED_FROM_ROWS.get() as f64;
    if !is_searched && !is_costly(planner, &input) {
        return planner.filter(input, terms);
    }
    // The other conditions stay in a filter, which evaluates them only as rows are asked for.
    let residual = std::mem::take(&mut conditions.residual);
    let estimator = planner.estimator(rows);
    let found = rows * estimator.all(&terms) / estimator.all(&residual).max(f64::EPSILON);
    let searched = search(planner, input, conditions, found.min(rows), None)?;
    planner.filter(searched, residual)
}

/// Plans the input of a projection that reads outer values. It is kept if it is invariant and costly
/// to compute.
pub(super) fn plan_projected(
    planner: &mut Planner<'_>,
    mut input: Logical,
    items: &[(ColumnId, Expr)],
    need: &Need,
) -> SqlResult<Physical> {
    let may_be_kept = may_keep(planner)
        && !matches!(input, Logical::Values { .. })
        && !items.iter().all(|item| planner.is_invariant(&item.1, &|id| input.makes(id)))
        && planner.is_invariant_input(&mut input, need);
    let input = planner.plan(input, need)?;
    if may_be_kept && is_costly(planner, &input) { kept(planner, input) } else { Ok(input) }
}

/// Keeps the rows of an invariant input for later runs, if it does most of its work before the first
/// row. Keeping any other input could read far more of it than a run needs.
pub(super) fn kept_if_blocking(planner: &mut Planner<'_>, input: Physical) -> SqlResult<Physical> {
    let Estimate { startup_cost, total_cost, .. } = input.plan.estimate;
    let is_blocking = startup_cost * 2.0 >= total_cost && is_costly(planner, &input);
    if is_blocking { kept(planner, input) } else { Ok(input) }
}

fn kept(planner: &mut Planner<'_>, input: Physical) -> SqlResult<Physical> {
    let rows = input.plan.estimate.rows;
    search(planner, input, Conditions::default(), rows, None)
}

/// Whether the input's rows cost more to compute than to keep. That includes an input that does some
/// of its work before the first row, because a run may need only that row.
fn is_costly(planner: &Planner<'_>, input: &Physical) -> bool {
    let Estimate { rows, startup_cost, total_cost, .. } = input.plan.estimate;
    let cpu_row = planner.settings.cpu_row;
    total_cost >= rows * cpu_row * COSTLY_ROW
        || startup_cost >= (total_cost / 50.0).max(HASHED_FROM_ROWS.get() as f64 * cpu_row)
}

/// Plans the search of `right` by outer values, which keeps its columns and its order.
fn search(
    planner: &mut Planner<'_>,
    right: Physical,
    conditions: Conditions,
    rows: f64,
    direct: Option<Plan>,
) -> SqlResult<Physical> {
    let left = planner.plan(Logical::one_row(), &Need::default())?;
    let order = right.order.clone();
    let mode = HashJoinMode::KeepsTable { direct: direct.map(Box::new) };
    let joined = join(planner, JoinKind::Inner, (left, right), conditions, rows, mode)?;
    Ok(Physical { order, ..joined })
}

/// Whether a join should keep its invariant side `kept`. A side that is cheap beside the other is
/// not worth it, and a large one only over many runs.
pub(super) fn is_worth_keeping(planner: &Planner<'_>, kept: &Physical, other: &Physical) -> bool {
    let (kept, other) = (kept.plan.estimate, other.plan.estimate);
    kept.total_cost * 4.0 > other.total_cost
        && kept.total_cost >= HASHED_FROM_ROWS.get() as f64 * planner.settings.cpu_row
        && (kept.rows <= other.rows * 1.5 || planner.runs >= LARGER_SIDE_FROM_RUNS)
}

/// Builds the join that reads `right` only as far as needed. It yields `rows` rows, in the left order.
pub(super) fn join(
    planner: &mut Planner<'_>,
    kind: JoinKind,
    (left, right): (Physical, Physical),
    conditions: Conditions,
    rows: f64,
    mode: HashJoinMode,
) -> SqlResult<Physical> {
    let (probe, build) = (left.plan.estimate, right.plan.estimate);
    let pairs = if conditions.keys.is_empty() { probe.rows * build.rows } else { rows };
    let both = [&left.layout[..], &right.layout].concat();
    let condition = finish_condition(planner, conditions.residual, &both)?;
    let (left_keys, right_keys) = finish_keys(planner, conditions.keys, &left, &right)?;
    let scans = match &mode {
        HashJoinMode::KeepsTable { direct: Some(_) } => SCANS_WITH_DIRECT_RUNS,
        HashJoinMode::KeepsTable { direct: None } => 2.0,
        _ => planner.runs,
    };
    let building = build.total_cost * (scans / planner.runs).min(1.0);
    let estimate = Estimate {
        startup_cost: probe.startup_cost,
        total_cost: probe.total_cost + building + (probe.rows + pairs) * planner.settings.cpu_row,
        rows,
        width: 0,
    };
    let layout = output_layout(kind, &left, &right);
    let node = HashJoin {
        left: left.plan,
        right: right.plan,
        kind,
        left_keys,
        right_keys,
        condition,
        mode,
    };
    Ok(planner.physical(Operator::HashJoin(Box::new(node)), layout, estimate, left.order))
}
