//! The Bind and Describe messages of the extended query protocol.
//!
//! Both check that a statement from an earlier Parse still fits the catalog. The check at Bind
//! shares its environment and plan with the Execute that follows.

use std::sync::Arc;

use bytes::BytesMut;
use pgwire::messages::data::{NoData, ParameterDescription};
use pgwire::messages::extendedquery::BindComplete;
use syntax::ast::Statement;
use types::{Datum, SqlError, SqlResult, sqlstate};

use crate::admission::memory::Kept;
use crate::errors::guarded;
use crate::execution::current_of::visible_columns;
use crate::execution::environment::StatementEnvironment;
use crate::execution::prepared::{Prepared, is_planned};
use crate::protocol::body::{Body, protocol_violation};
use crate::protocol::extended_query::no_portal;
use crate::session::Session;
use crate::session::client::Client;
use crate::session::execute::result_columns;
use crate::session::overload::admit;
use crate::session::portal::{Portal, PortalState};
use crate::session::snapshot::reused_environment;
use crate::session::stale_reads::choose_age;
use crate::statements::{allowed_when_failed, utility_columns};
use crate::wire::{self, Format};

pub async fn bind_message(session: &mut Session, mut body: Body) -> SqlResult<()> {
    let portal_name = body.string()?;
    let statement_name = body.string()?;
    let (formats, values, results) = (body.formats()?, body.values()?, body.formats()?);
    body.end()?;
    let prepared = session.prepared.for_execution(&statement_name)?;
    let text = Arc::clone(&prepared.text);
    let result =
        bind_portal(session, portal_name, statement_name, prepared, formats, values, results).await;
    session.extended_query.locate_error(result, &text)
}

async fn bind_portal(
    session: &mut Session,
    portal_name: String,
    statement_name: String,
    prepared: Arc<Prepared>,
    formats: Vec<i16>,
    values: Vec<Option<BytesMut>>,
    mut results: Vec<i16>,
) -> SqlResult<()> {
    if values.len() != prepared.parameters.len() {
        return Err(protocol_violation(format!(
            "bind message supplies {} parameters, but prepared statement \"{statement_name}\" requires {}",
            values.len(),
            prepared.parameters.len()
        )));
    }
    if !prepared.statement.as_deref().is_some_and(allowed_when_failed) {
        session.block.check_not_failed()?;
    }
    if portal_name.is_empty() {
        session.portals.remove("");
    } else if session.portals.contains(&portal_name) {
        return Err(SqlError::new(
            sqlstate::DUPLICATE_CURSOR,
            format!("cursor \"{portal_name}\" already exists"),
        ));
    }
    if let Some(statement) = &prepared.statement {
        admit(session, statement).await?;
        choose_age(session, statement).await?;
    }
    if values.is_empty() {
        wire::expand_formats(&formats, 0, "parameter")?;
    }
    let (mut parameters, must_check) = (Vec::new(), may_be_stale(session, &prepared));
    if must_check || !values.is_empty() {
        let environment = reused_environment(session).await?;
        session.extended_query.keep_environment(Some(Arc::clone(&environment)));
        parameters =
            decode_parameters(&session.client, &environment, &prepared, &formats, &values)?;
        if must_check {
            check_plan(&prepared, &parameters, &environment)?;
        }
    }
    let prepared = with_present_columns(session, prepared);
    match &prepared.columns {
        Some(_) if results == [0] => {}
        Some(columns) => drop(wire::expand_formats(&results, columns.len(), "result")?),
        None => results.clear(),
    }
    let mut portal = Box::new(Portal {
        prepared,
        parameters,
        formats: results,
        state: PortalState::Ready,
        created_at: session.statement_time(),
        is_cursor: false,
        position: 0,
        buffer: None,
        tables: Vec::new(),
        savepoint_depth: session.block.savepoint_depth(),
        charge: None,
    });
    session.portals.admit(&portal_name, &mut portal)?;
    session.portals.insert(portal_name, portal);
    wire::put(session.client.output(), &BindComplete::new());
    Ok(())
}

/// Whether DDL may have changed what the statement refers to since it was parsed.
fn may_be_stale(session: &Session, prepared: &Arc<Prepared>) -> bool {
    prepared.statement.as_deref().is_some_and(is_planned)
        && !session.extended_query.has_just_parsed(prepared)
}

