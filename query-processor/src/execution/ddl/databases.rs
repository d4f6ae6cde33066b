//! The storage side of CREATE DATABASE and DROP DATABASE: copies a template, and deletes a
//! database's contents. This module also waits for a database's other sessions to end.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use catalog::databases::{first_rows, own_rows, rows_of};
use catalog::renumber::renumbered;
use catalog::{Catalog, IndexState};
use executor::Environment;
use executor::environment::ReadRequest;
use protocol::TableId;
use protocol::key::prefix_end;
use protocol::storage::Direction;
use protocol::threshold::Threshold;
use protocol::transaction::{ConflictClass, Write};
use types::{Oid, SqlError, SqlResult, sqlstate};

use crate::errors;
use crate::execution::environment::StatementEnvironment;
use crate::execution::large_objects::store::Store;
use crate::execution::peers::{ask_cluster, signal_session};
use crate::execution::sequences::delete_sequence;
use crate::services::peers::{Request, SessionFilter, Signal};
use crate::services::{identifiers, sequences};

/// How long to wait for a database's other sessions to end before reporting it as in use, as in
/// PostgreSQL.
const DISCONNECT_TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Rows copied at a time.
const BATCH_ROWS: Threshold = Threshold::new(1_000, 1..=16);

/// Waits for the other sessions in `database` to end, and returns how many remain on reachable
/// nodes. With `terminate`, it first tells those sessions to terminate.
pub fn sessions_in(
    environment: &StatementEnvironment,
    database: &str,
    terminate: bool,
) -> SqlResult<usize> {
    let begun = Instant::now();
    loop {
        let request = Request::Sessions(SessionFilter::Database(database.to_owned()));
        let others: Vec<i32> = ask_cluster(environment, request)?
            .into_sessions()
            .into_iter()
            .map(|session| session.process_id)
            .filter(|process_id| *process_id != environment.interrupts.process_id())
            .collect();
        if others.is_empty() || begun.elapsed() >= DISCONNECT_TIMEOUT {
            return Ok(others.len());
        }
        if terminate {
            for process_id in others {
                signal_session(environment, process_id, Signal::Terminate)?;
            }
        }
        environment.check_interrupts_now()?;
        environment.services.pause(POLL_INTERVAL);
    }
}

/// Copies the definitions and rows of the database `template` into the new `database`. If the
/// template has no definitions of its own, the new database gets only the standard schemas.
pub fn copy_template(
    environment: &Arc<StatementEnvironment>,
    database: Oid,
    template: Oid,
) -> SqlResult<()> {
    let write = |key: Bytes, value: Bytes| {
        environment.write(Write { key, value: Some(value), class: Some(ConflictClass::Exclusive) })
    };
    let large_objects = Store::of_database(environment, template);
    large_objects.copy_to(database)?;
    let services = &environment.services;
    let source = services.catalog_of(template, environment.transaction.tau_start())?;
    let new = new_oids(environment, &source)?;
    let mut descriptors =
        services.own_descriptors(template, environment.transaction.tau_start())?;
    descriptors.retain(|descriptor| !matches!(descriptor, catalog::Descriptor::Subscription(_)));
    if descriptors.is_empty() {
        return first_rows(database).into_iter().try_for_each(|(key, value)| write(key, value));
    }
    let mut descriptors: Vec<_> = descriptors.iter().map(|one| renumbered(one, &new)).collect();
    let copy = Catalog::new(source.version, descriptors.iter().cloned());
    for descriptor in &mut descriptors {
        catalog::bound::renumber(descriptor, &new, &copy)?;
        for (key, value) in rows_of(descriptor, database) {
            write(key, value)?;
        }
    }
    for relation in source.relations().filter(|relation| !relation.is_virtual()) {
        if relation.sequence.is_some() {
            identifiers::reset_sequence(services, new[&relation.oid])?;
            let tau = environment.transaction.tau_start();
            if let Some(counter) = services.read_row(&sequences::key(relation.oid), tau)? {
                // No conflict check: only the reset above can have written the key.
                let key = sequences::key(new[&relation.oid]);
                environment.write(Write { key, value: Some(counter), class: None })?;
            }
        }
        if catalog::is_stored(relation.kind) {
            copy_rows(environment, relation.table_id, TableId(new[&relation.table_id.0]))?;
        }
    }
    super::regclass_values::renumber(environment, &source, descriptors, &new, &large_objects)
}

/// Allocates new OIDs for the copy of a database. Relations, table ids, indexes and constraints get
/// new ones, because these must be unique across the cluster. Types keep their OIDs, because stored
/// rows may contain them.
fn new_oids(environment: &StatementEnvironment, source: &Catalog) -> SqlResult<HashMap<Oid, Oid>> {
    let mut new = HashMap::new();
    for relation in source.relations().filter(|relation| !relation.is_virtual()) {
        if relation.indexes.iter().any(|index| index.state == IndexState::Building) {
            let message = "source database is being accessed by other users";
            return Err(SqlError::new(sqlstate::OBJECT_IN_USE, message)
                .detail(format!("An index of table \"{}\" is being built.", relation.name)));
        }
        let indexes = relation.indexes.iter().map(|index| index.oid);
        let constraints = relation.constraints.iter().map(|constraint| constraint.oid);
        let own = [relation.oid, relation.table_id.0].into_iter();
        for old in own.chain(indexes).chain(constraints) {
            if let std::collections::hash_map::Entry::Vacant(place) = new.entry(old) {
                let services = &environment.services;
                place.insert(match old == relation.table_id.0 {
                    true => identifiers::allocate_rows(services, TableId(old))?.0,
                    false => identifiers::allocate(services)?,
                });
            }
        }
    }
    Ok(new)
}

/// Copies a table's rows and index entries.
fn copy_rows(environment: &StatementEnvironment, from: TableId, to: TableId) -> SqlResult<()> {
    environment.transaction.add_fresh_table(to);
    let start = from.0.to_be_bytes();
    let mut cursor = environment.scan_stored(
        ReadRequest {
            start: Bytes::copy_from_slice(&start),
            end: prefix_end(&start).expect("the prefix is not all 0xFF").into(),
            direction: Direction::Ascending,
            filter: None,
            limit: None,
        },
        false,
    )?;
    let mut more = true;
    while more {
        let mut rows = Vec::new();
        more = cursor.next_batch(&mut rows, BATCH_ROWS.get()).map_err(errors::from_read)?;
        environment.check_interrupts_now()?;
        for row in rows {
            let key = [&to.0.to_be_bytes()[..], &row.key[start.len()..]].concat();
            // No other transaction can write to the new table, so there is no conflict check.
            environment.write(Write { key: key.into(), value: Some(row.value), class: None })?;
        }
    }
    Ok(())
}

/// Deletes the descriptors, sequence counters and large objects of a dropped database.
pub fn delete_contents(environment: &StatementEnvironment, database: Oid) -> SqlResult<()> {
    let (services, tau) = (&environment.services, environment.transaction.tau_start());
    let dropped = services.catalog_of(database, tau)?;
    for relation in dropped.relations().filter(|relation| relation.sequence.is_some()) {
        delete_sequence(&environment.transaction, relation.oid)?;
    }
    Store::of_database(environment, database).delete_all()?;
    for start in own_rows(database) {
        for row in services.rows_with_prefix(start, tau)? {
            let class = Some(ConflictClass::Exclusive);
            environment.write(Write { key: row.key, value: None, class })?;
        }
    }
    Ok(())
}
