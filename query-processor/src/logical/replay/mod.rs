//! The new primary's side of a replay of lost commits: the functions in `sys` that the
//! [exported script](super::commit_description) calls.
//!
//! ```sql
//! SELECT sys.replay_is_due(fork, commit);        -- refuses any cluster but the new primary
//! BEGIN ISOLATION LEVEL REPEATABLE READ;
//! SELECT sys.replay_begin(fork, commit, database);
//! SELECT sys.replay_table('orders', …);          -- it is still the table that the commit wrote
//! SELECT sys.replay_not_deleted('orders', keys); -- for deletes, which may find no row
//! DELETE …; INSERT …;
//! SELECT sys.replay_finish(earlier, counted);    -- the guard
//! COMMIT;
//! ```
//!
//! # Rules
//!
//! 1. A replayed transaction replaces only rows and definitions that are from before the failover,
//!    or that the replay wrote. The [`guard`] checks that at the snapshot, and COMMIT after it.
//! 2. It recreates no row that was deleted since the failover ([`deletions`]).
//! 3. It commits only after the lost commits that it builds on.
//! 4. Its [record](rows::Record) commits with it, so it is applied at most once.
//!
//! # An interruption
//!
//! Lost commit 1 inserts a row, and lost commit 2 updates it. psql is killed after the first. The
//! next run finds the record of commit 1 and skips it. For commit 2, the row is newer than the
//! failover, but has the stamp in that record, so the update is applied. Had a client updated the
//! row meanwhile, it would have another stamp, and commit 2 would be set aside.

pub(crate) mod deletions;
mod guard;
mod rows;

use std::collections::HashSet;
use std::sync::Arc;

use bytes::Bytes;
use catalog::{Column, Relation, RelationKind, qualified, quote_identifier};
use change_feed::lineage::Failover;
use protocol::key::{PRIMARY_INDEX, prefix};
use protocol::{Feature, TableId, Timestamp, TransactionId};
use types::formats::Formats;
use types::{Datum, Oid, SqlError, SqlResult, oid, sqlstate};

use self::deletions::Deletions;
pub use self::guard::{discards_values, stamp_in};
use self::rows::{Mark, Record};
use crate::errors;
use crate::execution::environment::StatementEnvironment;
use crate::execution::expressions::describe_key;
use crate::execution::sequences::advance_sequence;
use crate::logical::slots::lineage;
use crate::settings::Settings;
use crate::transaction::read_only_error;
use crate::transaction::state::Replayed;
use crate::wire::values::write_text;

const SUBJECT: &str = "a replay of lost transactions";

pub fn implements(name: &str) -> bool {
    name.starts_with("replay_") || name == "resolve_lost_commit"
}

pub fn call(
    environment: &StatementEnvironment,
    name: &str,
    arguments: &[Datum],
) -> SqlResult<Datum> {
    use Datum::{Array, Bool, Int8, Oid, Text, Uuid};
    check_allowed(environment)?;
    match (name, arguments) {
        ("replay_is_due", [Int8(fork), Uuid(commit)]) => {
            failover_at(environment, *fork)?;
            let record = Record::read(&environment.transaction, TransactionId(*commit))?;
            return Ok(Bool(Record::is_due(record)));
        }
        ("replay_begin", [Int8(fork), Uuid(commit), Text(database)]) => {
            begin(environment, *fork, TransactionId(*commit), database)
        }
        ("replay_table", [Oid(table), Oid(at_fork), Text(columns), Array(numbers)]) => {
            check_table(environment, *table, TableId(*at_fork), columns, &numbers.elements)
        }
        ("replay_not_deleted", [Oid(table)]) => check_not_deleted(environment, *table, None),
        ("replay_not_deleted", [Oid(table), Array(keys)]) => {
            check_not_deleted(environment, *table, Some(&keys.elements))
        }
        ("replay_finish", [Array(earlier), Array(counted)]) => {
            finish(environment, &earlier.elements, &counted.elements)
        }
        ("replay_sequence", [Int8(fork), Oid(sequence), Int8(value), Bool(is_called)]) => {
            failover_at(environment, *fork)?;
            advance(environment, *sequence, *value, *is_called)
        }
        ("resolve_lost_commit", [Uuid(commit), Text(action)]) => {
            resolve(environment, TransactionId(*commit), action)
        }
        _ => Err(invalid(format!("invalid arguments of {name}"))),
    }?;
    Ok(Datum::text(""))
}

