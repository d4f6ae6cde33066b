//! `pg_get_*def`, `pg_get_expr`, and the functions that return comments.

use functions::tables;
use types::{Datum, Oid, SqlError, SqlResult, sqlstate};

use super::{Arguments, describe, named_objects, undefined_relation};
use crate::definitions;
use crate::descriptor::{Relation, UserTypeKind};
use crate::facts::text;
use crate::names::qualified;
use crate::objects;
use crate::pg_catalog::{constraints, partitions};
use crate::scope::{Scope, format_type, opt_text, part_oid};

pub(super) fn call(
    scope: &Scope<'_>,
    name: &str,
    arguments: &Arguments<'_>,
) -> Option<SqlResult<Datum>> {
    let catalog = scope.catalog;
    if name == "pg_get_functiondef"
        && let Some(name) = aggregate_name(scope, arguments.oid(0))
    {
        let message = format!("\"{name}\" is an aggregate function");
        return Some(Err(SqlError::new(sqlstate::WRONG_OBJECT_TYPE, message)));
    }
    if matches!(name, "pg_describe_object" | "pg_identify_object")
        && let Err(error) = named_objects::check_class(name, arguments.oid(0), arguments.oid(1))
    {
        return Some(Err(error));
    }
    if let Some(answer) = super::routines::call(scope, name, arguments) {
        return Some(Ok(answer));
    }
    let answer = match name {
        "pg_get_indexdef" => index(scope, arguments),
        "pg_get_constraintdef" => constraint(scope, arguments.oid(0), arguments.boolean(1)),
        "pg_get_viewdef" => return Some(view(scope, arguments)),
        "pg_get_ruledef" => rule(scope, arguments.oid(0), arguments.boolean(1)),
        "pg_get_expr" => {
            let relation = scope.catalog.relation(arguments.oid(1)).map(|relation| &**relation);
            text(&definitions::expressions(
                scope,
                relation,
                arguments.text(0),
                arguments.boolean(2),
            ))
        }
        "pg_get_userbyid" => text(&scope.role_name(arguments.oid(0))),
        "pg_get_serial_sequence" => return Some(serial_sequence(scope, arguments)),
        "pg_get_function_arguments" | "pg_get_function_identity_arguments" => {
            function_arguments(scope, arguments.oid(0), name == "pg_get_function_arguments")
        }
        "pg_get_function_result" => function_result(scope, arguments.oid(0)),
        "pg_get_function_arg_default" | "pg_get_function_sqlbody" => Datum::Null,
        "pg_get_replica_identity_index" => catalog
            .relation(arguments.oid(0))
            .and_then(|table| crate::publications::identity_index(table))
            .map_or(Datum::Null, |index| Datum::Oid(index.oid)),
        "pg_get_partkeydef" => opt_text(
            catalog
                .relation(arguments.oid(0))
                .and_then(|relation| partitions::key_definition(scope, relation))
                .as_deref(),
        ),
        "pg_get_partition_constraintdef" => opt_text(
            catalog
                .relation(arguments.oid(0))
                .and_then(|relation| partitions::constraint_text(scope, relation))
                .as_deref(),
        ),
        "pg_get_statisticsobjdef_expressions" => {
            crate::statistics::shown_expressions(scope, arguments.oid(0)).unwrap_or_default()
        }
        "pg_get_statisticsobjdef" => {
            let sql = crate::statistics::definition(scope, arguments.oid(0));
            sql.map_or(Datum::Null, |sql| text(&sql))
        }
        "pg_get_statisticsobjdef_columns" => {
            let names = crate::statistics::shown_columns(scope, arguments.oid(0));
            names.map_or(Datum::Null, |names| text(&names))
        }
        "pg_get_triggerdef" => {
            crate::triggers::definition(scope, arguments.oid(0), arguments.boolean(1))
                .map_or(Datum::Null, |sql| text(&sql))
        }
        "pg_get_functiondef" => function_definition(scope, arguments.oid(0)),
        "obj_description" if arguments.text(1) == "pg_largeobject" => {
            return Some(crate::large_objects::description(scope, arguments.oid(0)));
        }
        "obj_description" => {
            let class = (arguments.len() > 1).then(|| arguments.text(1));
            description(scope, arguments.oid(0), class, 0)
        }
        "col_description" => {
            let part = i32::try_from(arguments.integer(1)).unwrap_or(0);
            description(scope, arguments.oid(0), Some("pg_class"), part)
        }
        "shobj_description" => shared_description(scope, arguments.oid(0), arguments.text(1)),
        "pg_identify_object" => {
            let (class, object) = (arguments.oid(0), arguments.oid(1));
            super::identify::identify_object(scope, class, object, arguments.integer(2))
        }
        "pg_describe_object" => {
            let (class, object) = (arguments.oid(0), arguments.oid(1));
            describe::object(scope, class, object, arguments.integer(2))
                .map_or(Datum::Null, |shown| text(&shown))
        }
        _ => return None,
    };
    Some(Ok(answer))
}

