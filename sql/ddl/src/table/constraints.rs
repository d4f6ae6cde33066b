//! Constraints of a table: checks, unique and primary keys.

use catalog::{Constraint, ConstraintKind, Index, IndexColumn, IndexKey, IndexState, Relation};
use functions::TypeCatalog;
use syntax::ast::{self, KeyConstraint};
use types::{Oid, SqlResult, oid, sqlstate};

use crate::context::{DdlContext, EffectLog, Scope};
use crate::descriptors::constraint_index;
use crate::errors::{error, undefined_column, unsupported};
use crate::inheritance::merge;
use crate::option_values::option_text;
use crate::stored::expressions;
use crate::table::{exclusion, foreign_keys, rewrite};
use crate::{DdlEnvironment, RowWork, display, names, partition, privileges, table_ids};

/// The maximum number of columns in an index.
pub(crate) const MAXIMUM_INDEX_COLUMNS: usize = 32;

/// Adds a constraint to `table`. Unless the table `is_new`, also schedules the validation of its
/// rows.
pub(crate) fn add_constraint(
    ddl: &mut DdlContext<'_>,
    table: &mut Relation,
    constraint: &ast::Constraint,
    is_new: bool,
) -> SqlResult<()> {
    if let Some(known) = constraint.name.as_ref().and_then(|name| table.constraint(name)) {
        require_mergeable(table, known, &constraint.kind)?;
    }
    if constraint.not_enforced {
        return Err(unsupported("NOT ENFORCED constraints are not supported"));
    }
    match &constraint.kind {
        ast::ConstraintKind::Check(expr) => add_check(ddl, table, constraint, expr, is_new),
        ast::ConstraintKind::PrimaryKey(key) => {
            add_key(ddl, table, constraint, key, true, false, is_new)
        }
        ast::ConstraintKind::Unique { nulls_not_distinct, key } => {
            add_key(ddl, table, constraint, key, false, *nulls_not_distinct, is_new)
        }
        ast::ConstraintKind::ForeignKey(key) => {
            foreign_keys::add_foreign_key(ddl, table, constraint, key, is_new)
        }
        ast::ConstraintKind::NotNull { column: Some(column) } => {
            let name = table.name.clone();
            let Some(column) =
                table.columns.iter_mut().find(|known| !known.dropped && known.name == *column)
            else {
                return Err(undefined_column(column, &name));
            };
            column.not_null = true;
            if !is_new {
                let column = column.number;
                ddl.effects_mut().schedule(RowWork::ValidateNotNull { table: table.oid, column });
            }
            super::not_null::name_table_constraint(table, constraint);
            Ok(())
        }
        ast::ConstraintKind::Exclude(exclude) => {
            privileges::require_create_in(ddl.scope(), table.schema)?;
            exclusion::add_exclusion(ddl, table, constraint, exclude, is_new)
        }
        _ => Err(error(sqlstate::SYNTAX_ERROR, "not a table constraint")),
    }
}

/// Merges the PRIMARY KEY and UNIQUE constraints of one CREATE TABLE that would need equal indexes.
/// The first of them remains, with the first name that was given.
pub(crate) fn merge_equal_keys(constraints: Vec<ast::Constraint>) -> Vec<ast::Constraint> {
    let mut merged: Vec<ast::Constraint> = Vec::with_capacity(constraints.len());
    let mut positions = std::collections::HashMap::new();
    for constraint in constraints {
        let (key, nulls_not_distinct, is_primary) = match &constraint.kind {
            ast::ConstraintKind::PrimaryKey(key) => (key, false, true),
            ast::ConstraintKind::Unique { nulls_not_distinct, key } => {
                (key, *nulls_not_distinct, false)
            }
            _ => {
                merged.push(constraint);
                continue;
            }
        };
        let timing = (constraint.deferrable, constraint.initially_deferred);
        let index = (key.columns.clone(), key.including.clone(), nulls_not_distinct, timing);
        let position = *positions.entry(index).or_insert(merged.len());
        // A second primary key stays, and is then rejected.
        match merged.get_mut(position).filter(|_| !is_primary) {
            Some(first) => first.name = first.name.take().or(constraint.name),
            None => merged.push(constraint),
        }
    }
    merged
}