/// Refuses the script of release 0.6.0 or earlier, which overwrites newer rows. Each of its
/// transactions makes these settings, and then runs `SET LOCAL quorate.run_as_owner = on`. Call
/// this before that statement takes effect.
pub fn refuse_unguarded_script(settings: &Settings) -> SqlResult<()> {
    const OF_SCRIPT: [(&str, &str); 9] = [
        ("session_replication_role", "replica"),
        ("DateStyle", "ISO, MDY"),
        ("IntervalStyle", "postgres"),
        ("TimeZone", "UTC"),
        ("extra_float_digits", "1"),
        ("bytea_output", "hex"),
        ("check_function_bodies", "off"),
        ("search_path", "pg_catalog, pg_temp"),
        ("quorate.run_as_owner", "off"),
    ];
    if !OF_SCRIPT.iter().all(|(name, value)| settings.get(name) == Some(*value)) {
        return Ok(());
    }
    Err(refused("a script of release 0.6.0 or earlier would replace newer writes").hint(
        "Redo its transactions from the JSON file. To overwrite newer writes, run psql with \
         PGOPTIONS='-c quorate.run_as_owner=on'.",
    ))
}

/// The names of a table's columns, as `sys.replay_table` takes them.
pub fn column_list(table: &Relation) -> String {
    Vec::from_iter(table.live_columns().map(|column| quote_identifier(&column.name))).join(", ")
}

fn invalid(message: impl Into<String>) -> SqlError {
    SqlError::new(sqlstate::INVALID_PARAMETER_VALUE, message.into())
}

fn refused(reason: &str) -> SqlError {
    SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, format!("cannot replay: {reason}"))
}

fn name_of(environment: &StatementEnvironment, table: &Relation) -> String {
    let schema = environment.catalog.schema(table.schema);
    qualified(schema.map_or("", |schema| &schema.name), &table.name)
}

/// Names a row for an error message.
fn row_name(environment: &StatementEnvironment, table: &Relation, key: &[u8]) -> String {
    let name = name_of(environment, table);
    match describe_key(&environment.catalog, table, key, &Formats::default()) {
        Some(shown) => format!("row {shown} of {name}"),
        None => format!("a row of {name}"),
    }
}

/// Whether the running transaction has created, truncated or rewritten `table`.
fn is_new(environment: &StatementEnvironment, table: &Relation) -> bool {
    environment.catalog.committed().relation_of_table(table.table_id).is_none()
}

fn check_allowed(environment: &StatementEnvironment) -> SqlResult<()> {
    if !environment.is_superuser() {
        let message = "must be superuser to replay lost transactions";
        return Err(SqlError::new(sqlstate::INSUFFICIENT_PRIVILEGE, message));
    }
    environment.services.require_version(Feature::GuardedReplay, SUBJECT)?;
    environment.services.require_primary(SUBJECT)?;
    match environment.transaction.state.is_read_only() {
        true => Err(read_only_error(SUBJECT)),
        false => Ok(()),
    }
}

/// The failover in which this cluster took over at the old primary's timestamp `fork`. No other
/// cluster can tell from its commit timestamps what was written since.
fn failover_at(environment: &StatementEnvironment, fork: i64) -> SqlResult<Failover> {
    let fork = Timestamp(fork.cast_unsigned());
    let terms = lineage(&environment.services)?.0;
    match terms.array_windows().find(|[previous, _]| previous.end == fork) {
        Some([_, term]) if term.is_own => Ok(Failover { epoch: term.epoch, start: term.start }),
        Some([_, term]) => {
            let epoch = term.epoch;
            Err(refused(&format!("another cluster took over in epoch {epoch}"))
                .hint("Switch over to that cluster, and run the script there."))
        }
        None => Err(refused("this cluster did not take over from the one that wrote the script")),
    }
}

