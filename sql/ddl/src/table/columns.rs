//! Column definitions: types, defaults, generation, serial and identity.

use catalog::{Column, Generated, Relation};
use syntax::ast::{ColumnDefinition, Constraint, ConstraintKind, Expr, SequenceOption};
use types::{Oid, SqlResult, SqlType, oid, sqlstate};

use crate::context::{DdlContext, Scope};
use crate::descriptors::{is_identity, new_column};
use crate::errors::{error, unsupported};
use crate::inheritance::merge;
use crate::stored::expressions;
use crate::table::constraints;
use crate::{collation, column_options, display, sequence, type_names};

/// A column definition, with the parts that can be bound only once all columns are known.
pub(crate) struct NewColumn {
    pub column: Column,
    pub default: Option<Expr>,
    pub generated: Option<Expr>,
    /// The column's constraints, rewritten as table constraints.
    pub constraints: Vec<Constraint>,
}

/// The names of PostgreSQL's system columns.
pub(crate) const SYSTEM_COLUMNS: &[&str] = &["tableoid", "ctid", "xmin", "xmax", "cmin", "cmax"];

/// If the column has a serial type, returns the underlying integer type.
fn serial_type(definition: &ColumnDefinition) -> Option<(Oid, &'static str)> {
    let name = definition.type_name.as_ref()?;
    let [only] = name.names.as_slice() else {
        return None;
    };
    match only.as_str() {
        _ if name.percent_type => None,
        "smallserial" | "serial2" => Some((oid::INT2, "int2")),
        "serial" | "serial4" => Some((oid::INT4, "int4")),
        "bigserial" | "serial8" => Some((oid::INT8, "int8")),
        _ => None,
    }
}

/// Builds the table's next column, and creates its sequence if it needs one. [`complete_column`]
/// binds its default later.
pub(crate) fn define_column(
    ddl: &mut DdlContext<'_>,
    table: &Relation,
    definition: &ColumnDefinition,
) -> SqlResult<NewColumn> {
    let name = &definition.name;
    if SYSTEM_COLUMNS.contains(&name.as_str()) {
        return Err(error(
            sqlstate::DUPLICATE_COLUMN,
            format!("column name \"{name}\" conflicts with a system column name"),
        ));
    }
    let number = merge::column_number(table, name)?;
    super::warn_of_dropped_columns(ddl, table);
    let serial = serial_type(definition);
    let mut type_name = definition
        .type_name
        .clone()
        .ok_or_else(|| error(sqlstate::SYNTAX_ERROR, format!("column \"{name}\" has no type")))?;
    let ty = match serial {
        Some(_) if !type_name.array_bounds.is_empty() => {
            return Err(unsupported("array of serial is not implemented").at(type_name.location));
        }
        Some((ty, _)) => SqlType::new(ty),
        None => type_names::resolve_column_type(ddl.scope(), &mut type_name, name)?,
    };
    let mut column = new_column(number, name, ty);
    column.collation =
        collation::resolve_for_type(ddl.scope(), definition.collation.as_ref(), ty.oid)?;
    if let Some(storage) = &definition.storage {
        column.storage = storage_letter(storage)?;
    }
    column_options::set(&mut column, &definition.options)?;
    let mut new = NewColumn { column, default: None, generated: None, constraints: Vec::new() };
    let mut declared_null = None;
    for constraint in &definition.constraints {
        apply_column_constraint(ddl, table, &mut new, constraint, &mut declared_null)?;
    }
    if new.column.not_null {
        constraints::require_stored(&new.column, "not-null constraints")?;
    }
    if let Some((ty, _)) = serial {
        if new.default.is_some() || new.column.generated != Generated::No {
            return Err(repeated_clause_error(table, name, "default values"));
        }
        let sequence = sequence::create_column_sequence(ddl, table, name, number, ty, &[])?;
        let text = display::qualified_name(ddl.catalog(), sequence.schema, &sequence.name);
        new.column.default = Some(nextval_call(&text));
        new.column.owned_sequence = Some(sequence.oid);
        new.column.not_null = true;
        if declared_null == Some(true) {
            return Err(conflicting_null(table, name));
        }
    }
    Ok(new)
}

fn repeated_clause_error(table: &Relation, column: &str, what: &str) -> types::SqlError {
    error(
        sqlstate::SYNTAX_ERROR,
        format!("multiple {what} specified for column \"{column}\" of table \"{}\"", table.name),
    )
}

