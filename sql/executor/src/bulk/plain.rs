//! Derives row keys and index entries from encoded rows, without decoding or allocating.
//!
//! These encoders produce the same bytes as [`RowCodec`], but only for *plain* indexes and tables,
//! and they report no errors. They return `None` for any row that could fail or needs more work.
//! The caller then passes that row to the general path.
//!
//! A plain index is a complete B-tree index over columns of the common scalar types. A plain table
//! has only such indexes, and no CHECK or exclusion constraint, generated column or partition
//! bound. COPY, table rewrites and index builds use these encoders.

use std::sync::Arc;

use catalog::Relation;
use encoding::{RowView, RowWriter, is_scalar};
use planner::plan::Target;
use protocol::key::{MAXIMUM_ENCODED_KEY_BYTES, PREFIX_BYTES, prefix};
use types::SqlResult;

use crate::environment::Environment;
use crate::large_values::Separated;
use crate::rows::{KeyEncoder, MAXIMUM_KEY_BYTES, RowCodec};

/// Larger rows take the general path, which enforces the limits on their size.
const ROW_BYTES_MAX: usize = 1 << 20;
/// The most that a value of fixed size counts against [`MAXIMUM_KEY_BYTES`].
const FIXED_VALUE_BYTES: usize = 16;

/// The stored value of a column. The outer `None` means that the row is corrupt, or was written
/// before the column was added.
#[inline]
fn stored<'a>(view: &RowView<'a>, column: usize) -> Option<Option<&'a [u8]>> {
    view.raw(column).ok().filter(|_| view.has(column))
}

/// The key columns of an index, each with its position in the row.
#[derive(Clone)]
struct KeyColumns(Vec<(usize, KeyEncoder)>);

impl KeyColumns {
    /// Returns `None` unless the index is an ordered, complete index over scalar columns.
    fn of(codec: &RowCodec, position: usize) -> Option<KeyColumns> {
        let index = codec.indexes().get(position)?;
        let is_partial = codec.relation().indexes.get(position)?.predicate.is_some();
        if is_partial || !index.inverted.is_empty() || index.vector.is_some() || index.has_digests {
            return None;
        }
        let columns = index.attributes.iter().zip(&index.columns).map(|(attribute, column)| {
            attribute.filter(|_| is_scalar(column.layout().type_oid)).map(|at| (at, column.clone()))
        });
        columns.collect::<Option<_>>().map(KeyColumns)
    }

    /// Appends the columns to `key`, and returns whether one of them is NULL.
    fn encode(&self, view: &RowView<'_>, key: &mut Vec<u8>) -> Option<bool> {
        let (mut has_null, mut size) = (false, 0);
        for (position, column) in &self.0 {
            let value = stored(view, *position)?;
            has_null |= value.is_none();
            size += value.map_or(0, <[u8]>::len).max(FIXED_VALUE_BYTES);
            if size > MAXIMUM_KEY_BYTES {
                return None;
            }
            column.encode_stored(value, key)?;
        }
        Some(has_null)
    }
}

/// Encodes the entries of one secondary index.
#[derive(Clone)]
pub struct PlainIndex {
    columns: KeyColumns,
    include: Vec<usize>,
    included: RowWriter,
    unique: bool,
    nulls_not_distinct: bool,
    key: Vec<u8>,
    value: Vec<u8>,
}

impl PlainIndex {
    /// Returns `None` if the index at `position` is not plain.
    pub fn new(codec: &RowCodec, position: usize) -> Option<PlainIndex> {
        let (columns, index) = (KeyColumns::of(codec, position)?, codec.indexes().get(position)?);
        let has_scalar =
            |column: &usize| codec.types().get(*column).copied().is_some_and(is_scalar);
        index.include.iter().all(has_scalar).then(|| PlainIndex {
            columns,
            include: index.include.clone(),
            included: RowWriter::new(index.include.len()),
            unique: index.unique,
            nulls_not_distinct: index.nulls_not_distinct,
            key: prefix(codec.relation().table_id, index.number).to_vec(),
            value: Vec::new(),
        })
    }

