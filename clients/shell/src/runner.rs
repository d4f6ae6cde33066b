//! The shell's state, and the handling of statements, errors and reconnections.

use std::io::{IsTerminal, Write};
use std::time::Instant;

use pg_client::{Diagnostic, TransactionStatus};
use types::charset::Charset;

use crate::connection::{ConnectError, ConnectOptions};
use crate::line_source::{LineSource, charset_named, sets_encoding};
use crate::render::{OutputFormat, Value};
use crate::report::{Colour, diagnostic_text};
use crate::response::{self, Sink};
use crate::session::ShellSession;
use crate::splitter::{Splitter, leading_words};
use crate::{EXIT_CONNECTION, EXIT_SQL_ERROR, EXIT_SUCCESS, More, ShellError, editor, interactive};

/// Whether the shell continues after a statement or a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Flow {
    Continue,
    /// Exit with this code.
    Stop(i32),
}

/// How a statement ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    Done,
    Failed,
    /// The connection was lost, so the statement may or may not have taken effect.
    Lost,
}

/// The shell's session and settings.
pub(crate) struct Runner {
    pub(crate) options: ConnectOptions,
    pub(crate) session: ShellSession,
    pub(crate) format: OutputFormat,
    pub(crate) is_expanded: bool,
    pub(crate) is_timing: bool,
    pub(crate) is_quiet: bool,
    pub(crate) is_interactive: bool,
    /// Whether standard error is coloured.
    pub(crate) error_colour: Colour,
    /// Whether standard output is coloured.
    pub(crate) colour: Colour,
    /// The `FILE:LINE` prefix of errors while a file runs.
    pub(crate) location: Option<String>,
    /// The current nesting depth of `\i`.
    pub(crate) include_depth: usize,
    pub(crate) more: Option<More>,
    /// The encoding of scripts and of their COPY data.
    pub(crate) input_charset: Charset,
    /// The key given to `\restrict`. While it is set, every backslash command except `\unrestrict`
    /// is disabled.
    pub(crate) restrict_key: Option<String>,
    /// Whether the catalog names that Tab completion has cached may be out of date.
    pub(crate) has_stale_names: bool,
}

impl Runner {
    /// Opens the session, or prints the error and returns `None`. Prompts for a missing password if
    /// standard input is a terminal.
    pub(crate) async fn connect(
        mut options: ConnectOptions,
        format: OutputFormat,
        is_quiet: bool,
        is_interactive: bool,
        colour: Colour,
    ) -> Result<Option<Self>, ShellError> {
        let encoding = std::env::var("PGCLIENTENCODING").unwrap_or_default();
        let input_charset = charset_named(&encoding).map_err(ShellError::Options)?;
        let on = |is_terminal: bool| if is_terminal { colour } else { Colour::Off };
        let error_colour = on(std::io::stderr().is_terminal());
        let mut attempt = ShellSession::open(&options).await;
        if matches!(attempt, Err(ConnectError::PasswordRequired { .. }))
            && std::io::stdin().is_terminal()
        {
            options.password = Some(interactive::read_password()?);
            attempt = ShellSession::open(&options).await;
        }
        let (session, notices) = match attempt {
            Ok(opened) => opened,
            Err(ConnectError::Options(message)) => return Err(ShellError::Options(message)),
            Err(error) => {
                writeln!(std::io::stderr(), "quorate sql: error: {error}")?;
                return Ok(None);
            }
        };
        let runner = Self {
            options,
            session,
            format,
            is_expanded: false,
            is_timing: false,
            is_quiet,
            is_interactive,
            error_colour,
            colour: on(std::io::stdout().is_terminal()),
            location: None,
            include_depth: 0,
            more: None,
            input_charset,
            restrict_key: None,
            has_stale_names: false,
        };
        notices.iter().for_each(|notice| runner.print_notice(notice));
        Ok(Some(runner))
    }

    /// Replaces the session with a new one, in `database` if given. On failure the old one is kept.
    pub(crate) async fn reconnect(&mut self, database: Option<&str>) -> Result<(), ConnectError> {
        let mut options = self.options.clone();
        if let Some(database) = database {
            options.database = Some(database.to_owned());
        }
        let (session, notices) = ShellSession::open(&options).await?;
        std::mem::replace(&mut self.session, session).close().await;
        self.options = options;
        self.has_stale_names = true;
        notices.iter().for_each(|notice| self.print_notice(notice));
        Ok(())
    }

    pub(crate) fn print_notice(&self, notice: &Diagnostic) {
        let text = diagnostic_text(notice, None, self.error_colour);
        // A failure of standard error cannot be reported anywhere.
        let _ = writeln!(std::io::stderr(), "{text}");
    }

    /// Whether command tags and confirmations are printed.
    pub(crate) fn prints_status(&self) -> bool {
        !self.is_quiet && self.format.is_for_people()
    }

    /// Moves the session to another node if the program that embeds the shell requests it. Returns
    /// `false` if the move failed or ended an open transaction. In both cases the caller must not
    /// run the next statement.
    pub(crate) async fn follow_move(&mut self) -> Result<bool, ShellError> {
        let Some(more) = self.more.clone() else { return Ok(true) };
        let Some(target) = more.0.take_move().await else { return Ok(true) };
        let was_idle = self.session.transaction() == TransactionStatus::Idle;
        self.options.port = Some(target.port);
        let mut output = std::io::stderr();
        if let Err(error) = self.reconnect(None).await {
            writeln!(output, "could not move to {}: {error}", target.name)?;
            return Ok(false);
        }
        if self.prints_status() {
            writeln!(std::io::stdout(), "The shell has a new session on {}.", target.name)?;
        }
        if !was_idle {
            writeln!(output, "The open transaction ended with the old session.")?;
        }
        Ok(was_idle)
    }