fn begin(
    environment: &StatementEnvironment,
    fork: i64,
    commit: TransactionId,
    database: &str,
) -> SqlResult<()> {
    let transaction = &environment.transaction;
    let failover = failover_at(environment, fork)?;
    if environment.catalog.own_database().is_none_or(|own| own.name != database) {
        return Err(refused(&format!("database {} is not available", quote_identifier(database))));
    }
    if transaction.is_read_committed() {
        return Err(refused("the transaction must be REPEATABLE READ"));
    }
    // COMMIT finds only the writes after the snapshot, so that must be the one that was checked.
    transaction.fix_snapshot();
    let record = Record::read(transaction, commit)?;
    if !Record::is_due(record) {
        return Err(refused("another session has just applied or skipped the transaction"));
    }
    let replayed = Replayed { commit, failover, overwrites: record == Some(Record::Overwrites) };
    let begun = transaction.state.replayed.set(replayed);
    begun.map_err(|_| refused("sys.replay_begin was called twice"))
}

fn replayed(environment: &StatementEnvironment) -> SqlResult<Replayed> {
    let replayed = environment.transaction.state.replayed.get().copied();
    replayed.ok_or_else(|| refused("sys.replay_begin was not called"))
}

/// A view in the table's place is refused, because a superuser would evaluate its expressions.
fn find_table(environment: &StatementEnvironment, oid: Oid) -> SqlResult<&Arc<Relation>> {
    match environment.catalog.relation(oid) {
        Some(table) if table.kind == RelationKind::Table && !table.is_temporary() => Ok(table),
        Some(other) => Err(refused(&format!("{} is not a table", name_of(environment, other)))),
        None => Err(refused(&format!("relation {oid} is not a table"))),
    }
}

/// Fails unless the table has the storage that it had at the fork, or one that the replay created.
/// It must also have `columns`, or the replay would reset the values of the others. A column with a
/// number above its own in `numbers` is a newer one that has taken the name of a dropped one.
fn check_table(
    environment: &StatementEnvironment,
    oid: Oid,
    at_fork: TableId,
    columns: &str,
    numbers: &[Datum],
) -> SqlResult<()> {
    let replayed = replayed(environment)?;
    let table = find_table(environment, oid)?;
    if replayed.overwrites {
        return Ok(());
    }
    let is_same = table.table_id == at_fork
        || is_new(environment, table)
        || Mark::of_table(replayed.failover, table.table_id).exists(&environment.transaction)?;
    let name = name_of(environment, table);
    if !is_same {
        return Err(refused(&format!(
            "table {name} was truncated, rewritten or replaced after the failover"
        )));
    }
    if column_list(table) != columns {
        return Err(refused(&format!("table {name} has other columns than ({columns})")));
    }
    let is_newer = |(column, number): &(&Column, &Datum)| !matches!(number, Datum::Int4(number) if i32::from(column.number) <= *number);
    match table.live_columns().zip(numbers).find(is_newer) {
        Some((newer, _)) => {
            let column = quote_identifier(&newer.name);
            Err(refused(&format!("column {column} of {name} was replaced after the failover")))
        }
        None => Ok(()),
    }
}

