//! Safety checks for the script that replays a table rewrite that was lost in a failover. The
//! expressions with which the rewrite computed its rows are unknown, so the script replaces all
//! rows of the table. These checks make the script fail if it would discard changes made on the new
//! primary.

use std::sync::Arc;

use catalog::{Column, IndexKey, Relation};
use executor::large_values::Wanted;
use md5::{Digest, Md5};
use protocol::Timestamp;
use protocol::key::{PRIMARY_INDEX, prefix, prefix_end};
use protocol::storage::{Direction, ScanRequest, StoredRow};
use types::SqlResult;

use super::printer::Printer;
use super::script::{fail_if, image_expression, image_text, without_views};
use crate::errors;
use crate::services::Services;

/// Visits the rows that a table had at `tau`.
pub fn each_row(
    services: &Services,
    table: &Relation,
    tau: Timestamp,
    mut visit: impl FnMut(StoredRow) -> SqlResult<()>,
) -> SqlResult<()> {
    let start = prefix(table.table_id, PRIMARY_INDEX).to_vec();
    let request = ScanRequest {
        end: prefix_end(&start).expect("not the last key").into(),
        start: start.into(),
        tau,
        direction: Direction::Ascending,
        filter: None,
        limit: None,
    };
    let mut cursor = services.scan_rows(request, Wanted::All)?;
    let (mut batch, mut has_more) = (Vec::new(), true);
    while has_more {
        has_more = cursor.next_batch(&mut batch, 256).map_err(errors::from_read)?;
        batch.drain(..).try_for_each(&mut visit)?;
    }
    Ok(())
}

/// A query that returns a fingerprint of `table` as text: its number of rows, and the sum over all
/// rows of a hash of `columns`.
fn digest_query<'c>(table: &str, columns: impl Iterator<Item = &'c Column>) -> String {
    let image = image_expression(columns);
    let hash = format!("('x' || pg_catalog.left(pg_catalog.md5({image}), 8))::bit(32)::bigint");
    format!("(SELECT count(*) || ' ' || coalesce(sum({hash}), 0) FROM ONLY {table} t)")
}

/// Builds an SQL check for the script that replays the commits lost in a failover. The lost commit
/// at `tau` rewrote `table`. The check fails unless the table has exactly the rows that it had just
/// before that commit.
pub fn check_rows(
    services: &Services,
    (printer, table): (&Printer, &Arc<Relation>),
    tau: Timestamp,
) -> SqlResult<String> {
    let (mut count, mut sum, mut columns) = (0_u64, 0_u128, Vec::new());
    each_row(services, table, tau.minus_nanos(1), |stored| {
        let row = printer.row(table, &stored.value)?;
        let hash = Md5::digest(image_text(&row));
        sum += u128::from(u32::from_be_bytes([hash[0], hash[1], hash[2], hash[3]]));
        count += 1;
        columns = row.into_iter().map(|(column, _)| column).collect();
        Ok(())
    })?;
    let name = printer.relation(table);
    let differs = format!("{} <> '{count} {sum}'", digest_query(&name, columns.into_iter()));
    Ok(lock(&name) + &without_views(&fail_if(&differs, &message(&name))))
}

fn key_columns(table: &Relation) -> Vec<&Column> {
    let parts = table.primary_key().into_iter().flat_map(|key| &key.columns);
    let columns = parts.filter_map(|part| {
        let IndexKey::Column(number) = part.key else { return None };
        table.column_by_number(number)
    });
    columns.collect()
}

/// Builds the safety checks for replaying a lost table rewrite when the table's old rows are no
/// longer known. The replay replaces all rows of the table, and must not discard changes made on
/// the new primary.
///
/// Returns two pieces of SQL. The first runs before the rows are replaced. The second runs
/// afterwards, and fails if a key or a value has changed. The key check compares only row counts if
/// the table has no primary key, or if the key's columns or types change.
///
/// A changed value comes either from the rewrite itself or from a write on the new primary. Only
/// the operator can tell which, so the setting `replay.overwrite` disables the value check.
pub fn check_unchanged(
    (old, before): (&Printer, &Relation),
    (new, after): (&Printer, &Relation),
) -> (String, String) {
    let (old_name, name) = (old.relation(before), new.relation(after));
    let compare = |what: &str, (old_columns, new_columns): (Vec<&Column>, Vec<&Column>)| {
        let setting = format!("'replay.{what}_{}'", after.oid);
        let first = digest_query(&old_name, old_columns.into_iter());
        let last = digest_query(&name, new_columns.into_iter());
        (
            format!("SELECT set_config({setting}, {first}, true);\n"),
            format!("{last} <> current_setting({setting})"),
        )
    };
    let keys = (key_columns(before), key_columns(after));
    let form = |key: &[&Column]| {
        Vec::from_iter(key.iter().map(|one| (one.number, one.type_oid, one.modifier)))
    };
    let keys = if form(&keys.0) == form(&keys.1) { keys } else { Default::default() };
    let (note_keys, keys_differ) = compare("keys", keys);
    let kept = before.live_columns().filter(|one| !one.is_generated()).filter_map(|one| {
        Some((one, after.column_by_number(one.number).filter(|kept| !kept.dropped)?))
    });
    let (note_values, values_differ) = compare("values", kept.unzip());
    let is_guarded = "current_setting('replay.overwrite', true) IS DISTINCT FROM 'on'";
    let values_message = format!(
        "a rewrite of {name} has other values than the rows here, which may have been updated since the failover; run the \
         original statements instead of this transaction, or add SET LOCAL replay.overwrite = on to it"
    );
    (
        lock(&old_name) + &without_views(&(note_keys + &note_values)),
        without_views(
            &(fail_if(&keys_differ, &message(&name))
                + &fail_if(&format!("{is_guarded} AND {values_differ}"), &values_message)),
        ),
    )
}

/// The statement that locks a table before the replay compares and replaces its rows. Without the
/// lock, under READ COMMITTED, a row written after the comparison would be deleted unchecked.
fn lock(table: &str) -> String {
    format!("LOCK TABLE ONLY {table};\n")
}

fn message(table: &str) -> String {
    format!(
        "all rows of {table} were replaced, as by a table rewrite, and here it has other rows than those; run the original \
         statements instead of this transaction"
    )
}
