//! Merges columns and check constraints that a table gets from several sources under one name.

use catalog::pg_catalog::classes::type_layout;
use catalog::{AttributeNumber, Column, Constraint, ConstraintKind, Generated, Relation};
use types::{SqlResult, SqlType, sqlstate};

use crate::context::{DdlContext, Scope};
use crate::descriptors::is_identity;
use crate::errors::{error, mismatch};
use crate::table::columns::NewColumn;
use crate::table::{self, MAXIMUM_COLUMNS};
use crate::{display, partition, stored};

/// Chooses the attribute number for a column definition named `name`. If the table inherits a
/// column of that name, the two merge, and this returns the inherited column's number. Otherwise it
/// returns the next free number.
pub(crate) fn column_number(table: &Relation, name: &str) -> SqlResult<AttributeNumber> {
    match table.column(name) {
        Some(column) if table.inheritance.columns.contains(&column.number) => Ok(column.number),
        Some(_) => Err(error(
            sqlstate::DUPLICATE_COLUMN,
            format!("column \"{name}\" specified more than once"),
        )),
        None if table.columns.len() >= MAXIMUM_COLUMNS => Err(table::too_many_columns()),
        None => i16::try_from(table.columns.len() + 1).map_err(|_| table::too_many_columns()),
    }
}

/// A child's copy of a parent's column. Identity, privileges and comments are not inherited.
pub(crate) fn inherited_column(column: &Column, number: AttributeNumber) -> Column {
    Column {
        number,
        generated: if is_identity(column) { Generated::No } else { column.generated },
        owned_sequence: None,
        grants: None,
        comment: None,
        ..column.clone()
    }
}

/// Fails if parents disagree on a default and the child does not override it.
pub(crate) fn require_resolved_defaults(
    table: &Relation,
    conflicts: &[String],
    local: &[NewColumn],
) -> SqlResult<()> {
    for column in conflicts.iter().filter_map(|name| table.column(name)) {
        let is_null = |new: &NewColumn| new.column.name == column.name && new.default.is_some();
        if column.default.is_some() || local.iter().any(is_null) {
            continue;
        }
        let (several, one) = match column.is_generated() {
            true => ("generation expressions", "a generation expression"),
            false => ("default values", "a default"),
        };
        let message = format!("column \"{}\" inherits conflicting {several}", column.name);
        return Err(error(sqlstate::INVALID_COLUMN_DEFINITION, message)
            .hint(format!("To resolve the conflict, specify {one} explicitly.")));
    }
    Ok(())
}

fn is_same_check(
    scope: &Scope<'_>,
    table: &Relation,
    left: &Constraint,
    right: &Constraint,
) -> bool {
    match (&left.kind, &right.kind) {
        (ConstraintKind::Check { sql: left, .. }, ConstraintKind::Check { sql: right, .. }) => {
            stored::is_same_expression(scope, table, left, right)
        }
        _ => false,
    }
}

/// Fails if the child's CHECK constraint `own` is weaker than the parent's constraint of the same
/// name. `own` is weaker if it is NO INHERIT, or if it is NOT VALID while the parent's constraint
/// is validated.
fn require_as_strong(own: &Constraint, of_parent: &Constraint, table: &str) -> SqlResult<()> {
    let weakness = if !own.is_inheritable_check() {
        "non-inherited"
    } else if of_parent.validated && !own.validated {
        "NOT VALID"
    } else {
        return Ok(());
    };
    let message =
        format!("constraint \"{}\" conflicts with {weakness} constraint on {table}", own.name);
    Err(error(sqlstate::INVALID_OBJECT_DEFINITION, message))
}

pub(crate) fn require_same_type(table: &Relation, own: &Column, column: &Column) -> SqlResult<()> {
    let (state, what) = if (own.type_oid, own.modifier) != (column.type_oid, column.modifier) {
        (sqlstate::DATATYPE_MISMATCH, "type")
    } else if own.collation != column.collation {
        (sqlstate::COLLATION_MISMATCH, "collation")
    } else {
        return Ok(());
    };
    let (table, name) = (&table.name, &column.name);
    Err(error(state, format!("child table \"{table}\" has different {what} for column \"{name}\"")))
}

fn generation(column: &Column) -> Option<Generated> {
    column.is_generated().then_some(column.generated)
}