fn apply_column_constraint(
    ddl: &mut DdlContext<'_>,
    table: &Relation,
    new: &mut NewColumn,
    constraint: &Constraint,
    declared_null: &mut Option<bool>,
) -> SqlResult<()> {
    let name = new.column.name.clone();
    let both = |what: &str| {
        Err(error(
            sqlstate::SYNTAX_ERROR,
            format!("both {what} specified for column \"{name}\" of table \"{}\"", table.name),
        )
        .at(constraint.location))
    };
    let is_identity = is_identity(&new.column);
    match &constraint.kind {
        ConstraintKind::Null => {
            if new.column.not_null {
                return Err(conflicting_null(table, &name).at(constraint.location));
            }
            *declared_null = Some(true);
        }
        ConstraintKind::NotNull { .. } => {
            if *declared_null == Some(true) {
                return Err(conflicting_null(table, &name).at(constraint.location));
            }
            new.column.not_null = true;
        }
        ConstraintKind::Default(expr) => {
            if new.default.is_some() {
                return Err(
                    repeated_clause_error(table, &name, "default values").at(constraint.location)
                );
            }
            if is_identity {
                return both("default and identity");
            }
            if new.generated.is_some() {
                return both("default and generation expression");
            }
            new.default = Some(expr.clone());
        }
        ConstraintKind::Generated { expr, stored } => {
            if new.generated.is_some() {
                return Err(repeated_clause_error(table, &name, "generation clauses")
                    .at(constraint.location));
            }
            if new.default.is_some() {
                return both("default and generation expression");
            }
            if is_identity {
                return both("identity and generation expression");
            }
            new.column.generated = if *stored { Generated::Stored } else { Generated::Virtual };
            new.generated = Some(expr.clone());
        }
        ConstraintKind::Identity { always, options } => {
            if is_identity {
                return Err(repeated_clause_error(table, &name, "identity specifications")
                    .at(constraint.location));
            }
            if new.default.is_some() {
                return both("default and identity");
            }
            if new.generated.is_some() {
                return both("identity and generation expression");
            }
            if *declared_null == Some(true) {
                return Err(conflicting_null(table, &name).at(constraint.location));
            }
            make_identity(ddl, table, &mut new.column, *always, options)?;
        }
        ConstraintKind::Check(_) | ConstraintKind::Exclude(_) => {
            new.constraints.push(constraint.clone());
        }
        ConstraintKind::PrimaryKey(key) => {
            let mut key = key.clone();
            key.columns = vec![name];
            let kind = ConstraintKind::PrimaryKey(key);
            new.constraints.push(Constraint { kind, ..constraint.clone() });
        }
        ConstraintKind::Unique { nulls_not_distinct, key } => {
            let mut key = key.clone();
            key.columns = vec![name];
            let kind = ConstraintKind::Unique { nulls_not_distinct: *nulls_not_distinct, key };
            new.constraints.push(Constraint { kind, ..constraint.clone() });
        }
        ConstraintKind::ForeignKey(key) => {
            let mut key = key.clone();
            key.columns = vec![name];
            let kind = ConstraintKind::ForeignKey(key);
            new.constraints.push(Constraint { kind, ..constraint.clone() });
        }
    }
    Ok(())
}

/// Makes the column an identity column, and creates its sequence.
pub(crate) fn make_identity(
    ddl: &mut DdlContext<'_>,
    table: &Relation,
    column: &mut Column,
    always: bool,
    options: &[SequenceOption],
) -> SqlResult<()> {
    require_identity_type(column.type_oid)?;
    let name = column.name.clone();
    let sequence = sequence::create_column_sequence(
        ddl,
        table,
        &name,
        column.number,
        column.type_oid,
        options,
    )?;
    column.generated =
        if always { Generated::IdentityAlways } else { Generated::IdentityByDefault };
    column.owned_sequence = Some(sequence.oid);
    column.not_null = true;
    Ok(())
}

/// Binds the default or generation expression, once the table has all its columns.
pub(crate) fn complete_column(
    scope: &Scope<'_>,
    table: &mut Relation,
    new: &NewColumn,
) -> SqlResult<()> {
    let number = new.column.number;
    let text = if let Some(expr) = &new.default {
        expressions::bind_default(scope, &new.column, expr)?.0
    } else if let Some(expr) = &new.generated {
        Some(expressions::bind_generation(scope, table, &new.column, expr)?)
    } else {
        return Ok(());
    };
    if let Some(column) = table.columns.iter_mut().find(|column| column.number == number) {
        column.default = text;
    }
    Ok(())
}

pub(crate) fn require_identity_type(type_oid: Oid) -> SqlResult<()> {
    if matches!(type_oid, oid::INT2 | oid::INT4 | oid::INT8) {
        return Ok(());
    }
    let message = "identity column type must be smallint, integer, or bigint";
    Err(error(sqlstate::INVALID_PARAMETER_VALUE, message))
}

pub(crate) fn reject_system_column(name: &str, verb: &str) -> SqlResult<()> {
    match SYSTEM_COLUMNS.contains(&name) {
        true => Err(unsupported(format!("cannot {verb} system column \"{name}\""))),
        false => Ok(()),
    }
}

pub(crate) fn nextval_call(sequence: &str) -> String {
    format!("nextval({}::regclass)", catalog::quote_literal(sequence))
}

fn conflicting_null(table: &Relation, column: &str) -> types::SqlError {
    error(
        sqlstate::SYNTAX_ERROR,
        format!(
            "conflicting NULL/NOT NULL declarations for column \"{column}\" of table \"{}\"",
            table.name
        ),
    )
}

/// Converts a STORAGE keyword to its letter in `pg_attribute.attstorage`; `None` for DEFAULT.
pub(crate) fn storage_letter(storage: &str) -> SqlResult<Option<char>> {
    match storage.to_lowercase().as_str() {
        "plain" => Ok(Some('p')),
        "external" => Ok(Some('e')),
        "extended" => Ok(Some('x')),
        "main" => Ok(Some('m')),
        "default" => Ok(None),
        _ => Err(error(
            sqlstate::INVALID_PARAMETER_VALUE,
            format!("invalid storage type \"{storage}\""),
        )),
    }
}
