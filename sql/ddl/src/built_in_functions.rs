//! GRANT, REVOKE and ALTER FUNCTION on built-in functions, including those of extensions.

use catalog::built_in_functions::{Changes, grants, signature};
use catalog::{BOOTSTRAP_ROLE, Catalog, Descriptor, PG_CATALOG};
use functions::extensions::{is_usable, of_function};
use functions::{FunctionDef, Volatility, tables};
use syntax::ast::{AlterFunction, FunctionOption, Grant, ObjectReference, SetVariable};
use types::{Oid, SqlError, SqlResult, oid};

use crate::context::{DdlContext, Scope};
use crate::errors::{must_be_owner, unsupported};
use crate::{extension, grant, lookup, privileges, routine_alter, settings};

/// The built-in function that a statement names. A name without arguments must be unique.
pub(crate) fn find(
    scope: &Scope<'_>,
    reference: &ObjectReference,
) -> SqlResult<Option<&'static FunctionDef>> {
    let ObjectReference::Routine { name, arguments, .. } = reference else { return Ok(None) };
    Ok(match (arguments, tables::functions_named(name.name())) {
        (Some(arguments), _) => {
            let types = routine_alter::resolve_input_types(scope, arguments)?;
            catalog::built_in_functions::find(&(name.name().to_owned(), types))
        }
        (None, [only]) => Some(only),
        (None, _) => None,
    })
}

/// The built-in functions that PostgreSQL would have in this schema.
pub(crate) fn in_schema(catalog: &Catalog, schema: Oid) -> Vec<&'static FunctionDef> {
    let created: Vec<_> = catalog.extensions().collect();
    let schema_of = |function: &FunctionDef| {
        let extension = of_function(function.oid);
        let found = created.iter().find(|known| Some(known.name.as_str()) == extension);
        found.map_or_else(
            || catalog::pg_catalog::routines::function_schema(function),
            |one| one.schema,
        )
    };
    tables::all_functions().filter(|function| schema_of(function) == schema).collect()
}

fn update(
    ddl: &mut DdlContext<'_>,
    change: impl FnOnce(&mut DdlContext<'_>, &mut Changes) -> SqlResult<()>,
) -> SqlResult<()> {
    let mut schema = (*lookup::resolve_schema(ddl.catalog(), "pg_catalog")?).clone();
    change(ddl, &mut schema.built_ins)?;
    if ddl.catalog().schema(PG_CATALOG).is_none_or(|old| **old != schema) {
        ddl.put(Descriptor::Schema(schema));
    }
    Ok(())
}

pub(crate) fn grant_or_revoke(
    ddl: &mut DdlContext<'_>,
    statement: &Grant,
    grantees: &[Oid],
    functions: &[&FunctionDef],
) -> SqlResult<()> {
    if functions.is_empty() {
        return Ok(());
    }
    update(ddl, |ddl, changes| {
        for function in functions {
            limits::check();
            let before = Some(grants(&function.name, changes.get(&signature(function))));
            let described = ("function", function.oid, BOOTSTRAP_ROLE, &*function.name);
            let after = grant::updated_acl(ddl, statement, grantees, described, &before)?;
            if after != before {
                changes.entry(signature(function)).or_default().grants = after;
            }
        }
        Ok(())
    })
}

/// The built-in function that ALTER FUNCTION names, among those that PostgreSQL would have there.
pub(crate) fn find_to_alter(
    scope: &Scope<'_>,
    reference: &ObjectReference,
) -> SqlResult<Option<&'static FunctionDef>> {
    let ObjectReference::Routine { name, arguments, .. } = reference else { return Ok(None) };
    let mut found = match arguments {
        Some(_) => Vec::from_iter(find(scope, reference)?),
        None => tables::functions_named(name.name()).to_vec(),
    };
    found.retain(|function| {
        let (catalog, extension) = (scope.catalog(), extension_of(function));
        match name.schema() {
            None => is_usable(catalog, extension),
            Some("pg_catalog" | "sys") => true,
            Some(schema) => extension.is_some_and(|one| catalog.has_extension(schema, one)),
        }
    });
    match found[..] {
        [] => Ok(None),
        [only] => Ok(Some(only)),
        _ => Err(routine_alter::ambiguous_name_error("function", name)),
    }
}

/// pgcrypto repeats one function of `pg_catalog`.
fn extension_of(function: &FunctionDef) -> Option<&'static str> {
    of_function(function.oid).or((function.name == "gen_random_uuid").then_some("pgcrypto"))
}

/// ALTER FUNCTION on a built-in function.
pub(crate) fn alter(
    ddl: &mut DdlContext<'_>,
    alter: &AlterFunction,
    function: &FunctionDef,
) -> SqlResult<()> {
    match extension_of(function) {
        Some(name) => extension::require_extension_owner(ddl.scope(), name)?,
        None if privileges::is_superuser(ddl.scope()) => {}
        None => return Err(must_be_owner("function", &function.name)),
    }
    for option in &alter.options {
        limits::check();
        if let FunctionOption::Volatility(word) = option {
            set_volatility(ddl, function, word)?;
        } else if let FunctionOption::Set(setting) = option {
            require_no_effect(ddl.scope(), function, setting)?;
        } else {
            return Err(cannot_alter(function, "Only its volatility and search path can be set."));
        }
    }
    Ok(())
}

fn cannot_alter(function: &FunctionDef, detail: &str) -> SqlError {
    unsupported(format!("cannot alter built-in function {}", function.name))
        .detail(detail.to_owned())
}

fn set_volatility(ddl: &mut DdlContext<'_>, function: &FunctionDef, word: &str) -> SqlResult<()> {
    let is_immutable = match (word, function.volatility) {
        ("immutable", Volatility::Immutable) => return Ok(()),
        ("immutable", Volatility::Stable) => true,
        ("stable", Volatility::Stable) => false,
        _ => {
            let detail =
                "A built-in function can only be changed from STABLE to IMMUTABLE and back.";
            return Err(cannot_alter(function, detail));
        }
    };
    update(ddl, |_, changes| {
        changes.entry(signature(function)).or_default().is_immutable = is_immutable;
        Ok(())
    })
}

/// A built-in function always runs with its caller's settings, and stores none. So SET is accepted
/// only where it cannot change a result, and RESET has nothing to remove.
fn require_no_effect(
    scope: &Scope<'_>,
    function: &FunctionDef,
    setting: &SetVariable,
) -> SqlResult<()> {
    let mut wanted = Vec::new();
    settings::apply_setting(scope.environment(), &mut wanted, setting)?;
    settings::check_settings(scope.environment(), &mut wanted)?;
    match wanted.iter().find(|(name, _)| name != "search_path" || may_resolve_names(function)) {
        Some((name, _)) => {
            Err(cannot_alter(function, &format!("It cannot have its own value of \"{name}\".")))
        }
        None => Ok(()),
    }
}

/// Whether the result may depend on the search path. Of the extensions' functions, that holds for
/// those that take a query or the name of a table, and those that convert the fields of any record,
/// such as a `regclass`.
fn may_resolve_names(function: &FunctionDef) -> bool {
    let takes = |ty: Oid| function.arguments.contains(&ty);
    extension_of(function).is_none_or(|extension| {
        takes(oid::RECORD)
            || takes(oid::ANYELEMENT)
            || takes(oid::TEXT) && matches!(extension, "tablefunc" | "pgstattuple")
    })
}
