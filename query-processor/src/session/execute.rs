//! Starts planned statements, and fetches their rows in batches.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use syntax::ast::Statement;
use types::{Datum, SqlError, SqlResult, sqlstate};

use crate::errors::{guarded, panicked};
use crate::execution::ddl::conflict_errors::parameters_changed;
use crate::execution::environment::StatementEnvironment;
use crate::execution::prepared::{self, Chosen, Prepared};
use crate::execution::privileges::run_as_owner;
use crate::execution::routines::self_contained::fires_self_contained_triggers;
use crate::execution::routines::session_requests::reads_session_views;
use crate::execution::session_cell::SessionCell;
use crate::execution::start::{Author, Started, start};
use crate::services::Services;
use crate::services::distance::counted;
use crate::session::Session;
use crate::session::admission::{count_writes, reserve_thread};
use crate::session::portal::{Portal, Running, Source, Step};
use crate::session::prepared::publish_system_views;
use crate::session::restart::{may_restart, run_restartable};
use crate::session::snapshot::{
    has_outdated_functions, publish_change, statement_environment, unpin_catalog,
};
use crate::session::thread_choice::ThreadChoice;
use crate::shortcuts::Shortcut;
use crate::wire;

/// A plan with its parameters, result formats and environment, ready to run.
#[derive(Clone)]
pub struct BoundPlan {
    started: Started,
    parameters: Vec<Datum>,
    /// The values of the client's parameters, if they are not those of the plan.
    given: Option<Vec<Datum>>,
    columns: Arc<[planner::plan::OutputColumn]>,
    formats: Vec<wire::Format>,
    pub environment: Arc<StatementEnvironment>,
    thread_choice: ThreadChoice,
}

impl BoundPlan {
    pub fn plan(&self) -> &Arc<planner::plan::Statement> {
        self.started.plan()
    }

    /// Replans the statement under a newer catalog. Its parameters are already decoded, so their
    /// types must not change.
    pub fn replanned(
        self,
        prepared: &Prepared,
        environment: Arc<StatementEnvironment>,
    ) -> SqlResult<BoundPlan> {
        let before = Arc::clone(self.plan());
        let given = self.given.unwrap_or(self.parameters);
        let chosen = guarded(|| prepared.choose_again(&given, &environment))?;
        let (plan, (parameters, given)) = (chosen.plan, split_values(chosen.values, given));
        if prepared.described.is_none() && plan.parameters != before.parameters {
            let (old, new) = (&self.environment.catalog, &environment.catalog);
            return Err(parameters_changed(&before, old, new));
        }
        let columns = result_columns(prepared, &plan, &environment)?;
        let mut formats = self.formats;
        formats.resize(columns.len(), formats.first().copied().unwrap_or(wire::Format::Text));
        let started = start(&environment, plan, Author::User)?;
        let thread_choice = ThreadChoice::default();
        Ok(BoundPlan { started, parameters, given, columns, formats, environment, thread_choice })
    }

    /// Whether the statement starts on the connection's thread, where it must not wait.
    pub fn is_inline(&self) -> bool {
        self.plan().is_trivial || self.thread_choice.is_inline()
    }

    /// Makes the statement run on a worker thread, unless it is trivial.
    pub fn leave_connection_thread(&mut self) {
        self.thread_choice = ThreadChoice::default();
    }
}

/// The values of a plan's parameters, and the `given` ones if those are others.
fn split_values(mapped: Option<Vec<Datum>>, given: Vec<Datum>) -> (Vec<Datum>, Option<Vec<Datum>>) {
    match mapped {
        Some(mapped) => (mapped, Some(given)),
        None => (given, None),
    }
}

