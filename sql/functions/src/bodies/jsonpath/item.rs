//! The items of a `jsonpath` expression. Those that come from the document stay in their stored
//! form.

use std::borrow::Cow;

use types::SqlResult;
use types::json::{Builder, Jsonb, JsonbRef, Value};
use types::numeric::Numeric;

use super::datetime_item::DatetimeItem;

/// One result item of a path expression.
#[derive(Clone)]
pub(super) enum Item<'a> {
    Null,
    Bool(bool),
    Number(Numeric),
    String(Cow<'a, str>),
    Datetime(DatetimeItem),
    /// An array or object in the document or in a variable.
    Borrowed(JsonbRef<'a>),
    /// An object that `.keyvalue()` has built, or an array or object in it.
    Owned(Jsonb),
}

/// A callback that receives items. It returns `false` to stop the evaluation.
pub(super) type Emit<'e, 'a> = &'e mut dyn FnMut(Item<'a>) -> SqlResult<bool>;

impl<'a> Item<'a> {
    pub(super) fn of(value: JsonbRef<'a>) -> Item<'a> {
        match value.value() {
            Value::Null => Item::Null,
            Value::Bool(value) => Item::Bool(value),
            Value::Number(number) => Item::Number(number),
            Value::String(text) => Item::String(text.into()),
            Value::Array(_) | Value::Object(_) => Item::Borrowed(value),
        }
    }

    fn copy_of(value: JsonbRef<'_>) -> Item<'a> {
        match value.value() {
            Value::Null => Item::Null,
            Value::Bool(value) => Item::Bool(value),
            Value::Number(number) => Item::Number(number),
            Value::String(text) => Item::String(text.to_owned().into()),
            Value::Array(_) | Value::Object(_) => Item::Owned(value.to_jsonb()),
        }
    }

    /// The item, if it is an array or an object.
    pub(super) fn container(&self) -> Option<JsonbRef<'_>> {
        match self {
            Item::Borrowed(value) => Some(*value),
            Item::Owned(value) => Some(value.view()),
            Item::Null | Item::Bool(_) | Item::Number(_) | Item::String(_) | Item::Datetime(_) => {
                None
            }
        }
    }

    /// The number of elements, if the item is an array.
    pub(super) fn array_length(&self) -> Option<usize> {
        let Value::Array(elements) = self.container()?.value() else { return None };
        Some(elements.len())
    }

    pub(super) fn is_array(&self) -> bool {
        self.array_length().is_some()
    }

    pub(super) fn is_object(&self) -> bool {
        self.container().is_some() && !self.is_array()
    }

    pub(super) fn number(&self) -> Option<&Numeric> {
        if let Item::Number(number) = self { Some(number) } else { None }
    }

    pub(super) fn type_name(&self) -> &'static str {
        match self {
            Item::Null => "null",
            Item::Bool(_) => "boolean",
            Item::Number(_) => "number",
            Item::String(_) => "string",
            Item::Datetime(datetime) => datetime.type_name(),
            Item::Borrowed(value) => value.type_name(),
            Item::Owned(value) => value.view().type_name(),
        }
    }

    /// The part of an array or object that `find` returns.
    pub(super) fn part(
        &self,
        find: impl for<'v> Fn(JsonbRef<'v>) -> Option<JsonbRef<'v>>,
    ) -> Option<Item<'a>> {
        if let Item::Borrowed(value) = self {
            return find(*value).map(Item::of);
        }
        find(self.container()?).map(Item::copy_of)
    }

    /// Emits the elements of an array or the values of an object.
    pub(super) fn each_child(&self, emit: Emit<'_, 'a>) -> SqlResult<bool> {
        self.each_child_from(0, usize::MAX, emit)
    }

    /// Like [`Item::each_child`], for at most `count` children from position `first` on.
    pub(super) fn each_child_from(
        &self,
        first: usize,
        count: usize,
        emit: Emit<'_, 'a>,
    ) -> SqlResult<bool> {
        let is_last = |result: &SqlResult<bool>| !matches!(result, Ok(true));
        let stop = if let Item::Borrowed(value) = self {
            value.children().skip(first).take(count).map(Item::of).map(emit).find(is_last)
        } else {
            let children = self.container().into_iter().flat_map(JsonbRef::children);
            children.skip(first).take(count).map(Item::copy_of).map(emit).find(is_last)
        };
        stop.unwrap_or(Ok(true))
    }

    pub(super) fn append_to(&self, out: &mut Builder) {
        match self {
            Item::Null => out.null(),
            Item::Bool(value) => out.boolean(*value),
            Item::Number(number) => out.number(number),
            Item::String(text) => out.string(text),
            Item::Datetime(datetime) => out.string(&datetime.to_string()),
            Item::Borrowed(value) => out.copy(*value),
            Item::Owned(value) => out.copy(value.view()),
        }
    }

    pub(super) fn to_jsonb(&self) -> Jsonb {
        if let Some(value) = self.container() {
            return value.to_jsonb();
        }
        let mut out = Builder::new();
        self.append_to(&mut out);
        out.finish()
    }
}
