//! CREATE TABLE: columns, then keys, then checks, then foreign keys.

pub(crate) mod columns;
pub(crate) mod constraints;
mod exclusion;
mod foreign_keys;
mod like;
mod retype;
pub(crate) mod typed;

use catalog::{Marks, OnCommit, Relation, RelationKind, TEMPORARY_SCHEMA};
use syntax::ast::{self, ConstraintKind, CreateTable, TableElement};
use types::{Oid, SqlResult, sqlstate};

pub(crate) use columns::NewColumn;

use crate::Work;
use crate::run::{Run, error, unsupported};
use crate::sequence::new_relation;
use crate::storage_parameters;

/// The most columns of a table, dropped ones included.
pub(crate) const MAXIMUM_COLUMNS: usize = 1_600;

pub(crate) fn too_many_columns() -> types::SqlError {
    error(sqlstate::TOO_MANY_COLUMNS, format!("tables can have at most {MAXIMUM_COLUMNS} columns"))
}

pub(crate) fn require_heap(method: Option<&str>) -> SqlResult<()> {
    method.filter(|name| *name != "heap").map_or(Ok(()), |method| {
        Err(error(sqlstate::UNDEFINED_OBJECT, format!("access method \"{method}\" does not exist")))
    })
}

impl Run<'_> {
    pub fn create_table(&mut self, create: &CreateTable) -> SqlResult<()> {
        self.tag("CREATE TABLE");
        if create.tablespace.as_deref().is_some_and(|name| name != "pg_default") {
            return Err(unsupported("tablespaces are not supported"));
        }
        require_heap(create.access_method.as_deref())?;
        let schema = self.relation_schema(&create.name, create.persistence)?;
        let on_commit = on_commit(create.on_commit, schema)?;
        let name = create.name.name();
        if create.if_not_exists && self.catalog.relation_name_taken(schema, name) {
            self.notice(
                sqlstate::DUPLICATE_TABLE,
                format!("relation \"{name}\" already exists, skipping"),
            );
            return Ok(());
        }
        self.require_free(schema, name)?;
        let oid = self.allocate()?;
        let mut table = Relation {
            type_oid: self.allocate()?,
            array_type_oid: self.allocate()?,
            options: storage_parameters::checked(&create.options, false)?,
            on_commit,
            marks: marks(create.persistence),
            ..new_relation(oid, schema, name, self.role(), RelationKind::Table)
        };
        self.place_rows(&mut table)?;
        let mut copied = like::Copied::default();
        let parent = self.partition_parent(create)?;
        if let Some(parent) = &parent {
            require_same_life(parent, &table)?;
            self.inherit_columns(parent, &mut table);
        }
        if let Some(name) = &create.of_type {
            (table.of_type, table.columns) = self.table_type(name)?;
        }
        if parent.is_some() || create.of_type.is_some() {
            copied.constraints = self.partition_elements(&mut table, &create.elements)?;
        } else {
            self.define_columns(&mut table, create, &mut copied)?;
        }
        if let Some(by) = &create.partition_by {
            table.partitioning = Some(self.partitioning(&table, by)?);
        }
        if let (Some(parent), Some((_, bound))) = (&parent, &create.partition_of) {
            self.become_partition(parent, &mut table, bound, true)?;
        }
        let like::Copied { mut constraints, indexes, statistics, mut checks } = copied;
        for index in indexes {
            self.add_copied_index(&mut table, index)?;
        }
        let rank = |kind: &ConstraintKind| match kind {
            ConstraintKind::NotNull { .. } => 0,
            ConstraintKind::PrimaryKey(_) => 1,
            ConstraintKind::Unique { .. } => 2,
            ConstraintKind::ForeignKey(_) => 4,
            _ => 3,
        };
        constraints.sort_by_key(|constraint| rank(&constraint.kind));
        for constraint in &constraints {
            self.add_constraint(&mut table, constraint, true)?;
        }
        for constraint in &mut table.constraints {
            if let Some((condition, comment)) = checks.remove(&constraint.name)
                && let catalog::ConstraintKind::Check { sql, .. } = &mut constraint.kind
            {
                *sql = condition;
                constraint.comment = comment.or(constraint.comment.take());
            }
        }
        for one in statistics {
            self.copy_statistics(&table, &one.statistics, &one.numbers, one.with_comment)?;
        }
        self.work(Work::FreshTable { table: table.table_id });
        self.put_relation(table);
        Ok(())
    }

    /// Inherited columns, then the table's own. Constraints are left in `copied`.
    fn define_columns(
        &mut self,
        table: &mut Relation,
        create: &CreateTable,
        copied: &mut like::Copied,
    ) -> SqlResult<()> {
        let conflicts = self.inherit(table, create)?;
        let mut added = Vec::new();
        for element in &create.elements {
            match element {
                TableElement::Column(definition) => {
                    let mut column = self.column_definition(table, definition)?;
                    copied.constraints.append(&mut column.constraints);
                    self.place_column(table, &column)?;
                    added.push(column);
                }
                TableElement::Constraint(constraint) => copied.constraints.push(constraint.clone()),
                TableElement::Like(like) => self.copy_columns(table, like, copied)?,
            }
        }
        added.iter().try_for_each(|column| self.complete_column(table, column))?;
        crate::inheritance::require_resolved_defaults(table, &conflicts, &added)
    }
}

/// A partition is temporary if its table is.
fn require_same_life(parent: &Relation, table: &Relation) -> SqlResult<()> {
    let (kind, of) = match (table.is_temporary(), parent.is_temporary()) {
        (true, false) => ("temporary", "permanent"),
        (false, true) => ("permanent", "temporary"),
        _ => return Ok(()),
    };
    let message = format!(
        "cannot create a {kind} relation as partition of {of} relation \"{}\"",
        parent.name
    );
    Err(error(sqlstate::WRONG_OBJECT_TYPE, message))
}

pub(crate) fn marks(persistence: ast::Persistence) -> Marks {
    Marks { unlogged: persistence == ast::Persistence::Unlogged, ..Marks::default() }
}

/// What COMMIT will do to a new table's rows.
pub(crate) fn on_commit(given: Option<ast::OnCommit>, schema: Oid) -> SqlResult<OnCommit> {
    if given.is_some() && schema != TEMPORARY_SCHEMA {
        return Err(error(
            sqlstate::INVALID_TABLE_DEFINITION,
            "ON COMMIT can only be used on temporary tables",
        ));
    }
    Ok(match given {
        None | Some(ast::OnCommit::PreserveRows) => OnCommit::PreserveRows,
        Some(ast::OnCommit::DeleteRows) => OnCommit::DeleteRows,
        Some(ast::OnCommit::Drop) => OnCommit::Drop,
    })
}