    /// Returns the key and the value of the row's entry.
    pub fn encode(&mut self, view: &RowView<'_>, row_key: &[u8]) -> Option<(&[u8], &[u8])> {
        let suffix = row_key.get(PREFIX_BYTES..)?;
        self.key.truncate(PREFIX_BYTES);
        let has_null = self.columns.encode(view, &mut self.key)?;
        if !self.unique || has_null && !self.nulls_not_distinct {
            self.key.extend_from_slice(suffix);
        }
        self.value.clear();
        self.value.extend_from_slice(&u16::try_from(suffix.len()).ok()?.to_be_bytes());
        self.value.extend_from_slice(suffix);
        if !self.include.is_empty() {
            self.included.clear();
            for (place, column) in self.include.iter().enumerate() {
                if let Some(value) = stored(view, *column)? {
                    self.included.set_raw(place, value);
                }
            }
            self.included.write(&mut self.value).ok()?;
        }
        (self.key.len() <= MAXIMUM_ENCODED_KEY_BYTES).then_some((&self.key[..], &self.value[..]))
    }
}

/// Encodes the new rows of a table that has only plain indexes, and no constraints on a single row
/// other than NOT NULL. The caller must detect duplicate keys, and deal with triggers and foreign
/// keys.
#[derive(Clone)]
pub struct PlainTable {
    primary: Option<KeyColumns>,
    /// The secondary indexes, in the order of their key prefixes.
    indexes: Vec<PlainIndex>,
    not_null: Vec<usize>,
    stamp: u32,
    codec: Arc<RowCodec>,
    key: Vec<u8>,
    row: Vec<u8>,
    separated: Separated,
}

impl PlainTable {
    /// Returns `None` if the table is not plain.
    pub fn new(env: &dyn Environment, target: &Target) -> SqlResult<Option<PlainTable>> {
        let relation = &target.relation;
        if !target.checks.is_empty()
            || !target.exclusions.is_empty()
            || !target.bounds.is_empty()
            || relation.is_partitioned()
            || relation.live_columns().any(|column| column.is_generated())
        {
            return Ok(None);
        }
        let codec = RowCodec::cached(relation)?;
        let (mut primary, mut indexes) = (None, Vec::new());
        for (position, index) in codec.indexes().iter().enumerate() {
            if index.primary {
                let Some(columns) = KeyColumns::of(&codec, position) else { return Ok(None) };
                primary = Some(columns);
            } else {
                let Some(index) = PlainIndex::new(&codec, position) else { return Ok(None) };
                indexes.push(index);
            }
        }
        indexes.sort_by(|left, right| left.key.cmp(&right.key));
        let columns = relation.columns.iter().enumerate();
        let not_null = columns.filter(|(_, column)| column.not_null && !column.dropped);
        Ok(Some(PlainTable {
            primary,
            indexes,
            not_null: not_null.map(|(position, _)| position).collect(),
            stamp: crate::row_versions::stamp(env),
            key: codec.row_prefix().to_vec(),
            row: Vec::new(),
            separated: Separated::default(),
            codec,
        }))
    }

    /// For each pair that [`PlainTable::pairs`] yields, whether an existing row could have its key.
    pub fn unique_pairs(&self) -> impl Iterator<Item = bool> {
        std::iter::once(self.primary.is_some()).chain(self.indexes.iter().map(|index| index.unique))
    }

    /// Encodes a new row. `id` forms its key if the table has no primary key.
    pub fn encode(&mut self, row: &RowWriter, id: &[u8]) -> Option<()> {
        self.row.clear();
        row.write(&mut self.row).ok()?;
        self.complete(id)
    }

