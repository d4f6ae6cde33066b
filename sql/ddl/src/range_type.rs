//! CREATE TYPE … AS RANGE: a range type, its multirange type, and with them the functions that make values of both.

use catalog::{RangeParts, UserTypeKind};
use functions::{TypeCatalog, TypeKind, Volatility, tables};
use syntax::ast::{ObjectName, OptionItem, TypeName};
use types::{Oid, SqlError, SqlResult, oid, sqlstate};

use crate::attributes::{name_of, type_of};
use crate::names::written;
use crate::run::{Run, error, unsupported, without_place};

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
        fn once<T>(place: &mut Option<T>, value: T) -> SqlResult<()> {
            match place.replace(value) {
                None => Ok(()),
                Some(_) => Err(error(sqlstate::SYNTAX_ERROR, "conflicting or redundant options")),
            }
        }
        let twice = |failure: SqlError| failure.at(item.location);
        match item.name.as_str() {
            "subtype" => once(&mut self.subtype, type_of(item)?).map_err(twice),
            "subtype_opclass" => once(&mut self.operator_class, name_of(item)?).map_err(twice),
            "collation" => once(&mut self.collation, name_of(item)?).map_err(twice),
            "subtype_diff" => once(&mut self.difference, name_of(item)?).map_err(twice),
            "multirange_type_name" => once(&mut self.multirange, name_of(item)?).map_err(twice),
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

/// The multirange's name if none was given: `floatrange` has `floatmultirange`.
fn multirange_name(range: &str) -> String {
    match range.find("range") {
        Some(place) => {
            let name = format!("{}multi{}", &range[..place], &range[place..]);
            crate::names::shortened(&name).to_owned()
        }
        None => crate::names::object_name(range, "", "multirange"),
    }
}

impl Run<'_> {
    /// How far two bounds are apart: for indexes that Quorate does not have, but the function must be one that fits.
    fn difference(&self, name: &ObjectName, subtype: Oid) -> SqlResult<Oid> {
        let schema = name.schema().filter(|schema| *schema != "pg_catalog");
        self.check_schema_usage(schema)?;
        let routines = self.routines_called(schema, name.name());
        let built_in = match schema {
            None => tables::functions_named(name.name()),
            Some(_) => &[],
        };
        let found = built_in
            .iter()
            .copied()
            .chain(routines.iter().map(|routine| &**routine))
            .find(|known| *known.arguments == [subtype, subtype]);
        let shown = written(name);
        let signature = || {
            let ty = self.type_name(subtype);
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

    pub fn create_range_type(
        &mut self,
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
        let subtype = self.resolve_type(&mut subtype.clone()).map_err(without_place)?.oid;
        let shown = self.type_name(subtype);
        if self.catalog.facts(subtype).is_some_and(|facts| facts.kind == TypeKind::Pseudo) {
            let message = format!("range subtype cannot be {shown}");
            return Err(error(sqlstate::DATATYPE_MISMATCH, message));
        }
        let operator_class = match &attributes.operator_class {
            Some(class) => {
                let found = catalog::ranges::operator_class(&self.catalog, subtype, Some(class.name()));
                found.ok_or_else(|| {
                    let message = format!(
                        "operator class \"{}\" does not exist for access method \"btree\"",
                        written(class)
                    );
                    error(sqlstate::UNDEFINED_OBJECT, message)
                })?
            }
            None => catalog::ranges::operator_class(&self.catalog, subtype, None).ok_or_else(|| {
                let message =
                    format!("data type {shown} has no default operator class for access method \"btree\"");
                error(sqlstate::UNDEFINED_OBJECT, message).hint(
                    "You must specify an operator class for the range type or define a default \
                     operator class for the subtype.",
                )
            })?,
        };
        let is_collatable = catalog::ranges::is_collatable(&self.catalog, subtype);
        let collation = match &attributes.collation {
            Some(_) if !is_collatable => {
                let message = "range collation specified but subtype does not support collation";
                return Err(error(sqlstate::WRONG_OBJECT_TYPE, message));
            }
            Some(name) => functions::collations::by_name(name.name()).ok_or_else(|| {
                let message =
                    format!("collation \"{}\" for encoding \"UTF8\" does not exist", written(name));
                error(sqlstate::UNDEFINED_OBJECT, message)
            })?,
            None if is_collatable => functions::collations::DEFAULT,
            None => 0,
        };
        if functions::collations::of_icu(collation).is_some() {
            return Err(unsupported("text ranges support only byte-order collations"));
        }
        let difference = match &attributes.difference {
            Some(function) => self.difference(function, subtype)?,
            None => 0,
        };
        let parts = RangeParts { subtype, multirange: 0, operator_class, collation, difference };
        let mut range = self.new_type(name, UserTypeKind::Range(parts.clone()))?;
        let other = attributes.multirange.clone().unwrap_or_else(|| {
            let mut other = name.clone();
            if let Some(last) = other.parts.last_mut() {
                *last = multirange_name(last);
            }
            other
        });
        let multirange = self
            .new_type(&other, UserTypeKind::Multirange { range: range.oid })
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
        self.put_type(range);
        self.put_type(multirange);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::multirange_name;

    #[test]
    fn a_multirange_is_named_after_its_range() {
        assert_eq!(multirange_name("floatrange"), "floatmultirange");
        assert_eq!(multirange_name("ranges"), "multiranges");
        assert_eq!(multirange_name("span"), "span_multirange");
    }
}
