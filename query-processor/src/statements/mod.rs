//! Utility statements: everything that does not go through the planner. This file dispatches them.

pub(crate) mod arguments;
pub(crate) mod copy;
pub(crate) mod cursors;
mod ddl;
mod ddl_checks;
mod ddl_locks;
mod detach;
pub(crate) mod function_requests;
mod lock_table;
mod maintenance;
mod online_ddl;
pub(crate) mod prepare;
mod set;
pub(crate) mod snapshots;
pub mod transaction_control;

use std::collections::VecDeque;
use std::sync::Arc;

use catalog::Relation;
use planner::CatalogView;
use planner::plan::OutputColumn;
use syntax::ast::{self, DiscardTarget, Show, Statement, Transaction};
use types::{Datum, Row, SqlError, SqlResult, sqlstate};

use crate::errors::{self, guarded, no_cursor, unsupported};
use crate::execution::environment::StatementEnvironment;
use crate::execution::explain;
use crate::execution::prepared::{Prepared, text_column};
use crate::logical::subscriptions;
use crate::services::notifications::ListenAction;
use crate::session::Session;
use crate::session::admission::count_writes;
use crate::session::ddl::drop_temporary_objects;
use crate::session::execute::run_blocking;
use crate::session::locking::lock_for_explain;
use crate::session::portal::Portals;
use crate::session::prepared::PreparedStatements;
use crate::session::snapshot::{statement_environment, unpin_catalog};
use crate::settings::{find, is_never_reset};
use crate::statements::arguments::{Arguments, create_table_with_arguments};
use crate::statements::cursors::{close_cursor, declare_cursor, fetch_cursor};
use crate::statements::ddl::run_ddl;
use crate::statements::lock_table::lock_tables;
use crate::statements::prepare::{bind_execute, deallocate, prepare_statement};
use crate::statements::set::{set_identity, set_variable, show_all_columns, show_setting};
use crate::statements::transaction_control::{run_transaction_control, set_constraints};

/// The result of a utility statement.
pub enum UtilityResult {
    Tag(String),
    Rows {
        columns: Arc<[OutputColumn]>,
        rows: VecDeque<Row>,
        tag: String,
        counts: bool,
    },
    /// EXECUTE: the caller must run this prepared statement.
    Planned {
        prepared: Arc<Prepared>,
        parameters: Vec<Datum>,
    },
}

pub fn tag(text: &str) -> SqlResult<UtilityResult> {
    Ok(UtilityResult::Tag(text.to_owned()))
}

/// Parses a statement that the server has generated.
pub fn parse_one(text: &str) -> SqlResult<Statement> {
    let parsed = syntax::parse(text).map_err(|error| errors::from_syntax(error, text))?;
    let first = parsed.into_iter().next().map(|one| one.statement);
    first.ok_or_else(|| SqlError::new(sqlstate::INTERNAL_ERROR, "generated statement is empty"))
}

/// The columns a utility statement returns; `None` if it returns no rows.
pub fn utility_columns(
    prepared: &PreparedStatements,
    portals: &Portals,
    statement: &Statement,
) -> SqlResult<Option<Arc<[OutputColumn]>>> {
    Ok(match statement {
        Statement::Show(Show::All) => Some(Arc::from(show_all_columns())),
        Statement::Show(Show::Name { name, .. }) => {
            let shown = find(name).map_or(name.as_str(), |setting| setting.name);
            Some(Arc::from([text_column(shown)]))
        }
        Statement::CreateIndex(_) | Statement::AlterTable(_) if online_ddl::is_async(statement) => {
            Some(Arc::from([online_ddl::job_column()]))
        }
        Statement::Explain(explain) => Some(Arc::from([explain::column(&explain.options)])),
        Statement::Execute(execute) => prepared.require(&execute.name)?.columns.clone(),
        Statement::Fetch(fetch) if !fetch.is_move => {
            let portal = portals.get(&fetch.cursor).ok_or_else(|| no_cursor(&fetch.cursor))?;
            let columns = portal.prepared.columns.as_ref();
            columns.map(|all| {
                crate::execution::current_of::visible_columns(all, &portal.tables).into()
            })
        }
        _ => None,
    })
}

/// Whether the statement may run in a failed block.
pub fn allowed_when_failed(statement: &Statement) -> bool {
    matches!(
        statement,
        Statement::Transaction(
            Transaction::Commit { .. }
                | Transaction::Rollback { .. }
                | Transaction::RollbackTo { .. }
                | Transaction::PrepareTransaction(_)
        )
    )
}