fn add_check(
    ddl: &mut DdlContext<'_>,
    table: &mut Relation,
    constraint: &ast::Constraint,
    expr: &ast::Expr,
    is_new: bool,
) -> SqlResult<()> {
    let (sql, columns) = expressions::bind_check(ddl.scope(), table, expr)?;
    let name = match &constraint.name {
        Some(name) => name.clone(),
        None => {
            let column = match columns.as_slice() {
                [only] => table.column_by_number(*only).map_or("", |column| &column.name),
                _ => "",
            };
            names::choose_constraint_name(ddl.catalog(), table, column, "check")
        }
    };
    if constraint.no_inherit && table.is_partitioned() {
        return Err(error(
            sqlstate::INVALID_TABLE_DEFINITION,
            format!("cannot add NO INHERIT constraint to partitioned table \"{}\"", table.name),
        ));
    }
    let oid = ddl.allocate_oid_in(table.schema)?;
    let validated = is_new || !constraint.not_valid;
    let check = Constraint {
        oid,
        name,
        kind: ConstraintKind::Check { sql, columns, no_inherit: constraint.no_inherit },
        validated,
        deferrable: false,
        initially_deferred: false,
        comment: None,
    };
    if let Some(inherited) = table.constraint(&check.name).cloned() {
        table.inheritance.checks.retain(|known| *known != inherited.oid);
        return merge::merge_checks(ddl, table, &inherited, &check);
    }
    table.constraints.push(check);
    if !is_new && validated {
        ddl.effects_mut().schedule(RowWork::ValidateCheck { table: table.oid, constraint: oid });
    }
    Ok(())
}

/// Resolves the column names of a key. Duplicates are an error, except in INCLUDE.
pub(crate) fn resolve_key_columns(
    table: &Relation,
    names: &[String],
    what: &str,
    location: ast::Location,
) -> SqlResult<Vec<i16>> {
    let mut numbers = Vec::new();
    for name in names {
        let column = table.column(name).ok_or_else(|| {
            error(
                sqlstate::UNDEFINED_COLUMN,
                format!("column \"{name}\" named in key does not exist"),
            )
            .at(location)
        })?;
        if numbers.contains(&column.number) && what != "include" {
            return Err(error(
                sqlstate::DUPLICATE_COLUMN,
                format!("column \"{name}\" appears twice in {what} constraint"),
            )
            .at(location));
        }
        numbers.push(column.number);
    }
    Ok(numbers)
}

fn add_key(
    ddl: &mut DdlContext<'_>,
    table: &mut Relation,
    constraint: &ast::Constraint,
    key: &KeyConstraint,
    is_primary: bool,
    nulls_not_distinct: bool,
    is_new: bool,
) -> SqlResult<()> {
    let what = if is_primary { "primary key" } else { "unique" };
    if is_primary {
        // PostgreSQL reports a position for this error only in CREATE TABLE.
        require_no_primary_key(table)
            .map_err(|failure| if is_new { failure.at(constraint.location) } else { failure })?;
    }
    if key.without_overlaps {
        return Err(unsupported("WITHOUT OVERLAPS is not supported"));
    }
    if let Some(name) = &key.using_index {
        return add_key_using_index(ddl, table, constraint, name, is_primary);
    }
    privileges::require_create_in(ddl.scope(), table.schema)?;
    let columns = resolve_key_columns(table, &key.columns, what, constraint.location)?;
    partition::require_partition_key(
        table,
        &columns,
        if is_primary { "PRIMARY KEY" } else { "UNIQUE" },
    )?;
    let include = resolve_key_columns(table, &key.including, "include", constraint.location)?;
    if columns.len() + include.len() > MAXIMUM_INDEX_COLUMNS {
        return Err(too_many_index_columns());
    }
    let keys = if is_primary { "primary keys" } else { "unique constraints" };
    for number in &columns {
        if let Some(column) = table.column_by_number(*number) {
            require_stored(column, keys)?;
            require_ordered(ddl.scope(), column.type_oid)?;
        }
    }
    let name = match &constraint.name {
        Some(name) => {
            if names::is_taken(ddl.catalog(), table.schema, Some(table), name) {
                return Err(error(
                    sqlstate::DUPLICATE_TABLE,
                    format!("relation \"{name}\" already exists"),
                ));
            }
            name.clone()
        }
        None => {
            let (second, label) = match is_primary {
                true => (String::new(), "pkey"),
                false => {
                    let all: Vec<String> =
                        key.columns.iter().chain(&key.including).cloned().collect();
                    (names::join_column_names(&all), "key")
                }
            };
            names::choose_relation_name(
                ddl.catalog(),
                table.schema,
                Some(table),
                &table.name,
                &second,
                label,
                true,
            )
        }
    };
    let index = Index {
        oid: ddl.allocate_oid_in(table.schema)?,
        name: name.clone(),
        number: 0,
        columns: columns.iter().map(|number| plain_column(*number)).collect(),
        include,
        // A deferrable key allows duplicates until it is checked, so its index is not unique.
        unique: !constraint.deferrable,
        nulls_not_distinct,
        primary: is_primary && !constraint.deferrable,
        predicate: None,
        state: IndexState::Valid,
        method: "btree".to_owned(),
        comment: None,
        options: option_text(&key.options),
    };
    if is_primary {
        make_not_null(ddl.effects_mut(), table, &columns, is_new);
    }
    let index = add_index(ddl, table, index, is_new)?;
    push_key(ddl.environment(), table, name, constraint, is_primary, index)?;
    if !is_new {
        validate_deferrable(ddl.effects_mut(), table);
    }
    Ok(())
}