/// The plan's result columns. Fails if they differ from those described to the client.
pub fn result_columns(
    prepared: &Prepared,
    plan: &planner::plan::Statement,
    environment: &StatementEnvironment,
) -> SqlResult<Arc<[planner::plan::OutputColumn]>> {
    let columns = wire::client_columns(&plan.root.columns, &environment.catalog);
    // Ignore the type modifier of a record type. It is not sent to the client, and it may change
    // when the session moves to another query processor.
    let modifier = |ty: types::SqlType| match ty.oid {
        types::oid::RECORD | types::oid::RECORD_ARRAY => -1,
        _ => ty.modifier,
    };
    let is_same = |described: &Arc<[planner::plan::OutputColumn]>| {
        described.len() == columns.len()
            && described.iter().zip(&*columns).all(|(a, b)| {
                (a.ty.oid, modifier(a.ty), &a.name) == (b.ty.oid, modifier(b.ty), &b.name)
            })
    };
    if !prepared.columns.as_ref().is_none_or(|one| Arc::ptr_eq(one, &columns) || is_same(one)) {
        let message = "cached plan must not change result type";
        let error = SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message);
        return Err(error.routine("RevalidateCachedQuery"));
    }
    Ok(columns)
}

/// Runs `work` on a worker thread, once the session's role is admitted to one. Meanwhile this task
/// serves the requests that SQL functions send to the session. It also sends their notices, and reads
/// the client's socket, so that a disconnect cancels the work.
pub async fn run_blocking<T: Send + 'static>(
    session: &mut Session,
    work: impl FnOnce() -> SqlResult<T> + Send + 'static,
) -> SqlResult<T> {
    let thread = reserve_thread(session).await?;
    let work = counted(&session.services, &session.cell, work);
    let cell = Arc::clone(&session.cell);
    let _serving = cell.notices.serve();
    let work = session.services.admission.overload.timed(move || {
        let _thread = thread;
        guarded(work)
    });
    let mut task = tokio::task::spawn_blocking(limits::inherit(work));
    loop {
        let may_read = session.client.may_read_ahead();
        tokio::select! {
            biased;
            result = &mut task => {
                let (result, delay) = result.map_err(|_| panicked())?;
                session.overload.add_delay(delay);
                return result;
            }
            () = cell.notices.overdue() => Box::pin(session.client.queue_notices()).await,
            request = session.functions.next_request() => {
                if let Some(request) = request {
                    let serve = session.functions.handler();
                    serve(session, request).await;
                }
            }
            read = session.client.read_more(), if may_read => session.client.cancel_if_closed(read),
        }
    }
}

/// How long a worker thread goes on computing rows for a batch that is not full.
const GATHERING: Duration = Duration::from_millis(10);

/// Fetches the next batch of at most `limit` rows. `sent` is the number of rows fetched before.
pub async fn next_batch(
    session: &mut Session,
    mut running: Box<Running>,
    limit: usize,
    sent: u64,
) -> SqlResult<(Box<Running>, Step)> {
    running.environment.follow_settings();
    if running.source.is_inline() {
        let step = guarded(counted(&session.services, &session.cell, || {
            running.source.step(limit, sent, Duration::ZERO)
        }))?;
        return Ok((running, step));
    }
    if has_outdated_functions(session, &running.environment) {
        Box::pin(publish_change(session)).await?;
    }
    #[cfg(debug_assertions)]
    let text = session.live.text();
    let (running, step) = Box::pin(run_blocking(session, move || {
        #[cfg(debug_assertions)]
        crate::fault_injection::reach(&text, "step");
        let step = running.source.step(limit, sent, GATHERING)?;
        Ok((running, step))
    }))
    .await?;
    // A query can write too, by calling a function. An inline one writes little, and the next
    // statement counts that.
    if step.tag.is_some() {
        count_writes(session)?;
    }
    Ok((running, step))
}

/// Plans and starts a statement. A statement that changes rows runs to completion before its first
/// row is returned.
pub async fn start_planned(
    session: &mut Session,
    prepared: &Prepared,
    parameters: Vec<Datum>,
    formats: &[i16],
) -> SqlResult<Box<Running>> {
    let environment = statement_environment(session).await?;
    start_planned_in(session, environment, prepared, parameters, formats).await
}

