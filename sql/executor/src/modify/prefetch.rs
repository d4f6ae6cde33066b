//! Asks for the keys that a batch of new rows must not duplicate with one request, where storage is remote.

use types::{Row, SqlResult};

use crate::environment::Environment;
use crate::rows::RowCodec;

/// Only a hint: triggers and generated columns may change the keys, and invalid rows fail when they are inserted.
pub fn unique_keys<'a>(
    env: &dyn Environment,
    codec: &RowCodec,
    rows: impl Iterator<Item = &'a Row> + Clone,
) -> SqlResult<()> {
    if !env.reads_remotely() || codec.relation().is_partitioned() {
        return Ok(());
    }
    let mut keys = Vec::new();
    for (position, index) in codec.indexes().iter().enumerate().filter(|(_, index)| index.unique) {
        let values = rows.clone().filter_map(|row| codec.index_values(position, row).ok());
        let exclusive = values.filter(|values| index.is_exclusive(values));
        keys.extend(exclusive.filter_map(|values| codec.unique_key(position, &values).ok()));
    }
    env.prefetch(keys)
}
