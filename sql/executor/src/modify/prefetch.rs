//! Reads or locks with one request what a batch of rows will need: their unique keys, or short
//! ranges of an index.

use bytes::Bytes;
use planner::expression::Expr;
use planner::plan::Update;
use protocol::pushdown::RangeReads;
use protocol::threshold::Threshold;
use types::{Datum, SqlResult};

use crate::batch::Batch;
use crate::context::Context;
use crate::environment::Environment;
use crate::evaluate::evaluate;
use crate::inspect::is_pushable;
use crate::locking::{self, Mode};
use crate::rows::{RowCodec, split_entry};

/// The minimum number of new rows for which keys are prefetched from local storage. From this
/// number on, one batched read is faster than separate reads.
const LOCAL_ROWS_MIN: Threshold = Threshold::new(64, 1..=4);

/// The most ranges, and the most other keys, that are prefetched together.
pub const RANGES: Threshold = Threshold::new(128, 2..=8);
pub const KEYS: Threshold = Threshold::new(1_024, 2..=8);

/// Prefetches ranges of one index. If they hold index entries of the table `entries_of`, returns the
/// keys of the first rows that those point to.
pub fn ranges(
    env: &dyn Environment,
    mut reads: RangeReads,
    entries_of: Option<&RowCodec>,
) -> SqlResult<Vec<Bytes>> {
    if reads.ranges.len() < 2 {
        return Ok(Vec::new());
    }
    reads.ranges.dedup();
    let entries = env.prefetch_ranges(reads)?;
    let Some(codec) = entries_of else { return Ok(Vec::new()) };
    let suffixes = entries.iter().take(KEYS.get()).map(|entry| split_entry(&entry.value));
    suffixes.map(|suffix| Ok(codec.row_key_from_suffix(suffix?.0))).collect()
}

/// Prefetches from remote storage the unique keys that `update` will give to its input `rows`.
pub fn updated_keys(update: &Update, rows: &Batch, context: &Context) -> SqlResult<()> {
    let relation = &update.target.relation;
    if rows.len() < 2 || !context.env().reads_remotely() || relation.is_partitioned() {
        return Ok(());
    }
    let codec = context.codec(relation)?;
    let is_unique = |(position, _): &&(usize, Expr)| {
        codec.indexes().iter().any(|one| one.unique && one.attributes.contains(&Some(*position)))
    };
    let assignments: Vec<_> = update.assignments.iter().filter(is_unique).collect();
    // The values are computed again when the rows are updated.
    if assignments.is_empty()
        || !context.statement().routines.is_empty()
        || !assignments.iter().all(|(_, value)| is_pushable(value))
    {
        return Ok(());
    }
    let mut keys = Vec::new();
    for old in rows {
        let mut new = old.to_vec();
        for (position, value) in &assignments {
            new[*position] = evaluate(value, old, &context.scope()).unwrap_or_default();
        }
        let [old, new] = [old, new.as_slice()].map(|row| keys_of(&codec, std::iter::once(row)));
        keys.extend(new.into_iter().filter(|key| !old.contains(key)));
    }
    context.env().prefetch(keys)
}

/// Prefetches the unique keys of new rows. This is only a hint: triggers and generated columns may
/// change the keys, and invalid rows fail when they are inserted.
pub fn unique_keys<'a, R: AsRef<[Datum]> + ?Sized + 'a>(
    env: &dyn Environment,
    codec: &RowCodec,
    rows: impl Iterator<Item = &'a R> + Clone,
) -> SqlResult<()> {
    let is_worthwhile =
        env.reads_remotely() || rows.clone().nth(LOCAL_ROWS_MIN.get() - 1).is_some();
    if !is_worthwhile || codec.relation().is_partitioned() {
        return Ok(());
    }
    env.prefetch(keys_of(codec, rows))
}

/// In locking mode under READ COMMITTED, locks the unique keys of a batch of new rows before the
/// rows are inserted. Stops before the first key that already exists. Does nothing if triggers or
/// generated columns could change the keys. Each insert still checks its own keys afterwards.
pub fn lock_new_keys<'a, R: AsRef<[Datum]> + ?Sized + 'a>(
    env: &dyn Environment,
    codec: &RowCodec,
    rows: impl Iterator<Item = &'a R> + Clone,
) -> SqlResult<()> {
    let Some(locks) = locking::for_writes(env).filter(|locks| locks.reads_latest()) else {
        return Ok(());
    };
    let relation = codec.relation();
    if rows.clone().nth(1).is_none()
        || relation.is_partitioned()
        || !relation.triggers.is_empty()
        || relation.live_columns().any(|column| column.is_generated())
    {
        return Ok(());
    }
    let mut absent = Vec::new();
    for key in keys_of(codec, rows) {
        if env.get_stored(&key, true)?.is_some() {
            break;
        }
        absent.push(key);
    }
    locks.lock_keys(&absent, Mode::KeyWrite).map(drop)
}

fn keys_of<'a, R: AsRef<[Datum]> + ?Sized + 'a>(
    codec: &RowCodec,
    rows: impl Iterator<Item = &'a R> + Clone,
) -> Vec<Bytes> {
    let mut keys = Vec::new();
    for (position, index) in codec.indexes().iter().enumerate() {
        if !index.unique || codec.relation().indexes[position].predicate.is_some() {
            continue;
        }
        let values = rows.clone().filter_map(|row| codec.index_values(position, row.as_ref()).ok());
        let exclusive = values.filter(|values| index.is_exclusive(values));
        keys.extend(exclusive.filter_map(|values| codec.unique_key(position, &values).ok()));
    }
    keys
}
