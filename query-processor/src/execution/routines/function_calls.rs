//! Passes arguments to a function or procedure, runs its body, and converts its results to rows.

use std::sync::Arc;

use catalog::{Routine, RoutineArgument, bound};
use functions::type_catalog::{is_polymorphic, name_of};
use functions::{RoutineCall, record_shapes};
use planner::CatalogView;
use procedures::{Argument, Interpreter, Signature};
use types::{Datum, Oid, Row, SqlResult, SqlType, oid};

use crate::execution::environment::StatementEnvironment;
use crate::execution::routines::activations::{self, Activation, IdleActivations, Pool};
use crate::execution::routines::compiled::{Body, compiled_routine, current};
use crate::execution::routines::set_clauses::has_own_settings;
use crate::execution::routines::sql_functions::SqlFunction;
use crate::execution::routines::statements::{Call, fields_of};

/// A function that is ready for calls with certain argument and column types.
pub struct FunctionActivation {
    /// The function, with its polymorphic types resolved.
    routine: Routine,
    argument_types: Vec<Oid>,
    collation: Oid,
    columns: Vec<SqlType>,
    /// Whether the caller expects the result as separate columns. It does if the call has a column
    /// definition list, or if the function has OUT parameters and is called in FROM.
    wants_fields: bool,
    has_set_clauses: bool,
    call: Arc<Call>,
    runner: Runner,
}

enum Runner {
    Sql(SqlFunction),
    Procedural(Box<Interpreter>),
}

impl Activation for FunctionActivation {
    fn call(&self) -> &Call {
        &self.call
    }

    fn pool(idle: &IdleActivations) -> &Pool<Self> {
        &idle.functions
    }
}

impl FunctionActivation {
    pub fn new(
        caller: &StatementEnvironment,
        declared: &Routine,
        called: &RoutineCall<'_>,
    ) -> SqlResult<Box<FunctionActivation>> {
        let mut inner = caller.for_routine(declared.security_definer.then_some(declared.owner));
        inner.modes.set_may_commit(
            caller.modes.may_commit()
                && declared.procedure
                && !declared.security_definer
                && declared.settings.is_empty(),
        );
        if bound::has_text_body(declared) {
            inner.calls.set_text_body(declared.oid);
        }
        let is_volatile = declared.volatility == 'v';
        if !is_volatile {
            inner.inherit_view(caller);
        }
        let routine = resolve_polymorphic(caller, current(&inner, declared), called)?;
        let wants_fields = match called.columns {
            [] => false,
            [only] => only.oid != routine.result,
            _ => true,
        };
        let fields: Option<Vec<SqlType>> = match routine.outputs().count() {
            _ if routine.result != oid::RECORD => fields_of(caller, routine.result)
                .map(|fields| fields.into_iter().map(|field| field.1).collect()),
            0 | 1 => wants_fields.then(|| called.columns.to_vec()),
            _ => Some(routine.outputs().map(|output| SqlType::new(output.type_oid)).collect()),
        };
        let compiled = compiled_routine(&inner, declared, called)?;
        let frame = matches!(compiled.body, Body::Procedural(_)).then(|| {
            let name = |input: &RoutineArgument| name_of(&*inner.catalog, input.type_oid);
            let types: Vec<String> = declared.inputs().map(name).collect();
            let function = frame_name(&inner, &routine);
            inner.calls.push_frame(format!("{function}({})", types.join(",")))
        });
        let call = Arc::new(Call::new(inner, is_volatile, compiled));
        let runner = match frame {
            None => Runner::Sql(SqlFunction::new(&call, &routine, fields, called)),
            Some(frame) => {
                let signature = Signature {
                    name: routine.name.clone(),
                    frame,
                    result: call.with_input_collation(SqlType::new(routine.result)),
                    fields,
                    returns_set: routine.returns_set,
                    procedure: routine.procedure,
                    routine: routine.oid,
                };
                let mut interpreter = interpreter(&call, &routine, signature, called);
                if is_polymorphic(declared.result) {
                    interpreter.declare_result();
                }
                Runner::Procedural(Box::new(interpreter))
            }
        };
        Ok(Box::new(FunctionActivation {
            routine,
            argument_types: called.argument_types.to_vec(),
            collation: called.collation,
            columns: called.columns.to_vec(),
            wants_fields,
            has_set_clauses: has_own_settings(declared),
            call,
            runner,
        }))
    }

