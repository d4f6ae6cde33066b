//! Rejects ALTER TABLE actions that would make a table inconsistent with its parents or children.

use std::collections::BTreeSet;

use catalog::{Catalog, Relation};
use syntax::ast::{
    self, AlterColumnAction, AlterTableAction, ColumnDefinition, ColumnSelector, ConstraintKind,
};
use types::{Oid, SqlResult, sqlstate};

use crate::errors::{error, invalid_table, unsupported, wrong_type};
use crate::{lookup, partition};

const ADD_TO_CHILDREN: &str = "constraint must be added to child tables too";

fn only_not_allowed(what: &str) -> SqlResult<()> {
    let message = format!("cannot {what} from only the partitioned table when partitions exist");
    Err(error(sqlstate::INVALID_TABLE_DEFINITION, message).hint("Do not specify the ONLY keyword."))
}

fn require_addable(table: &Relation, column: &ColumnDefinition, only: bool) -> SqlResult<()> {
    let is_identity = |one: &ast::Constraint| matches!(one.kind, ConstraintKind::Identity { .. });
    if table.partition.is_some() {
        wrong_type("cannot add column to a partition")
    } else if table.column(&column.name).is_some() || !table.has_children() {
        Ok(())
    } else if only {
        invalid_table("column must be added to child tables too")
    } else if !table.is_partitioned() && column.constraints.iter().any(is_identity) {
        invalid_table("cannot recursively add identity column to table that has child tables")
    } else {
        Ok(())
    }
}

/// Fails if inheritance or partitioning forbids this ALTER TABLE action on the table that the
/// statement names. `only` is true if the statement says ONLY and the table has children.
pub(crate) fn require_alterable(
    catalog: &Catalog,
    table: &Relation,
    action: &AlterTableAction,
    only: bool,
) -> SqlResult<()> {
    let is_inherited = |name: &str| {
        let own = table.constraint(name);
        own.is_some_and(|own| !catalog.constraint_parents(table, own).is_empty())
    };
    let check = |name: &str| table.constraint(name).filter(|own| own.is_inheritable_check());
    match action {
        AlterTableAction::AddColumn { column, .. } => require_addable(table, column, only),
        AlterTableAction::DropColumn { name, .. } if table.column(name).is_some() => {
            require_own_column(catalog, table, name, "drop")?;
            if only && table.is_partitioned() { only_not_allowed("drop column") } else { Ok(()) }
        }
        AlterTableAction::AlterColumn { column: ColumnSelector::Name(column), action }
            if table.column(&column.name).is_some() =>
        {
            require_alterable_column(catalog, table, &column.name, action, only)
        }
        AlterTableAction::AddConstraint(constraint) if only => match &constraint.kind {
            ConstraintKind::Check(_) if !constraint.no_inherit => invalid_table(ADD_TO_CHILDREN),
            ConstraintKind::PrimaryKey(key) => {
                key.columns.iter().try_for_each(|name| require_not_null_below(catalog, table, name))
            }
            ConstraintKind::NotNull { column: Some(name) } => {
                require_not_null_below(catalog, table, name)
            }
            ConstraintKind::ForeignKey(key) if table.is_partitioned() => wrong_type(format!(
                "cannot use ONLY for foreign key on partitioned table \"{}\" referencing \
                 relation \"{}\"",
                table.name,
                key.table.name()
            )),
            _ => Ok(()),
        },
        AlterTableAction::DropConstraint { name, .. } if is_inherited(name) => invalid_table(
            format!("cannot drop inherited constraint \"{name}\" of relation \"{}\"", table.name),
        ),
        AlterTableAction::DropConstraint { name, .. }
            if only && table.is_partitioned() && check(name).is_some() =>
        {
            only_not_allowed("remove constraint")
        }
        AlterTableAction::AlterConstraint { name, .. } if is_inherited(name) => Err(error(
            sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE,
            format!("cannot alter constraint \"{name}\" on relation \"{}\"", table.name),
        )
        .hint("You may alter the constraint it derives from instead.")),
        AlterTableAction::ValidateConstraint(name)
            if only && check(name).is_some_and(|check| !check.validated) =>
        {
            invalid_table("constraint must be validated on child tables too")
        }
        AlterTableAction::Inherit { .. } if table.partition.is_some() => {
            wrong_type("cannot change inheritance of a partition")
        }
        _ => Ok(()),
    }
}