    /// The output format to use: the selected format, except that `\x` (expanded display) turns a
    /// table into vertical output.
    pub(crate) fn effective_format(&self) -> OutputFormat {
        match self.format {
            OutputFormat::Table if self.is_expanded => OutputFormat::Vertical,
            format => format,
        }
    }

    /// Runs the argument of `-c`: one backslash command, or statements.
    pub(crate) async fn run_text(&mut self, text: &str) -> Result<Flow, ShellError> {
        if text.trim_start().starts_with('\\') {
            return crate::commands::run(self, text.trim()).await;
        }
        let mut splitter = Splitter::default();
        if !splitter.push(text) {
            return Err(ShellError::Options("the command is too long".to_owned()));
        }
        loop {
            let statement = match splitter.next_statement() {
                Some(statement) => statement,
                None => match splitter.finish() {
                    Some(statement) => statement,
                    None => return Ok(Flow::Continue),
                },
            };
            let outcome = self.run_statement(&statement.text, None).await?;
            let flow = self.after(outcome).await?;
            if flow != Flow::Continue {
                return Ok(flow);
            }
        }
    }

    /// Decides whether the shell continues after a statement with this outcome. An error stops a
    /// script. An interactive shell continues, and reconnects if necessary.
    pub(crate) async fn after(&mut self, outcome: Outcome) -> Result<Flow, ShellError> {
        match outcome {
            Outcome::Done => Ok(Flow::Continue),
            Outcome::Failed if self.is_interactive => Ok(Flow::Continue),
            Outcome::Failed => Ok(Flow::Stop(EXIT_SQL_ERROR)),
            Outcome::Lost if self.is_interactive => {
                let mut output = std::io::stderr();
                write!(output, "The connection to the server was lost. Attempting reset: ")?;
                output.flush()?;
                if let Some(more) = self.more.clone()
                    && let Some(target) = more.0.take_move().await
                {
                    self.options.port = Some(target.port);
                }
                match self.reconnect(None).await {
                    Ok(()) => {
                        writeln!(output, "Succeeded.")?;
                        Ok(Flow::Continue)
                    }
                    Err(error) => {
                        writeln!(output, "Failed.\n{error}")?;
                        Ok(Flow::Stop(EXIT_CONNECTION))
                    }
                }
            }
            Outcome::Lost => Ok(Flow::Stop(EXIT_CONNECTION)),
        }
    }

    /// Runs one statement. `source` has the lines that follow it, for COPY FROM STDIN.
    pub(crate) async fn run_statement(
        &mut self,
        statement: &str,
        source: Option<&mut LineSource>,
    ) -> Result<Outcome, ShellError> {
        if !self.follow_move().await? {
            return Ok(Outcome::Failed);
        }
        self.has_stale_names |= self.is_interactive && editor::may_change_names(statement);
        let started = Instant::now();
        let words = leading_words(statement, 3);
        let outcome = response::run(self, statement, Sink::Print, source).await?;
        if outcome == Outcome::Done && sets_encoding(&words) {
            self.adopt_client_encoding().await?;
        }
        if self.is_timing && self.format.is_for_people() {
            let milliseconds = started.elapsed().as_secs_f64() * 1_000.0;
            writeln!(std::io::stdout(), "Time: {milliseconds:.3} ms")?;
        }
        Ok(outcome)
    }

    /// Called after a script has set `client_encoding`. Resets the connection to UTF-8. From then
    /// on, the shell itself converts the script's text to UTF-8.
    async fn adopt_client_encoding(&mut self) -> Result<(), ShellError> {
        let rows = self.rows("SHOW client_encoding; SET client_encoding = 'UTF8'").await?;
        if let Some(name) = rows.into_iter().flatten().flatten().flatten().next() {
            self.input_charset = charset_named(&name).map_err(ShellError::Options)?;
        }
        Ok(())
    }

    pub(crate) fn cancel_running(&self) {
        let request = self.session.cancel();
        tokio::spawn(async move {
            let text = match request.await {
                Ok(()) => "Cancel request sent".to_owned(),
                Err(error) => format!("Could not send cancel request: {error}"),
            };
            let _ = writeln!(std::io::stderr(), "{text}");
        });
    }

    /// Runs a query that the shell itself issues, such as for `\d`, and returns its rows. If the
    /// query fails, prints the error and returns `None`.
    pub(crate) async fn rows(
        &mut self,
        query: &str,
    ) -> Result<Option<Vec<Vec<Value>>>, ShellError> {
        if !self.follow_move().await? {
            return Ok(None);
        }
        let mut rows = Vec::new();
        let outcome = response::run(self, query, Sink::Collect(&mut rows), None).await?;
        Ok((outcome == Outcome::Done).then_some(rows))
    }

    pub(crate) fn quit(&self) -> Flow {
        Flow::Stop(EXIT_SUCCESS)
    }
}
