//! The initial copy. Each table is one transaction, which also marks the table as copied.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;

use catalog::publications::published;
use catalog::subscriptions::{CopyProgress, Phase, TableState};
use catalog::{IndexState, Relation};
use parking_lot::Mutex;
use protocol::threshold::Threshold;
use protocol::transaction::{Check, ConflictClass};
use types::{Oid, SqlResult};

use super::apply::{commit_changes, next_step};
use super::mapping::{check_privilege, checked_role, local_column};
use super::term::{Term, superseded};
use super::worker::{Cause, record_failure};
use crate::errors;
use crate::execution::bulk_load::scan_rows;
use crate::execution::environment::StatementEnvironment;
use crate::execution::privileges::table_owner::as_owner;
use crate::logical::publisher::{Address, Publisher, TableName};
use crate::logical::subscription_rows as rows;
use crate::session::Session;
use crate::session::execute::run_blocking;
use crate::statements::copy::importer::Importer;

/// The number of tables that are copied at a time: `max_sync_workers_per_subscription`.
const COPIERS: usize = 2;
/// Bytes of input gathered before they are handed to the thread that inserts.
const CHUNK_BYTES: Threshold = Threshold::new(1 << 20, 1..=256);

/// Copies the tables that are not copied yet. If one fails, the others are still copied.
pub async fn copy_tables(
    term: &Term,
    address: &Address,
    tables: &mut BTreeMap<Oid, TableState>,
) -> SqlResult<()> {
    {
        let mut status = term.status.lock();
        status.phase = Phase::Copying;
        // A connection has just succeeded, so only a failure of the copy itself can remain.
        if status.copy_errors == 0 {
            status.failure = None;
        }
    }
    let waiting = Mutex::new(tables.iter_mut().filter(|(_, state)| state.copied_at.is_none()));
    let failure = Mutex::new(None);
    let copier = || async {
        let mut idle = None;
        loop {
            let Some((table, state)) = waiting.lock().next() else { return Ok(()) };
            term.status.lock().copying.insert(*table, CopyProgress::default());
            let copied = Box::pin(copy_table(term, address, &mut idle, *table)).await;
            term.status.lock().copying.remove(table);
            match copied {
                Ok(copied) => *state = copied,
                Err(error) => {
                    let cause = Cause::of(&error);
                    if cause != Cause::Conflict {
                        record_failure(term, &error, 0);
                    }
                    let is_final = cause == Cause::Error && term.subscription.disable_on_error;
                    if is_final || cause == Cause::Outage {
                        return Err(error);
                    }
                    *failure.lock() = Some(error);
                }
            }
        }
    };
    let copiers: [_; COPIERS] = std::array::from_fn(|_| copier());
    futures::future::try_join_all(copiers).await?;
    failure.into_inner().map_or(Ok(()), Err)?;
    let mut status = term.status.lock();
    (status.phase, status.failure) = (Phase::Starting, None);
    Ok(())
}

/// Uses the connection in `idle` if there is one, and leaves its own there if it succeeds.
async fn copy_table(
    term: &Term,
    address: &Address,
    idle: &mut Option<Publisher>,
    table: Oid,
) -> SqlResult<TableState> {
    let mut publisher = match idle.take() {
        Some(publisher) => publisher,
        None => address.connect().await?,
    };
    let slot = format!("pg_{}_sync_{table}_{}", term.subscription.oid, rand::random::<u32>());
    let copied_at = publisher.begin_snapshot(&slot).await?;
    let mut worker = term.session();
    let governor = worker.session.governor.clone();
    let loading = async {
        let progress = load(term, &mut worker.session, &mut publisher, table).await?;
        publisher.finish_command().await?;
        publisher.query("COMMIT").await?;
        publisher.drop_slot(&slot).await?;
        let state = TableState { copied_at: Some(copied_at.0), progress };
        let environment = next_step(&mut worker.session).await?;
        let (transaction, oid) = (&environment.transaction, term.subscription.oid);
        term.verify(transaction, &environment.catalog)?;
        transaction.check(Check { key: rows::position_key(oid), class: ConflictClass::Read });
        transaction.write(rows::put(rows::table_key(oid, table), &state))?;
        commit_changes(term, &mut worker.session, environment).await.map(|()| state)
    };
    let state = governor.govern(pin!(loading)).await?;
    *idle = Some(publisher);
    Ok(state)
}