fn require_alterable_column(
    catalog: &Catalog,
    table: &Relation,
    name: &str,
    action: &AlterColumnAction,
    only: bool,
) -> SqlResult<()> {
    match action {
        AlterColumnAction::SetType { .. } => {
            require_own_column(catalog, table, name, "alter")?;
            if only {
                return invalid_table(format!(
                    "type of inherited column \"{name}\" must be changed in child tables too"
                ));
            }
            let parents = |child: &Relation| catalog.column_parents(child, name);
            find_table_with_outside_parent(catalog, table.oid, parents).map_or(Ok(()), |child| {
                invalid_table(format!(
                    "cannot alter inherited column \"{name}\" of relation \"{child}\""
                ))
            })
        }
        AlterColumnAction::SetNotNull if only => require_not_null_below(catalog, table, name),
        AlterColumnAction::DropNotNull if only && table.is_partitioned() => {
            only_not_allowed("remove constraint")
        }
        AlterColumnAction::DropNotNull => {
            let above = table.partition.as_ref().and_then(|of| catalog.relation(of.parent));
            match above.and_then(|parent| parent.column(name)).is_some_and(|of| of.not_null) {
                true => {
                    invalid_table(format!("column \"{name}\" is marked NOT NULL in parent table"))
                }
                false => Ok(()),
            }
        }
        AlterColumnAction::DropExpression { .. } if only => {
            Err(unsupported("ALTER TABLE / DROP EXPRESSION must be applied to child tables too"))
        }
        AlterColumnAction::DropExpression { .. }
            if !catalog.column_parents(table, name).is_empty() =>
        {
            invalid_table("cannot drop generation expression from inherited column")
        }
        _ => Ok(()),
    }
}

/// Fails if the column is inherited, or is in a partition key at any level.
fn require_own_column(
    catalog: &Catalog,
    table: &Relation,
    name: &str,
    verb: &str,
) -> SqlResult<()> {
    if !catalog.column_parents(table, name).is_empty() {
        return invalid_table(format!("cannot {verb} inherited column \"{name}\""));
    }
    for oid in catalog.with_descendants(table.oid) {
        let member = lookup::relation_by_oid(catalog, oid)?;
        if partition::key_column_names(catalog, &member)?.iter().any(|key| key == name) {
            return invalid_table(format!(
                "cannot {verb} column \"{name}\" because it is part of the partition key of \
                 relation \"{}\"",
                member.name
            ));
        }
    }
    Ok(())
}

fn require_not_null_below(catalog: &Catalog, table: &Relation, name: &str) -> SqlResult<()> {
    for partition in table.partitions.iter().filter_map(|oid| catalog.relation(*oid)) {
        if partition.column(name).is_some_and(|column| !column.not_null) {
            return Err(error(sqlstate::INVALID_TABLE_DEFINITION, ADD_TO_CHILDREN)
                .detail(format!(
                    "Column \"{name}\" of relation \"{}\" is not already NOT NULL.",
                    partition.name
                ))
                .hint("Do not specify the ONLY keyword."));
        }
    }
    Ok(())
}

/// Searches `root` and its descendants for a table that has a parent outside that set of tables,
/// and returns the table's name. `parents` returns the parents to consider for a table.
fn find_table_with_outside_parent(
    catalog: &Catalog,
    root: Oid,
    parents: impl Fn(&Relation) -> Vec<Oid>,
) -> Option<String> {
    let members: BTreeSet<Oid> = catalog.with_descendants(root).into_iter().collect();
    let mut tables = members.iter().filter_map(|oid| catalog.relation(*oid));
    let found = tables.find(|table| parents(table).iter().any(|oid| !members.contains(oid)));
    found.map(|table| table.name.clone())
}

/// Returns the table and its descendants, because an inherited column or check constraint must be
/// renamed in all of them together. `parents` returns the tables from which a given table inherits
/// that column or constraint.
pub(crate) fn tables_to_rename(
    catalog: &Catalog,
    table: &Relation,
    what: &str,
    only: bool,
    parents: impl Fn(&Relation) -> Vec<Oid>,
) -> SqlResult<Vec<Oid>> {
    if only && table.has_children() {
        return invalid_table(format!("inherited {what} must be renamed in child tables too"));
    }
    if find_table_with_outside_parent(catalog, table.oid, parents).is_some() {
        return invalid_table(format!("cannot rename inherited {what}"));
    }
    Ok(catalog.with_descendants(table.oid))
}
