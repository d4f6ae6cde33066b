//! Partitions: made, attached and detached, with what their table gives them: columns, constraints, indexes, triggers.

mod attach;
mod bounds;
mod recursion;

use std::collections::BTreeMap;

use catalog::partitions::Partition;
use catalog::{
    AttributeNumber, Column, Constraint, ConstraintKind, Generated, Index, IndexKey, Relation,
};
use syntax::ast::{self, CreateTable, PartitionBound, TableElement};
use types::{Oid, SqlResult, sqlstate};

use crate::Work;
use crate::run::{Run, error, unsupported};
use crate::table::constraints::{constraint_index, undefined_column};

/// Why a partition gets something from its table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reason {
    /// It is made with all that the table has.
    New,
    Attached,
    /// The table has got something new.
    Altered,
}

/// The numbers that the parent's columns have in a partition.
type Numbers = BTreeMap<AttributeNumber, AttributeNumber>;

fn numbers(parent: &Relation, partition: &Relation) -> Numbers {
    let shared = parent
        .live_columns()
        .filter_map(|column| Some((column.number, partition.column(&column.name)?.number)));
    shared.collect()
}

fn renumbered(columns: &[AttributeNumber], numbers: &Numbers) -> Vec<AttributeNumber> {
    columns.iter().filter_map(|number| numbers.get(number)).copied().collect()
}

