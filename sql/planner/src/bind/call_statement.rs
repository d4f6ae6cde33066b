//! CALL, bound as a query that returns the procedure's output arguments, if it has any.

use functions::FunctionKind;
use syntax::ast;
use types::{SqlResult, oid, sqlstate};

use super::calls::signature_of;
use super::select::bind_query;
use super::{Binder, Bound, error};

pub(super) fn bind_call_statement(
    binder: &mut Binder<'_>,
    call: &ast::FunctionCall,
) -> SqlResult<Bound> {
    let name = call.name.name();
    let location = call.location;
    let schema = call.name.schema();
    let known = binder.catalog.routines(schema, name);
    // In Aurora DSQL, `sys.wait_for_job` is a procedure that takes text and returns whether the job
    // has succeeded.
    let waits_for_job = (schema, name, call.arguments.len()) == (Some("sys"), "wait_for_job", 1);
    let text = if waits_for_job {
        let job = &call.arguments[0].value;
        format!("SELECT sys.wait_for_job(CAST({job} AS bigint), false) AS succeeded")
    } else {
        format!("SELECT * FROM {}", ast::Expr::Function(Box::new(call.clone())))
    };
    let parsed = syntax::parse(&text)
        .map_err(|failure| error(failure.sqlstate, failure.message, location))?;
    let Some(ast::Statement::Query(query)) =
        parsed.into_iter().next().map(|parsed| parsed.statement)
    else {
        return Err(error(sqlstate::SYNTAX_ERROR, "CALL needs a procedure", location));
    };

    let bound = bind_query(binder, &query, false);

    let bound = bound.map_err(|mut failure| {
        failure.fields_mut().location = None;
        let mut failure = failure.at(location);
        if failure.sqlstate() == sqlstate::UNDEFINED_FUNCTION {
            let fields = failure.fields_mut();
            fields.message = fields.message.replacen("function ", "procedure ", 1);
            fields.hint =
                fields.hint.take().map(|hint| hint.replacen("No function", "No procedure", 1));
        }
        failure
    })?;
    if waits_for_job {
        return Ok(Bound::Query { input: bound.input, outputs: bound.outputs });
    }
    let mut called = binder.privileges.routines().iter().rev();
    let definition = called.find_map(|oid| known.iter().find(|known| known.oid == *oid));
    let definition: Option<&functions::FunctionDef> = definition.map(|found| &**found);
    let Some(definition) = definition.filter(|found| found.kind == FunctionKind::Procedure) else {
        let built_in = functions::tables::functions_named(name);
        let described = definition
            .or(built_in.first().copied())
            .map(|found| signature_of(binder.catalog, found));
        let message = format!("{} is not a procedure", described.as_deref().unwrap_or(name));
        return Err(error(sqlstate::WRONG_OBJECT_TYPE, message, location)
            .hint("To call a function, use SELECT."));
    };
    let mut outputs = bound.outputs;
    if definition.result == oid::VOID {
        outputs.clear();
    }
    Ok(Bound::Query { input: bound.input, outputs })
}
