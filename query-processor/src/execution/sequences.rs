//! Implements a statement's sequence operations. Each operation first finds where the sequence's
//! counter is kept.
//!
//! A temporary sequence keeps its counter in the session. A sequence that the transaction has
//! restarted keeps its counter in the transaction's write set, so that a rollback undoes the
//! restart and all values drawn since. For other sequences, each node reserves and caches a block
//! of values. For an ordered sequence, and for every sequence in locking mode, one node hands out the
//! values for the whole cluster, from its own block.

use catalog::{Catalog, Relation};
use protocol::TableId;
use protocol::key::home_of;
use types::{Oid, SqlError, SqlResult, sqlstate};

use crate::execution::ddl::conflict_errors::changed_concurrently;
use crate::execution::environment::StatementEnvironment;
use crate::execution::locking::tables::lock_sequence;
use crate::execution::peers::ask_cluster;
use crate::services::interruptible;
use crate::services::peers::Request;
use crate::services::sequences::counter::{Counter, decode, encode, limit_error, reserve};
use crate::services::sequences::rows::{Stored, key};
use crate::services::sequences::{
    Definition, Draw, OrderedRequest, Sequence, ValuesRequest, definition_of,
};
use crate::shortcuts::Shortcut;
use crate::transaction::{Transaction, read_only_error};

pub fn find_sequence(catalog: &Catalog, oid: Oid) -> SqlResult<(&Relation, &catalog::Sequence)> {
    let relation = catalog.relation(oid).ok_or_else(|| {
        let message = format!("could not open relation with OID {oid}");
        SqlError::new(sqlstate::UNDEFINED_TABLE, message)
    })?;
    let definition = relation.sequence.as_ref().ok_or_else(|| {
        let message = format!("\"{}\" is not a sequence", relation.name);
        SqlError::new(sqlstate::WRONG_OBJECT_TYPE, message)
    })?;
    Ok((relation, definition))
}

/// Applies `update` to the counter of sequence `oid`, if this transaction has restarted the
/// sequence and so has the counter in its write set. Returns `None` otherwise.
fn with_restarted<T>(
    transaction: &Transaction,
    oid: Oid,
    update: impl FnOnce(Counter) -> SqlResult<(Counter, T)>,
) -> Option<SqlResult<T>> {
    transaction.update_written(&key(oid), |value| {
        let (counter, result) = update(decode(value)?)?;
        *value = encode(counter);
        Ok(result)
    })
}

/// Returns the newest definition of the sequence and whether it is ordered, even if that was committed after the
/// snapshot. The sequence's counter is not transactional, so the counter already follows the newest
/// definition.
fn newest_definition(
    environment: &StatementEnvironment,
    relation: &Relation,
    known: &catalog::Sequence,
) -> SqlResult<(Definition, bool)> {
    let (services, catalog) = (&environment.services, &*environment.catalog);
    let (storage, unchanged) = (&services.storage, (definition_of(known), relation.is_ordered()));
    if storage.catalog_changed_at() <= catalog.version {
        return Ok(unchanged);
    }
    let present = services.catalog_of(catalog.database, storage.watermark())?;
    let Some(altered) = present.relation(relation.oid) else { return Ok(unchanged) };
    let newest = altered.sequence.as_ref().filter(|newest| newest.generation > known.generation);
    let Some(newest) = newest else { return Ok(unchanged) };
    // Fail if the table that owns the sequence was truncated since the snapshot. After TRUNCATE …
    // RESTART IDENTITY, new values would collide with rows that this snapshot still sees. Under READ
    // COMMITTED, a statement that uses the table has waited for the TRUNCATE.
    let rows = |catalog: &Catalog, table| catalog.relation(table).map(|table| table.table_id);
    if let Some((table, _)) = known.owned_by
        && !environment.transaction.is_read_committed()
        && rows(&present, table) != rows(catalog, table)
    {
        return Err(changed_concurrently(catalog, table));
    }
    Ok((definition_of(newest), altered.is_ordered()))
}

