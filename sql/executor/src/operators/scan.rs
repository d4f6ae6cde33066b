//! Reading stored tables.
//!
//! There are five access paths:
//! - a range of rows, with the filter pushed down into storage;
//! - point lookups, with one `multi_get` per batch;
//! - a range of a secondary index, with one `multi_get` per batch of entries unless the scan is
//!   index-only;
//! - the candidate rows of a bitmap ([`super::bitmap`]);
//! - the rows that are nearest to a vector ([`super::vector_search`]).

mod decode;
mod fetch;
mod remote;

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use planner::plan::{Scan, ScanColumn};
use planner::walk::has_correlated_subplan;
use protocol::storage::{RowFilter, ScanCursor};
use protocol::threshold::Threshold;
use types::SqlResult;

use self::decode::{Backlog, Loading};
pub(crate) use self::decode::{Decoder, column_of, decode_columns, decode_into, stored_row};
pub(crate) use self::fetch::{
    BytePool, fetch_rows, read_entries, read_points, remote_columns, row_keys,
};
use self::fetch::{push_rows, read_rows};
use self::remote::RemoteScan;
use crate::batch::Batch;
use crate::context::{Context, internal, read_error};
use crate::environment::ReadRequest;
use crate::large_values::{ScanTests, Wanted};
use crate::memory::Reservation;
use crate::modify::prefetch::RANGES;
use crate::node::BATCH_ROWS;
use crate::operators::bitmap::bitmap_ranges;
use crate::operators::key_filter::KeyFilter;
use crate::operators::parallel_scan::{ParallelScan, PartBatch, RowReader, boxed};
use crate::operators::partial_aggregate::{PartialGroup, PartialProgram};
use crate::operators::pushdown::Reduction;
use crate::operators::pushed::{PushedFilter, PushedProgram};
use crate::operators::top_bound::TopBound;
use crate::operators::vector_search::Search;
use crate::ranges::{KeyRange, scan_ranges};
use crate::rows::RowCodec;

const FIRST_BATCH_ROWS: Threshold = Threshold::new(64, 1..=4);
/// Rows that are fetched by key come in batches of about this size, judging by the previous batch.
const FETCHED_BYTES: usize = 8 << 20;
/// The batches of a bitmap scan of local rows stop growing at this size, so that the
/// rows are still in the CPU's cache when they are used.
const CACHED_BYTES: usize = 32 << 10;
/// The most rows that are skipped between two checks for interrupts.
const SKIPPED_ROWS_MAX: Threshold = Threshold::new(4096, 1..=4);
/// A scan becomes parallel after it has examined this many rows.
const PARALLEL_FROM_ROWS: Threshold = Threshold::new(4096, 1..=16);
/// A parallel scan passes its partially aggregated groups to the aggregate operator once this many
/// have accumulated.
const GROUPS_MAX: Threshold = Threshold::new(1024, 1..=8);

#[derive(Default)]
pub struct ScanState {
    /// The memory of the row keys that index entries point to.
    row_keys: BytePool,
    prepared: Option<Prepared>,
    ranges: VecDeque<KeyRange>,
    /// The number of the next `ranges` whose first pages have been loaded.
    loaded_ranges: usize,
    started: bool,
    cursor: Option<Box<dyn ScanCursor>>,
    /// The rows that come before any further ones.
    backlog: Option<Backlog>,
    /// Replaces `cursor` once the scan has become parallel.
    parallel: Option<ParallelScan>,
    /// The number of rows examined since the cursor was opened, which decides when the scan becomes
    /// parallel. `None` once the scan will no longer try to become parallel.
    looked_at: Option<usize>,
    batch_rows: usize,
    expected_rows: Option<usize>,
    /// The number of rows that have passed the filter, including skipped ones.
    yielded: u64,
    /// The number of the first rows that are not returned.
    offset: u64,
    key_filters: Vec<KeyFilter>,
    partial: Option<Arc<PartialProgram>>,
    top_bound: Option<Arc<TopBound>>,
    reduction: Option<Box<Reduction>>,
    /// Set if rows are on other nodes.
    remote: Option<Box<RemoteScan>>,
    groups: Vec<PartialGroup>,
    /// The number of input rows that were aggregated into `groups`.
    grouped: usize,
    /// The memory reservation for the row keys that a bitmap scan has collected.
    held: Option<Reservation>,
    /// Whether the rows of those keys are known to pass the filter.
    points_pass_filter: bool,
    /// The state of the nearest-neighbour search, if the scan uses an approximate vector index.
    search: Option<Box<Search>>,
    /// The number of examined rows that have not yet been added to the table's cumulative
    /// statistics.
    unreported_rows: u64,
    /// The number of rows examined since the current sequential scan of the whole table began.
    scanned_rows: u64,
}

