//! Applies an ALTER TABLE action to a table, and then to its partitions or inheritance children.
//!
//! Validating a partitioned table reads all of its partitions. Inheritance children are validated
//! one by one. The current role must own each descendant whose columns or checks change.

use catalog::{Column, Constraint, Relation};
use syntax::ast::{
    AlterColumnAction, AlterTableAction, ColumnSelector, FiringMode, TriggerSelector,
};
use types::{Oid, SqlResult, sqlstate};

use crate::context::{DdlContext, Rows, Scope};
use crate::inheritance::{merge, restrictions};
use crate::partition::{self, InheritReason, indexes};
use crate::table::{retype, rewrite};
use crate::{RowWork, alter, alter_column, locks, lookup, privileges, trigger};

pub(crate) fn alter_hierarchy(
    ddl: &mut DdlContext<'_>,
    oid: Oid,
    action: &AlterTableAction,
    only: bool,
) -> SqlResult<()> {
    let before = lookup::relation_by_oid(ddl.catalog(), oid)?;
    let only = only && before.has_children();
    restrictions::require_alterable(ddl.catalog(), &before, action, only)?;
    if only {
        keep_in_children(ddl, &before, action)?;
    }
    alter_table_alone(ddl, oid, action)?;
    match action {
        AlterTableAction::AlterConstraint { name, .. }
        | AlterTableAction::ValidateConstraint(name) => propagate_constraint_state(ddl, oid, name),
        _ if only => indexes::invalidate_new_indexes(ddl, &before),
        AlterTableAction::AddColumn { column, .. } if before.column(&column.name).is_none() => {
            propagate_column(ddl, oid, &column.name)?;
            propagate_new_objects(ddl, &before)
        }
        AlterTableAction::AddConstraint(_) => {
            propagate_not_null(ddl, &before)?;
            propagate_new_objects(ddl, &before)
        }
        AlterTableAction::AlterColumn { column, action: of_column }
            if recurses(&before, of_column) =>
        {
            for descendant in ddl.catalog().with_descendants(oid).into_iter().skip(1) {
                if needs_ownership(&before, column, of_column) {
                    require_owner(ddl.scope(), descendant)?;
                }
                alter_table_alone(ddl, descendant, action)?;
            }
            Ok(())
        }
        AlterTableAction::SetOptions(_) | AlterTableAction::ResetOptions(_) => {
            let Some(action) = crate::placement_option::action_for_partitions(action) else {
                return Ok(());
            };
            for partition in locks::partition_tree(ddl.catalog(), &before).into_iter().skip(1) {
                require_owner(ddl.scope(), partition)?;
                alter_table_alone(ddl, partition, &action)?;
            }
            Ok(())
        }
        AlterTableAction::Trigger { mode, target } => {
            if matches!(target, TriggerSelector::All) {
                for partition in locks::partition_tree(ddl.catalog(), &before).into_iter().skip(1) {
                    trigger::set_foreign_keys_disabled(
                        ddl,
                        partition,
                        matches!(mode, FiringMode::Disable),
                    )?;
                }
            }
            let selected = before.triggers.iter().filter(|trigger| match target {
                TriggerSelector::Name(name) => trigger.name == *name,
                TriggerSelector::All | TriggerSelector::User => true,
            });
            selected
                .into_iter()
                .try_for_each(|trigger| propagate_firing_mode(ddl, oid, trigger.oid))
        }
        // Nothing to propagate. A DROP action has already removed the children's inherited copies
        // of the dropped object, and all other actions affect only this table.
        _ => Ok(()),
    }
}

pub(crate) fn require_owner(scope: &Scope<'_>, table: Oid) -> SqlResult<()> {
    privileges::require_relation_owner(scope, &*lookup::relation_by_oid(scope.catalog(), table)?)
}

/// Whether a column action on `table` needs the ownership of its descendants. It does not where
/// PostgreSQL leaves them alone.
fn needs_ownership(table: &Relation, column: &ColumnSelector, action: &AlterColumnAction) -> bool {
    let is_not_null = matches!(column, ColumnSelector::Name(column)
        if table.column(&column.name).is_some_and(|column| column.not_null));
    let is_set_below = table.is_partitioned() && is_not_null;
    !(matches!(action, AlterColumnAction::SetOptions(_) | AlterColumnAction::ResetOptions(_))
        || matches!(action, AlterColumnAction::SetNotNull) && is_set_below)
}

