//! The bulk path of index builds and table rewrites: sorts their key-value pairs, then commits them
//! in large batches.
//!
//! No key is looked up before it is written, because the sort puts duplicate keys next to each
//! other. Each batch follows the previous one in key order, so storage finds the batch's key range
//! empty and writes the batch as one file.

mod batch_size;
mod parallel;
mod unchanged;

use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use catalog::Relation;
use encoding::RowView;
use executor::bulk::{EntryEncoder, PlainIndex, duplicate_error};
use executor::environment::ReadRequest;
use executor::large_values::Wanted;
use executor::{Environment, RowCodec};
use protocol::key::{PRIMARY_INDEX, prefix};
use protocol::run::{Run, RunBuilder};
use protocol::storage::{Direction, ScanCursor};
use protocol::threshold::Threshold;
use protocol::transaction::{ConflictClass, Write};
use spill::{PairSorter, SortedPairs};
use types::{SqlError, SqlResult};

pub use self::batch_size::BatchSize;
use self::parallel::ParallelSort;
pub use self::unchanged::UnchangedRows;
use crate::errors;
use crate::execution::environment::StatementEnvironment;
use crate::services::Services;
use crate::statistics::sample::rows_of;

const BATCH_WRITES: usize = 100_000;
/// Rows scanned between two progress reports.
const SCAN_ROWS: Threshold = Threshold::new(1_000, 1..=16);
/// An index build continues on several threads after this many rows.
const PARALLEL_ROWS: Threshold = Threshold::new(10_000, 1..=32);

pub fn new_sorter(services: &Services) -> PairSorter {
    sorter_of(services, 1)
}

/// One of `count` sorters that share the memory of a bulk load.
fn sorter_of(services: &Services, count: usize) -> PairSorter {
    let memory_bytes = services.config.limits.memory_bytes / 2 / count;
    PairSorter::new(services.config.spill_directory.clone(), memory_bytes)
}

/// Returns the write of a job's record followed by `batch`, whose writes get the conflict class
/// `class`. The keys stay ascending, because system tables sort before all others.
pub fn with_job_record(record: &Write, batch: &Run, class: Option<ConflictClass>) -> Run {
    let value = record.value.as_deref();
    let bytes = record.key.len() + value.map_or(0, <[u8]>::len) + batch.size_bytes();
    let mut all = RunBuilder::with_capacity(batch.len() + 1, bytes);
    all.push(&record.key, value, record.class);
    batch.iter().for_each(|write| all.push(write.key, write.value, class));
    all.finish()
}

/// Opens a scan of all rows of `relation` that are visible to `environment`.
pub fn scan_rows(
    environment: &StatementEnvironment,
    relation: &Relation,
) -> SqlResult<Box<dyn ScanCursor>> {
    scan_columns(environment, relation, Wanted::whole_rows(relation, |_| true))
}

fn scan_columns(
    environment: &StatementEnvironment,
    relation: &Relation,
    wanted: Wanted,
) -> SqlResult<Box<dyn ScanCursor>> {
    let (start, end) = rows_of(relation.table_id);
    let request =
        ReadRequest { start, end, direction: Direction::Ascending, filter: None, limit: None };
    Ok(environment.large_values(false).cursor(environment.scan_stored(request, false)?, wanted))
}

/// Builds and sorts the entries of the index at `position` in `relation`, for all rows visible to
/// `environment`. `progress` receives the number of rows read so far, and can stop the scan by
/// returning `false`.
pub fn sort_index(
    environment: &StatementEnvironment,
    relation: &Arc<Relation>,
    position: usize,
    mut progress: impl FnMut(u64) -> SqlResult<bool>,
) -> SqlResult<Option<Batches>> {
    let (codec, target) = (RowCodec::new(relation)?, environment.target(relation.oid)?);
    let mut encoder =
        EntryEncoder::new(environment, &codec, position, target.indexes.get(position))?;
    let mut cursor = scan_columns(environment, relation, encoder.wanted())?;
    let (services, helpers) = (&*environment.services, environment.helpers());
    let (mut sorter, mut rows) = (new_sorter(services), 0);
    let (mut plain, mut refused) = (PlainIndex::new(&codec, position).filter(|_| helpers > 0), 0);
    let plain = loop {
        let visited = cursor.visit(SCAN_ROWS.get(), &mut |key, row| {
            rows += 1;
            if let Some(plain) = &mut plain {
                let is_plain = RowView::new(row).is_ok_and(|row| plain.encode(&row, key).is_some());
                refused += u64::from(!is_plain);
            }
            Ok(encoder.encode(key, row, &mut |key, value| sorter.push(key, value))?)
        });
        let has_more = visited.map_err(errors::from_read)?.more;
        if !progress(rows)? {
            return Ok(None);
        }
        if !has_more {
            return Batches::new(services, relation, sorter).map(Some);
        }
        // The workers cannot encode rows that are older than an indexed column.
        if rows >= PARALLEL_ROWS.get() as u64
            && let Some(plain) = plain.take().filter(|_| 2 * refused <= rows)
        {
            break plain;
        }
    };
    let sort = ParallelSort::new(services, cursor, &plain, helpers)?;
    loop {
        let round = sort.round(services)?;
        for (key, row) in &round.refused {
            encoder.encode(key, row, &mut |key, value| sorter.push(key, value))?;
        }
        rows += round.rows;
        if !progress(rows)? {
            return Ok(None);
        }
        if !round.has_more {
            let mut parts = sort.finish(services)?;
            parts.insert(0, sorter.finish()?);
            return Ok(Some(Batches::of(services, relation, SortedPairs::merge(parts)?)));
        }
    }
}