struct Prepared {
    reader: RowReader,
    pushed: Option<Arc<PushedProgram>>,
}

impl ScanState {
    pub fn rescan(&mut self) {
        self.ranges.clear();
        self.loaded_ranges = 0;
        self.started = false;
        self.cursor = None;
        self.backlog = None;
        self.parallel = None;
        self.yielded = 0;
        self.offset = 0;
        self.key_filters.clear();
        self.partial = None;
        self.top_bound = None;
        self.reduction = None;
        self.remote = None;
        self.groups.clear();
        self.held = None;
        self.search = None;
    }

    pub fn expect_rows(&mut self, rows: usize) {
        self.expected_rows = Some(rows);
    }

    /// Makes the scan omit its first `rows` rows, which it then need not fetch or decode. Returns
    /// `false` if it is too late for that.
    pub fn set_offset(&mut self, rows: u64) -> bool {
        if !self.started {
            self.offset = rows;
        }
        !self.started
    }

    /// The number of rows that the scan has omitted for its offset.
    pub fn skipped_rows(&self) -> u64 {
        self.yielded.min(self.offset)
    }

    /// Sets the partial aggregation that the helper threads apply to the rows that they read, if
    /// this scan becomes parallel.
    pub fn set_partial_program(&mut self, program: &Arc<PartialProgram>) {
        if !self.started {
            self.partial = Some(Arc::clone(program));
        }
    }

    /// Gives the scan the bound of a top-N sort (ORDER BY with LIMIT) above it. The scan can then
    /// discard rows that sort too late to be in the result.
    pub fn set_top_bound(&mut self, bound: &Arc<TopBound>) {
        if !self.started {
            self.top_bound = Some(Arc::clone(bound));
        }
    }

    /// Lets the nodes that hold the rows do a part of the work of the operators above this scan.
    pub(crate) fn set_reduction(&mut self, reduction: Reduction) {
        if !self.started {
            self.reduction = Some(Box::new(reduction));
        }
    }

    /// Returns and clears the partially aggregated groups produced since the last call, and the
    /// number of input rows that they summarize.
    pub fn partial_groups(&mut self) -> (Vec<PartialGroup>, usize) {
        (std::mem::take(&mut self.groups), std::mem::take(&mut self.grouped))
    }

    /// Adds the Bloom filter of a hash join above this scan. The filter is only an optimization:
    /// rows that fail it may still be returned. Returns `false` if it is too late.
    pub fn add_key_filter(&mut self, filter: KeyFilter) -> bool {
        if !self.started {
            self.key_filters.push(filter);
        }
        !self.started
    }

