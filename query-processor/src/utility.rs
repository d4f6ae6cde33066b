//! Statements that are not planned, and those that no file of their own runs: prepared statements,
//! EXPLAIN and maintenance.

use std::collections::VecDeque;
use std::sync::Arc;

use planner::plan::OutputColumn;
use syntax::ast::{self, DiscardTarget, IndexBuild, Show, Statement, Transaction};
use types::oid::TEXT;
use types::{Datum, Row, Severity, SqlError, SqlResult, SqlType, sqlstate};

use crate::block::BlockKind;
use crate::client_session::{Session, guarded};
use crate::cursors::no_cursor;
use crate::notifications::Listening;
use crate::setting_statements::show_all_columns;
use crate::settings::find;
use crate::statement::{self, Prepared};
use crate::truncation;
use crate::{explain, jobs};

/// What a utility statement answers.
pub enum Answer {
    Tag(String),
    Rows {
        columns: Arc<[OutputColumn]>,
        rows: VecDeque<Row>,
        tag: String,
        counts: bool,
    },
    /// Another statement's rows: EXECUTE.
    Planned {
        prepared: Arc<Prepared>,
        parameters: Vec<Datum>,
    },
}

pub fn tag(text: &str) -> SqlResult<Answer> {
    Ok(Answer::Tag(text.to_owned()))
}

/// A column of text that comes from no table.
pub fn text_column(name: &str) -> OutputColumn {
    OutputColumn { name: name.to_owned(), ty: SqlType::new(TEXT), table: 0, attribute: 0 }
}

pub fn warning(code: &'static str, message: &str) -> SqlError {
    SqlError::new(code, message).severity(Severity::Warning)
}

