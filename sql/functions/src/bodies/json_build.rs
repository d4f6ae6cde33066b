//! Converts values of any type to `json` and `jsonb`.

use std::borrow::Cow;

use types::formats::{DateFormat, Formats};
use types::json::{Builder, Json, Jsonb, write_string};
use types::numeric::Numeric;
use types::{Array, Datum, Oid, SqlError, SqlResult, oid, sqlstate};

use crate::bodies::arguments::{boolean, invalid_parameter};
use crate::bodies::concatenation::spread;
use crate::context::EvalContext;
use crate::input_output::output;

/// The maximum nesting depth of a value that is converted to JSON. It keeps the recursion from
/// exhausting the stack.
const MAXIMUM_DEPTH: usize = 512;

fn check_depth(depth: usize) -> SqlResult<()> {
    limits::check();
    if depth > MAXIMUM_DEPTH {
        return Err(SqlError::new(sqlstate::STATEMENT_TOO_COMPLEX, "stack depth limit exceeded"));
    }
    Ok(())
}

/// The `jsonb` value that `write` appends.
pub(crate) fn built(write: impl FnOnce(&mut Builder) -> SqlResult<()>) -> SqlResult<Datum> {
    let mut out = Builder::new();
    write(&mut out)?;
    Ok(Datum::Jsonb(out.finish()))
}

/// A JSON value that is neither an array nor an object.
enum Scalar<'a> {
    Null,
    Bool(bool),
    Number(Numeric),
    String(Cow<'a, str>),
}

/// Converts a datum that is not an array, a record, an `hstore` or JSON.
fn scalar<'a>(context: &dyn EvalContext, value: &'a Datum, type_oid: Oid) -> SqlResult<Scalar<'a>> {
    let printed = |type_oid| Numeric::parse(&output(context, type_oid, value)?);
    let special = |value: f64| Scalar::String(Numeric::from_f64(value).to_string().into());
    Ok(match value {
        Datum::Null => Scalar::Null,
        Datum::Bool(value) => Scalar::Bool(*value),
        Datum::Int2(value) => Scalar::Number(Numeric::from(*value)),
        Datum::Int4(value) => Scalar::Number(Numeric::from(*value)),
        Datum::Int8(value) => Scalar::Number(Numeric::from(*value)),
        Datum::Float8(value) if value.is_finite() => Scalar::Number(printed(oid::FLOAT8)?),
        Datum::Float4(value) if value.is_finite() => Scalar::Number(printed(oid::FLOAT4)?),
        Datum::Float8(value) => special(*value),
        Datum::Float4(value) => special(f64::from(*value)),
        Datum::Numeric(value) if value.is_finite() => Scalar::Number(value.clone()),
        Datum::Text(text) => Scalar::String(Cow::Borrowed(text)),
        Datum::Timestamp(_) | Datum::TimestampTz(_) | Datum::Date(_) => {
            Scalar::String(iso_text(context, value, type_oid).into())
        }
        other => Scalar::String(output(context, type_oid, other)?.into()),
    })
}

/// Appends a datum of the given type as a `jsonb` value.
pub(crate) fn append_jsonb(
    context: &dyn EvalContext,
    value: &Datum,
    type_oid: Oid,
    depth: usize,
    out: &mut Builder,
) -> SqlResult<()> {
    check_depth(depth)?;
    match value {
        Datum::Jsonb(value) => out.copy(value.view()),
        Datum::Hstore(map) => out.tree(&super::hstore::json_object(map)),
        Datum::Text(text) if type_oid == oid::JSON => out.copy(Jsonb::parse(text)?.view()),
        Datum::Array(array) => {
            append_dimension(context, array, 0, &mut array.elements.iter(), depth, out)?;
        }
        Datum::Record(fields) => {
            let names = context.names_of_row(type_oid, fields)?;
            let object = out.open();
            for (position, (field_type, field)) in fields.iter().enumerate() {
                out.key(&field_name(names.as_deref(), position));
                append_jsonb(context, field, *field_type, depth + 1, out)?;
            }
            out.close_object(object);
        }
        other => match scalar(context, other, type_oid)? {
            Scalar::Null => out.null(),
            Scalar::Bool(value) => out.boolean(value),
            Scalar::Number(value) => out.number(&value),
            Scalar::String(value) => out.string(&value),
        },
    }
    Ok(())
}

