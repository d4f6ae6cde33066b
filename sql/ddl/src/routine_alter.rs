//! Finds the routine that a statement names, and implements ALTER and DROP for routines.

use std::sync::Arc;

use catalog::{Catalog, Descriptor, Routine, Schema};
use syntax::ast::{
    AlterFunction, DropObjects, FunctionParameter, ObjectName, ObjectReference, ObjectType,
    ParameterMode, RenameObject,
};
use types::{Oid, SqlError, SqlResult, sqlstate};

use crate::context::{DdlContext, Scope};
use crate::dependents::Object;
use crate::display::{self, dotted_name};
use crate::errors::{error, must_be_owner, unsupported, without_position};
use crate::grant::acl;
use crate::routine::{self, DUPLICATE_FUNCTION, Options};
use crate::{built_in_functions, lookup, privileges, set_schema, settings, type_names};

/// The error for an aggregate that is named where a plain function is required.
fn aggregate_error(reference: &ObjectReference, routine: &Routine) -> SqlError {
    let shown = match reference {
        ObjectReference::Routine { name, .. } => dotted_name(name),
        _ => routine.name.clone(),
    };
    error(sqlstate::WRONG_OBJECT_TYPE, format!("\"{shown}\" is an aggregate function"))
}

pub(crate) fn require_routine_owner(scope: &Scope<'_>, routine: &Routine) -> SqlResult<()> {
    if privileges::has_rights_of(scope, routine.owner) {
        return Ok(());
    }
    Err(must_be_owner(routine.kind_word(), &routine.name))
}

/// The user-defined functions of this name, in `schema` or else on the search path.
pub(crate) fn user_defined_candidates(
    scope: &Scope<'_>,
    schema: Option<&str>,
    name: &str,
) -> Vec<functions::FunctionRef> {
    let schemas = match schema {
        Some(schema) => {
            scope.catalog().schema_by_name(schema).map(|found| found.oid).into_iter().collect()
        }
        None => scope.search_path(),
    };
    catalog::routines::candidates(scope.catalog(), &schemas, name)
}

/// Resolves the target of DROP FUNCTION, PROCEDURE, ROUTINE or AGGREGATE; `None` if IF EXISTS skips
/// it.
pub(crate) fn resolve_drop_target(
    ddl: &mut DdlContext<'_>,
    drop: &DropObjects,
    reference: &ObjectReference,
) -> SqlResult<Option<Object>> {
    match find_routine(ddl.scope(), drop.object_type, reference)? {
        Ok(found) => {
            if drop.object_type == ObjectType::Function && found.aggregate.is_some() {
                return Err(aggregate_error(reference, &found)
                    .hint("Use DROP AGGREGATE to drop aggregate functions."));
            }
            if !privileges::owns_schema(ddl.scope(), found.schema) {
                require_routine_owner(ddl.scope(), &found)?;
            }
            Ok(Some(Object::Routine(found.oid)))
        }
        Err(message) if drop.if_exists => {
            let message = match reference {
                ObjectReference::Routine { name, arguments, .. } => {
                    let written_type = |argument: &FunctionParameter| {
                        let ty = &argument.type_name;
                        ty.names.join(".") + &"[]".repeat(ty.array_bounds.len())
                    };
                    let types = arguments.iter().flatten().map(written_type);
                    format!(
                        "{} {}({}) does not exist",
                        display::object_type_name(drop.object_type),
                        dotted_name(name),
                        types.collect::<Vec<_>>().join(",")
                    )
                }
                _ => message,
            };
            ddl.effects_mut()
                .notice(sqlstate::SUCCESSFUL_COMPLETION, format!("{message}, skipping"));
            Ok(None)
        }
        Err(message) => Err(error(sqlstate::UNDEFINED_FUNCTION, message)),
    }
}

/// As [`find_routine`], but fails if the routine does not exist.
pub(crate) fn resolve_routine(
    scope: &Scope<'_>,
    kind: ObjectType,
    reference: &ObjectReference,
) -> SqlResult<Arc<Routine>> {
    find_routine(scope, kind, reference)?
        .map_err(|message| error(sqlstate::UNDEFINED_FUNCTION, message))
}

/// Finds a routine that the current role owns.
pub(crate) fn find_owned_routine(
    scope: &Scope<'_>,
    kind: ObjectType,
    reference: &ObjectReference,
) -> SqlResult<Arc<Routine>> {
    let routine = resolve_routine(scope, kind, reference)?;
    require_routine_owner(scope, &routine)?;
    Ok(routine)
}

/// Whether the name is that of built-in functions, and no user-defined function matches the
/// reference.
pub(crate) fn is_built_in(scope: &Scope<'_>, reference: &ObjectReference) -> SqlResult<bool> {
    let ObjectReference::Routine { name, .. } = reference else {
        return Ok(false);
    };
    Ok(!functions::tables::functions_named(name.name()).is_empty()
        && (user_defined_candidates(scope, name.schema(), name.name()).is_empty()
            || find_routine(scope, ObjectType::Routine, reference)?.is_err()
                && built_in_functions::find(scope, reference)?.is_some()))
}

