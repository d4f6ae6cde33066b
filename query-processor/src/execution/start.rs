//! The one way to start a plan, for clients, functions, triggers, EXPLAIN ANALYZE and DDL.
//!
//! Only a [`Started`] plan can be executed, and only [`start`] makes one. `cargo xtask tidy` refuses
//! any other caller of the executor's entry points.

use std::sync::Arc;

use executor::{Execution, Outcome};
use planner::plan::Statement;
use types::{Datum, SqlResult};

use crate::execution::audit::audited;
use crate::execution::environment::StatementEnvironment;
use crate::execution::privileges::then_and_now;
use crate::execution::transaction_modes::check_read_only;

/// Who has written the statement of a plan.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Author {
    User,
    /// DDL, for one of its own checks. The audit log has only the DDL.
    Server,
}

/// A plan that its transaction may run.
#[derive(Clone)]
pub struct Started(Arc<Statement>);

/// Checks the plan against the transaction's access mode, snapshot and open cursors, audits it, and
/// records its views and partitioned tables for the checks at COMMIT.
pub fn start(
    environment: &StatementEnvironment,
    plan: Arc<Statement>,
    author: Author,
) -> SqlResult<Started> {
    if environment.transaction.state.is_read_only() {
        check_read_only(&plan)?;
    }
    environment.transaction.state.writing_cursors.check(&plan, &environment.catalog)?;
    then_and_now::check_plan(environment, &plan)?;
    if author == Author::User {
        audited(environment, |auditor| auditor.plan(&environment.catalog, &plan))?;
    }
    environment.transaction.tables.note_plan(&plan);
    Ok(Started(plan))
}

/// The `environment` of these methods is that of [`start`], or one derived from it.
impl Started {
    pub fn plan(&self) -> &Arc<Statement> {
        &self.0
    }

    pub fn execution(
        self,
        environment: &Arc<StatementEnvironment>,
        parameters: Vec<Datum>,
    ) -> SqlResult<Execution> {
        Execution::start(self.0, parameters, Arc::clone(environment) as Arc<_>)
    }

    /// As [`Started::execution`], counting rows and time for each node of the plan.
    pub fn instrumented(
        self,
        environment: &Arc<StatementEnvironment>,
        parameters: Vec<Datum>,
    ) -> SqlResult<Execution> {
        Execution::with_instrumentation(self.0, parameters, Arc::clone(environment) as Arc<_>)
    }

    /// Runs a trivial plan to its end.
    pub fn run_trivial(
        &self,
        environment: &Arc<StatementEnvironment>,
        parameters: &[Datum],
    ) -> SqlResult<Outcome> {
        executor::execute_trivial(&self.0, parameters, &(Arc::clone(environment) as Arc<_>))
    }
}
