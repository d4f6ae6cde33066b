//! The first pass of an online table rewrite, which copies all rows of one snapshot to the new
//! table.
//!
//! The rows are sorted and committed in large batches (the [bulk
//! path](crate::execution::bulk_load)), unless checking a constraint requires searching the new
//! table.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use commit::{new_commit_id, request_at};
use executor::Environment;
use executor::bulk::RowCopier;
use protocol::run::Run;
use protocol::storage::{Direction, ScanRequest};
use protocol::threshold::Threshold;
use protocol::transaction::ConflictClass;
use spill::PairSorter;

use super::step::{Definitions, Pairs, Step};
use super::{Rewrite, STEP_BYTES, STEP_ROWS, Stop, rows_of};
use crate::errors;
use crate::execution::bulk_load::{Batches, UnchangedRows, new_sorter, with_job_record};
use crate::execution::ddl::conversion::Conversion;
use crate::execution::ddl::job_record::Job;
use crate::execution::ddl::row_work::while_rewriting;

/// The number of rows that a table rewrite reads per transaction when it only encodes them for
/// sorting. Such a transaction writes no rows, so its batch can be larger than usual.
const SORT_STEP_ROWS: Threshold = Threshold::new(20_000, 1..=64);
/// A rewrite that converts no column commits its progress after this many rows, or after this time.
const UNCHANGED_STEP_ROWS: Threshold = Threshold::new(250_000, 1..=64);
const UNCHANGED_STEP_TIME: Duration = Duration::from_millis(250);

