//! CREATE, ALTER and DROP STATISTICS.

use std::collections::BTreeMap;

use catalog::bound::{Owner, Usage};
use catalog::statistics::ExtendedStatistics;
use catalog::{AttributeNumber, Catalog, Descriptor, Relation, RelationKind};
use syntax::ast::{AlterStatistics, CreateStatistics, DropObjects, Expr, FromItem, ObjectName};
use types::{Oid, SqlError, SqlResult, oid, sqlstate};

use crate::context::{DdlContext, Scope};
use crate::dependents::Object;
use crate::display::{self, dotted_name};
use crate::errors::{error, must_be_owner, unsupported, without_position};
use crate::privileges::Intent;
use crate::table::constraints;
use crate::{lookup, names, privileges, stored};

const COLUMNS_MAX: usize = 8;

const TARGET_MAX: i32 = 10_000;

const SYSTEM_COLUMNS: [&str; 6] = ["ctid", "xmin", "cmin", "xmax", "cmax", "tableoid"];

fn undefined_statistics(name: &ObjectName) -> SqlError {
    let message = format!("statistics object \"{}\" does not exist", dotted_name(name));
    error(sqlstate::UNDEFINED_OBJECT, message)
}

/// Converts the statistics kinds that CREATE STATISTICS names to the letters of
/// `pg_statistic_ext.stxkind`. An empty list selects all kinds.
fn parse_kinds(words: &[String]) -> SqlResult<String> {
    let known = [("ndistinct", 'd'), ("dependencies", 'f'), ("mcv", 'm')];
    for word in words {
        if !known.iter().any(|(known, _)| known == word) {
            let message = format!("unrecognized statistics kind \"{word}\"");
            return Err(error(sqlstate::SYNTAX_ERROR, message));
        }
    }
    let asked = |word: &str| words.is_empty() || words.iter().any(|known| known == word);
    Ok(known.iter().filter(|(word, _)| asked(word)).map(|(_, kind)| *kind).collect())
}

pub(crate) fn create_statistics(
    ddl: &mut DdlContext<'_>,
    create: &CreateStatistics,
) -> SqlResult<()> {
    ddl.effects_mut().set_tag("CREATE STATISTICS");
    let Some(FromItem::Table(table)) = create.from.first() else {
        return Err(unsupported(
            "CREATE STATISTICS only supports relation names in the FROM clause",
        ));
    };
    if create.from.len() > 1 {
        return Err(unsupported("only a single relation is allowed in CREATE STATISTICS"));
    }
    let relation =
        lookup::resolve_relation(ddl.scope(), &table.relation.name).map_err(without_position)?;
    require_owned_table(ddl.scope(), &relation)?;
    let (schema, name) = match &create.name {
        Some(name) => {
            let schema = lookup::creation_schema(ddl.scope(), name).map_err(without_position)?;
            (schema, name.name().to_owned())
        }
        None => {
            if let Some(schema) = ddl.catalog().schema(relation.schema) {
                privileges::require_create(ddl.scope(), schema)?;
            }
            let names: Vec<String> = create.expressions.iter().map(column_name).collect();
            (
                relation.schema,
                names::choose_statistics_name(
                    ddl.catalog(),
                    &relation,
                    &names::join_column_names(&names),
                ),
            )
        }
    };
    if ddl.catalog().statistics_by_name(schema, &name).is_some() {
        let message = format!("statistics object \"{name}\" already exists");
        if create.if_not_exists {
            ddl.effects_mut().notice(sqlstate::DUPLICATE_OBJECT, format!("{message}, skipping"));
            return Ok(());
        }
        return Err(error(sqlstate::DUPLICATE_OBJECT, message));
    }
    let columns = resolve_columns(ddl.scope(), create, &relation)?;
    let expressions = bind_expressions(ddl.scope(), create, &relation)?;
    let kinds = match (columns.len(), expressions.len()) {
        (0, 1) if !create.kinds.is_empty() => {
            return Err(unsupported(
                "when building statistics on a single expression, statistics kinds may not be specified",
            ));
        }
        (0, 1) => "e".to_owned(),
        (_, 0) => parse_kinds(&create.kinds)?,
        _ => parse_kinds(&create.kinds)? + "e",
    };
    let mut sorted = columns;
    sorted.sort_unstable();
    if sorted.len() < 2 && expressions.is_empty() {
        return Err(error(
            sqlstate::INVALID_OBJECT_DEFINITION,
            "extended statistics require at least 2 columns",
        ));
    }
    if sorted.array_windows().any(|[one, next]| one == next) {
        return Err(error(
            sqlstate::DUPLICATE_COLUMN,
            "duplicate column name in statistics definition",
        ));
    }
    let statistics = ExtendedStatistics {
        oid: ddl.allocate_oid_in(schema)?,
        name,
        schema,
        owner: ddl.role(),
        table: relation.oid,
        columns: sorted,
        kinds,
        target: -1,
        comment: None,
        expressions,
    };
    ddl.put(Descriptor::Statistics(statistics));
    ddl.effects_mut().record_schema_use(relation.oid);
    Ok(())
}

