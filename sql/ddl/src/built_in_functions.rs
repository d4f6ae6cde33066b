//! GRANT, REVOKE and ALTER FUNCTION on built-in functions, including those of extensions.

use catalog::built_in_functions::{Changes, grants, signature};
use catalog::{BOOTSTRAP_ROLE, Catalog, Descriptor, PG_CATALOG};
use functions::extensions::of_function;
use functions::{FunctionDef, Volatility, tables};
use protocol::Feature;
use syntax::ast::{self, AlterFunction, FunctionOption, Grant, ObjectReference};
use types::{Oid, SqlResult};

use crate::context::{DdlContext, Scope};
use crate::errors::{must_be_owner, unsupported};
use crate::{extension, grant, lookup, privileges, routine_alter};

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
    let subject = "privileges on built-in functions";
    if let Err(error) = ddl.environment().require_version(Feature::BuiltInFunctionChanges, subject)
    {
        // A statement that leaves PUBLIC its privileges has always been accepted, and so has one on
        // a whole schema that holds extensions.
        let is_whole_schema = matches!(statement.target, ast::GrantTarget::AllInSchema(_));
        let named =
            functions.iter().filter(|one| !is_whole_schema || of_function(one.oid).is_none());
        return named.take(if is_whole_schema { 1 } else { usize::MAX }).try_for_each(|function| {
            grant::grant_fixed_function(ddl.effects_mut(), statement, grantees, &function.name)
                .map_err(|_| error.clone())
        });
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

/// ALTER FUNCTION on a built-in function. Only a STABLE function can be changed, to IMMUTABLE and
/// back.
pub(crate) fn alter(
    ddl: &mut DdlContext<'_>,
    alter: &AlterFunction,
    function: &FunctionDef,
) -> SqlResult<()> {
    match of_function(function.oid) {
        Some(name) => extension::require_extension_owner(ddl.scope(), name)?,
        None if privileges::is_superuser(ddl.scope()) => {}
        None => return Err(must_be_owner("function", &function.name)),
    }
    let wanted = match alter.options.as_slice() {
        [FunctionOption::Volatility(word)] => word.as_str(),
        _ => "",
    };
    let is_immutable = match (wanted, function.volatility) {
        ("immutable", Volatility::Immutable) => return Ok(()),
        ("immutable", Volatility::Stable) => true,
        ("stable", Volatility::Stable) => false,
        _ => {
            return Err(unsupported(format!("cannot alter built-in function {}", function.name))
                .detail(
                    "A built-in function can only be changed from STABLE to IMMUTABLE and back.",
                ));
        }
    };
    ddl.environment()
        .require_version(Feature::BuiltInFunctionChanges, "ALTER FUNCTION on built-in functions")?;
    update(ddl, |_, changes| {
        changes.entry(signature(function)).or_default().is_immutable = is_immutable;
        Ok(())
    })
}