/// The comment on a database or a role. `class` is the name of the object's catalog.
fn shared_description(scope: &Scope<'_>, oid: Oid, class: &str) -> Datum {
    let catalog = scope.catalog;
    match class {
        "pg_database" => opt_text(
            catalog
                .databases()
                .find(|database| database.oid == oid)
                .and_then(|database| database.comment.as_deref()),
        ),
        "pg_authid" => opt_text(catalog.role(oid).and_then(|role| role.comment.as_deref())),
        _ => Datum::Null,
    }
}

/// The name of a function, if it is an aggregate.
fn aggregate_name<'a>(scope: &Scope<'a>, oid: Oid) -> Option<&'a str> {
    use functions::definition::FunctionKind;
    match tables::function(oid) {
        Some(known) => (known.kind == FunctionKind::Aggregate).then_some(&*known.name),
        None => {
            let routine = scope.catalog.routine(oid)?;
            routine.aggregate.is_some().then_some(&routine.name)
        }
    }
}

fn index(scope: &Scope<'_>, arguments: &Arguments<'_>) -> Datum {
    let oid = arguments.oid(0);
    let Some(relation) = scope.catalog.table_of_index(oid) else { return Datum::Null };
    let Some(index) = relation.index_by_oid(oid) else { return Datum::Null };
    let pretty = arguments.boolean(2);
    match arguments.integer(1) {
        0 => text(&definitions::index(scope, relation, index, !pretty)),
        number => {
            let number = usize::try_from(number).unwrap_or(0);
            text(
                &definitions::index_column(scope, relation, index, number, pretty)
                    .unwrap_or_default(),
            )
        }
    }
}

fn constraint(scope: &Scope<'_>, oid: Oid, pretty: bool) -> Datum {
    for relation in scope.catalog.relations_holding(oid) {
        if let Some(found) = relation.constraints.iter().find(|found| found.oid == oid) {
            return text(&definitions::constraint(scope, relation, found, pretty));
        }
        if let Some(found) = relation.triggers.iter().find(|one| one.constraint_oid() == Some(oid))
        {
            let deferrable = if found.deferrable { " DEFERRABLE" } else { "" };
            let initially = if found.initially_deferred() { " INITIALLY DEFERRED" } else { "" };
            return text(&format!("TRIGGER{deferrable}{initially}"));
        }
    }
    for user_type in scope.catalog.types_holding(oid) {
        let UserTypeKind::Domain { checks, base, .. } = &user_type.kind else { continue };
        for ((name, sql), part) in checks.iter().zip(0..) {
            if part_oid(user_type.oid, part) == oid {
                let condition = definitions::domain_check(scope, *base, sql, pretty);
                let validity = if user_type.unvalidated.contains(name) { " NOT VALID" } else { "" };
                return text(&format!("CHECK ({condition}){validity}"));
            }
        }
    }
    Datum::Null
}

fn view(scope: &Scope<'_>, arguments: &Arguments<'_>) -> SqlResult<Datum> {
    let oid = if arguments.is_text(0) {
        let name = arguments.text(0);
        objects::relation_oid(scope.catalog, scope.context, name)
            .ok_or_else(|| undefined_relation(name))?
    } else {
        arguments.oid(0)
    };
    // An integer argument is the line width, and implies the pretty form.
    let pretty = match arguments.len() {
        0 | 1 => false,
        _ => arguments.integer(1) != 0 || arguments.boolean(1),
    };
    let width = if arguments.len() > 1 { arguments.integer(1) } else { 0 };
    let width = usize::try_from(width).unwrap_or(0);
    let relation = scope.catalog.relation(oid);
    Ok(relation
        .and_then(|relation| definitions::view_within(scope, relation, pretty, width))
        .map_or(Datum::Null, |sql| text(&sql)))
}

fn rule(scope: &Scope<'_>, oid: Oid, pretty: bool) -> Datum {
    let found = scope
        .catalog
        .relations_holding(oid)
        .find(|relation| relation.view.is_some() && part_oid(relation.oid, 0) == oid);
    let Some(relation) = found else { return Datum::Null };
    let name =
        objects::relation_name(scope.catalog, scope.context, relation.oid).filter(|_| pretty);
    let name =
        name.unwrap_or_else(|| qualified(&scope.schema_name(relation.schema), &relation.name));
    let query = definitions::view(scope, relation, pretty).unwrap_or_default();
    text(&format!("CREATE RULE \"_RETURN\" AS\n    ON SELECT TO {name} DO INSTEAD {query}"))
}

fn serial_sequence(scope: &Scope<'_>, arguments: &Arguments<'_>) -> SqlResult<Datum> {
    let (table, column) = (arguments.text(0), arguments.text(1));
    let relation = objects::relation_oid(scope.catalog, scope.context, table)
        .and_then(|oid| scope.catalog.relation(oid))
        .ok_or_else(|| undefined_relation(table))?;
    let found = relation.column(column).ok_or_else(|| {
        types::SqlError::new(
            types::sqlstate::UNDEFINED_COLUMN,
            format!("column \"{column}\" of relation \"{}\" does not exist", relation.name),
        )
    })?;
    Ok(owned_sequence(scope, relation, found.number).map_or(Datum::Null, |sequence| {
        let schema = match sequence.is_temporary() {
            true => "pg_temp".to_owned(),
            false => scope.schema_name(sequence.schema),
        };
        text(&qualified(&schema, &sequence.name))
    }))
}

