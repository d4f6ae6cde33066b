//! ALTER TABLE … ADD COLUMN and ALTER COLUMN.

use catalog::{Catalog, Column, ConstraintKind, Generated, IndexKey, Relation, RelationKind};
use functions::CastContext;
use syntax::ast::{AlterColumnAction, ColumnDefinition, Expr, SequenceOption, TypeName};
use types::{SqlResult, SqlType, oid, sqlstate};

use crate::context::{DdlContext, EffectLog, Rows, Scope};
use crate::dependents::Object;
use crate::descriptors::is_identity;
use crate::errors::{error, undefined_column, unsupported, unsupported_action};
use crate::stored::expressions;
use crate::table::{columns, constraints, retype, rewrite};
use crate::{
    RowWork, collation, column_options, display, domain, index_method, lookup, sequence,
    type_names, uses,
};

/// The largest statistics target of a column, as in PostgreSQL.
const MAXIMUM_TARGET: i32 = 10_000;

pub(crate) fn add_column(
    ddl: &mut DdlContext<'_>,
    mut table: Relation,
    definition: &ColumnDefinition,
    if_not_exists: bool,
) -> SqlResult<()> {
    let name = &definition.name;
    if table.column(name).is_some() {
        let message = format!("column \"{name}\" of relation \"{}\" already exists", table.name);
        if if_not_exists {
            ddl.effects_mut().notice(sqlstate::DUPLICATE_COLUMN, format!("{message}, skipping"));
            return Ok(());
        }
        return Err(error(sqlstate::DUPLICATE_COLUMN, message));
    }
    let old = table.clone();
    let new = columns::define_column(ddl, &table, definition)?;
    retype::require_not_member_of_itself(ddl.scope(), &table, new.column.type_oid)?;
    table.columns.push(new.column.clone());
    columns::complete_column(ddl.scope(), &mut table, &new)?;
    crate::table::not_null::name_column_constraint(&mut table, definition);
    let position = table.columns.len() - 1;
    let (text, ty, not_null, number) = {
        let column = &table.columns[position];
        let ty = SqlType::with_modifier(column.type_oid, column.modifier);
        let text = match column.generated {
            Generated::Virtual => None,
            // Without a default, existing rows get NULL. If the column's domain rejects NULL, use
            // an explicit `NULL` expression, so that the domain's check is applied to those rows.
            _ => effective_default(ddl.catalog(), column)
                .or_else(|| domain::rejects_null(ddl.scope(), ty.oid).then(|| "NULL".to_owned())),
        };
        (text, ty, column.not_null, column.number)
    };
    let identity = new.column.owned_sequence.filter(|_| is_identity(&new.column));
    let text = match identity {
        Some(sequence) => {
            let sequence = lookup::relation_by_oid(ddl.catalog(), sequence)?;
            let name = display::qualified_name(ddl.catalog(), sequence.schema, &sequence.name);
            Some(columns::nextval_call(&name))
        }
        None => text,
    };
    // If the new column has no default, existing rows have NULL in it. NOT NULL then holds only if
    // the table is empty.
    let depends_on_rows = not_null && text.is_none();
    match text {
        None => {
            if not_null {
                ddl.effects_mut()
                    .schedule(RowWork::ValidateNotNull { table: table.oid, column: number });
            }
        }
        Some(text) => match expressions::constant_default(ddl.scope(), &table, &text, ty)? {
            Some(value) if value.is_null() && !not_null => {}
            // Store a constant default as the column's `missing` value, which existing rows then
            // report without a rewrite. A `merge = delta` column must be physically present in
            // every row, so it takes the rewrite below instead.
            Some(value) if !value.is_null() && !new.column.merges_deltas() => {
                let mut bytes = Vec::new();
                encoding::spill::write_datum(&value, &mut bytes);
                table.columns[position].missing = Some(bytes);
            }
            _ => {
                let mut columns = vec![None; table.columns.len()];
                columns[position] = Some(text);
                rewrite::rewrite_table(ddl, &mut table, old, columns)?;
            }
        },
    }
    ddl.effects_mut().record_schema_change(table.oid, Rows::affected_if(depends_on_rows));
    ddl.put_relation(table.clone());
    for constraint in &new.constraints {
        ddl.effects_mut().record_schema_change(table.oid, Rows::Affected);
        constraints::add_constraint(ddl, &mut table, constraint, false)?;
    }
    ddl.put_relation(table);
    Ok(())
}