/// As [`start_planned`], in an environment that has not run a statement yet.
pub async fn start_planned_in(
    session: &mut Session,
    environment: Arc<StatementEnvironment>,
    prepared: &Prepared,
    parameters: Vec<Datum>,
    formats: &[i16],
) -> SqlResult<Box<Running>> {
    let chosen = choose(prepared, &parameters, &environment)?;
    let values = split_values(chosen.values, parameters);
    start_with(session, prepared, environment, chosen.plan, values, formats).await
}

/// As [`start_planned_in`], for a portal that is suspended after `rows` rows.
pub async fn start_suspendable(
    session: &mut Session,
    environment: Arc<StatementEnvironment>,
    portal: &mut Portal,
    rows: usize,
    is_named: bool,
) -> SqlResult<Box<Running>> {
    let parameters = std::mem::take(&mut portal.parameters);
    let mut chosen = choose(&portal.prepared, &parameters, &environment)?;
    let own = guarded(|| Ok(portal.prepared.interleaved(&chosen.plan, rows, is_named)))?;
    let own = own.map(Box::new);
    if let Some(own) = &own {
        chosen = choose(own, &parameters, &environment)?;
    }
    let prepared = own.as_deref().unwrap_or(&portal.prepared);
    let values = split_values(chosen.values, parameters);
    start_with(session, prepared, environment, chosen.plan, values, &portal.formats).await
}

fn choose(
    prepared: &Prepared,
    parameters: &[Datum],
    environment: &StatementEnvironment,
) -> SqlResult<Chosen> {
    let chosen = guarded(|| {
        crate::fault_injection::reach(&prepared.text, "plan");
        prepared.choose(parameters, environment)
    })?;
    crate::fault_injection::reach(&prepared.text, "session");
    Ok(chosen)
}

/// As [`start_planned`], with a plan that was made for `environment`.
pub async fn start_plan(
    session: &mut Session,
    prepared: &Prepared,
    environment: Arc<StatementEnvironment>,
    plan: Arc<planner::plan::Statement>,
    parameters: Vec<Datum>,
    formats: &[i16],
) -> SqlResult<Box<Running>> {
    start_with(session, prepared, environment, plan, (parameters, None), formats).await
}

async fn start_with(
    session: &mut Session,
    prepared: &Prepared,
    environment: Arc<StatementEnvironment>,
    plan: Arc<planner::plan::Statement>,
    (parameters, given): (Vec<Datum>, Option<Vec<Datum>>),
    formats: &[i16],
) -> SqlResult<Box<Running>> {
    let columns = result_columns(prepared, &plan, &environment)?;
    let formats = wire::expand_formats(formats, columns.len(), "result")?;
    let started = start(&environment, plan, Author::User)?;
    let plan = started.plan();
    count_planned(session, prepared, &environment);
    if let Some(settings) = session.client.settings().logging.plans
        && !session.functions.is_active()
    {
        let id = (session.cell.database_oid(), session.cell.trace.statement().unwrap_or_default());
        session.log.watch_plan(settings, plan, &prepared.text, id);
    }
    if reads_session_views(plan) {
        publish_system_views(&session.cell, &session.prepared, &session.portals);
    }
    // Record the statement's reads. After a lock wait, the snapshot can then advance if the rows
    // that were read are unchanged. A trivial statement takes no lock, so its reads need no
    // recording if it is the only statement in its query string.
    if !plan.is_trivial || session.simple_query.is_multi_statement() {
        environment.transaction.track_reads();
    }
    if plan.relations.is_empty() {
        unpin_catalog(&session.functions, &environment);
    }
    let may_wait = || {
        session.services.storage.is_scattered()
            || !(plan.is_self_contained || fires_self_contained_triggers(&environment, plan))
    };
    // A statement on the connection's thread needs no permit. So if the role has a limit, even a
    // statement that was short last time runs on a worker.
    let is_limited =
        || session.cell.with_settings(|all| all.role_limits().active_statements.is_some());
    let thread_choice = match &prepared.parsed {
        Some(parsed)
            if Shortcut::InlineStatements.is_on()
                && !(plan.is_trivial || is_limited() || may_wait()) =>
        {
            ThreadChoice::by_history(&parsed.was_short)
        }
        _ => ThreadChoice::default(),
    };
    let bound =
        BoundPlan { started, parameters, given, columns, formats, environment, thread_choice };
    if may_restart(session, &bound) {
        return Box::pin(run_restartable(session, prepared, bound)).await;
    }
    run_bound(session, bound).await
}

