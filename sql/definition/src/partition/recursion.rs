//! What is done to a partitioned table is done to its partitions.

use catalog::{Column, Generated, Relation};
use syntax::ast::{AlterColumnAction, AlterTableAction, ColumnSelector};
use types::{Oid, SqlResult, sqlstate};

use super::Reason;
use crate::Work;
use crate::run::{Run, error};
use crate::table::constraints::constraint_index;

fn refused<T>(message: String) -> SqlResult<T> {
    Err(error(sqlstate::INVALID_TABLE_DEFINITION, message))
}

/// The column that an action changes so that its rows, or its place in a key, are others.
fn changed_column(action: &AlterTableAction) -> Option<(&str, &'static str)> {
    match action {
        AlterTableAction::DropColumn { name, .. } => Some((name.as_str(), "drop")),
        AlterTableAction::AlterColumn {
            column: ColumnSelector::Name(column),
            action: AlterColumnAction::SetType { .. },
        } => Some((column.name.as_str(), "alter")),
        _ => None,
    }
}

impl Run<'_> {
    /// Whether a partition, or a partitioned table, may be altered so by a statement that names it.
    pub fn require_alterable(
        &self,
        table: &Relation,
        action: &AlterTableAction,
        only: bool,
    ) -> SqlResult<()> {
        if let Some((name, verb)) = changed_column(action) {
            let is_key = self.partition_columns(table)?.iter().any(|key| key == name);
            if is_key && table.column(name).is_some() {
                return refused(format!(
                    "cannot {verb} column \"{name}\" because it is part of the partition key of \
                     relation \"{}\"",
                    table.name
                ));
            }
            if table.partition.is_some() && table.column(name).is_some() {
                return refused(format!("cannot {verb} inherited column \"{name}\""));
            }
        }
        match action {
            AlterTableAction::AddColumn { .. } if table.partition.is_some() => {
                Err(error(sqlstate::WRONG_OBJECT_TYPE, "cannot add column to a partition"))
            }
            AlterTableAction::AddColumn { .. } if only && !table.partitions.is_empty() => {
                refused("column must be added to child tables too".to_owned())
            }
            AlterTableAction::DropColumn { .. } if only && !table.partitions.is_empty() => {
                Err(error(
                    sqlstate::INVALID_TABLE_DEFINITION,
                    "cannot drop column from only the partitioned table when partitions exist",
                )
                .hint("Do not specify the ONLY keyword."))
            }
            AlterTableAction::DropConstraint { name, .. } => {
                let own = table.constraints.iter().find(|known| known.name == *name);
                match own.is_some_and(|own| self.is_inherited(table, own.oid)) {
                    true => refused(format!(
                        "cannot drop inherited constraint \"{name}\" of relation \"{}\"",
                        table.name
                    )),
                    false => Ok(()),
                }
            }
            AlterTableAction::AlterColumn {
                column: ColumnSelector::Name(column),
                action: AlterColumnAction::DropNotNull,
            } => {
                let above =
                    table.partition.as_ref().and_then(|of| self.catalog.relation(of.parent));
                let above = above.and_then(|parent| parent.column(&column.name));
                match above.is_some_and(|above| above.not_null) {
                    true => refused(format!(
                        "column \"{}\" is marked NOT NULL in parent table",
                        column.name
                    )),
                    false => Ok(()),
                }
            }
            _ => Ok(()),
        }
    }

    /// Whether a partition has the constraint, index or trigger from its table.
    pub fn is_inherited(&self, table: &Relation, object: Oid) -> bool {
        table
            .partition
            .as_ref()
            .is_some_and(|of| of.inherited.iter().chain(&of.indexes).any(|(own, _)| *own == object))
    }

    /// After an action on a partitioned table: the same for each partition.
    pub fn alter_partitions(
        &mut self,
        before: &Relation,
        action: &AlterTableAction,
        only: bool,
    ) -> SqlResult<()> {
        limits::check();
        if before.partitions.is_empty() {
            return Ok(());
        }
        if only {
            return self.await_parts(before);
        }
        match action {
            AlterTableAction::AddColumn { column, .. } if before.column(&column.name).is_none() => {
                self.inherit_column(before.oid, &column.name)?;
                self.pass_on(before)
            }
            AlterTableAction::AddConstraint(_) => {
                self.pass_not_null(before)?;
                self.pass_on(before)
            }
            AlterTableAction::AlterColumn {
                action:
                    AlterColumnAction::AddIdentity { .. }
                    | AlterColumnAction::SetIdentity { .. }
                    | AlterColumnAction::DropIdentity { .. },
                ..
            } => Ok(()),
            AlterTableAction::AlterColumn { .. }
            | AlterTableAction::AlterConstraint { .. }
            | AlterTableAction::ValidateConstraint(_)
            | AlterTableAction::Trigger { .. } => {
                for partition in before.partitions.clone() {
                    let of_partition = self.known_relation(partition)?;
                    self.alter_action(partition, action)?;
                    self.changes_definition(partition, false);
                    self.alter_partitions(&of_partition, action, false)?;
                }
                Ok(())
            }
            // What is dropped goes with its parent's.
            _ => Ok(()),
        }
    }

    /// A key makes its columns NOT NULL, in partitions too.
    fn pass_not_null(&mut self, before: &Relation) -> SqlResult<()> {
        limits::check();
        let after = self.known_relation(before.oid)?;
        let newly = after.live_columns().filter(|column| {
            column.not_null && before.column(&column.name).is_some_and(|old| !old.not_null)
        });
        let names: Vec<String> = newly.map(|column| column.name.clone()).collect();
        if names.is_empty() {
            return Ok(());
        }
        for partition in after.partitions.clone() {
            let of_partition = self.known_relation(partition)?;
            self.alter(partition, |partition| {
                for column in &mut partition.columns {
                    column.not_null |= names.contains(&column.name);
                }
            })?;
            self.changes_definition(partition, true);
            self.pass_not_null(&of_partition)?;
        }
        Ok(())
    }

    fn inherit_column(&mut self, parent: Oid, name: &str) -> SqlResult<()> {
        limits::check();
        let parent = self.known_relation(parent)?;
        let column = self.own_column(&parent, name)?.clone();
        let place = column.number as usize - 1;
        // A default that differs from row to row is written into each.
        let written = self.done.work.iter().find_map(|work| match work {
            Work::Rewrite { table, columns, .. } if *table == parent.oid => {
                columns.get(place).cloned().flatten()
            }
            _ => None,
        });
        for partition in parent.partitions.clone() {
            let mut table = (*self.known_relation(partition)?).clone();
            if table.column(name).is_some() {
                let message =
                    format!("column \"{name}\" of relation \"{}\" already exists", table.name);
                return Err(error(sqlstate::DUPLICATE_COLUMN, message));
            }
            let old = table.clone();
            let number = i16::try_from(table.columns.len() + 1)
                .map_err(|_| crate::table::too_many_columns())?;
            let is_identity = crate::sequence::is_identity(&column);
            table.columns.push(Column {
                number,
                default: column.default.clone().filter(|_| !is_identity),
                generated: if is_identity { Generated::No } else { column.generated },
                owned_sequence: None,
                grants: None,
                comment: None,
                ..column.clone()
            });
            if let Some(text) = &written {
                let mut columns = vec![None; table.columns.len()];
                columns[number as usize - 1] = Some(text.clone());
                self.rewrite(&mut table, old, columns)?;
            }
            let depends_on_rows = column.not_null && column.missing.is_none();
            self.changes_definition(partition, depends_on_rows);
            self.put_relation(table);
            self.inherit_column(partition, name)?;
        }
        Ok(())
    }

    /// Gives partitions what their table has got since `before`: constraints, indexes and triggers.
    pub fn pass_on(&mut self, before: &Relation) -> SqlResult<()> {
        limits::check();
        let after = self.known_relation(before.oid)?;
        for partition in after.partitions.clone() {
            let old = self.known_relation(partition)?;
            let mut table = (*old).clone();
            for constraint in &after.constraints {
                if !before.constraints.iter().any(|known| known.oid == constraint.oid) {
                    self.inherit_constraint(&after, &mut table, constraint, Reason::Altered)?;
                }
            }
            for index in &after.indexes {
                if !before.indexes.iter().any(|known| known.oid == index.oid) {
                    self.inherit_index(&after, &mut table, index, false)?;
                }
            }
            for trigger in &after.triggers {
                if !before.triggers.iter().any(|known| known.oid == trigger.oid) {
                    self.inherit_trigger(&after, &mut table, trigger)?;
                }
            }
            if table == *old {
                continue;
            }
            self.changes_definition(partition, true);
            self.put_relation(table);
            self.pass_on(&old)?;
        }
        Ok(())
    }

    /// An index that was made for ONLY the table is valid when every partition has its part.
    pub fn await_parts(&mut self, before: &Relation) -> SqlResult<()> {
        if before.partitions.is_empty() {
            return Ok(());
        }
        let known: Vec<Oid> = before.indexes.iter().map(|index| index.oid).collect();
        self.alter(before.oid, |table| {
            for index in table.indexes.iter_mut().filter(|index| !known.contains(&index.oid)) {
                index.state = catalog::IndexState::Invalid;
            }
        })
    }

    /// `ALTER INDEX … ATTACH PARTITION …`.
    pub fn attach_index(
        &mut self,
        table: &Relation,
        index: Oid,
        part: &syntax::ast::ObjectName,
    ) -> SqlResult<()> {
        let Some(crate::names::Found::Index(partition, own)) = self.find(part)? else {
            return Err(crate::names::undefined_relation(part));
        };
        let above = table.index_by_oid(index).map_or("", |index| index.name.as_str());
        let cannot = |detail: String| {
            let message = format!(
                "cannot attach index \"{}\" as a partition of index \"{above}\"",
                part.name()
            );
            Err(error(sqlstate::INVALID_OBJECT_DEFINITION, message).detail(detail))
        };
        if partition.partition.as_ref().is_none_or(|of| of.parent != table.oid) {
            return cannot(format!(
                "Index \"{}\" is not an index on any partition of table \"{}\".",
                part.name(),
                table.name
            ));
        }
        let constraint_of = |table: &Relation, index: Oid| {
            let found =
                table.constraints.iter().find(|known| constraint_index(known) == Some(index));
            found.map(|constraint| constraint.oid)
        };
        let (of_table, of_partition) =
            (constraint_of(table, index), constraint_of(&partition, own));
        self.alter(partition.oid, |partition| {
            let Some(of) = &mut partition.partition else { return };
            of.indexes.retain(|(known, of_parent)| *known != own && *of_parent != index);
            of.indexes.push((own, index));
            if let (Some(of_table), Some(of_partition)) = (of_table, of_partition) {
                of.inherited.retain(|(known, _)| *known != of_partition);
                of.inherited.push((of_partition, of_table));
            }
        })?;
        let complete = table.partitions.iter().all(|partition| {
            let partition = self.catalog.relation(*partition);
            let of = partition.and_then(|partition| partition.partition.as_ref());
            of.is_some_and(|of| of.indexes.iter().any(|(_, of_parent)| *of_parent == index))
        });
        if complete {
            self.alter(table.oid, |table| {
                for known in table.indexes.iter_mut().filter(|known| known.oid == index) {
                    known.state = catalog::IndexState::Valid;
                }
            })?;
        }
        self.changes_definition(table.oid, false);
        Ok(())
    }
}
