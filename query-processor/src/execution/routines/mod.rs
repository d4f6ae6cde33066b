//! Calls user-defined functions and procedures in the caller's transaction.
//!
//! A volatile function sees all earlier writes of the transaction, and each of its statements adds
//! its writes to the transaction. A stable or immutable function may not write, and has the same
//! view as the calling statement.

mod builtin_triggers;
pub(crate) mod call_stack;
mod compiled;
mod conversions;
mod expressions;
mod locking;
pub(crate) mod queries;
pub(crate) mod session_requests;
mod sql_functions;
pub(crate) mod statements;
pub(crate) mod triggers;
mod utility;

use catalog::Routine;
use functions::type_catalog::{is_polymorphic, name_of};
use functions::{RoutineCall, record_shapes};
use procedures::{Argument, CompileContext, Interpreter, Returns, Scopes, Signature};
use types::{Datum, Oid, Row, SqlError, SqlResult, SqlType, oid, sqlstate};

use crate::execution::environment::StatementEnvironment;
use crate::execution::privileges::run_as_owner;
use crate::execution::privileges::superseded::check_superseded_call;
use crate::execution::routines::compiled::{Body, Compiled, compiled_routine, with_escapes};
use crate::execution::routines::statements::{Call, Source, fields_of, refused};

/// The deepest nesting of function calls.
const MAXIMUM_DEPTH: u32 = 256;

/// Runs the body of a DO statement. Error positions are relative to the body.
pub fn run_block(environment: &StatementEnvironment, body: &str) -> SqlResult<()> {
    let surroundings = CompileContext { returns: Returns::Nothing, variables: Vec::new() };
    let block = procedures::compile(&with_escapes(&environment.session, body), &surroundings)?;
    let mut inner = environment.for_routine(None);
    inner.modes.set_may_commit(environment.modes.may_commit());
    let frame = inner.calls.push_frame("inline_code_block".to_owned());
    let call = Call::for_block(inner, true, &block);
    let signature = Signature {
        name: String::new(),
        frame,
        result: SqlType::new(oid::VOID),
        fields: None,
        returns_set: false,
        procedure: false,
        routine: 0,
    };
    let scopes = Scopes::default();
    Interpreter::new(&call, &signature, &scopes, Vec::new()).run(&block).map(|_| ())
}

