//! Converts JSON objects and `hstore` values to rows: `json_populate_record`, `json_to_recordset`
//! and similar functions.
//!
//! The binder adds a last `jsonb` argument that describes the result: `[function, [[name, type,
//! modifier], …], row type]`. The inner list has one entry for each field. Nested types are looked
//! up in the session.

use std::sync::Arc;

use limits::Checked;
use types::json::slices::{self, Parts};
use types::json::{self, JsonbRef};
use types::{Array, ArrayDimension, Datum, Oid, Row, SqlError, SqlResult, builtin, oid, sqlstate};

use crate::bodies::arguments::{invalid_parameter, wrong_kind};
use crate::context::{EvalContext, TypeLayout};
use crate::input_output::input;

const MAXIMUM_DIMENSIONS: usize = 6;

/// A field of a row type: its name, type OID and type modifier.
type Field = (String, Oid, i32);
type Emit<'a> = &'a mut dyn FnMut(Row) -> SqlResult<bool>;

/// A `jsonb` value, or the original text of a `json` value.
#[derive(Clone, Copy)]
enum Value<'a> {
    Binary(JsonbRef<'a>),
    Written(&'a str),
}

#[derive(PartialEq)]
enum Shape {
    Null,
    String,
    Array,
    Object,
    Other,
}

impl<'a> Value<'a> {
    fn shape(self) -> Shape {
        match self {
            Value::Binary(value) => match value.value() {
                json::Value::Null => Shape::Null,
                json::Value::String(_) => Shape::String,
                json::Value::Array(_) => Shape::Array,
                json::Value::Object(_) => Shape::Object,
                json::Value::Bool(_) | json::Value::Number(_) => Shape::Other,
            },
            Value::Written("null") => Shape::Null,
            Value::Written(text) if text.starts_with('"') => Shape::String,
            Value::Written(text) if text.starts_with('[') => Shape::Array,
            Value::Written(text) if text.starts_with('{') => Shape::Object,
            Value::Written(_) => Shape::Other,
        }
    }

    fn expect(self, shape: Shape, function: &str) -> SqlResult<()> {
        let what = match self.shape() {
            found if found == shape => return Ok(()),
            Shape::Array => "an array",
            Shape::Object => "an object",
            _ => "a scalar",
        };
        Err(invalid_parameter(format!("cannot call {function} on {what}")))
    }

    /// Returns, for each of `fields`, the member of this JSON object that has the field's name, if
    /// there is one.
    fn members(self, fields: &[Field]) -> SqlResult<Vec<Option<Value<'a>>>> {
        self.expect(Shape::Object, "populate_composite")?;
        let names = fields.iter().checked().map(|field| &field.0);
        match self {
            Value::Binary(object) => {
                let json::Value::Object(members) = object.value() else { return Ok(Vec::new()) };
                let members: Vec<(&str, JsonbRef<'a>)> = members.collect();
                let find = |name: &String| {
                    let found = members.binary_search_by(|member| {
                        json::compare_keys(member.0.as_bytes(), name.as_bytes())
                    });
                    found.ok().map(|position| Value::Binary(members[position].1))
                };
                Ok(names.map(find).collect())
            }
            Value::Written(text) => slices::parts(text)
                .map(|parts| names.map(|name| parts.member(name).map(Value::Written)).collect()),
        }
    }

    fn elements(self) -> SqlResult<Vec<Value<'a>>> {
        Ok(match self {
            Value::Binary(value) => match value.value() {
                json::Value::Array(list) => list.map(Value::Binary).collect(),
                _ => Vec::new(),
            },
            Value::Written(text) => match slices::parts(text)? {
                Parts::Array(list) => list.into_iter().map(Value::Written).collect(),
                _ => Vec::new(),
            },
        })
    }

    fn text(self) -> SqlResult<String> {
        match self {
            Value::Binary(value) => Ok(value.to_text().unwrap_or_default().into_owned()),
            Value::Written(text) => slices::part_text(text).map(Option::unwrap_or_default),
        }
    }
}

fn layout(context: &dyn EvalContext, type_oid: Oid) -> Option<TypeLayout> {
    match type_oid {
        oid::FIRST_USER_OID.. => context.type_layout(type_oid),
        _ => builtin::element_of(type_oid).map(TypeLayout::Array),
    }
}

/// Returns the value after checking the constraints of its type, if that is a domain.
pub(crate) fn checked(context: &dyn EvalContext, type_oid: Oid, value: Datum) -> SqlResult<Datum> {
    if let Some(TypeLayout::Domain { .. }) = layout(context, type_oid) {
        context.check_domain(type_oid, &value)?;
    }
    Ok(value)
}