    /// Checks and stamps the row in `self.row`, and derives its key and index entries.
    fn complete(&mut self, id: &[u8]) -> Option<()> {
        self.row.extend_from_slice(&self.stamp.to_le_bytes());
        let view = RowView::new(&self.row).ok()?;
        if self.row.len() > ROW_BYTES_MAX || self.not_null.iter().any(|at| view.is_null(*at)) {
            return None;
        }
        self.key.truncate(PREFIX_BYTES);
        match &self.primary {
            Some(primary) => _ = primary.encode(&view, &mut self.key)?,
            None => self.key.extend_from_slice(id),
        }
        for index in &mut self.indexes {
            index.encode(&view, &self.key)?;
        }
        self.separated = Separated::of(&self.codec, &self.key, &self.row).ok()?;
        if !self.separated.references.is_empty() {
            self.row = view.with_references(&self.separated.references).ok()?;
        }
        (self.key.len() <= MAXIMUM_ENCODED_KEY_BYTES).then_some(())
    }

    /// The key and value of the row that was just encoded, and then those of its index entries.
    pub fn pairs(&self) -> impl Iterator<Item = (&[u8], &[u8])> {
        let entries = self.indexes.iter().map(|index| (&index.key[..], &index.value[..]));
        std::iter::once((&self.key[..], &self.row[..])).chain(entries)
    }

    /// The keys and values of that row's [large values](crate::large_values).
    pub fn records(&self) -> impl Iterator<Item = (&[u8], &[u8])> {
        self.separated.records.iter().map(|(key, record)| (&key[..], &record[..]))
    }
}

/// Copies stored rows into a rewritten table whose columns keep their values.
pub struct PlainCopier {
    table: PlainTable,
    relation: Arc<Relation>,
    /// Rebuilds each row without its dropped columns. `None` if the table has no such columns.
    rebuilt: Option<RowWriter>,
}

impl PlainCopier {
    /// Returns `None` if the new table is not plain, its columns differ from those of `old`, or its
    /// rows need new row ids.
    pub fn new(
        env: &dyn Environment,
        old: &Relation,
        new: &Target,
    ) -> SqlResult<Option<PlainCopier>> {
        let (relation, width) = (Arc::clone(&new.relation), old.columns.len());
        let mut columns = old.columns.iter().zip(&relation.columns);
        if relation.columns.len() != width
            || columns.any(|(old, new)| !new.dropped && old.type_oid != new.type_oid)
            || relation.primary_key().is_none() && old.primary_key().is_some()
        {
            return Ok(None);
        }
        let has_dropped = relation.columns.iter().any(|column| column.dropped);
        let rebuilt = has_dropped.then(|| RowWriter::new(width));
        Ok(PlainTable::new(env, new)?.map(|table| PlainCopier { table, relation, rebuilt }))
    }

    /// The rewritten table.
    pub fn relation(&self) -> &Arc<Relation> {
        &self.relation
    }

    /// Encodes a row of the old table. Returns the encoder that holds the row's new pairs.
    pub fn encode(&mut self, key: &[u8], row: &[u8]) -> Option<&PlainTable> {
        let (view, id) = (RowView::new(row).ok()?, key.get(PREFIX_BYTES..)?);
        if view.column_count() != self.relation.columns.len()
            || row.len() > ROW_BYTES_MAX
            || !view.is_ordinary()
        {
            return None;
        }
        if let Some(rebuilt) = &mut self.rebuilt {
            rebuilt.clear();
            for (position, column) in self.relation.columns.iter().enumerate() {
                if let Some(value) = stored(&view, position)?.filter(|_| !column.dropped) {
                    rebuilt.set_raw(position, value);
                }
            }
            self.table.encode(rebuilt, id)?;
        } else {
            self.table.row.clear();
            self.table.row.extend_from_slice(&row[..view.unstamped_bytes().ok()?]);
            self.table.complete(id)?;
        }
        Some(&self.table)
    }
}
