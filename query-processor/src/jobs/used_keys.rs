//! Says which keys may have rows that anybody needs, so that storage can give up the others in a bad block.
//!
//! A page holds the rows of neighbouring tables and indexes, and its key range includes all ids between
//! them. Without this, a dropped index would stay damaged, and so would every index created there later.

use bytes::Bytes;
use encoding::references::references;
use executor::large_values::record_key;
use protocol::key::{
    FIRST_USER_TABLE, LARGE_VALUE_INDEX, PRIMARY_INDEX, STAGED_CONTENT_TABLE, prefix, prefix_end,
};
use protocol::storage::{Direction, ReadError, ScanRequest};
use protocol::{TableId, Timestamp};
use types::SqlResult;

use crate::execution::large_objects::store::LARGE_OBJECT_TABLE;
use crate::services::{Services, temporary_tables};

/// The key ranges that are in use at `tau`, each from a start up to an exclusive end, in key order.
pub struct UsedKeys {
    pub ranges: Vec<(Bytes, Bytes)>,
    pub tau: Timestamp,
}

fn range_of(prefix: &[u8]) -> (Bytes, Bytes) {
    (Bytes::copy_from_slice(prefix), prefix_end(prefix).expect("not the last table").into())
}

/// Of the rows that were written up to `written_by`, only those in the returned ranges are needed from now
/// on. `None` if that cannot be known yet. Blocks.
pub fn used_keys(services: &Services, written_by: Timestamp) -> SqlResult<Option<UsedKeys>> {
    // An open transaction may have committed rows ahead to a table that no catalog lists yet. A standby
    // does not know the transactions of its primary.
    if services.node.is_standby()
        || services.storage.oldest_snapshot().is_some_and(|oldest| oldest < written_by)
    {
        return Ok(None);
    }
    let tau = services.block_on(services.committer.fresh_snapshot(written_by))?;
    let _pin = services.storage.pin_snapshot(tau);
    // A rewrite that finishes after this read is in the catalogs of the later snapshot.
    let mut tables = super::rewrite::rewrite_targets(services)?;
    tables.extend([LARGE_OBJECT_TABLE, STAGED_CONTENT_TABLE]);
    let tau = services.block_on(services.committer.fresh_snapshot(tau))?;
    let mut ranges = vec![(Bytes::new(), Bytes::copy_from_slice(&FIRST_USER_TABLE.to_be_bytes()))];
    ranges.extend(tables.iter().map(|table| range_of(&table.0.to_be_bytes())));
    ranges.extend(temporary_tables::in_use(services)?.iter().map(|prefix| range_of(prefix)));
    for catalog in services.all_catalogs(tau)? {
        if catalog.check_complete().is_err() {
            return Ok(None);
        }
        for relation in catalog.relations().filter(|one| catalog::is_stored(one.kind)) {
            let indexes = relation.indexes.iter().map(|index| index.number);
            let numbers = indexes.chain([PRIMARY_INDEX, LARGE_VALUE_INDEX]);
            ranges.extend(numbers.map(|number| range_of(&prefix(relation.table_id, number))));
        }
    }
    ranges.sort();
    Ok(Some(UsedKeys { ranges, tau }))
}

impl UsedKeys {
    /// Takes out the large values of each table that has none in `start..end`, although it might. This reads
    /// the rows of those tables.
    pub fn without_absent_values(&mut self, services: &Services, lost: &[(Bytes, Option<Bytes>)]) {
        let tau = self.tau;
        let is_lost = |key: &Bytes| {
            lost.iter().any(|(start, end)| start <= key && end.as_ref().is_none_or(|end| key < end))
                // A value that was written after the damage is readable.
                && services.storage.get(key, tau).is_err()
        };
        self.ranges.retain(|(first, last)| {
            let table = protocol::key::table_of(first).unwrap_or(TableId(0));
            let overlaps = lost
                .iter()
                .any(|(start, end)| start < last && end.as_ref().is_none_or(|end| first < end));
            first[..] != prefix(table, LARGE_VALUE_INDEX)
                || overlaps && has_value(services, table, tau, &is_lost).unwrap_or(true)
        });
    }
}

/// Whether a row of `table` refers to a large value whose key `is_wanted` accepts.
fn has_value(
    services: &Services,
    table: TableId,
    tau: Timestamp,
    is_wanted: &dyn Fn(&Bytes) -> bool,
) -> Result<bool, ReadError> {
    const BATCH_ROWS: usize = 1_024;
    let ((start, end), direction) = (range_of(&prefix(table, PRIMARY_INDEX)), Direction::Ascending);
    let request = ScanRequest { start, end, tau, direction, filter: None, limit: None };
    let (mut cursor, mut is_found, mut has_more) = (services.storage.scan(request)?, false, true);
    while has_more && !is_found {
        let visited = cursor.visit(BATCH_ROWS, &mut |key, row| {
            is_found |= references(row).any(|(column, _)| is_wanted(&record_key(key, column)));
            Ok(())
        })?;
        has_more = visited.more;
    }
    Ok(is_found)
}