    fn start(&mut self, scan: &Scan, context: &Context) -> SqlResult<()> {
        self.started = true;
        let expected = self.expected_rows.take().unwrap_or(usize::MAX);
        let offset = usize::try_from(self.offset).unwrap_or(usize::MAX);
        self.batch_rows = expected.saturating_sub(offset).clamp(1, FIRST_BATCH_ROWS.get());
        if self.prepared.is_none() {
            let codec = context.codec(&scan.relation)?;
            let pushed =
                if reads_rows(scan, &codec)? { PushedProgram::new(scan, &codec) } else { None };
            let reader = RowReader {
                codec,
                columns: scan.columns.as_slice().into(),
                key_filters: Arc::default(),
                partial: None,
                top_bound: None,
            };
            self.prepared = Some(Prepared { reader, pushed: pushed.map(Arc::new) });
        }
        if let Some(prepared) = &mut self.prepared {
            prepared.reader.key_filters = match std::mem::take(&mut self.key_filters) {
                // Converting an empty vector would allocate at each rescan.
                filters if filters.is_empty() => Arc::default(),
                filters => filters.into(),
            };
            prepared.reader.partial = self.partial.take().filter(|_| scan.limit.is_none());
            // Use the top-N sort's bound to discard rows only if the scan has no filter, or if
            // storage evaluates the filter. A filter that the executor evaluates may be volatile,
            // so it must see every row.
            let is_filtered_first = scan.filter.is_none() || prepared.pushed.is_some();
            prepared.reader.top_bound = self.top_bound.clone().filter(|_| is_filtered_first);
            if let Some(bitmap) = &scan.bitmap {
                let found = bitmap_ranges(scan, bitmap, &prepared.reader.codec, context)?;
                self.ranges = found.ranges.into();
                (self.held, self.points_pass_filter) = (Some(found.memory), found.pass_filter);
            } else if let Some(nearest) = &scan.nearest {
                let codec = &prepared.reader.codec;
                self.search = Some(Search::begin(scan, nearest, codec, expected, context)?.into());
            } else {
                self.ranges =
                    scan_ranges(scan, &prepared.reader.codec, &[], &context.scope())?.into();
            }
        }
        let has_range = self.ranges.iter().any(|range| matches!(range, KeyRange::Range { .. }));
        if expected == usize::MAX && scan.limit.is_none() && context.env().reads_remotely() {
            // Each batch may take a round trip.
            self.batch_rows = BATCH_ROWS.get();
        }
        if has_range && context.env().reads_remotely() {
            let limit = scan.limit.and_then(|limit| usize::try_from(limit).ok());
            let reduction = self.reduction.take().map(|reduction| *reduction);
            let expected = expected.min(limit.unwrap_or(usize::MAX));
            self.remote = Some(Box::new(RemoteScan::new(reduction, expected)));
        }
        Ok(())
    }

    /// Returns the next batch of rows. An empty batch tells the caller to fetch partially
    /// aggregated groups from [`ScanState::partial_groups`] instead.
    pub fn next(&mut self, scan: &Scan, context: &Context) -> SqlResult<Option<Batch>> {
        let begins = !self.started;
        if begins {
            self.start(scan, context)?;
        }
        let batch = self.next_inner(scan, context);
        if let (Ok(None), Some(prepared)) = (&batch, &mut self.prepared) {
            // The scan has ended. Drop the state of the partial aggregation, to free the hash
            // tables of its joins.
            prepared.reader.partial = None;
        }
        let unseen = self.remote.as_mut().map_or(0, |remote| remote.take_unseen(context));
        let rows = std::mem::take(&mut self.unreported_rows) + unseen;
        if (begins || rows > 0)
            && let Some(prepared) = &self.prepared
        {
            let index = index_of(scan, &prepared.reader.codec);
            context.env().note_read(scan, index, u64::from(begins), rows);
            if index.is_none() {
                self.scanned_rows = rows + if begins { 0 } else { self.scanned_rows };
                context.env().note_scanned(&scan.relation, self.scanned_rows);
            }
        }
        batch
    }