/// The column's default, or that of its domain.
fn effective_default(catalog: &Catalog, column: &Column) -> Option<String> {
    column.default.clone().or_else(|| match &catalog.user_type(column.type_oid)?.kind {
        catalog::UserTypeKind::Domain { default, .. } => default.clone(),
        _ => None,
    })
}

pub(crate) fn alter_column(
    ddl: &mut DdlContext<'_>,
    mut table: Relation,
    name: &str,
    action: &AlterColumnAction,
) -> SqlResult<()> {
    let Some(position) =
        table.columns.iter().position(|column| !column.dropped && column.name == name)
    else {
        columns::reject_system_column(name, "alter")?;
        return Err(undefined_column(name, &table.name));
    };
    let is_view = matches!(table.kind, RelationKind::View);
    let for_views =
        matches!(action, AlterColumnAction::SetDefault(_) | AlterColumnAction::DropDefault);
    let keeps_definition = matches!(
        action,
        AlterColumnAction::SetStatistics(_)
            | AlterColumnAction::SetStorage(_)
            | AlterColumnAction::SetCompression(_)
            | AlterColumnAction::SetOptions(_)
            | AlterColumnAction::ResetOptions(_)
    );
    if (is_view && !for_views)
        || table.kind == RelationKind::MaterializedView && !keeps_definition
        || table.kind == RelationKind::Sequence
    {
        return Err(unsupported_action("ALTER COLUMN", &table));
    }
    let column = &mut table.columns[position];
    match action {
        AlterColumnAction::SetType { type_name, collation, using } => {
            let collation = collation.as_ref();
            return set_type(ddl, table, position, type_name, collation, using.as_ref());
        }
        AlterColumnAction::SetDefault(expr) => {
            set_default(ddl.scope(), &mut table, position, Some(expr))?
        }
        AlterColumnAction::DropDefault => set_default(ddl.scope(), &mut table, position, None)?,
        AlterColumnAction::SetNotNull => set_not_null(ddl.effects_mut(), &mut table, position)?,
        AlterColumnAction::DropNotNull => drop_not_null(&mut table, position)?,
        AlterColumnAction::DropExpression { if_exists } => {
            return drop_expression(ddl, table, position, *if_exists);
        }
        AlterColumnAction::SetStatistics(target) => {
            column.statistics_target = check_statistics_target(ddl.effects_mut(), *target)?;
        }
        AlterColumnAction::SetStorage(storage) => set_storage(ddl.scope(), column, storage)?,
        AlterColumnAction::SetCompression(_) => {}
        AlterColumnAction::SetOptions(options) => {
            column_options::set(column, options)?;
            let old = table.clone();
            column_options::materialize_delta_columns(ddl, &mut table, old)?;
        }
        AlterColumnAction::ResetOptions(options) => column_options::reset(column, options),
        AlterColumnAction::AddIdentity { always, options } => {
            add_identity(ddl, &mut table, position, *always, options)?;
        }
        AlterColumnAction::SetIdentity { always, options } => {
            set_identity(ddl, &mut table, position, *always, options)?;
        }
        AlterColumnAction::DropIdentity { if_exists } => {
            return drop_identity(ddl, table, position, *if_exists);
        }
        AlterColumnAction::SetExpression(_) => {
            return Err(unsupported("SET EXPRESSION is not supported"));
        }
    }
    ddl.put_relation(table);
    Ok(())
}

/// `column "c" of relation "t"`, as error messages name a column.
fn column_label(table: &Relation, position: usize) -> String {
    format!("column \"{}\" of relation \"{}\"", table.columns[position].name, table.name)
}

fn wrong_state(message: String) -> SqlResult<()> {
    Err(error(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, message))
}

