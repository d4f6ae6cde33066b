//! Foreign keys: resolves the referenced table and its unique index, and checks that the key
//! columns are comparable.

use catalog::{
    Column, Constraint, ConstraintKind, ForeignKey, IndexKey, IndexState, ReferentialAction,
    Relation, RelationKind,
};
use functions::CastContext;
use syntax::ast::{self, ForeignKeyMatch};
use types::{Oid, SqlResult, sqlstate};

use crate::context::{DdlContext, Rows, Scope};
use crate::errors::{error, unsupported};
use crate::table::columns::SYSTEM_COLUMNS;
use crate::table::constraints::{self, MAXIMUM_INDEX_COLUMNS};
use crate::{RowWork, display, lookup, names};

fn convert_action(action: ast::ReferentialAction) -> ReferentialAction {
    match action {
        ast::ReferentialAction::NoAction => ReferentialAction::NoAction,
        ast::ReferentialAction::Restrict => ReferentialAction::Restrict,
        ast::ReferentialAction::Cascade => ReferentialAction::Cascade,
        ast::ReferentialAction::SetNull => ReferentialAction::SetNull,
        ast::ReferentialAction::SetDefault => ReferentialAction::SetDefault,
    }
}

fn invalid(message: impl Into<String>) -> types::SqlError {
    error(sqlstate::INVALID_FOREIGN_KEY, message)
}

/// Resolves the column names of a foreign key.
fn resolve_columns(table: &Relation, names: &[String]) -> SqlResult<Vec<i16>> {
    names
        .iter()
        .map(|name| {
            if SYSTEM_COLUMNS.contains(&name.as_str()) {
                return Err(unsupported("system columns cannot be used in foreign keys"));
            }
            let column = table.column(name).ok_or_else(|| {
                error(
                    sqlstate::UNDEFINED_COLUMN,
                    format!(
                        "column \"{name}\" referenced in foreign key constraint does not exist"
                    ),
                )
            })?;
            constraints::require_stored(column, "foreign key constraints")?;
            Ok(column.number)
        })
        .collect()
}

/// The referenced columns, and the unique index that covers exactly those columns.
fn resolve_referenced_key(
    scope: &Scope<'_>,
    parent: &Relation,
    names: &[String],
) -> SqlResult<(Vec<i16>, Oid)> {
    let plain = |index: &catalog::Index| -> Option<Vec<i16>> {
        let columns = index.columns.iter().map(|column| match column.key {
            IndexKey::Column(number) => Some(number),
            IndexKey::Expression { .. } => None,
        });
        columns.collect()
    };
    let deferrable_error = |what: &str| {
        let message =
            format!("cannot use a deferrable {what} for referenced table \"{}\"", parent.name);
        Err(error(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, message))
    };
    if names.is_empty() {
        let primary = parent.declared_primary_key().ok_or_else(|| {
            error(
                sqlstate::UNDEFINED_OBJECT,
                format!("there is no primary key for referenced table \"{}\"", parent.name),
            )
        })?;
        if parent.deferrable_key(primary).is_some() {
            return deferrable_error("primary key");
        }
        return Ok((plain(primary).unwrap_or_default(), primary.oid));
    }
    let columns = resolve_columns(parent, names)?;
    let mut sorted = columns.clone();
    sorted.sort_unstable();
    if sorted.array_windows().any(|[one, next]| one == next) {
        return Err(invalid("foreign key referenced-columns list must not contain duplicates"));
    }
    let fitting = parent.indexes.iter().filter(|index| {
        let mut key = plain(index).unwrap_or_default();
        key.sort_unstable();
        parent.is_key(index)
            && index.predicate.is_none()
            && index.state == IndexState::Valid
            && key == sorted
            && crate::sort_keys::has_equality_of_columns(scope, parent, index)
    });
    match fitting.min_by_key(|index| parent.deferrable_key(index).is_some()) {
        Some(index) if parent.deferrable_key(index).is_some() => {
            deferrable_error("unique constraint")
        }
        Some(index) => Ok((columns, index.oid)),
        None => Err(invalid(format!(
            "there is no unique constraint matching given keys for referenced table \"{}\"",
            parent.name
        ))),
    }
}

