//! Commits the publisher's transactions, several at a time if they have arrived together.

use std::collections::{BTreeMap, VecDeque};
use std::convert::Infallible;
use std::pin::pin;
use std::sync::Arc;

use bytes::Bytes;
use catalog::subscriptions::{Phase, Position};
use catalog::{Relation, qualified};
use parking_lot::Mutex;
use pgoutput::{Lsn, Message};
use types::{Oid, SqlResult};

use super::changes::{Applier, Truncation};
use super::stream::{Batch, Stream};
use super::term::Term;
use crate::execution::ddl::truncate;
use crate::execution::environment::StatementEnvironment;
use crate::execution::privileges::table_owner::as_owner;
use crate::logical::publisher::Publisher;
use crate::logical::subscription_rows as rows;
use crate::session::Session;
use crate::session::commit::commit;
use crate::session::execute::run_blocking;
use crate::session::failures::record;
use crate::session::snapshot::statement_environment;
use crate::statements::parse_one;

/// The OID that stands for `ALL` in `SET CONSTRAINTS`.
const ALL_CONSTRAINTS: Oid = 0;

/// The publisher's transactions that the open local transaction has, or is about to get.
#[derive(Default)]
pub struct Pending {
    pub transactions: u64,
    /// The commit LSN of the last of them.
    pub last_lsn: u64,
}

/// Applies the stream until that fails. `tables` has the position at which each was copied.
pub async fn run(
    term: &Term,
    publisher: Publisher,
    mut position: Position,
    tables: BTreeMap<Oid, u64>,
    separate_until: u64,
    pending: &mut Pending,
) -> SqlResult<Infallible> {
    let mut stream = Stream::new(term, publisher, Lsn(position.applied));
    let applier = Applier::new(Arc::clone(&term.subscription), position, tables);
    let (applier, mut worker) = (Arc::new(Mutex::new(applier)), term.session());
    let governor = worker.session.governor.clone();
    term.status.lock().phase = Phase::Streaming;
    stream.confirm(Lsn(position.applied)).await;
    loop {
        let is_separate = position.applied <= separate_until;
        match stream.next(is_separate).await? {
            Batch::Idle(Lsn(end)) => {
                if end > position.applied {
                    position.applied = end;
                    stream.during(term.store_position(&position)).await?;
                    applier.lock().position = position;
                }
                term.status.lock().behind_since = None;
            }
            Batch::Messages { messages, is_complete } => {
                note_begins(term, &messages, pending);
                {
                    let work = pin!(apply_batch(&mut worker.session, &applier, messages));
                    stream.during(governor.govern(work)).await?;
                }
                if !is_complete {
                    continue;
                }
                position = applier.lock().position;
                let work = pin!(commit_at(term, &mut worker.session, &position));
                let lsn = Lsn(pending.last_lsn);
                stream.during(governor.govern(work)).await.map_err(|error| {
                    error.context(format!("committing the remote transaction finished at {lsn}"))
                })?;
                let count = std::mem::take(pending).transactions;
                metrics::counter!("quorate_subscription_transactions_total").increment(count);
            }
        }
        term.status.lock().failure.take_if(|failure| failure.lsn < position.applied);
        stream.confirm(Lsn(position.applied)).await;
    }
}

fn note_begins(term: &Term, messages: &VecDeque<Bytes>, pending: &mut Pending) {
    for message in messages.iter().filter(|message| message.first() == Some(&b'B')) {
        if let Ok(Message::Begin { commit_lsn, committed_at, .. }) = Message::decode(message) {
            if pending.transactions == 0 {
                term.status.lock().behind_since = Some(committed_at);
            }
            *pending = Pending { transactions: pending.transactions + 1, last_lsn: commit_lsn.0 };
        }
    }
}

/// The environment of the next step of the worker's transaction, which this begins if necessary.
pub async fn next_step(session: &mut Session) -> SqlResult<Arc<StatementEnvironment>> {
    session.statement_succeeded();
    session.cell.notices.clear();
    session.restart_limits();
    session.ensure_block().make_explicit();
    statement_environment(session).await
}

