//! The simple query protocol.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use pgwire::messages::response::EmptyQueryResponse;
use syntax::ast::Statement;
use syntax::parameterize::{Constant, parameterize};
use types::{Datum, SqlResult};

use crate::errors::{self, guarded};
use crate::execution::environment::StatementEnvironment;
use crate::execution::prepared::{self, Prepared};
use crate::session::Session;
use crate::session::portal::{Portal, Running, Source};
use crate::session::retry::{RETRY_BUDGET, is_retryable};
use crate::statements::Answer;
use crate::wire::{self, Format};

impl Session {
    /// Handles a Query message. Its statements run in one implicit block, unless they include
    /// transaction control.
    pub async fn simple_query(&mut self, text: Arc<str>) {
        self.portals.remove("");
        let (begins, position) = (self.block.is_none(), self.connection.position());
        let mut left = RETRY_BUDGET;
        loop {
            self.cell.may_retry.store(begins && left > 0, Ordering::Relaxed);
            self.simple_query.begin_statement(0, 1);
            let ended = match self.run_cached(&text).await {
                None => self.query_string(&text).await,
                Some(result) => match self.goes_on_after(result, &text).await {
                    Ok(true) => self.end_query_string().await,
                    stopped => stopped.map(drop),
                },
            };
            self.simple_query.end();
            let Err(error) = ended else { return };
            if !self.may_retry_after(&error) || !self.connection.discard_output_since(position) {
                return self.send_error(&error, &text);
            }
            left = left.saturating_sub(self.retry_cost());
        }
    }

    /// Parses and runs a query string. Returns commit errors and errors that allow a retry; other
    /// errors are sent to the client here.
    async fn query_string(&mut self, text: &Arc<str>) -> SqlResult<()> {
        let parsed = match guarded(|| syntax::parse(text).map_err(|e| errors::from_syntax(e, text)))
        {
            Ok(parsed) => parsed,
            Err(error) => {
                self.statement_failed();
                self.send_error(&error, text);
                return Ok(());
            }
        };
        if parsed.is_empty() {
            wire::put(&mut self.connection.output, &EmptyQueryResponse::new());
            return Ok(());
        }
        let last = parsed.len() - 1;
        for (position, one) in parsed.into_iter().enumerate() {
            if position > 0 {
                self.restart_limits();
            }
            self.simple_query.begin_statement(position, last + 1);
            let range = Some(one.text_range).filter(|_| last > 0);
            let result = self.simple_statement(one.statement, text, range).await;
            if !self.goes_on_after(result, text).await? {
                return Ok(());
            }
        }
        self.end_query_string().await
    }

    /// Sends a statement's notices and error, and returns whether the query string continues. An
    /// error that allows a retry is returned instead of sent.
    async fn goes_on_after(&mut self, result: SqlResult<()>, text: &str) -> SqlResult<bool> {
        self.send_notices();
        if let Err(error) = result {
            let may_retry = self.may_retry_stale_read(&error);
            self.statement_failed();
            if may_retry {
                return Err(error);
            }
            self.send_error(&error, text);
            return Ok(false);
        }
        if self.connection.flush_if_large().await.is_err() {
            self.lifecycle.disconnect();
        }
        Ok(!self.lifecycle.is_disconnected())
    }

    /// Commits an implicit block, then sends the command tag of the last statement.
    async fn end_query_string(&mut self) -> SqlResult<()> {
        let completion = self.simple_query.take_deferred_tag();
        self.finish_implicit().await?;
        if let Some(tag) = completion {
            self.complete(&tag);
        }
        Ok(())
    }

