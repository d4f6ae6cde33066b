//! Fills a new index by sorting its entries and committing them in large batches (the [bulk
//! path](crate::execution::bulk_load)).
//!
//! The entries are computed from one snapshot, and one is committed only if its row has not changed
//! since. So every entry is correct when it is committed, and writers maintain it from then on.
//!
//! | the table | a commit checks | an entry is left out if |
//! | --- | --- | --- |
//! | has not changed | the table's whole key range | never |
//! | has changed | the rows of its entries, from a fresh snapshot on | its row has [changed](ChangedRows) up to that snapshot, or another entry has its unique key |
//!
//! The rows of the entries that were left out are *deferred*: the row-by-row backfill reads them
//! again. That backfill can also take over the whole table, because it tolerates existing entries.
//!
//! If the node is killed, the committed entries stay and the next attempt sorts all rows again.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use catalog::Relation;
use commit::acknowledgement::Acknowledgement;
use commit::{CommitFailure, new_commit_id, request_at};
use executor::RowCodec;
use executor::rows::split_entry;
use protocol::run::{Run, RunBuilder};
use protocol::storage::{Direction, ScanRequest};
use protocol::threshold::Threshold;
use protocol::transaction::{Check, ConflictClass, RangeCheck, Refusal, SchemaUse};
use protocol::{TableId, Timestamp};
use spill::{PairSorter, SortedPairs};
use types::{Oid, SqlResult};

use super::changed_rows::ChangedRows;
use crate::errors;
use crate::execution::bulk_load::{Batches, new_sorter, sort_index, with_job_record};
use crate::execution::ddl::job_record::Job;
use crate::execution::ddl::row_work::while_creating;
use crate::execution::environment::StatementEnvironment;
use crate::jobs::attempts::CommitRetries;
use crate::jobs::schema_change::index_of;
use crate::jobs::system_session::SystemSession;
use crate::services::Services;
use crate::statistics::sample::rows_of;

/// The time for which the job scans the table between two commits of its progress.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(250);
/// The most batches that are being committed at once. With two, the journal syncs one while storage
/// applies the other.
const BATCHES_IN_FLIGHT: usize = 2;
/// The most entries of a commit that checks their rows. A writer of such a row waits for the votes.
const CHECKED_ENTRIES: Threshold = Threshold::new(16_000, 4..=32);
/// After this many conflicts in a row, the row-by-row backfill takes over.
const CONFLICTS_MAX: usize = 32;
/// In later attempts it takes over as soon as the table changes, because its progress survives a crash.
const ATTEMPTS_BESIDE_WRITERS: u8 = 3;
/// The number of existing entries that are read with one call.
const VISITED_ENTRIES: usize = 256;

/// The result of a bulk load that has reached its last entry.
pub struct Loaded {
    /// The number of rows in the snapshot.
    pub rows: u64,
    /// The progress that the job's record shows.
    pub progress: u64,
    /// The keys of the deferred rows. A key may repeat.
    pub deferred: SortedPairs,
}

/// The commits of one bulk load.
struct Load<'a> {
    services: &'a Services,
    database: Oid,
    relation: &'a Arc<Relation>,
    position: usize,
    job: Job,
    /// The snapshot of the next commit. `changed` has every row that has changed up to it.
    tau: Timestamp,
    changed: ChangedRows,
    deferred: PairSorter,
    /// The size of the next commit that checks rows.
    checked_entries: usize,
}

