//! The key and value layout of a relation's rows and index entries.
//!
//! ```text
//! row            prefix(table, 1) ‖ primary key columns      → all columns, in attribute order
//!                prefix(table, 1) ‖ 16-byte row id           (no primary key)
//! unique entry   prefix(table, n) ‖ index columns            → suffix length ‖ suffix ‖ INCLUDE columns
//! other entry    prefix(table, n) ‖ index columns ‖ suffix   → the same
//! inverted entry prefix(table, n) ‖ column ‖ entry ‖ suffix  → suffix length ‖ suffix
//! vector entry   prefix(table, n) ‖ 1 ‖ list ‖ suffix        → suffix length ‖ suffix ‖ quantized vector
//! ```
//!
//! A row has one entry in an ordinary index, but any number of entries in an inverted index
//! (`USING gin`): see [`functions::inverted`]. In an inverted entry, *column* is one byte that
//! holds the column's position in the index.
//!
//! The *suffix* is the row's key without its prefix. In a unique index, entries that contain a NULL
//! may be duplicates (unless NULLS NOT DISTINCT), so their keys end with the suffix too. A row
//! written before a column was added has that column's `missing` value.

mod buffers;
mod key_encoder;

use std::cell::RefCell;
use std::sync::Arc;

use bytes::Bytes;
use catalog::{Index, IndexKey, Relation, VectorLayout};
pub use encoding::index_entry::split_entry;
use encoding::{KeyColumn, RowView, encode_row, key};
use functions::inverted::InvertedClass;
use functions::vector_index::VectorClass;
use planner::plan::ScanColumn;
use protocol::key::{MAXIMUM_ENCODED_KEY_BYTES, PREFIX_BYTES, PRIMARY_INDEX, prefix};
use protocol::threshold::Threshold;
use types::{Datum, Oid, Row, SqlError, SqlResult, oid, sqlstate};

pub use self::key_encoder::KeyEncoder;
use crate::context::internal;
use crate::integer_columns::IntegerColumn;
use crate::vector_lists::Lists;
use crate::vector_lists::entries::written_entry;

/// The number of bytes that the key encoding appends to mark the end of a byte string.
const TERMINATOR_BYTES: usize = 2;
/// The maximum size of an index key, summed over its columns. It equals the size of PostgreSQL's
/// largest B-tree entry.
pub const MAXIMUM_KEY_BYTES: usize = 2_704;
/// In an index with digests, the longest encoded value that is stored as it is.
const MAXIMUM_UNDIGESTED_BYTES: usize = 64;
/// The first byte of a digest in a key. No encoded value begins with it.
const DIGEST_TAG: u8 = 0x7F;
pub const MAXIMUM_VALUE_BYTES: usize = 256 << 20;
pub const MAXIMUM_ROW_BYTES: usize = MAXIMUM_VALUE_BYTES + (1 << 20);
/// A row gets room for a value of this size in advance, because a growing buffer would double.
const LONG_VALUE_BYTES: usize = 1 << 20;
/// The number of row codecs that each thread caches, so that a prepared statement need not rebuild
/// its codecs on every execution.
const CACHED_CODECS: Threshold = Threshold::new(32, 1..=4);

/// The key and value encoding of one index's entries.
#[derive(Clone, Debug)]
pub struct IndexCodec {
    pub number: u16,
    pub columns: Vec<KeyEncoder>,
    /// For each key column of the index, its position in the table's row; `None` for an expression.
    pub attributes: Vec<Option<usize>>,
    /// The positions of the INCLUDE columns in the table's row.
    pub include: Vec<usize>,
    include_types: Vec<Oid>,
    pub unique: bool,
    pub nulls_not_distinct: bool,
    pub primary: bool,
    /// For an inverted (`gin`) index, the operator class of each column, which extracts the items
    /// to index from a value. Empty for other indexes.
    pub inverted: Vec<InvertedClass>,
    /// The operator class and the layout of an approximate vector index. See [`crate::vector_lists`].
    pub vector: Option<(VectorClass, VectorLayout)>,
    /// Whether a digest takes the place of a long value in the keys, which then cannot be decoded.
    pub has_digests: bool,
}

/// The encoded key and value of one index entry, ready to be written to storage.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IndexEntry {
    pub key: Bytes,
    pub value: Bytes,
    /// Whether the entry must be unique. Its key then does not include the row's key, so another
    /// row that produces the same entry key is a duplicate.
    pub exclusive: bool,
}

