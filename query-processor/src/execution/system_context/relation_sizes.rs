//! The sizes of tables and indexes, for `pg_class.relpages` and `pg_relation_size`. They count
//! committed entries. [`crate::statistics::sizes`] has the arithmetic.
//!
//! An estimate reads the first entries only if this node holds them. Otherwise it rests on the
//! statistics, and a measurement receives only the holders' totals.

use catalog::system::Measurement;
use catalog::{Index, IndexKey, Relation};
use executor::operators::pushdown::survey::{Survey, Totals};
use planner::Statistics;
use protocol::TableId;
use protocol::key::{PREFIX_BYTES, PRIMARY_INDEX, prefix, prefix_end};
use protocol::storage::{Direction, ScanRequest};
use types::SqlResult;

use crate::errors;
use crate::execution::environment::StatementEnvironment;
use crate::execution::prepared::BATCH_ROWS;
use crate::services::temporary_tables::is_local;
use crate::statistics::sizes::{FIRST_BYTES, FIRST_ENTRIES, KnownRows, extrapolate};

/// The first entries are read in steps of this many, because each may be large.
const STEP_ENTRIES: usize = 16;
/// A table that has lost more than this share of its analyzed rows has an unknown number of rows,
/// because deletions are counted even if they are rolled back.
const DELETED_SHARE_MAX: f64 = 0.2;
/// An integer takes this much in a key, and few other values take less.
const KEY_COLUMN_BYTES_MIN: f64 = 9.0;

pub struct Estimate {
    pub bytes: u64,
    /// False if `bytes` is only a guess, because the number of entries is unknown.
    is_reliable: bool,
}

/// Reads the entries of a table or index: all of them, or only the first ones. Also returns whether
/// more may follow.
fn read(
    environment: &StatementEnvironment,
    table: TableId,
    index: Option<u16>,
    only_first: bool,
) -> SqlResult<(Measurement, bool)> {
    let start = prefix(table, index.unwrap_or(PRIMARY_INDEX)).to_vec();
    let end = prefix_end(&start).expect("the prefix is not all 0xFF").into();
    let request = ScanRequest {
        start: start.into(),
        end,
        tau: environment.services.storage.watermark(),
        direction: Direction::Ascending,
        filter: None,
        limit: only_first.then_some(FIRST_ENTRIES),
    };
    let mut cursor = environment.services.storage.scan(request).map_err(errors::from_read)?;
    let step = match only_first {
        true => STEP_ENTRIES,
        // Each entry stands for a whole page of a holder.
        false if Survey::COUNT.push_down(&mut *cursor) => 1,
        false => BATCH_ROWS.get(),
    };
    let mut found = Totals::default();
    loop {
        limits::check();
        environment.check_interrupts_now()?;
        let visited = cursor.visit(step, &mut |key, value| {
            found.add(key, value)?;
            Ok(())
        });
        let more = visited.map_err(errors::from_read)?.more;
        let is_enough = only_first
            && (found.count >= FIRST_ENTRIES || more && found.value_bytes >= FIRST_BYTES);
        if is_enough || !more {
            let Totals { count, key_bytes, value_bytes } = found;
            return Ok((Measurement { count, key_bytes, value_bytes }, is_enough));
        }
    }
}

pub fn measure(
    environment: &StatementEnvironment,
    table: TableId,
    index: Option<u16>,
) -> SqlResult<Measurement> {
    read(environment, table, index, false).map(|(found, _)| found)
}

/// The average bytes of the column values in an entry of the index.
fn value_bytes(statistics: &Statistics, index: &Index) -> f64 {
    let keys = index.columns.iter().filter_map(|column| match &column.key {
        IndexKey::Column(number) => Some(number),
        IndexKey::Expression { .. } => None,
    });
    let columns = keys.chain(&index.include).filter_map(|number| statistics.column(*number));
    columns.map(|column| column.width * (1.0 - column.null_fraction)).sum()
}

/// The bytes of an entry of a `secondary` index, which also has the key of its row.
fn entry_bytes(statistics: &Statistics, table: &Relation, secondary: &Index) -> f64 {
    let bytes = |index: &Index| {
        value_bytes(statistics, index).max(KEY_COLUMN_BYTES_MIN * index.columns.len() as f64)
    };
    let primary = table.indexes.iter().find(|index| index.primary);
    PREFIX_BYTES as f64 + bytes(secondary) + primary.map_or(KEY_COLUMN_BYTES_MIN, bytes)
}

