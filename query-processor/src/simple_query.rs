//! Query strings: the simple protocol.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use pgwire::messages::response::EmptyQueryResponse;
use syntax::ast::Statement;
use types::SqlResult;

use crate::client_session::{Measured, Session, guarded};
use crate::errors;
use crate::portal::{BATCH_ROWS, Running, Source};
use crate::repetition::{RETRY_BUDGET, is_repeatable};
use crate::statement::{self, Prepared};
use crate::utility::Answer;
use crate::wire::{self, Format};

impl Session {
    /// A query string: its statements one after the other, in one implicit block unless they say otherwise.
    pub async fn simple_query(&mut self, text: Arc<str>) {
        self.portals.remove("");
        let (begins, position) = (self.block.is_none(), self.connection.position());
        let mut left = RETRY_BUDGET;
        loop {
            self.cell.may_repeat.store(begins && left > 0, Ordering::Relaxed);
            self.holds_completion = true;
            let ended = match self.run_repeated(&text).await {
                None => self.query_string(&text).await,
                Some(result) => match self.goes_on_after(result, &text).await {
                    Ok(true) => self.end_query_string().await,
                    stopped => stopped.map(drop),
                },
            };
            self.holds_completion = false;
            self.among_others = false;
            let Err(error) = ended else { return };
            if !self.may_repeat_after(&error) || !self.connection.take_back(position) {
                return self.send_error(&error, &text);
            }
            left = left.saturating_sub(self.retry_cost());
        }
    }

    /// Fails if the transaction did at its end, or may run again; all else has been told.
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
        self.among_others = last > 0;
        for (position, one) in parsed.into_iter().enumerate() {
            if position > 0 {
                self.governor.restart(&self.cell);
            }
            // The last one may end the transaction: it is complete when that is done.
            self.holds_completion = position == last;
            let range = Some(one.text_range).filter(|_| last > 0);
            let result = self.simple_statement(one.statement, text, range).await;
            if !self.goes_on_after(result, text).await? {
                return Ok(());
            }
        }
        self.end_query_string().await
    }

    /// Reports a statement's end. Whether the rest of the query string may follow; fails if all of it may run again.
    async fn goes_on_after(&mut self, result: SqlResult<()>, text: &str) -> SqlResult<bool> {
        self.send_asides();
        if let Err(error) = result {
            self.completion = None;
            let may_retry = self.may_retry_stale_read(&error);
            self.statement_failed();
            if may_retry {
                return Err(error);
            }
            self.send_error(&error, text);
            return Ok(false);
        }
        self.client_gone |= self.connection.flush_if_large().await.is_err();
        Ok(!self.client_gone)
    }

    /// Ends the transaction unless a client's own goes on; then the last statement is complete.
    async fn end_query_string(&mut self) -> SqlResult<()> {
        self.holds_completion = false;
        let completion = self.completion.take();
        self.finish_implicit().await?;
        if let Some(tag) = completion {
            self.complete(&tag);
        }
        Ok(())
    }

    /// Tells the client that the statement is complete, unless the transaction has to end first.
    pub fn complete(&mut self, tag: &str) {
        self.measure(tag);
        self.send_asides();
        if self.holds_completion {
            self.completion = Some(tag.to_owned());
        } else {
            wire::command_complete(&mut self.connection.output, tag);
        }
    }

    /// `range`: where the statement is in the text, unless it is all of it.
    async fn simple_statement(
        &mut self,
        statement: Statement,
        text: &Arc<str>,
        range: Option<Range<usize>>,
    ) -> SqlResult<()> {
        self.begin_statement(&statement, text).await?;
        if let Some(measured) = &mut self.measured {
            measured.range = range;
        }
        if statement::is_planned(&statement) {
            let now = self.services.now();
            let statement = Some(Arc::new(statement));
            let prepared = Prepared::new(Arc::clone(text), statement, Vec::new(), false, now);
            let prepared = Arc::new(prepared.without_parameters());
            let running = self.start_planned(&prepared, Vec::new(), &[]).await?;
            return self.stream_all(running).await;
        }
        self.measure_utility(&statement, text);
        if let Statement::Copy(copy) = &statement {
            return crate::copy::run(self, copy, text).await;
        }
        match Box::pin(self.utility(&statement, text)).await? {
            Answer::Tag(tag) => self.complete_utility(&tag),
            Answer::Rows { columns, rows, tag, counts } => {
                let environment = self.environment().await?;
                let formats = vec![Format::Text; columns.len()];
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

    pub fn complete_utility(&mut self, tag: &str) {
        self.statement_succeeded();
        self.complete(tag);
    }

    /// What every statement begins with.
    pub async fn begin_statement(
        &mut self,
        statement: &Statement,
        text: &Arc<str>,
    ) -> SqlResult<()> {
        if !Self::allowed_when_failed(statement) {
            self.check_not_failed()?;
        }
        if !is_repeatable(statement) {
            self.cell.may_repeat.store(false, Ordering::Relaxed);
        }
        let now = self.statement_time();
        let started = self.block.as_ref().map_or(now, |block| block.started_at);
        self.live.statement_started(text, now, started);
        self.measured = Some(Measured { began: Instant::now(), range: None, counters: None });
        self.choose_age(statement).await
    }

    /// Announces and sends all rows of a statement, as the simple protocol does.
    pub async fn stream_all(&mut self, running: Box<Running>) -> SqlResult<()> {
        if running.is_query() || !running.columns.is_empty() {
            wire::row_description(&mut self.connection.output, &running.columns, &running.formats);
        }
        self.stream_rows(running).await
    }

    /// Sends all rows of a statement to a client that knows what they are like.
    pub async fn stream_rows(&mut self, mut running: Box<Running>) -> SqlResult<()> {
        let mut sent = 0;
        loop {
            let step;
            (running, step) = self.step(running, BATCH_ROWS, sent).await?;
            sent += step.rows.len() as u64;
            self.send_rows(&running, &step.rows).await?;
            if let Some(tag) = step.tag {
                self.statement_succeeded();
                self.complete(&tag);
                return Ok(());
            }
        }
    }
}
