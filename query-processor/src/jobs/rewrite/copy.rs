//! The first pass of an online table rewrite, which copies all rows of one snapshot to the new
//! table.
//!
//! The rows are sorted and committed in large batches (the [bulk
//! path](crate::execution::bulk_load)), unless checking a constraint requires searching the new
//! table.

use std::sync::Arc;

use bytes::Bytes;
use executor::Environment;
use executor::bulk::RowCopier;
use protocol::storage::{Direction, ScanRequest};
use protocol::threshold::Threshold;
use protocol::transaction::{ConflictClass, Write};
use spill::PairSorter;

use super::step::{Pairs, Step};
use super::{Rewrite, STEP_BYTES, STEP_ROWS, Stop, rows_of};
use crate::errors;
use crate::execution::bulk_load::{Batches, new_sorter};
use crate::execution::ddl::job_record::Job;
use crate::execution::ddl::row_work::while_rewriting;
use crate::services::commit::submit::{new_commit_id, request_at};

/// The number of rows that a table rewrite reads per transaction when it only encodes them for
/// sorting. Such a transaction writes no rows, so its batch can be larger than usual.
const SORT_STEP_ROWS: Threshold = Threshold::new(20_000, 1..=64);

impl Rewrite<'_> {
    pub(super) async fn copy(&mut self) -> Result<(), Stop> {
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
        let storage = Arc::clone(&self.system.services.storage);
        let rows = self.system.run(move || {
            let mut cursor = storage.scan(request).map_err(errors::from_read)?;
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
        while !writes.is_empty() {
            let (committed, merged) =
                tokio::join!(self.commit_batch(writes), system.run(move || next(batches)));
            committed?;
            (writes, batches) = merged?;
        }
        let environment = self.begin_with_new_table().await?;
        match system.run(move || batches.duplicate(&environment)).await? {
            Some(error) => Err(while_rewriting(&self.definitions.new, error).into()),
            None => Ok(()),
        }
    }

    async fn commit_batch(&mut self, writes: Vec<Write>) -> Result<(), Stop> {
        let pairs_per_row =
            self.definitions.new.indexes.iter().filter(|index| !index.primary).count() + 1;
        let progress = writes.len().div_ceil(2 * pairs_per_row) as u64;
        let after = Job { rows: self.job.rows + progress, ..self.job.clone() };
        loop {
            let tau = self.begin_transaction().await?.transaction.tau_start();
            let all = [&[after.write(Some(ConflictClass::Exclusive))?], &writes[..]].concat();
            let id = new_commit_id(self.system.services.clock.now().latest);
            if self.commit(request_at(id, tau, all), &after).await? {
                return Ok(());
            }
        }
    }
}
