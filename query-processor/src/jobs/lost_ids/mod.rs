//! Carries out a [skip of the ids that lost commits may have used](coordination::lost_ids), and
//! previews one for the commands that lose commits.
//!
//! | ids | after a loss |
//! | --- | --- |
//! | sequence values | [skip](coordination::sequences::skip), within the [limits of their columns](column_limits) |
//! | OIDs of large objects and of catalog objects | skip |
//! | transaction ids, and the keys of rows without a primary key | come from the clock, so they do not repeat |
//! | storage ids of indexes, and of tables with a placement or a home region | may repeat; nothing outside the cluster refers to them |

mod catalog_only;
mod column_limits;
mod fed_columns;
mod samples;

use std::collections::HashMap;
use std::sync::Arc;

use catalog::{BOOTSTRAP_DATABASE, Catalog, qualified, quote_identifier};
use coordination::lost_ids::Progress;
pub use coordination::lost_ids::{Cause, Reached, Skip, Summary};
use coordination::sequences::skip::{advance, first_refused};
use protocol::Timestamp;
use protocol::key::prefix_end;
use protocol::storage::{Direction, ReadStorage, ScanRequest, StoredRow};
use protocol::threshold::Threshold;
use protocol::transaction::Write;
use types::{Oid, SqlError, SqlResult, sqlstate};

use crate::errors;
use crate::services::events::{Event, Log};
use crate::services::sequences::rows::{self, Stored};
use crate::services::sequences::{Counter, Definition, decode, definition_of};
use crate::services::{Services, identifiers, micros_of};

/// The number of sequences that one transaction advances.
const BATCH: Threshold = Threshold::new(1_000, 1..=8);
const SCAN_ROWS: usize = 1_000;

/// Returns the rows under a key prefix, from a backup or from storage.
pub type Scan<'a> = &'a dyn Fn(Vec<u8>) -> SqlResult<Vec<StoredRow>>;

/// The stored counters of the sequences, by OID.
type Counters = HashMap<Oid, bytes::Bytes>;

struct Sequence {
    oid: Oid,
    name: String,
    definition: Definition,
    /// The first id that a column refuses.
    refused: Option<i64>,
}

impl Sequence {
    /// Returns the counter after the skip, if it changes, and adds the sequence to `summary`.
    fn skip(
        &self,
        counter: SqlResult<Counter>,
        skip: Skip,
        reached: &Reached,
        summary: &mut Summary,
    ) -> SqlResult<Option<Counter>> {
        let Some(counter) = unless_damaged(counter)? else { return Ok(None) };
        let reached = reached.sequences.get(&self.oid).copied();
        let advance = advance(counter, &self.definition, self.refused, reached, skip);
        summary.sequences += 1;
        if advance.is_limited {
            summary.note_limited(&self.name, advance.values);
        }
        Ok(advance.counter)
    }
}

/// A damaged counter or catalog gives out no ids, and must not keep the others waiting.
fn unless_damaged<T>(read: SqlResult<T>) -> SqlResult<Option<T>> {
    match read {
        Err(error) if error.sqlstate() == sqlstate::DATA_CORRUPTED => {
            tracing::warn!(%error, "a damaged sequence or database does not skip ids");
            Ok(None)
        }
        read => read.map(Some),
    }
}

fn sequences_in(
    catalog: &Catalog,
    counters: &Counters,
    skip: Skip,
    reached: &Reached,
) -> Vec<Sequence> {
    let mut conditions = column_limits::conditions(catalog);
    let database = catalog.own_database().map_or("postgres", |database| database.name.as_str());
    let mut sequences = Vec::new();
    for relation in catalog.relations() {
        let Some(definition) = &relation.sequence else { continue };
        let schema = catalog.schema(relation.schema).map_or("", |schema| schema.name.as_str());
        let definition = definition_of(definition);
        let conditions = conditions.remove(&relation.oid).unwrap_or_default();
        let reached = reached.sequences.get(&relation.oid).copied();
        let counter = counter_in(counters, relation.oid, &definition).ok();
        sequences.push(Sequence {
            oid: relation.oid,
            name: format!("{}.{}", quote_identifier(database), qualified(schema, &relation.name)),
            definition,
            refused: counter.and_then(|counter| {
                first_refused(counter, &definition, &conditions, reached, skip)
            }),
        });
    }
    sequences
}

/// The sequences of all databases, in the order of their OIDs. Loads one catalog at a time.
fn all_sequences(scan: Scan<'_>, skip: Skip, reached: &Reached) -> SqlResult<Vec<Sequence>> {
    let counters = counters(scan)?;
    let sequences_in = |catalog: &Catalog| sequences_in(catalog, &counters, skip, reached);
    let first = Catalog::load(Timestamp::ZERO, scan)?;
    let mut sequences = sequences_in(&first);
    for database in first.databases().filter(|database| database.oid != BOOTSTRAP_DATABASE) {
        if let Some(catalog) = unless_damaged(first.load_other(database.oid, scan))?.flatten() {
            sequences.extend(sequences_in(&catalog));
        }
    }
    sequences.sort_unstable_by_key(|sequence| sequence.oid);
    Ok(sequences)
}

