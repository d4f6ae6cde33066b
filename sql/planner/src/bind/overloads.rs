//! Chooses the function that a name and argument types refer to.

use catalog::visibility::{find_type, hidden_functions};
use functions::{Call, FunctionKind, Resolution, ResolveError, resolve_function};
use types::{Oid, oid};

use super::Binder;
use super::qualified_name::QualifiedName;

/// Resolves a call. `names` are those of the last arguments, if they are written as `name => value`.
pub(super) fn resolve_overload(
    binder: &Binder<'_>,
    function: QualifiedName<'_>,
    arguments: &[Oid],
    names: &[&str],
    variadic: bool,
) -> Result<Resolution, ResolveError> {
    let (view, name) = (binder.catalog, function.name);
    let routines = function.user_routines(view);
    // A stored definition qualifies every user-defined function, so an unqualified name stays the
    // built-in function that it was.
    let hidden = match function.schema.is_some() || routines.is_empty() || binder.origin.is_stored()
    {
        true => Vec::new(),
        false => hidden_functions(view.catalog_snapshot(), &view.lookup_path(), &routines),
    };
    let routines_only =
        function.schema.is_some_and(|schema| schema != "pg_catalog") && !routines.is_empty();
    let call = Call {
        name,
        arguments,
        names,
        variadic,
        routines: &routines,
        routines_only,
        hidden: &hidden,
    };
    resolve_function(view.types(), &call).or_else(|failure| match failure {
        ResolveError::UndefinedFunction { .. }
            if arguments.len() == 1 && names.is_empty() && function.schema.is_none() =>
        {
            // The name of a domain or an enum type also denotes the cast to it.
            let catalog = view.catalog_snapshot();
            let is_scalar = |ty: &Oid| {
                *ty >= oid::FIRST_USER_OID && functions::type_catalog::category(catalog, *ty) != 'C'
            };
            // As for functions, a temporary object must not capture the call.
            let mut path = view.lookup_path();
            path.retain(|schema| *schema != catalog::TEMPORARY_SCHEMA);
            let target = find_type(catalog, &path, name).filter(is_scalar);
            target.map(|target| Resolution::Coercion { target }).ok_or(failure)
        }
        _ => Err(failure),
    })
}

/// Whether `name` is a plain function that accepts a value of type `ty` as its only argument.
pub(super) fn takes_only(binder: &Binder<'_>, name: &str, ty: Oid) -> bool {
    matches!(
        resolve_overload(binder, QualifiedName::unqualified(name), &[ty], &[], false),
        Ok(Resolution::Function(found)) if found.definition.kind == FunctionKind::Scalar
    )
}