    fn next_inner(&mut self, scan: &Scan, context: &Context) -> SqlResult<Option<Batch>> {
        let Some(prepared) = &self.prepared else {
            return Err(internal("a scan was not prepared"));
        };
        let reader = prepared.reader.clone();
        let pushed = prepared.pushed.clone();
        let from_rows = reads_rows(scan, &reader.codec)?;
        loop {
            if scan.limit.is_some_and(|limit| self.yielded >= limit) {
                return Ok(None);
            }
            context.check_interrupts()?;
            let mut batch = Batch::new();
            if let Some(backlog) = self.backlog.take() {
                let decoder = Decoder::new(scan, &reader.codec, scan.filter.as_ref(), context);
                decoder.with_loading(self.loading()).push_backlog(backlog, &mut batch, drop)?;
            } else if let Some(search) = &mut self.search {
                let next = search.next(scan, &reader.codec, context)?;
                self.unreported_rows += search.take_scored();
                let Some(rows) = next else { return Ok(None) };
                batch = rows;
            } else if let Some(remote) = &mut self.remote
                && let Some(part) = remote.pending.pop_front()
            {
                match part? {
                    PartBatch::Rows(rows) => batch = rows,
                    PartBatch::Groups(groups, _) => {
                        self.groups.extend(groups);
                        if !matches!(remote.pending.front(), Some(Ok(_))) {
                            return Ok(Some(batch));
                        }
                    }
                }
            } else if let Some(parallel) = &mut self.parallel {
                let next = parallel.next(context)?;
                self.unreported_rows += parallel.take_looked_at();
                match next {
                    Some(PartBatch::Rows(rows)) => batch = rows,
                    Some(PartBatch::Groups(groups, rows)) => {
                        self.groups.extend(groups);
                        self.grouped += rows;
                        if self.groups.len() >= GROUPS_MAX.get() {
                            return Ok(Some(batch));
                        }
                    }
                    None => self.parallel = None,
                }
            } else if self.cursor.is_some() {
                self.read_more(scan, &reader, pushed.is_some(), from_rows, context, &mut batch)?;
            } else {
                match self.ranges.front() {
                    None => return Ok(None),
                    Some(KeyRange::Point(_)) => {
                        let (keys, codec) = (self.take_points(), &reader.codec);
                        let filter = scan.filter.as_ref().filter(|_| !self.points_pass_filter);
                        let (count, loading) = (keys.len(), self.loading());
                        let bytes = read_points(
                            (scan, filter),
                            codec,
                            from_rows,
                            keys,
                            loading,
                            context,
                            &mut batch,
                        )?;
                        self.note_fetched(count, bytes);
                        if scan.bitmap.is_some()
                            && bytes >= CACHED_BYTES
                            && !context.env().reads_remotely()
                        {
                            self.batch_rows =
                                self.batch_rows.min(count.max(FIRST_BATCH_ROWS.get()));
                        }
                        let waiting = self.backlog.as_ref().map_or(0, |backlog| backlog.rows.len());
                        self.unreported_rows += (batch.len() + waiting) as u64;
                    }
                    Some(KeyRange::Range { .. }) => {
                        self.open(scan, pushed.as_ref(), from_rows, context)?;
                        continue;
                    }
                }
            }
            self.apply_limit_and_offset(scan, &mut batch)?;
            if !batch.is_empty() {
                return Ok(Some(batch));
            }
        }
    }

    fn apply_limit_and_offset(&mut self, scan: &Scan, batch: &mut Batch) -> SqlResult<()> {
        if let Some(limit) = scan.limit {
            let remaining = limit.saturating_sub(self.yielded);
            batch.truncate(usize::try_from(remaining).unwrap_or(usize::MAX));
        }
        if self.yielded >= self.offset {
            self.yielded += batch.len() as u64;
            return Ok(());
        }
        batch.retain(|_| {
            self.yielded += 1;
            Ok(self.yielded > self.offset)
        })
    }

    /// Passes over rows before the offset. Every row or entry of `cursor` must pass the filter.
    fn skip(&mut self, mut cursor: Box<dyn ScanCursor>) -> SqlResult<()> {
        let wanted = (self.offset - self.yielded).min(SKIPPED_ROWS_MAX.get() as u64);
        let visited = cursor.visit(wanted as usize, &mut |_, _| {
            self.yielded += 1;
            Ok(())
        });
        let visited = visited.map_err(read_error)?;
        self.unreported_rows += visited.looked_at as u64;
        self.cursor = visited.more.then_some(cursor);
        Ok(())
    }

    /// Reads up to `wanted` entries of a secondary index, and their rows unless the scan is
    /// index-only. The entries may be of several ranges, so that their rows are fetched together.
    fn read_index(
        &mut self,
        (scan, codec): (&Scan, &RowCodec),
        mut cursor: Box<dyn ScanCursor>,
        wanted: usize,
        context: &Context,
        batch: &mut Batch,
    ) -> SqlResult<()> {
        let mut decoder =
            scan.index_only.then(|| Decoder::new(scan, codec, scan.filter.as_ref(), context));
        let joins_ranges = !scan.index_only && scan.limit.is_none() && self.remote.is_none();
        let (mut keys, mut entries) = (Vec::new(), 0);
        loop {
            let (pool, room) = (&mut self.row_keys, wanted - keys.len());
            let mut add = |key: &[u8], value: &[u8]| -> SqlResult<()> {
                entries += 1;
                match &mut decoder {
                    Some(decoder) => {
                        if entries == 1 {
                            batch.reserve(wanted, scan.columns.len());
                        }
                        decoder.push_entry(key, value, batch)?;
                    }
                    None => {
                        keys.reserve_exact(wanted.saturating_sub(keys.len()));
                        keys.push(pool.row_key(codec, value)?);
                    }
                }
                Ok(())
            };
            let visited = cursor.visit(room, &mut |key, value| add(key, value).map_err(boxed));
            if visited.map_err(read_error)?.more {
                self.cursor = Some(cursor);
                break;
            }
            let has_range = matches!(self.ranges.front(), Some(KeyRange::Range { .. }));
            if !joins_ranges || !has_range || keys.len() >= wanted {
                break;
            }
            context.check_interrupts()?;
            self.open(scan, None, false, context)?;
            cursor = self.cursor.take().ok_or_else(|| internal("a range was not opened"))?;
        }
        self.unreported_rows += entries;
        if !keys.is_empty() {
            let bytes = read_rows(scan, codec, &keys, self.loading(), context, batch)?;
            self.note_fetched(keys.len(), bytes);
        }
        Ok(())
    }

