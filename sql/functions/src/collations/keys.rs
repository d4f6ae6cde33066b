//! Sort keys: byte strings that compare as their values do under a collation.
//!
//! | value | sort key |
//! | --- | --- |
//! | string, deterministic collation | ICU's sort key, a zero byte, the string |
//! | string, nondeterministic collation | ICU's sort key |
//! | array, record, `jsonb` | the members in the order in which they are compared, each string as its sort key |
//! | record whose fields have collations of their own | the same, each field in its own format |
//!
//! Two values are equal under the collation exactly if their sort keys are. Indexes store these
//! bytes, so they must not change unless [`VERSION`] does.

use std::cell::RefCell;
use std::sync::Arc;

use encoding::{KeyColumn, key};
use icu_collator::CollatorBorrowed;
use types::json::{JsonbRef, Value};
use types::{Array, Datum, Oid, SqlError, SqlResult, oid, sqlstate};

use super::{VERSION, bounded, collator};
use crate::bodies::arguments::{bytes, text};
use crate::bodies::arrays;
use crate::context::EvalContext;

const NONDETERMINISTIC: i32 = 1;
const PADDED: i32 = 2;
const COMPOUND: i32 = 4;

/// Marks in the sort key of a compound value. A member starts with a greater byte than the end.
const MEMBERS_END: u8 = 0;
const MEMBERS_START: u8 = 1;

/// All that determines the sort keys of a column or an expression.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyFormat {
    /// A BCP 47 language tag, or the list that [`KeyFormat::of_fields`] makes.
    pub locale: String,
    /// Whether strings are equal only if their bytes are.
    pub is_deterministic: bool,
    /// Whether trailing blanks are ignored, as for `char(n)`.
    pub is_padded: bool,
    /// Whether the values are arrays, records or `jsonb`.
    pub is_compound: bool,
    /// The [`VERSION`] of the program that chose this format.
    pub version: String,
}

impl KeyFormat {
    /// The format for `text`.
    pub fn new(locale: &str, is_deterministic: bool) -> KeyFormat {
        KeyFormat::with_flags(locale, if is_deterministic { 0 } else { NONDETERMINISTIC })
    }

    pub fn with_flags(locale: &str, flags: i32) -> KeyFormat {
        KeyFormat {
            locale: locale.to_owned(),
            is_deterministic: flags & NONDETERMINISTIC == 0,
            is_padded: flags & PADDED != 0,
            is_compound: flags & COMPOUND != 0,
            version: VERSION.to_owned(),
        }
    }

    /// The format for records, or arrays of them, whose fields have these formats; `None` stands for
    /// byte order. Its locale is a list such as `(0,0de,5(1und-u-ks-level2))`, with the flags and the
    /// locale of each field. No index stores such keys.
    pub fn of_fields(fields: &[Option<KeyFormat>]) -> KeyFormat {
        let entry = |field: &Option<KeyFormat>| match field {
            Some(format) => format!("{}{}", format.flags(), format.locale),
            None => "0".to_owned(),
        };
        let list = format!("({})", fields.iter().map(entry).collect::<Vec<_>>().join(","));
        let is_deterministic = fields.iter().flatten().all(|field| field.is_deterministic);
        KeyFormat { is_compound: true, ..KeyFormat::new(&list, is_deterministic) }
    }

    /// The three booleans as one number, which descriptors store.
    pub fn flags(&self) -> i32 {
        (i32::from(!self.is_deterministic) * NONDETERMINISTIC)
            | (i32::from(self.is_padded) * PADDED)
            | (i32::from(self.is_compound) * COMPOUND)
    }

    /// The last two arguments of [`super::KEY`].
    pub fn arguments(&self) -> [Datum; 2] {
        [Datum::text(self.locale.as_str()), Datum::Int4(self.flags())]
    }

    /// Whether a sort key ends with its string.
    pub fn has_string(&self) -> bool {
        self.is_deterministic && !self.is_compound
    }

    /// Whether this program computes the same sort keys as the one that chose the format.
    pub fn is_current(&self) -> bool {
        self.version == VERSION
    }

    /// The sort key of a value that is not NULL.
    pub fn key(&self, value: &Datum) -> SqlResult<Vec<u8>> {
        self.writer()?.key(value)
    }

    pub fn key_of_string(&self, value: &str) -> SqlResult<Vec<u8>> {
        self.writer()?.string(value, self.is_padded)
    }

    /// Replaces a value with its sort key. NULL stays NULL. No collation applies to `bytea`, so such
    /// a value is taken to be a sort key already.
    pub fn keyed(&self, value: &Datum) -> SqlResult<Datum> {
        let writer = self.writer()?;
        if matches!(value, Datum::Null | Datum::Bytea(_)) {
            return Ok(value.clone());
        }
        Ok(Datum::Bytea(writer.key(value)?.into()))
    }