pub(crate) fn add_foreign_key(
    ddl: &mut DdlContext<'_>,
    table: &mut Relation,
    constraint: &ast::Constraint,
    key: &ast::ForeignKey,
    is_new: bool,
) -> SqlResult<()> {
    if key.match_type == ForeignKeyMatch::Partial {
        return Err(unsupported("MATCH PARTIAL not yet implemented").at(constraint.location));
    }
    let is_self = references_itself(ddl.scope(), table, &key.table)?;
    let parent = if is_self {
        None
    } else {
        Some(lookup::resolve_relation_unlocated(ddl.scope(), &key.table)?)
    };
    let parent = parent.as_deref().unwrap_or(table).clone();
    require_referenceable(table, &parent)?;
    let columns = resolve_columns(table, &key.columns)?;
    if columns.len() > MAXIMUM_INDEX_COLUMNS {
        return Err(error(
            sqlstate::TOO_MANY_COLUMNS,
            "cannot have more than 32 keys in a foreign key",
        ));
    }
    let (parent_columns, parent_index) =
        resolve_referenced_key(ddl.scope(), &parent, &key.referenced_columns)?;
    let may_reference = |column: &i16| {
        catalog::privileges::has_column_privilege(
            ddl.catalog(),
            ddl.role(),
            &parent,
            *column,
            'x',
            false,
        )
    };
    if !is_self && !parent_columns.iter().all(may_reference) {
        return Err(error(
            sqlstate::INSUFFICIENT_PRIVILEGE,
            format!("permission denied for table {}", parent.name),
        ));
    }
    if columns.len() != parent_columns.len() {
        return Err(invalid(
            "number of referencing and referenced columns for foreign key disagree",
        ));
    }
    check_actions(table, &columns, key)?;
    let name = match &constraint.name {
        Some(name) => name.clone(),
        None => names::choose_constraint_name(
            ddl.catalog(),
            table,
            &names::join_column_names(&key.columns),
            "fkey",
        ),
    };
    require_comparable(ddl.scope(), &name, table, &columns, &parent, &parent_columns)?;
    let delete_set_columns = resolve_delete_set_columns(table, &columns, key)?;
    let oid = ddl.allocate_oid_in(table.schema)?;
    let validated = is_new || !constraint.not_valid;
    table.constraints.push(Constraint {
        oid,
        name,
        kind: ConstraintKind::ForeignKey(ForeignKey {
            columns,
            parent: parent.oid,
            parent_columns,
            parent_index,
            match_full: key.match_type == ForeignKeyMatch::Full,
            on_delete: convert_action(key.on_delete),
            on_update: convert_action(key.on_update),
            delete_set_columns,
        }),
        validated,
        deferrable: constraint.deferrable,
        initially_deferred: constraint.initially_deferred,
        comment: None,
    });
    record_reference(ddl, table, &parent, is_self, !is_new && validated)?;
    if !is_new && validated {
        ddl.effects_mut()
            .schedule(RowWork::ValidateForeignKey { table: table.oid, constraint: oid });
    }
    Ok(())
}

/// Whether the name `referenced` resolves to `table`.
fn references_itself(
    scope: &Scope<'_>,
    table: &Relation,
    referenced: &ast::ObjectName,
) -> SqlResult<bool> {
    Ok(match lookup::split_name(scope.environment(), referenced)? {
        (Some(schema), name) => {
            schema == display::schema_name(scope.catalog(), table.schema) && name == table.name
        }
        (None, name) => {
            // A table that is being created is not in the catalog yet. It still hides tables of the
            // same name in the schemas that come later in the search path.
            let first = scope.search_path().into_iter().find(|schema| {
                *schema == table.schema || scope.catalog().relation_name_taken(*schema, name)
            });
            name == table.name
                && (table.is_temporary() || first.is_none_or(|schema| schema == table.schema))
        }
    })
}

