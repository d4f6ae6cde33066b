//! The extended query protocol: Parse, Bind, Describe, Execute and Close.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::BytesMut;
use pgwire::messages::data::{NoData, ParameterDescription};
use pgwire::messages::extendedquery::{
    BindComplete, CloseComplete, ParseComplete, PortalSuspended,
};
use pgwire::messages::response::EmptyQueryResponse;
use syntax::ast::{self, Statement};
use types::{Datum, SqlError, SqlResult, sqlstate};

use crate::errors::{self, guarded};
use crate::execution::current_of::shown;
use crate::execution::environment::StatementEnvironment;
use crate::execution::prepared::{self, BATCH_ROWS, Prepared};
use crate::protocol::body::{Body, protocol_violation};
use crate::session::Session;
use crate::session::portal::{Portal, PortalState, Running, Source};
use crate::session::retry::{RETRY_BUDGET, RetryableStatement};
use crate::statements::Answer;
use crate::statements::arguments::Arguments;
use crate::wire::{self, Format};

/// An encoded CloseComplete. Some drivers send Close between Execute and Sync.
const CLOSE_COMPLETE: [u8; 5] = [b'3', 0, 0, 0, 4];

impl Session {
    pub async fn parse_message(&mut self, mut body: Body) -> SqlResult<()> {
        let name = body.string()?;
        let text = self.sql_text(body.string()?);
        let count = body.count()?;
        let mut types = Vec::new();
        for _ in 0..count {
            types.push(types::oid::from_stored(body.i32()? as types::Oid));
        }
        body.end()?;
        let result = self.parse_statement(&name, &text, types).await;
        self.located(result, &text)
    }

    /// Remembers the text that an error's location points into.
    fn located<T>(&mut self, result: SqlResult<T>, text: &Arc<str>) -> SqlResult<T> {
        if result.is_err() {
            self.extended_query.set_error_text(text);
        }
        result
    }

    async fn parse_statement(
        &mut self,
        name: &str,
        text: &Arc<str>,
        types: Vec<types::Oid>,
    ) -> SqlResult<()> {
        if !name.is_empty() && self.prepared.contains_key(name) {
            return Err(SqlError::new(
                sqlstate::DUPLICATE_PREPARED_STATEMENT,
                format!("prepared statement \"{name}\" already exists"),
            ));
        }
        if name.is_empty() && self.is_known(text, &types).await? {
            wire::put(&mut self.connection.output, &ParseComplete::new());
            return Ok(());
        }
        let parsed = guarded(|| syntax::parse(text).map_err(|e| errors::from_syntax(e, text)))?;
        if parsed.len() > 1 {
            return Err(SqlError::new(
                sqlstate::SYNTAX_ERROR,
                "cannot insert multiple commands into a prepared statement",
            ));
        }
        let statement = parsed.into_iter().next().map(|one| Arc::new(one.statement));
        if let Some(statement) = &statement
            && !Self::allowed_when_failed(statement)
        {
            self.check_not_failed()?;
        }
        if name.is_empty() {
            self.prepared.remove("");
        }
        let prepared = self.prepare(Arc::clone(text), statement, types, false).await?;
        self.prepared.insert(name.to_owned(), Arc::new(prepared));
        wire::put(&mut self.connection.output, &ParseComplete::new());
        Ok(())
    }

    /// Whether the unnamed statement already has this text and these types. Most drivers parse the
    /// same text for each execution.
    async fn is_known(&mut self, text: &str, types: &[types::Oid]) -> SqlResult<bool> {
        let Some(last) = self.prepared.get("").filter(|last| *last.text == *text).cloned() else {
            return Ok(false);
        };
        let Some(statement) = last.statement.as_ref().filter(|one| prepared::is_planned(one))
        else {
            return Ok(false);
        };
        self.check_not_failed()?;
        self.choose_age(statement).await?;
        let environment = self.environment().await?;
        let is_known = last.is_as_new(text, types, &environment);
        self.extended_query.keep_environment(Some(environment));
        Ok(is_known)
    }

    pub async fn bind_message(&mut self, mut body: Body) -> SqlResult<()> {
        let portal_name = body.string()?;
        let statement_name = body.string()?;
        let (formats, values, results) = (body.formats()?, body.values()?, body.formats()?);
        body.end()?;
        let prepared = self.prepared(&statement_name).await?;
        let text = Arc::clone(&prepared.text);
        let result =
            self.bind(portal_name, statement_name, prepared, formats, values, results).await;
        self.located(result, &text)
    }

