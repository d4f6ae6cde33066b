//! Calls user-defined functions and procedures in the caller's transaction.
//!
//! A volatile function sees all earlier writes of the transaction, and each of its statements adds
//! its writes to the transaction. A stable or immutable function may not write, and has the same
//! view as the calling statement.

mod activations;
mod builtin_triggers;
pub(crate) mod call_stack;
mod compiled;
mod conversions;
mod expressions;
pub(crate) mod extension_scripts;
mod function_calls;
mod locking;
pub(crate) mod queries;
pub(crate) mod returned_records;
pub(crate) mod self_contained;
pub(crate) mod session_requests;
mod set_clauses;
mod sql_functions;
pub(crate) mod statements;
pub(crate) mod triggers;
mod utility;

use std::sync::Arc;

use catalog::Routine;
use catalog::privileges::{check_routine, has_routine_privilege};
use functions::RoutineCall;
use planner::{CatalogView, string_settings};
use procedures::{CompileContext, Interpreter, Returns, Signature};
use types::{Row, SqlError, SqlResult, SqlType, oid, sqlstate};

use crate::execution::environment::StatementEnvironment;
use crate::execution::privileges::superseded::check_superseded_call;
use crate::execution::privileges::{run_as_owner, then_and_now};
use crate::execution::routines::compiled::{Body, Compiled};
use crate::execution::routines::function_calls::FunctionActivation;
use crate::execution::routines::set_clauses::SettingOverrides;
use crate::execution::routines::statements::{Call, refused};

/// The deepest nesting of function calls.
const MAXIMUM_DEPTH: u32 = 256;

/// Runs the body of a DO statement. Error positions are relative to the body.
pub fn run_block(environment: &StatementEnvironment, body: &str) -> SqlResult<()> {
    let surroundings = CompileContext { returns: Returns::Nothing, variables: Vec::new() };
    let block = procedures::compile(&string_settings::apply(environment, body)?, &surroundings)?;
    let mut inner = environment.for_routine(None);
    inner.modes.set_may_commit(environment.modes.may_commit());
    let frame = inner.calls.push_frame("inline_code_block".to_owned());
    let compiled = Arc::new(Compiled::new(&inner, Body::Procedural(block)));
    let call = Arc::new(Call::new(inner, true, Arc::clone(&compiled)));
    let signature = Signature {
        name: String::new(),
        frame,
        result: SqlType::new(oid::VOID),
        fields: None,
        returns_set: false,
        procedure: false,
        routine: 0,
    };
    let mut interpreter =
        Interpreter::new(call, signature, Arc::clone(&compiled.scopes), Vec::new());
    interpreter.run(compiled.block()?).map(drop)
}

/// Runs a user-defined function.
pub fn call(environment: &StatementEnvironment, called: &RoutineCall<'_>) -> SqlResult<Vec<Row>> {
    let _pinned =
        environment.calls.cursor_settings.as_ref().map(|own| own.apply(&environment.session));
    // An idle activation has passed the checks below, under the same catalog, role and settings.
    let is_ready = |idle: &FunctionActivation| idle.serves(called) && !idle.has_set_clauses();
    if let Some(activation) = activations::resume(environment, is_ready) {
        return with_stack(environment, || activation.run(environment, called));
    }
    let oid = called.routine;
    let routine = environment.catalog.routine(oid).ok_or_else(|| {
        SqlError::new(
            sqlstate::UNDEFINED_FUNCTION,
            format!("function with OID {oid} does not exist"),
        )
    })?;
    if routine.result == oid::TRIGGER {
        return Err(refused("trigger functions can only be called as triggers"));
    }
    // The caller of an aggregate needs EXECUTE on it, and its owner on the support functions.
    let aggregate = called.aggregate().and_then(|oid| environment.catalog.routine(oid));
    let role = aggregate.map_or(environment.role.oid(), |aggregate| aggregate.owner);
    check_routine(&environment.catalog, role, routine)?;
    check_superseded_call(environment, routine)?;
    then_and_now::check_call(environment, role, routine)?;
    run_as_owner::evaluate(environment, [routine.owner], |environment| {
        with_stack(environment, || {
            let _settings = SettingOverrides::new(environment, routine)?;
            let fits = |idle: &FunctionActivation| idle.serves(called) && idle.has_set_clauses();
            let activation = match activations::resume(environment, fits) {
                Some(idle) => idle,
                None => FunctionActivation::new(environment, routine, called)?,
            };
            activation.run(environment, called)
        })
    })
}

/// Whether [`call`] would run the function as the current role, and without a further check.
pub fn may_inline(environment: &StatementEnvironment, routine: &Routine) -> bool {
    has_routine_privilege(&environment.catalog, environment.role.oid(), routine, false)
        && !environment.is_superseded(routine.oid)
        && environment.planner_setting("quorate.run_as_owner").as_deref() != Some("on")
}

/// Runs one nested call, on a new stack if little of the current one is left.
pub fn with_stack<T>(
    environment: &StatementEnvironment,
    run: impl FnOnce() -> SqlResult<T>,
) -> SqlResult<T> {
    if environment.calls.routine_depth() >= MAXIMUM_DEPTH {
        return Err(SqlError::new(sqlstate::STATEMENT_TOO_COMPLEX, "stack depth limit exceeded")
            .hint(format!("Function calls can be nested at most {MAXIMUM_DEPTH} levels deep.")));
    }
    limits::with_stack(run)
}
