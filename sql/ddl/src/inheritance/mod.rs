//! Table inheritance: the links that `INHERITS`, `INHERIT` and `NO INHERIT` create and remove.
//!
//! A child has every column and inheritable check constraint of each parent, under the same name.
//! [`merge`] establishes this invariant and [`recursion`] preserves it, for partitions too.

pub(crate) mod cascade;
pub(crate) mod merge;
pub(crate) mod recursion;
pub(crate) mod restrictions;

use std::sync::Arc;

use catalog::{Relation, RelationKind};
use syntax::ast::{CreateTable, ObjectName};
use types::{SqlResult, sqlstate};

use crate::context::{DdlContext, Rows, Scope};
use crate::errors::{error, mismatch, unsupported, wrong_type};
use crate::{lookup, privileges};

/// Links a new table to its parents and gives it their columns and checks. Returns the columns for
/// which the parents have different defaults.
pub(crate) fn inherit_from_parents(
    ddl: &mut DdlContext<'_>,
    table: &mut Relation,
    create: &CreateTable,
) -> SqlResult<Vec<String>> {
    if !create.inherits.is_empty() && create.partition_by.is_some() {
        let message = "cannot create partitioned table as inheritance child";
        return Err(error(sqlstate::INVALID_OBJECT_DEFINITION, message));
    }
    let mut conflicts = Vec::new();
    for name in &create.inherits {
        let parent = link_parent(ddl, table, name)?;
        merge::merge_parent(ddl, table, &parent, &mut conflicts)?;
    }
    Ok(conflicts)
}

fn link_parent(
    ddl: &mut DdlContext<'_>,
    table: &mut Relation,
    name: &ObjectName,
) -> SqlResult<Arc<Relation>> {
    let parent = lookup::resolve_relation_unlocated(ddl.scope(), name)?;
    let name = &parent.name;
    if parent.is_partitioned() {
        return wrong_type(format!("cannot inherit from partitioned table \"{name}\""));
    }
    if parent.partition.is_some() {
        return wrong_type(format!("cannot inherit from partition \"{name}\""));
    }
    if !matches!(parent.kind, RelationKind::Table | RelationKind::Virtual) {
        return wrong_type(format!(
            "inherited relation \"{name}\" is not a table or foreign table"
        ));
    }
    if parent.is_temporary() && !table.is_temporary() {
        return wrong_type(format!("cannot inherit from temporary relation \"{name}\""));
    }
    privileges::require_relation_owner(ddl.scope(), &parent)?;
    require_no_cycle(ddl.scope(), &parent, table)?;
    if table.inheritance.parents.contains(&parent.oid) {
        let message = format!("relation \"{name}\" would be inherited from more than once");
        return Err(error(sqlstate::DUPLICATE_TABLE, message));
    }
    table.inheritance.parents.push(parent.oid);
    if table.is_temporary() == parent.is_temporary() {
        // Write the parent's descriptor, so that this statement conflicts with concurrent DDL on
        // the parent. Otherwise that DDL would miss the new child.
        ddl.update_relation(parent.oid, |parent| parent.inheritance.had_children = true)?;
        ddl.effects_mut().record_schema_change(parent.oid, Rows::Unaffected);
    }
    Ok(parent)
}

pub(crate) fn require_no_cycle(
    scope: &Scope<'_>,
    parent: &Relation,
    table: &Relation,
) -> SqlResult<()> {
    let ancestors = scope.catalog().with_ancestors(parent.oid);
    if ancestors.contains(&table.oid) {
        return Err(error(sqlstate::DUPLICATE_TABLE, "circular inheritance not allowed")
            .detail(format!("\"{}\" is already a child of \"{}\".", parent.name, table.name)));
    }
    // Record a dependency on every ancestor, so that a concurrent statement cannot create an
    // inheritance cycle through one of them.
    scope.record_references(ancestors);
    Ok(())
}

/// `ALTER TABLE … INHERIT`.
pub(crate) fn add_parent(
    ddl: &mut DdlContext<'_>,
    mut table: Relation,
    name: &ObjectName,
) -> SqlResult<()> {
    if table.is_partitioned() {
        return wrong_type("cannot change inheritance of partitioned table");
    }
    let parent = link_parent(ddl, &mut table, name)?;
    require_no_transition_rows(&table, "an inheritance child", "in inheritance hierarchies")?;
    merge::require_members(ddl.scope(), &parent, &table)?;
    ddl.put_relation(table);
    Ok(())
}

/// `ALTER TABLE … NO INHERIT`.
pub(crate) fn remove_parent(
    ddl: &mut DdlContext<'_>,
    mut table: Relation,
    name: &ObjectName,
) -> SqlResult<()> {
    let parent = lookup::resolve_relation_unlocated(ddl.scope(), name)?;
    if !table.inheritance.parents.contains(&parent.oid) {
        let message =
            format!("relation \"{}\" is not a parent of relation \"{}\"", parent.name, table.name);
        return Err(error(sqlstate::UNDEFINED_TABLE, message));
    }
    table.inheritance.parents.retain(|known| *known != parent.oid);
    let mut kept = table.inheritance.clone();
    for column in table.live_columns() {
        if ddl.catalog().column_parents(&table, &column.name).is_empty() {
            kept.columns.retain(|number| *number != column.number);
        }
    }
    for check in &table.constraints {
        if ddl.catalog().constraint_parents(&table, check).is_empty() {
            kept.checks.retain(|oid| *oid != check.oid);
        }
    }
    ddl.put_relation(Relation { inheritance: kept, ..table });
    Ok(())
}

/// Fails unless the columns, checks and triggers of `table` allow attaching it to `parent` as a
/// partition.
pub(crate) fn require_attachable(
    scope: &Scope<'_>,
    parent: &Relation,
    table: &Relation,
) -> SqlResult<()> {
    if let Some(extra) = table.live_columns().find(|own| parent.column(&own.name).is_none()) {
        return Err(mismatch(format!(
            "table \"{}\" contains column \"{}\" not found in parent \"{}\"",
            table.name, extra.name, parent.name
        ))
        .detail("The new partition may contain only the columns present in parent."));
    }
    require_no_transition_rows(table, "a partition", "on partitions")?;
    merge::require_members(scope, parent, table)
}

fn require_no_transition_rows(table: &Relation, role: &str, place: &str) -> SqlResult<()> {
    let mut triggers = table.triggers.iter().filter(|one| one.kind & catalog::triggers::ROW != 0);
    match triggers.find(|trigger| trigger.old_table.is_some() || trigger.new_table.is_some()) {
        None => Ok(()),
        Some(trigger) => Err(unsupported(format!(
            "trigger \"{}\" prevents table \"{}\" from becoming {role}",
            trigger.name, table.name
        ))
        .detail(format!("ROW triggers with transition tables are not supported {place}."))),
    }
}