fn owned_sequence<'a>(scope: &Scope<'a>, relation: &Relation, number: i16) -> Option<&'a Relation> {
    let column = relation.column_by_number(number)?;
    // The column's own entry is stale after ALTER SEQUENCE … OWNED BY.
    let recorded = column.owned_sequence.and_then(|sequence| scope.catalog.relation(sequence));
    let others =
        std::iter::once(relation.oid).flat_map(|oid| scope.catalog.relations_mentioning(oid));
    (recorded.into_iter().chain(others))
        .find(|candidate| {
            candidate.sequence.as_ref().is_some_and(|s| s.owned_by == Some((relation.oid, number)))
        })
        .map(|sequence| &**sequence)
}

fn function_arguments(scope: &Scope<'_>, oid: Oid, with_defaults: bool) -> Datum {
    let Some(function) = tables::function(oid) else { return Datum::Null };
    let count = function.arguments.len();
    let first_default = count.saturating_sub(function.defaults.len());
    let mut parts: Vec<String> = Vec::new();
    for (position, argument) in function.arguments.iter().enumerate() {
        let mut part = String::new();
        if function.variadic != 0 && position + 1 == count {
            part.push_str("VARIADIC ");
        }
        if let Some(name) = function.argument_names.get(position).filter(|name| !name.is_empty()) {
            part.push_str(&crate::quote_identifier(name));
            part.push(' ');
        }
        part.push_str(&format_type(scope.catalog, *argument, -1));
        if with_defaults && position >= first_default {
            part.push_str(&format!(" DEFAULT {}", function.defaults[position - first_default]));
        }
        parts.push(part);
    }
    if with_defaults {
        for (name, type_oid) in &function.columns {
            let type_name = format_type(scope.catalog, *type_oid, -1);
            parts.push(format!("OUT {} {type_name}", crate::quote_identifier(name)));
        }
    }
    text(&parts.join(", "))
}

fn function_result(scope: &Scope<'_>, oid: Oid) -> Datum {
    use functions::definition::FunctionKind;
    let Some(function) = tables::function(oid) else { return Datum::Null };
    let result = format_type(scope.catalog, function.result, -1);
    match function.kind {
        FunctionKind::SetReturning => text(&format!("SETOF {result}")),
        FunctionKind::Procedure => Datum::Null,
        _ => text(&result),
    }
}

fn function_definition(scope: &Scope<'_>, oid: Oid) -> Datum {
    let Some(function) = tables::function(oid) else { return Datum::Null };
    let show = |datum: Datum| match datum {
        Datum::Text(text) => text.to_string(),
        _ => String::new(),
    };
    let strict = if function.strict { " STRICT" } else { "" };
    text(&format!(
        "CREATE OR REPLACE FUNCTION pg_catalog.{}({})\n RETURNS {}\n LANGUAGE internal\n {:?}{strict}\nAS $function${}$function$\n",
        crate::quote_identifier(&function.name),
        show(function_arguments(scope, oid, true)),
        show(function_result(scope, oid)),
        function.volatility,
        function.name,
    ).replace("\n Immutable", "\n IMMUTABLE").replace("\n Stable", "\n STABLE").replace("\n Volatile", "\n"))
}

fn description(scope: &Scope<'_>, object: Oid, class: Option<&str>, part: i32) -> Datum {
    let class = class.map(|name| match name {
        "pg_class" => constraints::CLASS_CATALOG,
        "pg_constraint" => constraints::CONSTRAINT_CATALOG,
        "pg_namespace" => constraints::NAMESPACE_CATALOG,
        "pg_type" => constraints::TYPE_CATALOG,
        "pg_proc" => constraints::PROC_CATALOG,
        "pg_operator" => constraints::OPERATOR_CATALOG,
        "pg_subscription" => crate::subscriptions::SUBSCRIPTION_CATALOG,
        "pg_collation" => crate::collations::COLLATION_CATALOG,
        "pg_publication" => crate::pg_catalog::publications::PUBLICATION_CATALOG,
        "pg_cast" => constraints::CAST_CATALOG,
        "pg_trigger" => constraints::TRIGGER_CATALOG,
        "pg_extension" => constraints::EXTENSION_CATALOG,
        "pg_ts_config" => crate::pg_catalog::text_search::Class::Configuration as Oid,
        "pg_ts_dict" => crate::pg_catalog::text_search::Class::Dictionary as Oid,
        "pg_policy" => constraints::POLICY_CATALOG,
        "pg_statistic_ext" => constraints::STATISTICS_CATALOG,
        _ => 0,
    });
    constraints::comments(
        &scope.within(scope.catalog.holding(object)),
        Some(object),
        Some(part.into()),
    )
    .into_iter()
    .find(|(_, found, number, _)| class.is_none_or(|class| class == *found) && *number == part)
    .map_or(Datum::Null, |(_, _, _, comment)| text(&comment))
}
