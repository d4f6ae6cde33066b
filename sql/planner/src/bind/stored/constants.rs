//! Turns the literals of a stored definition into typed constants, so that their values do not
//! change with session settings or when objects are renamed.

use catalog::bound::Reference;
use catalog::bound::tree::{Node, Value};
use catalog::user_values::composite_fields;
use functions::context::{DateOrder, Formats, IntervalFormat, NoSession};
use functions::input_output::{input, names_an_object, output};
use functions::type_catalog::base_type;
use syntax::ast;
use types::io::InputContext;
use types::range::Range;
use types::{Datum, Oid, SqlResult, SqlType, oid};

use super::casts::add_cast;
use super::{Builder, Input, Typed, unstorable};
use crate::bind::expressions::bind_expr;
use crate::expression::Expr;

pub(super) fn constant(ty: SqlType, value: Value) -> Typed {
    Typed { node: Node::Constant { ty: ty.into(), value }, ty }
}

/// Whether the text form of a value contains names from the catalog.
fn has_names(ty: Oid, datum: &Datum) -> bool {
    limits::check();
    let in_range = |range: &Range| {
        range.lower.value.iter().chain(&range.upper.value).any(|one| has_names(range.element, one))
    };
    match datum {
        Datum::Enum(_) | Datum::Record(_) => true,
        Datum::Oid(_) => names_an_object(ty),
        Datum::Array(array) => array.elements.iter().any(|one| has_names(array.element, one)),
        Datum::Range(range) => in_range(range),
        Datum::Multirange(multirange) => multirange.ranges.iter().any(in_range),
        _ => false,
    }
}

/// Returns two flags: whether the literal's value depends on session settings such as DateStyle,
/// and whether it depends on the current time.
fn ambiguity(ty: Oid, text: &str) -> (bool, bool) {
    if ty >= oid::FIRST_USER_OID || names_an_object(ty) {
        return (false, false);
    }
    let read = |formats: &Formats, now| {
        let value = types::io::input(ty, text, -1, &InputContext { formats, now }).ok()?;
        output(&NoSession::default(), ty, &value).ok()
    };
    let other = Formats {
        date_order: DateOrder::DayMonthYear,
        interval_format: IntervalFormat::SqlStandard,
        time_zone: "Asia/Tokyo".to_owned(),
        ..Formats::default()
    };
    let plain = read(&Formats::default(), 0);
    (plain != read(&other, 0), plain != read(&Formats::default(), 1 << 40))
}

pub(super) fn build_literal(builder: &mut Builder<'_>, literal: &ast::Expr) -> SqlResult<Typed> {
    match bind_expr(&mut builder.binder, literal)? {
        Expr::Constant { value, ty } => Ok(constant(ty, build_value(builder, ty.oid, &value)?)),
        _ => Err(unstorable("this literal")),
    }
}

/// Parses an untyped literal as `ty`, which must not be a domain.
pub(super) fn parse_constant(
    builder: &mut Builder<'_>,
    literal: Value,
    ty: SqlType,
) -> SqlResult<Typed> {
    builder.depends_on_type(ty.oid);
    let Value::Text(text) = &literal else { return Ok(constant(ty, literal)) };
    if builder.context.input != Input::Statement {
        let (reads_settings, reads_clock) = ambiguity(ty.oid, text);
        // This definition was stored as text, so a literal such as 'now' was evaluated anew at each
        // use of the definition. Applications may rely on that behaviour, so store a cast from text
        // instead of a constant.
        if reads_clock {
            return add_cast(builder, constant(SqlType::new(oid::TEXT), literal), ty);
        }
        builder.properties.has_ambiguous_constant |= reads_settings;
        if reads_settings && builder.context.input == Input::Stored {
            return Ok(constant(ty, literal));
        }
    }
    // Pass the type modifier only for `interval`, the only type for which it changes how the text
    // is parsed.
    let modifier = if ty.oid == oid::INTERVAL { ty.modifier } else { -1 };
    let datum = input(builder.context.view.evaluation(), ty.oid, text, modifier)?;
    Ok(constant(ty, build_value(builder, ty.oid, &datum)?))
}

fn build_value(builder: &mut Builder<'_>, ty: Oid, datum: &Datum) -> SqlResult<Value> {
    let ty = base_type(builder.context.catalog, ty);
    builder.depends_on_type(ty);
    Ok(match (datum, has_names(ty, datum)) {
        (Datum::Null, _) => Value::Null,
        (Datum::Enum(position), _) => Value::Label(*position),
        (Datum::Oid(object), true) => build_object_value(builder, ty, *object)?,
        (Datum::Array(array), true) => Value::Array {
            dimensions: array.dimensions.iter().map(|one| (one.lower, one.length)).collect(),
            elements: builder
                .each(&array.elements, |builder, one| build_value(builder, array.element, one))?,
        },
        (Datum::Record(values), _) => {
            let fields = composite_fields(builder.context.catalog, ty).unwrap_or_default();
            Value::Record(builder.each(
                fields.iter().zip(values.iter()),
                |builder, (field, value)| {
                    Ok((builder.field(ty, &field.0), build_value(builder, value.0, &value.1)?))
                },
            )?)
        }
        (Datum::Range(range), true) => build_range_value(builder, range)?,
        (Datum::Multirange(all), true) => {
            Value::Multirange(builder.each(&all.ranges, build_range_value)?)
        }
        _ => Value::Text(output(&NoSession::default(), ty, datum)?),
    })
}

fn build_range_value(builder: &mut Builder<'_>, range: &Range) -> SqlResult<Value> {
    let [lower, upper] = [&range.lower, &range.upper].map(|bound| {
        let value =
            build_value(builder, range.element, bound.value.as_ref().unwrap_or(&Datum::Null));
        value.map(|value| (value, bound.inclusive))
    });
    Ok(Value::Range(Box::new([lower?, upper?])))
}

fn build_object_value(builder: &mut Builder<'_>, ty: Oid, object: Oid) -> SqlResult<Value> {
    builder.properties.calls_replay |= functions::extensions::replays_lost_commits(object);
    if object >= oid::FIRST_USER_OID {
        builder.references.insert(match ty {
            oid::REGCLASS => Reference::Relation(object),
            oid::REGTYPE => Reference::Type(object),
            oid::REGPROC | oid::REGPROCEDURE => Reference::Routine(object),
            oid::REGOPER | oid::REGOPERATOR => Reference::Operator(object),
            oid::REGCOLLATION => Reference::Collation(object),
            _ => Reference::Object(object),
        });
    }
    Ok(Value::Object(object))
}
