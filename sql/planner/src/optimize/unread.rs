//! Finds the columns that a scan returns although nothing reads their values, as for the target of
//! an UPDATE, DELETE or MERGE. Their large values, which are stored apart from the row, need not be
//! loaded. Also drops the aggregates that only HAVING reads.

use catalog::triggers::{DELETE, UPDATE};
use types::vector::VectorType;
use types::{SqlResult, oid};

use super::Rule;
use super::physical::{Need, Physical, Planner};
use crate::expression::Expr;
use crate::logical::{
    BoundDelete, BoundMerge, BoundMergeAction, BoundUpdate, ColumnId, Logical, Table,
};
use crate::plan::Target;
use crate::{tree, trigger_columns, walk};

/// The first column id of the target's scan, and the positions of its unread columns.
pub(super) type Unread = Option<(ColumnId, Vec<usize>)>;

/// The columns that the triggers for `events` use. `None` if the statement needs whole rows, as when
/// they are not all in one table.
fn used_by_triggers(planner: &Planner<'_>, target: &Target, events: i16) -> Option<Vec<usize>> {
    let relation = &target.relation;
    if relation.is_partitioned()
        || !relation.inheritance.children().is_empty()
        || !planner.uses(Rule::SkipUnreadValues)
    {
        return None;
    }
    if relation.triggers.is_empty() {
        return Some(Vec::new());
    }
    trigger_columns::of_table(planner.catalog.catalog_snapshot(), relation, events)
}

/// For each column of a table, whether it is read.
struct Reads(Vec<bool>);

impl Reads {
    /// The columns that `assignments` may change; `None` if they include one of the primary key.
    /// With `prunes`, the generated columns that cannot change are dropped from `target`.
    fn changed_by<'a>(
        target: &mut Target,
        assignments: impl Iterator<Item = &'a (usize, Expr)>,
        triggered: &[usize],
        prunes: bool,
    ) -> Option<Reads> {
        let mut changed = Reads(vec![false; target.relation.columns.len()]);
        assignments.for_each(|(column, _)| changed.column(0, *column));
        if prunes && !target.relation.triggers.iter().any(|one| one.is_for(UPDATE, true, true)) {
            target.generated.retain(|(column, expr)| changed.0[*column] || changed.any_in(expr));
        }
        target.generated.iter().for_each(|(column, _)| changed.column(0, *column));
        let primary = target.indexes.iter().filter(|one| one.index.primary);
        let moves = primary.flat_map(|one| &one.keys).any(|key| changed.any_in(key));
        // If a trigger changes the primary key, the executor loads the other values.
        triggered.iter().for_each(|column| changed.column(0, *column));
        (!moves).then_some(changed)
    }

    /// What is read to complete and check the new version of a row.
    fn of_new_version(target: &Target, changed: &Reads) -> Reads {
        // An assigned value is compared with the old one, so that it is written only if it differs.
        let mut reads = Reads(changed.0.clone());
        let checks = target.checks.iter().map(|check| &check.condition);
        let bounds = target.bounds.iter().flat_map(|bound| &bound.key);
        let generated = target.generated.iter().map(|(_, expr)| expr);
        checks.chain(bounds).chain(generated).for_each(|expr| reads.expression(0, expr));
        reads
    }

    /// Marks the column `id` of a row whose columns are numbered from `first`.
    fn column(&mut self, first: ColumnId, id: ColumnId) {
        if let Some(is_read) = id.checked_sub(first).and_then(|at| self.0.get_mut(at)) {
            *is_read = true;
        }
    }

    fn expression(&mut self, first: ColumnId, expr: &Expr) {
        match expr {
            Expr::Column { index, .. } => self.column(first, *index),
            _ if null_tested(expr).is_some() => {}
            _ => walk::children(expr, &mut |child| self.expression(first, child)),
        }
    }

    fn any_in(&self, expr: &Expr) -> bool {
        !walk::all_columns(expr, &|id| self.0.get(id) == Some(&false))
    }

    /// Marks what the input reads, and what foreign keys and index maintenance need. `changed` has
    /// the columns that an UPDATE may change.
    fn of_write(
        &mut self,
        target: &Target,
        input: &mut Logical,
        old: ColumnId,
        changed: Option<&Reads>,
    ) {
        let mut used = Vec::new();
        tree::used_columns(input, &mut used);
        used.into_iter().for_each(|id| self.column(old, id));
        let outgoing = target.outgoing.iter().flat_map(|key| &key.columns);
        let incoming = target.incoming.iter().flat_map(|key| &key.columns);
        outgoing.chain(incoming).for_each(|column| self.column(0, *column));
        for bound in &target.indexes {
            let is_unchanged = |key: &Expr| {
                matches!(key, Expr::Column { .. }) && changed.is_some_and(|all| !all.any_in(key))
            };
            // Only these indexes accept large values.
            let is_skipped = (bound.index.is_inverted() || bound.index.is_vector())
                && bound
                    .index
                    .columns
                    .iter()
                    .all(|one| matches!(one.key, catalog::IndexKey::Column(_)))
                && bound.index.include.is_empty()
                && bound.predicate.is_none()
                && bound.keys.iter().all(is_unchanged);
            if !is_skipped {
                bound.keys.iter().chain(&bound.predicate).for_each(|key| self.expression(0, key));
                bound.index.include.iter().for_each(|number| self.column(1, *number as usize));
            }
        }
    }

    fn unread(self, old: ColumnId) -> Unread {
        Some((old, (0..self.0.len()).filter(|column| !self.0[*column]).collect()))
    }
}