/// Runs a utility statement.
pub async fn run_utility(
    session: &mut Session,
    statement: &Statement,
    text: &Arc<str>,
) -> SqlResult<UtilityResult> {
    let result = run_utility_with(session, statement, text, Arguments::default()).await?;
    if ::ddl::is_ddl(statement) || matches!(statement, Statement::Do(_)) {
        count_writes(session)?;
    }
    Ok(result)
}

/// As [`run_utility`], with the parameters of a Bind message.
pub async fn run_utility_with(
    session: &mut Session,
    statement: &Statement,
    text: &Arc<str>,
    arguments: Arguments,
) -> SqlResult<UtilityResult> {
    session.audited(|auditor| auditor.utility(statement, text))?;
    if let Some(work) = ::ddl::subscription::publisher_work(statement) {
        return Box::pin(subscriptions::run(session, statement, work?)).await;
    }
    match statement {
        Statement::Transaction(control) => run_transaction_control(session, control).await,
        Statement::Set(set) => set_variable(session, set),
        Statement::Show(show) => show_setting(&session.cell, show),
        Statement::SetConstraints(set) => set_constraints(session, set).await,
        Statement::Discard(target) => discard(session, *target).await,
        Statement::Prepare(prepare) => prepare_statement(session, prepare, text).await,
        Statement::Execute(execute) => prepare::execute_prepared(session, execute).await,
        Statement::Deallocate(name) => deallocate(&mut session.prepared, name.as_deref()),
        Statement::Explain(explain) => {
            Box::pin(run_explain(session, explain, text, arguments)).await
        }
        Statement::Declare(declare) => {
            Box::pin(declare_cursor(session, declare, text, arguments)).await
        }
        Statement::Fetch(fetch) => fetch_cursor(session, fetch).await,
        Statement::Close(name) => {
            close_cursor(&session.cell, &mut session.portals, name.as_deref())
        }
        Statement::Listen(channel) => {
            session.services.require_primary("LISTEN")?;
            session.ensure_block().change_listening(ListenAction::Begin(channel.clone()));
            tag("LISTEN")
        }
        Statement::Unlisten(channel) => {
            let change = channel.clone().map_or(ListenAction::EndAll, ListenAction::End);
            session.ensure_block().change_listening(change);
            tag("UNLISTEN")
        }
        Statement::Notify(notify) => {
            let environment = statement_environment(session).await?;
            let payload = notify.payload.as_deref().unwrap_or_default();
            catalog::notify(&*environment, &notify.channel, payload)?;
            tag("NOTIFY")
        }
        Statement::Vacuum(vacuum) => {
            maintenance::run(session, vacuum).await.map(UtilityResult::Tag)
        }
        Statement::Cluster(cluster) => maintenance::cluster(session, cluster).await,
        Statement::Checkpoint => maintenance::checkpoint(session).await,
        Statement::CreateTableAs(create)
            if !arguments.values.is_empty() || matches!(*create.source, Statement::Execute(_)) =>
        {
            Box::pin(create_table_with_arguments(session, create, arguments)).await
        }
        // This module is built in.
        Statement::Load(library) if library == "auto_explain" => tag("LOAD"),
        Statement::Lock(lock) => lock_tables(session, lock).await,
        Statement::Do(block) => run_do(session, block).await,
        other if ::ddl::is_ddl(other) => Box::pin(run_ddl(session, other)).await,
        other => {
            Err(unsupported(::ddl::rejected_statement_name(other).unwrap_or("this statement")))
        }
    }
}

async fn discard(session: &mut Session, target: DiscardTarget) -> SqlResult<UtilityResult> {
    match target {
        DiscardTarget::All => {
            if session.block.is_explicit() {
                return Err(SqlError::new(
                    sqlstate::ACTIVE_SQL_TRANSACTION,
                    "DISCARD ALL cannot run inside a transaction block",
                ));
            }
            session.portals.clear();
            session.prepared.clear();
            session.services.shared.locks.release_session(session.process_id());
            session.cell.resources.advisory_unlocked(usize::MAX);
            session.ensure_block().change_listening(ListenAction::EndAll);
            session.cell.forget_sequences();
            drop_temporary_objects(session).await?;
            set_identity(session, "session_authorization", None, false)?;
            let names: Vec<String> =
                session.cell.with_settings(|settings| settings.values().keys().cloned().collect());
            for name in names.into_iter().filter(|name| !is_never_reset(name)) {
                session.cell.set(&name, None, false);
            }
            tag("DISCARD ALL")
        }
        DiscardTarget::Plans => tag("DISCARD PLANS"),
        DiscardTarget::Sequences => {
            session.cell.forget_sequences();
            tag("DISCARD SEQUENCES")
        }
        DiscardTarget::Temporary => {
            drop_temporary_objects(session).await?;
            tag("DISCARD TEMP")
        }
    }
}