/// Finds a routine. If it does not exist, the inner `Err` holds the error message.
fn find_routine(
    scope: &Scope<'_>,
    kind: ObjectType,
    reference: &ObjectReference,
) -> SqlResult<Result<Arc<Routine>, String>> {
    let ObjectReference::Routine { name, arguments, star } = reference else {
        return Err(unsupported("objects of this kind are not supported"));
    };
    let word = display::object_type_name(kind);
    let article = if kind == ObjectType::Aggregate { "an" } else { "a" };
    let wanted = match arguments {
        Some(arguments) => Some(resolve_input_types(scope, arguments)?),
        None if *star => Some(Vec::new()),
        None => None,
    };
    // If no argument has an explicit mode, the type list may also match all parameters of a
    // procedure, including its OUT parameters.
    let by_all = kind != ObjectType::Function
        && arguments.iter().flatten().all(|one| one.mode == ParameterMode::Default);
    let has_types = |known: &Routine, types: &[Oid]| {
        known.input_types() == types
            || by_all
                && known.procedure
                && known.arguments.iter().map(|one| &one.type_oid).eq(types)
    };
    let shown = dotted_name(name);
    let fits = |known: &Routine| match kind {
        ObjectType::Function => !known.procedure,
        ObjectType::Procedure => known.procedure,
        ObjectType::Aggregate => known.aggregate.is_some(),
        _ => true,
    };
    let mut found: Vec<&Arc<Routine>> = Vec::new();
    for schema in schemas_to_search(scope, name)? {
        for known in scope.catalog().routines_named(schema, name.name()) {
            // A routine hides those with the same signature later on the path.
            let is_hidden = found.iter().any(|first| first.input_types() == known.input_types());
            if !is_hidden && wanted.as_ref().is_none_or(|types| has_types(known, types)) {
                found.push(known);
            }
        }
    }
    if wanted.is_none() {
        found.retain(|known| fits(known));
    }
    if found.len() > 1 {
        return Err(ambiguous_name_error(word, name));
    }
    if let Some(found) = found.pop() {
        if !fits(found) {
            let mut shown = display::signature_with_name(scope, &found.name, found);
            if kind == ObjectType::Aggregate {
                shown = format!("function {}", shown.replace(',', ", "));
            }
            return Err(error(
                sqlstate::WRONG_OBJECT_TYPE,
                format!("{shown} is not {article} {word}"),
            ));
        }
        return Ok(Ok(Arc::clone(found)));
    }
    Ok(Err(match wanted {
        None => format!("could not find {article} {word} named \"{shown}\""),
        Some(_) if *star => format!("{word} {shown}(*) does not exist"),
        Some(types) => {
            let types: Vec<String> =
                types.iter().map(|ty| display::type_name(scope, *ty)).collect();
            format!("{word} {shown}({}) does not exist", types.join(", "))
        }
    }))
}

pub(crate) fn ambiguous_name_error(word: &str, name: &ObjectName) -> SqlError {
    let message = format!("{word} name \"{}\" is not unique", dotted_name(name));
    error(sqlstate::AMBIGUOUS_FUNCTION, message)
        .hint(format!("Specify the argument list to select the {word} unambiguously."))
}

fn schemas_to_search(scope: &Scope<'_>, name: &ObjectName) -> SqlResult<Vec<Oid>> {
    let (schema, _) = lookup::split_name(scope.environment(), name)?;
    privileges::check_schema_usage(scope, schema)?;
    Ok(match schema {
        Some(schema) => vec![lookup::resolve_schema(scope.catalog(), schema)?.oid],
        None => scope.search_path(),
    })
}

pub(crate) fn resolve_input_types(
    scope: &Scope<'_>,
    arguments: &[FunctionParameter],
) -> SqlResult<Vec<Oid>> {
    let inputs = arguments.iter().filter(|argument| argument.mode != ParameterMode::Out);
    let ty = |argument: &FunctionParameter| {
        let found = type_names::resolve_type(scope, &mut argument.type_name.clone());
        found.map(|found| found.oid).map_err(without_position)
    };
    inputs.map(ty).collect()
}

fn write_routine(ddl: &mut DdlContext<'_>, routine: Routine) {
    ddl.put(Descriptor::Routine(Box::new(routine)));
}

/// Fails if `schema` already has a routine called `name` with the same input types as the routine
/// `of`.
fn require_free_signature(
    scope: &Scope<'_>,
    schema: &Schema,
    name: &str,
    of: &Routine,
) -> SqlResult<()> {
    let inputs = of.input_types();
    let known = scope.catalog().routines_named(schema.oid, name);
    if !known.iter().any(|known| known.input_types() == inputs) {
        return Ok(());
    }
    let shown = display::signature_with_name(scope, name, of);
    let message = format!(
        "{} {} already exists in schema \"{}\"",
        if of.procedure { "procedure" } else { "function" },
        shown.replace(',', ", "),
        schema.name
    );
    Err(error(DUPLICATE_FUNCTION, message))
}

