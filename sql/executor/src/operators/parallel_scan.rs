//! A long scan read by several threads.
//!
//! The scan is split into parts (`ScanCursor::split`). Helper threads claim one part at a time,
//! read and decode it, and queue its batches. The statement's thread returns the batches in the
//! order of the parts, so the output equals that of a serial scan. If no helper has claimed the
//! part that it needs next, the statement's thread reads that part itself. Helpers pause when the
//! queued batches reach [`AHEAD_BYTES`].
//!
//! A scan can split after 4,096 rows. Helpers join in after 16,384 more, because waking them costs
//! more than a shorter scan saves. A transaction that has written in the range scans it serially.
//! Helpers can also do the following, so that fewer rows are decoded and passed on:
//!
//! | work | condition |
//! | --- | --- |
//! | aggregate their batches | the result does not depend on the order of rows; no DISTINCT |
//! | run the filters, projections and hash probes below that aggregation | no expression can fail, no hash table has spilled, and no join is right, full or `NOT IN` |
//! | drop rows that sort too late for a LIMIT | the sort keys are plain columns of a table scan |
//! | filter, join and aggregate without decoding | the columns are integers, dates or timestamps; a group key may also be text, `uuid` or `boolean`, and an argument `numeric` with `+`, `-` and `*` |
//!
//! `EXPLAIN ANALYZE` counts the time of such probes towards the scan or the aggregation, and
//! dropped rows as output of the scan.

use std::collections::VecDeque;
use std::error::Error;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use encoding::RowView;
use planner::plan::ScanColumn;
use protocol::storage::{ScanCursor, Visited};
use protocol::threshold::Threshold;
use types::{Datum, SqlError, SqlResult};

use crate::batch::Batch;
use crate::context::{Context, internal, read_error};
use crate::environment::Environment;
use crate::memory::Reservation;
use crate::operators::integer_aggregate::IntegerGroups;
use crate::operators::key_filter::KeyFilter;
use crate::operators::partial_aggregate::{PartialGroup, PartialProgram};
use crate::operators::scan::{column_of, decode_columns};
use crate::operators::top_bound::TopBound;
use crate::rows::RowCodec;

/// A parallel scan is split into this many parts per thread, which is enough to balance the load
/// when parts differ in size.
const PARTS_PER_THREAD: usize = 16;
/// Helper threads start once the statement's thread has examined this many rows of the parts. For a
/// shorter scan, waking them and passing rows between threads costs more than it saves.
const HELPED_FROM_ROWS: Threshold = Threshold::new(16 << 10, 1..=16);
/// The maximum total size, in bytes, of the batches that the helper threads of a parallel scan read
/// ahead.
const AHEAD_BYTES: Threshold = Threshold::new(8 << 20, 16..=512);
/// A batch of a parallel scan is full once the size of its rows reaches this many bytes.
const BATCH_BYTES: Threshold = Threshold::new(256 << 10, 16..=512);
/// The maximum number of rows in one batch that a parallel scan reads.
const PART_ROWS: Threshold = Threshold::new(1024, 1..=16);
/// A batch ends once the scan has examined this many rows, so that a filter that rejects most rows
/// does not delay cancellation.
const LOOKED_AT_MAX: Threshold = Threshold::new(32 << 10, 1..=16);
/// A batch that is aggregated without decoding ends once its stored rows have this many bytes, so
/// that large rows do not delay cancellation.
const AGGREGATED_BYTES_MAX: Threshold = Threshold::new(8 << 20, 16..=512);
/// The maximum number of rows that are read before a batch's limits are checked again. Rows can be
/// large: a single one can reach the batch's byte limit.
const STEP_ROWS: usize = 128;
/// How often a statement checks for cancellation while it waits for a helper thread of a parallel
/// scan.
const INTERRUPT_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Decodes and filters the stored rows of a scan.
#[derive(Clone)]
pub struct RowReader {
    pub codec: Arc<RowCodec>,
    pub columns: Arc<[ScanColumn]>,
    /// Bloom filters of join keys, pushed down by hash joins above this scan. Rows that fail one
    /// are discarded.
    pub key_filters: Arc<[KeyFilter]>,
    /// The partial aggregation to apply to each batch.
    pub partial: Option<Arc<PartialProgram>>,
    /// The bound from a top-N sort (ORDER BY with LIMIT) above this scan. Rows that sort after the
    /// bound are discarded.
    pub top_bound: Option<Arc<TopBound>>,
}

/// A batch of results that one of the threads of a parallel scan has produced.
pub enum PartBatch {
    Rows(Batch),
    /// Partially aggregated groups, and the number of scanned rows that they summarize.
    Groups(Vec<PartialGroup>, usize),
}

