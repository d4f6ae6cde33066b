//! Hashing and comparison of the keys that sorts and hash tables use.

use std::borrow::Cow;
use std::cmp::Ordering;
use std::hash::{BuildHasherDefault, Hash, Hasher};

use planner::expression::{Expr, SortKey};
use smallvec::SmallVec;
use types::{Datum, Row, SqlResult, SqlType, compare, oid};

use crate::evaluate::{Scope, evaluate, evaluate_borrowed};
use crate::inspect::expression_type;
use crate::integer_columns::integer_of;

/// A fast hasher for in-memory hash tables. It is not resistant to crafted collisions.
#[derive(Default)]
pub struct FastHasher(u64);

impl Hasher for FastHasher {
    fn finish(&self) -> u64 {
        // Mix both halves of the hash well, because its upper bits select the spill partition and
        // its lower bits select the hash table bucket.
        let mixed = (self.0 ^ (self.0 >> 32)).wrapping_mul(0x9E37_79B9_7F4A_7C15);
        mixed ^ (mixed >> 29)
    }

    fn write(&mut self, bytes: &[u8]) {
        let (words, rest) = bytes.as_chunks();
        for word in words {
            self.write_u64(u64::from_le_bytes(*word));
        }
        if !rest.is_empty() {
            let mut word = [0; 8];
            word[..rest.len()].copy_from_slice(rest);
            self.write_u64(u64::from_le_bytes(word) ^ ((rest.len() as u64) << 56));
        }
    }

    fn write_u8(&mut self, value: u8) {
        self.write_u64(u64::from(value));
    }

    fn write_u32(&mut self, value: u32) {
        self.write_u64(u64::from(value));
    }

    fn write_u64(&mut self, value: u64) {
        self.0 = (self.0.rotate_left(23) ^ value).wrapping_mul(0xD6E8_FEB8_6659_FD93);
    }

    fn write_usize(&mut self, value: usize) {
        self.write_u64(value as u64);
    }
}

/// A hasher that computes nothing: it passes through the hash that a [`HashKey`] already stores.
#[derive(Default)]
pub struct CarriedHasher(u64);

impl Hasher for CarriedHasher {
    fn finish(&self) -> u64 {
        self.0
    }

    fn write(&mut self, bytes: &[u8]) {
        for &byte in bytes {
            self.0 = self.0.rotate_left(8) ^ u64::from(byte);
        }
    }

    fn write_u64(&mut self, value: u64) {
        self.0 = value;
    }
}

pub type KeySet = std::collections::HashSet<HashKey, BuildHasherDefault<CarriedHasher>>;
pub type FastMap<K, V> = std::collections::HashMap<K, V, BuildHasherDefault<FastHasher>>;

/// A hash table key. Values compare by the default operator classes of their types, and NULLs are
/// equal.
#[derive(Clone, Debug)]
pub struct HashKey {
    pub hash: u64,
    pub values: Row,
}

impl HashKey {
    pub fn new(values: Row) -> HashKey {
        HashKey { hash: hash_values(&values), values }
    }

    pub fn has_null(&self) -> bool {
        self.values.iter().any(Datum::is_null)
    }
}

impl Hash for HashKey {
    fn hash<H: Hasher>(&self, state: &mut H) {
        state.write_u64(self.hash);
    }
}

impl PartialEq for HashKey {
    fn eq(&self, other: &HashKey) -> bool {
        self.hash == other.hash
            && self.values.len() == other.values.len()
            && self.values.iter().zip(&other.values).all(|(left, right)| same(left, right))
    }
}

impl Eq for HashKey {}

/// Equality of key values; NULLs are equal.
pub fn same(left: &Datum, right: &Datum) -> bool {
    match (left, right) {
        (Datum::Null, Datum::Null) => true,
        (Datum::Null, _) | (_, Datum::Null) => false,
        (Datum::Int4(left), Datum::Int4(right)) => left == right,
        (Datum::Int8(left), Datum::Int8(right)) => left == right,
        (Datum::Text(left), Datum::Text(right)) => {
            std::ptr::eq::<str>(&**left, &**right) || left == right
        }
        _ => compare::equal(left, right),
    }
}

pub fn hash_values(values: &[Datum]) -> u64 {
    hash_all(values)
}

pub fn hash_all<'a>(values: impl IntoIterator<Item = &'a Datum>) -> u64 {
    let mut hasher = FastHasher::default();
    for value in values {
        compare::hash(value, &mut hasher);
    }
    hasher.finish()
}

