//! Builds approximate vector indexes, and caches their centroids.
//!
//! Centroids are stored under the index's key prefix. Those of a growing index have a version. The
//! others never change, but their prefix can be reused once the retention of row versions has passed. So
//! the period of that length in which the snapshot lies serves as their version. TRUNCATE keeps an
//! index's OID, but gives it a new prefix.

use std::sync::Arc;

use bytes::Bytes;
use catalog::Relation;
use executor::bulk::{EntryEncoder, PairSink};
use executor::vector_lists::Lists;
use executor::vector_lists::entries::Entry;
use executor::vector_lists::growing::{self, BlockWriter, Summary};
use executor::{Environment, RowCodec};
use functions::vector_index::VectorClass;
use protocol::key::prefix;
use protocol::threshold::Threshold;
use protocol::transaction::Write;
use types::{SqlError, SqlResult, sqlstate};
use vectors::kmeans::Sample;

use crate::execution::bulk_load::{Batches, new_sorter};
use crate::execution::ddl::row_work;
use crate::execution::environment::StatementEnvironment;

/// The capacity of the centroid cache.
const MAXIMUM_CACHED_BYTES: Threshold = Threshold::new(256 << 20, 512..=4_096);
/// The default number of lists of an `ivfflat` index, as in pgvector.
const DEFAULT_LISTS: usize = 100;
/// The number of rows that centroids are computed from: for each list of `ivfflat`, and in all.
const SAMPLE_PER_LIST: usize = 30;
const SAMPLE_ROWS_MAX: usize = 40_000;
/// A growing index is built with at most one list for this many sampled rows.
const SAMPLE_PER_LIST_MIN: usize = 8;

/// The centroids of an index, from the statement's cache, the node's cache or storage.
pub fn lists(
    environment: &StatementEnvironment,
    codec: &RowCodec,
    position: usize,
) -> SqlResult<Arc<Lists>> {
    let relation = codec.relation();
    let index = &relation.indexes[position];
    let id = (relation.table_id, index.number);
    if let Some(found) = environment.caches.vector_lists(id) {
        return Ok(found);
    }
    let start = prefix(relation.table_id, index.number);
    let scan = |request| environment.scan_latest(request);
    let read = || Lists::read(class(relation, position)?, &start, scan);
    let retention = environment.services.config.version_retention.as_nanos().max(1);
    let period = u128::from(environment.transaction.tau_start().0) / retention;
    let version = Bytes::copy_from_slice(&period.to_be_bytes());
    let lists = cached(environment, relation, position, Some(version), read)?;
    environment.caches.set_vector_lists(id, Arc::clone(&lists));
    Ok(lists)
}

/// The centroids of a growing index at the snapshot, from the node's cache or storage.
pub fn growing_lists(
    environment: &StatementEnvironment,
    codec: &RowCodec,
    position: usize,
) -> SqlResult<Arc<Lists>> {
    let (relation, class) = (codec.relation(), class(codec.relation(), position)?);
    let start = prefix(relation.table_id, relation.indexes[position].number);
    let Some(version) = environment.get(&growing::version_key(&start))? else {
        return Ok(Arc::new(Lists::one(class)));
    };
    let read = || Lists::read(class, &growing::lists_prefix(&start), |all| environment.scan(all));
    cached(environment, relation, position, Some(Bytes::copy_from_slice(&version)), read)
}

fn cached(
    environment: &StatementEnvironment,
    relation: &Relation,
    position: usize,
    version: Option<Bytes>,
    read: impl FnOnce() -> SqlResult<Lists>,
) -> SqlResult<Arc<Lists>> {
    // Bypass the node's centroid cache if a function has run DDL in this transaction. That DDL may
    // be rolled back, and the id of an index that it created may then be reused.
    if environment.session.changed().1.is_some() {
        return read().map(Arc::new);
    }
    let (cache, index) = (&environment.services.vector_lists, &relation.indexes[position]);
    let key = (index.oid, relation.table_id, index.number);
    if let Some((_, lists)) = cache.get(&key).filter(|found| found.0 == version) {
        return Ok(lists);
    }
    let lists = Arc::new(read()?);
    cache.insert(key, (version, Arc::clone(&lists)), lists.bytes(), MAXIMUM_CACHED_BYTES.get());
    Ok(lists)
}

/// A version for centroids that have changed. It is random, because their commit may fail.
pub fn new_version() -> Bytes {
    Bytes::copy_from_slice(&rand::random::<[u8; 16]>())
}

fn class(relation: &Relation, position: usize) -> SqlResult<VectorClass> {
    relation.indexes[position]
        .vector_class()
        .ok_or_else(|| SqlError::new(sqlstate::INTERNAL_ERROR, "index is not a vector index"))
}