    fn writer(&self) -> SqlResult<Writer<'_>> {
        if self.is_current() {
            return Ok(Writer { locale: &self.locale, flags: self.flags() });
        }
        let message = "stored sort keys were computed with other collation data";
        Err(SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
            .detail(format!("They have version {}; this node has {VERSION}.", self.version))
            .hint("Use REINDEX. For a primary key or a partition key, copy the table."))
    }
}

struct Writer<'a> {
    locale: &'a str,
    flags: i32,
}

thread_local! {
    /// The collator that this thread used last. It saves the lock of the shared cache.
    static LAST: RefCell<Option<(String, Arc<CollatorBorrowed<'static>>)>> =
        const { RefCell::new(None) };
}

impl<'a> Writer<'a> {
    fn of_call(arguments: &'a [Datum]) -> SqlResult<Writer<'a>> {
        let [.., _, Datum::Int4(flags)] = arguments else { return Err(malformed()) };
        Ok(Writer { locale: text(arguments, arguments.len() - 2)?, flags: *flags })
    }

    /// The writers of a record's fields, if they have formats of their own. Fields beyond the list are
    /// in byte order.
    fn of_fields(&self) -> Option<impl Iterator<Item = Writer<'a>>> {
        let list = self.locale.strip_prefix('(')?.strip_suffix(')')?;
        let mut depth = 0;
        let entries = list.split(move |next: char| {
            depth += i32::from(next == '(') - i32::from(next == ')');
            next == ',' && depth == 0
        });
        Some(entries.chain(std::iter::repeat("0")).map(|entry| {
            let (flags, locale) = entry.split_at_checked(1).unwrap_or_default();
            Writer { locale, flags: flags.parse().unwrap_or(0) }
        }))
    }

    /// Appends the key of a field that has a format of its own.
    fn field(&self, value: &Datum, ty: Oid, out: &mut Vec<u8>) -> SqlResult<()> {
        let ty = match ty {
            _ if self.flags & PADDED != 0 => oid::BPCHAR,
            oid::NAME | oid::NAME_ARRAY => oid::TEXT,
            other => other,
        };
        self.member(value, ty, out)
    }

    fn key(&self, value: &Datum) -> SqlResult<Vec<u8>> {
        let is_padded = self.flags & PADDED != 0;
        if let Datum::Text(string) = value {
            return self.string(string, is_padded);
        } else if let Datum::Citext(string) = value {
            return self.string(&types::citext::fold(string), false);
        }
        let mut key = Vec::new();
        self.member(value, if is_padded { oid::BPCHAR } else { oid::TEXT }, &mut key)?;
        Ok(key)
    }

    fn string(&self, value: &str, is_padded: bool) -> SqlResult<Vec<u8>> {
        let value = if is_padded { value.trim_end_matches(' ') } else { value };
        if self.locale.is_empty() {
            return Ok(value.into());
        }
        let value = bounded(value)?;
        limits::reserve(value.len() * 3);
        let mut key = Vec::with_capacity(value.len() * 3 + 8);
        LAST.with_borrow_mut(|last| -> SqlResult<()> {
            let known = match last.take().filter(|known| known.0 == self.locale) {
                Some(known) => known,
                None => (self.locale.to_owned(), collator(self.locale)?),
            };
            let Ok(()) = last.insert(known).1.write_sort_key_to(value, &mut key);
            Ok(())
        })?;
        if self.flags & NONDETERMINISTIC == 0 {
            key.push(0);
            key.extend_from_slice(value.as_bytes());
        }
        Ok(key)
    }

    /// Appends a self-delimiting key. `ty` is the type of the value or, for an array, of the strings
    /// in it.
    fn member(&self, value: &Datum, ty: Oid, out: &mut Vec<u8>) -> SqlResult<()> {
        limits::check();
        if let Datum::Array(array) = value {
            out.push(MEMBERS_START);
            let is_string = matches!(array.element, oid::NAME | oid::FIRST_USER_OID..);
            for element in &array.elements {
                self.member(element, if is_string { ty } else { array.element }, out)?;
            }
            out.extend([MEMBERS_END, array.dimensions.len() as u8]);
            let lengths = array.dimensions.iter().map(|dimension| dimension.length);
            let mut shape = lengths.chain(array.dimensions.iter().map(|one| one.lower));
            shape.try_for_each(|number| plain(&Datum::Int4(number), out))
        } else if let Datum::Record(fields) = value {
            out.push(MEMBERS_START);
            match self.of_fields() {
                Some(own) => own
                    .zip(fields.iter())
                    .try_for_each(|(own, (ty, field))| own.field(field, *ty, out))?,
                None => fields.iter().try_for_each(|(ty, field)| self.member(field, *ty, out))?,
            }
            out.push(MEMBERS_END);
            Ok(())
        } else if let Datum::Jsonb(json) = value {
            // An empty array at the top sorts before everything else.
            let is_empty = matches!(json.view().value(), Value::Array(all) if all.len() == 0);
            out.extend([MEMBERS_START, u8::from(!is_empty)]);
            self.json(json.view(), out)
        } else if let Datum::Citext(string) = value {
            self.string_member(&types::citext::fold(string), false, out)
        } else if let Datum::Text(string) = value
            && !matches!(ty, oid::NAME | oid::NAME_ARRAY)
        {
            match types::text_search::sort_key(ty, string) {
                Some(key) => plain(&Datum::Bytea(key.into()), out),
                None => self.string_member(string, ty == oid::BPCHAR, out),
            }
        } else {
            plain(value, out)
        }
    }

    fn string_member(&self, value: &str, is_padded: bool, out: &mut Vec<u8>) -> SqlResult<()> {
        plain(&Datum::Bytea(self.string(value, is_padded)?.into()), out)
    }

    /// Each value starts with the rank of its kind. Longer containers are greater.
    fn json(&self, json: JsonbRef<'_>, out: &mut Vec<u8>) -> SqlResult<()> {
        limits::check();
        match json.value() {
            Value::Null => out.push(0),
            Value::String(string) => {
                out.push(1);
                self.string_member(string, false, out)?;
            }
            Value::Number(number) => {
                out.push(2);
                plain(&Datum::Numeric(number), out)?;
            }
            Value::Bool(value) => out.extend([3, u8::from(value)]),
            Value::Array(elements) => {
                out.push(4);
                out.extend((elements.len() as u32).to_be_bytes());
                for element in elements {
                    self.json(element, out)?;
                }
            }
            Value::Object(pairs) => {
                out.push(5);
                out.extend((pairs.len() as u32).to_be_bytes());
                for (name, value) in pairs {
                    self.string_member(name, false, out)?;
                    self.json(value, out)?;
                }
            }
        }
        Ok(())
    }
}

/// Appends a value to which no collation applies. NULL sorts last.
fn plain(value: &Datum, out: &mut Vec<u8>) -> SqlResult<()> {
    // The encoding of a user-defined type accepts every kind of value.
    Ok(key::encode_column(value, &KeyColumn::ascending(oid::FIRST_USER_OID), out)?)
}

fn malformed() -> SqlError {
    SqlError::new(sqlstate::INTERNAL_ERROR, "malformed argument of a collation function")
}

pub(super) fn key(_: &dyn EvalContext, arguments: &[Datum]) -> SqlResult<Datum> {
    Ok(Datum::Bytea(Writer::of_call(arguments)?.key(&arguments[0])?.into()))
}

pub(super) fn element_keys(_: &dyn EvalContext, arguments: &[Datum]) -> SqlResult<Datum> {
    let writer = Writer::of_call(arguments)?;
    let Datum::Array(array) = &arguments[0] else { return Err(malformed()) };
    let mut elements = Vec::with_capacity(array.elements.len());
    for element in &array.elements {
        limits::check();
        let key = (!element.is_null()).then(|| writer.key(element)).transpose()?;
        elements.push(key.map_or(Datum::Null, |key| Datum::Bytea(key.into())));
    }
    let dimensions = array.dimensions.clone();
    Ok(Datum::Array(Arc::new(Array { element: oid::BYTEA, dimensions, elements })))
}

/// The result is the delimited sort key, the value, and the offset of the value.
pub(super) fn key_and_value(context: &dyn EvalContext, arguments: &[Datum]) -> SqlResult<Datum> {
    if !encoding::is_decodable(&arguments[0]) {
        return Err(SqlError::from(limits::Exceeded::Depth));
    }
    let mut both = Vec::new();
    plain(&key(context, arguments)?, &mut both)?;
    let offset = both.len() as u64;
    encoding::write_datum(&arguments[0], &mut both);
    both.extend(offset.to_be_bytes());
    Ok(Datum::Bytea(both.into()))
}

pub(super) fn value(_: &dyn EvalContext, arguments: &[Datum]) -> SqlResult<Datum> {
    let (both, offset) = bytes(arguments, 0)?.split_last_chunk().ok_or_else(malformed)?;
    let mut value = both.get(u64::from_be_bytes(*offset) as usize..).ok_or_else(malformed)?;
    Ok(encoding::read_datum(&mut value)?)
}

/// Takes an array, a value, any further arguments and a format. Returns them with that value in
/// place of each element that equals it, so that comparing bytes finds those elements.
fn with_one_spelling(arguments: &[Datum]) -> SqlResult<Vec<Datum>> {
    let writer = Writer::of_call(arguments)?;
    let mut arguments = arguments.to_vec();
    if let [Datum::Array(array), wanted, ..] = arguments.as_mut_slice()
        && !wanted.is_null()
    {
        let key = writer.key(wanted)?;
        for element in &mut Arc::make_mut(array).elements {
            limits::check();
            if !element.is_null() && writer.key(element)? == key {
                element.clone_from(wanted);
            }
        }
    }
    Ok(arguments)
}

pub(super) fn array_remove(context: &dyn EvalContext, arguments: &[Datum]) -> SqlResult<Datum> {
    arrays::array_remove(context, &with_one_spelling(arguments)?)
}

pub(super) fn array_replace(context: &dyn EvalContext, arguments: &[Datum]) -> SqlResult<Datum> {
    arrays::array_replace(context, &with_one_spelling(arguments)?)
}
