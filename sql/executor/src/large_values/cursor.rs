//! A scan that loads the large values of its rows, a bounded amount at a time.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use encoding::RowView;
use encoding::references::has_references;
use protocol::pushdown::Pushdown;
use protocol::storage::{
    Direction, Filtered, ReadError, RowFilter, ScanCursor, StoredRow, Visited, Visitor,
};
use types::SqlResult;

use super::{LargeValues, Wanted};
use crate::environment::{Environment, ReadRequest};
use crate::operators::parallel_scan::{RowReader, boxed};
use crate::operators::pushed::PushedFilter;
use crate::operators::scan::column_of;

/// The tests that a scan operator applies to its rows.
#[derive(Clone)]
pub(crate) struct ScanTests {
    /// The rows that this would discard are not loaded.
    pub reader: RowReader,
    /// The filter in storage, which keeps the rows that it cannot test before they are loaded.
    pub filter: Option<Arc<PushedFilter>>,
    /// The request, if it has a limit. Rows that fail the filter only here have counted against it.
    pub limited: Option<(Arc<dyn Environment>, ReadRequest)>,
}

struct LoadingCursor {
    inner: Box<dyn ScanCursor>,
    values: LargeValues,
    wanted: Wanted,
    tests: Option<ScanTests>,
    /// The rows that `inner` has returned and this cursor has not, from the first one that must be
    /// loaded. `failure` follows them.
    waiting: VecDeque<StoredRow>,
    failure: Option<ReadError>,
    has_more: bool,
    /// The last key that has left `waiting`, once a row of a limited scan has failed the filter.
    last_key: Option<Bytes>,
}

impl LargeValues {
    /// Wraps a scan of a table's rows.
    pub fn cursor(self, rows: Box<dyn ScanCursor>, wanted: Wanted) -> Box<dyn ScanCursor> {
        Box::new(LoadingCursor::new(rows, self, wanted, None))
    }

    pub(crate) fn tested_cursor(
        self,
        rows: Box<dyn ScanCursor>,
        wanted: Wanted,
        tests: ScanTests,
    ) -> Box<dyn ScanCursor> {
        Box::new(LoadingCursor::new(rows, self, wanted, Some(tests)))
    }
}

/// Whether a hash join or a top-N sort above the scan would discard a row that is not loaded yet.
fn is_discarded(reader: &RowReader, row: &StoredRow) -> SqlResult<bool> {
    let (view, RowReader { columns, codec, .. }) = (RowView::new(&row.value)?, reader);
    for filter in &*reader.key_filters {
        if !filter.passes(columns, codec, &view)? {
            return Ok(true);
        }
    }
    let Some(bound) = &reader.top_bound else { return Ok(false) };
    let Some(keys) = bound.keys() else { return Ok(false) };
    let is_late =
        bound.rejects(&keys, |column| column_of(columns[column], codec, &view, &row.key))?;
    bound.count_discarded(is_late.into());
    Ok(is_late)
}

impl LoadingCursor {
    fn new(
        inner: Box<dyn ScanCursor>,
        values: LargeValues,
        wanted: Wanted,
        tests: Option<ScanTests>,
    ) -> LoadingCursor {
        let (waiting, failure, last_key) = Default::default();
        LoadingCursor { inner, values, wanted, tests, waiting, failure, has_more: true, last_key }
    }

    /// Records how a read of `inner` ended.
    fn note(&mut self, more: Result<bool, ReadError>) {
        self.has_more = more.as_ref().is_ok_and(|more| *more);
        self.failure = more.err();
    }

    /// Drops the waiting rows that sort too late among the others for a top-N sort above the scan.
    fn keep_top_rows(&mut self) {
        if let Some(ScanTests { reader, filter, limited: None }) = &self.tests
            && let Some(bound) = &reader.top_bound
            && reader.key_filters.is_empty()
            && !self.waiting.is_empty()
        {
            let rows = &*self.waiting.make_contiguous();
            let passes = |at: usize| {
                let StoredRow { key, value } = &rows[at];
                has_references(value)
                    && filter.as_ref().is_none_or(|one| one.holds(key, value).unwrap_or(false))
            };
            let mut is_kept =
                bound.select_unloaded(rows, (&reader.columns, &reader.codec), passes).into_iter();
            self.waiting.retain(|_| is_kept.next() == Some(true));
        }
    }