/// SET DEFAULT, or DROP DEFAULT if `expr` is `None`.
fn set_default(
    scope: &Scope<'_>,
    table: &mut Relation,
    position: usize,
    expr: Option<&Expr>,
) -> SqlResult<()> {
    let label = column_label(table, position);
    let column = &mut table.columns[position];
    if is_identity(column) {
        return Err(error(sqlstate::SYNTAX_ERROR, format!("{label} is an identity column")));
    }
    if column.is_generated() {
        let failure = error(sqlstate::SYNTAX_ERROR, format!("{label} is a generated column"));
        return Err(match expr {
            None => failure.hint("Use ALTER TABLE ... ALTER COLUMN ... DROP EXPRESSION instead."),
            Some(_) => failure,
        });
    }
    column.default = match expr {
        Some(expr) => expressions::bind_default(scope, column, expr)?.0,
        None => None,
    };
    Ok(())
}

fn set_not_null(effects: &mut EffectLog, table: &mut Relation, position: usize) -> SqlResult<()> {
    let column = &mut table.columns[position];
    constraints::require_stored(column, "not-null constraints")?;
    if !column.not_null {
        column.not_null = true;
        effects.record_schema_change(table.oid, Rows::Affected);
        effects.schedule(RowWork::ValidateNotNull { table: table.oid, column: column.number });
    }
    Ok(())
}

fn drop_not_null(table: &mut Relation, position: usize) -> SqlResult<()> {
    let column = &table.columns[position];
    if is_identity(column) {
        let message = format!("{} is an identity column", column_label(table, position));
        return Err(error(sqlstate::SYNTAX_ERROR, message));
    }
    let in_key = table.declared_primary_key().is_some_and(|key| {
        key.columns.iter().any(|part| part.key == IndexKey::Column(column.number))
    });
    if in_key {
        let message = format!("column \"{}\" is in a primary key", column.name);
        return Err(error(sqlstate::INVALID_TABLE_DEFINITION, message));
    }
    if let catalog::publications::Identity::Key(key) = catalog::publications::identity(table)
        && key.contains(&column.number)
    {
        let message = format!("column \"{}\" is in index used as replica identity", column.name);
        return Err(error(sqlstate::INVALID_TABLE_DEFINITION, message));
    }
    let number = column.number;
    table.not_null_names.retain(|known| known.column != number);
    table.columns[position].not_null = false;
    Ok(())
}

fn drop_expression(
    ddl: &mut DdlContext<'_>,
    mut table: Relation,
    position: usize,
    if_exists: bool,
) -> SqlResult<()> {
    let label = column_label(&table, position);
    let column = &mut table.columns[position];
    if column.generated == Generated::Virtual {
        let message =
            "ALTER TABLE / DROP EXPRESSION is not supported for virtual generated columns";
        return Err(unsupported(message).detail(format!(
            "Column \"{}\" of relation \"{}\" is a virtual generated column.",
            column.name, table.name
        )));
    }
    if column.generated != Generated::Stored {
        let message = format!("{label} is not a stored generated column");
        if !if_exists {
            return wrong_state(message);
        }
        ddl.effects_mut().notice(sqlstate::SUCCESSFUL_COMPLETION, format!("{message}, skipping"));
        return Ok(());
    }
    column.generated = Generated::No;
    column.default = None;
    ddl.put_relation(table);
    Ok(())
}

fn set_storage(scope: &Scope<'_>, column: &mut Column, storage: &str) -> SqlResult<()> {
    let letter = columns::storage_letter(storage)?;
    let info = types::builtin::type_info(column.type_oid);
    let is_plain = info.is_some_and(|info| info.storage == 'p');
    if is_plain && letter.is_some_and(|letter| letter != 'p') {
        return Err(unsupported(format!(
            "column data type {} can only have storage PLAIN",
            display::type_name(scope, column.type_oid)
        )));
    }
    column.storage = letter;
    Ok(())
}

fn add_identity(
    ddl: &mut DdlContext<'_>,
    table: &mut Relation,
    position: usize,
    always: bool,
    options: &[SequenceOption],
) -> SqlResult<()> {
    let label = column_label(table, position);
    let mut column = table.columns[position].clone();
    columns::require_identity_type(column.type_oid)?;
    if !column.not_null {
        return wrong_state(format!(
            "{label} must be declared NOT NULL before identity can be added"
        ));
    }
    if is_identity(&column) {
        return wrong_state(format!("{label} is already an identity column"));
    }
    if column.default.is_some() {
        return wrong_state(format!("{label} already has a default value"));
    }
    columns::make_identity(ddl, table, &mut column, always, options)?;
    table.columns[position] = column;
    Ok(())
}