async fn apply_batch(
    session: &mut Session,
    applier: &Arc<Mutex<Applier>>,
    mut messages: VecDeque<Bytes>,
) -> SqlResult<()> {
    if !session.block.is_open() {
        // The publisher checked deferrable constraints after whole statements, not after each row.
        session.ensure_block().state().set_constraint_timing(&[(ALL_CONSTRAINTS, true)]);
    }
    while !messages.is_empty() {
        let (environment, shared) = (next_step(session).await?, Arc::clone(applier));
        let work = move || Ok((shared.lock().apply(&environment, &mut messages)?, messages));
        let truncation;
        (truncation, messages) = run_blocking(session, work).await?;
        if let Some(truncation) = truncation {
            let truncated = Box::pin(truncate_tables(session, truncation)).await;
            truncated.map_err(|error| applier.lock().in_transaction(error, "TRUNCATE"))?;
        }
    }
    Ok(())
}

async fn commit_at(term: &Term, session: &mut Session, position: &Position) -> SqlResult<()> {
    let environment = next_step(session).await?;
    term.verify(&environment.transaction, &environment.catalog)?;
    environment
        .transaction
        .write(rows::put(rows::position_key(term.subscription.oid), position))?;
    commit_changes(term, session, environment).await
}

/// Commits the worker's transaction. Deferred exclusion constraints may call the table owner's
/// functions, so they are checked first, as that owner.
pub async fn commit_changes(
    term: &Term,
    session: &mut Session,
    environment: Arc<StatementEnvironment>,
) -> SqlResult<()> {
    let mut checks = environment.transaction.take_deferred(|check| {
        !term.subscription.run_as_owner && check.trigger.is_none() && check.values.is_empty()
    });
    if checks.is_empty() {
        drop(environment);
        return commit(session).await.inspect_err(|error| record(session, error, true));
    }
    checks.sort_by_key(|check| check.child);
    let check_all = move || {
        for checks in checks.chunk_by(|one, next| one.child == next.child) {
            let Some(table) = environment.catalog.relation(checks[0].child) else { continue };
            as_owner(&environment, table, |owner| executor::run_all_deferred(&**owner, checks))?;
        }
        Ok(())
    };
    run_blocking(session, check_all).await?;
    commit(session).await.inspect_err(|error| record(session, error, true))
}

async fn truncate_tables(session: &mut Session, truncation: Truncation) -> SqlResult<()> {
    let environment = next_step(session).await?;
    let name = |table: &Arc<Relation>| {
        let schema = environment.catalog.schema(table.schema).map_or("", |schema| &schema.name);
        let only = if table.is_partitioned() { "" } else { "ONLY " };
        format!("{only}{}", qualified(schema, &table.name))
    };
    let names = truncation.tables.iter().map(name).collect::<Vec<_>>().join(", ");
    let restart = if truncation.restarts_identity { " RESTART IDENTITY" } else { "" };
    let text = Arc::from(format!("TRUNCATE {names}{restart}"));
    let statement = Arc::new(parse_one(&text)?);
    let (first, switches_role) = (Arc::clone(&statement), truncation.switches_role);
    let before = move || {
        let tables = truncate::tables_with_triggers(&ddl::execute(&first, &*environment)?);
        fire_triggers(&environment, &tables, switches_role, truncate::before).map(|()| tables)
    };
    let tables = run_blocking(session, before).await?;
    let environment = next_step(session).await?;
    let (second, context) = (Arc::clone(&statement), Arc::clone(&environment));
    let effects = run_blocking(session, move || ddl::execute(&second, &*context)).await?;
    session.audited(|auditor| {
        auditor.utility(&statement, &text)?;
        auditor.ddl(&environment.catalog, &statement, &effects)
    })?;
    crate::session::ddl::apply(session, environment, effects).await?;
    let environment = next_step(session).await?;
    let after = move || fire_triggers(&environment, &tables, switches_role, truncate::after);
    run_blocking(session, after).await
}

fn fire_triggers(
    environment: &Arc<StatementEnvironment>,
    tables: &[Oid],
    switches_role: bool,
    fire: fn(&StatementEnvironment, &[Oid]) -> SqlResult<()>,
) -> SqlResult<()> {
    for table in tables.iter().filter_map(|table| environment.catalog.relation(*table)) {
        match switches_role {
            true => as_owner(environment, table, |owner| fire(owner, &[table.oid]))?,
            false => fire(environment, &[table.oid])?,
        }
    }
    Ok(())
}
