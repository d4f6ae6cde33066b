//! The SQL functions on replication slots and LSNs. Like PostgreSQL's, they are not transactional.

use std::sync::Arc;

use change_feed::lsn;
use change_feed::record::{Plugin, Progress, Slot};
use pgoutput::Lsn;
use protocol::Timestamp;
use types::{Datum, Row, SqlError, SqlResult, oid, sqlstate};

use super::decoder::{Cursor, Decoder};
use super::plugin::{Options, Record, invalid};
use crate::errors;
use crate::execution::audit::audited;
use crate::execution::environment::StatementEnvironment;
use crate::logical::slots::{self, Consumer, HeldSlot};
use crate::services::interruptible::block_on;

/// Calls a function that returns one value; `None` if `name` is not one of this module.
pub fn call(
    environment: &StatementEnvironment,
    name: &str,
    arguments: &[Datum],
) -> Option<SqlResult<Datum>> {
    let is_standby = || environment.services.node.is_standby();
    Some(match name {
        "pg_current_wal_lsn" | "pg_current_wal_insert_lsn" | "pg_current_wal_flush_lsn" => {
            match is_standby() {
                true => Err(not_now("recovery is in progress")
                    .hint("WAL control functions cannot be executed during recovery.")),
                false => now(environment).map(|tau| Datum::Unsigned(lsn::end(tau).0)),
            }
        }
        // A standby applies the primary's commits under timestamps of its own.
        "pg_last_wal_receive_lsn" | "pg_last_wal_replay_lsn" => Ok(Datum::Null),
        "pg_logical_emit_message" => super::messages::emit(environment, arguments),
        "pg_create_logical_replication_slot" => create(environment, arguments),
        "pg_drop_replication_slot" => remove(environment, arguments),
        "pg_replication_slot_advance" => advance(environment, arguments),
        _ => return None,
    })
}

/// Calls a function that returns changes; `None` if `name` is not one of them.
pub fn call_set(
    environment: &StatementEnvironment,
    name: &str,
    arguments: &[Datum],
) -> Option<SqlResult<Vec<Row>>> {
    let (consumes, is_binary) = match name {
        "pg_logical_slot_get_changes" => (true, false),
        "pg_logical_slot_peek_changes" => (false, false),
        "pg_logical_slot_get_binary_changes" => (true, true),
        "pg_logical_slot_peek_binary_changes" => (false, true),
        _ => return None,
    };
    Some(changes(environment, arguments, consumes, is_binary))
}

fn not_now(message: impl Into<String>) -> SqlError {
    SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, message.into())
}

fn now(environment: &StatementEnvironment) -> SqlResult<Timestamp> {
    block_on(&environment.services, slots::current_time(&environment.services))
}

/// Checks the role's privilege, and returns the session and the slot's name.
fn begin<'a>(
    environment: &StatementEnvironment,
    arguments: &'a [Datum],
) -> SqlResult<(Consumer, &'a str)> {
    if !slots::may_replicate(&environment.catalog, environment.role.oid()) {
        let message = "permission denied to use replication slots";
        return Err(SqlError::new(sqlstate::INSUFFICIENT_PRIVILEGE, message)
            .detail("Only roles with the REPLICATION attribute may use replication slots."));
    }
    let Some(Datum::Text(name)) = arguments.first() else {
        return Err(SqlError::new(sqlstate::NULL_VALUE_NOT_ALLOWED, "slot name must not be null"));
    };
    let (process_id, database) =
        (environment.interrupts.process_id(), environment.session.database_oid());
    Ok((Consumer { process_id, database }, name))
}

fn slot_and_lsn(name: &str, tau: Timestamp) -> Datum {
    let position = Datum::Unsigned(lsn::end(tau).0);
    Datum::Record([(oid::NAME, Datum::text(name)), (oid::PG_LSN, position)].into())
}

fn create(environment: &StatementEnvironment, arguments: &[Datum]) -> SqlResult<Datum> {
    let (services, (consumer, name)) = (&environment.services, begin(environment, arguments)?);
    let [_, Datum::Text(plugin), Datum::Bool(is_temporary), Datum::Bool(false)] = arguments else {
        return Err(errors::unsupported("two-phase decoding"));
    };
    let kind = (Plugin::by_name(plugin)?, *is_temporary);
    audited(environment, |auditor| auditor.slot(name, true))?;
    Ok(slot_and_lsn(name, block_on(services, slots::create(services, consumer, name, kind))?.time))
}

fn remove(environment: &StatementEnvironment, arguments: &[Datum]) -> SqlResult<Datum> {
    let (services, (consumer, name)) = (&environment.services, begin(environment, arguments)?);
    audited(environment, |auditor| auditor.slot(name, false))?;
    block_on(services, slots::remove(services, consumer, name)).map(|()| Datum::text(""))
}

