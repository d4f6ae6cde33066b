//! Sends one query in the simple protocol and processes the server's response.

use std::io::{BufWriter, Stdout, Write};
use std::pin::pin;

use pg_client::{Error, Message, frontend};

use crate::ShellError;
use crate::copy::CopyInput;
use crate::line_source::LineSource;
use crate::render::{ResultWriter, Value};
use crate::report::{diagnostic_text, error_text};
use crate::runner::{Outcome, Runner};

/// The destination of a query's rows. Errors and notices are always printed.
pub(crate) enum Sink<'a> {
    Print,
    Collect(&'a mut Vec<Vec<Value>>),
}

struct Response<'a> {
    runner: &'a mut Runner,
    query: &'a str,
    sink: Sink<'a>,
    output: BufWriter<Stdout>,
    writer: Option<ResultWriter>,
    is_copying_out: bool,
    outcome: Outcome,
    /// ReadyForQuery has arrived, or the connection was lost.
    is_finished: bool,
}

/// Runs `query`, and sends a cancel request on Ctrl-C. `COPY FROM STDIN` reads its data from
/// `source`, or from standard input if `source` is `None`.
pub(crate) async fn run(
    runner: &mut Runner,
    query: &str,
    sink: Sink<'_>,
    mut source: Option<&mut LineSource>,
) -> Result<Outcome, ShellError> {
    let request = frontend::query(query);
    let mut response = Response {
        runner,
        query,
        sink,
        output: BufWriter::new(std::io::stdout()),
        writer: None,
        is_copying_out: false,
        outcome: Outcome::Done,
        is_finished: false,
    };
    match request {
        Ok(request) => response.runner.session.send(&request).await,
        Err(error) => return response.fail(&error.into()).map(|()| Outcome::Failed),
    }
    let mut interrupt = pin!(tokio::signal::ctrl_c());
    let mut can_interrupt = true;
    while !response.is_finished {
        let received = tokio::select! {
            received = response.runner.session.receive() => received,
            signal = &mut interrupt, if can_interrupt => {
                can_interrupt = signal.is_ok();
                if can_interrupt {
                    response.runner.cancel_running();
                    interrupt.set(tokio::signal::ctrl_c());
                }
                continue;
            }
        };
        match (received, source.as_deref_mut()) {
            (Ok(Message::CopyIn), Some(source)) => response.copy_in(source).await?,
            (Ok(Message::CopyIn), None) => {
                response.copy_in(&mut LineSource::standard_input()).await?
            }
            (received, _) => response.handle(received)?,
        }
    }
    response.output.flush()?;
    Ok(response.outcome)
}

impl Response<'_> {
    fn handle(&mut self, received: Result<Message, Error>) -> Result<(), ShellError> {
        let message = match received {
            Ok(message) => message,
            Err(error) => {
                (self.outcome, self.is_finished) = (Outcome::Lost, true);
                return self.fail(&error);
            }
        };
        match (message, &mut self.sink) {
            (Message::RowDescription(columns), Sink::Print) => {
                let (names, types) =
                    columns.into_iter().map(|column| (column.name, column.type_oid)).unzip();
                let (format, colour) = (self.runner.effective_format(), self.runner.colour);
                let writer = self.writer.insert(ResultWriter::new(format, colour, names, types));
                writer.begin(&mut self.output)?;
            }
            (Message::DataRow(row), Sink::Print) => {
                if let Some(writer) = &mut self.writer {
                    writer.row(row.to_strings(), &mut self.output)?;
                }
            }
            (Message::DataRow(row), Sink::Collect(rows)) => rows.push(row.to_strings()),
            (Message::CommandComplete(tag), Sink::Print) => self.complete(&tag)?,
            (Message::CopyOut, _) => self.is_copying_out = true,
            (Message::CopyData(data), _) => self.output.write_all(&data)?,
            (Message::Notice(notice), _) => self.runner.print_notice(&notice),
            (Message::Error(error), _) => {
                self.outcome = Outcome::Failed;
                let text = diagnostic_text(&error, Some(self.query), self.runner.error_colour);
                self.print_error(&text)?;
            }
            (Message::ReadyForQuery(_), _) => self.is_finished = true,
            // All other message types print nothing.
            _ => {}
        }
        Ok(())
    }

    /// Ends a result and prints its command tag. As in psql, the tag is omitted after COPY TO
    /// STDOUT, and when the tag would only repeat the printed row count.
    fn complete(&mut self, tag: &str) -> Result<(), ShellError> {
        let had_rows = self.writer.is_some() || std::mem::take(&mut self.is_copying_out);
        if let Some(writer) = self.writer.take() {
            writer.finish(&mut self.output)?;
        }
        let is_dml =
            ["INSERT", "UPDATE", "DELETE", "MERGE"].iter().any(|verb| tag.starts_with(verb));
        if self.runner.prints_status() && (is_dml || !had_rows) {
            writeln!(self.output, "{tag}")?;
        }
        Ok(())
    }

    fn fail(&mut self, error: &Error) -> Result<(), ShellError> {
        self.print_error(&error_text(error, self.query, self.runner.error_colour))
    }

    fn print_error(&mut self, text: &str) -> Result<(), ShellError> {
        if let Some(writer) = self.writer.take() {
            writer.abandon(&mut self.output)?;
        }
        self.output.flush()?;
        match &self.runner.location {
            Some(location) => writeln!(std::io::stderr(), "{location}: {text}")?,
            None => writeln!(std::io::stderr(), "{text}")?,
        }
        Ok(())
    }

    async fn copy_in(&mut self, source: &mut LineSource) -> Result<(), ShellError> {
        let mut input = CopyInput::new(source, self.runner)?;
        loop {
            let messages = match input.next_messages(self.runner.input_charset).await {
                Ok(Some(messages)) => messages,
                Ok(None) => return Ok(()),
                Err(error) => return self.abort_copy().await.and(Err(error)),
            };
            // After an error, stop sending but keep reading the COPY data. Otherwise the remaining
            // data lines would be run as SQL.
            if self.outcome == Outcome::Done {
                self.runner.session.send(&messages).await;
            }
            while !self.is_finished
                && let Some(received) = self.runner.session.try_receive()
            {
                self.handle(received)?;
            }
        }
    }

    /// Rolls the COPY back after an input error, and leaves the session ready for the next query.
    async fn abort_copy(&mut self) -> Result<(), ShellError> {
        if self.outcome == Outcome::Done {
            self.runner.session.send(&frontend::copy_fail("the input could not be read")?).await;
        }
        while !self.is_finished {
            let received = self.runner.session.receive().await;
            self.is_finished = matches!(received, Ok(Message::ReadyForQuery(_)) | Err(_));
        }
        Ok(())
    }
}