/// Encodes and decodes the rows of one relation.
#[derive(Debug)]
pub struct RowCodec {
    relation: Arc<Relation>,
    types: Vec<Oid>,
    missing: Vec<Datum>,
    has_missing: bool,
    /// For each column, its reader if it is stored as a fixed-width integer.
    integers: Vec<Option<IntegerColumn>>,
    primary: Option<usize>,
    indexes: Vec<IndexCodec>,
    key_columns: Vec<usize>,
    unbounded_columns: Vec<usize>,
}

thread_local! {
    static CODECS: RefCell<Vec<Arc<RowCodec>>> = const { RefCell::new(Vec::new()) };
}

impl RowCodec {
    pub fn new(relation: &Arc<Relation>) -> SqlResult<RowCodec> {
        let types: Vec<Oid> = relation.columns.iter().map(|column| column.type_oid).collect();
        let mut missing = Vec::with_capacity(types.len());
        for column in &relation.columns {
            missing.push(match &column.missing {
                Some(bytes) => encoding::read_datum(&mut bytes.as_slice())?,
                None => Datum::Null,
            });
        }
        let indexes: Vec<IndexCodec> =
            relation.indexes.iter().map(|index| index_codec(relation, index)).collect();
        let keys = relation.indexes.iter().zip(&indexes).filter(|(index, layout)| {
            let is_plain =
                index.predicate.is_none() && layout.attributes.iter().all(Option::is_some);
            is_plain && relation.is_key(index)
        });
        let key_columns =
            keys.flat_map(|(_, layout)| &layout.attributes).flatten().copied().collect();
        let integer = |column: usize| IntegerColumn::new(column, types[column], &missing[column]);
        let integers = (0..types.len()).map(integer).collect();
        let is_unbounded = |column: &usize| encoding::references::may_be_large(types[*column]);
        Ok(RowCodec {
            unbounded_columns: (0..types.len()).filter(is_unbounded).collect(),
            integers,
            has_missing: missing.iter().any(|value| !value.is_null()),
            primary: relation.indexes.iter().position(|index| index.primary),
            relation: Arc::clone(relation),
            types,
            missing,
            indexes,
            key_columns,
        })
    }

    /// As [`RowCodec::new`], with a per-thread cache.
    pub fn cached(relation: &Arc<Relation>) -> SqlResult<Arc<RowCodec>> {
        CODECS.with_borrow_mut(|codecs| {
            let known = codecs.iter().find(|codec| Arc::ptr_eq(&codec.relation, relation));
            if let Some(codec) = known {
                return Ok(Arc::clone(codec));
            }
            let codec = Arc::new(RowCodec::new(relation)?);
            if codecs.len() >= CACHED_CODECS.get() {
                codecs.remove(0);
            }
            codecs.push(Arc::clone(&codec));
            Ok(codec)
        })
    }

    pub fn relation(&self) -> &Arc<Relation> {
        &self.relation
    }

    pub fn types(&self) -> &[Oid] {
        &self.types
    }

    /// Returns the codec of the index at `position` in `relation.indexes`.
    pub fn index(&self, position: usize) -> SqlResult<&IndexCodec> {
        self.indexes.get(position).ok_or_else(|| internal("the plan refers to a missing index"))
    }

    pub fn indexes(&self) -> &[IndexCodec] {
        &self.indexes
    }

    /// The positions of the indexes other than the primary key.
    pub fn secondary(&self) -> impl Iterator<Item = usize> {
        (0..self.indexes.len()).filter(|position| !self.indexes[*position].primary)
    }

    /// The columns of the unique keys that have no predicate or expressions.
    pub fn key_columns(&self) -> &[usize] {
        &self.key_columns
    }

    /// The columns whose values may be [stored apart](crate::large_values), in ascending order.
    pub fn unbounded_columns(&self) -> &[usize] {
        &self.unbounded_columns
    }

    /// Returns the codec of the primary key, or `None` if the table has no primary key.
    pub fn primary(&self) -> Option<&IndexCodec> {
        self.primary.and_then(|position| self.indexes.get(position))
    }

    /// The prefix of all row keys.
    pub fn row_prefix(&self) -> [u8; PREFIX_BYTES] {
        prefix(self.relation.table_id, PRIMARY_INDEX)
    }