/// Builds a growing index: trains its centroids, and packs each entry into the nearest list.
pub fn build_growing(
    environment: &Arc<StatementEnvironment>,
    relation: &Arc<Relation>,
    position: usize,
) -> SqlResult<()> {
    let (lists, rows) = centres(environment, relation, position)?;
    if rows == 0 {
        return Ok(());
    }
    let start = prefix(relation.table_id, relation.indexes[position].number);
    let (codec, target) = (RowCodec::new(relation)?, environment.target(relation.oid)?);
    let mut encoder =
        EntryEncoder::new(&**environment, &codec, position, target.indexes.get(position))?;
    let mut sorter = new_sorter(&environment.services);
    let sink: PairSink<'_> = &mut |key, value| sorter.push(key, value);
    let mut writer = BlockWriter::new(&start, Summary::default());
    row_work::each_row(environment, relation, |rows| {
        let mut encoded = Vec::new();
        for row in rows {
            encoder.encode(&row.key, &row.value, &mut |_, entry| {
                encoded.extend_from_slice(entry);
                Ok(())
            })?;
        }
        let entries = Entry::all(&encoded)?;
        let nearest = growing::nearest_lists(&lists, &entries);
        nearest.into_iter().zip(entries).try_for_each(|(list, entry)| writer.add(list, entry, sink))
    })?;
    writer.flush(sink)?;
    let usual = growing::list_entries(rows, lists.centres().dimensions());
    for list in lists.numbers() {
        let counts = writer.summary.lists.entry(*list).or_default();
        counts.settled = counts.entries.min(usual);
    }
    for (key, value) in lists.rows(&growing::lists_prefix(&start)) {
        sink(&key, &value)?;
    }
    sink(&growing::summary_key(&start), &writer.summary.encode())?;
    sink(&growing::version_key(&start), &new_version())?;
    Batches::new(&environment.services, relation, sorter)?.load(environment)
}

/// Trains the centroids that the writers of a new vector index use, and stores them.
pub fn train(
    environment: &Arc<StatementEnvironment>,
    relation: &Arc<Relation>,
    position: usize,
) -> SqlResult<()> {
    let (lists, _) = centres(environment, relation, position)?;
    store(environment, relation, position, lists)
}

/// Trains centroids on a sample of the indexed rows. Also returns the number of those rows.
fn centres(
    environment: &Arc<StatementEnvironment>,
    relation: &Arc<Relation>,
    position: usize,
) -> SqlResult<(Lists, u64)> {
    let index = &relation.indexes[position];
    let requested = index.options.iter().find(|(name, _)| name == "lists");
    let requested = requested.and_then(|(_, value)| value.parse().ok()).unwrap_or(DEFAULT_LISTS);
    let is_fixed = index.access_method() == "ivfflat";
    let sample_size = if is_fixed { requested * SAMPLE_PER_LIST } else { SAMPLE_ROWS_MAX };
    let mut sample = Sample::new(sample_size.min(SAMPLE_ROWS_MAX), index.oid.into());
    let target = environment.target(relation.oid)?;
    let codec = RowCodec::new(relation)?;
    row_work::each_row(environment, relation, |stored| {
        let mut rows = Vec::with_capacity(stored.len());
        for row in stored {
            rows.push((row.key.clone(), codec.decode(&row.value)?));
        }
        let bound = target.indexes.get(position);
        executor::sample_vectors(&**environment, &codec, position, bound, &rows, &mut sample)
    })?;
    let rows = sample.seen();
    let count = if is_fixed {
        requested
    } else {
        let lists = rows / growing::list_entries(rows, sample.points().dimensions());
        (lists as usize).min(sample.points().len() / SAMPLE_PER_LIST_MIN).max(1)
    };
    let check = || environment.check_interrupts_now();
    Ok((Lists::train(class(relation, position)?.metric, sample, count, &check)?, rows))
}

/// Copies the centroids that writers use to a rewritten table. A growing index has none, so its job
/// forms the lists again.
pub fn carry_over(
    environment: &Arc<StatementEnvironment>,
    old: &Relation,
    new: &Relation,
) -> SqlResult<()> {
    for (position, index) in new.indexes.iter().enumerate().filter(|(_, index)| index.is_vector()) {
        let lists = match old.indexes.iter().find(|before| before.oid == index.oid) {
            Some(before) => {
                let start = prefix(old.table_id, before.number);
                let scan = |request| environment.scan_latest(request);
                Lists::read(class(new, position)?, &start, scan)?
            }
            None => Lists::one(class(new, position)?),
        };
        store(environment, new, position, lists)?;
    }
    Ok(())
}

fn store(
    environment: &Arc<StatementEnvironment>,
    relation: &Relation,
    position: usize,
    lists: Lists,
) -> SqlResult<()> {
    let number = relation.indexes[position].number;
    for (key, value) in lists.rows(&prefix(relation.table_id, number)) {
        environment.write(Write { key, value: Some(value), class: None })?;
    }
    environment.caches.set_vector_lists((relation.table_id, number), Arc::new(lists));
    Ok(())
}