    async fn bind(
        &mut self,
        portal_name: String,
        statement_name: String,
        prepared: Arc<Prepared>,
        formats: Vec<i16>,
        values: Vec<Option<BytesMut>>,
        results: Vec<i16>,
    ) -> SqlResult<()> {
        if let Some(statement) = &prepared.statement
            && !Self::allowed_when_failed(statement)
        {
            self.check_not_failed()?;
        }
        if !portal_name.is_empty() && self.portals.contains(&portal_name) {
            return Err(SqlError::new(
                sqlstate::DUPLICATE_CURSOR,
                format!("cursor \"{portal_name}\" already exists"),
            ));
        }
        if values.len() != prepared.parameters.len() {
            return Err(protocol_violation(format!(
                "bind message supplies {} parameters, but prepared statement \"{statement_name}\" requires {}",
                values.len(),
                prepared.parameters.len()
            )));
        }
        if let Some(statement) = &prepared.statement {
            self.choose_age(statement).await?;
        }
        let parameters = if values.is_empty() {
            wire::expand_formats(&formats, 0, "parameter")?;
            Vec::new()
        } else {
            let environment = self.reused_environment().await?;
            self.extended_query.keep_environment(Some(Arc::clone(&environment)));
            self.decode_parameters(&environment, &prepared, &formats, &values)?
        };
        if let Some(columns) = &prepared.columns {
            wire::expand_formats(&results, columns.len(), "result")?;
        }
        let portal = Box::new(Portal {
            prepared,
            parameters,
            formats: results,
            state: PortalState::Ready,
            created_at: self.statement_time(),
            is_cursor: false,
            position: 0,
            kept: None,
            tables: Vec::new(),
            savepoint_depth: self.savepoint_depth(),
        });
        self.portals.insert(portal_name, portal);
        wire::put(&mut self.connection.output, &BindComplete::new());
        Ok(())
    }

    pub(super) fn decode_parameters(
        &self,
        environment: &StatementEnvironment,
        prepared: &Prepared,
        formats: &[i16],
        values: &[Option<BytesMut>],
    ) -> SqlResult<Vec<Datum>> {
        let formats = wire::expand_formats(formats, values.len(), "parameter")?;
        let codec = environment.codec(self.charset());
        let decode = |(index, value): (usize, &Option<BytesMut>)| {
            let Some(bytes) = value else { return Ok(Datum::Null) };
            codec.read(prepared.parameters[index], formats[index], bytes).map_err(|mut error| {
                let context = || format!("unnamed portal parameter ${}", index + 1);
                error.fields_mut().context.get_or_insert_with(context);
                error
            })
        };
        guarded(|| values.iter().enumerate().map(decode).collect())
    }

    pub async fn describe_message(&mut self, mut body: Body) -> SqlResult<()> {
        let kind = body.byte()?;
        let name = body.string()?;
        body.end()?;
        match kind {
            b'S' => {
                let prepared = self.prepared(&name).await?;
                let types = prepared.parameters.iter().map(|ty| ty.oid).collect();
                wire::put(&mut self.connection.output, &ParameterDescription::new(types));
                match &prepared.columns {
                    Some(columns) if prepared.answers_rows() => {
                        let formats = vec![Format::Text; columns.len()];
                        self.send_row_description(columns, &formats)?;
                    }
                    _ => wire::put(&mut self.connection.output, &NoData::new()),
                }
            }
            b'P' => {
                let portal = self.portals.get(&name).ok_or_else(|| no_portal(&name))?;
                match &portal.prepared.columns {
                    Some(columns) if portal.prepared.answers_rows() => {
                        let columns = shown(columns, &portal.tables);
                        let formats =
                            wire::expand_formats(&portal.formats, columns.len(), "result")?;
                        let charset = self.charset();
                        wire::row_description(
                            &mut self.connection.output,
                            columns,
                            &formats,
                            charset,
                        )?;
                    }
                    _ => wire::put(&mut self.connection.output, &NoData::new()),
                }
            }
            other => {
                return Err(protocol_violation(format!(
                    "invalid DESCRIBE message subtype {other}"
                )));
            }
        }
        Ok(())
    }

    pub async fn execute_message(&mut self, mut body: Body) -> SqlResult<()> {
        let name = body.string()?;
        let limit = body.i32()?;
        body.end()?;
        // As in PostgreSQL, zero or less means no limit. The limit is never used to reserve memory.
        let limit = usize::try_from(limit).ok().filter(|limit| *limit > 0);
        match self.portals.get(&name) {
            Some(portal) if matches!(portal.state, PortalState::Failed) => {
                self.check_not_failed()?;
                return Err(errors::failed_portal(&name));
            }
            Some(portal) if portal.is_cursor => {
                return Box::pin(self.execute_cursor(name, limit)).await;
            }
            _ => {}
        }
        let mut portal = self.portals.remove(&name).ok_or_else(|| no_portal(&name))?;
        let text = Arc::clone(&portal.prepared.text);
        let block_before = self.block.is_some();
        let result = self.execute_portal(&mut portal, limit).await;
        match &result {
            // The portal is kept, unless its statement ended the transaction and so closed all
            // portals.
            Ok(()) if self.block.is_some() || !block_before => {
                self.portals.insert(name, portal);
            }
            Err(_) if self.in_explicit_block() => {
                if self.check_not_failed().is_ok() {
                    portal.state = PortalState::Failed;
                }
                self.portals.insert(name, portal);
            }
            _ => {}
        }
        self.located(result, &text)
    }