impl Load<'_> {
    /// A unique entry is `Exclusive`, so it conflicts with a concurrent insert of the same key.
    fn class(&self) -> Option<ConflictClass> {
        self.relation.indexes[self.position].unique.then_some(ConflictClass::Exclusive)
    }

    fn submit(&self, writes: Run, checks: Vec<Check>, ranges: Vec<RangeCheck>) -> Acknowledgement {
        let id = new_commit_id(self.services.clock.now().latest);
        let mut request = request_at(id, self.tau, writes);
        (request.checks, request.ranges) = (checks, ranges);
        request.schema.push(SchemaUse::Rows(TableId(self.relation.oid)));
        self.services.committer.commit_visibly(request)
    }

    /// Moves to a fresh snapshot. Returns `false` if the load cannot continue there.
    fn advance(&mut self) -> SqlResult<bool> {
        let (services, before) = (self.services, self.relation);
        if services.node.is_standby() {
            return Ok(false);
        }
        self.tau = services.block_on(services.committer.fresh_snapshot(self.tau))?;
        let catalog = services.catalog_of(self.database, self.tau)?;
        let has_same_entries = index_of(&catalog, &self.job).is_some_and(|(now, position)| {
            now.table_id == before.table_id
                && now.columns.starts_with(&before.columns)
                && now.indexes[position] == before.indexes[self.position]
        });
        Ok(has_same_entries
            && self.changed.advance(services, self.tau)?
            && (self.changed.is_empty() || self.job.attempts <= ATTEMPTS_BESIDE_WRITERS))
    }

    /// Commits the progress of the scan, because other nodes take over a job whose record stops
    /// changing. A row counts half when it is scanned, and half when its entry is written.
    fn report_scan(&mut self, rows: u64) -> SqlResult<bool> {
        if !self.advance()? {
            return Ok(false);
        }
        self.job.rows = rows / 2;
        let record = Run::from(vec![self.job.write(None)?]);
        Ok(self.services.block_on(self.submit(record, Vec::new(), Vec::new())).is_ok())
    }

    /// Commits batches for as long as the table does not change. Returns those that have failed.
    fn commit_unchanged(&mut self, batches: &mut Batches) -> SqlResult<Vec<Run>> {
        let (mut in_flight, mut failed) = (VecDeque::new(), Vec::new());
        let submitted = self.submit_unchanged(batches, &mut in_flight, &mut failed);
        in_flight.into_iter().for_each(|one| self.wait_for(one, &mut failed));
        submitted.map(|()| failed)
    }

    fn submit_unchanged(
        &mut self,
        batches: &mut Batches,
        in_flight: &mut VecDeque<(Run, Acknowledgement)>,
        failed: &mut Vec<Run>,
    ) -> SqlResult<()> {
        // Checked keys can raise a shard's floor above the snapshot of another batch in flight.
        let most = if self.class().is_some() { 1 } else { BATCHES_IN_FLIGHT };
        for number in 0.. {
            let batch = batches.next()?;
            if batch.is_empty() {
                break;
            }
            if in_flight.len() == most
                && let Some(oldest) = in_flight.pop_front()
            {
                self.wait_for(oldest, failed);
            }
            if !failed.is_empty() {
                failed.push(batch);
                break;
            }
            self.job.rows += batch.len().div_ceil(2) as u64;
            // Only one batch in flight writes the job's record. That write has no conflict check, so
            // two journals could otherwise commit it at the same timestamp.
            let writes = match number % most {
                0 => with_job_record(&self.job.write(None)?, &batch, self.class()),
                _ => batch.clone(),
            };
            let (start, end) = rows_of(self.relation.table_id);
            let submitted = self.submit(writes, Vec::new(), vec![RangeCheck { start, end }]);
            in_flight.push_back((batch, submitted));
        }
        Ok(())
    }

    fn wait_for(&mut self, (batch, submitted): (Run, Acknowledgement), failed: &mut Vec<Run>) {
        match self.services.block_on(submitted) {
            Ok(tau) => self.tau = self.tau.max(tau),
            Err(_) => failed.push(batch),
        }
    }

    /// Commits or defers each entry of `batch`. Returns `false` if the load cannot continue. A commit
    /// with an unknown outcome can be repeated, because its own checks keep it correct.
    fn commit_checked(&mut self, batch: &Run) -> SqlResult<bool> {
        let (mut done, mut conflicts, mut retries) = (0, 0, CommitRetries::default());
        while done < batch.len() {
            if conflicts == CONFLICTS_MAX || !self.advance()? {
                return Ok(false);
            }
            let part = done..batch.len().min(done + self.checked_entries);
            let (submitted, deferred) = self.submit_checked(batch, part.clone())?;
            match self.services.block_on(submitted) {
                Ok(_) => {
                    deferred.iter().try_for_each(|key| self.deferred.push(key, &[]))?;
                    (done, conflicts, retries) = (part.end, 0, CommitRetries::default());
                    self.job.rows += part.len().div_ceil(2) as u64;
                    let most = CHECKED_ENTRIES.after(self.job.rows as usize);
                    self.checked_entries = most.min((self.checked_entries * 5).div_ceil(4));
                    continue;
                }
                Err(CommitFailure::Refused(
                    Refusal::Data { key, .. } | Refusal::Fenced { key, .. },
                )) => {
                    // A row that is only locked conflicts too, and may do so again.
                    self.changed.insert(&key);
                    conflicts += 1;
                }
                Err(failure) => self.services.block_on(retries.pause(&failure))?,
            }
            self.checked_entries = part.len().div_ceil(2);
        }
        Ok(true)
    }

    /// Submits the entries of `part` that are correct at the snapshot. Also returns the row keys of
    /// the others.
    fn submit_checked(
        &self,
        batch: &Run,
        part: Range<usize>,
    ) -> SqlResult<(Acknowledgement, Vec<Bytes>)> {
        let (codec, class) = (RowCodec::cached(self.relation)?, self.class());
        let taken = if class.is_some() { self.taken_keys(batch, &part)? } else { Vec::new() };
        let rows = self.job.rows + part.len().div_ceil(2) as u64;
        let record = Job { rows, ..self.job.clone() }.write(None)?;
        let (mut writes, mut checks, mut deferred) = (RunBuilder::new(), Vec::new(), Vec::new());
        writes.push(&record.key, record.value.as_deref(), None);
        for (at, entry) in part.filter_map(|at| Some((at, batch.get(at)?))) {
            let key = codec.row_key_from_suffix(split_entry(entry.value.unwrap_or_default())?.0);
            if self.changed.may_contain(&key) || taken.binary_search(&at).is_ok() {
                deferred.push(key);
            } else {
                writes.push(entry.key, entry.value, class);
                checks.push(Check { key, class: ConflictClass::Read });
            }
        }
        // A row can have several entries, and adjudicators keep the keys in order.
        checks.sort_unstable_by(|left, right| left.key.cmp(&right.key));
        checks.dedup();
        Ok((self.submit(writes.finish(), checks, Vec::new()), deferred))
    }

    /// The ascending positions in `part` whose keys the index already has, with another value.
    fn taken_keys(&self, batch: &Run, part: &Range<usize>) -> SqlResult<Vec<usize>> {
        let key = |at| batch.get(at).expect("the part is within the batch").key;
        let request = ScanRequest {
            start: Bytes::copy_from_slice(key(part.start)),
            end: [key(part.end - 1), &[0]].concat().into(),
            tau: self.tau,
            direction: Direction::Ascending,
            filter: None,
            limit: None,
        };
        let mut cursor = self.services.storage.scan(request).map_err(errors::from_read)?;
        let (mut taken, mut has_more) = (Vec::new(), true);
        while has_more {
            let visited = cursor.visit(VISITED_ENTRIES, &mut |key, value| {
                let differs = |at: &usize| batch.get(*at).and_then(|own| own.value) != Some(value);
                taken.extend(batch.search(key).ok().filter(differs));
                Ok(())
            });
            has_more = visited.map_err(errors::from_read)?.more;
        }
        Ok(taken)
    }
}