/// Inserts the published rows of a table, in the session's transaction.
async fn load(
    term: &Term,
    session: &mut Session,
    publisher: &mut Publisher,
    oid: Oid,
) -> SqlResult<CopyProgress> {
    let environment = next_step(session).await?;
    let catalog = Arc::clone(&environment.catalog);
    let table = Arc::clone(catalog.relation(oid).ok_or_else(superseded)?);
    let role = checked_role(&catalog, &term.subscription, &table)?;
    check_privilege(&catalog, role, &table, 'a')?;
    let schema = catalog.schema(table.schema).map(|schema| schema.name.clone());
    let name = TableName { schema: schema.unwrap_or_default(), name: table.name.clone() };
    let columns = publisher.start_table_copy(&name, &term.subscription.publications).await?;
    columns.iter().try_for_each(|column| local_column(&catalog, &table, column).map(drop))?;

    let (context, target) = (Arc::clone(&environment), Arc::clone(&table));
    let effects = run_blocking(session, move || replace_if_empty(&context, &target)).await?;
    crate::session::ddl::apply(session, environment, effects).await?;

    let switches_role = !term.subscription.run_as_owner;
    let loader = Loader { environment: next_step(session).await?, table, switches_role };
    let open = move |environment: &Arc<StatementEnvironment>| {
        let table = Arc::clone(environment.catalog.relation(oid).ok_or_else(superseded)?);
        Importer::for_subscription(Arc::clone(environment), table, &columns)
    };
    let mut importer = loader.run(session, open).await?;
    let (mut progress, mut chunk, mut is_last) = (CopyProgress::default(), Vec::new(), false);
    while !is_last {
        let insert = loader.run(session, move |_| importer.take(&chunk, false).map(|()| importer));
        let read = read_chunk(publisher, &mut progress);
        (importer, (chunk, is_last)) = futures::future::try_join(insert, read).await?;
        term.status.lock().copying.insert(oid, progress);
        session.cell.notices.clear();
    }
    let finish = move |_: &Arc<StatementEnvironment>| {
        importer.take(&chunk, true)?;
        importer.finish()
    };
    loader.run(session, finish).await.map(|_| progress)
}

/// Runs the steps of a copy with the privileges of the applying role.
#[derive(Clone)]
struct Loader {
    environment: Arc<StatementEnvironment>,
    table: Arc<Relation>,
    switches_role: bool,
}

impl Loader {
    async fn run<T: Send + 'static>(
        &self,
        session: &mut Session,
        step: impl FnOnce(&Arc<StatementEnvironment>) -> SqlResult<T> + Send + 'static,
    ) -> SqlResult<T> {
        let Loader { environment, table, switches_role } = self.clone();
        let work = move || match switches_role {
            true => as_owner(&environment, &table, step),
            false => step(&environment),
        };
        // The chunks are allocated and freed on different threads, so start a new memory account.
        session.restart_limits();
        run_blocking(session, work).await
    }
}

/// Returns the next lines, and whether they are the last.
async fn read_chunk(
    publisher: &mut Publisher,
    progress: &mut CopyProgress,
) -> SqlResult<(Vec<u8>, bool)> {
    let mut chunk = Vec::new();
    while chunk.len() < CHUNK_BYTES.get() {
        let Some(line) = publisher.copy_data().await? else { return Ok((chunk, true)) };
        progress.rows += 1;
        progress.bytes += line.len() as u64;
        chunk.extend_from_slice(&line);
    }
    Ok((chunk, false))
}

/// Gives the table, or its partitions, new storage if they are empty. Their rows can then be
/// committed ahead in bulk.
fn replace_if_empty(
    environment: &StatementEnvironment,
    table: &Relation,
) -> SqlResult<ddl::DdlEffects> {
    let catalog = &environment.catalog;
    let parts =
        if table.is_partitioned() { catalog.with_descendants(table.oid) } else { vec![table.oid] };
    let (publications, mut empty) = (Vec::from_iter(catalog.publications().cloned()), Vec::new());
    for part in parts.iter().filter_map(|part| catalog.relation(*part)) {
        if part.is_partitioned() || part.indexes.iter().any(|one| one.state != IndexState::Valid) {
            continue;
        }
        // The change feed would send the replacement as a TRUNCATE.
        if !matches!(published(catalog, &publications, part), Ok(None)) {
            continue;
        }
        let (mut cursor, mut found) = (scan_rows(environment, part)?, Vec::new());
        while cursor.next_batch(&mut found, 1).map_err(errors::from_read)? && found.is_empty() {}
        empty.extend(found.is_empty().then_some(part.oid));
    }
    ddl::subscription::replace_empty_tables(environment, &empty)
}