    /// Execute on a declared cursor is a FETCH.
    async fn execute_cursor(&mut self, cursor: String, limit: Option<usize>) -> SqlResult<()> {
        self.check_not_failed()?;
        self.retry.begin_execute();
        let formats =
            self.portals.get(&cursor).map(|portal| portal.formats.clone()).unwrap_or_default();
        let direction = ast::FetchDirection::Forward(limit.map_or(i64::MAX, |limit| limit as i64));
        let fetch = ast::Fetch { is_move: false, cursor, direction, location: 0 };
        let Answer::Rows { columns, mut rows, .. } = self.fetch(&fetch).await? else {
            return Ok(());
        };
        let (environment, formats) =
            (self.environment().await?, wire::expand_formats(&formats, columns.len(), "result")?);
        let source = Source::Rows { rows: VecDeque::new(), tag: String::new(), counts: false };
        self.send_rows(&Running { columns, formats, environment, source }, rows.make_contiguous())
            .await?;
        self.statement_succeeded();
        match Some(rows.len()) == limit {
            true => wire::put(&mut self.connection.output, &PortalSuspended::new()),
            false => self.complete(&format!("SELECT {}", rows.len())),
        }
        Ok(())
    }

    async fn execute_portal(&mut self, portal: &mut Portal, limit: Option<usize>) -> SqlResult<()> {
        let prepared = Arc::clone(&portal.prepared);
        let Some(statement) = prepared.statement.clone() else {
            wire::put(&mut self.connection.output, &EmptyQueryResponse::new());
            return Ok(());
        };
        let is_first = self.retry.begin_execute();
        let may_retry = is_first && limit.is_none() && !self.in_explicit_block();
        self.cell.may_retry.store(may_retry, Ordering::Relaxed);
        self.begin_statement(&statement, &prepared.text).await?;
        let position = self.connection.position();
        let kept = self.cell.may_retry.load(Ordering::Relaxed).then(|| portal.parameters.clone());
        let mut left = RETRY_BUDGET;
        while let Err(error) = self.run_statement(portal, &prepared, &statement, limit).await {
            // The rollback would close other portals that the client has bound.
            let may_retry = left > 0
                && self.may_retry_stale_read(&error)
                && self.portals.iter().next().is_none();
            let Some(parameters) = kept
                .clone()
                .filter(|_| may_retry && self.connection.discard_output_since(position))
            else {
                return Err(error);
            };
            left = left.saturating_sub(self.retry_cost());
            self.statement_failed();
            self.cell.take_notices();
            (portal.state, portal.parameters, portal.position) =
                (PortalState::Ready, parameters, 0);
        }
        if let Some(parameters) = kept {
            self.answered(&prepared, parameters, &portal.formats, position);
        }
        Ok(())
    }

    async fn run_statement(
        &mut self,
        portal: &mut Portal,
        prepared: &Arc<Prepared>,
        statement: &Arc<Statement>,
        limit: Option<usize>,
    ) -> SqlResult<()> {
        let state = std::mem::replace(&mut portal.state, PortalState::Finished);
        let running = match state {
            PortalState::Running(running) => running,
            PortalState::Finished | PortalState::Failed => {
                wire::command_complete(&mut self.connection.output, "SELECT 0");
                return Ok(());
            }
            PortalState::Ready => {
                let parameters = std::mem::take(&mut portal.parameters);
                match self.start_portal(prepared, statement, parameters, &portal.formats).await? {
                    Some(running) => running,
                    None => return Ok(()),
                }
            }
        };
        let mut running = running;
        if !portal.tables.is_empty() {
            running.columns = shown(&running.columns, &portal.tables).into();
        }
        self.run_portal(portal, running, limit).await
    }