/// Backfills the job's index in bulk. Returns `None` if the row-by-row backfill must take over.
pub async fn fill(system: &SystemSession, job: &Job) -> SqlResult<Option<Loaded>> {
    let catalog = Arc::clone(&system.begin().await?.catalog);
    let Some(table) = index_of(&catalog, job).map(|(relation, _)| relation.table_id) else {
        return Ok(None);
    };
    let Some(changed) = ChangedRows::begin(&system.services, table).await? else { return Ok(None) };
    let tau = changed.known_until();
    let (environment, job) = (system.begin_over(tau, system.catalog_at(tau)?), job.clone());
    if index_of(&environment.catalog, &job).is_none_or(|(now, _)| now.table_id != table) {
        return Ok(None);
    }
    system.run(move || sort_and_commit(&environment, job, changed)).await
}

fn sort_and_commit(
    environment: &Arc<StatementEnvironment>,
    job: Job,
    changed: ChangedRows,
) -> SqlResult<Option<Loaded>> {
    let Some((relation, position)) = index_of(&environment.catalog, &job) else { return Ok(None) };
    let mut load = Load {
        services: &environment.services,
        database: environment.catalog.database,
        relation,
        position,
        job,
        tau: changed.known_until(),
        changed,
        deferred: new_sorter(&environment.services),
        checked_entries: CHECKED_ENTRIES.get(),
    };
    let (mut reported, mut rows) = (Instant::now(), 0);
    let sorted = sort_index(environment, relation, position, |scanned| {
        rows = scanned;
        if reported.elapsed() < PROGRESS_INTERVAL {
            return Ok(true);
        }
        load.report_scan(scanned).inspect(|_| reported = Instant::now())
    });
    let mut batches = match sorted {
        Ok(Some(batches)) => batches,
        Ok(None) => return Ok(None),
        Err(error) if load.changed.is_empty() => return Err(error),
        // The row that has failed may be gone, or the snapshot may have become too old.
        Err(error) => {
            tracing::info!(%error, "the index build continues row by row");
            return Ok(None);
        }
    };
    let is_unchanged = load.changed.is_empty();
    let mut failed = if is_unchanged { load.commit_unchanged(&mut batches)? } else { Vec::new() };
    let is_unchanged = is_unchanged && failed.is_empty();
    loop {
        let batch = failed.pop().map_or_else(|| batches.next(), Ok)?;
        if batch.is_empty() {
            break;
        }
        if !load.commit_checked(&batch)? {
            return Ok(None);
        }
    }
    match batches.duplicate(environment) {
        Ok(None) => {
            Ok(Some(Loaded { rows, progress: load.job.rows, deferred: load.deferred.finish()? }))
        }
        Ok(Some(error)) if is_unchanged => Err(while_creating(&relation.indexes[position], error)),
        Err(error) if is_unchanged => Err(error),
        // One of the two rows may have changed since the snapshot.
        Ok(Some(_)) | Err(_) => Ok(None),
    }
}