    pub fn serves(&self, called: &RoutineCall<'_>) -> bool {
        self.routine.oid == called.routine
            && self.argument_types == called.argument_types
            && self.collation == called.collation
            && self.columns == called.columns
    }

    pub fn has_set_clauses(&self) -> bool {
        self.has_set_clauses
    }

    pub fn run(
        mut self: Box<Self>,
        caller: &StatementEnvironment,
        called: &RoutineCall<'_>,
    ) -> SqlResult<Vec<Row>> {
        let (mut values, is_reusable) = match &mut self.runner {
            Runner::Sql(function) => (function.run(&self.call, &self.routine, called)?, true),
            Runner::Procedural(interpreter) => {
                for (index, position) in inputs(&self.routine, called) {
                    interpreter.set_argument(index, called.arguments[position].clone());
                }
                (interpreter.run(self.call.compiled.block()?)?, interpreter.is_reusable())
            }
        };
        if !self.routine.returns_set {
            values.resize(1, Datum::Null);
        }
        let wants_fields = self.wants_fields;
        if is_reusable {
            activations::finish(caller, self);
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
}

/// A function's name in an error's context. It has a schema unless that is on the search path.
pub(super) fn frame_name(environment: &StatementEnvironment, routine: &Routine) -> String {
    let is_visible = routine.schema == catalog::PG_CATALOG
        || environment.lookup_path().contains(&routine.schema);
    match environment.catalog.schema(routine.schema).filter(|_| !is_visible) {
        Some(schema) => catalog::qualified(&schema.name, &routine.name),
        None => routine.name.clone(),
    }
}

/// For each input of the function, its index among the declared arguments and its position among
/// the call's. CALL also passes a placeholder for each OUT parameter.
pub(super) fn inputs(
    routine: &Routine,
    called: &RoutineCall<'_>,
) -> impl Iterator<Item = (usize, usize)> {
    let all = routine.arguments.iter().enumerate();
    let given =
        all.filter(|(_, argument)| routine.procedure || !matches!(argument.mode, 'o' | 't'));
    let given = given.zip(0..called.arguments.len());
    given.filter(|((_, one), _)| one.mode != 'o').map(|((index, _), position)| (index, position))
}

fn interpreter(
    call: &Arc<Call>,
    routine: &Routine,
    signature: Signature,
    called: &RoutineCall<'_>,
) -> Interpreter {
    let mut types: Vec<SqlType> =
        routine.arguments.iter().map(|argument| SqlType::new(argument.type_oid)).collect();
    for (index, position) in inputs(routine, called) {
        types[index] = argument_type(types[index].oid, called, position);
    }
    let environment = call.environment();
    let arguments = routine.arguments.iter().zip(types).map(|(argument, ty)| Argument {
        name: argument.name.clone().into(),
        ty: call.with_input_collation(ty),
        fields: fields_of(&environment, ty.oid)
            .or_else(|| record_shapes::fields(ty))
            .map(Into::into),
        value: Datum::Null,
        output: matches!(argument.mode, 'o' | 'b' | 't'),
    });
    let (host, scopes) = (Arc::clone(call), Arc::clone(&call.compiled.scopes));
    Interpreter::new(host, signature, scopes, arguments.collect())
}

/// The type of the argument at `position` in the function's body. A `record` has the fields of the
/// row that was passed.
pub(super) fn argument_type(declared: Oid, called: &RoutineCall<'_>, position: usize) -> SqlType {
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
