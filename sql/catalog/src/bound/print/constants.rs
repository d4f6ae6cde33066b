//! Prints typed constants.

use functions::context::NoSession;
use functions::input_output::{input, output};
use functions::type_catalog::{base_type, element_type};
use types::{Array, ArrayDimension, Datum, Oid, oid};

use super::{Printer, Style};
use crate::bound::tree::{Type, Value};
use crate::user_values::{composite_fields, enum_labels, range_element};

impl Printer<'_> {
    /// Returns whether it printed the type.
    pub(super) fn constant(&mut self, ty: Type, value: &Value) -> Option<bool> {
        let text = self.text(ty.oid, value)?;
        let is_unsigned = text.starts_with(|first: char| first.is_ascii_digit());
        let (literal, needs_type) = match (value, ty.oid) {
            (Value::Null, _) => {
                ("NULL".to_owned(), ty.oid != oid::UNKNOWN || !self.is_executable())
            }
            (_, oid::BOOL) => ((text == "t").to_string(), false),
            (_, oid::INT4) if is_unsigned => (text, false),
            (_, oid::NUMERIC) if is_unsigned && text.contains('.') => (text, ty.modifier >= 0),
            _ if self.is_executable() => (syntax::quote_literal(&text), ty.oid != oid::UNKNOWN),
            _ => (format!("'{}'", text.replace('\'', "''")), ty.oid != oid::UNKNOWN),
        };
        self.push(&literal);
        if needs_type {
            self.cast_to(ty)?;
        }
        Some(needs_type)
    }

    pub(super) fn cast_to(&mut self, ty: Type) -> Option<()> {
        self.push(&format!("::{}", self.type_name(ty)?));
        Some(())
    }

    /// The current fields of a composite type, each with its stored value unless it was added later.
    pub(super) fn current_fields<'v, T>(
        &self,
        ty: Oid,
        values: &'v [(usize, T)],
    ) -> Option<Vec<(Oid, Option<&'v T>)>> {
        let value_of = |name: &str| {
            let is_named =
                |field| self.tree.fields.get::<usize>(field).is_some_and(|f| f.name == name);
            values.iter().find(|(field, _)| is_named(*field)).map(|(_, value)| value)
        };
        let fields = composite_fields(self.catalog, ty)?;
        Some(fields.iter().map(|(name, ty, _)| (*ty, value_of(name))).collect())
    }

    fn text(&self, ty: Oid, value: &Value) -> Option<String> {
        limits::check();
        let ty = base_type(self.catalog, ty);
        let member = |ty: Oid, value: &Value| match value {
            Value::Null => Some(Datum::Null),
            value => self.text(ty, value).map(Datum::text),
        };
        let assemble = |ty, datum| output(&NoSession::default(), ty, &datum).ok();
        match (value, self.style) {
            (Value::Null, _) => Some(String::new()),
            (Value::Text(text), Style::Display { session, .. })
                if ty != oid::UNKNOWN && ty < oid::FIRST_USER_OID =>
            {
                let shown =
                    input(session, ty, text, -1).and_then(|read| output(session, ty, &read));
                Some(shown.unwrap_or_else(|_| text.clone()))
            }
            (Value::Text(text), _) => Some(text.clone()),
            (Value::Label(position), _) => {
                let mut labels = enum_labels(self.catalog, ty)?.into_iter();
                labels.find(|label| label.1 == *position).map(|label| label.0)
            }
            (Value::Object(object), Style::Display { session, .. }) => {
                output(session, ty, &Datum::Oid(*object)).ok()
            }
            (Value::Object(object), Style::Portable | Style::Message) if ty == oid::REGCLASS => {
                Some(self.relation_name(*object).unwrap_or_else(|| object.to_string()))
            }
            (Value::Object(object), Style::Portable | Style::Message) => {
                assemble(ty, Datum::Oid(*object))
            }
            (Value::Object(object), Style::Executable) => Some(object.to_string()),
            (Value::Array { dimensions, elements }, _) => {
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
            (Value::Record(values), _) => {
                let fields = self.current_fields(ty, values)?.into_iter().map(|(ty, value)| {
                    Some((oid::TEXT, member(ty, value.unwrap_or(&Value::Null))?))
                });
                assemble(oid::RECORD, Datum::Record(fields.collect::<Option<_>>()?))
            }
            (Value::Range(bounds), _) => {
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
            (Value::Multirange(ranges), _) => {
                let ranges: Option<Vec<_>> = ranges.iter().map(|one| self.text(ty, one)).collect();
                Some(format!("{{{}}}", ranges?.join(",")))
            }
        }
    }
}
