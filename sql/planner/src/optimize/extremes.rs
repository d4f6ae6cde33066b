//! Plans `min`, `max`, `bool_and` and `bool_or` without GROUP BY by reading only the first row of
//! an index.
//!
//! The aggregate node is kept above that one-row scan, so that an empty input gives NULL.

use types::{Datum, SqlResult, SqlType, oid};

use super::Rule;
use super::aggregation::plan_groups;
use super::join_order::size;
use super::physical::{Need, Physical, Planner};
use super::push::push;
use super::row_goal::first_rows_cost;
use super::selectivity::stripped;
use crate::catalog_view::CatalogView;
use crate::expression::{Aggregate, Expr, SortKey};
use crate::logical::{Aggregation, Limit, Logical};
use crate::plan::{Estimate, JoinKind, NestedLoop, Operator};
use crate::{families, sort_keys, tree, walk};

/// Splits an aggregation into one aggregation per call, each of which reads only the first row in
/// index order. Returns `None` unless every call computes a minimum or a maximum, and these reads
/// together are cheaper than a scan.
pub(super) fn extreme_probes(
    planner: &mut Planner<'_>,
    whole: &mut Aggregation,
) -> Option<Vec<Aggregation>> {
    let is_one_group = whole.keys.is_empty() && whole.sets.len() == 1 && whole.mask.is_none();
    if !is_one_group || whole.failed.is_some() || !planner.uses(Rule::MinMaxByIndex) {
        return None;
    }
    let keys = whole.aggregates.iter().map(|(_, call)| extreme_key(planner.catalog, call));
    let keys: Vec<SortKey> = keys.collect::<Option<_>>()?;
    if keys.is_empty() || !is_scan(&whole.input) || tree::is_volatile(&mut whole.input) {
        return None;
    }
    let (rows, mut budget) = size(planner, &whole.input);
    budget += rows * planner.settings.cpu_operator * keys.len() as f64;
    let mut probes = Vec::with_capacity(keys.len());
    for (key, call) in keys.into_iter().zip(&whole.aggregates) {
        let operand = Box::new(key.expression.clone());
        let input = push(
            whole.input.clone(),
            vec![Expr::IsNull { operand, negated: true }],
            planner.settings.rules,
        );
        let fraction = 1.0 / size(planner, &input).0;
        // The query filters out NULLs before this sort, so an index works whether it has NULLS
        // FIRST or NULLS LAST. Try both orders.
        let orders = [key.clone(), SortKey { nulls_first: !key.nulls_first, ..key }];
        let costs = orders.into_iter().filter_map(|key| {
            let is_any_order = walk::all_columns(&key.expression, &|_| false);
            let order = if is_any_order { &[] } else { std::slice::from_ref(&key) };
            Some((first_rows_cost(planner, &input, order, fraction)?, key))
        });
        let (cost, key) = costs.min_by(|a, b| a.0.total_cmp(&b.0))?;
        budget -= cost;
        let one = Expr::Constant { value: Datum::Int8(1), ty: SqlType::new(oid::INT8) };
        let input = Logical::Sort { input: Box::new(input), keys: vec![key] };
        let first = Limit { input, limit: Some(one), offset: None, with_ties: None };
        probes.push(Aggregation {
            input: Logical::Limit(Box::new(first)),
            keys: Vec::new(),
            sets: whole.sets.clone(),
            aggregates: vec![call.clone()],
            mask: None,
            failed: None,
        });
    }
    (budget > 0.0).then_some(probes)
}

/// If the call returns the least or the greatest of all its values, returns whether it is the greatest.
pub(super) fn is_greatest(call: &Aggregate) -> Option<bool> {
    let is_plain = call.function.oid < oid::FIRST_USER_OID
        && call.filter.is_none()
        && call.order_by.is_empty();
    match &*call.function.name {
        "min" | "bool_and" | "every" if is_plain => Some(false),
        "max" | "bool_or" if is_plain => Some(true),
        _ => None,
    }
}

/// For `min`, `max`, `bool_and` and `bool_or`, returns a sort key such that the first value in that
/// order is the aggregate's result.
fn extreme_key(catalog: &dyn CatalogView, call: &Aggregate) -> Option<SortKey> {
    let descending = is_greatest(call)?;
    let [argument] = call.arguments.as_slice() else { return None };
    let is_plain = !walk::is_volatile(argument)
        && !walk::has_subplan(argument)
        && !families::is_composite(catalog.types(), argument);
    let expression = match sort_keys::parts(&functions::collations::KEY_AND_VALUE, argument) {
        Some((value, format)) => sort_keys::sort_key(value.clone(), &format),
        None => stripped(argument).clone(),
    };
    is_plain.then_some(SortKey { expression, descending, nulls_first: descending })
}

/// Plans an aggregation that was split into `probes`. Each probe is a small aggregation that
/// computes one `min` or `max` call by reading a single row. The one-row results of the probes are
/// cross-joined.
pub(super) fn plan_extremes(
    planner: &mut Planner<'_>,
    probes: Vec<Aggregation>,
) -> SqlResult<Physical> {
    let mut joined: Option<Physical> = None;
    for probe in probes {
        let right = plan_groups(planner, probe, &Need::default())?;
        joined = Some(match joined {
            None => right,
            Some(left) => {
                let cost = left.plan.estimate.total_cost + right.plan.estimate.total_cost;
                let estimate =
                    Estimate { startup_cost: cost, total_cost: cost, rows: 1.0, width: 0 };
                let layout = [left.layout, right.layout].concat();
                let join = NestedLoop {
                    left: left.plan,
                    right: right.plan,
                    kind: JoinKind::Inner,
                    parameters: Vec::new(),
                    condition: None,
                    is_memoized: false,
                };
                let operator = Operator::NestedLoop(Box::new(join));
                planner.physical(operator, layout, estimate, Vec::new())
            }
        });
    }
    Ok(joined.expect("there is a probe for each of at least one aggregate"))
}

/// Whether the tree consists only of table scans, filters, projections and set operations.
fn is_scan(node: &Logical) -> bool {
    limits::check();
    match node {
        Logical::Table(_) => true,
        Logical::Filter { input, .. }
        | Logical::Project { input, .. }
        | Logical::Barrier { input } => is_scan(input),
        Logical::SetOperation(operation) => operation.inputs.iter().all(|input| is_scan(&input.0)),
        // Other plan nodes do not count as scans, so an aggregate over one of them reads its whole
        // input.
        _ => false,
    }
}