/// Fails unless the existing `table` has the columns and CHECK constraints of `parent`.
pub(crate) fn require_members(
    scope: &Scope<'_>,
    parent: &Relation,
    table: &Relation,
) -> SqlResult<()> {
    for column in parent.live_columns() {
        let name = &column.name;
        let Some(own) = table.column(name) else {
            return Err(mismatch(format!("child table is missing column \"{name}\"")));
        };
        require_same_type(table, own, column)?;
        let rule = if column.not_null && !own.not_null {
            "must be marked NOT NULL"
        } else if generation(column) == generation(own) {
            continue;
        } else if column.is_generated() {
            "must be a generated column"
        } else {
            "must not be a generated column"
        };
        return Err(mismatch(format!("column \"{name}\" in child table {rule}")));
    }
    for check in parent.constraints.iter().filter(|one| one.is_inheritable_check()) {
        let (name, child) = (&check.name, format!("child table \"{}\"", table.name));
        let Some(own) = table.constraint(name) else {
            return Err(mismatch(format!("child table is missing constraint \"{name}\"")));
        };
        if !is_same_check(scope, table, own, check) {
            let message =
                format!("{child} has different definition for check constraint \"{name}\"");
            return Err(mismatch(message));
        }
        require_as_strong(own, check, &child)?;
    }
    Ok(())
}

/// Merges one parent's columns and CHECK constraints into a new table. If two parents give a column
/// different defaults, its name is added to `conflicts`.
pub(crate) fn merge_parent(
    ddl: &mut DdlContext<'_>,
    table: &mut Relation,
    parent: &Relation,
    conflicts: &mut Vec<String>,
) -> SqlResult<()> {
    for column in parent.live_columns() {
        let (name, number) = (&column.name, column_number(table, &column.name)?);
        let Some(known) = table.columns.get_mut(number as usize - 1) else {
            let column = inherited_column(column, number);
            let options = Vec::new();
            table.columns.push(Column {
                missing: None,
                statistics_target: None,
                options,
                ..column
            });
            table.inheritance.columns.push(number);
            continue;
        };
        let message = format!("merging multiple inherited definitions of column \"{name}\"");
        ddl.effects_mut().notice(sqlstate::SUCCESSFUL_COMPLETION, message);
        require_mergeable(ddl.scope(), "inherited column", known, column)?;
        if generation(known) != generation(column) {
            return Err(mismatch(format!("inherited column \"{name}\" has a generation conflict")));
        }
        known.not_null |= column.not_null;
        if let (Some(left), Some(right)) = (&known.default, &column.default)
            && !stored::is_same_expression(ddl.scope(), parent, left, right)
        {
            conflicts.push(name.clone());
        }
        let default = known.default.take().or(column.default.clone());
        known.default = default.filter(|_| !conflicts.contains(name));
    }
    for check in parent.constraints.iter().filter(|one| one.is_inheritable_check()) {
        match table.constraint(&check.name) {
            Some(known) if is_same_check(ddl.scope(), table, known, check) => {}
            Some(_) => {
                let message = format!(
                    "check constraint name \"{}\" appears multiple times but with different \
                     expressions",
                    check.name
                );
                return Err(error(sqlstate::DUPLICATE_OBJECT, message));
            }
            None => {
                let check = Constraint { validated: true, ..check.clone() };
                inherit_check(ddl, parent, table, &check)?;
            }
        }
    }
    Ok(())
}

fn require_mergeable(
    scope: &Scope<'_>,
    what: &str,
    known: &Column,
    other: &Column,
) -> SqlResult<()> {
    let type_of = |column: &Column| SqlType::with_modifier(column.type_oid, column.modifier);
    let storage =
        |column: &Column| column.storage.unwrap_or(type_layout(scope.catalog(), column.type_oid).3);
    let conflict = |kind: &str| format!("{what} \"{}\" has a {kind} conflict", known.name);
    if (known.type_oid, known.modifier) != (other.type_oid, other.modifier) {
        let [left, right] =
            [known, other].map(|column| display::type_with_modifier(scope, type_of(column)));
        return Err(mismatch(conflict("type")).detail(format!("{left} versus {right}")));
    }
    if known.collation != other.collation {
        return Err(error(sqlstate::COLLATION_MISMATCH, conflict("collation")));
    }
    if storage(known) != storage(other) {
        return Err(mismatch(conflict("storage parameter")));
    }
    Ok(())
}

