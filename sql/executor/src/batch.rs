//! The unit in which operators pass rows to each other.
//!
//! A [`Batch`] keeps the values of all its rows in one buffer, row after row, so a row needs no
//! allocation of its own. Operators read rows as slices. An operator that keeps rows iterates over
//! the batch by value, which moves each row into a vector.

use std::sync::Arc;

use protocol::threshold::Threshold;
use types::{Datum, Row, SqlResult};

use crate::memory::{datum_bytes, row_bytes};

/// A batch of wide rows ends at about this size.
pub(crate) const BATCH_BYTES: Threshold = Threshold::new(4 << 20, 256..=4_096);
/// The maximum number of values for which a batch reserves room before its rows arrive.
const RESERVED_VALUES_MAX: usize = 8192;

/// A list of rows of one width. If rows of different widths are added, the narrower ones are padded
/// with NULLs.
#[derive(Debug, Default)]
pub struct Batch {
    values: Vec<Datum>,
    width: usize,
    /// The number of rows. It cannot be derived from `values`, because a row may have no columns.
    len: usize,
    /// The number of values that [`Batch::has_room`] has seen, and their size.
    measured: usize,
    measured_bytes: usize,
}

/// Estimates the heap memory of a value that may be large, without visiting all elements of an array.
#[inline]
fn rough_bytes(value: &Datum) -> usize {
    match value {
        Datum::Text(text) | Datum::Citext(text) | Datum::Ltree(text) => text.heap_bytes(),
        Datum::Array(array) => sampled_bytes(&array.elements),
        Datum::Bytea(_)
        | Datum::Jsonb(_)
        | Datum::Record(_)
        | Datum::Bits(_)
        | Datum::Multirange(_)
        | Datum::Vector(_)
        | Datum::HalfVector(_)
        | Datum::SparseVector(_)
        | Datum::Hstore(_) => datum_bytes(value),
        _ => 0,
    }
}

fn sampled_bytes(elements: &[Datum]) -> usize {
    const SAMPLED_ELEMENTS: usize = 8;
    let step = elements.len().div_ceil(SAMPLED_ELEMENTS).max(1);
    step * elements.iter().step_by(step).map(datum_bytes).sum::<usize>()
}

/// Whether two values are known to be in the same memory.
fn is_shared(one: &Datum, other: &Datum) -> bool {
    match (one, other) {
        (Datum::Text(one), Datum::Text(other)) => std::ptr::eq(one.as_bytes(), other.as_bytes()),
        (Datum::Jsonb(one), Datum::Jsonb(other)) => std::ptr::eq(one.as_bytes(), other.as_bytes()),
        (Datum::Bytea(one), Datum::Bytea(other)) => Arc::ptr_eq(one, other),
        (Datum::Array(one), Datum::Array(other)) => Arc::ptr_eq(one, other),
        _ => false,
    }
}

impl Batch {
    pub fn new() -> Batch {
        Batch::default()
    }

    /// Collects the rows that `next` returns, up to `limit` rows or about [`BATCH_BYTES`].
    pub(crate) fn filled(
        limit: usize,
        mut next: impl FnMut() -> SqlResult<Option<Row>>,
    ) -> SqlResult<Batch> {
        let (mut batch, mut bytes) = (Batch::new(), 0);
        while batch.len < limit
            && bytes < BATCH_BYTES.get()
            && let Some(row) = next()?
        {
            bytes += row_bytes(&row);
            batch.push(row);
        }
        Ok(batch)
    }

    /// Whether a growing batch has fewer than `rows` rows, and less than about [`BATCH_BYTES`]. A value
    /// that a row shares with the one before it, as the rows of a join do, counts once.
    #[inline]
    pub(crate) fn has_room(&mut self, rows: usize) -> bool {
        for at in std::mem::replace(&mut self.measured, self.values.len())..self.values.len() {
            let bytes = rough_bytes(&self.values[at]);
            if bytes > 0
                && !(at >= self.width && is_shared(&self.values[at - self.width], &self.values[at]))
            {
                self.measured_bytes += bytes;
            }
        }
        self.len < rows && self.measured_bytes < BATCH_BYTES.get()
    }

    /// Makes room for `rows` more rows of `width` values.
    pub(crate) fn reserve(&mut self, rows: usize, width: usize) {
        self.values.reserve_exact(rows.saturating_mul(width).min(RESERVED_VALUES_MAX));
    }

    pub(crate) fn with_capacity(rows: usize, width: usize) -> Batch {
        let mut batch = Batch::new();
        batch.reserve(rows, width);
        batch
    }

    pub(crate) fn shrink_to_fit(&mut self) {
        self.values.shrink_to_fit();
    }