/// Applies the action to one table. If the action's lock mode blocks writers, also makes the
/// statement conflict with concurrent writers of that table.
fn alter_table_alone(
    ddl: &mut DdlContext<'_>,
    oid: Oid,
    action: &AlterTableAction,
) -> SqlResult<()> {
    alter::apply_action(ddl, oid, action)?;
    match locks::excludes_writers(locks::action_mode(action)) {
        true => ddl.effects_mut().record_schema_change(oid, Rows::Unaffected),
        false => ddl.effects_mut().record_schema_use(oid),
    }
    Ok(())
}

/// Marks the children's copies of a column or CHECK constraint as locally defined. The children
/// keep these copies when ALTER TABLE ONLY drops the parent's column or constraint.
fn keep_in_children(
    ddl: &mut DdlContext<'_>,
    parent: &Relation,
    action: &AlterTableAction,
) -> SqlResult<()> {
    for child in parent.inheritance.children() {
        let mut table = (*lookup::relation_by_oid(ddl.catalog(), *child)?).clone();
        match action {
            AlterTableAction::DropColumn { name, .. } => {
                let own = parent.column(name).and(table.column(name)).map(|own| own.number);
                table.inheritance.columns.retain(|number| Some(*number) != own);
            }
            AlterTableAction::DropConstraint { name, .. } => {
                let own = parent.constraint(name).and_then(|of| table.copy_of(of));
                let own = own.map(|own| own.oid);
                table.inheritance.checks.retain(|oid| Some(*oid) != own);
            }
            _ => return Ok(()),
        }
        ddl.put_relation(table);
    }
    Ok(())
}

/// Copies a constraint's deferrability and validity to the children's constraints.
fn propagate_constraint_state(ddl: &mut DdlContext<'_>, parent: Oid, name: &str) -> SqlResult<()> {
    limits::check();
    let parent = lookup::relation_by_oid(ddl.catalog(), parent)?;
    let Some(constraint) = parent.constraint(name) else { return Ok(()) };
    for child in parent.children() {
        let table = lookup::relation_by_oid(ddl.catalog(), child)?;
        let Some(own) = table.copy_of(constraint) else { continue };
        let (name, deferrable) = (own.name.clone(), constraint.deferrable);
        let initially_deferred = constraint.initially_deferred;
        let action = if constraint.validated && !own.validated {
            AlterTableAction::ValidateConstraint(name)
        } else if (own.deferrable, own.initially_deferred) != (deferrable, initially_deferred) {
            AlterTableAction::AlterConstraint { name, deferrable, initially_deferred }
        } else {
            continue;
        };
        alter_table_alone(ddl, child, &action)?;
        propagate_constraint_state(ddl, child, &own.name)?;
    }
    Ok(())
}

/// Enables or disables the partitions' copies of a trigger.
fn propagate_firing_mode(ddl: &mut DdlContext<'_>, parent: Oid, trigger: Oid) -> SqlResult<()> {
    limits::check();
    let parent = lookup::relation_by_oid(ddl.catalog(), parent)?;
    let Some(trigger) = parent.triggers.iter().find(|one| one.oid == trigger) else {
        return Ok(());
    };
    for &partition in &parent.partitions {
        let Some(own) =
            lookup::relation_by_oid(ddl.catalog(), partition)?.child_object(trigger.oid)
        else {
            continue;
        };
        ddl.update_relation(partition, |table| {
            for copy in table.triggers.iter_mut().filter(|copy| copy.oid == own) {
                copy.enabled = trigger.enabled;
            }
        })?;
        ddl.effects_mut().record_schema_change(partition, Rows::Unaffected);
        propagate_firing_mode(ddl, partition, own)?;
    }
    Ok(())
}

/// Copies new NOT NULL settings, such as those that a new primary key implies, to all descendants
/// of the table. `before` is the table's earlier version.
fn propagate_not_null(ddl: &mut DdlContext<'_>, before: &Relation) -> SqlResult<()> {
    let after = lookup::relation_by_oid(ddl.catalog(), before.oid)?;
    let pairs = before.columns.iter().zip(&after.columns);
    for (_, column) in pairs.filter(|(old, new)| new.not_null && !old.not_null) {
        for oid in ddl.catalog().with_descendants(before.oid).into_iter().skip(1) {
            let table = (*lookup::relation_by_oid(ddl.catalog(), oid)?).clone();
            privileges::require_relation_owner(ddl.scope(), &table)?;
            alter_column::alter_column(ddl, table, &column.name, &AlterColumnAction::SetNotNull)?;
        }
    }
    Ok(())
}

