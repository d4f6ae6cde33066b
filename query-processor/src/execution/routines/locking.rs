//! Runs one statement of a function body in locking mode. Takes the statement's snapshot and table
//! locks, and restarts the statement when needed.

use std::sync::Arc;

use planner::plan::Statement;
use types::{Datum, SqlResult};

use crate::execution::ddl::conflict_errors::changed_concurrently;
use crate::execution::lock_visibility::follow_catalog_in_function;
use crate::execution::locking::attempt::{
    MAXIMUM_ATTEMPTS, Restart, Runner, begin_attempt, not_repeatable, refresh_in_function,
    undo_attempt,
};
use crate::execution::locking::collection::Collection;
use crate::execution::locking::tables::{Changes, lock_plan_in_function, takes_row_locks};
use crate::execution::routines::queries::{Fetching, Query};
use crate::execution::routines::session_requests;
use crate::execution::routines::statements::Call;

pub(super) fn run_locking(
    call: &Call,
    mut plan: Arc<Statement>,
    replan: impl Fn(&[Datum]) -> SqlResult<Arc<Statement>>,
    parameters: &[Datum],
    fetching: Fetching,
) -> SqlResult<Query> {
    if !call.is_volatile() {
        return match lock_plan_in_function(&call.environment(), &plan)? {
            Changes::Definitions(oid) => {
                Err(changed_concurrently(&call.environment().catalog, oid))
            }
            Changes::None | Changes::Rows => call.run(plan, parameters.to_vec(), fetching),
        };
    }
    call.environment().attempt.forget();
    let (mut collects, mut keeps_snapshot) = (true, false);
    for _ in 0..MAXIMUM_ATTEMPTS {
        let environment = call.begin_statement();
        let transaction = &environment.transaction;
        let changes = match std::mem::take(&mut keeps_snapshot) {
            true => Changes::None,
            false => {
                refresh_in_function(&environment)?;
                lock_plan_in_function(&environment, &plan)?
            }
        };
        match changes {
            Changes::None => {}
            Changes::Rows => environment.attempt.set_snapshot(transaction.tau_start()),
            Changes::Definitions(_) if follow_catalog_in_function(&environment, true)? => {
                plan = replan(parameters)?;
                continue;
            }
            Changes::Definitions(oid) => {
                return Err(changed_concurrently(&environment.catalog, oid));
            }
        }
        let start = takes_row_locks(&plan).then(|| begin_attempt(&environment, Runner::Function));
        let collection =
            (collects && start.is_some()).then(|| Collection::begin(&environment)).flatten();
        let mut result = call.run(Arc::clone(&plan), parameters.to_vec(), fetching);
        if let Some(Err(error)) = collection.map(Collection::finish) {
            environment.attempt.forget();
            result = Err(error);
        }
        if let Some((start, restart)) = start.zip(environment.attempt.end()) {
            if matches!(restart, Restart::RowByRow) {
                (collects, keeps_snapshot) = (false, true);
            }
            if let Some(operation) = undo_attempt(&environment, start)? {
                session_requests::send(&environment, operation)?;
                plan = replan(parameters)?;
            }
            continue;
        }
        match &result {
            Ok(_) => transaction.finish_statement(),
            Err(_) => transaction.abandon_statement(),
        }
        return result;
    }
    Err(not_repeatable())
}