    pub fn len(&self) -> usize {
        self.len
    }

    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    pub(crate) fn width(&self) -> usize {
        self.width
    }

    pub fn iter(&self) -> RowSlices<'_> {
        RowSlices { values: &self.values, width: self.width, len: self.len }
    }

    /// The last row, or no values if there is none.
    pub(crate) fn last(&self) -> &[Datum] {
        &self.values[self.values.len().saturating_sub(self.width)..]
    }

    /// Estimates the memory that the rows would occupy as vectors, as
    /// [`row_bytes`](crate::memory::row_bytes) does.
    pub fn size_bytes(&self) -> usize {
        self.len * size_of::<Row>() + self.values.iter().map(datum_bytes).sum::<usize>()
    }

    /// Adds a row. The first row's vector becomes the batch's buffer, unless it already has one.
    pub(crate) fn push(&mut self, mut row: Row) {
        if self.values.capacity() == 0 {
            self.values = row;
            self.end_row(0);
        } else {
            self.push_drained(&mut row);
        }
    }

    /// Moves the values of `row` into a new row, and leaves `row` empty for reuse.
    #[inline]
    pub(crate) fn push_drained(&mut self, row: &mut Row) {
        let start = self.values.len();
        self.values.append(row);
        self.end_row(start);
    }

    /// Adds a row that consists of the values of `left`, followed by those of `right`.
    #[inline]
    pub(crate) fn push_pair(&mut self, left: &[Datum], right: &[Datum]) {
        let start = self.values.len();
        self.values.extend_from_slice(left);
        self.values.extend_from_slice(right);
        self.end_row(start);
    }

    #[inline]
    pub(crate) fn push_slice(&mut self, row: &[Datum]) {
        self.push_pair(row, &[]);
    }

    /// Adds the row whose values `fill` appends to the buffer. If `fill` fails, no row is added.
    #[inline]
    pub fn push_with(
        &mut self,
        fill: impl FnOnce(&mut Vec<Datum>) -> SqlResult<()>,
    ) -> SqlResult<()> {
        self.push_if(fill, |_| Ok(true)).map(drop)
    }

    /// As [`Batch::push_with`], but adds the row only if `keep` accepts it. Returns whether it did.
    #[inline]
    pub fn push_if(
        &mut self,
        fill: impl FnOnce(&mut Vec<Datum>) -> SqlResult<()>,
        keep: impl FnOnce(&[Datum]) -> SqlResult<bool>,
    ) -> SqlResult<bool> {
        let start = self.values.len();
        let is_kept = fill(&mut self.values).and_then(|()| keep(&self.values[start..]));
        match is_kept {
            Ok(true) => self.end_row(start),
            Ok(false) | Err(_) => self.values.truncate(start),
        }
        is_kept
    }

    /// Counts the values from position `start` on as a new row.
    #[inline]
    fn end_row(&mut self, start: usize) {
        let width = self.values.len() - start;
        if self.len == 0 {
            self.width = width;
        } else if width != self.width {
            self.pad(start);
        }
        self.len += 1;
    }

    /// Gives the new row at position `start` and the earlier rows the same width.
    #[cold]
    fn pad(&mut self, start: usize) {
        let width = self.width.max(self.values.len() - start);
        if width > self.width {
            let mut old = std::mem::take(&mut self.values).into_iter();
            for row in 1..=self.len {
                self.values.extend(old.by_ref().take(self.width));
                self.values.resize(row * width, Datum::Null);
            }
            self.values.extend(old);
            self.width = width;
        }
        self.values.resize((self.len + 1) * width, Datum::Null);
    }

    /// Keeps only the first `rows` rows.
    pub(crate) fn truncate(&mut self, rows: usize) {
        self.len = self.len.min(rows);
        self.values.truncate(self.len * self.width);
    }

    /// Removes the rows that `keep` rejects, in place. It calls `keep` for each row in order, and
    /// stops at the first error, which leaves the rows that were accepted before.
    pub fn retain(&mut self, mut keep: impl FnMut(&[Datum]) -> SqlResult<bool>) -> SqlResult<()> {
        let (width, mut kept) = (self.width, 0);
        for row in 0..self.len {
            let (before, rest) = self.values.split_at_mut(row * width);
            match keep(&rest[..width]) {
                Ok(true) => {}
                Ok(false) => continue,
                Err(error) => {
                    self.truncate(kept);
                    return Err(error);
                }
            }
            if kept < row {
                before[kept * width..][..width].swap_with_slice(&mut rest[..width]);
            }
            kept += 1;
        }
        self.truncate(kept);
        Ok(())
    }
}

