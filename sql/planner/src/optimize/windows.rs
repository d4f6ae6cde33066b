//! Plans window functions, and stops a window early under a condition such as `rank() <= n`.

use types::{Datum, SqlResult, SqlType, oid};

use super::index_conditions::unwidened;
use super::join_order::size;
use super::order::{ascending, grouping_order};
use super::physical::{Need, Physical, Planner};
use super::selectivity::{Comparison, as_column, comparison};
use crate::expression::{Expr, FrameBound, FrameExclusion, SortKey, WindowCall};
use crate::families::{self, Family};
use crate::logical::{ColumnId, Limit, Logical};
use crate::lookahead::{integer, is_builtin, lookahead};
use crate::plan::Operator;
use crate::walk;

pub(super) fn plan_window(
    planner: &mut Planner<'_>,
    input: Logical,
    (partition, order): (Vec<Expr>, Vec<SortKey>),
    mut calls: Vec<(ColumnId, WindowCall)>,
    need: &Need,
) -> SqlResult<Physical> {
    calls.retain(|(id, call)| {
        need.has(*id) || call.arguments.iter().chain(&call.filter).any(walk::is_volatile)
    });
    if calls.is_empty() {
        return planner.plan(input, need);
    }
    // Window partitions may be processed in any order. If the parent reads only the first rows
    // (`need.limit`), sort the partitions in the order that the parent wants.
    let mut keys: Vec<SortKey> = match need.limit {
        Some(_) => {
            grouping_order(&partition, &need.order).0.into_iter().map(|(_, key)| key).collect()
        }
        None => partition.iter().cloned().map(ascending).collect(),
    };
    keys.extend(order.iter().cloned());
    let mut inner = need.unordered().with(keys.iter().map(|key| &key.expression));
    for (_, call) in &calls {
        let mut copy = call.clone();
        let mut used = Vec::new();
        walk::window_mut(&mut copy, &mut |expr| used.push(expr.clone()));
        inner = inner.with(&used);
    }
    inner.columns.retain(|id| calls.iter().all(|call| call.0 != *id));
    inner.order.clone_from(&keys);
    inner.limit = match lookahead(calls.iter().map(|(_, call)| call)) {
        Some(_) => need.goal_in(&keys),
        // The window functions may look ahead to the end of a partition. So add one average
        // partition to the number of input rows that will be read.
        None => need.goal_in(&keys).map(|goal| {
            let rows = size(planner, &input).0;
            goal + rows / planner.estimator(rows).groups(partition.iter())
        }),
    };
    let input = planner.plan(input, &inner)?;
    let input = planner.sorted(input, &keys)?;
    let (mut partition, mut order) = (partition, order);
    for key in &mut partition {
        planner.finish(key, &input.layout)?;
    }
    planner.finish_keys(&mut order, &input.layout)?;
    let mut layout = input.layout.clone();
    let mut finished = Vec::with_capacity(calls.len());
    for (id, call) in &mut calls {
        let mut failure = Ok(());
        let layout_in = &input.layout;
        walk::window_mut(call, &mut |expr| {
            if failure.is_ok() {
                failure = planner.finish(expr, layout_in);
            }
        });
        failure?;
        layout.push(*id);
        finished.push(call.clone());
    }
    let mut estimate = input.plan.estimate;
    estimate.total_cost += estimate.rows * planner.settings.cpu_row * finished.len() as f64;
    let kept = input.order.clone();
    let operator =
        Operator::Window { input: Box::new(input.plan), partition, order, calls: finished };
    Ok(planner.physical(operator, layout, estimate, kept))
}

/// How the value of a window function increases from row to row within a partition.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Growth {
    /// The value is at least the row number, as for `row_number` and a running `count(*)`.
    EachRow,
    /// The value never decreases and is at most the row number, as for `rank` and `dense_rank`.
    EachPeerGroup,
}

fn growth(call: &WindowCall) -> Option<Growth> {
    let counts_all_earlier_rows = call.arguments.is_empty()
        && call.filter.is_none()
        && matches!(call.frame.start, FrameBound::UnboundedPreceding)
        && matches!(call.frame.end, FrameBound::CurrentRow)
        && call.frame.exclusion == FrameExclusion::NoOthers;
    match &*call.function.name {
        _ if !is_builtin(call) => None,
        "row_number" => Some(Growth::EachRow),
        "count" if counts_all_earlier_rows => Some(Growth::EachRow),
        "rank" | "dense_rank" => Some(Growth::EachPeerGroup),
        _ => None,
    }
}

/// A condition that puts an upper bound on a window function, such as `rank() <= 10`. PostgreSQL
/// calls it a run condition.
struct RunCondition<'e> {
    column: &'e Expr,
    growth: Growth,
    /// The upper bound on the function's value: a `bigint` expression that is neither NULL nor
    /// negative.
    bound: Expr,
}

fn run_condition<'e>(term: &'e Expr, calls: &[(ColumnId, WindowCall)]) -> Option<RunCondition<'e>> {
    Family::of_comparison(term)?;
    let (left, kind, right) = comparison(term)?;
    [(left, kind, right), (right, kind.swapped(), left)].into_iter().find_map(
        |(column, kind, value)| {
            let (_, call) = calls.iter().find(|call| as_column(column) == Some(call.0))?;
            if !matches!(kind, Comparison::Less | Comparison::LessOrEqual | Comparison::Equal) {
                return None;
            }
            let bound = match unwidened(value) {
                Expr::Parameter { .. } | Expr::ExecParameter { .. } => {
                    greatest(families::converted(value, oid::INT8)?, bigint(0))
                }
                constant => bigint(integer(constant)?.max(0)),
            };
            Some(RunCondition { column, growth: growth(call)?, bound })
        },
    )
}

/// Adds a Limit node above `window`, so that the window computation stops early. This requires that
/// one of the `conditions` bounds a window function, as `rank() <= n` does, and that the window has
/// no PARTITION BY. The caller must still apply the conditions to the rows that the Limit returns.
pub fn limited_by_rank(window: Logical, conditions: &[Expr]) -> Logical {
    let Logical::Window { partition, calls, .. } = &window else { return window };
    // Do not stop the window computation early if the window has partitions. Do not stop it either
    // if a condition is volatile, because such a condition must be evaluated for every row.
    if !partition.is_empty() || conditions.iter().any(walk::is_volatile) {
        return window;
    }
    let found = conditions.iter().filter_map(|term| run_condition(term, calls));
    let Some(RunCondition { column, growth, bound }) =
        found.min_by_key(|condition| integer(&condition.bound).unwrap_or(i64::MAX))
    else {
        return window;
    };
    // Rewrite `rank <= n` as `LIMIT n WITH TIES`, with `GREATEST(rank, n)` as the key that decides
    // ties. The first n rows have a rank of at most n, so their key is n. A later row has the same
    // key exactly if its rank is also at most n.
    let with_ties = (growth == Growth::EachPeerGroup)
        .then(|| vec![ascending(greatest(column.clone(), bound.clone()))]);
    Logical::Limit(Box::new(Limit { input: window, limit: Some(bound), offset: None, with_ties }))
}

fn bigint(value: i64) -> Expr {
    Expr::Constant { value: Datum::Int8(value), ty: SqlType::new(oid::INT8) }
}

fn greatest(one: Expr, other: Expr) -> Expr {
    Expr::Extreme { greatest: true, arguments: vec![one, other], ty: SqlType::new(oid::INT8) }
}
