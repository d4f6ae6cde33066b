//! Converts a bound tree's references to relations, types, functions, operators and collations to
//! their current names.

use syntax::ast::{self, IntervalFields};
use types::{Oid, builtin, oid};

use super::{Lowering, NOWHERE, integer, object_name};
use crate::bound::tree::{Callee, Collation, Type};
use crate::{PG_CATALOG, TEMPORARY_SCHEMA, objects};

impl Lowering<'_> {
    fn schema_name(&self, schema: Oid) -> Option<String> {
        match schema {
            TEMPORARY_SCHEMA => Some("pg_temp".to_owned()),
            _ => Some(self.catalog.schema(schema)?.name.clone()),
        }
    }

    fn builtin_qualifiers(&self, schema: Oid, extension: Option<&str>) -> Option<Vec<String>> {
        if schema != PG_CATALOG && extension.is_none() {
            return Some(vec![self.schema_name(schema)?]);
        }
        Some(self.is_pinned().then(|| "pg_catalog".to_owned()).into_iter().collect())
    }

    /// The name qualifiers of a user-defined function or operator. Normally this is just its
    /// schema. Under `Naming::Pinned`, the object's OID comes first, in the place of a database
    /// name, and makes the binder choose exactly that object.
    fn user_defined_qualifiers(&self, object: Oid, schema: Oid) -> Option<Vec<String>> {
        let pin = self.is_pinned().then(|| object.to_string());
        Some(pin.into_iter().chain([self.schema_name(schema)?]).collect())
    }

    pub(super) fn relation_name(&self, relation: Oid) -> Option<ast::ObjectName> {
        let (schema, name) = objects::relation_parts(self.catalog, relation)?;
        Some(object_name(vec![self.schema_name(schema)?, name.to_owned()]))
    }

    pub(super) fn function_name(&self, function: &Callee) -> Option<ast::ObjectName> {
        let (mut parts, name) = match function {
            Callee::Builtin { name, schema, extension } => {
                (self.builtin_qualifiers(*schema, extension.as_deref())?, name)
            }
            Callee::Routine(oid) => {
                let routine = self.catalog.routine(*oid)?;
                (self.user_defined_qualifiers(*oid, routine.schema)?, &routine.name)
            }
            Callee::Constructor(ty) => {
                return Some(object_name(self.type_name(Type::new(*ty))?.names));
            }
            Callee::Operator(_) => return None,
        };
        parts.push(name.clone());
        Some(object_name(parts))
    }

    /// The qualifiers and the symbol of an operator.
    pub(super) fn operator_name(&self, operator: &Callee) -> Option<(Vec<String>, String)> {
        match operator {
            Callee::Builtin { name, schema, extension } => {
                Some((self.builtin_qualifiers(*schema, extension.as_deref())?, name.clone()))
            }
            Callee::Operator(oid) => {
                let operator = self.catalog.operator(*oid)?;
                Some((self.user_defined_qualifiers(*oid, operator.schema)?, operator.name.clone()))
            }
            Callee::Routine(_) | Callee::Constructor(_) => None,
        }
    }

    pub(super) fn collation_name(&self, collation: &Collation) -> Option<ast::ObjectName> {
        let (mut parts, name) = match collation {
            Collation::Builtin(name) => (self.builtin_qualifiers(PG_CATALOG, None)?, name),
            Collation::User(oid) => {
                let collation = self.catalog.collation(*oid)?;
                (vec![self.schema_name(collation.schema)?], &collation.name)
            }
        };
        parts.push(name.clone());
        Some(object_name(parts))
    }

    pub(super) fn type_name(&self, ty: Type) -> Option<ast::TypeName> {
        if builtin::type_info(ty.oid).is_some() {
            return builtin_type_name(ty);
        }
        if let Some((schema, name)) = objects::user_defined_type_parts(self.catalog, ty.oid) {
            return Some(plain_type_name(vec![
                self.catalog.schema(schema)?.name.clone(),
                name.to_owned(),
            ]));
        }
        match functions::type_catalog::element_type(self.catalog, ty.oid) {
            0 => None,
            element => self.type_name(Type::new(element)).map(array_of),
        }
    }
}