/// If the table's newest constraint is a deferrable primary key or unique constraint, schedules its
/// validation. The index of such a constraint is not unique, so building the index does not detect
/// duplicates.
pub(crate) fn validate_deferrable(effects: &mut EffectLog, table: &Relation) {
    let Some(constraint) = table.constraints.last() else { return };
    let is_key = matches!(
        constraint.kind,
        ConstraintKind::PrimaryKey { .. } | ConstraintKind::Unique { .. }
    );
    if is_key && constraint.deferrable && !table.is_partitioned() {
        effects
            .schedule(RowWork::ValidateExclusion { table: table.oid, constraint: constraint.oid });
    }
}

fn push_key(
    environment: &dyn DdlEnvironment,
    table: &mut Relation,
    name: String,
    constraint: &ast::Constraint,
    is_primary: bool,
    index: Oid,
) -> SqlResult<()> {
    if let Some(index) = table.index_by_oid(index) {
        crate::sort_keys::require_partition_equality(table, index)?;
    }
    let kind = match is_primary {
        true => ConstraintKind::PrimaryKey { index },
        false => ConstraintKind::Unique { index },
    };
    table.constraints.push(Constraint {
        oid: environment.allocate_oid(crate::Lifetime::in_schema(table.schema))?,
        name,
        kind,
        validated: true,
        deferrable: constraint.deferrable,
        initially_deferred: constraint.initially_deferred,
        comment: None,
    });
    Ok(())
}

fn make_not_null(effects: &mut EffectLog, table: &mut Relation, columns: &[i16], is_new: bool) {
    for column in &mut table.columns {
        if columns.contains(&column.number) && !column.not_null {
            column.not_null = true;
            if !is_new {
                let column = column.number;
                effects.schedule(RowWork::ValidateNotNull { table: table.oid, column });
            }
        }
    }
}

/// Assigns an index id and adds the index to `table`. For an existing table, also schedules the
/// index build. If the index is the primary index, a table rewrite is scheduled instead.
pub(crate) fn add_index(
    ddl: &mut DdlContext<'_>,
    table: &mut Relation,
    mut index: Index,
    is_new: bool,
) -> SqlResult<Oid> {
    let oid = index.oid;
    crate::sort_keys::choose_formats(ddl.scope(), table, &mut index)?;
    if index.primary {
        let old = table.clone();
        index.number = protocol::key::PRIMARY_INDEX;
        table.indexes.insert(0, index);
        if !is_new {
            rewrite::rewrite_table(ddl, table, old, vec![None; table.columns.len()])?;
        }
        return Ok(oid);
    }
    index.number = table_ids::allocate_index_id(ddl, table)?;
    index.quantize();
    table.indexes.push(index);
    // Schedule the index build, unless a table rewrite is already scheduled, which builds all
    // indexes.
    if !is_new && ddl.effects().relation_before_rewrite(table.oid).is_none() {
        ddl.effects_mut().schedule(RowWork::BuildIndex { table: table.oid, index: oid });
    }
    Ok(oid)
}

