//! Describes user-defined functions in the form that overload resolution uses.
//!
//! A function's definition is built when a call is resolved, and is owned by the plan. The
//! function's body is looked up by OID when the call runs.

use std::sync::Arc;

use functions::definition::{
    AggregateDef, FunctionBody, FunctionDef, FunctionKind, FunctionRef, UserDefinedAggregate,
    Volatility,
};
use types::{Oid, oid};

use crate::descriptor::{AggregateParts, Routine};
use crate::snapshot::Catalog;

/// A built-in or user-defined function by its OID.
pub fn by_oid(catalog: &Catalog, function: Oid) -> Option<FunctionRef> {
    functions::tables::function(function)
        .map(FunctionRef::BuiltIn)
        .or_else(|| catalog.routine(function).map(|routine| definition(catalog, routine)))
}

/// Builds the executable form of a user-defined aggregate: its function body and its resolved
/// support functions.
fn aggregate(
    catalog: &Catalog,
    parts: &AggregateParts,
) -> Option<(FunctionBody, Arc<UserDefinedAggregate>)> {
    let functions = UserDefinedAggregate {
        transition: by_oid(catalog, parts.transition)?,
        state: parts.state,
        initial: parts.initial.clone(),
        finish: match parts.finish {
            0 => None,
            finish => Some(by_oid(catalog, finish)?),
        },
        finish_extra: parts.finish_extra,
        direct: parts.direct.map_or(0, usize::from),
    };
    let body = AggregateDef::user_defined(parts.direct.is_some(), functions.transition.strict);
    Some((FunctionBody::Aggregate(body), Arc::new(functions)))
}

/// The columns of a routine's rows: its output arguments, or the fields of the composite type it
/// returns.
pub fn output_columns(catalog: &Catalog, routine: &Routine) -> Vec<(String, Oid)> {
    let named: Vec<(String, Oid)> = routine
        .outputs()
        .enumerate()
        .map(|(index, argument)| match argument.name.as_str() {
            "" => (format!("column{}", index + 1), argument.type_oid),
            name => (name.to_owned(), argument.type_oid),
        })
        .collect();
    if !named.is_empty() {
        return named;
    }
    crate::user_values::composite_fields(catalog, routine.result)
        .map(|fields| fields.into_iter().map(|(name, ty, ..)| (name, ty)).collect())
        .unwrap_or_default()
}

/// The routine's definition for overload resolution.
pub fn definition(catalog: &Catalog, routine: &Routine) -> FunctionRef {
    let columns = output_columns(catalog, routine);
    // CALL also passes a placeholder for each OUT argument.
    let inputs: Vec<_> = match routine.procedure {
        true => routine.arguments.iter().collect(),
        false => routine.inputs().collect(),
    };
    let argument_names = if inputs.iter().any(|argument| !argument.name.is_empty()) {
        inputs.iter().map(|argument| argument.name.clone()).collect()
    } else {
        Vec::new()
    };
    let is_variadic = inputs.last().is_some_and(|argument| argument.mode == 'v');
    let variadic = match inputs.last() {
        Some(last) if is_variadic && last.type_oid == oid::ANYARRAY => oid::ANYELEMENT,
        Some(last) if is_variadic && last.type_oid == oid::ANYCOMPATIBLEARRAY => oid::ANYCOMPATIBLE,
        Some(last) if is_variadic => functions::type_catalog::element_type(catalog, last.type_oid),
        _ => 0,
    };
    let (body, aggregate) =
        routine.aggregate.as_ref().and_then(|parts| aggregate(catalog, parts)).unzip();
    FunctionRef::UserDefined(Arc::new(FunctionDef {
        oid: routine.oid,
        name: routine.name.clone().into(),
        arguments: inputs.iter().map(|argument| argument.type_oid).collect(),
        argument_names,
        defaults: inputs.iter().filter_map(|argument| argument.default.clone()).collect(),
        variadic,
        result: routine.result,
        columns,
        kind: match (routine.procedure, routine.returns_set) {
            _ if aggregate.is_some() => FunctionKind::Aggregate,
            (true, _) => FunctionKind::Procedure,
            (false, true) => FunctionKind::SetReturning,
            (false, false) => FunctionKind::Scalar,
        },
        aggregate,
        strict: routine.strict,
        volatility: match routine.volatility {
            'i' => Volatility::Immutable,
            's' => Volatility::Stable,
            _ => Volatility::Volatile,
        },
        body: body.unwrap_or(FunctionBody::Routine {
            set: routine.returns_set,
            leakproof: routine.leakproof,
            collation: 0,
        }),
    }))
}

/// The functions with this name in `schemas`. If several have the same argument types, only the one
/// in the earliest schema is returned.
pub fn candidates(catalog: &Catalog, schemas: &[Oid], name: &str) -> Vec<FunctionRef> {
    let mut found: Vec<FunctionRef> = Vec::new();
    for schema in schemas {
        for routine in catalog.routines_named(*schema, name) {
            let function = definition(catalog, routine);
            if found.iter().all(|known| known.arguments != function.arguments) {
                found.push(function);
            }
        }
        if let Some(user_type) = catalog.user_type_by_name(*schema, name) {
            for function in crate::ranges::constructors(catalog, user_type) {
                if found.iter().all(|known| known.arguments != function.arguments) {
                    found.push(FunctionRef::UserDefined(Arc::new(function)));
                }
            }
        }
    }
    found
}