/// Adds a column that the table declares itself, at the number that [`column_number`] chose. If an
/// inherited column has that number, the two are merged.
pub(crate) fn add_local_column(
    ddl: &mut DdlContext<'_>,
    table: &mut Relation,
    new: &NewColumn,
) -> SqlResult<()> {
    let mut column = new.column.clone();
    let Some(known) = table.columns.get_mut(column.number as usize - 1) else {
        table.columns.push(column);
        return Ok(());
    };
    let message = format!("merging column \"{}\" with inherited definition", column.name);
    ddl.effects_mut().notice(sqlstate::SUCCESSFUL_COMPLETION, message);
    column.storage = column.storage.or(known.storage);
    require_mergeable(ddl.scope(), "column", known, &column)?;
    if column.generated != Generated::No || new.default.is_some() || column.default.is_some() {
        require_overridable(known, column.generated)?;
    } else {
        (column.generated, column.default) = (known.generated, known.default.take());
    }
    column.not_null |= known.not_null;
    table.inheritance.columns.retain(|number| *number != column.number);
    *known = column;
    Ok(())
}

/// Fails unless a child table may give an inherited column its own default or generation
/// expression. `own` is the kind of generated column that the child declares, or `Generated::No`
/// for a plain default.
pub(crate) fn require_overridable(inherited: &Column, own: Generated) -> SqlResult<()> {
    let name = &inherited.name;
    let invalid = |message: String| error(sqlstate::INVALID_COLUMN_DEFINITION, message);
    let specifies = match own {
        Generated::Stored | Generated::Virtual if own == inherited.generated => return Ok(()),
        Generated::Stored | Generated::Virtual => {
            return Err(invalid(format!(
                "child column \"{name}\" specifies generation expression"
            ))
            .hint("A child table column cannot be generated unless its parent column is."));
        }
        _ if !inherited.is_generated() => return Ok(()),
        Generated::No => "default",
        Generated::IdentityAlways | Generated::IdentityByDefault => "identity",
    };
    Err(invalid(format!(
        "column \"{name}\" inherits from generated column but specifies {specifies}"
    )))
}

/// Copies the parent's CHECK constraint to `table`, which is a child table or a partition. If
/// `table` already has an equal constraint, no copy is added.
pub(crate) fn inherit_check(
    ddl: &mut DdlContext<'_>,
    parent: &Relation,
    table: &mut Relation,
    check: &Constraint,
) -> SqlResult<()> {
    let own = if let Some(own) = table.constraint(&check.name) {
        merge_checks(ddl, table, own, check)?;
        own.oid
    } else {
        let oid = ddl.allocate_oid_in(table.schema)?;
        let mut own = Constraint { oid, comment: None, ..check.clone() };
        if let ConstraintKind::Check { columns, .. } = &mut own.kind {
            *columns = partition::map_columns(columns, &partition::column_map(parent, table));
        }
        table.constraints.push(own);
        table.inheritance.checks.extend(table.partition.is_none().then_some(oid));
        oid
    };
    if let Some(link) = &mut table.partition {
        link.inherited.push((own, check.oid));
    }
    Ok(())
}

/// Fails unless the check `new` can be merged with the table's check `own` of the same name.
pub(crate) fn merge_checks(
    ddl: &mut DdlContext<'_>,
    table: &Relation,
    own: &Constraint,
    new: &Constraint,
) -> SqlResult<()> {
    let (name, relation) = (&new.name, format!("relation \"{}\"", table.name));
    if !is_same_check(ddl.scope(), table, own, new) {
        let message = format!("constraint \"{name}\" for {relation} already exists");
        return Err(error(sqlstate::DUPLICATE_OBJECT, message));
    }
    require_as_strong(own, new, &relation)?;
    if !new.is_inheritable_check() {
        let message =
            format!("constraint \"{name}\" conflicts with inherited constraint on {relation}");
        return Err(error(sqlstate::INVALID_OBJECT_DEFINITION, message));
    }
    let message = format!("merging constraint \"{name}\" with inherited definition");
    ddl.effects_mut().notice(sqlstate::SUCCESSFUL_COMPLETION, message);
    Ok(())
}
