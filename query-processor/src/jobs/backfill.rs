//! Backfills a new index: in bulk as long as nothing writes to its table, and otherwise in small
//! transactions.

mod sorted;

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

/// Writes the index entries of all rows.
pub async fn fill(system: &SystemSession, job: &mut Job) -> SqlResult<WorkResult<()>> {
    if job.next.is_empty() {
        job.rows = 0;
        let (environment, seen) = (system.begin().await?, job.clone());
        if let Some(rows) = system.run(move || sorted::fill(&environment, seen)).await? {
            job.rows = rows;
            return Ok(WorkResult::Done(()));
        }
    }
    let mut limit = STEP_ROWS.0.get() as u64;
    loop {
        match step(system, job, &mut limit).await? {
            WorkResult::Done(true) => {}
            WorkResult::Done(false) => return Ok(WorkResult::Done(())),
            WorkResult::Obsolete => return Ok(WorkResult::Obsolete),
        }
    }
}

/// Commits the index entries of the next batch of rows. Returns whether rows remain.
async fn step(
    system: &SystemSession,
    job: &mut Job,
    limit: &mut u64,
) -> SqlResult<WorkResult<bool>> {
    let mut contended: Vec<Bytes> = Vec::new();
    let mut retries = CommitRetries::default();
    loop {
        let environment = system.begin().await?;
        // Lock the rows on which earlier attempts conflicted. Writers of a frequently updated row
        // queue for an in-memory lock on it, called a permit. While this transaction holds the
        // permits, those writers wait for its commit instead of conflicting with it.
        refresh_with_permits(&environment, &contended).await?;
        let (before, context, rows) = (job.clone(), Arc::clone(&environment), *limit);
        let written = system.run(move || write_entries(&context, before, rows)).await;
        let WorkResult::Done((after, more)) =
            written.inspect_err(|_| environment.transaction.release_locks())?
        else {
            return Ok(WorkResult::Obsolete);
        };
        match system.commit(&environment).await {
            Ok(_) => {
                *job = after;
                if contended.is_empty() {
                    *limit = (*limit * 2).min(STEP_ROWS.1.after(job.rows as usize) as u64);
                }
                return Ok(WorkResult::Done(more));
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
/// job's progress. Returns the updated job and whether rows remain.
fn write_entries(
    environment: &Arc<StatementEnvironment>,
    mut job: Job,
    limit: u64,
) -> SqlResult<WorkResult<(Job, bool)>> {
    let Some((relation, position)) = index_of(&environment.catalog, &job) else {
        return Ok(WorkResult::Obsolete);
    };
    let codec = RowCodec::new(relation)?;
    let target = environment.target(relation.oid)?;
    let bound = target.indexes.get(position);
    let used = bound.map(used_columns::of_index);
    let wanted =
        Wanted::whole_rows(relation, |at| used.as_ref().is_none_or(|used| used.contains(&at)));
    let (stored, more) = read_rows(environment, relation, wanted, &job.next, limit)?;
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
    if let Some(last) = stored.last() {
        job.next = last.key.to_vec();
        job.next.push(0);
    }
    job.rows += stored.len() as u64;
    // A later attempt keeps this progress, so the earlier attempts no longer count.
    job.attempts = job.attempts.min(1);
    transaction.write(job.write(None)?)?;
    Ok(WorkResult::Done((job, more)))
}

/// Reads the rows of one transaction, from the key `next` on. Also returns whether rows may remain.
fn read_rows(
    environment: &StatementEnvironment,
    relation: &Relation,
    wanted: Wanted,
    next: &[u8],
    limit: u64,
) -> SqlResult<(Vec<StoredRow>, bool)> {
    let first = prefix(relation.table_id, PRIMARY_INDEX);
    let request = ReadRequest {
        start: Bytes::copy_from_slice(next.max(&first[..])),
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
    Ok((rows, more))
}
