//! Text and binary input and output for any type. OID alias types, enums and other user-defined
//! types are resolved through the session.

use types::formats::LocaleSetting;
use types::io::InputContext;
use types::range::{Multirange, Range};
use types::{Array, Datum, Oid, SqlError, SqlResult, oid, sqlstate};

use crate::bodies::text_search;
use crate::collations::bounds::{self, SORT_KEYS};
use crate::context::{EvalContext, TypeLayout};

/// Types whose text form is the name of a catalog object.
pub fn names_an_object(type_oid: Oid) -> bool {
    matches!(
        type_oid,
        oid::REGPROC
            | oid::REGPROCEDURE
            | oid::REGOPER
            | oid::REGOPERATOR
            | oid::REGCLASS
            | oid::REGTYPE
            | oid::REGNAMESPACE
            | oid::REGROLE
            | oid::REGCOLLATION
            | oid::REGCONFIG
            | oid::REGDICTIONARY
    )
}

/// The base type of a domain, following nested domains. Any other type is returned unchanged.
fn below_domains(context: &dyn EvalContext, mut type_oid: Oid) -> Oid {
    while type_oid >= oid::FIRST_USER_OID
        && let Some(TypeLayout::Domain { base, .. }) = context.type_layout(type_oid)
    {
        limits::check();
        type_oid = base;
    }
    type_oid
}

/// Maps each element of an array, keeping its dimensions.
fn mapped(
    array: &Array,
    element: Oid,
    change: impl Fn(&Datum) -> SqlResult<Datum>,
) -> SqlResult<Datum> {
    let elements: SqlResult<Vec<Datum>> = array.elements.iter().map(change).collect();
    let dimensions = array.dimensions.clone();
    Ok(Datum::Array(Array { element, dimensions, elements: elements? }.into()))
}

/// The text form of a value of this type; the empty string for NULL.
pub fn output(context: &dyn EvalContext, type_oid: Oid, value: &Datum) -> SqlResult<String> {
    let mut written = String::new();
    append_output(context, type_oid, value, &mut written)?;
    Ok(written)
}

/// Appends the result of [`output`].
pub fn append_output(
    context: &dyn EvalContext,
    type_oid: Oid,
    value: &Datum,
    out: &mut String,
) -> SqlResult<()> {
    limits::check();
    let is_oid = matches!(value, Datum::Oid(_));
    let type_oid = if is_oid { below_domains(context, type_oid) } else { type_oid };
    match value {
        Datum::Oid(object) if names_an_object(type_oid) => out.push_str(&match *object {
            // For `regoper` and `regoperator`, OID 0 prints as `0`, because the usual `-` would be
            // an operator name.
            0 if matches!(type_oid, oid::REGOPER | oid::REGOPERATOR) => "0".to_owned(),
            0 => "-".to_owned(),
            object => context
                .object_name(type_oid, object)
                .or_else(|| text_search::builtin_name(type_oid, object))
                .unwrap_or_else(|| object.to_string()),
        }),
        // Only the session's catalog can turn a value such as a `regclass` into a name. So convert
        // the elements to text first, and then print the array as `text[]`.
        Datum::Array(array) if names_an_object(array.element) => {
            let texts = mapped(array, oid::TEXT, |item| match item {
                Datum::Null => Ok(Datum::Null),
                item => output(context, array.element, item).map(Datum::text),
            })?;
            append_output(context, oid::TEXT_ARRAY, &texts, out)?;
        }
        Datum::Enum(position) => out.push_str(&label(context, type_oid, *position)?),
        value => {
            let named = with_labels(context, value, true)?;
            types::io::output(type_oid, named.as_ref().unwrap_or(value), context.formats(), out);
        }
    }
    Ok(())
}

/// The label of an enum's value.
fn label(context: &dyn EvalContext, type_oid: Oid, position: f32) -> SqlResult<String> {
    let labels = context.enum_labels(type_oid).unwrap_or_default();
    labels
        .into_iter()
        .find_map(|(label, at)| (at.total_cmp(&position).is_eq()).then_some(label))
        .ok_or_else(|| {
            SqlError::new(
                sqlstate::INVALID_BINARY_REPRESENTATION,
                format!("invalid internal value for enum: {position}"),
            )
        })
}

