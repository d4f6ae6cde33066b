//! Turns stored rows and index entries into the output rows of a scan.
//!
//! Each condition of the scan's filter is tested as soon as its columns are decoded. The other
//! columns are decoded only for the rows that pass.

use bytes::Bytes;
use encoding::RowView;
use encoding::references::referenced_bytes;
use planner::expression::Expr;
use planner::plan::{Scan, ScanColumn};
use planner::walk;
use protocol::storage::StoredRow;
use smallvec::SmallVec;
use types::{Datum, Row, SqlResult};

use crate::batch::{BATCH_BYTES, Batch};
use crate::context::{Context, internal};
use crate::evaluate::is_true;
use crate::inspect::is_pushable;
use crate::large_values::{LargeValues, Wanted, needs_loading};
use crate::operators::top_bound::TopBound;
use crate::rows::{RowCodec, split_entry};

/// Fetched rows whose large values did not fit into their batch.
pub(crate) struct Backlog {
    pub rows: Vec<StoredRow>,
    values: LargeValues,
}

/// How a scan limits the large values that it loads for the rows that it fetches by key.
pub(crate) struct Loading<'a> {
    /// Rows that this top-N sort would discard are omitted.
    pub top_bound: Option<&'a TopBound>,
    /// Takes the rows beyond [`BATCH_BYTES`].
    pub backlog: &'a mut Option<Backlog>,
}

/// Decodes and filters the rows of one batch.
pub(crate) struct Decoder<'a> {
    scan: &'a Scan,
    codec: &'a RowCodec,
    context: &'a Context,
    conditions: &'a [Expr],
    /// Each column, after the position of the first condition that reads it, in ascending order. The
    /// position is the number of conditions if none reads the column.
    order: SmallVec<(usize, usize), 16>,
    /// The row that is being tested.
    row: Row,
    loading: Option<Loading<'a>>,
    /// The source of large values, for rows that were read before the current batch.
    pub values: Option<LargeValues>,
}

