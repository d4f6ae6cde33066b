//! The statement log: `log_statement`, `log_min_duration_statement` and related parameters.
//!
//! Bind parameters are not logged, unless an error message or a plan quotes one. A text that may hold a
//! secret is logged without its constants.

use std::sync::{Arc, OnceLock};
use std::time::Instant;

use session::SessionState;
use syntax::ast::{CopyDirection, Statement};
use syntax::normalize::redact;
use types::{Oid, SqlError, sqlstate};

use crate::execution::explain;
use crate::execution::prepared::is_planned;
use crate::services::Services;
use crate::session::plan_log::WatchedPlan;
use crate::session::prepared::PreparedStatements;
use crate::settings::ConnectionSettings;
use crate::settings::logging::{PlanSettings, StatementClass};
use crate::statistics::activity::LiveSession;
use crate::statistics::usage::{SlowPlan, StatementId};

/// Words that suggest that a statement's constants may be secrets. They are matched anywhere in the
/// text, so that they also cover function bodies and statements with syntax errors.
const SENSITIVE_WORDS: [&str; 9] = [
    "passw",
    "postgres://",
    "postgresql://",
    "secret",
    "crypt",
    "create role",
    "alter role",
    "create user",
    "alter user",
];

pub(super) fn is_sensitive(text: &str) -> bool {
    let text = text.to_ascii_lowercase();
    SENSITIVE_WORDS.iter().any(|word| text.contains(word))
}

fn class_of(prepared: &PreparedStatements, statement: &Statement) -> StatementClass {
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
                .map(|table| class_of(prepared, &table.statement))
                .min()
                .unwrap_or(StatementClass::All)
        }
        Statement::Prepare(prepare) => class_of(prepared, &prepare.statement),
        Statement::Explain(explain)
            if explain::Options::read(&explain.options).is_ok_and(|options| options.analyze) =>
        {
            class_of(prepared, &explain.statement)
        }
        Statement::Execute(execute) => {
            match prepared.get(&execute.name).and_then(|found| found.statement.as_ref()) {
                Some(inner) if is_planned(inner) => class_of(prepared, inner),
                _ => StatementClass::All,
            }
        }
        _ => StatementClass::All,
    }
}

/// Writes the log lines of one session.
pub struct StatementLog {
    process_id: i32,
    user: String,
    database: String,
    is_message_logged: bool,
    watched: Option<Arc<WatchedPlan>>,
}

impl StatementLog {
    pub fn new(state: &SessionState) -> StatementLog {
        StatementLog {
            process_id: state.process_id,
            user: state.session_user.clone(),
            database: state.database.clone(),
            is_message_logged: false,
            watched: None,
        }
    }

    /// Begins a protocol message. Returns the current time if durations are logged.
    pub fn begin_message(&mut self, settings: &ConnectionSettings) -> Option<Instant> {
        (self.is_message_logged, self.watched) = (false, None);
        settings.logging.times_statements().then(Instant::now)
    }

    /// Logs the text of a statement that starts, at most once per protocol message.
    pub fn statement(
        &mut self,
        settings: &ConnectionSettings,
        prepared: &PreparedStatements,
        statement: &Statement,
        text: &str,
    ) {
        let wanted = settings.logging.statements;
        if wanted != StatementClass::None
            && !self.is_message_logged
            && class_of(prepared, statement) <= wanted
        {
            self.is_message_logged = true;
            self.write(format_args!("statement"), Some(text), None);
        }
    }

    /// Logs how long the last query string or Execute message took.
    pub fn duration(
        &self,
        settings: &ConnectionSettings,
        live: &LiveSession,
        began: Option<Instant>,
    ) {
        let Some(began) = began else { return };
        let (took, logging) = (began.elapsed(), settings.logging);
        let text = logging.logs_slow(took).then(|| live.text());
        if text.is_some() {
            metrics::counter!("quorate_slow_statements_total").increment(1);
        }
        if text.is_some() || logging.durations {
            let millis = took.as_micros() as f64 / 1_000.0;
            self.write(format_args!("duration: {millis:.3} ms"), text.as_deref(), Some(millis));
        }
    }

    /// Keeps the plan of a statement that starts, unless it is left out of the sample.
    pub fn watch_plan(
        &mut self,
        settings: PlanSettings,
        plan: &Arc<planner::plan::Statement>,
        text: &Arc<str>,
        statement: (Oid, StatementId),
    ) {
        self.watched = (rand::random::<f32>() < settings.sample_rate).then(|| {
            let (plan, text, began) = (Arc::clone(plan), Arc::clone(text), Instant::now());
            Arc::new(WatchedPlan {
                plan,
                text,
                statement,
                settings,
                began,
                analyzed: OnceLock::new(),
            })
        });
    }

    /// Notes that the statement starts or restarts with `plan`. The result is `Some` if the execution must
    /// count its rows.
    pub fn run_plan(&mut self, plan: &Arc<planner::plan::Statement>) -> Option<Arc<WatchedPlan>> {
        let watched = Arc::make_mut(self.watched.as_mut()?);
        (watched.plan, watched.analyzed) = (Arc::clone(plan), OnceLock::new());
        self.watched.clone().filter(|watched| watched.settings.analyze)
    }

    /// Logs the plan of a statement that has ended, if it was slow or cancelled.
    pub fn plan(&mut self, services: &Services, error: Option<&SqlError>) {
        let Some(watched) = self.watched.take().filter(|one| one.is_due(error)) else { return };
        let (took, text) = (watched.began.elapsed(), watched.printed().to_owned());
        services.usage.add_plan(SlowPlan {
            statement: watched.statement,
            at: services.now(),
            took,
            text,
        });
        let duration_ms = took.as_micros() as f64 / 1_000.0;
        let redacted = is_sensitive(&watched.text).then(|| redact(&watched.text, false));
        let statement = redacted.as_deref().unwrap_or(&watched.text);
        let (pid, user, database) = (self.process_id, &self.user, &self.database);
        let (queryid, sqlstate) =
            (watched.statement.1.number.to_string(), error.map(SqlError::sqlstate));
        tracing::info!(
            target: "statements", pid, %user, %database, duration_ms, queryid, sqlstate, statement,
            plan = watched.printed(), "plan"
        );
    }

    pub fn error(&self, settings: &ConnectionSettings, error: &SqlError, text: &str) {
        if settings.logging.logs_error(error.fields().severity) {
            // Omit the error message if the statement may contain a secret, because the message may
            // quote the statement.
            let message = if is_sensitive(text) { "" } else { error.message() };
            // These errors are what a secret in double quotes causes.
            let is_misquoted =
                [sqlstate::SYNTAX_ERROR, sqlstate::UNDEFINED_COLUMN].contains(&error.sqlstate());
            let redacted = (is_misquoted && is_sensitive(text)).then(|| redact(text, true));
            let text = redacted.as_deref().unwrap_or(text);
            self.write(format_args!("error {}: {message}", error.sqlstate()), Some(text), None);
        }
    }

    fn write(&self, event: std::fmt::Arguments<'_>, text: Option<&str>, duration_ms: Option<f64>) {
        let redacted = text.filter(|text| is_sensitive(text)).map(|text| redact(text, false));
        let statement = redacted.as_deref().or(text);
        let (pid, user, database) = (self.process_id, &self.user, &self.database);
        tracing::info!(target: "statements", pid, %user, %database, duration_ms, statement, "{event}");
    }
}