impl Extend<Row> for Batch {
    fn extend<I: IntoIterator<Item = Row>>(&mut self, rows: I) {
        let mut rows = rows.into_iter();
        let Some(first) = rows.next() else { return };
        self.push(first);
        self.reserve(rows.size_hint().0, self.width);
        rows.for_each(|row| self.push(row));
    }
}

impl FromIterator<Row> for Batch {
    fn from_iter<I: IntoIterator<Item = Row>>(rows: I) -> Batch {
        let mut batch = Batch::new();
        batch.extend(rows);
        batch
    }
}

impl<'a> IntoIterator for &'a Batch {
    type Item = &'a [Datum];
    type IntoIter = RowSlices<'a>;

    fn into_iter(self) -> RowSlices<'a> {
        self.iter()
    }
}

impl IntoIterator for Batch {
    type Item = Row;
    type IntoIter = BatchReader;

    fn into_iter(self) -> BatchReader {
        let Batch { values, width, len, .. } = self;
        let is_one_row = len == 1 && values.capacity() == width;
        BatchReader { values: values.into_iter(), width, len, lent: 0, is_one_row }
    }
}

/// An iterator that borrows the rows of a [`Batch`].
#[derive(Clone)]
pub struct RowSlices<'a> {
    values: &'a [Datum],
    width: usize,
    len: usize,
}

impl<'a> Iterator for RowSlices<'a> {
    type Item = &'a [Datum];

    #[inline]
    fn next(&mut self) -> Option<&'a [Datum]> {
        self.len = self.len.checked_sub(1)?;
        let (row, rest) = self.values.split_at(self.width);
        self.values = rest;
        Some(row)
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        (self.len, Some(self.len))
    }
}

impl ExactSizeIterator for RowSlices<'_> {}

/// A [`Batch`] with a read position. As an iterator, it moves each row into a new vector. Its other
/// methods read rows without allocating for each.
#[derive(Default)]
pub struct BatchReader {
    values: std::vec::IntoIter<Datum>,
    width: usize,
    /// The number of unread rows.
    len: usize,
    /// The number of the first `values` that belong to the row that was last read in place.
    lent: usize,
    /// Whether the buffer holds one row and has no spare room, so that it can become that row.
    is_one_row: bool,
}

impl BatchReader {
    pub(crate) fn is_exhausted(&self) -> bool {
        self.len == 0
    }

    /// The rows that have not been read yet.
    pub fn unread(&self) -> RowSlices<'_> {
        RowSlices { values: &self.values.as_slice()[self.lent..], width: self.width, len: self.len }
    }

    #[inline]
    fn drop_lent(&mut self) {
        if let Some(last) = std::mem::take(&mut self.lent).checked_sub(1) {
            self.values.nth(last);
        }
    }

    /// Reads the next row in place.
    #[inline]
    pub fn next_slice(&mut self) -> Option<&mut [Datum]> {
        self.len = self.len.checked_sub(1)?;
        self.drop_lent();
        self.lent = self.width;
        Some(&mut self.values.as_mut_slice()[..self.width])
    }

    /// Moves the values of the next row to the end of `row`. Returns `false` if no row is left.
    #[inline]
    pub(crate) fn append_next(&mut self, row: &mut Row) -> bool {
        if self.len == 0 {
            return false;
        }
        self.len -= 1;
        self.drop_lent();
        row.extend(self.values.by_ref().take(self.width));
        true
    }

    /// Moves unread rows to `output` until it has `limit` rows. If all of them fit into an empty
    /// `output`, the buffer is passed on.
    pub(crate) fn move_into(&mut self, output: &mut Batch, limit: usize) {
        let count = self.len.min(limit.saturating_sub(output.len));
        if count == 0 {
            return;
        }
        self.drop_lent();
        if output.is_empty() && count == self.len {
            let BatchReader { values, width, len, .. } = std::mem::take(self);
            *output = Batch { values: values.collect(), width, len, ..Batch::new() };
            return;
        }
        output.reserve(count, self.width);
        for _ in 0..count {
            let start = output.values.len();
            self.append_next(&mut output.values);
            output.end_row(start);
        }
    }

    /// Reads up to `limit` rows as a batch. Returns `None` if no row is left.
    pub fn next_batch(&mut self, limit: usize) -> Option<Batch> {
        let mut batch = Batch::new();
        self.move_into(&mut batch, limit);
        (!batch.is_empty()).then_some(batch)
    }
}

impl Iterator for BatchReader {
    type Item = Row;

    fn next(&mut self) -> Option<Row> {
        if self.len == 0 {
            return None;
        }
        if self.is_one_row {
            return Some(std::mem::take(self).values.collect());
        }
        let mut row = Row::with_capacity(self.width);
        self.append_next(&mut row);
        Some(row)
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        (self.len, Some(self.len))
    }
}

impl ExactSizeIterator for BatchReader {}
