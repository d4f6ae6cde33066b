//! Backfills a new index: in [bulk](sorted), and in small transactions for the rows that the bulk load
//! has left.

mod changed_rows;
mod sorted;

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use catalog::Relation;
use commit::CommitFailure;
use executor::environment::ReadRequest;
use executor::large_values::{Wanted, used_columns};
use executor::rows::split_entry;
use executor::{Environment, RowCodec};
use protocol::TableId;
use protocol::key::{PRIMARY_INDEX, prefix, prefix_end};
use protocol::storage::{Direction, StoredRow};
use protocol::threshold::Threshold;
use protocol::transaction::{Check, ConflictClass, Refusal, SchemaUse};
use spill::SortedPairs;
use types::SqlResult;

use crate::errors;
use crate::execution::ddl::job_record::Job;
use crate::execution::ddl::row_work::{could_not_create_unique, while_creating};
use crate::execution::environment::StatementEnvironment;
use crate::execution::locking::waits::refresh_with_permits;
use crate::jobs::attempts::CommitRetries;
use crate::jobs::schema_change::{WorkResult, index_of};
use crate::jobs::system_session::SystemSession;

/// The initial and the maximum number of rows per transaction. The number doubles after a commit
/// without conflict, and halves after a failure.
const STEP_ROWS: (Threshold, Threshold) =
    (Threshold::new(500, 1..=4), Threshold::new(4_000, 4..=32));
/// A transaction also ends once its rows have this size, with the large values that the index uses.
const STEP_BYTES: Threshold = Threshold::new(2 << 20, 64..=4_096);
/// The number of rows that are read between two checks of that size.
const READ_ROWS: usize = 32;

/// The rows that remain to be indexed.
#[derive(Clone)]
enum Remaining {
    /// All rows from the job's next key on.
    Table,
    /// The rows with these keys. The job's record does not say which of them are done.
    Keys(VecDeque<Bytes>),
    Nothing,
}

/// Writes the index entries of all rows.
pub async fn fill(system: &SystemSession, job: &mut Job) -> SqlResult<WorkResult<()>> {
    let mut limit = STEP_ROWS.0.get() as u64;
    if !job.next.is_empty() {
        return fill_rows(system, job, Remaining::Table, &mut limit).await;
    }
    job.rows = 0;
    let Some(sorted::Loaded { rows, progress, mut deferred }) = sorted::fill(system, job).await?
    else {
        return fill_rows(system, job, Remaining::Table, &mut limit).await;
    };
    job.rows = progress;
    while deferred.peek().is_some() {
        let keys;
        (keys, deferred) = system.run(move || Ok((next_keys(&mut deferred)?, deferred))).await?;
        let filled = fill_rows(system, job, Remaining::Keys(keys), &mut limit).await?;
        if matches!(filled, WorkResult::Obsolete) {
            return Ok(filled);
        }
    }
    job.rows = rows;
    Ok(WorkResult::Done(()))
}

/// Takes as many distinct keys as one transaction can index.
fn next_keys(sorted: &mut SortedPairs) -> SqlResult<VecDeque<Bytes>> {
    let (mut keys, mut bytes) = (VecDeque::<Bytes>::new(), 0);
    while let Some((key, _)) = sorted.peek() {
        if keys.back().is_none_or(|last| last[..] != *key) {
            if keys.len() >= STEP_ROWS.1.get() || bytes >= STEP_BYTES.get() {
                break;
            }
            bytes += key.len();
            keys.push_back(Bytes::copy_from_slice(key));
        }
        sorted.advance()?;
    }
    Ok(keys)
}

async fn fill_rows(
    system: &SystemSession,
    job: &mut Job,
    mut remaining: Remaining,
    limit: &mut u64,
) -> SqlResult<WorkResult<()>> {
    while !matches!(remaining, Remaining::Nothing) {
        match step(system, job, &remaining, limit).await? {
            WorkResult::Done(rest) => remaining = rest,
            WorkResult::Obsolete => return Ok(WorkResult::Obsolete),
        }
    }
    Ok(WorkResult::Done(()))
}

/// Commits the index entries of the next batch of rows. Returns the rest.
async fn step(
    system: &SystemSession,
    job: &mut Job,
    remaining: &Remaining,
    limit: &mut u64,
) -> SqlResult<WorkResult<Remaining>> {
    let mut contended: Vec<Bytes> = Vec::new();
    let mut retries = CommitRetries::default();
    loop {
        let environment = system.begin().await?;
        // Lock the rows on which earlier attempts conflicted. Writers of a frequently updated row
        // queue for an in-memory lock on it, called a permit. While this transaction holds the
        // permits, those writers wait for its commit instead of conflicting with it.
        refresh_with_permits(&environment, &contended).await?;
        let (before, context, rows) = (job.clone(), Arc::clone(&environment), *limit);
        let remaining = remaining.clone();
        let written = system.run(move || write_entries(&context, before, remaining, rows)).await;
        let WorkResult::Done((after, rest)) =
            written.inspect_err(|_| environment.transaction.release_locks())?
        else {
            return Ok(WorkResult::Obsolete);
        };
        match system.commit(&environment).await {
            Ok(_) => {
                metrics::counter!("quorate_index_backfill_rows_total")
                    .increment(after.rows - job.rows);
                *job = after;
                if contended.is_empty() {
                    *limit = (*limit * 2).min(STEP_ROWS.1.after(job.rows as usize) as u64);
                }
                return Ok(WorkResult::Done(rest));
            }
            Err(CommitFailure::Refused(
                Refusal::Data { key, .. } | Refusal::Fenced { key, .. },
            )) => {
                system.services.hot_keys.note_contention(&key);
                if !contended.contains(&key) {
                    contended.push(key);
                    contended.sort();
                }
                *limit = (*limit / 2).max(1);
            }
            // Retry with a smaller batch, which is less likely to be interrupted by a leader change
            // or refused as too old. The retry is safe even after an unknown outcome, because
            // writing the entries is idempotent.
            Err(failure) => {
                *limit = (*limit / 2).max(1);
                retries.pause(&failure).await?;
            }
        }
    }
}

