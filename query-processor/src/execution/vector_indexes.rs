//! Trains and caches the centroids of approximate vector indexes.
//!
//! Centroids are stored under the index's key prefix and never change. That prefix is never reused,
//! so a cached entry stays valid. TRUNCATE keeps an index's OID, but gives it a new prefix.

use std::sync::Arc;

use catalog::Relation;
use executor::vector_lists::generations::TRAINING_ROWS_MIN;
use executor::vector_lists::{Lists, Reservoir, SAMPLE_PER_LIST, SAMPLE_ROWS_MAX};
use executor::{Environment, RowCodec};
use functions::vector_index::VectorClass;
use protocol::Feature;
use protocol::key::prefix;
use protocol::threshold::Threshold;
use protocol::transaction::Write;
use types::{SqlError, SqlResult, sqlstate};

use crate::execution::ddl::row_work;
use crate::execution::environment::StatementEnvironment;

/// The centroid cache is cleared when it holds this many vector indexes. An index whose centroids
/// exceed `MAXIMUM_CACHED_BYTES` is not cached, so each statement reads them again.
const MAXIMUM_CACHED: Threshold = Threshold::new(64, 1..=2);
const MAXIMUM_CACHED_BYTES: usize = 8 << 20;
/// The maximum number of lists (clusters of vectors) in an `hnsw` index. Up to this limit, the
/// number of lists is the square root of the row count.
const LISTS_MAX: u64 = 1_000;
/// The default number of lists of an `ivfflat` index, as in pgvector.
const DEFAULT_LISTS: usize = 100;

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
    // Bypass the node's centroid cache if a function has run DDL in this transaction. That DDL may
    // be rolled back, and the id of an index that it created may then be reused.
    let is_cacheable = environment.session.changed().1.is_none();
    let cache = &environment.services.vector_lists;
    let key = (index.oid, relation.table_id, index.number);
    if is_cacheable && let Some(found) = cache.get(&key) {
        return Ok(Arc::clone(&found));
    }
    let start = prefix(relation.table_id, index.number);
    let scan = |request| environment.scan_latest(request);
    let read = Arc::new(Lists::read(class(relation, position)?, &start, scan)?);
    environment.caches.set_vector_lists(id, Arc::clone(&read));
    if is_cacheable && read.bytes() <= MAXIMUM_CACHED_BYTES {
        if cache.len() >= MAXIMUM_CACHED.get() {
            cache.clear();
        }
        cache.insert(key, Arc::clone(&read));
    }
    Ok(read)
}

pub fn class(relation: &Relation, position: usize) -> SqlResult<VectorClass> {
    relation.indexes[position]
        .vector_class()
        .ok_or_else(|| SqlError::new(sqlstate::INTERNAL_ERROR, "index is not a vector index"))
}

/// Trains the centroids of a new vector index on the table's existing rows, and stores them. An
/// `hnsw` index on too few rows is left untrained; a background job trains it once the table has
/// grown.
pub fn train(
    environment: &Arc<StatementEnvironment>,
    relation: &Arc<Relation>,
    position: usize,
) -> SqlResult<()> {
    let (mut lists, rows) = centres(environment, relation, position)?;
    if rows < TRAINING_ROWS_MIN
        && relation.indexes[position].method == "hnsw"
        && !relation.is_temporary()
        && environment.services.has(Feature::GrowingVectorIndexes)
    {
        lists = Lists::one(class(relation, position)?);
    }
    store(environment, relation, position, lists)
}

/// Trains centroids on a sample of the indexed rows. Also returns the number of those rows.
pub fn centres(
    environment: &Arc<StatementEnvironment>,
    relation: &Arc<Relation>,
    position: usize,
) -> SqlResult<(Lists, u64)> {
    let index = &relation.indexes[position];
    let requested = index.options.iter().find(|(name, _)| name == "lists");
    let requested = requested.and_then(|(_, value)| value.parse().ok()).unwrap_or(DEFAULT_LISTS);
    let is_fixed = index.method == "ivfflat";
    let sample_size = if is_fixed { requested * SAMPLE_PER_LIST } else { SAMPLE_ROWS_MAX };
    let mut sample = Reservoir::new(sample_size.min(SAMPLE_ROWS_MAX), index.oid.into());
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
    let count = if is_fixed { requested } else { rows.isqrt().clamp(1, LISTS_MAX) as usize };
    let check = || environment.check_interrupts_now();
    let seed = u64::from(index.oid);
    let lists =
        Lists::train(class(relation, position)?, &sample.into_sample(), count, seed, &check)?;
    Ok((lists, rows))
}

/// Copies the centroids of each vector index to a rewritten table.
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
