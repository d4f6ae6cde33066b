//! Checks that a table's rows and the records of their large values refer to each other.

use bytes::Bytes;
use encoding::references::{Reference, has_references, references};
use executor::Environment;
use executor::large_values::{Wanted, owner_of};
use protocol::storage::StoredRow;
use types::{Row, SqlResult, sqlstate};

use crate::table::Table;
use crate::{ProblemKind, Reporter};

/// Decodes a stored row. Returns `None` if it is corrupt, or one of its large values is missing.
pub fn read_row(table: &Table<'_>, key: &[u8], value: &Bytes) -> SqlResult<Option<Row>> {
    let live_columns = || Wanted::whole_rows(table.codec.relation(), |_| true);
    let loaded = match has_references(value) {
        true => table.environment.large_values(false).load(key, value.clone(), &live_columns()),
        false => Ok(value.clone()),
    };
    match loaded {
        Ok(loaded) => Ok(table.codec.decode(&loaded).ok()),
        Err(error) if error.sqlstate() == sqlstate::DATA_CORRUPTED => Ok(None),
        Err(error) => Err(error),
    }
}

/// Reports a record that its row does not refer to, or whose value does not have its hash.
pub fn check_record(
    table: &Table<'_>,
    record: &StoredRow,
    reporter: &mut Reporter,
) -> SqlResult<()> {
    let (key, column) = owner_of(&record.key).unwrap_or_default();
    let row = table.environment.get_stored(&key, false)?.unwrap_or_default();
    let Some((_, reference)) = references(&row).find(|one| one.0 == column) else {
        let (object, repair) =
            (format!("large values of table {}", table.name), "rewrite the table");
        reporter.violation(
            &object,
            ProblemKind::OrphanIndexEntry,
            repair,
            &table.describe_key(&key),
        );
        return Ok(());
    };
    if let Some(value) = reference.value_in(&record.value)
        && Reference::with_record(value)?.0 != reference
    {
        table.report_corrupt_row(&key, reporter);
    }
    Ok(())
}
