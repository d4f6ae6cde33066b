//! Plans a scan of a partitioned table over the partitions that remain after pruning.

use std::sync::Arc;

use types::{Datum, SqlResult, SqlType, oid};

use super::append::plan_append;
use super::cost::whole_rows;
use super::equal_values::among;
use super::join_keys::is_partition_key;
use super::physical::{Need, Physical, Planner};
use super::push::renamed;
use super::row_goal::mapped;
use super::selectivity::as_column;
use crate::expression::{Expr, SortKey};
use crate::logical::{ColumnId, Logical, PartitionedTable, SetOperation};
use crate::partitions::Pruning;
use crate::plan::{Estimate, Operator, OutputColumn, Plan};

pub(super) fn plan_partitioned_table(
    planner: &mut Planner<'_>,
    mut table: PartitionedTable,
    operation: SetOperation,
    need: &Need,
) -> SqlResult<Physical> {
    let mut pruning = Pruning::new(
        planner.catalog.types(),
        &table.levels,
        std::mem::take(&mut table.paths),
        &table.conditions,
    );
    let constants = |value: &Expr| {
        Ok(match value {
            Expr::Constant { value, .. } => Some(value.clone()),
            _ => None,
        })
    };
    let mut kept = pruning.kept(&constants)?.into_iter();
    let mut inputs = operation.inputs;
    inputs.retain(|_| kept.next().unwrap_or(true));
    let mut kept = pruning.kept(&constants)?.into_iter();
    pruning.paths.retain(|_| kept.next().unwrap_or(true));
    let wanted: Vec<ColumnId> =
        operation.columns.iter().copied().filter(|id| need.has(*id)).collect();
    if inputs.len() <= 1 {
        return match inputs.pop() {
            None => empty_result(planner, wanted),
            Some((mut input, columns)) => {
                let suffix = if table.is_target { "_1" } else { "" };
                set_alias(&mut input, &format!("{}{suffix}", table.alias));
                only_partition(planner, input, &columns, &operation.columns, need)
            }
        };
    }
    for (number, (input, columns)) in (1..).zip(&mut inputs) {
        set_alias(input, &format!("{}_{number}", table.alias));
        let own = pairs(&operation.columns, columns).filter(|(root, _)| need.has(*root));
        *columns = own.map(|(_, own)| own).collect();
    }
    let pruning = match pruning.has_unknowns() {
        true => {
            pruning.values_mut(&mut |value| planner.finish(value, &[]))?;
            Some(Box::new(pruning))
        }
        false => None,
    };
    let keys = operation.columns.iter().filter(|id| is_partition_key(&table, **id));
    let read = keys.filter_map(|id| value_count(&table.conditions, *id)).min();
    let share = match read.filter(|_| pruning.is_some()) {
        Some(read) => (read as f64 / inputs.len() as f64).min(1.0),
        None => 1.0,
    };
    let mut planned = plan_append(planner, inputs, wanted, pruning, need)?;
    let estimate = &mut planned.plan.estimate;
    estimate.startup_cost *= share;
    estimate.total_cost *= share;
    estimate.rows = whole_rows(estimate.rows * share);
    Ok(planned)
}

/// The number of values that `conditions` allow for a column, if they list them.
fn value_count(conditions: &[Expr], column: ColumnId) -> Option<usize> {
    let listed = conditions.iter().filter_map(|condition| match condition {
        Expr::InList { operand, list, negated: false, .. } => {
            (as_column(operand) == Some(column)).then_some(list.len())
        }
        _ => None,
    });
    listed.chain(among(conditions, column).map(|_| 1)).min()
}

/// Plans the only remaining partition directly, without an Append.
fn only_partition(
    planner: &mut Planner<'_>,
    input: Logical,
    own: &[ColumnId],
    root: &[ColumnId],
    need: &Need,
) -> SqlResult<Physical> {
    let to = |from: &[ColumnId], to: &[ColumnId], id: ColumnId| {
        pairs(from, to).find(|pair| pair.0 == id).map_or(id, |pair| pair.1)
    };
    let order = |keys: &[SortKey], from: &[ColumnId], to: &[ColumnId]| {
        mapped(keys, |key| renamed(key, from, to))
    };
    let columns: Vec<ColumnId> = need.columns.iter().map(|id| to(root, own, *id)).collect();
    let inner =
        Need { order: order(&need.order, root, own), limit: need.limit, ..Need::of(&columns) };
    let planned = planner.plan(input, &inner)?;
    let layout: Vec<ColumnId> = planned.layout.iter().map(|id| to(own, root, *id)).collect();
    let outputs: Arc<[OutputColumn]> =
        layout.iter().map(|id| planner.columns.output(*id)).collect();
    Ok(Physical {
        plan: Plan { columns: outputs, ..planned.plan },
        layout,
        order: order(&planned.order, own, root),
    })
}

/// An empty result, for when all partitions are pruned.
fn empty_result(planner: &mut Planner<'_>, columns: Vec<ColumnId>) -> SqlResult<Physical> {
    let nulls = columns
        .iter()
        .map(|id| Expr::Constant { value: Datum::Null, ty: planner.columns.facts[*id].ty });
    let estimate = Estimate::default();
    let row = Operator::Values { rows: vec![nulls.collect()] };
    let row = planner.physical(row, columns, estimate, Vec::new());
    let never = Expr::Constant { value: Datum::Bool(false), ty: SqlType::new(oid::BOOL) };
    let operator = Operator::Filter {
        input: Box::new(row.plan),
        condition: never,
        one_time: true,
        peek_budget: 0.0,
    };
    Ok(planner.physical(operator, row.layout, estimate, Vec::new()))
}

fn pairs<'c>(
    left: &'c [ColumnId],
    right: &'c [ColumnId],
) -> impl Iterator<Item = (ColumnId, ColumnId)> + 'c {
    left.iter().copied().zip(right.iter().copied())
}

/// Sets the alias that EXPLAIN shows for each table scanned in `node` or its inputs.
fn set_alias(node: &mut Logical, alias: &str) {
    match node {
        Logical::Table(table) => alias.clone_into(&mut table.alias),
        other => other.inputs_mut().into_iter().for_each(|input| set_alias(input, alias)),
    }
}