/// Fails unless `parent` is a table, and is temporary exactly if `table` is.
fn require_referenceable(table: &Relation, parent: &Relation) -> SqlResult<()> {
    if parent.kind != RelationKind::Table {
        return Err(error(
            sqlstate::WRONG_OBJECT_TYPE,
            format!("referenced relation \"{}\" is not a table", parent.name),
        ));
    }
    if table.is_temporary() != parent.is_temporary() {
        let kind = if table.is_temporary() { "temporary" } else { "permanent" };
        return Err(error(
            sqlstate::INVALID_TABLE_DEFINITION,
            format!("constraints on {kind} tables may reference only {kind} tables"),
        ));
    }
    Ok(())
}

/// The column list of `ON DELETE SET NULL` or `SET DEFAULT`, which must be a subset of the key
/// `columns`.
fn resolve_delete_set_columns(
    table: &Relation,
    columns: &[i16],
    key: &ast::ForeignKey,
) -> SqlResult<Vec<i16>> {
    let delete_set_columns = resolve_columns(table, &key.on_delete_columns)?;
    for (number, set_name) in delete_set_columns.iter().zip(&key.on_delete_columns) {
        if !columns.contains(number) {
            return Err(error(
                sqlstate::INVALID_COLUMN_REFERENCE,
                format!(
                    "column \"{set_name}\" referenced in ON DELETE SET action must be part of \
                         foreign key"
                ),
            ));
        }
    }
    Ok(delete_set_columns)
}

/// Records that `table` has a foreign key to `parent`, in the parent's `referenced_by` list. `rows`
/// is true if the statement validates the foreign key against the parent's existing rows.
pub(crate) fn record_reference(
    ddl: &mut DdlContext<'_>,
    table: &mut Relation,
    parent: &Relation,
    is_self: bool,
    rows: bool,
) -> SqlResult<()> {
    if is_self {
        if !table.referenced_by.contains(&table.oid) {
            table.referenced_by.push(table.oid);
        }
        return Ok(());
    }
    let child = table.oid;
    ddl.effects_mut().record_schema_change(parent.oid, Rows::affected_if(rows));
    ddl.update_relation(parent.oid, |parent| {
        if !parent.referenced_by.contains(&child) {
            parent.referenced_by.push(child);
        }
    })
}

fn check_actions(table: &Relation, columns: &[i16], key: &ast::ForeignKey) -> SqlResult<()> {
    let has_generated = columns
        .iter()
        .any(|number| table.column_by_number(*number).is_some_and(Column::is_generated));
    if !has_generated {
        return Ok(());
    }
    use ast::ReferentialAction::{Cascade, SetDefault, SetNull};
    let word = if matches!(key.on_update, SetNull | SetDefault | Cascade) {
        "ON UPDATE"
    } else if matches!(key.on_delete, SetNull | SetDefault) {
        "ON DELETE"
    } else {
        return Ok(());
    };
    Err(error(
        sqlstate::SYNTAX_ERROR,
        format!("invalid {word} action for foreign key constraint containing generated column"),
    ))
}

pub(crate) fn require_comparable(
    scope: &Scope<'_>,
    name: &str,
    table: &Relation,
    columns: &[i16],
    parent: &Relation,
    parent_columns: &[i16],
) -> SqlResult<()> {
    for (child, parent_column) in columns.iter().zip(parent_columns) {
        let (Some(child), Some(of_parent)) =
            (table.column_by_number(*child), parent.column_by_number(*parent_column))
        else {
            continue;
        };
        let types = scope.catalog();
        let given = functions::type_catalog::base_type(types, child.type_oid);
        let wanted = functions::type_catalog::base_type(types, of_parent.type_oid);
        let comparable = given == wanted
            || functions::find_cast(types, given, wanted, CastContext::Implicit).is_some()
            || functions::resolve_operator(types, "=", Some(wanted), given).is_ok_and(|resolved| {
                resolved.definition.left == wanted && resolved.definition.right == given
            });
        if !comparable {
            return Err(error(
                sqlstate::DATATYPE_MISMATCH,
                format!("foreign key constraint \"{name}\" cannot be implemented"),
            )
            .detail(format!(
                "Key columns \"{}\" and \"{}\" are of incompatible types: {} and {}.",
                child.name,
                of_parent.name,
                display::type_name(scope, child.type_oid),
                display::type_name(scope, of_parent.type_oid)
            )));
        }
        crate::sort_keys::require_same_equality(scope, name, child, of_parent)?;
    }
    Ok(())
}