/// Runs a user-defined function.
pub fn call(environment: &StatementEnvironment, called: &RoutineCall<'_>) -> SqlResult<Vec<Row>> {
    let oid = called.routine;
    let routine = environment.catalog.routine(oid).cloned().ok_or_else(|| {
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
    catalog::privileges::check_routine(&environment.catalog, role, &routine)?;
    check_superseded_call(environment, &routine)?;
    run_as_owner::evaluate(environment, [routine.owner], |environment| {
        with_stack(environment, || execute(environment, &routine, called))
    })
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

fn execute(
    environment: &StatementEnvironment,
    declared: &Routine,
    called: &RoutineCall<'_>,
) -> SqlResult<Vec<Row>> {
    let role = declared.security_definer.then_some(declared.owner);
    let _settings = SettingOverrides::new(environment, declared)?;
    let routine = &resolve_polymorphic(environment, declared, called)?;
    let mut inner = environment.for_routine(role);
    inner.modes.set_may_commit(
        environment.modes.may_commit()
            && declared.procedure
            && !declared.security_definer
            && declared.settings.is_empty(),
    );
    if declared.volatility != 'v' {
        inner.inherit_view(environment);
    }
    // Whether the caller expects the result as separate columns. It does if the call has a column
    // definition list, or if the function has OUT parameters and is called in FROM.
    let wants_fields = match called.columns {
        [] => false,
        [only] => only.oid != routine.result,
        _ => true,
    };
    let fields: Option<Vec<SqlType>> = match routine.outputs().count() {
        _ if routine.result != oid::RECORD => fields_of(environment, routine.result)
            .map(|fields| fields.into_iter().map(|field| field.1).collect()),
        0 | 1 => wants_fields.then(|| called.columns.to_vec()),
        _ => Some(routine.outputs().map(|output| SqlType::new(output.type_oid)).collect()),
    };
    let compiled = compiled_routine(&inner, declared)?;
    let plans = &compiled.plans;
    let mut values = match &compiled.body {
        Body::Sql { text, statements } => {
            let call = Call::for_sql(inner, routine.volatility == 'v', false).sharing(plans);
            let statements = statements.iter().map(|range| Source::Text(&text[range.clone()]));
            sql_functions::run(&call, routine, statements, fields.as_deref(), called)?
        }
        Body::Bound(statements) => {
            let call = Call::for_sql(inner, routine.volatility == 'v', true).sharing(plans);
            let statements = statements.iter().enumerate();
            let statements =
                statements.map(|(position, syntax)| Source::Bound { position, syntax });
            sql_functions::run(&call, routine, statements, fields.as_deref(), called)?
        }
        Body::Procedural(block) => {
            run_plpgsql(inner, declared, routine, (block, &compiled), fields, called)?
        }
    };
    if !routine.returns_set {
        values.resize(1, Datum::Null);
    }
    let row = |value| match value {
        Datum::Record(fields) if wants_fields => {
            fields.iter().map(|field| field.1.clone()).collect()
        }
        _ if wants_fields => vec![Datum::Null; called.columns.len()],
        value => vec![value],
    };
    Ok(values.into_iter().map(row).collect())
}

/// Runs the body of a PL/pgSQL function. `routine` is `declared` with its polymorphic types
/// resolved for this call.
fn run_plpgsql(
    mut environment: StatementEnvironment,
    declared: &Routine,
    routine: &Routine,
    (block, compiled): (&procedures::Block, &Compiled),
    fields: Option<Vec<SqlType>>,
    called: &RoutineCall<'_>,
) -> SqlResult<Vec<Datum>> {
    let types: Vec<String> =
        declared.inputs().map(|input| name_of(&*environment.catalog, input.type_oid)).collect();
    let signature = Signature {
        name: routine.name.clone(),
        frame: environment.calls.push_frame(format!("{}({})", routine.name, types.join(","))),
        result: SqlType::new(routine.result),
        fields,
        returns_set: routine.returns_set,
        procedure: routine.procedure,
        routine: routine.oid,
    };
    let mut given = called.arguments.iter().enumerate();
    let argument = |argument: &catalog::RoutineArgument| {
        // CALL passes a placeholder for each OUT parameter.
        let is_given = argument.mode != 't' && (argument.mode != 'o' || routine.procedure);
        let (ty, value) = match is_given.then(|| given.next()).flatten() {
            Some((position, value)) if argument.mode != 'o' => {
                (argument_type(argument.type_oid, called, position), value.clone())
            }
            _ => (SqlType::new(argument.type_oid), Datum::Null),
        };
        let fields = fields_of(&environment, ty.oid).or_else(|| record_shapes::fields(ty));
        let output = matches!(argument.mode, 'o' | 'b' | 't');
        Argument { name: argument.name.clone(), ty, fields, value, output }
    };
    let arguments = routine.arguments.iter().map(argument).collect();
    let call =
        Call::for_block(environment, routine.volatility == 'v', block).sharing(&compiled.plans);
    let mut interpreter = Interpreter::new(&call, &signature, &compiled.scopes, arguments);
    if is_polymorphic(declared.result) {
        interpreter.declare_result();
    }
    interpreter.run(block)
}

/// The type of the argument at `position` in the function's body. A `record` has the fields of the
/// row that was passed.
fn argument_type(declared: Oid, called: &RoutineCall<'_>, position: usize) -> SqlType {
    match called.argument_types.get(position) {
        Some(given) if declared == oid::RECORD => record_shapes::identified(*given),
        _ => SqlType::new(declared),
    }
}

/// Returns a copy of the routine in which the actual types of this call replace the polymorphic
/// types.
fn resolve_polymorphic(
    environment: &StatementEnvironment,
    routine: &Routine,
    called: &RoutineCall<'_>,
) -> SqlResult<Routine> {
    let given = routine
        .arguments
        .iter()
        .filter(|argument| routine.procedure || !matches!(argument.mode, 'o' | 't'));
    let declared: Vec<Oid> = given.map(|argument| argument.type_oid).collect();
    let actual = called.argument_types.iter().map(|ty| record_shapes::identified(*ty).oid);
    let bindings =
        functions::polymorphism::bind(environment, &actual.collect::<Vec<_>>(), &declared, true)?;
    let mut routine = routine.clone();
    let types = routine.arguments.iter_mut().map(|argument| &mut argument.type_oid);
    for ty in types.chain([&mut routine.result]) {
        *ty = bindings.resolve(environment, *ty)?;
    }
    Ok(routine)
}

/// Applies a function's SET clauses until it is dropped.
pub struct SettingOverrides<'a> {
    session: &'a crate::execution::session_cell::SessionCell,
    before: Vec<(String, Option<String>)>,
    mark: usize,
}

impl<'a> SettingOverrides<'a> {
    pub fn new(
        environment: &'a StatementEnvironment,
        routine: &Routine,
    ) -> SqlResult<SettingOverrides<'a>> {
        let session = &*environment.session;
        let mut overrides =
            SettingOverrides { session, before: Vec::new(), mark: session.setting_mark() };
        for (name, value) in &routine.settings {
            let superuser = environment.is_superuser()
                || routine.security_definer
                    && catalog::privileges::is_superuser(&environment.catalog, routine.owner);
            let value = session.with_settings(|settings| settings.completed(name, value));
            let (name, value) = crate::settings::Settings::check(name, &value, superuser)?;
            let before = session.put_setting(&name, Some(value));
            overrides.before.push((name, before));
        }
        Ok(overrides)
    }
}

impl Drop for SettingOverrides<'_> {
    fn drop(&mut self) {
        for (name, before) in std::mem::take(&mut self.before).into_iter().rev() {
            self.session.restore_setting(&name, before, self.mark);
        }
    }
}
