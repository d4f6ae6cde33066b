//! `routines` and `parameters`, for built-in and user-defined functions and procedures.

use functions::definition::{FunctionKind, Volatility};
use types::{Datum, Oid};

use super::{Builder, columns, yes_or_no};
use crate::definitions;
use crate::descriptor::Routine;
use crate::facts::text;
use crate::privileges;

/// The user-defined routines that the current role may execute.
fn executable_routines<'a>(builder: &Builder<'a>) -> Vec<&'a Routine> {
    let scope = builder.scope;
    let role = scope.context.current_role();
    let may_call =
        |known: &&Routine| privileges::has_routine_privilege(scope.catalog, role, known, false);
    scope.catalog.routines().map(|known| &**known).filter(may_call).collect()
}

fn is_owned(builder: &Builder<'_>, routine: &Routine) -> bool {
    let scope = builder.scope;
    privileges::has_privileges_of(scope.catalog, scope.context.current_role(), routine.owner)
}

/// The `information_schema` columns that describe a type: `data_type`, and the catalog, schema and
/// name columns that start with `prefix`.
fn type_columns(builder: &Builder<'_>, type_oid: Oid, prefix: &str) -> Vec<(String, Datum)> {
    let (schema, name) = columns::udt_name(builder.scope, type_oid);
    vec![
        ("data_type".to_owned(), columns::data_type(builder.scope, type_oid)),
        (format!("{prefix}_catalog"), builder.database()),
        (format!("{prefix}_schema"), builder.schema(schema)),
        (format!("{prefix}_name"), name),
    ]
}

fn put(builder: &mut Builder<'_>, row: &[(&str, Datum)], types: Vec<(String, Datum)>) {
    let types = types.iter().map(|(name, value)| (name.as_str(), value.clone()));
    let row: Vec<(&str, Datum)> = row.iter().cloned().chain(types).collect();
    builder.row(&row);
}

/// The columns of `information_schema.routines` that are filled in the same way for built-in and
/// user-defined routines.
fn common(
    builder: &Builder<'_>,
    schema: Datum,
    name: &str,
    number: Oid,
) -> Vec<(&'static str, Datum)> {
    vec![
        ("specific_catalog", builder.database()),
        ("specific_schema", schema.clone()),
        ("specific_name", text(&format!("{name}_{number}"))),
        ("routine_catalog", builder.database()),
        ("routine_schema", schema),
        ("routine_name", text(name)),
        ("parameter_style", text("GENERAL")),
        ("sql_data_access", text("MODIFIES")),
        ("schema_level_routine", yes_or_no(true)),
        ("max_dynamic_result_sets", Datum::Int4(0)),
        ("as_locator", yes_or_no(false)),
        ("is_udt_dependent", yes_or_no(false)),
    ]
}

pub(super) fn routines(builder: &mut Builder<'_>) {
    for function in functions::tables::all_functions() {
        let kind = match function.kind {
            FunctionKind::Procedure => text("PROCEDURE"),
            FunctionKind::Scalar | FunctionKind::SetReturning => text("FUNCTION"),
            FunctionKind::Aggregate | FunctionKind::Window => Datum::Null,
        };
        let schema = builder.schema(crate::pg_catalog::routines::function_schema(function));
        let mut row = common(builder, schema, &function.name, function.oid);
        row.extend([
            ("routine_type", kind),
            ("routine_body", text("EXTERNAL")),
            ("external_language", text("INTERNAL")),
            ("is_deterministic", yes_or_no(function.volatility == Volatility::Immutable)),
            ("is_null_call", yes_or_no(function.strict)),
            ("security_type", text("INVOKER")),
            ("dtd_identifier", text("0")),
        ]);
        put(builder, &row, type_columns(builder, function.result, "type_udt"));
    }
    for routine in executable_routines(builder) {
        let kind = match routine.kind_word() {
            "aggregate" => Datum::Null,
            word => text(&word.to_uppercase()),
        };
        let is_sql = routine.language == "sql";
        let has_text = is_owned(builder, routine) && routine.standard_body.is_none();
        let mut row = common(builder, builder.schema(routine.schema), &routine.name, routine.oid);
        row.extend([
            ("routine_type", kind),
            ("routine_body", text(if is_sql { "SQL" } else { "EXTERNAL" })),
            ("routine_definition", if has_text { text(&routine.body) } else { Datum::Null }),
            ("external_language", text(&routine.language.to_uppercase())),
            ("is_deterministic", yes_or_no(routine.volatility == 'i')),
            ("security_type", text(if routine.security_definer { "DEFINER" } else { "INVOKER" })),
        ]);
        // A procedure has no result type and no `is_null_call`.
        if routine.procedure {
            put(builder, &row, Vec::new());
        } else {
            row.push(("is_null_call", yes_or_no(routine.strict)));
            row.push(("dtd_identifier", text("0")));
            put(builder, &row, type_columns(builder, routine.result, "type_udt"));
        }
    }
}

/// The columns of one parameter. Positions start at 1.
fn parameter(
    builder: &Builder<'_>,
    (schema, routine): (Datum, String),
    position: i32,
    name: &str,
    mode: char,
) -> Vec<(&'static str, Datum)> {
    let mode = match mode {
        'o' | 't' => "OUT",
        'b' => "INOUT",
        _ => "IN",
    };
    vec![
        ("specific_catalog", builder.database()),
        ("specific_schema", schema),
        ("specific_name", text(&routine)),
        ("ordinal_position", Datum::Int4(position)),
        ("parameter_mode", text(mode)),
        ("is_result", yes_or_no(false)),
        ("as_locator", yes_or_no(false)),
        ("parameter_name", if name.is_empty() { Datum::Null } else { text(name) }),
        ("dtd_identifier", text(&position.to_string())),
    ]
}

pub(super) fn parameters(builder: &mut Builder<'_>) {
    for function in functions::tables::all_functions() {
        let schema = builder.schema(crate::pg_catalog::routines::function_schema(function));
        for (argument, position) in function.arguments.iter().zip(1_i32..) {
            let name = function.argument_names.get(position as usize - 1).map(String::as_str);
            let of = (schema.clone(), format!("{}_{}", function.name, function.oid));
            let row = parameter(builder, of, position, name.unwrap_or_default(), 'i');
            put(builder, &row, type_columns(builder, *argument, "udt"));
        }
    }
    for routine in executable_routines(builder) {
        let is_owned = is_owned(builder, routine);
        for (argument, position) in routine.arguments.iter().zip(1_i32..) {
            let of = (builder.schema(routine.schema), format!("{}_{}", routine.name, routine.oid));
            let mut row = parameter(builder, of, position, &argument.name, argument.mode);
            if let Some(sql) = argument.default.as_deref().filter(|_| is_owned) {
                let shown = definitions::expression(builder.scope, None, sql, false);
                row.push(("parameter_default", text(&shown)));
            }
            put(builder, &row, type_columns(builder, argument.type_oid, "udt"));
        }
    }
}
