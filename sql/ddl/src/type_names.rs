//! Resolves type names and type modifiers.

use catalog::{Catalog, UserTypeKind};
use functions::type_catalog::{array_type, builtin_type_by_name};
use functions::{CastContext, CastPath, TypeCatalog, TypeKind};
use syntax::ast::{Expr, IntervalFields, Literal, LiteralValue, ObjectName, TypeName};
use types::{Oid, SqlResult, SqlType, oid, sqlstate};

use crate::context::Scope;
use crate::display;
use crate::errors::{error, undefined_type};
use crate::lookup::{self, RelationOrIndex};

/// Resolves a type and its modifier. Qualifies the name of a user-defined type in place, so that it
/// can be stored as text.
pub(crate) fn resolve_type(scope: &Scope<'_>, name: &mut TypeName) -> SqlResult<SqlType> {
    let location = name.location;
    let resolved = resolve_without_position(scope, name);
    resolved.map_err(|failure| failure.at(location))
}

fn resolve_without_position(scope: &Scope<'_>, name: &mut TypeName) -> SqlResult<SqlType> {
    if name.percent_type {
        return type_of_column(scope, name);
    }
    let (schema, last) = match name.names.as_slice() {
        [] => return Err(error(sqlstate::SYNTAX_ERROR, "a type needs a name")),
        [last] => (None, last.clone()),
        [.., schema, last] => (Some(schema.clone()), last.clone()),
    };
    let builtin = builtin_type_by_name(&last).filter(|found| match schema.as_deref() {
        None | Some("pg_catalog") => functions::extensions::is_usable(
            scope.catalog(),
            functions::extensions::of_type(*found),
        ),
        Some(schema) => functions::extensions::of_type(*found)
            .is_some_and(|extension| scope.catalog().has_extension(schema, extension)),
    });
    let alias = catalog::information_schema_type(&name.names).filter(|_| name.modifiers.is_empty());
    let mut ty = match (builtin, alias) {
        (_, Some(alias)) => alias,
        (Some(builtin), None) => {
            // If the type belongs to an extension, store its name without a schema, because the
            // extension's schema may be renamed.
            if functions::extensions::of_type(builtin).is_some() {
                name.names = vec![last.clone()];
            }
            SqlType::with_modifier(builtin, encode_modifier(builtin, name)?)
        }
        (None, None) => {
            let found = find_named_type(scope, schema.as_deref(), &last)?;
            let Some((oid, schema)) = found else {
                return Err(undefined_type(&name.names.join(".")));
            };
            if !name.modifiers.is_empty() {
                return Err(error(
                    sqlstate::SYNTAX_ERROR,
                    format!("type modifier is not allowed for type \"{last}\""),
                ));
            }
            name.names = vec![display::schema_name(scope.catalog(), schema), last.clone()];
            SqlType::new(oid)
        }
    };
    if !name.array_bounds.is_empty() {
        let array = array_type(scope.catalog(), ty.oid);
        if array == 0 {
            return Err(error(
                sqlstate::UNDEFINED_OBJECT,
                format!("could not find array type for data type {last}"),
            ));
        }
        ty.oid = array;
    }
    Ok(ty)
}

/// The OID and schema of a user-defined type or of a relation's row type.
fn find_named_type(
    scope: &Scope<'_>,
    schema: Option<&str>,
    name: &str,
) -> SqlResult<Option<(Oid, Oid)>> {
    if let Some(found) = lookup::find_user_type(scope, schema, name)? {
        return Ok(Some((found.oid, found.schema)));
    }
    let parts = schema.into_iter().chain(Some(name)).map(str::to_owned).collect();
    let name = ObjectName { parts, location: 0 };
    Ok(match lookup::find_relation_or_index(scope, &name)? {
        Some(RelationOrIndex::Relation(relation)) if relation.type_oid != 0 => {
            Some((relation.type_oid, relation.schema))
        }
        _ => None,
    })
}

fn type_of_column(scope: &Scope<'_>, name: &TypeName) -> SqlResult<SqlType> {
    let Some((column, table)) = name.names.split_last().filter(|(_, rest)| !rest.is_empty()) else {
        return Err(error(sqlstate::SYNTAX_ERROR, "improper %TYPE reference"));
    };
    let relation = lookup::resolve_relation(
        scope,
        &ObjectName { parts: table.to_vec(), location: name.location },
    )?;
    let found = relation.column(column).ok_or_else(|| {
        error(
            sqlstate::UNDEFINED_COLUMN,
            format!("column \"{column}\" of relation \"{}\" does not exist", relation.name),
        )
    })?;
    Ok(SqlType::with_modifier(found.type_oid, found.modifier))
}