/// Copies a statistics object for `LIKE … INCLUDING STATISTICS`. `numbers` maps the source's column
/// numbers to those of `table`.
pub(crate) fn copy_statistics(
    ddl: &mut DdlContext<'_>,
    table: &Relation,
    copied: &ExtendedStatistics,
    numbers: &BTreeMap<AttributeNumber, AttributeNumber>,
    with_comment: bool,
) -> SqlResult<()> {
    let mut columns: Vec<AttributeNumber> =
        copied.columns.iter().filter_map(|number| numbers.get(number)).copied().collect();
    columns.sort_unstable();
    let named = columns.iter().filter_map(|number| table.column_by_number(*number));
    let names: Vec<String> = named
        .map(|column| column.name.clone())
        .chain(copied.expressions.iter().map(|_| "expr".to_owned()))
        .collect();
    let statistics = ExtendedStatistics {
        oid: ddl.allocate_oid_in(table.schema)?,
        name: names::choose_statistics_name(
            ddl.catalog(),
            table,
            &names::join_column_names(&names),
        ),
        schema: table.schema,
        owner: ddl.role(),
        table: table.oid,
        columns,
        kinds: copied.kinds.clone(),
        target: -1,
        comment: copied.comment.clone().filter(|_| with_comment),
        expressions: copied.expressions.clone(),
    };
    ddl.put(Descriptor::Statistics(statistics));
    Ok(())
}

fn require_owned_table(scope: &Scope<'_>, relation: &Relation) -> SqlResult<()> {
    let kind = match relation.kind {
        RelationKind::Table | RelationKind::MaterializedView | RelationKind::Virtual => {
            return privileges::require_relation_owner(scope, relation);
        }
        RelationKind::Sequence => "sequences",
        RelationKind::View | RelationKind::VirtualView => "views",
    };
    let message = format!("cannot define statistics for relation \"{}\"", relation.name);
    Err(error(sqlstate::WRONG_OBJECT_TYPE, message)
        .detail(format!("This operation is not supported for {kind}.")))
}

fn resolve_columns(
    scope: &Scope<'_>,
    create: &CreateStatistics,
    relation: &Relation,
) -> SqlResult<Vec<AttributeNumber>> {
    if create.expressions.len() > COLUMNS_MAX {
        return Err(error(
            sqlstate::TOO_MANY_COLUMNS,
            format!("cannot have more than {COLUMNS_MAX} columns in statistics"),
        ));
    }
    let one = |name: &String| {
        let Some(column) = relation.column(name) else {
            if SYSTEM_COLUMNS.contains(&name.as_str()) {
                return Err(unsupported("statistics creation on system columns is not supported"));
            }
            let message = format!("column \"{name}\" does not exist");
            return Err(error(sqlstate::UNDEFINED_COLUMN, message));
        };
        if column.type_oid == oid::XID
            || constraints::require_ordered(scope, column.type_oid).is_err()
        {
            return Err(unsupported(format!(
                "column \"{name}\" cannot be used in statistics because its type {} has no \
                 default btree operator class",
                display::type_name(scope, column.type_oid)
            )));
        }
        Ok(column.number)
    };
    create.expressions.iter().filter_map(plain_column).map(one).collect()
}

