//! Sends rows, command tags, errors, notices and notifications to the client.

use std::time::Duration;

use planner::plan::OutputColumn;
use types::{Severity, SqlError, SqlResult, sqlstate};

use crate::execution::prepared::BATCH_ROWS;
use crate::session::Session;
use crate::session::portal::Running;
use crate::wire::{self, Format};

impl Session {
    /// Sends what came for the channels that the session listens on. Only between transactions.
    pub fn send_notifications(&mut self) {
        if self.block.is_some() {
            return;
        }
        match self.cell.mailbox().take() {
            Ok(waiting) => {
                for one in waiting {
                    wire::notification(&mut self.connection.output, &one, self.settings.charset);
                }
            }
            Err(error) => self.send_error(&error, ""),
        }
    }

    /// Sends an error. A fatal one ends the session.
    pub fn send_error(&mut self, error: &SqlError, text: &str) {
        let promoted = self.settings.exit_on_error.then(|| error.clone().severity(Severity::Fatal));
        let error = promoted.as_ref().unwrap_or(error);
        let redirected = self.name_primary(error);
        let error = redirected.as_ref().unwrap_or(error);
        self.log_error(error, text);
        if !self.lifecycle.is_terminated() {
            self.live.counters().add_error(error);
        }
        wire::error(&mut self.connection.output, error, text, self.settings.charset);
        if matches!(error.fields().severity, Severity::Fatal | Severity::Panic) {
            self.lifecycle.terminate();
        }
    }

    pub fn send_row_description(
        &mut self,
        columns: &[OutputColumn],
        formats: &[Format],
    ) -> SqlResult<()> {
        wire::row_description(&mut self.connection.output, columns, formats, self.settings.charset)
    }

    pub fn send_notices(&mut self) {
        for notice in self.cell.take_notices() {
            wire::notice(&mut self.connection.output, &notice, self.settings.charset);
        }
    }

    /// Tells the client of settings that changed.
    pub fn send_reports(&mut self) {
        self.follow_cluster_role();
        let Some(reports) = self.cell.take_reports() else { return };
        self.settings = self.cell.with_settings(|settings| settings.connection());
        self.connection.set_keepalive(self.settings.keepalive);
        for (name, value) in reports {
            if name == "application_name" {
                self.live.set_application_name(&value);
            }
            wire::parameter_status(
                &mut self.connection.output,
                name,
                &value,
                self.settings.charset,
            );
        }
    }

    pub async fn send_rows(&mut self, running: &Running, rows: &[types::Row]) -> SqlResult<()> {
        let mut codec = running.environment.codec(self.charset());
        for row in rows {
            wire::data_row(
                &mut self.connection.output,
                row,
                &running.columns,
                &running.formats,
                &mut codec,
            )?;
            if self.connection.output.len() >= session::connection::FLUSH_BYTES {
                self.flush_rows(running).await?;
            }
        }
        Ok(())
    }

    /// Sends rows to a client that may be slow; a cancel or a stop ends the wait.
    pub async fn flush_rows(&mut self, running: &Running) -> SqlResult<()> {
        let handle = self.handle.clone();
        loop {
            running.environment.check_interrupts_now()?;
            tokio::select! {
                biased;
                sent = self.connection.flush() => {
                    if sent.is_err() {
                        self.lifecycle.disconnect();
                        return Err(SqlError::new(
                            sqlstate::CONNECTION_FAILURE,
                            "could not send data to client",
                        ));
                    }
                    return Ok(());
                }
                () = handle.signalled() => {}
                () = tokio::time::sleep(Duration::from_secs(1)) => {}
            }
        }
    }

    /// Tells the client that the statement is complete, unless the transaction has to end first.
    pub fn complete(&mut self, tag: &str) {
        self.timer.finish(tag);
        self.send_notices();
        if !self.simple_query.defer_tag(tag) {
            wire::command_complete(&mut self.connection.output, tag);
        }
    }

    pub fn complete_utility(&mut self, tag: &str) {
        self.statement_succeeded();
        self.complete(tag);
    }

    /// Announces and sends all rows of a statement, as the simple protocol does.
    pub async fn stream_all(&mut self, running: Box<Running>) -> SqlResult<()> {
        if running.is_query() || !running.columns.is_empty() {
            self.send_row_description(&running.columns, &running.formats)?;
        }
        self.stream_rows(running).await
    }

    /// Sends all rows of a statement to a client that knows what they are like.
    pub async fn stream_rows(&mut self, mut running: Box<Running>) -> SqlResult<()> {
        let mut sent = 0;
        loop {
            let step;
            (running, step) = self.step(running, BATCH_ROWS.get(), sent).await?;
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
