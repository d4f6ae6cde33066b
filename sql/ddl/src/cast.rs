//! CREATE and DROP CAST.

use catalog::Descriptor;
use catalog::operators::Cast;
use catalog::visibility::hidden_functions;
use functions::{FunctionDef, FunctionRef, TypeCatalog, TypeKind, tables};
use syntax::ast::{
    CastContext, CastMethod, CreateCast, DropObjects, FunctionParameter, ObjectName,
    ObjectReference, ObjectType, TypeName,
};
use types::{Oid, SqlError, SqlResult, oid, sqlstate};

use crate::context::{DdlContext, Scope};
use crate::dependents::Object;
use crate::errors::{error, unsupported, without_position};
use crate::{display, privileges, routine_alter, type_names};

fn invalid(message: impl Into<String>) -> SqlError {
    error(sqlstate::INVALID_OBJECT_DEFINITION, message)
}

/// Whether both types are among the built-in types that are stored as text. These share one
/// internal representation.
fn has_same_representation(source: Oid, target: Oid) -> bool {
    let is_text =
        |ty: Oid| matches!(ty, oid::TEXT | oid::VARCHAR | oid::BPCHAR | oid::JSON | oid::XML);
    is_text(source) && is_text(target)
}

fn resolve_types(scope: &Scope<'_>, source: &TypeName, target: &TypeName) -> SqlResult<(Oid, Oid)> {
    let ty = |name: &TypeName| {
        type_names::resolve_type(scope, &mut name.clone()).map_err(without_position)
    };
    Ok((ty(source)?.oid, ty(target)?.oid))
}

/// Fails unless the current role owns the source type or the target type.
fn require_cast_owner(scope: &Scope<'_>, source: Oid, target: Oid) -> SqlResult<()> {
    let owns = |ty: Oid| {
        let user = scope.catalog().user_type(ty).map(|known| known.owner);
        let owner = user.or_else(|| Some(scope.catalog().relation_of_row_type(ty)?.owner));
        owner.is_some_and(|owner| privileges::has_rights_of(scope, owner))
    };
    if privileges::is_superuser(scope) || owns(source) || owns(target) {
        return Ok(());
    }
    let message = format!(
        "must be owner of type {} or type {}",
        display::type_name(scope, source),
        display::type_name(scope, target)
    );
    Err(error(sqlstate::INSUFFICIENT_PRIVILEGE, message))
}

/// Resolves a cast function, and returns its OID and number of arguments. The optional second and
/// third arguments are the type modifier and whether the cast is explicit.
fn resolve_cast_function(
    scope: &Scope<'_>,
    reference: &ObjectReference,
    source: Oid,
    target: Oid,
) -> SqlResult<(Oid, usize)> {
    let ObjectReference::Routine { name, arguments, .. } = reference else {
        return Err(unsupported("objects of this kind are not supported"));
    };
    let found: FunctionRef = match find_built_in_function(scope, name, arguments.as_deref())? {
        Some(found) => found.into(),
        None => {
            let routine = routine_alter::resolve_routine(scope, ObjectType::Function, reference)?;
            catalog::routines::definition(scope.catalog(), &routine)
        }
    };
    let argument_types = &*found.arguments;
    let message = match argument_types {
        [] | [_, _, _, _, ..] => "cast function must take one to three arguments",
        [first, ..] if !type_names::is_binary_coercible(scope.catalog(), source, *first) => {
            "argument of cast function must match or be binary-coercible from source data type"
        }
        [_, second, ..] if *second != oid::INT4 => {
            "second argument of cast function must be type integer"
        }
        [_, _, third] if *third != oid::BOOL => {
            "third argument of cast function must be type boolean"
        }
        _ if !type_names::is_binary_coercible(scope.catalog(), found.result, target) => {
            "return data type of cast function must match or be binary-coercible to target \
             data type"
        }
        _ => match found.kind {
            functions::FunctionKind::Scalar => return Ok((found.oid, argument_types.len())),
            functions::FunctionKind::SetReturning => "cast function must not return a set",
            _ => "cast function must be a normal function",
        },
    };
    Err(invalid(message))
}

/// The built-in function with this name and signature, unless a user-defined function hides it.
fn find_built_in_function(
    scope: &Scope<'_>,
    name: &ObjectName,
    arguments: Option<&[FunctionParameter]>,
) -> SqlResult<Option<&'static FunctionDef>> {
    let schema = name.schema();
    let known = tables::functions_named(name.name());
    if known.is_empty() || schema.is_some_and(|schema| schema != "pg_catalog") {
        return Ok(None);
    }
    let routines = routine_alter::user_defined_candidates(scope, schema, name.name());
    let Some(arguments) = arguments else {
        return Ok(known.first().copied().filter(|_| routines.is_empty()));
    };
    let mut wanted = Vec::new();
    for argument in arguments {
        wanted.push(type_names::resolve_type(scope, &mut argument.type_name.clone())?.oid);
    }
    let hidden = hidden_functions(scope.catalog(), &scope.search_path(), &routines);
    let found = known.iter().copied().find(|function| function.arguments == wanted);
    Ok(found.filter(|function| !hidden.contains(&function.oid)))
}

