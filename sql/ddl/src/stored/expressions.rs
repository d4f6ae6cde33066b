//! The rules for each kind of stored expression: defaults, generated columns, checks, keys and
//! conditions.

use std::sync::Arc;

use catalog::bound::tree::{Node, Value};
use catalog::bound::{Owner, Reference, Tree, Usage};
use catalog::{AttributeNumber, Column, ConstraintKind, IndexKey, Relation};
use functions::type_catalog::{base_type, category};
use planner::bind::stored::BoundDefinition;
use syntax::ast::Expr;
use types::{Datum, SqlError, SqlResult, SqlType, oid, sqlstate};

use crate::context::Scope;
use crate::errors::{error, unsupported, without_position};
use crate::stored::{self, immutability};
use crate::{display, walk};

fn invalid(message: impl Into<String>) -> SqlError {
    error(sqlstate::INVALID_OBJECT_DEFINITION, message)
}

fn is_null(tree: &Tree) -> bool {
    matches!(tree.expression(), Some(Node::Constant { value: Value::Null, .. }))
}

/// Fails if the expression cannot be assigned to its target type. `message` builds the error text
/// from the name of the expression's type.
fn require_assignable(
    scope: &Scope<'_>,
    bound: &BoundDefinition,
    message: impl Fn(String) -> String,
) -> SqlResult<()> {
    if bound.properties.is_unassignable {
        return Err(error(
            sqlstate::DATATYPE_MISMATCH,
            message(display::type_name(scope, bound.ty().oid)),
        )
        .hint("You will need to rewrite or cast the expression."));
    }
    Ok(())
}

fn require_column_type(
    scope: &Scope<'_>,
    bound: &BoundDefinition,
    column: &Column,
) -> SqlResult<()> {
    require_assignable(scope, bound, |given| {
        let (name, wanted) = (&column.name, display::type_name(scope, column.type_oid));
        format!("column \"{name}\" is of type {wanted} but default expression is of type {given}")
    })
}

/// Binds a default. Returns its stored text (`None` for a plain NULL), and whether it is volatile.
pub(crate) fn bind_default(
    scope: &Scope<'_>,
    column: &Column,
    expr: &Expr,
) -> SqlResult<(Option<String>, bool)> {
    let ty = SqlType::with_modifier(column.type_oid, column.modifier);
    let (text, bound) =
        stored::bind(scope, Owner::None, Usage::Default(ty), expr).map_err(|failure| {
            let is_missing = [sqlstate::UNDEFINED_COLUMN, sqlstate::UNDEFINED_TABLE]
                .contains(&failure.sqlstate());
            match failure.fields().location {
                Some(location) if is_missing && !walk::columns_of(expr).is_empty() => {
                    unsupported("cannot use column reference in DEFAULT expression").at(location)
                }
                _ => failure,
            }
        })?;
    require_column_type(scope, &bound, column)?;
    // As in PostgreSQL, DEFAULT NULL is stored only if the NULL needs a coercion, to a domain or a
    // type modifier. On a column of a domain type, the stored NULL overrides the domain's default.
    let is_coerced = ty.modifier >= 0 || base_type(scope.catalog(), ty.oid) != ty.oid;
    Ok(((is_coerced || !is_null(&bound.tree)).then_some(text), bound.is_volatile()))
}

/// The single value that all existing rows get from a new column's default. Returns `None` if the
/// default must be computed or checked for each row.
pub(crate) fn constant_default(
    scope: &Scope<'_>,
    table: &Relation,
    text: &str,
    ty: SqlType,
) -> SqlResult<Option<Datum>> {
    let is_enum =
        category(scope.catalog(), ty.oid) == 'E' && base_type(scope.catalog(), ty.oid) == ty.oid;
    let bound = stored::analyze(scope, Owner::Relation(table), Usage::Generated(ty), text)?;
    if ty.oid >= oid::FIRST_USER_OID && !is_enum
        || bound.is_volatile()
        || bound.properties.functions.iter().any(|one| {
            one.oid >= oid::FIRST_USER_OID && one.volatility != functions::Volatility::Immutable
        })
        || bound.tree.references.iter().any(|one| {
            *one != Reference::Type(ty.oid)
                && !matches!(
                    one,
                    Reference::Object(_) | Reference::Routine(_) | Reference::InheritedCollations
                )
        })
    {
        return Ok(None);
    }
    match planner::bind_expression_for_relation(
        &Arc::new(table.clone()),
        text,
        Some(ty),
        scope.environment(),
    )? {
        planner::expression::Expr::Constant { value, .. } => Ok(Some(value)),
        stable => scope.environment().evaluate(&stable),
    }
}