/// The number of rows and bytes that one read from a scan cursor returned, and whether more rows
/// may follow.
#[derive(Default)]
struct Read {
    rows: usize,
    bytes: usize,
    /// Examined rows, including those rejected by filters.
    looked_at: usize,
    /// Whether the cursor may have more rows.
    more: bool,
}

impl RowReader {
    /// Reads up to `limit` rows, and calls `each` with the key, size and value of each row. Skips
    /// rows that fail a hash join's Bloom filter, and rows that sort too late for a top-N sort
    /// above the scan.
    pub fn visit(
        &self,
        cursor: &mut dyn ScanCursor,
        limit: usize,
        mut each: impl FnMut(&[u8], usize, &RowView<'_>) -> SqlResult<()>,
    ) -> SqlResult<Visited> {
        let bound = self.top_bound.as_deref().and_then(|bound| Some((bound, bound.keys()?)));
        let integer_bound = bound
            .as_ref()
            .and_then(|(bound, keys)| bound.integer_bound(keys, &self.columns, &self.codec));
        let mut discarded = 0;
        let mut visit = |key: &[u8], value: &[u8]| -> SqlResult<()> {
            let view = RowView::new(value)?;
            for filter in &*self.key_filters {
                if !filter.passes(&self.columns, &self.codec, &view)? {
                    return Ok(());
                }
            }
            if let Some(bound) = &integer_bound
                && bound.rejects(&view)?
            {
                discarded += 1;
                return Ok(());
            }
            let decode = |column: usize| column_of(self.columns[column], &self.codec, &view, key);
            if let Some((bound, keys)) = &bound
                && bound.rejects(keys, decode)?
            {
                discarded += 1;
                return Ok(());
            }
            each(key, value.len(), &view)
        };
        let visited = cursor.visit(limit, &mut |key, value| visit(key, value).map_err(boxed));
        if let Some((bound, _)) = bound {
            bound.count_discarded(discarded);
        }
        visited.map_err(read_error)
    }

    /// Calls `decode` for each row of a cursor's next batch.
    fn visit_batch(
        &self,
        cursor: &mut dyn ScanCursor,
        mut decode: impl FnMut(&[u8], &RowView<'_>) -> SqlResult<()>,
    ) -> SqlResult<Read> {
        let decoded_bytes = self.columns.len() * size_of::<Datum>();
        let mut read = Read { more: true, ..Read::default() };
        while read.more
            && read.rows < PART_ROWS.get()
            && read.bytes < BATCH_BYTES.get()
            && read.looked_at < LOOKED_AT_MAX.get()
        {
            let wanted = (PART_ROWS.get() - read.rows).min(STEP_ROWS);
            let visited = self.visit(cursor, wanted, |key, stored_bytes, view| {
                read.rows += 1;
                read.bytes += stored_bytes + decoded_bytes;
                decode(key, view)
            })?;
            read.looked_at += visited.looked_at;
            read.more = visited.more;
        }
        Ok(read)
    }

    /// Adds the stored rows of a cursor's next batch to `groups`. No row is kept, so the number of
    /// groups limits the batch instead of the number of rows.
    fn aggregate_stored(
        &self,
        cursor: &mut dyn ScanCursor,
        groups: &mut IntegerGroups<'_>,
    ) -> SqlResult<Read> {
        let (mut read, mut stored_bytes) = (Read { more: true, ..Read::default() }, 0);
        while read.more
            && groups.count() < PART_ROWS.get()
            && stored_bytes < AGGREGATED_BYTES_MAX.get()
            && read.looked_at < LOOKED_AT_MAX.get()
        {
            let visited =
                self.visit(cursor, PART_ROWS.get().min(STEP_ROWS), |_, bytes, view| {
                    read.rows += 1;
                    stored_bytes += bytes;
                    groups.add(view)
                })?;
            read.looked_at += visited.looked_at;
            read.more = visited.more;
        }
        read.bytes = groups.size_bytes();
        Ok(read)
    }

    /// Reads a cursor's next batch, and aggregates it if possible. The batch is `None` if no row
    /// passed the filters.
    fn read(&self, cursor: &mut dyn ScanCursor) -> SqlResult<(Option<PartBatch>, Read)> {
        let partial = self.partial.as_deref().filter(|partial| partial.is_enabled());
        if let Some(partial) = partial
            && let Some(mut groups) = partial.start_integer_batch()
        {
            let read = self.aggregate_stored(cursor, &mut groups)?;
            let groups = partial.finish_integer_batch(groups, read.rows, read.more);
            return Ok(((read.rows > 0).then_some(PartBatch::Groups(groups, read.rows)), read));
        }
        let mut rows = Batch::new();
        let read = self.visit_batch(cursor, |key, view| {
            if rows.is_empty() {
                rows.reserve(PART_ROWS.get(), self.columns.len());
            }
            rows.push_with(|values| decode_columns(&self.columns, &self.codec, view, key, values))
        })?;
        if read.rows == 0 {
            return Ok((None, read));
        }
        let groups = match partial {
            Some(partial) => partial.groups(rows.iter(), read.more)?,
            None => None,
        };
        let batch = match groups {
            Some(groups) => PartBatch::Groups(groups, read.rows),
            None => {
                // The batch may wait in a queue, whose limit counts only the rows in it.
                rows.shrink_to_fit();
                PartBatch::Rows(rows)
            }
        };
        Ok((Some(batch), read))
    }
}

pub(crate) fn boxed(error: SqlError) -> Box<dyn Error + Send + Sync> {
    Box::new(error)
}

/// The statement's handle to a parallel scan. Dropping it stops the helpers.
pub struct ParallelScan {
    shared: Arc<Shared>,
    /// The maximum number of helper threads.
    helpers: usize,
    /// The number of rows that the statement's thread has examined.
    own_rows: usize,
    /// The memory reservation for the batches that helper threads read ahead.
    _held: Reservation,
}

struct Shared {
    reader: RowReader,
    env: Arc<dyn Environment>,
    parts: Vec<Part>,
    /// The scan's key range is split into `parts`. This is the index of the part that the
    /// statement's thread is currently returning rows from.
    at: AtomicUsize,
    ahead_bytes: AtomicUsize,
    helpers: AtomicUsize,
    /// The number of rows that all threads have examined since the last call of
    /// [`ParallelScan::take_looked_at`].
    looked_at: AtomicU64,
    /// Whether every unfinished part of the scan has been claimed by a thread, so that more helpers
    /// would have no work.
    all_taken: AtomicBool,
    stopped: AtomicBool,
}

#[derive(Default)]
struct Part {
    state: Mutex<PartState>,
    changed: Condvar,
}

#[derive(Default)]
struct PartState {
    /// The cursor over this part of the scan. It is `None` while a thread has taken the cursor to
    /// read from it, and after the part has been read to its end.
    cursor: Option<Box<dyn ScanCursor>>,
    being_read: bool,
    batches: VecDeque<(SqlResult<PartBatch>, usize)>,
}

impl Part {
    fn lock(&self) -> MutexGuard<'_, PartState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl ParallelScan {
    /// Continues the scan of `cursor` in parallel. Gives the cursor back as `Err` if there are no
    /// helper threads, memory is short, or the scan cannot be split.
    pub fn start(
        cursor: Box<dyn ScanCursor>,
        reader: &RowReader,
        context: &Context,
    ) -> SqlResult<Result<ParallelScan, Box<dyn ScanCursor>>> {
        let helpers = context.env().helpers();
        let mut held = Reservation::new(context.memory());
        held.grow(AHEAD_BYTES.get());
        if helpers == 0 || held.should_spill() {
            return Ok(Err(cursor));
        }
        let mut cursors = cursor.split((helpers + 1) * PARTS_PER_THREAD).map_err(read_error)?;
        if cursors.len() == 1
            && let Some(cursor) = cursors.pop()
        {
            return Ok(Err(cursor));
        }
        let parts = cursors
            .into_iter()
            .map(|cursor| Part {
                state: Mutex::new(PartState { cursor: Some(cursor), ..PartState::default() }),
                changed: Condvar::new(),
            })
            .collect();
        let shared = Arc::new(Shared {
            reader: reader.clone(),
            env: Arc::clone(context.shared_env()),
            parts,
            at: AtomicUsize::new(0),
            ahead_bytes: AtomicUsize::new(0),
            helpers: AtomicUsize::new(0),
            looked_at: AtomicU64::new(0),
            all_taken: AtomicBool::new(false),
            stopped: AtomicBool::new(false),
        });
        Ok(Ok(ParallelScan { shared, helpers, own_rows: 0, _held: held }))
    }

    /// Starts helper threads if some parts of the scan are unclaimed and the read-ahead buffer is
    /// at most half full.
    fn start_helpers(&self) {
        let shared = &self.shared;
        if self.own_rows < HELPED_FROM_ROWS.get()
            || shared.all_taken.load(Ordering::Relaxed)
            || shared.ahead_bytes.load(Ordering::Relaxed) > AHEAD_BYTES.get() / 2
        {
            return;
        }
        while shared.helpers.load(Ordering::Relaxed) < self.helpers {
            shared.helpers.fetch_add(1, Ordering::Relaxed);
            let helping = Arc::clone(shared);
            let task = Box::new(limits::inherit(move || {
                helping.help();
                helping.helpers.fetch_sub(1, Ordering::Relaxed);
            }));
            if !shared.env.help(task) {
                shared.helpers.fetch_sub(1, Ordering::Relaxed);
                return;
            }
        }
    }

    /// Returns the number of rows that all threads have examined since the last call.
    pub fn take_looked_at(&self) -> u64 {
        self.shared.looked_at.swap(0, Ordering::Relaxed)
    }

    /// Returns the next non-empty batch, in key order.
    pub fn next(&mut self, context: &Context) -> SqlResult<Option<PartBatch>> {
        let shared = &self.shared;
        loop {
            context.check_interrupts()?;
            let at = shared.at.load(Ordering::Relaxed);
            let Some(part) = shared.parts.get(at) else {
                return Ok(None);
            };
            let mut state = part.lock();
            if let Some((batch, bytes)) = state.batches.pop_front() {
                drop(state);
                shared.ahead_bytes.fetch_sub(bytes, Ordering::Relaxed);
                self.start_helpers();
                return batch.map(Some);
            }
            if state.being_read {
                let waiting = part.changed.wait_timeout(state, INTERRUPT_POLL_INTERVAL);
                drop(waiting.unwrap_or_else(PoisonError::into_inner));
                continue;
            }
            let Some(mut cursor) = state.cursor.take() else {
                drop(state);
                shared.at.store(at + 1, Ordering::Relaxed);
                continue;
            };
            drop(state);
            let (batch, Read { looked_at, more, .. }) = shared.reader.read(&mut *cursor)?;
            shared.looked_at.fetch_add(looked_at as u64, Ordering::Relaxed);
            self.own_rows += looked_at;
            if more {
                part.lock().cursor = Some(cursor);
            }
            self.start_helpers();
            if batch.is_some() {
                return Ok(batch);
            }
        }
    }
}

impl Drop for ParallelScan {
    fn drop(&mut self) {
        self.shared.stopped.store(true, Ordering::Relaxed);
    }
}

impl Shared {
    fn should_pause(&self) -> bool {
        self.stopped.load(Ordering::Relaxed)
            || self.ahead_bytes.load(Ordering::Relaxed) >= AHEAD_BYTES.get()
    }

    /// The main loop of a helper thread. It reads parts of the scan's key range that no other
    /// thread has claimed, until none is left or the read-ahead limit is reached.
    fn help(&self) {
        while !self.should_pause() {
            // Search for an unclaimed part, starting at index `at`. The statement's thread is
            // consuming part `at`, and all earlier parts are finished. That thread reads part `at`
            // itself unless a helper claims the part first.
            let from = self.at.load(Ordering::Relaxed);
            let free = self.parts.iter().skip(from).find_map(|part| {
                let mut state = part.lock();
                let cursor = state.cursor.take()?;
                state.being_read = true;
                Some((part, cursor))
            });
            let Some((part, cursor)) = free else {
                self.all_taken.store(true, Ordering::Relaxed);
                return;
            };
            self.fill(part, cursor);
        }
    }

    fn fill(&self, part: &Part, mut cursor: Box<dyn ScanCursor>) {
        loop {
            let read = || {
                self.env.check_interrupts()?;
                let (batch, read) = self.reader.read(&mut *cursor)?;
                self.looked_at.fetch_add(read.looked_at as u64, Ordering::Relaxed);
                Ok((batch, read.bytes, read.more))
            };
            let read = catch_unwind(AssertUnwindSafe(|| limits::catch(read)));
            let read = read.unwrap_or_else(|_| Err(internal("a parallel scan worker panicked")));
            let mut state = part.lock();
            let more = match read {
                Ok((batch, bytes, more)) => {
                    if let Some(batch) = batch {
                        self.ahead_bytes.fetch_add(bytes, Ordering::Relaxed);
                        state.batches.push_back((Ok(batch), bytes));
                    }
                    more
                }
                Err(error) => {
                    state.batches.push_back((Err(error), 0));
                    false
                }
            };
            if !more || self.should_pause() {
                state.being_read = false;
                if more {
                    state.cursor = Some(cursor);
                    self.all_taken.store(false, Ordering::Relaxed);
                }
                part.changed.notify_all();
                return;
            }
            part.changed.notify_all();
        }
    }
}