    /// Returns the key of a row. `row_id` is called if there is no primary key.
    pub fn row_key(&self, row: &[Datum], row_id: impl FnOnce() -> [u8; 16]) -> SqlResult<Bytes> {
        buffers::build(|bytes| {
            bytes.extend_from_slice(&self.row_prefix());
            let Some(primary) = self.primary() else {
                bytes.extend_from_slice(&row_id());
                return Ok(());
            };
            let mut size = 0;
            for (attribute, column) in primary.attributes.iter().zip(&primary.columns) {
                let value = attribute
                    .and_then(|position| row.get(position))
                    .ok_or_else(|| internal("a primary key has an expression"))?;
                size += value_bytes(value);
                column.encode(value, bytes)?;
            }
            check_key_size(size)?;
            check_encoded_key(bytes)
        })
    }

    /// Encodes the storage key of the row that has these primary key values.
    pub fn row_key_of(&self, values: &[Datum]) -> SqlResult<Bytes> {
        let primary = self.primary().ok_or_else(|| internal("the table has no primary key"))?;
        primary.key(&self.row_prefix(), values, &[])
    }

    /// Builds a full row key by putting the table's key prefix before `suffix`. Index entries store
    /// row keys without that prefix.
    pub fn row_key_from_suffix(&self, suffix: &[u8]) -> Bytes {
        let mut bytes = Vec::with_capacity(PREFIX_BYTES + suffix.len());
        bytes.extend_from_slice(&self.row_prefix());
        bytes.extend_from_slice(suffix);
        bytes.into()
    }

    /// Encodes a row, and fails if it exceeds the size limits.
    pub fn row_value(&self, row: &[Datum]) -> SqlResult<Bytes> {
        buffers::build(|bytes| self.encode(row, bytes))
    }

    /// Encodes a row like [`RowCodec::row_value`], and appends `stamp`, the value that the system
    /// column `xmin` reports for this row version.
    pub fn stamped_value(&self, row: &[Datum], stamp: u32) -> SqlResult<Bytes> {
        buffers::build(|bytes| {
            self.encode(row, bytes)?;
            bytes.reserve_exact(size_of::<u32>());
            bytes.extend_from_slice(&stamp.to_le_bytes());
            Ok(())
        })
    }

    fn encode(&self, row: &[Datum], out: &mut Vec<u8>) -> SqlResult<()> {
        // Start the size estimate with room for the row header, the column offsets and the `xmin`
        // version stamp.
        let (mut expected_bytes, mut long_bytes) = (12 + 3 * row.len(), 0);
        for value in row {
            check_nesting(value)?;
            let bytes = value_bytes(value);
            expected_bytes += bytes;
            if bytes >= LONG_VALUE_BYTES && !matches!(value, Datum::Array(_)) {
                long_bytes += bytes + bytes / 16;
            }
            if bytes > MAXIMUM_VALUE_BYTES {
                return Err(SqlError::new(
                    sqlstate::PROGRAM_LIMIT_EXCEEDED,
                    "maximum column size exceeded",
                ));
            }
        }
        // Cap the initial allocation, because `expected_bytes` can be several times too high for an
        // array.
        out.reserve(expected_bytes.min(1 << 10));
        if long_bytes > 0 {
            let bytes = long_bytes.min(MAXIMUM_ROW_BYTES);
            limits::reserve(bytes);
            out.reserve(bytes);
        }
        encode_row(row, &self.types, out)?;
        check_row_size(out.len())
    }

    /// The value that `column` has in rows that were written before the column was added.
    pub fn missing(&self, column: usize) -> Option<&Datum> {
        self.missing.get(column)
    }

    /// All columns of a stored row.
    pub fn decode(&self, value: &[u8]) -> SqlResult<Row> {
        let view = RowView::new(value)?;
        let mut row = Row::with_capacity(self.types.len());
        for column in 0..self.types.len() {
            row.push(self.column(&view, column)?);
        }
        Ok(row)
    }

    /// Returns the reader of a scan's column, if the column is stored as a fixed-width integer.
    pub(crate) fn integer_column(&self, column: ScanColumn) -> Option<IntegerColumn> {
        let ScanColumn::Attribute(position) = column else { return None };
        *self.integers.get(position)?
    }