fn record(fields: &[Field], row: Row) -> Datum {
    Datum::Record(fields.iter().map(|field| field.1).zip(row).collect())
}

fn field_of(base: &Datum, position: usize) -> &Datum {
    match base {
        Datum::Record(fields) if position < fields.len() => &fields[position].1,
        _ => &Datum::Null,
    }
}

fn expected_array(key: &str) -> SqlError {
    SqlError::new(sqlstate::INVALID_TEXT_REPRESENTATION, "expected JSON array")
        .hint(format!("See the value of key \"{key}\"."))
}

/// Converts a JSON value to a datum of type `type_oid`. If that is a record type, the fields that
/// the JSON object omits are taken from the record `base`.
fn converted(
    context: &dyn EvalContext,
    value: Value<'_>,
    (key, type_oid, modifier): (&str, Oid, i32),
    base: &Datum,
) -> SqlResult<Datum> {
    limits::check();
    match (layout(context, type_oid), value.shape()) {
        (Some(TypeLayout::Domain { base: under, modifier }), _) => {
            checked(context, type_oid, converted(context, value, (key, under, modifier), base)?)
        }
        (_, Shape::Null) => Ok(Datum::Null),
        (None, _) | (_, Shape::String) => match (value, type_oid) {
            (Value::Binary(value), oid::JSONB) => Ok(Datum::Jsonb(value.to_jsonb())),
            (Value::Binary(value), oid::JSON) => Ok(Datum::text(value.to_string())),
            (Value::Written(text), oid::JSON | oid::JSONB) => {
                input(context, type_oid, text, modifier)
            }
            _ => input(context, type_oid, &value.text()?, modifier),
        },
        (Some(TypeLayout::Composite(fields)), _) => {
            Ok(record(&fields, row_of(context, value, &fields, base)?))
        }
        (Some(TypeLayout::Array(element)), Shape::Array) => {
            let (dimensions, items) = flattened(value, key)?;
            let elements = items
                .into_iter()
                .map(|item| converted(context, item, (key, element, modifier), &Datum::Null));
            Ok(Datum::Array(Arc::new(Array {
                element,
                dimensions,
                elements: elements.collect::<SqlResult<_>>()?,
            })))
        }
        (Some(TypeLayout::Array(_)), _) => Err(expected_array(key)),
    }
}

/// Converts the result of `JSON_QUERY`. Unlike in a field of a record, a string keeps its quotes.
pub(crate) fn from_jsonb(
    context: &dyn EvalContext,
    document: &json::Jsonb,
    type_oid: Oid,
    modifier: i32,
) -> SqlResult<Datum> {
    let value = Value::Binary(document.view());
    match layout(context, type_oid) {
        Some(TypeLayout::Domain { base, modifier }) => {
            checked(context, type_oid, from_jsonb(context, document, base, modifier)?)
        }
        None if type_oid == oid::JSONB => Ok(Datum::Jsonb(document.clone())),
        None => input(context, type_oid, &document.view().to_string(), modifier),
        Some(TypeLayout::Array(_)) if value.shape() != Shape::Array => {
            Err(SqlError::new(sqlstate::INVALID_TEXT_REPRESENTATION, "expected JSON array"))
        }
        Some(TypeLayout::Array(_)) => {
            converted(context, value, ("", type_oid, modifier), &Datum::Null)
        }
        Some(TypeLayout::Composite(fields)) => {
            Ok(record(&fields, row_of(context, value, &fields, &Datum::Null)?))
        }
    }
}

/// `jsonb_populate_record_valid`.
pub(crate) fn can_populate_record(
    context: &dyn EvalContext,
    arguments: &[Datum],
    types: &[Oid],
    _: Oid,
) -> SqlResult<Datum> {
    let fields = fields_of(context, types[0], &arguments[0], "jsonb_populate_record")?;
    let Datum::Jsonb(document) = &arguments[1] else { return Ok(Datum::Bool(true)) };
    let row = row_of(context, Value::Binary(document.view()), &fields, &arguments[0]);
    match row.and_then(|row| checked(context, types[0], record(&fields, row))) {
        Err(error) if matches!(&error.sqlstate()[..2], "22" | "23") => Ok(Datum::Bool(false)),
        populated => populated.map(|_| Datum::Bool(true)),
    }
}