pub(crate) fn bind_argument_default(
    scope: &Scope<'_>,
    expr: &Expr,
    ty: SqlType,
) -> SqlResult<String> {
    let (text, bound) =
        stored::bind(scope, Owner::None, Usage::Default(SqlType::new(ty.oid)), expr)?;
    require_assignable(scope, &bound, |given| {
        format!(
            "argument of DEFAULT must be type {}, not type {given}",
            display::type_name(scope, ty.oid)
        )
    })?;
    Ok(text)
}

pub(crate) fn bind_generation(
    scope: &Scope<'_>,
    table: &Relation,
    column: &Column,
    expr: &Expr,
) -> SqlResult<String> {
    let ty = SqlType::with_modifier(column.type_oid, column.modifier);
    let (text, bound) = stored::bind(scope, Owner::Relation(table), Usage::Generated(ty), expr)?;
    if bound.tree.references.contains(&Reference::WholeRow) {
        return Err(invalid("cannot use whole-row variable in column generation expression")
            .detail("This would cause the generated column to depend on its own value."));
    }
    let mut used = bound.tree.own_columns().filter_map(|name| table.column(name));
    if let Some(used) = used.find(|used| used.is_generated() || used.number == column.number) {
        let name = &used.name;
        return Err(invalid(format!(
            "cannot use generated column \"{name}\" in column generation expression"
        ))
        .detail("A generated column cannot reference another generated column."));
    }
    if !immutability::is_immutable(scope, &bound) {
        return Err(invalid("generation expression is not immutable"));
    }
    require_column_type(scope, &bound, column)?;
    Ok(text)
}

/// A check constraint's condition, and the columns that it reads.
pub(crate) fn bind_check(
    scope: &Scope<'_>,
    table: &Relation,
    expr: &Expr,
) -> SqlResult<(String, Vec<AttributeNumber>)> {
    let (text, bound) = stored::bind(scope, Owner::Relation(table), Usage::Check, expr)?;
    let columns = bound.tree.own_columns().filter_map(|name| table.column(name));
    Ok((text, columns.map(|column| column.number).collect()))
}

/// Binds an index or partition key expression. Fails unless it is immutable.
pub(crate) fn bind_key(
    scope: &Scope<'_>,
    table: &Relation,
    usage: Usage,
    expr: &Expr,
) -> SqlResult<(IndexKey, BoundDefinition)> {
    let (sql, bound) = stored::bind(scope, Owner::Relation(table), usage, expr)?;
    if !immutability::is_immutable(scope, &bound) {
        let what = if usage == Usage::PartitionKey { "partition key" } else { "index" };
        return Err(invalid(format!("functions in {what} expression must be marked IMMUTABLE")));
    }
    let ty = catalog::bound::tree::Type::from(bound.ty());
    Ok((IndexKey::Expression { sql, type_oid: ty.oid, modifier: ty.modifier }, bound))
}

pub(crate) fn bind_index_predicate(
    scope: &Scope<'_>,
    table: &Relation,
    predicate: &Expr,
) -> SqlResult<String> {
    let (text, bound) =
        stored::bind(scope, Owner::Relation(table), Usage::IndexPredicate, predicate)?;
    if !immutability::is_immutable(scope, &bound) {
        return Err(invalid("functions in index predicate must be marked IMMUTABLE"));
    }
    Ok(text)
}

pub(crate) fn bind_trigger_condition(
    scope: &Scope<'_>,
    table: &Relation,
    when: &Expr,
    is_before: bool,
) -> SqlResult<String> {
    let (text, bound) = stored::bind(scope, Owner::Relation(table), Usage::Trigger, when)?;
    for name in bound.properties.new_columns.iter().filter(|_| is_before) {
        let what = match name.as_ref().map(|name| table.column(name)) {
            Some(None) => {
                return Err(unsupported(
                    "BEFORE trigger's WHEN condition cannot reference NEW system columns",
                ));
            }
            Some(Some(column)) if column.is_generated() => {
                format!("Column \"{}\" is a generated column.", column.name)
            }
            None if table.live_columns().any(Column::is_generated) => {
                "A whole-row reference is used and the table contains generated columns.".to_owned()
            }
            Some(Some(_)) | None => continue,
        };
        return Err(invalid(
            "BEFORE trigger's WHEN condition cannot reference NEW generated columns",
        )
        .detail(what));
    }
    Ok(text)
}