/// Adds the parent's new column to its descendants.
fn propagate_column(ddl: &mut DdlContext<'_>, parent: Oid, name: &str) -> SqlResult<()> {
    limits::check();
    let parent = lookup::relation_by_oid(ddl.catalog(), parent)?;
    let Some(column) = parent.column(name) else { return Ok(()) };
    // If the new column's default is not constant, the parent table is rewritten with an expression
    // that computes the column. Use the same expression to rewrite the children.
    let rewritten = ddl.effects().rewrite_columns(parent.oid);
    let value = rewritten.and_then(|columns| columns.get(column.number as usize - 1)?.clone());
    for child in parent.children() {
        let old = (*lookup::relation_by_oid(ddl.catalog(), child)?).clone();
        privileges::require_relation_owner(ddl.scope(), &old)?;
        if let Some(own) = old.column(name) {
            merge::require_same_type(&old, own, column)?;
            let message =
                format!("merging definition of column \"{name}\" for child \"{}\"", old.name);
            ddl.effects_mut().notice(sqlstate::SUCCESSFUL_COMPLETION, message);
            continue;
        }
        add_inherited_column(ddl, old, column, value.as_ref())?;
        propagate_column(ddl, child, name)?;
    }
    Ok(())
}

fn add_inherited_column(
    ddl: &mut DdlContext<'_>,
    old: Relation,
    column: &Column,
    value: Option<&String>,
) -> SqlResult<()> {
    retype::require_not_member_of_itself(ddl.scope(), &old, column.type_oid)?;
    let mut table = old.clone();
    let number = merge::column_number(&table, &column.name)?;
    table.columns.push(merge::inherited_column(column, number));
    let depends_on_rows = column.not_null && column.missing.is_none() && value.is_none();
    if table.partition.is_none() {
        table.inheritance.columns.push(number);
        if depends_on_rows {
            ddl.effects_mut()
                .schedule(RowWork::ValidateNotNull { table: table.oid, column: number });
        }
    }
    if value.is_some() {
        let mut columns = vec![None; table.columns.len()];
        columns[number as usize - 1] = value.cloned();
        rewrite::rewrite_table(ddl, &mut table, old, columns)?;
    }
    ddl.effects_mut().record_schema_change(table.oid, Rows::affected_if(depends_on_rows));
    ddl.put_relation(table);
    Ok(())
}

/// Copies to the table's descendants the constraints, indexes and triggers that it has gained since
/// its earlier version `before`. Partitions get all of them; inheritance children get only the
/// CHECK constraints.
pub(crate) fn propagate_new_objects(ddl: &mut DdlContext<'_>, before: &Relation) -> SqlResult<()> {
    limits::check();
    let after = lookup::relation_by_oid(ddl.catalog(), before.oid)?;
    let mut added = (*after).clone();
    added.constraints.retain(|new| before.constraints.iter().all(|old| old.oid != new.oid));
    added.indexes.retain(|new| before.index_by_oid(new.oid).is_none());
    added.triggers.retain(|new| before.triggers.iter().all(|old| old.oid != new.oid));
    for child in after.children() {
        let old = lookup::relation_by_oid(ddl.catalog(), child)?;
        if added.constraints.iter().any(Constraint::is_inheritable_check) {
            privileges::require_relation_owner(ddl.scope(), &old)?;
        }
        let mut table = (*old).clone();
        if after.is_partitioned() {
            partition::inherit_objects(ddl, &added, &mut table, InheritReason::Altered)?;
        } else {
            for check in added.constraints.iter().filter(|one| one.is_inheritable_check()) {
                merge::inherit_check(ddl, &after, &mut table, check)?;
            }
            for new in table.constraints[old.constraints.len()..].iter().filter(|new| new.validated)
            {
                ddl.effects_mut()
                    .schedule(RowWork::ValidateCheck { table: child, constraint: new.oid });
            }
        }
        if table != *old {
            ddl.effects_mut().record_schema_change(child, Rows::Affected);
            ddl.put_relation(table);
            propagate_new_objects(ddl, &old)?;
        }
    }
    Ok(())
}

fn recurses(table: &Relation, action: &AlterColumnAction) -> bool {
    match action {
        AlterColumnAction::AddIdentity { .. }
        | AlterColumnAction::SetIdentity { .. }
        | AlterColumnAction::DropIdentity { .. }
        | AlterColumnAction::SetCompression(_) => false,
        AlterColumnAction::SetOptions(_) | AlterColumnAction::ResetOptions(_) => {
            table.is_partitioned()
        }
        AlterColumnAction::SetDefault(_)
        | AlterColumnAction::DropDefault
        | AlterColumnAction::SetNotNull
        | AlterColumnAction::DropNotNull
        | AlterColumnAction::SetExpression(_)
        | AlterColumnAction::DropExpression { .. }
        | AlterColumnAction::SetType { .. }
        | AlterColumnAction::SetStatistics(_)
        | AlterColumnAction::SetStorage(_) => true,
    }
}