    /// `range` is the statement's position in `text`, or `None` if it is the only statement.
    async fn simple_statement(
        &mut self,
        statement: Statement,
        text: &Arc<str>,
        range: Option<Range<usize>>,
    ) -> SqlResult<()> {
        self.begin_statement(&statement, text).await?;
        self.timer.set_range(range);
        if prepared::is_planned(&statement) {
            let now = self.services.now();
            let statement = Some(Arc::new(statement));
            let prepared = Prepared::new(Arc::clone(text), statement, Vec::new(), false, now);
            let prepared = Arc::new(prepared.without_parameters());
            let running = self.start_planned(&prepared, Vec::new(), &[]).await?;
            return self.stream_all(running).await;
        }
        self.measure_utility(&statement, text);
        if let Statement::Copy(copy) = &statement {
            return crate::statements::copy::run(self, copy, text).await;
        }
        match Box::pin(self.utility(&statement, text)).await? {
            Answer::Tag(tag) => self.complete_utility(&tag),
            Answer::Rows { columns, rows, tag, counts } => {
                let environment = self.environment().await?;
                let formats = vec![self.simple_result_format(&statement); columns.len()];
                let source = Source::Rows { rows, tag, counts };
                let running = Box::new(Running { columns, formats, environment, source });
                self.stream_all(running).await?;
            }
            Answer::Planned { prepared, parameters } => {
                let running = self.start_planned(&prepared, parameters, &[]).await?;
                self.stream_all(running).await?;
            }
        }
        Ok(())
    }

    /// Rows are sent as text, except those of a BINARY cursor.
    fn simple_result_format(&self, statement: &Statement) -> Format {
        let is_binary = |portal: &Portal| portal.is_cursor && portal.formats == [1];
        match statement {
            Statement::Fetch(fetch) if self.portals.get(&fetch.cursor).is_some_and(is_binary) => {
                Format::Binary
            }
            _ => Format::Text,
        }
    }

    /// The common start of all statements: checks the block, logs, updates statistics and chooses
    /// the snapshot's age.
    pub async fn begin_statement(
        &mut self,
        statement: &Statement,
        text: &Arc<str>,
    ) -> SqlResult<()> {
        if !Self::allowed_when_failed(statement) {
            self.check_not_failed()?;
        }
        if !is_retryable(statement) {
            self.cell.may_retry.store(false, Ordering::Relaxed);
        }
        self.log_statement(statement, text);
        let now = self.statement_time();
        let started = self.block.as_ref().map_or(now, |block| block.started_at);
        self.live.statement_started(text, now, started);
        self.timer.start();
        self.choose_age(statement).await
    }

    /// Runs `text` with the cached plan of a statement that differs only in constants. Returns
    /// `None` if it must be parsed normally.
    pub async fn run_cached(&mut self, text: &Arc<str>) -> Option<SqlResult<()>> {
        if self.check_not_failed().is_err() {
            return None;
        }
        let (pattern, constants) = parameterize(text)?;
        let prepared = self.plan_cache.look_up(&pattern, self.services.now())?;
        let statement = prepared.statement.as_ref()?;
        if let Err(error) = self.begin_statement(statement, text).await {
            return Some(Err(error));
        }
        let environment = match self.environment().await {
            Ok(environment) => environment,
            Err(error) => return Some(Err(error)),
        };
        let plan = guarded(|| prepared.plan(&environment)).ok().filter(|plan| plan.is_trivial);
        let Some(plan) = plan else {
            self.plan_cache.reject(pattern);
            return None;
        };
        let parameters = guarded(|| values(constants, &plan.parameters, &environment)).ok()?;
        let started = self.start_plan(&prepared, environment, plan, parameters, &[]).await;
        let result = match started {
            Ok(running) => self.stream_all(running).await,
            Err(error) => Err(error),
        };
        Some(result.map_err(|mut error| {
            // The position would refer to the parameterized text.
            error.fields_mut().location = None;
            error
        }))
    }
}

fn values(
    constants: Vec<Constant>,
    parameters: &[types::SqlType],
    environment: &StatementEnvironment,
) -> SqlResult<Vec<Datum>> {
    let each = constants.into_iter().zip(parameters).map(|(constant, ty)| match constant {
        Constant::Int4(value) => Ok(Datum::Int4(value)),
        Constant::Int8(value) => Ok(Datum::Int8(value)),
        Constant::Unknown(text) => {
            functions::input_output::input(environment, ty.oid, &text, ty.modifier)
        }
    });
    each.collect()
}
