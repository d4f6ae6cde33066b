//! CREATE TABLE. It defines the columns first, then primary and unique keys, then CHECK
//! constraints, then foreign keys.

pub(crate) mod columns;
pub(crate) mod composite_keys;
pub(crate) mod constraints;
mod exclusion;
pub(crate) mod foreign_keys;
pub(crate) mod like;
pub(crate) mod not_null;
pub(crate) mod retype;
pub(crate) mod rewrite;
pub(crate) mod typed;

use catalog::{Marks, OnCommit, Relation, RelationKind, TEMPORARY_SCHEMA};
use syntax::ast::{self, ConstraintKind, CreateTable, TableElement};
use types::{Oid, SqlResult, sqlstate};

use crate::context::DdlContext;
use crate::descriptors::new_relation;
use crate::errors::{error, unsupported};
use crate::inheritance::{self, merge};
use crate::partition::{self, bounds};
use crate::{RowWork, lookup, names, statistics, storage_parameters, table_ids};

/// The maximum number of columns in a table, including dropped ones.
pub(crate) const MAXIMUM_COLUMNS: usize = 1_600;

/// Adding a column warns once only this many numbers are left, and dropped columns hold as many.
const LOW_COLUMN_NUMBERS: usize = 200;

fn warn_of_dropped_columns(ddl: &mut DdlContext<'_>, table: &Relation) {
    let left = MAXIMUM_COLUMNS.saturating_sub(table.columns.len() + 1);
    if left < LOW_COLUMN_NUMBERS
        && table.columns.len() - table.live_columns().count() >= LOW_COLUMN_NUMBERS
    {
        let message = format!(
            "table \"{}\" can get only {left} more columns, because dropped columns count until it is recreated",
            table.name
        );
        ddl.effects_mut().warning(sqlstate::WARNING, message);
    }
}

pub(crate) fn too_many_columns() -> types::SqlError {
    error(sqlstate::TOO_MANY_COLUMNS, format!("tables can have at most {MAXIMUM_COLUMNS} columns"))
}

pub(crate) fn require_heap(method: Option<&str>) -> SqlResult<()> {
    method.filter(|name| *name != "heap").map_or(Ok(()), |method| {
        Err(error(sqlstate::UNDEFINED_OBJECT, format!("access method \"{method}\" does not exist")))
    })
}

pub(crate) fn create_table(ddl: &mut DdlContext<'_>, create: &CreateTable) -> SqlResult<()> {
    ddl.effects_mut().set_tag("CREATE TABLE");
    if create.tablespace.as_deref().is_some_and(|name| name != "pg_default") {
        return Err(unsupported("tablespaces are not supported"));
    }
    require_heap(create.access_method.as_deref())?;
    let schema = lookup::relation_creation_schema(ddl.scope(), &create.name, create.persistence)?;
    let on_commit = resolve_on_commit(create.on_commit, schema)?;
    let name = create.name.name();
    if create.if_not_exists && ddl.catalog().relation_name_taken(schema, name) {
        ddl.effects_mut().notice(
            sqlstate::DUPLICATE_TABLE,
            format!("relation \"{name}\" already exists, skipping"),
        );
        return Ok(());
    }
    names::require_free(ddl.catalog(), schema, name)?;
    let oid = ddl.allocate_oid_in(schema)?;
    let mut table = Relation {
        type_oid: ddl.allocate_oid_in(schema)?,
        array_type_oid: ddl.allocate_oid_in(schema)?,
        options: storage_parameters::validate(&create.options, false)?,
        on_commit,
        marks: persistence_marks(create.persistence),
        ..new_relation(oid, schema, name, ddl.role(), RelationKind::Table)
    };
    table_ids::assign_table_id(ddl.environment(), &mut table)?;
    let mut copied = like::PendingObjects::default();
    let parent = partition::resolve_parent(ddl.scope(), create)?;
    if let Some(parent) = &parent {
        require_same_persistence(parent, &table)?;
        partition::inherit_columns(parent, &mut table);
        crate::placement_option::inherit(parent, &mut table);
    }
    if let Some(name) = &create.of_type {
        (table.of_type, table.columns) = typed::resolve_table_type(ddl.scope(), name)?;
    }
    if parent.is_some() || create.of_type.is_some() {
        copied.constraints = partition::apply_elements(ddl.scope(), &mut table, &create.elements)?;
    } else {
        define_columns(ddl, &mut table, create, &mut copied)?;
    }
    for element in &create.elements {
        if let TableElement::Column(definition) = element {
            not_null::name_column_constraint(&mut table, definition);
        }
    }
    if let Some(by) = &create.partition_by {
        table.partitioning = Some(bounds::resolve_partitioning(ddl.scope(), &table, by)?);
    }
    if let (Some(parent), Some((_, bound))) = (&parent, &create.partition_of) {
        partition::link_partition(ddl, parent, &mut table, bound, true)?;
    }
    let like::PendingObjects { mut constraints, indexes, statistics, mut checks } = copied;
    for index in indexes {
        like::add_copied_index(ddl, &mut table, index)?;
    }
    let rank = |kind: &ConstraintKind| match kind {
        ConstraintKind::NotNull { .. } => 0,
        ConstraintKind::PrimaryKey(_) => 1,
        ConstraintKind::Unique { .. } => 2,
        ConstraintKind::ForeignKey(_) => 4,
        _ => 3,
    };
    constraints.sort_by_key(|constraint| rank(&constraint.kind));
    for constraint in &constraints::merge_equal_keys(constraints) {
        limits::check();
        constraints::add_constraint(ddl, &mut table, constraint, true)?;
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
        statistics::copy_statistics(ddl, &table, &one.statistics, &one.numbers, one.with_comment)?;
    }
    ddl.effects_mut().schedule(RowWork::FreshTable { table: table.table_id });
    ddl.put_relation(table);
    Ok(())
}

/// Adds the inherited columns to a new table, then the table's own columns. The constraints that
/// the statement lists are not created yet. They are collected in `copied`, and the caller creates
/// them later.
fn define_columns(
    ddl: &mut DdlContext<'_>,
    table: &mut Relation,
    create: &CreateTable,
    copied: &mut like::PendingObjects,
) -> SqlResult<()> {
    let conflicts = inheritance::inherit_from_parents(ddl, table, create)?;
    let mut added = Vec::new();
    for element in &create.elements {
        limits::check();
        match element {
            TableElement::Column(definition) => {
                let mut column = columns::define_column(ddl, table, definition)?;
                copied.constraints.append(&mut column.constraints);
                merge::add_local_column(ddl, table, &column)?;
                added.push(column);
            }
            TableElement::Constraint(constraint) => copied.constraints.push(constraint.clone()),
            TableElement::Like(like) => like::copy_columns(ddl, table, like, copied)?,
        }
    }
    added.iter().try_for_each(|column| columns::complete_column(ddl.scope(), table, column))?;
    merge::require_resolved_defaults(table, &conflicts, &added)
}

/// Fails unless a partition and its parent are both temporary or both permanent.
fn require_same_persistence(parent: &Relation, table: &Relation) -> SqlResult<()> {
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

pub(crate) fn persistence_marks(persistence: ast::Persistence) -> Marks {
    Marks { unlogged: persistence == ast::Persistence::Unlogged, ..Marks::default() }
}

/// Validates and converts the ON COMMIT clause.
pub(crate) fn resolve_on_commit(given: Option<ast::OnCommit>, schema: Oid) -> SqlResult<OnCommit> {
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
