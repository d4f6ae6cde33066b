//! The background job of `hnsw` indexes, which assigns their entries to lists. [`growing`] does that
//! for an index with quantized vectors. This file does it for an index that was created before cluster
//! version 4, and without trained centroids: see [`generations`].
//!
//! The job works in steps, each of which is one small transaction. Every step writes the index's
//! state row, so concurrent steps on different nodes conflict. A step that moves newly written
//! entries checks at commit that their rows are unchanged. No step takes locks that could abort a
//! writer or DDL.

mod growing;
mod reorganize;

use std::collections::{BTreeSet, HashSet};
use std::ops::Bound::{Excluded, Unbounded};
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use catalog::{IndexKey, IndexState, Relation, VectorLayout};
use commit::CommitFailure;
use executor::environment::ReadRequest;
use executor::large_values::Wanted;
use executor::rows::split_entry;
use executor::vector_lists::generations::{self, Generation, State, TRAINING_ROWS_MIN};
use executor::vector_lists::{Lists, entry_range};
use executor::{Environment, RowCodec};
use protocol::key::{PREFIX_BYTES, prefix, prefix_end};
use protocol::storage::{Direction, StoredRow};
use protocol::transaction::{Check, ConflictClass, Refusal, Write};
use protocol::{Feature, TableId, Timestamp};
use types::{Datum, Oid, SqlResult};

use crate::errors;
use crate::execution::environment::StatementEnvironment;
use crate::execution::privileges::table_owner::as_owner;
use crate::execution::vector_indexes::{centres, class};
use crate::jobs::system_session::SystemSession;
use crate::services::Services;
use crate::services::catalogs::relations::{AllRelations, RelationSummary};
use crate::statistics::changes::Follower;

const INTERVAL: Duration = Duration::from_secs(5);
/// A round visits the tables that this node has written, and this many others in turn. Those cover the
/// writes of a node that has stopped.
const TABLES_IN_TURN: usize = 8;
const STEP_ENTRIES: usize = 1_000;
/// A vector index's centroids are retrained when its number of entries has grown by this factor
/// since the last training.
const GROWTH: u64 = 3;
/// A maintenance pass over a vector index stops after it has conflicted with writers on this many
/// rows. The pass skips the index entries of those rows, and a later pass assigns them to
/// centroids.
const CONTENDED_MAX: usize = 32;

/// Starts the background task that maintains vector indexes as their tables grow. It runs until
/// `services` is dropped.
pub fn start(services: &Arc<Services>) {
    let weak = Arc::downgrade(services);
    services.spawn_job(async move {
        let mut job = Job::default();
        loop {
            tokio::time::sleep(INTERVAL).await;
            let Some(services) = weak.upgrade() else { return };
            if let Err(error) = job.round(&services).await {
                tracing::warn!(%error, "could not find the vector indexes");
            }
        }
    });
}

/// Chooses the tables whose indexes a round visits.
#[derive(Default)]
struct Job {
    /// The latest change in storage at the last round.
    seen: Timestamp,
    /// The tables that this node wrote before the last round. Those commits may have been undecided then.
    written: HashSet<TableId>,
    /// The tables whose indexes had work in the last round.
    busy: BTreeSet<Oid>,
    /// The last table that was visited in turn, and how many are left before all have been visited
    /// since the latest change.
    in_turn: (Oid, usize),
}

impl Job {
    async fn round(&mut self, services: &Arc<Services>) -> SqlResult<()> {
        let written = services.shared.monitor.take_written_tables(Follower::VectorIndexes);
        let written_before = std::mem::replace(&mut self.written, written);
        if services.node.is_standby() || !services.has(Feature::GrowingVectorIndexes) {
            return Ok(());
        }
        let changed = services.storage.changed_at();
        for table in services.with_relations(|all| self.choose(all, changed, &written_before))? {
            for &(index, is_growing) in &table.vector_indexes {
                let result = match is_growing {
                    true => growing::maintain(services, table.oid, index).await,
                    false => maintain(services, table.oid, index).await,
                };
                match result {
                    Ok(had_work) => self.busy.extend(had_work.then_some(table.oid)),
                    Err(error) => {
                        tracing::warn!(%error, index, "could not maintain a vector index")
                    }
                }
            }
        }
        Ok(())
    }

    fn choose(
        &mut self,
        all: &AllRelations,
        changed: Timestamp,
        written_before: &HashSet<TableId>,
    ) -> Vec<RelationSummary> {
        let (indexed, mut chosen) = (all.with_vector_indexes(), BTreeSet::new());
        let (last, left) = &mut self.in_turn;
        if std::mem::replace(&mut self.seen, changed) != changed {
            let written =
                self.written.union(written_before).filter_map(|table| all.by_table(*table));
            chosen.extend(written.map(|table| table.oid));
            chosen.append(&mut self.busy);
            *left = indexed.len();
        }
        let in_turn = indexed.range((Excluded(*last), Unbounded)).chain(indexed);
        for table in in_turn.take(TABLES_IN_TURN.min(*left)) {
            chosen.insert(*table);
            (*last, *left) = (*table, *left - 1);
        }
        chosen.retain(|table| indexed.contains(table));
        chosen.into_iter().filter_map(|table| all.by_oid(table)).cloned().collect()
    }
}