fn bind_expressions(
    scope: &Scope<'_>,
    create: &CreateStatistics,
    table: &Relation,
) -> SqlResult<Vec<String>> {
    let mut texts = Vec::new();
    for expr in create.expressions.iter().filter(|expr| plain_column(expr).is_none()) {
        limits::check();
        let text = stored::bind(scope, Owner::Relation(table), Usage::IndexKey, expr)?.0;
        if texts.contains(&text) {
            let message = "duplicate expression in statistics definition";
            return Err(error(sqlstate::DUPLICATE_COLUMN, message));
        }
        texts.push(text);
    }
    Ok(texts)
}

/// Binds the table's statistics expressions again after a change of column types.
pub(crate) fn rebind_statistics(ddl: &mut DdlContext<'_>, table: &Relation) -> SqlResult<()> {
    let objects = ddl.catalog().statistics_of(table.oid).filter(|one| !one.expressions.is_empty());
    for old in objects.cloned().collect::<Vec<_>>() {
        let mut new = (*old).clone();
        for text in &mut new.expressions {
            let expr = stored::to_syntax(ddl.catalog(), table, text)?;
            let bound = ddl.scope().with_stored_text(|| {
                stored::bind(ddl.scope(), Owner::Relation(table), Usage::IndexKey, &expr)
            });
            *text = bound.map_err(without_position)?.0;
        }
        if new != *old {
            ddl.put(Descriptor::Statistics(new));
        }
    }
    Ok(())
}

/// Finds a statistics object by name. Fails unless the current role may change it.
fn find_owned_statistics(
    scope: &Scope<'_>,
    name: &ObjectName,
    intent: Intent,
) -> SqlResult<ExtendedStatistics> {
    let (schema, last) = lookup::split_name(scope.environment(), name)?;
    privileges::check_schema_usage(scope, schema)?;
    let schemas = match schema {
        Some(schema) => vec![lookup::resolve_schema(scope.catalog(), schema)?.oid],
        None => scope.search_path(),
    };
    let mut found = schemas.iter();
    let found = found.find_map(|schema| scope.catalog().statistics_by_name(*schema, last));
    let found = found.ok_or_else(|| undefined_statistics(name))?;
    if !privileges::may_change(scope, intent, found.owner, found.schema) {
        return Err(must_be_owner("statistics object", &dotted_name(name)));
    }
    Ok((**found).clone())
}

pub(crate) fn alter_statistics(ddl: &mut DdlContext<'_>, alter: &AlterStatistics) -> SqlResult<()> {
    ddl.effects_mut().set_tag("ALTER STATISTICS");
    if alter.target < -1 {
        return Err(error(
            sqlstate::INVALID_PARAMETER_VALUE,
            format!("statistics target {} is too low", alter.target),
        ));
    }
    if alter.target > TARGET_MAX {
        ddl.effects_mut().warning(
            sqlstate::INVALID_PARAMETER_VALUE,
            format!("lowering statistics target to {TARGET_MAX}"),
        );
    }
    let mut statistics = match find_owned_statistics(ddl.scope(), &alter.name, Intent::Alter) {
        Err(failure) if alter.if_exists && failure.sqlstate() == sqlstate::UNDEFINED_OBJECT => {
            let message = format!("{}, skipping", failure.message());
            ddl.effects_mut().notice(sqlstate::SUCCESSFUL_COMPLETION, message);
            return Ok(());
        }
        found => found?,
    };
    statistics.target = alter.target.min(TARGET_MAX);
    ddl.put(Descriptor::Statistics(statistics));
    Ok(())
}

