//! CREATE TYPE … AS RANGE: creates a range type and its multirange type.

use catalog::ranges::{COLLATION_PART, VERSION_PART};
use catalog::{RangeParts, UserType, UserTypeKind};
use functions::type_catalog::base_type;
use functions::{TypeCatalog, TypeKind, Volatility, collations, tables};
use syntax::ast::{ObjectName, OptionItem, TypeName};
use types::{Oid, SqlError, SqlResult, oid, sqlstate};

use crate::context::{DdlContext, Scope};
use crate::display::{self, dotted_name};
use crate::errors::{error, unsupported, without_position};
use crate::option_values::{parse_name, parse_type};
use crate::{collation, names, privileges, routine_alter, type_names, user_type};

fn invalid(message: impl Into<String>) -> SqlError {
    error(sqlstate::INVALID_OBJECT_DEFINITION, message)
}

#[derive(Default)]
struct Attributes {
    subtype: Option<TypeName>,
    operator_class: Option<ObjectName>,
    collation: Option<ObjectName>,
    difference: Option<ObjectName>,
    multirange: Option<ObjectName>,
}

impl Attributes {
    fn set(&mut self, item: &OptionItem) -> SqlResult<()> {
        fn once<T>(at: &mut Option<T>, value: T) -> SqlResult<()> {
            match at.replace(value) {
                None => Ok(()),
                Some(_) => Err(error(sqlstate::SYNTAX_ERROR, "conflicting or redundant options")),
            }
        }
        let locate = |failure: SqlError| failure.at(item.location);
        match item.name.as_str() {
            "subtype" => once(&mut self.subtype, parse_type(item)?).map_err(locate),
            "subtype_opclass" => once(&mut self.operator_class, parse_name(item)?).map_err(locate),
            "collation" => once(&mut self.collation, parse_name(item)?).map_err(locate),
            "subtype_diff" => once(&mut self.difference, parse_name(item)?).map_err(locate),
            "multirange_type_name" => once(&mut self.multirange, parse_name(item)?).map_err(locate),
            "canonical" => {
                let message =
                    "cannot specify a canonical function without a pre-created shell type";
                Err(invalid(message).hint(
                    "Create the type as a shell type, then create its canonicalization function, \
                     then do a full CREATE TYPE.",
                ))
            }
            name => {
                let message = format!("type attribute \"{name}\" not recognized");
                Err(error(sqlstate::SYNTAX_ERROR, message))
            }
        }
    }
}

/// The default name of a multirange type, such as `floatmultirange` for `floatrange`.
pub fn multirange_name(range: &str) -> String {
    match range.find("range") {
        Some(at) => {
            let name = format!("{}multi{}", &range[..at], &range[at..]);
            names::truncate_name(&name).to_owned()
        }
        None => names::object_name(range, "", "multirange"),
    }
}

/// Resolves `subtype_diff`. Quorate's indexes do not call the function, but it is validated as in
/// PostgreSQL.
fn resolve_subtype_diff(scope: &Scope<'_>, name: &ObjectName, subtype: Oid) -> SqlResult<Oid> {
    let schema = name.schema().filter(|schema| *schema != "pg_catalog");
    privileges::check_schema_usage(scope, schema)?;
    let routines = routine_alter::user_defined_candidates(scope, schema, name.name());
    let built_in = match schema {
        None => tables::functions_named(name.name()),
        Some(_) => &[],
    };
    let found = built_in
        .iter()
        .copied()
        .chain(routines.iter().map(|routine| &**routine))
        .find(|known| *known.arguments == [subtype, subtype]);
    let shown = dotted_name(name);
    let signature = || {
        let ty = display::type_name(scope, subtype);
        format!("{shown}({ty}, {ty})")
    };
    let Some(found) = found else {
        let message = format!("function {} does not exist", signature());
        return Err(error(sqlstate::UNDEFINED_FUNCTION, message));
    };
    if found.result != oid::FLOAT8 {
        return Err(invalid(format!(
            "range subtype diff function {} must return type double precision",
            signature()
        )));
    }
    if found.volatility != Volatility::Immutable {
        return Err(invalid(format!(
            "range subtype diff function {} must be immutable",
            signature()
        )));
    }
    Ok(found.oid)
}

/// The collation that orders the bounds; 0 if the subtype has none.
fn resolve_collation(scope: &Scope<'_>, name: Option<&ObjectName>, subtype: Oid) -> SqlResult<Oid> {
    let catalog = scope.catalog();
    let default = catalog::ranges::default_collation(catalog, subtype);
    Ok(match name {
        Some(_) if default == 0 => {
            let message = "range collation specified but subtype does not support collation";
            return Err(error(sqlstate::WRONG_OBJECT_TYPE, message));
        }
        Some(_) => {
            let stored = collation::resolve_for_type(scope, name, subtype);
            let stored = stored.map_err(without_position)?;
            stored.as_deref().and_then(collations::by_name).unwrap_or(collations::DEFAULT)
        }
        None => default,
    })
}

