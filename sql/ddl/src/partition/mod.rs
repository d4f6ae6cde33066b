//! Partitions: made, attached and detached, with what their table gives them: columns, constraints, indexes, triggers.

mod attach;
mod bounds;
mod indexes;

use std::collections::BTreeMap;

use catalog::partitions::Partition;
use catalog::{AttributeNumber, Column, Constraint, ConstraintKind, Generated, IndexKey, Relation};
use syntax::ast::{self, CreateTable, PartitionBound, TableElement};
use types::{Oid, SqlResult, sqlstate};

use crate::Work;
use crate::run::{Run, error, unsupported};

/// The planner follows a hierarchy no deeper.
const MAXIMUM_LEVELS: usize = 32;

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

pub(crate) fn numbers(parent: &Relation, partition: &Relation) -> Numbers {
    let shared = parent
        .live_columns()
        .filter_map(|column| Some((column.number, partition.column(&column.name)?.number)));
    shared.collect()
}

pub(crate) fn renumbered(columns: &[AttributeNumber], numbers: &Numbers) -> Vec<AttributeNumber> {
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

    /// What the list after `PARTITION OF parent` or `OF type` says: options of the given columns, and more constraints.
    pub fn partition_elements(
        &mut self,
        table: &mut Relation,
        elements: &[TableElement],
    ) -> SqlResult<Vec<ast::Constraint>> {
        let (mut constraints, mut seen) = (Vec::new(), std::collections::BTreeSet::new());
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
            if !seen.insert(place) {
                let message = format!("column \"{}\" specified more than once", column.name);
                return Err(error(sqlstate::DUPLICATE_COLUMN, message));
            }
            for constraint in &column.constraints {
                let names = vec![column.name.clone()];
                let kind = match &constraint.kind {
                    ast::ConstraintKind::Default(expr) => {
                        let of = table.columns[place].clone();
                        self.require_overridable(&of, Generated::No)?;
                        table.columns[place].default = self.default_text(&of, expr)?.0;
                        continue;
                    }
                    ast::ConstraintKind::Generated { expr, stored: true } if table.of_type == 0 => {
                        let of = table.columns[place].clone();
                        self.require_overridable(&of, Generated::Stored)?;
                        table.columns[place].default =
                            Some(self.generation_text(table, &of, expr)?);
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
        let depth = |oid: Oid| self.catalog.with_ancestors(oid).len();
        let height = self.catalog.with_descendants(table.oid).into_iter().map(depth).max();
        if depth(parent.oid) + height.unwrap_or(1) > MAXIMUM_LEVELS {
            let message = format!("a partition hierarchy can have at most {MAXIMUM_LEVELS} levels");
            return Err(error(sqlstate::PROGRAM_LIMIT_EXCEEDED, message));
        }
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
        self.inherit_objects(parent, table, reason)?;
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

    /// Gives a partition the constraints, indexes and row triggers of `parent`.
    pub fn inherit_objects(
        &mut self,
        parent: &Relation,
        table: &mut Relation,
        reason: Reason,
    ) -> SqlResult<()> {
        for constraint in &parent.constraints {
            match (&constraint.kind, table.constraint(&constraint.name).map(|own| own.oid)) {
                (ConstraintKind::Check { .. }, Some(own)) if reason == Reason::Attached => {
                    note(table, own, constraint.oid);
                }
                (ConstraintKind::Check { .. }, _) => {
                    let validated = constraint.validated || reason == Reason::New;
                    self.inherit_check(
                        parent,
                        table,
                        &Constraint { validated, ..constraint.clone() },
                    )?;
                }
                (ConstraintKind::ForeignKey(key), _) => {
                    let numbers = numbers(parent, table);
                    let key = catalog::ForeignKey {
                        columns: renumbered(&key.columns, &numbers),
                        delete_set_columns: renumbered(&key.delete_set_columns, &numbers),
                        ..key.clone()
                    };
                    let own = self.inherit_foreign_key(table, constraint, key, reason)?;
                    note(table, own, constraint.oid);
                }
                // These come with their indexes.
                (
                    ConstraintKind::PrimaryKey { .. }
                    | ConstraintKind::Unique { .. }
                    | ConstraintKind::Exclude(_),
                    _,
                ) => {}
            }
        }
        for index in &parent.indexes {
            self.inherit_index(parent, table, index, reason)?;
        }
        parent.triggers.iter().try_for_each(|trigger| self.inherit_trigger(parent, table, trigger))
    }

    /// An equal foreign key that the partition already has under any name, or a new one.
    fn inherit_foreign_key(
        &mut self,
        table: &mut Relation,
        constraint: &Constraint,
        key: catalog::ForeignKey,
        reason: Reason,
    ) -> SqlResult<Oid> {
        let referenced = self.known_relation(key.parent)?;
        let columns = key.columns.iter().filter_map(|number| table.column_by_number(*number));
        let columns: Vec<String> = columns.map(|column| column.name.clone()).collect();
        let kind = ConstraintKind::ForeignKey(key);
        let timing = |of: &Constraint| (of.deferrable, of.initially_deferred);
        let existing = table.constraints.iter().find(|own| {
            own.kind == kind
                && timing(own) == timing(constraint)
                && (own.validated || !constraint.validated)
                && table.is_local_constraint(own.oid)
        });
        if let Some(own) = existing {
            return Ok(own.oid);
        }
        let name = match table.constraint(&constraint.name) {
            Some(_) => self.choose_constraint_name(table, &crate::names::joined(&columns), "fkey"),
            None => constraint.name.clone(),
        };
        let oid = self.allocate()?;
        table.constraints.push(Constraint { oid, name, kind, comment: None, ..constraint.clone() });
        let is_self = referenced.oid == table.oid;
        self.note_reference(table, &referenced, is_self, reason != Reason::New)?;
        // A key added to the whole table is validated there.
        if reason == Reason::Attached && constraint.validated {
            self.work(Work::ValidateForeignKey { table: table.oid, constraint: oid });
        }
        Ok(oid)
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
}

/// The partition's object was made for the parent's.
fn note(table: &mut Relation, own: Oid, of_parent: Oid) {
    if let Some(partition) = &mut table.partition {
        partition.inherited.push((own, of_parent));
    }
}
