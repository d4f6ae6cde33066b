//! Table inheritance: the links that `INHERITS`, `INHERIT` and `NO INHERIT` create and remove.
//!
//! A child has every column and inheritable check constraint of each parent, under the same name. [`merge`] establishes
//! that and [`recursion`] preserves it, for partitions too.

mod dependents;
mod merge;
mod recursion;
mod restrictions;

use std::sync::Arc;

use catalog::{Relation, RelationKind};
use protocol::ClusterVersion;
use syntax::ast::{CreateTable, ObjectName};
use types::{SqlError, SqlResult, sqlstate};

pub(crate) use merge::{column_number, require_resolved_defaults};

use crate::run::{Run, error, unsupported};

pub(crate) fn wrong_type<T>(message: impl Into<String>) -> SqlResult<T> {
    Err(error(sqlstate::WRONG_OBJECT_TYPE, message))
}

pub(crate) fn invalid_table<T>(message: impl Into<String>) -> SqlResult<T> {
    Err(error(sqlstate::INVALID_TABLE_DEFINITION, message))
}

pub(crate) fn mismatch(message: impl Into<String>) -> SqlError {
    error(sqlstate::DATATYPE_MISMATCH, message)
}

impl Run<'_> {
    /// Links a new table to its parents and gives it their columns and checks. Returns the columns for which the parents
    /// have different defaults.
    pub fn inherit(
        &mut self,
        table: &mut Relation,
        create: &CreateTable,
    ) -> SqlResult<Vec<String>> {
        if !create.inherits.is_empty() && create.partition_by.is_some() {
            let message = "cannot create partitioned table as inheritance child";
            return Err(error(sqlstate::INVALID_OBJECT_DEFINITION, message));
        }
        let mut conflicts = Vec::new();
        for name in &create.inherits {
            let parent = self.link_parent(table, name)?;
            self.merge_parent(table, &parent, &mut conflicts)?;
        }
        Ok(conflicts)
    }

    fn link_parent(&mut self, table: &mut Relation, name: &ObjectName) -> SqlResult<Arc<Relation>> {
        self.context.require_version(ClusterVersion::V2, "table inheritance")?;
        let parent = self.relation_elsewhere(name)?;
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
        self.require_relation_owner(&parent)?;
        self.require_no_cycle(&parent, table)?;
        if table.inheritance.parents.contains(&parent.oid) {
            let message = format!("relation \"{name}\" would be inherited from more than once");
            return Err(error(sqlstate::DUPLICATE_TABLE, message));
        }
        table.inheritance.parents.push(parent.oid);
        if table.is_temporary() == parent.is_temporary() {
            // The write orders this against DDL on the parent that would have to recurse to the child.
            self.alter(parent.oid, |parent| parent.inheritance.had_children = true)?;
            self.changes_definition(parent.oid, false);
        }
        Ok(parent)
    }

    pub fn require_no_cycle(&self, parent: &Relation, table: &Relation) -> SqlResult<()> {
        let ancestors = self.catalog.with_ancestors(parent.oid);
        if ancestors.contains(&table.oid) {
            return Err(error(sqlstate::DUPLICATE_TABLE, "circular inheritance not allowed")
                .detail(format!("\"{}\" is already a child of \"{}\".", parent.name, table.name)));
        }
        // A concurrent statement must not close the cycle higher up.
        self.resolved.borrow_mut().extend(ancestors);
        Ok(())
    }

    /// `ALTER TABLE … INHERIT`.
    pub fn add_parent(&mut self, mut table: Relation, name: &ObjectName) -> SqlResult<()> {
        if table.is_partitioned() {
            return wrong_type("cannot change inheritance of partitioned table");
        }
        let parent = self.link_parent(&mut table, name)?;
        require_no_transition_rows(&table, "an inheritance child", "in inheritance hierarchies")?;
        merge::require_members(self, &parent, &table)?;
        self.put_relation(table);
        Ok(())
    }

    /// `ALTER TABLE … NO INHERIT`.
    pub fn remove_parent(&mut self, mut table: Relation, name: &ObjectName) -> SqlResult<()> {
        let parent = self.relation_elsewhere(name)?;
        if !table.inheritance.parents.contains(&parent.oid) {
            let message = format!(
                "relation \"{}\" is not a parent of relation \"{}\"",
                parent.name, table.name
            );
            return Err(error(sqlstate::UNDEFINED_TABLE, message));
        }
        table.inheritance.parents.retain(|known| *known != parent.oid);
        let mut kept = table.inheritance.clone();
        for column in table.live_columns() {
            if self.catalog.column_parents(&table, &column.name).is_empty() {
                kept.columns.retain(|number| *number != column.number);
            }
        }
        for check in &table.constraints {
            if self.catalog.constraint_parents(&table, check).is_empty() {
                kept.checks.retain(|oid| *oid != check.oid);
            }
        }
        self.put_relation(Relation { inheritance: kept, ..table });
        Ok(())
    }
}

/// Fails unless an existing table fits under `parent` as a partition.
pub(crate) fn require_attachable(
    run: &Run<'_>,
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
    merge::require_members(run, parent, table)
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