/// Adds the index entries of up to `limit` rows to the transaction's write set, along with the
/// job's progress. Returns the updated job and the rest of the rows.
fn write_entries(
    environment: &Arc<StatementEnvironment>,
    mut job: Job,
    remaining: Remaining,
    limit: u64,
) -> SqlResult<WorkResult<(Job, Remaining)>> {
    let Some((relation, position)) = index_of(&environment.catalog, &job) else {
        return Ok(WorkResult::Obsolete);
    };
    let codec = RowCodec::new(relation)?;
    let target = environment.target(relation.oid)?;
    let bound = target.indexes.get(position);
    let used = bound.map(used_columns::of_index);
    let wanted =
        Wanted::whole_rows(relation, |at| used.as_ref().is_none_or(|used| used.contains(&at)));
    let (stored, rest) = match remaining {
        Remaining::Table => read_rows(environment, relation, wanted, &mut job, limit)?,
        Remaining::Keys(keys) => read_keys(environment, keys, &wanted, &mut job, limit)?,
        Remaining::Nothing => (Vec::new(), Remaining::Nothing),
    };
    let mut rows = Vec::with_capacity(stored.len());
    for row in &stored {
        rows.push((row.key.clone(), codec.decode(&row.value)?));
    }
    let index = &relation.indexes[position];
    let entries = executor::build_index_entries(&**environment, &codec, position, bound, &rows)
        .map_err(|error| while_creating(index, error))?;
    for entry in entries {
        if entry.class == Some(ConflictClass::Exclusive)
            && let Some(existing) = environment.get_latest(&entry.key)?
        {
            let own = entry.value.as_deref().unwrap_or_default();
            if split_entry(&existing)?.0 != split_entry(own)?.0 {
                return Err(could_not_create_unique(&index.name));
            }
            // The index entry exists already. A concurrent transaction wrote the row after the
            // index was created, so that transaction also wrote the entry.
            continue;
        }
        environment.write(entry)?;
    }
    let transaction = &environment.transaction;
    for row in &stored {
        transaction.check(Check { key: row.key.clone(), class: ConflictClass::Read });
    }
    transaction.schema_use(SchemaUse::Rows(TableId(relation.oid)));
    transaction.write(job.write(None)?)?;
    Ok(WorkResult::Done((job, rest)))
}

/// Reads the rows of one transaction, from the job's next key on, and advances the job past them.
fn read_rows(
    environment: &StatementEnvironment,
    relation: &Relation,
    wanted: Wanted,
    job: &mut Job,
    limit: u64,
) -> SqlResult<(Vec<StoredRow>, Remaining)> {
    let first = prefix(relation.table_id, PRIMARY_INDEX);
    let request = ReadRequest {
        start: Bytes::copy_from_slice(job.next.as_slice().max(&first[..])),
        end: prefix_end(&first).expect("not the last table").into(),
        direction: Direction::Ascending,
        filter: None,
        limit: Some(limit),
    };
    let mut cursor =
        environment.large_values(false).cursor(environment.scan_stored(request, false)?, wanted);
    let (mut rows, mut bytes, mut more) = (Vec::new(), 0, true);
    while more && bytes < STEP_BYTES.get() {
        let known = rows.len();
        more = cursor.next_batch(&mut rows, READ_ROWS).map_err(errors::from_read)?;
        bytes += rows[known..].iter().map(|row| row.value.len()).sum::<usize>();
    }
    more |= rows.len() as u64 >= limit;
    if let Some(last) = rows.last() {
        job.next = last.key.to_vec();
        job.next.push(0);
    }
    job.rows += rows.len() as u64;
    // A later attempt keeps this progress, so the earlier attempts no longer count.
    job.attempts = job.attempts.min(1);
    Ok((rows, if more { Remaining::Table } else { Remaining::Nothing }))
}

/// Reads the rows of one transaction, by the first of `keys`. A missing row needs no conflict check,
/// because whoever inserts it also writes its entries.
fn read_keys(
    environment: &StatementEnvironment,
    mut keys: VecDeque<Bytes>,
    wanted: &Wanted,
    job: &mut Job,
    limit: u64,
) -> SqlResult<(Vec<StoredRow>, Remaining)> {
    let (mut rows, mut bytes, end) = (Vec::new(), 0, job.rows + limit);
    while !keys.is_empty() && job.rows < end && bytes < STEP_BYTES.get() {
        let count = READ_ROWS.min((end - job.rows) as usize);
        let next: Vec<Bytes> = keys.iter().take(count).cloned().collect();
        let values = environment.multi_get_stored(&next)?;
        for (key, value) in next.into_iter().zip(values) {
            keys.pop_front();
            job.rows += 1;
            let Some(value) = value else { continue };
            let value = environment.large_values(false).load(&key, value, wanted)?;
            bytes += value.len();
            rows.push(StoredRow { key, value });
            if bytes >= STEP_BYTES.get() {
                break;
            }
        }
    }
    Ok((rows, if keys.is_empty() { Remaining::Nothing } else { Remaining::Keys(keys) }))
}
