//! Runs functions and procedures written in SQL.

use catalog::Routine;
use functions::RoutineCall;
use procedures::{Binding, Host, RowLimit, Rows};
use types::{Datum, SqlError, SqlResult, SqlType, oid, sqlstate};

use crate::execution::routines::statements::{Call, Source};

/// Runs `statements`, the body of an SQL function or procedure. The last statement gives the
/// result. If the result is a row of known shape, `fields` holds its field types.
pub fn run<'t>(
    call: &Call,
    routine: &Routine,
    statements: impl ExactSizeIterator<Item = Source<'t>>,
    fields: Option<&[SqlType]>,
    called: &RoutineCall<'_>,
) -> SqlResult<Vec<Datum>> {
    let given = routine
        .arguments
        .iter()
        .filter(|argument| routine.procedure || !matches!(argument.mode, 'o' | 't'));
    let inputs =
        given.zip(called.arguments.iter().enumerate()).filter(|(argument, _)| argument.mode != 'o');
    let values: Vec<Datum> = inputs.clone().map(|(_, (_, value))| value.clone()).collect();
    let bindings: Vec<Binding> = inputs
        .enumerate()
        .map(|(parameter, (argument, (position, _)))| Binding {
            qualifiers: vec![routine.name.clone()],
            bare: !argument.name.is_empty(),
            name: argument.name.clone(),
            ty: super::argument_type(argument.type_oid, called, position),
            parameter,
            positional: true,
        })
        .collect();
    let (mut last, count) = (Rows::default(), statements.len());
    for (number, source) in (1..).zip(statements) {
        let limit = match routine.returns_set || routine.result == oid::VOID {
            _ if number < count => RowLimit::DISCARD,
            true => RowLimit::ALL,
            false => RowLimit::StopAfter(1),
        };
        let executed = call.execute_source(source, &bindings, values.clone(), limit);
        last = executed.map(|(_, rows)| rows).map_err(|failure| {
            let inner = failure
                .fields()
                .context
                .as_ref()
                .map_or(String::new(), |inner| format!("{inner}\n"));
            failure.context(format!("{inner}SQL function \"{}\" statement {number}", routine.name))
        })?;
    }
    if routine.result == oid::VOID {
        let passes_void_on =
            matches!(last.columns.as_slice(), [(_, only)] if only.oid == oid::VOID);
        return Ok(last.rows.into_iter().flatten().filter(|_| passes_void_on).collect());
    }
    results(call, routine, fields, last)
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
    let values = last.rows.into_iter().map(|mut row| {
        let (value, from) = match is_whole {
            true => (row.swap_remove(0), last.columns[0].1.oid),
            false => (Datum::record(types().zip(row).collect::<Vec<_>>()), oid::RECORD),
        };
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
