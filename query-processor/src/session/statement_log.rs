//! The statement log: `log_statement`, `log_min_duration_statement` and related parameters.
//!
//! Bind parameters are never logged, and a text that may hold a secret is logged without its constants.

use std::time::Instant;

use syntax::ast::{CopyDirection, Statement};
use types::SqlError;

use crate::execution::explain;
use crate::execution::prepared::is_planned;
use crate::session::Session;
use crate::settings::logging::StatementClass;

/// Words that mark a statement whose constants may be secrets, also inside a function body or a misspelled statement.
const SENSITIVE_WORDS: [&str; 7] =
    ["passw", "secret", "crypt", "create role", "alter role", "create user", "alter user"];

fn is_sensitive(text: &str) -> bool {
    let text = text.to_ascii_lowercase();
    SENSITIVE_WORDS.iter().any(|word| text.contains(word))
}

impl Session {
    fn class_of(&self, statement: &Statement) -> StatementClass {
        match statement {
            _ if ddl::is_ddl(statement) && !matches!(statement, Statement::Truncate(_)) => {
                StatementClass::Ddl
            }
            Statement::Insert(_)
            | Statement::Update(_)
            | Statement::Delete(_)
            | Statement::Merge(_)
            | Statement::Truncate(_) => StatementClass::Modification,
            Statement::Copy(copy) if copy.direction == CopyDirection::From => {
                StatementClass::Modification
            }
            Statement::Query(query) => {
                let tables = query.with.iter().flat_map(|with| &with.tables);
                tables
                    .map(|table| self.class_of(&table.statement))
                    .min()
                    .unwrap_or(StatementClass::All)
            }
            Statement::Prepare(prepare) => self.class_of(&prepare.statement),
            Statement::Explain(explain)
                if explain::Options::read(&explain.options)
                    .is_ok_and(|options| options.analyze) =>
            {
                self.class_of(&explain.statement)
            }
            Statement::Execute(execute) => {
                match self.prepared.get(&execute.name).and_then(|found| found.statement.as_ref()) {
                    Some(inner) if is_planned(inner) => self.class_of(inner),
                    _ => StatementClass::All,
                }
            }
            _ => StatementClass::All,
        }
    }

    /// Logs the text of a statement that starts, at most once per protocol message.
    pub fn log_statement(&mut self, statement: &Statement, text: &str) {
        let wanted = self.settings.logging.statements;
        if wanted != StatementClass::None
            && !self.is_message_logged
            && self.class_of(statement) <= wanted
        {
            self.is_message_logged = true;
            self.log(format_args!("statement"), Some(text), None);
        }
    }

    /// Begins a protocol message; returns the time if durations are logged.
    pub fn begin_log_entry(&mut self) -> Option<Instant> {
        self.is_message_logged = false;
        self.settings.logging.times_statements().then(Instant::now)
    }

    /// Logs how long the last query string or Execute message took.
    pub fn log_duration(&self, began: Option<Instant>) {
        let Some(began) = began else { return };
        let (took, logging) = (began.elapsed(), self.settings.logging);
        let text = logging.logs_slow(took).then(|| self.live.text());
        if text.is_some() {
            metrics::counter!("quorate_slow_statements_total").increment(1);
        }
        if text.is_some() || logging.durations {
            let millis = took.as_micros() as f64 / 1_000.0;
            self.log(format_args!("duration: {millis:.3} ms"), text.as_deref(), Some(millis));
        }
    }

    pub(super) fn log_error(&self, error: &SqlError, text: &str) {
        if self.settings.logging.logs_error(error.fields().severity) {
            // The message may quote the statement.
            let message = if is_sensitive(text) { "" } else { error.message() };
            self.log(format_args!("error {}: {message}", error.sqlstate()), Some(text), None);
        }
    }

    fn log(&self, event: std::fmt::Arguments<'_>, text: Option<&str>, duration_ms: Option<f64>) {
        let redacted = text.filter(|text| is_sensitive(text)).map(syntax::normalize::normalize);
        let statement = redacted.as_deref().or(text);
        let (pid, user, database) =
            (self.state.process_id, &self.state.session_user, &self.state.database);
        tracing::info!(target: "statements", pid, %user, %database, duration_ms, statement, "{event}");
    }
}