impl Run<'_> {
    /// The table that `PARTITION OF` names.
    pub fn partition_parent(&self, create: &CreateTable) -> SqlResult<Option<Relation>> {
        let Some((name, _)) = &create.partition_of else { return Ok(None) };
        let parent = self.relation_elsewhere(name)?;
        self.require_relation_owner(&parent)?;
        if !parent.is_partitioned() {
            let message = format!("\"{}\" is not partitioned", parent.name);
            return Err(error(sqlstate::INVALID_OBJECT_DEFINITION, message));
        }
        Ok(Some((*parent).clone()))
    }

    /// The parent's columns as a new partition has them.
    pub fn inherit_columns(&self, parent: &Relation, table: &mut Relation) {
        for (number, column) in (1..).zip(parent.live_columns()) {
            let is_identity = crate::sequence::is_identity(column);
            table.columns.push(Column {
                number,
                default: column.default.clone().filter(|_| !is_identity),
                generated: if is_identity { Generated::No } else { column.generated },
                missing: None,
                owned_sequence: None,
                grants: None,
                comment: None,
                ..column.clone()
            });
        }
    }

    /// What the list after `PARTITION OF parent` says: options of inherited columns, and more constraints.
    pub fn partition_elements(
        &mut self,
        table: &mut Relation,
        elements: &[TableElement],
    ) -> SqlResult<Vec<ast::Constraint>> {
        let mut constraints = Vec::new();
        for element in elements {
            let column = match element {
                TableElement::Constraint(constraint) => {
                    constraints.push(constraint.clone());
                    continue;
                }
                TableElement::Like(_) => {
                    return Err(error(
                        sqlstate::SYNTAX_ERROR,
                        "LIKE is not supported for partitions",
                    ));
                }
                TableElement::Column(column) => column,
            };
            let known = table.columns.iter().position(|known| known.name == column.name);
            let Some(place) = known else {
                let message = format!("column \"{}\" does not exist", column.name);
                return Err(error(sqlstate::UNDEFINED_COLUMN, message));
            };
            for constraint in &column.constraints {
                let names = vec![column.name.clone()];
                let kind = match &constraint.kind {
                    ast::ConstraintKind::Default(expr) => {
                        let of = table.columns[place].clone();
                        table.columns[place].default = self.default_text(&of, expr)?.0;
                        continue;
                    }
                    ast::ConstraintKind::Null => continue,
                    ast::ConstraintKind::NotNull { .. } => {
                        table.columns[place].not_null = true;
                        continue;
                    }
                    ast::ConstraintKind::PrimaryKey(key) => {
                        let key = ast::KeyConstraint { columns: names, ..key.clone() };
                        ast::ConstraintKind::PrimaryKey(key)
                    }
                    ast::ConstraintKind::Unique { nulls_not_distinct, key } => {
                        let key = ast::KeyConstraint { columns: names, ..key.clone() };
                        ast::ConstraintKind::Unique { nulls_not_distinct: *nulls_not_distinct, key }
                    }
                    ast::ConstraintKind::ForeignKey(key) => {
                        let key = ast::ForeignKey { columns: names, ..(**key).clone() };
                        ast::ConstraintKind::ForeignKey(Box::new(key))
                    }
                    ast::ConstraintKind::Check(expr) => ast::ConstraintKind::Check(expr.clone()),
                    _ => {
                        return Err(unsupported(
                            "this column option is not supported for partitions",
                        ));
                    }
                };
                constraints.push(ast::Constraint { kind, ..constraint.clone() });
            }
        }
        Ok(constraints)
    }

    /// Makes a table the partition of `parent`: the table has the right columns, and is not in the catalog as it is.
    pub fn become_partition(
        &mut self,
        parent: &Relation,
        table: &mut Relation,
        written: &PartitionBound,
        is_new: bool,
    ) -> SqlResult<()> {
        let bound = self.partition_bound(parent, written)?;
        self.require_room(parent, &table.name, &bound, written)?;
        let default = self.members(parent)?.default_partition();
        table.partition = Some(Partition {
            parent: parent.oid,
            bound: bound.stored(),
            indexes: Vec::new(),
            inherited: Vec::new(),
        });
        let reason = if is_new { Reason::New } else { Reason::Attached };
        for constraint in &parent.constraints {
            self.inherit_constraint(parent, table, constraint, reason)?;
        }
        // Each index of the table has its part here: one that is there already, or a new one.
        for index in &parent.indexes {
            self.inherit_index(parent, table, index, is_new)?;
        }
        for trigger in &parent.triggers {
            self.inherit_trigger(parent, table, trigger)?;
        }
        let oid = table.oid;
        self.changes_definition(parent.oid, false);
        self.alter(parent.oid, |parent| parent.partitions.push(oid))?;
        if let Some(default) = default.filter(|_| !bound.is_default()) {
            // Its rows may be some that belong to the new partition.
            self.changes_definition(default, true);
            self.work(Work::ValidatePartition { table: default, is_default: true });
        }
        Ok(())
    }

    /// Checks and foreign keys; keys come with their indexes.
    pub(super) fn inherit_constraint(
        &mut self,
        parent: &Relation,
        table: &mut Relation,
        constraint: &Constraint,
        reason: Reason,
    ) -> SqlResult<()> {
        let numbers = numbers(parent, table);
        let own = table.constraints.iter().find(|known| known.name == constraint.name).cloned();
        let mismatch = |message: String| Err(error(sqlstate::DATATYPE_MISMATCH, message));
        let made = match (&constraint.kind, own) {
            (ConstraintKind::Check { sql, .. }, Some(own)) => match &own.kind {
                ConstraintKind::Check { sql: known, .. } if known == sql => own.oid,
                _ => {
                    return mismatch(format!(
                        "child table \"{}\" has different definition for check constraint \"{}\"",
                        table.name, constraint.name
                    ));
                }
            },
            (ConstraintKind::Check { .. }, None) if reason == Reason::Attached => {
                let name = &constraint.name;
                return mismatch(format!("child table is missing constraint \"{name}\""));
            }
            (ConstraintKind::Check { sql, columns, no_inherit }, None) => {
                let columns = renumbered(columns, &numbers);
                let (sql, no_inherit) = (sql.clone(), *no_inherit);
                let kind = ConstraintKind::Check { sql, columns, no_inherit };
                self.push_inherited(table, constraint, kind)?
            }
            (ConstraintKind::ForeignKey(key), own) => {
                let columns = renumbered(&key.columns, &numbers);
                let same = own.filter(|own| {
                    matches!(&own.kind, ConstraintKind::ForeignKey(known)
                        if known.columns == columns && known.parent == key.parent)
                });
                match same {
                    Some(own) => own.oid,
                    None => self.inherit_foreign_key(table, constraint, key, &numbers, reason)?,
                }
            }
            _ => return Ok(()),
        };
        note(table, made, constraint.oid);
        Ok(())
    }

    fn push_inherited(
        &mut self,
        table: &mut Relation,
        constraint: &Constraint,
        kind: ConstraintKind,
    ) -> SqlResult<Oid> {
        let oid = self.allocate()?;
        table.constraints.push(Constraint { oid, kind, comment: None, ..constraint.clone() });
        Ok(oid)
    }

    fn inherit_foreign_key(
        &mut self,
        table: &mut Relation,
        constraint: &Constraint,
        key: &catalog::ForeignKey,
        numbers: &Numbers,
        reason: Reason,
    ) -> SqlResult<Oid> {
        let own = catalog::ForeignKey {
            columns: renumbered(&key.columns, numbers),
            delete_set_columns: renumbered(&key.delete_set_columns, numbers),
            ..key.clone()
        };
        let oid = self.push_inherited(table, constraint, ConstraintKind::ForeignKey(own))?;
        let child = table.oid;
        if key.parent != child {
            self.changes_definition(key.parent, reason != Reason::New);
            self.alter(key.parent, |parent| {
                if !parent.referenced_by.contains(&child) {
                    parent.referenced_by.push(child);
                }
            })?;
        }
        // A key added to the whole table is looked at there.
        if reason == Reason::Attached && constraint.validated {
            self.work(Work::ValidateForeignKey { table: child, constraint: oid });
        }
        Ok(oid)
    }

    pub(super) fn inherit_index(
        &mut self,
        parent: &Relation,
        table: &mut Relation,
        index: &Index,
        is_new: bool,
    ) -> SqlResult<()> {
        let numbers = numbers(parent, table);
        let wanted = renumbered_index(index, &numbers);
        let constraint =
            parent.constraints.iter().find(|known| constraint_index(known) == Some(index.oid));
        let taken: Vec<Oid> =
            table.partition.iter().flat_map(|own| &own.indexes).map(|pair| pair.0).collect();
        let behind = |table: &Relation, index: Oid| {
            let behind =
                table.constraints.iter().find(|known| constraint_index(known) == Some(index));
            behind.map(|constraint| constraint.oid)
        };
        let fitting = table.indexes.iter().find(|own| {
            !taken.contains(&own.oid)
                && is_same_index(own, &wanted)
                && (constraint.is_none() || behind(table, own.oid).is_some())
        });
        let own = match fitting {
            Some(own) => own.oid,
            None => self.add_inherited_index(table, wanted, constraint.cloned(), is_new)?,
        };
        let made = behind(table, own);
        if let Some(partition) = &mut table.partition {
            partition.indexes.push((own, index.oid));
        }
        if let (Some(made), Some(constraint)) = (made, constraint) {
            note(table, made, constraint.oid);
        }
        Ok(())
    }

    pub(super) fn inherit_trigger(
        &mut self,
        parent: &Relation,
        table: &mut Relation,
        trigger: &catalog::triggers::Trigger,
    ) -> SqlResult<()> {
        // Those of statements fire for the table that the statement names.
        if trigger.kind & catalog::triggers::ROW == 0 {
            return Ok(());
        }
        if table.triggers.iter().any(|known| known.name == trigger.name) {
            return Err(error(
                sqlstate::DUPLICATE_OBJECT,
                format!(
                    "trigger \"{}\" for relation \"{}\" already exists",
                    trigger.name, table.name
                ),
            ));
        }
        let mut own = trigger.clone();
        own.oid = self.allocate()?;
        own.columns = renumbered(&trigger.columns, &numbers(parent, table));
        let oid = own.oid;
        table.triggers.push(own);
        table.triggers.sort_by(|a, b| a.name.cmp(&b.name));
        note(table, oid, trigger.oid);
        Ok(())
    }

    /// Unique keys of a partitioned table are kept by each partition for itself: a key must say which partition it is in.
    pub fn require_partition_key(
        &self,
        table: &Relation,
        columns: &[AttributeNumber],
        what: &str,
    ) -> SqlResult<()> {
        let Some(partitioning) = &table.partitioning else { return Ok(()) };
        for part in &partitioning.keys {
            let IndexKey::Column(number) = part.key else {
                return Err(unsupported(format!(
                    "unsupported {what} constraint with partition key definition"
                ))
                .detail(format!(
                    "{what} constraints cannot be used when partition keys include expressions."
                )));
            };
            if !columns.contains(&number) {
                let lacking = table.column_by_number(number).map_or("", |column| &column.name);
                return Err(unsupported(
                    "unique constraint on partitioned table must include all partitioning columns",
                )
                .detail(format!(
                    "{what} constraint on table \"{}\" lacks column \"{lacking}\" which is part of \
                     the partition key.",
                    table.name
                )));
            }
        }
        Ok(())
    }

    /// The partition key's columns by name, those inside of expressions included.
    pub fn partition_columns(&self, table: &Relation) -> SqlResult<Vec<String>> {
        let mut names = Vec::new();
        for part in table.partitioning.iter().flat_map(|partitioning| &partitioning.keys) {
            match &part.key {
                IndexKey::Column(number) => {
                    names.extend(table.column_by_number(*number).map(|column| column.name.clone()));
                }
                IndexKey::Expression { sql, .. } => {
                    names.extend(crate::walk::columns_of(&self.stored_expression(sql)?));
                }
            }
        }
        Ok(names)
    }

    /// A column that a partition must have, by its parent's name for it.
    pub(super) fn own_column<'t>(&self, table: &'t Relation, name: &str) -> SqlResult<&'t Column> {
        table.column(name).ok_or_else(|| undefined_column(name, &table.name))
    }
}

/// The partition's object was made for the parent's.
fn note(table: &mut Relation, own: Oid, of_parent: Oid) {
    if let Some(partition) = &mut table.partition {
        partition.inherited.push((own, of_parent));
    }
}

fn renumbered_index(index: &Index, numbers: &Numbers) -> Index {
    let mut index = index.clone();
    for column in &mut index.columns {
        if let IndexKey::Column(number) = &mut column.key {
            *number = numbers.get(number).copied().unwrap_or(*number);
        }
    }
    index.include = renumbered(&index.include, numbers);
    index.comment = None;
    index
}

/// Whether two indexes have the same entries for the same rows.
fn is_same_index(left: &Index, right: &Index) -> bool {
    left.columns == right.columns
        && left.include == right.include
        && (left.unique, left.nulls_not_distinct, left.primary)
            == (right.unique, right.nulls_not_distinct, right.primary)
        && left.predicate == right.predicate
        && left.method == right.method
}