/// Binds the USING clause of ALTER COLUMN TYPE, and returns its stored text.
pub(crate) fn bind_transform(
    scope: &Scope<'_>,
    table: &Relation,
    column: &Column,
    ty: SqlType,
    expr: &Expr,
) -> SqlResult<String> {
    if column.is_generated() {
        let message = "cannot specify USING when altering type of generated column";
        return Err(error(sqlstate::INVALID_COLUMN_DEFINITION, message)
            .detail(format!("Column \"{}\" is a generated column.", column.name)));
    }
    let (text, bound) = stored::bind(scope, Owner::Relation(table), Usage::Transform(ty), expr)?;
    let assignable = require_assignable(scope, &bound, |_| {
        let (name, wanted) = (&column.name, display::type_name(scope, ty.oid));
        format!(
            "result of USING clause for column \"{name}\" cannot be cast automatically to type {wanted}"
        )
    });
    assignable.map_err(|failure| failure.hint("You might need to add an explicit cast."))?;
    Ok(text)
}

/// Fails if the column's default or generation expression cannot be assigned to the new type `ty`.
pub(crate) fn require_default_fits(
    scope: &Scope<'_>,
    table: &Relation,
    column: &Column,
    ty: SqlType,
) -> SqlResult<()> {
    let Some(text) = &column.default else { return Ok(()) };
    if stored::analyze(scope, Owner::Relation(table), Usage::Generated(ty), text)?
        .properties
        .is_unassignable
    {
        let what = if column.is_generated() { "generation expression" } else { "default" };
        let (name, wanted) = (&column.name, display::type_name(scope, ty.oid));
        let message =
            format!("{what} for column \"{name}\" cannot be cast automatically to type {wanted}");
        return Err(error(sqlstate::DATATYPE_MISMATCH, message));
    }
    Ok(())
}

/// Binds again the CHECK constraints and index expressions that read `column`, after its type has
/// changed.
pub(crate) fn rebind_expressions(
    scope: &Scope<'_>,
    table: &mut Relation,
    column: &str,
) -> SqlResult<()> {
    let row = table.clone();
    let reopened = |text: &str| -> SqlResult<Option<Expr>> {
        let reads = stored::decode_or_bind(scope, &row, Usage::Expression, text)?
            .own_columns()
            .any(|name| name == column);
        reads.then(|| stored::to_syntax(scope.catalog(), &row, text)).transpose()
    };
    // The index may keep its entries.
    let keep_meaning = |old: &str, new: &mut String| {
        catalog::bound::set_inherits_collations(new, catalog::bound::inherits_collations(old));
    };
    let rebound = scope.with_stored_text(|| {
        for index in &mut table.indexes {
            for part in &mut index.columns {
                if let IndexKey::Expression { sql, .. } = &part.key
                    && let Some(expr) = reopened(sql)?
                {
                    let (mut key, bound) = bind_key(scope, &row, Usage::IndexKey, &expr)?;
                    if let IndexKey::Expression { sql: new, .. } = &mut key {
                        keep_meaning(sql, new);
                    }
                    let collation = part.collation.as_deref();
                    part.sort_key = crate::sort_keys::key_format(scope, collation, bound.ty())?;
                    part.key = key;
                }
            }
            if let Some(predicate) = &mut index.predicate
                && let Some(expr) = reopened(predicate)?
            {
                let old = std::mem::replace(predicate, bind_index_predicate(scope, &row, &expr)?);
                keep_meaning(&old, predicate);
            }
        }
        for constraint in &mut table.constraints {
            if let ConstraintKind::Check { sql, .. } = &mut constraint.kind
                && let Some(expr) = reopened(sql)?
            {
                *sql = bind_check(scope, &row, &expr)?.0;
            }
        }
        Ok(())
    });
    rebound.map_err(without_position)
}