/// Takes the slot. Also returns the feed time up to which to read: that of the LSN in the second
/// argument, but at most the present. The consumer says that it has read up to `claimed`.
fn open(
    environment: &StatementEnvironment,
    arguments: &[Datum],
    claimed: Timestamp,
) -> SqlResult<(Cursor, Slot, Timestamp)> {
    let (services, (consumer, name)) = (&environment.services, begin(environment, arguments)?);
    let acquire = HeldSlot::acquire(services, consumer, (name, claimed), None);
    let (held, slot) = block_on(services, acquire)?;
    let limit = match arguments.get(1) {
        Some(Datum::Unsigned(limit @ 1..)) => held.lineage.before_gap(lsn::before(Lsn(*limit))),
        _ => Timestamp::MAX,
    };
    let cursor = Cursor::new(services, held, &slot, Timestamp::ZERO);
    Ok((cursor, slot, limit.min(now(environment)?)))
}

/// Confirms the commits up to `tau`, and frees the slot.
fn close(environment: &StatementEnvironment, mut cursor: Cursor, tau: Timestamp) -> SqlResult<()> {
    let position = cursor.position_at(tau);
    block_on(&environment.services, cursor.held.release(&position, Progress::at(tau)))
}

/// Frees the slot after a peek that found nothing up to `tau`. Its consumer has nothing to confirm,
/// and must not lose the slot for that. The position moves only if no other options could have
/// found a change, because a peek consumes nothing.
fn close_caught_up(
    environment: &StatementEnvironment,
    mut decoder: Decoder,
    tau: Timestamp,
) -> SqlResult<()> {
    let needless = if decoder.sends_everything() { tau } else { Timestamp::ZERO };
    let position = decoder.cursor.position_at(needless);
    let progress = Progress { caught_up: tau, ..Progress::default() };
    block_on(&environment.services, decoder.cursor.held.release(&position, progress))
}

fn advance(environment: &StatementEnvironment, arguments: &[Datum]) -> SqlResult<Datum> {
    let Some(Datum::Unsigned(target @ 1..)) = arguments.get(1) else {
        return Err(invalid("invalid target WAL LSN"));
    };
    let (mut cursor, slot, until) = open(environment, arguments, lsn::before(Lsn(*target)))?;
    let (target, minimum) = (Lsn(*target), lsn::end(slot.progress.confirmed));
    if target < minimum {
        close(environment, cursor, Timestamp::ZERO)?;
        let message = format!("cannot advance replication slot to {target}, minimum is {minimum}");
        return Err(not_now(message));
    }
    while cursor.time() < until && cursor.read()?.is_some() {
        environment.check_interrupts_now()?;
    }
    let reached = until.min(cursor.time()).max(slot.progress.confirmed);
    close(environment, cursor, reached).map(|()| slot_and_lsn(&slot.name, reached))
}

fn options(argument: Option<&Datum>) -> SqlResult<Options> {
    let null = |message| SqlError::new(sqlstate::NULL_VALUE_NOT_ALLOWED, message);
    let Some(Datum::Array(array)) = argument else {
        return Err(null("options array must not be null"));
    };
    let option = |pair: &[Datum]| match pair {
        [Datum::Text(name), Datum::Text(value)] => Ok((name.to_string(), Some(value.to_string()))),
        [_, _] => Err(null("array must not contain nulls")),
        _ => Err(invalid("array must have even number of elements")),
    };
    limits::Checked::checked(array.elements.chunks(2)).map(option).collect()
}

fn changes(
    environment: &StatementEnvironment,
    arguments: &[Datum],
    consumes: bool,
    is_binary: bool,
) -> SqlResult<Vec<Row>> {
    let options = options(arguments.get(3))?;
    let wanted = match arguments.get(2) {
        Some(Datum::Int4(count @ 1..)) => *count as usize,
        _ => usize::MAX,
    };
    let (cursor, slot, until) = open(environment, arguments, Timestamp::ZERO)?;
    if slot.plugin == Plugin::PgOutput && !is_binary {
        close(environment, cursor, Timestamp::ZERO)?;
        let message = "logical decoding output plugin \"pgoutput\" produces binary output, but \
                       the function expects textual data";
        return Err(SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message));
    }
    let session = (Arc::clone(&environment.session), environment.interrupts.handle().clone());
    let (mut decoder, mut records) = (Decoder::new(cursor, &slot, &options, session)?, Vec::new());
    while (records.len() < wanted || decoder.is_in_transaction())
        && decoder.advance(until, &mut records)?
    {
        limits::check();
        environment.check_interrupts_now()?;
    }
    let row = |Record { lsn, xid, data, .. }| {
        limits::check();
        let data = match is_binary {
            true => Datum::Bytea(data.into()),
            false => Datum::text(&*String::from_utf8_lossy(&data)),
        };
        vec![Datum::Unsigned(lsn.0), Datum::Oid(xid), data]
    };
    let rows: Vec<Row> = records.into_iter().map(row).collect();
    let reached = decoder.decoded().min(until);
    if !consumes && rows.is_empty() {
        return close_caught_up(environment, decoder, reached).map(|()| rows);
    }
    let confirmed = if consumes { reached } else { Timestamp::ZERO };
    close(environment, decoder.cursor, confirmed).map(|()| rows)
}