    /// Reads a batch from the open cursor.
    fn read_more(
        &mut self,
        scan: &Scan,
        reader: &RowReader,
        is_filtered: bool,
        from_rows: bool,
        context: &Context,
        batch: &mut Batch,
    ) -> SqlResult<()> {
        let Some(mut cursor) = self.cursor.take() else {
            return Ok(());
        };
        if let (Some(remote), Some(prepared)) = (&mut self.remote, &self.prepared)
            && remote.is_reduced
        {
            let (more, rows) = remote.read(&mut *cursor, scan, (prepared, from_rows), context);
            self.unreported_rows += rows;
            self.cursor = more.then_some(cursor);
            return Ok(());
        }
        let filter = if is_filtered { None } else { scan.filter.as_ref() };
        if self.yielded < self.offset && filter.is_none() {
            return self.skip(cursor);
        }
        let wanted = self.batch_rows;
        self.batch_rows = (wanted * 2).min(BATCH_ROWS.get());
        if self.remote.is_some()
            && filter.is_some_and(has_correlated_subplan)
            && reader.key_filters.is_empty()
        {
            // The filter's subqueries can prefetch only for rows that are all at hand.
            let (codec, mut rows) = (&*reader.codec, Vec::new());
            let more = cursor.next_batch(&mut rows, wanted).map_err(read_error)?;
            let bytes = match from_rows {
                true => push_rows(scan, codec, &rows, context, batch)?,
                false => {
                    let loading = Loading { top_bound: None, ..self.loading() };
                    read_entries(scan, codec, &rows, loading, context, batch)?
                }
            };
            self.note_fetched(rows.len(), bytes);
            self.unreported_rows += rows.len() as u64;
            self.cursor = more.then_some(cursor);
            return Ok(());
        }
        if !from_rows {
            return self.read_index((scan, &reader.codec), cursor, wanted, context, batch);
        }
        let mut decoder = Decoder::new(scan, &reader.codec, filter, context);
        let visited = reader.visit(&mut *cursor, wanted, |key, _, view| {
            if batch.is_empty() {
                batch.reserve(wanted, reader.columns.len());
            }
            decoder.push_view(key, view, batch).map(drop)
        })?;
        self.unreported_rows += visited.looked_at as u64;
        if !visited.more {
            return Ok(());
        }
        self.looked_at = self.looked_at.map(|before| before + visited.looked_at);
        if filter.is_none() && self.looked_at.is_some_and(|rows| rows > PARALLEL_FROM_ROWS.get()) {
            self.looked_at = None;
            match ParallelScan::start(cursor, reader, context)? {
                Ok(parallel) => self.parallel = Some(parallel),
                Err(cursor) => self.cursor = Some(cursor),
            }
        } else {
            self.cursor = Some(cursor);
        }
        Ok(())
    }

