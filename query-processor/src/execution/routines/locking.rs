//! One statement of a function body in locking mode: its snapshot and table locks, as the
//! [restart loop](crate::execution::restart) needs them.

use std::sync::Arc;

use futures::FutureExt;
use planner::plan::Statement;
use types::{Datum, SqlResult};

use crate::execution::ddl::conflict_errors::changed_concurrently;
use crate::execution::environment::StatementEnvironment;
use crate::execution::lock_visibility::follow_catalog_in_function;
use crate::execution::locking::attempt::{Runner, refresh_in_function};
use crate::execution::locking::collection::Collection;
use crate::execution::locking::tables::{Changes, lock_plan_in_function, takes_row_locks};
use crate::execution::restart::{self, Next, Restart, Restartable};
use crate::execution::routines::queries::{Fetching, Query};
use crate::execution::routines::session_requests::{self, Operation};
use crate::execution::routines::statements::Call;

pub(super) fn run_locking(
    call: &Call,
    plan: Arc<Statement>,
    replan: &dyn Fn(&[Datum]) -> SqlResult<Arc<Statement>>,
    parameters: &[Datum],
    fetching: Fetching,
) -> SqlResult<Query> {
    let environment = call.environment();
    if !call.is_volatile() {
        return match lock_plan_in_function(&environment, &plan)? {
            Changes::Definitions(oid) => Err(changed_concurrently(&environment.catalog, oid)),
            Changes::None | Changes::Rows => call.run(plan, parameters.to_vec(), fetching),
        };
    }
    environment.attempt.forget();
    let mut statement = FunctionStatement { call, environment, plan, replan, parameters, fetching };
    let result = restart::run(&mut statement).now_or_never().expect("a function blocks to wait");
    match &result {
        Ok(_) => statement.environment.transaction.finish_statement(),
        Err(_) => statement.environment.transaction.abandon_statement(),
    }
    result
}

struct FunctionStatement<'a> {
    call: &'a Call,
    environment: Arc<StatementEnvironment>,
    plan: Arc<Statement>,
    replan: &'a dyn Fn(&[Datum]) -> SqlResult<Arc<Statement>>,
    parameters: &'a [Datum],
    fetching: Fetching,
}

impl Restartable for FunctionStatement<'_> {
    type Output = Query;

    fn current(&self) -> (&Arc<StatementEnvironment>, &Statement) {
        (&self.environment, &self.plan)
    }

    async fn prepare(&mut self, restart: Option<Restart>) -> SqlResult<Next> {
        if let Some(Restart::TablesChanged(Changes::Definitions(oid))) = restart {
            if !follow_catalog_in_function(&self.environment, true)? {
                return Err(changed_concurrently(&self.environment.catalog, oid));
            }
            self.plan = (self.replan)(self.parameters)?;
        }
        self.environment = self.call.begin_statement();
        let environment = &self.environment;
        if !matches!(restart, Some(Restart::RowByRow)) {
            refresh_in_function(environment)?;
            match lock_plan_in_function(environment, &self.plan)? {
                Changes::None => {}
                Changes::Rows => {
                    environment.attempt.set_snapshot(environment.transaction.tau_start());
                }
                changes @ Changes::Definitions(_) => {
                    return Ok(Next::Prepare(Some(Restart::TablesChanged(changes))));
                }
            }
        }
        Ok(if takes_row_locks(&self.plan) { Next::Locking(Runner::Function) } else { Next::Once })
    }

    async fn execute(&mut self) -> SqlResult<Query> {
        self.call.run(Arc::clone(&self.plan), self.parameters.to_vec(), self.fetching)
    }

    async fn confirm(&mut self, collection: Collection) -> SqlResult<()> {
        collection.finish()
    }

    async fn restore(&mut self, operation: Operation) -> SqlResult<()> {
        session_requests::send(&self.environment, operation)?;
        self.plan = (self.replan)(self.parameters)?;
        Ok(())
    }
}