/// Resolves a column's type. Rejects pseudo-types, and checks the USAGE privilege.
pub(crate) fn resolve_column_type(
    scope: &Scope<'_>,
    name: &mut TypeName,
    column: &str,
) -> SqlResult<SqlType> {
    let ty = resolve_type(scope, name)?;
    if name.set_of {
        return Err(error(
            sqlstate::INVALID_TABLE_DEFINITION,
            format!("column \"{column}\" cannot be declared SETOF"),
        ));
    }
    require_storable(scope, ty.oid, column)?;
    require_usage(scope, ty.oid)?;
    Ok(ty)
}

/// Fails unless the current role has the USAGE privilege on the type, or on an array's element
/// type.
pub(crate) fn require_usage(scope: &Scope<'_>, ty: Oid) -> SqlResult<()> {
    let element = functions::type_catalog::element_type(scope.catalog(), ty);
    let of = if element == 0 { ty } else { element };
    let denied = scope.catalog().user_type(of).filter(|user_type| {
        !catalog::privileges::has_type_privilege(scope.catalog(), scope.role(), user_type, false)
    });
    match denied {
        None => Ok(()),
        Some(_) => Err(error(
            sqlstate::INSUFFICIENT_PRIVILEGE,
            format!("permission denied for type {}", display::type_name(scope, of)),
        )),
    }
}

pub(crate) fn require_storable(scope: &Scope<'_>, ty: Oid, column: &str) -> SqlResult<()> {
    let facts = scope.catalog().facts(ty);
    if facts.is_some_and(|facts| facts.kind == TypeKind::Pseudo) {
        return Err(error(
            sqlstate::INVALID_TABLE_DEFINITION,
            format!("column \"{column}\" has pseudo-type {}", display::type_name(scope, ty)),
        ));
    }
    Ok(())
}

/// Whether changing a column from `old` to `new` needs no table rewrite.
pub(crate) fn is_same_on_disk(old: SqlType, new: SqlType) -> bool {
    if old.oid == new.oid {
        return old.modifier == new.modifier
            || new.modifier == -1
            || (old.oid == oid::VARCHAR && old.modifier != -1 && old.modifier <= new.modifier);
    }
    old.oid == oid::VARCHAR && new.oid == oid::TEXT
        || old.oid == oid::TEXT && new.oid == oid::VARCHAR && new.modifier == -1
}

/// The fields of a composite type.
pub(crate) fn composite_fields(catalog: &Catalog, ty: Oid) -> Option<Vec<(String, SqlType)>> {
    if let Some(relation) = catalog.relation_of_row_type(ty) {
        let field = |column: &catalog::Column| {
            (column.name.clone(), SqlType::with_modifier(column.type_oid, column.modifier))
        };
        return Some(relation.live_columns().map(field).collect());
    }
    match &catalog.user_type(ty)?.kind {
        UserTypeKind::Composite(fields) => Some(
            fields
                .iter()
                .map(|(name, ty, modifier)| (name.clone(), SqlType::with_modifier(*ty, *modifier)))
                .collect(),
        ),
        _ => None,
    }
}

fn modifier_values(name: &TypeName) -> SqlResult<Vec<i32>> {
    fn number(expr: &Expr) -> Option<i32> {
        match expr {
            Expr::Literal(Literal { value: LiteralValue::Integer(number), .. }) => Some(*number),
            Expr::Literal(Literal {
                value: LiteralValue::String(text) | LiteralValue::Numeric(text),
                ..
            }) => text.parse().ok(),
            Expr::Operator(sign) if sign.left.is_none() && sign.name == "-" => {
                number(&sign.right).map(|number| -number)
            }
            _ => None,
        }
    }
    let bad = || {
        error(
            sqlstate::INVALID_PARAMETER_VALUE,
            "type modifiers must be simple constants or identifiers",
        )
    };
    name.modifiers.iter().map(|modifier| number(modifier).ok_or_else(bad)).collect()
}