/// Calls `work` with a scan of storage's present rows.
fn with_scan<T>(storage: &dyn ReadStorage, work: impl FnOnce(Scan<'_>) -> T) -> T {
    let _pin = storage.pin_snapshot(storage.watermark());
    let tau = storage.watermark();
    work(&|start: Vec<u8>| {
        let request = ScanRequest {
            end: prefix_end(&start).expect("not the last key").into(),
            start: start.into(),
            tau,
            direction: Direction::Ascending,
            filter: None,
            limit: None,
        };
        let mut cursor = storage.scan(request).map_err(errors::from_read)?;
        let mut rows = Vec::new();
        while cursor.next_batch(&mut rows, SCAN_ROWS).map_err(errors::from_read)? {}
        Ok(rows)
    })
}

fn counter_in(counters: &Counters, sequence: Oid, definition: &Definition) -> SqlResult<Counter> {
    counters.get(&sequence).map_or(Ok(Counter::new(definition)), |stored| decode(stored))
}

fn counters(scan: Scan<'_>) -> SqlResult<Counters> {
    let found = scan(rows::common_prefix())?.into_iter();
    Ok(found.filter_map(|row| Some((rows::sequence_of(&row.key)?, row.value))).collect())
}

/// The positions of the counters that have changed between two states of a database.
pub fn reached_between(earlier: Scan<'_>, later: Scan<'_>) -> SqlResult<Reached> {
    let before = counters(earlier)?;
    let mut reached = identifiers::reached_oids(later)?;
    for (oid, counter) in counters(later)? {
        if before.get(&oid) != Some(&counter) {
            reached.sequences.insert(oid, decode(&counter)?.position());
        }
    }
    Ok(reached)
}

/// What `skip` would do to the database that `scan` reads.
pub fn preview(scan: Scan<'_>, skip: Skip, reached: &Reached) -> SqlResult<Summary> {
    let counters = counters(scan)?;
    let mut summary = Summary::new(skip);
    for sequence in all_sequences(scan, skip, reached)? {
        let counter = counter_in(&counters, sequence.oid, &sequence.definition);
        sequence.skip(counter, skip, reached, &mut summary)?;
    }
    Ok(summary)
}

/// What `skip` would do to the database in `storage`. Blocks on the disk.
pub fn preview_stored(
    storage: &dyn ReadStorage,
    skip: Skip,
    reached: &Reached,
) -> SqlResult<Summary> {
    with_scan(storage, |scan| preview(scan, skip, reached))
}

/// Makes this node's job worker look for a requested skip at once.
pub fn wake(services: &Services) {
    services.jobs.wake();
}

/// Finishes the requested skip, if there is one. Several nodes may do so at the same time.
pub async fn finish(services: &Arc<Services>, reached: &Reached) -> SqlResult<()> {
    let storage = &*services.storage;
    let request = Progress::read(storage, storage.watermark())?;
    let Some(request) = request.filter(Progress::is_unfinished) else { return Ok(()) };
    let (shared, known) = (Arc::clone(&services.storage), reached.clone());
    let load = move || with_scan(&*shared, |scan| all_sequences(scan, request.skip, &known));
    let sequences = runtime::spawn_blocking(load).await.map_err(|error| {
        SqlError::new(sqlstate::INTERNAL_ERROR, format!("could not list the sequences: {error}"))
    })??;
    loop {
        let make = |tau| next_batch(services, &sequences, reached, tau);
        let Progress { skip, next, summary } =
            services.committer.run_internal_transaction(make).await?;
        if next.is_none() {
            tracing::warn!("after a {}, {summary}", skip.cause);
            return Ok(());
        }
    }
}

/// The writes of the next batch, and the progress after it. The last batch also skips the OIDs, and
/// records the event.
fn next_batch(
    services: &Services,
    sequences: &[Sequence],
    reached: &Reached,
    tau: Timestamp,
) -> SqlResult<(Vec<Write>, Progress)> {
    let storage = &*services.storage;
    // The row is gone if it is damaged, or if this cluster was replaced and is seeding.
    let gone = || SqlError::new(sqlstate::DATA_CORRUPTED, "the request to skip ids is gone");
    let mut progress = Progress::read(storage, tau)?.ok_or_else(gone)?;
    let Some(next) = progress.next else { return Ok((vec![progress.write()], progress)) };
    let left = &sequences[sequences.partition_point(|sequence| sequence.oid < next)..];
    let (batch, later) = left.split_at(left.len().min(BATCH.get()));
    let mut writes = Vec::new();
    for sequence in batch {
        let Some(stored) = unless_damaged(Stored::read(storage, sequence.oid, tau))? else {
            continue;
        };
        let counter = stored.counter(&sequence.definition);
        let after = sequence.skip(counter, progress.skip, reached, &mut progress.summary)?;
        if let Some(after) = after {
            writes.extend(stored.advanced_to(after).reservation(sequence.oid));
        }
    }
    progress.next = later.first().map(|sequence| sequence.oid);
    if progress.next.is_none() {
        let oids = identifiers::skip_oids(services, progress.skip.values, reached, tau);
        writes.extend(unless_damaged(oids)?.unwrap_or_default());
        writes.push(event(services, &progress));
    }
    writes.push(progress.write());
    Ok((writes, progress))
}

fn event(services: &Services, Progress { skip, summary, .. }: &Progress) -> Write {
    let event = Event {
        happened_at: micros_of(services.clock.time_of_day()),
        kind: "skip".to_owned(),
        node: None,
        author: None,
        description: format!("after a {}, {summary}", skip.cause),
    };
    Log::Cluster.insertion(event, skip.id)
}