pub fn unsupported(what: &str) -> SqlError {
    SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, format!("{what} is not supported"))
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
                Some(Arc::from([jobs::job_column()]))
            }
            Statement::Explain(explain) => Some(Arc::from([explain::column(&explain.options)])),
            Statement::Execute(execute) => self.prepared(&execute.name).await?.columns.clone(),
            Statement::Fetch(fetch) if !fetch.is_move => {
                let portal =
                    self.portals.get(&fetch.cursor).ok_or_else(|| no_cursor(&fetch.cursor))?;
                let columns = portal.prepared.columns.as_ref();
                columns.map(|all| crate::current_rows::shown(all, &portal.tables).into())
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
        match statement {
            Statement::Transaction(control) => self.transaction_control(control).await,
            Statement::Set(set) => self.set_variable(set),
            Statement::Show(show) => self.show(show),
            Statement::SetConstraints(set) => self.set_constraints(set).await,
            Statement::Discard(target) => self.discard(*target).await,
            Statement::Prepare(prepare) => self.prepare_statement(prepare, text).await,
            Statement::Execute(execute) => self.execute_prepared(execute).await,
            Statement::Deallocate(name) => self.deallocate(name.as_deref()),
            Statement::Explain(explain) => self.explain(explain, text).await,
            Statement::Declare(declare) => self.declare(declare, text).await,
            Statement::Fetch(fetch) => self.fetch(fetch).await,
            Statement::Close(name) => self.close_cursor(name.as_deref()),
            Statement::Listen(channel) => {
                self.ensure_block().listening.push(Listening::Begin(channel.clone()));
                tag("LISTEN")
            }
            Statement::Unlisten(channel) => {
                let change = channel.clone().map_or(Listening::EndAll, Listening::End);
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
            Statement::Cluster(_) => tag("CLUSTER"),
            Statement::Checkpoint => tag("CHECKPOINT"),
            Statement::Lock(lock) => self.lock_tables(lock).await,
            Statement::Do(block) => self.run_do(block).await,
            other if definition::is_definition(other) => Box::pin(self.define(other)).await,
            other => Err(unsupported(definition::refused(other).unwrap_or("this statement"))),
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
                self.services.advisory.release_session(self.state.process_id);
                self.ensure_block().listening.push(Listening::EndAll);
                self.cell.forget_sequences();
                self.drop_temporary_objects().await?;
                self.set_identity("role", None, false)?;
                let names: Vec<String> =
                    self.cell.with_settings(|settings| settings.values().keys().cloned().collect());
                for name in names {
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

    async fn prepare_statement(
        &mut self,
        prepare: &ast::Prepare,
        text: &Arc<str>,
    ) -> SqlResult<Answer> {
        if self.prepared.contains_key(&prepare.name) {
            return Err(SqlError::new(
                sqlstate::DUPLICATE_PREPARED_STATEMENT,
                format!("prepared statement \"{}\" already exists", prepare.name),
            ));
        }
        let environment = self.environment().await?;
        let given = prepare
            .types
            .iter()
            .map(|name| planner::resolve_type(name, &*environment).map(|ty| ty.oid))
            .collect::<SqlResult<Vec<_>>>()?;
        let statement = Arc::new(prepare.statement.clone());
        let prepared = self.prepare(Arc::clone(text), Some(statement), given, true).await?;
        self.prepared.insert(prepare.name.clone(), Arc::new(prepared));
        tag("PREPARE")
    }

    async fn execute_prepared(&mut self, execute: &ast::Execute) -> SqlResult<Answer> {
        let prepared = self.prepared(&execute.name).await?;
        if execute.arguments.len() != prepared.parameters.len() {
            return Err(SqlError::new(
                sqlstate::SYNTAX_ERROR,
                format!("wrong number of parameters for prepared statement \"{}\"", execute.name),
            )
            .detail(format!(
                "Expected {} parameters but got {}.",
                prepared.parameters.len(),
                execute.arguments.len()
            )));
        }
        let environment = self.environment().await?;
        let types = prepared.parameters.clone();
        let arguments = execute.arguments.clone();
        let parameters = guarded(move || {
            arguments
                .iter()
                .zip(&types)
                .zip(1..)
                .map(|((argument, ty), number)| {
                    crate::binding::argument(argument, number, *ty, &environment)
                })
                .collect::<SqlResult<Vec<_>>>()
        })?;
        Ok(Answer::Planned { prepared, parameters })
    }

    fn deallocate(&mut self, name: Option<&str>) -> SqlResult<Answer> {
        match name {
            None => {
                self.prepared.clear();
                tag("DEALLOCATE ALL")
            }
            Some(name) => match self.prepared.remove(name) {
                Some(_) => tag("DEALLOCATE"),
                None => Err(SqlError::new(
                    sqlstate::INVALID_SQL_STATEMENT_NAME,
                    format!("prepared statement \"{name}\" does not exist"),
                )),
            },
        }
    }

    async fn explain(&mut self, explain: &ast::Explain, text: &Arc<str>) -> SqlResult<Answer> {
        let options = explain::Options::read(&explain.options)?;
        let environment = self.environment().await?;
        // EXPLAIN EXECUTE explains the prepared statement's plan with these arguments.
        let (inner, parameters) = match &explain.statement {
            Statement::Execute(execute) => match self.execute_prepared(execute).await? {
                Answer::Planned { prepared, parameters } => (prepared, parameters),
                _ => return Err(unsupported("EXPLAIN of this statement")),
            },
            inner if statement::is_planned(inner) => {
                let now = self.services.now();
                let statement = Some(Arc::new(inner.clone()));
                let prepared = Prepared::new(Arc::clone(text), statement, Vec::new(), true, now);
                (Arc::new(prepared), Vec::new())
            }
            _ => return Err(unsupported("EXPLAIN of this statement")),
        };
        let lines = self
            .run_blocking(move || {
                explain::run(|| inner.plan(&environment), parameters, &environment, &options)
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
        crate::analyze::run(self, vacuum).await.map(Answer::Tag)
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
        let run = self.run_blocking(move || crate::routines::run_block(&environment, &body));
        run.await.map_err(|mut failure| {
            let place = failure.fields_mut().location.take();
            failure.fields_mut().location =
                place.filter(|_| block.body_start > 0).map(|place| block.body_start + place);
            failure
        })?;
        tag("DO")
    }

    /// The error for a definition in a read-only transaction, which is told by its command tag. Only an attempt knows that.
    async fn refused_definition(&mut self, statement: &Statement) -> SqlError {
        let has_effects = matches!(statement, Statement::DropDatabase(_));
        let tag = match self.environment().await {
            Ok(environment) if !has_effects => {
                let statement = statement.clone();
                let made =
                    self.run_blocking(move || definition::execute(&statement, &*environment)).await;
                made.map_or_else(|_| "a definition".to_owned(), |made| made.tag)
            }
            _ => "a definition".to_owned(),
        };
        crate::transaction::read_only_error(&tag)
    }

    async fn define(&mut self, statement: &Statement) -> SqlResult<Answer> {
        self.ensure_block();
        if self.block.as_ref().is_some_and(|block| block.read_only) {
            return Err(self.refused_definition(statement).await);
        }
        if let Statement::CreateIndex(create) = statement {
            self.check_index_build(create)?;
        }
        self.check_alone(statement)?;
        let again = Arc::new(statement.clone());
        let (environment, made, jobs) = self.plan_ddl(&again).await?;
        let emptied = match statement {
            Statement::Truncate(truncate) => truncation::fires(truncate, &environment),
            _ => Vec::new(),
        };
        if !jobs.is_empty() {
            return self.define_online(statement, environment, made, jobs).await;
        }
        if emptied.is_empty() {
            return crate::work::apply(self, environment, made).await.map(Answer::Tag);
        }
        // The statement may run. Triggers go first, and what they define must not be lost.
        made.notices.into_iter().for_each(|notice| self.cell.notice(notice));
        let tables = emptied.clone();
        self.run_blocking(move || truncation::before(&environment, &tables)).await?;
        let environment = self.environment().await?;
        let context = Arc::clone(&environment);
        let mut made = self.run_blocking(move || definition::execute(&again, &*context)).await?;
        made.notices.clear();
        let answer = crate::work::apply(self, environment, made).await.map(Answer::Tag)?;
        let environment = self.environment().await?;
        self.run_blocking(move || truncation::after(&environment, &emptied)).await?;
        Ok(answer)
    }
}