/// Replaces each enum value nested in `value` with its label, and each range bound that is a sort
/// key with its string. If `with_objects` is set, also replaces each OID alias value, such as a
/// `regclass`, with the object's name. Returns `None` if there is nothing to replace.
fn with_labels(
    context: &dyn EvalContext,
    value: &Datum,
    with_objects: bool,
) -> SqlResult<Option<Datum>> {
    limits::check();
    let named = |type_oid: Oid, item: &Datum| -> SqlResult<Option<Datum>> {
        match item {
            Datum::Enum(_) => output(context, type_oid, item).map(Datum::text).map(Some),
            Datum::Oid(_) if with_objects && names_an_object(below_domains(context, type_oid)) => {
                output(context, type_oid, item).map(Datum::text).map(Some)
            }
            Datum::Bytea(_) if type_oid == SORT_KEYS => bounds::value_of(type_oid, item).map(Some),
            item => with_labels(context, item, with_objects),
        }
    };
    match value {
        Datum::Array(array) => {
            let mut elements: Option<Vec<Datum>> = None;
            for (position, item) in array.elements.iter().enumerate() {
                if let Some(text) = named(array.element, item)? {
                    elements.get_or_insert_with(|| array.elements.clone())[position] = text;
                }
            }
            Ok(elements.map(|elements| {
                let (element, dimensions) = (array.element, array.dimensions.clone());
                Datum::Array(Array { element, dimensions, elements }.into())
            }))
        }
        Datum::Money(_) if with_objects => {
            context.formats().require_locale(LocaleSetting::Monetary).map(|()| None)
        }
        Datum::Range(range) if needs_labels(value) => {
            Ok(Some(Datum::Range(named_bounds(range, &named)?.into())))
        }
        Datum::Multirange(multirange) if needs_labels(value) => {
            let ranges = multirange.ranges.iter().map(|range| named_bounds(range, &named));
            let ranges = ranges.collect::<SqlResult<Vec<Range>>>()?;
            let element = ranges.first().map_or(multirange.element, |range| range.element);
            Ok(Some(Datum::Multirange(Multirange { element, ranges }.into())))
        }
        Datum::Record(fields) => {
            let mut changed: Option<Vec<(Oid, Datum)>> = None;
            for (position, (type_oid, item)) in fields.iter().enumerate() {
                if let Some(text) = named(*type_oid, item)? {
                    changed.get_or_insert_with(|| fields.to_vec())[position].1 = text;
                }
            }
            Ok(changed.map(|fields| Datum::Record(fields.into())))
        }
        _ => Ok(None),
    }
}

/// Applies `named` to both bounds of a range.
fn named_bounds(
    range: &Range,
    named: &dyn Fn(Oid, &Datum) -> SqlResult<Option<Datum>>,
) -> SqlResult<Range> {
    let mut range = range.clone();
    for bound in [&mut range.lower, &mut range.upper] {
        if let Some(value) = &bound.value
            && let Some(text) = named(range.element, value)?
        {
            bound.value = Some(text);
        }
    }
    if range.element == SORT_KEYS {
        range.element = oid::TEXT;
    }
    Ok(range)
}

/// Reads a value from its binary form.
pub fn receive(
    context: &dyn EvalContext,
    type_oid: Oid,
    bytes: &[u8],
    modifier: i32,
) -> SqlResult<Datum> {
    if type_oid >= oid::FIRST_USER_OID {
        return context.user_type_receive(type_oid, bytes);
    }
    types::io::receive(type_oid, bytes, modifier)
}

/// Prepares a value for binary output by replacing enums and sort keys with text. `None` if the value
/// can be sent unchanged.
pub fn sendable(
    context: &dyn EvalContext,
    type_oid: Oid,
    value: &Datum,
) -> SqlResult<Option<Datum>> {
    match value {
        Datum::Enum(position) => label(context, type_oid, *position).map(Datum::text).map(Some),
        value if needs_labels(value) => with_labels(context, value, false),
        _ => Ok(None),
    }
}

fn range_needs_labels(range: &Range) -> bool {
    range.element == SORT_KEYS
        || range.lower.value.iter().chain(&range.upper.value).any(needs_labels)
}

/// Whether a value has enums or sort keys, which clients see as text.
fn needs_labels(value: &Datum) -> bool {
    limits::check();
    match value {
        Datum::Enum(_) => true,
        Datum::Array(array) => array.elements.iter().any(needs_labels),
        Datum::Record(fields) => fields.iter().any(|(_, field)| needs_labels(field)),
        Datum::Range(range) => range_needs_labels(range),
        Datum::Multirange(multirange) => multirange.ranges.iter().any(range_needs_labels),
        _ => false,
    }
}

/// Parses the text form of a value and applies the type modifier.
pub fn input(
    context: &dyn EvalContext,
    type_oid: Oid,
    text: &str,
    modifier: i32,
) -> SqlResult<Datum> {
    limits::check();
    if names_an_object(type_oid) {
        if text == "-" {
            return Ok(Datum::Oid(0));
        }
        if !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit()) {
            return text.parse().map(Datum::Oid).map_err(|_| {
                SqlError::new(
                    sqlstate::NUMERIC_VALUE_OUT_OF_RANGE,
                    format!("value \"{text}\" is out of range for type oid"),
                )
            });
        }
        return context
            .object_by_name(type_oid, text)
            .or_else(|error| text_search::builtin_named(type_oid, text).ok_or(error))
            .map(Datum::Oid);
    }
    if let Some(element) = types::builtin::element_of(type_oid)
        && names_an_object(element)
    {
        let Datum::Array(texts) = input(context, oid::TEXT_ARRAY, text, -1)? else {
            return Ok(Datum::Null);
        };
        return mapped(&texts, element, |item| match item {
            Datum::Text(name) => input(context, element, name, -1),
            _ => Ok(Datum::Null),
        });
    }
    if type_oid >= oid::FIRST_USER_OID {
        return context.user_type_input(type_oid, text);
    }
    if type_oid == oid::JSONPATH && text.contains("like_regex") {
        crate::bodies::jsonpath::check_patterns(&types::jsonpath::JsonPath::parse(text)?.root)?;
    }
    if matches!(type_oid, oid::MONEY | oid::MONEY_ARRAY) {
        context.formats().require_locale(LocaleSetting::Monetary)?;
    }
    let input_context =
        InputContext { formats: context.formats(), now: context.transaction_time() };
    types::io::input(type_oid, text, modifier, &input_context)
}
