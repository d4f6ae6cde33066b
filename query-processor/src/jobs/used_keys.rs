//! Says which keys may have rows that anybody needs, so that storage can give up the others in a bad block.
//!
//! A page holds the rows of neighbouring tables and indexes, and its key range includes all ids between
//! them. Without this, a dropped index would stay damaged, and so would every index created there later.

use std::sync::Arc;

use bytes::Bytes;
use catalog::{Catalog, Relation};
use commit::staged::state::State;
use encoding::references::references;
use executor::large_values::record_key;
use protocol::Timestamp;
use protocol::key::{
    FIRST_USER_TABLE, LARGE_VALUE_INDEX, PRIMARY_INDEX, STAGED_CONTENT_TABLE, prefix, prefix_end,
};
use protocol::storage::{Direction, ScanRequest};
use types::SqlResult;

use crate::errors;
use crate::execution::large_objects::store::{
    LARGE_OBJECT_TABLE, header_prefix, prefixes_of_object,
};
use crate::services::{Services, temporary_tables};

/// The key ranges that are in use at `tau`, each from a start up to an exclusive end, in key order.
pub struct UsedKeys {
    pub ranges: Vec<(Bytes, Bytes)>,
    pub tau: Timestamp,
    catalogs: Vec<Arc<Catalog>>,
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
    let tau = services.block_on(services.committer.fresh_snapshot(tau))?;
    let is_staging = !State::read_all(&*services.storage, tau).is_ok_and(|all| all.is_empty());
    tables
        .extend([LARGE_OBJECT_TABLE].into_iter().chain(is_staging.then_some(STAGED_CONTENT_TABLE)));
    let mut ranges = vec![(Bytes::new(), Bytes::copy_from_slice(&FIRST_USER_TABLE.to_be_bytes()))];
    ranges.extend(tables.iter().map(|table| range_of(&table.0.to_be_bytes())));
    ranges.extend(temporary_tables::in_use(services)?.iter().map(|prefix| range_of(prefix)));
    let catalogs = services.all_catalogs(tau)?;
    for catalog in &catalogs {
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
    Ok(Some(UsedKeys { ranges, tau, catalogs }))
}

/// Key ranges in bad blocks. The last may have no end.
type Lost = [(Bytes, Option<Bytes>)];

fn overlaps(lost: &Lost, (first, last): &(Bytes, Bytes)) -> bool {
    lost.iter().any(|(start, end)| start < last && end.as_ref().is_none_or(|end| first < end))
}

impl UsedKeys {
    /// Takes out the large values and the large objects that could be in `lost`, but are not. This reads
    /// the rows of their tables, and the headers of the large objects.
    pub fn without_absent_values(&mut self, services: &Services, lost: &Lost) {
        let (tau, catalogs) = (self.tau, &self.catalogs);
        let is_lost = |key: &Bytes| {
            lost.iter().any(|(start, end)| start <= key && end.as_ref().is_none_or(|end| key < end))
                // A value that was written after the damage is readable.
                && services.storage.get(key, tau).is_err()
        };
        self.ranges.retain(|range| {
            let table = protocol::key::table_of(&range.0);
            let table = table.filter(|table| range.0[..] == prefix(*table, LARGE_VALUE_INDEX));
            let Some(relation) =
                table.and_then(|table| catalogs.iter().find_map(|it| it.relation_of_table(table)))
            else {
                return true;
            };
            overlaps(lost, range) && has_value(services, relation, tau, &is_lost).unwrap_or(true)
        });
        let all_objects = range_of(&LARGE_OBJECT_TABLE.0.to_be_bytes());
        if overlaps(lost, &all_objects)
            && let Ok(used) = self.large_objects_in(services, lost)
        {
            self.ranges.retain(|range| *range != all_objects);
            self.ranges.extend(used);
            self.ranges.sort();
        }
    }

    /// The ranges of all headers, and of those objects' other rows that overlap `lost`.
    fn large_objects_in(&self, services: &Services, lost: &Lost) -> SqlResult<Vec<(Bytes, Bytes)>> {
        let mut used = Vec::new();
        for catalog in &self.catalogs {
            let headers = range_of(&header_prefix(catalog.database));
            used.push(headers.clone());
            any_row(services, headers, self.tau, |key, header| {
                let ranges = prefixes_of_object(key, header)?.into_iter().map(|it| range_of(&it));
                used.extend(ranges.filter(|range| overlaps(lost, range)));
                Ok(false)
            })?;
        }
        Ok(used)
    }
}

/// Whether a row of `relation` has a large value, in a column that is not dropped, whose key `is_wanted`
/// accepts.
fn has_value(
    services: &Services,
    relation: &Relation,
    tau: Timestamp,
    is_wanted: &dyn Fn(&Bytes) -> bool,
) -> SqlResult<bool> {
    let is_live = |column: usize| relation.columns.get(column).is_none_or(|one| !one.dropped);
    any_row(services, range_of(&prefix(relation.table_id, PRIMARY_INDEX)), tau, |key, row| {
        Ok(references(row)
            .any(|(column, _)| is_live(column) && is_wanted(&record_key(key, column))))
    })
}

fn any_row(
    services: &Services,
    (start, end): (Bytes, Bytes),
    tau: Timestamp,
    mut is_wanted: impl FnMut(&[u8], &[u8]) -> SqlResult<bool>,
) -> SqlResult<bool> {
    const BATCH_ROWS: usize = 256;
    let direction = Direction::Ascending;
    let request = ScanRequest { start, end, tau, direction, filter: None, limit: None };
    let mut cursor = services.storage.scan(request).map_err(errors::from_read)?;
    let mut found = Ok(false);
    loop {
        let visited = cursor.visit(BATCH_ROWS, &mut |key, row| {
            if matches!(found, Ok(false)) {
                found = is_wanted(key, row);
            }
            Ok(())
        });
        if !visited.map_err(errors::from_read)?.more || !matches!(found, Ok(false)) {
            return found;
        }
    }
}