async fn run_explain(
    session: &mut Session,
    explain: &ast::Explain,
    text: &Arc<str>,
    arguments: Arguments,
) -> SqlResult<UtilityResult> {
    let options = explain::Options::read(&explain.options)?;
    let environment = statement_environment(session).await?;
    // EXPLAIN EXECUTE explains the prepared statement's plan with these arguments.
    let (inner, parameters) = match &explain.statement {
        Statement::Execute(execute) => {
            let bound = bind_execute(session, execute).await?;
            environment.transaction.begin_after_nested_statements();
            bound
        }
        Statement::CreateTableAs(_) if options.analyze => {
            return Err(unsupported("EXPLAIN ANALYZE of this statement"));
        }
        other => {
            let query = arguments::inner_query(other)
                .ok_or_else(|| unsupported("EXPLAIN of this statement"))?;
            let mut prepared = Prepared::new(
                Arc::clone(text),
                Some(Arc::new(query)),
                arguments.types,
                true,
                session.services.now(),
            );
            prepared.is_cursor = matches!(other, Statement::Declare(declare) if cursors::wants_first_rows_early(declare));
            (Arc::new(prepared), arguments.values)
        }
    };
    let environment = match options.analyze && environment.transaction.is_locking() {
        true => Box::pin(lock_for_explain(session, (&inner, &parameters), environment)).await?,
        false => environment,
    };
    let explained = guarded(|| Ok(explain::explained_text(explain, text).map(Arc::<str>::from)))?;
    let given_types = arguments.given_types;
    let lines = run_blocking(session, move || {
        let plan = || {
            let written = inner.plan_for(&parameters, &environment)?;
            let shared = match &explained {
                Some(text) => {
                    explain::shared_plan(text, (&given_types, &parameters), &environment)?
                }
                None => None,
            };
            // Of two plans with the same operators, show the one with the statement's own constants.
            let differing =
                shared.filter(|(plan, _)| !planner::parameters::is_alike(plan, &written));
            Ok(differing.unwrap_or_else(|| (written, parameters.clone())))
        };
        let rules = || inner.applied_rules(&parameters, &environment);
        explain::run(plan, rules, &environment, &options)
    })
    .await?;
    Ok(UtilityResult::Rows {
        columns: Arc::from([explain::column(&explain.options)]),
        rows: lines.into_iter().map(|line| vec![Datum::text(line)]).collect(),
        tag: "EXPLAIN".to_owned(),
        counts: false,
    })
}

async fn run_do(session: &mut Session, block: &ast::Do) -> SqlResult<UtilityResult> {
    let language = block.language.as_deref().unwrap_or("plpgsql");
    if language != "plpgsql" {
        return Err(match language {
            "sql" => SqlError::new(
                sqlstate::FEATURE_NOT_SUPPORTED,
                "language \"sql\" does not support inline code execution",
            ),
            _ => SqlError::new(
                sqlstate::UNDEFINED_OBJECT,
                format!("language \"{language}\" does not exist"),
            ),
        });
    }
    let environment = statement_environment(session).await?;
    environment.transaction.track_reads();
    unpin_catalog(&session.functions, &environment);
    let body = block.body.clone();
    let run =
        run_blocking(session, move || crate::execution::routines::run_block(&environment, &body));
    run.await.map_err(|mut failure| {
        let place = failure.fields_mut().location.take();
        failure.fields_mut().location =
            place.filter(|_| block.body_start > 0).map(|place| block.body_start + place);
        failure
    })?;
    tag("DO")
}

fn find_relation(
    environment: &StatementEnvironment,
    name: &ast::ObjectName,
) -> SqlResult<Arc<Relation>> {
    environment.check_schema_usage(name.schema())?;
    CatalogView::relation(environment, name.schema(), name.name())?.ok_or_else(|| {
        SqlError::new(
            sqlstate::UNDEFINED_TABLE,
            format!("relation \"{}\" does not exist", name.parts.join(".")),
        )
    })
}