/// Trims the trailing blanks of a `char(n)` value, which are not significant in comparisons.
pub fn normalize(value: Datum, type_oid: types::Oid) -> Datum {
    match &value {
        Datum::Text(text) if type_oid == oid::BPCHAR && text.ends_with(' ') => {
            Datum::text(text.trim_end_matches(' '))
        }
        _ => value,
    }
}

/// Pads a `char(n)` value with blanks to its declared width for output, which undoes [`normalize`].
pub fn denormalize(value: &Datum, ty: SqlType) -> Datum {
    match value {
        Datum::Text(text) if ty.oid == oid::BPCHAR && ty.modifier > 4 => {
            let width = usize::try_from(ty.modifier - 4).unwrap_or(0);
            let missing = width.saturating_sub(text.chars().count());
            let mut padded = text.to_string();
            padded.extend(std::iter::repeat_n(' ', missing));
            Datum::text(padded)
        }
        _ => value.clone(),
    }
}

/// The values of key expressions for one row. If an expression is just a column, its value is
/// borrowed from the row instead of copied.
pub type BorrowedKeys<'a> = SmallVec<Cow<'a, Datum>, 4>;

#[inline(always)]
pub fn borrowed_keys<'a>(
    expressions: &'a [Expr],
    row: &'a [Datum],
    scope: &Scope<'a>,
) -> SqlResult<BorrowedKeys<'a>> {
    let mut values = BorrowedKeys::new();
    for expression in expressions {
        match expression {
            Expr::Column { index, ty } if ty.oid != oid::BPCHAR && *index < row.len() => {
                values.push(Cow::Borrowed(&row[*index]));
            }
            _ => values.push(computed_key(expression, row, scope)?),
        }
    }
    Ok(values)
}

fn computed_key<'a>(
    expression: &'a Expr,
    row: &'a [Datum],
    scope: &Scope<'a>,
) -> SqlResult<Cow<'a, Datum>> {
    let value = evaluate_borrowed(expression, row, scope)?;
    Ok(match matches!(&*value, Datum::Text(text) if text.ends_with(' ')) {
        true => Cow::Owned(normalize(value.into_owned(), expression_type(expression).oid)),
        false => value,
    })
}

/// Returns the column positions of the key expressions if each is a plain column. Returns `None` if
/// one is not, or is a `char(n)` column, whose trailing blanks must be trimmed first.
pub fn plain_columns(expressions: &[Expr]) -> Option<Vec<usize>> {
    let column = |expression: &Expr| match expression {
        Expr::Column { index, ty } if ty.oid != oid::BPCHAR => Some(*index),
        _ => None,
    };
    expressions.iter().map(column).collect()
}

/// Evaluates and hashes the key expressions for one row.
pub fn key_of(expressions: &[Expr], row: &[Datum], scope: &Scope<'_>) -> SqlResult<HashKey> {
    let mut values = Vec::with_capacity(expressions.len());
    for expression in expressions {
        let value = evaluate(expression, row, scope)?;
        values.push(match value {
            Datum::Text(_) => normalize(value, expression_type(expression).oid),
            _ => value,
        });
    }
    Ok(HashKey::new(values))
}

/// One ORDER BY key: the position of the column to compare, and the sort direction.
#[derive(Clone, Copy, Debug)]
struct OrderItem {
    column: usize,
    descending: bool,
    nulls_first: bool,
}

/// The values whose [abbreviated keys](SortOrder::abbreviated) can be compared with each other.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Class {
    Null,
    Bytes,
    Number {
        scale: u16,
    },
    /// The value has no abbreviation.
    Other,
}

/// A row comparator for an ORDER BY clause.
#[derive(Clone, Debug)]
pub struct SortOrder {
    items: Vec<OrderItem>,
    /// Whether all sort keys are plain columns, so that rows are compared directly and no separate
    /// row of keys is computed.
    plain: bool,
}

impl SortOrder {
    pub fn new(keys: &[SortKey]) -> SortOrder {
        let column_of = |key: &SortKey| match key.expression {
            Expr::Column { index, ty } if ty.oid != oid::BPCHAR => Some(index),
            _ => None,
        };
        let plain = keys.iter().all(|key| column_of(key).is_some());
        let items = keys
            .iter()
            .enumerate()
            .map(|(position, key)| OrderItem {
                column: if plain { column_of(key).unwrap_or(position) } else { position },
                descending: key.descending,
                nulls_first: key.nulls_first,
            })
            .collect();
        SortOrder { items, plain }
    }

    /// Creates a sort order for rows that consist of `columns` key values. It compares the values
    /// from left to right, ascending with NULLs last.
    pub fn ascending(columns: usize) -> SortOrder {
        let items = (0..columns)
            .map(|column| OrderItem { column, descending: false, nulls_first: false })
            .collect();
        SortOrder { items, plain: false }
    }

