//! Reads or locks the unique keys of a batch of new rows with one request.

use bytes::Bytes;
use protocol::threshold::Threshold;
use types::{Datum, SqlResult};

use crate::environment::Environment;
use crate::locking::{self, Mode};
use crate::rows::RowCodec;

/// The minimum number of new rows for which keys are prefetched from local storage. From this
/// number on, one batched read is faster than separate reads.
const LOCAL_ROWS_MIN: Threshold = Threshold::new(64, 1..=4);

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
        if env.get_latest(&key)?.is_some() {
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
