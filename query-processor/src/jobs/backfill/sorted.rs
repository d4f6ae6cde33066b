//! Fills a new index by sorting its entries and committing them in large batches (the [bulk
//! path](crate::execution::bulk_load)). This works only while no other transaction writes to the
//! table.
//!
//! The entries are computed from one snapshot. Each commit checks that the table has not changed
//! since an earlier commit. So every entry is correct when it is committed, and writers maintain
//! it from then on. After a conflict, the row-by-row backfill takes over. It tolerates the entries
//! that are already written.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use catalog::Relation;
use commit::acknowledgement::Acknowledgement;
use commit::{new_commit_id, request_at};
use protocol::key::{PRIMARY_INDEX, prefix, prefix_end};
use protocol::run::Run;
use protocol::transaction::{ConflictClass, RangeCheck, SchemaUse};
use protocol::{TableId, Timestamp};
use types::SqlResult;

use crate::execution::bulk_load::{Batches, sort_index, with_job_record};
use crate::execution::ddl::job_record::Job;
use crate::execution::ddl::row_work::while_creating;
use crate::execution::environment::StatementEnvironment;
use crate::jobs::schema_change::index_of;
use crate::services::Services;

/// The interval at which the backfill job commits its progress while it scans the table. A progress
/// commit fails with a conflict if another transaction has written to the table since the job's
/// previous commit.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(250);

/// The most batches that are being committed at once. With two, the journal syncs one while storage
/// applies the other.
const BATCHES_IN_FLIGHT: usize = 2;

/// A chain of commits, each of which uses the timestamp of an earlier one as its snapshot.
struct Chain<'a> {
    services: &'a Services,
    relation: &'a Relation,
    job: Job,
    tau: Timestamp,
}

impl Chain<'_> {
    fn submit(&self, writes: Run) -> Acknowledgement {
        let id = new_commit_id(self.services.clock.now().latest);
        let mut request = request_at(id, self.tau, writes);
        let start = prefix(self.relation.table_id, PRIMARY_INDEX);
        let end = prefix_end(&start).expect("not the last table").into();
        request.ranges.push(RangeCheck { start: Bytes::copy_from_slice(&start), end });
        request.schema.push(SchemaUse::Rows(TableId(self.relation.oid)));
        self.services.committer.commit_visibly(request)
    }

    fn has_committed(&mut self, submitted: Acknowledgement) -> bool {
        self.services.block_on(submitted).map(|tau| self.tau = self.tau.max(tau)).is_ok()
    }

    /// Submits all batches, unless one fails to commit. The caller must wait for those that remain
    /// in `in_flight`.
    fn submit_all(
        &mut self,
        batches: &mut Batches,
        class: Option<ConflictClass>,
        in_flight: &mut VecDeque<Acknowledgement>,
    ) -> SqlResult<bool> {
        // Checked keys can raise a shard's floor above the snapshot of another batch in flight.
        let most = if class.is_some() { 1 } else { BATCHES_IN_FLIGHT };
        for number in 0.. {
            let writes = batches.next()?;
            if writes.is_empty() {
                break;
            }
            if in_flight.len() == most
                && in_flight.pop_front().is_some_and(|oldest| !self.has_committed(oldest))
            {
                return Ok(false);
            }
            // Count each written entry as half a row of progress; scanning the row counted as the
            // other half. The progress must keep advancing, because other nodes take over a job
            // whose record stops changing.
            self.job.rows += writes.len().div_ceil(2) as u64;
            // Only one batch in flight writes the job's record. That write has no conflict check, so
            // two journals could otherwise commit it at the same timestamp.
            in_flight.push_back(self.submit(match number % most {
                0 => with_job_record(&self.job.write(None)?, &writes, class),
                _ => writes,
            }));
        }
        Ok(true)
    }
}

/// Backfills the job's index in bulk, from one snapshot. Returns the number of rows if the index is
/// complete, and `None` if the row-by-row backfill must take over. Blocks the thread.
pub fn fill(environment: &Arc<StatementEnvironment>, job: Job) -> SqlResult<Option<u64>> {
    let Some((relation, position)) = index_of(&environment.catalog, &job) else { return Ok(None) };
    let (index, tau) = (&relation.indexes[position], environment.transaction.tau_start());
    let mut chain = Chain { services: &environment.services, relation, job, tau };
    let (mut reported, mut all_rows) = (Instant::now(), 0);
    let progress = |rows| {
        all_rows = rows;
        if reported.elapsed() < PROGRESS_INTERVAL {
            return Ok(true);
        }
        // The job's progress is a number of rows. The backfill first scans all rows and then writes
        // their index entries, so each of the two phases counts for half of the progress.
        (reported, chain.job.rows) = (Instant::now(), rows / 2);
        let submitted = chain.submit(Run::from(vec![chain.job.write(None)?]));
        Ok(chain.has_committed(submitted))
    };
    let Some(mut batches) = sort_index(environment, relation, position, progress)? else {
        return Ok(None);
    };
    // In a unique index, write the entries with the conflict class `Exclusive`. A concurrent
    // transaction that inserts the same key then gets a conflict, even though it cannot see the
    // entry in its snapshot.
    let (class, mut in_flight) =
        (index.unique.then_some(ConflictClass::Exclusive), VecDeque::new());
    let submitted = chain.submit_all(&mut batches, class, &mut in_flight);
    let failed = in_flight.into_iter().map(|one| chain.has_committed(one)).filter(|done| !done);
    if failed.count() > 0 || !submitted? {
        return Ok(None);
    }
    match batches.duplicate(environment)? {
        Some(error) => Err(while_creating(index, error)),
        None => Ok(Some(all_rows)),
    }
}