    /// Creates a sort order for rows that consist only of the already evaluated sort keys.
    pub fn over_keys(keys: &[SortKey]) -> SortOrder {
        let items = keys
            .iter()
            .enumerate()
            .map(|(column, key)| OrderItem {
                column,
                descending: key.descending,
                nulls_first: key.nulls_first,
            })
            .collect();
        SortOrder { items, plain: false }
    }

    pub fn is_plain(&self) -> bool {
        self.plain
    }

    pub fn is_descending(&self, position: usize) -> bool {
        self.items[position].descending
    }

    /// Evaluates the sort keys of a row. Returns an empty row if the keys are plain columns.
    pub fn keys(&self, keys: &[SortKey], row: &[Datum], scope: &Scope<'_>) -> SqlResult<Row> {
        if self.plain {
            return Ok(Vec::new());
        }
        let mut values = Vec::with_capacity(keys.len());
        for key in keys {
            let value = evaluate(&key.expression, row, scope)?;
            values.push(normalize(value, expression_type(&key.expression).oid));
        }
        Ok(values)
    }

    pub fn compare(&self, left: &[Datum], right: &[Datum]) -> Ordering {
        for item in &self.items {
            let order = compare_item(&left[item.column], &right[item.column], item);
            if order.is_ne() {
                return order;
            }
        }
        Ordering::Equal
    }

    /// Compares two rows. Each argument is a pair of the sort keys from [`SortOrder::keys`] and the
    /// row itself.
    pub fn compare_keyed(
        &self,
        left: (&[Datum], &[Datum]),
        right: (&[Datum], &[Datum]),
    ) -> Ordering {
        if self.plain { self.compare(left.1, right.1) } else { self.compare(left.0, right.0) }
    }

    /// Abbreviates the first sort key of a row, given as for [`SortOrder::compare_keyed`]. Among values of
    /// one class and NULLs, a row with a smaller number sorts first.
    #[inline]
    pub fn abbreviated(&self, (keys, row): (&[Datum], &[Datum])) -> (u64, Class) {
        limits::check();
        let Some(item) = self.items.first() else { return (0, Class::Other) };
        let integer = |number: i64| number.cast_unsigned() ^ (1 << 63);
        let bytes = |bytes: &[u8]| {
            (0..8).fold(0, |high, at| high << 8 | u64::from(bytes.get(at).copied().unwrap_or(0)))
        };
        let (number, class) = match &(if self.plain { row } else { keys })[item.column] {
            Datum::Null => return (if item.nulls_first { 0 } else { u64::MAX }, Class::Null),
            Datum::Text(text) => (bytes(text.as_bytes()), Class::Bytes),
            Datum::Bytea(value) => (bytes(value), Class::Bytes),
            Datum::Uuid(value) => (bytes(value.as_bytes()), Class::Bytes),
            Datum::Numeric(value) => match value.as_parts() {
                Some((mantissa, scale)) => {
                    let clamped = mantissa.clamp(i64::MIN.into(), i64::MAX.into());
                    (integer(clamped as i64), Class::Number { scale })
                }
                None => (0, Class::Other),
            },
            other => match integer_of(other) {
                Some(number) => (integer(number), Class::Number { scale: 0 }),
                None => (0, Class::Other),
            },
        };
        (if item.descending { !number } else { number }, class)
    }

    /// Compares two values of the sort key at `position`.
    pub fn compare_key(&self, position: usize, left: &Datum, right: &Datum) -> Ordering {
        compare_item(left, right, &self.items[position])
    }

    /// Compares two rows by only the first `count` sort keys.
    pub fn compare_prefix(&self, left: &[Datum], right: &[Datum], count: usize) -> Ordering {
        for item in self.items.iter().take(count) {
            let order = compare_item(&left[item.column], &right[item.column], item);
            if order.is_ne() {
                return order;
            }
        }
        Ordering::Equal
    }
}

fn compare_item(left: &Datum, right: &Datum, item: &OrderItem) -> Ordering {
    limits::check();
    match (left.is_null(), right.is_null()) {
        (true, true) => Ordering::Equal,
        (true, false) if item.nulls_first => Ordering::Less,
        (true, false) => Ordering::Greater,
        (false, true) if item.nulls_first => Ordering::Greater,
        (false, true) => Ordering::Less,
        (false, false) => {
            let order = compare::compare(left, right);
            if item.descending { order.reverse() } else { order }
        }
    }
}
