//! The plan of a statement that may turn out to be slow, for the `auto_explain.*` parameters.

use std::error::Error;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use executor::Execution;
use limits::{Account, Supervisor, ThreadKind};
use planner::plan::{Plan, Statement};
use planner::{ExplainFormat, ExplainOptions};
use types::{Oid, SqlError, sqlstate};

use crate::errors::{guarded, lock_timeout};
use crate::execution::explain::node_actuals;
use crate::session::statement_log::is_sensitive;
use crate::settings::logging::PlanSettings;
use crate::statistics::usage::StatementId;

const MAXIMUM_PLAN_BYTES: usize = 64 << 10;

#[derive(Clone)]
pub struct WatchedPlan {
    pub plan: Arc<Statement>,
    pub text: Arc<str>,
    pub statement: (Oid, StatementId),
    pub settings: PlanSettings,
    pub began: Instant,
    /// The plan with the counts of its execution, which is gone when the session writes the log.
    pub analyzed: OnceLock<String>,
}

/// Lets a plan be printed after its statement has been cancelled.
struct Uninterrupted;

impl Supervisor for Uninterrupted {
    fn poll(&self) -> Result<(), Box<dyn Error + Send + Sync>> {
        Ok(())
    }

    fn unblock_thread(&self) {}
}

impl WatchedPlan {
    /// A cancelled statement is logged however short it was. Drivers implement their own timeouts by
    /// cancelling.
    pub fn is_due(&self, error: Option<&SqlError>) -> bool {
        self.began.elapsed() >= Duration::from_millis(self.settings.slow_millis.into())
            || error.is_some_and(|error| {
                error.sqlstate() == sqlstate::QUERY_CANCELED || *error == lock_timeout()
            })
    }

    pub fn execution_ended(&self, execution: &Execution, error: Option<&SqlError>) {
        if self.is_due(error) {
            self.analyzed.get_or_init(|| self.print(Some(execution)));
        }
    }

    pub fn printed(&self) -> &str {
        self.analyzed.get_or_init(|| self.print(None))
    }

    fn print(&self, execution: Option<&Execution>) -> String {
        // Conditions and output lists have constants, so a sensitive plan keeps only its nodes.
        let is_sensitive = is_sensitive(&self.text);
        let options = ExplainOptions {
            format: if is_sensitive { ExplainFormat::Text } else { self.settings.format },
            verbose: self.settings.verbose,
            timing: self.settings.timing,
            analyze: execution.is_some(),
            ..ExplainOptions::default()
        };
        let actuals = |node: &Plan| execution?.actuals(node).map(node_actuals);
        let explain = || guarded(|| Ok(planner::explain(&self.plan, &options, Some(&actuals))));
        let lines = Account::new(Arc::new(Uninterrupted)).enter(ThreadKind::Dedicated, explain);
        let mut lines = lines.unwrap_or_else(|error| vec![format!("could not print: {error}")]);
        if is_sensitive {
            lines.retain(|line| !line.starts_with(' ') || line.trim_start().starts_with("->"));
        }
        let mut text = lines.join("\n");
        text.truncate(text.floor_char_boundary(MAXIMUM_PLAN_BYTES));
        text
    }
}