fn require_statistics_name_is_free(catalog: &Catalog, schema: Oid, name: &str) -> SqlResult<()> {
    if catalog.statistics_by_name(schema, name).is_none() {
        return Ok(());
    }
    let message = format!(
        "statistics object \"{name}\" already exists in schema \"{}\"",
        display::schema_name(catalog, schema)
    );
    Err(error(sqlstate::DUPLICATE_OBJECT, message))
}

pub(crate) fn rename_statistics(
    ddl: &mut DdlContext<'_>,
    name: &ObjectName,
    new: &str,
) -> SqlResult<()> {
    let mut statistics = find_owned_statistics(ddl.scope(), name, Intent::Alter)?;
    require_statistics_name_is_free(ddl.catalog(), statistics.schema, new)?;
    new.clone_into(&mut statistics.name);
    ddl.put(Descriptor::Statistics(statistics));
    Ok(())
}

pub(crate) fn set_statistics_owner(
    ddl: &mut DdlContext<'_>,
    name: &ObjectName,
    owner: Oid,
) -> SqlResult<()> {
    let mut statistics = find_owned_statistics(ddl.scope(), name, Intent::Alter)?;
    if statistics.owner != owner {
        privileges::require_may_transfer(ddl.scope(), statistics.schema, owner)?;
    }
    statistics.owner = owner;
    ddl.put(Descriptor::Statistics(statistics));
    Ok(())
}

pub(crate) fn set_statistics_schema(
    ddl: &mut DdlContext<'_>,
    name: &ObjectName,
    schema: &str,
) -> SqlResult<()> {
    let mut statistics = find_owned_statistics(ddl.scope(), name, Intent::Alter)?;
    let schema = lookup::resolve_schema(ddl.catalog(), schema)?;
    privileges::require_create(ddl.scope(), &schema)?;
    if statistics.schema != schema.oid {
        require_statistics_name_is_free(ddl.catalog(), schema.oid, &statistics.name)?;
        statistics.schema = schema.oid;
        ddl.put(Descriptor::Statistics(statistics));
    }
    Ok(())
}

pub(crate) fn comment_statistics(
    ddl: &mut DdlContext<'_>,
    name: &ObjectName,
    text: Option<String>,
) -> SqlResult<()> {
    let mut statistics = find_owned_statistics(ddl.scope(), name, Intent::Alter)?;
    statistics.comment = text;
    ddl.put(Descriptor::Statistics(statistics));
    Ok(())
}

/// Resolves the target of DROP STATISTICS; `None` if IF EXISTS skips it.
pub(crate) fn resolve_drop_target(
    ddl: &mut DdlContext<'_>,
    drop: &DropObjects,
    name: &ObjectName,
) -> SqlResult<Option<Object>> {
    match find_owned_statistics(ddl.scope(), name, Intent::Drop) {
        Err(failure)
            if drop.if_exists
                && [sqlstate::UNDEFINED_OBJECT, sqlstate::INVALID_SCHEMA_NAME]
                    .contains(&failure.sqlstate()) =>
        {
            let message = format!("{}, skipping", failure.message());
            ddl.effects_mut().notice(sqlstate::SUCCESSFUL_COMPLETION, message);
            Ok(None)
        }
        found => Ok(Some(Object::Statistics(found?.oid))),
    }
}

fn plain_column(expression: &Expr) -> Option<&String> {
    let Expr::ColumnRef(reference) = expression else { return None };
    reference.fields.last()
}

/// The word that `expression` contributes to a generated statistics name: the column name for a
/// column reference, otherwise `expr`.
fn column_name(expression: &Expr) -> String {
    match expression {
        Expr::ColumnRef(reference) => reference.fields.last().cloned().unwrap_or_default(),
        _ => "expr".to_owned(),
    }
}