/// Fails if the statement can no longer be planned, or now returns other columns. A missing
/// privilege and a conflict are left to Execute, which audits the one and retries the other.
fn check_plan(
    prepared: &Prepared,
    parameters: &[Datum],
    environment: &Arc<StatementEnvironment>,
) -> SqlResult<()> {
    let left = [sqlstate::INSUFFICIENT_PRIVILEGE, sqlstate::SERIALIZATION_FAILURE];
    let planned = guarded(|| match prepared.plan_ahead(environment) {
        // Only the statement's own text gives the position of the error.
        Err(_) if prepared.is_shared => Ok(prepared.choose_again(parameters, environment)?.plan),
        planned => planned,
    });
    match planned {
        Ok(plan) => result_columns(prepared, &plan, environment).map(drop),
        Err(error) if left.contains(&error.sqlstate()) => Ok(()),
        Err(error) => Err(error),
    }
}

/// FETCH and EXECUTE return the columns of whatever has their name when they are bound.
fn with_present_columns(session: &Session, prepared: Arc<Prepared>) -> Arc<Prepared> {
    let Some(statement @ (Statement::Fetch(_) | Statement::Execute(_))) =
        prepared.statement.as_deref()
    else {
        return prepared;
    };
    let (text, types) = (Arc::clone(&prepared.text), prepared.given_types.clone());
    let mut own =
        Prepared::new(text, prepared.statement.clone(), types, false, prepared.prepared_at);
    own.parameters.clone_from(&prepared.parameters);
    own.columns = utility_columns(&session.prepared, &session.portals, statement).unwrap_or(None);
    own.syntax_bytes = prepared.syntax_bytes;
    own.keep_regardless(&session.cell.resources.memory, Kept::Transient);
    Arc::new(own)
}

pub(super) fn decode_parameters(
    client: &Client,
    environment: &StatementEnvironment,
    prepared: &Prepared,
    formats: &[i16],
    values: &[Option<BytesMut>],
) -> SqlResult<Vec<Datum>> {
    let formats = wire::expand_formats(formats, values.len(), "parameter")?;
    let codec = environment.codec(client.charset());
    let decode = |(index, value): (usize, &Option<BytesMut>)| {
        let Some(bytes) = value else { return Ok(Datum::Null) };
        codec.read(prepared.parameters[index], formats[index], bytes).map_err(|mut error| {
            let context = || format!("unnamed portal parameter ${}", index + 1);
            error.fields_mut().context.get_or_insert_with(context);
            error
        })
    };
    guarded(|| {
        let mut decoded = Vec::with_capacity(values.len());
        for value in values.iter().enumerate() {
            decoded.push(decode(value)?);
        }
        Ok(decoded)
    })
}

pub async fn describe_message(session: &mut Session, mut body: Body) -> SqlResult<()> {
    let kind = body.byte()?;
    let name = body.string()?;
    body.end()?;
    match kind {
        b'S' => describe_statement(session, &name).await,
        b'P' => describe_portal(session, &name),
        other => Err(protocol_violation(format!("invalid DESCRIBE message subtype {other}"))),
    }
}

async fn describe_statement(session: &mut Session, name: &str) -> SqlResult<()> {
    let prepared = session.prepared.require(name)?;
    let columns = prepared.columns.as_ref().filter(|_| prepared.returns_rows());
    if columns.is_some() {
        session.block.check_not_failed()?;
    }
    let types = prepared.parameters.iter().map(|ty| ty.oid).collect();
    wire::put(session.client.output(), &ParameterDescription::new(types));
    let Some(columns) = columns else {
        wire::put(session.client.output(), &NoData::new());
        return Ok(());
    };
    if may_be_stale(session, &prepared) {
        Box::pin(check_columns(session, &prepared)).await?;
    }
    session.client.send_row_description(columns, &vec![Format::Text; columns.len()])
}

/// Fails if the statement now returns other columns. Any other error is left to Bind.
async fn check_columns(session: &mut Session, prepared: &Prepared) -> SqlResult<()> {
    // SET TRANSACTION must still be possible.
    if session.block.is_explicit() && session.block.transaction().is_none() {
        return Ok(());
    }
    if let Some(statement) = &prepared.statement {
        choose_age(session, statement).await?;
    }
    let environment = reused_environment(session).await?;
    session.extended_query.keep_environment(Some(Arc::clone(&environment)));
    let Ok(plan) = guarded(|| prepared.plan(&environment)) else { return Ok(()) };
    result_columns(prepared, &plan, &environment).map(drop)
}

fn describe_portal(session: &mut Session, name: &str) -> SqlResult<()> {
    let portal = session.portals.get(name).ok_or_else(|| no_portal(name))?;
    match &portal.prepared.columns {
        Some(columns) if portal.prepared.returns_rows() => {
            session.block.check_not_failed()?;
            let columns = visible_columns(columns, &portal.tables);
            let formats = wire::expand_formats(&portal.formats, columns.len(), "result")?;
            session.client.send_row_description(columns, &formats)?;
        }
        _ => wire::put(session.client.output(), &NoData::new()),
    }
    Ok(())
}
