//! Runs a function's statement in a locking transaction: its snapshot, its table locks and its restarts.

use std::sync::Arc;

use planner::plan::Statement;
use procedures::Rows;
use types::{Datum, SqlResult};

use crate::execution::lock_visibility::stale_schema;
use crate::execution::locking::attempt::{MAXIMUM_ATTEMPTS, Runner, not_repeatable};
use crate::execution::locking::tables::{Changes, takes_row_locks};
use crate::execution::routines::statements::Call;

impl Call {
    pub(super) fn run_locking(
        &self,
        mut plan: Arc<Statement>,
        replan: impl Fn() -> SqlResult<Arc<Statement>>,
        parameters: Vec<Datum>,
        limit: usize,
    ) -> SqlResult<Rows> {
        if !self.is_volatile() {
            return match self.environment().lock_plan_in_function(&plan)? {
                Changes::Definitions => Err(stale_schema()),
                Changes::None | Changes::Rows => self.run(plan, parameters, limit),
            };
        }
        self.environment().attempt.forget();
        for _ in 0..MAXIMUM_ATTEMPTS {
            let environment = self.begin_statement();
            let transaction = &environment.transaction;
            environment.refresh_in_function()?;
            match environment.lock_plan_in_function(&plan)? {
                Changes::None => {}
                Changes::Rows => environment.set_snapshot(transaction.tau_start()),
                Changes::Definitions if environment.follow_catalog_in_function(true)? => {
                    plan = replan()?;
                    continue;
                }
                Changes::Definitions => return Err(stale_schema()),
            }
            let start = takes_row_locks(&plan).then(|| environment.begin_attempt(Runner::Function));
            let answered = self.run(Arc::clone(&plan), parameters.clone(), limit);
            if let Some((start, _)) = start.zip(environment.attempt.end()) {
                environment.undo_attempt(&start)?;
                continue;
            }
            match &answered {
                Ok(_) => transaction.finish_statement(),
                Err(_) => transaction.abandon_statement(),
            }
            return answered;
        }
        Err(not_repeatable())
    }
}