/// Dates in JSON are ISO 8601, regardless of `DateStyle`.
fn iso_text(context: &dyn EvalContext, value: &Datum, type_oid: Oid) -> String {
    let mut formats: Cow<'_, Formats> = Cow::Borrowed(context.formats());
    if formats.date_format != DateFormat::Iso {
        formats.to_mut().date_format = DateFormat::Iso;
    }
    let mut written = String::with_capacity(40);
    types::io::output(type_oid, value, &formats, &mut written);
    if let (Datum::TimestampTz(_), Some(sign)) = (value, written.rfind(['+', '-']))
        && sign > 10
        && written.len() == sign + 3
    {
        written.push_str(":00");
    }
    if !matches!(value, Datum::Date(_)) && written.as_bytes().get(10) == Some(&b' ') {
        written.replace_range(10..11, "T");
    }
    written
}

/// Appends one dimension of an array as a `jsonb` array.
fn append_dimension(
    context: &dyn EvalContext,
    value: &Array,
    dimension: usize,
    items: &mut std::slice::Iter<'_, Datum>,
    depth: usize,
    out: &mut Builder,
) -> SqlResult<()> {
    let array = out.open();
    for _ in 0..value.dimensions.get(dimension).map_or(0, |dimension| dimension.length) {
        if dimension + 1 < value.dimensions.len() {
            append_dimension(context, value, dimension + 1, items, depth + 1, out)?;
        } else if let Some(item) = items.next() {
            append_jsonb(context, item, value.element, depth + 1, out)?;
        }
    }
    out.close_array(array);
    Ok(())
}

/// Whether generated `json` text contains line breaks.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Layout {
    Compact,
    /// Put each field or element of the outermost value on its own line.
    Lines,
}

/// Appends a datum of the given type as `json` text.
pub(crate) fn append_json(
    context: &dyn EvalContext,
    value: &Datum,
    type_oid: Oid,
    out: &mut String,
) -> SqlResult<()> {
    write_json(context, value, type_oid, Layout::Compact, 0, out)
}

/// The `json` value that `write` appends.
fn written(write: impl FnOnce(&mut String) -> SqlResult<()>) -> SqlResult<Datum> {
    let mut out = String::with_capacity(256);
    write(&mut out)?;
    Ok(Datum::text(out))
}

fn write_json(
    context: &dyn EvalContext,
    value: &Datum,
    type_oid: Oid,
    layout: Layout,
    depth: usize,
    out: &mut String,
) -> SqlResult<()> {
    check_depth(depth)?;
    let separator = if layout == Layout::Lines { ",\n " } else { "," };
    match value {
        // `json` text is copied verbatim, and a record keeps the order of its fields.
        Datum::Text(text) if type_oid == oid::JSON => out.push_str(text),
        Datum::Record(fields) => {
            let names = context.names_of_row(type_oid, fields)?;
            out.push('{');
            for (position, (field_type, field)) in fields.iter().enumerate() {
                out.push_str(if position > 0 { separator } else { "" });
                write_string(&field_name(names.as_deref(), position), out);
                out.push(':');
                write_json(context, field, *field_type, Layout::Compact, depth + 1, out)?;
            }
            out.push('}');
        }
        Datum::Array(array) if array.dimensions.is_empty() => out.push_str("[]"),
        Datum::Array(array) => {
            let mut items = array.elements.iter();
            write_array(context, array, (0, separator), &mut items, depth, out)?;
        }
        Datum::Jsonb(value) => value.view().write(out),
        Datum::Hstore(map) => super::hstore::json_object(map).write(out),
        other => match scalar(context, other, type_oid)? {
            Scalar::Null => out.push_str("null"),
            Scalar::Bool(value) => out.push_str(if value { "true" } else { "false" }),
            Scalar::Number(value) => value.write(out),
            Scalar::String(value) => write_string(&value, out),
        },
    }
    Ok(())
}