/// Checks that a range can hold its bounds as sort keys, from which the values must be restored.
fn check_sort_keys(scope: &Scope<'_>, subtype: Oid, collation: Oid) -> SqlResult<()> {
    let catalog = scope.catalog();
    let refuse = |message: &str| unsupported(message).hint("Use the attribute COLLATION = \"C\".");
    if catalog.collation(collation).is_some_and(|own| own.is_nondeterministic) {
        return Err(refuse("nondeterministic collations are not supported for range types"));
    }
    if !matches!(base_type(catalog, subtype), oid::TEXT | oid::VARCHAR) {
        return Err(refuse("a range in a language order must be over text or character varying"));
    }
    Ok(())
}

/// Records the range's dependency on its collation, and the version of its sort keys.
fn record_collation(range: &mut UserType, collation: Oid, has_sort_keys: bool) {
    if collation >= oid::FIRST_USER_OID {
        let stored = collations::stored_name(collation);
        range.collations.extend(stored.map(|name| (COLLATION_PART.to_owned(), name)));
    }
    if has_sort_keys {
        range.collations.push((VERSION_PART.to_owned(), collations::VERSION.to_owned()));
    }
}

pub(crate) fn create_range_type(
    ddl: &mut DdlContext<'_>,
    name: &ObjectName,
    options: &[OptionItem],
) -> SqlResult<()> {
    let mut attributes = Attributes::default();
    for item in options {
        attributes.set(item)?;
    }
    let Some(subtype) = &attributes.subtype else {
        return Err(error(sqlstate::SYNTAX_ERROR, "type attribute \"subtype\" is required"));
    };
    let subtype =
        type_names::resolve_type(ddl.scope(), &mut subtype.clone()).map_err(without_position)?.oid;
    let shown = display::type_name(ddl.scope(), subtype);
    if ddl.catalog().facts(subtype).is_some_and(|facts| facts.kind == TypeKind::Pseudo) {
        let message = format!("range subtype cannot be {shown}");
        return Err(error(sqlstate::DATATYPE_MISMATCH, message));
    }
    let operator_class = match &attributes.operator_class {
        Some(class) => {
            let found = catalog::ranges::operator_class(ddl.catalog(), subtype, Some(class.name()));
            found.ok_or_else(|| {
                let message = format!(
                    "operator class \"{}\" does not exist for access method \"btree\"",
                    dotted_name(class)
                );
                error(sqlstate::UNDEFINED_OBJECT, message)
            })?
        }
        None => catalog::ranges::operator_class(ddl.catalog(), subtype, None).ok_or_else(|| {
            let message = format!(
                "data type {shown} has no default operator class for access method \"btree\""
            );
            error(sqlstate::UNDEFINED_OBJECT, message).hint(
                "You must specify an operator class for the range type or define a default \
                 operator class for the subtype.",
            )
        })?,
    };
    let collation = resolve_collation(ddl.scope(), attributes.collation.as_ref(), subtype)?;
    let is_in_byte_order = attributes
        .operator_class
        .as_ref()
        .is_some_and(|class| class.name().ends_with("_pattern_ops"));
    let has_sort_keys = !is_in_byte_order && ddl.catalog().collation_locale(collation).is_some();
    if has_sort_keys {
        check_sort_keys(ddl.scope(), subtype, collation)?;
    }
    let difference = match &attributes.difference {
        Some(function) => resolve_subtype_diff(ddl.scope(), function, subtype)?,
        None => 0,
    };
    let parts = RangeParts { subtype, multirange: 0, operator_class, collation, difference };
    let mut range = user_type::new_type(ddl.scope(), name, UserTypeKind::Range(parts.clone()))?;
    record_collation(&mut range, collation, has_sort_keys);
    let other = attributes.multirange.clone().unwrap_or_else(|| {
        let mut other = name.clone();
        if let Some(last) = other.parts.last_mut() {
            *last = multirange_name(last);
        }
        other
    });
    let multirange =
        user_type::new_type(ddl.scope(), &other, UserTypeKind::Multirange { range: range.oid })
            .map_err(|failure| match &attributes.multirange {
                None if failure.sqlstate() == sqlstate::DUPLICATE_OBJECT => failure
                    .detail(format!(
                        "Failed while creating a multirange type for type \"{}\".",
                        name.name()
                    ))
                    .hint(
                        "You can manually specify a multirange type name using the \
                     \"multirange_type_name\" attribute.",
                    ),
                _ => failure,
            })?;
    range.kind = UserTypeKind::Range(RangeParts { multirange: multirange.oid, ..parts });
    ddl.put_type(range);
    ddl.put_type(multirange);
    Ok(())
}
