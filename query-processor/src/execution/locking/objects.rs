//! Saves DDL and LOCK TABLE round trips between regions, when they lock tables and catalog rows.
//!
//! A statement first [tries all its locks at once](try_together). If one is busy, it releases the
//! others, and then takes each in order. So it never waits while it holds a lock that comes later.
//!
//! A statement that lacks only the locks of names may [send them without waiting](send_names). Its
//! transaction has then already waited for other locks, together with the names of that statement. So
//! a second run of the same migration waits there. COMMIT finds any other conflict on a name.

use std::collections::BTreeMap;
use std::time::Instant;

use bytes::Bytes;
use futures::future::join_all;
use locks::{Acquire, Mode, Status, Wait};
use protocol::key::{NAME_TABLE, table_of};
use types::{Oid, SqlResult};

use crate::execution::environment::StatementEnvironment;
use crate::execution::locking::tables::{lacks_lock, lock_key};
use crate::execution::locking::waits::{
    await_answer, catch_up_with_holders, has_regions, lock_handle,
};
use crate::transaction::held_locks::BATCH_KEYS;

/// The most lock requests of one statement that are in flight.
const PARALLEL_REQUESTS_MAX: usize = 256;

/// The keys of catalog rows, with their lock modes.
pub type ObjectLocks = BTreeMap<Bytes, Mode>;

/// The mode and the keys of one request.
type Request = (Mode, Vec<Bytes>);

/// The requests for the locks that the transaction does not hold, in the order in which they are taken.
fn missing(
    environment: &StatementEnvironment,
    tables: &[(Oid, Mode)],
    objects: &ObjectLocks,
) -> Vec<Request> {
    let (mut requests, mut rows) = (Vec::new(), BTreeMap::<Mode, Vec<Bytes>>::new());
    for (table, mode) in tables {
        if lacks_lock(environment, *table, *mode) {
            requests.push((*mode, vec![lock_key(*table)]));
        }
    }
    for (key, mode) in objects {
        if !environment.transaction.locks.holds(key, *mode) {
            rows.entry(*mode).or_default().push(key.clone());
        }
    }
    for (mode, keys) in rows {
        requests.extend(keys.chunks(BATCH_KEYS.get()).map(|batch| (mode, batch.to_vec())));
    }
    requests
}

fn stays_on_node(mode: Mode) -> bool {
    mode.is_for_table() && mode.is_weak()
}

/// Takes the locks in parallel if they are free. The caller must still request each of them, which
/// costs nothing for those that were granted here.
pub async fn try_together(
    environment: &StatementEnvironment,
    tables: &[(Oid, Mode)],
    objects: &ObjectLocks,
) -> SqlResult<()> {
    let (services, held) = (&environment.services, &environment.transaction.locks);
    if !has_regions(services) || held.has_unconfirmed() {
        return Ok(());
    }
    let requests = missing(environment, tables, objects);
    if requests.iter().filter(|request| !stays_on_node(request.0)).count() < 2 {
        return Ok(());
    }
    let handle = lock_handle(environment);
    for group in requests.chunks(PARALLEL_REQUESTS_MAX) {
        if !held.has_room() {
            break;
        }
        let (first, began, mut answers) = (handle.next_sequence(), Instant::now(), Vec::new());
        for (mode, keys) in group.iter().cloned() {
            let (owner, sequence, wait) = (handle.owner(), handle.new_sequence(), Wait::No);
            let request = Acquire { owner, sequence, mode, keys, wait, since: 0, check_at: 0 };
            answers.push(handle.acquire(request));
        }
        let grants = await_answer(environment, join_all(answers), None).await?;
        let waited = began.elapsed();
        environment.session.trace.count(|costs| services.diagnosis.count_if_distant(costs, waited));
        if grants.iter().any(|grant| grant.status != Status::Granted) {
            held.withdraw(first..handle.next_sequence());
            break;
        }
        for ((mode, keys), grant) in group.iter().zip(grants) {
            held.add(keys, *mode);
            held.raise_horizon(grant.horizon);
        }
    }
    catch_up_with_holders(services, &environment.transaction).await
}

/// If the statement lacks only the locks of names, and their leader is in another region, requests them
/// in the background and removes them from `objects`. Each is then taken only if it is free.
pub async fn send_names(
    environment: &StatementEnvironment,
    tables: &[(Oid, Mode)],
    objects: &mut ObjectLocks,
) {
    if !has_regions(&environment.services) {
        return;
    }
    let mut names = Vec::new();
    for (mode, keys) in missing(environment, tables, objects) {
        if stays_on_node(mode) {
            continue;
        }
        if mode.is_for_table() || keys.iter().any(|key| table_of(key) != Some(NAME_TABLE)) {
            return;
        }
        names.extend(keys);
    }
    let Some(first) = names.first().cloned() else { return };
    if lock_handle(environment).is_distant(first).await {
        for (name, mode) in names.iter().filter_map(|name| objects.remove_entry(name)) {
            environment.transaction.locks.add_if_free(&name, mode, true);
        }
    }
}