    /// One column of a stored row.
    #[inline]
    pub fn column(&self, view: &RowView<'_>, column: usize) -> SqlResult<Datum> {
        if let Some(Some(integer)) = self.integers.get(column) {
            return Ok(integer.kind.datum(integer.read(view)?));
        }
        if self.has_missing && !view.has(column) {
            return Ok(self.missing.get(column).cloned().unwrap_or_default());
        }
        let type_oid =
            *self.types.get(column).ok_or_else(|| internal("plan column is out of range"))?;
        Ok(view.get(column, type_oid)?)
    }

    /// As [`RowCodec::column`], for a value that is kept in `slot`.
    #[inline]
    pub fn column_into(
        &self,
        view: &RowView<'_>,
        column: usize,
        slot: &mut Datum,
    ) -> SqlResult<()> {
        match self.types.get(column) {
            Some(&type_oid) if view.has(column) => view.get_into(column, type_oid, slot)?,
            _ => *slot = self.column(view, column)?,
        }
        Ok(())
    }

    /// The values of an index's columns in a row, for indexes without expressions.
    pub fn index_values(&self, position: usize, row: &[Datum]) -> SqlResult<Row> {
        self.index(position)?
            .attributes
            .iter()
            .map(|attribute| {
                attribute
                    .and_then(|column| row.get(column).cloned())
                    .ok_or_else(|| internal("an index expression was not bound"))
            })
            .collect()
    }

    /// Returns all entries of a row in a secondary index, sorted by key. For a vector index,
    /// `lists` is called to get the index's centroids.
    pub fn index_entries(
        &self,
        position: usize,
        values: &[Datum],
        row: &[Datum],
        row_key: &[u8],
        lists: &dyn Fn(usize) -> SqlResult<Arc<Lists>>,
    ) -> SqlResult<Vec<IndexEntry>> {
        let index = self.index(position)?;
        if index.inverted.is_empty() && index.vector.is_none() {
            return Ok(vec![self.index_entry(position, values, row, row_key)?]);
        }
        let suffix = suffix_of(row_key)?;
        let start = prefix(self.relation.table_id, index.number);
        if let Some((vector, value)) = index.vector.zip(values.first()) {
            let entry = written_entry(vector, &start, (value, suffix), &|| lists(position))?;
            return Ok(entry.into_iter().collect());
        }
        let length = u16::try_from(suffix.len()).map_err(|_| key_too_large())?;
        let value = Bytes::from([&length.to_be_bytes(), suffix].concat());
        let mut entries = Vec::new();
        for (column, (class, datum)) in index.inverted.iter().zip(values).enumerate() {
            let items = class.entries(datum)?;
            entries.reserve(items.len());
            for item in items {
                limits::check();
                let key = buffers::build(|key| {
                    key.extend_from_slice(&start);
                    append_entry(column, &item, key)?;
                    key.extend_from_slice(suffix);
                    Ok(())
                })?;
                entries.push(IndexEntry { key, value: value.clone(), exclusive: false });
            }
        }
        entries.sort_unstable_by(|left, right| left.key.cmp(&right.key));
        Ok(entries)
    }

    /// Encodes a row's single entry in a secondary index. `values` are the values of the index's
    /// columns. Not for inverted indexes, in which a row can have many entries.
    pub fn index_entry(
        &self,
        position: usize,
        values: &[Datum],
        row: &[Datum],
        row_key: &[u8],
    ) -> SqlResult<IndexEntry> {
        let index = self.index(position)?;
        let suffix = suffix_of(row_key)?;
        if !index.has_digests {
            check_key_size(values.iter().map(value_bytes).sum())?;
        }
        let (start, exclusive) =
            (prefix(self.relation.table_id, index.number), index.is_exclusive(values));
        let key = index.key(&start, values, if exclusive { &[] } else { suffix })?;
        let length = u16::try_from(suffix.len()).map_err(|_| key_too_large())?;
        let value = buffers::build(|value| {
            value.extend_from_slice(&length.to_be_bytes());
            value.extend_from_slice(suffix);
            if !index.include.is_empty() {
                let included: Row = index
                    .include
                    .iter()
                    .map(|&column| row.get(column).cloned().unwrap_or_default())
                    .collect();
                encode_row(&included, &index.include_types, value)?;
            }
            Ok(())
        })?;
        Ok(IndexEntry { key, value, exclusive })
    }

