//! Produces the text of a stored constant. The text uses the current labels of enums and the
//! current fields of composite types.

use functions::context::NoSession;
use functions::input_output::output;
use functions::type_catalog::{base_type, element_type};
use types::{Array, ArrayDimension, Datum, Oid, oid};

use super::tree::{Tree, Value};
use crate::Catalog;
use crate::user_values::{composite_fields, enum_labels, range_element};

/// The current fields of the composite type `ty`, each with its type and its value from `values`.
/// The value is `None` for a field that was added after the constant was stored.
pub(super) fn current_fields<'v, T>(
    tree: &Tree,
    catalog: &Catalog,
    ty: Oid,
    values: &'v [(usize, T)],
) -> Option<Vec<(Oid, Option<&'v T>)>> {
    let value_of = |name: &str| {
        let is_named = |field| tree.fields.get::<usize>(field).is_some_and(|one| one.name == name);
        values.iter().find(|(field, _)| is_named(*field)).map(|(_, value)| value)
    };
    let fields = composite_fields(catalog, ty)?;
    Some(fields.iter().map(|(name, ty, _)| (*ty, value_of(name))).collect())
}

/// The text of a `reg*` constant when there is no session or catalog in which to look up the
/// object's name.
pub(super) fn object_without_session(ty: Oid, object: Oid) -> Option<String> {
    output(&NoSession::default(), ty, &Datum::Oid(object)).ok()
}

/// Builds the text form of a stored constant. The callbacks `scalar` and `object` format one value,
/// which may be nested in the constant. Their first argument is the type of that value.
pub(super) struct ConstantText<'a> {
    pub tree: &'a Tree,
    pub catalog: &'a Catalog,
    /// Converts the stored text of a scalar value to the text to output.
    pub scalar: &'a dyn Fn(Oid, &str) -> String,
    /// Returns the name of the object that a `reg*` value refers to.
    pub object: &'a dyn Fn(Oid, Oid) -> Option<String>,
}

impl ConstantText<'_> {
    pub fn text(&self, ty: Oid, value: &Value) -> Option<String> {
        limits::check();
        let ty = base_type(self.catalog, ty);
        let member = |ty: Oid, value: &Value| match value {
            Value::Null => Some(Datum::Null),
            value => self.text(ty, value).map(Datum::text),
        };
        let assemble = |ty, datum| output(&NoSession::default(), ty, &datum).ok();
        match value {
            Value::Null => Some(String::new()),
            Value::Text(text) => Some((self.scalar)(ty, text)),
            Value::Label(position) => {
                let mut labels = enum_labels(self.catalog, ty)?.into_iter();
                labels.find(|label| label.1 == *position).map(|label| label.0)
            }
            Value::Object(object) => (self.object)(ty, *object),
            Value::Array { dimensions, elements } => {
                let element = element_type(self.catalog, ty);
                let dimension = |&(lower, length)| ArrayDimension { lower, length };
                let count = dimensions.iter().try_fold(1_usize, |count, (_, length)| {
                    count.checked_mul(usize::try_from(*length).ok()?)
                });
                let elements = (count? == elements.len()).then_some(elements)?.iter();
                let array = Array {
                    element: oid::TEXT,
                    dimensions: dimensions.iter().map(dimension).collect(),
                    elements: elements.map(|one| member(element, one)).collect::<Option<_>>()?,
                };
                assemble(oid::TEXT_ARRAY, Datum::Array(array.into()))
            }
            Value::Record(values) => {
                let fields = current_fields(self.tree, self.catalog, ty, values)?;
                let fields = fields.into_iter().map(|(ty, value)| {
                    Some((oid::TEXT, member(ty, value.unwrap_or(&Value::Null))?))
                });
                assemble(oid::RECORD, Datum::Record(fields.collect::<Option<_>>()?))
            }
            Value::Range(bounds) => {
                let element = range_element(self.catalog, ty)?;
                let bound = |value: &Value| {
                    let text = self.text(element, value)?;
                    let is_plain = !text.is_empty() && text.chars().all(char::is_alphanumeric);
                    let quoted = format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\"\""));
                    Some(if is_plain || *value == Value::Null { text } else { quoted })
                };
                let [lower, upper] = &**bounds;
                let (open, close) =
                    (if lower.1 { '[' } else { '(' }, if upper.1 { ']' } else { ')' });
                Some(format!("{open}{},{}{close}", bound(&lower.0)?, bound(&upper.0)?))
            }
            Value::Multirange(ranges) => {
                let ranges: Option<Vec<_>> = ranges.iter().map(|one| self.text(ty, one)).collect();
                Some(format!("{{{}}}", ranges?.join(",")))
            }
        }
    }
}