    /// Loads the first waiting rows, and passes up to `limit` of them to `emit`. Returns whether the
    /// scan may have more rows.
    fn drain(
        &mut self,
        limit: usize,
        mut emit: impl FnMut(StoredRow) -> Result<(), ReadError>,
    ) -> Result<bool, ReadError> {
        if self.waiting.is_empty() {
            return self.failure.take().map_or_else(|| self.has_rest(), Err);
        }
        if let Some(ScanTests { reader, limited: None, .. }) = &self.tests
            && (reader.top_bound.is_some() || !reader.key_filters.is_empty())
        {
            let is_kept = |row: &StoredRow| !is_discarded(reader, row).unwrap_or(false);
            self.waiting.retain(|row| !has_references(&row.value) || is_kept(row));
        }
        let rows = self.waiting.make_contiguous();
        let count = limit.min(rows.len());
        let failed = |error| ReadError::Filter(boxed(error));
        let (count, mut records) =
            self.values.read_first(&rows[..count], &self.wanted).map_err(failed)?;
        let filter = self.tests.as_ref().and_then(|tests| tests.filter.as_ref());
        let is_limited = self.tests.as_ref().is_some_and(|tests| tests.limited.is_some());
        for mut row in self.waiting.drain(..count) {
            let is_untested = self.wanted.affects(&row.value);
            // One row at a time, so that it is still in the CPU's cache when it is decoded.
            self.values.fill(&mut row, &self.wanted, &mut records).map_err(failed)?;
            let verdict = filter.filter(|_| is_untested).map(|one| one.apply(&row.key, &row.value));
            let fails = verdict.transpose().map_err(ReadError::Filter)? == Some(Filtered::Drop);
            if is_limited && fails || self.last_key.is_some() {
                self.last_key = Some(row.key.clone());
            }
            if !fails {
                emit(row)?;
            }
        }
        Ok(!self.waiting.is_empty() || self.failure.is_some() || self.has_rest()?)
    }

    /// Whether `inner` may have more rows. If it has ended early for its limit, it is replaced by a
    /// scan of the remaining range without a limit.
    fn has_rest(&mut self) -> Result<bool, ReadError> {
        if !self.has_more
            && let Some(last) = self.last_key.take()
            && let Some((env, mut request)) = self.tests.as_mut().and_then(|one| one.limited.take())
        {
            match request.direction {
                Direction::Ascending => request.start = [&last[..], &[0]].concat().into(),
                Direction::Descending => request.end = last,
            }
            let rest = env.scan_stored(ReadRequest { limit: None, ..request }, false);
            self.inner = rest.map_err(|error| ReadError::Filter(boxed(error)))?;
            self.has_more = true;
        }
        Ok(self.has_more)
    }

    fn reads_inner(&self) -> bool {
        self.waiting.is_empty() && self.failure.is_none()
    }
}

impl ScanCursor for LoadingCursor {
    fn next_batch(&mut self, rows: &mut Vec<StoredRow>, limit: usize) -> Result<bool, ReadError> {
        if self.reads_inner() {
            let known = rows.len();
            let more = self.inner.next_batch(rows, limit);
            self.note(more);
            let waits =
                |row: &StoredRow| self.last_key.is_some() || self.wanted.affects(&row.value);
            if let Some(first) = rows[known..].iter().position(waits) {
                self.waiting.extend(rows.drain(known + first..));
                self.keep_top_rows();
            }
        }
        self.drain(limit, |row| {
            rows.push(row);
            Ok(())
        })
    }

    fn visit(&mut self, limit: usize, visitor: Visitor<'_>) -> Result<Visited, ReadError> {
        let mut looked_at = 0;
        if self.reads_inner() {
            let (waiting, wanted) = (&mut self.waiting, &self.wanted);
            let mut all_wait = self.last_key.is_some();
            let visited = self.inner.visit(limit, &mut |key, value| {
                all_wait = all_wait || wanted.affects(value);
                if !all_wait {
                    return visitor(key, value);
                }
                let (key, value) = (Bytes::copy_from_slice(key), Bytes::copy_from_slice(value));
                waiting.push_back(StoredRow { key, value });
                Ok(())
            });
            looked_at = visited.as_ref().map_or(0, |visited| visited.looked_at);
            self.note(visited.map(|visited| visited.more));
            self.keep_top_rows();
        }
        let more =
            self.drain(limit, |row| visitor(&row.key, &row.value).map_err(ReadError::Filter))?;
        Ok(Visited { more, looked_at })
    }

    fn push_down(&mut self, pushdown: Pushdown) -> bool {
        self.inner.push_down(pushdown)
    }

    fn split(self: Box<Self>, parts: usize) -> Result<Vec<Box<dyn ScanCursor>>, ReadError> {
        if !self.has_more {
            return Ok(vec![self]);
        }
        let LoadingCursor { inner, values, wanted, tests, mut waiting, mut last_key, .. } = *self;
        let wrap = |inner| -> Box<dyn ScanCursor> {
            let (waiting, last_key) = (std::mem::take(&mut waiting), last_key.take());
            let part = LoadingCursor::new(inner, values.clone(), wanted.clone(), tests.clone());
            Box::new(LoadingCursor { waiting, last_key, ..part })
        };
        let parts = inner.split(parts)?;
        assert!(!parts.is_empty(), "the first part takes the waiting rows");
        Ok(parts.into_iter().map(wrap).collect())
    }
}