impl<'a> Decoder<'a> {
    /// `filter` is the scan's filter, unless storage has applied it.
    pub fn new(
        scan: &'a Scan,
        codec: &'a RowCodec,
        filter: Option<&'a Expr>,
        context: &'a Context,
    ) -> Decoder<'a> {
        let conditions = match filter {
            None => &[],
            Some(Expr::And(conditions)) => conditions.as_slice(),
            Some(condition) => std::slice::from_ref(condition),
        };
        let mut order: SmallVec<(usize, usize), 16> = SmallVec::new();
        if !conditions.is_empty() {
            order.extend((0..scan.columns.len()).map(|column| (conditions.len(), column)));
            for (position, condition) in conditions.iter().enumerate().rev() {
                walk::columns(condition, &mut |column| {
                    if let Some((first, _)) = order.get_mut(column) {
                        *first = position;
                    }
                });
            }
            order.sort_unstable();
        }
        Decoder {
            scan,
            codec,
            context,
            conditions,
            order,
            row: Row::new(),
            loading: None,
            values: None,
        }
    }

    /// Limits what [`Decoder::push_stored`] loads.
    pub fn with_loading(self, loading: Loading<'a>) -> Decoder<'a> {
        Decoder { loading: Some(loading), ..self }
    }

    /// Adds a stored row to `batch` if it passes the filter, and returns whether it did.
    #[inline]
    pub fn push_view(
        &mut self,
        key: &[u8],
        view: &RowView<'_>,
        batch: &mut Batch,
    ) -> SqlResult<bool> {
        let codec = self.codec;
        self.push(batch, |column, slot| decode_into(column, codec, view, key, slot))
    }

    pub fn push_row(&mut self, key: &[u8], value: &[u8], batch: &mut Batch) -> SqlResult<bool> {
        self.push_view(key, &RowView::new(value)?, batch)
    }

    /// As [`Decoder::push_row`], for rows whose large values are not loaded yet. Calls `passed` with
    /// the position of each row that passes the filter. Returns the size of the rows.
    pub fn push_stored<'r>(
        &mut self,
        rows: impl Iterator<Item = (&'r Bytes, &'r Bytes)>,
        batch: &mut Batch,
        mut passed: impl FnMut(usize),
    ) -> SqlResult<usize> {
        let (mut waiting, mut positions, mut bytes) = (Vec::new(), Vec::new(), 0);
        let mut has_passed = Vec::new();
        for (position, (key, value)) in rows.enumerate() {
            let is_incomplete = needs_loading(value, &self.scan.columns);
            if waiting.is_empty() && !is_incomplete {
                bytes += value.len();
                if self.push_row(key, value, batch)? {
                    passed(position);
                }
                continue;
            }
            let passes = if is_incomplete { self.passes_before_loading(key, value) } else { None };
            if passes == Some(false) {
                // The size of the next batch must allow for such rows being loaded.
                bytes += referenced_bytes(value);
            } else {
                waiting.push(StoredRow { key: key.clone(), value: value.clone() });
                positions.push(position);
                has_passed.push(passes.is_some());
            }
        }
        if waiting.is_empty() {
            return Ok(bytes);
        }
        if let Some(bound) = self.loading.as_ref().and_then(|loading| loading.top_bound) {
            let format = (self.scan.columns.as_slice(), self.codec);
            let is_kept = bound.select_unloaded(&waiting, format, |at| has_passed[at]);
            let late = waiting.iter().zip(&is_kept).filter(|(_, is_kept)| !**is_kept);
            bytes += late.map(|(row, _)| referenced_bytes(&row.value)).sum::<usize>();
            let all = waiting.into_iter().zip(positions).zip(is_kept);
            (waiting, positions) = all.filter_map(|(row, is_kept)| is_kept.then_some(row)).unzip();
        }
        let values = self.values.clone().unwrap_or_else(|| self.context.env().large_values(false));
        let backlog = Backlog { rows: waiting, values };
        Ok(bytes + self.push_backlog(backlog, batch, |at| passed(positions[at]))?)
    }

    /// Loads rows and adds them as [`Decoder::push_stored`] does.
    pub fn push_backlog(
        &mut self,
        Backlog { mut rows, values }: Backlog,
        batch: &mut Batch,
        mut passed: impl FnMut(usize),
    ) -> SqlResult<usize> {
        let (wanted, mut done, mut bytes) = (Wanted::of_scan(self.scan), 0, 0);
        while !rows.is_empty() {
            self.context.check_interrupts()?;
            if let Some(loading) = self.loading.as_mut().filter(|_| bytes >= BATCH_BYTES.get()) {
                *loading.backlog = Some(Backlog { rows, values });
                break;
            }
            let count = values.load_first(&mut rows, &wanted)?;
            for (at, row) in rows.drain(..count).enumerate() {
                bytes += row.value.len();
                if self.push_row(&row.key, &row.value, batch)? {
                    passed(done + at);
                }
            }
            done += count;
        }
        Ok(bytes)
    }

    /// Whether a row passes the filter, if the columns that are stored in it decide that.
    fn passes_before_loading(&mut self, key: &[u8], value: &[u8]) -> Option<bool> {
        if !self.conditions.iter().all(is_pushable) {
            return None;
        }
        let (codec, view) = (self.codec, RowView::new(value).ok()?);
        self.test(false, |column, slot| decode_into(column, codec, &view, key, slot)).ok()
    }

    /// As [`Decoder::push_row`], for an entry of an index-only scan.
    pub fn push_entry(&mut self, key: &[u8], value: &[u8], batch: &mut Batch) -> SqlResult<bool> {
        let (scan, codec) = (self.scan, self.codec);
        let position = scan.index.ok_or_else(|| internal("index-only scan has no index"))?;
        let decode = |column| match column {
            ScanColumn::Attribute(attribute) => codec.entry_column(position, attribute, key, value),
            ScanColumn::RowKey => {
                Ok(Datum::Bytea(codec.row_key_from_suffix(split_entry(value)?.0)[..].into()))
            }
            ScanColumn::TableOid => Ok(Datum::Oid(scan.relation.oid)),
            ScanColumn::Xmin | ScanColumn::Xmax => {
                Err(internal("an index entry has no row version"))
            }
        };
        self.push(batch, |column, slot| decode(column).map(|value| *slot = value))
    }

    #[inline]
    fn push(
        &mut self,
        batch: &mut Batch,
        decode: impl Fn(ScanColumn, &mut Datum) -> SqlResult<()>,
    ) -> SqlResult<bool> {
        let columns = &self.scan.columns;
        if self.conditions.is_empty() {
            batch.push_with(|values| append_decoded(columns, values, decode))?;
            return Ok(true);
        }
        let passes = self.test(true, decode)?;
        if passes {
            batch.push_drained(&mut self.row);
        }
        Ok(passes)
    }

    /// Tests the conditions on a row. If it passes and `decodes_all` is set, `self.row` is complete.
    #[inline]
    fn test(
        &mut self,
        decodes_all: bool,
        decode: impl Fn(ScanColumn, &mut Datum) -> SqlResult<()>,
    ) -> SqlResult<bool> {
        let columns = &self.scan.columns;
        // Values of a rejected row stay behind, but each is replaced before it is read.
        self.row.resize_with(columns.len(), || Datum::Null);
        let (scope, mut undecoded) = (self.context.scope(), self.order.as_slice());
        for position in 0..self.conditions.len() + usize::from(decodes_all) {
            while let [(first, column), rest @ ..] = undecoded
                && *first == position
            {
                decode(columns[*column], &mut self.row[*column])?;
                undecoded = rest;
            }
            if let Some(condition) = self.conditions.get(position)
                && !is_true(condition, &self.row, &scope)?
            {
                self.context.count_removed(1);
                return Ok(false);
            }
        }
        Ok(true)
    }
}

