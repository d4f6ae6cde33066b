//! Applies an ALTER TABLE action to a table, and then to its partitions or inheritance children.
//!
//! Validating a partitioned table reads all of its partitions. Inheritance children are validated one by one.

use catalog::{Column, Relation};
use syntax::ast::{AlterColumnAction, AlterTableAction, TriggerSelector};
use types::{Oid, SqlResult, sqlstate};

use super::merge::{column_number, inherited_column, require_same_type};
use crate::Work;
use crate::locks::{action_mode, excludes_writers};
use crate::partition::Reason;
use crate::run::Run;

impl Run<'_> {
    pub fn alter_hierarchy(
        &mut self,
        oid: Oid,
        action: &AlterTableAction,
        only: bool,
    ) -> SqlResult<()> {
        let before = self.known_relation(oid)?;
        let only = only && before.has_children();
        self.require_alterable(&before, action, only)?;
        if only {
            self.keep_in_children(&before, action)?;
        }
        self.alter_table_alone(oid, action)?;
        match action {
            AlterTableAction::AlterConstraint { name, .. }
            | AlterTableAction::ValidateConstraint(name) => self.pass_constraint_state(oid, name),
            _ if only => self.await_parts(&before),
            AlterTableAction::AddColumn { column, .. } if before.column(&column.name).is_none() => {
                self.pass_column(oid, &column.name)?;
                self.pass_on(&before)
            }
            AlterTableAction::AddConstraint(_) => {
                self.pass_not_null(&before)?;
                self.pass_on(&before)
            }
            AlterTableAction::AlterColumn { action: of_column, .. }
                if recurses(&before, of_column) =>
            {
                for descendant in self.catalog.with_descendants(oid).into_iter().skip(1) {
                    self.alter_table_alone(descendant, action)?;
                }
                Ok(())
            }
            AlterTableAction::Trigger { target, .. } => {
                let selected = before.triggers.iter().filter(|trigger| match target {
                    TriggerSelector::Name(name) => trigger.name == *name,
                    TriggerSelector::All | TriggerSelector::User => true,
                });
                selected.into_iter().try_for_each(|trigger| self.pass_firing(oid, trigger.oid))
            }
            // DROP finds the children's objects as dependents. The other actions concern one table.
            _ => Ok(()),
        }
    }

    /// Applies the action to one table, and orders it against that table's writers if its lock mode excludes them.
    fn alter_table_alone(&mut self, oid: Oid, action: &AlterTableAction) -> SqlResult<()> {
        self.alter_action(oid, action)?;
        match excludes_writers(action_mode(action)) {
            true => self.changes_definition(oid, false),
            false => self.uses_definition(oid),
        }
        Ok(())
    }

    /// What is dropped from ONLY a parent becomes local in its children.
    fn keep_in_children(&mut self, parent: &Relation, action: &AlterTableAction) -> SqlResult<()> {
        for child in parent.inheritance.children() {
            let mut table = (*self.known_relation(*child)?).clone();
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
            self.put_relation(table);
        }
        Ok(())
    }

    /// Copies a constraint's timing and validity to the children's constraints.
    fn pass_constraint_state(&mut self, parent: Oid, name: &str) -> SqlResult<()> {
        limits::check();
        let parent = self.known_relation(parent)?;
        let Some(constraint) = parent.constraint(name) else { return Ok(()) };
        for child in parent.children() {
            let table = self.known_relation(child)?;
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
            self.alter_table_alone(child, &action)?;
            self.pass_constraint_state(child, &own.name)?;
        }
        Ok(())
    }

    /// Enables or disables the partitions' copies of a trigger.
    fn pass_firing(&mut self, parent: Oid, trigger: Oid) -> SqlResult<()> {
        limits::check();
        let parent = self.known_relation(parent)?;
        let Some(trigger) = parent.triggers.iter().find(|one| one.oid == trigger) else {
            return Ok(());
        };
        for &partition in &parent.partitions {
            let Some(own) = self.known_relation(partition)?.child_object(trigger.oid) else {
                continue;
            };
            self.alter(partition, |table| {
                for copy in table.triggers.iter_mut().filter(|copy| copy.oid == own) {
                    copy.enabled = trigger.enabled;
                }
            })?;
            self.changes_definition(partition, false);
            self.pass_firing(partition, own)?;
        }
        Ok(())
    }

    /// A primary key makes its columns NOT NULL in all descendants.
    fn pass_not_null(&mut self, before: &Relation) -> SqlResult<()> {
        let after = self.known_relation(before.oid)?;
        let pairs = before.columns.iter().zip(&after.columns);
        for (_, column) in pairs.filter(|(old, new)| new.not_null && !old.not_null) {
            for oid in self.catalog.with_descendants(before.oid).into_iter().skip(1) {
                let table = (*self.known_relation(oid)?).clone();
                self.alter_column(table, &column.name, &AlterColumnAction::SetNotNull)?;
            }
        }
        Ok(())
    }

    /// Adds the parent's new column to its descendants.
    fn pass_column(&mut self, parent: Oid, name: &str) -> SqlResult<()> {
        limits::check();
        let parent = self.known_relation(parent)?;
        let Some(column) = parent.column(name) else { return Ok(()) };
        // A default that is not constant is written into each row.
        let written = self.done.work.iter().find_map(|work| match work {
            Work::Rewrite { table, columns, .. } if *table == parent.oid => {
                columns.get(column.number as usize - 1).cloned().flatten()
            }
            _ => None,
        });
        for child in parent.children() {
            let old = (*self.known_relation(child)?).clone();
            if let Some(own) = old.column(name) {
                require_same_type(&old, own, column)?;
                let message =
                    format!("merging definition of column \"{name}\" for child \"{}\"", old.name);
                self.notice(sqlstate::SUCCESSFUL_COMPLETION, message);
                continue;
            }
            self.add_inherited_column(old, column, written.as_ref())?;
            self.pass_column(child, name)?;
        }
        Ok(())
    }

    fn add_inherited_column(
        &mut self,
        old: Relation,
        column: &Column,
        value: Option<&String>,
    ) -> SqlResult<()> {
        self.require_not_member_of_itself(&old, column.type_oid)?;
        let mut table = old.clone();
        let number = column_number(&table, &column.name)?;
        table.columns.push(inherited_column(column, number));
        let depends_on_rows = column.not_null && column.missing.is_none() && value.is_none();
        if table.partition.is_none() {
            table.inheritance.columns.push(number);
            if depends_on_rows {
                self.work(Work::ValidateNotNull { table: table.oid, column: number });
            }
        }
        if value.is_some() {
            let mut columns = vec![None; table.columns.len()];
            columns[number as usize - 1] = value.cloned();
            self.rewrite(&mut table, old, columns)?;
        }
        self.changes_definition(table.oid, depends_on_rows);
        self.put_relation(table);
        Ok(())
    }

    /// Gives descendants what the table has gained since `before`. Inheritance children get only its checks.
    pub fn pass_on(&mut self, before: &Relation) -> SqlResult<()> {
        limits::check();
        let after = self.known_relation(before.oid)?;
        let mut added = (*after).clone();
        added.constraints.retain(|new| before.constraints.iter().all(|old| old.oid != new.oid));
        added.indexes.retain(|new| before.index_by_oid(new.oid).is_none());
        added.triggers.retain(|new| before.triggers.iter().all(|old| old.oid != new.oid));
        for child in after.children() {
            let old = self.known_relation(child)?;
            let mut table = (*old).clone();
            if after.is_partitioned() {
                self.inherit_objects(&added, &mut table, Reason::Altered)?;
            } else {
                for check in added.constraints.iter().filter(|one| one.is_inheritable_check()) {
                    self.inherit_check(&after, &mut table, check)?;
                }
                for new in
                    table.constraints[old.constraints.len()..].iter().filter(|new| new.validated)
                {
                    self.work(Work::ValidateCheck { table: child, constraint: new.oid });
                }
            }
            if table != *old {
                self.changes_definition(child, true);
                self.put_relation(table);
                self.pass_on(&old)?;
            }
        }
        Ok(())
    }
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