/// What is known about the entries of a table or its `secondary` index, and whether their count is
/// reliable. `first` is `None` if no entry has been read.
fn known_rows(
    environment: &StatementEnvironment,
    table: &Relation,
    secondary: Option<&Index>,
    first: Option<Measurement>,
) -> (KnownRows, bool) {
    let growth = match table.is_temporary() {
        true => &environment.session.temporary_growth,
        false => &environment.services.statistics.growth,
    };
    let analyzed = environment.analyzed(table.oid).filter(|analyzed| analyzed.describes(table));
    let statistics = analyzed.as_ref().map(|found| &*found.statistics).filter(|one| one.rows > 0.0);
    let rows = statistics.map_or(0.0, |statistics| statistics.rows);
    let added = growth.added((table.oid, table.table_id)) as f64;
    let has_row_count = added >= -DELETED_SHARE_MAX * rows;
    let has_entry_per_row = secondary
        .is_none_or(|one| one.predicate.is_none() && !one.is_inverted() && !one.is_vector());
    let row_bytes = statistics.and_then(|statistics| match (secondary, first) {
        (None, _) => Some(statistics.size_bytes / rows),
        (Some(index), None) => Some(entry_bytes(statistics, table, index)),
        // The first entries of an index may be its shortest, such as those of empty strings.
        (Some(index), Some(first)) => Some(value_bytes(statistics, index)).filter(|bytes| {
            let first_bytes = (first.key_bytes + first.value_bytes) as f64;
            has_entry_per_row && bytes * first.count as f64 > first_bytes
        }),
    });
    let count = if has_row_count { rows + added } else { rows };
    (KnownRows { count, row_bytes }, has_row_count && has_entry_per_row)
}

fn secondary_of(relation: &Relation, index: Option<u16>) -> Option<&Index> {
    relation.indexes.iter().find(|one| Some(one.number) == index && !one.primary)
}

/// Estimates a size without reading. It is zero before the first ANALYZE, like PostgreSQL's `relpages`.
fn from_statistics(
    environment: &StatementEnvironment,
    relation: &Relation,
    index: Option<u16>,
) -> Estimate {
    let (KnownRows { count, row_bytes }, is_counted) =
        known_rows(environment, relation, secondary_of(relation, index), None);
    let is_reliable = is_counted && row_bytes.is_some() && count > FIRST_ENTRIES as f64;
    Estimate { bytes: (count * row_bytes.unwrap_or(0.0)) as u64, is_reliable }
}

/// Estimates the size of a table or index, and reads at most its first entries.
pub fn estimate(
    environment: &StatementEnvironment,
    table: TableId,
    index: Option<u16>,
) -> SqlResult<Estimate> {
    let relation = environment.catalog.relation_of_table(table);
    if environment.services.storage.is_scattered() && !is_local(&table.0.to_be_bytes()) {
        let unknown = Estimate { bytes: 0, is_reliable: false };
        return Ok(relation.map_or(unknown, |found| from_statistics(environment, found, index)));
    }
    let (first, has_more) = read(environment, table, index, true)?;
    let least = Estimate { bytes: first.key_bytes + first.value_bytes, is_reliable: !has_more };
    let Some(relation) = relation.filter(|_| has_more) else {
        return Ok(least);
    };
    let (rows, is_reliable) =
        known_rows(environment, relation, secondary_of(relation, index), Some(first));
    Ok(extrapolate(first, rows).map_or(least, |bytes| Estimate { bytes, is_reliable }))
}

/// As [`estimate`], but measures what cannot be estimated.
pub fn estimate_or_measure(
    environment: &StatementEnvironment,
    table: TableId,
    index: Option<u16>,
) -> SqlResult<u64> {
    match estimate(environment, table, index)? {
        Estimate { bytes, is_reliable: true } => Ok(bytes),
        Estimate { .. } => {
            let sizes = environment.services.usage.sizes();
            sizes.get((table, index), || measure(environment, table, index))
        }
    }
}