/// Splits the sorted key-value pairs of one table or index into batches, each to be committed
/// separately. Stops at the first duplicate key.
pub struct Batches {
    sorted: SortedPairs,
    relation: Arc<Relation>,
    batch_bytes: BatchSize,
    /// The total size of the batches returned so far, in bytes.
    done_bytes: usize,
    last_key: Vec<u8>,
    /// The number of writes and bytes of the previous batch.
    last_size: (usize, usize),
}

impl Batches {
    pub fn new(
        services: &Services,
        relation: &Arc<Relation>,
        sorter: PairSorter,
    ) -> SqlResult<Batches> {
        Ok(Batches::of(services, relation, sorter.finish()?))
    }

    fn of(services: &Services, relation: &Arc<Relation>, sorted: SortedPairs) -> Batches {
        let batch_bytes = BatchSize::for_sorted_pairs(services);
        let relation = Arc::clone(relation);
        Batches {
            sorted,
            relation,
            batch_bytes,
            done_bytes: 0,
            last_key: Vec::new(),
            last_size: (0, 0),
        }
    }

    /// Returns the next batch of writes, or an empty batch at the end. The writes need no conflict
    /// check.
    pub fn next(&mut self) -> SqlResult<Run> {
        let ((writes, bytes), limit) = (self.last_size, self.batch_bytes.after(self.done_bytes));
        let mut batch = RunBuilder::with_capacity(writes + writes / 16, bytes + bytes / 16);
        while batch.size_bytes() < limit
            && batch.len() < BATCH_WRITES
            && let Some((key, value)) = self.sorted.peek()
        {
            if *key != *self.last_key {
                key.clone_into(&mut self.last_key);
                batch.push(key, Some(value), None);
            } else if self.is_unique(key) {
                break;
            }
            self.sorted.advance()?;
        }
        self.done_bytes += batch.size_bytes();
        self.last_size = (batch.len(), batch.size_bytes());
        Ok(batch.finish())
    }

    /// Whether `key` belongs to a unique index. In any other index, a repeated key is just the same
    /// entry twice, not a violation.
    fn is_unique(&self, key: &[u8]) -> bool {
        let is_in = |number| key.starts_with(&prefix(self.relation.table_id, number));
        is_in(PRIMARY_INDEX)
            || self.relation.indexes.iter().any(|index| index.unique && is_in(index.number))
    }

    /// Call this after the last batch. If the batches ended at a duplicate key, returns the unique
    /// violation for that key. `environment` must see the writes of the last batch.
    pub fn duplicate(&self, environment: &StatementEnvironment) -> SqlResult<Option<SqlError>> {
        let Some((key, value)) = self.sorted.peek() else { return Ok(None) };
        let target = environment.target(self.relation.oid)?;
        duplicate_error(environment, &target, key, value).map(Some)
    }

    /// Writes all the sorted key-value pairs to their table or index, which the transaction must
    /// have created.
    pub fn load(mut self, environment: &StatementEnvironment) -> SqlResult<()> {
        let (mut writes, mut commits) = (self.next()?, 0);
        while !writes.is_empty() {
            environment.check_interrupts_now()?;
            let bytes = writes.iter().map(|write| write.value.map_or(0, <[u8]>::len));
            let is_small = commits == 0
                && writes.len() < BATCH_WRITES / 10
                && bytes.sum::<usize>() < self.batch_bytes.after(0) / 2;
            if is_small || !environment.may_commit_ahead(&writes) {
                for write in &writes {
                    // Copy the key and value. Slices of the batch's buffer would keep all of it in
                    // memory while the transaction holds the write.
                    let key = Bytes::copy_from_slice(write.key);
                    let value = write.value.map(Bytes::copy_from_slice);
                    environment.write(Write { key, value, class: write.class })?;
                }
                writes = self.next()?;
                continue;
            }
            let request = environment.transaction.request_ahead(writes);
            let began = Instant::now();
            writes = environment.commit_ahead(request, || self.next())?;
            self.batch_bytes.note_commit(began.elapsed());
            commits += 1;
        }
        self.duplicate(environment)?.map_or(Ok(()), Err)
    }
}
