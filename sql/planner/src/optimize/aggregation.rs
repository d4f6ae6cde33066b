//! Plans GROUP BY and aggregates, either as a hash aggregation or as an aggregation over sorted
//! input.

use types::SqlResult;

use super::Rule;
use super::extremes::{extreme_probes, plan_extremes};
use super::physical::{Need, Physical, Planner};
use super::row_goal::{goal_before_grouping, input_order};
use crate::expression::{Expr, SortKey};
use crate::logical::{Aggregation, ColumnId};
use crate::plan::{AggregateNode, Operator};
use crate::walk;

pub(super) fn plan_aggregation(
    planner: &mut Planner<'_>,
    mut aggregation: Aggregation,
    need: &Need,
) -> SqlResult<Physical> {
    aggregation.aggregates.retain(|(id, call)| {
        need.has(*id) || call.arguments.iter().chain(&call.filter).any(walk::is_volatile)
    });
    match extreme_probes(planner, &mut aggregation) {
        Some(probes) => plan_extremes(planner, probes),
        None => plan_groups(planner, aggregation, need),
    }
}

pub(super) fn plan_groups(
    planner: &mut Planner<'_>,
    aggregation: Aggregation,
    need: &Need,
) -> SqlResult<Physical> {
    // If the parent node reads only the first rows, sort the input in the order that the parent
    // prefers. Otherwise use the order of the GROUP BY keys, which an index is more likely to
    // provide.
    let wanted = if need.limit.is_some() { &need.order[..] } else { &[] };
    let (order, serves) = input_order(planner, &aggregation, wanted).unwrap_or_default();
    let key_order: Vec<SortKey> = order.iter().map(|(_, key)| key.clone()).collect();
    let Aggregation { input, keys, sets, mut aggregates, mask, failed } = aggregation;
    let mut used: Vec<Expr> = keys.iter().map(|key| key.1.clone()).collect();
    for (_, call) in &mut aggregates {
        walk::aggregate_mut(call, &mut |expr| used.push(expr.clone()));
    }
    let mut inner = Need::of(&[]).with(&used);
    let goal = need.limit.filter(|_| serves);
    inner.limit = goal_before_grouping(planner, goal, &input, keys.iter().map(|key| &key.1));
    if goal.is_some() || keys.iter().all(|key| matches!(key.1, Expr::Column { .. })) {
        inner.order.clone_from(&key_order);
    }
    let mut planned = planner.plan(input, &inner)?;
    let rows = planned.plan.estimate.rows;
    let estimator = planner.estimator(rows);
    let of_set = |set: &Vec<usize>| estimator.groups(set.iter().map(|key| &keys[*key].1));
    let groups = sets.iter().map(of_set).sum::<f64>();
    let sorted = !key_order.is_empty() && {
        let presorted = planner.presorted(&planned, &key_order);
        let stops_early = goal.is_some_and(|goal| goal < groups) && presorted.streams();
        presorted.is_complete()
            || stops_early
            || !planner.uses(Rule::HashGroups)
            || !planner.settings.hash_aggregate
    };
    if sorted {
        planned = planner.sorted(planned, &key_order)?;
    }
    let mut estimate = planned.plan.estimate;
    let work = (keys.len() + aggregates.len()).max(1) as f64;
    estimate.total_cost += rows * planner.settings.cpu_operator * work;
    if !sorted {
        estimate.startup_cost = estimate.total_cost;
    }
    estimate.total_cost += groups * planner.settings.cpu_row;
    estimate.rows = groups;
    estimate.width = 0;
    let mut layout: Vec<ColumnId> = Vec::new();
    let mut expressions = Vec::new();
    let as_output = |(position, key): (usize, SortKey)| {
        let (id, value) = &keys[position];
        let expression = match walk::same_text(&key.expression, value) {
            true => planner.columns.column(*id),
            false => crate::sort_keys::keyed_like(&key.expression, planner.columns.column(*id)),
        };
        SortKey { expression, ..key }
    };
    let order = if sorted { order.into_iter().map(as_output).collect() } else { Vec::new() };
    for (id, mut key) in keys {
        planner.finish(&mut key, &planned.layout)?;
        layout.push(id);
        expressions.push(key);
    }
    let mut calls = Vec::with_capacity(aggregates.len());
    for (id, mut call) in aggregates {
        let mut direct = std::mem::take(&mut call.direct);
        for argument in &mut direct {
            planner.finish(argument, &layout)?;
        }
        let mut failure = Ok(());
        walk::aggregate_mut(&mut call, &mut |expr| {
            if failure.is_ok() {
                failure = planner.finish(expr, &planned.layout);
            }
        });
        failure?;
        call.direct = direct;
        layout.push(id);
        calls.push(call);
    }
    layout.extend(mask.into_iter().chain(failed));
    let operator = Operator::Aggregate(Box::new(AggregateNode {
        input: planned.plan,
        keys: expressions,
        sets,
        aggregates: calls,
        sorted,
        with_grouping_mask: mask.is_some(),
        marks_failed_groups: failed.is_some(),
    }));
    Ok(planner.physical(operator, layout, estimate, order))
}