    /// Starts a portal's statement. Returns `None` if it has completed without rows.
    pub async fn start_portal(
        &mut self,
        prepared: &Arc<Prepared>,
        statement: &Arc<Statement>,
        parameters: Vec<types::Datum>,
        formats: &[i16],
    ) -> SqlResult<Option<Box<Running>>> {
        if prepared::is_planned(statement) {
            let environment = self.reused_environment().await?;
            return self
                .start_planned_in(environment, prepared, parameters, formats)
                .await
                .map(Some);
        }
        self.extended_query.keep_environment(None);
        self.measure_utility(statement, &prepared.text);
        if let Statement::Copy(copy) = &**statement {
            Box::pin(crate::statements::copy::run(self, copy, &prepared.text)).await?;
            return Ok(None);
        }
        let arguments = Arguments::new(prepared, parameters);
        match Box::pin(self.utility_with(statement, &prepared.text, arguments)).await? {
            Answer::Tag(tag) => {
                self.complete_utility(&tag);
                Ok(None)
            }
            Answer::Rows { columns, rows, tag, counts } => {
                let environment = Box::pin(self.environment()).await?;
                let formats = wire::expand_formats(formats, columns.len(), "result")?;
                let source = Source::Rows { rows, tag, counts };
                Ok(Some(Box::new(Running { columns, formats, environment, source })))
            }
            Answer::Planned { prepared, parameters } => {
                Box::pin(self.start_planned(&prepared, parameters, formats)).await.map(Some)
            }
        }
    }

    /// Sends rows of a portal up to the limit.
    async fn run_portal(
        &mut self,
        portal: &mut Portal,
        mut running: Box<Running>,
        limit: Option<usize>,
    ) -> SqlResult<()> {
        let mut left = limit;
        loop {
            let batch = left.map_or(BATCH_ROWS.get(), |left| left.min(BATCH_ROWS.get()));
            let step;
            (running, step) = self.step(running, batch, portal.position).await?;
            portal.position += step.rows.len() as u64;
            self.send_rows(&running, &step.rows).await?;
            if let Some(tag) = step.tag {
                self.statement_succeeded();
                self.timer.finish(&tag);
                self.send_notices();
                wire::command_complete(&mut self.connection.output, &tag);
                return Ok(());
            }
            if let Some(remaining) = &mut left {
                *remaining -= step.rows.len().min(*remaining);
                if *remaining == 0 {
                    self.statement_succeeded();
                    running.environment.freeze();
                    portal.state = PortalState::Running(running);
                    wire::put(&mut self.connection.output, &PortalSuspended::new());
                    return Ok(());
                }
            }
        }
    }

    pub fn close_message(&mut self, mut body: Body) -> SqlResult<()> {
        let kind = body.byte()?;
        let name = body.string()?;
        body.end()?;
        match kind {
            b'S' => {
                self.prepared.remove(&name);
            }
            b'P' => {
                self.portals.remove(&name);
                self.cell.set_cursor_position(&name, None);
            }
            other => {
                return Err(protocol_violation(format!("invalid CLOSE message subtype {other}")));
            }
        }
        wire::put(&mut self.connection.output, &CloseComplete::new());
        Ok(())
    }

    /// Retries the only statement since the last Sync after its commit has failed, and sends the
    /// final result or error.
    pub async fn retry_at_sync(
        &mut self,
        only: Option<Box<RetryableStatement>>,
        mut error: SqlError,
    ) {
        let Some(mut answered) = only else { return self.send_error(&error, "") };
        let mut left = RETRY_BUDGET;
        while left > 0 && self.may_retry_after(&error) {
            left = left.saturating_sub(self.retry_cost());
            let behind = self.connection.unsent_since(answered.ends).map(<[u8]>::to_vec);
            let only_closes = |behind: &Vec<u8>| {
                behind.chunks(CLOSE_COMPLETE.len()).all(|message| message == CLOSE_COMPLETE)
            };
            let Some(behind) = behind.filter(only_closes) else { break };
            if !self.connection.discard_output_since(answered.begins) {
                break;
            }
            if let Err(error) = self.run_again(&answered).await {
                self.statement_failed();
                return self.send_error(&error, &answered.prepared.text);
            }
            answered.ends = self.connection.position();
            self.connection.output.extend_from_slice(&behind);
            match self.finish_implicit().await {
                Ok(()) => return,
                Err(again) => error = again,
            }
        }
        self.send_error(&error, "");
    }

    async fn run_again(&mut self, answered: &RetryableStatement) -> SqlResult<()> {
        let RetryableStatement { prepared, parameters, formats, .. } = answered;
        let Some(statement) = prepared.statement.clone() else { return Ok(()) };
        match self.start_portal(prepared, &statement, parameters.clone(), formats).await? {
            Some(running) => self.stream_rows(running).await,
            None => Ok(()),
        }
    }
}

fn no_portal(name: &str) -> SqlError {
    SqlError::new(sqlstate::INVALID_CURSOR_NAME, format!("portal \"{name}\" does not exist"))
}