/// Decodes the columns that `scan` returns from a stored row's key and value.
pub(crate) fn stored_row(
    scan: &Scan,
    codec: &RowCodec,
    key: &[u8],
    value: &[u8],
) -> SqlResult<Row> {
    let mut row = Row::with_capacity(scan.columns.len());
    decode_columns(&scan.columns, codec, &RowView::new(value)?, key, &mut row)?;
    Ok(row)
}

#[inline]
pub(crate) fn decode_columns(
    columns: &[ScanColumn],
    codec: &RowCodec,
    view: &RowView<'_>,
    key: &[u8],
    values: &mut Vec<Datum>,
) -> SqlResult<()> {
    append_decoded(columns, values, |column, slot| decode_into(column, codec, view, key, slot))
}

#[inline]
fn append_decoded(
    columns: &[ScanColumn],
    values: &mut Vec<Datum>,
    decode: impl Fn(ScanColumn, &mut Datum) -> SqlResult<()>,
) -> SqlResult<()> {
    let start = values.len();
    values.resize_with(start + columns.len(), || Datum::Null);
    columns.iter().zip(&mut values[start..]).try_for_each(|(column, slot)| decode(*column, slot))
}

/// As [`column_of`], for a value that is kept in `slot`.
#[inline]
pub(crate) fn decode_into(
    column: ScanColumn,
    codec: &RowCodec,
    view: &RowView<'_>,
    key: &[u8],
    slot: &mut Datum,
) -> SqlResult<()> {
    match column {
        ScanColumn::Attribute(attribute) => codec.column_into(view, attribute, slot),
        other => column_of(other, codec, view, key).map(|value| *slot = value),
    }
}

#[inline]
pub(crate) fn column_of(
    column: ScanColumn,
    codec: &RowCodec,
    view: &RowView<'_>,
    key: &[u8],
) -> SqlResult<Datum> {
    match column {
        ScanColumn::Attribute(attribute) => codec.column(view, attribute),
        ScanColumn::RowKey => Ok(Datum::Bytea(key.into())),
        ScanColumn::TableOid => Ok(Datum::Oid(codec.relation().oid)),
        ScanColumn::Xmin => Ok(crate::row_versions::xmin(codec, view)),
        ScanColumn::Xmax => Ok(Datum::Oid(0)),
    }
}