    /// Encodes the storage key of the entry with these values in the unique index at `position`.
    /// For the primary key, this is the row's key.
    pub fn unique_key(&self, position: usize, values: &[Datum]) -> SqlResult<Bytes> {
        let index = self.index(position)?;
        if index.primary {
            return self.row_key_of(values);
        }
        index.key(&prefix(self.relation.table_id, index.number), values, &[])
    }

    /// Decodes a column from an index entry. It must be a key column, an INCLUDE column or part of
    /// the primary key.
    pub fn entry_column(
        &self,
        position: usize,
        column: usize,
        key_bytes: &[u8],
        value: &[u8],
    ) -> SqlResult<Datum> {
        let index = self.index(position)?;
        if let Some(place) = index.include.iter().position(|&included| included == column) {
            let (_, rest) = split_entry(value)?;
            return Ok(RowView::new(rest)?.get(place, index.include_types[place])?);
        }
        let at = |attributes: &[Option<usize>]| {
            attributes.iter().position(|attribute| *attribute == Some(column))
        };
        if let Some(place) = at(&index.attributes) {
            let columns = key_bytes.get(PREFIX_BYTES..).unwrap_or_default();
            return nth_column(columns, index.layouts(), place);
        }
        if let Some(primary) = self.primary()
            && let Some(place) = at(&primary.attributes)
        {
            return nth_column(split_entry(value)?.0, primary.layouts(), place);
        }
        Err(internal("an index-only scan names a column that is not in the index"))
    }
}

impl IndexCodec {
    fn layouts(&self) -> impl Iterator<Item = KeyColumn> {
        self.columns.iter().map(KeyEncoder::layout)
    }

    /// Appends the value of one of the index's columns to a key.
    pub(crate) fn encode(
        &self,
        value: &Datum,
        column: &KeyEncoder,
        out: &mut Vec<u8>,
    ) -> SqlResult<()> {
        let start = out.len();
        column.encode(value, out)?;
        if self.has_digests && out.len() - start > MAXIMUM_UNDIGESTED_BYTES {
            let digest = functions::inverted::key_digest(&out[start..]);
            out.truncate(start);
            out.push(DIGEST_TAG);
            out.extend_from_slice(&digest);
        }
        Ok(())
    }

    /// Encodes `values` as the index's columns, between `start` and `end`.
    fn key(&self, start: &[u8], values: &[Datum], end: &[u8]) -> SqlResult<Bytes> {
        buffers::build(|bytes| {
            bytes.extend_from_slice(start);
            for (value, column) in values.iter().zip(&self.columns) {
                self.encode(value, column, bytes)?;
            }
            bytes.extend_from_slice(end);
            Ok(())
        })
    }

    /// Whether an index entry with these values must be unique. This is so in a unique index,
    /// unless a value is NULL and the index treats NULLs as distinct.
    pub fn is_exclusive(&self, values: &[Datum]) -> bool {
        self.unique && (self.nulls_not_distinct || !values.iter().any(Datum::is_null))
    }
}

fn index_codec(relation: &Relation, index: &Index) -> IndexCodec {
    let place = |number: i16| usize::try_from(number - 1).unwrap_or(usize::MAX);
    let type_of =
        |number: i16| relation.columns.get(place(number)).map_or(0, |column| column.type_oid);
    let mut columns = Vec::with_capacity(index.columns.len());
    let mut attributes = Vec::with_capacity(index.columns.len());
    for column in &index.columns {
        let (attribute, type_oid) = match &column.key {
            IndexKey::Column(number) => (Some(place(*number)), type_of(*number)),
            IndexKey::Expression { type_oid, .. } => (None, *type_oid),
        };
        attributes.push(attribute);
        columns.push(KeyEncoder::new(column, type_oid));
    }
    IndexCodec {
        number: index.number,
        columns,
        attributes,
        include: index.include.iter().map(|&number| place(number)).collect(),
        include_types: index.include.iter().map(|&number| type_of(number)).collect(),
        unique: index.unique,
        nulls_not_distinct: index.nulls_not_distinct,
        primary: index.primary,
        inverted: index.inverted_classes(),
        vector: index.vector_class().zip(index.vector_layout()),
        has_digests: index.method == Index::HASH_OF_DIGESTS,
    }
}

/// Encodes the middle part of a key in an inverted index: the column's position and the indexed
/// value `entry`. The index prefix goes before this part, and the row's key after it.
pub fn entry_bytes(column: usize, entry: &[u8]) -> SqlResult<Vec<u8>> {
    let mut bytes = Vec::with_capacity(entry.len() + 4);
    append_entry(column, entry, &mut bytes).map(|()| bytes)
}

