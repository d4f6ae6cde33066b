//! Prints typed constants.

use functions::input_output::{input, output};
use types::{Datum, Oid, oid};

use super::{Printer, Style};
use crate::bound::constants::{ConstantText, object_without_session};
use crate::bound::tree::{Type, Value};

impl Printer<'_> {
    /// Prints a constant, and returns whether the output includes a cast to its type.
    pub(super) fn constant(&mut self, ty: Type, value: &Value) -> Option<bool> {
        let text = ConstantText {
            tree: self.tree,
            catalog: self.catalog,
            scalar: &|ty, text| self.scalar_text(ty, text),
            object: &|ty, object| self.object_text(ty, object),
        }
        .text(ty.oid, value)?;
        let is_unsigned = text.starts_with(|first: char| first.is_ascii_digit());
        let (literal, needs_type) = match (value, ty.oid) {
            (Value::Null, _) => ("NULL".to_owned(), true),
            (_, oid::BOOL) => ((text == "t").to_string(), false),
            (_, oid::INT4) if is_unsigned => (text, false),
            (_, oid::NUMERIC) if is_unsigned && text.contains('.') => (text, ty.modifier >= 0),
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

    /// Returns the text of a constant. In `Style::Display`, a value of a built-in type is converted
    /// to the session's output format.
    fn scalar_text(&self, ty: Oid, text: &str) -> String {
        match self.style {
            Style::Display { session, .. } if ty != oid::UNKNOWN && ty < oid::FIRST_USER_OID => {
                let shown =
                    input(session, ty, text, -1).and_then(|read| output(session, ty, &read));
                shown.unwrap_or_else(|_| text.to_owned())
            }
            Style::Display { .. } | Style::Message => text.to_owned(),
        }
    }

    fn object_text(&self, ty: Oid, object: Oid) -> Option<String> {
        match self.style {
            Style::Display { session, .. } => output(session, ty, &Datum::Oid(object)).ok(),
            Style::Message if ty == oid::REGCLASS => {
                Some(self.relation_name(object).unwrap_or_else(|| object.to_string()))
            }
            Style::Message => object_without_session(ty, object),
        }
    }
}
