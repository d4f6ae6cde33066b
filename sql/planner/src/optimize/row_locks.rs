//! Plans the [`Recheck`] of a locking clause: its input, with one row in place of each locked table.

use std::collections::BTreeMap;

use types::SqlResult;

use super::physical::{Need, Planner};
use crate::expression::Expr;
use crate::logical::{ColumnId, Logical};
use crate::plan::{Recheck, RecheckSource};

/// `keys` are the row keys of the locked tables, and `layout` the columns to return. Returns `None` if a key
/// cannot be traced to its table.
pub(super) fn plan(
    planner: &mut Planner<'_>,
    mut input: Logical,
    keys: &[ColumnId],
    layout: &[ColumnId],
) -> SqlResult<Option<Recheck>> {
    let (mut targets, mut sources) = (keys.iter().copied().zip(0..).collect(), Vec::new());
    replace_tables(planner, &mut input, &mut targets, &mut sources);
    if !(0..keys.len()).all(|target| sources.iter().any(|source| source.target == target)) {
        return Ok(None);
    }
    // A locking clause inside this plan needs no recheck of its own.
    let locks_at_fetch = std::mem::take(&mut planner.columns.effects.locks_at_fetch);
    let planned = planner.plan(input, &Need::of(layout))?;
    planner.columns.effects.locks_at_fetch = locks_at_fetch;
    Ok(Some(Recheck { plan: planner.project_to(planned, layout)?.plan, sources }))
}

/// `targets` maps each column that holds a locked row's key to the position of its table in the clause.
fn replace_tables(
    planner: &mut Planner<'_>,
    node: &mut Logical,
    targets: &mut BTreeMap<ColumnId, usize>,
    sources: &mut Vec<RecheckSource>,
) {
    limits::check();
    match node {
        Logical::Table(table) => {
            let Some(&target) = targets.get(&table.row_key()) else { return };
            let is_dropped = |id: &ColumnId| {
                table.relation.columns.get(id - table.first).is_some_and(|column| column.dropped)
            };
            let ids = Vec::from_iter((table.first..table.end()).filter(|id| !is_dropped(id)));
            let columns = ids.iter().map(|id| table.scan_column(*id)).collect();
            let (id, relation) = (planner.columns.working_tables, table.relation.clone());
            planner.columns.working_tables += 1;
            planner.expect_working_rows(id, 1.0);
            sources.push(RecheckSource { target, working_table: id, relation, columns });
            let conditions = std::mem::take(&mut table.filter);
            *node = Logical::WorkingTable { id, columns: ids }.filtered(conditions);
            return;
        }
        Logical::Project { items, .. } => {
            for (output, value) in items.iter() {
                if let Expr::Column { index, .. } = value {
                    follow(targets, *output, *index);
                }
            }
        }
        Logical::SetOperation(operation) => {
            // Pruning expects tables, and only the partition of the row has any input.
            if operation.columns.iter().any(|column| targets.contains_key(column)) {
                operation.partitions = None;
            }
            for (_, columns) in &operation.inputs {
                operation
                    .columns
                    .iter()
                    .zip(columns)
                    .for_each(|(to, from)| follow(targets, *to, *from));
            }
        }
        Logical::Filter { .. }
        | Logical::Barrier { .. }
        | Logical::Sort { .. }
        | Logical::Join(_) => {}
        Logical::Values { .. }
        | Logical::Function { .. }
        | Logical::Cte { .. }
        | Logical::WorkingTable { .. }
        | Logical::ProjectSet { .. }
        | Logical::Aggregate(_)
        | Logical::Window { .. }
        | Logical::Distinct { .. }
        | Logical::DistinctOn { .. }
        | Logical::Limit(_)
        | Logical::Recursive(_)
        | Logical::Lock { .. } => return,
    }
    for input in node.inputs_mut() {
        replace_tables(planner, input, targets, sources);
    }
}

fn follow(targets: &mut BTreeMap<ColumnId, usize>, output: ColumnId, input: ColumnId) {
    if let Some(&target) = targets.get(&output) {
        targets.insert(input, target);
    }
}
