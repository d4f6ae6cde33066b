//! Decides between a built-in object and a user's object of the same name.
//!
//! A built-in object has the place on the search path that it has in PostgreSQL 16: that of
//! `pg_catalog`, or of its extension's schema. An object that PostgreSQL would not find, because it
//! is an addition or its extension was not created, comes after the whole path.
//!
//! Each `path` includes the implicit schemas; see [`Catalog::complete_path`].

use functions::extensions::{is_addition, is_usable, of_function, of_operator, of_type};
use functions::{FunctionRef, OperatorDef, tables};
use types::Oid;

use crate::objects::type_in;
use crate::{Catalog, PG_CATALOG};

/// The position on the path of a built-in function or operator. `None` if it comes last.
fn position(
    catalog: &Catalog,
    path: &[Oid],
    object: Oid,
    extension: Option<&str>,
) -> Option<usize> {
    let schema = match extension {
        Some(name) => catalog.extensions().find(|known| known.name == name)?.schema,
        None if is_addition(object) => return None,
        None => PG_CATALOG,
    };
    path.iter().position(|known| *known == schema)
}

/// The built-in functions that an unqualified call does not see. `routines` are the user-defined
/// functions of the call's name on the path.
pub fn hidden_functions(catalog: &Catalog, path: &[Oid], routines: &[FunctionRef]) -> Vec<Oid> {
    let built_in = routines.first().map_or(&[][..], |first| tables::functions_named(&first.name));
    let hidden = built_in.iter().filter(|function| {
        position(catalog, path, function.oid, of_function(function.oid)).is_none_or(|position| {
            let twins = routines.iter().filter(|routine| routine.arguments == function.arguments);
            let mut twins = twins.filter_map(|routine| catalog.routine(routine.oid));
            twins.any(|twin| twin.schema != PG_CATALOG && path[..=position].contains(&twin.schema))
        })
    });
    hidden.map(|function| function.oid).collect()
}

/// Like [`hidden_functions`], for operators.
pub fn hidden_operators(catalog: &Catalog, path: &[Oid], operators: &[OperatorDef]) -> Vec<Oid> {
    let built_in = operators.first().map_or(&[][..], |first| tables::operators_named(&first.name));
    let hidden = built_in.iter().filter(|operator| {
        position(catalog, path, operator.oid, of_operator(operator.oid)).is_none_or(|position| {
            let operands = (operator.left, operator.right);
            let twins = operators.iter().filter(|own| (own.left, own.right) == operands);
            let mut twins = twins.filter_map(|own| catalog.operator(own.oid));
            twins.any(|twin| twin.schema != PG_CATALOG && path[..=position].contains(&twin.schema))
        })
    });
    hidden.map(|operator| operator.oid).collect()
}

/// The built-in type of this name, unless it needs an extension that was not created.
pub fn built_in_type(catalog: &Catalog, name: &str) -> Option<Oid> {
    functions::type_catalog::builtin_type_by_name(name)
        .filter(|ty| is_usable(catalog, of_type(*ty)))
}

/// The type that an unqualified name refers to.
pub fn find_type(catalog: &Catalog, path: &[Oid], name: &str) -> Option<Oid> {
    let built_in = built_in_type(catalog, name);
    let in_schema = |schema: &Oid| match built_in {
        Some(ty) if *schema == PG_CATALOG => of_type(ty).is_none().then_some(ty),
        _ => type_in(catalog, *schema, name),
    };
    path.iter().find_map(in_schema).or(built_in)
}

/// The order in which the schemas are searched for a relation of this name. The views of
/// `pg_stat_statements` are in `pg_catalog` here, but not in PostgreSQL.
pub fn path_for_relation(mut path: Vec<Oid>, name: &str) -> Vec<Oid> {
    if name.starts_with("pg_stat_statements") {
        path.sort_by_key(|schema| *schema == PG_CATALOG);
    }
    path
}