pub async fn run_bound(session: &mut Session, bound: BoundPlan) -> SqlResult<Box<Running>> {
    let BoundPlan { started, parameters, columns, formats, environment, thread_choice, .. } = bound;
    let plan = started.plan();
    let kind = plan.kind;
    let watched = if session.functions.is_active() { None } else { session.log.run_plan(plan) };
    if let Some(owner) = run_as_owner::writer(&environment, plan) {
        let context = Arc::clone(&environment);
        let write = move || run_as_owner::write(&context, owner, &started, parameters);
        let (rows, count) = Box::pin(run_blocking(session, write)).await?;
        count_writes(session)?;
        let source =
            Source::Rows { rows: rows.into(), tag: prepared::tag(kind, count), counts: false };
        return Ok(Box::new(Running { columns, formats, environment, source }));
    }
    if plan.is_trivial {
        let run = || started.run_trivial(&environment, &parameters);
        let outcome = guarded(counted(&session.services, &session.cell, run))?;
        let count = match kind {
            planner::plan::StatementKind::Select => outcome.rows.len() as u64,
            _ => count_writes(session).map(|()| outcome.affected)?,
        };
        let (rows, tag) = (outcome.rows.into(), prepared::tag(kind, count));
        let source = Source::Rows { rows, tag, counts: false };
        return Ok(Box::new(Running { columns, formats, environment, source }));
    }
    let execution = guarded(|| match watched {
        Some(_) => started.instrumented(&environment, parameters),
        None => started.execution(&environment, parameters),
    })?;
    let running = Box::new(Running {
        columns,
        formats,
        environment,
        source: Source::Plan {
            execution: Box::new(Mutex::new(execution)),
            kind,
            thread_choice,
            watched,
        },
    });
    if kind == planner::plan::StatementKind::Select {
        return Ok(running);
    }
    run_to_end(session, running).await
}

/// Runs a statement to completion and buffers its rows.
pub async fn run_to_end(
    session: &mut Session,
    mut running: Box<Running>,
) -> SqlResult<Box<Running>> {
    let Source::Plan { kind, .. } = running.source else { return Ok(running) };
    let mut rows = std::collections::VecDeque::new();
    loop {
        let step;
        (running, step) =
            next_batch(session, running, prepared::BATCH_ROWS.get(), rows.len() as u64).await?;
        // A procedure without output arguments returns no row.
        if !running.columns.is_empty() || kind != planner::plan::StatementKind::Call {
            rows.extend(step.rows);
        }
        if let Some(tag) = step.tag {
            count_writes(session)?;
            running.source = Source::Rows { rows, tag, counts: false };
            return Ok(running);
        }
    }
}

/// Chooses the `pg_stat_statements` entry of a planned statement.
pub fn count_planned(session: &Session, prepared: &Prepared, environment: &StatementEnvironment) {
    session.cell.trace.count_as(|range| {
        let text = range.and_then(|range| prepared.text.get(range)).unwrap_or(&prepared.text);
        let (user, database) = (environment.role.oid(), session.cell.database_oid());
        match &prepared.parsed {
            Some(parsed) => parsed.counters(&session.services.usage, user, database, text),
            None => session.services.usage.counters(user, database, text),
        }
    });
}

/// Chooses the `pg_stat_statements` entry of a utility statement. EXECUTE counts as the
/// prepared statement; PREPARE and DEALLOCATE are not counted.
pub fn count_utility(services: &Services, cell: &SessionCell, statement: &Statement, text: &str) {
    if matches!(statement, Statement::Execute(_) | Statement::Prepare(_) | Statement::Deallocate(_))
    {
        return;
    }
    cell.trace.count_as(|range| {
        let text = range.and_then(|range| text.get(range)).unwrap_or(text);
        let (user, database) = (cell.current_user().0, cell.database_oid());
        services.usage.counters(user, database, text)
    });
}