/// Flattens nested JSON arrays into the dimensions and elements of one SQL array. The nesting depth
/// of the first element determines the number of dimensions.
fn flattened<'a>(array: Value<'a>, key: &str) -> SqlResult<(Vec<ArrayDimension>, Vec<Value<'a>>)> {
    let (mut dimensions, mut level) = (Vec::new(), vec![array]);
    while level.first().is_some_and(|first| first.shape() == Shape::Array) {
        if dimensions.len() == MAXIMUM_DIMENSIONS {
            return Err(SqlError::new(
                sqlstate::PROGRAM_LIMIT_EXCEEDED,
                format!(
                    "number of array dimensions exceeds the maximum allowed ({MAXIMUM_DIMENSIONS})"
                ),
            ));
        }
        let mut length = None;
        for row in std::mem::take(&mut level).into_iter().checked() {
            if row.shape() != Shape::Array {
                return Err(expected_array(key));
            }
            let items = row.elements()?;
            if *length.get_or_insert(items.len()) != items.len() {
                return Err(SqlError::new(
                    sqlstate::INVALID_TEXT_REPRESENTATION,
                    "malformed JSON array",
                )
                .detail("Multidimensional arrays must have sub-arrays with matching dimensions."));
            }
            level.extend(items);
        }
        dimensions.push(ArrayDimension { length: length.unwrap_or(0) as i32, lower: 1 });
    }
    Ok((if level.is_empty() { Vec::new() } else { dimensions }, level))
}

fn row_of(
    context: &dyn EvalContext,
    value: Value<'_>,
    fields: &[Field],
    base: &Datum,
) -> SqlResult<Row> {
    let members = fields.iter().zip(value.members(fields)?).enumerate();
    members
        .map(|(position, ((name, type_oid, modifier), member))| match member {
            None if !base.is_null() => Ok(field_of(base, position).clone()),
            _ => converted(
                context,
                member.unwrap_or(Value::Written("null")),
                (name, *type_oid, *modifier),
                field_of(base, position),
            ),
        })
        .collect()
}

fn unknown_row_type(function: &str) -> SqlError {
    SqlError::new(
        sqlstate::FEATURE_NOT_SUPPORTED,
        format!("could not determine row type for result of {function}"),
    )
    .hint(
        "Provide a non-null record argument, or call the function in the FROM clause using a \
             column definition list.",
    )
}

/// Returns the fields of `row_type`. An anonymous record type declares no fields, so they are taken
/// from the record value `base`.
fn fields_of(
    context: &dyn EvalContext,
    row_type: Oid,
    base: &Datum,
    function: &str,
) -> SqlResult<Vec<Field>> {
    match (layout(context, row_type), base) {
        (Some(TypeLayout::Composite(fields)), _) => Ok(fields),
        (Some(TypeLayout::Domain { base: under, .. }), _) => {
            fields_of(context, under, base, function)
        }
        (_, Datum::Record(values)) => {
            let names = context
                .names_of_row(row_type, values)?
                .unwrap_or_else(|| (1..=values.len()).map(|number| format!("f{number}")).collect());
            Ok(names
                .iter()
                .cloned()
                .zip(values.iter())
                .map(|(name, value)| (name, value.0, -1))
                .collect())
        }
        _ if row_type == oid::RECORD => Err(unknown_row_type(function)),
        _ => Err(SqlError::new(
            sqlstate::DATATYPE_MISMATCH,
            format!("first argument of {function} must be a row type"),
        )),
    }
}

struct Call<'a> {
    context: &'a dyn EvalContext,
    function: &'a str,
    row_type: Oid,
    fields: Vec<Field>,
    base: &'a Datum,
    document: Option<Value<'a>>,
}

