//! Runs functions and procedures written in SQL.

use catalog::Routine;
use functions::RoutineCall;
use procedures::{Binding, Expression, Host, RowLimit, Rows};
use types::{Datum, SqlError, SqlResult, SqlType, oid, sqlstate};

use crate::execution::routines::expressions::SimpleExpression;
use crate::execution::routines::function_calls::{argument_type, inputs};
use crate::execution::routines::statements::Call;

/// The state that the calls of an SQL function or procedure share.
pub struct SqlFunction {
    bindings: Vec<Binding>,
    /// The field types of the result, if it is a row of known shape.
    fields: Option<Vec<SqlType>>,
    /// Set if the body is one expression that needs no executor.
    expression: Option<SimpleExpression>,
}

impl SqlFunction {
    pub fn new(
        call: &Call,
        routine: &Routine,
        fields: Option<Vec<SqlType>>,
        called: &RoutineCall<'_>,
    ) -> SqlFunction {
        let binding = |(parameter, (index, position)): (usize, (usize, usize))| {
            let argument = &routine.arguments[index];
            Binding {
                qualifiers: vec![routine.name.clone()],
                bare: !argument.name.is_empty(),
                name: argument.name.clone(),
                ty: call.with_input_collation(argument_type(argument.type_oid, called, position)),
                parameter,
                positional: true,
            }
        };
        let bindings: Vec<Binding> = inputs(routine, called).enumerate().map(binding).collect();
        let is_scalar = !routine.returns_set
            && !routine.procedure
            && fields.is_none()
            && !matches!(routine.result, oid::VOID | oid::RECORD);
        let mut sources = call.compiled.body.sources();
        // If planning fails, running the statement reports the error.
        let expression = match (sources.next(), sources.next()) {
            (Some(only), None) if is_scalar => {
                call.simple_expression(only, &bindings).ok().flatten()
            }
            _ => None,
        };
        SqlFunction { bindings, fields, expression }
    }

    /// Runs the body. Its last statement gives the result.
    pub fn run(
        &self,
        call: &Call,
        routine: &Routine,
        called: &RoutineCall<'_>,
    ) -> SqlResult<Vec<Datum>> {
        if let Some(expression) = &self.expression {
            let value = expression.evaluate(called.arguments);
            let value = value.map_err(|failure| in_statement(failure, routine, 1))?;
            let (from, to) = (expression.result_type().oid, SqlType::new(routine.result));
            return Ok(vec![call.coerce(value, from, to)?]);
        }
        let (mut last, count) = (Rows::default(), call.compiled.body.sources().count());
        for (number, source) in (1..).zip(call.compiled.body.sources()) {
            let limit = match routine.returns_set || routine.result == oid::VOID {
                _ if number < count => RowLimit::DISCARD,
                true => RowLimit::ALL,
                false => RowLimit::StopAfter(1),
            };
            let values = inputs(routine, called).map(|(_, at)| called.arguments[at].clone());
            let executed = call.execute_source(source, &self.bindings, values.collect(), limit);
            last = executed.map_err(|failure| in_statement(failure, routine, number))?.1;
        }
        if routine.result == oid::VOID {
            let passes_void_on =
                matches!(last.columns.as_slice(), [(_, only)] if only.oid == oid::VOID);
            return Ok(last.rows.into_iter().flatten().filter(|_| passes_void_on).collect());
        }
        results(call, routine, self.fields.as_deref(), last)
    }
}

/// Adds the function's statement to the CONTEXT of an error.
fn in_statement(failure: SqlError, routine: &Routine, number: usize) -> SqlError {
    let inner = failure.fields().context.as_ref().map_or(String::new(), |one| format!("{one}\n"));
    failure.context(format!("{inner}SQL function \"{}\" statement {number}", routine.name))
}

fn results(
    call: &Call,
    routine: &Routine,
    fields: Option<&[SqlType]>,
    last: Rows,
) -> SqlResult<Vec<Datum>> {
    let result = SqlType::new(routine.result);
    let is_row = |ty: SqlType| ty.oid == oid::RECORD || call.fields_of(ty).is_some();
    // Whether the last statement's single column is the function's whole result, rather than the
    // first field of a composite result.
    let is_whole = match (last.columns.as_slice(), fields) {
        _ if routine.procedure => false,
        ([(_, only)], Some([field])) if is_row(*field) => only.oid == result.oid,
        ([(_, only)], _) => !is_row(result) || is_row(*only),
        _ => false,
    };
    let fits = is_whole
        || fields.map_or(result.oid == oid::RECORD, |fields| fields.len() == last.columns.len());
    if !fits {
        let name = functions::type_catalog::name_of(&*call.environment(), result.oid);
        let message = format!("return type mismatch in function declared to return {name}");
        return Err(SqlError::new("42P13", message));
    }
    let types = || last.columns.iter().map(|column| column.1.oid);
    let record_type = (result.oid == oid::RECORD && fields.is_none())
        .then(|| if is_whole { last.columns[0].1 } else { call.record_type(&last.columns) });
    let values = last.rows.into_iter().map(|mut row| {
        let (value, from) = match is_whole {
            true => (row.swap_remove(0), last.columns[0].1.oid),
            false => (Datum::record(types().zip(row).collect::<Vec<_>>()), oid::RECORD),
        };
        if let Some(ty) = record_type {
            call.note_returned(&value, ty);
        }
        match (&value, fields) {
            (Datum::Record(values), Some(fields)) if values.len() != fields.len() => {
                let message = "function return row and query-specified return row do not match";
                Err(SqlError::new(sqlstate::DATATYPE_MISMATCH, message))
            }
            (Datum::Record(values), Some(fields)) if result.oid == oid::RECORD => {
                call.coerce_fields(values, fields)
            }
            _ => call.coerce(value, from, result),
        }
    });
    values.collect()
}