/// The table that owns the sequence, if that table has a home region.
fn home_table(environment: &StatementEnvironment, definition: &Definition) -> Option<TableId> {
    let (owner, _) = definition.owned_by?;
    let table = environment.catalog.relation(owner)?.table_id;
    home_of(table).is_some().then_some(table)
}

/// Draws a value that follows those of all earlier statements, and of the earlier holders of the
/// transaction's locks, on any node.
///
/// Upholds: K1, Q2
fn next_ordered_value(
    environment: &StatementEnvironment,
    sequence: Sequence<'_>,
) -> SqlResult<i64> {
    let Sequence { oid, name, definition } = sequence;
    let (services, transaction) = (&environment.services, &environment.transaction);
    let draws = environment.usage.count_draw(oid);
    let draw = Draw {
        sequence: oid,
        generation: definition.generation,
        draws: if Shortcut::PrefetchedSequences.is_on() { draws } else { Default::default() },
        snapshot: transaction.tau_start(),
        lock_horizon: transaction.locks.horizon().max(transaction.lock_horizon.wanted()),
    };
    let (value, follows) = environment.session.fetched_values.next(draw, |left_over, wanted| {
        let name = name.to_owned();
        let values = ValuesRequest { sequence: oid, name, definition, left_over, wanted };
        let request = OrderedRequest { values, home: home_table(environment, &definition) };
        services.shared.sequences.ordered_values(services, request)
    })?;
    transaction.locks.note_sequence_value(follows);
    Ok(value)
}

pub fn next_sequence_value(environment: &StatementEnvironment, oid: Oid) -> SqlResult<i64> {
    let (relation, definition) = find_sequence(&environment.catalog, oid)?;
    let name = &relation.name;
    if relation.is_temporary() {
        return environment.session.temporary.next_value(oid, name, definition);
    }
    if environment.transaction.state.is_read_only() {
        return Err(read_only_error("nextval()"));
    }
    lock_sequence(environment, oid)?;
    let restarted = with_restarted(&environment.transaction, oid, |counter| {
        let definition = &definition_of(definition);
        let (value, _, after) =
            reserve(counter, definition, 1).ok_or_else(|| limit_error(definition, name))?;
        Ok((after, value))
    });
    restarted.unwrap_or_else(|| {
        let (newest, is_ordered) = newest_definition(environment, relation, definition)?;
        let (services, sequence) =
            (&environment.services, Sequence { oid, name, definition: newest });
        let allocator = &services.shared.sequences;
        let value = match services.node.others_commit() {
            true if is_ordered || environment.transaction.is_locking() => {
                next_ordered_value(environment, sequence)?
            }
            false if is_ordered => allocator.next_values(services, sequence, None, 1)?.take_one(),
            true | false => {
                allocator.next_value(services, sequence, environment.transaction.tau_start())?
            }
        };
        // Check the definition again: a TRUNCATE … RESTART IDENTITY may have committed while a
        // block of sequence values was being reserved.
        newest_definition(environment, relation, definition).map(|_| value)
    })
}

pub fn set_sequence_value(
    environment: &StatementEnvironment,
    oid: Oid,
    value: i64,
    is_called: bool,
) -> SqlResult<()> {
    let (relation, definition) = find_sequence(&environment.catalog, oid)?;
    let name = &relation.name;
    let counter = Counter::set(&definition_of(definition), name, value, is_called);
    if relation.is_temporary() {
        environment.session.temporary.set_counter(oid, definition, counter?);
        return Ok(());
    }
    if environment.transaction.state.is_read_only() {
        return Err(read_only_error("setval()"));
    }
    lock_sequence(environment, oid)?;
    environment.session.fetched_values.forget(oid);
    with_restarted(&environment.transaction, oid, |_| Ok((counter?, ()))).unwrap_or_else(|| {
        let (newest, _) = newest_definition(environment, relation, definition)?;
        let (services, sequence) =
            (&environment.services, Sequence { oid, name, definition: newest });
        services.shared.sequences.set_value(services, sequence, value, is_called)?;
        // Wait until the other nodes have applied the commit of this `setval`. A transaction that
        // is already open on another node takes no new snapshot, so nothing else would make it see
        // the new value.
        ask_cluster(environment, Request::CatchUp(services.storage.changed_at())).map(drop)
    })
}

