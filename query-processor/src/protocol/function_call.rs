//! The FunctionCall message (the "fast path"): calls a function by OID.
//!
//! It runs as `SELECT function($1, …)`, so privileges, limits and logging apply as to any query.

use std::sync::Arc;

use bytes::BytesMut;
use functions::EvalContext;
use planner::CatalogView;
use types::{Oid, SqlError, SqlResult, oid, sqlstate};

use crate::errors::unsupported;
use crate::execution::environment::StatementEnvironment;
use crate::execution::prepared::{BATCH_ROWS, Prepared};
use crate::protocol::bind::decode_parameters;
use crate::protocol::body::{Body, protocol_violation};
use crate::protocol::simple_query::begin_statement;
use crate::session::Session;
use crate::session::commit::finish_implicit;
use crate::session::execute::{next_batch, start_planned};
use crate::session::snapshot::statement_environment;
use crate::statements::parse_one;
use crate::statements::prepare::analyze;
use crate::wire::{self, Format};

pub(super) async fn function_call_message(session: &mut Session, mut body: Body) -> SqlResult<()> {
    let (function, formats, values) = (body.i32()? as Oid, body.formats()?, body.values()?);
    let result_format = Format::from_code(body.i16()?)?;
    body.end()?;
    session.block.check_not_failed()?;
    let environment = statement_environment(session).await?;
    let (text, types) = call_text(&environment, function, values.len())?;
    let statement = Arc::new(parse_one(&text)?);
    session.cell.set_may_retry(false);
    begin_statement(session, &statement, &text).await?;
    let now = session.services.now();
    let parsed =
        session.services.plans.statement(&text, &types, || Ok(Some((*statement).clone())))?;
    let mut prepared = Prepared::new(text, Some(statement), types, false, now);
    prepared.parsed = parsed;
    analyze(session, &mut prepared).await?;
    let arguments = decode_parameters(&session.client, &environment, &prepared, &formats, &values)?;
    let mut running = start_planned(session, &prepared, arguments, &[]).await?;
    let mut rows = Vec::new();
    loop {
        let step;
        (running, step) = next_batch(session, running, BATCH_ROWS.get(), 0).await?;
        rows.extend(step.rows);
        if rows.len() > 1 {
            return Err(unsupported("a fast-path call of a set-returning function"));
        }
        if step.tag.is_some() {
            break;
        }
    }
    let (result, ty) =
        (rows.into_iter().flatten().next().unwrap_or_default(), running.columns[0].ty.oid);
    let (mut response, mut codec) = (BytesMut::new(), environment.codec(session.client.charset()));
    wire::message(&mut response, b'V', |output| {
        limits::catch(|| codec.write(output, ty, result_format, &result))
    })?;
    session.statement_succeeded();
    finish_implicit(session).await?;
    session.client.output().extend_from_slice(&response);
    Ok(())
}

/// Returns the text of the query that calls the function, and the types of the query's parameters.
fn call_text(
    environment: &StatementEnvironment,
    function: Oid,
    given: usize,
) -> SqlResult<(Arc<str>, Vec<Oid>)> {
    let found = functions::tables::function(function)
        .map(functions::FunctionRef::BuiltIn)
        .or_else(|| CatalogView::function(environment, function));
    let Some((found, name)) =
        found.zip(EvalContext::object_name(environment, oid::REGPROC, function))
    else {
        let message = format!("function with OID {function} does not exist");
        return Err(SqlError::new(sqlstate::UNDEFINED_FUNCTION, message));
    };
    let required = found.arguments.len();
    if given != required {
        return Err(protocol_violation(format!(
            "function call message contains {given} arguments but function requires {required}"
        )));
    }
    let parameters: Vec<String> = (1..=given).map(|number| format!("${number}")).collect();
    Ok((format!("SELECT {name}({})", parameters.join(", ")).into(), found.arguments.to_vec()))
}