/// Fails if one of the table's rows with these keys, or without `keys` any row, was deleted after
/// the failover. The keys lack their prefix, which is another one if the replay created the table.
fn check_not_deleted(
    environment: &StatementEnvironment,
    oid: Oid,
    keys: Option<&[Datum]>,
) -> SqlResult<()> {
    let replayed = replayed(environment)?;
    let table = find_table(environment, oid)?;
    let deletions = Deletions::since(environment, replayed.failover)?;
    let is_exempt = replayed.overwrites || is_new(environment, table);
    let Some(keys) = keys else {
        return if is_exempt { Ok(()) } else { deletions.check_table(table) };
    };
    let whole_key = |key: &Datum| match key {
        Datum::Bytea(key) => Ok([&prefix(table.table_id, PRIMARY_INDEX), &key[..]].concat().into()),
        _ => Err(invalid("a key must not be null")),
    };
    let keys = keys.iter().map(whole_key).collect::<SqlResult<Vec<Bytes>>>()?;
    if table.primary_key().is_none() {
        // The script finds these rows by `ctid`, which scans the table unless the session has
        // printed that value.
        for key in &keys {
            write_text(&mut String::new(), oid::TID, &Datum::Bytea(key[..].into()), environment)?;
        }
    }
    if is_exempt {
        return Ok(());
    }
    let stored = guard::read_committed(&environment.transaction, &keys)?;
    let absent = keys.into_iter().zip(stored).filter(|(_, row)| row.is_none());
    deletions.check_rows(table, &Vec::from_iter(absent.map(|(key, _)| key)))
}

/// `earlier` has the lost commits that this one builds on. `counted` has the version stamps that the
/// old primary had in the rows to whose counters it adds.
fn finish(
    environment: &StatementEnvironment,
    earlier: &[Datum],
    counted: &[Datum],
) -> SqlResult<()> {
    let replayed = replayed(environment)?;
    let mut stamps = HashSet::new();
    for commit in earlier {
        limits::check();
        let Datum::Uuid(commit) = commit else { return Err(invalid("an id must not be null")) };
        let commit = TransactionId(*commit);
        match Record::read(&environment.transaction, commit)? {
            Some(Record::Applied { stamp }) => stamps.extend([stamp]),
            Some(Record::Skipped | Record::Overwrites) | None if replayed.overwrites => {}
            Some(Record::Skipped | Record::Overwrites) | None => {
                return Err(refused(&format!(
                    "it builds on commit {commit}, which is not applied"
                )));
            }
        }
    }
    let as_stamp = |datum: &Datum| match datum {
        Datum::Oid(stamp) => Ok(*stamp),
        _ => Err(invalid("a stamp must not be null")),
    };
    let counted = counted.iter().map(as_stamp).collect::<SqlResult<_>>()?;
    guard::check(environment, replayed, stamps, counted)?;
    let stamp = planner::intrinsics::transaction_stamp(environment);
    Record::Applied { stamp }.write(&environment.transaction, replayed.commit)
}

/// A sequence that was redefined after the failover keeps its position, with a warning.
fn advance(
    environment: &StatementEnvironment,
    sequence: Oid,
    value: i64,
    is_called: bool,
) -> SqlResult<()> {
    let tolerated = [sqlstate::NUMERIC_VALUE_OUT_OF_RANGE, sqlstate::WRONG_OBJECT_TYPE];
    match advance_sequence(environment, sequence, value, is_called) {
        Err(error) if tolerated.contains(&error.sqlstate()) => {
            let message = format!("a sequence was not advanced: {}", error.message());
            environment.session.notice(errors::warning(sqlstate::WARNING, &message));
            Ok(())
        }
        result => result,
    }
}

/// Records what later runs of the script do with a commit that was set aside.
fn resolve(
    environment: &StatementEnvironment,
    commit: TransactionId,
    action: &str,
) -> SqlResult<()> {
    let record = match action {
        "skip" => Record::Skipped,
        "overwrite" => Record::Overwrites,
        _ => return Err(invalid("the action must be \"skip\" or \"overwrite\"")),
    };
    match Record::read(&environment.transaction, commit)? {
        Some(Record::Applied { .. }) => Err(invalid(format!("commit {commit} is already applied"))),
        Some(Record::Skipped | Record::Overwrites) | None => {
            record.write(&environment.transaction, commit)
        }
    }
}