/// Like `setval`, but never moves the sequence back, even while other sessions draw values.
pub fn advance_sequence(
    environment: &StatementEnvironment,
    oid: Oid,
    value: i64,
    is_called: bool,
) -> SqlResult<()> {
    let (relation, definition) = find_sequence(&environment.catalog, oid)?;
    let (definition, _) = newest_definition(environment, relation, definition)?;
    let direction = i128::from(definition.increment.signum());
    let is_behind = |(last, was_called): (i64, bool)| {
        (direction * i128::from(last), was_called) < (direction * i128::from(value), is_called)
    };
    if !is_behind(read_sequences(environment, &[oid])?[0]) {
        return Ok(());
    }
    let wanted = Counter::set(&definition, &relation.name, value, is_called)?;
    let services = &environment.services;
    // The new epoch discards the nodes' blocks, which may have values before `value`.
    let advance = |tau| {
        let stored = Stored::read(&*services.storage, oid, tau)?.counter(&definition)?;
        let counter = if is_behind(stored.shown(&definition)) { wanted } else { stored };
        Ok((Stored::in_new_epoch(counter).update(oid), ()))
    };
    interruptible::block_on(services, services.committer.run_internal_transaction(advance))?;
    services.shared.sequences.forget(oid);
    environment.session.fetched_values.forget(oid);
    ask_cluster(environment, Request::CatchUp(services.storage.changed_at())).map(drop)
}

/// `last_value` and `is_called` of each sequence, with at most one round trip to other nodes.
pub fn read_sequences(
    environment: &StatementEnvironment,
    oids: &[Oid],
) -> SqlResult<Vec<(i64, bool)>> {
    let mut private = Vec::with_capacity(oids.len());
    let mut shared = Vec::new();
    for &oid in oids {
        let (relation, definition) = find_sequence(&environment.catalog, oid)?;
        let shown = |counter: Counter| Ok((counter, counter.shown(&definition_of(definition))));
        let state = match relation.is_temporary() {
            true => Some(environment.session.temporary.sequence_state(oid, definition)),
            false => with_restarted(&environment.transaction, oid, shown).transpose()?,
        };
        if state.is_none() {
            environment.transaction.note_unlisted_read();
            shared.push((oid, definition_of(definition)));
        }
        private.push(state);
    }
    let (services, snapshot) = (&environment.services, environment.transaction.tau_start());
    let mut shared = services.shared.sequences.states(services, shared, snapshot)?.into_iter();
    Ok(private.into_iter().filter_map(|state| state.or_else(|| shared.next())).collect())
}

/// Applies `RESTART` as part of the transaction.
pub fn restart_sequence(environment: &StatementEnvironment, oid: Oid, next: i64) -> SqlResult<()> {
    let (relation, definition) = find_sequence(&environment.catalog, oid)?;
    let counter = Counter::restarted(next);
    if relation.is_temporary() {
        environment.session.temporary.set_counter(oid, definition, counter);
        return Ok(());
    }
    overwrite_sequence(&environment.transaction, oid, &Stored::in_new_epoch(counter))
}

/// Deletes the rows of a dropped sequence, as part of the transaction.
pub fn delete_sequence(transaction: &Transaction, oid: Oid) -> SqlResult<()> {
    overwrite_sequence(transaction, oid, &Stored::default())
}

fn overwrite_sequence(transaction: &Transaction, oid: Oid, stored: &Stored) -> SqlResult<()> {
    let mut writes = stored.overwrite(oid).into_iter();
    writes.try_for_each(|write| transaction.write(write))
}