impl Rewrite<'_> {
    pub(super) async fn copy(&mut self) -> Result<(), Stop> {
        if let Some(sorter) = self.sort_unchanged().await? {
            return self.load(sorter).await;
        }
        let target = self.begin_with_new_table().await?.target(self.definitions.new.oid)?;
        let mut start = rows_of(self.definitions.old.table_id).0;
        if !RowCopier::can_encode(&target) {
            while let Some(after) = self.read(&mut start, STEP_ROWS).await? {
                let rows = after.len() as u64;
                self.write(Step::Replace { before: Vec::new(), after }, rows).await?;
            }
            return Ok(());
        }
        let mut sorter = new_sorter(&self.system.services);
        while let Some(rows) = self.read(&mut start, SORT_STEP_ROWS).await? {
            // The copy handles each row twice: it first scans all rows and then writes them. So
            // each scanned row counts as half a row of progress.
            let progress = rows.len().div_ceil(2) as u64;
            let encoded = self.write(Step::Encode(rows), progress).await?;
            let push = move || {
                encoded.pairs().try_for_each(|(key, value)| sorter.push(key, value))?;
                Ok(sorter)
            };
            sorter = self.system.run(push).await?;
        }
        self.load(sorter).await
    }

    /// Sorts all rows without decoding them. Returns `None` if the rewrite converts a column, or
    /// the new table is not plain.
    async fn sort_unchanged(&mut self) -> Result<Option<PairSorter>, Stop> {
        let (system, tau) = (self.system, self.copied_until);
        let environment = self.begin_with_new_table().await?;
        let definitions = Arc::clone(&self.definitions);
        let open = move || {
            let Definitions { old, new, columns } = &*definitions;
            let conversion = Conversion::new(&environment, old, new, columns)?;
            let target = environment.target(new.oid)?;
            let Some(plain) = conversion.plain_copier(&environment, &target)? else {
                return Ok(None);
            };
            let ((start, end), direction) = (rows_of(old.table_id), Direction::Ascending);
            let request = ScanRequest { start, end, tau, direction, filter: None, limit: None };
            let cursor = environment.services.scan_rows(request, definitions.read_by_copy())?;
            Ok(Some((UnchangedRows::new(cursor, plain), conversion)))
        };
        let Some((rows, conversion)) = system.run(open).await? else { return Ok(None) };
        let mut scan = (rows, conversion, new_sorter(&system.services));
        loop {
            let environment = self.begin_with_new_table().await?;
            let limit = UNCHANGED_STEP_ROWS.after(self.job.rows as usize);
            let step = move || {
                let (mut rows, conversion, mut sorter) = scan;
                let began = Instant::now();
                let proceed = |count| count < limit && began.elapsed() < UNCHANGED_STEP_TIME;
                let read = rows.sort(&environment, &conversion, &mut sorter, proceed)?;
                Ok(((rows, conversion, sorter), read))
            };
            let stepped = system.run(step).await;
            let (count, has_more);
            (scan, (count, has_more)) =
                stepped.map_err(|error| while_rewriting(&self.definitions.new, error))?;
            self.commit_batch(&Run::default(), count.div_ceil(2)).await?;
            if !has_more {
                return Ok(Some(scan.2));
            }
        }
    }

    /// Reads the next batch of old rows and advances `start` past them. Returns `None` at the end.
    async fn read(&self, start: &mut Bytes, rows: Threshold) -> Result<Option<Pairs>, Stop> {
        let request = ScanRequest {
            start: start.clone(),
            end: rows_of(self.definitions.old.table_id).1,
            tau: self.copied_until,
            direction: Direction::Ascending,
            filter: None,
            limit: Some(rows.after(self.job.rows as usize) as u64),
        };
        let (services, wanted) =
            (Arc::clone(&self.system.services), self.definitions.read_by_copy());
        let rows = self.system.run(move || {
            let mut cursor = services.scan_rows(request, wanted)?;
            let (mut rows, mut bytes, mut more) = (Vec::new(), 0, true);
            while more && bytes < STEP_BYTES.get() {
                let known = rows.len();
                more = cursor.next_batch(&mut rows, 100).map_err(errors::from_read)?;
                bytes += rows[known..].iter().map(|row| row.value.len()).sum::<usize>();
            }
            Ok(rows.into_iter().map(|row| (row.key, row.value)).collect::<Pairs>())
        });
        let rows = rows.await?;
        let Some((last, _)) = rows.last() else { return Ok(None) };
        *start = [last, &[0][..]].concat().into();
        Ok(Some(rows))
    }

    /// Commits the sorted key-value pairs of `sorter` in batches. While one batch is being
    /// committed, the next one is read from the sort.
    async fn load(&mut self, sorter: PairSorter) -> Result<(), Stop> {
        let system = self.system;
        let (services, new) = (Arc::clone(&system.services), Arc::clone(&self.definitions.new));
        let next = |mut batches: Batches| Ok((batches.next()?, batches));
        let (mut writes, mut batches) =
            system.run(move || next(Batches::new(&services, &new, sorter)?)).await?;
        let pairs_per_row =
            self.definitions.new.indexes.iter().filter(|index| !index.primary).count() + 1;
        while !writes.is_empty() {
            let progress = writes.len().div_ceil(2 * pairs_per_row);
            let (committed, merged) = tokio::join!(
                self.commit_batch(&writes, progress),
                system.run(move || next(batches))
            );
            committed?;
            (writes, batches) = merged?;
        }
        let environment = self.begin_with_new_table().await?;
        match system.run(move || batches.duplicate(&environment)).await? {
            Some(error) => Err(while_rewriting(&self.definitions.new, error).into()),
            None => Ok(()),
        }
    }

    /// Commits `writes`, and adds `progress` rows to the job's record.
    pub(super) async fn commit_batch(&mut self, writes: &Run, progress: usize) -> Result<(), Stop> {
        let after = Job { rows: self.job.rows + progress as u64, ..self.job.clone() };
        let all = with_job_record(&after.write(Some(ConflictClass::Exclusive))?, writes, None);
        loop {
            let tau = self.begin_transaction().await?.transaction.tau_start();
            let id = new_commit_id(self.system.services.clock.now().latest);
            if self.commit(request_at(id, tau, all.clone()), &after).await? {
                return Ok(());
            }
        }
    }
}