    fn loading(&mut self) -> Loading<'_> {
        Loading { top_bound: self.top_bound.as_deref(), backlog: &mut self.backlog }
    }

    /// Makes the next batch smaller if the last one had wide rows.
    fn note_fetched(&mut self, rows: usize, bytes: usize) {
        if let Some(fitting) = (FETCHED_BYTES * rows).checked_div(bytes) {
            self.batch_rows = self.batch_rows.min(fitting.max(1));
        }
    }

    fn take_points(&mut self) -> Vec<Bytes> {
        let (mut keys, wanted) = (Vec::new(), self.batch_rows);
        self.batch_rows = (wanted * 2).min(BATCH_ROWS.get());
        while keys.len() < wanted {
            match self.ranges.pop_front() {
                Some(KeyRange::Point(key)) => keys.push(key),
                Some(range) => {
                    self.ranges.push_front(range);
                    break;
                }
                None => break,
            }
        }
        keys
    }

    fn open(
        &mut self,
        scan: &Scan,
        pushed: Option<&Arc<PushedProgram>>,
        from_rows: bool,
        context: &Context,
    ) -> SqlResult<()> {
        if let (Some(remote), Some(prepared)) = (&mut self.remote, &self.prepared) {
            remote.prefetch(&self.ranges, scan, prepared, context)?;
        } else if self.loaded_ranges == 0 && self.ranges.len() > 1 {
            context.env().load_pages(&mut || {
                // A scan that stops early has small batches.
                self.loaded_ranges = self.batch_rows.min(RANGES.get());
                let ranges = self.ranges.iter().take(self.loaded_ranges);
                ranges.map(|range| range.first_read(scan.direction)).collect()
            });
        }
        self.loaded_ranges = self.loaded_ranges.saturating_sub(1);
        let Some(KeyRange::Range { start, end }) = self.ranges.pop_front() else {
            return Ok(());
        };
        let pushed = pushed.map(|program| Arc::new(PushedFilter::new(program, context)));
        let filter = pushed.clone().map(|filter| filter as Arc<dyn RowFilter>);
        let complete = scan.filter.is_none() || filter.is_some();
        let limit = if complete && from_rows || scan.filter.is_none() {
            scan.limit.map(|limit| limit - self.yielded.min(limit))
        } else {
            None
        };
        let request = ReadRequest { start, end, direction: scan.direction, filter, limit };
        self.looked_at = request.limit.is_none().then_some(0);
        let cursor = self.cursor.insert(match &self.prepared {
            Some(prepared) if from_rows => {
                open_rows(scan, &prepared.reader, request, pushed, context)?
            }
            _ => context.scan(request)?,
        });
        if let (Some(remote), Some(prepared)) = (&mut self.remote, &self.prepared) {
            if from_rows || scan.index_only {
                remote.push_down(&mut **cursor, scan, (prepared, from_rows), context);
            } else if self.yielded >= self.offset {
                remote.ask_for_rows(&mut **cursor, scan, context);
            }
        }
        Ok(())
    }
}

/// Opens a scan of a table's rows that loads the large values of the scan's columns.
fn open_rows(
    scan: &Scan,
    reader: &RowReader,
    request: ReadRequest,
    filter: Option<Arc<PushedFilter>>,
    context: &Context,
) -> SqlResult<Box<dyn ScanCursor>> {
    let is_read = |column: &usize| scan.columns.contains(&ScanColumn::Attribute(*column));
    if !reader.codec.unbounded_columns().iter().any(is_read) {
        return context.scan(request);
    }
    let limited = (request.filter.is_some() && request.limit.is_some())
        .then(|| (Arc::clone(context.shared_env()), request.clone()));
    let tests = ScanTests { reader: reader.clone(), filter, limited };
    let wanted = Wanted::Only { columns: Arc::clone(&reader.columns), unread: scan.unread.clone() };
    let rows = context.scan(request)?;
    Ok(context.env().large_values(false).tested_cursor(rows, wanted, tests))
}

/// Returns the position of the index that the scan uses; `None` for a sequential scan.
pub(crate) fn index_of(scan: &Scan, codec: &RowCodec) -> Option<usize> {
    let of_bitmap = || scan.bitmap.as_ref().and_then(|bitmap| bitmap.source.first_index());
    let of_rows = || codec.indexes().iter().position(|index| index.primary);
    scan.index.or_else(of_bitmap).or_else(|| if scan.ranges.is_empty() { None } else { of_rows() })
}

/// Whether the scan reads the table's rows directly, rather than through a secondary index.
pub(crate) fn reads_rows(scan: &Scan, codec: &RowCodec) -> SqlResult<bool> {
    scan.index.map_or(Ok(true), |position| Ok(codec.index(position)?.primary))
}