/// Writes one dimension of an array. Inner dimensions never get line breaks.
fn write_array(
    context: &dyn EvalContext,
    value: &Array,
    (dimension, separator): (usize, &str),
    items: &mut std::slice::Iter<'_, Datum>,
    depth: usize,
    out: &mut String,
) -> SqlResult<()> {
    out.push('[');
    for position in 0..value.dimensions[dimension].length {
        out.push_str(if position > 0 { separator } else { "" });
        if dimension + 1 < value.dimensions.len() {
            write_array(context, value, (dimension + 1, ","), items, depth + 1, out)?;
        } else if let Some(item) = items.next() {
            write_json(context, item, value.element, Layout::Compact, depth + 1, out)?;
        }
    }
    out.push(']');
    Ok(())
}

/// The name of a field of a composite type; fields of a bare `ROW` are `f1`, `f2` and so on.
fn field_name(names: Option<&[String]>, position: usize) -> Cow<'_, str> {
    let named = names.and_then(|names| names.get(position));
    named.map_or_else(|| format!("f{}", position + 1).into(), Cow::from)
}

/// Implements the two-argument forms of `row_to_json` and `array_to_json`. The second argument says
/// whether to add line breaks.
fn laid_out(context: &dyn EvalContext, arguments: &[Datum], types: &[Oid]) -> SqlResult<Datum> {
    let layout = if boolean(arguments, 1)? { Layout::Lines } else { Layout::Compact };
    written(|out| write_json(context, &arguments[0], types[0], layout, 0, out))
}

macro_rules! variadic_functions {
    ($($name:ident($context:ident, $arguments:ident, $types:ident) => $result:expr;)*) => {$(
        pub(crate) fn $name(
            $context: &dyn EvalContext,
            arguments: &[Datum],
            types: &[Oid],
            _: Oid,
        ) -> SqlResult<Datum> {
            let Some((values, kinds)) = spread(arguments, types, 0) else {
                return Ok(Datum::Null);
            };
            let ($arguments, $types) = (&*values, &*kinds);
            $result
        }
    )*};
}

macro_rules! typed_functions {
    ($($name:ident($context:ident, $arguments:ident, $types:ident) => $result:expr;)*) => {$(
        pub(crate) fn $name(
            $context: &dyn EvalContext,
            $arguments: &[Datum],
            $types: &[Oid],
            _: Oid,
        ) -> SqlResult<Datum> {
            $result
        }
    )*};
}

typed_functions! {
    to_json(c, a, types) => written(|out| append_json(c, &a[0], types[0], out));
    to_jsonb(c, a, types) => built(|out| append_jsonb(c, &a[0], types[0], 0, out));
    row_to_json(c, a, types) => written(|out| append_json(c, &a[0], types[0], out));
    row_to_json_pretty(c, a, types) => laid_out(c, a, types);
    array_to_json(c, a, types) => written(|out| append_json(c, &a[0], types[0], out));
    array_to_json_pretty(c, a, types) => laid_out(c, a, types);
}