fn set_identity(
    ddl: &mut DdlContext<'_>,
    table: &mut Relation,
    position: usize,
    always: Option<bool>,
    options: &[SequenceOption],
) -> SqlResult<()> {
    let label = column_label(table, position);
    let column = &mut table.columns[position];
    let Some(sequence) = column.owned_sequence.filter(|_| is_identity(column)) else {
        return wrong_state(format!("{label} is not an identity column"));
    };
    match always {
        Some(true) => column.generated = Generated::IdentityAlways,
        Some(false) => column.generated = Generated::IdentityByDefault,
        None => {}
    }
    if !options.is_empty() {
        sequence::set_sequence_options(ddl, sequence, options)?;
    }
    Ok(())
}

fn drop_identity(
    ddl: &mut DdlContext<'_>,
    mut table: Relation,
    position: usize,
    if_exists: bool,
) -> SqlResult<()> {
    let label = column_label(&table, position);
    let column = &mut table.columns[position];
    let Some(sequence) = column.owned_sequence.filter(|_| is_identity(column)) else {
        let message = format!("{label} is not an identity column");
        if !if_exists {
            return wrong_state(message);
        }
        ddl.effects_mut().notice(sqlstate::SUCCESSFUL_COMPLETION, format!("{message}, skipping"));
        return Ok(());
    };
    column.generated = Generated::No;
    column.owned_sequence = None;
    ddl.put_relation(table);
    ddl.effects_mut().record_schema_change(sequence, Rows::Unaffected);
    ddl.apply(vec![catalog::DescriptorChange::Remove(sequence)]);
    Ok(())
}

/// Validates the target of `SET STATISTICS` and returns the value to store. A target above the
/// maximum is lowered, with a warning.
pub(crate) fn check_statistics_target(
    effects: &mut EffectLog,
    target: Option<i32>,
) -> SqlResult<Option<i32>> {
    if let Some(target @ ..-1) = target {
        let message = format!("statistics target {target} is too low");
        return Err(error(sqlstate::INVALID_PARAMETER_VALUE, message));
    }
    if target.is_some_and(|target| target > MAXIMUM_TARGET) {
        let message = format!("lowering statistics target to {MAXIMUM_TARGET}");
        effects.warning(sqlstate::INVALID_PARAMETER_VALUE, message);
    }
    Ok(target.map(|target| target.min(MAXIMUM_TARGET)))
}

/// Fails if an object selected by `filter` depends on the column's current type.
pub(crate) fn require_retypable(
    scope: &Scope<'_>,
    table: &Relation,
    column: &Column,
    filter: impl Fn(Object) -> bool,
) -> SqlResult<()> {
    let name = &column.name;
    let mut users = uses::definitions_using(scope, Object::Column(table.oid, column.number));
    users.extend(crate::publication::members_of_column(scope.catalog(), table.oid, column.number));
    for (user, _) in users.into_iter().filter(|(user, _)| filter(*user)) {
        let depends =
            format!("{} depends on column \"{name}\"", display::describe_object(scope, user));
        let (usage, detail) = match user {
            Object::Column(_, number) => {
                let generated = table.column_by_number(number).map_or("", |column| &column.name);
                (
                    "by a generated column",
                    format!("Column \"{name}\" is used by generated column \"{generated}\"."),
                )
            }
            Object::Relation(_) => ("by a view or rule", format!("rule _RETURN on {depends}")),
            // PostgreSQL has this wording for column lists too.
            Object::PublicationMember(_) => ("by a publication WHERE clause", depends),
            Object::Policy(..) => ("in a policy definition", depends),
            Object::Trigger(..) => ("in a trigger definition", depends),
            Object::Routine(_) => ("by a function or procedure", depends),
            // Statistics objects and the table's own checks and indexes do not block the change,
            // because they are bound again for the new type.
            Object::Statistics(_) => continue,
            _ if user.table() == Some(table.oid) => continue,
            _ => ("by another object", depends),
        };
        return Err(
            unsupported(format!("cannot alter type of a column used {usage}")).detail(detail)
        );
    }
    Ok(())
}

