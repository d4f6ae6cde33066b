//! Functions of the `hstore` extension.

use std::sync::Arc;

use limits::Checked;
use types::hstore::{Hstore, Pair};
use types::json::{self, Json, Jsonb};
use types::{Array, ArrayDimension, Datum, Oid, Row, SqlError, SqlResult, oid, sqlstate};

use super::arguments::{array, scalar_functions, text, wrong_kind};
use crate::context::EvalContext;
use crate::input_output::output;

type Emit<'a> = &'a mut dyn FnMut(Row) -> SqlResult<bool>;

fn map(arguments: &[Datum], position: usize) -> SqlResult<&Hstore> {
    match &arguments[position] {
        Datum::Hstore(map) => Ok(map),
        other => Err(wrong_kind("hstore", other)),
    }
}

fn pairs(arguments: &[Datum], position: usize) -> SqlResult<impl Iterator<Item = &Pair>> {
    Ok(map(arguments, position)?.pairs().iter().checked())
}

fn string(value: &Datum) -> Option<&str> {
    if let Datum::Text(text) = value { Some(text) } else { None }
}

/// Returns the non-NULL elements of the array that is the second argument.
fn keys(arguments: &[Datum]) -> SqlResult<impl Iterator<Item = &str>> {
    Ok(array(arguments, 1)?.elements.iter().checked().filter_map(string))
}

fn key_of(pair: &Pair) -> Datum {
    Datum::text(pair.0.as_str())
}

fn value_of(pair: &Pair) -> Datum {
    pair.1.as_deref().map_or(Datum::Null, Datum::text)
}

fn collected<'a>(pairs: impl Iterator<Item = &'a Pair>) -> Datum {
    Datum::Hstore(Arc::new(pairs.cloned().collect()))
}

fn built<'a>(pairs: impl Iterator<Item = (&'a Datum, &'a Datum)>) -> SqlResult<Datum> {
    let null_key =
        || SqlError::new(sqlstate::NULL_VALUE_NOT_ALLOWED, "null value not allowed for hstore key");
    let pairs = pairs.map(|(key, value)| {
        Ok((string(key).ok_or_else(null_key)?.to_owned(), string(value).map(str::to_owned)))
    });
    Ok(Datum::Hstore(Arc::new(pairs.collect::<SqlResult<_>>()?)))
}

fn text_array(elements: impl Iterator<Item = Datum>) -> Datum {
    Datum::Array(Array::from_elements(oid::TEXT, elements.collect()).into())
}

fn bad_shape(message: &str) -> SqlResult<Datum> {
    Err(SqlError::new(sqlstate::ARRAY_SUBSCRIPT_ERROR, message))
}

fn includes(whole: &Hstore, part: &Hstore) -> Datum {
    Datum::Bool(part.pairs().iter().all(|pair| whole.get(&pair.0) == Some(pair)))
}

scalar_functions! {
    fetchval(a) => map(a, 0)?.get(text(a, 1)?).map_or(Datum::Null, value_of);
    exist(a) => Datum::Bool(map(a, 0)?.get(text(a, 1)?).is_some());
    defined(a) => Datum::Bool(matches!(map(a, 0)?.get(text(a, 1)?), Some((_, Some(_)))));
    contains(a) => includes(map(a, 0)?, map(a, 1)?);
    contained(a) => includes(map(a, 1)?, map(a, 0)?);
    concat(a) => collected(pairs(a, 1)?.chain(pairs(a, 0)?));
    akeys(a) => text_array(pairs(a, 0)?.map(key_of));
    avals(a) => text_array(pairs(a, 0)?.map(value_of));
    to_array(a) => text_array(pairs(a, 0)?.flat_map(|pair| [key_of(pair), value_of(pair)]));
    from_pair(a) => if a[0].is_null() { Datum::Null } else { built([(&a[0], &a[1])].into_iter())? };
    to_json(a) => Datum::text(json_text(map(a, 0)?, json::write_string));
    to_json_loose(a) => Datum::text(json_text(map(a, 0)?, write_guessed));
    to_jsonb(a) => Datum::Jsonb(json_object(map(a, 0)?).into());
    to_jsonb_loose(a) => Datum::Jsonb(Jsonb::parse(&json_text(map(a, 0)?, write_guessed))?);
    exists_any(a) => {
        let map = map(a, 0)?;
        Datum::Bool(keys(a)?.any(|key| map.get(key).is_some()))
    };
    exists_all(a) => {
        let map = map(a, 0)?;
        Datum::Bool(keys(a)?.all(|key| map.get(key).is_some()))
    };
    slice(a) => {
        let map = map(a, 0)?;
        collected(keys(a)?.filter_map(|key| map.get(key)))
    };
    delete_key(a) => collected(pairs(a, 0)?.filter(|pair| string(&a[1]) != Some(&pair.0)));
    delete_keys(a) => {
        let unwanted: std::collections::HashSet<&str> = keys(a)?.collect();
        collected(pairs(a, 0)?.filter(|pair| !unwanted.contains(pair.0.as_str())))
    };
    delete_pairs(a) => {
        let unwanted = map(a, 1)?;
        collected(pairs(a, 0)?.filter(|pair| unwanted.get(&pair.0) != Some(pair)))
    };
}