pub(crate) fn create_cast(ddl: &mut DdlContext<'_>, create: &CreateCast) -> SqlResult<()> {
    ddl.effects_mut().set_tag("CREATE CAST");
    let (source, target) = resolve_types(ddl.scope(), &create.source, &create.target)?;
    let kind = |ty: Oid| ddl.catalog().facts(ty).map(|facts| facts.kind);
    for (ty, word) in [(source, "source"), (target, "target")] {
        if kind(ty) == Some(TypeKind::Pseudo) {
            let message = format!(
                "{word} data type {} is a pseudo-type",
                display::type_name(ddl.scope(), ty)
            );
            return Err(error(sqlstate::WRONG_OBJECT_TYPE, message));
        }
    }
    type_names::require_usage(ddl.scope(), source)?;
    type_names::require_usage(ddl.scope(), target)?;
    require_cast_owner(ddl.scope(), source, target)?;
    let domain = [(source, "source"), (target, "target")]
        .into_iter()
        .find(|(ty, _)| kind(*ty) == Some(TypeKind::Domain));
    let (method, function, arguments) = match &create.method {
        CastMethod::Function(reference) => {
            let (function, arguments) =
                resolve_cast_function(ddl.scope(), reference, source, target)?;
            ('f', function, arguments)
        }
        CastMethod::InOut => ('i', 0, 0),
        CastMethod::WithoutFunction => {
            require_binary_compatible(ddl.scope(), source, target)?;
            ('b', 0, 0)
        }
    };
    if source == target && arguments < 2 {
        return Err(invalid("source data type and target data type are the same"));
    }
    if let Some((_, word)) = domain {
        let message = format!("cast will be ignored because the {word} data type is a domain");
        ddl.effects_mut().warning(sqlstate::WRONG_OBJECT_TYPE, message);
    }
    let is_known = tables::cast(source, target).is_some()
        || ddl.catalog().cast_between(source, target).is_some();
    if is_known {
        let message = format!(
            "cast from type {} to type {} already exists",
            display::type_name(ddl.scope(), source),
            display::type_name(ddl.scope(), target)
        );
        return Err(error(sqlstate::DUPLICATE_OBJECT, message));
    }
    let context = match create.context {
        CastContext::Explicit => 'e',
        CastContext::Assignment => 'a',
        CastContext::Implicit => 'i',
    };
    let oid = ddl.allocate_oid()?;
    let cast = Cast { oid, source, target, function, method, context, comment: None };
    ddl.put(Descriptor::Cast(cast));
    Ok(())
}

fn require_binary_compatible(scope: &Scope<'_>, source: Oid, target: Oid) -> SqlResult<()> {
    if !privileges::is_superuser(scope) {
        return Err(error(
            sqlstate::INSUFFICIENT_PRIVILEGE,
            "must be superuser to create a cast WITHOUT FUNCTION",
        ));
    }
    for ty in [source, target] {
        let facts = scope.catalog().facts(ty);
        let word = match facts.map(|facts| (facts.kind, facts.element)) {
            Some((TypeKind::Composite, _)) => "composite",
            Some((TypeKind::Enum, _)) => "enum",
            Some((TypeKind::Range | TypeKind::Multirange, _)) => "range",
            Some((TypeKind::Domain, _)) => {
                return Err(invalid("domain data types must not be marked binary-compatible"));
            }
            Some((_, element)) if element != 0 => "array",
            _ => continue,
        };
        return Err(invalid(format!("{word} data types are not binary-compatible")));
    }
    if has_same_representation(source, target) {
        return Ok(());
    }
    Err(invalid("source and target data types are not physically compatible"))
}

/// Finds a user-defined cast by its source and target type. The current role must own one of the
/// two types.
fn find_owned_cast(scope: &Scope<'_>, reference: &ObjectReference) -> SqlResult<Cast> {
    let ObjectReference::Cast { source, target } = reference else {
        return Err(unsupported("objects of this kind are not supported"));
    };
    let (source, target) = resolve_types(scope, source, target)?;
    let shown = || {
        format!(
            "cast from type {} to type {}",
            display::type_name(scope, source),
            display::type_name(scope, target)
        )
    };
    match scope.catalog().cast_between(source, target) {
        Some(found) => {
            require_cast_owner(scope, source, target)?;
            Ok((**found).clone())
        }
        None if tables::cast(source, target).is_some() => Err(error(
            sqlstate::DEPENDENT_OBJECTS_STILL_EXIST,
            format!(
                "cannot drop cast from {} to {} because it is required by the database system",
                display::type_name(scope, source),
                display::type_name(scope, target)
            ),
        )),
        None => Err(error(sqlstate::UNDEFINED_OBJECT, format!("{} does not exist", shown()))),
    }
}

/// Resolves the target of DROP CAST; `None` if IF EXISTS skips it.
pub(crate) fn resolve_drop_target(
    ddl: &mut DdlContext<'_>,
    drop: &DropObjects,
    reference: &ObjectReference,
) -> SqlResult<Option<Object>> {
    match find_owned_cast(ddl.scope(), reference) {
        Err(failure) if drop.if_exists && failure.sqlstate() == sqlstate::UNDEFINED_OBJECT => {
            let message = format!("{}, skipping", failure.message());
            ddl.effects_mut().notice(sqlstate::SUCCESSFUL_COMPLETION, message);
            Ok(None)
        }
        found => Ok(Some(Object::Cast(found?.oid))),
    }
}

pub(crate) fn comment_cast(
    ddl: &mut DdlContext<'_>,
    reference: &ObjectReference,
    comment: Option<String>,
) -> SqlResult<()> {
    let cast = find_owned_cast(ddl.scope(), reference)?;
    ddl.put(Descriptor::Cast(Cast { comment, ..cast }));
    Ok(())
}