/// Also drops the generated columns that the update cannot change from its target.
pub(super) fn of_update(planner: &Planner<'_>, update: &mut BoundUpdate) -> Unread {
    let BoundUpdate { target, input, old, new, .. } = update;
    let triggered = used_by_triggers(planner, target, UPDATE)?;
    if !update.view_checks.is_empty() {
        return None;
    }
    let changed = Reads::changed_by(target, update.assignments.iter(), &triggered, true)?;
    let mut reads = Reads::of_new_version(target, &changed);
    reads.of_write(target, input, *old, Some(&changed));
    let values = update.assignments.iter().map(|(_, expr)| expr);
    let returned = update.returning.iter().flat_map(|returning| &returning.expressions);
    for expr in values.chain(returned).chain(update.policy_checks.iter().map(|one| &one.condition))
    {
        reads.expression(*old, expr);
        reads.expression(*new, expr);
    }
    reads.unread(*old)
}

pub(super) fn of_delete(planner: &Planner<'_>, delete: &mut BoundDelete) -> Unread {
    let BoundDelete { target, input, old, returning } = delete;
    let mut reads = Reads(vec![false; target.relation.columns.len()]);
    used_by_triggers(planner, target, DELETE)?
        .into_iter()
        .for_each(|column| reads.column(0, column));
    reads.of_write(target, input, *old, None);
    let returned = returning.iter().flat_map(|returning| &returning.expressions);
    returned.for_each(|expr| reads.expression(*old, expr));
    reads.unread(*old)
}

/// Unless it inserts, also drops the generated columns that the statement cannot change from its target.
pub(super) fn of_merge(planner: &Planner<'_>, merge: &mut BoundMerge) -> Unread {
    let BoundMerge { target, input, old, new, actions, .. } = merge;
    let triggered = used_by_triggers(planner, target, UPDATE | DELETE)?;
    let (mut assignments, mut used) = (Vec::new(), Vec::new());
    let (mut inserts, mut deletes) = (false, false);
    for (_, condition, action) in actions.iter() {
        used.extend(condition);
        match action {
            BoundMergeAction::Insert(values) => {
                used.extend(values);
                inserts = true;
            }
            BoundMergeAction::Update(set) => assignments.extend(set),
            BoundMergeAction::Delete => deletes = true,
            BoundMergeAction::Nothing => {}
        }
    }
    let changed = Reads::changed_by(target, assignments.iter().copied(), &triggered, !inserts)?;
    let mut reads = Reads::of_new_version(target, &changed);
    reads.of_write(target, input, *old, (!deletes).then_some(&changed));
    used.extend(assignments.iter().map(|(_, expr)| expr));
    used.extend(merge.returning.iter().flat_map(|returning| &returning.expressions));
    used.extend(merge.policy_checks.iter().map(|one| &one.condition));
    for expr in used {
        reads.expression(*old, expr);
        reads.expression(*new, expr);
    }
    reads.unread(*old)
}

/// The column that `expr` tests for NULL, if the test does not look at its value.
fn null_tested(expr: &Expr) -> Option<ColumnId> {
    // The test of a composite value looks at its fields.
    let scalars = [oid::TEXT, oid::VARCHAR, oid::BYTEA, oid::JSON, oid::JSONB];
    let Expr::IsNull { operand, .. } = expr else { return None };
    let Expr::Column { index, ty } = **operand else { return None };
    (scalars.contains(&ty.oid) || VectorType::of(ty.oid).is_some()).then_some(index)
}

/// The positions of the columns that only one of a scan's `conditions` uses, to test them for NULL.
pub(super) fn tested_for_null(table: &Table, conditions: &[Expr], need: &Need) -> Vec<usize> {
    let is_unread = |id: &ColumnId| {
        let ignores =
            |one: &Expr| null_tested(one).is_some() || walk::all_columns(one, &|used| used != *id);
        (table.first..table.row_key()).contains(id)
            && !need.has(*id)
            && conditions.iter().all(ignores)
    };
    conditions.iter().filter_map(null_tested).filter(is_unread).map(|id| id - table.first).collect()
}

/// Drops each column that the parent does not need and that may be large, as the result of `string_agg`
/// is. A join or a sort would otherwise count and spill it with each of its rows.
pub(super) fn drop_large_values(
    planner: &mut Planner<'_>,
    input: Physical,
    need: &Need,
) -> SqlResult<Physical> {
    let need = need.clone().with(need.order.iter().map(|key| &key.expression));
    let is_kept =
        |id: &ColumnId| need.has(*id) || super::cost::is_narrow(planner.columns.facts[*id].ty);
    let kept: Vec<ColumnId> = input.layout.iter().copied().filter(is_kept).collect();
    planner.project_to(input, &kept)
}