pub(crate) fn rename_routine(ddl: &mut DdlContext<'_>, rename: &RenameObject) -> SqlResult<()> {
    let routine = find_owned_routine(ddl.scope(), rename.object_type, &rename.object)?;
    let schema = routine_schema(ddl.catalog(), &routine)?;
    privileges::require_create(ddl.scope(), &schema)?;
    require_free_signature(ddl.scope(), &schema, &rename.new_name, &routine)?;
    move_routine(ddl, &routine, &schema, &rename.new_name)
}

pub(crate) fn set_routine_schema(
    ddl: &mut DdlContext<'_>,
    kind: ObjectType,
    reference: &ObjectReference,
    schema: &str,
) -> SqlResult<()> {
    let routine = find_owned_routine(ddl.scope(), kind, reference)?;
    let schema = &lookup::resolve_schema(ddl.catalog(), schema)?;
    privileges::require_create(ddl.scope(), schema)?;
    set_schema::require_same_persistence(routine.schema, schema.oid)?;
    if routine.schema == schema.oid {
        return Ok(());
    }
    require_free_signature(ddl.scope(), schema, &routine.name, &routine)?;
    move_routine(ddl, &routine, schema, &routine.name)
}

fn routine_schema(catalog: &Catalog, routine: &Routine) -> SqlResult<Arc<Schema>> {
    catalog
        .schema(routine.schema)
        .cloned()
        .ok_or_else(|| error(sqlstate::INVALID_SCHEMA_NAME, "the function's schema does not exist"))
}

fn move_routine(
    ddl: &mut DdlContext<'_>,
    routine: &Routine,
    schema: &Schema,
    name: &str,
) -> SqlResult<()> {
    write_routine(ddl, Routine { name: name.to_owned(), schema: schema.oid, ..routine.clone() });
    Ok(())
}

pub(crate) fn set_routine_owner(
    ddl: &mut DdlContext<'_>,
    kind: ObjectType,
    reference: &ObjectReference,
    owner: Oid,
) -> SqlResult<()> {
    let routine = find_owned_routine(ddl.scope(), kind, reference)?;
    privileges::require_may_transfer(ddl.scope(), routine.schema, owner)?;
    let mut changed = (*routine).clone();
    acl::transfer_ownership(&mut changed.grants, routine.owner, owner);
    changed.owner = owner;
    write_routine(ddl, changed);
    Ok(())
}

pub(crate) fn alter_function(ddl: &mut DdlContext<'_>, alter: &AlterFunction) -> SqlResult<()> {
    ddl.effects_mut()
        .set_tag(&format!("ALTER {}", display::object_type_name(alter.object_type).to_uppercase()));
    if alter.object_type != ObjectType::Procedure
        && is_built_in(ddl.scope(), &alter.function)?
        && let Some(function) = built_in_functions::find_to_alter(ddl.scope(), &alter.function)?
    {
        return built_in_functions::alter(ddl, alter, function);
    }
    let routine = find_owned_routine(ddl.scope(), alter.object_type, &alter.function)?;
    if routine.aggregate.is_some() {
        return Err(aggregate_error(&alter.function, &routine));
    }
    let mut options = Options::of(&routine);
    for option in &alter.options {
        limits::check();
        if routine.procedure {
            routine::require_procedure_option(option)?;
        }
        options.set(ddl.scope(), option)?;
    }
    routine::require_set_for_rows(&options, routine.returns_set)?;
    let mut changed = (*routine).clone();
    options.apply(&mut changed);
    settings::check_settings(ddl.environment(), &mut changed.settings)?;
    write_routine(ddl, changed);
    Ok(())
}

/// The routines that use the type as an argument, a result or an aggregate state.
pub(crate) fn routines_of_type(catalog: &Catalog, used: Oid) -> Vec<(Object, bool)> {
    catalog
        .routines_mentioning(used)
        .filter(|routine| {
            let arguments = routine.arguments.iter().map(|argument| argument.type_oid);
            let states = routine.aggregate.iter().flat_map(|parts| {
                [parts.state].into_iter().chain(parts.moving.as_ref().map(|parts| parts.state))
            });
            let mut all = arguments.chain([routine.result]).chain(states);
            all.any(|ty| ty == used)
        })
        .map(|routine| (Object::Routine(routine.oid), false))
        .collect()
}

pub(crate) fn is_routine(object_type: ObjectType) -> bool {
    matches!(
        object_type,
        ObjectType::Function | ObjectType::Procedure | ObjectType::Routine | ObjectType::Aggregate
    )
}