fn plain_type_name(names: Vec<String>) -> ast::TypeName {
    ast::TypeName {
        names,
        modifiers: Vec::new(),
        interval_fields: None,
        array_bounds: Vec::new(),
        set_of: false,
        percent_type: false,
        location: NOWHERE,
    }
}

fn array_of(mut element: ast::TypeName) -> ast::TypeName {
    element.array_bounds.push(None);
    element
}

/// The name of a built-in type. As in the parser's output, it is qualified with `pg_catalog` only
/// if SQL spells the type with keywords, such as `double precision`.
pub fn builtin_type_name(ty: Type) -> Option<ast::TypeName> {
    if let Some(element) = builtin::element_of(ty.oid) {
        return builtin_type_name(Type { oid: element, ..ty }).map(array_of);
    }
    let length =
        |offset: i32| Vec::from_iter((ty.modifier >= offset).then(|| ty.modifier - offset));
    let mut interval_fields = None;
    let (has_keywords, modifiers) = match ty.oid {
        oid::BOOL | oid::INT2 | oid::INT4 | oid::INT8 | oid::FLOAT4 | oid::FLOAT8 => {
            (true, Vec::new())
        }
        oid::NUMERIC => {
            let digits = types::numeric::precision_and_scale(ty.modifier);
            (true, digits.map_or_else(Vec::new, |(precision, scale)| vec![precision, scale]))
        }
        oid::VARCHAR => (true, length(4)),
        // Use the keyword spelling only if there is a length, because plain `character` and `bit`
        // would mean a length of 1.
        oid::BPCHAR => (ty.modifier >= 4, length(4)),
        oid::BIT => (ty.modifier >= 0, length(0)),
        oid::VARBIT | oid::TIME | oid::TIMETZ | oid::TIMESTAMP | oid::TIMESTAMPTZ => {
            (true, length(0))
        }
        oid::INTERVAL if ty.modifier < 0 => (true, Vec::new()),
        oid::INTERVAL => {
            interval_fields = fields_of_interval(ty.modifier);
            let precision = ty.modifier & ANY_INTERVAL_PRECISION;
            (true, Vec::from_iter((precision != ANY_INTERVAL_PRECISION).then_some(precision)))
        }
        oid::VECTOR | oid::HALFVEC | oid::SPARSEVEC => (false, length(0)),
        // No other built-in type takes a modifier.
        _ => (false, Vec::new()),
    };
    let schema = has_keywords.then_some("pg_catalog");
    let names = schema.into_iter().chain([builtin::type_info(ty.oid)?.name]).map(str::to_owned);
    Some(ast::TypeName {
        modifiers: modifiers.into_iter().map(integer).collect(),
        interval_fields,
        ..plain_type_name(names.collect())
    })
}

/// The low 16 bits of an interval's type modifier when no precision is specified.
const ANY_INTERVAL_PRECISION: i32 = 0xffff;

fn fields_of_interval(modifier: i32) -> Option<IntervalFields> {
    let words = types::datetime::interval_modifier_name(modifier | ANY_INTERVAL_PRECISION);
    Some(match words.trim_start() {
        "year" => IntervalFields::Year,
        "month" => IntervalFields::Month,
        "day" => IntervalFields::Day,
        "hour" => IntervalFields::Hour,
        "minute" => IntervalFields::Minute,
        "second" => IntervalFields::Second,
        "year to month" => IntervalFields::YearToMonth,
        "day to hour" => IntervalFields::DayToHour,
        "day to minute" => IntervalFields::DayToMinute,
        "day to second" => IntervalFields::DayToSecond,
        "hour to minute" => IntervalFields::HourToMinute,
        "hour to second" => IntervalFields::HourToSecond,
        "minute to second" => IntervalFields::MinuteToSecond,
        _ => return None,
    })
}