/// The progress of one maintenance pass over a vector index.
#[derive(Clone, Default)]
struct Progress {
    /// Whether this pass has already checked if the index has grown enough to train new centroids.
    has_checked_growth: bool,
    /// The key range of the index entries that this pass still has to move. Each entry goes to the
    /// list of its nearest centroid.
    source: Option<(Bytes, Bytes)>,
    contended: HashSet<Bytes>,
}

/// Returns whether there was work to do.
async fn maintain(services: &Arc<Services>, table: Oid, index: Oid) -> SqlResult<bool> {
    let system = SystemSession::new(services, table)?;
    let (mut progress, mut had_work) = (Progress::default(), false);
    while progress.contended.len() < CONTENDED_MAX {
        let (environment, began) = (system.begin().await?, Instant::now());
        let (context, before) = (Arc::clone(&environment), progress.clone());
        let step = move || match Step::new(&context, table, index)? {
            Some(step) => step.run(before),
            None => Ok(None),
        };
        let Some(after) = system.run(step).await? else { break };
        had_work = true;
        match system.commit(&environment).await {
            Ok(_) => progress = after,
            Err(CommitFailure::Refused(
                Refusal::Data { key, .. } | Refusal::Fenced { key, .. },
            )) if key.starts_with(&prefix_of_rows(&environment, table)) => {
                progress.contended.insert(key);
            }
            // Stop this pass: the commit failed because another node is maintaining the index, or
            // because the cluster cannot commit now.
            Err(_) => break,
        }
        pause(began).await;
    }
    Ok(had_work)
}

/// Sleeps for as long as the step took, so that the job uses at most half of a core. The sleep is
/// capped, so long steps such as training centroids can use more.
async fn pause(began: Instant) {
    tokio::time::sleep(began.elapsed().min(Duration::from_millis(200))).await;
}

fn prefix_of_rows(environment: &StatementEnvironment, table: Oid) -> [u8; PREFIX_BYTES] {
    let table =
        environment.catalog.relation(table).expect("the step found the table in this catalog");
    prefix(table.table_id, protocol::key::PRIMARY_INDEX)
}

/// One transaction of the job that assigns each entry of a vector index to its nearest centroid.
struct Step<'a> {
    environment: &'a Arc<StatementEnvironment>,
    relation: &'a Arc<Relation>,
    codec: Arc<RowCodec>,
    position: usize,
    index: [u8; PREFIX_BYTES],
}

