//! Utility statements: everything that does not go through the planner. This file dispatches them.

pub(crate) mod arguments;
pub(crate) mod copy;
mod cursors;
mod ddl;
mod detach;
mod function_requests;
mod lock_table;
mod maintenance;
mod online_ddl;
mod prepare;
mod set;
mod snapshots;
mod transaction_control;

use std::collections::VecDeque;
use std::sync::Arc;

use catalog::Relation;
use planner::CatalogView;
use planner::plan::OutputColumn;
use syntax::ast::{self, DiscardTarget, IndexBuild, Show, Statement, Transaction};
use types::{Datum, Row, SqlError, SqlResult, sqlstate};

use crate::errors::{self, no_cursor, unsupported};
use crate::execution::environment::StatementEnvironment;
use crate::execution::explain;
use crate::execution::prepared::{Prepared, text_column};
use crate::services::notifications::ListenAction;
use crate::session::Session;
use crate::session::block::BlockKind;
use crate::settings::{IDENTITY, find};
use crate::statements::arguments::Arguments;
use crate::statements::set::show_all_columns;

/// The result of a utility statement.
pub enum Answer {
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

pub fn tag(text: &str) -> SqlResult<Answer> {
    Ok(Answer::Tag(text.to_owned()))
}

/// Parses a statement that the server has generated.
pub fn parse_one(text: &str) -> SqlResult<Statement> {
    let parsed = syntax::parse(text).map_err(|error| errors::from_syntax(error, text))?;
    let first = parsed.into_iter().next().map(|one| one.statement);
    first.ok_or_else(|| SqlError::new(sqlstate::INTERNAL_ERROR, "generated statement is empty"))
}

impl Session {
    /// The columns a utility statement returns; `None` if it returns no rows.
    pub async fn utility_columns(
        &mut self,
        statement: &Statement,
    ) -> SqlResult<Option<Arc<[OutputColumn]>>> {
        Ok(match statement {
            Statement::Show(Show::All) => Some(Arc::from(show_all_columns())),
            Statement::Show(Show::Name { name, .. }) => {
                let shown = find(name).map_or(name.as_str(), |setting| setting.name);
                Some(Arc::from([text_column(shown)]))
            }
            Statement::CreateIndex(create) if create.build == IndexBuild::Async => {
                Some(Arc::from([online_ddl::job_column()]))
            }
            Statement::Explain(explain) => Some(Arc::from([explain::column(&explain.options)])),
            Statement::Execute(execute) => self.prepared(&execute.name).await?.columns.clone(),
            Statement::Fetch(fetch) if !fetch.is_move => {
                let portal =
                    self.portals.get(&fetch.cursor).ok_or_else(|| no_cursor(&fetch.cursor))?;
                let columns = portal.prepared.columns.as_ref();
                columns.map(|all| crate::execution::current_of::shown(all, &portal.tables).into())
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
    pub async fn utility(&mut self, statement: &Statement, text: &Arc<str>) -> SqlResult<Answer> {
        self.utility_with(statement, text, Arguments::default()).await
    }

    /// As [`run_utility`], with the parameters of a Bind message.
    pub async fn utility_with(
        &mut self,
        statement: &Statement,
        text: &Arc<str>,
        arguments: Arguments,
    ) -> SqlResult<Answer> {
        match statement {
            Statement::Transaction(control) => self.transaction_control(control).await,
            Statement::Set(set) => self.set_variable(set),
            Statement::Show(show) => self.show(show),
            Statement::SetConstraints(set) => self.set_constraints(set).await,
            Statement::Discard(target) => self.discard(*target).await,
            Statement::Prepare(prepare) => self.prepare_statement(prepare, text).await,
            Statement::Execute(execute) => {
                let (prepared, parameters) = self.bind_execute(execute).await?;
                Ok(Answer::Planned { prepared, parameters })
            }
            Statement::Deallocate(name) => self.deallocate(name.as_deref()),
            Statement::Explain(explain) => Box::pin(self.explain(explain, text, arguments)).await,
            Statement::Declare(declare) => Box::pin(self.declare(declare, text, arguments)).await,
            Statement::Fetch(fetch) => self.fetch(fetch).await,
            Statement::Close(name) => self.close_cursor(name.as_deref()),
            Statement::Listen(channel) => {
                self.services.require_primary("LISTEN")?;
                self.ensure_block().listening.push(ListenAction::Begin(channel.clone()));
                tag("LISTEN")
            }
            Statement::Unlisten(channel) => {
                let change = channel.clone().map_or(ListenAction::EndAll, ListenAction::End);
                self.ensure_block().listening.push(change);
                tag("UNLISTEN")
            }
            Statement::Notify(notify) => {
                let environment = self.environment().await?;
                let payload = notify.payload.as_deref().unwrap_or_default();
                catalog::notify(&*environment, &notify.channel, payload)?;
                tag("NOTIFY")
            }
            Statement::Vacuum(vacuum) => self.vacuum(vacuum).await,
            Statement::Cluster(cluster) => maintenance::cluster(self, cluster).await,
            Statement::Checkpoint => maintenance::checkpoint(self).await,
            Statement::CreateTableAs(create)
                if !arguments.values.is_empty()
                    || matches!(*create.source, Statement::Execute(_)) =>
            {
                Box::pin(self.create_table_with_arguments(create, arguments)).await
            }
            Statement::Lock(lock) => self.lock_tables(lock).await,
            Statement::Do(block) => self.run_do(block).await,
            other if ::ddl::is_ddl(other) => Box::pin(self.define(other)).await,
            other => {
                Err(unsupported(::ddl::rejected_statement_name(other).unwrap_or("this statement")))
            }
        }
    }

    async fn discard(&mut self, target: DiscardTarget) -> SqlResult<Answer> {
        match target {
            DiscardTarget::All => {
                if matches!(&self.block, Some(block) if block.kind == BlockKind::Explicit) {
                    return Err(SqlError::new(
                        sqlstate::ACTIVE_SQL_TRANSACTION,
                        "DISCARD ALL cannot run inside a transaction block",
                    ));
                }
                self.portals.clear();
                self.prepared.clear();
                self.services.shared.locks.release_session(self.state.process_id);
                self.ensure_block().listening.push(ListenAction::EndAll);
                self.cell.forget_sequences();
                self.drop_temporary_objects().await?;
                self.set_identity("session_authorization", None, false)?;
                let names: Vec<String> =
                    self.cell.with_settings(|settings| settings.values().keys().cloned().collect());
                for name in names.into_iter().filter(|name| !IDENTITY.contains(&name.as_str())) {
                    self.cell.set(&name, None, false);
                }
                tag("DISCARD ALL")
            }
            DiscardTarget::Plans => tag("DISCARD PLANS"),
            DiscardTarget::Sequences => {
                self.cell.forget_sequences();
                tag("DISCARD SEQUENCES")
            }
            DiscardTarget::Temporary => {
                self.drop_temporary_objects().await?;
                tag("DISCARD TEMP")
            }
        }
    }

    async fn explain(
        &mut self,
        explain: &ast::Explain,
        text: &Arc<str>,
        arguments: Arguments,
    ) -> SqlResult<Answer> {
        let options = explain::Options::read(&explain.options)?;
        let environment = self.environment().await?;
        // EXPLAIN EXECUTE explains the prepared statement's plan with these arguments.
        let (inner, parameters) = match &explain.statement {
            Statement::Execute(execute) => self.bind_execute(execute).await?,
            Statement::CreateTableAs(_) if options.analyze => {
                return Err(unsupported("EXPLAIN ANALYZE of this statement"));
            }
            other => {
                let query = arguments::inner_query(other)
                    .ok_or_else(|| unsupported("EXPLAIN of this statement"))?;
                let prepared = Prepared::new(
                    Arc::clone(text),
                    Some(Arc::new(query)),
                    arguments.types,
                    true,
                    self.services.now(),
                );
                (Arc::new(prepared), arguments.values)
            }
        };
        let lines = self
            .run_blocking(move || {
                let plan = || inner.plan_for(&parameters, &environment);
                explain::run(plan, parameters.clone(), &environment, &options)
            })
            .await?;
        Ok(Answer::Rows {
            columns: Arc::from([explain::column(&explain.options)]),
            rows: lines.into_iter().map(|line| vec![Datum::text(line)]).collect(),
            tag: "EXPLAIN".to_owned(),
            counts: false,
        })
    }

    async fn vacuum(&mut self, vacuum: &ast::Vacuum) -> SqlResult<Answer> {
        crate::statements::maintenance::run(self, vacuum).await.map(Answer::Tag)
    }

    async fn run_do(&mut self, block: &ast::Do) -> SqlResult<Answer> {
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
        let environment = self.environment().await?;
        environment.transaction.track_reads();
        self.unpin_catalog(&environment);
        let body = block.body.clone();
        let run =
            self.run_blocking(move || crate::execution::routines::run_block(&environment, &body));
        run.await.map_err(|mut failure| {
            let place = failure.fields_mut().location.take();
            failure.fields_mut().location =
                place.filter(|_| block.body_start > 0).map(|place| block.body_start + place);
            failure
        })?;
        tag("DO")
    }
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