variadic_functions! {
    json_build_array(c, a, types) => written(|out| {
        out.push('[');
        for (position, (value, &type_oid)) in a.iter().zip(types).enumerate() {
            out.push_str(if position > 0 { ", " } else { "" });
            append_json(c, value, type_oid, out)?;
        }
        out.push(']');
        Ok(())
    });
    jsonb_build_array(c, a, types) => built(|out| {
        let array = out.open();
        for (value, &type_oid) in a.iter().zip(types) {
            append_jsonb(c, value, type_oid, 0, out)?;
        }
        out.close_array(array);
        Ok(())
    });
    json_build_object(c, a, types) => written(|out| {
        out.push('{');
        for at in key_positions(a, "json_build_object")? {
            out.push_str(if at > 0 { ", " } else { "" });
            write_string(&json_key(c, &a[at], types[at])?, out);
            out.push_str(" : ");
            append_json(c, &a[at + 1], types[at + 1], out)?;
        }
        out.push('}');
        Ok(())
    });
    jsonb_build_object(c, a, types) => built(|out| {
        let object = out.open();
        for at in key_positions(a, "jsonb_build_object")? {
            out.key(&key_text(c, &a[at], types[at], at / 2)?);
            append_jsonb(c, &a[at + 1], types[at + 1], 0, out)?;
        }
        out.close_object(object);
        Ok(())
    });
}

pub(crate) fn json_build_array_noargs(_: &dyn EvalContext, _: &[Datum]) -> SqlResult<Datum> {
    Ok(Datum::text("[]"))
}

pub(crate) fn jsonb_build_array_noargs(_: &dyn EvalContext, _: &[Datum]) -> SqlResult<Datum> {
    Ok(Datum::Jsonb(Json::Array(Vec::new()).into()))
}

pub(crate) fn json_build_object_noargs(_: &dyn EvalContext, _: &[Datum]) -> SqlResult<Datum> {
    Ok(Datum::text("{}"))
}

pub(crate) fn jsonb_build_object_noargs(_: &dyn EvalContext, _: &[Datum]) -> SqlResult<Datum> {
    Ok(Datum::Jsonb(Json::Object(Vec::new()).into()))
}

/// The positions of the keys among alternating keys and values.
fn key_positions(
    arguments: &[Datum],
    function: &str,
) -> SqlResult<impl Iterator<Item = usize> + use<>> {
    if !arguments.len().is_multiple_of(2) {
        return Err(invalid_parameter("argument list must have even number of elements").hint(
            format!("The arguments of {function}() must consist of alternating keys and values."),
        ));
    }
    Ok((0..arguments.len()).step_by(2))
}

/// Converts an argument to the text of a key for a `jsonb` object. Fails if it is NULL.
pub(crate) fn key_text<'a>(
    context: &dyn EvalContext,
    key: &'a Datum,
    type_oid: Oid,
    position: usize,
) -> SqlResult<Cow<'a, str>> {
    match key {
        Datum::Null => {
            Err(invalid_parameter(format!("argument {}: key must not be null", position * 2 + 1)))
        }
        other => scalar_key(context, other, type_oid),
    }
}

/// Converts an argument to the text of a key for a `json` object. Fails if it is NULL.
pub(crate) fn json_key<'a>(
    context: &dyn EvalContext,
    key: &'a Datum,
    type_oid: Oid,
) -> SqlResult<Cow<'a, str>> {
    match key {
        Datum::Null => Err(SqlError::new(
            sqlstate::NULL_VALUE_NOT_ALLOWED,
            "null value not allowed for object key",
        )),
        other => scalar_key(context, other, type_oid),
    }
}

fn scalar_key<'a>(
    context: &dyn EvalContext,
    key: &'a Datum,
    type_oid: Oid,
) -> SqlResult<Cow<'a, str>> {
    let composite = matches!(key, Datum::Array(_) | Datum::Record(_) | Datum::Jsonb(_));
    if composite || type_oid == oid::JSON {
        return Err(invalid_parameter("key value must be scalar, not array, composite, or json"));
    }
    if let Datum::Hstore(map) = key {
        return Ok(super::hstore::json_object(map).to_string().into());
    }
    Ok(match scalar(context, key, type_oid)? {
        Scalar::Null => "null".into(),
        Scalar::Bool(value) => value.to_string().into(),
        Scalar::Number(value) => value.to_string().into(),
        Scalar::String(text) => text,
    })
}