fn append_entry(column: usize, entry: &[u8], bytes: &mut Vec<u8>) -> SqlResult<()> {
    bytes.push(u8::try_from(column).map_err(|_| internal("an index has too many columns"))?);
    let entry = Datum::Bytea(entry.into());
    Ok(key::encode_column(&entry, &KeyColumn::ascending(oid::BYTEA), bytes)?)
}

/// Encodes the key prefix for a prefix search in an inverted index. The result is the middle part
/// of a key, without the index prefix. It matches the entries of `column` whose indexed item starts
/// with `beginning`.
pub fn entry_prefix_bytes(column: usize, beginning: &[u8]) -> SqlResult<Vec<u8>> {
    let mut bytes = entry_bytes(column, beginning)?;
    bytes.truncate(bytes.len() - TERMINATOR_BYTES);
    Ok(bytes)
}

pub(crate) fn nth_column(
    mut bytes: &[u8],
    columns: impl Iterator<Item = KeyColumn>,
    place: usize,
) -> SqlResult<Datum> {
    let mut value = Datum::Null;
    for column in columns.take(place + 1) {
        value = key::decode_column(&mut bytes, &column)?;
    }
    Ok(value)
}

/// Returns the row key without its leading table prefix. Index entries refer to rows in this form.
pub fn suffix_of(row_key: &[u8]) -> SqlResult<&[u8]> {
    row_key.get(PREFIX_BYTES..).ok_or_else(|| internal("a row key is shorter than its prefix"))
}

/// Rejects a key that is too long to store. Deletions and lookups accept keys of any length.
pub(crate) fn check_encoded_key(key: &[u8]) -> SqlResult<()> {
    if key.len() <= MAXIMUM_ENCODED_KEY_BYTES {
        return Ok(());
    }
    Err(key_too_large()
        .detail(format!(
            "The key has {} bytes; the maximum is {MAXIMUM_ENCODED_KEY_BYTES}.",
            key.len()
        ))
        .hint("Index a hash of the value, or use a GIN index."))
}

/// Rejects a value that is nested too deeply to be decoded again.
pub(crate) fn check_nesting(value: &Datum) -> SqlResult<()> {
    if encoding::is_decodable(value) {
        return Ok(());
    }
    Err(SqlError::from(limits::Exceeded::Depth).detail("The value is nested too deeply to store."))
}

pub(crate) fn check_row_size(size: usize) -> SqlResult<()> {
    match size > MAXIMUM_ROW_BYTES {
        true => Err(SqlError::new(sqlstate::PROGRAM_LIMIT_EXCEEDED, "maximum row size exceeded")),
        false => Ok(()),
    }
}

fn check_key_size(size: usize) -> SqlResult<()> {
    if size > MAXIMUM_KEY_BYTES { Err(key_too_large()) } else { Ok(()) }
}

fn key_too_large() -> SqlError {
    SqlError::new(sqlstate::PROGRAM_LIMIT_EXCEEDED, "key size too large")
}

fn range_value_bytes(range: &types::range::Range) -> usize {
    let bounds = [&range.lower, &range.upper].into_iter().filter_map(|bound| bound.value.as_ref());
    1 + bounds.map(value_bytes).sum::<usize>()
}

/// The size of a value in bytes, as it is counted against the size limits for values, keys and
/// rows.
fn value_bytes(value: &Datum) -> usize {
    limits::check();
    match value {
        Datum::Hstore(map) => map.size_bytes(),
        Datum::Text(text) | Datum::Citext(text) | Datum::Ltree(text) => text.len(),
        Datum::Bytea(bytes) => bytes.len(),
        Datum::Array(array) => array.elements.iter().map(|element| 4 + value_bytes(element)).sum(),
        Datum::Numeric(_) | Datum::Uuid(_) | Datum::Interval(_) => 16,
        Datum::Jsonb(_) => 0,
        Datum::Bits(bits) => bits.bytes().len(),
        Datum::Vector(values) => 4 * values.len(),
        Datum::HalfVector(values) => 2 * values.len(),
        Datum::SparseVector(vector) => vector.size_bytes(),
        Datum::Range(range) => range_value_bytes(range),
        Datum::Multirange(multirange) => multirange.ranges.iter().map(range_value_bytes).sum(),
        _ => 8,
    }
}