impl<'a> Call<'a> {
    fn new(context: &'a dyn EvalContext, arguments: &'a [Datum]) -> SqlResult<Call<'a>> {
        let (base, document, shape) = match arguments {
            [document, Datum::Jsonb(shape)] => (&Datum::Null, document, shape.view()),
            [base, document, .., Datum::Jsonb(shape)] => (base, document, shape.view()),
            _ => return Err(unknown_row_type("json_to_recordset")),
        };
        let (Some(json::Value::String(function)), Some(json::Value::Array(list))) =
            (shape.get_index(0).map(JsonbRef::value), shape.get_index(1).map(JsonbRef::value))
        else {
            return Err(unknown_row_type("json_to_recordset"));
        };
        let number = |list: JsonbRef<'_>, index| match list.get_index(index).map(JsonbRef::value) {
            Some(json::Value::Number(number)) => number.to_i64().ok(),
            _ => None,
        };
        let field = |parts: JsonbRef<'_>| {
            Some((
                parts.get_index(0)?.to_text()?.into_owned(),
                number(parts, 1)? as Oid,
                number(parts, 2)? as i32,
            ))
        };
        let row_type = number(shape, 2).map_or(oid::RECORD, |row_type| row_type as Oid);
        let fields = if list.len() == 0 {
            fields_of(context, row_type, base, function)?
        } else {
            list.filter_map(field).collect()
        };
        if let (oid::RECORD, Datum::Record(given)) = (row_type, base)
            && !given.iter().map(|value| value.0).eq(fields.iter().map(|field| field.1))
        {
            return Err(SqlError::new(
                sqlstate::DATATYPE_MISMATCH,
                "function return row and query-specified return row do not match",
            ));
        }
        let document = match document {
            Datum::Null => None,
            Datum::Jsonb(value) => Some(Value::Binary(value.view())),
            Datum::Text(text) => Some(Value::Written(text.trim_ascii())),
            other => return Err(wrong_kind("json", other)),
        };
        Ok(Call { context, function, row_type, fields, base, document })
    }

    fn record(&self, object: Option<Value<'_>>) -> SqlResult<Datum> {
        let Some(object) = object else { return Ok(self.base.clone()) };
        let row = row_of(self.context, object, &self.fields, self.base)?;
        checked(self.context, self.row_type, record(&self.fields, row))
    }

    fn columns(&self, record: &Datum) -> Row {
        (0..self.fields.len()).map(|position| field_of(record, position).clone()).collect()
    }

    fn each_record(&self, mut emit: impl FnMut(Datum) -> SqlResult<bool>) -> SqlResult<()> {
        let Some(document) = self.document else { return Ok(()) };
        document.expect(Shape::Array, self.function)?;
        for element in document.elements()?.into_iter().checked() {
            if element.shape() != Shape::Object {
                return Err(invalid_parameter(format!(
                    "argument of {} must be an array of objects",
                    self.function
                )));
            }
            if !emit(self.record(Some(element))?)? {
                break;
            }
        }
        Ok(())
    }
}

/// `json_populate_record` when it is called in an expression rather than in FROM.
pub(crate) fn populate_record(
    context: &dyn EvalContext,
    arguments: &[Datum],
    _: &[Oid],
    _: Oid,
) -> SqlResult<Datum> {
    Call::new(context, arguments).and_then(|call| call.record(call.document))
}

/// `json_to_record` in an expression: an error, because there is no column definition list.
pub(crate) fn to_record(_: &dyn EvalContext, _: &[Datum]) -> SqlResult<Datum> {
    Err(unknown_row_type("json_to_record"))
}

/// Implements the JSON functions that are called in FROM and return one record, such as
/// `json_to_record`.
pub(crate) fn record_row(
    context: &dyn EvalContext,
    arguments: &[Datum],
    emit: Emit<'_>,
) -> SqlResult<()> {
    let call = Call::new(context, arguments)?;
    emit(call.columns(&call.record(call.document)?)).map(drop)
}

/// Implements the JSON functions that are called in FROM and return a set of records, such as
/// `json_to_recordset`.
pub(crate) fn record_rows(
    context: &dyn EvalContext,
    arguments: &[Datum],
    emit: Emit<'_>,
) -> SqlResult<()> {
    let call = Call::new(context, arguments)?;
    call.each_record(|record| emit(call.columns(&record)))
}

/// Implements `json_populate_recordset` when it is called in a select list. Each result row then
/// has a single column, which holds the whole record.
pub(crate) fn populate_recordset(
    context: &dyn EvalContext,
    arguments: &[Datum],
    emit: Emit<'_>,
) -> SqlResult<()> {
    Call::new(context, arguments)?.each_record(|record| emit(vec![record]))
}

/// `populate_record(row, hstore)` and `#=`.
pub(crate) fn populate_from_hstore(
    context: &dyn EvalContext,
    arguments: &[Datum],
    types: &[Oid],
    _: Oid,
) -> SqlResult<Datum> {
    let [base, Datum::Hstore(map)] = arguments else { return Ok(arguments[0].clone()) };
    let fields = fields_of(context, types[0], base, "populate_record")?;
    let row = fields.iter().enumerate().map(|(position, (name, type_oid, modifier))| {
        match map.get(name) {
            Some((_, Some(text))) => input(context, *type_oid, text, *modifier),
            None if !base.is_null() => Ok(field_of(base, position).clone()),
            _ => checked(context, *type_oid, Datum::Null),
        }
    });
    checked(context, types[0], record(&fields, row.collect::<SqlResult<_>>()?))
}