pub(crate) fn slice_array(_: &dyn EvalContext, arguments: &[Datum]) -> SqlResult<Datum> {
    let (map, keys) = (map(arguments, 0)?, array(arguments, 1)?);
    let elements = keys
        .elements
        .iter()
        .checked()
        .map(|key| string(key).and_then(|key| map.get(key)).map_or(Datum::Null, value_of))
        .collect();
    Ok(Datum::Array(
        Array { element: oid::TEXT, dimensions: keys.dimensions.clone(), elements }.into(),
    ))
}

pub(crate) fn to_matrix(_: &dyn EvalContext, arguments: &[Datum]) -> SqlResult<Datum> {
    let mut matrix = Array::from_elements(
        oid::TEXT,
        pairs(arguments, 0)?.flat_map(|pair| [key_of(pair), value_of(pair)]).collect(),
    );
    if let Some(rows) = matrix.dimensions.first_mut() {
        rows.length /= 2;
        matrix.dimensions.push(ArrayDimension { length: 2, lower: 1 });
    }
    Ok(Datum::Array(matrix.into()))
}

pub(crate) fn from_array(_: &dyn EvalContext, arguments: &[Datum]) -> SqlResult<Datum> {
    let items = array(arguments, 0)?;
    match items.dimensions[..] {
        [only] if only.length % 2 != 0 => bad_shape("array must have even number of elements"),
        [_, columns] if columns.length != 2 => bad_shape("array must have two columns"),
        [_, _, _, ..] => bad_shape("wrong number of array subscripts"),
        _ => built(items.elements.as_chunks::<2>().0.iter().map(|pair| (&pair[0], &pair[1]))),
    }
}

pub(crate) fn from_arrays(_: &dyn EvalContext, arguments: &[Datum]) -> SqlResult<Datum> {
    match (&arguments[0], &arguments[1]) {
        (Datum::Array(keys), _) if keys.dimensions.len() > 1 => {
            bad_shape("wrong number of array subscripts")
        }
        (Datum::Array(keys), Datum::Array(values)) if keys.dimensions != values.dimensions => {
            bad_shape("arrays must have same bounds")
        }
        (Datum::Array(keys), Datum::Array(values)) => {
            built(keys.elements.iter().zip(&values.elements))
        }
        (Datum::Array(keys), null) => built(keys.elements.iter().map(|key| (key, null))),
        _ => Ok(Datum::Null),
    }
}

pub(crate) fn from_record(
    context: &dyn EvalContext,
    arguments: &[Datum],
    types: &[Oid],
    _: Oid,
) -> SqlResult<Datum> {
    let fields = if let Datum::Record(fields) = &arguments[0] { &fields[..] } else { &[] };
    let names = context
        .names_of_row(types[0], fields)?
        .unwrap_or_else(|| (1..=fields.len()).map(|number| format!("f{number}")).collect());
    let pairs = names.iter().cloned().enumerate().map(|(index, name)| {
        let field = fields.get(index).filter(|field| !field.1.is_null());
        Ok((name, field.map(|(type_oid, value)| output(context, *type_oid, value)).transpose()?))
    });
    Ok(Datum::Hstore(Arc::new(pairs.collect::<SqlResult<_>>()?)))
}

pub(crate) fn json_object(map: &Hstore) -> Json {
    Json::object(
        map.pairs()
            .iter()
            .checked()
            .cloned()
            .map(|(key, value)| (key, value.map_or(Json::Null, Json::String)))
            .collect(),
    )
}

fn json_text(map: &Hstore, write_value: fn(&str, &mut String)) -> String {
    let mut out = String::from("{");
    for (key, value) in map.pairs() {
        out.push_str(if out.len() > 1 { ", " } else { "" });
        json::write_string(key, &mut out);
        out.push_str(": ");
        match value {
            Some(value) => write_value(value, &mut out),
            None => out.push_str("null"),
        }
    }
    out + "}"
}

/// Writes a value as JSON, unquoted if it looks like a boolean or a number.
fn write_guessed(value: &str, out: &mut String) {
    match value.as_bytes() {
        b"t" => out.push_str("true"),
        b"f" => out.push_str("false"),
        [b'0'..=b'9'] | [b'-' | b'0'..=b'9', .., b'0'..=b'9'] if json::validate(value).is_ok() => {
            out.push_str(value)
        }
        _ => json::write_string(value, out),
    }
}

fn emit_pairs(arguments: &[Datum], emit: Emit<'_>, row: fn(&Pair) -> Row) -> SqlResult<()> {
    for pair in pairs(arguments, 0)? {
        if !emit(row(pair))? {
            break;
        }
    }
    Ok(())
}

pub(crate) fn skeys(_: &dyn EvalContext, arguments: &[Datum], emit: Emit<'_>) -> SqlResult<()> {
    emit_pairs(arguments, emit, |pair| vec![key_of(pair)])
}

pub(crate) fn svals(_: &dyn EvalContext, arguments: &[Datum], emit: Emit<'_>) -> SqlResult<()> {
    emit_pairs(arguments, emit, |pair| vec![value_of(pair)])
}

pub(crate) fn each(_: &dyn EvalContext, arguments: &[Datum], emit: Emit<'_>) -> SqlResult<()> {
    emit_pairs(arguments, emit, |pair| vec![key_of(pair), value_of(pair)])
}
