//! Fetches rows by their keys, a batch at a time.

use bytes::{Bytes, BytesMut};
use planner::expression::Expr;
use planner::plan::{Scan, ScanColumn};
use protocol::pushdown::Columns;
use protocol::storage::StoredRow;
use types::{SqlError, SqlResult, sqlstate};

use super::decode::{Decoder, Loading};
use crate::batch::Batch;
use crate::context::Context;
use crate::environment::Environment;
use crate::lookahead;
use crate::rows::{RowCodec, split_entry};

/// The buffers of a [`BytePool`] double in size between these two.
const FIRST_BUFFER_BYTES: usize = 256;
const BUFFER_BYTES_MAX: usize = 16 << 10;

/// Makes many short byte strings with few allocations. The strings share buffers, and each keeps its
/// whole buffer in memory, so they should be dropped together.
#[derive(Default)]
pub(crate) struct BytePool {
    buffer: BytesMut,
    buffer_bytes: usize,
}

impl BytePool {
    pub fn concat(&mut self, parts: &[&[u8]]) -> Bytes {
        let length = parts.iter().map(|part| part.len()).sum();
        if self.buffer.capacity() < length {
            self.buffer_bytes = (2 * self.buffer_bytes).clamp(FIRST_BUFFER_BYTES, BUFFER_BYTES_MAX);
            self.buffer = BytesMut::with_capacity(self.buffer_bytes.max(length));
        }
        parts.iter().for_each(|part| self.buffer.extend_from_slice(part));
        self.buffer.split().freeze()
    }

    /// The key of the row that an index entry with this value points to.
    pub fn row_key(&mut self, codec: &RowCodec, entry_value: &[u8]) -> SqlResult<Bytes> {
        Ok(self.concat(&[&codec.row_prefix(), split_entry(entry_value)?.0]))
    }
}

/// The columns that `scan` reads from rows, if those may be on other nodes.
pub(crate) fn remote_columns(scan: &Scan, env: &dyn Environment) -> Option<Columns> {
    if scan.index_only || !env.reads_remotely() {
        return None;
    }
    let attribute = |column: &ScanColumn| match column {
        ScanColumn::Attribute(position) => Some(*position),
        ScanColumn::RowKey | ScanColumn::TableOid | ScanColumn::Xmin | ScanColumn::Xmax => None,
    };
    let mut positions: Vec<usize> = scan.columns.iter().filter_map(attribute).collect();
    positions.sort_unstable();
    positions.dedup();
    // `xmin` can be a hash of the whole stored row.
    let is_all = positions.len() == scan.relation.columns.len()
        || scan.columns.iter().any(|column| matches!(column, ScanColumn::Xmin));
    Some(if is_all { Columns::All } else { Columns::Only(positions) })
}

/// Reads `keys` by point lookups and appends the resulting rows to `batch`. The keys are row keys
/// if `from_rows` is set, and otherwise keys of index entries. Returns the size of the fetched rows.
/// `filter` is the scan's filter, unless the rows are known to pass it.
pub(crate) fn read_points(
    (scan, filter): (&Scan, Option<&Expr>),
    codec: &RowCodec,
    from_rows: bool,
    keys: Vec<Bytes>,
    loading: Loading<'_>,
    context: &Context,
    batch: &mut Batch,
) -> SqlResult<usize> {
    let values = match (keys.as_slice(), remote_columns(scan, context.env())) {
        ([key], None) => vec![context.get(key)?],
        (keys, columns) => context.multi_get_columns(keys, columns)?,
    };
    let count = values.iter().flatten().count();
    if !from_rows {
        let found = keys.into_iter().zip(values);
        let found = found.filter_map(|(key, value)| Some(StoredRow { key, value: value? }));
        return read_entries(scan, codec, &found.collect::<Vec<_>>(), loading, context, batch);
    }
    batch.reserve(count, scan.columns.len());
    let found = keys.iter().zip(&values).filter_map(|(key, value)| Some((key, value.as_ref()?)));
    lookahead::scan_filter(scan, codec, found.clone(), context)?;
    let decoder = Decoder::new(scan, codec, filter, context);
    decoder.with_loading(loading).push_stored(found, batch, drop)
}

/// Converts index entries to output rows, fetching the rows unless the scan is index-only. Returns
/// the size of the fetched rows.
pub(crate) fn read_entries(
    scan: &Scan,
    codec: &RowCodec,
    entries: &[StoredRow],
    loading: Loading<'_>,
    context: &Context,
    batch: &mut Batch,
) -> SqlResult<usize> {
    if !scan.index_only {
        return read_rows(scan, codec, &row_keys(codec, entries.iter())?, loading, context, batch);
    }
    batch.reserve(entries.len(), scan.columns.len());
    let stored = entries.iter().map(|entry| (&entry.key, &entry.value));
    lookahead::scan_filter(scan, codec, stored, context)?;
    let mut decoder = Decoder::new(scan, codec, scan.filter.as_ref(), context);
    for entry in entries {
        decoder.push_entry(&entry.key, &entry.value, batch)?;
    }
    Ok(0)
}

/// Appends the rows that index entries point to, given their keys. Returns the size of those rows.
pub(super) fn read_rows(
    scan: &Scan,
    codec: &RowCodec,
    keys: &[Bytes],
    loading: Loading<'_>,
    context: &Context,
    batch: &mut Batch,
) -> SqlResult<usize> {
    batch.reserve(keys.len(), scan.columns.len());
    let values = fetch_rows(scan, keys, context)?;
    lookahead::scan_filter(scan, codec, keys.iter().zip(&values), context)?;
    let decoder = Decoder::new(scan, codec, scan.filter.as_ref(), context);
    decoder.with_loading(loading).push_stored(keys.iter().zip(&values), batch, drop)
}

/// Appends rows whose large values are loaded. Returns their size.
pub(super) fn push_rows(
    scan: &Scan,
    codec: &RowCodec,
    rows: &[StoredRow],
    context: &Context,
    batch: &mut Batch,
) -> SqlResult<usize> {
    lookahead::scan_filter(scan, codec, rows.iter().map(|row| (&row.key, &row.value)), context)?;
    let mut decoder = Decoder::new(scan, codec, scan.filter.as_ref(), context);
    for row in rows {
        decoder.push_row(&row.key, &row.value, batch)?;
    }
    Ok(rows.iter().map(|row| row.value.len()).sum())
}

/// The keys of the rows that index entries point to.
pub(crate) fn row_keys<'e>(
    codec: &RowCodec,
    entries: impl ExactSizeIterator<Item = &'e StoredRow>,
) -> SqlResult<Vec<Bytes>> {
    let (mut keys, mut pool) = (Vec::with_capacity(entries.len()), BytePool::default());
    for entry in entries {
        keys.push(pool.row_key(codec, &entry.value)?);
    }
    Ok(keys)
}

/// Fetches rows that index entries point to. A missing row is reported as corruption.
pub(crate) fn fetch_rows(scan: &Scan, keys: &[Bytes], context: &Context) -> SqlResult<Vec<Bytes>> {
    if keys.is_empty() {
        return Ok(Vec::new());
    }
    let missing = || {
        let message = format!("an index of \"{}\" refers to a missing row", scan.relation.name);
        SqlError::new(sqlstate::INDEX_CORRUPTED, message)
    };
    let values = context.multi_get_columns(keys, remote_columns(scan, context.env()))?;
    values.into_iter().map(|value| value.ok_or_else(missing)).collect()
}
