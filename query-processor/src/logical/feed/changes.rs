//! Finds the row changes of the commits at one timestamp, which count as one transaction.
//!
//! A commit holds only new values, in key order. The old row is read just before the commit, which
//! also tells an insert from an update. Rows reach a table in four ways:
//!
//! | rows | found in |
//! | --- | --- |
//! | ordinary writes and deltas | the commit |
//! | writes of a large transaction | its staged blocks, as of the commit that publishes them; the table, for the keys of undo blocks |
//! | rows of a created or truncated table, which may be committed ahead | the table, as of the commit |
//! | writes to a table that the same transaction rewrites | a comparison of the old and new copy |
//!
//! Truncations come first, then deletes, updates and inserts, so that a unique value is free before
//! it is reused; see also [`Displaced`]. Increments come last, for the sake of their [LSNs](lsn).
//! Each kind is one pass over the rows, with one chunk in memory.
//!
//! A bad block can hide whether there was an old row. Only an INSERT into a table without a primary key
//! writes there unread, and the time in its row id shows that the row is new.

use std::collections::{BTreeMap, BTreeSet, HashSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use catalog::publications::{Operations, identity};
use catalog::{Catalog, Descriptor, ReplicaIdentity};
use change_feed::applied::FeedTransaction;
use change_feed::lsn;
use commit::export_markers;
use commit::staged::blocks::{BlockReader, Kind};
use commit::staged::state::{Phase, State, inserted_by, is_block};
use encoding::references::referenced_bytes;
use executor::large_values::{LargeValues, Wanted};
use parking_lot::Mutex;
use protocol::key::{
    DESCRIPTOR_TABLE, PREFIX_BYTES, PRIMARY_INDEX, STAGED_TABLE, prefix, prefix_end, table_of,
};
use protocol::paging::Page;
use protocol::storage::{Direction, ReadStorage, ScanRequest};
use protocol::threshold::Threshold;
use protocol::transaction::DecidedTransaction;
use protocol::{TableId, Timestamp};
use types::{Oid, SqlError, SqlResult, sqlstate};

use super::displaced::Displaced;
use super::tables::{IdentityKind, Table, Tables};
use super::versions::Versions;
use crate::errors;

/// The limits on the rows of one chunk, and on the bytes of their new or of their old values.
const CHUNK_ROWS: Threshold = Threshold::new(256, 1..=8);
const CHUNK_BYTES: usize = 1 << 20;
/// The rows that one request reads from another process. Their size is not known in advance.
const REMOTE_ROWS: usize = 16;

pub enum Change {
    Truncate(Vec<Arc<Table>>),
    Delete {
        table: Arc<Table>,
        old: Bytes,
    },
    /// Without `old`, the replica identity is unchanged.
    Update {
        table: Arc<Table>,
        old: Option<Bytes>,
        new: Bytes,
        /// Set for an increment of a counter; see [`lsn::counter_lead`].
        lead: Option<u64>,
    },
    Insert {
        table: Arc<Table>,
        new: Bytes,
    },
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Pass {
    Truncates,
    Deletes,
    Updates,
    Inserts,
    Increments,
}

impl Change {
    fn pass(&self) -> Pass {
        match self {
            Change::Truncate(_) => Pass::Truncates,
            Change::Delete { .. } => Pass::Deletes,
            Change::Update { lead: None, .. } => Pass::Updates,
            Change::Update { lead: Some(_), .. } => Pass::Increments,
            Change::Insert { .. } => Pass::Inserts,
        }
    }

    fn is_published(&self) -> bool {
        match self {
            Change::Truncate(tables) => !tables.is_empty(),
            Change::Delete { table, .. } => table.operations.delete,
            Change::Update { table, .. } => table.operations.update,
            Change::Insert { table, .. } => table.operations.insert,
        }
    }
}

/// A sequence that is computed a chunk at a time. A chunk may be empty.
pub type Chunks<T> = Box<dyn Iterator<Item = SqlResult<Vec<T>>> + Send>;

#[derive(Clone)]
enum NewRow {
    Deleted,
    Written(Bytes),
    /// Inserted in place by a large transaction. The row is in storage.
    Stored,
    /// Changed by a delta. The row is in storage.
    Incremented,
}

#[derive(Clone)]
struct Write {
    table: Arc<Table>,
    key: Bytes,
    new: NewRow,
}

impl Write {
    fn is_increment(&self) -> bool {
        matches!(self.new, NewRow::Incremented)
    }
}

#[derive(Clone)]
enum Source {
    Writes(Arc<[Write]>),
    Staged(Arc<Table>, State),
    Loaded(Arc<Table>),
    Rewritten { old: Arc<Table>, new: Arc<Table>, is_matched: bool },
}

/// Reads rows just before and at one commit timestamp.
#[derive(Clone)]
pub struct Reader {
    storage: Arc<dyn ReadStorage>,
    tau: Timestamp,
    /// The feed time, for the hints of errors.
    time: Timestamp,
    versions: Arc<Versions>,
    /// Filled before the first row is compared.
    displaced: Arc<Mutex<Displaced>>,
    /// An upper bound on the number of changes. Also complete before the first row is compared.
    most: Arc<AtomicU64>,
}

pub struct Changes {
    pub chunks: Chunks<Change>,
    most: Arc<AtomicU64>,
    /// Whether the increments have their own leads. If not, they are numbered like other changes.
    pub has_counters: bool,
}

impl Changes {
    /// The lead of the first change. It is known once a chunk has had a change.
    pub fn first_lead(&self) -> u64 {
        lsn::first_lead(self.most.load(Ordering::Relaxed), self.has_counters)
    }
}

fn index_range(table: &Table, index: u16) -> (Bytes, Bytes) {
    let start = prefix(table.stored().table_id, index);
    (Bytes::copy_from_slice(&start), prefix_end(&start).expect("not the last key").into())
}

/// Whether the commit only writes a large transaction's rows to their tables, or discards them.
pub fn moves_staged_rows(commit: &DecidedTransaction) -> bool {
    commit.writes.system_writes().any(|write| {
        write.value.is_none() && is_block(write.key)
            || inserted_by(write.key, write.value).is_some()
    })
}

pub fn written_descriptors(commits: &[DecidedTransaction]) -> BTreeSet<Bytes> {
    let writes = commits.iter().flat_map(|commit| commit.writes.system_writes());
    let descriptors = writes.filter(|write| table_of(write.key) == Some(DESCRIPTOR_TABLE));
    descriptors.map(|write| Bytes::copy_from_slice(write.key)).collect()
}

/// Whether two copies of a table store the same row under the same key.
fn has_same_keys(old: &Table, new: &Table) -> bool {
    let key = |table: &Table| {
        let index = table.stored().indexes.iter().find(|index| index.primary)?;
        Some(index.columns.clone())
    };
    key(old) == key(new) && old.sent_as.oid == new.sent_as.oid
}

/// Whether to send the differences between the two copies of a rewritten table, instead of deleting
/// and inserting all rows. Fails if the publications permit neither.
fn is_matched_by_key(old: &Table, new: &Table, time: Timestamp) -> SqlResult<bool> {
    let by_primary_key = old.identity == IdentityKind::Key
        && new.sent_as.marks.replica_identity == ReplicaIdentity::Default
        && identity(&old.sent_as) == identity(&new.sent_as);
    let Operations { insert, update, delete, .. } = new.operations;
    let may_replace = insert && delete && old.operations.delete;
    if has_same_keys(old, new) && (by_primary_key || !may_replace && !update) {
        return Ok(true);
    }
    if may_replace || !(insert || update || delete) {
        return Ok(false);
    }
    let message = format!(
        "cannot send a transaction that both rewrites and changes table \"{}\"",
        new.stored().name
    );
    Err(SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message)
        .detail("Its rows cannot be matched by key, and inserts or deletes are not published.")
        .hint(skipping_hint(time)))
}

fn skipping_hint(time: Timestamp) -> String {
    format!(
        "Advancing the slot to {} skips the whole transaction. Then copy its tables again.",
        lsn::end(time)
    )
}

/// The truncations to send. A partition that is sent as its ancestor counts only if all partitions
/// of that ancestor are truncated, as in PostgreSQL.
fn truncation(catalog: &Catalog, mut tables: Vec<Arc<Table>>) -> Change {
    let truncated: HashSet<Oid> = tables.iter().map(|table| table.stored().oid).collect();
    let is_emptied = |oid: &Oid| {
        truncated.contains(oid) || catalog.relation(*oid).is_some_and(|one| one.is_partitioned())
    };
    let mut seen = HashSet::new();
    tables.retain(|table| {
        let root = table.sent_as.oid;
        table.operations.truncate
            && seen.insert(root)
            && (root == table.stored().oid || catalog.with_descendants(root).iter().all(is_emptied))
    });
    Change::Truncate(tables)
}

/// The tables to which `commits` give a new storage id.
#[derive(Default)]
struct NewStorage {
    ids: BTreeSet<TableId>,
    truncated: Vec<Arc<Table>>,
    sources: Vec<Source>,
}

impl NewStorage {
    fn find(
        commits: &[DecidedTransaction],
        before: &mut Tables,
        after: &mut Tables,
        time: Timestamp,
    ) -> SqlResult<NewStorage> {
        let mut found = NewStorage::default();
        let marked = |read: fn(&DecidedTransaction) -> Vec<Oid>| -> HashSet<Oid> {
            commits.iter().flat_map(read).collect()
        };
        let truncated = marked(export_markers::truncated_tables);
        let written = marked(export_markers::written_tables);
        let writes = commits.iter().flat_map(|commit| commit.writes.system_writes());
        for write in writes.filter(|write| table_of(write.key) == Some(DESCRIPTOR_TABLE)) {
            let Some(Descriptor::Relation(relation)) = write.value.and_then(Descriptor::decode)
            else {
                continue;
            };
            if before.catalog.relation_of_table(relation.table_id).is_some() {
                continue;
            }
            let Some(new) = after.get(relation.table_id)? else { continue };
            found.ids.insert(relation.table_id);
            let Some(old_id) = before.catalog.relation(relation.oid).map(|old| old.table_id) else {
                found.sources.push(Source::Loaded(new));
                continue;
            };
            if truncated.contains(&relation.oid) {
                found.truncated.push(Arc::clone(&new));
                found.sources.push(Source::Loaded(new));
            } else if written.contains(&relation.oid) {
                found.sources.push(match before.get(old_id)? {
                    Some(old) => {
                        let is_matched = is_matched_by_key(&old, &new, time)?;
                        Source::Rewritten { old: old.identified(), new, is_matched }
                    }
                    None => Source::Loaded(new),
                });
            }
        }
        Ok(found)
    }
}

/// The rows and the unique index entries that `commits` write themselves, to the tables that
/// `table_of_id` returns.
fn direct_writes(
    commits: &[DecidedTransaction],
    mut table_of_id: impl FnMut(TableId) -> SqlResult<Option<Arc<Table>>>,
) -> SqlResult<(Vec<Write>, Vec<Write>)> {
    let mut sent = |key: &[u8]| table_of(key).map_or(Ok(None), &mut table_of_id);
    // Commits with equal timestamps may both have a delta on one row.
    let (mut rows, mut entries, mut incremented) = (Vec::new(), Vec::new(), BTreeMap::new());
    for commit in commits {
        for write in &commit.writes {
            let Some(table) = sent(write.key)? else { continue };
            let is_in =
                |index: &u16| write.key.starts_with(&prefix(table.stored().table_id, *index));
            let list = match is_in(&PRIMARY_INDEX) {
                true => &mut rows,
                false if table.unique_indexes.iter().any(is_in) => &mut entries,
                false => continue,
            };
            let row = write.value.map(|value| commit.writes.share(value));
            let new = row.map_or(NewRow::Deleted, NewRow::Written);
            list.push(Write { table, key: commit.writes.share(write.key), new });
        }
        for delta in &commit.row_deltas {
            incremented.extend(sent(&delta.key)?.map(|table| (delta.key.clone(), table)));
        }
    }
    let write = |(key, table)| Write { table, key, new: NewRow::Incremented };
    rows.extend(incremented.into_iter().map(write));
    Ok((rows, entries))
}

/// Sorts the increments at the end of `writes` by descending [`lsn::counter_lead`], if they can have
/// those leads. Returns whether they can.
fn order_increments(writes: &mut [Write]) -> bool {
    let (count, start) = (writes.len(), writes.partition_point(|write| !write.is_increment()));
    let (increments, lead) = (&mut writes[start..], |write: &Write| lsn::counter_lead(&write.key));
    let is_allowed = lsn::allows_counter_leads(increments.iter().map(lead), 2 * count as u64);
    if is_allowed {
        increments.sort_by_cached_key(|write| std::cmp::Reverse(lead(write)));
    }
    is_allowed
}

fn chunked(writes: impl Iterator<Item = SqlResult<Write>> + Send + 'static) -> Chunks<Write> {
    let mut writes = writes.fuse();
    Box::new(std::iter::from_fn(move || {
        let (mut chunk, mut bytes) = (Vec::new(), 0);
        while chunk.len() < CHUNK_ROWS.get() && bytes < CHUNK_BYTES {
            let write = match writes.next() {
                None => break,
                Some(Err(error)) => return Some(Err(error)),
                Some(Ok(write)) => write,
            };
            if let NewRow::Written(row) = &write.new {
                bytes += row.len();
            }
            chunk.push(write);
        }
        (!chunk.is_empty()).then_some(Ok(chunk))
    }))
}

impl Reader {
    pub fn new(storage: &Arc<dyn ReadStorage>, transaction: &FeedTransaction) -> Reader {
        Reader {
            storage: Arc::clone(storage),
            tau: transaction.stored_at,
            time: transaction.time,
            versions: Arc::new(Versions::new(storage, transaction)),
            displaced: Arc::default(),
            most: Arc::default(),
        }
    }

    /// The changes of `commits`. `before` is given if they change the catalog.
    pub fn changes(
        self,
        commits: &[DecidedTransaction],
        before: Option<&mut Tables>,
        after: &mut Tables,
    ) -> SqlResult<Changes> {
        let earlier = before.as_ref().map(|tables| Arc::clone(&tables.catalog));
        let NewStorage { ids, truncated, mut sources } = match before {
            Some(before) => NewStorage::find(commits, before, after, self.time)?,
            None => NewStorage::default(),
        };
        let mut table_of_id = |id: TableId| -> SqlResult<Option<Arc<Table>>> {
            let table = after.get(id)?.filter(|_| !ids.contains(&id));
            Ok(table.map(|table| table.since(earlier.as_deref())))
        };
        for state in self.published(commits)? {
            for id in &state.tables {
                sources.extend(table_of_id(*id)?.map(|table| Source::Staged(table, state.clone())));
            }
        }
        let (mut writes, mut entries) = direct_writes(commits, table_of_id)?;
        let most = Arc::clone(&self.most);
        let has_counters = sources.is_empty() && order_increments(&mut writes);
        let is_small = sources.is_empty() && writes.len() <= CHUNK_ROWS.get();
        if is_small {
            self.find_displaced(std::mem::take(&mut entries))?;
            self.survey_writes(&writes)?;
            let mut left = VecDeque::from(writes.clone());
            let mut changes = self.compare(&mut left)?;
            if left.is_empty() {
                changes.retain(Change::is_published);
                changes.sort_by_key(Change::pass);
                let chunks = Box::new(std::iter::once(Ok(changes)));
                return Ok(Changes { chunks, most, has_counters });
            }
        }
        most.fetch_add(u64::from(!truncated.is_empty()), Ordering::Relaxed);
        let mut entries = vec![chunked(entries.into_iter().map(Ok))];
        for source in &sources {
            match source {
                Source::Staged(table, state) => {
                    let staged = |index: &u16| self.staged(Arc::clone(table), state, *index);
                    entries.extend(table.unique_indexes.iter().map(staged));
                }
                Source::Rewritten { old, new, is_matched: true } => {
                    let copied = |index: &u16| self.copied_entries(old, new, *index);
                    entries.extend(new.unique_indexes.iter().filter_map(copied));
                }
                Source::Rewritten { .. } | Source::Writes(_) | Source::Loaded(_) => {}
            }
        }
        let reader = self.clone();
        let search = (entries.into_iter().flatten())
            .map(move |entries| reader.find_displaced(entries?).map(|()| Vec::new()));
        let writes = Source::Writes(writes.into());
        sources.push(writes.clone());
        let surveys = sources.iter().filter(|_| !is_small).map(|source| self.survey(source));
        let survey = Vec::from_iter(surveys).into_iter().flatten();
        let increments = self.pass(writes, Pass::Increments);
        let first = std::iter::once(Ok(vec![truncation(&after.catalog, truncated)]));
        let passes = [Pass::Deletes, Pass::Updates, Pass::Inserts].into_iter();
        let rows = passes.flat_map(move |pass| {
            let reader = self.clone();
            sources.clone().into_iter().flat_map(move |source| reader.pass(source, pass))
        });
        let chunks = search.chain(survey).chain(first).chain(rows).chain(increments).map(|chunk| {
            chunk.map(|changes| changes.into_iter().filter(Change::is_published).collect())
        });
        Ok(Changes { chunks: Box::new(chunks), most, has_counters })
    }

    /// Counts the rows of `source`, and finds those that an exclusion constraint displaces. All
    /// chunks are empty.
    fn survey(&self, source: &Source) -> Chunks<Change> {
        let reader = self.clone();
        let scans = match source {
            Source::Writes(_) | Source::Staged(..) => {
                let survey = move |chunk: SqlResult<Vec<Write>>| reader.survey_writes(&chunk?);
                return Box::new(
                    self.writes(source).map(survey).map(|done| done.map(|()| Vec::new())),
                );
            }
            Source::Loaded(table) if !table.operations.insert => Vec::new(),
            Source::Loaded(table) => vec![self.scan(table, PRIMARY_INDEX, self.tau)],
            Source::Rewritten { old, new, .. } => {
                if !new.excluding_columns.is_empty() {
                    self.displaced.lock().add_table(old);
                }
                let before = self.scan(old, PRIMARY_INDEX, self.tau.previous());
                vec![before, self.scan(new, PRIMARY_INDEX, self.tau)]
            }
        };
        Box::new(scans.into_iter().flatten().map(move |rows| {
            reader.most.fetch_add(rows?.len() as u64, Ordering::Relaxed);
            Ok(Vec::new())
        }))
    }

    fn survey_writes(&self, writes: &[Write]) -> SqlResult<()> {
        self.most.fetch_add(2 * writes.len() as u64, Ordering::Relaxed);
        let constrained = writes.iter().filter(|write| !write.table.excluding_columns.is_empty());
        let written = Vec::from_iter(constrained.filter_map(|write| match &write.new {
            NewRow::Written(row) => Some((write, row)),
            NewRow::Deleted | NewRow::Stored | NewRow::Incremented => None,
        }));
        for group in written.chunks(self.group_size()) {
            let old_rows = self.old_rows(group.iter().map(|(write, _)| *write))?;
            for ((write, new), old) in group.iter().zip(old_rows) {
                let Some(old) = old else { continue };
                self.displaced.lock().note_update(&write.table, write.key.clone(), &old, new)?;
            }
        }
        Ok(())
    }

    /// The writes of `source`. A table that is read from storage has none.
    fn writes(&self, source: &Source) -> Chunks<Write> {
        match source.clone() {
            Source::Writes(writes) => {
                chunked((0..writes.len()).map(move |index| Ok(writes[index].clone())))
            }
            Source::Staged(table, state) => self.staged(table, &state, PRIMARY_INDEX),
            Source::Loaded(_) | Source::Rewritten { .. } => Box::new(std::iter::empty()),
        }
    }

    /// The large transactions whose commit point is among `commits`.
    fn published(&self, commits: &[DecidedTransaction]) -> SqlResult<Vec<State>> {
        let start = prefix(STAGED_TABLE, PRIMARY_INDEX);
        let writes = commits.iter().flat_map(|commit| commit.writes.system_writes());
        let rows = writes.filter(|write| write.key.starts_with(&start)).filter_map(|one| one.value);
        let mut published = Vec::new();
        for row in rows {
            let state = State::decode(row).map_err(errors::from_read)?;
            if state.phase != Phase::Published {
                continue;
            }
            let earlier = State::read(&*self.storage, state.id, self.tau.previous());
            if earlier.map_err(errors::from_read)?.is_none_or(|one| one.phase != Phase::Published) {
                published.push(state);
            }
        }
        Ok(published)
    }

    /// A large transaction's writes to one index of `table`.
    fn staged(&self, table: Arc<Table>, state: &State, index: u16) -> Chunks<Write> {
        let blocks = BlockReader::new(&self.storage, state, self.tau);
        let of_kind = |kind| {
            let claims = blocks.range(index_range(&table, index), Direction::Ascending, Some(kind));
            claims.with_rows().map(move |claim| claim.map(|claim| (kind, claim)))
        };
        let claims = of_kind(Kind::Undo).chain(of_kind(Kind::Redo));
        chunked(claims.filter_map(move |claim| {
            let write = claim.map_err(errors::from_read).map(|(kind, claim)| {
                let new = match (kind, claim.write?) {
                    (Kind::Undo, _) => NewRow::Stored,
                    (Kind::Redo, row) => row.map_or(NewRow::Deleted, NewRow::Written),
                };
                Some(Write { table: Arc::clone(&table), key: claim.key, new })
            });
            write.transpose()
        }))
    }

    /// The entries of one index of a rewritten table, as if they were writes to its old copy. `None`
    /// if the index is new.
    fn copied_entries(&self, old: &Arc<Table>, new: &Table, index: u16) -> Option<Chunks<Write>> {
        let name = &new.stored().indexes.iter().find(|one| one.number == index)?.name;
        let number = old.stored().indexes.iter().find(|one| one.name == *name)?.number;
        let (start, old) = (prefix(old.stored().table_id, number), Arc::clone(old));
        Some(Box::new(self.scan(new, index, self.tau).map(move |entries| {
            let write = |(key, value): (Bytes, Bytes)| Write {
                table: Arc::clone(&old),
                key: [&start[..], &key[PREFIX_BYTES..]].concat().into(),
                new: NewRow::Written(value),
            };
            Ok(entries?.into_iter().map(write).collect())
        })))
    }

    fn find_displaced(&self, entries: Vec<Write>) -> SqlResult<()> {
        let written = entries.into_iter().filter_map(|Write { table, key, new }| match new {
            NewRow::Written(value) => Some((table, key, value)),
            NewRow::Deleted | NewRow::Stored | NewRow::Incremented => None,
        });
        self.displaced.lock().note(written.collect(), |keys| self.get(keys, self.tau.previous()))
    }

    fn is_displaced(&self, write: &Write) -> bool {
        let Table { unique_indexes, excluding_columns, .. } = &*write.table;
        let is_constrained = !unique_indexes.is_empty() || !excluding_columns.is_empty();
        is_constrained && !write.is_increment() && self.displaced.lock().contains(&write.key)
    }

    fn pass(&self, source: Source, pass: Pass) -> Chunks<Change> {
        let mut writes = match source {
            Source::Writes(_) | Source::Staged(..) => self.writes(&source),
            Source::Loaded(table) if pass == Pass::Inserts && table.operations.insert => {
                let inserts = move |rows: Vec<(Bytes, Bytes)>, table: &Arc<Table>| {
                    let insert = |(_, new)| Change::Insert { table: Arc::clone(table), new };
                    rows.into_iter().map(insert).collect()
                };
                let rows = self.scan(&table, PRIMARY_INDEX, self.tau);
                return Box::new(rows.map(move |rows| Ok(inserts(rows?, &table))));
            }
            Source::Loaded(_) => return Box::new(std::iter::empty()),
            Source::Rewritten { old, new, is_matched } => {
                return self.rewritten(old, new, is_matched, pass);
            }
        };
        let (reader, mut left) = (self.clone(), VecDeque::new());
        Box::new(std::iter::from_fn(move || {
            if left.is_empty() {
                left = match writes.next()? {
                    Ok(chunk) => VecDeque::from(chunk),
                    Err(error) => return Some(Err(error)),
                };
                left.retain(|write| write.is_increment() == (pass == Pass::Increments));
                left.retain(|write| {
                    matches!(write.new, NewRow::Deleted) == (pass == Pass::Deletes)
                        || reader.is_displaced(write)
                });
            }
            Some(reader.compare(&mut left).map(|mut changes| {
                changes.retain(|change| change.pass() == pass);
                changes
            }))
        }))
    }

    fn get(&self, keys: &[Bytes], tau: Timestamp) -> SqlResult<Vec<Option<Bytes>>> {
        match keys.is_empty() {
            true => Ok(Vec::new()),
            false => self.versions.get(keys, tau),
        }
    }

    /// The rows that `writes` have replaced.
    fn old_rows<'a>(
        &self,
        writes: impl Iterator<Item = &'a Write>,
    ) -> SqlResult<Vec<Option<Bytes>>> {
        let keys = Vec::from_iter(writes.map(|write| write.key.clone()));
        // Without the old row, an insert cannot be told from an update.
        self.get(&keys, self.tau.previous()).map_err(|error| match error.sqlstate() {
            sqlstate::DATA_CORRUPTED => error.hint(skipping_hint(self.time)),
            _ => error,
        })
    }

    /// How many rows to read at once.
    fn group_size(&self) -> usize {
        if self.storage.is_remote() { REMOTE_ROWS } else { 1 }
    }

    /// Takes writes from the front of `left`, and compares each with the row that it replaced. Stops
    /// once it has read [`CHUNK_BYTES`].
    fn compare(&self, left: &mut VecDeque<Write>) -> SqlResult<Vec<Change>> {
        let (mut changes, mut bytes) = (Vec::with_capacity(left.len()), 0);
        while !left.is_empty() && bytes < CHUNK_BYTES {
            let group = left.drain(..left.len().min(self.group_size())).collect();
            bytes += self.compare_group(group, &mut changes)?;
        }
        Ok(changes)
    }

    /// Loads the large values that are sent. Of a row from before the commit, those are the values
    /// of its replica identity, or all if it has none. A row filter may read any value.
    fn load(
        &self,
        table: &Table,
        key: &[u8],
        row: Option<Bytes>,
        tau: Timestamp,
    ) -> SqlResult<Option<Bytes>> {
        let Some(row) = row else { return Ok(None) };
        if referenced_bytes(&row) == 0 {
            return Ok(Some(row));
        }
        let sends_all = tau == self.tau || table.identity != IdentityKind::Key;
        let is_filtered = !table.filter.is_empty();
        let sent = table.columns.iter().filter(|column| sends_all || column.is_key);
        let sent = sent.map(|column| column.position);
        let wanted = if is_filtered { Wanted::All } else { Wanted::columns(sent) };
        self.versions.large_values(tau).load(key, row, &wanted).map(Some)
    }

    /// Returns the size of the rows that were read.
    fn compare_group(&self, writes: Vec<Write>, changes: &mut Vec<Change>) -> SqlResult<usize> {
        let old_rows = self.old_rows(writes.iter())?;
        let stored =
            writes.iter().filter(|write| matches!(write.new, NewRow::Stored | NewRow::Incremented));
        let stored =
            self.get(&stored.map(|write| write.key.clone()).collect::<Vec<_>>(), self.tau)?;
        let (mut stored, mut bytes) = (stored.into_iter(), 0);
        for (write, old) in writes.into_iter().zip(old_rows) {
            let lead = write.is_increment().then(|| lsn::counter_lead(&write.key));
            let (is_displaced, table) = (self.is_displaced(&write), write.table);
            let new = match write.new {
                NewRow::Deleted => None,
                NewRow::Written(row) => Some(row),
                NewRow::Stored | NewRow::Incremented => stored.next().flatten(),
            };
            let old = self.load(&table, &write.key, old, self.tau.previous())?;
            let new = self.load(&table, &write.key, new, self.tau)?;
            bytes += old.iter().chain(&new).map(Bytes::len).sum::<usize>();
            match (old, new) {
                (old @ Some(_), Some(new)) if !is_displaced => {
                    changes.push(Change::Update { table, old, new, lead });
                }
                (old, new) => {
                    let delete = |old| Change::Delete { table: Arc::clone(&table), old };
                    changes.extend(old.map(delete));
                    changes.extend(new.map(|new| Change::Insert { table, new }));
                }
            }
        }
        Ok(bytes)
    }

    /// The keys and values of an index at `tau`. Each chunk is a new scan, so that a slow consumer
    /// does not keep the storage engine from deleting old files.
    fn scan(&self, table: &Table, index: u16, tau: Timestamp) -> Chunks<(Bytes, Bytes)> {
        let (storage, (start, end)) = (Arc::clone(&self.storage), index_range(table, index));
        let mut next = Some(start);
        let read = move |start: Bytes, next: &mut Option<Bytes>| {
            let (end, direction) = (end.clone(), Direction::Ascending);
            let request = ScanRequest { start, end, tau, direction, filter: None, limit: None };
            let page = Page::read(&*storage, request, CHUNK_ROWS.get()).and_then(Page::unpack);
            let page = page.map_err(errors::from_read)?;
            let (mut rows, mut more) = (Vec::from(page.rows), page.more);
            if index == PRIMARY_INDEX {
                let loaded =
                    LargeValues::in_storage(&storage, tau).load_first(&mut rows, &Wanted::All)?;
                more |= loaded < rows.len();
                rows.truncate(loaded);
            }
            *next = rows.last().filter(|_| more).map(|last| [&last.key[..], &[0]].concat().into());
            Ok(rows.into_iter().map(|row| (row.key, row.value)).collect())
        };
        Box::new(std::iter::from_fn(move || Some(read(next.take()?, &mut next))))
    }

    /// The changes that turn the old copy of a rewritten table into the new one.
    fn rewritten(
        &self,
        old: Arc<Table>,
        new: Arc<Table>,
        is_matched: bool,
        pass: Pass,
    ) -> Chunks<Change> {
        let (reader, before, at) = (self.clone(), self.tau.previous(), self.tau);
        let (rows, other, other_tau) = match pass == Pass::Deletes {
            true => (self.scan(&old, PRIMARY_INDEX, before), new.codec.row_prefix(), at),
            false => (self.scan(&new, PRIMARY_INDEX, at), old.codec.row_prefix(), before),
        };
        let change = move |row: &Bytes, counterpart: Option<Bytes>| match (pass, counterpart) {
            (Pass::Deletes, None) => {
                Some(Change::Delete { table: Arc::clone(&old), old: row.clone() })
            }
            (Pass::Inserts, None) => {
                Some(Change::Insert { table: Arc::clone(&new), new: row.clone() })
            }
            (Pass::Updates, Some(earlier)) if earlier != *row => Some(Change::Update {
                table: Arc::clone(&new),
                old: None,
                new: row.clone(),
                lead: None,
            }),
            (
                Pass::Truncates | Pass::Deletes | Pass::Updates | Pass::Inserts | Pass::Increments,
                _,
            ) => None,
        };
        Box::new(rows.map(move |rows| {
            let key = |(key, _): &(Bytes, Bytes)| -> Bytes {
                [&other[..], &key[PREFIX_BYTES..]].concat().into()
            };
            let mut changes = Vec::new();
            for group in rows?.chunks(reader.group_size()) {
                let keys: Vec<Bytes> = group.iter().map(key).collect();
                let counterparts = match is_matched {
                    true => reader.get(&keys, other_tau)?,
                    false => vec![None; group.len()],
                };
                let displaced = reader.displaced.lock();
                for (((own, row), other), counterpart) in group.iter().zip(&keys).zip(counterparts)
                {
                    let old_key = if pass == Pass::Deletes { own } else { other };
                    let values = LargeValues::in_storage(&reader.storage, other_tau);
                    let counterpart = match counterpart {
                        Some(row) if pass == Pass::Updates => {
                            Some(values.load(other, row, &Wanted::All)?)
                        }
                        unloaded => unloaded,
                    };
                    changes
                        .extend(change(row, counterpart.filter(|_| !displaced.contains(old_key))));
                }
            }
            Ok(changes)
        }))
    }
}