impl<'a> Step<'a> {
    /// Prepares one maintenance transaction on a vector index. Returns `None` if the index was
    /// dropped. Also returns `None` if its centroids were trained when it was built, because such
    /// an index needs no maintenance.
    fn new(
        environment: &'a Arc<StatementEnvironment>,
        table: Oid,
        index: Oid,
    ) -> SqlResult<Option<Step<'a>>> {
        let Some(relation) = environment.catalog.relation(table) else { return Ok(None) };
        let mut indexes = relation.indexes.iter();
        let found = indexes.position(|one| one.oid == index && one.state == IndexState::Valid);
        // REINDEX may have given the index another layout.
        let layout = |at: &usize| relation.indexes[*at].vector_layout();
        let found = found.filter(|at| layout(at) == Some(VectorLayout::KeysOnly));
        let Some(position) = found else { return Ok(None) };
        let codec = RowCodec::cached(relation)?;
        let index = prefix(relation.table_id, relation.indexes[position].number);
        let is_untrained = environment.vector_lists(&codec, position)?.is_untrained();
        Ok(is_untrained.then_some(Step { environment, relation, codec, position, index }))
    }

    /// Runs one maintenance step on the vector index, and leaves its writes in the transaction for
    /// the caller to commit. Returns `None` if there is nothing to do.
    fn run(&self, mut progress: Progress) -> SqlResult<Option<Progress>> {
        let state_key = generations::state_key(&self.index);
        let stored = self.environment.get(&state_key)?;
        let stored = stored.as_deref().map(State::decode).transpose()?;
        let is_due =
            !std::mem::replace(&mut progress.has_checked_growth, true) && self.is_due(stored)?;
        let state = match (is_due, stored) {
            (true, _) => Some(self.train(stored)?),
            (false, Some(state)) => self.move_entries(state, &mut progress)?,
            (false, None) => None,
        };
        let Some(state) = state else { return Ok(None) };
        let (value, class) = (Some(state.encode()), Some(ConflictClass::Exclusive));
        self.environment.transaction.write(Write { key: state_key, value, class })?;
        Ok(Some(progress))
    }

    /// Whether the vector index has grown enough to train a new set of centroids (a *generation*).
    fn is_due(&self, state: Option<State>) -> SqlResult<bool> {
        let State { has_previous, trained_rows, entries, .. } = state.unwrap_or_default();
        if has_previous {
            return Ok(false);
        }
        let missing = (GROWTH * trained_rows).max(TRAINING_ROWS_MIN).saturating_sub(entries);
        let (start, end) = entry_range(&self.index);
        let (direction, limit) = (Direction::Ascending, Some(missing.max(1)));
        let request = ReadRequest { start, end, direction, filter: None, limit };
        let (mut cursor, mut pending, mut more) = (self.environment.scan(request)?, 0, true);
        while more {
            let mut count = |_: &[u8], _: &[u8]| {
                pending += 1;
                Ok(())
            };
            more = cursor.visit(STEP_ENTRIES, &mut count).map_err(errors::from_read)?.more;
        }
        Ok(pending >= missing)
    }

    fn train(&self, before: Option<State>) -> SqlResult<State> {
        let (lists, trained_rows) = as_owner(self.environment, self.relation, |owner| {
            centres(owner, self.relation, self.position)
        })?;
        let current = before.map_or(0, |before| before.current.wrapping_add(1));
        for (key, value) in lists.rows(&generations::generation_prefix(&self.index, current)) {
            self.write(key, Some(value))?;
        }
        Ok(State { current, has_previous: before.is_some(), trained_rows, entries: 0 })
    }

    /// Moves the next batch of vector index entries, each to the list of its nearest current
    /// centroid. If the centroids were retrained, entries are first taken from the lists of the
    /// previous centroids. When those lists are empty, entries are taken from the *pending* list,
    /// to which writers add new entries.
    fn move_entries(&self, mut state: State, progress: &mut Progress) -> SqlResult<Option<State>> {
        let previous = generations::generation_prefix(&self.index, state.current.wrapping_sub(1));
        let whole = entry_range(if state.has_previous { &previous } else { &self.index });
        let source = progress.source.take().filter(|source| source.1 == whole.1).unwrap_or(whole);
        let entries = self.read(source.clone(), STEP_ENTRIES)?;
        let Some(last) = entries.last() else {
            if !std::mem::take(&mut state.has_previous) {
                return Ok(None);
            }
            let end = prefix_end(&previous).expect("an index's prefix is not the last");
            for centre in self.read((previous.into(), end.into()), usize::MAX)? {
                self.write(centre.key, None)?;
            }
            return Ok(Some(state));
        };
        progress.source = Some(([&last.key[..], &[0]].concat().into(), source.1));
        let prefix = generations::generation_prefix(&self.index, state.current);
        let scan = |request| self.environment.scan(request);
        let lists = Lists::read(class(self.relation, self.position)?, &prefix, scan)?;
        let current = Generation { prefix, lists };
        let suffixes = entries.iter().map(|entry| Ok(split_entry(&entry.value)?.0));
        let suffixes: Vec<&[u8]> = suffixes.collect::<SqlResult<_>>()?;
        let keys: Vec<Bytes> =
            suffixes.iter().map(|suffix| self.codec.row_key_from_suffix(suffix)).collect();
        let mut rows = self.environment.multi_get_stored(&keys)?;
        let values = self.environment.large_values(false);
        for (key, row) in keys.iter().zip(&mut rows) {
            *row = row.take().map(|row| values.load(key, row, &Wanted::All)).transpose()?;
        }
        for (((entry, suffix), key), row) in entries.iter().zip(suffixes).zip(keys).zip(rows) {
            // Writers add their entries to the *pending* list. When an entry is moved out of that
            // list, require at commit that the entry's row is unchanged. Otherwise the move could
            // delete a new entry that a concurrent writer of the row has added. Writers add no
            // entries to the other lists, so moves from those lists need no check.
            if !state.has_previous {
                if progress.contended.contains(&key) {
                    continue;
                }
                self.environment.transaction.check(Check { key, class: ConflictClass::Read });
            }
            self.write(entry.key.clone(), None)?;
            if let Datum::Vector(vector) = self.vector_of(row.as_deref())?
                && let Some(moved) = current.entry_key(&vector, suffix)
            {
                self.write(moved, Some(entry.value.clone()))?;
                state.entries += 1;
            }
        }
        Ok(Some(state))
    }

    fn vector_of(&self, row: Option<&[u8]>) -> SqlResult<Datum> {
        let key = &self.relation.indexes[self.position].columns[0].key;
        let mut columns = self.relation.columns.iter();
        match row.zip(columns.position(|column| *key == IndexKey::Column(column.number))) {
            Some((row, column)) => Ok(self.codec.decode(row)?.swap_remove(column)),
            None => Ok(Datum::Null),
        }
    }

    fn read(&self, (start, end): (Bytes, Bytes), limit: usize) -> SqlResult<Vec<StoredRow>> {
        let (direction, limit) = (Direction::Ascending, Some(limit as u64));
        let request = ReadRequest { start, end, direction, filter: None, limit };
        let (mut cursor, mut rows) = (self.environment.scan(request)?, Vec::new());
        while cursor.next_batch(&mut rows, STEP_ENTRIES).map_err(errors::from_read)? {}
        Ok(rows)
    }

    fn write(&self, key: Bytes, value: Option<Bytes>) -> SqlResult<()> {
        self.environment.transaction.write(Write { key, value, class: None })
    }
}