fn add_key_using_index(
    ddl: &mut DdlContext<'_>,
    table: &mut Relation,
    constraint: &ast::Constraint,
    index_name: &str,
    is_primary: bool,
) -> SqlResult<()> {
    if table.is_partitioned() {
        return Err(unsupported(
            "ALTER TABLE / ADD CONSTRAINT USING INDEX is not supported on partitioned tables",
        ));
    }
    let Some(position) = table.indexes.iter().position(|index| index.name == index_name) else {
        let message = format!("index \"{index_name}\" does not exist");
        return Err(error(sqlstate::UNDEFINED_OBJECT, message).at(constraint.location));
    };
    let index = table.indexes[position].clone();
    let is_constraint =
        table.constraints.iter().any(|known| constraint_index(known) == Some(index.oid));
    let wrong_state =
        |message: String| Err(error(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, message));
    let wrong = |message: String, detail: &str| {
        let failure = error(sqlstate::WRONG_OBJECT_TYPE, message).detail(detail);
        Err(failure.at(constraint.location))
    };
    let cannot = "Cannot create a primary key or unique constraint using such an index.";
    if is_constraint {
        return wrong_state(format!(
            "index \"{index_name}\" is already associated with a constraint"
        ));
    }
    if index.state != IndexState::Valid {
        return wrong_state(format!("index \"{index_name}\" is not valid"));
    }
    if !index.unique {
        return wrong(format!("\"{index_name}\" is not a unique index"), cannot);
    }
    if index.predicate.is_some() {
        return wrong(format!("\"{index_name}\" is a partial index"), cannot);
    }
    let mut columns = Vec::new();
    for column in &index.columns {
        match column.key {
            IndexKey::Column(number) => columns.push(number),
            IndexKey::Expression { .. } => {
                return wrong(format!("index \"{index_name}\" contains expressions"), cannot);
            }
        }
        if column.descending || column.nulls_first {
            return wrong(
                format!(
                    "index \"{index_name}\" column number {} does not have default sorting \
                     behavior",
                    columns.len()
                ),
                cannot,
            );
        }
    }
    let name = constraint.name.clone().unwrap_or_else(|| index_name.to_owned());
    if name != index_name {
        names::require_free(ddl.catalog(), table.schema, &name)?;
        ddl.effects_mut().notice(
            sqlstate::SUCCESSFUL_COMPLETION,
            format!(
                "ALTER TABLE / ADD CONSTRAINT USING INDEX will rename index \"{index_name}\" \
                 to \"{name}\""
            ),
        );
        table.indexes[position].name.clone_from(&name);
    }
    if is_primary {
        make_not_null(ddl.effects_mut(), table, &columns, false);
    }
    if is_primary || constraint.deferrable {
        let mut moved = table.indexes.remove(position);
        if constraint.deferrable {
            ddl.effects_mut()
                .schedule(RowWork::DropIndexRows { table: table.table_id, index: moved.number });
            moved.unique = false;
        }
        moved.primary = is_primary && !constraint.deferrable;
        add_index(ddl, table, moved, false)?;
    }
    push_key(ddl.environment(), table, name, constraint, is_primary, index.oid)?;
    validate_deferrable(ddl.effects_mut(), table);
    Ok(())
}

/// Fails for types without a btree ordering.
pub(crate) fn require_ordered(scope: &Scope<'_>, type_oid: Oid) -> SqlResult<()> {
    let base = functions::type_catalog::base_type(scope.catalog(), type_oid);
    let element = functions::type_catalog::element_type(scope.catalog(), base);
    let base = if element == 0 { base } else { element };
    let no_order =
        matches!(base, oid::JSON | oid::XML | oid::JSONPATH) || types::geometry::is_geometric(base);
    if !no_order || scope.catalog().facts(base).is_none() {
        return Ok(());
    }
    Err(error(
        sqlstate::UNDEFINED_OBJECT,
        format!(
            "data type {} has no default operator class for access method \"btree\"",
            display::type_name(scope, type_oid)
        ),
    )
    .hint(
        "You must specify an operator class for the index or define a default operator class \
         for the data type.",
    ))
}

/// Checks a new constraint that has the same name as the existing constraint `known`. Fails unless
/// `new` is a CHECK and `known` is only inherited, in which case the two may be merged.
fn require_mergeable(
    table: &Relation,
    known: &Constraint,
    new: &ast::ConstraintKind,
) -> SqlResult<()> {
    let name = &known.name;
    match new {
        ast::ConstraintKind::Check(_) if !table.is_local_constraint(known.oid) => Ok(()),
        ast::ConstraintKind::PrimaryKey(_)
        | ast::ConstraintKind::Unique { .. }
        | ast::ConstraintKind::Exclude(_)
            if constraint_index(known).is_some() =>
        {
            if matches!(new, ast::ConstraintKind::PrimaryKey(_)) {
                require_no_primary_key(table)?;
            }
            Err(error(sqlstate::DUPLICATE_TABLE, format!("relation \"{name}\" already exists")))
        }
        _ => Err(error(
            sqlstate::DUPLICATE_OBJECT,
            format!("constraint \"{name}\" for relation \"{}\" already exists", table.name),
        )),
    }
}

pub(crate) fn require_no_primary_key(table: &Relation) -> SqlResult<()> {
    table.declared_primary_key().map_or(Ok(()), |_| {
        let message = format!("multiple primary keys for table \"{}\" are not allowed", table.name);
        Err(error(sqlstate::INVALID_TABLE_DEFINITION, message))
    })
}

/// Fails for a virtual generated column.
pub(crate) fn require_stored(column: &catalog::Column, what: &str) -> SqlResult<()> {
    match column.generated {
        catalog::Generated::Virtual => {
            Err(unsupported(format!("{what} on virtual generated columns are not supported")))
        }
        _ => Ok(()),
    }
}

fn plain_column(number: i16) -> IndexColumn {
    IndexColumn {
        key: IndexKey::Column(number),
        descending: false,
        nulls_first: false,
        collation: None,
        operator_class: None,
        sort_key: None,
    }
}

pub(crate) fn too_many_index_columns() -> types::SqlError {
    error(
        sqlstate::TOO_MANY_COLUMNS,
        format!("cannot use more than {MAXIMUM_INDEX_COLUMNS} columns in an index"),
    )
}