fn encode_modifier(ty: Oid, name: &TypeName) -> SqlResult<i32> {
    if name.modifiers.is_empty() && name.interval_fields.is_none() {
        return Ok(-1);
    }
    let invalid = |message: String| Err(error(sqlstate::INVALID_PARAMETER_VALUE, message));
    let given = modifier_values(name)?;
    match (ty, given.as_slice()) {
        (oid::VARCHAR | oid::BPCHAR, [length]) => {
            let word = if ty == oid::VARCHAR { "varchar" } else { "char" };
            match *length {
                ..1 => invalid(format!("length for type {word} must be at least 1")),
                10_485_761.. => invalid(format!("length for type {word} cannot exceed 10485760")),
                length => Ok(length + 4),
            }
        }
        (oid::NUMERIC, [precision] | [precision, _]) => {
            let scale = given.get(1).copied().unwrap_or(0);
            if !(1..=1000).contains(precision) {
                return invalid(format!(
                    "NUMERIC precision {precision} must be between 1 and 1000"
                ));
            }
            if !(-1000..=1000).contains(&scale) {
                return invalid(format!("NUMERIC scale {scale} must be between -1000 and 1000"));
            }
            Ok(((precision << 16) | (scale & 0x7ff)) + 4)
        }
        (oid::NUMERIC, _) => invalid("invalid NUMERIC type modifier".to_owned()),
        (oid::VECTOR | oid::VECTOR_ARRAY, [dimensions]) => {
            types::vector::modifier(*dimensions).or_else(invalid)
        }
        (oid::BIT | oid::VARBIT, [length]) => {
            let word = if ty == oid::BIT { "bit" } else { "varbit" };
            match *length {
                ..1 => invalid(format!("length for type {word} must be at least 1")),
                length => Ok(length),
            }
        }
        (oid::TIME | oid::TIMETZ | oid::TIMESTAMP | oid::TIMESTAMPTZ, [precision]) => {
            if *precision < 0 {
                let word = match ty {
                    oid::TIME => "TIME",
                    oid::TIMETZ => "TIME WITH TIME ZONE",
                    oid::TIMESTAMP => "TIMESTAMP",
                    _ => "TIMESTAMP WITH TIME ZONE",
                };
                return invalid(format!("{word}({precision}) precision must not be negative"));
            }
            Ok((*precision).min(6))
        }
        (oid::INTERVAL, _) => {
            let fields = name.interval_fields.map_or(0x7fff, interval_mask);
            let precision = given.first().map_or(0xffff, |precision| (*precision).clamp(0, 6));
            Ok((fields << 16) | precision)
        }
        _ => Err(error(
            sqlstate::SYNTAX_ERROR,
            format!("type modifier is not allowed for type \"{}\"", name.name()),
        )),
    }
}

fn interval_mask(fields: IntervalFields) -> i32 {
    const MONTH: i32 = 1 << 1;
    const YEAR: i32 = 1 << 2;
    const DAY: i32 = 1 << 3;
    const HOUR: i32 = 1 << 10;
    const MINUTE: i32 = 1 << 11;
    const SECOND: i32 = 1 << 12;
    match fields {
        IntervalFields::Year => YEAR,
        IntervalFields::Month => MONTH,
        IntervalFields::Day => DAY,
        IntervalFields::Hour => HOUR,
        IntervalFields::Minute => MINUTE,
        IntervalFields::Second => SECOND,
        IntervalFields::YearToMonth => YEAR | MONTH,
        IntervalFields::DayToHour => DAY | HOUR,
        IntervalFields::DayToMinute => DAY | HOUR | MINUTE,
        IntervalFields::DayToSecond => DAY | HOUR | MINUTE | SECOND,
        IntervalFields::HourToMinute => HOUR | MINUTE,
        IntervalFields::HourToSecond => HOUR | MINUTE | SECOND,
        IntervalFields::MinuteToSecond => MINUTE | SECOND,
    }
}

/// Whether `source` can be converted to `target` without changing its representation.
pub(crate) fn is_binary_coercible(catalog: &Catalog, source: Oid, target: Oid) -> bool {
    source == target
        || target == oid::ANY
        || matches!(
            functions::find_cast(catalog, source, target, CastContext::Implicit),
            Some(CastPath::Relabel { .. })
        )
}