fn set_type(
    ddl: &mut DdlContext<'_>,
    mut table: Relation,
    position: usize,
    type_name: &TypeName,
    collation: Option<&syntax::ast::ObjectName>,
    using: Option<&Expr>,
) -> SqlResult<()> {
    let old = table.clone();
    let column = old.columns[position].clone();
    let new = type_names::resolve_column_type(ddl.scope(), &mut type_name.clone(), &column.name)?;
    let before = SqlType::with_modifier(column.type_oid, column.modifier);
    require_retypable(ddl.scope(), &table, &column, |_| true)?;
    retype::require_not_member_of_itself(ddl.scope(), &table, new.oid)?;
    retype::require_row_type_unstored(ddl.catalog(), &table)?;
    let types = ddl.catalog();
    let transform = match using {
        Some(expr) => {
            let old_row = ddl.effects().relation_before_rewrite(table.oid).unwrap_or(&table);
            Some(expressions::bind_transform(ddl.scope(), old_row, &column, new, expr)?)
        }
        None => {
            let castable =
                functions::find_cast(types, before.oid, new.oid, CastContext::Assignment);
            if castable.is_none() {
                let shown = display::type_with_modifier(ddl.scope(), new);
                return Err(error(
                    sqlstate::DATATYPE_MISMATCH,
                    format!(
                        "column \"{}\" cannot be cast automatically to type {}",
                        column.name,
                        display::type_name(ddl.scope(), new.oid)
                    ),
                )
                .hint(format!(
                    "You might need to specify \"USING {}::{shown}\".",
                    catalog::quote_identifier(&column.name)
                )));
            }
            None
        }
    };
    if column.merges_deltas() {
        column_options::require_delta_type(&Column { type_oid: new.oid, ..column.clone() })?;
    }
    if is_identity(&column) {
        columns::require_identity_type(new.oid)?;
    }
    expressions::require_default_fits(ddl.scope(), &table, &column, new)?;
    let keeps_rows = using.is_none() && type_names::is_same_on_disk(before, new);
    let changed = &mut table.columns[position];
    changed.type_oid = new.oid;
    changed.modifier = new.modifier;
    if !keeps_rows {
        changed.missing = None;
    }
    let collation = collation::resolve_for_type(ddl.scope(), collation, new.oid)?;
    table.columns[position].collation = collation;
    expressions::rebind_expressions(ddl.scope(), &mut table, &column.name)?;
    index_method::reclassify_indexes(ddl.scope(), &mut table)?;
    let has_new_order =
        crate::sort_keys::update_formats(ddl.scope(), &old, &mut table, column.number)?;
    if keeps_rows && !has_new_order {
        ddl.effects_mut().record_schema_change(table.oid, Rows::Unaffected);
    } else {
        let mut columns = vec![None; table.columns.len()];
        // Without USING, the new value is the old value, converted to the new type by an assignment
        // cast.
        columns[position] =
            Some(transform.unwrap_or_else(|| catalog::quote_identifier(&column.name)));
        rewrite::rewrite_table(ddl, &mut table, old, columns)?;
        let checks: Vec<RowWork> = table
            .constraints
            .iter()
            .filter(|constraint| constraint.validated)
            .filter_map(|constraint| match &constraint.kind {
                ConstraintKind::Check { columns, .. } if columns.contains(&column.number) => {
                    Some(RowWork::ValidateCheck { table: table.oid, constraint: constraint.oid })
                }
                _ => None,
            })
            .collect();
        checks.into_iter().for_each(|work| ddl.effects_mut().schedule(work));
    }
    if let Some(sequence) = column.owned_sequence.filter(|_| is_identity(&column)) {
        let name = TypeName::system(
            match new.oid {
                oid::INT2 => "int2",
                oid::INT4 => "int4",
                _ => "int8",
            },
            0,
        );
        sequence::set_sequence_options(ddl, sequence, &[SequenceOption::As(name)])?;
    }
    ddl.put_relation(table);
    Ok(())
}
