//! The sizes of tables and indexes, for `pg_class.relpages` and `pg_relation_size`. They count
//! committed entries. [`crate::statistics::sizes`] has the arithmetic.

use catalog::Relation;
use catalog::system::Measurement;
use protocol::TableId;
use protocol::key::{PRIMARY_INDEX, prefix, prefix_end};
use protocol::storage::{Direction, ScanRequest};
use types::SqlResult;

use crate::errors;
use crate::execution::environment::StatementEnvironment;
use crate::execution::prepared::BATCH_ROWS;
use crate::statistics::sizes::{FIRST_BYTES, FIRST_ENTRIES, KnownRows, extrapolate};

/// The first entries are read in steps of this many, because each may be large.
const STEP_ENTRIES: usize = 16;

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
    let step = if only_first { STEP_ENTRIES } else { BATCH_ROWS.get() };
    let mut found = Measurement::default();
    loop {
        limits::check();
        environment.check_interrupts_now()?;
        let visited = cursor.visit(step, &mut |key, value| {
            found.count += 1;
            found.key_bytes += key.len() as u64;
            found.value_bytes += value.len() as u64;
            Ok(())
        });
        let more = visited.map_err(errors::from_read)?.more;
        let is_enough = only_first
            && (found.count >= FIRST_ENTRIES || more && found.value_bytes >= FIRST_BYTES);
        if is_enough || !more {
            return Ok((found, is_enough));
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

fn known_rows(environment: &StatementEnvironment, table: &Relation) -> KnownRows {
    let growth = match table.is_temporary() {
        true => &environment.session.temporary_growth,
        false => &environment.services.statistics.growth,
    };
    let analyzed = environment.analyzed(table.oid).filter(|analyzed| analyzed.describes(table));
    let (rows, bytes) =
        analyzed.map_or((0.0, 0.0), |found| (found.statistics.rows, found.statistics.size_bytes));
    let count = rows + growth.added((table.oid, table.table_id)) as f64;
    KnownRows { count, row_bytes: (rows > 0.0).then(|| bytes / rows) }
}

/// Estimates the size of a table or index, and reads only its first entries.
pub fn estimate(
    environment: &StatementEnvironment,
    table: TableId,
    index: Option<u16>,
) -> SqlResult<Estimate> {
    let (first, has_more) = read(environment, table, index, true)?;
    let least = Estimate { bytes: first.key_bytes + first.value_bytes, is_reliable: !has_more };
    let Some(relation) = environment.catalog.relation_of_table(table).filter(|_| has_more) else {
        return Ok(least);
    };
    let secondary = relation.indexes.iter().find(|one| Some(one.number) == index && !one.primary);
    let mut rows = known_rows(environment, relation);
    rows.row_bytes = rows.row_bytes.filter(|_| secondary.is_none());
    let is_reliable = secondary
        .is_none_or(|one| one.predicate.is_none() && !one.is_inverted() && !one.is_vector());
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
        Estimate { .. } => environment.services.usage.sizes().get((table, index), || {
            measure(environment, table, index).map(|found| found.key_bytes + found.value_bytes)
        }),
    }
}
